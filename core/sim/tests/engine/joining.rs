//! What a node reports while it joins: when it is in, which members refuse it, and why no seed answers.

use core::time::Duration;

use bruit_proto::config::{Config, Membership};
use bruit_proto::error::Code;
use bruit_proto::outbox::Completion;
use bruit_proto::view::EventKind;
use bruit_sim::world::address;
use bruit_sim::{Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn with_seeds(seeds: &[&str]) -> Config {
    let mut config = Config::new();
    config.seeds = seeds.iter().map(|seed| seed.to_string()).collect();
    config
}

fn warnings(world: &World, i: usize) -> Vec<String> {
    let warnings = world.events(i).iter().filter(|(_, e)| e.kind == EventKind::Warning);
    warnings.map(|(_, e)| e.text.as_deref().unwrap_or_default().to_string()).collect()
}

fn join(world: &mut World, guest: usize, host: usize) {
    let seed = world.address(host);
    world.call(guest, |e, now, out| e.join(now, &[vec![seed]], out)).unwrap();
}

/// The result of [`Engine::settled`](bruit_proto::engine::Engine::settled), with only the code of an error.
fn settled(world: &World, i: usize) -> Option<Result<(), Code>> {
    world.engine(i).settled().map(|settled| settled.map_err(|e| e.code))
}

/// This is also true if parts of the table are lost on their way.
#[test]
#[ignore = "slow"]
fn a_join_ends_when_the_whole_table_has_arrived() {
    for (n, loss, seeds) in [(7, 0.0, 20), (7, 0.2, 40), (60, 0.0, 2), (60, 0.1, 10)] {
        for seed in 0..seeds {
            let mut world = World::new(seed);
            let nodes = world.cluster(n, &Config::new());
            world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
            world.run_for(secs(2));
            world.set_network(Network::lossy(loss)).unwrap();
            let guest = world.add("guest", Config::new());
            join(&mut world, guest, nodes[0]);
            world.run_until(secs(30), |w| !w.completions(guest).is_empty()).expect("the join ends");
            let [Completion::Joined { answered: 1, refused: None, .. }] = world.completions(guest) else {
                panic!("{n} members, {loss} lost, seed {seed}: {:?}", world.completions(guest));
            };
            assert_eq!(world.engine(guest).live(), n + 1, "{n} members, {loss} lost, seed {seed}");
        }
    }
}

#[test]
fn a_join_reaches_a_contact_that_restarted_during_an_earlier_handshake() {
    for step in 0..40 {
        let mut world = World::new(step);
        let [host, guest] = ["host", "guest"].map(|name| world.add(name, Config::new()));
        join(&mut world, guest, host);
        world.run_for(Duration::from_micros(100 * step));
        world.kill(host);
        world.restart(host, None);
        join(&mut world, guest, host);
        let is_joined = |done: &Completion| matches!(done, Completion::Joined { id: 2, answered: 1, .. });
        let joined = world.run_until(secs(30), |w| w.completions(guest).iter().any(is_joined));
        assert!(joined.is_some(), "step {step}: {:?}", world.completions(guest));
    }
}

#[test]
fn a_join_of_two_clusters_ends_when_the_other_one_is_listed() {
    let mut world = World::new(3);
    let ours = world.cluster(5, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&ours, 5)).unwrap();
    let host = world.add("other0", Config::new());
    let other = world.add("other1", with_seeds(&[&world.address(host).to_string()]));
    world.run_until(secs(20), |w| w.all_list(&[host, other], 2)).unwrap();
    world.run_for(secs(2));
    join(&mut world, ours[2], host);
    world.run_until(secs(5), |w| !w.completions(ours[2]).is_empty()).expect("the join ends");
    assert_eq!(world.engine(ours[2]).live(), 7);
}

