//! Chooses how to connect to a peer: directly, through a proxy, or with the application's dialer. See
//! [`net::dial`](crate::net::dial).

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use socket2::{SockRef, Socket, Type};

use super::{Node, Shared};
use crate::delivery::finders::DialFn;
use crate::net::dial::{Attempt, Dialing, Made};
use crate::net::proxy::Greeting;
use crate::net::tcp::begin_to_connect;
use crate::net::threads::Command;
use crate::types::NodeState;
use bruit_os::address::Target;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_os::udp::unmapped;
use bruit_proto::config::proxy::{Proxy, place};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::link::{is_stand_in, stand_in};
use bruit_proto::time::{Duration, Instant};

/// The pause between two warnings about connections, and the pause before the same warning is repeated. Chosen by feel.
const WARN_AGAIN: Duration = Duration::from_secs(60);
const REPEAT: Duration = Duration::from_secs(60 * 60);

/// How many names have a stand-in address at a time. Beyond that the oldest one loses it, and gets another one when it is
/// used again. Chosen: far more than the seeds of a node.
const NAMES_MAX: usize = 1024;

impl Node {
    /// Sets a custom dialer for connections to other members. `None` restores TCP.
    ///
    /// `f` receives an address, such as `10.0.0.7:7000`, and returns a connected stream socket, which the node takes
    /// over: a Unix socket, vsock, a tunnel, or one end of a socket pair. Traffic on it is sealed as usual. Datagrams
    /// still use UDP, unless `transport = tcp`.
    ///
    /// - `f` runs on dedicated threads, at most 16 at a time, and may block. The node closes a connection that arrives
    ///   after `link_timeout`. [`Node::stop`] waits for calls in progress.
    /// - Return `ConnectionRefused` if no member is listening there. Errors that a dead member would not cause are
    ///   reported as warnings.
    ///
    /// Returns `E_STATE` if the node has stopped.
    pub fn on_dial(&self, f: Option<DialFn>) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if matches!(shared.state(), NodeState::Stopped | NodeState::Failed) {
            return Err(shared.why_not());
        }
        let old = shared.callbacks.finders.set_dialer(f.map(Arc::new));
        // Dropping it runs code of the application.
        let _ = shared.callbacks.beside(|| drop(old));
        Ok(())
    }

    /// Hands the node a connection that you accepted from a member or a joining node, such as one made by
    /// [`Node::on_dial`]. Do not read from it first.
    ///
    /// Returns `E_INVALID` if it is not a connected stream socket, and `E_STATE` if the node is not running. Either
    /// error closes the connection.
    pub fn accept(&self, connection: impl Into<OwnedFd>) -> Result<()> {
        let (shared, connection) = (self.shared(), connection.into());
        shared.check()?;
        check_connection(connection.as_fd()).map_err(|e| Error::new(Code::Invalid, e.to_string()))?;
        if shared.peek(|_| ()).is_none() {
            return Err(shared.why_not());
        }
        shared.accepted(connection.into(), None);
        Ok(())
    }
}

/// Checks that `fd` is a connected stream socket.
pub fn check_connection(fd: BorrowedFd<'_>) -> io::Result<()> {
    let socket = SockRef::from(&fd);
    let what = match socket.r#type() {
        Err(e) if e.raw_os_error() == Some(libc::ENOTSOCK) => "is not a socket".into(),
        Err(e) => format!("cannot be used: {e}"),
        Ok(kind) if kind != Type::STREAM => "is a socket of another type".into(),
        Ok(_) => match socket.peer_addr() {
            Ok(_) => return Ok(()),
            Err(_) => "is a socket that is not connected".into(),
        },
    };
    let number = std::os::fd::AsRawFd::as_raw_fd(&fd);
    let text = format!("descriptor {number} {what}: expected a connected stream socket");
    Err(io::Error::new(io::ErrorKind::InvalidInput, text))
}

/// What a node knows about connections that other threads make.
#[derive(Default)]
pub(super) struct Dials {
    stand_ins: Mutex<StandIns>,
    /// Counts connections to the proxy.
    turn: AtomicUsize,
    /// The last warning, and when it was given.
    warned: Mutex<Option<(Instant, String)>>,
}

/// The stand-in addresses of a node.
#[derive(Default)]
struct StandIns {
    /// The last number.
    last: u64,
    /// Host and port that an address stands for.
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

    /// Host and port of an address. `None`: only the peer can connect.
    fn place(&self, addr: SocketAddr) -> Option<(String, u16)> {
        if !is_stand_in(addr) {
            return Some((addr.ip().to_string(), addr.port()));
        }
        let named = self.names.iter().find(|(known, ..)| *known == addr);
        named.map(|(_, host, port)| (host.clone(), *port))
    }
}

