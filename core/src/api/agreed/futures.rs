//! Async forms of the calls that wait for the voters, for any executor.

use super::locks::Claimed;
use super::transaction::Transaction;
use super::{AgreedEntry, AgreedKeys, AgreedWrite};
use crate::delivery::task::eager;
use crate::types::Wait;
use bruit_proto::error::Result;

impl AgreedKeys {
    /// Async form of [`AgreedKeys::write`], for any executor. The write is submitted immediately, and errors surface
    /// when you await the future.
    ///
    /// The future has no timeout, so use your executor's. If you drop it, the write may still commit. It fails with
    /// `E_TIMEOUT` if this node's lease expires while the write is in flight.
    ///
    /// ```no_run
    /// # use bruit_core::runtime::AgreedWrite;
    /// # async fn f(node: bruit_core::Node) -> bruit_proto::Result<()> {
    /// let keys = node.agreed("config")?;
    /// let version = keys.write_async(&[AgreedWrite::new(b"limit", Some(b"100"))]).await?;
    /// # Ok(()) }
    /// ```
    pub fn write_async(&self, writes: &[AgreedWrite<'_>]) -> impl Future<Output = Result<u64>> + Send + use<> {
        eager(self.owned_write_task(writes, Wait::Forever))
    }

    /// Like `write_task`, but copies the writes.
    #[doc(hidden)]
    pub fn owned_write_task(
        &self,
        writes: &[AgreedWrite<'_>],
        wait: Wait,
    ) -> impl Future<Output = Result<u64>> + Send + use<> {
        let (keys, transaction) = (self.clone(), writes.iter().copied().fold(Transaction::new(), Transaction::write));
        async move { keys.transact_task(transaction, wait).await }
    }

    /// Async form of [`AgreedKeys::transact`]. It behaves like [`AgreedKeys::write_async`].
    pub fn transact_async(&self, transaction: Transaction) -> impl Future<Output = Result<u64>> + Send + use<> {
        let keys = self.clone();
        eager(async move { keys.transact_task(transaction, Wait::Forever).await })
    }

    /// Async form of [`AgreedKeys::get_consistent`], for any executor. The read starts immediately, and has no timeout.
    pub fn get_consistent_async(&self, key: &[u8]) -> impl Future<Output = Result<Option<AgreedEntry>>> + Send + use<> {
        let (keys, key) = (self.clone(), key.to_vec());
        eager(async move { keys.get_consistent_task(&key, Wait::Forever).await })
    }

    /// Async form of [`AgreedKeys::refresh`], for any executor. The read barrier starts immediately, and has no
    /// timeout.
    pub fn refresh_async(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let keys = self.clone();
        eager(async move { keys.refresh_task(Wait::Forever).await })
    }
}

impl Claimed {
    /// Async form of [`Claimed::release`], for any executor. The claim ends immediately, and the future has no timeout.
    /// If you drop it, others get the key at the latest when the lease expires.
    pub fn release_async(self) -> impl Future<Output = Result<()>> + Send {
        eager(self.release_task(Wait::Forever))
    }

    /// Async form of [`Claimed::hand_over`], for any executor. The transfer is submitted immediately, and the future
    /// has no timeout. If you drop it, the transfer continues, and [`Claimed::wait_async`] awaits the outcome.
    pub fn hand_over_async<'a>(&'a self, to: &str) -> impl Future<Output = Result<()>> + Send + use<'a> {
        let to = to.to_owned();
        eager(async move { self.hand_over_task(&to, Wait::Forever).await })
    }
}
