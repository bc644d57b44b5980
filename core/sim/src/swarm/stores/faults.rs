//! The faults of the stores swarm, and the operator's commands.

use alloc::format;
use alloc::vec::Vec;

use super::{Checked, MACHINES, MAP, NAME, TOPIC, Trial};
use crate::NodeIndex;
use crate::disk::Disk;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::log::replica::Log;
use bruit_proto::replication::catalog::Edit;
use bruit_proto::replication::peers::Copies;
use bruit_proto::time::Duration;

impl Trial {
    pub(super) fn inject(&mut self) -> Checked {
        let i = self.rng.index(MACHINES);
        match self.rng.index(22) {
            0..3 => self.crash(i),
            3 => (0..MACHINES).for_each(|i| self.crash(i)),
            4..9 => (0..MACHINES).for_each(|i| self.restart(i)),
            9..12 => self.partition(),
            12..14 => {
                self.note("heal", ());
                self.world.heal();
            }
            14 => self.empty_store(i),
            15 if i.is_multiple_of(2) => return self.roll_back(),
            15 => return self.empty_during_outage(),
            16 => self.delete_map(i),
            17 => return self.change_behind_a_client(),
            18 => return self.isolate_a_consumer(),
            19 => return self.crash_after_a_change(),
            _ => self.change_stores(i),
        }
        Ok(())
    }

    fn crash(&mut self, i: NodeIndex) {
        if !self.world.is_up(i) {
            return;
        }
        if self.rng.chance(1, 2) {
            self.note("kill", i);
            self.world.kill(i);
            self.disks[i].kill_program();
        } else {
            self.note("power cut", i);
            self.world.power_off(i);
            self.disks[i].lose_power();
        }
    }

    pub(super) fn restart(&mut self, i: NodeIndex) {
        if !self.world.is_up(i) {
            self.note("restart", i);
            self.disks[i].kill_program();
            self.world.restart(i, None);
            self.attach(i);
        }
    }

    fn partition(&mut self) {
        let all = (0..MACHINES).chain(self.clients.iter().map(|client| client.node));
        let (few, rest): (Vec<_>, Vec<_>) = Vec::from_iter(all).into_iter().partition(|_| self.rng.chance(1, 3));
        self.world.heal();
        match self.rng.index(6) {
            0 => self.cut(&few, &rest),
            1 => self.cut(&rest, &few),
            _ => {
                self.note("partition", &few);
                self.world.part(&few, &rest);
            }
        }
    }

    fn cut(&mut self, from: &[NodeIndex], to: &[NodeIndex]) {
        self.note("one-way cut", (from, to));
        from.iter().for_each(|&from| to.iter().for_each(|&to| self.world.cut(from, to)));
    }

    /// The directory of one store is lost. The others are a majority.
    fn empty_store(&mut self, i: NodeIndex) {
        let is_redundant = self.catalog().is_some_and(|catalog| catalog.stores.len() > 2);
        if self.is_steady() && is_redundant && !core::mem::replace(&mut self.has_lost_disk, true) {
            self.note("emptied store", i);
            self.world.kill(i);
            self.disks[i] = Disk::new(self.rng.next_u64());
            if self.rng.chance(1, 2) {
                self.restart(i);
            }
        }
    }

    /// A store confirms writes that another misses, and returns with an earlier copy of its directory.
    fn roll_back(&mut self) -> Checked {
        self.recover()?;
        let stores = self.stores();
        let [restored, .., absent] = stores[..] else { return Ok(()) };
        if stores.len() < 3 {
            return Ok(());
        }
        self.note("restored store", (restored, absent));
        let backup = self.disks[restored].synced();
        self.crash(absent);
        self.work_on(10)?;
        // The guarantee needs a running store that has those writes. The absent one may have confirmed some before its crash.
        let is_copied = |trial: &mut Trial| trial.is_copied_from(restored, stores[1]);
        self.await_condition("a store never gets the writes of another", is_copied)?;
        self.crash(restored);
        self.disks[restored] = backup;
        self.restart(restored);
        self.await_condition("a restored store does not rejoin", |trial| trial.world.live(restored) >= MACHINES - 1)?;
        self.restart(absent);
        self.recover()
    }

    fn is_copied_from(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let log = |i| self.world.event_log(i, log_id(NAME)).map(Log::known);
        let map = |i| self.world.replica(i, collection_id(MAP.0, MAP.2, MAP.1)).map(|map| map.known().common());
        [(log(from), log(to)), (map(from), map(to))]
            .into_iter()
            .all(|(all, copy)| all.is_none_or(|all| copy.is_some_and(|copy| copy.covers_all(all))))
    }

