//! A member's process. Each control connection gets a thread, which plays one role of the application.

use std::mem;
use std::net::TcpListener;
use std::ops::Range;
use std::thread;
use std::time::{Duration, SystemTime};

use bruit_core::runtime::{
    Change, Collection, CollectionKind, Consumer, ConsumerOptions, Copies, EventLog, JobVerdict, LogNews, LogReader,
    Node, Wait, Watch,
};

use super::control::{Control, LogRole, Role};
use super::{LONG, Places};
use crate::queues::{BATCH, PULL_WAIT, number};
use crate::workloads::{Figures, IN_FLIGHT, KEYS, Result, Worker, key, value, verify, worker};

/// A pull ends early after this time without a further job. Chosen.
const LINGER: Duration = Duration::from_millis(1);

/// Long enough for the readers to fall asleep again.
const WRITE_INTERVAL: Duration = Duration::from_micros(300);

/// Runs until the process is killed.
pub fn serve(number: usize, places: &[String]) -> Result<Figures> {
    let places = Places::parse(places)?;
    let node = places.start(&format!("v{number}"), places.addresses.get(number).ok_or("the address is missing")?)?;
    let (listener, others) = (TcpListener::bind(places.controls[number])?, Copies::Others(places.addresses.len() - 1));
    thread::scope(|scope| {
        loop {
            let control = Control::over(listener.accept()?.0)?;
            scope.spawn(|| play(control, &node, others).inspect_err(|error| eprintln!("{error}")));
        }
    })
}

fn play(mut control: Control, node: &Node, others: Copies) -> Result<()> {
    let map = || node.collection(CollectionKind::Map, "map");
    let counter = || node.collection(CollectionKind::Counter, "counter");
    match control.receive()? {
        Role::OpenCollections => {
            let (map, counter) = (map()?, counter()?);
            map.wait(map.put(b"ready", b"", None)?, others, LONG)?;
            counter.wait(counter.add(b"ready", 1)?, others, LONG)?;
            // They would close with their last handle.
            mem::forget((map, counter));
            control.send(&())
        }
        Role::Put => control.serve(put(map()?, others)),
        Role::Add => {
            let counter = counter()?;
            control.serve(worker(|_| {
                (0..IN_FLIGHT).try_for_each(|_| counter.add(b"hits", 1).map(drop))?;
                Ok(IN_FLIGHT)
            }))
        }
        Role::Sum => control.serve(|()| Ok(counter()?.get(b"hits")?.map_or(0, |entry| entry.number as u64))),
        Role::Lock => {
            let keys = node.agreed("bench")?;
            let cycle = |_| Ok(keys.lock(b"lock", LONG)?.release(LONG).map(|()| 1)?);
            // New voters wait for one lease before they grant anything.
            cycle(0)?;
            control.serve(worker(cycle))
        }
        Role::Write => {
            let map = map()?;
            let write = |number| {
                thread::sleep(WRITE_INTERVAL);
                time_before(|| Ok(map.put(b"watched", &value(number), None)?))
            };
            control.serve(|numbers: Range<u64>| numbers.map(write).collect::<Result<Vec<_>>>())
        }
        Role::Watch => {
            let watch = map()?.watch(b"watched", None)?;
            while watch.next(LONG)? != Some(Change::Ready) {}
            control.serve(|numbers| see(&watch, numbers))
        }
        Role::Log(role) => play_in_log(control, role, node.log("bench")?, others),
    }
}

fn play_in_log(mut control: Control, role: LogRole, log: EventLog, others: Copies) -> Result<()> {
    let produce = |jobs| -> Result<()> { Ok(log.wait(append(&log, jobs)?, Copies::Majority, LONG)?) };
    match role {
        LogRole::Open => {
            log.wait(append(&log, 0..1)?, others, LONG)?;
            mem::forget(log);
            control.send(&())
        }
        LogRole::Append(batch) => control.serve(worker(|_| produce(0..batch).map(|()| batch))),
        LogRole::Produce => control.serve(produce),
        LogRole::Publish => control.serve(|number: u64| time_before(|| append(&log, number..number + 1))),
        LogRole::Read => {
            let reader = log.read("", None)?;
            control.serve(|number| read(&reader, number).map(|()| SystemTime::now()))
        }
        LogRole::Pull => {
            let consumer = log.consume("workers", ConsumerOptions::default())?;
            control.serve(|()| pull(&consumer))
        }
        LogRole::Lag => control.serve(|()| Ok(Vec::from_iter(log.readers()?.iter().map(|group| group.lag)))),
    }
}

fn time_before(write: impl FnOnce() -> Result<u64>) -> Result<SystemTime> {
    let began = SystemTime::now();
    write().map(|_| began)
}

/// Returns when the watch reported each value. One that was overwritten before it was read counts as seen with its successor.
fn see(watch: &Watch, numbers: Range<u64>) -> Result<Vec<SystemTime>> {
    let mut times = Vec::new();
    while numbers.start + (times.len() as u64) < numbers.end {
        let Some(Change::Put(entry)) = watch.next(LONG)? else { return Err("a watch reported no value".into()) };
        let found = entry.value.unwrap_or_default();
        let at =
            numbers.clone().position(|number| found[..] == value(number)).ok_or("a watch reported a wrong value")?;
        times.resize(at + 1, SystemTime::now());
    }
    Ok(times)
}

/// Writes half of the window, and then waits for the previous half. A confirmed write confirms all before it.
fn put(map: Collection, others: Copies) -> Worker<'static> {
    let (mut last, half) = (None, IN_FLIGHT / 2);
    worker(move |turn| {
        let previous = last;
        for i in 0..half {
            last = Some(map.put(key((turn * half + i) % KEYS).as_bytes(), &value(turn), None)?);
        }
        previous.map_or(Ok(0), |write| Ok(map.wait(write, others, LONG).map(|()| half)?))
    })
}

fn append(log: &EventLog, jobs: Range<u64>) -> Result<u64> {
    let values = Vec::from_iter(jobs.map(value));
    Ok(log.append_all(&Vec::from_iter(values.iter().map(|value| ("", &value[..]))))?)
}

fn pull(consumer: &Consumer) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for i in 0..BATCH {
        let Some(job) = consumer.next(Wait::For(if i == 0 { PULL_WAIT } else { LINGER }))? else { break };
        numbers.push(number(&job.event.data)?);
        consumer.settle(&job, JobVerdict::Ack)?;
    }
    Ok(numbers)
}

/// Skips the events before `first`, which were timed at other members.
fn read(reader: &LogReader, first: u64) -> Result<()> {
    loop {
        match reader.next(LONG)? {
            Some(LogNews::Event(event)) if number(&event.data)? >= first => return verify(first, &event.data),
            Some(LogNews::Event(_) | LogNews::Ready) => {}
            other => return Err(format!("a reader expected event {first}, and got {other:?}").into()),
        }
    }
}
