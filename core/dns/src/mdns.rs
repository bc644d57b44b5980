//! Members on one link find each other by multicast DNS (RFC 6762), without a server.
//!
//! A node that looks for `mdns+shop` asks for the service `_shop._udp.local`, and answers others that ask for it. Every
//! answer names a port, and the address is the one that the answer came from. So an answer cannot point a node at a
//! third machine.
//!
//! | | |
//! |---|---|
//! | question | At each search. It lists the members that are known, and these do not answer (§7.1). |
//! | answer | After 20 to 120 ms (§6), to all. At most one a second, however many ask. |
//! | simple resolver | A question from another port gets its own answer at once (§6.7). |
//! | announcement | Twice at the start (§8.3), and once at the end, with a lifetime of 0 (§10.1). |
//!
//! Each node has a random name on the link. It is unique, so it needs no probing (§8.1).
//!
//! The node speaks on the interfaces where it listens. One that is bound to the loopback address speaks to this machine
//! only.

mod messages;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

#[cfg(feature = "testing")]
pub use self::messages::fuzz;
use self::messages::{Names, Read, Records};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_os::address::{zone_of, zoned};
use bruit_os::descriptors;
use bruit_os::fork::Listed;
use bruit_os::interfaces;
use bruit_os::lock::Mutex;
use bruit_os::poll::{Events, Interest, Poller, wait_guarded};
use bruit_os::socket::{BINDS_TO_GROUPS, share_multicast_port};

const PORT: u16 = 5353;
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// How long a search gathers answers: a little longer than the slowest answer takes.
const SEARCH: Duration = Duration::from_millis(1300);

/// How long an answer is valid (§10: 120 seconds for records that name a host).
const LIFETIME: u32 = 120;

/// The least time between two answers (§6).
const PAUSE: Duration = Duration::from_secs(1);

/// How many members are remembered. Not derived: any one of them is enough to join.
const MEMBERS_MAX: usize = 256;

/// How many known members a question lists, so that it fits into a datagram.
const LISTED_MAX: usize = 32;

/// How many addresses of this machine the node speaks from.
const FACES_MAX: usize = 16;

/// How many datagrams one turn reads from a socket, so that a flood does not stop the timers.
const BATCH: usize = 64;

/// How many simple resolvers are answered in a second, because a source address can be forged. Not derived.
const SIMPLE_MAX: usize = 32;

/// Takes addresses until it is dropped, or the reason why there are none.
type Found = Box<dyn Fn(io::Result<Vec<SocketAddr>>) + Send>;

/// The search for members with one name, and the answers to theirs.
pub struct Link {
    names: Names,
    poller: Poller,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    has_ended: bool,
    /// Searches that the thread has yet to begin.
    searches: Vec<Found>,
}

impl Link {
    /// `name`: letters, digits and hyphens.
    pub fn new(name: &str) -> io::Result<Link> {
        let mut random = [0; 8];
        getrandom::fill(&mut random).map_err(|e| io::Error::other(e.to_string()))?;
        let names = Names::new(name, u64::from_ne_bytes(random))?;
        Ok(Link { names, poller: Poller::new()?, state: Mutex::default() })
    }

    /// Calls `found` with the addresses of members, and drops it after some time.
    pub fn ask(&self, found: Found) {
        let mut state = self.state.lock();
        if !state.has_ended {
            state.searches.push(found);
            drop(state);
            self.poller.notify();
        }
    }

    pub fn end(&self) {
        self.state.lock().has_ended = true;
        self.poller.notify();
    }

    /// The work of a thread, until [`Link::end`]. `here`: the addresses where this node listens, and nothing if it is
    /// no member.
    pub fn run(&self, here: impl Fn() -> Vec<SocketAddr>) {
        let mut talk = Talk::new(self);
        let mut events = Events::new();
        loop {
            let (has_ended, searches) = {
                let mut state = self.state.lock();
                (state.has_ended, std::mem::take(&mut state.searches))
            };
            if has_ended {
                return talk.say(&self.names.answer(Records::INSTANCE, &talk.faces, 0));
            }
            let now = Instant::now();
            if !searches.is_empty() {
                talk.listen_at(here());
                talk.begin(searches, now);
            }
            talk.on_time(now, &here);
            let timeout = talk.deadline().map(|at| at.saturating_duration_since(Instant::now()));
            // An error means that the program has closed the descriptor.
            if wait_guarded(&self.poller, &mut events, timeout).is_err() {
                self.state.lock().has_ended = true;
                return;
            }
            for ready in events.iter() {
                talk.read(ready.key, Instant::now());
            }
        }
    }
}

