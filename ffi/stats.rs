//! Counters: one by name, or all at once. The table in core is the only list of them.
//!
//! 0.1 had a struct with a field for each counter. The struct stays as it is, because every field is a promise for
//! ever. Later counters have a name but no field.

use std::ffi::{c_char, c_int};
use std::sync::LazyLock;

use bruit_core::error::{Code, Error};
use bruit_core::runtime::Stats;

use crate::convert::{Out, c_string, count, invalid, put_text, table, text};
use crate::error::{guard, guard_ptr};
use crate::filled::{Filled, FilledArray, up_to};
use crate::node::{bruit_node, node_of};

/// The counters of 0.1. They begin at 0 and never decrease, except those that give a current value, such as `links`.
/// This struct never changes: bruit_node_counters() reads later counters as well.
#[repr(C)]
#[derive(Default)]
pub struct bruit_stats {
    /** The caller sets it to sizeof(bruit_stats). It receives how much of the struct the library filled. */
    pub size: u32,
    /** 0. */
    pub reserved: u32,
    /** packets opened and given to the engine */
    pub packets_in: u64,
    /** packets dropped as a whole because one of their frames was malformed */
    pub malformed: u64,
    /** frames dropped because their sender may not send them */
    pub unexpected: u64,
    /** pings and heartbeats from runs that are not members, or no longer */
    pub unknown_sender: u64,
    /** acknowledgements of this node's pings */
    pub acks: u64,
    /** acknowledgements that arrived after their probe had ended */
    pub acks_late: u64,
    /** probes that were acknowledged by stream only: datagrams are lost on that path */
    pub acks_by_stream: u64,
    /** reports of relays that could not reach the target either */
    pub nacks: u64,
    /** probes that got no acknowledgement at all; with detector = phi: silences that reached phi_threshold */
    pub silent: u64,
    /** suspicions that began, raised by this node or by others */
    pub suspicions: u64,
    /** accusations against this node that it refuted */
    pub refutations: u64,
    /** members that were considered dead, by this node or by others */
    pub deaths: u64,
    /** outdated news about members that are dead or have left: this node answered with their current state */
    pub accused_back: u64,
    /** requests for data that got no answer, because their packet had asked for too much already */
    pub answers_cut: u64,
    /** metadata of other members refused because it exceeds 64 KiB or 1,024 keys */
    pub state_refused: u64,
    /** joiners that this node accepted */
    pub joins_accepted: u64,
    /** joiners that this node refused: version, name in use, another `membership`, or the application's decision */
    pub joins_refused: u64,
    /** JOIN frames with a wrong or expired cookie */
    pub cookies_bad: u64,
    /** anti-entropy exchanges that this node began */
    pub exchanges: u64,
    /** parts of the member table sent to new members */
    pub table_pulls: u64,
    /** requests for metadata that this node answered */
    pub state_pulls: u64,
    /** rumors that this node is still spreading, now */
    pub rumors_waiting: u64,
    /** gossip packets not sent because gossip_budget was used up */
    pub gossip_over_budget: u64,
    /** packets not sent because one turn produced more than the outbox holds */
    pub outbox_dropped: u64,
    /** members not listed because max_members was reached */
    pub members_full: u64,
    /** members reported by a node that was out of touch for long: they were probed before they were listed */
    pub probed_first: u64,
    /** times that the driver was late by more than stall_threshold */
    pub stalls: u64,
    /** local health: 0 is healthy (Lifeguard) */
    pub health: u64,
    /** datagrams received */
    pub datagrams_in: u64,
    /** bytes in datagrams received */
    pub datagram_bytes_in: u64,
    /** datagrams handed to the kernel */
    pub datagrams_out: u64,
    /** bytes in datagrams handed to the kernel */
    pub datagram_bytes_out: u64,
    /** datagrams that the kernel did not take */
    pub datagrams_failed: u64,
    /** datagrams received that are larger than any of ours */
    pub datagrams_too_large: u64,
    /** failed receive calls */
    pub receive_errors: u64,
    /** datagrams that the kernel dropped because the receive buffer was full */
    pub receive_overflow: u64,
    /** ICMP messages that no process listens at an address */
    pub unreachable: u64,
    /** other ICMP messages about datagrams that we sent */
    pub path_errors: u64,
    /** stream records received */
    pub records_in: u64,
    /** bytes received on links */
    pub record_bytes_in: u64,
    /** stream records written to links */
    pub records_out: u64,
    /** bytes written to links */
    pub record_bytes_out: u64,
    /** stream records dropped because a queue was full, or because a link ended or could not be made */
    pub records_dropped: u64,
    /** links open now */
    pub links: u64,
    /** links that we opened */
    pub links_dialed: u64,
    /** links that peers opened */
    pub links_accepted: u64,
    /** connections that were refused or could not be made */
    pub links_refused: u64,
    /** links closed because no connection was made, or no valid record arrived, in time */
    pub links_timed_out: u64,
    /** links closed because max_links was reached */
    pub links_evicted: u64,
    /** links closed by errors, ours or the peer's */
    pub links_broken: u64,
    /** connections that could not be accepted: no descriptors or no memory left */
    pub accept_errors: u64,
    /** connections closed at once because too many were open that had not proven their membership */
    pub strangers_refused: u64,
    /** senders whose packets can be opened without deriving a new key, now */
    pub sessions: u64,
    /** look-ups of host names that failed */
    pub names_unresolved: u64,
    /** timers that fired late by more than stall_threshold */
    pub late_ticks: u64,
    /** events queued for the application */
    pub events: u64,
    /** membership events merged into later ones because the application was behind */
    pub events_coalesced: u64,
    /** events dropped because the inbox or a queue was full */
    pub events_dropped: u64,
    /** panics of the application's handlers */
    pub handler_panics: u64,
    /** log lines dropped because too many waited */
    pub log_dropped: u64,
    /** packets refused by the envelope, for all reasons together */
    pub packets_rejected: u64,
    /** packets refused: shorter than any packet of bruit */
    pub rejected_short: u64,
    /** packets refused: sent by another version of bruit, or not by bruit at all */
    pub rejected_version: u64,
    /** packets refused: with a flag that this version does not know */
    pub rejected_flags: u64,
    /** packets refused: with the run id 0 as their sender */
    pub rejected_session: u64,
    /** packets refused: sent by this node itself */
    pub rejected_loopback: u64,
    /** packets refused: encrypted although this node has no key, or not encrypted although it has one */
    pub rejected_mode: u64,
    /** packets refused: encrypted with a key that this node does not have, or for a cluster with another label */
    pub rejected_key: u64,
    /** packets refused: received before, or so old that this is not known any more */
    pub rejected_replay: u64,
    /** packets refused: from unknown senders of a network that had more than derive_rate of them in a second */
    pub rejected_derive_limit: u64,
    /** packets refused: with a wrong authentication tag: damaged, forged, replayed from elsewhere, or for another run */
    pub rejected_tag: u64,
    /** packets refused: with a wrong checksum: damaged, of another cluster, or for another run */
    pub rejected_checksum: u64,
    /** accusations against this node that it did not refute, because its own link fails again and again (`flap_half_life`) */
    pub held_back: u64,
    /** messages to single members that were sent or queued */
    pub messages_sent: u64,
    /** messages delivered to the application */
    pub messages_received: u64,
    /** messages and replies refused with E_BUSY because send_queue was full, or inbox_bytes for messages to this node itself */
    pub messages_refused: u64,
    /** requests that were sent or queued */
    pub requests: u64,
    /** requests that got no reply in time */
    pub requests_timed_out: u64,
    /** replies to requests that had ended */
    pub replies_late: u64,
    /** parts of messages that arrived again */
    pub items_seen: u64,
    /** parts of messages dropped because they exceeded the room that this node had granted */
    pub items_refused: u64,
    /** messages dropped because the application has no handler for their topic */
    pub messages_unheard: u64,
    /** neighbours in the overlay, now */
    pub neighbours: u64,
    /** neighbours that died, left or were replaced by others */
    pub neighbours_lost: u64,
    /** broadcasts that this node sent */
    pub broadcasts: u64,
    /** broadcasts of this node refused because a neighbour had not confirmed the earlier ones (E_BUSY) */
    pub broadcasts_busy: u64,
    /** broadcasts received from other members, without copies */
    pub broadcasts_in: u64,
    /** broadcasts that arrived again */
    pub broadcast_copies: u64,
    /** broadcasts sent on to a neighbour, from this node or from others */
    pub broadcast_pushes: u64,
    /** broadcasts received late, because this node had missed them and asked for them */
    pub broadcasts_repaired: u64,
    /** broadcasts sent to members that had missed them */
    pub broadcast_answers: u64,
    /** broadcasts that this node missed and that no member keeps any more: see the event GAP */
    pub broadcasts_lost: u64,
    /** broadcasts, or answers about them, from before this node started */
    pub broadcasts_before: u64,
    /** broadcasts refused because they are older than twice broadcast_keep */
    pub broadcasts_stale: u64,
    /** broadcasts dropped because the record of their sender did not arrive */
    pub broadcasts_unlisted: u64,
    /** broadcasts dropped, to be requested later: max_origins was reached, or a sequence had too many gaps */
    pub broadcasts_refused: u64,
    /** bytes of broadcasts kept for members that missed them, now */
    pub broadcast_window_bytes: u64,
    /** requests for missing broadcasts */
    pub grafts: u64,
    /** links removed from a broadcast tree */
    pub prunes: u64,
    /** links of a broadcast tree replaced by shorter ones */
    pub shortcuts: u64,
    /** requests for broadcasts that this node answered, saying that they are no longer kept */
    pub gone: u64,
    /** messages sent that say up to which broadcast this node has received each sender */
    pub vectors: u64,
    /** members whose broadcasts this node tracks, now, with members that are gone */
    pub broadcast_origins: u64,
    /** members, gone for long, whose broadcasts this node no longer tracks, because max_origins was reached */
    pub origins_forgotten: u64,
    /** ordered broadcasts that had to wait for an earlier one */
    pub broadcasts_held: u64,
    /** queries that this node sent */
    pub queries: u64,
    /** queries whose time was over before all members had answered */
    pub queries_timed_out: u64,
    /** queries that were for this node and delivered to the application */
    pub queries_in: u64,
    /** queries that were for other members, by name or tag */
    pub queries_unmatched: u64,
    /** queries that arrived after their time was over */
    pub queries_late: u64,
    /** queries answered with E_BUSY because inbox_bytes was full */
    pub queries_refused: u64,
    /** answers to this node's queries */
    pub answers_in: u64,
    /** answers and acknowledgements that had already arrived on another path */
    pub answer_copies: u64,
    /** answers and acknowledgements dropped: their query has ended, never existed, or did not ask that member */
    pub answers_unasked: u64,
    /** answers to this node's queries dropped because they are larger than query_answer_max */
    pub answers_refused: u64,
    /** answers, acknowledgements and their copies not sent because send_queue was full */
    pub answers_unsent: u64,
    /** answers and acknowledgements of other members that this node passed on */
    pub answers_relayed: u64,
    /** answers not passed on: their receiver is not there, they are too large, or their sender is not the member that answered */
    pub relays_refused: u64,
    /** with membership = partial: contacts with a part of the cluster that this node was not connected to */
    pub islands: u64,
    /** byte streams that are open, now */
    pub streams: u64,
    /** byte streams that this node opened */
    pub streams_opened: u64,
    /** byte streams that other members opened to this node */
    pub streams_accepted: u64,
    /** byte streams, from this node or to it, refused because max_streams or max_member_streams was reached */
    pub streams_refused: u64,
    /** byte streams that ended after both sides had sent everything */
    pub streams_done: u64,
    /** byte streams that the other side ended early or does not know */
    pub streams_reset: u64,
    /** byte streams that ended because the member was dead or had left */
    pub streams_unreachable: u64,
    /** frames for byte streams that had already ended here: they were answered with an error */
    pub streams_unknown: u64,
    /** byte streams that this node ended because data was missing or exceeded the window */
    pub streams_broken: u64,
    /** bytes sent on byte streams, after compression */
    pub stream_bytes_sent: u64,
    /** bytes received on byte streams */
    pub stream_bytes_received: u64,
    /** bytes of byte streams that wait for an acknowledgement, now */
    pub stream_bytes_waiting: u64,
    /** byte streams of other members refused because the application has no handler for their topic */
    pub streams_unheard: u64,
    /** bytes of byte streams that have arrived but were not read, now */
    pub stream_bytes_unread: u64,
    /** bytes of broadcasts that wait for the application, now */
    pub broadcasts_waiting: u64,
    /** broadcasts dropped because the application was too slow */
    pub broadcasts_overrun: u64,
    /** broadcasts that the application was asked to validate */
    pub validations: u64,
    /** broadcasts without a verdict within validation_timeout: offered to the neighbours, but not sent to them unasked */
    pub validations_late: u64,
    /** broadcasts that the application rejected */
    pub validations_rejected: u64,
    /** with broadcast = rumor: rounds in which this node sent broadcasts to some members */
    pub rumor_rounds: u64,
    /** times that this node stopped waiting for a neighbour that was behind with broadcasts for too long */
    pub neighbours_slow: u64,
    /** stalls that this node reported to others, so that they give it more time (`stall_patience`) */
    pub stalls_told: u64,
}

