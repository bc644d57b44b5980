//! Link management: lookup, opening, closing, reading and writing.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use socket2::Socket;

use super::{Budget, Driven, Driver, Io, Key, Timer, Timers};
use crate::delivery::logging::level;
use crate::net::dial::{Attempt, Dialing, Made};
use crate::net::tcp::{Flow, Link, Written};
use bruit_os::clock;
use bruit_os::socket::is_shortage;
use bruit_os::tcp::{Unaccepted, unaccepted};
use bruit_proto::engine::{Inbound, Input};
use bruit_proto::id::RunId;
use bruit_proto::link::{ANSWERS, STRANGERS_MAX, STRANGERS_OF_ONE, Stage};
use bruit_proto::outbox::{Destination, Outbox, Packet, Via};
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::wire::encryption::{Handshake, Opened, Reject, Replies, network};

/// This many bytes from a link count as one datagram in the budget.
const DATAGRAM: usize = 1400;

/// How many bytes are read from a link at once, and how often in one round.
const READ: usize = 64 << 10;

/// The read buffer has this size until a read fills it, which membership alone rarely does.
const FIRST_READ: usize = 8 << 10;
const READS_MAX: usize = 4;

/// How many connections are accepted in one round.
const ACCEPTS_MAX: usize = 64;

/// A shortage of descriptors or memory is reported at most once in this time.
const WARN_AGAIN: Duration = Duration::from_secs(60);

impl<N: Driven> Io<N> {
    /// Passes one record to the engine.
    pub(super) fn on_record(&mut self, writes: (&mut Outbox, &mut Timers), slot: usize, now: Now, packet: Inbound<'_>) {
        let Some(frames) = self.sockets.packing.unpacked(self.node.tally(), &packet) else { return };
        let packet = Inbound { frames: &frames, ..packet };
        self.node.log_received(&packet);
        let none = (&[][..], &mut Replies::default());
        let mut unproven = Vec::new();
        if let Some(pairing) = &self.sockets.pairing {
            pairing.find_unproven(packet.frames, &mut unproven);
        }
        self.turn(writes, slot, now, none, |engine, out| engine.handle_checked(now, packet, &unproven, out));
    }
}

impl<N: Driven> Driver<N> {
    /// Queues the packets that engines have for streams at their links.
    pub(super) fn send_streams(&mut self, slot: usize) {
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        if io.node.io().take_outgoing_if(&mut self.outgoing, |_| true) {
            self.enqueue_outgoing(slot);
        }
        self.write_touched();
        for run in std::mem::take(&mut self.outbox.hang_up) {
            self.hang_up(slot, run);
        }
    }

