//! Links: persistent connections that carry records in both directions. [`LinkEnd`] tracks the peer and the queued
//! packets.
//!
//! A link runs over any connected stream socket, usually a TCP connection that the driver opens or accepts. Other
//! threads can supply connections too (`net/dial.rs`).
//!
//! The engine detects dead links, because it knows which members respond. TCP's acknowledgements are not enough: a
//! proxy acknowledges data that is never read, and `TCP_USER_TIMEOUT` would disconnect a paused peer with a full
//! window. The driver itself closes only links that have never delivered a valid record.
//!
//! Only the driver uses links, so they need no lock.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use socket2::Socket;

use crate::delivery::carrier::{Carrier, Kind};
use bruit_http::proxy::Greeting;
use bruit_os::address::zoned;
use bruit_os::fork::Listed;
use bruit_os::socket::{self, NO_SIGPIPE};
use bruit_os::tcp::begin_to_connect;
use bruit_os::udp::{local, unmapped};
use bruit_proto::id::RunId;
use bruit_proto::link::{LinkEnd, Stage};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Instant;
use bruit_proto::wire::encryption::Envelope;
use bruit_proto::wire::stream::{PREFIX, prefix_of};

/// How many records one write has at most.
const AT_ONCE: usize = 32;

pub(crate) struct Link {
    pub node: usize,
    connection: Connection,
    /// The socket leads to a proxy, which has yet to connect it to the peer.
    greeting: Option<Box<Greeting>>,
    end: LinkEnd,
    /// Whether the poller reports when the socket can be written.
    pub wants_write: bool,
    /// When the driver checks the link next. It is never later than the deadline, and changes only at such a check.
    pub armed: Instant,
    /// Sealed records that are not completely written.
    records: VecDeque<Sealed>,
    /// How many bytes of the first record are written.
    written: usize,
    /// A test has cut the two nodes off from each other, and a record was dropped.
    pub has_gap: bool,
}

impl Deref for Link {
    type Target = LinkEnd;

    fn deref(&self) -> &LinkEnd {
        &self.end
    }
}

impl DerefMut for Link {
    fn deref_mut(&mut self) -> &mut LinkEnd {
        &mut self.end
    }
}

enum Connection {
    Made(Listed<Socket>),
    /// Another thread makes it, as long as the link has this.
    Awaited(Arc<()>),
    /// The application carries each record as a packet.
    Carried(Arc<Carrier>),
}

struct Sealed {
    prefix: [u8; PREFIX],
    envelope: Vec<u8>,
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Drained,
    Blocked,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Written {
    pub records: u64,
    pub bytes: u64,
    /// How many records the application had no space for.
    pub lost: u64,
}

impl Link {
    fn new(node: usize, connection: Connection, peer: SocketAddr, stage: Stage, now: Instant) -> Link {
        Link {
            node,
            connection,
            greeting: None,
            end: LinkEnd::new(peer, stage, now),
            wants_write: matches!(stage, Stage::Connecting { .. }),
            armed: now,
            records: VecDeque::new(),
            written: 0,
            has_gap: false,
        }
    }

    /// Begins to connect. Returns an error if the system refuses at once. `zone`: for a link-local address without one.
    pub(crate) fn dial(node: usize, peer: SocketAddr, zone: u32, now: Instant, until: Instant) -> io::Result<Link> {
        let socket = begin_to_connect(zoned(peer, zone))?;
        Ok(Link::new(node, Connection::Made(Listed::new(socket)), peer, Stage::Connecting { until }, now))
    }

    /// A link whose connection another thread makes. `wanted` is dropped with the link.
    pub(crate) fn await_connection(
        node: usize,
        peer: SocketAddr,
        wanted: Arc<()>,
        now: Instant,
        until: Instant,
    ) -> Link {
        Link::new(node, Connection::Awaited(wanted), peer, Stage::Connecting { until }, now)
    }

    /// The other thread has made the connection, or has begun to connect to a proxy.
    pub(crate) fn connect(&mut self, socket: Socket, greeting: Option<Box<Greeting>>) -> io::Result<()> {
        socket::prepare(&socket)?;
        (self.connection, self.greeting) = (Connection::Made(Listed::new(socket)), greeting);
        Ok(())
    }

    /// Whether the proxy has yet to connect the socket to the peer.
    pub(crate) fn is_greeting(&self) -> bool {
        self.greeting.is_some()
    }

