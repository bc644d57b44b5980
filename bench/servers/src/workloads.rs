//! The workloads that several systems share. Each repeats one operation for a given time.

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::failover;

pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// The figures of one workload, by name.
pub type Figures = Vec<(&'static str, f64)>;

/// Repeats an operation for a time, and at least once. It may do so in another process.
pub type Worker<'a> = Box<dyn FnMut(Duration) -> Result<Tally> + Send + 'a>;

/// Sends the [`value`] of a number, and returns the time that it took to arrive.
pub type Delivery<'a> = Box<dyn FnMut(u64) -> Result<Duration> + 'a>;

/// Keeps a lease alive for a third of its length.
pub type Renewal<'a> = Box<dyn FnMut() -> Result<()> + 'a>;

/// The size of every value and event.
pub const SIZE: usize = 100;

/// The most requests in flight.
pub const IN_FLIGHT: u64 = 64;

/// Puts and reads go to this many keys.
pub const KEYS: u64 = 10_000;

/// The longest that a system may take to become ready, or to finish.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Where a lock has no queue, a client that does not get it tries again after this time. Chosen.
pub const LOCK_RETRY: Duration = Duration::from_millis(10);

/// The operations of a system.
pub trait System {
    /// Writes a key, which readers at the two other servers watch.
    fn see(&self) -> Result<Delivery<'_>> {
        Err(ABSENT.into())
    }

    /// Writes keys, with at most [`IN_FLIGHT`] unacknowledged.
    fn put(&self) -> Result<Worker<'_>>;

    /// Adds to the counter, at the given server if the system allows it.
    fn add(&self, _server: usize) -> Result<Worker<'_>> {
        Err(ABSENT.into())
    }

    /// The counter's value at a server.
    fn sum(&self, _server: usize) -> Result<u64> {
        Err(ABSENT.into())
    }

    /// Takes and releases the lock. Clients are numbered from 0.
    fn lock(&self, client: usize) -> Result<Worker<'_>>;

    /// Takes the lock of [`System::lock`] and keeps it.
    fn hold(&self, _lease: Duration) -> Result<Renewal<'_>> {
        Err(ABSENT.into())
    }

    /// Appends a batch of events, and waits until a majority of the servers has fsynced it.
    fn append(&self, _batch: u64) -> Result<Worker<'_>> {
        Err(ABSENT.into())
    }
}

const ABSENT: &str = "this system does not take part in this workload";

pub fn run(system: &impl System, workload: &str, time: Duration) -> Result<Figures> {
    match workload {
        "see" => latency(time, system.see()?),
        "put" => rate(time, vec![system.put()?]),
        "add" => count(system, time),
        "lock" => {
            // With bruit embedded, one of the three is the Raft leader. The median is then a follower.
            let client = |client| Ok(measure(time / 3, vec![system.lock(client)?])?[0].median);
            let mut medians = (0..3).map(client).collect::<Result<Vec<_>>>()?;
            medians.sort();
            Ok(vec![("p50_ms", ms(medians[1])), ("best_p50_ms", ms(medians[0]))])
        }
        "lock-8" => rate(time, (0..8).map(|client| system.lock(client)).collect::<Result<_>>()?),
        "hold" => failover::hold(system),
        "killed" => failover::measure(system, Signal::KILL, time),
        "silent" => failover::measure(system, Signal::STOP, time),
        "append" => rate(time, vec![system.append(1)?]),
        "append-100" => rate(time, vec![system.append(100)?]),
        _ => Err(format!("unknown workload {workload}").into()),
    }
}

/// What a [`Worker`] did. `median` and `longest` are times of single steps.
#[derive(Deserialize, Serialize)]
pub struct Tally {
    done: u64,
    elapsed: Duration,
    pub median: Duration,
    longest: Duration,
}

