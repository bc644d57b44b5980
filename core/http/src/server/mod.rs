//! A small web server for monitoring. It has one thread, and only if the option `http` is set.
//!
//! It answers GET and HEAD, one request on each connection. It knows nothing of nodes: a [`Site`] makes the answers, on
//! the server's thread. A client that reads slowly costs memory for its answer, and no time of others.
//!
//! | file | |
//! |---|---|
//! | `mod` | how the server starts and ends |
//! | `event_loop` | the thread: accepts connections, and serves those that are ready |
//! | `connection` | one connection, from its request to its end |
//! | `exchange` | what a request says, and how an answer begins |
//!
//! # Bounds
//!
//! | what | at most | then |
//! |---|---|---|
//! | connections | [`CONNECTIONS_MAX`] | the oldest from the busiest address is closed, unless it follows a feed |
//! | clients that follow a feed | [`FOLLOWERS_MAX`] | further ones get a 503 |
//! | bytes of answers that wait for their readers | [`WAITING_MAX`] | further requests get a 503, except health checks |
//! | a request's head | 8 KiB, 64 fields, 5 s | 431, or the connection is closed |
//! | an unread answer | 15 s without progress | the connection is closed |

mod connection;
mod event_loop;
pub mod exchange;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use socket2::Socket;

use crate::access::Token;
use crate::tls::Certificate;
use bruit_base::error::{Error, Result};
use bruit_os::fork::Listed;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::poll::{OwnPoller, Poller};
use bruit_os::spawn;
use bruit_os::tcp;
use bruit_os::udp::local;
use event_loop::EventLoop;
use exchange::Policy;

/// The health probes. They need no token, because many probers cannot send one.
const PROBES: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// Chosen: some browsers and some scrapers.
const CONNECTIONS_MAX: usize = 32;

/// Half of the connections, so that scrapers always find a free one.
const FOLLOWERS_MAX: usize = CONNECTIONS_MAX / 2;

/// Chosen: the lists of members of the largest clusters, a few times.
const WAITING_MAX: usize = 64 << 20;

/// Makes the answer for a path. `Waker`: for an [`Answer::Feed`] that has news later.
pub type Site = Box<dyn Fn(&str, &Waker) -> Answer + Send>;

/// Reports a problem that the server survives.
pub type Warn = Box<dyn Fn(String) + Send>;

pub enum Answer {
    Whole {
        status: u16,
        /// The media type.
        kind: &'static str,
        /// Further fields of the head, each with its line end.
        fields: String,
        body: Vec<u8>,
    },
    /// Server-sent events.
    Feed(Feed),
}

impl Answer {
    pub fn text(status: u16, body: impl Into<String>) -> Answer {
        let body = body.into().into_bytes();
        Answer::Whole { status, kind: "text/plain; charset=utf-8", fields: String::new(), body }
    }
}

/// Is called when the client has read everything so far, and after each wake-up.
pub type Feed = Box<dyn FnMut() -> News + Send>;

/// The next part of a feed.
pub enum News {
    Text(String),
    /// Nothing now. The waker says when to ask again.
    Nothing,
    /// The feed has ended.
    End,
}

/// Makes the server ask its feeds for news. Any thread may call it.
#[derive(Clone, Default)]
pub struct Waker(Weak<Poller>);

impl Waker {
    pub fn wake(&self) {
        self.0.upgrade().iter().for_each(|poller| poller.notify());
    }
}

/// The server of a node. It does nothing until it is opened.
#[derive(Default)]
pub struct Server(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    ended: Condvar,
    is_over: AtomicBool,
    pub requests: AtomicU64,
    pub refused: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Until the thread has it.
    listener: Option<Listener>,
    address: Option<SocketAddr>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
    has_ended: bool,
}

struct Listener {
    socket: Listed<Socket>,
    policy: Policy,
    certificate: Option<Certificate>,
}

impl Server {
    /// Binds the port, unless it is bound already. Connections wait until [`Server::start`].
    pub fn open(&self, at: SocketAddr, token: Option<Token>, certificate: Option<Certificate>) -> Result<()> {
        let mut state = self.0.state.lock();
        if state.address.is_some() {
            return Ok(());
        }
        let failed = |e| Error::io(format!("http: cannot listen at {at}"), &e);
        let socket = tcp::listen(at).map_err(failed)?;
        state.address = Some(local(&socket).map_err(failed)?);
        let policy = Policy { only_local: at.ip().is_loopback(), token };
        state.listener = Some(Listener { socket, policy, certificate });
        Ok(())
    }

    /// Releases the port: the node has not started.
    pub fn close(&self) {
        let mut state = self.0.state.lock();
        if state.thread.is_none() {
            (state.listener, state.address) = (None, None);
        }
    }

    /// Starts the thread, if the server is open.
    pub fn start(&self, site: Site, warn: Warn) -> Result<()> {
        let mut state = self.0.state.lock();
        let Some(listener) = state.listener.take() else { return Ok(()) };
        if self.0.is_over.load(Acquire) {
            return Ok(());
        }
        let failed = |e| Error::io("http: cannot start the server", &e);
        let poller = OwnPoller::new().map_err(failed)?;
        state.waker = Waker(poller.weak());
        let event_loop = EventLoop::new(listener, poller, site, warn).map_err(failed)?;
        let inner = self.0.clone();
        let thread = spawn::spawn("bruit-http", move || {
            let ending = Ending(inner);
            event_loop.run(&ending.0);
        });
        state.thread = Some(thread.map_err(failed)?);
        Ok(())
    }

    /// Asks the thread to end. Never blocks.
    pub fn end(&self) {
        self.0.is_over.store(true, Release);
        let mut state = self.0.state.lock();
        state.listener = None;
        state.waker.wake();
    }

    /// Waits until the thread has ended. Returns false after the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut state = self.0.state.lock();
        while state.thread.is_some() && !state.has_ended {
            match deadline {
                None => self.0.ended.wait(&mut state),
                Some(at) => {
                    if self.0.ended.wait_until(&mut state, at).timed_out() && !state.has_ended {
                        return false;
                    }
                }
            }
        }
        let thread = state.thread.take();
        drop(state);
        thread.into_iter().for_each(|thread| _ = spawn::join(thread));
        true
    }

    /// Where the server listens.
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.state.lock().address
    }

    /// How many requests were answered, and how many requests and connections were refused because of a bound.
    pub fn counts(&self) -> (u64, u64) {
        (self.0.requests.load(Relaxed), self.0.refused.load(Relaxed))
    }
}

/// Marks the end of the thread, even after a panic.
struct Ending(Arc<Inner>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.state.lock().has_ended = true;
        self.0.ended.notify_all();
    }
}
