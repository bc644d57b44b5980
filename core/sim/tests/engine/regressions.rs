//! Bugs that the swarm and reviews found. Each one is a test with its story, on whole clusters in the simulated world.

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::error::Code;
use bruit_proto::id::{Epoch, Incarnation, Version};
use bruit_proto::message::{Body, Chunk, ToAll};
use bruit_proto::outbox::{Completion, Streamed};
use bruit_proto::time::Duration;
use bruit_proto::view::{EventKind, MemberState};
use bruit_proto::wire::frame::{Frame, Gossip, Runs, Way};
use bruit_sim::swarm::{self, Action, Clocks, Heal, LastingFault, Plan, Sealing};
use bruit_sim::{Loss, Network, World, world};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn formed_with(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(n, config);
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    world.run_for(secs(5) + ms(seed * 97 % 1000));
    (world, nodes)
}

fn formed(seed: u64, n: usize) -> (World, Vec<usize>) {
    formed_with(seed, n, &Config::new())
}

fn bytes(frame: &Frame<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.write(&mut bytes);
    bytes
}

/// The member's refutation was lost. It does not refute the same accusation again by itself, so the members that repeat
/// the accusation must get an answer.
#[test]
fn a_refutation_that_was_lost_is_sent_again() {
    let (mut world, nodes) = formed(1, 2);
    let (judge, accused) = (nodes[0], nodes[1]);
    let run = world.run_id(accused);
    let suspect = bytes(&Frame::Suspect { run, incarnation: Incarnation(0), accusers: Runs(&[]) });
    world.cut(accused, judge);
    world.inject(judge, accused, &suspect);
    world.run_for(ms(600));
    world.heal();
    world.inject(accused, judge, &suspect);
    world.run_for(secs(5));
    assert_eq!(world.state(judge, accused), Some(MemberState::Alive));
    assert_eq!(world.count(judge, EventKind::Dead, accused), 0);
}

#[test]
#[ignore = "slow"]
fn after_a_one_way_cut_the_suspected_member_is_back_soon() {
    for n in [2, 5, 20] {
        for (cut, seed) in [500, 1000, 2000, 3000].into_iter().flat_map(|cut| (0..5).map(move |seed| (cut, seed))) {
            let (mut world, nodes) = formed(seed, n);
            let mute = nodes[n - 1];
            nodes[..n - 1].iter().for_each(|&i| world.cut(mute, i));
            world.run_for(ms(cut));
            world.heal();
            let back = world.run_until(secs(4), |w| w.all_list(&nodes, n));
            assert!(back.is_some(), "{n} members, seed {seed}, mute for {cut} ms");
        }
    }
}

/// A member was away for longer than the others remember dead members. It still lists one of them as alive, and says
/// so.
#[test]
fn a_member_that_was_away_does_not_bring_dead_ones_back() {
    let mut config = Config::new();
    config.forget_dead = secs(20);
    let (mut world, nodes) = formed_with(3, 8, &config);
    let (dead, away) = (nodes[6], nodes[7]);
    world.pause(away);
    world.part(&nodes[..7], &nodes[7..]);
    world.run_for(secs(1));
    world.kill(dead);
    world.run_for(secs(120));
    let joins = |w: &World| -> Vec<usize> { nodes[..6].iter().map(|&i| w.count(i, EventKind::Join, dead)).collect() };
    let before = joins(&world);
    world.heal();
    world.resume(away);
    world.run_for(secs(20));
    assert_eq!(joins(&world), before);
    assert_eq!(world.live(nodes[0]), 7, "and the one that was away is back");
}

