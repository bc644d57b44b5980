//! The engine: the only place where protocols meet.
//!
//! Packets, timers and link changes arrive through [`Engine::handle`], which cannot fail. The application calls
//! methods, which can. A protocol returns its conclusions, and the engine passes them directly to the others, without
//! queues or internal events.
//!
//! | module | subject |
//! |---|---|
//! | `frames`, `tick` | dispatch of incoming frames and timers |
//! | `membership` | joining, failure detection, gossip and leaving |
//! | `messaging` | messages, requests, queries and byte streams |
//! | `broadcast` | broadcasts |
//! | `services` | how the engine calls the two optional services, consensus and the caches |
//! | `consensus` | locks, agreed keys and Raft membership |
//! | `replication` | which members replicate a collection or a log, and routing between them |
//! | `caches` | partitioned caches |
//! | `application` | the application's calls, views and events |
//! | `stats` | counters and other statistics |
//! | `faults` | mutants and the imitation of memberlist, for tests |

mod application;
mod broadcast;
mod caches;
mod consensus;
mod faults;
mod frames;
mod membership;
mod messaging;
mod replication;
mod services;
mod stats;
mod stores;
mod tick;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

pub use application::arrival::{Arrival, Dials, JOIN_REMEDY, describe_wrong_key};
pub use application::early::EarlyMessages;
use application::view::Views;
use broadcast::Broadcasts;
pub use broadcast::except;
pub use consensus::Claim;
use faults::mutants;
#[cfg(feature = "testing")]
pub use faults::mutants::Mutant;
use membership::detection::Detection;
use membership::forget::Departed;
use membership::gossip::Dissemination;
use membership::joining::Joining;
pub use membership::ping_and_sync::{Exchanged, exchanged, round_trip};
pub use membership::suspicion_history::RememberedSuspicion;
use membership::{identity, leave, metadata_ttl, partial_view, relay};
use messaging::Messaging;
pub use messaging::direct::Sending;
pub use messaging::query::{AnswerContent, Question};
pub use messaging::stream::FIRST_ROOM;
pub use services::{CONSENSUS, unsupported};
pub use stats::counters::Counters;
pub use stats::loads::Load;
pub use stores::{Chores, Saved, StoreStatus};

use bruit_base::config::{Config, Detector};
use bruit_base::cx::Cx;
use bruit_base::id::{Epoch, Incarnation, NodeName, RunId, Version};
use bruit_base::outbox::{Outbox, ToolNews, Via};
use bruit_base::rng::Rng;
use bruit_base::time::{Earliest, Instant, Now, earliest};
use bruit_base::view::MemberState;
use bruit_base::wire::PROTOCOL_MAX;
use bruit_base::wire::frame::{Entries, MAX_MESSAGE_DEFAULT, MINIMAL, Record, STREAMS_ONLY, Traits, compressor_flags};
use bruit_gossip::membership::entry_frames::EntryFrames;
pub use bruit_gossip::membership::join::{of_other_family, unanswered};
use bruit_gossip::membership::suspicion_clock::Pace;
use bruit_gossip::membership::table::{self, Members};

/// The identity of this node in this run.
#[derive(Clone, Debug)]
pub struct Identity {
    pub name: NodeName,
    pub epoch: Epoch,
    pub run: RunId,
    /// The advertised address, for both UDP and TCP.
    pub address: SocketAddr,
}

/// What the driver passes to the engine.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The frames of one sealed packet, opened and verified.
    Packet(Inbound<'a>),
    /// Nothing listens at this address: ICMP port unreachable, or a refused connection.
    Unreachable { addr: SocketAddr, via: Via },
    /// A link to this run has closed, and its packets may be lost. `last` means that it was the run's only link.
    Severed { run: RunId, last: bool },
    /// The answer to `Outbox::resolve`. Empty if the name does not resolve.
    Resolved { seed: usize, addrs: &'a [SocketAddr] },
    /// The answer to `Outbox::interfaces`: the local addresses at which this node's sockets are reachable.
    Interfaces { addrs: &'a [IpAddr] },
    /// The deadline has passed.
    Tick,
}

#[derive(Clone, Copy, Debug)]
pub struct Inbound<'a> {
    pub from: SocketAddr,
    /// The run that sent the packet, as the envelope has verified.
    pub run: RunId,
    /// The packet is not addressed to a particular run, so it may contain only HELLO.
    pub stranger: bool,
    pub via: Via,
    pub frames: &'a [u8],
}

/// One member's protocol state. Each group of fields is defined beside the code for its subject.
pub struct Engine {
    config: Arc<Config>,
    rng: Rng,
    life: Life,
    /// When the node was paused. A paused node initiates nothing.
    paused: Option<Instant>,
    stall: replication::stall::StallDetector,
    counters: Counters,

    members: Members,
    entry_frames: EntryFrames,
    lifetimes: metadata_ttl::Lifetimes,
    identities: identity::Identities,
    relays: relay::Relays,
    views: Views,

    joining: Joining,
    detection: Detection,
    dissemination: Dissemination,
    leave: leave::Leave,
    departed: Departed,

    messaging: Messaging,
    broadcasts: Broadcasts,
    services: &'static [&'static dyn services::Service],
    agreement: consensus::Agreement,
    open: replication::Open,
    caches: caches::Caches,
    stores: stores::Stores,
    /// When collections next need to be woken.
    wake_at: Option<Instant>,

    rules: mutants::Rules,
    #[cfg(feature = "testing")]
    imitates_memberlist: bool,
}