#[test]
fn a_join_without_the_whole_table_in_time_counts_the_members_that_accepted_the_node() {
    let mut world = World::new(4);
    let nodes = world.cluster(6, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, 6)).unwrap();
    world.run_for(secs(2));
    let guest = world.add("guest", Config::new());
    join(&mut world, guest, nodes[0]);
    world.run_until(secs(5), |w| w.engine(guest).live() == 2).expect("it is let in");
    assert!(world.completions(guest).is_empty(), "the table is on its way");
    world.part(&[guest], &nodes);
    world.run_until(secs(20), |w| !w.completions(guest).is_empty()).expect("the join ends");
    assert!(matches!(world.completions(guest), [Completion::Joined { answered: 1, refused: None, .. }]));
}

#[test]
#[ignore = "slow"]
fn a_node_is_settled_when_its_first_view_is_complete() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let nodes = world.cluster(20, &Config::new());
        world.run_until(secs(20), |w| w.all_list(&nodes, 20)).unwrap();
        world.run_for(secs(2));
        let guest = world.add("guest", with_seeds(&[&world.address(nodes[0]).to_string()]));
        assert_eq!(settled(&world, guest), None);
        world.run_until(secs(20), |w| settled(w, guest).is_some()).expect("it settles");
        assert_eq!((settled(&world, guest), world.engine(guest).live()), (Some(Ok(())), 21), "seed {seed}");
    }
}

#[test]
fn a_refused_node_reports_the_refusal_until_a_member_accepts_it() {
    type Change = fn(&mut Config);
    let refusals: [(Change, &str, &str); 3] = [
        (|_| {}, "n1", "name in use: n1"),
        (|config| config.app_version = 3, "guest", "app version"),
        (|config| config.membership = Membership::Partial, "guest", "membership = partial, here full"),
    ];
    for (change, name, why) in refusals {
        let mut config = Config::new();
        (config.app_version, config.app_version_min) = (5, 4);
        let mut world = World::new(6);
        let nodes = world.cluster(3, &config);
        world.run_until(secs(20), |w| w.all_list(&nodes, 3)).unwrap();
        config.app_version_min = 0;
        config.seeds = vec![world.address(nodes[0]).to_string()];
        change(&mut config);
        let guest = world.add(name, config);
        world.run_until(secs(20), |w| settled(w, guest).is_some()).expect("it hears so");
        assert_eq!(settled(&world, guest), Some(Err(Code::Refused)));
        let refusal = world.engine(guest).refusal().unwrap_or_default();
        assert!(refusal.contains(why), "{refusal}");
        assert!(warnings(&world, guest).iter().all(|text| text.contains("refused this node")), "and no other warning");
    }
}

#[test]
fn a_node_that_was_refused_is_settled_once_it_is_accepted_and_has_the_table() {
    let mut world = World::new(7);
    let nodes = world.cluster(6, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, 6)).unwrap();
    let guest = world.add("n3", with_seeds(&[&world.address(nodes[0]).to_string()]));
    world.run_until(secs(20), |w| settled(w, guest) == Some(Err(Code::Refused))).expect("its name is in use");
    world.call(nodes[3], |e, now, out| e.leave(now, secs(5), out)).unwrap();
    world.run_until(secs(90), |w| settled(w, guest) == Some(Ok(()))).expect("its holder has left");
    assert_eq!((world.engine(guest).live(), world.engine(guest).refusal()), (6, None));
}

/// The seed's local health gets worse with each predecessor, because it has no relay that could clear its own link.
#[test]
fn short_runs_under_one_name_are_admitted_while_they_still_wait() {
    let profiles = [("lan", "300ms"), ("lan", "3s"), ("wan", "1500ms"), ("wan", "4s"), ("local", "100ms")];
    for ((profile, timeout), is_silent) in profiles.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut config = Config::new();
        for (key, value) in [("profile", profile), ("probe_interval", "5s"), ("probe_timeout", timeout)] {
            config.set(key, value).unwrap();
        }
        let mut world = World::new(8);
        let seed = world.add("seed", config.clone());
        config.seeds = vec![world.address(seed).to_string()];
        for run in 0..20 {
            let job = world.add("job", config.clone());
            let admitted = world.run_until(config.joiner_patience(), |w| w.engine(job).live() == 2);
            assert!(admitted.is_some(), "{profile}, {timeout}, run {run}, silent: {is_silent}");
            if is_silent {
                world.part(&[job], &[seed]);
            }
            world.kill(job);
        }
    }
}

