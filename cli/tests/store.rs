//! `bruit store`, on the directories of real nodes and on the frozen files of earlier releases.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use crate::support::{Folder, PATIENCE, VOTER, bruit, ended, eventually};
use bruit_core::replication::store_names::log_directory;
use bruit_core::runtime::{CollectionKind, Copies, EventLog, LogNews, Node};
use serde_json::{Value, json};

const FORMATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../core/tests/formats");
const LOG: &str = "log-orders-e52ffdee";
const MAP: &str = "map-map-93adaabb.bruit";
/// Gives small segments.
const RETENTION: (&str, &str) = ("keep_bytes", "1MiB");
const BATCH: u64 = 10;

#[test]
fn inspect_and_verify_describe_a_directory_without_changing_it() {
    let folder = filled();
    // An opening would remove the one, and repair the other.
    folder.file(&format!("data/{LOG}/values.new"), "unfinished");
    edit(&folder.0.join("data").join(MAP), |bytes| bytes.extend(b"\xb5ru"));
    let before = contents(&folder.0);
    let report = run(&folder, "inspect data", 0);
    let (log, map) = (&report["entries"][0], &report["entries"][1]);
    assert_eq!(json!([log["kind"], log["name"], log["events"], log["writers"]]), json!(["log", "orders", 600, ["a"]]));
    assert!(log["oldest"].as_u64().unwrap() <= log["newest"].as_u64().unwrap());
    assert_eq!(json!([map["kind"], map["name"], map["format"]]), json!(["map", "map", 2]));
    assert_eq!(run(&folder, "verify data", 0)["intact"], true);
    assert!(contents(&folder.0) == before);
}

#[test]
fn a_source_that_is_no_data_dir_is_an_error_and_creates_nothing() {
    let folder = Folder::new();
    folder.file("file", "");
    for (source, cause) in [("missing", "cannot list missing"), ("file", "cannot list file"), (".", "not a data_dir")] {
        for line in ["inspect ?", "verify ?", "backup ? new", "restore ? new"] {
            refuses(&folder, &line.replace('?', source), 2, cause);
        }
    }
}

#[test]
fn verify_names_each_damaged_or_missing_file_and_restore_refuses_it() {
    let folder = filled();
    fs::copy(format!("{FORMATS}/1/voter/raft"), folder.0.join("data/raft")).unwrap();
    run(&folder, "backup data copy", 0);
    let copy = folder.0.join("copy");
    let mut files = contents(&copy);
    files.retain(|path, _| path.is_file() && !path.ends_with("lock") && !path.ends_with("replicas"));
    assert!(files.len() >= 6, "at least three segments");
    for (path, (_, intact)) in &files {
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_found = |what: &str| {
            println!("{name}: {what}");
            let problems = &run(&folder, "verify copy", 1)["problems"];
            assert!(problems[0]["file"].as_str().unwrap().contains(name) && problems[1].is_null(), "{problems}");
            refuses(&folder, "restore copy new --with-raft", 1, name);
            fs::write(path, intact).unwrap();
        };
        for at in if name == MAP { [14, 40] } else { [30, 90] } {
            edit(path, |bytes| bytes[at] ^= 1);
            is_found("flipped");
        }
        edit(path, |bytes| bytes.truncate(if name == MAP { 20 } else { 60 }));
        is_found("truncated");
        if path.parent().unwrap().ends_with(LOG) {
            fs::remove_file(path).unwrap();
            is_found("removed");
        }
    }
    edit(&copy.join(MAP), |bytes| bytes[40] ^= 1);
    run(&folder, "backup copy salvaged", 1);
    assert!(folder.0.join("salvaged").join(LOG).exists());
}

