//! A swarm of whole engines with durable voters: crashes, power cuts, slow, full and failing disks, and lost stores.
//!
//! | invariant | |
//! |---|---|
//! | `nothing_lost` | every acknowledged write is there at the end, in the first generation, if all voters are durable |
//! | `call_order` | one member's writes get their versions in call order |
//! | `one_holder` | a lock has one valid holder, and its fencing tokens grow |
//!
//! `workload` has further invariants.

use std::collections::BTreeMap;

use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::id::RunId;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::Answer;
use bruit_sim::disk::Disk;
use bruit_sim::{Network, NodeIndex};

use super::cluster::{Cluster, LEASE, config_with, secs};
use super::workload::{LOCK, Workload};
use super::{Check, catches, each_seed};

/// The last member never votes, and never fails.
const SIZE: usize = 5;
const OBSERVER: NodeIndex = SIZE - 1;

struct Swarm {
    cluster: Cluster,
    rng: Rng,
    /// One voter is volatile, so writes may be lost.
    is_mixed: bool,
    /// The option `quorum` names only n0.
    has_lone_founder: bool,
    runs: [Run; SIZE],
    keys: u64,
    acknowledged: Vec<String>,
    fence: u64,
    workload: Workload,
}

#[derive(Default)]
struct Run {
    id: Option<RunId>,
    claim: Option<u64>,
    /// The keys of its writes and, once acknowledged, their versions, by act.
    writes: BTreeMap<u64, String>,
    versions: BTreeMap<u64, u64>,
    /// The number of its completions that have been checked.
    checked: usize,
}

impl Swarm {
    fn new(seed: u64, edition: &str, mutant: Option<Mutant>) -> Result<Swarm, String> {
        let mut rng = Rng::new(seed);
        let (voters, is_mixed) = if rng.chance(1, 8) { ("n0", false) } else { ("n0,n1,n2", rng.chance(1, 6)) };
        let mut config = config_with(voters, "quorum_history", ["1KiB", "64KiB"][rng.index(2)]);
        config.set("edition", edition).unwrap();
        // The workload expects no reads but its own.
        config.set("stores", "").unwrap();
        let cluster = Cluster::with_disks(seed, SIZE, &config, if is_mixed { 2 } else { OBSERVER }, mutant)?;
        Ok(Swarm {
            cluster,
            rng,
            is_mixed,
            has_lone_founder: voters == "n0",
            runs: Default::default(),
            keys: 0,
            acknowledged: Vec::new(),
            fence: 0,
            workload: Workload::new(config.behaviour().restores_ephemerals),
        })
    }

    /// Runs for that time, or with `until_acknowledged` up to the next acknowledgement.
    fn run(&mut self, time: Duration, until_acknowledged: bool) -> Check {
        let (end, before) = (self.cluster.now() + time, self.acknowledged.len());
        while !(until_acknowledged && self.acknowledged.len() > before) && self.cluster.world.step(end).is_some() {
            self.call_order()?;
            self.one_holder()?;
            self.workload.poll(&mut self.cluster, OBSERVER);
        }
        Ok(())
    }

    fn call_order(&mut self) -> Check {
        for (i, run) in self.runs.iter_mut().enumerate() {
            let completions = self.cluster.world.completions(i);
            for completion in &completions[std::mem::replace(&mut run.checked, completions.len())..] {
                if let (Completion::Agreed(event), Some(id), false) = (completion, run.id, self.is_mixed) {
                    self.workload.on_event(self.cluster.now(), id, event)?;
                }
                if let Completion::Agreed(Agreed::Done { number, answer: Some(Answer::Written(version)) }) = completion
                {
                    self.acknowledged.extend(run.writes.remove(number));
                    run.versions.insert(*number, *version);
                    if !run.versions.values().is_sorted() {
                        return Err(format!("write {number} of n{i} is out of order"));
                    }
                }
            }
        }
        Ok(())
    }

