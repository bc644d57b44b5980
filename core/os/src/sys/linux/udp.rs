//! Batched UDP with sendmmsg(2) and recvmmsg(2), or one datagram per call where a seccomp filter forbids those.
//!
//! The kernel provides three diagnostics for free. The socket's error queue holds ICMP errors for earlier datagrams,
//! each with its destination. `SO_RXQ_OVFL` counts the datagrams dropped by a full receive buffer. `IP_PKTINFO` gives
//! the local address that a datagram was sent to.

use std::io;
use std::mem::{self, MaybeUninit};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use libc::c_int;
use socket2::{SockAddr, Socket};

use crate::sys::datagram::{BATCH, DATAGRAM_MAX, Failures, Got, NOWHERE, Report, Sent, unmapped};
use bruit_base::outbox::Packet;

/// The buffer for the control messages of one datagram.
const CONTROL: usize = 128;

/// The maximum number of errors read from a socket's queue at once.
const ERRORS_MAX: usize = 64;

/// Calls `set` with the level, name and value of each option that a socket with this address should have.
pub fn options(bound: SocketAddr, mut set: impl FnMut(c_int, c_int, c_int)) {
    let is_v6 = bound.is_ipv6();
    set(libc::SOL_SOCKET, libc::SO_RXQ_OVFL, 1);
    set(libc::SOL_IP, libc::IP_RECVERR, 1);
    if is_v6 {
        set(libc::SOL_IPV6, libc::IPV6_RECVERR, 1);
    }
    match bound.ip().is_unspecified() {
        true if is_v6 => set(libc::SOL_IPV6, libc::IPV6_RECVPKTINFO, 1),
        true => set(libc::SOL_IP, libc::IP_PKTINFO, 1),
        false => {}
    }
}

