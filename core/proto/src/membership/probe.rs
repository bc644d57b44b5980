//! SWIM's failure detector, with Lifeguard's local health.
//!
//! Once a period each member pings one other. If no ACK arrives in time, k members are asked to ping the target too,
//! and it is pinged once more by stream. If no ACK arrives at all, the target is silent. The engine decides what
//! follows from that.
//!
//! ```text
//!          ping              timeout: ping_req × k, stream ping          timeout
//!   plan ────────► Direct ─────────────────────────────────► Indirect ───────────► Silent
//!                    │ ack                                       │ ack, own or relayed
//!                    └────────────► answered ◄───────────────────┘
//! ```
//!
//! An ACK can also arrive after its probe has ended. [`Probe::on_ack`] recognises it (`late`), and `engine/frames.rs`
//! (`on_ack`) decides what follows. If the member is suspected by then, it is pinged again. That ping tells the member
//! of the suspicion, and its next ACK brings the refutation. The late ACK alone does not end the suspicion.
//!
//! Departure from SWIM §4.3, where each member walks a shuffled list of its own. With `probe_order = permutation` the
//! members agree on who probes whom, without talking. Nodes that list the same members arrange them on the same ring.
//! PING and ACK carry a clock in milliseconds (`beat`), and each node adopts the greatest beat that it receives. The
//! round is `beat` / period. In round r each member pings the one s places after itself, where s is a hash of r between
//! 1 and n − 1. So every member is pinged exactly once a round. The moment within the round depends on the *target*, so
//! its next ping follows exactly one period later. A crashed member misses its first ping after 0.5 periods on average,
//! and after 1.0 at worst. With independent lists that takes 1.0 periods on average, and 4.6 at p99.
//!
//! While news spreads, the member tables of two nodes can differ by a few entries. Then the two nodes also compute
//! different places and a different s. In such a round some members are pinged twice, and some not at all. With
//! independent lists this happens in every round: 37 % of the members are not pinged. With the ring it is 8 %, if half
//! of all nodes list one member more than the others. In the next round s is different, so other members are affected.
//!
//! (Rejected: sort the members by a hash of run id and round, and let each member ping the next one. Then a difference
//! affects only the members beside it. But to find the next one, a node must look at all members. With 10,000 members
//! this took longer than all other work of an idle node.)
//!
//! Lifeguard §IV-A: a member has reason to doubt itself if its own probes fail, if its relays do not even answer NACK,
//! or if it is late itself. Then `health` rises, and with it the timeouts and the time between probes.
//!
//! Departure: when most members die at once, most relays die, too. Then the local health of the survivors would reach
//! its worst score. Their timeouts would be nine times as long, and they would need minutes to find the dead members.
//! Therefore a node always asks the member that answered it last to be a relay. A NACK from that member shows that the
//! node's own link works. So the silent relays have probably died together with the target. If the probe then ends
//! without an ACK, the node probes two more members at once. Each of them that is silent leads to two more, until the
//! node has found the members that died together.
//!
//! `round` decides which member is pinged next, and when. `short_ping` makes the pings of a quiet cluster small.

pub mod dead_link;
pub mod reliability;
mod round;
pub mod short_ping;

use alloc::vec::Vec;

use self::dead_link::DeadLinks;
use self::reliability::Reliability;
use self::round::Plan;
use crate::config::Config;
use crate::cx::Cx;
use crate::id::{Peer, RunId};
use crate::membership::table::{DRAW_FEW, Entry, Members};
use crate::outbox::{Destination, Via};
use crate::time::{Duration, Instant};
use crate::view::MemberState;
use crate::wire::frame::Frame;

/// How many probes run at once at most: the round's own, and those after suspicions. Further ones are not started.
pub const FLIGHTS_MAX: usize = 16;

/// How many pings are relayed for others at once. This node ignores further requests, so a flood of them takes no
/// memory.
pub const RELAYS_MAX: usize = 64;

/// For how many recent pings a late ACK is still recognised.
const RECENT: usize = 32;

/// How many further members a cleared node pings after a silent one.
const PROBED_AFTER_SILENCE: usize = 2;

#[derive(Debug)]
pub struct Probe {
    /// Links that may no longer reach their member.
    pub dead_links: DeadLinks,
    /// How reliably members answer pings.
    pub reliability: Reliability,
    /// This node probes nobody, but relays pings for others.
    rests: bool,
    plan: Option<Plan>,
    flights: Vec<Flight>,
    relays: Vec<Relay>,
    recent: [Option<RecentPing>; RECENT],
    robin: Vec<RunId>,
    seq: u64,
    /// The beat and the fingerprint that PINGs carry, if they are not those of the table.
    ping_fields: Option<(u64, u64)>,
    /// The fingerprint of the table in the last round. While it stays the same, the pings of rounds are short.
    last_fingerprint: u64,
    /// The difference between the cluster's beat and this node's own milliseconds.
    offset: u64,
    health: u32,
    /// The results of the latest probes, one bit each. A bit is set if the direct ping was not answered in time.
    missed: u8,
    /// When the latest of them ended.
    last_ended: Instant,
    /// The member that answered last. It is the first relay, because it can most likely help.
    answered: Option<RunId>,
    /// How many probes since then have ended without a packet from any member.
    unanswered: u32,
    /// The member that missed the last direct ping. If it misses another one, that says something about the member, and
    /// nothing about this node's link.
    silent: Option<RunId>,
    /// A member that answered by stream, until it also answers by datagram.
    streamed: Option<RunId>,
    /// The last probe without any answer.
    last_silence: Option<Silence>,
}

