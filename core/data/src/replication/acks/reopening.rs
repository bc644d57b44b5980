//! A wait for all of a node's events covers those of its earlier openings, which had other writer ids.
//!
//! A log that may remove unconfirmed events stores these ids with its [holes](super::super::holes), and asks about
//! each.

use alloc::vec::Vec;

use super::super::ack_messages::{self, Question};
use super::super::holdings::Retention;
use super::super::holes::Missing;
use super::super::messages;
use super::super::peers::{Outgoing, ReplicaPeer};
use super::super::version_vector::{Dot, VersionVector, Writer};
use super::{Acks, Goal};
use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;

/// Bounds the stored record and the questions of one wait. Beyond it the oldest opening is dropped.
const OPENINGS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Openings {
    /// The earlier openings with unconfirmed events, oldest first.
    pub earlier: Vec<Opening>,
    /// The last local event when a wait reported the loss of their events. Only retries of that wait still cover them.
    pub failed_at: Option<u64>,
    /// The current opening's last settled event, as recorded in the store.
    saved: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Opening {
    /// The events up to here are confirmed, purged or reported as lost.
    pub settled: Dot,
    pub last: u64,
    pub retention: Retention,
    /// The missing events of each replica that has passed `last`.
    pub answers: SortedMap<RunId, Missing>,
}

impl Acks {
    /// Call it after loading the holes. `stored`: the events in the store.
    pub fn resume_openings(&mut self, stored: &VersionVector) {
        let open = |&[writer, seq, retention]: &[u64; 3]| {
            let (writer, retention) = (Writer::new(writer)?, Retention::from_bits(retention)?);
            let last = Some(stored.get(writer)).filter(|&last| seq < last)?;
            Some(Opening { settled: Dot { writer, seq }, last, retention, answers: SortedMap::new() })
        };
        self.openings.earlier = self.holes.unsettled.iter().filter_map(open).collect();
    }

    /// Call it before the holes are saved, once this opening has an event. Progress is only saved at the close, or
    /// along with another change.
    pub fn note_opening(&mut self) {
        let settled = self.settled_before(u64::MAX);
        let is_due = match self.openings.saved {
            Some(saved) => saved < settled && (self.hand_over.is_some() || self.holes.is_unsaved),
            // A store may be unknown yet, and an operator may lower the limits during an outage.
            None => self
                .replicas
                .retention
                .is_some_and(|own| own.is_durable() && (own.is_limited() || self.replicas.absent().next().is_some())),
        };
        if is_due {
            self.openings.saved = Some(settled);
            self.save_openings();
        }
    }

    pub(super) fn save_openings(&mut self) {
        let Openings { earlier, failed_at, saved } = &self.openings;
        let kept = earlier.iter().skip(earlier.len().saturating_sub(OPENINGS_MAX - 1)).filter(|_| failed_at.is_none());
        let current = saved.map(|seq| Dot { writer: self.writer, seq }).zip(self.replicas.retention);
        let all = kept.map(|opening| (opening.settled, opening.retention)).chain(current);
        self.holes.unsettled = all.map(|(dot, retention)| [dot.writer.get(), dot.seq, retention.bits()]).collect();
        self.holes.is_unsaved = true;
    }

    /// The earlier openings whose events a goal needs.
    pub(super) fn openings_of(&self, goal: Goal) -> &[Opening] {
        let is_covered = goal.is_total && self.openings.failed_at.is_none_or(|last| goal.seq <= last);
        if is_covered { &self.openings.earlier } else { &[] }
    }

    pub(super) fn has_passed_openings(&self, peer: &ReplicaPeer, goal: Goal) -> bool {
        self.openings_of(goal).iter().all(|opening| opening.answers.contains_key(&peer.run))
    }

    pub(super) fn ask_about_openings(&self, to: RunId, goal: Goal, outgoing: &mut Vec<Outgoing>) {
        for opening in self.openings_of(goal).iter().filter(|opening| !opening.answers.contains_key(&to)) {
            let ask = messages::ask(self.id, Dot { seq: opening.last, ..opening.settled });
            let bytes = ack_messages::append(ask, &Question { digest: self.replicas.digest(), ..Question::default() });
            outgoing.push(Outgoing { to, bytes, may_be_lost: true });
        }
    }
}
