//! The part of `kernel` that macOS and FreeBSD share. `linux/kernel.rs` documents the items; `unix` works without those
//! that are empty here.

use std::ffi::CStr;
use std::io;
use std::os::fd::RawFd;
use std::os::unix::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use libc::{c_int, pid_t};
pub use libc::{fstat, stat};
use socket2::{Domain, Socket};

pub const BUFFER_SCALE: usize = 1;
pub const LASTING_SOURCE: Option<(c_int, c_int, c_int)> = Some((libc::IPPROTO_IPV6, IPV6_PREFER_TEMPADDR, 0));
pub const CONNECTION_ERRORS: &[i32] = &[];
pub const TRIM_HEAP: Option<fn()> = None;

/// From <netinet6/in6.h>; the crate libc lacks it.
const IPV6_PREFER_TEMPADDR: c_int = 63;

pub fn share_multicast_port(socket: &Socket, _domain: Domain) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)
}

pub fn unix_address(path: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(path)
}

pub fn reserve_descriptors() {}

pub fn is_main_thread() -> bool {
    // SAFETY: no arguments, and it cannot fail.
    unsafe { libc::pthread_main_np() == 1 }
}

pub fn stack_overhead() -> usize {
    0
}

pub fn event_number(_fd: RawFd) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Internet sockets all have inode 0. The kernel keeps a linger time even while lingering is off, so that serves as a
/// tag. Duplicates and accepted sockets keep the tag of their origin.
pub fn tag_socket(fd: RawFd) {
    static TAGGED: AtomicU32 = AtomicU32::new(0);
    if linger(fd).is_some_and(|linger| linger.l_onoff == 0 && linger.l_linger == 0) {
        // The kernel stores it as a short.
        let tag = libc::linger { l_onoff: 0, l_linger: (0x4000 | TAGGED.fetch_add(1, Relaxed) & 0x3fff) as c_int };
        // SAFETY: the value has that size, and outlives the call.
        unsafe {
            libc::setsockopt(
                fd,
                libc::SOL_SOCKET,
                libc::SO_LINGER,
                (&raw const tag).cast(),
                size_of_val(&tag) as libc::socklen_t,
            )
        };
    }
}

pub fn socket_tag(fd: RawFd) -> u64 {
    linger(fd).map_or(0, |linger| linger.l_linger.unsigned_abs().into())
}

fn linger(fd: RawFd) -> Option<libc::linger> {
    let (mut linger, mut size) =
        (libc::linger { l_onoff: 0, l_linger: 0 }, size_of::<libc::linger>() as libc::socklen_t);
    // SAFETY: the value has that size, and both outlive the call.
    (unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_LINGER, (&raw mut linger).cast(), &mut size) } == 0)
        .then_some(linger)
}

pub fn wiped_page() -> Option<*mut AtomicU32> {
    None
}

pub fn name_process(_name: &CStr) {}

pub fn become_reaper() {}

pub fn kill_on_hangup(_end: RawFd, _group: pid_t) {}
