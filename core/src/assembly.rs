//! Creates a node from its layers.

use std::sync::Arc;

use crate::admin::AdminService;
use crate::delivery::callbacks::LogSink;
use crate::node::{Node, Runtime, Shared};
use crate::types::Adopt;
use bruit_proto::config::Config;
use bruit_proto::error::Result;

impl Node {
    /// Creates a node and validates its configuration, without opening sockets or starting threads. If `runtime` is
    /// `None`, the node gets its own.
    pub fn new(config: &Config, runtime: Option<Runtime>) -> Result<Node> {
        Node::new_with(config, runtime, Adopt::default(), None)
    }

    pub fn new_with(config: &Config, runtime: Option<Runtime>, adopt: Adopt, log: Option<LogSink>) -> Result<Node> {
        let shared = Shared::new(config, runtime, adopt, log, Box::<AdminService>::default())?;
        Ok(Node::from_shared(Arc::new(shared)))
    }
}
