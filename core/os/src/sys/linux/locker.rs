//! [`Locker`]s in shared memory, which keep a writer id across a crash.
//!
//! All processes of a user share one table in `/dev/shm`. It ends with the boot, and is in no backup. A slot is claimed
//! with an open file description lock, which lasts exactly as long as the mapping through which the slot is written. So
//! the next holder has the kernel's proof that the slot is final.

use std::fs::File;
use std::marker::PhantomData;
use std::mem::offset_of;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};

use crate::sys::clock;
use bruit_data::crdt::writer_ids::{Buffers, Locker};
use bruit_data::replication::version_vector::{Dot, Writer};

/// Claims the slot of `key`, or else an empty one. `None` if the system has no such table. `copy` must change when the
/// data is restored from a backup, so that no later write returns from the buffers.
pub fn claim(key: u64, copy: u64) -> Option<Box<dyn Locker>> {
    Some(Box::new(Claim::new(key, copy)?))
}

/// A key may use any slot of one bucket. If they are all taken, the least recently claimed free one is reused. Both
/// chosen.
const BUCKETS: usize = 256;
const WAYS: usize = 16;

/// These slots come with buffers. Chosen: 8 MiB at most, an eighth of a container's `/dev/shm`.
const BUFFERED: Range<usize> = BUCKETS * WAYS..BUCKETS * WAYS + 64;
const LIST_WORDS: usize = 8191;

/// The file is sparse: lists are allocated when they are claimed.
#[repr(C)]
struct Table {
    slots: [Slot; BUFFERED.end],
    lists: [[List; 2]; BUFFERED.end - BUFFERED.start],
}

/// Each delta is its length in bytes, followed by its words.
#[repr(C)]
#[derive(Debug)]
struct List {
    used: AtomicU64,
    words: [AtomicU64; LIST_WORDS],
}

#[repr(C)]
#[derive(Debug)]
struct Slot {
    key: AtomicU64,
    claimed_at: AtomicU64,
    /// 0 while the slot is empty or changing.
    writer: AtomicU64,
    seq: AtomicU64,
}

#[derive(Debug)]
struct Claim {
    /// The bucket, and the claimed slot's place in it.
    slots: Mapping<Slot>,
    way: usize,
    lists: Option<Mapping<List>>,
    buffers_key: u64,
}

/// Some elements of the table. Mapping all of it for each collection would exhaust a limited address space.
#[derive(Debug)]
struct Mapping<T> {
    pages: Range<usize>,
    /// The elements end with `pages`.
    count: usize,
    /// A forked child has neither the mapping nor the lock.
    process: u32,
    elements: PhantomData<fn() -> T>,
}

impl Claim {
    pub fn new(key: u64, copy: u64) -> Option<Claim> {
        let first = key as usize % BUCKETS * WAYS;
        let mut claim = Claim::among(first..first + WAYS, key)?;
        claim.buffers_key = key ^ copy;
        Some(claim)
    }

    fn among(bucket: Range<usize>, key: u64) -> Option<Claim> {
        let file = open()?;
        let slots = Mapping::<Slot>::new(&file, bucket.start * size_of::<Slot>(), bucket.len())?;
        let rank =
            |(way, slot): (usize, &Slot)| Some((slot.key.load(SeqCst) != key, slot.claimed_at.load(SeqCst), way));
        let mut ways: Vec<_> = slots.get().iter().enumerate().map(rank).collect();
        let best_first = std::iter::from_fn(|| ways.iter_mut().filter(|way| way.is_some()).min()?.take());
        let way = best_first.map(|(.., way)| way).find(|&way| try_lock(&file, bucket.start + way))?;
        let mut lists = None;
        if bucket == BUFFERED {
            let offset = offset_of!(Table, lists) + way * size_of::<[List; 2]>();
            allocate(&file, offset, size_of::<[List; 2]>())?;
            lists = Some(Mapping::new(&file, offset, 2)?);
        }
        drop(file);
        // A sandbox that imitates Linux might release the lock with the descriptor.
        if try_lock(&open()?, bucket.start + way) {
            return None;
        }
        let claim = Claim { slots, way, lists, buffers_key: 0 };
        let slot = claim.slot();
        if slot.key.load(SeqCst) != key {
            claim.lists().iter().for_each(List::clear);
            slot.writer.store(0, SeqCst);
            slot.key.store(key, SeqCst);
        }
        slot.claimed_at.store(clock::wall().unwrap_or(0) / 1_000_000, SeqCst);
        Some(claim)
    }

    fn slot(&self) -> &Slot {
        &self.slots.get()[self.way]
    }

    fn lists(&self) -> &[List] {
        self.lists.as_ref().map_or(&[], Mapping::get)
    }
}

impl List {
    fn clear(&self) {
        self.words.iter().take(self.used.swap(0, SeqCst) as usize).for_each(|word| word.store(0, Relaxed));
    }
}

impl Buffers for Claim {
    fn read(&self, list: usize) -> Vec<Vec<u8>> {
        let List { used, words } = &self.lists()[list];
        let mut words = words.iter().take(used.load(SeqCst) as usize).map(|word| word.load(Relaxed));
        let next = || words.next().map(|len| words.by_ref().flat_map(u64::to_le_bytes).take(len as usize).collect());
        std::iter::from_fn(next).collect()
    }

