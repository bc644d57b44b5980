//! What the executor and the application ask of the stores service.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Disk, Opened, Peer, Stance};
use crate::engine::Engine;
use bruit_base::config::SEATS_MAX;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{CollectionId, NodeName};
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::certificate::Role;
use bruit_data::replication::catalog::{Catalog, Change, Edit, ITEMS_MAX, Item, Seat};
use bruit_data::replication::enrollment::Rules;

/// What a member keeps in its `data_dir`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Saved {
    pub identity: u64,
    /// The directory has the files of all items that this version of the catalog lists.
    pub synced: u64,
    pub catalog: Option<Catalog>,
}

/// The executor's work.
#[derive(Debug)]
pub struct Chores {
    /// Nothing else is due then.
    pub erases_offer: bool,
    /// The catalog in effect, and a later one to store and apply.
    pub catalog: Option<Arc<Catalog>>,
    pub next: Option<Arc<Catalog>>,
    /// 0 without a `data_dir`.
    pub identity: u64,
    pub is_identity_saved: bool,
    pub synced: u64,
    pub is_store: bool,
    pub held: Vec<CollectionId>,
    /// The open collections and logs that `next` deletes.
    pub deleted: Vec<CollectionId>,
}

/// A member that the catalog or the option names as a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoreStatus {
    pub name: NodeName,
    /// It is live, and its `data_dir` is usable.
    pub is_up: bool,
    /// Its directory counts towards a majority.
    pub counts: bool,
    /// It has copied every collection and log.
    pub is_synced: bool,
    /// The current change removes it.
    pub is_leaving: bool,
}

impl Engine {
    // --- the executor ---

    /// Call it before the start, if the driver runs [the chores](crate::executor::stores). `saved` is `None` without a
    /// usable `data_dir`, and has no identity if the directory is new.
    pub fn resume_store(&mut self, now: Now, saved: Option<Saved>) {
        let stores = &mut self.stores;
        stores.disk = match saved.as_ref().map(|saved| saved.identity) {
            None => Disk::Absent,
            Some(0) => Disk::Blank(self.members.local().run.get()),
            Some(identity) => Disk::Saved(identity),
        };
        if let Some(catalog) = saved.and_then(|saved| saved.catalog) {
            (stores.rank, stores.catalog) = (catalog.rank(), Some(Arc::new(catalog)));
        }
        stores.is_active |= stores.catalog.is_some() || !self.config.stores.is_empty();
        stores.is_due = true;
        self.publish_marker(now);
    }

    /// Enables a mutant.
    pub fn set_store_rules(&mut self, rules: Rules) {
        self.stores.rules = rules;
    }

    /// Whether the executor must run its chores, once per request.
    #[inline]
    pub fn take_store_wake(&mut self) -> bool {
        core::mem::take(&mut self.stores.has_chores)
    }

    #[inline]
    pub fn has_store_wake(&self) -> bool {
        self.stores.has_chores
    }

    /// `None` if there is nothing to do.
    pub fn store_chores(&self) -> Option<Chores> {
        let stores = &self.stores;
        let is_deleted = |id, opened: &Opened| stores.next.as_ref().is_some_and(|next| opened.is_deleted(id, next));
        let deleted = stores.opened.iter().filter(|&(&id, opened)| is_deleted(id, opened)).map(|(&id, _)| id);
        self.has_store_chores().then(|| Chores {
            erases_offer: self.has_offer_to_erase(),
            catalog: stores.catalog.clone(),
            next: stores.next.clone(),
            identity: if let Disk::Blank(identity) | Disk::Saved(identity) = stores.disk { identity } else { 0 },
            is_identity_saved: !self.has_unsaved_identity(),
            synced: stores.synced,
            is_store: self.is_named_store() && stores.identity() != 0,
            held: stores.held.iter().copied().collect(),
            deleted: deleted.collect(),
        })
    }

    /// The executor has stored the identity, the catalog and its progress.
    pub fn on_store_saved(&mut self, now: Now, catalog: Option<Arc<Catalog>>, synced: u64, out: &mut Outbox) {
        let stores = &mut self.stores;
        if let Disk::Blank(identity) = stores.disk {
            stores.disk = Disk::Saved(identity);
        }
        if let Some(catalog) = catalog {
            stores.drop_deleted(&mut out.data);
            stores.next.take_if(|next| Arc::ptr_eq(next, &catalog));
            stores.opened.retain(|&id, opened| !opened.is_deleted(id, &catalog));
            stores.opened.values_mut().for_each(|opened| _ = opened.since.get_or_insert(catalog.version));
            stores.requests.retain(|edit| catalog.needs(edit) && !is_under_way(edit, &catalog));
            (stores.rank, stores.catalog) = (catalog.rank(), Some(catalog));
        }
        (stores.synced, stores.failure, stores.is_due, stores.exchange_at) = (synced, None, true, now.mono);
        stores.version += 1;
        self.finish(now, out);
    }

