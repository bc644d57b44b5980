//! A thread that takes a turn whenever it is woken, and at the time that its last turn asked for.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use crate::lock::{Condvar, Mutex};
use crate::standby::without_signals;
use crate::{clock, spawn};
use bruit_base::time::{Instant, earliest};

#[derive(Default)]
pub struct Worker {
    state: Mutex<State>,
    /// Changes only under that lock.
    is_woken: AtomicBool,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    due: Option<Instant>,
    is_stopping: bool,
    has_ended: bool,
    thread: Option<JoinHandle<()>>,
}

/// Learns whether this is the last turn, and returns when to take the next. It is dropped before the worker counts as
/// ended.
pub type Turn = Box<dyn FnMut(bool) -> Option<Instant> + Send>;

impl Worker {
    /// Starts the thread. Call it once. Earlier wake-ups count.
    pub fn start(self: &Arc<Self>, name: &str, mut turn: Turn) -> io::Result<()> {
        let (own, mut state) = (self.clone(), self.state.lock());
        let thread = spawn::spawn(name, move || {
            let (mut next, mut is_last) = (None, false);
            while !is_last {
                is_last = own.await_turn(next);
                next = turn(is_last);
            }
            drop(turn);
            own.state.lock().has_ended = true;
            own.changed.notify_all();
        })?;
        state.thread = Some(thread);
        Ok(())
    }

    pub fn wake(&self) {
        if !self.is_woken.load(SeqCst) {
            // The I/O driver takes this lock too.
            without_signals(|| {
                let state = self.state.lock();
                self.is_woken.store(true, SeqCst);
                drop(state);
                self.changed.notify_all();
            });
        }
    }

    /// Makes the worker take a turn by that time.
    pub fn wake_at(&self, at: Instant) {
        let mut state = self.state.lock();
        if state.due.is_none_or(|due| at < due) {
            state.due = Some(at);
            self.changed.notify_all();
        }
    }

    /// The worker takes one more turn.
    pub fn stop(&self) {
        self.state.lock().is_stopping = true;
        self.changed.notify_all();
    }

    pub fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Waits for the last turn, if the thread has started. Returns false if the deadline passes first.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut state = self.state.lock();
        if !self.changed.wait_for(&mut state, deadline, |state| state.has_ended || state.thread.is_none()) {
            return false;
        }
        let thread = state.thread.take();
        drop(state);
        thread.is_none_or(spawn::join)
    }

    /// Returns whether the next turn is the last.
    fn await_turn(&self, next: Option<Instant>) -> bool {
        let mut state = self.state.lock();
        while !self.is_woken.load(SeqCst) && !state.is_stopping {
            match earliest([state.due, next]).map(|at| at.since(clock::mono())) {
                None => self.changed.wait(&mut state),
                Some(left) if left.is_zero() => break,
                Some(left) => _ = self.changed.wait_until(&mut state, clock::instant() + left),
            }
        }
        self.is_woken.store(false, SeqCst);
        state.due = None;
        state.is_stopping
    }
}
