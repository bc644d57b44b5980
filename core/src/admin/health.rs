//! The health check, and the values behind a node's metrics.

use std::sync::Arc;

use super::metrics::{self, Snapshot};
use crate::node::{Node, Shared};
use crate::types::NodeState;
use bruit_os::clock;
use bruit_proto::error::Result;

impl Node {
    /// Returns the node's counters and its view of the cluster in the Prometheus text format. docs/reference/metrics.md lists the
    /// names, which are stable.
    pub fn metrics(&self) -> Result<String> {
        let shared = self.shared();
        let stats = self.stats()?;
        let now = clock::now();
        let overview = shared.peek(|live| live.engine.overview(now));
        let config = shared.config.lock().clone();
        let is_encrypting = shared.peek(|live| live.sockets.clone()).is_some_and(|it| it.envelope().is_encrypting());
        Ok(metrics::text(&Snapshot {
            name: shared.name(),
            cluster: config.cluster.clone(),
            cipher: if is_encrypting { config.cipher.to_string() } else { "none".into() },
            compressor: if config.compress_min > 0 { config.compressor.to_ascii_lowercase() } else { "none".into() },
            is_healthy: trouble(shared).is_none(),
            overview,
            stats,
        }))
    }
}

/// Returns why the node is unhealthy, if it is.
pub(super) fn trouble(node: &Arc<Shared>) -> Option<String> {
    let state = node.state();
    if state != NodeState::Running {
        return Some(match state {
            NodeState::Leaving | NodeState::Left => "the node has left the cluster or is leaving".into(),
            _ => node.state_error().text,
        });
    }
    if let Some(name) = node.services.replicas.collections.first_unsaved() {
        return Some(format!("collection {name:?} cannot be written to data_dir; free space or repair the disk"));
    }
    if node.peek(|live| live.engine.is_voter_store_failing()) == Some(true) {
        return Some("this voter's Raft log cannot be written to data_dir; free space or repair the disk".into());
    }
    let worst = node.config.lock().local_health_max as u32;
    let look = node.peek(|live| (live.engine.settled(), live.engine.health(), live.engine.live()));
    match look {
        None => Some(node.state_error().text),
        Some((None, ..)) => Some("the node is joining: its initial member list is incomplete".into()),
        Some((Some(Err(e)), ..)) => Some(e.text),
        Some((Some(Ok(())), health, live)) => (health >= worst && worst > 0 && live > 1).then(|| {
            format!("no member answers in time (health score is {health}); check this node's network and CPU")
        }),
    }
}
