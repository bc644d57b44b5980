//! SWIM's failure detector, with Lifeguard's local health awareness.
//!
//! Once per period, each member pings one other. If no ACK arrives in time, it asks k relays to ping the target, and
//! also pings it over a stream. If there is still no ACK, the target is reported silent, and the engine decides what
//! follows.
//!
//! ```text
//!          ping              timeout: ping_req × k, stream ping          timeout
//!   plan ────────► Direct ─────────────────────────────────► Indirect ───────────► Silent
//!                    │ ack                                       │ ack, own or relayed
//!                    └────────────► answered ◄───────────────────┘
//! ```
//!
//! An ACK can arrive after its probe has ended. [`Probe::on_ack`] flags it as `late`. If the member is suspected by
//! then, the engine pings it again: the ping carries the suspicion, and the next ACK carries the refutation. A late ACK
//! alone does not clear a suspicion.
//!
//! # Probe order
//!
//! Departure from SWIM §4.3, where each member walks its own shuffled list. With `probe_order = permutation`, members
//! agree on their targets without coordination. Nodes that list the same members arrange them on the same ring. PING
//! and ACK carry a millisecond clock (`beat`), and each node adopts the highest beat that it receives. The round is
//! `beat` / period. In round r, each member pings the member s places ahead of it, where s is a hash of r between 1 and
//! n − 1, so every member is pinged exactly once per round. The phase within the round depends on the *target*, so its
//! pings are exactly one period apart. A crashed member misses its first ping after 0.5 periods on average and 1.0 at
//! worst. With independent lists that takes 1.0 periods on average and 4.6 at p99.
//!
//! While an update spreads, two nodes' tables can differ by a few entries, so they compute different positions and a
//! different s. In such a round some members are pinged twice and some not at all. With independent lists that happens
//! in every round, and 37 % of the members go unprobed. With the ring it is 8 % if half of the nodes list one extra
//! member. The next round has a different s and affects different members.
//!
//! A rejected alternative is to sort the members by a hash of run id and round, and have each ping its successor. A
//! difference would then affect only adjacent members, but finding the successor means scanning the whole table. With
//! 10,000 members that cost more than all other work of an idle node.
//!
//! # Local health
//!
//! Lifeguard §IV-A: a member suspects a local problem if its probes fail, if its relays do not even send NACK, or if
//! its own timers run late. `health` then rises, which lengthens the timeouts and the probe interval.
//!
//! Departure: when most members die at once, so do most relays. The survivors' local health would reach its worst
//! score, their timeouts would grow ninefold, and detecting the deaths would take minutes. A node therefore always
//! includes the member that answered it last among its relays. A NACK from that member shows that the local link works,
//! so the silent relays probably died with the target. If the probe then ends without an ACK, the node immediately
//! probes two more members. Each of those that is silent triggers two more, until the node has found the whole failed
//! group.
//!
//! `round` schedules the probes, and `short_ping` compresses the pings of a quiet cluster.

pub mod dead_link;
pub mod reliability;
mod round;
pub mod short_ping;

use alloc::vec::Vec;

use self::dead_link::DeadLinks;
use self::reliability::Reliability;
use self::round::Plan;
use crate::membership::table::{DRAW_FEW, Entry, Members};
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::id::{Peer, RunId};
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::Frame;

/// The maximum number of concurrent probes, including those triggered by suspicions. Further ones are skipped.
pub const FLIGHTS_MAX: usize = 16;

/// The maximum number of pings relayed concurrently. Further requests are ignored, so a flood cannot grow memory.
pub const RELAYS_MAX: usize = 64;

/// The number of recent pings for which a late ACK is still recognised.
const RECENT: u64 = 32;

/// The number of extra members to probe after a silent one, once a NACK has cleared the local link.
const PROBED_AFTER_SILENCE: usize = 2;

