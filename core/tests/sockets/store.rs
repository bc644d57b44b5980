//! Stores of event logs on a real disk: what they promise, what they do to files, and what a killed process leaves.

use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bruit_core::log::store::{Found, Store, StoreError, Stored};
use bruit_core::rng::Rng;
use bruit_core::runtime::store::check;
use bruit_core::runtime::store::memory::Memory;
use bruit_core::runtime::store::segments::Segments;

use crate::support::{Scratch, only};

fn read_all(store: &dyn Store) -> Vec<(u64, Vec<u8>)> {
    let mut all = Vec::new();
    let read = store.read(0, &mut |position, found| {
        let Found::Record(record) = found else { panic!("{position} is damaged") };
        all.push((position, record.to_vec()));
        true
    });
    read.unwrap();
    all
}

// --- the check that everybody can run ---

/// The smallest store that keeps its records on disk: a file for each. It shows what has to be written for a store of one's own,
/// and is not safe when the power fails.
struct FileForEach(PathBuf);

fn io<T>(result: std::io::Result<T>) -> Stored<T> {
    result.map_err(|e| StoreError(e.to_string()))
}

impl FileForEach {
    fn positions(&self) -> Stored<Vec<u64>> {
        let names = io(fs::read_dir(&self.0))?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut positions: Vec<u64> = names.filter_map(|name| name.parse().ok()).collect();
        positions.sort_unstable();
        Ok(positions)
    }

    fn value(&self, name: &str) -> PathBuf {
        let hex: String = name.bytes().take(100).map(|byte| format!("{byte:02x}")).collect();
        self.0.join(format!("value-{hex}"))
    }
}

impl Store for FileForEach {
    fn range(&self) -> Range<u64> {
        let end = fs::read_to_string(self.0.join("end")).map_or(0, |end| end.parse().expect("a number"));
        self.positions().ok().and_then(|all| all.first().copied()).unwrap_or(end)..end
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        for (position, record) in (at..).zip(records) {
            io(fs::write(self.0.join(position.to_string()), record))?;
        }
        // Readers look at this first, so they see all of them or none.
        io(fs::write(self.0.join("new"), (at + records.len() as u64).to_string()))?;
        io(fs::rename(self.0.join("new"), self.0.join("end")))
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        let end = self.range().end;
        for position in self.positions()?.into_iter().filter(|position| (from..end).contains(position)) {
            if !f(position, Found::Record(&io(fs::read(self.0.join(position.to_string())))?)) {
                break;
            }
        }
        Ok(())
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.remove(&self.positions()?.into_iter().filter(|&position| position < before).collect::<Vec<_>>())
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        positions.iter().for_each(|position| _ = fs::remove_file(self.0.join(position.to_string())));
        Ok(())
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        io(fs::write(self.value(name), value))
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        Ok(fs::read(self.value(name)).ok().filter(|value| !value.is_empty()))
    }
}

