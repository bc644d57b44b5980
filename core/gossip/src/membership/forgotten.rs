//! Tombstones for members that an application removed early. They keep those members off every member's list.
//!
//! The dead member's entry is removed immediately and replaced by a *mark*: its run, and the incarnation in which it
//! died. The mark is gossiped (FORGET) and overrides other updates as DEAD does:
//!
//! | update about that run | with a mark at incarnation i |
//! |---|---|
//! | alive, incarnation ≤ i | The run is not listed. The sender gets the mark, and the run itself gets DEAD |
//! | alive, incarnation > i | The run has refuted its death: it is listed, and the mark is removed |
//! | another run with the same name | The mark does not apply |
//!
//! A member that was offline and still lists the dead one therefore cannot resurrect it. Anti-entropy also carries
//! marks, in case the rumor missed a member. A mark lasts as long as any member could still list the dead one: the
//! remainder of `forget_dead` or `forget_left`.

use bruit_base::id::{Incarnation, RunId};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};

/// The maximum number of marks; the oldest are evicted. A member that missed an evicted mark lists its subject until
/// the entry expires.
pub const MARKS_MAX: usize = 1024;

/// The number of marks per reply, chosen to fit in a datagram.
pub const SENT_MAX: usize = 32;

/// Caps the lifetime that a peer can give a mark. No configuration retains dead members for longer.
const LONGEST: Duration = Duration::from_secs(720 * 60 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub run: RunId,
    pub incarnation: Incarnation,
    pub until: Instant,
}

/// The result of adding a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteResult {
    /// The mark is new. `number` identifies it in rumors, and `dropped` means that it evicted the oldest mark.
    News {
        number: u32,
        dropped: bool,
    },
    Known,
}

#[derive(Debug, Default)]
pub struct Forgotten {
    /// Keyed by number, so the oldest is first.
    marks: SortedMap<u32, Mark>,
    numbers: SortedMap<RunId, u32>,
    next: u32,
}

impl Forgotten {
    pub fn note(&mut self, now: Instant, run: RunId, incarnation: Incarnation, left: Duration) -> NoteResult {
        if left.is_zero() || self.covers(now, run, incarnation) {
            return NoteResult::Known;
        }
        self.clear(run);
        self.marks.retain(|_, mark| now < mark.until);
        let marks = &self.marks;
        self.numbers.retain(|_, number| marks.contains_key(number));
        let dropped = self.marks.len() >= MARKS_MAX;
        if let Some((_, oldest)) = dropped.then(|| self.marks.pop_first()).flatten() {
            self.numbers.remove(&oldest.run);
        }
        let number = self.next;
        self.next = self.next.wrapping_add(1);
        self.marks.insert(number, Mark { run, incarnation, until: now + left.min(LONGEST) });
        self.numbers.insert(run, number);
        NoteResult::News { number, dropped }
    }

    /// Whether a mark overrides updates about this run and incarnation.
    pub fn covers(&self, now: Instant, run: RunId, incarnation: Incarnation) -> bool {
        self.of(now, run).is_some_and(|mark| incarnation <= mark.incarnation)
    }

    pub fn of(&self, now: Instant, run: RunId) -> Option<Mark> {
        self.get(now, *self.numbers.get(&run)?)
    }

    pub fn get(&self, now: Instant, number: u32) -> Option<Mark> {
        self.marks.get(&number).copied().filter(|mark| now < mark.until)
    }

    pub fn runs(&self, now: Instant) -> impl Iterator<Item = RunId> + '_ {
        self.marks.values().filter(move |mark| now < mark.until).map(|mark| mark.run)
    }

    /// Removes the mark of a run that turned out to be alive.
    pub fn clear(&mut self, run: RunId) {
        if let Some(number) = self.numbers.remove(&run) {
            self.marks.remove(&number);
        }
    }

    /// The marks to send: all of them or, if there are too many, a consecutive range from a random start.
    pub fn some<'a>(&'a self, now: Instant, rng: &mut Rng) -> impl Iterator<Item = Mark> + 'a {
        let first = if self.marks.len() > SENT_MAX { rng.index(self.marks.len()) } else { 0 };
        let all = self.marks.values().copied();
        all.clone().skip(first).chain(all.take(first)).filter(move |mark| now < mark.until).take(SENT_MAX)
    }

    pub fn len(&self) -> usize {
        self.marks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: u64) -> Instant {
        Instant::from_nanos(s * 1_000_000_000)
    }

    fn run(i: u64) -> RunId {
        RunId::new(i + 1).unwrap()
    }

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_mark_is_about_one_run_up_to_one_incarnation_and_for_its_time() {
        let mut forgotten = Forgotten::default();
        assert_eq!(forgotten.note(at(0), run(1), Incarnation(3), HOUR), NoteResult::News { number: 0, dropped: false });
        assert_eq!(forgotten.note(at(9), run(1), Incarnation(3), HOUR), NoteResult::Known);
        assert!(forgotten.covers(at(1), run(1), Incarnation(3)) && forgotten.covers(at(1), run(1), Incarnation(0)));
        assert!(!forgotten.covers(at(1), run(1), Incarnation(4)), "it refuted");
        assert!(!forgotten.covers(at(1), run(2), Incarnation(0)), "another run");
        assert!(!forgotten.covers(at(3600), run(1), Incarnation(3)), "its time is over");
    }

    #[test]
    fn of_too_many_marks_the_latest_are_kept() {
        let mut forgotten = Forgotten::default();
        let news = (0..2 * MARKS_MAX as u64).map(|i| forgotten.note(at(i / 100), run(i), Incarnation(0), HOUR));
        assert_eq!(news.filter(|noted| matches!(noted, NoteResult::News { dropped: true, .. })).count(), MARKS_MAX);
        assert_eq!((forgotten.len(), forgotten.numbers.len()), (MARKS_MAX, MARKS_MAX));
        assert!(!forgotten.covers(at(30), run(0), Incarnation(0)));
        assert!(forgotten.covers(at(30), run(2 * MARKS_MAX as u64 - 1), Incarnation(0)));
    }

    #[test]
    fn no_mark_lasts_for_ever_and_expired_ones_take_no_memory() {
        let mut forgotten = Forgotten::default();
        forgotten.note(at(0), run(1), Incarnation(0), Duration::MAX);
        forgotten.note(at(0), run(2), Incarnation(0), HOUR);
        assert!(!forgotten.covers(at(721 * 3600), run(1), Incarnation(0)));
        forgotten.note(at(721 * 3600), run(3), Incarnation(0), HOUR);
        assert_eq!((forgotten.len(), forgotten.numbers.len()), (1, 1));
    }

    #[test]
    fn all_of_many_marks_are_sent_sooner_or_later() {
        let (mut forgotten, mut rng) = (Forgotten::default(), Rng::new(1));
        (0..200).for_each(|i| _ = forgotten.note(at(0), run(i), Incarnation(0), HOUR));
        let mut told = alloc::collections::BTreeSet::new();
        for _ in 0..100 {
            let some: alloc::vec::Vec<Mark> = forgotten.some(at(1), &mut rng).collect();
            assert_eq!(some.len(), SENT_MAX);
            told.extend(some.iter().map(|mark| mark.run));
        }
        assert_eq!(told.len(), 200);
    }
}
