//! A log's asynchronous appends and purges. They take effect, and complete, in call order.
//!
//! The worker admits them only at the start of a turn, so a steady stream cannot prolong one turn indefinitely, and the
//! appends that queue during an fsync share the next one. Their callers bound the queue.
//!
//! ```text
//! queued ──the log has credit and, where needed, its history──▶ admitted ──the store has answered──▶ result taken
//! ```

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use super::log::{LogSession, Ticket};
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now};
use bruit_log::idempotency::Key;
use bruit_log::mutants::Mutant;

/// How long an idempotent append or a purge waits until the replica has caught up.
pub const CATCH_UP: Duration = Duration::from_secs(30);

/// The sequence number of the batch's last event, and whether the batch was a duplicate.
pub type Appended = (u64, bool);

#[derive(Debug)]
pub enum Change {
    /// Topics and data.
    Append(Vec<(String, Vec<u8>)>, Option<Key>),
    Purge,
    /// Only waits for the changes before it.
    Barrier,
}

impl Change {
    pub fn append(events: &[(&str, &[u8])], key: Option<Key>) -> Change {
        Change::Append(events.iter().map(|&(topic, data)| (topic.into(), data.into())).collect(), key)
    }
}

#[derive(Debug, Default)]
pub(super) struct Appends {
    /// Each change, with its deadline for the catch-up.
    pub queued: VecDeque<(Change, Instant)>,
    pub admitted: VecDeque<Admitted>,
    /// The log is about to close, so the queue does not wait for slow peers.
    ignores_credit: bool,
    /// The node has stopped, so it will not catch up.
    pub has_stopped: bool,
}

#[derive(Debug)]
pub(super) enum Admitted {
    Writing(Ticket),
    /// A client's append waits for a majority of the stores until this time.
    Confirming(Ticket, Instant),
    Purging,
    Done(Result<Appended>),
}

/// What the worker must do outside the log's lock before it admits more.
pub(crate) enum Errand {
    ReadKeys,
    /// [`LogSession::on_purged`] must follow.
    Purge,
}

impl LogSession {
    /// Queues a change, which gets exactly one result from [`LogSession::take_results`]. `E_TIMEOUT` means that the
    /// replica has not caught up.
    pub fn queue(&mut self, now: Instant, change: Change) {
        let timeout = if self.log().is_client() { self.store_timeout() } else { CATCH_UP };
        self.appends.queued.push_back((change, now + timeout));
    }

    /// Exempts the queued changes from backpressure, and limits their wait for the catch-up to `until`.
    pub fn hurry_changes(&mut self, until: Instant) {
        self.appends.queued.iter_mut().for_each(|(_, at)| *at = until.min(*at));
        self.appends.ignores_credit = !self.appends.queued.is_empty();
    }

    /// From now on, queued changes wait only for the disk.
    pub(crate) fn stop_changes(&mut self) {
        self.appends.has_stopped = true;
    }

    /// When the worker can admit the next change, unless that depends on the disk or on other members.
    pub(crate) fn next_admission(&self) -> Option<Instant> {
        if self.log().is_client() {
            return self.client_admission();
        }
        let (Appends { queued, admitted, ignores_credit, has_stopped }, log) = (&self.appends, self.log());
        let is_ready = match queued.front()? {
            (_, until) if self.lacks_history() => return Some(if *has_stopped { Instant::ZERO } else { *until }),
            (Change::Append(..), _) => *ignores_credit || *has_stopped || self.has_credit(),
            (Change::Purge, _) => {
                admitted.iter().rev().all(|it| self.result_of(it).is_some()) || log.rules.lack(Mutant::PurgesEarly)
            }
            (Change::Barrier, _) => true,
        };
        is_ready.then_some(Instant::ZERO)
    }

    /// Admits about one write's worth of batches. `keys` is the result of [`Errand::ReadKeys`] in this turn.
    pub(crate) fn admit(&mut self, now: Now, keys: Option<&Result<()>>) -> Option<Errand> {
        while self.next_admission().is_some_and(|at| at <= now.mono) {
            let is_late = self.lacks_history();
            if !is_late && keys.is_none() && matches!(self.appends.queued.front()?.0, Change::Append(_, Some(_))) {
                return Some(Errand::ReadKeys);
            }
            let (change, _) = self.appends.queued.pop_front()?;
            self.appends.ignores_credit &= !self.appends.queued.is_empty();
            let admitted = match (change, keys) {
                _ if is_late && self.appends.has_stopped => Admitted::Done(Err(closed())),
                _ if is_late => Admitted::Done(Err(Error::new(Code::Timeout, "this member has not caught up"))),
                (Change::Purge, _) => {
                    self.appends.admitted.push_back(Admitted::Purging);
                    return Some(Errand::Purge);
                }
                (Change::Barrier, _) => Admitted::Done(Ok((0, false))),
                (Change::Append(_, Some(_)), Some(Err(error))) => Admitted::Done(Err(error.clone())),
                (Change::Append(events, key), _) => {
                    let events = Vec::from_iter(events.iter().map(|(topic, data)| (&**topic, &**data)));
                    self.append_keyed(now, &events, key).map_or_else(|e| Admitted::Done(Err(e)), Admitted::Writing)
                }
            };
            self.appends.admitted.push_back(admitted);
            if self.log().has_much() {
                break;
            }
        }
        None
    }

    pub(crate) fn on_purged(&mut self, result: Result<()>) {
        if let Some(purge @ Admitted::Purging) = self.appends.admitted.back_mut() {
            *purge = Admitted::Done(result.map(|()| (0, false)));
        }
    }

    /// Takes the results of completed changes, in order. With `is_over`, all others fail with `E_CANCELED`.
    pub fn take_results(&mut self, is_over: bool) -> Vec<Result<Appended>> {
        let mut results = Vec::new();
        while let Some(first) = self.appends.admitted.front() {
            let Some(result) = self.result_of(first).or_else(|| is_over.then(|| Err(closed()))) else { break };
            results.push(result);
            self.appends.admitted.pop_front();
        }
        if is_over {
            results.extend(self.appends.queued.drain(..).map(|_| Err(closed())));
        }
        results
    }

    fn result_of(&self, admitted: &Admitted) -> Option<Result<Appended>> {
        match admitted {
            Admitted::Writing(ticket) => self.appended(ticket).map(|last| Ok((last?, ticket.is_duplicate))),
            Admitted::Confirming(ticket, _) => {
                (Some(ticket.last) <= self.log().confirmed()).then_some(Ok((ticket.last, ticket.is_duplicate)))
            }
            Admitted::Purging => None,
            Admitted::Done(result) => Some(result.clone()),
        }
    }

    /// Whether the first change waits for the catch-up.
    fn lacks_history(&self) -> bool {
        let first = self.appends.queued.front().map(|(change, _)| change);
        matches!(first, Some(Change::Append(_, Some(_)) | Change::Purge)) && !self.log().has_history()
    }
}

fn closed() -> Error {
    Error::new(Code::Canceled, "the log was closed before it confirmed the change, which may still be stored")
}