#[test]
fn all_stores_keep_their_promises() {
    let memory = Arc::new(Memory::default());
    assert_eq!(check(|| Ok(memory.clone())), Ok(()));
    let scratch = Scratch::new();
    assert_eq!(check(|| Ok(Arc::new(Segments::open(&scratch.0)?))), Ok(()));
    let scratch = Scratch::new();
    assert_eq!(check(|| Ok(Arc::new(Segments::open_sized(&scratch.0, 4096..=8192)?))), Ok(()));
    // This example replaces a file that readers have open, which Wine refuses.
    if cfg!(unix) {
        let scratch = Scratch::new();
        assert_eq!(check(|| Ok(Arc::new(FileForEach(scratch.0.clone())))), Ok(()));
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    ForgetsWhenClosed,
    ReadsOneTooMany,
    NeverStops,
    LosesEmptyRecords,
    MixesUpNames,
    CutsOneTooMany,
    GoesBackWhenEmpty,
    KeepsRemoved,
}

/// A store with one fault.
struct Faulty(Memory, Fault);

impl Store for Faulty {
    fn range(&self) -> Range<u64> {
        let range = self.0.range();
        if self.1 == Fault::GoesBackWhenEmpty && range.is_empty() { 0..0 } else { range }
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.0.append(at, records)?;
        let is_lost = |record: &&[u8]| self.1 == Fault::LosesEmptyRecords && record.is_empty();
        let lost: Vec<u64> = (at..).zip(records).filter(|(_, record)| is_lost(record)).map(|(at, _)| at).collect();
        self.0.remove(&lost)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        let from = if self.1 == Fault::ReadsOneTooMany { from.saturating_sub(1) } else { from };
        self.0.read(from, &mut |position, found| f(position, found) || self.1 == Fault::NeverStops)
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.0.cut(before + u64::from(self.1 == Fault::CutsOneTooMany))
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        if self.1 == Fault::KeepsRemoved { Ok(()) } else { self.0.remove(positions) }
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.0.set(&self.name(name), value)
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        self.0.get(&self.name(name))
    }
}

impl Faulty {
    fn name(&self, name: &str) -> String {
        if self.1 == Fault::MixesUpNames { name.to_lowercase() } else { name.into() }
    }
}

#[test]
fn the_check_says_which_promise_a_store_breaks() {
    for (fault, expected) in [
        (Fault::ForgetsWhenClosed, "after it was closed and opened again the range is 0..0: expected 0..5300"),
        (Fault::ReadsOneTooMany, "read(1) gives position 0: expected no more"),
        (Fault::NeverStops, "read stops when the function returns false"),
        (Fault::LosesEmptyRecords, "an append of four records, one of them empty"),
        (Fault::MixesUpNames, "get(\"place\") gives 5 bytes, or other bytes: expected 1 bytes"),
        (Fault::CutsOneTooMany, "cut(5250) has forgotten records from 5250 on: the range begins at 5251"),
        (Fault::GoesBackWhenEmpty, "the range is 0..0: expected"),
        (Fault::KeepsRemoved, "after remove the range is 0.."),
    ] {
        let store = Arc::new(Faulty(Memory::default(), fault));
        let result = check(|| match fault {
            Fault::ForgetsWhenClosed => Ok(Arc::new(Faulty(Memory::default(), fault))),
            _ => Ok(store.clone()),
        });
        let problem = result.expect_err(expected);
        assert!(problem.contains(expected), "{problem}");
    }
}

// --- files ---

#[test]
fn readers_are_right_while_records_are_added_removed_and_cut() {
    let scratch = Scratch::new();
    let store = Segments::open_sized(&scratch.0, 8192..=16384).unwrap();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let read = |seed| {
            let mut rng = Rng::new(seed);
            while !is_over.load(Relaxed) {
                let range = store.range();
                let from = range.start + rng.below(range.end - range.start + 1);
                let mut next = from;
                let read = store.read(from, &mut |position, found| {
                    assert!(position >= next, "{position} comes after {next}");
                    assert!(found == Found::Record(&record(position)), "{position} is wrong or damaged");
                    next = position + 1;
                    true
                });
                read.unwrap();
            }
        };
        let readers = [1, 2].map(|seed| scope.spawn(move || read(seed)));
        let write = || {
            let mut rng = Rng::new(3);
            for _ in 0..80 {
                let range = store.range();
                let records: Vec<Vec<u8>> = (range.end..range.end + 1 + rng.below(20)).map(record).collect();
                store.append(range.end, &records.iter().map(|record| &record[..]).collect::<Vec<_>>()).unwrap();
                store.remove(&range.clone().filter(|_| rng.chance(1, 20)).collect::<Vec<_>>()).unwrap();
                store.cut(range.start + rng.below(10)).unwrap();
            }
        };
        let written = std::panic::catch_unwind(std::panic::AssertUnwindSafe(write));
        is_over.store(true, Relaxed);
        readers.into_iter().for_each(|reader| reader.join().unwrap());
        written.unwrap();
    });
}

