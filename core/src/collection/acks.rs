//! Acknowledgements: waiting until other replicas of a collection or a log have a write.
//!
//! A writer asks (ASK) only if a caller waits, and a replica answers (HAVE) when it has the write. Either may get lost, so the
//! writer retries. After a write that was waited for, the question goes out with the next write, which saves a round trip.
//!
//! A copy counts while the opening that confirmed it is live and not leaving. "Majority" and "all" refer to the replica set
//! ([`Enrollment`]), and are never reached before this replica has learned it. A write that only an [`Audience`] may read needs its
//! copies within that audience too, because the other replicas store a placeholder.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::ack_messages::{self, Answer, Inquiry, Question, StoreKey, Testimony};
use super::audience::Audience;
use super::census::{Listed, Standing};
use super::circle::Copies;
use super::enrollment::{Enrollment, Errand, Mutant};
use super::hand_over::{HandOver, Verdict};
use super::messages::{self, CollectionId, Message};
use super::replica::{Letter, Mate};
use super::vector::{Dot, VersionVector, Writer};
use crate::id::{NodeName, RunId};
use crate::time::{Duration, Instant, Now, earliest};
use crate::wire::cursor::Read;

/// How many questions of others are kept until the write has come. Further ones are asked again.
const ASKED_MAX: usize = 4096;

/// How many replicas one round of a hand-over asks. Chosen.
const HEIRS: usize = 3;

/// From this round of a hand-over on, a COMPARE goes with the question: only that makes an earlier release fetch what it lacks.
const COMPARE_FROM_ROUND: u32 = 3;

/// How many members without the collection a last replica asks whether they have just opened it. Chosen.
const CANVASSED_MAX: usize = 32;

/// How many members an error names.
const NAMED_MAX: usize = 5;

#[derive(Debug)]
pub struct Acks {
    id: CollectionId,
    writer: Writer,
    /// When a question is repeated.
    patience: Duration,
    pub replicas: Enrollment,
    /// Under which a witness would have stored this collection.
    pub store_key: StoreKey,
    waits: BTreeMap<u64, (u64, Copies)>,
    last: u64,
    holders: BTreeMap<RunId, Holder>,
    /// The audiences of the restricted writes that this opening has stored, each with the first own one; `u64::MAX` without any.
    /// There is at most one for each access rule.
    audiences: BTreeMap<Audience, u64>,
    ask_at: Option<Instant>,
    /// Up to which own write all have been asked.
    asked_upto: u64,
    /// A wait has begun since the last write that carried a question.
    is_awaited: bool,
    /// The delta that is being sent carries a question.
    is_asking_ahead: bool,
    /// Questions about writes that have not arrived yet, by writer.
    asked: BTreeMap<Writer, Vec<(u64, Asker)>>,
    asked_len: usize,
    /// Set once this replica leaves or closes.
    hand_over: Option<HandOver>,
}

/// What one opening of another replica has answered.
#[derive(Clone, Copy, Debug)]
struct Holder {
    writer: Writer,
    /// It has this replica's writes up to here.
    has: u64,
    is_leaving: bool,
    /// It has confirmed everything that the hand-over asked for, and was not leaving then.
    has_all: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Asker {
    run: RunId,
    /// Of its replica set. `None` for an earlier release.
    digest: Option<u64>,
}

/// What a call concluded, besides letters.
#[derive(Debug, Default)]
pub struct Heard {
    /// Waits that are over.
    pub confirmed: Vec<u64>,
    /// The sender is leaving, and has writes that this replica should fetch now.
    pub should_fetch: bool,
    /// Replicas that should be sent a COMPARE.
    pub to_compare: Vec<RunId>,
}

impl Acks {
    pub fn new(id: CollectionId, writer: Writer, patience: Duration) -> Acks {
        Acks {
            id,
            writer,
            patience,
            replicas: Enrollment::new(writer, patience),
            store_key: StoreKey::default(),
            waits: BTreeMap::new(),
            last: 0,
            holders: BTreeMap::new(),
            audiences: BTreeMap::new(),
            ask_at: None,
            asked_upto: 0,
            is_awaited: false,
            is_asking_ahead: false,
            asked: BTreeMap::new(),
            asked_len: 0,
            hand_over: None,
        }
    }

