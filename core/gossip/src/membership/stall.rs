//! Stall reports: a member announces that it was starved of CPU, and its peers extend their timeouts.
//!
//! A process that gets no CPU for four seconds is silent for four seconds, which a three-second detector cannot tell
//! from a crash. Such a member tends to stall again, because its machine is overloaded or its CPU share is too small.
//! Lifeguard §IV-A only makes it distrust its own probes. But the member also knows how long it was stalled, so it
//! reports that:
//!
//! ```text
//!   driver late by LEAST or more ──► STALLED is gossiped ──► suspicions last at least stall_patience times the stall
//!                                      │ each node halves the value per HALF_LIFE, so no update is needed
//! ```
//!
//! Members on one machine stall one after another. Once an eighth of all members, and at least two, have reported
//! stalls, every member gets the same extension. A member thus survives its first stall if its neighbours stalled
//! before it.
//!
//! A bad link is not a stall: the member's timers fire on time, so it reports nothing.

use bruit_base::config::Config;
use bruit_base::id::Peer;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant, nanos};

/// Shorter stalls fit within the shortest suspicion.
const LEAST: Duration = Duration::from_millis(500);

/// The number of stall grades, which start at `LEAST` and double. A stall of the top grade counts as at most twice its
/// lower bound, 8 s.
const GRADES: u32 = 4;

/// The half-life of a reported stall. Not derived, like `flap_half_life`.
const HALF_LIFE: Duration = Duration::from_secs(60);

/// A report must extend the known one by at least this much to be gossiped.
const NEWS: Duration = Duration::from_secs(15);

/// The minimum interval between recomputations of the cluster-wide extension.
const REVIEW: Duration = Duration::from_secs(1);

/// At most one per listed member.
#[derive(Debug, Default)]
pub struct Stalls {
    /// When each member's stall expires: one `HALF_LIFE` per grade.
    of: SortedMap<Peer, Instant>,
    order: SortedSet<(Instant, Peer)>,
    /// The cluster-wide extension: when it was computed, and when it expires.
    common: Option<(Instant, Instant)>,
    /// This node's own stall since the last tick.
    own: Duration,
}

impl Stalls {
    /// Records a local stall of `lost`.
    pub fn on_own_stall(&mut self, lost: Duration) {
        self.own = self.own.max(lost);
    }

    /// Whether this node has a stall to report.
    #[inline]
    pub fn on_tick(&mut self, now: Instant, me: Peer) -> bool {
        let grade = grade(core::mem::take(&mut self.own));
        grade > self.grade(now, me) && self.on_report(now, me, HALF_LIFE * grade)
    }

    /// Records a member's stall that expires after `left`. Returns whether to gossip it.
    pub fn on_report(&mut self, now: Instant, peer: Peer, left: Duration) -> bool {
        let until = now + left.min(HALF_LIFE * GRADES);
        let known = self.of.get(&peer).copied().unwrap_or(now).max(now);
        if until < known + NEWS {
            return false;
        }
        self.forget(peer);
        while let Some(&(_, over)) = self.order.first().filter(|&&(until, _)| until <= now) {
            self.forget(over);
        }
        self.of.insert(peer, until);
        self.order.insert((until, peer));
        true
    }

    /// Drops the state of a run that has ended.
    pub fn forget(&mut self, peer: Peer) {
        if let Some(until) = self.of.remove(&peer) {
            self.order.remove(&(until, peer));
        }
    }

    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// The time until the member's stall expires, if it is worth sending.
    pub fn left(&self, now: Instant, peer: Peer) -> Option<Duration> {
        self.of.get(&peer).map(|until| until.since(now)).filter(|left| *left >= NEWS)
    }

    /// The minimum time that the member gets to refute, in a cluster of `live` members.
    pub fn patience(&mut self, now: Instant, config: &Config, live: usize, peer: Peer) -> Duration {
        if self.is_empty() {
            return Duration::ZERO;
        }
        let grade = self.grade(now, peer).max(remembered(now, self.common(now, live)));
        patience(config, grade)
    }

    /// The longest such time for any member.
    pub fn longest(&self, now: Instant, config: &Config) -> Duration {
        patience(config, self.order.last().map_or(0, |&(until, _)| remembered(now, until)))
    }

    #[inline]
    fn grade(&self, now: Instant, peer: Peer) -> u32 {
        self.of.get(&peer).map_or(0, |&until| remembered(now, until))
    }

    fn common(&mut self, now: Instant, live: usize) -> Instant {
        if let Some((_, until)) = self.common.filter(|&(at, _)| now.since(at) < REVIEW) {
            return until;
        }
        let many = (live / 8).max(2);
        let until = self.order.iter().rev().nth(many - 1).map_or(Instant::ZERO, |&(until, _)| until);
        self.common = Some((now, until));
        until
    }
}

