//! Configuration: the option table (`options.rs`) and validation.
//!
//! Each option has a string key for files and bindings, and a typed field for Rust. Text values carry their unit (`200ms`,
//! `64KiB`). Setting an option checks its value, and [`Config::validate`] checks the combination; the engine does not check
//! again.

#[doc(hidden)]
pub mod address;
mod builder;
mod edition;
mod expansion;
mod file;
#[doc(hidden)]
pub mod line;
mod list;
pub mod open_list;
mod options;
#[doc(hidden)]
pub mod proxy;
mod redact;
mod resources;
mod seed;
mod text;
mod units;
#[doc(hidden)]
pub mod websocket;

pub use builder::ConfigBuilder;
#[doc(hidden)]
pub use edition::{Behaviour, LATEST_EDITION};
pub use file::decode;
#[cfg(feature = "std")]
pub use file::{exposure, in_file, read};
pub use options::Config;
pub use redact::redact;
pub use seed::Seed;
#[doc(hidden)]
pub use units::print_duration;

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;
use core::ops::{Deref, DerefMut};

use crate::error::{Code, Error, Result};
use crate::id::NodeName;
use crate::key_memory::{KeyMemory, KeyVec};
use crate::time::Duration;
use line::Habits;
use options::{ACCESS, DESCS};
use zeroize::{Zeroize, Zeroizing};

/// The default port of `bind` and of seeds.
pub const DEFAULT_PORT: u16 = 18946;

/// The placeholder seed for the callback of `Node::on_seeds`.
#[doc(hidden)]
pub const SEED_FUNCTION: &str = "seeds()";

/// The placeholder seed for the addresses cached by `remember`.
#[doc(hidden)]
pub const REMEMBERED: &str = "remembered members";

/// The maximum length of a metadata key, in bytes.
pub const META_KEY_MAX: usize = 255;

/// The maximum number of metadata keys per member.
pub const META_KEYS_MAX: usize = 1024;

/// The minimum `max_datagram` with an identity, which adds up to 230 bytes to a member record.
const IDENTITY_DATAGRAM: usize = 900;

/// The description of one option.
#[derive(Clone, Copy, Debug)]
pub struct OptionDesc {
    pub key: &'static str,
    pub kind: OptionKind,
    /// `time`, `bytes`, `members`, …; empty if there is none.
    pub unit: &'static str,
    /// The default in each profile, as [`Config::get`] writes it.
    pub lan: &'static str,
    pub wan: &'static str,
    pub local: &'static str,
    /// The accepted values, in human-readable form.
    pub bounds: &'static str,
    /// The option can change while the node runs.
    pub live: bool,
    /// All values of a choice; empty for other kinds.
    pub choices: &'static [&'static str],
    /// Where the default comes from.
    pub source: &'static str,
    pub doc: &'static str,
    /// The heading in the documentation.
    pub group: &'static str,
}

impl OptionDesc {
    pub fn default(&self, profile: Profile) -> &'static str {
        match profile {
            Profile::Lan => self.lan,
            Profile::Wan => self.wan,
            Profile::Local => self.local,
        }
    }

    /// The default under a profile and a `resources` setting.
    pub fn default_with(&self, profile: Profile, resources: Resources) -> &'static str {
        resources::value(resources, self.key).unwrap_or_else(|| self.default(profile))
    }
}

/// The syntax of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum OptionKind {
    Text = 1,
    /// `true`, `false`.
    Bool = 2,
    /// A whole number.
    Count = 3,
    /// Bytes: `1400B`, `64KiB`, `1MiB`, `1GiB`, or a plain number of bytes.
    Size = 4,
    /// `200ms`, `1.5s`, `5min`, `1h30m`, `7d`. A plain number is refused, except `0`.
    Duration = 5,
    /// A factor with at most three decimals: `1.5`.
    Ratio = 6,
    /// One of `OptionDesc::choices`.
    Choice = 7,
}

macro_rules! choices {
    ($($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal),+ } expected $expected:literal)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }

        impl text::Codec for $name {
            type Value = $name;
            const KIND: OptionKind = OptionKind::Choice;
            const EXPECTED: &'static str = $expected;
            const CHOICES: &'static [&'static str] = &[$($text),+];

            fn parse(text: &str) -> Option<$name> {
                match &*text.to_ascii_lowercase() {
                    $($text => Some($name::$variant),)+
                    _ => None,
                }
            }

            fn print(value: &$name) -> String {
                match value { $($name::$variant => $text),+ }.to_owned()
            }
        }
    )*};
}

