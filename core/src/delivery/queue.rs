//! The node's end of a queue that the application reads at its own pace.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use super::inbox::{Bounds, Inbox};
use super::topics::Topics;
use bruit_os::lock::{Mutex, MutexGuard};

/// The kinds of input that a queue can subscribe to by topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Messages,
    Streams,
    /// Broadcasts that await validation.
    Verdicts,
}

pub(crate) struct Queue {
    /// Queues are numbered in the order of their creation, from 1.
    pub id: u64,
    /// The queue waits for its history, and gets no other broadcasts until then.
    pub is_late: AtomicBool,
    /// The kinds of events that the queue takes; 0 for a queue of messages.
    pub mask: u32,
    /// The one topic of a message queue. Other queues have none.
    pub topic: Option<Box<str>>,
    /// The topics of messages, of streams that members open, and of broadcasts to validate. A topic that was added
    /// twice is listed twice.
    topics: [Mutex<Topics<()>>; 3],
    pub inbox: Inbox,
}

impl Queue {
    pub fn next_id() -> u64 {
        static LAST: AtomicU64 = AtomicU64::new(1);
        LAST.fetch_add(1, Relaxed)
    }

    pub fn new(mask: u32, topic: Option<&str>, capacity: usize, bytes: usize) -> Queue {
        let queue = Queue {
            id: Queue::next_id(),
            is_late: AtomicBool::new(false),
            mask,
            topic: topic.map(Box::from),
            topics: Default::default(),
            inbox: Inbox::new(Bounds { capacity, members: 0, bytes }, true),
        };
        topic.into_iter().for_each(|topic| queue.topics_of(Subject::Messages).add(topic, ()));
        queue
    }

    pub fn topics_of(&self, subject: Subject) -> MutexGuard<'_, Topics<()>> {
        self.topics[subject as usize].lock()
    }

    /// Adds a topic, or removes it if `remove` is set.
    pub fn change_topic(&self, subject: Subject, topic: &str, remove: bool) {
        let mut topics = self.topics_of(subject);
        if remove { topics.remove(topic, &()) } else { topics.add(topic, ()) }
    }
}
