//! The clients of the stores swarm. Each opens a map and a log, uses them, and closes or is killed at any moment.
//!
//! - An opening shows every write that was confirmed before it, and nothing of a deleted map. In edition 2, so does one at a store.
//! - No write is confirmed in an epoch that a majority of the stores had left.
//! - A reader gets each event once, after those that its writer had read or that were confirmed before it opened.
//! - With `one_order`, all readers get the events in the same order.
//! - An event that any client has seen is never lost, and an idempotency key is appended once.
//! - No client gets an event that the access rules withhold from it.
//! - Each confirmed event becomes a job, and no job is delivered twice with one attempt.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::vec::Vec;

use super::{CLIENTS, Checked, MACHINES, MAP, NAME, SECRET, TOPIC, Trial, config};
use crate::NodeIndex;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::error::Code;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::id::RunId;
use bruit_proto::log::consumer_groups::{ConsumerId, ConsumerOptions, JobVerdict};
use bruit_proto::log::idempotency::Key;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::record::Record;
use bruit_proto::log::store::Found;
use bruit_proto::replication::catalog::Seat;
use bruit_proto::replication::peers::Copies;
use bruit_proto::session::SyncState;
use bruit_proto::session::appends::Change;
use bruit_proto::time::Duration;

/// Keys and events are numbered.
type Number = u32;

#[derive(Default)]
pub(super) struct Ledger {
    last: Number,
    /// The confirmed keys, with the version that created their map.
    keys: BTreeMap<Number, u64>,
    /// The events that were confirmed to their writers, or shown to any client.
    events: BTreeSet<Number>,
    /// With `one_order`, the longest sequence that a client has read.
    order: Vec<Number>,
    /// The confirmed events that are their own idempotency keys.
    keyed: Vec<Number>,
    predecessors: BTreeMap<Number, Vec<Number>>,
    /// The last attempt of each delivered job.
    attempts: BTreeMap<Number, u32>,
}

pub(super) struct Client {
    pub node: NodeIndex,
    /// The keys that the opening of the map must show. `None` once it is checked.
    due_keys: Option<BTreeMap<Number, u64>>,
    /// By wait: the key, and the epoch if a majority had already left it.
    puts: BTreeMap<u64, (Number, Option<u64>)>,
    appends: VecDeque<Append>,
    /// What its next event must follow.
    past: Vec<Number>,
    reader: Reader,
    read: BTreeSet<Number>,
    /// The events that the reader must get before it is ready.
    due_events: Option<BTreeSet<Number>>,
    consumer: Option<ConsumerId>,
}

/// A program at a store waits to read the map.
pub(super) struct Opening {
    store: NodeIndex,
    run: RunId,
    /// The version that created the map.
    created: u64,
    resync: u64,
    due_keys: BTreeMap<Number, u64>,
}

#[derive(Clone, Copy)]
enum Append {
    Plain(Number),
    Keyed(Number),
    Repeated(Number),
}

impl Ledger {
    fn next(&mut self) -> Number {
        self.last += 1;
        self.last
    }

    /// A key and an event from before the stores.
    pub fn add_earlier(&mut self) -> Number {
        self.next()
    }

    pub fn on_adopted(&mut self, created: u64) {
        self.events.extend(1..=self.last);
        self.keys.extend((1..=self.last).map(|number| (number, created)));
    }
}

pub(super) fn map_id() -> CollectionId {
    collection_id(MAP.0, MAP.2, MAP.1)
}

fn number_of(data: &[u8]) -> Number {
    Number::from_le_bytes(data.try_into().expect("all data is a number"))
}

impl Trial {
    /// One call of a random client.
    pub(super) fn work(&mut self) -> Checked {
        if self.clients.len() < CLIENTS {
            return self.add_client();
        }
        let at = self.rng.index(CLIENTS);
        match self.rng.index(12) {
            0 if self.rng.chance(1, 3) => self.retire_client(at)?,
            0 => self.kill_client(at),
            1..5 => self.put(at)?,
            5 => self.consume(at)?,
            _ => self.append(at),
        }
        Ok(())
    }

