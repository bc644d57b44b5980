//! The WebSocket transport: the node's listener, and connections to `ws(s)://` and `http(s)://` seeds.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant as Clock;

use crossbeam_channel::bounded;
use socket2::Socket;

use super::urls::Url;
use super::{DialHost, UrlTransport, dialed, environment, proxy};
use crate::context::Context;
use crate::delivery::logging::level;
use crate::net::bind::resolve_option;
use crate::net::dial::{Attempt, Dialing};
use bruit_http::proxy::Greeting;
use bruit_http::tls::Certificate;
use bruit_http::websocket::{self, Counter, Dial, Done, Greet, Listener, WebSockets};
use bruit_os::clock;
use bruit_os::tcp;
use bruit_proto::config::websocket::split;
use bruit_proto::config::{Config, DEFAULT_PORT};
use bruit_proto::error::{Code, Error, Result};

const TARGET: &str = "bruit::websocket";

impl<N: DialHost> UrlTransport<N> for WebSockets {
    fn bind(&self, node: &Arc<N>, config: &Config) -> Result<Option<Box<dyn FnOnce()>>> {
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
        let (sockets, node) = (self.clone(), node.clone());
        Ok(Some(Box::new(move || {
            let (host, config) = (host_of(&node), node.config());
            if let Err(e) = sockets.listen(&host, &config, Listener { socket, certificate }) {
                node.warn(format!("cannot accept WebSockets: {e}"));
            }
        })))
    }

    fn close(&self) {
        WebSockets::close(self);
    }

    fn join(&self, deadline: Option<Clock>) -> bool {
        self.wait(deadline)
    }

    fn dial(&self, node: &Arc<N>, Url { text: url, name, ips, .. }: Url, attempt: Attempt) -> io::Result<Dialing> {
        let (finders, node, sockets) = (&node.callbacks().finders, node.clone(), self.clone());
        finders.dials.run(move || {
            if attempt.is_over() {
                return;
            }
            let (host, config) = (host_of(&node), node.config());
            // Fail before the event loop times out, so that it learns the cause.
            let timeout = config.link_timeout * 7 / 8;
            match connect_to_host(&node, &url, name.is_some().then_some(&ips), Clock::now() + timeout) {
                Ok((socket, greet)) => {
                    let until = clock::mono() + timeout;
                    let done: Done = {
                        let (node, attempt) = (node.clone(), attempt.clone());
                        Box::new(move |link| dialed(&node, attempt, link.map_err(io::Error::other)))
                    };
                    let dial = Dial { url, name, greet, socket, until, done };
                    let mut config = Config::clone(&config);
                    config.websocket_ca = node.locate(&config.websocket_ca).to_string_lossy().into();
                    if let Err(e) = sockets.dial(&host, &config, dial) {
                        dialed(&node, attempt, Err::<Socket, _>(e));
                    }
                }
                Err(e) => dialed(&node, attempt, Err::<Socket, _>(e)),
            }
        })?;
        Ok(Dialing::Elsewhere)
    }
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
        None => (connect(node, &host, ips.unwrap_or_default(), target.port, until)?, None),
        Some(proxy) => {
            let greeting = Greeting::new(proxy.clone(), target.host, target.port);
            let stream = connect(node, &proxy.host, &[], proxy.port, until).map_err(|e| greeting.unreachable(&e))?;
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

/// A node as the transport's thread sees it.
struct Host<N>(Arc<N>);

fn host_of(node: &Arc<impl DialHost>) -> Arc<dyn websocket::Host> {
    Arc::new(Host(node.clone()))
}

impl<N: DialHost> websocket::Host for Host<N> {
    fn accepted(self: Arc<Self>, link: Socket, from: SocketAddr) {
        self.0.log(level::DEBUG, TARGET, || format!("a WebSocket or tunnel from {from} is open"));
        // `from` may be a reverse proxy, so it does not identify the member.
        self.0.dialer().accepted(&self.0, link);
    }

    fn count(&self, counter: Counter, by: u64) {
        let tally = self.0.tally();
        let counter = match counter {
            Counter::Accepted => &tally.websockets_accepted,
            Counter::Refused => &tally.websockets_refused,
            Counter::Failed => &tally.websockets_failed,
            Counter::AcceptErrors => &tally.accept_errors,
        };
        counter.fetch_add(by, Relaxed);
    }

    fn log(self: Arc<Self>, level: i32, text: String) {
        self.0.log(level, TARGET, || text);
    }

    fn warn(self: Arc<Self>, text: String) {
        self.0.warn(text);
    }
}
