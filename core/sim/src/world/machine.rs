//! Machines and their nodes: starts, crashes, pauses, hangs, slowdowns and clocks.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::guests::Hosted;
use super::packets::Unsent;
use super::replicas::Replicas;
use super::voter_store::VoterWriter;
use super::{BIRTH, NodeIndex, World, address, identities};
use crate::disk::Disk;
use crate::faulty_network::chance;
use bruit_proto::config::Config;
use bruit_proto::consensus::calls::claims::Claims;
use bruit_proto::engine::{Engine, Identity};
use bruit_proto::id::{Epoch, NodeName, RunId};
use bruit_proto::message::Delivery;
use bruit_proto::outbox::{Completion, Streamed};
use bruit_proto::rng::mix;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant, Now, Wall, nanos};
use bruit_proto::view::Event;
use bruit_proto::wire::encryption::{Envelope, Limits, Replies, Sessions};
use bruit_proto::wire::identity::Verifier;

/// How one machine's clocks differ from the world's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// The reading of its monotonic clock when the world began.
    pub uptime: Duration,
    /// The clock's drift in parts per million. Positive runs fast, negative slow.
    pub drift_ppm: i64,
    /// The wall clock's offset in milliseconds. Positive is ahead, negative behind.
    pub wall_ms: i64,
}

impl Clock {
    pub(super) fn mono(&self, at: Instant) -> Instant {
        if self.drift_ppm == 0 {
            return at + self.uptime;
        }
        let t = i128::from(at.as_nanos());
        Instant::from_nanos((i128::from(nanos(self.uptime)) + t + t * i128::from(self.drift_ppm) / 1_000_000) as u64)
    }

    /// The time of the world when the monotonic clock shows `mono`, or the next nanosecond.
    pub(super) fn world(&self, mono: Instant) -> Instant {
        if *self == Clock::default() {
            return mono;
        }
        let t = i128::from(mono.as_nanos()) - i128::from(nanos(self.uptime));
        let rate = 1_000_000 + i128::from(self.drift_ppm);
        Instant::from_nanos(((t * 1_000_000).div_euclid(rate) + 1).max(0) as u64)
    }

    pub(super) fn now(&self, at: Instant) -> Now {
        let wall = (BIRTH + at.as_nanos() / 1_000_000).saturating_add_signed(self.wall_ms);
        Now { mono: self.mono(at), wall: Wall(wall) }
    }
}

pub(super) struct Node {
    pub engine: Engine,
    /// The guest that has taken over the engine.
    pub hosted: Option<Box<Hosted>>,
    pub name: NodeName,
    pub addr: SocketAddr,
    pub run: RunId,
    pub clock: Clock,
    /// The number of its cluster: of its label and key. It can open packets with the same number.
    pub label: u32,
    pub up: bool,
    /// Its machine has no power.
    pub dark: bool,
    pub state: Machine,
    /// How long it needs for each input, and until when it is busy.
    pub service: Duration,
    pub busy: Instant,
    /// Packets that wait to be read, and packets that a blocked machine has yet to send.
    pub held: VecDeque<u32>,
    pub unsent: Vec<Unsent>,
    /// Datagrams were lost because `held` was full, and the engine does not know it yet.
    pub overflowed: bool,
    /// When the engine wants its next tick, and the time of the timer that is set.
    pub deadline: Option<Instant>,
    pub timer: Option<Instant>,
    pub events: Vec<(Instant, Event)>,
    pub messages: Vec<(Instant, Delivery)>,
    /// Messages under topics that the application has stopped reading.
    pub unread: SortedMap<String, VecDeque<Delivery>>,
    pub replicas: Replicas,
    pub voter: Option<Box<VoterWriter>>,
    pub claims: Option<Box<Claims>>,
    pub completions: Vec<Completion>,
    pub streams: Vec<Streamed>,
    pub config: Arc<Config>,
    /// It sends the frames of a later version.
    pub later: bool,
    pub envelope: Option<Box<Envelope>>,
    pub sessions: Option<Box<Sessions>>,
    /// Exists with the option `identity`.
    pub verifier: Option<Box<Verifier>>,
    /// Handshakes that its envelope has to send, by datagram and by stream.
    pub replies: [Replies; 2],
    pub sent: (u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Running,
    /// SIGSTOP: the node does nothing.
    Paused,
    /// Sends and receives hang, and timers run.
    Blocked,
    /// The same for memberlist. `stuck`: its prober waits in a send, so only the timers of suspicions run.
    Hung {
        stuck: bool,
    },
}

impl World {
    /// Kills the process without a graceful leave. Its machine reports the port as closed.
    pub fn kill(&mut self, i: NodeIndex) {
        self.close_sockets(i);
        self.disks.get(&i).into_iter().for_each(Disk::kill_program);
        self.nodes[i].hosted.iter().for_each(|hosted| hosted.kill());
    }

