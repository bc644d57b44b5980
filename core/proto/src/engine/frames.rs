//! Validates each incoming packet, and dispatches its frames to their protocols.

use alloc::format;
use core::net::SocketAddr;

use super::application::view::Warning;
use super::faults::mutants::Mutant;
use super::{Engine, Inbound, Life, cx};
use bruit_base::config::Membership;
use bruit_base::cx::Cx;
use bruit_base::id::{Epoch, NodeName, Peer, RunId, Version};
use bruit_base::link::observed;
use bruit_base::outbox::{Destination, Outbox, ToolNews, Via};
use bruit_base::time::{Duration, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::cursor::Read;
use bruit_base::wire::frame::{Frame, Frames, Parser, Record, Unknown};
use bruit_base::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use bruit_gossip::membership::name_conflict::{HolderStatus, holder_patience};
use bruit_gossip::membership::suspicion::DurationInputs;
use bruit_gossip::membership::table::Arrival;
use bruit_gossip::messaging::lanes::barrier::Barrier;

/// Reasons for refusing a joiner. The values are part of the wire format, and never change.
pub const REFUSED_PROTOCOL: u32 = 1;
pub const REFUSED_APP_VERSION: u32 = 2;
pub const REFUSED_NAME: u32 = 3;
pub const REFUSED_FULL: u32 = 4;
pub const REFUSED_MEMBERSHIP: u32 = 5;
pub const REFUSED_APPLICATION: u32 = 6;
pub const REFUSED_IDENTITY: u32 = 7;

/// The scan budget for answering one packet, because each answer may scan the whole member table.
const SCANS_MAX: u32 = 64;

/// The maximum number of tracked metadata pulls. Beyond that, the same metadata may be requested twice.
pub(super) const PULLS_MAX: usize = 1024;

/// How many decoded frames are cached while a packet is validated. Further ones are decoded twice. A datagram holds
/// about 25 records, which are the slowest frames to decode.
const KEPT_MAX: usize = 32;

/// The sender of a packet.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    pub run: RunId,
    pub from: SocketAddr,
    /// The reply path: the packet's source address and transport.
    pub back: Destination,
    /// The address that the member proved when it joined. Only this address may get more than the direct reply. `None`
    /// unless the sender is a live member.
    pub route: Option<Destination>,
}

/// The amplification limit for one packet. The answer that exceeds `bytes` is the last one sent, and the sender
/// requests the rest again. Without this limit, one packet could make the node send or scan ten thousand times its
/// size.
struct Allowance {
    bytes: usize,
    scans: u32,
}

impl Allowance {
    fn has(&mut self, out: &Outbox) -> bool {
        self.scans = self.scans.saturating_sub(1);
        self.scans > 0 && out.bytes() < self.bytes
    }
}

impl Engine {
    pub(super) fn packet(&mut self, now: Now, packet: Inbound<'_>, out: &mut Outbox) {
        self.counters.packets_in += 1;
        if self.identities.is_on()
            && let Some(frames) = self.without_refused(now, &packet, out)
        {
            return self.trusted(now, Inbound { frames: &frames, ..packet }, out);
        }
        self.trusted(now, packet, out);
    }

    #[inline]
    fn trusted(&mut self, now: Now, packet: Inbound<'_>, out: &mut Outbox) {
        if self.on_packet(now, packet, out).is_err() {
            self.counters.malformed += 1;
        } else if self.dissemination.is_traced {
            self.report_frames(packet.run, false, packet.frames, &mut out.gossip);
        }
    }

    fn on_packet(&mut self, now: Now, packet: Inbound<'_>, out: &mut Outbox) -> Read<()> {
        // The frames are decoded once. Most packets have one or two, and should not pay for an array of 32.
        let (mut parser, mut few) = (Parser::new(packet.frames), [Frame::Nack { seq: 0 }; 2]);
        let first = parser.keep(&mut few)?;
        if !parser.is_done() {
            return self.on_long_packet(now, packet, first, parser, out);
        }
        self.on_frames(now, packet, (first, &[], parser.rest()?), out);
        Ok(())
    }

