//! The calls of a program. None of them waits: the result comes as an event. A refused call changes nothing.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::{Endpoint, IncomingMessage};
use crate::engine::{AnswerContent, Sending};
use crate::error::{Code, Error, Result};
use crate::message::{Body, Manner, ToAll};
use crate::time::{Duration, Now};
use crate::view::View;

impl Endpoint {
    /// Calls members at these addresses; one that answers is enough. The event `JOINED` follows within `join_timeout`, with
    /// the number that this call returns.
    pub fn join(&mut self, now: Now, contacts: &[SocketAddr]) -> Result<u64> {
        let contacts: Vec<_> = contacts.iter().map(|&contact| vec![contact]).collect();
        self.call(now, |engine, out| engine.join(now, &contacts, out))
    }

    /// All members, as this endpoint sees them.
    pub fn members(&mut self, now: Now) -> Arc<View> {
        self.engine.view(now)
    }

    /// Sends a message to one member. With [`Sending::Receipt`] it returns the number of the event `RECEIPT` that follows.
    ///
    /// `E_NOT_FOUND` for an unknown name, `E_UNREACHABLE` if the member is dead or has left, `E_TOO_BIG` above `max_message`.
    /// `E_BUSY` if too much waits for that member: the event `WRITABLE` says when there is room again.
    pub fn send(&mut self, now: Now, to: &str, topic: &str, data: &[u8], how: Sending) -> Result<Option<u64>> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.send(now, to, body, how, out))
    }

    /// Sends a message to all members. Returns its number among the broadcasts of this run. `E_BUSY` if neighbours have not
    /// confirmed the earlier ones: the event `WRITABLE` says when there is room again.
    pub fn broadcast(&mut self, now: Now, topic: &str, data: &[u8], how: ToAll) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.broadcast(now, body, how, out))
    }

    /// Asks a member. [`EndpointEvent::Reply`](super::EndpointEvent::Reply) follows with the number that this call returns, and
    /// with `E_TIMEOUT` after that time. The errors are those of [`Endpoint::send`].
    pub fn request(&mut self, now: Now, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.call(now, |engine, out| engine.request(now, to, body, Some(timeout), out))
    }

    /// Answers a request or a query, with data or with an error. `E_STATE` for a message that expects no answer,
    /// `E_UNREACHABLE` if the member is gone, `E_BUSY` and `E_TOO_BIG` as in [`Endpoint::send`].
    pub fn reply(&mut self, now: Now, to: &IncomingMessage, answer: AnswerContent<'_>) -> Result<()> {
        let run = to.run();
        match to.manner() {
            Manner::Request { id } => self.call(now, |engine, out| engine.reply(now, run, id, answer, out)),
            Manner::Query(query) => self.call(now, |engine, out| engine.answer_query(now, run, query, answer, out)),
            _ => Err(Error::new(Code::State, "this message expects no answer: only requests and queries do")),
        }
    }

    /// Changes keys of this member's metadata, all at once; `None` deletes a key. `E_TOO_BIG` beyond `meta_max`.
    pub fn set_meta(&mut self, now: Now, changes: &[(&str, Option<&[u8]>)]) -> Result<()> {
        self.call(now, |engine, out| engine.set_meta(now, changes, out))
    }

    /// Finishes what was accepted before, and tells the others that this member leaves. The event `LEAVE_DONE` follows
    /// within `timeout`. Until then the program goes on as before. Without this call, the others consider the member dead.
    pub fn leave(&mut self, now: Now, timeout: Duration) -> Result<()> {
        self.call(now, |engine, out| engine.leave(now, timeout, out))
    }
}
