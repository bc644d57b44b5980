//! Handles read-only CLI requests.

use serde_json::{Map, Value, json};

use super::job::Job;
use super::request::Request;
use crate::admin::catalog::{self, base64};
use crate::admin::health::Health;
use crate::api::keys::{KeyReport, KeyScope, MemberKeys};
use crate::delivery::backlog::Lossy;
use crate::delivery::taps::Tapped;
use crate::node::Node;
use crate::stats::Stats;
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::{Config, redact};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::{Body, Manner};
use bruit_proto::time::Duration;
use bruit_proto::view::{EventKind, Member, MemberState};
use bruit_proto::wire::PROTOCOL_MAX;

/// How long members have to say which keys they have.
const ASKING: Duration = Duration::from_secs(5);

pub(super) fn answer(node: &Node, job: &mut Job, request: Request) -> Result<()> {
    match request {
        Request::Info {} => job.item(&info(node)?),
        Request::Members { about } => members(node, job, about),
        Request::Stats {} => {
            let stats = node.stats()?;
            let all = Stats::all().iter().map(|desc| (desc.name.into(), desc.get(&stats).into()));
            job.item(&Value::Object(all.collect()))
        }
        Request::Health {} => job.item(&Health::of(node)),
        Request::Catalog {} => catalog::list(node).iter().try_for_each(|open| job.item(open)),
        Request::Read { data, prefix } => {
            job.begin()?;
            catalog::read(node, &data, &prefix, &mut |item, value| job.item_with(&item, value).map(|()| true))
        }
        Request::Options {} => job.item(&options(node)),
        Request::Events { kinds, topics } => events(node, job, &kinds, &topics),
        Request::Ping { member, timeout_ms } => {
            job.begin()?;
            let took = node.ping(&member, Wait::For(Duration::from_millis(timeout_ms)))?;
            job.item(&json!({ "from": &*node.name(), "to": member, "rtt": took.as_secs_f64() }))
        }
        Request::Suspicions { member } => suspicions(node, member.as_deref())?.iter().try_for_each(|one| job.item(one)),
        Request::Keys {} => {
            job.begin()?;
            keys(job, &node.keys(KeyScope::Everywhere(Wait::For(ASKING)))?)
        }
        _ => Err(Error::new(Code::Unsupported, "unsupported request")),
    }
}

fn info(node: &Node) -> Result<Value> {
    let (shared, view) = (node.shared(), node.members()?);
    let (config, local) = (shared.config.lock().clone(), view.local());
    let count = |state| view.iter().filter(|member| member.state == state).count();
    let states = MemberState::ALL.iter().map(|&state| (state.name().into(), count(state).into()));
    let is_sealed = shared.peek(|live| live.sockets.envelope().keyring().seals());
    let voting = shared.peek(|live| live.engine.overview(clock::now()).voting).flatten();
    // `bruit lock` prints it, which scripts of edition 1 do not expect.
    let first_lease = shared.peek(|live| live.engine.grant_delay(clock::now())).flatten();
    let first_lease = first_lease.filter(|_| config.behaviour().warns_of_first_lease);
    let stats = node.stats()?;
    let sum = |names: &[&str]| names.iter().filter_map(|name| stats.get(name)).sum::<u64>();
    Ok(json!({
        "name": &*local.name,
        "address": local.address.to_string(),
        "state": format!("{:?}", node.state()).to_lowercase(),
        "cluster": config.cluster,
        "version": env!("CARGO_PKG_VERSION"),
        "protocol": PROTOCOL_MAX,
        "app_version": local.app_version,
        "system": format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
        "pid": std::process::id(),
        "running": view.taken.since(local.since).as_secs_f64(),
        "members": Value::Object(states.collect()),
        "view": view.version,
        "health": sum(&["health"]),
        "behind": sum(&["broadcasts_missing", "collections_behind", "event_logs_behind"]),
        "inbox": sum(&["inbox_waiting"]),
        "sealed": is_sealed.unwrap_or(false),
        "membership": config.get("membership")?,
        "transport": config.get("transport")?,
        "max_datagram": config.max_datagram,
        "authorship": config.get("authorship")?,
        "tools": config.get("tools")?,
        "voters": names(&node.voters().unwrap_or_default()),
        "proposed_voters": shared.peek(|live| live.engine.proposed_voters()).flatten().as_deref().map(names),
        "voter_store_failing": shared.peek(|live| live.engine.is_voter_store_failing()),
        "slow_voter_flush": shared.peek(|live| live.engine.slow_voter_flush()).flatten().map(|time| time.as_secs_f64()),
        "first_lease": first_lease.map(|left| left.as_secs_f64()),
        "ready_voter": node.is_ready_voter().unwrap_or(false),
        "durable_voter": shared.peek(|live| live.engine.is_durable_voter()).flatten(),
        "leader": voting.as_ref().and_then(|voting| voting.leader.as_deref()),
        "leader_age": voting.as_ref().map(|voting| voting.age.as_secs_f64()),
        "elections": voting.as_ref().map(|voting| voting.elections),
        "tags": tags(local),
        "findings": Health::of(node).findings,
        "keys": node.keys(KeyScope::Here).ok().and_then(|report| report.members.first().map(describe_keys)),
        "keyring_failure": shared.services.keyring.failure(),
        "keys_unsaved": shared.has_unsaved_keys(),
        "wall": clock::wall().0,
    }))
}