    /// Goes on talking to the proxy. [`Link::is_greeting`] says whether more is to be said, and the result whether that
    /// waits until the socket is writable.
    pub(crate) fn greet(&mut self) -> io::Result<Flow> {
        let (Some(greeting), Connection::Made(socket)) = (&mut self.greeting, &self.connection) else {
            return Ok(Flow::Drained);
        };
        if let Some(e) = socket.take_error()? {
            return Err(greeting.unreachable(&e));
        }
        let waits = |e: &io::Error| matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected);
        let mut buf = [0; 1024];
        loop {
            while !greeting.output().is_empty() {
                match socket.send_with_flags(greeting.output(), NO_SIGPIPE) {
                    Ok(n) => greeting.wrote(n),
                    Err(e) if waits(&e) => return Ok(Flow::Blocked),
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                    Err(e) => return Err(greeting.unreachable(&e)),
                }
            }
            match io::Read::read(&mut &**socket, &mut buf) {
                Ok(0) => return Err(greeting.closed()),
                Ok(n) => {
                    if greeting.read(&buf[..n])? {
                        self.greeting = None;
                        return Ok(Flow::Drained);
                    }
                }
                Err(e) if waits(&e) => return Ok(Flow::Drained),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(greeting.unreachable(&e)),
            }
        }
    }

    /// A link over packets that the application carries. It needs no connection.
    pub(crate) fn carried(node: usize, carrier: Arc<Carrier>, peer: SocketAddr, stage: Stage, now: Instant) -> Link {
        Link::new(node, Connection::Carried(carrier), peer, stage, now)
    }

    /// A connection that another thread has accepted.
    pub(crate) fn accepted(
        node: usize,
        socket: Socket,
        peer: SocketAddr,
        now: Instant,
        until: Instant,
    ) -> io::Result<Link> {
        socket::prepare(&socket)?;
        Ok(Link::new(node, Connection::Made(Listed::new(socket)), peer, Stage::Stranger { until }, now))
    }

    /// `None` if no connection waits.
    pub(crate) fn accept(node: usize, listener: &Socket, now: Instant, until: Instant) -> io::Result<Option<Link>> {
        bruit_os::descriptors::fill_standard();
        // The process that this one replaces in a hot restart makes a shared listener blocking again, at any moment.
        if socket::is_known_to_block(listener)? {
            listener.set_nonblocking(true)?;
        }
        if !bruit_os::descriptors::wait_readable(listener, std::time::Duration::ZERO).unwrap_or(true) {
            return Ok(None);
        }
        let (socket, peer) = match listener.accept() {
            Ok(accepted) => accepted,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            Err(e) => return Err(e),
        };
        let Some(peer) = peer.as_socket().map(unmapped) else { return Ok(None) };
        Link::accepted(node, socket, peer, now, until).map(Some)
    }

    /// `None` while another thread makes the connection, and if the application carries the records.
    pub(crate) fn socket(&self) -> Option<&Socket> {
        match &self.connection {
            Connection::Made(socket) => Some(socket),
            Connection::Awaited(_) | Connection::Carried(_) => None,
        }
    }

    /// False if the program has closed the socket's descriptor.
    pub(crate) fn is_ours(&self) -> bool {
        !matches!(&self.connection, Connection::Made(socket) if !socket.is_ours())
    }

    /// What the thread that makes the connection has a weak reference to.
    pub(crate) fn awaited(&self) -> Option<&Arc<()>> {
        match &self.connection {
            Connection::Made(_) | Connection::Carried(_) => None,
            Connection::Awaited(wanted) => Some(wanted),
        }
    }

    /// A socket that connects to a free port of its own host may get that port itself, and is then connected to itself
    /// (RFC 9293 §3.5, simultaneous open). It would keep the port from the next program that wants to listen there.
    pub(crate) fn leads_to_itself(&self) -> bool {
        let own = self.socket().and_then(|socket| local(socket).ok());
        own.is_some_and(|own| unmapped(own) == unmapped(self.peer))
    }

    /// How many records are not completely written.
    pub(crate) fn unsent(&self) -> usize {
        self.end.unsealed() + self.records.len()
    }

    /// Seals and writes packets until the queue is empty or the socket is full. `spare` gets the buffers of written
    /// packets.
    pub(crate) fn write(
        &mut self,
        envelope: &Envelope,
        done: &mut Written,
        mut spare: impl FnMut(Vec<u8>),
    ) -> io::Result<Flow> {
        loop {
            let records = &mut self.records;
            let mut add = |sealed: Vec<u8>| records.push_back(Sealed { prefix: prefix_of(&sealed), envelope: sealed });
            self.end.seal_ahead(envelope, &mut add);
            if self.records.is_empty() {
                return Ok(Flow::Drained);
            }
            if let Connection::Carried(carrier) = &self.connection {
                for Sealed { envelope, .. } in self.records.drain(..) {
                    let is_sent = carrier.send(self.end.peer, Kind::Record, &envelope);
                    self.end.wrote(PREFIX + envelope.len());
                    done.records += u64::from(is_sent);
                    done.lost += u64::from(!is_sent);
                    done.bytes += envelope.len() as u64;
                    spare(envelope);
                }
                continue;
            }
            match self.write_once() {
                Ok(n) => {
                    done.bytes += n as u64;
                    self.wrote(n, done, &mut spare);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Flow::Blocked),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Makes one system call. Returns how many bytes the socket accepted.
    fn write_once(&self) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); 2 * AT_ONCE];
        let pairs = self.records.iter().flat_map(|record| [&record.prefix[..], &record.envelope]);
        let count = slices.iter_mut().zip(pairs).map(|(slice, bytes)| *slice = IoSlice::new(bytes)).count();
        let mut slices = &mut slices[..count];
        IoSlice::advance_slices(&mut slices, self.written);
        let socket = self.socket().ok_or(io::ErrorKind::NotConnected)?;
        socket.send_vectored_with_flags(slices, NO_SIGPIPE)
    }

