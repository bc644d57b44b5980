//! The client's end of a tunnel.
//!
//! ```text
//! Opening ── `Open`, then an empty `Send` ──▶ Open ── `Ended`, or failures for `link_timeout` ──▶ over
//! ```
//!
//! The empty `Send` detects a load balancer that spreads the requests over several members.

use std::sync::Arc;

use super::http::Failure;
use super::message::{Reply, Request, SessionId, decode, encode};
use super::pipe::{Delivery, Pipe};
use super::requester::{Origin, Requester};
use crate::websocket::Done;
use bruit_base::time::{Duration, Instant, earliest};
use bruit_os::poll::Poller;

/// The bounds of the exponential backoff between requests that achieve nothing. Not derived.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

const FOREIGN: &str =
    "the response does not belong to this tunnel: another server, a captive portal or a cache answers there";
const SCATTERED: &str = "consecutive requests reach different members; give each member its own URL";

pub(in crate::websocket) struct Tunnel {
    poller: Arc<Poller>,
    /// The key of all its sockets in the poller.
    key: usize,
    up: Direction,
    down: Direction,
    stage: Stage,
}

enum Stage {
    Opening {
        request: Request,
        until: Instant,
        done: Done,
    },
    /// `incoming` has bytes of the server, with their offset, that wait for space in the link.
    Open {
        pipe: Pipe,
        incoming: Option<(u64, Vec<u8>)>,
    },
}

/// The requests for one direction of the link, and their retries.
struct Direction {
    session: SessionId,
    requester: Requester,
    /// How long requests may keep failing.
    patience: Duration,
    failing_since: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Tunnel {
    /// `done` gets the link or an error by `until`. Call [`Tunnel::advance`] to begin.
    pub fn new(
        origin: Origin,
        poller: Arc<Poller>,
        key: usize,
        random: [u8; 16],
        patience: Duration,
        until: Instant,
        done: Done,
    ) -> Tunnel {
        let origin = Arc::new(origin);
        let [up, down] = [(); 2].map(|()| Direction {
            session: SessionId(random),
            requester: Requester::new(origin.clone(), poller.clone(), key),
            patience,
            failing_since: None,
            paused_until: None,
        });
        Tunnel { poller, key, up, down, stage: Stage::Opening { request: Request::Open, until, done } }
    }

    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open { .. })
    }

    /// When to call [`Tunnel::advance`] without an event.
    pub fn deadline(&self) -> Option<Instant> {
        let opening = if let Stage::Opening { until, .. } = self.stage { Some(until) } else { None };
        earliest([opening, self.up.deadline(), self.down.deadline()])
    }

    /// Does what its sockets allow. Returns false after a regular end.
    pub fn advance(&mut self, now: Instant, scratch: &mut [u8]) -> Result<bool, Failure> {
        self.open(now, scratch)?;
        let Stage::Open { pipe, incoming } = &mut self.stage else { return Ok(true) };
        if !self.down.poll(now, pipe, incoming, scratch)? || !self.up.send(now, pipe, scratch)? {
            return Ok(false);
        }
        pipe.watch(incoming.is_some())?;
        Ok(true)
    }

    /// Ends the tunnel, and tells the dialer why if it still waits.
    pub fn cancel(self, why: &str) {
        if let Stage::Opening { done, .. } = self.stage {
            done(Err(why.into()));
        }
    }

    fn open(&mut self, now: Instant, scratch: &mut [u8]) -> Result<(), Failure> {
        let Stage::Opening { request, until, .. } = &mut self.stage else { return Ok(()) };
        if *until <= now {
            return Err(Failure::Transient("no answer to the HTTP request in time".into()));
        }
        let reply = match self.up.reply(now, scratch) {
            // The server has answered once, so this may be a connection that it closed without notice.
            Err(failure) if *request != Request::Open => self.up.retry(now, failure).map(|()| None)?,
            reply => reply?,
        };
        match reply {
            None => {}
            Some((Reply::Opened, _)) => *request = Request::Send { offset: 0 },
            Some((Reply::Received { offset: 0 }, _)) => {
                let (pipe, link) = Pipe::new(&self.poller, self.key)?;
                self.up.failing_since = None;
                let opening = std::mem::replace(&mut self.stage, Stage::Open { pipe, incoming: None });
                if let Stage::Opening { done, .. } = opening {
                    done(Ok(link));
                }
                return Ok(());
            }
            Some((Reply::Ended, _)) => return Err(Failure::Permanent(SCATTERED.into())),
            Some(_) => return Err(foreign()),
        }
        self.up.request(now, *request, &[])
    }
}

