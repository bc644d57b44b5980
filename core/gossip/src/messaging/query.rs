//! Queries: scatter-gather requests to many members, as in Serf.
//!
//! The query is broadcast, and each targeted member answers the sender. An answer may arrive several times, directly
//! and through relays, in case a link works in only one direction.
//!
//! | a targeted member that | then |
//! |---|---|
//! | is silent | is awaited until the deadline |
//! | has answered | has further copies of its answer ignored |
//! | is dead or has left | is not awaited, but its answer still counts if it arrives |
//!
//! Broadcasts that request receipts are tracked here too.
//!
//! A query ends when no member is silent, at its deadline, or when it is canceled. A member that was not listed when
//! the query was sent may also answer, and counts like any other.

pub mod receipt;

use alloc::vec::Vec;

use self::receipt::Receipts;
use bruit_base::error::Code;
use bruit_base::id::RunId;
use bruit_base::message::{Body, Gathered};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Instant;

#[derive(Debug, Default)]
pub struct Queries {
    of: SortedMap<u64, OpenQuery>,
    due: SortedSet<(Instant, u64)>,
    /// Unsent receipts for other members' broadcasts.
    pub receipts: Receipts,
}

#[derive(Debug)]
struct OpenQuery {
    /// The query, with its terms.
    body: Body,
    until: Instant,
    silent: SortedSet<RunId>,
    answered: SortedSet<RunId>,
    heard: SortedSet<RunId>,
    gone: SortedSet<RunId>,
    tally: Gathered,
    awaited: Awaited,
}

impl OpenQuery {
    fn give_up(&mut self, run: RunId) -> bool {
        let was_silent = self.silent.remove(&run);
        if was_silent {
            self.gone.insert(run);
            self.tally.gone += 1;
        }
        was_silent
    }
}

/// What ends the wait for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Its answer to a query.
    Answers,
    /// Its receipt for a broadcast.
    Receipts,
}

/// The result of an answer or an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerStatus {
    First,
    /// A duplicate that arrived by another path.
    Copy,
    /// No such query is open.
    Unasked,
}

impl Queries {
    /// The number of open queries.
    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Opens a query that waits for these members.
    pub fn ask(&mut self, id: u64, body: Body, until: Instant, asked: SortedSet<RunId>, awaited: Awaited) {
        let tally = Gathered { asked: asked.len(), ..Gathered::default() };
        let (answered, heard, gone) = Default::default();
        let open = OpenQuery { body, until, silent: asked, answered, heard, gone, tally, awaited };
        self.of.insert(id, open);
        self.due.insert((until, id));
    }

    /// The query with that number, while it is open.
    pub fn question(&self, id: u64) -> Option<&Body> {
        self.of.get(&id).map(|open| &open.body)
    }

    pub fn on_answer(&mut self, id: u64, by: RunId) -> AnswerStatus {
        let Some(open) = self.of.get_mut(&id) else { return AnswerStatus::Unasked };
        if !open.answered.insert(by) {
            return AnswerStatus::Copy;
        }
        open.silent.remove(&by);
        open.tally.answered += 1;
        AnswerStatus::First
    }

    pub fn on_received(&mut self, id: u64, by: RunId) -> AnswerStatus {
        let Some(open) = self.of.get_mut(&id) else { return AnswerStatus::Unasked };
        if !open.heard.insert(by) {
            return AnswerStatus::Copy;
        }
        open.tally.heard += 1;
        AnswerStatus::First
    }

    /// Handles a positive or negative receipt from a member that was listed when the broadcast was sent. It counts even
    /// if the member has since been declared dead.
    pub fn on_receipt(&mut self, id: u64, by: RunId, has_it: bool) -> AnswerStatus {
        let Some(open) = self.of.get_mut(&id).filter(|open| open.awaited == Awaited::Receipts) else {
            return AnswerStatus::Unasked;
        };
        if !open.silent.remove(&by) && !open.gone.remove(&by) {
            return AnswerStatus::Copy;
        }
        open.tally.heard += usize::from(has_it);
        AnswerStatus::First
    }

    pub fn awaits_receipts(&self, id: u64) -> bool {
        self.of.get(&id).is_some_and(|open| open.awaited == Awaited::Receipts)
    }

    /// Stops waiting for a run that is gone. Returns the queries that this may have completed.
    pub fn fail(&mut self, run: RunId) -> Vec<u64> {
        let mut ids = Vec::new();
        for (&id, open) in &mut self.of {
            if open.give_up(run) {
                ids.push(id);
            }
        }
        ids
    }

    /// Stops waiting for one member's answer. Returns `false` if it had answered or was not asked.
    pub fn give_up(&mut self, id: u64, run: RunId) -> bool {
        self.of.get_mut(&id).is_some_and(|open| open.give_up(run))
    }

    /// Ends a query if no member is left to wait for.
    pub fn end_if_complete(&mut self, id: u64) -> Option<Gathered> {
        let is_complete = self.of.get(&id).is_some_and(|open| open.silent.is_empty());
        if is_complete { self.end(id, None) } else { None }
    }

