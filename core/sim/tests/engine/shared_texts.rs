//! A text in a whole simulated cluster: the engines carry its writes, over a network that loses and repeats packets, and is cut in two
//! for a while. Some members do not have it open, and only pass its messages on.

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_sim::{Network, NodeIndex, World};

const NOTES: CollectionId = CollectionId(1);

fn all(replica: &Replica) -> String {
    let text = replica.text().unwrap();
    text.read(0..text.len())
}

fn edit(world: &mut World, rng: &mut Rng, i: NodeIndex, letter: char) {
    let edited = world.use_replica(i, NOTES, |replica, now| {
        let len = replica.text().unwrap().len();
        let place = rng.index(len + 1);
        if rng.chance(1, 4) {
            replica.delete_text(now, place..len.min(place + 3))
        } else {
            replica.insert_text(now, place, &String::from(letter).repeat(5))
        }
    });
    edited.unwrap().unwrap();
}

#[test]
fn members_have_the_same_text_after_losses_and_a_partition() {
    for seed in 0..4 {
        let (mut world, mut rng) = (World::new(seed), Rng::new(!seed));
        let nodes: Vec<NodeIndex> = (0..6).map(|i| world.add(&format!("n{i}"), Config::new())).collect();
        world.acquaint(&nodes);
        world.run_for(Duration::from_secs(1));
        let editors = &nodes[..4];
        editors.iter().for_each(|&i| world.open_collection(i, NOTES, Kind::Text).unwrap());
        world.set_network(Network { duplicate: 0.2, ..Network::lossy(0.2) }).unwrap();
        for round in 0..60 {
            match round {
                20 => world.part(&nodes[..2], &nodes[2..]),
                40 => world.heal(),
                _ => {}
            }
            for (&i, letter) in editors.iter().zip('a'..) {
                edit(&mut world, &mut rng, i, letter);
            }
            world.run_for(Duration::from_millis(rng.below(300)));
        }
        world.set_network(Network::default()).unwrap();
        world.run_for(Duration::from_secs(90));
        let texts: Vec<String> = editors.iter().map(|&i| all(world.replica(i, NOTES).unwrap())).collect();
        assert!(!texts[0].is_empty() && texts.iter().all(|text| *text == texts[0]), "seed {seed}: {texts:#?}");
    }
}
