//! Collections on disk: what survives a restart of all members, a crash and a damaged file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use crate::support::{LIMIT, Witness, calm, config, eventually, set};
use bruit_core::error::Code;
use bruit_core::runtime::{Collection, CollectionKind, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);

/// A directory that goes with its test.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Scratch {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("bruit-saved-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed));
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }

    /// The only file of a collection in the directory of a node.
    fn file(&self, node: &str) -> PathBuf {
        self.saved(node).expect("a collection was saved")
    }

    fn saved(&self, node: &str) -> Option<PathBuf> {
        let files = fs::read_dir(self.0.join(node)).unwrap().map(|entry| entry.unwrap().path());
        files.into_iter().find(|path| path.extension().is_some_and(|e| e == "bruit"))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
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
        fs::create_dir_all(scratch.0.join("new")).unwrap();
        for file in fs::read_dir(format.join("new")).unwrap().map(|entry| entry.unwrap().path()) {
            fs::copy(&file, scratch.0.join("new").join(file.file_name().unwrap())).unwrap();
        }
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
