//! An allocator for keys that excludes them from core dumps.
//!
//! Core dumps are often copied to other machines and kept for a long time. A node therefore stores its keys in mappings
//! marked `MADV_DONTDUMP` (Linux) or `MADV_NOCORE` (FreeBSD), and zeroes freed memory there. On other systems, and
//! without the feature `std`, this is ordinary memory.

use allocator_api2::alloc::{AllocError, Allocator, Layout};
use allocator_api2::{boxed, vec};
use core::ptr::NonNull;

/// A vector whose contents are excluded from core dumps.
pub type KeyVec<T> = vec::Vec<T, KeyMemory>;
/// A box whose contents are excluded from core dumps.
pub type KeyBox<T> = boxed::Box<T, KeyMemory>;

#[derive(Clone, Copy, Debug, Default)]
pub struct KeyMemory;

impl KeyMemory {
    pub fn boxed<T>(value: T) -> KeyBox<T> {
        KeyBox::new_in(value, KeyMemory)
    }

    pub fn copied<T: Copy>(values: &[T]) -> KeyVec<T> {
        let mut copy = KeyVec::new_in(KeyMemory);
        copy.extend_from_slice(values);
        copy
    }
}

// SAFETY: see `imp`. The allocator is stateless, so all copies are interchangeable.
unsafe impl Allocator for KeyMemory {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        imp::allocate(layout).ok_or(AllocError)
    }

    unsafe fn deallocate(&self, at: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller passes a pointer that `allocate` returned, with its layout.
        unsafe { imp::deallocate(at, layout) }
    }
}

#[cfg(feature = "std")]
use bruit_secrets::memory as imp;

#[cfg(not(feature = "std"))]
mod imp {
    use super::*;
    use allocator_api2::alloc::Global;

    pub fn allocate(layout: Layout) -> Option<NonNull<[u8]>> {
        Global.allocate(layout).ok()
    }

    /// # Safety
    /// `at` must come from [`allocate`] with the same `layout`, and the memory must no longer be in use.
    pub unsafe fn deallocate(at: NonNull<u8>, layout: Layout) {
        // SAFETY: guaranteed by the caller.
        unsafe { Global.deallocate(at, layout) }
    }
}
