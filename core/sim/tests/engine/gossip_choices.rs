//! Options about whom a node gossips with, and how much, in the simulated world.

use bruit_proto::config::Config;
use bruit_proto::time::Duration;
use bruit_proto::view::MemberState;
use bruit_sim::{Loss, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn config(options: &[(&str, &str)]) -> Config {
    let mut config = Config::new();
    options.iter().for_each(|(key, value)| config.set(key, value).unwrap());
    config
}

#[test]
fn without_anti_entropy_a_list_is_repaired_only_on_request() {
    for (wanted, repaired) in [("true", true), ("false", false)] {
        let mut world = World::new(7);
        let nodes = world.cluster(3, &config(&[("anti_entropy", wanted)]));
        world.run_for(secs(60));
        let late = nodes[2];
        // Short enough that nobody counts as dead, and too long for gossip.
        world.part(&nodes[..2], &[late]);
        world.call(nodes[0], |e, now, out| e.set_meta(now, &[("k", Some(b"v"))], out)).unwrap();
        world.run_for(Duration::from_millis(900));
        world.heal();
        let name = world.name(nodes[0]).clone();
        let knows = |world: &mut World| world.view(late).find(&name).is_some_and(|member| member.has("k"));
        assert!(!knows(&mut world), "gossip has missed it");
        world.run_for(secs(300));
        assert_eq!(knows(&mut world), repaired, "anti_entropy = {wanted}");
        world.call(late, |e, now, out| e.sync(now, None, Some(secs(10)), out)).unwrap();
        world.run_for(secs(5));
        assert!(knows(&mut world), "the program asked for it");
    }
}

#[test]
#[ignore = "slow"]
fn a_round_of_gossip_can_go_to_fifty_members() {
    let mut world = World::new(8);
    // Nothing is sent often enough within the first round.
    let options = [("gossip_fanout", "50"), ("gossip_interval", "10s"), ("retransmit_mult", "64")];
    let nodes = world.cluster(60, &config(&options));
    world.run_for(secs(60));
    let before = world.sent_by(nodes[0]).0;
    world.call(nodes[0], |e, now, out| e.set_meta(now, &[("k", Some(b"v"))], out)).unwrap();
    assert_eq!(world.sent_by(nodes[0]).0 - before, 50);
}

/// How often a node sends news to each of the others: in ten minutes with a piece of news each second. The fourth one loses
/// this share of its packets.
fn packets_to_each(seed: u64, order: &str, loss: f64) -> Vec<u64> {
    let mut world = World::new(seed);
    let options = [("gossip_order", order), ("gossip_fanout", "1"), ("retransmit_mult", "1")];
    let nodes = world.cluster(9, &config(&options));
    world.lose_egress(nodes[4], Some(Loss::Iid(loss))).unwrap();
    world.run_for(secs(60));
    let mut counts = vec![0; nodes.len()];
    for n in 0..600u32 {
        let value = n.to_le_bytes();
        let to = world.call(nodes[0], |e, now, out| {
            e.set_meta(now, &[("k", Some(&value))], out).unwrap();
            out.packets().iter().map(|packet| packet.to.run).collect::<Vec<_>>()
        });
        for run in to.into_iter().flatten() {
            counts.iter_mut().zip(&nodes).filter(|(_, node)| world.run_id(**node) == run).for_each(|(n, _)| *n += 1);
        }
        world.run_for(secs(1));
    }
    counts.remove(0);
    counts
}

#[test]
#[ignore = "slow"]
fn gossip_goes_to_members_in_the_wanted_order() {
    let spread = |counts: &[u64]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
    let random = packets_to_each(9, "any", 0.0);
    assert!(spread(&random) > 10, "{random:?}");
    for order in ["robin", "oldest"] {
        let counts = packets_to_each(9, order, 0.0);
        // Rounds for other news, and exchanges, take their turns as well.
        assert!(spread(&counts) < 10 && counts[0] > 60, "{order} {counts:?}");
    }
    // In a single run the lossy member gets between a sixth and nine tenths of the usual 75.
    let lossy: u64 = (0..12).map(|seed| packets_to_each(seed, "reliable", 0.4)[3]).sum();
    assert!((20..50).contains(&(lossy / 12)), "{lossy} in twelve runs");
}

#[test]
fn the_fan_out_can_grow_with_the_cluster() {
    for (members, fanout) in [(6, 3), (16, 4), (40, 6)] {
        let mut world = World::new(9);
        let nodes = world.cluster(members, &config(&[("fanout_mult", "1")]));
        world.run_for(secs(60));
        let before = world.sent_by(nodes[0]).0;
        world.call(nodes[0], |e, now, out| e.set_meta(now, &[("k", Some(b"v"))], out)).unwrap();
        assert_eq!(world.sent_by(nodes[0]).0 - before, fanout);
    }
}

#[test]
#[ignore = "slow"]
fn lazily_pushed_broadcasts_take_longer_and_reach_every_member() {
    let times = ["0", "0.5", "1"].map(|probability| {
        let mut world = World::new(10);
        let nodes = world.cluster(20, &config(&[("lazy_push", probability)]));
        world.run_for(secs(30));
        let time = |round: usize| {
            let (sent, data) = (world.now().mono, vec![7; 1 << (round % 17)]);
            let messages = world.publish_many(nodes[round % 3], &[("t", &data[..]); 3]).unwrap();
            world.run_for(secs(2));
            assert!(
                messages.iter().all(|&message| world.all_know(message)),
                "lazy_push = {probability}, round {round}"
            );
            world.received_at(messages[0]).values().map(|at| at.since(sent)).sum::<Duration>()
        };
        (0..30).map(time).skip(10).sum::<Duration>()
    });
    assert!(times[0] < times[1] && times[1] < times[2], "{times:?}");
}

#[test]
fn a_manual_shuffle_fills_the_passive_view() {
    let mut world = World::new(11);
    let nodes = world.cluster(40, &config(&[("shuffle_interval", "1h")]));
    world.run_for(secs(30));
    let mut shuffle = || {
        world.call(nodes[0], |e, now, out| e.shuffle(now, out)).unwrap();
        world.run_for(secs(10));
        world.call(nodes[0], |e, _, _| e.passive_view().count())
    };
    let sizes = [(); 4].map(|()| shuffle());
    assert!(sizes[0] < sizes[3], "{sizes:?}");
}

#[test]
fn a_reported_failure_kills_only_a_member_that_is_down() {
    for detector in ["swim", "phi"] {
        let mut world = World::new(12);
        let nodes = world.cluster(8, &config(&[("detector", detector)]));
        world.run_for(secs(30));
        world.kill(nodes[1]);
        let names = [1, 2].map(|i| world.name(nodes[i]).clone());
        let states = |world: &mut World, at| names.each_ref().map(|name| world.view(at).find(name).unwrap().state);
        for name in &names {
            world.call(nodes[0], |e, now, out| e.report_failure(now, name, out)).unwrap();
        }
        assert_eq!(states(&mut world, nodes[0]), [MemberState::Suspect; 2]);
        world.run_for(secs(60));
        assert_eq!(states(&mut world, nodes[7]), [MemberState::Dead, MemberState::Alive]);
    }
}
