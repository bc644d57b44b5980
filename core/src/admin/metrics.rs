//! A node's metrics in the Prometheus text format 0.0.4.
//!
//! Names come from [`Stats`]: `joins_accepted` becomes `bruit_joins_accepted_total`. The exceptions are in [`GAUGES`],
//! [`SHARED`] and [`RENAMED`]. docs/reference/metrics.md lists every name, and `core/tests/sockets/metrics.rs` checks
//! that none disappears.

use std::fmt::{Display, Write};
use std::sync::OnceLock;

use super::health::{Check, Health};
use crate::node::Node;
use crate::stats::{StatDesc, Stats};
use bruit_os::clock;
use bruit_proto::config::Readiness;
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::log::consumer_groups::GroupMetrics;
use bruit_proto::time::Duration;
use bruit_proto::view::{MemberState, Overview};

impl Node {
    /// Returns the node's counters and its view of the cluster in the Prometheus text format. docs/reference/metrics.md
    /// lists the names, which are stable.
    pub fn metrics(&self) -> Result<String> {
        let shared = self.shared();
        let stats = self.stats()?;
        let now = clock::now();
        let overview = shared.peek(|live| live.engine.overview(now));
        let config = shared.config.lock().clone();
        let is_encrypting = shared.peek(|live| live.sockets.clone()).is_some_and(|it| it.envelope().is_encrypting());
        Ok(text(&Snapshot {
            name: shared.name(),
            cluster: config.cluster.clone(),
            cipher: if is_encrypting { config.cipher.to_string() } else { "none".into() },
            compressor: if config.compress_min > 0 { config.compressor.to_ascii_lowercase() } else { "none".into() },
            health: Health::of(self),
            readiness: config.readiness,
            overview,
            groups: shared.services.replicas.logs.group_metrics(),
            stats,
        }))
    }
}

/// The values to render, copied out of the node.
pub(crate) struct Snapshot {
    pub name: NodeName,
    pub cluster: String,
    /// The options of these names, or `none` while they have no effect.
    pub cipher: String,
    pub compressor: String,
    pub health: Health,
    pub readiness: Readiness,
    /// `None` unless the node is running.
    pub overview: Option<Overview>,
    /// Each consumer group, with its log's name.
    pub groups: Vec<(String, GroupMetrics)>,
    pub stats: Stats,
}

/// Statistics exported as gauges, without `_total`.
const GAUGES: &[&str] = &[
    "broadcast_origins",
    "broadcast_window_bytes",
    "bytes_in_peak",
    "bytes_in_rate",
    "bytes_out_peak",
    "bytes_out_rate",
    "collection_bytes",
    "cache_entries",
    "cache_bytes",
    "collection_keys",
    "collections",
    "collections_unsaved",
    "collections_parked",
    "event_logs_stalled",
    "replica_sets_unknown",
    "replicas_missing",
    "event_log_bytes",
    "event_log_records",
    "event_logs",
    "health",
    "inbox_waiting",
    "links",
    "messages_in_peak",
    "messages_in_rate",
    "messages_out_peak",
    "messages_out_rate",
    "neighbours",
    "quorum_bytes",
    "quorum_keys",
    "rumors_waiting",
    "sessions",
    "stream_bytes_unread",
    "streams",
    "views",
];

/// Metrics named differently than in [`Stats`].
const RENAMED: &[(&str, &str)] = &[
    ("health", "health_score"),
    ("quorum_term", "quorum_elections"),
    ("silent", "probe_failures"),
    ("stalls_told", "stalls_reported"),
];

/// Several counters exported as one metric with a label.
struct Shared {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    label: &'static str,
    /// Label values and their counters.
    counters: &'static [(&'static str, &'static str)],
}

const SHARED: &[Shared] = &[
    Shared {
        name: "bruit_received_packets_total",
        kind: "counter",
        help: "Datagrams and stream records received.",
        label: "transport",
        counters: &[("udp", "datagrams_in"), ("tcp", "records_in")],
    },
    Shared {
        name: "bruit_sent_packets_total",
        kind: "counter",
        help: "Datagrams and stream records sent.",
        label: "transport",
        counters: &[("udp", "datagrams_out"), ("tcp", "records_out")],
    },
    Shared {
        name: "bruit_received_bytes_total",
        kind: "counter",
        help: "Bytes received.",
        label: "transport",
        counters: &[("udp", "datagram_bytes_in"), ("tcp", "record_bytes_in")],
    },
    Shared {
        name: "bruit_sent_bytes_total",
        kind: "counter",
        help: "Bytes sent.",
        label: "transport",
        counters: &[("udp", "datagram_bytes_out"), ("tcp", "record_bytes_out")],
    },
    Shared {
        name: "bruit_queue_bytes",
        kind: "gauge",
        help: "Queued bytes: unacknowledged messages and streams, and broadcasts awaiting the application.",
        label: "queue",
        counters: &[
            ("messages", "messages_waiting"),
            ("streams", "stream_bytes_waiting"),
            ("broadcasts", "broadcasts_waiting"),
        ],
    },
    Shared {
        name: "bruit_behind",
        kind: "gauge",
        help: "Replication lag: broadcasts, collection writes and log events that this node lacks.",
        label: "of",
        counters: &[
            ("broadcasts", "broadcasts_missing"),
            ("collections", "collections_behind"),
            ("event_logs", "event_logs_behind"),
        ],
    },
];

