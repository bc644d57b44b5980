//! The catalog of a cluster with declared stores: the stores, and their collections and logs.
//!
//! Raft orders the [`Edit`]s. Each store keeps the result beside its data, and members copy it from each other, so
//! neither reading it nor a reset of the voters involves Raft.
//!
//! ```text
//! steady ──Propose──▶ copying ──Join: the new stores have the bulk──▶ joint ──Finish──▶ steady
//! ```
//!
//! `Join` and `Finish` each begin an *epoch*. An answer of a store counts only within its epoch. The joint epoch needs a
//! majority of the old stores and one of the new (Raft §6), and ends once both have synchronized in it. By then no
//! write can still be confirmed in the previous epoch.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::messages::CollectionId;
use bruit_base::id::NodeName;
use bruit_base::rng::mix;
use bruit_base::wire::cursor::with_value;

/// The maximum number of items: as many as a member can have open.
pub const ITEMS_MAX: usize = 1024;

/// How many deletions are remembered. A store that has missed more brings those items back. Not derived.
const DELETIONS_MAX: usize = 1024;

/// [`Item::kind`] of a log. A collection has the number of its kind.
pub const LOG: u8 = 0xff;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Grows with each committed batch of edits.
    pub version: u64,
    /// The version that began the epoch. 0 until the first stores are in place.
    pub epoch: u64,
    pub stores: Vec<Seat>,
    pub change: Option<Change>,
    /// The version of the last step of a change.
    pub changed_at: u64,
    /// The version that last changed an item's options.
    pub configured_at: u64,
    /// Sorted by ID.
    pub items: Vec<Item>,
    /// The IDs of deleted items, each with the version of its deletion, oldest first.
    pub deletions: Vec<(u64, u64)>,
}

/// A store is its data directory, so an emptied one is another store under the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    pub name: NodeName,
    pub identity: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// These members open everything, but do not count yet.
    Copying(Vec<NodeName>),
    Joint(Vec<Seat>),
}

/// A collection or a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub id: u64,
    pub kind: u8,
    pub name: String,
    /// A counter's sliding window, in nanoseconds.
    pub window: u64,
    /// A log's options that differ from the defaults, as in a configuration file.
    pub options: Vec<(String, String)>,
    /// The version that created it.
    pub created: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    Create(Item),
    /// Replaces the options of the item with this ID and version of creation.
    Configure(u64, u64, Vec<(String, String)>),
    Delete(u64, u64),
    /// Starts a change to these stores, or redirects one that is still copying.
    Propose(Vec<NodeName>),
    /// Begins a joint epoch, or begins it again after the new stores have lost their directories.
    Join(Vec<Seat>),
    Finish,
    /// Replaces the stores without the consent of the old ones.
    Reset(Vec<Seat>),
}

impl Catalog {
    pub fn item(&self, id: CollectionId) -> Option<&Item> {
        self.position(id.0).ok().map(|at| &self.items[at])
    }

    fn position(&self, id: u64) -> Result<usize, usize> {
        self.items.binary_search_by_key(&id, |item| item.id)
    }

    /// The version of the item's last deletion, or 0.
    pub fn deleted_at(&self, id: CollectionId) -> u64 {
        self.deletions.iter().rfind(|&&(deleted, _)| deleted == id.0).map_or(0, |&(_, version)| version)
    }

    /// The last version that concerns every member: a new epoch, new options or a deletion.
    pub fn landmark(&self) -> u64 {
        self.epoch.max(self.configured_at).max(self.deletions.last().map_or(0, |&(_, version)| version))
    }

    /// Orders two catalogs. Equal versions differ only if the voters have lost their state in between.
    pub fn rank(&self) -> (u64, u64) {
        (self.version, crc32fast::hash(&with_value(Vec::new(), self)).into())
    }

    /// The sets of which a majority is needed.
    pub fn sets(&self) -> impl Iterator<Item = &[Seat]> {
        let joint = if let Some(Change::Joint(seats)) = &self.change { Some(&seats[..]) } else { None };
        [&self.stores[..]].into_iter().chain(joint)
    }

    pub fn is_joint(&self) -> bool {
        matches!(self.change, Some(Change::Joint(_)))
    }

    pub fn seats(&self) -> impl Iterator<Item = &Seat> {
        self.sets().flatten()
    }

    pub fn has_majority(&self, counts: impl Fn(&Seat) -> bool) -> bool {
        self.sets().all(|set| is_majority(set, &counts))
    }

    /// The members that keep the data, including those that are still copying it. A name may repeat.
    pub fn names(&self) -> impl Iterator<Item = &NodeName> {
        let copying = if let Some(Change::Copying(names)) = &self.change { &names[..] } else { &[] };
        self.seats().map(|seat| &seat.name).chain(copying)
    }

    pub fn has_name(&self, name: &NodeName) -> bool {
        self.names().any(|store| store == name)
    }

    /// The stores once the current change is over.
    pub fn target(&self) -> Vec<NodeName> {
        match &self.change {
            Some(Change::Copying(names)) => names.clone(),
            _ => self.sets().last().into_iter().flatten().map(|seat| seat.name.clone()).collect(),
        }
    }

    /// What the store with this identity puts into its answers during this epoch.
    pub fn seal(&self, identity: u64) -> u64 {
        mix(mix(self.epoch) ^ identity)
    }

