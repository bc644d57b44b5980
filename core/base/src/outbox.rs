//! The output of one call into the engine. The caller owns the outbox, and sends its packets after releasing the
//! engine's lock.
//!
//! Packet buffers are reused between calls. Frames for one destination are coalesced while they fit. Each packet
//! reserves space for its header and tag, and is sealed in place.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::error::Error;
use crate::id::{NodeName, RunId};
use crate::message::{Answer, Body, Chunk, Delivery, Gathered, StreamId};
use crate::time::{Duration, Instant};
use crate::view::member_stats::GossipEvent;
use crate::view::{Event, Member};
use crate::wire::announcement::Process;
use crate::wire::frame::Frame;
use crate::wire::{agreement, encryption, stream};

/// The maximum number of packets per call. Further ones are dropped and counted, which is safe because every protocol
/// retransmits.
pub const PACKETS_MAX: usize = 128;

/// Frames for one link are coalesced up to this size, though a single frame may be larger. A link's first record must
/// be small enough for a peer that does not trust this node yet.
pub const TOGETHER_MAX: usize = 64 << 10;

/// The number of buffers that retain that capacity.
const LARGE_MAX: usize = 8;

/// The capacity that any buffer may retain, unless datagrams are larger.
const SMALL_MAX: usize = 4096;

const _: () = assert!(TOGETHER_MAX + encryption::OVERHEAD <= stream::RECORD_MAX_STRANGER);

/// The largest datagram that needs no proof of the path's MTU. Tunnels often drop the largest ones that the default
/// `max_datagram` allows, but not those of 1,200 bytes (RFC 9000 §14). A raised limit is trusted.
pub fn safe_datagram(max_datagram: usize) -> usize {
    if max_datagram > 1400 { max_datagram } else { max_datagram.min(1200) }
}

/// A packet's destination. Without a run id, the packet is sealed for a node that is not yet a member, and may contain
/// only HELLO, COOKIE and REFUSED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    pub addr: SocketAddr,
    pub run: Option<RunId>,
    pub via: Via,
}

/// A packet's transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Via {
    /// A datagram, of at most `max_datagram` with its envelope.
    Datagram,
    /// The shared link to that member. It is opened if there is none.
    Stream,
}

/// Frames for one destination, after `HEADER` reserved bytes. The driver seals the packet in place.
#[derive(Clone, Debug)]
pub struct Packet {
    pub to: Destination,
    pub buf: Vec<u8>,
}

impl Packet {
    #[inline]
    pub fn frames(&self) -> &[u8] {
        &self.buf[encryption::HEADER..]
    }

    /// Whether the packet is sent as a datagram. The buffer of a packet that a link has taken may be empty.
    pub fn is_datagram(&self) -> bool {
        self.to.via == Via::Datagram && !self.buf.is_empty()
    }
}

/// A message to another member that has the same collection, log or cache open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub to: RunId,
    pub bytes: Vec<u8>,
    /// The sender retries, so a datagram is enough.
    pub may_be_lost: bool,
}

/// The completion of a call that the application may be waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// A join ended, and `answered` contacts accepted this node. If none did, `refused` is the first refusal. Otherwise
    /// it reports, if set, that no member table arrived within `join_timeout`.
    Joined { id: u64, answered: usize, refused: Option<alloc::string::String> },
    /// Enough peers acknowledged that this node left, or the deadline passed (`told` is false).
    LeaveDone { told: bool },
    /// The result of a receipt request: `status` is 0 if the member has the message, and otherwise an error code.
    Received { id: u64, status: i32 },
    /// A call on a cache has ended, with an outcome for each operation or with the first error.
    Cached { id: u64, outcomes: crate::error::Result<Vec<crate::wire::cache::Outcome>> },
    /// A request has ended, with a reply or an error.
    Replied { id: u64, answer: core::result::Result<Body, Error> },
    /// A member answered a query.
    Answered { id: u64, answer: Answer },
    /// A member confirmed that it received a query.
    Heard { id: u64, by: NodeName },
    /// A query has ended.
    Gathered { id: u64, gathered: Gathered },
    /// A callback on that member is blocked until this node accepts more messages on the topic. With `is_answer`, the
    /// member has received the same report about a callback on this node, which in turn waits for that member's
    /// callbacks.
    Stuck { by: NodeName, topic: Arc<str>, is_answer: bool },
    /// A queue to that member that refused a message has space again.
    Writable { to: NodeName },
    /// A result from the consensus group.
    Agreed(Agreed),
}

