//! Checks the end of the last in-memory replica, in small clusters of its own: a member keeps the data, or the loss is reported.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, NAME, Plan};
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::outbox::Completion;
use bruit_proto::replication::peers::Copies;
use bruit_proto::rng::Rng;
use bruit_proto::session::{Phase, Severity};
use bruit_proto::time::Duration;
use bruit_proto::wire::announcement::Process;

const CASES: usize = 12;
const FATES: [Fate; 3] = [Fate::Left, Fate::Killed, Fate::ProvablyKilled];
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const SETTLING: Duration = Duration::from_secs(5);
const FORGET_DEAD: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Left,
    Killed,
    /// The survivor's kernel reports the exit.
    ProvablyKilled,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum OwnWrite {
    None,
    Confirmed,
    Unconfirmed,
}

#[derive(Debug)]
struct Case {
    members: usize,
    /// Member 0 has no seeds.
    survivor: NodeIndex,
    own_write: OwnWrite,
    fate: Fate,
    /// How long the other members run. Below `SETTLING`, the survivor may not know them yet.
    lifetime: Duration,
    /// From their end until the survivor leaves.
    delay: Duration,
}

/// An error describes a broken invariant.
pub fn check_last_copy(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    for _ in 0..CASES {
        let case = Case::draw(&mut rng);
        let mut run = Run::new(plan, &mut rng, true);
        case.play(&mut run).map_err(|error| error.text)?;
        case.check(&mut run).map_err(|failure| format!("{failure}: {case:?}, log: {}", run.is_log))?;
    }
    let rescues: [(&str, Rescue, bool); 3] = [
        ("a crash beside a bystander", crash_beside_bystander, true),
        ("a restart of the seed", restart_seed, true),
        ("simultaneous closes", close_together, false),
    ];
    for (name, rescue, may_be_log) in rescues.into_iter().cycle().take(CASES) {
        let mut run = Run::new(plan, &mut rng, may_be_log);
        let keeper = run.share().and_then(|()| rescue(&mut run, &mut rng)).map_err(|error| error.text)?;
        run.check_kept(keeper).map_err(|failure| format!("after {name}, {failure}; log: {}", run.is_log))?;
    }
    Ok(())
}

/// Ends both replicas while some member could keep the data. Returns that member.
type Rescue = fn(&mut Run<'_>, &mut Rng) -> Result<NodeIndex>;

fn crash_beside_bystander(run: &mut Run<'_>, rng: &mut Rng) -> Result<NodeIndex> {
    run.add(2);
    run.world.run_for(SETTLING);
    run.end(1, Fate::ProvablyKilled, 0)?;
    if run.is_log || rng.chance(1, 2) {
        run.open(2)?;
    }
    run.world.leave_with_data(0, LEAVE_TIMEOUT).map(|()| 2)
}

fn restart_seed(run: &mut Run<'_>, rng: &mut Rng) -> Result<NodeIndex> {
    if rng.chance(1, 2) {
        run.world.close(0, run.id())?;
        run.world.run_for(SETTLING);
    }
    run.end(0, FATES[rng.index(3)], 1)?;
    run.world.run_for(Duration::from_millis(1 << rng.below(18)));
    run.world.restart(0, None);
    run.introduce(0);
    if run.is_log || rng.chance(1, 2) {
        run.open(0)?;
    }
    // The restart must precede the leave from its point of view too, so no refusal may still be in flight.
    run.world.run_for(Duration::from_millis(5));
    run.world.leave_with_data(1, SETTLING).map(|()| 0)
}

fn close_together(run: &mut Run<'_>, rng: &mut Rng) -> Result<NodeIndex> {
    let (first, leaver, id) = (rng.index(2), rng.index(3), run.id());
    for i in [first, 1 - first] {
        if i == leaver {
            run.world.leave_with_data(i, LEAVE_TIMEOUT)?
        } else {
            run.world.close(i, id)?
        }
        run.world.run_for(Duration::from_micros(1 << rng.below(20)));
    }
    Ok(usize::from(leaver == 0))
}

impl Case {
    fn draw(rng: &mut Rng) -> Case {
        let settled = Case {
            members: 2 + rng.index(3),
            survivor: rng.index(2),
            own_write: [OwnWrite::None, OwnWrite::Confirmed, OwnWrite::Unconfirmed][rng.index(3)],
            fate: FATES[rng.index(3)],
            lifetime: SETTLING,
            delay: [Duration::ZERO, Duration::from_millis(1 << rng.below(15)), FORGET_DEAD * 3][rng.index(3)],
        };
        if settled.fate == Fate::Left || rng.chance(1, 2) {
            return settled;
        }
        let scale = 100 << rng.below(13);
        Case { own_write: OwnWrite::Unconfirmed, lifetime: Duration::from_micros(scale + rng.below(scale)), ..settled }
    }

    fn play(&self, run: &mut Run<'_>) -> Result<()> {
        let mut others = (0..self.members).filter(|&i| i != self.survivor);
        for i in 0..self.members {
            run.add(i);
            run.open(i)?;
        }
        run.write(1 - self.survivor)?;
        if self.own_write == OwnWrite::Confirmed {
            run.write(self.survivor)?;
            run.world.begin_wait(self.survivor, run.id(), 1, Copies::Others(1))?;
        }
        run.world.run_for(self.lifetime);
        others.try_for_each(|i| run.end(i, self.fate, self.survivor))?;
        run.world.run_for(self.delay);
        if self.own_write == OwnWrite::Unconfirmed {
            run.write(self.survivor)?;
        }
        run.world.leave_with_data(self.survivor, LEAVE_TIMEOUT)
    }

    /// `leave` succeeds and reports the loss once. The severity depends only on whether the other replicas have crashed.
    fn check(&self, run: &mut Run<'_>) -> Checked {
        run.world.run_for(SETTLING);
        let mut reports = run.world.take_told(self.survivor).reports;
        reports.retain(|report| report.text.contains("may be lost"));
        let completions = run.world.take_completions(self.survivor);
        if !completions.iter().any(|done| matches!(done, Completion::LeaveDone { told: true })) {
            return Err(format!("leave failed, although no other process runs: {reports:?}"));
        }
        let [report] = &reports[..] else { return Err(format!("the last copy was dropped with {reports:?}")) };
        let severity = if self.fate == Fate::Left { Severity::Warning } else { Severity::Error };
        if self.lifetime == SETTLING && report.severity != severity
            || report.text.contains("last writes") != (self.own_write == OwnWrite::Unconfirmed)
        {
            return Err(format!("the last copy was dropped with the wrong {report:?}"));
        }
        Ok(())
    }
}

struct Run<'a> {
    plan: &'a Plan,
    world: World,
    is_log: bool,
}

