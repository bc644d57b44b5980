//! Ownership of the user data that C registers with a callback.

use std::ffi::c_void;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bruit_core::error::Result;

use crate::error::Running;

/// The destructor for a callback's user data. bruit calls it exactly once, on any thread, after the callback has
/// returned for the last time. If registration fails, bruit does not call it and you still own the data.
pub type bruit_free_fn = Option<unsafe extern "C" fn(user: *mut c_void)>;

/// User data, which is freed when this value is dropped.
pub struct User {
    data: *mut c_void,
    free: bruit_free_fn,
    stage: Arc<AtomicU8>,
}

// SAFETY: bruit only hands the pointer back, on any thread, and never reads what it points to. The documentation says
// so.
unsafe impl Send for User {}
// SAFETY: as above.
unsafe impl Sync for User {}

/// Registration is in progress. If it fails, the caller still owns the data.
const OFFERED: u8 = 0;
/// The data is ours to free.
const TAKEN: u8 = 1;
/// The value was dropped before the registration had succeeded or failed.
const DROPPED: u8 = 2;

impl User {
    /// Passes user data to `register`, which stores it with the callback. If `register` succeeds, the data is freed
    /// when the stored value is dropped.
    pub fn offer<T>(data: *mut c_void, free: bruit_free_fn, register: impl FnOnce(User) -> Result<T>) -> Result<T> {
        let stage = Arc::new(AtomicU8::new(OFFERED));
        let registered = register(User { data, free, stage: stage.clone() })?;
        // Another thread may already have stopped the node or ended the subscription.
        if stage.swap(TAKEN, Ordering::AcqRel) == DROPPED {
            free_now(data, free);
        }
        Ok(registered)
    }

    pub fn data(&self) -> *mut c_void {
        self.data
    }
}

impl Drop for User {
    fn drop(&mut self) {
        if self.stage.swap(DROPPED, Ordering::AcqRel) == TAKEN {
            free_now(self.data, self.free);
        }
    }
}

fn free_now(data: *mut c_void, free: bruit_free_fn) {
    if let Some(free) = free {
        let _theirs = Running::a_callback();
        // SAFETY: the caller gave both together, and no further callback uses the data.
        unsafe { free(data) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_core::error::{Code, Error};
    use std::sync::atomic::AtomicUsize;

    unsafe extern "C" fn count(user: *mut c_void) {
        // SAFETY: every test passes a counter that outlives it.
        unsafe { &*user.cast::<AtomicUsize>() }.fetch_add(1, Ordering::Relaxed);
    }

    fn freed(register: impl FnOnce(User) -> Result<Option<User>>) -> (bool, usize) {
        let counter = AtomicUsize::new(0);
        let data = (&raw const counter).cast_mut().cast();
        let kept = User::offer(data, Some(count), register);
        let ok = kept.is_ok();
        drop(kept);
        (ok, counter.load(Ordering::Relaxed))
    }

    #[test]
    fn user_data_is_freed_once_and_never_when_registration_fails() {
        assert_eq!(freed(|user| Ok(Some(user))), (true, 1), "dropped later");
        assert_eq!(
            freed(|user| Ok({
                drop(user);
                None
            })),
            (true, 1),
            "dropped before the registration had returned"
        );
        assert_eq!(freed(|_| Err(Error::new(Code::State, "no"))), (false, 0));
    }
}
