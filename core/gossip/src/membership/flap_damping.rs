//! Flap damping: a member that repeatedly dies and recovers stays dead until its link has been stable for a while.
//!
//! Consider a member whose link drops most packets, or alternates between twenty seconds up and twenty down. It refutes
//! every suspicion and recovers from every death, and each time all other members report it dead and then alive. Only
//! the member itself can refute, and only it sees the results of its own probes, so it damps itself, using the
//! penalties of RFC 2439 §4 (route flap damping):
//!
//! ```text
//! penalty   + 1 for each reported death while its own probes fail and others live; halves every flap_half_life
//! hold      above SUPPRESS: it refutes nothing, accuses no member, and keeps probing
//!           while held, failed probes keep the penalty up
//! return    below REUSE: it refutes again
//! ```
//!
//! The first death is free, so a member that was paused, or partitioned with its whole rack, returns immediately. A
//! member whose probes succeed is never penalized, however often others declare it dead.
//!
//! A link can also be too lossy to be useful yet good enough to survive: at 80 % loss, every suspicion is still refuted
//! in time. Such a member is accused far more often than the average member, and gossip gives it both rates. It then
//! treats the next accusation as a death. If all links are bad, no member is an outlier.

use bruit_base::config::Config;
use bruit_base::time::{Duration, Instant, nanos};

const DEATH: f64 = 1.0;
/// More than one death within a half-life.
const SUPPRESS: f64 = 1.5;
/// RFC 2439 §4.2: the reuse threshold is half the cutoff.
const REUSE: f64 = 0.75;
/// The ceiling of RFC 2439 §4.2: once its link recovers, a member is suppressed for at most two half-lives.
const CEILING: f64 = 3.0;
/// The decayed count of accusations that is too high to be bad luck. With an average of a quarter of this, one member
/// in 200,000 reaches it by chance. At 80 % loss it takes about ten periods.
const ACCUSATIONS: f64 = 16.0;
/// A single death counts, unless other members die too: when a partition heals, half of all members are reported dead.
const DEATHS: f64 = 1.0;
/// Caps the weight of a single update about another member, because an incarnation can be forged.
const AT_ONCE: u64 = 16;
/// A member is an outlier above this multiple of the other members' average.
const OUTLIER: f64 = 4.0;

#[derive(Debug, Default)]
pub struct Damping {
    penalty: Score,
    /// Accusations against this node, and against all others together.
    ours: Score,
    others: Score,
    held: bool,
}

/// An exponentially decaying sum.
#[derive(Clone, Copy, Debug, Default)]
struct Score {
    value: f64,
    at: Instant,
}

impl Score {
    fn get(&self, now: Instant, half_life: Duration) -> f64 {
        self.value * libm::exp2(-(nanos(now.since(self.at)) as f64) / nanos(half_life) as f64)
    }

    fn set(&mut self, now: Instant, value: f64) {
        *self = Score { value, at: now };
    }

    fn add(&mut self, now: Instant, half_life: Duration, more: f64) {
        self.set(now, self.get(now, half_life) + more);
    }
}

/// The response to an accusation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    Refute,
    /// Do not refute: this node is better considered dead for a while. `first` means that suppression starts now.
    Hold {
        first: bool,
    },
}

/// The state that another member reports for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accusation {
    Suspect,
    Dead,
}

impl Damping {
    /// Whether this node is suppressed. If so, it must neither refute nor accuse.
    pub fn is_held(&self, now: Instant, config: &Config) -> bool {
        let half_life = config.flap_half_life;
        // Check the penalty here too, because another accusation may never arrive.
        self.held && !half_life.is_zero() && self.penalty.get(now, half_life) > REUSE
    }

    /// Records that another member died, or refuted `accusations` times, as shown by the increase of its incarnation.
    pub fn on_others(&mut self, now: Instant, config: &Config, accusations: u64) {
        if accusations > 0 && !config.flap_half_life.is_zero() {
            self.others.add(now, config.flap_half_life, accusations.min(AT_ONCE) as f64);
        }
    }

    /// Records that most of this node's recent probes failed.
    pub fn on_failing(&mut self, now: Instant, config: &Config) {
        if self.held {
            let penalty = self.penalty.get(now, config.flap_half_life).max(SUPPRESS);
            self.penalty.set(now, penalty);
        }
    }

