//! The results of all trials of a scenario, as distributions.

mod comparison;
mod json;
mod spread;
mod table;

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

pub use self::comparison::{Comparison, Row, compare};
pub(super) use self::json::PassedKeys;
pub use self::spread::Spread;
use self::spread::{nearest_rank, sorted};
use self::table::{Table, figure};
use crate::json::Word;
pub use crate::run::Run;
use crate::scenario::{FORM, Scenario};
use crate::trial::{Detection, Passed, Staleness, Tell, Trial};
use crate::world::{KINDS, Traffic};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::Duration;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "json::ReportKeys", into = "json::ReportKeys")]
pub struct Report {
    pub title: String,
    pub nodes: usize,
    pub seed: u64,
    pub gossip_interval: Duration,
    pub probe_interval: Duration,
    pub trials: Vec<Trial>,
    /// All measurements, in the order of the table.
    pub measures: Vec<Measure>,
    /// The traffic of the phases after `form`, by the kind of each packet's first frame.
    pub kinds: Vec<Kind>,
    /// Phases in which news spreads. A trial that fails early does not reach all of them.
    phases_with_news: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measure {
    pub name: String,
    #[serde(deserialize_with = "json::unit")]
    pub unit: Word,
    #[serde(flatten)]
    pub spread: Spread,
    /// All measured values, in ascending order.
    pub values: Vec<f64>,
}

/// Packets and bytes of one kind, per node and second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Kind {
    pub name: String,
    pub packets: f64,
    pub bytes: f64,
}

impl Measure {
    fn of(name: String, unit: &'static str, values: Vec<Option<f64>>) -> Measure {
        let spread = Spread::of(values.iter().copied());
        Measure { name, unit, spread, values: sorted(values) }
    }

    /// Returns the measured value that this fraction of all values, such as 0.75, does not exceed. `None` means never.
    pub fn percentile(&self, share: f64) -> Option<f64> {
        nearest_rank(&self.values, self.spread.n, share)
    }
}

impl Report {
    pub(super) fn of(scenario: &Scenario, seed: u64, trials: Vec<Trial>) -> Report {
        let mut report = Report {
            title: scenario.title.clone(),
            nodes: scenario.nodes,
            seed,
            gossip_interval: scenario.config.gossip_interval,
            probe_interval: scenario.config.probe_interval,
            measures: Vec::new(),
            kinds: Vec::new(),
            phases_with_news: scenario
                .phases
                .iter()
                .filter(|p| p.tell.is_some() || p.publish.is_some())
                .map(|p| p.name.clone())
                .collect(),
            trials,
        };
        report.measure_all(scenario);
        report.kinds = report.by_kind();
        report
    }

    /// The fraction of trials in which every phase met its condition.
    pub fn success_rate(&self) -> f64 {
        self.trials.iter().filter(|trial| trial.failed.is_none()).count() as f64 / self.trials.len() as f64
    }

    /// Finds a measurement by its name in the table, such as `reach 100 %`.
    pub fn measure(&self, name: &str) -> Option<&Spread> {
        self.measures.iter().find(|measure| measure.name == name).map(|measure| &measure.spread)
    }

    /// Returns a percentile of the named measurement, like [`Measure::percentile`], or `None` for an unknown name.
    pub fn percentile(&self, name: &str, share: f64) -> Option<f64> {
        self.measures.iter().find(|measure| measure.name == name)?.percentile(share)
    }

    /// The tracked metadata changes and broadcasts of all trials.
    pub fn tells(&self) -> impl Iterator<Item = &Tell> {
        self.trials.iter().flat_map(|trial| &trial.tells)
    }

