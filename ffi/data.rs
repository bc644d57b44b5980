//! The `bruit_data` handle, and the operations common to maps, sets, counters, event logs and agreed keys.

use std::ffi::{c_char, c_int, c_void};
use std::sync::Arc;
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{
    AgreedWrite, Cache, Change, Collection, CollectionKind, Copies, EventLog, Operation, Place, Position, Write,
};

use crate::agreed::Agreed;
use crate::callback::{User, bruit_free_fn};
use crate::config::Settings;
use crate::config::{bruit_config, settings_of};
use crate::convert::{Out, bytes_or_text, check_flags, function, invalid, text, wait};
use crate::entry::{Entry, bruit_entries, bruit_entry};
use crate::error::{Running, guard};
use crate::events::{on_event, topic_text, unsupported};
use crate::handle::Slab;
use crate::node::{bruit_node, node_of};
use crate::sized_structs::{Filled, FilledArray, up_to};
use crate::teardown::Teardown;
use bruit_core::log::store::Store;
use bruit_core::runtime::Node;

/// Pass as a length, where a function documents it, to mean that the data is a NUL-terminated string.
pub const BRUIT_TEXT: usize = -1isize as usize;

/// Collection kind: a last-writer-wins map.
pub const BRUIT_DATA_MAP: u32 = 1;
/// An add-wins set: an element survives a delete that is concurrent with its addition.
pub const BRUIT_DATA_SET: u32 = 2;
/// A map of counters. No increment is lost, even if the member that made it dies. With the option "window", it
/// counts only the increments within that sliding window.
pub const BRUIT_DATA_COUNTER: u32 = 3;
/// A replicated event log with topics. Every member that has it open receives each event once, in causal order:
/// never before an event that its writer had read. See docs/guides/event-log.md.
pub const BRUIT_DATA_LOG: u32 = 4;
/// A key-value store that the voters (option "quorum") replicate with Raft. A write is committed when the call
/// returns. It supports compare-and-swap (BRUIT_WRITE_IF) and locks (bruit_data_claim()). Writes need a majority of
/// the voters. See docs/guides/locks.md.
pub const BRUIT_DATA_AGREED: u32 = 5;
/// A collaboratively edited text. It has no keys; use the bruit_text_*() functions.
pub const BRUIT_DATA_TEXT: u32 = 6;
/// A cache that is partitioned over its members instead of replicated. Use the bruit_cache_*() functions; of
/// bruit_data_*(), only bruit_data_open() and bruit_data_close() apply.
pub const BRUIT_DATA_CACHE: u32 = 7;

/// bruit_write.flags: delete the key.
pub const BRUIT_WRITE_DELETE: u32 = 1;
/// bruit_write.flags, with BRUIT_WRITE_DELETE: delete every key that starts with `key`. On counters, this removes
/// what this node has observed; a member that increments concurrently keeps its whole contribution to that key.
pub const BRUIT_WRITE_PREFIX: u32 = 8;
/// bruit_write.flags, for BRUIT_DATA_AGREED: compare-and-swap. Write only if the key still has `version`. If several
/// members race, one succeeds.
pub const BRUIT_WRITE_IF: u32 = 2;
/// bruit_write.flags: write only if the key still has `version` in the local replica. This gives no mutual
/// exclusion: concurrent writes on different members both succeed, and the last writer wins.
pub const BRUIT_WRITE_IF_LOCAL: u32 = 4;
/// bruit_write.flags, for bruit_data_transact(): delete the value when this member leaves, exits or loses its lease.
/// Closing the handle does not delete it.
///
/// In a map or a set, without a TTL: the value lasts while this member is alive and has the collection open. No other
/// member can replace or delete it.
pub const BRUIT_WRITE_EPHEMERAL: u32 = 16;
/// bruit_write.flags, with BRUIT_WRITE_DELETE: like BRUIT_WRITE_PREFIX, for exactly this key. It resets one counter.
pub const BRUIT_WRITE_CLEAR: u32 = 32;

/// bruit_data_wait(): wait for a majority of the replica set, counting this node.
pub const BRUIT_MAJORITY: c_int = -1;
/// bruit_data_wait(): wait for the whole replica set.
pub const BRUIT_ALL: c_int = -2;

/// A handle to a replicated collection of any BRUIT_DATA_* kind. Every member that opens it holds a replica, so
/// reads are local. A write is in the local replica when the call returns, and replicates asynchronously. With
/// BRUIT_DATA_AGREED, a write is instead committed when the call returns, and the replicas follow.
/// BRUIT_DATA_CACHE has no replicas, and has its own functions.
///
/// Other kinds use the same functions; an operation that a kind lacks returns BRUIT_E_UNSUPPORTED. In an event log,
/// the key is the topic and the value is the payload: bruit_data_put() appends, and bruit_data_on_entry() or
/// bruit_data_follow() reads.
///
///     bruit_data *flags;
///     const bruit_entry *entry;
///     bruit_data_open(node, BRUIT_DATA_MAP, "flags", NULL, &flags);
///     bruit_data_put(flags, "dark", BRUIT_TEXT, "on", BRUIT_TEXT);
///     if (bruit_data_get(flags, "dark", BRUIT_TEXT, &entry) > 0) {
///         printf("dark is %s\n", (const char *)entry->value);
///         bruit_entry_unref(entry);
///     }
///     bruit_data_close(flags);
///
/// The handle may outlive its node. You can then still read the replica, but writes return BRUIT_E_STATE.
pub struct bruit_data;

