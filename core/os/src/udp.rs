//! UDP sockets with batched I/O in both directions, and the kernel's diagnostics.
//!
//! The kernel provides three diagnostics for free. The socket's error queue holds ICMP errors for earlier datagrams,
//! each with its destination. `SO_RXQ_OVFL` counts the datagrams dropped by a full receive buffer. `IP_PKTINFO` gives
//! the local address that a datagram was sent to.
//!
//! An ICMP error for an earlier datagram also fails the *next* call on the socket, whatever its destination (ip(7),
//! udp(7)). After a failed call the error queue is therefore drained and the call retried; see
//! [`Udp::is_about_others`].

use std::io;
use std::mem::{self, MaybeUninit};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering::*};

use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::address::{zone_of, zoned};
use crate::fork::Listed;
use crate::lock::Mutex;
use bruit_proto::outbox::Packet;

/// The maximum number of datagrams per system call. Not derived; at 32 the cost of the call itself is negligible.
pub const BATCH: usize = 32;

/// The receive batch size when there is no sign of a backlog.
const FEW: usize = 4;

/// The buffer for one datagram: a little more than the upper bound of `max_datagram`.
const DATAGRAM_MAX: usize = 9216;

/// The buffer for the control messages of one datagram.
#[cfg(target_os = "linux")]
const CONTROL: usize = 128;

/// The maximum number of errors read from a socket's queue at once.
#[cfg(target_os = "linux")]
const ERRORS_MAX: usize = 64;

/// The maximum number of reports queued for the driver. Further ones are only counted.
#[cfg(target_os = "linux")]
const REPORTS_MAX: usize = 256;

/// The maximum number of retries during a flood of ICMP errors.
const REPEATS_MAX: u32 = 64;

/// The maximum number of attempts when the kernel reports no error for an earlier datagram.
const OWN_MAX: u32 = 3;

#[derive(Debug)]
pub struct Udp {
    socket: Listed<Socket>,
    /// Whether it sends to IPv4 addresses as ::ffff:a.b.c.d.
    is_v6: bool,
    /// For an application's socket: the options that were changed, each as level, option and old value.
    before: Option<Vec<(libc::c_int, libc::c_int, libc::c_int)>>,
    reports: Mutex<Reports>,
    has_reports: AtomicBool,
}

/// The kernel's reports about earlier datagrams, which wait for the driver.
#[derive(Debug, Default)]
pub struct Reports {
    pub each: Vec<Report>,
    /// The number of reports that were dropped.
    pub others: u64,
}

/// A datagram to that address did not arrive. The reason is an error number of the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    pub to: SocketAddr,
    pub error: i32,
}

/// How often one call has failed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Failures {
    all: u32,
    own: u32,
}

impl Failures {
    /// Whether the call itself fails, and not because of earlier datagrams.
    pub fn are_own(&self) -> bool {
        self.own >= OWN_MAX
    }
}

/// A datagram's sender, and the local address that it was sent to. Replies must come from that address, because the
/// sender or its firewall may know no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Called {
    pub by: SocketAddr,
    pub at: IpAddr,
}

/// The properties that all packets of a batch share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Route<'a> {
    pub called: &'a [Called],
    /// The zone for link-local addresses without one (see `Wire::zone`).
    pub zone: u32,
}

impl Route<'_> {
    /// Where the receiver of an answer had called. The answer leaves from that address.
    fn source(&self, packet: &Packet) -> Option<&Called> {
        self.called.iter().find(|called| called.by == packet.to.addr)
    }
}

/// The result of sending a batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    pub datagrams: u64,
    pub bytes: u64,
    pub failed: u64,
}

