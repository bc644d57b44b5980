//! The callers that wait for an acknowledgement or an exchange, alike for collections and logs.
//!
//! Their callbacks must not block, and run without any lock. A callback is dropped without a call if its handle, its
//! session or the node is closed first, if the node has left, or if the wait can never succeed.

use std::sync::Arc;

use crossbeam_channel::RecvTimeoutError;

use super::open_collection::OpenCollection;
use super::open_log::OpenLog;
use super::{Member, Replicated};
use crate::delivery::oneshot;
use crate::delivery::task::{Finally, block_on};
use crate::node::Shared;
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::{Open, SessionLock};
use bruit_proto::id::NodeName;
use bruit_proto::replication::exchange::{Ended, Exchange};
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Demand;
use bruit_proto::session::SyncState;
use bruit_proto::sorted::SortedMap;

type ConfirmedFn = Box<dyn FnOnce() + Send>;
type ExchangedFn = Box<dyn FnOnce(Result<Exchange>) + Send>;

/// Distinguishes the handles of one collection or log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandleId(pub usize);

/// By the session's numbers. Locked after the session's lock.
#[derive(Default)]
pub(super) struct Waiters {
    waits: Mutex<SortedMap<u64, (HandleId, ConfirmedFn)>>,
    exchanges: Mutex<SortedMap<u64, (HandleId, ExchangedFn)>>,
}

impl Waiters {
    pub fn complete(&self, confirmed: &[u64], exchanged: &[Ended]) {
        for id in confirmed {
            let waiting = self.waits.lock().remove(id);
            waiting.into_iter().for_each(|(_, f)| f());
        }
        for ended in exchanged {
            let waiting = ended.id.and_then(|id| self.exchanges.lock().remove(&id));
            waiting.into_iter().for_each(|(_, f)| f(ended.clone().result()));
        }
    }

    /// Their callers ask the session for the cause.
    pub fn fail(&self, failed: &[u64]) {
        for id in failed {
            let waiting = self.waits.lock().remove(id);
            drop(waiting);
        }
    }

    pub fn clear(&self) {
        let waits = std::mem::take(&mut *self.waits.lock());
        let exchanges = std::mem::take(&mut *self.exchanges.lock());
        drop((waits, exchanges));
    }
}

/// The calls that handles of collections and logs have in common.
pub(crate) struct Caller<'a> {
    node: &'a Arc<Shared>,
    open: Replicated,
    handle: &'a dyn Handle,
}

pub(crate) trait Handle: Sync {
    fn id(&self) -> HandleId;
    /// Fails if the handle or the node is closed.
    fn check(&self) -> Result<()>;
    /// The error of a wait whose callback was dropped.
    fn interrupted(&self) -> Error;
}