pub(super) fn names(names: &[NodeName]) -> Vec<&str> {
    names.iter().map(|name| &**name).collect()
}

/// Metadata as texts. A value that is no text is shown with its size.
fn tags(member: &Member) -> Value {
    let text = |value: &[u8]| match std::str::from_utf8(value) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("({} bytes)", value.len()),
    };
    Value::Object(member.meta.iter().map(|(key, value)| (key.to_string(), text(value).into())).collect())
}

fn members(node: &Node, job: &mut Job, about: bool) -> Result<()> {
    let view = node.members()?;
    for (at, member) in view.iter().enumerate() {
        let mut item = serde_json::to_value(view.listed(at)).expect("members have a JSON form");
        let fields = item.as_object_mut().expect("a member has fields");
        fields.insert("tags".into(), tags(member));
        fields.remove("meta");
        let binary = member.meta.iter().filter(|(_, value)| std::str::from_utf8(value).is_err());
        let binary = Map::from_iter(binary.map(|(key, value)| (key.to_string(), base64(value).into())));
        if !binary.is_empty() {
            fields.insert("tags_base64".into(), binary.into());
        }
        if node.shared().peek(|live| live.engine.is_minimal_member(&member.name)) == Some(true) {
            fields.insert("minimal".into(), true.into());
        }
        // A member may have been forgotten since the view was taken.
        if about && let Ok(about) = node.about(&member.name) {
            let accusers = node.shared().peek(|live| live.engine.accusers(member.run));
            fields.insert("accusers".into(), json!(names(&accusers.unwrap_or_default())));
            fields.insert("relayed".into(), node.shared().peek(|live| live.engine.is_behind_relay(member.run)).into());
            fields.insert("heard".into(), json!(about.heard.map(|heard| heard.as_secs_f64())));
            fields.insert("reliability".into(), about.reliability.into());
            fields.insert("queued".into(), about.queued.messages.into());
            fields.insert("queued_bytes".into(), about.queued.bytes.into());
        }
        job.item(&item)?;
    }
    Ok(())
}

/// `Config::get` never shows keys.
fn options(node: &Node) -> Value {
    let config = node.shared().config.lock().clone();
    let hidden = |key: &str| ["token", "password", "secret", "proxy"].iter().any(|word| key.contains(word));
    let value = |key: &str| match config.get(key).unwrap_or_default() {
        text if hidden(key) && !text.is_empty() => "(hidden)".into(),
        text => Value::String(text),
    };
    let all = Config::descs().iter().map(|desc| (desc.key.to_owned(), value(desc.key)));
    let mut all: Map<String, Value> = all.collect();
    all.insert("seeds".into(), config.seeds.iter().map(|seed| redact(seed)).collect());
    Value::Object(all)
}

