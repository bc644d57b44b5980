//! Appends whose callers do not wait for the disk.
//!
//! They queue outside the session, and the log's worker admits them at the start of a turn. So a steady stream of them cannot keep
//! the worker in one turn, and all that queue during an fsync share the next one. The worker reports their results in call order,
//! without any lock. Their callers bound the queue.

use std::collections::VecDeque;

use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::session::log::{LogSession, Ticket};

/// Gets the number of the batch's last event once it is stored.
pub(crate) type StoredFn = Box<dyn FnOnce(Result<u64>) + Send>;

/// Topics and data. An empty batch is a barrier: it only waits for those before it.
pub(super) type Events = Vec<(String, Vec<u8>)>;

#[derive(Default)]
pub(super) struct Appends {
    queued: VecDeque<(Events, StoredFn)>,
    admitted: VecDeque<(Result<Option<Ticket>>, StoredFn)>,
    /// Also counts those whose callbacks are running.
    pub unreported: usize,
    /// The log is about to close, so the queue must not wait for slow peers.
    pub ignores_credit: bool,
}

impl Appends {
    pub fn push(&mut self, events: Events, f: StoredFn) {
        self.queued.push_back((events, f));
        self.unreported += 1;
    }

    pub fn can_admit(&self, log: &LogSession) -> bool {
        self.queued.front().is_some_and(|(events, _)| events.is_empty() || self.ignores_credit || log.has_credit())
    }

    /// Passes about one write's worth of batches to the session.
    pub fn admit_some(&mut self, log: &mut LogSession) {
        while self.can_admit(log) && self.admit_next(log) && !log.log().has_much() {}
    }

    pub fn admit_all(&mut self, log: &mut LogSession) {
        while self.admit_next(log) {}
    }

    fn admit_next(&mut self, log: &mut LogSession) -> bool {
        let Some((events, f)) = self.queued.pop_front() else { return false };
        let events = Vec::from_iter(events.iter().map(|(topic, data)| (&**topic, &**data)));
        self.admitted.push_back(((!events.is_empty()).then(|| log.append(clock::precise(), &events)).transpose(), f));
        self.ignores_credit &= !self.queued.is_empty();
        true
    }

    /// Removes the appends that have a result. With `is_over`, all have one.
    pub fn take_results(&mut self, log: &LogSession, is_over: bool) -> Vec<(Result<u64>, StoredFn)> {
        let closed = || Err(Error::new(Code::Canceled, "the log was closed before it confirmed the append"));
        let mut results = Vec::new();
        while let Some((ticket, _)) = self.admitted.front() {
            let result = match ticket {
                Ok(Some(ticket)) => log.appended(ticket),
                Ok(None) => Some(Ok(0)),
                Err(error) => Some(Err(error.clone())),
            };
            let Some(result) = result.or_else(|| is_over.then(closed)) else { break };
            results.extend(self.admitted.pop_front().map(|(_, f)| (result, f)));
        }
        if is_over {
            results.extend(self.queued.drain(..).map(|(_, f)| (closed(), f)));
        }
        results
    }
}
