//! The catalog: the collections, logs and caches that any worker has opened.
//!
//! A node replicates only what it has open, and a web application opens data when a request needs it. So every replica
//! keeps the whole catalog open, and every client its caches. Otherwise data would stay behind with a worker that exits.
//!
//! Each entry is a JSON file, and each worker publishes a digest of the entries that it has opened. Release 0.1.2 shares
//! both, so they are hashed as Python writes them.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant as Clock};

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest};
use serde_json::{Value, json};

use super::directory::{self, failed};
use super::{Latch, log_error};
use crate::api::cache::Cache;
use crate::api::collection::Collection;
use crate::api::log::EventLog;
use crate::node::Shared;
use crate::node::handle::InternalHandle;
use crate::node::services::{Opening, What};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::config::{Config, LOG_OPTIONS};
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::hex;
use bruit_proto::log::access::Access;
use bruit_proto::replication::peers::Copies;
use bruit_proto::sorted::SortedMap;

pub(super) const DIGEST_KEY: &str = "worker.catalog";

const CACHE: &str = "cache";
const CACHE_OPTIONS: &[&str] = &["cache_bytes", "cache_copies"];

/// Half of the collections that a node can have open.
const ENTRIES_MAX: usize = 512;

pub(super) struct Catalog {
    directory: PathBuf,
    node: Arc<Shared>,
    scope: Scope,
    state: Mutex<State>,
}

/// What a node opens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Everything,
    Caches,
    Data,
}

#[derive(Default)]
struct State {
    /// By file name.
    entries: SortedMap<String, Entry>,
    digest: String,
}

#[derive(Default)]
struct Entry {
    /// A collection's `name`, `kind` and `window`; a log's `name`, `options` and `rules`; a cache's `name`, `kind` and
    /// `options`.
    recorded: Value,
    handle: Option<Handle>,
    /// An I/O error has kept it closed. It is retried, and other workers must not rely on this one for it.
    is_unreadable: bool,
}

#[derive(Clone)]
enum Handle {
    Collection(Collection),
    Log(EventLog),
    Cache(Cache),
}

impl Catalog {
    pub fn open(node: &Arc<Shared>, directory: &Path, scope: Scope) -> Result<Catalog> {
        let catalog =
            Catalog { directory: directory.join("catalog"), node: node.clone(), scope, state: Mutex::default() };
        directory::create(&catalog.directory)?;
        catalog.scan()?;
        Ok(catalog)
    }

    /// Opens new entries, and closes deleted ones. Returns the digest.
    pub fn scan(&self) -> Result<String> {
        let mut state = self.state.lock();
        let mut files = directory::list(&self.directory)?;
        files.retain(|file| file.ends_with(".json"));
        state.entries.retain(|file, _| files.binary_search(file).is_ok());
        for file in &files {
            if state.entries.get(file).is_none_or(|entry| entry.is_unreadable) {
                self.load(&mut state, file);
            }
        }
        let readable = state.entries.iter().filter(|(_, entry)| !entry.is_unreadable);
        let digest = hash(&Vec::from_iter(readable.map(|(file, _)| json!(file))));
        if digest != state.digest {
            InternalHandle::new(&self.node).set_meta(&[(DIGEST_KEY, Some(digest.as_bytes()))])?;
            state.digest.clone_from(&digest);
        }
        Ok(digest)
    }

    /// Call it before the application opens something. It closes a handle with other options, because the first opening
    /// sets them. Returns the options for a cache.
    pub fn make_way(&self, opening: &Opening<'_>) -> Option<Config> {
        let (mut state, file) = (self.state.lock(), file_name(opening));
        if !state.entries.contains_key(&file) && self.directory.join(&file).exists() {
            self.load(&mut state, &file);
        }
        let entry = state.entries.get_mut(&file)?;
        let wanted = describe(opening, &entry.recorded);
        if wanted != entry.recorded {
            entry.handle = None;
        }
        options_of(&wanted).ok().filter(|_| matches!(opening.what, What::Cache))
    }

    /// Call it after that opening.
    pub fn record(&self, opening: &Opening<'_>, is_open: bool) {
        let (mut state, file) = (self.state.lock(), file_name(opening));
        let known = state.entries.get(&file);
        let wanted = describe(opening, known.map_or(&Value::Null, |entry| &entry.recorded));
        if wanted.is_null() && is_open || !self.covers(matches!(opening.what, What::Cache)) {
            return;
        }
        if is_open && known.is_none_or(|entry| entry.recorded != wanted) {
            let stored = match known.is_none() && state.entries.len() >= ENTRIES_MAX {
                true => Err(format!("it has {ENTRIES_MAX} entries; delete those that are obsolete")),
                false => directory::write(&self.directory.join(&file), &wanted.to_string()).map_err(|error| error.text),
            };
            if let Err(cause) = stored {
                let (name, directory) = (opening.name, self.directory.display());
                let text =
                    format!("{name:?} may not survive a reload, because it cannot be added to {directory}: {cause}");
                return log_error(&self.node, text);
            }
        } else if known.is_none_or(|entry| entry.handle.is_some()) {
            return;
        }
        self.load(&mut state, &file);
        drop(state);
        // The new digest tells the other workers. A failure recurs at the next scan, which reports it.
        let _ = self.scan();
    }