impl Direction {
    /// Passes the server's bytes to the node. Returns false once it has passed the last one.
    fn poll(
        &mut self,
        now: Instant,
        pipe: &mut Pipe,
        incoming: &mut Option<(u64, Vec<u8>)>,
        scratch: &mut [u8],
    ) -> Result<bool, Failure> {
        match self.reply(now, scratch) {
            Ok(None) => {}
            Ok(Some((Reply::Data { offset }, data))) if offset == pipe.received() => {
                (self.failing_since, self.paused_until) = (None, data.is_empty().then(|| now + BACKOFF_MIN));
                *incoming = Some((offset, data));
            }
            Ok(Some((Reply::Ended, _))) => return Ok(false),
            Ok(Some(_)) => return Err(foreign()),
            Err(failure) => self.retry(now, failure)?,
        }
        incoming.take_if(|(offset, data)| pipe.deliver(*offset, data) == Delivery::Complete);
        if incoming.is_none() {
            // A retry is answered at once, so a proxy that cuts long polls short does not look like an outage.
            let may_wait = self.failing_since.is_none();
            self.request(now, Request::Poll { offset: pipe.received(), may_wait }, &[])?;
        }
        Ok(true)
    }

    /// Passes the node's bytes to the server. Returns false once the server knows that the node has closed the link.
    fn send(&mut self, now: Instant, pipe: &mut Pipe, scratch: &mut [u8]) -> Result<bool, Failure> {
        match self.reply(now, scratch) {
            Ok(None) => {}
            Ok(Some((Reply::Received { offset }, _))) if offset > pipe.outgoing().0 => {
                if !pipe.acknowledge(offset) {
                    return Err(foreign());
                }
                self.failing_since = None;
            }
            Ok(Some((Reply::Received { .. }, _))) => {
                self.retry(now, Failure::Transient("the member does not read".into()))?
            }
            // The server ends a session only after its last bytes are acknowledged.
            Ok(Some((Reply::Ended, _))) => return Ok(false),
            Ok(Some(_)) => return Err(foreign()),
            Err(failure) => self.retry(now, failure)?,
        }
        pipe.fill();
        match pipe.outgoing() {
            _ if pipe.is_finished() => self.request(now, Request::Close, &[])?,
            (_, []) => {}
            (offset, data) => self.request(now, Request::Send { offset }, data)?,
        }
        Ok(true)
    }

    fn deadline(&self) -> Option<Instant> {
        self.requester.deadline().or(self.paused_until)
    }

    /// Starts a request, unless one is in flight or the backoff has not passed.
    fn request(&mut self, now: Instant, request: Request, data: &[u8]) -> Result<(), Failure> {
        if self.deadline().is_some() {
            return Ok(());
        }
        self.requester.post(now, &encode(self.session, request, data)).or_else(|failure| self.retry(now, failure))
    }

    fn reply(&mut self, now: Instant, scratch: &mut [u8]) -> Result<Option<(Reply, Vec<u8>)>, Failure> {
        self.paused_until.take_if(|at| *at <= now);
        let Some(body) = self.requester.advance(now, scratch)? else { return Ok(None) };
        let (_, reply, data) = decode(&body).filter(|(session, ..)| *session == self.session).ok_or_else(foreign)?;
        Ok(Some((reply, data.to_vec())))
    }

    /// Schedules another request, or returns the failure if it is final.
    fn retry(&mut self, now: Instant, failure: Failure) -> Result<(), Failure> {
        let outage = now.since(*self.failing_since.get_or_insert(now));
        if matches!(failure, Failure::Permanent(_)) || outage >= self.patience {
            return Err(failure);
        }
        self.paused_until = Some(now + outage.clamp(BACKOFF_MIN, BACKOFF_MAX));
        Ok(())
    }
}

fn foreign() -> Failure {
    Failure::Permanent(FOREIGN.into())
}