impl<'a> Run<'a> {
    fn new(plan: &'a Plan, rng: &mut Rng, may_be_log: bool) -> Run<'a> {
        Run { plan, world: World::new(rng.below(u64::MAX)), is_log: may_be_log && rng.chance(1, 2) }
    }

    fn id(&self) -> CollectionId {
        if self.is_log { log_id(NAME) } else { collection_id(Kind::Map, NAME, Duration::ZERO) }
    }

    fn add(&mut self, i: NodeIndex) {
        let mut config = Config::new();
        config.seeds = (0..i).map(|seed| address(seed).to_string()).collect();
        config.forget_dead = FORGET_DEAD;
        self.world.add(&format!("n{i}"), config);
        self.introduce(i);
    }

    fn introduce(&mut self, i: NodeIndex) {
        self.world.call(i, |engine, _, _| {
            engine.offer_replica_lists();
            engine.set_process(Process { id: 1 + i as u32, marker: 3 });
        });
    }

    fn open(&mut self, i: NodeIndex) -> Result<()> {
        let tuning = self.plan.tuning();
        match self.is_log {
            true => self.world.open_log(i, (NAME, &Config::new(), Default::default()), tuning, |_, _| {}).map(drop),
            false => self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), tuning, |_| {}).map(drop),
        }
    }

    fn write(&mut self, i: NodeIndex) -> Result<()> {
        let (id, key) = (self.id(), [i as u8]);
        match self.is_log {
            true => self.world.append(i, id, &[&[("", &key)]]).remove(0).map(drop),
            false => self.world.use_replica(i, id, |map, now| map.put(now, &key, b"", None)).transpose().map(drop),
        }
    }

    /// Starts two replicas with one write each.
    fn share(&mut self) -> Result<()> {
        for i in 0..2 {
            self.add(i);
            self.open(i).and_then(|()| self.write(i))?;
        }
        self.world.run_for(SETTLING);
        Ok(())
    }

    fn end(&mut self, i: NodeIndex, fate: Fate, survivor: NodeIndex) -> Result<()> {
        if fate == Fate::Left {
            self.world.leave_with_data(i, LEAVE_TIMEOUT)?;
            self.world.run_for(SETTLING);
        }
        let run = self.world.call(i, |engine, _, _| engine.local().run);
        self.world.kill(i);
        if fate == Fate::ProvablyKilled {
            self.world.call(survivor, |engine, now, out| engine.on_exit(now, run, out));
        }
        Ok(())
    }

    /// Both writes have survived, and no member has raised a false alarm.
    fn check_kept(&mut self, keeper: NodeIndex) -> Checked {
        self.world.run_for(SETTLING * 2);
        let id = self.id();
        if self.world.session(keeper, id).is_none_or(|session| session.phase() != Phase::Open) {
            self.open(keeper).map_err(|error| error.text)?;
            self.world.run_for(SETTLING);
        }
        let events = self.world.event_log(keeper, id).map(|log| log.events());
        let kept = events.or_else(|| Some(self.world.replica(keeper, id)?.len() as u64));
        let reports = Vec::from_iter((0..2).flat_map(|i| self.world.take_told(i).reports));
        if kept != Some(2) || !reports.is_empty() {
            return Err(format!("n{keeper} has {kept:?} of 2 writes, and the reports are {reports:?}"));
        }
        Ok(())
    }
}
