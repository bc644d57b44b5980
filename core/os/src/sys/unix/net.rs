//! Sockets: descriptors, flags, options and error numbers.

use std::io;
use std::mem::{self, MaybeUninit};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, FromRawFd};
pub use std::os::fd::{
    AsRawFd as AsRawDescriptor, BorrowedFd as BorrowedDescriptor, OwnedFd as OwnedDescriptor, RawFd as RawDescriptor,
};
use std::time::Duration;

use libc::c_int;
pub use libc::{SO_ACCEPTCONN, SO_RCVBUF, SOL_SOCKET};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::sys::kernel;
pub use crate::sys::kernel::{BUFFER_SCALE, LASTING_SOURCE, NO_SIGPIPE, share_multicast_port, suppress_sigpipe};

/// A descriptor as C passes it. Negative numbers are none.
pub type CDescriptor = c_int;

pub const BAD_DESCRIPTOR: i32 = libc::EBADF;
pub const NOT_A_SOCKET: i32 = libc::ENOTSOCK;
pub const CONNECTING: i32 = libc::EINPROGRESS;
pub const PORT_UNREACHABLE: i32 = libc::ECONNREFUSED;
#[allow(dead_code, reason = "only the portable path uses it")]
pub const TIME_EXCEEDED: i32 = libc::EHOSTUNREACH;
/// Whether a socket can be bound to a multicast address.
pub const BINDS_TO_GROUPS: bool = true;

pub fn raw(socket: &impl AsRawFd) -> RawDescriptor {
    socket.as_raw_fd()
}

pub fn borrow(socket: &impl AsFd) -> BorrowedDescriptor<'_> {
    socket.as_fd()
}

/// # Safety
/// The descriptor is open, and has no other owner.
pub unsafe fn own(descriptor: RawDescriptor) -> OwnedDescriptor {
    // SAFETY: as promised.
    unsafe { OwnedDescriptor::from_raw_fd(descriptor) }
}

pub fn to_c(descriptor: RawDescriptor) -> CDescriptor {
    descriptor
}

/// The negative number is the error.
pub fn from_c(descriptor: CDescriptor) -> Result<RawDescriptor, c_int> {
    if descriptor < 0 { Err(descriptor) } else { Ok(descriptor) }
}

pub fn pair() -> io::Result<(Socket, Socket)> {
    crate::sys::guard::fill_standard();
    Socket::pair(Domain::UNIX, Type::STREAM, None)
}

/// Connections of an earlier run that are still in TIME_WAIT must not block the port.
pub fn claim_tcp_port(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// A refused connection fails at once.
pub fn hasten_refusal(_socket: &Socket, _to: SocketAddr) {}

/// A UDP port is exclusive by default.
pub fn claim_udp_port(_socket: &Socket) {}

/// `MSG_DONTWAIT` works on every socket.
pub fn enable_dont_wait(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

pub fn is_known_to_block(socket: &Socket) -> io::Result<bool> {
    Ok(!socket.nonblocking()?)
}

/// Sends a datagram without waiting.
#[inline]
pub fn send_to(socket: &Socket, bytes: &[u8], to: &SockAddr) -> io::Result<usize> {
    socket.send_to_with_flags(bytes, to, libc::MSG_DONTWAIT)
}

/// Receives a datagram without waiting, and truncates it to `buf`.
#[allow(dead_code, reason = "only the portable path uses it")]
pub fn receive_from(socket: &Socket, buf: &mut [u8]) -> (io::Result<usize>, Option<SocketAddr>) {
    // SAFETY: the call writes only initialised bytes.
    let buf = unsafe { &mut *(buf as *mut [u8] as *mut [MaybeUninit<u8>]) };
    match socket.recv_from_with_flags(buf, libc::MSG_DONTWAIT) {
        Ok((len, from)) => (Ok(len), from.as_socket()),
        Err(e) => (Err(e), None),
    }
}

/// Returns whether a read would not block. It waits for whole milliseconds, and a signal handler interrupts it.
pub fn wait_readable(source: &impl AsRawFd, timeout: Duration) -> io::Result<bool> {
    let mut entry = libc::pollfd { fd: source.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: one valid entry.
    match unsafe { libc::poll(&mut entry, 1, timeout.as_millis().try_into().unwrap_or(c_int::MAX)) } {
        -1 => Err(io::Error::last_os_error()),
        ready => Ok(ready > 0),
    }
}

/// Sets an option. If the kernel refuses it, the socket works without it.
pub fn set_option(socket: &impl AsRawFd, level: c_int, option: c_int, value: c_int) {
    let len = mem::size_of_val(&value) as libc::socklen_t;
    // SAFETY: the option is an int, and `value` is one.
    unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast(), len) };
}

pub fn get_option(socket: &impl AsRawFd, level: c_int, option: c_int) -> Option<c_int> {
    let mut value: c_int = 0;
    let mut len = mem::size_of_val(&value) as libc::socklen_t;
    // SAFETY: the option is an int, and `value` has room for one.
    let got = unsafe { libc::getsockopt(socket.as_raw_fd(), level, option, (&raw mut value).cast(), &raw mut len) };
    (got == 0).then_some(value)
}

/// Whether the error belongs to a single connection. accept(2) returns the network errors of the connection that it was
/// about to return, and those that a firewall caused. The next connection may work.
pub fn is_passing(e: &io::Error) -> bool {
    if e.raw_os_error().is_some_and(|error| kernel::CONNECTION_ERRORS.contains(&error)) {
        return true;
    }
    matches!(
        e.raw_os_error(),
        Some(
            libc::ECONNREFUSED
                | libc::ECONNABORTED
                | libc::ECONNRESET
                | libc::ETIMEDOUT
                | libc::EHOSTUNREACH
                | libc::ENETUNREACH
                | libc::EHOSTDOWN
                | libc::ENETDOWN
                | libc::EPROTO
                | libc::ENOPROTOOPT
                | libc::EOPNOTSUPP
                | libc::EMSGSIZE
                | libc::EACCES
                | libc::EPERM
                | libc::EINTR
        )
    )
}

/// Whether the process or the system has no free descriptors or no memory.
pub fn is_shortage(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}
