//! Reads the system clocks. No other file does.

use bruit_proto::time::{Instant, Now, Wall};

/// The time for one engine turn. The wall time comes from a faster, coarse clock, and may be a few milliseconds old.
pub fn now() -> Now {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let wall = libc::CLOCK_REALTIME_COARSE;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let wall = libc::CLOCK_REALTIME;
    Now { mono: mono(), wall: millis(wall) }
}

/// For wall times that applications compare with their own.
pub fn precise() -> Now {
    Now { mono: mono(), wall: wall() }
}

/// `CLOCK_BOOTTIME` continues while the machine sleeps, so a suspend counts as lost time. Other systems, and kernels
/// that refuse it, use the plain monotonic clock.
pub fn mono() -> Instant {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    if let Some(nanos) = read(libc::CLOCK_BOOTTIME) {
        return Instant::from_nanos(nanos);
    }
    Instant::from_nanos(read(libc::CLOCK_MONOTONIC).unwrap_or(0))
}

pub fn wall() -> Wall {
    millis(libc::CLOCK_REALTIME)
}

/// The wall clock minus [`mono`] in nanoseconds. It changes only when the wall clock steps.
pub fn wall_offset() -> Option<u64> {
    // Being preempted between the two readings makes a sample too low.
    (0..3).filter_map(|_| Some(read(libc::CLOCK_REALTIME)?.wrapping_sub(mono().as_nanos()))).max()
}

fn millis(clock: libc::clockid_t) -> Wall {
    Wall(read(clock).unwrap_or(0) / 1_000_000)
}

fn read(clock: libc::clockid_t) -> Option<u64> {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `t` is valid for writing.
    let rc = unsafe { libc::clock_gettime(clock, &mut t) };
    (rc == 0).then(|| t.tv_sec as u64 * 1_000_000_000 + t.tv_nsec as u64)
}