    /// Handles an accusation against this node's current incarnation. `failing` means that most of its recent probes
    /// failed. `live` counts the live members, including this node.
    pub fn on_accused(
        &mut self,
        now: Instant,
        config: &Config,
        accusation: Accusation,
        failing: bool,
        live: usize,
    ) -> Response {
        let half_life = config.flap_half_life;
        if half_life.is_zero() {
            self.held = false;
            return Response::Refute;
        }
        if self.held {
            self.held = self.penalty.get(now, half_life) > REUSE;
            return if self.held { Response::Hold { first: false } } else { Response::Refute };
        }
        self.ours.add(now, half_life, 1.0);
        if !failing {
            return Response::Refute;
        }
        match accusation {
            Accusation::Dead if self.stands_out(now, half_life, live, DEATHS) => {
                let penalty = self.penalty.get(now, half_life) + DEATH;
                self.penalty.set(now, penalty.min(CEILING));
            }
            Accusation::Suspect if self.stands_out(now, half_life, live, ACCUSATIONS) => self.penalty.set(now, CEILING),
            Accusation::Dead | Accusation::Suspect => {}
        }
        self.held = self.penalty.get(now, half_life) > SUPPRESS;
        if self.held { Response::Hold { first: true } } else { Response::Refute }
    }

    fn stands_out(&self, now: Instant, half_life: Duration, live: usize, least: f64) -> bool {
        let ours = self.ours.get(now, half_life);
        let average = self.others.get(now, half_life) / live.saturating_sub(1).max(1) as f64;
        ours >= least && ours > OUTLIER * average
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIVE: usize = 100;

    fn at(secs: u64) -> Instant {
        Instant::from_nanos(secs * 1_000_000_000)
    }

    fn config() -> Config {
        let mut config = Config::new();
        config.flap_half_life = Duration::from_secs(60);
        config
    }

    fn dead(d: &mut Damping, secs: u64, failing: bool) -> Response {
        d.on_accused(at(secs), &config(), Accusation::Dead, failing, LIVE)
    }

    #[test]
    fn one_death_costs_nothing_and_a_second_within_a_half_life_does() {
        let mut d = Damping::default();
        assert_eq!(dead(&mut d, 100, true), Response::Refute);
        assert_eq!(dead(&mut d, 140, true), Response::Hold { first: true });
        assert_eq!(dead(&mut d, 141, true), Response::Hold { first: false });
        let mut d = Damping::default();
        assert_eq!(dead(&mut d, 100, true), Response::Refute);
        assert_eq!(dead(&mut d, 300, true), Response::Refute, "long ago");
    }

    #[test]
    fn deaths_that_are_not_our_fault_do_not_count() {
        let mut d = Damping::default();
        assert!((1..50).all(|i| dead(&mut d, i, false) == Response::Refute));
    }

    /// 1.63 after the second death. Below 0.75 after 1.12 half-lives, unless probes fail meanwhile.
    #[test]
    fn a_held_node_returns_when_its_probes_were_answered_for_long_enough() {
        for (failing_at, back) in [(None, 140 + 68), (Some(180), 180 + 60)] {
            let mut d = Damping::default();
            dead(&mut d, 100, true);
            dead(&mut d, 140, true);
            if let Some(secs) = failing_at {
                d.on_failing(at(secs), &config());
            }
            let returned = (141..400).find(|&secs| dead(&mut d, secs, false) == Response::Refute);
            assert_eq!(returned, Some(back));
            assert!(!d.is_held(at(back), &config()));
        }
    }

    /// A join can make peers list the node as alive again with no accusation to follow. It would then never accuse
    /// another member.
    #[test]
    fn a_held_node_accuses_again_when_its_time_is_over_even_if_nobody_accuses_it() {
        let mut d = Damping::default();
        dead(&mut d, 100, true);
        dead(&mut d, 140, true);
        assert!(d.is_held(at(200), &config()));
        assert!(!d.is_held(at(210), &config()));
    }

    #[test]
    fn a_node_that_is_accused_far_more_than_others_is_held() {
        let accused = |others: u64, failing: bool| {
            let mut d = Damping::default();
            (0..others).for_each(|_| d.on_others(at(100), &config(), 1));
            (0..20).map(|_| d.on_accused(at(100), &config(), Accusation::Suspect, failing, LIVE)).collect::<Vec<_>>()
        };
        assert_eq!(accused(0, true)[14..16], [Response::Refute, Response::Hold { first: true }]);
        assert!(accused(0, false).iter().all(|a| *a == Response::Refute), "its own probes are answered");
        assert!(accused(500, true).iter().all(|a| *a == Response::Refute), "so are all others");
    }

    #[test]
    fn a_half_life_of_zero_switches_damping_off() {
        let (mut d, mut config) = (Damping::default(), config());
        config.flap_half_life = Duration::ZERO;
        for secs in 0..50 {
            assert_eq!(d.on_accused(at(secs), &config, Accusation::Dead, true, LIVE), Response::Refute);
        }
    }
}