fn patience(config: &Config, grade: u32) -> Duration {
    match grade {
        0 => Duration::ZERO,
        _ => LEAST * (1 << grade) * config.stall_patience.0 / 1000,
    }
}

#[inline]
fn grade(lost: Duration) -> u32 {
    let times = nanos(lost) / nanos(LEAST);
    times.checked_ilog2().map_or(0, |log| (log + 1).min(GRADES))
}

fn remembered(now: Instant, until: Instant) -> u32 {
    nanos(until.since(now)).div_ceil(nanos(HALF_LIFE)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: u64) -> Instant {
        Instant::from_nanos(s * 1_000_000_000)
    }

    fn peer(slot: u32) -> Peer {
        Peer { slot, generation: 0 }
    }

    fn stalled(stalls: &mut Stalls, now: Instant, peer: Peer, ms: u64) -> bool {
        stalls.on_own_stall(Duration::from_millis(ms));
        stalls.on_tick(now, peer)
    }

    /// The member's patience in milliseconds, in a cluster too large for single stalls to trigger the cluster-wide
    /// extension.
    fn patience_of(stalls: &mut Stalls, now: Instant, slot: u32) -> u128 {
        stalls.patience(now, &Config::new(), 1_000, peer(slot)).as_millis()
    }

    #[test]
    fn a_stalled_member_gets_two_to_four_times_as_long_and_half_of_that_a_minute_later() {
        for (ms, patience) in [(499, 0), (500, 2_000), (999, 2_000), (1_000, 4_000), (3_999, 8_000), (60_000, 16_000)] {
            let mut stalls = Stalls::default();
            assert_eq!(stalled(&mut stalls, at(5), peer(1), ms), patience > 0, "{ms} ms");
            assert_eq!(patience_of(&mut stalls, at(6), 1), patience, "{ms} ms");
            assert_eq!(patience_of(&mut stalls, at(66), 1), if patience > 2_000 { patience / 2 } else { 0 }, "{ms} ms");
            assert_eq!(patience_of(&mut stalls, at(246), 1), 0);
            assert_eq!(patience_of(&mut stalls, at(6), 2), 0, "and nobody else");
        }
    }

    #[test]
    fn only_worse_stalls_are_news() {
        let mut stalls = Stalls::default();
        assert!(stalled(&mut stalls, at(0), peer(1), 1_500));
        assert!(!stalled(&mut stalls, at(1), peer(1), 1_900), "of the same grade");
        assert!(!stalled(&mut stalls, at(2), peer(1), 600), "a lesser one");
        assert!(!stalls.on_tick(at(3), peer(1)), "none");
        assert!(stalled(&mut stalls, at(4), peer(1), 2_000));
        assert!(stalled(&mut stalls, at(130), peer(1), 2_000), "half of it was forgotten, and more");
    }

    #[test]
    fn a_report_is_no_news_to_the_node_that_passed_it_on() {
        let (mut a, mut b) = (Stalls::default(), Stalls::default());
        assert!(stalled(&mut a, at(0), peer(1), 5_000));
        let told = a.left(at(1), peer(1)).unwrap();
        assert!(b.on_report(at(3), peer(1), told), "it took two seconds");
        assert!(!a.on_report(at(6), peer(1), b.left(at(4), peer(1)).unwrap()), "and so did the way back");
        assert_eq!(a.left(at(230), peer(1)), None, "what is over soon is told to nobody");
        assert!(b.on_report(at(3), peer(2), Duration::MAX), "as much as can be said");
        assert_eq!(patience_of(&mut b, at(4), 2), 16_000);
    }

    #[test]
    fn if_an_eighth_of_all_members_stall_all_get_more_time() {
        let give = |live: usize, stalled: u32| {
            let (mut stalls, config) = (Stalls::default(), Config::new());
            (0..stalled).for_each(|i| assert!(stalls.on_report(at(0), peer(i), HALF_LIFE * 2)));
            stalls.patience(at(1), &config, live, peer(99)).as_millis()
        };
        assert_eq!([give(10, 1), give(10, 2), give(64, 7), give(64, 8)], [0, 4_000, 0, 4_000]);
    }

    #[test]
    fn stalls_that_are_over_take_no_memory() {
        let mut stalls = Stalls::default();
        (0..50).for_each(|i| assert!(stalls.on_report(at(u64::from(i)), peer(i), HALF_LIFE)));
        assert!(stalls.on_report(at(90), peer(99), HALF_LIFE));
        assert_eq!(stalls.len(), 20, "those of the last minute");
        stalls.forget(peer(99));
        assert_eq!((stalls.len(), stalls.order.len()), (19, 19));
    }
}
