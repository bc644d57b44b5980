//! Protects daemon threads that are inside this module when the interpreter exits.
//!
//! Before 3.14, Python ends a thread with `pthread_exit` if it asks for the GIL during finalization. PyO3 intercepts that when
//! it takes the GIL itself, but Python code that this module calls can ask for the GIL too.

/// Call this before running Python code. If the thread is then ended in this module, it hangs instead, as in Python 3.14.
#[inline]
pub fn protect_thread() {
    // SAFETY: the function may be called at any time, and without the GIL.
    bruit_os::thread_exit::park_if(|| unsafe { pyo3::ffi::Py_IsInitialized() } == 0);
}
