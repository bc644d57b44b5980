//! bruit deployed like a server: three durable voters and a non-voting client, each in a process of its own.
//!
//! The `places` of every member are the cluster's `quorum_lease`, followed by the voters' addresses.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};
use std::{process, thread};

use bruit_core::Config;
use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{AgreedKeys, AgreedWrite, Node, Wait};

use crate::consensus::{BATCHES_IN_FLIGHT, RETRY, Store, batches, key, scattered, verify};
use crate::works::{Figures, IN_FLIGHT, KEYS, LIMIT, Renewal, Result, Step, System, value};

pub const LONG: Wait = Wait::For(LIMIT);

/// The interval between a holder's checks of its lock. Chosen.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

pub struct Client {
    node: Node,
    keys: AgreedKeys,
    places: Vec<String>,
}

/// Runs voter 1, 2 or 3 until the process is killed.
pub fn vote(number: usize, directory: &str, places: &[String]) -> Result<Figures> {
    let _node = voter(number, places, &[("data_dir", directory)])?;
    loop {
        thread::park();
    }
}

pub fn voter(number: usize, places: &[String], options: &[(&str, &str)]) -> Result<Node> {
    let address = places.get(number).ok_or("the voter's address is missing")?;
    start(&format!("v{number}"), address, places, options)
}

fn start(name: &str, address: &str, places: &[String], options: &[(&str, &str)]) -> Result<Node> {
    let (lease, voters) = places.split_first().ok_or("the lease is missing")?;
    let common = [("name", name), ("bind", address), ("quorum", "v1,v2,v3"), ("quorum_lease", lease)];
    let mut config = Config::new();
    for (option, value) in common.iter().chain(options) {
        config.set(option, value)?;
    }
    for seed in voters.iter().filter(|voter| *voter != address) {
        config.add_seed(seed)?;
    }
    config.add_key(&[7; 32])?;
    let node = Node::new(&config, None)?;
    node.start()?;
    Ok(node)
}

impl Client {
    /// Holds a lock for `time`, and counts how often it is lost although no process fails.
    pub fn hold(&self, time: Duration) -> Result<Figures> {
        let mut lock = self.keys.lock(b"lock", LONG)?;
        let (began, mut losses, mut stall) = (Instant::now(), 0, Duration::ZERO);
        while began.elapsed() < time {
            let before = Instant::now();
            thread::sleep(CHECK_INTERVAL);
            let is_lost = lock.check().is_err();
            stall = stall.max(before.elapsed());
            if is_lost {
                losses += 1;
                drop(lock);
                lock = self.keys.lock(b"lock", LONG)?;
            }
        }
        losses += u32::from(lock.release(LONG).is_err());
        Ok(vec![("losses", losses.into()), ("longest_stall_ms", stall.as_secs_f64() * 1e3)])
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Otherwise the voters would probe a dead member during the next workload.
        let _ = self.node.leave(Wait::For(Duration::from_secs(2)));
    }
}

impl Store for Client {
    fn connect(places: &[String]) -> Result<Client> {
        let retry = format!("{}ms", RETRY.as_millis());
        let options = [("seed_retry_min", retry.as_str()), ("seed_retry_max", &retry)];
        let node = start(&format!("client-{}", process::id()), "127.0.0.1:0", places, &options)?;
        let keys = node.agreed("bench")?;
        keys.put(b"first", &value(0), LONG)?;
        Ok(Client { node, keys, places: places.to_vec() })
    }

    fn first_write(places: &[String]) -> Result<SystemTime> {
        let _client = Client::connect(places)?;
        Ok(SystemTime::now())
    }

    fn load(&self, keys: u64) -> Result<()> {
        let mut open = VecDeque::new();
        for batch in batches(keys) {
            if open.len() == BATCHES_IN_FLIGHT {
                block_on(open.pop_front().expect("it is full"))?;
            }
            let pairs: Vec<_> = batch.map(|n| (key(n), value(n))).collect();
            let writes: Vec<_> =
                pairs.iter().map(|(key, value)| AgreedWrite::new(key.as_bytes(), Some(value))).collect();
            open.push_back(self.keys.write_async(&writes));
        }
        Ok(open.into_iter().try_for_each(|write| block_on(write).map(drop))?)
    }

    fn read(&self, keys: u64) -> Result<Step<'_>> {
        let mut open = VecDeque::new();
        Ok(Box::new(move |turn| {
            let n = scattered(turn, keys);
            open.push_back((n, self.keys.get_consistent_async(key(n).as_bytes())));
            if open.len() as u64 == IN_FLIGHT {
                let (n, read) = open.pop_front().expect("it is full");
                verify(n, &block_on(read)?.and_then(|entry| entry.value).unwrap_or_default())?;
            }
            Ok(1)
        }))
    }
}

impl System for Client {
    fn put(&self) -> Result<Step<'_>> {
        let mut open = VecDeque::new();
        Ok(Box::new(move |turn| {
            let key = format!("key {}", turn % KEYS);
            open.push_back(self.keys.write_async(&[AgreedWrite::new(key.as_bytes(), Some(&value(turn)))]));
            if open.len() as u64 == IN_FLIGHT {
                block_on(open.pop_front().expect("it is full"))?;
            }
            Ok(1)
        }))
    }

    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        let client = |_| -> Step<'_> {
            Box::new(|_| {
                self.keys.lock(b"lock", LONG)?.release(LONG)?;
                Ok(1)
            })
        };
        Ok((0..clients).map(client).collect())
    }

    /// The lease is an option of the cluster, and bruit renews it.
    fn lead(&self, _lease: Duration) -> Result<Renewal<'_>> {
        let lock = self.keys.lock(b"lock", LONG)?;
        Ok(Box::new(move || lock.check().map(drop).map_err(Into::into)))
    }

    fn places(&self) -> Result<Vec<String>> {
        Ok(self.places.clone())
    }
}
