//! Conflicts between two runs with one name.
//!
//! If a joiner's name is alive at another address, the holder gets as long as a probe takes to answer a ping. An answer
//! refuses the joiner, and silence replaces the holder. The same ping is sent when this node learns of another run with
//! *its own* name and a higher epoch. There an answer means that this node has lost the name. Nobody waits for that
//! decision, so a slow holder gets as much time as a suspect: a name must not be lost because of load.

use alloc::vec::Vec;

use crate::id::RunId;
use crate::time::{Duration, Instant};

/// How many conflicts are open at once. A further joiner has to wait for its next try.
pub const CONFLICTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct NameConflicts(Vec<Conflict>);

#[derive(Debug)]
struct Conflict {
    holder: RunId,
    answered: bool,
    decided: Instant,
    /// Until when the result is remembered.
    until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderStatus {
    /// Not pinged yet: ping the holder now.
    Ping,
    Waiting,
    Answered,
    Silent,
}

impl NameConflicts {
    /// How many conflicts are open.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn holder_status(&mut self, now: Instant, holder: RunId, patience: Duration) -> HolderStatus {
        self.0.retain(|c| now < c.until);
        match self.0.iter().find(|c| c.holder == holder) {
            Some(c) if c.answered => HolderStatus::Answered,
            Some(c) if now < c.decided => HolderStatus::Waiting,
            Some(_) => HolderStatus::Silent,
            None if self.0.len() == CONFLICTS_MAX => HolderStatus::Waiting,
            None => {
                let decided = now + patience;
                self.0.push(Conflict { holder, answered: false, decided, until: decided + patience * 4 });
                HolderStatus::Ping
            }
        }
    }

    /// This node did not run for `lost`, while others may have answered.
    pub fn give_back(&mut self, lost: Duration) {
        for conflict in &mut self.0 {
            conflict.decided = conflict.decided + lost;
            conflict.until = conflict.until + lost;
        }
    }

    /// The run has answered a ping.
    pub fn on_answer(&mut self, run: RunId) {
        self.0.iter_mut().filter(|c| c.holder == run).for_each(|c| c.answered = true);
    }
}
