//! One connection, from its request to its end.
//!
//! ```text
//! Request ──▶ Answer ──▶ Farewell: everything is written, and the client closes
//!        └──▶ Following: server-sent events, until the client or the feed ends
//! ```

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;

use socket2::Socket;

use super::exchange::{HEAD_MAX, Policy, Request, head};
use super::{Answer, Feed, News};
use crate::tls::Wire;
use bruit_base::time::{Duration, Instant};
use bruit_os::fork::Listed;

/// How long a request may take to arrive.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// How long a client may read nothing while something waits for it.
const READ_TIME: Duration = Duration::from_secs(15);

/// How long the client may take to close. Without this wait, data that it has sent and the server has not read would
/// end the connection before the answer has arrived.
const FAREWELL_TIME: Duration = Duration::from_secs(2);

/// How often a feed without news sends a comment, so that proxies keep the connection, and a client that is gone is
/// noticed.
const COMMENT_EVERY: Duration = Duration::from_secs(15);

pub(super) struct Connection {
    pub wire: Wire<Listed<Socket>>,
    pub peer: Option<IpAddr>,
    stage: Stage,
    out: Vec<u8>,
    /// How much of `out` is written.
    written: usize,
    /// When the connection ends, or its feed sends a comment.
    pub until: Instant,
    /// What the poller waits for.
    pub wants_write: bool,
}

enum Stage {
    Request(Vec<u8>),
    Answer,
    Following(Feed),
    Farewell,
}

/// The connection is over.
pub(super) struct Over;

impl From<io::Error> for Over {
    fn from(_: io::Error) -> Over {
        Over
    }
}

impl Connection {
    pub fn new(wire: Wire<Listed<Socket>>, peer: Option<IpAddr>, now: Instant) -> Connection {
        let stage = Stage::Request(Vec::new());
        Connection { wire, peer, stage, out: Vec::new(), written: 0, until: now + REQUEST_TIME, wants_write: false }
    }

    /// How many bytes wait for the client.
    pub fn waiting(&self) -> usize {
        self.out.len() - self.written
    }

    /// Whether bytes wait for space in the socket, here or in TLS.
    pub fn is_blocked(&self) -> bool {
        self.waiting() > 0 || self.wire.is_full()
    }

    pub fn follows(&self) -> bool {
        matches!(self.stage, Stage::Following(_))
    }

    /// Reads and writes as much as the socket allows. `answer` gets the request's path and whether it is authorized,
    /// once.
    pub fn advance(
        &mut self,
        now: Instant,
        policy: &Policy,
        answer: impl FnOnce(&str, bool) -> Answer,
    ) -> Result<(), Over> {
        if let Stage::Request(head) = &mut self.stage {
            let has_ended = !read(&mut self.wire, head, HEAD_MAX)?;
            match Request::read(head, policy) {
                Request::Partial if has_ended => return Err(Over),
                // A TLS handshake may have bytes to write.
                Request::Partial => {}
                whole => self.answer(now, whole, answer),
            }
        }
        self.write(now)?;
        match &self.stage {
            Stage::Following(_) | Stage::Farewell => {
                // What the client still sends does not matter, but its end does.
                let mut rest = Vec::new();
                if read(&mut self.wire, &mut rest, HEAD_MAX)? { Ok(()) } else { Err(Over) }
            }
            Stage::Request(_) | Stage::Answer => Ok(()),
        }
    }

    fn answer(&mut self, now: Instant, request: Request, answer: impl FnOnce(&str, bool) -> Answer) {
        let (is_head, answer) = match request {
            Request::Get { path, is_head, is_authorized } => (is_head, answer(&path, is_authorized)),
            Request::Wrong(status, text) => (false, Answer::text(status, format!("{text}\n"))),
            Request::Partial => return,
        };
        match answer {
            Answer::Whole { status, kind, fields, body } => {
                self.out = head(status, kind, &fields, Some(body.len())).into_bytes();
                if !is_head {
                    self.out.extend_from_slice(&body);
                }
                self.stage = Stage::Answer;
            }
            Answer::Feed(feed) => {
                self.out = head(200, "text/event-stream", "X-Accel-Buffering: no\r\n", None).into_bytes();
                self.stage = if is_head { Stage::Answer } else { Stage::Following(feed) };
            }
        }
        self.until = now + READ_TIME;
    }

    /// Writes what waits, and whatever the feed has then.
    fn write(&mut self, now: Instant) -> Result<(), Over> {
        loop {
            while self.waiting() > 0 {
                // The thread blocks SIGPIPE, as all threads of the library do.
                match self.wire.write(&self.out[self.written..]) {
                    Ok(n) => {
                        self.written += n;
                        self.until = now + READ_TIME;
                    }
                    Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(()),
                    Err(e) if e.kind() == ErrorKind::Interrupted => {}
                    Err(_) => return Err(Over),
                }
            }
            (self.out, self.written) = (Vec::new(), 0);
            match self.wire.flush() {
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(()),
                flushed => flushed?,
            }
            match &mut self.stage {
                Stage::Following(feed) => match feed() {
                    News::Text(text) => self.out = text.into_bytes(),
                    News::Nothing => return Ok(()),
                    News::End => return Err(Over),
                },
                Stage::Answer => {
                    self.wire.finish();
                    (self.stage, self.until) = (Stage::Farewell, now + FAREWELL_TIME);
                    return Ok(());
                }
                Stage::Request(_) | Stage::Farewell => return Ok(()),
            }
        }
    }

    /// `until` has come.
    pub fn on_deadline(&mut self, now: Instant) -> Result<(), Over> {
        if !self.follows() || self.is_blocked() {
            return Err(Over);
        }
        self.out = b":\n\n".to_vec();
        self.write(now)?;
        self.until = now + COMMENT_EVERY;
        Ok(())
    }
}

/// Reads what has arrived, up to `most` bytes in all. Returns false if the client sends nothing more.
fn read(wire: &mut impl Read, into: &mut Vec<u8>, most: usize) -> Result<bool, Over> {
    let mut buf = [0; 2048];
    while into.len() < most {
        let limit = buf.len().min(most - into.len());
        match wire.read(&mut buf[..limit]) {
            Ok(0) => return Ok(false),
            Ok(n) => into.extend_from_slice(&buf[..n]),
            Err(e) if e.kind() == ErrorKind::WouldBlock => break,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(_) => return Err(Over),
        }
    }
    Ok(true)
}
