//! The lifetime of a collection that a member keeps on behalf of its last replica.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use bruit_base::time::{Duration, Instant};

/// The replicas that asked to park a collection are gone within this time. Not derived: twice the default timeout of
/// `leave`.
const DEPARTURE: Duration = Duration::from_secs(10);

/// What another member needs in order to open a collection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Descriptor {
    pub kind: u32,
    pub window: Duration,
    pub name: String,
}

#[derive(Debug)]
pub struct Parked {
    since: Instant,
    pub until: Instant,
    /// The option `park_time`.
    term: Duration,
    had_peers: bool,
    /// Its share of the member's `park_bytes`.
    pub charged: usize,
}

impl Parked {
    pub fn new(now: Instant, left: Duration, term: Duration, charged: usize) -> Parked {
        Parked { since: now, until: now + left.min(term), term, had_peers: false, charged }
    }

    /// Restarts the parking time when a later replica leaves, because it relies on this copy.
    pub fn on_members(&mut self, now: Instant, has_peers: bool) {
        if core::mem::replace(&mut self.had_peers, has_peers)
            && !has_peers
            && now > self.since + DEPARTURE.min(self.term / 2)
        {
            self.until = now + self.term;
        }
    }
}
