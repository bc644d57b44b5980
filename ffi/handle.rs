//! Generational handles. A `bruit_node *` is not an address but a token that encodes a slot and its generation. Calls
//! look the token up and never dereference it, so NULL, garbage, a double free and a use after free all become error
//! codes.
//!
//! Lookups are lock-free, because the process may have forked while another thread held a lock. A slot's state is one
//! word, `generation | phase | readers`. A thread that finds the right generation in phase LIVE increments `readers`,
//! clones the `Arc`, and decrements `readers`.

use std::cell::UnsafeCell;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicPtr, AtomicU64, AtomicUsize, Ordering};

use bruit_core::error::{Code, Error, Result};

const CHUNK: usize = 64;
const CHUNKS: usize = 1024;
/// The maximum number of objects of one kind, beyond which `insert` returns `E_LIMIT`. Slots are reused, but chunks
/// are never freed.
const SLOTS_MAX: usize = CHUNK * CHUNKS;

// The bits of a token, from the lowest: 1 (so that a token is no aligned address) | kind | slot | generation.
const KIND_BITS: u32 = 3;
const SLOT_BITS: u32 = 16;
const GENERATION_SHIFT: u32 = 1 + KIND_BITS + SLOT_BITS;
/// 44 bits on a 64-bit machine, 12 on a 32-bit one. After 2 to the power of that many reuses of a slot, a stale token
/// could match again. At most 32, so that the generation fits its half of the state.
const GENERATION_BITS: u32 = if usize::BITS - GENERATION_SHIFT < 32 { usize::BITS - GENERATION_SHIFT } else { 32 };
const GENERATION_MASK: u64 = (1 << GENERATION_BITS) - 1;
const _: () = assert!(SLOTS_MAX == 1 << SLOT_BITS);

// The bits of the state, from the lowest: readers (30) | phase (2) | generation (32).
const READERS: u64 = (1 << 30) - 1;
const FREE: u64 = 0 << 30;
const LIVE: u64 = 1 << 30;
/// A thread is filling or emptying the slot.
const BUSY: u64 = 2 << 30;
const PHASE: u64 = 3 << 30;

struct Slot<T> {
    state: AtomicU64,
    value: UnsafeCell<Option<Arc<T>>>,
}

type Chunk<T> = [Slot<T>; CHUNK];

/// All live objects of one kind.
pub struct Slab<T> {
    kind: usize,
    /// The parameter name, for error messages.
    name: &'static str,
    /// The functions that create these handles, for error messages.
    makers: &'static str,
    chunks: [AtomicPtr<Chunk<T>>; CHUNKS],
    /// Where the search for a free slot starts.
    hint: AtomicUsize,
}

// SAFETY: only the thread that moved a slot to BUSY, and saw no reader, writes its value. Only threads that are counted
// as readers of a LIVE slot read it.
unsafe impl<T: Send + Sync> Sync for Slab<T> {}

impl<T> Slab<T> {
    /// `kind` (0 to 7) keeps the tokens of one slab apart from those of another.
    pub const fn new(kind: usize, name: &'static str, makers: &'static str) -> Slab<T> {
        assert!(kind < 1 << KIND_BITS);
        let chunks = [const { AtomicPtr::new(ptr::null_mut()) }; CHUNKS];
        Slab { kind, name, makers, chunks, hint: AtomicUsize::new(0) }
    }

