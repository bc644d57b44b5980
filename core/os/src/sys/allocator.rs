//! libbruit's allocator: the system's, except for when it frees.
//!
//! A thread in a signal handler may hold the lock of its arena, and keeps it for good if the handler calls `exit`. Other threads allocate
//! from their own arenas, but need that lock to free or resize its blocks. So threads [defer](Deferring) that until they hold no
//! locks, and an exit [stops](Leaking) it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::marker::PhantomData;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};

/// How many bytes a thread defers. Chosen: many times what a flush or a turn frees of other threads' blocks.
const DEFERRED_MAX: usize = 4 << 20;

static LEAKERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The bytes that this thread may still defer, and the block that it deferred last.
    static DEFERRED: Cell<(usize, *mut Block)> = const { Cell::new((0, null_mut())) };
}

pub struct Allocator;

/// While one exists, nothing is freed.
pub struct Leaking(());

/// The beginning of a deferred block. Blocks that are too small for it go to lock-free caches.
struct Block {
    previous: *mut Block,
    layout: Layout,
}

/// Until it is dropped, its thread defers freeing. Without [`Allocator`] it does nothing.
pub struct Deferring(PhantomData<*mut Block>);

pub fn deferring_frees<T>(step: impl FnOnce() -> T) -> T {
    let _deferring = Deferring::begin();
    step()
}

impl Deferring {
    /// `None` if the thread is deferring already.
    #[inline]
    pub fn begin() -> Option<Deferring> {
        (DEFERRED.get().0 == 0).then(|| {
            DEFERRED.set((DEFERRED_MAX, null_mut()));
            Deferring(PhantomData)
        })
    }

    pub fn bytes(&self) -> usize {
        DEFERRED_MAX - DEFERRED.get().0
    }
}

impl Drop for Deferring {
    #[inline]
    fn drop(&mut self) {
        let (_, mut block) = DEFERRED.replace((0, null_mut()));
        while !block.is_null() {
            // SAFETY: `dealloc` wrote this header into a block that nothing else uses, and listed it once.
            unsafe {
                let Block { previous, layout } = block.read_unaligned();
                Allocator.dealloc(block.cast(), layout);
                block = previous;
            }
        }
    }
}

impl Leaking {
    pub fn begin() -> Leaking {
        LEAKERS.fetch_add(1, SeqCst);
        Leaking(())
    }
}

impl Drop for Leaking {
    fn drop(&mut self) {
        LEAKERS.fetch_sub(1, SeqCst);
    }
}

// SAFETY: every block comes from `System`, and returns to it at most once.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller has the same contract.
        unsafe { System.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let (room, previous) = DEFERRED.get();
        // SAFETY: the caller has given the block up, and a header is written only if it fits.
        unsafe {
            if (size_of::<Block>()..room).contains(&layout.size()) {
                block.cast::<Block>().write_unaligned(Block { previous, layout });
                DEFERRED.set((room - layout.size(), block.cast()));
            } else if LEAKERS.load(Relaxed) == 0 {
                System.dealloc(block, layout);
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that `size` is valid with this alignment. The blocks are distinct, and both have the copied bytes.
        unsafe {
            if layout.size() >= DEFERRED.get().0 && LEAKERS.load(Relaxed) == 0 {
                return System.realloc(block, layout, size);
            }
            let moved = System.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferral_is_bounded_and_ends_with_the_outermost_step() {
        let (small, large) = (Layout::new::<[u8; 100]>(), Layout::new::<[u8; DEFERRED_MAX]>());
        // SAFETY: each block is freed once, with its layout.
        let cycle = |layout| unsafe { Allocator.dealloc(Allocator.alloc(layout), layout) };
        deferring_frees(|| {
            deferring_frees(|| cycle(small));
            cycle(large);
            assert_eq!(DEFERRED.get().0, DEFERRED_MAX - 100);
        });
        cycle(small);
        assert_eq!(DEFERRED.get(), (0, null_mut()));
    }
}
