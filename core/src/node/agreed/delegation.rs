//! A lock that this node holds on behalf of another process, as `bruit lock` does.
//!
//! That process can outlive this node and cannot call `check`. It receives the lease's expiry, and stops working by
//! then. The lock must therefore last until the last reported expiry, even if this process exits, leaves or loses the
//! connection.

use super::Claimed;
use crate::types::Wait;
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;
use bruit_proto::time::Instant;
use bruit_proto::wire::agreement::DELEGATION_KEY;

pub(in super::super) struct Delegation {
    lock: Claimed,
    /// Tells all voters, also future ones, that the exit of this process proves nothing about the lock.
    notice: Claimed,
}

impl Delegation {
    /// `lock` is granted. [`Delegation::wait`] follows.
    pub fn new(lock: Claimed) -> Result<Delegation> {
        let how = Claim { permits: u32::MAX, ..Claim::default() };
        let notice = lock.node.claim(DELEGATION_KEY.into(), how, None)?;
        Ok(Delegation { lock, notice })
    }

    /// Waits until the voters know. The errors are those of [`Claimed::wait`].
    pub fn wait(&self, wait: Wait) -> Result<()> {
        self.lock.check()?;
        self.notice.wait(wait).map(drop)
    }

    /// Returns when the lease ends. The lock is not released earlier, except by [`Delegation::end`]. `E_LOST`: it is over.
    pub fn extend(&self) -> Result<Instant> {
        let claims = [self.lock.claim, self.notice.claim];
        let until = self.lock.node.call(|live, _, now| live.engine.delegate(now, &claims))?;
        self.lock.check()?;
        self.notice.check()?;
        until
    }

    /// The other process has finished its work.
    pub fn end(self, wait: Wait) -> Result<()> {
        self.lock.node.peek(|live| live.engine.end_delegation(&[self.lock.claim, self.notice.claim]));
        self.lock.release(wait)
    }
}
