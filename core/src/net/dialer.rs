//! Chooses how to connect to a peer: directly, through a proxy, over a WebSocket, or with the application's dialer.
//! [`dial`](super::dial) describes the exchange with the driver.

#[cfg(feature = "websocket")]
mod environment;
mod urls;
#[cfg(feature = "websocket")]
mod websockets;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use socket2::{SockRef, Socket, Type};

use self::urls::{Url, Urls};
use super::dial::{Attempt, Dialing, Made};
use super::threads::Command;
use crate::context::Context;
use bruit_http::proxy::Greeting;
use bruit_os::address::Target;
use bruit_os::clock;
use bruit_os::descriptors::{self, BorrowedDescriptor};
use bruit_os::lock::Mutex;
use bruit_os::socket::NOT_A_SOCKET;
use bruit_os::tcp::begin_to_connect;
use bruit_os::udp::unmapped;
use bruit_proto::config::proxy::{Proxy, place};
use bruit_proto::config::{Config, redact};
use bruit_proto::error::Result;
use bruit_proto::link::{is_stand_in, stand_in};
use bruit_proto::time::{Duration, Instant};

/// The minimum time between two warnings about connections, and between two identical ones. Not derived.
const WARN_AGAIN: Duration = Duration::from_secs(60);
const REPEAT: Duration = Duration::from_secs(60 * 60);

/// The maximum number of host names with a stand-in address. The oldest loses its address, and gets a new one on its
/// next use. Far more than a node has seeds.
const NAMES_MAX: usize = 1024;

/// What the dialer and its threads need of a node.
pub(crate) trait DialHost: Context {
    fn dialer(&self) -> &Dialer;

    fn websockets(&self) -> Option<&dyn UrlTransport<Self>>;

    /// Sends a command to the driver, or drops it if the node is not running.
    fn command(&self, command: Command<Self>);
}

/// Links through HTTP. This service is optional.
pub(crate) trait UrlTransport<N>: Send + Sync {
    /// Binds the WebSocket port, if one is configured. The result begins to accept connections.
    fn bind(&self, node: &Arc<N>, config: &Config) -> Result<Option<Box<dyn FnOnce()>>>;

    /// The event loop calls this, so it never blocks.
    fn dial(&self, node: &Arc<N>, url: Url, attempt: Attempt) -> io::Result<Dialing>;

    /// Links that the event loop has closed still send their last bytes.
    fn close(&self);

    /// Waits for the transport's thread. Returns false if the deadline passes first.
    fn join(&self, deadline: Option<std::time::Instant>) -> bool;
}

#[derive(Default)]
pub(crate) struct Dialer {
    pub urls: Urls,
    stand_ins: Mutex<StandIns>,
    /// The number of connections to the proxy so far.
    turn: AtomicUsize,
    /// The time and cause of the last warning.
    warned: Mutex<Option<(Instant, String)>>,
}

impl Dialer {
    /// Starts an attempt. The event loop calls this, so it never blocks.
    pub fn dial(&self, node: &Arc<impl DialHost>, attempt: Attempt) -> io::Result<Dialing> {
        if let Some(url) = self.urls.url_at(attempt.to) {
            return node.websockets().ok_or(io::ErrorKind::Unsupported)?.dial(node, url, attempt);
        }
        let Some((host, port)) = self.stand_ins.lock().place(attempt.to) else {
            return Err(io::Error::new(io::ErrorKind::HostUnreachable, "only the peer can connect to this node"));
        };
        let Some(f) = node.callbacks().finders.dialer() else {
            let Some(proxy) = proxy(&**node) else { return Ok(Dialing::Directly) };
            Self::dial_through(node, proxy, &host, port, attempt);
            return Ok(Dialing::Elsewhere);
        };
        let own = node.clone();
        node.callbacks().finders.dials.run(move || {
            if attempt.is_over() {
                return;
            }
            let to = place(&host, port);
            let connected = match own.callbacks().beside(move || f(&to)) {
                Ok(connected) => {
                    connected.and_then(|fd| check_connection(descriptors::borrow(&fd)).map(|()| Socket::from(fd)))
                }
                Err(panic) => Err(io::Error::other(format!("the on_dial callback panicked: {panic}"))),
            };
            dialed(&own, attempt, connected);
        })?;
        Ok(Dialing::Elsewhere)
    }

    /// Starts connecting to the proxy. The event loop does the rest.
    fn dial_through(node: &Arc<impl DialHost>, proxy: Proxy, host: &str, port: u16, attempt: Attempt) {
        let proxy = Arc::new(proxy);
        let (own, greeting) = (node.clone(), Greeting::new(proxy.clone(), host, port));
        let begin = move |found: io::Result<Vec<SocketAddr>>| {
            // A name may have addresses at which no proxy listens. Each attempt uses another one.
            let turn = own.dialer().turn.fetch_add(1, Relaxed);
            let none = || io::Error::other("its name has no address");
            let at = found.and_then(|addrs| addrs.get(turn % addrs.len().max(1)).copied().ok_or_else(none));
            let made = match at.and_then(begin_to_connect) {
                Ok(socket) => Ok(Made { socket, greeting: Some(Box::new(greeting)) }),
                Err(e) => Err(greeting.unreachable(&e)),
            };
            dialed(&own, attempt, made);
        };
        match Target::parse(&proxy.place(), proxy.port) {
            Ok(Target::Literal(addr)) => begin(Ok(vec![addr])),
            _ => node.look_up(proxy.host.clone(), proxy.port, Box::new(begin)),
        }
    }