#[test]
fn a_log_that_another_replica_has_repaired_is_intact() {
    let folder = filled();
    run(&folder, "backup data b", 0);
    fs::remove_file(folder.0.join(format!("data/{LOG}/segment-00000002"))).unwrap();
    run(&folder, "verify data", 1);
    let a = start(&folder, "data", &[]);
    let b = crate::support::start(
        "b",
        &[a.address().unwrap().to_string()],
        &[("data_dir", folder.0.join("b").to_str().unwrap())],
    );
    a.wait_for(PATIENCE, |view| view.live().count() == 2).unwrap();
    let logs = [&b, &a].map(|node| node.log("orders").unwrap());
    let reader = logs[1].read("", None).unwrap();
    eventually("the repair", || {
        while let Ok(Some(_)) = reader.try_next() {}
        run(&folder, "inspect data", 0)["entries"][0]["events"] == 600
    });
    assert_eq!(run(&folder, "backup data copy", 0)["entries"][0]["events"], 600);
}

#[test]
fn empty_expired_and_reopened_logs_are_intact() {
    for option in [("keep_time", "200ms"), ("keep_events", "5"), ("keep_of_member", "1")] {
        let folder = Folder::new();
        for batches in [0, 60, 0, 60] {
            let node = start(&folder, "data", &[option]);
            let log = node.log("orders").unwrap();
            (0..batches).for_each(|batch| append(&log, batch * BATCH));
            eventually("events are removed", || {
                run(&folder, "verify data", 0)["entries"][0]["events"].as_u64() < Some(600)
            });
            node.stop(PATIENCE).unwrap();
            run(&folder, "verify data", 0);
        }
    }
}

#[test]
fn copies_keep_permissions_and_never_overwrite() {
    let folder = filled();
    folder.file("data/notes", "unrelated");
    #[cfg(unix)]
    let modes = [("", 0o750), (LOG, 0o710), (MAP, 0o640), ("notes", 0o400)];
    #[cfg(unix)]
    for (name, mode) in modes {
        fs::set_permissions(folder.0.join("data").join(name), Permissions::from_mode(mode)).unwrap();
    }
    run(&folder, "backup data copy/", 0);
    run(&folder, "restore copy new", 0);
    #[cfg(unix)]
    for (name, mode) in modes {
        assert_eq!(folder.0.join("new").join(name).metadata().unwrap().mode() & 0o777, mode, "{name}");
    }
    refuses(&folder, "backup data copy", 1, "already exists");
    refuses(&folder, "backup data data/copy", 1, "is inside");
    refuses(&folder, "restore copy new", 1, "not empty");
    refuses(&folder, "restore copy .", 1, "not empty");
    let node = start(&folder, "busy", &[]);
    refuses(&folder, "restore copy busy", 1, "in use");
    node.stop(PATIENCE).unwrap();
    run(&folder, "restore copy busy", 0);
}

#[test]
fn a_restore_keeps_the_current_keys_and_revocations() {
    let folder = filled();
    let read = |file: &str| fs::read_to_string(folder.0.join("data").join(file)).unwrap();
    folder.file("data/keyring", "retired");
    let [earlier, later] = ["aa", "bb"].map(|byte| byte.repeat(128));
    folder.file("data/revocations", &earlier);
    run(&folder, "backup data copy", 0);
    folder.file("data/keyring", "current");
    folder.file("data/revocations", &later);
    refuses(&folder, "restore copy data", 1, "except for keyring and revocations");
    for store in [LOG, MAP] {
        fs::rename(folder.0.join("data").join(store), folder.0.join(store)).unwrap();
    }
    run(&folder, "restore copy data", 0);
    assert_eq!(read("keyring"), "current");
    assert_eq!(Vec::from_iter(read("revocations").split_whitespace()), [earlier, later]);
}

#[test]
fn damaged_revocations_are_reported_and_not_restored() {
    let folder = filled();
    folder.file("data/revocations", &format!("{}\n\n{}\n", "aa".repeat(128), "aA".repeat(128)));
    assert_eq!(run(&folder, "verify data", 1)["problems"][0]["cause"], "line 3 is damaged");
    refuses(&folder, "restore data new", 1, "copy the file from another member");
}

