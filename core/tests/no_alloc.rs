//! A node in a quiet cluster allocates no memory, packet after packet. A busy node frees what it has allocated.

use std::net::SocketAddr;
use std::sync::Arc;

use bruit_core::config::{Config, Detector};
use bruit_core::engine::{Engine, Identity, Inbound, Input};
use bruit_core::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_core::outbox::{Outbox, Via};
use bruit_core::time::{Instant, Now, Wall};
use bruit_core::view::{EventKind, Member, MemberState, Ring, View};
use bruit_core::wire::encryption::{Envelope, HEADER, Limits, Sessions};
use bruit_core::wire::frame::{Beats, Frame, Frames};

use crate::allocator::{CALLS, HELD};
use crate::stage::{Stage, addr, ms, name, record, run};

const PEERS: u64 = 20;

/// A node with its envelope and its peers with theirs, and every buffer that a driver would keep.
struct Node {
    engine: Engine,
    envelope: Envelope,
    sessions: Sessions,
    peers: Vec<Envelope>,
    out: Outbox,
    packet: Vec<u8>,
    asked: Vec<(u64, u64)>,
    now: Instant,
}

fn envelope(i: u64) -> Envelope {
    let limits = Limits { max_sessions: 4096, derive_rate: 1000 };
    Envelope::new("label", &[[9; 32]], run(i), [i as u8; 32], limits)
}

impl Node {
    fn among_peers(config: Config) -> Node {
        let now = Instant::from_nanos(1_000_000_000_000);
        let me = Identity { name: NodeName::new("me").unwrap(), epoch: Epoch(1), run: run(0), address: addr(0) };
        let envelope_of_us = envelope(0);
        let mut node = Node {
            engine: Engine::new(Arc::new(config), me, Now { mono: now, wall: Wall(1) }, [1; 32]),
            sessions: envelope_of_us.sessions(),
            envelope: envelope_of_us,
            peers: (1..=PEERS).map(envelope).collect(),
            out: Outbox::new(1400),
            packet: Vec::with_capacity(2048),
            asked: Vec::with_capacity(64),
            now,
        };
        let mut out = Outbox::new(1400);
        node.engine.start(node.now(), &mut out);
        for i in 1..=PEERS {
            // Listed members need not answer a challenge.
            node.sessions.set_member(now, run(i), true);
            node.hear(i, &[Frame::Record(record(i, &name(i)))]);
        }
        node
    }

    fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(1) }
    }

    /// Peer `i` seals the frames. The node opens the packet, handles it and seals its answers.
    fn hear(&mut self, i: u64, frames: &[Frame<'_>]) {
        self.packet.clear();
        self.packet.resize(HEADER, 0);
        frames.iter().for_each(|frame| frame.write(&mut self.packet));
        self.peers[i as usize - 1].seal(Some(run(0)), &mut self.packet);
        let now = self.now();
        let opened =
            self.envelope.open(&mut self.sessions, self.now, addr(i), &mut self.packet).expect("ours, and new");
        let from: SocketAddr = addr(i);
        let packet = Inbound { from, run: opened.from, stranger: false, via: Via::Datagram, frames: opened.frames };
        self.out.clear();
        self.engine.handle(now, Input::Packet(packet), &mut self.out);
        self.send();
    }

    fn tick(&mut self) {
        let now = self.now();
        self.out.clear();
        self.engine.handle(now, Input::Tick, &mut self.out);
        self.send();
    }

    /// Notes the pings and seals all packets.
    fn send(&mut self) {
        for packet in self.out.packets() {
            for frame in Frames::parse(packet.frames()).expect("well formed") {
                if let (Frame::Ping { seq, .. }, Some(to)) = (frame, packet.to.run) {
                    self.asked.push((to.get() - 0x1000, seq));
                }
            }
            self.envelope.seal(packet.to.run, &mut packet.buf);
        }
    }

    /// A period in a quiet cluster: the node's ping and its answer, the ping of a peer, and news that is not new.
    fn period(&mut self, turn: u64) {
        let end = self.now + ms(1_000);
        while let Some(at) = self.engine.deadline(self.now).filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.tick();
            while let Some((i, seq)) = self.asked.pop() {
                self.hear(i, &[Frame::Ack { seq, beat: 0, fingerprint: 0 }]);
            }
        }
        self.now = end;
        let (i, about) = (1 + turn % PEERS, 1 + turn * 7 % PEERS);
        let (own, accusers) = (["p1", "p2", "p3"][turn as usize % 3], Default::default());
        self.hear(
            i,
            &[
                Frame::Ping { seq: turn, beat: 0, fingerprint: 0 },
                Frame::Alive { run: run(about), incarnation: Incarnation(0) },
                Frame::Record(record(1 + turn % 3, own)),
                Frame::Dead { run: RunId::new(77).expect("nobody"), incarnation: Incarnation(0), age: 1 },
                Frame::Suspect { run: run(PEERS), incarnation: Incarnation(0), accusers },
            ],
        );
    }
}

