//! DNS SRV lookups (RFC 2782). The system resolver does not support them, so this queries a name server directly.
//!
//! The `domain` crate encodes and parses the messages. A response need not include the addresses of its targets. The
//! caller then has [`add_addresses`] ask a chosen server for them, or uses the system resolver.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa, Srv};

use bruit_os::address::Target;

use bruit_base::sorted::{SortedMap, sort_by_key};

/// How long a server may take to answer. Chosen: the system's resolver waits for 5 seconds, and asks twice.
const PATIENCE: Duration = Duration::from_secs(2);

/// How often each server is asked.
const TRIES: usize = 2;

/// How many servers are asked, as in resolv.conf(5).
const SERVERS_MAX: usize = 3;

/// How soon a look-up ends after its node.
const MOMENT: Duration = Duration::from_millis(100);

/// For how many services [`add_addresses`] asks. Not derived.
const ASKED_MAX: usize = 256;

/// The longest message by UDP (RFC 1035 §4.2.1). A longer answer comes by TCP.
const DATAGRAM_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Services with the lowest value are contacted first.
    pub priority: u16,
    pub host: String,
    pub port: u16,
    /// The addresses of the host, if the server has added them.
    pub ips: Vec<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The lowest priority value first.
    pub services: Vec<Service>,
    /// How long the answer is valid.
    pub lifetime: Duration,
}

/// The service records of a name. The error says what is wrong, for people. `has_ended`: the answer is no longer
/// needed.
pub fn look_up(name: &str, server: Option<SocketAddr>, has_ended: impl Fn() -> bool) -> Result<Answer, String> {
    let system = match server {
        Some(_) => resolv_conf::Config::new(),
        // Without a file the server is on this machine (resolv.conf(5)).
        None => read_system(&bruit_os::interfaces::resolver_settings()),
    };
    let known =
        system.get_nameservers_or_local().into_iter().filter_map(|ip| match Target::parse(&ip.to_string(), 53) {
            Ok(Target::Literal(addr)) => Some(addr),
            _ => None,
        });
    let servers: Vec<SocketAddr> = server.map_or_else(|| known.take(SERVERS_MAX).collect(), |server| vec![server]);
    search(name, &system, |name| ask(name, &servers, &has_ended), &has_ended)
}

/// Asks `server` for the addresses that an answer lacks, for the targets that are `wanted`. Targets are complete names.
/// Those that the server does not know stay without an address.
pub fn add_addresses(
    answer: &mut Answer,
    server: SocketAddr,
    wanted: impl Fn(&str) -> bool,
    has_ended: impl Fn() -> bool,
) {
    let (mut kinds, mut known) = (vec![Rtype::A, Rtype::AAAA], SortedMap::<String, Vec<IpAddr>>::new());
    let lacking = answer.services.iter_mut().filter(|service| service.ips.is_empty() && wanted(&service.host));
    for Service { host, ips, .. } in lacking.take(ASKED_MAX) {
        if let Some(found) = known.get(host) {
            ips.clone_from(found);
            continue;
        }
        // A server that ignores one kind of question must not cost a timeout for each target.
        kinds.retain(|&kind| {
            let Ok(question) = question(host, kind) else { return true };
            let mut tries = (0..TRIES).take_while(|_| !has_ended());
            let Some(response) = tries.find_map(|_| exchange(&question, server, &has_ended).ok()) else { return false };
            for (ip, ttl) in addresses(&response) {
                ips.push(ip);
                answer.lifetime = answer.lifetime.min(ttl);
            }
            true
        });
        known.insert(host.clone(), ips.clone());
    }
}

/// The addresses in an answer, whatever their owner: that may be the end of a CNAME chain.
fn addresses(response: &Message<Vec<u8>>) -> Vec<(IpAddr, Duration)> {
    let Ok(records) = response.answer() else { return Vec::new() };
    let v4 = records.limit_to_in::<A>().flatten().map(|record| (record.data().addr().into(), record.ttl()));
    let v6 = records.limit_to_in::<Aaaa>().flatten().map(|record| (record.data().addr().into(), record.ttl()));
    v4.chain(v6).map(|(ip, ttl)| (ip, Duration::from_secs(ttl.as_secs().into()))).collect()
}

/// Why a name has no services.
enum Miss {
    Unknown(String),
    /// SERVFAIL, which concerns only that domain.
    DomainFailed(String),
    ServersFailed(String),
}

