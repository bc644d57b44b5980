use alloc::format;
use alloc::string::String;
use alloc::vec;
use core::net::SocketAddr;

use super::*;
use crate::membership::table;
use bruit_base::config::Config;
use bruit_base::id::{Epoch, Incarnation, NodeName, Version};
use bruit_base::outbox::Outbox;
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Now, Wall};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::{Entries, Frame, Frames, Hold, Record, Traits};

fn run(side: usize) -> RunId {
    RunId::new(side as u64 + 1).unwrap()
}

fn to(side: usize) -> Destination {
    let addr = SocketAddr::new([10, 0, 0, side as u8 + 1].into(), 7000);
    Destination { addr, run: Some(run(side)), via: Via::Datagram }
}

fn entry(side: usize) -> table::Entry {
    let name = format!("n{side}");
    let record = Record {
        name: &name,
        run: run(side),
        epoch: Epoch(1),
        incarnation: Incarnation(0),
        addr: to(side).addr,
        protocol: 2,
        traits: Traits::default(),
        app_version: 0,
        version: Version(0),
        age: 0,
        state: Entries(&[]),
    };
    table::entry(&record, NodeName::new(&name).unwrap(), MemberState::Alive, Instant::ZERO)
}

fn message(topic: &str, data: &[u8]) -> LaneItem {
    LaneItem { kind: ItemKind::MESSAGE, id: 0, status: 0, body: Body::new(topic, data).unwrap() }
}

fn answer(data: &[u8]) -> LaneItem {
    LaneItem { kind: ItemKind::REPLY, id: 0, status: 0, body: Body::new("", data).unwrap() }
}

fn all(config: &Config) -> Credit {
    Credit { messages: config.lane_window as u64, answers: config.lane_window as u64 }
}

/// Two members, and the packets between them.
struct Two {
    lanes: [Lanes; 2],
    members: [Members; 2],
    got: [Vec<ArrivedMessage>; 2],
    /// Packets in flight, unordered: (arrival time, receiving side, transport, frames).
    wire: Vec<(Instant, usize, Via, Vec<u8>)>,
    /// When the last bytes of the stream to each side arrive.
    stream: [Instant; 2],
    /// The datagram loss rate, in percent.
    lost: u64,
    room: [Credit; 2],
    fates: Vec<Fate>,
    /// The topics whose pause state a member has queried.
    asked: Vec<String>,
    sent_by: Vec<Via>,
    config: Config,
    rng: Rng,
    now: Instant,
}

impl Two {
    fn new(seed: u64) -> Two {
        let table = |side: usize| {
            let mut members = Members::new(entry(side), (1, 2), 10);
            members.insert(entry(1 - side)).unwrap();
            members
        };
        let config = Config::new();
        Two {
            lanes: [Lanes::default(), Lanes::default()],
            members: [table(0), table(1)],
            got: [vec![], vec![]],
            wire: vec![],
            stream: [Instant::ZERO; 2],
            lost: 0,
            room: [all(&config); 2],
            fates: vec![],
            asked: vec![],
            sent_by: vec![],
            config,
            rng: Rng::new(seed),
            now: Instant::from_nanos(1_000_000_000),
        }
    }

