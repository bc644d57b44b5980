//! Sliding-window counters: the sum of the additions within a recent interval, such as the last second.
//!
//! Time is divided into ten slices per window. A writer has one part of the sum for each slice in which it added
//! something, and the part expires one window after its slice ends. An addition therefore counts for at least the
//! window, and at most a tenth longer. Members need no synchronized clocks, because TTLs are sent as remaining time.
//!
//! A part is an ordinary value: it outlives its writer, and a deletion names its dot (`ttl`).

use super::entries::{FOREVER, end_of};
use super::replica::Replica;
use bruit_base::time::{Duration, Instant, nanos};

/// The number of slices per window.
const SLICES: u32 = 10;

/// The minimum length of a slice.
const SLICE_LEAST: Duration = Duration::from_millis(1);

/// The expiry time of a remote value. With a window, it is capped at that of a fresh part, so that a bad TTL cannot
/// keep a part in the sum forever.
pub(super) fn ends_at(left: Option<Duration>, window: Duration, now: Instant) -> Instant {
    match left {
        left if !window.is_zero() => now + left.unwrap_or(Duration::MAX).min(window + slice(window)),
        left => end_of(now, left),
    }
}

fn slice(window: Duration) -> Duration {
    (window / SLICES).max(SLICE_LEAST)
}

impl Replica {
    /// The expiry time of an addition made now. All additions in one slice share it.
    pub(super) fn counts_until(&self, now: Instant) -> Instant {
        let window = self.settings.window;
        if window.is_zero() {
            return FOREVER;
        }
        let slice = nanos(slice(window));
        let end = (now.as_nanos() / slice).saturating_add(1).saturating_mul(slice);
        Instant::from_nanos(end) + window
    }
}
