//! The engine: the only place where protocols meet.
//!
//! Packets, timers and the state of links arrive through [`Engine::handle`], which cannot fail. The application calls
//! methods, which can return an error. A protocol returns what it has concluded, and the engine passes that on to other
//! protocols directly. There is no queue between them, and no inner event.
//!
//! | file | what it has |
//! |---|---|
//! | `frames` | what each frame does |
//! | `tick` | what is done when time passes |
//! | `gossip` | how news leaves, in packets of its own and in others |
//! | `news`, `credibility` | what news does to the member table, and which of it is believed |
//! | `identity` | what a member signs, and which identity may have which name |
//! | `relay` | members that nobody can connect to |
//! | `membership` | which members the table lists: all, or neighbours only |
//! | `metadata_lifetimes` | keys of the own metadata that expire |
//! | `application_calls`, `application_view` | what an application can call, and what it sees: members, views, events |
//! | `about`, `overview` | what is known of the dealings with one member, and of the cluster as a whole |
//! | `suspicion_history` | why members were suspected and considered dead, for people who ask |
//! | `collections` | who has shared collections open, and how their messages travel |
//! | `agreement`, `voters` | locks and agreed keys, and who decides about them |
//! | `gossip_events` | what gossip does, for programs that ask for it |
//! | `pause` | what a paused node does, and what it leaves to others |
//! | `ping_and_sync` | a ping of the application, and comparing notes with a member now |
//! | `direct`, `broadcast`, `query`, `stream` | messages and requests, broadcasts, queries, byte streams |
//! | `admit`, `join_by_name`, `address`, `leave`, `forget` | a member's way into the cluster, and out of it |
//! | `counters`, `loads` | what is counted, and how full every table is |

mod about;
mod address;
mod admit;
mod agreement;
mod application_calls;
mod application_view;
mod broadcast;
mod collections;
mod counters;
mod credibility;
mod direct;
mod forget;
mod frames;
mod gossip;
mod gossip_events;
mod identity;
mod join_by_name;
mod leave;
mod loads;
mod memberlist_mode;
mod membership;
mod metadata_lifetimes;
mod mutants;
mod news;
mod overview;
mod pause;
mod ping_and_sync;
mod query;
mod relay;
mod stream;
mod suspicion_history;
mod tick;
mod voters;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

pub use agreement::Claim;
use application_view::Snapshots;
pub use broadcast::except;
pub use counters::Counters;
pub use direct::Sending;
pub use loads::Load;
use membership::Neighbourhood;
#[cfg(feature = "testing")]
pub use mutants::Mutant;
pub use ping_and_sync::{Exchanged, exchanged, round_trip};
pub use query::{AnswerContent, Question};
pub use stream::FIRST_ROOM;
pub use suspicion_history::RememberedSuspicion;

use crate::broadcast::Plumtree;
use crate::config::{Config, Detector};
use crate::cx::Cx;
use crate::id::{Epoch, Incarnation, NodeName, Peer, RunId, Version};
use crate::membership::admission::Admission;
use crate::membership::anti_entropy::AntiEntropy;
use crate::membership::entry_frames::EntryFrames;
use crate::membership::flap_damping::Damping;
use crate::membership::forgotten::Forgotten;
use crate::membership::gossip_partners::GossipPartners;
use crate::membership::hyparview::Hyparview;
use crate::membership::join::Contacts;
use crate::membership::join::advertised_address::AdvertisedAddress;
pub use crate::membership::join::{of_other_family, unanswered};
use crate::membership::join_burst::Crowd;
use crate::membership::name_conflict::NameConflicts;
use crate::membership::phi::heartbeats::Heartbeats;
use crate::membership::probe::Probe;
use crate::membership::reprobe::Reprobes;
use crate::membership::rumor::Rumors;
use crate::membership::stall::Stalls;
use crate::membership::suspicion::Suspicions;
use crate::membership::suspicion_clock::{Pace, SuspicionClock};
use crate::membership::table::{self, Members};
use crate::messaging::flow_control::Unread;
use crate::messaging::lanes::{ArrivedMessage, Lanes};
use crate::messaging::query::Queries;
use crate::messaging::request::Requests;
use crate::messaging::stream::Streams;
use crate::outbox::{Outbox, ToolNews, Via};
use crate::rng::Rng;
use crate::time::{Instant, Now, earliest};
use crate::view::overview::RoundTrips;
use crate::view::{MemberState, View};
use crate::wire::PROTOCOL_MAX;
use crate::wire::envelope::CookieJar;
use crate::wire::frame::{Entries, MAX_MESSAGE_DEFAULT, Record, STREAMS_ONLY, Traits, UNPACKS};

