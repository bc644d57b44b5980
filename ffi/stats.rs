//! Counters and Prometheus metrics. The core's table is the single source of their names and descriptions.
//!
//! `bruit_stats` has a field for each counter of 0.1. It is frozen, because every field is a permanent ABI commitment.
//! Later counters are available only by name.

use std::ffi::{c_char, c_int};
use std::sync::LazyLock;

use bruit_core::error::{Code, Error};
use bruit_core::runtime::Stats;

use crate::convert::{Out, c_string, count, invalid, put_text, table, text};
use crate::error::{guard, guard_ptr};
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, FilledArray, up_to};

/// The counters of version 0.1, as a struct that will never change. Prefer bruit_node_counters(), which includes
/// later ones.
///
/// Each field is the counter of the same name, which bruit_stat_descs() and docs/reference/metrics.md describe.
/// Counters start at 0 and never decrease, except for gauges such as `links`.
#[repr(C)]
#[derive(Default)]
pub struct bruit_stats {
    /// Set it to sizeof(bruit_stats). It receives the number of bytes that the library filled in.
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    pub packets_in: u64,
    pub malformed: u64,
    pub unexpected: u64,
    pub unknown_sender: u64,
    pub acks: u64,
    pub acks_late: u64,
    pub acks_by_stream: u64,
    pub nacks: u64,
    pub silent: u64,
    pub suspicions: u64,
    pub refutations: u64,
    pub deaths: u64,
    pub accused_back: u64,
    pub answers_cut: u64,
    pub state_refused: u64,
    pub joins_accepted: u64,
    pub joins_refused: u64,
    pub cookies_bad: u64,
    pub exchanges: u64,
    pub table_pulls: u64,
    pub state_pulls: u64,
    pub rumors_waiting: u64,
    pub gossip_over_budget: u64,
    pub outbox_dropped: u64,
    pub members_full: u64,
    pub probed_first: u64,
    pub stalls: u64,
    pub health: u64,
    pub datagrams_in: u64,
    pub datagram_bytes_in: u64,
    pub datagrams_out: u64,
    pub datagram_bytes_out: u64,
    pub datagrams_failed: u64,
    pub datagrams_too_large: u64,
    pub receive_errors: u64,
    pub receive_overflow: u64,
    pub unreachable: u64,
    pub path_errors: u64,
    pub records_in: u64,
    pub record_bytes_in: u64,
    pub records_out: u64,
    pub record_bytes_out: u64,
    pub records_dropped: u64,
    pub links: u64,
    pub links_dialed: u64,
    pub links_accepted: u64,
    pub links_refused: u64,
    pub links_timed_out: u64,
    pub links_evicted: u64,
    pub links_broken: u64,
    pub accept_errors: u64,
    pub strangers_refused: u64,
    pub sessions: u64,
    pub names_unresolved: u64,
    pub late_ticks: u64,
    pub events: u64,
    pub events_coalesced: u64,
    pub events_dropped: u64,
    pub handler_panics: u64,
    pub log_dropped: u64,
    pub packets_rejected: u64,
    pub rejected_short: u64,
    pub rejected_version: u64,
    pub rejected_flags: u64,
    pub rejected_session: u64,
    pub rejected_loopback: u64,
    pub rejected_mode: u64,
    pub rejected_key: u64,
    pub rejected_replay: u64,
    pub rejected_derive_limit: u64,
    pub rejected_tag: u64,
    pub rejected_checksum: u64,
    pub held_back: u64,
    pub messages_sent: u64,
    pub messages_received: u64,
    pub messages_refused: u64,
    pub requests: u64,
    pub requests_timed_out: u64,
    pub replies_late: u64,
    pub items_seen: u64,
    pub items_refused: u64,
    pub messages_unheard: u64,
    pub neighbours: u64,
    pub neighbours_lost: u64,
    pub broadcasts: u64,
    pub broadcasts_busy: u64,
    pub broadcasts_in: u64,
    pub broadcast_copies: u64,
    pub broadcast_pushes: u64,
    pub broadcasts_repaired: u64,
    pub broadcast_answers: u64,
    pub broadcasts_lost: u64,
    pub broadcasts_before: u64,
    pub broadcasts_stale: u64,
    pub broadcasts_unlisted: u64,
    pub broadcasts_refused: u64,
    pub broadcast_window_bytes: u64,
    pub grafts: u64,
    pub prunes: u64,
    pub shortcuts: u64,
    pub gone: u64,
    pub vectors: u64,
    pub broadcast_origins: u64,
    pub origins_forgotten: u64,
    pub broadcasts_held: u64,
    pub queries: u64,
    pub queries_timed_out: u64,
    pub queries_in: u64,
    pub queries_unmatched: u64,
    pub queries_late: u64,
    pub queries_refused: u64,
    pub answers_in: u64,
    pub answer_copies: u64,
    pub answers_unasked: u64,
    pub answers_refused: u64,
    pub answers_unsent: u64,
    pub answers_relayed: u64,
    pub relays_refused: u64,
    pub islands: u64,
    pub streams: u64,
    pub streams_opened: u64,
    pub streams_accepted: u64,
    pub streams_refused: u64,
    pub streams_done: u64,
    pub streams_reset: u64,
    pub streams_unreachable: u64,
    pub streams_unknown: u64,
    pub streams_broken: u64,
    pub stream_bytes_sent: u64,
    pub stream_bytes_received: u64,
    pub stream_bytes_waiting: u64,
    pub streams_unheard: u64,
    pub stream_bytes_unread: u64,
    pub broadcasts_waiting: u64,
    pub broadcasts_overrun: u64,
    pub validations: u64,
    pub validations_late: u64,
    pub validations_rejected: u64,
    pub rumor_rounds: u64,
    pub neighbours_slow: u64,
    pub stalls_told: u64,
}

