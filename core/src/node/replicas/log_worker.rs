//! A thread that runs the worker for logs. It may wait for a store, which the I/O driver and the dispatcher never do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use bruit_os::lock::{Condvar, Mutex};
use bruit_os::standby::without_signals;
use bruit_os::{clock, spawn};
use bruit_proto::error::{Error, Result};
use bruit_proto::message::Delivery;
use bruit_proto::time::Instant;

/// How many bytes of messages may wait for the thread. Further ones are dropped, and the log fetches their events
/// later.
const ARRIVED_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct LogWorker {
    work: Mutex<Work>,
    /// Changes only under that lock.
    is_wanted: AtomicBool,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Work {
    arrived: Vec<Delivery>,
    arrived_bytes: usize,
    is_last: bool,
    has_ended: bool,
}

impl LogWorker {
    /// `turn` gets the messages and whether it is the last turn, and returns when to run next.
    pub fn start(
        mut turn: impl FnMut(&Arc<LogWorker>, Vec<Delivery>, bool) -> Option<Instant> + Send + 'static,
    ) -> Result<Arc<LogWorker>> {
        let worker = Arc::<LogWorker>::default();
        let own = worker.clone();
        let started = spawn::spawn("bruit-log", move || {
            let (mut next, mut is_last) = (None, false);
            while !is_last {
                let arrived;
                (arrived, is_last) = own.await_work(next);
                next = turn(&own, arrived, is_last);
            }
            own.work.lock().has_ended = true;
            own.changed.notify_all();
        });
        *worker.thread.lock() = Some(started.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(worker)
    }

    /// Returns false if the message is dropped.
    pub fn push(&self, delivery: Delivery) -> bool {
        let mut work = self.work.lock();
        let fits = work.arrived_bytes < ARRIVED_MAX;
        if fits {
            work.arrived_bytes += delivery.body.len();
            work.arrived.push(delivery);
        }
        fits
    }

    /// Unless `always`, only if messages are waiting.
    pub fn wake(&self, always: bool) {
        if self.is_wanted.load(SeqCst) {
            return;
        }
        // The I/O driver takes this lock too.
        without_signals(|| {
            let work = self.work.lock();
            if always || !work.arrived.is_empty() {
                self.is_wanted.store(true, SeqCst);
                drop(work);
                self.changed.notify_all();
            }
        });
    }

    /// The thread takes one more turn.
    pub fn stop(&self) {
        self.work.lock().is_last = true;
        self.changed.notify_all();
    }

    pub fn has_ended(&self) -> bool {
        self.work.lock().has_ended
    }

    /// Returns whether the thread has ended before the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut work = self.work.lock();
        while !work.has_ended {
            match deadline {
                None => self.changed.wait(&mut work),
                Some(at) if self.changed.wait_until(&mut work, at).timed_out() => return work.has_ended,
                Some(_) => {}
            }
        }
        drop(work);
        let thread = self.thread.lock().take();
        thread.is_none_or(spawn::join)
    }

    fn await_work(&self, until: Option<Instant>) -> (Vec<Delivery>, bool) {
        let mut work = self.work.lock();
        while !self.is_wanted.load(SeqCst) && !work.is_last {
            match until.map(|at| at.since(clock::mono())) {
                None => self.changed.wait(&mut work),
                Some(left) if left.is_zero() || self.changed.wait_until(&mut work, Clock::now() + left).timed_out() => {
                    break;
                }
                Some(_) => {}
            }
        }
        self.is_wanted.store(false, SeqCst);
        work.arrived_bytes = 0;
        (std::mem::take(&mut work.arrived), work.is_last)
    }
}
