//! One POST request at the server, from its accepted head to the end of its response.
//!
//! ```text
//! Reading ── the body is complete ──▶ Held ── the session has a response, or HOLD has passed ──▶ Responding
//! ```

use std::io::{self, Read};
use std::net::SocketAddr;

use super::http::tunnel_response;
use super::sessions::{Caller, Sessions, Turn};
use super::{HOLD, REQUEST_TIME};
use crate::tls::cause;
use crate::websocket::Wire;
use crate::websocket::body::Body;
use crate::websocket::http::Refusal;
use bruit_base::time::Instant;

pub(in crate::websocket) struct Post {
    pub wire: Wire,
    pub from: SocketAddr,
    pub deadline: Instant,
    keeps_alive: bool,
    stage: Stage,
}

enum Stage {
    Reading(Body),
    Held(Vec<u8>, Turn),
    Responding(Vec<u8>),
}

pub(in crate::websocket) enum Outcome {
    Pending,
    Answered {
        keeps_alive: bool,
    },
    Refused(Refusal),
    /// The request never became complete.
    Failed(String),
    /// The client did not take the response. It repeats the request if it needs one.
    Abandoned,
}

impl Post {
    pub fn new(now: Instant, wire: Wire, from: SocketAddr, body: Body, keeps_alive: bool) -> Post {
        Post { wire, from, deadline: now + REQUEST_TIME, keeps_alive, stage: Stage::Reading(body) }
    }

    pub fn is_held(&self) -> bool {
        matches!(self.stage, Stage::Held(..))
    }

    /// Does what the socket and the session allow. `next` is the thread's next unused number.
    pub fn advance(
        &mut self,
        now: Instant,
        connection: usize,
        sessions: &mut Sessions,
        next: &mut usize,
        scratch: &mut [u8],
    ) -> Outcome {
        loop {
            let is_late = self.deadline <= now;
            match &mut self.stage {
                Stage::Reading(body) if body.is_complete() => {
                    self.keeps_alive &= !body.has_surplus();
                    (self.stage, self.deadline) = (Stage::Held(body.take(), Turn::Arrived), now + HOLD);
                }
                Stage::Reading(_) if is_late => return Outcome::Failed("no complete request in time".into()),
                Stage::Reading(body) => match self.wire.read(scratch).map(|n| (n, body.feed(&scratch[..n]))) {
                    Ok((0, _)) => return Outcome::Failed("closed before the end of the request".into()),
                    Ok((_, Ok(()))) => {}
                    Ok((_, Err(e))) => return Outcome::Refused(e.into()),
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => return self.wait_for_input(),
                    Err(e) => return Outcome::Failed(cause(&e)),
                },
                Stage::Held(body, turn) => {
                    let turn = if is_late { Turn::Expired } else { std::mem::replace(turn, Turn::Woken) };
                    let reply = match sessions.serve(now, next, Caller { connection, from: self.from, turn }, body) {
                        Ok(Some(reply)) => reply,
                        // Nobody pipelines POST requests (RFC 9112 §9.3.2), so any input means that the client is gone.
                        Ok(None) => match self.wire.read(scratch) {
                            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return self.wait_for_input(),
                            _ => return Outcome::Abandoned,
                        },
                        Err(refusal) => return Outcome::Refused(refusal),
                    };
                    self.stage = Stage::Responding(tunnel_response(&reply, self.keeps_alive));
                    self.deadline = now + REQUEST_TIME;
                }
                Stage::Responding(unsent) => {
                    return match self.wire.send(unsent) {
                        Ok(false) => Outcome::Answered { keeps_alive: self.keeps_alive },
                        Ok(true) if !is_late && self.wire.socket.want(false, true).is_ok() => Outcome::Pending,
                        _ => Outcome::Abandoned,
                    };
                }
            }
        }
    }

    fn wait_for_input(&mut self) -> Outcome {
        self.wire.socket.want(true, false).map_or(Outcome::Abandoned, |()| Outcome::Pending)
    }
}
