//! The WebSocket transport: the node's listener, and connections to `ws://` and `wss://` seeds.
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

use super::Shared;
use super::open::address;
use crate::delivery::logging::level;
use crate::net::dial::{Attempt, Dialing};
use crate::net::proxy::Greeting;
use crate::net::tcp;
use crate::net::websocket::{Certificate, Dial, Done, Host, WebSockets};
use crate::stats::Tally;
use bruit_os::clock;
use bruit_proto::config::websocket::split;
use bruit_proto::config::{Config, DEFAULT_PORT};
use bruit_proto::engine::Inbound;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::link::{is_stand_in, stand_in};
use bruit_proto::outbox::{Packet, Via};

/// How many URLs have an address at a time. Beyond that the oldest one loses it, and gets another one when it is used
/// again. Chosen: far more than the seeds of a node.
const URLS_MAX: usize = 1024;

/// The first number of a stand-in address for a URL. Those of other peers begin at 1.
const FIRST: u64 = 1 << 63;

const TARGET: &str = "bruit::websocket";

pub(super) use crate::net::websocket::Listener;

/// What a node knows about links through HTTP.
#[derive(Default)]
pub(super) struct HttpLinks {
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
}

impl Urls {
    fn at(&mut self, addr: SocketAddr) -> Option<&mut Url> {
        self.known.iter_mut().find(|url| url.addr == addr)
    }
}

impl Shared {
    /// The port for WebSockets, if the configuration has one.
    pub(super) fn open_websockets(self: &Arc<Self>, config: &Config) -> Result<Option<Listener>> {
        if config.websocket.is_empty() {
            return Ok(None);
        }
        let refuse = |text| Error::new(Code::Invalid, text);
        let files = (&*config.websocket_cert, &*config.websocket_key);
        let certificate = match files {
            ("", _) => None,
            (cert, key) => Some(Certificate::read(cert, key).map_err(refuse)?),
        };
        let at = address(&config.websocket, DEFAULT_PORT, "websocket", config, &|host, port, done| {
            self.look_up(host, port, done);
        })?;
        let socket = tcp::listen(at).map_err(|e| Error::io(format!("cannot bind websocket = {at}"), &e))?;
        Ok(Some(Listener { socket, certificate }))
    }

    pub(super) fn listen_for_websockets(self: &Arc<Self>, listener: Listener) {
        let (host, config): (Arc<dyn Host>, _) = (self.clone(), self.config.lock().clone());
        if let Err(e) = self.http_links.sockets.listen(&host, &config, listener) {
            self.warn(format!("cannot accept WebSockets: {e}"));
        }
    }

    /// Links that the event loop has closed still send their last bytes.
    pub(super) fn close_websockets(&self) {
        self.http_links.sockets.close();
    }

    pub(super) fn have_websockets_ended(&self, deadline: Option<Clock>) -> bool {
        self.http_links.sockets.wait(deadline)
    }

    /// The address by which the engine knows a URL.
    pub(super) fn address_of_url(&self, text: &str) -> SocketAddr {
        let mut urls = self.http_links.urls.lock();
        if let Some(url) = urls.known.iter().find(|url| url.text == text) {
            return url.addr;
        }
        if urls.known.len() == URLS_MAX {
            urls.known.pop_front();
        }
        let addr = stand_in(FIRST + urls.count);
        urls.count += 1;
        urls.known.push_back(Url { text: text.into(), addr, run: None });
        self.http_links.any.store(true, Release);
        addr
    }

    /// The URL that an address stands for.
    pub(super) fn url_at(&self, addr: SocketAddr) -> Option<String> {
        let is_one = is_stand_in(addr) && self.http_links.any.load(Acquire);
        is_one.then(|| self.http_links.urls.lock().at(addr).map(|url| url.text.clone()))?
    }

    /// A packet has arrived. Remembers which member answers at a URL.
    pub(super) fn note_url(&self, packet: &Inbound<'_>) {
        if !packet.stranger
            && is_stand_in(packet.from)
            && self.http_links.any.load(Acquire)
            && let Some(url) = self.http_links.urls.lock().at(packet.from)
        {
            url.run = Some(packet.run);
        }
    }

