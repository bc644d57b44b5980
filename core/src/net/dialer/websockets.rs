//! The WebSocket transport: the node's listener, and connections to `ws(s)://` and `http(s)://` seeds.
//!
//! The engine identifies seeds by IP address, so each URL gets a placeholder address. The node remembers which member
//! responded at the URL, and reconnects to it the same way, because its advertised address may be unreachable.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::time::Instant as Clock;

use crossbeam_channel::bounded;
use socket2::Socket;

use super::{DialHost, dialed, environment, proxy};
use crate::context::Context;
use crate::delivery::logging::level;
use crate::net::bind::resolve_option;
use crate::net::dial::{Attempt, Dialing};
use crate::net::proxy::Greeting;
use crate::net::tcp;
use crate::net::tls::Certificate;
use crate::net::websocket::{self, Dial, Done, Greet, Listener, WebSockets};
use crate::stats::Tally;
use bruit_os::clock;
use bruit_proto::config::websocket::split;
use bruit_proto::config::{Config, DEFAULT_PORT};
use bruit_proto::engine::Inbound;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::link::{is_stand_in, stand_in};
use bruit_proto::outbox::{Packet, Via};

/// The maximum number of URLs with a stand-in address. The oldest loses its address, and gets a new one on its next use. Far more
/// than a node has seeds.
const URLS_MAX: usize = 1024;

/// The first number of a stand-in address for a URL. Those of other peers begin at 1.
const FIRST: u64 = 1 << 63;

const TARGET: &str = "bruit::websocket";

/// A node's WebSockets, and the URLs of its seeds.
#[derive(Default)]
pub(crate) struct HttpLinks {
    sockets: WebSockets,
    urls: bruit_os::lock::Mutex<Urls>,
    /// Whether there may be a URL. Most nodes have none, and then no packet takes the lock.
    any: AtomicBool,
}

#[derive(Default)]
struct Urls {
    count: u64,
    known: VecDeque<Url>,
}

struct Url {
    text: String,
    addr: SocketAddr,
    /// The member that has answered there.
    run: Option<RunId>,
    /// For the target of an SRV record: the server's name in TLS and HTTP, and the addresses that came with the record.
    name: Option<String>,
    ips: Vec<IpAddr>,
}

impl Urls {
    fn at(&mut self, addr: SocketAddr) -> Option<&mut Url> {
        self.known.iter_mut().find(|url| url.addr == addr)
    }
}

impl HttpLinks {
    /// Binds the WebSocket port, if one is configured.
    pub fn bind(&self, node: &Arc<impl Context>, config: &Config) -> Result<Option<Listener>> {
        if config.websocket.is_empty() {
            return Ok(None);
        }
        let refuse = |text| Error::new(Code::Invalid, text);
        let files = (&*config.websocket_cert, &*config.websocket_key);
        let certificate = match files {
            ("", _) => None,
            (cert, key) => Some(Certificate::read("websocket", cert, key).map_err(refuse)?),
        };
        let at = resolve_option(node, &config.websocket, DEFAULT_PORT, "websocket", config)?;
        let socket = tcp::listen(at).map_err(|e| Error::io(format!("cannot bind websocket = {at}"), &e))?;
        Ok(Some(Listener { socket, certificate }))
    }

    pub fn listen(&self, node: &Arc<impl DialHost>, listener: Listener) {
        let (host, config): (Arc<dyn websocket::Host>, _) = (node.clone(), node.config());
        if let Err(e) = self.sockets.listen(&host, &config, listener) {
            node.warn(format!("cannot accept WebSockets: {e}"));
        }
    }

    /// Links that the event loop has closed still send their last bytes.
    pub fn close(&self) {
        self.sockets.close();
    }

    pub fn join(&self, deadline: Option<Clock>) -> bool {
        self.sockets.wait(deadline)
    }

    /// The address by which the engine knows a URL.
    pub fn address_of_url(&self, text: &str) -> SocketAddr {
        self.address_of_target(text, None, Vec::new())
    }

    /// The same for a URL whose server has another `name` than its host, or whose host is known to have `ips`.
    pub fn address_of_target(&self, text: &str, name: Option<&str>, ips: Vec<IpAddr>) -> SocketAddr {
        let mut urls = self.urls.lock();
        if let Some(url) = urls.known.iter_mut().find(|url| url.text == text && url.name.as_deref() == name) {
            url.ips = ips;
            return url.addr;
        }
        if urls.known.len() == URLS_MAX {
            urls.known.pop_front();
        }
        let addr = stand_in(FIRST + urls.count);
        urls.count += 1;
        urls.known.push_back(Url { text: text.into(), addr, run: None, name: name.map(Into::into), ips });
        self.any.store(true, Release);
        addr
    }

    /// The URL that an address stands for.
    pub fn url_at(&self, addr: SocketAddr) -> Option<String> {
        let is_one = is_stand_in(addr) && self.any.load(Acquire);
        is_one.then(|| self.urls.lock().at(addr).map(|url| url.text.clone()))?
    }

    /// Records which member responds at a URL.
    pub fn note_url(&self, packet: &Inbound<'_>) {
        if !packet.stranger
            && is_stand_in(packet.from)
            && self.any.load(Acquire)
            && let Some(url) = self.urls.lock().at(packet.from)
        {
            url.run = Some(packet.run);
        }
    }

    /// Redirects stream packets to the URL at which their member responded.
    pub fn send_by_url(&self, packets: &mut [Packet]) {
        if !self.any.load(Acquire) {
            return;
        }
        let urls = self.urls.lock();
        for packet in packets.iter_mut().filter(|packet| packet.to.via == Via::Stream && packet.to.run.is_some()) {
            if let Some(url) = urls.known.iter().find(|url| url.run == packet.to.run) {
                packet.to.addr = url.addr;
            }
        }
    }