    // --- waiting ---

    /// Waits until that many others have the own writes up to `seq`. Returns the number of the wait; `None` if they have them already.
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

    pub fn stop_waiting(&mut self, id: u64) {
        self.waits.remove(&id);
    }

    /// This replica has stored a write that only `audience` may read.
    pub fn restrict(&mut self, dot: Dot, audience: &Audience) {
        let seq = if dot.writer == self.writer { dot.seq } else { u64::MAX };
        match self.audiences.get_mut(audience) {
            Some(first) => *first = seq.min(*first),
            None => _ = self.audiences.insert(audience.clone(), seq),
        }
    }

    /// The driver has stored the replica set as of [`Enrollment::unstored_growth`], or has reported that it cannot. Returns the
    /// waits that are over.
    pub fn on_set_stored(&mut self, growth: u64, known: &VersionVector, letters: &mut Vec<Letter>) -> Vec<u64> {
        self.replicas.on_stored(growth);
        self.answer_all(|writer| known.get(writer), letters);
        self.over()
    }

    /// The questions that go with the own writes up to `seq`.
    pub fn ask_ahead(&mut self, now: Now, seq: u64, letters: &mut Vec<Letter>) {
        self.is_asking_ahead |= core::mem::take(&mut self.is_awaited);
        if self.is_asking_ahead {
            self.ask(now, seq, letters);
        }
    }

    /// The writes up to `seq` have left, with the questions from [`Acks::ask_ahead`]. A wait that began between the two calls added
    /// no question to them.
    pub fn sent(&mut self, seq: u64) {
        if core::mem::take(&mut self.is_asking_ahead) {
            self.asked_upto = seq;
        }
    }

    /// Why the own writes up to `seq` are not confirmed, and what to do about it.
    pub fn shortfall(&self, seq: u64, copies: Copies) -> String {
        let is_of_set = !matches!(copies, Copies::Others(_));
        let mut causes = Vec::new();
        let founding = self.replicas.founding().filter(|_| is_of_set);
        if let Some(founding) = founding.filter(|founding| !founding.co_writers.is_empty()) {
            causes.push(format!(
                "the replica set is unknown, and the stored data has writes of {}: start another replica, or forget those that are gone for good",
                list(&founding.co_writers.iter().collect::<Vec<_>>())
            ));
        } else if let Some(founding) = founding.filter(|founding| !founding.keepers.is_empty()) {
            causes.push(format!(
                "the replica set is unknown, and it is stored in the data_dir of {}: open it there, or join a member that has it open",
                list(&founding.keepers.iter().collect::<Vec<_>>())
            ));
        } else if is_of_set && self.replicas.others().is_none() {
            causes.push(String::from(match self.replicas.census().map(|census| census.seeds) {
                Some(seeds) if seeds.standing == Standing::Unjoined => {
                    "the replica set is unknown, because no seed has answered: start one, or correct the option seeds"
                }
                Some(_) if !self.replicas.is_searching() && self.replicas.live().all(|mate| self.holder(mate).is_some()) => {
                    "the replica set is unknown, because too few seeds have answered: start them, or correct the option seeds"
                }
                _ => "this node has not learned the replica set yet",
            }));
        }
        if is_of_set && self.replicas.unstored_growth().is_some() {
            causes.push("the replica set has grown, and is not on disk yet".into());
        }
        if let Some(audience) = self.own_audiences(seq).find(|&one| !self.has_copies(seq, copies, Some(one))) {
            causes.push(format!("the rules let only {} store some of the events", audience.names().join(", ")));
        }
        let lacking: Vec<_> = self.replicas.live().filter(|mate| !self.has(mate, seq)).map(|mate| &mate.name).collect();
        if !lacking.is_empty() {
            causes.push(format!("no confirmation from {}", list(&lacking)));
        }
        let missing: Vec<_> = self.replicas.missing().iter().collect();
        if !missing.is_empty() {
            causes.push(format!(
                "missing from the replica set: {} (down, or restarted without opening it): bring them back, or forget those that are gone for good",
                list(&missing)
            ));
        }
        if causes.is_empty() {
            causes.push(format!("only {} other members have it open", self.replicas.live().count()));
        }
        causes.join("; ")
    }

