//! Winsock: descriptors, flags, options and error numbers.

use std::ffi::c_int;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
pub use std::os::windows::io::{
    AsRawSocket as AsRawDescriptor, BorrowedSocket as BorrowedDescriptor, OwnedSocket as OwnedDescriptor,
    RawSocket as RawDescriptor,
};
use std::os::windows::io::{AsSocket, FromRawSocket};
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket};
use windows_sys::Win32::Networking::WinSock as ws;
pub use windows_sys::Win32::Networking::WinSock::{SO_ACCEPTCONN, SO_RCVBUF, SOL_SOCKET};

use super::win32::millis;
use crate::lock::Mutex;

/// A `SOCKET` as C passes it. Negative numbers are none.
pub type CDescriptor = isize;

pub const NO_SIGPIPE: c_int = 0;
pub const BUFFER_SCALE: usize = 1;
pub const LASTING_SOURCE: Option<(c_int, c_int, c_int)> = None;
pub const BAD_DESCRIPTOR: i32 = ws::WSAENOTSOCK;
pub const NOT_A_SOCKET: i32 = ws::WSAENOTSOCK;
pub const CONNECTING: i32 = ws::WSAEWOULDBLOCK;
pub const PORT_UNREACHABLE: i32 = ws::WSAECONNRESET;
pub const TIME_EXCEEDED: i32 = ws::WSAENETRESET;
/// A socket that is bound to all addresses receives the groups that it has joined.
pub const BINDS_TO_GROUPS: bool = false;

/// How many foreign connections [`pair`] discards before it fails. Not derived.
const INTRUDERS_MAX: usize = 16;

pub fn raw(socket: &impl AsRawDescriptor) -> RawDescriptor {
    socket.as_raw_socket()
}

pub fn borrow(socket: &impl AsSocket) -> BorrowedDescriptor<'_> {
    socket.as_socket()
}

/// # Safety
/// The socket is open, and has no other owner.
pub unsafe fn own(descriptor: RawDescriptor) -> OwnedDescriptor {
    // SAFETY: as promised.
    unsafe { OwnedDescriptor::from_raw_socket(descriptor) }
}

pub fn to_c(descriptor: RawDescriptor) -> CDescriptor {
    descriptor as CDescriptor
}

/// Only 32 bits of a handle are significant. The others are ignored, so a binding may declare an `int` on every
/// platform.
pub fn from_c(descriptor: CDescriptor) -> Result<RawDescriptor, c_int> {
    (descriptor as c_int).try_into().map_err(|_| descriptor as c_int)
}

/// Winsock has no socketpair(2), so this connects over loopback.
pub fn pair() -> io::Result<(Socket, Socket)> {
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).or_else(|_| TcpListener::bind((Ipv6Addr::LOCALHOST, 0)))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    for _ in 0..INTRUDERS_MAX {
        let (far, peer) = listener.accept()?;
        if peer == near.local_addr()? {
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            return Ok((near.into(), far.into()));
        }
    }
    Err(io::Error::other("another program keeps connecting to a private loopback port"))
}

