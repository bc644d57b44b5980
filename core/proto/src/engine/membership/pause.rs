//! A paused node initiates nothing but still responds, so it is not declared dead.
//!
//! | suspended | continues |
//! |---|---|
//! | probes, and suspicion timers | answering probes, including indirect probes for other members |
//! | gossip rounds | updates piggybacked on replies, in particular refutations |
//! | initiating anti-entropy | answering anti-entropy, and applying its updates |
//! | contacting seeds and lost members | the application's joins, and other nodes' joins through this node |
//! | | heartbeats, because others would declare a silent member dead |
//! | | all application traffic; locks and elections |
//!
//! The node treats the pause like a stall (`stalled`), and suspects no member for its silence during that time.

use crate::engine::Engine;
use bruit_base::error::Result;
use bruit_base::time::Now;

impl Engine {
    /// Pauses the node, idempotently. Returns `E_STATE` unless the node is a member.
    pub fn pause(&mut self, now: Now) -> Result<()> {
        self.must_stay()?;
        self.paused.get_or_insert(now.mono);
        self.let_rest(true);
        Ok(())
    }

    /// Ends a pause, if there is one. The next tick runs anti-entropy with a member, and contacts lost ones. Returns
    /// `E_STATE` unless the node is a member.
    pub fn resume(&mut self, now: Now) -> Result<()> {
        self.must_stay()?;
        if let Some(since) = self.paused.take() {
            self.let_rest(false);
            self.give_back(now.mono.since(since));
            self.dissemination.anti_entropy.hurry(now.mono);
        }
        Ok(())
    }

    pub fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    fn let_rest(&mut self, rests: bool) {
        self.detection.probe.let_rest(rests);
        self.detection.heartbeats.let_rest(rests);
        self.joining.contacts.let_rest(rests);
    }
}
