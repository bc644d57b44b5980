//! Transactions, linearizable reads and watches from a revision, on agreed keys.

use std::ffi::{c_int, c_void};
use std::time::Duration;

use bruit_core::error::{Error, Result};
use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{AgreedKeys, AgreedWrite, Compare, Lifetime, Transaction};

use crate::callback::bruit_free_fn;
use crate::convert::{Out, bytes_or_text, check_flags, invalid, nonzero_wait, wait};
use crate::data::{
    BRUIT_WRITE_DELETE, BRUIT_WRITE_EPHEMERAL, BRUIT_WRITE_IF, agreed_write_of, bruit_data, bruit_entry_fn,
    bruit_write, convert, report_to, with_agreed,
};
use crate::entry::bruit_entry;
use crate::error::guard;
use crate::sized_structs::{Filled, FilledArray, up_to};

/// bruit_condition.kind: compare the key's version with `version`. A key with neither a value nor a holder has
/// version 0.
pub const BRUIT_WHEN_VERSION: u32 = 1;
/// Compare the key's value with `value`, bytewise. A missing value is less than any value, including "".
pub const BRUIT_WHEN_VALUE: u32 = 2;
/// The key has no value or, with BRUIT_NOT_EQUAL, has one.
pub const BRUIT_WHEN_ABSENT: u32 = 3;
/// The lock or leadership on the key is still held with the fencing token in `version`.
pub const BRUIT_WHEN_HELD: u32 = 4;

/// bruit_condition.compare: the key's version or value equals the given one.
pub const BRUIT_EQUAL: u32 = 0;
/// It differs from the given one.
pub const BRUIT_NOT_EQUAL: u32 = 1;
/// It is less than the given one.
pub const BRUIT_LESS: u32 = 2;
/// It is at most the given one.
pub const BRUIT_LESS_OR_EQUAL: u32 = 3;
/// It is greater than the given one.
pub const BRUIT_GREATER: u32 = 4;
/// It is at least the given one.
pub const BRUIT_GREATER_OR_EQUAL: u32 = 5;

/// One condition of bruit_data_transact(). Zero-initialize it, then set `size` and the fields that its kind uses.
#[repr(C)]
pub struct bruit_condition {
    /// sizeof(bruit_condition).
    pub size: u32,
    /// One of BRUIT_WHEN_*.
    pub kind: u32,
    /// BRUIT_EQUAL or another comparison. Must be 0 for BRUIT_WHEN_HELD.
    pub compare: u32,
    /// Must be 0.
    pub reserved: u32,
    /// The version or the fencing token.
    pub version: u64,
    /// The key to test.
    pub key: *const c_void,
    /// For BRUIT_WHEN_VALUE, the value to compare with.
    pub value: *const c_void,
    /// The length of `key` in bytes, or BRUIT_TEXT.
    pub key_len: usize,
    /// The length of `value` in bytes, or BRUIT_TEXT.
    pub len: usize,
    /// For BRUIT_WHEN_HELD, the collection of the lock, or NULL for that of the transaction.
    pub data: *const bruit_data,
}

// SAFETY: integers and pointers, the size first.
unsafe impl Filled for bruit_condition {
    const NAME: &'static str = "bruit_condition";
    const LEAST: usize = up_to!(bruit_condition, data);
}

/// Applies writes atomically if all conditions hold when the voters commit them. This example writes only while a lock
/// is held, so a paused holder cannot overwrite its successor's work:
///
///     bruit_condition held = {0};
///     held.size = sizeof held;
///     held.kind = BRUIT_WHEN_HELD;
///     held.key = "nightly", held.key_len = BRUIT_TEXT;
///     held.version = fence;
///     rc = bruit_data_transact(jobs, &held, 1, &write, 1, 5000, NULL);
///
/// \param conditions may be NULL if `condition_count` is 0.
/// \param writes as for bruit_data_write(). A put may also have either `ttl_ms` or BRUIT_WRITE_EPHEMERAL, which apply
///         until the key is written again.
/// \param timeout_ms 0 submits the transaction without waiting for its outcome, and sets `revision` to 0.
/// \param revision receives the revision of the last write, which is that key's new version. May be NULL.
/// \return BRUIT_OK, the errors of bruit_data_write(), or one of these, after which nothing was written:
///         - BRUIT_E_CHANGED: a comparison is false.
///         - BRUIT_E_LOST: the grant of a BRUIT_WHEN_HELD condition has ended.
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind, or a voter runs a release without conditions,
///           TTLs and ephemeral keys.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_transact(
    data: *mut bruit_data,
    conditions: *const bruit_condition,
    condition_count: usize,
    writes: *const bruit_write,
    count: usize,
    timeout_ms: c_int,
    revision: *mut u64,
) -> c_int {
    guard(|| {
        with_agreed(data, |agreed| {
            // SAFETY: NULL or that many elements, and NULL or valid, as the caller promises.
            let (transaction, revision) = unsafe {
                (transaction_of(&agreed.keys, (conditions, condition_count), (writes, count))?, Out::optional(revision))
            };
            revision.put(agreed.keys.transact(transaction, wait(timeout_ms)?)?);
            Ok(0)
        })
    })
}

