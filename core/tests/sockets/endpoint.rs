//! A member that its program drives: in virtual time with lost datagrams, and on sockets beside a real node.

mod data;
mod locks;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use crate::support::{Witness, calm, config, eventually, free_address, set};
use bruit_core::config::Config;
use bruit_core::endpoint::{Endpoint, EndpointEvent, LinkId, Transmit};
use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::message::{Manner, ToAll};
use bruit_core::rng::Rng;
use bruit_core::runtime::{KeyScope, Wait};
use bruit_core::time::{Duration, Instant, Now, Wall};
use bruit_core::view::{EventKind, MemberState};

const SECOND: Duration = Duration::from_secs(1);

type Constructor = dyn Fn(&Config, SocketAddr, Now, [u8; 32]) -> bruit_core::Result<Endpoint>;

/// Endpoints in virtual time. Datagrams take a millisecond, and links take no time.
struct Net {
    mono: Instant,
    rng: Rng,
    /// How many of a hundred datagrams are lost.
    loss: usize,
    /// How many of a hundred writes to a link are lost, and the link with them.
    breaks: usize,
    places: Vec<Place>,
    datagrams: BTreeMap<(Instant, usize), Datagram>,
    /// All datagrams that were ever sent.
    sent: Vec<Vec<u8>>,
    /// The other end of each end of a link.
    links: BTreeMap<(usize, LinkId), (usize, LinkId)>,
}

struct Place {
    /// `None`: its process was killed.
    endpoint: Option<Endpoint>,
    events: Vec<EndpointEvent>,
}

struct Datagram {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

fn address(i: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1 + i as u8], 7000))
}

/// As an IPv6 socket reports it that also takes IPv4.
fn mapped(addr: SocketAddr) -> SocketAddr {
    let IpAddr::V4(ip) = addr.ip() else { return addr };
    SocketAddr::new(ip.to_ipv6_mapped().into(), addr.port())
}

impl Net {
    fn new(seed: u64, loss: usize) -> Net {
        let mono = Instant::from_nanos(1_000_000_000);
        let (places, sent) = (Vec::new(), Vec::new());
        let (datagrams, links) = (BTreeMap::new(), BTreeMap::new());
        Net { mono, rng: Rng::new(seed), loss, breaks: 0, places, datagrams, sent, links }
    }

    fn now(&self) -> Now {
        Now { mono: self.mono, wall: Wall(1_700_000_000_000 + self.mono.as_nanos() / 1_000_000) }
    }

    /// Starts a member, which knows the first one.
    fn start(&mut self, name: &str) -> usize {
        self.start_with(config(name, &[]))
    }

    fn start_with(&mut self, config: Config) -> usize {
        self.start_by(config, &Endpoint::new)
    }

    fn start_by(&mut self, mut config: Config, new: &Constructor) -> usize {
        let i = self.places.len();
        config.seeds.extend((i > 0).then(|| address(0).to_string()));
        let endpoint = new(&config, address(i), self.now(), [i as u8; 32]).unwrap();
        self.places.push(Place { endpoint: Some(endpoint), events: Vec::new() });
        i
    }

    fn call<T>(&mut self, i: usize, f: impl FnOnce(&mut Endpoint, Now) -> T) -> T {
        let now = self.now();
        f(self.places[i].endpoint.as_mut().expect("it lives"), now)
    }

    fn kill(&mut self, i: usize) {
        self.places[i].endpoint = None;
        for ((near, _), (far, link)) in self.links.clone() {
            if near == i && self.links.remove(&(far, link)).is_some() {
                self.call(far, |endpoint, now| endpoint.handle_link_closed(now, link));
            }
        }
    }

    fn state(&mut self, at: usize, name: &str) -> Option<MemberState> {
        self.call(at, |endpoint, now| endpoint.members(now).find(name).map(|member| member.state))
    }

