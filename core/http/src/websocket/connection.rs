//! One WebSocket connection: its handshake, then the bridge between the network and a link.
//!
//! ```text
//!            ┌─ Opening ── TLS, HTTP ──▶ Open ── either side has closed ──▶ Parting ── the other side, too ──▶ over
//! refused ───┴────────────────────────────────────────────────────────────────▲
//! ```
//!
//! A tunnel's request leads from `Opening` to `Post` instead, and with keep-alive back again.
//!
//! The node has one end of a pair of sockets, as if it were a TCP connection, and this file has the other. The binary
//! messages of the WebSocket carry the same bytes. Their borders have no meaning. Bytes wait in the sockets only: what
//! one side does not take is not read from the other.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::Socket;
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Bytes, Error, Message, WebSocket};

use super::Host;
use super::Wire;
use super::http::{Answer, Asked, Door, HEAD_MAX};
use super::tunnel::{Outcome, Post, Sessions};
use super::watched::Watched;
use crate::tls::cause;
use crate::websocket::Counter;
use bruit_base::level;
use bruit_base::time::{Duration, Instant};
use bruit_os::poll::Poller;

/// The largest binary message. It is part of the protocol: a member refuses larger ones.
pub(super) const MESSAGE_MAX: usize = 64 << 10;

/// How many messages one connection may pass on before others get their turn.
const AT_ONCE: usize = 16;

/// After this silence a member pings. Proxies usually close a connection after 60 s of silence, and some after 30 s.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(25);

/// After this many pings without an answer the connection is considered dead.
const PINGS: u32 = 2;

/// How long a connection may still take after its end, until the other side has the last bytes. Nobody derived the
/// number.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// Gets the node's end of the link, or the cause of the failure.
pub type Done = Box<dyn FnOnce(Result<Socket, String>) + Send>;

/// What a connection needs from its thread.
pub(super) struct Context<'a> {
    pub now: Instant,
    pub door: &'a Door,
    pub host: &'a Arc<dyn Host>,
    pub poller: &'a Arc<Poller>,
    pub scratch: &'a mut [u8],
    pub sessions: &'a mut Sessions,
    /// The next unused number for the poller's keys.
    pub next: &'a mut usize,
}

pub(super) struct Connection {
    /// The keys of its sockets in the poller are twice this number, and one more.
    id: usize,
    stage: Stage,
    /// When to call [`Connection::expire`]. It may be too early.
    pub deadline: Instant,
    /// It has stopped to give others their turn. No event will come for the bytes that are read already.
    pub has_more: bool,
}

enum Stage {
    Opening(Opening),
    Open(Box<Open>),
    Post(Box<Post>),
    /// The other side gets the last bytes. What it sends is dropped.
    Parting(Wire),
}

struct Opening {
    wire: Wire,
    side: Side,
    /// The request or the answer, as far as it has arrived.
    head: Vec<u8>,
}

enum Side {
    Server { from: SocketAddr, is_reused: bool },
    Client { asked: Asked, is_connecting: bool, done: Done },
}

struct Open {
    socket: WebSocket<Wire>,
    link: Watched,
    /// A message from the network, of which the node has got the first `passed` bytes.
    message: Bytes,
    passed: usize,
    /// Bytes wait for space in the network's socket, or in the link.
    is_full: bool,
    is_stuck: bool,
    /// The node has closed the link.
    is_closing: bool,
    heard: Instant,
    pings: u32,
}

/// Whether there may be more to do at once.
enum Pass {
    Waits,
    HasMore,
}

/// Why an open connection ends.
enum End {
    /// The node has closed its link.
    Link,
    /// The other side has closed the connection, or it broke.
    Network(String),
}

impl Connection {
    /// `socket` was accepted by the listener.
    pub(super) fn accepted(id: usize, wire: Wire, from: SocketAddr, until: Instant) -> Connection {
        let opening = Opening { wire, side: Side::Server { from, is_reused: false }, head: Vec::new() };
        Connection { id, stage: Stage::Opening(opening), deadline: until, has_more: false }
    }

