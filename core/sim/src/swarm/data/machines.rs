//! Starts the members of the data swarm, and opens their data.

use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use super::acknowledgements::Wait;
use super::collections::Journals;
use super::readers::Readers;
use super::{Checked, LOG, OBJECTS, Object, Trial};
use crate::NodeIndex;
use crate::disk::Disk;
use crate::world::identities::certify;
use crate::world::{Lockers, address};
use bruit_proto::config::{Authorship, Config};
use bruit_proto::replication::version_vector::VersionVector;
use bruit_proto::session::Phase;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::certificate::Role;

pub(super) const FORGET_DEAD: Duration = Duration::from_secs(40);

#[derive(Default)]
pub(super) struct Machine {
    pub state: State,
    pub disk: Option<Disk>,
    pub lockers: Lockers,
    pub started: Instant,
    pub backup: Option<Disk>,
    /// Its disk may have lost what it had synced, at any time since it was empty.
    pub is_damaged: bool,
    /// Its disk has had errors in this run.
    pub is_failing: bool,
    /// What the current opening has, or what the last one had.
    pub knows: [VersionVector; OBJECTS],
    /// The events that retention had removed while its disk was failing. It never stored some, and may forget that they existed.
    pub removed: VersionVector,
    /// What any opening has had.
    pub has_had: [VersionVector; OBJECTS],
    /// By object and number.
    pub waits: SortedMap<(Object, u64), Wait>,
    /// When it began to leave, and what it had then of the objects whose hand-over has no verdict yet.
    pub leave: Option<(Instant, Vec<(Object, VersionVector)>)>,
    pub journals: Journals,
    pub readers: Readers,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Running,
    Down,
    Leaving,
    Gone,
}

impl Trial<'_> {
    /// `clone`: the disk that it starts with.
    pub(super) fn add_machine(&mut self, seeds: &[NodeIndex], clone: Option<Disk>) -> Checked<NodeIndex> {
        let i = self.machines.len();
        let mut config = Config::new();
        if i > 0 || !self.plan.has_root {
            config.seeds = seeds.iter().map(|&seed| address(seed).to_string()).collect();
        }
        (config.forget_dead, config.sync_interval) = (FORGET_DEAD, Duration::from_secs(5));
        // Later machines may run only once, which the option is not for.
        config.keep_writer_ids = self.plan.keeps_writer_ids && i < 3;
        if self.plan.has_voters() {
            config.set("quorum", "n0,n1,n2").and(config.set("quorum_lease", "2s")).map_err(|error| error.text)?;
        }
        if self.plan.is_signed {
            certify(&mut config, Role::MANAGER, Authorship::Require);
        }
        if self.plan.has_clock_skew {
            self.world.clock.wall_ms = self.rng.below(4_000) as i64 - 2_000;
        }
        self.world.add(&format!("n{i}"), config);
        let is_clone = clone.is_some();
        let disk = clone.or_else(|| self.plan.is_durable.then(|| Disk::new(self.rng.next_u64())));
        self.machines.push(Machine { disk, ..Machine::default() });
        self.machines[i].journals.is_unknown = [is_clone; LOG];
        self.boot(i);
        self.open_all(i).map(|()| i)
    }

    /// Starts a member that is down, without opening anything.
    pub(super) fn restart(&mut self, i: NodeIndex) {
        self.note(i, "starts");
        if self.machines[i].disk.is_none() {
            self.on_amnesia(i);
        }
        self.world.restart(i, None);
        self.boot(i);
    }

    fn boot(&mut self, i: NodeIndex) {
        let machine = &mut self.machines[i];
        (machine.state, machine.is_failing, machine.started) = (State::Running, false, self.world.now().mono);
        if let Some(disk) = &machine.disk {
            disk.set_room(u64::MAX);
            self.world.attach_disk(i, disk);
            self.world.attach_lockers(i, &machine.lockers);
            self.world.set_flush_hook(i, machine.journals.hook(self.rng.next_u64()));
        }
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
    }

    /// Whether any disk has been damaged so far.
    pub(super) fn has_damage(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_damaged)
    }

    pub(super) fn is_open(&self, i: NodeIndex, object: Object) -> bool {
        let session = self.world.session(i, self.ids[object]);
        self.machines[i].state == State::Running && session.is_some_and(|session| session.phase() == Phase::Open)
    }

    pub(super) fn open_all(&mut self, i: NodeIndex) -> Checked {
        for object in 0..OBJECTS {
            if self.machines[i].state == State::Running && !self.is_open(i, object) {
                if object == LOG {
                    self.open_log(i)?
                } else {
                    self.open_collection(i, object)?
                }
                self.observe(i)?;
            }
        }
        Ok(())
    }

    /// The process has ended.
    pub(super) fn on_down(&mut self, i: NodeIndex) {
        self.follow_heirs(i);
        let machine = &mut self.machines[i];
        machine.state = if machine.state == State::Leaving { State::Gone } else { State::Down };
        machine.waits.clear();
        machine.readers.close();
        machine.disk.iter().for_each(Disk::kill_program);
    }

    /// Gives a member that is down another disk.
    pub(super) fn swap_disk(&mut self, i: NodeIndex, disk: Disk) {
        let machine = &mut self.machines[i];
        (machine.disk, machine.journals) = (Some(disk), Journals::default());
        self.on_amnesia(i);
    }

    /// A member will start without what it had.
    pub(super) fn on_amnesia(&mut self, i: NodeIndex) {
        let machine = &mut self.machines[i];
        (machine.knows, machine.readers) = Default::default();
        self.round.amnesiacs.insert(i);
    }

    /// What an operator does after the faults: starts all members, and restarts those whose disks have failed.
    pub(super) fn repair(&mut self) -> Checked {
        self.world.heal();
        self.world.set_network(Default::default()).map_err(|error| error.text)?;
        self.round.crashes_at_acknowledgement = false;
        for i in 0..self.machines.len() {
            self.machines[i].journals.set_racing(false);
            if self.machines[i].state == State::Running && self.machines[i].is_failing {
                if self.rng.chance(1, 2) { self.kill(i) } else { self.stop(i) }
            }
            self.machines[i].disk.iter().for_each(Disk::cancel_faults);
            if self.machines[i].state == State::Down {
                self.restart(i);
            }
            self.open_all(i)?;
        }
        // A member whose seeds are gone would not find the others by itself.
        let addresses: Vec<_> = self.running().into_iter().map(|i| vec![address(i)]).collect();
        for i in self.running() {
            self.world.call(i, |engine, now, out| engine.join(now, &addresses, out)).map_err(|error| error.text)?;
        }
        Ok(())
    }

    /// The operator forgets the members that have left without reaching everybody. After disk damage, that includes the holders
    /// that `catch_up_stalled` names. Any other wait for a holder remains a failure.
    pub(super) fn forget_departed(&mut self) {
        for gone in (0..self.machines.len()).filter(|&i| self.machines[i].state == State::Gone) {
            let name = self.world.name(gone).clone();
            for i in self.running() {
                let misses =
                    |id| self.world.session(i, id).is_some_and(|s| s.acks().replicas.missing().contains(&name));
                let stall = self.world.session(i, self.ids[LOG]).and_then(|session| session.catch_up_stall());
                let is_named = stall.is_some_and(|(cause, _)| cause.contains(&format!("{:?}", name.as_str())));
                if (self.ids.into_iter().any(misses) || is_named && self.has_damage())
                    && self.world.call(i, |engine, now, out| engine.forget(now, &name, out)).is_err()
                {
                    self.world.forget_replica(i, &name);
                }
            }
        }
    }
}
