//! The application's claims: locks, semaphore permits and leaderships.
//!
//! ```text
//! pending ──granted──▶ held ◀──hand-over refused── moving
//!    │                  │ └───────hand-over─────────▶ │
//!    └─refused──▶ ended ◀──────lost, withdrawn────────┘
//! ```
//! The driver owns the [`Claims`] table and updates it in the engine's turns. The table publishes each claim's
//! [`ClaimState`], which any thread reads without a lock.

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};

use once_cell::race::OnceBox;

use super::errors::{describe_lock, describe_rest, refused, released};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::outbox::Agreed;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::agreement::{Answer, Bytes, Refusal};

const PENDING: &str = "the claim is pending: it has not been granted yet";
const MOVING: &str = "the claim is being handed over, and the voters have not answered yet";
const EXPIRED: &str =
    "the lease has expired: this node was cut off from the voters, or paused, for longer than a lease";
const LOST: &str = "the claim has ended: it was handed over, this node was cut off from the voters for longer than a \
                    lease, or another quorum group has taken over";
pub const WITHDRAWN: &str = "the claim has ended: this node has left or stopped";

/// The claims that the application has not released, by engine-assigned ID. `W` is the waiter that the driver wakes.
pub struct Claims<W = ()> {
    entries: SortedMap<u64, Entry<W>>,
    lease: Arc<Lease>,
    /// The last report of how long a new group still grants nothing.
    rest: Duration,
}

#[derive(Default)]
struct Lease {
    /// The expiry in nanoseconds, or 0 without a session.
    until: AtomicU64,
    /// How many turns have published it.
    turns: AtomicU64,
}

struct Entry<W> {
    state: Arc<ClaimState>,
    /// The last reported holder of the key, for error messages.
    blocker: Option<NodeName>,
    waiter: W,
}

/// A change of a claim's state.
pub struct Update<'a, W> {
    pub state: &'a ClaimState,
    pub waiter: &'a W,
    /// The fencing token or the refusal. Only the update that decides a pending claim has it.
    pub decision: Option<Result<u64>>,
}

/// The published state of one claim.
#[derive(Default)]
pub struct ClaimState {
    /// The engine-assigned ID.
    pub id: u64,
    pub key: Bytes,
    lease: Arc<Lease>,
    /// The fencing token, or 0 before the grant.
    fence: AtomicU64,
    /// The turn that publishes the lease of the grant.
    granted_in: AtomicU64,
    is_moving: AtomicBool,
    is_premature: AtomicBool,
    is_withdrawn: AtomicBool,
    /// Why the claim has ended. The first cause wins.
    end: OnceBox<Error>,
}

/// What a check does when it finds the lease expired. A late renewal can revive the lease, although the application may
/// have stopped its work. The released APIs differ in how they handle that.
#[derive(Clone, Copy)]
pub enum OnExpiry<'a> {
    /// A later check may succeed again: Rust.
    Recover,
    /// The error is final, and the claim keeps its key until the application releases it: Python's locks.
    Remember,
    /// The error is final, and this function is called once to release the claim: C, and Python's elections.
    Forfeit(&'a dyn Fn()),
}

impl<W> Default for Claims<W> {
    fn default() -> Claims<W> {
        Claims { entries: SortedMap::new(), lease: Arc::default(), rest: Duration::ZERO }
    }
}

impl<W> Claims<W> {
    /// Adds a claim, in the turn that submits it: a sole voter grants it within that turn.
    pub fn add(&mut self, id: u64, key: Bytes, waiter: W) -> Arc<ClaimState> {
        let state = Arc::new(ClaimState { id, key, lease: self.lease.clone(), ..ClaimState::default() });
        self.entries.insert(id, Entry { state: state.clone(), blocker: None, waiter });
        state
    }

    /// Removes a claim before the engine releases it. Returns `E_STATE` if it is not the application's.
    pub fn remove(&mut self, id: u64) -> Result<()> {
        self.entries.remove(&id).map(drop).ok_or_else(released)
    }

    pub fn get(&self, id: u64) -> Result<&Arc<ClaimState>> {
        self.entries.get(&id).map(|entry| &entry.state).ok_or_else(released)
    }

    /// [`ClaimState::check`] for the APIs that have IDs instead of handles. They report a claim that was withdrawn
    /// before its grant as `E_CANCELED`.
    pub fn check(&self, now: Instant, id: u64, on_expiry: OnExpiry<'_>) -> Result<u64> {
        let state = self.get(id)?;
        state.withdrawal().map_or_else(|| state.check(now, on_expiry), Err)
    }

    /// Returns the error for a wait that has timed out. `rest` is how long a new group still grants nothing.
    pub fn timed_out(&self, state: &ClaimState, has_quorum: bool, rest: Option<Duration>) -> Error {
        let lock = describe_lock(&state.key);
        let text = match self.entries.get(&state.id).and_then(|entry| entry.blocker.as_ref()) {
            _ if !has_quorum => format!("{lock} was not granted: no majority of the voters (quorum) has answered"),
            Some(holder) => format!("{lock} is held by {holder}; wait longer or try again"),
            None if let Some(rest) = rest => {
                format!("{lock} was not granted in time: {}, so wait longer", describe_rest(rest))
            }
            None => format!(
                "{lock} was not granted in time: the voters are slow or less than a lease old, others hold it, or a \
                 lock delay runs"
            ),
        };
        Error::new(if has_quorum { Code::Timeout } else { Code::NoQuorum }, text)
    }

