//! Rate limits on sliding-window counters.

use std::ffi::{c_int, c_void};

use crate::convert::{Out, bytes_or_text};
use crate::data::{bruit_data, shared_of};
use crate::error::guard;

/// Adds `cost` to a key of a counter with a window, unless its count would exceed `limit`. The decision is local and atomic
/// on this node, so members can together exceed the limit by the additions in flight.
///
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param remaining receives how much more the limit admits now.
/// \param retry_after_ms receives the time until the request fits, rounded up: 0 if it was admitted, and UINT64_MAX if
///        `cost` exceeds `limit`.
/// \return 1 if the request was admitted, 0 if it was refused, or:
///         - BRUIT_E_UNSUPPORTED: the collection is not a counter with a window.
///         - the errors of bruit_data_add().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_acquire(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    cost: u32,
    limit: u64,
    remaining: *mut u64,
    retry_after_ms: *mut u64,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, and twice NULL or valid, as the caller promises.
        let (key, remaining, retry_after_ms) = unsafe {
            (
                bytes_or_text("key", key, key_len)?,
                Out::new("remaining", remaining)?,
                Out::new("retry_after_ms", retry_after_ms)?,
            )
        };
        let verdict = shared.gossiped("rate limits")?.acquire(key, cost, limit)?;
        remaining.put(verdict.remaining);
        retry_after_ms.put(verdict.retry_after.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX));
        Ok(verdict.allowed.into())
    })
}