    /// Whether this member has got a message with these data.
    fn has(&self, i: usize, topic: &str, data: &[u8]) -> bool {
        let is_it = |event: &EndpointEvent| match event {
            EndpointEvent::Message(message) => message.topic() == topic && message.data() == data,
            _ => false,
        };
        self.places[i].events.iter().any(is_it)
    }

    /// Runs until `fact` is true. Fails after a minute of virtual time.
    fn until(&mut self, what: &str, mut fact: impl FnMut(&mut Net) -> bool) {
        let end = self.mono + SECOND * 60;
        loop {
            while (0..self.places.len()).any(|i| self.poll(i)) {}
            if fact(self) {
                return;
            }
            let timeouts = self.places.iter().filter_map(|place| place.endpoint.as_ref()?.poll_timeout());
            let next = timeouts.chain(self.datagrams.keys().map(|&(at, _)| at)).min().expect("a timer is set");
            self.mono = self.mono.max(next);
            assert!(self.mono < end, "not within a minute: {what}");
            let now = self.now();
            while let Some(first) = self.datagrams.first_entry().filter(|first| first.key().0 <= now.mono) {
                let Datagram { from, to, mut bytes } = first.remove();
                if let Some(endpoint) = self.at(to).and_then(|i| self.places[i].endpoint.as_mut()) {
                    endpoint.handle_datagram(now, mapped(from), &mut bytes);
                }
            }
            let due = |endpoint: &&mut Endpoint| endpoint.poll_timeout().is_some_and(|at| at <= now.mono);
            let endpoints = self.places.iter_mut().filter_map(|place| place.endpoint.as_mut());
            endpoints.filter(due).for_each(|endpoint| endpoint.handle_timeout(now));
        }
    }

    fn at(&self, addr: SocketAddr) -> Option<usize> {
        (0..self.places.len()).find(|&i| address(i) == addr && self.places[i].endpoint.is_some())
    }

    /// Does what an endpoint wants. Returns whether there was anything.
    fn poll(&mut self, i: usize) -> bool {
        let now = self.now();
        let Place { endpoint: Some(endpoint), events } = &mut self.places[i] else { return false };
        let before = events.len();
        events.extend(std::iter::from_fn(|| endpoint.poll_event(now)));
        let mut has_some = events.len() > before;
        while let Some(transmit) = self.places[i].endpoint.as_mut().and_then(Endpoint::poll_transmit) {
            has_some = true;
            match transmit {
                Transmit::Datagram { to, bytes } => {
                    self.sent.push(bytes.clone());
                    if self.rng.index(100) >= self.loss {
                        let at = self.mono + Duration::from_millis(1);
                        self.datagrams.insert((at, self.sent.len()), Datagram { from: address(i), to, bytes });
                    }
                }
                Transmit::Connect { link, to } => match self.at(to) {
                    Some(far) => {
                        let from = SocketAddr::new(address(i).ip(), 50_000 + self.links.len() as u16);
                        let end = self.call(far, |endpoint, now| endpoint.handle_link_accepted(now, from));
                        self.links.extend([((i, link), (far, end)), ((far, end), (i, link))]);
                    }
                    None => self.call(i, |endpoint, now| endpoint.handle_link_refused(now, link)),
                },
                Transmit::Close { link } => {
                    if let Some((far, end)) = self.links.remove(&(i, link)) {
                        self.links.remove(&(far, end));
                        self.call(far, |endpoint, now| endpoint.handle_link_closed(now, end));
                    }
                }
                _ => panic!("{transmit:?}"),
            }
        }
        for ((near, link), (far, end)) in self.links.clone() {
            if near == i {
                let mut bytes = self.call(i, |endpoint, _| endpoint.link_output(link).to_vec());
                // A socket takes as much as it likes.
                bytes.truncate(10_000);
                if !bytes.is_empty() {
                    has_some = true;
                    self.call(i, |endpoint, now| endpoint.handle_link_written(now, link, bytes.len()));
                    if self.rng.index(100) >= self.breaks {
                        self.call(far, |endpoint, now| endpoint.handle_link_data(now, end, &mut bytes));
                        continue;
                    }
                    for (i, link) in [(i, link), (far, end)] {
                        self.links.remove(&(i, link));
                        self.call(i, |endpoint, now| endpoint.handle_link_closed(now, link));
                    }
                }
            }
        }
        has_some
    }
}

