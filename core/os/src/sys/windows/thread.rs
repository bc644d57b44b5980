//! Thread ids, and keeping the code of threads loaded.

use std::os::windows::io::AsRawHandle;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;

use windows_sys::Win32::Foundation::WAIT_TIMEOUT;
use windows_sys::Win32::System::LibraryLoader::{
    GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS, GET_MODULE_HANDLE_EX_FLAG_PIN, GetModuleHandleExW,
};
use windows_sys::Win32::System::Threading::{GetCurrentThreadId, GetThreadId, WaitForSingleObject};

/// How long a thread whose function has returned may take to exit. Not derived.
const EXIT_MS: u32 = 250;

pub const HAS_SIGNALS: bool = false;

/// Pins this DLL first. A thread may outlive its node, so `FreeLibrary` must not unmap its code.
pub fn as_library<T>(spawn: impl FnOnce() -> T) -> T {
    static IS_PINNED: AtomicBool = AtomicBool::new(false);
    if !IS_PINNED.swap(true, SeqCst) {
        let flags = GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | GET_MODULE_HANDLE_EX_FLAG_PIN;
        // SAFETY: with these flags the name is any address in the module, and is not read.
        unsafe { GetModuleHandleExW(flags, IS_PINNED.as_ptr().cast(), &mut std::ptr::null_mut()) };
    }
    spawn()
}

pub struct Deferred;

pub fn defer_signals() -> Option<Deferred> {
    None
}

pub fn allowing_signals<T>(step: impl FnOnce() -> T) -> T {
    step()
}

pub fn mark_as_ours() {}

pub fn is_main_thread() -> bool {
    false
}

pub fn has_signal_frame() -> bool {
    false
}

pub fn blocks_handled_signal() -> bool {
    false
}

pub fn stack_overhead() -> usize {
    0
}

/// No thread can exit while the caller holds the loader lock, as it does in a thread-local destructor. It then suffices
/// that the thread's function has returned.
pub fn join(thread: JoinHandle<()>) -> bool {
    loop {
        let has_returned = thread.is_finished();
        // SAFETY: the handle is open.
        if unsafe { WaitForSingleObject(thread.as_raw_handle(), EXIT_MS) } != WAIT_TIMEOUT {
            return thread.join().is_ok();
        }
        if has_returned {
            return true;
        }
    }
}

pub fn id_of(thread: &JoinHandle<()>) -> usize {
    // SAFETY: the handle is open.
    unsafe { GetThreadId(thread.as_raw_handle()) as usize }
}

pub fn current() -> usize {
    // SAFETY: no arguments, and it cannot fail.
    unsafe { GetCurrentThreadId() as usize }
}
