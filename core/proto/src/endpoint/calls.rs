//! The application's operations. None blocks: results arrive as events. A call that fails changes nothing.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::{Endpoint, IncomingMessage};
use crate::engine::{AnswerContent, Sending};
use bruit_base::error::{Code, Error, Result};
use bruit_base::message::{Body, Manner, ToAll};
use bruit_base::time::{Duration, Now};
use bruit_base::view::View;

impl Endpoint {
    /// Joins the cluster through these addresses; one answer is enough. Returns the ID of the `JOINED` event that
    /// follows within `join_timeout`.
    pub fn join(&mut self, now: Now, contacts: &[SocketAddr]) -> Result<u64> {
        let contacts: Vec<_> = contacts.iter().map(|&contact| vec![contact]).collect();
        self.call(now, |engine, out| engine.join(now, &contacts, out))
    }

    /// Returns this endpoint's view of the membership.
    pub fn members(&mut self, now: Now) -> Arc<View> {
        self.engine.view(now)
    }

    /// Sends a message to one member. With [`Sending::Receipt`], returns the ID of the `RECEIPT` event that follows.
    ///
    /// Returns `E_NOT_FOUND` for an unknown name, `E_UNREACHABLE` if the member is dead or has left, and `E_TOO_BIG`
    /// above `max_message`. Returns `E_BUSY` if the queue for that member is full; retry after the `WRITABLE` event.
    pub fn send(&mut self, now: Now, to: &str, topic: &str, data: &[u8], how: Sending) -> Result<Option<u64>> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.send(now, to, body, how, out))
    }

    /// Broadcasts a message to all members and returns its sequence number within this run. Returns `E_BUSY` if
    /// neighbours have not acknowledged earlier broadcasts; retry after the `WRITABLE` event.
    pub fn broadcast(&mut self, now: Now, topic: &str, data: &[u8], how: ToAll) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.broadcast(now, body, how, out))
    }

    /// Sends a request and returns its ID. An [`EndpointEvent::Reply`](super::EndpointEvent::Reply) with that ID
    /// follows, carrying `E_TIMEOUT` if the timeout expires. Fails like [`Endpoint::send`].
    pub fn request(&mut self, now: Now, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.request(now, to, body, Some(timeout), out))
    }

    /// Answers a request or a query, with data or with an error. Returns `E_STATE` if the message expects no answer,
    /// `E_UNREACHABLE` if the member is gone, and `E_BUSY` or `E_TOO_BIG` like [`Endpoint::send`].
    pub fn reply(&mut self, now: Now, to: &IncomingMessage, answer: AnswerContent<'_>) -> Result<()> {
        let run = to.run();
        match to.manner() {
            Manner::Request { id } => self.call(now, |engine, out| engine.reply(now, run, id, answer, out)),
            Manner::Query(query) => self.call(now, |engine, out| engine.answer_query(now, run, query, answer, out)),
            _ => Err(Error::new(Code::State, "this message expects no answer: only requests and queries do")),
        }
    }

    /// Updates keys of this member's metadata atomically; `None` deletes a key. Returns `E_TOO_BIG` beyond `meta_max`.
    pub fn set_meta(&mut self, now: Now, changes: &[(&str, Option<&[u8]>)]) -> Result<()> {
        self.call(now, |engine, out| engine.set_meta(now, changes, out))
    }

    /// Leaves gracefully: finishes the work already accepted and notifies the other members. Keep driving the endpoint
    /// until the `LEAVE_DONE` event, which follows within `timeout`. If you stop without leaving, the others declare
    /// this member dead.
    ///
    /// The endpoint first hands its collections and logs over to other replicas, and flushes them before `LEAVE_DONE`.
    /// If writes may be lost, a `WARNING` event says why. If their hand-over timed out, `LEAVE_DONE` also has the
    /// status `E_TIMEOUT`.
    pub fn leave(&mut self, now: Now, timeout: Duration) -> Result<()> {
        match &mut self.data {
            None => self.call(now, |engine, out| engine.leave(now, timeout, out)),
            Some(data) => data.leave(now.mono, timeout).map(|()| self.call(now, |_, _| {})),
        }
    }
}
