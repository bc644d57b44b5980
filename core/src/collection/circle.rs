//! The other members that have a collection or a log open, and waiting until they have a write.
//!
//! A writer asks (ASK) only if somebody waits, and a member answers (HAVE) when it has the write. Questions and answers may get
//! lost, so the writer repeats them. An application that waits for its writes again and again has them confirmed without a wait
//! for the question: after one that it waited for, the question goes with the write.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::exchange::{Broken, Ended, Exchanges};
use super::messages::{self, CollectionId};
use super::partners::{Choice, Partners};
use super::replica::{Letter, Mate};
use super::vector::{Dot, VersionVector, Writer};
use crate::id::{NodeName, RunId};
use crate::rng::Rng;
use crate::time::{Duration, Instant, Now};

/// How many questions of others are kept until the write has come. Further ones are asked again.
const ASKED_MAX: usize = 4096;

/// How many other members must have a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    Others(usize),
    /// So many that they and this member are more than half of all. Members that are considered dead count until they leave
    /// or are forgotten.
    Majority,
    All,
}

#[derive(Debug)]
pub struct Circle {
    id: CollectionId,
    /// This member.
    writer: Writer,
    /// When a question is repeated.
    patience: Duration,
    mates: Vec<Mate>,
    /// Before, this member cannot tell whether it is alone.
    is_known: bool,
    waits: BTreeMap<u64, (u64, Copies)>,
    last: u64,
    /// Up to which own write each run has them all.
    have: BTreeMap<RunId, u64>,
    ask_at: Option<Instant>,
    /// Up to which own write all have been asked.
    asked_upto: u64,
    /// Somebody has waited since a question went with a write.
    is_awaited: bool,
    /// The delta that is being sent carries a question.
    is_asking_ahead: bool,
    /// Members that want to be told when this one has a writer's writes, and up to which.
    asked: BTreeMap<Writer, Vec<(u64, RunId)>>,
    asked_len: usize,
    partners: Partners,
    exchanges: Exchanges,
}

impl Circle {
    pub fn new(id: CollectionId, writer: Writer, patience: Duration) -> Circle {
        Circle {
            id,
            writer,
            patience,
            mates: Vec::new(),
            is_known: false,
            waits: BTreeMap::new(),
            last: 0,
            have: BTreeMap::new(),
            ask_at: None,
            asked_upto: 0,
            is_awaited: false,
            is_asking_ahead: false,
            asked: BTreeMap::new(),
            asked_len: 0,
            partners: Partners::default(),
            exchanges: Exchanges::default(),
        }
    }

    /// How this member chooses the one that it compares with. `me`: its own name.
    pub fn choose_by(&mut self, choice: Choice, me: NodeName) {
        self.partners = Partners::new(choice, me);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.ask_at.into_iter().chain(self.exchanges.deadline()).min()
    }

    pub fn live(&self) -> impl Iterator<Item = &Mate> {
        self.mates.iter().filter(|mate| mate.is_live)
    }

    pub fn is_live(&self, run: RunId) -> bool {
        self.live().any(|mate| mate.run == run)
    }

    /// Whether these are all others that have it open, also those that cannot be reached.
    pub fn are_all(&self, runs: &[RunId]) -> bool {
        self.is_known && self.mates.iter().all(|mate| runs.contains(&mate.run))
    }

    /// One that can be asked, and that is none of `others`.
    pub fn draw(&mut self, rng: &mut Rng, others: &[RunId]) -> Option<RunId> {
        let free = self.mates.iter().filter(|mate| mate.is_live && !others.contains(&mate.run));
        self.partners.choose(rng, free)
    }

    /// The members in the order of their names. The first call says that they are known. Returns the waits that are over.
    pub fn set_mates(&mut self, mates: Vec<Mate>) -> Vec<u64> {
        (self.mates, self.is_known) = (mates, true);
        self.partners.retain(&self.mates);
        self.over()
    }