    pub(super) fn close_sockets(&mut self, i: NodeIndex) {
        if self.nodes[i].up {
            let run = self.nodes[i].run;
            for j in self.paths.linked_with(i) {
                self.break_link(j, run, Duration::from_millis(1));
            }
        }
        self.end(i);
    }

    fn end(&mut self, i: NodeIndex) {
        self.nodes[i].up = false;
        self.nodes[i].dark = false;
        self.moved.retain(|_, at| *at != i);
        self.paths.forget(i);
        for parcel in core::mem::take(&mut self.nodes[i].held) {
            self.drop_parcel(parcel);
        }
        for unsent in core::mem::take(&mut self.nodes[i].unsent) {
            self.drop_parcel(unsent.parcel);
        }
    }

    /// Cuts the machine's power, so it does not respond at all.
    pub fn power_off(&mut self, i: NodeIndex) {
        self.end(i);
        self.nodes[i].dark = true;
        self.disks.get(&i).into_iter().for_each(Disk::lose_power);
        self.nodes[i].hosted.iter().for_each(|hosted| hosted.kill());
    }

    /// Starts a new run with the same name and no state except its disk, at a new address if you pass one.
    pub fn restart(&mut self, i: NodeIndex, addr: Option<SocketAddr>) {
        self.renew_node(i, addr);
        self.begin(i);
    }

    pub(super) fn begin(&mut self, i: NodeIndex) {
        let topics = self.judges.as_ref().map(|judges| judges.topics.clone());
        self.turn(i, |engine, now, out| {
            topics.into_iter().for_each(|topics| engine.validate(now, topics, out));
            engine.start(now, out);
        });
        if let Some(disk) = self.disks.get(&i).cloned() {
            self.attach_disk(i, &disk);
            self.host(i);
        }
    }

    /// Moves the machine to an unused address without notifying the node.
    pub fn readdress(&mut self, i: NodeIndex, addr: SocketAddr) {
        self.moved.retain(|_, at| *at != i);
        self.moved.insert(addr, i);
        self.nodes[i].addr = addr;
    }

    /// Stops the node and starts one with another name at its address. Returns the new node.
    pub fn replace(&mut self, i: NodeIndex, name: &str) -> NodeIndex {
        let (addr, config) = (self.nodes[i].addr, Config::clone(&self.nodes[i].config));
        self.kill(i);
        self.add_at(addr, name, config)
    }

    /// SIGSTOP: suspends the node while its packets queue up.
    pub fn pause(&mut self, i: NodeIndex) {
        self.nodes[i].state = Machine::Paused;
        self.review_pause(i);
    }

    /// The anomaly of Lifeguard §V: sends and receives block while timers keep running. `resume` ends it.
    pub fn block(&mut self, i: NodeIndex) {
        self.nodes[i].state = Machine::Blocked;
        self.review_pause(i);
    }

    /// The anomaly of Lifeguard §V as it affects memberlist: the prober blocks in its first send, and the probe fails
    /// when the send returns. Suspicion timers keep running. `resume` ends it.
    pub fn hang(&mut self, i: NodeIndex) {
        self.nodes[i].state = Machine::Hung { stuck: false };
    }

    /// SIGCONT, or the end of a block. The node reads its queued packets before it handles overdue timers.
    pub fn resume(&mut self, i: NodeIndex) {
        let stuck = self.nodes[i].state == (Machine::Hung { stuck: true }) && self.nodes[i].up;
        self.nodes[i].state = Machine::Running;
        self.review_pause(i);
        for Unsent { parcel, mut fate, since } in core::mem::take(&mut self.nodes[i].unsent) {
            for at in fate.arrivals.iter_mut().flatten() {
                // The packet takes as long as it would have taken.
                *at = self.now + at.since(since);
            }
            self.dispatch(parcel, fate);
            self.drop_parcel(parcel);
        }
        // In memberlist two goroutines send and receive. Either can be the first.
        let sender_first = stuck && chance(&mut self.rng, 0.5);
        if sender_first {
            self.turn(i, |engine, now, out| engine.unhang(now, out));
        }
        self.serve(i);
        if stuck && !sender_first {
            self.turn(i, |engine, now, out| engine.unhang(now, out));
        }
        self.on_time(i);
    }

