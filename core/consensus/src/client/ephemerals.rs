//! The ephemeral values that a client writes again after its session has ended.
//!
//! ```text
//! live ──the session ends──▶ lost ──the history shows only the expiry──▶ written, if the key has no value ──▶ live
//! ```
//! A value is forgotten as soon as anything but the expiry has replaced it. The client sees its own writes. It finds
//! those of other members in two ways: an *audit* reads a few live keys with each renewal, and a *review* reads the
//! voters' history from there on, before anything is restored. Where the history has a gap, only the condition of the
//! write protects other members' values.
//!
//! Each new key pays for two reads of the audit, so the table stays proportional to the values that still exist.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::lookups::Lookups;
use super::pipeline::Pipeline;
use bruit_base::id::NodeName;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::wire::agreement::{
    Act, Answer, Bytes, Commit, Compare, Condition, Expiry, Found, LIST_MAX, Lookup, Test, WRITE_MAX, Write,
    size_of_write,
};

/// The number of keys that each renewal audits, unless their values exceed [`AUDITED_BYTES`]. Neither is derived.
const AUDITED_KEYS: usize = 16;
const AUDITED_BYTES: usize = 4 << 10;

/// The most reads of the audit in flight, and the most restoring writes. The application's calls queue behind them.
const WINDOW: usize = 32;

#[derive(Debug, Default)]
pub struct Ephemerals {
    values: BTreeMap<Bytes, Owned>,
    /// The keys that await restoration, grouped by the act that wrote them, so that they return together.
    lost: SortedMap<u64, Vec<Bytes>>,
    review: Review,
    /// The restoring acts in flight.
    restoring: SortedSet<u64>,
    /// The store was full, so restoration waits for the next renewal.
    is_deferred: bool,
    audit: Audit,
}

#[derive(Debug)]
struct Owned {
    value: Bytes,
    /// The grants on which the write depended.
    guards: Arc<[Condition]>,
    /// The number of the act that wrote it.
    act: u64,
    /// No other member had changed the value at this revision.
    revision: u64,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Review {
    #[default]
    Done,
    Due,
    /// The read `number` returns the changes after a revision. The review ends at the revision `until`.
    Reading {
        number: u64,
        after: u64,
        until: u64,
    },
}

#[derive(Debug, Default)]
struct Audit {
    /// The last key that was visited.
    cursor: Option<Bytes>,
    /// The number of keys to visit now, and the number that the next renewal adds for new keys.
    due: usize,
    owed: usize,
    reads: SortedMap<u64, Bytes>,
}

impl Ephemerals {
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Records the outcome of an act. `None` means that it is unknown; `revision` is then the latest one seen.
    pub fn on_outcome(&mut self, number: u64, act: &Act, answer: Option<Answer>, revision: u64) {
        let Act::Write { conditions, writes } = act else { return };
        if self.restoring.remove(&number) {
            return self.on_restored(conditions, writes, answer);
        }
        let is_guard = |condition: &&Condition| matches!(condition.test, Test::Granted(_));
        let (revision, is_adopted) = match answer {
            Some(Answer::Written(version)) => (version, true),
            // The write may still commit, so it can as well do that now, unless it has conditions.
            None => (revision, conditions.iter().all(|c| is_guard(&c)) && writes.iter().all(|w| w.expected.is_none())),
            Some(_) => return,
        };
        let mut guards = None;
        for Write { key, value, expiry, .. } in writes {
            let Some(value) = value.clone().filter(|_| *expiry == Some(Expiry::Session)) else {
                // If a lasting value has been committed after all, the restoring write fails its condition.
                if answer.is_some() || value.is_none() || expiry.is_some() {
                    self.values.remove(key);
                }
                continue;
            };
            let guards: &Arc<[_]> = guards.get_or_insert_with(|| conditions.iter().filter(is_guard).cloned().collect());
            if is_adopted {
                let owned = Owned { value, guards: guards.clone(), act: number, revision, is_lost: false };
                self.audit.owed += 2 * usize::from(self.values.insert(key.clone(), owned).is_none());
            } else if !guards.is_empty() {
                self.values.remove(key);
            }
        }
    }

