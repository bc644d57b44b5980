//! Linearizable reads that the Raft leader answers, without a local copy.

use std::sync::Arc;
use std::time::Instant as Clock;

use super::operation::await_decision;
use super::{AgreedEntry, AgreedKeys, entry};
use crate::delivery::oneshot;
use crate::delivery::task::Finally;
use crate::node::{Node, Shared};
use crate::pending::agreements::Reader;
use crate::types::Wait;
use bruit_proto::consensus::calls::errors::{read_timed_out, refused};
use bruit_proto::consensus::calls::split_key;
use bruit_proto::error::{Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::wire::agreement::{Answer, Bytes, Contention, Found, Lookup, Refusal};

/// A lock, semaphore or election that is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimedKey {
    /// The namespace, as given to [`Node::agreed`].
    pub name: String,
    pub key: Vec<u8>,
    pub permits: u32,
    /// With their fencing tokens.
    pub holders: Vec<(NodeName, u64)>,
    /// The first 256 waiters, in the order in which they are served.
    pub waiters: Vec<NodeName>,
    /// The number of all waiters.
    pub waiting: usize,
    /// The number of permits that a lock delay blocks.
    pub delayed: usize,
}

impl AgreedKeys {
    /// A linearizable read: the entry includes every write that was acknowledged before the call. It takes one round
    /// trip to a majority of the voters, and replicates nothing to this node. Can fail with `E_NO_QUORUM` or
    /// `E_TIMEOUT`.
    pub fn get_consistent(&self, key: &[u8], wait: Wait) -> Result<Option<AgreedEntry>> {
        self.node().block_on(self.get_consistent_task(key, wait))
    }

    #[doc(hidden)]
    pub async fn get_consistent_task(&self, key: &[u8], wait: Wait) -> Result<Option<AgreedEntry>> {
        match look_up(self.node(), Lookup::Key(self.key(key)), wait.deadline()).await? {
            Some(Found::Key(found)) => Ok(found.map(|found| entry(&found, self.0.prefix.len()))),
            // A voter speaks protocol 2.
            _ => self.refresh_task(wait).await.and_then(|()| self.get_local(key)),
        }
    }

    /// Returns the store's current revision, which no key's version exceeds. The read is linearizable. Can fail with
    /// `E_NO_QUORUM`, `E_TIMEOUT` or `E_UNSUPPORTED`.
    pub fn revision(&self, wait: Wait) -> Result<u64> {
        self.node().block_on(self.revision_task(wait))
    }

    #[doc(hidden)]
    pub async fn revision_task(&self, wait: Wait) -> Result<u64> {
        match look_up(self.node(), Lookup::Revision, wait.deadline()).await? {
            Some(Found::Revision(revision)) => Ok(revision),
            _ => Err(unsupported()),
        }
    }
}

impl Node {
    /// Lists the cluster's locks, semaphores and elections. A long list is read in pages, so it is not one snapshot.
    /// Can fail with `E_NO_QUORUM`, `E_TIMEOUT` or `E_UNSUPPORTED`.
    pub fn claimed_keys(&self, wait: Wait) -> Result<Vec<ClaimedKey>> {
        self.shared().block_on(self.claimed_keys_task(wait))
    }

    #[doc(hidden)]
    pub async fn claimed_keys_task(&self, wait: Wait) -> Result<Vec<ClaimedKey>> {
        let (mut keys, mut after, until) = (Vec::new(), Bytes::default(), wait.deadline());
        loop {
            let Some(Found::Claims(page)) = look_up(self.shared(), Lookup::Claims { after }, until).await? else {
                return Err(unsupported());
            };
            let Some(last) = page.last() else { return Ok(keys) };
            after = last.key.clone();
            keys.extend(page.into_iter().filter_map(claimed_key));
        }
    }
}

/// `None` for bruit's own keys, which have no namespace.
fn claimed_key(Contention { key, permits, holders, waiters, waiting, delayed }: Contention) -> Option<ClaimedKey> {
    let (name, key) = split_key(&key).filter(|(name, _)| !name.is_empty())?;
    let (name, key) = (String::from_utf8_lossy(name).into(), key.to_vec());
    Some(ClaimedKey { name, key, permits, holders, waiters, waiting: waiting as usize, delayed: delayed as usize })
}

/// Returns `None` if a voter's protocol lacks the read.
async fn look_up(node: &Arc<Shared>, lookup: Lookup, until: Option<Clock>) -> Result<Option<Found>> {
    node.check()?;
    let (result, rx) = oneshot::channel();
    let number = begin(node, lookup, Reader { result, queue: None })?;
    let _forget = Finally(|| forget(node, number));
    await_decision(node, rx, until, read_timed_out).await
}

pub(super) fn begin(node: &Arc<Shared>, lookup: Lookup, reader: Reader) -> Result<u64> {
    node.call(|live, out, now| {
        live.engine.look_up(now, lookup, out).inspect(|&number| live.pending.agreements.add_lookup(number, reader))
    })?
}

fn forget(node: &Arc<Shared>, number: u64) {
    if !node.is_forked() {
        node.peek(|live| live.pending.agreements.forget_lookup(&mut live.engine, number));
    }
}

pub(super) fn unsupported() -> Error {
    refused(Answer::Refused(Refusal::Unsupported))
}