    /// Waits until that many others have the own writes up to `seq`. [`Circle::on_have`] returns its number then. `None`: they
    /// have them already.
    pub fn wait(&mut self, now: Now, seq: u64, copies: Copies, letters: &mut Vec<Letter>) -> Option<u64> {
        self.is_awaited = true;
        if self.is_confirmed(seq, copies) {
            return None;
        }
        self.last += 1;
        self.waits.insert(self.last, (seq, copies));
        // An earlier question or its answer may have been lost, so every wait needs the retry timer.
        self.ask_at.get_or_insert(now.mono + self.patience);
        if seq > self.asked_upto {
            self.ask(now, seq, letters);
        }
        Some(self.last)
    }

    /// The questions that go with the own writes up to `seq`.
    pub fn ask_ahead(&mut self, now: Now, seq: u64, letters: &mut Vec<Letter>) {
        self.is_asking_ahead |= core::mem::take(&mut self.is_awaited);
        if self.is_asking_ahead {
            self.ask(now, seq, letters);
        }
    }

    /// The writes up to `seq` have left, with the questions from [`Circle::ask_ahead`]. A wait that began between the two calls
    /// added no question to them.
    pub fn sent(&mut self, seq: u64) {
        if core::mem::take(&mut self.is_asking_ahead) {
            self.asked_upto = seq;
        }
    }

    pub fn stop_waiting(&mut self, id: u64) {
        self.waits.remove(&id);
    }

    fn is_confirmed(&self, seq: u64, copies: Copies) -> bool {
        let has = |run: &RunId| self.have.get(run).is_some_and(|&have| have >= seq);
        let count = self.live().filter(|mate| has(&mate.run)).count();
        match copies {
            Copies::Others(wanted) => count >= wanted,
            Copies::Majority => self.is_known && count >= self.mates.len().div_ceil(2),
            Copies::All => self.is_known && count >= self.mates.len(),
        }
    }

    fn ask(&mut self, now: Now, seq: u64, letters: &mut Vec<Letter>) {
        self.ask_at.get_or_insert(now.mono + self.patience);
        let bytes = messages::ask(self.id, Dot { writer: self.writer, seq });
        let lacks = |run: &RunId| self.have.get(run).is_none_or(|&have| have < seq);
        for mate in self.live().filter(|mate| lacks(&mate.run)) {
            letters.push(Letter { to: mate.run, bytes: bytes.clone(), may_be_lost: true });
        }
    }

    pub fn ask_again(&mut self, now: Now, letters: &mut Vec<Letter>) {
        if self.ask_at.is_none_or(|at| at > now.mono) {
            return;
        }
        self.ask_at = None;
        // One that was asked for all has the earlier ones, too.
        let seqs = self.waits.values().map(|&(seq, _)| seq);
        let (least, most) = (seqs.clone().min(), seqs.max());
        for seq in least.into_iter().chain(most.filter(|_| most != least)) {
            self.ask(now, seq, letters);
        }
    }

    fn over(&mut self) -> Vec<u64> {
        let waits = self.waits.iter();
        let over = waits.filter(|(_, (seq, copies))| self.is_confirmed(*seq, *copies)).map(|(&id, _)| id);
        let over: Vec<u64> = over.collect();
        over.iter().for_each(|id| _ = self.waits.remove(id));
        over
    }

    /// Returns the waits that are over.
    pub fn on_have(&mut self, run: RunId, dot: Dot) -> Vec<u64> {
        if dot.writer != self.writer || !self.mates.iter().any(|mate| mate.run == run) {
            return Vec::new();
        }
        let have = self.have.entry(run).or_default();
        *have = dot.seq.max(*have);
        let mates = &self.mates;
        self.have.retain(|run, _| mates.iter().any(|mate| mate.run == *run));
        self.over()
    }

    // --- exchanges ---

    /// Begins to compare with a member; `None`: with one that is chosen. `known`: what this member has. Returns the number of the
    /// exchange, which is in its [`Ended`]; `None`: there are too many already.
    pub fn begin_exchange(&mut self, now: Now, with: Option<NodeName>, known: &VersionVector) -> Option<u64> {
        self.exchanges.begin(now.mono, with, known.clone(), self.patience)
    }

    pub fn stop_exchange(&mut self, id: u64) {
        self.exchanges.stop(id);
    }

    /// Whether a caller waits for an exchange with that member which had begun by then.
    pub fn is_exchanging_with(&self, run: RunId, by: Instant) -> bool {
        self.exchanges.is_with(run, by)
    }

