//! All options in one table (`options.rs`), and the rules for a valid configuration.
//!
//! An option has a string key for files and other languages, and a typed field for Rust. Values are text with their
//! unit (`200ms`, `64KiB`). Each value is checked when it is set, and [`Config::validate`] checks them together. The
//! engine relies on that and checks nothing again. `docs/reference/configuration.md` is made from the same rows.

#[doc(hidden)]
pub mod address;
mod builder;
mod file;
#[doc(hidden)]
pub mod line;
mod options;
#[doc(hidden)]
pub mod proxy;
mod resources;
mod seed;
mod text;
#[doc(hidden)]
pub mod websocket;

pub use builder::ConfigBuilder;
pub use file::decode;
#[cfg(feature = "std")]
pub use file::{exposure, in_file, read};
pub use options::Config;
pub use seed::Seed;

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
use line::Habits;
use options::{ACCESS, DESCS};
use zeroize::Zeroize;

/// The default port of `bind`, and the port of seeds that name none.
pub const DEFAULT_PORT: u16 = 18946;

/// Stands among the seeds for a function of the application that lists seeds: see `Node::on_seeds`.
#[doc(hidden)]
pub const SEED_FUNCTION: &str = "seeds()";

/// Stands among the seeds for the members in the file of `remember`.
#[doc(hidden)]
pub const REMEMBERED: &str = "remembered members";

/// Longest key of metadata, in bytes.
pub const META_KEY_MAX: usize = 255;

/// How many keys the metadata of one member may have.
pub const META_KEYS_MAX: usize = 1024;

/// With an identity the records of members have up to 230 bytes more.
const IDENTITY_DATAGRAM: usize = 900;

const _: () = assert!(DESCS.len() <= 128, "Config::explicit has a bit for each row");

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
    /// The accepted values, for people.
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

    /// The same with an option `resources`.
    pub fn default_with(&self, profile: Profile, resources: Resources) -> &'static str {
        resources::value(resources, self.key).unwrap_or_else(|| self.default(profile))
    }
}

/// The notation of a value.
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
    /// `200ms`, `1.5s`, `2m`, `1h`; also `us` and `ns`. A plain number is refused, except `0`.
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
    /// A column of defaults.
    Profile {
        /// One data centre: round trips of a few milliseconds.
        Lan = "lan",
        /// Members far apart: round trips up to a second, and packet loss.
        Wan = "wan",
        /// One machine: tests, worker processes.
        Local = "local"
    } expected "lan, wan or local; resources = high or low is for much data, or for small devices"
    /// What a node may use. It changes some of the profile's defaults.
    Resources {
        Normal = "normal",
        /// For much data: more may be on its way and wait, and that takes more memory.
        High = "high",
        /// For small devices: little memory, and few packets while nothing happens. Deaths are found later.
        Low = "low"
    } expected "normal, high or low"
    /// The protocols that data is sent by.
    Transport {
        Both = "both",
        Tcp = "tcp"
    } expected "both or tcp"
    /// What command-line tools may do through a node.
    Tools {
        All = "all",
        /// They may look, and change nothing.
        Read = "read",
        None = "none"
    } expected "all, read or none"
    /// How a node with a key treats packets in clear.
    Plaintext {
        /// It refuses them.
        Refused = "refused",
        /// It accepts them, but sends none.
        Opened = "opened",
        /// It sends and accepts them. It accepts sealed packets as well.
        Sent = "sent"
    } expected "refused, opened or sent"
    /// The thread that runs handlers: one of the runtime, or the one that dispatches.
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
    /// How members pass on broadcasts.
    Broadcast {
        /// Along a tree that the members build.
        Tree = "tree",
        /// To some random members, a few times.
        Rumor = "rumor"
    } expected "tree or rumor"
    /// How failed members are detected.
    Detector {
        /// Members probe one another.
        Swim = "swim",
        /// Members send heartbeats. A member is suspected if its silence is unusually long for the intervals so far.
        Phi = "phi"
    } expected "swim or phi"
    /// The order in which members are probed.
    ProbeOrder {
        Permutation = "permutation",
        /// SWIM §4.3.
        Robin = "robin"
    } expected "permutation or robin"
    /// Which members gossip goes to.
    GossipOrder {
        /// Random ones.
        Any = "any",
        /// One after the other.
        Robin = "robin",
        /// Those that have waited for the longest time.
        Oldest = "oldest",
        /// Mostly those that answer well. Each of the others gets its turn as well.
        Reliable = "reliable"
    } expected "any, robin, oldest or reliable"
    /// The assumed distribution of the intervals between heartbeats.
    PhiModel {
        /// For heartbeats that arrive directly, at regular times.
        Normal = "normal",
        /// For heartbeats that other members pass on, at random times.
        Exponential = "exponential"
    } expected "normal or exponential"
}