/// One counter of bruit_stats.
#[repr(C)]
pub struct bruit_stat_desc {
    /** sizeof(bruit_stat_desc). An element of an array: this struct never grows. */
    pub size: u32,
    /** 0. */
    pub reserved: u32,
    /** The name that bruit_node_stat() takes. */
    pub name: *const c_char,
    /** What it counts. */
    pub doc: *const c_char,
}

/// A counter and its value.
#[repr(C)]
pub struct bruit_counter {
    /** sizeof(bruit_counter). The caller sets it in the first element of an array, bruit in the others. */
    pub size: u32,
    /** Bits; none are defined yet. */
    pub flags: u32,
    /** The name that bruit_node_stat() takes. Never freed. */
    pub name: *const c_char,
    /** What it counts, in English. Never freed. */
    pub doc: *const c_char,
    /** The count. */
    pub value: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_counter {
    const NAME: &'static str = "bruit_counter";
    const LEAST: usize = up_to!(bruit_counter, value);
}

/// Reads all counters at one moment, with those of later versions.
///
///     bruit_counter all[256];
///     all[0].size = sizeof all[0];
///     int count = bruit_node_counters(node, all, 256);
///
/// \param out receives up to `cap` counters. May be NULL if `cap` is 0.
/// \return how many counters there are, which may be more than `cap`. A later version may have more or fewer of them.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_counters(node: *const bruit_node, out: *mut bruit_counter, cap: usize) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or `cap` elements, as the caller promises.
        let places = unsafe { FilledArray::new("out", out, cap) }?;
        places.check_size()?;
        let (stats, descs) = (node.stats()?, &ALL.0);
        for (n, (stat, desc)) in Stats::all().iter().zip(descs).enumerate().take(cap) {
            let counter = bruit_counter {
                size: size_of::<bruit_counter>() as u32,
                flags: 0,
                name: desc.name,
                doc: desc.doc,
                value: stat.get(&stats),
            };
            // SAFETY: one of `cap` elements, which are the caller's to be written.
            unsafe { places.put(n, counter) };
        }
        Ok(count(descs.len()))
    })
}

