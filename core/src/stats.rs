//! A node's statistics: the engine's and the runtime's counters in one table.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bruit_proto::engine::Counters;
use bruit_proto::wire::encryption::Reject;

macro_rules! runtime_counters {
    ($($name:ident: $text:literal,)*) => {
        /// The runtime's counters: sockets, links and the inbox.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct RuntimeCounters {
            $(#[doc = $text] pub $name: u64,)*
            /// Packets rejected by the envelope, in the order of `Reject::ALL`.
            pub rejects: [u64; Reject::ALL.len()],
        }

        impl RuntimeCounters {
            #[allow(clippy::type_complexity)] // A table of getters.
            pub const ALL: &'static [(&'static str, &'static str, fn(&RuntimeCounters) -> u64)] =
                &[$((stringify!($name), $text, |c| c.$name)),*];
        }

        /// The live counters, which any thread may update.
        #[derive(Debug, Default)]
        pub(crate) struct Tally {
            $(pub $name: AtomicU64,)*
            pub rejects: [AtomicU64; Reject::ALL.len()],
        }

        impl Tally {
            pub(crate) fn read(&self) -> RuntimeCounters {
                RuntimeCounters {
                    $($name: self.$name.load(Relaxed),)*
                    rejects: std::array::from_fn(|i| self.rejects[i].load(Relaxed)),
                }
            }
        }
    };
}

runtime_counters! {
    datagrams_in: "datagrams received",
    datagram_bytes_in: "datagram bytes received",
    datagrams_out: "datagrams sent",
    datagram_bytes_out: "datagram bytes sent",
    datagrams_failed: "datagrams rejected by the kernel",
    datagrams_too_large: "oversized datagrams received",
    receive_errors: "failed receive calls",
    receive_overflow: "datagrams dropped by a full receive buffer",
    unreachable: "ICMP port unreachable errors",
    path_errors: "other ICMP errors",
    records_in: "stream records received",
    record_bytes_in: "bytes received on links",
    records_out: "stream records written to links",
    record_bytes_out: "bytes written to links",
    packed_saved: "bytes saved by compression (compress_min)",
    packed_bad: "compressed packets dropped as corrupt or oversized",
    records_dropped: "stream records dropped by a full queue or a failed link",
    links: "links open now",
    links_dialed: "outgoing links opened",
    links_accepted: "incoming links accepted",
    links_refused: "connection attempts that failed or were refused",
    links_timed_out: "links that timed out before connecting or receiving a valid record",
    links_evicted: "links closed at max_links",
    links_broken: "links closed by an error",
    accept_errors: "accept calls that failed for lack of descriptors or memory",
    strangers_refused: "connections closed because too many were unauthenticated",
    identities_unproven: "packets dropped for not proving their sender's identity",
    websockets_accepted: "incoming WebSocket links and POST tunnels accepted",
    websockets_refused: "WebSocket and POST requests rejected for their path, token, body, missing upgrade or the tunnel limit",
    websockets_failed: "WebSocket connections without a complete request: closed, timed out, over the limit, or failed TLS; also abandoned tunnels",
    sessions: "session keys now cached",
    names_unresolved: "failed host name lookups",
    late_ticks: "timers delayed by more than stall_threshold",
    events: "events queued for the application",
    events_coalesced: "membership events coalesced because the application lagged",
    events_dropped: "events dropped by a full inbox or queue",
    messages_unheard: "messages dropped because their topic has no handler",
    streams_unheard: "byte streams rejected because their topic has no handler",
    stream_bytes_unread: "stream bytes now unread",
    collections: "collections open now",
    collection_keys: "keys now in open collections",
    collection_bytes: "approximate memory now used by collection entries",
    collection_writes_refused: "writes rejected with E_LIMIT by collection_bytes or collection_own_bytes",
    collection_deltas: "collection deltas received",
    collection_deltas_dropped: "out-of-order deltas dropped at the buffer limit; anti-entropy recovers them",
    collection_messages_bad: "collection messages that were corrupt or for another kind of collection",
    collection_pages: "collection pages fetched by anti-entropy",
    event_logs: "event logs open now",
    event_log_records: "approximate number of events now retained in open logs",
    event_log_bytes: "bytes of events now retained in open logs",
    event_log_in: "log events received from other members",
    event_log_dropped: "log events or messages dropped at a buffer limit, to be fetched later",
    event_log_messages_bad: "corrupt event log messages",
    event_log_pages: "pages of missed events fetched",
    event_log_gaps: "log gaps that no member can fill",
    event_log_mended: "corrupt log records repaired from other members",
    event_log_missed: "events reported to readers as lost to retention or corruption",
    event_log_rolled_back: "records of interrupted batches discarded when a log was opened",
    bytes_in_rate: "bytes received per second, over the last second or more",
    bytes_in_peak: "peak of bytes_in_rate",
    bytes_out_rate: "bytes sent per second",
    bytes_out_peak: "peak of bytes_out_rate",
    messages_in_rate: "messages, requests and broadcasts received per second, including replication",
    messages_in_peak: "peak of messages_in_rate",
    messages_out_rate: "messages, requests and broadcasts sent per second, including replication",
    messages_out_peak: "peak of messages_out_rate",
    tools_answered: "CLI requests answered",
    tools_refused: "CLI requests rejected: malformed, too many, or during shutdown",
    handler_panics: "panics in application handlers",
    periodic_runs: "runs of periodic jobs started here",
    periodic_warnings: "periodic jobs that failed, or were delayed by the voters or a wrong clock",
    log_dropped: "log lines dropped by a full queue",
    http_requests: "requests answered by the monitoring server",
    http_refused: "monitoring connections and requests rejected at the client limit",
    inbox_waiting: "events and messages now queued for handlers",
    collections_behind: "collection writes that this node now lacks",
    event_logs_behind: "log events that this node now lacks",
    replica_sets_unknown: "collections and logs that cannot confirm a majority now because their replica set is unknown",
    replicas_missing: "replicas now down or not reopened, summed over open collections and logs",
    catch_ups_incomplete: "collections and logs that settled although they lack data, or may lack it",
    hand_overs_failed: "collections and logs closed without another replica confirming this node's copy",
    collections_unsaved: "collections that cannot now be written to data_dir",
    collection_disk_errors: "failed collection writes to data_dir",
    collection_files_damaged: "collection files opened with torn or corrupt records",
    collections_parked: "collections that this node now keeps because their last replica has left",
    event_logs_stalled: "logs whose total order is now stalled",
}

