//! A node's counters.

use crate::node::Node;
use crate::stats::Stats;
use bruit_proto::error::{Code, Error, Result};

impl Node {
    pub fn stats(&self) -> Result<Stats> {
        let shared = self.shared();
        shared.check()?;
        let (services, router) = (&shared.services, &shared.delivery);
        services.throughput.measure(shared);
        let engine = shared.engine_counters();
        let mut runtime = router.queues.add_losses(|| {
            let mut runtime = shared.tally.read();
            if let Some(data) = shared.optional.data {
                data.count(shared, &mut runtime);
            }
            runtime
        });
        let (dropped, coalesced) = router.inbox.losses();
        runtime.events_dropped += dropped;
        runtime.events_coalesced += coalesced;
        runtime.log_dropped = router.log.dropped();
        runtime.inbox_waiting = router.inbox.len() as u64;
        shared.optional.admin.count(&mut runtime);
        Ok(Stats { engine, runtime })
    }

    /// Returns a counter by name, or `E_NOT_FOUND`.
    pub fn stat(&self, name: &str) -> Result<u64> {
        let stats = self.stats()?;
        stats.get(name).ok_or_else(|| Error::new(Code::NotFound, format!("no counter {name:?}")))
    }
}
