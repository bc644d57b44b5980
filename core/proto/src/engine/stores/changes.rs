//! Decides which edits of the catalog this member proposes.

use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::id::{CollectionId, NodeName};
use bruit_base::wire::certificate::Role;
use bruit_data::crdt::items;
use bruit_data::replication::catalog::{Catalog, Change, Edit, Item, Seat, is_majority};
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::holdings::Holdings;
use bruit_gossip::membership::table::Entry;

/// The maximum number of items that one proposal creates, so that it fits an agreed value.
const CREATIONS_MAX: usize = 8;

impl Engine {
    pub(super) fn due_edits(&self) -> Vec<Edit> {
        let empty = Catalog::default();
        let catalog = self.stores.catalog.as_deref().unwrap_or(&empty);
        if self.is_read_only() {
            return Vec::new();
        }
        let mut edits = Vec::from_iter(self.stores.requests.iter().cloned().chain(self.next_step(catalog)));
        edits.extend(self.uncreated().take(CREATIONS_MAX).map(|(id, item)| Edit::Create(self.adopted(id, item))));
        edits.retain(|edit| catalog.needs(edit));
        edits
    }

    /// What is open here, and missing from the catalog.
    fn uncreated(&self) -> impl Iterator<Item = (CollectionId, &Item)> {
        self.stores.opened.iter().filter_map(|(&id, opened)| {
            let catalog = self.stores.declared()?;
            (self.has_open(id) && catalog.item(id).is_none() && !opened.is_deleted(id, catalog))
                .then_some((id, &opened.item))
        })
    }

    pub(super) fn is_creating(&self) -> bool {
        let (stores, Some(catalog)) = (&self.stores, self.stores.declared()) else { return false };
        let open = stores.opened.keys().filter(|&&id| self.has_open(id));
        let Some(created) = open.map(|&id| catalog.item(id).map_or(u64::MAX, |item| item.created)).max() else {
            return false;
        };
        let lacks = |seat: &Seat| match seat.name == self.members.local().name {
            true => stores.synced < created,
            false if self.live_run(&seat.name).is_none() => created == u64::MAX,
            false => self.marker_of(&seat.name).is_none_or(|marker| marker.synced < created),
        };
        !catalog.has_majority(|seat| !lacks(seat))
    }

    /// The live replicas that do not know of the stores yet, or have data that the stores lack.
    pub fn members_yet_to_adopt(&self) -> Vec<NodeName> {
        let landmark = self.stores.declared().map_or(u64::MAX, |catalog| catalog.landmark());
        let has_adopted = |name| self.marker_of(name).is_some_and(|it| it.landmark >= landmark && !it.is_creating);
        let is_replica = |entry: &&Entry| {
            entry.is_live() && self.role_in(entry) > Role::ReadOnly && entry.metadata.collections().next().is_some()
        };
        let replicas = self.members.iter().map(|(_, entry)| entry).filter(is_replica).map(|entry| &entry.name);
        replicas.filter(|name| !has_adopted(name)).cloned().collect()
    }

    /// The next step of the founding or of a change. Every store proposes it, and Raft lets one succeed.
    fn next_step(&self, catalog: &Catalog) -> Option<Edit> {
        let me = &self.members.local().name;
        if catalog.version == 0 {
            let founders = self.founders();
            return (founders.contains(me) && self.seats_of(&founders).is_some()).then_some(Edit::Propose(founders));
        }
        let is_hasty = self.stores.rules.lack(Mutant::ChangesStoresAtOnce);
        let has_synced = |seat: &Seat| {
            let marker = self.marker_of(&seat.name).filter(|marker| marker.identity == seat.identity);
            is_hasty || marker.is_some_and(|marker| marker.synced >= catalog.changed_at)
        };
        // A store that is down keeps its seat, and one whose directory is new takes a new one.
        let seat = |name: &NodeName| {
            self.seat_of(name).or_else(|| catalog.stores.iter().find(|seat| seat.name == *name).cloned())
        };
        let is_emptied = |old: &Seat| self.seat_of(&old.name).is_some_and(|seat| seat != *old);
        match catalog.has_name(me).then_some(&catalog.change)? {
            None => catalog.stores.iter().any(is_emptied).then(|| Edit::Propose(catalog.target())),
            Some(Change::Copying(names)) => {
                let seats: Vec<Seat> = names.iter().map(seat).collect::<Option<_>>()?;
                let is_ready = |seat: &Seat| catalog.epoch == 0 || catalog.stores.contains(seat) || has_synced(seat);
                let is_up = |seat: &Seat| self.seat_of(&seat.name).is_some();
                (seats.iter().all(is_ready) && is_majority(&seats, is_up)).then_some(Edit::Join(seats))
            }
            // This change could never end. A majority of the old stores still has every confirmed write.
            Some(Change::Joint(seats))
                if !is_majority(seats, |seat| !is_emptied(seat))
                    && !self.stores.rules.lack(Mutant::NeverJoinsAgain) =>
            {
                Some(Edit::Join(
                    seats.iter().map(|old| self.seat_of(&old.name).unwrap_or_else(|| old.clone())).collect(),
                ))
            }
            // The old stores count too, because they pass on the progress of the consumer groups. A store that is
            // emptied during the change is replaced by the next one.
            Some(Change::Joint(_)) => catalog.has_majority(has_synced).then_some(Edit::Finish),
        }
    }

    /// The seat that a live member with a usable `data_dir` would take.
    pub(super) fn seat_of(&self, name: &NodeName) -> Option<Seat> {
        let identity = self.marker_of(name)?.identity;
        (identity != 0).then(|| Seat { name: name.clone(), identity })
    }

    pub(super) fn seats_of(&self, names: &[NodeName]) -> Option<Vec<Seat>> {
        names.iter().map(|name| self.seat_of(name)).collect()
    }

    /// A log that existed before the stores keeps everything, unless no other copy retains more than this one.
    fn adopted(&self, id: CollectionId, item: &Item) -> Item {
        let own = self.own_retention(id);
        let key = items::store_key(item);
        let retains_more = |entry: &Entry| {
            let holdings = Holdings(entry.metadata.holdings());
            let opening = entry.metadata.collections().find(|&(open, _)| open == id);
            match opening.and_then(|(_, writer)| holdings.retention(writer)) {
                Some(theirs) => theirs.is_durable() && own.is_none_or(|own| theirs.exceeds(own)),
                None => holdings.state_of(key).is_some(),
            }
        };
        let mut item = item.clone();
        let may_exist = self.stores.generation(id) == 0;
        if may_exist && self.members.iter().any(|(_, entry)| entry.run != self.run() && retains_more(entry)) {
            item.options.retain(|(key, _)| !items::is_limit(key));
        }
        item
    }
}

impl super::Opened {
    pub(super) fn is_deleted(&self, id: CollectionId, catalog: &Catalog) -> bool {
        self.since.is_some_and(|since| since < catalog.deleted_at(id))
    }
}
