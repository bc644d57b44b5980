//! Quorum reads and write-backs among the declared [stores](super::stores), as in Attiya, Bar-Noy and Dolev 1995.
//!
//! - A *sync* asks the stores for their version vectors, and ends once this replica covers those of a majority. It then
//!   has every write that was confirmed before. Each opening begins with one, and a store repeats it in each epoch.
//! - A *commit* ends once a majority covers a vector. A store shows its events to clients only after that.
//!
//! A store's own sync also waits briefly for all other live replicas, and it answers clients only afterwards. So a store
//! whose directory was rolled back recovers what any running replica has.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ack_messages::{self, Frontier};
use super::catalog::Seat;
use super::enrollment::{Enrollment, Mutant};
use super::messages::{self, CollectionId, Outline};
use super::peers::{Outgoing, ReplicaPeer};
use super::stores::Stores;
use super::version_vector::{VersionVector, Writer};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, earliest};
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes};

pub const SURVEY: u8 = 50;
pub const SURVEYED: u8 = 51;

/// How long a store's own sync waits for replicas beyond a majority, in units of `patience`. Not derived.
const LINGER: u32 = 5;

/// How many replicas it asks that are not stores. Those matter when a cluster adopts stores. Not derived.
const OTHERS_MAX: usize = 16;

/// The maximum number of deferred questions. Further ones are dropped, and their askers retry.
const DEFERRED_MAX: usize = 4096;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Question {
    number: u64,
    /// For a commit: answer once these writes are stored.
    wanted: Option<Frontier>,
    wants_whole: bool,
    /// Answer even before the own sync has ended. Otherwise stores would wait for each other.
    is_from_store: bool,
    is_repeated: bool,
}

#[derive(Debug)]
pub struct Survey {
    id: CollectionId,
    patience: Duration,
    last_number: u64,
    sync: Option<Round>,
    /// How many syncs have ended, and how many must.
    synced: u64,
    wanted: u64,
    /// The epoch in which the last sync ended.
    synced_in: u64,
    /// The last sync covers these writes.
    pub goal: VersionVector,
    commit: Option<Round>,
    deferred: SortedMap<(RunId, bool), Question>,
    fetch_at: Instant,
    /// A store that waits for writes which this one lacks.
    urgent: Option<RunId>,
}

#[derive(Debug)]
struct Round {
    question: Question,
    began: Instant,
    /// The catalog's epoch.
    epoch: u64,
    asked: Vec<RunId>,
    ask_at: Instant,
    answers: SortedMap<RunId, Answer>,
}

#[derive(Debug)]
struct Answer {
    name: NodeName,
    seal: u64,
    known: VersionVector,
}

/// What a survey needs to know of its replica.
pub struct Local<'a> {
    pub replicas: &'a Enrollment,
    pub known: &'a VersionVector,
    /// Abbreviates `known`.
    pub outline: &'a dyn Fn() -> Outline,
    /// Its disk has lost writes, so its own answer is worthless.
    pub has_lost: bool,
    pub is_fetching: bool,
}

pub fn is_message(bytes: &[u8]) -> bool {
    matches!(bytes.get(8), Some(&(SURVEY | SURVEYED)))
}

impl Survey {
    pub fn new(id: CollectionId, writer: Writer, patience: Duration) -> Survey {
        Survey {
            id,
            patience,
            last_number: writer.request_base(),
            sync: None,
            synced: 0,
            wanted: 1,
            synced_in: 0,
            goal: VersionVector::default(),
            commit: None,
            deferred: SortedMap::new(),
            fetch_at: Instant::ZERO,
            urgent: None,
        }
    }

    /// Requests a sync that begins after this call. It has ended once [`Survey::synced`] reaches the result.
    pub fn request_sync(&mut self) -> u64 {
        self.wanted = self.wanted.max(self.synced + 1 + u64::from(self.sync.is_some()));
        self.wanted
    }

    pub fn synced(&self) -> u64 {
        self.synced
    }

    pub fn has_synced_in(&self, epoch: u64) -> bool {
        self.synced > 0 && self.synced_in == epoch
    }

    /// Call it only while no commit is running.
    pub fn begin_commit(&mut self, now: Instant, writes: &VersionVector) {
        self.commit = Some(self.round(now, 0, Some(writes.iter().collect()), true));
    }

    pub fn is_committing(&self) -> bool {
        self.commit.is_some()
    }

