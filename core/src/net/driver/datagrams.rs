//! Datagrams: they are read from the socket, opened without the engine's lock, and passed to the engine in small
//! groups. The kernel's reports about sent datagrams are handled here, too.

use std::borrow::Cow;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;

use super::{Budget, Driven, Driver, Io, Key, Timers};
use crate::delivery::logging::level;
use bruit_os::clock;
use bruit_os::udp::{Called, Datagram, Failures, Reports};
use bruit_proto::engine::{Inbound, Input};
use bruit_proto::outbox::{Outbox, Via};
use bruit_proto::time::{Duration, Now};
use bruit_proto::wire::encryption::{Opened, Replies};

/// How many datagrams the engine gets under one lock. They are few, because their answers share one outbox.
pub(super) const AT_ONCE: usize = 8;

/// Fills the unused places of a list of senders.
const NOBODY: Called =
    Called { by: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0), at: IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

/// The places that a turn of an engine writes to.
struct Writes<'a> {
    out: &'a mut Outbox,
    timers: &'a mut Timers,
    replies: &'a mut Replies,
}

impl<N: Driven> Io<N> {
    /// Opens at most `MOST` datagrams, and passes them to the engine under one lock. False: nothing more can be done.
    fn hear<'a, const MOST: usize>(
        &mut self,
        slot: usize,
        now: Now,
        datagrams: &mut impl Iterator<Item = Datagram<'a>>,
        stall: &mut Option<Duration>,
        writes: &mut Writes<'_>,
    ) -> bool {
        // For frames that were compressed.
        let mut plain: [Vec<u8>; MOST] = [const { Vec::new() }; MOST];
        let buffers = &mut plain.iter_mut();
        let mut opened: [Option<Inbound<'_>>; MOST] = [const { None }; MOST];
        let places = &mut opened.iter_mut();
        let (mut called, mut callers) = ([NOBODY; MOST], 0);
        for Datagram { from, at, bytes } in datagrams {
            let Some(inbound) = self.opened(now, from, bytes, writes.replies) else { continue };
            if let (Some(at), Some(place)) = (at, called.get_mut(callers)) {
                *place = Called { by: from, at };
                callers += 1;
            }
            // The engine needs no packet that has only a handshake.
            if inbound.frames.is_empty() {
                continue;
            }
            let frames = match self.sockets.packing.unpacked(self.node.tally(), &inbound) {
                Some(Cow::Borrowed(frames)) => frames,
                Some(Cow::Owned(frames)) => {
                    let buffer = buffers.next().expect("there is one for each place");
                    *buffer = frames;
                    buffer
                }
                None => continue,
            };
            let inbound = Inbound { frames, ..inbound };
            self.node.log_received(&inbound);
            *places.next().expect("the loop ends with the last place") = Some(inbound);
            if places.len() == 0 {
                break;
            }
        }
        self.sockets.greet(self.node.tally(), &mut self.sessions);
        let mut unproven = Vec::new();
        if let Some(pairing) = &self.sockets.pairing {
            opened.iter().flatten().for_each(|packet| pairing.find_unproven(packet.frames, &mut unproven));
        }
        let called = &called[..callers];
        if opened[0].is_none() {
            self.sockets.send_replies(self.node.tally(), writes.replies, called);
            return false;
        }
        let has_engine =
            self.turn((writes.out, writes.timers), slot, now, (called, &mut *writes.replies), |engine, out| {
                if let Some(lost) = stall.take() {
                    engine.stalled(lost);
                }
                if !unproven.is_empty() {
                    engine.distrust(&unproven);
                }
                for inbound in opened.iter().flatten() {
                    engine.handle(now, Input::Packet(*inbound), out);
                }
                if !unproven.is_empty() {
                    engine.distrust(&[]);
                }
            });
        if has_engine {
            self.sockets.send_replies(self.node.tally(), writes.replies, called);
        }
        has_engine
    }

    fn opened<'a>(
        &mut self,
        now: Now,
        from: SocketAddr,
        bytes: Option<&'a mut [u8]>,
        replies: &mut Replies,
    ) -> Option<Inbound<'a>> {
        let tally = self.node.tally();
        let Some(bytes) = bytes else {
            tally.datagrams_too_large.fetch_add(1, Relaxed);
            return None;
        };
        if self.sockets.cuts.drop_datagram(bytes) {
            return None;
        }
        tally.datagrams_in.fetch_add(1, Relaxed);
        tally.datagram_bytes_in.fetch_add(bytes.len() as u64, Relaxed);
        let opened = self.sockets.envelope().open(&mut self.sessions, now.mono, from, bytes);
        match opened {
            Ok(Opened { from: run, stranger, frames, reply, keyring, .. }) => {
                keyring.into_iter().for_each(|keyring| self.node.catch_up_keys(&self.sockets, run, *keyring));
                self.sockets.learn_zone(from);
                replies.note(run, from, reply, stranger);
                Some(Inbound { from, run, stranger, via: Via::Datagram, frames })
            }
            Err(reject) => {
                self.node.reject(now.mono, from, reject);
                None
            }
        }
    }
}

