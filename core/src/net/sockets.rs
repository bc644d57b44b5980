//! One node's sockets and sealing state. The driver reads from them; any thread that has called the engine sends
//! through them.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use socket2::Socket;

use super::compression::Packing;
use super::pairing::{Pairing, RunKey};
use super::partitions::Cuts;
use crate::delivery::carrier::{Carrier, Kind};
use crate::net::tcp::Lent;
use crate::stats::Tally;
use bruit_os::address::zone_of;
use bruit_os::fork::Listed;
use bruit_os::process::Marker;
use bruit_os::random::random;
use bruit_os::udp::{Called, Route, Udp, local};
use bruit_os::{clock, interfaces};
use bruit_proto::config::Config;
use bruit_proto::error::Result;
use bruit_proto::id::RunId;
use bruit_proto::link::LinkLimits;
use bruit_proto::outbox::{Destination, Outbox, Packet, Via};
use bruit_proto::time::{Duration, Now};
use bruit_proto::wire::encryption::{Envelope, HEADER, Limits, Replies, Sessions, TAG, datagram_max};

/// The sockets that a node gives to its driver. Other threads send through them, too.
pub(crate) struct Sockets {
    /// Dropped first, because it restores the application's own socket.
    pub _lent: Option<Lent>,
    /// Written only when the keys change.
    pub envelope: RwLock<Envelope>,
    /// `None`: all packets go by stream.
    pub udp: Option<Udp>,
    /// `None` on a simulated node.
    pub listener: Option<Listed<Socket>>,
    /// The listener is the application's, so another process may accept from it too.
    pub is_adopted: bool,
    pub links: LinkLimits,
    pub datagram_max: usize,
    /// Other members can connect to this node.
    pub is_reachable: bool,
    pub stall_threshold: Duration,
    pub packing: Packing,
    /// `None`: the node has no identity.
    pub pairing: Option<Pairing>,
    pub cuts: Cuts,
    /// Set by the start of a node whose packets the application carries. The sockets send nothing then.
    pub carrier: OnceLock<Arc<Carrier>>,
    /// The interface that leads to link-local addresses without a zone, such as those of members. It is the one that
    /// the node is bound to, or the one on which a peer with such an address was received last.
    pub zone: AtomicU32,
    /// Lets voters on this machine find the node's process. It is made when the node first needs it.
    pub marker: OnceLock<Option<Marker>>,
}

impl Sockets {
    /// Without any socket, and with an envelope that is never used. The simulator seals and carries the packets.
    pub(crate) fn simulated(config: &Config, run: RunId) -> Result<Sockets> {
        let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
        let envelope = Envelope::new(&config.cluster, &[], run, [0; 32], limits);
        Ok(Sockets::new(config, envelope, Packing::new(&Config::new(), None)?))
    }

    /// The caller adds the sockets.
    pub(crate) fn new(config: &Config, envelope: Envelope, packing: Packing) -> Sockets {
        Sockets {
            _lent: None,
            envelope: RwLock::new(envelope),
            udp: None,
            listener: None,
            is_adopted: false,
            links: LinkLimits::of(config),
            datagram_max: datagram_max(config),
            is_reachable: config.reachable,
            stall_threshold: config.stall_threshold,
            packing,
            pairing: None,
            cuts: Cuts::default(),
            carrier: OnceLock::new(),
            zone: AtomicU32::new(0),
            marker: OnceLock::new(),
        }
    }

    /// Whether the program has closed none of the node's sockets.
    pub(crate) fn is_ours(&self) -> bool {
        self.listener.as_ref().is_none_or(Listed::is_ours) && self.udp.as_ref().is_none_or(Udp::is_ours)
    }

