//! Names and numbers that identify members and their runs. Each has its own type, so that no call can mix them up.

use core::fmt;
use core::num::NonZeroU64;
use core::ops::Deref;

use ecow::EcoString;

use crate::error::{Code, Error};

/// Larger counters from peers are refused. No real counter gets that far, and there is always room to add one.
pub const COUNTER_MAX: u64 = 1 << 62;

/// The highest epoch that a wall clock can give, in the year 2248.
const CLOCK_MAX: u64 = 1 << 43;

/// How far one message of a peer can move a counter that its owner raises by one at a time. No honest member raises a
/// counter that far. Using up the whole range would take more messages than can be sent.
const LEAP_MAX: u64 = 1 << 16;

/// How many changes of a member's metadata another member may have missed.
const CHANGES_MAX: u64 = 1 << 32;

/// Longest node name, in bytes.
pub const NAME_MAX: usize = 255;

/// A member's name: 1 to 255 bytes of UTF-8 without control characters. Unique in a cluster.
///
/// Takes 16 bytes. They hold a name of up to 15 bytes. Copies of a longer name share its text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(EcoString);

impl NodeName {
    /// `E_INVALID` if the name is empty or too long, or has control characters.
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

    pub fn as_str(&self) -> &str {
        &self.0
    }

    #[doc(hidden)]
    pub fn is_valid(name: &str) -> bool {
        // Most names are ASCII, and every record has one, so the bytes are checked before the characters. The loop
        // never stops early, which lets the compiler check eight bytes or more at a time.
        let plain = name.bytes().fold(true, |plain, b| plain & (0x20..0x7f).contains(&b));
        (1..=NAME_MAX).contains(&name.len()) && (plain || !name.chars().any(char::is_control))
    }
}

impl Deref for NodeName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// `"a" == member.name`. The other order would be a break: programs that compare a list of names with `[]` would not compile any more,
/// because the type of the empty list would be open.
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

/// Orders the runs of one name. It is the wall clock in milliseconds when the run began, or one more than the epoch of
/// a dead run that was ahead of that clock. A higher epoch always wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch of a run that begins `wall` milliseconds after 1970. A clock that is centuries ahead counts as one in
    /// 2248.
    pub fn at(wall: u64) -> Epoch {
        Epoch(wall.min(CLOCK_MAX))
    }

    pub fn next(self) -> Epoch {
        Epoch((self.0 + 1).min(COUNTER_MAX))
    }

    /// No limit applies, whatever the epoch is so far.
    pub fn is_credible(self) -> bool {
        self.0 <= CLOCK_MAX
    }

    /// Limits the epoch that a peer claims, where `known` is the epoch so far. Above the result there is always a
    /// higher epoch that other members accept as well.
    pub fn credible(self, known: Epoch) -> Epoch {
        self.min(Epoch(CLOCK_MAX.max(known.0 + LEAP_MAX)))
    }
}

/// SWIM §4.2: only the member itself raises it, to refute a suspicion. It counts within one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

impl Incarnation {
    pub fn next(self) -> Incarnation {
        Incarnation((self.0 + 1).min(COUNTER_MAX))
    }

    /// No limit applies, whatever the incarnation is so far.
    pub fn is_credible(self) -> bool {
        self.0 <= LEAP_MAX
    }

    /// Limits the incarnation of an accusation, where `known` is the incarnation so far.
    pub fn credible(self, known: Incarnation) -> Incarnation {
        self.min(Incarnation(known.0 + LEAP_MAX))
    }

    /// The same limit for a message that the member is alive. It is higher, so that the member can refute every
    /// accepted accusation.
    pub fn credible_alive(self, known: Incarnation) -> Incarnation {
        self.min(Incarnation(known.0 + 2 * LEAP_MAX))
    }
}

/// The version of one member's metadata: how often it changed in this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Version(pub u64);

impl Version {
    pub fn next(self) -> Version {
        Version((self.0 + 1).min(COUNTER_MAX))
    }

    /// No limit applies, whatever the version is so far.
    pub fn is_credible(self) -> bool {
        self.0 <= CHANGES_MAX
    }

    /// Limits the version that a peer claims, where `known` is the version so far.
    pub fn credible(self, known: Version) -> Version {
        self.min(Version(known.0 + CHANGES_MAX))
    }
}

/// Identifies one run of a member. It is drawn at random when the run begins. Sealed packets, rumors and digests refer
/// to members by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId(NonZeroU64);

impl RunId {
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

/// A place in the member table. The generation distinguishes the members that use the same slot one after the other.
///
/// 16 bits suffice for it, because no `Peer` is kept while 65,536 others use its slot. Rumors, suspicions and probes
/// end with their member. If a dead member's record is mistaken for another's, that costs one unneeded packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub(crate) slot: u32,
    pub(crate) generation: u16,
}
