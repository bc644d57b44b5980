//! Identifiers of members and their runs. Each has its own type, so that they cannot be confused.

mod replica;

use core::fmt;
use core::num::NonZeroU64;
use core::ops::Deref;

use ecow::EcoString;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub use self::replica::{CollectionId, Writer};
use crate::error::{Code, Error};

/// The largest counter accepted from a peer. No real counter gets this far, and incrementing it cannot overflow.
pub const COUNTER_MAX: u64 = 1 << 62;

/// The highest epoch that a wall clock can yield, in the year 2248.
const CLOCK_MAX: u64 = 1 << 43;

/// How far one message can advance a counter that its owner increments by one. Honest members stay far below this, and
/// exhausting the range would take infeasibly many messages.
const LEAP_MAX: u64 = 1 << 16;

/// The maximum number of a member's metadata changes that another member can have missed.
const CHANGES_MAX: u64 = 1 << 32;

/// Longest node name, in bytes.
pub const NAME_MAX: usize = 255;

/// A member's name, unique in its cluster: 1 to 255 bytes of UTF-8 without control characters.
///
/// Names of up to 15 bytes are stored inline in its 16 bytes. Clones of a longer name share one allocation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(EcoString);

impl NodeName {
    /// Validates a name. Returns `E_INVALID` if it is empty, too long, or contains control characters.
    pub fn new(name: &str) -> Result<NodeName, Error> {
        if Self::is_valid(name) {
            Ok(NodeName(name.into()))
        } else {
            Err(Error::new(
                Code::Invalid,
                alloc::format!("node name {name:?}: expected 1 to {NAME_MAX} bytes without control characters"),
            ))
        }
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether [`NodeName::new`] accepts `name`.
    #[doc(hidden)]
    pub fn is_valid(name: &str) -> bool {
        // Most names are ASCII, and every record has one, so the bytes are checked before the characters. The loop
        // never stops early, which lets the compiler check eight bytes or more at a time.
        let plain = name.bytes().fold(true, |plain, b| plain & (0x20..0x7f).contains(&b));
        (1..=NAME_MAX).contains(&name.len()) && (plain || !name.chars().any(char::is_control))
    }
}

impl Serialize for NodeName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for NodeName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NodeName, D::Error> {
        struct Name;
        impl de::Visitor<'_> for Name {
            type Value = NodeName;

            fn expecting(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.write_str("a node name")
            }

            fn visit_str<E: de::Error>(self, name: &str) -> Result<NodeName, E> {
                NodeName::new(name).map_err(|error| E::custom(error.text))
            }
        }
        deserializer.deserialize_str(Name)
    }
}

impl Deref for NodeName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// Allows `"a" == member.name`. The reverse impl would be a breaking change: comparing a list of names with `[]` would
/// no longer infer a type.
impl PartialEq<NodeName> for str {
    fn eq(&self, other: &NodeName) -> bool {
        *self == **other
    }
}

impl PartialEq<NodeName> for &str {
    fn eq(&self, other: &NodeName) -> bool {
        **self == **other
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Orders the runs (process lifetimes) of one member name; the higher epoch always wins. It is the run's start in Unix
/// milliseconds, or one more than the epoch of a dead run whose clock was ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    /// Returns the epoch of a run that starts at `wall` Unix milliseconds, clamped to the year 2248.
    pub fn at(wall: u64) -> Epoch {
        Epoch(wall.min(CLOCK_MAX))
    }

    pub fn next(self) -> Epoch {
        Epoch((self.0 + 1).min(COUNTER_MAX))
    }

    /// Returns whether this epoch is plausible regardless of the known one.
    pub fn is_credible(self) -> bool {
        self.0 <= CLOCK_MAX
    }

    /// Clamps an epoch claimed by a peer, given the `known` one, so that other members still accept a higher epoch.
    pub fn credible(self, known: Epoch) -> Epoch {
        self.min(Epoch(CLOCK_MAX.max(known.0 + LEAP_MAX)))
    }
}

/// SWIM's incarnation number (§4.2), scoped to one run. Only the member itself increments it, to refute a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

impl Incarnation {
    pub fn next(self) -> Incarnation {
        Incarnation((self.0 + 1).min(COUNTER_MAX))
    }

    /// Returns whether this incarnation is plausible regardless of the known one.
    pub fn is_credible(self) -> bool {
        self.0 <= LEAP_MAX
    }

    /// Clamps the incarnation of an accusation, given the `known` one.
    pub fn credible(self, known: Incarnation) -> Incarnation {
        self.min(Incarnation(known.0 + LEAP_MAX))
    }

    /// Clamps the incarnation of an alive message. This limit is higher, so that a member can refute every accepted
    /// accusation.
    pub fn credible_alive(self, known: Incarnation) -> Incarnation {
        self.min(Incarnation(known.0 + 2 * LEAP_MAX))
    }
}

/// The version of a member's metadata: the number of changes in this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Version(pub u64);

impl Version {
    pub fn next(self) -> Version {
        Version((self.0 + 1).min(COUNTER_MAX))
    }

    /// Returns whether this version is plausible regardless of the known one.
    pub fn is_credible(self) -> bool {
        self.0 <= CHANGES_MAX
    }

    /// Clamps a version claimed by a peer, given the `known` one.
    pub fn credible(self, known: Version) -> Version {
        self.min(Version(known.0 + CHANGES_MAX))
    }
}

/// The random ID of one run (process lifetime) of a member. Packets, rumors and digests refer to members by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RunId(NonZeroU64);

impl RunId {
    /// Returns `None` for 0, which is not a valid run ID.
    pub fn new(id: u64) -> Option<RunId> {
        NonZeroU64::new(id).map(RunId)
    }

    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Debug for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:016x}", self.0)
    }
}

/// A generational index into the member table. The generation distinguishes successive members in the same slot.
///
/// 16 bits are enough, because no `Peer` outlives 65,536 reuses of its slot: rumors, suspicions and probes end with
/// their member. Mistaking a dead member's record for another's costs one needless packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub slot: u32,
    pub generation: u16,
}
