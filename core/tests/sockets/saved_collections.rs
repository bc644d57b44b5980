//! Collections on disk: what survives a restart of all members, a crash and a damaged file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::support::{LIMIT, Scratch, Witness, calm, config, eventually, set};
use bruit_core::error::Code;
use bruit_core::replication::peers::Copies;
use bruit_core::runtime::{Collection, CollectionKind, LogNews, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);

impl Scratch {
    /// The only file of a collection in the directory of a node.
    fn file(&self, node: &str) -> PathBuf {
        self.saved(node).expect("a collection was saved")
    }

    fn copy_from(&self, sample: &Path, node: &str) {
        fs::create_dir_all(self.0.join(node)).unwrap();
        for file in fs::read_dir(sample).unwrap().map(|entry| entry.unwrap().path()) {
            fs::copy(&file, self.0.join(node).join(file.file_name().unwrap())).unwrap();
        }
    }

    fn saved(&self, node: &str) -> Option<PathBuf> {
        let files = fs::read_dir(self.0.join(node)).unwrap().map(|entry| entry.unwrap().path());
        files.into_iter().find(|path| path.extension().is_some_and(|e| e == "bruit"))
    }
}

fn start(name: &str, dir: &Path, seeds: &[&str]) -> Witness {
    let mut config = config(name, seeds);
    calm(&mut config);
    set(&mut config, "data_dir", dir.join(name).to_str().unwrap());
    Witness::start(&config)
}

fn stop(node: Witness) {
    node.node.stop(LONG).unwrap();
}

fn text(collection: &Collection, key: &str) -> Option<String> {
    let entry = collection.get(key.as_bytes()).unwrap()?;
    Some(String::from_utf8(entry.value?.to_vec()).unwrap())
}

#[test]
fn a_wait_for_all_writes_includes_those_of_an_earlier_run() {
    let scratch = Scratch::new();
    let open =
        |node: &Witness| (node.node.collection(CollectionKind::Map, "map").unwrap(), node.node.log("log").unwrap());
    let a = start("a", &scratch.0, &[]);
    let (map, log) = open(&a);
    map.put(b"key", b"value", None).unwrap();
    log.append("", b"event").unwrap();
    stop(a);

    let (a, one) = (start("a", &scratch.0, &[]), Copies::Others(1));
    let (map, log) = open(&a);
    assert_eq!(
        [map.wait(0, one, Wait::Now), log.wait(0, one, Wait::Now)].map(|waited| waited.unwrap_err().code),
        [Code::Timeout; 2]
    );
    let b = start("b", &scratch.0, &[&a.address()]);
    let (their_map, their_log) = open(&b);
    map.wait(0, one, LONG).unwrap();
    assert_eq!(text(&their_map, "key").as_deref(), Some("value"));
    log.wait(0, one, LONG).unwrap();
    assert!(matches!(their_log.read("", None).unwrap().try_next().unwrap(), Some(LogNews::Event(_))));
    stop(a);
    stop(b);
}

#[test]
fn a_map_a_set_and_a_counter_survive_a_restart_of_all_members() {
    let scratch = Scratch::new();
    for round in 0..3i64 {
        let a = start("a", &scratch.0, &[]);
        let b = start("b", &scratch.0, &[&a.address()]);
        b.until("both are there", |b| b.alive() == 2);
        let open = |node: &Witness, kind, name: &str| node.node.collection(kind, name).unwrap();
        let maps = [&a, &b].map(|node| open(node, CollectionKind::Map, "map"));
        let hits = [&a, &b].map(|node| open(node, CollectionKind::Counter, "hits"));
        let bans = [&a, &b].map(|node| open(node, CollectionKind::Set, "bans"));
        let number = |hits: &Collection| hits.get(b"all").unwrap().map_or(0, |entry| entry.number);
        assert_eq!(number(&hits[0]), round * 30, "the own copy is there at once");
        if round > 0 {
            assert_eq!(text(&maps[0], "round"), Some((round - 1).to_string()));
            assert!(bans[0].get(b"10.0.0.7").unwrap().is_some());
            assert!(maps[0].get(b"deleted").unwrap().is_none());
        }
        maps[1].put(b"deleted", b"soon", None).unwrap();
        maps[0].put(b"round", round.to_string().as_bytes(), None).unwrap();
        bans[1].insert(b"10.0.0.7", None).unwrap();
        bans[1].insert(b"10.0.0.8", Some(Duration::from_millis(1))).unwrap();
        for hits in &hits {
            (0..15).for_each(|_| _ = hits.add(b"all", 1).unwrap());
        }
        let all = (round + 1) * 30;
        let is_there = || hits.iter().all(|hits| number(hits) == all) && text(&maps[0], "deleted").is_some();
        eventually("all is everywhere", is_there, || format!("{:?} of {all}", hits.each_ref().map(number)));
        maps[0].delete(b"deleted").unwrap();
        eventually("it is deleted", || text(&maps[1], "deleted").is_none(), String::new);
        drop((maps, hits, bans));
        stop(a);
        stop(b);
    }
}

