//! Connections that another thread opens or accepts on behalf of a link.
//!
//! A link needs only a connected stream socket: TCP through a proxy, a Unix socket, vsock, or one end of a socket pair
//! that a thread bridges to something else. Encryption, lanes and flow control are the same on all of them.
//!
//! ```text
//! a packet needs a link to `to` ──▶ Driven::dial(attempt) ──▶ Directly:  the driver connects by TCP
//!                                                        └──▶ Elsewhere: packets wait, at most for `link_timeout`
//! a thread has connected ─────────▶ Command::Dialed { attempt, socket: Ok or Err }
//! a thread has accepted ──────────▶ Command::Accepted { socket, from }
//! ```
//!
//! [`dialer`](super::dialer) chooses the transport, so a new one plugs in there. Its thread reports each attempt once,
//! and the driver drops a connection that arrives too late. A thread that blocks for long checks [`Attempt::is_over`]
//! periodically.
//!
//! A thread need not wait for a proxy. It begins to connect, and the driver says the [`Greeting`] when the socket is
//! ready.
//!
//! The engine knows peers by IP addresses. A peer without one gets a stand-in address
//! ([`stand_in`](bruit_proto::link::stand_in)).

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use socket2::Socket;

use bruit_http::proxy::Greeting;
use bruit_os::clock;
use bruit_proto::time::Instant;

/// Which thread connects.
pub(crate) enum Dialing {
    /// The driver, by TCP.
    Directly,
    /// Another thread has the attempt.
    Elsewhere,
}

/// What a thread has made for an attempt.
pub(crate) struct Made {
    pub socket: Socket,
    /// The socket begins to connect to a proxy. This is what to say there.
    pub greeting: Option<Box<Greeting>>,
}

impl From<Socket> for Made {
    fn from(socket: Socket) -> Made {
        Made { socket, greeting: None }
    }
}

/// One connection that a link waits for.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub to: SocketAddr,
    /// The link ends if there is no connection by then.
    until: Instant,
    wanted: Weak<()>,
}

impl Attempt {
    pub(super) fn new(to: SocketAddr, until: Instant, wanted: &Arc<()>) -> Attempt {
        Attempt { to, until, wanted: Arc::downgrade(wanted) }
    }

    /// Returns whether the connection is no longer wanted: the attempt has timed out, or the node has stopped.
    pub(crate) fn is_over(&self) -> bool {
        self.wanted.strong_count() == 0 || clock::mono() >= self.until
    }

    pub(super) fn is_for(&self, wanted: &Arc<()>) -> bool {
        std::ptr::eq(self.wanted.as_ptr(), Arc::as_ptr(wanted))
    }
}
