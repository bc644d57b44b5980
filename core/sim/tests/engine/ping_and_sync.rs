//! Pings of the application, and comparing notes with a member at once, in the simulated world.

use bruit_proto::config::Config;
use bruit_proto::engine::{exchanged, round_trip};
use bruit_proto::error::{Code, Result};
use bruit_proto::message::Body;
use bruit_proto::outbox::Completion;
use bruit_proto::time::Duration;
use bruit_sim::{Loss, Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// The answer to a call, as soon as it is there.
fn answer(world: &mut World, i: usize, call: u64) -> Option<Result<Body>> {
    let found = |world: &World| {
        world.completions(i).iter().find_map(|completion| match completion {
            Completion::Replied { id, answer } if *id == call => Some(answer.clone()),
            _ => None,
        })
    };
    world.run_until(secs(20), |world| found(world).is_some())?;
    found(world)
}

#[test]
fn a_ping_measures_the_round_trip_or_ends_in_time() {
    let mut world = World::new(1);
    let nodes = world.cluster(3, &Config::new());
    world.run_for(secs(2));
    let ping = |world: &mut World, to: &str| {
        let id = world.call(nodes[0], |e, now, out| e.ping(now, to, Some(secs(1)), out))?;
        answer(world, nodes[0], id).expect("every call ends").map(|answer| round_trip(&answer))
    };
    let name = world.name(nodes[1]).to_string();
    let took = ping(&mut world, &name).unwrap();
    assert!(took > Duration::ZERO && took < Duration::from_millis(100), "{took:?}");
    let own = world.name(nodes[0]).to_string();
    assert_eq!(ping(&mut world, &own), Ok(Duration::ZERO));
    assert_eq!(ping(&mut world, "nobody").unwrap_err().code, Code::NotFound);
    world.set_network(Network { loss: Loss::Iid(1.0), ..world.network() }).unwrap();
    assert_eq!(ping(&mut world, &name).unwrap_err().code, Code::Timeout);
}

#[test]
fn a_sync_brings_what_a_member_has_missed_at_once() {
    for seed in 0..10 {
        let mut config = Config::new();
        // Nobody compares notes by itself.
        config.set("sync_on_mismatch", "false").unwrap();
        config.set("sync_interval", "1h").unwrap();
        let mut world = World::new(seed);
        let nodes = world.cluster(3, &config);
        world.run_for(secs(2));
        world.broadcast(nodes[0], "t", b"before").unwrap();
        world.run_for(secs(120));
        let late = nodes[2];
        world.part(&nodes[..2], &[late]);
        world.call(nodes[0], |e, now, out| e.set_meta(now, &[("k", Some(b"v"))], out)).unwrap();
        world.broadcast(nodes[0], "t", b"missed").unwrap();
        world.run_for(Duration::from_millis(900));
        let heard = |world: &World| world.messages(late).iter().any(|(_, m)| m.body.data() == b"missed");
        let knows = |world: &mut World| {
            let (view, name) = (world.view(late), world.name(nodes[0]).clone());
            view.members.iter().any(|member| member.name == name && !member.meta.is_empty())
        };
        assert_eq!((heard(&world), knows(&mut world)), (false, false), "seed {seed}");
        world.heal();
        let with = world.name(nodes[1]).to_string();
        let id = world.call(late, |e, now, out| e.sync(now, Some(&with), Some(secs(10)), out)).unwrap();
        let answer = answer(&mut world, late, id).unwrap().unwrap();
        let (exchanged, name) = exchanged(&answer);
        assert!(heard(&world) && knows(&mut world), "seed {seed}: {exchanged:?}");
        assert_eq!((name, exchanged.broadcasts), (&*with, 1), "seed {seed}");
        assert!(exchanged.learned >= 1 && round_trip(&answer) < secs(1), "seed {seed}: {exchanged:?}");
    }
}

#[test]
fn a_node_that_is_alone_has_nobody_to_compare_notes_with() {
    let mut world = World::new(3);
    let nodes = world.cluster(1, &Config::new());
    world.run_for(secs(1));
    let sync = world.call(nodes[0], |e, now, out| e.sync(now, None, None, out));
    assert_eq!(sync.unwrap_err().code, Code::NotFound);
}