/// Like bruit_data_get(), but linearizable: it asks the voters, and sees every change committed before the call. For
/// a lock, BRUIT_IS_HELD and `member` tell whether it is held, and by whom.
///
/// \param timeout_ms must not be 0.
/// \return 1 if the key exists, 0 if not (`out` is untouched), or:
///         - BRUIT_E_NO_QUORUM, BRUIT_E_TIMEOUT: the voters did not respond in time.
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
///         - BRUIT_E_STATE: the node is not running.
///         - BRUIT_E_CANCELED: the node stopped or the handle was closed during the call.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_get_consistent(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::optional(out)) };
        let found = with_agreed(data, |keys| block_on(keys.get_consistent_task(key, nonzero_wait(timeout_ms)?)))?;
        Ok(found.map(|entry| out.put_with(|| entry.give())).is_some().into())
    })
}

/// Reads the current revision of the voters' store, linearizably. Revisions increase with each change to any agreed
/// collection, and are not consecutive. A key's version is the revision of its last change.
///
/// \param timeout_ms must not be 0.
/// \return BRUIT_OK, the errors of bruit_data_get_consistent(), or BRUIT_E_UNSUPPORTED if a voter runs a release
///         without revisions.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_revision(data: *const bruit_data, timeout_ms: c_int, revision: *mut u64) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let revision = unsafe { Out::new("revision", revision) }?;
        revision.put(with_agreed(data, |keys| block_on(keys.revision_task(nonzero_wait(timeout_ms)?)))?);
        Ok(0)
    })
}

/// Tells whether the local replica and the watches and elections of agreed keys may be out of date: no majority of the
/// voters has answered for a lease, or the replica has not caught up yet. The call is local.
///
/// \return 1 if so, 0 if not, or:
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_is_stale(data: *const bruit_data) -> c_int {
    guard(|| with_agreed(data, |agreed| agreed.keys.is_stale()).map(c_int::from))
}

/// Reports every put (BRUIT_ENTRY_PUT) and every deletion or expiry (BRUIT_ENTRY_GONE) after a revision, in order, with
/// its revision in `version`. Unlike bruit_data_on_entry(), it coalesces nothing, and reports neither the existing
/// keys, BRUIT_ENTRY_READY nor locks. BRUIT_IS_LAST marks the end of each transaction.
///
/// BRUIT_ENTRY_GAP means that the voters have compacted (option "quorum_history") or lost changes up to the revision in
/// `version`, after which the watch continues. Read the keys again, with bruit_data_wait() and bruit_data_list().
/// BRUIT_ENTRY_FAILED ends the watch, for example because a voter runs a release that keeps no history.
/// With "edition" 2, BRUIT_ENTRY_STALE reports an outage, and BRUIT_ENTRY_READY its end.
///
/// \param prefix, prefix_len, callback, user, free_fn, subscription as for bruit_data_on_entry().
/// \param revision a revision, or 0 for the beginning. To resume on any member, pass an entry's `position`; an
///         incomplete transaction is then repeated.
/// \return BRUIT_OK, or:
///         - BRUIT_E_TOO_BIG: the prefix is longer than a key can be.
///         - BRUIT_E_LIMIT: this node has too many such watches and linearizable reads in progress.
///         - BRUIT_E_UNSUPPORTED: the collection is of another kind.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_watch_since(
    data: *mut bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    revision: u64,
    callback: bruit_entry_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (prefix, subscription) =
            unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::optional(subscription)) };
        let watch = |report| with_agreed(data, |keys| keys.watch_since(prefix, revision, report));
        subscription.put(report_to(callback, user, free_fn, watch)?);
        Ok(0)
    })
}

