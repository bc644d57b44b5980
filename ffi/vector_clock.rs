//! Vector clocks for the application's own data. A clock is a string, so it needs no handle and can be sent or stored
//! as is.

use std::ffi::{c_char, c_int};

use bruit_core::error::Result;
use bruit_core::vector_clock::{Causality, VectorClock};

use crate::convert::{Out, put_text, text};
use crate::error::guard;
use crate::event_log::{BRUIT_AFTER, BRUIT_BEFORE, BRUIT_CONCURRENT, BRUIT_SAME};

/// Compares two vector clocks by causality (happened-before).
///
///     char mine[1024] = "", theirs[1024] = "";
///     bruit_clock_increment(mine, "a", mine, sizeof mine, NULL);
///     bruit_clock_merge(theirs, mine, theirs, sizeof theirs, NULL);
///     bruit_clock_increment(theirs, "b", theirs, sizeof theirs, NULL);
///     if (bruit_clock_compare(mine, theirs) == BRUIT_BEFORE)
///         puts("they have seen all our events");
///
/// \return one of:
///         - BRUIT_BEFORE: `other` has every event of `clock`, and more.
///         - BRUIT_AFTER: the reverse.
///         - BRUIT_SAME: the clocks are equal.
///         - BRUIT_CONCURRENT: each has an event that the other lacks.
///         - BRUIT_E_INVALID: an argument is not a vector clock.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_clock_compare(clock: *const c_char, other: *const c_char) -> c_int {
    guard(|| {
        // SAFETY: NULL or strings, as the caller promises.
        let (clock, other) = unsafe { (read("clock", clock)?, read("other", other)?) };
        Ok(match clock.compare(&other) {
            Causality::Before => BRUIT_BEFORE,
            Causality::After => BRUIT_AFTER,
            Causality::Concurrent => BRUIT_CONCURRENT,
            Causality::Equal => BRUIT_SAME,
        })
    })
}

/// Merges two vector clocks by taking the maximum for each participant. On error, `buf` is untouched.
///
/// \param buf, cap, len a string buffer for the result. `buf` may alias either input.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or BRUIT_E_INVALID if an argument is not a vector clock.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_clock_merge(
    clock: *const c_char,
    other: *const c_char,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or strings, as the caller promises.
        let (mut clock, other) = unsafe { (read("clock", clock)?, read("other", other)?) };
        clock.merge(&other);
        // SAFETY: NULL or `cap` bytes, and NULL or valid, as the caller promises.
        unsafe { put_text(&clock.to_string(), buf, cap, len) }
    })
}

/// Increments a participant's count in a vector clock. On error, `buf` is untouched.
///
/// \param name 1 to 255 bytes, without control characters.
/// \param buf, cap, len as for bruit_clock_merge().
/// \return BRUIT_OK, BRUIT_E_BUFFER, or:
///         - BRUIT_E_INVALID: `clock` is not a vector clock, or `name` is malformed.
///         - BRUIT_E_LIMIT: the count has reached 2^62.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_clock_increment(
    clock: *const c_char,
    name: *const c_char,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or strings, as the caller promises.
        let (mut clock, name) = unsafe { (read("clock", clock)?, text("name", name)?) };
        clock.increment(name)?;
        // SAFETY: NULL or `cap` bytes, and NULL or valid, as the caller promises.
        unsafe { put_text(&clock.to_string(), buf, cap, len) }
    })
}

/// Gets a participant's count from a vector clock.
///
/// \param count receives the count, which is 0 for an unknown name.
/// \return BRUIT_OK, or BRUIT_E_INVALID if `clock` is not a vector clock.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_clock_get(clock: *const c_char, name: *const c_char, count: *mut u64) -> c_int {
    guard(|| {
        // SAFETY: NULL or strings, and NULL or valid, as the caller promises.
        let (clock, name, count) = unsafe { (read("clock", clock)?, text("name", name)?, Out::new("count", count)?) };
        count.put(clock.get(name));
        Ok(0)
    })
}

/// # Safety
/// `clock` is NULL or a text.
unsafe fn read(what: &str, clock: *const c_char) -> Result<VectorClock> {
    // SAFETY: as promised.
    let text = unsafe { text(what, clock) }?;
    if text.is_empty() { Ok(VectorClock::new()) } else { text.parse() }
}
