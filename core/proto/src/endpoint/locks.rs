//! Locks on an endpoint. They are mutually exclusive with locks of the same name on nodes, in every language binding.

use super::Endpoint;
use crate::engine::Claim;
use bruit_base::error::Result;
use bruit_base::time::Now;
use bruit_consensus::calls::claims::OnExpiry;
use bruit_consensus::calls::prefix;

impl Endpoint {
    /// Asks the voters for a lock, and returns the ID of the [`Locked`](super::EndpointEvent::Locked) event that
    /// follows. Pass every ID to [`Endpoint::unlock`], even after a refusal or a loss.
    ///
    /// Returns `E_STATE` if no members vote, and `E_INVALID` unless the name is 1 to 255 bytes without control
    /// characters.
    pub fn lock(&mut self, now: Now, name: &str, how: Claim) -> Result<u64> {
        let key = prefix(name)?;
        self.out.clear();
        let lock = self.engine.claim(now, &key, how, &mut self.out).map(|lock| self.claims.add(lock, key, ()).id);
        self.end_turn(now);
        self.finish(now);
        lock
    }

    /// Returns the lock's fencing token, `E_BUSY` before the grant, or `E_LOST` once its lease has expired. No event
    /// reports a loss, so call this before each use, and pass the token to the resource that you protect.
    pub fn check_lock(&self, now: Now, lock: u64) -> Result<u64> {
        self.claims.check(now.mono, lock, OnExpiry::Recover)
    }

    /// Releases a lock, or stops waiting for it. Returns `E_STATE` for an unknown ID.
    pub fn unlock(&mut self, now: Now, lock: u64) -> Result<()> {
        self.claims.remove(lock)?;
        self.call(now, |engine, out| engine.release(now, lock, out));
        Ok(())
    }
}
