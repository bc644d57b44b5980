//! Rumor mongering for membership: updates are piggybacked on other packets, and new ones are also pushed immediately.
//!
//! A rumor only names a member. Its content is read from the member table at send time, so it is never stale. SWIM
//! §4.1: each rumor is sent λ·log n times, least-sent first. Departure: an update does not wait for the next ping. It
//! goes to `gossip_fanout` members within `gossip_flush`, one datagram each, and to as many in every `gossip_interval`
//! until it reaches its transmit limit. Duplicates have no effect. A byte budget bounds all of this traffic.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use hashbrown::HashTable;

use crate::membership::gossip_schedule::{self, GossipSchedule};
use bruit_base::config::Config;
use bruit_base::id::Peer;
use bruit_base::rng::mix;
#[cfg(feature = "testing")]
use bruit_base::time::Duration;
use bruit_base::time::{Instant, nanos};

/// The maximum number of queued rumors. Beyond it, the oldest of the most-sent rumors are dropped; anti-entropy repairs
/// the loss.
pub const RUMORS_MAX: usize = 16_384;

/// A packet counts as full after this many rumors failed to fit.
const SKIPS_MAX: usize = 3;

/// The number of stale rumors that the queues may always hold before a sweep.
const SPARE: usize = 32;

/// The capacity that an empty queue retains.
const KEPT: usize = 4;

/// This many new members at once indicate cluster startup, and a rumor's second round is then sent as early as its
/// first. One round misses one member in twenty, so with this many rumors some would always wait for the next interval.
/// Not derived.
const JOIN_BURST: u32 = 16;

/// The part of a member's state that changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aspect {
    /// The member's full record.
    Record,
    /// Its status.
    Status,
    /// Its metadata.
    Metadata,
    /// The member reported a stall.
    Stall,
    /// An application removed the member, so it has no entry; see [`Rumor::of_forgotten`].
    Forgotten,
}

impl Aspect {
    /// All aspects of a listed member.
    pub const ALL: [Aspect; 4] = [Aspect::Record, Aspect::Status, Aspect::Metadata, Aspect::Stall];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rumor {
    pub about: Peer,
    pub aspect: Aspect,
}

impl Rumor {
    /// A rumor about a removed member. It refers to a mark by number instead of to an entry.
    pub fn of_forgotten(mark: u32) -> Rumor {
        Rumor { about: Peer { slot: mark, generation: 0 }, aspect: Aspect::Forgotten }
    }

    /// An unkeyed hash is safe, because this node assigns the slots.
    fn hash(self) -> u64 {
        mix(u64::from(self.about.slot) << 32 | u64::from(self.about.generation) << 8 | self.aspect as u64)
    }
}

/// The result of adding a rumor to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddResult {
    Added,
    NoRoom,
    /// The rumor is about the receiver, which does not need it.
    NotForReceiver,
    /// The rumor is outdated.
    Outdated,
}

/// A queued rumor and the serial number of its start. Embedding a [`Rumor`] would take 16 bytes instead of 12.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Waiting {
    slot: u32,
    generation: u16,
    aspect: Aspect,
    start: u32,
}

impl Waiting {
    fn rumor(&self) -> Rumor {
        Rumor { about: Peer { slot: self.slot, generation: self.generation }, aspect: self.aspect }
    }

    fn is_in(&self, current: &HashTable<Waiting>) -> bool {
        current.find(self.rumor().hash(), |other| other == self).is_some()
    }
}

/// The rumor queue. When thousands of members die at once, every survivor spreads every death, so sending a rumor is
/// kept to a single lookup.
#[derive(Debug, Default)]
pub struct Rumors {
    /// Indexed by transmit count, each in FIFO order. Stopped and restarted rumors are deleted lazily.
    queues: Vec<VecDeque<Waiting>>,
    /// The total length of the queues.
    queued: usize,
    /// The latest start of each rumor. Queue entries from earlier starts are stale.
    current: HashTable<Waiting>,
    next_start: u32,
    /// The number of new members since the queue was last empty.
    new_members: u32,
    /// Rumors skipped for the current packet.
    skipped: Vec<Waiting>,
    gossip_schedule: GossipSchedule,
    budget: Budget,
}

/// A token bucket of bytes, with a burst size of one second.
#[derive(Debug, Default)]
struct Budget {
    left: u64,
    at: Instant,
}

