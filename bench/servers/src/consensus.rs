//! The workloads of `make bench-consensus` that only a linearizable key-value store can run.

use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crate::workloads::{self, Figures, KEYS, LIMIT, Result, System, Worker};

/// Keys per transaction while loading. etcd's default limit is 128.
const BATCH: u64 = 100;

/// Transactions in flight while loading. Chosen.
pub const BATCHES_IN_FLIGHT: usize = 8;

/// The interval between a client's attempts to reach restarting servers. Chosen.
pub const RETRY: Duration = Duration::from_millis(25);

/// A client of three servers that fsync before they acknowledge.
pub trait Store: System + Sized {
    /// Returns once the servers have a leader.
    fn connect(places: &[String]) -> Result<Self>;

    /// Writes one key as soon as the starting servers accept it, and returns the time of the acknowledgement.
    fn first_write(places: &[String]) -> Result<SystemTime>;

    /// Sets `key(n)` to `value(n)` for each `n` below `keys`, in [`batches`].
    fn load(&self, keys: u64) -> Result<()>;

    /// Reads loaded keys linearizably, with many requests in flight, and verifies their values.
    fn read(&self, keys: u64) -> Result<Worker<'_>>;
}

/// `amount` is a number of keys for `load` and `verify`, and otherwise of seconds.
pub fn run<S: Store>(workload: &str, amount: &str, places: &[String]) -> Result<Figures> {
    if workload == "first-write" {
        let acknowledged = S::first_write(places)?.duration_since(SystemTime::UNIX_EPOCH)?;
        return Ok(vec![("unix_time", acknowledged.as_secs_f64())]);
    }
    let store = S::connect(places)?;
    let (began, time) = (Instant::now(), Duration::try_from_secs_f64(amount.parse()?)?);
    match workload {
        "load" => store.load(amount.parse()?)?,
        "verify" => {
            let mut read = store.read(amount.parse()?)?;
            // Each step starts at least one read, and the last 64 may stay unanswered.
            (0..128).try_for_each(|_| read(Duration::ZERO).map(drop))?;
        }
        "read" => return workloads::rate(time, vec![store.read(KEYS)?]),
        _ => return workloads::run(&store, workload, time),
    }
    Ok(vec![("seconds", began.elapsed().as_secs_f64())])
}

pub fn batches(keys: u64) -> impl Iterator<Item = Range<u64>> {
    (0..keys).step_by(BATCH as usize).map(move |first| first..keys.min(first + BATCH))
}

/// Picks the key to read. It starts with the last one loaded, and a prime stride spreads the others over the store.
pub fn scattered(turn: u64, keys: u64) -> u64 {
    keys - 1 - turn * 7919 % keys
}

/// Tries the servers in turn, and returns the time of the first success. Attempts overlap, so that a request which a
/// starting server drops does not add its timeout to the result.
pub fn first_success(places: &[String], attempt: fn(&str) -> Result<()>) -> Result<SystemTime> {
    let (began, (sender, successes)) = (Instant::now(), mpsc::channel());
    for place in places.iter().cycle().take_while(|_| began.elapsed() < LIMIT) {
        let (place, sender) = (place.clone(), sender.clone());
        thread::spawn(move || attempt(&place).map(|()| sender.send(SystemTime::now())));
        if let Ok(time) = successes.recv_timeout(RETRY) {
            return Ok(time);
        }
    }
    Err(format!("no server accepted a write within {LIMIT:?}; see their logs in build/servers").into())
}