/// One write in a bruit_data_write() batch. Zero-initialize it and set `size` before you fill it in.
#[repr(C)]
pub struct bruit_write {
    /// sizeof(bruit_write).
    pub size: u32,
    /// BRUIT_WRITE_* flags.
    pub flags: u32,
    /// The key, set element or event topic.
    pub key: *const c_void,
    /// The value for a map or agreed key, or an event's payload.
    pub value: *const c_void,
    /// The length of `key` in bytes, or BRUIT_TEXT.
    pub key_len: usize,
    /// The length of `value` in bytes, or BRUIT_TEXT.
    pub len: usize,
    /// For a counter, the amount to add.
    pub number: i64,
    /// With BRUIT_WRITE_IF or BRUIT_WRITE_IF_LOCAL, the expected version. 0 requires the key to be absent.
    pub version: u64,
    /// The TTL of the value or element. 0 never expires. Agreed keys accept it only in bruit_data_transact().
    pub ttl_ms: u64,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_write {
    const NAME: &'static str = "bruit_write";
    const LEAST: usize = up_to!(bruit_write, ttl_ms);
}

/// Receives an entry or change, which is valid only during the call unless you retain it with bruit_entry_ref(). The
/// rules of bruit_event_fn apply.
pub type bruit_entry_fn = Option<unsafe extern "C" fn(entry: *const bruit_entry, user: *mut c_void)>;

/// Opens a collection. Members that open the same kind and name share it. In edition 2 the call returns once the
/// existing data has arrived; an event loop uses bruit_data_open_async(). In edition 1 that data arrives in the
/// background. On error, nothing is opened.
///
/// Only these settings of `config` apply. If the collection is already open on this node, it keeps the settings that
/// it was first opened with, except for "edition". In edition 2, other settings for an open log fail with BRUIT_E_STATE.
///
/// - "edition" overrides the node's for this handle. With 1, opening does not wait, and agreed keys are read locally.
/// - "collection_bytes" and "collection_own_bytes" limit the collection's memory.
/// - "window" turns a counter into a sliding window for rate limiting. Each increment counts for at least the window
///   and at most 10% longer. Counters with the same name but different windows are separate.
/// - "keep_time", "keep_bytes", "keep_events", "keep_of_topic" and "keep_of_member" set a log's retention.
/// - "keep_unacked" makes that wait for the consumer groups. A full queue then refuses appends with BRUIT_E_LIMIT.
/// - "one_order" gives a log total order.
/// - bruit_config_add_rule() sets a log's access rules.
/// - "cache_bytes" limits this member's part of a cache, and "cache_copies" = 2 keeps a backup of each entry. Values
///   that differ from those of a cache that is open on this node fail with BRUIT_E_STATE.
///
/// \param kind one of BRUIT_DATA_*.
/// \param name 1 to 255 bytes, without control characters.
/// \param config the settings above, or NULL to use the node's.
/// \param out receives the collection. Close it with bruit_data_close().
/// \return BRUIT_OK, or:
///         - BRUIT_E_TIMEOUT: the first synchronization has made no progress for "store_timeout". bruit_last_error()
///           names the cause.
///         - BRUIT_E_STATE: the node is not running, the name is open as another kind, or the kind is
///           BRUIT_DATA_AGREED and the option "quorum" names no voters.
///         - BRUIT_E_UNSUPPORTED: the node has membership = partial, or a later version of bruit wrote the file in
///           "data_dir".
///         - BRUIT_E_INVALID: the name is malformed, the kind is unknown, "window" is set for a kind other than a
///           counter, or the option "max_message" is below 1 MiB.
///         - BRUIT_E_LIMIT: this node already has 1,024 collections open, or 1,024 of the kind BRUIT_DATA_AGREED.
///         - BRUIT_E_IO: "data_dir" cannot be read or written.
///         - BRUIT_E_BUSY: another node is using "data_dir".
///         - BRUIT_E_CORRUPT: the file in "data_dir" holds something else.
///         - BRUIT_E_REFUSED: the kind is BRUIT_DATA_CACHE, and this member is read-only.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_open(
    node: *mut bruit_node,
    kind: u32,
    name: *const c_char,
    config: *const bruit_config,
    out: *mut *mut bruit_data,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, NULL or valid, as the caller promises.
        let (name, out) = unsafe { (text("name", name)?, Out::new("out", out)?) };
        out.put(new_handle(Opening::new(node, kind, name, config)?.open()?)?);
        Ok(0)
    })
}

