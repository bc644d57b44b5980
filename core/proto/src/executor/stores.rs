//! The chores of a member in a cluster with declared stores: storing the catalog, and following it.
//!
//! Every member ends the sessions of deleted items. A store also opens all items, removes the files of deleted ones,
//! and reports when it has synchronized. The driver calls [`work`] after [`Engine::take_store_wake`], serialized with
//! openings, and while [`Work::is_waiting`] again after the sessions have worked.
//!
//! [`Engine::take_store_wake`]: crate::engine::Engine::take_store_wake

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use super::logs::{LogLock, Storage};
use super::{Host, Open, OpenAt, SessionLock, Wake, all, closing, logs, opening};
use crate::engine::{Chores, Engine, Saved};
use crate::session::log::LogSession;
use crate::session::{Home, Phase};
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::CollectionId;
use bruit_base::storage::files::Files;
use bruit_base::storage::{StoreError, Stored};
use bruit_data::crdt::items::{label, options, stem, store_key, what};
use bruit_data::replication::ack_messages;
use bruit_data::replication::catalog::{Catalog, Item, LOG};
use bruit_data::replication::store_names;
use bruit_data::replication::stores::Stores;
use bruit_log::access::Access;
use bruit_log::record::Record;
use bruit_log::store::Found;

/// The file in `data_dir`: a CRC-32, and [`Saved`].
pub const FILE: &str = "stores";

/// The key in a log's store that marks [`holds_all`]. Under this prefix it survives damage to other values.
const HOLDS_ALL: &str = "reader/\u{1}all topics";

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

/// The options of a log: those of the catalog, or else `merged`. `E_STATE` if `own` sets one to another value.
pub fn log_options(host: &impl Host, name: &str, own: Option<&Config>, merged: Config) -> Result<Config> {
    let item = host.peek(|engine| engine.catalog()?.item(opening::log_id(name)).cloned()).flatten();
    let Some(recorded) = item.map(|item| options(&item)).transpose()? else { return Ok(merged) };
    own.map_or(Ok(()), |own| check_options(name, own, &recorded)).map(|()| recorded)
}

/// The access rules of a log: those of the catalog, or else `own`. `E_STATE` if `own` has others.
pub(super) fn log_rules(host: &impl Host, name: &str, own: Access) -> Result<Access> {
    let item = host.peek(|engine| engine.catalog()?.item(opening::log_id(name)).cloned()).flatten();
    item.map_or(Ok(own.clone()), |item| recorded_rules(&item, Some(&own).filter(|own| !own.is_empty())))
}

fn recorded_rules(item: &Item, own: Option<&Access>) -> Result<Access> {
    let recorded = Access::from_options(&item.options)?;
    if own.is_some_and(|own| *own != recorded) {
        let remedy = "pass those that `bruit stores` lists, or none, or use another log";
        return Err(Error::new(
            Code::State,
            format!("log {:?}: the stores keep it with other rules; {remedy}", item.name),
        ));
    }
    Ok(recorded)
}

/// Whether a log with these rules is a store's copy, from which they have never withheld a payload. `is_whole`: that is
/// true of the events so far.
pub(super) fn holds_all(host: &impl Host, storage: &Storage, access: &Access, is_whole: bool) -> Stored<bool> {
    if access.is_empty() || storage.files.is_none() {
        return Ok(false);
    }
    let is_marked = storage.store.get(HOLDS_ALL)?.is_some();
    if is_marked || !is_whole || host.peek(|engine| engine.expects_stores() && !engine.is_client()) != Some(true) {
        return Ok(is_marked);
    }
    storage.store.set(HOLDS_ALL, &[1]).map(|()| true)
}

/// Applies the catalog's rules to a log that was opened before they were known.
fn follow_rules(host: &impl Host, log: &(impl LogLock + ?Sized), item: &Item) -> Result<()> {
    let own = log.lock(|log| log.log().access().cloned());
    let rules = recorded_rules(item, own.as_ref())?;
    if own.is_none() && !rules.is_empty() {
        let holds_all = holds_all(host, log.storage(), &rules, true).map_err(|error| Error::new(Code::Io, error.0))?;
        let refused = log.lock(|log| {
            log.session.replica.holds_all = holds_all;
            log.session.replica.limit_access(rules);
            Vec::from_iter(log.log().refused_groups())
        });
        refused.into_iter().for_each(|error| host.warn(format!("log {:?}, {}", item.name, error.text)));
        if let Some(topic) = forbidden_topic(log).map_err(|error| Error::new(Code::Io, error.0))? {
            let cause = format!("the access rules do not let this member write {topic:?}");
            let text = format!("log {:?}: {cause}, so the stores discard those events; open it again", item.name);
            log.session(|session| session.discard(Error::new(Code::Refused, text.clone())));
            return Err(Error::new(Code::Refused, text));
        }
    }
    Ok(())
}

