//! The swarm of periodic jobs: three members have one job, under crashes, pauses, partitions and wrong clocks.
//!
//! - No run begins after its completion was confirmed.
//! - Without faults, every run happens exactly once.
//! - A run that fell due while no member had the job is made up.
//! - With a wrong clock, the job still runs once per interval. It misses at most two runs, and not in silence.

use std::sync::Arc;

use bruit_proto::consensus::calls::periodic::{Interval, Outcome, Periodic, Put, Role, Run, Step};
use bruit_proto::consensus::mutants::{Mutant, Rules};
use bruit_proto::error::{Code, Error};
use bruit_proto::outbox::{Agreed, Completion};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant, Now, Wall};
use bruit_proto::wire::agreement::{Answer, Condition, Expiry, Found, Lookup, Test, Write};
use bruit_sim::NodeIndex;

use super::cluster::{Cluster, config, secs};
use super::world::bytes;
use super::{Check, catches, each_seed, ensure};

const INTERVAL: Duration = Duration::from_secs(30);
const MEMBERS: [NodeIndex; 3] = [3, 4, 5];
const JOB: &str = "report";

struct Trial {
    cluster: Cluster,
    rng: Rng,
    mutant: Option<Mutant>,
    members: Vec<Member>,
    calls: Vec<(Instant, Run)>,
    confirmed: Vec<Run>,
    has_warned: bool,
}

struct Member {
    node: NodeIndex,
    job: Periodic,
    claim: Option<u64>,
    awaited: Awaited,
    deadline: Instant,
    /// How many of its node's completions it has seen.
    seen: usize,
    is_paused: bool,
}

enum Awaited {
    Deadline,
    Grant,
    /// With the keys that remain, and the values so far.
    Value(u64, Vec<String>, Vec<Option<Vec<u8>>>),
    /// With the number of the run that it records.
    Write(u64, Option<u64>),
}

impl Trial {
    fn new(seed: u64, mutant: Option<Mutant>) -> Result<Trial, String> {
        let cluster = Cluster::with_disks(seed, 6, &config("n0,n1,n2"), 3, None)?;
        let (members, calls, confirmed, has_warned) = Default::default();
        let mut trial = Trial { cluster, rng: Rng::new(seed), mutant, members, calls, confirmed, has_warned };
        MEMBERS.into_iter().for_each(|node| trial.register(node));
        Ok(trial)
    }

    fn register(&mut self, node: NodeIndex) {
        let (now, timetable) = (self.cluster.world.now_at(node), Interval::new(INTERVAL, Duration::ZERO).unwrap());
        let mut job = Periodic::new(now, JOB.into(), Arc::new(timetable), true);
        job.rules = Rules::without(self.mutant);
        let (awaited, deadline, seen) = (Awaited::Deadline, now.mono, self.cluster.world.completions(node).len());
        self.members.push(Member { node, job, claim: None, awaited, deadline, seen, is_paused: false });
    }

    fn kill(&mut self, node: NodeIndex) {
        self.members.retain(|member| member.node != node);
        self.cluster.world.kill(node);
    }

    fn restart(&mut self, node: NodeIndex) {
        self.cluster.rejoin(&[node]);
        self.register(node);
    }

    fn pause(&mut self, node: NodeIndex, is_paused: bool) {
        self.members.iter_mut().filter(|member| member.node == node).for_each(|member| member.is_paused = is_paused);
        if is_paused { self.cluster.world.pause(node) } else { self.cluster.world.resume(node) }
    }

