//! Sends consensus messages over whatever works: datagrams, the link, or both. `bruit_consensus::path` has the rules.

use alloc::vec::Vec;

use super::timing;
use crate::engine::frames::Sender;
use crate::engine::{Engine, Inbound};
use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Outbox, Via, safe_datagram};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::agreement::{Entry, LARGE_STORE, Reply, WRITE_MAX_V2};
use bruit_base::wire::cursor::Writer;
use bruit_base::wire::frame::{Frame, Frames};
use bruit_base::wire::part::Part;
use bruit_base::wire::quorum::{Call, Message};
use bruit_consensus::cx::Say;
use bruit_consensus::mutants::Mutant;
use bruit_consensus::path::{Path, is_question, may_precede_news, strip};
use bruit_gossip::messaging::lanes::barrier::Barrier;

/// The envelope and the frame's header, and a part's own fields.
const AROUND: usize = 48;
const AROUND_PART: usize = 24;

/// A message of this size can occupy a slow link for a second.
const BULK_MIN: usize = 32 << 10;

/// Questions fall back to the link after this many heartbeats, which is before the election timeout.
const PATIENCE: u32 = 2;

/// An unused path is dropped after this time. Not derived.
const IDLE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(in crate::engine) struct Transport {
    paths: SortedMap<RunId, Path>,
    swept_at: Instant,
    /// When to look for lost parts. Set while any path sends parts.
    pub parts_due: Option<Instant>,
}

impl Transport {
    fn path(&mut self, now: Instant, run: RunId) -> &mut Path {
        if self.swept_at + IDLE <= now {
            self.paths.retain(|_, path| now < path.used_at + IDLE);
            self.swept_at = now;
        }
        let path = self.paths.entry(run).or_default();
        path.used_at = now;
        path
    }

    pub fn on_barrier(&mut self, now: Instant, config: &Config, run: RunId, barrier: Barrier) {
        // A request that has crossed a payload is answered after a quorum round.
        let grace = (now.since(barrier.sent_at()) * 2).min(timing(config).election);
        self.paths.get_mut(&run).into_iter().for_each(|path| path.on_barrier(now, barrier.number(), grace));
    }

    pub fn on_severed(&mut self, run: RunId) {
        self.paths.get_mut(&run).into_iter().for_each(Path::on_severed);
    }

    pub fn minds_link(&self, run: RunId) -> bool {
        self.paths.get(&run).is_some_and(Path::has_used_link)
    }
}

/// The largest message that travels as one datagram.
fn small_max(config: &Config) -> usize {
    safe_datagram(config.max_datagram) - AROUND
}

fn encode(say: &Say) -> Vec<u8> {
    let mut body = Vec::with_capacity(512);
    match say {
        Say::Raft(message) => message.write(&mut Writer(&mut body)),
        Say::Request(request) => request.write(&mut Writer(&mut body)),
        Say::Reply(reply) => reply.write(&mut Writer(&mut body)),
    }
    body
}

fn frame<'a>(say: &Say, body: &'a [u8]) -> Frame<'a> {
    match say {
        Say::Raft(_) => Frame::Raft { body },
        Say::Request(_) => Frame::Agree { body },
        Say::Reply(_) => Frame::Agreed { body },
    }
}

fn send_part(config: &Config, to: Destination, part: Part<'_>, out: &mut Outbox) {
    let mut body = Vec::with_capacity(part.data.len() + AROUND_PART);
    part.write(&mut Writer(&mut body));
    out.send_within(small_max(config) + AROUND, to, &Frame::Part { body: &body });
}

impl Engine {
    pub(super) fn tell_voter(&mut self, now: Instant, run: RunId, mut say: Say, out: &mut Outbox) {
        let is_new = matches!(say, Say::Raft(Message { call: Call::Exited { .. }, .. }));
        let Some(to) = self.whereabouts(run).filter(|_| !is_new || self.published_status(run).is_some()) else {
            return;
        };
        // Protocol 2 would drop the whole reply, and lose its locks.
        if let Say::Reply(reply) = &mut say
            && !reply.news.is_empty()
            && self.protocol_of(reply.client).is_some_and(|protocol| protocol < LARGE_STORE)
        {
            let is_readable = |entry: &Entry| entry.value.as_ref().is_none_or(|(_, value)| value.len() <= WRITE_MAX_V2);
            reply.news.retain(|page| page.entries.iter().all(is_readable));
        }
        let body = encode(&say);
        if body.len() <= small_max(&self.config) {
            return self.send_small(now, (run, to), &say, &body, out);
        }
        let mut route = (run, to);
        if let Say::Reply(reply) = &say
            && may_precede_news(reply)
            && (reply.found.is_empty() || self.protocol_of(reply.client) >= Some(SLOW_LINKS))
        {
            // A client whose link is busy tries other voters. Copies through each of them would slow it further.
            route = self.working_link(now, reply.client).unwrap_or(route);
            if reply.stamp > 0 && (body.len() >= BULK_MIN || route.0 != run) {
                // Without a prompt confirmation, the client would turn to another voter.
                let confirmation = Say::Reply(Reply { news: Vec::new(), found: Vec::new(), ..reply.clone() });
                self.send_small(now, (run, to), &confirmation, &encode(&confirmation), out);
            }
        }
        self.send_large(now, route, say, body, out);
    }

