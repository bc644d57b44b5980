//! What one watcher has been told about its node's contact with the voters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::node::Shared;
use bruit_proto::error::{Code, Error, Result};

pub(super) struct Outages {
    /// The node's current outage, or 0. It stays 0 unless the edition reports stale views.
    current: Arc<AtomicU64>,
    reported: AtomicU64,
}

impl Outages {
    pub fn of(node: &Arc<Shared>) -> Outages {
        let current = node.peek(|live| live.pending.agreements.outage()).unwrap_or_default();
        Outages { current, reported: AtomicU64::new(0) }
    }

    /// Fails once per outage.
    pub fn check(&self) -> Result<()> {
        let current = self.current.load(Relaxed);
        if current == 0 || self.reported.swap(current, Relaxed) == current {
            return Ok(());
        }
        let text = "no majority of the voters (quorum) has answered for a lease, so this watch may be behind; keep \
                    reading it, and it catches up when contact returns";
        Err(Error::new(Code::NoQuorum, text))
    }

    /// Returns `true` once when a reported outage has ended.
    pub fn take_recovery(&self) -> bool {
        self.current.load(Relaxed) == 0 && self.reported.swap(0, Relaxed) != 0
    }
}
