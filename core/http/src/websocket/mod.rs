//! The WebSocket transport (RFC 6455), with or without TLS, for networks that allow only HTTP.
//!
//! One thread, "bruit-ws", started on demand, serves all of a node's WebSockets. The node sees each as an ordinary link
//! over a socket pair, so untrusted clients, TLS and HTTP never delay the engine's thread.
//!
//! | file | |
//! |---|---|
//! | `mod` | the handle, and the thread with its listener |
//! | `connection` | one connection, from its opening to its end |
//! | `http` | the request that opens a WebSocket, and its answer |
//! | `body` | the body of an HTTP message |
//! | `tunnel` | links over POST requests, where the path allows no WebSocket |
//! | `watched` | a socket that the poller watches |

mod body;
mod connection;
pub mod http;
mod tunnel;
mod watched;

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use rustls::ClientConfig;
use socket2::Socket;

use crate::tls::{self, Certificate};
use bruit_base::config::websocket::{WebSocketUrl, allows_post, split};
use bruit_base::config::{Config, redact};
use bruit_base::level;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_os::anchor::Anchor;
use bruit_os::fork::Listed;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::poll::{Events, Poller, wait_guarded};
use bruit_os::tcp::{Unaccepted, unaccepted};
use bruit_os::{clock, spawn};
use connection::{Connection, Context, LINGER, MESSAGE_MAX};
use http::{Asked, Door, request_head};
use tunnel::{Failure, Origin, Sessions, Tunnel};
use watched::Watched;

pub use connection::Done;
pub use tunnel::Greet;

/// How many connections may be without a link, because their request is not complete or they are ending. A further one
/// closes the oldest. As many as the TCP port has.
const STRANGERS_MAX: usize = bruit_base::link::STRANGERS_MAX;

/// How many tunnels the listener serves beyond `max_links`: those of strangers, and those that are ending. Further ones
/// are refused. Not derived.
const SPARE_SESSIONS: usize = 4 * STRANGERS_MAX;

/// How often the trusted authorities are read again, and how often the same warning is logged.
const REFRESH: Duration = Duration::from_secs(60);

/// How long the listener rests when there are no free descriptors.
const REST: Duration = Duration::from_millis(100);

const ACCEPTS_MAX: usize = 64;

/// The listener's number. Connections have higher ones.
const LISTENER: usize = 0;

type Wire = tls::Wire<Watched>;

/// What the thread needs of a node.
pub trait Host: Send + Sync {
    /// A member has connected. `link` is a connected socket for its records.
    fn accepted(self: Arc<Self>, link: Socket, from: SocketAddr);
    fn count(&self, counter: Counter, by: u64);
    fn log(self: Arc<Self>, level: i32, text: String);
    /// Reports a WARNING event.
    fn warn(self: Arc<Self>, text: String);
}

/// The node's counters that this transport advances.
#[derive(Clone, Copy)]
pub enum Counter {
    Accepted,
    Refused,
    Failed,
    AcceptErrors,
}

/// Where a node accepts WebSockets.
pub struct Listener {
    pub socket: Listed<Socket>,
    pub certificate: Option<Certificate>,
}

/// A link to open.
pub struct Dial {
    /// A valid address with the scheme `ws`, `wss`, `http` or `https`.
    pub url: String,
    /// Replaces the host of `url` in the request and in the check of the certificate.
    pub name: Option<String>,
    /// Set if `socket` leads through a forward proxy.
    pub greet: Option<Greet>,
    /// It leads to the host of `url`. It is connected, and does not block.
    pub socket: Socket,
    pub until: Instant,
    pub done: Done,
}

/// The WebSockets of a node.
#[derive(Clone, Default)]
pub struct WebSockets(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    closed: bool,
    is_running: bool,
    poller: Option<Arc<Poller>>,
    commands: Vec<Command>,
}