/// Reads the counters of bruit_stats.
///
/// \param out set its `size` first. Fields that the library does not know stay unchanged.
/// \return BRUIT_OK; BRUIT_E_INVALID: `size` is too small for any field.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_stats(node: *const bruit_node, out: *mut bruit_stats) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        if out.is_null() {
            return Err(invalid("out is NULL: expected a bruit_stats with its size"));
        }
        // SAFETY: not NULL, and the caller set the size.
        let size = unsafe { (&raw const (*out).size).read() } as usize;
        if size < size_of::<u64>() {
            return Err(invalid(format!("out->size is {size}: expected sizeof(bruit_stats)")));
        }
        let stats = node.stats()?;
        // The caller's struct may be that of an older or a later version.
        let fields = FIELDS.len().min(size / size_of::<u64>() - 1);
        let header = [(1 + fields) as u32 * size_of::<u64>() as u32, 0];
        // SAFETY: the caller's struct has `size` bytes: eight, then 64-bit fields in the order of FIELDS.
        unsafe {
            out.cast::<[u32; 2]>().write(header);
            for (n, name) in FIELDS[..fields].iter().enumerate() {
                out.cast::<u64>().add(1 + n).write(stats.get(name).unwrap_or(0));
            }
        }
        Ok(0)
    })
}

