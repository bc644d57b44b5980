//! Checks the outcomes of cache operations against their order in real time.
//!
//! Every write has a value of its own. A read is *stale* if another write began after that of its value had ended, and ended before the read
//! began. A write that is never acknowledged never ends.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Times are the ticks of [`History::tick`].
#[derive(Default)]
pub struct History {
    clock: u64,
    /// By key, and then by the beginning, which is also the value.
    writes: BTreeMap<u8, BTreeMap<u64, Write>>,
    sums: BTreeSet<i64>,
    /// Until this time a read may be stale, because the network was partitioned.
    pub split_until: u64,
    /// The writes that began before this time may be lost.
    lossy_until: u64,
    /// The same for single keys.
    lossy_keys: BTreeMap<u8, u64>,
}

struct Write {
    ended: u64,
    is_delete: bool,
}

impl History {
    pub fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    pub fn begin_write(&mut self, key: u8, began: u64, is_delete: bool) {
        self.writes.entry(key).or_default().insert(began, Write { ended: u64::MAX, is_delete });
    }

    pub fn end_write(&mut self, key: u8, began: u64) {
        let now = self.tick();
        self.writes.entry(key).or_default().entry(began).and_modify(|write| write.ended = now);
    }

    pub fn check_read(&mut self, key: u8, began: u64, value: Option<u64>) -> Result<(), String> {
        let lossy_until = self.lossy_until(key);
        let writes = self.writes.entry(key).or_default();
        let last = writes.iter().rev().find(|(_, write)| write.ended < began).map_or(0, |(&began, _)| began);
        let current = Vec::from_iter(writes.iter().filter(|(_, write)| write.ended > last));
        match value {
            _ if began <= self.split_until => {}
            Some(value) if current.iter().all(|&(&began, _)| began != value) => {
                return Err(format!("key {key} has the stale value {value}, which write {last} has replaced"));
            }
            None if last > lossy_until && current.iter().all(|(_, write)| !write.is_delete) => {
                return Err(format!("key {key} is missing, although write {last} was acknowledged"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Increments are atomic, so no two have the same sum while the counter cannot be lost.
    pub fn check_sum(&mut self, key: u8, began: u64, sum: i64) -> Result<(), String> {
        if began <= self.lossy_until(key) {
            self.sums.clear();
        } else if !self.sums.insert(sum) {
            return Err(format!("two increments have returned {sum}"));
        }
        Ok(())
    }

    pub fn allow_losses(&mut self) {
        self.lossy_until = u64::MAX;
        self.sums.clear();
    }

    pub fn allow_losses_of(&mut self, keys: impl Iterator<Item = u8>) {
        self.lossy_keys.extend(keys.map(|key| (key, u64::MAX)));
        self.sums.clear();
    }

    /// From now on no read may be stale, and no new write may be lost.
    pub fn end_faults(&mut self) {
        let now = self.tick();
        let all = self.lossy_keys.values_mut().chain([&mut self.split_until, &mut self.lossy_until]);
        all.for_each(|until| *until = now.min(*until));
    }

    fn lossy_until(&self, key: u8) -> u64 {
        self.lossy_keys.get(&key).map_or(0, |&until| until).max(self.lossy_until)
    }
}
