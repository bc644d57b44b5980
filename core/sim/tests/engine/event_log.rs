//! Members of a log in a small world of its own: messages are late, lost and repeated, members restart, and the store is real
//! or in memory. Whatever happens, all members end with the same events, each once, and in causal order.

mod batches;
mod readers;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bruit_proto::crdt::exchange::{Broken, Ended, Exchange};
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::ReplicaPeer;
use bruit_proto::error::Code;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::log::access::Access;
use bruit_proto::log::causality::compare;
use bruit_proto::log::messages::{self, Fetch, Message, Page};
use bruit_proto::log::mutants::{Mutant, Rules};
use bruit_proto::log::record::{Event, Record, write_gap};
use bruit_proto::log::replica::{Log, Outcome, Settings};
use bruit_proto::log::retention::Keep;
use bruit_proto::log::store::{Found, Store, Stored};
use bruit_proto::replication::hand_over;
use bruit_proto::replication::partners::Choice;
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::{Dot, Writer};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant, Now, Wall};
use bruit_proto::wire::cursor::Writer as Bytes;
use bruit_store::memory::Memory;

const ID: CollectionId = CollectionId(7);

/// A store in memory, of which records can be damaged.
#[derive(Default)]
struct Disk {
    memory: Memory,
    damaged: Mutex<BTreeSet<u64>>,
}

impl Disk {
    fn positions(&self) -> Vec<u64> {
        let mut all = Vec::new();
        self.memory.read(0, &mut |position, _| (all.push(position), true).1).unwrap();
        all
    }

    fn bytes(&self, at: u64) -> Option<Vec<u8>> {
        let mut bytes = None;
        let found = &mut |position, found: Found<'_>| {
            if let (true, Found::Record(record)) = (position == at, found) {
                bytes = Some(record.to_vec());
            }
            false
        };
        self.memory.read(at, found).unwrap();
        bytes
    }
}

impl Store for Disk {
    fn range(&self) -> Range<u64> {
        self.memory.range()
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.memory.append(at, records)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        let damaged = self.damaged.lock().unwrap().clone();
        self.memory.read(from, &mut |position, found| {
            f(position, if damaged.contains(&position) { Found::Damaged } else { found })
        })
    }

    fn mend(&self, position: u64, record: &[u8]) -> Stored<bool> {
        let is_same = self.bytes(position).as_deref() == Some(record);
        Ok(is_same && self.damaged.lock().unwrap().remove(&position))
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.memory.cut(before)
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.memory.remove(positions)
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.memory.set(name, value)
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.memory.get(name)
    }
}

struct Member {
    name: NodeName,
    run: RunId,
    log: Log,
    store: Arc<Disk>,
}

struct World {
    now: Duration,
    rng: Rng,
    members: Vec<Member>,
    /// When it arrives, an order, to whom, from whom, and the bytes.
    underway: BTreeMap<(Duration, u64), (RunId, RunId, Vec<u8>)>,
    sent: u64,
    /// When the last letter that may not be lost arrives, from one member to another. These come in the order in which they were sent.
    last: BTreeMap<(RunId, RunId), Duration>,
    loss: u64,
    /// Members of different parts do not hear each other.
    parts: BTreeMap<RunId, u64>,
    written: BTreeSet<Dot>,
    keep: Keep,
    /// What members have exchanged: the number of each member, and the result.
    exchanged: Vec<(usize, Ended)>,
    /// Events that were observed at a member: which, and from whom it came.
    observed: Vec<(usize, Dot, Option<NodeName>)>,
    access: Access,
    names: BTreeMap<RunId, NodeName>,
    /// This member has a version that does not know withheld events.
    old: Option<&'static str>,
    /// Of the members that join from now on.
    rules: Rules,
}

type Verdict = Result<(), String>;

/// An invariant holds in that many histories, and fails in one of them for each mutant.
fn holds_and_catches(invariant: fn(u64, Rules) -> Verdict, histories: u64, mutants: &[Mutant]) {
    let all = std::env::var("BRUIT_HISTORIES").map_or(histories, |text| text.parse().expect("a number"));
    let run = |seed| std::panic::catch_unwind(|| invariant(seed, Rules::default())).unwrap_or(Err("it panics".into()));
    let failures: Vec<(u64, String)> = (0..all).filter_map(|seed| Some((seed, run(seed).err()?))).take(20).collect();
    assert!(failures.is_empty(), "these histories fail: {failures:#?}");
    for &mutant in mutants {
        let is_caught = (0..histories).any(|seed| invariant(seed, Rules::without(Some(mutant))).is_err());
        assert!(is_caught, "no history notices {mutant:?}");
    }
}

fn settings(n: usize, writer: u64, keep: Keep) -> Settings {
    Settings {
        id: ID,
        writer: Writer::new(writer).unwrap(),
        name: NodeName::new(&format!("n{n}")).unwrap(),
        patience: Duration::from_millis(100),
        compare_soon: Duration::from_millis(500),
        compare_every: Duration::from_secs(5),
        page: 400,
        pages: n as u64 % 4,
        span: 10,
        keep,
    }
}

impl World {
    fn new(seed: u64, count: usize, keep: Keep) -> World {
        World::under(Rules::default(), seed, count, keep)
    }

