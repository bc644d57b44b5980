//! Converts reports to and from JSON. Programs depend on the keys, so they must not change.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize};

use super::{Comparison, Kind, Measure, Report, kinds};
use crate::json::{Word, millis, word};
use crate::trial::{Passed, Trial};
use crate::world::{Fates, KINDS, Traffic};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::time::Duration;
use bruit_proto::wire::frame::kind_name;

impl Report {
    /// Serializes all results as JSON. An event that never happened is `null`.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are texts")
    }

    /// Parses the output of [`to_json`](Report::to_json). Returns `E_INVALID` for malformed input.
    pub fn from_json(text: &str) -> Result<Report> {
        serde_json::from_str(text).map_err(|e| Error::new(Code::Invalid, format!("no report of a scenario: {e}")))
    }
}

impl Comparison {
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are texts")
    }
}

/// The keys of a report.
#[derive(Serialize, Deserialize)]
pub(super) struct ReportKeys {
    title: String,
    nodes: usize,
    seed: u64,
    /// This and the next one are for readers only.
    #[serde(default)]
    trials: usize,
    #[serde(default)]
    success_rate: f64,
    #[serde(with = "millis")]
    gossip_interval_ms: Duration,
    #[serde(with = "millis")]
    probe_interval_ms: Duration,
    phases_with_news: Vec<String>,
    measures: Vec<Measure>,
    kinds: Vec<Kind>,
    rows: Vec<Trial>,
}

impl From<Report> for ReportKeys {
    fn from(report: Report) -> ReportKeys {
        ReportKeys {
            trials: report.trials.len(),
            success_rate: report.success_rate(),
            title: report.title,
            nodes: report.nodes,
            seed: report.seed,
            gossip_interval_ms: report.gossip_interval,
            probe_interval_ms: report.probe_interval,
            phases_with_news: report.phases_with_news,
            measures: report.measures,
            kinds: report.kinds,
            rows: report.trials,
        }
    }
}

impl TryFrom<ReportKeys> for Report {
    type Error = &'static str;

    fn try_from(keys: ReportKeys) -> core::result::Result<Report, &'static str> {
        if keys.rows.is_empty() {
            return Err("there are no rows: expected one for each trial");
        }
        Ok(Report {
            title: keys.title,
            nodes: keys.nodes,
            seed: keys.seed,
            gossip_interval: keys.gossip_interval_ms,
            probe_interval: keys.probe_interval_ms,
            trials: keys.rows,
            measures: keys.measures,
            kinds: keys.kinds,
            phases_with_news: keys.phases_with_news,
        })
    }
}

/// The keys of a phase that has passed.
#[derive(Serialize, Deserialize)]
pub(crate) struct PassedKeys {
    name: String,
    #[serde(with = "millis")]
    took_ms: Duration,
    fulfilled: Option<bool>,
    node_seconds: f64,
    #[serde(flatten)]
    fates: Fates,
    kinds: Vec<Kind>,
}

impl From<Passed> for PassedKeys {
    fn from(passed: Passed) -> PassedKeys {
        let Passed { name, took: took_ms, fulfilled, sent, fates, node_seconds } = passed;
        PassedKeys { name, took_ms, fulfilled, node_seconds, fates, kinds: kinds(&sent, node_seconds) }
    }
}

impl From<PassedKeys> for Passed {
    fn from(keys: PassedKeys) -> Passed {
        let PassedKeys { name, took_ms: took, fulfilled, node_seconds, fates, kinds } = keys;
        let mut sent = Traffic::default();
        for kind in kinds {
            if let Some(at) = (0..KINDS).find(|&at| name_of(at) == kind.name) {
                // The counts were divided by the same number, so they are whole again.
                sent.packets[at] = libm::round(kind.packets * node_seconds) as u64;
                sent.bytes[at] = libm::round(kind.bytes * node_seconds) as u64;
            }
        }
        Passed { name, took, fulfilled, sent, fates, node_seconds }
    }
}

/// The name of a kind of packets.
pub(super) fn name_of(kind: usize) -> String {
    kind_name(kind as u8).map_or_else(|| format!("kind {kind}"), Into::into)
}

pub(super) fn unit<'de, D: Deserializer<'de>>(deserializer: D) -> core::result::Result<Word, D::Error> {
    word(deserializer, &["ms", "intervals", "events", "%", "/node/s", "% of packets", "/interval"])
}
