//! What the simulated world can do to machines and packets.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::view::{EventKind, MemberState};
use bruit_sim::{Clock, Delay, Late, Loss, Network, Topology, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize) -> (World, Vec<usize>) {
    formed_in(World::new(seed), n, &Config::new())
}

fn formed_in(mut world: World, n: usize, config: &Config) -> (World, Vec<usize>) {
    let nodes = world.cluster(n, config);
    world.run_until(secs(60), |w| w.all_list(&nodes, n)).expect("they find each other");
    world.run_for(secs(3));
    (world, nodes)
}

fn told(world: &World, nodes: &[usize], kind: EventKind) -> usize {
    nodes.iter().map(|&i| world.events(i).iter().filter(|(_, e)| e.kind == kind).count()).sum()
}

#[test]
fn a_refused_network_changes_nothing() {
    let mut world = World::new(1);
    world.set_network(Network::lossy(0.25)).unwrap();
    assert!(world.set_network(Network::lossy(f64::NAN)).is_err());
    assert_eq!(world.network(), Network::lossy(0.25));
    assert!(world.lose_ingress(0, Some(Loss::Iid(2.0))).is_err());
}

#[test]
fn wrong_clocks_and_long_uptimes_do_no_harm() {
    let mut world = World::new(2);
    let mut nodes = Vec::new();
    for i in 0..12u64 {
        world.clock = Clock {
            uptime: secs(i * 8_000_000),
            drift_ppm: if i % 2 == 0 { 50_000 } else { -50_000 },
            wall_ms: (i as i64 - 6) * 86_400_000,
        };
        let mut config = Config::new();
        config.seeds = (i > 0).then(|| world.address(nodes[0]).to_string()).into_iter().collect();
        nodes.push(world.add(&format!("n{i}"), config));
    }
    world.run_until(secs(60), |w| w.all_list(&nodes, 12)).expect("they find each other");
    for (&i, hours) in nodes.iter().zip(-5..) {
        world.step_wall(i, 3_600_000 * hours);
    }
    world.run_for(secs(300));
    assert_eq!(told(&world, &nodes, EventKind::Suspect), 0);
    world.kill(nodes[4]);
    world.restart(nodes[4], None);
    world.run_until(secs(60), |w| w.all_list(&nodes, 12)).expect("it is back, whatever its clock says");
}

#[test]
fn a_closed_port_answers_and_a_machine_without_power_does_not() {
    let unreachable = |off: fn(&mut World, usize)| {
        let (mut world, nodes) = formed(3, 8);
        off(&mut world, nodes[5]);
        let died = world.run_until(secs(30), |w| w.all_list(&nodes[..5], 7)).expect("it is missed");
        (died, world)
    };
    let (killed, _) = unreachable(World::kill);
    let (dark, _) = unreachable(World::power_off);
    assert!(killed <= dark, "{killed:?} {dark:?}");
}

#[test]
fn a_paused_machine_keeps_as_many_packets_as_its_queue_has_room_for() {
    let (mut world, nodes) = formed(4, 30);
    world.receive_queue = 5;
    world.pause(nodes[3]);
    world.run_for(secs(8));
    assert!(world.overflowed() > 0);
    world.resume(nodes[3]);
    world.run_until(secs(30), |w| w.all_list(&nodes, 30)).expect("it is back");
}

#[test]
fn packets_of_a_blocked_machine_arrive_when_the_block_ends() {
    let (mut world, nodes) = formed(5, 10);
    world.block(nodes[2]);
    world.run_for(secs(20));
    assert_eq!(world.state(nodes[0], nodes[2]), Some(MemberState::Dead));
    world.resume(nodes[2]);
    world.run_until(secs(30), |w| w.all_list(&nodes, 10)).expect("it is back");
}

#[test]
fn a_slow_machine_handles_one_packet_at_a_time_and_stays_alive() {
    let (mut world, nodes) = formed(6, 10);
    world.slow(nodes[1], Duration::from_millis(5));
    world.run_for(secs(120));
    assert_eq!(told(&world, &nodes, EventKind::Dead), 0);
    // The member is too slow for its input, so others cannot distinguish it from a dead one. It returns when it is fast
    // again.
    world.slow(nodes[1], secs(4));
    world.run_for(secs(60));
    world.slow(nodes[1], Duration::ZERO);
    world.run_until(secs(60), |w| w.all_list(&nodes, 10)).expect("it is back");
}