    fn one_holder(&mut self) -> Check {
        let world = &self.cluster.world;
        let mut fences = (0..SIZE).filter(|&i| world.is_running(i)).filter_map(|i| world.fence(i, self.runs[i].claim?));
        match (fences.next(), fences.next()) {
            (Some(one), Some(other)) => return Err(format!("the lock is held with {one} and {other}")),
            (Some(fence), _) if fence < self.fence => return Err(format!("token {fence} follows {}", self.fence)),
            (fence, _) => self.fence = fence.unwrap_or(self.fence),
        }
        Ok(())
    }

    fn work(&mut self) {
        for i in 0..SIZE {
            if !self.cluster.world.is_running(i) {
                continue;
            }
            self.runs[i].id = Some(self.cluster.world.engine(i).local().run);
            if self.rng.chance(1, 2) {
                continue;
            }
            self.workload.work(&mut self.cluster, &mut self.rng, i);
            for _ in 0..self.rng.below(4) {
                self.keys += 1;
                let key = format!("k/{}", self.keys);
                // Rewritten values make the store compact its file, and large ones outrun the log.
                let size = if self.rng.chance(1, 8) { 16_000 } else { 10 };
                let number = self.cluster.put(i, &[(&key, b""), ("filler", &vec![0; size])]);
                self.runs[i].writes.extend(number.map(|number| (number, key)));
            }
            match self.runs[i].claim.take() {
                Some(claim) => self.cluster.release(i, claim),
                None => self.runs[i].claim = self.cluster.claim(i, LOCK, 1),
            }
        }
    }

    fn start(&mut self, i: NodeIndex) {
        if !self.cluster.world.is_up(i) {
            self.runs[i] = Run::default();
            self.cluster.restart(i);
        }
        self.cluster.world.resume(i);
        self.cluster.join(i);
    }

    fn step(&mut self) -> Check {
        self.work();
        let (i, some) = (self.rng.index(OBSERVER), (0..OBSERVER).filter(|_| self.rng.chance(1, 2)).collect::<Vec<_>>());
        let (disk, world) = (self.cluster.disks.get(i), &mut self.cluster.world);
        match self.rng.below(20) {
            0 => some.into_iter().for_each(|i| world.kill(i)),
            1 | 2 => {
                self.run(secs(1), true)?;
                (0..OBSERVER).for_each(|i| self.cluster.cut_power(i));
                (0..OBSERVER).filter(|&j| j != i).for_each(|j| self.start(j));
                self.run(secs(2), false)?;
            }
            3 => disk.into_iter().for_each(|disk| disk.lose_power_after(self.rng.below(30))),
            4 => disk.into_iter().for_each(|disk| disk.fail_after(self.rng.below(30))),
            5 => disk.into_iter().for_each(|disk| disk.set_room(self.rng.below(50_000))),
            6 | 7 => {
                some.into_iter().for_each(|i| world.set_disk_latency(i, Duration::from_millis(1 << self.rng.below(10))))
            }
            8 => world.pause(i),
            9 => world.part(&some, &(0..SIZE).filter(|j| !some.contains(j)).collect::<Vec<_>>()),
            10 => world
                .set_network(Network { duplicate: 0.1, reorder: 0.2, ..Network::lossy(0.1) })
                .map_err(|e| e.text)?,
            11 if world.is_running(i) => {
                let _ = world.call(i, |engine, now, out| engine.leave(now, secs(1), out));
                self.run(secs(1), false)?;
                self.cluster.world.kill(i);
            }
            12 if !self.is_mixed => self.lose_store(i)?,
            13 if !self.is_mixed => {
                let names: Vec<&str> = (0..OBSERVER).filter(|&j| j != i).map(|j| ["n0", "n1", "n2", "n3"][j]).collect();
                let _ = world.call(OBSERVER, |engine, now, out| engine.set_voters(now, &names, out));
            }
            14..=16 => (0..OBSERVER).for_each(|i| self.start(i)),
            _ => self.heal()?,
        }
        let time = Duration::from_millis(self.rng.below(1_500));
        self.run(time, false)
    }