enum Command {
    Listen(Listener),
    Dial(Dial),
    /// The upgrade has failed, and the URL allows POST requests instead.
    Tunnel {
        url: String,
        origin: Origin,
        until: Instant,
        done: Done,
    },
}

impl WebSockets {
    pub fn listen(&self, host: &Arc<dyn Host>, config: &Config, listener: Listener) -> io::Result<()> {
        self.command(host, config, Command::Listen(listener))
    }

    /// After an error `done` is not called.
    pub fn dial(&self, host: &Arc<dyn Host>, config: &Config, dial: Dial) -> io::Result<()> {
        self.command(host, config, Command::Dial(dial))
    }

    fn command(&self, host: &Arc<dyn Host>, config: &Config, command: Command) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if state.closed {
            return Err(io::Error::other("the node has stopped"));
        }
        if !state.is_running {
            let poller = Arc::new(Poller::new()?);
            let thread = Thread::new(self.0.clone(), host.clone(), config, poller.clone());
            spawn::spawn("bruit-ws", move || thread.run())?;
            (state.is_running, state.poller) = (true, Some(poller));
        }
        state.commands.push(command);
        state.poller.iter().for_each(|poller| poller.notify());
        Ok(())
    }

    /// From here on nothing new begins. The thread ends when the other sides have the last bytes.
    pub fn close(&self) {
        let mut state = self.0.state.lock();
        state.closed = true;
        state.poller.iter().for_each(|poller| poller.notify());
    }

    /// Waits until the thread has ended.
    pub fn wait(&self, deadline: Option<std::time::Instant>) -> bool {
        let mut state = self.0.state.lock();
        while state.is_running {
            match deadline {
                None => self.0.ended.wait(&mut state),
                Some(at) => {
                    if self.0.ended.wait_until(&mut state, at).timed_out() && state.is_running {
                        return false;
                    }
                }
            }
        }
        true
    }
}

struct Thread {
    inner: Arc<Inner>,
    host: Arc<dyn Host>,
    poller: Arc<Poller>,
    door: Door,
    token: String,
    authorities: Option<Anchor>,
    /// How long a connection may take until the WebSocket is open.
    patience: Duration,
    listener: Option<(Watched, Option<Certificate>)>,
    /// When a shortage of descriptors was logged last.
    warned: Option<Instant>,
    /// The listener is not watched until then.
    rests_until: Option<Instant>,
    /// Whom this node trusts, and when that was read.
    client: Option<(Instant, Arc<ClientConfig>)>,
    connections: SortedMap<usize, Connection>,
    /// The tunnels that this node has accepted, and those that it has dialed, with their URLs. They share the numbers
    /// of the connections.
    sessions: Sessions,
    tunnels: SortedMap<usize, (String, Box<Tunnel>)>,
    /// When a broken tunnel was logged last.
    tunnel_warned: Option<Instant>,
    next: usize,
    /// Connections that can go on without an event.
    busy: Vec<usize>,
    /// No deadline is earlier.
    look_at: Instant,
    scratch: Vec<u8>,
}

/// Marks the end of the thread, even after a panic.
struct Ending(Arc<Inner>);

impl Drop for Ending {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        (state.is_running, state.poller) = (false, None);
        let left = std::mem::take(&mut state.commands);
        self.0.ended.notify_all();
        drop(state);
        for command in left {
            if let Command::Dial(Dial { done, .. }) | Command::Tunnel { done, .. } = command {
                done(Err("the node has stopped".into()));
            }
        }
    }
}

impl Thread {
    fn new(inner: Arc<Inner>, host: Arc<dyn Host>, config: &Config, poller: Arc<Poller>) -> Thread {
        Thread {
            sessions: Sessions::new(host.clone(), poller.clone(), config.max_links + SPARE_SESSIONS),
            tunnels: SortedMap::new(),
            tunnel_warned: None,
            inner,
            host,
            poller,
            door: Door::new(&config.websocket_path, &config.websocket_token).with_origins(&config.websocket_origins),
            token: config.websocket_token.clone(),
            authorities: (!config.websocket_ca.is_empty()).then(|| Anchor::new(&config.websocket_ca)),
            patience: config.link_timeout,
            listener: None,
            warned: None,
            rests_until: None,
            client: None,
            connections: SortedMap::new(),
            next: LISTENER + 1,
            busy: Vec::new(),
            look_at: Instant::ZERO,
            scratch: vec![0; MESSAGE_MAX],
        }
    }

