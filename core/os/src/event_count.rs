//! An event count (Reed and Kanodia 1979): waiting for a condition that no single mutex guards.

use std::time::Duration;

use crate::clock;
use crate::lock::{Condvar, Mutex};

#[derive(Default)]
pub struct EventCount {
    count: Mutex<u64>,
    advanced: Condvar,
}

impl EventCount {
    /// Call it after every change that may make a condition true.
    pub fn advance(&self) {
        *self.count.lock() += 1;
        self.advanced.notify_all();
    }

    /// Blocks until `is_done` returns true, or until the timeout. Returns its last result. It runs without the lock, so
    /// it may take other locks and call [`EventCount::advance`].
    pub fn wait(&self, timeout: Option<Duration>, mut is_done: impl FnMut() -> bool) -> bool {
        let deadline = timeout.map(|timeout| clock::instant() + timeout);
        loop {
            let seen = *self.count.lock();
            if is_done() {
                return true;
            }
            let mut count = self.count.lock();
            match deadline {
                Some(at) if clock::instant() >= at => return false,
                _ if *count != seen => {}
                Some(at) => _ = self.advanced.wait_until(&mut count, at),
                None => self.advanced.wait(&mut count),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
    use std::thread;

    use super::*;

    #[test]
    fn two_threads_that_take_turns_lose_no_wakeup() {
        let (events, turn) = (EventCount::default(), AtomicU32::new(0));
        let play = |first: u32| {
            for mine in (first..2_000).step_by(2) {
                assert!(events.wait(None, || turn.load(SeqCst) == mine));
                turn.store(mine + 1, SeqCst);
                events.advance();
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| play(1));
            play(0);
        });
    }

    #[test]
    fn a_wait_times_out_while_the_count_keeps_advancing() {
        let events = EventCount::default();
        let never = || {
            events.advance();
            false
        };
        assert!(!events.wait(Some(Duration::from_millis(1)), never));
    }
}
