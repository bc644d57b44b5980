//! The server's tunnels. A session outlives the connections that carry its requests.
//!
//! A session ends with its link, so the node's limits on unauthenticated links apply to sessions too.

use std::net::SocketAddr;
use std::sync::Arc;

use super::message::{Reply, Request, SessionId, decode, encode};
use super::pipe::{Delivery, Pipe};
use crate::websocket::Counter;
use crate::websocket::Host;
use crate::websocket::http::Refusal;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_os::poll::Poller;

/// A session ends after this time without a request. Longer than a request may take.
pub(super) const IDLE: Duration = Duration::from_secs(60);

const MALFORMED: Refusal =
    Refusal { status: "400 Bad Request", why: "the body is not a tunnel request of this version" };
const OUT_OF_RANGE: Refusal = Refusal { status: "400 Bad Request", why: "the offset is beyond the end of the stream" };
const FULL: Refusal = Refusal { status: "429 Too Many Requests", why: "this member cannot open more tunnels" };

pub(in crate::websocket) struct Sessions {
    host: Arc<dyn Host>,
    poller: Arc<Poller>,
    max: usize,
    /// Each has the number of its socket in the poller.
    open: SortedMap<usize, Session>,
    numbers: SortedMap<SessionId, usize>,
    /// Connections whose held request may have a response now.
    woken: Vec<usize>,
}

struct Session {
    id: SessionId,
    pipe: Pipe,
    /// The connections whose `Send` and `Poll` are held.
    sender: Option<usize>,
    receiver: Option<usize>,
    until: Instant,
}

/// The connection on which a request has arrived.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub connection: usize,
    pub from: SocketAddr,
    pub turn: Turn,
}

/// Why a request is being served.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Arrived,
    Woken,
    Expired,
}

impl Sessions {
    /// Beyond `max` sessions, `Open` is refused.
    pub fn new(host: Arc<dyn Host>, poller: Arc<Poller>, max: usize) -> Sessions {
        Sessions { host, poller, max, open: SortedMap::new(), numbers: SortedMap::new(), woken: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub fn take_woken(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.woken)
    }

    /// Handles an event of a session's link. Other numbers are ignored.
    pub fn advance(&mut self, number: usize) {
        let Some(session) = self.open.get_mut(&number) else { return };
        session.pipe.fill();
        self.woken.extend(session.sender.take());
        if !session.pipe.outgoing().1.is_empty() {
            self.woken.extend(session.receiver.take());
        }
        self.watch_or_remove(number);
    }

    /// Ends abandoned sessions, and returns the next deadline.
    pub fn expire(&mut self, now: Instant) -> Option<Instant> {
        let due: Vec<usize> = self.open.iter().filter(|(_, it)| it.until <= now).map(|(&number, _)| number).collect();
        self.host.count(Counter::Failed, due.len() as u64);
        due.into_iter().for_each(|number| self.remove(number));
        self.open.values().map(|it| it.until).min()
    }

    /// Returns the body of the response, or `None` if the request is held: call again when its connection is woken.
    /// `next` is the thread's next unused number.
    pub(super) fn serve(
        &mut self,
        now: Instant,
        next: &mut usize,
        caller: Caller,
        body: &[u8],
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (id, request, data) = decode(body).ok_or(MALFORMED)?;
        let reply = |reply: Reply| Some(encode(id, reply, &[]));
        let number = match self.numbers.get(&id) {
            Some(&number) => number,
            None if request == Request::Open => self.add(now, next, id, caller.from)?,
            None => return Ok(reply(Reply::Ended)),
        };
        let session = self.open.get_mut(&number).expect("both tables have the same sessions");
        session.until = now + IDLE;
        let pipe = &mut session.pipe;
        let response = match request {
            Request::Open => reply(Reply::Opened),
            Request::Send { offset } => {
                let delivery = pipe.deliver(offset, data);
                if delivery == Delivery::Gap {
                    return Err(OUT_OF_RANGE);
                }
                let is_held = caller.hold(&mut session.sender, delivery == Delivery::Blocked, &mut self.woken);
                if is_held { None } else { reply(Reply::Received { offset: pipe.received() }) }
            }
            Request::Poll { offset, may_wait } => {
                if !pipe.acknowledge(offset) {
                    return Err(OUT_OF_RANGE);
                }
                pipe.fill();
                let (start, data) = pipe.outgoing();
                let is_idle = may_wait && offset == start && data.is_empty();
                let is_held = caller.hold(&mut session.receiver, is_idle, &mut self.woken);
                (!is_held).then(|| encode(id, Reply::Data { offset: start }, data))
            }
            Request::Close => {
                self.remove(number);
                reply(Reply::Ended)
            }
        };
        self.watch_or_remove(number);
        Ok(response)
    }

    fn add(&mut self, now: Instant, next: &mut usize, id: SessionId, from: SocketAddr) -> Result<usize, Refusal> {
        if self.open.len() >= self.max {
            return Err(FULL);
        }
        let number = *next;
        let (pipe, link) = Pipe::new(&self.poller, 2 * number).map_err(|_| FULL)?;
        *next += 1;
        self.open.insert(number, Session { id, pipe, sender: None, receiver: None, until: now + IDLE });
        self.numbers.insert(id, number);
        self.host.count(Counter::Accepted, 1);
        self.host.clone().accepted(link, from);
        Ok(number)
    }

    fn watch_or_remove(&mut self, number: usize) {
        let Some(session) = self.open.get_mut(&number) else { return };
        if session.pipe.is_finished() || session.pipe.watch(session.sender.is_some()).is_err() {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: usize) {
        let Some(session) = self.open.remove(&number) else { return };
        self.numbers.remove(&session.id);
        self.woken.extend(session.sender.into_iter().chain(session.receiver));
    }
}

impl Caller {
    /// Returns whether the request is held in `slot`. A new request displaces the one there, which then gets its
    /// response, so a session never holds more than two connections.
    fn hold(self, slot: &mut Option<usize>, must_wait: bool, woken: &mut Vec<usize>) -> bool {
        slot.take_if(|held| *held == self.connection);
        let is_held = must_wait && (self.turn == Turn::Arrived || self.turn == Turn::Woken && slot.is_none());
        if is_held {
            woken.extend(slot.replace(self.connection));
        }
        is_held
    }
}