/// Closes a collection on this node without waiting for other members. This node's writes are handed over in the
/// background, and BRUIT_EVENT_WARNING reports if no replica takes them.
///
/// Closing releases the handle's locks and cancels its subscriptions. Like bruit_node_unsubscribe(), it blocks while
/// one of their callbacks is running on another thread. Threads blocked on this handle in bruit_data_wait() or
/// bruit_data_claim() get BRUIT_E_CANCELED. For pending completion callbacks, see bruit_done_fn.
///
/// After a node's last handle of a cache is closed, other members take over its entries. Calls in progress continue
/// until then, and get BRUIT_E_CANCELED if they have not finished.
///
/// \return BRUIT_OK, BRUIT_E_HANDLE, or BRUIT_E_IO if the handle was closed but the final flush of its file in
///         "data_dir" failed. bruit_last_error() names the file.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_close(data: *mut bruit_data) -> c_int {
    Teardown::of(data).run(|call| close(call.handle))
}

/// Sets a key of a map or agreed collection, adds an element to a set, or appends an event to a log.
///
/// With BRUIT_DATA_LOG, the event is in this node's store when the call returns. With declared stores, it is on a
/// majority of them instead, unless this node has edition 1 and keeps a copy. With BRUIT_DATA_AGREED, this
/// function, bruit_data_write() and bruit_data_delete() block until the voters commit, at most for the option
/// "quorum_lease". In an event loop, use bruit_data_write_async().
///
/// \param key at most 4 KiB. BRUIT_DATA_AGREED: at most 1 KiB including the collection's name; the option
///         "quorum_max_write" limits all the keys and values of one call. BRUIT_DATA_LOG: a topic, at most 64 bytes of
///         UTF-8 without control characters.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param value at most 256 KiB. For a set, NULL with a `len` of 0.
/// \param len the length of `value` in bytes, or BRUIT_TEXT.
/// \return BRUIT_OK, or an error. Unless noted, an error changes nothing:
///         - BRUIT_E_TOO_BIG: the key or value is too large.
///         - BRUIT_E_LIMIT: the write would exceed the option "collection_bytes" or "collection_own_bytes", or for
///           agreed keys "quorum_max_keys" or "quorum_max_bytes".
///         - BRUIT_E_UNSUPPORTED: a value was given for a set, or the collection is a counter (use
///           bruit_data_add()).
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_IO (logs): the store failed. bruit_last_error() says what became of the event. Appends fail
///           until the log is reopened.
///         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT (agreed keys): no majority of the voters responded, or they did not
///           commit in time. The write may still commit later.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_put(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    value: *const c_void,
    len: usize,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or strings, as the caller promises.
        let (key, value) = unsafe { (bytes_or_text("key", key, key_len)?, bytes_or_text("value", value, len)?) };
        match &*shared {
            Shared::Gossiped(set) if set.kind() == CollectionKind::Set && value.is_empty() => set.insert(key, None),
            Shared::Gossiped(collection) => collection.put(key, value, None),
            Shared::Log(log) => log.append(topic_text(key)?, value),
            Shared::Agreed(keys) => keys.write(&[AgreedWrite::new(key, Some(value))]),
            Shared::Cache(cache) => Err(not_in_cache(cache, "local writes")),
        }
        .map(|_| 0)
    })
}

/// Adds to a counter. Every key starts at 0. On error, nothing changes.
///
/// \param key at most 4 KiB. A counter can have many keys, including "".
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param number the amount, which may be negative.
/// \return BRUIT_OK, or:
///         - BRUIT_E_LIMIT: this node's contribution would overflow 64 bits, or as for bruit_data_put().
///         - BRUIT_E_UNSUPPORTED: the collection is not a counter.
///         - BRUIT_E_TOO_BIG, BRUIT_E_STATE: as for bruit_data_put().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_add(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    number: i64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        shared.gossiped("numbers to add to")?.add(key, number).map(|_| 0)
    })
}

/// Deletes a key of a map or an element of a set. A concurrent write by another member survives. With
/// BRUIT_DATA_AGREED, this deletes the value but does not release the key's lock.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \return 1 if the key was deleted, 0 if it did not exist, or:
///         - BRUIT_E_UNSUPPORTED: the collection is a counter or a log. Nothing changed.
///         - BRUIT_E_STATE: the node is not running. Nothing changed.
///         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: as for bruit_data_put().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_delete(data: *mut bruit_data, key: *const c_void, key_len: usize) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        match &*shared {
            Shared::Gossiped(collection) => collection.delete(key).map(|deleted| deleted.is_some().into()),
            Shared::Log(_) => Err(unsupported("keys to delete")),
            Shared::Agreed(keys) => keys.delete(key).map(c_int::from),
            Shared::Cache(cache) => Err(not_in_cache(cache, "local deletes")),
        }
    })
}

