//! Suspicion: the time between silence and death, in which the suspect can refute and other members can confirm.
//!
//! Lifeguard §IV-B: the timeout shrinks with each independent accusation. It starts at `max`, and K confirmations
//! reduce it to `min`:
//!
//! ```text
//! timeout = max − (max − min) · ln(c + 1) / ln(K + 1)      min = α · max(1, log10 n) · period,  max = β · min
//! ```
//!
//! The timeout runs from the start of the suspicion, or from the suspect's last direct answer to this node. It uses a
//! clock that slows down while no member answers this node (`suspicion_clock`). K is capped at the number of other
//! members. The rumor names each accuser, so members count the same confirmations in whatever order they arrive.
//!
//! This module tracks accusers and deadlines. The engine decides which accusations are credible, and thus which members
//! may accuse.

use bruit_base::config::Config;
use bruit_base::id::{Incarnation, Peer, RunId};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::frame::ACCUSERS_MAX;

/// At most one per live member, so `max_members` is the bound.
#[derive(Debug, Default)]
pub struct Suspicions {
    of: SortedMap<Peer, Suspicion>,
    /// Suspicions ordered by deadline. Every turn needs the earliest, even while a tenth of the cluster is suspected.
    due: SortedSet<(Instant, Peer)>,
}

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    incarnation: Incarnation,
    accusers: [Option<RunId>; ACCUSERS_MAX],
    begun: Instant,
    deadline: Instant,
    /// Further accusers no longer change the deadline.
    is_declared_dead: bool,
}

/// The inputs to a suspicion's timeout, other than its accusers.
#[derive(Clone, Copy, Debug)]
pub struct DurationInputs {
    /// The number of live members.
    pub live: usize,
    /// The minimum timeout.
    pub patience: Duration,
}

/// The result of an accusation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccuseResult {
    /// The first accusation against this incarnation.
    New,
    /// An additional accuser that still counts, so the rumor is restarted.
    Confirmed,
    Known,
}

/// A suspected member that did not refute in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredSuspicion {
    pub peer: Peer,
    /// Other members have already declared it dead.
    pub declared: bool,
}

impl Suspicions {
    /// Starts a suspicion or adds accusers to it. Its start time on other members is unknown, so each allows the full
    /// timeout.
    pub fn accuse(
        &mut self,
        now: Instant,
        config: &Config,
        inputs: DurationInputs,
        peer: Peer,
        incarnation: Incarnation,
        accusers: impl Iterator<Item = RunId>,
    ) -> AccuseResult {
        let fresh = self.of.get(&peer).is_none_or(|s| s.incarnation < incarnation);
        if fresh {
            self.clear(peer);
            let accusers = [None; ACCUSERS_MAX];
            self.of
                .insert(peer, Suspicion { incarnation, accusers, begun: now, deadline: now, is_declared_dead: false });
        }
        let suspicion = self.of.get_mut(&peer).expect("it was there, or was inserted");
        let most = (config.suspicion_confirmations + 1).min(ACCUSERS_MAX);
        let mut added = false;
        for accuser in accusers {
            let room = suspicion.accusers[..most].iter().position(Option::is_none);
            if let (Some(i), false) = (room, suspicion.accusers.contains(&Some(accuser))) {
                suspicion.accusers[i] = Some(accuser);
                added = true;
            }
        }
        let confirmations = suspicion.accusers.iter().flatten().count().saturating_sub(1);
        let deadline = match suspicion.is_declared_dead {
            true => suspicion.deadline,
            false => suspicion.begun + timeout(config, inputs.live, confirmations).max(inputs.patience),
        };
        let before = core::mem::replace(&mut suspicion.deadline, deadline);
        self.due.remove(&(before, peer));
        self.due.insert((deadline, peer));
        match (fresh, added) {
            (true, _) => AccuseResult::New,
            (false, true) => AccuseResult::Confirmed,
            (false, false) => AccuseResult::Known,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    pub fn len(&self) -> usize {
        self.of.len()
    }

    /// Shortens the timeout to `grace`, counted from the start of the local suspicion, because other members have
    /// already declared the suspect dead. Returns whether it has expired.
    pub fn on_declared_dead(&mut self, now: Instant, peer: Peer, grace: Duration) -> bool {
        let Some(suspicion) = self.of.get_mut(&peer) else { return false };
        let deadline = suspicion.deadline.min(suspicion.begun + grace);
        let before = core::mem::replace(&mut suspicion.deadline, deadline);
        suspicion.is_declared_dead = true;
        self.due.remove(&(before, peer));
        self.due.insert((deadline, peer));
        deadline <= now
    }

    /// Ends a suspicion: the member has refuted, is dead, has left, or was replaced.
    pub fn clear(&mut self, peer: Peer) {
        if let Some(suspicion) = self.of.remove(&peer) {
            self.due.remove(&(suspicion.deadline, peer));
        }
    }

    /// The accusers, for the rumor.
    pub fn accusers(&self, peer: Peer) -> impl Iterator<Item = RunId> + '_ {
        self.of.get(&peer).into_iter().flat_map(|s| s.accusers.iter().flatten().copied())
    }

    /// Restarts the timeout, because the suspect answered this node. Has no effect if other members have declared it
    /// dead.
    pub fn renew(
        &mut self,
        now: Instant,
        config: &Config,
        inputs: DurationInputs,
        peer: Peer,
        incarnation: Incarnation,
    ) {
        if let Some(suspicion) = self.of.get_mut(&peer).filter(|s| !s.is_declared_dead) {
            suspicion.begun = now;
            self.accuse(now, config, inputs, peer, incarnation, core::iter::empty());
        }
    }

    /// The suspects, earliest deadline first.
    pub fn soonest(&self) -> impl Iterator<Item = Peer> + '_ {
        self.due.iter().map(|&(_, peer)| peer)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at)
    }

    /// Returns an expired suspicion. Call it until it returns `None`.
    #[inline]
    pub fn on_deadline(&mut self, now: Instant) -> Option<ExpiredSuspicion> {
        let &(_, peer) = self.due.first().filter(|&&(at, _)| at <= now)?;
        let declared = self.of.get(&peer).is_some_and(|s| s.is_declared_dead);
        self.clear(peer);
        Some(ExpiredSuspicion { peer, declared })
    }
}

