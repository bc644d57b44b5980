//! Which members may have data that this replica lacks.
//!
//! A *holder* has left the replica set with a stored copy. It blocks the founding of a new set and the skipping of
//! events, but not reads, writes or an established majority. So a graceful restart is as safe as a crash, which keeps
//! the member in the set.

use alloc::vec::Vec;

use super::super::census::{Census, Listed};
use super::super::holdings::{CopyState, Retention};
use super::super::replica_set::Record;
use super::{Enrollment, Mutant, Stage};
use bruit_base::id::{NodeName, Version};
use bruit_base::sorted::SortedSet;
use bruit_base::time::Instant;

impl Enrollment {
    pub fn holders(&self) -> &[NodeName] {
        &self.holders
    }

    /// The holders that are not running, other than those that a live replica is about to replace. That includes a
    /// member of the set that went down with the only stored copy: the copies that have appeared since may be stale or
    /// empty.
    pub fn holders_down(&self) -> impl Iterator<Item = &NodeName> {
        let is_live = |name| self.census().and_then(|census| census.get(name)).is_some_and(|listed| listed.is_live());
        let live = self.live().filter_map(|peer| self.set.retention(&peer.name)).filter(|it| it.is_durable());
        let is_replaced =
            move |name| self.set.retention(name).is_some_and(|it| live.clone().any(|other| !it.exceeds(other)));
        let census = self.census().filter(|_| self.stores.is_none());
        let departed = census.into_iter().flat_map(|census| census.holders_of(self.store_key));
        let seated = departed.map(|(name, _)| name).filter(|name| self.missing.contains(name)).chain(&self.unheard);
        self.holders.iter().filter(move |&name| !is_replaced(name)).chain(seated).filter(move |&name| !is_live(name))
    }

    /// Records the missing stores when this opening settles without a complete replica. If it began before a store's
    /// crash was detected, other members have counted it as a second copy, and do not report that store.
    pub(in crate::replication) fn note_unheard(&mut self) {
        let is_stored = |name: &&NodeName| self.has_stored_copy(name) && self.stores.is_none();
        self.unheard = self.missing.iter().filter(is_stored).cloned().collect();
    }

    /// The missing members of the set, and the holders.
    pub fn absent(&self) -> impl Iterator<Item = &NodeName> {
        self.missing.iter().chain(&self.holders)
    }

    /// Whether a holder keeps this replica from founding a set. One with a stored copy may be that holder under a new
    /// name.
    pub fn awaits_holder(&self) -> bool {
        self.awaited_holders().next().is_some()
    }

    /// The holders that prevent founding. One that has since opened its copy counts until it answers.
    pub fn awaited_holders(&self) -> impl Iterator<Item = &NodeName> {
        let founding = self.founding().zip(self.census());
        let is_blind = self.rules.lack(Mutant::ForgetsHolders) || self.rules.lack(Mutant::IgnoresClosedStores);
        let takes_part = self.is_new() && !is_blind;
        founding.filter(|_| takes_part).into_iter().flat_map(|(founding, census)| {
            let all = SortedSet::from_iter(self.set.holders().chain(founding.holders(census, self.store_key)));
            all.into_iter().filter(|&name| {
                let has_no_copy = |one: &Listed| one.version > Version(0) && one.lacks_stored(self.store_key);
                !founding.awaited.is_exempt(name)
                    && !census.get(name).is_some_and(has_no_copy)
                    && self.closers().all(|closer| closer.name != *name)
                    && (self.holders.contains(name) || founding.awaited.names().any(|noted| noted == name))
            })
        })
    }

    pub fn copy_state(&self) -> CopyState {
        // It may crash before it hears of a holder. Only a node that is deliberately standalone has no notes.
        let may_wait = self.founding().is_some() && self.notes_version > 0;
        match (may_wait && self.is_new() || self.is_blank && self.stores.is_none())
            && !self.rules.lack(Mutant::HidesProvisionalCopy)
        {
            true => CopyState::Provisional,
            false => CopyState::Plain,
        }
    }

    /// Whether the copy's state has changed since the last call.
    pub fn take_state_change(&mut self) -> bool {
        let state = self.copy_state();
        core::mem::replace(&mut self.published, state) != state
    }

    /// The notes to send to other newcomers. This member's own name is exempt only locally.
    pub(super) fn notes(&self) -> impl Iterator<Item = Record> {
        let founding = self.founding().zip(self.census()).into_iter();
        founding.flat_map(|(founding, census)| founding.awaited.notes().filter(|note| note.name() != &*census.me.name))
    }

    /// Whether the set must accompany every answer, because the digest does not cover the notes.
    pub fn has_notes(&self) -> bool {
        self.notes().next().is_some()
    }