    fn under(rules: Rules, seed: u64, count: usize, keep: Keep) -> World {
        let mut world = World {
            now: Duration::from_secs(1),
            rng: Rng::new(seed),
            members: Vec::new(),
            underway: BTreeMap::new(),
            last: BTreeMap::new(),
            sent: 0,
            loss: 0,
            parts: BTreeMap::new(),
            written: BTreeSet::new(),
            keep,
            exchanged: Vec::new(),
            observed: Vec::new(),
            access: Access::default(),
            names: BTreeMap::new(),
            old: None,
            rules,
        };
        (0..count).for_each(|n| world.join(n, Arc::default()));
        world
    }

    fn now(&self) -> Now {
        let millis = self.now.as_millis() as u64;
        Now { mono: Instant::ZERO + self.now, wall: Wall(1_700_000_000_000 + millis) }
    }

    fn join(&mut self, n: usize, store: Arc<Disk>) {
        let [run, writer, at, seed] = [(); 4].map(|()| self.rng.next_u64() | 1);
        let settings = settings(n, writer, self.keep);
        let name = settings.name.clone();
        let mut log = Log::open_under(self.rules, settings, &*store, at >> 8, seed).unwrap();
        log.limit_access(self.access.clone());
        self.names.insert(RunId::new(run).unwrap(), name.clone());
        self.members.push(Member { name, run: RunId::new(run).unwrap(), log, store });
        self.tell_peers();
    }

    fn tell_peers(&mut self) {
        let peer = |member: &Member| ReplicaPeer {
            name: member.name.clone(),
            run: member.run,
            writer: member.log.writer(),
            is_live: true,
        };
        let all: Vec<ReplicaPeer> = self.members.iter().map(peer).collect();
        for at in 0..self.members.len() {
            let own = self.members[at].run;
            let others = all.iter().filter(|peer| peer.run != own).cloned().collect();
            self.act(at, |log, now, out| log.set_peers(now, others, out));
        }
    }

    fn send(&mut self, from: RunId, to: RunId, bytes: &[u8], is_in_order: bool) {
        let part = |run| self.parts.get(&run).copied().unwrap_or(0);
        if part(from) != part(to) || self.rng.chance(self.loss, 100) {
            return;
        }
        for _ in 0..=u64::from(self.rng.chance(self.loss, 100)) {
            let mut at =
                self.now + Duration::from_micros(100 + self.rng.below(20_000) * u64::from(self.rng.chance(1, 4)));
            if is_in_order {
                let last = self.last.entry((from, to)).or_default();
                at = at.max(*last);
                *last = at;
            }
            self.sent += 1;
            self.underway.insert((at, self.sent), (to, from, bytes.to_vec()));
        }
    }

    /// Does something with a member's log, then everything that follows from it.
    fn act(&mut self, at: usize, f: impl FnOnce(&mut Log, Now, &mut Outcome)) {
        let now = self.now();
        let mut out = Outcome::default();
        let member = &mut self.members[at];
        let (run, store) = (member.run, member.store.clone());
        f(&mut member.log, now, &mut out);
        while let Some(batch) = member.log.next_batch() {
            batch.write(&*store).unwrap();
            member.log.batch_stored(now, batch, &mut out);
            if let Some(batch) = out.written.take() {
                let seen = batch.events().map(|(record, from)| (at, Record::dot(record).unwrap(), from.cloned()));
                self.observed.extend(seen);
            }
        }
        let (mut messages, mut outgoing) = (Vec::new(), std::mem::take(&mut out.outgoing));
        while let Some(message) = member.log.next_message() {
            member.log.sent(&message);
            match member.log.addressed(&message) {
                Some(addressed) => outgoing.extend(addressed),
                None => messages.push(message),
            }
        }
        self.exchanged.extend(std::mem::take(&mut out.exchanged).into_iter().map(|ended| (at, ended)));
        member.log.tidy(now, &mut out);
        let mut jobs = VecDeque::from(out.jobs);
        while let Some(job) = jobs.pop_front() {
            let done = job.run(ID, 400, &*store).unwrap();
            let mut out = Outcome::default();
            self.members[at].log.done(now, done, &mut out);
            outgoing.extend(out.outgoing);
            jobs.extend(out.jobs);
            self.exchanged.extend(out.exchanged.into_iter().map(|ended| (at, ended)));
        }
        let others: Vec<RunId> = self.members.iter().map(|member| member.run).filter(|&other| other != run).collect();
        for (message, &to) in messages.iter().flat_map(|message| others.iter().map(move |to| (message, to))) {
            self.send(run, to, message, false);
        }
        outgoing.into_iter().for_each(|letter| self.send(run, letter.to, &letter.bytes, !letter.may_be_lost));
    }

    fn append(&mut self, at: usize, topic: &str) {
        self.append_all(at, &[topic]);
    }