    /// Applies one of the engine's reports.
    pub fn on_agreed(&mut self, agreed: &Agreed) -> Option<Update<'_, W>> {
        if let Agreed::Resting { left, .. } = *agreed {
            self.rest = left;
        }
        let (Agreed::Granted { claim, .. }
        | Agreed::Blocked { claim, .. }
        | Agreed::Kept { claim }
        | Agreed::Refused { claim, .. }
        | Agreed::Lost { claim }
        | Agreed::Withdrawn { claim }) = *agreed
        else {
            return None;
        };
        let Entry { state, blocker, waiter } = self.entries.get_mut(&claim)?;
        let was_pending = state.decision().is_none();
        match agreed {
            Agreed::Granted { fence, .. } => {
                state.granted_in.store(self.lease.turns.load(Relaxed) + 1, Relaxed);
                state.fence.store(*fence, Release);
            }
            Agreed::Blocked { holder, .. } => {
                *blocker = Some(holder.clone());
                return None;
            }
            Agreed::Kept { .. } => state.is_moving.store(false, Release),
            Agreed::Refused { answer, .. } => {
                let mut error = refused(*answer);
                let is_premature = *answer == Answer::Refused(Refusal::Resting);
                if is_premature {
                    error.text = format!("{}, so try again then", describe_rest(self.rest));
                } else if let Some(holder) = blocker.as_ref().filter(|_| error.code == Code::Busy) {
                    error.text = format!("{} ({holder})", error.text);
                }
                state.is_premature.store(is_premature, Release);
                state.end(error);
            }
            Agreed::Withdrawn { .. } => state.withdraw(),
            _ => _ = state.end(Error::new(Code::Lost, LOST)),
        }
        Some(Update { state, waiter, decision: state.decision().filter(|_| was_pending) })
    }

    /// Publishes the lease's expiry. Call it in every turn, after the reports, so that the lease of a new session never
    /// covers a claim of the previous one.
    pub fn note_lease(&self, until: Option<Instant>) {
        self.lease.until.store(until.map_or(0, Instant::as_nanos), Release);
        self.lease.turns.store(self.lease.turns.load(Relaxed) + 1, Release);
    }

    /// Withdraws all claims, because the engine is gone.
    pub fn close(&self, wake: impl Fn(&W)) {
        self.note_lease(None);
        for Entry { state, waiter, .. } in self.entries.values() {
            state.withdraw();
            wake(waiter);
        }
    }
}

impl ClaimState {
    /// Returns the fencing token, unless the claim is known to be lost. The error is `E_BUSY` while the claim is
    /// pending or being handed over, `E_LOST` if the lease has expired, or else the cause of the claim's end.
    pub fn check(&self, now: Instant, on_expiry: OnExpiry<'_>) -> Result<u64> {
        // The end is read last: the lease may belong to a later session, but then the end was published before it.
        let (fence, turns) = (self.fence.load(Acquire), self.lease.turns.load(Acquire));
        let is_expired = self.lease.until.load(Acquire) <= now.as_nanos();
        // Another thread can look between a grant and the end of its turn, and then sees the previous lease.
        let is_early = is_expired && turns < self.granted_in.load(Relaxed);
        match self.end.get() {
            Some(end) => Err(end.clone()),
            None if fence == 0 || is_early => Err(Error::new(Code::Busy, PENDING)),
            None if is_expired => Err(self.expire(on_expiry)),
            None if self.is_moving.load(Acquire) => Err(Error::new(Code::Busy, MOVING)),
            None => Ok(fence),
        }
    }

    /// Returns the result of a wait for the claim, or `None` while the voters have not decided.
    pub fn outcome(&self, now: Instant) -> Option<Result<u64>> {
        match self.check(now, OnExpiry::Recover) {
            Err(error) if error.code == Code::Busy => self.cause_of_end().map(Err),
            checked => Some(checked),
        }
    }

    /// Returns why the claim has ended or will never be granted.
    pub fn cause_of_end(&self) -> Option<Error> {
        self.end.get().cloned().or_else(|| self.withdrawal())
    }

    pub fn was_granted(&self) -> bool {
        self.fence.load(Acquire) > 0
    }

    /// Whether a try-lock failed because the voters do not grant claims yet. The key may be free.
    pub fn is_premature(&self) -> bool {
        self.is_premature.load(Acquire)
    }

    /// Whether the node left or stopped while the claim was pending.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Acquire)
    }

    /// Suspends the claim until the voters answer. Call it in the turn that submits the hand-over.
    pub fn on_hand_over(&self) {
        self.is_moving.store(true, Release);
    }

    /// Invalidates the claim. Call it before the engine releases it.
    pub fn cancel(&self) {
        self.end(Error::new(Code::Canceled, "the claim was canceled by another thread"));
    }

    fn decision(&self) -> Option<Result<u64>> {
        self.cause_of_end().map(Err).or_else(|| self.was_granted().then(|| Ok(self.fence.load(Acquire))))
    }

    fn withdrawal(&self) -> Option<Error> {
        self.is_withdrawn().then(|| Error::new(Code::Canceled, WITHDRAWN))
    }

    fn withdraw(&self) {
        if self.was_granted() {
            self.end(Error::new(Code::Lost, WITHDRAWN));
        } else if self.end.get().is_none() {
            self.is_withdrawn.store(true, Release);
        }
    }

    fn expire(&self, on_expiry: OnExpiry<'_>) -> Error {
        let error = Error::new(Code::Lost, EXPIRED);
        match on_expiry {
            OnExpiry::Recover => {}
            OnExpiry::Remember => _ = self.end(error.clone()),
            OnExpiry::Forfeit(release) => {
                if self.end(error.clone()) {
                    release();
                }
            }
        }
        error
    }

    /// Returns false if the claim had already ended.
    fn end(&self, cause: Error) -> bool {
        self.end.set(Box::new(cause)).is_ok()
    }
}
