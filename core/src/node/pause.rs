//! Pausing a node: it responds to peers, but initiates no background traffic.

use super::Node;
use bruit_proto::error::Result;

impl Node {
    /// Suspends background traffic: the node stops probing, gossiping about members, contacting seeds and lost members,
    /// and declaring members dead. It still responds, so peers do not declare it dead. Application traffic, locks and
    /// elections continue.
    ///
    /// Use it during a measurement, on a metered link or under a debugger. The member table may go stale.
    /// [`Node::leave`] ends the pause.
    ///
    /// Returns `E_STATE` unless the node is running. Pausing twice has no effect.
    pub fn pause(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.pause(now))?
    }

    /// Ends a pause and immediately syncs the member table with a peer. The paused time does not count against any
    /// member. Returns `E_STATE` unless the node is running, and has no effect if it is not paused.
    pub fn resume(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.resume(now))?
    }

    pub fn is_paused(&self) -> bool {
        self.shared().peek(|live| live.engine.is_paused()).unwrap_or(false)
    }
}
