//! Creates a node from its layers. Only this file names the optional services.

use std::sync::Arc;

use crate::admin::AdminService;
use crate::admin::refusal::NoAdmin;
use crate::delivery::callbacks::LogSink;
use crate::delivery::task::block_on;
use crate::node::data_service::Data;
use crate::node::services::Optional;
use crate::node::simulated::Simulation;
use crate::node::{Node, Runtime, Shared};
use crate::types::{Adopt, Wait};
use bruit_os::simulated::Process;
use bruit_proto::config::{Config, Dispatch, LATEST_EDITION, WipedConfig};
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;

/// Creates a node of edition 2, starts it, and waits until it has joined its cluster.
///
/// A node without seeds is the first member, and so is one among its own seeds that finds no other. To register
/// handlers before the first event, set `edition` to 2 and call [`Node::new`], [`Node::start`] and
/// [`Node::settled`] yourself.
///
/// # Errors
///
/// Those of [`Node::new`] and [`Node::start`], and the following. The node has stopped then.
///
/// - `E_TIMEOUT`: no seed has answered. The message says what happened at each.
/// - `E_AUTH`: a seed accepts connections but does not answer, as with a wrong key.
/// - `E_REFUSED`: the cluster has rejected this node, for example because its name is in use.
pub fn join(config: &Config, wait: Wait) -> Result<Node> {
    let mut own = WipedConfig::default();
    (*own).clone_from(config);
    own.imply_edition(LATEST_EDITION);
    let node = Node::new(&own, None)?;
    node.start()?;
    // The first error is the one to report.
    block_on(node.joined_task(wait)).inspect_err(|_| _ = node.free())?;
    Ok(node)
}

impl Node {
    /// Creates a node and validates its configuration, without opening sockets or starting threads. If `runtime` is
    /// `None`, the node gets its own.
    pub fn new(config: &Config, runtime: Option<Runtime>) -> Result<Node> {
        Node::new_with(config, runtime, Adopt::default(), None)
    }

    pub fn new_with(config: &Config, runtime: Option<Runtime>, adopt: Adopt, log: Option<LogSink>) -> Result<Node> {
        let optional = Optional {
            data: Some(&Data),
            admin: Box::<AdminService>::default(),
            #[cfg(feature = "websocket")]
            websockets: Some(Box::<bruit_http::websocket::WebSockets>::default()),
            #[cfg(not(feature = "websocket"))]
            websockets: None,
            #[cfg(feature = "discovery")]
            dns: Some(Box::<crate::discovery::seeds::Dns>::default()),
            #[cfg(not(feature = "discovery"))]
            dns: None,
            simulation: None,
        };
        Ok(Node::from_shared(Arc::new(Shared::new(config, runtime, adopt, log, optional)?)))
    }

    /// Like [`Node::new`], but creates a *minimal member*, which has membership, metadata and messaging, and shares a
    /// cluster with full members. A program that creates no other kind of node does not link the other features.
    ///
    /// Collections, logs, caches, locks and agreed keys return `E_UNSUPPORTED`. So do the options `data_dir`, `open`,
    /// `quorum`, `websocket` and `http`, seeds that are URLs or need SRV records or mDNS, and requests from the CLI.
    pub fn minimal(config: &Config, runtime: Option<Runtime>) -> Result<Node> {
        Node::minimal_with(config, runtime, Adopt::default(), None)
    }

    /// Like [`Node::new_with`], but creates a [minimal member](Node::minimal).
    pub fn minimal_with(config: &Config, runtime: Option<Runtime>, adopt: Adopt, log: Option<LogSink>) -> Result<Node> {
        let optional = Optional { data: None, admin: Box::new(NoAdmin), websockets: None, dns: None, simulation: None };
        Ok(Node::from_shared(Arc::new(Shared::new(config, runtime, adopt, log, optional)?)))
    }

    /// Creates a running node around the engine of a simulated machine. The caller must have entered `process`.
    #[doc(hidden)]
    pub fn simulated(config: &Config, engine: Box<Engine>, process: Arc<dyn Process>) -> Result<Node> {
        let mut config = config.clone();
        // The machine's disk takes the place of the directory.
        (config.name, config.data_dir, config.dispatch) =
            (engine.local().name.to_string(), String::new(), Dispatch::Thread);
        let simulation = Some(Simulation::new(process));
        let optional =
            Optional { data: Some(&Data), admin: Box::new(NoAdmin), websockets: None, dns: None, simulation };
        let node = Node::from_shared(Arc::new(Shared::new(&config, None, Adopt::default(), None, optional)?));
        node.shared().take_over(engine)?;
        node.shared().services.replicas.open_configured(node.shared())?;
        Ok(node)
    }
}
