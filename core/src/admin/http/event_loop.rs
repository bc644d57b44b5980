//! The thread of the server: accepts connections, and serves those that are ready.

use std::io;
use std::sync::atomic::Ordering::*;

use socket2::Socket;

use super::connection::Connection;
use super::{Answer, CONNECTIONS_MAX, FOLLOWERS_MAX, Inner, Site, WAITING_MAX, Waker};
use crate::net::tcp::{Unaccepted, unaccepted};
use bruit_os::clock;
use bruit_os::fork::Listed;
use bruit_os::poll::{Events, Interest, OwnPoller};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};

/// The poller's key of the listener. Connections count from 1, and no number is used twice.
const LISTENER: usize = 0;

/// How long the listener rests when the process has no free descriptors.
const REST: Duration = Duration::from_millis(200);

pub(super) struct EventLoop {
    listener: Listed<Socket>,
    /// Until when no connection is accepted.
    rests: Option<Instant>,
    poller: OwnPoller,
    /// The listener has a loopback address.
    only_local: bool,
    site: Site,
    connections: SortedMap<usize, Connection>,
    last: usize,
}

impl EventLoop {
    pub fn new(listener: Listed<Socket>, poller: OwnPoller, only_local: bool, site: Site) -> io::Result<EventLoop> {
        poller.add(&*listener, Interest { key: LISTENER, readable: true, writable: false })?;
        Ok(EventLoop { listener, rests: None, poller, only_local, site, connections: SortedMap::new(), last: LISTENER })
    }

    pub fn run(mut self, server: &Inner) {
        let mut events = Events::new();
        while !server.is_over.load(Acquire) {
            let next = self.connections.values().map(|connection| connection.until).chain(self.rests).min();
            let timeout = next.map(|at| at.since(clock::mono()));
            // An error means that the program has closed the poller's descriptor.
            if self.poller.wait(&mut events, timeout).is_err() {
                break;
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
        loop {
            let socket = match self.listener.accept() {
                Ok((socket, _)) => Listed::new(socket),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                Err(e) if unaccepted(&e) == Unaccepted::Ended => continue,
                Err(_) => return self.rest(Some(clock::mono() + REST)),
            };
            self.last += 1;
            let interest = Interest { key: self.last, readable: true, writable: false };
            let is_full = self.connections.len() >= CONNECTIONS_MAX;
            if is_full || socket.set_nonblocking(true).is_err() || self.poller.add(&*socket, interest).is_err() {
                server.refused.fetch_add(1, Relaxed);
                continue;
            }
            let _ = socket.set_tcp_nodelay(true);
            self.connections.insert(self.last, Connection::new(socket, clock::mono()));
        }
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
        let answer = |path: &str| {
            server.requests.fetch_add(1, Relaxed);
            let answer = if waiting < WAITING_MAX { Some((self.site)(path, &waker)) } else { None };
            answer.filter(|answer| !matches!(answer, Answer::Feed(_)) || following < FOLLOWERS_MAX).unwrap_or_else(
                || {
                    server.refused.fetch_add(1, Relaxed);
                    Answer::text(503, "too many clients: try again later\n")
                },
            )
        };
        if connection.advance(clock::mono(), self.only_local, answer).is_err() {
            return self.close(key);
        }
        self.update_interest(key);
    }

    /// Tells the poller what the connection waits for.
    fn update_interest(&mut self, key: usize) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let wants_write = connection.waiting() > 0;
        if connection.wants_write != wants_write {
            connection.wants_write = wants_write;
            // A client that sends more than its request is not read meanwhile.
            let interest = Interest { key, readable: !wants_write, writable: wants_write };
            let _ = self.poller.modify(&*connection.socket, interest);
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
            let _ = self.poller.delete(&*connection.socket);
        }
    }
}