/// # Safety
/// Each array is NULL or has that many elements, whose pointers are NULL or point to strings or bytes.
pub(crate) unsafe fn transaction_of(
    keys: &AgreedKeys,
    (conditions, condition_count): (*const bruit_condition, usize),
    (writes, count): (*const bruit_write, usize),
) -> Result<Transaction> {
    // SAFETY: as promised.
    let (conditions, writes) = unsafe {
        (FilledArray::new("conditions", conditions, condition_count)?, FilledArray::new("writes", writes, count)?)
    };
    let mut transaction = Transaction::new();
    for n in 0..conditions.len() {
        // SAFETY: as promised.
        let extended = unsafe { with_condition(transaction, keys, &conditions.get(n)?) };
        transaction = extended.map_err(|e| Error { text: format!("conditions[{n}]: {}", e.text), ..e })?;
    }
    // SAFETY: as promised.
    let writes = convert(&writes, |write| unsafe { write_with_lifetime(write) })?;
    Ok(writes.into_iter().fold(transaction, Transaction::write))
}

/// # Safety
/// The pointers in `condition` are NULL or point to strings or bytes.
unsafe fn with_condition(to: Transaction, keys: &AgreedKeys, condition: &bruit_condition) -> Result<Transaction> {
    let &bruit_condition { kind, compare, reserved, version, key, value, key_len, len, data, .. } = condition;
    // SAFETY: as promised.
    let (key, value) = unsafe { (bytes_or_text("key", key, key_len)?, bytes_or_text("value", value, len)?) };
    let extended = match kind {
        BRUIT_WHEN_VERSION => to.when_version(key, compare_of(compare)?, version),
        BRUIT_WHEN_VALUE => to.when_value(key, compare_of(compare)?, Some(value)),
        BRUIT_WHEN_ABSENT => to.when_value(key, compare_of(compare)?, None),
        BRUIT_WHEN_HELD if data.is_null() => to.while_granted(keys, key, version),
        BRUIT_WHEN_HELD => with_agreed(data, |locks| Ok(to.while_granted(&locks.keys, key, version)))?,
        _ => return Err(invalid(format!("kind is {kind}: expected BRUIT_WHEN_VERSION, _VALUE, _ABSENT or _HELD"))),
    };
    // Reject fields that would be ignored: they indicate a caller's bug.
    let ignored = [
        ("compare", compare != 0 && kind == BRUIT_WHEN_HELD),
        ("reserved", reserved != 0),
        ("version", version != 0 && matches!(kind, BRUIT_WHEN_VALUE | BRUIT_WHEN_ABSENT)),
        ("len", len != 0 && kind != BRUIT_WHEN_VALUE),
        ("data", !data.is_null() && kind != BRUIT_WHEN_HELD),
    ];
    match ignored.iter().find(|(_, is_ignored)| *is_ignored) {
        Some((field, _)) => Err(invalid(format!("{field} is set: expected 0, because this kind does not use it"))),
        None => Ok(extended),
    }
}

fn compare_of(compare: u32) -> Result<Compare> {
    match compare {
        BRUIT_EQUAL => Ok(Compare::Equal),
        BRUIT_NOT_EQUAL => Ok(Compare::NotEqual),
        BRUIT_LESS => Ok(Compare::Less),
        BRUIT_LESS_OR_EQUAL => Ok(Compare::LessOrEqual),
        BRUIT_GREATER => Ok(Compare::Greater),
        BRUIT_GREATER_OR_EQUAL => Ok(Compare::GreaterOrEqual),
        _ => Err(invalid(format!("compare is {compare}: expected BRUIT_EQUAL or another comparison"))),
    }
}

/// # Safety
/// As for `agreed_write_of`.
unsafe fn write_with_lifetime<'a>(write: &bruit_write) -> Result<AgreedWrite<'a>> {
    if write.flags & crate::data::BRUIT_WRITE_PREFIX != 0 {
        return Err(invalid(
            "flags has BRUIT_WRITE_PREFIX: expected single keys, because agreed keys cannot be deleted by prefix",
        ));
    }
    if (write.ttl_ms as i64).is_negative() {
        return Err(invalid(format!("ttl_ms is {}: expected 0 or more", write.ttl_ms as i64)));
    }
    check_flags!(write.flags, BRUIT_WRITE_DELETE | BRUIT_WRITE_IF | BRUIT_WRITE_EPHEMERAL)?;
    let lifetime = match (write.flags & BRUIT_WRITE_EPHEMERAL != 0, write.ttl_ms) {
        (false, 0) => Lifetime::Forever,
        (false, ms) => Lifetime::Ttl(Duration::from_millis(ms)),
        (true, 0) => Lifetime::Ephemeral,
        (true, ms) => return Err(invalid(format!("ttl_ms is {ms}: expected 0 with BRUIT_WRITE_EPHEMERAL"))),
    };
    let plain = bruit_write { flags: write.flags & !BRUIT_WRITE_EPHEMERAL, ttl_ms: 0, ..*write };
    // SAFETY: as promised.
    Ok(unsafe { agreed_write_of(&plain) }?.lifetime(lifetime))
}
