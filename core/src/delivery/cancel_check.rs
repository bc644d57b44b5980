//! Lets a host cancel the calls that block one of its threads. They sleep in slices, and poll the thread's check in
//! between.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bruit_os::clock;
use bruit_os::standby::allowing_signals;
use bruit_proto::error::{Code, Error, Result};

/// Chosen: a user does not notice the delay, and the wake-ups cost next to nothing.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    static CHECK: Cell<Option<fn() -> bool>> = const { Cell::new(None) };
}

/// Sets the calling thread's cancel check: once it returns true, a blocked call on this thread fails with `E_CANCELED`.
pub fn set_cancel_check(check: Option<fn() -> bool>) {
    CHECK.set(check);
}

/// Runs the cancel check before a sleep, and returns when that sleep must end: at the deadline, or for the next check.
#[inline]
pub(crate) fn next_check(deadline: Option<Instant>) -> Result<Option<Instant>> {
    let Some(is_canceled) = CHECK.get() else { return Ok(deadline) };
    let now = clock::instant();
    if deadline.is_none_or(|at| now < at) && allowing_signals(is_canceled) {
        let text = "the thread's cancel check has ended the wait; as after a timeout, a write or a request may still take effect";
        return Err(Error::new(Code::Canceled, text));
    }
    Ok(Some(deadline.into_iter().fold(now + CHECK_INTERVAL, Instant::min)))
}

/// Calls `sleep` with the deadline, or repeatedly with earlier ones if the thread has a cancel check. `sleep` returns
/// `None` if its deadline has passed.
#[inline]
pub(crate) fn sleep<T>(
    deadline: Option<Instant>,
    mut sleep: impl FnMut(Option<Instant>) -> Option<T>,
) -> Result<Option<T>> {
    loop {
        let until = next_check(deadline)?;
        let woken = sleep(until);
        if woken.is_some() || until == deadline {
            return Ok(woken);
        }
    }
}