    /// The members that have closed a stored copy. One that closed the last copy left an empty set, so it does not
    /// prevent founding, but it has the earlier data.
    fn closers(&self) -> impl Iterator<Item = &Listed> {
        let is_new =
            (self.founding().is_some() || self.has_founded && self.retention.is_none()) && !self.has_own_copy();
        let census = self.census().filter(|_| is_new && self.has_peers() && !self.rules.lack(Mutant::OverlooksClosers));
        census
            .into_iter()
            .flat_map(|census| census.members.iter().filter(|one| one.has_closed(self.store_key, self.peers())))
    }

    /// A log's new set begins with those members as holders.
    pub(super) fn seat_closers(&mut self, now: Instant) {
        let seats = Vec::from_iter(self.closers().filter(|_| self.retention.is_some()).map(Record::of_closer));
        if let Some(census) = &self.census {
            self.set.merge(now, seats, &census.me.name);
        }
    }

    /// Merges the notes among another newcomer's records.
    pub(super) fn merge_notes(&mut self, records: &[Record]) {
        let may_await = self.is_new() && !self.rules.lack(Mutant::IgnoresOtherNewcomers);
        if let Stage::Newcomer(founding) = &mut self.stage {
            founding.awaited.merge(records, may_await);
        }
    }

    /// Notes the holders that the census shows. One that has crashed with the data open has a seat instead.
    pub(super) fn review_awaited(&mut self) {
        let (takes_notes, key) = (self.is_new(), self.store_key);
        let (Stage::Newcomer(founding), Some(census)) = (&mut self.stage, &self.census) else { return };
        let peers = self.peers.as_deref().unwrap_or_default();
        for (name, run) in census.holders_of(key).filter(|_| takes_notes) {
            let lacks_seat = match census.get(name) {
                Some(_) => peers.binary_search_by(|peer| peer.name.cmp(name)).is_err(),
                // A witness may still list it.
                None => founding.has_heard_enough(census) && !self.missing.contains(name),
            };
            if lacks_seat && self.peers.is_some() {
                founding.awaited.add(name, run);
            }
        }
        founding.awaited.review(census, key, peers, |run| self.answered.contains(&run));
        if takes_notes {
            self.notes_version = founding.awaited.version();
        }
    }

    /// Whether it has neither a copy of its own nor a set that an earlier opening has learned.
    pub(super) fn is_new(&self) -> bool {
        !self.has_own_copy() && !self.has_learned_before
    }

    /// Whether it started from a stored copy that may be a holder's.
    pub fn has_own_copy(&self) -> bool {
        self.is_resumed && !self.is_partial
    }

    /// The absent members with a stored copy.
    pub fn absent_stores(&self) -> impl Iterator<Item = &NodeName> {
        self.holders.iter().chain(self.missing.iter().filter(|name| self.is_store(name)))
    }

    /// Whether that name may belong to another member with a copy, open or not.
    pub fn may_have_copy(&self, name: &NodeName) -> bool {
        let Some(census) = self.census() else { return !self.has_peers() || self.names().any(|other| other == name) };
        let is_holder = census.holders_of(self.store_key).any(|(holder, _)| holder == name);
        let has_exited = |one: &Listed| !one.is_live() && !census.may_be_running(one);
        let is_lost = census.get(name).is_some_and(|one| has_exited(one) && !one.may_have_stored(self.store_key));
        if self.is_own(name) || is_lost && !is_holder && !self.is_store(name) {
            return false;
        }
        // A collection's set has no seats for holders.
        is_holder && self.retention.is_none()
            || !self.knows_absent()
            || self.names().chain(&self.holders).chain(self.unseated_closers()).any(|other| other == name)
    }

    /// Whether a seed may yet name replicas that this newcomer has not heard of.
    pub fn awaits_seed(&self) -> bool {
        self.founding().zip(self.census()).is_some_and(|(founding, census)| founding.awaits_seed(census))
    }

    /// Whether that absent replica may still have the data in its memory, because it is merely paused or cut off.
    pub fn may_resume(&self, name: &NodeName) -> bool {
        self.census().is_some_and(|census| match census.get(name) {
            Some(one) => self.peer(name).is_some() && census.may_be_running(one) && !census.replaced.contains(&one.run),
            None => self.missing.contains(name) && self.absentees.may_be_running(census, name),
        })
    }

    /// Whether that member is known to have the data on its disk.
    pub fn has_on_disk(&self, name: &NodeName) -> bool {
        let is_reported = |census: &Census| {
            census.holders_of(self.store_key).any(|(holder, _)| holder == name)
                || census.get(name).is_none() && self.missing.contains(name) && self.absentees.has_stored(census, name)
        };
        self.is_store(name)
            || self.has_stored_copy(name)
            || self.holders_down().any(|holder| holder == name)
            || self.census().is_some_and(is_reported)
    }

    pub fn is_own(&self, name: &NodeName) -> bool {
        self.census().is_some_and(|census| census.me.name == *name)
    }

    /// The running members that have closed their stored copies of this collection. Only its founder lists them as
    /// holders.
    pub fn unseated_closers(&self) -> impl Iterator<Item = &NodeName> {
        let members = self.census().filter(|_| self.retention.is_none()).into_iter().flat_map(|census| &census.members);
        members.filter(|one| one.has_closed(self.store_key, self.peers())).map(|one| &one.name)
    }

