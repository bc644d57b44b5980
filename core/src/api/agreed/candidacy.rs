//! A candidate that the application polls, as Python does. A background task replaces each claim that ends.
//!
//! It needs neither the dispatcher nor a copy of the keys, so it costs only its claim.

use std::sync::Arc;

use super::AgreedKeys;
use super::locks::Claimed;
use crate::delivery::task::sleep;
use crate::types::NodeState;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::consensus::calls::candidacy::{self, Step};
use bruit_proto::engine::Claim;
use bruit_proto::error::Result;

/// Dropping it withdraws the candidate.
pub struct Candidacy {
    keys: AgreedKeys,
    state: Arc<Mutex<State>>,
}

pub(super) type State = candidacy::Candidacy<Arc<Claimed>>;

impl AgreedKeys {
    /// Joins the leader election for `key`. Fails like [`AgreedKeys::claim`].
    #[doc(hidden)]
    pub fn candidacy(&self, key: &[u8], priority: u32) -> Result<Candidacy> {
        let how = Claim { priority, ..Claim::default() };
        let claim = Arc::new(self.claim(key, how)?);
        let tasks = &self.node().delivery.tasks;
        tasks.start()?;
        let state = Arc::new(Mutex::new(State::new(Some(claim))));
        tasks.spawn(Box::pin(keep_standing(self.clone(), key.into(), how, state.clone())));
        Ok(Candidacy { keys: self.clone(), state })
    }
}

impl Candidacy {
    /// Returns the current claim.
    pub fn claim(&self) -> Result<Arc<Claimed>> {
        self.keys.node().check()?;
        self.state.lock().claim().cloned()
    }

    /// Like [`Claimed::check`]. After a loss it returns `E_LOST` until this node leads again.
    pub fn check(&self) -> Result<u64> {
        self.keys.node().check()?;
        // A forfeit takes the engine's lock, so it must not run under this one.
        let state = self.state.lock().clone();
        state.check(|claim| claim.check_or_forfeit())
    }

    /// Leaves the election, and steps down if this node leads.
    pub fn withdraw(&self) {
        if self.keys.node().is_forked() {
            return;
        }
        let Some(claim) = self.state.lock().withdraw() else { return };
        // An error means that the node has stopped.
        let _ = claim.cancel();
    }
}

impl Drop for Candidacy {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Claims are created and dropped outside the lock of `state`, because both take the engine's lock.
async fn keep_standing(keys: AgreedKeys, key: Vec<u8>, how: Claim, state: Arc<Mutex<State>>) {
    loop {
        let Ok(old) = state.lock().claim().cloned() else { return };
        old.ended().await;
        let step = match &mut *state.lock() {
            state if state.claim().is_ok() && keys.node().state() == NodeState::Running => state.poll(clock::mono()),
            _ => return,
        };
        if let Step::Sleep(time) = step {
            sleep(time).await;
            continue;
        }
        let claim = keys.claim(&key, how).map(Arc::new);
        let mut state = state.lock();
        if state.claim().is_ok() {
            state.on_claim(clock::mono(), claim);
        }
    }
}
