//! Handles CLI requests that go to the voters: agreed keys, the list of locks, changes of the voters, and snapshots.
//!
//! Lists and snapshots are streamed from a copy-on-write clone of a voter's state, so they show one revision, no node
//! copies a namespace, and a slow tool delays nothing.

use std::time::Instant as Clock;

use serde_json::{Value, json};

use super::answers::names;
use super::job::Job;
use super::request::ConsensusCall;
use crate::admin::catalog::with_bytes;
use crate::api::agreed::history::HistoryEvent;
use crate::api::agreed::transaction::Lifetime;
use crate::api::agreed::{AgreedEntry, AgreedKeys, AgreedWrite};
use crate::node::Node;
use crate::types::Wait;
use bruit_proto::consensus::durability::backup;
use bruit_proto::consensus::machine::Machine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::Entry;

/// How often to check whether this voter has caught up. The engine has no event for that. Not derived.
const CATCH_UP_POLL: Duration = Duration::from_millis(5);

pub(super) fn answer(node: &Node, job: &mut Job, call: ConsensusCall, timeout: Duration, data: &[u8]) -> Result<()> {
    let wait = Wait::For(timeout);
    job.begin()?;
    match call {
        ConsensusCall::Get { name, key } => match node.agreed(&name)?.get_consistent(key.as_bytes(), wait)? {
            Some(AgreedEntry { key, value: Some(value), version, writer, is_old, .. }) => {
                job.item_with(&describe(&key, version, writer.as_deref(), is_old), &value)
            }
            _ => Err(Error::new(Code::NotFound, format!("the namespace {name:?} has no agreed key {key:?}"))),
        },
        ConsensusCall::List { name, prefix, after, count } => {
            // This validates the name.
            node.agreed(&name)?;
            let state = current_state(node, job, wait)?;
            list(job, &state, (&name, &prefix), after.as_deref(), count.unwrap_or(usize::MAX))
        }
        ConsensusCall::Put { name, key, if_version, ttl_ms } => {
            let lifetime = ttl_ms.map_or(Lifetime::Forever, |ms| Lifetime::Ttl(Duration::from_millis(ms)));
            let write = AgreedWrite::new(key.as_bytes(), Some(data)).if_version(if_version).lifetime(lifetime);
            job.item(&json!({ "key": key, "version": node.agreed(&name)?.write(&[write], wait)? }))
        }
        ConsensusCall::Delete { name, key, if_version } => {
            let write = AgreedWrite::new(key.as_bytes(), None).if_version(if_version);
            job.item(&json!({ "key": key, "version": node.agreed(&name)?.write(&[write], wait)?, "gone": true }))
        }
        ConsensusCall::Watch { name, prefix, since } => {
            let keys = node.agreed(&name)?;
            // Also with `since`, so that a missing quorum is an error instead of silence.
            let now = keys.revision(wait)?;
            watch(job, &keys, &prefix, since.unwrap_or(now))
        }
        ConsensusCall::Claims { name } => claims(node, name.as_deref(), wait)?.iter().try_for_each(|one| job.item(one)),
        ConsensusCall::SetVoters { voters } => {
            node.set_voters(&Vec::from_iter(voters.iter().map(String::as_str)), wait)
        }
        ConsensusCall::ResetVoters { voters } => {
            node.reset_voters(&Vec::from_iter(voters.iter().map(String::as_str)), wait)
        }
        ConsensusCall::Snapshot {} => {
            let state = current_state(node, job, wait)?;
            let summary = json!({ "revision": state.last(), "keys": state.lasting_keys() });
            backup::write(state, |part| job.item_with(&json!({}), part))?;
            job.item(&summary)
        }
    }
}

/// This voter's state, once it has all that was committed before the call.
fn current_state(node: &Node, job: &Job, wait: Wait) -> Result<Machine> {
    let (shared, until) = (node.shared(), wait.deadline());
    // All namespaces share one revision.
    let revision = node.agreed("bruit")?.revision(wait)?;
    loop {
        if let Some(state) =
            shared.peek(|live| live.engine.voter_state(revision)).ok_or_else(|| shared.state_error())?
        {
            return Ok(state);
        }
        if until.is_some_and(|until| until <= Clock::now()) {
            let text =
                format!("{} has not caught up with the voters in time; try again, or ask another voter", node.name());
            return Err(Error::new(Code::Timeout, text));
        }
        job.wait(Some(CATCH_UP_POLL))?;
    }
}

fn list(job: &mut Job, state: &Machine, (name, prefix): (&str, &str), after: Option<&str>, count: usize) -> Result<()> {
    let stored = |key: &str| [&[name.len() as u8], name.as_bytes(), key.as_bytes()].concat();
    let (prefix, after) = (stored(prefix), after.map(stored).unwrap_or_default());
    let entries = state.written_from((&prefix).max(&after)).skip_while(|entry| *entry.key <= *after);
    let mut entries = entries.take_while(|entry| entry.key.starts_with(&prefix));
    for Entry { key, version, value, is_old, .. } in entries.by_ref().take(count) {
        let (writer, value) = value.expect("a written key has a value");
        job.item_with(&describe(&key[1 + name.len()..], version, Some(&writer), is_old), &value)?;
    }
    job.item(&json!({ "revision": state.last(), "more": entries.next().is_some() }))
}

fn watch(job: &mut Job, keys: &AgreedKeys, prefix: &str, since: u64) -> Result<()> {
    let history = keys.watch_since(prefix.as_bytes(), since)?;
    history.on_ready(job.waker());
    while !history.is_closed() {
        let event = match history.try_next() {
            Err(error) if error.code == Code::NoQuorum => {
                job.item(&json!({ "stale": true }))?;
                continue;
            }
            event => event?,
        };
        match event {
            Some(HistoryEvent::Change { entry, ends_transaction }) => {
                let mut item = describe(&entry.key, entry.version, entry.writer.as_deref(), entry.is_old);
                item["gone"] = entry.value.is_none().into();
                item["ends_transaction"] = ends_transaction.into();
                job.item_with(&item, entry.value.as_deref().unwrap_or_default())?;
            }
            Some(HistoryEvent::Gap { revision }) => job.item(&json!({ "gap": true, "version": revision }))?,
            None => {
                job.flush()?;
                job.wait(None)?;
            }
        }
    }
    Err(Error::new(
        Code::State,
        "the node has left or stopped; continue the watch at another member, since the last version",
    ))
}

pub(in crate::admin) fn claims(node: &Node, name: Option<&str>, wait: Wait) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for claimed in node.claimed_keys(wait)?.iter().filter(|claimed| name.is_none_or(|name| name == claimed.name)) {
        let holders = claimed.holders.iter().map(|(member, fence)| json!({ "member": &**member, "fence": fence }));
        let claim = json!({
            "name": claimed.name,
            "permits": claimed.permits,
            "holders": Value::from_iter(holders),
            "waiters": names(&claimed.waiters),
            "waiting": claimed.waiting,
            "delayed": claimed.delayed,
        });
        all.push(with_bytes(claim, "key", &claimed.key));
    }
    Ok(all)
}

fn describe(key: &[u8], version: u64, writer: Option<&str>, is_old: bool) -> Value {
    with_bytes(json!({ "version": version, "member": writer, "old": is_old }), "key", key)
}
