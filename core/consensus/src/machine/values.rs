//! The commands that change values: transactions and expiry.

use alloc::vec;
use alloc::vec::Vec;

use super::lifetimes::{End, Subject};
use super::quota::is_system;
use super::{Effects, Machine};
use bruit_base::id::{NodeName, RunId};
use bruit_base::wire::agreement::{Answer, Change, Commit, Condition, Expiry, Refusal, Test, Write};

/// The maximum number of timers that one tick starts, and that it fires. More would delay heartbeats.
const TIMERS_PER_TICK: usize = 4096;

impl Machine {
    pub(super) fn transact(&mut self, run: RunId, conditions: &[Condition], writes: &[Write]) -> Answer {
        // A caller retries after a conflict, so a lost lock must take precedence.
        if conditions.iter().any(|condition| matches!(condition.test, Test::Granted(_)) && !self.meets(condition)) {
            return Answer::Lost;
        }
        let expected =
            writes.iter().map(|w| (&w.key, w.expected.is_none_or(|version| version == self.version(&w.key))));
        let tested = conditions.iter().map(|condition| (&condition.key, self.meets(condition)));
        if let Some((at, (key, _))) = expected.chain(tested).enumerate().find(|(_, (_, is_met))| !is_met) {
            return Answer::Changed { at: at as u32, version: self.version(key) };
        }
        if !self.has_room_for_writes(writes) {
            return Answer::Refused(Refusal::Full);
        }
        let (name, mut changes) = (self.clients[&run].name.clone(), Vec::with_capacity(writes.len()));
        for Write { key, value, expiry, .. } in writes {
            let old = self.change(key, |item, _| {
                item.is_old = false;
                core::mem::replace(&mut item.value, value.clone().map(|value| (name.clone(), value)))
            });
            let end = expiry.filter(|_| value.is_some()).map(|expiry| match expiry {
                Expiry::Session => End::Session(run),
                Expiry::AfterMs(ms) => End::After(ms),
            });
            self.lifetimes.set(Subject::Value(key.clone()), end);
            if (old.is_some() || value.is_some()) && !is_system(key) {
                changes.push(Change { version: self.last, key: key.clone(), value: value.clone() });
            }
        }
        self.record(&name, changes);
        Answer::Written(self.last)
    }

    fn meets(&self, Condition { key, test }: &Condition) -> bool {
        match test {
            Test::Version(how, version) => how.accepts(self.version(key).cmp(version)),
            Test::Value(how, value) => {
                let current = self.keys.get(key).and_then(|item| item.value.as_ref()).map(|(_, value)| value);
                how.accepts(current.cmp(&value.as_ref()))
            }
            Test::Granted(fence) => {
                self.keys.get(key).is_some_and(|item| item.holders().any(|(_, held)| held == *fence))
            }
        }
    }

    fn version(&self, key: &[u8]) -> u64 {
        self.keys.get(key).filter(|item| !item.is_gone()).map_or(0, |item| item.version)
    }

    pub(super) fn tick(&mut self, clock: u64, effects: &mut Effects) {
        self.lifetimes.tick(clock, TIMERS_PER_TICK);
        for _ in 0..TIMERS_PER_TICK {
            let Some(subject) = self.lifetimes.first_expired() else { return };
            self.expire(subject, effects);
        }
    }

    pub(super) fn drop_ephemerals(&mut self, run: RunId, effects: &mut Effects) {
        while let Some(subject) = self.lifetimes.first_ephemeral(run) {
            self.expire(subject, effects);
        }
    }

    fn expire(&mut self, subject: Subject, effects: &mut Effects) {
        self.lifetimes.set(subject.clone(), None);
        let Subject::Value(key) = subject else { return self.grant(subject.key(), effects) };
        let old = self.change(&key, |item, _| {
            item.is_old = false;
            item.value.take()
        });
        if let Some((writer, _)) = old {
            self.record(&writer, vec![Change { version: self.last, key, value: None }]);
        }
    }

    fn record(&mut self, writer: &NodeName, changes: Vec<Change>) {
        if let Some(settings) = self.settings {
            self.history.push(Commit { writer: writer.clone(), changes: changes.into() });
            self.history.compact(settings.max_history);
        }
    }
}