/// What is known of a probe without any answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence {
    pub run: RunId,
    /// How many members were asked to ping it.
    pub asked: u32,
    /// How many of them reported that they got no answer either.
    pub nacks: u32,
}

/// Why a ping is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// A missing answer has no consequence.
    Ping,
    Probe,
    /// The probe of a round, if the table has not changed since the round before.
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
    /// `last_answered`: the member that had answered last, and was asked to help. `cleared`: it has sent NACK.
    Indirect {
        until: Instant,
        asked: u32,
        nacks: u32,
        last_answered: Option<RunId>,
        cleared: bool,
    },
}

/// A ping that this node sent for another member.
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
    /// The ping belongs to a probe. Otherwise its missing answer has no consequence.
    probe: bool,
}

/// An ACK for a ping of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The member that is alive.
    pub run: RunId,
    /// The round-trip time, if the target itself answered by datagram.
    pub rtt: Option<Duration>,
    /// The probe had ended already.
    pub late: bool,
    /// The member answered the ping by stream. It has not answered the ping by datagram so far.
    pub by_stream: bool,
    /// The previous answer by stream (from any member) was not followed by an answer by datagram either.
    pub again: bool,
}

impl Probe {
    pub fn new(first_seq: u64) -> Probe {
        Probe {
            dead_links: DeadLinks::default(),
            reliability: Reliability::default(),
            rests: false,
            plan: None,
            flights: Vec::new(),
            relays: Vec::new(),
            recent: [None; RECENT],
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

    /// Whether two of the latest three probes got no direct answer. If so, this node's own link is probably bad. Probes
    /// that ended too long ago do not count.
    pub fn is_failing(&self, now: Instant, config: &Config) -> bool {
        let longest = || config.probe_interval * (2 + config.local_health_max as u32) + self.longest(config);
        (self.missed & 0b111).count_ones() >= 2 && now.since(self.last_ended) <= longest()
    }

    /// How many probes and relays are under way, and how many members this walk over the list has yet to ping.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.flights.len(), self.relays.len(), self.robin.len())
    }

    /// Makes local health worse, because something suggests that this node is at fault.
    pub fn worsen_health(&mut self, by: u32, config: &Config) {
        self.health = (self.health + by).min(config.local_health_max as u32);
    }

    /// This node did not run for `lost`, while others may have answered. They get that time back.
    pub fn give_back(&mut self, lost: Duration) {
        // What was missed in that time says nothing about the link.
        self.missed = 0;
        for flight in &mut self.flights {
            match &mut flight.stage {
                Stage::Direct { until } | Stage::Indirect { until, .. } => *until = *until + lost,
            }
        }
    }

    /// While it rests, no probe starts, and those under way have ended without a result.
    pub fn let_rest(&mut self, rests: bool) {
        self.rests = rests;
        self.flights.clear();
    }

    pub fn deadline(&self, config: &Config, members: &Members, now: Instant) -> Option<Instant> {
        let flights = self.flights.iter().map(|f| match f.stage {
            Stage::Direct { until } | Stage::Indirect { until, .. } => until,
        });
        let relays = self.relays.iter().map(|r| r.nack_at.unwrap_or(r.until));
        let round = self.next_round(config, members, now).filter(|_| !self.rests);
        flights.chain(relays).chain(round).min()
    }

    /// To be called until it returns `None`. A returned member has answered neither this node nor any relay.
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
                    // Lifeguard §IV-A: relays that can answer NACK and do not are a sign against this node, and not
                    // against the target.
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
        if !self.rests {
            self.round(cx, members);
        }
        None
    }

    /// Pings other members, because machines fail together. If one of them is silent, it leads to further ones in the
    /// same way.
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

    /// Starts a probe, whose missing answer has consequences. Does nothing if the member is being probed already.
    pub fn start_probe(&mut self, cx: &mut Cx<'_>, members: &Members, peer: Peer, entry: &Entry) {
        self.start(cx, members, peer, entry, Purpose::Probe);
    }

    fn start(&mut self, cx: &mut Cx<'_>, members: &Members, peer: Peer, entry: &Entry, purpose: Purpose) {
        if self.rests || self.flights.len() == FLIGHTS_MAX || self.flights.iter().any(|f| f.run == entry.run) {
            return;
        }
        let seq = self.send(cx, members, entry.to(), purpose);
        let until = cx.now.mono + self.patience(cx.config, entry);
        self.flights.push(Flight { seq, peer, run: entry.run, stage: Stage::Direct { until } });
    }