    /// Checks that, in every trial, all tracked metadata changes and broadcasts reached `share` of the nodes in time.
    /// Otherwise returns `E_TIMEOUT`, naming the first seed that missed the target or failed an earlier phase. Returns
    /// `E_INVALID` if no phase has `tell` or `publish`.
    pub fn assert_reaches(&self, share: f64, within: Duration) -> Result<()> {
        if self.phases_with_news.is_empty() {
            return Err(Error::new(Code::Invalid, "nothing was told: expected a phase with tell = 1 or publish = 1"));
        }
        for trial in &self.trials {
            if let Some(missing) =
                self.phases_with_news.iter().find(|name| !trial.phases.iter().any(|p| p.name == **name))
            {
                let why = trial.failure().unwrap_or_default();
                let text = format!("seed {}: {why}, so phase {missing:?} did not run", trial.seed);
                return Err(Error::new(Code::Timeout, text));
            }
            for tell in &trial.tells {
                let took = tell.reached(share);
                if took.is_none_or(|took| took > within) {
                    let known = 1 + tell.known.len();
                    let (of, late) =
                        (known + tell.unknown.len(), if took.is_some() { "it took longer" } else { "it did not" });
                    let text = format!(
                        "seed {}: what {} {} should have reached {} of all within {} ms, and {late}; at the end {known} of {of} had it",
                        trial.seed,
                        tell.by,
                        if tell.published { "published" } else { "told" },
                        percent(share),
                        ms(within),
                    );
                    return Err(Error::new(Code::Timeout, text));
                }
            }
        }
        Ok(())
    }

    fn measure_all(&mut self, scenario: &Scenario) {
        let mut measures = Vec::new();
        let mut add = |name: String, unit, values: Vec<Option<f64>>| {
            if !values.is_empty() {
                measures.push(Measure::of(name, unit, values));
            }
        };
        let form = (!scenario.form.is_zero()).then_some(FORM);
        let waiting = scenario.phases.iter().filter(|phase| phase.until.is_some()).map(|phase| &*phase.name);
        for name in form.into_iter().chain(waiting) {
            let took = |trial: &Trial| {
                let passed = trial.phases.iter().find(|passed| passed.name == name)?;
                passed.fulfilled.unwrap_or(false).then_some(ms(passed.took))
            };
            add(name.to_owned(), "ms", self.trials.iter().map(took).collect());
        }
        for (published, prefix) in [(false, ""), (true, "published: ")] {
            let tells = || self.tells().filter(|tell| tell.published == published);
            for share in [0.5, 0.9, 0.99, 1.0] {
                let reached = |tell: &Tell| tell.reached(share).map(ms);
                add(format!("{prefix}reach {}", percent(share)), "ms", tells().map(reached).collect());
            }
            for share in [0.5, 0.99, 1.0] {
                let rounds = |tell: &Tell| tell.rounds(share, self.gossip_interval).map(|n| n as f64);
                add(format!("{prefix}rounds to {}", percent(share)), "intervals", tells().map(rounds).collect());
            }
        }
        let faults: SortedSet<&str> = self.detections().map(|detection| detection.fault).collect();
        for fault in faults {
            let detected = |when: fn(&Detection) -> Option<Duration>| {
                self.detections().filter(|d| d.fault == fault).map(|d| when(d).map(ms)).collect::<Vec<_>>()
            };
            add(format!("{fault}: suspected"), "ms", detected(|d| d.suspected));
            add(format!("{fault}: first dead"), "ms", detected(|d| d.first));
            add(format!("{fault}: all know"), "ms", detected(|d| d.all));
        }
        let mut each = |name: &str, unit, value: &dyn Fn(&Trial) -> f64| {
            add(name.to_owned(), unit, self.trials.iter().map(|trial| Some(value(trial))).collect());
        };
        each("false suspicions", "events", &|trial| trial.false_suspicions as f64);
        each("false deaths", "events", &|trial| trial.false_deaths as f64);
        each("false deaths at healthy", "events", &|trial| trial.false_deaths_at_healthy as f64);
        if !scenario.sample.is_zero() {
            // The mean is over the samples at regular times. Further samples follow at the end of a trial.
            let mean = |trial: &Trial, value: fn(&Staleness) -> f64| {
                let end = trial.passed().map(|passed| passed.took).sum::<Duration>();
                let regular =
                    |s: &&Staleness| s.at <= end && s.at.as_nanos().is_multiple_of(scenario.sample.as_nanos());
                let values: Vec<f64> = trial.staleness.iter().filter(regular).map(value).collect();
                if values.is_empty() { 0.0 } else { values.iter().sum::<f64>() / values.len() as f64 }
            };
            each("stale members", "%", &|trial| 100.0 * mean(trial, |s| s.members));
            each("stale metadata", "%", &|trial| 100.0 * mean(trial, |s| s.meta));
            each("age of metadata", "ms", &|trial| 1000.0 * mean(trial, |s| s.age));
        }
        let per_node = |count: u64, seconds: f64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
        each("packets", "/node/s", &|trial| {
            let (sent, seconds) = trial.sent();
            per_node(sent.all_packets(), seconds)
        });
        each("bytes", "/node/s", &|trial| {
            let (sent, seconds) = trial.sent();
            per_node(sent.all_bytes(), seconds)
        });
        let share = |of: fn(&Passed) -> u64| {
            move |trial: &Trial| {
                let (part, all) = trial.passed().fold((0, 0), |(a, b), passed| (a + of(passed), b + passed.fates.sent));
                if all == 0 { 0.0 } else { 100.0 * part as f64 / all as f64 }
            }
        };
        each("lost on the way", "% of packets", &share(|passed| passed.fates.lost));
        each("duplicated", "% of packets", &share(|passed| passed.fates.duplicated));
        each("delayed", "% of packets", &share(|passed| passed.fates.delayed));
        if scenario.phases.iter().any(|phase| phase.publish.is_some()) {
            each("new messages", "/interval", &|trial| {
                let (new, time) = trial.passed().fold((0, Duration::ZERO), |(new, time), passed| {
                    (new + passed.fates.new_messages, time + passed.took)
                });
                per_node(new, time.as_secs_f64() / self.gossip_interval.as_secs_f64())
            });
        }
        self.measures = measures;
    }

