//! The calls that report to a completion callback instead of blocking. Each runs the same task as its blocking form.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::{Arc, OnceLock};

use bruit_core::error::Result;
use bruit_core::runtime::{Completion, Copies, Done, DoneFn, EventLog, StoredFn, Wait};
use zeroize::Zeroizing;

use crate::callback::{User, bruit_free_fn};
use crate::claim::list;
use crate::convert::{bytes, bytes_or_text, check_flags, function, nonzero_wait, text, texts, wait};
use crate::data::{
    Shared, agreed_write_of, bruit_data, bruit_write, convert, event_of, not_in_cache, shared_of, with_log, write_of,
};
use crate::entry::{Entry, bruit_entry};
use crate::error::{BRUIT_OK, Running, guard, remember};
use crate::exchange::{exchange_task, no_exchanges};
use crate::keys::{bruit_keys, scope};
use crate::message::{BRUIT_LOOPBACK, BRUIT_ORDERED, to_all, topic_of};
use crate::node::{bruit_node, node_of};
use crate::sized_structs::FilledArray;
use crate::transaction::{bruit_condition, transaction_of};

/// Receives the outcome of a call whose name ends in _async. `status` is BRUIT_OK or an error of the blocking form,
/// which bruit_last_error() describes during the callback. `result` is 0 after an error, and unless the call says
/// otherwise.
///
/// If the call returns BRUIT_OK, the callback runs exactly once, and then `free_fn`. It is dispatched like any other
/// callback, never from inside the call, and the rules of bruit_event_fn apply. The dispatcher thread may run it
/// before the call has returned.
///
/// - bruit_data_close() ends the handle's claims, reads and waits with BRUIT_E_CANCELED. Agreed writes, releases and
///   handovers run to their end. It does not wait for any of these callbacks, so keep `user` valid until `free_fn`.
/// - Stopping or freeing the node runs the remaining callbacks, with BRUIT_E_CANCELED if the operation had not
///   finished. They run inside that call, also with "dispatch" = "manual", or else after the callback that is running
///   at the time, on its thread. After BRUIT_EVENT_FATAL, they run when you stop the node.
///
/// If the call returns an error, nothing was started, and neither function runs:
///
/// - BRUIT_E_INVALID: an argument is malformed. `timeout_ms` must be positive or -1; only a claim accepts 0.
/// - BRUIT_E_UNSUPPORTED: the collection is of another kind.
/// - BRUIT_E_STATE: the node has not started, or has stopped.
/// - BRUIT_E_LIMIT: 16,384 calls on this node already await their callbacks. For a close or a leave it is 32,768.
/// - BRUIT_E_IO: the thread that serves all such calls of a node cannot be started.
pub type bruit_done_fn = Option<unsafe extern "C" fn(status: c_int, result: u64, user: *mut c_void)>;

/// Like bruit_done_fn, for a read. `entry` is NULL after an error, or with BRUIT_OK if the key does not exist. It is
/// valid only during the call, unless you retain it with bruit_entry_ref().
pub type bruit_read_fn = Option<unsafe extern "C" fn(status: c_int, entry: *const bruit_entry, user: *mut c_void)>;

/// Like bruit_done_fn, for a report of keyrings. `keys` is NULL after an error. It is valid only during the call; do
/// not free it.
pub type bruit_keys_fn = Option<unsafe extern "C" fn(status: c_int, keys: *const bruit_keys, user: *mut c_void)>;

/// Like bruit_data_claim(), without blocking. The callback's `result` is the fencing token. If the lock is granted but
/// lost before the callback is dispatched, `status` is BRUIT_E_LOST.
///
///     void on_lock(int status, uint64_t fence, void *user) {
///         if (status == BRUIT_OK)
///             start_working(fence);
///     }
///
///     bruit_data_claim_async(jobs, "nightly", BRUIT_TEXT, 5000, on_lock, NULL, NULL);
///
/// \param timeout_ms 0 is a try-lock, as for bruit_data_claim().
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_claim_async(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    // SAFETY: both functions have the same contract.
    unsafe { bruit_data_claim_with_async(data, key, key_len, 1, 0, timeout_ms, callback, user, free_fn) }
}