    /// Sends a ping whose missing answer has no consequence: to compare tables, to let a suspect refute, to see whether
    /// a run still holds a name.
    pub fn send_ping(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination) {
        self.send_numbered_ping(cx, members, to);
    }

    /// Like [`send_ping`](Probe::send_ping), and returns the number that the answer will have.
    pub fn send_numbered_ping(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination) -> u64 {
        self.send(cx, members, to, Purpose::Ping)
    }

    /// Sets what PINGs carry from now on, instead of the cluster's beat and the table's fingerprint.
    pub fn set_ping_fields(&mut self, beat: u64, fingerprint: u64) {
        self.ping_fields = Some((beat, fingerprint));
    }

    fn ping_frame(&self, seq: u64, now: Instant, members: &Members) -> Frame<'static> {
        let (beat, fingerprint) = self.ping_fields.unwrap_or_else(|| (self.beat(now), members.fingerprint()));
        Frame::Ping { seq, beat, fingerprint }
    }

    /// Whether the sender of a short ping has the same table as this node, and nearly the same beat.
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
            self.recent[seq as usize % RECENT] = Some(RecentPing { seq, run, at: cx.now.mono, probe });
        }
        seq
    }

    /// How long the direct stage lasts: RFC 6298's timeout if the round-trip time is known, within the configured
    /// bounds.
    fn patience(&self, config: &Config, entry: &Entry) -> Duration {
        let base = match entry.rtt.timeout() {
            Some(t) if config.probe_adaptive => t.clamp(config.probe_timeout_min, config.probe_timeout),
            _ => config.probe_timeout,
        };
        base * (self.health + 1)
    }

    /// How long a probe takes that gets no answer.
    pub fn longest(&self, config: &Config) -> Duration {
        (config.probe_timeout + config.probe_indirect_timeout) * (self.health + 1)
    }

    /// SWIM §3.1: k members are asked to ping the target. It is also pinged by stream, because a network that drops
    /// datagrams is a misconfiguration, and no death.
    fn ask_relays(&mut self, cx: &mut Cx<'_>, members: &Members, flight: Flight, target: &Entry) -> Stage {
        let mut asked = 0;
        let request = Frame::PingReq { seq: flight.seq, target: flight.run, addr: target.addr() };
        let (rng, out) = (&mut *cx.rng, &mut *cx.out);
        let mut ask = |relay: &Entry| {
            out.send(relay.to(), &request);
            asked += 1;
        };
        // A NACK tells this node about its own health (SWIM has none). The member that answered last will answer again,
        // if this node is well. Few of the other members may be left, so a node without any answer asks more of them.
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

    /// Another member cannot reach `target`, and asks this node to try.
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

    /// `None`: the ACK belongs to no ping of this node.
    pub fn on_ack(&mut self, cx: &mut Cx<'_>, from: RunId, seq: u64, beat: u64, via: Via) -> Option<Ack> {
        self.on_beat(cx.now.mono, beat);
        self.dead_links.on_answer(from, seq);
        if let Some(i) = self.relays.iter().position(|r| r.seq == seq && r.target.run == Some(from)) {
            let relay = self.relays.swap_remove(i);
            cx.out.send(relay.origin, &Frame::Ack { seq: relay.origin_seq, beat, fingerprint: 0 });
            return None;
        }
        let sent = self.recent[seq as usize % RECENT].filter(|s| s.seq == seq);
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
            self.recent[seq as usize % RECENT] = None;
            self.streamed = self.streamed.filter(|&streamed| streamed != run);
        }
        let again = by_stream && self.streamed.replace(run).is_some();
        Some(Ack { run, rtt, late: flight.is_none() && sent.is_some_and(|s| s.probe), by_stream, again })
    }

    /// NACK: a relay is well, and could not reach the target either. False: it belongs to no probe of this node.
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

    /// The system reports that no process listens at `addr`, so the direct stage ends now. That proves no death,
    /// because a firewall can send the same report.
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

    /// For the simulator (`engine/memberlist_mode.rs`): ends one probe whose time is up, in whatever stage it is. The
    /// probe counts as unanswered.
    pub fn give_up(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Peer> {
        let (now, whole) = (cx.now.mono, cx.config.probe_interval * (self.health + 1));
        let begun = |f: &Flight| self.recent[f.seq as usize % RECENT].filter(|s| s.seq == f.seq).map(|s| s.at);
        let over = |f: &Flight| begun(f).is_none_or(|at| at + whole <= now);
        let flight = self.flights.swap_remove(self.flights.iter().position(over)?);
        if let (Stage::Direct { .. }, Some(entry)) = (flight.stage, members.get(flight.peer)) {
            self.ask_relays(cx, members, flight, entry);
        }
        let doubt = if cx.config.nacks { cx.config.indirect_checks as u32 } else { 1 };
        self.worsen_health(doubt, cx.config);
        Some(flight.peer)
    }

    /// The run has ended, or was declared dead: its probes end.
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