    pub(super) fn enqueue_outgoing(&mut self, slot: usize) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        let io = self.nodes[slot].as_mut().expect("the packets are those of this node");
        for (run, is_member) in outgoing.marks.drain(..) {
            io.sessions.set_member(clock::mono(), run, is_member);
        }
        let relays = std::mem::take(&mut outgoing.relays);
        self.enqueue(slot, &relays, outgoing.packets());
        // All packets are taken. Links that write from now on return their buffers there.
        self.outgoing = outgoing;
    }

    pub(super) fn write_touched(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        for id in touched.drain(..) {
            self.write(id);
        }
        self.touched = touched;
    }

    fn enqueue(&mut self, slot: usize, relays: &[(RunId, Destination)], packets: impl Iterator<Item = Packet>) {
        for mut packet in packets {
            if !relays.is_empty()
                && !self.is_new_connection(slot, packet.to.addr)
                && let Some(io) = self.nodes[slot].as_mut()
            {
                packet = io.wrap_for_relay(relays, packet);
            }
            let Some(id) = self.link_for(slot, &packet) else {
                if let Some(io) = &self.nodes[slot] {
                    io.node.tally().records_dropped.fetch_add(1, Relaxed);
                }
                continue;
            };
            let (Some(io), Some(link)) = (&self.nodes[slot], self.links.get(id)) else { continue };
            io.sockets.packing.pack(io.node.tally(), &mut packet);
            if !link.enqueue(packet, io.sockets.links.queue) {
                io.node.tally().records_dropped.fetch_add(1, Relaxed);
            } else if !self.touched.contains(&id) {
                self.touched.push(id);
            }
        }
    }

    /// The link of that run or to that address. It opens a new one if there is none.
    fn link_for(&mut self, slot: usize, packet: &Packet) -> Option<usize> {
        let io = self.nodes.get(slot)?.as_ref()?;
        if let Some(&id) = packet.to.run.and_then(|run| io.peers.by_run.get(&run)) {
            return Some(id);
        }
        if let Some(&id) = io.peers.by_addr.get(&packet.to.addr) {
            let bound = self.links.get(id).and_then(|link| link.speaker());
            if bound.is_none() || packet.to.run.is_none() || bound == packet.to.run {
                return Some(id);
            }
            // Another run has this address now.
            self.close(id);
        }
        let io = self.nodes.get(slot)?.as_ref()?;
        let patience = io.sockets.links.timeout / ANSWERS;
        let claimed = packet.to.run.and_then(|run| io.peers.claims.get(&run).copied());
        let opened = claimed.and_then(|id| self.links.peek(id)).map(|link| link.opened);
        if opened.is_some_and(|at| clock::mono().since(at) < patience) {
            return claimed;
        }
        let id = self.dial(slot, packet.to.addr)?;
        self.hand_over(claimed, id);
        Some(id)
    }

    /// Packets that wait on a link whose peer has not answered leave on another link.
    fn hand_over(&mut self, from: Option<usize>, to: usize) {
        let waiting = from.and_then(|id| self.links.get(id)).map(|link| link.give_up_waiting());
        if let (Some(waiting), Some(link)) = (waiting, self.links.get(to)) {
            link.take_over(waiting);
        }
    }

    fn dial(&mut self, slot: usize, addr: SocketAddr) -> Option<usize> {
        self.evict(slot, 1);
        let io = self.nodes.get(slot)?.as_ref()?;
        // In a hot restart the other process has this address too. It must be the one that accepts.
        if io.sockets.is_adopted && io.node.with_engine(|engine| engine.address()) == Some(addr) {
            self.rest(Key::Listener(slot), slot);
        }
        let (now, io) = (clock::mono(), self.nodes.get(slot)?.as_ref()?);
        let (until, tally) = (now + io.sockets.links.timeout, io.node.tally());
        if let Some(carrier) = io.sockets.carrier.get().cloned() {
            tally.links_dialed.fetch_add(1, Relaxed);
            return self.put(slot, Link::carried(slot, carrier, addr, Stage::Open { run: None }, now));
        }
        let wanted = Arc::new(());
        let link = match io.node.dial(Attempt::new(addr, until, &wanted)) {
            Ok(Dialing::Directly) => Link::dial(slot, addr, io.sockets.zone.load(Relaxed), now, until),
            Ok(Dialing::Elsewhere) => Ok(Link::await_connection(slot, addr, wanted, now, until)),
            Err(e) => Err(e),
        };
        match link {
            Ok(link) => {
                tally.links_dialed.fetch_add(1, Relaxed);
                self.put(slot, link)
            }
            Err(e) => {
                tally.links_refused.fetch_add(1, Relaxed);
                self.report(slot, is_shortage(&e), &e, || format!("cannot connect to {addr}"));
                None
            }
        }
    }

    /// Another thread has made the connection of a link, or could not.
    pub(super) fn dialed(&mut self, slot: usize, attempt: &Attempt, made: io::Result<Made>) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        let Some(&id) = io.peers.by_addr.get(&attempt.to) else { return };
        // The link may have ended meanwhile, and another one to the same address may wait for another attempt.
        let Some(link) = self.links.get(id).filter(|link| link.awaited().is_some_and(|it| attempt.is_for(it))) else {
            return;
        };
        let connected = made.and_then(|made| link.connect(made.socket, made.greeting));
        let interest = Key::Link(id).interest(true, link.wants_write);
        let watched = connected.and_then(|()| link.socket().map_or(Ok(()), |s| self.channel.poller.add(s, interest)));
        match watched {
            // The proxy comes first, as soon as the socket can be written.
            Ok(()) if link.is_greeting() => {}
            Ok(()) => self.connected(id),
            Err(e) => self.unconnected(id, &e),
        }
    }

    fn connected(&mut self, id: usize) {
        self.open(id, clock::mono(), None, false);
        self.write(id);
    }

    fn unconnected(&mut self, id: usize, why: &io::Error) {
        let Some((slot, peer)) = self.links.peek(id).map(|link| (link.node, link.peer)) else { return };
        if let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) {
            io.node.dial_failed(peer, why);
        }
        self.refused(id, why);
    }

    /// The socket of this link leads to a proxy, which has answered or can be written to.
    fn greet(&mut self, id: usize) {
        let Some(link) = self.links.get(id) else { return };
        match link.greet() {
            Ok(_) if !link.is_greeting() => self.connected(id),
            Ok(flow) => self.set_write_interest(id, flow == Flow::Blocked),
            Err(e) => self.unconnected(id, &e),
        }
    }

    /// Sets whether the poller reports when the link's socket is writable.
    fn set_write_interest(&mut self, id: usize, wants_write: bool) {
        let Some(link) = self.links.get(id).filter(|link| link.wants_write != wants_write) else { return };
        link.wants_write = wants_write;
        let interest = Key::Link(id).interest(true, wants_write);
        let _ = link.socket().map(|socket| self.channel.poller.modify(socket, interest));
    }

    /// The program must know if it has used up its descriptors, because records wait until it closes some. Other
    /// failures to connect are caused by the network, and are only logged.
    fn report(&mut self, slot: usize, is_ours: bool, e: &io::Error, what: impl FnOnce() -> String) {
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        let now = clock::mono();
        if is_ours && io.peers.warned.is_none_or(|at| now.since(at) >= WARN_AGAIN) {
            io.peers.warned = Some(now);
            io.node.warn(format!("{}: {e}; messages by stream wait until this is resolved", what()));
        } else {
            io.node.log(level::DEBUG, "bruit::link", || format!("{}: {e}", what()));
        }
    }

    fn put(&mut self, slot: usize, mut link: Link) -> Option<usize> {
        let is_stranger = matches!(link.stage, Stage::Stranger { .. });
        // One peer address may connect to two addresses of ours. There is one link for each peer address, and a peer
        // that has proved its identity keeps its link.
        if let Some(&old) = self.nodes.get(slot)?.as_ref()?.peers.by_addr.get(&link.peer) {
            let is_proven = self.links.get(old).is_some_and(|old| !matches!(old.stage, Stage::Stranger { .. }));
            if is_proven && is_stranger {
                return None;
            }
            self.close(old);
        }
        let io = self.nodes.get_mut(slot)?.as_mut()?;
        let id = self.links.next_id();
        let interest = Key::Link(id).interest(true, link.wants_write);
        let watched = link.socket().map_or(Ok(()), |socket| self.channel.poller.add(socket, interest));
        if let Err(e) = watched {
            io.node.tally().links_broken.fetch_add(1, Relaxed);
            self.report(slot, true, &e, || format!("cannot watch the link with {}", link.peer));
            return None;
        }
        link.challenge = io.sockets.envelope().link_challenge();
        link.armed = link.deadline(&io.sockets.links);
        self.timers.insert((link.armed, Timer::Link(id)));
        io.peers.strangers += usize::from(is_stranger);
        io.peers.by_addr.insert(link.peer, id);
        io.node.tally().links.store(io.peers.by_addr.len() as u64, Relaxed);
        self.links.put(link);
        Some(id)
    }

    /// Closes links until `spare` more fit within `max_links`: first those whose peer has not answered the challenge,
    /// and otherwise the least recently used. Accepted connections without a valid record, and pinned links, have
    /// limits of their own.
    fn evict(&mut self, slot: usize, spare: usize) {
        while let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) {
            let allowed = io.sockets.links.links.max(1) - spare;
            if io.peers.by_addr.len().saturating_sub(io.peers.strangers) <= allowed {
                return;
            }
            // A link that is still connecting is known only by its address.
            let links_to = |to: Destination| {
                let [proven, claimed] = [&io.peers.by_run, &io.peers.claims].map(|links| links.get(&to.run?));
                // If both ends have dialed at once, the peer may answer on the link that this node does not use.
                let is_from_run = |link: &Link| link.peer != to.addr && to.run.is_some() && link.speaker() == to.run;
                let mut others = io.peers.by_addr.values().filter(|&id| ![proven, claimed].contains(&Some(id)));
                let crossed = others.find(|&&id| self.links.peek(id).is_some_and(is_from_run));
                [proven, claimed, crossed, io.peers.by_addr.get(&to.addr)]
            };
            let pinned: Vec<usize> =
                io.node.io().pins.all().into_iter().flat_map(links_to).flatten().copied().collect();
            let counted = || {
                let ids = io.peers.by_addr.values().filter(|id| !pinned.contains(id));
                let links = ids.filter_map(|&id| Some((id, self.links.peek(id)?)));
                links.filter(|(_, link)| !matches!(link.stage, Stage::Stranger { .. }))
            };
            let oldest = counted().min_by_key(|&(id, link)| {
                (!matches!(link.stage, Stage::Claimed { .. }), link.has_work(), link.last, id)
            });
            let Some((id, _)) = oldest.filter(|_| counted().count() > allowed) else { return };
            io.node.tally().links_evicted.fetch_add(1, Relaxed);
            self.close(id);
        }
    }

    fn close(&mut self, id: usize) {
        let Some(link) = self.links.take(id) else { return };
        let _ = link.socket().map(|socket| self.channel.poller.delete(socket));
        let Some(io) = self.nodes.get_mut(link.node).and_then(Option::as_mut) else { return };
        self.timers.remove(&(link.armed, Timer::Link(id)));
        io.peers.strangers -= usize::from(matches!(link.stage, Stage::Stranger { .. }));
        if io.peers.by_addr.get(&link.peer) == Some(&id) {
            io.peers.by_addr.remove(&link.peer);
        }
        if let Some(run) = link.speaker().filter(|run| io.peers.claims.get(run) == Some(&id)) {
            io.peers.claims.remove(&run);
        }
        if let Some(run) = link.leads_to() {
            let last = io.peers.by_run.get(&run).is_none_or(|&current| current == id);
            if last {
                io.peers.by_run.remove(&run);
            }
            self.severed.push((link.node, run, last));
        }
        io.node.tally().links.store(io.peers.by_addr.len() as u64, Relaxed);
        io.node.tally().records_dropped.fetch_add(link.unsent() as u64, Relaxed);
    }

    pub(super) fn tell_severed(&mut self) {
        // Informing a node may close further links. Their nodes are informed in the next round, which begins at the
        // engines' deadlines.
        for (slot, run, last) in std::mem::take(&mut self.severed) {
            let now = clock::now();
            self.report_links(slot, now);
            self.turn(slot, now, |engine, out| engine.handle(now, Input::Severed { run, last }, out));
        }
    }

    /// The engine has found that packets to that run do not arrive on this link: see `probe::dead_link`.
    pub(super) fn hang_up(&mut self, slot: usize, run: RunId) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        let leads_there = |id: &usize| self.links.peek(*id).is_some_and(|link| link.leads_to() == Some(run));
        let id = io.peers.by_run.get(&run).copied().or_else(|| io.peers.by_addr.values().copied().find(leads_there));
        if let Some(id) = id {
            self.broken(id, &"the member does not answer on it");
        }
    }

    fn broken(&mut self, id: usize, why: &dyn std::fmt::Display) {
        let Some(link) = self.links.get(id) else { return };
        let (peer, node) = (link.peer, link.node);
        if let Some(io) = self.nodes.get(node).and_then(Option::as_ref) {
            io.node.tally().links_broken.fetch_add(1, Relaxed);
            io.node.log(level::DEBUG, "bruit::link", || format!("link with {peer} ended: {why}"));
        }
        self.close(id);
    }

    fn closed_by_peer(&mut self, id: usize, why: &dyn std::fmt::Display) {
        if let Some(link) = self.links.peek(id).filter(|link| matches!(link.stage, Stage::Open { run: None }))
            && let Some(io) = self.nodes.get(link.node).and_then(Option::as_ref)
        {
            io.node.io().dials.lock().hung_up = Some(link.peer);
        }
        self.broken(id, why);
    }

    /// The link has reached the next stage: it is connected, a run claims it, or (`proven`) the run has answered on it.
    /// Its timer does not change. It may fire too early, and then sets itself again.
    fn open(&mut self, id: usize, now: Instant, run: Option<RunId>, proven: bool) {
        let Some(link) = self.links.get(id) else { return };
        let Some(io) = self.nodes.get_mut(link.node).and_then(Option::as_mut) else { return };
        io.peers.strangers -= usize::from(matches!(link.stage, Stage::Stranger { .. }));
        link.last = now;
        match (run, link.stage) {
            (Some(run), _) if proven => {
                link.prove(run);
                // Of several links with a run, the newest one is most likely to work.
                io.peers.by_run.insert(run, id);
                let other = io.peers.claims.remove(&run).filter(|&other| other != id);
                self.hand_over(other, id);
            }
            (Some(run), Stage::Stranger { until }) => {
                link.stage = Stage::Claimed { run, until };
                io.peers.claims.insert(run, id);
            }
            // The packets that the link was dialed for need not wait.
            (Some(_), _) => {}
            (None, _) => {
                (link.stage, link.opened) = (Stage::Open { run: None }, now);
                io.node.io().dials.lock().accepted = Some(link.peer);
            }
        }
    }

    /// Evicts a connection if necessary, to admit one more connection from this address.
    fn send_stranger_away(&mut self, slot: usize, from: IpAddr) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        if io.peers.strangers < STRANGERS_OF_ONE {
            return;
        }
        let strangers = || {
            let links = io.peers.by_addr.values().filter_map(|&id| Some((id, self.links.peek(id)?)));
            links.filter(|(_, link)| matches!(link.stage, Stage::Stranger { .. }))
        };
        let neighbours = || strangers().filter(|(_, link)| network(link.peer.ip()) == network(from));
        let oldest = if neighbours().count() >= STRANGERS_OF_ONE {
            neighbours().min_by_key(|(id, link)| (link.opened, *id))
        } else if io.peers.strangers >= STRANGERS_MAX {
            strangers().min_by_key(|(id, link)| (link.opened, *id))
        } else {
            None
        };
        if let Some((id, _)) = oldest {
            io.node.tally().strangers_refused.fetch_add(1, Relaxed);
            self.close(id);
        }
    }

    pub(super) fn accept(&mut self, slot: usize) {
        let mut ended = 0;
        for _ in 0..ACCEPTS_MAX {
            let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
            let (Some(listener), now) = (&io.sockets.listener, clock::mono()) else { return };
            match Link::accept(slot, listener, now, now + io.sockets.links.timeout) {
                Ok(None) => return,
                Ok(Some(link)) => self.take_in(slot, link),
                Err(e) if unaccepted(&e) == Unaccepted::Ended => ended += 1,
                Err(e) => {
                    io.node.tally().accept_errors.fetch_add(1, Relaxed);
                    self.report(slot, true, &e, || "cannot accept connections".into());
                    return self.rest(Key::Listener(slot), slot);
                }
            }
        }
        if ended == ACCEPTS_MAX {
            // The cause is not a connection. It may be a filter for system calls.
            self.rest(Key::Listener(slot), slot);
        }
    }

    pub(super) fn take_in(&mut self, slot: usize, link: Link) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        io.node.tally().links_accepted.fetch_add(1, Relaxed);
        self.send_stranger_away(slot, link.peer.ip());
        self.put(slot, link);
    }

    /// Another thread has accepted a connection for this node.
    pub(super) fn accepted(&mut self, slot: usize, socket: Socket, from: SocketAddr) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        let now = clock::mono();
        match Link::accepted(slot, socket, from, now, now + io.sockets.links.timeout) {
            Ok(link) => self.take_in(slot, link),
            Err(e) => {
                io.node.tally().accept_errors.fetch_add(1, Relaxed);
                self.report(slot, is_shortage(&e), &e, || format!("cannot use the connection from {from}"));
            }
        }
    }

    pub(super) fn link(&mut self, id: usize, readable: bool, writable: bool, budget: &mut Budget) {
        let Some(link) = self.links.get(id) else { return };
        if link.is_greeting() {
            return self.greet(id);
        }
        if let Stage::Connecting { .. } = link.stage {
            let Some(socket) = link.socket() else { return };
            match socket.take_error() {
                Ok(None) if writable && link.leads_to_itself() => {
                    let nobody = io::Error::new(
                        io::ErrorKind::ConnectionRefused,
                        "no program listens there (the socket connected to itself)",
                    );
                    return self.refused(id, &nobody);
                }
                Ok(None) if writable => self.open(id, clock::mono(), None, false),
                Ok(None) => return,
                Ok(Some(e)) | Err(e) => return self.refused(id, &e),
            }
        }
        if writable {
            self.write(id);
        }
        if readable {
            self.read(id, budget);
        }
    }

    fn refused(&mut self, id: usize, why: &io::Error) {
        let Some(link) = self.links.get(id) else { return };
        let (slot, addr) = (link.node, link.peer);
        self.close(id);
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        io.node.tally().links_refused.fetch_add(1, Relaxed);
        io.node.log(level::DEBUG, "bruit::link", || format!("cannot connect to {addr}: {why}"));
        if why.kind() == io::ErrorKind::ConnectionRefused {
            io.node.io().dials.lock().on_refused(addr);
            let now = clock::now();
            self.turn(slot, now, |engine, out| {
                engine.handle(now, Input::Unreachable { addr, via: Via::Stream }, out);
            });
        }
    }

    fn write(&mut self, id: usize) {
        let Some(link) = self.links.get(id) else { return };
        let Some(io) = self.nodes.get(link.node).and_then(Option::as_ref) else { return };
        if matches!(link.stage, Stage::Connecting { .. }) {
            return;
        }
        if !link.is_ours() {
            return self.on_stolen_link(id);
        }
        let mut done = Written::default();
        let flow = link.write(&io.sockets.sealing(clock::now()), &mut done, |buf| self.outgoing.keep(buf));
        io.node.tally().records_out.fetch_add(done.records, Relaxed);
        io.node.tally().record_bytes_out.fetch_add(done.bytes, Relaxed);
        io.node.tally().records_dropped.fetch_add(done.lost, Relaxed);
        match flow {
            Ok(flow) => {
                if done.bytes > 0 {
                    link.last = clock::mono();
                }
                self.set_write_interest(id, flow == Flow::Blocked);
            }
            Err(e) => self.broken(id, &e),
        }
    }

    /// The number may be one of the program's sockets by now, and so may the poller's.
    fn on_stolen_link(&mut self, id: usize) {
        self.is_robbed = self.is_robbed || !self.channel.poller.is_ours();
        if !self.is_robbed {
            self.broken(id, &"the program has closed its descriptor");
        }
    }

    fn read(&mut self, id: usize, budget: &mut Budget) {
        self.scratch.resize(if self.scratch.capacity() > FIRST_READ { READ } else { FIRST_READ }, 0);
        for _ in 0..READS_MAX {
            let Some(link) = self.links.get(id) else { return };
            let Some(mut socket) = link.socket() else { return };
            let n = match io::Read::read(&mut socket, &mut self.scratch) {
                Ok(0) => return self.closed_by_peer(id, &"closed by the peer"),
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => return self.closed_by_peer(id, &e),
                Err(e) => return self.broken(id, &e),
            };
            self.received(id, n);
            // The next round reads the rest.
            if !budget.take(1 + n / DATAGRAM) || n < self.scratch.len() {
                return;
            }
            self.scratch.resize(READ, 0);
        }
    }

    /// `scratch[..n]` has been read from this link.
    pub(super) fn received(&mut self, id: usize, n: usize) {
        let now = clock::now();
        let Some(link) = self.links.get(id) else { return };
        let (slot, peer, speaker, asked) = (link.node, link.peer, link.speaker(), link.challenge);
        let is_proven = link.run().is_some();
        let (is_stranger, mut is_unreadable) = (matches!(link.stage, Stage::Stranger { .. }), false);
        let mut has_gap = link.has_gap;
        let mut reader = std::mem::take(&mut link.reader);
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        io.node.tally().record_bytes_in.fetch_add(n as u64, Relaxed);

        let mut owner = speaker;
        let mut after_gap = false;
        let (mut foreign, mut proves, mut is_valid, mut owed) = (false, false, false, Handshake::default());
        let pushed = reader.push(&mut self.scratch[..n], |record| {
            if io.sockets.cuts.drop_record(record) {
                has_gap = true;
                return true;
            }
            after_gap |= has_gap;
            if after_gap {
                return false;
            }
            io.node.tally().records_in.fetch_add(1, Relaxed);
            let opened = io.sockets.envelope().open_record(&mut io.sessions, now.mono, (peer, asked), record);
            let Opened { from: run, stranger, frames, reply, proves_link, keyring } = match opened {
                Ok(opened) => opened,
                Err(reject) => {
                    io.node.reject(now.mono, peer, reject);
                    // In a hot restart, either process may accept a connection. The sooner its peer dials again, the
                    // better.
                    let is_misdirected = matches!(reject, Reject::Tag | Reject::Checksum | Reject::Loopback);
                    foreign |= is_misdirected && io.sockets.is_adopted && !is_proven;
                    is_unreadable |= is_stranger && matches!(reject, Reject::Key | Reject::Mode | Reject::Checksum);
                    return false;
                }
            };
            foreign |= owner.is_some_and(|owner| owner != run);
            if foreign {
                return false;
            }
            // A packet without an addressed run may be a replay, so it does not prove which peer has the other end of
            // this connection.
            if !stranger {
                owner = Some(run);
            }
            (is_valid, proves) = (true, proves | proves_link);
            owed = if reply.is_empty() { owed } else { reply };
            keyring.into_iter().for_each(|keyring| io.node.catch_up_keys(&io.sockets, run, *keyring));
            io.sockets.greet(io.node.tally(), &mut io.sessions);
            // These packets came earlier, and had to wait for this one.
            while let Some(held) = io.sessions.next_held() {
                let inbound = Inbound { from: held.from, run, stranger, via: Via::Stream, frames: &held.frames };
                io.on_record((&mut self.outbox, &mut self.timers), slot, now, inbound);
            }
            // The engine needs no packet that has only a handshake.
            if !frames.is_empty() {
                let inbound = Inbound { from: peer, run, stranger, via: Via::Stream, frames };
                io.on_record((&mut self.outbox, &mut self.timers), slot, now, inbound);
            }
            !stranger
        });
        io.node.tally().sessions.store(io.sessions.len() as u64, Relaxed);
        let has_lost_records = io.sessions.take_record_loss();
        if let Some(link) = self.links.get(id) {
            (link.reader, link.has_gap) = (reader, has_gap);
            if proves {
                link.challenge = io.sockets.envelope().link_challenge();
            }
            if is_valid {
                link.last = now.mono;
            }
            if !owed.is_empty() {
                link.owe(owed, owner);
                self.touched.push(id);
            }
        }
        let has_changed = owner != speaker || (proves && !is_proven);
        if has_changed {
            self.open(id, now.mono, owner, proves);
            self.touched.push(id);
            self.report_links(slot, now);
        }
        if let Err(e) = pushed {
            self.broken(id, &e);
        } else if foreign {
            self.broken(id, &"a record of another run");
        } else if is_unreadable && !is_valid {
            // That tells a joiner that this process is not paused.
            self.broken(id, &"its key or cluster label differs");
        } else if after_gap {
            self.broken(id, &"the nodes were cut off from each other, and records are lost");
        } else if has_lost_records {
            self.broken(id, &"its first records could have been replays");
        }
        if has_changed {
            // An accepted link counts towards `max_links` as soon as a run has claimed it.
            self.evict(slot, 0);
        }
        self.send_streams(slot);
    }

    pub(super) fn link_timer(&mut self, id: usize, now: Instant) {
        let Some(link) = self.links.get(id) else { return };
        let Some(io) = self.nodes.get(link.node).and_then(Option::as_ref) else { return };
        let deadline = link.deadline(&io.sockets.links);
        if deadline > now {
            link.armed = deadline;
            self.timers.insert((deadline, Timer::Link(id)));
            return;
        }
        if link.run().is_none() && link.last + io.sockets.links.idle > now {
            io.node.tally().links_timed_out.fetch_add(1, Relaxed);
            let peer = link.peer;
            if link.awaited().is_some() {
                let why = format!("the on_dial callback has not returned within {:?}", io.sockets.links.timeout);
                io.node.dial_failed(peer, &io::Error::other(why));
            }
            io.node.log(level::DEBUG, "bruit::link", || format!("link with {peer} timed out"));
        }
        self.close(id);
    }
}