choices! {
    /// A set of defaults for a kind of network.
    Profile {
        /// One data centre: round trips of a few milliseconds.
        Lan = "lan",
        /// Members far apart: round trips up to a second, and packet loss.
        Wan = "wan",
        /// One machine: tests, worker processes.
        Local = "local"
    } expected "lan, wan or local; for high throughput or small devices, set resources = high or low"
    /// A resource budget, which overrides some of the profile's defaults.
    Resources {
        Normal = "normal",
        /// Larger windows and queues, for throughput at the cost of memory.
        High = "high",
        /// Less memory and idle traffic, at the cost of slower failure detection.
        Low = "low"
    } expected "normal, high or low"
    /// The transports that a node uses.
    Transport {
        Both = "both",
        Tcp = "tcp"
    } expected "both or tcp"
    /// What a node needs in order to be ready. Each level includes those before it.
    Readiness {
        /// Its first attempt to join has ended without a refusal.
        Started = "started",
        /// It has joined a cluster, or is the first member of one.
        Joined = "joined",
        /// The voters have a quorum, and if it is one of them, it has caught up.
        Quorum = "quorum"
    } expected "started, joined or quorum"
    /// What the CLI may do through a node.
    Tools {
        All = "all",
        /// Read-only access.
        Read = "read",
        None = "none"
    } expected "all, read or none"
    /// How a node with a key treats unencrypted packets.
    Plaintext {
        /// Reject them.
        Refused = "refused",
        /// Accept them, but send none.
        Opened = "opened",
        /// Send and accept them. Encrypted packets are accepted too.
        Sent = "sent"
    } expected "refused, opened or sent"
    /// Whether broadcasts, collection writes and log events carry their author's signature.
    Authorship {
        Off = "off",
        /// Sign own data, and accept all.
        Sign = "sign",
        /// Also reject data without a valid signature.
        Require = "require"
    } expected "off, sign or require"
    /// The AEAD that encrypts packets.
    Cipher {
        /// ChaCha20-Poly1305, and AES-256-GCM where that is faster.
        Auto = "auto",
        Aes256Gcm = "aes-256-gcm",
        ChaCha20Poly1305 = "chacha20-poly1305"
    } expected "auto, aes-256-gcm or chacha20-poly1305"
    /// Where handlers run: on a background thread, or on the one that dispatches.
    Dispatch {
        Thread = "thread",
        Manual = "manual"
    } expected "thread or manual"
    /// The members that a member lists.
    Membership {
        /// All members.
        Full = "full",
        /// Its neighbours in the overlay.
        Partial = "partial"
    } expected "full or partial"
    /// What the voters do after a majority of them has lost its state.
    Recovery {
        /// Start over once all voters are up.
        Auto = "auto",
        /// Wait for `reset_voters`.
        Manual = "manual"
    } expected "auto or manual"
    /// How broadcasts are disseminated.
    Broadcast {
        /// Along a spanning tree (Plumtree).
        Tree = "tree",
        /// By rumor mongering: several times, to random members.
        Rumor = "rumor"
    } expected "tree or rumor"
    /// The failure detector.
    Detector {
        /// Members probe one another.
        Swim = "swim",
        /// Phi accrual: a member is suspected when its heartbeats are improbably late.
        Phi = "phi"
    } expected "swim or phi"
    /// The order in which members are probed.
    ProbeOrder {
        Permutation = "permutation",
        /// SWIM §4.3.
        Robin = "robin"
    } expected "permutation or robin"
    /// How gossip peers are selected.
    GossipOrder {
        /// At random.
        Any = "any",
        /// Round-robin.
        Robin = "robin",
        /// Least recently chosen first.
        Oldest = "oldest",
        /// Weighted towards responsive members, without starving the others.
        Reliable = "reliable"
    } expected "any, robin, oldest or reliable"
    /// The assumed distribution of the intervals between heartbeats.
    PhiModel {
        /// For heartbeats that arrive directly, at regular times.
        Normal = "normal",
        /// For gossiped heartbeats, which arrive at random times.
        Exponential = "exponential"
    } expected "normal or exponential"
}

impl fmt::Display for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&<Cipher as text::Codec>::print(self))
    }
}

/// A fixed-point factor in thousandths, so that results match across machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Milli(pub u32);

impl fmt::Display for Milli {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, part) = (self.0 / 1000, self.0 % 1000);
        match part {
            _ if part % 100 == 0 => write!(f, "{whole}.{}", part / 100),
            _ if part % 10 == 0 => write!(f, "{whole}.{:02}", part / 10),
            _ => write!(f, "{whole}.{part:03}"),
        }
    }
}

/// A configuration whose keys are wiped from memory when it is dropped.
#[derive(Clone, Default)]
pub struct WipedConfig(Config);

impl Drop for WipedConfig {
    fn drop(&mut self) {
        self.0.keys.zeroize();
    }
}

impl Deref for WipedConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.0
    }
}