/// All other members die and restart without memory, while one member has a bad link. It receives nothing from the
/// members that it lists, blames its own link, and keeps them as alive. So it had no address to call.
#[test]
#[ignore = "slow"]
fn a_member_with_a_bad_link_finds_restarted_members_at_their_old_addresses() {
    for seed in 0..10 {
        let mut config = Config::new();
        config.set("profile", "local").unwrap();
        (config.max_remembered, config.forget_dead) = (1, secs(3));
        let (mut world, nodes) = formed_with(seed, 10, &config);
        let (lossy, others) = nodes.split_last().expect("there are ten");
        world.lose_ingress(*lossy, Some(Loss::Iid(0.62))).unwrap();
        world.lose_egress(*lossy, Some(Loss::Iid(0.56))).unwrap();
        world.run_for(secs(7));
        others.iter().for_each(|&i| world.kill(i));
        others.iter().for_each(|&i| world.restart(i, None));
        world.run_until(secs(20), |w| w.all_list(others, 9)).expect("the others find each other");
        world.lose_ingress(*lossy, None).unwrap();
        world.lose_egress(*lossy, None).unwrap();
        let back = world.run_until(secs(120), |w| w.all_list(&nodes, 10));
        assert!(back.is_some(), "seed {seed}: lists {} members", world.live(*lossy));
    }
}

#[test]
#[ignore = "slow"]
fn a_holder_does_not_lose_its_name_to_lost_packets() {
    for loss in [0, 20, 50, 100] {
        for seed in 0..30 {
            let (mut world, nodes) = formed(seed, 5);
            world.set_network(Network::lossy(f64::from(loss) / 1000.0)).unwrap();
            let mut config = Config::new();
            config.seeds = vec![world.address(nodes[0]).to_string()];
            world.add("n2", config);
            world.run_for(secs(30));
            let lost = world.events(nodes[2]).iter().any(|(_, e)| e.kind == EventKind::Conflict);
            assert!(!lost, "seed {seed}, {loss} of 1000 lost");
        }
    }
}

/// If something changes all the time, there is no quiet moment for anti-entropy.
#[test]
fn missed_metadata_arrives_even_if_others_change_theirs_all_the_time() {
    for seed in 0..10 {
        let (mut world, nodes) = formed(seed, 10);
        let mut k = 0u64;
        let mut churn = |w: &mut World, steps: u64| {
            for _ in 0..steps {
                k += 1;
                let load = k.to_le_bytes();
                w.call(nodes[0], |e, now, out| e.set_meta(now, &[("load", Some(&load))], out)).unwrap();
                w.run_for(ms(40));
            }
        };
        churn(&mut world, 20);
        nodes.iter().filter(|&&i| i != nodes[5]).for_each(|&i| world.cut(i, nodes[5]));
        world.call(nodes[3], |e, now, out| e.set_meta(now, &[("x", Some(b"1"))], out)).unwrap();
        churn(&mut world, 12);
        world.heal();
        let knows = |w: &mut World| w.view(nodes[5]).find("n3").is_some_and(|m| m.meta.contains_key("x"));
        let steps = (0..500).find(|_| {
            churn(&mut world, 1);
            knows(&mut world)
        });
        assert!(steps.is_some(), "seed {seed}: not within 20 s");
    }
}

/// The fingerprint already contained the announced version, although its metadata had not arrived. So the member did
/// not ask again.
#[test]
fn announced_metadata_that_was_lost_is_requested_again() {
    for seed in 0..10 {
        let (mut world, nodes) = formed(seed, 4);
        let (teller, listener) = (nodes[1], nodes[2]);
        nodes.iter().filter(|&&i| i != listener).for_each(|&i| world.cut(i, listener));
        world.call(teller, |e, now, out| e.set_meta(now, &[("k", Some(&[7; 2_000]))], out)).unwrap();
        let news = Frame::StateNews { run: world.run_id(teller), version: Version(1) };
        world.inject(teller, listener, &bytes(&news));
        world.run_for(ms(800));
        world.heal();
        let knows = |w: &mut World| w.view(listener).find("n1").is_some_and(|m| m.meta.contains_key("k"));
        assert!(world.run_until(secs(5), knows).is_some(), "seed {seed}");
    }
}