#[test]
fn a_directory_has_one_store_at_a_time() {
    let scratch = Scratch::new();
    let store = Segments::open(&scratch.0).unwrap();
    let e = Segments::open(&scratch.0).err().expect("it is open");
    assert!(e.0.contains("is in use by another store or process"), "{e}");
    drop(store);
    Segments::open(&scratch.0).unwrap();
}

#[test]
fn an_append_may_be_longer_than_the_segment_that_is_being_prepared() {
    let scratch = Scratch::new();
    let store = Segments::open_sized(&scratch.0, 4096..=4096).unwrap();
    let mut expected = Vec::new();
    for at in 0..60 {
        // After a short one that fills most of a segment the next is prepared on another thread.
        let record = vec![at as u8; if at % 2 == 0 { 3_000 } else { 30_000 }];
        store.append(at, &[&record]).unwrap();
        expected.push((at, record));
    }
    drop(store);
    assert!(read_all(&Segments::open(&scratch.0).unwrap()) == expected);
}

#[test]
fn foreign_files_are_left_alone() {
    let scratch = Scratch::new();
    let names = ["notes.txt", "segment-1", "segment-00000001.txt", "segment-00000002.new.bak", "values.old"];
    names.iter().for_each(|name| fs::write(scratch.0.join(name), name).unwrap());
    for at in 0..3 {
        let store = Segments::open_sized(&scratch.0, 4096..=4096).unwrap();
        store.append(at * 10, &[&[7; 3_000], &[8; 3_000]]).unwrap();
        store.cut(at * 10).unwrap();
    }
    names.iter().for_each(|name| assert_eq!(fs::read_to_string(scratch.0.join(name)).unwrap(), *name));
}

#[test]
fn a_store_of_a_later_version_is_refused_and_unchanged() {
    let scratch = Scratch::new();
    let store = Segments::open(&scratch.0).unwrap();
    store.append(0, &[b"from the future"]).unwrap();
    drop(store);
    let path = scratch.0.join("segment-00000001");
    let mut bytes = fs::read(&path).unwrap();
    bytes[8] = 2;
    let sum = crc32fast::hash(&bytes[..44]);
    bytes[44..48].copy_from_slice(&sum.to_le_bytes());
    fs::write(&path, &bytes).unwrap();
    let files = || -> Vec<(PathBuf, Vec<u8>)> {
        let paths = fs::read_dir(&scratch.0).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    };
    let before = files();
    let e = Segments::open(&scratch.0).err().expect("it is of a later version");
    assert!(e.0.contains("a later version of bruit, in format 2; this one reads 1; nothing was changed"), "{e}");
    assert!(files() == before);
}

/// What the sample in `core/tests/formats` has. `BRUIT_NEW_LOG_FORMAT=core/tests/formats/N/log` makes the files of a new format. Those
/// of earlier ones never change.
fn sample() -> Vec<(u64, Vec<u8>)> {
    let mut all: Vec<(u64, Vec<u8>)> = (0..300).map(|n| (7_000 + n, vec![n as u8; n as usize])).collect();
    all.extend((0..100).map(|n| (1 << 40 | n, format!("behind a jump {n}").into_bytes())));
    all.retain(|(position, _)| position % 10 != 3);
    all
}

fn write_sample(dir: &Path) {
    let store = Segments::open_sized(dir, 4096..=16384).unwrap();
    for (from, to) in [(7_000, 7_300), (1 << 40, 1 << 40 | 100)] {
        for at in (from..to).step_by(10) {
            // The one that ends with 3 is removed later.
            let record =
                |at: u64| sample().into_iter().find(|(position, _)| *position == at).map_or_else(Vec::new, |it| it.1);
            let records: Vec<Vec<u8>> = (at..at + 10).map(record).collect();
            store.append(at, &records.iter().map(|record| &record[..]).collect::<Vec<_>>()).unwrap();
        }
        store.remove(&(from..to).filter(|at| at % 10 == 3).collect::<Vec<_>>()).unwrap();
    }
    store.set("place", b"old").unwrap();
    store.set("place", b"new").unwrap();
    store.set("\u{e9}l\u{e9}ment", &[7; 1_000]).unwrap();
}

