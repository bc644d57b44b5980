//! Memory mappings that are excluded from core dumps.
//!
//! A large allocation gets its own mapping. Small ones share a pool, because a node has several, and a page for each
//! would be a third of its memory. The pool is lock-free, so a forked child can keep using it.

use core::alloc::Layout;
use core::ptr::{self, NonNull};
use core::sync::atomic::{AtomicPtr, AtomicU64, Ordering::*};

#[cfg(target_os = "freebsd")]
const NOT_DUMPED: libc::c_int = libc::MADV_NOCORE;
#[cfg(not(target_os = "freebsd"))]
const NOT_DUMPED: libc::c_int = libc::MADV_DONTDUMP;

/// The smallest page of any system.
const PAGE: usize = 4096;

/// The pool hands out cells of this size. One word of [`USED`] covers a page of them.
const CELL: usize = PAGE / 64;

/// Not derived: enough for a few hundred nodes. Pages take memory only once they are touched. When the pool is full,
/// small allocations get their own mappings too.
const POOL_PAGES: usize = 256;

static POOL: AtomicPtr<u8> = AtomicPtr::new(ptr::null_mut());
static USED: [AtomicU64; POOL_PAGES] = [const { AtomicU64::new(0) }; POOL_PAGES];

pub fn allocate(layout: Layout) -> Option<NonNull<[u8]>> {
    let size = layout.size().max(1);
    if layout.align() > CELL {
        return None;
    }
    let pooled = if size <= PAGE / 2 { take_cells(size) } else { None };
    Some(NonNull::slice_from_raw_parts(pooled.or_else(|| map(size))?, size))
}

/// # Safety
/// `at` and `layout` are those of an [`allocate`], and nothing uses the memory any more.
pub unsafe fn deallocate(at: NonNull<u8>, layout: Layout) {
    let (size, pool) = (layout.size().max(1), POOL.load(Acquire));
    let offset = at.as_ptr().addr().wrapping_sub(pool.addr());
    if pool.is_null() || offset >= POOL_PAGES * PAGE {
        // SAFETY: the kernel rounds the size up to whole pages, as it did for the mapping.
        unsafe { libc::munmap(at.as_ptr().cast(), size) };
        return;
    }
    // SAFETY: the cells are still ours. The compiler keeps the write, because the next line shows it to other threads.
    unsafe { at.write_bytes(0, size) };
    USED[offset / PAGE].fetch_and(!(cells(size) << (offset % PAGE / CELL)), Release);
}

fn take_cells(size: usize) -> Option<NonNull<u8>> {
    let (pool, cells) = (pool()?, cells(size));
    let first_free = |used: u64| (0..=cells.leading_zeros()).find(|first| used & cells << first == 0);
    USED.iter().enumerate().find_map(|(page, used)| {
        let before = used.try_update(Acquire, Relaxed, |used| Some(used | cells << first_free(used)?)).ok()?;
        // SAFETY: page and cell lie within the pool.
        Some(unsafe { pool.add(page * PAGE + first_free(before)? as usize * CELL) })
    })
}

/// One bit for each cell of an allocation.
fn cells(size: usize) -> u64 {
    (1 << size.div_ceil(CELL)) - 1
}

fn pool() -> Option<NonNull<u8>> {
    if POOL.load(Acquire).is_null() {
        let new = map(POOL_PAGES * PAGE)?.as_ptr();
        if POOL.compare_exchange(ptr::null_mut(), new, AcqRel, Acquire).is_err() {
            // SAFETY: another thread won the race, so nothing refers to this mapping.
            unsafe { libc::munmap(new.cast(), POOL_PAGES * PAGE) };
        }
    }
    NonNull::new(POOL.load(Acquire))
}

fn map(size: usize) -> Option<NonNull<u8>> {
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANON);
    // SAFETY: a new mapping at an address that the kernel chooses.
    let at = unsafe { libc::mmap(ptr::null_mut(), size, access, kind, -1, 0) };
    if at == libc::MAP_FAILED {
        return None;
    }
    // SAFETY: exactly this mapping. A kernel that refuses leaves ordinary memory.
    unsafe { libc::madvise(at, size, NOT_DUMPED) };
    NonNull::new(at.cast())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each thread takes more than the pool has, and does so twice.
    #[test]
    fn allocations_never_overlap_and_have_nothing_of_earlier_ones() {
        let round = |thread: u8| {
            let take = |size: usize| {
                let layout = Layout::from_size_align(size, 16).unwrap();
                // SAFETY: the memory is ours until it is freed below.
                let bytes = unsafe { allocate(layout).unwrap().as_mut() };
                assert!(bytes.iter().all(|&byte| byte == 0));
                let mark = (size as u8) << 2 | thread;
                bytes.fill(mark);
                (bytes, layout, mark)
            };
            for (bytes, layout, mark) in (1..PAGE * 3 / 4).map(take).collect::<Vec<_>>() {
                assert!(bytes.iter().all(|&byte| byte == mark));
                // SAFETY: it was allocated with this layout.
                unsafe { deallocate(NonNull::from(bytes).cast(), layout) };
            }
        };
        std::thread::scope(|scope| {
            for thread in 1..=3 {
                scope.spawn(move || (0..2).for_each(|_| round(thread)));
            }
        });
    }
}
