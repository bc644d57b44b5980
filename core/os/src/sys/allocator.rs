//! libbruit's allocator: the system's, except for which thread frees.
//!
//! glibc gives each thread an arena with a lock, and a block returns to the arena that it came from. A thread that a
//! signal interrupts inside `malloc` or `free` keeps that lock for good if the handler calls `exit`. So while the
//! process has data to save, threads enter only their own arena, and list all other blocks for "bruit-free". Nothing
//! depends on that thread, so it may get stuck.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering::*};
use std::time::Duration;

use super::{fork, futex};

const HAS_ARENAS: bool = cfg!(all(target_os = "linux", target_env = "gnu"));

/// An arena consists of aligned regions of this size: glibc's `HEAP_MAX_SIZE`.
const REGION: usize = if usize::BITS == 64 { 64 << 20 } else { 1 << 20 };

/// How many of its own regions a thread remembers. A forgotten one only costs time.
const REGIONS: usize = 16;

/// Too large for the thread's cache, which may hold blocks of any arena, and too small for `mmap`.
const PROBE: Layout = Layout::new::<[u8; 2048]>();

/// An arena grows, so a thread probes again after this many blocks of unknown regions. Chosen.
const PROBE_INTERVAL: u32 = 256;

/// This many listed bytes wake "bruit-free". Measured: with a quarter or four times as many, large messages are slower.
const BATCH: usize = 1 << 20;

/// Beyond this many, threads free for themselves. Chosen: many times what a flush frees.
const LISTED_MAX: usize = 32 << 20;

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
static LEAKERS: AtomicUsize = AtomicUsize::new(0);

/// The fork generation in which blocks are listed, plus 1, or else 0.
static LISTING_IN: AtomicU64 = AtomicU64::new(0);

/// A lock-free stack of the blocks that wait to be freed.
static LISTED: AtomicPtr<Block> = AtomicPtr::new(null_mut());
static LISTED_BYTES: AtomicUsize = AtomicUsize::new(0);
static BATCHES: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static ARENA: Arena = const { Arena { regions: [const { Cell::new(usize::MAX) }; REGIONS], misses: Cell::new(0) } };
}

pub struct Allocator;

/// While one exists, nothing is freed.
pub struct Leaking(());

/// The beginning of a listed block. Blocks that are too small for it go to lock-free caches.
struct Block {
    next: *mut Block,
    layout: Layout,
}

/// What a thread knows of its arena.
struct Arena {
    regions: [Cell<usize>; REGIONS],
    misses: Cell<u32>,
}

impl Arena {
    #[inline]
    fn has(&self, block: *mut u8) -> bool {
        let region = block.addr() / REGION;
        let is_known = || self.regions[region % REGIONS].get() == region;
        is_known() || (self.probe_if_due() && is_known())
    }

    fn probe_if_due(&self) -> bool {
        let is_due = self.misses.replace(self.misses.get().wrapping_add(1)).is_multiple_of(PROBE_INTERVAL);
        // SAFETY: the layout is not empty. `black_box` keeps the compiler from omitting the allocation.
        let probe = if is_due { std::hint::black_box(unsafe { System.alloc(PROBE) }) } else { null_mut() };
        if !probe.is_null() {
            self.regions[probe.addr() / REGION % REGIONS].set(probe.addr() / REGION);
            // SAFETY: it was allocated just now, with this layout.
            unsafe { System.dealloc(probe, PROBE) };
        }
        is_due
    }
}

/// Whether the process uses this allocator, on top of one with arenas.
pub(crate) fn can_list() -> bool {
    drop(std::hint::black_box(Box::new(0u8)));
    HAS_ARENAS && IS_INSTALLED.load(Relaxed)
}

/// While it is on, some thread must call [`free_listed`] after each batch.
pub(crate) fn set_listing(is_on: bool) {
    LISTING_IN.store(if is_on { this_generation() } else { 0 }, SeqCst);
}

pub(crate) fn batches() -> u32 {
    BATCHES.load(SeqCst)
}

pub(crate) fn end_batch() {
    BATCHES.fetch_add(1, SeqCst);
    futex::wake_all(&BATCHES);
}

/// Sleeps until [`batches`] differs from `seen`. It may return early.
pub(crate) fn await_batch(seen: u32) {
    let _ = futex::wait(&BATCHES, seen, Duration::from_secs(24 * 60 * 60));
}

fn this_generation() -> u64 {
    u64::from(fork::generation()) + 1
}

pub(crate) fn free_listed() {
    LISTED_BYTES.store(0, SeqCst);
    let mut block = LISTED.swap(null_mut(), SeqCst);
    while !block.is_null() && LEAKERS.load(Relaxed) == 0 {
        // SAFETY: `list` wrote this header into a block that nothing else uses, and listed it once.
        unsafe {
            let Block { next, layout } = block.read_unaligned();
            System.dealloc(block.cast(), layout);
            block = next;
        }
    }
}

/// Whether this thread should leave the block to "bruit-free".
#[inline]
fn is_foreign(block: *mut u8, layout: Layout) -> bool {
    let listing_in = LISTING_IN.load(Relaxed);
    if listing_in == 0 {
        if !IS_INSTALLED.load(Relaxed) {
            IS_INSTALLED.store(true, Relaxed);
        }
        return false;
    }
    layout.size() >= size_of::<Block>()
        && !ARENA.with(|arena| arena.has(block))
        && listing_in == this_generation()
        && LISTED_BYTES.load(Relaxed) + layout.size() <= LISTED_MAX
}

/// # Safety
///
/// As for `dealloc`, and a [`Block`] must fit.
unsafe fn list(block: *mut Block, layout: Layout) {
    let _ = LISTED.try_update(Release, Relaxed, |next| {
        // SAFETY: the caller has given the block up.
        unsafe { block.write_unaligned(Block { next, layout }) };
        Some(block)
    });
    let before = LISTED_BYTES.fetch_add(layout.size(), SeqCst);
    // At every multiple, in case a signal has stopped the thread that reached the first.
    if (before + layout.size()) / BATCH > before / BATCH {
        end_batch();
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

    // LTO would copy this into every destructor, which adds hundreds of kilobytes.
    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if LEAKERS.load(Relaxed) > 0 {
            return;
        }
        // SAFETY: the caller has given the block up, and `is_foreign` has checked its size.
        unsafe { if is_foreign(block, layout) { list(block.cast(), layout) } else { System.dealloc(block, layout) } }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises that `size` is valid with this alignment. The blocks are distinct, and both have
        // the copied bytes.
        unsafe {
            // `realloc` locks the arena of even the smallest block.
            if LEAKERS.load(Relaxed) == 0 && layout.size() >= size_of::<Block>() && !is_foreign(block, layout) {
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
