//! Opens what a node needs in order to start: UDP and TCP sockets on one port, the envelope for its packets, and the
//! identity of this run.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::{BorrowedFd, RawFd};
use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Instant as Clock;

use crossbeam_channel::bounded;
use socket2::{Socket, Type};
use zeroize::Zeroizing;

use super::identity::{self, IdentityFile};
use crate::discovery::resolver::Done;
use crate::net::cuts::Cuts;
use crate::net::packing::Packing;
use crate::net::pairing::Pairing;
use crate::net::sockets::Sockets;
use crate::net::tcp::{self, Lent};
use crate::types::Adopt;
use bruit_os::address::{DEFAULT_PORT, Target, zone_of};
use bruit_os::advertise::advertised;
use bruit_os::clock;
use bruit_os::fork::Listed;
use bruit_os::process::Marker;
use bruit_os::random::random;
use bruit_os::udp::{Udp, local};
use bruit_proto::config::Config;
use bruit_proto::config::address::port_alone;
use bruit_proto::engine::{Engine, Identity};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{Epoch, NodeName};
use bruit_proto::key_memory::KeyVec;
use bruit_proto::link::LinkLimits;
use bruit_proto::time::Duration;
use bruit_proto::wire::envelope::{Envelope, Keyring, Limits, PAIR_MORE, run_key};
use bruit_proto::wire::identity::Verifier;

/// With port 0, how many ports to try for one that is free for both UDP and TCP.
const PORTS_TRIED: usize = 64;

/// How long resolving `bind` and `advertise` may take, if they are host names.
const RESOLVE_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Opened {
    pub sockets: Sockets,
    /// On the heap, because each move of its 9 kB would touch further pages of the caller's stack.
    pub engine: Box<Engine>,
    pub address: SocketAddr,
    /// The reason if anybody can join, read messages and forge them.
    pub open_to_all: Option<&'static str>,
}

/// Resolves a host name: see [`resolve`](crate::discovery::resolver::resolve).
pub(super) type LookUp<'a> = &'a dyn Fn(String, u16, Done);