impl DerefMut for WipedConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.0
    }
}

impl Default for Config {
    fn default() -> Config {
        Config::new()
    }
}

/// Linux's default limit for a TCP send buffer, beyond which a connection gains nothing.
const LANE_WINDOW_MAX: usize = 4 << 20;

/// The maximum number of voters. Nine tolerate four failures, and more would slow commits.
pub const SEATS_MAX: usize = 9;

/// The options that one log can set for itself.
#[doc(hidden)]
pub const LOG_OPTIONS: &[&str] =
    &["keep_time", "keep_bytes", "keep_events", "keep_of_topic", "keep_of_member", "keep_unacked", "one_order"];

impl Config {
    /// How long a joiner can be expected to wait for its admission. A program that exits gives up then.
    #[doc(hidden)]
    pub fn joiner_patience(&self) -> Duration {
        self.join_timeout.min(Duration::from_secs(10))
    }

    /// The members that `quorum` names.
    #[doc(hidden)]
    pub fn seats(&self) -> impl Iterator<Item = NodeName> + '_ {
        // A directly assigned field may be invalid.
        let is_own_name = self.name.split_whitespace().eq(text::names(&self.quorum));
        // A sole voter's name may contain spaces, at which its list was split.
        text::names(if is_own_name { &self.name } else { &self.quorum })
            .filter_map(|name| NodeName::new(name).ok())
            .take(SEATS_MAX)
    }

    /// The name server for SRV lookups, or `None` for the system's.
    #[cfg(feature = "discovery")]
    #[doc(hidden)]
    pub fn name_server(&self) -> Option<core::net::SocketAddr> {
        text::name_server(&self.dns_server)
    }

    /// Moves the keys to memory that core dumps omit. Their hashes remain, so that keys can still be counted and compared.
    #[doc(hidden)]
    pub fn take_keys(&mut self) -> KeyVec<[u8; 32]> {
        let keys = KeyMemory::copied(&self.keys);
        for key in &mut self.keys {
            let hash = ring::digest::digest(&ring::digest::SHA256, key);
            key.copy_from_slice(hash.as_ref());
        }
        keys
    }

    /// All options, in the order of the documentation.
    pub fn descs() -> &'static [OptionDesc] {
        DESCS
    }

    /// Sets an option from text. Fails, changing nothing, with `E_NOT_FOUND` for an unknown key, and with `E_INVALID` or
    /// `E_ADDRESS` for a malformed or out-of-range value.
    ///
    /// Setting `profile` or `resources` updates every unset option that still has its previous default.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.assign(key, value).map_err(unchanged)
    }

    /// Returns an option's value in the syntax of `set`, or `E_NOT_FOUND`.
    ///
    /// `seeds` and `meta` return the seeds and the metadata keys, joined by `, `. `meta.KEY` returns one value, or
    /// `E_INVALID` if it is not UTF-8. Cluster keys cannot be read.
    pub fn get(&self, key: &str) -> Result<String> {
        match key {
            "seeds" => return Ok(self.seeds.join(", ")),
            "meta" => return Ok(self.meta.iter().map(|(key, _)| &**key).collect::<Vec<_>>().join(", ")),
            _ => {}
        }
        let Some(wanted) = key.strip_prefix("meta.") else { return Ok((ACCESS[row(key)?].get)(self)) };
        let Some((_, value)) = self.meta.iter().find(|(key, _)| key == wanted) else {
            return Err(Error::new(Code::NotFound, format!("no metadata key {wanted:?}")));
        };
        let text = core::str::from_utf8(value).map(ToOwned::to_owned);
        text.map_err(|_| Error::new(Code::Invalid, format!("{key} has {} bytes that are not UTF-8", value.len())))
    }

    /// Whether an option was set, or assigned a value other than its default.
    #[doc(hidden)]
    pub fn is_set(&self, key: &str) -> bool {
        let Ok(row) = row(key) else { return false };
        let mut unset = Config::new();
        let is_default = (ACCESS[row].set)(&mut unset, DESCS[row].default_with(self.profile, self.resources)).is_ok();
        unset.data_dir.clone_from(&self.data_dir);
        unset.edition = if key == "edition" { unset.edition } else { self.edition };
        unset.follow_edition();
        self.explicit[row] || is_default && (ACCESS[row].differs)(self, &unset)
    }

    /// The seeds without those that a node adds itself.
    #[doc(hidden)]
    pub fn own_seeds(&self) -> Vec<String> {
        self.seeds.iter().filter(|seed| !is_from_node(seed)).cloned().collect()
    }

    /// Returns a copy with one live option changed. Fails with `E_STATE` if the option is not live, and otherwise like
    /// [`Config::set`] and [`Config::validate`].
    pub fn set_live(&self, key: &str, value: &str) -> Result<Config> {
        if !DESCS[row(key).map_err(unchanged)?].live {
            let text =
                format!("{key} cannot change while the node runs; set it before starting the node; nothing changed");
            return Err(Error::new(Code::State, text));
        }
        let mut changed = self.clone();
        changed.set(key, value)?;
        changed.validate().map_err(unchanged)?;
        Ok(changed)
    }

    /// Returns a copy with the live options, seeds, keys and metadata of `new`, and the names of the changed options that
    /// need a restart. Validates both `new` and the result.
    pub fn reload(&self, new: &Config) -> Result<(Config, Vec<&'static str>)> {
        let mut new = WipedConfig(new.clone());
        new.imply_edition(self.edition);
        let new = &*new;
        new.validate().map_err(unchanged)?;
        let mut changed = self.clone();
        let mut later = Vec::new();
        for (row, (desc, access)) in DESCS.iter().zip(ACCESS).enumerate() {
            if desc.live {
                (access.set)(&mut changed, &(access.get)(new))?;
                changed.explicit[row] = new.explicit[row];
            } else if (access.differs)(self, new) {
                later.push(desc.key);
            }
        }
        let own = self.seeds.iter().filter(|seed| is_from_node(seed) && !new.seeds.contains(seed));
        changed.seeds = new.seeds.iter().chain(own).cloned().collect();
        (changed.keys, changed.meta) = (new.keys.clone(), new.meta.clone());
        changed.validate().map_err(|mut e| {
            e.text += &format!("; until a restart the node keeps its old {}", later.join(", "));
            unchanged(e)
        })?;
        Ok((changed, later))
    }

    /// Parses a configuration file's text: one `key = value` per line, plus any number of `seed = host[:port]`, `key =
    /// base64 or hex` and `meta.KEY = text`. `${VAR}` is expanded outside single quotes, and `#` starts a comment at the start of a line or
    /// after whitespace.
    ///
    /// An error names the line and changes nothing. See also [`Config::load_file`].
    pub fn load(&mut self, text: &str) -> Result<()> {
        let mut loaded = self.clone();
        let habits = Habits::of(text);
        for (number, line) in line::lines(text).enumerate() {
            let set = |assignment: Option<(&str, String)>| match assignment {
                Some((key, value)) => loaded.load_value(key, &Zeroizing::new(value)),
                None => Ok(()),
            };
            habits.setting(line).and_then(set).map_err(|mut e| {
                e.text = format!("line {}: {}", number + 1, e.text);
                unchanged(e)
            })?;
        }
        *self = loaded;
        Ok(())
    }

    /// The keys in `identity_authority`, or none if one is malformed.
    #[doc(hidden)]
    pub fn authorities(&self) -> Vec<[u8; 32]> {
        let keys =
            list::items(&self.identity_authority).unwrap_or_default().into_iter().flat_map(str::split_whitespace);
        keys.map(crate::hex::unhex).collect::<Option<_>>().unwrap_or_default()
    }

    /// Adds a seed: `host[:port]`, a URL, `srv+_name._proto.domain`, `mdns+name`, `file:PATH` or `exec:COMMAND`
    /// (docs/operations/network.md). The node resolves it on every attempt. Fails with `E_ADDRESS` if it is malformed.
    pub fn add_seed(&mut self, address: &str) -> Result<()> {
        let file = address.strip_prefix("file:").and_then(expansion::home).map(|path| format!("file:{path}"));
        let address = file.as_deref().unwrap_or(address);
        Seed::parse(address).map_err(unchanged)?;
        if !self.seeds.iter().any(|seed| seed == address) {
            self.seeds.push(address.to_owned());
        }
        Ok(())
    }

    /// Adds a cluster key, unless it is already present. The first key encrypts, and all decrypt. Fails with `E_INVALID`
    /// unless it is 32 bytes long.
    pub fn add_key(&mut self, key: &[u8]) -> Result<()> {
        let Ok(key) = <[u8; 32]>::try_from(key) else {
            let text = format!("a key of {} bytes: expected 32; nothing changed", key.len());
            return Err(Error::new(Code::Invalid, text));
        };
        if !self.keys.contains(&key) {
            self.keys.push(key);
        }
        Ok(())
    }

    /// [`Config::add_key`] for a key in base64 (44 characters, as `openssl rand -base64 32` prints it) or hex (64
    /// characters).
    pub fn add_key_text(&mut self, text: &str) -> Result<()> {
        let Some(key) = text::key_bytes(text.trim()) else {
            let text = format!(
                "a key of {} characters: expected 32 bytes as base64 (44 characters) or hex (64); nothing changed",
                text.trim().len()
            );
            return Err(Error::new(Code::Invalid, text));
        };
        self.add_key(&*key)
    }

    /// Sets or removes a metadata key. Fails with `E_INVALID` if [`check_meta_key`] rejects it. [`Config::validate`] checks
    /// the total size.
    pub fn set_meta(&mut self, key: &str, value: Option<&[u8]>) -> Result<()> {
        check_meta_key(key).map_err(unchanged)?;
        self.meta.retain(|(k, _)| k != key);
        if let Some(value) = value {
            self.meta.push((key.to_owned(), value.to_owned()));
        }
        Ok(())
    }

    /// Checks ranges, constraints between options, addresses, and that a key is present where required. Fails with
    /// `E_INVALID`, `E_ADDRESS`, `E_TOO_BIG` (metadata) or `E_AUTH`, naming what to change.
    pub fn validate(&self) -> Result<()> {
        let mut copy = Config::new();
        for row in ACCESS {
            if (row.differs)(self, &copy) {
                (row.set)(&mut copy, &(row.get)(self))?;
            }
        }

        self.at_most("probe_timeout_min", self.probe_timeout_min <= self.probe_timeout, "probe_timeout")?;
        if self.probe_timeout >= self.probe_interval {
            // The period would leave no time for indirect probes.
            return Err(self.disagree("probe_timeout", "less than", "probe_interval"));
        }
        if self.detector == Detector::Phi {
            for (key, time) in
                [("phi_first_interval", self.phi_first_interval), ("phi_max_interval", self.phi_max_interval)]
            {
                // Otherwise every heartbeat would come later than expected.
                if !time.is_zero() && time < self.probe_interval {
                    return Err(self.disagree(key, "0, or at least", "probe_interval"));
                }
            }
        }
        if self.membership == Membership::Partial && self.detector == Detector::Phi {
            return Err(self.disagree("detector", "swim beside", "membership"));
        }
        self.at_most("seed_retry_min", self.seed_retry_min <= self.seed_retry_max, "seed_retry_max")?;
        self.at_most("gossip_flush", self.gossip_flush <= self.gossip_interval, "gossip_interval")?;
        self.at_most("app_version_min", self.app_version_min <= self.app_version, "app_version")?;
        if self.meta_inline > self.max_datagram / 2 {
            return Err(self.disagree("meta_inline", "at most half of", "max_datagram"));
        }

        let needs_identity = [
            ("identity_required", self.identity_required),
            ("identity_authority", !self.identity_authority.is_empty()),
        ];
        if let (true, Some((key, _))) = (self.identity.is_empty(), needs_identity.iter().find(|(_, is_set)| *is_set)) {
            let text = format!(
                "{key} requires an identity, or other members would reject this node; set identity to a file path"
            );
            return Err(Error::new(Code::Invalid, text));
        }
        if !self.identity.is_empty() && !self.is_sealed() {
            let text = "identity requires encryption, or anyone could impersonate a member; add a key and leave plaintext = refused";
            return Err(Error::new(Code::Auth, text));
        }
        let authority = &self.identity_authority;
        if !authority.is_empty() && self.authorities().is_empty() {
            let text = "identity_authority: expected a public key of 64 hexadecimal digits, or up to three with commas between them";
            return Err(Error::new(Code::Invalid, text));
        }
        if self.authorship != Authorship::Off && authority.is_empty() {
            let text = "authorship requires certificates, which bind signatures to names; set identity_authority";
            return Err(Error::new(Code::Invalid, text));
        }
        if !self.identity.is_empty() && self.max_datagram < IDENTITY_DATAGRAM {
            let text =
                format!("max_datagram = {}: expected at least {IDENTITY_DATAGRAM} with an identity", self.max_datagram);
            return Err(Error::new(Code::Invalid, text));
        }

        if !self.window.is_zero() {
            let text = format!(
                "window = {}: expected 0; window is an option of a counter, not of a node",
                self.get("window")?
            );
            return Err(Error::new(Code::Invalid, text));
        }

        self.check_proxy()?;
        for seed in self.seeds.iter().filter(|seed| !is_from_node(seed)) {
            self.parse_seed(seed)?;
        }
        for (key, _) in &self.meta {
            check_meta_key(key)?;
        }
        let total: usize = self.meta.iter().map(|(key, value)| key.len() + value.len()).sum();
        if total > self.meta_max {
            let text = format!("metadata of {total} bytes: expected at most meta_max = {} bytes", self.meta_max);
            return Err(Error::new(Code::TooBig, text));
        }
        if self.meta.len() > META_KEYS_MAX {
            let text = format!("metadata with {} keys: expected at most {META_KEYS_MAX}", self.meta.len());
            return Err(Error::new(Code::TooBig, text));
        }
        self.check_websocket()?;
        if !self.http.is_empty() && self.http_cert.is_empty() != self.http_key.is_empty() {
            return Err(Error::new(Code::Invalid, "http_cert and http_key: expected both files, or neither"));
        }
        if !self.is_sealed() && !self.insecure_plaintext && !is_loopback(&self.bind) {
            let why = match self.keys.is_empty() {
                true => "there is no key: add one (32 random bytes, shared by all members)".to_owned(),
                false => format!("plaintext = {}: set it to refused", self.get("plaintext")?),
            };
            let text = format!(
                "bind = {:?} is reachable from other hosts and {why}, or bind to 127.0.0.1, or set insecure_plaintext = true",
                self.bind
            );
            return Err(Error::new(Code::Auth, text));
        }
        Ok(())
    }

    /// The size to which a lane's window may grow on a long link. Setting `lane_window`, `link_queue` or `resources`
    /// fixes the window.
    #[doc(hidden)]
    #[inline]
    pub fn lane_window_max(&self) -> usize {
        let is_set =
            self.explicit[const { known_row("lane_window") }] || self.explicit[const { known_row("link_queue") }];
        // A directly assigned field has no bit in `explicit`.
        let defaults = if self.profile == Profile::Wan { (1 << 20, 4 << 20) } else { (256 << 10, 1 << 20) };
        if is_set || (self.lane_window, self.link_queue) != defaults {
            return self.lane_window;
        }
        LANE_WINDOW_MAX.min(self.inbox_bytes / 4).max(self.lane_window)
    }

    /// The send buffer of a link. Unless `link_queue` is set, it has room for the windows of its lanes.
    #[doc(hidden)]
    pub fn link_queue_max(&self) -> usize {
        if self.explicit[const { known_row("lane_window") }] && !self.explicit[const { known_row("link_queue") }] {
            return self.link_queue.max(4 * self.lane_window);
        }
        // The small and the bulk lane may both have grown.
        self.link_queue + 2 * (self.lane_window_max() - self.lane_window)
    }

    /// Whether the node accepts only encrypted packets.
    pub fn is_sealed(&self) -> bool {
        !self.keys.is_empty() && self.plaintext == Plaintext::Refused
    }

    fn at_most(&self, small: &str, holds: bool, large: &str) -> Result<()> {
        if holds { Ok(()) } else { Err(self.disagree(small, "at most", large)) }
    }

    fn disagree(&self, key: &str, relation: &str, other: &str) -> Error {
        let value = |key| self.get(key).unwrap_or_default();
        let text = format!("{key} = {}: expected {relation} {other} = {}", value(key), value(other));
        Error::new(Code::Invalid, text)
    }

    fn assign(&mut self, key: &str, value: &str) -> Result<()> {
        let row = row(key)?;
        let old = (self.profile, self.resources);
        (ACCESS[row].set)(self, value)?;
        self.explicit[row] = true;
        if (self.profile, self.resources) != old {
            self.follow_profile(old);
        }
        self.follow_edition();
        Ok(())
    }

    /// A directly assigned field has no bit in `explicit`, so it is recognised by differing from its default.
    fn follow_profile(&mut self, (profile, resources): (Profile, Resources)) {
        for (row, (desc, access)) in DESCS.iter().zip(ACCESS).enumerate() {
            if !self.explicit[row] && (access.get)(self) == desc.default_with(profile, resources) {
                let new = desc.default_with(self.profile, self.resources);
                (access.set)(self, new).expect("a test reads every default");
            }
        }
    }

    /// The options for one log: this node's, except for those that `own` sets.
    #[doc(hidden)]
    pub fn for_log(&self, own: Option<&Config>) -> Result<Config> {
        let merged = self.merge(own, LOG_OPTIONS)?;
        if merged.keep_unacked && (merged.keep_of_topic > 0 || merged.keep_of_member > 0) {
            let text = "keep_unacked is set, but compaction would remove unfinished jobs; set keep_of_topic and keep_of_member to 0";
            return Err(Error::new(Code::Invalid, text));
        }
        Ok(merged)
    }

    /// The options of a log that differ from the defaults.
    #[doc(hidden)]
    pub fn log_options(&self) -> Vec<(String, String)> {
        let defaults = Config::new();
        let value = |config: &Config, key: &str| (ACCESS[row(key).expect("it is an option")].get)(config);
        let set = LOG_OPTIONS.iter().filter(|key| value(self, key) != value(&defaults, key));
        set.map(|&key| (key.into(), value(self, key))).collect()
    }

    /// An option of a log that is set here, and has another value in `recorded`. Returns that value.
    #[doc(hidden)]
    pub fn conflict_with_log(&self, recorded: &Config) -> Option<(&'static str, String)> {
        let defaults = Config::new();
        LOG_OPTIONS.iter().find_map(|&key| {
            let row = row(key).expect("it is an option");
            let [own, default, recorded] = [self, &defaults, recorded].map(ACCESS[row].get);
            ((self.explicit[row] || own != default) && own != recorded).then_some((key, recorded))
        })
    }

    /// The members that the option `stores` lists.
    #[doc(hidden)]
    pub fn store_names(&self) -> impl Iterator<Item = NodeName> + '_ {
        text::names(&self.stores).filter_map(|name| NodeName::new(name).ok())
    }

    /// Like [`Config::for_log`], for a cache.
    #[doc(hidden)]
    pub fn for_cache(&self, own: Option<&Config>) -> Result<Config> {
        self.merge(own, &["cache_bytes", "cache_copies"])
    }

    fn merge(&self, own: Option<&Config>, keys: &[&str]) -> Result<Config> {
        let mut merged = Config::new();
        for key in keys {
            let row = row(key).expect("it is an option");
            let (get, set) = (ACCESS[row].get, ACCESS[row].set);
            let source = own.filter(|own| own.explicit[row] || get(own) != get(&merged)).unwrap_or(self);
            set(&mut merged, &get(source))?;
        }
        Ok(merged)
    }

    /// Applies one line of a file. There may be any number of seeds, keys and metadata.
    #[doc(hidden)]
    pub fn load_value(&mut self, key: &str, value: &str) -> Result<()> {
        match &*line::known(key, |key| matches!(key, "seed" | "seeds" | "key" | "keys")) {
            "seed" | "seeds" => {
                let are_seeds = |all: &Vec<&str>| all.iter().all(|seed| Seed::parse(seed).is_ok());
                let plain = Vec::from_iter(seed::listed(value));
                // One pair of quotes may enclose several seeds.
                let quoted = || Some(Vec::from_iter(list::items(value)?.into_iter().flat_map(seed::listed)));
                match if are_seeds(&plain) { None } else { quoted().filter(are_seeds) } {
                    None if plain.is_empty() && key.to_ascii_lowercase().ends_with("seed") => self.add_seed(value),
                    seeds => seeds.unwrap_or(plain).into_iter().try_for_each(|seed| self.add_seed(seed)),
                }
            }
            "key" | "keys" => match list::items(value).filter(|keys| !keys.is_empty()) {
                Some(keys) => keys.into_iter().try_for_each(|key| self.add_key_text(key)),
                None => self.add_key_text(value),
            },
            _ => match key.split_once('.').filter(|(meta, _)| meta.eq_ignore_ascii_case("meta")) {
                Some((_, key)) => self.set_meta(key, Some(value.as_bytes())),
                None if key.eq_ignore_ascii_case("quorum")
                    && matches!(value, "3" | "5" | "7")
                    && self.name != value =>
                {
                    Err(Error::new(
                        Code::Invalid,
                        "quorum: expected the voters' names, such as a, b, c, not their number",
                    ))
                }
                None => self.assign(key, value),
            },
        }
    }
}