/// A paused node still lists an earlier run as alive, and says so to members that know of a later run that has left.
#[test]
fn a_member_that_left_stays_left_whatever_a_paused_node_says() {
    for seed in 0..5 {
        let (mut world, nodes) = formed(seed, 5);
        let (sleeper, leaver) = (nodes[4], nodes[3]);
        world.pause(sleeper);
        world.run_for(secs(15));
        world.kill(leaver);
        world.restart(leaver, None);
        world.run_for(secs(5));
        world.call(leaver, |e, now, out| e.leave(now, secs(5), out)).unwrap();
        world.run_for(secs(1));
        world.kill(leaver);
        world.run_for(secs(5));
        let seen = |w: &World| {
            let of_it = |e: &&bruit_proto::view::Event| e.member.as_ref().is_some_and(|m| &*m.name == "n3");
            nodes[..3].iter().map(|&i| w.events(i).iter().map(|(_, e)| e).filter(of_it).count()).sum::<usize>()
        };
        let before = seen(&world);
        world.resume(sleeper);
        world.run_for(secs(20));
        assert_eq!(seen(&world), before, "seed {seed}: nobody hears anything new of it");
        assert_eq!(world.state(sleeper, leaver), Some(MemberState::Left), "seed {seed}");
    }
}

/// Local health takes the death of most members for a fault of the node itself, and then the node probes more rarely.
/// (Swarm seed 7003408: after 189 s one of two survivors still listed two dead members.)
#[test]
#[ignore = "slow"]
fn the_few_survivors_of_a_mass_crash_detect_it_within_a_minute() {
    for (seed, n, left) in (0..10).flat_map(|seed| [(seed, 20, 2), (seed, 50, 3), (seed, 100, 10)]) {
        let (mut world, nodes) = formed(seed, n);
        nodes[left..].iter().for_each(|&i| world.power_off(i));
        let dead = |w: &mut World| {
            let mut about = nodes[left..].iter();
            about.all(|&of| nodes[..left].iter().all(|&i| w.state(i, of) == Some(MemberState::Dead)))
        };
        assert!(world.run_until(secs(60), dead).is_some(), "seed {seed}: {left} of {n} are left");
    }
}

#[test]
fn a_pause_of_1600_ms_causes_no_death_with_and_without_buddy() {
    for (buddy, seed) in [true, false].into_iter().flat_map(|buddy| (0..10).map(move |seed| (buddy, seed))) {
        let mut config = Config::new();
        config.buddy = buddy;
        let (mut world, nodes) = formed_with(seed, 10, &config);
        world.pause(nodes[4]);
        world.run_for(ms(1600));
        world.resume(nodes[4]);
        world.run_for(secs(15));
        let deaths: usize = nodes.iter().map(|&i| world.count(i, EventKind::Dead, nodes[4])).sum();
        assert_eq!(deaths, 0, "seed {seed}, buddy {buddy}");
    }
}

/// The node itself and all others list the same epoch, although its clock is wrong.
#[test]
fn after_a_restart_with_an_earlier_clock_all_agree_on_a_higher_epoch() {
    let (mut world, nodes) = formed(8, 5);
    let before = world.view(nodes[0]).find("n2").unwrap().epoch;
    world.kill(nodes[2]);
    world.step_wall(nodes[2], -3_600_000);
    world.restart(nodes[2], None);
    world.run_until(secs(60), |w| w.all_list(&nodes, 5)).expect("it is back");
    world.run_for(secs(5));
    let epochs: Vec<Epoch> = nodes.iter().map(|&i| world.view(i).find("n2").unwrap().epoch).collect();
    assert!(epochs.iter().all(|&e| e == epochs[0] && e > before), "{before:?}, then {epochs:?}");
}

