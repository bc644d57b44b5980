//! An application's claims on agreed keys, for the drivers that have no threads: the endpoint and the simulator.
//!
//! The engine decides who holds a key. This table remembers its reports, to explain why a claim is not held.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use crate::engine::Engine;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::outbox::Agreed;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Now;
use bruit_base::wire::agreement::{Answer, Bytes, Refusal};

/// The claims that the application has not released, by the engine's numbers.
#[derive(Default)]
pub struct Claims(SortedMap<u64, Stage>);

enum Stage {
    Pending { holder: Option<NodeName> },
    Granted,
    HandingOver,
    Ended { error: Error, is_premature: bool },
}

impl Claims {
    pub fn add(&mut self, claim: u64) {
        self.0.insert(claim, Stage::Pending { holder: None });
    }

    /// Call it before [`Engine::release`], which would also release the engine's own claims.
    pub fn remove(&mut self, claim: u64) -> Result<()> {
        self.0.remove(&claim).map(drop).ok_or_else(released)
    }

    /// Returns the fencing token.
    pub fn check(&self, engine: &Engine, now: Now, claim: u64) -> Result<u64> {
        let (code, text) = match (self.0.get(&claim).ok_or_else(released)?, engine.fence(now, claim)) {
            (Stage::Ended { error, .. }, _) => return Err(error.clone()),
            (Stage::Granted, Some(fence)) => return Ok(fence),
            (Stage::Pending { .. }, _) => (Code::Busy, "the claim is pending: it has not been granted yet"),
            (Stage::HandingOver, _) if engine.claims_valid_until().is_some_and(|until| now.mono < until) => {
                (Code::Busy, "the claim is being handed over, and the voters have not answered yet")
            }
            _ => (
                Code::Lost,
                "the lease has expired: this node was cut off from the voters, or paused, for longer than a lease",
            ),
        };
        Err(Error::new(code, text))
    }

    /// Whether the claim still waits for the voters.
    pub fn is_undecided(&self, claim: u64) -> bool {
        matches!(self.0.get(&claim), Some(Stage::Pending { .. } | Stage::HandingOver))
    }

    /// Whether the claim was refused because the voters grant nothing yet.
    pub fn is_premature(&self, claim: u64) -> bool {
        matches!(self.0.get(&claim), Some(Stage::Ended { is_premature: true, .. }))
    }

    /// The member that a pending claim waits for.
    pub fn holder(&self, claim: u64) -> Option<String> {
        let Stage::Pending { holder } = self.0.get(&claim)? else { return None };
        holder.as_ref().map(|name| format!("{name}"))
    }

    pub fn on_hand_over(&mut self, claim: u64) {
        self.0.insert(claim, Stage::HandingOver);
    }

    /// If the report decides a pending claim, returns the claim with its fencing token or its error.
    pub fn on_agreed(&mut self, agreed: &Agreed) -> Option<(u64, Result<u64>)> {
        let (Agreed::Granted { claim, .. }
        | Agreed::Blocked { claim, .. }
        | Agreed::Kept { claim }
        | Agreed::Refused { claim, .. }
        | Agreed::Lost { claim }
        | Agreed::Withdrawn { claim }) = *agreed
        else {
            return None;
        };
        let holder = self.holder(claim);
        let stage = self.0.get_mut(&claim).filter(|stage| !matches!(stage, Stage::Ended { .. }))?;
        let was_pending = matches!(stage, Stage::Pending { .. });
        let mut error = match agreed {
            Agreed::Granted { fence, .. } if was_pending => {
                *stage = Stage::Granted;
                return Some((claim, Ok(*fence)));
            }
            Agreed::Blocked { holder, .. } if was_pending => {
                *stage = Stage::Pending { holder: Some(holder.clone()) };
                return None;
            }
            Agreed::Kept { .. } => {
                *stage = Stage::Granted;
                return None;
            }
            Agreed::Refused { answer, .. } => refused(*answer),
            Agreed::Withdrawn { .. } => Error::new(
                if was_pending { Code::Canceled } else { Code::Lost },
                "the claim has ended: this node has left or stopped",
            ),
            Agreed::Lost { .. } => Error::new(
                Code::Lost,
                "the claim has ended: it was handed over, this node was cut off from the voters for longer than a \
                 lease, or another quorum group has taken over",
            ),
            _ => return None,
        };
        if let Some(holder) = holder.filter(|_| error.code == Code::Busy) {
            error.text = format!("{} ({holder})", error.text);
        }
        let is_premature = matches!(agreed, Agreed::Refused { answer: Answer::Refused(Refusal::Resting), .. });
        *stage = Stage::Ended { error: error.clone(), is_premature };
        was_pending.then_some((claim, Err(error)))
    }
}

/// The prefix of the agreed keys with this name. It is also the key of the lock with this name.
pub fn prefix(name: &str) -> Result<Bytes> {
    if !NodeName::is_valid(name) {
        return Err(Error::new(
            Code::Invalid,
            format!("name {name:?}: expected 1 to 255 bytes without control characters"),
        ));
    }
    Ok([&[name.len() as u8], name.as_bytes()].concat().into())
}

/// The error for an ID that the application does not hold.
pub fn released() -> Error {
    Error::new(Code::State, "the claim has been released")
}

/// Converts a negative answer of the voters.
pub fn refused(answer: Answer) -> Error {
    let (code, text) = match answer {
        Answer::Taken => (Code::Busy, "others hold the key".to_owned()),
        Answer::Lost => (Code::Lost, "the claim had already ended; nothing changed".to_owned()),
        Answer::Changed { at, version } => (
            Code::Changed,
            format!("write {at}: the key has version {version}, not the expected one; nothing was written"),
        ),
        Answer::Refused(Refusal::Full) => {
            (Code::Limit, "the voters' store is full: delete keys, release claims, or raise quorum_max_keys or quorum_max_bytes; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Unsupported) => (Code::Unsupported, "a present or proposed voter runs a release that lacks this operation: upgrade it (`bruit doctor` names it); nothing changed".to_owned()),
        Answer::Refused(Refusal::Permits) => (
            Code::Invalid,
            "other claims of the key have a different number of permits; nothing was claimed".to_owned(),
        ),
        Answer::Refused(Refusal::NoCandidate) => {
            (Code::NotFound, "that member is not waiting for the key; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Resting) => (
            Code::Busy,
            "the voters grant nothing until the leases of an earlier Raft group have expired; try again".to_owned(),
        ),
        Answer::Granted(_) | Answer::Waits | Answer::Ended | Answer::Written(_) => {
            (Code::Remote, format!("unexpected response from the voters: {answer:?}"))
        }
    };
    Error::new(code, text)
}