    fn wrote(&mut self, n: usize, done: &mut Written, spare: &mut impl FnMut(Vec<u8>)) {
        self.end.wrote(n);
        self.written += n;
        while let Some(first) = self.records.front()
            && let whole = PREFIX + first.envelope.len()
            && self.written >= whole
        {
            self.written -= whole;
            done.records += 1;
            self.records.pop_front().into_iter().for_each(|record| spare(record.envelope));
        }
        if self.records.is_empty() {
            self.records.shrink_to(AT_ONCE);
        }
    }
}

/// All links of a driver, by their numbers, which the poller uses as keys.
#[derive(Default)]
pub(crate) struct Links {
    slab: Vec<Option<Link>>,
    free: Vec<usize>,
    /// Numbers of links that were closed in this turn. They are not used again yet, because the poller may already have
    /// reported events for them.
    resting: Vec<usize>,
}

impl Links {
    pub(crate) fn get(&mut self, id: usize) -> Option<&mut Link> {
        self.slab.get_mut(id)?.as_mut()
    }

    pub(crate) fn peek(&self, id: usize) -> Option<&Link> {
        self.slab.get(id)?.as_ref()
    }

    /// The number that `put` will use next.
    pub(crate) fn next_id(&self) -> usize {
        self.free.last().copied().unwrap_or(self.slab.len())
    }

    pub(crate) fn put(&mut self, link: Link) -> usize {
        let id = self.next_id();
        match self.free.pop() {
            Some(id) => self.slab[id] = Some(link),
            None => self.slab.push(Some(link)),
        }
        id
    }

    pub(crate) fn take(&mut self, id: usize) -> Option<Link> {
        let link = self.slab.get_mut(id)?.take()?;
        self.resting.push(id);
        Some(link)
    }

    pub(crate) fn end_round(&mut self) {
        self.free.append(&mut self.resting);
    }
}

/// The links of one node, by their peers.
#[derive(Default)]
pub(crate) struct Peers {
    /// All links. Accepted ones have the peer's socket address as key.
    pub by_addr: SortedMap<SocketAddr, usize>,
    /// The link to use for a run.
    pub by_run: SortedMap<RunId, usize>,
    /// The link that will be used for a run once its peer has answered the challenge.
    pub claims: SortedMap<RunId, usize>,
    pub strangers: usize,
    /// When a shortage of descriptors was reported last.
    pub warned: Option<Instant>,
}

/// An application's TCP socket that was blocking. All duplicates of a socket share this flag. It is off while a node
/// accepts connections, and is restored afterwards.
pub(crate) struct Lent(Listed<Socket>);