impl fmt::Debug for Config {
    /// Shows how many keys there are, but not the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Config");
        for (desc, access) in DESCS.iter().zip(ACCESS) {
            out.field(desc.key, &format_args!("{}", (access.get)(self)));
        }
        let meta: Vec<(&str, usize)> = self.meta.iter().map(|(key, value)| (&**key, value.len())).collect();
        let seeds: Vec<String> = self.seeds.iter().map(|seed| redact(seed)).collect();
        out.field("seeds", &seeds).field("keys", &self.keys.len()).field("meta", &meta).finish()
    }
}

/// Splits a seed or contact address into host and port, removing IPv6 brackets. A bare port (`:7000` or `7000`) means this
/// machine. Fails with `E_ADDRESS` if it is malformed.
pub fn contact(address: &str) -> Result<(&str, u16)> {
    let usual = "host or host:port, such as node1.example:18946, 10.0.0.7 or [fd00::7]:18946, or :18946 for this machine; \
                 or srv+_name._proto.domain, mdns+name, file:PATH or exec:COMMAND";
    address::contact(address).ok_or_else(|| malformed(address, usual))
}

/// Splits [`Config::bind`] into host and port. `E_ADDRESS` if the address is malformed.
pub fn host_port(address: &str) -> Result<(&str, u16)> {
    address::listen(address).ok_or_else(|| malformed(address, "host:port"))
}

