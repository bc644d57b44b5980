//! Moves a directory's data from its slots to the stores, while it stays available.
//!
//! 1. Workers of edition 2 still take slots, and say in their metadata that they are willing.
//! 2. Once no other worker runs, one of them makes the voters the stores, which copy what it has open.
//! 3. It then writes the file `edition`, and later workers are clients. A file among the slots makes release 0.1.2 fail
//!    to start, instead of serving their stale data.
//! 4. Clients import each slot that has become free, and delete it.
//! 5. A file takes the place of `slots`, with the same effect.
//!
//! A new directory begins with the last step.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Latch;
use super::catalog::Catalog;
use super::directory::{self, failed};
use super::recovery::{COPY, Loaded};
use super::settings::{Settings, TAG};
use super::slots::Slots;
use crate::files::data_dir::list_stores;
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use bruit_os::{clock, durable};
use bruit_proto::crdt::items::store_key;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::MemberState;

/// The metadata key of a replica that has edition 2.
pub(super) const WILLING_KEY: &str = "worker.stores";

const NOTE: &str = "These workers have edition 2, and keep their data in the stores. Release 0.1.2 cannot use them.\n";

/// Release 0.1.2 takes this name for a slot's. Later ones do not, because it exceeds 32 bits.
const BARRIER: &str = "9999999999";

/// One wait for the stores. It delays the gate at a replica, and the stop of a client. Not derived.
const CONFIRMATION: Duration = Duration::from_secs(1);

pub(super) fn is_done(directory: &Path) -> bool {
    directory.join("edition").exists()
}

/// Whether the directory has never had a replica.
pub(super) fn is_new(directory: &Path) -> bool {
    !Slots::of(directory).root().is_dir()
}

/// Steps 3 and 5. Call it inside the gate.
pub(super) fn mark(directory: &Path) -> Result<()> {
    let slots = Slots::of(directory);
    if !is_done(directory) {
        if slots.root().is_dir() {
            directory::write(&slots.root().join(BARRIER), NOTE)?;
        }
        directory::write(&directory.join("edition"), "2\n")?;
    }
    // It fails unless the directory is empty.
    let _ = fs::remove_dir(slots.root());
    if slots.root().exists() { Ok(()) } else { directory::write(slots.root(), NOTE) }
}

/// Steps 2 and 3, at a replica that has all of the directory's data. Call it periodically, inside the gate.
pub(super) fn advance(settings: &Settings, node: &Arc<Shared>, catalog: &Catalog) -> Result<()> {
    let (handle, stopped) = (InternalHandle::new(node), || node.state_error());
    let (view, voters) = (handle.members()?, handle.voters()?);
    if is_done(&settings.directory) || !view.with(TAG).all(|worker| worker.has(WILLING_KEY)) {
        return Ok(());
    }
    if node.peek(|live| live.engine.catalog().is_none()).ok_or_else(stopped)? {
        let is_up = |voter: &&str| view.find(voter).is_some_and(|voter| voter.state == MemberState::Alive);
        let voters = Vec::from_iter(voters.iter().map(|voter| voter.as_str()));
        // Voters that run elsewhere become stores only by their operator's command.
        if settings.voter.is_none() || !voters.iter().all(is_up) {
            return Ok(());
        }
        let edit = node.peek(|live| live.engine.change_of_stores(&voters, false)).ok_or_else(stopped)??;
        return node.call(|live, out, now| live.engine.edit_catalog(now, &edit, out))?;
    }
    catalog.check_readable()?;
    let is_copied = catalog.has_caught_up() && has_adopted(node) && is_confirmed(catalog)?;
    if is_copied { mark(&settings.directory) } else { Ok(()) }
}

/// Steps 4 and 5, at a client. It does nothing while another client is at it.
pub(super) fn import(settings: &Settings, node: &Arc<Shared>, own: &Catalog, closed: &Latch) -> Result<()> {
    let (root, slots) = (&settings.directory, Slots::of(&settings.directory));
    let Some(_importing) = directory::try_lock(&root.join("names/import"))? else { return Ok(()) };
    let discarded = root.join("imported.part");
    let discard = || if discarded.exists() { fs::remove_dir_all(&discarded) } else { Ok(()) };
    discard().map_err(failed("remove", &discarded))?;
    for number in slots.numbers()? {
        let Some(loaded) = Loaded::start(settings, node, number)? else { continue };
        loaded.catalog.check_readable()?;
        let is_copied = || Ok(has_adopted(loaded.node.shared()) && is_confirmed(&loaded.catalog)?);
        if !closed.poll(COPY, is_copied)? {
            return Err(Error::new(Code::Timeout, "the stores have not copied its data yet; run `bruit stores`"));
        }
        let stored = loaded.node.shared().peek(|live| live.engine.catalog().cloned()).flatten().unwrap_or_default();
        let (slot, name) = (loaded.slot.clone(), loaded.node.name());
        drop(loaded);
        let is_stored = |key| stored.items.iter().any(|item| store_key(item) == key);
        let is_whole = list_stores(&directory::text(&slot.data_dir())?).is_some_and(|it| it.into_iter().all(is_stored));
        let (from, to) = (slot.path(), if is_whole { discarded.clone() } else { root.join(format!("slot-{number}")) });
        // No replica starts any more, and Windows cannot rename a directory that has an open file.
        drop(slot);
        // It fails if the cluster has forgotten that member already.
        let _ = InternalHandle::new(node).forget(&name);
        let moved = durable::rename(&from, &to).and_then(|()| durable::sync_parent(&from));
        moved.and_then(|()| discard()).map_err(failed("remove", &from))?;
        if !is_whole {
            let cause = "it has files of collections or logs that were not in the catalog";
            node.warn(format!("{} is kept, because {cause}; delete it if they are obsolete", to.display()));
        }
    }
    if directory::list(slots.root())?.iter().all(|name| name.parse::<u32>().is_err()) {
        own.remove_data_entries()?;
        fs::remove_dir_all(slots.root()).map_err(failed("remove", slots.root()))?;
    }
    mark(root)
}

fn is_confirmed(catalog: &Catalog) -> Result<bool> {
    match catalog.wait_for_majority(clock::instant() + CONFIRMATION) {
        Err(Error { code: Code::Timeout, .. }) => Ok(false),
        confirmed => confirmed.map(|()| true),
    }
}

/// Whether the stores have created and synchronized everything that a replica has open.
fn has_adopted(node: &Arc<Shared>) -> bool {
    let name = node.name();
    node.peek(|live| live.engine.catalog().is_some() && !live.engine.members_yet_to_adopt().contains(&name))
        == Some(true)
}