    fn detections(&self) -> impl Iterator<Item = &Detection> {
        self.trials.iter().flat_map(|trial| &trial.detections)
    }

    fn by_kind(&self) -> Vec<Kind> {
        let (mut sent, mut seconds) = (Traffic::default(), 0.0);
        for trial in &self.trials {
            let (traffic, time) = trial.sent();
            sent.add(&traffic);
            seconds += time;
        }
        kinds(&sent, seconds)
    }
}

fn kinds(sent: &Traffic, seconds: f64) -> Vec<Kind> {
    let used = (0..KINDS).filter(|&kind| sent.packets[kind] > 0 && seconds > 0.0);
    used.map(|kind| Kind {
        name: json::name_of(kind),
        packets: sent.packets[kind] as f64 / seconds,
        bytes: sent.bytes[kind] as f64 / seconds,
    })
    .collect()
}

fn ms(duration: Duration) -> f64 {
    duration.as_nanos() as f64 / 1e6
}

fn percent(share: f64) -> String {
    format!("{} %", libm::round(share * 1e4) / 1e2)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed: Vec<&Trial> = self.trials.iter().filter(|trial| trial.failed.is_some()).collect();
        let trials = self.trials.len();
        write!(f, "{}: {} nodes, {trials} trials from seed {}", title(&self.title), self.nodes, self.seed)?;
        writeln!(f, ", {} succeeded", percent(self.success_rate()))?;
        for trial in failed.iter().take(5) {
            let (phase, why) = (trial.failed.as_deref().unwrap_or_default(), trial.failure().unwrap_or_default());
            writeln!(f, "  seed {} failed in phase {phase:?}: {why}", trial.seed)?;
        }
        if failed.len() > 5 {
            writeln!(f, "  and {} more", failed.len() - 5)?;
        }
        let mut table = Table::new(["", "", "mean", "p50", "p95", "p99", "max", "never"]);
        for Measure { name, unit, spread: s, .. } in &self.measures {
            let missing = if s.missing == 0 { String::new() } else { format!("{} of {}", s.missing, s.n) };
            let [p50, p95, p99, max] = [s.p50, s.p95, s.p99, s.max].map(figure);
            table.row([name.clone(), (*unit).to_owned(), figure(s.mean), p50, p95, p99, max, missing]);
        }
        write!(f, "\n{table}")?;
        let mut table = Table::new(["packets by first frame", "", "packets", "bytes"]);
        for Kind { name, packets, bytes } in &self.kinds {
            table.row([name.clone(), "/node/s".to_owned(), figure(Some(*packets)), figure(Some(*bytes))]);
        }
        write!(f, "\n{table}")
    }
}

fn title(title: &str) -> &str {
    if title.is_empty() { "scenario" } else { title }
}
