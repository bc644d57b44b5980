//! Short-lived writers on a calm network, where ids must be reused and nothing may be lost.

use alloc::format;
use alloc::vec::Vec;

use super::machines::State;
use super::{Checked, LOG, Trial};
use crate::NodeIndex;
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::executor::opening::collection_id;
use bruit_proto::time::{Duration, Now};

/// The name of the collections that only these writers use. The map is never open on a member that stays.
const JOBS: &str = "jobs";
const REPORTS: &str = "reports";
const RUNS: i64 = 4;

impl Trial<'_> {
    /// Each run overwrites a key, deletes its predecessor's and counts itself, all before its first sync. Then it leaves.
    pub(super) fn check_jobs(&mut self) -> Checked {
        self.world.set_network(Default::default()).map_err(|error| error.text)?;
        self.use_collection(0, Kind::Counter, |_, _| ())?;
        self.pass(Duration::from_secs(1))?;
        for run in 1..=RUNS {
            let i = self.add_machine(&[0], None)?;
            self.use_collection(i, Kind::Map, |map, now| {
                map.put(now, b"last", &[run as u8], None)?;
                map.put(now, &[run as u8], b"", None)?;
                map.delete(now, &[run as u8 - 1])
            })?
            .map_err(|error| error.text)?;
            self.count_run(i)?;
            (0..LOG).try_for_each(|object| self.write(i, object))?;
            let life = Duration::from_millis(self.rng.below(50));
            self.pass(life)?;
            self.leave(i)?;
            // Longer than the clocks differ.
            self.pass(Duration::from_secs(5))?;
            if self.machines[i].state != State::Gone {
                return Err(format!("n{i} has not left"));
            }
        }
        let reader = self.pick(|machine| machine.state == State::Running).expect("the seeds stay");
        self.use_collection(reader, Kind::Map, |_, _| ())?;
        self.pass(Duration::from_secs(2))?;
        let found = self.use_collection(reader, Kind::Map, |map, _| {
            (map.entries().values(), map.entries().get(&[RUNS as u8]).is_some())
        })?;
        if found != (2, true) {
            return Err(format!("jobs that replace each other's two values have left {found:?} at n{reader}"));
        }
        self.check_runs(RUNS, 1)?;
        if self.plan.is_durable { self.check_kills(1) } else { Ok(()) }
    }

    fn check_kills(&mut self, i: NodeIndex) -> Checked {
        let mut ids = 0;
        for run in 0..RUNS {
            self.count_run(i)?;
            self.pass(Duration::from_secs(5))?;
            if run == 1 {
                ids = self.use_collection(0, Kind::Counter, |counter, _| counter.known().common().len())?;
                // This write is numbered, but reaches neither a replica nor the disk.
                self.use_collection(i, Kind::Counter, |counter, now| {
                    counter
                        .add(now, b"runs", 1)
                        .and_then(|_| counter.add(now, b"runs", -1))
                        .map_err(|error| error.text)?;
                    counter.next_delta(now.mono).map(|(_, last)| counter.sent(last)).ok_or(format!("n{i} has no delta"))
                })??;
            }
            self.kill(i);
            self.restart(i);
        }
        self.check_runs(2 * RUNS, ids.min(2))?;
        self.check_reopening(i)
    }

    /// A member hands its id over, and then writes from its own disk while the id's new holder writes too.
    fn check_reopening(&mut self, i: NodeIndex) -> Checked {
        self.count_run(i)?;
        self.pass(Duration::from_secs(5))?;
        self.world.close(i, collection_id(Kind::Counter, JOBS, Duration::ZERO)).map_err(|error| error.text)?;
        self.pass(Duration::from_secs(1))?;
        self.world.part(&[i], &self.running().into_iter().filter(|&other| other != i).collect::<Vec<_>>());
        [0, i].into_iter().try_for_each(|writer| self.count_run(writer))?;
        self.pass(Duration::from_millis(1_200))?;
        self.world.heal();
        self.pass(Duration::from_secs(20))?;
        self.check_runs(2 * RUNS + 3, 3)
    }

    fn count_run(&mut self, i: NodeIndex) -> Checked {
        self.use_collection(i, Kind::Counter, |counter, now| {
            counter.add(now, b"runs", 1).map(drop).map_err(|error| error.text)
        })?
    }

    fn check_runs(&mut self, runs: i64, ids_max: usize) -> Checked {
        let read = |counter: &mut Replica, now: Now| {
            (
                counter.get(now.mono, b"runs").map(|item| item.value),
                counter.known().common().len().max(counter.entries().values()),
            )
        };
        let (sum, ids) = self.use_collection(0, Kind::Counter, read)?;
        if sum != Some(Value::Number(runs)) || ids > ids_max {
            return Err(format!("{runs} runs have counted {sum:?} under {ids} writer ids or parts"));
        }
        self.count("runs counted");
        Ok(())
    }

    fn use_collection<T>(&mut self, i: NodeIndex, kind: Kind, call: impl FnOnce(&mut Replica, Now) -> T) -> Checked<T> {
        let name = if kind == Kind::Map { REPORTS } else { JOBS };
        let id = collection_id(kind, name, Duration::ZERO);
        if self.world.session(i, id).is_none_or(|session| session.is_parked()) {
            self.world
                .open_named_collection(i, (kind, Duration::ZERO, name), self.plan.tuning(), |_| {})
                .map_err(|error| error.text)?;
        }
        Ok(self.world.use_replica(i, id, call).expect("it is open"))
    }
}
