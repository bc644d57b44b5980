//! The simulated world: engines, their machines, and a clock that jumps to the next event.
//!
//! A step processes one queue entry: a timer, a packet or a scheduled action. [`Paths`] decides whether and when each
//! packet arrives. A machine can be paused (SIGSTOP), blocked in I/O or slow. Its receive queue can overflow, and its
//! clocks can be wrong.
//!
//! By default packets are not encrypted, and the world rejects what the envelope would reject: corrupt packets, and
//! packets for another run, cluster or key. Set [`World::sealed`] to use the real envelope, which takes about ten times
//! as long.
//!
//! This file covers the network and time. Submodules cover machines (`machine`), engine turns (`turn`), packets in
//! flight (`packets`), broadcasts (`broadcasts`), locks (`claims`), inspection and counters (`seen`), and machines that
//! run the real runtime (`guests`, `process`).

mod broadcasts;
mod claims;
mod guests;
pub mod identities;
mod machine;
mod packets;
mod prefetch;
pub(crate) mod process;
mod replicas;
mod seen;
mod turn;
mod voter_store;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use self::broadcasts::MessageIndex;
use self::broadcasts::Published;
pub use self::machine::Clock;
use self::machine::{Machine, Node};
use self::packets::Parcel;
pub use self::packets::PendingPacket;
use self::prefetch::Prefetcher;
pub use self::replicas::{FlushHook, Inheritance, Lockers, Told, small_sizes};
pub use self::seen::{Fates, KINDS, Traffic};
use crate::disk::Disk;
use crate::faulty_network::{Loss, Network, Paths};
use crate::queue::Queue;
use crate::scenario::Topology;
use bruit_proto::config::Config;
use bruit_proto::engine::{Engine, Inbound};
use bruit_proto::error::Result;
use bruit_proto::id::{RunId, Version};
use bruit_proto::message::{Body, Delivery, ToAll, Verdict};
use bruit_proto::outbox::{Destination, Outbox, Via};
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::{Event, Member};
use bruit_proto::wire::encryption::Reject;
use bruit_proto::wire::frame::{Entries, Record, Traits};

/// The wall clock when the world begins, in milliseconds. Any value would do.
pub(super) const BIRTH: u64 = 1_700_000_000_000;

pub type NodeIndex = usize;

/// Called for each event as a node reports it.
pub type Watcher = Box<dyn FnMut(Instant, NodeIndex, &Event) + Send>;

/// Called for each message as it is delivered.
pub type Listener = Box<dyn FnMut(Instant, NodeIndex, &Delivery) + Send>;

/// An entry of [`World::log`].
#[derive(Clone, Debug)]
pub enum Happening {
    Packet(Letter),
    Event(NodeIndex, RunId, Event),
}

/// A packet as it leaves its sender.
#[derive(Clone, Debug)]
pub struct Letter {
    pub from: NodeIndex,
    pub run: RunId,
    pub addr: SocketAddr,
    pub to: Destination,
    pub frames: Vec<u8>,
    /// Whether the packet is lost in transit or its receiver is powered off.
    pub lost: bool,
}

/// Simulated broadcast validators.
#[derive(Clone, Debug)]
pub struct Judges {
    pub topics: BTreeSet<String>,
    /// Returns the verdict and its latency, or `None` to never give one.
    pub verdict: fn(&Delivery) -> Option<(Verdict, Duration)>,
}