    /// Stores `value` and returns its token, which is never 0.
    pub fn insert(&self, value: Arc<T>) -> Result<usize> {
        let start = self.hint.load(Ordering::Relaxed);
        for index in (start..SLOTS_MAX).chain(0..start) {
            let slot = self.slot_or_make(index);
            let state = slot.state.load(Ordering::Relaxed);
            if state & PHASE != FREE {
                continue;
            }
            // Another thread may take the slot between the load and the exchange. Then the next slot is tried.
            if slot.state.compare_exchange(state, state | BUSY, Ordering::Acquire, Ordering::Relaxed).is_err() {
                continue;
            }
            // SAFETY: the slot is BUSY and has no readers, so only this thread uses it.
            unsafe { *slot.value.get() = Some(value) };
            slot.state.store((state & !PHASE) | LIVE, Ordering::Release);
            self.hint.store((index + 1) % SLOTS_MAX, Ordering::Relaxed);
            return Ok(self.token(index, state >> 32));
        }
        Err(Error::new(
            Code::Limit,
            format!("the limit of {SLOTS_MAX} {} handles has been reached: free some first", self.name),
        ))
    }

    /// `E_HANDLE` unless `token` is one of this slab and was not removed.
    pub fn get(&self, token: usize) -> Result<Arc<T>> {
        self.look(token).ok_or_else(|| self.unknown(token))
    }

    /// Like `get`, but async-signal-safe: it neither locks nor allocates.
    pub fn look(&self, token: usize) -> Option<Arc<T>> {
        let (slot, generation) = self.find(token)?;
        let mut state = slot.state.load(Ordering::Relaxed);
        loop {
            if state >> 32 != generation || state & PHASE != LIVE {
                return None;
            }
            match slot.state.compare_exchange_weak(state, state + 1, Ordering::Acquire, Ordering::Relaxed) {
                Ok(_) => break,
                Err(now) => state = now,
            }
        }
        // SAFETY: this thread is counted as a reader of a LIVE slot, and nobody writes the value until it has counted
        // itself out.
        let value = unsafe { (*slot.value.get()).clone() };
        slot.state.fetch_sub(1, Ordering::Release);
        value
    }

    /// Invalidates the token. If several threads race to remove it, one of them gets the value.
    pub fn remove(&self, token: usize) -> Result<Arc<T>> {
        let (slot, generation) = self.find(token).ok_or_else(|| self.unknown(token))?;
        let mut state = slot.state.load(Ordering::Relaxed);
        loop {
            if state >> 32 != generation || state & PHASE != LIVE {
                return Err(self.unknown(token));
            }
            let busy = (state & !PHASE) | BUSY;
            match slot.state.compare_exchange_weak(state, busy, Ordering::Acquire, Ordering::Relaxed) {
                Ok(_) => break,
                Err(now) => state = now,
            }
        }
        // A reader holds the slot only while it clones an Arc, but a fork can strand one in the child forever. In that
        // case abandon the slot, which leaks one reference.
        for _ in 0..10_000 {
            if slot.state.load(Ordering::Acquire) & READERS == 0 {
                // SAFETY: the slot is BUSY and has no readers, so only this thread uses it.
                let value = unsafe { (*slot.value.get()).take() };
                slot.state.store((((generation + 1) & GENERATION_MASK) << 32) | FREE, Ordering::Release);
                self.hint.fetch_min(self.index(token), Ordering::Relaxed);
                return value.ok_or_else(|| self.unknown(token));
            }
            std::thread::yield_now();
        }
        // SAFETY: no other thread writes a BUSY slot, and readers clone the Arc in the same way.
        unsafe { (*slot.value.get()).clone() }.ok_or_else(|| self.unknown(token))
    }

    fn unknown(&self, token: usize) -> Error {
        let what = if token == 0 { "is NULL" } else { "is no handle, or was freed" };
        Error::new(Code::Handle, format!("{} {what}: expected one that {} gave", self.name, self.makers))
    }

    fn token(&self, index: usize, generation: u64) -> usize {
        // The mask keeps the generation within usize.
        (generation as usize) << GENERATION_SHIFT | index << (1 + KIND_BITS) | self.kind << 1 | 1
    }

    fn index(&self, token: usize) -> usize {
        token >> (1 + KIND_BITS) & (SLOTS_MAX - 1)
    }

