//! Large broadcasts in the simulated world: they travel in parts, and every application gets the whole, once.

use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::message::{Body, Delivery, Manner, ToAll, Verdict};
use bruit_proto::outbox::Completion;
use bruit_proto::time::Duration;
use bruit_proto::view::{Event, EventKind};
use bruit_proto::wire::cursor::Writer;
use bruit_proto::wire::fragments::{Fragment, Part};
use bruit_proto::wire::frame::{Frame, Gossip, Way};
use bruit_sim::{Judges, Loss, Network, World};

const MIB: usize = 1 << 20;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Each place has another byte, so that no part can be mistaken for another one.
fn data(len: usize, salt: u8) -> Vec<u8> {
    (0..len).map(|i| (i ^ i >> 8 ^ i >> 16) as u8 ^ salt).collect()
}

fn config() -> Config {
    let mut config = Config::new();
    config.max_broadcast = 4 * MIB;
    config
}

fn formed(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes: Vec<usize> = (0..n).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    (world, nodes)
}

/// The sequences that `i` got, in their order. Those of large broadcasts count only if their data is right.
fn heard(world: &World, i: usize) -> Vec<u64> {
    let seq = |message: &Delivery| match message.manner {
        Manner::Broadcast { seq } => seq,
        _ => panic!("{message:?}"),
    };
    let is_right = |body: &Body| body.len() < 1000 || body.data() == data(body.data().len(), body.data()[0]);
    world.messages(i).iter().filter(|(_, message)| is_right(&message.body)).map(|(_, message)| seq(message)).collect()
}

fn gaps(world: &World, i: usize) -> Vec<&Event> {
    world.events(i).iter().map(|(_, event)| event).filter(|event| event.kind == EventKind::Gap).collect()
}

/// No bound is exceeded, and nothing is left of incomplete broadcasts.
fn check_loads(world: &World, nodes: &[usize]) {
    for load in nodes.iter().flat_map(|&i| world.engine(i).loads()) {
        assert!(load.len <= load.max && (load.len == 0 || !load.name.contains("incomplete")), "{load:?}");
    }
}

/// The parts of a broadcast of 4 MiB keep a line of 100 Mbit/s busy for more than a second. Small broadcasts pass between
/// them.
#[test]
#[ignore = "slow"]
fn small_broadcasts_do_not_wait_for_a_large_one() {
    let (mut world, nodes) = formed(1, 8, &config());
    world.set_network(Network { bandwidth: Some(12_500_000), queue: 64 * MIB, ..world.network() }).unwrap();
    world.broadcast(nodes[0], "news", b"first").unwrap();
    world.run_for(secs(2));
    let began = world.now().mono;
    let large = world.broadcast(nodes[0], "news", &data(4 * MIB - 4, 1)).unwrap();
    let mut small = Vec::new();
    for _ in 0..40 {
        for &i in &nodes[..2] {
            let at = world.now().mono;
            small.push((world.run_id(i), world.broadcast(i, "news", b"small").unwrap(), at));
        }
        world.run_for(ms(20));
    }
    world.run_for(secs(10));
    let mut slowest = Duration::ZERO;
    for &i in &nodes[2..] {
        for &(run, seq, sent) in &small {
            let is_it = |m: &Delivery| (m.run, m.manner) == (run, Manner::Broadcast { seq });
            let at: Vec<_> = world.messages(i).iter().filter(|(_, m)| is_it(m)).map(|(at, _)| *at).collect();
            assert_eq!(at.len(), 1, "{i}, {seq}");
            slowest = slowest.max(at[0].since(sent));
        }
        let (at, whole) = world.messages(i).iter().find(|(_, m)| m.body.len() > MIB).expect("the large one is there");
        assert_eq!(whole.manner, Manner::Broadcast { seq: large });
        assert!(whole.body.data() == data(4 * MIB - 4, 1) && whole.body.topic() == "news");
        assert!(at.since(began) > ms(335), "the line has no room for more");
    }
    assert!(slowest < ms(150), "{slowest:?}");
    check_loads(&world, &nodes);
}