#[test]
fn a_quiet_cluster_costs_no_allocation() {
    let mut node = Node::among_peers(Config::new());
    // The member refutes, so what the peers say about it in each period is old.
    node.hear(PEERS, &[Frame::Alive { run: run(PEERS), incarnation: Incarnation(1) }]);
    (0..120).for_each(|turn| node.period(turn));
    let (calls, acks) = (CALLS.get(), node.engine.counters().acks);
    for turn in 120..420 {
        node.period(turn);
    }
    assert_eq!(CALLS.get() - calls, 0, "allocations in 300 periods");
    assert!(node.engine.counters().acks >= acks + 250);
    let view = node.engine.view(node.now());
    assert!(view.members.iter().all(|m| m.state == MemberState::Alive));
}

/// In each second one peer sends the heartbeats of all peers, and the node sends its own to some of them.
#[test]
fn heartbeats_cost_no_allocation_once_windows_are_full() {
    let mut config = Config::new();
    (config.detector, config.phi_window) = (Detector::Phi, 32);
    let mut node = Node::among_peers(config);
    let mut beats = Vec::with_capacity(1_024);
    let mut second = |node: &mut Node, turn: u64| {
        let end = node.now + ms(1_000);
        while let Some(at) = node.engine.deadline(node.now).filter(|at| *at <= end) {
            node.now = node.now.max(at);
            node.tick();
            node.asked.clear();
        }
        node.now = end;
        beats.clear();
        (1..=PEERS).for_each(|i| Beats::push(&mut beats, run(i), 1 + turn));
        node.hear(1 + turn % PEERS, &[Frame::Heartbeats { idle: 0, fingerprint: 0, beats: Beats(&beats) }]);
    };
    (0..120).for_each(|turn| second(&mut node, turn));
    let calls = CALLS.get();
    (120..420).for_each(|turn| second(&mut node, turn));
    assert_eq!(CALLS.get() - calls, 0, "allocations in 300 periods");
    assert_eq!(node.engine.counters().suspicions, 0);
    assert!(node.engine.phi(node.now(), "p7").is_some());
}

#[test]
fn looking_up_the_owner_of_a_key_allocates_nothing() {
    let mut stage = Stage::among(100, Config::new());
    let now = stage.now();
    let quiet = stage.engine.view(now);
    let mut members: Vec<Arc<Member>> = quiet.members.to_vec();
    let mut change = |at: usize, state| members[at] = Arc::new(Member { state, ..Member::clone(&members[at]) });
    change(10, MemberState::Suspect);
    change(20, MemberState::Dead);
    let doubtful = View { members: members.into(), ..View::clone(&quiet) };
    for view in [&*quiet, &doubtful] {
        let ring = Ring::new(view, &[""; 0]).unwrap();
        let (mut owners, calls) = ([0; 3], CALLS.get());
        for key in 0..1_000u32 {
            assert_eq!(ring.rank(&key.to_le_bytes(), &mut owners), 3);
            let owner = ring.owner(&key.to_le_bytes()).unwrap();
            assert!(Arc::ptr_eq(owner, &ring.members()[owners[0]]));
        }
        assert_eq!(CALLS.get() - calls, 0);
    }
}

