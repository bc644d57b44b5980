//! Lists and reads the shared data that a member has open, for `bruit data` and the status page. It opens nothing new.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::collection::{DataEntry, SharedText};
use crate::node::Node;
use crate::node::replicas::Member;
use crate::types::Wait;
use bruit_proto::config::Config;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::Host;
use bruit_proto::executor::collections::CollectionLock;
use bruit_proto::executor::logs::LogLock;
use bruit_proto::session::Phase;
use bruit_proto::time::Duration;

/// The entries that are copied under one lock.
const PAGE: usize = 1024;

const CACHE_TIMEOUT: Wait = Wait::For(Duration::from_secs(10));

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataName {
    pub name: String,
    /// `map`, `set`, `counter`, `rate`, `text`, `log`, `cache` or `agreed`.
    pub kind: String,
    /// A rate's window in nanoseconds, otherwise 0.
    pub window_ns: u64,
}

/// One member's copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DataSummary {
    #[serde(flatten)]
    pub id: DataName,
    pub entries: Option<u64>,
    pub bytes: Option<u64>,
    pub lag: u64,
}

pub(super) fn list(node: &Node) -> Vec<DataSummary> {
    let (node, mut all) = (node.shared(), Vec::new());
    let mut add = |kind: &str, name: &str, window: Duration, size: Option<(u64, u64)>, lag| {
        let id = DataName { name: name.into(), kind: kind.into(), window_ns: window.as_nanos() as u64 };
        let (entries, bytes) = size.unzip();
        all.push(DataSummary { id, entries: entries.filter(|_| kind != "text"), bytes, lag });
    };
    for open in Member(node).collections() {
        let kind = if open.window.is_zero() { open.kind.name() } else { "rate" };
        open.lock(|session| {
            let replica = &session.replica;
            if session.phase() != Phase::Lingering {
                add(
                    kind,
                    &open.name,
                    open.window,
                    Some((replica.len() as u64, replica.bytes() as u64)),
                    replica.behind(),
                );
            }
        });
    }
    for log in Member(node).logs() {
        let (phase, size, lag) = log.lock(|open| (open.session.phase(), open.log().size(), open.log().behind()));
        if phase != Phase::Lingering {
            add("log", log.name(), Duration::ZERO, Some(size), lag);
        }
    }
    let state = node.peek(|live| {
        live.engine
            .open_caches()
            .for_each(|(name, it)| add("cache", name, Duration::ZERO, Some((it.entries, it.bytes)), 0));
        live.engine.voter_state(0)
    });
    // A stored key begins with its namespace's length and name, so one lookup per namespace finds them all.
    let (state, mut from) = (state.flatten(), Vec::new());
    while let Some(key) = state.as_ref().and_then(|state| Some(state.written_from(&from).next()?.key))
        && let Some([length, name @ ..]) = key.first().and_then(|&length| key.get(..=length.into()))
        && let Ok(name) = std::str::from_utf8(name)
    {
        add("agreed", name, Duration::ZERO, None, 0);
        from = [&[*length], name.as_bytes()].concat();
        // UTF-8 has no byte 0xff.
        *from.last_mut().expect("it has the length") += 1;
    }
    all
}

/// Passes a collection's entries under `prefix`, or a cache's entry for that key, to `each` while it returns true.
pub(super) fn read(
    node: &Node,
    id: &DataName,
    prefix: &str,
    each: &mut dyn FnMut(Value, &[u8]) -> Result<bool>,
) -> Result<()> {
    let DataName { name, kind, window_ns } = id;
    let missing = |what: &str| Error::new(Code::NotFound, format!("the {kind} {name:?} {what}"));
    if !list(node).iter().any(|open| open.id == *id) {
        return Err(missing(&format!("is not open on {}", node.name())));
    }
    let kind = match &**kind {
        "map" => Kind::Map,
        "set" => Kind::Set,
        "counter" | "rate" => Kind::Counter,
        "text" => Kind::Text,
        "cache" => {
            let value = node.cache(name)?.get(prefix.as_bytes(), CACHE_TIMEOUT)?;
            let value = value.ok_or_else(|| missing(&format!("has no key {prefix:?}")))?;
            return each(json!({ "key": prefix }), &value).map(drop);
        }
        _ => return Err(Error::new(Code::Unsupported, format!("use `bruit {kind} list` to read {name:?}"))),
    };
    let mut options = Config::new();
    options.window = Duration::from_nanos(*window_ns);
    let collection = node.begin_collection(kind, name, Some(&options))?;
    if kind == Kind::Text {
        return each(json!({}), SharedText::try_from(collection)?.read(..)?.as_bytes()).map(drop);
    }
    let mut page = collection.scan(prefix.as_bytes(), None, PAGE)?;
    while let Some(last) = page.last() {
        for entry in &page {
            let mut item = describe(entry);
            if kind == Kind::Counter {
                item["number"] = entry.number.into();
            }
            if !each(item, entry.value.as_deref().unwrap_or_default())? {
                return Ok(());
            }
        }
        page = collection.scan(prefix.as_bytes(), Some(&last.key), PAGE)?;
    }
    Ok(())
}

pub(super) fn describe(entry: &DataEntry) -> Value {
    with_bytes(json!({ "version": entry.version, "member": entry.member.as_deref() }), "key", &entry.key)
}

/// Adds `field` as text, and `FIELD_base64` too if the bytes are not UTF-8.
pub fn with_bytes(mut object: Value, field: &str, bytes: &[u8]) -> Value {
    object[field] = String::from_utf8_lossy(bytes).into();
    if std::str::from_utf8(bytes).is_err() {
        object[format!("{field}_base64")] = base64(bytes).into();
    }
    object
}

pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}
