//! A paused node initiates nothing but still responds, so it is not declared dead.
//!
//! | rests | goes on |
//! |---|---|
//! | probes, and the time of suspicions | answers to probes, also for members that others cannot reach |
//! | rounds of news about members | news in answers: above all, that this node is alive |
//! | comparisons with other members | answers to theirs, and what they bring |
//! | calls to seeds and to lost members | joins of the application, and of others through this node |
//! | | heartbeats, because others take a silent member for dead |
//! | | all that the application sends and receives; locks and elections |
//!
//! The node treats the pause like a stall (`stalled`), and suspects no member for its silence during that time.

use crate::engine::Engine;
use bruit_base::error::Result;
use bruit_base::time::Now;

impl Engine {
    /// `E_STATE` unless the node is a member. A second call changes nothing.
    pub fn pause(&mut self, now: Now) -> Result<()> {
        self.must_stay()?;
        self.paused.get_or_insert(now.mono);
        self.let_rest(true);
        Ok(())
    }

    /// Ends a pause. The next tick catches up: it compares notes with a member, and looks for lost ones. `E_STATE` unless
    /// the node is a member. A node that is not paused stays as it is.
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
