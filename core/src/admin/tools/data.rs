//! Handles CLI requests about maps, logs, locks and agreed keys.
//!
//! A request for a map or log is served by a member that has it open. A tool never opens one itself: the application
//! chooses its options, and data held only by a tool would vanish when it exits.

use serde_json::{Value, json};

use super::job::Job;
use super::logs;
use super::relay::Relays;
use super::request::Request;
use crate::admin::catalog::{describe, with_bytes};
use crate::api::agreed::delegation::Delegation;
use crate::api::collection::{Change, Collection, DataEntry};
use crate::node::Node;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::Claim;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::log::selection::Selection;
use bruit_proto::time::Duration;

/// How long the voters may take before this node's copy of agreed keys is read as it is.
const REFRESH: Duration = Duration::from_secs(5);

/// How often a wait checks that the tool is still connected, and that its lock is still held.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long giving a lock back may take before the tool is told.
const RELEASE: Duration = Duration::from_secs(5);

pub(super) fn answer(node: &Node, relays: &Relays, job: &mut Job, request: Request, data: &[u8]) -> Result<()> {
    let (what, name, id) = match &request {
        Request::Agreed { name } => return agreed(node, job, name),
        Request::Lock { name, wait_ms } => return lock(node, job, name, *wait_ms),
        Request::LogRead { log, .. } | Request::LogAppend { log, .. } | Request::Log { log, .. } => {
            ("log", log, log_id(log))
        }
        Request::MapGet { map, .. }
        | Request::MapList { map, .. }
        | Request::MapPut { map, .. }
        | Request::MapDelete { map, .. } => ("map", map, collection_id(Kind::Map, map, Duration::ZERO)),
        _ => return Err(Error::new(Code::Unsupported, "unsupported request")),
    };
    if !node.shared().services.replicas.is_open(id) {
        let shared = node.shared();
        let others = shared.peek(|live| live.engine.replicas(id)).ok_or_else(|| shared.state_error())?;
        let Some(other) = others.into_iter().find(|other| other.is_live) else {
            let text = format!("no program has a {what} {name:?} open");
            return Err(Error::new(Code::NotFound, text));
        };
        return relays.relay(node, job, &other.name, &request, data);
    }
    let map = |name: &str| node.collection(Kind::Map, name);
    match request {
        Request::MapGet { map: name, key } => match map(&name)?.get(key.as_bytes())? {
            Some(entry) => put(job, &entry),
            None => Err(Error::new(Code::NotFound, format!("the map {name:?} has no key {key:?}"))),
        },
        Request::MapList { map: name, prefix, follow } => list(job, &map(&name)?, &prefix, follow),
        Request::MapPut { map: name, key, life_ms } => {
            map(&name)?.put(key.as_bytes(), data, life_ms.map(Duration::from_millis)).map(drop)
        }
        Request::MapDelete { map: name, key } => match map(&name)?.delete(key.as_bytes())? {
            Some(_) => Ok(()),
            None => Err(Error::new(Code::NotFound, format!("the map {name:?} has no key {key:?}"))),
        },
        Request::LogRead { log, prefix, follow, new } => {
            logs::read(&node.log(&log)?, job, Selection::of_topic(&prefix), follow, new)
        }
        Request::Log { log, call } => logs::answer(&node.log(&log)?, job, call, data),
        Request::LogAppend { log, topic } => {
            let log = node.log(&log)?;
            logs::Rights::of(&log, job).check_write(&topic)?;
            let number = log.append(&topic, data)?;
            job.item(&json!({ "number": number }))
        }
        _ => unreachable!("the others have returned"),
    }
}

fn put(job: &mut Job, entry: &DataEntry) -> Result<()> {
    job.item_with(&describe(entry), entry.value.as_deref().unwrap_or_default())
}

fn list(job: &mut Job, map: &Collection, prefix: &str, follow: bool) -> Result<()> {
    if !follow {
        return map.list(prefix.as_bytes())?.iter().try_for_each(|entry| put(job, entry));
    }
    let watch = map.watch(prefix.as_bytes(), None)?;
    watch.on_ready(job.waker());
    job.begin()?;
    while !watch.is_closed() {
        while let Some(change) = watch.try_next() {
            match change {
                Change::Put(entry) => put(job, &entry)?,
                Change::Gone(key) => job.item(&with_bytes(json!({ "gone": true }), "key", &key))?,
                Change::Ready => job.item(&json!({ "ready": true }))?,
                Change::Edit(_) | Change::Gap => {}
            }
        }
        job.flush()?;
        job.wait(None)?;
    }
    Ok(())
}

fn agreed(node: &Node, job: &mut Job, name: &str) -> Result<()> {
    let keys = node.agreed(name)?;
    job.begin()?;
    // The copy has nothing before the first answer of the voters.
    let fresh = keys.refresh(Wait::For(REFRESH));
    for entry in keys.list_local(b"")? {
        let holders = entry.holders.iter().map(|(name, fence)| (name.to_string(), Value::from(*fence)));
        let item = json!({
            "key": String::from_utf8_lossy(&entry.key),
            "version": entry.version,
            "member": entry.writer.as_deref(),
            "holders": Value::Object(holders.collect()),
            "has_value": entry.value.is_some(),
        });
        job.item_with(&item, entry.value.as_deref().unwrap_or_default())?;
    }
    fresh
}

/// The lock is that of `node.lock(name)` in Python: the empty key under this name.
fn lock(node: &Node, job: &mut Job, name: &str, wait_ms: Option<u64>) -> Result<()> {
    let until = wait_ms.and_then(|wait| std::time::Instant::now().checked_add(Duration::from_millis(wait)));
    let claimed = node.agreed(name)?.claim(b"", Claim::default())?;
    job.begin()?;
    let fence = wait_while_connected(job, until, |wait| claimed.wait(wait))?;
    let delegation = Delegation::new(claimed)?;
    wait_while_connected(job, None, |wait| delegation.wait(wait))?;
    // The tool learns of each renewal. It therefore knows when the lock expires, even if this node can no longer reach
    // it.
    let mut told = None;
    loop {
        // An error means that the lock is lost.
        let end = delegation.extend()?;
        let left = end.since(clock::mono());
        if told.replace(end) != Some(end) {
            let reported = job.item(&json!({ "fence": fence, "lease_ms": left.as_millis() as u64 }));
            if reported.and_then(|()| job.flush()).is_err() {
                break;
            }
        }
        if job.wait(Some(CHECK_INTERVAL.min(left / 4))).is_err() {
            break;
        }
    }
    // A tool that is merely gone may have left its command running. The lock then stays taken until the reported lease
    // ends.
    if job.is_ended() { delegation.end(Wait::For(RELEASE)) } else { Ok(()) }
}

/// Waits for the voters in slices, as long as the tool is there.
fn wait_while_connected<T>(
    job: &Job,
    until: Option<std::time::Instant>,
    wait: impl Fn(Wait) -> Result<T>,
) -> Result<T> {
    loop {
        let is_late = until.is_some_and(|until| until <= std::time::Instant::now());
        match wait(Wait::For(CHECK_INTERVAL)) {
            Err(e) if matches!(e.code, Code::Timeout | Code::NoQuorum) && !is_late => job.wait(Some(Duration::ZERO))?,
            result => return result,
        }
    }
}