impl Shared {
    /// The event loop calls this, so it never waits.
    pub(super) fn dial(self: &Arc<Self>, attempt: Attempt) -> io::Result<Dialing> {
        if let Some(url) = self.url_at(attempt.to) {
            return self.dial_url(url, attempt);
        }
        let Some((host, port)) = self.dials.stand_ins.lock().place(attempt.to) else {
            return Err(io::Error::new(io::ErrorKind::HostUnreachable, "only the peer can connect to this node"));
        };
        let Some(f) = self.callbacks.finders.dialer() else {
            let Some(proxy) = self.proxy() else { return Ok(Dialing::Directly) };
            self.dial_through(proxy, &host, port, attempt);
            return Ok(Dialing::Elsewhere);
        };
        let node = self.clone();
        self.callbacks.finders.dials.run(move || {
            if attempt.is_over() {
                return;
            }
            let to = place(&host, port);
            let connected = match node.callbacks.beside(move || f(&to)) {
                Ok(connected) => connected.and_then(|fd| check_connection(fd.as_fd()).map(|()| Socket::from(fd))),
                Err(panic) => Err(io::Error::other(format!("the on_dial callback panicked: {panic}"))),
            };
            node.dialed(attempt, connected);
        })?;
        Ok(Dialing::Elsewhere)
    }

    /// A thread has made the connection for an attempt, or could not. An error of the kind `ConnectionRefused` means that
    /// nobody listens at the member's address.
    pub(super) fn dialed(self: &Arc<Self>, attempt: Attempt, made: io::Result<impl Into<Made>>) {
        let made = made.map(Into::into);
        self.with_threads(|threads| _ = threads.command(Command::Dialed { node: self.clone(), attempt, made }));
    }

    pub(super) fn proxy(&self) -> Option<Proxy> {
        let config = self.config.lock().clone();
        // An empty text is none.
        Proxy::parse(&config.proxy)
    }

    /// Begins to connect to the proxy. The event loop does the rest.
    fn dial_through(self: &Arc<Self>, proxy: Proxy, host: &str, port: u16, attempt: Attempt) {
        let proxy = Arc::new(proxy);
        let (node, greeting) = (self.clone(), Greeting::new(proxy.clone(), host, port));
        let begin = move |found: io::Result<Vec<SocketAddr>>| {
            // A name may have addresses at which no proxy listens. Each attempt uses another one.
            let turn = node.dials.turn.fetch_add(1, Relaxed);
            let none = || io::Error::other("its name has no address");
            let at = found.and_then(|addrs| addrs.get(turn % addrs.len().max(1)).copied().ok_or_else(none));
            let made = match at.and_then(begin_to_connect) {
                Ok(socket) => Ok(Made { socket, greeting: Some(Box::new(greeting)) }),
                Err(e) => Err(greeting.unreachable(&e)),
            };
            node.dialed(attempt, made);
        };
        match Target::parse(&proxy.place(), proxy.port) {
            Ok(Target::Literal(addr)) => begin(Ok(vec![addr])),
            _ => self.look_up(proxy.host.clone(), proxy.port, Box::new(begin)),
        }
    }

    /// With a proxy, that resolves the names of other members. Returns the stand-in address of such a name.
    pub(super) fn found_by_proxy(&self, host: &str, port: u16) -> Option<SocketAddr> {
        // Before the start only names of this machine are looked up.
        self.started.get()?;
        self.proxy().filter(|proxy| proxy.host != host)?;
        Some(self.dials.stand_ins.lock().of(host, port))
    }

    /// Another thread could not connect, or took too long. Warns if the cause is not that the member is away.
    pub(super) fn dial_failed(self: &Arc<Self>, to: SocketAddr, why: &io::Error) {
        use io::ErrorKind::*;
        let is_away = matches!(
            why.kind(),
            ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable | NotFound | TimedOut
        );
        if is_away {
            return;
        }
        let (now, cause) = (clock::mono(), why.to_string());
        let mut warned = self.dials.warned.lock();
        let pause = |last: &str| if last == cause { REPEAT } else { WARN_AGAIN };
        if warned.as_ref().is_some_and(|(at, last)| now.since(*at) < pause(last)) {
            return;
        }
        *warned = Some((now, cause.clone()));
        drop(warned);
        let place_of = |to| self.dials.stand_ins.lock().place(to).map(|(host, port)| place(&host, port));
        let to = self.url_at(to).or_else(|| place_of(to)).unwrap_or_else(|| to.to_string());
        self.warn(format!("cannot connect to {to}: {cause}"));
    }

    /// A thread has accepted a connection. `from`: the peer's address, if the socket does not know it.
    pub(super) fn accepted(self: &Arc<Self>, socket: Socket, from: Option<SocketAddr>) {
        let peer = || socket.peer_addr().ok()?.as_socket().map(unmapped);
        let from = from.or_else(peer).unwrap_or_else(|| self.dials.stand_ins.lock().next());
        self.with_threads(|threads| _ = threads.command(Command::Accepted { node: self.clone(), socket, from }));
    }
}