    /// Returns whether the failure is new. The chores run again after a pause.
    pub fn on_store_failure(&mut self, cause: &str) -> bool {
        self.stores.has_chores = false;
        self.stores.failure.replace(cause.into()).is_none_or(|before| before != cause)
    }

    pub fn set_held(&mut self, id: CollectionId, is_held: bool) {
        _ = if is_held { self.stores.held.insert(id) } else { self.stores.held.remove(&id) };
    }

    /// Registers an opening, so that the stores create the item. `E_LIMIT` if the catalog is full.
    /// `has_files`: the opening has loaded earlier data, which is older than any deletion that this member has not applied.
    pub fn note_item(&mut self, item: Item, has_files: bool) -> Result<()> {
        let (id, catalog) = (CollectionId(item.id), self.stores.catalog.as_deref());
        if catalog.is_some_and(|catalog| catalog.items.len() == ITEMS_MAX && catalog.item(id).is_none()) {
            let text = format!("the stores keep {ITEMS_MAX} collections and logs already; run `bruit stores delete`");
            return Err(Error::new(Code::Limit, text));
        }
        let since = catalog.map(|catalog| catalog.version).or(has_files.then_some(0));
        let mut opened = core::mem::take(&mut self.stores.opened);
        if opened.len() >= 2 * ITEMS_MAX {
            opened.retain(|&id, _| self.has_open(id));
        }
        opened.insert(id, Opened { item, since });
        (self.stores.opened, self.stores.is_due) = (opened, true);
        Ok(())
    }

    /// Call it when something has opened or closed.
    pub(in crate::engine) fn create_items(&mut self, now: Now, out: &mut Outbox) {
        if self.stores.is_active && self.must_be_there().is_ok() {
            self.stores.is_due = true;
            self.finish(now, out);
        }
    }

