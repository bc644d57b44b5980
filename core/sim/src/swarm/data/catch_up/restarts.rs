//! Checks what a writer's power cuts cost the other replicas, in time and in causal metadata.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::{Checked, FIRST, OUTAGE, Plan, Run, SOURCE};
use bruit_proto::config::Config;
use bruit_proto::log::causality::compare;
use bruit_proto::log::record::Record;
use bruit_proto::log::replica::Log;
use bruit_proto::log::store::{Found, Store};
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

const OPENINGS: usize = 60;

/// At the swarm's sizes, an event that names more writers is pinned, and later ones omit them.
const NAMES_PER_OPENING: usize = 8;

/// An error describes a broken invariant.
pub fn check(plan: &Plan) -> Result<(), String> {
    check_unsent_writes(plan).and_then(|()| check_many_openings(plan))
}

/// A write that was stored but never sent does not wait for periodic anti-entropy, and neither does a later one that depends on it.
fn check_unsent_writes(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    let mut run = Run { sync_interval: OUTAGE * 10, ..Run::new(plan, rng.chance(1, 2), Config::new()) };
    let writes_again = rng.chance(1, 2);
    (0..3 + rng.index(if writes_again { 10 } else { 3 })).try_for_each(|_| run.add())?;
    run.world.run_for(OUTAGE);
    run.world.part(&[SOURCE], &Vec::from_iter(run.newcomers()));
    run.write(0)?;
    run.world.run_for(Duration::from_secs(1));
    run.restart(SOURCE)?;
    run.world.heal();
    if writes_again {
        run.world.run_for(Duration::from_millis(1 << rng.below(12)));
        run.write(0).and_then(|()| run.write(1))?;
    }
    run.world.run_for(OUTAGE);
    match run.newcomers().find(|&i| run.len(i) < run.len(SOURCE).max(1)) {
        Some(i) => Err(format!("n{i} still lacks an unsent write (log: {}, later writes: {writes_again})", run.is_log)),
        None => Ok(()),
    }
}

/// Each opening appends to a compacted log. Then one copy is damaged, and a member joins.
fn check_many_openings(plan: &Plan) -> Checked {
    let (mut rng, mut options) = (Rng::new(!plan.seed), Config::new());
    (options.keep_of_topic, options.one_order) = (1, rng.chance(1, 4));
    let (mut run, mut current) = (Run::new(plan, true, options), BTreeMap::new());
    run.add().and_then(|()| run.add())?;
    run.world.run_for(OUTAGE);
    let topics = if plan.seed.is_multiple_of(3) { 12 } else { OPENINGS };
    for opening in 0..OPENINGS {
        run.restart(SOURCE)?;
        let writer = run.world.event_log(SOURCE, run.id()).ok_or("the log is closed")?.writer();
        for _ in 0..=rng.index(2) {
            let topic = rng.index(topics).to_string();
            let seq = run.world.append(SOURCE, run.id(), &[&[(&topic, b"")]]).remove(0).map_err(|error| error.text)?;
            current.insert(topic, (opening, Dot { writer, seq }));
        }
        run.world.run_for(Duration::from_millis(1 << rng.below(11)));
    }
    run.world.run_for(OUTAGE);
    let disk = &run.disks[FIRST];
    let files = Vec::from_iter(disk.list().into_iter().filter(|(name, len)| name.contains("/segment-") && *len > 0));
    let (name, len) = &files[rng.index(files.len())];
    let at = rng.index(*len as usize) / 512 * 512;
    disk.damage(name, |bytes| bytes.iter_mut().skip(at).take(512).for_each(|byte| *byte = 0));
    run.restart(FIRST).and_then(|()| run.add())?;
    run.world.run_for(OUTAGE * 2);
    let current = Vec::from_iter(BTreeSet::from_iter(current.into_values()).into_iter().map(|(_, dot)| dot));
    (0..run.disks.len()).try_for_each(|i| {
        let (log, store) =
            run.world.event_log(i, run.id()).zip(run.world.log_store(i, run.id())).ok_or("the log is closed")?;
        check_causality(log, store, &current).map_err(|fault| format!("n{i} {fault}"))
    })
}

/// `current`: the retained events, each of which follows the one before. They name few writers, and still tell their order.
fn check_causality(log: &Log, store: &dyn Store, current: &[Dot]) -> Checked {
    let (mut stored, mut names) = (Vec::new(), 0);
    let read = store.read(0, &mut |_, found| {
        if let Found::Record(bytes) = found
            && let Ok(Record::Event(event)) = Record::read(bytes)
            && current.contains(&event.dot)
        {
            stored.push(event.dot);
            names += event.seen.len().saturating_sub(NAMES_PER_OPENING);
        }
        true
    });
    if read.is_err() || stored != current {
        return Err(format!("has {} of {} retained events, or another order", stored.len(), current.len()));
    }
    if names > OPENINGS {
        return Err(format!("has events that name {names} surplus writers"));
    }
    let pairs = current.iter().zip(current.iter().rev()).take(current.len() / 2);
    pairs.map(|(&a, &b)| compare(store, &|dot| log.place_of(dot), (a, b), log.has_many_writers())).try_for_each(
        |order| match order {
            Ok(Ok(Some(Ordering::Less))) => Ok(()),
            order => Err(format!("compares an event with a later one as {order:?}")),
        },
    )
}