    fn add_client(&mut self) -> Checked {
        let mut config = config();
        // Otherwise it learns of the stores only when it has joined.
        config.stores = "voters".into();
        let (name, options) = (format!("client-{:x}", self.rng.below(1 << 32)), self.log_options());
        let node = self.world.add(&name, config);
        self.note("client", node);
        self.world.tune_store(node, self.tuning);
        self.world.call(node, |engine, _, _| engine.offer_replica_lists());
        self.world.open_named_collection(node, MAP, self.tuning, |_| {}).map_err(|error| error.text)?;
        // Once the log exists, a client can adopt its rules.
        let is_created = self.catalog().is_some_and(|catalog| catalog.item(log_id(NAME)).is_some());
        let access = if is_created && self.rng.chance(1, 2) { Default::default() } else { self.access.clone() };
        let opened = self.world.open_log(node, (NAME, &options, access), self.tuning, |_, _| {});
        let log = self.world.event_log(node, opened.map_err(|error| error.text)?).ok_or("the log is not open")?;
        self.clients.push(Client {
            node,
            due_keys: Some(self.ledger.keys.clone()),
            puts: BTreeMap::new(),
            appends: VecDeque::new(),
            past: self.ledger.events.iter().rev().take(4).copied().collect(),
            reader: Reader::new(log, "", None, self.is_ordered),
            read: BTreeSet::new(),
            due_events: Some(self.ledger.events.clone()),
            consumer: None,
        });
        Ok(())
    }

    pub(super) fn kill_client(&mut self, at: usize) {
        let node = self.clients.remove(at).node;
        self.note("killed client", node);
        if self.rng.chance(1, 2) { self.world.kill(node) } else { self.world.power_off(node) }
    }

    /// It closes its log, so that a later client can inherit its writer ID.
    fn retire_client(&mut self, at: usize) -> Checked {
        let node = self.clients.remove(at).node;
        self.note("retired client", node);
        self.world.close(node, log_id(NAME)).map_err(|error| error.text)?;
        self.world.run_for(Duration::from_millis(self.rng.below(20)));
        self.world.kill(node);
        Ok(())
    }

    pub(super) fn put(&mut self, at: usize) -> Checked {
        let (node, number) = (self.clients[at].node, self.ledger.next());
        let put = self.world.use_replica(node, map_id(), |map, now| map.put(now, &number.to_le_bytes(), b"", None));
        let Some(write) = put.transpose().map_err(|error| error.text)? else {
            // It was deleted.
            self.world.open_named_collection(node, MAP, self.tuning, |_| {}).map_err(|error| error.text)?;
            (self.clients[at].due_keys, self.clients[at].puts) = (Some(self.ledger.keys.clone()), BTreeMap::new());
            return Ok(());
        };
        let outdated = self.world.engine(node).catalog().filter(|theirs| {
            let may_answer = |seat: &Seat| {
                let store = (0..MACHINES).find(|&i| *self.world.name(i) == seat.name).expect("it is a machine");
                self.world.engine(store).catalog().is_none_or(|catalog| catalog.epoch <= theirs.epoch)
            };
            !theirs.has_majority(may_answer)
        });
        let outdated = outdated.map(|catalog| catalog.epoch);
        match self.world.begin_wait(node, map_id(), write, Copies::Majority).map_err(|error| error.text)? {
            Some(wait) => self.clients[at].puts.insert(wait, (number, outdated)),
            None => return Err(format!("key {number} is confirmed before any store has answered")),
        };
        Ok(())
    }