/// Applies a batch of writes atomically on this node: all succeed or none does, and no local call sees a partial
/// batch. Another member may briefly see part of a batch, except in a log or BRUIT_DATA_AGREED. Batching is much
/// faster than appending events to a log one by one.
///
/// This example replaces a value only if it is unchanged locally, and gives the new value a TTL of one minute:
///
///     bruit_write write = {0};
///     write.size = sizeof write;
///     write.flags = BRUIT_WRITE_IF_LOCAL;
///     write.key = "leader", write.key_len = BRUIT_TEXT;
///     write.value = "a", write.len = BRUIT_TEXT;
///     write.version = entry->version;
///     write.ttl_ms = 60000;
///     rc = bruit_data_write(data, &write, 1, NULL);
///
/// A nested collection (a map of sets, counters or maps) is one collection of the inner kind, whose keys join the
/// outer and inner key with a NUL: "ann\0apple". List one nested value with bruit_data_list() and the prefix
/// "ann\0", and delete it with BRUIT_WRITE_PREFIX. In the outer key, escape byte 0 as the bytes 1 1, and byte 1 as 1
/// 2.
///
/// \param writes applied in order. All versions are compared before the first write is applied.
/// \param ticket receives a ticket for bruit_data_wait(). May be NULL.
/// \return BRUIT_OK, the errors of bruit_data_put(), bruit_data_add() and bruit_data_delete(), or BRUIT_E_CHANGED if
///         a conditional write found another version. An error changes nothing, except as noted for
///         bruit_data_put(), and bruit_last_error() names the failed write.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_write(
    data: *mut bruit_data,
    writes: *const bruit_write,
    count: usize,
    ticket: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL or `count` elements, NULL or valid, as the caller promises.
        let (writes, ticket) = unsafe { (FilledArray::new("writes", writes, count)?, Out::optional(ticket)) };
        ticket.put(match &*shared {
            // SAFETY: their pointers are as in the calls above.
            Shared::Gossiped(to) => to.write_all(&convert(&writes, |write| unsafe { write_of(to.kind(), write) })?)?,
            // SAFETY: as above.
            Shared::Log(log) => log.append_all(&convert(&writes, |write| unsafe { event_of(write) })?)?,
            // SAFETY: as above.
            Shared::Agreed(keys) => keys.write(&convert(&writes, |write| unsafe { agreed_write_of(write) })?)?,
            Shared::Cache(cache) => return Err(not_in_cache(cache, "atomic batches")),
        });
        Ok(0)
    })
}

/// Blocks until other members have acknowledged a write and all of this node's earlier writes. For a CRDT in
/// edition 2, a member with a "data_dir" acknowledges after its fsync. Otherwise an acknowledgement means that the
/// write is in the member's memory, not necessarily on its disk. With stores, the replica set is the stores.
///
///     bruit_data_put(data, "color", BRUIT_TEXT, "red", BRUIT_TEXT);
///     if (bruit_data_wait(data, 0, BRUIT_MAJORITY, 1000) == BRUIT_OK)
///         puts("a majority of the replicas has the write");
///
/// With BRUIT_DATA_AGREED, writes are already committed, and this function is a read barrier instead: afterwards the
/// local replica contains every write, by any member, that was committed before the call. `copies` must be
/// BRUIT_MAJORITY.
///
/// \param ticket a ticket from bruit_data_write(), or 0 for everything that this node has written so far.
/// \param copies the number of other members that must acknowledge, BRUIT_MAJORITY or BRUIT_ALL. The last two count
///         over the replica set, which includes members that are down. A node does not know that set until its seeds
///         have responded.
/// \param timeout_ms 0 polls; -1 blocks indefinitely.
/// \return BRUIT_OK, or:
///         - BRUIT_E_TIMEOUT: too few members have acknowledged so far, although more may have the write.
///         - BRUIT_E_CANCELED: the collection was closed or the node stopped during the call.
///         - BRUIT_E_LOST: a log's retention removed events before enough members had stored them.
///         - BRUIT_E_INVALID: the ticket is unknown.
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_NO_QUORUM: no majority of the voters responded.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_wait(data: *mut bruit_data, ticket: u64, copies: c_int, timeout_ms: c_int) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        let (copies, wait) = (shared.copies(copies)?, wait(timeout_ms)?);
        match &*shared {
            Shared::Gossiped(collection) => collection.wait(ticket, copies, wait),
            Shared::Log(log) => log.wait(ticket, copies, wait),
            Shared::Agreed(keys) => keys.refresh(wait),
            Shared::Cache(cache) => Err(not_in_cache(cache, "replicas to wait for")),
        }
        .map(|()| 0)
    })
}

