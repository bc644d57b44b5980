//! The thread that flushes the journals of all collections, so that no other thread waits for the disk.

use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use super::Member;
use crate::files::data_dir::Ownership;
use crate::node::Shared;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::standby::Standby;
use bruit_os::{clock, spawn};
use bruit_proto::error::{Error, Result};
use bruit_proto::executor::collections;
use bruit_proto::storage::files::Files;
use bruit_proto::time::{Instant, earliest};
use bruit_store::directory::Directory;

pub(super) struct Flusher {
    files: Arc<dyn Files>,
    /// Gone once the node has unlocked the directory.
    ownership: Weak<Ownership>,
    state: Mutex<State>,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct State {
    due: Option<Instant>,
    /// Set when the node stops, which keeps the node in memory until everything is written.
    last: Option<Arc<Shared>>,
    has_ended: bool,
}

impl Flusher {
    /// `E_IO` if the directory cannot be created or written, `E_BUSY` if another node uses it.
    pub fn start(node: &Arc<Shared>, data_dir: &str) -> Result<Arc<Flusher>> {
        let ownership = node.services.data_dir.share()?;
        let flusher = Arc::new(Flusher {
            files: Arc::new(Directory::of_owner(ownership.directory(data_dir)?)),
            ownership: Arc::downgrade(&ownership),
            state: Mutex::default(),
            changed: Condvar::new(),
            thread: Mutex::new(None),
        });
        let (own, node, standby) = (flusher.clone(), Arc::downgrade(node), Standby::hold());
        let thread = spawn::spawn("bruit-disk", move || own.run(&node, ownership, standby));
        *flusher.thread.lock() = Some(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(flusher)
    }

    pub fn files(&self) -> Arc<dyn Files> {
        self.files.clone()
    }

    /// Hold it while you change the directory.
    pub fn ownership(&self) -> Option<Arc<Ownership>> {
        self.ownership.upgrade()
    }

    /// Flushes all collections by that time.
    pub fn schedule(&self, at: Instant) {
        let mut state = self.state.lock();
        let due = earliest([state.due, Some(at)]);
        if std::mem::replace(&mut state.due, due) != due {
            self.changed.notify_all();
        }
    }

    /// Starts the last flush, and does not wait for it. A later call must not keep the node, because no thread would
    /// release it.
    pub fn stop(&self, node: Arc<Shared>) {
        let mut state = self.state.lock();
        if !state.has_ended && state.last.is_none() {
            state.last = Some(node);
            self.changed.notify_all();
        }
    }

    /// Waits for the thread. Returns whether it has ended before the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut state = self.state.lock();
        while !state.has_ended {
            match deadline {
                None => self.changed.wait(&mut state),
                Some(at) if self.changed.wait_until(&mut state, at).timed_out() => return state.has_ended,
                Some(_) => {}
            }
        }
        drop(state);
        let thread = self.thread.lock().take();
        thread.is_none_or(spawn::join)
    }

    fn run(&self, node: &Weak<Shared>, ownership: Arc<Ownership>, standby: Standby) {
        let last = loop {
            match self.await_turn() {
                Some(last) => break last,
                None => node.upgrade().into_iter().for_each(|node| flush_all(&node, false)),
            }
        };
        flush_all(&last, true);
        drop((last, ownership, standby));
        let mut state = self.state.lock();
        state.has_ended = true;
        let stopped_again = state.last.take();
        drop(state);
        self.changed.notify_all();
        drop(stopped_again);
    }

    /// Returns when a flush is due: with the node, if it is the last one.
    fn await_turn(&self) -> Option<Arc<Shared>> {
        let mut state = self.state.lock();
        while state.last.is_none() {
            match state.due.map(|at| at.since(clock::mono())) {
                None => self.changed.wait(&mut state),
                Some(left) if left.is_zero() => break,
                Some(left) => _ = self.changed.wait_until(&mut state, Clock::now() + left),
            }
        }
        state.due = None;
        state.last.take()
    }
}

fn flush_all(node: &Arc<Shared>, is_last: bool) {
    for collection in node.services.replicas.collections.all() {
        collections::flush(&Member(node), &*collection, is_last)
            .unwrap_or_else(|error| node.services.data_dir.report_at_stop(error));
    }
}
