//! Accumulates the bytes that the application has released, until they are reported to the engine.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::*};

use bruit_os::recent_writes::Protected;
use bruit_proto::message::{Account, Read, Weight};

pub(crate) struct Freed {
    /// The bytes of messages, queries, answers and broadcasts.
    bytes: [AtomicUsize; 4],
    /// Messages under topics that the application is behind with.
    topics: Protected<Vec<(Account, usize)>>,
    /// The engine is informed when this many bytes of one sort are free.
    worth: usize,
    is_worth: AtomicBool,
}

impl Freed {
    pub(crate) fn new(worth: usize) -> Freed {
        Freed { bytes: Default::default(), topics: Protected::new(Vec::new()), worth, is_worth: AtomicBool::new(false) }
    }

    #[inline]
    pub(crate) fn add(&self, weight: Weight, account: Account) {
        if account != Account::NONE {
            let mut topics = self.topics.lock();
            match topics.last_mut().filter(|(last, _)| *last == account) {
                Some((_, bytes)) => *bytes += weight.messages,
                None => topics.push((account, weight.messages)),
            }
        }
        for (freed, bytes) in
            self.bytes.iter().zip([weight.messages, weight.queries, weight.answers, weight.broadcasts])
        {
            if bytes > 0 && freed.fetch_add(bytes, Relaxed) + bytes >= self.worth {
                // After the bytes, so that a thread that sees the flag also takes them.
                self.is_worth.store(true, Release);
            }
        }
    }

    /// Everything that was dropped, if it is enough to inform the engine.
    #[inline]
    pub(crate) fn take(&self) -> Option<Read> {
        // Each turn of the engine asks.
        let is_worth = self.is_worth.load(Relaxed) && self.is_worth.swap(false, Acquire);
        is_worth.then(|| {
            let [messages, queries, answers, broadcasts] = self.bytes.each_ref().map(|freed| freed.swap(0, Relaxed));
            let topics = std::mem::take(&mut *self.topics.lock());
            Read::new(Weight { messages, queries, answers, broadcasts }, topics)
        })
    }
}