    /// Returns the last event of the batch.
    fn append_all(&mut self, at: usize, topics: &[&str]) -> Dot {
        let payload = self.now.as_micros().to_le_bytes();
        let events: Vec<(&str, &[u8])> = topics.iter().map(|&topic| (topic, &payload[..])).collect();
        let mut last = Dot { writer: self.members[at].log.writer(), seq: 0 };
        self.act(at, |log, now, _| last.seq = log.append_all(now.wall, &events));
        self.written.extend((0..topics.len() as u64).map(|back| Dot { seq: last.seq - back, ..last }));
        last
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let timers = self.members.iter().filter_map(|member| member.log.deadline());
            let timer = timers.min().map(|at| at.since(Instant::ZERO));
            let arrival = self.underway.first_key_value().map(|(&(at, _), _)| at);
            let Some(next) = timer.into_iter().chain(arrival).min().filter(|&at| at <= end) else { break };
            self.now = self.now.max(next);
            if arrival == Some(next) {
                let (_, (to, from, bytes)) = self.underway.pop_first().unwrap();
                let name = self.names[&from].clone();
                if let Some(at) = self.members.iter().position(|member| member.run == to) {
                    let is_old = self.old == Some(&*self.members[at].name);
                    let bytes = if is_old { as_unknown(&bytes) } else { bytes };
                    self.act(at, |log, now, out| {
                        log.ask_ahead(from, &bytes, out);
                        log.receive(now, (from, &name), &bytes, out);
                    });
                }
            } else {
                for at in 0..self.members.len() {
                    if self.members[at].log.deadline().is_some_and(|due| due <= self.now().mono) {
                        self.act(at, |log, now, out| log.tick(now, out));
                    }
                }
            }
        }
        self.now = end;
    }

    /// Whoever reads a damaged record, reports it.
    fn read_damaged(&mut self) {
        for at in 0..self.members.len() {
            let damaged = self.members[at].store.damaged.lock().unwrap().clone();
            for position in damaged {
                self.act(at, |log, _, out| _ = log.is_lost(position, out));
            }
        }
    }

    /// The events that a member has, in its order. Fails if one comes twice, or before one that its writer had.
    fn events(&self, at: usize) -> Vec<Dot> {
        let (mut seen, mut order, mut damaged) = (BTreeMap::<Writer, u64>::new(), Vec::new(), Vec::new());
        let read = |position: u64, found: Found<'_>| {
            let Found::Record(bytes) = found else {
                damaged.push(position);
                return true;
            };
            if let Record::Event(event) = Record::read(bytes).unwrap() {
                let before = seen.insert(event.dot.writer, event.dot.seq);
                assert_eq!(before.unwrap_or(0) + 1, event.dot.seq, "{:?} at {}", event.dot, self.members[at].name);
                for dot in event.seen {
                    assert!(seen.get(&dot.writer) >= Some(&dot.seq), "{:?} comes before {dot:?}", event.dot);
                }
                order.push(event.dot);
            }
            true
        };
        let mut read = read;
        let Member { log, store, .. } = &self.members[at];
        store.read(0, &mut read).unwrap();
        for position in damaged {
            // Nobody has the notes that a log makes for itself, and an event that was fetched anew stands elsewhere.
            let is_left_out = log.lost().get(&position).is_some_and(|gap| gap.is_empty());
            assert!(
                is_left_out,
                "{position}: {:?}, {:?}",
                log.lost(),
                store.bytes(position).map(|r| format!("{:?}", Record::read(&r)))
            );
        }
        order
    }

    fn check_equal(&self) {
        for at in 0..self.members.len() {
            let events = self.events(at);
            assert_eq!(events.len(), self.written.len(), "at {}", self.members[at].name);
            assert_eq!(events.into_iter().collect::<BTreeSet<_>>(), self.written);
            assert!(self.members[at].log.is_complete());
        }
    }
}

#[test]
fn all_members_get_each_event_once_and_in_causal_order() {
    let mut mended = 0;
    // The last three damage several records at once, or the last one that the index describes.
    for seed in (0..300).chain([690, 1220, 1860]) {
        let mut world = World::new(seed, 2 + (seed % 4) as usize, Keep::ALL);
        world.loss = [0, 5, 30][(seed % 3) as usize];
        let steps = 20 + world.rng.below(200);
        for _ in 0..steps {
            let at = world.rng.index(world.members.len());
            match world.rng.below(40) {
                0 => {
                    let run = world.members[at].run;
                    let part = world.rng.below(2);
                    world.parts.insert(run, part);
                }
                1 => world.parts.clear(),
                2 => {
                    // It starts again with what its store has.
                    let old = world.members.remove(at);
                    let number = old.name[1..].parse().unwrap();
                    world.join(number, old.store);
                }
                // Only one member's, and only what another one has.
                3 if seed % 5 == 0 && *world.members[at].name == *"n0" => {
                    let store = &world.members[at].store;
                    let others = world.members.iter().filter(|member| *member.name != *"n0");
                    let others: Vec<_> = others.map(|member| member.log.known()).collect();
                    let is_known = |at: &u64| {
                        let dot = Record::dot(&store.bytes(*at).unwrap());
                        dot.is_some_and(|dot| others.iter().any(|known| known.covers(dot)))
                    };
                    let records: Vec<u64> = store.positions().into_iter().filter(is_known).collect();
                    if !records.is_empty() {
                        store.damaged.lock().unwrap().insert(records[world.rng.index(records.len())]);
                    }
                }
                _ => world.append(at, "a"),
            }
            let pause = world.rng.below(50_000);
            world.run(Duration::from_micros(pause));
        }
        world.parts.clear();
        world.loss = 0;
        world.run(Duration::from_secs(60));
        world.read_damaged();
        world.run(Duration::from_secs(60));
        world.check_equal();
        mended += world.members.iter().map(|member| member.log.counts().mended).sum::<u64>();
    }
    assert!(mended > 30, "only {mended} damaged records were fetched again");
}

