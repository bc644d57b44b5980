//! The members whose stored copies a newcomer has heard of, and must hear from before it founds a replica set.
//!
//! The member table is not enough: it drops entries, a joiner does not get the dead ones, and a restart empties it.
//! So a newcomer keeps its own list, stores it with its data, and sends it to other newcomers. Both use
//! [notes](Record::note) among the records of the set.
//!
//! A member stays on the list until it answers as a replica, has opened and closed that copy, runs without it, or
//! becomes *exempt*: an operator has forgotten it, or its copy is now open under another name. Exempt names are stored
//! and sent too, as notes without a run.

use alloc::vec::Vec;

use super::ack_messages::StoreKey;
use super::census::{Census, Listed};
use super::holdings::CopyState;
use super::peers::ReplicaPeer;
use super::replica_set::Record;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::{SortedMap, SortedSet};

/// The maximum number of awaited members. One is enough to prevent founding, and others are added as these are removed.
/// Not derived.
const AWAITED_MAX: usize = 16;

/// How many exempt names are taken from the store and from other newcomers. Not derived.
const EXEMPT_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Awaited {
    /// Each with its last known run, by which the cluster forgets it.
    members: SortedMap<NodeName, RunId>,
    /// The forgotten members, and the names under which this copy has been opened.
    exempt: SortedSet<NodeName>,
    /// Incremented on each change.
    version: u64,
}

impl Awaited {
    pub fn names(&self) -> impl Iterator<Item = &NodeName> {
        self.members.keys()
    }

    pub fn is_exempt(&self, name: &NodeName) -> bool {
        self.exempt.contains(name)
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn add(&mut self, name: &NodeName, run: RunId) {
        if self.members.len() < AWAITED_MAX && !self.members.contains_key(name) && !self.is_exempt(name) {
            self.members.insert(name.clone(), run);
            self.version += 1;
        }
    }

    /// Exempts a member, so that it is never awaited again.
    pub fn exempt(&mut self, name: &NodeName) {
        self.version += u64::from(self.members.remove(name).is_some() | self.exempt.insert(name.clone()));
    }

    /// Drops the members that need not be awaited any more. `has_answered`: that run has answered as a replica.
    pub fn review(
        &mut self,
        census: &Census,
        key: StoreKey,
        peers: &[ReplicaPeer],
        has_answered: impl Fn(RunId) -> bool,
    ) {
        let has_closed =
            |one: &Listed| one.has_closed(key, peers) && one.holdings.state_of(key) == Some(CopyState::Plain);
        let (before, mut forgotten) = (self.members.len(), Vec::new());
        self.members.retain(|name, run| {
            let listed = census.get(name);
            *run = listed.map_or(*run, |listed| listed.run);
            forgotten.extend((listed.is_none() && census.forgotten.contains(run)).then(|| name.clone()));
            !listed.is_some_and(|listed| listed.lacks_stored(key) || has_answered(listed.run) || has_closed(listed))
        });
        self.version += u64::from(self.members.len() < before);
        forgotten.iter().for_each(|name| self.exempt(name));
    }

    pub fn notes(&self) -> impl Iterator<Item = Record> {
        let awaited = self.members.iter().map(|(name, &run)| Record::note(name, Some(run)));
        awaited.chain(self.exempt.iter().map(|name| Record::note(name, None)))
    }

    /// Merges the notes among these records. Without `may_await`, only the exempt names are merged.
    pub fn merge(&mut self, records: &[Record], may_await: bool) {
        for (name, run) in records.iter().filter_map(Record::as_note) {
            match run {
                Some(run) if may_await => self.add(&name, run),
                None if self.exempt.len() < EXEMPT_MAX => self.exempt(&name),
                _ => {}
            }
        }
    }
}