    /// A separate function, so that short packets do not pay for the array on the stack.
    #[inline(never)]
    fn on_long_packet<'a>(
        &mut self,
        now: Now,
        packet: Inbound<'a>,
        first: &[Frame<'a>],
        mut parser: Parser<'a>,
        out: &mut Outbox,
    ) -> Read<()> {
        let mut many = [Frame::Nack { seq: 0 }; KEPT_MAX];
        let next = parser.keep(&mut many)?;
        self.on_frames(now, packet, (first, next, parser.rest()?), out);
        Ok(())
    }

    /// Handles the frames of a validated packet.
    fn on_frames(
        &mut self,
        now: Now,
        packet: Inbound<'_>,
        (first, next, mut rest): (&[Frame<'_>], &[Frame<'_>], Frames<'_>),
        out: &mut Outbox,
    ) {
        let Unknown { frames, fields } = rest.unknown();
        self.counters.frames_unknown += u64::from(frames);
        self.counters.fields_unknown += u64::from(fields);
        let back = Destination { addr: packet.from, run: Some(packet.run), via: packet.via };
        let sender = Sender { run: packet.run, from: packet.from, back, route: self.note_arrival(now, &packet) };
        let mut pinged = false;
        let mut allowance =
            Allowance { bytes: out.bytes() + self.config.sync_packets * self.config.max_datagram, scans: SCANS_MAX };
        let mut kept = first.iter().chain(next);
        loop {
            let decoded;
            let frame = kept.next();
            let frame = if frame.is_some() || rest.is_empty() {
                frame
            } else {
                decoded = rest.next();
                decoded.as_ref()
            };
            let Some(frame) = frame else { break };
            if packet.stranger != matches!(frame, Frame::Hello { .. }) {
                self.counters.unexpected += 1;
                continue;
            }
            if matches!(frame, Frame::Ping { .. } | Frame::Heartbeats { .. }) {
                // Answer only one ping per packet from a non-member. The ACKs to many short pings would be larger than
                // the packet.
                if pinged && sender.route.is_none() {
                    self.counters.unexpected += 1;
                    continue;
                }
                pinged = true;
            }
            self.frame(now, &sender, packet.via, frame, &mut allowance, out);
        }
        if pinged {
            if packet.via == Via::Datagram {
                self.on_called(now, &sender, out);
            }
            // Most pings arrive alone and from live members, and need no further work. Another frame may be the
            // sender's LEFT.
            if first.len() > 1 || sender.route.is_none() || self.config.membership == Membership::Partial {
                self.answer_unlisted(now, &sender, out);
            }
        }
    }

    /// Records that the sender was heard from. Returns its route if it is a live member.
    fn note_arrival(&mut self, now: Now, packet: &Inbound<'_>) -> Option<Destination> {
        let peer = self.members.find(packet.run)?;
        let watches = self.watches();
        let entry = self.members.note(peer)?;
        entry.arrival = Arrival::at(now.mono);
        if !entry.is_live() {
            return None;
        }
        if watches {
            self.detection.heartbeats.on_life(now.mono, peer);
        }
        Some(Destination { via: packet.via, ..entry.to() })
    }

    /// The route to a live member.
    pub(super) fn route_to(&self, run: RunId, via: Via) -> Option<Destination> {
        let entry = self.members.get(self.members.find(run)?)?;
        entry.is_live().then_some(Destination { addr: entry.addr(), run: Some(run), via })
    }

    fn frame(
        &mut self,
        now: Now,
        by: &Sender,
        via: Via,
        frame: &Frame<'_>,
        allowance: &mut Allowance,
        out: &mut Outbox,
    ) {
        match *frame {
            // Joining.
            Frame::Hello { protocol, app, .. } => self.on_hello(now, by, protocol, app, out),
            Frame::Cookie { cookie, observed } => {
                let waits = self.on_observed(now, by, via, observed, out);
                self.joining.contacts.on_cookie(now.mono, by.from, by.run, cookie);
                if !waits {
                    self.contact_tick(now, out);
                }
            }
            Frame::Refused { text, .. } => {
                if self.joining.contacts.on_refused(cx!(self, now, out), by.from, by.run, text) {
                    if self.members.live_len() < 2 {
                        self.joining.refusal = Some(text.into());
                    }
                    self.views.warn(now, Warning::Refused, || format!("{} refused this node: {text}", by.from), out);
                }
            }
            Frame::Join { cookie, record, seeks } => {
                // A large JOIN arrives over TCP, possibly from a different IP address than the joiner's HELLO.
                let is_for = |addr| self.joining.cookies.accepts(now, addr, by.run, &cookie);
                if (is_for(by.from) || via == Via::Stream && is_for(record.addr)) && record.run == by.run {
                    self.on_join(now, by, self.credible(record), seeks, out);
                } else {
                    self.counters.cookies_bad += 1;
                }
            }
            Frame::StatePull { run, have: Version(0) }
                if run == self.run() && self.joining.contacts.pending_join(by.run).is_some() && allowance.has(out) =>
            {
                self.show_metadata(now, by, out);
            }
            Frame::Welcome { known_epoch, live, fingerprint } => {
                let known = known_epoch.credible(self.members.local().epoch);
                self.on_welcome(now, by, known, live, fingerprint, out);
            }

            // SWIM.
            Frame::Ping { seq, beat, fingerprint } => {
                let (beat, fingerprint) = self.on_ping_fields(now, by, beat, fingerprint);
                out.send(by.back, &Frame::Ack { seq, beat, fingerprint });
                if self.is(Mutant::Babbler) {
                    self.detection.probe.send_ping(cx!(self, now, out), &self.members, by.back);
                }
            }
            Frame::Ack { seq, beat, fingerprint } => self.on_ack(now, by, via, seq, beat, fingerprint, out),
            Frame::PingReq { seq, target, addr } => {
                if by.route.is_none() {
                    self.counters.unexpected += 1;
                    return;
                }
                let target = Destination { addr, run: Some(target), via: Via::Datagram };
                self.detection.probe.on_ping_req(cx!(self, now, out), &self.members, by.back, seq, target);
            }
            Frame::Nack { seq } => {
                self.counters.nacks += 1;
                if self.detection.probe.on_nack(by.run, seq) {
                    self.on_contact(now, out);
                }
            }

            // Heartbeats.
            Frame::Heartbeats { idle, fingerprint, beats } => {
                let Some(route) = by.route else { return };
                self.on_contact(now, out);
                self.detection.heartbeats.on_idle(now.mono, idle);
                beats.iter().for_each(|(run, count)| self.on_heartbeat(now, run, count, allowance, out));
                self.dissemination.anti_entropy.on_fingerprint(cx!(self, now, out), &self.members, route, fingerprint);
            }

            // Membership updates.
            Frame::Record(record) => self.check_record(now, by, record, out),
            Frame::Alive { run, incarnation } => {
                self.check_status(now, by, (run, MemberState::Alive, incarnation, 0), core::iter::empty(), out);
            }
            Frame::Suspect { run, incarnation, accusers } => {
                self.check_status(now, by, (run, MemberState::Suspect, incarnation, 0), accusers.iter(), out);
            }
            Frame::Dead { run, incarnation, age } => {
                self.check_status(now, by, (run, MemberState::Dead, incarnation, age), core::iter::empty(), out);
            }
            Frame::Left { run, incarnation, age, signature } => {
                if self.accept_farewell(run, signature) {
                    self.check_status(now, by, (run, MemberState::Left, incarnation, age), core::iter::empty(), out);
                }
            }
            Frame::Stalled { run, left } => self.on_stall_news(now, run, Duration::from_secs(left)),
            Frame::Forget { run, incarnation, left } => {
                self.on_forget(now, by, (run, incarnation), Duration::from_secs(left), out);
            }
            Frame::Revoked { body } if allowance.has(out) => self.on_revoked(now, by.back, body, out),
            Frame::State { run, base, to, reset, entries } => {
                let to = to.credible(self.known_version(run));
                self.apply_metadata(now, by, run, to, out, |state| state.apply(now.mono, base, to, reset, entries));
            }
            Frame::StateNews { run, version } => {
                self.on_newer_metadata(now, by, run, version.credible(self.known_version(run)), out);
            }

            // Messages.
            Frame::Message { topic, data } if by.route.is_some() => self.on_message(now, by, topic, data, out),
            Frame::Item(item) if by.route.is_some() => self.on_item(now, by, item, out),
            Frame::Topic { hold, topic } if by.route.is_some() => self.on_topic(now, by, hold, topic, out),
            Frame::ItemAck { lane, series, upto, room: credit } => {
                // The answer goes to the member's listed address, whichever way its packet came.
                let route = self.members.find(by.run).and_then(|p| self.members.get(p)).filter(|e| e.is_live());
                if let Some(route) = route.map(|e| e.to()) {
                    self.on_item_ack(now, route, (lane, series, upto, credit), out);
                }
            }

            // The quorum group.
            Frame::Raft { .. } | Frame::Agree { .. } | Frame::Agreed { .. } | Frame::Part { .. } => {
                self.on_consensus_frame(now, by, *frame, out);
            }

            // Outbound-only members.
            Frame::Relay { to, packet } => self.pass_on(by, to, packet, out),
            Frame::Relayed { packet } if by.route.is_some() => out.relayed.push(packet.into()),

            // Tools must use a stream, because a datagram may be lost.
            Frame::Tool { body } if via == Via::Stream => {
                out.tools.push(ToolNews::Frame { from: by.back, is_member: by.route.is_some(), body: body.into() });
            }
            Frame::Tool { .. } => self.counters.unexpected += 1,

            // The driver has already decompressed the packet, and compression is never nested.
            Frame::Packed { .. } => self.counters.unexpected += 1,

            // The overlay and the broadcast trees.
            Frame::OverlayJoin
            | Frame::ForwardJoin { .. }
            | Frame::Neighbor { .. }
            | Frame::NeighborReply { .. }
            | Frame::Disconnect { .. }
            | Frame::Shuffle { .. }
            | Frame::ShuffleReply { .. }
            | Frame::Gossip(_)
            | Frame::Ihave(_)
            | Frame::Prune { .. }
            | Frame::Idontwant { .. }
            | Frame::Vector { .. }
            | Frame::Gone { .. } => match by.route {
                None => self.on_frame_of_unlisted(now, by, *frame, out),
                Some(route) => self.on_broadcast_frame(now, by, route, *frame, out),
            },

            // These frames get replies larger than themselves. To prevent amplification, only members get one, at their
            // listed address.
            frame => match by.route {
                None => self.counters.unexpected += 1,
                Some(_) if !allowance.has(out) => self.counters.answers_cut += 1,
                Some(route) => self.answer(now, by, route, frame, out),
            },
        }
    }

    fn answer(&mut self, now: Now, by: &Sender, route: Destination, frame: Frame<'_>, out: &mut Outbox) {
        if let Frame::Graft(_) = frame {
            return self.on_broadcast_frame(now, by, route, frame, out);
        }
        if let Frame::Kept { body } = frame {
            return self.on_kept(now, route, body, out);
        }
        let (cx, members, entry_frames) = (cx!(self, now, out), &self.members, &mut self.entry_frames);
        match frame {
            Frame::Digest { sums } => {
                self.dissemination.anti_entropy.on_digest(cx, members, entry_frames, route, sums);
                self.send_removals(now, route, out);
            }
            Frame::Summary { bits, bucket, entries } => {
                self.dissemination.anti_entropy.on_summary(cx, members, entry_frames, route, bits, bucket, entries);
            }
            Frame::Want { runs } => {
                if self.detection.damping.is_held(now.mono, &self.config) && runs.iter().eq([self.run()]) {
                    self.detection.probe.on_unrecognized(by.run);
                }
                let most = out.bytes() + self.config.sync_packets * self.config.max_datagram;
                for run in runs.iter() {
                    if out.bytes() > most {
                        return;
                    }
                    self.send_member(now, route, run, out);
                }
            }
            Frame::TablePull { cursor } => {
                self.counters.table_pulls += 1;
                self.dissemination.anti_entropy.on_table_pull(cx, members, entry_frames, route, cursor);
                if cursor == 0 {
                    self.send_removals(now, route, out);
                }
            }
            Frame::TableNext { cursor } => {
                if let Some(run) = route.run {
                    self.joining.contacts.on_table_next(cx, members, run, cursor);
                }
                self.contact_tick(now, out);
            }
            Frame::StatePull { run, have } => {
                if let Some(entry) = members.find(run).and_then(|p| members.get(p)) {
                    if entry.metadata.version() > have && !entry.metadata.is_declined() {
                        self.counters.state_pulls += 1;
                        cx.out.send_repair(route, &entry_frames.metadata(entry, have));
                    }
                }
            }
            _ => self.counters.unexpected += 1,
        }
    }

    /// Sends what this node knows of one run: its record if it is live, otherwise its status.
    pub(super) fn send_member(&mut self, now: Now, to: Destination, run: RunId, out: &mut Outbox) {
        let Some(entry) = self.members.find(run).and_then(|p| self.members.get(p)) else { return };
        if entry.is_live() {
            out.send_repair(to, &Frame::Record(self.entry_frames.record(now.mono, &self.config, entry)));
        } else {
            out.send(to, &self.entry_frames.status(now.mono, entry, core::iter::empty()));
        }
    }

    /// Handles HELLO statelessly: the sender must first prove, with a cookie, that it receives packets at its address.
    fn on_hello(&mut self, now: Now, by: &Sender, protocol: (u32, u32), app: (u32, u32), out: &mut Outbox) {
        if let Some((reason, text)) = self.incompatible(protocol, app) {
            self.counters.joins_refused += 1;
            out.send(by.back, &Frame::Refused { reason, text: &text });
            return;
        }
        let cookie = self.joining.cookies.cookie(now, by.from, by.run);
        out.send(by.back, &Frame::Cookie { cookie, observed: observed(by.from) });
    }

    fn incompatible(&self, protocol: (u32, u32), app: (u32, u32)) -> Option<(u32, alloc::string::String)> {
        if protocol.0 > PROTOCOL_MAX || protocol.1 < PROTOCOL_MIN {
            let text = format!("protocol {}-{}, here {PROTOCOL_MIN}-{PROTOCOL_MAX}", protocol.0, protocol.1);
            return Some((REFUSED_PROTOCOL, text));
        }
        let (ours, least) = (self.config.app_version, self.config.app_version_min);
        if app.0 < least || ours < app.1 {
            let text = match app.0 < least {
                true => format!("app version {} is below the seed's app_version_min {least}", app.0),
                false => format!("the seed's app version {ours} is below app_version_min {}", app.1),
            };
            return Some((REFUSED_APP_VERSION, text));
        }
        None
    }

    /// Handles JOIN from a joiner that has proven its address. It is accepted unless a live member has its name at
    /// another address, or the application refuses it.
    pub(super) fn on_join(&mut self, now: Now, by: &Sender, record: Record<'_>, seeks: Option<u32>, out: &mut Outbox) {
        if let Some(text) = self.other_membership(seeks) {
            self.counters.joins_refused += 1;
            out.send(by.back, &Frame::Refused { reason: REFUSED_MEMBERSHIP, text: &text });
            return;
        }
        if record.name == &*self.members.local().name {
            return self.refuse_name(now, by, self.members.me(), out);
        }
        let mut known = Epoch(0);
        // With `membership = partial`, a member that seeks no neighbours only wants a WELCOME, to compare component
        // roots.
        let mut joins = seeks != Some(0);
        let listed = self.members.find_name(record.name);
        if let Some((peer, entry)) = listed.and_then(|peer| Some((peer, self.members.get(peer)?))) {
            let elsewhere = entry.is_live() && !entry.is_at(record.addr);
            if entry.run == record.run {
                // The joiner is returning, or retries because our answer was lost. The first attempt may have assigned
                // it a higher epoch.
                known = Epoch(entry.epoch.0.saturating_sub(1));
                joins = false;
            } else if !elsewhere {
                known = entry.epoch;
            } else {
                let (holder, at, epoch) = (entry.run, entry.to(), entry.epoch);
                let patience = holder_patience(&self.config, self.detection.probe.longest(&self.config));
                match self.dispute_name(now, holder, at, patience, out) {
                    HolderStatus::Ping | HolderStatus::Waiting => return,
                    HolderStatus::Answered => return self.refuse_name(now, by, peer, out),
                    HolderStatus::Silent => known = epoch,
                }
            }
        }
        if joins && !self.admits(now, by, &record, seeks, out) {
            return;
        }
        if listed.is_none() && !self.has_place(out) {
            self.counters.joins_refused += 1;
            out.send(by.back, &Frame::Refused { reason: REFUSED_FULL, text: "the cluster is full (max_members)" });
            return;
        }
        self.counters.joins_accepted += 1;
        // The joiner's clock may have gone backwards. WELCOME tells it the known epoch, and it adopts the next one,
        // which the table records now.
        let epoch = if record.epoch <= known { known.next() } else { record.epoch };
        self.let_in(now, by, Record { epoch, age: 0, ..record }, known, seeks, out);
    }

    /// Checks whether the holder of a name is alive. It is pinged by datagram and by stream, and probed indirectly like
    /// any member, because a few lost packets must not cost it its name.
    pub(super) fn dispute_name(
        &mut self,
        now: Now,
        holder: RunId,
        at: Destination,
        patience: Duration,
        out: &mut Outbox,
    ) -> HolderStatus {
        let status = self.joining.name_conflicts.holder_status(now.mono, holder, patience);
        if matches!(status, HolderStatus::Ping | HolderStatus::Waiting) {
            for via in [Via::Datagram, Via::Stream] {
                self.detection.probe.send_ping(cx!(self, now, out), &self.members, Destination { via, ..at });
            }
        }
        if let (HolderStatus::Ping, Some(peer)) = (status, self.members.find(holder)) {
            if let Some(entry) = self.members.get(peer) {
                self.detection.probe.start_probe(cx!(self, now, out), &self.members, peer, entry);
            }
        }
        status
    }

    /// Records that a member has answered, so this node is not isolated. If that ends a silence, pings the suspects and
    /// returns `true`.
    pub(super) fn on_contact(&mut self, now: Now, out: &mut Outbox) -> bool {
        let long = self.is_out_of_touch(now);
        self.entry_frames.touch(now.mono, long);
        let pace = self.pace();
        let silent = self.detection.clock.on_answer(now.mono, pace);
        if silent {
            self.ping_next_suspects(now, out);
        }
        silent
    }

    /// Refuses a joiner whose name is in use, and sends it the holder's record. The joiner may be a member elsewhere
    /// that does not know yet that it has lost the name.
    fn refuse_name(&mut self, now: Now, by: &Sender, holder: Peer, out: &mut Outbox) {
        self.counters.joins_refused += 1;
        let Some(holder) = self.members.get(holder) else { return };
        let text = format!("name in use: {}", holder.name);
        out.send(by.back, &Frame::Refused { reason: REFUSED_NAME, text: &text });
        out.send(by.back, &Frame::Record(self.entry_frames.record(now.mono, &self.config, holder)));
    }

    #[allow(clippy::too_many_arguments)] // A frame's fields, not a design.
    fn on_ack(&mut self, now: Now, by: &Sender, via: Via, seq: u64, beat: u64, fingerprint: u64, out: &mut Outbox) {
        if let Some(barrier) = Barrier::of_ack(seq) {
            self.detection.on_sign_of_link(by);
            self.agreement.transport.on_barrier(now.mono, &self.config, by.run, barrier);
            self.broadcasts.repairs.on_barrier(by.run, barrier);
            return self.messaging.lanes.on_barrier(cx!(self, now, out), by.run, barrier);
        }
        if Engine::is_of_check(seq) {
            return self.on_check(now, by, seq, out);
        }
        self.joining.name_conflicts.on_answer(by.run);
        let Some(answer) = self.detection.probe.on_ack(cx!(self, now, out), by.run, seq, beat, via) else { return };
        self.counters.acks += 1;
        self.counters.acks_late += u64::from(answer.late);
        if answer.run == by.run {
            self.detection.on_sign_of_link(by);
        }
        let reminded = self.on_contact(now, out);
        self.on_farewell_answer(answer.run, seq);
        let Some(peer) = self.members.find(answer.run) else { return };
        self.detection.reprobes.end(peer);
        // An indirect ACK counts for a listed member. A run with this node's own name is not listed, and must answer
        // directly.
        self.joining.name_conflicts.on_answer(answer.run);
        if self.is(Mutant::Nervous) && seq.is_multiple_of(32) {
            self.suspect(now, peer, out);
        }
        if let Some(entry) = self.members.note(peer) {
            entry.note_alive(now.mono);
            if let Some(rtt) = answer.rtt {
                entry.rtt.sample(rtt);
                self.detection.round_trips += rtt;
            }
        }
        let Some(entry) = self.members.get(peer) else { return };
        let itself = by.run == answer.run && self.config.buddy && !self.imitates_memberlist();
        if entry.status == MemberState::Suspect && itself {
            // The suspect answered directly, and our ping told it of the suspicion, so restart its timeout. Other
            // members will report anything newer.
            let clock = self.detection.clock.time(now.mono, self.pace());
            let live = self.members.live_len();
            let inputs =
                DurationInputs { live, patience: self.detection.stalls.patience(now.mono, &self.config, live, peer) };
            self.detection.suspicions.renew(clock, &self.config, inputs, peer, entry.incarnation);
        }
        self.counters.acks_by_stream += u64::from(answer.by_stream);
        if answer.by_stream {
            self.detection.lose_datagrams.retain(|&run| self.members.find(run).is_some());
            self.detection.lose_datagrams.insert(answer.run);
        } else if by.run == answer.run && by.back.via == Via::Datagram {
            self.detection.lose_datagrams.remove(&answer.run);
        }
        if answer.again && !self.is_by_stream_only(answer.run) {
            let text = format!("{} answers by TCP and not by UDP: datagrams are lost on the way", entry.name);
            self.views.warn(now, Warning::UdpBlocked, || text, out);
        } else if answer.late && !reminded && entry.status == MemberState::Suspect && self.config.buddy {
            // The member is slow, not dead. This ping carries the suspicion, so its next answer carries the refutation.
            self.detection.probe.send_ping(cx!(self, now, out), &self.members, entry.to());
        }
        if by.run == answer.run && !self.is(Mutant::Incurious) {
            self.on_ack_fields(now, by, beat, fingerprint, out);
        }
    }

    /// Handles a member's heartbeat count, received directly or by gossip.
    fn on_heartbeat(&mut self, now: Now, run: RunId, count: u64, allowance: &mut Allowance, out: &mut Outbox) {
        let me = self.members.me();
        let Some(peer) = self.members.find(run).filter(|&peer| peer != me) else { return };
        let Some(entry) = self.members.note(peer).filter(|e| e.is_live()) else { return };
        if !self.detection.heartbeats.on_count(now.mono, peer, run, count) {
            return;
        }
        entry.note_alive(now.mono);
        self.detection.probe.reliability.on_answer(run);
        if entry.status == MemberState::Suspect && allowance.has(out) {
            // The member is alive. This ping carries the suspicion, and its answer the refutation.
            let to = entry.to();
            self.detection.probe.send_ping(cx!(self, now, out), &self.members, to);
        }
    }

    /// Answers a ping or heartbeats from a run that is not listed as live. An unknown run is asked for its record. A
    /// dead member is told that it is considered dead, so that it can refute.
    fn answer_unlisted(&mut self, now: Now, by: &Sender, out: &mut Outbox) {
        if matches!(self.life, Life::Leaving { .. }) || self.answer_non_neighbour(now, by, out) {
            return;
        }
        match self.members.find(by.run) {
            None => {
                self.counters.unknown_sender += 1;
                let runs = self.entry_frames.runs(core::iter::once(by.run));
                out.send(by.back, &Frame::Want { runs });
            }
            Some(peer) => self.send_its_status(now, peer, by, out),
        }
    }

    /// Corrects a stale update about a run that is dead or has left. If such updates were dropped silently, a node
    /// could stay dead forever (memberlist's issue 345). The correction goes only to a member, or to the run itself at
    /// the address that it proved when it joined.
    pub(super) fn send_its_status(&mut self, now: Now, peer: Peer, by: &Sender, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer).filter(|e| !e.is_live() && !self.imitates_memberlist()) else {
            return;
        };
        let itself = (entry.run == by.run).then_some(Destination { via: by.back.via, ..entry.to() });
        let Some(to) = by.route.or(itself) else { return };
        self.counters.accused_back += 1;
        out.send(to, &self.entry_frames.status(now.mono, entry, core::iter::empty()));
    }

