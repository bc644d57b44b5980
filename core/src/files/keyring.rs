//! The option `keyring_file`: saves the keys that were changed at run time, so that a node restarts into its cluster.
//!
//! The file is a valid key file: one key per line, the primary first. Its first line is a comment that identifies the
//! configured keys. If those change, they win, as in a reload, unless a rotation has already superseded them: the edit
//! may be older than that rotation. A file that already is a JSON list, as Serf writes it, stays one and always wins.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant as Clock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

use super::identity::replace_private;
use crate::context::Context;
use crate::net::sockets::Sockets;
use bruit_os::anchor::Anchor;
use bruit_os::event_count::EventCount;
use bruit_os::lock::Mutex;
use bruit_os::spawn;
use bruit_proto::config::{Config, Plaintext};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::hex;
use bruit_proto::key_memory::KeyVec;
use bruit_proto::wire::encryption::Keyring;

/// Followed by the digest of the configured keys, [`Keyring::changed`], [`Keyring::is_private`], and the digests of
/// superseded keys.
const HEADER: &str = "# bruit keyring 1 ";

/// Beyond this, the oldest superseded key is forgotten. Not derived.
const SUPERSEDED_MAX: usize = 32;

/// The pause after a failed write. Not derived.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct KeyringFile {
    is_used: AtomicBool,
    state: Arc<(Mutex<Option<State>>, EventCount)>,
}

#[derive(Default)]
struct State {
    path: Anchor,
    is_json: bool,
    configured: String,
    /// The digests of the primary keys that rotations have replaced.
    superseded: Vec<String>,
    /// The latest keys. `None` after the configuration has replaced them.
    ring: Option<Keyring>,
    unwritten: Option<Zeroizing<String>>,
    is_writing: bool,
    failure: Option<(String, Clock)>,
}

/// The contents of the file.
pub struct SavedKeys {
    pub ring: Keyring,
    /// `None` without a header.
    configured: Option<String>,
    superseded: Vec<String>,
    is_json: bool,
}

impl KeyringFile {
    /// Returns the keys to start with, and a warning. `config` has the fingerprints of `keys`.
    pub fn load(&self, config: &Config, keys: KeyVec<[u8; 32]>) -> Result<(Keyring, Option<String>)> {
        let mut ring = Keyring { keys, plaintext: config.plaintext, changed: 0, is_private: false };
        if config.keyring_file.is_empty() {
            return Ok((ring, None));
        }
        let path = Anchor::new(&config.keyring_file);
        let saved = SavedKeys::read(path.name())?.filter(|_| !ring.keys.is_empty());
        let mut state = State {
            path,
            configured: identify(config.keys.as_flattened()),
            ring: Some(ring.clone()),
            ..State::default()
        };
        let mut warning = None;
        if let Some(mut saved) = saved {
            saved.ring.plaintext = config.plaintext;
            (state.is_json, state.superseded, state.ring) = (saved.is_json, saved.superseded, Some(saved.ring.clone()));
            let is_edited = saved.configured.is_some_and(|before| before != state.configured);
            if saved.ring.keys.is_empty() {
                warning = Some(format!("{} is empty; using the configured keys", state.path.name().display()));
            } else if !(is_edited && state.yields_to(config, &ring.keys, &mut warning)) {
                ring = saved.ring;
            }
        }
        *self.state.0.lock() = Some(state);
        self.is_used.store(true, Relaxed);
        Ok((ring, warning))
    }

    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub fn failure(&self) -> Option<String> {
        self.state.0.lock().as_ref()?.failure.as_ref().map(|(text, _)| text.clone())
    }

    /// Notes that the configured keys have changed. Returns whether they replace the present ones.
    pub fn on_configured(&self, config: &Config, keys: &[[u8; 32]], warning: &mut Option<String>) -> bool {
        self.state.0.lock().as_mut().is_none_or(|state| state.yields_to(config, keys, warning))
    }

    /// Writes on a new thread, because the caller may be the event loop.
    pub fn save_later(&self, node: &Arc<impl Context>, sockets: &Sockets) {
        let mut guard = self.state.0.lock();
        let (Some(state), envelope) = (&mut *guard, sockets.envelope()) else { return };
        let is_retry = !state.is_writing && state.failure.as_ref().is_some_and(|(_, at)| at.elapsed() >= RETRY);
        if state.ring.as_ref() == Some(envelope.keyring()) && !is_retry {
            return;
        }
        let ring = envelope.keyring().clone();
        drop(envelope);
        if let Some(old) = state
            .ring
            .as_ref()
            .filter(|old| old.changed < ring.changed && !ring.is_private)
            .and_then(|old| old.keys.first())
            && Some(old) != ring.keys.first()
        {
            state.superseded.insert(0, identify(old));
            state.superseded.truncate(SUPERSEDED_MAX);
        }
        (state.unwritten, state.ring) = (Some(state.text(&ring)), Some(ring));
        if !state.is_writing {
            let (shared, node) = (self.state.clone(), node.clone());
            let write = move || {
                while write_next(&shared.0, &node).is_some() {}
                shared.1.advance();
            };
            match spawn::spawn("bruit-keyring", write) {
                Ok(_) => state.is_writing = true,
                Err(e) => state.failure = Some((format!("cannot start a thread to save the keys: {e}"), Clock::now())),
            }
        }
    }

