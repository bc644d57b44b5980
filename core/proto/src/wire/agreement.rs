//! The client protocol for locks and agreed keys, and the commands in the voters' log.
//!
//! A member sends a [`Request`] to any voter, which forwards it to the leader, and the [`Reply`] returns along the same
//! path. Both carry state rather than deltas, so loss and duplication are harmless.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::cursor::{Malformed, Read, Reader, Writer};
use crate::id::{COUNTER_MAX, NodeName, RunId};

/// The protocol version that introduced the first commands. A group uses only commands that its oldest voter
/// understands.
pub const FIRST_COMMANDS: u32 = 2;

/// The maximum size of a key, including its collection's name.
pub const KEY_MAX: usize = 1 << 10;

/// The protocol version that introduced [`Settings`], streamed snapshots and durable voters.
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
pub const WATCHES_MAX_V2: usize = 32;

/// In [`Act::Release`]: the claim ends whether it holds or waits. Without [`Settings`], it matches no claim.
pub const ANY_FENCE: u64 = COUNTER_MAX;

const CONFIGURE: u8 = 7;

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
    },
    /// Ends a claim. `fence` identifies the grant, or is 0 while the claim waits.
    Release { claim: u64, fence: u64 },
    /// Transfers a grant to that member's claim.
    HandOver { claim: u64, fence: u64, to: NodeName },
    /// Changes several keys atomically.
    Write { writes: Vec<Write> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub key: Bytes,
    /// Compare-and-swap: the version that the key must have. 0 requires that it has neither a value nor claims.
    pub expected: Option<u64>,
    /// `None` deletes.
    pub value: Option<Bytes>,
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
    /// The key at index `at` has this version instead of the expected one. Nothing was written.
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
}

/// A watch on the keys under a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub prefix: Bytes,
    /// The client has all changes up to this version.
    pub version: u64,
    /// During a full resync, the version from which on the client must be told of deletions.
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
    /// For error messages: a member that holds the key of each claim that was not granted. Protocol 2 ignores it.
    pub blockers: Vec<(u64, NodeName)>,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: Bytes,
    /// Increases with every change. A grant's version is its fencing token.
    pub version: u64,
    /// The member that wrote the value, and the value.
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

impl Write {
    /// The bytes of its key and value.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }
}

impl Act {
    /// Roughly the memory that it takes, and more than its encoding.
    pub fn weight(&self) -> usize {
        64 + match self {
            Act::Claim { key, .. } => key.len(),
            Act::Release { .. } => 0,
            Act::HandOver { to, .. } => to.len(),
            Act::Write { writes } => writes.iter().map(|write| 64 + write.size()).sum(),
        }
    }

    /// The first protocol whose voters understand it.
    pub fn version(&self) -> u32 {
        match self {
            Act::Write { writes } if writes.iter().map(Write::size).sum::<usize>() > WRITE_MAX_V2 => LARGE_STORE,
            Act::Claim { .. } | Act::Release { .. } | Act::HandOver { .. } | Act::Write { .. } => FIRST_COMMANDS,
        }
    }
}

impl Command {
    /// The first protocol whose voters understand it.
    pub fn version(&self) -> u32 {
        match self {
            Command::Act { act, .. } => act.version(),
            Command::Configure(_) => LARGE_STORE,
            Command::Open { .. }
            | Command::End { .. }
            | Command::Keep { .. }
            | Command::Resume
            | Command::Raise { .. } => FIRST_COMMANDS,
        }
    }
}

// --- encoding ---

/// Writes a count, then each element with a length prefix, so that later versions can extend it.
fn write_list<T>(w: &mut Writer<'_>, list: &[T], write: impl Fn(&mut Writer<'_>, &T)) {
    w.varint(list.len() as u64);
    list.iter().for_each(|item| w.prefixed(|w| write(w, item)));
}

fn read_list<'a, T>(r: &mut Reader<'a>, read: impl Fn(&mut Reader<'a>) -> Read<T>) -> Read<Vec<T>> {
    let count = usize::try_from(r.varint()?).ok().filter(|&n| n <= LIST_MAX && n <= r.len()).ok_or(Malformed)?;
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        list.push(r.part(&read)?);
    }
    Ok(list)
}

