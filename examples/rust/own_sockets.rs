//! The sans-I/O API: three members on one thread, using the program's own sockets. They discover each other, exchange a
//! broadcast and a message, and detect a failure. `docs/guides/sans-io.md` explains each step of [`Member::round`].
//!
//! ```sh
//! cargo run --bin own_sockets
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, SystemTime};

use bruit::sans_io::{Endpoint, EndpointEvent, LinkId, Now, Transmit, Wall};
use bruit::time::Instant;
use bruit::{Config, EventKind, Profile, Sending, ToAll};

fn main() -> Result<(), Box<dyn Error>> {
    let clock = Clock(std::time::Instant::now());
    let a = Member::new("a", None, &clock)?;
    let seed = a.udp.local_addr()?;
    let mut members = vec![a, Member::new("b", Some(seed), &clock)?, Member::new("c", Some(seed), &clock)?];

    run(&mut members, &clock, |members, now| members.iter_mut().all(|m| m.endpoint.members(now).live().count() == 3))?;
    println!("all three members see each other");

    members[0].endpoint.broadcast(clock.now(), "news", b"hello, all", ToAll::default())?;
    // Too large for a datagram, so it goes over a TCP link.
    members[1].endpoint.send(clock.now(), "c", "data", &[7; 100_000], Sending::Reliable)?;
    run(&mut members, &clock, |members, _| members[1].messages == 1 && members[2].messages == 2)?;

    println!("c is gone");
    members.pop();
    run(&mut members, &clock, |members, _| members.iter().all(|member| member.deaths == 1))
}

/// Drives all members until `done` is true.
fn run(
    members: &mut [Member],
    clock: &Clock,
    mut done: impl FnMut(&mut [Member], Now) -> bool,
) -> Result<(), Box<dyn Error>> {
    while !done(members, clock.now()) {
        for member in &mut *members {
            member.round(clock.now())?;
        }
        // The standard library cannot poll several sockets. A real program would block in poll(2) or its event loop
        // until a socket is ready or the earliest `poll_timeout`.
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The only place that reads a clock.
struct Clock(std::time::Instant);

impl Clock {
    fn now(&self) -> Now {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now { mono: Instant::from_nanos(self.0.elapsed().as_nanos() as u64), wall: Wall(wall.as_millis() as u64) }
    }
}

struct Member {
    name: &'static str,
    endpoint: Endpoint,
    udp: UdpSocket,
    listener: TcpListener,
    streams: BTreeMap<LinkId, TcpStream>,
    messages: usize,
    deaths: usize,
}

impl Member {
    fn new(name: &'static str, seed: Option<SocketAddr>, clock: &Clock) -> Result<Member, Box<dyn Error>> {
        let (udp, listener) = bind()?;
        let address = udp.local_addr()?;
        let mut random = [0; 32];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let config = Config::builder(Profile::Local)
            .name(name)
            .bind(address.to_string())
            .seeds(seed.map(|seed| seed.to_string()))
            .build()?;
        let endpoint = Endpoint::new(&config, address, clock.now(), random)?;
        Ok(Member { name, endpoint, udp, listener, streams: BTreeMap::new(), messages: 0, deaths: 0 })
    }

    fn round(&mut self, now: Now) -> io::Result<()> {
        // 1. Feed in everything that has arrived.
        let mut buffer = [0; 64 << 10];
        while let Some((len, from)) = ready(self.udp.recv_from(&mut buffer))? {
            self.endpoint.handle_datagram(now, from, &mut buffer[..len]);
        }
        while let Some((stream, from)) = ready(self.listener.accept())? {
            stream.set_nonblocking(true)?;
            self.streams.insert(self.endpoint.handle_link_accepted(now, from), stream);
        }
        let endpoint = &mut self.endpoint;
        self.streams.retain(|&link, stream| {
            loop {
                match ready(stream.read(&mut buffer)) {
                    Ok(Some(len @ 1..)) => endpoint.handle_link_data(now, link, &mut buffer[..len]),
                    Ok(None) => return true,
                    // The peer closed the connection, or it failed.
                    Ok(Some(0)) | Err(_) => {
                        endpoint.handle_link_closed(now, link);
                        return false;
                    }
                }
            }
        });

        // 2. Fire the timers that are due.
        if self.endpoint.poll_timeout().is_some_and(|at| at <= now.mono) {
            self.endpoint.handle_timeout(now);
        }

        // 3. Handle application events.
        while let Some(event) = self.endpoint.poll_event(now) {
            self.handle(event);
        }

        // 4. Send datagrams, and open and close links.
        while let Some(transmit) = self.endpoint.poll_transmit() {
            match transmit {
                // Treat a failed send as ordinary packet loss.
                Transmit::Datagram { to, bytes } => _ = self.udp.send_to(&bytes, to),
                // A loopback connect returns immediately. On a real network, use a non-blocking connect.
                Transmit::Connect { link, to } => match TcpStream::connect(to) {
                    Ok(stream) => {
                        stream.set_nonblocking(true)?;
                        self.streams.insert(link, stream);
                    }
                    Err(e) if e.kind() == ErrorKind::ConnectionRefused => self.endpoint.handle_link_refused(now, link),
                    Err(_) => self.endpoint.handle_link_closed(now, link),
                },
                Transmit::Close { link } => _ = self.streams.remove(&link),
                _ => {}
            }
        }
        for (&link, stream) in &mut self.streams {
            // If the connection has failed, the next round's read reports it.
            while let Ok(count @ 1..) = stream.write(self.endpoint.link_output(link)) {
                self.endpoint.handle_link_written(now, link, count);
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: EndpointEvent) {
        match event {
            EndpointEvent::Cluster(event) if event.kind == EventKind::Dead => {
                self.deaths += 1;
                println!("{}: {} is dead", self.name, event.member.map(|m| m.name.to_string()).unwrap_or_default());
            }
            EndpointEvent::Message(message) => {
                self.messages += 1;
                let (from, topic, len) = (message.sender(), message.topic(), message.data().len());
                println!("{}: {len} bytes on topic {topic} from {from}", self.name);
            }
            _ => {}
        }
    }
}

/// Binds UDP and TCP to the same port, because a member advertises one address.
fn bind() -> io::Result<(UdpSocket, TcpListener)> {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0")?;
        match TcpListener::bind(udp.local_addr()?) {
            Ok(listener) => {
                udp.set_nonblocking(true)?;
                listener.set_nonblocking(true)?;
                return Ok((udp, listener));
            }
            // Another program is using this TCP port.
            Err(e) if e.kind() == ErrorKind::AddrInUse => {}
            Err(e) => return Err(e),
        }
    }
}

/// Maps `WouldBlock` to `None`.
fn ready<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(None),
        Err(e) => Err(e),
    }
}
