//! The client protocol for locks and agreed keys, and the commands in the voters' log.
//!
//! A member sends a [`Request`] to any voter, which forwards it to the leader, and the [`Reply`] returns along the same
//! path. Both carry state rather than deltas, so loss and duplication are harmless.

mod codec;
mod lookup;
mod transaction;

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

pub use self::lookup::{Change, Commit, Contention, FEEDS_MAX, Found, Lookup};
use self::transaction::is_extended;
pub use self::transaction::{Compare, Condition, Expiry, Test, Write, size_of_write};
use super::SLOW_LINKS;
use crate::id::{COUNTER_MAX, NodeName, RunId};

/// The protocol version that introduced the first commands. A group uses only commands that its oldest voter
/// understands.
pub const FIRST_COMMANDS: u32 = 2;

/// The maximum size of a key, including its collection's name.
pub const KEY_MAX: usize = 1 << 10;

/// The protocol version that introduced [`Settings`], streamed snapshots, durable voters, conditions, expiry and
/// lookups.
pub const LARGE_STORE: u32 = 3;

/// The maximum total size of the keys and values in one write: a value of 256 KiB under the longest key.
pub const WRITE_MAX: usize = (256 << 10) + KEY_MAX;
pub const WRITE_MAX_V2: usize = 16 << 10;

/// The maximum length of any list in a message.
pub const LIST_MAX: usize = 1 << 10;

/// The maximum number of claims per session. In protocol 2 it is [`LIST_MAX`]. Not derived.
pub const CLAIMS_MAX: usize = 128 << 10;

/// The maximum number of prefixes that one client watches.
pub const WATCHES_MAX: usize = LIST_MAX;
/// The size of a watch's prefix for which a request has room.
pub const WATCHED_PREFIX_MAX: usize = 256;
pub const WATCHES_MAX_V2: usize = 32;

/// In [`Act::Release`]: the claim ends whether it holds or waits. Without [`Settings`], it matches no claim.
pub const ANY_FENCE: u64 = COUNTER_MAX;

/// A session that holds this key has delegated its claims to other processes, so it survives the exit of its own
/// process. The key is a semaphore with a permit for every session.
pub const DELEGATION_KEY: &[u8] = b"\0delegated";

/// A key, or a value.
pub type Bytes = Arc<[u8]>;

/// A client operation. Each has a unique number and is applied once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Requests a key. At most `permits` claims on a key are granted at a time; 1 makes it a lock.
    Claim {
        key: Bytes,
        permits: u32,
        /// Waiters are served by highest priority, then in arrival order.
        priority: u32,
        /// Whether to queue if the key is taken.
        waits: bool,
        /// The lock delay: how long the permit stays blocked if the session ends while the claim holds it.
        delay_ms: u64,
    },
    /// Ends a claim. `fence` identifies the grant, or is 0 while the claim waits.
    Release { claim: u64, fence: u64 },
    /// Transfers a grant to that member's claim.
    HandOver { claim: u64, fence: u64, to: NodeName },
    /// Changes several keys atomically, if all conditions hold.
    Write { conditions: Vec<Condition>, writes: Vec<Write> },
    /// Deletes the session's ephemeral values.
    DropEphemerals,
}

/// The result of an act. Snapshots store it, so only append variants, here and in [`Refusal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The claim holds its key, with this fencing token.
    Granted(u64),
    /// The claim waits.
    Waits,
    /// The key is held by others, and the claim does not wait.
    Taken,
    /// The claim was released or handed over.
    Ended,
    /// There is no such claim or grant any more.
    Lost,
    /// All keys were written. The last has this version, and the others the versions just below.
    Written(u64),
    /// A key has this version, and is not as expected. `at` counts the writes, then the conditions. Nothing was
    /// written.
    Changed { at: u32, version: u64 },
    /// Nothing was done.
    Refused(Refusal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The group's state is at its limit.
    Full,
    /// Existing claims on this key use a different number of permits.
    Permits,
    /// That member is not waiting for the key.
    NoCandidate,
    /// The group has just started, and grants nothing until an earlier group's leases have expired.
    Resting,
    /// A voter's protocol is too old for the act. Only the client itself gives this answer.
    Unsupported,
}

/// The options that all voters must apply alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The lease of new sessions.
    pub lease_ms: u32,
    pub max_keys: u64,
    pub max_bytes: u64,
    /// The size of the retained transactions.
    pub max_history: u64,
}

/// A run's session with the group. Its claims end with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Session {
    pub run: RunId,
    /// The group's counter from before the session began, which distinguishes the sessions of one run.
    pub ticket: u64,
}