/// `step` gets the number of the repetition, and returns how many operations it completed.
pub fn worker<'a>(mut step: impl FnMut(u64) -> Result<u64> + Send + 'a) -> Worker<'a> {
    let mut turn = 0;
    Box::new(move |time| {
        let (began, mut elapsed, mut done, mut times) = (Instant::now(), Duration::ZERO, 0, Vec::new());
        while times.is_empty() || elapsed < time {
            done += step(turn)?;
            turn += 1;
            let before = std::mem::replace(&mut elapsed, began.elapsed());
            times.push(elapsed - before);
        }
        times.sort();
        Ok(Tally { done, elapsed, median: quantile(&times, 0.5), longest: quantile(&times, 1.0) })
    })
}

/// Every workload first runs unmeasured for this part of its time.
const WARM_UP: f64 = 0.25;

pub fn rate(time: Duration, workers: Vec<Worker<'_>>) -> Result<Figures> {
    let tallies = measure(time, workers)?;
    let most = |of: fn(&Tally) -> Duration| tallies.iter().map(of).max().unwrap_or_default();
    let per_second = total(&tallies) as f64 / most(|tally| tally.elapsed).as_secs_f64();
    Ok(vec![("per_second", per_second), ("longest_ms", ms(most(|tally| tally.longest)))])
}

pub fn measure(time: Duration, mut workers: Vec<Worker<'_>>) -> Result<Vec<Tally>> {
    together(time.mul_f64(WARM_UP), &mut workers)?;
    together(time, &mut workers)
}

fn together(time: Duration, workers: &mut [Worker<'_>]) -> Result<Vec<Tally>> {
    thread::scope(|scope| {
        let threads: Vec<_> = workers.iter_mut().map(|worker| scope.spawn(move || worker(time))).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a client panicked")?).collect()
    })
}

fn total(tallies: &[Tally]) -> u64 {
    tallies.iter().map(|tally| tally.done).sum()
}

pub fn latency(time: Duration, mut deliver: Delivery<'_>) -> Result<Figures> {
    let (mut turn, mut times) = (0, Vec::new());
    for time in [time.mul_f64(WARM_UP), time] {
        times.clear();
        let began = Instant::now();
        while times.is_empty() || began.elapsed() < time {
            // The pause lets the servers finish with the previous value.
            thread::sleep(Duration::from_micros(200));
            times.push(deliver(turn)?);
            turn += 1;
        }
    }
    times.sort();
    Ok(vec![("p50_ms", ms(quantile(&times, 0.5))), ("p99_ms", ms(quantile(&times, 0.99)))])
}

/// A delivery that is complete when `step` returns.
pub fn timed<'a>(mut step: impl FnMut(u64) -> Result<()> + 'a) -> Delivery<'a> {
    Box::new(move |turn| {
        let began = Instant::now();
        step(turn).map(|()| began.elapsed())
    })
}

/// The clock stops when all three servers have the whole sum. A lost increment is an error.
fn count(system: &impl System, time: Duration) -> Result<Figures> {
    let mut workers = (0..3).map(|server| system.add(server)).collect::<Result<Vec<_>>>()?;
    let before = system.sum(0)? + total(&together(time.mul_f64(WARM_UP), &mut workers)?);
    let began = Instant::now();
    let added = total(&together(time, &mut workers)?);
    for server in 0..3 {
        eventually(|| match system.sum(server)? {
            sum if sum == before + added => Ok(()),
            sum => Err(format!("the counter is {sum} after {} increments", before + added).into()),
        })?;
    }
    Ok(vec![("per_second", added as f64 / began.elapsed().as_secs_f64())])
}

pub fn quantile(sorted: &[Duration], quantile: f64) -> Duration {
    sorted[((sorted.len() - 1) as f64 * quantile).round() as usize]
}

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Retries for up to [`LIMIT`], with pauses that grow to 50 ms.
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < LIMIT => thread::sleep(began.elapsed().min(Duration::from_millis(50))),
            outcome => return outcome,
        }
    }
}

/// A value that encodes a number.
pub fn value(number: u64) -> [u8; SIZE] {
    let mut value = [b'x'; SIZE];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

pub fn verify(number: u64, found: &[u8]) -> Result<()> {
    if found == value(number) { Ok(()) } else { Err(format!("expected value {number}, and got {found:?}").into()) }
}

/// A key that is valid in every system.
pub fn key(number: u64) -> String {
    format!("/key{number:07}")
}
