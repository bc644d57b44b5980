//! Raft's RPCs and their responses, as exchanged by the voters of a group.
//!
//! A message is `group · term · kind (u8) · fields · trailer`. The group identifies the sender's log: each generation
//! starts its own, and positions from different generations must never be compared.
//!
//! Durable voters store the types that derive `Serialize`, so their fields are fixed.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::cursor::{Malformed, Read, Reader, Writer};
use super::voter_trailer::Trailer;
use crate::id::{Epoch, NodeName, RunId};

pub use crate::config::SEATS_MAX;

/// The maximum size of the commands in one message, unless it has only one.
pub const ENTRIES_MAX: usize = 32 << 10;

/// The size of a snapshot chunk.
pub const PART_MAX: usize = 96 << 10;

/// The largest snapshot in protocol 2, in bytes.
pub const SNAPSHOT_MAX_V2: usize = 4 << 20;

/// Raft §5.1: terms act as a logical clock. Each has at most one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term(pub u64);

/// A log index, starting at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Index(pub u64);

/// An entry's term and index. Raft §5.4.1: of two logs, the one whose last entry has the greater position is more
/// up-to-date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub term: Term,
    pub index: Index,
}

/// Identifies a group between two losses of its majority. A generation is greater than its ancestors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// The upper half of the group's fencing tokens. 0 means no group.
    pub number: u32,
    /// The upper 40 bits are the random identity of its *lineage*, which all descendants of a group inherit. The rest
    /// tells siblings with one number apart.
    pub founder: u64,
}

/// The bits of [`Generation::founder`] that descendants inherit.
const LINEAGE: u64 = !0 << 24;

/// A run that holds a seat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    pub seat: NodeName,
    /// The server's id. A durable voter keeps that of the run that created its store.
    pub run: RunId,
    /// Orders the successive runs that held the seat. It is not stored, because clocks may go back while all members
    /// are down.
    #[serde(skip)]
    pub epoch: Epoch,
    /// The protocol that it speaks. It understands no newer commands.
    pub version: u32,
}

/// The voting membership. Raft §6: during a change (C_old,new), a decision needs a majority of both the old and the new
/// voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    pub voters: Vec<Voter>,
    /// Empty unless a change is under way.
    pub old: Vec<Voter>,
    /// The number of the application's last change of the seats, or 0.
    pub change: u64,
}

/// The seats, as all members remember them. Within a lineage, the greatest roster wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Roster {
    pub group: Generation,
    /// The `change` of the [`Configuration`].
    pub change: u64,
    pub seats: Vec<NodeName>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub term: Term,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// Raft §8: the no-op that a new leader commits to learn the commit index.
    Nothing,
    /// For the state machine.
    Command(#[serde(with = "super::whole")] Arc<[u8]>),
    Configuration(Configuration),
}

/// A run's inputs to founding a new generation. The maximum across all seats is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The highest generation that the run has seen.
    pub generation: u32,
    /// Seconds since 2025 by its wall clock.
    pub clock: u32,
    /// The longest lease that it grants, in milliseconds.
    pub lease: u32,
}

/// The kind of vote requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ballot {
    /// Dissertation §9.6: a poll that changes no server's term.
    PreVote,
    /// Raft §5.2.
    Vote,
    /// Dissertation §3.10: the leader requested the election, so voters need not wait for it to fall silent.
    Transfer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The generation whose log the sender has.
    pub group: Generation,
    pub term: Term,
    pub call: Call,
    pub trailer: Trailer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    RequestVote {
        ballot: Ballot,
        last: Position,
    },
    Vote {
        ballot: Ballot,
        granted: bool,
    },
    /// Raft §5.3. `round` numbers the leader's confirmation rounds, and the reply echoes it.
    AppendEntries {
        round: u64,
        previous: Position,
        commit: Index,
        entries: Vec<Entry>,
    },
    /// If `matched`, the follower's log matches the leader's up to `upto`. Otherwise it needs the entries after `upto`.
    Appended {
        round: u64,
        matched: bool,
        upto: Index,
    },
    /// Raft §7, in parts.
    InstallSnapshot {
        round: u64,
        last: Position,
        configuration: Configuration,
        size: u32,
        offset: u32,
        part: Vec<u8>,
    },
    /// Acknowledges this many bytes of a snapshot.
    Received {
        round: u64,
        last: Position,
        bytes: u32,
    },
    /// Dissertation §3.10: begin an election now.
    TimeoutNow,
    /// Asks every seat to end the last generation and follow the sender in a new one with these voters. `is_trial`
    /// makes it a poll, like a pre-vote.
    Found {
        is_trial: bool,
        last: Position,
        voters: Vec<Voter>,
        /// The `change` of the sender's [`Configuration`].
        change: u64,
        /// The number of the application's request to start with these seats, or 0.
        order: u64,
    },
    Founding {
        is_trial: bool,
        granted: bool,
        memory: Memory,
    },
    /// To the leader: the sender's kernel has reported that the process of this run has exited.
    Exited {
        run: RunId,
    },
    /// The sender has seen a later state of the receiver's store.
    RolledBack {
        id: RunId,
    },
}