/// `keys`: those of the cluster. `config` has only their fingerprints.
pub(crate) fn open(
    config: &Arc<Config>,
    keys: KeyVec<[u8; 32]>,
    adopt: Adopt,
    name: &NodeName,
    look_up: LookUp<'_>,
) -> Result<Opened> {
    let bind = match port_alone(&config.bind) {
        Some(port) if config.prefer_ipv6 => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        _ => address(&config.bind, DEFAULT_PORT, "bind", config, look_up)?,
    };
    let Bound { mut udp, listener, lent } = bind_sockets(config, adopt, bind)?;
    let bound = local(&listener).map_err(|e| Error::io("cannot read the bound address", &e))?;
    let of_udp =
        udp.as_ref().map(Udp::local_addr).transpose().map_err(|e| Error::io("cannot read the bound address", &e))?;
    let openness = match config.keys.is_empty() {
        true => Some("no key is configured"),
        false => (!config.is_sealed()).then_some("plaintext is not refused"),
    };
    let reachable = [Some(bound), of_udp].into_iter().flatten().find(|at| !at.ip().is_loopback());
    if let (Some(at), Some(why), false) = (reachable, openness, config.insecure_plaintext) {
        return Err(Error::new(
            Code::Auth,
            format!(
                "{why}, and {at} can be reached from outside: add a key, bind to 127.0.0.1, or set insecure_plaintext = true"
            ),
        ));
    }
    if let Some(udp) = udp.as_mut().filter(|_| config.recv_buffer > 0) {
        udp.set_recv_buffer(config.recv_buffer).map_err(|e| Error::io("cannot set recv_buffer", &e))?;
    }
    let address = match config.advertise.as_str() {
        "" => advertised(bound, config.prefer_ipv6),
        text if text.contains('%') => {
            let why = "the zone after '%' names an interface of this machine, and means nothing to other members";
            return Err(Error::new(Code::Address, format!("advertise = {text:?}: {why}; leave it out")));
        }
        text => {
            let told = address(text, bound.port(), "advertise", config, look_up)?;
            let ip = if told.ip().is_unspecified() { advertised(bound, config.prefer_ipv6).ip() } else { told.ip() };
            SocketAddr::new(ip, if told.port() == 0 { bound.port() } else { told.port() })
        }
    };
    let now = clock::now();
    let mut identity = match config.identity.as_str() {
        "" => None,
        path => Some(IdentityFile::open(Path::new(path))?),
    };
    let secret = Zeroizing::new(random()?);
    let (run, run_key) = run_key(&secret);
    let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
    let start = identity.as_mut().map_or(Ok(clock::wall().0), IdentityFile::begin_run)?;
    let me = Identity { name: name.clone(), epoch: Epoch::at(start), run, address };
    let mut envelope = Envelope::new(&config.cluster, &[], run, random()?, limits);
    if has_aes() {
        envelope.use_aes(config.max_datagram);
    }
    envelope.set_keyring(Keyring { keys, plaintext: config.plaintext, changed: 0, is_private: false });
    if identity.is_some() {
        envelope.begin_pairs(*secret);
    }
    let authority = identity::unhex(&config.identity_authority);
    let pairing = || Pairing::new(Verifier::new(&config.cluster, authority, config.identity_required));
    let room = if identity.is_some() { PAIR_MORE } else { 0 };
    let sockets = Sockets {
        pairing: identity.as_ref().map(|_| pairing()),
        envelope: RwLock::new(envelope),
        _lent: lent,
        zone: AtomicU32::new(zone_of(bound)),
        udp,
        listener,
        links: LinkLimits::of(config),
        datagram_max: config.max_datagram - room,
        is_reachable: config.reachable,
        stall_threshold: config.stall_threshold,
        packing: Packing::new(config.compress_min),
        cuts: Cuts::default(),
        carrier: OnceLock::new(),
        marker: OnceLock::new(),
    };
    let mut engine = Box::new(Engine::new(config.clone(), me, now, random()?));
    engine.offer_replica_lists();
    super::data_dir::list_stores(&config.data_dir).for_each(|key| engine.set_stored(key, true));
    if !config.quorum.is_empty()
        && let Some(marker) = sockets.marker.get_or_init(|| Marker::new(run))
    {
        engine.set_process(marker.process());
    }
    if let Some(identity) = identity.map(|file| file.identity()) {
        let proof = identity.proof(&run_key);
        engine.prove_identity(identity, start, &proof);
    }
    Ok(Opened { sockets, engine, address, open_to_all: openness })
}

/// Whether the processor has instructions for AES-GCM.
fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    let has = std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    let has = std::arch::is_aarch64_feature_detected!("aes") && std::arch::is_aarch64_feature_detected!("pmull");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let has = false;
    has
}

struct Bound {
    udp: Option<Udp>,
    listener: Listed<Socket>,
    lent: Option<Lent>,
}

/// Binds UDP and TCP to one port.
fn bind_sockets(config: &Config, adopt: Adopt, bind: SocketAddr) -> Result<Bound> {
    let wants_udp = !config.has_streams_only();
    let adopted_udp = adopt.udp.filter(|_| wants_udp).map(|fd| adopted(fd, "UDP", Type::DGRAM)).transpose()?;
    let adopted_tcp = adopt.tcp.map(|fd| adopted(fd, "TCP", Type::STREAM)).transpose()?;
    if let (Some((_, udp)), Some((_, tcp))) = (&adopted_udp, &adopted_tcp)
        && udp.port() != tcp.port()
    {
        let text = format!(
            "the adopted UDP socket is bound to {udp} and the TCP socket to {tcp}: expected the same port, because members \
             advertise only one; both sockets are unchanged"
        );
        return Err(Error::new(Code::Invalid, text));
    }
    let lent = match &adopted_tcp {
        Some((socket, _)) => Lent::note(socket).map_err(|e| unusable("TCP", &e))?,
        None => None,
    };
    if adopted_udp.is_none() && adopted_tcp.is_none() && wants_udp {
        let (udp, listener) = bind_both(bind)?;
        return Ok(Bound { udp: Some(udp), listener, lent });
    }
    let at = adopted_udp.as_ref().or(adopted_tcp.as_ref()).map_or(bind, |(_, at)| *at);
    let udp = match adopted_udp {
        Some((socket, _)) => Some(Udp::adopt(socket).map_err(|e| unusable("UDP", &e))?),
        None if wants_udp => Some(Udp::bind(at).map_err(|e| cannot_bind("UDP", at, &e))?),
        None => None,
    };
    let listener = match adopted_tcp {
        Some((socket, _)) => tcp::adopt(socket).map_err(|e| unusable("TCP", &e))?,
        None => tcp::listen(at).map_err(|e| cannot_bind("TCP", at, &e))?,
    };
    Ok(Bound { udp, listener, lent })
}

