//! The hand-over of a collection or a log whose last handle is closed.
//!
//! `close` runs on event loops, in callbacks and in destructors, so it does not wait for other members. It flushes the replica and
//! closes it for the application. The replica then *lingers*: it stays listed and serves its data until its hand-over has a verdict,
//! and a background thread removes it. A `leave` takes over the hand-overs that are still running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::Shared;
use super::collections::LAST_WRITES;
use super::replica_sets::Replicated;
use crate::types::NodeState;
use bruit_os::event_count::EventCount;
use bruit_os::{clock, spawn};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::membership::metadata::COLLECTIONS_MAX;
use bruit_proto::replication::acks::Acks;
use bruit_proto::time::Duration;

/// How long a replica lingers if it has written nothing. Chosen.
const OTHERS_WRITES: Duration = Duration::from_secs(1);

/// How long a caller waits for a verdict if the replica cannot linger, and no write is at stake. Chosen: many round trips.
const BRIEFLY: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Closer {
    has_thread: AtomicBool,
    /// Advances when replicas have worked, when one is closed or removed, and when the node's state changes.
    pub progress: EventCount,
}

impl Replicated {
    fn id(&self) -> CollectionId {
        match self {
            Replicated::Collection(opened) => opened.id,
            Replicated::Log(log) => log.id,
        }
    }

    fn is_pending(&self) -> bool {
        self.read(Acks::is_handing_over)
    }
}

impl Shared {
    /// Called by the last handle, before the last flush.
    pub(super) fn begin_closing(self: &Arc<Self>, closing: &Replicated) {
        // A leave may have begun the hand-over, with a deadline of its own.
        if self.is_in_cluster() && !closing.is_pending() {
            let time = if closing.has_written() { LAST_WRITES } else { OTHERS_WRITES };
            self.begin_hand_over(closing, clock::mono() + time);
        }
    }

    /// Called after the last flush, with the opening lock held.
    pub(super) fn continue_closing(self: &Arc<Self>, closed: &Replicated) {
        // A node that is alone by intent has nobody to wait for, even before its first view is complete. Its data is on disk.
        let is_alone = self.peek(|live| live.engine.live() == 1 && live.engine.seeds().is_empty()) == Some(true);
        if is_alone && closed.is_stored() && closed.is_pending() && !closed.read(|acks| acks.replicas.has_peers()) {
            return self.remove_closed(closed);
        }
        // One that was opened just now may be about to hear that it is the only replica. Then it need not linger.
        if self.peek(|live| live.engine.replicas_version()).flatten().is_some() {
            let has_heard = || !closed.is_pending() || closed.read(|acks| acks.replicas.has_peers());
            self.closer.progress.wait(Some(BRIEFLY), has_heard);
        }
        if closed.is_in_application_store() {
            self.end_closing(closed, BRIEFLY);
        } else if !closed.is_pending() || !self.is_in_cluster() || !self.start_closer() {
            self.end_closing(closed, LAST_WRITES);
        }
    }

    /// Called before `id` is opened, with the opening lock of `open` held. Removes its lingering predecessor, or another
    /// lingering replica if the node is at its limit.
    pub(super) fn make_way(self: &Arc<Self>, id: CollectionId, open: impl Iterator<Item = Replicated>) {
        let open: Vec<Replicated> = open.collect();
        match open.iter().find(|one| one.id() == id) {
            Some(same) if !same.is_closed() => {}
            // The new opening loads the same data.
            Some(same) if same.is_stored() && same.is_pending() => self.remove_closed(same),
            Some(same) => self.end_closing(same, if same.has_written() { LAST_WRITES } else { BRIEFLY }),
            None if self.replicated().len() < COLLECTIONS_MAX => {}
            None => {
                open.iter().filter(|one| one.is_closed()).take(1).for_each(|one| self.end_closing(one, LAST_WRITES))
            }
        }
    }

    fn is_in_cluster(&self) -> bool {
        matches!(self.state(), NodeState::Running | NodeState::Leaving)
    }

    /// Waits at most that long for the verdict, reports it, and removes the replica.
    fn end_closing(self: &Arc<Self>, closed: &Replicated, patience: Duration) {
        if !self.closer.progress.wait(Some(patience), || !self.is_in_cluster() || !closed.is_pending()) {
            self.begin_hand_over(closed, clock::mono());
        }
        self.report_hand_over(closed);
        self.remove_closed(closed);
        self.continue_leaving();
    }

    fn remove_closed(self: &Arc<Self>, closed: &Replicated) {
        let (key, knows_more) = closed.read(|acks| {
            let replicas = &acks.replicas;
            (acks.store_key, replicas.is_resumed() && replicas.others().is_none() || !replicas.missing().is_empty())
        });
        self.peek(|live| live.engine.set_stored(key, knows_more && closed.is_stored()));
        match closed {
            Replicated::Collection(opened) => self.remove_collection(opened),
            Replicated::Log(log) => self.remove_log(log),
        }
        self.closer.progress.advance();
    }

    /// Returns whether the thread runs.
    fn start_closer(self: &Arc<Self>) -> bool {
        if self.closer.has_thread.swap(true, SeqCst) {
            self.closer.progress.advance();
            return true;
        }
        let node = self.clone();
        let is_started = spawn::spawn("bruit-close", move || node.run_closer()).is_ok();
        if !is_started {
            self.closer.has_thread.store(false, SeqCst);
        }
        is_started
    }

    /// Ends when nothing lingers, or when the node leaves or stops.
    fn run_closer(self: &Arc<Self>) {
        let lingering = || self.replicated().into_iter().filter(Replicated::is_closed).collect::<Vec<_>>();
        self.closer.progress.wait(None, || {
            if self.state() != NodeState::Running {
                return true;
            }
            let closed = lingering();
            self.seek_replicas(&closed);
            closed.iter().filter(|one| !one.is_pending()).for_each(|one| self.remove_if_listed(one));
            if !closed.is_empty() {
                return false;
            }
            self.closer.has_thread.store(false, SeqCst);
            // A close may have counted on this thread just now.
            lingering().is_empty() || self.closer.has_thread.swap(true, SeqCst)
        });
    }

    fn remove_if_listed(self: &Arc<Self>, closed: &Replicated) {
        let (_opening, is_listed) = match closed {
            Replicated::Collection(opened) => (self.collections.opening.lock(), opened.is_lingering()),
            Replicated::Log(log) => {
                (self.logs.opening.lock(), self.open_logs().iter().any(|one| Arc::ptr_eq(one, log)))
            }
        };
        if is_listed && self.state() == NodeState::Running {
            self.end_closing(closed, Duration::ZERO);
        }
    }
}
