//! Checks the wait with which edition 2 opens data without stores, in small clusters of its own.
//!
//! The only replica goes away, and newcomers open the data. None may read while that copy exists out of its reach, and all may once
//! the copy is back or is known to be lost.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, NAME, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Error;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::rng::Rng;
use bruit_proto::session::SyncState;
use bruit_proto::time::Duration;

const CASES: usize = 4;

/// The seed. It opens nothing.
const BYSTANDER: NodeIndex = 0;
const KEEPER: NodeIndex = 1;

const SETTLING: Duration = Duration::from_secs(5);
/// Enough for the failure detector, and for a replica to conclude that it is alone.
const OUTAGE: Duration = Duration::from_secs(40);
/// As often as a caller asks.
const POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Paused,
    CutOff,
    PoweredOff,
    Killed,
    /// It restarts, and opens nothing.
    Restarted,
    /// A member with another name and no disk takes its address.
    Replaced,
    /// Only with a disk, because a last copy in memory is parked or reported as lost.
    Closed,
    /// The bystander is paused too, so no seed answers.
    Outage,
    /// The keeper is the voter, and has a disk. All are killed, and the newcomers are among their own seeds.
    OutageOfVoters,
}

const FATES: [Fate; 9] = {
    use Fate::*;
    [Paused, CutOff, PoweredOff, Killed, Restarted, Replaced, Closed, Outage, OutageOfVoters]
};

struct Run<'a> {
    plan: &'a Plan,
    world: World,
    is_log: bool,
    disk: Option<Disk>,
    fate: Fate,
    newcomers: Vec<NodeIndex>,
}

/// An error describes a broken invariant.
pub fn check(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    (0..CASES).try_for_each(|_| {
        let (world, is_log, fate) = (World::new(rng.next_u64()), rng.chance(1, 2), FATES[rng.index(FATES.len())]);
        let disk =
            (rng.chance(1, 2) || matches!(fate, Fate::Closed | Fate::OutageOfVoters)).then(|| Disk::new(plan.seed));
        let mut run = Run { plan, world, is_log, disk, fate, newcomers: Vec::new() };
        let checked = run.play(&mut rng);
        checked.map_err(|failure| format!("{failure} ({fate:?}, log: {is_log}, disk: {})", run.disk.is_some()))
    })
}