fn malformed(address: &str, usual: &str) -> Error {
    Error::new(Code::Address, format!("address {:?}: expected {}", redact(address), address::expected(address, usual)))
}

/// Checks that a metadata key is 1 to 255 bytes, without control characters or `=`, the separator in tags.
pub fn check_meta_key(key: &str) -> Result<()> {
    if is_meta_key(key) {
        return Ok(());
    }
    let text = format!("metadata key {key:?}: expected 1 to {META_KEY_MAX} bytes without '=' or control characters");
    Err(Error::new(Code::Invalid, text))
}

/// 1 to `META_KEY_MAX` bytes without '=' and control characters, so that tags and C strings can name the key.
pub fn is_meta_key(key: &str) -> bool {
    (1..=META_KEY_MAX).contains(&key.len()) && !key.chars().any(|c| c.is_control() || c == '=')
}

/// Whether [`Config::get`] returns metadata for this key.
#[doc(hidden)]
pub fn is_about_meta(key: &str) -> bool {
    key == "meta" || key.starts_with("meta.")
}

/// Parsers for other settings that share the options' syntax and error messages.
#[doc(hidden)]
pub mod values {
    use super::text::{Bool, Codec, Count, Size, Time, nearest};
    use crate::error::Result;
    use crate::time::Duration;
    use alloc::format;
    use alloc::string::String;