#[derive(Debug)]
pub struct Probe {
    /// Links that may no longer reach their member.
    pub dead_links: DeadLinks,
    /// How reliably members answer pings.
    pub reliability: Reliability,
    /// Probing is paused, but this node still relays pings.
    is_paused: bool,
    plan: Option<Plan>,
    flights: Vec<Flight>,
    relays: Vec<Relay>,
    recent: Vec<RecentPing>,
    robin: Vec<RunId>,
    seq: u64,
    /// Overrides the beat and fingerprint in PINGs.
    ping_fields: Option<(u64, u64)>,
    /// The table's fingerprint in the last round. While it is unchanged, rounds use short pings.
    last_fingerprint: u64,
    /// The offset of the cluster's beat from the local clock, in milliseconds.
    offset: u64,
    health: u32,
    /// The results of the latest probes, one bit each. A set bit means that the direct ping timed out.
    missed: u8,
    /// When the latest of them ended.
    last_ended: Instant,
    /// The member that answered last. It is the first relay, because it is the most likely to respond.
    answered: Option<RunId>,
    /// The number of probes since then that ended without a packet from any member.
    unanswered: u32,
    /// The member that missed the last direct ping. A repeated miss reflects on that member, not on the local link.
    silent: Option<RunId>,
    /// A member that answered over a stream and has not yet answered by datagram.
    streamed: Option<RunId>,
    /// The last probe that failed.
    last_silence: Option<Silence>,
}

/// The details of a failed probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence {
    pub run: RunId,
    /// The number of relays that were asked.
    pub asked: u32,
    /// The number of relays that sent NACK.
    pub nacks: u32,
}

/// Why a ping is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A timeout has no consequence.
    Ping,
    Probe,
    /// A round's probe, when the table is unchanged since the previous round.
    QuietRound,
}

#[derive(Clone, Copy, Debug)]
struct Flight {
    seq: u64,
    peer: Peer,
    run: RunId,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Direct {
        until: Instant,
    },
    /// `last_answered` is the relay that was chosen for having answered last. `cleared` means that it sent NACK.
    Indirect {
        until: Instant,
        asked: u32,
        nacks: u32,
        last_answered: Option<RunId>,
        cleared: bool,
    },
}

/// A ping that this node sent on behalf of another member.
#[derive(Clone, Copy, Debug)]
struct Relay {
    seq: u64,
    target: Destination,
    origin: Destination,
    origin_seq: u64,
    nack_at: Option<Instant>,
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct RecentPing {
    seq: u64,
    run: RunId,
    at: Instant,
    /// The ping belongs to a probe. Otherwise a timeout has no consequence.
    probe: bool,
}

/// An ACK for one of this node's pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The member that is alive.
    pub run: RunId,
    /// The round-trip time, if the target itself answered by datagram.
    pub rtt: Option<Duration>,
    /// The probe had already ended.
    pub late: bool,
    /// The member answered the stream ping, but not yet the datagram.
    pub by_stream: bool,
    /// The previous answer over a stream, from any member, was not followed by a datagram either.
    pub again: bool,
}

impl Probe {
    pub fn new(first_seq: u64) -> Probe {
        Probe {
            dead_links: DeadLinks::default(),
            reliability: Reliability::default(),
            is_paused: false,
            plan: None,
            flights: Vec::new(),
            relays: Vec::new(),
            recent: Vec::new(),
            robin: Vec::new(),
            seq: first_seq,
            ping_fields: None,
            last_fingerprint: 0,
            offset: 0,
            health: 0,
            missed: 0,
            last_ended: Instant::ZERO,
            answered: None,
            unanswered: 0,
            silent: None,
            streamed: None,
            last_silence: None,
        }
    }

    pub fn last_silence(&self) -> Option<Silence> {
        self.last_silence
    }

    /// Lifeguard's local health multiplier, minus one: 0 is healthy.
    pub fn health(&self) -> u32 {
        self.health
    }

    /// Whether the last probe ended without a packet from any member, and none has answered since.
    pub fn is_unanswered(&self) -> bool {
        self.unanswered > 0
    }