    fn holder(&self, mate: &Mate) -> Option<&Holder> {
        self.holders.get(&mate.run)
    }

    fn has(&self, mate: &Mate, seq: u64) -> bool {
        self.holder(mate).is_some_and(|holder| holder.has >= seq && !holder.is_leaving)
    }

    fn is_confirmed(&self, seq: u64, copies: Copies) -> bool {
        self.has_copies(seq, copies, None) && self.own_audiences(seq).all(|one| self.has_copies(seq, copies, Some(one)))
    }

    /// The audiences of the own writes up to `seq`.
    fn own_audiences(&self, seq: u64) -> impl Iterator<Item = &Audience> {
        self.audiences.iter().filter(move |(_, first)| **first <= seq).map(|(audience, _)| audience)
    }

    /// Whether enough replicas have the own writes up to `seq`: of all, or of an audience.
    fn has_copies(&self, seq: u64, copies: Copies, audience: Option<&Audience>) -> bool {
        let counts = |name: &NodeName| audience.is_none_or(|audience| audience.has(name));
        let count = self.replicas.live().filter(|mate| self.has(mate, seq) && counts(&mate.name)).count();
        let size = || self.replicas.names().filter(|name| counts(name)).count();
        let is_set_firm = || self.replicas.others().is_some() && self.replicas.unstored_growth().is_none();
        match copies {
            // One write for a small audience must not block all later waits.
            Copies::Others(wanted) => count >= wanted || audience.is_some() && count >= size(),
            Copies::Majority => count >= size().div_ceil(2) && is_set_firm(),
            Copies::All => count >= size() && is_set_firm(),
        }
    }

    fn ask(&mut self, now: Now, seq: u64, letters: &mut Vec<Letter>) {
        self.ask_at.get_or_insert(now.mono + self.patience);
        let bytes = self.question(seq, Question::default());
        for mate in self.replicas.live().filter(|mate| !self.has(mate, seq)) {
            letters.push(Letter { to: mate.run, bytes: bytes.clone(), may_be_lost: true });
        }
    }

    fn question(&self, seq: u64, question: Question) -> Vec<u8> {
        let ask = messages::ask(self.id, Dot { writer: self.writer, seq });
        ack_messages::append(ask, &Question { digest: self.replicas.digest(), ..question })
    }

    /// Removes the waits that are over, and returns them.
    fn over(&mut self) -> Vec<u64> {
        let over = self.waits.iter().filter(|(_, (seq, copies))| self.is_confirmed(*seq, *copies));
        let over: Vec<u64> = over.map(|(&id, _)| id).collect();
        over.iter().for_each(|id| _ = self.waits.remove(id));
        over
    }

    // --- members and time ---

    /// The members in the order of their names. Returns the waits that are over.
    pub fn set_mates(&mut self, now: Now, mates: Vec<Mate>) -> Vec<u64> {
        let openings: BTreeMap<RunId, Writer> = mates.iter().map(|mate| (mate.run, mate.writer)).collect();
        self.holders.retain(|run, holder| openings.get(run) == Some(&holder.writer));
        let before = self.replicas.live().count();
        self.replicas.set_mates(now.mono, mates);
        if self.replicas.live().count() > before {
            if !self.waits.is_empty() {
                self.ask_at = Some(now.mono);
            }
            self.hand_over.iter_mut().filter(|_| before == 0).for_each(|hand_over| hand_over.restart(now.mono));
        }
        self.judge(now.mono);
        self.over()
    }

    /// An operator has forgotten a member that the member table does not list. Returns the waits that are over; `None` if the
    /// member was not in the replica set.
    pub fn forget(&mut self, now: Now, name: &NodeName, letters: &mut Vec<Letter>) -> Option<Vec<u64>> {
        let mut errands = Vec::new();
        let was_in_set = self.replicas.forget(now.mono, name, &mut errands);
        self.run(errands, letters);
        was_in_set.then(|| self.over())
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest([self.ask_at, self.replicas.deadline(), self.hand_over.as_ref().and_then(HandOver::deadline)])
    }

