//! The random histories with a journal at each member: restarts, crashes, damaged files, and files of format 1 with holes.

use std::mem::take;
use std::panic::catch_unwind;

use bruit_proto::crdt::journal::{FORMAT, Journal, Mutant, Progress};
use bruit_proto::crdt::messages::{PageWriter, Stored};
use bruit_proto::replication::version_vector::VersionVector;

use super::*;
use crate::collections::journal_file::{JournalFile, load, successor};

/// A world whose members have disks.
struct Stores {
    world: World,
    files: Vec<JournalFile>,
    /// All deltas that were seen on their way, as records of format 1.
    deltas: Vec<Vec<u8>>,
    mutant: Option<Mutant>,
}

impl Stores {
    fn new(mut world: World, mutant: Option<Mutant>) -> Stores {
        let now = world.clock(0);
        let open = |node: &mut Node| JournalFile::open(node.replica.as_mut().unwrap(), now, FORMAT, Vec::new(), mutant);
        let files = world.nodes.iter_mut().map(open).collect();
        Stores { world, files, deltas: Vec::new(), mutant }
    }

    fn draw(seed: u64, mutant: Option<Mutant>) -> Stores {
        let kind = [Kind::Map, Kind::Set, Kind::Counter, Kind::Counter][seed as usize % 4];
        let window = if seed % 4 == 3 { 2_000 * MS } else { Duration::ZERO };
        Stores::new(World::with_window(seed, (kind, window), 2 + seed as usize % 3, 80), mutant)
    }

    fn replica(&self, i: usize) -> &Replica {
        self.world.nodes[i].replica.as_ref().unwrap()
    }

    /// Something happens at one member, and its disk thread gets on.
    fn step(&mut self, i: usize, rng: &mut Rng) {
        let world = &mut self.world;
        match rng.below(20) {
            0 => world.loss = rng.below(80),
            1 | 2 => {
                let sides = 1 + rng.below(2);
                world.nodes.iter_mut().for_each(|node| node.side = rng.below(sides));
                world.tell_members();
            }
            3 => world.nodes[i].is_busy = rng.chance(1, 2),
            4..8 => world.run_for(Duration::from_millis(rng.below(1_500))),
            // Short enough to end in the middle of a catch-up.
            8..11 => world.run_for(Duration::from_millis(rng.below(8))),
            _ => {
                (0..1 + rng.below(4)).for_each(|_| world.write(i));
                if let Some((delta, _)) = world.record(i) {
                    self.deltas.push(delta_record(i, &delta));
                }
                world.flush(i);
            }
        }
        world.record(i);
        let now = world.clock(i);
        self.files[i].step(world.nodes[i].replica.as_mut().unwrap(), now, rng);
    }

    fn flush(&mut self, i: usize) {
        self.world.record(i);
        let now = self.world.clock(i);
        self.files[i].flush(self.world.nodes[i].replica.as_mut().unwrap(), now);
    }

    /// Starts a member again from these records.
    fn restart(&mut self, i: usize, format: u8, records: Vec<Vec<u8>>) {
        self.world.record(i);
        let (run, now) = (self.world.rng.next_u64() | 1, self.world.clock(i));
        let mut replica = successor(self.replica(i).settings(), run);
        self.files[i] = JournalFile::open(&mut replica, now, format, records, self.mutant);
        // The world would deliver these as messages of the new run.
        self.world.mail.retain(|_, (from, ..)| *from != i);
        let node = &mut self.world.nodes[i];
        (node.replica, node.run) = (Some(replica), RunId::new(run).unwrap());
        self.world.tell_members();
    }

    fn restart_cleanly(&mut self, i: usize) {
        self.flush(i);
        let records = take(&mut self.files[i].records);
        self.restart(i, FORMAT, records);
    }

    /// The values that no member has ever replaced or deleted.
    fn survivors(&mut self) -> Vec<(Vec<u8>, Dot)> {
        (0..self.files.len()).for_each(|i| drop(self.world.record(i)));
        let log = &self.world.log;
        let replaced: BTreeSet<&Dot> = log.values().flat_map(|written| &written.replaced).collect();
        let live = log.iter().filter(|(dot, written)| written.value.is_some() && !replaced.contains(dot));
        live.map(|(dot, written)| (written.key.clone(), *dot)).collect()
    }

    fn has(&self, i: usize, key: &[u8], dot: Dot) -> bool {
        self.replica(i).entries().get(key).is_some_and(|entry| entry.siblings().any(|sibling| sibling.dot == dot))
    }

