//! Join requests that await the verdict of the application's admission handlers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};

use bruit_os::lock::Mutex;
use bruit_proto::view::Member;

/// The engine bounds the number of joiners.
#[derive(Default)]
pub(crate) struct Joiners {
    waiting: Mutex<VecDeque<Arc<Member>>>,
    /// The dispatcher checks this before each batch of messages, without the lock.
    are_any: AtomicBool,
}

impl Joiners {
    pub fn add(&self, new: impl Iterator<Item = Arc<Member>>) {
        let mut waiting = self.waiting.lock();
        waiting.extend(new);
        self.are_any.store(!waiting.is_empty(), Release);
    }

    pub fn are_any(&self) -> bool {
        self.are_any.load(Acquire)
    }

    pub fn next(&self) -> Option<Arc<Member>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.pop_front();
        self.are_any.store(!waiting.is_empty(), Release);
        next
    }
}