/// A member that lies says that a writer's first 2^61 events are gone. Then a record near them is damaged.
#[test]
fn a_damaged_record_beside_a_gap_of_any_size_is_examined_at_once() {
    let mut world = World::new(1, 2, Keep::ALL);
    let (liar, store) = (Writer::new(9).unwrap(), Arc::new(Disk::default()));
    let (mut gap, mut event) = (Vec::new(), Vec::new());
    write_gap(&mut Bytes(&mut gap), &[(Dot { writer: liar, seq: 1 }, 1 << 61)]);
    let dot = Dot { writer: liar, seq: (1 << 61) + 1 };
    Event { dot, created: 1, author: "n9", topic: "", back: 0, seen: Vec::new(), payload: b"", more: 0 }
        .write(&mut Bytes(&mut event));
    store.append(5, &[&gap, &event, &event]).unwrap();
    store.damaged.lock().unwrap().extend([5, 7]);
    world.join(2, store);
    world.read_damaged();
    world.run(Duration::from_secs(300));
    // Nobody else has had these events.
    let lost: Vec<(Dot, u64)> = world.members[2].log.lost().values().flatten().copied().collect();
    assert_eq!(lost, [(Dot { writer: liar, seq: 1 }, 1 << 61)]);
}

/// The events that a member keeps and the last event of each writer. Events that are left out have a note of that.
fn kept(member: &Member) -> (Vec<(Dot, String)>, BTreeMap<Writer, u64>, u64) {
    let (mut events, mut last, mut missing) = (Vec::new(), BTreeMap::new(), 0);
    let mut read = |_, found: Found<'_>| {
        let Found::Record(bytes) = found else { panic!("nothing is damaged") };
        match Record::read(bytes).unwrap() {
            Record::Event(event) => {
                assert!(last.insert(event.dot.writer, event.dot.seq) < Some(event.dot.seq));
                events.push((event.dot, event.topic.to_owned()));
            }
            Record::Gap(gap) => missing += gap.iter().map(|(first, last)| last - first.seq + 1).sum::<u64>(),
            _ => {}
        }
        true
    };
    member.store.read(0, &mut read).unwrap();
    (events, last, missing)
}

#[test]
fn old_events_go_and_who_was_away_learns_how_many_it_missed() {
    for seed in 0..50 {
        let mut world = World::new(seed, 3, Keep { events: 60, ..Keep::ALL });
        world.run(Duration::from_secs(1));
        let away = world.members[2].run;
        world.parts.insert(away, 1);
        for n in 0..300 {
            world.append(n % 2, "a");
            world.run(Duration::from_millis(5));
        }
        world.parts.clear();
        world.run(Duration::from_secs(30));
        let (events, last, missing) = kept(&world.members[2]);
        assert!((50..100).contains(&events.len()), "{}", events.len());
        assert!(missing + events.len() as u64 <= 300);
        assert_eq!(world.members[2].log.counts().gaps, 1, "it had the log open, so its readers have missed events");
        assert_eq!(last, kept(&world.members[0]).1);

        let away = world.members[2].run;
        world.parts.insert(away, 1);
        for n in 0..300 {
            world.append(n % 2, "a");
            world.run(Duration::from_millis(5));
        }
        world.parts.clear();
        world.run(Duration::from_secs(30));
        let (events, last, _) = kept(&world.members[2]);
        assert!((50..100).contains(&events.len()), "{}", events.len());
        assert_eq!(world.members[2].log.counts().gaps, 2);
        assert_eq!(last, kept(&world.members[0]).1);
        world.join(3, Arc::default());
        world.run(Duration::from_secs(30));
        assert_eq!(kept(&world.members[3]).1, last);
        assert_eq!(world.members[3].log.counts().gaps, 0, "a newcomer's log begins later");
    }
}

#[test]
fn a_log_can_keep_the_newest_events_of_each_topic() {
    for seed in 0..50 {
        let mut world = World::new(seed, 3, Keep { of_topic: 2, ..Keep::ALL });
        world.loss = 10;
        for n in 0..300 {
            let topic = world.rng.below(20);
            world.append(n % 3, &topic.to_string());
            world.run(Duration::from_millis(5));
        }
        world.join(3, Arc::default());
        world.loss = 0;
        world.run(Duration::from_secs(60));
        for member in &world.members {
            let (events, _, missing) = kept(member);
            assert_eq!(missing, 0);
            assert!((40..60).contains(&events.len()), "{} at {}", events.len(), member.name);
            assert_eq!(*member.log.known(), *world.members[0].log.known());
        }
        // Nobody asks again for what was removed.
        let pages = |world: &World| world.members.iter().map(|member| member.log.counts().pages).sum::<u64>();
        let before = pages(&world);
        world.run(Duration::from_secs(60));
        assert_eq!(pages(&world), before);
    }
}

