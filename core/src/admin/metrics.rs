//! The metrics of a node as text that Prometheus and its relatives read (text format 0.0.4).
//!
//! A counter has its name from [`Stats`]: `joins_accepted` is `bruit_joins_accepted_total`. One that tells how much there is now
//! has no `_total` ([`LEVELS`]). Some counters share a metric and differ in a label ([`SHARED`]), and a few have a better name
//! ([`RENAMED`]). docs/reference/metrics.md lists all names, and `tests/metrics.rs` checks that none of them disappears.

use std::fmt::{Display, Write};
use std::sync::OnceLock;

use crate::stats::{StatDesc, Stats};
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::view::{MemberState, Overview};

/// What the text says, copied from the node before the text is made.
pub(crate) struct Snapshot {
    pub name: NodeName,
    pub cluster: String,
    pub is_healthy: bool,
    /// `None`: the node does not run.
    pub overview: Option<Overview>,
    pub stats: Stats,
}

/// The counters that tell how much there is now.
const LEVELS: &[&str] = &[
    "broadcast_origins",
    "broadcast_window_bytes",
    "bytes_in_peak",
    "bytes_in_rate",
    "bytes_out_peak",
    "bytes_out_rate",
    "collection_bytes",
    "collection_keys",
    "collections",
    "collections_unsaved",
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
    "rumors_waiting",
    "sessions",
    "stream_bytes_unread",
    "streams",
    "views",
];

/// Counters with another name than in [`Stats`].
const RENAMED: &[(&str, &str)] = &[
    ("health", "health_score"),
    ("quorum_term", "quorum_elections"),
    ("silent", "probe_failures"),
    ("stalls_told", "stalls_reported"),
];

/// Several counters as one metric.
struct Shared {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    label: &'static str,
    /// The values of the label, each with its counter.
    counters: &'static [(&'static str, &'static str)],
}

const SHARED: &[Shared] = &[
    Shared {
        name: "bruit_received_packets_total",
        kind: "counter",
        help: "Datagrams, and records of links, that were received.",
        label: "transport",
        counters: &[("udp", "datagrams_in"), ("tcp", "records_in")],
    },
    Shared {
        name: "bruit_sent_packets_total",
        kind: "counter",
        help: "Datagrams, and records of links, that were sent.",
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
        help: "Bytes that wait: messages and byte streams for acknowledgements of members, broadcasts for this application.",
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
        help: "How far this node is behind: broadcasts, writes to collections and events of logs that others have and it does not have yet.",
        label: "of",
        counters: &[
            ("broadcasts", "broadcasts_missing"),
            ("collections", "collections_behind"),
            ("event_logs", "event_logs_behind"),
        ],
    },
];

/// The counters for the reasons to reject a packet begin with this. Their sum is left out, because `sum` gives it.
const REJECTED: &str = "rejected_";
const REJECTED_SUM: &str = "packets_rejected";

/// The text before a counter's value, which is always the same.
struct Line {
    head: String,
    counter: StatDesc,
}

/// The lines of all counters, made once.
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
        text.family("bruit_rejected_packets_total", "counter", "Packets refused before their content was read.");
        for &counter in Stats::all().iter().filter(is_reason) {
            text.name("bruit_rejected_packets_total", &[("reason", &counter.name[REJECTED.len()..])]);
            lines.push(Line { head: std::mem::take(&mut text.0), counter });
        }
        for &counter in Stats::all().iter().filter(|desc| !is_reason(desc) && !taken.contains(&desc.name)) {
            let renamed = RENAMED.iter().find(|(old, _)| *old == counter.name);
            let name = renamed.map_or(counter.name, |(_, new)| new);
            let is_level = LEVELS.contains(&counter.name);
            let (kind, end) = if is_level { ("gauge", "") } else { ("counter", "_total") };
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
    /// A metric begins. Its samples have to follow.
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        self.put(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Everything of a sample before its value.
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
        write!(self.0, "{what}").expect("a String takes everything");
    }

    fn cluster(&mut self, of: &Overview) {
        self.family("bruit_members", "gauge", "Members that this node lists, by their state.");
        for (state, count) in MemberState::ALL.into_iter().zip(of.members) {
            self.sample("bruit_members", &[("state", state.name())], count);
        }
        let name = "bruit_probe_rtt_seconds";
        self.family(name, "histogram", "How long members took to acknowledge this node's pings.");
        for (bound, count) in of.round_trips.cumulated() {
            self.sample("bruit_probe_rtt_seconds_bucket", &[("le", &seconds(bound))], count);
        }
        self.sample("bruit_probe_rtt_seconds_bucket", &[("le", "+Inf")], of.round_trips.count());
        self.sample("bruit_probe_rtt_seconds_sum", &[], seconds(of.round_trips.sum()));
        self.sample("bruit_probe_rtt_seconds_count", &[], of.round_trips.count());
        // Only voters know who leads them.
        let Some(voting) = &of.voting else { return };
        let has_leader = u8::from(voting.leader.is_some());
        self.gauge(
            "bruit_quorum_has_leader",
            "1: this voter knows a leader of the voters. 0: there is none.",
            has_leader,
        );
        self.gauge("bruit_quorum_is_leader", "1: this node leads the voters.", u8::from(voting.leads));
        let age = seconds(voting.age);
        self.gauge("bruit_quorum_leader_age_seconds", "How long the voters have had this leader, or none.", age);
    }
}

fn seconds(time: Duration) -> String {
    time.as_secs_f64().to_string()
}

/// All metrics.
pub(crate) fn text(of: &Snapshot) -> String {
    let mut text = Text(String::with_capacity(32 << 10));
    text.family("bruit_info", "gauge", "Always 1. The labels say which node this is.");
    let version = env!("CARGO_PKG_VERSION");
    text.sample("bruit_info", &[("name", &of.name), ("cluster", &of.cluster), ("version", version)], 1);
    let healthy = "1: the node is a member and healthy. 0: it is not, and /healthz says why.";
    text.gauge("bruit_healthy", healthy, u8::from(of.is_healthy));
    of.overview.iter().for_each(|overview| text.cluster(overview));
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
            assert!(!is_now || LEVELS.contains(&desc.name), "{}: add it to LEVELS", desc.name);
        }
        let exists = |name: &&str| Stats::all().iter().any(|desc| desc.name == *name);
        let named = SHARED.iter().flat_map(|s| s.counters).map(|(_, counter)| counter).chain(LEVELS);
        named.chain(RENAMED.iter().map(|(old, _)| old)).for_each(|name| assert!(exists(name), "{name}"));
    }

    #[test]
    fn texts_of_members_are_escaped() {
        let mut text = Text::default();
        text.sample("m", &[("a", "x\"y\\z\nw"), ("b", "ö")], 1.5);
        assert_eq!(text.0, "m{a=\"x\\\"y\\\\z\\nw\",b=\"ö\"} 1.5\n");
    }
}
