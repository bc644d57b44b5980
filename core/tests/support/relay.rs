//! A network with faults on request. Every node advertises a port of the relay, its front. The relay forwards each
//! packet to the port where the node really listens, or loses it.
//!
//! A datagram from node i to node j arrives at front j from i's real port. It leaves from front i to j's real port, so
//! the nodes see only advertised addresses. Streams are forwarded unchanged. The relay cannot tell from a port which
//! node opened a stream, so faults of streams apply to all of them.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use bruit_core::config::Config;

use super::{free_address, set};

/// The number of a node in the relay, in the order of [`Relay::add`].
pub type Place = usize;

/// A datagram that has arrived at the relay.
#[derive(Clone, Debug)]
pub struct Recorded {
    pub from: Place,
    pub to: Place,
    pub bytes: Vec<u8>,
}

/// What one side of a stream has said so far.
#[derive(Clone, Debug)]
pub struct RecordedStream {
    /// The number of the stream.
    pub number: u64,
    /// The node that was called.
    pub called: Place,
    /// Whether the caller said it.
    pub by_caller: bool,
    pub bytes: Vec<u8>,
}

#[derive(Default)]
struct Rules {
    /// Datagrams from .0 to .1 are lost.
    cut: HashSet<(Place, Place)>,
    /// Datagrams from .0 to .1 wait in `held` for `release`.
    hold: HashSet<(Place, Place)>,
    held: Vec<Recorded>,
    /// The next .2 datagrams from .0 to .1 are lost.
    drop_next: Option<(Place, Place, usize)>,
    /// How many percent of all datagrams are lost at random.
    loss_percent: u64,
    lot: u64,
    no_streams: bool,
    /// The relay keeps the first bytes of each stream here, and closes it.
    tapped: Option<Vec<Vec<u8>>>,
    /// The fronts do not accept streams.
    no_stream_ports: bool,
    /// Streams with a lower number than this are dead: what is written to them is lost.
    dead_streams: u64,
    streams: u64,
    recording: Option<Vec<Recorded>>,
    recorded_streams: Vec<RecordedStream>,
    dropped: u64,
}

struct Front {
    udp: UdpSocket,
    /// The address where the node really listens.
    real: SocketAddr,
}

struct Shared {
    rules: Mutex<Rules>,
    fronts: Mutex<Vec<Arc<Front>>>,
    over: AtomicBool,
}

pub struct Relay {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// How often a relay thread checks whether the relay has ended.
const LOOK: Duration = Duration::from_millis(50);

impl Relay {
    pub fn new() -> Relay {
        let rules = Rules { lot: 0x9e37_79b9_7f4a_7c15, ..Rules::default() };
        let shared = Shared { rules: Mutex::new(rules), fronts: Mutex::default(), over: AtomicBool::new(false) };
        Relay { shared: Arc::new(shared), threads: Vec::new() }
    }