/// Reads a key from the local replica.
///
/// With BRUIT_DATA_AGREED, a locked key exists even if it has no value. In edition 2 this function and
/// bruit_data_list() ask the voters, and wait and fail like bruit_data_put(). In edition 1 their replica may be stale,
/// or still empty unless you call bruit_data_wait() first.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param out receives the entry. Release it with bruit_entry_unref(). May be NULL to test for existence.
/// \return 1 if the key exists, 0 if not (`out` is untouched), or BRUIT_E_UNSUPPORTED for a log (use
///         bruit_data_on_entry()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_get(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(out)) };
        let found = match &*shared {
            Shared::Gossiped(collection) => collection.read(key, |view| out.put_with(|| Entry::put(&view).give()))?,
            Shared::Log(_) => return Err(unsupported("keys to get: bruit_data_on_entry() reads events")),
            Shared::Agreed(keys) => keys.get(key)?.map(|entry| out.put_with(|| entry.give())),
            Shared::Cache(cache) => return Err(not_in_cache(cache, "local reads")),
        };
        Ok(found.is_some().into())
    })
}

/// Lists the local replica's entries whose keys start with a prefix, in bytewise order.
///
///     bruit_entries *users;
///     bruit_data_list(data, "user/", BRUIT_TEXT, &users);
///     for (size_t n = 0; n < bruit_entries_len(users); n++)
///         puts(bruit_entries_at(users, n)->key);
///     bruit_entries_free(users);
///
/// \param prefix NULL with a `prefix_len` of 0 matches every key.
/// \param prefix_len the length of `prefix` in bytes, or BRUIT_TEXT.
/// \param out receives the entries. Free them with bruit_entries_free().
/// \return BRUIT_OK, even if nothing matches, or BRUIT_E_UNSUPPORTED for a log (use bruit_data_on_entry()).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_list(
    data: *const bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (prefix, out) = unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::new("out", out)?) };
        out.put(bruit_entries::give(match &*shared {
            Shared::Gossiped(collection) => collection.read_all(prefix, |view| Entry::put(&view))?,
            Shared::Log(_) => return Err(unsupported("keys to list: bruit_data_on_entry() reads events")),
            Shared::Agreed(keys) => keys.list(prefix)?,
            Shared::Cache(cache) => return Err(not_in_cache(cache, "list of keys")),
        }));
        Ok(0)
    })
}

/// Lists a key's siblings: the values that members wrote concurrently, latest first. bruit_data_get() returns only
/// the latest. To resolve the conflict, merge them and write the result, which replaces them all. For a counter,
/// this lists each member's contribution.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param out receives the values. Free them with bruit_entries_free().
/// \return BRUIT_OK, even if there are none, or BRUIT_E_UNSUPPORTED for a log or BRUIT_DATA_AGREED.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_siblings(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::new("out", out)?) };
        let siblings = shared.gossiped("siblings")?.siblings(key)?;
        out.put(bruit_entries::give(siblings.iter().map(|one| Entry::put(&one.view())).collect()));
        Ok(0)
    })
}

/// Watches a collection. It reports the existing entries, then BRUIT_ENTRY_READY, then every change, including this
/// node's own. Changes to one key that the callback has not yet seen are coalesced into the latest. A log reports
/// every event once, in the order of the local replica.
///
///     void on_entry(const bruit_entry *entry, void *user) {
///         if (entry->kind == BRUIT_ENTRY_PUT)
///             printf("%s is %s\n", (const char *)entry->key, (const char *)entry->value);
///         else if (entry->kind == BRUIT_ENTRY_GONE)
///             printf("%s is gone\n", (const char *)entry->key);
///     }
///
/// To resume, pass an entry's `position` as `from`. Only later changes are reported, although the last one before
/// them repeats unless the option "exact_resume" is set.
/// A position is valid for the last 4,096 changes, while the collection stays open on this node;
/// otherwise the first entry is BRUIT_ENTRY_GAP. In a log, a position is valid while the store retains the event
/// before it, even across restarts, but only on this member. For BRUIT_DATA_AGREED, `from` must be 0; resume with
/// bruit_data_watch_since().
///
/// \param prefix report only keys or topics with this prefix. NULL with a `prefix_len` of 0 matches all.
/// \param prefix_len the length of `prefix` in bytes, or BRUIT_TEXT.
/// \param from a position to resume from, or 0 to start with the existing entries.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_on_entry(
    data: *mut bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    from: u64,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (prefix, subscription) =
            unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::optional(subscription)) };
        let id = report_to(callback, user, free_fn, |report| match &*shared {
            Shared::Gossiped(collection) => {
                let report = move |change: Change, position: Position| report(Entry::change(&change, position.into()));
                collection.on_change(prefix, (from > 0).then_some(Position::from(from)), Box::new(report))
            }
            Shared::Log(log) => on_event(log, prefix, (from > 0).then_some(Place::from(from)), report),
            Shared::Agreed(_) if from > 0 => Err(invalid(format!(
                "from is {from}: expected 0, because agreed keys have no positions; use bruit_data_watch_since()"
            ))),
            Shared::Agreed(keys) => keys.on_change(prefix, report),
            Shared::Cache(cache) => Err(not_in_cache(cache, "watches")),
        })?;
        subscription.put(id);
        Ok(0)
    })
}