#[test]
fn endpoints_converge_although_datagrams_are_lost() {
    for seed in 0..10 {
        let mut net = Net::new(seed, 30);
        let (a, b) = (net.start("a"), net.start("b"));
        net.until("they find each other", |net| {
            net.state(a, "b") == Some(MemberState::Alive) && net.state(b, "a") == Some(MemberState::Alive)
        });

        let large = vec![7; 300_000];
        net.call(a, |a, now| a.set_meta(now, &[("role", Some(b"db"))])).unwrap();
        net.call(a, |a, now| a.broadcast(now, "news", b"to all", ToAll::default())).unwrap();
        net.call(b, |b, now| b.send(now, "a", "large", &large, Sending::Reliable)).unwrap();
        let request = net.call(b, |b, now| b.request(now, "a", "sum", b"2 3", SECOND * 30)).unwrap();
        net.until("all arrives", |net| {
            let view = net.call(b, |b, now| b.members(now));
            let knows = view.find("a").is_some_and(|a| a.has("role=db"));
            knows && net.has(b, "news", b"to all") && net.has(a, "large", &large) && net.has(a, "sum", b"2 3")
        });

        let asked = net.places[a].events.iter().find_map(|event| match event {
            EndpointEvent::Message(message) if message.topic() == "sum" => Some(message.clone()),
            _ => None,
        });
        let asked = asked.expect("it has arrived");
        assert!(matches!(asked.manner(), Manner::Request { .. }) && &**asked.sender() == "b");
        net.call(a, |a, now| a.reply(now, &asked, Ok(b"5"))).unwrap();
        net.until("the reply arrives", |net| {
            let is_reply = |event: &EndpointEvent| {
                matches!(event, EndpointEvent::Reply { request: id, reply: Ok(body) } if *id == request && body.data() == b"5")
            };
            net.places[b].events.iter().any(is_reply)
        });
    }
}

#[test]
fn messages_arrive_once_and_in_order_although_links_break() {
    for seed in 0..10 {
        let mut net = Net::new(seed, 10);
        net.breaks = 20;
        let (a, b) = (net.start("a"), net.start("b"));
        net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
        let messages: Vec<Vec<u8>> = (0..60).map(|n| vec![n; [10, 3_000, 50_000][n as usize % 3]]).collect();
        for message in &messages {
            net.call(b, |b, now| b.send(now, "a", "queue", message, Sending::Reliable)).unwrap();
        }
        let mut arrived = Vec::new();
        net.until("all arrive", |net| {
            arrived.extend(net.places[a].events.drain(..).filter_map(|event| match event {
                EndpointEvent::Message(message) => Some(message.data().to_vec()),
                _ => None,
            }));
            arrived.len() >= messages.len()
        });
        let end = net.mono + SECOND * 5;
        net.until("some time passes", |net| net.mono > end);
        assert!(arrived == messages && !net.places[a].events.iter().any(|e| matches!(e, EndpointEvent::Message(_))));
    }
}

#[test]
fn links_are_enough() {
    let mut net = Net::new(9, 0);
    let [a, b] = ["a", "b"].map(|name| {
        let mut config = config(name, &[]);
        set(&mut config, "transport", "tcp");
        net.start_with(config)
    });
    net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
    net.call(b, |b, now| b.broadcast(now, "news", b"hello", ToAll::default())).unwrap();
    net.until("it arrives", |net| net.has(a, "news", b"hello"));
    net.kill(b);
    net.until("b is dead", |net| net.state(a, "b") == Some(MemberState::Dead));
    assert!(net.sent.is_empty());
}

