//! The first start of a cluster of edition 2, whose voters become its stores.

use std::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::Tuning;
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_sim::world::address;
use bruit_sim::{NodeIndex, World};

const LIMIT: Duration = Duration::from_secs(60);

struct Voters {
    world: World,
    disks: [Disk; 3],
}

impl Voters {
    fn start(seed: u64, editions: [u32; 3]) -> Voters {
        let mut voters = Voters { world: World::new(seed), disks: [0, 1, 2].map(|i| Disk::new(seed * 3 + i)) };
        for (i, edition) in editions.into_iter().enumerate() {
            let mut config = Config::new();
            config.load(&format!("edition = {edition}\nquorum = n0,n1,n2\nquorum_recovery = manual")).unwrap();
            config.seeds = (0..3).map(|i| address(i).to_string()).collect();
            voters.world.add(&format!("n{i}"), config);
            voters.attach(i);
        }
        voters
    }

    /// The program opens a map at once, so its directory is no longer empty.
    fn attach(&mut self, i: NodeIndex) {
        self.world.attach_disk(i, &self.disks[i]);
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        self.world.set_disk_latency(i, Duration::from_millis(5 + 20 * i as u64));
        self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, "map"), Tuning::default(), |_| {}).unwrap();
    }

    fn restart(&mut self, victims: &[NodeIndex]) {
        for &i in victims {
            self.world.power_off(i);
            self.disks[i].lose_power();
        }
        for &i in victims {
            self.world.restart(i, None);
            self.attach(i);
        }
    }

    fn until(&mut self, holds: impl Fn(&World, NodeIndex) -> bool) -> bool {
        self.world.run_until(LIMIT, |world| (0..3).all(|i| holds(world, i))).is_some()
    }
}

#[test]
fn a_power_cut_at_any_moment_of_the_first_start_leaves_working_voters_and_stores() {
    for seed in crate::seeds(24) {
        let (mut voters, mut rng) = (Voters::start(seed, [2; 3]), Rng::new(seed));
        // Most cuts fall into the moments after the Raft group is founded.
        if rng.chance(3, 4) {
            voters.world.run_until(LIMIT, |world| (0..3).any(|i| world.engine(i).roster().group.exists())).unwrap();
        }
        let longest = [30, 300, 1500][rng.index(3)];
        voters.world.run_for(Duration::from_millis(rng.below(longest)));
        voters.restart([&[0, 1, 2][..], &[0, 1], &[1, 2], &[0]][rng.index(4)]);
        let works =
            |world: &World, i| world.engine(i).has_store_majority() == Some(true) && world.engine(i).is_ready_voter();
        assert!(voters.until(works), "seed {seed}");
    }
}

#[test]
fn a_withdrawn_offer_is_not_repeated_after_a_restart() {
    let mut voters = Voters::start(1, [2, 2, 1]);
    assert!(voters.until(|world, i| world.engine(i).is_ready_voter() && !world.engine(i).expects_stores()));
    voters.world.run_for(Duration::from_secs(5));
    voters.world.power_off(2);
    voters.restart(&[0, 1]);
    assert!(!voters.world.engine(0).expects_stores() && !voters.world.engine(1).expects_stores());
}
