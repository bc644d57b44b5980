//! Links over a custom packet transport (see [`Carrier`](crate::delivery::carrier::Carrier)).
//!
//! They are connectionless. Each record is one packet, so a loss never leaves a partial record. Both ends key the link
//! by the peer's address, and either can forget it at any time.

use std::net::SocketAddr;

use super::{Driven, Driver};
use crate::net::tcp::Link;
use bruit_os::clock;
use bruit_proto::link::Stage;
use bruit_proto::wire::encryption::Reject;

impl<N: Driven> Driver<N> {
    /// The application has delivered a packet that the node at `from` has sent.
    pub(super) fn delivered(&mut self, slot: usize, from: SocketAddr, mut packet: Vec<u8>) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        let Some(carrier) = io.sockets.carrier.get() else { return };
        carrier.arrived(packet.len());
        match packet.split_first_mut() {
            Some((0, datagram)) => self.one_datagram(slot, from, datagram),
            Some((1, record)) => self.one_record(slot, from, record),
            _ => io.node.reject(clock::mono(), from, Reject::Short),
        }
    }

    fn one_record(&mut self, slot: usize, from: SocketAddr, record: &[u8]) {
        let link = |driver: &Driver<N>| driver.nodes.get(slot)?.as_ref()?.peers.by_addr.get(&from).copied();
        if link(self).is_none() {
            let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
            let Some(carrier) = io.sockets.carrier.get().cloned() else { return };
            let now = clock::mono();
            let stage = Stage::Stranger { until: now + io.sockets.links.timeout };
            self.take_in(slot, Link::carried(slot, carrier, from, stage, now));
        }
        let Some(id) = link(self) else { return };
        // A stream would have the length before the record.
        self.scratch.clear();
        self.scratch.extend_from_slice(&(record.len() as u32).to_le_bytes());
        self.scratch.extend_from_slice(record);
        self.received(id, self.scratch.len());
    }
}
