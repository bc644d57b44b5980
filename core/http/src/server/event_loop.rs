//! The thread of the server: accepts connections, and serves those that are ready.

use std::cmp::Reverse;
use std::io;
use std::sync::atomic::Ordering::*;

use socket2::Socket;

use super::connection::Connection;
use super::exchange::Policy;
use super::{Answer, CONNECTIONS_MAX, FOLLOWERS_MAX, Inner, Listener, PROBES, Site, WAITING_MAX, Waker, Warn};
use crate::tls::{Certificate, Wire};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_os::clock;
use bruit_os::fork::Listed;
use bruit_os::poll::{Events, Interest, OwnPoller, wait_guarded};
use bruit_os::tcp::{Unaccepted, unaccepted};

/// The poller's key of the listener. Connections count from 1, and no number is used twice.
const LISTENER: usize = 0;

/// How long the listener rests when the process has no free descriptors.
const REST: Duration = Duration::from_millis(200);

/// How many connections are accepted between two polls. Few enough that a burst cannot evict a request before it is
/// read.
const ACCEPTS_MAX: usize = (CONNECTIONS_MAX - FOLLOWERS_MAX) / 4;

pub(super) struct EventLoop {
    listener: Listed<Socket>,
    /// Until when no connection is accepted.
    rests: Option<Instant>,
    poller: OwnPoller,
    policy: Policy,
    certificate: Option<Certificate>,
    warn: Warn,
    site: Site,
    connections: SortedMap<usize, Connection>,
    last: usize,
}

impl EventLoop {
    pub fn new(listener: Listener, poller: OwnPoller, site: Site, warn: Warn) -> io::Result<EventLoop> {
        let Listener { socket: listener, policy, certificate } = listener;
        poller.add(&*listener, Interest { key: LISTENER, readable: true, writable: false })?;
        Ok(EventLoop {
            listener,
            rests: None,
            poller,
            policy,
            certificate,
            warn,
            site,
            connections: SortedMap::new(),
            last: LISTENER,
        })
    }

    pub fn run(mut self, server: &Inner) {
        let mut events = Events::new();
        while !server.is_over.load(Acquire) {
            let next = self.connections.values().map(|connection| connection.until).chain(self.rests).min();
            let timeout = next.map(|at| at.since(clock::mono()));
            if wait_guarded(&self.poller, &mut events, timeout).is_err() {
                return;
            }
            for ready in events.iter() {
                match ready.key {
                    LISTENER => self.accept(server),
                    key => self.serve(key, server),
                }
            }
            // Feeds may have news. There are few of them.
            let following = self.connections.iter().filter(|(_, connection)| connection.follows());
            for key in following.map(|(&key, _)| key).collect::<Vec<_>>() {
                self.serve(key, server);
            }
            self.end_late_ones();
        }
        let keys: Vec<usize> = self.connections.keys().copied().collect();
        keys.into_iter().for_each(|key| self.close(key));
        let _ = self.poller.delete(&*self.listener);
    }

    fn accept(&mut self, server: &Inner) {
        for _ in 0..ACCEPTS_MAX {
            bruit_os::descriptors::fill_standard();
            let (socket, peer) = match self.listener.accept() {
                Ok((socket, from)) => (Listed::new(socket), from.as_socket().map(|from| from.ip())),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                Err(e) if unaccepted(&e) == Unaccepted::Ended => continue,
                Err(_) => return self.rest(Some(clock::mono() + REST)),
            };
            self.last += 1;
            let Ok(wire) = self.register(socket, self.last) else {
                server.refused.fetch_add(1, Relaxed);
                continue;
            };
            if let Some(key) = self.to_evict() {
                server.refused.fetch_add(1, Relaxed);
                self.close(key);
            }
            self.connections.insert(self.last, Connection::new(wire, peer, clock::mono()));
        }
    }

    fn register(&mut self, socket: Listed<Socket>, key: usize) -> io::Result<Wire<Listed<Socket>>> {
        socket.set_nonblocking(true)?;
        let _ = socket.set_tcp_nodelay(true);
        let wire = match &mut self.certificate {
            None => Wire::plain(socket),
            Some(certificate) => {
                certificate.refresh().unwrap_or_else(&self.warn);
                Wire::server(socket, certificate)?
            }
        };
        self.poller.add(&*wire.socket, Interest { key, readable: true, writable: false })?;
        Ok(wire)
    }

    /// If the server is full, chooses the oldest connection of the address that has the most. Followers have their own
    /// limit.
    fn to_evict(&self) -> Option<usize> {
        if self.connections.len() < CONNECTIONS_MAX {
            return None;
        }
        let candidates = || self.connections.iter().filter(|(_, connection)| !connection.follows());
        let share = |peer| candidates().filter(|(_, other)| other.peer == peer).count();
        candidates().max_by_key(|&(&key, connection)| (share(connection.peer), Reverse(key))).map(|(&key, _)| key)
    }

    /// The poller reports a waiting connection again and again, also while it cannot be accepted.
    fn rest(&mut self, until: Option<Instant>) {
        self.rests = until;
        let interest = Interest { key: LISTENER, readable: until.is_none(), writable: false };
        let _ = self.poller.modify(&*self.listener, interest);
    }

    fn serve(&mut self, key: usize, server: &Inner) {
        let following = self.connections.values().filter(|connection| connection.follows()).count();
        let waiting: usize = self.connections.values().map(Connection::waiting).sum();
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let waker = Waker(self.poller.weak());
        let answer = |path: &str, is_authorized: bool| {
            server.requests.fetch_add(1, Relaxed);
            if PROBES.contains(&path) {
                return match (self.site)(path, &waker) {
                    // The reason may name members and collections.
                    Answer::Whole { status: 503, .. } if !is_authorized => Answer::text(503, "unhealthy\n"),
                    answer => answer,
                };
            }
            if !is_authorized {
                return Answer::text(401, "the token is missing or invalid; send http_token as a bearer token\n");
            }
            let answer = if waiting < WAITING_MAX { Some((self.site)(path, &waker)) } else { None };
            answer.filter(|answer| !matches!(answer, Answer::Feed(_)) || following < FOLLOWERS_MAX).unwrap_or_else(
                || {
                    server.refused.fetch_add(1, Relaxed);
                    Answer::text(503, "too many clients: try again later\n")
                },
            )
        };
        if connection.advance(clock::mono(), &self.policy, answer).is_err() {
            return self.close(key);
        }
        self.update_interest(key);
    }

    /// Tells the poller what the connection waits for.
    fn update_interest(&mut self, key: usize) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let wants_write = connection.is_blocked();
        if connection.wants_write != wants_write {
            connection.wants_write = wants_write;
            // A client that sends more than its request is not read meanwhile.
            let interest = Interest { key, readable: !wants_write, writable: wants_write };
            let _ = self.poller.modify(&*connection.wire.socket, interest);
        }
    }

    fn end_late_ones(&mut self) {
        let now = clock::mono();
        if self.rests.is_some_and(|at| at <= now) {
            self.rest(None);
        }
        let late: Vec<usize> = self.connections.iter().filter(|(_, c)| c.until <= now).map(|(&key, _)| key).collect();
        for key in late {
            let is_over = self.connections.get_mut(&key).is_some_and(|connection| connection.on_deadline(now).is_err());
            if is_over {
                self.close(key);
            } else {
                self.update_interest(key);
            }
        }
    }

    fn close(&mut self, key: usize) {
        if let Some(connection) = self.connections.remove(&key) {
            let _ = self.poller.delete(&*connection.wire.socket);
        }
    }
}