/// Real envelopes refuse damaged, repeated and cut packets, and no member is suspected.
#[test]
fn sealed_clusters_survive_damage_and_replays() {
    let mut world = World::new(7);
    world.sealed = true;
    world
        .set_network(Network { corrupt: 0.05, truncate: 0.05, replay: 0.1, duplicate: 0.05, ..Network::default() })
        .unwrap();
    let mut config = Config::new();
    config.keys = vec![[7; 32]];
    let (mut world, nodes) = formed_in(world, 8, &config);
    world.run_for(secs(60));
    assert!(world.refused() > 100, "{}", world.refused());
    assert!(world.all_list(&nodes, 8));
    assert_eq!(told(&world, &nodes, EventKind::Dead), 0);
    world.restart(nodes[3], None);
    world.run_until(secs(30), |w| w.all_list(&nodes, 8)).expect("a new run, a new session");
}

/// The clusters differ in their label or key, are sealed or not, and one node may take over an address of the other
/// cluster.
#[test]
fn clusters_that_share_a_network_never_meet() {
    for sealed in [false, true] {
        let mut world = World::new(8);
        world.sealed = sealed;
        let mut all = Vec::new();
        for cluster in 0..3u8 {
            let mut config = Config::new();
            config.cluster = if cluster == 1 { "other".into() } else { "one".into() };
            config.keys = vec![[u8::from(cluster == 2) + 1; 32]];
            // The first nodes of all clusters are seeds of every node.
            config.seeds = (0..3).map(|c| bruit_sim::world::address(c * 5).to_string()).collect();
            let nodes: Vec<usize> = (0..5).map(|i| world.add(&format!("n{cluster}-{i}"), config.clone())).collect();
            all.push(nodes);
        }
        world.run_for(secs(20));
        let old = all[0].pop().unwrap();
        world.kill(old);
        let mut config = bruit_proto::Config::clone(world.config(all[1][0]));
        config.seeds = vec![world.address(all[1][0]).to_string()];
        let tenant = world.add_at(world.address(old), "tenant", config);
        world.run_for(secs(60));
        assert!(world.all_list(&all[0], 4) && world.all_list(&all[2], 5));
        assert!(world.all_list(&all[1], 6) && world.all_list(&[tenant], 6));
        assert!(world.refused() > 0);
    }
}

#[test]
fn another_name_at_the_same_address_is_another_member() {
    let (mut world, nodes) = formed(9, 6);
    let tenant = world.replace(nodes[3], "tenant");
    assert_eq!(world.address(tenant), world.address(nodes[3]));
    let staying: Vec<usize> = nodes.iter().copied().filter(|&i| i != nodes[3]).chain([tenant]).collect();
    world.run_until(secs(30), |w| w.all_list(&staying, 6)).expect("the old one is gone and the new one there");
}

#[test]
fn planned_actions_happen_at_their_time() {
    let (mut world, nodes) = formed(10, 4);
    let (at, i) = (world.now().mono, nodes[2]);
    world.after(secs(5), move |w| w.kill(i));
    world.run_for(Duration::from_millis(4_999));
    assert!(world.is_up(i));
    world.run_for(Duration::from_millis(1));
    assert!(!world.is_up(i));
    assert_eq!(world.now().mono.since(at), secs(5));
}

#[test]
fn a_wide_area_works_with_its_profile() {
    let mut config = Config::new();
    config.set("profile", "wan").unwrap();
    let mut world = World::new(11);
    let delay = Delay::LogNormal { median: Duration::from_millis(80), factor: 1.5 };
    world.set_network(Network { delay, ..Network::lossy(0.02) }).unwrap();
    let (mut world, nodes) = formed_in(world, 15, &config);
    world.run_for(secs(300));
    assert_eq!(told(&world, &nodes, EventKind::Dead), 0);
    world.power_off(nodes[8]);
    let rest: Vec<usize> = nodes.iter().copied().filter(|&i| i != nodes[8]).collect();
    world.run_until(secs(60), |w| w.all_list(&rest, 14)).expect("it is missed");
}

#[test]
fn the_world_says_which_nodes_know_a_message() {
    let (mut world, nodes) = formed(3, 10);
    world.part(&nodes[..4], &nodes[4..]);
    let message = world.publish(nodes[0], "t", b"hello").unwrap();
    assert_eq!((world.known_by(message), world.missing_count(message)), (vec![nodes[0]], 9));
    assert!(!world.pending_packets().is_empty());
    world.run_for(secs(1));
    assert_eq!(world.known_by(message), nodes[..4]);
    assert_eq!(world.unknown_by(message), nodes[4..]);
    assert!(!world.all_know(message));
    world.heal();
    assert!(world.run_until(secs(60), |w| w.all_know(message)).is_some());
    assert!(world.received_at(message).values().all(|at| *at >= world.received_at(message)[&nodes[0]]));

    // A node that restarts has forgotten it, and gets it again only if others still keep it. One that is down does not
    // count.
    world.restart(nodes[9], None);
    assert_eq!(world.unknown_by(message), [nodes[9]]);
    world.kill(nodes[9]);
    assert!(world.all_know(message));
    nodes.iter().for_each(|&i| world.kill(i));
    assert!(!world.all_know(message), "nobody is there");
}

