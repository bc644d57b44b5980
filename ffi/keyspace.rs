//! Paged scans, TTLs and durable waits of maps, sets and counters.

use std::ffi::{c_int, c_void};
use std::time::Duration;

use crate::convert::{Out, bytes_or_text, wait};
use crate::data::{bruit_data, shared_of};
use crate::entry::{Entry, bruit_entries};
use crate::error::guard;

/// Lists one page of the entries whose keys start with a prefix, in bytewise order. Its cost depends on `limit`, not on
/// the size of the collection. Pages are not one snapshot, but a key that exists throughout appears exactly once.
///
/// \param prefix, prefix_len as for bruit_data_list().
/// \param after the last key of the previous page, or NULL for the first page.
/// \param after_len the length of `after` in bytes, or BRUIT_TEXT.
/// \param limit the maximum number of entries. A shorter page is the last.
/// \param out receives the entries. Free them with bruit_entries_free().
/// \return BRUIT_OK, or BRUIT_E_UNSUPPORTED for a text, a log or BRUIT_DATA_AGREED.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_scan(
    data: *const bruit_data,
    prefix: *const c_void,
    prefix_len: usize,
    after: *const c_void,
    after_len: usize,
    limit: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (prefix, out) = unsafe { (bytes_or_text("prefix", prefix, prefix_len)?, Out::new("out", out)?) };
        // SAFETY: that many bytes, or a string, as the caller promises.
        let after = (!after.is_null()).then(|| unsafe { bytes_or_text("after", after, after_len) }).transpose()?;
        let page = shared.gossiped("pages")?.scan(prefix, after, limit)?;
        out.put(bruit_entries::give(page.iter().map(|entry| Entry::put(&entry.view())).collect()));
        Ok(0)
    })
}

/// Like bruit_data_scan(), for the keys from `first` up to `end`. For the next page, append a zero byte to the last key.
///
/// \param end the first key that is not wanted, or NULL for no end.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_range(
    data: *const bruit_data,
    first: *const c_void,
    first_len: usize,
    end: *const c_void,
    end_len: usize,
    limit: usize,
    out: *mut *mut bruit_entries,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (first, out) = unsafe { (bytes_or_text("first", first, first_len)?, Out::new("out", out)?) };
        // SAFETY: that many bytes, or a string, as the caller promises.
        let end = (!end.is_null()).then(|| unsafe { bytes_or_text("end", end, end_len) }).transpose()?;
        let page = shared.gossiped("ranges")?.range(first, end, limit)?;
        out.put(bruit_entries::give(page.iter().map(|entry| Entry::put(&entry.view())).collect()));
        Ok(0)
    })
}

/// Like bruit_data_wait(), but counts only members that have fsynced the write, and also waits for this node's own fsync
/// if it has a "data_dir". A `copies` of 0 waits for that alone.
///
/// \return as for bruit_data_wait(), or:
///         - BRUIT_E_STATE: `copies` is 0, and this node has no "data_dir".
///         - BRUIT_E_UNSUPPORTED: a log or BRUIT_DATA_AGREED, whose stored copies are always fsynced first.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_wait_durable(
    data: *mut bruit_data,
    ticket: u64,
    copies: c_int,
    timeout_ms: c_int,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        shared
            .gossiped("separate durable wait")?
            .wait_durable(ticket, shared.copies(copies)?, wait(timeout_ms)?)
            .map(|()| 0)
    })
}

/// Gets the time until a map value or set element expires.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param ttl_ms receives the time, rounded up, or 0 if the value never expires.
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: the local replica does not have the key.
///         - BRUIT_E_UNSUPPORTED: the collection is neither a map nor a set.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_ttl(
    data: *const bruit_data,
    key: *const c_void,
    key_len: usize,
    ttl_ms: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and NULL or valid, as the caller promises.
        let (key, out) = unsafe { (bytes_or_text("key", key, key_len)?, Out::new("ttl_ms", ttl_ms)?) };
        let left = shared.gossiped("readable TTLs")?.ttl(key)?;
        out.put(left.map_or(0, |left| left.as_nanos().div_ceil(1_000_000) as u64));
        Ok(0)
    })
}

/// Replaces the TTL of a map value or set element. It writes the current value again, so it competes with concurrent
/// writes like any other.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param ttl_ms the new TTL. 0 never expires.
/// \return as for bruit_data_ttl() and bruit_data_put().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_touch(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    ttl_ms: u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let key = unsafe { bytes_or_text("key", key, key_len) }?;
        shared.gossiped("renewable TTLs")?.touch(key, (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms))).map(|_| 0)
    })
}
