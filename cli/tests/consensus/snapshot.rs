//! `bruit snapshot`.

use std::fs;
#[cfg(unix)]
use std::os::unix::fs::PermissionsExt;

use bruit_core::runtime::{AgreedWrite, Lifetime};

use super::agent::Agent;
use super::assert_fails;
use crate::support::{Cluster, Folder, PATIENCE, bruit, ended, eventually};

fn save(agent: &Agent, folder: &Folder, file: &str) {
    agent.run(&format!("snapshot save {}", folder.0.join(file).display()));
}

fn offline(folder: &Folder, line: &str) -> (i32, String) {
    ended(&bruit(line).current_dir(&folder.0).output().unwrap())
}

fn try_restore(folder: &Folder, file: &str, voter: &str) -> (i32, String) {
    offline(folder, &format!("snapshot restore {file} --node {voter} --data-dir {voter}"))
}

/// Replaces the voter's `data_dir`.
#[track_caller]
fn restore(folder: &Folder, file: &str, voter: &str) {
    let _ = fs::remove_dir_all(folder.0.join(voter));
    assert_eq!(try_restore(folder, file, voter), (0, String::new()));
}

fn three_voters(folder: &Folder) -> [Agent; 3] {
    let x = Agent::start("x", "x,y,z", Some(folder), None);
    let [y, z] = ["y", "z"].map(|name| Agent::start(name, "x,y,z", Some(folder), Some(&x)));
    x.await_voters();
    [x, y, z]
}

#[test]
fn other_voters_start_from_the_latest_snapshot_without_its_sessions() {
    let cluster = Cluster::new(2, &[("quorum", "b"), ("quorum_lease", "2s")]);
    let (folder, keys) = (&cluster.folder, cluster.nodes[0].agreed("config").unwrap());
    let save = |file: &str| cluster.json(&format!("snapshot save {}", folder.0.join(file).display()));
    keys.put(b"k", b"earlier", PATIENCE).unwrap();
    save("earlier");
    // More than one part.
    (0..20).for_each(|n| _ = cluster.nodes[1].agreed("large").unwrap().put(&[n], &[b'v'; 10_000], PATIENCE).unwrap());
    let _held = keys.lock(b"", PATIENCE).unwrap();
    keys.write(&[AgreedWrite::new(b"here", Some(b"a")).lifetime(Lifetime::Ephemeral)], PATIENCE).unwrap();
    keys.put(b"k", b"saved", PATIENCE).unwrap();
    assert_eq!(save("latest")["keys"], 21);
    #[cfg(unix)]
    assert_eq!(fs::metadata(folder.0.join("latest")).unwrap().permissions().mode() & 0o777, 0o600);
    let last = keys.put(b"k", b"unsaved", PATIENCE).unwrap();

    restore(folder, "earlier", "y");
    restore(folder, "latest", "z");
    // A start without the other voters leaves the store as it is.
    drop(Agent::start("z", "x,y,z", Some(folder), None));
    let voters = three_voters(folder);
    let x = &voters[0];
    assert_eq!(x.run("agreed list config"), "k = saved\n");
    assert_eq!(x.run("agreed list large"), cluster.run("agreed list large"));
    assert_eq!(x.json("agreed get config k")["old"], true);
    assert_eq!(x.run("locks"), "");
    let print_fence = if cfg!(windows) { "cmd /c echo %BRUIT_FENCE%" } else { "printenv BRUIT_FENCE" };
    assert!(x.run(&format!("lock config -- {print_fence}")).trim().parse::<u64>().unwrap() > last);

    x.run("agreed put config new 1");
    assert!(x.run(&format!("agreed watch config --since {last} --count 1")).contains("gap:"));
    drop(voters);
    assert_eq!(three_voters(folder)[2].run("agreed list config"), "k = saved\nnew = 1\n");
}

#[test]
fn a_restored_store_replaces_neither_a_living_group_nor_a_surviving_log() {
    let folder = Folder::new();
    let [x, y, z] = three_voters(&folder);
    x.run("agreed put config k saved");
    save(&z, &folder, "snapshot");
    x.run("agreed put config k later");
    let before = x.json("agreed get config k");
    let restart = |name: &str| {
        restore(&folder, "snapshot", name);
        Agent::start(name, "x,y,z", Some(&folder), Some(&x))
    };

    drop(z);
    let z = restart("z");
    z.await_voters();
    assert_eq!([&x, &z].map(|voter| voter.json("agreed list config")["keys"][0] == before), [true; 2]);

    drop((y, z));
    let [_y, z] = ["y", "z"].map(restart);
    z.run("members --expect-alive 3 --wait 1m");
    z.run("voters reset x y z");
    assert_eq!(z.run("agreed list config"), "k = later\n");
}

