//! Handles the requests of `bruit stores`: lists the declared stores and their catalog, and edits it.

use std::sync::Arc;
use std::time::Instant as Clock;

use serde_json::json;

use super::job::Job;
use super::request::StoresCall;
use crate::node::{Node, Shared};
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::crdt::items;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::replication::catalog::{Catalog, Edit, Item, LOG};
use bruit_proto::time::Duration;

/// How often to check whether an edit has taken effect. The engine has no event for that. Not derived.
const POLL: Duration = Duration::from_millis(10);

pub(super) fn answer(node: &Node, job: &mut Job, call: StoresCall, timeout: Duration) -> Result<()> {
    let (node, until) = (node.shared(), Clock::now() + timeout);
    job.begin()?;
    while !node.call(|live, out, now| live.engine.refresh_catalog(now, out))? && Clock::now() < until {
        job.wait(Some(POLL))?;
    }
    let catalog = peek(node, |engine| engine.catalog().cloned())?;
    let edit = match call {
        StoresCall::List {} => return list(node, job, catalog.as_deref()),
        StoresCall::Set { stores, reset } => {
            peek(node, |engine| engine.change_of_stores(&Vec::from_iter(stores.iter().map(String::as_str)), reset))??
        }
        StoresCall::Retain { log, options } => retain(find(catalog.as_deref(), &format!("log:{log}"))?, &options)?,
        StoresCall::Delete { item } => {
            find(catalog.as_deref(), &item).map(|item| Edit::Delete(item.id, item.created))?
        }
    };
    node.call(|live, out, now| live.engine.edit_catalog(now, &edit, out))??;
    let result = await_edit(node, job, &edit, until);
    node.peek(|live| live.engine.cancel_edit(&edit));
    if result.is_ok() && catalog.is_none_or(|catalog| catalog.epoch == 0) {
        return await_adoption(node, job, until);
    }
    result
}

/// Waits until the first stores have what the live members have open.
fn await_adoption(node: &Arc<Shared>, job: &Job, until: Clock) -> Result<()> {
    while let [name, ..] = &peek(node, Engine::members_yet_to_adopt)?[..] {
        if until <= Clock::now() {
            let remedy = "keep all members running until `bruit stores` shows that the stores are synchronized";
            let text = format!("the stores are set, but have not copied the data of {name} yet; {remedy}");
            return Err(Error::new(Code::Timeout, text));
        }
        job.wait(Some(POLL))?;
    }
    Ok(())
}

fn peek<T>(node: &Arc<Shared>, look: impl FnOnce(&Engine) -> T) -> Result<T> {
    node.peek(|live| look(&live.engine)).ok_or_else(|| node.state_error())
}

fn list(node: &Arc<Shared>, job: &mut Job, catalog: Option<&Catalog>) -> Result<()> {
    let (stores, is_changing) = peek(node, |engine| (engine.store_statuses(), engine.is_changing_stores()))?;
    let describe = |item: &Item| {
        let options = serde_json::Map::from_iter(item.options.iter().map(|(key, value)| (key.clone(), json!(value))));
        json!({ "name": items::label(item), "options": options })
    };
    let items = Vec::from_iter(catalog.iter().flat_map(|catalog| &catalog.items).map(describe));
    job.item(&json!({ "stores": stores, "changing": is_changing, "items": items }))
}

fn find<'a>(catalog: Option<&'a Catalog>, label: &str) -> Result<&'a Item> {
    let catalog = catalog.ok_or_else(|| Error::new(Code::State, "the cluster has no stores; nothing changed"))?;
    catalog.items.iter().find(|item| items::label(item) == label).ok_or_else(|| {
        Error::new(
            Code::NotFound,
            format!("the stores have no {label:?}: `bruit stores` lists the names; nothing changed"),
        )
    })
}

fn retain(item: &Item, changes: &[(String, String)]) -> Result<Edit> {
    debug_assert_eq!(item.kind, LOG);
    let mut options: Config = items::options(item)?;
    for (key, value) in changes {
        if !matches!(&**key, "keep_time" | "keep_bytes" | "keep_events" | "keep_unacked") {
            let text = format!("{key:?}: expected keep_time, keep_bytes, keep_events or keep_unacked; nothing changed");
            return Err(Error::new(Code::Invalid, text));
        }
        options.set(key, value)?;
    }
    let options = Config::new().for_log(Some(&options))?;
    let rules = item.options.iter().filter(|(key, _)| items::is_rule(key)).cloned();
    Ok(Edit::Configure(item.id, item.created, options.log_options().into_iter().chain(rules).collect()))
}

fn await_edit(node: &Arc<Shared>, job: &Job, edit: &Edit, until: Clock) -> Result<()> {
    // A reset often follows the loss of the voters too, and then waiting would not help.
    let lease = node.config.lock().quorum_lease.max(Duration::from_secs(10));
    let began = Clock::now();
    while peek(node, |engine| engine.is_edit_pending(edit))? {
        if matches!(edit, Edit::Reset(_))
            && began.elapsed() >= lease
            && !peek(node, |engine| engine.reaches_quorum(clock::mono()))?
        {
            let remedy = "start them, or run `bruit voters reset` first if a majority has lost its data";
            return Err(Error::new(Code::NoQuorum, format!("the reset needs a majority of the voters; {remedy}")));
        }
        if until <= Clock::now() {
            let cause = peek(node, |engine| match (engine.has_store_majority(), engine.store_refusal()) {
                (Some(false), _) if !matches!(edit, Edit::Reset(_)) => "no majority of the stores is up".into(),
                (_, Some(refusal)) => refusal.to_owned(),
                _ => "no majority of the voters answers".into(),
            })?;
            return Err(Error::new(
                Code::Timeout,
                format!("the change may still take effect: {cause}; run `bruit doctor`"),
            ));
        }
        job.wait(Some(POLL))?;
    }
    Ok(())
}