/// Registers a callback for entries with `register`, which returns the subscription.
pub fn report_to(
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    register: impl FnOnce(Box<dyn Fn(Entry) + Send>) -> Result<u64>,
) -> Result<u64> {
    let callback = function(callback)?;
    User::offer(user, free_fn, |user| register(reporter(callback, user.into())))
}

/// Passes entries to a callback. `user` may belong to other callbacks as well.
pub fn reporter(
    callback: unsafe extern "C" fn(*const bruit_entry, *mut c_void),
    user: Arc<User>,
) -> Box<dyn Fn(Entry) + Send> {
    Box::new(move |entry: Entry| {
        let _theirs = Running::a_callback();
        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
        unsafe { callback(entry.as_ptr(), user.data()) };
    })
}

static SHARED: Slab<Shared> = Slab::new(5, "data", "bruit_data_open()");

/// The collection behind a handle.
pub enum Shared {
    Gossiped(Collection),
    Log(EventLog),
    Agreed(Agreed),
    Cache(Cache),
}

impl Shared {
    pub(crate) async fn first_sync_task(&self) -> Result<()> {
        match self {
            Shared::Gossiped(collection) if !collection.is_readable() => collection.first_sync_task(None).await,
            Shared::Log(log) if !log.is_readable() => log.first_sync_task(None).await,
            _ => Ok(()),
        }
    }

    pub(crate) fn agreed(&self) -> Result<&Agreed> {
        match self {
            Shared::Agreed(keys) => Ok(keys),
            _ => {
                let text = "locks, elections, transactions and revisions need consensus: expected a BRUIT_DATA_AGREED collection";
                Err(Error::new(Code::Unsupported, text))
            }
        }
    }

    /// Converts the `copies` of a wait.
    pub(crate) fn copies(&self, copies: c_int) -> Result<Copies> {
        if let Shared::Cache(cache) = self {
            return Err(not_in_cache(cache, "replicas to wait for"));
        }
        if matches!(self, Shared::Agreed(_)) && copies != BRUIT_MAJORITY {
            return Err(invalid(format!("copies is {copies}: expected BRUIT_MAJORITY for BRUIT_DATA_AGREED")));
        }
        copies_of(copies)
    }

    /// For calls that logs, agreed keys and caches do not have.
    pub(crate) fn gossiped(&self, what: &str) -> Result<&Collection> {
        match self {
            Shared::Gossiped(collection) => Ok(collection),
            Shared::Log(_) => Err(unsupported(what)),
            Shared::Cache(cache) => Err(not_in_cache(cache, what)),
            Shared::Agreed(_) => {
                let text =
                    format!("BRUIT_DATA_AGREED has no {what}: expected another kind of collection; nothing changed");
                Err(Error::new(Code::Unsupported, text))
            }
        }
    }
}

/// Core refuses a forked child before it touches any lock.
pub(crate) fn shared_of(data: *const bruit_data) -> Result<Arc<Shared>> {
    SHARED.get(data.addr())
}

/// Calls `f` with a CRDT. For other kinds, fails with an error that names `what` they lack.
pub fn with_gossiped<T>(data: *const bruit_data, what: &str, f: impl FnOnce(&Collection) -> Result<T>) -> Result<T> {
    f(shared_of(data)?.gossiped(what)?)
}

/// Calls `f` with the agreed keys of a handle.
pub fn with_agreed<T>(data: *const bruit_data, f: impl FnOnce(&Agreed) -> Result<T>) -> Result<T> {
    f(shared_of(data)?.agreed()?)
}

/// Calls `f` with the collection behind a handle.
pub fn with_shared<T>(data: *const bruit_data, f: impl FnOnce(&Shared) -> Result<T>) -> Result<T> {
    f(&*shared_of(data)?)
}

/// Calls `f` with the event log of a handle.
pub fn with_log<T>(data: *const bruit_data, f: impl FnOnce(&EventLog) -> Result<T>) -> Result<T> {
    match &*shared_of(data)? {
        Shared::Log(log) => f(log),
        _ => {
            let text = "this operation needs an event log: expected a BRUIT_DATA_LOG collection";
            Err(Error::new(Code::Unsupported, text))
        }
    }
}

pub(crate) fn cache_of(data: *const bruit_data) -> Result<Cache> {
    match &*shared_of(data)? {
        Shared::Cache(cache) => Ok(cache.clone()),
        _ => Err(Error::new(Code::Unsupported, "this operation needs a cache: expected a BRUIT_DATA_CACHE collection")),
    }
}