impl<'a> Caller<'a> {
    pub fn of_collection(
        node: &'a Arc<Shared>,
        collection: &Arc<OpenCollection>,
        handle: &'a dyn Handle,
    ) -> Caller<'a> {
        Caller { node, open: Open::Collection(collection.clone()), handle }
    }

    pub fn of_log(node: &'a Arc<Shared>, log: &Arc<OpenLog>, handle: &'a dyn Handle) -> Caller<'a> {
        Caller { node, open: Open::Log(log.clone()), handle }
    }

    fn waiters(&self) -> &Waiters {
        match &self.open {
            Open::Collection(collection) => &collection.waiters,
            Open::Log(log) => &log.waiters,
        }
    }

    pub fn wait(&self, write: u64, demand: Demand, wait: Wait) -> Result<()> {
        block_on(self.wait_task(write, demand, wait))
    }

    pub async fn wait_task(&self, write: u64, demand: Demand, wait: Wait) -> Result<()> {
        let deadline = wait.deadline();
        if let (0, Open::Log(log)) = (write, &self.open) {
            self.handle.check()?;
            if !log.barrier(self.node, deadline).await {
                let text = format!("log {:?}: this node has not stored its own appends yet; wait longer", log.name());
                return Err(Error::new(Code::Timeout, text));
            }
            self.handle.check().map_err(|_| self.handle.interrupted())?;
        }
        let (tx, rx) = oneshot::channel();
        let Some(id) = self.wait_start(write, demand, Box::new(move || tx.send(())))? else { return Ok(()) };
        let _abandoned = Finally(|| {
            if !self.node.is_forked() && !rx.is_ready() {
                self.stop_waiting(id);
            }
        });
        match rx.receive(deadline).await {
            Ok(()) => Ok(()),
            Err(RecvTimeoutError::Disconnected) => {
                self.open.session(|session| session.check_copies(write, demand))?;
                Err(self.handle.interrupted())
            }
            Err(RecvTimeoutError::Timeout) => {
                self.stop_waiting(id);
                // The confirmation may have arrived just now.
                rx.try_receive().ok_or_else(|| self.open.session(|session| session.unconfirmed(write, demand)))
            }
        }
    }

    pub fn wait_start(&self, write: u64, demand: Demand, f: ConfirmedFn) -> Result<Option<u64>> {
        self.handle.check()?;
        // An unused callback is dropped here, outside the session's lock.
        let mut waiter = Some((self.handle.id(), f));
        let register = |id| self.waiters().waits.lock().extend(waiter.take().map(|waiter| (id, waiter)));
        let id = self.open.begin_wait(&Member(self.node), write, demand, register)?;
        // A thread that has closed the handle meanwhile may have missed this wait.
        id.filter(|_| self.handle.check().is_err()).into_iter().for_each(|id| self.stop_waiting(id));
        Ok(id)
    }

    pub fn stop_waiting(&self, id: u64) {
        self.open.session(|session| session.stop_waiting(id));
        let waiting = self.waiters().waits.lock().remove(&id);
        drop(waiting);
    }

    pub async fn exchange_task(&self, with: Option<&str>, wait: Wait) -> Result<Exchange> {
        let deadline = wait.deadline();
        let (tx, rx) = oneshot::channel();
        let id = self.exchange_start(with, Box::new(move |result| tx.send(result)))?;
        match rx.receive(deadline).await {
            Ok(result) => result,
            Err(RecvTimeoutError::Disconnected) => Err(self.handle.interrupted()),
            Err(RecvTimeoutError::Timeout) => {
                self.stop_exchange(id);
                // The result may have arrived just now.
                rx.try_receive().unwrap_or_else(|| {
                    Err(Error::new(Code::Timeout, "the exchange has begun, and continues in the background"))
                })
            }
        }
    }

    pub fn exchange_start(&self, with: Option<&str>, f: ExchangedFn) -> Result<u64> {
        self.handle.check()?;
        let with = with.map(NodeName::new).transpose()?;
        let mut waiter = Some((self.handle.id(), f));
        let register = |id| self.waiters().exchanges.lock().extend(waiter.take().map(|waiter| (id, waiter)));
        let id = self.open.begin_exchange(&Member(self.node), with, register)?;
        if self.handle.check().is_err() {
            self.stop_exchange(id);
        }
        Ok(id)
    }

    pub fn stop_exchange(&self, id: u64) {
        self.open.session(|session| session.replica.peers_mut().stop_exchange(id));
        let waiting = self.waiters().exchanges.lock().remove(&id);
        drop(waiting);
    }

    pub fn resync(&self) -> u64 {
        self.open.resync(&Member(self.node))
    }

    pub fn sync_state(&self, resync: u64) -> SyncState {
        self.open.sync_state(&Member(self.node), resync)
    }

    pub fn choose_by(&self, choice: Choice) -> Result<()> {
        self.handle.check()?;
        self.open.session(|session| session.replica.peers_mut().choose_by(choice, self.node.name()));
        Ok(())
    }

    /// Ends the waits and exchanges that began through this handle.
    pub fn stop_all(&self) {
        fn through<F>(waiting: &Mutex<SortedMap<u64, (HandleId, F)>>, handle: HandleId) -> Vec<u64> {
            waiting.lock().iter().filter(|(_, (through, _))| *through == handle).map(|(&id, _)| id).collect()
        }
        through(&self.waiters().waits, self.handle.id()).into_iter().for_each(|id| self.stop_waiting(id));
        through(&self.waiters().exchanges, self.handle.id()).into_iter().for_each(|id| self.stop_exchange(id));
    }
}