/// The suspicion timeout for this many confirmations and live members.
pub fn timeout(config: &Config, live: usize, confirmations: usize) -> Duration {
    let n = live.max(1) as f64;
    let min =
        nanos(config.probe_interval) as f64 * f64::from(config.suspicion_mult.0) / 1000.0 * libm::log10(n).max(1.0);
    let max = min * f64::from(config.suspicion_max_mult.0) / 1000.0;
    // Neither the accused nor the first accuser can confirm.
    let k = config.suspicion_confirmations.min(live.saturating_sub(2));
    let share = if k == 0 { 1.0 } else { libm::log(confirmations.min(k) as f64 + 1.0) / libm::log(k as f64 + 1.0) };
    Duration::from_nanos((max - (max - min) * share).max(min) as u64)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn peer(slot: u32) -> Peer {
        Peer { slot, generation: 0 }
    }

    fn among(live: usize) -> DurationInputs {
        DurationInputs { live, patience: Duration::ZERO }
    }

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    /// Lifeguard §IV-B: the duration falls logarithmically from max to min as K confirmations arrive.
    #[test]
    fn each_confirmation_shortens_the_suspicion_by_less() {
        let config = Config::new();
        let t: Vec<u128> = (0..=4).map(|c| timeout(&config, 100, c).as_millis()).collect();

        assert_eq!(t[0], 6_000, "max = 3 · min");
        assert_eq!(t[3], 2_000, "min = 1 · log10(100) · 1 s");
        assert_eq!(t[4], t[3], "more than K do not count");
        assert!(t[0] - t[1] > t[1] - t[2] && t[1] - t[2] > t[2] - t[3]);
    }

    #[test]
    fn without_other_members_to_confirm_a_suspicion_has_the_shortest_time() {
        let config = Config::new();
        assert_eq!(timeout(&config, 2, 0), config.probe_interval);
        assert!(timeout(&config, 3, 0) > timeout(&config, 3, 1));
        assert_eq!(timeout(&config, 3, 1), config.probe_interval);
    }

    #[test]
    fn the_same_accuser_counts_once_and_order_does_not_matter() {
        let (config, now) = (Config::new(), Instant::from_nanos(5));
        let (mut a, mut b) = (Suspicions::default(), Suspicions::default());
        let accuse = |s: &mut Suspicions, by: &[u64]| {
            s.accuse(now, &config, among(50), peer(1), Incarnation(3), by.iter().map(|&id| run(id)))
        };

        assert_eq!(accuse(&mut a, &[7]), AccuseResult::New);
        assert_eq!(accuse(&mut a, &[7]), AccuseResult::Known);
        assert_eq!(accuse(&mut a, &[8, 7]), AccuseResult::Confirmed);
        assert_eq!(accuse(&mut b, &[8]), AccuseResult::New);
        assert_eq!(accuse(&mut b, &[7]), AccuseResult::Confirmed);

        assert_eq!(a.deadline(), b.deadline());
    }

    #[test]
    fn a_stalled_member_keeps_its_time_however_many_confirm() {
        let (config, patience) = (Config::new(), Duration::from_secs(4));
        let mut s = Suspicions::default();
        for by in 7..12 {
            let inputs = DurationInputs { live: 50, patience };
            s.accuse(Instant::ZERO, &config, inputs, peer(1), Incarnation(3), core::iter::once(run(by)));
        }
        assert_eq!(s.deadline(), Some(Instant::ZERO + patience));
    }

    #[test]
    fn a_higher_incarnation_starts_the_time_anew() {
        let config = Config::new();
        let mut s = Suspicions::default();
        let accuse = |s: &mut Suspicions, at: u64, i: u64| {
            s.accuse(Instant::from_nanos(at), &config, among(2), peer(1), Incarnation(i), core::iter::once(run(7)))
        };
        accuse(&mut s, 0, 1);
        let first = s.deadline().unwrap();

        assert_eq!(accuse(&mut s, 400_000_000, 2), AccuseResult::New);
        assert_eq!(s.deadline().unwrap(), first + Duration::from_millis(400));
        assert_eq!(s.on_deadline(first), None);
        assert_eq!(
            s.on_deadline(first + Duration::from_secs(1)),
            Some(ExpiredSuspicion { peer: peer(1), declared: false })
        );
        assert_eq!(s.deadline(), None);
    }

    #[test]
    fn of_many_suspicions_each_ends_in_its_own_time() {
        let config = Config::new();
        let mut s = Suspicions::default();
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        for i in 0..50 {
            s.accuse(at(u64::from(i * 7 % 50)), &config, among(2), peer(i), Incarnation(0), core::iter::once(run(99)));
        }
        s.clear(peer(0));
        let mut ended = Vec::new();
        for ms in 1_000..1_100 {
            assert!(s.deadline().is_none_or(|next| next >= at(ms)));
            ended.extend(core::iter::from_fn(|| s.on_deadline(at(ms))).map(|ended| ended.peer));
        }
        let began: Vec<Peer> = (1..50).map(|ms| peer((0..50).find(|i| i * 7 % 50 == ms).unwrap())).collect();
        assert_eq!(ended, began, "in the order in which they began");
        assert!(s.of.is_empty() && s.due.is_empty());
    }
}
