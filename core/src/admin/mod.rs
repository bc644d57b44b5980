//! What operators see of a node: metrics, and the HTTP server that serves them.

#[cfg(feature = "http")]
pub(crate) mod http;
pub(crate) mod metrics;