/// An admission hook. Returns the decision on a joining member and its latency, or `None` to never decide.
pub type Doorkeeper = fn(&Member) -> Option<(core::result::Result<(), &'static str>, Duration)>;

pub struct World {
    /// The clocks of machines that are added from now on.
    pub clock: Clock,
    /// Whether machines that are added from now on have a disk, which acts as their `data_dir`. It survives a restart, but
    /// [`World::power_off`] can lose what was not fsynced.
    pub has_disks: bool,
    /// Whether nodes that start from now on seal their packets with the real envelope.
    pub sealed: bool,
    /// Whether nodes that start from now on send the frames of a possible later version.
    pub later: bool,
    /// Simulated DNS. A seed that is not listed here is parsed as an address.
    pub names: BTreeMap<String, Vec<SocketAddr>>,
    /// The capacity of a machine's receive queue in datagrams; further ones are dropped. Linux holds about 270 small
    /// ones.
    pub receive_queue: usize,
    /// Whether to record every node's events and messages for `events` and `messages`. Turn it off to save memory in
    /// large worlds.
    pub keep_events: bool,
    /// The workers of collections and logs run only when a real node would wake them, and not after every packet.
    pub has_lazy_workers: bool,
    /// The current turn is for a packet or a timer, and not for a call of the application.
    is_stepping: bool,
    /// Whether applications answer queries.
    pub answers: bool,
    /// Whether requests stay pending until you reply through [`World::call`]. Otherwise they are answered immediately.
    pub keeps_requests: bool,
    /// Whether drivers report scheduling delays and kernel datagram drops to their engines. bruit's driver does;
    /// memberlist's does not.
    pub candid: bool,
    /// Called with each event.
    pub watcher: Option<Watcher>,
    /// Called with each message.
    pub listener: Option<Listener>,
    /// If set, everything that happens is appended here.
    pub log: Option<Vec<(Instant, Happening)>>,
    /// The rule that engines break which start from now on.
    #[cfg(feature = "swarm")]
    pub(super) mutant: Option<bruit_proto::engine::Mutant>,
    /// Whether engines that start from now on are minimal members.
    pub(crate) starts_minimal: bool,
    /// The broadcast validator of all nodes.
    pub judges: Option<Judges>,
    /// The admission hook of all nodes whose engine asks for one.
    pub doorkeeper: Option<Doorkeeper>,
    /// If set, a line for each frame is appended here.
    pub transcript: Option<Vec<String>>,
    /// Exists once a machine has a guest.
    scheduler: Option<Arc<process::Scheduler>>,
    forger: Option<RunId>,
    now: Instant,
    rng: Rng,
    seed: u64,
    queue: Queue<Entry>,
    parcels: Vec<Parcel>,
    free: Vec<u32>,
    plans: Vec<Option<Plan>>,
    nodes: Vec<Node>,
    disks: SortedMap<NodeIndex, Disk>,
    /// Nodes that have another address than the one that belongs to their index.
    moved: SortedMap<SocketAddr, NodeIndex>,
    labels: Vec<(String, Option<[u8; 32]>)>,
    paths: Paths,
    recorded: VecDeque<u32>,
    /// Links that have lost data and will therefore end, by the node and the run at the other end.
    breaking: SortedSet<(NodeIndex, RunId)>,
    ties: u64,
    /// Kept between turns for its memory.
    out: Option<Box<Outbox>>,
    prefetcher: Prefetcher,
    runs: u64,
    published: Published,
    traffic: Traffic,
    fates: Fates,
    steps: u64,
    refused: u64,
    rejects: [u64; Reject::ALL.len()],
    overflowed: u64,
    last_arrival: Instant,
    trace: u64,
}

type Plan = Box<dyn FnOnce(&mut World) + Send>;

/// An entry of the queue.
#[derive(Clone, Copy, Debug)]
enum Entry {
    Timer(u32),
    /// A slow node can take its next input.
    Ready(u32),
    Arrival(u32),
    Plan(u32),
    /// The wait of a guest's thread times out.
    Threads(u32),
}

impl World {
    pub fn new(seed: u64) -> World {
        World {
            clock: Clock::default(),
            has_disks: false,
            sealed: false,
            scheduler: None,
            starts_minimal: false,
            forger: None,
            later: false,
            names: BTreeMap::new(),
            receive_queue: 270,
            keep_events: true,
            has_lazy_workers: false,
            is_stepping: false,
            answers: true,
            keeps_requests: false,
            candid: true,
            watcher: None,
            listener: None,
            log: None,
            #[cfg(feature = "swarm")]
            mutant: None,
            judges: None,
            doorkeeper: None,
            transcript: None,
            now: Instant::from_nanos(1_000_000_000),
            rng: Rng::new(seed),
            seed,
            queue: Queue::default(),
            parcels: Vec::new(),
            free: Vec::new(),
            plans: Vec::new(),
            nodes: Vec::new(),
            disks: SortedMap::new(),
            moved: SortedMap::new(),
            labels: Vec::new(),
            paths: Paths::new(),
            recorded: VecDeque::new(),
            breaking: SortedSet::new(),
            ties: 0,
            out: None,
            prefetcher: Prefetcher::default(),
            runs: 0,
            published: Published::default(),
            traffic: Traffic::default(),
            fates: Fates::default(),
            steps: 0,
            refused: 0,
            rejects: [0; Reject::ALL.len()],
            overflowed: 0,
            last_arrival: Instant::ZERO,
            trace: seed,
        }
    }

    // --- nodes ---

    /// Adds a node, which starts now. Its seeds in `config.seeds` are addresses or host names in `names`.
    pub fn add(&mut self, name: &str, config: Config) -> NodeIndex {
        self.add_at(address(self.nodes.len()), name, config)
    }

    /// Adds a node at an address that no other node uses.
    pub fn add_at(&mut self, addr: SocketAddr, name: &str, config: Config) -> NodeIndex {
        let i = self.add_node(addr, name, config);
        self.begin(i);
        i
    }

    /// Adds and starts `n` nodes. The first is the seed of the others.
    pub fn cluster(&mut self, n: usize, config: &Config) -> Vec<NodeIndex> {
        self.cluster_of(n, config, Topology::One)
    }

    /// Adds and starts `n` nodes with the given topology.
    pub fn cluster_of(&mut self, n: usize, config: &Config, topology: Topology) -> Vec<NodeIndex> {
        let names: Vec<String> = (0..n).map(|i| alloc::format!("n{i}")).collect();
        self.cluster_named(&names, config, topology)
    }

    /// Like [`World::cluster_of`], with the given names.
    pub fn cluster_named(&mut self, names: &[String], config: &Config, topology: Topology) -> Vec<NodeIndex> {
        let (first, n) = (self.nodes.len(), names.len());
        // Apart from the world's, so that the topology changes nothing else.
        let mut rng = Rng::new(mix(self.seed ^ first as u64));
        let nodes: Vec<NodeIndex> = names
            .iter()
            .enumerate()
            .map(|(i, name)| {
                let mut config = config.clone();
                let seeds = topology.seeds(i, n, &mut rng);
                config.seeds = seeds.into_iter().map(|seed| address(first + seed).to_string()).collect();
                self.add(name, config)
            })
            .collect();
        if topology == Topology::Full {
            self.acquaint(&nodes);
        }
        nodes
    }

    /// Puts these nodes in each other's member tables without a join. They still have to exchange metadata.
    pub fn acquaint(&mut self, nodes: &[NodeIndex]) {
        let members: Vec<Member> = nodes.iter().map(|&i| self.nodes[i].engine.local()).collect();
        for &i in nodes {
            self.turn(i, |engine, now, _| {
                engine.acquaint(now, members.iter().map(record));
            });
        }
    }

    // --- the network ---

    /// Replaces the network. Returns `E_INVALID` and changes nothing if a value is out of range.
    pub fn set_network(&mut self, network: Network) -> Result<()> {
        network.validate()?;
        self.paths.network = network;
        Ok(())
    }

    pub fn network(&self) -> Network {
        self.paths.network
    }

    /// Sets additional loss for datagrams to `i`. `None` removes it.
    pub fn lose_ingress(&mut self, i: NodeIndex, loss: Option<Loss>) -> Result<()> {
        loss.map_or(Ok(()), |loss| loss.validate())?;
        self.paths.ingress(i, loss);
        Ok(())
    }

    /// Sets additional loss for datagrams from `i`. `None` removes it.
    pub fn lose_egress(&mut self, i: NodeIndex, loss: Option<Loss>) -> Result<()> {
        loss.map_or(Ok(()), |loss| loss.validate())?;
        self.paths.egress(i, loss);
        Ok(())
    }

    /// Limits each TCP link to this many bytes a second, as congestion control does under loss. Datagrams overtake its data.
    pub fn throttle_links(&mut self, rate: Option<u32>) {
        self.paths.link_byte_time = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate.max(1));
    }

    /// Drops all traffic from `a` to `b`. The other direction still works.
    pub fn cut(&mut self, a: NodeIndex, b: NodeIndex) {
        self.paths.cut(a, b);
    }

    /// Black-holes the current link between two nodes: it stays open but loses everything, like a proxy that has lost
    /// its upstream. A new link works. Returns false if there is no link.
    pub fn swallow(&mut self, a: NodeIndex, b: NodeIndex) -> bool {
        self.paths.swallow(a, b)
    }

    /// Partitions the two sides from each other.
    pub fn part(&mut self, left: &[NodeIndex], right: &[NodeIndex]) {
        self.paths.part(left, right);
    }

    /// Removes cuts, partitions and per-node loss. Network-wide faults remain.
    pub fn heal(&mut self) {
        self.paths.heal();
    }

    // --- time ---

    /// The true time, as a machine with accurate clocks sees it.
    pub fn now(&self) -> Now {
        Clock::default().now(self.now)
    }

    /// Schedules an action to run after `time`.
    pub fn after(&mut self, time: Duration, plan: impl FnOnce(&mut World) + Send + 'static) {
        self.plans.push(Some(Box::new(plan)));
        let plan = Entry::Plan((self.plans.len() - 1) as u32);
        self.post(self.now + time, plan);
    }

    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end).is_some() {}
    }

    /// Runs until `done` returns true, for at most `time`. Returns how long it took, or `None` if the time ran out.
    pub fn run_until(&mut self, time: Duration, mut done: impl FnMut(&mut World) -> bool) -> Option<Duration> {
        let (start, end) = (self.now, self.now + time);
        loop {
            if done(self) {
                return Some(self.now.since(start));
            }
            let Some(next) = self.queue.not_before().filter(|at| *at <= end) else {
                self.advance_to(end);
                return None;
            };
            // Call `done` at most once in a millisecond, and not between two entries with the same time.
            let until = next.max(self.now + Duration::from_millis(1)).min(end);
            while self.step(until).is_some() {}
        }
    }

    /// Processes the next queue entry if it is due by `end`. Otherwise advances the clock to `end` and returns `None`.
    pub fn step(&mut self, end: Instant) -> Option<Step> {
        let Some((at, entry)) = self.queue.pop(end) else {
            self.advance_to(end);
            return None;
        };
        self.advance_to(at);
        self.steps += 1;
        self.prefetch();
        self.is_stepping = matches!(entry, Entry::Timer(_) | Entry::Arrival(_));
        let node = self.happen(at, entry);
        self.is_stepping = false;
        self.serve_guests();
        Some(Step { node })
    }

    fn advance_to(&mut self, at: Instant) {
        self.now = self.now.max(at);
        if let Some(scheduler) = &self.scheduler {
            scheduler.now.store(self.now.as_nanos(), core::sync::atomic::Ordering::SeqCst);
        }
    }

    fn happen(&mut self, at: Instant, entry: Entry) -> Option<NodeIndex> {
        match entry {
            Entry::Timer(i) => {
                let i = i as usize;
                let node = &mut self.nodes[i];
                if node.timer != Some(at) {
                    return None;
                }
                node.timer = None;
                if !node.up || node.state == Machine::Paused {
                    return None;
                }
                if node.busy > self.now {
                    let busy = node.busy;
                    self.set_timer(i, busy);
                    return None;
                }
                self.on_time(i).then_some(i)
            }
            Entry::Ready(i) => {
                let i = i as usize;
                self.serve(i);
                self.nodes[i].up.then_some(i)
            }
            Entry::Arrival(parcel) => self.arrive(parcel),
            Entry::Threads(i) => {
                self.on_thread_timer(i as usize, at);
                None
            }
            Entry::Plan(plan) => {
                let plan = self.plans[plan as usize].take().expect("planned once");
                plan(self);
                None
            }
        }
    }

    // --- application calls, and packets that no node sent ---

    /// Calls into a node's engine, as its application would.
    pub fn call<T>(&mut self, i: NodeIndex, call: impl FnOnce(&mut Engine, Now, &mut Outbox) -> T) -> T {
        let mut result = None;
        self.turn(i, |engine, now, out| result = Some(call(engine, now, out)));
        result.expect("the turn ran it")
    }

    /// Sends a broadcast, without loopback.
    pub fn broadcast(&mut self, i: NodeIndex, topic: &str, data: &[u8]) -> Result<u64> {
        self.say(i, topic, data, ToAll::default())
    }

    pub fn say(&mut self, i: NodeIndex, topic: &str, data: &[u8], how: ToAll) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.call(i, |engine, now, out| engine.broadcast(now, body, how, out))
    }

    /// Delivers a packet as if `from` had sent it to `to` and the envelope had accepted it.
    pub fn inject(&mut self, from: NodeIndex, to: NodeIndex, frames: &[u8]) {
        let packet = Inbound {
            from: self.nodes[from].addr,
            run: self.nodes[from].run,
            stranger: false,
            via: Via::Datagram,
            frames,
        };
        self.give_to_engine(to, packet);
    }

    fn post(&mut self, at: Instant, entry: Entry) {
        self.ties += 1;
        if let Entry::Arrival(_) = entry {
            self.last_arrival = self.last_arrival.max(at);
        }
        // The seed decides the order of entries with the same time.
        self.queue.push(at.max(self.now), mix(self.ties ^ self.seed), entry);
    }

    fn at(&self, addr: SocketAddr) -> Option<NodeIndex> {
        let here = |&i: &NodeIndex| self.nodes[i].up && self.nodes[i].addr == addr;
        let guess = index(addr).filter(|&i| i < self.nodes.len());
        guess.filter(here).or_else(|| self.moved.get(&addr).copied().filter(here))
    }
}

/// A completed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The node whose engine had a turn, if any.
    pub node: Option<NodeIndex>,
}

/// The record of a member, without its metadata.
fn record(m: &Member) -> Record<'_> {
    Record {
        name: &m.name,
        run: m.run,
        epoch: m.epoch,
        incarnation: m.incarnation,
        addr: m.address,
        protocol: m.protocol,
        traits: Traits::default(),
        app_version: m.app_version,
        version: Version(0),
        age: 0,
        state: Entries(&[]),
    }
}

/// How many nodes share an IP address.
const PORTS: usize = 50_000;

/// The address of node `i`.
pub fn address(i: NodeIndex) -> SocketAddr {
    let (high, low) = (i / PORTS, i % PORTS);
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1 + high as u8)), 10_000 + low as u16)
}

/// The node to which that address belongs by its index.
fn index(addr: SocketAddr) -> Option<NodeIndex> {
    let IpAddr::V4(ip) = addr.ip() else { return None };
    let [10, 0, 0, host] = ip.octets() else { return None };
    let low = usize::from(addr.port()).checked_sub(10_000).filter(|&low| low < PORTS)?;
    Some(usize::from(host.checked_sub(1)?) * PORTS + low)
}
