//! A candidate in a leader election: a claim that is replaced whenever it ends.
//!
//! ```text
//! claim ──▶ wait ──granted──▶ lead ──lost, or handed over──▶ claim
//!             └──refused or canceled──▶ sleep ──────────────▶ claim
//! ```

use core::borrow::Borrow;
use core::ops::Deref;

use super::claims::ClaimState;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant};

/// How long a candidate waits after its claim was refused, for example because the store is full. Not derived.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// `C` points to the driver's handle of a claim.
#[derive(Clone)]
pub struct Candidacy<C> {
    claim: Option<C>,
    /// Why the previous claim was lost.
    loss: Option<Error>,
    retry_at: Option<Instant>,
}

/// What the driver does next. It polls again when the claim changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Submit a new claim, release the old one, and call [`Candidacy::on_claim`].
    Claim,
    Wait,
    /// This node leads, with this fencing token.
    Lead(u64),
    /// Poll again after this time.
    Sleep(Duration),
}

impl<C: Deref<Target: Borrow<ClaimState>>> Candidacy<C> {
    pub fn new(claim: Option<C>) -> Candidacy<C> {
        Candidacy { claim, loss: None, retry_at: None }
    }

    /// Returns the latest claim, or `E_STATE` if there is none.
    pub fn claim(&self) -> Result<&C> {
        self.claim.as_ref().ok_or_else(|| Error::new(Code::State, "the candidate has withdrawn"))
    }

    /// Checks the latest claim with `check`. After a loss it returns `E_LOST` until this node leads again.
    pub fn check(&self, check: impl FnOnce(&C) -> Result<u64>) -> Result<u64> {
        let claim = self.claim()?;
        let loss = self.loss.as_ref().filter(|_| !(**claim).borrow().was_granted());
        check(claim).map_err(|error| loss.filter(|_| error.code == Code::Busy).cloned().unwrap_or(error))
    }

    pub fn poll(&mut self, now: Instant) -> Step {
        let mut delay = Duration::ZERO;
        if let Some(claim) = self.claim.as_deref() {
            match claim.borrow().outcome(now) {
                None => return Step::Wait,
                Some(Ok(fence)) => return Step::Lead(fence),
                Some(Err(end)) if end.code == Code::Lost => self.loss = Some(end),
                Some(Err(_)) => (self.loss, delay) = (None, RETRY_INTERVAL),
            }
        }
        let at = *self.retry_at.get_or_insert(now + delay);
        if at <= now { Step::Claim } else { Step::Sleep(at.since(now)) }
    }

    /// Handles the result of a [`Step::Claim`].
    pub fn on_claim(&mut self, now: Instant, claim: Result<C>) -> Step {
        let Ok(claim) = claim else {
            self.retry_at = Some(now + RETRY_INTERVAL);
            return Step::Sleep(RETRY_INTERVAL);
        };
        (self.claim, self.retry_at) = (Some(claim), None);
        Step::Wait
    }

    /// Ends a [`Step::Sleep`] early, because the cause of the refusal may be gone.
    pub fn retry_now(&mut self) {
        self.retry_at = self.retry_at.map(|_| Instant::ZERO);
    }

    /// Returns the claim, which the driver releases. Another poll would enter the election again.
    pub fn withdraw(&mut self) -> Option<C> {
        core::mem::replace(self, Candidacy::new(None)).claim
    }
}