/// The default is right. `SO_REUSEADDR` would let others take the port, and with `SO_EXCLUSIVEADDRUSE` the connections
/// of an earlier run would block it.
pub fn claim_tcp_port(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

/// Call it before `connect`. Windows answers a reset by resending the SYN, so a refusal takes about 2 s. The same count
/// limits the retransmissions of a lost SYN, so one remains for other machines; the caller dials again if both are
/// lost.
pub fn hasten_refusal(socket: &Socket, to: SocketAddr) {
    let limit = |retransmissions: u8| {
        // TCP_INITIAL_RTO_UNSPECIFIED_RTT keeps the administrator's setting.
        let parameters = ws::TCP_INITIAL_RTO_PARAMETERS { Rtt: u16::MAX, MaxSynRetransmissions: retransmissions };
        let (input, len, null) =
            ((&raw const parameters).cast(), size_of_val(&parameters) as u32, std::ptr::null_mut());
        // SAFETY: the input has that length, and the call is synchronous and has no output.
        unsafe {
            ws::WSAIoctl(handle(socket), ws::SIO_TCP_INITIAL_RTO, input, len, null, 0, &mut 0, null.cast(), None) == 0
        }
    };
    // Older systems refuse the first value. If they refuse both, only the delay remains.
    if !(to.ip().to_canonical().is_loopback() && limit(ws::TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS as u8)) {
        limit(1);
    }
}

/// Otherwise a socket with a more specific address could bind the same port, and take its datagrams.
pub fn claim_udp_port(socket: &Socket) {
    set_option(socket, SOL_SOCKET, ws::SO_EXCLUSIVEADDRUSE, 1);
}

pub fn share_multicast_port(socket: &Socket, _domain: Domain) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// Winsock has no `MSG_DONTWAIT`.
pub fn enable_dont_wait(socket: &Socket) -> io::Result<()> {
    socket.set_nonblocking(true)
}

/// Winsock cannot report a socket's mode.
pub fn is_known_to_block(_socket: &Socket) -> io::Result<bool> {
    Ok(false)
}

/// There is no such signal.
pub fn suppress_sigpipe(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

/// Sends on one socket take turns, because Wine fails one of two concurrent ones with `WSAEWOULDBLOCK`.
pub fn send_to(socket: &Socket, bytes: &[u8], to: &SockAddr) -> io::Result<usize> {
    // An odd number, because handles are multiples of 4.
    static TURNS: [Mutex<()>; 61] = [const { Mutex::new(()) }; 61];
    let _turn = TURNS[handle(socket) % TURNS.len()].lock();
    socket.send_to(bytes, to)
}

/// Receives a datagram, and truncates it to `buf`. With an ICMP error, any address is the destination that caused it.
pub fn receive_from(socket: &Socket, buf: &mut [u8]) -> (io::Result<usize>, Option<SocketAddr>) {
    // SAFETY: both buffers have the given lengths. The address starts as zeros, which are valid and have no family.
    let called = unsafe {
        SockAddr::try_init(|from, from_len| {
            let len = ws::recvfrom(handle(socket), buf.as_mut_ptr(), buf.len() as c_int, 0, from.cast(), from_len);
            Ok(usize::try_from(len).map_err(|_| io::Error::last_os_error()))
        })
    };
    match called.expect("the closure returns Ok") {
        (Err(e), from) if e.raw_os_error() == Some(ws::WSAEMSGSIZE) => (Ok(buf.len()), from.as_socket()),
        (received, from) => (received, from.as_socket()),
    }
}

/// Returns whether a read would not block.
pub fn wait_readable(socket: &impl AsRawDescriptor, timeout: Duration) -> io::Result<bool> {
    let mut entry = ws::WSAPOLLFD { fd: handle(socket), events: ws::POLLRDNORM, revents: 0 };
    // SAFETY: one valid entry.
    match unsafe { ws::WSAPoll(&mut entry, 1, millis(timeout) as c_int) } {
        ws::SOCKET_ERROR => Err(io::Error::last_os_error()),
        ready => Ok(ready > 0),
    }
}

/// Sets an option. If the system refuses it, the socket works without it.
pub fn set_option(socket: &impl AsRawDescriptor, level: c_int, option: c_int, value: c_int) {
    // SAFETY: the option is an int, and `value` is one.
    unsafe { ws::setsockopt(handle(socket), level, option, (&raw const value).cast(), size_of::<c_int>() as c_int) };
}

pub fn get_option(socket: &impl AsRawDescriptor, level: c_int, option: c_int) -> Option<c_int> {
    let (mut value, mut len): (c_int, _) = (0, size_of::<c_int>() as c_int);
    // SAFETY: `value` has `len` bytes.
    let rc = unsafe { ws::getsockopt(handle(socket), level, option, (&raw mut value).cast(), &mut len) };
    (rc == 0).then_some(value)
}

/// Whether an error of `accept` belongs to a single connection.
pub fn is_passing(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(ws::WSAECONNRESET | ws::WSAECONNABORTED | ws::WSAEINTR))
}

/// Whether the process or the system has no free sockets or no memory.
pub fn is_shortage(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(ws::WSAEMFILE | ws::WSAENOBUFS | ws::WSA_NOT_ENOUGH_MEMORY))
}

fn handle(socket: &impl AsRawDescriptor) -> ws::SOCKET {
    socket.as_raw_socket() as ws::SOCKET
}