/// The prefix of the per-reason reject counters. Their total is omitted, since PromQL's `sum` computes it.
const REJECTED: &str = "rejected_";
const REJECTED_SUM: &str = "packets_rejected";

/// A counter and the constant text that precedes its value.
struct Line {
    head: String,
    counter: StatDesc,
}

/// The lines of all counters, built once.
fn lines() -> &'static [Line] {
    static LINES: OnceLock<Vec<Line>> = OnceLock::new();
    LINES.get_or_init(|| {
        let (mut lines, mut taken) = (Vec::new(), vec![REJECTED_SUM]);
        for shared in SHARED {
            let mut text = Text::default();
            text.family(shared.name, shared.kind, shared.help);
            for &(value, counter) in shared.counters {
                let found = Stats::all().iter().find(|desc| desc.name == counter);
                text.name(shared.name, &[(shared.label, value)]);
                let head = std::mem::take(&mut text.0);
                lines.extend(found.map(|&counter| Line { head, counter }));
                taken.push(counter);
            }
        }
        let is_reason = |desc: &&StatDesc| desc.name.starts_with(REJECTED);
        let mut text = Text::default();
        text.family("bruit_rejected_packets_total", "counter", "Packets rejected before parsing, by reason.");
        for &counter in Stats::all().iter().filter(is_reason) {
            text.name("bruit_rejected_packets_total", &[("reason", &counter.name[REJECTED.len()..])]);
            lines.push(Line { head: std::mem::take(&mut text.0), counter });
        }
        for &counter in Stats::all().iter().filter(|desc| !is_reason(desc) && !taken.contains(&desc.name)) {
            let renamed = RENAMED.iter().find(|(old, _)| *old == counter.name);
            let name = renamed.map_or(counter.name, |(_, new)| new);
            let is_gauge = GAUGES.contains(&counter.name);
            let (kind, end) = if is_gauge { ("gauge", "") } else { ("counter", "_total") };
            let name = format!("bruit_{name}{end}");
            text.family(&name, kind, &sentence(counter.doc));
            text.name(&name, &[]);
            lines.push(Line { head: std::mem::take(&mut text.0), counter });
        }
        lines
    })
}

fn sentence(doc: &str) -> String {
    let mut chars = doc.chars();
    let first = chars.next().into_iter().flat_map(char::to_uppercase);
    first.chain(chars).chain(['.']).collect()
}

#[derive(Default)]
struct Text(String);