    fn push(&mut self, list: usize, delta: &[u8]) -> bool {
        let List { used, words } = &self.lists()[list];
        let count = 1 + delta.len().div_ceil(8);
        let Some(free) = words.get(used.load(SeqCst) as usize..).and_then(|free| free.get(..count)) else {
            return false;
        };
        free[0].store(delta.len() as u64, Relaxed);
        for (word, bytes) in free[1..].iter().zip(delta.chunks(8)) {
            word.store(bytes.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)), Relaxed);
        }
        used.fetch_add(count as u64, SeqCst);
        true
    }

    fn clear(&mut self, list: usize) {
        self.lists()[list].clear();
    }
}

impl Locker for Claim {
    fn load(&self) -> Option<Dot> {
        let slot = self.slot();
        Some(Dot { writer: Writer::new(slot.writer.load(SeqCst))?, seq: slot.seq.load(SeqCst) })
    }

    fn store(&mut self, last: Option<Dot>) {
        let (slot, (writer, seq)) = (self.slot(), last.map_or((0, 0), |last| (last.writer.get(), last.seq)));
        // The process can be killed between any two stores.
        if slot.writer.load(SeqCst) != writer {
            slot.writer.store(0, SeqCst);
        }
        slot.seq.store(seq, SeqCst);
        slot.writer.store(writer, SeqCst);
    }

    fn buffers(&self) -> Option<Box<dyn Buffers>> {
        Some(Box::new(Claim::among(BUFFERED, self.buffers_key)?))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.slots.process == std::process::id() {
            self.lists().iter().for_each(List::clear);
        }
    }
}

impl<T> Mapping<T> {
    /// The caller has allocated these elements.
    fn new(file: &File, offset: usize, count: usize) -> Option<Mapping<T>> {
        // SAFETY: no pointers.
        let start = offset - offset % unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let (size, access) = (offset - start + count * size_of::<T>(), libc::PROT_READ | libc::PROT_WRITE);
        // SAFETY: a new mapping at an address that the kernel chooses.
        let address =
            unsafe { libc::mmap(std::ptr::null_mut(), size, access, libc::MAP_SHARED, file.as_raw_fd(), start as _) };
        if address == libc::MAP_FAILED {
            return None;
        }
        // SAFETY: that mapping. After a failure a child merely keeps the slot locked.
        unsafe { libc::madvise(address, size, libc::MADV_DONTFORK) };
        let pages = address.expose_provenance()..address.addr() + size;
        Some(Mapping { pages, count, process: std::process::id(), elements: PhantomData })
    }

    fn get(&self) -> &[T] {
        let first = std::ptr::with_exposed_provenance(self.pages.end - self.count * size_of::<T>());
        // SAFETY: the mapping lives as long as `self`, and slots and lists consist of atomics, for which any bytes are
        // valid.
        unsafe { std::slice::from_raw_parts(first, self.count) }
    }
}

impl<T> Drop for Mapping<T> {
    fn drop(&mut self) {
        if self.process == std::process::id() {
            // SAFETY: this value's own mapping, which nothing borrows any more.
            unsafe { libc::munmap(std::ptr::with_exposed_provenance_mut(self.pages.start), self.pages.len()) };
        }
    }
}

fn open() -> Option<File> {
    // SAFETY: no arguments.
    let user = unsafe { libc::geteuid() };
    crate::sys::guard::fill_standard();
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    let file = options.open(format!("/dev/shm/bruit-writers-1-{user}")).ok()?;
    file.metadata().ok().filter(|it| it.is_file() && it.uid() == user && it.mode() & 0o077 == 0 && it.nlink() == 1)?;
    // SAFETY: `statfs` is plain data, and valid for writing.
    let is_usable = unsafe {
        let mut system: libc::statfs = std::mem::zeroed();
        libc::fstatfs(file.as_raw_fd(), &mut system) == 0 && i128::from(system.f_type) == i128::from(libc::TMPFS_MAGIC)
    };
    is_usable.then_some(file).filter(|file| allocate(file, 0, offset_of!(Table, lists)).is_some())
}

/// Allocates pages ahead, so that no store can fault.
fn allocate(file: &File, offset: usize, len: usize) -> Option<()> {
    // SAFETY: no pointers.
    (unsafe { libc::fallocate(file.as_raw_fd(), 0, offset as libc::off_t, len as libc::off_t) } == 0).then_some(())
}

fn try_lock(file: &File, index: usize) -> bool {
    // SAFETY: `flock` is plain data, and outlives the call.
    unsafe {
        let mut range: libc::flock = std::mem::zeroed();
        (range.l_type, range.l_start, range.l_len) = (libc::F_WRLCK as libc::c_short, index as libc::off_t, 1);
        libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &range) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_whole_deltas_until_it_is_full() {
        let key = u64::from_le_bytes(crate::random::random().unwrap());
        let mut buffers = Claim::new(key, 0).unwrap().buffers().unwrap();
        let deltas = [1, 8, 9, 40_000].map(|len| (0..len).map(|byte| byte as u8).collect::<Vec<_>>());
        assert!(deltas.iter().all(|delta| buffers.push(1, delta)) && !buffers.push(1, &deltas[3]));
        assert_eq!([buffers.read(0), buffers.read(1)], [Vec::new(), deltas.to_vec()]);
    }

    #[test]
    fn a_slot_has_one_holder_and_passes_to_the_next_claim_of_its_key() {
        let key = u64::from_le_bytes(crate::random::random().unwrap());
        let last = Some(Dot { writer: Writer::new(7).unwrap(), seq: 9 });
        let mut first = Claim::new(key, 0).unwrap();
        first.store(last);
        let second = Claim::new(key, 0).unwrap();
        assert_eq!(second.load(), None);
        drop(first);
        // A process that another test is spawning shares the mapping until its exec.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while Claim::new(key, 0).unwrap().load() != last {
            assert!(std::time::Instant::now() < deadline);
        }
    }
}
