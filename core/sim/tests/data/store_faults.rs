//! The store on disk, on a disk that loses power, reports errors, lies, runs full and flips bits: random histories.
//!
//! `BRUIT_SEED=N` runs one history. `BRUIT_HISTORIES=N` says how many there are.

use std::collections::BTreeMap;

use bruit_proto::log::store::{Found, Store, Stored};
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;

type Records = BTreeMap<u64, Vec<u8>>;

/// Small, so that a history has many segments.
pub fn open(disk: &Disk) -> Stored<Segments> {
    Segments::open_on(disk.directory(), 4 << 10..=16 << 10)
}

/// What the store has to have, and the call that was interrupted.
#[derive(Default)]
struct Model {
    records: Records,
    end: u64,
    values: BTreeMap<String, Vec<u8>>,
    interrupted: Option<Call>,
}

#[derive(Clone, Debug)]
enum Call {
    Append(u64, Vec<Vec<u8>>),
    Remove(Vec<u64>),
    Cut(u64),
    Set(String, Vec<u8>),
}

pub fn each_history(count: u64, run: impl Fn(u64)) {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let seeds = match number("BRUIT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("BRUIT_HISTORIES").unwrap_or(count),
    };
    for seed in seeds {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed)));
        assert!(result.is_ok(), "history {seed}: see above; BRUIT_SEED={seed} runs it alone");
    }
}

/// All records, `None` for damaged ones.
pub fn read_all(store: &Segments) -> BTreeMap<u64, Option<Vec<u8>>> {
    let (mut all, mut next) = (BTreeMap::new(), 0);
    let read = store.read(0, &mut |position, found| {
        assert!(position >= next, "{position} comes before {next}");
        next = position + 1;
        all.insert(position, if let Found::Record(record) = found { Some(record.to_vec()) } else { None });
        true
    });
    read.unwrap();
    all
}

fn draw(rng: &mut Rng, model: &Model) -> Call {
    let known: Vec<u64> = model.records.keys().copied().collect();
    match rng.below(20) {
        0 if !known.is_empty() => Call::Cut(known[rng.index(known.len())]),
        1 | 2 if !known.is_empty() => {
            let from = rng.index(known.len());
            let to = from + rng.index(known.len() - from).min(100);
            Call::Remove(known[from..=to].iter().copied().filter(|_| rng.chance(9, 10)).collect())
        }
        3..6 => Call::Set(format!("name {}", rng.below(4)), vec![rng.below(256) as u8; rng.index(600)]),
        _ => {
            let at = model.end + if rng.chance(1, 8) { [1, 7, 5_000, 1 << 40][rng.index(4)] } else { 0 };
            let (count, longest) = [(1, 100), (1, 2_000), (30, 100), (5, 3_000), (1, 20_000)][rng.index(5)];
            let mut record = |_| vec![[0, 7, 255][rng.index(3)]; rng.index(longest)];
            Call::Append(at, (0..count).map(&mut record).collect())
        }
    }
}

fn run(store: &Segments, call: &Call) -> Stored<()> {
    match call {
        Call::Append(at, records) => store.append(*at, &records.iter().map(|record| &record[..]).collect::<Vec<_>>()),
        Call::Remove(positions) => store.remove(positions),
        Call::Cut(before) => store.cut(*before),
        Call::Set(name, value) => store.set(name, value),
    }
}

impl Model {
    fn apply(&mut self, call: Call, store: &Segments) {
        match call {
            Call::Append(at, records) => {
                self.end = at + records.len() as u64;
                self.records.extend((at..).zip(records));
            }
            Call::Remove(positions) => positions.iter().for_each(|position| _ = self.records.remove(position)),
            Call::Cut(before) => {
                let start = store.range().start;
                assert!(
                    self.records.range(before..start.max(before)).next().is_none(),
                    "cut({before}) leaves those from {start} on"
                );
                self.records = self.records.split_off(&start);
            }
            Call::Set(name, value) => _ = self.values.insert(name, value),
        }
    }

