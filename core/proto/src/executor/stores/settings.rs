//! Applies what the catalog records for a log: its options, and its access rules.

use alloc::format;
use alloc::string::String;

use crate::executor::logs::{self, LogLock, Storage};
use crate::executor::{Host, SessionLock, opening};
use crate::session::log::LogSession;
use crate::session::{Home, Phase};
use bruit_base::config::Config;
use bruit_base::error::{Code, Error, Result};
use bruit_base::storage::Stored;
use bruit_data::crdt::items::options;
use bruit_data::replication::catalog::{Catalog, Item};
use bruit_log::access::Access;
use bruit_log::record::Record;
use bruit_log::store::Found;

/// The key in a log's store that marks [`holds_all`]. Under this prefix it survives damage to other values.
const HOLDS_ALL: &str = "reader/\u{1}all topics";

/// The options of a log: those of the catalog, or else `merged`. `E_STATE` if `own` sets one to another value.
pub fn log_options(host: &impl Host, name: &str, own: Option<&Config>, merged: Config) -> Result<Config> {
    let item = host.peek(|engine| engine.catalog()?.item(opening::log_id(name)).cloned()).flatten();
    let Some(recorded) = item.map(|item| options(&item)).transpose()? else { return Ok(merged) };
    own.map_or(Ok(()), |own| check_options(name, own, &recorded)).map(|()| recorded)
}

/// The access rules of a log: those of the catalog, or else `own`. `E_STATE` if `own` has others.
pub(in crate::executor) fn log_rules(host: &impl Host, name: &str, own: Access) -> Result<Access> {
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
pub(in crate::executor) fn holds_all(
    host: &impl Host,
    storage: &Storage,
    access: &Access,
    is_whole: bool,
) -> Stored<bool> {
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
            log.session.replica.close_refused_consumers()
        });
        refused.into_iter().for_each(|error| host.warn(format!("log {:?}, {}", item.name, error.text)));
        if let Some(topic) = forbidden_topic(log).map_err(|error| Error::new(Code::Io, error.0))? {
            let cause = format!("the access rules do not let this member write {topic:?}");
            let text = format!("log {:?}: {cause}, so the stores discard those events; open it again", item.name);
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
    log.lock(|log| {
        if log.log().is_client() {
            // A wait takes E_STATE for a closed log.
            log.session.discard(Error { code: Code::Refused, ..error.clone() });
        }
        log.client.conflict = Some(error);
    });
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

/// Describes a log that this store has from its time as a replica, when the access rules withheld topics from it.
pub(super) fn partial_copy(host: &impl Host, catalog: &Catalog) -> Option<String> {
    let is_partial = |log: &LogSession| catalog.item(log.log().id()).is_some() && !log.log().has_all_topics();
    let log = host.logs().into_iter().find(|log| log.storage().files.is_some() && log.lock(|log| is_partial(log)))?;
    let (Storage { name, files, .. }, cause) = (log.storage(), "lacks the topics that this member may not read");
    let location = files.as_ref()?.location();
    Some(format!("its copy of log {name:?} {cause}: stop the member, and move {location} out of data_dir"))
}

/// Applies a new catalog to the open logs.
pub(super) fn follow(host: &impl Host, before: Option<&Catalog>, catalog: &Catalog) {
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