    pub(super) fn exchange(&mut self, now: Now, with: Destination, out: &mut Outbox) {
        if self.is(Mutant::Incurious) {
            return;
        }
        self.counters.exchanges += 1;
        self.dissemination.anti_entropy.exchange(cx!(self, now, out), &self.members, with);
    }

    /// Takes an epoch above `known`, that of an earlier run with our name, unless ours is already higher.
    pub(super) fn raise_epoch_above(&mut self, now: Now, known: Epoch) {
        let me = self.members.me();
        if known < self.members.local().epoch {
            return;
        }
        self.change(me, |e| e.epoch = known.next());
        self.announce(now);
    }

    pub(super) fn name(record: &Record<'_>) -> NodeName {
        NodeName::new(record.name).expect("checked when the frame was read")
    }

    /// Asks the member that reported a change for the metadata that is missing here.
    pub(super) fn pull_metadata(&mut self, now: Now, by: &Sender, peer: Peer, out: &mut Outbox) {
        let Some(from) = by.route else { return };
        let Some(entry) = self.members.get(peer) else { return };
        if self.dissemination.pulls.get(&peer).is_some_and(|&until| now.mono < until) {
            return;
        }
        if self.dissemination.pulls.len() >= PULLS_MAX {
            self.dissemination.pulls.retain(|_, until| now.mono < *until);
        }
        if self.dissemination.pulls.len() < PULLS_MAX {
            self.dissemination.pulls.insert(peer, now.mono + self.config.gossip_interval * 2);
        }
        let (run, have): (RunId, Version) = (entry.run, entry.metadata.have());
        out.send(from, &Frame::StatePull { run, have });
    }
}