/// How many bytes this thread holds more after `act` than before.
fn growth(act: impl FnOnce()) -> i64 {
    let before = HELD.get();
    act();
    HELD.get() - before
}

/// So ten thousand nodes that all list each other need 12 GiB.
#[test]
fn a_member_of_a_full_table_takes_125_bytes() {
    const N: u64 = 10_000;
    let names: Vec<String> = (0..=N).map(name).collect();
    let mut stage = Stage::new(Config::new());
    let grown = growth(|| {
        let records = (1..=N).map(|i| record(i, &names[i as usize]));
        assert_eq!(stage.call(|engine, now, _| engine.acquaint(now, records)), N as usize);
    });
    println!("{grown} bytes for {N} members");
    assert!(grown <= 125 * N as i64, "{grown} bytes for {N} members");

    // Activity takes no further memory: probes, a death, and the news about it.
    let grown = growth(|| {
        stage.answering(ms(30_000), |i, _| i != 7);
        stage.hear(3, &[Frame::Dead { run: run(7), incarnation: Incarnation(0), age: 0 }]);
        stage.answering(ms(30_000), |i, _| i != 7);
        assert_eq!(stage.told(EventKind::Dead, 7), 1);
        (stage.sent, stage.events) = Default::default();
    });
    assert_eq!(stage.engine.live(), N as usize);
    assert!(grown < 64 * 1024, "{grown} bytes more");
}

#[test]
fn members_in_a_view_are_copied_once_and_shared_by_all_views() {
    const N: i64 = 1_000;
    let mut stage = Stage::new(Config::new());
    let meet = |stage: &mut Stage, who: std::ops::Range<u64>| {
        for i in who {
            stage.hear(i, &[Frame::Record(record(i, &name(i)))]);
            assert_eq!(stage.told(EventKind::Join, i), 1);
            stage.events.clear();
        }
        stage.answering(ms(60_000), |_, _| true);
        (stage.sent, stage.events) = Default::default();
    };
    let unseen = growth(|| meet(&mut stage, 1..1 + N as u64));
    assert!(unseen < 220 * N, "{unseen} bytes for {N} members that nobody looked at");
    let (mut first, mut second) = (None, None);
    let seen = growth(|| first = Some(stage.engine.view(stage.now())));
    assert!(seen > 120 * N, "{seen} bytes for pictures of {N}");
    stage.hear(1, &[Frame::Alive { run: run(1), incarnation: Incarnation(1) }]);
    let again = growth(|| second = Some(stage.engine.view(stage.now())));
    assert!(again < 48 * N, "{again} bytes for a second view in which one member differs");
    let (first, second) = (first.unwrap(), second.unwrap());
    let same = first.members.iter().zip(second.members.iter()).filter(|(a, b)| Arc::ptr_eq(a, b)).count();
    assert_eq!(same as i64, N);
}

#[test]
fn endless_changes_of_metadata_take_no_memory_in_a_node_that_is_alone() {
    let mut stage = Stage::new(Config::new());
    let mut change = |times: u32| {
        for i in 0..times {
            let value = [b'0' + (i % 10) as u8];
            stage.call(|e, now, out| e.set_meta(now, &[("k", Some(&value))], out)).unwrap();
        }
    };
    change(1_000);
    let grown = growth(|| change(50_000));
    assert!(grown < 16 * 1024, "{grown} bytes after 50,000 changes");
}

#[test]
fn a_member_that_joins_and_leaves_endlessly_takes_no_memory() {
    let mut stage = Stage::among(10, Config::new());
    let mut flap = |from: u64, to: u64| {
        for incarnation in from..to {
            let accuser = run(3).get().to_le_bytes();
            let accusers = bruit_core::wire::frame::Runs(&accuser);
            stage.hear(1, &[Frame::Suspect { run: run(2), incarnation: Incarnation(incarnation), accusers }]);
            stage.hear(2, &[Frame::Alive { run: run(2), incarnation: Incarnation(incarnation + 1) }]);
            stage.sent.clear();
            stage.events.clear();
        }
    };
    flap(0, 1_000);
    let grown = growth(|| flap(1_000, 20_000));
    assert!(grown < 64 * 1024, "{grown} bytes after 19,000 suspicions");
}
