//! The session of a [client's](bruit_log::client) log: its appends wait for the stores, and so do the positions of its
//! named readers.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Actions;
use super::appends::{Admitted, Change};
use super::log::LogSession;
use bruit_base::config::Config;
use bruit_base::error::{Code, Error};
use bruit_base::time::{Duration, Instant, Now};
use bruit_log::client::CallId;
use bruit_log::client::messages::{Reply, Request};
use bruit_log::idempotency::Key;

/// Named readers and their positions.
type Places = Vec<(String, u64)>;

#[derive(Debug)]
pub(crate) struct ClientCalls {
    /// The application's options for the log, until they are compared with the catalog's.
    pub requested: Option<Box<Config>>,
    pub conflict: Option<Error>,
    /// The option `store_timeout`.
    timeout: Duration,
    /// The call that the first queued change waits for.
    lookup: Option<CallId>,
    /// The call that commits these positions, and how many stores have not known them.
    commit: Option<(CallId, Places, usize)>,
}

impl ClientCalls {
    pub fn new(timeout: Duration) -> ClientCalls {
        ClientCalls { requested: None, conflict: None, timeout, lookup: None, commit: None }
    }
}

impl LogSession {
    pub fn store_timeout(&self) -> Duration {
        self.client.timeout
    }

    /// Fails if the log is deleted, or was opened with options or rules that conflict with the catalog.
    pub fn check_catalog(&self) -> Result<(), Error> {
        self.session.check_exists().and(self.client.conflict.clone().map_or(Ok(()), Err))
    }

    /// The error of a call that has timed out. `outcome` says what became of it.
    pub fn lacks_stores(&self, outcome: &str) -> Error {
        if let Err(deleted) = self.session.check_exists() {
            return deleted;
        }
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
            let reply = reply.map(|(reply, _)| reply);
            if let Some(Reply::Room(room)) = reply {
                self.session.replica.on_room(now.mono, room);
            }
            let (events, key) = match &change {
                Change::Append(events, key) => (events.iter().map(|(topic, data)| (&**topic, &**data)).collect(), *key),
                _ => (Vec::new(), None),
            };
            let request = match key {
                _ if matches!(change, Change::Purge) => Some(Request::Purge),
                Some(key) if self.is_queued(key) => None,
                Some(Key(key)) if !matches!(reply, Some(Reply::Key(None))) => Some(Request::Key(key)),
                _ => self.log().lacking_room(now.mono, &events).map(Request::Reserve),
            };
            let is_late = until <= now.mono || has_stopped;
            let admitted = match (&change, reply) {
                (Change::Barrier, _) | (Change::Purge, Some(Reply::Done)) => Admitted::Done(Ok((0, false))),
                _ if let Some(conflict) = &self.client.conflict => Admitted::Done(Err(conflict.clone())),
                (_, Some(Reply::Key(Some(_)))) => Admitted::Done(Ok((0, true))),
                (_, Some(Reply::Failed(code, text))) => {
                    let text = format!("{}: {text}", self.session.label());
                    Admitted::Done(Err(Reply::Failed(code, text).into_error()))
                }
                _ if is_ready && request.is_none() => match self.append_keyed(now, &events, key) {
                    Ok(ticket) => Admitted::Confirming(ticket, until),
                    Err(error) => Admitted::Done(Err(error)),
                },
                (Change::Purge, _) if is_late => {
                    Admitted::Done(Err(self.lacks_stores("the purge may still take effect")))
                }
                _ if is_late => Admitted::Done(Err(self.lacks_stores("nothing was added"))),
                _ => {
                    self.client.lookup = request.and_then(|request| self.call(now, request, actions));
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