    /// Packets by stream to a member that has answered at a URL go there.
    pub(super) fn send_by_url(&self, packets: &mut [Packet]) {
        if !self.http_links.any.load(Acquire) {
            return;
        }
        let urls = self.http_links.urls.lock();
        for packet in packets.iter_mut().filter(|packet| packet.to.via == Via::Stream && packet.to.run.is_some()) {
            if let Some(url) = urls.known.iter().find(|url| url.run == packet.to.run) {
                packet.to.addr = url.addr;
            }
        }
    }

    /// The event loop calls this, so it never waits.
    pub(super) fn dial_url(self: &Arc<Self>, url: String, attempt: Attempt) -> io::Result<Dialing> {
        let node = self.clone();
        self.callbacks.finders.dials.run(move || {
            if attempt.is_over() {
                return;
            }
            let (host, config): (Arc<dyn Host>, _) = (node.clone(), node.config.lock().clone());
            // The causes of its failures should arrive before the event loop gives up.
            let patience = config.link_timeout * 7 / 8;
            match node.connect_to_host(&url, Clock::now() + patience) {
                Ok(socket) => {
                    let until = clock::mono() + patience;
                    let done: Done = {
                        let (node, attempt) = (node.clone(), attempt.clone());
                        Box::new(move |link| node.dialed(attempt, link.map_err(io::Error::other)))
                    };
                    if let Err(e) = node.http_links.sockets.dial(&host, &config, Dial { url, socket, until, done }) {
                        node.dialed(attempt, Err::<Socket, _>(e));
                    }
                }
                Err(e) => node.dialed(attempt, Err::<Socket, _>(e)),
            }
        })?;
        Ok(Dialing::Elsewhere)
    }

    /// Connects to the host of a URL, through the proxy if there is one. Waits until then.
    fn connect_to_host(self: &Arc<Self>, url: &str, until: Clock) -> io::Result<Socket> {
        let target = split(url).ok_or(io::ErrorKind::InvalidInput)?;
        let stream = match self.proxy().map(Arc::new) {
            None => self.connect(target.host, target.port, until)?,
            Some(proxy) => {
                let greeting = Greeting::new(proxy.clone(), target.host, target.port);
                let stream = self.connect(&proxy.host, proxy.port, until).map_err(|e| greeting.unreachable(&e))?;
                pass_proxy(&stream, greeting, until)?;
                stream
            }
        };
        // It works without this option, too.
        let _ = stream.set_nodelay(true);
        stream.set_nonblocking(true)?;
        Ok(stream.into())
    }

    fn connect(self: &Arc<Self>, host: &str, port: u16, until: Clock) -> io::Result<TcpStream> {
        let addrs = match host.parse::<IpAddr>() {
            Ok(ip) => vec![SocketAddr::new(ip, port)],
            Err(_) => {
                let (tell, told) = bounded(1);
                self.look_up(host.into(), port, Box::new(move |found| _ = tell.try_send(found)));
                let found = told.recv_deadline(until).map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
                found.map_err(|e| io::Error::other(format!("{host} does not resolve: {e}")))?
            }
        };
        let mut failure = io::Error::other(format!("{host} has no address"));
        for (at, addr) in addrs.iter().enumerate() {
            // Those that are left get their share of the time.
            let share = until.saturating_duration_since(Clock::now()) / (addrs.len() - at) as u32;
            if share.is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            match TcpStream::connect_timeout(addr, share) {
                Ok(stream) => return Ok(stream),
                Err(e) => failure = e,
            }
        }
        Err(failure)
    }
}

/// Asks the proxy at the other end for the connection.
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

impl Host for Shared {
    fn accepted(self: Arc<Self>, link: Socket, from: SocketAddr) {
        Shared::log(&self, level::DEBUG, TARGET, || format!("a WebSocket from {from} is open"));
        // Behind a proxy, `from` is the address of that. It says nothing about where the member is.
        Shared::accepted(&self, link, None);
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn log(self: Arc<Self>, level: i32, text: String) {
        Shared::log(&self, level, TARGET, || text);
    }
}
