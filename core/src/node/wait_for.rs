//! Waiting for a condition on the member table, such as a minimum size or a member with some tag.

use std::sync::Arc;

use super::Node;
use super::metadata_watch::ViewNotes;
use crate::delivery::notifier::Notifier;
use crate::delivery::watch::WatchQueue;
use crate::types::{NodeState, Wait};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::View;

impl Node {
    /// Waits for a view that satisfies `holds`, starting with the current one, and returns it. Short-lived views may be
    /// skipped, so use a condition that stays true.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: no view satisfied the condition in time.
    /// - `E_REFUSED`: the same, and other members reject this node.
    /// - `E_CANCELED`: the node was stopped during the call.
    /// - `E_STATE`: the node was not running.
    ///
    /// ```no_run
    /// # fn f(node: &bruit_core::Node) -> bruit_proto::Result<()> {
    /// let view = node.wait_for(bruit_core::runtime::Wait::Forever, |view| view.with("role=db").count() >= 2)?;
    /// # Ok(()) }
    /// ```
    pub fn wait_for(&self, wait: Wait, mut holds: impl FnMut(&View) -> bool) -> Result<Arc<View>> {
        let shared = self.shared();
        shared.check()?;
        let notifier = Arc::<Notifier>::default();
        let of_queue = notifier.clone();
        let queue = Arc::new(WatchQueue::new(b"", Box::new(move || of_queue.notify())));
        let _notes = ViewNotes::new(shared, &queue);
        // A node that stops later closes the queue.
        if shared.state() == NodeState::Stopped {
            return Err(shared.why_not());
        }
        let found = notifier.block(wait, || {
            shared.check()?;
            // The queue announces the next view only after it was found empty.
            while queue.pop().is_some() {}
            match self.members()? {
                view if holds(&view) => Ok(Some(view)),
                _ if queue.is_closed() => Err(shared.interrupted()),
                _ => Ok(None),
            }
        })?;
        match found {
            Some(view) => Ok(view),
            // More time would not help.
            None => Err(match self.refusal()? {
                Some(text) => Error::new(Code::Refused, text),
                None => Error::new(Code::Timeout, "no view of the cluster has satisfied the condition yet"),
            }),
        }
    }
}