/// The names and meanings of the fields of bruit_stats, in their order. The table is never freed.
///
/// \param count receives the number of elements. Required.
/// \return the table, or NULL if `count` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stat_descs(count: *mut usize) -> *const bruit_stat_desc {
    // SAFETY: NULL or valid, as the caller promises.
    guard_ptr(|| unsafe { table(&FIELD_DESCS.0, count) })
}

/// Reads one counter by its name. bruit_node_counters() lists the names.
///
/// \param value receives the count. Required.
/// \return BRUIT_OK; BRUIT_E_NOT_FOUND: no such counter.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_stat(node: *const bruit_node, name: *const c_char, value: *mut u64) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a text, NULL or valid, as the caller promises.
        let (name, value) = unsafe { (text("name", name)?, Out::new("value", value)?) };
        let unknown = |e: Error| match e.code {
            Code::NotFound => {
                Error { text: format!("name is {name:?}: expected one that bruit_node_counters() lists"), ..e }
            }
            _ => e,
        };
        value.put(node.stat(name).map_err(unknown)?);
        Ok(0)
    })
}

/// The fields of `bruit_stats` after its first eight bytes, in order.
const FIELDS: &[&str] = &[
    "packets_in",
    "malformed",
    "unexpected",
    "unknown_sender",
    "acks",
    "acks_late",
    "acks_by_stream",
    "nacks",
    "silent",
    "suspicions",
    "refutations",
    "deaths",
    "accused_back",
    "answers_cut",
    "state_refused",
    "joins_accepted",
    "joins_refused",
    "cookies_bad",
    "exchanges",
    "table_pulls",
    "state_pulls",
    "rumors_waiting",
    "gossip_over_budget",
    "outbox_dropped",
    "members_full",
    "probed_first",
    "stalls",
    "health",
    "datagrams_in",
    "datagram_bytes_in",
    "datagrams_out",
    "datagram_bytes_out",
    "datagrams_failed",
    "datagrams_too_large",
    "receive_errors",
    "receive_overflow",
    "unreachable",
    "path_errors",
    "records_in",
    "record_bytes_in",
    "records_out",
    "record_bytes_out",
    "records_dropped",
    "links",
    "links_dialed",
    "links_accepted",
    "links_refused",
    "links_timed_out",
    "links_evicted",
    "links_broken",
    "accept_errors",
    "strangers_refused",
    "sessions",
    "names_unresolved",
    "late_ticks",
    "events",
    "events_coalesced",
    "events_dropped",
    "handler_panics",
    "log_dropped",
    "packets_rejected",
    "rejected_short",
    "rejected_version",
    "rejected_flags",
    "rejected_session",
    "rejected_loopback",
    "rejected_mode",
    "rejected_key",
    "rejected_replay",
    "rejected_derive_limit",
    "rejected_tag",
    "rejected_checksum",
    "held_back",
    "messages_sent",
    "messages_received",
    "messages_refused",
    "requests",
    "requests_timed_out",
    "replies_late",
    "items_seen",
    "items_refused",
    "messages_unheard",
    "neighbours",
    "neighbours_lost",
    "broadcasts",
    "broadcasts_busy",
    "broadcasts_in",
    "broadcast_copies",
    "broadcast_pushes",
    "broadcasts_repaired",
    "broadcast_answers",
    "broadcasts_lost",
    "broadcasts_before",
    "broadcasts_stale",
    "broadcasts_unlisted",
    "broadcasts_refused",
    "broadcast_window_bytes",
    "grafts",
    "prunes",
    "shortcuts",
    "gone",
    "vectors",
    "broadcast_origins",
    "origins_forgotten",
    "broadcasts_held",
    "queries",
    "queries_timed_out",
    "queries_in",
    "queries_unmatched",
    "queries_late",
    "queries_refused",
    "answers_in",
    "answer_copies",
    "answers_unasked",
    "answers_refused",
    "answers_unsent",
    "answers_relayed",
    "relays_refused",
    "islands",
    "streams",
    "streams_opened",
    "streams_accepted",
    "streams_refused",
    "streams_done",
    "streams_reset",
    "streams_unreachable",
    "streams_unknown",
    "streams_broken",
    "stream_bytes_sent",
    "stream_bytes_received",
    "stream_bytes_waiting",
    "streams_unheard",
    "stream_bytes_unread",
    "broadcasts_waiting",
    "broadcasts_overrun",
    "validations",
    "validations_late",
    "validations_rejected",
    "rumor_rounds",
    "neighbours_slow",
    "stalls_told",
];

