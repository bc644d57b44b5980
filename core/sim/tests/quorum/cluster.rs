//! Whole engines in the simulator, with what swarms and scenarios do to them.

use std::collections::BTreeMap;

use bruit_proto::config::Config;
use bruit_proto::consensus::mutants::Mutant;
use bruit_proto::engine::Claim;
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::EventKind;
use bruit_proto::wire::agreement::{Answer, Bytes, Entry, Found, Lookup, Write};
use bruit_proto::wire::announcement::Process;
use bruit_sim::disk::Disk;
use bruit_sim::{NodeIndex, World};

use super::Check;

pub const LEASE: Duration = Duration::from_secs(4);

pub struct Cluster {
    pub world: World,
    pub nodes: Vec<NodeIndex>,
    pub disks: Vec<Disk>,
    mutant: Option<Mutant>,
}

pub fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn config(voters: &str) -> Config {
    let mut config = Config::new();
    for (option, value) in [("quorum", voters), ("quorum_lease", "4s"), ("heal_interval", "3s")] {
        config.set(option, value).unwrap();
    }
    config
}

pub fn config_with(voters: &str, option: &str, value: &str) -> Config {
    let mut config = config(voters);
    config.set(option, value).unwrap();
    config
}

impl Cluster {
    /// Members n0, n1 and so on, whose group grants claims.
    pub fn formed(seed: u64, size: usize, voters: &str, mutant: Option<Mutant>) -> Result<Cluster, String> {
        Cluster::with_disks(seed, size, &config(voters), 0, mutant)
    }

    /// The same, where the first members have disks.
    pub fn with_disks(
        seed: u64,
        size: usize,
        config: &Config,
        disks: usize,
        mutant: Option<Mutant>,
    ) -> Result<Cluster, String> {
        let mut world = World::new(seed);
        let nodes = world.cluster(size, config);
        let disks = (0..disks as u64).map(|i| Disk::new(seed << 8 | i)).collect();
        let mut cluster = Cluster { world, nodes: nodes.clone(), disks, mutant };
        nodes.iter().for_each(|&i| cluster.prepare(i));
        cluster.world.acquaint(&nodes);
        let claim = cluster.claim(nodes[0], b"first", 1).ok_or("the first claim is refused")?;
        cluster.until("the group grants claims", secs(30), |world| world.fence(nodes[0], claim).is_some())?;
        cluster.release(nodes[0], claim);
        Ok(cluster)
    }

    fn prepare(&mut self, i: NodeIndex) {
        let mutant = self.mutant;
        self.world.call(i, |engine, _, _| {
            engine.break_agreement(mutant);
            engine.set_process(Process { id: i as u32, marker: 3 });
        });
        self.disks.get(i).into_iter().for_each(|disk| self.world.attach_disk(i, disk));
    }

    /// A new member, which has no seeds.
    pub fn add(&mut self, name: &str, voters: &str) -> NodeIndex {
        let i = self.world.add(name, config(voters));
        self.prepare(i);
        self.nodes.push(i);
        i
    }

    /// The same with a disk.
    pub fn add_durable(&mut self, name: &str, voters: &str, disk: &Disk) -> NodeIndex {
        let i = self.add(name, voters);
        self.world.attach_disk(i, disk);
        i
    }

    /// Starts another run of that member, which cannot use its disk.
    pub fn restart_without_store(&mut self, i: NodeIndex) {
        let disks = std::mem::take(&mut self.disks);
        self.restart(i);
        self.disks = disks;
        self.world.call(i, |engine, _, _| engine.lack_voter_store());
    }

    /// Starts another run of that member, which knows nobody.
    pub fn restart(&mut self, i: NodeIndex) {
        self.world.restart(i, None);
        self.prepare(i);
    }

    pub fn join(&mut self, i: NodeIndex) {
        let others: Vec<_> = self.nodes.iter().filter(|&&j| j != i).map(|&j| vec![self.world.address(j)]).collect();
        // A member that leaves refuses.
        let _ = self.world.call(i, |engine, now, out| engine.join(now, &others, out));
    }

    pub fn rejoin(&mut self, nodes: &[NodeIndex]) {
        nodes.iter().for_each(|&i| self.restart(i));
        nodes.iter().for_each(|&i| self.join(i));
    }

    pub fn cut_power(&mut self, i: NodeIndex) {
        self.world.power_off(i);
        self.disks.get(i).into_iter().for_each(Disk::lose_power);
    }

    /// Waits for a leader among the first three members. Returns them with the leader first.
    pub fn roles(&mut self) -> Result<[NodeIndex; 3], String> {
        let leads = |world: &World, i| {
            world.is_running(i) && world.engine(i).overview(world.now()).voting.is_some_and(|v| v.leads)
        };
        self.until("a voter leads", secs(30), |world| (0..3).any(|i| leads(world, i)))?;
        let mut voters = [0, 1, 2];
        voters.sort_by_key(|&i| !leads(&self.world, i));
        Ok(voters)
    }