    /// Gives the node a front: sets `bind` and `advertise` in its configuration.
    pub fn add(&mut self, config: &mut Config) -> Place {
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port");
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().expect("it is bound")) {
                break (udp, tcp);
            }
        };
        let real = free_address();
        set(config, "bind", &real.to_string());
        set(config, "advertise", &udp.local_addr().expect("it is bound").to_string());
        udp.set_read_timeout(Some(LOOK)).expect("a timeout above zero");
        tcp.set_nonblocking(true).expect("a listener can be nonblocking");
        let front = Arc::new(Front { udp, real });
        let mut fronts = self.shared.fronts.lock().unwrap();
        let place = fronts.len();
        fronts.push(front.clone());
        let (datagrams, streams) = (self.shared.clone(), self.shared.clone());
        self.threads.push(std::thread::spawn(move || datagrams.carry_datagrams(place, &front)));
        self.threads.push(std::thread::spawn(move || streams.carry_streams(place, &tcp, real)));
        place
    }

    /// The address that the node advertises.
    pub fn front(&self, place: Place) -> String {
        self.shared.fronts.lock().unwrap()[place].udp.local_addr().expect("it is bound").to_string()
    }

    /// From now on datagrams from `from` to `to` are lost. The other direction still works.
    pub fn cut(&self, from: Place, to: Place) {
        self.rules(|r| r.cut.insert((from, to)));
    }

    /// From now on datagrams between the two sides are lost, in both directions.
    pub fn part(&self, one: &[Place], other: &[Place]) {
        for &a in one {
            for &b in other {
                self.cut(a, b);
                self.cut(b, a);
            }
        }
    }

    pub fn heal(&self) {
        self.rules(|r| r.cut.clear());
    }

    pub fn lose(&self, percent: u64) {
        self.rules(|r| r.loss_percent = percent);
    }

    pub fn drop_next(&self, from: Place, to: Place, count: usize) {
        self.rules(|r| r.drop_next = Some((from, to, count)));
    }

    /// Holds back datagrams from `from` to `to` until [`Relay::release`].
    pub fn hold(&self, from: Place, to: Place) {
        self.rules(|r| r.hold.insert((from, to)));
    }

    /// Forwards new datagrams again. Those that are held back stay there.
    pub fn hold_no_more(&self) {
        self.rules(|r| r.hold.clear());
    }

    /// Delivers the datagrams that are held back. Returns how many they are.
    pub fn release(&self) -> usize {
        let held = self.rules(|r| std::mem::take(&mut r.held));
        held.iter().for_each(|packet| self.inject(packet.from, packet.to, &packet.bytes));
        held.len()
    }

    /// How many datagrams are held back.
    pub fn held(&self) -> usize {
        self.rules(|r| r.held.len())
    }

    /// From now on every stream is closed as soon as it is opened.
    pub fn refuse_streams(&self) {
        self.rules(|r| r.no_streams = true);
    }

    /// From now on every stream is closed as soon as data has arrived. Only [`Relay::tapped`] has that data.
    pub fn tap_streams(&self) {
        self.rules(|r| r.tapped = Some(Vec::new()));
    }

    pub fn tap_no_more(&self) {
        self.rules(|r| r.tapped = None);
    }

    pub fn tapped(&self) -> Vec<Vec<u8>> {
        self.rules(|r| r.tapped.clone().unwrap_or_default())
    }

    /// The address where the node really listens.
    pub fn real(&self, place: Place) -> SocketAddr {
        self.shared.fronts.lock().unwrap()[place].real
    }

    /// From now on the fronts accept datagrams only, as if somebody had published the port for UDP and forgotten TCP.
    pub fn close_stream_ports(&self) {
        self.rules(|r| r.no_stream_ports = true);
    }

    /// The existing streams stay open, and what is written to them is lost, as if a proxy had lost its other side. New
    /// streams work. Returns how many streams there have been.
    pub fn swallow_streams(&self) -> u64 {
        self.rules(|r| {
            r.dead_streams = r.streams;
            r.streams
        })
    }

    pub fn record(&self) {
        self.rules(|r| r.recording = Some(Vec::new()));
    }

    /// The streams since [`Relay::record`]. Their first bytes are missing if they were older.
    pub fn recorded_streams(&self) -> Vec<RecordedStream> {
        self.rules(|r| r.recorded_streams.clone())
    }

    pub fn recorded(&self) -> Vec<Recorded> {
        self.rules(|r| r.recording.clone().unwrap_or_default())
    }

    pub fn dropped(&self) -> u64 {
        self.rules(|r| r.dropped)
    }

    /// Sends these bytes to `to` as if `from` had sent them.
    pub fn inject(&self, from: Place, to: Place, bytes: &[u8]) {
        self.shared.deliver(from, to, bytes);
    }

    fn rules<T>(&self, f: impl FnOnce(&mut Rules) -> T) -> T {
        f(&mut self.shared.rules.lock().unwrap())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    fn carry_datagrams(&self, to: Place, front: &Front) {
        let mut buf = [0; 65536];
        while !self.over() {
            let Ok((len, source)) = front.udp.recv_from(&mut buf) else { continue };
            let from = self.fronts.lock().unwrap().iter().position(|f| f.real == source);
            // A sender that the relay does not know, such as an earlier port of a node, cannot get an answer. Its
            // datagram is dropped.
            let Some(from) = from else { continue };
            if self.rules.lock().unwrap().pass(from, to, &buf[..len]) {
                self.deliver(from, to, &buf[..len]);
            }
        }
    }

    fn deliver(&self, from: Place, to: Place, bytes: &[u8]) {
        let (source, target) = {
            let fronts = self.fronts.lock().unwrap();
            (fronts[from].clone(), fronts[to].real)
        };
        // A node that has crashed refuses the datagram, which is normal.
        let _ = source.udp.send_to(bytes, target);
    }

    fn carry_streams(self: &Arc<Self>, called: Place, listener: &TcpListener, real: SocketAddr) {
        while !self.over() && !self.rules.lock().unwrap().no_stream_ports {
            let Ok((near, _)) = listener.accept() else {
                std::thread::sleep(LOOK / 10);
                continue;
            };
            if self.rules.lock().unwrap().no_streams {
                continue;
            }
            if self.rules.lock().unwrap().tapped.is_some() {
                let shared = self.clone();
                std::thread::spawn(move || shared.tap(near));
                continue;
            }
            let Ok(far) = TcpStream::connect_timeout(&real, Duration::from_secs(1)) else { continue };
            let number = {
                let mut rules = self.rules.lock().unwrap();
                rules.streams += 1;
                rules.streams - 1
            };
            for (by_caller, mut source, mut sink) in [
                (
                    true,
                    near.try_clone().expect("a socket can be cloned"),
                    far.try_clone().expect("a socket can be cloned"),
                ),
                (false, far, near),
            ] {
                let shared = self.clone();
                let said = RecordedStream { number, called, by_caller, bytes: Vec::new() };
                std::thread::spawn(move || shared.pump(said, &mut source, &mut sink));
            }
        }
    }

    fn tap(&self, mut source: TcpStream) {
        let mut buf = vec![0; 64 << 10];
        source.set_nonblocking(false).expect("a stream can block");
        source.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout above zero");
        if let Ok(len @ 1..) = source.read(&mut buf) {
            buf.truncate(len);
            self.rules.lock().unwrap().tapped.iter_mut().for_each(|tapped| tapped.push(buf.clone()));
        }
    }

    fn pump(&self, said: RecordedStream, source: &mut TcpStream, sink: &mut TcpStream) {
        let mut buf = [0; 16384];
        source.set_nonblocking(false).expect("a stream can block");
        source.set_read_timeout(Some(LOOK)).expect("a timeout above zero");
        while !self.over() {
            match source.read(&mut buf) {
                Ok(0) => break,
                Ok(_) if said.number < self.rules.lock().unwrap().dead_streams => {}
                Ok(len) => {
                    self.rules.lock().unwrap().note(&said, &buf[..len]);
                    if sink.write_all(&buf[..len]).is_err() {
                        break;
                    }
                }
                Err(e) if matches!(e.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) => {}
                Err(_) => break,
            }
        }
        let _ = sink.shutdown(Shutdown::Write);
        let _ = source.shutdown(Shutdown::Read);
    }
}