#[test]
fn connections_on_which_no_member_speaks_are_few_and_end() {
    let mut net = Net::new(8, 0);
    let a = net.start("a");
    let now = net.now();
    let endpoint = net.places[a].endpoint.as_mut().unwrap();
    let strangers = (0..1000).map(|i: u16| SocketAddr::from(([192, 0, (i >> 8) as u8, i as u8], 50_000)));
    let links: Vec<LinkId> = strangers.map(|from| endpoint.handle_link_accepted(now, from)).collect();
    let closed = |endpoint: &mut Endpoint| -> Vec<LinkId> {
        let transmits = std::iter::from_fn(|| endpoint.poll_transmit());
        let closed = transmits.filter_map(|t| if let Transmit::Close { link } = t { Some(link) } else { None });
        closed.collect()
    };
    assert_eq!(closed(endpoint), links[..1000 - 256]);

    // No record has such a length.
    endpoint.handle_link_data(now, links[999], &mut [255; 100]);
    assert_eq!(closed(endpoint), [links[999]]);
    assert!(endpoint.link_output(links[999]).is_empty());
    // A record of nobody keeps no link alive.
    let record = [&[50, 0, 0, 0][..], &[2; 50]].concat();
    endpoint.handle_link_data(now, links[998], &mut record.clone());
    assert!(closed(endpoint).is_empty() && endpoint.rejected().any(|(_, count)| count == 1));
    let later = Now { mono: now.mono + SECOND * 60, ..now };
    endpoint.handle_timeout(later);
    assert_eq!(closed(endpoint), links[1000 - 256..999]);
}

#[test]
fn a_link_that_leads_back_to_its_endpoint_ends() {
    let mut config = config("a", &["10.0.0.2:7000"]);
    set(&mut config, "transport", "tcp");
    let now = Net::new(0, 0).now();
    let mut endpoint = Endpoint::new(&config, address(0), now, [1; 32]).unwrap();
    endpoint.handle_timeout(now);
    let Some(Transmit::Connect { link, to }) = endpoint.poll_transmit() else { panic!("it calls its seed") };
    let mut bytes = endpoint.link_output(link).to_vec();
    assert!(to == address(1) && !bytes.is_empty());
    endpoint.handle_link_written(now, link, bytes.len());
    endpoint.handle_link_data(now, link, &mut bytes);
    assert_eq!(endpoint.poll_transmit(), Some(Transmit::Close { link }));
}

#[test]
fn others_tell_a_killed_endpoint_from_one_that_has_left() {
    let mut net = Net::new(1, 5);
    let all: Vec<usize> = (0..20).map(|i| net.start(&format!("n{i}"))).collect();
    let (dead, gone, others) = (all[7], all[8], [&all[..7], &all[9..]].concat());
    let is_live = |e: &mut Endpoint, now| e.members(now).live().count() == 20;
    net.until("all know all", |net| all.iter().all(|&i| net.call(i, is_live)));
    net.kill(dead);
    net.until("n7 is dead", |net| others.iter().all(|&i| net.state(i, "n7") == Some(MemberState::Dead)));
    net.call(gone, |e, now| e.leave(now, SECOND * 5)).unwrap();
    net.until("n8 has left", |net| others.iter().all(|&i| net.state(i, "n8") == Some(MemberState::Left)));
    let is_done = |e: &EndpointEvent| matches!(e, EndpointEvent::Cluster(e) if e.kind == EventKind::LeaveDone);
    net.until("n8 knows that", |net| net.places[gone].events.iter().any(is_done));
    assert_eq!(net.call(gone, |e, now| e.send(now, "n0", "", b"", Sending::Reliable)).unwrap_err().code, Code::State);
    assert!(others.iter().all(|&i| net.call(i, |e, now| e.members(now).live().count() == 18)));
}

