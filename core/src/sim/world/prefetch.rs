//! Loads what the next steps will read into the processor's cache.
//!
//! The engines of a thousand nodes fit in no cache, and a step that waits for each of its fifty lines takes five times as long as its
//! instructions. The queue knows the next steps. So each step passes four stages before its turn comes, and each stage reads only what
//! the one before has loaded.

use core::mem::size_of;

use super::machine::Node;
use super::{Entry, World, index};
use crate::id::RunId;
use crate::sim::queue::SORTED;

/// How many steps before its turn an entry passes each stage. Memory answers in less time than two steps take.
const PARCEL: usize = SORTED - 1;
const NODE: usize = 6;
const INDEX: usize = 4;
const MEMBER: usize = 2;

/// Fewer engines stay in the cache.
const NODES_MIN: usize = 200;

const LINE: usize = 64;

impl World {
    pub(super) fn prefetch(&self) {
        if self.nodes.len() < NODES_MIN {
            return;
        }
        match self.queue.peek(PARCEL) {
            Some(Entry::Arrival(parcel)) => load(&self.parcels[parcel as usize]),
            Some(Entry::Timer(i)) => load(&self.nodes[i as usize].deadline),
            _ => {}
        }
        if let Some((node, _)) = self.reader(NODE) {
            load(node);
        }
        if let Some((node, sender)) = self.reader(INDEX) {
            node.engine.first_reads(sender).into_iter().for_each(load_line);
        }
        if let Some(entry) = self.reader(MEMBER).and_then(|(node, sender)| node.engine.entry_read(sender)) {
            load(entry);
        }
    }

    /// The node whose engine has a turn after that many steps, and the sender of its packet.
    fn reader(&self, steps: usize) -> Option<(&Node, Option<RunId>)> {
        match self.queue.peek(steps)? {
            // Most timers were set for an answer that has arrived since.
            Entry::Timer(i) => Some((&self.nodes[i as usize], None))
                .filter(|(node, _)| node.deadline.is_some() && node.deadline <= node.timer),
            Entry::Arrival(parcel) => {
                let parcel = &self.parcels[parcel as usize];
                load_line(parcel.bytes.as_ptr());
                Some((self.nodes.get(index(parcel.to)?)?, Some(parcel.sender)))
            }
            Entry::Ready(_) | Entry::Plan(_) => None,
        }
    }
}

fn load<T>(value: &T) {
    let start = (&raw const *value).cast::<u8>();
    (0..size_of::<T>()).step_by(LINE).chain([size_of::<T>() - 1]).for_each(|at| load_line(start.wrapping_add(at)));
}

/// Other processors run the same steps without it.
#[allow(unsafe_code)]
#[cfg_attr(not(target_arch = "x86_64"), expect(unused_variables))]
fn load_line(at: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch reads nothing and cannot fault, whatever the address is. Every x86_64 processor has the instruction.
    unsafe {
        core::arch::x86_64::_mm_prefetch::<{ core::arch::x86_64::_MM_HINT_T1 }>(at.cast());
    }
}