#[test]
fn a_member_that_writes_much_does_not_push_out_what_others_wrote() {
    for seed in 0..50 {
        // Without the limit for each member, the 100 events of the log would all be of the first one.
        let mut world = World::new(seed, 3, Keep { of_member: 20, events: 100, ..Keep::ALL });
        world.loss = 10;
        for n in 0..3000 {
            if n < 30 {
                world.append(1 + n % 2, "quiet");
            }
            world.append(0, "noisy");
            if n % 50 == 0 {
                world.run(Duration::from_millis(20));
            }
        }
        // A restart goes on with what the store has.
        let old = world.members.remove(2);
        let count = old.log.size().0;
        world.join(2, old.store);
        assert_eq!(world.members[2].log.size().0, count);
        world.join(3, Arc::default());
        world.loss = 0;
        world.run(Duration::from_secs(60));
        for member in &world.members {
            let (events, _, missing) = kept(member);
            let of = |topic| events.iter().filter(|(_, of)| of == topic).count();
            assert_eq!((of("quiet"), missing), (30, 0), "at {}", member.name);
            // One more may be needed to compare the others.
            assert!((20..=21).contains(&of("noisy")), "{} at {}", of("noisy"), member.name);
            assert_eq!(*member.log.known(), *world.members[0].log.known());
        }
        let pages = |world: &World| world.members.iter().map(|member| member.log.counts().pages).sum::<u64>();
        let before = pages(&world);
        world.run(Duration::from_secs(60));
        assert_eq!(pages(&world), before, "nobody asks again for what was removed");
    }
}

#[test]
fn short_lives_of_a_member_count_together() {
    let mut world = World::new(1, 2, Keep { of_member: 5, ..Keep::ALL });
    for _ in 0..50 {
        world.append(1, "start");
        world.run(Duration::from_secs(2));
        let old = world.members.remove(1);
        world.join(1, old.store);
    }
    world.run(Duration::from_secs(60));
    for member in &world.members {
        let (events, _, missing) = kept(member);
        assert_eq!((events.len(), missing), (5, 0), "at {}", member.name);
    }
}

/// Compares at a member with another one, and waits for the result.
fn exchange(world: &mut World, at: usize, with: Option<&str>) -> Ended {
    let (mut id, with) = (None, with.map(|name| NodeName::new(name).unwrap()));
    world.act(at, |log, now, out| id = log.exchange(now, with, out));
    for _ in 0..6000 {
        if let Some(n) = world.exchanged.iter().position(|(_, ended)| ended.id == id) {
            return world.exchanged.remove(n).1;
        }
        world.run(Duration::from_millis(10));
    }
    panic!("no result within a minute");
}

#[test]
fn two_members_that_exchange_have_the_same_events_and_know_how_many_went() {
    for seed in 0..200 {
        let mut world = World::new(seed, 4, Keep::ALL);
        world.run(Duration::from_secs(1));
        // Each is alone, so nobody gets what the others write.
        for (n, run) in world.members.iter().map(|member| member.run).collect::<Vec<_>>().into_iter().enumerate() {
            world.parts.insert(run, n as u64);
        }
        let counts = [0; 4].map(|_| world.rng.below(100));
        for (at, count) in counts.into_iter().enumerate() {
            (0..count).for_each(|_| world.append(at, "a"));
        }
        world.run(Duration::from_secs(1));
        // Only the first two meet.
        world.parts.insert(world.members[1].run, 0);
        world.loss = [0, 20][(seed % 2) as usize];
        let mut ended = exchange(&mut world, 0, Some("n1"));
        while world.loss > 0 && ended.broken == Some(Broken::Silent) {
            ended = exchange(&mut world, 0, Some("n1"));
        }
        let Exchange { member, received, sent, took, .. } = ended.result().unwrap();
        if world.loss == 0 {
            assert_eq!((&*member, received, sent), ("n1", counts[1], counts[0]), "seed {seed}");
            assert!(took > Duration::ZERO && took < Duration::from_secs(2), "seed {seed}: {took:?}");
        }
        assert_eq!(world.members[0].log.known(), world.members[1].log.known());
        assert_eq!(world.events(0).len() as u64, counts[0] + counts[1]);
    }
}

#[test]
fn an_exchange_brings_what_was_written_while_an_older_fetch_was_under_way() {
    for seed in 0..100 {
        let mut world = World::new(seed, 2, Keep::ALL);
        world.run(Duration::from_secs(1));
        world.join(2, Arc::default());
        // The first fetch of the new member is answered, or about to be.
        let pause = world.rng.below(400);
        world.run(Duration::from_micros(pause));
        // This event is only at its writer.
        let others: Vec<RunId> = world.members[1..].iter().map(|member| member.run).collect();
        others.iter().for_each(|&run| _ = world.parts.insert(run, 1));
        world.append(0, "a");
        world.parts.clear();
        assert!(exchange(&mut world, 2, Some("n0")).result().is_ok());
        assert_eq!(world.events(2).len(), 1, "seed {seed}");
    }
}