    /// What holds even after files with holes: no vector covers a live value that is missing, and nothing counts twice.
    fn check_vectors(&mut self) {
        let survivors = self.survivors();
        for i in 0..self.files.len() {
            for (key, dot) in survivors.iter().filter(|(key, dot)| self.replica(i).known().of(key).covers(*dot)) {
                assert!(self.has(i, key, *dot), "n{i} would make others delete {dot:?}");
            }
            for entry in self.replica(i).entries().after(None) {
                let dots: BTreeSet<Dot> = entry.siblings().map(|sibling| sibling.dot).collect();
                assert_eq!(dots.len(), entry.siblings().count(), "n{i}: {entry:?}");
                // No value stands beside one that its own writer has replaced by it, directly or in steps.
                let mut later: Vec<Dot> = dots.iter().copied().filter(|_| self.world.window.is_zero()).collect();
                while let Some(dot) = later.pop() {
                    let replaced = self.world.log.get(&dot).into_iter().flat_map(|written| &written.replaced);
                    for earlier in replaced.filter(|earlier| earlier.writer == dot.writer) {
                        assert!(!dots.contains(earlier), "n{i}: {entry:?}");
                        later.push(*earlier);
                    }
                }
            }
        }
    }

    fn converge(&mut self) {
        let world = &mut self.world;
        world.loss = 0;
        world.nodes.iter_mut().for_each(|node| (node.side, node.is_busy) = (0, false));
        world.tell_members();
        (0..world.nodes.len()).for_each(|i| world.flush(i));
        world.run_for(Duration::from_secs(180));
        self.check_vectors();
        for i in 1..self.files.len() {
            assert_eq!(self.replica(i).entries().fingerprint(), self.replica(0).entries().fingerprint());
            assert_eq!(self.replica(i).known().common(), self.replica(0).known().common());
        }
    }
}

fn delta_record(member: usize, delta: &[u8]) -> Vec<u8> {
    format1_record(3, format!("n{member}").as_bytes(), delta)
}

fn format1_record(kind: u8, about: &[u8], message: &[u8]) -> Vec<u8> {
    [&[kind][..], &u64::MAX.to_le_bytes(), &(about.len() as u16).to_le_bytes(), about, message].concat()
}

/// [`JournalFile::step`] checks the invariant after each step.
fn history_with_restarts(seed: u64, mutant: Option<Mutant>) {
    let (mut stores, mut rng) = (Stores::draw(seed, mutant), Rng::new(!seed));
    for _ in 0..120 {
        let i = rng.index(stores.files.len());
        match rng.below(30) {
            0 => stores.restart_cleanly(i),
            // A crash, perhaps in the middle of a transaction or a rewrite.
            1 => stores.restart(i, FORMAT, stores.files[i].records.clone()),
            2 => stores.world.check(),
            _ => stores.step(i, &mut rng),
        }
    }
    stores.world.check();
    stores.converge();
    stores.world.check();
}

fn history_with_holes(seed: u64, mutant: Option<Mutant>) {
    let (mut stores, mut rng) = (Stores::draw(seed, mutant), Rng::new(!seed));
    for _ in 0..120 {
        let i = rng.index(stores.files.len());
        match rng.below(30) {
            0 => stores.restart_cleanly(i),
            1 => {
                stores.flush(i);
                let mut records = take(&mut stores.files[i].records);
                records.remove(rng.index(records.len()));
                stores.restart(i, FORMAT, records);
            }
            2 | 3 => {
                let records: Vec<Vec<u8>> = stores.deltas.iter().filter(|_| rng.chance(3, 4)).cloned().collect();
                stores.restart(i, 1, records.clone());
                let survivors = stores.survivors();
                for record in &records {
                    let Ok(Some(Message::Delta(delta))) = Message::read(&record[13..]) else { panic!("a delta") };
                    for write in delta.writes.iter().filter(|write| write.stored.is_some()) {
                        let dot = Dot { writer: delta.writer, seq: write.seq };
                        assert!(stores.has(i, write.key, dot) || !survivors.contains(&(write.key.to_vec(), dot)));
                    }
                }
            }
            _ => {
                stores.step(i, &mut rng);
                continue;
            }
        }
        stores.check_vectors();
    }
    stores.converge();
}

fn run(history: fn(u64, Option<Mutant>), mutants: &[Mutant]) {
    let seeds = std::env::var("BRUIT_SEEDS").map_or(60, |n| n.parse().expect("a number"));
    let first = std::env::var("BRUIT_FIRST_SEED").map_or(0, |n| n.parse().expect("a number"));
    for seed in first..first + seeds {
        assert!(catch_unwind(|| history(seed, None)).is_ok(), "BRUIT_FIRST_SEED={seed} BRUIT_SEEDS=1 repeats it");
    }
    for &mutant in mutants {
        assert!((0..60).any(|seed| catch_unwind(|| history(seed, Some(mutant))).is_err()), "{mutant:?} goes unnoticed");
    }
}

#[test]
fn reloading_the_journal_gives_the_state_of_the_replica() {
    run(history_with_restarts, &[Mutant::SkipsDeletions, Mutant::TrustsSnapshot, Mutant::LoadsUncommitted]);
}

#[test]
fn a_file_with_holes_loads_all_that_it_has_and_deletes_nothing_elsewhere() {
    run(history_with_holes, &[Mutant::CoversLostRecords]);
}