    pub fn tick(&mut self, now: Now, letters: &mut Vec<Letter>) -> Heard {
        if self.ask_at.take_if(|at| *at <= now.mono).is_some() {
            // A replica that has the last of these writes has the earlier ones, too.
            let seqs = self.waits.values().map(|&(seq, _)| seq);
            let (least, most) = (seqs.clone().min(), seqs.max());
            for seq in least.into_iter().chain(most.filter(|_| most != least)) {
                self.ask(now, seq, letters);
            }
        }
        let mut errands = Vec::new();
        self.replicas.tick(now.mono, &mut errands);
        self.run(errands, letters);
        self.judge(now.mono);
        Heard { to_compare: self.ask_heirs(now.mono, letters), confirmed: self.over(), should_fetch: false }
    }

    fn run(&self, errands: Vec<Errand>, letters: &mut Vec<Letter>) {
        letters.extend(errands.into_iter().map(|errand| match errand {
            // Every replica has write 0, so it answers at once.
            Errand::Ask(to) => Letter { to, bytes: self.question(0, Question::default()), may_be_lost: true },
            Errand::Tell(to) => {
                let question = Question { set: Some(self.replicas.records()), ..Question::default() };
                Letter { to, bytes: self.question(0, question), may_be_lost: false }
            }
            Errand::AskWitness(to) => {
                let bytes = ack_messages::append(messages::list_replicas(self.id), &Inquiry { store: self.store_key });
                Letter { to, bytes, may_be_lost: true }
            }
        }));
    }

    // --- messages ---

    /// Takes ASK, HAVE and LISTED, and ignores other messages. `known`: the writes that this replica has.
    pub fn receive(
        &mut self,
        now: Now,
        from: RunId,
        message: &Message<'_>,
        known: &VersionVector,
        letters: &mut Vec<Letter>,
    ) -> Read<Heard> {
        let mut should_fetch = false;
        match *message {
            Message::Ask(dot, rest) => {
                should_fetch = self.on_ask(now, from, dot, ack_messages::read(rest)?, known, letters);
            }
            Message::Have(dot, rest) => self.on_have(now, from, dot, ack_messages::read(rest)?, letters),
            Message::Listed(rest) => {
                if let Some(testimony) = ack_messages::read(rest)? {
                    self.on_testimony(now.mono, from, testimony);
                }
            }
            _ => {}
        }
        self.judge(now.mono);
        Ok(Heard { confirmed: self.over(), should_fetch, to_compare: Vec::new() })
    }

    fn on_testimony(&mut self, now: Instant, from: RunId, testimony: Testimony) {
        if let Some(hand_over) = self.hand_over.as_mut().filter(|hand_over| hand_over.verdict.is_none()) {
            hand_over.canvassed.insert(from);
            self.replicas.merge(now, testimony.set.clone());
        }
        self.replicas.on_testimony(now, from, testimony);
    }

    fn on_have(&mut self, now: Now, from: RunId, dot: Dot, mut answer: Option<Answer>, letters: &mut Vec<Letter>) {
        let Some(writer) = self.replicas.mates().iter().find(|mate| mate.run == from).map(|mate| mate.writer) else {
            return;
        };
        if dot.writer != self.writer || answer.as_ref().is_some_and(|answer| answer.writer != writer.get()) {
            return;
        }
        let mut errands = Vec::new();
        if let Some((set, digest)) = answer.as_mut().and_then(|answer| Some((answer.set.take()?, answer.digest))) {
            self.replicas.merge(now.mono, set);
            if digest != self.replicas.digest() && self.replicas.may_reply(now.mono) {
                errands.push(Errand::Tell(from));
            }
        }
        if answer.as_ref().is_some_and(|answer| answer.is_resumed) {
            self.replicas.on_resumed_mate();
        }
        // An earlier release has no set to tell: the member table is all that there is to learn.
        let is_settled = answer.as_ref().is_none_or(|answer| answer.is_settled);
        self.replicas.on_answer(now.mono, from, is_settled, &mut errands);
        self.run(errands, letters);
        let holder = self.holders.entry(from).or_insert(Holder { writer, has: 0, is_leaving: false, has_all: false });
        holder.has = holder.has.max(dot.seq);
        holder.is_leaving |= answer.as_ref().is_some_and(|answer| answer.is_leaving);
        let covers_own = self.hand_over.as_ref().is_some_and(|hand_over| dot.seq >= hand_over.own);
        holder.has_all |= covers_own && !holder.is_leaving && answer.is_none_or(|answer| answer.has_all);
        if holder.has_all && self.audiences.keys().all(|audience| self.is_handed_over(Some(audience))) {
            self.hand_over.iter_mut().for_each(|hand_over| _ = hand_over.verdict.get_or_insert(Verdict::Done));
        }
    }