/// With heartbeats a node probes only rarely: to find out whether the holder of a name is alive when another node asks
/// for the name. Two such probes without an answer counted against the node's own link for ever. It blamed itself, and
/// stayed away.
#[test]
#[ignore = "slow"]
fn with_phi_a_member_that_was_cut_off_returns_despite_old_failed_probes() {
    for seed in 0..10 {
        let mut world = World::new(seed);
        let mut start = |i: usize| {
            let mut config = Config::new();
            config.set("profile", "local").unwrap();
            config.set("detector", "phi").unwrap();
            // The first member has a high threshold, so it suspects no other while it is cut off itself.
            config.set("phi_threshold", if i == 0 { "100" } else { "8" }).unwrap();
            config.seeds = if i == 0 { Vec::new() } else { vec![world::address(0).to_string()] };
            world.add(&format!("n{i}"), config)
        };
        let nodes: Vec<usize> = (0..8).map(&mut start).collect();
        world.run_until(secs(20), |w| w.all_list(&nodes, 8)).expect("they find each other");
        let asked = nodes[0];
        for (i, &mover) in nodes[6..].iter().enumerate() {
            world.power_off(mover);
            world.restart(mover, Some(world::address(100 + i)));
            world.run_until(secs(20), |w| w.all_list(&nodes, 8)).expect("it is back, elsewhere");
        }
        world.run_for(secs(600));
        for _ in 0..3 {
            world.part(&nodes[..1], &nodes[1..]);
            let dead = |w: &mut World| nodes[1..].iter().all(|&i| w.state(i, asked) == Some(MemberState::Dead));
            world.run_until(secs(60), dead).expect("it is missed");
            world.heal();
            world.run_for(secs(5));
        }
        let back = world.run_until(secs(120), |w| w.all_list(&nodes, 8));
        assert!(back.is_some(), "seed {seed}");
    }
}

/// Two clusters merge, and both have a member with the same name. Returns the members of the first cluster and those of
/// the second, whose member began later.
fn with_namesakes(seed: u64, profile: &str) -> (World, [usize; 2], [usize; 2]) {
    let mut world = World::new(seed);
    let mut start = |name: &str, seed: Option<usize>| {
        let mut config = Config::new();
        config.set("profile", profile).unwrap();
        config.seeds = seed.iter().map(|&i| world.address(i).to_string()).collect();
        let i = world.add(name, config);
        world.run_for(ms(500));
        i
    };
    let a = start("a", None);
    let old = start("twin", Some(a));
    let b = start("b", None);
    let new = start("twin", Some(b));
    world.run_for(secs(2) + ms(seed * 97 % 1000));
    let bs = world.address(b);
    world.call(a, |e, now, out| e.join(now, &[vec![bs]], out)).unwrap();
    (world, [a, old], [b, new])
}

/// The older member asks the newer one whether it is alive. It once took a short silence for a death, and then the
/// newer member lost its name.
#[test]
#[ignore = "slow"]
fn the_newer_of_two_members_keeps_their_name_however_slow_it_is() {
    type Trouble = fn(&mut World, &[usize], u64);
    let pause: Trouble = |w, nodes, seed| {
        w.run_for(ms(seed * 70 % 700));
        w.pause(nodes[3]);
        w.run_for(ms(1_500));
        w.resume(nodes[3]);
    };
    let slow: Trouble = |w, nodes, _| {
        nodes.iter().for_each(|&i| w.slow(i, ms(50)));
        w.run_for(secs(5));
        nodes.iter().for_each(|&i| w.slow(i, Duration::ZERO));
    };
    for (profile, trouble) in [("local", pause), ("local", slow), ("lan", pause), ("lan", slow)] {
        for seed in 0..30 {
            let (mut world, [a, old], [b, new]) = with_namesakes(seed, profile);
            trouble(&mut world, &[a, old, b, new], seed);
            world.run_for(secs(30));
            let told = |i: usize| world.events(i).iter().any(|(_, e)| e.kind == EventKind::Conflict);
            assert_eq!((told(old), told(new)), (true, false), "{profile}, seed {seed}");
            assert!(world.all_list(&[a, b, new], 3), "{profile}, seed {seed}");
        }
    }
}