impl Rules {
    fn pass(&mut self, from: Place, to: Place, bytes: &[u8]) -> bool {
        let packet = || Recorded { from, to, bytes: bytes.to_vec() };
        if let Some(recording) = &mut self.recording {
            recording.push(packet());
        }
        if self.hold.contains(&(from, to)) {
            self.held.push(packet());
            return false;
        }
        let mut lost = self.cut.contains(&(from, to)) || self.draw() % 100 < self.loss_percent;
        if let Some((a, b, left)) = &mut self.drop_next
            && (*a, *b) == (from, to)
            && *left > 0
        {
            *left -= 1;
            lost = true;
        }
        self.dropped += u64::from(lost);
        !lost
    }

    fn note(&mut self, said: &RecordedStream, bytes: &[u8]) {
        if self.recording.is_some() {
            let is_it = |other: &&mut RecordedStream| (other.number, other.by_caller) == (said.number, said.by_caller);
            match self.recorded_streams.iter_mut().find(is_it) {
                Some(stream) => stream.bytes.extend(bytes),
                None => self.recorded_streams.push(RecordedStream { bytes: bytes.to_vec(), ..said.clone() }),
            }
        }
    }

    /// Xorshift64, so that the same packets are lost in each run.
    fn draw(&mut self) -> u64 {
        self.lot ^= self.lot << 13;
        self.lot ^= self.lot >> 7;
        self.lot ^= self.lot << 17;
        self.lot
    }
}
