//! Applies the deltas of other members. A delta waits for its causal dependencies, and is then applied atomically.

use alloc::vec::Vec;

use super::entries::{FOREVER, Replaced, Sibling};
use super::journal::Mutant;
use super::messages::{Delta, Message};
use super::replica::{Outcome, Replica, sibling};
use super::tenure::Tenure;
use super::ttl::forget_lifetime;
use crate::replication::version_vector::{Dot, Writer};
use bruit_base::blob::Blob;
use bruit_base::id::NodeName;
use bruit_base::time::Now;

/// The memory limit for deltas that wait for dependencies. Further ones are dropped, and anti-entropy recovers them.
const WAITING_MAX: usize = 4 << 20;

/// The maximum number of writers in a replica. Deltas from further writers are dropped.
const WRITERS_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Waiting {
    pub from: NodeName,
    pub delta: Vec<u8>,
}

impl Replica {
    pub(super) fn on_delta(&mut self, now: Now, from: &NodeName, bytes: &[u8], delta: &Delta<'_>, out: &mut Outcome) {
        self.counts.deltas_in += 1;
        if let Some(needed) = self.apply(now, from, delta, out) {
            self.keep_waiting(needed, Waiting { from: from.clone(), delta: bytes.to_vec() });
            self.peers.follow_ups.on_blocked(from);
            self.repair.compare_by(now.mono + self.settings.patience);
        } else {
            self.apply_waiting(now, delta.writer, out);
        }
    }

    pub(super) fn keep_waiting(&mut self, needed: Dot, waiting: Waiting) {
        if self.waiting_bytes + waiting.delta.len() > WAITING_MAX {
            self.counts.deltas_dropped += 1;
            return;
        }
        self.counts.deltas_waited += 1;
        self.waiting_bytes += waiting.delta.len();
        self.waiting.insert((needed, self.counts.deltas_waited), waiting);
    }

    /// Applies the waiting deltas that this writer's progress has unblocked, and transitively those that waited for
    /// them.
    pub(super) fn apply_waiting(&mut self, now: Now, writer: Writer, out: &mut Outcome) {
        let mut writers = Vec::from([writer]);
        while let Some(writer) = writers.pop() {
            loop {
                let known = Dot { writer, seq: self.known.get(writer) };
                let next = self.waiting.range((Dot { writer, seq: 0 }, 0)..=(known, u64::MAX)).next();
                let Some(key) = next.map(|(&key, _)| key) else { break };
                let waiting = self.waiting.remove(&key).expect("it was found above");
                self.waiting_bytes -= waiting.delta.len();
                let Ok(Some(Message::Delta(delta))) = Message::read(&waiting.delta) else { continue };
                if self.is_of_other_member(&waiting.from, &delta) {
                    self.counts.malformed += 1;
                    continue;
                }
                match self.apply(now, &waiting.from, &delta, out) {
                    Some(needed) => self.keep_waiting(needed, Waiting { from: waiting.from, delta: waiting.delta }),
                    None if delta.writer != writer => writers.push(delta.writer),
                    None => {}
                }
            }
        }
    }

    pub(super) fn apply_all_waiting(&mut self, now: Now, out: &mut Outcome) {
        // A delta that waits for an orphan is never woken, but a catch-up may have brought its writes.
        let mut obsolete = Vec::new();
        self.waiting.retain(|(needed, _), waiting| {
            let is_obsolete = !self.known.common().covers(*needed)
                && matches!(Message::read(&waiting.delta), Ok(Some(Message::Delta(delta))) if delta.last <= self.known.get(delta.writer));
            obsolete.extend(is_obsolete.then(|| core::mem::take(&mut waiting.delta)));
            !is_obsolete
        });
        for bytes in obsolete {
            self.waiting_bytes -= bytes.len();
            let Ok(Some(Message::Delta(delta))) = Message::read(&bytes) else { continue };
            // The orphan has not arrived yet, so only this delta records its deletion.
            for write in &delta.writes {
                if write.replaced.iter().any(|&dot| !self.known.of(write.key).covers(dot)) {
                    self.merge_among_orphans(now, write.key, &write.replaced, None, out);
                }
            }
        }
        let writers: Vec<Writer> = self.waiting.keys().map(|(dot, _)| dot.writer).collect();
        writers.into_iter().for_each(|writer| self.apply_waiting(now, writer, out));
    }

