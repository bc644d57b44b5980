//! The state of the link to one other member of the cache.
//!
//! Each member numbers its own end of the link. A member that excludes the other, or starts over, discards its end. The
//! higher number of its next end tells the peer that the channel was reset.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::channel::{Receiver, Sender};
use super::merge::LinkHistory;
use super::owner::Answer;
use super::{BEAT, Output};
use bruit_base::id::RunId;
use bruit_base::outbox::Via;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::cache::{Header, LinkId, Location, Packet, Rank, VALUE_MAX};

/// How long an acknowledgement is delayed, to piggyback on a segment. Not derived.
pub const ACK_DELAY: Duration = Duration::from_millis(15);
/// A datagram that is unacknowledged for this long counts as lost, and the link then uses only the lanes for one
/// heartbeat interval. Not derived.
const DATAGRAM_TIMEOUT: Duration = Duration::from_millis(45);

pub type Links = BTreeMap<RunId, Link>;

pub struct Link {
    pub mine: LinkId,
    pub theirs: Option<LinkId>,
    /// The peer's highest known opening.
    pub opening: u64,
    /// Whether this member was established when the link began, and whether the peer was, once both know both ends.
    pub was_established: (bool, Option<bool>),
    pub rank: Rank,
    pub location: Option<Location>,
    /// The largest value that the peer stores.
    pub value_max: usize,
    pub heard: Instant,
    /// The latest timestamp received from the peer, and the latest local one that the peer has echoed.
    their_clock: u64,
    pub echoed: Instant,
    pub sender: Sender,
    pub receiver: Receiver,
    /// When the sender last was idle or made progress.
    progressed: Instant,
    /// An offset that was sent by datagram, and the deadline for its acknowledgement.
    timed: Option<(u64, Instant)>,
    datagrams_from: Instant,
    pub owes_ack: bool,
    /// Replies that are held until the peer, as the backup, has acknowledged an offset.
    pub held: VecDeque<(u64, Answer)>,
    /// The peer's pending proposal: the round and the ring's fingerprint.
    pub proposal: Option<(u64, u64)>,
    /// The offset after this member's proposal, and whether the peer has accepted it.
    pub proposed: u64,
    pub has_accepted: bool,
    /// The last round in which the peer was told of exits.
    pub exits_round: u64,
    pub history: LinkHistory,
}

impl Link {
    pub fn new(now: Instant, mine: LinkId, opening: u64, is_established: bool) -> Link {
        Link {
            mine,
            theirs: None,
            opening,
            was_established: (is_established, None),
            rank: Rank::Owner,
            location: None,
            value_max: VALUE_MAX,
            heard: now,
            their_clock: 0,
            echoed: Instant::ZERO,
            sender: Sender::default(),
            receiver: Receiver::default(),
            progressed: now,
            timed: None,
            datagrams_from: now,
            owes_ack: true,
            held: VecDeque::new(),
            proposal: None,
            proposed: 0,
            has_accepted: false,
            exits_round: 0,
            history: LinkHistory::default(),
        }
    }

    /// Handles a header from this link's remote end. Returns whether it also names the local end.
    pub fn on_header(&mut self, now: Instant, header: &Header) -> bool {
        (self.heard, self.their_clock) = (now, self.their_clock.max(header.sent));
        if header.your_link != Some(self.mine) {
            self.owes_ack |= header.your_link.is_none();
            return false;
        }
        if header.acked > self.sender.acked || header.acked == self.sender.end {
            self.progressed = now;
        }
        self.echoed = self.echoed.max(Instant::from_nanos(header.echo).min(now));
        self.sender.on_ack(header.acked);
        true
    }

    /// Retransmits if the peer receives heartbeats but the stream makes no progress, unless a slow lane is the cause.
    pub fn retransmit_if_lost(&mut self, now: Instant, is_carried: impl FnOnce() -> bool) {
        if self.progressed + 2 * BEAT < self.echoed {
            self.progressed = now;
            if !is_carried() {
                self.sender.rewind();
            }
        }
    }

    /// Takes the held replies whose writes the peer has applied.
    pub fn released(&mut self) -> Vec<Answer> {
        let count = self.held.iter().take_while(|(offset, _)| *offset <= self.sender.acked).count();
        self.held.drain(..count).map(|(_, answer)| answer).collect()
    }

    /// Whether [`Link::review`] is needed within [`ACK_DELAY`].
    pub fn is_pending(&self) -> bool {
        self.receiver.reported < self.receiver.received || self.sender.at_risk().is_some()
    }

    /// Detects lost datagrams. Returns whether a delayed acknowledgement is due.
    pub fn review(&mut self, now: Instant) -> bool {
        self.timed.take_if(|&mut (offset, _)| offset <= self.sender.acked);
        if self.timed.take_if(|&mut (_, until)| until <= now).is_some() {
            self.datagrams_from = now + BEAT;
        } else if self.timed.is_none() {
            self.timed = self.sender.at_risk().map(|offset| (offset, now + DATAGRAM_TIMEOUT));
        }
        self.receiver.reported < self.receiver.received
    }

    /// Sends what is queued, and otherwise an acknowledgement or a heartbeat if one is due.
    pub fn flush(
        &mut self,
        now: Instant,
        to: RunId,
        (cache, era): (u64, u64),
        window: u64,
        mut is_beat: bool,
        out: &mut Output,
    ) {
        loop {
            let segment = self.sender.next(self.datagrams_from <= now, window).filter(|_| self.theirs.is_some());
            let is_needed = core::mem::take(&mut self.owes_ack) || segment.is_some() || self.receiver.owes_credit();
            if !is_beat && !is_needed {
                return;
            }
            self.receiver.reported = self.receiver.received;
            let header = Header {
                link: self.mine,
                your_link: self.theirs,
                was_established: self.was_established.0,
                era,
                sent: now.as_nanos(),
                echo: self.their_clock,
                offset: segment.map_or(0, |(offset, _)| offset),
                acked: self.receiver.received,
            };
            let mut bytes = Packet::Segment(header).bytes(cache);
            // Heartbeats use only datagrams while those get through.
            let is_optional = !is_needed && now < self.echoed + BEAT * 3 / 2;
            if core::mem::take(&mut is_beat) && !is_optional {
                // On a slow link, the lease would lapse while the heartbeat waits behind other data.
                out.send(to, bytes.clone(), true);
            }
            segment.into_iter().for_each(|segment| self.sender.fill(segment, window, &mut bytes));
            out.send(to, bytes, is_optional || matches!(segment, Some((_, Via::Datagram))));
        }
    }
}
