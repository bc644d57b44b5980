//! The index of everything that expires: ephemeral values, values with a TTL, and lock delays.
//!
//! Timers run on a replicated clock, which the leader advances with `Tick` commands. A timer starts at the first tick
//! after its command, so it never fires early. Elections and restarts lose only the time since the last tick.

use serde::{Deserialize, Serialize};

use super::keyspace::Claim;
use bruit_base::id::RunId;
use bruit_base::sorted::CowMap;
use bruit_base::wire::agreement::Bytes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifetimes {
    /// In milliseconds.
    pub clock: u64,
    /// The lock delays of live claims, in milliseconds.
    pub delays: CowMap<Claim, u64>,
    by_subject: CowMap<Subject, End>,
    by_end: CowMap<(End, Subject), ()>,
    ephemerals: usize,
    permits: usize,
}

/// This is a stored format, like [`End`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Value(Bytes),
    /// A blocked permit of that key, with its last fencing token.
    Permit(Bytes, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum End {
    /// This many milliseconds after the next tick.
    After(u64),
    At(u64),
    Session(RunId),
}

impl Lifetimes {
    pub fn set(&mut self, subject: Subject, end: Option<End>) {
        let is_permit = usize::from(matches!(subject, Subject::Permit(..)));
        let is_ephemeral = |end| usize::from(matches!(end, End::Session(_)));
        if let Some(old) = self.by_subject.remove(&subject) {
            self.by_end.remove(&(old, subject.clone()));
            (self.permits, self.ephemerals) = (self.permits - is_permit, self.ephemerals - is_ephemeral(old));
        }
        if let Some(end) = end {
            self.by_end.insert((end, subject.clone()), ());
            self.by_subject.insert(subject, end);
            (self.permits, self.ephemerals) = (self.permits + is_permit, self.ephemerals + is_ephemeral(end));
        }
    }

    /// Advances the clock, and starts at most `most` timers.
    pub fn tick(&mut self, clock: u64, most: usize) {
        self.clock = self.clock.max(clock);
        for _ in 0..most {
            let Some((End::After(ms), subject)) = self.by_end.keys().next().cloned() else { return };
            // Add 1 ms, because the clock is rounded down.
            self.set(subject, Some(End::At(self.clock.saturating_add(ms).saturating_add(1))));
        }
    }

    /// The clock value at which the next tick is needed, if any timer is running.
    pub fn next_tick(&self) -> Option<u64> {
        match self.by_end.keys().next()?.0 {
            End::After(_) => Some(self.clock),
            End::At(clock) => Some(clock),
            End::Session(_) => None,
        }
    }

    pub fn first_expired(&self) -> Option<Subject> {
        self.first_in(End::At(0), End::At(self.clock))
    }

    pub fn first_ephemeral(&self, run: RunId) -> Option<Subject> {
        self.first_in(End::Session(run), End::Session(run))
    }

    fn first_in(&self, first: End, last: End) -> Option<Subject> {
        let ((end, subject), ()) = self.by_end.ceiling(&(first, Subject::Value(Bytes::default())))?;
        (*end <= last).then(|| subject.clone())
    }

    pub fn iter_from<'a>(&'a self, first: &Subject) -> impl Iterator<Item = &'a (Subject, End)> + use<'a> {
        self.by_subject.iter_from(first)
    }

    /// The key of each blocked permit, from `first` on.
    pub fn blocked_from<'a>(&'a self, first: &Bytes) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.iter_from(&Subject::Permit(first.clone(), 0)).map(|(subject, _)| subject.key())
    }

    /// The number of a key's permits that are blocked.
    pub fn blocked(&self, key: &Bytes) -> usize {
        self.blocked_from(key).take_while(|other| *other == key).count()
    }

    pub fn is_ephemeral(&self, key: &Bytes) -> bool {
        matches!(self.by_subject.get(&Subject::Value(key.clone())), Some(End::Session(_)))
    }

    pub fn ephemerals(&self) -> usize {
        self.ephemerals
    }

    /// The number of blocked permits.
    pub fn permits(&self) -> usize {
        self.permits
    }

    pub fn is_empty(&self) -> bool {
        self.by_subject.is_empty() && self.delays.is_empty()
    }
}

impl Subject {
    pub fn key(&self) -> &Bytes {
        let (Subject::Value(key) | Subject::Permit(key, _)) = self;
        key
    }
}
