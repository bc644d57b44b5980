//! Watches of agreed keys that start at a revision, and yield every change.
//!
//! A watch long-polls the Raft leader for one page while the reader consumes the previous one. So a slow reader needs
//! no memory here, and falls behind in the voters' history instead.

use std::collections::VecDeque;
use std::sync::Arc;

use super::outages::Outages;
use super::{AgreedEntry, AgreedKeys, lookups};
use crate::delivery::oneshot::{self, Receiver};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::WatchQueue;
use crate::pending::agreements::Reader;
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::wire::agreement::{Commit, Found, Lookup};

/// The puts and deletes after a revision, in order, for one reader. Created by [`AgreedKeys::watch_since`].
pub struct AgreedHistory(Subscription<Pages>);

/// An item of an [`AgreedHistory`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryEvent {
    Change {
        /// Its version is the revision to resume from. It has no value after a deletion or expiry, and lists no
        /// holders.
        entry: AgreedEntry,
        /// No further change of the same transaction follows.
        ends_transaction: bool,
    },
    /// Changes were compacted (option `quorum_history`), or lost with the voters' state. Read the keys again.
    Gap {
        /// The watch continues after this revision.
        revision: u64,
    },
}

struct Pages {
    keys: AgreedKeys,
    queue: Arc<WatchQueue>,
    state: Mutex<State>,
    outages: Outages,
}

#[derive(Default)]
struct State {
    unread: VecDeque<HistoryEvent>,
    /// The next page, or why there will be none.
    next: Option<Result<Receiver<Option<Found>>>>,
}

impl AgreedKeys {
    /// Watches every put and delete under `prefix` after a revision: a key's version, the result of a write or of
    /// [`AgreedKeys::revision`], or 0 for the beginning. It replicates nothing else to this node.
    ///
    /// Can fail with `E_STATE`, `E_TOO_BIG` or `E_LIMIT`. Reading fails with `E_UNSUPPORTED` if a voter's release keeps
    /// no history.
    pub fn watch_since(&self, prefix: &[u8], revision: u64) -> Result<AgreedHistory> {
        self.node().check()?;
        let subscription = Subscription::new(self.node().clone(), |ready| {
            let (queue, outages) = (Arc::new(WatchQueue::new(prefix, ready)), Outages::of(self.node()));
            Pages { keys: self.with_queue(Some(queue.clone())), queue, state: Mutex::default(), outages }
        });
        self.adopt(&subscription.source.keys)?;
        subscription.source.poll_after(revision)?;
        Ok(AgreedHistory(subscription))
    }
}

impl AgreedHistory {
    /// Like [`AgreedHistory::next`], but returns `Ok(None)` immediately if there is no event, or the watch is closed.
    pub fn try_next(&self) -> Result<Option<HistoryEvent>> {
        self.0.source.try_next()
    }

    /// Returns the next event. Returns `Ok(None)` if `wait` expires, and `E_CANCELED` if the watch was closed or the
    /// node has stopped. It reports an outage like [`AgreedWatch::next`](super::watch::AgreedWatch::next).
    pub fn next(&self, wait: Wait) -> Result<Option<HistoryEvent>> {
        self.0.next(wait)
    }

    /// Async form of [`AgreedHistory::next`], for any executor. It is cancel-safe: dropping the future loses no event.
    pub fn next_async(&self) -> impl Future<Output = Result<HistoryEvent>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, as [`AgreedWatch::on_ready`](super::watch::AgreedWatch::on_ready) does.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.source.keys.close();
    }

    pub(super) fn take_recovery(&self) -> bool {
        self.0.source.outages.take_recovery()
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl Pages {
    /// Call it without the lock, because it can run the readiness callback.
    fn poll_after(&self, after: u64) -> Result<()> {
        let (result, rx) = oneshot::channel();
        self.state.lock().next = Some(Ok(rx));
        let lookup = Lookup::Changes { prefix: self.keys.key(self.queue.prefix()), after };
        lookups::begin(self.keys.node(), lookup, Reader { result, queue: Some(self.queue.clone()) }).map(drop)
    }

    /// Takes the next page if the last one has been read. Returns the revision at its end.
    fn turn_page(&self) -> Result<Option<u64>> {
        let State { unread, next } = &mut *self.state.lock();
        let Some(next) = next.as_mut().filter(|_| unread.is_empty()) else { return Ok(None) };
        while self.queue.pop().is_some() {}
        match next.as_ref().map_err(Error::clone)?.try_receive() {
            None => Ok(None),
            Some(Some(Found::Changes { commits, upto })) => {
                unread.extend(commits.iter().flat_map(|commit| events(commit, self.keys.0.prefix.len())));
                Ok(Some(upto))
            }
            Some(Some(Found::Gap(revision))) => {
                unread.push_back(HistoryEvent::Gap { revision });
                Ok(Some(revision))
            }
            Some(_) => {
                *next = Err(lookups::unsupported());
                Err(lookups::unsupported())
            }
        }
    }
}

impl Source for Pages {
    type Item = HistoryEvent;

    fn queue(&self) -> &WatchQueue {
        &self.queue
    }

    fn try_next(&self) -> Result<Option<HistoryEvent>> {
        if self.queue.is_closed() {
            return Ok(None);
        }
        match self.turn_page()?.map(|upto| self.poll_after(upto)) {
            Some(Err(error)) if error.code == Code::Limit => self.state.lock().next = Some(Err(error)),
            // The node has left or stopped.
            Some(Err(_)) => self.queue.close(),
            _ => {}
        }
        let event = self.state.lock().unread.pop_front();
        if event.is_none() {
            self.outages.check()?;
        }
        Ok(event)
    }
}

fn events(Commit { writer, changes }: &Commit, skip: usize) -> impl Iterator<Item = HistoryEvent> {
    changes.iter().enumerate().map(move |(at, change)| HistoryEvent::Change {
        entry: AgreedEntry {
            key: change.key[skip..].to_vec(),
            value: change.value.as_deref().map(<[u8]>::to_vec),
            version: change.version,
            writer: change.value.is_some().then(|| writer.clone()),
            holders: Vec::new(),
            is_old: false,
        },
        ends_transaction: at + 1 == changes.len(),
    })
}
