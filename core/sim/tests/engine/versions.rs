//! Members of neighbouring versions in one cluster. The older one forwards unchanged what the newer one says.

use core::time::Duration;

use crate::stage::{Stage, name, record, run};
use bruit_proto::config::{Config, Membership};
use bruit_proto::view::EventKind;
use bruit_proto::wire::PROTOCOL_MAX;
use bruit_proto::wire::extensions;
use bruit_proto::wire::frame::next_version::{LATER_PART, PROTOCOL_LATER};
use bruit_proto::wire::frame::{Frame, Frames, Record, Runs, Traits};
use bruit_sim::world::Happening;
use bruit_sim::{Network, World};

#[test]
fn the_record_of_a_member_is_forwarded_unchanged() {
    let mut extension = Vec::new();
    extensions::push(&mut extension, 99, |w| w.text("of a later version"));
    let traits = Traits { protocol_min: 1, flags: 1 << 40, max_message: 1 << 30, extension: &extension, proof: &[] };
    let (name, mut stage) = (name(9), Stage::among(3, Config::new()));
    stage.hear(1, &[Frame::Record(Record { traits, ..record(9, &name) })]);
    stage.sent.clear();

    stage.hear(2, &[Frame::Want { runs: Runs(&run(9).get().to_le_bytes()) }]);
    let said = |stage: &Stage, same| {
        stage.said(|_, f| matches!(f, Frame::Record(r) if r.run == run(9) && (r.traits == traits) == same))
    };
    assert!(said(&stage, true) > 0);
    assert_eq!(said(&stage, false), 0);
}

#[test]
fn a_member_announces_which_messages_it_accepts() {
    for (option, said) in [("4MiB", 0), ("1GiB", 1 << 30)] {
        let mut config = Config::new();
        config.set("max_message", option).unwrap();
        let mut stage = Stage::among(3, config);
        stage.hear(2, &[Frame::Want { runs: Runs(&run(0).get().to_le_bytes()) }]);
        assert_eq!(stage.said(|_, f| matches!(f, Frame::Record(r) if r.traits.max_message == said)), 1, "{option}");
    }
}

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// Datagrams have room for the additional fields of the later version.
fn config(membership: Membership) -> Config {
    let mut config = Config::new();
    config.membership = membership;
    config.max_datagram = 1_000;
    config
}

/// `n` nodes, of which every second one has the later version. They join through each other.
fn mixed(seed: u64, n: usize, config: &Config) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let mut nodes = Vec::new();
    for i in 0..n {
        world.later = i % 2 == seed as usize % 2;
        let mut config = config.clone();
        config.seeds = nodes.last().map(|&before| world.address(before).to_string()).into_iter().collect();
        nodes.push(world.add(&format!("n{i}"), config));
        world.run_for(Duration::from_millis(200));
    }
    (world, nodes)
}

/// Each member is upgraded while the others run: it leaves, and its next run has the later version.
#[test]
fn neighbouring_versions_share_a_cluster_while_it_is_upgraded() {
    const NODES: usize = 6;
    for seed in 0..4 {
        let mut world = World::new(seed);
        let nodes = world.cluster(NODES, &config(Membership::Full));
        world.run_until(secs(20), |w| w.all_list(&nodes, NODES)).expect("they find each other");
        world.set_network(Network::lossy(0.05 * seed as f64)).unwrap();
        world.later = true;
        for (done, &i) in nodes.iter().enumerate() {
            world.call(i, |e, now, out| e.leave(now, secs(5), out)).unwrap();
            world.run_for(secs(2));
            world.restart(i, None);
            let protocol = |w: &mut World, at: usize, of: usize| w.view(at).find(&format!("n{of}")).map(|m| m.protocol);
            let expected = |of: usize| if of <= done { PROTOCOL_LATER } else { PROTOCOL_MAX };
            let agree = |w: &mut World| {
                // A simulated node does not know that its frames are rewritten to those of a later version.
                let pairs =
                    nodes.iter().flat_map(|&at| nodes.iter().map(move |&of| (at, of))).filter(|(at, of)| at != of);
                w.all_list(&nodes, NODES) && pairs.into_iter().all(|(at, of)| protocol(w, at, of) == Some(expected(of)))
            };
            world
                .run_until(secs(60), agree)
                .unwrap_or_else(|| panic!("seed {seed}: {done} upgraded, and they disagree"));
            world.run_for(secs(5));
            assert!(agree(&mut world), "seed {seed}, {done} upgraded");
            for &from in &nodes {
                world.broadcast(from, "t", format!("{done} {from}").as_bytes()).unwrap();
            }
            world.run_for(secs(10));
            for &at in &nodes {
                let messages = world.take_messages(at);
                let mut heard: Vec<&[u8]> = messages.iter().map(|(_, m)| m.body.data()).collect();
                heard.sort_unstable();
                let said: Vec<String> = nodes.iter().filter(|&&i| i != at).map(|i| format!("{done} {i}")).collect();
                assert!(
                    heard.iter().copied().eq(said.iter().map(String::as_bytes)),
                    "seed {seed}: {at} heard {heard:?}"
                );
            }
        }
        for &i in &nodes {
            let counters = world.engine(i).counters();
            assert_eq!(counters.malformed, 0);
            assert!(counters.frames_unknown > 0 && counters.fields_unknown > 0, "{counters:?}");
            assert_eq!(nodes.iter().map(|&of| world.count(i, EventKind::Dead, of)).sum::<usize>(), 0, "seed {seed}");
        }
    }
}

/// Fields that only the later version knows reach its members through members that do not know them.
#[test]
fn members_forward_unknown_fields_unchanged() {
    let (mut world, nodes) = mixed(0, 8, &config(Membership::Full));
    world.run_until(secs(30), |w| w.all_list(&nodes, 8)).expect("they find each other");
    world.log = Some(Vec::new());
    let origin = nodes[0];
    let run = world.run_id(origin);
    for _ in 0..20 {
        world.broadcast(origin, "t", b"news").unwrap();
        world.run_for(secs(1));
    }
    let mut alone = config(Membership::Full);
    alone.seeds = vec![world.address(nodes[1]).to_string()];
    let joiner = world.add("n8", alone);
    world.run_until(secs(30), |w| w.live(joiner) == 9).expect("it is let in");
    let (mut broadcasts, mut records) = (0, 0);
    for (_, happening) in world.log.take().unwrap() {
        let Happening::Packet(letter) = happening else { continue };
        if nodes.iter().position(|&i| i == letter.from).is_none_or(|at| at % 2 == 0) {
            continue;
        }
        for frame in Frames::parse(&letter.frames).unwrap() {
            let (added, count) = match frame {
                Frame::Gossip(gossip) if gossip.origin == run => (gossip.terms, &mut broadcasts),
                Frame::Record(record) if record.run == run => (record.traits.extension, &mut records),
                _ => continue,
            };
            assert_eq!(extensions::find(added, LATER_PART), Some(&b"later"[..]), "{frame}");
            *count += 1;
        }
    }
    assert!(broadcasts > 0 && records > 0, "{broadcasts} broadcasts and {records} records of the later version");
}

#[test]
fn with_partial_membership_neighbouring_versions_can_be_neighbours() {
    let (mut world, nodes) = mixed(1, 20, &config(Membership::Partial));
    world.run_for(secs(60));
    world.broadcast(nodes[3], "t", b"news").unwrap();
    world.run_for(secs(10));
    for &i in &nodes {
        assert_eq!(world.messages(i).len(), usize::from(i != nodes[3]), "n{i}");
        assert_eq!(world.engine(i).counters().malformed, 0);
    }
}