    /// One of several healthy voters loses its store, or a part of it.
    fn lose_store(&mut self, i: NodeIndex) -> Check {
        self.settle()?;
        // Isolated and without a store, a lone founder starts a second group. `one_group` covers that.
        if self.cluster.world.engine(OBSERVER).roster().seats.len() == 1 || self.has_lone_founder && i == 0 {
            return Ok(());
        }
        let backup = self.cluster.disks[i].back_up(self.rng.next_u64());
        self.work();
        self.run(secs(1), true)?;
        self.cluster.cut_power(i);
        let (disk, rng) = (&mut self.cluster.disks[i], &mut self.rng);
        match (rng.below(4), disk.list().into_iter().find(|(name, _)| name == "raft")) {
            (0, Some((name, size))) => disk.damage(&name, |bytes| bytes[rng.below(size) as usize] ^= 1),
            (1, Some((name, size))) => disk.spoil(&name, rng.below(size) as usize / 4096),
            (2, _) => *disk = backup,
            _ => *disk = Disk::new(rng.next_u64()),
        }
        self.settle()
    }

    fn heal(&mut self) -> Check {
        self.cluster.world.heal();
        for (i, disk) in self.cluster.disks.iter().enumerate() {
            disk.cancel_faults();
            disk.set_room(u64::MAX);
            self.cluster.world.set_disk_latency(i, Duration::from_millis(1));
        }
        (0..SIZE).for_each(|i| self.start(i));
        self.cluster.world.set_network(Network::default()).map_err(|e| e.text)
    }

    /// Heals, and waits until all voters have been ready for a while.
    fn settle(&mut self) -> Check {
        self.heal()?;
        let mut ready = 0;
        for _ in 0..60 {
            self.run(secs(1), false)?;
            ready = if self.cluster.are_voters_ready() { ready + 1 } else { 0 };
            if ready == 3 {
                return Ok(());
            }
        }
        Err("the voters do not become ready".into())
    }

    fn nothing_lost(&mut self) -> Check {
        let found = self.cluster.read(OBSERVER, "k/")?;
        match self.acknowledged.iter().find(|key| found.get(*key).is_none_or(|entry| entry.is_old)) {
            Some(key) if !self.is_mixed => Err(format!("acknowledged write {key} is lost: {:?}", found.get(key))),
            _ => Ok(()),
        }
    }
}

fn run(seed: u64, mutant: Option<Mutant>) -> Check {
    run_edition(seed, "1", mutant)
}

fn run_edition(seed: u64, edition: &str, mutant: Option<Mutant>) -> Check {
    let mut swarm = Swarm::new(seed, edition, mutant)?;
    (0..40).try_for_each(|_| swarm.step())?;
    swarm.settle()?;
    swarm.run(LEASE * 2, false)?;
    swarm.nothing_lost()?;
    swarm.workload.finish(&mut swarm.cluster, OBSERVER)?;
    (0..SIZE).for_each(|i| swarm.runs[i].claim.into_iter().for_each(|claim| swarm.cluster.release(i, claim)));
    swarm.cluster.lock(OBSERVER, LOCK).map(drop)
}

#[test]
#[ignore = "slow"]
fn durable_voters_lose_nothing() {
    each_seed(40, |seed| run(seed, None));
}

#[test]
#[ignore = "slow"]
fn live_members_keep_their_ephemeral_keys() {
    each_seed(5, |seed| run_edition(seed, "2", None));
}

#[test]
fn seeds_that_once_failed() -> Check {
    [14885, 25528].into_iter().try_for_each(|seed| run(seed, None))
}

#[test]
#[ignore = "slow"]
fn the_swarm_notices_early_acknowledgements_and_reordered_writes() {
    catches(Mutant::AcksUnsynced, "is lost", run);
    catches(Mutant::CountsUnsynced, "is lost", run);
    catches(Mutant::Overtakes, "out of order", run);
}

#[test]
#[ignore = "slow"]
fn the_swarm_notices_unguarded_writes_hidden_gaps_and_early_expiry() {
    catches(Mutant::DropsConditions, "follows a later grant", run);
    catches(Mutant::HidesGaps, "skipped a write", run);
    catches(Mutant::TicksFromBoot, "expired early", run);
}
