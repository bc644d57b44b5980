//! Dead link detection: pings the members whose links are silent, closes dead links, and warns the application.

use alloc::format;
use core::net::SocketAddr;

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Outbox, Packet, Via};
use bruit_base::time::Now;
use bruit_base::wire::encryption::HEADER;
use bruit_base::wire::frame::Frame;
use bruit_gossip::membership::probe::dead_link::{Pings, Verdict};

impl Engine {
    /// The number of dead links detected.
    pub fn dead_links(&self) -> u64 {
        self.detection.probe.dead_links.found
    }

    /// Starts watching the links that this turn sends on. The first frame of each packet decides. Replies are not
    /// watched, or each check would trigger another. Pings are watched only for stream-only members.
    pub(in crate::engine) fn watch_links(&mut self, now: Now, out: &mut Outbox) {
        let new = out.ridden..out.len();
        for Packet { to, buf } in &out.packets()[new] {
            let has_streams_only = to.run.map_or(self.config.has_streams_only(), |run| self.is_by_stream_only(run));
            // Most packets are datagrams.
            if (to.via != Via::Stream && !has_streams_only) || self.imitates_memberlist() {
                continue;
            }
            let is_watched = buf
                .get(HEADER)
                .is_some_and(|&kind| Frame::is_precious(kind) || (has_streams_only && Frame::is_ping(kind)));
            if let Some(run) = to.run.filter(|_| is_watched) {
                self.detection.probe.dead_links.on_sent(now.mono, run, || self.members.find(run).is_some());
            }
        }
    }

    /// The address has refused a connection.
    pub(in crate::engine) fn on_connection_refused(&mut self, now: Now, addr: SocketAddr, out: &mut Outbox) {
        let run = self.members.live().find(|(_, entry)| entry.is_at(addr)).map(|(_, entry)| entry.run);
        let Some(run) = run else { return };
        self.detection.probe.dead_links.on_refused(run);
        if self.is_by_stream_only(run) {
            // For a stream-only member, this takes the place of the unreachable report that a datagram would have
            // caused.
            self.detection.probe.on_unreachable(cx!(self, now, out), &self.members, addr);
        }
    }

    /// Whether all packets between this node and that run go by stream.
    #[inline]
    pub(in crate::engine) fn is_by_stream_only(&self, run: RunId) -> bool {
        self.config.has_streams_only() || !self.members.takes_datagrams(run)
    }

    /// Reroutes datagrams over streams for members that cannot receive them. This is the last step of a turn, because
    /// gossip piggybacks only on datagrams.
    pub(in crate::engine) fn avoid_datagrams(&self, out: &mut Outbox) {
        for packet in out.packets().iter_mut().filter(|packet| packet.to.via == Via::Datagram) {
            if packet.to.run.is_some_and(|run| !self.members.takes_datagrams(run)) {
                packet.to.via = Via::Stream;
            }
        }
    }

    /// Called once per tick, after everything else in the turn, because it closes links.
    pub(in crate::engine) fn judge_links(&mut self, now: Now, out: &mut Outbox) {
        let patience = self.config.link_timeout;
        while let Some(verdict) =
            self.detection.probe.dead_links.on_tick(now.mono, patience, |run| self.messaging.lanes.is_stuck(run))
        {
            match verdict {
                Verdict::Ping(run) => self.ask_both_ways(now, run, out),
                Verdict::Dead(run) => out.hang_up.push(run),
                Verdict::Blocked { run, refused } => {
                    // If the connection was refused, there is no link to close.
                    out.hang_up.extend((!refused).then_some(run));
                    self.warn_of_blocked_streams(now, run, refused, out);
                }
            }
        }
    }

    fn ask_both_ways(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        let Some(to) = self.route_to(run, Via::Datagram) else { return self.detection.probe.dead_links.forget(run) };
        let has_streams_only = self.is_by_stream_only(run);
        let mut ask = |via| {
            self.detection.probe.send_numbered_ping(cx!(self, now, out), &self.members, Destination { via, ..to })
        };
        let by_stream = ask(Via::Stream);
        let by_datagram = (!has_streams_only).then(|| ask(Via::Datagram));
        self.detection.probe.dead_links.on_pinged(
            now.mono,
            run,
            Pings { by_stream, by_datagram },
            self.config.link_timeout,
        );
    }

    /// The counterpart of the warning that datagrams are blocked.
    fn warn_of_blocked_streams(&mut self, now: Now, run: RunId, refused: bool, out: &mut Outbox) {
        let Some(entry) = self.members.find(run).and_then(|peer| self.members.get(peer)) else { return };
        let (name, addr) = (entry.name.clone(), entry.addr());
        if self.is_by_stream_only(run) {
            return;
        }
        let text = || match refused {
            true => format!(
                "{name} answers by UDP and not by TCP: connections to {addr} are refused; open and publish that port for TCP too"
            ),
            false => format!(
                "{name} answers by UDP and not by TCP: data sent to {addr} gets no response; check for a firewall or proxy"
            ),
        };
        self.views.warn_of(now, run, text, out);
    }
}