    fn find(&self, token: usize) -> Option<(&Slot<T>, u64)> {
        let index = self.index(token);
        let generation = (token >> GENERATION_SHIFT) as u64;
        let chunk = self.chunks[index / CHUNK].load(Ordering::Acquire);
        if token & ((1 << (1 + KIND_BITS)) - 1) != self.kind << 1 | 1 || chunk.is_null() {
            return None;
        }
        // SAFETY: `slot_or_make` made the chunk, and chunks are never freed.
        Some((unsafe { &(&*chunk)[index % CHUNK] }, generation))
    }

    fn slot_or_make(&self, index: usize) -> &Slot<T> {
        let place = &self.chunks[index / CHUNK];
        let mut chunk = place.load(Ordering::Acquire);
        if chunk.is_null() {
            let slot = || Slot { state: AtomicU64::new(1 << 32 | FREE), value: UnsafeCell::new(None) };
            let made: Box<Chunk<T>> = Box::new(std::array::from_fn(|_| slot()));
            let made = Box::into_raw(made);
            chunk = match place.compare_exchange(ptr::null_mut(), made, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => made,
                Err(other) => {
                    // SAFETY: `made` was not published.
                    drop(unsafe { Box::from_raw(made) });
                    other
                }
            };
        }
        // SAFETY: chunks are never freed.
        unsafe { &(&*chunk)[index % CHUNK] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_worth_nothing_after_its_removal() {
        static SLAB: Slab<u32> = Slab::new(1, "test", "a test");
        let token = SLAB.insert(Arc::new(7)).unwrap();
        assert_eq!(*SLAB.get(token).unwrap(), 7);
        assert_eq!(*SLAB.remove(token).unwrap(), 7);
        assert_eq!(SLAB.get(token).unwrap_err().code, Code::Handle);
        assert_eq!(SLAB.remove(token).unwrap_err().code, Code::Handle);
        // The slot's next tenant has another token.
        let next = SLAB.insert(Arc::new(8)).unwrap();
        assert_ne!(next, token);
        assert_eq!(SLAB.get(token).unwrap_err().code, Code::Handle);
    }

    #[test]
    fn garbage_and_tokens_of_another_kind_are_refused() {
        static ONE: Slab<u32> = Slab::new(1, "one", "a test");
        static TWO: Slab<u32> = Slab::new(2, "two", "a test");
        let token = ONE.insert(Arc::new(1)).unwrap();
        TWO.insert(Arc::new(2)).unwrap();
        assert!(TWO.get(token).is_err());
        for garbage in [0, 1, 2, 3, usize::MAX, usize::MAX - 1, &raw const ONE as usize, token ^ 1, token + 16] {
            assert_eq!(ONE.get(garbage).unwrap_err().code, Code::Handle);
        }
    }

    #[test]
    fn threads_that_race_for_a_token_get_one_value_between_them() {
        static SLAB: Slab<String> = Slab::new(3, "race", "a test");
        for round in 0..200 {
            let token = SLAB.insert(Arc::new(format!("{round}"))).unwrap();
            let winners: usize = std::thread::scope(|scope| {
                let racers: Vec<_> = (0..4)
                    .map(|_| {
                        scope.spawn(move || {
                            if let Ok(value) = SLAB.get(token) {
                                assert_eq!(*value, format!("{round}"));
                            }
                            usize::from(SLAB.remove(token).is_ok())
                        })
                    })
                    .collect();
                racers.into_iter().map(|racer| racer.join().unwrap()).sum()
            });
            assert_eq!(winners, 1);
        }
    }

    #[test]
    fn slots_beyond_the_first_chunk_are_found() {
        static SLAB: Slab<usize> = Slab::new(4, "many", "a test");
        let tokens: Vec<usize> = (0..CHUNK * 3).map(|n| SLAB.insert(Arc::new(n)).unwrap()).collect();
        for (n, token) in tokens.iter().enumerate() {
            assert_eq!(*SLAB.get(*token).unwrap(), n);
        }
    }
}