    /// `wire` may still be connecting.
    pub(super) fn dialed(id: usize, wire: Wire, asked: Asked, done: Done, until: Instant) -> Connection {
        let side = Side::Client { asked, is_connecting: true, done };
        let opening = Opening { wire, side, head: Vec::new() };
        Connection { id, stage: Stage::Opening(opening), deadline: until, has_more: false }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open(_)) || matches!(&self.stage, Stage::Post(post) if post.is_held())
    }

    /// A stranger has not finished the opening yet, or a connection is ending.
    pub(super) fn is_without_link(&self) -> bool {
        match &self.stage {
            Stage::Opening(opening) => matches!(opening.side, Side::Server { .. }),
            Stage::Open(_) => false,
            Stage::Post(post) => !post.is_held(),
            Stage::Parting(_) => true,
        }
    }

    /// Does what its sockets allow. `None`: the connection is over.
    pub(super) fn advance(mut self, cx: &mut Context<'_>) -> Option<Connection> {
        self.has_more = false;
        self.stage = match self.stage {
            Stage::Opening(opening) => match opening.advance(self.id, cx)? {
                // Its first message may have come with the end of the opening.
                Stage::Open(open) => {
                    self.deadline = cx.now + KEEPALIVE;
                    self.stage = Stage::Open(open);
                    return self.advance(cx);
                }
                stage @ Stage::Post(_) => {
                    self.stage = stage;
                    return self.advance(cx);
                }
                stage => stage,
            },
            Stage::Post(post) => {
                let (stage, deadline) = advance_post(post, self.id, cx)?;
                self.deadline = deadline;
                stage
            }
            Stage::Open(mut open) => match open.advance(cx) {
                Ok(pass) => {
                    self.has_more = matches!(pass, Pass::HasMore);
                    Stage::Open(open)
                }
                Err(End::Link) => {
                    open.is_closing = true;
                    // An error comes again with the next flush.
                    let _ = open.socket.close(None);
                    self.deadline = cx.now + LINGER;
                    self.stage = Stage::Open(open);
                    return self.advance(cx);
                }
                Err(End::Network(why)) => {
                    if !open.is_closing {
                        log(cx, || format!("a WebSocket has ended: {why}"));
                    }
                    // This also sends the answer to the other side's closing message.
                    let _ = open.socket.flush();
                    Stage::Parting(open.socket.into_inner())
                }
            },
            Stage::Parting(wire) => Stage::Parting(wire),
        };
        if let Stage::Parting(wire) = &mut self.stage {
            if wire.finish() {
                self.deadline = cx.now + LINGER;
            }
            for _ in 0..AT_ONCE {
                match wire.read(cx.scratch) {
                    Ok(0) => return None,
                    Ok(_) => {}
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                    Err(_) => return None,
                }
            }
        }
        self.watch().ok()?;
        Some(self)
    }

    /// Nothing has happened until the deadline. `None`: the connection is over.
    pub(super) fn expire(mut self, cx: &mut Context<'_>) -> Option<Connection> {
        let open = match &mut self.stage {
            Stage::Open(open) if !open.is_closing => open,
            Stage::Opening(_) => return self.time_out(cx),
            Stage::Post(_) => return self.advance(cx),
            _ => return None,
        };
        let silent = cx.now.since(open.heard);
        if silent < KEEPALIVE {
            (open.pings, self.deadline) = (0, open.heard + KEEPALIVE);
            return Some(self);
        }
        if open.pings == PINGS {
            log(cx, || format!("a WebSocket has ended: no sign of life for {} s", silent.as_secs()));
            return None;
        }
        open.pings += 1;
        // An error comes again with the next flush.
        let _ = open.socket.write(Message::Ping(Bytes::new()));
        self.deadline = cx.now + KEEPALIVE;
        self.advance(cx)
    }

    fn time_out(self, cx: &Context<'_>) -> Option<Connection> {
        let Stage::Opening(opening) = self.stage else { return None };
        match opening.side {
            _ if opening.is_idle() => {}
            Side::Client { done, is_connecting, .. } => {
                let what = if is_connecting { "no connection" } else { "no answer to the HTTP request" };
                done(Err(format!("{what} in time")));
            }
            Side::Server { from, .. } => fail(cx, from, "no complete request in time"),
        }
        None
    }

    /// The thread ends.
    pub(super) fn cancel(self) {
        if let Stage::Opening(Opening { side: Side::Client { done, .. }, .. }) = self.stage {
            done(Err("the node has stopped".into()));
        }
    }

    /// Closes a connection of a stranger to admit another one.
    pub(super) fn displace(self, cx: &Context<'_>) {
        let from = match &self.stage {
            Stage::Opening(opening @ Opening { side: Side::Server { from, .. }, .. }) if !opening.is_idle() => *from,
            Stage::Post(post) => post.from,
            _ => return,
        };
        fail(cx, from, "evicted to make room for newer connections");
    }

    /// Tells the poller what the connection waits for.
    fn watch(&mut self) -> io::Result<()> {
        match &mut self.stage {
            Stage::Opening(opening) => {
                let is_connecting = matches!(opening.side, Side::Client { is_connecting: true, .. });
                let is_full = opening.wire.is_full();
                opening.wire.socket.want(!is_connecting, is_connecting || is_full)
            }
            Stage::Open(open) => {
                let is_full = open.is_full || open.socket.get_ref().is_full();
                if open.is_closing {
                    open.link.want(false, false)?;
                    return open.socket.get_mut().socket.want(false, true);
                }
                open.link.want(!open.is_full, open.is_stuck)?;
                open.socket.get_mut().socket.want(!open.is_stuck, is_full)
            }
            Stage::Post(_) => Ok(()),
            Stage::Parting(wire) => wire.socket.want(true, false),
        }
    }
}