    fn run(mut self) {
        // It is dropped last, after all sockets are closed.
        let _ending = Ending(self.inner.clone());
        let host = self.host.clone();
        if catch_unwind(AssertUnwindSafe(|| self.work())).is_err() {
            host.log(level::CRITICAL, "a bug in bruit has ended the WebSocket thread and closed all its links".into());
        }
        drop(self);
    }

    fn work(&mut self) {
        let mut events = Events::new();
        let mut end_at = None;
        // The node closes its links when it stops. Their last bytes still leave.
        while end_at.is_none_or(|at| clock::mono() < at && self.has_links()) {
            let look_in = self.look_at.since(clock::mono());
            let timeout = if self.busy.is_empty() { look_in } else { Duration::ZERO };
            if wait_guarded(&self.poller, &mut events, Some(timeout)).is_err() {
                self.host.clone().log(level::ERROR, "the program has closed descriptors of the WebSockets".into());
                return;
            }
            let (commands, is_closed) = {
                let mut state = self.inner.state.lock();
                (std::mem::take(&mut state.commands), state.closed)
            };
            if is_closed && end_at.is_none() {
                (end_at, self.look_at) = (Some(clock::mono() + LINGER), Instant::ZERO);
            }
            // A tunnel's client may need a new connection to fetch the last bytes.
            if is_closed && self.sessions.is_empty() {
                (self.listener, self.rests_until) = (None, None);
            }
            commands.into_iter().for_each(|command| self.obey(command));
            for id in std::mem::take(&mut self.busy) {
                self.advance(id);
            }
            for event in events.iter() {
                match event.key / 2 {
                    LISTENER => self.accept(),
                    id => self.advance(id),
                }
            }
            self.look(end_at);
            self.busy.extend(self.sessions.take_woken());
        }
        std::mem::take(&mut self.connections).into_values().for_each(Connection::cancel);
        std::mem::take(&mut self.tunnels).into_values().for_each(|(_, tunnel)| tunnel.cancel("the node has stopped"));
    }

    fn has_links(&self) -> bool {
        self.connections.values().any(Connection::is_open)
            || !self.sessions.is_empty()
            || self.tunnels.values().any(|(_, tunnel)| tunnel.is_open())
    }

    /// Ends or pings connections that were silent for too long, and finds the next deadline.
    fn look(&mut self, end_at: Option<Instant>) {
        let now = clock::mono();
        if now < self.look_at {
            return;
        }
        if self.rests_until.is_some_and(|at| at <= now) {
            self.rests_until = None;
            self.watch_listener();
        }
        let due: Vec<usize> = self.connections.iter().filter(|(_, it)| it.deadline <= now).map(|(&id, _)| id).collect();
        due.into_iter().for_each(|id| self.with(id, Connection::expire));
        let is_due = |tunnel: &Tunnel| tunnel.deadline().is_some_and(|at| at <= now);
        let due: Vec<usize> = self.tunnels.iter().filter(|(_, (_, it))| is_due(it)).map(|(&id, _)| id).collect();
        due.into_iter().for_each(|id| self.advance_tunnel(id));
        let of_tunnels = self.tunnels.values().filter_map(|(_, it)| it.deadline()).chain(self.sessions.expire(now));
        // Another clock may begin at any time, so the wait has a limit.
        let deadlines = self.connections.values().map(|it| it.deadline).chain(end_at).chain(self.rests_until);
        self.look_at = deadlines.chain(of_tunnels).fold(now + REFRESH, Instant::min);
    }