    /// Applies a delta atomically, or returns the missing dependency.
    pub(super) fn apply(&mut self, now: Now, from: &NodeName, delta: &Delta<'_>, out: &mut Outcome) -> Option<Dot> {
        let writer = delta.writer;
        let (known, tenure) = (self.known.get(writer), Tenure::of(Dot { writer, seq: delta.last }));
        if tenure == self.tenure || delta.last <= known {
            self.counts.deltas_known += 1;
            return None;
        }
        if delta.writes.iter().filter_map(|write| write.stored).any(|stored| !self.settings.kind.takes(&stored)) {
            self.counts.malformed += 1;
            return None;
        }
        if known == 0 && self.known.common().len() >= WRITERS_MAX {
            self.counts.deltas_dropped += 1;
            return None;
        }
        if delta.first > known + 1 {
            return Some(Dot { writer, seq: delta.first - 1 });
        }
        for write in &delta.writes {
            let is_known =
                |dot: Dot| dot.writer == writer || self.known.common().covers(dot) || self.has_seen(write.key, dot);
            if let Some(&needed) = write.replaced.iter().find(|&&dot| !is_known(dot)) {
                return Some(needed);
            }
        }
        let mut last_proof = Vec::new();
        for write in &delta.writes {
            let proof = write.proof.unpack(&mut last_proof).filter(|_| write.stored.is_some());
            // Anti-entropy may already have delivered this write, or one that replaced it, for this key range.
            if write.seq <= if self.known.parts() == 0 { known } else { self.known.of(write.key).get(writer) } {
                continue;
            }
            let dot = Dot { writer, seq: write.seq };
            let new = write.stored.map(|stored| sibling(dot, &self.aged(now, stored), self.settings.window, now.mono));
            if self.orphans.are_expected() {
                self.merge_among_orphans(now, write.key, &write.replaced, new, out);
                proof.into_iter().for_each(|proof| self.entries.add_proof(write.key, dot, proof));
                continue;
            }
            let until = new.as_ref().map_or(FOREVER, |new| new.until);
            let on_gone = |gone: &Sibling| forget_lifetime(&mut self.lifetimes, gone);
            let replaced = Replaced::These(&write.replaced);
            if let Some(key) = self.entries.replace(write.key, false, replaced, on_gone, |_| new) {
                out.changed.push(key);
            }
            proof.into_iter().for_each(|proof| self.entries.proofs.insert(dot, proof));
            self.expires(until, dot, write.key);
            write.stored.into_iter().for_each(|stored| self.clock.see(stored.stamp, now.wall));
        }
        self.names.learn(tenure, from);
        self.learn(Dot { writer, seq: delta.last });
        self.peers.acks.answer(Dot { writer, seq: delta.last }, &mut out.outgoing);
        self.repair.compare_by(now.mono + self.settings.compare_soon);
        None
    }

    pub(super) fn learn(&mut self, dot: Dot) {
        self.known.raise(dot);
        self.repair.note_recent(dot.writer);
    }

    /// Applies the changes to one key from another replica's page.
    pub(super) fn take_over(&mut self, now: Now, key: &[u8], gone: &[Dot], new: Vec<Sibling>, out: &mut Outcome) {
        if self.orphans.are_expected() {
            return self.merge_among_orphans(now, key, gone, new, out);
        }
        if !gone.is_empty() {
            let on_gone = |gone: &Sibling| forget_lifetime(&mut self.lifetimes, gone);
            self.entries.replace(key, false, Replaced::These(gone), on_gone, |_| None);
        }
        new.into_iter().for_each(|sibling| self.add_sibling(now, key, sibling));
        if self.journal_rules.lack(Mutant::SkipsCatchUps) {
            self.entries.forget_change(key);
        }
        out.changed.push(Blob::new(key));
    }

    /// Replaces a key's values with those from the journal.
    pub(super) fn restore_entry(&mut self, now: Now, key: &[u8], values: Vec<Sibling>) {
        let on_gone = |gone: &Sibling| forget_lifetime(&mut self.lifetimes, gone);
        self.entries.replace(key, false, Replaced::All, on_gone, |_| None);
        values.into_iter().for_each(|sibling| self.add_sibling(now, key, sibling));
    }

    #[inline]
    pub(super) fn add_sibling(&mut self, now: Now, key: &[u8], sibling: Sibling) {
        self.expires(sibling.until, sibling.dot, key);
        self.clock.see(sibling.stamp, now.wall);
        self.entries.replace(key, false, Replaced::These(&[]), |_| {}, |_| Some(sibling));
    }
}