#[test]
#[ignore = "slow"]
fn every_member_gets_it_once_although_much_is_lost_and_reordered() {
    for (seed, style) in (0..2).flat_map(|seed| [(seed, "tree"), (seed, "rumor")]) {
        let mut config = config();
        config.set("broadcast", style).unwrap();
        let (mut world, nodes) = formed(seed, 9, &config);
        let network = Network { loss: Loss::Iid(0.1), reorder: 0.2, duplicate: 0.1, ..world.network() };
        world.set_network(network).unwrap();
        let sizes = [512 << 10, (512 << 10) + 1, 2 * MIB + 7];
        let mut said = Vec::new();
        for (n, &len) in sizes.iter().enumerate() {
            for &i in &nodes[..2] {
                let send = |w: &mut World| w.broadcast(i, "", &data(len, n as u8));
                let mut seq = send(&mut world);
                while let Err(error) = seq {
                    assert_eq!(error.code, Code::Busy);
                    world.run_for(ms(50));
                    seq = send(&mut world);
                }
                said.push((i, seq.unwrap()));
            }
            // Neighbours come and go meanwhile.
            world.run_for(ms(30));
            let gone = world.engine(nodes[0]).neighbours().first().copied();
            let gone = nodes.iter().copied().find(|&i| Some(world.run_id(i)) == gone);
            gone.into_iter().for_each(|gone| world.cut(nodes[0], gone));
            world.run_for(ms(300));
            world.heal();
        }
        world.run_for(secs(120));
        for &i in &nodes {
            let mut heard = heard(&world, i);
            let mut others: Vec<u64> = said.iter().filter(|(from, _)| *from != i).map(|&(_, seq)| seq).collect();
            heard.sort_unstable();
            others.sort_unstable();
            assert_eq!(heard, others, "seed {seed}, {style}, {}", world.name(i));
            assert!(gaps(&world, i).is_empty(), "seed {seed}, {style}");
        }
        check_loads(&world, &nodes);
    }
}

#[test]
#[ignore = "slow"]
fn members_that_list_only_their_neighbours_get_it_as_well() {
    for style in ["tree", "rumor"] {
        let mut config = config();
        config.set("membership", "partial").unwrap();
        config.set("broadcast", style).unwrap();
        config.add_seed("10.0.0.1:10000").unwrap();
        let mut world = World::new(13);
        let nodes: Vec<usize> = (0..40).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
        world.run_for(secs(60));
        let seq = world.broadcast(nodes[7], "", &data(MIB, 1)).unwrap();
        world.run_for(secs(60));
        for &i in nodes.iter().filter(|&&i| i != nodes[7]) {
            assert_eq!((heard(&world, i), gaps(&world, i).len()), (vec![seq], 0), "{style}, {}", world.name(i));
        }
        check_loads(&world, &nodes);
    }
}

/// Together they have much more than a window, so no member can repair all of them.
#[test]
#[ignore = "slow"]
fn all_members_may_send_large_broadcasts_at_the_same_time() {
    let (mut world, nodes) = formed(12, 10, &config());
    world.set_network(Network { bandwidth: Some(12_500_000), queue: 64 * MIB, ..world.network() }).unwrap();
    for &i in &nodes {
        world.broadcast(i, "", &data(4 * MIB, 1)).unwrap();
    }
    world.run_for(secs(120));
    for &i in &nodes {
        assert_eq!((heard(&world, i).len(), gaps(&world, i).len()), (nodes.len() - 1, 0), "{}", world.name(i));
    }
    check_loads(&world, &nodes);
}

#[test]
#[ignore = "slow"]
fn order_holds_between_large_and_small_broadcasts() {
    for seed in 0..5 {
        let (mut world, nodes) = formed(seed, 6, &config());
        let ordered = ToAll { ordered: true, loopback: true };
        let mut said = Vec::new();
        for round in 0..3 {
            said.push(world.say(nodes[0], "news", b"before", ordered).unwrap());
            said.push(world.say(nodes[0], "news", &data(MIB, round), ordered).unwrap());
            said.push(world.say(nodes[0], "news", b"after", ordered).unwrap());
            world.run_for(ms(5));
            world.part(&nodes[..4], &nodes[4..]);
            world.run_for(ms(100));
            world.heal();
            world.run_for(secs(20));
        }
        for &i in &nodes {
            assert_eq!(heard(&world, i), said, "seed {seed}, {}", world.name(i));
        }
        check_loads(&world, &nodes);
    }
}