#[test]
fn the_raft_store_is_restored_only_on_request() {
    let folder = Folder::new();
    let node = start(&folder, "data", &VOTER);
    let keys = node.agreed("config").unwrap();
    keys.put(b"limit", b"100", PATIENCE).unwrap();
    under_load(
        || _ = keys.put(b"filler", &[1; 16_000], PATIENCE).unwrap(),
        || (0..10).for_each(|round| _ = run(&folder, &format!("backup data copy{round}"), 0)),
    );
    node.stop(PATIENCE).unwrap();
    assert_eq!(run(&folder, "restore copy9 learner", 0)["raft"], "omitted");
    assert!(!folder.0.join("learner/raft").exists());
    assert_eq!(run(&folder, "restore copy9 voter --with-raft", 0)["raft"], "restored");
    let node = start(&folder, "voter", &VOTER);
    let keys = node.agreed("config").unwrap();
    keys.refresh(PATIENCE).unwrap();
    assert!(keys.get(b"limit").unwrap().is_some());
}

#[test]
#[cfg_attr(unix, ignore = "slow")]
fn a_backup_during_retention_has_every_retained_event() {
    back_up_under_load(&[RETENTION], 700);
}

#[test]
#[cfg_attr(unix, ignore = "slow")]
fn a_backup_during_compaction_has_the_last_event_of_every_topic() {
    back_up_under_load(&[("keep_of_topic", "1")], 100);
}

#[test]
fn the_frozen_formats_are_intact_and_survive_a_round_trip() {
    let (folder, formats) = (Folder::new(), Path::new(FORMATS));
    let before = contents(formats);
    let logs = folder.0.join("logs");
    fs::create_dir(&logs).unwrap();
    for name in ["log", "events"] {
        symlink(formats.join("1").join(name), logs.join(log_directory(name))).unwrap();
    }
    let frozen = ["1/0d3d937/data", "1/new", "1/holes", "1/batches", "1/voter", "2/new"].map(|name| formats.join(name));
    for (n, source) in frozen.iter().chain([&logs]).enumerate() {
        symlink(source, folder.0.join(format!("old{n}"))).unwrap();
        run(&folder, &format!("backup old{n} copy{n}"), 0);
        run(&folder, &format!("restore copy{n} new{n} --with-raft"), 0);
        let [old, new] = ["old", "new"].map(|name| {
            let mut report = run(&folder, &format!("verify {name}{n}"), 0);
            // A copy has no preallocated segment.
            report["entries"].as_array_mut().unwrap().iter_mut().for_each(|entry| _ = entry["bytes"].take());
            report
        });
        assert_eq!(old, new);
    }
    assert!(contents(formats) == before);
}

/// Copies instead, because a symbolic link takes a privilege on Windows.
#[cfg(windows)]
fn symlink(from: impl AsRef<Path>, to: PathBuf) -> std::io::Result<()> {
    if from.as_ref().is_file() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(&to)?;
    fs::read_dir(from)?.try_for_each(|entry| entry.and_then(|entry| symlink(entry.path(), to.join(entry.file_name()))))
}

