//! The chores of a member in a cluster with declared stores: storing the catalog, and following it.
//!
//! Every member ends the sessions of deleted items. A store also opens all items, removes the files of deleted ones,
//! and reports when it has synchronized. The driver calls [`work`] after [`Engine::take_store_wake`], serialized with
//! openings, and while [`Work::is_waiting`] again after the sessions have worked.
//!
//! [`Engine::take_store_wake`]: crate::engine::Engine::take_store_wake

mod settings;

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

pub use self::settings::{expect_options, log_options};
use self::settings::{follow, partial_copy};
pub(super) use self::settings::{holds_all, log_rules};
use super::logs::LogLock;
use super::{Host, Open, OpenAt, SessionLock, Wake, all, closing};
use crate::engine::{Chores, Engine, Saved};
use crate::session::log::LogSession;
use bruit_base::id::CollectionId;
use bruit_base::storage::files::Files;
use bruit_base::storage::{StoreError, Stored};
use bruit_data::crdt::items::{label, stem, store_key, what};
use bruit_data::replication::ack_messages;
use bruit_data::replication::catalog::{Catalog, Item, LOG};
use bruit_data::replication::store_names;
use bruit_data::replication::stores::Stores;

/// The file in `data_dir`: a CRC-32, and [`Saved`].
pub const FILE: &str = "stores";

/// The directory of a member that has one.
pub trait Directory {
    fn files(&self) -> Stored<Arc<dyn Files>>;
    /// Removes a log's subdirectory, if it exists.
    fn remove_log(&self, entry: &str) -> Stored<()>;
}

/// What the driver must do next. It reports each opening and release with `Engine::set_held`, or an error with [`fail`].
#[derive(Debug, Default)]
pub struct Work {
    pub open: Vec<Item>,
    /// This member no longer needs these open, or they are deleted.
    pub release: Vec<CollectionId>,
    /// Some sessions have not synchronized yet.
    pub is_waiting: bool,
}

/// Whether a member with a `data_dir` opens this in memory. A client does, unless it has files from its time as a
/// replica or prefers the disk, and no deletion may have outdated its files.
pub fn stays_in_memory(host: &impl Host, id: CollectionId, stem: &str, prefers_disk: bool) -> bool {
    let is_outdated = |engine: &Engine| engine.catalog().is_some_and(|catalog| catalog.deleted_at(id) > 0);
    let has_files =
        |engine: &Engine| (prefers_disk || engine.has_stored(store_names::key(stem))) && !is_outdated(engine);
    host.peek(|engine| engine.is_client() && !has_files(engine)) == Some(true)
}

/// Reads the file. A directory that has lost it, or the files of an item, gets a new identity. Also returns a warning.
pub fn load(files: &dyn Files) -> Stored<(Saved, Option<String>)> {
    let Some(file) = files.open(FILE)? else { return Ok((Saved::default(), None)) };
    let mut bytes = vec![0; file.size()? as usize];
    file.read_at(0, &mut bytes)?;
    let body = bytes.split_first_chunk().filter(|(sum, body)| **sum == crc32fast::hash(body).to_le_bytes());
    let saved = body.and_then(|(_, body)| ack_messages::read::<Saved>(body).ok().flatten());
    let consequence = "this member copies the data again before it counts as a store";
    let Some(mut saved) = saved.filter(|saved| saved.catalog.as_ref().is_none_or(Catalog::is_valid)) else {
        return Ok((Saved::default(), Some(format!("{}/{FILE} is damaged; {consequence}", files.location()))));
    };
    let items = saved.catalog.iter().flat_map(|catalog| &catalog.items);
    let lost = first_absent(files, items.filter(|item| item.created <= saved.synced))?.map(label);
    saved.identity = if lost.is_some() { 0 } else { saved.identity };
    Ok((saved, lost.map(|lost| format!("{} has lost the files of {lost}; {consequence}", files.location()))))
}

fn first_absent<'a>(files: &dyn Files, items: impl Iterator<Item = &'a Item>) -> Stored<Option<&'a Item>> {
    let present = Vec::from_iter(files.names()?.iter().filter_map(|name| store_names::key_of_entry(name)));
    Ok(items.filter(|item| what(item).is_some()).find(|item| !present.contains(&store_key(item))))
}

/// Gives a restored directory a new identity, because it may lack writes that its store has confirmed.
pub fn renounce(files: &dyn Files) -> Stored<()> {
    if files.open(FILE)?.is_none() { Ok(()) } else { save(files, &Saved { identity: 0, synced: 0, ..load(files)?.0 }) }
}

fn save(files: &dyn Files, saved: &Saved) -> Stored<()> {
    let (body, next) = (ack_messages::append(Vec::new(), saved), format!("{FILE}.next"));
    let file = files.create_empty(&next)?;
    file.write_at(0, &[&crc32fast::hash(&body).to_le_bytes(), &body[..]].concat())?;
    file.sync()?;
    files.rename(&next, FILE)
}

pub fn work(host: &impl Host, directory: Option<&dyn Directory>) -> Work {
    loop {
        let Some(Some(chores)) = host.peek(|engine| engine.store_chores()).filter(|_| host.is_in_cluster()) else {
            return Work::default();
        };
        match step(host, directory, &chores) {
            Ok(Some(work)) => return work,
            Ok(None) => {}
            Err(StoreError(cause)) => {
                fail(host, &format!("cannot store the catalog: {cause}"));
                return Work::default();
            }
        }
    }
}