#[test]
fn an_exchange_that_cannot_be_made_says_why() {
    let mut world = World::new(1, 3, Keep::ALL);
    world.run(Duration::from_secs(1));
    let unknown = exchange(&mut world, 0, Some("x"));
    assert_eq!((unknown.exchange.is_none(), unknown.result().unwrap_err().code), (true, Code::NotFound));
    // The other member is there, and cannot be reached.
    world.parts.insert(world.members[1].run, 1);
    let silent = exchange(&mut world, 0, Some("n1"));
    assert_eq!((silent.broken, silent.result().unwrap_err().code), (Some(Broken::Silent), Code::Timeout));
    world.parts.clear();
    // One that may be any member.
    assert!(exchange(&mut world, 0, None).result().is_ok());
    // It goes away meanwhile.
    world.parts.insert(world.members[2].run, 1);
    let mut id = None;
    world.act(0, |log, now, out| id = log.exchange(now, NodeName::new("n2").ok(), out));
    world.members.remove(2);
    world.tell_peers();
    world.run(Duration::from_secs(1));
    let ended = world.exchanged.iter().find(|(_, ended)| ended.id == id).unwrap();
    assert_eq!(ended.1.broken, Some(Broken::Gone));
}

#[test]
fn all_ways_to_choose_a_member_repair_everything() {
    for choice in [Choice::Random, Choice::Robin, Choice::Oldest, Choice::Reliable] {
        let mut world = World::new(7, 6, Keep::ALL);
        for member in &mut world.members {
            member.log.peers.choose_by(choice, member.name.clone());
        }
        world.loss = 30;
        for n in 0..300 {
            world.append(n % 6, "a");
            world.run(Duration::from_millis(3));
        }
        world.loss = 0;
        world.run(Duration::from_secs(60));
        world.check_equal();
    }
}

#[test]
fn an_observer_learns_where_each_event_came_from() {
    let mut world = World::new(3, 3, Keep::ALL);
    world.members[0].log.is_observed = true;
    world.run(Duration::from_secs(1));
    for n in 0..30 {
        world.append(n % 3, "a");
        world.run(Duration::from_millis(20));
    }
    // What was written while it was away comes from the one that it asks.
    let away = world.members[0].run;
    world.parts.insert(away, 1);
    (0..10).for_each(|_| world.append(1, "a"));
    world.run(Duration::from_secs(1));
    world.parts.insert(world.members[2].run, 1);
    let ended = exchange(&mut world, 0, Some("n2")).result().unwrap();
    assert_eq!((ended.received, ended.sent), (10, 0));
    let count = |from| world.observed.iter().filter(|(at, _, of)| *at == 0 && of.as_deref() == from).count();
    assert_eq!([None, Some("n1"), Some("n2")].map(count), [10, 10, 20]);
    let dots: BTreeSet<Dot> = world.observed.iter().map(|(_, dot, _)| *dot).collect();
    assert_eq!((dots, world.observed.len()), (world.written.clone(), 40), "each once");
}

/// A message as an earlier version reads it: withheld events are records of a kind that it does not know.
fn as_unknown(bytes: &[u8]) -> Vec<u8> {
    let disguised = |records: &[u8], to: &mut Vec<u8>| {
        for record in messages::records(records) {
            let mut record = record.unwrap().to_vec();
            if matches!(Record::read(&record), Ok(Record::Withheld(_))) {
                record[0] = 200;
            }
            messages::add(to, &record);
        }
    };
    match Message::read(bytes) {
        Ok(Some(Message::Events(records))) => {
            let mut message = messages::events(ID);
            disguised(records, &mut message);
            message
        }
        Ok(Some(Message::Page(page))) => {
            let mut records = Vec::new();
            disguised(page.records, &mut records);
            messages::page(ID, &Page { records: &records, is_dense: false, ..page })
        }
        _ => bytes.to_vec(),
    }
}

#[test]
fn a_member_of_an_earlier_version_goes_on_among_members_with_rules() {
    for seed in 0..50 {
        let mut world = World::new(seed, 0, Keep::ALL);
        // It has no rules, and the others do not let it read everything.
        world.join(0, Arc::default());
        world.access.limit("secret", "n1,n2", "*").unwrap();
        (1..3).for_each(|n| world.join(n, Arc::default()));
        world.old = Some("n0");
        world.loss = 5;
        world.run(Duration::from_secs(1));
        for n in 0..120 {
            world.append(n % 3, if n % 4 == 1 { "secret" } else { "open" });
            let pause = world.rng.below(20_000);
            world.run(Duration::from_micros(pause));
        }
        world.loss = 0;
        world.run(Duration::from_secs(60));
        let (events, _, missing) = kept(&world.members[0]);
        // Of the 30 secrets it has written ten.
        assert_eq!((events.len(), missing), (100, 0), "seed {seed}");
        assert!(world.members.iter().all(|member| member.log.known() == world.members[0].log.known()));
        assert!(world.members[1..].iter().all(|member| kept(member).0.len() == 120));
    }
}