impl Generation {
    /// The generation that `founder` begins: a descendant of `ancestor`, or the first of a new lineage if that does not
    /// exist.
    pub fn new(number: u32, founder: RunId, ancestor: Generation) -> Generation {
        let own = crate::rng::mix(founder.get());
        let lineage = if ancestor.exists() { ancestor.founder } else { own };
        Generation { number, founder: lineage & LINEAGE | own & !LINEAGE }
    }

    pub fn exists(self) -> bool {
        self.number != 0
    }

    /// Whether both descend from the same first generation.
    pub fn is_related(self, other: Generation) -> bool {
        self.exists() && other.exists() && (self.founder ^ other.founder) & LINEAGE == 0
    }
}

impl Position {
    /// The next entry of a leader of that term.
    pub fn next(self, term: Term) -> Position {
        Position { term, index: Index(self.index.0 + 1) }
    }
}

impl Memory {
    pub fn merge(self, other: Memory) -> Memory {
        Memory {
            generation: self.generation.max(other.generation),
            clock: self.clock.max(other.clock),
            lease: self.lease.max(other.lease),
        }
    }
}

impl Configuration {
    pub fn of(voters: Vec<Voter>) -> Configuration {
        Configuration { voters, ..Configuration::default() }
    }

    /// Whether these runs form a quorum: a majority of the voters and, during a change, of the old voters too.
    pub fn is_quorum(&self, agrees: impl Fn(RunId) -> bool) -> bool {
        let majority = |voters: &[Voter]| voters.iter().filter(|v| agrees(v.run)).count() > voters.len() / 2;
        majority(&self.voters) && (self.old.is_empty() || majority(&self.old))
    }

    pub fn has(&self, run: RunId) -> bool {
        self.runs().any(|r| r == run)
    }

    /// All voters, including those that a change replaces. A run may appear twice.
    pub fn runs(&self) -> impl Iterator<Item = RunId> + '_ {
        self.voters.iter().chain(&self.old).map(|v| v.run)
    }

    pub fn is_joint(&self) -> bool {
        !self.old.is_empty()
    }

    fn write(&self, w: &mut Writer<'_>) {
        write_voters(w, &self.voters);
        write_voters(w, &self.old);
        w.varint(self.change);
    }

    fn read(r: &mut Reader<'_>) -> Read<Configuration> {
        Ok(Configuration { voters: read_voters(r)?, old: read_voters(r)?, change: r.counter()? })
    }
}

impl Roster {
    /// Whether it has exactly these seats, in any order. The names must be distinct.
    pub fn has_seats(&self, seats: &[NodeName]) -> bool {
        self.seats.len() == seats.len() && seats.iter().all(|seat| self.seats.contains(seat))
    }

    pub fn write(&self, w: &mut Writer<'_>) {
        write_generation(w, self.group);
        w.varint(self.change);
        write_seats(w, &self.seats);
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Roster> {
        Ok(Roster { group: read_generation(r)?, change: r.counter()?, seats: read_seats(r)? })
    }
}

/// Encodes a list of distinct seat names.
pub fn write_seats(w: &mut Writer<'_>, seats: &[NodeName]) {
    w.varint(seats.len() as u64);
    seats.iter().for_each(|seat| w.text(seat));
}

/// Decodes a non-empty list of seat names.
pub fn read_seats(r: &mut Reader<'_>) -> Read<Vec<NodeName>> {
    let count = r.varint()?;
    if !(1..=SEATS_MAX as u64).contains(&count) {
        return Err(Malformed);
    }
    let mut seats: Vec<NodeName> = Vec::new();
    for _ in 0..count {
        let seat = NodeName::new(r.text()?).map_err(|_| Malformed)?;
        if seats.contains(&seat) {
            return Err(Malformed);
        }
        seats.push(seat);
    }
    Ok(seats)
}

impl Entry {
    /// The size that the entry counts towards limits.
    pub fn weight(&self) -> usize {
        let payload = match &self.payload {
            Payload::Nothing => 0,
            Payload::Command(bytes) => bytes.len(),
            Payload::Configuration(c) => (c.voters.len() + c.old.len()) * 64,
        };
        payload + 16
    }