    pub fn has_caught_up(&self) -> bool {
        self.handles().iter().all(|handle| match handle {
            Handle::Collection(collection) => collection.is_complete(),
            Handle::Log(log) => log.is_complete(),
            Handle::Cache(_) => true,
        })
    }

    pub fn caches(&self) -> Vec<Cache> {
        let cache = |handle| if let Handle::Cache(cache) = handle { Some(cache) } else { None };
        self.handles().into_iter().filter_map(cache).collect()
    }

    /// Waits until a majority has this node's writes, and all that it has loaded from its disk.
    pub fn wait_for_majority(&self, deadline: Clock) -> Result<()> {
        let wait = || Wait::For(clock::until(deadline));
        self.handles().iter().try_for_each(|handle| match handle {
            Handle::Collection(it) if !it.is_deleted() => it.wait(0, Copies::Majority, wait()),
            Handle::Log(it) if !it.is_deleted() => it.wait(0, Copies::Majority, wait()),
            _ => Ok(()),
        })
    }

    pub fn check_readable(&self) -> Result<()> {
        match self.state.lock().entries.values().any(|entry| entry.is_unreadable) {
            true => Err(Error::new(Code::Io, format!("{} cannot open its own data; check its disk", self.node.name()))),
            false => Ok(()),
        }
    }

    /// Fetches all that a worker has.
    pub fn copy_from(&self, member: &str, timeout: Duration, closed: &Latch) -> Result<()> {
        self.check_readable()?;
        let (deadline, mut pending) = (clock::instant() + timeout, self.handles());
        let has_copied = || {
            while let Some(handle) = pending.last() {
                let wait = Wait::For(clock::until(deadline));
                let exchanged = match handle {
                    Handle::Collection(collection) => collection.exchange(Some(member), wait).map(drop),
                    Handle::Log(log) => log.exchange(Some(member), wait).map(drop),
                    Handle::Cache(_) => Ok(()),
                };
                match exchanged {
                    // Gossip may not have told yet what that worker has open, or that it has replaced its dead run.
                    Err(Error { code: Code::NotFound | Code::Timeout | Code::Unreachable, .. }) => return Ok(false),
                    exchanged => exchanged.map(|()| drop(pending.pop()))?,
                }
            }
            Ok(true)
        };
        let late =
            || format!("cannot copy the data of {member} within {} s; start this worker again", timeout.as_secs());
        if closed.poll(timeout, has_copied)? { Ok(()) } else { Err(Error::new(Code::Timeout, late())) }
    }

    /// Deletes the entries that only replicas need.
    pub fn remove_data_entries(&self) -> Result<()> {
        let state = self.state.lock();
        let mut data = state.entries.iter().filter(|(_, entry)| entry.recorded["kind"] != CACHE);
        data.try_for_each(|(file, _)| directory::remove(&self.directory.join(file)))
    }

    fn handles(&self) -> Vec<Handle> {
        self.state.lock().entries.values().filter_map(|entry| entry.handle.clone()).collect()
    }

    fn covers(&self, is_cache: bool) -> bool {
        self.scope != if is_cache { Scope::Data } else { Scope::Caches }
    }

    fn load(&self, state: &mut State, file: &str) {
        let (path, mut entry) = (self.directory.join(file), Entry::default());
        let opened = fs::read(&path).map_err(failed("read", &path)).and_then(|bytes| {
            entry.recorded = serde_json::from_slice(&bytes).map_err(|_| malformed())?;
            if self.covers(entry.recorded["kind"] == CACHE) {
                entry.handle = Some(self.open_entry(&entry.recorded)?);
            }
            Ok(())
        });
        entry.is_unreadable = matches!(opened, Err(Error { code: Code::Io, .. }));
        let is_retry = state.entries.insert(file.into(), entry).is_some_and(|before| before.is_unreadable);
        if let Some(error) = opened.err().filter(|_| !is_retry && path.exists()) {
            let text = format!("cannot open {}: {}; delete that file if it is obsolete", path.display(), error.text);
            log_error(&self.node, text);
        }
    }

