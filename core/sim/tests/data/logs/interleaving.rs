//! A reader races with the repair and the compaction of its log.
//!
//! A simulated cluster runs each read, and each chain of jobs, as one step. Real threads do not, so here the worker takes single
//! steps between any two records that the reader gets from its store.

use std::collections::VecDeque;
use std::ops::Range;

use bruit_proto::log::pages::Job;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::log::replica::{Log, Settings};
use bruit_proto::log::store::{Found, Stored};
use bruit_proto::rng::Rng;
use bruit_proto::time::Now;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;
use parking_lot::Mutex;

use super::messages::settings;
use super::*;
use crate::data::by_hand::{ID, START, after, member};

struct Replica {
    log: Log,
    store: Arc<Segments>,
    jobs: VecDeque<Job>,
    outbox: VecDeque<Vec<u8>>,
}

impl Replica {
    fn open(id: u64, disk: &Disk, &Workload { keep, rules, segment, .. }: &Workload) -> Replica {
        let store = Arc::new(Segments::open_on(disk.directory(), segment..=segment).unwrap());
        let settings = Settings { keep, span: 40, ..settings(id) };
        let log = Log::open_under(rules, settings, &*store, (1 << 61) + (id << 20), id).unwrap();
        Replica { log, store, jobs: VecDeque::new(), outbox: VecDeque::new() }
    }

    fn call<T>(&mut self, call: impl FnOnce(&mut Log, &mut Outcome) -> T) -> T {
        let mut out = Outcome::default();
        let value = call(&mut self.log, &mut out);
        self.jobs.extend(out.jobs);
        self.outbox.extend(out.outgoing.into_iter().map(|message| message.bytes));
        value
    }

    fn store_queued(&mut self) {
        let batch = self.log.next_batch().unwrap();
        batch.write(&*self.store).unwrap();
        self.complete(START, |log, out| log.batch_stored(START, batch, out));
    }

    fn take_broadcast(&mut self, from: &mut Replica) {
        let (bytes, from) = (from.log.next_message().unwrap(), member(from.log.writer().get()));
        self.complete(START, |log, out| log.receive(START, (from.run, &from.name), &bytes, out));
        self.store_queued();
    }

    /// Returns false if there was none.
    fn run_job(&mut self, now: Now) -> bool {
        let done = self.jobs.pop_front().map(|job| job.run(ID, 20_000, &*self.store).unwrap());
        done.map(|done| self.call(|log, out| log.done(now, done, out))).is_some()
    }

    /// Runs a call and all its jobs, as on another thread than the worker's.
    fn complete<T>(&mut self, now: Now, call: impl FnOnce(&mut Log, &mut Outcome) -> T) -> T {
        let of_worker = std::mem::take(&mut self.jobs);
        let value = self.call(call);
        while self.run_job(now) {}
        self.jobs = of_worker;
        value
    }
}

/// The members `n2` and `n3`.
struct Pair {
    damaged: Replica,
    intact: Replica,
    millis: u64,
    rng: Rng,
}

impl Pair {
    fn connect(mut damaged: Replica, mut intact: Replica, seed: u64) -> Pair {
        damaged.call(|log, out| log.set_peers(START, vec![member(3)], out));
        intact.complete(START, |log, out| log.set_peers(START, vec![member(2)], out));
        Pair { damaged, intact, millis: 0, rng: Rng::new(!seed) }
    }

    fn step(&mut self) {
        let (now, Pair { damaged, intact, .. }) = (after(self.millis), &mut *self);
        if damaged.run_job(now) {
            return;
        }
        if let Some(bytes) = damaged.outbox.pop_front() {
            intact.complete(now, |log, out| log.receive(now, (member(2).run, &member(2).name), &bytes, out));
        } else if let Some(bytes) = intact.outbox.pop_front() {
            damaged.call(|log, out| log.receive(now, (member(3).run, &member(3).name), &bytes, out));
        } else {
            intact.complete(now, |log, out| log.tick(now, out));
            damaged.call(|log, out| log.tick(now, out));
            damaged.call(|log, out| log.tidy(now, out));
            self.millis += 100;
        }
    }
}

/// The reader's view of the damaged store. The worker takes a few steps after one in `pace` records.
struct Preempted<'a> {
    pair: &'a Mutex<Pair>,
    store: Arc<Segments>,
    pace: u64,
}

