//! Checks that every catch-up ends, within 1.5 times its bytes, over a link with a drawn rate, queue, delay, MTU and
//! loss, and with disks of a drawn latency. Partway, a member may pause for longer than failure detection takes, a
//! newcomer may lose power, or the sources may close their copies.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::ops::Range;

use super::{Checked, OUTAGE, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{Delay, Loss, Network, NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::executor::opening::Tuning;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

/// The size of all logs or maps together.
const BYTES: usize = 2_000_000;

struct Run {
    world: World,
    tuning: Tuning,
    is_log: bool,
    objects: usize,
    ids: Vec<CollectionId>,
    /// `None` if the members have no disks.
    latency: Option<Duration>,
    disks: Vec<Disk>,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    Pause(NodeIndex, Duration),
    PowerCut(NodeIndex),
    Close,
}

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
    let (is_log, objects, mut items) = (rng.chance(1, 2), [1, 4, 20][rng.index(3)], [40, 800][rng.index(2)]);
    let (sources, members) = [(1, 2), (1, 3), (2, 3)][rng.index(3)];
    let latency = rng.chance(1, 3).then(|| Duration::from_millis(1 << rng.below(10)));
    let fault = match rng.below(5) {
        0 => Fault::None,
        1 => Fault::Close,
        2 if latency.is_some() => Fault::PowerCut(members - 1),
        _ => Fault::Pause(rng.index(members), Duration::from_millis(rng.below(20_000))),
    };
    let tuning = Tuning { enrollment_rules: plan.tuning().enrollment_rules, ..Tuning::default() };
    let mut run =
        Run { world: World::new(plan.seed), tuning, is_log, objects, ids: Vec::new(), latency, disks: Vec::new() };
    (0..sources).try_for_each(|_| run.add())?;
    run.write(0..items, BYTES / items)?;
    run.await_items(0..sources, items, Duration::from_secs(60)).ok_or("the sources do not converge")?;
    run.world.run_for(Duration::from_secs(10));
    run.world.set_network(network).map_err(|error| error.text)?;

    let (mut before, bytes) = (run.world.traffic().all_bytes(), (BYTES * (members - sources)) as u64);
    let limit = Duration::from_secs(20 + 2 * bytes / rate);
    let kind = if is_log { "logs" } else { "maps" };
    let what = format!("the catch-up of {objects} {kind} at {rate} B/s ({fault:?})");
    (sources..members).try_for_each(|_| run.add())?;
    run.world.run_until(limit, |world| (sources..members).any(|i| len(world, i, &run.ids) >= items / 4));
    match fault {
        Fault::None => {}
        Fault::Pause(i, time) => {
            run.world.pause(i);
            run.world.run_for(time);
            run.world.resume(i);
        }
        Fault::PowerCut(i) => {
            run.disks[i].lose_power();
            run.world.power_off(i);
            run.world.run_for(OUTAGE);
            run.world.restart(i, None);
            run.open(i)?;
            // What was in flight or not yet fsynced is gone, so the count starts over with what the newcomers have.
            let kept: usize = (sources..members).map(|i| len(&run.world, i, &run.ids)).sum();
            before = run.world.traffic().all_bytes() - (kept * BYTES / items) as u64;
        }
        Fault::Close => {
            // These queue behind the pages of all objects.
            run.write(items..items + objects, 10)?;
            items += objects;
            (0..sources).try_for_each(|i| run.close(i))?;
        }
    }
    run.await_items(sources..members, items, limit).ok_or_else(|| format!("{what} does not end within {limit:?}"))?;
    // Pages that nobody awaits any more count too.
    run.world.run_for(Duration::from_secs(5));
    let sent = run.world.traffic().all_bytes() - before;
    if sent > bytes * 3 / 2 { Err(format!("{what} takes {sent} bytes for {bytes}")) } else { Ok(()) }
}

impl Run {
    /// Adds a member that opens all objects.
    fn add(&mut self) -> Checked {
        let mut config = Config::new();
        config.seeds = Vec::from([address(0).to_string()]);
        let i = self.world.add(&format!("n{}", self.world.len()), config);
        self.disks.push(Disk::new(i as u64));
        self.open(i)
    }

    fn open(&mut self, i: NodeIndex) -> Checked {
        let (world, tuning) = (&mut self.world, self.tuning);
        if let Some(latency) = self.latency {
            world.attach_disk(i, &self.disks[i]);
            world.set_disk_latency(i, latency);
        }
        world.call(i, |engine, _, _| engine.offer_replica_lists());
        world.call(i, |engine, _, _| engine.set_holder_rules(tuning.enrollment_rules));
        let open = |object: usize| match self.is_log {
            true => world.open_log(i, (&object.to_string(), &Config::new(), Default::default()), tuning, |_, _| {}),
            false => world.open_named_collection(i, (Kind::Map, Duration::ZERO, &object.to_string()), tuning, |_| {}),
        };
        self.ids = (0..self.objects).map(open).collect::<Result<_, _>>().map_err(|error| error.text)?;
        Ok(())
    }

    fn write(&mut self, items: Range<usize>, size: usize) -> Checked {
        let (world, value) = (&mut self.world, alloc::vec![7; size]);
        for (item, &id) in items.zip(self.ids.iter().cycle()) {
            let error = match self.is_log {
                true => world.append(0, id, &[&[("", &value)]]).remove(0).err(),
                false => {
                    world.use_replica(0, id, |map, now| map.put(now, &item.to_be_bytes(), &value, None).err()).flatten()
                }
            };
            error.map_or(Ok(()), |error| Err(error.text))?;
        }
        Ok(())
    }

    fn close(&mut self, i: NodeIndex) -> Checked {
        self.ids.iter().try_for_each(|&id| self.world.close(i, id)).map_err(|error| error.text)
    }

    fn await_items(&mut self, members: Range<NodeIndex>, items: usize, limit: Duration) -> Option<Duration> {
        self.world.run_until(limit, |world| members.clone().all(|i| len(world, i, &self.ids) == items))
    }
}

fn len(world: &World, i: NodeIndex, ids: &[CollectionId]) -> usize {
    let of_log = |id| world.event_log(i, id).map(|log| log.events() as usize);
    ids.iter().filter_map(|&id| of_log(id).or_else(|| world.replica(i, id).map(|map| map.len()))).sum()
}
