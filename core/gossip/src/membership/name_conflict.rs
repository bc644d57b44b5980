//! Resolves conflicts between two runs with the same name.
//!
//! If a joiner's name is alive at another address, its current holder is pinged and has the duration of a probe to
//! answer. An answer refuses the joiner, and a timeout replaces the holder. The same ping is sent when this node learns
//! of a run with *its own* name and a higher epoch; an answer then means that this node has lost the name. Nothing is
//! waiting for that decision, so a slow holder gets as long as a suspect would: load must not cost a node its name.

use alloc::vec::Vec;

use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};

/// The maximum number of open conflicts. Further joiners must retry.
pub const CONFLICTS_MAX: usize = 64;

/// How long a name's holder has to answer a joiner's claim, given that a failed probe currently takes `probe`. Local
/// health extends that time, but only within the joiner's own timeout: a seed without relays degrades its health with
/// each dead predecessor that it probes.
pub fn holder_patience(config: &Config, probe: Duration) -> Duration {
    probe.min(config.joiner_patience() / 2).max(config.probe_timeout + config.probe_indirect_timeout)
}

#[derive(Debug, Default)]
pub struct NameConflicts(Vec<Conflict>);

/// The run at this node's own address from which it last reclaimed the name, and when. If that run reclaims it in turn,
/// the two share their sockets.
#[derive(Debug, Default)]
pub struct Overlap(Option<(RunId, Instant)>);

impl Overlap {
    /// Whether to reclaim the name from that run now. Rate-limited to once per `pause`, because each change interrupts
    /// all traffic.
    pub fn may_reclaim(&mut self, now: Instant, from: RunId, pause: Duration) -> bool {
        let is_due = self.0.is_none_or(|(run, at)| run != from || at + pause <= now);
        if is_due {
            self.0 = Some((from, now));
        }
        is_due
    }
}

#[derive(Debug)]
struct Conflict {
    holder: RunId,
    answered: bool,
    decided: Instant,
    /// When the result expires.
    until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderStatus {
    /// The holder has not been pinged yet: ping it now.
    Ping,
    Waiting,
    Answered,
    Silent,
}

impl NameConflicts {
    /// The number of open conflicts.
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

    /// Extends the deadlines by `lost`, during which this node was stalled and may have missed answers.
    pub fn give_back(&mut self, lost: Duration) {
        for conflict in &mut self.0 {
            conflict.decided = conflict.decided + lost;
            conflict.until = conflict.until + lost;
        }
    }

    /// Records that the run answered a ping.
    #[inline]
    pub fn on_answer(&mut self, run: RunId) {
        self.0.iter_mut().filter(|c| c.holder == run).for_each(|c| c.answered = true);
    }
}