/// The state of the thread.
struct Talk<'a> {
    link: &'a Link,
    rng: Rng,
    /// Where the node listens.
    faces: Vec<SocketAddr>,
    /// A socket for each of them, which hears what is sent to the group there.
    ears: Vec<(SocketAddr, Listed<UdpSocket>)>,
    /// Why there is none for one of them.
    deaf: Option<io::Error>,
    searches: Vec<(Instant, Found)>,
    members: SortedMap<String, Member>,
    /// When to answer, or to announce this node.
    answer: Option<Instant>,
    wanted: Records,
    answered: Option<Instant>,
    /// How many simple resolvers have been answered since then.
    simple: (usize, Instant),
    announcements: u32,
}

struct Member {
    addrs: Vec<SocketAddr>,
    heard: Instant,
    until: Instant,
}

impl Talk<'_> {
    fn new(link: &Link) -> Talk<'_> {
        let seed = link.names.own.as_slice().iter().fold(0, |seed: u64, &byte| seed.rotate_left(5) ^ u64::from(byte));
        Talk {
            link,
            rng: Rng::new(seed),
            faces: Vec::new(),
            ears: Vec::new(),
            deaf: None,
            searches: Vec::new(),
            members: SortedMap::new(),
            answer: Some(Instant::now()),
            wanted: Records::INSTANCE,
            answered: None,
            simple: (0, Instant::now()),
            announcements: 2,
        }
    }

    /// Interfaces and addresses may have changed since the last search.
    fn listen_at(&mut self, mut here: Vec<SocketAddr>) {
        here.truncate(FACES_MAX);
        let poller = &self.link.poller;
        self.ears.retain(|(face, ear)| {
            let stays = here.contains(face);
            if !stays {
                let _ = poller.delete(&**ear);
            }
            stays
        });
        for &face in &here {
            if self.ears.iter().any(|(known, _)| *known == face) {
                continue;
            }
            let watched = ear(face.ip()).and_then(|ear| {
                poller.add(&ear, Interest { key: ear_key(&ear), readable: true, writable: false })?;
                Ok(ear)
            });
            match watched {
                Ok(ear) => self.ears.push((face, Listed::new(ear))),
                Err(e) => self.deaf = Some(e),
            }
        }
        self.faces = here;
    }

    fn begin(&mut self, searches: Vec<Found>, now: Instant) {
        self.members.retain(|_, member| member.until > now);
        let known: Vec<SocketAddr> = self.members.values().flat_map(|member| member.addrs.iter().copied()).collect();
        for found in searches {
            match self.deaf.take() {
                Some(e) if self.ears.is_empty() => found(Err(e)),
                _ if !known.is_empty() => found(Ok(known.clone())),
                _ => {}
            }
            self.searches.push((now + SEARCH, found));
        }
        // §7.1: those whose answer is more than half as old as it may get are not listed, and answer.
        let half = Duration::from_secs(LIFETIME.into()) / 2;
        let fresh = self.members.iter().filter(|(_, member)| now < member.heard + half).map(|(name, _)| name.as_str());
        let question = self.link.names.question(fresh.take(LISTED_MAX));
        self.say(&question);
    }

    fn deadline(&self) -> Option<Instant> {
        self.searches.iter().map(|(until, _)| *until).chain(self.answer).min()
    }

    fn on_time(&mut self, now: Instant, here: &impl Fn() -> Vec<SocketAddr>) {
        self.searches.retain(|(until, _)| *until > now);
        if self.answer.is_some_and(|at| at <= now) {
            self.listen_at(here());
            self.say(&self.link.names.answer(self.wanted, &self.faces, LIFETIME));
            self.answered = Some(now);
            self.announcements = self.announcements.saturating_sub(1);
            self.answer = (self.announcements > 0).then(|| now + PAUSE);
            self.wanted = self.answer.map_or(Records::NONE, |_| Records::INSTANCE);
        }
    }

    fn read(&mut self, key: usize, now: Instant) {
        let mut buf = [0; 9000];
        for _ in 0..BATCH {
            let Some(&(face, ref ear)) = self.ears.iter().find(|(_, ear)| ear_key(ear) == key) else { return };
            let Ok((len, from)) = ear.recv_from(&mut buf) else { return };
            if from.port() == PORT {
                self.take(self.link.names.read(&buf[..len]), from, now);
            } else if let Some(answer) = self.link.names.answer_simple(&buf[..len], &self.faces) {
                self.simple = if now < self.simple.1 + PAUSE { (self.simple.0 + 1, self.simple.1) } else { (1, now) };
                if self.simple.0 <= SIMPLE_MAX {
                    let _ = send(face.ip(), Some(from), &answer);
                }
            }
        }
    }

    fn take(&mut self, message: Read, from: SocketAddr, now: Instant) {
        match message {
            Read::Nothing => {}
            Read::Question(records) => {
                self.wanted = self.wanted.and(records);
                let delay = Duration::from_millis(20 + self.rng.below(100));
                let at = self.answered.map_or(now + delay, |last| (last + PAUSE).max(now + delay));
                self.answer = Some(self.answer.map_or(at, |planned| planned.min(at)));
            }
            Read::Members(members) => {
                for (name, port, lifetime) in members {
                    self.meet(name, zoned(SocketAddr::new(from.ip(), port), zone_of(from)), lifetime, now);
                }
            }
        }
    }

    fn meet(&mut self, name: String, addr: SocketAddr, lifetime: u32, now: Instant) {
        if lifetime == 0 {
            self.members.remove(&name);
            return;
        }
        if !self.members.contains_key(&name) && self.members.len() == MEMBERS_MAX {
            return;
        }
        let until = now + Duration::from_secs(lifetime.min(LIFETIME).into());
        let member = self.members.entry(name).or_insert_with(|| Member { addrs: Vec::new(), heard: now, until });
        (member.heard, member.until) = (now, until);
        if !member.addrs.contains(&addr) && member.addrs.len() < FACES_MAX {
            member.addrs.push(addr);
        }
        for (_, found) in &self.searches {
            found(Ok(vec![addr]));
        }
    }

    /// Sends to the group on every interface where the node listens. An error means that the interface has no
    /// multicast, or is down.
    fn say(&self, message: &[u8]) {
        for face in &self.faces {
            let _ = send(face.ip(), None, message);
        }
    }
}