/// Some of the readers of a topic are cut off from its writer. A wait or a hand-over succeeds exactly if enough of them are left.
fn only_members_that_may_read_an_event_count_as_its_copies(seed: u64, rules: Rules) -> Verdict {
    let mut world = World::under(rules, seed, 0, Keep::ALL);
    let readers = 1 + world.rng.index(3);
    let reachable = world.rng.index(readers + 1);
    let names: Vec<String> = (0..=readers).map(|n| format!("n{n}")).collect();
    world.access.limit("secret", &names.join(","), "*").unwrap();
    (0..7).for_each(|n| world.join(n, Arc::default()));
    world.run(Duration::from_secs(1));
    (reachable + 1..=readers).for_each(|n| _ = world.parts.insert(world.members[n].run, 1));
    let open = world.append_all(0, &["open"]);
    let secret = world.append_all(0, &["secret", "open"]);
    let expected = [
        (open, Copies::Majority, true),
        (secret, Copies::Majority, reachable >= readers.div_ceil(2)),
        (secret, Copies::Others(2), reachable >= readers.min(2)),
    ];
    for (dot, copies, is_expected) in expected {
        // The first wait asks.
        let mut is_confirmed = false;
        for _ in 0..2 {
            world.run(Duration::from_secs(2));
            world.act(0, |log, now, out| {
                is_confirmed = log.peers.acks.wait(now, dot.seq, copies, &mut out.outgoing).is_none();
            });
        }
        if is_confirmed != is_expected {
            return Err(format!("{copies:?} is confirmed: {is_confirmed}, with {reachable} of {readers} readers"));
        }
    }
    world.act(0, |log, now, _| log.hand_over(now, now.mono + Duration::from_secs(5)));
    world.run(Duration::from_secs(6));
    match world.members[0].log.peers.acks.verdict() {
        verdict if (verdict == Some(hand_over::Verdict::Done)) == (reachable > 0) => Ok(()),
        verdict => Err(format!("the hand-over ends with {verdict:?}, with {reachable} readers")),
    }
}

#[test]
fn placeholders_of_restricted_events_are_no_copies() {
    holds_and_catches(only_members_that_may_read_an_event_count_as_its_copies, 30, &[Mutant::CountsPlaceholders]);
}

/// The events that a member has, with their topics and whether it has their data. Fails if one comes twice, if one is missing, or if one
/// comes before another that its writer had.
fn seen(member: &Member) -> BTreeMap<Dot, (String, bool)> {
    let (mut seen, mut last) = (BTreeMap::new(), BTreeMap::<Writer, u64>::new());
    let mut read = |_, found: Found<'_>| {
        let Found::Record(bytes) = found else { panic!("nothing is damaged") };
        let record = Record::read(bytes).unwrap();
        let (Record::Event(event) | Record::Withheld(event)) = &record else { panic!("{record:?}") };
        let before = last.insert(event.dot.writer, event.dot.seq).unwrap_or(0);
        assert_eq!(before + 1, event.dot.seq, "{:?} at {}", event.dot, member.name);
        assert!(event.seen.iter().all(|dot| last.get(&dot.writer) >= Some(&dot.seq)));
        seen.insert(event.dot, (event.topic.to_owned(), matches!(record, Record::Event(_))));
        true
    };
    member.store.read(0, &mut read).unwrap();
    seen
}

#[test]
fn a_member_gets_the_data_of_the_topics_that_it_may_read_and_misses_nothing() {
    for seed in 0..150 {
        let mut world = World::new(seed, 0, Keep::ALL);
        world.access.limit("secret", "n0,n1", "*").unwrap();
        (0..4).for_each(|n| world.join(n, Arc::default()));
        world.loss = [0, 5, 30][(seed % 3) as usize];
        world.run(Duration::from_secs(1));
        let mut own = BTreeSet::new();
        for _ in 0..150 {
            let at = world.rng.index(world.members.len());
            match world.rng.below(40) {
                0 => {
                    let (run, part) = (world.members[at].run, world.rng.below(2));
                    world.parts.insert(run, part);
                }
                1 => world.parts.clear(),
                2 => {
                    let old = world.members.remove(at);
                    world.join(old.name[1..].parse().unwrap(), old.store);
                }
                drawn => {
                    let before = world.written.clone();
                    world.append(at, if drawn % 3 == 0 { "secret" } else { "open" });
                    let name = world.members[at].name.clone();
                    own.extend(world.written.difference(&before).map(|&dot| (name.clone(), dot)));
                }
            }
            let pause = world.rng.below(50_000);
            world.run(Duration::from_micros(pause));
        }
        world.parts.clear();
        world.loss = 0;
        world.run(Duration::from_secs(90));
        for member in &world.members {
            let seen = seen(member);
            assert_eq!(seen.keys().copied().collect::<BTreeSet<_>>(), world.written, "seed {seed} at {}", member.name);
            for (dot, (topic, has_data)) in seen {
                let may_read = topic == "open" || ["n0", "n1"].contains(&&*member.name);
                let is_own = own.contains(&(member.name.clone(), dot));
                assert_eq!(has_data, may_read || is_own, "seed {seed}: {dot:?} of {topic} at {}", member.name);
            }
            assert_eq!((member.log.counts().gaps, member.log.is_complete()), (0, true));
        }
        let pages = |world: &World| world.members.iter().map(|member| member.log.counts().pages).sum::<u64>();
        let before = pages(&world);
        world.run(Duration::from_secs(60));
        assert_eq!(pages(&world), before, "nobody asks again for what it may not read");
    }
}

#[test]
fn events_that_only_members_without_the_right_still_have_are_a_gap() {
    let mut world = World::new(1, 0, Keep::ALL);
    world.access.limit("secret", "n0,n2", "*").unwrap();
    (0..2).for_each(|n| world.join(n, Arc::default()));
    world.run(Duration::from_secs(1));
    for n in 0..20 {
        world.append(0, if n % 4 == 0 { "secret" } else { "open" });
    }
    world.run(Duration::from_secs(5));
    world.members.remove(0);
    world.join(2, Arc::default());
    world.run(Duration::from_secs(60));
    let (events, _, missing) = kept(&world.members[1]);
    assert_eq!((events.len(), missing), (15, 5));
    assert!(world.members[1].log.is_complete());
}

