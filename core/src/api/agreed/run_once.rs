//! Jobs that one member of the cluster completes once.

use super::AgreedKeys;
use super::locks::Claimed;
use super::transaction::Transaction;
use crate::types::Wait;
use bruit_proto::error::Error;
use bruit_proto::time::Duration;

/// How long the voters may take to read or write a job's record. Chosen to outlast several elections.
const RECORD_TIMEOUT: Wait = Wait::For(Duration::from_secs(30));

impl AgreedKeys {
    /// Runs `job` under the lock `key`, unless a member has completed it. Returns its result, or `None` if it was
    /// already done.
    ///
    /// Success gives the key a value; delete it to run the job again. If the job fails, or its member dies or loses the
    /// lock, the next caller runs it, so make its effects idempotent or guard them with the fencing token from
    /// [`Claimed::check`].
    ///
    /// `wait` is how long to wait for the lock. Besides the errors of `job` and [`AgreedKeys::lock`], the call can
    /// return `E_LOST`, `E_TIMEOUT` or `E_NO_QUORUM` after the job has run, whose completion may then be unrecorded.
    pub fn run_once<T, E: From<Error>>(
        &self,
        key: &[u8],
        wait: Wait,
        job: impl FnOnce(&Claimed) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let lock = self.lock(key, wait)?;
        let _work = self.node().begin_work()?;
        if self.get_consistent(key, RECORD_TIMEOUT)?.is_some_and(|entry| entry.value.is_some()) {
            return Ok(None);
        }
        // Voters that cannot record the completion refuse this too.
        self.transact(Transaction::new().while_holding(&lock).delete(key), RECORD_TIMEOUT)?;
        lock.check()?;
        let result = job(&lock)?;
        self.transact(Transaction::new().while_holding(&lock).put(key, b"done"), RECORD_TIMEOUT)?;
        Ok(Some(result))
    }
}
