//! The node's interface to its admin service: the HTTP server and the command server.
//!
//! That service is a client of the public API, so it is a layer above the node. The node calls it through this trait, and never per
//! message.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant as Clock;

use super::Shared;
use crate::stats::RuntimeCounters;
use bruit_proto::error::Result;
use bruit_proto::outbox::ToolNews;

pub(crate) trait Admin: Send + Sync {
    /// Runs `start`. The HTTP port is bound first, so that a busy port fails the start, and is served afterwards.
    fn start(&self, node: &Arc<Shared>, start: &dyn Fn() -> Result<()>) -> Result<()>;

    /// Handles the input from tools that a turn has produced. Runs without the engine's lock.
    fn on_tool_input(&self, node: &Arc<Shared>, input: Vec<ToolNews>);

    /// Refuses new requests and cancels those in progress. Never blocks.
    fn close(&self);

    /// Waits for the threads that serve tools. Returns false if the deadline passes first.
    fn join_tools(&self, deadline: Option<Clock>) -> bool;

    /// Like [`Admin::join_tools`], for the HTTP server.
    fn join_http(&self, deadline: Option<Clock>) -> bool;

    /// Returns the address that the HTTP server has bound.
    fn http_address(&self) -> Option<SocketAddr>;

    fn count(&self, counters: &mut RuntimeCounters);
}
