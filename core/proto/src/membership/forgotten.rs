//! Members that an application removed from the list before their time. They stay off every member's list.
//!
//! The entry of the dead member is removed at once. A *mark* takes its place: its run, and the incarnation in which it
//! was dead. The mark spreads as news (FORGET), and overrides other news as DEAD does:
//!
//! | news about that run | with a mark in incarnation i |
//! |---|---|
//! | alive, in an incarnation ≤ i | The run is not listed. The sender gets the mark, and the run itself is told that it is dead |
//! | alive, in an incarnation > i | The run has refuted its death: it is listed, and the mark is removed |
//! | another run of the same name | The mark does not apply |
//!
//! So a member that was away, and still lists the dead one, cannot bring it back. A member that compares its table with
//! ours also gets marks, in case the news has missed it. A mark lasts as long as any member may still list the dead one
//! by itself: the rest of `forget_dead` or `forget_left`.

use alloc::collections::BTreeMap;

use crate::id::{Incarnation, RunId};
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// How many marks are kept. If there are more, the latest are. Members that missed a dropped one list its subject until
/// its time is over.
pub const MARKS_MAX: usize = 1024;

/// How many marks one answer carries: they fit into a datagram.
pub const SENT_MAX: usize = 32;

/// The longest time for which a peer can make this node keep a mark. No configuration keeps dead members longer.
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
    /// The mark is new. `number` is for the rumor about it. `dropped`: the oldest one was dropped for it.
    News {
        number: u32,
        dropped: bool,
    },
    Known,
}

#[derive(Debug, Default)]
pub struct Forgotten {
    /// By number, so the oldest comes first.
    marks: BTreeMap<u32, Mark>,
    numbers: BTreeMap<RunId, u32>,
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

    /// Whether news of that run in that incarnation is about the run that was removed from the list.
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

    /// The run is alive after all.
    pub fn clear(&mut self, run: RunId) {
        if let Some(number) = self.numbers.remove(&run) {
            self.marks.remove(&number);
        }
    }

    /// Some marks to send. If there are many, consecutive ones from a random one on.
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
