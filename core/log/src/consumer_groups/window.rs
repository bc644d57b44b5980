//! The unfinished events that a coordinator has in memory, and which of them is next.
//!
//! ```text
//! behind an earlier event of its topic ──▶ ready ◀──▶ leased
//!                                            ▲▼
//!                                          delayed ──the window is full──▶ parked
//! ```
//!
//! Parked events are dropped from memory, in an ordered group with their whole topics, so that the others can go on.
//! The coordinator reads them again when the first is due.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::options::UNACKED_MAX;
use super::progress::Progress;
use crate::dot_set::DotSet;
use bruit_base::blob::Blob;
use bruit_base::time::Wall;
use bruit_data::replication::version_vector::Dot;

/// The read-ahead of ready events, and the limits of the whole window.
const AHEAD: usize = 2048;
const EVENTS_MAX: usize = 2 * UNACKED_MAX as usize;
const BYTES_MAX: usize = 64 << 20;

/// The limit on leased, delayed and parked events. Each has an entry in the progress, which must fit in a message.
pub const WAITING_MAX: usize = UNACKED_MAX as usize;

#[derive(Debug, Default)]
pub struct Window {
    pub is_ordered: bool,
    events: BTreeMap<Dot, Entry>,
    bytes: usize,
    admitted: u64,
    ready: BTreeMap<u64, Dot>,
    delayed: BTreeSet<(u64, Dot)>,
    leased: DotSet,
    leases: usize,
    /// In an ordered group, the events of each topic. Only the first may be ready.
    topics: BTreeMap<Blob, VecDeque<Dot>>,
    parked: Parked,
}

#[derive(Debug, Default)]
struct Parked {
    count: usize,
    due: Option<u64>,
    topics: BTreeSet<Blob>,
}

#[derive(Debug)]
struct Entry {
    rank: u64,
    topic: Option<Blob>,
    record: Vec<u8>,
}

impl Window {
    pub fn new(is_ordered: bool) -> Window {
        Window { is_ordered, ..Window::default() }
    }

    pub fn has_room(&self) -> bool {
        self.events.len() < EVENTS_MAX && self.bytes < BYTES_MAX
    }

    pub fn wants_more(&self) -> bool {
        self.ready.len() < AHEAD && self.has_room()
    }

    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    pub fn leased(&self) -> &DotSet {
        &self.leased
    }

    pub fn next_retry(&self) -> Option<Wall> {
        self.delayed.first().map(|&(due, _)| Wall(due))
    }

    /// How many events wait for a retry.
    pub fn waiting(&self) -> usize {
        self.delayed.len() + self.parked.count
    }

    pub fn is_clogged(&self) -> bool {
        self.waiting() > 0 && self.leases + self.waiting() >= WAITING_MAX
    }

    pub fn has_due_parked(&self, now: Wall) -> bool {
        self.parked.due.is_some_and(|due| due <= now.0)
    }

    /// Parks the delayed events if they keep the window from offering others.
    pub fn make_room(&mut self) {
        if self.has_room() || !self.ready.is_empty() {
            return;
        }
        for (due, dot) in core::mem::take(&mut self.delayed) {
            let Some(topic) = self.events.get(&dot).map(|entry| entry.topic.clone()) else { continue };
            let queue = topic.as_ref().and_then(|topic| self.topics.get(topic));
            let dots = queue.map_or_else(|| Vec::from([dot]), |queue| queue.iter().copied().collect());
            if dots.iter().any(|&dot| self.leased.contains(dot)) {
                self.delayed.insert((due, dot));
                continue;
            }
            self.bytes -=
                dots.iter().filter_map(|dot| self.events.remove(dot)).map(|it| it.record.len()).sum::<usize>();
            self.parked.topics.extend(topic.inspect(|topic| _ = self.topics.remove(topic)));
            self.parked.count += 1;
            self.parked.due = Some(self.parked.due.map_or(due, |first| first.min(due)));
        }
    }

    /// `is_held`: an earlier coordinator has leased it.
    pub fn admit(&mut self, dot: Dot, topic: Option<Blob>, record: Vec<u8>, is_held: bool) {
        if self.events.contains_key(&dot)
            || !is_held && topic.as_ref().is_some_and(|it| self.parked.topics.contains(it))
        {
            return;
        }
        let mut is_first = true;
        if let Some(queue) = topic.clone().map(|topic| self.topics.entry(topic).or_default()) {
            is_first = queue.is_empty();
            // That coordinator may have ordered concurrent events differently.
            if is_held { queue.push_front(dot) } else { queue.push_back(dot) }
        }
        (self.admitted, self.bytes) = (self.admitted + 1, self.bytes + record.len());
        self.events.insert(dot, Entry { rank: self.admitted, topic, record });
        if is_held {
            self.lease(dot);
        } else if is_first {
            self.ready.insert(self.admitted, dot);
        }
    }

    /// Requeues the events that no member holds, and those whose delay has elapsed.
    pub fn reclaim(&mut self, now: Wall, held: &DotSet, progress: &Progress) {
        let returned = self.leased.without(held);
        (self.leased, self.leases) = (self.leased.without(&returned), self.leases - returned.count() as usize);
        for (first, last) in returned.runs() {
            (first.seq..=last).for_each(|seq| self.requeue(now, Dot { seq, ..first }, progress));
        }
        while self.next_retry().is_some_and(|due| due <= now) {
            let (_, dot) = self.delayed.pop_first().expect("it is due");
            self.requeue(now, dot, progress);
        }
    }

    /// Leases the oldest ready event, unless `limit` events are leased.
    pub fn next(&mut self, now: Wall, limit: usize, held: &DotSet, progress: &Progress) -> Option<(Dot, &[u8])> {
        while self.leases < limit && !self.is_clogged() {
            let (_, dot) = self.ready.pop_first()?;
            let Some(entry) = self.events.get(&dot).filter(|_| !self.leased.contains(dot)) else { continue };
            if progress.done.contains(dot) || progress.attempts(dot).due > now.0 {
                self.requeue(now, dot, progress);
            } else if entry.topic.as_ref().is_none_or(|topic| self.topics[topic][0] == dot) {
                self.lease(dot);
                if !held.contains(dot) {
                    return Some((dot, &self.events[&dot].record));
                }
            }
        }
        None
    }

    fn lease(&mut self, dot: Dot) {
        self.leased.insert(dot);
        self.leases += 1;
    }

    fn requeue(&mut self, now: Wall, dot: Dot, progress: &Progress) {
        if progress.done.contains(dot) {
            return self.remove(dot);
        }
        match progress.attempts(dot).due {
            due if due > now.0 => _ = self.delayed.insert((due, dot)),
            _ => self.ready.extend(self.events.get(&dot).map(|entry| (entry.rank, dot))),
        }
    }

    fn remove(&mut self, dot: Dot) {
        let Some(Entry { topic, record, .. }) = self.events.remove(&dot) else { return };
        self.bytes -= record.len();
        let Some(topic) = topic else { return };
        let queue = self.topics.get_mut(&topic).expect("it was admitted there");
        queue.iter().position(|&other| other == dot).and_then(|at| queue.remove(at));
        match queue.front() {
            Some(next) => _ = self.ready.insert(self.events[next].rank, *next),
            None => _ = self.topics.remove(&topic),
        }
    }
}