    pub(super) fn append(&mut self, at: usize) {
        let append = match (self.rng.index(8), self.ledger.keyed.last()) {
            (0, Some(&number)) => Append::Repeated(number),
            (0 | 1, _) => Append::Keyed(self.ledger.next()),
            _ => Append::Plain(self.ledger.next()),
        };
        let (Append::Plain(number) | Append::Keyed(number) | Append::Repeated(number), client) =
            (append, &mut self.clients[at]);
        let key = Key::new(&number.to_le_bytes()).ok().filter(|_| !matches!(append, Append::Plain(_)));
        self.ledger.predecessors.entry(number).or_insert_with(|| client.past.clone());
        client.appends.push_back(append);
        let (data, is_open) = (number.to_le_bytes(), self.access.is_empty());
        let events = [(SECRET, &data[..]), (TOPIC, &data)];
        self.world.queue_change(client.node, log_id(NAME), Change::append(&events[usize::from(is_open)..], key));
        self.world.call(client.node, |_, _, _| ());
    }

    /// Whether the client's consumer waits for a coordinator, or for the confirmation of an attempt.
    pub(super) fn is_stalled(&self, at: usize) -> bool {
        let Client { node, consumer, .. } = self.clients[at];
        let log = self.world.event_log(node, log_id(NAME));
        log.zip(consumer).is_some_and(|(log, consumer)| !log.groups.has_coordinator(consumer))
    }

    pub(super) fn consume(&mut self, at: usize) -> Checked {
        if self.clients[at].consumer.is_some() {
            return Ok(());
        }
        let mut options = ConsumerOptions::default();
        (options.ack_timeout, options.max_attempts) = (Duration::from_secs(5), 1000);
        (options.topic, options.dead_letter) = (TOPIC.into(), "failed".into());
        let joined =
            self.world.use_log(self.clients[at].node, log_id(NAME), |log, now| log.consume(now.mono, "jobs", options));
        self.clients[at].consumer = joined.transpose().map_err(|error| error.text)?;
        Ok(())
    }

    /// Collects what the clients have been told, and checks it.
    pub(super) fn observe(&mut self) -> Checked {
        for at in 0..self.clients.len() {
            let node = self.clients[at].node;
            let checked = self.observe_map(at).and(self.observe_appends(at)).and(self.read(at)).and(self.take_jobs(at));
            checked.map_err(|text| format!("client {node}: {text}"))?;
        }
        self.observe_openings()
    }

    /// The version that created the map, if that store runs and has it open.
    fn created_at(&self, store: NodeIndex) -> Option<u64> {
        let is_open = self.world.is_running(store) && self.world.replica(store, map_id()).is_some();
        Some(self.world.engine(store).catalog().filter(|_| is_open)?.item(map_id())?.created)
    }

    pub(super) fn open_at_store(&mut self) {
        let stores = self.stores();
        let Some(&store) = stores.get(self.rng.index(stores.len().max(1))) else { return };
        if let Some(created) = self.created_at(store)
            && let Ok(resync) = self.world.resync(store, map_id())
        {
            let (run, due_keys) = (self.world.run_id(store), self.ledger.keys.clone());
            self.openings.push(Opening { store, run, created, resync, due_keys });
        }
    }

    fn observe_openings(&mut self) -> Checked {
        for opening in core::mem::take(&mut self.openings) {
            let Opening { store, run, created, resync, ref due_keys } = opening;
            if self.created_at(store) != Some(created) || self.world.run_id(store) != run {
                continue;
            }
            if self.world.sync_state(store, map_id(), resync).map_err(|error| error.text)? != SyncState::Done {
                self.openings.push(opening);
                continue;
            }
            let (map, now) = (self.world.replica(store, map_id()), self.world.now_at(store).mono);
            let lacks = |number: &Number| map.is_some_and(|map| map.get(now, &number.to_le_bytes()).is_none());
            if let Some((number, _)) = due_keys.iter().find(|&(number, &of)| of == created && lacks(number)) {
                return Err(format!("an opening at n{store} lacks the confirmed key {number}"));
            }
            *self.counts.entry("opening at a store".into()).or_default() += 1;
        }
        Ok(())
    }