const _: () = assert!(size_of::<bruit_stats>() == size_of::<u64>() * (1 + FIELDS.len()));

/// How many bytes more than now bruit_node_metrics() asks for, because numbers grow and members come.
const METRICS_ROOM: usize = 1024;

/// Writes all counters, and what the node knows of its cluster, as text that Prometheus reads (format 0.0.4). The names
/// stay. docs/reference/metrics.md lists them. The option "http" serves the same text at /metrics.
///
/// \param buf receives the text with a NUL. 64 KiB are enough for most nodes. May be NULL if `cap` is 0, to ask for the
///         size.
/// \param len receives the length without the NUL. On BRUIT_E_BUFFER it receives the size that `buf` needs, with some room
///         because the next text may be longer. May be NULL.
/// \return BRUIT_OK; BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_metrics(
    node: *const bruit_node,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        let text = node_of(node)?.metrics()?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&text, buf, cap, len) }.inspect_err(|e| {
            if e.code == Code::Buffer {
                // SAFETY: as above.
                unsafe { Out::optional(len) }.put(text.len() + METRICS_ROOM);
            }
        })
    })
}

struct Descs(Vec<bruit_stat_desc>);

// SAFETY: the pointers lead to text that never changes and is never freed.
unsafe impl Send for Descs {}
// SAFETY: as above.
unsafe impl Sync for Descs {}