    // --- the side that is asked ---

    /// Returns whether to fetch from the asker.
    fn on_ask(
        &mut self,
        now: Now,
        run: RunId,
        dot: Dot,
        question: Option<Question>,
        known: &VersionVector,
        letters: &mut Vec<Letter>,
    ) -> bool {
        let asker = Asker { run, digest: question.as_ref().map(|question| question.digest) };
        let Question { set, hand_over, is_urgent, .. } = question.unwrap_or_default();
        set.into_iter().for_each(|set| self.replicas.merge(now.mono, set));
        let has = Dot { seq: known.get(dot.writer), ..dot };
        if let Some(vector) = hand_over {
            let covers = |&(writer, seq): &(u64, u64)| Writer::new(writer).is_some_and(|w| known.get(w) >= seq);
            let has_all = has.seq >= dot.seq && vector.iter().all(covers);
            letters.extend(self.have(asker, has, has_all));
            return is_urgent && !has_all && !self.is_leaving();
        }
        // A replica that crashed now would not remember the asker, and could restart as a majority by itself.
        let has = if self.replicas.unstored_growth().is_some() { Dot { seq: 0, ..has } } else { has };
        if has.seq >= dot.seq {
            letters.extend(self.have(asker, has, false));
        } else if self.asked_len < ASKED_MAX {
            let asked = self.asked.entry(dot.writer).or_default();
            match asked.iter_mut().find(|(seq, other)| (*seq, other.run) == (dot.seq, run)) {
                Some((_, other)) => *other = asker,
                None => {
                    asked.push((dot.seq, asker));
                    self.asked_len += 1;
                }
            }
        }
        false
    }

    /// Answers those that have asked. `known`: the last of a writer's writes that this member has now.
    pub fn answer(&mut self, known: Dot, letters: &mut Vec<Letter>) {
        let Some(asked) = self.asked.get_mut(&known.writer) else { return };
        if self.replicas.unstored_growth().is_some() {
            return;
        }
        let mut askers: Vec<Asker> = asked.extract_if(.., |(seq, _)| *seq <= known.seq).map(|(_, by)| by).collect();
        self.asked_len -= askers.len();
        if asked.is_empty() {
            self.asked.remove(&known.writer);
        }
        askers.dedup();
        letters.extend(askers.into_iter().filter_map(|asker| self.have(asker, known, false)));
    }

    /// The same for all writers with pending questions.
    pub fn answer_all(&mut self, known: impl Fn(Writer) -> u64, letters: &mut Vec<Letter>) {
        let writers: Vec<Writer> = self.asked.keys().copied().collect();
        writers.into_iter().for_each(|writer| self.answer(Dot { writer, seq: known(writer) }, letters));
    }

    fn have(&self, Asker { run: to, digest: theirs }: Asker, known: Dot, has_all: bool) -> Option<Letter> {
        let (bytes, is_leaving) = (messages::have(self.id, known), self.is_leaving());
        let Some(theirs) = theirs else {
            // An earlier release would count any answer as a copy.
            return (!is_leaving).then_some(Letter { to, bytes, may_be_lost: true });
        };
        let (digest, is_settled) = (self.replicas.digest(), self.replicas.others().is_some());
        let set = (digest != theirs).then(|| self.replicas.records()).filter(|set| !set.is_empty());
        let may_be_lost = set.is_none();
        let is_resumed = self.replicas.is_resumed();
        let answer = Answer { writer: self.writer.get(), digest, set, is_settled, is_leaving, has_all, is_resumed };
        Some(Letter { to, bytes: ack_messages::append(bytes, &answer), may_be_lost })
    }