    fn observe_map(&mut self, at: usize) -> Checked {
        let (client, world) = (&mut self.clients[at], &mut self.world);
        let told = world.take_told(client.node);
        let catalog = world.engine(client.node).catalog().cloned().unwrap_or_default();
        let (Some(map), Some(item)) = (world.replica(client.node, map_id()), catalog.item(map_id())) else {
            return Ok(());
        };
        for (_, wait) in told.confirmed.into_iter().filter(|&(id, _)| id == map_id()) {
            let Some((number, outdated)) = client.puts.remove(&wait) else { continue };
            if outdated == Some(catalog.epoch) {
                return Err(format!("key {number} is confirmed in epoch {}, which the stores had left", catalog.epoch));
            }
            self.ledger.keys.insert(number, item.created);
            self.story.push(format!("{:?}: client {} has key {number} confirmed", world.now().mono, client.node));
        }
        let has = |number: Number| map.get(world.now_at(client.node).mono, &number.to_le_bytes()).is_some();
        if let Some((number, _)) =
            self.ledger.keys.iter().find(|&(&number, &created)| created < item.created && has(number))
        {
            return Err(format!("key {number} has survived the deletion of its map"));
        }
        let due = client.due_keys.take_if(|_| map.is_complete()).unwrap_or_default();
        match due.into_iter().find(|&(number, created)| created == item.created && !has(number)) {
            Some((number, _)) => Err(format!("an opening lacks the confirmed key {number}")),
            None => Ok(()),
        }
    }

    fn observe_appends(&mut self, at: usize) -> Checked {
        let client = &mut self.clients[at];
        for result in self.world.take_results(client.node, log_id(NAME)) {
            match (client.appends.pop_front().ok_or("an append has two results")?, result) {
                (_, Err(error)) if error.code == Code::Timeout => {}
                (_, Err(error)) => return Err(error.text),
                (Append::Repeated(_), Ok((_, true))) => {}
                (Append::Repeated(number), _) => return Err(format!("the idempotency key {number} is appended twice")),
                (Append::Plain(number) | Append::Keyed(number), Ok((_, true))) => {
                    return Err(format!("event {number} is taken for a duplicate"));
                }
                (append @ (Append::Plain(number) | Append::Keyed(number)), _) => {
                    self.ledger.events.insert(number);
                    self.ledger.keyed.extend(matches!(append, Append::Keyed(_)).then_some(number));
                    client.past.push(number);
                }
            }
        }
        Ok(())
    }

    fn read(&mut self, at: usize) -> Checked {
        let client = &mut self.clients[at];
        while let Some(news) = self.world.read(client.node, log_id(NAME), &mut client.reader).map_err(|it| it.text)? {
            let LogNews::Event(event) = news else {
                let due =
                    client.due_events.take().filter(|_| news == LogNews::Ready).ok_or(format!("it reads {news:?}"))?;
                if let Some(number) = due.difference(&client.read).next() {
                    return Err(format!("its reader is ready without event {number}"));
                }
                continue;
            };
            let number = number_of(&event.data);
            if event.is_own != (event.member == *self.world.name(client.node)) {
                return Err(format!("it mistakes the writer of event {number}"));
            }
            if *event.topic == *SECRET.as_bytes() {
                return Err(format!("it reads the secret of event {number}"));
            }
            let mut predecessors = self.ledger.predecessors.get(&number).into_iter().flatten();
            if let Some(before) = predecessors.find(|before| !client.read.contains(before)) {
                return Err(format!("it reads event {number} before event {before}"));
            }
            match self.ledger.order.get(client.read.len()) {
                Some(&other) if other != number => return Err(format!("it reads event {number} in place of {other}")),
                None if self.is_ordered => self.ledger.order.push(number),
                _ => {}
            }
            if !client.read.insert(number) {
                return Err(format!("it reads event {number} twice"));
            }
            self.ledger.events.insert(number);
            client.past.push(number);
        }
        client.past.drain(..client.past.len().saturating_sub(8));
        Ok(())
    }

