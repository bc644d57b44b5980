//! A member without a vote, in the measuring process.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};
use std::{process, thread};

use bruit_core::runtime::task::block_on;
use bruit_core::runtime::{AgreedKeys, AgreedWrite, Node, Wait};

use super::{LONG, Places};
use crate::consensus::{BATCHES_IN_FLIGHT, RETRY, Store, batches, scattered};
use crate::workloads::{Figures, IN_FLIGHT, KEYS, Renewal, Result, System, Worker, key, value, verify, worker};

/// The interval between a holder's checks of its lock. Chosen.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

pub struct Client {
    node: Node,
    keys: AgreedKeys,
}

impl Client {
    /// Holds a lock for `time`, and counts how often it is lost although no process fails.
    pub fn soak(places: &[String], time: Duration) -> Result<Figures> {
        let client = Client::connect(places)?;
        let mut lock = client.keys.lock(b"lock", LONG)?;
        let (began, mut losses, mut stall) = (Instant::now(), 0, Duration::ZERO);
        while began.elapsed() < time {
            let before = Instant::now();
            thread::sleep(CHECK_INTERVAL);
            let is_lost = lock.check().is_err();
            stall = stall.max(before.elapsed());
            if is_lost {
                losses += 1;
                drop(lock);
                lock = client.keys.lock(b"lock", LONG)?;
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
        let mut places = Places::parse(places)?;
        places.options.extend([("seed_retry_min", retry.as_str()), ("seed_retry_max", &retry)]);
        let node = places.start(&format!("client-{}", process::id()), "127.0.0.1:0")?;
        let keys = node.agreed("bench")?;
        keys.put(b"first", &value(0), LONG)?;
        Ok(Client { node, keys })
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

    fn read(&self, keys: u64) -> Result<Worker<'_>> {
        let mut open = VecDeque::new();
        Ok(worker(move |turn| {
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
    fn put(&self) -> Result<Worker<'_>> {
        let mut open = VecDeque::new();
        Ok(worker(move |turn| {
            let n = turn % KEYS;
            open.push_back(self.keys.write_async(&[AgreedWrite::new(key(n).as_bytes(), Some(&value(n)))]));
            if open.len() as u64 == IN_FLIGHT {
                block_on(open.pop_front().expect("it is full"))?;
            }
            Ok(1)
        }))
    }

    fn lock(&self, _client: usize) -> Result<Worker<'_>> {
        Ok(worker(|_| Ok(self.keys.lock(b"lock", LONG)?.release(LONG).map(|()| 1)?)))
    }

    /// The lease is an option of the cluster, and bruit renews it.
    fn hold(&self, lease: Duration) -> Result<Renewal<'_>> {
        let lock = self.keys.lock(b"lock", LONG)?;
        Ok(Box::new(move || {
            thread::sleep(lease / 3);
            Ok(lock.check().map(drop)?)
        }))
    }
}
