//! Streams a snapshot to a follower that is behind the log (Raft §7), one part at a time.
//!
//! The leader learns a snapshot's size only at its end. Until then `size` is merely beyond the part.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::iter::Peekable;

use super::log::Log;
use super::{Conclusion, Cx, Raft};
use crate::id::RunId;
use crate::wire::quorum::{Call, Configuration, Generation, Index, Memory, Position, SNAPSHOT_MAX_V2, Term};

/// After this many replies that ask for an earlier part, they are no duplicates, and the transfer starts over. Not derived.
const SETBACKS_MAX: u32 = 8;

/// The state machine's encoding of its state. Equal states must yield equal parts.
pub type Parts = Box<dyn Iterator<Item = Vec<u8>> + Send + Sync>;

/// A snapshot being sent.
pub struct Transfer {
    pub last: Position,
    configuration: Configuration,
    offset: usize,
    part: Vec<u8>,
    rest: Peekable<Parts>,
    setbacks: u32,
    /// The part is in flight.
    pub is_sent: bool,
}

/// A snapshot being received.
#[derive(Debug)]
pub struct Incoming {
    id: (Generation, Term, Position),
    received: u32,
}

/// The last entry that a snapshot contains, and its sender.
#[derive(Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub(super) group: Generation,
    pub(super) last: Position,
    pub(super) configuration: Configuration,
    pub(super) from: RunId,
    pub(super) round: u64,
}

impl Transfer {
    pub fn new(log: &Log, applied: Index, mut parts: Parts) -> Transfer {
        Transfer {
            last: log.position(applied).expect("the log goes back to what is applied"),
            configuration: log.configuration_at(applied).clone(),
            offset: 0,
            part: parts.next().unwrap_or_default(),
            rest: parts.peekable(),
            setbacks: 0,
            is_sent: false,
        }
    }

    pub fn call(&mut self, round: u64) -> Call {
        let end = self.offset + self.part.len();
        // Protocol 2 compares `size` with all that it has received, even in a duplicate of an early part.
        let size = if self.rest.peek().is_some() { SNAPSHOT_MAX_V2.max(end + 1) } else { end };
        let (last, configuration, part) = (self.last, self.configuration.clone(), self.part.clone());
        Call::InstallSnapshot { round, last, configuration, size: size as u32, offset: self.offset as u32, part }
    }

    /// Handles an acknowledgement. Returns `false` if the follower has lost earlier parts.
    pub fn on_received(&mut self, bytes: usize) -> bool {
        let end = self.offset + self.part.len();
        if bytes >= end
            && let Some(part) = self.rest.next()
        {
            (self.offset, self.part, self.setbacks, self.is_sent) = (end, part, 0, false);
        }
        self.setbacks += u32::from(bytes < self.offset);
        self.setbacks < SETBACKS_MAX
    }
}

impl fmt::Debug for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transfer").field("last", &self.last).field("offset", &self.offset).finish_non_exhaustive()
    }
}

impl Raft {
    pub(super) fn on_install_snapshot(
        &mut self,
        cx: &mut Cx<'_>,
        snapshot: Snapshot,
        size: u32,
        offset: u32,
        bytes: Vec<u8>,
    ) -> Option<Conclusion> {
        let Snapshot { group, last, from, round, .. } = snapshot;
        if group == self.group && last.index <= self.commit {
            self.answer(cx, from, group, Call::Appended { round, matched: true, upto: last.index });
            return None;
        }
        let id = (group, self.term, last);
        let before =
            self.incoming.as_ref().filter(|incoming| incoming.id == id).map_or(0, |incoming| incoming.received);
        if offset != before {
            self.answer(cx, from, group, Call::Received { round, last, bytes: before });
            return None;
        }
        let received = offset + bytes.len() as u32;
        self.incoming = (received < size).then_some(Incoming { id, received });
        if received < size {
            self.answer(cx, from, group, Call::Received { round, last, bytes: received });
        }
        Some(Conclusion::Part { is_first: offset == 0, bytes, completes: (received == size).then_some(snapshot) })
    }

    /// Completes the installation, after the state machine has loaded the snapshot.
    pub fn install(&mut self, cx: &mut Cx<'_>, snapshot: Snapshot) {
        let Snapshot { group, last, configuration, from, round } = snapshot;
        // §7: "if existing log entry has same index and term as snapshot's last included entry, retain log entries following it".
        // They may have been counted.
        if group == self.group && self.log.position(last.index) == Some(last) {
            self.log.compact(last.index, 0);
        } else {
            self.log = Log::new(last, configuration);
        }
        self.invalidate_store(Index(0));
        self.group = group;
        self.remember(Memory { generation: group.number, ..Memory::default() });
        (self.commit, self.applied) = (last.index, last.index);
        self.answer(cx, from, group, Call::Appended { round, matched: true, upto: last.index });
    }
}
