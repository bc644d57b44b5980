//! Newcomers are a majority of their seeds, while the seed with the only copy is paused or down. They warn if they settle without its
//! data, and get it as soon as the seed resumes.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, Plan};
use crate::swarm::data::NAME;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Result;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const HOLDER: NodeIndex = 0;
const NEWCOMERS: [NodeIndex; 2] = [1, 2];

pub fn check(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    let (is_log, is_paused) = (rng.chance(1, 2), rng.chance(1, 2));
    let mut world = World::new(plan.seed);
    let id = start(&mut world, plan, is_log).map_err(|error| error.text)?;
    let write = |world: &mut World, i: NodeIndex| match is_log {
        true => drop(world.append(i, id, &[&[("", b"v")]])),
        false => drop(world.use_replica(i, id, |map, now| map.put(now, &[i as u8], b"v", None))),
    };
    write(&mut world, HOLDER);
    world.run_for(Duration::from_secs(5));
    let is_killed = !is_paused && rng.chance(1, 2);
    if is_paused {
        world.pause(HOLDER);
    } else if is_killed {
        world.kill(HOLDER);
    }
    let mut items = u64::from(!is_killed);
    for i in NEWCOMERS {
        start(&mut world, plan, is_log).map_err(|error| error.text)?;
        if rng.chance(1, 2) {
            write(&mut world, i);
            items += 1;
        }
        world.run_for(Duration::from_millis(1 << rng.below(14)));
    }
    world.run_for(Duration::from_secs(12));
    for i in NEWCOMERS {
        let reports = world.take_told(i).reports;
        if reports.iter().filter(|report| report.text.contains("may lack data")).count()
            != usize::from(is_paused || is_killed)
        {
            return Err(format!(
                "n{i} reports {reports:?} (log: {is_log}, paused seed: {is_paused}, killed: {is_killed})"
            ));
        }
    }
    if is_paused {
        world.resume(HOLDER);
    }
    world.run_for(Duration::from_secs(5));
    let size = |i| world.event_log(i, id).map(|log| log.events()).or_else(|| Some(world.replica(i, id)?.len() as u64));
    match NEWCOMERS.into_iter().find(|&i| size(i) != Some(items)) {
        Some(i) => Err(format!(
            "n{i} lacks the data of a seed that has resumed (log: {is_log}, live members: {})",
            world.live(i)
        )),
        None => Ok(()),
    }
}

fn start(world: &mut World, plan: &Plan, is_log: bool) -> Result<CollectionId> {
    let (i, mut config) = (world.len(), Config::new());
    config.seeds = Vec::from_iter((0..3).filter(|_| i != HOLDER).map(|seed| address(seed).to_string()));
    world.add(&format!("n{i}"), config);
    world.call(i, |engine, _, _| engine.offer_replica_lists());
    match is_log {
        true => world.open_log(i, (NAME, &Config::new(), Default::default()), plan.tuning(), |_, _| {}),
        false => world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), plan.tuning(), |_| {}),
    }
}