impl Udp {
    pub fn bind(addr: SocketAddr) -> io::Result<Udp> {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        if addr.is_ipv6() && addr.ip().is_unspecified() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&addr.into())?;
        Udp::new(socket, None)
    }

    /// `socket` is a duplicate of an application's bound socket. Its options are restored when the node has ended. It
    /// does not matter whether it blocks, because no call here waits.
    pub fn adopt(socket: Socket) -> io::Result<Udp> {
        Udp::new(socket, Some(Vec::new()))
    }

    /// The socket also works without the options that a kernel refuses.
    fn new(socket: Socket, before: Option<Vec<(libc::c_int, libc::c_int, libc::c_int)>>) -> io::Result<Udp> {
        let bound = local(&socket)?;
        let is_v6 = bound.is_ipv6();
        let (reports, has_reports) = (Mutex::default(), AtomicBool::new(false));
        let mut udp = Udp { socket: Listed::new(socket), is_v6, before, reports, has_reports };
        #[cfg(target_os = "linux")]
        {
            udp.set(libc::SOL_SOCKET, libc::SO_RXQ_OVFL, 1);
            udp.set(libc::SOL_IP, libc::IP_RECVERR, 1);
            if is_v6 {
                udp.set(libc::SOL_IPV6, libc::IPV6_RECVERR, 1);
                udp.set(libc::SOL_IPV6, libc::IPV6_ADDR_PREFERENCES, libc::IPV6_PREFER_SRC_PUBLIC);
            }
            match bound.ip().is_unspecified() {
                true if is_v6 => udp.set(libc::SOL_IPV6, libc::IPV6_RECVPKTINFO, 1),
                true => udp.set(libc::SOL_IP, libc::IP_PKTINFO, 1),
                false => {}
            }
        }
        Ok(udp)
    }

    pub fn set_recv_buffer(&mut self, size: usize) -> io::Result<()> {
        if let Some(before) = &mut self.before {
            let old = self.socket.recv_buffer_size()?;
            // Linux returns twice the value that was set.
            let old = if cfg!(target_os = "linux") { old / 2 } else { old };
            before.push((libc::SOL_SOCKET, libc::SO_RCVBUF, old as libc::c_int));
        }
        self.socket.set_recv_buffer_size(size)
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        local(&self.socket)
    }

    pub fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Whether the descriptor still refers to this socket, that is, the application has not closed it.
    pub fn is_ours(&self) -> bool {
        self.socket.is_ours()
    }

    #[cfg(target_os = "linux")]
    fn set(&mut self, level: libc::c_int, option: libc::c_int, value: libc::c_int) {
        if let Some(before) = &mut self.before {
            before.extend(get_option(&*self.socket, level, option).map(|old| (level, option, old)));
        }
        set_option(&*self.socket, level, option, value);
    }

    /// An address in the form that this socket needs.
    fn native(&self, addr: SocketAddr, zone: u32) -> SocketAddr {
        match addr {
            SocketAddr::V4(v4) if self.is_v6 => SocketAddrV6::new(v4.ip().to_ipv6_mapped(), v4.port(), 0, 0).into(),
            _ => zoned(addr, zone),
        }
    }

    /// Whether a call that failed with `e` must be repeated, because the error is about an earlier datagram to another
    /// address. The kernel's reports show that, and they are kept for the driver. Without a report the error may still
    /// come from an earlier datagram, so it counts as the call's own only if it comes again.
    pub fn is_about_others(&self, e: &io::Error, failures: &mut Failures) -> bool {
        if e.kind() == io::ErrorKind::WouldBlock || matches!(e.raw_os_error(), Some(libc::ENOBUFS | libc::ENOMEM)) {
            return false;
        }
        failures.all += 1;
        if self.gather() == 0 {
            failures.own += 1;
        }
        failures.own < OWN_MAX && failures.all < REPEATS_MAX
    }

    /// Whether the driver should call [`Udp::reports`].
    pub fn has_reports(&self) -> bool {
        self.has_reports.load(Acquire)
    }

    /// Takes the kernel's reports about earlier datagrams.
    pub fn reports(&self) -> Reports {
        self.gather();
        self.has_reports.store(false, Release);
        mem::take(&mut *self.reports.lock())
    }

    /// Sends the packets that are sealed datagrams. Any that the kernel refuses count as lost, and every protocol
    /// retransmits.
    pub fn send(&self, packets: &[Packet], route: Route<'_>) -> Sent {
        let mut sent = Sent::default();
        // Most turns send a single datagram, which should not pay for setting up a batch.
        if let [packet] = packets
            && route.source(packet).is_none()
            && packet.is_datagram()
        {
            self.send_one(packet, route.zone, &mut sent);
        } else {
            self.send_all(packets, route, &mut sent);
        }
        sent
    }

    #[inline(never)]
    fn send_all(&self, packets: &[Packet], route: Route<'_>, sent: &mut Sent) {
        let mut due = packets.iter().filter(|packet| packet.is_datagram()).peekable();
        while let Some(&first) = due.peek() {
            let (mut batch, mut n) = ([first; BATCH], 0);
            for (place, packet) in batch.iter_mut().zip(&mut due) {
                *place = packet;
                n += 1;
            }
            self.send_batch(&batch[..n], route, sent);
        }
    }

    fn send_one(&self, packet: &Packet, zone: u32, sent: &mut Sent) {
        let to = SockAddr::from(self.native(packet.to.addr, zone));
        let mut failures = Failures::default();
        loop {
            match self.socket.send_to_with_flags(&packet.buf, &to, libc::MSG_DONTWAIT) {
                Ok(n) => {
                    sent.datagrams += 1;
                    sent.bytes += n as u64;
                    return;
                }
                Err(e) if self.is_about_others(&e, &mut failures) => {}
                Err(_) => break,
            }
        }
        sent.failed += 1;
    }

    #[cfg(not(target_os = "linux"))]
    fn send_batch(&self, batch: &[&Packet], route: Route<'_>, sent: &mut Sent) {
        batch.iter().for_each(|packet| self.send_one(packet, route.zone, sent));
    }

    #[cfg(target_os = "linux")]
    fn send_batch(&self, batch: &[&Packet], route: Route<'_>, sent: &mut Sent) {
        let mut sources: [MaybeUninit<Source>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        let mut names: [MaybeUninit<SockAddr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        let mut parts: [MaybeUninit<libc::iovec>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        let mut heads: [MaybeUninit<libc::mmsghdr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        for (i, packet) in batch.iter().enumerate() {
            let to = self.native(packet.to.addr, route.zone);
            let name = names[i].write(SockAddr::from(to));
            let part = parts[i]
                .write(libc::iovec { iov_base: packet.buf.as_ptr().cast_mut().cast(), iov_len: packet.buf.len() });
            // SAFETY: all-zero is a valid mmsghdr (on musl it has padding fields that cannot be named).
            let mut head: libc::mmsghdr = unsafe { mem::zeroed() };
            head.msg_hdr.msg_name = name.as_ptr().cast_mut().cast();
            head.msg_hdr.msg_namelen = name.len();
            head.msg_hdr.msg_iov = part;
            head.msg_hdr.msg_iovlen = 1;
            if let Some(called) = route.source(packet) {
                let source = sources[i].write([0; SOURCE / 8]);
                self.leave_from(called.at, zone_of(to), source, &mut head.msg_hdr);
            }
            heads[i].write(head);
        }
        let (mut at, mut failures) = (0, Failures::default());
        while at < batch.len() {
            // SAFETY: the heads at..len were written above. Names, parts, sources and packets exist during the call,
            // and are only read.
            let n = unsafe {
                libc::sendmmsg(
                    self.socket.as_raw_fd(),
                    heads[at].as_mut_ptr(),
                    (batch.len() - at) as libc::c_uint,
                    (libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) as _,
                )
            };
            if n > 0 {
                let done = &batch[at..at + n as usize];
                sent.datagrams += done.len() as u64;
                sent.bytes += done.iter().map(|p| p.buf.len() as u64).sum::<u64>();
                at += done.len();
                failures = Failures::default();
            } else if !self.is_about_others(&io::Error::last_os_error(), &mut failures) {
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

    /// Sets a datagram's source address.
    #[cfg(target_os = "linux")]
    fn leave_from(&self, at: IpAddr, zone: u32, room: &mut Source, head: &mut libc::msghdr) {
        let v6 = match at {
            IpAddr::V4(v4) if self.is_v6 => v4.to_ipv6_mapped(),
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
        let ipi6_ifindex = if v6.is_unicast_link_local() { zone } else { 0 };
        let info = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: v6.octets() }, ipi6_ifindex };
        put_control(room, head, (libc::SOL_IPV6, libc::IPV6_PKTINFO), info);
    }

    /// Moves the kernel's reports about earlier datagrams from the error queue to the driver's list. Returns how many
    /// came from the network, because each of these may have made a call fail. Only one thread does this at a time:
    /// while there are reports left, the kernel lets the next call fail as well.
    #[cfg(target_os = "linux")]
    fn gather(&self) -> usize {
        let mut kept = self.reports.lock();
        let mut count = 0;
        self.read_errors(|to, error, is_from_network| {
            count += usize::from(is_from_network);
            if kept.each.len() < REPORTS_MAX {
                kept.each.push(Report { to, error });
            } else {
                kept.others += 1;
            }
        });
        if !kept.each.is_empty() {
            self.has_reports.store(true, Release);
        }
        count
    }

    #[cfg(not(target_os = "linux"))]
    fn gather(&self) -> usize {
        0
    }

    #[cfg(target_os = "linux")]
    fn read_errors(&self, mut each: impl FnMut(SocketAddr, i32, bool)) {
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
            let n =
                unsafe { libc::recvmsg(self.socket.as_raw_fd(), &mut head, libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT) };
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
                    each(to, err.ee_errno as i32, err.ee_origin != libc::SO_EE_ORIGIN_LOCAL);
                }
                // SAFETY: as above.
                message = unsafe { libc::CMSG_NXTHDR(&head, message) };
            }
        }
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        for (level, option, old) in self.before.take().into_iter().flatten() {
            set_option(&*self.socket, level, option, old);
        }
    }
}

/// The size of the control message with the source address of a datagram.
#[cfg(target_os = "linux")]
const SOURCE: usize = 40;

/// The alignment that control messages need.
#[cfg(target_os = "linux")]
type Source = [u64; SOURCE / 8];

#[cfg(target_os = "linux")]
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

/// RFC 5014: the kernel must not choose temporary IPv6 addresses (RFC 8981) for this socket. Other members list the
/// node by its address, and a temporary one is gone after a day.
#[cfg(target_os = "linux")]
pub fn prefer_lasting_source(socket: &impl AsRawFd) {
    set_option(socket, libc::SOL_IPV6, libc::IPV6_ADDR_PREFERENCES, libc::IPV6_PREFER_SRC_PUBLIC);
}

#[cfg(not(target_os = "linux"))]
pub fn prefer_lasting_source(_socket: &impl AsRawFd) {}

/// Sets an option. If the kernel refuses it, the socket works without it.
fn set_option(socket: &impl AsRawFd, level: libc::c_int, option: libc::c_int, value: libc::c_int) {
    let len = mem::size_of_val(&value) as libc::socklen_t;
    // SAFETY: the option is an int, and `value` is one.
    unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast(), len) };
}

