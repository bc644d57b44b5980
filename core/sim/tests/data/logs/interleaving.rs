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
use crate::by_hand::{ID, START, after, member};

const EVENTS: u8 = 150;

struct Replica {
    log: Log,
    store: Arc<Segments>,
    jobs: VecDeque<Job>,
    outbox: VecDeque<Vec<u8>>,
}

impl Replica {
    fn open(id: u64, disk: &Disk, keep: Keep, rules: Rules) -> Replica {
        let store = Arc::new(Segments::open_on(disk.directory(), 4 << 10..=4 << 10).unwrap());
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

    /// Returns false if there was none.
    fn run_job(&mut self, now: Now) -> bool {
        let done = self.jobs.pop_front().map(|job| job.run(ID, 2_000, &*self.store).unwrap());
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

/// Writes a log in which every fifth event has the same topic. A second writer may add concurrent events, which a repair can reorder.
/// Returns two copies. The second one lags behind in its compaction.
fn write_log(rng: &mut Rng, keep: Keep, rules: Rules) -> [Disk; 2] {
    let (disk, compacted_at, share) = (Disk::new(rng.next_u64()), rng.below(EVENTS.into()) as u8, rng.below(3));
    let (mut writer, mut other) = (Replica::open(1, &disk, keep, rules), Replica::open(4, &Disk::new(0), keep, rules));
    for number in 1..=EVENTS {
        if number % 5 != 0 && rng.below(20) < share {
            other.log.append(START.wall, &number.to_string(), &[number; 80]);
            other.store_queued();
            let bytes = other.log.next_message().unwrap();
            writer.complete(START, |log, out| log.receive(START, (member(4).run, &member(4).name), &bytes, out));
        } else {
            let topic = if number % 5 == 0 { "often".into() } else { number.to_string() };
            writer.log.append(START.wall, &topic, &[number; 80]);
        }
        writer.store_queued();
        if number == compacted_at {
            writer.complete(START, |log, out| log.tidy(START, out));
        }
    }
    let lagging = disk.synced();
    writer.complete(START, |log, out| if rng.chance(3, 4) { log.tidy(START, out) } else { log.checkpoint(out) });
    [disk, lagging]
}

fn damaged_pair(seed: u64, keep: Keep, is_open: bool, rules: Rules) -> Pair {
    let mut rng = Rng::new(seed);
    let [disk, lagging] = write_log(&mut rng, keep, rules);
    let opened = is_open.then(|| Replica::open(2, &disk, keep, rules));
    for _ in 0..=rng.below(2) {
        let (segment, at, size) = (1 + rng.below(4), rng.index(3) * rng.index(1_500), 2 << rng.below(12));
        disk.damage(&format!("segment-{segment:08}"), |bytes| bytes[at..].iter_mut().take(size).for_each(|b| *b = 0));
    }
    let mut damaged = opened.unwrap_or_else(|| Replica::open(2, &disk, keep, rules));
    let mut intact = Replica::open(3, &lagging, keep, rules);
    damaged.call(|log, out| log.set_peers(START, vec![member(3)], out));
    intact.complete(START, |log, out| log.set_peers(START, vec![member(2)], out));
    Pair { damaged, intact, millis: 0, rng }
}

/// The sorted numbers of the events that a new reader gets until it has caught up, and `None` for each gap.
fn read(store: &Preempted<'_>) -> Result<Vec<Option<u8>>, String> {
    let (pair, mut numbers) = (store.pair, Vec::new());
    let mut reader = Reader::new(&pair.lock().damaged.log, "", None, false);
    for _ in 0..5_000 {
        let extent = reader.extent(&pair.lock().damaged.log);
        if let Some(position) = extent.and_then(|extent| reader.fill(&extent, store).unwrap()) {
            let Pair { damaged, millis, .. } = &mut *pair.lock();
            if damaged.complete(after(*millis), |log, out| log.on_damage(position, out)).is_some() {
                return Err(format!("the log gives up on position {position}"));
            }
        }
        while let Some((news, _)) = reader.pop() {
            if news == LogNews::Ready {
                numbers.sort();
                return Ok(numbers);
            }
            numbers.push(if let LogNews::Event(event) = news { Some(event.data[0]) } else { None });
        }
        pair.lock().step();
    }
    Err(format!("the reader is stuck after {} items", numbers.len()))
}

/// Invariant: with an intact replica, a reader gets every current event, and the repair gives up on none. Only a reader that has
/// begun before the log knows of the damage may get anything else, because it can be sent back.
fn a_repair_costs_readers_no_event(seed: u64, rules: Rules) -> Verdict {
    let (is_compacted, is_open) = (!seed.is_multiple_of(5), seed.is_multiple_of(2));
    let keep = if is_compacted { Keep { of_topic: 1, ..Keep::ALL } } else { Keep::ALL };
    let mut pair = damaged_pair(seed, keep, is_open, rules);
    let (store, pace, gaps) = (pair.damaged.store.clone(), 1 << pair.rng.below(9), pair.damaged.log.counts().gaps);
    let pair = Mutex::new(pair);
    let store = Preempted { pair: &pair, store, pace };
    let current = Vec::from_iter((1..=EVENTS).filter(|&n| !is_compacted || n % 5 != 0 || n == EVENTS).map(Some));
    for is_exact in [!(is_open && is_compacted), true] {
        let numbers = read(&store)?;
        if let Some(number) = current.iter().flatten().find(|&&number| !numbers.contains(&Some(number))) {
            let how = if numbers.contains(&None) { "with" } else { "without" };
            return Err(format!("the reader misses event {number}, {how} a gap"));
        }
        if is_exact && numbers != current {
            return Err(format!("the reader gets {numbers:?}"));
        }
        (0..50).for_each(|_| pair.lock().step());
    }
    match pair.into_inner().damaged.log.counts().gaps - gaps {
        0 => Ok(()),
        count => Err(format!("the log counts {count} gaps")),
    }
}

#[test]
fn a_reader_that_races_with_a_repair_misses_nothing() {
    let mutants = [Mutant::LeavesHoles, Mutant::NeverRestores, Mutant::TrustsShuffledPlaces];
    holds_and_catches(a_repair_costs_readers_no_event, 1_000, &mutants);
}
