//! Hybrid logical clocks for the application's own data. A clock is an integer that the caller owns, so it needs no
//! handle.

use std::ffi::c_int;

use bruit_core::runtime::HybridClock;

use crate::convert::{Out, invalid};
use crate::error::guard;

/// Generates a hybrid logical clock (HLC) timestamp, to order events across members.
///
/// A timestamp stays close to wall-clock time and exceeds every timestamp that its clock has issued or seen. A reply
/// therefore sorts after its request, despite clock skew. Different members can issue equal timestamps; break ties
/// by name. `stamp >> 16` is Unix time in milliseconds.
///
///     static uint64_t clock;
///     uint64_t stamp;
///     bruit_clock_stamp(&clock, 0, &stamp); // attach it to your message
///
/// \param clock the clock's state: initialize it to 0; it then holds the last timestamp. Threads may share it.
/// \param seen a timestamp received from another member, or 0. The result exceeds it.
/// \param stamp receives the timestamp.
/// \return BRUIT_OK, or BRUIT_E_INVALID if `seen` is more than a minute ahead of this machine's clock. On error,
///         nothing changes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_clock_stamp(clock: *mut u64, seen: u64, stamp: *mut u64) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let stamp = unsafe { Out::new("stamp", stamp) }?;
        if clock.is_null() {
            return Err(invalid("clock is NULL: expected a pointer to a uint64_t initialized to 0"));
        }
        // SAFETY: a HybridClock is an atomic u64, and all threads change this one by this function.
        let clock = unsafe { &*clock.cast::<HybridClock>() };
        stamp.put(clock.stamp(seen)?);
        Ok(0)
    })
}
