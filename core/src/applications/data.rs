//! The collections, logs and locks of an application on a real node. Its thread polls them, so unread data needs no
//! queue.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use crate::api::agreed::locks::Claimed;
use crate::api::collection::{Change, Collection, Watch};
use crate::api::log::{EventLog, LogReader};
use crate::delivery::task::{self, Polled};
use crate::node::Node;
use crate::types::Wait;
use bruit_proto::application::Notice;
use bruit_proto::application::opened::Opened;
use bruit_proto::config::Config;
use bruit_proto::consensus::calls::errors::released;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::replication::peers::Copies;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

pub(super) struct Data {
    pub opened: Opened<(Collection, Watch), (EventLog, Option<LogReader>)>,
    /// When the next wait times out.
    pub deadline: Option<Instant>,
    locks: SortedMap<u64, Arc<Claimed>>,
    /// Waits and pending locks, by ID.
    tasks: Vec<(u64, Task)>,
    last_id: u64,
    waker: Waker,
}

type Task = Pin<Box<dyn Future<Output = Notice> + Send>>;

impl Data {
    pub fn new(waker: Waker) -> Data {
        Data {
            opened: Opened::default(),
            deadline: None,
            locks: SortedMap::new(),
            tasks: Vec::new(),
            last_id: 0,
            waker,
        }
    }

    pub fn open_collection(&mut self, node: &Node, kind: Kind, name: &str) -> Result<()> {
        kind.check_keys().and(self.opened.check_unused(name))?;
        let (collection, waker) = (node.begin_collection(kind, name, None)?, self.waker.clone());
        let watch = collection.watch(b"", None)?;
        watch.on_ready(move || waker.wake_by_ref());
        self.opened.collections.push((name.into(), (collection, watch)));
        Ok(())
    }

    pub fn open_log(&mut self, node: &Node, name: &str, options: Option<&Config>) -> Result<()> {
        self.opened.check_unused(name)?;
        let (log, waker) = (node.begin_log(name, Default::default(), options, None)?, self.waker.clone());
        let reader = log.read("", None)?;
        reader.on_ready(move || waker.wake_by_ref());
        self.opened.logs.push((name.into(), (log, Some(reader))));
        Ok(())
    }

    pub fn wait(&mut self, name: &str, write: u64, copies: Copies, timeout: Duration) -> Result<u64> {
        let wait = Wait::For(timeout);
        if let Ok(log) = self.opened.log(name).map(|(log, _)| log.clone()) {
            return Ok(self
                .spawn(|id| Box::pin(async move { Notice::Confirmed(id, log.wait_task(write, copies, wait).await) })));
        }
        let collection = self.opened.collection(name)?.0.clone();
        Ok(self.spawn(|id| {
            Box::pin(async move { Notice::Confirmed(id, collection.wait_task(write, copies, false, wait).await) })
        }))
    }

    pub fn lock(&mut self, node: &Node, name: &str, how: Claim) -> Result<u64> {
        let claim = Arc::new(node.agreed(name)?.claim(b"", how)?);
        let pending = claim.clone();
        let id = self.spawn(|id| Box::pin(async move { Notice::Locked(id, pending.wait_async().await) }));
        self.locks.insert(id, claim);
        Ok(id)
    }

    pub fn check_lock(&self, lock: u64) -> Result<u64> {
        self.locks.get(&lock).ok_or_else(released)?.check()
    }

    pub fn unlock(&mut self, lock: u64) -> Result<()> {
        self.locks.remove(&lock).ok_or_else(released)?;
        self.tasks.retain(|(id, _)| *id != lock);
        Ok(())
    }

    /// Takes at most one notice from each source, so that none starves the others.
    pub fn poll(&mut self) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.deadline = None;
        self.tasks.retain_mut(|(_, task)| match task::poll(task.as_mut(), &self.waker) {
            Polled::Pending(at) => {
                self.deadline = self.deadline.into_iter().chain(at).min();
                true
            }
            Polled::Ready(notice) => {
                notices.push(notice);
                false
            }
        });
        for (name, (_, watch)) in &self.opened.collections {
            notices.extend(std::iter::from_fn(|| watch.try_next()).find_map(|change| match change {
                Change::Put(entry) => Some(Notice::Changed(name.clone(), entry.key)),
                Change::Gone(key) => Some(Notice::Changed(name.clone(), key)),
                Change::Ready => Some(Notice::Ready(name.clone())),
                _ => None,
            }));
        }
        for (name, (_, reader)) in &mut self.opened.logs {
            let Some(item) = reader.as_ref().and_then(|reader| reader.try_next().transpose()) else { continue };
            reader.take_if(|_| item.is_err());
            notices.push(Notice::Log(name.clone(), item));
        }
        if !notices.is_empty() {
            self.waker.wake_by_ref();
        }
        notices
    }

    fn spawn(&mut self, task: impl FnOnce(u64) -> Task) -> u64 {
        self.last_id += 1;
        self.tasks.push((self.last_id, task(self.last_id)));
        self.waker.wake_by_ref();
        self.last_id
    }
}