    /// Handles a write that was dropped before it was sent. The application no longer wants the values that it deletes.
    pub fn on_canceled(&mut self, act: &Act) {
        let Act::Write { writes, .. } = act else { return };
        writes.iter().filter(|write| write.value.is_none()).for_each(|write| _ = self.values.remove(&write.key));
    }

    fn on_restored(&mut self, conditions: &[Condition], writes: &[Write], answer: Option<Answer>) {
        for (at, write) in writes.iter().enumerate() {
            let Some(owned) = self.values.get_mut(&write.key) else { continue };
            let is_taken = |failed: usize| match failed.checked_sub(writes.len()) {
                Some(failed) => conditions.get(failed).is_some_and(|condition| condition.key == write.key),
                None => failed == at,
            };
            match answer {
                Some(Answer::Written(version)) => (owned.revision, owned.is_lost) = (version, false),
                Some(Answer::Changed { at, .. }) if is_taken(at as usize) => _ = self.values.remove(&write.key),
                Some(Answer::Lost) => _ = self.values.remove(&write.key),
                _ => self.lost.entry(owned.act).or_default().push(write.key.clone()),
            }
        }
        self.is_deferred |= matches!(answer, Some(Answer::Refused(_)));
    }

    /// Handles the end of the session, after the outcomes of the acts that it may have applied.
    pub fn on_session_end(&mut self, acts: &mut Pipeline, lookups: &mut Lookups) {
        self.abort(acts, lookups);
        for (key, owned) in &mut self.values {
            owned.is_lost = true;
            self.lost.entry(owned.act).or_default().push(key.clone());
            self.review = Review::Due;
        }
    }

    /// Withdraws the reads and the unsent writes in progress.
    pub fn abort(&mut self, acts: &mut Pipeline, lookups: &mut Lookups) {
        core::mem::take(&mut self.restoring).into_iter().for_each(|number| _ = acts.cancel(number));
        core::mem::take(&mut self.audit).reads.into_keys().for_each(|number| lookups.remove(number));
        if let Review::Reading { number, .. } = core::mem::take(&mut self.review) {
            lookups.remove(number);
        }
        self.lost.clear();
    }

    /// Schedules the next part of the audit, and retries what the voters have refused.
    pub fn on_renewal(&mut self) {
        let mut bytes = 0;
        let fits = |(key, owned): &(&Bytes, &Owned)| {
            bytes += key.len() + owned.value.len();
            bytes <= AUDITED_BYTES
        };
        let share = self.round().take(AUDITED_KEYS).take_while(fits).count().max(1);
        self.audit.due = (self.audit.due + share + core::mem::take(&mut self.audit.owed)).min(self.values.len());
        self.is_deferred = false;
    }

    /// All values, from the audit's cursor on.
    fn round(&self) -> impl Iterator<Item = (&Bytes, &Owned)> {
        let first = self.audit.cursor.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        self.values.range::<Bytes, _>((first, Bound::Unbounded)).chain(&self.values).take(self.values.len())
    }

    /// Queues the reads and writes that are due in an open session. Returns whether there are any.
    pub fn advance(&mut self, revision: u64, acts: &mut Pipeline, lookups: &mut Lookups) -> bool {
        let before = (acts.last(), lookups.last());
        match self.review {
            Review::Due => {
                let after = self.values.values().map(|owned| owned.revision).min();
                self.read_history(after.unwrap_or(revision), revision, lookups);
            }
            Review::Reading { .. } => {}
            Review::Done => self.restore(acts),
        }
        self.continue_audit(revision, lookups);
        before != (acts.last(), lookups.last())
    }

    fn read_history(&mut self, after: u64, until: u64, lookups: &mut Lookups) {
        let (Some(first), Some(last)) = (self.values.keys().next(), self.values.keys().next_back()) else {
            return self.review = Review::Done;
        };
        let prefix = first[..first.iter().zip(last.iter()).take_while(|(a, b)| a == b).count()].into();
        self.review = Review::Reading { number: lookups.push_once(Lookup::Changes { prefix, after }), after, until };
    }

