//! An ordered group keeps causal order although its coordinator's copy is damaged, or it and others retain too little.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::consumer_groups::{ConsumerOptions, JobVerdict};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

/// The first keeps all events, and the last consumes.
const MEMBERS: usize = 4;
const CONSUMER: NodeIndex = MEMBERS - 1;
const TOPICS: usize = 3;
const NAME: &str = "jobs";

pub fn check(plan: &Plan) -> Checked {
    let (mut world, mut rng, id) = (World::new(plan.seed), Rng::new(!plan.seed), log_id(NAME));
    let members = [0, rng.index(4), rng.index(4), rng.index(6)].map(|retention| {
        let mut options = Config::new();
        match retention {
            1 => options.keep_events = 5,
            2 => options.keep_events = 40,
            3 => options.keep_of_topic = 2,
            _ => {}
        }
        (Disk::new(rng.next_u64()), options)
    });
    let open = |world: &mut World, i: NodeIndex| {
        world.attach_disk(i, &members[i].0);
        world.call(i, |engine, _, _| engine.offer_replica_lists());
        let opened = world.open_log(i, (NAME, &members[i].1, Default::default()), plan.tuning(), |_, _| {});
        opened.map(drop).map_err(|error| error.text)
    };
    for i in 0..MEMBERS {
        let mut config = Config::new();
        config.seeds = Vec::from([address(0).to_string()]);
        world.add(&format!("n{i}"), config);
        open(&mut world, i)?;
    }
    world.run_for(Duration::from_secs(3));

    // Each job follows all earlier ones, and its data is its number.
    let mut jobs = 0;
    for _ in 0..12 {
        let writer = rng.index(MEMBERS);
        for _ in 0..=rng.index(16) {
            world.append(writer, id, &[&[(&(jobs % TOPICS as u8).to_string(), &[jobs; 200])]]);
            world.run_for(Duration::from_millis(20));
            jobs += 1;
        }
        world.run_for(Duration::from_secs(1));
        // A coordinator sorts jobs that are close in time, but streams those that are far apart.
        (0..MEMBERS).for_each(|i| world.step_wall(i, if plan.seed.is_multiple_of(2) { 60_000 } else { 0 }));
    }
    // An earlier coordinator may have got further with some topics than with others.
    let mut next = [0, 1, 2];
    if rng.chance(1, 2) {
        consume(&mut world, 0, &mut next, [jobs, rng.index(jobs.into()) as u8, rng.index(jobs.into()) as u8])?;
    }
    _ = world.stop(CONSUMER);
    let disk = &members[CONSUMER].0;
    disk.kill_program();
    for (name, len) in disk.list().iter().filter(|(name, len)| name.contains("/segment-") && *len > 0) {
        let (at, count) = (rng.index(*len as usize), rng.index(3) * 2048);
        disk.damage(name, |bytes| bytes.iter_mut().skip(at).take(count).for_each(|byte| *byte = 0));
    }
    world.restart(CONSUMER, None);
    open(&mut world, CONSUMER)?;
    consume(&mut world, CONSUMER, &mut next, [jobs; TOPICS])
}

/// Finishes the jobs of each topic from `next` up to `until`.
fn consume(world: &mut World, i: NodeIndex, next: &mut [u8; TOPICS], until: [u8; TOPICS]) -> Checked {
    let (mut options, id) = (ConsumerOptions::default(), log_id(NAME));
    options.ordered = true;
    let joined = world.use_log(i, id, |log, now| log.consume(now.mono, "workers", options));
    let consumer = joined.expect("it is open").map_err(|error| error.text)?;
    let end = world.now().mono + Duration::from_secs(60);
    while let Some(topic) = (0..TOPICS).find(|&topic| next[topic] < until[topic]) {
        if world.now().mono > end {
            return Err(format!("an ordered group never gets job {}", next[topic]));
        }
        world.run_for(Duration::from_millis(10));
        let Some(job) = world.use_log(i, id, |log, now| log.groups.take(now.mono, consumer).0).flatten() else {
            continue;
        };
        let number = job.event.data[0];
        let topic = usize::from(number) % TOPICS;
        if number != next[topic] {
            return Err(format!("an ordered group gets job {number} instead of {}", next[topic]));
        }
        if number < until[topic] {
            next[topic] += TOPICS as u8;
            let settled = world.use_log(i, id, |log, now| log.groups.settle(now, consumer, job.id(), JobVerdict::Ack));
            settled.transpose().map_err(|error| error.text)?;
        }
    }
    world.use_log(i, id, |log, _| log.groups.close(consumer));
    world.run_for(Duration::from_secs(2));
    Ok(())
}