/// The stages of this node's life in the cluster.
#[derive(Debug)]
enum Life {
    New,
    Member,
    /// The node is announcing its leave. `acknowledged` lists the members that have answered a ping sent since
    /// then, whose sequence number is at least `first_ping`.
    Leaving {
        until: Instant,
        again: Instant,
        first_ping: u64,
        acknowledged: Vec<RunId>,
    },
    /// The node has left, or lost its name to a higher epoch. It sends nothing any more.
    Silent,
}

/// Lends the engine's parts to a protocol call.
macro_rules! cx {
    ($engine:ident, $now:expr, $out:expr) => {
        &mut Cx { now: $now, rng: &mut $engine.rng, config: &$engine.config, out: $out }
    };
}
use cx;

impl Engine {
    /// `seed` determines every random choice, and is the cookie key. It must be unpredictable outside tests.
    pub fn new(config: Arc<Config>, me: Identity, now: Now, seed: [u8; 32]) -> Engine {
        let mut engine = Engine::minimal(config, me, now, seed);
        engine.attach_services(now);
        engine
    }

    /// Like [`Engine::new`], with only membership and messaging.
    pub fn minimal(config: Arc<Config>, me: Identity, now: Now, seed: [u8; 32]) -> Engine {
        let mut rng = Rng::new(
            seed.as_chunks().0.iter().fold(0, |all, &word| bruit_base::rng::mix(all ^ u64::from_le_bytes(word))),
        );
        let max_message = config.max_message as u64;
        let max_message = if max_message == MAX_MESSAGE_DEFAULT { 0 } else { max_message };
        let unpacks = if config.compress_min > 0 { compressor_flags(&config.compressor) } else { 0 };
        let flags = MINIMAL | unpacks | if config.has_streams_only() { STREAMS_ONLY } else { 0 };
        let traits = Traits { max_message, flags, ..Traits::default() };
        let record = Record {
            name: &me.name,
            run: me.run,
            epoch: me.epoch,
            incarnation: Incarnation(0),
            addr: me.address,
            protocol: PROTOCOL_MAX,
            traits,
            app_version: config.app_version,
            version: Version(0),
            age: 0,
            state: Entries(&[]),
        };
        let local = table::entry(&record, me.name.clone(), MemberState::Alive, now.mono);
        let members = Members::new(local, (rng.next_u64(), rng.next_u64()), partial_view::table_max(&config));
        let mut engine = Engine {
            life: Life::New,
            paused: None,
            stall: Default::default(),
            counters: Counters::default(),
            entry_frames: EntryFrames::new(now.mono),
            lifetimes: Default::default(),
            identities: identity::Identities::default(),
            relays: relay::Relays::default(),
            views: Views::new(),
            joining: Joining::new(&config, now.mono, me.address.port(), seed),
            detection: Detection::new(&config, now.mono, &mut rng),
            dissemination: Dissemination::new(&config, now.mono),
            leave: leave::Leave::default(),
            departed: Departed::default(),
            messaging: Messaging::default(),
            broadcasts: Broadcasts::new(now.mono, me.run),
            services: &[],
            agreement: consensus::Agreement::new(&config, &me, now),
            open: replication::Open::default(),
            caches: Default::default(),
            stores: Default::default(),
            wake_at: None,
            rules: Default::default(),
            #[cfg(feature = "testing")]
            imitates_memberlist: false,
            config,
            rng,
            members,
        };
        engine.set_configured_metadata(now.mono);
        engine
    }