    fn run_for(&mut self, time: Duration) -> Check {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            self.cluster.world.run_for(Duration::from_millis(25));
            let mut members = std::mem::take(&mut self.members);
            for member in members.iter_mut().filter(|member| !member.is_paused) {
                while let Some(outcome) = self.poll(member) {
                    let step = member.job.step(self.cluster.world.now_at(member.node), Role::Contender, outcome);
                    self.has_warned |= member.job.take_warning().is_some();
                    self.begin(member, step)?;
                }
            }
            self.members = members;
        }
        Ok(())
    }

    /// Runs until this far past the next multiple of the interval.
    fn run_past_due(&mut self, past: Duration) -> Check {
        let since_due = Duration::from_millis(self.cluster.world.now().wall.0 % INTERVAL.as_millis() as u64);
        self.run_for(INTERVAL - since_due + past)
    }

    fn begin(&mut self, member: &mut Member, step: Step) -> Check {
        let (node, now) = (member.node, self.cluster.world.now_at(member.node).mono);
        let fence = member.claim.and_then(|claim| self.cluster.world.fence(node, claim));
        let mut time = secs(10);
        // The number 0 is never answered.
        member.awaited = match step {
            Step::Sleep(sleep) => {
                member.claim.take().into_iter().for_each(|claim| self.cluster.release(node, claim));
                time = sleep;
                Awaited::Deadline
            }
            Step::Read(keys) => self.read(node, keys, Vec::new()),
            Step::Lock => {
                member.claim = self.cluster.claim(node, JOB.as_bytes(), 1);
                Awaited::Grant
            }
            Step::Call(_) if fence.is_none() => Awaited::Write(0, None),
            Step::Call(run) => {
                ensure(!self.confirmed.contains(&run), "a recorded run is doubled")?;
                self.calls.push((self.cluster.now(), run));
                time = Duration::from_millis(self.rng.below(3000));
                Awaited::Deadline
            }
            Step::Write(puts) => {
                let number = puts.iter().find(|put| put.key == JOB).map(|put| put.value.parse().unwrap());
                let write = |Put { key, value, ttl }| Write {
                    key: bytes(&key),
                    expected: None,
                    value: Some(bytes(&value)),
                    expiry: ttl.map(|ttl: Duration| Expiry::AfterMs(ttl.as_millis() as u64)),
                };
                let guard = vec![Condition { key: bytes(JOB), test: Test::Granted(fence.unwrap_or(1)) }];
                let writes = puts.into_iter().map(write).collect();
                let begun = self.cluster.world.call(node, |engine, now, out| engine.transact(now, guard, writes, out));
                Awaited::Write(begun.unwrap_or(0), number)
            }
        };
        member.deadline = now + time;
        Ok(())
    }

    fn read(&mut self, node: NodeIndex, mut keys: Vec<String>, values: Vec<Option<Vec<u8>>>) -> Awaited {
        let number = self.cluster.look_up(node, Lookup::Key(bytes(&keys.remove(0))));
        Awaited::Value(number.unwrap_or(0), keys, values)
    }

    fn poll(&mut self, member: &mut Member) -> Option<Outcome> {
        let (node, failure) = (member.node, || Some(Err(Error::new(Code::Timeout, "the voters have not answered"))));
        while let Some(completion) = self.cluster.world.completions(node).get(member.seen).cloned() {
            member.seen += 1;
            let Completion::Agreed(agreed) = completion else { continue };
            match (agreed, &mut member.awaited) {
                (Agreed::Found { number, found: Some(Found::Key(entry)) }, Awaited::Value(own, keys, values))
                    if number == *own =>
                {
                    values.push(entry.and_then(|entry| entry.value).map(|(_, value)| value.to_vec()));
                    if keys.is_empty() {
                        return Some(Ok(std::mem::take(values)));
                    }
                    member.awaited = self.read(node, std::mem::take(keys), std::mem::take(values));
                }
                (Agreed::Done { number, answer }, &mut Awaited::Write(own, run)) if number == own => {
                    let Some(Answer::Written(_)) = answer else { return failure() };
                    self.confirmed.extend(run.map(|number| Run { due: INTERVAL * number as u32, number }));
                    return Some(Ok(Vec::new()));
                }
                _ => {}
            }
        }
        let is_granted = member.claim.is_some_and(|claim| self.cluster.world.fence(node, claim).is_some());
        match member.awaited {
            Awaited::Grant if is_granted => Some(Ok(Vec::new())),
            _ if self.cluster.world.now_at(node).mono < member.deadline => None,
            Awaited::Deadline => Some(Ok(Vec::new())),
            _ => failure(),
        }
    }

    /// One fault, which begins around the time of a run.
    fn disturb(&mut self) -> Check {
        let (delay, length) = (Duration::from_millis(self.rng.below(3000)), secs(self.rng.below(45)));
        self.run_past_due(delay)?;
        let holder = self.members.iter().find(|member| member.claim.is_some()).map(|member| member.node);
        let node = holder.unwrap_or(MEMBERS[self.rng.index(3)]);
        match self.rng.index(4) {
            0 => {
                self.kill(node);
                self.run_for(length)?;
                self.restart(node);
            }
            1 => {
                self.pause(node, true);
                self.run_for(length)?;
                self.pause(node, false);
            }
            2 => {
                self.cluster.world.part(&[node], &Vec::from_iter((0..6).filter(|&other| other != node)));
                self.run_for(length)?;
                self.cluster.world.heal();
            }
            _ => {
                (0..3).for_each(|voter| self.cluster.cut_power(voter));
                self.run_for(length)?;
                self.cluster.rejoin(&[0, 1, 2]);
            }
        }
        Ok(())
    }

    /// The calls of the next intervals.
    fn observe(&mut self, intervals: u32) -> Result<Vec<(Instant, Run)>, String> {
        self.calls.clear();
        self.run_for(INTERVAL * intervals)?;
        Ok(self.calls.clone())
    }

    fn check_calm(&mut self) -> Check {
        self.run_for(INTERVAL * 2)?;
        self.run_past_due(INTERVAL / 2)?;
        let numbers = Vec::from_iter(self.observe(3)?.iter().map(|(_, run)| run.number));
        ensure(numbers.windows(2).all(|pair| pair[0] < pair[1]), "a run is doubled without a fault")?;
        ensure(numbers.len() == 3, "a run is missed without a fault")
    }

    fn check_catch_up(&mut self) -> Check {
        MEMBERS.into_iter().for_each(|node| self.kill(node));
        self.run_past_due(secs(1))?;
        self.calls.clear();
        MEMBERS.into_iter().for_each(|node| self.restart(node));
        self.run_for(INTERVAL - secs(2))?;
        ensure(self.calls.len() == 1, "a run that no member was there for is missed")
    }

    fn check_wrong_clock(&mut self) -> Check {
        let (node, size) = (MEMBERS[self.rng.index(3)], self.rng.below(1 << 34) >> self.rng.index(16));
        let step = (100_000 + size as i64) * if self.rng.chance(1, 2) { 1 } else { -1 };
        self.has_warned = false;
        self.cluster.world.step_wall(node, step);
        // A step forward makes a run due at once, and shifts the later ones.
        let mut calls = self.observe(1)?;
        calls.extend(self.observe(5)?);
        ensure(self.calls.len() <= 6, "the job is doubled by a wrong clock")?;
        // The due times will repeat.
        self.confirmed.clear();
        if self.rng.chance(1, 2) {
            self.kill(node)
        } else {
            self.cluster.world.step_wall(node, -step)
        }
        calls.extend(self.observe(6)?);
        let times = Vec::from_iter(calls.iter().map(|&(at, _)| at).chain([self.cluster.now()]));
        let gap = times.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap_or(Duration::MAX);
        ensure(gap < INTERVAL * 7 / 2, "more than two runs are missed after a wrong clock")?;
        ensure(gap < INTERVAL * 2 || self.has_warned, "a run is missed in silence")
    }
}

