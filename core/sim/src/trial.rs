//! A trial: one run of a [`Scenario`] with one seed, and its measurements.
//!
//! Events are read after each step, so their times are exact. Two measurements are sampled: agreement every
//! millisecond, and the staleness of member tables every [`Scenario::sample`] and at the end, on up to [`OBSERVERS`]
//! nodes.

mod faults;
mod observe;
mod runner;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::sync::atomic::AtomicBool;

use serde::{Deserialize, Deserializer, Serialize};

pub use self::observe::OBSERVERS;
use self::runner::Runner;
use crate::json::{Word, hash, maybe_millis, millis, named_millis, seconds_as_millis, word};
use crate::report::PassedKeys;
use crate::scenario::{FORM, Phase, Scenario, Until};
use crate::world::{self, Traffic};
use bruit_proto::time::Duration;

/// The results of one trial. Times are relative to the start of the first phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    pub seed: u64,
    /// The phase whose `until` condition timed out, which ended the trial.
    pub failed: Option<String>,
    /// The phases that ran, starting with `form` if the scenario allows time for it.
    pub phases: Vec<Passed>,
    pub tells: Vec<Tell>,
    pub detections: Vec<Detection>,
    /// SUSPECT and DEAD events about nodes that were running, fault-free and not partitioned.
    pub false_suspicions: u64,
    pub false_deaths: u64,
    /// The false deaths that healthy nodes reported: Lifeguard's FP−.
    pub false_deaths_at_healthy: u64,
    /// Sampling continues after the last phase if that phase had a condition and some tables are still stale.
    pub staleness: Vec<Staleness>,
    /// A fingerprint of the run: identical trials have the same trace.
    #[serde(with = "hash")]
    pub trace: u64,
}

/// The results of a phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "PassedKeys", into = "PassedKeys")]
pub struct Passed {
    pub name: String,
    pub took: Duration,
    /// Whether the phase met its condition, or `None` if it had none.
    pub fulfilled: Option<bool>,
    pub sent: Traffic,
    pub fates: world::Fates,
    /// The total uptime of all nodes in this phase.
    pub node_seconds: f64,
}

/// The propagation of one metadata change or broadcast.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tell {
    pub by: String,
    #[serde(rename = "at_ms", with = "millis")]
    pub at: Duration,
    /// The time from `at` to the node's first packet. Gossip rounds count from that packet.
    #[serde(rename = "first_sent_ms", with = "millis")]
    pub first_sent: Duration,
    /// The nodes that received it, each with its latency from `at`, earliest first.
    #[serde(with = "named_millis")]
    pub known: Vec<(String, Duration)>,
    /// The nodes that ran throughout and did not receive it.
    pub unknown: Vec<String>,
    /// Whether it was a broadcast.
    pub published: bool,
}

/// How the other nodes detected a fault of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Detection {
    /// `kill`, `power_off`, `pause`, …
    #[serde(deserialize_with = "fault")]
    pub fault: Word,
    pub node: String,
    #[serde(rename = "at_ms", with = "millis")]
    pub at: Duration,
    /// The time from `at` until another node first suspected it. The next field is the time until one declared it dead.
    #[serde(rename = "suspected_ms", with = "maybe_millis")]
    pub suspected: Option<Duration>,
    #[serde(rename = "first_ms", with = "maybe_millis")]
    pub first: Option<Duration>,
    /// The time from `at` until every node that ran throughout had declared it dead, or `None` if one never did.
    #[serde(rename = "all_ms", with = "maybe_millis")]
    pub all: Option<Duration>,
    /// How many of those nodes declared it dead. The next field is their total.
    pub knew: usize,
    pub of: usize,
}

/// The staleness of the member tables at one instant, averaged over pairs of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Staleness {
    #[serde(rename = "at_ms", with = "millis")]
    pub at: Duration,
    /// The fraction of pairs in which the first node is wrong about whether the second is running. A pair counts if the
    /// second node is running or the first lists it as running.
    pub members: f64,
    /// The fraction of pairs in which the first node has stale metadata for the second.
    pub meta: f64,
    /// The mean time in seconds for which newer metadata has existed. Up-to-date pairs count as 0.
    #[serde(rename = "age_ms", with = "seconds_as_millis")]
    pub age: f64,
}

fn fault<'de, D: Deserializer<'de>>(deserializer: D) -> core::result::Result<Word, D::Error> {
    word(deserializer, faults::NAMES)
}

impl Trial {
    fn new(seed: u64) -> Trial {
        Trial {
            seed,
            failed: None,
            phases: Vec::new(),
            tells: Vec::new(),
            detections: Vec::new(),
            false_suspicions: 0,
            false_deaths: 0,
            false_deaths_at_healthy: 0,
            staleness: Vec::new(),
            trace: 0,
        }
    }