/// Returns the next stage with its deadline, or `None` if the connection is over.
fn advance_post(mut post: Box<Post>, id: usize, cx: &mut Context<'_>) -> Option<(Stage, Instant)> {
    let outcome = post.advance(cx.now, id, cx.sessions, cx.next, cx.scratch);
    let (from, deadline) = (post.from, post.deadline);
    match outcome {
        Outcome::Pending => Some((Stage::Post(post), deadline)),
        Outcome::Answered { keeps_alive: true } => {
            let opening = Opening { wire: post.wire, side: Side::Server { from, is_reused: true }, head: Vec::new() };
            Some((Stage::Opening(opening), cx.now + KEEPALIVE))
        }
        Outcome::Answered { keeps_alive: false } => Some((Stage::Parting(post.wire), deadline)),
        Outcome::Refused(refusal) => Some((refuse(cx, post.wire, from, &refusal.response(), refusal.why), deadline)),
        Outcome::Failed(why) => {
            fail(cx, from, &why);
            None
        }
        Outcome::Abandoned => None,
    }
}

impl Opening {
    /// Whether the connection is between two requests, where its end is no failure.
    fn is_idle(&self) -> bool {
        matches!(self.side, Side::Server { is_reused: true, .. }) && self.head.is_empty()
    }

    fn advance(mut self, id: usize, cx: &mut Context<'_>) -> Option<Stage> {
        if let Side::Client { asked, is_connecting: is_connecting @ true, .. } = &mut self.side {
            match self.wire.socket.take_error() {
                Ok(None) if self.wire.socket.peer_addr().is_ok() => {}
                Ok(None) => return Some(Stage::Opening(self)),
                Ok(Some(e)) | Err(e) => return self.give_up(&e),
            }
            *is_connecting = false;
            // With TLS it leaves after the handshake.
            if let Err(e) = say(&mut self.wire, &asked.request) {
                return self.give_up(&e);
            }
        }
        loop {
            let n = match self.wire.read(&mut cx.scratch[..HEAD_MAX]) {
                Ok(0) => {
                    let why = io::Error::other("closed by the other side before the WebSocket was open");
                    // Some health checks connect and send nothing.
                    return if self.head.is_empty() { self.give_up(&why) } else { self.give_up_with(cx, &why) };
                }
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Some(Stage::Opening(self)),
                Err(e) => return self.give_up_with(cx, &e),
            };
            self.head.extend_from_slice(&cx.scratch[..n]);
            // A head ends with a line. Other bytes that are no text show that this is no HTTP.
            let is_text = |b: &u8| (b' '..=b'~').contains(b) || *b == b'\r';
            if !cx.scratch[..n].iter().all(is_text) || self.head.len() >= HEAD_MAX {
                let head = match &self.side {
                    Side::Server { from, .. } => match cx.door.answer(&self.head) {
                        Answer::Incomplete => continue,
                        Answer::Opened { text, head } => say(&mut self.wire, &text).ok().map(|()| head)?,
                        Answer::Page(text) => {
                            let _ = say(&mut self.wire, &text);
                            return Some(Stage::Parting(self.wire));
                        }
                        Answer::Post { body, keeps_alive, expects_continue } => {
                            if expects_continue {
                                say(&mut self.wire, "HTTP/1.1 100 Continue\r\n\r\n").ok()?;
                            }
                            return Some(Stage::Post(Box::new(Post::new(cx.now, self.wire, *from, body, keeps_alive))));
                        }
                        Answer::Refused { text, why } => return Some(refuse(cx, self.wire, *from, &text, why)),
                    },
                    Side::Client { asked, .. } => match asked.check(&self.head) {
                        Ok(None) => continue,
                        Ok(Some(head)) => head,
                        Err(why) => return self.give_up(&io::Error::other(why)),
                    },
                };
                return self.open(id, head, cx);
            }
        }
    }