/// Like bruit_data_claim_async(), with the `permits` and `priority` of bruit_data_claim_with().
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_claim_with_async(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    permits: u32,
    priority: u32,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?.to_vec();
        let completion = register(callback, user, free_fn, |done| {
            let (handle, key) = (shared.clone(), key.clone());
            let confirm = move |fence| handle.agreed()?.confirm(&key, fence);
            shared
                .agreed()?
                .node
                .completion(Box::new(move |granted: Result<u64>| done(granted.and_then(confirm))) as DoneFn)
        })?;
        run(completion, async move { shared.agreed()?.claim_task(&key, permits, priority, wait).await })
    })
}

/// Like bruit_data_release(), without blocking. This handle gives up the lock before the call returns, and the
/// callback runs once others can acquire it.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_release_async(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    fence: u64,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?.to_vec();
        let completion = register(callback, user, free_fn, |done| shared.agreed()?.node.completion(done))?;
        run(completion, async move { shared.agreed()?.release_task(&key, fence, wait).await.map(|()| 0) })
    })
}

/// Like bruit_data_hand_over(), without blocking. Until the transfer ends, bruit_data_release() returns BRUIT_E_BUSY.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_hand_over_async(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    fence: u64,
    member: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?.to_vec();
        // SAFETY: NULL or a string, as the caller promises.
        let member = unsafe { text("member", member) }?.to_owned();
        let completion = register(callback, user, free_fn, |done| shared.agreed()?.node.completion(done))?;
        run(completion, async move { shared.agreed()?.hand_over_task(&key, fence, &member, wait).await.map(|()| 0) })
    })
}

/// Like bruit_data_write(), and reports when the batch is committed or acknowledged. The callback's `result` is the
/// ticket, which for agreed keys is the new version of the last key. This is also the non-blocking way to put or
/// delete an agreed key.
///
/// A CRDT applies the batch locally before the call returns. A log stores it in the background, in call order and with
/// one fsync for many calls; the timeout begins after that. A later append, wait with a ticket of 0, close or leave
/// comes after it. The batch stays applied if the wait for acknowledgements fails.
///
/// \param copies as for bruit_data_wait(). BRUIT_DATA_AGREED requires BRUIT_MAJORITY.
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_write_async(
    data: *mut bruit_data,
    writes: *const bruit_write,
    count: usize,
    copies: c_int,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or `count` elements, as the caller promises.
        let (writes, copies) = (unsafe { FilledArray::new("writes", writes, count) }?, shared.copies(copies)?);
        let begin = || register(callback, user, free_fn, |done| completion_of(&shared, done));
        let (completion, written) = match &*shared {
            Shared::Gossiped(to) => {
                // SAFETY: their pointers are NULL, or that many bytes, or strings, as the caller promises.
                let writes = convert(&writes, |write| unsafe { write_of(to.kind(), write) })?;
                (begin()?, to.write_all(&writes))
            }
            Shared::Log(log) => {
                // SAFETY: as above.
                let events = convert(&writes, |write| unsafe { event_of(write) })?;
                log.append_start(None, &events, confirm(begin()?, log, copies, wait, |(ticket, _)| ticket));
                return Ok(BRUIT_OK);
            }
            Shared::Agreed(agreed) => {
                // SAFETY: as above.
                let writes = convert(&writes, |write| unsafe { agreed_write_of(write) })?;
                return run(begin()?, agreed.keys.owned_write_task(&writes, wait));
            }
            Shared::Cache(cache) => return Err(not_in_cache(cache, "atomic batches")),
        };
        run(completion, async move {
            let ticket = written?;
            wait_task(&shared, ticket, copies, wait).await.map(|()| ticket)
        })
    })
}