#[test]
fn nobody_takes_the_data_of_an_event_that_its_writer_may_not_write() {
    let mut world = World::new(1, 0, Keep::ALL);
    // This member does not know the rules.
    world.join(0, Arc::default());
    world.access.limit("pay", "*", "n1").unwrap();
    (1..3).for_each(|n| world.join(n, Arc::default()));
    world.run(Duration::from_secs(1));
    assert_eq!(world.members[2].log.check(&[("pay", b"")]).unwrap_err().code, Code::Refused);
    (0..2).for_each(|at| world.append(at, "pay"));
    world.append(0, "other");
    world.run(Duration::from_secs(20));
    for member in &world.members[1..] {
        let has_data: Vec<bool> =
            seen(member).into_values().filter(|(topic, _)| topic == "pay").map(|(_, has)| has).collect();
        assert_eq!((has_data.len(), has_data.iter().filter(|has| **has).count()), (2, 1), "at {}", member.name);
        assert_eq!(member.log.known(), world.members[0].log.known());
    }
}

#[test]
fn events_tell_which_of_them_came_first() {
    let mut world = World::new(1, 3, Keep::ALL);
    world.run(Duration::from_secs(1));
    for n in 0..600 {
        world.append(n % 3, "a");
        if n % 4 == 0 {
            world.run(Duration::from_millis(40));
        }
    }
    world.run(Duration::from_secs(10));
    let Member { log, store, .. } = &world.members[0];
    // What each event's writer had, by all that it wrote before.
    let mut had: BTreeMap<Dot, BTreeMap<Writer, u64>> = BTreeMap::new();
    store
        .read(0, &mut |_, found| {
            if let Found::Record(bytes) = found
                && let Record::Event(event) = Record::read(bytes).unwrap()
            {
                let before = Dot { seq: event.dot.seq - 1, ..event.dot };
                let mut all = had.get(&before).cloned().unwrap_or_default();
                event.seen.iter().for_each(|dot| _ = all.insert(dot.writer, dot.seq));
                all.insert(event.dot.writer, event.dot.seq);
                had.insert(event.dot, all);
            }
            true
        })
        .unwrap();
    let dots: Vec<Dot> = had.keys().copied().collect();
    let (mut before, mut concurrent) = (0, 0);
    for _ in 0..2000 {
        let (a, b) = (dots[world.rng.index(dots.len())], dots[world.rng.index(dots.len())]);
        let is_in = |a: Dot, b: Dot| had[&b].get(&a.writer).is_some_and(|&seq| seq >= a.seq);
        let expected = match (is_in(a, b), is_in(b, a)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Less),
            (false, true) => Some(Ordering::Greater),
            (false, false) => None,
        };
        let place = |dot| log.place_of(dot);
        assert_eq!(compare(&**store, &place, (a, b)).unwrap(), Ok(expected), "{a:?} and {b:?}");
        before += usize::from(expected == Some(Ordering::Less));
        concurrent += usize::from(expected.is_none());
    }
    assert!(before > 500 && concurrent > 5, "{before} before, {concurrent} concurrent");
    let unknown = Dot { seq: 10_000, ..dots[0] };
    assert_eq!(compare(&**store, &|dot| log.place_of(dot), (dots[0], unknown)).unwrap(), Err(unknown));
}

#[test]
fn a_request_with_the_highest_number_gets_its_pages() {
    let mut world = World::new(1, 4, Keep::ALL);
    world.run(Duration::from_secs(1));
    (0..60).for_each(|_| world.append(0, "a"));
    world.run(Duration::from_secs(60));
    world.underway.clear();
    let Member { run, name, .. } = &world.members[0];
    let (run, name, known) = (*run, name.clone(), Default::default());
    let fetch = Fetch { number: u64::MAX, known, place: 0, takes_gap: false, pages: u64::MAX };
    world.act(3, |log, now, out| log.receive(now, (run, &name), &messages::fetch(ID, &fetch), out));
    let numbers: Vec<u64> = world
        .underway
        .values()
        .filter_map(|(_, _, bytes)| match Message::read(bytes) {
            Ok(Some(Message::Page(page))) => Some(page.number),
            _ => None,
        })
        .collect();
    assert_eq!(numbers, [u64::MAX, 0, 1]);
}

/// Two members that opened a log together took each other's empty copy for the whole.
#[test]
fn members_that_open_a_log_together_are_complete_only_with_its_events() {
    for seed in 0..20 {
        let mut world = World::new(seed, 1, Keep::ALL);
        world.run(Duration::from_secs(1));
        world.append(0, "t");
        // The others ask each other, because this one does not answer.
        world.parts.insert(world.members[0].run, 1);
        (1..4).for_each(|n| world.join(n, Arc::default()));
        world.run(Duration::from_secs(10));
        assert!(world.members[1..].iter().all(|member| !member.log.is_complete()), "seed {seed}");
        world.parts.clear();
        world.run(Duration::from_secs(10));
        let has_it = |member: &Member| member.log.is_complete() && !member.store.positions().is_empty();
        assert!(world.members.iter().all(has_it), "seed {seed}");
    }
}
