//! The random histories of texts with a journal at each member.

use bruit_proto::crdt::journal::{FORMAT, Mutant};

use super::*;
use crate::collections::journal_file::{JournalFile, successor};

fn history(seed: u64, mutant: Option<Mutant>) {
    let mut rng = Rng::new(!seed);
    let mut world = World::new(seed, 2 + rng.index(2));
    let now = at(world.now);
    let open = |node: &mut Node| JournalFile::open(&mut node.replica, now, FORMAT, Vec::new(), mutant);
    let mut files: Vec<JournalFile> = world.nodes.iter_mut().map(open).collect();
    for _ in 0..80 {
        let i = rng.index(world.nodes.len());
        match rng.below(20) {
            0 => world.loss = rng.below(80),
            // A clean restart. The other members get the unsent edits from the reloaded replica.
            1 => {
                let (node, now, run) = (&mut world.nodes[i], at(world.now), rng.next_u64() | 1);
                files[i].flush(&mut node.replica, now);
                (node.replica, node.run) = (successor(node.replica.settings(), run), RunId::new(run).unwrap());
                files[i] = JournalFile::open(&mut node.replica, now, FORMAT, files[i].records.clone(), mutant);
                assert_eq!(all(&node.replica), node.copy.iter().collect::<String>());
                world.tell_members();
            }
            2..8 => world.run_for(Duration::from_millis(rng.below(800))),
            _ => {
                (0..1 + rng.below(4)).for_each(|_| world.edit(i));
                if rng.chance(1, 2) {
                    world.flush(i);
                }
            }
        }
        files[i].step(&mut world.nodes[i].replica, at(world.now), &mut rng);
    }
    world.calm_down();
}

#[test]
fn reloading_the_journal_gives_the_text() {
    for seed in 0..std::env::var("BRUIT_SEEDS").map_or(12, |n| n.parse().expect("a number")) {
        assert!(std::panic::catch_unwind(|| history(seed, None)).is_ok(), "seed {seed}");
    }
    assert!((0..12).any(|seed| std::panic::catch_unwind(|| history(seed, Some(Mutant::TrustsSnapshot))).is_err()));
}