/// The error for a function of another kind, which provides `what`.
pub(crate) fn not_in_cache(cache: &Cache, what: &str) -> Error {
    let remedy = "expected another kind of collection, or a bruit_cache_*() function; nothing changed";
    Error::new(Code::Unsupported, format!("cache {:?} does not support this function ({what}): {remedy}", cache.name()))
}

/// As with other kinds, a forked child is refused, and a stopped node is no error.
fn close_cache(cache: &Cache) -> Result<()> {
    cache.close();
    cache.stats().err().filter(|error| error.code == Code::Forked).map_or(Ok(()), Err)
}

pub(crate) fn close(token: usize) -> Result<()> {
    let closed = match &*SHARED.get(token)? {
        Shared::Gossiped(collection) => collection.close(),
        Shared::Log(log) => log.close(),
        Shared::Agreed(keys) => keys.close(),
        Shared::Cache(cache) => close_cache(cache),
    };
    let flushed = crate::error::unless_refused(closed)?;
    SHARED.remove(token)?;
    flushed
}

pub(crate) fn new_handle(shared: Shared) -> Result<*mut bruit_data> {
    SHARED.insert(Arc::new(shared)).map(std::ptr::without_provenance_mut)
}

/// A copy of the arguments of an open.
pub(crate) struct Opening {
    pub node: Node,
    kind: u32,
    name: String,
    settings: Option<Settings>,
    store: Option<Arc<dyn Store>>,
}

impl Opening {
    pub fn new(node: Node, kind: u32, name: &str, config: *const bruit_config) -> Result<Opening> {
        let settings = if config.is_null() { None } else { Some(settings_of(config)?) };
        if ![BRUIT_DATA_LOG, BRUIT_DATA_AGREED, BRUIT_DATA_CACHE].contains(&kind) {
            kind_of(kind)?;
        }
        Ok(Opening { node, kind, name: name.into(), settings, store: None })
    }

    pub fn in_store(self, store: Arc<dyn Store>) -> Opening {
        Opening { store: Some(store), ..self }
    }

    pub fn open(self) -> Result<Shared> {
        let shared = self.begin()?;
        block_on(shared.first_sync_task())?;
        Ok(shared)
    }

    /// The part that waits for the disk. [`Shared::first_sync_task`] must follow.
    pub fn begin(self) -> Result<Shared> {
        let Opening { node, kind, name, settings, store } = self;
        let (options, rules) = settings.map(|settings| (settings.config, settings.rules)).unzip();
        Ok(match kind {
            BRUIT_DATA_LOG => {
                Shared::Log(node.begin_log(&name, rules.unwrap_or_default(), options.as_deref(), store)?)
            }
            BRUIT_DATA_AGREED => Shared::Agreed(Agreed::open(node, &name, options.as_deref())?),
            BRUIT_DATA_CACHE => Shared::Cache(node.cache_with(&name, options.as_deref())?),
            _ => Shared::Gossiped(node.begin_collection(kind_of(kind)?, &name, options.as_deref())?),
        })
    }
}

fn kind_of(kind: u32) -> Result<CollectionKind> {
    match kind {
        BRUIT_DATA_MAP => Ok(CollectionKind::Map),
        BRUIT_DATA_SET => Ok(CollectionKind::Set),
        BRUIT_DATA_COUNTER => Ok(CollectionKind::Counter),
        BRUIT_DATA_TEXT => Ok(CollectionKind::Text),
        _ => Err(invalid(format!(
            "kind is {kind}: expected BRUIT_DATA_MAP, _SET, _COUNTER, _LOG, _AGREED, _TEXT or _CACHE"
        ))),
    }
}

fn copies_of(copies: c_int) -> Result<Copies> {
    match copies {
        BRUIT_MAJORITY => Ok(Copies::Majority),
        BRUIT_ALL => Ok(Copies::All),
        _ => usize::try_from(copies)
            .map(Copies::Others)
            .map_err(|_| invalid(format!("copies is {copies}: expected 0 or more, BRUIT_MAJORITY or BRUIT_ALL"))),
    }
}

/// Converts a batch, naming the first invalid write. The results borrow from the caller's memory, not from the copy
/// that `f` receives.
pub(crate) fn convert<T>(
    writes: &FilledArray<'_, bruit_write>,
    f: impl Fn(&bruit_write) -> Result<T>,
) -> Result<Vec<T>> {
    let name = |n: usize, e: Error| Error { text: format!("writes[{n}]: {}", e.text), ..e };
    let of = |n: usize| f(&writes.get(n)?).map_err(|e| if writes.len() == 1 { e } else { name(n, e) });
    (0..writes.len()).map(of).collect()
}