    /// Whether a sync or a commit has lacked its majority for a while.
    pub fn is_stuck(&self, now: Instant) -> bool {
        self.sync.iter().chain(&self.commit).any(|round| round.began + self.patience * LINGER <= now)
    }

    /// Whether that store has answered the running sync. `None` if there is none.
    pub fn has_answered(&self, stores: &Stores, seat: &Seat) -> Option<bool> {
        let answers = self.sync.as_ref()?.answers.values();
        Some(stores.is_own(seat) || answers.into_iter().any(|answer| stores.is_from(seat, &answer.name, answer.seal)))
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest([&self.sync, &self.commit].map(|round| round.as_ref().map(|round| round.ask_at)))
    }

    fn round(&mut self, now: Instant, epoch: u64, wanted: Option<Frontier>, is_from_store: bool) -> Round {
        self.last_number += 1;
        let (number, wants_whole) = (self.last_number, self.synced == 0);
        let question = Question { number, wanted, wants_whole, is_from_store, is_repeated: false };
        Round { question, began: now, epoch, asked: Vec::new(), ask_at: now + self.patience, answers: SortedMap::new() }
    }

    /// Handles SURVEY or SURVEYED. [`Survey::step`] must follow.
    pub fn receive(&mut self, (from, name): (RunId, &NodeName), bytes: &[u8], known: &VersionVector) -> Read<()> {
        let body = bytes.get(9..).ok_or(Malformed)?;
        if bytes[8] == SURVEY {
            let question: Option<Question> = ack_messages::read(body)?;
            if let Some(question) = question.filter(|_| self.deferred.len() < DEFERRED_MAX) {
                let is_lacking = question.wanted.as_ref().is_some_and(|wanted| !wanted.is_covered_by(known));
                self.urgent = self.urgent.or((is_lacking && question.is_repeated).then_some(from));
                self.deferred.insert((from, question.wanted.is_some()), question);
            }
            return Ok(());
        }
        let Some(((number, seal), rest)) = ack_messages::split::<(u64, u64)>(body)? else { return Ok(()) };
        let outline = Outline::read(&mut Reader::new(rest))?;
        let mut rounds = self.sync.iter_mut().chain(&mut self.commit);
        let Some(round) = rounds.find(|round| round.question.number == number) else { return Ok(()) };
        match outline.restore(known) {
            Some(known) if round.asked.contains(&from) => {
                round.answers.entry(from).or_insert(Answer { name: name.clone(), seal, known });
            }
            None if !outline.is_whole => {
                round.question.wants_whole = true;
                round.asked.retain(|&run| run != from);
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs after each input of a replica that has declared stores. Returns a replica to fetch from.
    pub fn step(&mut self, now: Instant, local: &Local<'_>, outgoing: &mut Vec<Outgoing>) -> Option<RunId> {
        let stores = local.replicas.stores()?;
        let epoch = stores.catalog.epoch;
        if stores.is_store() && !self.has_synced_in(epoch) {
            self.wanted = self.wanted.max(self.synced + 1);
        }
        self.sync.take_if(|round| round.epoch != epoch);
        self.end_sync(now, stores, local);
        if self.sync.is_none() && self.synced < self.wanted {
            self.sync = Some(self.round(now, epoch, None, stores.is_store()));
            self.end_sync(now, stores, local);
        }
        let sources = || local.replicas.sources();
        let is_thorough = self.is_thorough(stores);
        if let Some(round) = &mut self.sync {
            let others = others(stores, local).filter(|_| is_thorough);
            round.ask(now, (self.id, self.patience), stores, sources().chain(others), outgoing);
        }
        if let Some(round) = &mut self.commit {
            round.ask(now, (self.id, self.patience), stores, sources(), outgoing);
        }
        self.commit.take_if(|round| {
            stores.catalog.has_majority(|seat| stores.is_own(seat) || round.counts(stores, seat, |_| true))
        });
        self.answer(stores, local, outgoing);
        if local.is_fetching || now < self.fetch_at {
            return None;
        }
        let is_live = |run: &RunId| local.replicas.live().any(|peer| peer.run == *run);
        let answers = self.sync.iter().flat_map(|round| round.answers.iter());
        let ahead = answers.filter(|(_, answer)| !local.known.covers_all(&answer.known)).map(|(&run, _)| run);
        // After a transfer that has not helped, the next one must wait.
        let source = ahead.chain(self.urgent.take()).find(is_live)?;
        self.fetch_at = now + self.patience / 8;
        Some(source)
    }

    fn is_thorough(&self, stores: &Stores) -> bool {
        stores.is_store() && !self.has_synced_in(stores.catalog.epoch) && !stores.rules.lack(Mutant::SyncsWithFewest)
    }

    fn end_sync(&mut self, now: Instant, stores: &Stores, local: &Local<'_>) {
        let Some(round) = &self.sync else { return };
        let is_covered = |answer: &Answer| local.known.covers_all(&answer.known);
        let counts = |seat: &Seat| round.counts(stores, seat, is_covered);
        let counts_own = !local.has_lost || stores.catalog.seats().all(|seat| stores.is_own(seat) || counts(seat));
        let has_majority = match stores.rules.lack(Mutant::SyncsWithOneStore) {
            true => stores.is_seated() || stores.catalog.seats().any(counts),
            false => stores.catalog.has_majority(|seat| counts_own && stores.is_own(seat) || counts(seat)),
        };
        let is_early = now < round.began + self.patience * LINGER;
        let is_awaited = |peer: &ReplicaPeer| round.answers.get(&peer.run).map_or(is_early, |it| !is_covered(it));
        // Its metadata may still be on the way.
        let is_opening = |name| local.replicas.census().and_then(|all| all.get(name)).is_some_and(|it| it.is_live());
        let awaits_more = || {
            local.replicas.sources().chain(others(stores, local)).any(is_awaited)
                || is_early && local.replicas.missing().iter().any(is_opening)
        };
        if has_majority && !(self.is_thorough(stores) && awaits_more()) {
            (self.synced, self.synced_in, self.sync) = (self.synced + 1, round.epoch, None);
            if self.synced == 1 || !local.replicas.is_log() {
                self.goal = local.known.clone();
            }
        }
    }

    fn answer(&mut self, stores: &Stores, local: &Local<'_>, outgoing: &mut Vec<Outgoing>) {
        let (id, has_synced) = (self.id, self.synced > 0);
        self.deferred.retain(|&(to, _), question| {
            let outline = match &question.wanted {
                Some(wanted) if !wanted.is_covered_by(local.known) => return true,
                Some(_) => Outline::whole(&VersionVector::default()),
                None if !has_synced && !question.is_from_store => return true,
                None if question.wants_whole => Outline::whole(local.known),
                None => (local.outline)(),
            };
            let seal = if local.has_lost && !has_synced { 0 } else { stores.seal() };
            let mut bytes = ack_messages::append(messages::start(id, SURVEYED), &(question.number, seal));
            outline.write(&mut Bytes(&mut bytes));
            outgoing.push(Outgoing { to, bytes, may_be_lost: false });
            false
        });
    }

    /// Drops the questions of members that are gone.
    pub fn retain_askers(&mut self, is_live: impl Fn(RunId) -> bool) {
        self.deferred.retain(|&(run, _), _| is_live(run));
    }
}

fn others<'a>(stores: &'a Stores, local: &'a Local<'_>) -> impl Iterator<Item = &'a ReplicaPeer> {
    local.replicas.live().filter(|peer| !stores.catalog.has_name(&peer.name)).take(OTHERS_MAX)
}

impl Round {
    fn counts(&self, stores: &Stores, seat: &Seat, is_good: impl Fn(&Answer) -> bool) -> bool {
        self.answers.values().any(|answer| stores.is_from(seat, &answer.name, answer.seal) && is_good(answer))
    }

    /// Asks each new peer at once, and after a timeout those whose answer is missing or does not count.
    fn ask<'a>(
        &mut self,
        now: Instant,
        (id, patience): (CollectionId, Duration),
        stores: &Stores,
        peers: impl Iterator<Item = &'a ReplicaPeer>,
        outgoing: &mut Vec<Outgoing>,
    ) {
        if self.ask_at <= now {
            let is_void = |answer: &Answer| {
                let mut seats = stores.catalog.seats().filter(|seat| seat.name == answer.name).peekable();
                seats.peek().is_some() && !seats.any(|seat| stores.is_from(seat, &answer.name, answer.seal))
            };
            self.answers.retain(|_, answer| !is_void(answer));
            self.asked.retain(|run| self.answers.contains_key(run));
            self.question.is_repeated = true;
            self.ask_at = now + (now.since(self.began) / 8).clamp(patience, patience * LINGER);
        }
        for peer in peers {
            if !self.asked.contains(&peer.run) {
                self.asked.push(peer.run);
                let bytes = ack_messages::append(messages::start(id, SURVEY), &self.question);
                outgoing.push(Outgoing { to: peer.run, bytes, may_be_lost: false });
            }
        }
    }
}