    /// Returns a stand-in address for a host name if a proxy will resolve it.
    pub fn proxied_address(&self, node: &impl Context, host: &str, port: u16) -> Option<SocketAddr> {
        proxy(node).filter(|proxy| proxy.host != host)?;
        Some(self.stand_ins.lock().of(host, port))
    }

    /// Warns of a failed attempt, unless a dead member explains the failure.
    pub fn on_failure(&self, node: &Arc<impl Context>, to: SocketAddr, why: &io::Error) {
        use io::ErrorKind::*;
        let is_away = matches!(
            why.kind(),
            ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable | NotFound | TimedOut
        );
        if is_away {
            return;
        }
        let (now, cause) = (clock::mono(), why.to_string());
        let mut warned = self.warned.lock();
        let pause = |last: &str| if last == cause { REPEAT } else { WARN_AGAIN };
        if warned.as_ref().is_some_and(|(at, last)| now.since(*at) < pause(last)) {
            return;
        }
        *warned = Some((now, cause.clone()));
        drop(warned);
        let place_of = |to| self.stand_ins.lock().place(to).map(|(host, port)| place(&host, port));
        let to = self
            .urls
            .url_at(to)
            .map(|url| redact(&url.text))
            .or_else(|| place_of(to))
            .unwrap_or_else(|| to.to_string());
        node.warn(format!("cannot connect to {to}: {cause}"));
    }

    /// The cause of the last warning about a connection.
    pub fn last_failure(&self) -> Option<String> {
        self.warned.lock().as_ref().map(|(_, cause)| cause.clone())
    }

    /// Passes an accepted connection to the driver.
    pub fn accepted(&self, node: &Arc<impl DialHost>, socket: Socket) {
        let peer = socket.peer_addr().ok().and_then(|peer| peer.as_socket()).map(unmapped);
        let from = peer.unwrap_or_else(|| self.stand_ins.lock().next());
        node.command(Command::Accepted { node: node.clone(), socket, from });
    }
}

/// Reports the result of an attempt to the driver. `ConnectionRefused` means that nothing listens at the member's
/// address.
fn dialed(node: &Arc<impl DialHost>, attempt: Attempt, made: io::Result<impl Into<Made>>) {
    node.command(Command::Dialed { node: node.clone(), attempt, made: made.map(Into::into) });
}

fn proxy(node: &impl Context) -> Option<Proxy> {
    Proxy::parse(&node.config().proxy)
}

/// Checks that `fd` is a connected stream socket.
pub fn check_connection(fd: BorrowedDescriptor<'_>) -> io::Result<()> {
    let socket = SockRef::from(&fd);
    let what = match socket.r#type() {
        Err(e) if e.raw_os_error() == Some(NOT_A_SOCKET) => "is not a socket".into(),
        Err(e) => format!("cannot be used: {e}"),
        Ok(kind) if kind != Type::STREAM => "is a socket of another type".into(),
        Ok(_) => match socket.peer_addr() {
            Ok(_) => return Ok(()),
            Err(_) => "is a socket that is not connected".into(),
        },
    };
    let number = descriptors::raw(&fd);
    let text = format!("descriptor {number} {what}: expected a connected stream socket");
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// The stand-in addresses of a node.
#[derive(Default)]
struct StandIns {
    /// The last number.
    last: u64,
    /// Each address with the host and port that it stands for.
    names: VecDeque<(SocketAddr, String, u16)>,
}

impl StandIns {
    fn next(&mut self) -> SocketAddr {
        self.last += 1;
        stand_in(self.last)
    }

    fn of(&mut self, host: &str, port: u16) -> SocketAddr {
        if let Some((addr, ..)) = self.names.iter().find(|(_, name, at)| (&**name, *at) == (host, port)) {
            return *addr;
        }
        if self.names.len() == NAMES_MAX {
            self.names.pop_front();
        }
        let addr = self.next();
        self.names.push_back((addr, host.into(), port));
        addr
    }

    /// Returns the host and port to connect to, or `None` if only the peer can connect.
    fn place(&self, addr: SocketAddr) -> Option<(String, u16)> {
        if !is_stand_in(addr) {
            return Some((addr.ip().to_string(), addr.port()));
        }
        let named = self.names.iter().find(|(known, ..)| *known == addr);
        named.map(|(_, host, port)| (host.clone(), *port))
    }
}