/// Like glibc's `res_search`: a failure other than SERVFAIL ends the search list, but the name itself is always tried.
fn search(
    name: &str,
    system: &resolv_conf::Config,
    ask: impl Fn(&str) -> Result<Answer, Miss>,
    has_ended: impl Fn() -> bool,
) -> Result<Answer, String> {
    let (mut unknown, mut failure, mut is_list_over) = (None, None, false);
    for candidate in names(name, system) {
        if is_list_over && candidate != name || has_ended() {
            continue;
        }
        match ask(&candidate) {
            Ok(answer) => return Ok(answer),
            Err(Miss::Unknown(why)) => unknown = unknown.or(Some(why)),
            Err(Miss::DomainFailed(why)) => failure = failure.or(Some(why)),
            Err(Miss::ServersFailed(why)) => {
                (failure, is_list_over) = (failure.or(Some(why)), is_list_over || candidate != name)
            }
        }
    }
    Err(failure.or(unknown).unwrap_or_default())
}

fn read_system(text: &[u8]) -> resolv_conf::Config {
    // Lines that the crate does not know are ignored, as the system does.
    resolv_conf::Config::parse_with_errors(text).0
}

/// The names to ask for: as given, and with the domains of the system's search list behind it. A name with a dot at its
/// end is complete.
fn names(name: &str, system: &resolv_conf::Config) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.into()];
    }
    let qualified = |domain: &String| format!("{name}.{}", domain.trim_matches('.')).trim_end_matches('.').to_owned();
    let is_long = name.matches('.').count() >= system.ndots as usize;
    let mut names = Vec::from_iter(is_long.then(|| name.to_owned()));
    for candidate in system.get_last_search_or_domain().map(qualified).chain([name.to_owned()]) {
        if !names.contains(&candidate) {
            names.push(candidate);
        }
    }
    names
}

/// Asks the servers in turn until one has a valid answer.
fn ask(name: &str, servers: &[SocketAddr], has_ended: &impl Fn() -> bool) -> Result<Answer, Miss> {
    let question = question(name, Rtype::SRV).map_err(Miss::Unknown)?;
    let mut problem = None;
    for server in servers.iter().cycle().take(servers.len() * TRIES) {
        let unknown = || Miss::Unknown(format!("the name server {server} knows no such service"));
        let failed = match exchange(&question, *server, has_ended) {
            Ok(answer) => match answer.header().rcode() {
                Rcode::NOERROR => return read(&answer).ok_or_else(unknown),
                Rcode::NXDOMAIN => return Err(unknown()),
                code => {
                    let text = format!("the name server {server} has failed: {code}");
                    if code == Rcode::SERVFAIL {
                        problem = Some(Miss::DomainFailed(text.clone()));
                    }
                    text
                }
            },
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                format!("no answer from the name server {server}")
            }
            Err(e) => format!("cannot query the name server {server}: {e}"),
        };
        problem.get_or_insert(Miss::ServersFailed(failed));
        if has_ended() {
            break;
        }
    }
    Err(problem.unwrap_or_else(|| Miss::ServersFailed("no name server is configured; set dns_server".into())))
}

fn question(name: &str, kind: Rtype) -> Result<Message<Vec<u8>>, String> {
    let name: Name<Vec<u8>> = name.parse().map_err(|e| format!("{name} is not a valid DNS name: {e}"))?;
    let mut id = [0; 2];
    getrandom::fill(&mut id).map_err(|e| format!("cannot get random bytes from the system: {e}"))?;
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(u16::from_ne_bytes(id));
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((name, kind)).map_err(|e| e.to_string())?;
    Ok(message.into_message())
}

fn exchange(
    question: &Message<Vec<u8>>,
    server: SocketAddr,
    has_ended: &impl Fn() -> bool,
) -> io::Result<Message<Vec<u8>>> {
    let here: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    bruit_os::descriptors::fill_standard();
    let socket = UdpSocket::bind((here, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(MOMENT))?;
    socket.send(question.as_slice())?;
    let deadline = Instant::now() + PATIENCE;
    let mut buf = [0; DATAGRAM_MAX];
    loop {
        match socket.recv(&mut buf) {
            Ok(len) => match Message::from_octets(buf[..len].to_vec()) {
                Ok(answer) if answer.is_answer(question) => {
                    return if answer.header().tc() { by_stream(question, server) } else { Ok(answer) };
                }
                // An answer to an earlier question, or a forged one.
                _ if Instant::now() < deadline => {}
                _ => return Err(ErrorKind::TimedOut.into()),
            },
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                if Instant::now() >= deadline || has_ended() {
                    return Err(e);
                }
            }
            Err(e) => return Err(e),
        }
    }
}