fn write_numbers(w: &mut Writer<'_>, numbers: &[u64]) {
    w.varint(numbers.len() as u64);
    numbers.iter().for_each(|&n| w.varint(n));
}

fn read_numbers(r: &mut Reader<'_>) -> Read<Vec<u64>> {
    let count = usize::try_from(r.varint()?).ok().filter(|&n| n <= LIST_MAX && n <= r.len()).ok_or(Malformed)?;
    (0..count).map(|_| r.counter()).collect()
}

fn read_key(r: &mut Reader<'_>) -> Read<Bytes> {
    let key = r.bytes()?;
    if key.len() <= KEY_MAX { Ok(key.into()) } else { Err(Malformed) }
}

fn read_value(r: &mut Reader<'_>) -> Read<Bytes> {
    let value = r.bytes()?;
    if value.len() <= WRITE_MAX { Ok(value.into()) } else { Err(Malformed) }
}

fn read_name(r: &mut Reader<'_>) -> Read<NodeName> {
    NodeName::new(r.text()?).map_err(|_| Malformed)
}

/// Encodes `None` as 0 and a value as value + 1. An application may expect any version, so one too high to decode is
/// clamped to the maximum, which no key reaches either.
fn write_option(w: &mut Writer<'_>, value: Option<u64>) {
    w.varint(value.map_or(0, |value| value.saturating_add(1).min(COUNTER_MAX)));
}

fn read_option(r: &mut Reader<'_>) -> Read<Option<u64>> {
    Ok(r.counter()?.checked_sub(1))
}

impl Session {
    fn write(&self, w: &mut Writer<'_>) {
        w.run(self.run);
        w.varint(self.ticket);
    }

    fn read(r: &mut Reader<'_>) -> Read<Session> {
        Ok(Session { run: r.run()?, ticket: r.counter()? })
    }
}

