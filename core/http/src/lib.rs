//! Everything in bruit that speaks HTTP or TLS. It knows nothing about a node.
//!
//! | module | subject |
//! |---|---|
//! | `server` | the small HTTP server behind the metrics and the status page |
//! | `websocket` | links over WebSockets, or over POST requests |
//! | `proxy` | the handshakes with HTTP and SOCKS proxies |
//! | `access` | bearer tokens and host checks for both listeners |
//! | `tls` | certificates, and the bytes of a connection with or without TLS |
//! | `x509` | the dates in a certificate |

#![deny(unsafe_code)]

#[cfg(any(feature = "server", feature = "websocket"))]
pub mod access;
pub mod proxy;
#[cfg(feature = "server")]
pub mod server;
#[cfg(any(feature = "server", feature = "websocket"))]
#[cfg_attr(not(feature = "websocket"), path = "no_tls.rs")]
pub mod tls;
#[cfg(feature = "websocket")]
pub mod websocket;
#[cfg(feature = "websocket")]
mod x509;
