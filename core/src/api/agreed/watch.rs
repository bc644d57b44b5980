//! Watches of agreed keys.

use std::sync::Arc;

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
        let open = |ready| KeyChanges { keys: self.clone(), queue: Arc::new(WatchQueue::new(b"", ready)) };
        let subscription = Subscription::new(self.0.node.clone(), open);
        subscription.source.register(false)?;
        Ok(AgreedWatch(subscription))
    }

    /// Feeds `queue` with the changed keys that start with its prefix. With `from_start`, the existing keys and
    /// [`Note::Ready`] come first.
    pub(super) fn watch_with(&self, queue: Arc<WatchQueue>, from_start: bool) -> Result<KeyChanges> {
        let changes = KeyChanges { keys: self.clone(), queue };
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
        self.0.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// The source of an [`AgreedWatch`], or of a handler. Dropping it unregisters the queue.
pub(super) struct KeyChanges {
    keys: AgreedKeys,
    queue: Arc<WatchQueue>,
}

impl KeyChanges {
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
        // Only a handler's queue gets other notes.
        let Some(Note::Key(key)) = self.pop() else { return Ok(None) };
        Ok(Some((key.to_vec(), self.keys.get(&key)?)))
    }
}

impl Drop for KeyChanges {
    fn drop(&mut self) {
        let Keys { node, prefix, .. } = &*self.keys.0;
        if !node.is_forked() {
            node.peek(|live| live.pending.agreements.remove_watch(prefix, &self.queue));
        }
    }
}