#[test]
fn a_deleted_orphan_stays_deleted_even_if_the_deletion_is_lost_and_all_restart() {
    let mut stores = Stores::new(World::new(1, Kind::Map, 3), None);
    let mut deltas = Vec::new();
    for key in [b"lost", b"kept", b"gone"] {
        stores.world.call(0, |replica, now, _| replica.put(now, key, b"value", None).unwrap());
        deltas.push(delta_record(0, &stores.world.delta(0)));
    }
    stores.restart(0, 1, deltas[1..].to_vec());
    stores.converge();
    assert!((0..3).all(|i| stores.replica(i).len() == 2));

    stores.world.call(1, |replica, now, _| replica.delete(now, b"gone").unwrap());
    stores.world.delta(1);
    (0..3).for_each(|i| stores.restart_cleanly(i));
    stores.converge();
    assert!((0..3).all(|i| stores.replica(i).list(stores.world.now, b"").map(|item| item.key.to_vec()).eq([b"kept"])));
}

#[test]
fn format_1_loads_any_number_of_pages_with_different_vectors() {
    let mut world = World::new(1, Kind::Map, 1);
    let keys: Vec<Vec<u8>> = (0..200u8).map(|n| vec![n; usize::from(n > 0)]).collect();
    for key in &keys {
        world.call(0, |replica, now, _| replica.put(now, key, b"value", None).unwrap());
    }
    world.delta(0);
    // Each page has one key, and a write comes between any two pages.
    let (mut records, mut deltas, mut before) = (Vec::new(), Vec::new(), VersionVector::default());
    for (n, key) in keys.iter().enumerate() {
        let replica = world.nodes[0].replica.as_ref().unwrap();
        let (mut page, known) = (PageWriter::default(), replica.known().common().clone());
        let first = replica.entries().get(key).unwrap().first();
        page.write(key, first.dot, &Stored { stamp: first.stamp, left: None, value: Raw::Bytes(b"value") });
        let upto = (n + 1 < keys.len()).then_some(&key[..]);
        let page = page.finish((CollectionId(5), 0), upto, &Outline::between(&before, &known), |_| "n0");
        records.push(format1_record(2, &keys[n.saturating_sub(1)], &page));
        before = known;
        world.call(0, |replica, now, _| replica.put(now, &keys[n / 2 + 1], b"again", None).unwrap());
        deltas.push(delta_record(0, &world.delta(0)));
    }
    records.append(&mut deltas);
    let saved = world.nodes[0].replica.as_ref().unwrap();
    let mut loaded = successor(saved.settings(), 2);
    load(&mut loaded, world.clock(0), 1, &records, None);
    assert_eq!((loaded.len(), loaded.entries().fingerprint()), (200, saved.entries().fingerprint()));
    assert_eq!(loaded.known(), saved.known());
}

/// The file of a collection was edited.
#[test]
fn records_in_another_order_count_as_damage() {
    let mut stores = Stores::new(World::with_pages(1, Kind::Map, 1, 80), None);
    for key in 0..30u8 {
        stores.world.call(0, |replica, now, _| replica.put(now, &[key], b"value", None).unwrap());
    }
    stores.flush(0);
    let mut records = take(&mut stores.files[0].records);
    records.swap(2, 3);
    let mut replica = successor(stores.replica(0).settings(), 2);
    let loaded = load(&mut replica, stores.world.clock(0), FORMAT, &records, None);
    assert!(loaded.is_damaged && !loaded.can_append && replica.known().common().is_empty());
    assert!((20..30).contains(&replica.len()));
}

#[test]
fn a_ttl_runs_on_while_the_node_is_down() {
    let mut stores = Stores::new(World::new(1, Kind::Map, 1), None);
    stores.world.call(0, |replica, now, _| replica.put(now, b"session", b"value", Some(10_000 * MS)).unwrap());
    stores.flush(0);
    stores.world.now = stores.world.now + 4_000 * MS;
    let records = take(&mut stores.files[0].records);
    stores.restart(0, FORMAT, records);
    let is_shown = |after: u32| stores.replica(0).get(stores.world.now + after * MS, b"session").is_some();
    assert!(is_shown(5_999) && !is_shown(6_000));
}

#[test]
fn a_transaction_commits_even_if_writers_are_faster_than_the_journal() {
    let mut world = World::with_pages(1, Kind::Set, 1, 80);
    let now = world.clock(0);
    let replica = world.nodes[0].replica.as_mut().unwrap();
    let mut journal = Journal::start(replica);
    assert_eq!(journal.write(replica, now, &mut Vec::new()), Progress::Partial, "the snapshot of nothing");
    // At first a call writes about three keys.
    let commit = (0..40u32).position(|call| {
        (0..100).for_each(|n| _ = replica.insert(now, &(call * 100 + n).to_be_bytes(), None).unwrap());
        journal.write(replica, now, &mut Vec::new()) == Progress::Committed
    });
    assert!(commit.is_some_and(|call| call > 0), "{commit:?}");
}