/// Like bruit_data_write_once(), without blocking, followed by a wait for `copies` as in bruit_data_wait(). The
/// callback's `result` is 1 if the events were appended, and 0 for a duplicate. It is ordered with other calls as
/// bruit_data_write_async() is, so they also wait until this member has caught up.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_write_once_async(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    writes: *const bruit_write,
    count: usize,
    copies: c_int,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (log, wait) = (with_log(data, |log| Ok(log.clone()))?, nonzero_wait(timeout_ms)?);
        let copies = shared_of(data)?.copies(copies)?;
        // SAFETY: each is NULL or valid, as the caller promises.
        let (key, writes) =
            unsafe { (bytes_or_text("key", key, key_len)?, FilledArray::new("writes", writes, count)?) };
        // SAFETY: so are the pointers in the writes.
        let events = convert(&writes, |write| unsafe { event_of(write) })?;
        let completion = register(callback, user, free_fn, |done| log.completion(done))?;
        log.append_start(
            Some(key),
            &events,
            confirm(completion, &log, copies, wait, |(_, is_duplicate)| (!is_duplicate).into()),
        );
        Ok(BRUIT_OK)
    })
}

/// Like bruit_data_purge(), without blocking. It is ordered like bruit_data_write_once_async(): it removes the events of
/// earlier calls, and none of later ones.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_purge_async(
    data: *mut bruit_data,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let log = with_log(data, |log| Ok(log.clone()))?;
        let completion = register(callback, user, free_fn, |done| log.completion(done))?;
        log.purge_start(confirm(completion, &log, Copies::Others(0), Wait::Forever, |_| 0));
        Ok(BRUIT_OK)
    })
}

/// Like bruit_data_wait(), without blocking: awaits acknowledgements or, with BRUIT_DATA_AGREED, a read barrier.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_wait_async(
    data: *mut bruit_data,
    ticket: u64,
    copies: c_int,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        let copies = shared.copies(copies)?;
        let completion = register(callback, user, free_fn, |done| completion_of(&shared, done))?;
        run(completion, async move { wait_task(&shared, ticket, copies, wait).await.map(|()| 0) })
    })
}

/// Like bruit_data_wait_durable(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_wait_durable_async(
    data: *mut bruit_data,
    ticket: u64,
    copies: c_int,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        let (collection, copies) = (shared.gossiped("separate durable wait")?.clone(), shared.copies(copies)?);
        let completion = register(callback, user, free_fn, |done| collection.completion(done))?;
        run(completion, async move { collection.wait_task(ticket, copies, true, wait).await.map(|()| 0) })
    })
}

/// Like bruit_data_exchange(), without blocking. The callback's `result` is bruit_exchange.received.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_exchange_async(
    data: *mut bruit_data,
    member: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, as the caller promises.
        let member = if member.is_null() { None } else { Some(unsafe { text("member", member) }?.to_owned()) };
        match &*shared {
            Shared::Agreed(_) => return Err(no_exchanges()),
            Shared::Cache(cache) => return Err(not_in_cache(cache, "replication")),
            Shared::Gossiped(_) | Shared::Log(_) => {}
        }
        let completion = register(callback, user, free_fn, |done| completion_of(&shared, done))?;
        run(completion, async move { Ok(exchange_task(&shared, member.as_deref(), wait).await?.received) })
    })
}

/// Like bruit_data_transact(), without blocking. The callback's `result` is the revision.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_transact_async(
    data: *mut bruit_data,
    conditions: *const bruit_condition,
    condition_count: usize,
    writes: *const bruit_write,
    count: usize,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        let keys = shared.agreed()?.keys.clone();
        // SAFETY: NULL or that many elements, as the caller promises.
        let transaction = unsafe { transaction_of(&keys, (conditions, condition_count), (writes, count)) }?;
        let completion = register(callback, user, free_fn, |done| shared.agreed()?.node.completion(done))?;
        run(completion, async move { keys.transact_task(transaction, wait).await })
    })
}

/// Like bruit_data_get_consistent(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_get_consistent_async(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    callback: bruit_read_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?.to_vec();
        let show = |found: &Option<Entry>| found.as_ref().map_or(ptr::null(), Entry::as_ptr);
        let (callback, node) = (function(callback)?, shared.agreed()?.node.clone());
        let read = async move { shared.agreed()?.get_consistent_task(&key, wait).await };
        run_lending(|done| node.completion(done), callback, user, free_fn, show, read)
    })
}