#[cfg(target_os = "linux")]
fn get_option(socket: &impl AsRawFd, level: libc::c_int, option: libc::c_int) -> Option<libc::c_int> {
    let mut value: libc::c_int = 0;
    let mut len = mem::size_of_val(&value) as libc::socklen_t;
    // SAFETY: the option is an int, and `value` has room for one.
    let got = unsafe { libc::getsockopt(socket.as_raw_fd(), level, option, (&raw mut value).cast(), &raw mut len) };
    (got == 0).then_some(value)
}

/// Buffers for received datagrams, which all sockets of a driver share. Only the pages that are used take memory.
pub struct Receiver {
    data: Box<[u8]>,
    #[cfg(target_os = "linux")]
    names: Box<[libc::sockaddr_storage; BATCH]>,
    #[cfg(target_os = "linux")]
    controls: Box<[[u64; CONTROL / 8]; BATCH]>,
    got: [Got; BATCH],
    count: usize,
    /// How many datagrams the next call requests. Preparing all buffers costs more than receiving a single datagram, so
    /// it begins with a few.
    asked: usize,
}

#[derive(Clone, Copy)]
struct Got {
    from: SocketAddr,
    /// The address of this machine that it was sent to, if the socket is bound to all of them.
    at: Option<IpAddr>,
    /// `None`: the datagram is larger than any that bruit sends.
    len: Option<usize>,
}