    /// Whether at least two of the last three probes got no direct answer, which suggests a bad local link. Old probes
    /// do not count.
    pub fn is_failing(&self, now: Instant, config: &Config) -> bool {
        let longest = || config.probe_interval * (2 + config.local_health_max as u32) + self.longest(config);
        (self.missed & 0b111).count_ones() >= 2 && now.since(self.last_ended) <= longest()
    }

    /// A member has asked for this node's record. Under an authority it does so instead of answering a ping, so that
    /// miss says nothing about the local link.
    pub fn on_unrecognized(&mut self, by: RunId) {
        if self.flights.iter().any(|flight| flight.run == by && matches!(flight.stage, Stage::Direct { .. })) {
            self.silent = Some(by);
        }
    }

    /// The numbers of probes and relays in progress, and of members left in the round-robin list.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.flights.len(), self.relays.len(), self.robin.len())
    }

    /// Worsens local health, on evidence of a local problem.
    pub fn worsen_health(&mut self, by: u32, config: &Config) {
        self.health = (self.health + by).min(config.local_health_max as u32);
    }

    /// Extends the deadlines by `lost`, during which this node was stalled and may have missed answers.
    pub fn give_back(&mut self, lost: Duration) {
        // Misses during a stall say nothing about the link.
        self.missed = 0;
        for flight in &mut self.flights {
            match &mut flight.stage {
                Stage::Direct { until } | Stage::Indirect { until, .. } => *until = *until + lost,
            }
        }
    }

    /// Pauses or resumes probing, and cancels the probes in progress.
    pub fn let_rest(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        self.flights.clear();
    }

    #[inline]
    pub fn deadline(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        let flights = self.flights.iter().map(|f| match f.stage {
            Stage::Direct { until } | Stage::Indirect { until, .. } => until,
        });
        let relays = self.relays.iter().map(|r| r.nack_at.unwrap_or(r.until));
        let round = self.next_round(config, members, now).filter(|_| !self.is_paused);
        flights.chain(relays).fold(round, |first, at| Some(first.map_or(at, |first| first.min(at))))
    }

    /// Runs expired timers, and returns a member that answered neither this node nor any relay. Call it until it
    /// returns `None`.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Peer> {
        self.relays_on_deadline(cx);
        let now = cx.now.mono;
        while let Some(i) = self.flights.iter().position(|f| match f.stage {
            Stage::Direct { until } | Stage::Indirect { until, .. } => until <= now,
        }) {
            let Some(entry) = members.get(self.flights[i].peer).filter(|e| e.run == self.flights[i].run && e.is_live())
            else {
                self.flights.swap_remove(i);
                continue;
            };
            match self.flights[i].stage {
                Stage::Direct { .. } => {
                    if self.silent.replace(self.flights[i].run) != Some(self.flights[i].run) {
                        (self.missed, self.last_ended) = (self.missed << 1 | 1, now);
                    }
                    self.reliability.on_silence(self.flights[i].run);
                    let stage = self.ask_relays(cx, members, self.flights[i], entry);
                    self.flights[i].stage = stage;
                }
                Stage::Indirect { asked, nacks, cleared, .. } => {
                    self.unanswered += u32::from(nacks == 0);
                    let flight = self.flights.swap_remove(i);
                    self.last_silence = Some(Silence { run: flight.run, asked, nacks });
                    // Lifeguard §IV-A: missing NACKs count against this node, not against the target.
                    let helpers = asked.min(cx.config.indirect_checks as u32);
                    match cx.config.nacks && asked > 0 {
                        true if cleared => {
                            self.health = self.health.saturating_sub(1);
                            self.probe_others(cx, members);
                        }
                        true => self.worsen_health(helpers - nacks.min(helpers), cx.config),
                        false => self.worsen_health(1, cx.config),
                    }
                    return Some(flight.peer);
                }
            }
        }
        if !self.is_paused {
            self.round(cx, members);
        }
        None
    }

    /// Probes more members, because failures are correlated. Each one that is silent triggers further probes in turn.
    fn probe_others(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let mut drawn = [None; PROBED_AFTER_SILENCE];
        let mut free = drawn.iter_mut();
        let fresh = |e: &Entry| e.status == MemberState::Alive && self.flights.iter().all(|f| f.run != e.run);
        members.draw(
            cx.rng,
            PROBED_AFTER_SILENCE,
            |e| !fresh(e),
            |peer, _| free.next().into_iter().for_each(|place| *place = Some(peer)),
        );
        for (peer, entry) in drawn.into_iter().flatten().filter_map(|peer| Some((peer, members.get(peer)?))) {
            self.start_probe(cx, members, peer, entry);
        }
    }

    /// Starts a probe, unless the member is already being probed. Unlike a ping, a probe reports a timeout.
    pub fn start_probe(&mut self, cx: &mut Cx<'_>, members: &Members, peer: Peer, entry: &Entry) {
        self.start(cx, members, peer, entry, Purpose::Probe);
    }

    fn start(&mut self, cx: &mut Cx<'_>, members: &Members, peer: Peer, entry: &Entry, purpose: Purpose) {
        if self.is_paused || self.flights.len() == FLIGHTS_MAX || self.flights.iter().any(|f| f.run == entry.run) {
            return;
        }
        let seq = self.send(cx, members, entry.to(), purpose);
        let until = cx.now.mono + self.patience(cx.config, entry);
        self.flights.push(Flight { seq, peer, run: entry.run, stage: Stage::Direct { until } });
    }

    /// Sends a ping whose timeout has no consequence: to compare tables, to let a suspect refute, or to check whether a
    /// run still holds a name.
    #[inline]
    pub fn send_ping(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination) {
        self.send_numbered_ping(cx, members, to);
    }

    /// Like [`send_ping`](Probe::send_ping), but returns the sequence number that the ACK will carry.
    pub fn send_numbered_ping(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination) -> u64 {
        self.send(cx, members, to, Purpose::Ping)
    }

    /// Overrides the beat and the fingerprint in future PINGs.
    pub fn set_ping_fields(&mut self, beat: u64, fingerprint: u64) {
        self.ping_fields = Some((beat, fingerprint));
    }

    /// The sequence number of the next full ping. All earlier pings, short ones included, have lower numbers.
    pub fn next_seq(&self) -> u64 {
        self.seq + 1
    }

    fn ping_frame(&self, seq: u64, now: Instant, members: &Members) -> Frame<'static> {
        let (beat, fingerprint) = self.ping_fields.unwrap_or_else(|| (self.beat(now), members.fingerprint()));
        Frame::Ping { seq, beat, fingerprint }
    }

    /// Whether the sender of a short ping has the same table as this node, and nearly the same beat.
    #[inline]
    pub fn agrees_with(&self, now: Instant, config: &Config, members: &Members, check: u64) -> bool {
        short_ping::agrees(config, check, self.beat(now), members.fingerprint())
    }

    fn send(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination, purpose: Purpose) -> u64 {
        self.seq += 1;
        let (mut seq, probe) = (self.seq, purpose != Purpose::Ping);
        let short = seq % short_ping::ONE_BYTE;
        if purpose == Purpose::QuietRound && self.flights.iter().all(|flight| flight.seq != short) {
            let check = short_ping::check(cx.config, self.beat(cx.now.mono), members.fingerprint());
            seq = short;
            cx.out.send(to, &Frame::Ping { seq, beat: check, fingerprint: 0 });
        } else {
            cx.out.send(to, &self.ping_frame(seq, cx.now.mono, members));
        }
        if let Some(run) = to.run {
            self.recent.retain(|ping| ping.seq % RECENT != seq % RECENT);
            self.recent.push(RecentPing { seq, run, at: cx.now.mono, probe });
        }
        seq
    }

    /// The timeout of the direct stage: RFC 6298's RTO if the round-trip time is known, clamped to the configured
    /// bounds.
    fn patience(&self, config: &Config, entry: &Entry) -> Duration {
        let base = match entry.rtt.timeout() {
            Some(t) if config.probe_adaptive => t.clamp(config.probe_timeout_min, config.probe_timeout),
            _ => config.probe_timeout,
        };
        base * (self.health + 1)
    }

    /// The total duration of a failed probe.
    pub fn longest(&self, config: &Config) -> Duration {
        (config.probe_timeout + config.probe_indirect_timeout) * (self.health + 1)
    }

    /// SWIM §3.1: asks k members to ping the target. Also pings it over a stream, because a network that drops
    /// datagrams is misconfigured, not dead.
    fn ask_relays(&mut self, cx: &mut Cx<'_>, members: &Members, flight: Flight, target: &Entry) -> Stage {
        let mut asked = 0;
        let request = Frame::PingReq { seq: flight.seq, target: flight.run, addr: target.addr() };
        let (rng, out) = (&mut *cx.rng, &mut *cx.out);
        let mut ask = |relay: &Entry| {
            out.send(relay.to(), &request);
            asked += 1;
        };
        // NACKs, which SWIM lacks, measure local health. If this node is healthy, the member that answered last will
        // answer again. Few other members may have survived, so a node that hears nothing asks more relays.
        let unanswered = if cx.config.nacks { self.unanswered as usize } else { 0 };
        let most = (cx.config.indirect_checks * (1 + unanswered)).min(DRAW_FEW);
        let last_answered = self.answered.filter(|&run| run != flight.run && cx.config.nacks && most > 0);
        let last_answered = last_answered.and_then(|run| members.get(members.find(run)?)).filter(|e| e.is_live());
        last_answered.into_iter().for_each(&mut ask);
        let skip =
            |e: &Entry| e.run == flight.run || last_answered.is_some_and(|last_answered| last_answered.run == e.run);
        members.draw(rng, most - usize::from(last_answered.is_some()), skip, |_, relay| ask(relay));
        if cx.config.stream_ping {
            let to = Destination { via: Via::Stream, ..target.to() };
            cx.out.send(to, &self.ping_frame(flight.seq, cx.now.mono, members));
        }
        let until = cx.now.mono + cx.config.probe_indirect_timeout * (self.health + 1);
        Stage::Indirect { until, asked, nacks: 0, last_answered: last_answered.map(|e| e.run), cleared: false }
    }

    /// Handles PING_REQ: pings `target` on behalf of a member that cannot reach it.
    pub fn on_ping_req(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        origin: Destination,
        seq: u64,
        target: Destination,
    ) {
        if self.relays.len() == RELAYS_MAX {
            return;
        }
        self.seq += 1;
        cx.out.send(target, &self.ping_frame(self.seq, cx.now.mono, members));
        let wait = cx.config.probe_indirect_timeout;
        self.relays.push(Relay {
            seq: self.seq,
            target,
            origin,
            origin_seq: seq,
            // Lifeguard §IV-A: NACK after 80 % of the timeout.
            nack_at: Some(cx.now.mono + wait * 4 / 5),
            until: cx.now.mono + wait * 4,
        });
    }

    /// Handles ACK. Returns `None` unless it answers one of this node's own pings.
    pub fn on_ack(&mut self, cx: &mut Cx<'_>, from: RunId, seq: u64, beat: u64, via: Via) -> Option<Ack> {
        self.on_beat(cx.now.mono, beat);
        self.dead_links.on_answer(from, seq);
        if let Some(i) = self.relays.iter().position(|r| r.seq == seq && r.target.run == Some(from)) {
            let relay = self.relays.swap_remove(i);
            cx.out.send(relay.origin, &Frame::Ack { seq: relay.origin_seq, beat, fingerprint: 0 });
            return None;
        }
        let sent = self.recent.iter().find(|s| s.seq == seq).copied();
        let flight = self.flights.iter().position(|f| f.seq == seq);
        let run = flight.map(|i| self.flights[i].run).or_else(|| sent.map(|s| s.run))?;
        (self.answered, self.unanswered) = (Some(from), 0);
        let direct = from == run;
        if direct {
            self.reliability.on_answer(run);
        }
        let by_stream = flight
            .is_some_and(|i| direct && via == Via::Stream && matches!(self.flights[i].stage, Stage::Indirect { .. }));
        if let Some(i) = flight {
            let flight = self.flights.swap_remove(i);
            self.health = self.health.saturating_sub(1);
            if matches!(flight.stage, Stage::Direct { .. }) {
                (self.missed, self.last_ended) = (self.missed << 1, cx.now.mono);
            }
        }
        let rtt = sent.filter(|_| direct && via == Via::Datagram).map(|s| cx.now.mono.since(s.at));
        if rtt.is_some() {
            self.recent.retain(|ping| ping.seq != seq);
            self.streamed = self.streamed.filter(|&streamed| streamed != run);
        }
        let again = by_stream && self.streamed.replace(run).is_some();
        Some(Ack { run, rtt, late: flight.is_none() && sent.is_some_and(|s| s.probe), by_stream, again })
    }

    /// Handles NACK: a relay is alive but could not reach the target either. Returns `false` if no probe matches.
    pub fn on_nack(&mut self, from: RunId, seq: u64) -> bool {
        let flight = self.flights.iter_mut().find(|f| f.seq == seq);
        if let Some(Flight { stage: Stage::Indirect { nacks, last_answered, cleared, .. }, .. }) = flight {
            *nacks += 1;
            *cleared |= *last_answered == Some(from);
            (self.answered, self.unanswered) = (Some(from), 0);
            return true;
        }
        false
    }

    /// Ends the direct stage early, because the OS reports that nothing listens at `addr`. That does not prove a death,
    /// since a firewall can send the same error.
    pub fn on_unreachable(&mut self, cx: &mut Cx<'_>, members: &Members, addr: core::net::SocketAddr) {
        let now = cx.now.mono;
        for flight in &mut self.flights {
            if let Stage::Direct { until } = &mut flight.stage {
                if members.get(flight.peer).is_some_and(|e| e.is_at(addr)) {
                    *until = now;
                }
            }
        }
        for relay in self.relays.iter_mut().filter(|r| r.target.addr == addr) {
            relay.nack_at = relay.nack_at.map(|_| now);
        }
    }

    /// For the simulator's memberlist mode: fails one probe whose period has elapsed, in whatever stage it is.
    pub fn give_up(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Peer> {
        let (now, whole) = (cx.now.mono, cx.config.probe_interval * (self.health + 1));
        let begun = |f: &Flight| self.recent.iter().find(|s| s.seq == f.seq).map(|s| s.at);
        let over = |f: &Flight| begun(f).is_none_or(|at| at + whole <= now);
        let flight = self.flights.swap_remove(self.flights.iter().position(over)?);
        if let (Stage::Direct { .. }, Some(entry)) = (flight.stage, members.get(flight.peer)) {
            self.ask_relays(cx, members, flight, entry);
        }
        let doubt = if cx.config.nacks { cx.config.indirect_checks as u32 } else { 1 };
        self.worsen_health(doubt, cx.config);
        Some(flight.peer)
    }

    /// Cancels the probes of a run that has ended or was declared dead.
    pub fn forget(&mut self, run: RunId) {
        self.flights.retain(|f| f.run != run);
    }

    fn relays_on_deadline(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        for relay in &mut self.relays {
            if relay.nack_at.is_some_and(|at| at <= now) {
                relay.nack_at = None;
                if cx.config.nacks {
                    cx.out.send(relay.origin, &Frame::Nack { seq: relay.origin_seq });
                }
            }
        }
        self.relays.retain(|r| now < r.until);
    }
}

#[cfg(test)]
mod tests;
