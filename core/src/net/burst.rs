//! Distinguishes a lone packet, which the sending thread writes to its link directly, from a burst, which it leaves to
//! the driver.

use std::cell::Cell;

use bruit_proto::time::{Duration, Instant};

/// A thread that sends or writes again within this time is in a burst.
pub(crate) const TOGETHER: Duration = Duration::from_micros(30);

thread_local! {
    /// When this thread last had packets for links.
    static SENT: Cell<Instant> = const { Cell::new(Instant::ZERO) };
}

/// This thread has packets for links. Returns whether it had others just before.
pub(crate) fn goes_on(now: Instant) -> bool {
    now < SENT.replace(now) + TOGETHER
}

/// This thread has waited for input, so its next packet is a lone one, however soon it comes.
pub(crate) fn end() {
    SENT.set(Instant::ZERO);
}
