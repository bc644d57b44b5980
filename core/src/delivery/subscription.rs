//! The reader behind every watch and log reader: poll, block, await, callback and close.
//!
//! A [`Source`] supplies the items and the queueing policy:
//!
//! | public type | a slow reader gets |
//! |---|---|
//! | `Watch`, `AgreedWatch` | the latest state of each changed key |
//! | `MetaWatch` | the difference between the latest view and the last one that it read |
//! | `LogReader` | every retained event, from the log's store |
//! | `GossipWatch`, `ActivityReader` | a bounded backlog, then the number of missed items |

use std::sync::Arc;

use super::host::Host;
use super::notifier::Notifier;
use super::watch::{ReadyFn, WatchQueue};
use crate::types::Wait;
use bruit_proto::error::Result;

pub(crate) trait Source {
    type Item;

    /// The queue that announces new items. Closing it ends the subscription.
    fn queue(&self) -> &WatchQueue;

    /// Takes the next item without blocking. Before it returns `None`, it must have found the queue empty: only then
    /// does the queue announce the next item.
    fn try_next(&self) -> Result<Option<Self::Item>>;
}

pub(crate) struct Subscription<S> {
    pub source: S,
    notifier: Arc<Notifier>,
    node: Arc<dyn Host>,
}

impl<S: Source> Subscription<S> {
    /// `open` creates the source, whose queue must call the given function.
    pub fn new(node: Arc<dyn Host>, open: impl FnOnce(ReadyFn) -> S) -> Subscription<S> {
        let notifier = Arc::<Notifier>::default();
        let shared = notifier.clone();
        Subscription { source: open(Box::new(move || shared.notify())), notifier, node }
    }

    /// Returns the next item, or `None` if `wait` expires.
    pub fn next(&self, wait: Wait) -> Result<Option<S::Item>> {
        self.notifier.block(wait, || self.attempt())
    }

    /// Cancel-safe, because an item is taken only by the poll that returns it.
    pub fn next_async(&self) -> impl Future<Output = Result<S::Item>> {
        self.notifier.future(|| self.attempt())
    }

    /// Sets the readiness callback, and calls it once for the items that are already queued.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.notifier.set_callback(Box::new(f));
        self.notifier.notify();
    }

    pub fn close(&self) {
        self.source.queue().close();
    }

    pub fn is_closed(&self) -> bool {
        self.source.queue().is_closed()
    }

    /// Like [`Source::try_next`], but fails once the subscription is closed and drained.
    fn attempt(&self) -> Result<Option<S::Item>> {
        self.node.check_process()?;
        match self.source.try_next()? {
            // An item may have arrived just before the close.
            None if self.is_closed() => self.source.try_next()?.ok_or_else(|| self.node.interruption()).map(Some),
            next => Ok(next),
        }
    }
}