    fn restore(&mut self, acts: &mut Pipeline) {
        if self.lost.is_empty() || self.is_deferred || self.restoring.len() > WINDOW / 2 {
            return;
        }
        // The application's pending write of a key decides what becomes of it.
        let pending =
            acts.iter().flat_map(|(_, act)| if let Act::Write { writes, .. } = act { &writes[..] } else { &[] });
        let pending: SortedSet<&Bytes> = pending.map(|write| &write.key).collect();
        let free = self.lost.iter().filter(|(_, keys)| !keys.iter().any(|key| pending.contains(&key)));
        let free: Vec<u64> = free.map(|(&act, _)| act).take(WINDOW - self.restoring.len()).collect();
        for act in free {
            let keys = self.lost.remove(&act).expect("it was just listed");
            self.restoring.extend(self.transaction(&keys).map(|transaction| acts.push(transaction)));
        }
    }

    /// The write of those keys that are still lost, on condition that none has a value.
    fn transaction(&self, keys: &[Bytes]) -> Option<Act> {
        let lost = || keys.iter().filter_map(|key| self.values.get_key_value(key)).filter(|(_, owned)| owned.is_lost);
        let guards = &lost().next()?.1.guards;
        let is_empty = |(key, _): (&Bytes, _)| Condition { key: key.clone(), test: Test::Value(Compare::Equal, None) };
        let mut conditions: Vec<Condition> = guards.iter().cloned().chain(lost().map(is_empty)).collect();
        let write = |(key, owned): (&Bytes, &Owned)| Write {
            key: key.clone(),
            expected: None,
            value: Some(owned.value.clone()),
            expiry: Some(Expiry::Session),
        };
        let mut writes: Vec<Write> = lost().map(write).collect();
        // Version 0 takes no room, but also requires that nobody claims the key.
        if conditions.len() > LIST_MAX || size_of_write(&conditions, &writes) > WRITE_MAX {
            conditions.truncate(guards.len());
            writes.iter_mut().for_each(|write| write.expected = Some(0));
        }
        Some(Act::Write { conditions, writes })
    }

    fn continue_audit(&mut self, revision: u64, lookups: &mut Lookups) {
        while self.audit.due > 0 && self.audit.reads.len() < WINDOW {
            let Some((key, owned)) = self.round().next() else { return self.audit.due = 0 };
            let (key, is_in_doubt) = (key.clone(), !owned.is_lost && owned.revision < revision);
            if is_in_doubt {
                self.audit.reads.insert(lookups.push(Lookup::Key(key.clone())), key.clone());
            }
            (self.audit.cursor, self.audit.due) = (Some(key), self.audit.due - 1);
        }
    }

    /// Handles the result of a read at that `revision`, or returns it if the read is the application's.
    pub fn on_found(
        &mut self,
        me: &NodeName,
        (number, found): (u64, Found),
        revision: u64,
        lookups: &mut Lookups,
    ) -> Option<Found> {
        match (self.audit.reads.remove(&number), self.review, found) {
            (Some(key), _, Found::Key(entry)) => {
                let owned = self.values.get_mut(&key).filter(|owned| owned.revision < revision)?;
                owned.revision = revision;
                if entry.and_then(|entry| entry.value).is_none_or(|(writer, _)| writer != *me) {
                    self.values.remove(&key);
                }
            }
            (_, Review::Reading { number: own, after, until }, found) if own == number => match found {
                Found::Changes { commits, upto } => {
                    commits.iter().for_each(|commit| self.on_commit(me, commit));
                    if upto < until { self.read_history(upto, until, lookups) } else { self.review = Review::Done }
                }
                Found::Gap(horizon) if horizon != after => self.read_history(horizon, until, lookups),
                _ => self.review = Review::Done,
            },
            (.., found) => return Some(found),
        }
        None
    }

    /// The history attributes an expiry to the writer of the value.
    fn on_commit(&mut self, me: &NodeName, commit: &Commit) {
        for change in commit.changes.iter() {
            let Some(owned) = self.values.get_mut(&change.key).filter(|owned| owned.revision < change.version) else {
                continue;
            };
            match &change.value {
                _ if commit.writer != *me => _ = self.values.remove(&change.key),
                // A conditional write whose outcome was unknown.
                Some(value) => owned.value = value.clone(),
                None => {}
            }
        }
    }
}
