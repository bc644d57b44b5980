//! The deadlines of all open collections, so that the worker visits only those that are due.

use bruit_os::lock::Mutex;
use bruit_os::standby::without_signals;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::Instant;

/// The deadline of a collection that is due in every run of the worker, but needs no timer.
pub(super) const EVERY_RUN: Instant = Instant::ZERO;

/// A collection's entries: its timer, and [`EVERY_RUN`].
pub(super) type Entries = [Option<Instant>; 2];

/// No other lock is taken under this one.
#[derive(Default)]
pub(super) struct Agenda(Mutex<SortedSet<(Instant, CollectionId)>>);

impl Agenda {
    /// Replaces a collection's entries.
    pub fn update(&self, id: CollectionId, listed: &mut Entries, wanted: Entries) {
        if *listed != wanted {
            without_signals(|| {
                let mut all = self.0.lock();
                std::mem::replace(listed, wanted).into_iter().flatten().for_each(|at| _ = all.remove(&(at, id)));
                all.extend(wanted.into_iter().flatten().map(|at| (at, id)));
            });
        }
    }

    pub fn due(&self, now: Instant) -> Vec<CollectionId> {
        self.0.lock().iter().take_while(|(at, _)| *at <= now).map(|&(_, id)| id).collect()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.0.lock().iter().map(|&(at, _)| at).find(|&at| at > EVERY_RUN)
    }
}