/// A datagram of the last batch.
pub struct Datagram<'a> {
    pub from: SocketAddr,
    /// The address of this machine that it was sent to, if the socket is bound to all of them.
    pub at: Option<IpAddr>,
    /// `None`: the datagram is larger than any that bruit sends.
    pub bytes: Option<&'a mut [u8]>,
}

const NOWHERE: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));

impl Receiver {
    pub fn new() -> Receiver {
        Receiver {
            data: vec![0; BATCH * DATAGRAM_MAX].into_boxed_slice(),
            #[cfg(target_os = "linux")]
            names: Box::new([zeroed_storage(); BATCH]),
            #[cfg(target_os = "linux")]
            controls: Box::new([[0; CONTROL / 8]; BATCH]),
            got: [Got { from: NOWHERE, at: None, len: None }; BATCH],
            count: 0,
            asked: FEW,
        }
    }

    /// Whether the last batch had all datagrams that were waiting.
    pub fn drained(&self) -> bool {
        self.count < self.asked
    }

    pub fn len(&self) -> usize {
        self.count
    }

    /// The datagrams of the last batch.
    pub fn datagrams(&mut self) -> impl ExactSizeIterator<Item = Datagram<'_>> {
        self.data.chunks_mut(DATAGRAM_MAX).zip(&self.got[..self.count]).map(|(data, got)| Datagram {
            from: got.from,
            at: got.at,
            bytes: got.len.map(|len| &mut data[..len]),
        })
    }

    /// Receives some datagrams. If there are fewer than requested, the socket is empty (see [`Receiver::drained`]).
    /// `overflow` follows the kernel's count of datagrams that were dropped because the buffer was full.
    #[cfg(target_os = "linux")]
    pub fn receive(&mut self, udp: &Udp, overflow: &mut u32) -> io::Result<()> {
        self.asked = if self.count == self.asked { BATCH } else { FEW };
        self.count = 0;
        let mut parts: [MaybeUninit<libc::iovec>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        let mut heads: [MaybeUninit<libc::mmsghdr>; BATCH] = [const { MaybeUninit::uninit() }; BATCH];
        for (i, data) in self.data.chunks_mut(DATAGRAM_MAX).take(self.asked).enumerate() {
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
        // SAFETY: the first `asked` heads were written. They point to data in `self` and `parts` with the given
        // lengths.
        let n = unsafe {
            libc::recvmmsg(
                udp.socket.as_raw_fd(),
                heads.as_mut_ptr().cast(),
                self.asked as libc::c_uint,
                libc::MSG_DONTWAIT as _,
                std::ptr::null_mut(),
            )
        };
        if n < 0 {
            return Err(io::Error::last_os_error());
        }
        for (i, head) in heads.iter().enumerate().take(n as usize) {
            // SAFETY: this head was written above, and the kernel has filled it.
            let head = unsafe { head.assume_init_ref() };
            let truncated = head.msg_hdr.msg_flags & libc::MSG_TRUNC != 0;
            self.got[i] = Got {
                from: read_addr(&self.names[i]).unwrap_or(NOWHERE),
                at: read_controls(&head.msg_hdr, overflow),
                len: (!truncated).then_some(head.msg_len as usize),
            };
        }
        self.count = n as usize;
        Ok(())
    }

    #[cfg(not(target_os = "linux"))]
    pub fn receive(&mut self, udp: &Udp, _overflow: &mut u32) -> io::Result<()> {
        (self.asked, self.count) = (BATCH, 0);
        while self.count < BATCH {
            let data = &mut self.data[self.count * DATAGRAM_MAX..][..DATAGRAM_MAX];
            // SAFETY: initialised bytes are valid as possibly uninitialised ones; recv_from only writes initialised ones.
            let room = unsafe { &mut *(data as *mut [u8] as *mut [MaybeUninit<u8>]) };
            match udp.socket.recv_from_with_flags(room, libc::MSG_DONTWAIT) {
                Ok((len, from)) => {
                    let from = from.as_socket().map_or(NOWHERE, unmapped);
                    self.got[self.count] = Got { from, at: None, len: (len < DATAGRAM_MAX).then_some(len) };
                    self.count += 1;
                }
                Err(e) if self.count == 0 => return Err(e),
                Err(_) => break,
            }
        }
        Ok(())
    }
}

/// Whether the error belongs to a single connection. accept(2) returns the network errors of the connection that it was
/// about to return, and those that a firewall caused. The next connection may work.
pub fn is_passing(e: &io::Error) -> bool {
    #[cfg(target_os = "linux")]
    if e.raw_os_error() == Some(libc::ENONET) {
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

pub fn local(socket: &Socket) -> io::Result<SocketAddr> {
    socket.local_addr()?.as_socket().ok_or_else(|| io::Error::other("not an IP socket"))
}

/// ::ffff:a.b.c.d stands for a.b.c.d on a socket for both families.
pub fn unmapped(addr: SocketAddr) -> SocketAddr {
    match addr.ip() {
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => SocketAddr::new(v4.into(), addr.port()),
            None => addr,
        },
        IpAddr::V4(_) => addr,
    }
}

#[cfg(target_os = "linux")]
fn zeroed_storage() -> libc::sockaddr_storage {
    // SAFETY: all-zero is a valid sockaddr_storage.
    unsafe { mem::zeroed() }
}

#[cfg(target_os = "linux")]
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
#[cfg(target_os = "linux")]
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

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::outbox::{Destination, Via};

    fn packet(to: SocketAddr, len: usize) -> Packet {
        Packet { to: Destination { addr: to, run: None, via: Via::Datagram }, buf: vec![7; len] }
    }

    fn loopback() -> Udp {
        Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap()
    }

    /// Receives everything. On loopback, datagrams have arrived when the call that sends them returns.
    fn drain(receiver: &mut Receiver, udp: &Udp, overflow: &mut u32) -> Vec<(SocketAddr, Option<usize>)> {
        let mut all = Vec::new();
        loop {
            match receiver.receive(udp, overflow) {
                Ok(()) => all.extend(receiver.datagrams().map(|d| (d.from, d.bytes.map(|b| b.len())))),
                Err(e) if udp.is_about_others(&e, &mut Failures::default()) => continue,
                Err(_) => return all,
            }
            if receiver.drained() {
                return all;
            }
        }
    }

    #[test]
    fn batches_arrive_whole_and_in_order() {
        let (a, b, mut receiver) = (loopback(), loopback(), Receiver::new());
        let to = b.local_addr().unwrap();
        for count in [1, FEW, FEW + 1, BATCH, BATCH + 1, 3 * BATCH] {
            let packets: Vec<Packet> = (0..count).map(|i| packet(to, 100 + i)).collect();
            let sent = a.send(&packets, Route::default());
            assert_eq!((sent.datagrams, sent.failed), (count as u64, 0));
            let from = a.local_addr().unwrap();
            let expected: Vec<_> = (0..count).map(|i| (from, Some(100 + i))).collect();
            assert_eq!(drain(&mut receiver, &b, &mut 0), expected);
        }
    }

    #[test]
    fn streams_and_empty_packets_are_left_out() {
        let (a, b, mut receiver) = (loopback(), loopback(), Receiver::new());
        let to = b.local_addr().unwrap();
        let mut packets = [packet(to, 10), packet(to, 0), packet(to, 20)];
        packets[2].to.via = Via::Stream;
        assert_eq!(a.send(&packets, Route::default()).datagrams, 1);
        assert_eq!(drain(&mut receiver, &b, &mut 0).len(), 1);
    }

    #[test]
    fn a_datagram_that_is_too_large_is_marked() {
        let (a, b, mut receiver) = (loopback(), loopback(), Receiver::new());
        a.send(&[packet(b.local_addr().unwrap(), DATAGRAM_MAX + 1)], Route::default());
        assert_eq!(drain(&mut receiver, &b, &mut 0), [(a.local_addr().unwrap(), None)]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_kernel_reports_closed_ports() {
        let a = loopback();
        let nobody = loopback().local_addr().unwrap();
        let b = loopback();
        let packets = [packet(nobody, 10), packet(b.local_addr().unwrap(), 10)];
        let sent = a.send(&packets, Route::default());
        assert_eq!(sent.datagrams, 2, "the refusal of the first is not held against the second");
        assert_eq!(a.reports().each, [Report { to: nobody, error: libc::ECONNREFUSED }]);
        assert_eq!(a.send(&packets[1..], Route::default()).datagrams, 1);
        assert_eq!(drain(&mut Receiver::new(), &b, &mut 0).len(), 2);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_kernel_reports_dropped_datagrams() {
        let (a, mut b, mut receiver) = (loopback(), loopback(), Receiver::new());
        b.set_recv_buffer(4096).unwrap();
        let packets: Vec<Packet> = (0..100).map(|_| packet(b.local_addr().unwrap(), 1000)).collect();
        a.send(&packets, Route::default());
        let mut overflow = 0;
        let first = drain(&mut receiver, &b, &mut overflow).len();
        // The new count comes with the next datagram that is received.
        a.send(&packets[..1], Route::default());
        assert_eq!(drain(&mut receiver, &b, &mut overflow).len(), 1);
        assert_eq!(first + overflow as usize, 100);
    }

    #[test]
    fn one_socket_sends_to_both_families() {
        let Ok(both) = Udp::bind("[::]:0".parse().unwrap()) else { return };
        let (four, mut receiver) = (loopback(), Receiver::new());
        assert_eq!(both.send(&[packet(four.local_addr().unwrap(), 10)], Route::default()).datagrams, 1);
        let got = drain(&mut receiver, &four, &mut 0);
        let back = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), both.local_addr().unwrap().port());
        assert_eq!(got, [(back, Some(10))]);
        assert_eq!(four.send(&[packet(back, 10)], Route::default()).datagrams, 1);
        assert_eq!(
            drain(&mut receiver, &both, &mut 0),
            [(four.local_addr().unwrap(), Some(10))],
            "not ::ffff:127.0.0.1"
        );
    }
}