    /// All phases except `form`.
    pub fn passed(&self) -> impl Iterator<Item = &Passed> {
        self.phases.iter().filter(|passed| passed.name != FORM)
    }

    /// Why the trial failed, if it did.
    pub(super) fn failure(&self) -> Option<String> {
        let (name, last) = (self.failed.as_deref()?, self.phases.last()?);
        let took = last.took.as_secs_f64();
        Some(match name {
            FORM => format!("the cluster never formed: its nodes do not list each other after {took} s"),
            _ => format!("the condition of phase {name:?} did not come true within {took} s"),
        })
    }

    /// What was sent in these phases, and the running times of all nodes in them, added up.
    pub(super) fn sent(&self) -> (Traffic, f64) {
        self.passed().fold(Default::default(), |(mut sent, seconds): (Traffic, f64), passed| {
            sent.add(&passed.sent);
            (sent, seconds + passed.node_seconds)
        })
    }
}

impl Tell {
    /// The time until `share` of all nodes had it, including the origin, or `None` if that never happened.
    pub fn reached(&self, share: f64) -> Option<Duration> {
        let all = 1 + self.known.len() + self.unknown.len();
        let enough = (libm::ceil(share * all as f64) as usize).clamp(1, all);
        match enough {
            1 => Some(Duration::ZERO),
            _ => self.known.get(enough - 2).map(|(_, at)| *at),
        }
    }

    /// How many nodes received it in each gossip interval since the first packet.
    pub fn new_in_rounds(&self, interval: Duration) -> Vec<usize> {
        let mut rounds = Vec::new();
        for &(_, at) in &self.known {
            let round = self.round(at, interval) as usize - 1;
            rounds.resize(rounds.len().max(round + 1), 0);
            rounds[round] += 1;
        }
        rounds
    }

    /// Like [`Tell::reached`], in gossip intervals since the first packet, rounded up.
    pub fn rounds(&self, share: f64, interval: Duration) -> Option<u64> {
        Some(self.round(self.reached(share)?, interval))
    }

    fn round(&self, at: Duration, interval: Duration) -> u64 {
        let took = at.saturating_sub(self.first_sent);
        took.as_nanos().div_ceil(interval.as_nanos().max(1)).max(1) as u64
    }
}

/// The caller stopped the run.
pub(super) struct Stopped;

/// Runs one trial of a valid scenario.
pub(super) fn run(scenario: &Scenario, seed: u64, stop: &AtomicBool) -> core::result::Result<Trial, Stopped> {
    let mut runner = Runner::new(scenario, seed, stop);
    runner.start_nodes();
    let mut failed = None;
    if !scenario.form.is_zero() {
        let form = Phase { until: Some(Until::Agree), ..Phase::new(FORM, scenario.form) };
        failed = (!runner.phase(&form)?).then(|| FORM.to_string());
    }
    runner.begin_measuring();
    for phase in &scenario.phases {
        if failed.is_none() && !runner.phase(phase)? {
            failed = Some(phase.name.clone());
        }
    }
    runner.sample_at_the_end();
    let mut trial = runner.take_results(failed);
    // A phase with a condition ends as soon as that is true. Tables may recover later.
    if trial.failed.is_none() && scenario.phases.last().is_some_and(|phase| phase.until.is_some()) {
        runner.sample_until_recovered(&mut trial.staleness)?;
    }
    Ok(trial)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::borrow::ToOwned;

    #[test]
    fn the_reach_includes_the_origin_and_rounds_begin_with_its_first_packet() {
        let ms = Duration::from_millis;
        let known = [("b", 20), ("c", 120), ("d", 320)].map(|(name, at)| (name.to_owned(), ms(at))).to_vec();
        let tell = Tell {
            by: "a".into(),
            at: ms(0),
            first_sent: ms(20),
            known,
            unknown: alloc::vec!["e".into()],
            published: false,
        };
        assert_eq!(tell.reached(0.2), Some(Duration::ZERO));
        assert_eq!(tell.reached(0.5), Some(ms(120)), "three of five");
        assert_eq!((tell.reached(0.8), tell.reached(1.0)), (Some(ms(320)), None));
        assert_eq!((tell.rounds(0.4, ms(100)), tell.rounds(0.6, ms(100))), (Some(1), Some(1)));
        assert_eq!((tell.rounds(0.8, ms(100)), tell.rounds(1.0, ms(100))), (Some(3), None));
        assert_eq!(tell.new_in_rounds(ms(100)), [2, 0, 1]);
    }
}