impl Act {
    pub fn write(&self, w: &mut Writer<'_>) {
        match self {
            Act::Claim { key, permits, priority, waits } => {
                w.byte(1);
                w.bytes(key);
                w.varint((*permits).into());
                w.varint((*priority).into());
                w.byte((*waits).into());
            }
            Act::Release { claim, fence } => {
                w.byte(2);
                write_numbers(w, &[*claim, *fence]);
            }
            Act::HandOver { claim, fence, to } => {
                w.byte(3);
                write_numbers(w, &[*claim, *fence]);
                w.text(to);
            }
            Act::Write { writes } => {
                w.byte(4);
                write_list(w, writes, |w, write| {
                    w.bytes(&write.key);
                    write_option(w, write.expected);
                    w.byte(write.value.is_some().into());
                    write.value.iter().for_each(|value| w.bytes(value));
                });
            }
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Act> {
        let pair = |r: &mut Reader<'_>| read_numbers(r)?.try_into().map_err(|_| Malformed);
        Ok(match r.byte()? {
            1 => {
                let (key, permits, priority, waits) = (read_key(r)?, r.short()?, r.short()?, r.byte()? != 0);
                if permits == 0 {
                    return Err(Malformed);
                }
                Act::Claim { key, permits, priority, waits }
            }
            2 => {
                let [claim, fence] = pair(r)?;
                Act::Release { claim, fence }
            }
            3 => {
                let [claim, fence] = pair(r)?;
                Act::HandOver { claim, fence, to: read_name(r)? }
            }
            4 => {
                let writes = read_list(r, |r| {
                    let (key, expected) = (read_key(r)?, read_option(r)?);
                    let value = if r.byte()? != 0 { Some(read_value(r)?) } else { None };
                    Ok(Write { key, expected, value })
                })?;
                if writes.iter().map(Write::size).sum::<usize>() > WRITE_MAX {
                    return Err(Malformed);
                }
                Act::Write { writes }
            }
            _ => return Err(Malformed),
        })
    }
}

impl Answer {
    pub fn write(&self, w: &mut Writer<'_>) {
        let (kind, a, b) = match *self {
            Answer::Granted(fence) => (1, fence, 0),
            Answer::Waits => (2, 0, 0),
            Answer::Taken => (3, 0, 0),
            Answer::Ended => (4, 0, 0),
            Answer::Lost => (5, 0, 0),
            Answer::Written(version) => (6, version, 0),
            Answer::Changed { at, version } => (7, version, at.into()),
            Answer::Refused(why) => (8, why as u64, 0),
        };
        w.byte(kind);
        w.varint(a);
        w.varint(b);
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Answer> {
        let (kind, a, b) = (r.byte()?, r.counter()?, r.short()?);
        Ok(match kind {
            1 => Answer::Granted(a),
            2 => Answer::Waits,
            3 => Answer::Taken,
            4 => Answer::Ended,
            5 => Answer::Lost,
            6 => Answer::Written(a),
            7 => Answer::Changed { at: b, version: a },
            8 => Answer::Refused(match a {
                0 => Refusal::Full,
                1 => Refusal::Permits,
                2 => Refusal::NoCandidate,
                3 => Refusal::Resting,
                _ => return Err(Malformed),
            }),
            _ => return Err(Malformed),
        })
    }
}

impl Command {
    pub fn write(&self, buf: &mut Vec<u8>) {
        let w = &mut Writer(buf);
        match self {
            Command::Open { session, name } => {
                w.byte(1);
                session.write(w);
                w.text(name);
            }
            Command::Act { session, number, settled, act } => {
                w.byte(2);
                session.write(w);
                w.varint(*number);
                w.varint(*settled);
                act.write(w);
            }
            Command::End { session } => {
                w.byte(3);
                session.write(w);
            }
            Command::Keep { session, upto, claims } => {
                w.byte(4);
                session.write(w);
                w.varint(*upto);
                write_numbers(w, claims);
            }
            Command::Resume => w.byte(5),
            Command::Configure(settings) => {
                w.byte(CONFIGURE);
                w.value(settings);
            }
            Command::Raise { above } => {
                w.byte(6);
                w.varint(*above);
            }
        }
    }

    /// Whether these bytes are a [`Command::Configure`].
    pub fn configures(bytes: &[u8]) -> bool {
        bytes.first() == Some(&CONFIGURE)
    }

    /// Rejects an unknown command, or one with unknown trailing fields, because voters that applied different things
    /// would diverge.
    pub fn read(bytes: &[u8]) -> Read<Command> {
        let r = &mut Reader::new(bytes);
        let command = match r.byte()? {
            1 => Command::Open { session: Session::read(r)?, name: read_name(r)? },
            2 => Command::Act {
                session: Session::read(r)?,
                number: r.counter()?,
                settled: r.counter()?,
                act: Act::read(r)?,
            },
            3 => Command::End { session: Session::read(r)? },
            4 => Command::Keep { session: Session::read(r)?, upto: r.counter()?, claims: read_numbers(r)? },
            5 => Command::Resume,
            CONFIGURE => Command::Configure(r.value()?),
            6 => Command::Raise { above: r.counter()? },
            _ => return Err(Malformed),
        };
        if r.is_empty() && r.skipped() == 0 { Ok(command) } else { Err(Malformed) }
    }
}

impl Watch {
    fn write(&self, w: &mut Writer<'_>) {
        w.bytes(&self.prefix);
        w.varint(self.version);
        w.varint(self.gone);
    }

    /// The reply repeats all prefixes, and must fit in an envelope. A namespace's prefix has at most 256 bytes.
    fn read_all(r: &mut Reader<'_>) -> Read<Vec<Watch>> {
        let watches = read_list(r, Watch::read)?;
        let size: usize = watches.iter().map(|watch| watch.prefix.len()).sum();
        if size <= WATCHES_MAX * 256 { Ok(watches) } else { Err(Malformed) }
    }

    fn read(r: &mut Reader<'_>) -> Read<Watch> {
        Ok(Watch { prefix: read_key(r)?, version: r.counter()?, gone: r.counter()? })
    }
}

impl Request {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.run(self.client);
        [self.stamp, self.session, self.remembers, self.settled, self.upto].iter().for_each(|&n| w.varint(n));
        w.text(self.open.as_deref().unwrap_or(""));
        w.byte(self.claims.is_some().into());
        write_numbers(w, self.claims.as_deref().unwrap_or(&[]));
        write_numbers(w, &self.waiting);
        write_list(w, &self.acts, |w, (number, act)| {
            w.varint(*number);
            act.write(w);
        });
        write_list(w, &self.watches, |w, watch| watch.write(w));
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Request> {
        let (client, stamp, session) = (r.run()?, r.varint()?, r.counter()?);
        let (remembers, settled, upto) = (r.counter()?, r.counter()?, r.counter()?);
        let open = match r.text()? {
            "" => None,
            name => Some(NodeName::new(name).map_err(|_| Malformed)?),
        };
        let is_renewal = r.byte()? != 0;
        let claims = Some(read_numbers(r)?).filter(|_| is_renewal);
        Ok(Request {
            client,
            stamp,
            session,
            open,
            remembers,
            settled,
            upto,
            claims,
            waiting: read_numbers(r)?,
            acts: read_list(r, |r| Ok((r.counter()?, Act::read(r)?)))?,
            watches: Watch::read_all(r)?,
        })
    }
}

impl Standing {
    fn write(self, w: &mut Writer<'_>) {
        match self {
            Standing::Waits => w.varint(0),
            Standing::Over => w.varint(1),
            Standing::Holds(fence) => w.varint(fence + 2),
        }
    }

    fn read(r: &mut Reader<'_>) -> Read<Standing> {
        Ok(match r.varint()? {
            0 => Standing::Waits,
            1 => Standing::Over,
            fence => Standing::Holds(fence - 2),
        })
    }
}

impl Entry {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.bytes(&self.key);
        w.varint(self.version);
        w.byte(u8::from(self.value.is_some()) | u8::from(self.is_old) << 1);
        if let Some((name, value)) = &self.value {
            w.text(name);
            w.bytes(value);
        }
        write_list(w, &self.holders, |w, (name, fence)| {
            w.text(name);
            w.varint(*fence);
        });
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Entry> {
        let (key, version, flags) = (read_key(r)?, r.counter()?, r.byte()?);
        let value = if flags & 1 != 0 { Some((read_name(r)?, read_value(r)?)) } else { None };
        let holders = read_list(r, |r| Ok((read_name(r)?, r.counter()?)))?;
        Ok(Entry { key, version, value, is_old: flags & 2 != 0, holders })
    }
}

impl Reply {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.run(self.client);
        w.run(self.leader);
        w.varint(self.stamp);
        w.varint(self.session);
        w.byte(self.is_open.into());
        w.varint(self.ticket);
        [self.lease, self.generation, self.commands].iter().for_each(|&n| w.varint(n.into()));
        write_list(w, &self.answers, |w, (number, answer)| {
            w.varint(*number);
            answer.write(w);
        });
        write_list(w, &self.claims, |w, (number, standing)| {
            w.varint(*number);
            standing.write(w);
        });
        write_list(w, &self.news, |w, news| {
            w.bytes(&news.prefix);
            w.varint(news.from);
            w.varint(news.upto);
            w.varint(news.gone);
            write_list(w, &news.entries, |w, entry| entry.write(w));
        });
        if !self.blockers.is_empty() {
            w.value(&self.blockers);
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Reply> {
        Ok(Reply {
            client: r.run()?,
            leader: r.run()?,
            stamp: r.varint()?,
            session: r.counter()?,
            is_open: r.byte()? != 0,
            ticket: r.counter()?,
            lease: r.short()?,
            generation: r.short()?,
            commands: r.short()?,
            answers: read_list(r, |r| Ok((r.counter()?, Answer::read(r)?)))?,
            claims: read_list(r, |r| Ok((r.counter()?, Standing::read(r)?)))?,
            news: read_list(r, |r| {
                let (prefix, from, upto, gone) = (read_key(r)?, r.counter()?, r.counter()?, r.counter()?);
                Ok(News { prefix, from, upto, gone, entries: read_list(r, Entry::read)? })
            })?,
            blockers: r.value()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found by the target `voters` of `make fuzz`. The highest version became "no condition", so the write took place.
    #[test]
    fn a_write_that_expects_an_impossible_version_keeps_its_condition() {
        for version in [COUNTER_MAX, u64::MAX - 1, u64::MAX] {
            let mut bytes = Vec::new();
            write_option(&mut Writer(&mut bytes), Some(version));
            assert_eq!(read_option(&mut Reader::new(&bytes)), Ok(Some(COUNTER_MAX - 1)));
        }
    }
}
