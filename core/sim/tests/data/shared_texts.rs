//! A text in a simulated cluster, under loss, duplication, a partition and restarts. Some members only relay its messages.
//!
//! All characters of a history differ, so each one must be there exactly if it was inserted and nobody has deleted it.

use std::collections::BTreeSet;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_sim::disk::Disk;
use bruit_sim::world::{address, small_sizes};
use bruit_sim::{Network, NodeIndex, World};

const EDITORS: usize = 4;

struct Editors {
    world: World,
    id: CollectionId,
    disks: [Disk; EDITORS],
    /// What each application makes of its own edits and of those that it is told.
    copies: [Vec<char>; EDITORS],
    inserted: BTreeSet<char>,
    deleted: BTreeSet<char>,
}

impl Editors {
    fn open(&mut self, i: NodeIndex) {
        self.world.attach_disk(i, &self.disks[i]);
        let what = (Kind::Text, Duration::ZERO, "notes");
        self.id = self.world.open_named_collection(i, what, small_sizes(), |_| {}).unwrap();
    }

    /// Applies the edits of other members to the application's copy, which must then equal the text.
    fn follow(&mut self, i: NodeIndex) {
        for edit in self.world.take_told(i).edits {
            self.copies[i].splice(edit.at..edit.at + edit.deleted, edit.inserted.chars());
        }
        let replica = self.world.replica(i, self.id).unwrap();
        let text = replica.text().unwrap();
        assert_eq!(text.read(0..text.len()), String::from_iter(&self.copies[i]), "n{i}");
        assert_eq!(replica.counts().malformed, 0);
    }

    /// Types or deletes some characters, often where others do.
    fn edit(&mut self, i: NodeIndex, rng: &mut Rng) {
        self.follow(i);
        let len = self.copies[i].len();
        let at = if rng.chance(1, 3) { rng.index(len + 1) } else { len / 2 };
        let edited = if rng.chance(1, 3) {
            let range = at..at + rng.index((len - at).min(6) + 1);
            self.deleted.extend(self.copies[i].drain(range.clone()));
            self.world.use_replica(i, self.id, |replica, now| replica.delete_text(now, range))
        } else {
            let (first, most) = (0x3400 + self.inserted.len() as u32, if rng.chance(1, 20) { 300 } else { 4 });
            let typed: String = (first..=first + rng.below(most) as u32).filter_map(char::from_u32).collect();
            self.inserted.extend(typed.chars());
            self.copies[i].splice(at..at, typed.chars());
            self.world.use_replica(i, self.id, |replica, now| replica.insert_text(now, at, &typed))
        };
        edited.unwrap().unwrap();
    }

    fn restart(&mut self, i: NodeIndex) {
        self.follow(i);
        self.world.stop(i).unwrap();
        self.world.restart(i, None);
        self.open(i);
        self.follow(i);
    }
}

#[test]
#[ignore = "slow"]
fn all_copies_converge_and_no_character_is_lost_doubled_or_revived() {
    for seed in crate::seeds(6) {
        let (mut world, mut rng, mut config) = (World::new(seed), Rng::new(!seed), Config::new());
        config.sync_interval = Duration::from_secs(5);
        config.seeds = (0..6).map(|i| address(i).to_string()).collect();
        let nodes: Vec<NodeIndex> = (0..6).map(|i| world.add(&format!("n{i}"), config.clone())).collect();
        let (disks, copies) = ([1, 2, 3, 4].map(Disk::new), Default::default());
        let (id, inserted, deleted) = (CollectionId(0), BTreeSet::new(), BTreeSet::new());
        let mut editors = Editors { world, id, disks, copies, inserted, deleted };
        (0..EDITORS).for_each(|i| editors.open(i));
        editors.world.set_network(Network { duplicate: 0.2, ..Network::lossy(0.2) }).unwrap();
        for round in 0..90 {
            let i = rng.index(EDITORS);
            match round {
                30 => editors.world.part(&nodes[..2], &nodes[2..]),
                60 => editors.world.heal(),
                _ if rng.chance(1, 20) => editors.restart(i),
                _ => (0..1 + rng.below(8)).for_each(|_| editors.edit(i, &mut rng)),
            }
            editors.world.run_for(Duration::from_millis(rng.below(200)));
        }
        editors.world.set_network(Network::default()).unwrap();
        editors.world.run_for(Duration::from_secs(90));
        (0..EDITORS).for_each(|i| editors.follow(i));
        let Editors { copies, inserted, deleted, .. } = editors;
        assert!(copies.iter().all(|copy| *copy == copies[0]), "seed {seed}");
        let found = BTreeSet::from_iter(copies[0].iter().copied());
        assert_eq!((found.len(), found), (copies[0].len(), &inserted - &deleted), "seed {seed}");
    }
}
