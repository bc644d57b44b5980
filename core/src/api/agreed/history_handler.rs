//! Passes the events of an [`AgreedHistory`] to a callback, for the C API.

use std::sync::Arc;

use super::history::{AgreedHistory, HistoryEvent};
use crate::api::handlers::WatchHandler;
use crate::delivery::watch::WatchQueue;
use crate::node::Node;
use bruit_proto::error::{Code, Result};

impl Node {
    /// Calls a handler with each event of `history`. `E_NO_QUORUM` reports an outage, and `None` its end. Any other
    /// error is the last call. [`Node::unsubscribe`] removes the handler.
    #[doc(hidden)]
    pub fn on_history(
        &self,
        history: AgreedHistory,
        mut f: Box<dyn FnMut(Result<Option<HistoryEvent>>) + Send>,
    ) -> Result<u64> {
        let node = self.shared();
        node.check()?;
        node.start_dispatcher()?;
        let (handler, ready) = WatchHandler::new(node);
        let queue = Arc::new(WatchQueue::new(b"", ready));
        let (notified, notes) = (queue.clone(), queue.clone());
        history.on_ready(move || {
            if notified.note_news() {
                notified.announce();
            }
        });
        let next = move || {
            notes.pop();
            let event = history.try_next();
            match &event {
                Ok(None) if !history.take_recovery() => return,
                Err(error) if error.code != Code::NoQuorum => history.close(),
                _ => {}
            }
            // The history announces nothing more until it has been found empty.
            notes.note_news();
            f(event);
        };
        let id = handler.register(0, &queue, Box::new(next))?;
        queue.announce();
        Ok(id)
    }
}
