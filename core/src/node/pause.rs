//! Pausing a node: it starts nothing by itself, and answers everybody.

use super::Node;
use bruit_proto::error::Result;

impl Node {
    /// From now on this node starts nothing by itself: it probes nobody, sends no news about members, calls neither seeds
    /// nor lost members, and declares nobody dead. It still answers everybody, so the others do not consider it dead. What
    /// the application sends and receives goes on, and so do locks and elections.
    ///
    /// Use it while the background traffic disturbs, or while the machine cannot judge others, such as during a
    /// measurement, on a metered line, or under a debugger. The list of members may become old meanwhile. [`Node::leave`]
    /// ends the pause.
    ///
    /// `E_STATE` unless the node runs. A paused node stays as it is.
    pub fn pause(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.pause(now))?
    }

    /// Ends a pause. The node compares its list with a member at once. Nobody is blamed for the time of the pause.
    /// `E_STATE` unless the node runs. A node that is not paused stays as it is.
    pub fn resume(&self) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, _, now| live.engine.resume(now))?
    }

    pub fn is_paused(&self) -> bool {
        self.shared().peek(|live| live.engine.is_paused()).unwrap_or(false)
    }
}
