//! Tells ThreadSanitizer how calls and callbacks are ordered, in a program that has it.
//!
//! The sanitizer cannot see the locks of an uninstrumented library, so it would report every use of a callback's user
//! data as a race. Two clocks stand in for those locks: a callback follows the calls that began before it, and both a
//! callback and the return of a call follow the callbacks that have ended.

use std::ffi::{CStr, c_void};
use std::sync::OnceLock;

/// The sanitizer identifies a clock by an address.
static CALLS: u8 = 0;
static CALLBACKS: u8 = 1;

type Annotation = unsafe extern "C" fn(clock: *const u8);

pub struct Sanitizer {
    acquire: Annotation,
    release: Annotation,
}

impl Sanitizer {
    #[inline]
    pub fn get() -> Option<&'static Sanitizer> {
        static FOUND: OnceLock<Option<Sanitizer>> = OnceLock::new();
        let find = || Some(Sanitizer { acquire: find(c"__tsan_acquire")?, release: find(c"__tsan_release")? });
        FOUND.get_or_init(find).as_ref()
    }

    #[cold]
    pub fn begin(&self, is_callback: bool) {
        // SAFETY: the annotations accept any address.
        unsafe {
            if is_callback {
                (self.acquire)(&CALLS);
                (self.acquire)(&CALLBACKS);
            } else {
                (self.release)(&CALLS);
            }
        }
    }

    #[cold]
    pub fn end(&self, is_callback: bool) {
        // SAFETY: the annotations accept any address.
        unsafe { if is_callback { (self.release)(&CALLBACKS) } else { (self.acquire)(&CALLBACKS) } }
    }
}

fn find(name: &CStr) -> Option<Annotation> {
    // SAFETY: sanitizer/tsan_interface.h declares both functions with this signature.
    bruit_os::symbols::find(name)
        .map(|address| unsafe { std::mem::transmute::<*mut c_void, Annotation>(address.as_ptr()) })
}