/// Describes a field of bruit_stats.
#[repr(C)]
pub struct bruit_stat_desc {
    /// sizeof(bruit_stat_desc). Used in arrays, so it never grows.
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The name to pass to bruit_node_stat().
    pub name: *const c_char,
    /// An English description.
    pub doc: *const c_char,
}

/// A counter and its value.
#[repr(C)]
pub struct bruit_counter {
    /// sizeof(bruit_counter). Set it in the first element of an array; bruit sets the others.
    pub size: u32,
    /// No flags are defined yet.
    pub flags: u32,
    /// The name to pass to bruit_node_stat(), as a static string.
    pub name: *const c_char,
    /// An English description, as a static string.
    pub doc: *const c_char,
    /// The current value.
    pub value: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_counter {
    const NAME: &'static str = "bruit_counter";
    const LEAST: usize = up_to!(bruit_counter, value);
}

/// Takes a snapshot of all counters, including those of later versions.
///
///     bruit_counter all[256];
///     all[0].size = sizeof all[0];
///     int count = bruit_node_counters(node, all, 256);
///
/// \param out receives up to `cap` counters. May be NULL if `cap` is 0.
/// \return the total number of counters, which may exceed `cap` and may grow or shrink in later versions.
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

/// Fills in a bruit_stats.
///
/// \param out set its `size` first. Fields that the library does not know are untouched.
/// \return BRUIT_OK, or BRUIT_E_INVALID if `size` is too small.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_stats(node: *const bruit_node, out: *mut bruit_stats) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        if out.is_null() {
            return Err(invalid("out is NULL: expected a bruit_stats with its size set"));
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

/// Returns the static table that describes the fields of bruit_stats, in order.
///
/// \param count receives the number of elements. Required.
/// \return the table, or NULL if `count` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_stat_descs(count: *mut usize) -> *const bruit_stat_desc {
    // SAFETY: NULL or valid, as the caller promises.
    guard_ptr(|| unsafe { table(&FIELD_DESCS.0, count) })
}

/// Reads one counter by name. bruit_node_counters() lists the names.
///
/// \param value receives the value. Required.
/// \return BRUIT_OK, or BRUIT_E_NOT_FOUND if there is no such counter.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_stat(node: *const bruit_node, name: *const c_char, value: *mut u64) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or valid, as the caller promises.
        let (name, value) = unsafe { (text("name", name)?, Out::new("value", value)?) };
        let unknown = |e: Error| match e.code {
            Code::NotFound => {
                Error { text: format!("name is {name:?}: expected a counter that bruit_node_counters() lists"), ..e }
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

/// Headroom in the size that bruit_node_metrics() requests, because values grow and members join between calls.
const METRICS_ROOM: usize = 1024;

/// Renders all counters and the cluster's state in the Prometheus text format 0.0.4, as the option "http" serves
/// them at /metrics. Metric names are stable; docs/reference/metrics.md lists them.
///
/// \param buf, cap, len a string buffer for the text. 64 KiB suffice for most nodes. On BRUIT_E_BUFFER, the size in
///         `*len` includes headroom, because the next text may be longer.
/// \return BRUIT_OK or BRUIT_E_BUFFER.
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

// SAFETY: the pointers point to text that never changes and is never freed.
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

    /// cbindgen needs the struct spelled out, so check it against FIELDS.
    #[test]
    fn the_declaration_is_in_the_order_of_fields() {
        let mut expected = String::from("    pub reserved: u32,\n");
        for name in FIELDS {
            expected += &format!("    pub {name}: u64,\n");
        }
        let declared = format!("{expected}}}\n");
        assert!(include_str!("stats.rs").contains(&declared), "bruit_stats should end with\n{declared}");
    }

    #[test]
    fn the_struct_does_not_grow() {
        assert_eq!((FIELDS.len(), *FIELDS.last().unwrap()), (141, "stalls_told"), "counters after 0.1 have no field");
    }
}
