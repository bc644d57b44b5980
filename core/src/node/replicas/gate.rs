//! Keeps the worker, which usually runs on the network thread, away from a collection whose lock is held for a long
//! time.
//!
//! During a *bulk operation*, such as a listing, the worker leaves the collection's messages here. The session's lock
//! alone keeps the data consistent.

use std::time::Duration;

use bruit_os::clock;
use bruit_os::lock::{Condvar, Mutex};
use bruit_proto::message::Delivery;

/// How long a bulk operation yields to the worker, which may be the thread that calls it. Not derived.
const YIELD_MAX: Duration = Duration::from_millis(20);

/// Further messages are dropped, and anti-entropy recovers their writes. Not derived.
const BACKLOG_MAX: usize = 32 << 20;

/// The memory of a message besides its data.
const MESSAGE_WEIGHT: usize = 256;

#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    bulk_operations: usize,
    has_worker: bool,
    /// The worker was turned away, and goes first now.
    owes_visit: bool,
    backlog: Vec<Delivery>,
    backlog_bytes: usize,
}

impl Gate {
    /// Admits the worker and returns the backlog, unless a bulk operation is running.
    pub fn enter(&self) -> Option<Vec<Delivery>> {
        let mut state = self.state.lock();
        state.owes_visit = state.bulk_operations > 0;
        state.has_worker = !state.owes_visit;
        state.has_worker.then(|| {
            state.backlog_bytes = 0;
            std::mem::take(&mut state.backlog)
        })
    }

    pub fn leave(&self) {
        self.state.lock().has_worker = false;
        self.changed.notify_all();
    }

    /// Keeps a message for the worker's next visit. Returns `false` if it was dropped.
    pub fn defer(&self, delivery: Delivery) -> bool {
        let mut state = self.state.lock();
        let fits = state.backlog_bytes < BACKLOG_MAX;
        if fits {
            state.backlog_bytes += MESSAGE_WEIGHT + delivery.body.data().len();
            state.backlog.push(delivery);
        }
        fits
    }

    /// Bulk operations take turns, so that overlapping ones cannot starve the worker.
    pub fn begin_bulk(&self) {
        let mut state = self.state.lock();
        self.changed.wait_for(&mut state, None, |state| state.bulk_operations == 0);
        let until = clock::instant() + YIELD_MAX;
        self.changed.wait_for(&mut state, Some(until), |state| !state.has_worker && !state.owes_visit);
        state.bulk_operations += 1;
    }

    /// Returns whether the worker was turned away.
    pub fn end_bulk(&self) -> bool {
        let mut state = self.state.lock();
        state.bulk_operations -= 1;
        self.changed.notify_all();
        state.owes_visit
    }
}