/// Like bruit_data_revision(), without blocking. The callback's `result` is the revision.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_revision_async(
    data: *const bruit_data,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (shared, wait) = (shared_of(data)?, nonzero_wait(timeout_ms)?);
        let completion = register(callback, user, free_fn, |done| shared.agreed()?.node.completion(done))?;
        run(completion, async move { shared.agreed()?.revision_task(wait).await })
    })
}

/// Like bruit_node_set_voters(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_set_voters_async(
    node: *mut bruit_node,
    names: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, as the caller promises.
        let names = unsafe { text("names", names) }?.to_owned();
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { node.set_voters_task(&list(&names), wait).await.map(|()| 0) })
    })
}

/// Like bruit_node_reset_voters(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_reset_voters_async(
    node: *mut bruit_node,
    names: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, as the caller promises.
        let names = unsafe { text("names", names) }?.to_owned();
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { node.reset_voters_task(&list(&names), wait).await.map(|()| 0) })
    })
}

/// Like bruit_node_join(), without blocking. The callback's `result` is the number of addresses that responded.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_join_async(
    node: *mut bruit_node,
    addresses: *const *const c_char,
    count: usize,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or `count` strings, as the caller promises.
        let contacts = unsafe { texts("addresses", addresses, count) }?;
        let contacts: Vec<String> = contacts.into_iter().map(String::from).collect();
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move {
            let contacts: Vec<&str> = contacts.iter().map(String::as_str).collect();
            node.join_task(&contacts, wait).await.map(|responded| responded as u64)
        })
    })
}

/// Like bruit_node_settled(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_settled_async(
    node: *mut bruit_node,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { node.settled_task(wait).await.map(|()| 0) })
    })
}

/// Like bruit_node_ping(), without blocking. The callback's `result` is the round-trip time in microseconds.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_ping_async(
    node: *mut bruit_node,
    member: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, as the caller promises.
        let member = unsafe { text("member", member) }?.to_owned();
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { Ok(node.ping_task(&member, wait).await?.as_micros() as u64) })
    })
}

/// Like bruit_node_sync(), without blocking. The callback's `result` is bruit_synced.learned.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_sync_async(
    node: *mut bruit_node,
    member: *const c_char,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, as the caller promises.
        let member = if member.is_null() { None } else { Some(unsafe { text("member", member) }?.to_owned()) };
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { Ok(node.sync_task(member.as_deref(), wait).await?.learned) })
    })
}

/// Like bruit_node_broadcast_wait(), without blocking. The callback's `result` is the number of listed members that did
/// not acknowledge the message, so 0 with BRUIT_OK means that all have it.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_broadcast_wait_async(
    node: *mut bruit_node,
    topic: *const c_char,
    data: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        // SAFETY: NULL or a string, NULL or `len` bytes, as the caller promises.
        let (topic, data) = unsafe { (topic_of(topic)?.to_owned(), bytes("data", data, len)?.to_vec()) };
        check_flags!(flags, BRUIT_LOOPBACK | BRUIT_ORDERED)?;
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move {
            let reach = node.broadcast_task(&topic, &data, to_all(flags), &[], wait).await?;
            Ok(reach.listed.saturating_sub(reach.reached) as u64)
        })
    })
}

/// Like bruit_keys_install(), without blocking. The callback's `result` counts the members that did not respond.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_install_async(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, scope) = (node_of(node)?, scope(flags, nonzero_wait(timeout_ms)?)?);
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let key = Zeroizing::new(unsafe { bytes("key", key, len) }?.to_vec());
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { Ok(node.install_key_task(&key, scope).await?.silent.len() as u64) })
    })
}

/// Like bruit_keys_use(), without blocking. The callback's `result` counts the members that did not respond.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_use_async(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, scope) = (node_of(node)?, scope(flags, nonzero_wait(timeout_ms)?)?);
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let key = Zeroizing::new(unsafe { bytes("key", key, len) }?.to_vec());
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { Ok(node.use_key_task(&key, scope).await?.silent.len() as u64) })
    })
}

