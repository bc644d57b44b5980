//! All queues of a node, with an index by topic, so that the cost of a message does not grow with the number of queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::queue::{Queue, Subject};
use crate::delivery::topics::Topics;

#[derive(Default)]
pub(super) struct Queues {
    by_id: BTreeMap<u64, Arc<Queue>>,
    /// Queues that take events.
    of_events: BTreeMap<u64, Arc<Queue>>,
    listeners: [Topics<u64>; 3],
    /// Queues that have new items and whose readers have not been woken yet.
    rung: BTreeSet<u64>,
}

impl Queues {
    pub(super) fn add(&mut self, queue: Arc<Queue>) {
        for subject in [Subject::Messages, Subject::Streams, Subject::Verdicts] {
            queue.topics_of(subject).names().for_each(|topic| self.listeners[subject as usize].add(topic, queue.id));
        }
        if queue.mask != 0 {
            self.of_events.insert(queue.id, queue.clone());
        }
        self.by_id.insert(queue.id, queue);
    }

    /// Returns false if the queue was removed before.
    pub(super) fn remove(&mut self, queue: &Queue) -> bool {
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
        self.rung.remove(&queue.id);
        true
    }

    /// Adds a topic to a queue, or removes one (`gone`).
    pub(super) fn change(&mut self, queue: &Queue, subject: Subject, topic: &str, gone: bool) {
        if self.by_id.contains_key(&queue.id) {
            let listeners = &mut self.listeners[subject as usize];
            if gone { listeners.remove(topic, &queue.id) } else { listeners.add(topic, queue.id) }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.by_id.values()
    }

    pub(super) fn get(&self, id: u64) -> Option<&Arc<Queue>> {
        self.by_id.get(&id)
    }

    /// Finds a queue that is about to get something, and marks it as rung.
    pub(super) fn ring(&mut self, id: u64) -> Option<&Arc<Queue>> {
        let queue = self.by_id.get(&id)?;
        self.rung.insert(id);
        Some(queue)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn any_for(&self, subject: Subject, topic: &str) -> bool {
        self.listeners[subject as usize].has(topic)
    }

    /// How many queues take input of this kind under the topic.
    pub(super) fn count_for(&self, subject: Subject, topic: &str) -> usize {
        self.listeners[subject as usize].get(topic).collect::<BTreeSet<_>>().len()
    }

    /// Topics for which there are validators.
    pub(super) fn validated_topics(&self) -> impl Iterator<Item = &str> {
        self.listeners[Subject::Verdicts as usize].names()
    }

    /// Fills `takers` with the queues for this topic, in the order in which they were created, and marks them as rung.
    pub(super) fn give_to(&mut self, subject: Subject, topic: &str, takers: &mut Vec<Arc<Queue>>) {
        takers.clear();
        takers.extend(self.listeners[subject as usize].get(topic).filter_map(|id| self.by_id.get(id)).cloned());
        takers.sort_unstable_by_key(|queue| queue.id);
        // A queue that has the topic twice is listed once.
        takers.dedup_by_key(|queue| queue.id);
        self.rung.extend(takers.iter().map(|queue| queue.id));
    }

    /// Calls `give` for each queue that takes events of this kind.
    pub(super) fn give_event(&mut self, kind: u32, mut give: impl FnMut(&Queue)) {
        for queue in self.of_events.values().filter(|queue| queue.mask & kind != 0) {
            give(queue);
            self.rung.insert(queue.id);
        }
    }

    /// Returns the queues whose readers have to be woken.
    pub(super) fn take_rung(&mut self) -> Vec<Arc<Queue>> {
        if self.rung.is_empty() {
            return Vec::new();
        }
        std::mem::take(&mut self.rung).iter().filter_map(|id| self.by_id.get(id)).cloned().collect()
    }
}
