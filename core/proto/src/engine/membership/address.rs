//! The address that this node advertises.
//! [`AdvertisedAddress`](bruit_gossip::membership::join::advertised_address::AdvertisedAddress) chooses it from the
//! addresses that peers observe.

use alloc::format;
use core::iter;
use core::net::{IpAddr, SocketAddr};

use crate::engine::application::view::Warning;
use crate::engine::frames::Sender;
use crate::engine::{Engine, Life};
use bruit_base::outbox::{Outbox, Via};
use bruit_base::time::Now;
use bruit_base::wire::frame::Frame;
use bruit_gossip::membership::join::advertised_address::Finding;
use bruit_gossip::membership::rumor::{Aspect, Rumor};

impl Engine {
    /// The address that this node advertises to others.
    pub fn address(&self) -> SocketAddr {
        self.members.local().addr()
    }

    /// Handles a peer's report of this node's observed address. Returns `true` if the driver is asked for the local
    /// interface addresses. The join then waits for the answer, so that the contact lists the right address from the
    /// start.
    pub(in crate::engine) fn on_observed(
        &mut self,
        now: Now,
        by: &Sender,
        via: Via,
        observed: SocketAddr,
        out: &mut Outbox,
    ) -> bool {
        if !self.config.proxy.is_empty() {
            // Peers see the proxy.
            return false;
        }
        let (run, ours) = (self.members.local().run, self.members.local().addr());
        if self.joining.advertised_address.has_moved() && observed.ip() == ours.ip() && by.route.is_some() {
            // The member still lists the old address.
            self.send_member(now, by.back, run, out);
        }
        if !self.config.advertise.is_empty() {
            if observed.ip() != ours.ip() && !observed.ip().is_loopback() {
                self.warn_of_address(now, observed, out);
            }
            return false;
        }
        // The source port of an outgoing TCP connection is ephemeral.
        let observed = if via == Via::Stream { SocketAddr::new(observed.ip(), 0) } else { observed };
        let asks = self.joining.advertised_address.on_seen(now.mono, &self.config, ours, by.from.ip(), observed);
        out.interfaces |= asks;
        asks
    }

    /// Handles the driver's list of the local addresses at which this node's sockets are reachable.
    pub(in crate::engine) fn on_interfaces(&mut self, now: Now, here: &[IpAddr], out: &mut Outbox) {
        let ours = self.members.local().addr();
        if matches!(self.life, Life::Member) {
            match self.joining.advertised_address.find(now.mono, &self.config, ours, here) {
                Finding::Stay => {}
                Finding::Unsure(observed) => self.warn_of_address(now, observed, out),
                Finding::Move(addr) => {
                    let me = self.members.me();
                    // Only this node can change its address. A new incarnation makes the change supersede the old
                    // record.
                    self.change(me, |e| {
                        e.move_to(addr);
                        e.incarnation = e.incarnation.next();
                    });
                    self.dissemination.rumors.stop(Rumor { about: me, aspect: Aspect::Status });
                    self.announce(now);
                }
            }
        }
        self.contact_tick(now, out);
    }

    /// Handles a ping or heartbeats that arrived by datagram, which shows that this node is reachable. If the source IP
    /// differs from the sender's listed address, the reply tells it so, whether it is considered dead or alive. The
    /// reply is a COOKIE, which every protocol version can read.
    pub(in crate::engine) fn on_called(&mut self, now: Now, by: &Sender, out: &mut Outbox) {
        if by.route.is_some() {
            self.joining.advertised_address.on_reached(now.mono, self.members.local().addr(), by.from);
        }
        let listed = match by.route {
            Some(route) => Some(route.addr),
            None => self.members.find(by.run).and_then(|peer| self.members.get(peer)).map(|e| e.addr()),
        };
        let Some(listed) = listed.filter(|&listed| listed != by.from) else { return };
        if listed.ip() != by.from.ip() {
            let cookie = self.joining.cookies.cookie(now, by.from, by.run);
            out.send(by.back, &Frame::Cookie { cookie, observed: by.from });
        }
        let is_elsewhere = (listed.ip(), listed.port()) != (by.from.ip(), by.from.port());
        if is_elsewhere && self.joining.advertised_address.should_ask(now.mono, &self.config, by.run) {
            // The listed address may also be another member's false claim, so ask the sender for its record.
            let runs = self.entry_frames.runs(iter::once(by.run));
            out.send(by.back, &Frame::Want { runs });
        }
    }

    fn warn_of_address(&mut self, now: Now, observed: SocketAddr, out: &mut Outbox) {
        let ours = self.members.local().addr();
        let text = || format!("other members see this node at {}, but it advertises {ours}", observed.ip());
        self.views.warn(now, Warning::Address, text, out);
    }
}