impl Text {
    /// Starts a metric family. Its samples must follow.
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        self.put(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Writes a sample's name and labels.
    fn name(&mut self, name: &str, labels: &[(&str, &str)]) {
        self.put(name);
        for (at, (label, value)) in labels.iter().enumerate() {
            let value = value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
            self.put(format_args!("{}{label}=\"{value}\"", if at == 0 { '{' } else { ',' }));
        }
        self.put(if labels.is_empty() { " " } else { "} " });
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.name(name, labels);
        self.put(format_args!("{value}\n"));
    }

    /// A gauge without labels.
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    fn put(&mut self, what: impl Display) {
        write!(self.0, "{what}").expect("writing to a String cannot fail");
    }

    fn groups(&mut self, groups: &[(String, GroupMetrics)]) {
        let mut gauge = |name, help, value: fn(&GroupMetrics) -> String| {
            self.family(name, "gauge", help);
            for (log, group) in groups {
                self.sample(
                    name,
                    &[("log", log), ("group", &group.key.name), ("topic", &group.key.prefix)],
                    value(group),
                );
            }
        };
        gauge("bruit_group_lag", "Events that a consumer group has not finished.", |group| group.lag.to_string());
        let help = "Age of a consumer group's oldest unfinished event, or 0.";
        gauge("bruit_group_oldest_job_age_seconds", help, |group| seconds(group.oldest_age));
        let help = "A consumer group's retained dead letters that are not redriven.";
        gauge("bruit_group_dead_letters", help, |group| group.dead_letters.to_string());
    }

    fn cluster(&mut self, of: &Overview) {
        self.family("bruit_members", "gauge", "Known members, by state.");
        for (state, count) in MemberState::ALL.into_iter().zip(of.members) {
            self.sample("bruit_members", &[("state", state.name())], count);
        }
        let name = "bruit_probe_rtt_seconds";
        self.family(name, "histogram", "Round-trip time of probes.");
        for (bound, count) in of.round_trips.cumulated() {
            self.sample("bruit_probe_rtt_seconds_bucket", &[("le", &seconds(bound))], count);
        }
        self.sample("bruit_probe_rtt_seconds_bucket", &[("le", "+Inf")], of.round_trips.count());
        self.sample("bruit_probe_rtt_seconds_sum", &[], seconds(of.round_trips.sum()));
        self.sample("bruit_probe_rtt_seconds_count", &[], of.round_trips.count());
        // Only voters know the leader.
        let Some(voting) = &of.voting else { return };
        let has_leader = u8::from(voting.leader.is_some());
        self.gauge("bruit_quorum_has_leader", "1 if this voter knows a Raft leader.", has_leader);
        self.gauge("bruit_quorum_is_leader", "1 if this node is the Raft leader.", u8::from(voting.leads));
        let age = seconds(voting.age);
        self.gauge("bruit_quorum_leader_age_seconds", "Time since the Raft leader changed or was lost.", age);
    }
}

fn seconds(time: Duration) -> String {
    time.as_secs_f64().to_string()
}

/// All metrics.
pub(crate) fn text(of: &Snapshot) -> String {
    let mut text = Text(String::with_capacity(32 << 10));
    text.family("bruit_info", "gauge", "Always 1. The labels identify the node.");
    let version = env!("CARGO_PKG_VERSION");
    text.sample("bruit_info", &[("name", &of.name), ("cluster", &of.cluster), ("version", version)], 1);
    text.family("bruit_wire_info", "gauge", "Always 1. The labels name the node's cipher and compressor, or none.");
    text.sample("bruit_wire_info", &[("cipher", &of.cipher), ("compressor", &of.compressor)], 1);
    let healthy = "1 if the node is a healthy member; otherwise 0, and /healthz gives the reason.";
    text.gauge("bruit_healthy", healthy, u8::from(of.health.obstacle(of.readiness).is_none()));
    text.family("bruit_problem", "gauge", "1 while this health check fails. /health gives the cause and a remedy.");
    for &(check, name) in Check::ALL {
        text.sample("bruit_problem", &[("check", name)], u8::from(of.health.has(check)));
    }
    let expiry = "bruit_certificate_expiry_timestamp_seconds";
    if !of.health.expiries.is_empty() {
        text.family(
            expiry,
            "gauge",
            "When the certificate in the option identity, websocket_cert or http_cert expires.",
        );
    }
    of.health.expiries.iter().for_each(|(option, at)| text.sample(expiry, &[("option", option)], at.0 / 1000));
    of.overview.iter().for_each(|overview| text.cluster(overview));
    if !of.groups.is_empty() {
        text.groups(&of.groups);
    }
    for line in lines() {
        text.0 += &line.head;
        text.put(line.counter.get(&of.stats));
        text.0.push('\n');
    }
    text.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_of_what_there_is_now_is_a_gauge() {
        let shared = |name| SHARED.iter().flat_map(|s| s.counters).any(|&(_, counter)| counter == name);
        for desc in Stats::all().iter().filter(|desc| !shared(desc.name)) {
            let is_now = desc.doc.split([' ', ',', ':']).any(|word| word == "now") || desc.name.ends_with("_rate");
            assert!(!is_now || GAUGES.contains(&desc.name), "{}: add it to GAUGES", desc.name);
        }
        let exists = |name: &&str| Stats::all().iter().any(|desc| desc.name == *name);
        let named = SHARED.iter().flat_map(|s| s.counters).map(|(_, counter)| counter).chain(GAUGES);
        named.chain(RENAMED.iter().map(|(old, _)| old)).for_each(|name| assert!(exists(name), "{name}"));
    }

    #[test]
    fn texts_of_members_are_escaped() {
        let mut text = Text::default();
        text.sample("m", &[("a", "x\"y\\z\nw"), ("b", "ö")], 1.5);
        assert_eq!(text.0, "m{a=\"x\\\"y\\\\z\\nw\",b=\"ö\"} 1.5\n");
    }
}