fn bind_both(bind: SocketAddr) -> Result<(Udp, Listed<Socket>)> {
    let mut tries = 0;
    loop {
        let udp = Udp::bind(bind).map_err(|e| cannot_bind("UDP", bind, &e))?;
        let at = udp.local_addr().map_err(|e| cannot_bind("UDP", bind, &e))?;
        match tcp::listen(at) {
            Ok(tcp) => return Ok((udp, tcp)),
            // The system chose a port that is in use for TCP. It will choose another one next time.
            Err(e) if bind.port() == 0 && e.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {
                tries += 1;
            }
            Err(e) => return Err(cannot_bind("TCP", at, &e)),
        }
    }
}

fn cannot_bind(what: &str, at: SocketAddr, e: &io::Error) -> Error {
    Error::io(format!("cannot bind {what} to {at}"), e)
}

fn unusable(what: &str, e: &io::Error) -> Error {
    Error::io(format!("cannot use the {what} socket"), e)
}

/// Where the application's sockets are bound. Without them, and if they are unusable, this is `None`.
pub(crate) fn bound_at(adopt: Adopt) -> Option<SocketAddr> {
    let udp = adopt.udp.and_then(|fd| adopted(fd, "UDP", Type::DGRAM).ok());
    let either = udp.or_else(|| adopt.tcp.and_then(|fd| adopted(fd, "TCP", Type::STREAM).ok()));
    either.map(|(_, at)| at)
}

/// Duplicates the application's socket, and reads the address to which it is bound.
fn adopted(fd: RawFd, what: &str, kind: Type) -> Result<(Socket, SocketAddr)> {
    let socket = duplicate(fd).map_err(|e| unusable(what, &e))?;
    let (found, at) = (socket.r#type().map_err(|e| unusable(what, &e))?, local(&socket));
    let at = at.map_err(|e| unusable(what, &e))?;
    let refused = |why: &str| {
        let text = format!("the adopted {what} socket (descriptor {fd}) {why}; it is unchanged");
        Err(Error::new(Code::Invalid, text))
    };
    match () {
        () if found != kind => refused("is of another type"),
        () if at.port() == 0 => refused("is not bound: expected one with an address and a port"),
        () => Ok((socket, at)),
    }
}

#[allow(unsafe_code)]
fn duplicate(fd: RawFd) -> io::Result<Socket> {
    if fd < 0 {
        return Err(io::Error::from_raw_os_error(libc::EBADF));
    }
    // SAFETY: the descriptor is borrowed for this call only. The application promised that it is open; if it is not,
    // dup fails.
    let own = unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()?;
    Ok(Socket::from(own))
}

/// The address that an option names. A host name is resolved.
pub(super) fn address(
    text: &str,
    default_port: u16,
    what: &str,
    config: &Config,
    look_up: LookUp<'_>,
) -> Result<SocketAddr> {
    match Target::parse(text, default_port)? {
        Target::Literal(addr) => Ok(addr),
        Target::Name { host, port } => {
            let (tell, told) = bounded(1);
            look_up(host, port, Box::new(move |found| _ = tell.try_send(found)));
            let no = |why: String| Error::new(Code::Address, format!("{what} = {text:?} does not resolve: {why}"));
            match told.recv_deadline(Clock::now() + RESOLVE_TIME) {
                Ok(Ok(found)) => {
                    let preferred = found.iter().find(|addr| addr.is_ipv6()).filter(|_| config.prefer_ipv6);
                    preferred.or(found.first()).copied().ok_or_else(|| no("no address".into()))
                }
                Ok(Err(e)) => Err(no(e.to_string())),
                Err(_) => Err(no(format!("no answer within {RESOLVE_TIME:?}"))),
            }
        }
    }
}
