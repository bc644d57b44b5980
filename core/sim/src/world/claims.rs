//! The claims of each node's application. They are kept in the same table as on a real node.

use alloc::sync::Arc;

use super::{NodeIndex, World};
use bruit_proto::consensus::calls::claims::{ClaimState, Claims};
use bruit_proto::consensus::calls::errors::released;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::wire::agreement::Bytes;

#[doc(hidden)]
impl World {
    pub fn claim(&mut self, i: NodeIndex, key: Bytes, how: Claim, delay_ms: u64) -> Result<Arc<ClaimState>> {
        let mut result = None;
        self.turn_of_node(i, |node, now, out| {
            let id = node.engine.claim_with_delay(now, &key, how, delay_ms, out);
            result = Some(id.map(|id| node.claims.get_or_insert_default().add(id, key, ())));
        });
        result.expect("the turn ran it")
    }

    pub fn release(&mut self, i: NodeIndex, claim: u64) -> Result<()> {
        self.nodes[i].claims.as_mut().ok_or_else(released)?.remove(claim)?;
        self.call(i, |engine, now, out| engine.release(now, claim, out));
        Ok(())
    }

    /// Returns `E_STATE` if the node's current run has never made a claim.
    pub fn claims(&self, i: NodeIndex) -> Result<&Claims> {
        self.nodes[i].claims.as_deref().ok_or_else(released)
    }
}
