//! Non-blocking TCP sockets: listening, accepting and connecting.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Protocol, Socket, Type};

use crate::fork::Listed;
use crate::socket::{self, is_passing, is_shortage};
use crate::udp::local;

pub fn listen(addr: SocketAddr) -> io::Result<Listed<Socket>> {
    crate::descriptors::fill_standard();
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket::claim_tcp_port(&socket)?;
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&addr.into())?;
    adopt(socket)
}

/// `socket` is bound. If it listens already, its backlog does not change, except on macOS.
pub fn adopt(socket: Socket) -> io::Result<Listed<Socket>> {
    socket.set_nonblocking(true)?;
    local(&socket)?;
    if !socket::is_known_to_listen(&socket) {
        socket.listen(128)?;
    }
    Ok(Listed::new(socket))
}

/// What happened to a connection that could not be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unaccepted {
    /// It ended before it was accepted, and the next one may work. accept(2) reports its error.
    Ended,
    /// It waits until there is a free descriptor, or memory.
    Waits,
    Failed,
}

pub fn unaccepted(e: &io::Error) -> Unaccepted {
    match e {
        _ if is_passing(e) => Unaccepted::Ended,
        _ if is_shortage(e) => Unaccepted::Waits,
        _ => Unaccepted::Failed,
    }
}

/// Begins to connect. Returns an error if the system refuses at once.
pub fn begin_to_connect(to: SocketAddr) -> io::Result<Socket> {
    crate::descriptors::fill_standard();
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, Some(Protocol::TCP))?;
    socket::prepare(&socket)?;
    socket::hasten_refusal(&socket, to);
    match socket.connect(&to.into()) {
        Ok(()) => {}
        Err(e) if e.raw_os_error() == Some(socket::CONNECTING) => {}
        Err(e) => return Err(e),
    }
    Ok(socket)
}