#[test]
fn after_a_crash_the_file_has_what_was_written_a_moment_before() {
    let scratch = Scratch::new();
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    for n in 0..3_000 {
        map.put(format!("key {n}").as_bytes(), &[7; 100], None).unwrap();
    }
    let copy = scratch.0.join("copy");
    let has_all = || {
        // As a crash would leave it: while the node runs, in the middle of whatever it does.
        fs::create_dir_all(copy.join("a")).unwrap();
        let Some(file) = scratch.saved("a") else { return false };
        fs::copy(&file, copy.join("a").join(file.file_name().unwrap())).unwrap();
        let other = start("a", &copy, &[]);
        let found = other.node.collection(CollectionKind::Map, "map").unwrap().len();
        stop(other);
        found == 3_000
    };
    eventually("the copy has all", has_all, String::new);
    drop(map);
    stop(node);
}

#[test]
fn a_file_stays_small_however_often_its_keys_change() {
    let scratch = Scratch::new();
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    for n in 0..40_000u32 {
        map.put(format!("key {}", n % 10).as_bytes(), &[n as u8; 1_000], None).unwrap();
        if n % 1_000 == 0 {
            // Otherwise most writes would never leave, and nothing would be saved of them.
            std::thread::yield_now();
        }
    }
    drop(map);
    stop(node);
    let len = fs::metadata(scratch.file("a")).unwrap().len();
    assert!(len < 9 << 20, "{len} bytes for ten keys");
    let node = start("a", &scratch.0, &[]);
    assert_eq!(node.node.collection(CollectionKind::Map, "map").unwrap().len(), 10);
    stop(node);
}

#[test]
fn a_damaged_file_is_reported_and_what_is_intact_is_read() {
    let scratch = Scratch::new();
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    for n in 0..2_000 {
        map.put(format!("key {n:04}").as_bytes(), &[7; 100], None).unwrap();
    }
    drop(map);
    stop(node);
    // The next file is whole: some pages of 48 KiB.
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    assert_eq!(map.len(), 2_000);
    drop(map);
    stop(node);
    let path = scratch.file("a");
    let mut bytes = fs::read(&path).unwrap();
    // The inside of the second page, not the length before a page.
    let place = bytes.len() / 3;
    bytes[place] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    assert!((1_000..2_000).contains(&map.len()), "{}", map.len());
    node.until("it is reported", |node| {
        let warnings = node.events().into_iter().filter(|event| event.kind == EventKind::Warning);
        warnings.filter_map(|event| event.text).any(|text| text.contains("damaged"))
    });
    assert!(path.with_extension("damaged").exists());
    stop(node);
}

