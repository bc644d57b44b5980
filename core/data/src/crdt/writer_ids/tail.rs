//! The tail: a writer's latest deltas, kept in its [`Locker`](super::Locker) until its journal has them.
//!
//! A writer can be killed after it has numbered a write, and before any replica or its disk has it. Its heir cannot
//! tell such a write from one that is still in flight, and would have to take a new id. Instead it replays the tail, as
//! if those deltas had arrived late.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::crdt::messages::Message;
use crate::crdt::mutants::Mutant;
use crate::crdt::replica::{Outcome, Replica};
use crate::crdt::signing::author_of;
use crate::replication::version_vector::{Dot, VersionVector};
use bruit_base::sorted::sort_by_key;
use bruit_base::time::{Duration, Instant, Now};

/// More unsent writes, or more deltas at once, would overflow the buffers anyway.
const BACKLOG_MAX: usize = 4096;
const DELTAS_MAX: usize = 4;

/// Two bounded lists of deltas, 0 and 1, which outlive a killed process. No call may block.
pub trait Buffers: Send + Sync + core::fmt::Debug {
    fn read(&self, list: usize) -> Vec<Vec<u8>>;
    /// Atomic. Returns false if the delta does not fit.
    fn push(&mut self, list: usize, delta: &[u8]) -> bool;
    fn clear(&mut self, list: usize);
}

#[derive(Debug)]
pub struct Tail {
    buffers: Box<dyn Buffers>,
    /// The list that takes new deltas.
    current: usize,
    /// The last dot in each list.
    ends: [Option<Dot>; 2],
    /// The predecessors' unapplied deltas, in reverse order.
    found: Vec<Vec<u8>>,
}

impl Tail {
    pub fn new(buffers: Box<dyn Buffers>) -> Tail {
        let end = |bytes: &Vec<u8>| match Message::read(bytes) {
            Ok(Some(Message::Delta(delta))) => Some(Dot { writer: delta.writer, seq: delta.last }),
            _ => None,
        };
        let lists = [buffers.read(0), buffers.read(1)];
        let ends = lists.each_ref().map(|list| list.last().and_then(end));
        let mut found: Vec<_> = lists.into_iter().flatten().map(|bytes| (end(&bytes), bytes)).collect();
        sort_by_key(&mut found, |&(end, _)| end);
        let found = found.into_iter().rev().map(|(_, bytes)| bytes).collect();
        Tail { buffers, current: usize::from(ends[0] < ends[1]), ends, found }
    }

    /// Clears the lists whose deltas the journal has synced.
    pub fn trim(&mut self, synced: &VersionVector) {
        for list in 0..2 {
            if self.ends[list].take_if(|end| synced.covers(*end)).is_some() {
                self.buffers.clear(list);
            }
        }
        if self.ends[1 - self.current].is_none() {
            self.current = 1 - self.current;
        }
    }

    pub(super) fn extend(&mut self, deltas: Vec<(Vec<u8>, Dot)>) {
        self.found = Vec::new();
        for (delta, end) in deltas {
            let fits = self.buffers.push(self.current, &delta) || {
                self.current = 1 - self.current;
                self.buffers.clear(self.current);
                self.buffers.push(self.current, &delta)
            };
            self.ends[self.current] = fits.then_some(end);
        }
    }
}

impl Replica {
    /// The writes that are about to be sealed, as deltas with their last dots. Empty if there is no tail.
    #[inline]
    pub(in crate::crdt) fn tail_deltas(&mut self, now: Instant) -> Vec<(Vec<u8>, Dot)> {
        let (mut deltas, mut next) = (Vec::new(), self.sealed);
        let is_kept = self.succession.tail.is_some() && self.unsent.len() <= BACKLOG_MAX;
        while is_kept && next < self.next && deltas.len() < DELTAS_MAX {
            let (delta, last) = self.delta_from(now, next);
            deltas.push((delta, self.tenure.dot(last)));
            (next, self.stored) = (last + 1, self.next);
        }
        deltas
    }

    /// Applies the predecessors' deltas as soon as their causal dependencies have arrived.
    #[inline]
    pub(in crate::crdt) fn replay_tail(&mut self, now: Now, out: &mut Outcome) {
        let Some(mut tail) = self.succession.tail.take_if(|tail| !tail.found.is_empty()) else { return };
        // A wiped `data_dir` in a new cluster must stay empty.
        let writer = self.succession.locker.as_ref().and_then(|locker| locker.load()).map(|last| last.writer);
        let writer = writer.filter(|&writer| self.known.get(writer) > 0 && !self.rules.lack(Mutant::LosesTail));
        let (name, stall) = (self.settings.name.clone(), core::mem::replace(&mut self.stall, Duration::MAX));
        while let Some((bytes, writer)) = tail.found.last().zip(writer) {
            if let Ok(Some(Message::Delta(delta))) = Message::read(bytes)
                && delta.writer == writer
                && self.apply(now, author_of(&delta).as_ref().unwrap_or(&name), &delta, out).is_some()
            {
                break;
            }
            tail.found.pop();
        }
        (self.succession.tail, self.stall) = (Some(tail), stall);
        self.admit_ephemerals(now.mono, None);
    }
}
