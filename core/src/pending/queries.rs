//! Queries that are collecting answers.

use std::sync::Arc;

use super::Wake;
use crate::delivery::answer::{Progress, QueryHandler};
use crate::delivery::inbox::Inbox;
use bruit_proto::sorted::SortedMap;

/// The recipient of a query's answers.
pub(crate) enum Gatherer {
    Reader(Sink),
    Handler(Arc<QueryHandler>),
}

/// The node's end of a reader's queue. Dropping it closes the queue.
pub(crate) struct Sink(pub Arc<Inbox>);

impl Drop for Sink {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[derive(Default)]
pub(crate) struct Queries(SortedMap<u64, Gatherer>);

impl Queries {
    pub fn add(&mut self, id: u64, gatherer: Gatherer) {
        self.0.insert(id, gatherer);
    }

    /// Queues an answer, an acknowledgement or the end of a query. Returns true if it went to the handlers' `inbox`.
    pub fn on_progress(&mut self, inbox: &Inbox, id: u64, progress: Progress, wakes: &mut Vec<Wake>) -> bool {
        let is_over = matches!(progress, Progress::End(_));
        match self.0.get(&id) {
            None => false,
            Some(Gatherer::Reader(Sink(queue))) => {
                queue.push_progress(None, progress);
                wakes.push(Wake::Reader(queue.clone()));
                if is_over {
                    wakes.extend(self.0.remove(&id).map(Wake::Gathered));
                }
                false
            }
            Some(Gatherer::Handler(f)) => {
                inbox.push_progress(Some(f.clone()), progress);
                if is_over {
                    self.0.remove(&id);
                }
                true
            }
        }
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.0.len()
    }
}