/// The application validates the whole. If it rejects it, no other member can put the parts together.
#[test]
#[ignore = "slow"]
fn the_whole_is_validated_once() {
    let verdict = |question: &Delivery| {
        assert!(question.body.data() == data(question.body.data().len(), question.body.data()[0]));
        Some((if question.body.data()[0] == 1 { Verdict::Reject } else { Verdict::Accept }, ms(100)))
    };
    for topic in ["judged", "*"] {
        let mut world = World::new(5);
        world.judges = Some(Judges { topics: [topic.to_string()].into(), verdict });
        let nodes: Vec<usize> = (0..12).map(|i| world.add(&format!("n{i}"), config())).collect();
        world.acquaint(&nodes);
        world.run_for(secs(1));
        let seq = world.broadcast(nodes[0], "judged", &data(2 * MIB, 0)).unwrap();
        world.run_for(secs(20));
        assert!(nodes[1..].iter().all(|&i| heard(&world, i) == [seq]));
        let validations = |world: &World| -> Vec<u64> {
            nodes[1..].iter().map(|&i| world.engine(i).counters().validations).collect()
        };
        assert_eq!(validations(&world), [1; 11]);
        world.broadcast(nodes[0], "judged", &data(2 * MIB, 1)).unwrap();
        world.run_for(secs(60));
        assert!(nodes[1..].iter().all(|&i| heard(&world, i) == [seq]), "nobody gets a rejected one");
        // Only the sender gives its announcement to others: to its neighbours, and to members that ask for it.
        assert!(validations(&world).iter().all(|&n| n <= 2));
    }
}

#[test]
fn members_without_room_pass_it_on_and_report_it() {
    let (mut world, large) = (World::new(6), config());
    let mut small = Config::new();
    small.set("resources", "low").unwrap();
    let nodes: Vec<usize> =
        (0..12).map(|i| world.add(&format!("n{i}"), if i % 3 == 1 { small.clone() } else { large.clone() })).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    let how = ToAll { ordered: true, loopback: false };
    let seq = world.say(nodes[0], "news", &data(MIB, 3), how).unwrap();
    let next = world.say(nodes[0], "news", b"next", how).unwrap();
    world.run_for(secs(30));
    for (n, &i) in nodes.iter().enumerate().skip(1) {
        let expected = if n % 3 == 1 { vec![next] } else { vec![seq, next] };
        assert_eq!(heard(&world, i), expected, "n{n}");
        // A member without the room for it reports that once.
        let gaps: Vec<(u64, u64)> = gaps(&world, i).iter().map(|gap| (gap.id, gap.count)).collect();
        assert_eq!(gaps, if n % 3 == 1 { vec![(seq, 1)] } else { vec![] }, "n{n}");
    }
    check_loads(&world, &nodes);
}

/// The members behind a partition miss some of the parts, and nobody keeps those until it heals.
#[test]
#[ignore = "slow"]
fn a_loss_is_reported_once_and_releases_what_follows() {
    let mut config = config();
    (config.broadcast_keep, config.probe_interval) = (secs(3), ms(500));
    let (mut world, nodes) = formed(7, 5, &config);
    world.set_network(Network { bandwidth: Some(4_000_000), queue: 64 * MIB, ..world.network() }).unwrap();
    let how = ToAll { ordered: true, loopback: false };
    let first = world.say(nodes[0], "news", b"first", how).unwrap();
    world.run_for(secs(2));
    let seq = world.say(nodes[0], "news", &data(2 * MIB, 0), how).unwrap();
    world.run_for(ms(300));
    world.part(&nodes[..4], &nodes[4..]);
    world.run_for(secs(20));
    assert!(nodes[1..4].iter().all(|&i| heard(&world, i) == [first, seq]));
    world.heal();
    world.run_for(secs(5));
    let last = world.say(nodes[0], "news", b"last", how).unwrap();
    world.run_for(secs(60));
    assert_eq!(heard(&world, nodes[4]), [first, last]);
    let gaps: Vec<(u64, u64)> = gaps(&world, nodes[4]).iter().map(|gap| (gap.id, gap.count)).collect();
    assert_eq!(gaps, [(seq, 1)]);
    let gap = world.events(nodes[4]).iter().find(|(_, event)| event.kind == EventKind::Gap).unwrap();
    assert!(gap.0 <= world.messages(nodes[4]).last().unwrap().0, "first the gap, and then what follows");
    check_loads(&world, &nodes);
}

