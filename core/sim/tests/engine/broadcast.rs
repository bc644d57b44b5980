//! Broadcasts in the simulated world.

use std::collections::{BTreeMap, BTreeSet};

use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::id::RunId;
use bruit_proto::message::{Delivery, Manner, ToAll, Verdict};
use bruit_proto::outbox::Completion;
use bruit_proto::time::Duration;
use bruit_proto::view::EventKind;
use bruit_proto::wire::frame::{Frame, Ihave};
use bruit_sim::{Delay, Judges, Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn formed(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes: Vec<usize> = (0..n).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    (world, nodes)
}

/// How often `i` delivered each broadcast.
fn heard(world: &World, i: usize) -> BTreeMap<(RunId, u64), usize> {
    let mut heard = BTreeMap::new();
    for (_, message) in world.messages(i) {
        let Manner::Broadcast { seq } = message.manner else { continue };
        *heard.entry((message.run, seq)).or_default() += 1;
    }
    heard
}

/// Each of `nodes` has delivered each broadcast in `said` once, except its own, and no others.
fn check(world: &World, nodes: &[usize], said: &BTreeSet<(RunId, u64)>) {
    for &i in nodes {
        let heard = heard(world, i);
        assert!(heard.values().all(|&n| n == 1), "{} was told twice", world.name(i));
        let others = said.iter().filter(|(run, _)| *run != world.run_id(i)).copied();
        let missing: Vec<(RunId, u64)> = others.filter(|id| !heard.contains_key(id)).collect();
        assert!(missing.is_empty(), "{} misses {} of {}: {missing:?}", world.name(i), missing.len(), said.len());
        assert!(heard.keys().all(|id| said.contains(id)));
    }
}

fn say(world: &mut World, i: usize, said: &mut BTreeSet<(RunId, u64)>) {
    let seq = world.broadcast(i, "news", format!("by {i}").as_bytes()).expect("it may");
    said.insert((world.run_id(i), seq));
}

fn sum(world: &World, nodes: &[usize], count: impl Fn(&bruit_proto::engine::Counters) -> u64) -> u64 {
    nodes.iter().map(|&i| count(&world.engine(i).counters())).sum()
}

/// Links are symmetric, no node is its own neighbour, and nearly all nodes have as many neighbours as allowed.
fn check_overlay(world: &World, nodes: &[usize], active: usize) {
    let by_run: BTreeMap<RunId, usize> = nodes.iter().map(|&i| (world.run_id(i), i)).collect();
    let mut missing = 0;
    for &i in nodes {
        let neighbours = world.engine(i).neighbours();
        assert!(neighbours.len() <= active && !neighbours.contains(&world.run_id(i)));
        for run in neighbours {
            let other = by_run.get(run).expect("a live member");
            assert!(world.engine(*other).neighbours().contains(&world.run_id(i)), "{i} and {other}");
        }
        missing += active.min(nodes.len() - 1) - neighbours.len();
    }
    assert!(missing <= 2 + nodes.len() / 50, "{missing} links are missing");
}

#[test]
fn a_cluster_without_broadcasts_has_no_overlay() {
    let (mut world, nodes) = formed(1, 20, &Config::new());
    world.run_for(secs(60));
    assert_eq!(sum(&world, &nodes, |c| c.neighbours + c.vectors), 0);
    assert!((48..64).all(|kind| world.traffic().packets[kind] == 0));
}

#[test]
#[ignore = "slow"]
fn the_first_broadcast_builds_the_overlay_and_reaches_all_once() {
    for (n, limit) in [(2, 50), (3, 50), (5, 100), (10, 150), (50, 300), (300, 500)] {
        for seed in 0..5 {
            let (mut world, nodes) = formed(seed, n, &Config::new());
            let mut said = BTreeSet::new();
            say(&mut world, nodes[0], &mut said);
            let all = |w: &mut World| nodes[1..].iter().all(|&i| !w.messages(i).is_empty());
            let took = world.run_until(secs(10), all);
            assert!(took.is_some_and(|t| t < ms(limit)), "{n} nodes, seed {seed}: {took:?}");
            world.run_for(secs(60));
            check(&world, &nodes, &said);
            check_overlay(&world, &nodes, 5);
        }
    }
}

/// Whether all of `nodes` get a broadcast before the first announcement of it can leave.
fn needs_no_announcement(world: &mut World, by: usize, nodes: &[usize]) -> bool {
    let message = world.publish(by, "news", b"x").unwrap();
    let has_arrived = |w: &mut World| nodes.iter().all(|i| *i == by || w.received_at(message).contains_key(i));
    world.run_until(secs(5), has_arrived).expect("repair brings it in any case") < ms(40)
}

/// While the overlay forms, links end and GRAFTs cross broadcasts. Both used to cut the tree.
#[test]
#[ignore = "slow"]
fn the_first_broadcasts_of_a_cluster_rarely_wait_for_announcements() {
    let is_slow = |&seed: &u64| {
        let (mut world, nodes) = formed(seed, 50, &Config::new());
        let delay = Delay::Exponential { least: Duration::from_micros(50), mean: Duration::from_micros(500) };
        world.set_network(Network { delay, ..world.network() }).unwrap();
        !nodes[..8].iter().all(|&by| needs_no_announcement(&mut world, by, &nodes))
    };
    let slow = (0..200).filter(is_slow).count();
    assert!(slow <= 10, "{slow} of 200 clusters");
}

/// Each member used to keep the link of the broadcast that it had got last. These links together were no tree.
#[test]
#[ignore = "slow"]
fn broadcasts_of_all_members_at_once_leave_a_tree_that_reaches_all() {
    for n in [10, 50] {
        let is_cut = |&seed: &u64| {
            let (mut world, nodes) = formed(seed, n, &Config::new());
            let delay = Delay::Exponential { least: Duration::from_micros(50), mean: Duration::from_micros(500) };
            world.set_network(Network { delay, ..world.network() }).unwrap();
            // The first one opens the links.
            for senders in [&nodes[..1], &nodes[1..]] {
                senders.iter().for_each(|&by| _ = world.broadcast(by, "", b"all at once").unwrap());
                world.run_for(secs(1));
            }
            !needs_no_announcement(&mut world, nodes[0], &nodes)
        };
        let cut: Vec<u64> = (0..40).filter(is_cut).collect();
        assert!(cut.is_empty(), "{n} members, seeds {cut:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_tree_that_has_formed_carries_each_message_once() {
    let (mut world, nodes) = formed(2, 100, &Config::new());
    let mut said = BTreeSet::new();
    for _ in 0..20 {
        say(&mut world, nodes[0], &mut said);
        world.run_for(ms(200));
    }
    let before = sum(&world, &nodes, |c| c.broadcast_pushes + c.broadcast_answers);
    for _ in 0..100 {
        say(&mut world, nodes[0], &mut said);
        world.run_for(ms(200));
    }
    let pushes = sum(&world, &nodes, |c| c.broadcast_pushes + c.broadcast_answers) - before;
    assert!(pushes <= 100 * 99 * 101 / 100, "{pushes}");
    check(&world, &nodes, &said);
}

#[test]
#[ignore = "slow"]
fn many_senders_at_once_reach_all() {
    for seed in 0..5 {
        let (mut world, nodes) = formed(seed, 30, &Config::new());
        let mut said = BTreeSet::new();
        for _ in 0..20 {
            nodes.iter().for_each(|&i| say(&mut world, i, &mut said));
            world.run_for(ms(20));
        }
        world.run_for(secs(5));
        check(&world, &nodes, &said);
    }
}

#[test]
fn broadcasts_from_a_partition_are_delivered_when_it_heals() {
    for (seed, parted) in [(1, secs(2)), (2, secs(8)), (3, secs(40)), (4, secs(120))] {
        let (mut world, nodes) = formed(seed, 6, &Config::new());
        let mut said = BTreeSet::new();
        say(&mut world, nodes[0], &mut said);
        world.run_for(secs(2));
        world.part(&nodes[..3], &nodes[3..]);
        let pause = parted / 20;
        for k in 0..20 {
            say(&mut world, nodes[k % 6], &mut said);
            world.run_for(pause);
        }
        let across = nodes[..3].iter().flat_map(|&i| world.messages(i)).filter(|(_, m)| *m.from == *"n3").count();
        assert_eq!(across, 0, "they stay inside");
        world.heal();
        let all = |w: &mut World| {
            nodes.iter().all(|&i| w.messages(i).len() >= said.iter().filter(|s| s.0 != w.run_id(i)).count())
        };
        let took = world.run_until(secs(60), all);
        check(&world, &nodes, &said);
        assert!(took.is_some(), "{parted:?}");
    }
}

#[test]
#[ignore = "slow"]
fn packet_loss_delays_broadcasts_and_loses_none() {
    for loss in [0.05, 0.3] {
        let (mut world, nodes) = formed(5, 20, &Config::new());
        world.set_network(Network { duplicate: 0.3, reorder: 0.3, ..Network::lossy(loss) }).unwrap();
        let mut said = BTreeSet::new();
        for k in 0..50 {
            say(&mut world, nodes[k % 20], &mut said);
            world.run_for(ms(100));
        }
        world.set_network(Network::default()).unwrap();
        world.run_for(secs(60));
        check(&world, &nodes, &said);
    }
}

#[test]
#[ignore = "slow"]
fn a_thousand_members_deliver_the_broadcasts_of_many_senders() {
    let (mut world, nodes) = formed(3, 1_000, &Config::new());
    let mut said = BTreeSet::new();
    for k in 0..20 {
        say(&mut world, nodes[k * 37], &mut said);
        world.run_for(ms(100));
    }
    world.run_for(secs(10));
    check(&world, &nodes, &said);
}

/// Sixty broadcasts by turns, each one as soon as all have the last one, while the overlay is still forming. (In an
/// earlier version the first broadcast took `gossip_flush`. In every third cluster one member got it only with the next
/// announcement, because several copies carried contradicting information about the tree. Of the later broadcasts, one
/// in fifty was late because of shortcuts.)
#[test]
#[ignore = "slow"]
fn the_first_broadcasts_of_many_senders_arrive_at_once() {
    let quick = Delay::Uniform { least: Duration::from_micros(20), most: Duration::from_micros(60) };
    for n in [3, 10, 30, 100] {
        let (mut late, mut all) = (0, 0);
        for seed in 0..5 {
            let (mut world, nodes) = formed(seed, n, &Config::new());
            world.set_network(Network { delay: quick, ..Network::default() }).expect("it is right");
            for turn in 0..60 {
                let before: Vec<usize> = nodes.iter().map(|&i| world.messages(i).len()).collect();
                let origin = turn % n;
                world.broadcast(nodes[origin], "", b"now").expect("it may");
                let others = nodes.iter().zip(before).enumerate().filter(|&(i, _)| i != origin);
                let others: Vec<(usize, usize)> = others.map(|(_, (&i, before))| (i, before)).collect();
                let heard = |w: &mut World| others.iter().all(|&(i, before)| w.messages(i).len() > before);
                let took = world.run_until(secs(10), heard).expect("all hear it");
                (late, all) = (late + u32::from(took > ms(5)), all + 1);
            }
        }
        assert!(late * 200 <= all, "{n} nodes: {late} of {all} took longer than 5 ms");
    }
}

/// Scenario 24 of W: broadcasts along a chain with only lazy links.
#[test]
fn a_member_with_lazy_links_asks_for_announced_broadcasts() {
    let mut world = World::new(4);
    let nodes: Vec<usize> = (0..3).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
    world.acquaint(&nodes);
    world.cut(nodes[0], nodes[2]);
    world.cut(nodes[2], nodes[0]);
    let mut said = BTreeSet::new();
    // The second broadcast uses the links that the first one has made.
    for _ in 0..2 {
        say(&mut world, nodes[0], &mut said);
        world.run_for(secs(1));
    }
    // A member keeps a neighbour that gave it the newest broadcast, but it cannot make this neighbour push.
    for (a, b) in [(1, 0), (2, 1)] {
        let prune = |own| {
            let mut bytes = Vec::new();
            Frame::Prune { origin: world.run_id(nodes[0]), own }.write(&mut bytes);
            bytes
        };
        let both = [prune(false), prune(true)].concat();
        world.inject(nodes[a], nodes[b], &both);
    }
    let count = |world: &World, i: usize| {
        let counters = world.engine(i).counters();
        (counters.grafts, counters.broadcasts_repaired, counters.broadcast_pushes)
    };
    let before: Vec<(u64, u64, u64)> = nodes.iter().map(|&i| count(&world, i)).collect();
    say(&mut world, nodes[0], &mut said);
    world.run_for(secs(5));
    check(&world, &nodes, &said);
    for (&i, (grafts, repaired, pushes)) in nodes.iter().zip(before) {
        let (asked, got, pushed) = count(&world, i);
        assert_eq!(pushed, pushes, "{i} has pushed it to nobody");
        assert_eq!(got - repaired, u64::from(i != nodes[0]), "{i} was given what it asked for");
        assert_eq!(asked > grafts, i != nodes[0], "{i}");
    }
}

#[test]
fn nine_links_of_ten_may_be_lazy() {
    let (mut world, nodes) = formed(8, 30, &Config::new());
    let mut said = BTreeSet::new();
    // It is too large for the ring, so it builds the tree.
    said.insert((world.run_id(nodes[0]), world.broadcast(nodes[0], "news", &[7; 1_100]).unwrap()));
    world.run_for(secs(2));
    let mut links = 0;
    for &i in &nodes {
        for run in world.engine(i).neighbours().to_vec() {
            links += 1;
            if links % 10 > 0 {
                let from = nodes.iter().copied().find(|&j| world.run_id(j) == run).expect("a node of ours");
                let mut bytes = Vec::new();
                Frame::Prune { origin: world.run_id(nodes[0]), own: false }.write(&mut bytes);
                world.inject(from, i, &bytes);
            }
        }
    }
    let before = sum(&world, &nodes, |c| c.broadcasts_repaired);
    say(&mut world, nodes[0], &mut said);
    world.run_for(secs(5));
    check(&world, &nodes, &said);
    assert!(sum(&world, &nodes, |c| c.broadcasts_repaired) - before >= 10, "most have asked for it");
}

/// This applies above 1 KiB while a tree is forming. Later a PRUNE has already said the same.
#[test]
fn a_member_that_has_a_large_broadcast_says_so_and_does_not_get_it_again() {
    let idontwants = |bytes: usize, told: bool| {
        let mut world = World::new(9);
        let nodes: Vec<usize> = (0..4).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
        world.acquaint(&nodes);
        world.broadcast(nodes[0], "", b"wake up").unwrap();
        world.run_for(secs(2));
        // A new origin has a new tree, in which all links are eager.
        let (origin, seq) = (world.run_id(nodes[1]), 1);
        if told {
            for (from, to) in [(2, 3), (3, 2)] {
                let mut frame = Vec::new();
                Frame::Idontwant { origin, seq }.write(&mut frame);
                world.inject(nodes[from], nodes[to], &frame);
            }
        }
        let before = (world.traffic().packets[60], sum(&world, &nodes, |c| c.broadcast_pushes));
        world.broadcast(nodes[1], "", &vec![7; bytes]).unwrap();
        world.run_for(secs(5));
        assert!(nodes.iter().filter(|&&i| i != nodes[1]).all(|&i| heard(&world, i).contains_key(&(origin, seq))));
        (world.traffic().packets[60] - before.0, sum(&world, &nodes, |c| c.broadcast_pushes) - before.1)
    };
    let ((small, _), (large, pushed), (_, less)) =
        (idontwants(1_000, false), idontwants(2_000, false), idontwants(2_000, true));
    assert_eq!(small, 0);
    assert!(large > 0 && less < pushed, "{large} of them; {pushed} were pushed, and {less} where it was said before");
}

#[test]
#[ignore = "slow"]
fn the_last_broadcast_of_a_burst_reaches_all() {
    for seed in 0..10 {
        let (mut world, nodes) = formed(seed, 10, &Config::new());
        let mut said = BTreeSet::new();
        say(&mut world, nodes[0], &mut said);
        world.run_for(secs(2));
        (0..99).for_each(|_| say(&mut world, nodes[0], &mut said));
        // All packets on their way are lost, including the end of the burst.
        world.part(&nodes[..5], &nodes[5..]);
        say(&mut world, nodes[0], &mut said);
        world.run_for(ms(300));
        world.heal();
        world.run_for(secs(30));
        check(&world, &nodes, &said);
    }
}

#[test]
#[ignore = "slow"]
fn dead_neighbours_are_replaced_at_once() {
    for n in [8, 20, 100] {
        let (mut world, nodes) = formed(6, n, &Config::new());
        world.broadcast(nodes[0], "", b"wake up").unwrap();
        world.run_for(secs(60));
        nodes[1..6].iter().for_each(|&i| world.kill(i));
        // Scenario 6 of W allows a heartbeat and a second.
        world.run_for(ms(500));
        let left: Vec<usize> = nodes.iter().copied().filter(|&i| world.is_up(i)).collect();
        for &i in &left {
            let neighbours = world.engine(i).neighbours();
            assert!(neighbours.len() >= 3.min(left.len() - 1), "{n}: {i} has {}", neighbours.len());
            assert!(nodes[1..6].iter().all(|&dead| !neighbours.contains(&world.run_id(dead))), "{n}: {i}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn churn_and_restarts_neither_lose_nor_duplicate_broadcasts() {
    for seed in 0..5 {
        let mut config = Config::new();
        config.seeds = vec![bruit_sim::world::address(0).to_string()];
        let mut world = World::new(seed);
        let mut nodes: Vec<usize> = (0..20).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
        world.run_for(secs(3));
        let mut said = BTreeSet::new();
        for k in 0..60 {
            // The first ten members stay, and send.
            say(&mut world, nodes[k % 10], &mut said);
            let other = 10 + (k * 7) % (nodes.len() - 10);
            match k % 4 {
                0 => world.kill(nodes[other]),
                1 | 2 => world.restart(nodes[other], None),
                _ => nodes.push(world.add(&format!("late{k}"), config.clone())),
            }
            world.run_for(ms(200));
        }
        world.run_for(secs(30));
        check(&world, &nodes[..10], &said);
    }
}

#[test]
#[ignore = "slow"]
fn a_new_run_delivers_no_earlier_broadcast_and_all_later_ones() {
    for seed in 0..10 {
        let (mut world, mut nodes) = formed(seed, 8, &Config::new());
        let mut before = BTreeSet::new();
        for _ in 0..30 {
            say(&mut world, nodes[0], &mut before);
            world.run_for(ms(50));
        }
        world.run_for(secs(1));
        let mut config = Config::new();
        config.seeds = vec![bruit_sim::world::address(3).to_string()];
        let late = world.add("late", config);
        world.run_until(secs(5), |w| w.live(late) == 9).expect("it is let in");
        let mut after = BTreeSet::new();
        for _ in 0..30 {
            say(&mut world, nodes[0], &mut after);
            world.run_for(ms(50));
        }
        world.run_for(secs(5));
        check(&world, &[late], &after);
        assert!(world.events(late).iter().all(|(_, e)| e.kind != EventKind::Gap), "history is no loss");
        nodes.push(late);
        let all = before.union(&after).copied().collect();
        check(&world, &nodes[..8], &all);
    }
}

#[test]
fn broadcasts_that_no_member_keeps_any_more_are_reported_as_a_gap() {
    let mut config = Config::new();
    config.set("broadcast_window", "64KiB").unwrap();
    config.set("broadcast_keep", "2s").unwrap();
    let (mut world, nodes) = formed(7, 6, &config);
    let mut said = BTreeSet::new();
    say(&mut world, nodes[0], &mut said);
    world.run_for(secs(2));
    world.part(&nodes[..3], &nodes[3..]);
    world.run_for(secs(20));
    for _ in 0..10 {
        world.broadcast(nodes[0], "", b"not heard by half").unwrap();
        world.run_for(secs(1));
    }
    world.heal();
    world.run_for(secs(60));
    say(&mut world, nodes[0], &mut said);
    world.run_for(secs(10));
    for &i in &nodes[3..] {
        let gaps = world.events(i).iter().filter(|(_, e)| e.kind == EventKind::Gap);
        let lost: u64 = gaps.map(|(_, e)| e.count).sum();
        let heard = heard(&world, i);
        assert!(heard.values().all(|&n| n == 1));
        assert_eq!(heard.len() as u64 + lost, 12, "each is heard or said to be lost");
        assert!(lost >= 7, "{lost}");
    }
    assert!(nodes[1..3].iter().all(|&i| world.events(i).iter().all(|(_, e)| e.kind != EventKind::Gap)));
}

/// The broadcasts are sent while half of the members are away, and right after that. The members that were away are
/// pushed the later ones first.
#[test]
#[ignore = "slow"]
fn ordered_broadcasts_are_delivered_in_order_when_plain_ones_are_not() {
    let run = |ordered: bool, seed: u64| {
        let (mut world, nodes) = formed(seed, 10, &Config::new());
        let say = |world: &mut World, topic: &str| {
            world.say(nodes[0], topic, b"", ToAll { ordered, ..ToAll::default() }).expect("it may")
        };
        world.broadcast(nodes[0], "", b"wake up").unwrap();
        world.run_for(secs(2));
        world.part(&nodes[..5], &nodes[5..]);
        world.run_for(ms(500));
        (0..10).for_each(|i| _ = say(&mut world, ["a", "b"][i % 2]));
        world.run_for(ms(300));
        world.heal();
        (0..10).for_each(|i| _ = say(&mut world, ["a", "b"][i % 2]));
        world.run_for(secs(60));
        let told = |i: usize, topic: &str| -> Vec<u64> {
            let of_it = world.messages(i).iter().filter(|(_, message)| message.body.topic() == topic);
            let seq = |manner| if let Manner::Broadcast { seq } = manner { seq } else { 0 };
            of_it.map(|(_, message)| seq(message.manner)).collect()
        };
        let all: Vec<Vec<u64>> = nodes[1..].iter().flat_map(|&i| [told(i, "a"), told(i, "b")]).collect();
        assert!(all.iter().all(|told| told.len() == 10), "seed {seed}: {all:?}");
        (all.iter().all(|told| told.is_sorted()), sum(&world, &nodes, |c| c.broadcasts_held))
    };
    let (sorted, held): (Vec<bool>, Vec<u64>) = (0..10).map(|seed| run(true, seed)).unzip();
    assert!(sorted.iter().all(|&sorted| sorted) && held.iter().any(|&held| held > 0), "{sorted:?} {held:?}");
    let (sorted, held): (Vec<bool>, Vec<u64>) = (0..10).map(|seed| run(false, seed)).unzip();
    assert!(sorted.iter().any(|&sorted| !sorted) && held.iter().all(|&held| held == 0), "{sorted:?} {held:?}");
}

#[test]
fn a_gap_event_releases_the_ordered_broadcasts_behind_it() {
    let mut config = Config::new();
    (config.broadcast_keep, config.broadcast_window) = (secs(2), 64 << 10);
    let (mut world, nodes) = formed(3, 4, &config);
    let ordered = ToAll { ordered: true, ..ToAll::default() };
    world.say(nodes[0], "", b"first", ordered).unwrap();
    world.run_for(secs(2));
    world.part(&nodes[..3], &nodes[3..]);
    world.say(nodes[0], "", b"nobody keeps it for long enough", ordered).unwrap();
    world.run_for(secs(3));
    world.heal();
    let last = world.say(nodes[0], "", b"third", ordered).unwrap();
    world.run_for(secs(30));
    let seqs: Vec<u64> = heard(&world, nodes[3]).keys().map(|&(_, seq)| seq).collect();
    assert_eq!((seqs, world.engine(nodes[3]).counters().broadcasts_held), (vec![1, last], 1));
    let gap = world.events(nodes[3]).iter().find(|(_, event)| event.kind == EventKind::Gap).expect("it is said");
    let third = world.messages(nodes[3]).last().expect("it is told");
    assert!(third.0 >= gap.0 && (gap.1.id, gap.1.count) == (2, 1));
}

/// How all applications validate: the first byte of the data is the verdict, and the second one the seconds that it
/// takes.
fn judges() -> Judges {
    let verdict = |question: &Delivery| {
        let data = question.body.data();
        let verdict = if data[0] == b'-' { Verdict::Reject } else { Verdict::Accept };
        Some((verdict, secs((data[1] - b'0').into())))
    };
    Judges { topics: ["judged".to_string()].into(), verdict }
}

#[test]
fn a_rejected_broadcast_is_neither_delivered_nor_forwarded() {
    let mut world = World::new(1);
    world.judges = Some(judges());
    let nodes: Vec<usize> = (0..40).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    (0..5).for_each(|_| _ = world.broadcast(nodes[0], "judged", b"+0").unwrap());
    world.run_for(secs(10));
    assert!(nodes[1..].iter().all(|&i| world.messages(i).len() == 5));
    let count = |world: &World| {
        let of = |count: fn(&bruit_proto::engine::Counters) -> u64| sum(world, &nodes, count);
        (of(|c| c.validations), of(|c| c.validations_rejected), of(|c| c.broadcast_pushes))
    };
    let (asked, rejected, pushed) = count(&world);
    assert_eq!((asked, rejected), (5 * 39, 0));
    // First under a topic that nobody validates, and then under one that is validated.
    world.broadcast(nodes[0], "other", b"-0").unwrap();
    world.run_for(secs(5));
    let between = count(&world);
    assert_eq!((between.0, between.1), (asked, 0));
    world.broadcast(nodes[0], "judged", b"-0").unwrap();
    world.run_for(secs(60));
    let after = count(&world);
    assert!(nodes[1..].iter().all(|&i| world.messages(i).len() == 6), "nobody hears it");
    // The origin pushes it to its neighbours, and sends it to members that ask for it. No other member forwards it.
    assert!((1..=5).contains(&(after.2 - between.2)) && after.1 == after.0 - asked, "{pushed} {between:?} {after:?}");
}

/// A rejected broadcast must not let later ones overtake earlier ones. It once did.
#[test]
fn order_holds_across_a_rejected_broadcast() {
    for seed in 0..10 {
        let mut world = World::new(seed);
        world.judges = Some(judges());
        let nodes: Vec<usize> = (0..4).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
        world.acquaint(&nodes);
        world.run_for(secs(1));
        let ordered = ToAll { ordered: true, ..ToAll::default() };
        let say = |world: &mut World, data: &[u8]| world.say(nodes[0], "judged", data, ordered).unwrap();
        say(&mut world, b"+0");
        world.run_for(secs(1));
        world.part(&nodes[..3], &nodes[3..]);
        let missed = say(&mut world, b"+0");
        world.run_for(ms(20));
        world.heal();
        say(&mut world, b"-0");
        let last = say(&mut world, b"+0");
        world.run_for(secs(30));
        let order: Vec<Manner> = world.messages(nodes[3]).iter().map(|(_, message)| message.manner).collect();
        assert_eq!(order, [1, missed, last].map(|seq| Manner::Broadcast { seq }), "seed {seed}");
        assert_eq!(world.engine(nodes[3]).counters().validations_rejected, 1, "seed {seed}");
    }
}

#[test]
fn a_broadcast_without_a_verdict_in_time_is_announced_and_delivered_where_it_is_accepted() {
    let mut config = Config::new();
    config.validation_timeout = ms(200);
    let mut world = World::new(2);
    world.judges = Some(judges());
    let nodes: Vec<usize> = (0..30).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    let first = world.say(nodes[0], "judged", b"+3", ToAll { ordered: true, ..ToAll::default() }).unwrap();
    world.say(nodes[0], "judged", b"-9", ToAll { ordered: true, ..ToAll::default() }).unwrap();
    let third = world.say(nodes[0], "judged", b"+0", ToAll { ordered: true, ..ToAll::default() }).unwrap();
    world.run_for(secs(2));
    // All applications were asked long before any of them gave a verdict.
    assert!(sum(&world, &nodes, |c| c.validations) >= 80 && sum(&world, &nodes, |c| c.validations_late) >= 50);
    assert!(nodes.iter().all(|&i| world.messages(i).is_empty()));
    world.run_for(secs(60));
    for &i in &nodes[1..] {
        let seqs: Vec<u64> = heard(&world, i).keys().map(|&(_, seq)| seq).collect();
        let order: Vec<Manner> = world.messages(i).iter().map(|(_, message)| message.manner).collect();
        assert_eq!(seqs, [first, third], "{i}");
        assert_eq!(order, [first, third].map(|seq| Manner::Broadcast { seq }), "also in order");
    }
}

#[test]
fn broadcasts_that_wait_for_a_verdict_are_bounded_and_the_others_are_fetched_later() {
    let mut config = Config::new();
    config.validation_bytes = 64 << 10;
    let mut world = World::new(3);
    world.judges = Some(judges());
    let nodes: Vec<usize> = (0..4).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
    world.acquaint(&nodes);
    world.run_for(secs(1));
    let mut data = vec![b'x'; 20_000];
    data[..2].copy_from_slice(b"+2");
    for _ in 0..10 {
        world.broadcast(nodes[0], "judged", &data).unwrap();
    }
    world.run_for(secs(1));
    assert!(sum(&world, &nodes, |c| c.broadcasts_refused) > 0);
    let loads = |i: usize| world.engine(i).loads().into_iter().all(|load| load.len <= load.max);
    assert!(nodes.iter().all(|&i| loads(i)));
    world.run_for(secs(120));
    for &i in &nodes[1..] {
        assert_eq!(heard(&world, i).len(), 10, "{i}");
    }
}

#[test]
#[ignore = "slow"]
fn a_sender_is_listed_before_its_first_broadcast_is_delivered() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 12, &Config::new());
        world.broadcast(nodes[0], "", b"wake up").unwrap();
        world.run_for(secs(5));
        let mut config = Config::new();
        config.seeds = vec![bruit_sim::world::address(0).to_string()];
        let late = world.add("late", config);
        let mut said = BTreeSet::new();
        world.run_until(secs(5), |w| w.live(late) > 1).expect("it is let in");
        say(&mut world, late, &mut said);
        world.run_for(secs(5));
        for &i in &nodes {
            let join = world.events(i).iter().find(|(_, e)| e.member.as_ref().is_some_and(|m| *m.name == *"late"));
            let word = world.messages(i).iter().find(|(_, m)| *m.from == *"late").expect("it is heard");
            assert!(join.expect("it is listed").0 <= word.0);
        }
    }
}

#[test]
fn broadcasts_beyond_the_limits_are_refused_and_accepted_ones_are_not_lost() {
    let (mut world, nodes) = formed(8, 6, &Config::new());
    let too_big = world.broadcast(nodes[0], "", &vec![0; 256 * 1024 + 1]).unwrap_err();
    assert_eq!(too_big.code, Code::TooBig);
    let (mut said, mut busy) = (BTreeSet::new(), 0);
    for _ in 0..100 {
        match world.broadcast(nodes[0], "", &[7; 20_000]) {
            Ok(seq) => drop(said.insert((world.run_id(nodes[0]), seq))),
            Err(e) => {
                assert_eq!(e.code, Code::Busy);
                busy += 1;
                world.run_for(ms(5));
            }
        }
    }
    assert!(busy > 0 && said.len() > 20, "{busy} of 100");
    world.run_for(secs(5));
    check(&world, &nodes, &said);
    assert!(world.completions(nodes[0]).iter().any(|c| matches!(c, Completion::Writable { .. })), "it may go on");
    assert!(world.broadcast(nodes[0], "", &vec![0; 256 * 1024]).is_ok(), "the largest, and alone");
    world.run_for(secs(5));
    assert!(nodes[1..].iter().all(|&i| world.messages(i).iter().any(|(_, m)| m.body.len() == 256 * 1024)));
}

/// Sends as many broadcasts as node 0 may send within `time`. Returns how many that were.
fn press(world: &mut World, nodes: &[usize], time: Duration) -> usize {
    let mut said = 0;
    for _ in 0..time.as_millis() / 2 {
        while world.broadcast(nodes[0], "", &[7; 4_000]).is_ok() {
            said += 1;
        }
        world.run_for(ms(2));
    }
    said
}

/// Sends one broadcast and gives the tree time to grow.
fn say_one(world: &mut World, i: usize) {
    world.broadcast(i, "", b"first").expect("it may");
    world.run_for(ms(50));
}

fn narrow(window: usize) -> Config {
    let mut config = Config::new();
    (config.broadcast_window, config.link_queue) = (window, 128 << 10);
    config
}

/// This is also true for members that are no neighbours of the sender, because the members in between wait for them.
#[test]
#[ignore = "slow"]
fn a_pause_of_any_member_slows_the_sender_down() {
    let (mut world, nodes) = formed(21, 12, &narrow(4 << 20));
    (0..20).for_each(|_| say_one(&mut world, nodes[0]));
    let calm = press(&mut world, &nodes, ms(300));
    let mut said = 20 + calm;
    for &victim in &nodes[1..] {
        world.pause(victim);
        let meanwhile = press(&mut world, &nodes, ms(300));
        world.resume(victim);
        let after = press(&mut world, &nodes, ms(700));
        assert!(meanwhile < calm / 3, "{meanwhile} while {} does nothing, {calm} before", world.name(victim));
        assert!(after > calm / 2, "{after} after that");
        said += meanwhile + after;
    }
    world.run_for(secs(5));
    for &i in &nodes[1..] {
        assert_eq!(heard(&world, i).len(), said, "{}", world.name(i));
    }
}

#[test]
#[ignore = "slow"]
fn a_sender_waits_half_a_second_for_a_slow_neighbour_and_then_no_longer() {
    let (mut world, nodes) = formed(22, 12, &narrow(256 << 10));
    (0..20).for_each(|_| say_one(&mut world, nodes[0]));
    let calm = press(&mut world, &nodes, secs(2));
    let neighbour = world.engine(nodes[0]).neighbours()[0];
    let slow = *nodes.iter().find(|&&i| world.run_id(i) == neighbour).unwrap();
    world.pause(slow);
    press(&mut world, &nodes, secs(1));
    let pressed = press(&mut world, &nodes, secs(2));
    assert!(pressed > calm / 2, "{pressed} while one does nothing, {calm} before");
    assert!(sum(&world, &nodes, |c| c.neighbours_slow) > 0, "and it shows");
    world.resume(slow);
    let all = |w: &World| heard(w, nodes[if nodes[1] == slow { 2 } else { 1 }]).len();
    let missed = |w: &World| -> usize {
        let events = w.events(slow).iter().map(|(_, e)| e).filter(|e| e.kind == EventKind::Gap);
        events.map(|e| e.count as usize).sum()
    };
    // This is longer than the ten seconds in which a member asks others for a missing broadcast.
    let is_said = world.run_until(secs(30), |w| heard(w, slow).len() + missed(w) == all(w));
    let (all, heard, missed) = (all(&world), heard(&world, slow).len(), missed(&world));
    assert!(is_said.is_some(), "of {all} it heard {heard}, and {missed} are said to be lost");
    assert!(missed > 0, "more than a window of it");
}

#[test]
#[ignore = "slow"]
fn equal_seeds_give_equal_runs() {
    let run = |seed| {
        let (mut world, nodes) = formed(seed, 40, &Config::new());
        world.set_network(Network { duplicate: 0.1, ..Network::lossy(0.1) }).unwrap();
        for &i in &nodes[..30] {
            world.broadcast(i, "", &[i as u8; 2_000]).unwrap();
            world.run_for(ms(30));
        }
        world.run_for(secs(5));
        world.trace()
    };
    assert_eq!(run(5), run(5));
    assert_ne!(run(5), run(6));
}

/// A member that has a broadcast, but waits for its verdict, can only answer which ones it no longer has. (In swarm
/// seed 9000424 the question was repeated at once, and two members sent each other the same frames 30 times a second.)
#[test]
fn a_question_is_not_repeated_after_an_answer_with_nothing_new() {
    let (mut world, nodes) = formed(30, 3, &Config::new());
    say_one(&mut world, nodes[0]);
    world.run_for(secs(5));
    let origin = world.run_id(nodes[0]);
    let bytes = |frame: Frame<'_>| {
        let mut bytes = Vec::new();
        frame.write(&mut bytes);
        bytes
    };
    let claim = Frame::Ihave(Ihave { origin, first: 2, last: 2, hops: 1, own: false });
    world.inject(nodes[1], nodes[2], &bytes(claim));
    world.run_for(secs(1));
    let asked = |w: &World| sum(w, &nodes[2..], |c| c.grafts);
    let before = asked(&world);
    assert!(before > 0, "it asks");
    for _ in 0..100 {
        world.inject(nodes[1], nodes[2], &bytes(Frame::Gone { origin, upto: 1, before: false, age: 0 }));
        world.run_for(ms(1));
    }
    assert!(asked(&world) <= before + 2, "{} questions after 100 such answers", asked(&world) - before);
}
