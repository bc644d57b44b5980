//! With `authorship = require`, no member can alter, replay or invent another's broadcast.

use core::time::Duration;
use std::sync::Arc;

use bruit_proto::config::{Authorship, Config};
use bruit_proto::key_memory::KeyMemory;
use bruit_proto::message::{Body, ToAll};
use bruit_proto::wire::authorship::{Signer, broadcast_leaf};
use bruit_proto::wire::certificate::Role;
use bruit_proto::wire::extensions;
use bruit_proto::wire::frame::{Frame, Gossip, Way};
use bruit_sim::World;
use bruit_sim::world::identities::{GENUINE, certify, identity};

const N: usize = 12;
const AUTHOR: usize = 1;
const FORGER: usize = 2;

fn config(authorship: Authorship, options: &[(&str, &str)]) -> Config {
    let mut config = Config::new();
    certify(&mut config, Role::Member, authorship);
    options.iter().for_each(|(key, value)| config.set(key, value).unwrap());
    config
}

fn formed(config: &Config) -> World {
    let mut world = World::new(1);
    world.cluster(N, config);
    world.run_for(Duration::from_secs(20));
    world
}

/// Each member but the author forges in turn. Returns whether all have got exactly what was sent.
fn survives_forgers(config: &Config) -> bool {
    let (mut world, mut sent) = (formed(config), Vec::new());
    for forger in (0..N).filter(|&i| i != AUTHOR) {
        world.set_forger(Some(forger));
        let batch = [1, 2, if forger == 0 { 80_000 } else { 3 }, 4, 5]
            .map(|count| Body::new("t", &GENUINE.repeat(count)).unwrap());
        let how = ToAll { ordered: true, loopback: true };
        world.call(AUTHOR, |engine, now, out| engine.broadcast_many(now, batch[..4].into(), how, out)).unwrap();
        world.call(AUTHOR, |engine, now, out| engine.broadcast(now, batch[4].clone(), how, out)).unwrap();
        sent.extend(batch);
        world.run_for(Duration::from_secs(20));
    }
    (0..N).all(|i| world.messages(i).iter().map(|(_, got)| got.body.data()).eq(sent.iter().map(Body::data)))
}

#[test]
#[ignore = "slow"]
fn altered_broadcasts_are_dropped_and_fetched_from_other_members() {
    for mode in [("broadcast", "tree"), ("broadcast", "rumor"), ("membership", "partial")] {
        let options = [mode, ("max_broadcast", "1MiB")];
        assert!(survives_forgers(&config(Authorship::Require, &options)), "{mode:?}");
        assert!(!survives_forgers(&config(Authorship::Sign, &options)), "{mode:?} without verification");
    }
}

/// The extension with a member's proof for a broadcast.
fn proof(world: &World, config: &Config, by: usize, gossip: &Gossip<'_>) -> Vec<u8> {
    let (name, mut terms) = (world.name(by), Vec::new());
    let signer = Signer::new(Arc::new(KeyMemory::boxed(identity(config, name))), &config.cluster, name.clone());
    signer.sign(&[broadcast_leaf(&mut Vec::new(), gossip)], |_, proof| {
        extensions::push(&mut terms, extensions::AUTHORSHIP, |w| w.0.extend(proof));
    });
    terms
}

#[test]
fn a_proof_fits_only_its_own_broadcast() {
    let config = config(Authorship::Require, &[]);
    let mut world = formed(&config);
    let (origin, way) = (world.run_id(AUTHOR), Way::default());
    let bare =
        Gossip { origin, seq: 1, hops: 1, age: 0, way, topic: "t", data: GENUINE, after: 0, terms: &[], by: None };
    let [of_author, of_forger] = [AUTHOR, FORGER].map(|by| proof(&world, &config, by, &bare));
    let (signed, extended) = (Gossip { terms: &of_author, ..bare }, [&of_author[..], &[99, 0]].concat());
    let lies = [
        bare,
        Gossip { terms: &of_forger, ..bare },
        Gossip { terms: &extended, ..bare },
        Gossip { seq: 2, ..signed },
        Gossip { topic: "u", ..signed },
        Gossip { origin: world.run_id(3), ..signed },
    ];
    let mut send = |gossips: &[Gossip<'_>]| {
        let mut packet = Vec::new();
        gossips.iter().for_each(|&gossip| Frame::Gossip(gossip).write(&mut packet));
        world.inject(FORGER, 0, &packet);
        world.run_for(Duration::from_secs(1));
        (world.messages(0).len(), world.engine(0).counters().forgeries_refused)
    };
    for (count, lie) in (1..).zip(lies) {
        assert_eq!(send(&[lie]), (0, count), "{lie:?}");
    }
    assert_eq!(send(&lies), (0, 12), "verification ends at the first forgery, so the rest must not count");
    assert_eq!(send(&[signed]), (1, 12));
}
