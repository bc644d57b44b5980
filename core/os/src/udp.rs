//! UDP sockets with batched I/O in both directions, and the kernel's diagnostics.
//!
//! An ICMP error for an earlier datagram also fails the *next* call on the socket, whatever its destination (ip(7),
//! udp(7)). After a failed call the error queue is therefore drained and the call retried; see
//! [`Udp::is_about_others`].

use std::ffi::c_int;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::{io, mem};

use socket2::{Domain, Protocol, Socket, Type};

use crate::address::zoned;
use crate::fork::Listed;
use crate::lock::Mutex;
pub use crate::sys::datagram::{BATCH, Failures, Report, Sent, unmapped};
use crate::sys::datagram::{DATAGRAM_MAX, Got, NOWHERE, send_one};
use crate::sys::{self, net};
use bruit_base::outbox::Packet;

/// The receive batch size when there is no sign of a backlog.
const FEW: usize = 4;

/// The maximum number of reports queued for the driver. Further ones are only counted.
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
    /// For an application's socket: the options that were changed.
    changed: Option<Vec<Changed>>,
    reports: Mutex<Reports>,
    has_reports: AtomicBool,
}

#[derive(Debug)]
struct Changed {
    level: c_int,
    option: c_int,
    old: c_int,
    new: c_int,
}

/// The kernel's reports about earlier datagrams, which wait for the driver.
#[derive(Debug, Default)]
pub struct Reports {
    pub each: Vec<Report>,
    /// The number of reports that were dropped.
    pub others: u64,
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

impl Udp {
    pub fn bind(addr: SocketAddr) -> io::Result<Udp> {
        crate::descriptors::fill_standard();
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        if addr.is_ipv6() && addr.ip().is_unspecified() {
            socket.set_only_v6(false)?;
        }
        net::claim_udp_port(&socket);
        socket.bind(&addr.into())?;
        Udp::new(socket, None)
    }

    /// `socket` is a duplicate of an application's bound socket. Its options are restored when the node has ended. It
    /// may be a blocking one. Only Windows makes it non-blocking.
    pub fn adopt(socket: Socket) -> io::Result<Udp> {
        Udp::new(socket, Some(Vec::new()))
    }

    /// The socket also works without the options that a kernel refuses.
    fn new(socket: Socket, changed: Option<Vec<Changed>>) -> io::Result<Udp> {
        let bound = local(&socket)?;
        net::enable_dont_wait(&socket)?;
        let is_v6 = bound.is_ipv6();
        let (reports, has_reports) = (Mutex::default(), AtomicBool::new(false));
        let mut udp = Udp { socket: Listed::new(socket), is_v6, changed, reports, has_reports };
        sys::udp::options(bound, |level, option, value| udp.set(level, option, value));
        if let Some((level, option, value)) = net::LASTING_SOURCE.filter(|_| is_v6) {
            udp.set(level, option, value);
        }
        Ok(udp)
    }

    pub fn set_recv_buffer(&mut self, size: usize) -> io::Result<()> {
        let old = (self.socket.recv_buffer_size()? / net::BUFFER_SCALE) as c_int;
        // Linux reduces a size above its limit. The BSDs refuse it.
        let mut size = size;
        loop {
            match self.socket.set_recv_buffer_size(size) {
                Err(e) if net::is_shortage(&e) && size > DATAGRAM_MAX => size /= 2,
                set => break set?,
            }
        }
        if let Some(changed) = &mut self.changed {
            changed.push(Changed { level: net::SOL_SOCKET, option: net::SO_RCVBUF, old, new: size as c_int });
        }
        Ok(())
    }

