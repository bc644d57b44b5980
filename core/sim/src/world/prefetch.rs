//! Loads what the next steps will read into the processor's cache.
//!
//! The engines of a thousand nodes fit in no cache, and a step that waits for each of its seventy lines takes several times as long as
//! its instructions. The queue knows the next steps. So each step passes some stages before its turn comes, and each stage reads only
//! memory that the stage before it has loaded. That saves a quarter of the CPU time with 4,000 idle members, and little with 1,000.
//!
//! Two things make the processor wait even for a prefetch. One is a page that is not in its TLB. It looks for several at once, so the
//! single lines of a batch of steps are asked for together. The other is a full queue of misses, so nodes are loaded in pieces.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::{mem, ptr};

use super::machine::Node;
use super::packets::Parcel;
use super::{Entry, NodeIndex, World, index};
use crate::queue::SORTED;
use bruit_proto::id::RunId;

/// So many steps pass a stage together, at most. The fewer nodes there are, the fewer steps are known in advance.
const BATCH_MAX: usize = 8;
const NODES_PER_STEP: usize = 500;

/// How many batches before their turns steps begin with the stages.
const AHEAD: usize = 5;
const _: () = assert!((AHEAD + 1) * BATCH_MAX <= SORTED);

/// Fewer engines stay in the cache.
const NODES_MIN: usize = 200;

const LINE: usize = 64;
const PIECE: usize = 22 * LINE;
const PAGE: usize = 4096;

#[derive(Default)]
pub(super) struct Prefetcher {
    /// The step at which the next batch is due.
    next: u64,
    /// The stages that the next batch passes, and memory for the batch after it.
    stages: [Vec<Stage>; 2],
    /// Addresses that this batch asks for.
    lines: Vec<usize>,
    /// The addresses of pieces of nodes that are yet to be loaded.
    pieces: VecDeque<usize>,
}

/// A run is the sender of a packet. Without one the node has a tick.
#[derive(Clone, Copy)]
enum Stage {
    /// Finds the receiver of a parcel.
    Parcel(u32),
    /// Finds out whether a timer is still needed.
    Timer(NodeIndex),
    /// Loads what the engine reads first outside itself.
    Index(NodeIndex, Option<RunId>),
    /// Loads the entry of the sender, or of the member that is pinged next.
    Member(NodeIndex, Option<RunId>),
    /// Loads what the network reads of that member's node.
    Receiver(NodeIndex),
}

impl Prefetcher {
    /// To be called every few hundred instructions.
    #[inline]
    pub fn go_on(&mut self) {
        if let Some(piece) = self.pieces.pop_front() {
            (0..PIECE / LINE).for_each(|line| load_line(piece + line * LINE));
        }
    }

    /// Asks for a value of up to two lines.
    fn want<T>(&mut self, value: &T) {
        let start = ptr::from_ref(value).addr();
        self.lines.push(start);
        if start % LINE + size_of::<T>() > LINE {
            self.lines.push(start + size_of::<T>() - 1);
        }
    }

    fn want_node(&mut self, node: &Node) {
        let start = ptr::from_ref(node).addr();
        let whole = start..start + size_of::<Node>();
        self.lines.extend(whole.clone().step_by(PAGE).chain([whole.end - 1]));
        self.pieces.extend(whole.step_by(PIECE));
    }

    /// Returns the stage that follows.
    fn pass(&mut self, stage: Stage, nodes: &[Node], parcels: &[Parcel]) -> Option<Stage> {
        match stage {
            Stage::Parcel(parcel) => {
                let Parcel { bytes, to, sender, .. } = &parcels[parcel as usize];
                self.lines.push(bytes.as_ptr().addr());
                let i = index(*to)?;
                self.want_node(nodes.get(i)?);
                Some(Stage::Index(i, Some(*sender)))
            }
            Stage::Timer(i) => {
                // Most timers were set for an answer that has arrived since.
                let node = Some(&nodes[i]).filter(|node| node.deadline.is_some() && node.deadline <= node.timer)?;
                self.want_node(node);
                Some(Stage::Index(i, None))
            }
            Stage::Index(i, sender) => {
                self.lines.extend(nodes[i].engine.first_reads(sender).map(<*const u8>::addr));
                Some(Stage::Member(i, sender))
            }
            Stage::Member(i, sender) => {
                self.want(nodes[i].engine.entry_read(sender)?);
                sender.is_none().then_some(Stage::Receiver(i))
            }
            Stage::Receiver(i) => {
                let target = nodes[i].engine.entry_read(None)?.as_ref()?;
                let Node { up, addr, config, .. } = nodes.get(index(target.addr())?)?;
                self.want(up);
                self.want(addr);
                self.want(config);
                None
            }
        }
    }
}

impl World {
    #[inline]
    pub(super) fn prefetch(&mut self) {
        if self.nodes.len() >= NODES_MIN && self.steps >= self.prefetcher.next {
            self.prefetch_batch();
        }
        self.prefetcher.go_on();
    }

    fn prefetch_batch(&mut self) {
        let World { prefetcher, nodes, parcels, queue, steps, .. } = self;
        let batch = nodes.len().div_ceil(NODES_PER_STEP).min(BATCH_MAX);
        prefetcher.next = *steps + batch as u64;
        while !prefetcher.pieces.is_empty() {
            prefetcher.go_on();
        }
        let [mut due, mut next] = mem::take(&mut prefetcher.stages);
        next.extend(due.drain(..).filter_map(|stage| prefetcher.pass(stage, nodes, parcels)));
        for entry in (AHEAD * batch..(AHEAD + 1) * batch).map_while(|places| queue.peek(places)) {
            match entry {
                Entry::Arrival(parcel) => {
                    prefetcher.want(&parcels[parcel as usize]);
                    next.push(Stage::Parcel(parcel));
                }
                Entry::Timer(i) => {
                    let Node { deadline, timer, busy, up, .. } = &nodes[i as usize];
                    prefetcher.want(deadline);
                    prefetcher.want(timer);
                    prefetcher.want(busy);
                    prefetcher.want(up);
                    next.push(Stage::Timer(i as usize));
                }
                Entry::Ready(_) | Entry::Plan(_) | Entry::Threads(_) => {}
            }
        }
        prefetcher.stages = [next, due];
        prefetcher.lines.drain(..).for_each(load_line);
    }
}

/// Other processors run the same steps without it.
#[allow(unsafe_code)]
#[cfg_attr(not(target_arch = "x86_64"), expect(unused_variables))]
fn load_line(address: usize) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch reads nothing and cannot fault, whatever the address is. Every x86_64 processor has the instruction.
    unsafe {
        core::arch::x86_64::_mm_prefetch::<{ core::arch::x86_64::_MM_HINT_T1 }>(ptr::without_provenance(address));
    }
}