fn events(node: &Node, job: &mut Job, kinds: &[String], topics: &[String]) -> Result<()> {
    let bit = |kind: &String| {
        let known = EventKind::ALL.iter().find(|known| known.name().eq_ignore_ascii_case(kind));
        known.map(|known| known.bit()).ok_or_else(|| {
            let all: Vec<_> = EventKind::ALL.iter().map(|kind| kind.name()).collect();
            Error::new(Code::Invalid, format!("event {kind:?}: expected one of {}", all.join(", ")))
        })
    };
    let mut mask = kinds.iter().try_fold(0, |mask, kind| Ok::<u32, Error>(mask | bit(kind)?))?;
    if kinds.is_empty() && topics.is_empty() {
        mask = u32::MAX;
    }
    // Validates the topics.
    topics.iter().try_for_each(|topic| Body::new(topic, &[]).map(drop))?;
    let tap = node.shared().delivery.taps.add(mask, topics, Box::new(job.waker()));
    job.begin()?;
    while !tap.is_closed() {
        while let Some(item) = tap.try_next() {
            tapped(job, item)?;
        }
        job.flush()?;
        job.wait(None)?;
    }
    Ok(())
}

fn tapped(job: &mut Job, item: Tapped) -> Result<()> {
    let message = match item {
        Tapped::Event(event) => return job.item(&event),
        Tapped::Message(message) => message,
    };
    let manner = match message.manner {
        Manner::Broadcast { .. } => "broadcast",
        Manner::Query(_) => "query",
        Manner::Request { .. } => "request",
        _ => "message",
    };
    let item = json!({ "kind": "MESSAGE", "manner": manner, "member": &*message.from, "topic": message.body.topic() });
    match job.item_with(&item, message.body.data()) {
        Err(e) if e.code == Code::TooBig => tapped(job, Tapped::missed(1)),
        sent => sent,
    }
}

pub(in crate::admin) fn suspicions(node: &Node, member: Option<&str>) -> Result<Vec<Value>> {
    let (shared, mut all) = (node.shared(), Vec::new());
    let kept = shared.peek(|live| live.engine.remembered_suspicions()).ok_or_else(|| shared.state_error())?;
    for suspicion in kept.iter().filter(|kept| member.is_none_or(|member| *kept.member == *member)) {
        let accusers = suspicion.accusers.iter().map(|(name, at)| json!({ "name": &**name, "at": at.0 }));
        all.push(json!({
            "by": &*node.name(),
            "member": &*suspicion.member,
            "run": format!("{:016x}", suspicion.run.get()),
            "incarnation": suspicion.incarnation.0,
            "begun": suspicion.begun.0,
            "accusers": accusers.collect::<Vec<_>>(),
            "finding": suspicion.finding.map(|found| json!({ "asked": found.asked, "nacks": found.nacks })),
            "declared_by": suspicion.declared_by.as_deref(),
            "end": suspicion.end.map(|(state, at)| json!({ "state": state.name(), "at": at.0 })),
        }));
    }
    Ok(all)
}

pub(super) fn keys(job: &mut Job, report: &KeyReport) -> Result<()> {
    report.members.iter().try_for_each(|member| job.item(&describe_keys(member)))?;
    report.silent.iter().try_for_each(|name| job.item(&json!({ "name": &**name, "silent": true })))
}

fn describe_keys(member: &MemberKeys) -> Value {
    let opens: Vec<String> = member.opens.iter().map(|key| key.to_string()).collect();
    json!({ "name": &*member.name, "opens": opens, "seals": member.seals.map(|key| key.to_string()) })
}
