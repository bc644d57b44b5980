//! The counters of a node: those of the engine and those of the runtime, in one table.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bruit_proto::engine::Counters;
use bruit_proto::wire::envelope::Reject;

macro_rules! runtime_counters {
    ($($name:ident: $text:literal,)*) => {
        /// The counters of the runtime: sockets, links and the inbox.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct RuntimeCounters {
            $(#[doc = $text] pub $name: u64,)*
            /// How many packets the envelope rejected, in the order of `Reject::ALL`.
            pub rejects: [u64; Reject::ALL.len()],
        }

        impl RuntimeCounters {
            #[allow(clippy::type_complexity)] // A table of getters.
            pub const ALL: &'static [(&'static str, &'static str, fn(&RuntimeCounters) -> u64)] =
                &[$((stringify!($name), $text, |c| c.$name)),*];
        }

        /// The same while they are being counted, by any thread.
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
    datagram_bytes_in: "bytes in datagrams received",
    datagrams_out: "datagrams handed to the kernel",
    datagram_bytes_out: "bytes in datagrams handed to the kernel",
    datagrams_failed: "datagrams that the kernel did not take",
    datagrams_too_large: "datagrams received that are larger than any of ours",
    receive_errors: "failed receive calls",
    receive_overflow: "datagrams that the kernel dropped because the receive buffer was full",
    unreachable: "ICMP messages that no process listens at an address",
    path_errors: "other ICMP messages about datagrams that we sent",
    records_in: "stream records received",
    record_bytes_in: "bytes received on links",
    records_out: "stream records written to links",
    record_bytes_out: "bytes written to links",
    packed_saved: "bytes that compression has saved in packets that were sent (compress_min)",
    packed_bad: "compressed packets dropped because they were damaged, or too large when unpacked",
    records_dropped: "stream records dropped because a queue was full, or because a link ended or could not be made",
    links: "links open now",
    links_dialed: "links that we opened",
    links_accepted: "links that peers opened",
    links_refused: "connections that were refused or could not be made",
    links_timed_out: "links closed because no connection was made, or no valid record arrived, in time",
    links_evicted: "links closed because max_links was reached",
    links_broken: "links closed by errors, ours or the peer's",
    accept_errors: "connections that could not be accepted: no descriptors or no memory left",
    strangers_refused: "connections closed at once because too many were open that had not proven their membership",
    identities_unproven: "packets dropped because their sender has an identity, and they do not prove it (option `identity`)",
    websockets_accepted: "links that peers opened by WebSocket",
    websockets_refused: "HTTP requests refused at the port for WebSockets: another path or token, or no WebSocket",
    websockets_failed: "connections to that port without a complete request: closed, too late, too many, or TLS failed",
    sessions: "senders whose packets can be opened without deriving a new key, now",
    names_unresolved: "look-ups of host names that failed",
    late_ticks: "timers that fired late by more than stall_threshold",
    events: "events queued for the application",
    events_coalesced: "membership events merged into later ones because the application was behind",
    events_dropped: "events dropped because the inbox or a queue was full",
    messages_unheard: "messages dropped because the application has no handler for their topic",
    streams_unheard: "byte streams of other members refused because the application has no handler for their topic",
    stream_bytes_unread: "bytes of byte streams that have arrived but were not read, now",
    collections: "shared collections open now",
    collection_keys: "keys of all open collections, now",
    collection_bytes: "memory that the entries of all open collections take, about, now",
    collection_writes_refused: "writes to collections refused with E_LIMIT: see collection_bytes and collection_own_bytes",
    collection_deltas: "messages with writes of other members to collections received",
    collection_deltas_dropped: "such messages dropped because too many waited for others; a comparison brings their writes later",
    collection_messages_bad: "messages for collections that were damaged or did not fit the kind of the collection",
    collection_pages: "pages of entries taken over from other members, because this node had missed writes",
    event_logs: "event logs open now",
    event_log_records: "events that the open event logs keep, about, now",
    event_log_bytes: "bytes of these events, now",
    event_log_in: "events of other members that event logs took in",
    event_log_dropped: "events or messages for event logs dropped because too much waited for the store or for other events; they are fetched later",
    event_log_messages_bad: "messages for event logs that were damaged",
    event_log_pages: "pages of events fetched from other members, because this node had missed some",
    event_log_gaps: "gaps in event logs: no member keeps these events any more",
    event_log_mended: "damaged records of event logs that were fetched again from other members",
    event_log_missed: "events that readers of event logs were told are missing, because of retention or damage",
    event_log_rolled_back: "records of interrupted batches that event logs discarded when they were opened",
    bytes_in_rate: "bytes received a second, lately: over the last second or more",
    bytes_in_peak: "the highest bytes_in_rate so far",
    bytes_out_rate: "bytes sent a second, lately",
    bytes_out_peak: "the highest bytes_out_rate so far",
    messages_in_rate: "messages, requests and broadcasts received a second, lately, with those of shared collections and event logs",
    messages_in_peak: "the highest messages_in_rate so far",
    messages_out_rate: "messages, requests and broadcasts sent a second, lately, with those of shared collections and event logs",
    messages_out_peak: "the highest messages_out_rate so far",
    tools_answered: "questions of command-line tools answered (option `tools`)",
    tools_refused: "questions of command-line tools refused: damaged, too many at a time, or the node was stopping",
    handler_panics: "panics of the application's handlers",
    log_dropped: "log lines dropped because too many waited",
    http_requests: "requests that the server for monitoring has answered (option `http`)",
    http_refused: "connections and requests that this server refused, because there were too many",
    inbox_waiting: "events and messages that wait for the application's handlers, now",
    collections_behind: "writes to open collections that other members have and this node does not have yet, now",
    event_logs_behind: "events of open event logs that other members have and this node does not have yet, now",
    replica_sets_unknown: "open collections and event logs that confirm no majority because their replica set is not known yet, now",
    replicas_missing: "members of replica sets that are down or have not reopened their collection or log, summed over all open ones, now",
    hand_overs_failed: "collections and event logs that this node closed or left without another replica confirming its copy",
    collections_unsaved: "open collections whose changes cannot be written to data_dir, now",
    collection_disk_errors: "failed attempts to write a collection to data_dir",
    collection_files_damaged: "files of collections that had torn or damaged records when they were opened",
}

/// A copy of all counters of one node.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub engine: Counters,
    pub runtime: RuntimeCounters,
}

/// One counter: its name, what it counts, and how to read it.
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
                doc: "packets refused by the envelope, for all reasons together",
                source: Source::Rejects,
            };
            // Made once, kept for ever.
            let rejects = Reject::ALL.iter().enumerate().map(|(i, reject)| StatDesc {
                name: String::leak(format!("rejected_{}", reject.name())),
                doc: String::leak(format!("packets refused: {}", reject.describe())),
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