#[test]
fn the_same_calls_have_the_same_results() {
    let run = || {
        let mut net = Net::new(5, 10);
        let (a, b) = (net.start("a"), net.start("b"));
        net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
        let end = net.mono + SECOND * 5;
        net.until("some time passes", |net| net.mono > end);
        net.sent
    };
    let sent = run();
    assert!(sent.len() > 20 && sent == run());
}

#[test]
fn bad_datagrams_are_counted_and_change_nothing() {
    let mut net = Net::new(3, 0);
    let (a, b) = (net.start("a"), net.start("b"));
    net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
    let arrived = &net.sent[..net.sent.len() - net.datagrams.len()];
    let whole = arrived.iter().rfind(|bytes| bytes.len() > 60).unwrap().clone();
    let mut with_other_key = config("x", &["10.0.0.1:7000"]);
    with_other_key.keys = vec![[9; 32]];
    let mut foreign = Endpoint::new(&with_other_key, address(7), net.now(), [8; 32]).unwrap();
    foreign.handle_timeout(net.now());
    let Some(Transmit::Datagram { bytes: foreign, .. }) = foreign.poll_transmit() else { panic!("it calls its seed") };

    let now = net.now();
    for i in [a, b] {
        let endpoint = net.places[i].endpoint.as_mut().unwrap();
        let state = |e: &mut Endpoint| (e.poll_timeout(), e.members(now).version, e.counters());
        let before = state(endpoint);
        let rejected = |e: &Endpoint, why| e.rejected().find(|&(reason, _)| reason == why).unwrap().1;
        for (bytes, why) in [(&[][..], "short"), (&[7; 50], "version"), (&foreign, "key")] {
            let count = rejected(endpoint, why);
            endpoint.handle_datagram(now, address(9), &mut bytes.to_vec());
            assert_eq!(rejected(endpoint, why), count + 1, "{why}");
        }
        let count: u64 = endpoint.rejected().map(|(_, count)| count).sum();
        // One bit is wrong, in each byte of the header, of the frames and of the tag. Then the whole datagram: it was sent by
        // this endpoint itself, or has arrived before.
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            endpoint.handle_datagram(now, address(1 - i), &mut bytes);
        }
        endpoint.handle_datagram(now, address(1 - i), &mut whole.clone());
        let after: u64 = endpoint.rejected().map(|(_, count)| count).sum();
        assert_eq!(after - count, whole.len() as u64 + 1);
        assert_eq!(state(endpoint), before);
        assert!(endpoint.poll_event(now).is_none() && endpoint.poll_transmit().is_none());
    }
}

#[test]
fn a_program_that_comes_late_does_not_blame_others() {
    let mut net = Net::new(6, 0);
    let (a, b) = (net.start("a"), net.start("b"));
    net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
    assert_eq!(net.call(a, |a, _| a.counters().stalls), 0);
    // Nobody is called for a minute. Then both go on, and what was on its way arrives.
    net.mono = net.mono + SECOND * 60;
    let end = net.mono + SECOND * 10;
    net.until("some time passes", |net| net.mono > end);
    for (i, other) in [(a, "b"), (b, "a")] {
        assert!(net.call(i, |e, _| e.counters().stalls) > 0);
        assert_eq!(net.state(i, other), Some(MemberState::Alive));
        let is_death = |event: &EndpointEvent| matches!(event, EndpointEvent::Cluster(e) if e.kind == EventKind::Dead);
        assert!(!net.places[i].events.iter().any(is_death));
    }
}

#[test]
fn a_sender_waits_for_a_program_that_does_not_read() {
    let mut net = Net::new(7, 0);
    let (a, b) = (net.start("a"), net.start("b"));
    net.until("they find each other", |net| net.state(a, "b").is_some() && net.state(b, "a").is_some());
    // `a` gets bytes, but its program polls no events.
    let data = vec![1; 1 << 20];
    let mut sent = 0;
    let refused = loop {
        match net.call(b, |b, now| b.send(now, "a", "work", &data, Sending::Reliable)) {
            Ok(_) => sent += 1,
            Err(e) => break e,
        }
        assert!(sent < 100, "at most inbox_bytes and send_queue");
    };
    assert_eq!(refused.code, Code::Busy);
    let count = |net: &Net| net.places[a].events.iter().filter(|e| matches!(e, EndpointEvent::Message(_))).count();
    net.until("all arrive when the program reads", |net| count(net) == sent);
    let is_room = |e: &EndpointEvent| matches!(e, EndpointEvent::Cluster(e) if e.kind == EventKind::Writable);
    assert!(net.places[b].events.iter().any(is_room));
}

