//! Nodes that join through the same member at nearly the same time.
//!
//! A joiner pulls the table, so it lists those that came before it. Rumors bring the later ones. But each round of rumors misses some
//! members, and in one crowd of eight a joiner waits for the next `gossip_interval`. The member that accepted them knows what each
//! lacks. So it sends each joiner the records of the later ones, as soon as no further node has joined for half a `gossip_flush`.

use alloc::vec::Vec;

use crate::config::Config;
use crate::id::RunId;
use crate::time::Instant;

/// Rumors reach fewer joiners than this in their first round.
const CROWD_MIN: usize = 8;

/// The records for more joiners than this would exceed the usual `gossip_budget`. They are left to the rumors.
pub const CROWD_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct Crowd {
    /// In the order in which they were accepted. At most one more than `CROWD_MAX`.
    joiners: Vec<RunId>,
    until: Option<Instant>,
}

impl Crowd {
    pub fn on_join(&mut self, now: Instant, config: &Config, run: RunId) {
        if self.joiners.len() <= CROWD_MAX && !self.joiners.contains(&run) {
            self.joiners.push(run);
        }
        self.until = Some(now + config.gossip_flush / 2);
    }

    /// How many joiners are remembered.
    pub fn load(&self) -> usize {
        self.joiners.len()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    /// The joiners in their order, if it is time to introduce them to each other.
    pub fn on_deadline(&mut self, now: Instant) -> Option<Vec<RunId>> {
        self.until.take_if(|until| *until <= now)?;
        Some(core::mem::take(&mut self.joiners)).filter(|joiners| (CROWD_MIN..=CROWD_MAX).contains(&joiners.len()))
    }
}
