//! Openings inherit writer ids from each other, so that version vectors and counters grow with live writers, not past
//! ones.
//!
//! An id has one holder at a time (compare handoff counters, Almeida and Baquero 2013). It passes on in two ways, and
//! neither involves a file that could be cloned or restored:
//!
//! - After a hand-over, the replica that has confirmed it keeps the id among its `spares`, and grants it to the next
//!   writer.
//! - Otherwise, or with `keep_writer_ids`, the id stays in the [`Locker`], for the next opening of the same `data_dir`.
//!   So does the `tail` of its writes.
//!
//! An heir needs all writes under the id, because its own dots imply them. So an opening *holds back* its first writes,
//! under the opening's own id, and relabels them if it inherits another. In doubt it keeps its own.
//!
//! ```text
//! Undecided ──first write──▶ Holding ──an id fits, there is none, or time is up──▶ Writing ──hand-over──▶ Retired
//! ```

mod spares;
mod tail;

use alloc::boxed::Box;
use alloc::vec::Vec;

pub use self::spares::Notice;
use self::spares::Spares;
pub use self::tail::Buffers;
use self::tail::Tail;
use super::entries::{FOREVER, Replaced, Sibling};
use super::mutants::Mutant;
use super::replica::{Kind, Outcome, Outgoing, Replica, Settings};
use super::tenure::Tenure;
use super::ttl::forget_lifetime;
use crate::replication::version_vector::{Dot, Writer};
use bruit_base::id::RunId;
use bruit_base::time::{Instant, Now, earliest};

/// How long first writes are held back once another replica is known, in units of `patience`. Not derived; one second
/// by default.
const HOLD: u32 = 5;

/// Memory that outlives a process, but that no backup contains. One opening has it at a time.
pub trait Locker: Send + Sync + core::fmt::Debug {
    fn load(&self) -> Option<Dot>;
    /// Takes effect before it returns, and must not block.
    fn store(&mut self, last: Option<Dot>);
    /// Claims the buffers that the previous opening had, or else empty ones. They are scarce.
    fn buffers(&self) -> Option<Box<dyn Buffers>>;
}

#[derive(Debug)]
pub(super) struct Succession {
    stage: Stage,
    spares: Spares,
    /// Holds the last dot that this opening, or its predecessor, may have exposed.
    locker: Option<Box<dyn Locker>>,
    /// The id stays in the locker even after a hand-over.
    keeps_id: bool,
    pub tail: Option<Tail>,
    /// The last sequence number before this opening's tenure.
    inherited: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Undecided,
    Holding { until: Instant, has_met_peer: bool },
    Writing,
    Retired,
}

impl Succession {
    pub fn new(settings: &Settings) -> Succession {
        let spares = Spares::new(settings.id, settings.writer);
        Succession { stage: Stage::Undecided, spares, locker: None, keeps_id: false, tail: None, inherited: 0 }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let held_until = if let Stage::Holding { until, .. } = self.stage { Some(until) } else { None };
        earliest([held_until.filter(|&at| at < FOREVER), self.spares.deadline()])
    }

    /// Call it before a dot leaves the process.
    pub fn on_sealed(&mut self, last: Dot, deltas: Vec<(Vec<u8>, Dot)>) {
        assert!(self.stage == Stage::Writing, "only the holder of an id writes under it");
        self.locker.iter_mut().for_each(|locker| locker.store(Some(last)));
        // In this order, so that an heir never reuses a dot of the tail.
        if let Some(tail) = &mut self.tail {
            tail.extend(deltas);
        }
    }

    fn candidates(&self) -> impl Iterator<Item = Dot> {
        self.locker.iter().filter_map(|locker| locker.load()).chain(self.spares.iter())
    }
}

impl Replica {
    /// Call it before the first write.
    pub fn set_locker(&mut self, locker: Option<Box<dyn Locker>>, keeps_id: bool) {
        self.succession.keeps_id = keeps_id && locker.is_some();
        // Only a writer that has already ended once without a hand-over pays for a tail.
        let buffers = locker.as_ref().filter(|locker| locker.load().is_some()).and_then(|locker| locker.buffers());
        (self.succession.locker, self.succession.tail) = (locker, buffers.map(Tail::new));
    }

    /// The last write of this opening's predecessors.
    pub fn inherited(&self) -> Dot {
        Dot { writer: self.tenure.writer(), seq: self.succession.inherited }
    }

