//! Counters with a window: how much was added in the last second, or in another span of time.
//!
//! Time is cut into slices, ten for each window. A writer has one part of the sum for each slice in which it added something.
//! The part expires one window after its slice has ended. So an addition counts for at least the window, and for at most a tenth
//! of it longer. The clocks of the members need not agree, because a lifetime travels as the time that is left.
//!
//! A part is a value like any other: it survives its writer, and whoever deletes it names its dot (`expiry`).

use super::entries::{FOREVER, end_of};
use super::replica::Replica;
use bruit_base::time::{Duration, Instant, nanos};

/// How many slices a window has.
const SLICES: u32 = 10;

/// No slice is shorter.
const SLICE_LEAST: Duration = Duration::from_millis(1);

/// When a value of another member ends. A part that claims to count for longer than one that was added just now would stay in a
/// sum for ever.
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
    /// Until when an addition counts that is made now. This is the same for all additions of one slice.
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