/// A snapshot of a node's counters.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub engine: Counters,
    pub runtime: RuntimeCounters,
}

/// A counter's name, help text and getter.
#[derive(Clone, Copy, Debug)]
pub struct StatDesc {
    pub name: &'static str,
    pub doc: &'static str,
    source: Source,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    Engine(fn(&Counters) -> u64),
    Runtime(fn(&RuntimeCounters) -> u64),
    Reject(usize),
    Rejects,
}

impl StatDesc {
    pub fn get(&self, stats: &Stats) -> u64 {
        match self.source {
            Source::Engine(f) => f(&stats.engine),
            Source::Runtime(f) => f(&stats.runtime),
            Source::Reject(i) => stats.runtime.rejects[i],
            Source::Rejects => stats.runtime.rejects.iter().sum(),
        }
    }
}

impl Stats {
    /// Every counter, in a fixed order.
    pub fn all() -> &'static [StatDesc] {
        static ALL: OnceLock<Vec<StatDesc>> = OnceLock::new();
        ALL.get_or_init(|| {
            let engine = Counters::ALL.iter().map(|&(name, doc, f)| StatDesc { name, doc, source: Source::Engine(f) });
            let runtime =
                RuntimeCounters::ALL.iter().map(|&(name, doc, f)| StatDesc { name, doc, source: Source::Runtime(f) });
            let sum = StatDesc {
                name: "packets_rejected",
                doc: "packets rejected by the envelope for any reason",
                source: Source::Rejects,
            };
            // Leaked once per process.
            let rejects = Reject::ALL.iter().enumerate().map(|(i, reject)| StatDesc {
                name: String::leak(format!("rejected_{}", reject.name())),
                doc: String::leak(format!("packets rejected: {}", reject.describe())),
                source: Source::Reject(i),
            });
            engine.chain(runtime).chain([sum]).chain(rejects).collect()
        })
    }

    pub fn get(&self, name: &str) -> Option<u64> {
        Stats::all().iter().find(|d| d.name == name).map(|d| d.get(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_counter_has_a_name_of_its_own() {
        let mut names: Vec<_> = Stats::all().iter().map(|d| d.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Stats::all().len());
        assert_eq!(Stats::default().get("rejected_tag"), Some(0));
        assert_eq!(Stats::default().get("no such counter"), None);
    }
}
