//! Checks how the last in-memory replica leaves, in a cluster of two whose other member has crashed or left.

use alloc::format;
use alloc::string::ToString;

use super::{Checked, NAME, Plan};
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Result;
use bruit_proto::replication::peers::{Copies, Demand};
use bruit_proto::rng::Rng;
use bruit_proto::session::Severity;
use bruit_proto::time::Duration;
use bruit_proto::wire::announcement::Process;

const CASES: usize = 16;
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
    seed: u64,
    is_log: bool,
    /// Member 0 has no seeds.
    survivor: NodeIndex,
    own_write: OwnWrite,
    fate: Fate,
    /// How long the other member runs. Below `SETTLING`, the survivor may not know it yet.
    lifetime: Duration,
    /// From its end until the survivor leaves.
    delay: Duration,
}

/// `leave` succeeds and reports the loss once. The severity depends only on whether the other replica has crashed.
pub fn check_last_copy(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    (0..CASES).map(|_| Case::draw(&mut rng)).try_for_each(|case| {
        let mut world = case.play(plan).map_err(|error| error.text)?;
        case.check(&mut world).map_err(|failure| format!("{failure}: {case:?}"))
    })
}

impl Case {
    fn draw(rng: &mut Rng) -> Case {
        let settled = Case {
            seed: rng.below(u64::MAX),
            is_log: rng.chance(1, 2),
            survivor: rng.index(2),
            own_write: [OwnWrite::None, OwnWrite::Confirmed, OwnWrite::Unconfirmed][rng.index(3)],
            fate: [Fate::Left, Fate::Killed, Fate::ProvablyKilled][rng.index(3)],
            lifetime: SETTLING,
            delay: [Duration::ZERO, Duration::from_millis(1 << rng.below(15)), FORGET_DEAD * 3][rng.index(3)],
        };
        if settled.fate == Fate::Left || rng.chance(1, 2) {
            return settled;
        }
        let scale = 100 << rng.below(13);
        Case { own_write: OwnWrite::Unconfirmed, lifetime: Duration::from_micros(scale + rng.below(scale)), ..settled }
    }

    fn play(&self, plan: &Plan) -> Result<World> {
        let (mut world, survivor, other) = (World::new(self.seed), self.survivor, 1 - self.survivor);
        self.add(&mut world, plan, 0)?;
        let id = self.add(&mut world, plan, 1)?;
        self.write(&mut world, other, id)?;
        if self.own_write == OwnWrite::Confirmed {
            self.write(&mut world, survivor, id)?;
            world.begin_wait(survivor, id, 1, Demand { copies: Copies::Others(1), is_durable: false })?;
        }
        world.run_for(self.lifetime);
        if self.fate == Fate::Left {
            world.leave_with_data(other, LEAVE_TIMEOUT)?;
            world.run_for(SETTLING);
        }
        let run = world.call(other, |engine, _, _| engine.local().run);
        world.kill(other);
        if self.fate == Fate::ProvablyKilled {
            world.call(survivor, |engine, now, out| engine.on_exit(now, run, out));
        }
        world.run_for(self.delay);
        if self.own_write == OwnWrite::Unconfirmed {
            self.write(&mut world, survivor, id)?;
        }
        world.leave_with_data(survivor, LEAVE_TIMEOUT)?;
        world.run_for(SETTLING);
        Ok(world)
    }

    fn check(&self, world: &mut World) -> Checked {
        let mut reports = world.take_told(self.survivor).reports;
        reports.retain(|report| report.text.contains("may be lost"));
        if world.call(self.survivor, |engine, _, _| engine.has_lost_writes()) {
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

    fn add(&self, world: &mut World, plan: &Plan, i: NodeIndex) -> Result<CollectionId> {
        let mut config = Config::new();
        config.seeds = (0..i).map(|seed| address(seed).to_string()).collect();
        config.forget_dead = FORGET_DEAD;
        world.add(&format!("n{i}"), config);
        world.call(i, |engine, _, _| {
            engine.offer_replica_lists();
            engine.set_process(Process { id: 1 + i as u32, marker: 3 });
        });
        match self.is_log {
            true => world.open_log(i, (NAME, &Config::new(), Default::default()), plan.tuning(), |_, _| {}),
            false => world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), plan.tuning(), |_| {}),
        }
    }

    fn write(&self, world: &mut World, i: NodeIndex, id: CollectionId) -> Result<()> {
        match self.is_log {
            true => world.append(i, id, &[&[("", b"event")]]).remove(0).map(drop),
            false => {
                world.use_replica(i, id, |map, now| map.put(now, &[i as u8], b"", None).map(drop)).expect("it is open")
            }
        }
    }
}
