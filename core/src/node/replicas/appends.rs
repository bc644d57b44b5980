//! A log's appends and purges whose callers do not wait for the disk.
//!
//! They queue outside the session, and the log's worker admits them in call order at the start of a turn. So a steady stream cannot
//! keep the worker in one turn, and the appends that queue during an fsync share the next one. The worker also reports their
//! results, without any lock. Their callers bound the queue.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::log::idempotency::Key;
use bruit_proto::session::log::{LogSession, Ticket};

/// How long an idempotent append or a purge waits until the replica has caught up.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(30);

/// The number of the batch's last event, and whether the batch was a duplicate.
pub(crate) type Appended = (u64, bool);

/// `E_TIMEOUT` means that the replica has not caught up.
pub type StoredFn = Box<dyn FnOnce(Result<Appended>) + Send>;

pub(crate) enum Change {
    /// Topics and data.
    Append(Vec<(String, Vec<u8>)>, Option<Key>),
    Purge,
    /// Only waits for the changes before it.
    Barrier,
}

struct Queued {
    change: Change,
    since: Instant,
    f: StoredFn,
}

#[derive(Default)]
pub(super) struct Appends {
    queued: VecDeque<Queued>,
    admitted: VecDeque<(Result<Option<Ticket>>, StoredFn)>,
    /// Also counts those whose callbacks are running.
    pub unreported: usize,
    /// The log is about to close, so the queue does not wait for slow peers.
    pub ignores_credit: bool,
    /// The node has stopped, so it will not catch up.
    pub has_stopped: bool,
}

/// What the worker must do outside the log's lock before it admits more.
pub(super) enum Errand {
    ReadKeys,
    Purge(StoredFn),
}

impl Change {
    fn needs_history(&self) -> bool {
        matches!(self, Change::Append(_, Some(_)) | Change::Purge)
    }
}

impl Appends {
    pub fn push(&mut self, change: Change, f: StoredFn) {
        self.queued.push_back(Queued { change, since: Instant::now(), f });
        self.unreported += 1;
    }

    /// How long the first change may still wait for the catch-up, if it does.
    pub fn patience(&self, log: &LogSession) -> Option<Duration> {
        let first = self.queued.front().filter(|first| first.change.needs_history() && !log.log().has_history())?;
        Some(if self.has_stopped { Duration::ZERO } else { CATCH_UP.saturating_sub(first.since.elapsed()) })
    }

    pub fn can_admit(&self, log: &LogSession) -> bool {
        match (self.patience(log), self.queued.front().map(|first| &first.change)) {
            (Some(left), _) => left.is_zero(),
            (None, Some(Change::Append(..))) => self.ignores_credit || self.has_stopped || log.has_credit(),
            (None, Some(Change::Purge)) => self.admitted.is_empty(),
            (None, first) => first.is_some(),
        }
    }

    /// Passes about one write's worth of batches to the session. `keys`: the result of [`Errand::ReadKeys`] in this turn.
    pub fn admit(&mut self, log: &mut LogSession, keys: Option<&Result<()>>) -> Option<Errand> {
        while self.can_admit(log) {
            let is_late = self.patience(log).is_some();
            if !is_late && keys.is_none() && matches!(self.queued.front()?.change, Change::Append(_, Some(_))) {
                return Some(Errand::ReadKeys);
            }
            let Queued { change, f, .. } = self.queued.pop_front()?;
            self.ignores_credit &= !self.queued.is_empty();
            let ticket = match (change, keys) {
                _ if is_late && self.has_stopped => Err(closed()),
                _ if is_late => Err(Error::new(Code::Timeout, "this member has not caught up")),
                (Change::Purge, _) => return Some(Errand::Purge(f)),
                (Change::Barrier, _) => Ok(None),
                (Change::Append(_, Some(_)), Some(Err(error))) => Err(error.clone()),
                (Change::Append(events, key), _) => {
                    let events = Vec::from_iter(events.iter().map(|(topic, data)| (&**topic, &**data)));
                    log.append_keyed(clock::precise(), &events, key).map(Some)
                }
            };
            self.admitted.push_back((ticket, f));
            if log.log().has_much() {
                break;
            }
        }
        None
    }

    /// Removes the changes that have a result. With `is_over`, all have one.
    pub fn take_results(&mut self, log: &LogSession, is_over: bool) -> Vec<(Result<Appended>, StoredFn)> {
        let mut results = Vec::new();
        while let Some((ticket, _)) = self.admitted.front() {
            let result = match ticket {
                Ok(Some(ticket)) => log.appended(ticket).map(|last| Ok((last?, ticket.is_duplicate))),
                Ok(None) => Some(Ok((0, false))),
                Err(error) => Some(Err(error.clone())),
            };
            let Some(result) = result.or_else(|| is_over.then(|| Err(closed()))) else { break };
            results.extend(self.admitted.pop_front().map(|(_, f)| (result, f)));
        }
        if is_over {
            results.extend(self.queued.drain(..).map(|queued| (Err(closed()), queued.f)));
        }
        results
    }
}

fn closed() -> Error {
    Error::new(Code::Canceled, "the log was closed before it confirmed the change, which may still be stored")
}