    /// Ends a query for that reason. Returns `None` if it had already ended.
    pub fn end(&mut self, id: u64, why: Option<Code>) -> Option<Gathered> {
        let open = self.of.remove(&id)?;
        self.due.remove(&(open.until, id));
        Some(Gathered { why, ..open.tally })
    }

    /// The numbers of all open queries.
    pub fn ids(&self) -> Vec<u64> {
        self.of.keys().copied().collect()
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at).into_iter().chain(self.receipts.deadline()).min()
    }

    /// Ends a query that has timed out.
    #[inline]
    pub fn on_deadline(&mut self, now: Instant) -> Option<(u64, Gathered)> {
        let &(_, id) = self.due.first().filter(|(at, _)| *at <= now)?;
        self.end(id, Some(Code::Timeout)).map(|tally| (id, tally))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    fn at(ns: u64) -> Instant {
        Instant::from_nanos(ns)
    }

    fn asked(queries: &mut Queries, id: u64, until: u64, runs: &[u64]) {
        let body = Body::new("", b"?").unwrap();
        queries.ask(id, body, at(until), runs.iter().map(|&id| run(id)).collect(), Awaited::Answers);
    }

    #[test]
    fn a_query_ends_with_the_last_of_its_answers() {
        let mut queries = Queries::default();
        asked(&mut queries, 1, 10, &[1, 2]);
        assert_eq!(queries.on_answer(1, run(1)), AnswerStatus::First);
        assert_eq!(queries.on_answer(1, run(1)), AnswerStatus::Copy);
        assert_eq!(queries.end_if_complete(1), None);
        assert_eq!(queries.on_answer(1, run(2)), AnswerStatus::First);
        let tally = Gathered { asked: 2, answered: 2, ..Gathered::default() };
        assert_eq!(queries.end_if_complete(1), Some(tally));
        assert_eq!(queries.on_answer(1, run(2)), AnswerStatus::Unasked);
        assert!(queries.is_empty() && queries.due.is_empty());
    }

    #[test]
    fn a_member_that_is_gone_is_not_waited_for_and_counts_once() {
        let mut queries = Queries::default();
        asked(&mut queries, 1, 10, &[1, 2]);
        asked(&mut queries, 2, 10, &[2]);
        assert_eq!(queries.on_answer(1, run(1)), AnswerStatus::First);
        assert_eq!(queries.fail(run(2)), [1, 2]);
        assert!(queries.fail(run(2)).is_empty());
        let tally = queries.end_if_complete(1).expect("it ends");
        assert_eq!((tally.asked, tally.answered, tally.gone, tally.why), (2, 1, 1, None));
        assert_eq!(queries.on_answer(2, run(2)), AnswerStatus::First, "it was not dead after all");
    }

    #[test]
    fn a_receipt_counts_once_and_only_that_of_a_member_that_was_listed() {
        let (mut queries, body) = (Queries::default(), Body::new("", b"!").unwrap());
        queries.ask(1, body, at(10), (1..=4).map(run).collect(), Awaited::Receipts);
        assert_eq!(queries.fail(run(3)), [1]);
        let words = [(1, true), (1, true), (9, true), (2, false), (3, true)]
            .map(|(by, has_it)| queries.on_receipt(1, run(by), has_it));
        assert_eq!(
            words,
            [AnswerStatus::First, AnswerStatus::Copy, AnswerStatus::Copy, AnswerStatus::First, AnswerStatus::First]
        );
        assert_eq!(queries.end_if_complete(1), None, "one is silent");
        assert_eq!(queries.fail(run(4)), [1]);
        let tally = queries.end_if_complete(1).expect("it ends");
        assert_eq!((tally.asked, tally.heard), (4, 2));
        asked(&mut queries, 2, 10, &[1]);
        assert_eq!(queries.on_receipt(2, run(1), true), AnswerStatus::Unasked, "a question wants an answer");
    }

    #[test]
    fn a_deadline_ends_what_is_due_and_nothing_else() {
        let mut queries = Queries::default();
        asked(&mut queries, 1, 10, &[1]);
        asked(&mut queries, 2, 5, &[1]);
        assert_eq!(queries.on_received(2, run(1)), AnswerStatus::First);
        assert_eq!(queries.on_received(2, run(1)), AnswerStatus::Copy);
        assert_eq!(queries.deadline(), Some(at(5)));
        assert_eq!(queries.on_deadline(at(4)), None);
        let (id, tally) = queries.on_deadline(at(5)).expect("it is due");
        assert_eq!((id, tally.heard, tally.why), (2, 1, Some(Code::Timeout)));
        assert_eq!(queries.on_deadline(at(9)), None);
        assert_eq!(queries.end(1, Some(Code::Canceled)).and_then(|tally| tally.why), Some(Code::Canceled));
        assert_eq!(queries.end(1, Some(Code::Canceled)), None);
    }
}