    /// Whether all members know the same voters, and these are ready.
    pub fn are_voters_ready(&self) -> bool {
        let roster = self.world.engine(0).roster();
        self.nodes.iter().map(|&i| (self.world.name(i), self.world.engine(i))).all(|(name, engine)| {
            engine.roster() == roster && (engine.is_ready_voter() || !roster.seats.contains(name))
        })
    }

    /// Starts a transaction, and returns its number.
    pub fn put(&mut self, i: NodeIndex, pairs: &[(&str, &[u8])]) -> Option<u64> {
        let write = |&(key, value): &(&str, &[u8])| Write {
            key: key.as_bytes().into(),
            value: Some(value.into()),
            expected: None,
            expiry: None,
        };
        self.world.call(i, |engine, now, out| engine.write_agreed(now, pairs.iter().map(write).collect(), out)).ok()
    }

    /// A linearizable read of the keys under a prefix.
    pub fn read(&mut self, i: NodeIndex, prefix: &str) -> Result<BTreeMap<String, Entry>, String> {
        let (prefix, began) = (Bytes::from(prefix.as_bytes()), self.now());
        self.world.call(i, |engine, now, out| engine.watch_agreed(now, &prefix, out)).map_err(|e| e.text)?;
        let is_current = |done: &Completion| matches!(done, Completion::Agreed(Agreed::Current { since, prefix: of }) if *since >= began && *of == prefix);
        self.until("the replica is current", secs(60), |world| world.completions(i).iter().rev().any(is_current))?;
        let entries = self.world.engine(i).agreed(&prefix);
        Ok(entries.map(|entry| (String::from_utf8_lossy(&entry.key).into(), entry.clone())).collect())
    }

    /// Starts a read at the leader, and returns its number.
    pub fn look_up(&mut self, i: NodeIndex, lookup: Lookup) -> Option<u64> {
        self.world.call(i, |engine, now, out| engine.look_up(now, lookup, out)).ok()
    }

    pub fn find(&mut self, i: NodeIndex, lookup: Lookup) -> Result<Found, String> {
        let wanted = self.look_up(i, lookup).ok_or("the read is refused")?;
        let result = |world: &World| {
            world.completions(i).iter().find_map(|completion| match completion {
                Completion::Agreed(Agreed::Found { number, found }) if *number == wanted => found.clone(),
                _ => None,
            })
        };
        self.until("the read is answered", secs(20), |world| result(world).is_some())?;
        Ok(result(&self.world).unwrap())
    }

    pub fn now(&self) -> Instant {
        self.world.now().mono
    }

    pub fn until(&mut self, what: &str, limit: Duration, is_so: impl FnMut(&mut World) -> bool) -> Check {
        self.world.run_until(limit, is_so).map(drop).ok_or_else(|| format!("not within {limit:?}: {what}"))
    }

    pub fn claim(&mut self, i: NodeIndex, key: &[u8], permits: u32) -> Option<u64> {
        let how = Claim { permits, ..Claim::default() };
        self.world.claim(i, key.into(), how, 0).ok().map(|claim| claim.id)
    }

    pub fn release(&mut self, i: NodeIndex, claim: u64) {
        // Some tests claim directly from the engine.
        if self.world.release(i, claim).is_err() {
            self.world.call(i, |engine, now, out| engine.release(now, claim, out));
        }
    }

    /// Returns the claim and its fencing token.
    pub fn lock(&mut self, i: NodeIndex, key: &[u8]) -> Result<(u64, u64), String> {
        let claim = self.claim(i, key, 1).ok_or("the claim is refused")?;
        let what = format!("{} gets a free lock", self.world.name(i));
        self.until(&what, secs(60), |world| world.fence(i, claim).is_some())?;
        Ok((claim, self.world.fence(i, claim).unwrap()))
    }

    pub fn write(&mut self, i: NodeIndex, key: &[u8], expected: Option<u64>) -> Result<Answer, String> {
        let writes = vec![Write { key: key.into(), value: Some(key.into()), expected, expiry: None }];
        let number = self.world.call(i, |engine, now, out| engine.write_agreed(now, writes, out));
        self.answer(i, number.map_err(|e| e.text)?)
    }

    pub fn answer(&mut self, i: NodeIndex, number: u64) -> Result<Answer, String> {
        let answer = |world: &World| {
            world.completions(i).iter().find_map(|completion| match completion {
                Completion::Agreed(Agreed::Done { number: done, answer }) if *done == number => Some(*answer),
                _ => None,
            })
        };
        self.until("the voters answer", secs(20), |world| answer(world).is_some())?;
        answer(&self.world).flatten().ok_or_else(|| "the session has ended before the answer".into())
    }

    pub fn has_warned(&self, i: NodeIndex, about: &str) -> bool {
        let mut warnings = self.world.events(i).iter().filter(|(_, event)| event.kind == EventKind::Warning);
        warnings.any(|(_, event)| format!("{:?}", event.text).contains(about))
    }
}