    /// Whether the edit is valid here, and changes something.
    pub fn needs(&self, edit: &Edit) -> bool {
        let item = |id, created| self.item(CollectionId(id)).filter(|item| item.created == created);
        match (edit, &self.change) {
            (Edit::Create(item), _) => self.position(item.id).is_err() && self.items.len() < ITEMS_MAX,
            (Edit::Configure(id, created, options), _) => item(*id, *created).is_some_and(|it| it.options != *options),
            (Edit::Delete(id, created), _) => item(*id, *created).is_some(),
            (Edit::Propose(names), None | Some(Change::Copying(_))) => {
                !names.is_empty() && (self.change.is_none() || *names != self.target())
            }
            (Edit::Join(seats), Some(Change::Copying(names))) => seats.iter().map(|seat| &seat.name).eq(names),
            (Edit::Join(seats), Some(Change::Joint(old))) => {
                seats != old && seats.iter().map(|seat| &seat.name).eq(old.iter().map(|seat| &seat.name))
            }
            (Edit::Finish, Some(Change::Joint(_))) => true,
            (Edit::Reset(seats), change) => !seats.is_empty() && (*seats != self.stores || change.is_some()),
            _ => false,
        }
    }

    pub fn apply(&mut self, version: u64, edits: &[Edit]) {
        self.version = version;
        for edit in edits {
            if self.needs(edit) {
                self.apply_one(edit.clone());
            }
        }
    }

    fn apply_one(&mut self, edit: Edit) {
        let (version, position) = (self.version, |id| self.position(id).unwrap_or_else(|at| at));
        match edit {
            Edit::Create(item) => self.items.insert(position(item.id), Item { created: version, ..item }),
            Edit::Configure(id, _, options) => {
                let at = position(id);
                (self.items[at].options, self.configured_at) = (options, version);
            }
            Edit::Delete(id, _) => {
                self.items.remove(position(id));
                self.deletions.retain(|&(deleted, _)| deleted != id);
                // The last deletion is part of the identity of an item that was created again.
                let unused = self.deletions.iter().position(|&(id, _)| self.position(id).is_err());
                if let Some(oldest) = unused.filter(|_| self.deletions.len() == DELETIONS_MAX) {
                    self.deletions.remove(oldest);
                }
                self.deletions.push((id, version));
            }
            Edit::Propose(names) => (self.change, self.changed_at) = (Some(Change::Copying(names)), version),
            // A change back to the present stores is canceled.
            Edit::Join(seats) if seats == self.stores => (self.change, self.changed_at) = (None, version),
            Edit::Join(seats) if !self.stores.is_empty() => self.begin_epoch(self.stores.clone(), Some(seats)),
            Edit::Join(seats) | Edit::Reset(seats) => self.begin_epoch(seats, None),
            Edit::Finish => self.begin_epoch(self.sets().last().unwrap_or_default().to_vec(), None),
        }
    }

    fn begin_epoch(&mut self, stores: Vec<Seat>, joint: Option<Vec<Seat>>) {
        (self.stores, self.change) = (stores, joint.map(Change::Joint));
        (self.epoch, self.changed_at) = (self.version, self.version);
    }

    /// Whether a catalog from the network or a disk keeps the invariants that the other methods rely on.
    pub fn is_valid(&self) -> bool {
        self.items.len() <= ITEMS_MAX
            && self.deletions.len() <= DELETIONS_MAX
            && self.items.is_sorted_by(|a, b| a.id < b.id)
            && self.landmark().max(self.changed_at) <= self.version
            && self.version < u64::MAX / 2
    }
}

pub fn is_majority(set: &[Seat], counts: impl Fn(&Seat) -> bool) -> bool {
    2 * set.iter().filter(|seat| counts(seat)).count() > set.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seats(names: &str) -> Vec<Seat> {
        names.split(' ').map(|name| Seat { name: NodeName::new(name).unwrap(), identity: 1 }).collect()
    }

    fn change(catalog: &mut Catalog, to: &str) {
        let names = seats(to).into_iter().map(|seat| seat.name).collect();
        catalog.apply(catalog.version + 1, &[Edit::Propose(names), Edit::Join(seats(to))]);
    }

    #[test]
    fn a_joint_epoch_needs_a_majority_of_both_sets() {
        let mut catalog = Catalog::default();
        let has_majority = |catalog: &Catalog, up: &str| catalog.has_majority(|seat| up.contains(seat.name.as_str()));
        assert!(!has_majority(&catalog, "abc"));
        change(&mut catalog, "a b c");
        let before = catalog.seal(1);
        assert!(has_majority(&catalog, "ab"));
        change(&mut catalog, "c d e");
        assert_eq!(["abc", "cde", "acd"].map(|up| has_majority(&catalog, up)), [false, false, true]);
        assert!(!catalog.needs(&Edit::Propose(catalog.target())) && catalog.seal(1) != before);
        catalog.apply(3, &[Edit::Finish]);
        assert!(has_majority(&catalog, "de") && !has_majority(&catalog, "abc"));
    }

    #[test]
    fn a_late_deletion_spares_an_item_that_was_created_again() {
        let item = Item { id: 7, kind: LOG, name: "jobs".into(), window: 0, options: Vec::new(), created: 0 };
        let (mut catalog, delete) = (Catalog::default(), Edit::Delete(7, 1));
        for (version, edit) in (1..).zip([Edit::Create(item.clone()), delete.clone(), Edit::Create(item), delete]) {
            catalog.apply(version, &[edit]);
        }
        assert_eq!((catalog.item(CollectionId(7)).map(|item| item.created), catalog.landmark()), (Some(3), 2));
    }
}