/// Like bruit_keys_remove(), without blocking. The callback's `result` counts the members that did not respond.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_remove_async(
    node: *mut bruit_node,
    key: *const c_void,
    len: usize,
    flags: u32,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, scope) = (node_of(node)?, scope(flags, nonzero_wait(timeout_ms)?)?);
        // SAFETY: NULL or `len` bytes, as the caller promises.
        let key = Zeroizing::new(unsafe { bytes("key", key, len) }?.to_vec());
        let completion = register(callback, user, free_fn, |done| node.completion(done))?;
        run(completion, async move { Ok(node.remove_key_task(&key, scope).await?.silent.len() as u64) })
    })
}

/// Like bruit_keys_list(), without blocking.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_keys_list_async(
    node: *mut bruit_node,
    flags: u32,
    timeout_ms: c_int,
    callback: bruit_keys_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, scope) = (node_of(node)?, scope(flags, nonzero_wait(timeout_ms)?)?);
        let asking = node.clone();
        let list = async move { asking.keys_task(scope).await.map(bruit_keys::new) };
        run_lending(|done| node.completion(done), function(callback)?, user, free_fn, ptr::from_ref, list)
    })
}

/// Once this has succeeded the callback will run, so the call must not fail any more.
pub(crate) fn register<T>(
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    with: impl FnOnce(DoneFn) -> Result<T>,
) -> Result<T> {
    let callback = function(callback)?;
    User::offer(user, free_fn, |user| {
        with(Box::new(move |outcome| {
            let (status, result) = match outcome.inspect_err(remember) {
                Ok(result) => (BRUIT_OK, result),
                Err(error) => (error.code as c_int, 0),
            };
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            unsafe { callback(status, result, user.data()) };
        }))
    })
}

pub(crate) fn run(completion: Completion, task: impl Future<Output = Result<u64>> + Send + 'static) -> Result<c_int> {
    completion.run(Box::pin(task));
    Ok(BRUIT_OK)
}

/// Like `register` and `run`, for a callback that borrows the task's result through the pointer that `show` returns.
pub(crate) fn run_lending<T: Send + Sync + 'static, Shown: 'static>(
    with: impl FnOnce(DoneFn) -> Result<Completion>,
    callback: unsafe extern "C" fn(c_int, *const Shown, *mut c_void),
    user: *mut c_void,
    free_fn: bruit_free_fn,
    show: fn(&T) -> *const Shown,
    task: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<c_int> {
    let result = Arc::new(OnceLock::new());
    let lent = result.clone();
    let completion = User::offer(user, free_fn, |user| {
        with(Box::new(move |outcome| {
            let (status, shown) = match outcome.inspect_err(remember) {
                Ok(_) => (BRUIT_OK, show(lent.get().expect("set before the task succeeded"))),
                Err(error) => (error.code as c_int, ptr::null()),
            };
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            unsafe { callback(status, shown, user.data()) };
        }))
    })?;
    run(completion, async move {
        let _ = result.set(task.await?);
        Ok(0)
    })
}

/// What follows a log's change once it is stored: the wait for `copies`, and then the callback with the `result`.
fn confirm(
    completion: Completion,
    log: &EventLog,
    copies: Copies,
    wait: Wait,
    result: fn((u64, bool)) -> u64,
) -> StoredFn {
    let log = log.clone();
    Box::new(move |stored| {
        completion.run(Box::pin(async move {
            let stored = stored?;
            log.confirm_task(stored.0, copies, wait).await.map(|()| result(stored))
        }));
    })
}

pub(crate) fn completion_of(shared: &Shared, done: impl Into<Done>) -> Result<Completion> {
    match shared {
        Shared::Gossiped(collection) => collection.completion(done),
        Shared::Log(log) => log.completion(done),
        Shared::Agreed(keys) => keys.node.completion(done),
        Shared::Cache(cache) => cache.completion(done),
    }
}

async fn wait_task(shared: &Shared, ticket: u64, copies: Copies, wait: Wait) -> Result<()> {
    match shared {
        Shared::Gossiped(collection) => collection.wait_task(ticket, copies, false, wait).await,
        Shared::Log(log) => log.wait_task(ticket, copies, wait).await,
        Shared::Agreed(keys) => keys.refresh_task(wait).await,
        Shared::Cache(cache) => Err(not_in_cache(cache, "replicas to wait for")),
    }
}
