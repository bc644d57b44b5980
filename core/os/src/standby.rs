//! A thread that spawns threads for callers that must not allocate.
//!
//! Daemons call `exit` in signal handlers. If the signal has interrupted `malloc`, the next allocation on that thread
//! blocks forever, and creating a thread allocates. So an idle thread stands by while the process has data to save at
//! its exit. Otherwise an I/O driver starts it [on demand](summon).

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::fork::PerProcess;
use crate::lock::{Condvar, Mutex};
use crate::reclaimer::Reclaimer;
use crate::spawn;
pub use crate::sys::thread::{Deferred, allowing_signals, defer_signals, is_main_thread};
use crate::sys::thread::{HAS_SIGNALS, blocks_handled_signal, has_signal_frame};

static SHARED: PerProcess<Shared> = PerProcess::new();

static IS_SUMMONED: AtomicBool = AtomicBool::new(false);
static HAS_INTERRUPTION: AtomicBool = AtomicBool::new(false);

thread_local!(static IS_INTERRUPTED: Cell<bool> = const { Cell::new(false) });

/// Keeps the thread alive. Dropping the last one joins it.
pub struct Standby(Option<&'static Shared>);

/// A thread's function and its argument. A boxed closure would allocate.
pub type Task = (fn(usize), usize);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    holders: usize,
    /// `None` without holders, or if it could not be started.
    thread: Option<JoinHandle<()>>,
    task: Option<Task>,
    /// It is needed for the same exits.
    reclaimer: Option<Reclaimer>,
}

pub fn without_signals<T>(step: impl FnOnce() -> T) -> T {
    let _deferred = defer_signals();
    step()
}

/// A guess, which misses a handler with `SA_NODEFER` unless [`note_interruption`] was called.
pub fn may_be_in_signal_handler() -> bool {
    IS_INTERRUPTED.get() || blocks_handled_signal()
}

/// No guess: worker threads often block signals for their whole life. It can miss a handler, though.
pub fn is_in_signal_handler() -> bool {
    blocks_handled_signal() && has_signal_frame()
}

/// This thread is exiting in the middle of bruit's code, and keeps whatever locks it holds.
pub fn note_interruption() {
    IS_INTERRUPTED.set(true);
    HAS_INTERRUPTION.store(true, SeqCst);
}

/// Whether any thread has called [`note_interruption`].
#[inline]
pub fn has_interruption() -> bool {
    HAS_INTERRUPTION.load(Relaxed)
}

/// Whether anything holds a [`Standby`], or may do so.
pub fn is_held() -> bool {
    SHARED.find().is_some_and(|shared| shared.state.try_lock().is_none_or(|state| state.holders > 0))
}

/// Has another thread start the standby thread, for the rest of the process's life. `wake` must make one call
/// [`answer_summons`], and returns false if there is none. The caller does not allocate.
pub fn summon(deadline: Instant, wake: impl FnOnce() -> bool) {
    IS_SUMMONED.store(true, SeqCst);
    let is_coming = wake();
    while is_coming && !is_held() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[inline]
pub fn answer_summons() {
    if IS_SUMMONED.load(Acquire) && IS_SUMMONED.swap(false, SeqCst) {
        std::mem::forget(Standby::hold());
    }
}

/// Runs the task on a new thread, unless that cannot be arranged by the deadline. The caller allocates only if no
/// thread stands by.
pub fn spawn(task: Task, deadline: Instant) -> bool {
    let Some(shared) = SHARED.find() else { return start(task) };
    let Some(mut state) = shared.state.lock_until(deadline) else { return false };
    while state.task.is_some() {
        if shared.changed.wait_until(&mut state, deadline).timed_out() {
            return false;
        }
    }
    if state.thread.is_none() {
        drop(state);
        return start(task);
    }
    // The task may stop the last holder, and the exit's next call needs the thread again.
    state.holders += usize::from(may_be_in_signal_handler());
    state.task = Some(task);
    shared.changed.notify_all();
    true
}

fn start((run, argument): Task) -> bool {
    spawn::spawn("bruit-exit", move || run(argument)).is_ok()
}

impl Standby {
    /// A simulated process needs none.
    pub fn hold() -> Standby {
        if crate::simulated::is_active() {
            return Standby(None);
        }
        let shared = SHARED.find_or_create();
        let mut state = shared.state.lock();
        state.holders += 1;
        if HAS_SIGNALS && state.thread.is_none() {
            state.thread = spawn::spawn("bruit-standby", || shared.serve()).ok();
            state.reclaimer = state.reclaimer.take().or_else(Reclaimer::start);
        }
        Standby(Some(shared))
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        let is_own = |held: &&Shared| SHARED.find().is_some_and(|own| std::ptr::eq(own, *held));
        let Some(shared) = self.0.filter(is_own) else { return };
        let mut state = shared.state.lock();
        state.holders -= 1;
        let (thread, reclaimer) =
            if state.holders == 0 { (state.thread.take(), state.reclaimer.take()) } else { (None, None) };
        reclaimer.iter().for_each(Reclaimer::retire);
        drop(state);
        shared.changed.notify_all();
        thread.map(spawn::join);
    }
}

impl Shared {
    fn serve(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(task) = state.task.take() {
                drop(state);
                self.changed.notify_all();
                start(task);
                state = self.state.lock();
            } else if state.thread.as_ref().is_some_and(spawn::is_current) {
                self.changed.wait(&mut state);
            } else {
                return;
            }
        }
    }
}
