//! How unit tests wait for another thread.

use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(60);

/// Waits until `fact` is true. It must stay true, because a busy machine may not run this thread for a while.
#[track_caller]
pub fn until(mut fact: impl FnMut() -> bool) {
    let began = Instant::now();
    while !fact() {
        assert!(began.elapsed() < LIMIT, "not within {LIMIT:?}");
        std::thread::yield_now();
    }
}