/// `route` gives a packet's destination, and the local address that it must leave from.
#[inline]
pub fn send_batch(
    socket: &Socket,
    batch: &[&Packet],
    route: impl Fn(&Packet) -> (SocketAddr, Option<IpAddr>),
    retry: impl Fn(&io::Error, &mut Failures) -> bool,
    sent: &mut Sent,
) {
    let mut sources: [MaybeUninit<Source>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
    let mut names: [MaybeUninit<SockAddr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
    let mut parts: [MaybeUninit<libc::iovec>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
    let mut heads: [MaybeUninit<libc::mmsghdr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
    for (i, packet) in batch.iter().enumerate() {
        let (to, from) = route(packet);
        let name = names[i].write(SockAddr::from(to));
        let part =
            parts[i].write(libc::iovec { iov_base: packet.buf.as_ptr().cast_mut().cast(), iov_len: packet.buf.len() });
        // SAFETY: all-zero is a valid mmsghdr (on musl it has padding fields that cannot be named).
        let mut head: libc::mmsghdr = unsafe { mem::zeroed() };
        head.msg_hdr.msg_name = name.as_ptr().cast_mut().cast();
        head.msg_hdr.msg_namelen = name.len();
        head.msg_hdr.msg_iov = part;
        head.msg_hdr.msg_iovlen = 1;
        if let Some(from) = from {
            let source = sources[i].write([0; SOURCE / 8]);
            leave_from(from, to, source, &mut head.msg_hdr);
        }
        heads[i].write(head);
    }
    let (mut at, mut failures) = (0, Failures::default());
    while at < batch.len() {
        // SAFETY: the heads at..len were written above. Names, parts, sources and packets exist during the call,
        // and are only read.
        let result = unsafe { send_many(socket, heads[at..].as_mut_ptr().cast(), batch.len() - at) };
        if let Ok(n) = result {
            let done = &batch[at..at + n];
            sent.datagrams += done.len() as u64;
            sent.bytes += done.iter().map(|p| p.buf.len() as u64).sum::<u64>();
            at += done.len();
            failures = Failures::default();
        } else if result.is_err_and(|e| !retry(&e, &mut failures)) {
            // SAFETY: this head was written above.
            let head = unsafe { heads[at].assume_init_mut() };
            if head.msg_hdr.msg_controllen == 0 {
                sent.failed += 1;
                at += 1;
            }
            // The address that the peer called may not exist any more. Then the packet leaves from another one.
            (head.msg_hdr.msg_control, head.msg_hdr.msg_controllen) = (std::ptr::null_mut(), 0);
            failures = Failures::default();
        }
    }
}

/// # Safety
/// `heads` points to `count` valid messages, and `count` is not 0.
unsafe fn send_many(socket: &Socket, heads: *mut libc::mmsghdr, count: usize) -> io::Result<usize> {
    static IS_FILTERED: AtomicBool = AtomicBool::new(false);
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: as promised.
    let batched = |fd| unsafe { libc::sendmmsg(fd, heads, count as libc::c_uint, flags as _) };
    unless_filtered(&IS_FILTERED, socket, batched).unwrap_or_else(|| {
        // SAFETY: as promised.
        checked(unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const (*heads).msg_hdr, flags) }).map(|_| 1)
    })
}

/// # Safety
/// `heads` points to `count` messages with writable buffers.
unsafe fn receive_many(socket: &Socket, heads: *mut libc::mmsghdr, count: usize) -> io::Result<usize> {
    static IS_FILTERED: AtomicBool = AtomicBool::new(false);
    let (flags, no_timeout) = (libc::MSG_DONTWAIT, std::ptr::null_mut());
    // SAFETY: as promised.
    let batched = |fd| unsafe { libc::recvmmsg(fd, heads, count as libc::c_uint, flags as _, no_timeout) };
    unless_filtered(&IS_FILTERED, socket, batched).unwrap_or_else(|| {
        for at in 0..count {
            // SAFETY: as promised.
            let head = unsafe { &mut *heads.add(at) };
            // SAFETY: as promised.
            match checked(unsafe { libc::recvmsg(socket.as_raw_fd(), &mut head.msg_hdr, flags) }) {
                Ok(len) => head.msg_len = len as libc::c_uint,
                Err(e) if at == 0 => return Err(e),
                Err(_) => return Ok(at),
            }
        }
        Ok(count)
    })
}

/// Makes a system call, or returns `None` if a filter forbids it. A filter chooses its own error number, so the test is
/// whether an invalid descriptor fails as it should.
#[inline]
fn unless_filtered(
    is_filtered: &AtomicBool,
    socket: &Socket,
    call: impl Fn(RawFd) -> c_int,
) -> Option<io::Result<usize>> {
    if is_filtered.load(Relaxed) {
        return None;
    }
    let result = checked(call(socket.as_raw_fd()) as isize);
    let is_allowed = || checked(call(-1) as isize).is_err_and(|e| e.raw_os_error() == Some(libc::EBADF));
    if result.as_ref().is_err_and(|e| e.kind() != io::ErrorKind::WouldBlock && !is_allowed()) {
        is_filtered.store(true, Relaxed);
        return None;
    }
    Some(result)
}

fn checked(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// Sets a datagram's source address.
fn leave_from(at: IpAddr, to: SocketAddr, room: &mut Source, head: &mut libc::msghdr) {
    let v6 = match at {
        IpAddr::V4(v4) if to.is_ipv6() => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
        IpAddr::V4(v4) => {
            let s_addr = u32::from(v4).to_be();
            let info = libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: libc::in_addr { s_addr },
                ipi_addr: libc::in_addr { s_addr: 0 },
            };
            return put_control(room, head, (libc::SOL_IP, libc::IP_PKTINFO), info);
        }
    };
    // Only a link-local address needs the number of its interface.
    let ipi6_ifindex = match to {
        SocketAddr::V6(to) if v6.is_unicast_link_local() => to.scope_id() as _,
        _ => 0,
    };
    let info = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: v6.octets() }, ipi6_ifindex };
    put_control(room, head, (libc::SOL_IPV6, libc::IPV6_PKTINFO), info);
}

/// The size of the control message with the source address of a datagram.
const SOURCE: usize = 40;

/// The alignment that control messages need.
type Source = [u64; SOURCE / 8];