    /// Makes the node take this long for each input, while further inputs queue up. Zero removes the delay.
    pub fn slow(&mut self, i: NodeIndex, service: Duration) {
        self.nodes[i].service = service;
    }

    /// Steps the wall clock forward or back, as an administrator or NTP might.
    pub fn step_wall(&mut self, i: NodeIndex, by_ms: i64) {
        self.nodes[i].clock.wall_ms += by_ms;
    }

    pub(super) fn add_node(&mut self, addr: SocketAddr, name: &str, config: Config) -> NodeIndex {
        let i = self.nodes.len();
        // Nodes with equal options share them, so they stay in the processor's cache.
        let same = self.nodes.last().map(|node| node.config.clone()).filter(|last| **last == config);
        let node = self.new_node(name, addr, same.unwrap_or_else(|| Arc::new(config)), self.clock);
        self.nodes.push(node);
        if self.has_disks {
            self.disks.insert(i, Disk::new(mix(self.seed ^ mix(i as u64))));
        }
        self.settle_at(i, addr);
        i
    }

    fn renew_node(&mut self, i: NodeIndex, addr: Option<SocketAddr>) {
        let (name, config) = (self.nodes[i].name.clone(), self.nodes[i].config.clone());
        let addr = addr.unwrap_or(self.nodes[i].addr);
        self.kill(i);
        let mut node = self.new_node(&name, addr, config, self.nodes[i].clock);
        node.events = core::mem::take(&mut self.nodes[i].events);
        node.messages = core::mem::take(&mut self.nodes[i].messages);
        node.sent = self.nodes[i].sent;
        node.service = self.nodes[i].service;
        self.nodes[i] = node;
        self.forget_broadcasts(i);
        self.settle_at(i, addr);
    }

    fn settle_at(&mut self, i: NodeIndex, addr: SocketAddr) {
        if addr != address(i) {
            self.moved.insert(addr, i);
        }
    }

    fn new_node(&mut self, name: &str, addr: SocketAddr, config: Arc<Config>, clock: Clock) -> Node {
        self.runs += 1;
        let number = RunId::new(mix(self.seed ^ mix(self.runs)).max(1)).expect("at least one");
        let run = identities::run_id(&config, number);
        let name = NodeName::new(name).expect("a valid name");
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.rng.next_u64().to_le_bytes());
        let now = clock.now(self.now);
        let me = Identity { name: name.clone(), epoch: Epoch::at(now.wall.0), run, address: addr };
        let envelope = self.sealed.then(|| {
            let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
            Box::new(Envelope::new(&config.cluster, &config.keys, run, seed, limits))
        });
        let sessions = envelope.as_ref().map(|envelope| Box::new(envelope.sessions()));
        let mut engine = if self.starts_minimal { Engine::minimal } else { Engine::new }(config.clone(), me, now, seed);
        engine.resume_store(now, None);
        #[cfg(feature = "swarm")]
        engine.mutate(self.mutant);
        let verifier =
            (!config.identity.is_empty()).then(|| identities::prove(&mut engine, &config, &name, number, self.runs));
        Node {
            engine,
            hosted: None,
            name,
            addr,
            run,
            clock,
            label: self.label(&config),
            up: true,
            dark: false,
            state: Machine::Running,
            service: Duration::ZERO,
            busy: self.now,
            held: VecDeque::new(),
            unsent: Vec::new(),
            overflowed: false,
            deadline: None,
            timer: None,
            events: Vec::new(),
            messages: Vec::new(),
            unread: SortedMap::new(),
            replicas: Replicas::default(),
            voter: None,
            claims: None,
            completions: Vec::new(),
            streams: Vec::new(),
            config,
            later: self.later,
            envelope,
            sessions,
            verifier,
            replies: Default::default(),
            sent: (0, 0),
        }
    }

    /// Clusters with the same label and key have the same number.
    fn label(&mut self, config: &Config) -> u32 {
        let label = (config.cluster.clone(), config.keys.first().copied());
        let known = self.labels.iter().position(|l| *l == label);
        known.unwrap_or_else(|| {
            self.labels.push(label);
            self.labels.len() - 1
        }) as u32
    }
}
