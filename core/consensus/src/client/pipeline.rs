//! A client's unanswered acts, which the voters apply in call order.
//!
//! Every request carries the acts from the oldest unanswered one on (go-back-N), and the leader proposes them in that
//! order. So no act can overtake another, whichever requests are lost or reordered, and whichever release the leader
//! runs.

use alloc::vec::Vec;

use super::super::machine::{UNSETTLED_MAX, WIDE_UNSETTLED_MAX};
use super::super::mutants::{Mutant, Rules};
use bruit_base::sorted::SortedMap;
use bruit_base::wire::SLOW_LINKS;
use bruit_base::wire::agreement::{Act, Answer, FIRST_COMMANDS};

/// No further act is added to a request beyond this size. With the largest act and the watches, it still fits in an
/// envelope.
const BATCH_MAX: usize = 128 << 10;

/// The size of the queue at which further writes are refused. Not derived.
pub const QUEUED_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub struct Pipeline {
    /// The number of the latest act.
    last: u64,
    /// The acts up to this number have been sent in this session.
    sent: u64,
    acts: SortedMap<u64, Act>,
    weight: usize,
}

impl Pipeline {
    /// Queues an act, and returns its number.
    pub fn push(&mut self, act: Act) -> u64 {
        self.last += 1;
        self.resubmit(self.last, act);
        self.last
    }

    /// Queues an act again for a new session. Call [`Pipeline::end_session`] first.
    pub fn resubmit(&mut self, number: u64, act: Act) {
        self.remove(number);
        self.weight += act.weight();
        self.acts.insert(number, act);
    }

    pub fn remove(&mut self, number: u64) -> Option<Act> {
        self.acts.remove(&number).inspect(|act| self.weight -= act.weight())
    }

    /// Drops an act unless it has been sent: a delayed copy of it could then follow later acts.
    pub fn cancel(&mut self, number: u64) -> bool {
        number > self.sent && self.remove(number).is_some()
    }

    /// Like [`Pipeline::cancel`], for a write. Returns it.
    pub fn cancel_write(&mut self, number: u64) -> Option<Act> {
        let is_write = matches!(self.acts.get(&number), Some(Act::Write { .. }));
        if is_write && number > self.sent { self.remove(number) } else { None }
    }

    /// Drops the oldest act if it needs a newer protocol than `commands`. Returns its number, and whether it was sent.
    pub fn take_unsupported(&mut self, commands: u32) -> Option<(u64, bool)> {
        let (&number, _) =
            self.acts.first_key_value().filter(|(_, act)| act.version() > commands.max(FIRST_COMMANDS))?;
        self.remove(number);
        Some((number, number <= self.sent))
    }

    pub fn retain(&mut self, keeps: impl Fn(&Act) -> bool) {
        self.acts.retain(|_, act| keeps(act));
        self.weight = self.acts.values().map(Act::weight).sum();
    }

    /// Drops the acts that the session may have applied, and returns them.
    pub fn end_session(&mut self, rules: Rules) -> Vec<(u64, Act)> {
        let sent = self.acts.range(..=core::mem::take(&mut self.sent)).map(|(&number, _)| number);
        let unknown: Vec<u64> = sent.filter(|_| !rules.lack(Mutant::Repeats)).collect();
        unknown.into_iter().filter_map(|number| Some((number, self.remove(number)?))).collect()
    }

    /// The acts for the next request. With `only_claims`, it ends before the first act of another kind.
    pub fn batch(&mut self, commands: u32, only_claims: bool, rules: Rules) -> Vec<(u64, Act)> {
        let first = if rules.lack(Mutant::Overtakes) && self.has_unsent() { self.sent + 1 } else { 0 };
        let window = if commands >= SLOW_LINKS && !only_claims { WIDE_UNSETTLED_MAX } else { UNSETTLED_MAX };
        let (mut batch, mut weight, end) = (Vec::new(), 0, self.settled() + window);
        for (&number, act) in self.acts.range(first..) {
            let is_withheld = only_claims && !matches!(act, Act::Claim { .. });
            if is_withheld || number >= end || weight >= BATCH_MAX || act.version() > commands.max(FIRST_COMMANDS) {
                break;
            }
            weight += act.weight();
            self.sent = self.sent.max(number);
            batch.push((number, act.clone()));
        }
        batch
    }

    /// Whether an act remains after these answers.
    pub fn awaits_request(&self, answers: &[(u64, Answer)]) -> bool {
        self.acts.keys().any(|number| answers.iter().all(|(answered, _)| answered != number))
    }

    pub fn has_sent(&self) -> bool {
        self.acts.first_key_value().is_some_and(|(&number, _)| number <= self.sent)
    }

    pub fn has_unsent(&self) -> bool {
        self.acts.last_key_value().is_some_and(|(&number, _)| number > self.sent)
    }

    /// All acts below this number are answered or dropped.
    pub fn settled(&self) -> u64 {
        self.acts.first_key_value().map_or(self.last + 1, |(&number, _)| number)
    }

    pub fn last(&self) -> u64 {
        self.last
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &Act)> {
        self.acts.iter().map(|(&number, act)| (number, act))
    }

    pub fn len(&self) -> usize {
        self.acts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.acts.is_empty()
    }

    pub fn weight(&self) -> usize {
        self.weight
    }
}
