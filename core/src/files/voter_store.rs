//! The thread that writes a durable voter's store. It starts with the first flush, so a member that never votes has
//! none.

use std::sync::{Arc, Weak};
use std::time::Instant as Clock;

use super::data_dir::Ownership;
use crate::context::Context;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::{clock, spawn};
use bruit_proto::consensus::durability::store::{Flush, SLACK, VoterStore};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::storage::StoreError;
use bruit_store::directory::Directory;

#[derive(Default)]
pub(crate) struct VoterWriter(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Until the thread takes it. Boxed, like `last`, because most members never vote.
    store: Option<Box<VoterStore>>,
    has_thread: bool,
    is_due: bool,
    /// The engine has ended, and this was its last flush.
    last: Option<Option<Box<Flush>>>,
}

impl VoterWriter {
    /// Loads the store into a new engine. Returns the text of a WARNING if it cannot be trusted.
    pub fn open(
        &self,
        owner: &Ownership,
        data_dir: &str,
        name: &NodeName,
        engine: &mut Engine,
    ) -> Result<Option<String>> {
        let files = Arc::new(Directory::of_owner(owner.directory(data_dir)?));
        let (store, recovery) = VoterStore::open(files, name.clone(), SLACK).map_err(|e| Error::new(Code::Io, e.0))?;
        self.0.state.lock().store = Some(Box::new(store));
        Ok(engine.attach_voter_store(clock::now(), recovery))
    }

    /// The engine has a flush. `share` keeps the directory locked for the thread.
    pub fn wake(&self, node: &Arc<impl Context>, share: impl FnOnce() -> Result<Arc<Ownership>>) {
        let mut state = self.0.state.lock();
        state.is_due = true;
        if state.has_thread || state.last.is_some() {
            drop(state);
            self.0.changed.notify_all();
            return;
        }
        // An error means that the node is stopping.
        let Ok(ownership) = share() else { return };
        let (inner, weak) = (self.0.clone(), Arc::downgrade(node));
        let spawned = spawn::spawn("bruit-raft", move || {
            inner.run(&weak);
            drop(ownership);
            inner.state.lock().has_thread = false;
            inner.changed.notify_all();
        });
        state.has_thread = spawned.is_ok();
        drop(state);
        if let Err(e) = spawned {
            // The engine warns, and asks again later.
            let _ = node.call_engine(|engine, out, now| {
                engine.take_voter_flush();
                engine.on_voter_flushed(now, Err(StoreError(format!("cannot start a thread: {e}"))), out);
            });
        }
    }

    /// The engine has ended.
    pub fn end(&self, last: Option<Flush>) {
        let mut state = self.0.state.lock();
        state.last.get_or_insert(last.map(Box::new));
        if !state.has_thread {
            (state.store, state.last) = (None, Some(None));
        }
        self.0.changed.notify_all();
    }

    /// Waits for the last flush. Returns `false` at the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut state = self.0.state.lock();
        while state.has_thread && deadline.is_none_or(|at| Clock::now() < at) {
            match deadline {
                None => self.0.changed.wait(&mut state),
                Some(at) => _ = self.0.changed.wait_until(&mut state, at),
            }
        }
        !state.has_thread
    }
}

impl Inner {
    fn run(&self, node: &Weak<impl Context>) {
        let Some(mut store) = self.state.lock().store.take() else { return };
        let mut is_compacting = false;
        loop {
            let mut state = self.state.lock();
            while !state.is_due && state.last.is_none() && !is_compacting {
                self.changed.wait(&mut state);
            }
            let (is_due, last) = (std::mem::take(&mut state.is_due), state.last.as_mut().map(Option::take));
            drop(state);
            if let Some(last) = last {
                // It has nothing that was acknowledged, so an error loses nothing.
                last.into_iter().for_each(|flush| _ = store.write(*flush));
                let _ = store.close();
                return;
            }
            let Some(node) = node.upgrade() else { continue };
            if is_due && let Some(flush) = node.with_engine(Engine::take_voter_flush).flatten() {
                let result = store.write(flush);
                // An error means that the node has stopped.
                let _ = node.call_engine(|engine, out, now| engine.on_voter_flushed(now, result, out));
            }
            is_compacting = store.compact().unwrap_or_else(|error| {
                node.warn(format!(
                    "the Raft store cannot be compacted, and keeps growing: {error}; free space or repair the disk"
                ));
                false
            });
        }
    }
}
