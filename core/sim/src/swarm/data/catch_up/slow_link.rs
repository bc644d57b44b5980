//! Checks that every catch-up ends, within 1.5 times its bytes, over a link with a drawn rate, queue, delay, MTU and loss,
//! and across a pause of either member.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, Plan};
use crate::world::address;
use crate::{Delay, Loss, Network, NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::Tuning;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const SOURCE: NodeIndex = 0;
const NEWCOMER: NodeIndex = 1;

/// The items of all logs or maps together.
const ITEMS: usize = 400;
const VALUE: [u8; 2500] = [7; 2500];

pub fn check(plan: &Plan) -> Checked {
    let rng = &mut Rng::new(plan.seed ^ 0x6c69_6e6b);
    let rate = 32_000 << rng.below(7);
    let network = Network {
        bandwidth: Some(rate),
        delay: Delay::Fixed(Duration::from_millis(1 << rng.below(7))),
        mtu: rng.chance(1, 3).then_some(1280),
        loss: Loss::Iid(if rng.chance(1, 3) { 0.01 } else { 0.0 }),
        queue: 4096 << rng.below(6),
        ..Network::default()
    };
    let (is_log, objects) = (rng.chance(1, 2), [1, 4, 20][rng.index(3)]);
    let tuning = Tuning { enrollment_rules: plan.tuning().enrollment_rules, ..Tuning::default() };
    let mut world = World::new(plan.seed);
    let ids = add(&mut world, is_log, objects, tuning)?;
    for (item, &id) in (0..ITEMS).zip(ids.iter().cycle()) {
        let error = match is_log {
            true => world.append(SOURCE, id, &[&[("", &VALUE)]]).remove(0).err(),
            false => world
                .use_replica(SOURCE, id, |map, now| map.put(now, &item.to_be_bytes(), &VALUE, None).err())
                .flatten(),
        };
        error.map_or(Ok(()), |error| Err(error.text))?;
    }
    world.run_for(Duration::from_secs(10));
    world.set_network(network).map_err(|error| error.text)?;
    let (before, bytes) = (world.traffic().all_bytes(), (ITEMS * VALUE.len()) as u64);
    add(&mut world, is_log, objects, tuning)?;
    let len = |world: &World, id| match is_log {
        true => world.event_log(NEWCOMER, id).map_or(0, |log| log.events() as usize),
        false => world.replica(NEWCOMER, id).map_or(0, |map| map.len()),
    };
    if rng.chance(1, 2) {
        let i = [SOURCE, NEWCOMER][rng.index(2)];
        world.run_for(Duration::from_millis(bytes * 1000 / rate / 2));
        world.pause(i);
        world.run_for(Duration::from_millis(rng.below(4000)));
        world.resume(i);
    }
    let limit = Duration::from_secs(20 + 2 * bytes / rate);
    let what = format!("the catch-up of {objects} {} at {rate} B/s", if is_log { "logs" } else { "maps" });
    if world.run_until(limit, |world| ids.iter().map(|&id| len(world, id)).sum::<usize>() == ITEMS).is_none() {
        return Err(format!("{what} does not end within {limit:?}"));
    }
    let sent = world.traffic().all_bytes() - before;
    if sent > bytes * 3 / 2 { Err(format!("{what} takes {sent} bytes for {bytes}")) } else { Ok(()) }
}

/// Adds a member that opens all objects.
fn add(world: &mut World, is_log: bool, objects: usize, tuning: Tuning) -> Checked<Vec<CollectionId>> {
    let mut config = Config::new();
    config.seeds = Vec::from([address(SOURCE).to_string()]);
    let i = world.add(&format!("n{}", world.len()), config);
    world.call(i, |engine, _, _| engine.offer_replica_lists());
    world.call(i, |engine, _, _| engine.set_holder_rules(tuning.enrollment_rules));
    let open = |object: usize| match is_log {
        true => world.open_log(i, (&object.to_string(), &Config::new(), Default::default()), tuning, |_, _| {}),
        false => world.open_named_collection(i, (Kind::Map, Duration::ZERO, &object.to_string()), tuning, |_| {}),
    };
    (0..objects).map(open).collect::<Result<_, _>>().map_err(|error| error.text)
}
