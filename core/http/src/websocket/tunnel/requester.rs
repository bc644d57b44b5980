//! A non-blocking HTTP client for one request at a time. It reuses its connection where the server allows that.
//!
//! It connects on the WebSocket thread, because a link's last bytes leave after the node's dialing threads have ended.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ClientConfig;

use super::http::{Failure, PostResponse, tunnel_request};
use super::{HOLD, REQUEST_TIME};
use crate::proxy::Greeting;
use crate::tls::cause;
use crate::websocket::Wire;
use crate::websocket::watched::Watched;
use bruit_base::time::Instant;
use bruit_os::fork::Listed;
use bruit_os::poll::Poller;
use bruit_os::tcp::begin_to_connect;

/// Starts the handshake with a forward proxy.
pub type Greet = Box<dyn Fn() -> Greeting + Send + Sync>;

/// Where a tunnel's requests go.
pub(in crate::websocket) struct Origin {
    /// The server or the forward proxy. It never changes: other addresses of the name may lead to other members.
    pub addr: SocketAddr,
    pub greet: Option<Greet>,
    /// The trusted authorities, and the name that the certificate must have.
    pub tls: Option<(Arc<ClientConfig>, String)>,
    /// The request line and the headers that all requests share.
    pub head: String,
}

pub(super) struct Requester {
    origin: Arc<Origin>,
    poller: Arc<Poller>,
    key: usize,
    connection: Option<Connection>,
    exchange: Option<Exchange>,
    /// A connection that has been idle for longer is not used: a NAT may have forgotten it.
    reusable_until: Instant,
}

enum Connection {
    Connecting(Watched, Option<Box<Greeting>>),
    Ready(Wire),
}

struct Exchange {
    unsent: Vec<u8>,
    response: PostResponse,
    until: Instant,
}

impl Requester {
    pub fn new(origin: Arc<Origin>, poller: Arc<Poller>, key: usize) -> Requester {
        Requester { origin, poller, key, connection: None, exchange: None, reusable_until: Instant::ZERO }
    }

    /// When the request in flight times out, if there is one.
    pub fn deadline(&self) -> Option<Instant> {
        self.exchange.as_ref().map(|exchange| exchange.until)
    }

    /// Starts a request. The poller reports when to call [`Requester::advance`].
    pub fn post(&mut self, now: Instant, body: &[u8]) -> Result<(), Failure> {
        let mut unsent = tunnel_request(&self.origin.head, body);
        self.connection = Some(match self.connection.take() {
            Some(Connection::Ready(mut wire)) if now < self.reusable_until => {
                let is_full = wire.send(&mut unsent)?;
                wire.socket.want(true, is_full)?;
                Connection::Ready(wire)
            }
            _ => {
                let mut socket = Watched::new(Listed::new(begin_to_connect(self.origin.addr)?), &self.poller, self.key);
                socket.want(false, true)?;
                Connection::Connecting(socket, self.origin.greet.as_ref().map(|greet| Box::new(greet())))
            }
        });
        self.exchange = Some(Exchange { unsent, response: PostResponse::default(), until: now + REQUEST_TIME });
        Ok(())
    }

    /// Returns the body of the response once it is complete. A failure ends the request and closes the connection.
    pub fn advance(&mut self, now: Instant, scratch: &mut [u8]) -> Result<Option<Vec<u8>>, Failure> {
        let Some(mut exchange) = self.exchange.take() else {
            // Any input on an idle connection ends it.
            if let Some(Connection::Ready(wire)) = &mut self.connection
                && !wire.read(scratch).is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock)
            {
                self.connection = None;
            }
            return Ok(None);
        };
        let connection = self.connection.take().expect("a request has a connection");
        if exchange.until <= now {
            return Err(Failure::Transient("no answer to the HTTP request in time".into()));
        }
        let mut connection = connection.establish(&self.origin, scratch)?;
        if let Connection::Ready(wire) = &mut connection
            && let Some(body) = exchange.advance(wire, scratch)?
        {
            if exchange.response.keeps_alive() && exchange.unsent.is_empty() && wire.socket.want(true, false).is_ok() {
                (self.connection, self.reusable_until) = (Some(connection), now + HOLD);
            }
            return Ok(Some(body));
        }
        (self.connection, self.exchange) = (Some(connection), Some(exchange));
        Ok(None)
    }
}

impl Connection {
    fn establish(self, origin: &Origin, scratch: &mut [u8]) -> io::Result<Connection> {
        let Connection::Connecting(mut socket, mut greeting) = self else { return Ok(self) };
        if let Some(e) = socket.take_error()? {
            return Err(e);
        }
        let is_ready = socket.peer_addr().is_ok()
            && greeting.as_mut().map_or(Ok(true), |greeting| pass_proxy(&mut socket, greeting, scratch))?;
        Ok(match &origin.tls {
            _ if !is_ready => Connection::Connecting(socket, greeting),
            None => Connection::Ready(Wire::plain(socket)),
            Some((trust, name)) => Connection::Ready(Wire::client(socket, trust.clone(), name)?),
        })
    }
}

/// Continues the proxy handshake, and returns whether it is complete.
fn pass_proxy(socket: &mut Watched, greeting: &mut Greeting, scratch: &mut [u8]) -> io::Result<bool> {
    loop {
        // The socket is new, so its buffer takes all of it.
        let output = greeting.output().to_vec();
        (&**socket).write_all(&output)?;
        greeting.wrote(output.len());
        match (&**socket).read(scratch) {
            Ok(0) => return Err(greeting.closed()),
            Ok(n) if greeting.read(&scratch[..n])? => return Ok(true),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return socket.want(true, false).map(|()| false),
            Err(e) => return Err(e),
        }
    }
}

impl Exchange {
    /// Reads before it writes: reading completes the TLS handshake, and a server may refuse a request before its end.
    fn advance(&mut self, wire: &mut Wire, scratch: &mut [u8]) -> Result<Option<Vec<u8>>, Failure> {
        loop {
            let body = match wire.read(scratch) {
                Ok(0) => Some(self.response.end()?),
                Ok(n) => self.response.feed(&scratch[..n])?,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) => return Err(e.into()),
            };
            if body.is_some() {
                return Ok(body);
            }
        }
        let is_full = wire.send(&mut self.unsent)?;
        wire.socket.want(true, is_full)?;
        Ok(None)
    }
}

impl From<io::Error> for Failure {
    fn from(e: io::Error) -> Failure {
        // The advice names the scheme of a WebSocket seed.
        Failure::Transient(cause(&e).replace("ws://", "http://"))
    }
}