    /// `id` belongs to a connection, a session or a tunnel, or to one that has ended.
    fn advance(&mut self, id: usize) {
        self.with(id, Connection::advance);
        self.sessions.advance(id);
        self.advance_tunnel(id);
    }

    fn advance_tunnel(&mut self, id: usize) {
        let Some((url, mut tunnel)) = self.tunnels.remove(&id) else { return };
        let now = clock::mono();
        match tunnel.advance(now, &mut self.scratch) {
            Ok(true) => {
                self.look_at = tunnel.deadline().map_or(self.look_at, |at| at.min(self.look_at));
                self.tunnels.insert(id, (url, tunnel));
            }
            Ok(false) => {}
            Err(Failure::Transient(why) | Failure::Permanent(why)) if !tunnel.is_open() => tunnel.cancel(&why),
            // The next tunnel may open and fail in the same way, for example at a size limit, so the dialer would never
            // warn.
            Err(Failure::Transient(why) | Failure::Permanent(why)) => {
                if self.tunnel_warned.is_none_or(|at| now.since(at) >= REFRESH) {
                    self.tunnel_warned = Some(now);
                    self.host.clone().warn(format!("the tunnel to {} has failed: {why}", redact(&url)));
                }
            }
        }
    }

    fn with(&mut self, id: usize, f: impl FnOnce(Connection, &mut Context<'_>) -> Option<Connection>) {
        let Some(connection) = self.connections.remove(&id) else { return };
        let mut cx = Context {
            now: clock::mono(),
            door: &self.door,
            host: &self.host,
            poller: &self.poller,
            scratch: &mut self.scratch,
            sessions: &mut self.sessions,
            next: &mut self.next,
        };
        if let Some(connection) = f(connection, &mut cx) {
            if connection.has_more && !self.busy.contains(&id) {
                self.busy.push(id);
            }
            self.look_at = self.look_at.min(connection.deadline);
            self.connections.insert(id, connection);
        }
    }

    fn add(&mut self, id: usize, connection: Connection) {
        self.connections.insert(id, connection);
        self.advance(id);
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Listen(Listener { socket, certificate }) => {
                self.listener = Some((Watched::new(socket, &self.poller, 2 * LISTENER), certificate));
                self.watch_listener();
            }
            Command::Dial(dial) => self.dial(dial),
            Command::Tunnel { url, origin, until, done } => {
                let random = match random() {
                    Ok(random) => random,
                    Err(why) => return done(Err(why)),
                };
                let id = self.next;
                self.next += 1;
                let tunnel = Tunnel::new(origin, self.poller.clone(), 2 * id, random, self.patience, until, done);
                self.tunnels.insert(id, (url, Box::new(tunnel)));
                self.advance_tunnel(id);
            }
        }
    }

    fn dial(&mut self, Dial { url, name, greet, socket, mut until, mut done }: Dial) {
        let Some(target) = split(&url) else { return done(Err("malformed".into())) };
        let target = WebSocketUrl { host: name.as_deref().unwrap_or(target.host), ..target };
        let (random, trust) = match (random(), target.is_secure.then(|| self.trust()).transpose()) {
            (Ok(random), Ok(trust)) => (random, trust),
            (Err(why), _) | (_, Err(why)) => return done(Err(why)),
        };
        if allows_post(&url)
            && let Some(addr) = socket.peer_addr().ok().and_then(|addr| addr.as_socket())
        {
            let tls = trust.clone().map(|trust| (trust, target.host.into()));
            let origin = Origin { addr, greet, tls, head: request_head("POST", &target, &self.token) };
            done = self.or_tunnel(url.clone(), origin, until, done);
            // Some proxies never answer an upgrade, so half of the time is reserved for the tunnel.
            until = until - until.since(clock::mono()) / 2;
        }
        let id = self.next;
        let socket = Watched::new(Listed::new(socket), &self.poller, 2 * id);
        let wire = match trust {
            None => Wire::plain(socket),
            Some(trust) => match Wire::client(socket, trust, target.host) {
                Ok(wire) => wire,
                Err(e) => return done(Err(e.to_string())),
            },
        };
        self.next += 1;
        let asked = Asked::new(&target, &self.token, random);
        self.add(id, Connection::dialed(id, wire, asked, done, until));
    }