/// The identity of this node in this run.
#[derive(Clone, Debug)]
pub struct Identity {
    pub name: NodeName,
    pub epoch: Epoch,
    pub run: RunId,
    /// Where others reach us: UDP and TCP.
    pub address: SocketAddr,
}

/// What the driver passes to the engine.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The frames of one sealed packet, opened and verified.
    Packet(Inbound<'a>),
    /// The system reports that no process listens there: ICMP port unreachable, or a refused connection.
    Unreachable { addr: SocketAddr, via: Via },
    /// A link to that run has ended, and packets on it may be lost. `last`: no other link leads there.
    Severed { run: RunId, last: bool },
    /// The answer to `Outbox::resolve`. Empty if the name does not resolve.
    Resolved { seed: usize, addrs: &'a [SocketAddr] },
    /// The answer to `Outbox::interfaces`: the addresses at which this node's sockets can be reached on this machine.
    Interfaces { addrs: &'a [IpAddr] },
    /// The deadline has passed.
    Tick,
}

#[derive(Clone, Copy, Debug)]
pub struct Inbound<'a> {
    pub from: SocketAddr,
    /// The run that sent the packet, as the envelope has verified.
    pub run: RunId,
    /// The packet was sealed for no particular run: only HELLO may be in it.
    pub stranger: bool,
    pub via: Via,
    pub frames: &'a [u8],
}

pub struct Engine {
    config: Arc<Config>,
    rng: Rng,
    cookies: CookieJar,
    members: Members,
    probe: Probe,
    heartbeats: Heartbeats,
    suspicions: Suspicions,
    suspicion_history: suspicion_history::SuspicionHistory,
    reprobes: Reprobes,
    stalls: Stalls,
    suspicion_clock: SuspicionClock,
    rumors: Rumors,
    antientropy: AntiEntropy,
    gossip_partners: GossipPartners,
    contacts: Contacts,
    name_conflicts: NameConflicts,
    advertised_address: AdvertisedAddress,
    admission: Admission,
    crowd: Crowd,
    damping: Damping,
    lanes: Lanes,
    requests: Requests,
    /// Pings and syncs of the application.
    checks: Vec<ping_and_sync::Check>,
    /// Since when this node starts nothing by itself.
    paused: Option<Instant>,
    /// The application wants to know what gossip does.
    reports_gossip: bool,
    queries: Queries,
    streams: Streams,
    overlay: Hyparview,
    neighbourhood: Neighbourhood,
    tree: Plumtree,
    /// A broadcast of this node was refused, because too much was on its way.
    broadcaster_waits: bool,
    /// The same for a large broadcast, because parts of an earlier one have yet to be sent.
    large_waits: bool,
    /// The same for writes to collections.
    collections_wait: bool,
    open: collections::Open,
    entry_frames: EntryFrames,
    counters: Counters,
    round_trips: RoundTrips,
    life: Life,
    lifetimes: metadata_lifetimes::Lifetimes,
    leave: leave::Leave,
    settled: bool,
    /// The last refusal that this node got, until a member accepts it.
    refusal: Option<String>,
    /// When a new member was last listed.
    newcomer: Instant,
    /// Members that died a short while ago, and when. They still receive news.
    recent_deaths: VecDeque<(Instant, Peer)>,
    /// When to look for entries to forget next.
    forget: Option<Instant>,
    /// Dead members that an application removed from the list.
    forgotten: Forgotten,
    /// When a warning of each sort was last given.
    warned: [Option<Instant>; application_view::WARNINGS],
    version: u64,
    view: Option<Arc<View>>,
    snapshots: Snapshots,
    /// Pulls of metadata under way, and until when no other one is sent.
    pulls: BTreeMap<Peer, Instant>,
    /// Messages for which this application awaits a receipt, by member.
    receipts: BTreeSet<(RunId, u64)>,
    /// When collections want to be woken.
    wake_at: Option<Instant>,
    agreement: agreement::Agreement,
    identities: identity::Identities,
    relays: relay::Relays,
    /// Members whose `send_queue` was full. A [`Completion::Writable`](crate::outbox::Completion) follows.
    refused: BTreeSet<RunId>,
    /// What the application has received, and has not finished with.
    unread: Unread,
    /// Memory for the messages that one item completes.
    arrived: Vec<ArrivedMessage>,
    rules: mutants::Rules,
    #[cfg(feature = "testing")]
    imitates_memberlist: bool,
}

/// The stages of this node's life in the cluster.
#[derive(Debug)]
enum Life {
    New,
    Member,
    /// Members are told that this node leaves. `acknowledged`: those that know it, because they have answered a ping since.
    Leaving {
        until: Instant,
        again: Instant,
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
    /// `seed` decides every random choice, and is the key of the cookies. It must be unpredictable outside tests.
    pub fn new(config: Arc<Config>, me: Identity, now: Now, seed: [u8; 32]) -> Engine {
        let mut rng = Rng::new(
            seed.chunks_exact(8)
                .fold(0, |all, c| crate::rng::mix(all ^ u64::from_le_bytes(c.try_into().expect("eight bytes")))),
        );
        let max_message = config.max_message as u64;
        let max_message = if max_message == MAX_MESSAGE_DEFAULT { 0 } else { max_message };
        let unpacks = if config.compress_min > 0 { UNPACKS } else { 0 };
        let flags = unpacks | if config.has_streams_only() { STREAMS_ONLY } else { 0 };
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
        let members = Members::new(local, (rng.next_u64(), rng.next_u64()), membership::table_max(&config));
        let mut engine = Engine {
            cookies: CookieJar::new(seed),
            probe: Probe::new(rng.below(1 << 20)),
            heartbeats: Heartbeats::new(&config, now.mono),
            suspicions: Suspicions::default(),
            suspicion_history: Default::default(),
            reprobes: Reprobes::default(),
            stalls: Stalls::default(),
            suspicion_clock: SuspicionClock::new(now.mono),
            rumors: Rumors::default(),
            antientropy: AntiEntropy::new(now.mono, config.sync_interval, config.membership),
            gossip_partners: GossipPartners::default(),
            contacts: Contacts::new(now.mono, config.seeds.len(), config.heal_interval, config.seed_retry_min),
            name_conflicts: NameConflicts::default(),
            advertised_address: AdvertisedAddress::new(me.address.port()),
            admission: Admission::default(),
            crowd: Crowd::default(),
            damping: Damping::default(),
            lanes: Lanes::default(),
            requests: Requests::default(),
            checks: Vec::new(),
            paused: None,
            reports_gossip: false,
            queries: Queries::default(),
            streams: Streams::default(),
            overlay: Hyparview::default(),
            neighbourhood: Neighbourhood::new(now.mono, me.run),
            tree: Plumtree::new(now.mono),
            broadcaster_waits: false,
            large_waits: false,
            collections_wait: false,
            open: collections::Open::default(),
            entry_frames: EntryFrames::new(now.mono),
            counters: Counters::default(),
            round_trips: RoundTrips::default(),
            life: Life::New,
            lifetimes: Default::default(),
            leave: leave::Leave::default(),
            settled: false,
            refusal: None,
            newcomer: now.mono,
            recent_deaths: VecDeque::new(),
            forget: None,
            forgotten: Forgotten::default(),
            warned: Default::default(),
            version: 1,
            view: None,
            snapshots: Snapshots::default(),
            pulls: BTreeMap::new(),
            receipts: BTreeSet::new(),
            wake_at: None,
            agreement: agreement::Agreement::new(&config, &me, now, &mut rng),
            identities: identity::Identities::default(),
            relays: relay::Relays::default(),
            refused: BTreeSet::new(),
            unread: Unread::default(),
            arrived: Vec::new(),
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

    /// Takes one input and does all that follows from it. `out` receives what is to be sent and reported.
    pub fn handle(&mut self, now: Now, input: Input<'_>, out: &mut Outbox) {
        if matches!(self.life, Life::New | Life::Silent) {
            return;
        }
        // An input can make a deadline due at once. The engine still waits for the next tick to act on it, because
        // before a tick the driver reports how late it is (`stalled`).
        match input {
            Input::Packet(packet) => self.packet(now, packet, out),
            Input::Unreachable { addr, via } => {
                if via == Via::Datagram {
                    self.probe.on_unreachable(cx!(self, now, out), &self.members, addr);
                }
                self.contacts.on_unreachable(cx!(self, now, out), addr, via);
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
                self.on_link_severed(now, run, out);
            }
            Input::Resolved { seed, addrs } => {
                self.contacts.on_resolved(cx!(self, now, out), &self.members, seed, addrs);
            }
            Input::Interfaces { addrs } => self.on_interfaces(now, addrs, out),
            Input::Tick => self.tick(now, out),
        }
        self.finish(now, out);
    }

    /// The end of every turn: news that is due leaves, and packets with room carry further news.
    fn finish(&mut self, now: Now, out: &mut Outbox) {
        self.look_for_voters(now, out);
        self.continue_closing(now, out);
        self.observe_exchanges(now, out);
        if self.antientropy.has_changed(&self.members) {
            self.antientropy.on_change(cx!(self, now, out), &self.members);
        }
        self.lane_tick(now, out);
        self.send_parts(now, out);
        self.send_own_changes(now, out);
        let piggyback = out.ridden..out.len();
        let silent = matches!(self.life, Life::Silent);
        if !silent && !self.is_paused() && self.rumors.is_due(now.mono, &self.config) {
            self.gossip(now, out);
        }
        for i in piggyback {
            if matches!(self.life, Life::Leaving { .. }) {
                self.add_left(now, i, out);
            }
            self.add_news(now, i, out);
        }
        out.ridden = out.len();
        self.counters.outbox_dropped += out.dropped;
        self.deliver_broadcasts(now, out);
        self.end_farewell_if_over(now, out);
        self.avoid_datagrams(out);
    }

    /// When the driver has to pass [`Input::Tick`].
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        match &self.life {
            Life::New | Life::Silent => return None,
            Life::Leaving { until, again, .. } => return Some(*until.min(again)),
            Life::Member => {}
        }
        let runs = !self.is_paused();
        earliest([
            self.probe.deadline(&self.config, &self.members, now),
            self.heartbeats.deadline(&self.config, &self.members, now),
            self.suspicions.deadline().filter(|_| runs).map(|at| self.suspicion_clock.when(at, self.pace())),
            self.reprobes.deadline().filter(|_| runs),
            self.rumors.deadline().filter(|_| runs && self.members.live_len() > 1),
            self.antientropy.deadline(&self.members).filter(|_| runs),
            self.contacts.deadline(&self.members),
            self.crowd.deadline(),
            self.lanes.deadline(),
            self.requests.deadline(),
            self.queries.deadline(),
            self.streams.deadline(),
            self.broadcast_deadline(),
            self.membership_deadline(),
            self.settling(),
            self.closing_deadline(),
            self.forget,
            self.wake_at,
            self.lifetimes.deadline(),
            self.agreement.deadline(&self.config),
        ])
    }

    /// The part of [`Engine::deadline`] that concerns messages, requests and replies to single members. Sending one makes
    /// nothing else due earlier.
    pub fn messages_deadline(&self) -> Option<Instant> {
        // The receipt of a message to this node itself may be due.
        earliest([self.lanes.deadline(), self.requests.deadline(), self.queries.deadline()])
    }

    /// The driver did not run for `lost`, and received no answers in that time. The other members are not to blame:
    /// their deadlines move by `lost`, and this node's local health gets worse.
    pub fn stalled(&mut self, lost: crate::time::Duration) {
        self.counters.stalls += 1;
        self.stalls.on_own_stall(lost);
        self.give_back(lost);
        self.probe.worsen_health(1, &self.config);
    }

    /// The other members are not to blame for what this node has not received in that time.
    fn give_back(&mut self, lost: crate::time::Duration) {
        self.probe.give_back(lost);
        self.heartbeats.give_back(lost);
        self.reprobes.give_back(lost);
        self.suspicion_clock.stand();
        self.name_conflicts.give_back(lost);
    }

    /// How fast time runs for suspected members.
    fn pace(&self) -> Pace {
        match self.imitates_memberlist() {
            true => Pace::plain(),
            false => Pace::among(self.members.live_len(), &self.config),
        }
    }

    pub fn counters(&self) -> Counters {
        let counters = Counters {
            views: self.antientropy.views() as u64,
            messages_waiting: self.lanes.all_waiting() as u64,
            rumors_waiting: self.rumors.len() as u64,
            state_declined: self.members.declined(),
            streams: self.streams.len() as u64,
            stream_bytes_waiting: self.lanes.streaming() as u64,
            health: self.probe.health().into(),
            quorum_term: self.agreement.group.as_ref().map_or(0, |group| group.raft().term().0),
            ..self.counters.clone()
        };
        self.with_broadcasts(counters)
    }

    /// How many messages, requests and broadcasts this node has received and sent.
    pub fn messages(&self) -> (u64, u64) {
        let Counters { messages_received, messages_sent, requests, broadcasts, .. } = self.counters;
        (messages_received + self.tree.counts.delivered, messages_sent + requests + broadcasts)
    }

    /// Lifeguard's local health: 0 is healthy.
    pub fn health(&self) -> u32 {
        self.probe.health()
    }

    /// φ of a member's silence. `None` unless `detector = phi`, and the member is live.
    pub fn phi(&self, now: Now, name: &str) -> Option<f64> {
        let peer = self.members.find_name(name).filter(|_| self.watches())?;
        self.heartbeats.phi(now.mono, peer)
    }

    /// Whether heartbeats decide which members are silent. Otherwise probes do.
    fn watches(&self) -> bool {
        self.config.detector == Detector::Phi
    }

    /// How many members are live (alive or suspect), this node included.
    pub fn live(&self) -> usize {
        self.members.live_len()
    }

    /// How many members are suspected.
    pub fn suspects(&self) -> usize {
        self.suspicions.len()
    }

    /// The fingerprint of the live members. Nodes that list the same have the same one.
    pub fn fingerprint(&self) -> u64 {
        self.members.fingerprint()
    }

    /// Where the turn for a packet of `sender` reads first, outside the engine itself. Without a sender: the next tick. The simulator
    /// loads these places into the processor's cache in advance.
    pub fn first_reads(&self, sender: Option<RunId>) -> [*const u8; 4] {
        let (flights, next) = self.probe.first_reads(&self.members);
        let local = self.members.slot(self.members.me().slot).map_or(flights, |local| (&raw const *local).cast());
        let place = sender.map_or(next, |run| self.members.cell_of(run));
        [flights, place, local, local.wrapping_add(size_of::<table::Entry>() - 1)]
    }

    /// The slot of the table that this turn most likely reads then. Only the places of `first_reads` are read to find it.
    pub fn entry_read(&self, sender: Option<RunId>) -> Option<&Option<table::Entry>> {
        self.members.slot(sender.map_or_else(|| self.probe.next_slot(), |run| self.members.likely_slot(run))?)
    }

    /// Whether the member table has that run.
    pub fn is_member(&self, run: RunId) -> bool {
        self.members.find(run).is_some()
    }
}