    /// The event loop calls this, so it never blocks.
    pub fn dial(node: &Arc<impl DialHost>, url: String, attempt: Attempt) -> io::Result<Dialing> {
        let known = node.dialer().websockets.urls.lock().at(attempt.to).map(|url| (url.name.clone(), url.ips.clone()));
        let (name, ips) = known.ok_or(io::ErrorKind::NotFound)?;
        let (finders, node) = (&node.callbacks().finders, node.clone());
        finders.dials.run(move || {
            if attempt.is_over() {
                return;
            }
            let (host, config): (Arc<dyn websocket::Host>, _) = (node.clone(), node.config());
            // Fail before the event loop times out, so that it learns the cause.
            let timeout = config.link_timeout * 7 / 8;
            match Self::connect_to_host(&node, &url, name.is_some().then_some(&ips), Clock::now() + timeout) {
                Ok((socket, greet)) => {
                    let until = clock::mono() + timeout;
                    let done: Done = {
                        let (node, attempt) = (node.clone(), attempt.clone());
                        Box::new(move |link| dialed(&node, attempt, link.map_err(io::Error::other)))
                    };
                    let dial = Dial { url, name, greet, socket, until, done };
                    let mut config = Config::clone(&config);
                    config.websocket_ca = node.locate(&config.websocket_ca).to_string_lossy().into();
                    if let Err(e) = node.dialer().websockets.sockets.dial(&host, &config, dial) {
                        dialed(&node, attempt, Err::<Socket, _>(e));
                    }
                }
                Err(e) => dialed(&node, attempt, Err::<Socket, _>(e)),
            }
        })?;
        Ok(Dialing::Elsewhere)
    }

    /// Connects to a URL's host, through the proxy if there is one. Blocks. `ips`: the known addresses of an SRV target.
    fn connect_to_host(
        node: &Arc<impl Context>,
        url: &str,
        ips: Option<&[IpAddr]>,
        until: Clock,
    ) -> io::Result<(Socket, Option<Greet>)> {
        let target = split(url).ok_or(io::ErrorKind::InvalidInput)?;
        let proxy = match proxy(&**node) {
            None if node.config().proxy_from_env => {
                environment::proxy((target.host, target.port), target.is_secure, |name| std::env::var(name).ok())?
            }
            configured => configured,
        };
        let host = ips.map_or_else(|| target.host.into(), |_| node.absolute(target.host));
        let (stream, greet) = match proxy.map(Arc::new) {
            None => (Self::connect(node, &host, ips.unwrap_or_default(), target.port, until)?, None),
            Some(proxy) => {
                let greeting = Greeting::new(proxy.clone(), target.host, target.port);
                let stream =
                    Self::connect(node, &proxy.host, &[], proxy.port, until).map_err(|e| greeting.unreachable(&e))?;
                pass_proxy(&stream, greeting, until)?;
                let (host, port) = (target.host.to_owned(), target.port);
                let greet: Greet = Box::new(move || Greeting::new(proxy.clone(), &host, port));
                (stream, Some(greet))
            }
        };
        // Only an optimisation.
        let _ = stream.set_nodelay(true);
        stream.set_nonblocking(true)?;
        Ok((stream.into(), greet))
    }

    fn connect(node: &Arc<impl Context>, host: &str, ips: &[IpAddr], port: u16, until: Clock) -> io::Result<TcpStream> {
        let addrs = match host.parse::<IpAddr>() {
            Ok(ip) => vec![SocketAddr::new(ip, port)],
            Err(_) if !ips.is_empty() => ips.iter().map(|&ip| SocketAddr::new(ip, port)).collect(),
            Err(_) => {
                let (tx, rx) = bounded(1);
                node.look_up(host.into(), port, Box::new(move |found| _ = tx.try_send(found)));
                let found = rx.recv_deadline(until).map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
                found.map_err(|e| io::Error::other(format!("{host} does not resolve: {e}")))?
            }
        };
        let mut failure = io::Error::other(format!("{host} has no address"));
        for (at, addr) in addrs.iter().enumerate() {
            // The remaining addresses share the remaining time.
            let share = until.saturating_duration_since(Clock::now()) / (addrs.len() - at) as u32;
            if share.is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            bruit_os::descriptors::fill_standard();
            match bruit_os::socket::connect(*addr, share) {
                Ok(stream) => return Ok(stream),
                Err(e) => failure = e,
            }
        }
        Err(failure)
    }
}

/// Performs the proxy handshake.
fn pass_proxy(mut stream: &TcpStream, mut greeting: Greeting, until: Clock) -> io::Result<()> {
    let mut answer = [0; 1024];
    loop {
        let left = until.saturating_duration_since(Clock::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        let output = greeting.output().to_vec();
        stream.write_all(&output)?;
        greeting.wrote(output.len());
        let n = stream.read(&mut answer).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => e,
        })?;
        if n == 0 {
            return Err(greeting.closed());
        }
        if greeting.read(&answer[..n])? {
            return Ok(());
        }
    }
}

impl<N: DialHost> websocket::Host for N {
    fn accepted(self: Arc<Self>, link: Socket, from: SocketAddr) {
        Context::log(&self, level::DEBUG, TARGET, || format!("a WebSocket or tunnel from {from} is open"));
        // `from` may be a reverse proxy, so it does not identify the member.
        self.dialer().accepted(&self, link);
    }

    fn tally(&self) -> &Tally {
        Context::tally(self)
    }

    fn log(self: Arc<Self>, level: i32, text: String) {
        Context::log(&self, level, TARGET, || text);
    }

    fn warn(self: Arc<Self>, text: String) {
        Context::warn(&self, text);
    }
}
