//! Non-blocking appends and purges take effect in call order. After a stop or a power cut, the log shows the effect of the first so many
//! calls, including all that had reported a result. A call that has failed has no effect.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{Checked, NAME, Plan};
use crate::disk::Disk;
use crate::world::address;
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::log_id;
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::reader::LogNews;
use bruit_proto::rng::Rng;
use bruit_proto::session::appends::{Appended, Change};
use bruit_proto::time::Duration;

const CASES: usize = 6;
const CALLS: u8 = 40;

/// The other member is its seed, so its first idempotent append or purge may wait for the catch-up.
const WRITER: NodeIndex = 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    /// A batch of two events, whose data is the call's number.
    Append(Option<u8>),
    Purge,
    Barrier,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Drained,
    Stop,
    PowerCut,
}

pub fn check(plan: &Plan) -> Checked {
    let mut rng = Rng::new(plan.seed);
    [End::Drained, End::Stop, End::PowerCut].into_iter().cycle().take(CASES).try_for_each(|end| {
        let mut calls = Vec::from_iter((0..CALLS).map(|_| Call::draw(&mut rng)));
        let (results, stored) = play(plan, &mut rng, &calls, end).map_err(|error| error.text)?;
        let mut is_valid = end == End::PowerCut || results.len() == calls.len();
        for (call, _) in calls.iter_mut().zip(&results).filter(|(_, result)| result.is_err()) {
            // A stop does not wait for the catch-up.
            is_valid &= end == End::Stop && matches!(call, Call::Append(Some(_)) | Call::Purge);
            *call = Call::Barrier;
        }
        if !is_valid || !(results.len()..=calls.len()).any(|count| effect_of(&calls[..count]) == stored) {
            return Err(format!("after {end:?} and the results {results:?} of {calls:?}, the log has {stored:?}"));
        }
        Ok(())
    })
}

impl Call {
    fn draw(rng: &mut Rng) -> Call {
        match rng.index(12) {
            0 => Call::Purge,
            1 => Call::Barrier,
            2..=4 => Call::Append(Some(rng.index(4) as u8)),
            _ => Call::Append(None),
        }
    }

    fn change(self, number: u8) -> Result<Change> {
        let event = ("".into(), Vec::from([number; 300]));
        Ok(match self {
            Call::Append(key) => {
                Change::Append([event.clone(), event].into(), key.map(|key| Key::new(&[key])).transpose()?)
            }
            Call::Purge => Change::Purge,
            Call::Barrier => Change::Barrier,
        })
    }
}

/// The events that these calls leave.
fn effect_of(calls: &[Call]) -> Vec<u8> {
    let start = calls.iter().rposition(|&call| call == Call::Purge).unwrap_or(0);
    let is_stored = |&number: &usize| match calls[number] {
        call @ Call::Append(key) => key.is_none() || !calls[start..number].contains(&call),
        Call::Purge | Call::Barrier => false,
    };
    (start..calls.len()).filter(is_stored).flat_map(|number| [number as u8; 2]).collect()
}

/// Returns the results that the calls have reported, and the events of the restarted writer.
fn play(plan: &Plan, rng: &mut Rng, calls: &[Call], end: End) -> Result<(Vec<Result<Appended>>, Vec<u8>)> {
    let (mut world, disk, id) = (World::new(rng.next_u64()), Disk::new(rng.next_u64()), log_id(NAME));
    let open = |world: &mut World, i| {
        if i == WRITER {
            world.attach_disk(i, &disk);
        }
        world.call(i, |engine, _, _| engine.offer_replica_lists());
        world.open_log(i, (NAME, &Config::new(), Default::default()), plan.tuning(), |_, _| {})
    };
    for i in 0..=WRITER {
        let mut config = Config::new();
        config.seeds = Vec::from([address(0).to_string()]);
        world.add(&format!("n{i}"), config);
        open(&mut world, i)?;
    }
    world.run_for(Duration::from_millis(1 << rng.below(13)));
    if end == End::PowerCut {
        disk.lose_power_after(rng.below(60));
    }
    let mut results = Vec::new();
    let mut collect = |world: &mut World| {
        if world.is_up(WRITER) {
            world.call(WRITER, |_, _, _| {});
        }
        results.extend(world.take_results(WRITER, id).into_iter().filter(|_| world.is_up(WRITER)));
    };
    for (number, call) in (0..).zip(calls) {
        world.queue_change(WRITER, id, call.change(number)?);
        if rng.chance(1, 8) {
            collect(&mut world);
            world.run_for(Duration::from_micros(1 << rng.below(18)));
        }
    }
    match end {
        End::Drained => {
            collect(&mut world);
            world.run_for(Duration::from_secs(10));
            collect(&mut world);
        }
        End::Stop => {
            world.stop(WRITER)?;
            results.extend(world.take_results(WRITER, id));
        }
        End::PowerCut => collect(&mut world),
    }
    disk.lose_power();
    disk.cancel_faults();
    world.kill(WRITER);
    world.restart(WRITER, None);
    open(&mut world, WRITER)?;
    let (mut reader, mut stored) = (world.select(WRITER, id, Default::default(), None)?, Vec::new());
    while let Some(news) = world.read(WRITER, id, &mut reader)? {
        if let LogNews::Event(event) = news {
            stored.push(event.data[0]);
        }
    }
    Ok((results, stored))
}
