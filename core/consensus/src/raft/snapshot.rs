//! Streams a snapshot to a follower that is behind the log (Raft §7). Several parts are in flight, and all are
//! retransmitted if the first is overdue.
//!
//! The leader learns a snapshot's size only at its end. Until then, `size` is a placeholder beyond the end of the part.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt;
use core::iter::{self, Peekable};

use super::log::Log;
use super::{Conclusion, Cx, Raft, Timing};
use bruit_base::id::RunId;
use bruit_base::pace::Pace;
use bruit_base::time::Instant;
use bruit_base::wire::quorum::{Call, Configuration, Generation, Index, Memory, Position, SNAPSHOT_MAX_V2, Term};

/// After this many replies that ask for an earlier part, they no longer count as duplicates, and the transfer restarts.
/// Not derived.
const SETBACKS_MAX: u32 = 8;

/// The parts in flight. The minimum fits the `link_queue` of every preset. The window doubles in each round trip while
/// acknowledgements are prompt, up to a limit that each timeout halves.
const WINDOW_MIN: usize = 4;
const WINDOW_MAX: usize = 32;

/// A message of this size exceeds the usual datagram, so it travels on a link: reliably, in order, and possibly slowly.
pub const BULK_MIN: usize = 2 << 10;

/// No part starts at this offset, so an empty part with it only queries the follower's progress.
pub const HEARTBEAT_OFFSET: usize = 1;

/// The state machine's encoding of its state. Equal states must yield equal parts.
pub type Parts = Box<dyn Iterator<Item = Vec<u8>> + Send + Sync>;

/// A snapshot being sent.
pub struct Transfer {
    pub last: Position,
    configuration: Configuration,
    /// The bytes that the follower has acknowledged.
    offset: usize,
    in_flight: VecDeque<Vec<u8>>,
    rest: Peekable<Parts>,
    setbacks: u32,
    window: usize,
    window_max: usize,
    pace: Pace,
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
    pub group: Generation,
    pub(super) last: Position,
    pub(super) configuration: Configuration,
    pub(super) from: RunId,
    pub(super) round: u64,
}

impl Transfer {
    pub fn new(log: &Log, applied: Index, mut parts: Parts) -> Transfer {
        let parts: Parts = Box::new(iter::once(parts.next().unwrap_or_default()).chain(parts));
        Transfer {
            last: log.position(applied).expect("the log goes back to what is applied"),
            configuration: log.configuration_at(applied).clone(),
            offset: 0,
            in_flight: VecDeque::new(),
            rest: parts.peekable(),
            setbacks: 0,
            window: WINDOW_MIN,
            window_max: WINDOW_MAX,
            pace: Pace::default(),
        }
    }

    /// The calls to send now: at least one if a heartbeat is due.
    pub fn calls(&mut self, now: Instant, timing: Timing, is_due: bool, round: u64) -> Vec<Call> {
        let mut sent = self.in_flight.len();
        match self.in_flight.front() {
            None => self.pace.start(now),
            Some(part) if is_due && (part.len() < BULK_MIN || self.pace.is_overdue(now, timing.election)) => {
                self.pace.advance(now);
                if self.window > WINDOW_MIN {
                    self.window_max = (self.window / 2).max(WINDOW_MIN);
                }
                (self.window, sent) = (WINDOW_MIN, 0);
            }
            Some(_) => {}
        }
        // A small part could overtake the others, so it travels alone.
        while self.in_flight.len() < self.window
            && let Some(part) = self
                .rest
                .next_if(|next| self.in_flight.back().is_none_or(|last| last.len().min(next.len()) >= BULK_MIN))
        {
            self.in_flight.push_back(part);
        }
        let is_all = self.rest.peek().is_none();
        let end = self.offset + self.in_flight.iter().map(Vec::len).sum::<usize>();
        let call = |offset: usize, part: &[u8], is_last: bool| Call::InstallSnapshot {
            round,
            last: self.last,
            configuration: self.configuration.clone(),
            // Protocol 2 compares `size` with all that it has received, even in a duplicate of an early part.
            size: if is_last { end } else { SNAPSHOT_MAX_V2.max(end + 1) } as u32,
            offset: offset as u32,
            part: part.to_vec(),
        };
        let (mut calls, mut offset) = (Vec::new(), self.offset);
        for (number, part) in self.in_flight.iter().enumerate() {
            if number >= sent {
                calls.push(call(offset, part, is_all && number + 1 == self.in_flight.len()));
            }
            offset += part.len();
        }
        if is_due && calls.is_empty() {
            calls.push(call(HEARTBEAT_OFFSET, &[], false));
        }
        calls
    }

    /// Handles an acknowledgement. Returns `false` if the follower has lost earlier parts.
    pub fn on_received(&mut self, now: Instant, timing: Timing, bytes: usize) -> bool {
        // The last part stays until the follower reports the installation.
        while (self.in_flight.len() > 1 || self.rest.peek().is_some())
            && let Some(end) = self.in_flight.front().map(|part| self.offset + part.len()).filter(|&end| end <= bytes)
        {
            self.in_flight.pop_front();
            (self.offset, self.setbacks) = (end, 0);
            if self.pace.is_recent(now, timing.election / 2) {
                self.window = self.window_max.min(self.window + 1);
            }
            self.pace.advance(now);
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
        if group == self.group && last.index <= self.commit && !self.is_contradicted() {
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
        // §7: "if existing log entry has same index and term as snapshot's last included entry, retain log entries
        // following it". They may have counted towards a quorum.
        if group == self.group && self.log.position(last.index) == Some(last) {
            self.log.compact(last.index, 0);
        } else {
            self.log = Log::new(last, configuration);
        }
        self.invalidate_store(Index(0));
        self.group = group;
        self.remember(Memory { generation: group.number, ..Memory::default() });
        (self.commit, self.applied) = (last.index, last.index);
        #[cfg(debug_assertions)]
        if self.is_contradicted() {
            self.checked.2 = last;
        }
        self.contradicted = None;
        self.answer(cx, from, group, Call::Appended { round, matched: true, upto: last.index });
    }
}