/// The outcomes of claims and other acts, identified by the numbers that the engine assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreed {
    /// The claim holds its key now.
    Granted { claim: u64, fence: u64 },
    /// That member holds the key that the claim wants.
    Blocked { claim: u64, holder: NodeName },
    /// The claim will not be granted.
    Refused { claim: u64, answer: agreement::Answer },
    /// The claim ended without being released. A handed-over claim is reported before its act completes.
    Lost { claim: u64 },
    /// The claim ended because this node is leaving or stopping.
    Withdrawn { claim: u64 },
    /// The voters refused the hand-over, so the claim still holds its key.
    Kept { claim: u64 },
    /// An act other than a claim has completed. `None` means that the session ended first, so the outcome is unknown.
    Done { number: u64, answer: Option<agreement::Answer> },
    /// A read has completed. `None` means that a voter's protocol lacks it.
    Found { number: u64, found: Option<agreement::Found> },
    /// This node's session has expired, and its ephemeral values with it.
    EphemeralsLost,
    /// The watches are cut off from the voters (`true`), or have caught up again.
    Stale(bool),
    /// A new group grants nothing for about this long. `is_first` unless that was reported before.
    Resting { left: Duration, is_first: bool },
    /// The set of voters has changed or become known, or a reset was refused.
    Voters,
    /// If that run's process is on this machine, the driver reports its exit with `Engine::on_exit`.
    Witness { run: RunId, process: Process },
    /// This node was a voter in a generation that another group has superseded. `entries` are that generation's keys.
    SetAside { generation: u32, entries: Vec<agreement::Entry> },
    /// This member's voter has state to persist: see `Engine::take_voter_flush`.
    Flush,
    /// A watched key has changed, or is gone.
    Changed(agreement::Entry),
    /// The copy of the keys under that prefix includes everything committed before `since`.
    Current { prefix: agreement::Bytes, since: Instant },
}

/// The events of a byte stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Streamed {
    /// A member opened the stream, under the body's topic. This node may write up to `limit` until it is granted more.
    Opened { id: StreamId, from: NodeName, body: Body, is_packed: bool, limit: u64 },
    /// More data arrived.
    Come { id: StreamId, chunk: Chunk },
    /// The other side has sent all of its data.
    Finished { id: StreamId },
    /// This node may write up to `limit`, counted by weight.
    Credit { id: StreamId, limit: u64 },
    /// The stream ended with an error. No `Finished` follows.
    Ended { id: StreamId, error: Error },
}

/// Input from a command-line tool, or from a member on its behalf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToolNews {
    /// The body of a TOOL frame, and the destination for the reply.
    Frame { from: Destination, is_member: bool, body: Vec<u8> },
    /// The last link to that run, which is not a member, has closed.
    Gone(RunId),
}

#[derive(Debug)]
pub struct Outbox {
    packets: Vec<Packet>,
    used: usize,
    /// Counts the calls of `clear`, and wraps.
    clears: u8,
    datagram_max: usize,
    /// The number of packets that already carry piggybacked rumors.
    pub ridden: usize,
    pub dropped: u64,
    pub events: Vec<Event>,
    /// Messages for the application. It gets them after the events.
    pub messages: Vec<Delivery>,
    /// Messages for the collections that this node has open.
    pub data: Vec<Delivery>,
    /// The timer set with `Engine::wake_at` has expired.
    pub wake: bool,
    /// There are new revocations to store: see `Engine::revocations`.
    pub revocations: bool,
    /// Broadcasts that await a verdict: see `Engine::validated`.
    pub questions: Vec<Delivery>,
    /// Joiners that await a verdict: see `Engine::judged_joiner`.
    pub joiners: Vec<Arc<Member>>,
    pub completions: Vec<Completion>,
    /// Gossip events. Empty unless `Engine::report_gossip` has enabled them.
    pub gossip: Vec<GossipEvent>,
    /// The events of byte streams.
    pub streams: Vec<Streamed>,
    /// Seeds whose names must be resolved (index into `Config::seeds`). `Input::Resolved` gives the result.
    pub resolve: Vec<usize>,
    /// Members whose link no longer reaches them. The link is closed, and the next packet opens a new one.
    pub hang_up: Vec<RunId>,
    /// Sealed packets for this node that a relay has forwarded.
    pub relayed: Vec<Vec<u8>>,
    /// The engine requests this machine's addresses. `Input::Interfaces` supplies them.
    pub interfaces: bool,
    /// Requests from command-line tools. The driver answers them without the engine.
    pub tools: Vec<ToolNews>,
}