    /// Two stores confirm writes that the third misses. One of them loses its directory while the other is down.
    fn empty_during_outage(&mut self) -> Checked {
        self.recover()?;
        let [emptied, holder, absent] = self.stores()[..] else { return Ok(()) };
        self.note("store emptied during an outage", (emptied, holder, absent));
        self.crash(absent);
        self.work_on(10)?;
        [emptied, holder].into_iter().for_each(|i| self.crash(i));
        self.disks[emptied] = Disk::new(self.rng.next_u64());
        [emptied, absent].into_iter().for_each(|i| self.restart(i));
        self.work_on(60)?;
        self.recover()
    }

    fn work_on(&mut self, steps: u32) -> Checked {
        for _ in 0..steps {
            self.work()?;
            self.world.run_for(Duration::from_millis(50));
            self.observe()?;
        }
        Ok(())
    }

    fn change_stores(&mut self, operator: NodeIndex) {
        if self.has_lost_disk || !self.world.is_up(operator) {
            return;
        }
        let mut names = Vec::from_iter((0..MACHINES).map(|i| format!("n{i}")));
        for _ in 0..[0, 1, 2, 2, 2, 2, 3, 4][self.rng.index(8)] {
            names.swap_remove(self.rng.index(names.len()));
        }
        self.set_stores(operator, &Vec::from_iter(names.iter().map(|name| &**name)));
    }

    fn set_stores(&mut self, operator: NodeIndex, names: &[&str]) {
        let result = self.world.call(operator, |engine, now, out| {
            let edit = engine.change_of_stores(names, false)?;
            engine.edit_catalog(now, &edit, out)
        });
        self.note(if result.is_ok() { "change of the stores" } else { "refused change" }, (operator, names));
    }

    /// A client misses a whole change, and writes as soon as it returns.
    fn change_behind_a_client(&mut self) -> Checked {
        self.recover()?;
        let Some(client) = self.clients.first().map(|client| client.node) else { return Ok(()) };
        self.note("stale client", client);
        self.world.pause(client);
        self.change_stores(0);
        self.world.run_for(Duration::from_millis(500 + self.rng.below(1500)));
        self.world.resume(client);
        self.put(0)?;
        self.watch(20, |_| false)
    }

    /// All machines crash as soon as a change has ended, and sometimes all clients.
    fn crash_after_a_change(&mut self) -> Checked {
        self.recover()?;
        let before = self.catalog().map(|catalog| catalog.epoch);
        let stores = self.stores();
        match (0..MACHINES).find(|i| !stores.contains(i)).filter(|_| self.rng.chance(1, 2)) {
            Some(newcomer) => self.set_stores(0, &[&format!("n{newcomer}")]),
            None => self.change_stores(0),
        }
        let has_ended = |trial: &Trial, i| {
            trial.world.engine(i).catalog().is_some_and(|it| it.change.is_none() && Some(it.epoch) != before)
        };
        let count = [1, MACHINES][self.rng.index(2)];
        self.watch(500, |trial| (0..MACHINES).filter(|&i| has_ended(trial, i)).count() >= count)?;
        self.note("crash after a change", ());
        (0..MACHINES).for_each(|i| self.crash(i));
        if self.rng.chance(1, 2) {
            (0..self.clients.len()).for_each(|_| self.kill_client(0));
        }
        Ok(())
    }

    /// The new stores lose their majority to an emptied directory, just after the joint epoch has begun.
    pub(super) fn empty_during_a_change(&mut self) -> Checked {
        self.recover()?;
        let stores = self.stores();
        let Some(newcomer) = (1..MACHINES).rfind(|i| !stores.contains(i)) else { return Ok(()) };
        let names = [newcomer, stores[0]].map(|i| format!("n{i}"));
        let count = 1 + self.rng.index(2);
        self.set_stores(0, &[&*names[0], &*names[1]][..count]);
        let is_joint = |trial: &Trial| trial.catalog().is_some_and(|catalog| catalog.is_joint());
        self.watch(2000, is_joint)?;
        // Once the newcomer has synchronized, the change can end, and its directory is then one that must not be lost.
        let joint = self.catalog().filter(|_| is_joint(self)).map(|catalog| catalog.epoch);
        let own = self.world.engine(newcomer).store_statuses();
        let has_synced = own.iter().any(|store| store.name == *self.world.name(newcomer) && store.is_synced);
        let is_behind = self.world.engine(newcomer).catalog().map(|catalog| catalog.epoch) < joint;
        if joint.is_some() && (is_behind || !has_synced) {
            self.note("store emptied during a change", newcomer);
            self.world.kill(newcomer);
            self.disks[newcomer] = Disk::new(self.rng.next_u64());
            self.work_on(10)?;
            self.restart(newcomer);
            self.work_on(20)?;
        }
        self.recover()
    }

