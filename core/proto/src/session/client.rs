//! The session of a [client's](bruit_log::client) log: its appends wait for the stores, and so do the positions of its
//! named readers.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Actions;
use super::appends::{Admitted, Change};
use super::log::LogSession;
use bruit_base::error::{Code, Error};
use bruit_base::time::{Duration, Instant, Now};
use bruit_log::client::CallId;
use bruit_log::client::messages::{Reply, Request};
use bruit_log::idempotency::Key;

#[derive(Debug)]
pub(super) struct ClientCalls {
    /// The option `store_timeout`.
    timeout: Duration,
    /// The call that the first queued change waits for.
    lookup: Option<CallId>,
    /// The call that commits these positions, and how many stores have not known them.
    commit: Option<(CallId, Vec<(String, u64)>, usize)>,
}

impl ClientCalls {
    pub fn new(timeout: Duration) -> ClientCalls {
        ClientCalls { timeout, lookup: None, commit: None }
    }
}

impl LogSession {
    pub fn store_timeout(&self) -> Duration {
        self.client.timeout
    }

    /// The error of a call that has timed out. `outcome` says what became of it.
    pub fn lacks_stores(&self, outcome: &str) -> Error {
        let (cause, remedy) = self.session.store_obstacle();
        Error::new(Code::Timeout, format!("{}: {cause}; {outcome}. Remedy: {remedy}", self.session.label()))
    }

    /// When the worker must look at a client's changes.
    pub(super) fn client_admission(&self) -> Option<Instant> {
        let (log, confirmed) = (self.log(), self.log().confirmed()?);
        let is_pending = |admitted: &Admitted| match *admitted {
            Admitted::Confirming(ref ticket, until) if ticket.last > confirmed => Some(until),
            _ => None,
        };
        let expiry = self.appends.admitted.iter().find_map(is_pending);
        let queued = self.appends.queued.front().map(|(change, until)| match (change, &self.client.lookup) {
            (Change::Barrier, _) => Instant::ZERO,
            (_, Some(call)) if !log.is_answered(call) => *until,
            _ if log.is_complete() && self.has_credit() => Instant::ZERO,
            _ => *until,
        });
        let next = expiry.into_iter().chain(queued).min();
        next.map(|at| if self.appends.has_stopped { Instant::ZERO } else { at })
    }

    /// Takes the place of [`LogSession::admit`].
    pub(crate) fn admit_as_client(&mut self, now: Now, actions: &mut Actions) {
        let (confirmed, has_stopped) = (self.log().confirmed().unwrap_or(0), self.appends.has_stopped);
        let mut error = None;
        for at in 0..self.appends.admitted.len() {
            if let Admitted::Confirming(ref ticket, until) = self.appends.admitted[at]
                && ticket.last > confirmed
                && (until <= now.mono || has_stopped)
            {
                let outcome = "the events may still be stored, and this node keeps sending them";
                self.appends.admitted[at] =
                    Admitted::Done(Err(error.get_or_insert_with(|| self.unconfirmed(confirmed, outcome)).clone()));
            }
        }
        self.on_keys_read(confirmed);
        while self.client_admission().is_some_and(|at| at <= now.mono) && !self.log().has_much() {
            let Some((change, until)) = self.appends.queued.pop_front() else { break };
            let is_ready = self.log().is_complete() && self.has_credit();
            let reply = self.client.lookup.take().and_then(|call| self.session.replica.take_reply(&call));
            let is_late = until <= now.mono || has_stopped;
            let admitted = match (&change, reply.map(|(reply, _)| reply)) {
                (Change::Barrier, _) | (Change::Purge, Some(Reply::Done)) => Admitted::Done(Ok((0, false))),
                (Change::Append(..), Some(Reply::Key(Some(_)))) => Admitted::Done(Ok((0, true))),
                (Change::Append(events, key), reply)
                    if is_ready
                        && (matches!(reply, Some(Reply::Key(None))) || key.is_none_or(|key| self.is_queued(key))) =>
                {
                    let events = Vec::from_iter(events.iter().map(|(topic, data)| (&**topic, &**data)));
                    let ticket = self.append_keyed(now, &events, *key);
                    ticket.map_or_else(|error| Admitted::Done(Err(error)), |ticket| Admitted::Confirming(ticket, until))
                }
                (_, Some(reply @ Reply::Failed(..))) => Admitted::Done(Err(reply.into_error())),
                (Change::Purge, _) if is_late => {
                    Admitted::Done(Err(self.lacks_stores("the purge may still take effect")))
                }
                _ if is_late => Admitted::Done(Err(self.lacks_stores("nothing was added"))),
                _ => {
                    let request =
                        if let Change::Append(_, Some(Key(key))) = change { Request::Key(key) } else { Request::Purge };
                    let needs_call = !matches!(change, Change::Append(_, None));
                    self.client.lookup = needs_call.then(|| self.call(now, request, actions)).flatten();
                    self.appends.queued.push_front((change, until));
                    break;
                }
            };
            self.appends.admitted.push_back(admitted);
        }
    }

    fn unconfirmed(&self, confirmed: u64, outcome: &str) -> Error {
        let goal = bruit_data::replication::acks::Goal::of_write(
            confirmed + 1,
            bruit_data::replication::peers::Copies::Majority,
        );
        Error::new(
            Code::Timeout,
            format!("{}: {outcome}: {}", self.session.label(), self.session.acks().shortfall(goal)),
        )
    }

    /// Starts a call to a store. `None` unless this is a client.
    pub fn call(&mut self, now: Now, request: Request, actions: &mut Actions) -> Option<CallId> {
        self.apply(now, actions, |log, out| log.call(now, request, out))
    }

    /// Sends the positions of named readers to a store. Returns whether any is unconfirmed.
    pub(crate) fn commit_places(&mut self, now: Now, actions: &mut Actions) -> bool {
        let mut refusals = 0;
        if let Some((call, places, before)) = self.client.commit.take() {
            match self.session.replica.take_reply(&call) {
                None => {
                    self.client.commit = Some((call, places, before));
                    return true;
                }
                // Only the store that has issued a position can convert it. A later position replaces a lost one.
                Some((Reply::Unknown, _)) if before + 1 < self.session.replica.try_next_store() => {
                    refusals = before + 1
                }
                Some(_) => places.iter().for_each(|(reader, place)| self.on_place_stored(reader, *place)),
            }
        }
        let places = self.unstored_places();
        if !places.is_empty() {
            self.client.commit =
                self.call(now, Request::Commit(places.clone()), actions).map(|call| (call, places, refusals));
        }
        self.client.commit.is_some()
    }
}