    pub use super::units::duration as parse_duration;

    pub fn flag(key: &str, text: &str) -> Result<bool> {
        Bool::read(key, text, None)
    }

    pub fn count(key: &str, text: &str) -> Result<usize> {
        Count::read(key, text, None)
    }

    pub fn size(key: &str, text: &str) -> Result<usize> {
        Size::read(key, text, None)
    }

    pub fn duration(key: &str, text: &str) -> Result<Duration> {
        Time::read(key, text, None)
    }

    /// An error suffix that suggests the closest word in `known`.
    pub fn hint<'a>(wrong: &str, known: impl Iterator<Item = &'a str>) -> String {
        nearest(wrong, known).map_or_else(String::new, |near| format!("; is {near:?} meant?"))
    }
}

/// Whether the seed is a placeholder that the node added itself.
fn is_from_node(seed: &str) -> bool {
    seed == SEED_FUNCTION || seed == REMEMBERED
}

fn is_loopback(bind: &str) -> bool {
    address::listen(bind).is_some_and(|(host, _)| {
        let address = host.split_once('%').map_or(host, |(address, _zone)| address);
        match address.parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback(),
            Err(_) => host == "localhost",
        }
    })
}

/// Common synonyms of option names, which edit distance would not find.
const OTHER_NAMES: &[(&str, &str)] = &[
    ("host", "bind"),
    ("port", "bind"),
    ("address", "bind"),
    ("listen", "bind"),
    ("hostname", "name"),
    ("node", "name"),
    ("id", "name"),
    ("label", "cluster"),
    ("peer", "seed"),
    ("peers", "seed"),
    ("join", "seed"),
    ("secret", "key"),
    ("secret_key", "key"),
    ("tags", "meta"),
];

