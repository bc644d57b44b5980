//! Stream and multicast sockets, where platforms differ.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use socket2::Domain;
pub use socket2::{Socket, Type};

use crate::sys::net;
pub use crate::sys::net::{
    BINDS_TO_GROUPS, CONNECTING, NO_SIGPIPE, NOT_A_SOCKET, claim_tcp_port, hasten_refusal, is_known_to_block,
    is_passing, is_shortage, share_multicast_port,
};

/// Two connected, non-blocking stream sockets.
pub fn pair() -> io::Result<(Socket, Socket)> {
    let (one, other) = net::pair()?;
    one.set_nonblocking(true)?;
    other.set_nonblocking(true)?;
    Ok((one, other))
}

/// Like [`TcpStream::connect_timeout`], with [`hasten_refusal`].
pub fn connect(to: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    crate::descriptors::fill_standard();
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    hasten_refusal(&socket, to);
    socket.connect_timeout(&to.into(), timeout)?;
    Ok(socket.into())
}

/// Prepares a connection of any origin for the event loop. Sends with [`NO_SIGPIPE`] then neither wait nor raise a
/// signal.
pub fn prepare(socket: &Socket) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    // It may be no TCP socket.
    let _ = socket.set_tcp_nodelay(true);
    net::suppress_sigpipe(socket)
}

/// False on macOS, which does not tell.
pub fn is_known_to_listen(socket: &Socket) -> bool {
    net::get_option(socket, net::SOL_SOCKET, net::SO_ACCEPTCONN).is_some_and(|listens| listens != 0)
}