    fn working_link(&self, now: Instant, run: RunId) -> Option<(RunId, Destination)> {
        self.agreement.transport.paths.get(&run).filter(|path| path.is_working(now, self.config.link_timeout))?;
        Some((run, self.whereabouts(run)?))
    }

    fn send_small(&mut self, now: Instant, (run, to): (RunId, Destination), say: &Say, body: &[u8], out: &mut Outbox) {
        out.send_within(small_max(&self.config) + AROUND, to, &frame(say, body));
        let (patience, hold) = (self.config.quorum_heartbeat * PATIENCE, self.config.quorum_lease / 2);
        let path = self.agreement.transport.path(now, run);
        if path.on_small(now, is_question(say), patience, hold) && self.is_worth_dialing(run) {
            out.send(Destination { via: Via::Stream, ..to }, &frame(say, body));
        }
    }

    /// The failure detector also pings by stream, so a member that it suspects is not reachable that way either.
    fn is_worth_dialing(&self, run: RunId) -> bool {
        let member = self.members.find(run).and_then(|peer| self.members.get(peer));
        member.is_some_and(|member| member.status == MemberState::Alive)
            && !self.is_by_stream_only(run)
            && !self.agreement.rules.lack(Mutant::NeedsDatagrams)
    }

    fn send_large(
        &mut self,
        now: Instant,
        (run, to): (RunId, Destination),
        mut say: Say,
        body: Vec<u8>,
        out: &mut Outbox,
    ) {
        let (heartbeat, rules) = (self.config.quorum_heartbeat, self.agreement.rules);
        let takes_parts = self.protocol_of(run) >= Some(SLOW_LINKS) && !rules.lack(Mutant::NeedsStreams);
        let awaits_results = matches!(&say, Say::Reply(reply) if self.protocol_of(reply.client) >= Some(SLOW_LINKS));
        let path = self.agreement.transport.path(now, run);
        let is_link_down = path.is_link_down(now, self.config.link_timeout);
        let is_split = is_link_down && takes_parts;
        let carried = |key| if is_split { path.splitter.carries(key) } else { path.link_carries(now, key) };
        let (keys, is_stripped) =
            strip(&mut say, awaits_results, |key| carried(key) && !rules.lack(Mutant::ResendsPayloads));
        let body = if is_stripped { encode(&say) } else { body };
        let [opening, barrier] = [(); 2].map(|()| self.messaging.lanes.barriers.next(now));
        let is_bulk = body.len() >= BULK_MIN;
        let path = self.agreement.transport.path(now, run);
        if matches!(&say, Say::Reply(reply) if reply.is_greeting()) {
            // Nothing is left of this notification.
        } else if body.len() <= small_max(&self.config) {
            self.send_small(now, (run, to), &say, &body, out);
        } else if is_split {
            let mut whole = Vec::new();
            frame(&say, &body).write(&mut whole);
            path.splitter.push(whole, keys);
            self.flush_parts(now, (run, to), out);
        } else {
            if is_bulk && !path.awaits_barrier() {
                // Its return shows that the link works, while the other one waits behind the message.
                opening.send(to, out);
            }
            path.on_streamed(&keys, body.len(), barrier.number());
            // An earlier release can still get what fits `max_datagram`.
            out.send(if is_link_down { to } else { Destination { via: Via::Stream, ..to } }, &frame(&say, &body));
        }
        let path = self.agreement.transport.path(now, run);
        let pause = match (is_link_down, !is_stripped && path.backlog() >= BULK_MIN || is_bulk) {
            (true, _) => self.config.probe_interval,
            (false, true) => Duration::ZERO,
            (false, false) => heartbeat / 4,
        };
        if path.begin_barrier(now, barrier.number(), pause) {
            barrier.send(to, out);
            // This replaces a dead link, and warns if the new one is dead too.
            self.detection.probe.dead_links.on_sent(path.drained_by(now), run, || self.members.find(run).is_some());
        }
    }

