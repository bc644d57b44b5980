//! The owner's side: executes operations on the partitions that it serves, and queues those for the ones that it is
//! about to serve.
//!
//! ```text
//! Foreign ──the ring assigns it──▶ Assigned ──all accept the ring, and its `transfer` ends──▶ Served
//!                                      ▲──── the lease lapses, or it gets another backup ──────┘
//! ```

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::changes::Journal;
use super::channel::WINDOW;
use super::link::Links;
use super::mutants::{Mutant, Rules};
use super::operations::{Effect, apply};
use super::ring::{PARTITIONS, Partition, Partitions, Ring};
use super::store::{HashKeys, Store};
use super::transfer::{Transfer, copy};
use bruit_base::footprint::footprint;
use bruit_base::id::RunId;
use bruit_base::rng::Rng;
use bruit_base::time::Instant;
use bruit_base::wire::cache::{Action, Message, Operation, Outcome, Rank, Refusal};

/// How many transfers may always run at once, and how many more when operations are waiting for them. Not derived.
const TRANSFERS_MIN: usize = 16;
const TRANSFERS_URGENT: usize = 48;

/// The memory limit for queued operations. Further ones wait at their callers. Not derived.
const QUEUED_MAX: usize = 64 << 20;

pub struct Owner {
    pub store: Store,
    pub journal: Journal,
    /// The partitions whose copies may have different keys, because two sides have served them.
    pub divided: Partitions,
    states: Vec<State>,
    /// For each partition, another member that has its entries once it has acknowledged this offset.
    other_holders: Vec<Option<(RunId, u64)>>,
    /// The partitions that need a transfer under the accepted ring, with their backups.
    due: BTreeMap<Partition, Option<RunId>>,
    pub transfers: BTreeMap<Partition, Transfer>,
    /// The transfers that have ended under the current ring, and the bytes of their partitions.
    moved: (usize, usize),
    queued: BTreeMap<Partition, Vec<Request>>,
    queued_bytes: usize,
    /// Replies that are ready to be sent.
    pub answers: Vec<Answer>,
    /// Replies whose backup is gone. They are held until all members have accepted a ring without it, so that none can
    /// fetch its stale entries.
    unbacked: Vec<Answer>,
    rng: Rng,
    pub rules: Rules,
}

#[derive(Clone, Copy)]
enum State {
    Foreign,
    Assigned,
    /// `written` is the offset of the partition's last write in the channel to the backup.
    Served {
        backup: Option<RunId>,
        written: u64,
    },
}

pub struct Request {
    pub from: RunId,
    pub id: u64,
    pub operation: Operation,
}

pub struct Answer {
    pub to: RunId,
    pub id: u64,
    pub result: Result<Outcome, Refusal>,
}

impl Owner {
    pub fn new(max_bytes: usize, rng: &mut Rng) -> Owner {
        let keys = HashKeys(rng.next_u64(), rng.next_u64());
        Owner {
            store: Store::new(max_bytes, keys),
            journal: Journal::new(keys),
            divided: Partitions::default(),
            states: alloc::vec![State::Foreign; PARTITIONS],
            other_holders: alloc::vec![None; PARTITIONS],
            due: BTreeMap::new(),
            transfers: BTreeMap::new(),
            moved: (0, 0),
            queued: BTreeMap::new(),
            queued_bytes: 0,
            answers: Vec::new(),
            unbacked: Vec::new(),
            rng: Rng::new(rng.next_u64()),
            rules: Rules::default(),
        }
    }