    /// The first `head` bytes are read. The node gets its end of the link.
    fn open(self, id: usize, head: usize, cx: &Context<'_>) -> Option<Stage> {
        let Opening { wire, side, head: received } = self;
        let (link, theirs) = match Watched::pair(cx.poller, 2 * id + 1) {
            Ok(pair) => pair,
            Err(e) => {
                if let Side::Client { done, .. } = side {
                    done(Err(format!("cannot create a socket pair: {e}")));
                }
                return None;
            }
        };
        let role = match side {
            Side::Server { from, .. } => {
                cx.host.count(Counter::Accepted, 1);
                cx.host.clone().accepted(theirs, from);
                Role::Server
            }
            Side::Client { done, .. } => {
                done(Ok(theirs));
                Role::Client
            }
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(HEAD_MAX)
            .write_buffer_size(0)
            .max_message_size(Some(MESSAGE_MAX))
            .max_frame_size(Some(MESSAGE_MAX));
        Some(Stage::Open(Box::new(Open {
            socket: WebSocket::from_partially_read(wire, received[head..].to_vec(), role, Some(config)),
            link,
            message: Bytes::new(),
            passed: 0,
            is_full: false,
            is_stuck: false,
            is_closing: false,
            heard: cx.now,
            pings: 0,
        })))
    }

    /// The server's side counts what went wrong with the connection itself.
    fn give_up_with(self, cx: &Context<'_>, e: &io::Error) -> Option<Stage> {
        if let Side::Server { from, .. } = self.side
            && !self.is_idle()
        {
            fail(cx, from, &cause(e));
        }
        self.give_up(e)
    }

    fn give_up(self, e: &io::Error) -> Option<Stage> {
        if let Side::Client { done, .. } = self.side {
            done(Err(cause(e)));
        }
        None
    }
}

impl Open {
    fn advance(&mut self, cx: &mut Context<'_>) -> Result<Pass, End> {
        if self.is_closing {
            return match self.flush()? {
                true => Err(End::Network("closed".into())),
                false => Ok(Pass::Waits),
            };
        }
        let received = self.receive(cx.now)?;
        let sent = self.send(cx.scratch)?;
        Ok(if let (Pass::Waits, Pass::Waits) = (received, sent) { Pass::Waits } else { Pass::HasMore })
    }

