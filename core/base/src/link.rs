//! The sans-I/O state of one end of a link: the peer's run, and the send queue.
//!
//! ```text
//! dialed    Connecting ──connected──▶ Open { run: None } ───its peer has answered──▶ Open { run }
//! accepted  Stranger ──valid record──▶ Claimed { run } ─────its peer has answered──▶ Open { run }
//! ```
//!
//! Each end sends a challenge in its first record, and the other echoes it in its next. A valid record alone does not
//! authenticate the connection, because an attacker may have intercepted it elsewhere. The dialing end sends without
//! waiting for that proof, because it chose the address. The accepting end holds packets for the run until it has the
//! proof, except for replies to the link's own records.
//!
//! A link belongs to the run of its first valid record, and a record from another run closes it. Invalid bytes do not
//! keep it alive. Packets wait unsealed in a queue that is bounded in bytes, and are sealed in send order.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::config::Config;
use crate::id::RunId;
use crate::outbox::{Destination, Packet, Via};
use crate::time::{Duration, Instant};
use crate::wire::encryption::{Envelope, HEADER, Handshake};
use crate::wire::stream::{PREFIX, RECORD_MAX_STRANGER, StreamReader};

/// The maximum number of accepted connections without a valid record. Beyond it the oldest is closed. A member sends a
/// valid record immediately, so a flood only displaces its own connections.
pub const STRANGERS_MAX: usize = 256;

/// The maximum number of those from one address, whose next connection displaces only its own oldest. It is half of the
/// total, because many members may share an address and connect simultaneously.
pub const STRANGERS_OF_ONE: usize = STRANGERS_MAX / 2;

/// The approximate number of bytes sealed ahead for one write.
const WRITE_AHEAD: usize = 64 << 10;

/// The largest packet that may be the first one on a link. Sealing adds less than 1 KiB to it.
const FIRST_MAX: usize = RECORD_MAX_STRANGER - (1 << 10);

/// A dialed link is closed after this many `link_timeout`s without a record. The engine pings after one and has the
/// result after a second, so this limit matters only for addresses at which it knows no member.
const MUTE: u32 = 3;

/// A peer that claims a link should answer the challenge immediately. After this fraction of `link_timeout`, packets
/// stop waiting and the run is dialed at its own address. Not derived.
pub const ANSWERS: u32 = 8;

/// The network of stand-in addresses. Routers discard packets to it (RFC 6666).
const STAND_INS: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);

/// A placeholder address for a peer without an IP address, such as the far end of a Unix socket or a name that only a
/// proxy can resolve. Each such peer gets its own number. Stand-ins are meaningless to other nodes, and packets to them
/// always use a stream.
pub fn stand_in(number: u64) -> SocketAddr {
    SocketAddr::new(Ipv6Addr::from_bits(STAND_INS.to_bits() | u128::from(number)).into(), 1)
}

pub fn is_stand_in(addr: SocketAddr) -> bool {
    matches!(addr.ip(), IpAddr::V6(ip) if ip.to_bits() >> 64 == STAND_INS.to_bits() >> 64)
}

/// The observed address to report to a peer. A stand-in is reported as loopback, which the peer ignores.
pub fn observed(from: SocketAddr) -> SocketAddr {
    if is_stand_in(from) { SocketAddr::from((Ipv4Addr::LOCALHOST, 1)) } else { from }
}

/// The options for links.
#[derive(Clone, Copy, Debug)]
pub struct LinkLimits {
    pub links: usize,
    pub queue: usize,
    pub idle: Duration,
    pub timeout: Duration,
}