/// No other member of its cluster is left that could inform the older one, and the new holder of its name is not asked.
/// (In seed 305955 of the swarm this lasted for ever.)
#[test]
fn an_older_member_that_is_alone_gives_up_its_name_when_it_is_refused() {
    for seed in 0..10 {
        let mut world = World::new(seed);
        let mut start = |name: &str, seed: Option<usize>| {
            let mut config = Config::new();
            config.seeds = seed.iter().map(|&i| world.address(i).to_string()).collect();
            let i = world.add(name, config);
            world.run_for(secs(1));
            i
        };
        let old = start("twin", None);
        let a = start("a", None);
        let b = start("b", Some(a));
        let new = start("twin", Some(a));
        let address = world.address(b);
        for _ in 0..2 {
            // First the older member asks the holder whether it is alive. A member with seeds calls again by itself.
            world.call(old, |e, now, out| e.join(now, &[vec![address]], out)).unwrap();
            world.run_for(secs(5));
        }
        let told = |i: usize| world.events(i).iter().any(|(_, e)| e.kind == EventKind::Conflict);
        assert_eq!((told(old), told(new)), (true, false), "seed {seed}");
        assert!(world.all_list(&[a, b, new], 3), "seed {seed}");
    }
}

#[test]
fn when_the_newer_member_is_gone_the_older_one_gets_its_name_back() {
    for seed in 0..30 {
        let (mut world, [a, old], [b, new]) = with_namesakes(seed, "lan");
        world.run_for(ms(seed * 10));
        world.power_off(new);
        let listed = world.run_until(secs(20), |w| w.all_list(&[a, b, old], 3));
        assert!(listed.is_some(), "seed {seed}");
    }
}

/// A member that was paused answers the waiting packets by datagram and by stream at the same time, and either answer
/// can arrive first.
#[test]
fn a_pause_is_not_taken_for_a_network_that_swallows_datagrams() {
    for (seed, pause) in (0..20).flat_map(|seed| [450, 900, 1_600].map(|pause| (seed, pause))) {
        let (mut world, nodes) = formed(seed, 3);
        for &i in &nodes {
            world.pause(i);
            world.run_for(ms(pause));
            world.resume(i);
            world.run_for(secs(10));
        }
        let warned = nodes.iter().any(|&i| world.events(i).iter().any(|(_, e)| e.kind == EventKind::Warning));
        assert!(!warned, "seed {seed}, {pause} ms");
    }
}

/// Swarm seed 100599: with a short `broadcast_keep` an origin was forgotten while its broadcast still waited in an
/// outgoing queue for 18 s. When the origin was listed again, the broadcast was delivered a second time.
#[test]
fn a_broadcast_is_not_delivered_again_however_late_a_copy_arrives() {
    let mut config = Config::new();
    (config.broadcast_keep, config.forget_dead, config.sync_interval) = (secs(2), secs(1), secs(2));
    let (mut world, nodes) = formed_with(5, 4, &config);
    let (listener, passer, origin) = (nodes[0], nodes[1], nodes[3]);
    let seq = world.broadcast(origin, "t", b"once").unwrap();
    world.run_for(secs(1));
    let run = world.run_id(origin);
    let heard = |w: &World| w.messages(listener).iter().filter(|(_, message)| message.run == run).count();
    assert_eq!(heard(&world), 1);
    world.part(&nodes[..3], &nodes[3..]);
    let gone = |w: &mut World| w.state(listener, origin).is_none();
    world.run_until(secs(60), gone).expect("it is forgotten");
    // The others send broadcasts, which makes the member drop what it knows of old ones.
    for _ in 0..10 {
        world.broadcast(passer, "t", b"others").unwrap();
        world.run_for(secs(1));
    }
    world.heal();
    world.run_until(secs(120), |w| w.all_list(&nodes, 4)).expect("it is back, the same run");
    assert_eq!(world.run_id(origin), run);
    // The age in the frame is that at which the copy entered the queue.
    let (topic, data) = ("t", b"once".as_slice());
    let late = Gossip {
        origin: run,
        seq,
        hops: 2,
        age: 900,
        way: Way::default(),
        topic,
        data,
        after: 0,
        terms: &[],
        by: None,
    };
    world.inject(passer, listener, &bytes(&Frame::Gossip(late)));
    world.run_for(secs(1));
    assert_eq!(heard(&world), 1);
}