    /// Sets an adopted socket's options again. In a hot restart, the old process restores the original ones when it
    /// stops.
    pub fn renew_options(&self) {
        self.changed.iter().flatten().for_each(|it| net::set_option(&*self.socket, it.level, it.option, it.new));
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

    fn set(&mut self, level: c_int, option: c_int, value: c_int) {
        if let Some(changed) = &mut self.changed {
            let old = net::get_option(&*self.socket, level, option);
            changed.extend(old.map(|old| Changed { level, option, old, new: value }));
        }
        net::set_option(&*self.socket, level, option, value);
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
        if e.kind() == io::ErrorKind::WouldBlock || net::is_shortage(e) {
            return false;
        }
        failures.all += 1;
        if self.gather() == 0 {
            failures.own += 1;
        }
        failures.own < OWN_MAX && failures.all < REPEATS_MAX
    }

    /// Whether the driver should call [`Udp::reports`].
    #[inline]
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
            let to = self.native(packet.to.addr, route.zone);
            send_one(&self.socket, &packet.buf, to, |e, failures| self.is_about_others(e, failures), &mut sent);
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
            let route = |packet: &Packet| {
                (self.native(packet.to.addr, route.zone), route.source(packet).map(|called| called.at))
            };
            sys::udp::send_batch(
                &self.socket,
                &batch[..n],
                route,
                |e, failures| self.is_about_others(e, failures),
                sent,
            );
        }
    }

    /// Moves the kernel's reports about earlier datagrams from the error queue to the driver's list. Returns how many
    /// came from the network, because each of these may have made a call fail. Only one thread does this at a time:
    /// while there are reports left, the kernel lets the next call fail as well.
    fn gather(&self) -> usize {
        let mut kept = self.reports.lock();
        let mut count = 0;
        sys::udp::read_errors(&self.socket, |report, is_from_network| {
            count += usize::from(is_from_network);
            self.keep(&mut kept, Some(report));
        });
        count
    }

    /// `None`: the kernel has not named the destination.
    fn keep(&self, kept: &mut Reports, report: Option<Report>) {
        match report {
            Some(report) if kept.each.len() < REPORTS_MAX => kept.each.push(report),
            _ => kept.others += 1,
        }
        self.has_reports.store(true, Release);
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        if self.changed.is_some() && self.is_ours() {
            self.changed.iter().flatten().for_each(|it| net::set_option(&*self.socket, it.level, it.option, it.old));
        }
    }
}

/// RFC 5014: the kernel must not choose temporary IPv6 addresses (RFC 8981) for this socket. Other members list the
/// node by its address, and a temporary one is gone after a day.
pub fn prefer_lasting_source(socket: &std::net::UdpSocket) {
    if let Some((level, option, value)) = net::LASTING_SOURCE {
        net::set_option(socket, level, option, value);
    }
}

/// Buffers for received datagrams, which all sockets of a driver share. Only the pages that are used take memory.
pub struct Receiver {
    data: Box<[u8]>,
    reader: sys::udp::Reader,
    got: [Got; BATCH],
    count: usize,
    /// How many datagrams the next call requests. Preparing all buffers costs more than receiving a single datagram, so
    /// it begins with a few.
    asked: usize,
}

/// A datagram of the last batch.
pub struct Datagram<'a> {
    pub from: SocketAddr,
    /// The address of this machine that it was sent to, if the socket is bound to all of them.
    pub at: Option<IpAddr>,
    /// `None`: the datagram is larger than any that bruit sends.
    pub bytes: Option<&'a mut [u8]>,
}

impl Receiver {
    pub fn new() -> Receiver {
        Receiver {
            data: vec![0; BATCH * DATAGRAM_MAX].into_boxed_slice(),
            reader: sys::udp::Reader::new(),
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
    pub fn receive(&mut self, udp: &Udp, overflow: &mut u32) -> io::Result<()> {
        self.asked = if self.count == self.asked { BATCH } else { FEW };
        self.count = 0;
        let report = |report| udp.keep(&mut udp.reports.lock(), report);
        self.count = self.reader.receive(&udp.socket, &mut self.data, &mut self.got[..self.asked], overflow, report)?;
        Ok(())
    }
}

pub fn local(socket: &Socket) -> io::Result<SocketAddr> {
    socket.local_addr()?.as_socket().ok_or_else(|| io::Error::other("not an IP socket"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::outbox::{Destination, Via};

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

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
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

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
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
        let back = SocketAddr::new(std::net::Ipv4Addr::LOCALHOST.into(), both.local_addr().unwrap().port());
        assert_eq!(got, [(back, Some(10))]);
        assert_eq!(four.send(&[packet(back, 10)], Route::default()).datagrams, 1);
        assert_eq!(
            drain(&mut receiver, &both, &mut 0),
            [(four.local_addr().unwrap(), Some(10))],
            "not ::ffff:127.0.0.1"
        );
    }
}