#[test]
fn a_client_that_outlives_the_voters_follows_the_restored_ones() {
    let folder = Folder::new();
    let client = Agent::start("client", "a", None, None);
    let a = Agent::start("a", "a", Some(&folder), Some(&client));
    client.await_voters();
    client.run("agreed put config k saved");
    save(&client, &folder, "snapshot");
    client.run("agreed put config k mistake");

    assert_fails(try_restore(&folder, "snapshot", "a"), 1, "is in use by another process");
    drop(a);
    let store = fs::read(folder.0.join("a/raft")).unwrap();
    assert_fails(try_restore(&folder, "snapshot", "a"), 1, "already has a Raft store");
    assert!(fs::read(folder.0.join("a/raft")).unwrap() == store);

    fs::remove_file(folder.0.join("a/raft")).unwrap();
    folder.file("a.conf", "name = a\nquorum = a\ndata_dir = a\n");
    assert_fails(offline(&folder, "snapshot restore snapshot --config a.conf --node client"), 2, "restore on a voter");
    assert_eq!(offline(&folder, "snapshot restore snapshot --config a.conf").0, 0);
    let a = Agent::start("a", "a", Some(&folder), Some(&client));
    assert_eq!(client.run("agreed get config k --timeout 1m"), "saved");

    // A voter with another name needs a reset if the client still lists the old one when it joins.
    client.run("agreed put config k mistake");
    drop(a);
    restore(&folder, "snapshot", "b");
    let b = Agent::start("b", "b", Some(&folder), Some(&client));
    eventually("the new voter has taken over", || {
        let leads = || b.output("agreed get config k --timeout 1s").status.success();
        b.fails("voters reset b").0 == 0 || leads()
    });
    assert_eq!(client.run("agreed get config k --timeout 1m"), "saved");
}

#[test]
fn defective_files_are_refused_and_create_nothing() {
    let (folder, a) = (Folder::new(), Agent::start("a", "a", None, None));
    a.run("agreed put config k v --timeout 1m");
    save(&a, &folder, "snapshot");
    assert_eq!(offline(&folder, "snapshot verify snapshot").0, 0);
    let intact = fs::read(folder.0.join("snapshot")).unwrap();
    let flipped = |at: usize| [&intact[..at], &[!intact[at]], &intact[at + 1..]].concat();
    for (bytes, expected) in [
        (Vec::new(), "is truncated"),
        (intact[..intact.len() - 1].to_vec(), "is truncated"),
        (intact.repeat(2), "its end is damaged"),
        (flipped(intact.len() / 2), "checksum is wrong"),
        (flipped("bruit snapshot\n".len()), "a later release"),
        (b"name = a\n".to_vec(), "is not a snapshot"),
    ] {
        fs::write(folder.0.join("defective"), bytes).unwrap();
        assert_fails(offline(&folder, "snapshot verify defective"), 2, expected);
        assert_fails(try_restore(&folder, "defective", "b"), 2, expected);
    }
    assert_fails(try_restore(&folder, "missing", "b"), 2, "cannot read the snapshot missing");
    assert!(!folder.0.join("b").exists());
}

#[test]
fn a_failed_save_keeps_the_previous_file() {
    let (folder, a) = (Folder::new(), Agent::start("a", "a,b,c", None, None));
    let file = folder.file("snapshot", "previous");
    assert_fails(a.fails(&format!("snapshot save {file} --timeout 100ms")), 1, "E_NO_QUORUM");
    assert_eq!(fs::read_to_string(file).unwrap(), "previous");
    assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 1);
}

/// Never change these files. A killed voter left the store. The keys and the lock named `snapshot` are in its snapshot, and those named
/// `log` in the entries after it. Both locks have a delay of an hour.
#[test]
fn stores_and_snapshots_of_format_1_open_whole() {
    let samples = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/tests/formats/1/voter");
    let folder = Folder::new();
    fs::create_dir(folder.0.join("a")).unwrap();
    fs::copy(samples.join("raft"), folder.0.join("a/raft")).unwrap();
    fs::copy(samples.join("snapshot"), folder.0.join("saved")).unwrap();
    restore(&folder, "saved", "b");
    let voters = ["a", "b"].map(|name| Agent::start(name, name, Some(&folder), None));
    for voter in &voters {
        voter.await_voters();
        let lasting = "log/plain = 1\nlog/ttl = 2\nsnapshot/plain = 1\nsnapshot/ttl = 2\n";
        eventually("only the ephemeral keys end", || voter.run("agreed list config") == lasting);
        ["log", "snapshot"].iter().for_each(|lock| assert!(voter.run("locks").contains(lock)));
    }
    assert_eq!(voters[0].json("agreed watch config --since 269300256254986751 --count 1")["key"], "log/plain");
}
