//! Reads the system clocks, or those of a [simulated] process.

use bruit_base::time::{Instant, Now, Wall};

use crate::simulated;
use crate::sys::clock;
pub use crate::sys::uptime;

/// The time for one engine turn. The wall time comes from a faster, coarse clock, and may be a few milliseconds old.
#[inline]
pub fn now() -> Now {
    virtual_now()
        .unwrap_or_else(|| Now { mono: Instant::from_nanos(clock::monotonic()), wall: millis(clock::coarse_wall()) })
}

/// For wall times that applications compare with their own.
pub fn precise() -> Now {
    Now { mono: mono(), wall: wall() }
}

/// It continues while the machine sleeps, so a suspend counts against leases. FreeBSD does not promise that.
#[inline]
pub fn mono() -> Instant {
    virtual_now().map_or_else(|| Instant::from_nanos(clock::monotonic()), |now| now.mono)
}

/// The clock of deadlines for waits. Use it instead of `std::time::Instant::now`.
#[inline]
pub fn instant() -> std::time::Instant {
    virtual_now().map_or_else(std::time::Instant::now, |now| simulated::to_std(now.mono))
}

/// The time until a deadline of [`instant`].
pub fn until(deadline: std::time::Instant) -> std::time::Duration {
    deadline.saturating_duration_since(instant())
}

pub fn wall() -> Wall {
    virtual_now().map_or_else(|| millis(clock::wall()), |now| now.wall)
}

/// The wall clock minus [`mono`] in nanoseconds. It changes only when the wall clock steps.
pub fn wall_offset() -> Option<u64> {
    if simulated::is_active() {
        return None;
    }
    // Being preempted between the two readings makes a sample too low.
    (0..3).filter_map(|_| Some(clock::wall()?.wrapping_sub(mono().as_nanos()))).max()
}

#[inline]
fn virtual_now() -> Option<Now> {
    simulated::current().map(|process| process.now())
}

fn millis(nanos: Option<u64>) -> Wall {
    Wall(nanos.unwrap_or(0) / 1_000_000)
}