impl Store for Preempted<'_> {
    fn range(&self) -> Range<u64> {
        self.store.range()
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        self.store.read(from, &mut |position, found| {
            let mut pair = self.pair.lock();
            if pair.rng.chance(1, self.pace) {
                (0..1 << pair.rng.below(7)).for_each(|_| pair.step());
            }
            f(position, found)
        })
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.store.get(name)
    }

    fn append(&self, _: u64, _: &[&[u8]]) -> Stored<()> {
        panic!("a reader appends")
    }

    fn cut(&self, _: u64) -> Stored<()> {
        panic!("a reader cuts")
    }

    fn remove(&self, _: &[u64]) -> Stored<()> {
        panic!("a reader removes")
    }

    fn set(&self, _: &str, _: &[u8]) -> Stored<()> {
        panic!("a reader sets a value")
    }
}

/// The parameters of one history, and the events that it has written.
struct Workload {
    keep: Keep,
    rules: Rules,
    payload: usize,
    segment: u64,
    /// How many of ten events have a topic that is soon written again. A high share makes the store rewrite its segments.
    hot: u64,
    /// By the number of the event.
    topics: Vec<u64>,
}

impl Workload {
    fn append(&mut self, replica: &mut Replica, topic: u64) {
        let mut payload = self.topics.len().to_le_bytes().to_vec();
        payload.resize(self.payload, 7);
        self.topics.push(topic);
        replica.log.append(START.wall, &topic.to_string(), &payload);
        replica.store_queued();
    }

    fn current(&self) -> BTreeSet<usize> {
        let key = |number: usize| if self.keep.removes_single() { self.topics[number] } else { number as u64 };
        BTreeMap::from_iter((0..self.topics.len()).map(|number| (key(number), number))).into_values().collect()
    }

    /// Returns two copies, of which the second may lag behind in its compaction. Another writer may add concurrent events, which a
    /// repair can reorder.
    fn write(&mut self, events: u64, rng: &mut Rng) -> [Disk; 2] {
        let (disk, compacted_at, share) = (Disk::new(rng.next_u64()), rng.below(2 * events), rng.below(3));
        let (mut writer, mut other) = (Replica::open(1, &disk, self), Replica::open(4, &Disk::new(0), self));
        for number in 1..=events {
            if rng.below(20) < share {
                self.append(&mut other, number);
                writer.take_broadcast(&mut other);
            } else {
                self.append(&mut writer, if rng.below(10) < self.hot { 0 } else { number });
            }
            if number == compacted_at.min(events) {
                writer.complete(START, |log, out| log.tidy(START, out));
            }
        }
        let lagging = disk.synced();
        writer.complete(START, |log, out| if rng.chance(3, 4) { log.tidy(START, out) } else { log.checkpoint(out) });
        [disk, lagging]
    }
}

/// Truncates a sealed segment or a patch, or zeroes a part of it.
fn damage(disk: &Disk, rng: &mut Rng) {
    let files =
        Vec::from_iter(disk.list().into_iter().filter(|(name, _)| ("patch".."segment-00000003").contains(&&**name)));
    let (name, size) = &files[rng.index(files.len())];
    let (at, len) = (rng.below(3) * rng.below(size / 2 + 1), 1 + (*size as usize >> rng.below(8)));
    if rng.chance(1, 5) {
        let file = disk.directory().open(name).unwrap().unwrap();
        file.truncate(at).and_then(|()| file.sync()).unwrap();
    } else {
        disk.damage(name, |bytes| bytes[at as usize..].iter_mut().take(len).for_each(|byte| *byte = 0));
    }
}

/// A new reader must get each of these events, and nothing else.
fn read(pair: &Mutex<Pair>, pace: u64, mut expected: BTreeSet<usize>, may_repeat: bool) -> Verdict {
    let store = Preempted { pair, store: pair.lock().damaged.store.clone(), pace };
    let mut reader = Reader::new(&pair.lock().damaged.log, "", None, false);
    for _ in 0..20_000 {
        let extent = reader.extent(&pair.lock().damaged.log);
        if let Some(position) = extent.and_then(|extent| reader.fill(&extent, &store).unwrap()) {
            let Pair { damaged, millis, .. } = &mut *pair.lock();
            if damaged.complete(after(*millis), |log, out| log.on_damage(position, out)).is_some() {
                return Err(format!("the log gives up on position {position}"));
            }
        }
        while let Some((news, _)) = reader.pop() {
            match news {
                LogNews::Event(event) => {
                    let number = usize::from_le_bytes(*event.data.first_chunk().unwrap());
                    if !expected.remove(&number) && !may_repeat {
                        return Err(format!("event {number} is superseded or repeated"));
                    }
                }
                LogNews::Ready => return expected.first().map_or(Ok(()), |n| Err(format!("event {n} is skipped"))),
                gap => return Err(format!("the reader gets {gap:?}")),
            }
        }
        pair.lock().step();
    }
    Err("the reader is stuck".into())
}

