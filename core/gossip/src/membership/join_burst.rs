//! Introduces nodes that join through the same member at nearly the same time.
//!
//! A joiner pulls the table, so it lists the earlier joiners. It learns of later ones from rumors, but each round
//! misses some members, and in one burst in eight a joiner has to wait for the next `gossip_interval`. The admitting
//! member knows what each joiner lacks, so it sends each the records of the later ones once no node has joined for half
//! a `gossip_flush`.

use alloc::vec::Vec;

use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::time::Instant;

/// In smaller bursts, the first round of rumors reaches every joiner.
const CROWD_MIN: usize = 8;

/// The records for a larger burst would exceed the default `gossip_budget`, so they are left to rumors.
pub const CROWD_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct Crowd {
    /// In order of admission. Holds at most `CROWD_MAX` + 1.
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

    /// The number of tracked joiners.
    pub fn load(&self) -> usize {
        self.joiners.len()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    /// Returns the joiners, in order, if it is time to introduce them to each other.
    #[inline]
    pub fn on_deadline(&mut self, now: Instant) -> Option<Vec<RunId>> {
        self.until.take_if(|until| *until <= now)?;
        Some(core::mem::take(&mut self.joiners)).filter(|joiners| (CROWD_MIN..=CROWD_MAX).contains(&joiners.len()))
    }
}