const fn known_row(key: &str) -> usize {
    let mut row = 0;
    while !is_same(DESCS[row].key.as_bytes(), key.as_bytes()) {
        row += 1;
    }
    row
}

const fn is_same(one: &[u8], other: &[u8]) -> bool {
    match (one, other) {
        ([a, one @ ..], [b, other @ ..]) => *a == *b && is_same(one, other),
        _ => one.is_empty() && other.is_empty(),
    }
}

fn row(key: &str) -> Result<usize> {
    if let Some(row) = DESCS.iter().position(|desc| desc.key.eq_ignore_ascii_case(key)) {
        return Ok(row);
    }
    // Do not echo a word that does not look like an option name: it may be a misplaced secret.
    let plausible = key.len() <= 40 && key.bytes().all(|b| b.is_ascii_lowercase() || matches!(b, b'_' | b'-' | b'.'));
    let what = if plausible { format!("no option {key:?}") } else { "no such option".to_owned() };
    let word = key.to_ascii_lowercase().replace('-', "_");
    let meant = OTHER_NAMES.iter().find(|(other, _)| *other == word).map_or(&*word, |(_, name)| name);
    let hint = match meant {
        "seed" | "seeds" => "; seeds are added with add_seed, or with seed = host:port in a file".to_owned(),
        "key" | "keys" => "; keys are added with add_key, or with key = base64 in a file".to_owned(),
        "bind" => "; is \"bind\" meant? It takes both host and port: bind = 0.0.0.0:18946".to_owned(),
        _ if is_about_meta(meant) => "; set metadata with set_meta, or with meta.KEY = text in a file".to_owned(),
        _ => match text::nearest(meant, DESCS.iter().map(|desc| desc.key)) {
            Some(near) => format!("; is {near:?} meant?"),
            None => String::new(),
        },
    };
    Err(Error::new(Code::NotFound, what + &hint))
}

fn unchanged(mut e: Error) -> Error {
    if !e.text.ends_with("nothing changed") {
        e.text += "; nothing changed";
    }
    e
}

#[cfg(test)]
mod tests;