    // --- leaving ---

    /// From now on this replica counts as no copy, and looks for one that has `known` and the own writes up to `own`.
    /// [`Acks::verdict`] has the result at `until` at the latest. A second call only replaces `until`.
    pub fn hand_over(&mut self, now: Now, until: Instant, own: u64, known: &VersionVector) {
        self.replicas.stop_saving();
        let hand_over = self.hand_over.get_or_insert_with(|| HandOver::new(now.mono, until, own, known));
        hand_over.until = until;
        self.judge(now.mono);
    }

    /// `None` before and during a hand-over.
    pub fn verdict(&self) -> Option<Verdict> {
        self.hand_over.as_ref()?.verdict
    }

    /// Whether a hand-over has begun and has no verdict yet.
    pub fn is_handing_over(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.verdict.is_none())
    }

    /// Whether a hand-over has own writes and no live replica to offer them to.
    pub fn is_stranded(&self) -> bool {
        let has_writes = self.hand_over.as_ref().is_some_and(|hand_over| hand_over.own > 0);
        has_writes && self.is_handing_over() && self.replicas.live().next().is_none()
    }

    /// The verdict, once.
    pub fn take_verdict(&mut self) -> Option<Verdict> {
        let hand_over = self.hand_over.as_mut()?;
        hand_over.verdict.filter(|_| !core::mem::replace(&mut hand_over.is_reported, true))
    }

    fn is_leaving(&self) -> bool {
        self.hand_over.is_some() && !self.replicas.rules.lack(Mutant::CountsWhileLeaving)
    }

    /// Whether a replica that stays has confirmed the hand-over: any, or one of an audience.
    fn is_handed_over(&self, audience: Option<&Audience>) -> bool {
        let has_all = |mate: &&Mate| self.holder(mate).is_some_and(|holder| holder.has_all);
        self.replicas.mates().iter().filter(has_all).any(|mate| audience.is_none_or(|one| one.has(&mate.name)))
    }

    /// Whether that member could take something that the hand-over has not placed yet.
    fn is_needed(&self, name: &NodeName) -> bool {
        !self.is_handed_over(None) || self.audiences.keys().any(|one| one.has(name) && !self.is_handed_over(Some(one)))
    }

    /// The live members that are not listed as replicas, and have not yet told this hand-over whether they are one. An opening
    /// takes a moment to reach the member table, and a replacement often opens just before its predecessor leaves.
    fn bystanders(&self, now: Instant) -> Vec<RunId> {
        let (Some(hand_over), Some(census)) = (&self.hand_over, self.replicas.census()) else { return Vec::new() };
        let is_mate =
            |listed: &Listed| self.replicas.mates().binary_search_by(|mate| mate.name.cmp(&listed.name)).is_ok();
        let is_early = now < hand_over.began + self.patience * 2;
        let may_answer = |listed: &&Listed| is_early && listed.is_live() && listed.lists_replicas && !is_mate(listed);
        let mut youngest: Vec<&Listed> = census.members.iter().filter(may_answer).collect();
        youngest.sort_unstable_by_key(|listed| Reverse((listed.epoch, listed.run)));
        let runs = youngest.iter().take(CANVASSED_MAX).map(|listed| listed.run);
        runs.filter(|run| !hand_over.canvassed.contains(run)).collect()
    }

    /// The live replicas that stay and are still needed, as far as this one knows.
    fn heirs(&self, since: Instant) -> impl Iterator<Item = &Mate> + Clone {
        let refuses = move |mate: &Mate| {
            let listed = self.replicas.census().and_then(|census| census.get(&mate.name));
            listed.is_some_and(|listed| listed.refused_at.is_some_and(|at| at >= since))
        };
        let leaves = move |mate: &Mate| self.holder(mate).is_some_and(|holder| holder.is_leaving);
        self.replicas.live().filter(move |mate| !leaves(mate) && !refuses(mate) && self.is_needed(&mate.name))
    }