    /// A consumer is cut off between the grant of a job and the confirmation of its attempt.
    fn isolate_a_consumer(&mut self) -> Checked {
        if self.clients.len() < 2 {
            return Ok(());
        }
        self.recover()?;
        (0..2).try_for_each(|at| self.consume(at))?;
        self.watch(500, |trial| (0..2).all(|at| !trial.is_stalled(at)))?;
        self.append(1);
        self.watch(100, |trial| (0..2).any(|at| trial.is_stalled(at)))?;
        let Some(node) = (0..2).find(|&at| self.is_stalled(at)).map(|at| self.clients[at].node) else { return Ok(()) };
        self.note("isolated consumer", node);
        let others = (0..MACHINES).chain(self.clients.iter().map(|client| client.node)).filter(|&i| i != node);
        let others = Vec::from_iter(others);
        if self.rng.chance(1, 2) {
            self.world.part(&[node], &others)
        } else {
            self.cut(&[node], &others)
        }
        for _ in 0..40 {
            self.world.run_for(Duration::from_millis(200));
            self.observe()?;
        }
        let coordinates = |log: &Log| log.groups.is_coordinating();
        let coordinator = (0..MACHINES).find(|&i| self.world.event_log(i, log_id(NAME)).is_some_and(coordinates));
        coordinator.filter(|_| self.rng.chance(1, 2)).into_iter().for_each(|i| self.crash(i));
        Ok(())
    }

    /// Observes the clients each millisecond, until the condition holds.
    fn watch(&mut self, millis: u32, is_met: impl Fn(&Trial) -> bool) -> Checked {
        for _ in 0..millis {
            if is_met(self) {
                break;
            }
            self.world.run_for(Duration::from_millis(1));
            self.observe()?;
        }
        Ok(())
    }

    fn delete_map(&mut self, operator: NodeIndex) {
        let id = collection_id(MAP.0, MAP.2, MAP.1);
        let item = self.catalog().and_then(|catalog| catalog.item(id).cloned()).filter(|_| self.world.is_up(operator));
        if let Some(edit) = item.map(|item| Edit::Delete(item.id, item.created)) {
            let result = self.world.call(operator, |engine, now, out| engine.edit_catalog(now, &edit, out));
            self.note("deletion", result.is_ok());
        }
    }

    /// The operator discards the directories of the members that are no longer stores.
    pub(super) fn retire_removed_stores(&mut self) {
        let stores = self.stores();
        for i in (3..MACHINES).filter(|i| !stores.contains(i)) {
            self.world.kill(i);
            self.disks[i] = Disk::new(self.rng.next_u64());
            self.restart(i);
        }
    }

    /// Two members that are not among the stores-to-be share data, and then the cluster adopts stores.
    pub(super) fn adopt(&mut self) -> Checked {
        let (map, log, options) = (collection_id(MAP.0, MAP.2, MAP.1), log_id(NAME), self.log_options());
        for i in [3, 4] {
            self.world.open_named_collection(i, MAP, self.tuning, |_| {}).map_err(|error| error.text)?;
            self.world
                .open_log(i, (NAME, &options, Default::default()), self.tuning, |_, _| {})
                .map_err(|it| it.text)?;
        }
        self.world.run_for(Duration::from_secs(5));
        for i in [3, 4, 3] {
            let number = self.ledger.add_earlier().to_le_bytes();
            self.world
                .use_replica(i, map, |map, now| map.put(now, &number, b"", None))
                .transpose()
                .map_err(|it| it.text)?;
            self.world.append(i, log, &[&[(TOPIC, &number)]]);
            self.world.begin_wait(i, log, 0, Copies::Majority).map_err(|error| error.text)?;
            self.world.run_for(Duration::from_millis(500));
        }
        self.set_stores(4, &["n0", "n1", "n2"]);
        let has_adopted =
            |trial: &mut Trial| trial.is_steady() && trial.catalog().is_some_and(|it| it.items.len() == 2);
        self.await_condition("the cluster does not adopt stores", has_adopted)?;
        let created = self.catalog().and_then(|catalog| Some(catalog.item(map)?.created));
        self.ledger.on_adopted(created.ok_or("the stores have not adopted the map")?);
        self.note("adoption", ());
        Ok(())
    }
}
