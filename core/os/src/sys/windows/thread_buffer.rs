//! A zeroed buffer per thread, which never moves and is freed when the thread ends.

use std::cell::Cell;

pub const SIZE: usize = 4096;

thread_local!(static BUFFER: [Cell<u8>; SIZE] = const { [const { Cell::new(0) }; SIZE] });

/// Calls `f` with this thread's buffer.
pub fn with<T>(f: impl FnOnce(&[Cell<u8>; SIZE]) -> T) -> Option<T> {
    BUFFER.try_with(f).ok()
}
