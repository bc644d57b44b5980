//! A lock that this node holds on behalf of another process, as `bruit lock` does.
//!
//! That process can outlive this node and cannot call `check`. It receives the lease's expiry, and stops working by
//! then. The lock must therefore last until the last reported expiry, even if this process exits, leaves or loses the
//! connection.

use super::locks::Claimed;
use crate::types::Wait;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::time::Instant;
use bruit_proto::wire::agreement::DELEGATION_KEY;

pub(crate) struct Delegation {
    lock: Claimed,
    /// Tells all voters, also future ones, that the exit of this process proves nothing about the lock.
    notice: Claimed,
}

impl Delegation {
    /// Takes a granted lock. Call [`Delegation::wait`] next.
    pub fn new(lock: Claimed) -> Result<Delegation> {
        let how = Claim { permits: u32::MAX, ..Claim::default() };
        let notice = Claimed::new(&lock.node, DELEGATION_KEY.into(), how, 0, None)?;
        Ok(Delegation { lock, notice })
    }

    /// Waits until the voters know. The errors are those of [`Claimed::wait`].
    pub fn wait(&self, wait: Wait) -> Result<()> {
        self.lock.check()?;
        self.notice.wait(wait).map(drop)
    }

    /// Returns when the lease ends. The lock is not released earlier, except by [`Delegation::end`]. Returns `E_LOST`
    /// if the lock has been lost.
    pub fn extend(&self) -> Result<Instant> {
        let claims = [self.lock.state.id, self.notice.state.id];
        let until = self.lock.node.call(|live, _, now| live.engine.delegate(now, &claims))?;
        self.lock.check()?;
        self.notice.check()?;
        until
    }

    /// The other process has finished its work.
    pub fn end(self, wait: Wait) -> Result<()> {
        self.lock.node.peek(|live| live.engine.end_delegation(&[self.lock.state.id, self.notice.state.id]));
        self.lock.release(wait)
    }
}