/// With these options, the log keeps at least its last `kept` events.
fn back_up_under_load(options: &[(&str, &str)], kept: u64) {
    let (folder, synced) = (Folder::new(), AtomicU64::new(0));
    let node = start(&folder, "data", options);
    let (log, map) = (node.log("orders").unwrap(), node.collection(CollectionKind::Map, "map").unwrap());
    let write = || {
        append(&log, synced.load(SeqCst));
        let count = synced.fetch_add(BATCH, SeqCst);
        map.put(&(count % 1000).to_le_bytes(), &[1; 4000], None).unwrap();
    };
    under_load(write, || {
        eventually("the first segment is removed", || {
            synced.load(SeqCst) > kept && !folder.0.join(format!("data/{LOG}/segment-00000001")).exists()
        });
        for round in 0..15 {
            map.wait_durable(map.put(&[round], b"", None).unwrap(), Copies::Others(0), PATIENCE).unwrap();
            run(&folder, "verify data", 0);
            let promised = synced.load(SeqCst);
            run(&folder, "backup data copy", 0);
            run(&folder, "restore copy new", 0);
            let restored = start(&folder, "new", options);
            assert!(restored.collection(CollectionKind::Map, "map").unwrap().get(&[round]).unwrap().is_some());
            let numbers = read(&restored.log("orders").unwrap());
            let end = numbers.last().unwrap() + 1;
            assert!(end >= promised && end.is_multiple_of(BATCH), "{end} of {promised}");
            assert!(numbers.ends_with(&Vec::from_iter(end - kept..end)), "{numbers:?}");
            restored.stop(PATIENCE).unwrap();
            run(&folder, "verify new", 0);
            ["copy", "new"].iter().for_each(|name| fs::remove_dir_all(folder.0.join(name)).unwrap());
        }
    });
}

fn under_load(write: impl Fn(), test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let test = scope.spawn(test);
        while !test.is_finished() {
            write();
        }
    });
}

/// Its directory `data` has a map and a log of several segments.
fn filled() -> Folder {
    let folder = Folder::new();
    let node = start(&folder, "data", &[RETENTION]);
    let (log, map) = (node.log("orders").unwrap(), node.collection(CollectionKind::Map, "map").unwrap());
    (0..60).for_each(|batch| append(&log, batch * BATCH));
    map.put(b"apple", b"3", None).unwrap();
    node.stop(PATIENCE).unwrap();
    folder
}

fn start(folder: &Folder, name: &str, options: &[(&str, &str)]) -> Node {
    crate::support::start("a", &[], &[options, &[("data_dir", folder.0.join(name).to_str().unwrap())]].concat())
}

/// Appends a batch of numbered events, which cycle through 100 topics, and waits for its fsync.
fn append(log: &EventLog, first: u64) {
    let events: Vec<_> = (first..first + BATCH).map(|n| ((n % 100).to_string(), n.to_le_bytes().repeat(125))).collect();
    let events: Vec<_> = events.iter().map(|(topic, data)| (&**topic, &**data)).collect();
    log.wait(log.append_all(&events).unwrap(), Copies::Others(0), PATIENCE).unwrap();
}

/// The numbers of all events. The log must not report a gap.
fn read(log: &EventLog) -> Vec<u64> {
    let reader = log.read("", None).unwrap();
    let next = || match reader.next(PATIENCE).unwrap() {
        Some(LogNews::Event(event)) => Some(u64::from_le_bytes(event.data[..8].try_into().unwrap())),
        Some(LogNews::Ready) => None,
        other => panic!("{other:?}"),
    };
    std::iter::from_fn(next).collect()
}

#[track_caller]
fn run(folder: &Folder, line: &str, exit: i32) -> Value {
    let output = bruit(&format!("store {line} --format json")).current_dir(&folder.0).output().unwrap();
    assert_eq!(output.status.code(), Some(exit), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The command fails, and changes nothing.
#[track_caller]
fn refuses(folder: &Folder, line: &str, exit: i32, cause: &str) {
    let before = contents(&folder.0);
    let (code, text) = ended(&bruit(&format!("store {line}")).current_dir(&folder.0).output().unwrap());
    assert!(code == exit && text.contains(cause), "{line}: {code} {text}");
    assert!(contents(&folder.0) == before, "{line}");
}

/// The mode and bytes of everything under a directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, (Permissions, Vec<u8>)> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()) {
        all.extend(contents(&path));
        all.insert(path.clone(), (path.metadata().unwrap().permissions(), fs::read(path).unwrap_or_default()));
    }
    all
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}