#[test]
fn several_messages_are_published_together_or_not_at_all() {
    let (mut world, nodes) = formed(4, 5);
    let long = vec![0; world.config(nodes[0]).max_broadcast + 1];
    let refused = world.publish_many(nodes[0], &[("t", b"one"), ("t", &long)]).unwrap_err();
    assert_eq!((refused.code, world.messages_published()), (Code::TooBig, 0));
    let half = vec![0; world.config(nodes[0]).max_broadcast / 2];
    let refused = world.publish_many(nodes[0], &[("t", &half[..]); 100]).unwrap_err();
    assert!(refused.code == Code::TooBig && refused.text.contains("100 broadcasts"), "{refused}");
    world.kill(nodes[4]);
    assert_eq!(world.publish(nodes[4], "t", b"").unwrap_err().code, Code::State);
    assert_eq!(world.publish_many(nodes[0], &[]), Ok(vec![]));
    world.run_for(secs(30));
    assert!(nodes[..4].iter().all(|&i| world.messages(i).is_empty()), "nothing was sent");
    let all = world.publish_many(nodes[0], &[("t", b"one"), ("t", b"two"), ("u", b"")]).unwrap();
    assert!(world.run_until(secs(10), |w| all.iter().all(|&message| w.all_know(message))).is_some());
    assert_eq!(world.messages(nodes[1]).len(), 3);
}

#[test]
fn late_packets_are_counted_and_arrive_within_their_limit() {
    let (mut world, nodes) = formed(5, 10);
    assert_eq!((world.pending_delayed(), world.fates().delayed), (0, 0));
    let late = Late { share: 0.25, most: Duration::from_millis(300) };
    let delay = Delay::Fixed(Duration::from_millis(1));
    world.set_network(Network { late, delay, ..Network::default() }).unwrap();
    let before = world.fates();
    let mut seen = 0;
    for _ in 0..100 {
        world.run_for(Duration::from_millis(200));
        let (now, pending) = (world.now().mono, world.pending_packets());
        assert!(pending.iter().all(|packet| packet.arrives <= now + Duration::from_millis(301)));
        assert!(pending.iter().all(|packet| packet.delayed || packet.arrives <= now + Duration::from_millis(1)));
        assert!(pending.iter().all(|packet| packet.to.is_some_and(|to| nodes.contains(&to) && to != packet.from)));
        seen += world.pending_delayed();
    }
    assert!(seen > 0);
    let fates = world.fates().since(&before);
    assert!((0.2..0.3).contains(&fates.delay_rate()), "{fates:?}");
    assert_eq!((fates.accepted(), fates.copies(), fates.loss_rate()), (fates.sent, fates.sent, 0.0));
    assert!(fates.delivery_rate() > 0.95 && fates.duplicate_rate() == 0.0);
}

#[test]
fn nodes_begin_with_the_acquaintances_of_their_topology() {
    let seeds = |topology| {
        let mut world = World::new(6);
        let lone = world.add("lone", Config::new());
        let nodes = world.cluster_of(6, &Config::new(), topology);
        assert_eq!((lone, &nodes[..]), (0, &[1, 2, 3, 4, 5, 6][..]));
        let place = |seed: &String| nodes.iter().position(|&i| world.address(i).to_string() == *seed).unwrap();
        let seeds = nodes.iter().map(|&i| world.config(i).seeds.iter().map(place).collect()).collect::<Vec<Vec<_>>>();
        assert!(world.run_until(secs(90), |w| topology == Topology::None || w.all_list(&nodes, 6)).is_some());
        seeds
    };
    assert_eq!(seeds(Topology::Line), [vec![1], vec![0, 2], vec![1, 3], vec![2, 4], vec![3, 5], vec![4]]);
    assert_eq!(seeds(Topology::Ring)[0], [1, 5]);
    assert_eq!(seeds(Topology::Star), [vec![1, 2, 3, 4, 5], vec![0], vec![0], vec![0], vec![0], vec![0]]);
    assert!(seeds(Topology::Random(2)).iter().all(|of| of.len() == 2));
    assert_eq!(seeds(Topology::Random(2)), seeds(Topology::Random(2)));
    assert!(seeds(Topology::None).iter().all(Vec::is_empty));

    let mut world = World::new(6);
    let nodes = world.cluster_of(6, &Config::new(), Topology::Full);
    assert!(world.all_list(&nodes, 6), "from the beginning");
}
