//! Packets in flight between engines, through the network and the envelope or its stand-in.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::machine::{Machine, Node};
use super::{Entry, Happening, KINDS, Letter, NodeIndex, World, index};
use crate::faulty_network::{Damage, Fate, chance};
use bruit_proto::config::Transport;
use bruit_proto::engine::{Inbound, Input};
use bruit_proto::id::RunId;
use bruit_proto::outbox::{Destination, Via};
use bruit_proto::rng::mix;
use bruit_proto::sorted::sort_by_key;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::encryption::{self, Opened};
use bruit_proto::wire::frame::Frames;
use bruit_proto::wire::frame::next_version::in_later_words;

/// The size of the IPv4 and UDP headers of a datagram.
const UDP_IP: usize = 28;

/// How many old datagrams are kept for `replay`.
const RECORDED: usize = 64;

/// A packet on its way.
pub(super) struct Parcel {
    pub to: SocketAddr,
    pub run: Option<RunId>,
    pub from: SocketAddr,
    pub by: u32,
    pub sender: RunId,
    pub via: Via,
    pub kind: Kind,
    /// The kind of its first frame.
    pub frame: u8,
    /// Sealed, or with room for the envelope's header.
    pub bytes: Vec<u8>,
    /// `late` or `reorder` has delayed it.
    pub delayed: bool,
    /// How many arrivals are still to come, plus one if it is kept for `replay`.
    pub holders: u32,
}

/// A packet in flight: see [`World::pending_packets`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingPacket {
    pub from: NodeIndex,
    /// `None`: no node has the address to which it was sent.
    pub to: Option<NodeIndex>,
    pub arrives: Instant,
    /// The network has delayed it, by [`Network::late`](crate::Network::late) or `reorder`.
    pub delayed: bool,
    /// The kind of its first frame.
    pub kind: u8,
}

/// A packet that a blocked machine could not send.
pub(super) struct Unsent {
    pub parcel: u32,
    pub fate: Fate,
    pub since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Packet,
    /// The answer of a closed port.
    Unreachable,
}

impl World {
    /// The packets in flight, in order of arrival.
    pub fn pending_packets(&self) -> Vec<PendingPacket> {
        let packet = |(at, entry)| {
            let Entry::Arrival(parcel) = entry else { return None };
            let p = &self.parcels[parcel as usize];
            (p.kind == Kind::Packet).then(|| PendingPacket {
                from: p.by as usize,
                to: self.at(p.to),
                arrives: at,
                delayed: p.delayed,
                kind: p.frame,
            })
        };
        let mut packets: Vec<PendingPacket> = self.queue.entries().filter_map(packet).collect();
        sort_by_key(&mut packets, |p| (p.arrives, p.from, p.to, p.kind, p.delayed));
        packets
    }

    /// The number of packets in flight that the network has delayed.
    pub fn pending_delayed(&self) -> usize {
        self.pending_packets().iter().filter(|packet| packet.delayed).count()
    }

    pub(super) fn send(&mut self, i: NodeIndex, to: Destination, buf: &[u8]) {
        let to =
            if self.nodes[i].config.transport == Transport::Tcp { Destination { via: Via::Stream, ..to } } else { to };
        if self.nodes[i].later {
            let mut later = buf[..encryption::HEADER].to_vec();
            in_later_words(self.nodes[i].run, &buf[encryption::HEADER..], &mut later);
            return self.send_as_it_is(i, to, &later);
        }
        self.send_as_it_is(i, to, buf);
    }

