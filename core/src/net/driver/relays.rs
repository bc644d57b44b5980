//! Seals, wraps and opens packets that travel through a relay member.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

use super::{Driven, Driver, Io, Timers};
use bruit_os::clock;
use bruit_proto::engine::Inbound;
use bruit_proto::id::RunId;
use bruit_proto::link::{Stage, stand_in};
use bruit_proto::outbox::{Destination, Outbox, Packet, Via};
use bruit_proto::sorted::sort_by_key;
use bruit_proto::time::Now;
use bruit_proto::wire::encryption::{HEADER, Opened, sender_of};
use bruit_proto::wire::frame::Frame;

/// How deep packets may lie in each other. Between two members that accept no connections it is two, one for the relay
/// of each. A member could pack thousands, and each takes space on this thread's stack.
const NESTED_MAX: u8 = 2;

impl<N: Driven> Io<N> {
    /// The packet as it goes to the relay. Without a relay, or with a link to the receiver, it stays as it is.
    pub(super) fn wrap_for_relay(&mut self, relays: &[(RunId, Destination)], mut packet: Packet) -> Packet {
        let Some(run) = packet.to.run.filter(|run| !self.peers.by_run.contains_key(run)) else { return packet };
        let Some(&(_, relay)) = relays.iter().rev().find(|(receiver, _)| *receiver == run) else { return packet };
        self.sockets.packing.pack(self.node.tally(), &mut packet);
        let handshake = self.relay_replies.take(run, usize::MAX);
        self.sockets.sealing(clock::now()).seal_with(handshake, Some(run), &mut packet.buf);
        let mut buf = vec![0; HEADER];
        Frame::Relay { to: run, packet: &packet.buf }.write(&mut buf);
        Packet { to: relay, buf }
    }

    /// Relays have passed on packets for this node.
    #[cold]
    pub(super) fn on_relayed(&mut self, (out, timers): (&mut Outbox, &mut Timers), slot: usize, now: Now) {
        let packets = std::mem::take(&mut out.relayed);
        if self.nested == NESTED_MAX {
            self.node.tally().records_dropped.fetch_add(packets.len() as u64, Relaxed);
            return;
        }
        self.nested += 1;
        for mut packet in packets {
            // The sender has no address here. Its answers find their way by its run.
            let Some(from) = sender_of(&packet).map(|run| stand_in(run.get())) else { continue };
            let opened = self.sockets.envelope().open(&mut self.sessions, now.mono, from, &mut packet);
            let Opened { from: run, stranger, frames, reply, keyring, .. } = match opened {
                Ok(opened) => opened,
                Err(reject) => {
                    self.node.reject(now.mono, from, reject);
                    continue;
                }
            };
            keyring.into_iter().for_each(|keyring| self.node.catch_up_keys(&self.sockets, run, *keyring));
            self.sockets.greet(self.node.tally(), &mut self.sessions);
            self.relay_replies.note(run, from, reply, stranger);
            while let Some(held) = self.sessions.next_held() {
                let inbound =
                    Inbound { from: held.from, run: held.run, stranger: false, via: Via::Stream, frames: &held.frames };
                self.on_record((out, timers), slot, now, inbound);
            }
            if !frames.is_empty() {
                self.on_record((out, timers), slot, now, Inbound { from, run, stranger, via: Via::Stream, frames });
            }
        }
        self.nested -= 1;
        let rest: Vec<_> = self.relay_replies.rest().collect();
        if !rest.is_empty() {
            // Each goes with an empty packet, which takes the way of all packets to that run.
            let none = (&[][..], &mut Default::default());
            self.turn((out, timers), slot, now, none, |_, out| {
                for &(run, addr, _) in &rest {
                    out.add(Destination { addr, run: Some(run), via: Via::Stream });
                }
            });
            rest.into_iter().for_each(|(run, addr, handshake)| self.relay_replies.note(run, addr, handshake, true));
        }
    }
}

impl<N: Driven> Driver<N> {
    /// Whether a new connection comes from that address. Its answers take no relay, because only they can make it a
    /// link.
    pub(super) fn is_new_connection(&self, slot: usize, addr: SocketAddr) -> bool {
        let link = self.nodes[slot].as_ref().and_then(|io| self.links.peek(*io.peers.by_addr.get(&addr)?));
        link.is_some_and(|link| matches!(link.stage, Stage::Stranger { .. } | Stage::Claimed { .. }))
    }

    /// A link has begun or ended. If this node accepts no connections, its engine chooses relays among the links.
    pub(super) fn report_links(&mut self, slot: usize, now: Now) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref).filter(|io| !io.sockets.is_reachable) else {
            return;
        };
        let links = io.peers.by_run.iter().filter_map(|(&run, &id)| Some((run, self.links.peek(id)?)));
        let mut links: Vec<_> = links.map(|(run, link)| (link.opened, run, link.peer)).collect();
        sort_by_key(&mut links, |&(opened, run, _)| (opened, run));
        let linked = links.into_iter().map(|(_, run, peer)| (run, peer)).collect();
        self.turn(slot, now, |engine, out| engine.set_links(now, linked, out));
    }
}
