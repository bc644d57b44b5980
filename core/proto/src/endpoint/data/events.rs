//! Notifications about collections and logs. They are merged until the application polls them, so they need no queue.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::ReplicaId;
use crate::executor::stepped::Observer;
use crate::session::{News, Phase, Replicated, Report, Session};
use bruit_base::blob::Blob;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::text::order::Edit;

/// A notification about a collection or a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataEvent {
    /// These keys of a map, set or counter were written, deleted or have expired, here or on another member.
    Changed(Vec<Blob>),
    /// A text was edited, here or on another member. Apply the edits in order.
    Edited(Vec<Edit>),
    /// Unpolled changes exceeded `inbox_bytes`, and were dropped. Read the whole collection again before your next call
    /// that passes input.
    Overflow,
    /// The initial sync is complete: this replica has everything that the other members had when it was opened.
    Ready,
    /// The log may have new items. Call [`Endpoint::read`](crate::endpoint::Endpoint::read) until it returns `None`.
    Readable,
    /// The log accepts appends again after `E_BUSY`.
    Writable,
    /// The hand-over after [`Endpoint::close`](crate::endpoint::Endpoint::close) has ended, and you can reopen the
    /// name. A `WARNING` event has reported any failure.
    Closed,
}

#[derive(Default)]
pub(super) struct Notifications {
    /// The application's IDs, until their hand-overs end. A parked collection has none.
    pub replicas: BTreeMap<CollectionId, ReplicaId>,
    /// The confirmed waits, identified by the sessions' wait numbers.
    pub confirmed: Vec<(ReplicaId, u64)>,
    pub warnings: Vec<String>,
    unread: BTreeMap<ReplicaId, Unread>,
    /// The logs that have rejected an append with `E_BUSY`.
    blocked: BTreeSet<ReplicaId>,
    /// The size limit for each collection's unread changes.
    pub bytes_max: usize,
}

#[derive(Default)]
struct Unread {
    keys: BTreeSet<Blob>,
    edits: Vec<Edit>,
    bytes: usize,
    /// The events without a payload, deduplicated.
    signals: Vec<DataEvent>,
}

impl Notifications {
    pub fn on_changes(&mut self, replica: ReplicaId, keys: Vec<Blob>, edits: Vec<Edit>) {
        if keys.is_empty() && edits.is_empty() {
            return;
        }
        let unread = self.unread.entry(replica).or_default();
        for key in keys {
            let size = size_of::<Blob>() + key.len();
            unread.bytes += if unread.keys.insert(key) { size } else { 0 };
        }
        unread.bytes += edits.iter().map(|edit| size_of::<Edit>() + edit.inserted.len()).sum::<usize>();
        unread.edits.extend(edits);
        // The application reads everything after an overflow, and must not apply these changes a second time.
        if unread.bytes > self.bytes_max || unread.signals.contains(&DataEvent::Overflow) {
            *unread = Unread { signals: take(&mut unread.signals), ..Unread::default() };
            self.signal(replica, DataEvent::Overflow);
        }
    }

    pub fn on_blocked(&mut self, log: ReplicaId) {
        self.blocked.insert(log);
    }

    /// Drops the notifications of a replica that the application has closed.
    pub fn discard(&mut self, replica: ReplicaId) {
        self.unread.remove(&replica);
        self.blocked.remove(&replica);
    }

    fn signal(&mut self, replica: ReplicaId, event: DataEvent) {
        let signals = &mut self.unread.entry(replica).or_default().signals;
        if !signals.contains(&event) {
            signals.push(event);
        }
    }

    /// Changes come first, so that `Ready` follows the entries of the initial sync.
    pub fn pop(&mut self) -> Option<(ReplicaId, DataEvent)> {
        let (replica, mut unread) = self.unread.pop_first()?;
        let event = if !unread.keys.is_empty() {
            DataEvent::Changed(take(&mut unread.keys).into_iter().collect())
        } else if !unread.edits.is_empty() {
            DataEvent::Edited(take(&mut unread.edits))
        } else {
            unread.signals.remove(0)
        };
        if !unread.signals.is_empty() {
            self.unread.insert(replica, Unread { bytes: 0, ..unread });
        }
        Some((replica, event))
    }
}

impl Observer for Notifications {
    fn on_news(&mut self, id: CollectionId, news: News, session: &Session<dyn Replicated>) {
        let Some(&replica) = self.replicas.get(&id) else { return };
        self.confirmed.extend(news.confirmed.iter().map(|&wait| (replica, wait)));
        if session.phase() != Phase::Open {
            return;
        }
        self.on_changes(replica, news.changed, news.edits);
        if news.is_complete {
            self.signal(replica, DataEvent::Ready);
        }
        if session.is_log() && (news.is_readable || news.is_complete) {
            self.signal(replica, DataEvent::Readable);
        }
    }

    fn on_warning(&mut self, text: String) {
        self.warnings.push(text);
    }

    fn on_report(&mut self, report: Report) {
        self.warnings.push(report.text);
    }

    fn on_credit(&mut self, id: CollectionId) {
        if let Some(&log) = self.replicas.get(&id).filter(|log| self.blocked.remove(log)) {
            self.signal(log, DataEvent::Writable);
        }
    }

    fn on_closed(&mut self, id: CollectionId) {
        if let Some(replica) = self.replicas.remove(&id) {
            self.discard(replica);
            self.signal(replica, DataEvent::Closed);
        }
    }
}