    pub fn on_request(&mut self, now: Instant, era: u64, request: Request, links: &mut Links) {
        let partition = Partition::of(&request.operation.key);
        let is_congested = |run| links.get(&run).is_some_and(|link| link.sender.is_congested());
        let (backup, written) = match &mut self.states[partition.index()] {
            State::Served { backup, written } if !is_congested(request.from) && !backup.is_some_and(is_congested) => {
                (*backup, written)
            }
            State::Assigned if self.queued_bytes < QUEUED_MAX => {
                self.queued_bytes += request.weight();
                return self.queued.entry(partition).or_default().push(request);
            }
            _ => return self.answers.push(request.answer(Err(Refusal::Retry))),
        };
        let backup_max = backup.and_then(|run| links.get(&run)).map_or(usize::MAX, |link| link.value_max);
        let (operation, max) = (&request.operation, self.store.value_max().min(backup_max));
        let applied = match operation.value.len() > max {
            true => Err(Refusal::TooBig { max: max as u64 }),
            // Versions fit a signed integer.
            false => {
                apply(now, operation, self.store.get(now, partition, &operation.key), self.rng.next_u64() >> 1 | 1)
            }
        };
        let (result, effect) =
            applied.map_or_else(|refusal| (Err(refusal), Effect::Nothing), |(outcome, effect)| (Ok(outcome), effect));
        let (answer, key) = (request.answer(result), request.operation.key);
        // A touch that misses here must not leave another side's entry with its old TTL.
        if !matches!(effect, Effect::Nothing) || matches!(request.operation.action, Action::Touch { .. }) {
            self.journal.record(now, partition, &key, &self.store);
        }
        let mut backup =
            backup.map(|run| links.get_mut(&run).expect("a partition is suspended when its backup's link ends"));
        match effect {
            Effect::Nothing => {}
            Effect::Store(entry) => {
                backup.iter_mut().for_each(|link| *written = link.sender.push(copy(era, None, &key, &entry)));
                self.store.insert(partition, key, entry);
            }
            Effect::Remove => {
                backup.iter_mut().for_each(|link| *written = link.sender.push(Message::Remove { key: key.clone() }));
                self.store.remove(partition, &key);
            }
        }
        // Reads wait too; otherwise they could return a value that a crash rolls back.
        match backup.filter(|link| link.sender.acked < *written && !self.rules.lack(Mutant::AcksEarly)) {
            Some(link) => link.held.push_back((*written, answer)),
            None => self.answers.push(answer),
        }
    }

    /// Immediately gives up the partitions that a new ring assigns to other members.
    pub fn install(&mut self, me: RunId, ring: &Ring) {
        for (partition, state) in Partition::all().zip(&mut self.states) {
            if let State::Served { backup, written } = *state {
                self.other_holders[partition.index()] = backup.map(|run| (run, written));
            }
            *state = match *state {
                _ if ring.owner(partition) != Some(me) => State::Foreign,
                State::Foreign => State::Assigned,
                kept => kept,
            };
        }
        self.due.clear();
        self.transfers.clear();
        self.moved = (0, 0);
        self.redirect_queued();
    }

    /// Stops serving the partitions whose backup matches, until the next agreement.
    pub fn suspend(&mut self, is_affected: impl Fn(Option<RunId>) -> bool) {
        let served = self
            .states
            .iter_mut()
            .filter(|state| matches!(state, State::Served { backup, .. } if is_affected(*backup)));
        served.for_each(|state| *state = State::Assigned);
    }

    /// Drops a member's operations, which it will retry or fail. `held` are the replies that were waiting for it as
    /// their backup.
    pub fn on_link_end(&mut self, member: RunId, held: impl Iterator<Item = Answer>, links: &mut Links) {
        self.suspend(|backup| backup == Some(member));
        self.redirect_queued();
        self.forget_holder(member, 0);
        self.unbacked.extend(held);
        [&mut self.answers, &mut self.unbacked].into_iter().for_each(|all| all.retain(|answer| answer.to != member));
        links.values_mut().for_each(|link| link.held.retain(|(_, answer)| answer.to != member));
    }

    /// Returns the queued operations to their callers, which drop those that have timed out.
    pub fn redirect_queued(&mut self) {
        self.answers.extend(
            core::mem::take(&mut self.queued)
                .into_values()
                .flatten()
                .map(|request| request.answer(Err(Refusal::Retry))),
        );
        self.queued_bytes = 0;
    }