    /// Falls back to a tunnel after any failure, because proxies refuse upgrades with all kinds of statuses, or by
    /// closing.
    fn or_tunnel(&self, url: String, origin: Origin, until: Instant, done: Done) -> Done {
        let (inner, poller) = (self.inner.clone(), self.poller.clone());
        Box::new(move |upgraded| match upgraded {
            Ok(link) => done(Ok(link)),
            Err(_) => {
                inner.state.lock().commands.push(Command::Tunnel { url, origin, until, done });
                poller.notify();
            }
        })
    }

    /// The authorities that this node trusts. Their files may have changed since the last connection.
    fn trust(&mut self) -> Result<Arc<ClientConfig>, String> {
        let now = clock::mono();
        if let Some((read, config)) = &self.client
            && now.since(*read) < REFRESH
        {
            return Ok(config.clone());
        }
        let config = tls::client(&self.authorities.as_ref().map(tls::current_path).unwrap_or_default())?;
        self.client = Some((now, config.clone()));
        Ok(config)
    }

    fn accept(&mut self) {
        for _ in 0..ACCEPTS_MAX {
            let Some((listener, certificate)) = &mut self.listener else { return };
            let now = clock::mono();
            bruit_os::descriptors::fill_standard();
            let accepted = listener.accept().and_then(|(socket, from)| {
                socket.set_nonblocking(true)?;
                // It works without this option, too.
                let _ = socket.set_tcp_nodelay(true);
                Ok((socket, from))
            });
            let (socket, from) = match accepted {
                Ok((socket, from)) => (socket, from.as_socket()),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                Err(e) if unaccepted(&e) == Unaccepted::Ended => continue,
                Err(e) => {
                    self.host.count(Counter::AcceptErrors, 1);
                    if self.warned.is_none_or(|at| now.since(at) >= REFRESH) {
                        self.warned = Some(now);
                        self.host.clone().log(level::WARNING, format!("cannot accept WebSockets: {e}"));
                    }
                    let _ = listener.want(false, false);
                    self.rests_until = Some(now + REST);
                    self.look_at = self.look_at.min(now + REST);
                    return;
                }
            };
            let Some(from) = from else { continue };
            let socket = Watched::new(Listed::new(socket), &self.poller, 2 * self.next);
            let wire = match certificate {
                None => Ok(Wire::plain(socket)),
                Some(certificate) => {
                    if let Err(why) = certificate.refresh() {
                        self.host.clone().log(level::WARNING, why);
                    }
                    Wire::server(socket, certificate)
                }
            };
            let Ok(wire) = wire else { continue };
            let id = self.next;
            self.next += 1;
            self.evict();
            self.add(id, Connection::accepted(id, wire, from, now + self.patience));
        }
    }

    /// Closes the oldest connection without a link if there are too many.
    fn evict(&mut self) {
        let mut strangers = self.connections.iter().filter(|(_, it)| it.is_without_link()).map(|(&id, _)| id);
        let oldest = strangers.next();
        if let Some(id) = oldest.filter(|_| strangers.count() + 1 >= STRANGERS_MAX) {
            self.with(id, |connection, cx| {
                connection.displace(cx);
                None
            });
        }
    }

    fn watch_listener(&mut self) {
        if let Some((listener, _)) = &mut self.listener
            && let Err(e) = listener.want(true, false)
        {
            self.host.clone().log(level::ERROR, format!("cannot poll the WebSocket port: {e}"));
        }
    }
}

fn random() -> Result<[u8; 16], String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| format!("cannot get random bytes from the system: {e}"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