/// Skips `clear` on an empty list, which saves several instructions at the start of every turn.
#[inline]
fn empty<T>(list: &mut Vec<T>) {
    if !list.is_empty() {
        list.clear();
    }
}

impl Outbox {
    /// `datagram_max` is the maximum datagram size, including the envelope.
    pub fn new(datagram_max: usize) -> Outbox {
        Outbox {
            packets: Vec::new(),
            used: 0,
            clears: 0,
            ridden: 0,
            datagram_max,
            dropped: 0,
            events: Vec::new(),
            messages: Vec::new(),
            data: Vec::new(),
            wake: false,
            revocations: false,
            questions: Vec::new(),
            joiners: Vec::new(),
            completions: Vec::new(),
            gossip: Vec::new(),
            streams: Vec::new(),
            resolve: Vec::new(),
            hang_up: Vec::new(),
            relayed: Vec::new(),
            interfaces: false,
            tools: Vec::new(),
        }
    }

    /// Sets the largest datagram from now on, because nodes that share an outbox may have different limits.
    pub fn set_datagram_max(&mut self, datagram_max: usize) {
        self.datagram_max = datagram_max;
    }

    /// Empties the outbox and keeps most of its memory.
    pub fn clear(&mut self) {
        self.used = 0;
        self.clears = self.clears.wrapping_add(1);
        if self.clears == 0 {
            self.release_large_buffers();
        }
        self.ridden = 0;
        self.dropped = 0;
        self.wake = false;
        self.revocations = false;
        self.interfaces = false;
        empty(&mut self.events);
        empty(&mut self.messages);
        empty(&mut self.data);
        empty(&mut self.questions);
        empty(&mut self.joiners);
        empty(&mut self.completions);
        empty(&mut self.gossip);
        empty(&mut self.streams);
        empty(&mut self.resolve);
        empty(&mut self.hang_up);
        empty(&mut self.relayed);
        empty(&mut self.tools);
    }

    /// Buffers circulate between outboxes and links. Without this, rare large packets would inflate all of them over
    /// hours.
    #[cold]
    pub fn release_large_buffers(&mut self) {
        debug_assert_eq!(self.used, 0);
        self.packets.retain(|packet| packet.buf.capacity() <= self.datagram_max.max(SMALL_MAX));
    }

    #[inline]
    pub fn packets(&mut self) -> &mut [Packet] {
        &mut self.packets[..self.used]
    }

    pub fn is_empty(&self) -> bool {
        self.used == 0 && !self.has_more_than_packets()
    }

    /// Whether there is output for the application or for collections, or a request to the driver.
    #[inline]
    pub fn has_more_than_packets(&self) -> bool {
        self.has_news() || !self.data.is_empty() || self.wake || !self.resolve.is_empty() || self.interfaces
    }

    /// Whether there is anything for the application, besides the data of collections.
    pub fn has_news(&self) -> bool {
        let direct = self.events.is_empty() && self.messages.is_empty() && self.completions.is_empty();
        self.revocations || !(direct && self.streams.is_empty() && self.questions.is_empty() && self.joiners.is_empty())
    }

    /// Appends a frame to the open packet for `to`, or to a new one. A frame that is too large for a datagram goes by
    /// stream.
    pub fn send(&mut self, to: Destination, frame: &Frame<'_>) {
        if let Some(i) = self.open(to) {
            let buf = &mut self.packets[i].buf;
            let len = buf.len();
            frame.write(buf);
            if self.packets[i].buf.len() + encryption::TAG <= self.limit(to.via) {
                return;
            }
            self.packets[i].buf.truncate(len);
        }
        let Some(i) = self.add(to) else { return };
        frame.write(&mut self.packets[i].buf);
        if self.packets[i].buf.len() + encryption::TAG > self.limit(to.via) {
            debug_assert!(
                self.packets[i].buf.len() + encryption::TAG <= encryption::ENVELOPE_MAX,
                "frames are bounded"
            );
            self.packets[i].to.via = Via::Stream;
        }
    }