    fn flush_parts(&mut self, now: Instant, (run, to): (RunId, Destination), out: &mut Outbox) {
        let member = self.members.find(run).and_then(|peer| self.members.get(peer));
        let timeout =
            member.and_then(|member| member.rtt.timeout()).unwrap_or_default().max(self.config.quorum_heartbeat);
        let size = small_max(&self.config) - AROUND_PART;
        let transport = &mut self.agreement.transport;
        transport.path(now, run).splitter.flush(now, timeout, size, |part| send_part(&self.config, to, part, out));
        transport.parts_due.get_or_insert(now + self.config.quorum_heartbeat / 2);
    }

    pub(super) fn repeat_parts(&mut self, now: Instant, out: &mut Outbox) {
        if self.agreement.transport.parts_due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let sending = self.agreement.transport.paths.iter().filter(|(_, path)| !path.splitter.is_empty());
        for run in Vec::from_iter(sending.map(|(&run, _)| run)) {
            self.whereabouts(run).into_iter().for_each(|to| self.flush_parts(now, (run, to), out));
        }
    }

    /// Records how a message has arrived. `len` is its size.
    pub(super) fn note_transport(&mut self, now: Instant, by: &Sender, say: &Say, len: usize) {
        self.detection.on_sign_of_link(by);
        if by.back.via == Via::Stream && len > small_max(&self.config) {
            self.messaging.lanes.on_other_bulk(by.run);
            self.detection.probe.dead_links.on_lane_traffic(by.run, || false);
        }
        let path = self.agreement.transport.path(now, by.run);
        match (by.back.via, len <= small_max(&self.config), is_question(say)) {
            (Via::Datagram, _, is_question) => path.on_datagram(now, is_question),
            (_, true, true) => path.on_streamed_question(now + self.config.quorum_lease / 2),
            (_, false, false) => path.on_large_answer(),
            _ => {}
        }
        if let (Say::Raft(Message { call: Call::Appended { matched: false, .. }, trailer, .. }), Some(group)) =
            (say, &mut self.agreement.group)
            && path.has_backlog(now, self.config.link_timeout)
            && !self.agreement.rules.lack(Mutant::ResendsPayloads)
        {
            group.on_backlog(now, trailer.store.map_or(by.run, |store| store.id));
        }
    }

    pub(super) fn on_part(&mut self, now: Now, by: &Sender, body: &[u8], out: &mut Outbox) {
        let (Ok(part), Some(to)) = (Part::read(body), self.whereabouts(by.run)) else {
            return self.counters.malformed += 1;
        };
        let path = self.agreement.transport.path(now.mono, by.run);
        path.on_datagram(now.mono, !part.data.is_empty());
        if part.data.is_empty() {
            path.splitter.on_acknowledgement(now.mono, part);
            return self.flush_parts(now.mono, (by.run, to), out);
        }
        let (acknowledgement, whole) = path.assembler.add(part);
        send_part(&self.config, to, acknowledgement, out);
        let Some(frames) = whole else { return };
        let is_consensus = |frame| matches!(frame, Frame::Raft { .. } | Frame::Agree { .. } | Frame::Agreed { .. });
        if !Frames::parse(&frames).is_ok_and(|mut frames| frames.all(is_consensus)) {
            return self.counters.malformed += 1;
        }
        // As a packet of its own, the frame passes the same access control as any other.
        self.packet(
            now,
            Inbound { from: by.from, run: by.run, stranger: false, via: Via::Datagram, frames: &frames },
            out,
        );
    }

    /// Gives the client a round-trip time until it has measured its own. A request needs two: to the leader, and from
    /// there to a majority.
    pub(super) fn estimate_round_trip(&mut self) {
        let gateway = self.agreement.client.untried_gateway().and_then(|run| self.members.find(run));
        if let Some(member) = gateway.and_then(|peer| self.members.get(peer)) {
            self.agreement.client.assume_round_trip(member.rtt.mean() * 2);
        }
    }

    fn protocol_of(&self, run: RunId) -> Option<u32> {
        Some(self.members.get(self.members.find(run)?)?.protocol.into())
    }

    pub(super) fn whereabouts(&self, run: RunId) -> Option<Destination> {
        let listed = self.members.find(run).and_then(|peer| self.members.get(peer)).map(|entry| entry.addr());
        let addr = listed.or_else(|| self.agreement.address(run))?;
        Some(Destination { addr, run: Some(run), via: Via::Datagram })
    }
}
