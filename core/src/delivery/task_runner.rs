//! Runs the [tasks](super::task) that no caller waits for: calls with a completion callback, and candidacies.
//!
//! One thread per node polls them all and keeps their timers. It starts with the first task. It runs no callback, so a
//! slow handler or a late manual dispatch delays neither a timeout nor a candidate.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::JoinHandle;
use std::time::Instant;

use super::task::{Polled, poll};
use bruit_os::clock;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::spawn;
use bruit_proto::error::{Error, Result};
use bruit_proto::sorted::SortedMap;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Default)]
pub(crate) struct TaskRunner(Arc<RunQueue>);

#[derive(Default)]
struct RunQueue {
    /// Wakers take this lock under the engine's, so no task is polled or dropped under it.
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    ready: VecDeque<Runnable>,
    thread: Option<JoinHandle<()>>,
    is_running: bool,
    is_closed: bool,
}

enum Runnable {
    New(Task),
    Woken(u64),
}

struct Suspended {
    task: Task,
    waker: Waker,
    deadline: Option<Instant>,
}

struct TaskWaker {
    queue: Arc<RunQueue>,
    id: u64,
}

impl TaskRunner {
    /// Starts the thread if necessary. This is separate from [`TaskRunner::spawn`], so that a call can fail before it
    /// has any effect.
    pub fn start(&self) -> Result<()> {
        let mut state = self.0.state.lock();
        if !state.is_running && !state.is_closed {
            let queue = self.0.clone();
            let thread = spawn::spawn("bruit-task", move || {
                queue.run();
                queue.state.lock().is_running = false;
                queue.changed.notify_all();
            });
            state.thread = Some(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
            state.is_running = true;
        }
        Ok(())
    }

    /// Runs `task` on this thread until it first waits, so tasks begin in call order. It is dropped if the node ends
    /// first.
    pub fn spawn(&self, mut task: Task) {
        if let Polled::Pending(_) = poll_caught(&mut task, Waker::noop()) {
            self.0.push(Runnable::New(task));
        }
    }

    /// Makes the thread drop its tasks and exit.
    pub fn close(&self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_all();
    }

    /// Waits for the thread after [`TaskRunner::close`]. Returns false if the deadline passes first.
    pub fn join(&self, deadline: Option<Instant>) -> bool {
        let mut state = self.0.state.lock();
        if !self.0.changed.wait_for(&mut state, deadline, |state| !state.is_running) {
            return false;
        }
        let thread = state.thread.take();
        drop(state);
        thread.into_iter().for_each(|thread| _ = spawn::join(thread));
        true
    }
}

impl RunQueue {
    fn push(&self, runnable: Runnable) {
        let mut state = self.state.lock();
        if !state.is_closed {
            state.ready.push_back(runnable);
            self.changed.notify_all();
        }
    }

    fn run(self: &Arc<Self>) {
        let mut tasks = SortedMap::<u64, Suspended>::new();
        let mut timers = SortedMap::<(Instant, u64), ()>::new();
        let mut last_id = 0;
        while let Some(runnable) = self.next(timers.first_key_value().map(|(&timer, ())| timer)) {
            let id = match runnable {
                Runnable::Woken(id) => id,
                Runnable::New(task) => {
                    last_id += 1;
                    let waker = Arc::new(TaskWaker { queue: self.clone(), id: last_id }).into();
                    tasks.insert(last_id, Suspended { task, waker, deadline: None });
                    last_id
                }
            };
            // A waker can outlive its task.
            let Some(suspended) = tasks.get_mut(&id) else { continue };
            if let Some(at) = suspended.deadline {
                timers.remove(&(at, id));
            }
            match poll_caught(&mut suspended.task, &suspended.waker) {
                Polled::Ready(()) => _ = tasks.remove(&id),
                Polled::Pending(deadline) => {
                    suspended.deadline = deadline;
                    timers.extend(deadline.map(|at| ((at, id), ())));
                }
            }
        }
        let unstarted = std::mem::take(&mut self.state.lock().ready);
        drop(unstarted);
    }

    /// Sleeps until a task is ready or the earliest timer expires. Returns `None` once the runner is closed.
    fn next(&self, timer: Option<(Instant, u64)>) -> Option<Runnable> {
        let mut state = self.state.lock();
        while !state.is_closed {
            match timer {
                Some((at, id)) if at <= clock::instant() => return Some(Runnable::Woken(id)),
                _ if !state.ready.is_empty() => return state.ready.pop_front(),
                Some((at, _)) => _ = self.changed.wait_until(&mut state, at),
                None => self.changed.wait(&mut state),
            }
        }
        None
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push(Runnable::Woken(self.id));
    }
}

/// A panic ends only its own task.
fn poll_caught(task: &mut Task, waker: &Waker) -> Polled<()> {
    catch_unwind(AssertUnwindSafe(|| poll(task.as_mut(), waker))).unwrap_or(Polled::Ready(()))
}
