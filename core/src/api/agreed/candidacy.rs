//! A candidate that is polled instead of calling a handler, as Python's is. A background task replaces each claim that ends.
//!
//! It needs neither the dispatcher nor a copy of the keys, so it costs only its claim.

use std::sync::Arc;

use super::AgreedKeys;
use super::election::RETRY_INTERVAL;
use super::locks::Claimed;
use crate::delivery::task::sleep;
use crate::types::NodeState;
use bruit_os::lock::Mutex;
use bruit_proto::engine::Claim;
use bruit_proto::error::{Code, Error, Result};

/// Dropping it withdraws the candidate.
pub struct Candidacy {
    keys: AgreedKeys,
    /// `None` after the withdrawal.
    current: Arc<Mutex<Option<Attempt>>>,
}

#[derive(Clone)]
struct Attempt {
    claim: Arc<Claimed>,
    /// Why the previous claim ended.
    previous_end: Option<Error>,
}

impl AgreedKeys {
    /// Joins the leader election for `key`. Fails like [`AgreedKeys::claim`].
    #[doc(hidden)]
    pub fn candidacy(&self, key: &[u8], priority: u32) -> Result<Candidacy> {
        let how = Claim { priority, ..Claim::default() };
        let claim = Arc::new(self.claim(key, how)?);
        let tasks = &self.node().delivery.tasks;
        tasks.start()?;
        let current = Arc::new(Mutex::new(Some(Attempt { claim, previous_end: None })));
        tasks.spawn(Box::pin(keep_standing(self.clone(), key.into(), how, current.clone())));
        Ok(Candidacy { keys: self.clone(), current })
    }
}

impl Candidacy {
    /// Returns the current claim.
    pub fn claim(&self) -> Result<Arc<Claimed>> {
        self.attempt().map(|attempt| attempt.claim)
    }

    /// Like [`Claimed::check`]. After a loss it returns `E_LOST` until this node leads again.
    pub fn check(&self) -> Result<u64> {
        let Attempt { claim, previous_end } = self.attempt()?;
        let loss = previous_end.filter(|end| end.code == Code::Lost && !claim.was_granted());
        claim.check_or_forfeit().map_err(|error| loss.filter(|_| error.code == Code::Busy).unwrap_or(error))
    }

    /// Leaves the election, and steps down if this node leads.
    pub fn withdraw(&self) {
        if !self.keys.node().is_forked() {
            let attempt = self.current.lock().take();
            // An error means that the node has stopped.
            attempt.into_iter().for_each(|attempt| _ = attempt.claim.cancel());
        }
    }

    fn attempt(&self) -> Result<Attempt> {
        self.keys.node().check()?;
        self.current.lock().clone().ok_or_else(|| Error::new(Code::State, "the candidate has withdrawn"))
    }
}

impl Drop for Candidacy {
    fn drop(&mut self) {
        self.withdraw();
    }
}

async fn keep_standing(keys: AgreedKeys, key: Vec<u8>, how: Claim, current: Arc<Mutex<Option<Attempt>>>) {
    let stands = || current.lock().is_some() && keys.node().state() == NodeState::Running;
    loop {
        let Some(Attempt { claim: old, .. }) = current.lock().clone() else { return };
        let end = old.ended().await;
        if end.code != Code::Lost && stands() {
            sleep(RETRY_INTERVAL).await;
        }
        if !stands() {
            return;
        }
        match keys.claim(&key, how) {
            Ok(claim) => {
                if let Some(attempt) = &mut *current.lock() {
                    *attempt = Attempt { claim: Arc::new(claim), previous_end: Some(end) };
                }
            }
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}