/// Swarm seed 1410: a restarted node refused links that were meant for its earlier run. Each refusal caused an
/// anti-entropy exchange, and each exchange a new link, seven hundred times a second.
#[test]
fn a_link_that_always_fails_is_tried_no_more_often_than_gossip_is_sent() {
    let mut config = Config::new();
    config.set("profile", "wan").unwrap();
    let (mut world, nodes) = formed_with(6, 4, &config);
    world.broadcast(nodes[0], "t", b"we have neighbours").unwrap();
    world.run_for(secs(2));
    // No member learns of the new run, because it has no seeds and datagrams do not arrive.
    world.set_network(Network { udp_blocked: true, ..Network::default() }).unwrap();
    world.power_off(nodes[0]);
    world.restart(nodes[0], None);
    let vectors = |w: &World| w.engine(nodes[1]).counters().vectors;
    let before = vectors(&world);
    world.broadcast(nodes[1], "t", b"goes to the old run").unwrap();
    world.run_for(secs(2));
    assert!(vectors(&world) - before < 20, "{}", vectors(&world) - before);
}

/// Swarm seed 40000997: a stream ended normally, although the node that left could not write its last data any more.
#[test]
fn a_stream_that_a_leave_cut_short_does_not_end_normally() {
    let (mut world, nodes) = formed(7, 3);
    let body = |data: &[u8]| Body::new("", data).unwrap();
    let part = |data: &[u8]| [Chunk { body: body(data), is_packed: false }];
    let name = world.name(nodes[1]).clone();
    let id = world
        .call(nodes[0], |e, now, out| e.open_stream(now, &name, Body::new("t", &[]).unwrap(), false, out))
        .unwrap();
    world.call(nodes[0], |e, now, out| e.write_stream(now, id, &part(b"the first half"), out)).unwrap();
    world.run_for(ms(100));
    world.call(nodes[0], |e, now, out| e.leave(now, secs(5), out)).unwrap();
    let refused =
        world.call(nodes[0], |e, now, out| e.write_stream(now, id, &part(b"the second half"), out)).unwrap_err();
    assert_eq!(refused.code, Code::State);
    world.call(nodes[0], |e, now, out| e.finish_stream(now, id, out));
    world.run_for(secs(2));
    let ends = |i: usize| world.streams(i).iter().filter(|s| matches!(s, Streamed::Ended { .. })).count();
    let whole = |s: &Streamed| matches!(s, Streamed::Finished { .. });
    assert_eq!((ends(nodes[0]), ends(nodes[1])), (1, 1), "both hear that it is over");
    assert!(!world.streams(nodes[1]).iter().any(whole), "and nobody that it is whole");
}