    /// Passes bytes of the network on to the node.
    fn receive(&mut self, now: Instant) -> Result<Pass, End> {
        for _ in 0..AT_ONCE {
            while self.passed < self.message.len() {
                match (&*self.link).write(&self.message[self.passed..]) {
                    Ok(n) => self.passed += n,
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                        self.is_stuck = true;
                        return Ok(Pass::Waits);
                    }
                    Err(_) => return Err(End::Link),
                }
            }
            self.is_stuck = false;
            match self.socket.read() {
                Ok(Message::Binary(message)) => (self.message, self.passed) = (message, 0),
                Ok(Message::Close(_)) => return Err(End::Network("closed by the other side".into())),
                Ok(Message::Text(_)) => return Err(End::Network("the other side sends text".into())),
                // The answer to a ping leaves with the next read or flush.
                Ok(_) => {}
                Err(Error::Io(e)) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Pass::Waits),
                Err(e) => return Err(broken(e)),
            }
            (self.heard, self.pings) = (now, 0);
        }
        Ok(Pass::HasMore)
    }

    /// Passes bytes of the node on to the network.
    fn send(&mut self, scratch: &mut [u8]) -> Result<Pass, End> {
        for _ in 0..AT_ONCE {
            if !self.flush()? {
                return Ok(Pass::Waits);
            }
            let n = match (&*self.link).read(scratch) {
                Ok(0) => return Err(End::Link),
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Pass::Waits),
                Err(_) => return Err(End::Link),
            };
            match self.socket.write(Message::Binary(Bytes::copy_from_slice(&scratch[..n]))) {
                // The rest of it waits, and the next flush finds the socket full.
                Ok(()) | Err(Error::Io(_)) => {}
                Err(e) => return Err(broken(e)),
            }
        }
        Ok(Pass::HasMore)
    }

    /// Returns false if the network's socket is full.
    fn flush(&mut self) -> Result<bool, End> {
        self.is_full = match self.socket.flush() {
            Ok(()) => false,
            Err(Error::Io(e)) if e.kind() == io::ErrorKind::WouldBlock => true,
            Err(e) => return Err(broken(e)),
        };
        Ok(!self.is_full)
    }
}

fn broken(e: Error) -> End {
    End::Network(match e {
        Error::Io(e) => cause(&e),
        e => e.to_string(),
    })
}

/// Writes a head, or a short answer. The socket is idle, so its buffer takes all of it.
fn say(wire: &mut Wire, text: &str) -> io::Result<()> {
    if wire.write(text.as_bytes())? < text.len() {
        return Err(io::Error::other("the socket did not accept a short write"));
    }
    match wire.flush() {
        Err(e) if e.kind() != io::ErrorKind::WouldBlock => Err(e),
        _ => Ok(()),
    }
}

fn refuse(cx: &Context<'_>, mut wire: Wire, from: SocketAddr, response: &str, why: &str) -> Stage {
    cx.host.count(Counter::Refused, 1);
    log(cx, || format!("refused an HTTP request from {from}: {why}"));
    let _ = say(&mut wire, response);
    Stage::Parting(wire)
}

/// A stranger's connection has failed before it had a complete request.
fn fail(cx: &Context<'_>, from: SocketAddr, why: &str) {
    cx.host.count(Counter::Failed, 1);
    log(cx, || format!("a connection from {from} to the WebSocket port has failed: {why}"));
}

fn log(cx: &Context<'_>, text: impl FnOnce() -> String) {
    cx.host.clone().log(level::DEBUG, text());
}
