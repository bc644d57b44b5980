//! The thread that writes a durable voter's store. It starts with the first flush, so a member that never votes has
//! none.

use std::sync::Arc;
use std::time::Instant as Clock;

use super::data_dir::Ownership;
use crate::context::Context;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_os::worker::Worker;
use bruit_proto::consensus::durability::store::{Flush, SLACK, VoterStore};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::storage::StoreError;
use bruit_proto::time::Instant;
use bruit_store::directory::Directory;

#[derive(Default)]
pub(crate) struct VoterWriter {
    state: Arc<Mutex<State>>,
    thread: Arc<Worker>,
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
        self.state.lock().store = Some(Box::new(store));
        Ok(engine.attach_voter_store(clock::now(), recovery))
    }

    /// The engine has a flush. `share` keeps the directory locked for the thread.
    pub fn wake(&self, node: &Arc<impl Context>, share: impl FnOnce() -> Result<Arc<Ownership>>) {
        let mut state = self.state.lock();
        state.is_due = true;
        let mut started = Ok(());
        // An error means that the node is stopping.
        if let Some(Ok(ownership)) = (!state.has_thread && state.last.is_none()).then(share) {
            let (own, shared, mut store) = (node.clone(), self.state.clone(), None);
            let turn = move |is_last| {
                let _held = &ownership;
                take_turn(&own, &shared, &mut store, is_last).then_some(Instant::ZERO)
            };
            started = self.thread.start("bruit-raft", Box::new(turn));
            state.has_thread = started.is_ok();
        }
        drop(state);
        self.thread.wake_at(Instant::ZERO);
        if let Err(e) = started {
            // The engine warns, and asks again later.
            let _ = node.call_engine(|engine, out, now| {
                engine.take_voter_flush();
                engine.on_voter_flushed(now, Err(StoreError(format!("cannot start a thread: {e}"))), out);
            });
        }
    }

    /// The engine has ended.
    pub fn end(&self, last: Option<Flush>) {
        let mut state = self.state.lock();
        state.last.get_or_insert(last.map(Box::new));
        if !state.has_thread {
            (state.store, state.last) = (None, Some(None));
        }
        self.thread.stop();
    }

    /// Waits for the last flush. Returns `false` at the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        self.thread.join(deadline)
    }
}

/// Returns whether a compaction is in progress.
fn take_turn(node: &Arc<impl Context>, state: &Mutex<State>, own: &mut Option<Box<VoterStore>>, is_last: bool) -> bool {
    let mut state = state.lock();
    *own = own.take().or_else(|| state.store.take());
    let (is_due, last) =
        (std::mem::take(&mut state.is_due), state.last.as_mut().and_then(|it| it.take_if(|_| is_last)));
    drop(state);
    if let Some(mut store) = own.take_if(|_| is_last) {
        // It has nothing that was acknowledged, so an error loses nothing.
        let _ = last.map(|flush| store.write(*flush));
        let _ = store.close();
    }
    let Some(store) = own else { return false };
    if is_due && let Some(flush) = node.with_engine(Engine::take_voter_flush).flatten() {
        let result = store.write(flush);
        // An error means that the node has stopped.
        let _ = node.call_engine(|engine, out, now| engine.on_voter_flushed(now, result, out));
    }
    store.compact().unwrap_or_else(|error| {
        node.warn(format!(
            "the Raft store cannot be compacted, and keeps growing: {error}; free space or repair the disk"
        ));
        false
    })
}