    fn open_entry(&self, entry: &Value) -> Result<Handle> {
        let (node, name) = (InternalHandle::new(&self.node), entry["name"].as_str().ok_or_else(malformed)?);
        let mut options = options_of(entry)?;
        if entry["kind"] == CACHE {
            return node.cache_with(name, Some(&options)).map(Handle::Cache);
        }
        if entry["kind"].is_null() {
            let mut access = Access::default();
            for rule in entry["rules"].as_array().ok_or_else(malformed)? {
                let field = |at: usize| rule[at].as_str().ok_or_else(malformed);
                access.limit(field(0)?, field(1)?, field(2)?)?;
            }
            return node.begin_log(name, access, Some(&options), None).map(Handle::Log);
        }
        let kinds = [Kind::Map, Kind::Set, Kind::Counter, Kind::Text];
        let kind = kinds.into_iter().find(|&kind| entry["kind"] == kind as u64).ok_or_else(malformed)?;
        let (window, config) = (entry["window"].as_f64().unwrap_or(0.0), self.node.config.lock().clone());
        options.window = Duration::try_from_secs_f64(window).map_err(|_| malformed())?;
        (options.collection_bytes, options.collection_own_bytes) =
            (config.collection_bytes, config.collection_own_bytes);
        node.begin_collection(kind, name, Some(&options)).map(Handle::Collection)
    }
}

/// The entry of an opening, or null for a log in a custom store.
fn describe(opening: &Opening<'_>, recorded: &Value) -> Value {
    let Opening { name, what, options } = opening;
    let given = |keys: &'static [&'static str]| {
        let value = |key| options.filter(|options| options.is_set(key))?.get(key).ok();
        keys.iter().filter_map(move |&key| Some((key, value(key)?)))
    };
    match what {
        What::Collection(kind) => json!({ "name": name, "kind": *kind as u64, "window": window(opening) }),
        What::Log(None) => Value::Null,
        What::Log(Some(access)) => {
            let options = Vec::from_iter(given(LOG_OPTIONS).map(|(key, value)| json!([key, value])));
            json!({ "name": name, "options": options, "rules": Vec::from_iter(access.rules()) })
        }
        What::Cache => {
            // Omitted options stay as recorded, or else a script that opens the cache by name would shrink it.
            let mut options = recorded["options"].as_object().cloned().unwrap_or_default();
            options.extend(given(CACHE_OPTIONS).map(|(key, value)| (key.into(), json!(value))));
            json!({ "name": name, "kind": CACHE, "options": options })
        }
    }
}

/// A log has a list of pairs, and a cache an object.
fn options_of(entry: &Value) -> Result<Config> {
    let (mut config, options) = (Config::new(), &entry["options"]);
    let pairs = options.as_array().into_iter().flatten().map(|pair| (pair[0].as_str(), &pair[1]));
    for (key, value) in pairs.chain(options.as_object().into_iter().flatten().map(|(key, it)| (Some(&**key), it))) {
        config.set(key.ok_or_else(malformed)?, value.as_str().ok_or_else(malformed)?)?;
    }
    Ok(config)
}

fn window(opening: &Opening<'_>) -> Option<f64> {
    opening.options.map(|options| options.window.as_secs_f64()).filter(|&window| window > 0.0)
}

fn file_name(opening: &Opening<'_>) -> String {
    let (kind, window) = match opening.what {
        What::Collection(kind) => (json!(kind as u64), window(opening)),
        What::Log(_) => (Value::Null, None),
        What::Cache => (json!(CACHE), None),
    };
    hash(&[json!(opening.name), kind, json!(window)]) + ".json"
}

/// BLAKE2b-64 of a list as `json.dumps` writes it: in ASCII, with a space after each comma.
fn hash(list: &[Value]) -> String {
    let mut text = String::from("[");
    for unit in Vec::from_iter(list.iter().map(Value::to_string)).join(", ").encode_utf16() {
        _ = if unit < 0x7f { text.write_char(char::from(unit as u8)) } else { write!(text, "\\u{unit:04x}") };
    }
    hex(&Blake2b::<U8>::digest(text + "]"))
}

fn malformed() -> Error {
    Error::new(Code::Corrupt, "it is not an entry of the catalog")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names are those that release 0.1.2 computes.
    #[test]
    fn an_entry_has_the_file_name_of_the_earlier_release() {
        let mut minute = Config::new();
        minute.window = Duration::from_secs(60);
        let name = |name, what, options| file_name(&Opening { name, what, options });
        assert_eq!(name("api", What::Collection(Kind::Counter), Some(&minute)), "c36ea9b21e8c3a3f.json");
        assert_eq!(name("é\"🙂", What::Log(None), None), "cb62687cba9b9573.json");
        assert_eq!(name("django", What::Cache, None), "2623a29171a1c1d0.json");
    }
}