#[test]
fn stores_of_all_formats_open_whole() {
    if let Some(new) = std::env::var_os("BRUIT_NEW_LOG_FORMAT") {
        write_sample(Path::new(&new));
    }
    let mut count = 0;
    for format in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats")).unwrap() {
        let Ok(files) = fs::read_dir(format.unwrap().path().join("log")) else { continue };
        let scratch = Scratch::new();
        for file in files.map(|file| file.unwrap()) {
            fs::copy(file.path(), scratch.0.join(file.file_name())).unwrap();
        }
        let store = Segments::open(&scratch.0).unwrap();
        assert!(read_all(&store) == sample());
        assert_eq!(store.range(), 7_000..1 << 40 | 100);
        assert_eq!(store.get("place").unwrap().as_deref(), Some(&b"new"[..]));
        assert_eq!(store.get("\u{e9}l\u{e9}ment").unwrap(), Some(vec![7; 1_000]));
        store.append(1 << 41, &[b"more"]).unwrap();
        assert_eq!(read_all(&store).len(), sample().len() + 1);
        count += 1;
    }
    assert!(count > 0);
}

// --- kill -9 ---

const CHILD: &str = "BRUIT_APPENDS_IN";

fn record(position: u64) -> Vec<u8> {
    vec![position as u8; (position * 7 % 3_000) as usize]
}

/// Runs in a process of its own, until it is killed. Each line says what was acknowledged.
#[test]
fn a_process_that_appends() {
    let Some(dir) = std::env::var_os(CHILD) else { return };
    let store = Segments::open(dir).unwrap();
    let mut rng = Rng::new(std::process::id().into());
    loop {
        let at = store.range().end;
        let records: Vec<Vec<u8>> = (at..at + 1 + rng.below(50)).map(record).collect();
        store.append(at, &records.iter().map(|record| &record[..]).collect::<Vec<_>>()).unwrap();
        let end = store.range().end;
        println!("records {end}");
        store.set("end", &end.to_le_bytes()).unwrap();
        println!("value {end}");
    }
}

fn kill_often(times: usize) {
    let scratch = Scratch::new();
    let (mut rng, mut end, mut value) = (Rng::new(7), 0, 0);
    for _ in 0..times {
        let mut child = only(module_path!(), "a_process_that_appends")
            .env(CHILD, &scratch.0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(|line| line.unwrap());
        let mut note = |line: String| match line.split_once(' ') {
            Some(("records", number)) => end = number.parse().unwrap(),
            Some(("value", number)) => value = number.parse().unwrap(),
            _ => {}
        };
        lines.by_ref().take(4 + rng.index(20)).for_each(&mut note);
        child.kill().unwrap();
        // What it had said before it died counts, too. The last line may be half written.
        let rest: Vec<String> = lines.collect();
        rest.into_iter().rev().skip(1).rev().for_each(note);
        child.wait().unwrap();

        let store = Segments::open(&scratch.0).unwrap();
        let found = read_all(&store);
        assert!(found.len() as u64 >= end, "{end} were acknowledged, and {} are there", found.len());
        assert!((0..).zip(&found).all(|(position, found)| *found == (position, record(position))));
        let saved = store.get("end").unwrap().map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()));
        assert!(saved >= value, "{value} was acknowledged, and {saved} is there");
        // The log stays small.
        if found.len() > 20_000 {
            drop(store);
            fs::remove_dir_all(&scratch.0).unwrap();
            (end, value) = (0, 0);
        }
    }
}

#[test]
fn what_a_killed_process_had_acknowledged_is_there() {
    kill_often(30);
}

#[test]
#[ignore = "a minute or more"]
fn what_a_process_had_acknowledged_is_there_after_each_of_200_kills() {
    kill_often(200);
}
