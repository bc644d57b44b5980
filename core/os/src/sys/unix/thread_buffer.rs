//! A zeroed buffer per thread, which never moves and is freed when the thread ends.
//!
//! A `thread_local!` would leak it if a destructor of the host's pthread keys used it first, because glibc runs those
//! last. Static storage would come out of the stack of every thread in the process.

use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

pub const SIZE: usize = 4096;

struct Buffer {
    bytes: [Cell<u8>; SIZE],
    is_ending: Cell<bool>,
}

/// Calls `f` with this thread's buffer. Returns `None` if the process has run out of keys or memory.
pub fn with<T>(f: impl FnOnce(&[Cell<u8>; SIZE]) -> T) -> Option<T> {
    let key = key()?;
    // SAFETY: the key is never deleted. Its value is NULL or a `Buffer` that only this thread uses, and only its end
    // frees.
    unsafe {
        let mut buffer = libc::pthread_getspecific(key);
        if buffer.is_null() {
            buffer = libc::calloc(1, size_of::<Buffer>());
            if libc::pthread_setspecific(key, buffer) != 0 {
                libc::free(buffer);
                return None;
            }
        }
        buffer.cast::<Buffer>().as_ref().map(|buffer| f(&buffer.bytes))
    }
}

/// The destructors of the host's keys may run after this one and still read the buffer, so it survives their first
/// round.
unsafe extern "C" fn free_in_next_round(buffer: *mut c_void) {
    // SAFETY: the C library passes the key's value, which is a `Buffer` from `calloc`.
    unsafe {
        let is_first_round = !(*buffer.cast::<Buffer>()).is_ending.replace(true);
        if !(is_first_round && key().is_some_and(|key| libc::pthread_setspecific(key, buffer) == 0)) {
            libc::free(buffer);
        }
    }
}

/// Takes no lock, because another thread may fork at any time.
fn key() -> Option<libc::pthread_key_t> {
    const NONE: usize = usize::MAX;
    static KEY: AtomicUsize = AtomicUsize::new(NONE);
    if KEY.load(SeqCst) == NONE {
        let mut key = 0;
        // SAFETY: the key's values come from `calloc`, and a key that lost the race has none.
        unsafe {
            if libc::pthread_key_create(&raw mut key, Some(free_in_next_round)) != 0 {
                return None;
            }
            if KEY.compare_exchange(NONE, key as usize, SeqCst, SeqCst).is_err() {
                libc::pthread_key_delete(key);
            }
        }
    }
    Some(KEY.load(SeqCst) as libc::pthread_key_t)
}