    /// Waits for the write in progress. Returns false if the deadline passes first.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let is_idle = || self.state.0.lock().as_ref().is_none_or(|state| !state.is_writing);
        !self.is_used() || self.state.1.wait(deadline.map(|at| at.saturating_duration_since(Clock::now())), is_idle)
    }
}

fn write_next(state: &Mutex<Option<State>>, node: &Arc<impl Context>) -> Option<()> {
    let (path, text) = {
        let mut state = state.lock();
        let state = state.as_mut()?;
        state.is_writing = state.unwritten.is_some();
        (state.path.clone(), state.unwritten.take()?)
    };
    let saved = path.resolve().and_then(|path| replace_private(&path, &text));
    let failure = saved.err().map(|e| format!("cannot save the keys in {}: {e}", path.name().display()));
    let before =
        std::mem::replace(&mut state.lock().as_mut()?.failure, failure.clone().map(|text| (text, Clock::now())));
    if let (None, Some(text)) = (before, failure) {
        node.warn(format!("{text}; repair that before this node restarts"));
    }
    Some(())
}

impl State {
    fn yields_to(&mut self, config: &Config, keys: &[[u8; 32]], warning: &mut Option<String>) -> bool {
        let (present, path) = (self.ring.as_ref().map_or(&[][..], |ring| &ring.keys[..]), self.path.name().display());
        let is_superseded = |key: &[u8; 32]| self.superseded.contains(&identify(key)) && present.first() != Some(key);
        if keys.first().is_some_and(is_superseded) && keys.iter().all(|key| is_superseded(key) || present.contains(key))
        {
            *warning = Some(format!(
                "a rotation has superseded the configured key, so the keys in {path} stay; configure the current key"
            ));
            return false;
        }
        if present.iter().any(|key| !keys.contains(key)) {
            *warning = Some(format!("the configured keys have changed, and replace those in {path}"));
        }
        (self.configured, self.ring, self.superseded) = (identify(config.keys.as_flattened()), None, Vec::new());
        true
    }

    fn text(&self, ring: &Keyring) -> Zeroizing<String> {
        let superseded = self.superseded.join(" ");
        let header = format!("{HEADER}{} {} {} {superseded}\n", self.configured, ring.changed, ring.is_private);
        // Large enough that no reallocation leaves a copy behind.
        let mut text = Zeroizing::new(String::with_capacity(header.len() + 64 * (ring.keys.len() + 1)));
        let [start, between, end] =
            if self.is_json { ["[\n  \"", "\",\n  \"", "\"\n]\n"] } else { [&header, "\n", "\n"] };
        text.push_str(start);
        for (at, key) in ring.keys.iter().enumerate() {
            text.push_str(if at == 0 { "" } else { between });
            STANDARD.encode_string(key, &mut text);
        }
        text.push_str(end);
        text
    }
}

impl SavedKeys {
    /// `None` if the file does not exist. `E_CORRUPT`, `E_IO`.
    pub fn read(path: &Path) -> Result<Option<SavedKeys>> {
        let text = match std::fs::read_to_string(path) {
            Err(e) if matches!(e.kind(), NotFound | NotADirectory) => return Ok(None),
            text => Zeroizing::new(text.map_err(|e| Error::io(format!("cannot read {}", path.display()), &e))?),
        };
        SavedKeys::parse(&text).map(Some).ok_or_else(|| {
            let remedy = "configure the cluster's current key, and delete the file";
            Error::new(Code::Corrupt, format!("keyring_file {} is damaged; {remedy}", path.display()))
        })
    }

    fn parse(text: &str) -> Option<SavedKeys> {
        let mut config = Config::new();
        let words =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(|line| line.split(['[', '"', ',', ']']));
        words.filter(|word| !word.trim().is_empty()).try_for_each(|key| config.add_key_text(key)).ok()?;
        let ring = Keyring { keys: config.take_keys(), plaintext: Plaintext::Refused, changed: 0, is_private: false };
        let mut saved =
            SavedKeys { ring, configured: None, superseded: Vec::new(), is_json: text.trim_start().starts_with('[') };
        if let Some(mut fields) =
            text.lines().next().and_then(|line| line.strip_prefix(HEADER)).map(str::split_whitespace)
        {
            saved.configured = Some(fields.next()?.into());
            (saved.ring.changed, saved.ring.is_private) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
            saved.superseded = fields.map(String::from).collect();
        }
        Some(saved)
    }
}

fn identify(bytes: &[u8]) -> String {
    hex(&digest(&SHA256, bytes).as_ref()[..8])
}