/// Invariant: with an intact replica, a reader gets exactly the current events. That also holds after compaction has removed repaired
/// events, and after further damage.
fn a_repair_is_invisible_to_readers(seed: u64, rules: Rules) -> Verdict {
    let mut rng = Rng::new(seed);
    let keep = if rng.chance(1, 5) { Keep::ALL } else { Keep { of_topic: 1, ..Keep::ALL } };
    let (events, payload, segment) = [(120, 80, 4 << 10), (500, 8, 8 << 10), (500, 600, 128 << 10)][rng.index(3)];
    let mut work = Workload { keep, rules, payload, segment, hot: [2, 6, 9][rng.index(3)], topics: Vec::new() };
    let [disk, lagging] = work.write(events, &mut rng);
    let opened = rng.chance(1, 2).then(|| Replica::open(2, &disk, &work));
    (0..=rng.below(2)).for_each(|_| damage(&disk, &mut rng));
    let damaged = opened.unwrap_or_else(|| Replica::open(2, &disk, &work));
    let (pace, gaps) = (1 << rng.below(10), damaged.log.counts().gaps);
    let pair = Mutex::new(Pair::connect(damaged, Replica::open(3, &lagging, &work), seed));
    for round in ["first damage", "compaction", "second damage"] {
        if round == "compaction" {
            let Pair { damaged, intact, .. } = &mut *pair.lock();
            for topic in (0..events).filter(|_| rng.chance(1, 4)) {
                work.append(intact, topic);
                damaged.take_broadcast(intact);
            }
        } else if round == "second damage" {
            damage(&disk, &mut rng);
        }
        // A second repair of reordered events sends the reader back to the first of them.
        let may_repeat = round == "second damage" && !keep.removes_single();
        read(&pair, pace, work.current(), may_repeat).map_err(|fault| format!("{round}: {fault}"))?;
        (0..50).for_each(|_| pair.lock().step());
        if round == "compaction" && !opens_intact(&disk.synced(), &work) {
            return Err("the repaired copy does not open intact".into());
        }
    }
    match pair.into_inner().damaged.log.counts().gaps - gaps {
        0 => Ok(()),
        count => Err(format!("the log counts {count} gaps")),
    }
}

fn drain(mut reader: Reader, log: &Log, store: &Segments) -> Vec<(LogNews, u64)> {
    Vec::from_iter(std::iter::from_fn(|| {
        if reader.is_empty() {
            reader.extent(log)?;
            reader.fill(&log.extent(), store).unwrap();
        }
        reader.pop()
    }))
}

/// Whether a reader of this copy needs no other member.
fn opens_intact(disk: &Disk, work: &Workload) -> bool {
    let Replica { log, store, .. } = Replica::open(5, disk, work);
    let news = drain(Reader::new(&log, "", None, false), &log, &store);
    news.len() == work.current().len() && news.iter().all(|(news, _)| matches!(news, LogNews::Event(_)))
}

#[test]
#[ignore = "slow"]
fn a_reader_that_races_with_a_repair_misses_nothing() {
    holds_and_catches(a_repair_is_invisible_to_readers, 300, &[Mutant::LeavesHoles, Mutant::NeverRestores]);
}

/// A record was repaired only in memory, and another one at an unaligned offset.
#[test]
fn seeds_that_once_failed() {
    for seed in [501, 600] {
        assert_eq!(a_repair_is_invisible_to_readers(seed, Rules::default()), Ok(()), "seed {seed}");
    }
}

/// A whole repair fits between a reader's look at the log and its read of the store. Outdated places would repeat events on resuming.
#[test]
fn a_reader_notices_that_a_repair_has_reordered_events() {
    for seed in 0..8 {
        let rules = Rules::default();
        let mut work = Workload { keep: Keep::ALL, rules, payload: 80, segment: 4 << 10, hot: 0, topics: Vec::new() };
        let [disk, copy] = work.write(120, &mut Rng::new(seed));
        disk.directory().remove("segment-00000002").unwrap();
        let mut pair = Pair::connect(Replica::open(2, &disk, &work), Replica::open(3, &copy, &work), seed);
        let mut early = Reader::new(&pair.damaged.log, "", None, false);
        let extent = early.extent(&pair.damaged.log).unwrap();
        (0..500).for_each(|_| pair.step());
        let Replica { log, store, .. } = &pair.damaged;
        assert!(log.counts().mended > 0, "seed {seed}");
        early.fill(&extent, &**store).unwrap();
        assert!(drain(early, log, store) == drain(Reader::new(log, "", None, false), log, store), "seed {seed}");
    }
}