fn run(seed: u64, mutant: Option<Mutant>) -> Check {
    let mut trial = Trial::new(seed, mutant)?;
    (0..4).try_for_each(|_| trial.disturb())?;
    trial.check_calm()?;
    trial.check_catch_up()?;
    trial.check_wrong_clock()
}

#[test]
fn a_job_runs_once_per_interval() {
    each_seed(1, |seed| run(seed, None));
}

#[test]
#[ignore = "slow"]
fn it_does_under_more_faults() {
    each_seed(20, |seed| run(seed, None));
}

#[test]
fn a_run_whose_lock_is_lost_is_retried_only_if_it_had_not_begun() {
    let at = |seconds: u64| Now { mono: Instant::ZERO + secs(seconds), wall: Wall(seconds * 1000) };
    let mut job = Periodic::new(at(40), JOB.into(), Arc::new(Interval::new(INTERVAL, Duration::ZERO).unwrap()), true);
    let mut step = |outcome| job.step(at(60), Role::Contender, outcome);
    let (done, lost) = (|| Ok(Vec::new()), || Err(Error::new(Code::Lost, "the lease has expired")));
    let call = Step::Call(Run { due: secs(60), number: 2 });
    for has_begun in [false, true] {
        assert_eq!([(); 4].map(|()| step(done()))[3], call);
        assert!(!has_begun || matches!(step(done()), Step::Write(_)));
        assert!(matches!(step(lost()), Step::Sleep(_)));
    }
    assert!(matches!([(); 4].map(|()| step(done()))[3], Step::Write(_)));
}

#[test]
fn without_voters_a_clock_that_steps_back_delays_a_job_briefly() {
    let at = |mono: u64, wall: u64| Now { mono: Instant::ZERO + secs(mono), wall: Wall(wall * 1000) };
    let timetable = Arc::new(Interval::new(INTERVAL, Duration::ZERO).unwrap());
    let mut job = Periodic::new(at(0, 90_000), JOB.into(), timetable, true);
    let is_called = |&second: &u64| {
        let now = at(second, if second < 40 { 90_000 + second } else { second });
        matches!(job.step(now, Role::Owner, Ok(Vec::new())), Step::Call(_))
    };
    assert_eq!(Vec::from_iter((0..130).filter(is_called)), [30, 90, 120]);
    assert!(job.take_warning().is_some());
}

#[test]
#[ignore = "slow"]
fn the_swarm_notices_missed_and_doubled_runs() {
    catches(Mutant::RunsJobUnread, "recorded run is doubled", run);
    catches(Mutant::SkipsMissedRun, "no member was there", run);
    catches(Mutant::TrustsRecordedClock, "missed after a wrong clock", run);
    catches(Mutant::TrustsOwnClock, "doubled", run);
}
