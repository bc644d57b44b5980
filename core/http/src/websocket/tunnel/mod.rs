//! A link over plain POST requests, for `http://` and `https://` seeds whose path allows no WebSocket.
//!
//! The client opens a session under a random ID, and keeps at most two requests in flight: a `Send` with its own bytes,
//! and a long `Poll` for the server's. Every request and response is finite, so a proxy may buffer it, and may carry it
//! on any connection. Each names its offset in the byte stream, so repeating it is harmless.
//!
//! | file | |
//! |---|---|
//! | `http`, `message` | requests and responses, and what their bodies contain |
//! | `pipe` | the link's socket, and the offsets of both directions |
//! | `sessions`, `post` | the server: its tunnels, and one request |
//! | `client`, `requester` | the client: one tunnel, and one of its two HTTP connections |

mod client;
mod http;
mod message;
mod pipe;
mod post;
mod requester;
mod sessions;

use bruit_base::time::Duration;

pub(super) use client::Tunnel;
pub(super) use http::Failure;
#[cfg(feature = "testing")]
pub(super) use http::fuzz;
pub(super) use post::{Outcome, Post};
pub use requester::Greet;
pub(super) use requester::Origin;
pub(super) use sessions::Sessions;

/// How long the server holds a request for which it has nothing. Some proxies give up after 30 s.
const HOLD: Duration = Duration::from_secs(20);

/// How long a request may take, including [`HOLD`]. Not derived.
const REQUEST_TIME: Duration = Duration::from_secs(40);

#[cfg(test)]
mod tests;