    /// Whether local writes are held back until a writer id is chosen. Do not send or journal them, because either
    /// forces the choice.
    #[inline]
    pub fn is_holding(&self) -> bool {
        self.is_undecided() && self.next > 1
    }

    /// Whether the opening has given up its id, and so cannot write.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.succession.stage == Stage::Retired
    }

    fn has_spare_ids(&self) -> bool {
        self.succession.spares.iter().next().is_some()
    }

    #[inline]
    fn is_undecided(&self) -> bool {
        matches!(self.succession.stage, Stage::Undecided | Stage::Holding { .. })
    }

    /// The first write has been made, and no step has seen it yet.
    pub(super) fn must_begin_hold(&self) -> bool {
        self.succession.stage == Stage::Undecided && self.next > 1
    }

    pub(super) fn on_notice(&mut self, from: RunId, notice: Notice, out: &mut Outcome) {
        let wants_one = self.is_undecided() && !self.has_spare_ids();
        self.succession.spares.receive(from, notice, wants_one, self.known.common(), self.rules, &mut out.outgoing);
    }

    /// Runs after every step.
    pub(super) fn advance_succession(&mut self, now: Now, out: &mut Outcome) {
        if self.must_begin_hold() {
            // A node that is still joining could send nothing anyway. But its journal must not wait for that.
            let until = if self.acks().has_journal() { now.mono + self.settings.patience } else { FOREVER };
            self.succession.stage = Stage::Holding { until, has_met_peer: false };
        }
        if matches!(self.succession.stage, Stage::Holding { has_met_peer: false, .. })
            && self.peers.live().next().is_some()
        {
            self.succession.stage =
                Stage::Holding { until: now.mono + self.settings.patience * HOLD, has_met_peer: true };
        }
        self.claim_id(now, out);
        self.succession.spares.tick(now.mono);
        if let Stage::Holding { until, .. } = &mut self.succession.stage {
            *until = self.peers.acks.half_time().map_or(*until, |half| half.min(*until));
            if *until <= now.mono || !self.is_hold_useful() {
                self.choose_id();
            } else if !self.is_complete()
                && self.has_spare_ids()
                && self.unsent.iter().all(|one| one.replaced.is_empty())
            {
                // Two newcomers must not wait for each other. The replica that has granted the id will complete both.
                self.serve_deferred_pulls(now, out);
            }
        }
        let heir = self.acks().heir().filter(|heir| self.acks().replicas.is_upgraded(heir));
        if let Some(heir) = heir.filter(|_| !self.has_unsent()).cloned() {
            self.give_up_id();
            self.succession.spares.give_all(&heir, &mut out.outgoing);
        }
    }

    /// Requests a spare id if one is needed. Returns whether a grant may still arrive.
    pub(super) fn claim_id(&mut self, now: Now, out: &mut Outcome) -> bool {
        // The spans of a text are named after their writer, so a text needs its id before its first edit.
        let will_edit = self.settings.kind == Kind::Text && self.is_undecided() && !self.acks().is_leaving();
        if (self.is_holding() || will_edit) && self.should_claim() {
            let (replicas, patience) = (&self.peers.acks.replicas, self.settings.patience);
            let until = (now.mono + patience, now.mono + patience * HOLD);
            self.succession.spares.claim(&replicas.by_seniority(), until, &mut out.outgoing);
        }
        self.succession.spares.deadline().is_some() && !self.has_spare_ids()
    }

    fn should_claim(&self) -> bool {
        let is_in_use = |dot: Dot| self.peers.live().any(|peer| peer.writer == dot.writer);
        let may_be_spare = || !self.is_complete() || !self.known.common().iter().all(is_in_use);
        !self.succession.spares.has_claimed() && self.may_inherit() && self.covered_id().is_none() && may_be_spare()
    }

    fn is_hold_useful(&self) -> bool {
        let replicas = &self.peers.acks.replicas;
        if self.peers.live().next().is_none() {
            return replicas
                .census()
                .map_or(!replicas.has_peers() && !self.early.is_alone(), |census| census.seeds.is_calling);
        }
        let Succession { spares, .. } = &self.succession;
        let expects_id = spares.deadline().is_some()
            || self.has_spare_ids()
            || !self.is_complete() && self.succession.candidates().next().is_some();
        // Waiting lets early writes be sent with the deletions of the values that they replace, and counter parts be
        // sent folded.
        let has_consequences =
            self.early.is_active() || self.settings.kind == Kind::Counter && self.fitting_id().is_some();
        let expects_values = has_consequences && !self.is_complete() && !self.pulls.has_deferred();
        expects_id && self.may_inherit() && self.fitting_id().is_none() || expects_values
    }

    /// An earlier release would attribute an heir's values to the id's first holder.
    fn may_inherit(&self) -> bool {
        let replicas = &self.peers.acks.replicas;
        replicas.peers().iter().all(|peer| replicas.is_upgraded(peer)) && !self.rules.lack(Mutant::NeverInherits)
    }

    fn covered_id(&self) -> Option<Dot> {
        let is_covered = |last: &Dot| self.known.get(last.writer) == last.seq || self.rules.lack(Mutant::InheritsEarly);
        self.succession.candidates().filter(is_covered).find(|&last| Tenure::after(last).is_some())
    }

    fn fitting_id(&self) -> Option<Dot> {
        self.covered_id().filter(|_| self.may_inherit())
    }

    /// The writer id for a text's new spans.
    #[inline]
    pub(super) fn typist(&mut self) -> Writer {
        if let Some(last) = self.is_undecided().then(|| self.fitting_id()).flatten() {
            self.begin_writing(Some(last));
        }
        self.tenure.writer()
    }

    /// Stops holding writes back, under an inherited id if one fits.
    pub fn choose_id(&mut self) {
        if self.is_holding() {
            self.begin_writing(self.fitting_id());
        }
    }

    fn begin_writing(&mut self, inherited: Option<Dot>) {
        self.is_send_due = true;
        self.succession.stage = Stage::Writing;
        if let Some((last, tenure)) = inherited.zip(inherited.and_then(Tenure::after)) {
            self.succession.spares.take(last);
            self.succession.inherited = last.seq;
            self.relabel(tenure);
        }
        self.peers.acks.set_origin(self.tenure.dot(0));
    }

    /// Moves the held-back writes to another tenure. Their dots have not left this process.
    fn relabel(&mut self, tenure: Tenure) {
        self.write_text();
        let provisional = core::mem::replace(&mut self.tenure, tenure);
        self.names.learn(tenure, &self.settings.name);
        self.entries.set_own(tenure);
        self.early.relabel(provisional, tenure);
        self.text.continue_as(tenure.writer());
        for at in 0..self.unsent.len() {
            let (key, number) = (self.unsent[at].key.clone(), self.unsent[at].seq);
            let old = provisional.dot(number);
            let held = self.entries.value(&key, old);
            let Some(new) = held.map(|held| Sibling { dot: tenure.dot(number), ..held.clone() }) else { continue };
            self.expires(new.until, new.dot, &key);
            let on_gone = |gone: &Sibling| forget_lifetime(&mut self.lifetimes, gone);
            self.entries.replace(&key, true, Replaced::These(&[old]), on_gone, |_| Some(new));
            self.fold_later(&key);
        }
    }

    /// Ends this opening's writes. Its id stays in the locker, if it has one.
    pub fn retire(&mut self) {
        self.seal(None);
        (self.succession.stage, self.succession.locker, self.succession.tail) = (Stage::Retired, None, None);
    }

    /// Retires without a hand-over. Returns the messages that pass on the ids which would end with this process.
    pub fn retire_abruptly(&mut self) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        if self.succession.locker.is_none() {
            self.give_up_id()
        } else {
            self.retire()
        }
        if let Some(oldest) = self.peers.acks.replicas.by_seniority().first() {
            self.succession.spares.give_all(oldest, &mut outgoing);
        }
        outgoing
    }

    /// Retires, and turns this opening's id into a spare unless it is to stay in the locker.
    fn give_up_id(&mut self) {
        self.seal(None);
        if self.succession.stage == Stage::Writing && self.next > 1 && !self.succession.keeps_id {
            if !self.rules.lack(Mutant::KeepsIdInLocker) {
                self.succession.locker.iter_mut().for_each(|locker| locker.store(None));
            }
            self.succession.spares.add(self.tenure.dot(self.last_write()));
        }
        self.retire();
    }

    /// Takes over the ids of another opening on this node, which is closing.
    pub(super) fn succeed(&mut self, other: &mut Replica) {
        other.give_up_id();
        self.succession.spares.take_all(&mut other.succession.spares);
    }
}
