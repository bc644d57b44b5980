//! Calls on caches that await their outcomes.

use super::Wake;
use crate::delivery::oneshot;
use bruit_os::spawn;
use bruit_proto::error::Result;
use bruit_proto::sorted::SortedMap;
use bruit_proto::wire::cache::Outcome;

pub(crate) type Outcomes = Result<Vec<Outcome>>;

/// Each with the thread that began it, which may be running the event loop while it waits.
#[derive(Default)]
pub(crate) struct CacheCalls(SortedMap<u64, (spawn::Id, oneshot::Sender<Outcomes>)>);

impl CacheCalls {
    pub fn add(&mut self, id: u64) -> oneshot::Receiver<Outcomes> {
        let (sender, receiver) = oneshot::channel();
        self.0.insert(id, (spawn::current(), sender));
        receiver
    }

    /// Returns false if the call has finished.
    pub fn remove(&mut self, id: u64) -> bool {
        self.0.remove(&id).is_some()
    }

    pub fn on_finished(&mut self, id: u64, outcomes: Outcomes, wakes: &mut Vec<Wake>) {
        wakes.extend(self.0.remove(&id).map(|(thread, waiter)| Wake::Cached(thread, waiter, outcomes)));
    }
}
