//! One trial: a [`Scenario`] in the world of one seed, and what was measured in it.
//!
//! The events of nodes are read after each step, so their times are exact. Two other measurements are samples. Whether
//! all nodes agree is checked once a millisecond. How stale the member tables are is measured once in
//! [`Scenario::sample`] and at the end, at up to [`OBSERVERS`] nodes.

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

/// The results of one trial. Its points in time count from the beginning of the first phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    pub seed: u64,
    /// The phase whose condition (`until`) did not come true in time. The trial ended there.
    pub failed: Option<String>,
    /// The first one is `form`, if the scenario gives time for it.
    pub phases: Vec<Passed>,
    pub tells: Vec<Tell>,
    pub detections: Vec<Detection>,
    /// SUSPECT and DEAD events about nodes that ran, had no fault and were not cut off.
    pub false_suspicions: u64,
    pub false_deaths: u64,
    /// The false deaths that healthy nodes reported: Lifeguard's FP−.
    pub false_deaths_at_healthy: u64,
    /// The samples continue after the last phase if that phase had a condition and some tables are still wrong.
    pub staleness: Vec<Staleness>,
    /// Equal trials have equal traces.
    #[serde(with = "hash")]
    pub trace: u64,
}

/// The results of a phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "PassedKeys", into = "PassedKeys")]
pub struct Passed {
    pub name: String,
    pub took: Duration,
    /// Whether its condition came true. `None`: it had none.
    pub fulfilled: Option<bool>,
    pub sent: Traffic,
    pub fates: world::Fates,
    /// The running times of all nodes in this phase, added up.
    pub node_seconds: f64,
}

/// How a change that one node made to its metadata spread, or a broadcast.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tell {
    pub by: String,
    #[serde(rename = "at_ms", with = "millis")]
    pub at: Duration,
    /// From `at` until the node sent its first packet. Gossip rounds count from there.
    #[serde(rename = "first_sent_ms", with = "millis")]
    pub first_sent: Duration,
    /// The nodes that received it, and how long after `at`, in the order of time.
    #[serde(with = "named_millis")]
    pub known: Vec<(String, Duration)>,
    /// The nodes that ran all the time and did not receive it.
    pub unknown: Vec<String>,
    /// It was a broadcast.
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
    /// How long after `at` the first other node suspected it, and the first one declared it dead.
    #[serde(rename = "suspected_ms", with = "maybe_millis")]
    pub suspected: Option<Duration>,
    #[serde(rename = "first_ms", with = "maybe_millis")]
    pub first: Option<Duration>,
    /// How long after `at` the last node declared it dead, of those that ran all the time. `None`: one of them never
    /// did.
    #[serde(rename = "all_ms", with = "maybe_millis")]
    pub all: Option<Duration>,
    /// How many of those nodes declared it dead, and how many there are.
    pub knew: usize,
    pub of: usize,
}

/// How far the member tables are behind the truth at one moment, as averages over pairs of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Staleness {
    #[serde(rename = "at_ms", with = "millis")]
    pub at: Duration,
    /// A pair counts if the second node runs, or if the first one lists it as running. This is the share of pairs in
    /// which the first node is wrong about that.
    pub members: f64,
    /// The share of pairs in which the first node has old metadata of the second.
    pub meta: f64,
    /// For how many seconds newer metadata has existed: the mean over all pairs, with 0 for those that are up to date.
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
    /// How long it took until `share` of all nodes knew, the first one included. `None`: it never happened.
    pub fn reached(&self, share: f64) -> Option<Duration> {
        let all = 1 + self.known.len() + self.unknown.len();
        let enough = (libm::ceil(share * all as f64) as usize).clamp(1, all);
        match enough {
            1 => Some(Duration::ZERO),
            _ => self.known.get(enough - 2).map(|(_, at)| *at),
        }
    }

    /// How many nodes got it in each gossip interval since the first packet.
    pub fn new_in_rounds(&self, interval: Duration) -> Vec<usize> {
        let mut rounds = Vec::new();
        for &(_, at) in &self.known {
            let round = self.round(at, interval) as usize - 1;
            rounds.resize(rounds.len().max(round + 1), 0);
            rounds[round] += 1;
        }
        rounds
    }

    /// The same in gossip intervals since the first packet, rounded up.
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