/// A member that dies takes the unsent parts with it. Members that join or restart meanwhile miss nothing that is for
/// them.
#[test]
#[ignore = "slow"]
fn members_may_die_join_and_restart_in_between() {
    let mut config = config();
    config.broadcast_keep = secs(20);
    config.add_seed("10.0.0.1:10002").unwrap();
    let (mut world, nodes) = formed(8, 6, &config);
    world.set_network(Network { bandwidth: Some(12_500_000), queue: 64 * MIB, ..world.network() }).unwrap();
    let dying = world.broadcast(nodes[0], "", &data(4 * MIB, 0)).unwrap();
    let whole = world.broadcast(nodes[1], "", &data(2 * MIB, 1)).unwrap();
    world.run_for(ms(150));
    let late = world.add("late", config.clone());
    world.kill(nodes[0]);
    world.kill(nodes[5]);
    world.run_for(ms(50));
    world.restart(nodes[5], None);
    world.run_for(secs(60));
    for &i in &nodes[2..5] {
        assert_eq!(heard(&world, i), [whole], "{}", world.name(i));
        let gaps: Vec<(u64, u64)> = gaps(&world, i).iter().map(|gap| (gap.id, gap.count)).collect();
        assert_eq!(gaps, [(dying, 1)], "{}", world.name(i));
    }
    let after = world.broadcast(nodes[1], "", &data(MIB, 2)).unwrap();
    world.run_for(secs(10));
    for i in [late, nodes[5]] {
        assert_eq!(heard(&world, i).last(), Some(&after), "{}", world.name(i));
        assert!(gaps(&world, i).is_empty(), "{}: {:?}, {:?}", world.name(i), gaps(&world, i), heard(&world, i));
    }
    check_loads(&world, &[&nodes[1..], &[late]].concat());
}

#[test]
#[ignore = "slow"]
fn the_next_large_broadcast_waits_until_the_first_is_sent() {
    let (mut world, nodes) = formed(9, 4, &config());
    let refused = world.broadcast(nodes[0], "", &data(4 * MIB + 1, 0)).unwrap_err();
    assert_eq!(refused.code, Code::TooBig);
    world.broadcast(nodes[0], "", &data(4 * MIB, 0)).unwrap();
    assert_eq!(world.broadcast(nodes[0], "", &data(MIB, 1)).unwrap_err().code, Code::Busy);
    world.broadcast(nodes[0], "", b"small").expect("small ones never wait for that");
    let is_writable =
        |world: &World| world.completions(nodes[0]).iter().any(|c| matches!(c, Completion::Writable { .. }));
    assert!(!is_writable(&world));
    world.run_until(secs(10), |world| is_writable(world)).expect("it may go on");
    world.broadcast(nodes[0], "", &data(MIB, 1)).unwrap();
    // A node that leaves first sends what it has accepted.
    world.call(nodes[0], |engine, now, out| engine.leave(now, secs(10), out)).unwrap();
    world.run_for(secs(20));
    assert!(nodes[1..].iter().all(|&i| heard(&world, i).len() == 3));
    let mut narrow = config();
    narrow.broadcast_window = MIB;
    let small = world.add("small", narrow);
    let refused = world.broadcast(small, "", &data(600 << 10, 0)).unwrap_err();
    assert!(refused.code == Code::TooBig && refused.text.contains("broadcast_window"), "{refused}");
}

