//! Finds a signal handler among the callers of this thread, with the system's unwinder. It does not allocate.

/// False where unwind tables are missing.
#[cfg(all(target_os = "linux", not(target_arch = "arm")))]
pub fn has_signal_frame() -> bool {
    use std::ffi::{c_int, c_void};

    type Visit = extern "C" fn(frame: *mut c_void, search: &mut Search) -> c_int;
    unsafe extern "C" {
        fn _Unwind_Backtrace(visit: Visit, search: &mut Search) -> c_int;
        fn _Unwind_GetIPInfo(frame: *mut c_void, was_interrupted: &mut c_int) -> usize;
    }
    const CONTINUE: c_int = 0;
    const STOP: c_int = 4;

    #[repr(C)]
    struct Search {
        frames_left: usize,
        is_found: c_int,
    }

    extern "C" fn visit(frame: *mut c_void, search: &mut Search) -> c_int {
        // SAFETY: the unwinder has passed this frame.
        unsafe { _Unwind_GetIPInfo(frame, &mut search.is_found) };
        search.frames_left -= 1;
        if search.is_found != 0 || search.frames_left == 0 { STOP } else { CONTINUE }
    }

    // Chosen: far more than a handler, `exit` and a chain of destructors have.
    let mut search = Search { frames_left: 128, is_found: 0 };
    // SAFETY: `visit` has the signature that the unwinder expects, and `search` outlives the call.
    unsafe { _Unwind_Backtrace(visit, &mut search) };
    search.is_found != 0
}

#[cfg(not(all(target_os = "linux", not(target_arch = "arm"))))]
pub fn has_signal_frame() -> bool {
    false
}