/// Swarm seed 53000259: a broadcast was sent while no link was open, and its origin dropped it before they were open
/// again. Each member learned of it from another one that had given up, and then searched in turn. The last of 16
/// members reported the GAP 46 to 91 s after the first.
#[test]
fn all_members_report_a_lost_broadcast_at_about_the_same_time() {
    for seed in 0..5 {
        let forgetful = |i| {
            let mut config = Config::new();
            config.set("profile", "wan").unwrap();
            config.set("broadcast_keep", if i == 5 { "1s" } else { "5m" }).unwrap();
            config
        };
        let mut world = World::new(seed);
        let nodes: Vec<usize> = (0..16).map(|i| world.add(&format!("n{i}"), forgetful(i))).collect();
        world.acquaint(&nodes);
        world.broadcast(nodes[0], "", b"it wakes the overlay").unwrap();
        world.run_for(secs(5));
        world.set_network(Network { tcp_blocked: true, ..Network::default() }).unwrap();
        world.broadcast(nodes[5], "", b"nobody hears it").unwrap();
        world.run_for(secs(3));
        world.set_network(Network::default()).unwrap();
        let said = |w: &World, i: usize| w.events(i).iter().any(|(_, e)| e.kind == EventKind::Gap);
        let others: Vec<usize> = nodes.iter().copied().filter(|&i| i != nodes[5]).collect();
        world.run_until(secs(60), |w| others.iter().any(|&i| said(w, i))).expect("somebody says so");
        world.run_until(secs(20), |w| others.iter().all(|&i| said(w, i))).expect("all say so");
    }
}

/// Swarm seed 70002003: a receipt was on its way when its receiver was considered dead. That one never learned so, and waited for
/// ever. Seed 51000754: after a longer outage, the receipt waited for the end of its backoff, up to 32 s after the return.
#[test]
fn a_receipt_reaches_a_member_that_was_considered_dead_and_did_not_know() {
    for seed in 0..10 {
        let (mut world, nodes) = formed(seed, 3);
        let (asks, hears) = (nodes[0], nodes[1]);
        world.lose_ingress(asks, Some(Loss::Iid(1.0))).unwrap();
        let (name, body) = (world.name(hears).clone(), Body::new("t", b"!").unwrap());
        let sent = world.call(asks, |e, now, out| e.send(now, &name, body, Sending::Receipt, out)).unwrap();
        let heard = |w: &mut World| w.messages(hears).iter().any(|(_, m)| m.body.data() == b"!");
        world.run_until(secs(5), heard).expect("it arrives");
        world.pause(asks);
        let is_dead = |w: &mut World| w.events(hears).iter().any(|(_, e)| e.kind == EventKind::Dead);
        world.run_until(secs(60), is_dead).expect("its silence is noticed");
        world.run_for(secs(4 * seed));
        world.lose_ingress(asks, None).unwrap();
        world.resume(asks);
        world.run_until(secs(60), |w| w.state(hears, asks) == Some(MemberState::Alive)).expect("it returns");
        let told = |w: &World| {
            let mut receipts = w.completions(asks).iter().filter_map(|c| match c {
                Completion::Received { id, status } if Some(*id) == sent => Some(*status),
                _ => None,
            });
            receipts.next()
        };
        world.run_until(secs(1), |w| told(w).is_some()).expect("the receipt follows at once");
        assert_eq!(told(&world), Some(0), "seed {seed}");
    }
}

/// Another run has taken the port of a voter. It ends each link to the old one, and each end of a link made the others call the old
/// one again at once: 400 times a second, until a narrow line had room for nothing else.
#[test]
fn a_restarted_voter_is_not_called_without_a_pause() {
    let mut config = Config::new();
    config.set("quorum", "n0,n1,n2").unwrap();
    let (mut world, nodes) = formed_with(1, 3, &config);
    world.broadcast(nodes[0], "", b"for the links").unwrap();
    world.run_for(secs(1));
    let narrow = Network { bandwidth: Some(40_000), queue: 20_000, ..Network::default() };
    world.set_network(narrow).unwrap();
    world.restart(nodes[0], None);
    let before = world.traffic().all_packets();
    world.run_for(secs(1));
    let packets = world.traffic().all_packets() - before;
    assert!(packets < 100, "{packets} packets in a second");
    world.run_until(secs(60), |w| w.agree()).expect("the new run is listed");
}