    pub fn on_agreement(&mut self, backup_of: impl Fn(Partition) -> Option<RunId>) {
        self.answers.append(&mut self.unbacked);
        for (partition, state) in Partition::all().zip(&self.states) {
            match *state {
                State::Served { backup, .. } if backup == backup_of(partition) => {}
                State::Foreign => {}
                _ => _ = self.due.insert(partition, backup_of(partition)),
            }
        }
    }

    /// Advances the transfers, and starts further ones.
    pub fn run_transfers(&mut self, now: Instant, (era, round): (u64, u64), links: &mut Links) {
        while self.is_moving() {
            let window = self.window();
            let urgent = self.queued.keys().filter(|partition| self.due.contains_key(partition));
            let urgent = urgent.take((window + TRANSFERS_URGENT).saturating_sub(self.transfers.len()));
            for partition in BTreeSet::from_iter(
                urgent.chain(self.due.keys().take(window.saturating_sub(self.transfers.len()))).copied(),
            ) {
                self.states[partition.index()] = State::Assigned;
                let (backup, is_divided) = (self.due.remove(&partition).flatten(), self.divided.contains(partition));
                self.transfers.insert(partition, Transfer::begin(partition, backup, is_divided, round, links));
            }
            let mut ended = Vec::new();
            self.transfers.retain(|&partition, transfer| {
                let has_ended = transfer.advance(era, &self.store, links, self.rules);
                ended.extend(has_ended.then_some((partition, transfer.backup)));
                !has_ended
            });
            if ended.is_empty() {
                return;
            }
            for (partition, backup) in ended {
                self.states[partition.index()] = State::Served { backup, written: 0 };
                self.other_holders[partition.index()] = None;
                self.divided.remove(partition);
                self.moved = (self.moved.0 + 1, self.moved.1 + self.store.bytes_of(partition));
                for request in self.queued.remove(&partition).unwrap_or_default() {
                    self.queued_bytes -= request.weight();
                    self.on_request(now, era, request, links);
                }
            }
        }
    }

    /// How many transfers may run at once. Each takes round trips, however small its partition is, so as many run as
    /// fill the channel. More would only keep their partitions unserved for longer.
    fn window(&self) -> usize {
        let (partitions, bytes) = self.moved;
        let fitting = WINDOW as usize * partitions / bytes.max(1);
        fitting.min(TRANSFERS_MIN * partitions).max(TRANSFERS_MIN)
    }

    /// Records that `member` has the partition's entries once it has acknowledged `offset`.
    pub fn note_holder(&mut self, partition: Partition, member: RunId, offset: u64) {
        self.other_holders[partition.index()] = Some((member, offset));
    }

    /// Undoes [`Owner::note_holder`] for this offset and later ones.
    pub fn forget_holder(&mut self, member: RunId, from: u64) {
        self.other_holders.iter_mut().for_each(|holder| _ = holder.take_if(|it| it.0 == member && it.1 >= from));
    }

    /// The number of entries that no remaining member is known to have.
    pub fn unconfirmed(&self, links: &Links) -> u64 {
        let is_confirmed = |(run, offset): (RunId, u64)| {
            links.get(&run).is_some_and(|link| link.rank != Rank::Leaving && link.sender.acked >= offset)
        };
        let at_risk =
            Partition::all().filter(|partition| !self.other_holders[partition.index()].is_some_and(is_confirmed));
        at_risk.map(|partition| self.store.count(partition)).sum()
    }

    pub fn is_moving(&self) -> bool {
        !self.due.is_empty() || !self.transfers.is_empty()
    }
}

impl Request {
    fn answer(&self, result: Result<Outcome, Refusal>) -> Answer {
        Answer { to: self.from, id: self.id, result }
    }

    fn weight(&self) -> usize {
        self.operation.key.len() + self.operation.value.len() + const { footprint::<Request>(88) }
    }
}