/// The descriptions of all counters, in the order of core's table.
static ALL: LazyLock<Descs> =
    LazyLock::new(|| Descs(Stats::all().iter().map(|stat| desc(stat.name, stat.doc)).collect()));

static FIELD_DESCS: LazyLock<Descs> = LazyLock::new(|| {
    let doc = |name| Stats::all().iter().find(|stat| stat.name == name).map_or(NO_LONGER, |stat| stat.doc);
    Descs(FIELDS.iter().map(|name| desc(name, doc(*name))).collect())
});

/// The description of a field that is no longer counted. Its value is 0.
const NO_LONGER: &str = "no longer counted";

fn desc(name: &str, doc: &str) -> bruit_stat_desc {
    let keep = |text: &str| c_string(text).into_raw().cast_const();
    bruit_stat_desc { size: size_of::<bruit_stat_desc>() as u32, reserved: 0, name: keep(name), doc: keep(doc) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the struct's declaration, which cbindgen must see in full, with FIELDS and core's descriptions.
    #[test]
    fn the_declaration_is_in_the_order_of_fields() {
        let mut expected = String::from("    /** 0. */\n    pub reserved: u32,\n");
        for name in FIELDS {
            let stat = Stats::all().iter().find(|stat| stat.name == *name);
            let doc = stat.map_or(NO_LONGER, |stat| stat.doc);
            expected += &format!("    /** {doc} */\n    pub {name}: u64,\n");
        }
        let declared = format!("{expected}}}\n");
        assert!(include_str!("stats.rs").contains(&declared), "bruit_stats should end with\n{declared}");
    }

    #[test]
    fn the_struct_does_not_grow() {
        assert_eq!((FIELDS.len(), *FIELDS.last().unwrap()), (141, "stalls_told"), "counters after 0.1 have no field");
    }
}