    /// Processes one input. `out` receives the packets to send and the events to report.
    pub fn handle(&mut self, now: Now, input: Input<'_>, out: &mut Outbox) {
        if matches!(self.life, Life::New | Life::Silent) {
            return;
        }
        // An input can make a timer due immediately. It still fires only at the next tick, because the driver first
        // reports any stall (`stalled`).
        match input {
            Input::Packet(packet) => self.packet(now, packet, out),
            Input::Unreachable { addr, via } => {
                if via == Via::Datagram {
                    self.detection.probe.on_unreachable(cx!(self, now, out), &self.members, addr);
                }
                self.joining.contacts.on_unreachable(cx!(self, now, out), addr, via);
                if self.is_closing() {
                    self.joining.contacts.on_unreachable_while_leaving(cx!(self, now, out), addr, via);
                }
                if via == Via::Stream {
                    self.on_stream_unreachable(now, addr, out);
                    self.give_up_refusing(addr, out);
                    self.on_refused_connection(now, addr, out);
                }
            }
            Input::Severed { run, last } => {
                if last && self.members.find(run).is_none() {
                    out.tools.push(ToolNews::Gone(run));
                }
                self.on_severed(now, run, out);
                self.agreement.transport.on_severed(run);
                self.broadcasts.repairs.on_severed(run);
                self.on_link_severed(now, run, out);
            }
            Input::Resolved { seed, addrs } => {
                self.joining.contacts.on_resolved(cx!(self, now, out), &self.members, seed, addrs);
            }
            Input::Interfaces { addrs } => self.on_interfaces(now, addrs, out),
            Input::Tick => self.tick(now, out),
        }
        self.finish(now, out);
    }

    /// Ends every turn: sends gossip that is due, and piggybacks updates on outgoing packets.
    fn finish(&mut self, now: Now, out: &mut Outbox) {
        if !self.are_services_idle() {
            self.each_service(|service, engine| service.on_turn(engine, now, out));
        }
        self.witness_replicas(out);
        self.continue_closing(now, out);
        self.observe_exchanges(now, out);
        if self.dissemination.anti_entropy.has_changed(&self.members) {
            self.dissemination.anti_entropy.on_change(cx!(self, now, out), &self.members);
        }
        self.lane_tick(now, out);
        self.review_laggards(now, out);
        self.release_continuations(out);
        self.send_parts(now, out);
        self.send_own_changes(now, out);
        let piggyback = out.ridden..out.len();
        let silent = matches!(self.life, Life::Silent);
        if !silent && !self.is_paused() && self.dissemination.rumors.is_due(now.mono, &self.config) {
            self.gossip(now, out);
        }
        for i in piggyback {
            if matches!(self.life, Life::Leaving { .. }) {
                self.add_left(now, i, out);
            }
            self.add_news(now, i, out);
        }
        out.ridden = out.len();
        self.counters.outbox_dropped += core::mem::take(&mut out.dropped);
        self.deliver_broadcasts(now, out);
        self.end_farewell_if_over(now, out);
        self.avoid_datagrams(out);
    }