impl<N: Driven> Driver<N> {
    pub(super) fn datagrams(&mut self, slot: usize, has_errors: bool, budget: &mut Budget) {
        if has_errors {
            self.errors(slot);
        }
        let mut failures = Failures::default();
        while let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) {
            let Some(udp) = &io.sockets.udp else { return };
            match self.receiver.receive(udp, &mut io.overflow) {
                Ok(()) => {
                    failures = Failures::default();
                    self.batch(slot);
                    if self.receiver.drained() || !budget.take(self.receiver.len()) {
                        break;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if udp.is_about_others(&e, &mut failures) => {}
                // These are errors of datagrams that were sent earlier, in large numbers. The next round continues to
                // read.
                Err(_) if !failures.are_own() => break,
                Err(_) => {
                    io.node.tally().receive_errors.fetch_add(1, Relaxed);
                    self.rest(Key::Udp(slot), slot);
                    break;
                }
            }
        }
        self.errors_of_senders(slot);
    }

    /// Threads that send also take the kernel's reports, and leave them for the driver.
    pub(super) fn errors_of_senders(&mut self, slot: usize) {
        let io = self.nodes.get(slot).and_then(Option::as_ref);
        if io.and_then(|io| io.sockets.udp.as_ref()).is_some_and(|udp| udp.has_reports()) {
            self.errors(slot);
        }
    }

    /// Handles a datagram that came by no socket.
    pub(super) fn one_datagram(&mut self, slot: usize, from: SocketAddr, bytes: &mut [u8]) {
        let now = clock::now();
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        let mut datagrams = std::iter::once(Datagram { from, at: None, bytes: Some(bytes) });
        let mut writes = Writes { out: &mut self.outbox, timers: &mut self.timers, replies: &mut self.replies };
        io.hear::<1>(slot, now, &mut datagrams, &mut None, &mut writes);
        io.node.tally().sessions.store(io.sessions.len() as u64, Relaxed);
        self.hear_held(slot, now, Via::Datagram);
        self.send_streams(slot);
    }

    /// Opens datagrams without the engine's lock, and passes them to the engine in groups.
    fn batch(&mut self, slot: usize) {
        let now = clock::now();
        let Some(io) = self.nodes[slot].as_mut() else { return };
        let lost = io.overflow.wrapping_sub(io.overflow_known);
        io.overflow_known = io.overflow;
        io.node.tally().receive_overflow.fetch_add(u64::from(lost), Relaxed);
        // The kernel dropped datagrams because this node was too slow. Answers may have been among them.
        let mut stall = (lost > 0).then_some(io.sockets.stall_threshold);

        let mut datagrams = self.receiver.datagrams();
        let mut writes = Writes { out: &mut self.outbox, timers: &mut self.timers, replies: &mut self.replies };
        // Mostly there is one datagram, which should not pay for the places of others.
        while match datagrams.len() {
            0 => false,
            1 => io.hear::<1>(slot, now, &mut datagrams, &mut stall, &mut writes),
            _ => io.hear::<AT_ONCE>(slot, now, &mut datagrams, &mut stall, &mut writes),
        } {}
        drop(datagrams);
        io.node.tally().sessions.store(io.sessions.len() as u64, Relaxed);
        self.hear_held(slot, now, Via::Datagram);
        self.send_streams(slot);
    }

    /// Handles packets that have waited until their sender answered a challenge.
    pub(super) fn hear_held(&mut self, slot: usize, now: Now, via: Via) {
        while let Some(held) = self.nodes[slot].as_mut().and_then(|io| io.sessions.next_held()) {
            let packet = Inbound { from: held.from, run: held.run, stranger: false, via, frames: &held.frames };
            let io = self.nodes[slot].as_ref().expect("it held the packet");
            let Some(frames) = io.sockets.packing.unpacked(io.node.tally(), &packet) else { continue };
            let packet = Inbound { frames: &frames, ..packet };
            io.node.log_received(&packet);
            let mut unproven = Vec::new();
            if let Some(pairing) = &io.sockets.pairing {
                pairing.find_unproven(packet.frames, &mut unproven);
            }
            self.turn(slot, now, |engine, out| engine.handle_checked(now, packet, &unproven, out));
        }
    }

    /// Handles the kernel's reports about sent datagrams. Each one counts for the address in it.
    fn errors(&mut self, slot: usize) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        let Some(udp) = &io.sockets.udp else { return };
        let Reports { each, others } = udp.reports();
        let (refused, other): (Vec<_>, Vec<_>) = each.into_iter().partition(|r| r.is_refusal());
        io.node.tally().unreachable.fetch_add(refused.len() as u64, Relaxed);
        io.node.tally().path_errors.fetch_add(other.len() as u64 + others, Relaxed);
        for (i, report) in other.iter().enumerate().filter(|&(i, report)| !other[..i].contains(report)) {
            let count = other[i..].iter().filter(|other| *other == report).count();
            let why = io::Error::from_raw_os_error(report.error);
            io.node.log(level::DEBUG, "bruit::node", || format!("{count} datagrams to {} were lost: {why}", report.to));
        }
        if refused.is_empty() {
            return;
        }
        let now = clock::now();
        self.turn(slot, now, |engine, out| {
            for report in &refused {
                engine.handle(now, Input::Unreachable { addr: report.to, via: Via::Datagram }, out);
            }
        });
    }
}
