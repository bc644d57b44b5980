//! Cancels a thread's blocking calls.

use std::cell::Cell;
use std::ffi::{c_int, c_void};

use bruit_core::runtime::set_cancel_check;

use crate::error::Running;

/// Returns nonzero to cancel the call that is blocking this thread. It must not block, longjmp or call bruit.
pub type bruit_cancel_fn = Option<unsafe extern "C" fn(user: *mut c_void) -> c_int>;

thread_local! {
    static CHECK: Cell<(bruit_cancel_fn, *mut c_void)> = const { Cell::new((None, std::ptr::null_mut())) };
}

/// Makes the calling thread's blocking calls cancelable, on all nodes. A call runs `check` on this thread before it
/// waits for other members, and every 10 ms while it waits. If that returns nonzero, the call returns BRUIT_E_CANCELED
/// and has the effects of a timeout: a claim is withdrawn, but a write or a request may still take effect.
///
/// `check` typically reads a flag that a signal handler or another thread sets:
///
///     static int is_interrupted(void *user) { return InterruptPending; }
///
///     bruit_set_cancel_check(is_interrupted, NULL);
///
/// It does not interrupt disk I/O, bruit_node_start(), or the calls that clean up: bruit_data_close(),
/// bruit_node_leave(), bruit_node_stop() and bruit_node_free(). bruit_node_wait() and bruit_node_recv() have
/// bruit_node_wakeup() instead.
///
/// \param check replaces the thread's previous one. NULL removes it.
/// \param user passed to `check`. It must stay valid until you replace the check or the thread exits.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_set_cancel_check(check: bruit_cancel_fn, user: *mut c_void) {
    CHECK.set((check, user));
    set_cancel_check(check.map(|_| is_canceled as fn() -> bool));
}

fn is_canceled() -> bool {
    let ((check, user), _theirs) = (CHECK.get(), Running::a_callback());
    // SAFETY: the caller vouches for the function and its data.
    check.is_some_and(|check| unsafe { check(user) } != 0)
}