#[test]
fn files_and_directories_of_others_are_refused_and_stay_as_they_are() {
    let scratch = Scratch::new();
    let node = start("a", &scratch.0, &[]);
    drop(node.node.collection(CollectionKind::Map, "map").unwrap());

    // Another node in the same directory.
    let mut second = config("second", &[]);
    set(&mut second, "data_dir", scratch.0.join("a").to_str().unwrap());
    let second = Witness::start(&second);
    assert_eq!(second.node.collection(CollectionKind::Map, "map").err().unwrap().code, Code::Busy);
    stop(second);
    stop(node);

    let path = scratch.file("a");
    let good = fs::read(&path).unwrap();
    fs::write(&path, b"a letter to somebody else, which is no collection").unwrap();
    let node = start("a", &scratch.0, &[]);
    let refused = node.node.collection(CollectionKind::Map, "map").err().unwrap();
    assert_eq!(refused.code, Code::Corrupt, "{refused}");
    assert_eq!(fs::read(&path).unwrap(), b"a letter to somebody else, which is no collection");
    fs::write(&path, good).unwrap();
    assert!(node.node.collection(CollectionKind::Map, "map").is_ok());
    stop(node);

    let mut nowhere = config("nowhere", &[]);
    set(&mut nowhere, "data_dir", path.join("below a file").to_str().unwrap());
    let nowhere = Witness::start(&nowhere);
    assert_eq!(nowhere.node.collection(CollectionKind::Map, "map").err().unwrap().code, Code::Io);
}

/// The file of the map "map" cannot be created while a directory has its temporary name.
fn obstacle(scratch: &Scratch) -> PathBuf {
    let path = scratch.0.join("a/map-map-93adaabb.new");
    fs::create_dir_all(&path).unwrap();
    path
}

#[test]
fn close_and_stop_report_changes_that_they_cannot_flush() {
    let scratch = Scratch::new();
    obstacle(&scratch);
    let node = start("a", &scratch.0, &[]);
    let open = || node.node.collection(CollectionKind::Map, "map").unwrap();
    let map = open();
    map.put(b"key", b"value", None).unwrap();
    node.until("the disk error shows", |node| {
        node.stat("collections_unsaved") == 1 && node.stat("collection_disk_errors") > 0
    });
    node.until("it is a warning", |node| node.events().iter().any(|event| event.kind == EventKind::Warning));
    let error = map.close().unwrap_err();
    assert!(error.code == Code::Io && error.errno != 0 && error.text.contains("map-map-93adaabb.bruit"), "{error}");

    // A dropped handle cannot return an error, so the stop does.
    open().put(b"key", b"value", None).unwrap();
    assert_eq!(node.node.stop(LONG).unwrap_err().code, Code::Io);
    assert_eq!(node.node.stop(LONG), Ok(()));
    let successor = start("a", &scratch.0, &[]);
    successor.node.collection(CollectionKind::Set, "the directory is unlocked").unwrap();
    stop(successor);
}

#[test]
fn a_stop_writes_everything_if_the_disk_works_again() {
    let scratch = Scratch::new();
    let obstacle = obstacle(&scratch);
    let node = start("a", &scratch.0, &[]);
    let map = node.node.collection(CollectionKind::Map, "map").unwrap();
    map.put(b"during", b"1", None).unwrap();
    node.until("a write has failed", |node| node.stat("collection_disk_errors") > 0);
    fs::remove_dir(obstacle).unwrap();
    map.put(b"after", b"2", None).unwrap();
    stop(node);
    let node = start("a", &scratch.0, &[]);
    assert_eq!(node.node.collection(CollectionKind::Map, "map").unwrap().len(), 2);
    stop(node);
}

#[test]
fn every_write_that_succeeds_during_a_close_is_there_after_reopening() {
    let scratch = Scratch::new();
    let node = start("a", &scratch.0, &[]);
    let mut added = 0;
    for _ in 0..20 {
        let hits = node.node.collection(CollectionKind::Counter, "hits").unwrap();
        let sum = || hits.get(b"all").unwrap().map_or(0, |entry| entry.number);
        assert_eq!(sum(), added);
        added += std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..1_000_000).take_while(|_| hits.add(b"all", 1).is_ok()).count());
            eventually("the writer writes", || sum() > added, String::new);
            hits.close().unwrap();
            writer.join().unwrap() as i64
        });
    }
    stop(node);
}

