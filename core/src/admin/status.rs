//! The data of the status page.
//!
//! The engine is locked only to copy values, a few hundred members at a time, so that a large cluster does not delay
//! probes.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};

use super::catalog::{self, DataName};
use super::health::{Finding, Health};
use super::tools::consensus::claims;
use crate::api::log::LogNews;
use crate::delivery::recent::RecentEvent;
use crate::node::{Node, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::hex;
use bruit_proto::log::selection::Selection;
use bruit_proto::sorted::{sort, sort_by_key};
use bruit_proto::time::Duration;
use bruit_proto::view::member_stats::About;
use bruit_proto::view::{Listed, MemberState, View};

/// The maximum number of members on the page, which reports how many it omits. A heuristic.
const SHOWN_MAX: usize = 5000;

/// The number of members read per engine lock.
const AT_ONCE: usize = 256;

/// The maximum number of locks and elections on the page.
const HELD_MAX: usize = 100;

/// How many entries of a collection or log the page shows, and how many bytes of each.
const VALUES_MAX: usize = 100;
const VALUE_BYTES: usize = 1024;

/// How long the page waits for the voters' list of locks.
const VOTERS_TIMEOUT: Wait = Wait::For(Duration::from_secs(1));

/// The counters that the page shows.
const SHOWN: &[&str] = &[
    "views",
    "health",
    "bytes_in_rate",
    "bytes_out_rate",
    "messages_in_rate",
    "messages_out_rate",
    "broadcasts_missing",
    "collections_behind",
    "event_logs_behind",
    "inbox_waiting",
    "messages_waiting",
    "collections",
    "event_logs",
];

/// What the page shows.
#[derive(Serialize)]
pub(super) struct Status {
    name: String,
    cluster: String,
    version: &'static str,
    /// Why the node is not healthy.
    trouble: Option<String>,
    findings: Vec<Finding>,
    events: Vec<RecentEvent>,
    /// How many members there are in each state.
    states: Vec<(&'static str, usize)>,
    voters: Vec<String>,
    leader: Option<LeaderShown>,
    held: Vec<HeldShown>,
    counters: Vec<(&'static str, u64)>,
    members: Vec<Row>,
}

#[derive(Serialize)]
struct LeaderShown {
    name: Option<String>,
    age: f64,
    elections: u64,
}

/// A held lock or election.
#[derive(Serialize)]
struct HeldShown {
    group: String,
    key: String,
    holders: Vec<String>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    member: Listed,
    heard: Option<f64>,
    reliability: u32,
    queued_messages: u64,
    queued_bytes: u64,
    accusers: Vec<String>,
    lists_differ: bool,
}

pub(super) fn status(handle: &Node) -> Result<Status> {
    let (node, view, stats, now) = (handle.shared(), handle.members()?, handle.stats()?, clock::now());
    let look = node.peek(|live| {
        let voters: Vec<String> = live.engine.roster().seats.iter().map(ToString::to_string).collect();
        (live.engine.overview(now), voters, live.engine.held_keys(HELD_MAX))
    });
    let (overview, voters, held) = look.ok_or_else(|| node.state_error())?;
    let held = held.into_iter().map(|entry| {
        let (group, key) = group_and_key(&entry.key);
        HeldShown { group, key, holders: entry.holders.iter().map(|(name, _)| name.to_string()).collect() }
    });
    let leader = overview.voting.map(|voting| LeaderShown {
        name: voting.leader.map(|name| name.to_string()),
        age: voting.age.as_secs_f64(),
        elections: voting.elections,
    });
    let config = node.config.lock().clone();
    let health = Health::of(handle);
    Ok(Status {
        name: node.name().to_string(),
        cluster: config.cluster.clone(),
        version: env!("CARGO_PKG_VERSION"),
        trouble: health.obstacle(config.readiness).map(Finding::to_string),
        findings: health.findings,
        events: node.delivery.recent.iter().flat_map(|recent| recent.0.lock().clone()).collect(),
        states: MemberState::ALL.iter().map(|state| state.name()).zip(overview.members).collect(),
        voters,
        leader,
        held: held.collect(),
        counters: SHOWN.iter().map(|&name| (name, stats.get(name).unwrap_or(0))).collect(),
        members: rows(node, &view),
    })
}

/// The shared data, the logs' readers and the locks. This reads the disk and asks the voters.
pub(super) fn data(node: &Node) -> Result<Value> {
    let (shows_values, mut all) = (!node.shared().config.lock().http_token.is_empty(), Vec::new());
    let or_error = |result: Result<Value>| result.unwrap_or_else(|e| e.text.into());
    for open in catalog::list(node) {
        let mut row = json!(open);
        if open.id.kind == "log" {
            row["readers"] = or_error(node.log(&open.id.name).and_then(|log| Ok(json!(log.readers()?))));
        }
        if shows_values && !matches!(&*open.id.kind, "cache" | "agreed") {
            row["values"] = path_of(&open.id).into();
        }
        all.push(row);
    }
    let locks = if node.voters()?.is_empty() { Ok(Vec::new()) } else { claims(node, None, VOTERS_TIMEOUT) };
    let lock_count = locks.as_ref().map_or(0, Vec::len);
    let locks = or_error(locks.map(|locks| locks.into_iter().take(HELD_MAX).collect()));
    Ok(json!({ "data": all, "locks": locks, "lock_count": lock_count, "shows_values": shows_values }))
}

/// The first entries of a collection, or the last events of a log.
pub(super) fn values(node: &Node, path: &str) -> Result<Value> {
    let id = catalog::list(node).into_iter().map(|open| open.id).find(|id| path_of(id) == path);
    let (id, mut all) =
        (id.ok_or_else(|| Error::new(Code::NotFound, "it is no longer open on this node"))?, Vec::new());
    let mut add = |mut item: Value, value: &[u8]| {
        let more = if value.len() > VALUE_BYTES { "…" } else { "" };
        item["value"] = (String::from_utf8_lossy(&value[..value.len().min(VALUE_BYTES)]) + more).into();
        all.push(item);
        Ok(all.len() < VALUES_MAX)
    };
    if id.kind != "log" {
        return catalog::read(node, &id, "", &mut add).map(|()| all.into());
    }
    let (log, mut selection) = (node.log(&id.name)?, Selection::of_topic(""));
    if log.access().is_some_and(|access| !access.is_empty()) {
        return Err(Error::new(Code::Refused, "this log has access rules; read it with `bruit log list`"));
    }
    selection.last = Some(VALUES_MAX as u64);
    let reader = log.select(selection, None)?;
    while let Some(news) = reader.try_next()? {
        if let LogNews::Event(event) = news
            && !add(json!({ "key": String::from_utf8_lossy(&event.topic), "member": &*event.member }), &event.data)?
        {
            break;
        }
    }
    Ok(all.into())
}

fn path_of(id: &DataName) -> String {
    format!("{}-{}-{}", id.kind, id.window_ns, hex(id.name.as_bytes()))
}

/// If there are too many members, those that are not alive come first.
fn rows(node: &Arc<Shared>, view: &View) -> Vec<Row> {
    let mut shown: Vec<usize> = (0..view.members.len()).collect();
    if shown.len() > SHOWN_MAX {
        sort_by_key(&mut shown, |&at| (at != view.local, view.members[at].state == MemberState::Alive));
        shown.truncate(SHOWN_MAX);
        sort(&mut shown);
    }
    let mut rows = Vec::with_capacity(shown.len());
    for some in shown.chunks(AT_ONCE) {
        let now = clock::now();
        let about = node.peek(|live| {
            some.iter().map(|&at| live.engine.about(now, &view.members[at].name).ok()).collect::<Vec<_>>()
        });
        let about = about.into_iter().flatten().chain(std::iter::repeat(None));
        rows.extend(some.iter().zip(about).map(|(&at, about)| Row::new(view.listed(at), about)));
    }
    rows
}

impl Row {
    /// `about` is `None` if the member has just been forgotten.
    fn new(member: Listed, about: Option<About>) -> Row {
        let about = about.unwrap_or_else(|| About::new(member.member.name.clone()));
        Row {
            heard: about.heard.map(|ago| ago.as_secs_f64()),
            reliability: about.reliability,
            queued_messages: about.queued.messages,
            queued_bytes: about.queued.bytes,
            accusers: about.accusers.iter().map(ToString::to_string).collect(),
            lists_differ: about.lists_differ,
            member,
        }
    }
}

/// The parts of an agreed key: see [`AgreedKeys`](crate::runtime::AgreedKeys), whose prefix is the length of a name and
/// the name.
fn group_and_key(whole: &[u8]) -> (String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let parts = whole.split_first().and_then(|(&len, rest)| rest.split_at_checked(len.into()));
    parts.map_or_else(|| (String::new(), text(whole)), |(group, key)| (text(group), text(key)))
}
