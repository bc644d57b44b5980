//! All queues of a node, with an index by topic, so that the cost of a message does not grow with the number of queues.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::queue::{Queue, Subject};
use super::topics::Topics;
use crate::stats::{RuntimeCounters, Tally};
use bruit_os::lock::{Mutex, MutexGuard};
use bruit_proto::sorted::{SortedMap, SortedSet};

/// The queues of a node. Their lock is taken after the engine's, and before that of a queue's topics.
#[derive(Default)]
pub(crate) struct Queues(Mutex<Index>);

impl Queues {
    /// Registers a queue. Returns false if `is_stopped`, which runs under the lock: `stop` sets the state first, and
    /// then closes the queues that it finds.
    pub fn add(&self, queue: Arc<Queue>, is_stopped: impl FnOnce() -> bool) -> bool {
        let mut index = self.0.lock();
        if is_stopped() {
            return false;
        }
        index.add(queue);
        true
    }

    /// Unregisters a queue. Returns false if it was not registered.
    pub fn remove(&self, queue: &Queue, tally: &Tally) -> bool {
        let mut index = self.0.lock();
        let is_removed = index.remove(queue);
        if is_removed {
            keep_losses(queue, tally);
        }
        is_removed
    }

    /// Like [`Queue::change_topic`], and updates the index.
    pub fn change_topic(&self, queue: &Queue, subject: Subject, topic: &str, remove: bool) {
        let mut index = self.0.lock();
        queue.change_topic(subject, topic, remove);
        index.change(queue, subject, topic, remove);
    }

    /// Wakes the readers of queues that have new items. Call it without the engine's lock.
    #[inline]
    pub fn announce(&self) {
        // Readers are woken without this lock too, because events are queued under it.
        let marked = self.0.lock().take_marked();
        for queue in marked {
            queue.inbox.announce();
        }
    }

    /// Adds the queues' losses to the counters that `read` returns. It runs under the lock, so that a queue that is
    /// being removed counts exactly once.
    pub fn add_losses(&self, read: impl FnOnce() -> RuntimeCounters) -> RuntimeCounters {
        let index = self.0.lock();
        let mut counters = read();
        for (dropped, coalesced) in index.iter().map(|queue| queue.inbox.losses()) {
            counters.events_dropped += dropped;
            counters.events_coalesced += coalesced;
        }
        counters
    }

    /// Unregisters and closes all queues.
    pub fn close(&self, tally: &Tally) {
        let index = {
            let mut index = self.0.lock();
            index.iter().for_each(|queue| keep_losses(queue, tally));
            std::mem::take(&mut *index)
        };
        index.iter().for_each(|queue| queue.inbox.close());
    }

    pub(super) fn all(&self) -> Vec<Arc<Queue>> {
        self.0.lock().iter().cloned().collect()
    }

    /// No queue can be added or removed while the router holds this guard.
    pub(super) fn lock(&self) -> MutexGuard<'_, Index> {
        self.0.lock()
    }
}

/// Moves the losses of a removed queue to the node's counters.
fn keep_losses(queue: &Queue, tally: &Tally) {
    let (dropped, coalesced) = queue.inbox.losses();
    tally.events_dropped.fetch_add(dropped, Relaxed);
    tally.events_coalesced.fetch_add(coalesced, Relaxed);
}

#[derive(Default)]
pub(super) struct Index {
    by_id: SortedMap<u64, Arc<Queue>>,
    /// Queues that take events.
    of_events: SortedMap<u64, Arc<Queue>>,
    listeners: [Topics<u64>; 3],
    /// Queues that have new items and whose readers have not been woken yet.
    marked: SortedSet<u64>,
}

impl Index {
    fn add(&mut self, queue: Arc<Queue>) {
        for subject in [Subject::Messages, Subject::Streams, Subject::Verdicts] {
            queue.topics_of(subject).names().for_each(|topic| self.listeners[subject as usize].add(topic, queue.id));
        }
        if queue.mask != 0 {
            self.of_events.insert(queue.id, queue.clone());
        }
        self.by_id.insert(queue.id, queue);
    }

    /// Returns false if the queue was removed before.
    fn remove(&mut self, queue: &Queue) -> bool {
        if self.by_id.remove(&queue.id).is_none() {
            return false;
        }
        for subject in [Subject::Messages, Subject::Streams, Subject::Verdicts] {
            queue
                .topics_of(subject)
                .names()
                .for_each(|topic| self.listeners[subject as usize].remove(topic, &queue.id));
        }
        self.of_events.remove(&queue.id);
        self.marked.remove(&queue.id);
        true
    }

    /// Adds a topic to a queue, or removes it if `remove` is set.
    fn change(&mut self, queue: &Queue, subject: Subject, topic: &str, remove: bool) {
        if self.by_id.contains_key(&queue.id) {
            let listeners = &mut self.listeners[subject as usize];
            if remove { listeners.remove(topic, &queue.id) } else { listeners.add(topic, queue.id) }
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.by_id.values()
    }

    pub fn get(&self, id: u64) -> Option<&Arc<Queue>> {
        self.by_id.get(&id)
    }

    /// Finds a queue that is about to get something, and marks it for waking.
    pub fn mark(&mut self, id: u64) -> Option<&Arc<Queue>> {
        let queue = self.by_id.get(&id)?;
        self.marked.insert(id);
        Some(queue)
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn has_message_queue(&self) -> bool {
        self.iter().any(|queue| queue.topic.is_some())
    }

    pub fn any_for(&self, subject: Subject, topic: &str) -> bool {
        self.listeners[subject as usize].has(topic)
    }

    /// How many queues take input of this kind under the topic.
    pub fn count_for(&self, subject: Subject, topic: &str) -> usize {
        self.listeners[subject as usize].get(topic).collect::<SortedSet<_>>().len()
    }

    /// Topics for which there are validators.
    pub fn validated_topics(&self) -> impl Iterator<Item = &str> {
        self.listeners[Subject::Verdicts as usize].names()
    }

    /// Fills `takers` with the queues for this topic, in the order in which they were created, and marks them for
    /// waking.
    pub fn give_to(&mut self, subject: Subject, topic: &str, takers: &mut Vec<Arc<Queue>>) {
        takers.clear();
        takers.extend(self.listeners[subject as usize].get(topic).filter_map(|id| self.by_id.get(id)).cloned());
        takers.sort_unstable_by_key(|queue| queue.id);
        // A queue that has the topic twice is listed once.
        takers.dedup_by_key(|queue| queue.id);
        self.marked.extend(takers.iter().map(|queue| queue.id));
    }

    /// Calls `give` for each queue that takes events of this kind.
    pub fn give_event(&mut self, kind: u32, mut give: impl FnMut(&Queue)) {
        for queue in self.of_events.values().filter(|queue| queue.mask & kind != 0) {
            give(queue);
            self.marked.insert(queue.id);
        }
    }

    /// Returns the queues whose readers have to be woken.
    fn take_marked(&mut self) -> Vec<Arc<Queue>> {
        if self.marked.is_empty() {
            return Vec::new();
        }
        std::mem::take(&mut self.marked).iter().filter_map(|id| self.by_id.get(id)).cloned().collect()
    }
}