impl Rumors {
    /// Starts or restarts a rumor.
    pub fn start(&mut self, now: Instant, config: &Config, rumor: Rumor) {
        self.stop(rumor);
        if self.current.len() >= RUMORS_MAX {
            self.drop_one();
        }
        if self.queued > 2 * (self.current.len() + SPARE) {
            self.sweep();
        }
        self.next_start = self.next_start.wrapping_add(1);
        let Rumor { about: Peer { slot, generation }, aspect } = rumor;
        let waiting = Waiting { slot, generation, aspect, start: self.next_start };
        self.current.insert_unique(rumor.hash(), waiting, |other| other.rumor().hash());
        self.queue(0, waiting);
        self.gossip_schedule.on_news(now, config);
    }

    /// Notes that the rumor just started is about a new member.
    pub fn on_new_member(&mut self, now: Instant, config: &Config) {
        if !self.is_empty() {
            self.new_members = self.new_members.saturating_add(1);
            self.gossip_schedule.on_new_member(now, config);
        }
    }

    /// Stops a rumor that is stale or redundant.
    pub fn stop(&mut self, rumor: Rumor) {
        let Ok(found) = self.current.find_entry(rumor.hash(), |other| other.rumor() == rumor) else { return };
        found.remove();
        if self.current.is_empty() {
            // This also frees the memory, which is substantial after many joins or deaths.
            self.queues.clear();
            self.current = HashTable::new();
            (self.queued, self.new_members) = (0, 0);
        }
    }

    /// Appends a rumor to the queue for its transmit count.
    fn queue(&mut self, sent: usize, waiting: Waiting) {
        if self.queues.len() <= sent {
            self.queues.resize_with(sent + 1, VecDeque::new);
        }
        self.queues[sent].push_back(waiting);
        self.queued += 1;
    }

    /// Removes outdated rumors.
    fn sweep(&mut self) {
        let Rumors { queues, current, .. } = self;
        queues.iter_mut().for_each(|queue| queue.retain(|waiting| waiting.is_in(current)));
        self.queued = queues.iter().map(VecDeque::len).sum();
    }

    #[cfg(feature = "testing")]
    pub fn by_the_clock(&mut self, phase: Duration) {
        self.gossip_schedule.by_the_clock(phase);
    }

    pub fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    pub fn len(&self) -> usize {
        self.current.len()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.gossip_schedule.deadline()
    }

    /// Returns whether a round is due and, if so, schedules the next.
    #[inline]
    pub fn is_due(&mut self, now: Instant, config: &Config) -> bool {
        if self.is_empty() {
            // Stop only at the deadline, because a new rumor may start before then.
            if self.deadline().is_some_and(|due| due <= now) {
                self.gossip_schedule.stop();
            }
            return false;
        }
        let is_due = self.gossip_schedule.is_due(now, config);
        let has_first_round = || self.queues.iter().take(config.gossip_fanout).any(|queue| !queue.is_empty());
        if is_due && self.new_members >= JOIN_BURST && has_first_round() {
            self.gossip_schedule.on_new_member(now, config);
        }
        is_due
    }

    /// Takes `bytes` from the budget, if it has that many.
    pub fn may_spend(&mut self, now: Instant, config: &Config, bytes: usize) -> bool {
        let rate = config.gossip_budget as u64;
        let gained = u128::from(nanos(now.since(self.budget.at))) * u128::from(rate) / 1_000_000_000;
        if gained > 0 {
            self.budget = Budget { left: (self.budget.left + gained.min(u128::from(rate)) as u64).min(rate), at: now };
        }
        let enough = bytes as u64 <= self.budget.left;
        if enough {
            self.budget.left -= bytes as u64;
        }
        enough
    }

    /// Fills one packet, least-sent rumors first and each at most once. SWIM §4.1: each rumor is sent λ·log n times.
    pub fn fill(&mut self, config: &Config, live: usize, mut add: impl FnMut(Rumor) -> AddResult) {
        if self.is_empty() {
            return;
        }
        let (limit, mut skips) = (gossip_schedule::times(config.retransmit_mult, live), 0);
        let mut skipped = core::mem::take(&mut self.skipped);
        // Sent rumors are requeued behind these, so this pass does not visit them again.
        let mut next = self.queues.first().map_or(0, VecDeque::len);
        for sent in 0..self.queues.len() {
            let here = next;
            next = self.queues.get(sent + 1).map_or(0, VecDeque::len);
            for _ in 0..here {
                let Some(waiting) = self.queues.get_mut(sent).and_then(VecDeque::pop_front) else { break };
                self.queued -= 1;
                if !waiting.is_in(&self.current) {
                    continue;
                }
                let rumor = waiting.rumor();
                match add(rumor) {
                    AddResult::Outdated => self.stop(rumor),
                    AddResult::NotForReceiver => skipped.push(waiting),
                    AddResult::NoRoom => {
                        self.queue(sent, waiting);
                        skips += 1;
                    }
                    AddResult::Added if sent + 1 >= limit => self.stop(rumor),
                    AddResult::Added => self.queue(sent + 1, waiting),
                }
                if skips == SKIPS_MAX {
                    break;
                }
            }
            self.queued += skipped.len();
            skipped.drain(..).rev().for_each(|waiting| self.queues[sent].push_front(waiting));
            if let Some(queue) = self.queues.get_mut(sent).filter(|queue| queue.is_empty()) {
                // Rumors that arrived together move between queues together, so release this memory for the next queue.
                queue.shrink_to(KEPT);
            }
            if skips == SKIPS_MAX {
                break;
            }
        }
        self.skipped = skipped;
    }

