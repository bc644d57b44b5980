//! Returns free heap memory to the operating system.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use crate::{fork, reclaimer, simulated, spawn, sys};

/// The number of unserved requests in the lower half, and their process's fork generation in the upper.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Call it after freeing many small allocations, which glibc would keep. A short-lived thread does the work, because it
/// takes time in proportion to the whole heap.
pub fn trim_soon() {
    let Some(trim) = sys::TRIM_HEAP.filter(|_| !simulated::is_active()) else { return };
    let idle = u64::from(fork::generation()) << 32;
    let (Ok(before) | Err(before)) = REQUESTS.try_update(SeqCst, SeqCst, |requests| Some(requests.max(idle) + 1));
    let serve = move || {
        loop {
            let served = REQUESTS.load(SeqCst);
            reclaimer::free_listed();
            trim();
            if REQUESTS.compare_exchange(served, idle, SeqCst, SeqCst).is_ok() {
                return;
            }
        }
    };
    // Without a thread, the memory merely stays available to this process.
    if before <= idle && spawn::spawn("bruit-trim", serve).is_err() {
        REQUESTS.store(idle, SeqCst);
    }
}