    /// Returns the replicas that should get a COMPARE too.
    fn ask_heirs(&mut self, now: Instant, letters: &mut Vec<Letter>) -> Vec<RunId> {
        let round = self.hand_over.as_mut().and_then(|hand_over| hand_over.next_round(now, self.patience));
        let (Some(round), Some(hand_over)) = (round, &self.hand_over) else { return Vec::new() };
        let heirs = self.heirs(hand_over.began);
        let count = heirs.clone().count();
        let turn = (self.writer.get() as usize).wrapping_add(round as usize * HEIRS);
        let Some(first) = turn.checked_rem(count) else {
            self.run(self.bystanders(now).into_iter().map(Errand::AskWitness).collect(), letters);
            return Vec::new();
        };
        let asked: Vec<RunId> = heirs.cycle().skip(first).take(count.min(HEIRS)).map(|mate| mate.run).collect();
        let question =
            Question { hand_over: Some(hand_over.vector.clone()), is_urgent: round > 0, ..Question::default() };
        let bytes = self.question(hand_over.own, question);
        letters.extend(asked.iter().map(|&to| Letter { to, bytes: bytes.clone(), may_be_lost: false }));
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.asked.clone_from(&asked));
        if round >= COMPARE_FROM_ROUND { asked } else { Vec::new() }
    }

    /// Ends the hand-over if nobody is left to wait for, or if its time is over.
    fn judge(&mut self, now: Instant) {
        let Some(&HandOver { own, began, until, ref asked, verdict: None, .. }) = self.hand_over.as_ref() else {
            return;
        };
        let (has_heirs, is_over) = (self.heirs(began).next().is_some(), until <= now);
        let is_searching = self.replicas.is_searching();
        let is_unjoined = self.replicas.census().is_none_or(|census| census.seeds.standing == Standing::Unjoined);
        let stays = |mate: &Mate| self.holder(mate).is_none_or(|holder| !holder.is_leaving);
        // It was asked, and was declared dead without an answer or a refusal.
        let fell_silent = |mate: &Mate| {
            let listed = self.replicas.census().and_then(|census| census.get(&mate.name));
            let is_silent = !mate.is_live && listed.is_some_and(|listed| listed.refused_at.is_none());
            is_silent && asked.contains(&mate.run) && stays(mate) && !self.has(mate, own)
        };
        let is_leaving = |name: &NodeName| self.replicas.mates().iter().any(|mate| mate.name == *name && !stays(mate));
        let is_unconfirmed = || !self.replicas.mates().iter().any(|mate| self.has(mate, own));
        let verdict = match (has_heirs, is_over) {
            (true, false) => return,
            (true, true) if own == 0 || self.heirs(began).any(|mate| self.has(mate, own)) => Verdict::Partial,
            (true, true) => Verdict::TimedOut,
            (false, false) if !self.bystanders(now).is_empty() || self.replicas.awaits_metadata() => return,
            // What it has came from others or from its store, and there is nobody to offer it to.
            (false, _) if own == 0 => Verdict::Done,
            (false, false) if is_searching => return,
            (false, false) if is_unconfirmed() && self.replicas.may_find_replica(is_leaving) => return,
            (false, true) if is_searching && !is_unjoined => Verdict::TimedOut,
            (false, _) if self.replicas.mates().iter().any(fell_silent) => Verdict::TimedOut,
            (false, _) if is_searching || self.replicas.is_cut_off() => Verdict::SeedsSilent,
            (false, _) if self.is_handed_over(None) && !self.replicas.names().any(|name| self.is_needed(name)) => {
                Verdict::LastReplica
            }
            (false, _) if self.replicas.live().any(stays) || !self.replicas.missing().is_empty() => Verdict::OthersDown,
            (false, _) if is_unjoined && self.replicas.census().is_some() => Verdict::OthersDown,
            (false, _) => Verdict::LastReplica,
        };
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.verdict = Some(verdict));
    }
}

fn list(names: &[&NodeName]) -> String {
    let named: Vec<&str> = names.iter().take(NAMED_MAX).map(|name| name.as_str()).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