fn put_control<T>(room: &mut Source, head: &mut libc::msghdr, (level, kind): (libc::c_int, libc::c_int), value: T) {
    let size = mem::size_of::<T>() as libc::c_uint;
    // SAFETY: CMSG_SPACE and CMSG_LEN only calculate.
    let (space, len) = unsafe { (libc::CMSG_SPACE(size), libc::CMSG_LEN(size)) };
    assert!(space as usize <= SOURCE, "there is room for the larger of two kinds");
    head.msg_control = room.as_mut_ptr().cast();
    head.msg_controllen = space as _;
    // SAFETY: `room` is zeroed and aligned, and has at least `space` bytes: one header and its value.
    unsafe {
        let message = libc::CMSG_FIRSTHDR(head);
        ((*message).cmsg_level, (*message).cmsg_type, (*message).cmsg_len) = (level, kind, len as _);
        libc::CMSG_DATA(message).cast::<T>().write_unaligned(value);
    }
}

/// Drains the error queue. `each` also learns whether the report came from the network.
pub fn read_errors(socket: &Socket, mut each: impl FnMut(Report, bool)) {
    for _ in 0..ERRORS_MAX {
        let mut name: libc::sockaddr_storage = zeroed_storage();
        let mut control = [0u64; 64];
        // SAFETY: all-zero is a valid msghdr.
        let mut head: libc::msghdr = unsafe { mem::zeroed() };
        head.msg_name = (&raw mut name).cast();
        head.msg_namelen = mem::size_of_val(&name) as libc::socklen_t;
        head.msg_control = control.as_mut_ptr().cast();
        head.msg_controllen = mem::size_of_val(&control) as _;
        // SAFETY: the buffers in `head` exist during the call and have the given lengths.
        let n = unsafe { libc::recvmsg(socket.as_raw_fd(), &mut head, libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT) };
        if n < 0 {
            return;
        }
        let Some(to) = read_addr(&name) else { continue };
        // SAFETY: the kernel has filled `control` and set msg_controllen, and the macros stay within both.
        let mut message = unsafe { libc::CMSG_FIRSTHDR(&head) };
        while !message.is_null() {
            // SAFETY: CMSG_FIRSTHDR and CMSG_NXTHDR return null or a complete header inside `control`.
            let kind = unsafe { ((*message).cmsg_level, (*message).cmsg_type) };
            if matches!(kind, (libc::SOL_IP, libc::IP_RECVERR) | (libc::SOL_IPV6, libc::IPV6_RECVERR)) {
                // SAFETY: a message of this kind contains a sock_extended_err.
                let err: libc::sock_extended_err =
                    unsafe { libc::CMSG_DATA(message).cast::<libc::sock_extended_err>().read_unaligned() };
                each(Report { to, error: err.ee_errno as i32 }, err.ee_origin != libc::SO_EE_ORIGIN_LOCAL);
            }
            // SAFETY: as above.
            message = unsafe { libc::CMSG_NXTHDR(&head, message) };
        }
    }
}

/// The buffers for the senders and control messages of a batch.
pub struct Reader {
    names: Box<[libc::sockaddr_storage; BATCH]>,
    controls: Box<[[u64; CONTROL / 8]; BATCH]>,
}

impl Reader {
    pub fn new() -> Reader {
        Reader { names: Box::new([zeroed_storage(); BATCH]), controls: Box::new([[0; CONTROL / 8]; BATCH]) }
    }