/// Reports a failed chore. All run again after a pause.
pub fn fail(host: &impl Host, cause: &str) {
    if host.peek(|engine| engine.on_store_failure(cause)) == Some(true) {
        host.warn(format!("stores: {cause}; the node tries again"));
    }
}

/// Returns `None` if the engine has changed, and may have further chores.
fn step(host: &impl Host, directory: Option<&dyn Directory>, chores: &Chores) -> Stored<Option<Work>> {
    if chores.erases_offer {
        directory.map_or(Ok(()), |directory| renounce(&*directory.files()?))?;
        host.peek(Engine::on_offer_erased);
        return Ok(None);
    }
    let is_kept = |id: &CollectionId| {
        let is_listed = |catalog: &Arc<Catalog>| catalog.item(*id).is_some();
        chores.is_store && !chores.deleted.contains(id) && chores.catalog.as_ref().is_some_and(is_listed)
    };
    chores.deleted.iter().for_each(|&id| closing::end_deleted(host, id));
    let release = Vec::from_iter(chores.held.iter().copied().filter(|id| !is_kept(id)));
    if !release.is_empty() {
        return Ok(Some(Work { release, ..Work::default() }));
    }
    let mut synced = if chores.is_store { chores.synced } else { 0 };
    let catalog = chores.next.clone().or(chores.catalog.clone());
    if let Some(next) = &chores.next {
        let old = chores.catalog.iter().flat_map(|catalog| &catalog.items);
        let gone = Vec::from_iter(old.filter(|item| next.deleted_at(CollectionId(item.id)) > item.created));
        if let Some(directory) = directory.filter(|_| !gone.is_empty()) {
            // A crash in between must not look like a loss of files.
            let saved = Saved { identity: chores.identity, synced: 0, catalog: chores.catalog.as_deref().cloned() };
            save(&*directory.files()?, &saved)?;
            gone.iter().try_for_each(|item| remove(host, directory, item))?;
        }
    } else if let Some(catalog) = catalog.as_ref().filter(|_| chores.is_store && chores.is_identity_saved) {
        let open = catalog.items.iter().filter(|item| !chores.held.contains(&CollectionId(item.id)));
        let open = Vec::from_iter(open.filter(|item| what(item).is_some()).cloned());
        if let Some(directory) = directory.filter(|_| catalog.seats().all(|seat| seat.identity != chores.identity)) {
            // A former replica may have missed a deletion, and none of its files counts yet.
            let is_listed = |id| all(host).iter().any(|open| open.id() == id);
            let is_outdated = |id| catalog.deleted_at(id) > 0 && !is_listed(id);
            let mut outdated = open.iter().filter(|item| is_outdated(CollectionId(item.id)));
            outdated.try_for_each(|item| remove(host, directory, item))?;
        }
        if let Some(cause) = partial_copy(host, catalog) {
            fail(host, &cause);
            return Ok(Some(Work::default()));
        }
        // An empty collection gets its file only at its first flush.
        let lacks_file =
            |directory: &dyn Directory| Ok(first_absent(&*directory.files()?, catalog.items.iter())?.is_some());
        if !open.is_empty() || !has_synced(host, catalog) || directory.map_or(Stored::Ok(false), lacks_file)? {
            return Ok(Some(Work { is_waiting: open.is_empty(), open, release }));
        }
        synced = catalog.version;
    }
    if let Some(directory) = directory.filter(|_| chores.identity != 0) {
        save(&*directory.files()?, &Saved { identity: chores.identity, synced, catalog: catalog.as_deref().cloned() })?;
    }
    if let Some(next) = chores.next.as_ref().filter(|next| next.epoch > 0) {
        follow(host, chores.catalog.as_deref(), next);
    }
    let _ = host.call(|engine, now, out| engine.on_store_saved(now, chores.next.clone(), synced, out));
    host.wake(Wake::Waiters);
    Ok(None)
}

fn remove(host: &impl Host, directory: &dyn Directory, item: &Item) -> Stored<()> {
    let (stem, files) = (stem(item), directory.files()?);
    if item.kind == LOG {
        directory.remove_log(&stem)?;
    } else {
        let is_its = |name: &String| name.strip_prefix(&stem).is_some_and(|rest| rest.starts_with('.'));
        files.names()?.iter().filter(|name| is_its(name)).try_for_each(|name| files.remove(name))?;
    }
    host.peek(|engine| engine.forget_store(store_key(item)));
    Ok(())
}

/// Whether every item has synchronized in the current epoch, and that much is fsynced.
fn has_synced<H: Host>(host: &H, catalog: &Catalog) -> bool {
    let stored = all(host).into_iter().filter(|open| catalog.item(open.id()).is_some());
    let is_synced = |open: &OpenAt<H>| {
        let has_passed_on = |log: &mut LogSession| {
            let seal = log.session.acks().replicas.stores().map_or(0, Stores::seal);
            !catalog.is_joint() || log.log().groups.are_passed_on(seal)
        };
        open.session(|session| session.has_synced_in(host.now().mono, catalog.epoch))
            && if let Open::Log(log) = open { log.lock(has_passed_on) } else { true }
    };
    // Not `all`, because each call requests its flush.
    stored.filter(is_synced).count() == catalog.items.iter().filter(|item| what(item).is_some()).count()
}