    fn at<T>(&mut self, side: usize, f: impl FnOnce(&mut Lanes, &mut Cx<'_>, &Members) -> T) -> T {
        let mut out = Outbox::new(1400);
        let now = Now { mono: self.now, wall: Wall(0) };
        let cx = &mut Cx { now, rng: &mut self.rng, config: &self.config, out: &mut out };
        let value = f(&mut self.lanes[side], cx, &self.members[side]);
        for packet in out.packets() {
            let (via, frames) = (packet.to.via, packet.frames().to_vec());
            self.sent_by.push(via);
            let delay = Duration::from_micros(100 + self.rng.below(20_000));
            if via == Via::Stream {
                self.stream[1 - side] = (self.now + delay).max(self.stream[1 - side] + Duration::from_nanos(1));
                self.wire.push((self.stream[1 - side], 1 - side, via, frames));
            } else if self.rng.below(100) >= self.lost {
                if self.rng.below(100) < self.lost {
                    self.wire.push((self.now + delay * 3, 1 - side, via, frames.clone()));
                }
                self.wire.push((self.now + delay, 1 - side, via, frames));
            }
        }
        assert!(out.completions.is_empty());
        value
    }

    fn push(&mut self, side: usize, message: LaneItem) -> bool {
        let room = self.room[side];
        self.at(side, |lanes, cx, _| lanes.push(cx, to(1 - side), message, room)).is_ok()
    }

    /// Runs the next event, unless it is later than `until`.
    fn step(&mut self, until: Instant) -> bool {
        let next = self.wire.iter().enumerate().min_by_key(|(_, w)| w.0).map(|(i, w)| (w.0, i));
        let timer = (0..2).filter_map(|side| self.lanes[side].deadline().map(|at| (at, side))).min();
        let at = [next.map(|n| n.0), timer.map(|t| t.0)].into_iter().flatten().min();
        let Some(at) = at.filter(|&at| at <= until) else {
            self.now = self.now.max(until);
            return false;
        };
        self.now = self.now.max(at);
        if let Some((_, i)) = next.filter(|n| n.0 == at) {
            let (_, side, via, frames) = self.wire.swap_remove(i);
            self.hear(side, via, &frames);
        } else if let Some((_, side)) = timer {
            let room = self.room[side];
            self.at(side, |lanes, cx, members| lanes.on_deadline(cx, members, room));
        }
        true
    }

    fn hear(&mut self, side: usize, via: Via, frames: &[u8]) {
        for frame in Frames::parse(frames).unwrap() {
            let (by, room) = (to(1 - side), self.room[side]);
            let mut arrived = core::mem::take(&mut self.got[side]);
            match frame {
                Frame::Item(item) => {
                    let fate = self.at(side, |l, cx, _| l.on_item(cx, run(1 - side), via, item, room, &mut arrived));
                    self.fates.push(fate);
                }
                Frame::ItemAck { lane, series, upto, room } => {
                    self.at(side, |l, cx, _| l.on_ack(cx, by, lane, series, upto, room));
                }
                Frame::Topic { hold: Hold::Free, topic } => {
                    self.at(side, |l, cx, _| l.free(cx, by, topic));
                }
                Frame::Topic { hold: Hold::Ask, topic } => {
                    self.asked.push(topic.into());
                }
                Frame::Ping { seq, .. } => {
                    self.at(side, |_, cx, _| {
                        cx.out.send(Destination { via, ..by }, &Frame::Ack { seq, beat: 0, fingerprint: 0 })
                    });
                }
                Frame::Ack { seq, .. } => {
                    self.at(side, |l, cx, _| l.on_barrier(cx, run(1 - side), Barrier::of_ack(seq).unwrap()));
                }
                other => panic!("{other}"),
            }
            self.got[side] = arrived;
            // Whatever is due immediately is sent in this turn.
            self.at(side, |lanes, cx, members| lanes.on_deadline(cx, members, room));
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.step(until) {}
    }

    /// Breaks the connection, losing everything in flight on it.
    fn sever(&mut self) {
        self.wire.retain(|w| w.2 != Via::Stream);
        for side in 0..2 {
            self.stream[side] = self.now;
            self.at(side, |lanes, cx, _| lanes.on_severed(cx, run(1 - side)));
        }
    }

    fn data(&self, side: usize) -> Vec<String> {
        self.got[side].iter().map(|a| String::from_utf8_lossy(a.body.data()).into_owned()).collect()
    }
}

const LONG: Duration = Duration::from_secs(600);

/// Despite link failures and datagram loss, each message arrives exactly once, intact, and in order within its topic.
#[test]
fn everything_arrives_once_and_in_the_order_of_its_topic() {
    for seed in 0..60 {
        let mut two = Two::new(seed);
        two.lost = [0, 30, 100][seed as usize % 3];
        let mut said: [BTreeMap<String, Vec<usize>>; 2] = Default::default();
        for i in 0..120u64 {
            let side = two.rng.index(2);
            let topic = format!("t{}", two.rng.below(3));
            let size = [0, 10, 300, 5_000, 20_000, 150_000][two.rng.index(6)];
            let mut data = vec![i as u8; size];
            data.extend_from_slice(&i.to_le_bytes());
            if two.push(side, message(&topic, &data)) {
                said[side].entry(topic).or_default().push(i as usize);
            }
            let pause = Duration::from_micros(two.rng.below(8_000));
            two.run(pause);
            if two.rng.chance(1, 20) {
                two.sever();
            }
        }
        two.run(LONG);
        for (side, said) in said.iter().enumerate() {
            let mut heard: BTreeMap<String, Vec<usize>> = BTreeMap::new();
            for ArrivedMessage { body, .. } in &two.got[1 - side] {
                let (fill, number) = body.data().split_at(body.data().len() - 8);
                let i = u64::from_le_bytes(number.try_into().unwrap());
                assert!(fill.iter().all(|&b| b == i as u8));
                heard.entry(body.topic().into()).or_default().push(i as usize);
            }
            assert_eq!(heard, *said, "seed {seed}");
        }
        assert_eq!(two.lanes.each_ref().map(|l| l.deadline()), [None, None], "nothing is left to do");
        assert_eq!(two.lanes[0].waiting(run(1)), 0);
    }
}

/// A member that was partitioned for long is forgotten without knowing it, and continues where it left off.
#[test]
fn nothing_arrives_twice_or_in_pieces_if_one_side_sometimes_forgets_the_other() {
    for seed in 0..200 {
        let mut two = Two::new(seed);
        two.lost = [0, 30, 100][seed as usize % 3];
        for i in 0..60u64 {
            let size = [0, 10, 300, 20_000, 150_000][two.rng.index(5)];
            let mut data = vec![i as u8; size];
            data.extend_from_slice(&i.to_le_bytes());
            let topic = format!("t{}", two.rng.below(3));
            assert!(two.push(0, message(&topic, &data)));
            let pause = Duration::from_micros(two.rng.below(8_000));
            two.run(pause);
            if two.rng.chance(1, 12) {
                two.lanes[1].forget(run(0));
            }
        }
        two.run(LONG);
        let mut heard: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for ArrivedMessage { body, .. } in &two.got[1] {
            let (fill, number) = body.data().split_at(body.data().len() - 8);
            let i = u64::from_le_bytes(number.try_into().unwrap());
            assert!(fill.iter().all(|&b| b == i as u8), "seed {seed}: {i} is broken");
            heard.entry(body.topic().into()).or_default().push(i);
        }
        assert!(heard.values().all(|numbers| numbers.is_sorted_by(|a, b| a < b)), "seed {seed}: {heard:?}");
        assert_eq!(heard.values().flatten().count(), 60, "seed {seed}: nothing is lost");
        assert_eq!(two.lanes[0].waiting(run(1)), 0, "seed {seed}");
    }
}

#[test]
fn a_single_small_message_goes_by_datagram_and_the_next_one_carries_it_along() {
    let mut two = Two::new(1);
    two.lost = 100;
    assert!(two.push(0, message("", b"first")));
    assert_eq!(two.sent_by, [Via::Datagram]);
    assert!(two.push(0, message("", b"second")));
    assert_eq!(two.sent_by, [Via::Datagram, Via::Stream]);
    two.run(Duration::from_millis(90));
    assert_eq!(two.data(1), ["first", "second"], "long before anything is sent again for want of an answer");
}

/// After a network failure, two members often have two links, one in each direction.
#[test]
fn an_acknowledgement_that_was_lost_with_a_link_is_sent_again() {
    let mut two = Two::new(1);
    assert!(two.push(0, message("", &[b'x'; 20_000])));
    while two.got[1].is_empty() || !two.wire.iter().any(|w| w.1 == 0) {
        assert!(two.step(two.now + LONG));
    }
    // The link on which side 1 sends. Side 0 sends on another one.
    two.wire.clear();
    two.at(1, |lanes, cx, _| lanes.on_severed(cx, run(0)));
    two.run(two.config.gossip_interval);
    assert_eq!(two.lanes[0].waiting(run(1)), 0);
    two.at(1, |lanes, cx, _| lanes.on_severed(cx, run(0)));
    assert_eq!(two.lanes[1].deadline(), None, "nothing has come since");
}

#[test]
fn a_small_message_overtakes_a_large_one_of_another_topic_only() {
    let mut two = Two::new(1);
    two.push(0, message("a", &[7; 1 << 20]));
    two.push(0, message("a", b"after the large one"));
    two.push(0, message("b", b"small"));
    two.run(LONG);
    let order: Vec<(&str, usize)> = two.got[1].iter().map(|a| (a.body.topic(), a.body.data().len())).collect();
    assert_eq!(order, [("b", 5), ("a", 1 << 20), ("a", 19)]);
}

#[test]
fn small_messages_behind_a_large_one_fill_the_window() {
    let mut two = Two::new(1);
    two.push(0, message("a", &[7; 1 << 20]));
    (0..2000).for_each(|_| assert!(two.push(0, message("a", &[7; 100]))));
    two.run(Duration::from_millis(500));
    assert_eq!(two.got[1].len(), 2001);
}

#[test]
fn a_full_queue_refuses_and_an_empty_one_takes_anything() {
    let mut two = Two::new(1);
    two.config.send_queue = 100_000;
    assert!(two.push(0, message("", &[0; 300_000])));
    assert!(!two.push(0, message("", &[0; 20_000])));
    assert!(two.push(0, message("another topic", b"x")), "small ones are counted by themselves");
    two.run(LONG);
    assert!(two.push(0, message("", b"x")));
}

#[test]
fn replicas_and_the_application_do_not_fill_each_others_queue() {
    let page = LaneItem { body: Body::read(DATA_TOPIC, &[0; 60_000]), ..message("", b"") };
    // Replicas may exceed the limit by one message.
    let accounts = [(page, 2), (message("", &[0; 60_000]), 1)];
    for order in [[0, 1], [1, 0]] {
        let mut two = Two::new(1);
        two.config.send_queue = 100_000;
        for (item, expected) in order.map(|n| &accounts[n]) {
            assert_eq!((0..5).take_while(|_| two.push(0, item.clone())).count(), *expected);
        }
        two.run(LONG);
        assert_eq!(two.got[1].len(), 3);
        assert!(accounts.iter().all(|(item, _)| two.push(0, item.clone())));
    }
}

#[test]
fn nothing_is_sent_without_room_for_it() {
    let mut two = Two::new(1);
    two.room = [Credit::default(); 2];
    for i in 0..200u32 {
        two.push(0, message("", &[i as u8; 1000]));
    }
    two.run(Duration::from_secs(20));
    let before = two.got[1].len();
    assert!((1..120).contains(&before), "the first room, and then one at a time to ask for more: {before}");
    assert!(!two.fates.contains(&Fate::Refused));
    two.room = [all(&two.config); 2];
    let room = two.room[1];
    two.at(1, |lanes, cx, _| lanes.on_room(cx, room));
    two.run(Duration::from_secs(2));
    assert_eq!(two.got[1].len(), 200, "as soon as it is granted of room");
}

#[test]
fn a_message_that_is_too_large_is_dropped_and_the_next_one_arrives() {
    let mut two = Two::new(1);
    two.push(0, message("", &[0; 100_000]));
    two.push(0, message("", b"next"));
    two.config.max_message = 50_000;
    two.run(LONG);
    assert_eq!(two.got[1].iter().map(|a| a.is_dropped).collect::<Vec<_>>(), [true, false], "its sender may be granted");
    assert_eq!(two.data(1), ["", "next"]);
}

#[test]
fn a_member_that_is_gone_gets_nothing_more() {
    let mut two = Two::new(1);
    two.push(0, message("", b"x"));
    two.lanes[0].fail(run(1));
    assert_eq!((two.lanes[0].deadline(), two.lanes[0].waiting(run(1))), (None, 0));
    // Messages sent after the member returns are not mistaken for earlier ones.
    two.wire.clear();
    two.push(0, message("", b"y"));
    two.run(LONG);
    assert_eq!(two.data(1), ["y"]);
}

/// Seed 600044 of the swarm.
#[test]
fn items_from_before_a_false_death_never_arrive_after_later_ones() {
    let mut two = Two::new(1);
    two.push(0, message("t", &vec![1; SMALL_MAX + 1]));
    let late = core::mem::take(&mut two.wire);
    two.lanes[0].fail(run(1));
    two.push(0, message("t", b"next"));
    two.run(LONG);
    two.wire = late;
    two.run(LONG);
    assert_eq!(two.data(1), ["next"]);
}

/// Seed 703537 of the swarm.
#[test]
fn an_outdated_acknowledgement_changes_nothing() {
    let mut two = Two::new(1);
    for i in 0..3u8 {
        two.push(0, message("", &[b'a' + i]));
        two.run(LONG);
    }
    two.room[1] = Credit::default();
    two.push(0, message("", b"d"));
    two.run(Duration::from_millis(60));
    assert_eq!(two.data(1), ["a", "b", "c", "d"]);
    two.wire.clear();
    for _ in 0..20 {
        let old = Frame::ItemAck { lane: Lane::Small, series: 1, upto: 1, room: 1 << 16 };
        let mut bytes = vec![];
        old.write(&mut bytes);
        two.hear(0, Via::Stream, &bytes);
        two.wire.clear();
        two.run(Duration::from_secs(5));
    }
    two.run(LONG);
    assert_eq!((two.data(1), two.lanes[0].waiting(run(1))), (["a", "b", "c", "d"].map(String::from).to_vec(), 0));
}

/// The receiver has lost all state, including its receive positions.
#[test]
fn a_receiver_that_remembers_nothing_gets_whole_messages() {
    let mut two = Two::new(1);
    two.push(0, message("a", b"small"));
    two.run(LONG);
    two.push(0, message("b", &vec![b'x'; 10 * SMALL_MAX]));
    two.push(0, message("c", &vec![b'y'; 2 * SMALL_MAX]));
    while two.got[1].is_empty() || two.lanes[1].of[&run(0)].inbound[BULK].next < 5 {
        assert!(two.step(Instant::from_nanos(u64::MAX)));
    }
    two.lanes[1] = Lanes::default();
    two.run(LONG);
    assert_eq!(two.data(1), ["small".into(), "x".repeat(10 * SMALL_MAX), "y".repeat(2 * SMALL_MAX)]);
}

#[test]
fn a_member_that_has_forgotten_this_node_gets_a_new_series() {
    let mut two = Two::new(1);
    two.push(0, message("", b"x"));
    two.run(LONG);
    two.lanes[1].forget(run(0));
    two.push(0, message("", b"y"));
    two.run(LONG);
    assert_eq!(two.data(1), ["x", "y"]);
}

#[test]
fn an_answer_does_not_wait_for_unread_messages() {
    let mut two = Two::new(1);
    two.room[1].messages = 0;
    (0..200).for_each(|_| _ = two.push(0, message("", &[0; 1000])));
    two.push(0, message("", &[0; 100_000]));
    two.run(Duration::from_secs(1));
    let before = two.got[1].len();
    two.push(0, answer(b"small"));
    two.push(0, answer(&[1; 200_000]));
    two.run(Duration::from_millis(300));
    let answers = two.got[1][before..].iter().filter(|a| a.kind == ItemKind::REPLY);
    assert_eq!(answers.map(|a| a.body.data().len()).collect::<Vec<_>>(), [5, 200_000]);
}

#[test]
fn a_paused_topic_waits_alone_and_is_asked_about_until_it_is_free() {
    let mut two = Two::new(1);
    two.config.send_queue = 100_000;
    two.push(0, message("a", b"1"));
    two.run(LONG);
    two.at(0, |lanes, cx, _| lanes.hold(cx, run(1), "a"));
    let taken = (0..50).take_while(|_| two.push(0, message("a", &[2; 10_000]))).count();
    assert!((5..12).contains(&taken), "{taken}");
    for i in 0..50u8 {
        assert!(two.push(0, message("b", &[i; 5_000])));
        two.run(Duration::from_millis(100));
    }
    assert_eq!(two.got[1].iter().filter(|a| a.body.topic() == "b").count(), 50);
    two.run(Duration::from_secs(60));
    assert_eq!(two.got[1].iter().filter(|a| a.body.topic() == "a").count(), 1);
    assert!(two.asked.len() > 1 && two.asked.iter().all(|topic| topic == "a"), "{:?}", two.asked);
    let has_credit = two.at(0, |lanes, cx, _| lanes.free(cx, to(1), "a"));
    assert!(has_credit, "who was refused may go on");
    two.run(LONG);
    assert_eq!(two.got[1].iter().filter(|a| a.body.topic() == "a").count(), 1 + taken);
    assert_eq!(two.lanes[0].deadline(), None, "there is nothing left to ask");
}