    /// When the driver must next pass [`Input::Tick`].
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        match &self.life {
            Life::New | Life::Silent => return None,
            Life::Leaving { until, again, .. } => return Some(*until.min(again)),
            Life::Member => {}
        }
        let runs = !self.is_paused();
        Earliest::NONE
            .or(self.detection.probe.deadline(&self.config, &self.members, now))
            .or(self.detection.heartbeats.deadline(&self.config, &self.members, now))
            .or(self
                .detection
                .suspicions
                .deadline()
                .filter(|_| runs)
                .map(|at| self.detection.clock.when(at, self.pace())))
            .or(self.detection.reprobes.deadline().filter(|_| runs))
            .or(self.dissemination.rumors.deadline().filter(|_| runs && self.members.live_len() > 1))
            .or(self.dissemination.anti_entropy.deadline(&self.members).filter(|_| runs))
            .or(self.joining.contacts.deadline(&self.members))
            .or(self.dissemination.join_burst.deadline())
            .or(self.dissemination.tick_at)
            .or(self.messaging.deadline())
            .or(self.broadcasts.deadline(&self.config))
            .or(self.membership_deadline())
            .or(self.joining.settles_at(&self.config))
            .or(self.leave.deadline())
            .or(self.departed.next_sweep)
            .or(self.wake_at)
            .or(self.stores.deadline)
            .or(self.open.backlog.deadline())
            .or(self.open.laggards.deadline())
            .or(self.caches.deadline)
            .or(self.lifetimes.deadline())
            .or(self.agreement.deadline(&self.config))
            .get()
    }

    /// The part of [`Engine::deadline`] that a message, request or reply to a single member can bring forward.
    pub fn messages_deadline(&self, now: Instant) -> Option<Instant> {
        // Any turn can review the voters, publish their status or run a cache, which sets other timers.
        if !self.agreement.is_unused() || self.caches.deadline.is_some() {
            return self.deadline(now);
        }
        // The receipt of a message to this node itself may be due.
        earliest([
            self.messaging.lanes.deadline(),
            self.messaging.requests.deadline(),
            self.messaging.queries.deadline(),
        ])
    }

    /// Reports that the driver did not run for `lost`. Peers' deadlines move by that much, and local health worsens.
    pub fn stalled(&mut self, lost: bruit_base::time::Duration) {
        self.counters.stalls += 1;
        self.detection.stalls.on_own_stall(lost);
        self.give_back(lost);
        self.detection.probe.worsen_health(1, &self.config);
    }

    /// How long incoming messages may have waited in the socket buffers because of a stall.
    pub fn recent_stall(&self, now: Instant) -> bruit_base::time::Duration {
        self.stall.delay(now, &self.config)
    }

    /// Extends deadlines by `lost`, during which this node could not have received replies.
    fn give_back(&mut self, lost: bruit_base::time::Duration) {
        self.detection.give_back(lost);
        self.joining.name_conflicts.give_back(lost);
    }

    /// The rate of the suspicion clock.
    fn pace(&self) -> Pace {
        match self.imitates_memberlist() {
            true => Pace::plain(),
            false => Pace::among(self.members.live_len(), &self.config),
        }
    }

    pub fn counters(&self) -> Counters {
        let counters = Counters {
            views: self.dissemination.anti_entropy.views() as u64,
            messages_waiting: self.messaging.lanes.all_waiting() as u64,
            rumors_waiting: self.dissemination.rumors.len() as u64,
            state_declined: self.members.declined(),
            streams: self.messaging.streams.len() as u64,
            stream_bytes_waiting: self.messaging.lanes.streaming() as u64,
            health: self.detection.probe.health().into(),
            quorum_keys: self.agreement.group.as_ref().map_or(0, |group| group.machine().usage().keys as u64),
            quorum_bytes: self.agreement.group.as_ref().map_or(0, |group| group.machine().usage().bytes as u64),
            quorum_term: self.agreement.group.as_ref().map_or(0, |group| group.raft().term().0),
            ..self.counters.clone()
        };
        self.broadcasts.add_counters(&self.config, self.caches.add_counters(counters))
    }

    /// How many messages, requests and broadcasts this node has received and sent.
    pub fn messages(&self) -> (u64, u64) {
        let Counters { messages_received, messages_sent, requests, broadcasts, .. } = self.counters;
        (messages_received + self.broadcasts.tree.counts.delivered, messages_sent + requests + broadcasts)
    }

    /// Lifeguard's local health score; 0 is healthy.
    pub fn health(&self) -> u32 {
        self.detection.probe.health()
    }

    /// A member's φ accrual suspicion level. Returns `None` unless `detector = phi` and the member is live.
    pub fn phi(&self, now: Now, name: &str) -> Option<f64> {
        let peer = self.members.find_name(name).filter(|_| self.watches())?;
        self.detection.heartbeats.phi(now.mono, peer)
    }

    /// Whether failure detection uses heartbeats rather than probes.
    fn watches(&self) -> bool {
        self.config.detector == Detector::Phi
    }

    /// How many members are live (alive or suspect), this node included.
    pub fn live(&self) -> usize {
        self.members.live_len()
    }

    /// How many members are suspected.
    pub fn suspects(&self) -> usize {
        self.detection.suspicions.len()
    }

    /// A hash of the live members, equal on nodes that list the same ones.
    pub fn fingerprint(&self) -> u64 {
        self.members.fingerprint()
    }

    /// The heap addresses that a packet from `sender`, or else the next tick, reads first. The simulator prefetches
    /// them.
    pub fn first_reads(&self, sender: Option<RunId>) -> [*const u8; 4] {
        let (flights, next) = self.detection.probe.first_reads(&self.members);
        let local = self.members.slot(self.members.me().slot).map_or(flights, |local| (&raw const *local).cast());
        let place = sender.map_or(next, |run| self.members.cell_of(run));
        [flights, place, local, local.wrapping_add(size_of::<table::Entry>() - 1)]
    }

    /// The table slot that the turn most likely reads next. Finding it touches only the addresses from `first_reads`.
    pub fn entry_read(&self, sender: Option<RunId>) -> Option<&Option<table::Entry>> {
        self.members.slot(sender.map_or_else(|| self.detection.probe.next_slot(), |run| self.members.likely_slot(run))?)
    }

    /// Whether the member table has that run.
    pub fn is_member(&self, run: RunId) -> bool {
        self.members.find(run).is_some()
    }
}
