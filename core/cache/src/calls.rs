//! The caller's side: operations in flight, their retries, and the results of whole calls.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::cache::{Action, Operation, Outcome, Refusal};

/// The retry delay after a member has redirected an operation. Not derived: rings differ for about a round trip.
const RETRY: Duration = Duration::from_millis(10);

/// A call's operations have consecutive ids, starting with that of the call.
#[derive(Default)]
pub struct Calls {
    /// Each call with the number of its unfinished operations, and its results so far.
    calls: BTreeMap<u64, (usize, Result<Vec<Outcome>>)>,
    /// Each operation with the member that it was sent to.
    operations: BTreeMap<u64, (Operation, Option<RunId>)>,
    unsent: Vec<u64>,
    deferred: Vec<u64>,
    pub retry_at: Option<Instant>,
    pub finished: Vec<(u64, Result<Vec<Outcome>>)>,
    pub hits: u64,
    pub misses: u64,
}

impl Calls {
    pub fn begin(&mut self, call: u64, operations: Vec<Operation>) {
        if operations.is_empty() {
            return self.finished.push((call, Ok(Vec::new())));
        }
        self.calls.insert(call, (operations.len(), Ok(alloc::vec![Outcome::default(); operations.len()])));
        self.unsent.extend(call..call + operations.len() as u64);
        self.operations.extend((call..).zip(operations.into_iter().map(|operation| (operation, None))));
    }

    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Cancels a call. Returns a member whose reply was outstanding.
    pub fn cancel(&mut self, call: u64) -> Option<RunId> {
        let (unfinished, _) = self.calls.remove(&call)?;
        let ids = Vec::from_iter(self.operations.range(call..).take(unfinished).map(|(&id, _)| id));
        ids.iter().filter_map(|id| self.operations.remove(id)?.1).max()
    }

    /// Passes each due operation to `send`, which returns its destination, or `None` to defer it.
    pub fn dispatch(&mut self, now: Instant, mut send: impl FnMut(u64, &Operation) -> Option<RunId>) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.unsent.splice(..0, self.deferred.drain(..));
        }
        for id in core::mem::take(&mut self.unsent) {
            let Some((operation, to)) = self.operations.get_mut(&id) else { continue };
            *to = send(id, operation);
            if to.is_none() {
                self.defer(now, id);
            }
        }
    }

    pub fn on_reply(&mut self, now: Instant, from: RunId, id: u64, result: core::result::Result<Outcome, Refusal>) {
        let Some((operation, to)) = self.operations.get_mut(&id).filter(|(_, to)| *to == Some(from)) else { return };
        *to = None;
        let (code, cause) = match result {
            Ok(outcome) => {
                *if outcome.ok { &mut self.hits } else { &mut self.misses } +=
                    u64::from(operation.action == Action::Get);
                return self.finish(id, Ok(outcome));
            }
            Err(Refusal::Retry) => return self.defer(now, id),
            Err(Refusal::TooBig { max }) => (
                Code::TooBig,
                format!("its owner or backup takes values of up to {max} bytes, half of its cache_bytes"),
            ),
            Err(Refusal::NotANumber) => (Code::Invalid, "its value is not a decimal 64-bit integer".into()),
            Err(Refusal::Overflow) => (Code::Invalid, "the sum exceeds 64 bits".into()),
            Err(Refusal::NotALimit) => (Code::Invalid, "its value is not a rate limit; use another key".into()),
        };
        let text = format!("key {:?}: {cause}; the entry is unchanged", operation.key);
        self.finish(id, Err(Error::new(code, text)));
    }

    /// Handles a member that will not reply, but may have executed its operations. Only idempotent ones are retried;
    /// the others fail.
    pub fn on_lost(&mut self, member: RunId) {
        let mut failed = Vec::new();
        for (&id, (Operation { key, action, .. }, to)) in
            self.operations.iter_mut().filter(|(_, (_, to))| *to == Some(member))
        {
            *to = None;
            match action {
                Action::Get
                | Action::Set { if_version: None, .. }
                | Action::Delete { if_version: None }
                | Action::Touch { .. }
                | Action::Acquire { cost: 0, .. } => self.unsent.push(id),
                _ => failed.push((
                    id,
                    format!("key {key:?}: contact with its owner was lost; the operation may have been applied"),
                )),
            }
        }
        failed.into_iter().for_each(|(id, text)| self.finish(id, Err(Error::new(Code::Unreachable, text))));
    }

    /// The ids of the unfinished calls.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.calls.keys().copied()
    }

    fn defer(&mut self, now: Instant, id: u64) {
        self.deferred.push(id);
        self.retry_at.get_or_insert(now + RETRY);
    }

    fn finish(&mut self, id: u64, result: Result<Outcome>) {
        self.operations.remove(&id);
        let (&call, (unfinished, all)) = self.calls.range_mut(..=id).next_back().expect("an operation has its call");
        match (&mut *all, result) {
            (Ok(all), Ok(outcome)) => all[(id - call) as usize] = outcome,
            (Ok(_), Err(error)) => *all = Err(error),
            (Err(_), _) => {}
        }
        *unfinished -= 1;
        if *unfinished == 0 {
            self.finished.extend(self.calls.remove(&call).map(|(_, all)| (call, all)));
        }
    }
}
