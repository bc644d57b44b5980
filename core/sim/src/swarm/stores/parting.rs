//! The end of a trial: all stores stop, and then the clients leave. A client reports a possible loss if, and only if, it
//! has a write that no store has confirmed.

use alloc::format;
use alloc::vec::Vec;

use super::clients::map_id;
use super::{Checked, MACHINES, Trial};
use bruit_proto::time::Duration;

const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

impl Trial {
    /// Call it when every write is confirmed.
    pub(super) fn leave_after_the_stores(&mut self) -> Checked {
        let are_killed = self.rng.chance(1, 2);
        self.note("clients leave after the stores", are_killed);
        for i in 0..MACHINES {
            if !are_killed {
                self.world.leave_with_data(i, LEAVE_TIMEOUT).map_err(|error| error.text)?;
                self.world.run_for(LEAVE_TIMEOUT * 2);
            }
            self.world.kill(i);
        }
        while let Some(client) = self.clients.last() {
            let node = client.node;
            // The client that writes leaves last, so that no other one can take its write over.
            let writes =
                self.clients.len() == 1 && self.world.replica(node, map_id()).is_some() && self.rng.chance(1, 2);
            if writes {
                self.put(0)?;
            }
            self.world.take_told(node);
            self.world.leave_with_data(node, LEAVE_TIMEOUT).map_err(|error| error.text)?;
            self.world.run_for(LEAVE_TIMEOUT * 2);
            let reports = Vec::from_iter(self.world.take_told(node).reports.into_iter().map(|report| report.text));
            if reports.len() != usize::from(writes) {
                return Err(format!("client {node} leaves with {} unconfirmed writes: {reports:?}", u8::from(writes)));
            }
            self.kill_client(self.clients.len() - 1);
        }
        Ok(())
    }
}