/// A command in the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Begins a session.
    Open { session: Session, name: NodeName },
    /// `settled` acknowledges the answers to all acts below that number.
    Act { session: Session, number: u64, settled: u64, act: Act },
    /// Like `Act`, in a window of more unacknowledged answers.
    WideAct { session: Session, number: u64, settled: u64, act: Act },
    /// The session's lease has expired, or its process has exited.
    End { session: Session },
    /// Ends the session's claims up to the number `upto`, except for these.
    Keep { session: Session, upto: u64, claims: Vec<u64> },
    /// A new generation begins to grant claims.
    Resume,
    /// Raises the counter above a number that a client remembers from an earlier generation.
    Raise { above: u64 },
    /// Changes the settings. `None` returns to the limits of protocol 2 if the state fits them.
    Configure(Option<Settings>),
    /// Advances the replicated clock, in milliseconds.
    Tick { clock: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub client: RunId,
    /// The client's clock at send time, which the reply echoes.
    pub stamp: u64,
    /// The ticket of its session, or 0.
    pub session: u64,
    /// Opens that session, under the member's name.
    pub open: Option<NodeName>,
    /// The highest number that the client has seen, in any generation.
    pub remembers: u64,
    /// Acknowledges the answers to all acts below this number.
    pub settled: u64,
    /// The number of the client's latest act.
    pub upto: u64,
    /// All claims that the client wants to keep, or `None` unless this is a renewal.
    pub claims: Option<Vec<u64>>,
    /// The claims that the client still considers waiting.
    pub waiting: Vec<u64>,
    pub acts: Vec<(u64, Act)>,
    pub watches: Vec<Watch>,
    /// Protocol 2 ignores them.
    pub lookups: Vec<(u64, Lookup)>,
    /// `watches` has only those that have advanced. The leader knows the others from an earlier request.
    pub omits_watches: bool,
}

/// A watch on the keys under a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub prefix: Bytes,
    /// The client has all changes up to this version.
    pub version: u64,
    /// During a full resync, the version from which the client must be told of deletions.
    pub gone: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub client: RunId,
    /// The leader.
    pub leader: RunId,
    /// The request's stamp, once a majority has confirmed the leader after the request arrived. 0 for a pushed
    /// notification.
    pub stamp: u64,
    /// The ticket of the request's session, and whether that exists.
    pub session: u64,
    pub is_open: bool,
    /// The ticket for opening another session.
    pub ticket: u64,
    /// The session's lease, in milliseconds.
    pub lease: u32,
    pub generation: u32,
    /// The newest protocol whose commands all voters understand.
    pub commands: u32,
    pub answers: Vec<(u64, Answer)>,
    pub claims: Vec<(u64, Standing)>,
    pub news: Vec<News>,
    /// For error messages: a member that holds the key of each claim that was not granted. Protocol 2 ignores the
    /// fields from here on.
    pub blockers: Vec<(u64, NodeName)>,
    pub found: Vec<(u64, Found)>,
    /// The session owns values, so its client must keep renewing it.
    pub has_ephemerals: bool,
    /// The leader's log has acts of this session that await a majority, so the client need not repeat them.
    pub is_committing: bool,
}

impl Reply {
    /// Whether this is the empty notification with which a new leader introduces itself. Without an open session, it
    /// is an unconfirmed ticket.
    pub fn is_greeting(&self) -> bool {
        self.stamp == 0 && self.claims.is_empty() && self.news.is_empty() && self.found.is_empty()
    }
}

/// The state of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Waits,
    Holds(u64),
    Over,
}

/// The changes under a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    pub prefix: Bytes,
    /// These entries take a copy from version `from` to `upto`. If `from` is 0, no other keys exist.
    pub from: u64,
    pub upto: u64,
    /// For the next [`Watch`].
    pub gone: u64,
    pub entries: Vec<Entry>,
}

/// An agreed key as clients see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    #[serde(with = "super::whole")]
    pub key: Bytes,
    /// Increases with every change. A grant's version is its fencing token.
    pub version: u64,
    /// The member that wrote the value, and the value.
    #[serde(with = "super::whole::written")]
    pub value: Option<(NodeName, Bytes)>,
    /// The value was written in an earlier generation, whose later writes may be lost.
    pub is_old: bool,
    /// The members that hold the key, and their fencing tokens.
    pub holders: Vec<(NodeName, u64)>,
}

impl Entry {
    /// Whether the key has neither a value nor holders.
    pub fn is_gone(&self) -> bool {
        self.value.is_none() && self.holders.is_empty()
    }

    /// An upper bound of its encoded size.
    pub fn weight(&self) -> usize {
        let value = self.value.as_ref().map_or(0, |(name, value)| name.len() + value.len());
        32 + self.key.len() + value + self.holders.iter().map(|(name, _)| 16 + name.len()).sum::<usize>()
    }
}

impl Act {
    /// Its approximate memory use, which exceeds its encoded size.
    pub fn weight(&self) -> usize {
        64 + match self {
            Act::Claim { key, .. } => key.len(),
            Act::Release { .. } | Act::DropEphemerals => 0,
            Act::HandOver { to, .. } => to.len(),
            Act::Write { conditions, writes } => {
                64 * (conditions.len() + writes.len()) + size_of_write(conditions, writes)
            }
        }
    }

    /// The first protocol whose voters understand it.
    pub fn version(&self) -> u32 {
        match self {
            Act::Write { conditions, writes }
                if is_extended(conditions, writes) || size_of_write(&[], writes) > WRITE_MAX_V2 =>
            {
                LARGE_STORE
            }
            Act::Claim { delay_ms: 1.., .. } | Act::DropEphemerals => LARGE_STORE,
            Act::Claim { .. } | Act::Release { .. } | Act::HandOver { .. } | Act::Write { .. } => FIRST_COMMANDS,
        }
    }
}

impl Command {
    /// The first protocol whose voters understand it.
    pub fn version(&self) -> u32 {
        match self {
            Command::Act { act, .. } => act.version(),
            Command::WideAct { .. } => SLOW_LINKS,
            Command::Configure(_) | Command::Tick { .. } => LARGE_STORE,
            Command::Open { .. }
            | Command::End { .. }
            | Command::Keep { .. }
            | Command::Resume
            | Command::Raise { .. } => FIRST_COMMANDS,
        }
    }
}