    fn write(&self, w: &mut Writer<'_>) {
        w.varint(self.term.0);
        match &self.payload {
            Payload::Nothing => w.byte(0),
            Payload::Command(bytes) => {
                w.byte(1);
                w.bytes(bytes);
            }
            Payload::Configuration(configuration) => {
                w.byte(2);
                configuration.write(w);
            }
        }
    }

    /// An unknown entry kind makes the whole message unreadable, because entries are never skipped.
    fn read(r: &mut Reader<'_>) -> Read<Entry> {
        let term = Term(r.counter()?);
        let payload = match r.byte()? {
            0 => Payload::Nothing,
            1 => Payload::Command(r.bytes()?.into()),
            2 => Payload::Configuration(Configuration::read(r)?),
            _ => return Err(Malformed),
        };
        Ok(Entry { term, payload })
    }
}

const REQUEST_VOTE: u8 = 1;
const VOTE: u8 = 2;
const APPEND_ENTRIES: u8 = 3;
const APPENDED: u8 = 4;
const INSTALL_SNAPSHOT: u8 = 5;
const RECEIVED: u8 = 6;
const TIMEOUT_NOW: u8 = 7;
const FOUND: u8 = 8;
const FOUNDING: u8 = 9;
const EXITED: u8 = 10;
const ROLLED_BACK: u8 = 11;

impl Message {
    pub fn new(group: Generation, term: Term, call: Call) -> Message {
        Message { group, term, call, trailer: Trailer::default() }
    }

    pub fn write(&self, w: &mut Writer<'_>) {
        write_generation(w, self.group);
        w.varint(self.term.0);
        match &self.call {
            Call::RequestVote { ballot, last } => {
                w.byte(REQUEST_VOTE);
                w.byte(*ballot as u8);
                write_position(w, *last);
            }
            Call::Vote { ballot, granted } => {
                w.byte(VOTE);
                w.byte(*ballot as u8);
                w.byte((*granted).into());
            }
            Call::AppendEntries { round, previous, commit, entries } => {
                w.byte(APPEND_ENTRIES);
                w.varint(*round);
                write_position(w, *previous);
                w.varint(commit.0);
                w.varint(entries.len() as u64);
                entries.iter().for_each(|entry| w.prefixed(|w| entry.write(w)));
            }
            Call::Appended { round, matched, upto } => {
                w.byte(APPENDED);
                w.varint(*round);
                w.byte((*matched).into());
                w.varint(upto.0);
            }
            Call::InstallSnapshot { round, last, configuration, size, offset, part } => {
                w.byte(INSTALL_SNAPSHOT);
                w.varint(*round);
                write_position(w, *last);
                configuration.write(w);
                w.varint((*size).into());
                w.varint((*offset).into());
                w.bytes(part);
            }
            Call::Received { round, last, bytes } => {
                w.byte(RECEIVED);
                w.varint(*round);
                write_position(w, *last);
                w.varint((*bytes).into());
            }
            Call::TimeoutNow => w.byte(TIMEOUT_NOW),
            Call::Found { is_trial, last, voters, change, order } => {
                w.byte(FOUND);
                w.byte((*is_trial).into());
                write_position(w, *last);
                write_voters(w, voters);
                w.varint(*change);
                w.varint(*order);
            }
            Call::Founding { is_trial, granted, memory } => {
                w.byte(FOUNDING);
                w.byte((*is_trial).into());
                w.byte((*granted).into());
                [memory.generation, memory.clock, memory.lease].iter().for_each(|&v| w.varint(v.into()));
            }
            Call::Exited { run } => {
                w.byte(EXITED);
                w.run(*run);
            }
            Call::RolledBack { id } => {
                w.byte(ROLLED_BACK);
                w.run(*id);
            }
        }
        self.trailer.write(w);
    }