/// A topic that a client has written before it knew that it may not.
fn forbidden_topic(log: &(impl LogLock + ?Sized)) -> Stored<Option<String>> {
    let rights = log.lock(|log| log.log().rights(log.log().member()).filter(|_| log.log().is_client()));
    let (Some(rights), mut topic) = (rights, None) else { return Ok(None) };
    log.storage().store.read(0, &mut |_, found| {
        if let Found::Record(record) = found
            && let Ok(Record::Event(event)) = Record::read(record)
            && !rights.access.may_write(&rights.name, event.topic)
        {
            topic = Some(event.topic.into());
        }
        topic.is_none()
    })?;
    Ok(topic)
}

/// Call it after an opening. If the catalog lacks the log yet, a conflict with `own` will end a client's appends.
pub fn expect_options(host: &impl Host, log: &(impl LogLock + ?Sized), own: &Config) {
    if host.peek(|engine| engine.expects_stores()) == Some(true) {
        log.lock(|log| log.client.requested = Some(own.clone().into()));
    }
    host.peek(|engine| engine.catalog().cloned()).flatten().inspect(|catalog| check_requested(host, log, catalog));
}

fn check_requested(host: &impl Host, log: &(impl LogLock + ?Sized), catalog: &Catalog) {
    let Some(item) = catalog.item(opening::log_id(&log.storage().name)) else { return };
    let (Some(own), Ok(recorded)) = (log.lock(|log| log.client.requested.take()), options(item)) else { return };
    check_options(&item.name, &own, &recorded).unwrap_or_else(|error| on_conflict(host, log, error));
}

fn on_conflict(host: &impl Host, log: &(impl LogLock + ?Sized), error: Error) {
    host.warn(error.text.clone());
    log.lock(|log| log.client.conflict = Some(error));
}

fn check_options(name: &str, own: &Config, recorded: &Config) -> Result<()> {
    let Some((key, value)) = own.conflict_with_log(recorded) else { return Ok(()) };
    let change = match key {
        "keep_time" | "keep_bytes" | "keep_events" | "keep_unacked" => "change it with `bruit stores retain`",
        _ => "use another log",
    };
    let text = format!("log {name:?}: the stores keep it with {key} = {value}; leave the option out, or {change}");
    Err(Error::new(Code::State, text))
}

/// Whether a member with a `data_dir` opens this in memory. A client does, unless it has files from its time as a
/// replica, and no deletion has outdated those.
pub fn stays_in_memory(host: &impl Host, id: CollectionId, stem: &str) -> bool {
    let is_outdated = |engine: &Engine| engine.catalog().is_some_and(|catalog| catalog.deleted_at(id) > 0);
    let has_files = |engine: &Engine| engine.has_stored(store_names::key(stem)) && !is_outdated(engine);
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

/// Describes a log that this store has from its time as a replica, when the access rules withheld topics from it.
fn partial_copy(host: &impl Host, catalog: &Catalog) -> Option<String> {
    let is_partial = |log: &LogSession| catalog.item(log.log().id()).is_some() && !log.log().has_all_topics();
    let log = host.logs().into_iter().find(|log| log.storage().files.is_some() && log.lock(|log| is_partial(log)))?;
    let (Storage { name, files, .. }, cause) = (log.storage(), "lacks the topics that this member may not read");
    let location = files.as_ref()?.location();
    Some(format!("its copy of log {name:?} {cause}: stop the member, and move {location} out of data_dir"))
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

/// Applies a new catalog to the open logs.
fn follow(host: &impl Host, before: Option<&Catalog>, catalog: &Catalog) {
    let mut has_new_client = false;
    for log in host.logs() {
        let home = log.session(|session| session.home());
        if home == Home::Memory && log.session(|session| session.phase() != Phase::Ended) {
            has_new_client |= logs::become_client(host, &*log);
        }
        check_requested(host, &*log, catalog);
        let is_new = |item: &&Item| before.and_then(|before| before.item(log.id())) != Some(item);
        let Some(item) = catalog.item(log.id()).filter(is_new) else { continue };
        follow_rules(host, &*log, item).unwrap_or_else(|error| on_conflict(host, &*log, error));
        let (Ok(options), Home::Directory) = (options(item), home) else { continue };
        if !log.lock(|log| log.session.replica.set_retention(opening::keep(&options, home), options.one_order)) {
            let name = &log.storage().name;
            host.warn(format!(
                "log {name:?}: the stores compact or order it differently than it is open here; restart this member"
            ));
        }
    }
    if has_new_client {
        let _ = opening::announce_logs(host, None);
    }
}