#[test]
#[ignore = "slow"]
fn late_listeners_get_large_broadcasts_too() {
    let (mut world, nodes) = formed(10, 3, &config());
    let seq = world.broadcast(nodes[0], "news", &data(2 * MIB, 0)).unwrap();
    world.broadcast(nodes[1], "other", &data(MIB, 1)).unwrap();
    let small = world.broadcast(nodes[0], "news", b"small").unwrap();
    world.run_for(secs(5));
    for &i in &nodes {
        let kept = world.call(i, |engine, now, _| engine.kept(now, "news"));
        assert!(kept.len() == 2 && kept[0].body.data() == data(2 * MIB, 0), "{kept:?}");
    }
    let mut joining = config();
    joining.add_seed(&world.engine(nodes[2]).address().to_string()).unwrap();
    let late = world.add("late", joining);
    let listener = bruit_proto::message::Listener::new(std::num::NonZeroU64::MIN);
    world.call(late, |engine, now, out| engine.add_late_listener(now, listener, "news", out));
    world.run_for(secs(20));
    assert_eq!(heard(&world, late), [seq, small, 0], "both, and the end of the history");
}

/// A late listener whose node joins between two parts gets the whole, although the announcement was sent before.
#[test]
#[ignore = "slow"]
fn a_late_listener_gets_a_broadcast_that_is_on_its_way_when_it_joins() {
    for seed in 0..4 {
        let mut config = config();
        config.add_seed("10.0.0.1:10002").unwrap();
        let (mut world, nodes) = formed(seed, 5, &config);
        world.set_network(Network { bandwidth: Some(4_000_000), queue: 64 * MIB, ..world.network() }).unwrap();
        let seq = world.broadcast(nodes[0], "news", &data(3 * MIB, 0)).unwrap();
        world.run_for(ms(300 + 400 * seed));
        assert!(nodes[1..].iter().all(|&i| heard(&world, i).is_empty()), "seed {seed}: it is on its way");
        let late = world.add("late", config);
        let listener = bruit_proto::message::Listener::new(std::num::NonZeroU64::MIN);
        world.call(late, |engine, now, out| engine.add_late_listener(now, listener, "news", out));
        world.run_for(secs(60));
        assert_eq!(heard(&world, late), [seq, 0], "seed {seed}");
        assert!(gaps(&world, late).is_empty(), "seed {seed}");
    }
}

/// Neither parts that belong to nothing, nor announcements without parts, nor impossible pieces fill the memory of a member
/// or stop the broadcasts of others.
#[test]
#[ignore = "slow"]
fn forged_pieces_are_bounded() {
    let (mut world, nodes) = formed(11, 3, &config());
    world.broadcast(nodes[0], "", b"first").unwrap();
    world.broadcast(nodes[2], "", b"first").unwrap();
    world.run_for(secs(2));
    let origin = world.run_id(nodes[2]);
    let forged = |seq: u64, piece: Option<Fragment<'_>>| {
        let (mut data, mut bytes) = (vec![9; usize::from(piece.is_none())], Vec::new());
        piece.into_iter().for_each(|piece| piece.write(&mut Writer(&mut data)));
        let (topic, data) = ("bruit/large", &data[..]);
        let way = Way::default();
        let gossip = Gossip { origin, seq, hops: 1, age: 0, way, topic, data, after: 0, terms: &[], by: None };
        Frame::Gossip(gossip).write(&mut bytes);
        bytes
    };
    let bytes = &[7; 32 << 10][..];
    for seq in 2..2000 {
        let part =
            |of: u64, at: usize| Some(Fragment::Part(Part { of, len: 4 * MIB, at: at % 127 * bytes.len(), bytes }));
        let piece = match seq % 5 {
            0 => None,
            1 => Some(Fragment::Announcement { len: 4 * MIB, topic: "news" }),
            2 => part(seq - 1, 1),
            3 => part(seq + 1, 1),
            _ => part(100_000 + seq / 1000, seq as usize),
        };
        // The last kind belongs to announcements that never come.
        let seq = if seq % 5 == 4 { 200_000 + seq } else { seq };
        world.inject(nodes[2], nodes[1], &forged(seq, piece));
        let loads = world.engine(nodes[1]).loads();
        assert!(loads.iter().all(|load| load.len <= load.max), "{seq}: {loads:?}");
    }
    assert!(world.engine(nodes[1]).counters().broadcasts_refused > 500);
    world.take_messages(nodes[1]);
    let seq = world.broadcast(nodes[0], "", &data(4 * MIB, 1)).unwrap();
    world.run_for(secs(20));
    assert_eq!(heard(&world, nodes[1]), [seq]);
}