    /// Returns `None` for a message kind of a later version.
    pub fn read(r: &mut Reader<'_>) -> Read<Option<Message>> {
        let (group, term) = (read_generation(r)?, Term(r.counter()?));
        let call = match r.byte()? {
            REQUEST_VOTE => Call::RequestVote { ballot: read_ballot(r)?, last: read_position(r)? },
            VOTE => Call::Vote { ballot: read_ballot(r)?, granted: r.byte()? != 0 },
            APPEND_ENTRIES => {
                let (round, previous, commit) = (r.varint()?, read_position(r)?, Index(r.counter()?));
                // Each entry takes at least three bytes, so a forged count cannot force a large allocation.
                let count = usize::try_from(r.varint()?).ok().filter(|&n| n <= r.len() / 3).ok_or(Malformed)?;
                let mut entries = Vec::with_capacity(count);
                for _ in 0..count {
                    entries.push(r.part(Entry::read)?);
                }
                // Terms never decrease within a log.
                let terms = entries.iter().map(|e| e.term);
                if !terms.clone().zip(terms.skip(1)).all(|(a, b)| a <= b)
                    || entries.first().is_some_and(|e| e.term < previous.term)
                    || entries.last().is_some_and(|e| e.term > term)
                {
                    return Err(Malformed);
                }
                Call::AppendEntries { round, previous, commit, entries }
            }
            APPENDED => Call::Appended { round: r.varint()?, matched: r.byte()? != 0, upto: Index(r.counter()?) },
            INSTALL_SNAPSHOT => {
                let (round, last, configuration) = (r.varint()?, read_position(r)?, Configuration::read(r)?);
                let (size, offset, part) = (r.short()?, r.short()?, r.bytes()?);
                if u64::from(offset) + part.len() as u64 > size.into() {
                    return Err(Malformed);
                }
                Call::InstallSnapshot { round, last, configuration, size, offset, part: part.into() }
            }
            RECEIVED => Call::Received { round: r.varint()?, last: read_position(r)?, bytes: r.short()? },
            TIMEOUT_NOW => Call::TimeoutNow,
            FOUND => Call::Found {
                is_trial: r.byte()? != 0,
                last: read_position(r)?,
                voters: read_voters(r)?,
                change: r.counter()?,
                order: r.counter()?,
            },
            FOUNDING => Call::Founding {
                is_trial: r.byte()? != 0,
                granted: r.byte()? != 0,
                memory: Memory { generation: r.short()?, clock: r.short()?, lease: r.short()? },
            },
            ROLLED_BACK => Call::RolledBack { id: r.run()? },
            EXITED => Call::Exited { run: r.run()? },
            _ => {
                r.take(r.len())?;
                return Ok(None);
            }
        };
        Ok(Some(Message { group, term, call, trailer: Trailer::read(r)? }))
    }
}

fn write_position(w: &mut Writer<'_>, position: Position) {
    w.varint(position.term.0);
    w.varint(position.index.0);
}

fn read_position(r: &mut Reader<'_>) -> Read<Position> {
    Ok(Position { term: Term(r.counter()?), index: Index(r.counter()?) })
}

pub fn write_generation(w: &mut Writer<'_>, generation: Generation) {
    w.varint(generation.number.into());
    if generation.number != 0 {
        w.0.extend_from_slice(&generation.founder.to_le_bytes());
    }
}

pub fn read_generation(r: &mut Reader<'_>) -> Read<Generation> {
    let number = r.short()?;
    if number == 0 {
        return Ok(Generation::default());
    }
    let founder = u64::from_le_bytes(r.take(8)?.try_into().map_err(|_| Malformed)?);
    Ok(Generation { number, founder })
}

fn read_ballot(r: &mut Reader<'_>) -> Read<Ballot> {
    match r.byte()? {
        0 => Ok(Ballot::PreVote),
        1 => Ok(Ballot::Vote),
        2 => Ok(Ballot::Transfer),
        _ => Err(Malformed),
    }
}

fn write_voters(w: &mut Writer<'_>, voters: &[Voter]) {
    w.varint(voters.len() as u64);
    for voter in voters {
        w.prefixed(|w| {
            w.text(&voter.seat);
            w.run(voter.run);
            w.varint(voter.epoch.0);
            w.varint(voter.version.into());
        });
    }
}

fn read_voters(r: &mut Reader<'_>) -> Read<Vec<Voter>> {
    let count = r.varint()?;
    if count > SEATS_MAX as u64 {
        return Err(Malformed);
    }
    let mut voters: Vec<Voter> = Vec::new();
    for _ in 0..count {
        let voter = r.part(|r| {
            let seat = NodeName::new(r.text()?).map_err(|_| Malformed)?;
            Ok(Voter { seat, run: r.run()?, epoch: Epoch(r.counter()?), version: r.short()? })
        })?;
        if voters.iter().any(|v| v.run == voter.run || v.seat == voter.seat) {
            return Err(Malformed);
        }
        voters.push(voter);
    }
    Ok(voters)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn voter(seat: &str, run: u64) -> Voter {
        Voter { seat: NodeName::new(seat).unwrap(), run: RunId::new(run).unwrap(), epoch: Epoch(run), version: 1 }
    }

    fn joint() -> Configuration {
        let (a, b, c) = (voter("a", 1), voter("b", 2), voter("c", 3));
        Configuration { voters: vec![voter("a", 4), b.clone(), c.clone()], old: vec![a, b, c], change: 300 }
    }

    fn messages() -> Vec<Message> {
        let last = Position { term: Term(3), index: Index(300) };
        let entry = |term, payload| Entry { term: Term(term), payload };
        let entries = vec![
            entry(3, Payload::Nothing),
            entry(3, Payload::Command(b"x"[..].into())),
            entry(4, Payload::Configuration(joint())),
        ];
        let memory = Memory { generation: 5, clock: 60_000_000, lease: 10_000 };
        let calls = [
            Call::RequestVote { ballot: Ballot::PreVote, last },
            Call::RequestVote { ballot: Ballot::Transfer, last },
            Call::Vote { ballot: Ballot::Vote, granted: true },
            Call::AppendEntries { round: 9, previous: last, commit: Index(299), entries },
            Call::AppendEntries { round: 0, previous: last, commit: Index(0), entries: vec![] },
            Call::Appended { round: 9, matched: false, upto: Index(7) },
            Call::InstallSnapshot { round: 1, last, configuration: joint(), size: 9, offset: 4, part: vec![7; 5] },
            Call::Received { round: 1, last, bytes: 9 },
            Call::TimeoutNow,
            Call::RolledBack { id: RunId::new(5).unwrap() },
            Call::Found { is_trial: true, last, voters: joint().old, change: 7, order: 8 },
            Call::Founding { is_trial: false, granted: true, memory },
            Call::Exited { run: RunId::new(5).unwrap() },
        ];
        let groups = [Generation::default(), Generation { number: 7, founder: 8 }];
        let message = |call: &Call, group| Message::new(group, Term(4), call.clone());
        calls.iter().flat_map(|call| groups.map(|group| message(call, group))).collect()
    }

    #[test]
    fn what_is_written_is_read() {
        for message in messages() {
            let mut buf = Vec::new();
            message.write(&mut Writer(&mut buf));
            let mut r = Reader::new(&buf);
            assert_eq!(Message::read(&mut r), Ok(Some(message)));
            assert!(r.is_empty());
        }
    }

    #[test]
    fn a_cut_or_changed_message_is_read_or_refused() {
        for message in messages() {
            let mut buf = Vec::new();
            message.write(&mut Writer(&mut buf));
            for at in 0..buf.len() {
                let _ = Message::read(&mut Reader::new(&buf[..at]));
                for change in [1, 0x80, 0xff] {
                    let mut other = buf.clone();
                    other[at] ^= change;
                    let _ = Message::read(&mut Reader::new(&other));
                }
            }
        }
    }

    #[test]
    fn a_roster_is_read_as_it_was_written_and_never_names_a_seat_twice() {
        let seats = ["a", "b"].map(|name| NodeName::new(name).unwrap()).to_vec();
        let roster = Roster { group: Generation { number: 7, founder: 8 }, change: 300, seats };
        let written = |roster: &Roster| {
            let mut buf = Vec::new();
            roster.write(&mut Writer(&mut buf));
            buf
        };
        assert_eq!(Roster::read(&mut Reader::new(&written(&roster))).as_ref(), Ok(&roster));
        let twice = Roster { seats: vec![roster.seats[0].clone(); 2], ..roster.clone() };
        let none = Roster { seats: vec![], ..roster };
        assert!([twice, none].iter().all(|bad| Roster::read(&mut Reader::new(&written(bad))).is_err()));
    }

    #[test]
    fn an_entry_of_a_later_version_makes_its_message_unreadable() {
        let entries = vec![Entry { term: Term(1), payload: Payload::Nothing }];
        let call = Call::AppendEntries { round: 0, previous: Position::default(), commit: Index(0), entries };
        let mut buf = Vec::new();
        Message::new(Generation::default(), Term(1), call).write(&mut Writer(&mut buf));
        *buf.last_mut().unwrap() = 200;
        assert_eq!(Message::read(&mut Reader::new(&buf)), Err(Malformed));
    }

    #[test]
    fn a_change_of_voters_takes_both_majorities() {
        let joint = joint();
        let quorum = |runs: &[u64]| joint.is_quorum(|run| runs.contains(&run.get()));
        assert!(quorum(&[2, 3]) && quorum(&[1, 2, 4]));
        assert!(!quorum(&[4, 2]), "no majority of the old voters");
        assert!(!quorum(&[1, 2]), "no majority of the new voters");
        assert!(!Configuration::default().is_quorum(|_| true), "nobody decides for no group");
    }
}
