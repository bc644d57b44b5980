//! Reprobing: a grace period between silence and suspicion, for clusters with too few relays.
//!
//! SWIM §3.1 uses k relays because a single path fails occasionally, but a cluster of two has none. At 30 % loss every
//! second ping goes unanswered, and a suspicion of one period allows little more than one ping. This node therefore
//! first *doubts* a silent member, and pings it repeatedly before it spreads a suspicion:
//!
//! ```text
//!   silent ───► doubt, pinged repeatedly ───► suspicion, which spreads
//!                 │ ack, own or relayed      │ another member suspects it: this node accuses it, too
//!                 └──────► forgotten         └──────► suspicion
//! ```
//!
//! The doubting node loses no time, because its suspicion is backdated to the start of the doubt. The remainder is left
//! for confirmations and for the refutation. Other members learn of the silence later, by the length of the doubt.

use alloc::vec::Vec;

use bruit_base::config::Config;
use bruit_base::id::Peer;
use bruit_base::time::{Duration, Instant};

/// The maximum number of members in doubt. Further silent members are suspected immediately. `indirect_checks` is at
/// most 16, so doubts occur only in small clusters.
pub const DOUBTS_MAX: usize = 16;

/// The length of a doubt, as a percentage of the shortest suspicion. Not derived; a larger value leaves the suspect no
/// time to refute.
const LASTS: u32 = 70;

/// The maximum number of pings per doubt, regardless of `indirect_checks`.
const PINGS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Reprobes(Vec<Reprobe>);

#[derive(Debug)]
struct Reprobe {
    peer: Peer,
    /// Measured on the suspicion clock.
    since: Instant,
    until: Instant,
    /// When to ping the member next.
    ping: Instant,
    gap: Duration,
}

/// How long to doubt, and how many pings to send in that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    lasts: Duration,
    pings: u32,
}

/// The action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Ping(Peer),
    /// The grace period is over. The doubt remains until [`Reprobes::end`].
    Suspect(Peer),
}

impl Reprobes {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts doubting a silent member. `clock` is the time on the suspicion clock. Returns `false` at [`DOUBTS_MAX`].
    pub fn begin(&mut self, now: Instant, clock: Instant, span: Span, peer: Peer) -> bool {
        if self.0.iter().any(|d| d.peer == peer) {
            return true;
        }
        if self.0.len() == DOUBTS_MAX {
            return false;
        }
        self.0.push(Reprobe { peer, since: clock, until: now + span.lasts, ping: now, gap: span.lasts / span.pings });
        true
    }

    /// Ends a doubt, because the member answered or other news superseded it. Returns when the doubt began.
    #[inline]
    pub fn end(&mut self, peer: Peer) -> Option<Instant> {
        let i = self.0.iter().position(|d| d.peer == peer)?;
        Some(self.0.swap_remove(i).since)
    }

    /// Extends the deadlines by `lost`, during which this node was stalled and may have missed answers.
    pub fn give_back(&mut self, lost: Duration) {
        self.0.iter_mut().for_each(|d| d.until = d.until + lost);
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|d| d.ping.min(d.until)).min()
    }

    /// Returns the next action. Call it until it returns `None`. The caller must end expired doubts.
    #[inline]
    pub fn on_deadline(&mut self, now: Instant) -> Option<Due> {
        let reprobe = self.0.iter_mut().find(|d| d.ping.min(d.until) <= now)?;
        if reprobe.until <= now {
            return Some(Due::Suspect(reprobe.peer));
        }
        reprobe.ping = now + reprobe.gap;
        Some(Due::Ping(reprobe.peer))
    }
}

/// Plans a doubt: `indirect_checks` pings for this node, plus as many for each missing relay. `shortest` is the minimum
/// suspicion timeout. Returns `None` if there are enough relays.
pub fn span(config: &Config, live: usize, shortest: Duration) -> Option<Span> {
    let k = config.indirect_checks;
    let missing = k.saturating_sub(live.saturating_sub(2));
    (missing > 0).then(|| Span { lasts: shortest * LASTS / 100, pings: (k * (1 + missing)).min(PINGS_MAX) as u32 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn peer(slot: u32) -> Peer {
        Peer { slot, generation: 0 }
    }

    const SPAN: Span = Span { lasts: Duration::from_millis(700), pings: 7 };

    fn begun() -> Reprobes {
        let mut reprobes = Reprobes::default();
        assert!(reprobes.begin(at(100), at(90), SPAN, peer(1)));
        reprobes
    }

    #[test]
    fn the_fewer_relays_there_are_the_more_often_a_silent_member_is_pinged() {
        let mut config = Config::new();
        config.indirect_checks = 3;
        let second = Duration::from_secs(1);
        let pings = |live| span(&config, live, second).map(|span| span.pings);
        assert_eq!([2, 3, 4, 5, 100].map(pings), [Some(12), Some(9), Some(6), None, None]);
        assert_eq!(span(&config, 2, second).map(|span| span.lasts), Some(second * 7 / 10));
        config.indirect_checks = 16;
        assert_eq!(span(&config, 2, second).map(|span| span.pings), Some(16));
        config.indirect_checks = 0;
        assert_eq!(span(&config, 2, second), None, "nobody is to be asked");
    }

    #[test]
    fn a_silent_member_is_pinged_repeatedly_and_then_suspected() {
        let mut reprobes = begun();
        let mut asked = 0;
        while reprobes.deadline().unwrap() < at(800) {
            assert_eq!(reprobes.on_deadline(reprobes.deadline().unwrap()), Some(Due::Ping(peer(1))));
            asked += 1;
        }
        assert_eq!(asked, 7);
        assert_eq!(reprobes.on_deadline(at(800)), Some(Due::Suspect(peer(1))));
        assert_eq!(reprobes.end(peer(1)), Some(at(90)), "from then on its suspicion counts");
        assert_eq!((reprobes.deadline(), reprobes.len()), (None, 0));
    }

    #[test]
    fn an_answer_ends_the_doubt() {
        let mut reprobes = begun();
        assert!(reprobes.end(peer(1)).is_some());
        assert_eq!((reprobes.on_deadline(at(900)), reprobes.end(peer(1))), (None, None));
    }

    #[test]
    fn time_in_which_this_node_did_not_run_does_not_count() {
        let mut reprobes = begun();
        reprobes.give_back(Duration::from_millis(500));
        assert_eq!(reprobes.on_deadline(at(900)), Some(Due::Ping(peer(1))));
        assert_eq!(reprobes.on_deadline(at(1_300)), Some(Due::Suspect(peer(1))));
    }

    #[test]
    fn a_second_silence_changes_nothing_and_doubts_are_bounded() {
        let mut reprobes = begun();
        assert!(reprobes.begin(at(500), at(500), SPAN, peer(1)));
        assert_eq!(reprobes.len(), 1);
        let begun = (2..40).filter(|&i| reprobes.begin(at(500), at(500), SPAN, peer(i))).count();
        assert_eq!(begun, DOUBTS_MAX - 1);
    }
}