#[test]
fn a_configuration_that_an_endpoint_cannot_use_is_refused() {
    let new = |change: &dyn Fn(&mut Config), address: &str| {
        let mut config = config("a", &[]);
        change(&mut config);
        Endpoint::new(&config, address.parse().unwrap(), Now { mono: Instant::ZERO, wall: Wall(1) }, [1; 32])
    };
    let endpoint = new(&|_| {}, "10.0.0.1:7000").unwrap();
    std::thread::spawn(move || drop(endpoint)).join().expect("an endpoint may move to another thread");
    assert!(new(&|config| config.keys.clear(), "127.0.0.1:7000").is_ok());

    let check = |change: &dyn Fn(&mut Config), address: &str, code: Code, text: &str| {
        let why = new(change, address).unwrap_err();
        assert!(why.code == code && why.text.contains(text), "{why}");
    };
    check(&|config| config.name.clear(), "10.0.0.1:7000", Code::Invalid, "name is empty");
    check(&|_| {}, "10.0.0.1:0", Code::Invalid, "expected the address and port");
    check(&|_| {}, "0.0.0.0:7000", Code::Invalid, "expected the address and port");
    check(&|config| config.seeds.push("db.test:7000".into()), "10.0.0.1:7000", Code::Address, "resolves no names");
    check(&|config| config.keys.clear(), "10.0.0.1:7000", Code::Auth, "there is no key");
}

/// An endpoint with sockets on 127.0.0.1, which the thread of the test drives.
struct Driven {
    endpoint: Endpoint,
    began: std::time::Instant,
    udp: UdpSocket,
    listener: TcpListener,
    streams: BTreeMap<LinkId, TcpStream>,
    events: Vec<EndpointEvent>,
}

impl Driven {
    fn start(name: &str, seed: &str, new: &Constructor) -> Driven {
        let (addr, began) = (free_address(), std::time::Instant::now());
        let (udp, listener) = (UdpSocket::bind(addr).unwrap(), TcpListener::bind(addr).unwrap());
        udp.set_nonblocking(true).unwrap();
        listener.set_nonblocking(true).unwrap();
        let mut config = config(name, &[seed]);
        calm(&mut config);
        let endpoint = new(&config, addr, at(began), [3; 32]).unwrap();
        Driven { endpoint, began, udp, listener, streams: BTreeMap::new(), events: Vec::new() }
    }

    fn round(&mut self) {
        let (now, mut bytes) = (at(self.began), vec![0; 64 << 10]);
        while let Ok((len, from)) = self.udp.recv_from(&mut bytes) {
            self.endpoint.handle_datagram(now, from, &mut bytes[..len]);
        }
        while let Ok((stream, from)) = self.listener.accept() {
            stream.set_nonblocking(true).unwrap();
            self.streams.insert(self.endpoint.handle_link_accepted(now, from), stream);
        }
        let endpoint = &mut self.endpoint;
        self.streams.retain(|&link, stream| {
            loop {
                match stream.read(&mut bytes) {
                    Ok(len @ 1..) => endpoint.handle_link_data(now, link, &mut bytes[..len]),
                    Err(e) if e.kind() == ErrorKind::WouldBlock => return true,
                    _ => {
                        endpoint.handle_link_closed(now, link);
                        return false;
                    }
                }
            }
        });
        self.endpoint.handle_timeout(now);
        self.events.extend(std::iter::from_fn(|| self.endpoint.poll_event(now)));
        while let Some(transmit) = self.endpoint.poll_transmit() {
            match transmit {
                Transmit::Datagram { to, bytes } => _ = self.udp.send_to(&bytes, to),
                Transmit::Connect { link, to } => match TcpStream::connect(to) {
                    Ok(stream) => {
                        stream.set_nonblocking(true).unwrap();
                        self.streams.insert(link, stream);
                    }
                    Err(_) => self.endpoint.handle_link_refused(now, link),
                },
                Transmit::Close { link } => _ = self.streams.remove(&link),
                _ => panic!("{transmit:?}"),
            }
        }
        for (&link, stream) in &mut self.streams {
            // An error shows when the stream is read.
            while let Ok(count @ 1..) = stream.write(self.endpoint.link_output(link)) {
                self.endpoint.handle_link_written(now, link, count);
            }
        }
    }