/// A factor in thousandths. Floating point is not used, because it differs between machines.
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

/// The most voters that `quorum` can name. More of them take longer to agree, and nine survive the death of four.
/// Chosen.
pub const SEATS_MAX: usize = 9;

impl Config {
    /// The members that `quorum` names.
    pub(crate) fn seats(&self) -> impl Iterator<Item = NodeName> + '_ {
        // A field that was written directly may have anything.
        text::names(&self.quorum).filter_map(|name| NodeName::new(name).ok()).take(SEATS_MAX)
    }

    /// The name server for service records. `None`: the system names it.
    #[cfg(feature = "discovery")]
    #[doc(hidden)]
    pub fn name_server(&self) -> Option<core::net::SocketAddr> {
        text::name_server(&self.dns_server)
    }

    /// Moves the keys to memory that core dumps leave out. Their fingerprints take their places: so it is still known how many
    /// there are, and whether another configuration has the same.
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

    /// Sets one option from text. `E_NOT_FOUND`: the key is unknown. `E_INVALID`, or `E_ADDRESS` for an address: the
    /// value is malformed or out of bounds. After an error nothing has changed.
    ///
    /// A new `profile`, or `resources`, changes all options that still have the defaults of the old one and were never set.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.assign(key, value).map_err(unchanged)
    }

    /// The option's value, as text that `set` accepts. `E_NOT_FOUND` for an unknown key.
    ///
    /// Some values besides the options can be read as well: `seeds` gives the addresses and `meta` the keys of the
    /// metadata, both joined by `, `, and `meta.KEY` gives one value (`E_INVALID` if it is not UTF-8). Cluster keys are
    /// never shown.
    pub fn get(&self, key: &str) -> Result<String> {
        match key {
            "seeds" => return Ok(self.seeds.join(", ")),
            "meta" => return Ok(self.meta.iter().map(|(key, _)| &**key).collect::<Vec<_>>().join(", ")),
            _ => {}
        }
        let Some(wanted) = key.strip_prefix("meta.") else { return Ok((ACCESS[row(key)?].get)(self)) };
        let Some((_, value)) = self.meta.iter().find(|(key, _)| key == wanted) else {
            return Err(Error::new(Code::NotFound, format!("there is no metadata {wanted:?}")));
        };
        let text = core::str::from_utf8(value).map(ToOwned::to_owned);
        text.map_err(|_| Error::new(Code::Invalid, format!("{key} has {} bytes that are not UTF-8", value.len())))
    }

    /// A copy with one changed option, for a running node. `E_STATE` if the option is not live, otherwise the errors of
    /// [`Config::set`] and [`Config::validate`]. `self` never changes.
    pub fn set_live(&self, key: &str, value: &str) -> Result<Config> {
        if !DESCS[row(key).map_err(unchanged)?].live {
            let text = format!("{key} cannot change while the node runs: set it before the start; nothing changed");
            return Err(Error::new(Code::State, text));
        }
        let mut changed = self.clone();
        changed.set(key, value)?;
        changed.validate().map_err(unchanged)?;
        Ok(changed)
    }

    /// Applies a whole new configuration to a running node. Returns a copy of `self` with the live options, the seeds,
    /// the keys and the metadata of `new`, and the names of the other options that differ and need a restart. Both are
    /// validated. `self` never changes.
    pub fn reload(&self, new: &Config) -> Result<(Config, Vec<&'static str>)> {
        new.validate().map_err(unchanged)?;
        let mut changed = self.clone();
        let mut later = Vec::new();
        for (row, (desc, access)) in DESCS.iter().zip(ACCESS).enumerate() {
            let value = (access.get)(new);
            if desc.live {
                (access.set)(&mut changed, &value)?;
                changed.explicit = changed.explicit & !(1 << row) | new.explicit & 1 << row;
            } else if value != (access.get)(self) {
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

    /// Reads the text of a configuration file, with one `key = value` in each line. A `#` begins a comment at the start
    /// of a line and after a blank. A value in quotes is taken as it is. Besides the options there may be any number of
    /// `seed = host[:port]`, `key = base64 or hex` and `meta.KEY = text`.
    ///
    /// Errors name the line. After an error nothing has changed. [`Config::load_file`] reads a file.
    pub fn load(&mut self, text: &str) -> Result<()> {
        let mut loaded = self.clone();
        let habits = Habits::of(text);
        for (number, line) in line::lines(text).enumerate() {
            let set = |assignment| match assignment {
                Some((key, value)) => loaded.load_value(key, value),
                None => Ok(()),
            };
            habits.assignment(line).and_then(set).map_err(|mut e| {
                e.text = format!("line {}: {}", number + 1, e.text);
                unchanged(e)
            })?;
        }
        *self = loaded;
        Ok(())
    }

    /// Adds a member to contact first, `host[:port]`, or a way to find members: `srv+_name._proto.domain`, `mdns+name`,
    /// `file:PATH` or `exec:COMMAND` (docs/operations/network.md). The node looks for the addresses later, at each attempt. `E_ADDRESS` if it is
    /// malformed.
    pub fn add_seed(&mut self, address: &str) -> Result<()> {
        Seed::parse(address).map_err(unchanged)?;
        if !self.seeds.iter().any(|seed| seed == address) {
            self.seeds.push(address.to_owned());
        }
        Ok(())
    }

    /// Adds a key of 32 bytes. The first key seals packets, and all keys open them. A key that was added before keeps
    /// its place. `E_INVALID` for another length.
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
        self.add_key(&key)
    }

    /// Sets a key of this node's metadata, or removes it. `E_INVALID` if [`check_meta_key`] refuses the key.
    /// [`Config::validate`] checks the total size.
    pub fn set_meta(&mut self, key: &str, value: Option<&[u8]>) -> Result<()> {
        check_meta_key(key).map_err(unchanged)?;
        self.meta.retain(|(k, _)| k != key);
        if let Some(value) = value {
            self.meta.push((key.to_owned(), value.to_owned()));
        }
        Ok(())
    }

    /// Checks whether a node can run with this configuration: every option is within its bounds, the options fit
    /// together, addresses are well-formed, and there are keys where they are needed. The error names what to change:
    /// `E_INVALID`, `E_ADDRESS`, `E_TOO_BIG` (metadata) or `E_AUTH`.
    pub fn validate(&self) -> Result<()> {
        let mut copy = Config::new();
        for row in ACCESS {
            (row.set)(&mut copy, &(row.get)(self))?;
        }

        self.at_most("probe_timeout_min", self.probe_timeout_min <= self.probe_timeout, "probe_timeout")?;
        if self.probe_timeout >= self.probe_interval {
            // Otherwise the direct probe would end with the period, and no member would ever be asked for an indirect
            // probe.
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
            let text = format!("{key} without identity: others would refuse this node; set identity = a file");
            return Err(Error::new(Code::Invalid, text));
        }
        if !self.identity.is_empty() && !self.is_sealed() {
            let text = "identity without a key, or with packets in clear: anybody could speak as any member; add a key";
            return Err(Error::new(Code::Auth, text));
        }
        let authority = &self.identity_authority;
        if !authority.is_empty() && (authority.len() != 64 || !authority.bytes().all(|b| b.is_ascii_hexdigit())) {
            let text = format!("identity_authority = {authority:?}: expected a public key of 64 hexadecimal digits");
            return Err(Error::new(Code::Invalid, text));
        }
        if !self.identity.is_empty() && self.max_datagram < IDENTITY_DATAGRAM {
            let text =
                format!("max_datagram = {}: expected at least {IDENTITY_DATAGRAM} with an identity", self.max_datagram);
            return Err(Error::new(Code::Invalid, text));
        }

        if !self.window.is_zero() {
            let text = format!("window = {}: expected 0, because only a counter has a window", self.get("window")?);
            return Err(Error::new(Code::Invalid, text));
        }

        self.check_proxy()?;
        for seed in self.seeds.iter().filter(|seed| !is_from_node(seed)) {
            Seed::parse(seed)?;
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
        if !self.is_sealed() && !self.insecure_plaintext && !is_loopback(&self.bind) {
            let why = match self.keys.is_empty() {
                true => "there is no key: add one (32 random bytes, the same at all members)".to_owned(),
                false => format!("plaintext = {}: set it to refused", self.get("plaintext")?),
            };
            let text = format!(
                "bind = {:?} can be reached from outside and {why}, or bind to 127.0.0.1, or set insecure_plaintext = true",
                self.bind
            );
            return Err(Error::new(Code::Auth, text));
        }
        Ok(())
    }

    /// Whether this node accepts only packets that are sealed with a key.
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
        self.explicit |= 1 << row;
        if (self.profile, self.resources) != old {
            self.follow_profile(old);
        }
        Ok(())
    }

    /// A field that was written directly has no bit in `explicit`, but its value differs from the default.
    fn follow_profile(&mut self, (profile, resources): (Profile, Resources)) {
        for (row, (desc, access)) in DESCS.iter().zip(ACCESS).enumerate() {
            if self.explicit >> row & 1 == 0 && (access.get)(self) == desc.default_with(profile, resources) {
                let new = desc.default_with(self.profile, self.resources);
                (access.set)(self, new).expect("a test reads every default");
            }
        }
    }

    /// Applies one line of a file. There may be any number of seeds, keys and metadata.
    #[doc(hidden)]
    pub fn load_value(&mut self, key: &str, value: &str) -> Result<()> {
        match &*line::known(key, |key| matches!(key, "seed" | "seeds" | "key" | "keys")) {
            "seed" | "seeds" => {
                let mut seeds = seed::listed(value).peekable();
                match seeds.peek() {
                    None => self.add_seed(value),
                    Some(_) => seeds.try_for_each(|seed| self.add_seed(seed)),
                }
            }
            "key" | "keys" => self.add_key_text(value),
            _ => match key.split_once('.').filter(|(meta, _)| meta.eq_ignore_ascii_case("meta")) {
                Some((_, key)) => self.set_meta(key, Some(value.as_bytes())),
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
        out.field("seeds", &self.seeds).field("keys", &self.keys.len()).field("meta", &meta).finish()
    }
}

/// Splits the address of a seed, or of a member to join, into host and port: `host[:port]`, or a port on this machine
/// (`:7000` or `7000`). An IPv6 address loses its brackets. `E_ADDRESS` if the address is malformed.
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
    Error::new(Code::Address, format!("address {address:?}: expected {}", address::expected(address, usual)))
}

/// Keys of metadata have 1 to 255 bytes, no control characters, and no `=`, which separates key and value in a tag.
pub fn check_meta_key(key: &str) -> Result<()> {
    if is_meta_key(key) {
        return Ok(());
    }
    let text = format!("metadata key {key:?}: expected 1 to {META_KEY_MAX} bytes without '=' and control characters");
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

/// Parses values that are not options, with the same notation and the same error texts.
#[doc(hidden)]
pub mod values {
    use super::text::{Bool, Codec, Count, Size, Time, nearest};
    use crate::error::Result;
    use crate::time::Duration;
    use alloc::format;
    use alloc::string::String;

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

    /// The end of an error text about an unknown word: the nearest of the words in `known`.
    pub fn hint<'a>(wrong: &str, known: impl Iterator<Item = &'a str>) -> String {
        nearest(wrong, known).map_or_else(String::new, |near| format!("; is {near:?} meant?"))
    }
}

/// Whether the node has put this among the seeds. It does not belong to a configuration.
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

/// Words that people use for options with quite different names. The search for similar names would not find these.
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

fn row(key: &str) -> Result<usize> {
    if let Some(row) = DESCS.iter().position(|desc| desc.key.eq_ignore_ascii_case(key)) {
        return Ok(row);
    }
    // A word that does not look like an option's key is not repeated: it may be a secret in the wrong place.
    let plausible = key.len() <= 40 && key.bytes().all(|b| b.is_ascii_lowercase() || matches!(b, b'_' | b'-' | b'.'));
    let what = if plausible { format!("no option {key:?}") } else { "no such option".to_owned() };
    let word = key.to_ascii_lowercase().replace('-', "_");
    let meant = OTHER_NAMES.iter().find(|(other, _)| *other == word).map_or(&*word, |(_, name)| name);
    let hint = match meant {
        "seed" | "seeds" => "; seeds are added, not set: by add_seed, or by seed = host:port in a file".to_owned(),
        "key" | "keys" => "; keys are added, not set: by add_key, or by key = base64 in a file".to_owned(),
        "bind" => "; is \"bind\" meant? It takes both: bind = 0.0.0.0:18946".to_owned(),
        _ if is_about_meta(meant) => "; metadata is set by set_meta, or by meta.KEY = text in a file".to_owned(),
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