    /// Drops the oldest of the rumors that were sent most often.
    fn drop_one(&mut self) {
        while let Some(waiting) = self.queues.iter_mut().rev().find_map(VecDeque::pop_front) {
            self.queued -= 1;
            if waiting.is_in(&self.current) {
                return self.stop(waiting.rumor());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rumor(slot: u32) -> Rumor {
        Rumor { about: Peer { slot, generation: 0 }, aspect: Aspect::Status }
    }

    fn sent(rumors: &mut Rumors, config: &Config, room: usize) -> Vec<u32> {
        let mut said = Vec::new();
        rumors.fill(config, 50, |r| {
            if said.len() == room {
                return AddResult::NoRoom;
            }
            said.push(r.about.slot);
            AddResult::Added
        });
        said
    }

    /// SWIM §4.1: "elements that have been gossiped fewer times are preferred".
    #[test]
    fn rumors_sent_least_often_go_first_and_none_twice_in_one_packet() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        (0..4).for_each(|i| rumors.start(Instant::ZERO, &config, rumor(i)));

        assert_eq!(sent(&mut rumors, &config, 3), [0, 1, 2]);
        let second = sent(&mut rumors, &config, 3);
        assert_eq!(second[0], 3, "sent never before");
        assert_eq!(second.len(), 3);
    }

    /// SWIM §4.1: each is sent λ·log n times, and then no more.
    #[test]
    fn a_rumor_is_sent_a_limited_number_of_times() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        rumors.start(Instant::ZERO, &config, rumor(1));
        let times = (0..100).filter(|_| !sent(&mut rumors, &config, 9).is_empty()).count();

        assert_eq!(times, gossip_schedule::times(config.retransmit_mult, 50));
        assert_eq!(times, 8);
        assert!(rumors.is_empty());
    }

    #[test]
    fn fresh_news_flushes_at_once_but_only_once_an_interval() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        let t = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        rumors.start(t(100), &config, rumor(1));
        assert!(rumors.is_due(t(100), &config));

        rumors.start(t(101), &config, rumor(2));
        assert!(!rumors.is_due(t(101), &config));
        assert_eq!(rumors.deadline(), Some(t(110)));
        assert!(rumors.is_due(t(110), &config));
        assert_eq!(rumors.deadline(), Some(t(210)), "then at the gossip interval");
    }

    #[test]
    fn news_of_newcomers_flushes_five_rounds_ahead() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        let rounds = (100..=200).filter(|&ms| {
            let now = Instant::from_nanos(ms * 1_000_000);
            rumors.start(now, &config, rumor(ms as u32));
            rumors.on_new_member(now, &config);
            rumors.is_due(now, &config)
        });
        assert_eq!(rounds.collect::<Vec<_>>(), [100, 110, 120, 130, 140, 150, 200], "and one is paid for");
    }

    #[test]
    fn the_budget_bounds_the_bytes_of_a_second() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        let t = Instant::from_nanos(10_000_000_000);
        let sent = (0..1000).filter(|_| rumors.may_spend(t, &config, 1400)).count();
        assert_eq!(sent, config.gossip_budget / 1400);
        assert!(rumors.may_spend(t + core::time::Duration::from_millis(100), &config, 1400));
    }

    #[test]
    fn a_flood_of_rumors_is_bounded() {
        let (config, mut rumors) = (Config::new(), Rumors::default());
        (0..2 * RUMORS_MAX as u32).for_each(|i| rumors.start(Instant::ZERO, &config, rumor(i)));
        assert_eq!(rumors.len(), RUMORS_MAX);
    }
}
