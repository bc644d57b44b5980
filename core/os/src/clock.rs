//! Reads the system clocks.

use bruit_base::time::{Instant, Now, Wall};

use crate::sys::clock;
pub use crate::sys::uptime;

/// The time for one engine turn. The wall time comes from a faster, coarse clock, and may be a few milliseconds old.
#[inline]
pub fn now() -> Now {
    Now { mono: mono(), wall: millis(clock::coarse_wall()) }
}

/// For wall times that applications compare with their own.
pub fn precise() -> Now {
    Now { mono: mono(), wall: wall() }
}

/// It continues while the machine sleeps, so a suspend counts against leases. FreeBSD does not promise that.
#[inline]
pub fn mono() -> Instant {
    Instant::from_nanos(clock::monotonic())
}

pub fn wall() -> Wall {
    millis(clock::wall())
}

/// The wall clock minus [`mono`] in nanoseconds. It changes only when the wall clock steps.
pub fn wall_offset() -> Option<u64> {
    // Being preempted between the two readings makes a sample too low.
    (0..3).filter_map(|_| Some(clock::wall()?.wrapping_sub(mono().as_nanos()))).max()
}

fn millis(nanos: Option<u64>) -> Wall {
    Wall(nanos.unwrap_or(0) / 1_000_000)
}