    fn send_as_it_is(&mut self, i: NodeIndex, to: Destination, buf: &[u8]) {
        let frames = &buf[encryption::HEADER..];
        self.trace = hash(mix(self.trace ^ i as u64), frames);
        if self.transcript.is_some() {
            self.write_down(i, to, frames);
        }
        let len = buf.len() + encryption::TAG + UDP_IP;
        let kind = usize::from(frames.first().copied().unwrap_or(0)).min(KINDS - 1);
        self.traffic.packets[kind] += 1;
        self.traffic.bytes[kind] += len as u64;
        let sent = &mut self.nodes[i].sent;
        *sent = (sent.0 + 1, sent.1 + len as u64);

        let receiver = self.at(to.addr).or_else(|| index(to.addr).filter(|&j| j < self.nodes.len()));
        let mut fate = self.paths.send(&mut self.rng, self.now, i, receiver, to.via, len);
        if to.via == Via::Datagram && receiver.is_some_and(|j| self.nodes[j].config.transport == Transport::Tcp) {
            // It has no socket for datagrams.
            fate.arrivals = [None, None];
        }
        self.fates.sent += 1;
        self.fates.duplicated += u64::from(fate.arrivals[1].is_some());
        self.fates.damaged += u64::from(fate.damage.is_some());
        self.fates.delayed += u64::from(fate.delayed);
        if let Some(log) = &mut self.log {
            let lost = fate.arrivals == [None, None] || receiver.is_some_and(|j| self.nodes[j].dark);
            let Node { run, addr, .. } = self.nodes[i];
            let letter = Letter { from: i, run, addr, to, frames: frames.to_vec(), lost };
            log.push((self.now, Happening::Packet(letter)));
        }
        if fate.arrivals == [None, None] {
            self.fates.lost += 1;
            if let (Via::Stream, Some(run), false) = (to.via, to.run, fate.swallowed) {
                // TCP retransmits for some time, and then gives up.
                let timeout = self.nodes[i].config.link_timeout;
                self.break_link(i, run, timeout);
            }
            return;
        }
        let mut bytes = match self.free.last() {
            Some(&free) => core::mem::take(&mut self.parcels[free as usize].bytes),
            None => Vec::new(),
        };
        bytes.clear();
        bytes.extend_from_slice(buf);
        let node = &mut self.nodes[i];
        if let Some(envelope) = &node.envelope {
            let handshake = match to.run {
                Some(run) => node.replies[to.via as usize].take(run, usize::MAX),
                None => envelope.hello(node.clock.now(self.now).mono),
            };
            match to.via {
                Via::Datagram => envelope.seal_with(handshake, to.run, &mut bytes),
                Via::Stream => envelope.seal_record_with(handshake, to.run, &mut bytes),
            }
        }
        let node = &self.nodes[i];
        match fate.damage {
            Some(_) if node.envelope.is_none() => {
                // The checksum of the envelope would be wrong.
                self.refused += 1;
                return;
            }
            Some(Damage::Flip { bit }) => {
                let bit = bit % (bytes.len() * 8);
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
            Some(Damage::Cut { len }) => bytes.truncate(len.min(bytes.len() - 1)),
            None => {}
        }
        let parcel = self.keep(Parcel {
            to: to.addr,
            run: to.run,
            from: node.addr,
            by: i as u32,
            sender: node.run,
            via: to.via,
            kind: Kind::Packet,
            frame: kind as u8,
            bytes,
            delayed: fate.delayed,
            holders: 0,
        });
        if to.via == Via::Datagram && self.paths.network.replay > 0.0 {
            self.record_and_replay(parcel);
        }
        if matches!(self.nodes[i].state, Machine::Blocked | Machine::Hung { .. }) {
            self.parcels[parcel as usize].holders += 1;
            let since = self.now;
            self.nodes[i].unsent.push(Unsent { parcel, fate, since });
            return;
        }
        self.dispatch(parcel, fate);
    }

    /// Posts the arrivals of a packet.
    pub(super) fn dispatch(&mut self, parcel: u32, fate: Fate) {
        for at in fate.arrivals.into_iter().flatten() {
            self.parcels[parcel as usize].holders += 1;
            self.post(at, Entry::Arrival(parcel));
        }
    }

    /// Keeps this datagram for later, and may send an old one to its receiver once more.
    fn record_and_replay(&mut self, parcel: u32) {
        self.parcels[parcel as usize].holders += 1;
        self.recorded.push_back(parcel);
        if self.recorded.len() > RECORDED {
            let oldest = self.recorded.pop_front().expect("there are some");
            self.drop_parcel(oldest);
        }
        if chance(&mut self.rng, self.paths.network.replay) {
            let old = self.recorded[self.rng.index(self.recorded.len())];
            self.parcels[old as usize].holders += 1;
            let at = self.now + self.paths.network.delay.draw(&mut self.rng);
            self.post(at, Entry::Arrival(old));
        }
    }

    /// Node `i` closes its link with that run, because the link does not work.
    pub(super) fn hang_up(&mut self, i: NodeIndex, run: RunId) {
        if let Some(j) = self.nodes.iter().position(|node| node.run == run) {
            self.paths.hang_up(i, j);
        }
        self.break_link(i, run, Duration::ZERO);
    }

    /// After some time node `i` notices that its link with that run has ended.
    pub(super) fn break_link(&mut self, i: NodeIndex, run: RunId, after: Duration) {
        // It makes no difference to a node that has nothing under way on the link.
        if !self.nodes[i].inspect(|engine| engine.minds_link(run)) || !self.breaking.insert((i, run)) {
            return;
        }
        let sender = self.nodes[i].run;
        self.after(after, move |world| {
            world.breaking.remove(&(i, run));
            let node = &world.nodes[i];
            if node.up && node.run == sender && node.state == Machine::Running {
                world.turn(i, |engine, now, out| engine.handle(now, Input::Severed { run, last: true }, out));
            }
        });
    }

    fn write_down(&mut self, i: NodeIndex, to: Destination, frames: &[u8]) {
        let Some(lines) = &mut self.transcript else { return };
        let ms = self.now.as_nanos() / 1_000_000;
        let via = if to.via == Via::Stream { " (stream)" } else { "" };
        for frame in Frames::parse(frames).expect("we wrote it") {
            lines.push(alloc::format!("{ms:>6} ms  {} → {}{via}  {frame}", self.nodes[i].name, to.addr.port()));
        }
    }

    pub(super) fn arrive(&mut self, parcel: u32) -> Option<NodeIndex> {
        let p = &self.parcels[parcel as usize];
        let Some(i) = self.at(p.to) else {
            self.nobody_there(parcel);
            return None;
        };
        let node = &mut self.nodes[i];
        let reads = node.state == Machine::Running;
        if reads && node.busy <= self.now && node.held.is_empty() {
            let service = node.service;
            if !service.is_zero() {
                node.busy = self.now + service;
            }
            self.take_in(i, parcel);
            return Some(i);
        }
        if p.via == Via::Datagram && node.held.len() >= self.receive_queue {
            node.overflowed = true;
            self.overflowed += 1;
            self.drop_parcel(parcel);
            return None;
        }
        node.held.push_back(parcel);
        if reads && node.held.len() == 1 {
            let ready = node.busy;
            self.post(ready, Entry::Ready(i as u32));
        }
        None
    }

    /// The node reads the packets that wait, as fast as it can.
    pub(super) fn serve(&mut self, i: NodeIndex) {
        let overflowed = core::mem::take(&mut self.nodes[i].overflowed);
        if overflowed && self.candid && self.nodes[i].up {
            // The lost datagrams may have been answers. So the node must not blame others for missing answers.
            let lost = self.nodes[i].config.stall_threshold;
            self.with_engine(i, |engine| engine.stalled(lost));
        }
        // Reading packets must not move the deadline, or the engine would not learn how late its tick is.
        let deadline = self.nodes[i].deadline;
        while self.nodes[i].up && self.nodes[i].state == Machine::Running {
            let Some(parcel) = self.nodes[i].held.pop_front() else { break };
            let service = self.nodes[i].service;
            self.take_in(i, parcel);
            if !service.is_zero() {
                self.nodes[i].busy = self.now + service;
                if !self.nodes[i].held.is_empty() {
                    self.post(self.now + service, Entry::Ready(i as u32));
                }
                break;
            }
        }
        if let Some(due) = deadline.filter(|d| *d <= self.now && self.nodes[i].up) {
            self.nodes[i].deadline = Some(due);
            self.set_timer(i, due);
        }
    }

    fn nobody_there(&mut self, parcel: u32) {
        let p = &self.parcels[parcel as usize];
        let by = p.by as usize;
        let dark = index(p.to).and_then(|i| self.nodes.get(i)).is_none_or(|node| node.dark && node.addr == p.to);
        if dark || p.kind == Kind::Unreachable || self.nodes[by].run != p.sender {
            return self.drop_parcel(parcel);
        }
        // A closed port answers.
        let answer = Parcel {
            to: p.from,
            run: Some(p.sender),
            from: p.to,
            by: p.by,
            sender: p.sender,
            via: p.via,
            kind: Kind::Unreachable,
            frame: 0,
            bytes: Vec::new(),
            delayed: false,
            holders: 1,
        };
        self.drop_parcel(parcel);
        let answer = self.keep(answer);
        self.post(self.now + Duration::from_millis(1), Entry::Arrival(answer));
    }

    /// Passes a packet through the envelope to the engine.
    fn take_in(&mut self, i: NodeIndex, parcel: u32) {
        let mut bytes = core::mem::take(&mut self.parcels[parcel as usize].bytes);
        let p = &self.parcels[parcel as usize];
        let (from, by, via, sender, run) = (p.from, p.by as usize, p.via, p.sender, p.run);
        let node = &self.nodes[i];
        let mine = run.is_none_or(|run| run == node.run);
        self.fates.received += u64::from(p.kind == Kind::Packet);
        if p.kind == Kind::Unreachable {
            if mine {
                self.turn(i, |engine, now, out| engine.handle(now, Input::Unreachable { addr: from, via }, out));
            }
        } else if node.envelope.is_some() {
            self.open_and_take_in(i, from, via, &mut bytes.clone());
        } else if mine && node.label == self.nodes[by].label {
            let frames = &bytes[encryption::HEADER..];
            let packet = Inbound { from, run: sender, stranger: run.is_none(), via, frames };
            self.give_to_engine(i, packet);
        } else {
            self.refused += 1;
        }
        if let (Some(run), Via::Stream, Kind::Packet) = (run.filter(|_| !mine), via, self.parcels[parcel as usize].kind)
        {
            // Another run has this address now, and closes the link.
            self.break_link(by, run, Duration::from_millis(1));
        }
        core::mem::swap(&mut self.parcels[parcel as usize].bytes, &mut bytes);
        self.drop_parcel(parcel);
    }

    fn open_and_take_in(&mut self, i: NodeIndex, from: SocketAddr, via: Via, bytes: &mut [u8]) {
        let node = &mut self.nodes[i];
        let (Some(envelope), Some(sessions)) = (&node.envelope, &mut node.sessions) else { return };
        let now = node.clock.now(self.now).mono;
        let opened = match via {
            Via::Datagram => envelope.open(sessions, now, from, bytes),
            Via::Stream => envelope.open_record(sessions, now, (from, 0), bytes),
        };
        let Opened { from: run, stranger, frames, reply, .. } = match opened {
            Ok(opened) => opened,
            Err(reject) => {
                self.refused += 1;
                self.rejects[reject as usize] += 1;
                return;
            }
        };
        node.replies[via as usize].note(run, from, reply, stranger);
        while let Some(held) = self.nodes[i].sessions.as_mut().and_then(|sessions| sessions.next_held()) {
            let packet = Inbound { from: held.from, run: held.run, stranger: false, via, frames: &held.frames };
            self.give_to_engine(i, packet);
        }
        if !frames.is_empty() {
            let packet = Inbound { from, run, stranger, via, frames };
            self.give_to_engine(i, packet);
        }
        let alone: Vec<_> = self.nodes[i].replies[via as usize].rest().collect();
        for (run, addr, handshake) in alone {
            self.nodes[i].replies[via as usize].note(run, addr, handshake, true);
            self.send(i, Destination { addr, run: Some(run), via }, &[0; encryption::HEADER]);
        }
    }

    /// As a driver does it: a node with an identity first verifies signatures.
    pub(super) fn give_to_engine(&mut self, i: NodeIndex, packet: Inbound<'_>) {
        let forged = (self.forger == Some(packet.run)).then(|| super::identities::forge(packet.frames));
        let packet = Inbound { frames: forged.as_deref().unwrap_or(packet.frames), ..packet };
        let (node, mut unproven) = (&mut self.nodes[i], Vec::new());
        if let Some(verifier) = &mut node.verifier {
            verifier.find_unproven(packet.frames, &mut unproven);
        }
        self.turn(i, |engine, now, out| engine.handle_checked(now, packet, &unproven, out));
    }

    fn keep(&mut self, parcel: Parcel) -> u32 {
        match self.free.pop() {
            Some(free) => {
                self.parcels[free as usize] = parcel;
                free
            }
            None => {
                self.parcels.push(parcel);
                (self.parcels.len() - 1) as u32
            }
        }
    }

    pub(super) fn drop_parcel(&mut self, parcel: u32) {
        let p = &mut self.parcels[parcel as usize];
        p.holders = p.holders.saturating_sub(1);
        if p.holders == 0 {
            self.free.push(parcel);
        }
    }
}

fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let hash = words.iter().fold(seed, |h, &word| mix(h ^ u64::from_le_bytes(word)));
    rest.iter().fold(hash, |h, &b| mix(h ^ u64::from(b)))
}
