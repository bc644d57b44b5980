//! A client's pending reads.
//!
//! A read's number is unique, so any result for it comes from a request that was sent after the call. That makes it
//! linearizable.

use alloc::vec::Vec;

use bruit_base::outbox::Agreed;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Instant;
use bruit_base::wire::agreement::{FEEDS_MAX, Found, Lookup};

/// The number of reads in flight, not counting feeds. With the longest keys, a request still fits in an envelope.
const WINDOW: usize = 128;

#[derive(Debug, Default)]
pub struct Lookups {
    last: u64,
    /// One-shot reads, each with the stamp of the request that carries it.
    once: SortedMap<u64, (Lookup, Option<Instant>)>,
    feeds: SortedMap<u64, Lookup>,
}

impl Lookups {
    /// Queues a read, and returns its number.
    pub fn push(&mut self, lookup: Lookup) -> u64 {
        if !lookup.is_feed() {
            return self.push_once(lookup);
        }
        self.last += 1;
        self.feeds.insert(self.last, lookup);
        self.last
    }

    /// Like [`Lookups::push`], but a feed completes even if there are no changes.
    pub fn push_once(&mut self, lookup: Lookup) -> u64 {
        self.last += 1;
        self.once.insert(self.last, (lookup, None));
        self.last
    }

    pub fn last(&self) -> u64 {
        self.last
    }

    pub fn remove(&mut self, number: u64) {
        self.once.remove(&number);
        self.feeds.remove(&number);
    }

    /// The reads for the request with that stamp.
    pub fn batch(&mut self, stamp: Instant) -> Vec<(u64, Lookup)> {
        let mut batch = Vec::new();
        for (&number, (lookup, sent)) in self.once.iter_mut().take(WINDOW).filter(|(_, (_, sent))| sent.is_none()) {
            *sent = Some(stamp);
            batch.push((number, lookup.clone()));
        }
        let room = FEEDS_MAX - batch.iter().filter(|(_, lookup)| lookup.is_feed()).count();
        batch.extend(self.feeds.iter().take(room).map(|(&number, feed)| (number, feed.clone())));
        batch
    }

    /// Returns whether the result completes a pending read.
    pub fn on_found(&mut self, number: u64, found: &Found) -> bool {
        let is_complete = self.once.get(&number).is_some_and(|(lookup, _)| lookup.admits(found))
            || self.feeds.get_mut(&number).is_some_and(|feed| feed.admits(found) && !feed.skip(found));
        if is_complete {
            self.remove(number);
        }
        is_complete
    }

    /// Marks the reads sent up to that stamp for retry. Returns whether any read needs sending.
    pub fn retry(&mut self, upto: Instant) -> bool {
        self.once.values_mut().take(WINDOW).fold(false, |is_due, (_, sent)| {
            sent.take_if(|stamp| *stamp <= upto);
            is_due || sent.is_none()
        })
    }

    /// Fails all reads, because a voter's protocol version does not support them.
    pub fn refuse(&mut self, events: &mut Vec<Agreed>) {
        let numbers = core::mem::take(&mut self.once).into_keys().chain(core::mem::take(&mut self.feeds).into_keys());
        events.extend(numbers.map(|number| Agreed::Found { number, found: None }));
    }

    pub fn reads(&self) -> usize {
        self.once.len()
    }

    pub fn feeds(&self) -> usize {
        self.feeds.len()
    }

    pub fn is_empty(&self) -> bool {
        self.once.is_empty() && self.feeds.is_empty()
    }
}