    /// Compares the store with what has to be there. An interrupted call may have done its work in part.
    fn compare(&mut self, store: &Segments) {
        let found = read_all(store);
        let range = store.range();
        assert_eq!(range.start, found.first_key_value().map_or(range.end, |(&first, _)| first));
        let interrupted = self.interrupted.take();
        let (mut more, mut may_miss): (Records, Vec<u64>) = Default::default();
        match &interrupted {
            Some(Call::Append(at, records)) => more.extend((*at..).zip(records.clone())),
            Some(Call::Remove(positions)) => may_miss.clone_from(positions),
            Some(Call::Cut(before)) => may_miss.extend(self.records.range(..before).map(|(&position, _)| position)),
            _ => {}
        }
        for (position, record) in &found {
            let expected = self.records.get(position).or_else(|| more.get(position));
            assert_eq!(record.as_ref(), expected, "record {position} after {interrupted:?}");
        }
        for position in self.records.keys().filter(|position| !may_miss.contains(position)) {
            assert!(found.contains_key(position), "record {position} is missing after {interrupted:?}");
        }
        // Of an append a first part may be there.
        let count = more.keys().take_while(|position| found.contains_key(position)).count();
        assert!(more.keys().skip(count).all(|position| !found.contains_key(position)), "a gap in {interrupted:?}");
        if let Some((last, _)) = more.iter().take(count).next_back() {
            self.end = last + 1;
        }
        assert_eq!(range.end, self.end, "after {interrupted:?}");
        self.records = found.into_iter().map(|(position, record)| (position, record.expect("compared"))).collect();
        if let Some(Call::Set(name, value)) = interrupted {
            let now = store.get(&name).unwrap().unwrap_or_default();
            if now == value {
                self.values.insert(name, value);
            }
        }
        for (name, value) in &self.values {
            assert_eq!(store.get(name).unwrap().unwrap_or_default(), *value, "{name}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn what_was_acknowledged_is_there_after_each_loss_of_power() {
    each_history(2_000, |seed| {
        let (mut rng, disk, mut model) = (Rng::new(seed), Disk::new(seed), Model::default());
        for _ in 0..6 {
            let most = [5, 50, 200][rng.index(3)];
            disk.lose_power_after(rng.below(most));
            let Ok(store) = open(&disk) else {
                assert!(disk.has_lost_power(), "only for this reason it does not open");
                continue;
            };
            model.compare(&store);
            for _ in 0..rng.below(60) {
                let call = draw(&mut rng, &model);
                match run(&store, &call) {
                    Ok(()) => model.apply(call, &store),
                    Err(_) => {
                        assert!(disk.has_lost_power(), "only for this reason {call:?} fails");
                        model.interrupted = Some(call);
                        break;
                    }
                }
            }
            if rng.chance(1, 2) {
                disk.lose_power();
            }
        }
        disk.lose_power();
        model.compare(&open(&disk).unwrap());
    });
}

/// Damages one place in one of the files whose names begin like this, at most `longest` bytes.
fn damage(disk: &Disk, rng: &mut Rng, names: &str, longest: usize) {
    let files: Vec<(String, u64)> = disk.list().into_iter().filter(|(name, _)| name.starts_with(names)).collect();
    let (name, _) = &files[rng.index(files.len())];
    disk.damage(name, |bytes| {
        let used = bytes.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
        let from = rng.index(used);
        let to = (from + 1 + rng.index(longest)).min(bytes.len());
        match rng.below(3) {
            0 => bytes[from..to].fill(0),
            1 => bytes[from] ^= 1 << rng.below(8),
            _ => bytes[from..to].iter_mut().for_each(|byte| *byte = rng.next_u64() as u8),
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_damaged_record_is_reported_and_mended_and_costs_no_other() {
    each_history(1_000, |seed| {
        let (mut rng, disk, mut model) = (Rng::new(seed), Disk::new(seed), Model::default());
        let store = open(&disk).unwrap();
        let mut removed = Vec::new();
        while model.records.len() < 3 || rng.chance(19, 20) {
            let call = draw(&mut rng, &model);
            run(&store, &call).unwrap();
            if let Call::Remove(positions) = &call {
                removed.extend(positions.clone());
            }
            model.apply(call, &store);
        }
        drop(store);
        damage(&disk, &mut rng, "segment", 1);
        for is_first in [true, false] {
            let store = open(&disk).unwrap();
            let found = read_all(&store);
            let missing: Vec<&u64> = model.records.keys().filter(|position| !found.contains_key(position)).collect();
            assert!(missing.is_empty(), "{missing:?} are neither there nor reported");
            for (position, record) in found {
                if record.is_some() {
                    assert_eq!(record.as_ref(), model.records.get(&position), "{position}");
                    continue;
                }
                assert!(is_first, "{position} was mended before");
                if let Some(right) = model.records.get(&position) {
                    assert!(!store.mend(position, &[right, &b"?"[..]].concat()).unwrap(), "other bytes");
                    assert!(store.mend(position, right).unwrap(), "{position} can be mended");
                } else {
                    assert!(removed.contains(&position), "there was a record at {position}");
                    store.remove(&[position]).unwrap();
                }
            }
            model.compare(&store);
        }
    });
}

#[test]
#[ignore = "slow"]
fn after_an_error_of_the_disk_nothing_is_added_and_nothing_acknowledged_is_lost() {
    each_history(500, |seed| {
        let (mut rng, disk, mut model) = (Rng::new(seed), Disk::new(seed), Model::default());
        for _ in 0..5 {
            let store = open(&disk).unwrap();
            model.compare(&store);
            while model.interrupted.is_none() {
                // Again if the error has hit the backup of the values, which the store retries by itself.
                if disk.has_failed() {
                    disk.fail_after(rng.below(100));
                }
                let call = draw(&mut rng, &model);
                if matches!(call, Call::Remove(_)) {
                    // One that has failed may be undone by the next loss of power.
                    continue;
                }
                match run(&store, &call) {
                    Ok(()) => model.apply(call, &store),
                    Err(e) => {
                        assert!(e.0.contains("input/output error"), "{e}");
                        match run(&store, &call) {
                            Err(again) => {
                                let is_clear =
                                    again.0.contains("an earlier write has failed") && again.0.contains(&e.0);
                                assert!(is_clear, "{again}");
                            }
                            // The error was in a new file, and the old one is as it was.
                            Ok(()) => {
                                assert!(matches!(call, Call::Set(..) | Call::Cut(_)));
                                model.apply(call, &store);
                                continue;
                            }
                        }
                        model.interrupted = Some(call);
                    }
                }
            }
            let found = read_all(&store);
            // A cut can fail after it has removed some segments.
            let cut = if let Some(Call::Cut(before)) = model.interrupted { before } else { 0 };
            let kept = model.records.keys().filter(|&&at| at >= cut.min(store.range().start));
            assert!(found.keys().eq(kept), "what was acknowledged is read, and nothing else");
            drop(store);
            if rng.chance(1, 2) {
                disk.lose_power();
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_disk_that_lies_about_syncs_never_makes_up_a_record() {
    each_history(500, |seed| {
        let (mut rng, disk, mut model) = (Rng::new(seed), Disk::new(seed), Model::default());
        let mut appended: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
        disk.lie(4);
        for _ in 0..5 {
            let store = match open(&disk) {
                Ok(store) => store,
                Err(e) => return assert!(e.0.contains("the heads of all files are damaged"), "{e}"),
            };
            for (position, record) in read_all(&store) {
                assert!(record.is_none_or(|record| appended[&position].contains(&record)), "{position}");
            }
            model.end = store.range().end;
            for _ in 0..rng.below(30) {
                let call = draw(&mut rng, &model);
                if let Call::Append(at, records) = &call {
                    (*at..).zip(records).for_each(|(at, record)| appended.entry(at).or_default().push(record.clone()));
                    run(&store, &call).unwrap();
                    model.end = at + records.len() as u64;
                }
            }
            disk.lose_power();
        }
    });
}

#[test]
#[ignore = "slow"]
fn wide_damage_costs_the_records_that_it_hits_and_those_can_be_removed() {
    each_history(500, |seed| {
        let (mut rng, disk, mut model) = (Rng::new(seed), Disk::new(seed), Model::default());
        let store = open(&disk).unwrap();
        for _ in 0..rng.below(60) + 1 {
            let call = draw(&mut rng, &model);
            if matches!(call, Call::Append(..)) {
                run(&store, &call).unwrap();
                model.apply(call, &store);
            }
        }
        drop(store);
        if model.records.is_empty() {
            return;
        }
        const LONGEST: usize = 3_000;
        damage(&disk, &mut rng, "segment", LONGEST);
        let store = open(&disk).unwrap();
        let found = read_all(&store);
        // The smallest record takes 32 bytes.
        let lost = model.records.keys().filter(|at| found.get(at).is_none_or(Option::is_none)).count();
        assert!(lost <= LONGEST / 32 + 2, "{lost} records are lost");
        // Where the damage is wide the store has to guess which records were there. So more may show up.
        for round in 0.. {
            let found = read_all(&store);
            let damaged: Vec<u64> = found.iter().filter(|(_, record)| record.is_none()).map(|(&at, _)| at).collect();
            for at in damaged.iter().rev() {
                if !model.records.get(at).is_some_and(|right| store.mend(*at, right).unwrap()) {
                    store.remove(&[*at]).unwrap();
                }
            }
            if damaged.is_empty() {
                break;
            }
            assert!(round < LONGEST / 32, "{damaged:?} can be mended or removed");
        }
        let found = read_all(&store);
        for (at, record) in &found {
            assert!(record.as_ref() == model.records.get(at), "{at} has its own bytes");
        }
        drop(store);
        assert!(read_all(&open(&disk).unwrap()) == found, "the same after opening again");
    });
}

#[test]
#[ignore = "slow"]
fn the_records_of_a_lost_sector_are_mended_in_any_order() {
    each_history(50, |seed| {
        let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
        let store = Segments::open_on(disk.directory(), 64 << 10..=64 << 10).unwrap();
        let records: Vec<Vec<u8>> =
            (0..400u32).map(|n| [&n.to_le_bytes()[..], &vec![7; 100 + n as usize % 9]].concat()).collect();
        for (at, group) in (0..).step_by(20).zip(records.chunks(20)) {
            store.append(at, &group.iter().map(|record| &record[..]).collect::<Vec<_>>()).unwrap();
        }
        drop(store);
        // Some 30 records are in such a block. Those after it know them.
        let block = 1 + rng.index(8);
        match rng.below(2) {
            0 => disk.damage("segment-00000001", |bytes| bytes[block * 4096..(block + 1) * 4096].fill(0)),
            _ => disk.spoil("segment-00000001", block),
        }
        let store = open(&disk).unwrap();
        let damaged = |store: &Segments| -> Vec<u64> {
            read_all(store).into_iter().filter(|(_, record)| record.is_none()).map(|(position, _)| position).collect()
        };
        let mut positions = damaged(&store);
        assert!(positions.len() > 25 && read_all(&store).len() == records.len());
        let mut offered = positions.clone();
        rng.shuffle(&mut offered);
        for right in offered {
            let mended = positions.iter().position(|&position| store.mend(position, &records[right as usize]).unwrap());
            assert_eq!(positions.remove(mended.expect("it has a place")), right);
        }
        for store in [store, open(&disk).unwrap_or_else(|e| panic!("{e}"))] {
            assert!(read_all(&store).into_values().eq(records.iter().cloned().map(Some)));
        }
    });
}

#[test]
#[ignore = "slow"]
fn one_damaged_byte_costs_no_value_and_wide_damage_is_an_error_and_no_older_value() {
    each_history(500, |seed| {
        let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
        let mut values: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        let set = |store: &Segments, name: String, value: Vec<u8>, values: &mut BTreeMap<String, Vec<u8>>| {
            store.set(&name, &value).unwrap();
            values.insert(name, value);
        };
        for at in 0..4 {
            let store = open(&disk).unwrap();
            // The head of a segment has everything that may be lost with the head of the file.
            store.append(at, &[b"an event"]).unwrap();
            for (name, value) in &values {
                assert_eq!(store.get(name).unwrap().unwrap_or_default(), *value, "{name}");
            }
            for _ in 0..rng.below(60) {
                let (name, value) = (format!("name {}", rng.below(4)), vec![rng.below(256) as u8; rng.index(900)]);
                set(&store, name, value, &mut values);
            }
            // What stands last is not hit by the wide damage: it would look like the work of a crash.
            set(&store, "last".into(), vec![1; 3_000], &mut values);
            drop(store);
            damage(&disk, &mut rng, "values", 1);
        }
        drop(open(&disk).unwrap());
        disk.damage("values", |bytes| {
            let used = bytes.iter().rposition(|&byte| byte != 0).expect("there are values") + 1;
            let from = rng.index(used - 6_100);
            bytes[from..from + 3_000].fill(7);
        });
        for _ in 0..2 {
            let store = open(&disk).unwrap();
            for (name, value) in &values {
                match store.get(name) {
                    Ok(found) => assert_eq!(found.unwrap_or_default(), *value, "{name}"),
                    Err(e) => {
                        assert!(e.0.contains("may be the newest value"), "{e}");
                        store.set(name, value).unwrap();
                    }
                }
            }
        }
    });
}

#[test]
fn a_full_disk_is_an_error_and_appends_go_on_when_there_is_room() {
    let disk = Disk::new(1);
    let store = open(&disk).unwrap();
    disk.set_room(100 << 10);
    let mut count = 0;
    let e = loop {
        match store.append(count, &[&[7; 1_000]]) {
            Ok(()) => count += 1,
            Err(e) => break e,
        }
    };
    assert!(e.0.contains("no space left on device"), "{e}");
    assert_eq!((store.range(), read_all(&store).len() as u64), (0..count, count));
    store.set("place", b"there is room for this").unwrap();
    disk.set_room(u64::MAX);
    store.append(count, &[b"more"]).unwrap();
    drop(store);
    assert_eq!(open(&disk).unwrap().range(), 0..count + 1);
}

#[test]
fn readers_do_not_wait_while_the_disk_writes() {
    let disk = Disk::new(1);
    let store = open(&disk).unwrap();
    store.append(0, &[b"one", b"two"]).unwrap();
    store.set("place", b"here").unwrap();
    disk.stall(true);
    std::thread::scope(|scope| {
        let append = scope.spawn(|| store.append(2, &[b"three"]));
        let set = scope.spawn(|| store.set("place", b"there"));
        while disk.waiting() < 2 {
            std::thread::yield_now();
        }
        assert_eq!((read_all(&store).len(), store.range()), (2, 0..2));
        assert_eq!(store.get("place").unwrap().as_deref(), Some(&b"here"[..]));
        disk.stall(false);
        append.join().unwrap().unwrap();
        set.join().unwrap().unwrap();
    });
    assert_eq!((read_all(&store).len(), store.range()), (3, 0..3));
}