    fn take_jobs(&mut self, at: usize) -> Checked {
        let (node, Some(consumer)) = (self.clients[at].node, self.clients[at].consumer) else { return Ok(()) };
        while let Some(job) =
            self.world.use_log(node, log_id(NAME), |log, now| log.groups.take(now.mono, consumer).0).flatten()
        {
            let number = number_of(&job.event.data);
            self.story.push(format!(
                "{:?}: client {node} has job {number}, attempt {}",
                self.world.now().mono,
                job.attempt
            ));
            if self.ledger.attempts.insert(number, job.attempt) >= Some(job.attempt) {
                return Err(format!("job {number} is delivered twice with attempt {}", job.attempt));
            }
            self.ledger.events.insert(number);
            let settled = self
                .world
                .use_log(node, log_id(NAME), |log, now| log.groups.settle(now, consumer, job.id(), JobVerdict::Ack));
            settled.transpose().map_err(|error| error.text)?;
        }
        Ok(())
    }

    /// Without faults, every call succeeds, and a new client finds everything.
    pub(super) fn check_everything(&mut self) -> Checked {
        let is_idle = |client: &Client| client.appends.is_empty();
        self.await_condition("an append never ends", |trial| trial.clients.iter().all(is_idle))?;
        if self.clients.len() == CLIENTS {
            self.kill_client(0);
        }
        self.add_client()?;
        self.consume(self.clients.len() - 1)?;
        // Each must still be able to write.
        let first = self.ledger.last + 1;
        for at in 0..self.clients.len() {
            let number = self.ledger.next();
            self.clients[at].appends.push_back(Append::Plain(number));
            let change = Change::append(&[(TOPIC, &number.to_le_bytes())], None);
            self.world.queue_change(self.clients[at].node, log_id(NAME), change);
        }
        let last = self.ledger.last;
        type Condition<'a> = &'a dyn Fn(&mut Trial) -> bool;
        let checks: [(&str, Condition<'_>); 4] = [
            ("a client's event never arrives", &|trial| {
                (first..=last).all(|number| trial.ledger.events.contains(&number))
            }),
            ("a reader lacks an event", &|trial| {
                trial.clients.iter().all(|it| it.read == trial.ledger.events && it.due_events.is_none())
            }),
            ("a job is never delivered", &|trial| {
                trial.ledger.events.iter().all(|number| trial.ledger.attempts.contains_key(number))
            }),
            ("a map does not synchronize", &|trial| {
                let is_open = |client: &&Client| trial.world.replica(client.node, map_id()).is_some();
                trial.clients.iter().filter(is_open).all(|client| client.due_keys.is_none() && client.puts.is_empty())
            }),
        ];
        checks.into_iter().try_for_each(|(failure, is_met)| self.await_condition(failure, is_met))?;
        self.check_clients_hold_nothing()
    }

    pub(super) fn describe_clients(&mut self) {
        for Client { node, due_keys, puts, .. } in &self.clients {
            let (engine, is_synced) = (self.world.engine(*node), due_keys.is_none());
            let version = engine.catalog().map(|catalog| (catalog.version, catalog.item(map_id()).is_some()));
            let cause = engine.store_refusal();
            self.story
                .push(format!("client {node}: catalog {version:?} {cause:?}, synced {is_synced}, waits {puts:?}"));
        }
    }

    /// Adds the last events of each machine to the story, with the predecessors that they name.
    pub(super) fn describe_logs(&mut self) {
        for i in (0..MACHINES).filter(|&i| self.world.is_up(i)) {
            let (Some(store), mut lines) = (self.world.log_store(i, log_id(NAME)), Vec::new()) else { continue };
            let _ = store.read(store.range().start, &mut |_, found| {
                if let Found::Record(record) = found
                    && let Ok(Record::Event(event)) = Record::read(record)
                    && let Ok(number) = event.payload.try_into().map(Number::from_le_bytes)
                {
                    lines.push(format!("n{i}: event {number} is {:?}, after {:?}", event.dot, event.seen));
                }
                true
            });
            self.story.extend(lines.drain(lines.len().saturating_sub(16)..));
        }
    }

    fn check_clients_hold_nothing(&self) -> Checked<()> {
        let holds =
            |client: &&Client| self.world.log_store(client.node, log_id(NAME)).is_none_or(|it| !it.range().is_empty());
        self.clients.iter().find(holds).map_or(Ok(()), |client| Err(format!("client {} stores events", client.node)))
    }
}
