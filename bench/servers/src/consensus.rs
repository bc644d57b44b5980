//! The workloads of `make bench-consensus` that only a linearizable key-value store can run.

use std::ops::Range;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crate::works::{self, Figures, IN_FLIGHT, KEYS, LIMIT, Result, Step, System, value};

/// Keys per transaction while loading. etcd's default limit is 128.
const BATCH: u64 = 100;

/// Transactions in flight while loading. Chosen.
pub const BATCHES_IN_FLIGHT: usize = 8;

/// The interval between a client's attempts to reach restarting servers. Chosen.
pub const RETRY: Duration = Duration::from_millis(25);

/// A client of three servers that fsync before they acknowledge.
pub trait Store: System + Sync + Sized {
    /// Returns once the servers have a leader.
    fn connect(places: &[String]) -> Result<Self>;

    /// Writes one key as soon as the starting servers accept it, and returns the time of the acknowledgement.
    fn first_write(places: &[String]) -> Result<SystemTime>;

    /// Sets `key(n)` to `value(n)` for each `n` below `keys`, in [`batches`].
    fn load(&self, keys: u64) -> Result<()>;

    /// Each step starts a linearizable read of a loaded key. With [`IN_FLIGHT`] reads open, it awaits and verifies the oldest.
    fn read(&self, keys: u64) -> Result<Step<'_>>;
}

/// `amount` is a number of keys for `load` and `verify`, and otherwise of seconds.
pub fn run<S: Store>(name: &str, work: &str, amount: &str, places: &[String]) -> Result<Figures> {
    if work == "first-write" {
        let acknowledged = S::first_write(places)?.duration_since(SystemTime::UNIX_EPOCH)?;
        return Ok(vec![("unix_time", acknowledged.as_secs_f64())]);
    }
    let store = S::connect(places)?;
    let (began, time) = (Instant::now(), Duration::try_from_secs_f64(amount.parse()?)?);
    match work {
        "load" => store.load(amount.parse()?)?,
        "verify" => {
            let mut read = store.read(amount.parse()?)?;
            (0..20 * IN_FLIGHT).try_for_each(|turn| read(turn).map(drop))?;
        }
        "read" => return works::rate(time, store.read(KEYS)?),
        _ => return works::run(&store, name, work, time),
    }
    Ok(vec![("seconds", began.elapsed().as_secs_f64())])
}

pub fn key(n: u64) -> String {
    format!("/key{n:07}")
}

pub fn batches(keys: u64) -> impl Iterator<Item = Range<u64>> {
    (0..keys).step_by(BATCH as usize).map(move |first| first..keys.min(first + BATCH))
}

/// Picks the key to read. It starts with the last one loaded, and a prime stride spreads the others over the store.
pub fn scattered(turn: u64, keys: u64) -> u64 {
    keys - 1 - turn * 7919 % keys
}

pub fn verify(n: u64, found: &[u8]) -> Result<()> {
    if found == value(n) { Ok(()) } else { Err(format!("key {} has the wrong value {found:?}", key(n)).into()) }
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