impl Run<'_> {
    fn play(&mut self, rng: &mut Rng) -> Checked {
        self.add(None);
        self.add(self.disk.clone());
        self.open(KEEPER)?;
        self.write()?;
        self.world.run_for(SETTLING);
        self.strike()?;
        self.watch(Duration::from_millis(1 << rng.below(16)))?;
        // Other newcomers may answer before the only member that knows the keeper.
        self.world.slow(BYSTANDER, Duration::from_micros(1 << rng.below(15)));
        let joined = Vec::from_iter((0..=rng.index(3)).map(|_| {
            let i = self.add(rng.chance(1, 2).then(|| Disk::new(rng.next_u64())));
            self.world.run_for(Duration::from_micros(1 << rng.below(20)));
            i
        }));
        for i in joined {
            self.newcomers.push(i);
            self.open(i)?;
            self.world.run_for(Duration::from_micros(1 << rng.below(13)));
            if rng.chance(1, 3) {
                self.watch(Duration::from_millis(1 << rng.below(16)))?;
            }
        }
        if self.is_lost() && self.fate != Fate::PoweredOff {
            return self.await_readable("although the only copy has ended with its process");
        }
        self.watch(OUTAGE)?;
        if self.newcomers.len() > 1 && rng.chance(1, 2) {
            let impatient = self.newcomers.remove(0);
            self.world.close(impatient, self.id()).map_err(text)?;
            self.watch(SETTLING)?;
        }
        if self.fate == Fate::Paused && self.disk.is_none() && rng.chance(1, 2) {
            self.fate = Fate::Killed;
            self.world.kill(KEEPER);
            let late = self.add(None);
            self.newcomers.push(late);
            self.open(late)?;
            return self.await_readable("after the paused copy has ended");
        }
        if matches!(self.fate, Fate::PoweredOff | Fate::Killed) && rng.chance(1, 2) {
            self.forget_keeper();
        } else {
            self.bring_back()?;
        }
        self.await_readable("after the outage")
    }

    fn strike(&mut self) -> Checked {
        match self.fate {
            Fate::Paused => self.world.pause(KEEPER),
            Fate::CutOff => self.world.part(&[KEEPER], &[BYSTANDER]),
            Fate::PoweredOff => self.world.power_off(KEEPER),
            Fate::Killed => self.world.kill(KEEPER),
            Fate::Restarted => self.restart_keeper(),
            Fate::Replaced => {
                let i = self.world.replace(KEEPER, "other");
                self.boot(i, None);
            }
            Fate::Closed => self.world.close(KEEPER, self.id()).map_err(text)?,
            Fate::Outage => [BYSTANDER, KEEPER].into_iter().for_each(|i| self.world.pause(i)),
            Fate::OutageOfVoters => [BYSTANDER, KEEPER].into_iter().for_each(|i| self.world.kill(i)),
        }
        Ok(())
    }

    fn bring_back(&mut self) -> Checked {
        match self.fate {
            Fate::Paused => self.world.resume(KEEPER),
            Fate::CutOff => self.world.heal(),
            Fate::Outage => [BYSTANDER, KEEPER].into_iter().for_each(|i| self.world.resume(i)),
            Fate::Restarted | Fate::Closed => self.open(KEEPER)?,
            Fate::PoweredOff | Fate::Killed | Fate::Replaced | Fate::OutageOfVoters => {
                if self.fate == Fate::Replaced {
                    self.world.kill(KEEPER + 1);
                }
                self.restart_keeper();
                self.open(KEEPER)?;
            }
        }
        Ok(())
    }

    fn forget_keeper(&mut self) {
        let name = self.world.name(KEEPER).clone();
        for i in self.newcomers.clone() {
            if self.world.call(i, |engine, now, out| engine.forget(now, &name, out)).is_err() {
                self.world.forget_replica(i, &name);
            }
        }
        self.disk = None;
    }

    fn is_lost(&self) -> bool {
        self.disk.is_none() && matches!(self.fate, Fate::PoweredOff | Fate::Killed | Fate::Restarted | Fate::Replaced)
    }

    /// Returns a newcomer that has to wait, and why.
    fn poll(&mut self) -> Checked<Option<(NodeIndex, SyncState)>> {
        self.world.run_for(POLL);
        let (id, mut waiting) = (self.id(), None);
        for i in self.newcomers.clone() {
            let state = self.world.sync_state(i, id, 0).map_err(text)?;
            let events = self.world.event_log(i, id).map(|log| log.events());
            let is_empty = events.or_else(|| Some(self.world.replica(i, id)?.len() as u64)) == Some(0);
            match state {
                SyncState::Done if is_empty && !self.is_lost() => {
                    return Err(format!("n{i} reads a false \"missing\""));
                }
                SyncState::Done => {}
                state => waiting = Some((i, state)),
            }
        }
        Ok(waiting)
    }

    fn watch(&mut self, time: Duration) -> Checked {
        (0..time.as_millis() / POLL.as_millis()).try_for_each(|_| self.poll().map(drop))
    }

    fn await_readable(&mut self, when: &str) -> Checked {
        let end = self.world.now().mono + CONVERGENCE;
        while let Some((i, state)) = self.poll()? {
            if end < self.world.now().mono {
                return Err(format!("n{i} cannot open the data {when}: {state:?}"));
            }
        }
        Ok(())
    }

    fn add(&mut self, disk: Option<Disk>) -> NodeIndex {
        let (i, mut config) = (self.world.len(), Config::new());
        config.imply_edition(if i > KEEPER { 2 } else { 1 });
        config.seeds = [address(BYSTANDER).to_string()].into();
        if self.fate == Fate::Killed && self.disk.is_some() && self.plan.seed.is_multiple_of(2) {
            config.forget_dead = OUTAGE / 2;
        }
        if self.fate == Fate::OutageOfVoters {
            config.seeds.extend([KEEPER, i].into_iter().filter(|_| i > KEEPER).map(|seed| address(seed).to_string()));
            config.set("quorum", "n1").expect("it is a name");
        }
        self.world.add(&format!("n{i}"), config);
        if self.fate == Fate::CutOff && i > KEEPER {
            self.world.part(&[KEEPER], &[i]);
        }
        self.boot(i, disk);
        i
    }

    fn restart_keeper(&mut self) {
        if self.world.is_up(KEEPER) {
            self.world.kill(KEEPER);
        }
        self.disk.iter().for_each(Disk::kill_program);
        self.world.restart(KEEPER, None);
        self.boot(KEEPER, self.disk.clone());
    }

    fn boot(&mut self, i: NodeIndex, disk: Option<Disk>) {
        disk.iter().for_each(|disk| self.world.attach_disk(i, disk));
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
    }

    fn id(&self) -> CollectionId {
        if self.is_log { log_id(NAME) } else { collection_id(Kind::Map, NAME, Duration::ZERO) }
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        let tuning = self.plan.tuning();
        let opened = match self.is_log {
            true => self.world.open_log(i, (NAME, &Config::new(), Default::default()), tuning, |_, _| {}),
            false => self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), tuning, |_| {}),
        };
        opened.map(drop).map_err(text)
    }

    fn write(&mut self) -> Checked {
        let id = self.id();
        let written = match self.is_log {
            true => self.world.append(KEEPER, id, &[&[("", b"event")]]).remove(0).map(drop),
            false => {
                self.world.use_replica(KEEPER, id, |map, now| map.put(now, b"key", b"", None)).transpose().map(drop)
            }
        };
        written.map_err(text)
    }
}

fn text(error: Error) -> String {
    error.text
}