impl LinkLimits {
    pub fn of(config: &Config) -> LinkLimits {
        LinkLimits {
            links: config.max_links,
            queue: config.link_queue_max(),
            idle: config.link_idle,
            timeout: config.link_timeout,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Connecting {
        until: Instant,
    },
    /// Accepted, but no valid record has arrived yet.
    Stranger {
        until: Instant,
    },
    /// Accepted, and a valid record from that run has arrived.
    Claimed {
        run: RunId,
        until: Instant,
    },
    /// `run` is the run that has answered our challenge.
    Open {
        run: Option<RunId>,
    },
}

pub struct LinkEnd {
    pub peer: SocketAddr,
    pub stage: Stage,
    pub reader: StreamReader,
    /// The run that the queued packets are addressed to. The link may break before that run has sent a record.
    meant: Option<RunId>,
    /// When the connection was made.
    pub opened: Instant,
    /// When the last record arrived or was written.
    pub last: Instant,
    /// The challenge that the peer must echo, sent in every record until it does. The driver then replaces it, so that
    /// a replayed answer cannot reopen a session that was evicted in the meantime.
    pub challenge: u64,
    /// The part of the handshake that our next record has to carry.
    owed: Handshake,
    owed_to: Option<RunId>,
    queue: VecDeque<Packet>,
    /// Packets for the run that claims the link. They wait until it has answered the challenge.
    waiting: VecDeque<Packet>,
    /// The bytes in both queues.
    queued: usize,
    /// The bytes that are sealed but not yet written.
    unwritten: usize,
    /// A record addressed to a run has been sealed. After it, the peer accepts records of any size.
    has_addressed: bool,
}

impl LinkEnd {
    pub fn new(peer: SocketAddr, stage: Stage, now: Instant) -> LinkEnd {
        LinkEnd {
            peer,
            stage,
            reader: StreamReader::new(),
            meant: None,
            opened: now,
            last: now,
            challenge: 0,
            owed: Handshake::default(),
            owed_to: None,
            queue: VecDeque::new(),
            waiting: VecDeque::new(),
            queued: 0,
            unwritten: 0,
            has_addressed: false,
        }
    }

    /// The run that the link's records come from.
    pub fn speaker(&self) -> Option<RunId> {
        match self.stage {
            Stage::Claimed { run, .. } => Some(run),
            _ => self.run(),
        }
    }

    /// The run that loses a link when this one ends.
    pub fn leads_to(&self) -> Option<RunId> {
        self.run().or(self.meant)
    }

    pub fn run(&self) -> Option<RunId> {
        match self.stage {
            Stage::Open { run } => run,
            _ => None,
        }
    }

    /// When the driver must act if the link stays idle.
    pub fn deadline(&self, limits: &LinkLimits) -> Instant {
        match self.stage {
            Stage::Connecting { until } | Stage::Stranger { until } => until,
            // On a slow link, the echo waits behind the data that the dialing end sent first.
            Stage::Claimed { until, .. } => (self.last + limits.timeout).min(self.opened + limits.idle).max(until),
            Stage::Open { run: None } => (self.last + limits.idle).min(self.opened + limits.timeout * MUTE),
            Stage::Open { run: Some(_) } => self.last + limits.idle,
        }
    }

    /// Returns false if the queue is full. An empty queue accepts any packet, however large.
    pub fn enqueue(&mut self, packet: Packet, max: usize) -> bool {
        let size = packet.buf.len();
        let waiting = self.queued + self.unwritten;
        if waiting > 0 && waiting + size > max {
            return false;
        }
        self.queued += size;
        self.meant = packet.to.run.or(self.meant);
        if matches!(self.stage, Stage::Claimed { .. }) && packet.to.addr != self.peer {
            self.waiting.push_back(packet);
        } else {
            self.queue.push_back(packet);
        }
        true
    }

    /// Records that the outgoing connection is established.
    pub fn connected(&mut self, now: Instant) {
        if let Stage::Connecting { .. } = self.stage {
            (self.stage, self.opened) = (Stage::Open { run: None }, now);
        }
    }

    /// Releases the held packets, because the peer has answered the challenge.
    pub fn prove(&mut self, run: RunId) {
        self.stage = Stage::Open { run: Some(run) };
        self.queue.append(&mut self.waiting);
    }

    /// Takes the packets that waited for the peer's answer, for another link of that run.
    pub fn give_up_waiting(&mut self) -> VecDeque<Packet> {
        self.queued -= self.waiting.iter().map(|packet| packet.buf.len()).sum::<usize>();
        core::mem::take(&mut self.waiting)
    }

    pub fn take_over(&mut self, mut packets: VecDeque<Packet>) {
        self.queued += packets.iter().map(|packet| packet.buf.len()).sum::<usize>();
        self.queue.append(&mut packets);
    }

    /// Attaches this handshake to the next record. If none is queued and `run` is known, an empty one is sent.
    pub fn owe(&mut self, reply: Handshake, run: Option<RunId>) {
        (self.owed, self.owed_to) = (reply, run);
    }

    /// Whether anything is waiting to be written.
    pub fn has_work(&self) -> bool {
        self.queued + self.unwritten > 0
    }

    /// The number of unsealed packets.
    pub fn unsealed(&self) -> usize {
        self.queue.len() + self.waiting.len()
    }

    /// Seals packets for the next write, and passes each to `record`. The caller reports the bytes written with
    /// [`LinkEnd::wrote`].
    pub fn seal_ahead(&mut self, envelope: &Envelope, mut record: impl FnMut(Vec<u8>)) {
        if self.owed.matters() && self.owed_to.is_some() && self.queue.is_empty() {
            let to = Destination { addr: self.peer, run: self.owed_to, via: Via::Stream };
            self.queued += HEADER;
            self.queue.push_back(Packet { to, buf: vec![0; HEADER] });
        }
        while self.unwritten < WRITE_AHEAD
            && let Some(Packet { to, buf: mut sealed }) = self.queue.pop_front()
        {
            if !self.has_addressed && to.run.is_some() && sealed.len() > FIRST_MAX {
                // The peer would close the link on so large a first record, so send an empty one first.
                self.queue.push_front(Packet { to, buf: core::mem::replace(&mut sealed, vec![0; HEADER]) });
                self.queued += HEADER;
            }
            self.has_addressed |= to.run.is_some();
            self.queued -= sealed.len();
            envelope.seal_record_with(self.handshake(), to.run, &mut sealed);
            if !sealed.is_empty() {
                self.unwritten += PREFIX + sealed.len();
                record(sealed);
            }
        }
    }

    pub fn wrote(&mut self, n: usize) {
        self.unwritten -= n;
    }

    fn handshake(&mut self) -> Handshake {
        let reply = core::mem::take(&mut self.owed);
        let asks = self.run().is_none() || reply.challenge != 0;
        reply.with_challenge(if asks { self.challenge } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::encryption::Limits;
    use crate::wire::stream::write_record;

    /// Found by fuzzing: a broadcast of more than 128 KiB was the first record of a new link, and the peer closed the
    /// link.
    #[test]
    fn the_queue_follows_the_window_unless_it_is_set() {
        let mut config = Config::new();
        config.set("lane_window", "4MiB").unwrap();
        assert_eq!(LinkLimits::of(&config).queue, 16 << 20);
        config.set("link_queue", "2MiB").unwrap();
        assert_eq!(LinkLimits::of(&config).queue, 2 << 20);
    }

    #[test]
    fn a_large_first_packet_follows_an_empty_record() {
        let (run, addr, now) = (|id| RunId::new(id).unwrap(), "127.0.0.1:1".parse().unwrap(), Instant::ZERO);
        let limits = Limits { max_sessions: 1, derive_rate: 10 };
        let [near, far] = [1, 2].map(|id| Envelope::new("", &[[7; 32]], run(id), [id as u8; 32], limits));
        let to = Destination { addr, run: Some(run(2)), via: Via::Stream };
        for (len, expected) in [(FIRST_MAX - HEADER, 2), (RECORD_MAX_STRANGER, 3)] {
            let (mut end, mut stream) = (LinkEnd::new(addr, Stage::Open { run: None }, now), Vec::new());
            end.challenge = near.link_challenge();
            (0..2).for_each(|_| assert!(end.enqueue(Packet { to, buf: vec![0; HEADER + len] }, usize::MAX)));
            while end.has_work() {
                let before = stream.len();
                end.seal_ahead(&near, |sealed| write_record(&mut stream, &sealed));
                end.wrote(stream.len() - before);
            }
            let (mut sessions, mut records) = (far.sessions(), 0);
            let read = StreamReader::new().push(&mut stream, |record| {
                records += 1;
                !far.open_record(&mut sessions, now, (addr, 0), record).unwrap().stranger
            });
            assert_eq!((read, records), (Ok(()), expected));
        }
    }
}