// ---- seeds that do not answer

#[test]
#[ignore = "slow"]
fn a_node_with_another_label_or_key_is_warned_once_and_then_rarely() {
    let other: [fn(&mut Config); 2] = [|config| config.cluster = "shop".into(), |config| config.keys = vec![[7; 32]]];
    for change in other {
        let mut world = World::new(8);
        let host = world.add("host", Config::new());
        let mut config = with_seeds(&[&world.address(host).to_string()]);
        change(&mut config);
        let guest = world.add("guest", config);
        world.run_for(secs(30));
        let [text] = &warnings(&world, guest)[..] else { panic!("{:?}", warnings(&world, guest)) };
        assert!(text.contains(&world.address(host).to_string()), "{text}");
        assert!(text.contains("cluster label") && text.contains("keys"), "{text}");
        world.run_for(secs(6 * 3600));
        let count = warnings(&world, guest).len();
        assert!((4..12).contains(&count), "{count} in six hours");
    }
}

#[test]
fn the_warning_explains_the_state_of_each_seed() {
    let mut world = World::new(9);
    world.clock.uptime = secs(100);
    let closed = world.add("closed", Config::new());
    world.kill(closed);
    let closed = world.address(closed).to_string();
    let guest = world.add("guest", with_seeds(&[&closed, "nowhere.example:1", "[2001:db8::1]:7", "10.9.9.9:7"]));
    world.run_for(secs(30));
    let [text] = &warnings(&world, guest)[..] else { panic!("{:?}", warnings(&world, guest)) };
    for part in [&format!("no process listens at {closed}"), "nowhere.example:1 does not resolve", "IPv6", "10.9.9.9:7"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_first_member_of_a_cluster_gets_no_warning() {
    let mut world = World::new(10);
    let seeds = [0, 1, 2].map(|i| address(i).to_string());
    let alone = world.add("alone", with_seeds(&[&seeds[0]]));
    world.run_for(secs(60));
    assert_eq!(warnings(&world, alone), [""; 0]);

    let mut world = World::new(11);
    let nodes = ["a", "b", "c"].map(|name| {
        let node = world.add(name, with_seeds(&[&seeds[0], &seeds[1], &seeds[2]]));
        world.run_for(secs(1));
        node
    });
    world.run_for(secs(60));
    assert!(world.all_list(&nodes, 3));
    for node in nodes {
        assert_eq!(warnings(&world, node), [""; 0]);
    }
}

#[test]
#[ignore = "slow"]
fn fifty_that_start_at_once_mostly_list_each_other_within_half_a_gossip_interval() {
    let is_quick = |&seed: &u64| {
        let mut world = World::new(seed);
        let nodes = world.cluster(50, &Config::new());
        world.run_until(Duration::from_millis(50), |w| w.all_list(&nodes, 50)).is_some()
    };
    let quick = (0..40).filter(is_quick).count();
    assert!(quick >= 30, "{quick} of 40 clusters");
}

/// Rumors alone leave one of them waiting for the next interval in every eighth cluster.
#[test]
#[ignore = "slow"]
fn fifty_that_join_through_one_member_list_each_other_within_20_ms() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        let nodes = world.cluster(50, &Config::new());
        let all_list = |world: &mut World| nodes.iter().all(|&i| world.engine(i).live() == 50);
        assert!(world.run_until(Duration::from_millis(20), all_list).is_some(), "seed {seed}");
    }
}
