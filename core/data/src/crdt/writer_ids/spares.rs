//! The writer ids that a replica keeps for later openings, and the messages that move them.
//!
//! A sender forgets an id as it sends it, and never offers it to anyone else: a lost id costs a few bytes, but a
//! duplicated one corrupts the data.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::crdt::messages::{self, CollectionId};
use crate::crdt::mutants::{Mutant, Rules};
use crate::replication::peers::{Outgoing, ReplicaPeer};
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::id::RunId;
use bruit_base::time::Instant;

/// The number of oldest replicas that a writer asks for an id. Hand-overs also go to the oldest. Not derived.
const KEEPERS: usize = 8;

/// The maximum number of distinct ids that one opening accepts. It drops further ones. Not derived.
const IDS_MAX: usize = 4096;

/// The body of SUCCESSION. It names openings, because a late message for a run's previous opening must have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    from: Writer,
    to: Writer,
    subject: Subject,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Subject {
    Claim,
    Grant(Option<Spare>),
    Deposit(Spare),
}

/// Each transfer of an id compares greater than the previous one, which exposes duplicated messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Spare {
    last: Dot,
    hops: u64,
}

#[derive(Debug)]
pub(super) struct Spares {
    id: CollectionId,
    opening: Writer,
    kept: Vec<Spare>,
    received: BTreeMap<Writer, Spare>,
    /// The replicas that have not answered this opening's claim, and the deadline.
    claim: Option<(Vec<RunId>, Instant)>,
    /// The shorter deadline that applies once one replica has answered. If none does, the delay is more likely local.
    soon: Instant,
}

impl Notice {
    pub fn is_deposit(&self) -> bool {
        matches!(self.subject, Subject::Deposit(_))
    }
}

impl Spares {
    pub fn new(id: CollectionId, opening: Writer) -> Spares {
        Spares { id, opening, kept: Vec::new(), received: BTreeMap::new(), claim: None, soon: Instant::ZERO }
    }

    /// The last dot of each id.
    pub fn iter(&self) -> impl Iterator<Item = Dot> {
        self.kept.iter().map(|spare| spare.last)
    }

    pub fn add(&mut self, last: Dot) {
        self.kept.push(Spare { last, hops: 0 });
    }

    pub fn take(&mut self, last: Dot) {
        self.kept.retain(|spare| spare.last != last);
    }

    pub fn take_all(&mut self, other: &mut Spares) {
        self.kept.append(&mut other.kept);
    }

    pub fn give_all(&mut self, heir: &ReplicaPeer, outgoing: &mut Vec<Outgoing>) {
        for spare in core::mem::take(&mut self.kept) {
            // Also send a datagram, because a stopping node has no time to open a connection.
            let deposit = self.message(heir.run, heir.writer, Subject::Deposit(spare));
            outgoing.extend([Outgoing { may_be_lost: true, ..deposit.clone() }, deposit]);
        }
    }

    pub fn has_claimed(&self) -> bool {
        self.claim.is_some()
    }

    /// `seniors`: the live replicas, oldest first.
    pub fn claim(&mut self, seniors: &[&ReplicaPeer], (soon, until): (Instant, Instant), outgoing: &mut Vec<Outgoing>) {
        self.soon = soon;
        let keepers = &seniors[..seniors.len().min(KEEPERS)];
        outgoing.extend(keepers.iter().map(|keeper| self.message(keeper.run, keeper.writer, Subject::Claim)));
        self.claim = (!keepers.is_empty()).then(|| (keepers.iter().map(|keeper| keeper.run).collect(), until));
    }

    /// `Some` while answers to the claim are outstanding.
    pub fn deadline(&self) -> Option<Instant> {
        self.claim.as_ref().filter(|(silent, _)| !silent.is_empty()).map(|&(_, until)| until)
    }

    pub fn tick(&mut self, now: Instant) {
        self.claim.iter_mut().filter(|(_, until)| *until <= now).for_each(|(silent, _)| silent.clear());
    }

    pub fn receive(
        &mut self,
        run: RunId,
        Notice { from, to, subject }: Notice,
        wants_one: bool,
        known: &VersionVector,
        rules: Rules,
        outgoing: &mut Vec<Outgoing>,
    ) {
        match subject {
            Subject::Claim => {
                // The most recent one, so that a steady writer keeps one id and one part of each counter.
                let at = self.kept.iter().rposition(|spare| known.covers(spare.last));
                let spare =
                    at.map(|at| if rules.lack(Mutant::GrantsTwice) { self.kept[at] } else { self.kept.remove(at) });
                outgoing.push(self.message(run, from, Subject::Grant(spare)));
            }
            _ if to != self.opening => {}
            Subject::Grant(spare) => {
                if let Some((silent, until)) = &mut self.claim {
                    silent.retain(|&asked| asked != run);
                    *until = self.soon;
                }
                match spare.and_then(|spare| self.accept(spare)) {
                    Some(spare) if !wants_one => outgoing.push(self.message(run, from, Subject::Deposit(spare))),
                    spare => self.kept.extend(spare),
                }
            }
            Subject::Deposit(spare) => self.accept(spare).into_iter().for_each(|spare| self.kept.push(spare)),
        }
    }

    fn accept(&mut self, spare: Spare) -> Option<Spare> {
        let is_new = self.received.get(&spare.last.writer).map_or(self.received.len() < IDS_MAX, |&seen| seen < spare);
        (is_new && spare.last.seq > 0 && self.kept.len() < IDS_MAX).then(|| {
            self.received.insert(spare.last.writer, spare);
            Spare { hops: spare.hops.saturating_add(1), ..spare }
        })
    }

    fn message(&self, run: RunId, to: Writer, subject: Subject) -> Outgoing {
        let bytes = messages::succession(self.id, &Notice { from: self.opening, to, subject });
        Outgoing { to: run, bytes, may_be_lost: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicated_or_misdirected_message_does_not_duplicate_an_id() {
        let [from, to, writer] = [1, 2, 3].map(|number| Writer::new(number).unwrap());
        let (last, run) = (Dot { writer, seq: 7 }, RunId::new(1).unwrap());
        let mut spares = Spares::new(CollectionId(1), to);
        let mut deposit = |to, hops| {
            let notice = Notice { from, to, subject: Subject::Deposit(Spare { last, hops }) };
            spares.receive(run, notice, false, &VersionVector::default(), Rules::default(), &mut Vec::new());
            core::mem::take(&mut spares.kept).len()
        };
        assert_eq!([deposit(from, 0), deposit(to, 0), deposit(to, 0), deposit(to, 2)], [0, 1, 0, 1]);
    }
}