/// Release 0.1.1 wrote these files. "second" had caught up with "first", which its files do not record, and then both wrote more.
#[test]
fn writes_after_an_unsaved_catch_up_are_loaded_migrated_and_replicated() {
    let scratch = Scratch::new();
    scratch.copy_from(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/1/holes"), "a");
    let content = |node: &Witness| {
        let open = |kind, name: &str| node.node.collection(kind, name).unwrap();
        let (map, set) = (open(CollectionKind::Map, "map"), open(CollectionKind::Set, "set"));
        let (hits, notes) = (open(CollectionKind::Counter, "hits"), node.node.text("notes").unwrap());
        move || {
            let entries = [&map, &set, &hits].into_iter().flat_map(|all| all.list(b"").unwrap()).map(|entry| {
                let value =
                    entry.value.map_or(entry.number.to_string(), |value| String::from_utf8_lossy(&value).into());
                format!("{}={value}", String::from_utf8_lossy(&entry.key))
            });
            entries.chain([notes.read(..).unwrap()]).collect::<Vec<_>>().join(", ")
        }
    };
    let expected = "after the hole=first, overwritten=second, own=second, after the hole=0, =142, hello world!";
    let a = start("a", &scratch.0, &[]);
    let b = start("b", &scratch.0, &[&a.address()]);
    let (of_a, of_b) = (content(&a), content(&b));
    assert_eq!(of_a(), expected);
    eventually("another member gets them", || of_b() == expected, &of_b);
    stop(a);
    stop(b);
    for name in ["a", "b"] {
        assert_eq!(fs::read(scratch.file(name)).unwrap()[12..14], [1, 2], "the header of format 2");
        let node = start(name, &scratch.0, &[]);
        assert_eq!(content(&node)(), expected);
        stop(node);
    }
}

/// Fills the collections that `core/tests/formats` keeps, one directory for each format. `BRUIT_NEW_FORMAT=core/tests/formats/N` makes
/// the files of a new one. Those of earlier ones never change.
fn fill(node: &Witness) {
    let open = |kind, name: &str| node.node.collection(kind, name).unwrap();
    let (map, set, hits) =
        (open(CollectionKind::Map, "map"), open(CollectionKind::Set, "a set"), open(CollectionKind::Counter, "hits"));
    for n in 0..1_000u32 {
        map.put(format!("key {n}").as_bytes(), &vec![b'v'; n as usize % 200], None).unwrap();
        hits.add(format!("{}", n % 3).as_bytes(), i64::from(n)).unwrap();
    }
    map.delete(b"key 7").unwrap();
    map.put(b"key 8", b"again", Some(Duration::from_secs(100 * 365 * 86_400))).unwrap();
    set.insert("\u{e9}l\u{e9}ment".as_bytes(), None).unwrap();
    let notes = node.node.text("notes").unwrap();
    (0..300).for_each(|n| _ = notes.insert(n / 2, "\u{e9}").unwrap());
    notes.delete(10..290).unwrap();
    notes.insert(10, "in the middle").unwrap();
}

#[test]
fn files_of_all_formats_open_whole() {
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats");
    if let Some(new) = std::env::var_os("BRUIT_NEW_FORMAT") {
        let node = start("new", Path::new(&new), &[]);
        fill(&node);
        stop(node);
    }
    let mut count = 0;
    for format in fs::read_dir(&formats).unwrap().map(|entry| entry.unwrap().path()) {
        let scratch = Scratch::new();
        scratch.copy_from(&format.join("new"), "new");
        let node = start("new", &scratch.0, &[]);
        let open = |kind, name: &str| node.node.collection(kind, name).unwrap();
        let (map, set, hits) = (
            open(CollectionKind::Map, "map"),
            open(CollectionKind::Set, "a set"),
            open(CollectionKind::Counter, "hits"),
        );
        assert_eq!((map.len(), set.len(), hits.len()), (999, 1, 3), "{}", format.display());
        assert_eq!(text(&map, "key 8").as_deref(), Some("again"));
        assert_eq!(text(&map, "key 199").map(|value| value.len()), Some(199));
        assert!(set.get("\u{e9}l\u{e9}ment".as_bytes()).unwrap().is_some());
        let numbers: Vec<i64> = hits.list(b"").unwrap().iter().map(|entry| entry.number).collect();
        assert_eq!(numbers, [166_833, 166_167, 166_500]);
        let notes = node.node.text("notes").unwrap();
        let ends = "\u{e9}".repeat(10);
        assert_eq!(notes.read(..).unwrap(), format!("{ends}in the middle{ends}"));
        drop((map, set, hits, notes));
        stop(node);
        count += 1;
    }
    assert!(count > 0);
}