    /// Whether that member has announced a copy in its `data_dir`.
    pub fn has_stored_copy(&self, name: &NodeName) -> bool {
        self.census().and_then(|census| census.get(name)?.holdings.state_of(self.store_key)).is_some()
    }

    pub fn is_store(&self, name: &NodeName) -> bool {
        self.set.retention(name).is_some_and(|it| it.is_durable())
    }

    /// Whether the live replicas have reported which members are absent.
    pub fn knows_absent(&self) -> bool {
        self.others().is_some() || self.has_peers() && self.have_peers_answered()
    }

    /// Whether this replica may retain events that the named member has removed.
    pub fn outlasts(&self, name: &NodeName) -> bool {
        match self.stores() {
            Some(stores) => stores.is_store() && !stores.catalog.has_name(name),
            None => exceeds(self.retention, self.set.retention(name)),
        }
    }

    /// Like `outlasts`, for compaction only.
    pub fn compacts_less_than(&self, name: &NodeName) -> bool {
        self.retention.zip(self.set.retention(name)).is_some_and(|(own, other)| own.compacts_less(other))
    }

    /// Whether events would be lost if only that member took over this in-memory copy. The limits of a durable member
    /// are what the application wants to keep, unless another durable one retains more.
    pub fn would_truncate(&self, name: &NodeName) -> bool {
        let is_policy = |kept: Retention| {
            kept.is_durable() && !self.retentions().any(|other| other.is_durable() && other.exceeds(kept))
        };
        let needed = self.needed.filter(|_| self.retention.is_some_and(|own| !own.is_durable()));
        needed
            .is_some_and(|needed| self.set.retention(name).is_some_and(|kept| needed.exceeds(kept) && !is_policy(kept)))
    }

    /// The absent members that may still have events which `source` has removed.
    pub fn absent_beyond<'a>(&'a self, source: &'a NodeName) -> impl Iterator<Item = &'a NodeName> {
        let may_be_running =
            |name| self.census().is_some_and(|all| all.get(name).is_some_and(|one| all.may_be_running(one)));
        self.absent().filter(move |&name| {
            let kept = self.set.retention(name).filter(|retention| retention.is_durable() || may_be_running(name));
            exceeds(kept, self.set.retention(source)) || self.stores.is_some() && self.outlasts(source)
        })
    }

    /// Whether any replica or holder retains more than that member.
    pub fn is_exceeded(&self, name: &NodeName) -> bool {
        self.retentions().chain(self.retention).any(|other| exceeds(Some(other), self.set.retention(name)))
    }

    /// Whether any other replica or holder retains more than this replica.
    pub fn has_wider_seat(&self) -> bool {
        self.retention.is_some_and(|own| self.has_seat_beyond(own))
    }

    pub fn has_seat_beyond(&self, retention: Retention) -> bool {
        self.retentions().any(|other| other.exceeds(retention))
    }

    /// Whether events that this replica has compacted may exist elsewhere.
    pub fn compacts_more(&self) -> bool {
        self.retention.is_some_and(|own| self.retentions().any(|other| other.compacts_less(own)))
    }

    /// The holders whose copies this replica replaces once it is up to date. One that outlived its last opening may
    /// have more.
    pub fn replaceable(&self) -> impl Iterator<Item = &NodeName> {
        let own = self.retention.filter(|own| own.is_durable());
        self.holders
            .iter()
            .filter(move |name| !self.set.has_missed(name) || self.rules.lack(Mutant::ReplacesUnseenHolders))
            .filter(move |name| own.zip(self.set.retention(name)).is_some_and(|(own, it)| !it.exceeds(own)))
    }

    pub fn release_replaceable(&mut self, now: Instant) {
        Vec::from_iter(self.replaceable().cloned()).iter().for_each(|name| _ = self.set.release(now, name));
        self.refresh(now);
    }

    /// A newcomer has no set yet, so it relies on what members have published.
    pub(super) fn find_holders(&self) -> Vec<NodeName> {
        let founding = self.founding().zip(self.census()).filter(|_| !self.has_own_copy());
        let published = founding.into_iter().flat_map(|(founding, census)| founding.holders(census, self.store_key));
        let closers = self.closers().map(|listed| &listed.name);
        let all = SortedSet::from_iter(self.set.holders().chain(published).chain(closers).cloned());
        let is_holder =
            |name: &NodeName| self.names().all(|other| other != name) && !self.rules.lack(Mutant::ForgetsHolders);
        all.into_iter().filter(is_holder).collect()
    }

    fn retentions(&self) -> impl Iterator<Item = Retention> {
        self.names().chain(&self.holders).filter_map(|name| self.set.retention(name))
    }
}

fn exceeds(one: Option<Retention>, other: Option<Retention>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one.exceeds(other))
}
