//! Watches of agreed keys.

use std::sync::Arc;

use super::outages::Outages;
use super::{AgreedEntry, AgreedKeys, Keys};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{Note, WatchQueue};
use crate::types::Wait;
use bruit_proto::error::Result;

/// A changed key and its entry, which is `None` if the key is gone.
type KeyChange = (Vec<u8>, Option<AgreedEntry>);

impl AgreedKeys {
    /// Watches all future changes. A slow reader gets only the latest state of each key.
    pub fn watch(&self) -> Result<AgreedWatch> {
        self.copy()?;
        let open = |ready| KeyChanges::new(self, Arc::new(WatchQueue::new(b"", ready)));
        let subscription = Subscription::new(self.0.node.clone(), open);
        subscription.source.register(false)?;
        self.adopt(&subscription.source.keys)?;
        Ok(AgreedWatch(subscription))
    }

    /// Feeds `queue` with the changed keys that start with its prefix. With `from_start`, the existing keys and
    /// [`Note::Ready`] come first.
    pub(super) fn watch_with(&self, queue: Arc<WatchQueue>, from_start: bool) -> Result<KeyChanges> {
        self.copy()?;
        let changes = KeyChanges::new(self, queue);
        changes.register(from_start)?;
        Ok(changes)
    }
}

/// A queue of changes to agreed keys, for one reader. Created by [`AgreedKeys::watch`].
pub struct AgreedWatch(Subscription<KeyChanges>);

impl AgreedWatch {
    /// Like [`AgreedWatch::next`], but returns `Ok(None)` immediately if there is no change, or the watch is closed.
    pub fn try_next(&self) -> Result<Option<KeyChange>> {
        self.0.source.try_next()
    }

    /// Returns the next changed key and its entry, which is `None` if the key is gone. Returns `Ok(None)` if `wait`
    /// expires, and `E_CANCELED` if the watch was closed or the node has stopped.
    ///
    /// Under edition 2 it returns `E_NO_QUORUM` once when no majority of the voters has answered for a lease. The watch
    /// continues, and catches up when contact returns.
    pub fn next(&self, wait: Wait) -> Result<Option<KeyChange>> {
        self.0.next(wait)
    }

    /// Async form of [`AgreedWatch::next`], for any executor. It is cancel-safe: dropping the future loses no change.
    pub fn next_async(&self) -> impl Future<Output = Result<KeyChange>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever a change arrives after
    /// [`AgreedWatch::try_next`] found none, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.source.keys.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// The source of an [`AgreedWatch`], or of a handler. Dropping it unregisters the queue.
pub(super) struct KeyChanges {
    pub keys: AgreedKeys,
    queue: Arc<WatchQueue>,
    pub outages: Outages,
}

impl KeyChanges {
    fn new(keys: &AgreedKeys, queue: Arc<WatchQueue>) -> KeyChanges {
        KeyChanges { keys: keys.with_queue(Some(queue.clone())), queue, outages: Outages::of(keys.node()) }
    }

    pub fn pop(&self) -> Option<Note> {
        self.queue.pop().map(|(_, note)| note)
    }

    fn register(&self, from_start: bool) -> Result<()> {
        let (Keys { node, prefix, .. }, queue) = (&*self.keys.0, &self.queue);
        self.keys.copy()?;
        node.call(|live, out, now| {
            live.pending.agreements.add_watch(prefix, queue);
            if from_start {
                live.pending.agreements.begin_snapshot(&mut live.engine, now, prefix, queue, out);
            }
        })
    }
}

impl Source for KeyChanges {
    type Item = KeyChange;

    fn queue(&self) -> &WatchQueue {
        &self.queue
    }

    fn try_next(&self) -> Result<Option<KeyChange>> {
        while let Some(note) = self.pop() {
            let Note::Key(key) = note else { continue };
            return match self.keys.get_local(&key) {
                Err(_) if self.keys.0.check_open().is_err() => Ok(None),
                entry => Ok(Some((key.to_vec(), entry?))),
            };
        }
        if self.queue.is_closed() { Ok(None) } else { self.outages.check().map(|()| None) }
    }
}
