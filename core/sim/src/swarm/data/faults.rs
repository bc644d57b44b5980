//! The faults of one round of the data swarm.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::machines::{FORGET_DEAD, State};
use super::{Checked, Fault, LOG, OBJECTS, Trial};
use crate::disk::Disk;
use crate::{Network, NodeIndex};
use bruit_proto::replication::store_names::JOURNAL_SUFFIX;
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::Duration;

const MEMBERS_MAX: usize = 7;

#[derive(Default)]
pub(super) struct Round {
    /// The true replica set: the members that had converged when the round began, and have not given anything up since.
    pub set: SortedSet<NodeIndex>,
    /// One side of the partition. Empty if there is none.
    side: SortedSet<NodeIndex>,
    is_long: bool,
    /// The side that may have dropped the other from its replica set.
    pub expiring: SortedSet<NodeIndex>,
    /// The members that may have lost their replica set.
    pub amnesiacs: SortedSet<NodeIndex>,
    /// The only seeds of the members that have joined.
    pub newcomers_seeds: SortedSet<NodeIndex>,
    pub crashes_at_acknowledgement: bool,
    /// The only voter that may lose its state.
    voter: NodeIndex,
}

pub(super) fn remove_voter_store(disk: &Disk) {
    let of_voter = disk.list().into_iter().filter(|(name, _)| name.starts_with("raft"));
    of_voter.for_each(|(name, _)| _ = disk.directory().remove(&name));
}