/// A member missed more than the others keep, and had no room for what they keep until it knows that the rest is gone. Their answers were
/// cut short, and did not say that: the member asked thousands of times a minute, and reported no GAP.
#[test]
fn a_member_learns_what_nobody_keeps_any_more_though_much_is_kept() {
    let mut config = Config::new();
    config.set("broadcast_window", "512KiB").unwrap();
    let (mut world, mut nodes) = formed_with(1, 2, &config);
    config.set("broadcast_window", "128KiB").unwrap();
    config.seeds = vec![world.address(nodes[0]).to_string()];
    nodes.push(world.add("small", config));
    world.run_until(secs(10), |w| w.all_list(&nodes, 3)).unwrap();
    world.part(&nodes[..2], &nodes[2..]);
    let ordered = ToAll { ordered: true, ..ToAll::default() };
    for _ in 0..47 {
        world.say(nodes[0], "a", &[7; 16_800], ordered).unwrap();
        world.run_for(ms(20));
    }
    world.heal();
    let is_told = |w: &mut World| {
        w.events(nodes[2]).iter().any(|(_, event)| event.kind == EventKind::Gap) && w.messages(nodes[2]).len() >= 10
    };
    world.run_until(secs(30), is_told).expect("a GAP, and what is left");
    let before = world.traffic().all_packets();
    world.run_for(secs(10));
    let packets = world.traffic().all_packets() - before;
    assert!(packets < 500, "{packets} packets in ten seconds");
}

/// Swarm seed 93003986. Each round of a farewell sent all unconfirmed broadcasts again, and the later rounds sent them twice.
#[test]
fn a_farewell_without_answers_repeats_its_broadcasts_slowly() {
    let (mut world, nodes) = formed_with(1, 4, &Config::new());
    world.part(&nodes[..1], &nodes[1..]);
    (0..16).for_each(|_| _ = world.broadcast(nodes[0], "", &[7; 15_000]).unwrap());
    let (_, before) = world.sent_by(nodes[0]);
    world.call(nodes[0], |engine, now, out| engine.leave(now, secs(2), out)).unwrap();
    world.run_for(secs(2));
    let sent = world.sent_by(nodes[0]).1 - before;
    assert!((1_000_000..5_000_000).contains(&sent), "{sent} bytes");
}

/// Swarm seed 94005154, shrunk. While n4 was cut off, a later start of its identity took the name, and was stopped. Then n4 called
/// a member that it had lost. That member accepted the JOIN and gave n4 a higher epoch. All the others refused that record as a revived
/// run, so they listed a live member as dead for ever, and nothing told n4.
#[test]
fn a_replaced_run_does_not_stay_alive_for_some_members_and_dead_for_others() {
    use LastingFault::{HalfCut, LosesOut};
    let plan = Plan {
        seed: 94_005_154,
        n: 6,
        options: vec![("identity", "identity".into())],
        exceptions: Vec::new(),
        sealing: Sealing::None,
        more_seeds: 0,
        has_host_name: false,
        clocks: Clocks::Right,
        chaos: ms(23_952),
        faults: Vec::new(),
        actions: vec![
            (ms(15_021), Action::Kill(5)),
            (ms(18_780), Action::AddNamesake(4)),
            (ms(18_780), Action::Partition(1 << 4)),
        ],
        heal: Heal::Core {
            members: 0b11_1011,
            lasting_faults: vec![HalfCut, HalfCut, LosesOut, LosesOut, HalfCut, LosesOut],
        },
    };
    if let Some(violation) = swarm::run(&plan).violation {
        panic!("{violation}");
    }
}

/// While a crashed replica kept its seat, the others compared their replica sets without backoff.
#[test]
fn a_cluster_with_a_missing_replica_becomes_idle() {
    if let Some(violation) = swarm::run(&Plan::draw(55_000_844)).violation {
        panic!("{violation}");
    }
}