    /// Fills a prefix of `got`, and one chunk of `data` for each entry. Returns their number. Reports come by
    /// [`read_errors`].
    #[inline]
    pub fn receive(
        &mut self,
        socket: &Socket,
        data: &mut [u8],
        got: &mut [Got],
        overflow: &mut u32,
        _report: impl FnMut(Option<Report>),
    ) -> io::Result<usize> {
        let asked = got.len();
        assert!(asked * DATAGRAM_MAX <= data.len());
        let mut parts: [MaybeUninit<libc::iovec>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        let mut heads: [MaybeUninit<libc::mmsghdr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        for (i, data) in data.chunks_mut(DATAGRAM_MAX).take(asked).enumerate() {
            let part = parts[i].write(libc::iovec { iov_base: data.as_mut_ptr().cast(), iov_len: data.len() });
            // SAFETY: all-zero is a valid mmsghdr.
            let mut head: libc::mmsghdr = unsafe { mem::zeroed() };
            head.msg_hdr.msg_name = (&raw mut self.names[i]).cast();
            head.msg_hdr.msg_namelen = mem::size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            head.msg_hdr.msg_iov = part;
            head.msg_hdr.msg_iovlen = 1;
            head.msg_hdr.msg_control = self.controls[i].as_mut_ptr().cast();
            head.msg_hdr.msg_controllen = CONTROL as _;
            heads[i].write(head);
        }
        // SAFETY: the first `asked` heads were written. They point into `self`, `data` and `parts` with the given
        // lengths.
        let n = unsafe { receive_many(socket, heads.as_mut_ptr().cast(), asked) }?;
        for (i, head) in heads.iter().enumerate().take(n) {
            // SAFETY: this head was written above, and the kernel has filled it.
            let head = unsafe { head.assume_init_ref() };
            let truncated = head.msg_hdr.msg_flags & libc::MSG_TRUNC != 0;
            got[i] = Got {
                from: read_addr(&self.names[i]).unwrap_or(NOWHERE),
                at: read_controls(&head.msg_hdr, overflow),
                len: (!truncated).then_some(head.msg_len as usize),
            };
        }
        Ok(n)
    }
}

fn zeroed_storage() -> libc::sockaddr_storage {
    // SAFETY: all-zero is a valid sockaddr_storage.
    unsafe { mem::zeroed() }
}

fn read_addr(storage: &libc::sockaddr_storage) -> Option<SocketAddr> {
    match libc::c_int::from(storage.ss_family) {
        libc::AF_INET => {
            // SAFETY: the family gives the type, and `storage` is large enough and aligned for both.
            let v4 = unsafe { &*(&raw const *storage).cast::<libc::sockaddr_in>() };
            let ip = Ipv4Addr::from(u32::from_be(v4.sin_addr.s_addr));
            Some(SocketAddrV4::new(ip, u16::from_be(v4.sin_port)).into())
        }
        libc::AF_INET6 => {
            // SAFETY: as above.
            let v6 = unsafe { &*(&raw const *storage).cast::<libc::sockaddr_in6>() };
            let ip = Ipv6Addr::from(v6.sin6_addr.s6_addr);
            Some(unmapped(SocketAddrV6::new(ip, u16::from_be(v6.sin6_port), 0, v6.sin6_scope_id).into()))
        }
        _ => None,
    }
}

/// The address of this machine that the datagram was sent to, and the kernel's count of dropped datagrams if it has
/// changed.
fn read_controls(head: &libc::msghdr, overflow: &mut u32) -> Option<IpAddr> {
    let mut at = None;
    // SAFETY: the kernel has filled the control buffer and set its length.
    let mut message = unsafe { libc::CMSG_FIRSTHDR(head) };
    while !message.is_null() {
        // SAFETY: a complete header inside the buffer, followed by the value of its kind.
        unsafe {
            let data = libc::CMSG_DATA(message);
            match ((*message).cmsg_level, (*message).cmsg_type) {
                (libc::SOL_SOCKET, libc::SO_RXQ_OVFL) => *overflow = data.cast::<u32>().read_unaligned(),
                (libc::SOL_IP, libc::IP_PKTINFO) => {
                    let info = data.cast::<libc::in_pktinfo>().read_unaligned();
                    at = Some(Ipv4Addr::from(u32::from_be(info.ipi_spec_dst.s_addr)).into());
                }
                (libc::SOL_IPV6, libc::IPV6_PKTINFO) => {
                    let info = data.cast::<libc::in6_pktinfo>().read_unaligned();
                    at = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).to_canonical());
                }
                _ => {}
            }
            message = libc::CMSG_NXTHDR(head, message);
        }
    }
    at.filter(|ip| !ip.is_unspecified() && !ip.is_multicast())
}