/// # Safety
/// The pointers in `write` are NULL or point to strings or bytes that are not modified during `'a`.
pub(crate) unsafe fn agreed_write_of<'a>(write: &bruit_write) -> Result<AgreedWrite<'a>> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    // Released programs can rely on bruit_data_write() rejecting a TTL.
    if ttl_ms != 0 || flags & BRUIT_WRITE_EPHEMERAL != 0 {
        return Err(invalid("ttl_ms or BRUIT_WRITE_EPHEMERAL is set: expected neither, or use bruit_data_transact()"));
    }
    check_flags!(flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_IF)?;
    // SAFETY: as promised.
    let (key, value) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    let (deletes, is_conditional) = (flags & BRUIT_WRITE_DELETE != 0, flags & BRUIT_WRITE_IF != 0);
    // Reject fields that would be ignored: they indicate a caller's bug.
    if number != 0 {
        return Err(invalid(format!("number is {number}: expected 0, because agreed keys are not counters")));
    }
    if deletes && !value.is_empty() {
        return Err(invalid(format!("len is {}: expected 0, because this write deletes the key", value.len())));
    }
    if version != 0 && !is_conditional {
        return Err(invalid(format!("version is {version}: expected 0, unless flags includes BRUIT_WRITE_IF")));
    }
    Ok(AgreedWrite::new(key, (!deletes).then_some(value)).if_version(is_conditional.then_some(version)))
}

/// # Safety
/// As for `agreed_write_of`.
pub(crate) unsafe fn write_of<'a>(kind: CollectionKind, write: &bruit_write) -> Result<Write<'a>> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    if flags & BRUIT_WRITE_IF != 0 {
        let text = "BRUIT_WRITE_IF needs consensus: expected a BRUIT_DATA_AGREED collection, or BRUIT_WRITE_IF_LOCAL";
        return Err(Error::new(Code::Unsupported, text));
    }
    check_flags!(
        flags,
        BRUIT_WRITE_DELETE | BRUIT_WRITE_PREFIX | BRUIT_WRITE_IF_LOCAL | BRUIT_WRITE_EPHEMERAL | BRUIT_WRITE_CLEAR
    )?;
    // SAFETY: as promised.
    let (key, value) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    let operation = match kind {
        _ if flags & BRUIT_WRITE_PREFIX != 0 => {
            if flags & BRUIT_WRITE_DELETE == 0 {
                return Err(invalid("flags has BRUIT_WRITE_PREFIX: expected BRUIT_WRITE_DELETE as well"));
            }
            Operation::DeleteAll
        }
        _ if flags & BRUIT_WRITE_CLEAR != 0 => {
            if flags & BRUIT_WRITE_DELETE == 0 {
                return Err(invalid("flags has BRUIT_WRITE_CLEAR: expected BRUIT_WRITE_DELETE as well"));
            }
            Operation::Clear
        }
        _ if flags & BRUIT_WRITE_DELETE != 0 => Operation::Delete,
        CollectionKind::Set if value.is_empty() => Operation::Insert,
        CollectionKind::Counter if value.is_empty() => Operation::Add(number),
        _ => Operation::Put(value),
    };
    // Reject fields that would be ignored: they indicate a caller's bug.
    if number != 0 && !matches!(operation, Operation::Add(_)) {
        return Err(invalid(format!("number is {number}: expected 0, because this write is not a counter increment")));
    }
    if !value.is_empty() && flags & BRUIT_WRITE_DELETE != 0 {
        return Err(invalid(format!("len is {}: expected 0, because this write deletes the key", value.len())));
    }
    let is_conditional = flags & BRUIT_WRITE_IF_LOCAL != 0;
    if version != 0 && !is_conditional {
        return Err(invalid(format!("version is {version}: expected 0, unless flags includes BRUIT_WRITE_IF_LOCAL")));
    }
    let mut converted = Write::new(key, operation);
    converted.life = (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms));
    converted.if_version = is_conditional.then_some(version);
    converted.is_ephemeral = flags & BRUIT_WRITE_EPHEMERAL != 0;
    Ok(converted)
}

/// The topic and payload of an event to append.
///
/// # Safety
/// As for `agreed_write_of`.
pub(crate) unsafe fn event_of<'a>(write: &bruit_write) -> Result<(&'a str, &'a [u8])> {
    let &bruit_write { flags, number, version, ttl_ms, .. } = write;
    check_flags!(flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_IF | BRUIT_WRITE_IF_LOCAL)?;
    if flags != 0 {
        return Err(unsupported("keys to delete or to compare: expected flags of 0"));
    }
    // Reject fields that would be ignored: they indicate a caller's bug.
    if number != 0 || version != 0 || ttl_ms != 0 {
        let text = format!(
            "number is {number}, version is {version}, ttl_ms is {ttl_ms}: expected 0, because events support none"
        );
        return Err(invalid(text));
    }
    // SAFETY: as promised.
    let (topic, data) =
        unsafe { (bytes_or_text("key", write.key, write.key_len)?, bytes_or_text("value", write.value, write.len)?) };
    Ok((topic_text(topic)?, data))
}