    fn until(&mut self, what: &str, mut fact: impl FnMut(&mut Driven) -> bool) {
        let is_so = || {
            self.round();
            fact(self)
        };
        eventually(what, is_so, String::new);
    }

    fn has(&self, topic: &str, data: &[u8]) -> bool {
        let is_it = |event: &EndpointEvent| match event {
            EndpointEvent::Message(message) => message.topic() == topic && message.data() == data,
            _ => false,
        };
        self.events.iter().any(is_it)
    }
}

fn at(began: std::time::Instant) -> Now {
    let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    Now { mono: Instant::from_nanos(began.elapsed().as_nanos() as u64), wall: Wall(wall.as_millis() as u64) }
}

#[test]
fn an_endpoint_and_a_node_are_members_of_one_cluster() {
    let mut packing = config("node", &[]);
    calm(&mut packing);
    // The endpoint does not unpack, and gets plain packets.
    set(&mut packing, "compress_min", "100");
    let node = Witness::start(&packing);
    let heard = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let hears = heard.clone();
    node.node.on_message("*", Box::new(move |message| hears.lock().unwrap().push(message.data().to_vec()))).unwrap();
    let mut driven = Driven::start("driven", &node.address(), &Endpoint::new);
    driven.until("they find each other", |driven| {
        let view = driven.endpoint.members(at(driven.began));
        node.alive() == 2 && view.live().count() == 2
    });

    let large = vec![7; 300_000];
    let now = at(driven.began);
    driven.endpoint.send(now, "node", "large", &large, Sending::Reliable).unwrap();
    driven.endpoint.broadcast(now, "news", b"from the endpoint", ToAll::default()).unwrap();
    node.node.send("driven", "large", &large, Sending::Reliable, Wait::Now).unwrap();
    node.node.broadcast("news", b"from the node", ToAll::default(), Wait::Now).unwrap();
    driven.until("all arrives", |driven| {
        let heard = heard.lock().unwrap();
        let has_all = heard.contains(&large) && heard.contains(&b"from the endpoint".to_vec());
        has_all && driven.has("large", &large) && driven.has("news", b"from the node")
    });

    // The cluster changes its key, and the endpoint goes along.
    let key = [8; 32];
    node.node.install_key(&key, KeyScope::Everywhere(Wait::Now)).unwrap();
    let opens = |node: &Witness| node.node.keys(KeyScope::Here).unwrap().members[0].opens.len() == 2;
    driven.until("the node has the new key", |_| opens(&node));
    node.node.use_key(&key, KeyScope::Everywhere(Wait::Now)).unwrap();
    driven.endpoint.broadcast(at(driven.began), "news", b"after the change", ToAll::default()).unwrap();
    node.node.broadcast("news", b"with the new key", ToAll::default(), Wait::Now).unwrap();
    driven.until("messages arrive as before", |driven| {
        heard.lock().unwrap().contains(&b"after the change".to_vec()) && driven.has("news", b"with the new key")
    });

    drop(driven);
    node.until("the endpoint is dead", |node| node.state_of("driven") == Some(MemberState::Dead));
}