/// The number of a socket in the poller.
fn ear_key(ear: &UdpSocket) -> usize {
    descriptors::raw(ear) as usize
}

/// Other programs of this machine use the same port.
fn shared_socket(ip: IpAddr) -> io::Result<Socket> {
    let domain = if ip.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
    bruit_os::descriptors::fill_standard();
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    share_multicast_port(&socket, domain)?;
    Ok(socket)
}

/// A socket for what is sent to the group on the interface with that address. It hears nothing else, so nothing from
/// beyond the link. On Windows it also hears unicast to the port.
fn ear(face: IpAddr) -> io::Result<UdpSocket> {
    let socket = shared_socket(face)?;
    match face {
        IpAddr::V4(ip) => {
            socket.bind(
                &SocketAddr::from((if BINDS_TO_GROUPS { GROUP_V4 } else { Ipv4Addr::UNSPECIFIED }, PORT)).into(),
            )?;
            socket.join_multicast_v4(&GROUP_V4, &ip)?;
        }
        IpAddr::V6(_) => {
            let number = number_at(face)?;
            socket.set_only_v6(true)?;
            let group = SocketAddrV6::new(GROUP_V6, PORT, 0, number).into();
            let at = if BINDS_TO_GROUPS { group } else { SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT)) };
            socket.bind(&at.into())?;
            socket.join_multicast_v6(&GROUP_V6, number)?;
        }
    }
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Sends from that address, on its interface, by default to the group.
fn send(face: IpAddr, to: Option<SocketAddr>, message: &[u8]) -> io::Result<()> {
    let socket = shared_socket(face)?;
    socket.set_nonblocking(true)?;
    let group = match face {
        IpAddr::V4(ip) => {
            socket.bind(&SocketAddr::from((ip, PORT)).into())?;
            socket.set_multicast_if_v4(&ip)?;
            socket.set_multicast_ttl_v4(255)?;
            SocketAddr::from((GROUP_V4, PORT))
        }
        IpAddr::V6(ip) => {
            let number = number_at(face)?;
            socket.set_only_v6(true)?;
            let zone = if ip.is_unicast_link_local() { number } else { 0 };
            socket.bind(&SocketAddr::from(SocketAddrV6::new(ip, PORT, 0, zone)).into())?;
            socket.set_multicast_if_v6(number)?;
            socket.set_multicast_hops_v6(255)?;
            SocketAddr::from(SocketAddrV6::new(GROUP_V6, PORT, 0, number))
        }
    };
    socket.send_to(message, &to.unwrap_or(group).into()).map(drop)
}

fn number_at(face: IpAddr) -> io::Result<u32> {
    interfaces::number_at(face).ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}