    #[inline]
    pub(crate) fn envelope(&self) -> RwLockReadGuard<'_, Envelope> {
        if let Some(pairing) = &self.pairing {
            pairing.learn(|(run, key)| self.learn_key(run, key));
        }
        self.envelope.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The envelope, for packets that leave now.
    pub(crate) fn sealing(&self, now: Now) -> RwLockReadGuard<'_, Envelope> {
        let envelope = self.envelope();
        envelope.follow_clock(now, || random().map_or(0, u64::from_le_bytes));
        envelope
    }

    pub(crate) fn envelope_mut(&self) -> RwLockWriteGuard<'_, Envelope> {
        self.envelope.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pairs with a member or a tool, or withdraws its rights.
    pub(crate) fn learn_key(&self, run: RunId, key: Option<RunKey>) {
        let envelope = self.envelope.read().unwrap_or_else(PoisonError::into_inner);
        let met = key.and_then(|(key, _)| envelope.agree(run, &key));
        drop(envelope);
        let mut envelope = self.envelope_mut();
        met.iter().for_each(|met| envelope.meet(met));
        envelope.set_role(run, key.map(|(_, role)| role));
    }

    /// Passes the runs that have introduced themselves to the envelope.
    #[inline]
    pub(crate) fn greet(&self, tally: &Tally, sessions: &mut Sessions) {
        if self.pairing.is_some() {
            tally.identities_unproven.store(sessions.unproven, Relaxed);
            if !sessions.met.is_empty() {
                let mut envelope = self.envelope_mut();
                sessions.met.drain(..).for_each(|met| envelope.meet(&met));
            }
        }
    }

    pub(crate) fn learn_zone(&self, from: SocketAddr) {
        let zone = zone_of(from);
        if zone != 0 && zone != self.zone.load(Relaxed) {
            self.zone.store(zone, Relaxed);
        }
    }

    /// The address that the sockets are bound to, if other members connect to them.
    pub(crate) fn listening(&self) -> Option<SocketAddr> {
        local(self.listener.as_ref().filter(|_| self.is_reachable && self.carrier.get().is_none())?).ok()
    }

    /// The addresses of this machine at which the sockets can be reached.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let Some(listener) = &self.listener else { return Vec::new() };
        match local(listener) {
            Ok(bound) if bound.ip().is_unspecified() => {
                let both = bound.is_ipv6() && listener.only_v6().is_ok_and(|only| !only);
                interfaces::addresses().into_iter().filter(|ip| both || ip.is_ipv4() == bound.is_ipv4()).collect()
            }
            Ok(bound) => vec![bound.ip()],
            Err(_) => Vec::new(),
        }
    }

    /// Seals and sends the datagrams of a turn of the engine. Each sender in `called` gets its answers from the address
    /// that it called, together with its handshake in `replies`.
    pub(crate) fn send(&self, tally: &Tally, out: &mut Outbox, now: Now, called: &[Called], replies: &mut Replies) {
        let Some(udp) = &self.udp else { return };
        if out.packets().iter().any(Packet::is_datagram) {
            let envelope = self.sealing(now);
            for packet in out.packets().iter_mut().filter(|packet| packet.is_datagram()) {
                self.packing.pack(tally, packet);
                let space = self.datagram_max.saturating_sub(packet.buf.len() + TAG);
                let handshake = match packet.to.run {
                    Some(run) => replies.take(run, space),
                    None => envelope.hello(now.mono),
                };
                envelope.seal_with(handshake, packet.to.run, &mut packet.buf);
            }
            drop(envelope);
            self.send_sealed(tally, udp, out.packets(), called);
        }
    }

    fn send_sealed(&self, tally: &Tally, udp: &Udp, packets: &[Packet], called: &[Called]) {
        if let Some(carrier) = self.carrier.get() {
            for packet in packets.iter().filter(|packet| packet.is_datagram()) {
                let is_sent = carrier.send(packet.to.addr, Kind::Datagram, &packet.buf);
                tally.datagrams_out.fetch_add(u64::from(is_sent), Relaxed);
                tally.datagrams_failed.fetch_add(u64::from(!is_sent), Relaxed);
                tally.datagram_bytes_out.fetch_add(packet.buf.len() as u64, Relaxed);
            }
            return;
        }
        // One of the program's connections may have its number by now, and would ignore the address. The driver fails
        // the node.
        if !udp.is_ours() {
            return;
        }
        let sent = udp.send(packets, Route { called, zone: self.zone.load(Relaxed) });
        tally.datagrams_out.fetch_add(sent.datagrams, Relaxed);
        tally.datagram_bytes_out.fetch_add(sent.bytes, Relaxed);
        tally.datagrams_failed.fetch_add(sent.failed, Relaxed);
    }

    /// Sends the handshakes that no packet of the turn has carried.
    pub(crate) fn send_replies(&self, tally: &Tally, replies: &mut Replies, called: &[Called]) {
        let Some(udp) = &self.udp else { return };
        for (run, addr, handshake) in replies.rest() {
            let to = Destination { addr, run: Some(run), via: Via::Datagram };
            let mut packet = Packet { to, buf: vec![0; HEADER] };
            self.sealing(clock::now()).seal_with(handshake, packet.to.run, &mut packet.buf);
            self.send_sealed(tally, udp, &[packet], called);
        }
    }
}