    /// What a member had before the exchange with it; `None`: there is none.
    pub fn known_by(&self, run: RunId) -> Option<&VersionVector> {
        self.exchanges.known_by(run)
    }

    /// The next member that has to be asked for what it has.
    pub fn next_exchange(&mut self, now: Now, rng: &mut Rng, ended: &mut Vec<Ended>) -> Option<RunId> {
        let Circle { mates, partners, exchanges, .. } = self;
        exchanges.find(now.mono, mates, || partners.choose(rng, mates.iter().filter(|mate| mate.is_live)));
        exchanges.end_broken(now.mono, mates, ended);
        exchanges.next(now.mono, self.patience * 4)
    }

    /// So many events or entries have come from a member and were new.
    pub fn has_received(&mut self, now: Now, from: RunId, count: u64) {
        self.partners.has_answered(from);
        self.exchanges.received(now.mono, from, count, self.patience * 4);
    }

    /// A page with so many events or entries went to a member.
    pub fn has_served(&mut self, now: Now, to: RunId, count: u64, is_last: bool, ended: &mut Vec<Ended>) {
        if let Some(mate) = self.mates.iter().find(|mate| mate.run == to) {
            self.exchanges.served(now.mono, mate, (count, is_last), self.patience, ended);
        }
    }

    /// This member has everything that another one has, and got `count` events or entries since `began`. `theirs`: what the other one
    /// knows. Returns whether it lacks something that an exchange is to bring it.
    pub fn has_fetched(
        &mut self,
        now: Now,
        from: RunId,
        (began, count): (Instant, u64),
        theirs: &VersionVector,
        ended: &mut Vec<Ended>,
    ) -> bool {
        let mate = self.mates.iter().find(|mate| mate.run == from);
        ended.extend(mate.and_then(|mate| self.exchanges.fetched(now.mono, mate, (began, count), None)));
        self.exchanges.compared(now.mono, (from, began), theirs, ended)
    }

    /// A member does not answer.
    pub fn is_silent(&mut self, now: Now, from: RunId, (began, count): (Instant, u64), ended: &mut Vec<Ended>) {
        self.partners.was_silent(from);
        let mate = self.mates.iter().find(|mate| mate.run == from);
        let broken = Some(if self.is_live(from) { Broken::Silent } else { Broken::Gone });
        ended.extend(mate.and_then(|mate| self.exchanges.fetched(now.mono, mate, (began, count), broken)));
        self.exchanges.give_up(now.mono, from, broken, ended);
    }

    // --- the side that is asked ---

    /// `known`: the last of that writer's writes that this member has.
    pub fn on_ask(&mut self, run: RunId, dot: Dot, known: u64, letters: &mut Vec<Letter>) {
        if known >= dot.seq {
            letters.push(self.have(run, Dot { seq: known, ..dot }));
            return;
        }
        let asked = self.asked.entry(dot.writer).or_default();
        if !asked.contains(&(dot.seq, run)) && self.asked_len < ASKED_MAX {
            asked.push((dot.seq, run));
            self.asked_len += 1;
        }
    }

    /// Answers those that have asked. `known`: the last of a writer's writes that this member has now.
    pub fn answer(&mut self, known: Dot, letters: &mut Vec<Letter>) {
        let Some(asked) = self.asked.get_mut(&known.writer) else { return };
        let before = asked.len();
        let mut runs: Vec<RunId> = asked.iter().filter(|(seq, _)| *seq <= known.seq).map(|&(_, run)| run).collect();
        asked.retain(|(seq, _)| *seq > known.seq);
        self.asked_len -= before - asked.len();
        if asked.is_empty() {
            self.asked.remove(&known.writer);
        }
        runs.dedup();
        runs.into_iter().for_each(|run| letters.push(self.have(run, known)));
    }

    /// The same for all writers that somebody has asked about.
    pub fn answer_all(&mut self, known: impl Fn(Writer) -> u64, letters: &mut Vec<Letter>) {
        let writers: Vec<Writer> = self.asked.keys().copied().collect();
        writers.into_iter().for_each(|writer| self.answer(Dot { writer, seq: known(writer) }, letters));
    }

    fn have(&self, to: RunId, known: Dot) -> Letter {
        Letter { to, bytes: messages::have(self.id, known), may_be_lost: true }
    }
}
