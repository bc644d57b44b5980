//! What monitoring wants to know of a node: its metrics, and whether it is healthy.

use std::sync::Arc;

use super::{Node, Shared};
use crate::admin::metrics::{self, Snapshot};
use crate::types::NodeState;
use bruit_os::clock;
use bruit_proto::error::Result;

impl Node {
    /// Everything that the node counts, and what it knows of its cluster, as text that Prometheus reads. docs/reference/metrics.md
    /// lists the names, which stay.
    pub fn metrics(&self) -> Result<String> {
        self.shared().metrics()
    }
}

impl Shared {
    pub(super) fn metrics(self: &Arc<Self>) -> Result<String> {
        let stats = self.stats()?;
        let now = clock::now();
        let overview = self.peek(|live| live.engine.overview(now));
        let cluster = self.config.lock().cluster.clone();
        Ok(metrics::text(&Snapshot {
            name: self.name(),
            cluster,
            is_healthy: self.trouble().is_none(),
            overview,
            stats,
        }))
    }

    /// Why the node is unhealthy, if it is.
    pub(super) fn trouble(self: &Arc<Self>) -> Option<String> {
        let state = self.state();
        if state != NodeState::Running {
            return Some(match state {
                NodeState::Leaving | NodeState::Left => "the node has left the cluster or is leaving".into(),
                _ => self.why_not().text,
            });
        }
        if let Some(name) = self.replicas.collections.first_unsaved() {
            return Some(format!("collection {name:?} cannot be written to data_dir; free space or repair the disk"));
        }
        let worst = self.config.lock().local_health_max as u32;
        let look = self.peek(|live| (live.engine.settled(), live.engine.health(), live.engine.live()));
        match look {
            None => Some(self.why_not().text),
            Some((None, ..)) => Some("the node is joining: its initial member list is incomplete".into()),
            Some((Some(Err(e)), ..)) => Some(e.text),
            Some((Some(Ok(())), health, live)) => (health >= worst && worst > 0 && live > 1).then(|| {
                format!("no member answers in time (health score is {health}); check this node's network and CPU")
            }),
        }
    }
}