impl Trial<'_> {
    pub(super) fn run_round(&mut self) -> Checked {
        self.round = Round { set: self.running().into_iter().collect(), voter: self.rng.index(3), ..Round::default() };
        for i in self.running() {
            let machine = &mut self.machines[i];
            machine.journals.set_racing(true);
            machine.readers.is_paused = self.rng.chance(1, 3);
            if self.plan.has(Fault::RestoredBackup) && (machine.backup.is_none() || self.rng.chance(1, 2)) {
                machine.backup = machine.disk.as_ref().map(|disk| disk.back_up(self.rng.next_u64()));
            }
        }
        self.work_for(Duration::from_secs(1))?;
        self.disturb_network()?;
        let is_of_network =
            |fault: &Fault| matches!(fault, Fault::PacketLoss | Fault::Partition | Fault::LongPartition);
        let faults: Vec<_> = self.plan.faults.iter().copied().filter(|fault| !is_of_network(fault)).collect();
        for _ in 0..2 + self.rng.index(4) {
            if let Some(&fault) = faults.get(self.rng.index(faults.len().max(1))) {
                self.inject(fault)?;
            }
            let time = Duration::from_millis(200 + self.rng.below(1500));
            self.work_for(time)?;
            if let Some(i) = self.pick(|machine| machine.state == State::Down).filter(|_| self.rng.chance(2, 3)) {
                self.restart(i);
                self.open_all(i)?;
            }
        }
        // Waits and leaves may end only now, after the failure detector has spoken.
        self.pass(Duration::from_secs(6))
    }

    pub(super) fn work_for(&mut self, time: Duration) -> Checked {
        let end = self.world.now().mono + time;
        while self.world.now().mono < end {
            self.work()?;
            let pause = if self.rng.chance(1, 3) { 0 } else { self.rng.below(100) };
            self.pass(Duration::from_millis(pause))?;
        }
        Ok(())
    }

    fn disturb_network(&mut self) -> Checked {
        if self.plan.has(Fault::PacketLoss) && self.rng.chance(1, 2) {
            self.world.set_network(Network { duplicate: 0.05, ..Network::lossy(0.1) }).map_err(|error| error.text)?;
        }
        let is_long = self.plan.has(Fault::LongPartition) && self.rng.chance(1, 3);
        if !(is_long || self.plan.has(Fault::Partition) && self.rng.chance(2, 3)) {
            return Ok(());
        }
        let (left, right): (Vec<_>, Vec<_>) = self.running().into_iter().partition(|_| self.rng.chance(1, 2));
        self.story.push(format!("{} partition of {left:?} from {right:?}, long: {is_long}", self.time()));
        self.world.part(&left, &right);
        (self.round.side, self.round.is_long) = (left.iter().copied().collect(), is_long);
        if is_long {
            self.round.expiring =
                [left, right].into_iter().filter(|side| side.len() * 2 > self.round.set.len()).flatten().collect();
            self.pass(FORGET_DEAD + Duration::from_secs(30))?;
        }
        Ok(())
    }

    pub(super) fn may_go_down(&self, i: NodeIndex) -> bool {
        !self.plan.has_voters() || i >= 3 || i == self.round.voter
    }

    fn inject(&mut self, fault: Fault) -> Checked {
        let harms_disk =
            matches!(fault, Fault::BadSector | Fault::LostSegment | Fault::ReplacedMachine | Fault::RestoredBackup);
        let keeps_state = self.plan.has_voter_outages && self.plan.is_durable && !harms_disk;
        let victims: Vec<_> = self.running().into_iter().filter(|&i| keeps_state || self.may_go_down(i)).collect();
        let Some(&i) = victims.get(self.rng.index(victims.len().max(1))) else { return Ok(()) };
        self.note(i, &format!("{fault:?}"));
        self.count(&format!("{fault:?}"));
        match (fault, self.machines[i].disk.clone()) {
            (Fault::Joiner, _) => _ = self.join(i)?,
            (Fault::ShortLives, _) => self.live_briefly(i)?,
            (Fault::CleanStop, _) => self.stop(i),
            (Fault::Blackout, _) => victims.into_iter().for_each(|i| self.cut_power(i)),
            (Fault::Close, _) => self.close(i)?,
            (Fault::IdleRestart, _) => {
                // A newcomer believes a member without seeds.
                let i = if self.plan.has_root && victims.contains(&0) { 0 } else { i };
                self.kill(i);
                self.restart(i);
                self.strand_with_newcomer(i)?;
            }
            (Fault::CrashAtAcknowledgement, Some(_)) => {
                self.round.crashes_at_acknowledgement = true;
                self.join(i)?;
            }
            (Fault::PowerCut, Some(disk)) if self.is_open(i, 0) && self.rng.chance(1, 3) => {
                // So many changes take a transaction of several records. The power fails near its commit.
                (0..30).for_each(|_| _ = self.change(i, 0));
                disk.lose_power_after(3 + self.rng.below(4));
                self.pass(Duration::from_millis(250))?;
            }
            (Fault::PowerCut, Some(disk)) => {
                let changes = self.rng.below(8);
                disk.lose_power_after(changes);
                if changes < 2 && self.is_open(i, LOG) {
                    self.append_long_batch(i);
                    self.observe(i)?;
                } else {
                    self.write(i, LOG)?;
                }
            }
            (Fault::DiskError | Fault::FullDisk, Some(disk)) => {
                if fault == Fault::FullDisk {
                    disk.set_room(disk.list().iter().map(|(_, len)| len).sum::<u64>() + self.rng.below(2000));
                } else {
                    disk.fail_after(self.rng.below(if self.plan.has_large_writes { 10 } else { 6 }));
                }
                self.machines[i].is_failing = true;
                self.round.amnesiacs.insert(i);
                self.write(i, LOG)?;
                self.strand_with_newcomer(i)?;
            }
            (Fault::BadSector | Fault::LostSegment, Some(disk)) => {
                self.stop(i);
                self.damage(i, &disk, fault);
            }
            (Fault::ReplacedMachine, Some(_)) => {
                self.cut_power(i);
                let disk = Disk::new(self.rng.next_u64());
                self.swap_disk(i, disk);
            }
            (Fault::RestoredBackup, Some(_)) => {
                self.kill(i);
                if let Some(backup) = self.machines[i].backup.take() {
                    // A voter that is down cannot witness the rollback, so only the documented restore is safe.
                    if self.plan.has_voters() && (0..3).any(|j| j != i && self.machines[j].state == State::Down) {
                        remove_voter_store(&backup);
                    }
                    self.swap_disk(i, backup);
                    self.machines[i].journals.is_unknown = [true; LOG];
                }
            }
            _ => self.kill(i),
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, i: NodeIndex) {
        self.world.kill(i);
        self.on_down(i);
    }

    pub(super) fn cut_power(&mut self, i: NodeIndex) {
        self.machines[i].disk.iter().for_each(Disk::lose_power);
        self.machines[i].lockers = Default::default();
        self.world.power_off(i);
        self.on_down(i);
    }

    pub(super) fn stop(&mut self, i: NodeIndex) {
        self.machines[i].disk.iter().for_each(Disk::cancel_faults);
        let open: Vec<_> = (0..LOG).filter(|&object| self.is_open(i, object)).collect();
        if self.world.stop(i).is_ok() {
            open.into_iter().for_each(|object| self.expect_exact_reload(i, object));
        }
        self.on_down(i);
    }

    /// Gives up a replica until the member next opens everything.
    fn close(&mut self, i: NodeIndex) -> Checked {
        let object = self.rng.index(OBJECTS);
        if !self.is_open(i, object) || !self.plan.is_durable {
            return Ok(());
        }
        self.round.set.remove(&i);
        self.machines[i].waits.retain(|&(of, _), _| of != object);
        if object == LOG {
            self.machines[i].readers.close();
        }
        // An error says that the disk has failed.
        let _ = self.world.close(i, self.ids[object]);
        self.observe(i)
    }

    fn damage(&mut self, i: NodeIndex, disk: &Disk, fault: Fault) {
        let is_segment = |name: &str| name.contains("/segment-");
        let hits_journal = fault == Fault::BadSector && self.rng.chance(1, 2);
        let is_fit = |name: &str| if hits_journal { !name.contains('/') } else { is_segment(name) };
        let mut files: Vec<(String, u64)> = disk.list();
        files.retain(|(name, len)| is_fit(name) && *len > 0);
        let Some((name, len)) = files.get(self.rng.index(files.len().max(1))) else { return };
        let at = self.rng.index(*len as usize);
        match fault {
            Fault::LostSegment => _ = disk.directory().remove(name),
            _ if self.rng.chance(1, 3) => disk.spoil(name, at / 4096),
            _ => disk.damage(name, |bytes| bytes[at] ^= 1 << (at % 8)),
        }
        self.note(i, &format!("{name} is damaged at {at} of {len}"));
        self.machines[i].is_damaged = true;
        self.machines[i].journals.is_unknown = [true; LOG];
        self.round.amnesiacs.insert(i);
    }

    /// A new member on the same side of the partition as `beside`.
    fn join(&mut self, beside: NodeIndex) -> Checked<Option<NodeIndex>> {
        if self.machines.iter().filter(|machine| machine.state != State::Gone).count() >= MEMBERS_MAX {
            return Ok(None);
        }
        let (i, is_left) = (self.machines.len(), self.round.side.contains(&beside));
        let far: Vec<_> = (0..i).filter(|other| self.round.side.contains(other) != is_left).collect();
        if is_left {
            self.round.side.insert(i);
        }
        if self.round.is_long {
            // With this member its side may be a majority.
            self.round.expiring.extend((0..=i).filter(|other| !far.contains(other)));
        }
        self.world.part(&[i], &far);
        let seed = if self.rng.chance(1, 4) { self.rng.index(3) } else { beside };
        self.round.newcomers_seeds.insert(seed);
        let clone =
            self.machines[beside].backup.as_ref().filter(|_| self.rng.chance(1, 3)).map(|disk| disk.back_up(i as u64));
        if let Some(clone) = &clone {
            // Only the collections. Their replica sets are old, and lack the original.
            clone
                .list()
                .iter()
                .filter(|(name, _)| !name.ends_with(JOURNAL_SUFFIX))
                .for_each(|(name, _)| _ = clone.directory().remove(name));
            self.round.amnesiacs.extend([i, beside]);
            self.count("clone");
        }
        self.add_machine(&[seed], clone)?;
        self.machines[i].journals.set_racing(true);
        (0..OBJECTS).try_for_each(|object| self.write(i, object)).map(|()| Some(i))
    }

    /// Sometimes cuts a member off, and lets a newcomer depend on it alone.
    fn strand_with_newcomer(&mut self, i: NodeIndex) -> Checked {
        if !self.plan.has(Fault::Joiner) || !self.round.side.is_empty() || self.round.is_long || self.rng.chance(1, 4) {
            return Ok(());
        }
        let others: Vec<_> = (0..self.machines.len()).filter(|&other| other != i).collect();
        self.world.part(&[i], &others);
        self.round.side.insert(i);
        self.join(i).map(drop)
    }

    fn live_briefly(&mut self, beside: NodeIndex) -> Checked {
        let mut group = Vec::new();
        for _ in 0..1 + self.rng.index(2) {
            group.extend(self.join(beside)?);
        }
        let time = Duration::from_millis(self.rng.below(2000));
        self.work_for(time)?;
        if self.rng.chance(1, 3) {
            let others: Vec<_> = (0..self.machines.len()).filter(|i| !group.contains(i)).collect();
            self.world.part(&group, &others);
        }
        for &i in &group {
            (0..OBJECTS).try_for_each(|object| self.write(i, object))?;
        }
        group.into_iter().try_for_each(|i| self.leave(i))
    }
}