    /// The catalog, once the cluster has stores.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.stores.declared()
    }

    /// Whether the cluster has stores, or is about to get its first ones.
    pub fn expects_stores(&self) -> bool {
        let stores = &self.stores;
        stores.is_active
            && (self.own_marker().is_declared()
                || stores.is_offered
                || stores.next.as_ref().is_some_and(|next| next.epoch > 0)
                || stores.markers.iter().any(|peer| peer.marker.is_declared()))
    }

    /// Whether this member is known to be a client, which writes no files for what it opens.
    pub fn is_client(&self) -> bool {
        let me = &self.members.local().name;
        let is_named = match self.stores.latest() {
            Some(catalog) => catalog.has_name(me),
            None => self.config.stores.is_empty() || self.founders().contains(me),
        };
        self.has_thin_logs() && !is_named
    }

    /// Whether logs in memory hold no events.
    pub fn has_thin_logs(&self) -> bool {
        self.expects_stores() && self.stores.disk != Disk::Unmanaged
    }

    // --- the application ---

    /// The stores of the catalog, or else those that the option names.
    pub fn store_statuses(&self) -> Vec<StoreStatus> {
        let catalog = self.stores.catalog.as_deref();
        let names = catalog.map_or_else(|| self.founders(), |catalog| catalog.names().cloned().collect());
        let status = |name: NodeName| {
            let (marker, seat) = (self.marker_of(&name), self.seat_of(&name));
            let is_seated = |catalog: &Catalog| match &seat {
                Some(seat) => catalog.seats().any(|it| it == seat),
                None => catalog.seats().any(|it| it.name == name),
            };
            StoreStatus {
                is_up: seat.is_some() || marker.is_some_and(|marker| marker.stance == Stance::Offering),
                counts: catalog.is_some_and(is_seated),
                is_synced: marker.zip(catalog).is_some_and(|(marker, catalog)| marker.synced >= catalog.changed_at),
                is_leaving: catalog.is_some_and(|catalog| !catalog.target().contains(&name)),
                name,
            }
        };
        bruit_base::sorted::SortedSet::from_iter(names).into_iter().map(status).collect()
    }

    pub fn is_changing_stores(&self) -> bool {
        self.stores.catalog.as_ref().is_some_and(|catalog| catalog.change.is_some())
    }

    /// Whether the stores that are up form a majority. `None` without stores.
    pub fn has_store_majority(&self) -> Option<bool> {
        Some(self.catalog()?.has_majority(|seat| self.seat_of(&seat.name).as_ref() == Some(seat)))
    }

    /// The live stores that do not acknowledge this member's messages, if the others are no majority.
    pub fn unreachable_stores(&self) -> Option<Vec<&str>> {
        let catalog = self.catalog()?;
        let is_silent = |peer: &&Peer| catalog.has_name(&peer.name) && self.messaging.lanes.is_stuck(peer.run);
        let silent = Vec::from_iter(self.stores.markers.iter().filter(is_silent).map(|peer| peer.name.as_str()));
        let answers =
            |seat: &Seat| self.seat_of(&seat.name).as_ref() == Some(seat) && !silent.contains(&seat.name.as_str());
        (!silent.is_empty() && !catalog.has_majority(answers)).then_some(silent)
    }

    /// Why this member cannot store what the catalog lists.
    pub fn store_failure(&self) -> Option<&str> {
        self.stores.failure.as_deref()
    }

    /// Why its last proposal has failed, while an edit is still due.
    pub fn store_refusal(&self) -> Option<&str> {
        self.stores.refusal.as_deref().filter(|_| !self.due_edits().is_empty())
    }

    /// The edit that changes the stores to these members. With `is_forced`, it does not wait for the old ones.
    pub fn change_of_stores(&self, names: &[&str], is_forced: bool) -> Result<Edit> {
        let mut names: Vec<NodeName> = names.iter().map(|name| NodeName::new(name)).collect::<Result<_>>()?;
        bruit_base::sorted::sort(&mut names);
        let refuse = |code, text: String| Err(Error::new(code, text + "; nothing changed"));
        if !(1..=SEATS_MAX).contains(&names.len()) || names.windows(2).any(|pair| pair[0] == pair[1]) {
            return refuse(Code::Invalid, format!("expected 1 to {SEATS_MAX} distinct members as stores"));
        }
        let is_seated = |name: &NodeName| self.catalog().is_some_and(|it| it.seats().any(|seat| seat.name == *name));
        if let Some(name) = names.iter().find(|name| self.live_run(name).is_none() && (is_forced || !is_seated(name))) {
            return refuse(Code::NotFound, format!("{name} is not a live member: start it with a data_dir"));
        }
        if let Some((_, old)) = self.members.live().find(|(_, entry)| u32::from(entry.protocol) < SLOW_LINKS) {
            return refuse(Code::Unsupported, format!("member {} does not support stores: upgrade it", old.name));
        }
        // Only the members of a cluster with stores show whether they have a directory.
        let lacks_disk = |name: &&NodeName| self.marker_of(name).is_some_and(|it| it.landmark > 0 && it.identity == 0);
        if let Some(name) = names.iter().find(lacks_disk) {
            return refuse(Code::State, format!("{name} has no usable data_dir: restart it with one"));
        }
        match is_forced.then(|| self.seats_of(&names)) {
            None => Ok(Edit::Propose(names)),
            Some(Some(_)) if self.has_store_majority() == Some(true) => {
                refuse(Code::State, "a majority of the stores is up: change them without a reset".into())
            }
            Some(Some(seats)) => Ok(Edit::Reset(seats)),
            Some(None) => refuse(Code::State, "each new store needs a data_dir, and the option stores".into()),
        }
    }

    /// Proposes an edit until [`Engine::is_edit_pending`] is false, or until [`Engine::cancel_edit`].
    pub fn edit_catalog(&mut self, now: Now, edit: &Edit, out: &mut Outbox) -> Result<()> {
        self.require(Role::MANAGER, "change the stores")?;
        self.must_agree(&[])?;
        let catalog = self.stores.catalog.as_deref().cloned().unwrap_or_default();
        if matches!((edit, &catalog.change), (Edit::Propose(names), Some(Change::Joint(_))) if *names != catalog.target())
        {
            return Err(Error::new(
                Code::Busy,
                "another change of the stores is ending: retry after it; nothing changed",
            ));
        }
        if catalog.needs(edit) && !is_under_way(edit, &catalog) && !self.stores.requests.contains(edit) {
            self.stores.requests.push(edit.clone());
        }
        (self.stores.is_active, self.stores.is_due) = (true, true);
        self.finish(now, out);
        Ok(())
    }

    pub fn is_edit_pending(&self, edit: &Edit) -> bool {
        self.stores.requests.contains(edit)
    }

    /// An edit that the voters already have may still take effect.
    pub fn cancel_edit(&mut self, edit: &Edit) {
        self.stores.requests.retain(|other| other != edit);
    }

    /// Asks the stores for their catalog, which a client otherwise follows only as far as it must. Returns whether this
    /// member's is current.
    pub fn refresh_catalog(&mut self, now: Now, out: &mut Outbox) -> bool {
        let ahead = self.stores.markers.iter().filter(|peer| peer.marker.rank > self.stores.rank);
        let source = ahead.map(|peer| (peer.marker.rank, peer.run)).max();
        if let Some((_, to)) = source.filter(|_| self.stores.next.is_none() && self.stores.exchange_at <= now.mono) {
            self.stores.exchange_at = now.mono + self.config.gossip_interval;
            self.send_to_member(now, to, &super::Message::Request(self.stores.rank), out);
            self.finish(now, out);
        }
        source.is_none()
    }
}

fn is_under_way(edit: &Edit, catalog: &Catalog) -> bool {
    matches!(edit, Edit::Propose(names) if *names == catalog.target())
}