/// The answer is too long for a datagram. RFC 1035 §4.2.2: two bytes with the length stand before each message.
fn by_stream(question: &Message<Vec<u8>>, server: SocketAddr) -> io::Result<Message<Vec<u8>>> {
    bruit_os::descriptors::fill_standard();
    let mut stream = bruit_os::socket::connect(server, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let len = question.as_slice().len() as u16;
    stream.write_all(&[&len.to_be_bytes(), question.as_slice()].concat())?;
    let mut len = [0; 2];
    stream.read_exact(&mut len)?;
    let mut bytes = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut bytes)?;
    let answer = Message::from_octets(bytes).ok().filter(|answer| answer.is_answer(question));
    answer.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it sent an invalid response"))
}

/// `None`: there are no services. A record that is damaged is left out.
fn read(answer: &Message<Vec<u8>>) -> Option<Answer> {
    let mut ips: SortedMap<String, Vec<IpAddr>> = SortedMap::new();
    let mut add = |host: String, ip: IpAddr| ips.entry(host.to_ascii_lowercase()).or_default().push(ip);
    if let Ok(additional) = answer.additional() {
        for record in additional.limit_to_in::<A>().flatten() {
            add(record.owner().to_string(), record.data().addr().into());
        }
        for record in additional.limit_to_in::<Aaaa>().flatten() {
            add(record.owner().to_string(), record.data().addr().into());
        }
    }
    let (mut services, mut lifetime) = (Vec::new(), None);
    for record in answer.answer().ok()?.limit_to_in::<Srv<_>>().flatten() {
        let (data, ttl) = (record.data(), Duration::from_secs(record.ttl().as_secs().into()));
        let host = data.target().to_string();
        // RFC 2782: a dot as the target says that there is no such service here.
        if host.is_empty() || host == "." || data.port() == 0 {
            continue;
        }
        lifetime = Some(lifetime.map_or(ttl, |shortest: Duration| shortest.min(ttl)));
        let ips = ips.get(&host.to_ascii_lowercase()).cloned().unwrap_or_default();
        services.push(Service { priority: data.priority(), host, port: data.port(), ips });
    }
    sort_by_key(&mut services, |service| service.priority);
    lifetime.map(|lifetime| Answer { services, lifetime })
}

/// For `fuzz/`: any bytes as the answer of a name server.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    if let Some(answer) = Message::from_octets(bytes.to_vec()).ok().as_ref().and_then(read) {
        assert!(!answer.services.is_empty() && answer.services.iter().all(|service| service.port > 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn short_names_are_searched_as_the_system_does() {
        let system =
            read_system(b"search shop.svc.test svc.test\noptions ndots:3 some-new-option\nnameserver 10.0.0.53\n");
        assert_eq!(names("_a._tcp.b.", &system), ["_a._tcp.b."]);
        assert_eq!(names("_a._tcp.b", &system), ["_a._tcp.b.shop.svc.test", "_a._tcp.b.svc.test", "_a._tcp.b"]);
        assert_eq!(names("_a._tcp.b.c", &system)[0], "_a._tcp.b.c");
        assert_eq!(names("_a._tcp.b", &resolv_conf::Config::new()), ["_a._tcp.b"]);
    }

    #[test]
    fn the_search_outlasts_failed_domains_and_the_root() {
        let system = read_system(b"search broken . refused skipped\noptions ndots:5\n");
        assert_eq!(names("_a", &system), ["_a.broken", "_a", "_a.refused", "_a.skipped"]);
        let (system, asked) = (read_system(b"search broken refused skipped\n"), std::cell::RefCell::new(Vec::new()));
        let ask = |name: &str| {
            asked.borrow_mut().push(name.to_owned());
            match name {
                "_a" => Ok(Answer::default()),
                "_a.broken" => Err(Miss::DomainFailed(name.into())),
                _ => Err(Miss::ServersFailed(name.into())),
            }
        };
        assert!(search("_a", &system, ask, || false).is_ok());
        assert_eq!(asked.take(), ["_a.broken", "_a.refused", "_a"]);
    }

    proptest! {
        #[test]
        fn no_answer_panics(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            if let Ok(message) = Message::from_octets(bytes) {
                let _ = read(&message);
            }
        }
    }
}