    /// Like [`Outbox::send`], with a lower limit on the size of the datagram.
    pub fn send_within(&mut self, limit: usize, to: Destination, frame: &Frame<'_>) {
        let usual = self.datagram_max;
        self.datagram_max = usual.min(limit);
        self.send(to, frame);
        self.datagram_max = usual;
    }

    /// Like [`Outbox::send`], for a frame that would be the same at each retry, so a small MTU must not drop it. One
    /// that exceeds a [safe datagram](safe_datagram) goes by both transports, because either may be blocked.
    pub fn send_repair(&mut self, to: Destination, frame: &Frame<'_>) {
        let first = self.used;
        self.send_within(safe_datagram(self.datagram_max), to, frame);
        let is_streamed =
            |packet: &Packet| packet.to.via != to.via && packet.buf.len() + encryption::TAG <= self.datagram_max;
        if self.packets[first..self.used].iter().any(is_streamed) {
            self.send(to, frame);
        }
    }

    /// Starts a new packet, to which rumors can be added.
    pub fn add(&mut self, to: Destination) -> Option<usize> {
        if self.used == PACKETS_MAX {
            self.dropped += 1;
            return None;
        }
        if self.used == self.packets.len() {
            self.packets.push(Packet { to, buf: Vec::with_capacity(self.datagram_max) });
        }
        let packet = &mut self.packets[self.used];
        packet.to = to;
        packet.buf.clear();
        packet.buf.resize(encryption::HEADER, 0);
        // Release the memory left by a burst of large replies.
        packet.buf.shrink_to(if self.used < LARGE_MAX { TOGETHER_MAX } else { self.datagram_max.max(SMALL_MAX) });
        self.used += 1;
        Some(self.used - 1)
    }

    /// Appends a frame to packet `i` if it fits, and returns whether it did.
    pub fn try_append(&mut self, i: usize, frame: &Frame<'_>) -> bool {
        let limit = self.limit(self.packets[i].to.via);
        let buf = &mut self.packets[i].buf;
        let len = buf.len();
        frame.write(buf);
        let fits = buf.len() + encryption::TAG <= limit;
        if !fits {
            buf.truncate(len);
        }
        fits
    }

    /// Whether packet `i` has no frame.
    pub fn is_blank(&self, i: usize) -> bool {
        self.packets[i].frames().is_empty()
    }

    /// Removes the last packet.
    pub fn remove_last(&mut self) {
        self.used -= 1;
    }

    /// The total size of all packets.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.packets[..self.used].iter().map(|p| p.buf.len()).sum()
    }

    /// Whether half of the packets are used. The other half is reserved for the rest of this turn.
    pub fn is_half_full(&self) -> bool {
        self.used >= PACKETS_MAX / 2
    }

    pub fn len(&self) -> usize {
        self.used
    }

    pub fn destination(&self, i: usize) -> Destination {
        self.packets[i].to
    }

    fn open(&self, to: Destination) -> Option<usize> {
        (0..self.used).rev().find(|&i| self.packets[i].to == to)
    }

    fn limit(&self, via: Via) -> usize {
        match via {
            Via::Datagram => self.datagram_max,
            Via::Stream => TOGETHER_MAX,
        }
    }

    /// The frames that were sent, read back by the real decoder. For tests and transcripts.
    pub fn frames(&self) -> impl Iterator<Item = (Destination, Frame<'_>)> {
        self.packets[..self.used]
            .iter()
            .flat_map(|p| crate::wire::frame::Frames::parse(p.frames()).expect("we wrote it").map(move |f| (p.to, f)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_of_a_large_packet_is_reused_for_a_while_and_then_released() {
        let to = Destination { addr: "127.0.0.1:1".parse().unwrap(), run: None, via: Via::Stream };
        let mut out = Outbox::new(1400);
        out.send(to, &Frame::Message { topic: "", data: &[0; 30_000] });
        let capacities = [(); 256].map(|()| {
            out.clear();
            out.add(to);
            out.packets()[0].buf.capacity()
        });
        assert!(capacities[0] >= 30_000 && capacities[255] <= SMALL_MAX);
    }
}