impl Lent {
    pub(crate) fn note(socket: &Socket) -> io::Result<Option<Lent>> {
        Ok(if socket::is_known_to_block(socket)? { Some(Lent(Listed::new(socket.try_clone()?))) } else { None })
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if self.0.is_ours() {
            let _ = self.0.set_nonblocking(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_os::tcp::{Unaccepted, listen, unaccepted};
    use bruit_proto::link::LinkLimits;
    use bruit_proto::outbox::{Destination, Packet, Via};
    use bruit_proto::time::Duration;
    use bruit_proto::wire::encryption::{HEADER, Limits};
    use bruit_proto::wire::stream::StreamReader;
    use socket2::{Domain, Protocol, Type};

    fn packet(to: SocketAddr, len: usize) -> Packet {
        let to = Destination { addr: to, run: RunId::new(2), via: Via::Stream };
        Packet { to, buf: vec![0; HEADER + len] }
    }

    fn envelope(run: u64) -> Envelope {
        let limits = Limits { max_sessions: 10, derive_rate: 10 };
        Envelope::new("", &[[7; 32]], RunId::new(run).unwrap(), [0; 32], limits)
    }

    /// A connected link from run 1 to run 2.
    fn pair() -> (Link, Link) {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let (now, until) = (Instant::ZERO, Instant::from_nanos(1));
        let mut near = Link::dial(0, local(&listener).unwrap(), 0, now, until).unwrap();
        let far = loop {
            if let Some(link) = Link::accept(0, &listener, now, until).unwrap() {
                break link;
            }
            std::thread::yield_now();
        };
        near.stage = Stage::Open { run: None };
        (near, far)
    }

    #[test]
    fn a_full_queue_refuses_packets_and_an_empty_one_accepts_any() {
        let (mut near, _far) = pair();
        let to = near.peer;
        assert!(near.enqueue(packet(to, 5000), 1000), "larger than the queue, and alone");
        assert!(!near.enqueue(packet(to, 1), 1000));
        let mut done = Written::default();
        assert_eq!(near.unsent(), 1);
        assert_eq!(near.write(&envelope(1), &mut done, drop).unwrap(), Flow::Drained);
        assert_eq!((done.records, near.unsent()), (1, 0));
        assert!(near.enqueue(packet(to, 400), 1000) && near.enqueue(packet(to, 400), 1000));
        assert!(!near.enqueue(packet(to, 400), 1000));
    }

    #[test]
    fn packets_for_a_slow_reader_wait_and_arrive_in_order() {
        let (mut near, far) = pair();
        let to = near.peer;
        let (one, two) = (envelope(1), envelope(2));
        let mut done = Written::default();
        let mut sent = 0;
        // Fill the socket, and then the queue.
        while near.enqueue(packet(to, 60_000 + sent), 4 << 20) {
            sent += 1;
            if near.write(&one, &mut done, drop).unwrap() == Flow::Blocked && near.unsent() > 3 {
                break;
            }
        }
        assert!(near.has_work());
        let (mut reader, mut sessions, mut sizes) = (StreamReader::new(), two.sessions(), Vec::new());
        sessions.set_member(Instant::ZERO, RunId::new(1).unwrap(), true);
        let mut buf = vec![0; 100_000];
        while sizes.len() < sent {
            if let Ok(n) = io::Read::read(&mut far.socket().unwrap(), &mut buf) {
                let open = |record: &mut [u8]| {
                    let from = (to, 0);
                    let opened = two
                        .open_record(&mut sessions, Instant::ZERO, from, record)
                        .expect("in order, so in the window");
                    sizes.push(opened.frames.len());
                    true
                };
                reader.push(&mut buf[..n], open).unwrap();
            }
            near.write(&one, &mut done, drop).unwrap();
        }
        assert_eq!(sizes, (0..sent).map(|i| 60_000 + i).collect::<Vec<_>>());
        assert!(!near.has_work() && done.records == sent as u64);
    }

    #[test]
    fn a_link_without_any_received_record_ends_despite_its_writes() {
        let (mut near, _far) = pair();
        let [second, minute] = [1, 60].map(Duration::from_secs);
        let limits = LinkLimits { links: 1, queue: 1, idle: minute, timeout: second };
        near.last = Instant::ZERO + second * 2;
        assert_eq!(near.deadline(&limits), Instant::ZERO + second * 3);
        near.stage = Stage::Open { run: RunId::new(2) };
        assert_eq!(near.deadline(&limits), near.last + minute);
    }

    #[test]
    fn a_connection_to_itself_is_detected() {
        let (near, far) = pair();
        assert!(!near.leads_to_itself() && !far.leads_to_itself());
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
        socket.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
        let own = local(&socket).unwrap();
        socket.connect(&own.into()).expect("simultaneous open");
        assert!(
            Link::new(0, Connection::Made(Listed::new(socket)), own, Stage::Open { run: None }, Instant::ZERO)
                .leads_to_itself()
        );
    }

    #[test]
    #[cfg(unix)]
    fn accept_skips_broken_connections_and_waits_during_a_shortage() {
        let of = |number| unaccepted(&io::Error::from_raw_os_error(number));
        // accept(2), "Error handling": "pending network errors … should be treated like EAGAIN".
        for died in [
            libc::ECONNABORTED,
            libc::ENETDOWN,
            libc::EPROTO,
            libc::ENOPROTOOPT,
            libc::EHOSTDOWN,
            libc::EHOSTUNREACH,
            libc::EOPNOTSUPP,
            libc::ENETUNREACH,
        ] {
            assert_eq!(of(died), Unaccepted::Ended, "{died}");
        }
        #[cfg(target_os = "linux")]
        assert_eq!(of(libc::ENONET), Unaccepted::Ended);
        for short in [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM] {
            assert_eq!(of(short), Unaccepted::Waits, "{short}");
        }
        assert_eq!(of(libc::EINVAL), Unaccepted::Failed);
    }

    #[test]
    fn the_number_of_a_closed_link_is_free_only_after_the_turn() {
        let (near, far) = pair();
        let mut links = Links::default();
        let id = links.put(near);
        assert!(links.take(id).is_some() && links.get(id).is_none());
        let other = links.put(far);
        assert_ne!(id, other);
        links.end_round();
        assert_eq!(links.next_id(), id);
    }
}
