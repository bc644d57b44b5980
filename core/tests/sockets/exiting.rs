//! A program that ends without `leave` keeps its writes and its acknowledgements of jobs.

use std::env;
use std::path::Path;

use crate::support::{LIMIT, Scratch, calm, config, eventually, only, set};
use bruit_core::runtime::{CollectionKind, ConsumerOptions, JobVerdict, Node, Wait};

const LONG: Wait = Wait::For(LIMIT);
const KEYS: usize = 100;

#[test]
fn a_dropped_node_delivers_its_writes_and_acknowledgements() {
    check_delivery("drop the handles first");
    check_delivery("drop");
}

#[test]
fn a_freed_node_delivers_its_writes_and_acknowledgements() {
    check_delivery("free");
}

#[test]
#[cfg(unix)]
fn an_exit_delivers_writes_and_acknowledgements() {
    check_delivery("exit");
}

#[test]
#[cfg(unix)]
fn an_exit_saves_writes_whatever_the_state_of_the_node() {
    for ending in ["exit", "drop", "release", "leave"] {
        let scratch = Scratch::new();
        run_program(ending, "", &scratch.0);
        let node = start("program", "", &scratch.0);
        assert_eq!(node.collection(CollectionKind::Map, "prices").unwrap().len(), KEYS, "{ending}");
        node.free().unwrap();
    }
}

/// The program's first sync may ask any of the ended members, and its timeouts would outlast the exit.
#[test]
#[cfg(unix)]
#[ignore = "slow"]
fn an_exit_delivers_a_delete_just_after_other_replicas_have_ended() {
    let keeper = start("keeper", "", Path::new(""));
    let (prices, seed) = (keeper.collection(CollectionKind::Map, "prices").unwrap(), keeper.address().unwrap());
    let is_delivered = |round: &u32| {
        prices.put(b"old", b"3", None).unwrap();
        let others = [1, 2, 3, 4, 5].map(|n| start(&format!("ended-{round}-{n}"), &seed.to_string(), Path::new("")));
        let maps = others.each_ref().map(|node| node.collection(CollectionKind::Map, "prices").unwrap());
        eventually("all have the key", || maps.iter().all(|map| map.len() == 1), String::new);
        others.iter().for_each(|node| node.stop(LONG).unwrap());
        run_program("delete", &seed.to_string(), Path::new(""));
        prices.is_empty()
    };
    // The exit is bounded, so a stalled machine can spoil one round.
    assert!((0..3).filter(is_delivered).count() >= 2);
    keeper.stop(LONG).unwrap();
}

/// The seed admits each run only after it has probed the one before, which outlasts the wait for a copy.
#[test]
#[cfg(unix)]
#[ignore = "slow"]
fn an_exit_waits_for_a_join_that_a_predecessor_delays() {
    let mut config = config("keeper", &[]);
    calm(&mut config);
    for (key, value) in [("probe_interval", "30s"), ("probe_timeout", "1200ms"), ("probe_indirect_timeout", "1200ms")] {
        set(&mut config, key, value);
    }
    set(&mut config, "probe_timeout_min", "1200ms");
    let keeper = Node::new(&config, None).unwrap();
    keeper.start().unwrap();
    let (prices, seed) = (keeper.collection(CollectionKind::Map, "prices").unwrap(), keeper.address().unwrap());
    start("program", &seed.to_string(), Path::new("")).stop(LONG).unwrap();
    run_program("put at once", &seed.to_string(), Path::new(""));
    eventually("the put arrives", || prices.len() == 1, String::new);
    keeper.stop(LONG).unwrap();
}

fn check_delivery(ending: &str) {
    let keeper = start("keeper", "", Path::new(""));
    let (prices, jobs) = (keeper.collection(CollectionKind::Map, "prices").unwrap(), keeper.log("jobs").unwrap());
    jobs.append("mail", b"7").unwrap();
    run_program(ending, &keeper.address().unwrap().to_string(), Path::new(""));
    let lags = || jobs.readers().unwrap().iter().map(|group| group.lag).collect::<Vec<_>>();
    eventually(
        ending,
        || prices.len() == KEYS && lags() == [0],
        || format!("{} keys, lags {:?}", prices.len(), lags()),
    );
    keeper.stop(LONG).unwrap();
}

fn run_program(ending: &str, seed: &str, data_dir: &Path) {
    let mut program = only(module_path!(), "program");
    let run = program.arg("--ignored").env("ENDING", ending).env("SEED", seed).env("DATA", data_dir).output().unwrap();
    assert!(run.status.success(), "{ending}: {}", String::from_utf8_lossy(&run.stderr));
}

#[test]
#[ignore = "run by run_program"]
fn program() {
    let [Ok(ending), Ok(seed), Ok(data_dir)] = ["ENDING", "SEED", "DATA"].map(env::var) else { return };
    match ending.as_str() {
        "delete" => write_and_exit(&format!("program-{}", std::process::id()), &seed, true),
        "put at once" => write_and_exit("program", &seed, false),
        _ => {}
    }
    let node = start("program", &seed, Path::new(&data_dir));
    let (prices, jobs) = (node.collection(CollectionKind::Map, "prices").unwrap(), node.log("jobs").unwrap());
    let consumer = jobs.consume("mailers", ConsumerOptions::default()).unwrap();
    if !seed.is_empty() {
        let job = consumer.next(LONG).unwrap().expect("the keeper has a job");
        consumer.settle(&job, JobVerdict::Ack).unwrap();
    }
    for key in 0..KEYS {
        prices.put(&key.to_be_bytes(), b"4", None).unwrap();
    }
    match ending.as_str() {
        "drop the handles first" => drop((consumer, jobs, prices, node)),
        "drop" => drop(node),
        "free" => node.free().unwrap(),
        "release" => node.release(),
        "leave" => node.leave(LONG).unwrap(),
        _ => assert_eq!(ending, "exit"),
    }
    std::process::exit(0);
}

fn write_and_exit(name: &str, seed: &str, deletes: bool) -> ! {
    let mut config = config(name, &[seed]);
    calm(&mut config);
    set(&mut config, "gossip_interval", if deletes { "1s" } else { "20ms" });
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    if deletes {
        node.settled(LONG).unwrap();
    }
    let prices = node.collection(CollectionKind::Map, "prices").unwrap();
    if deletes {
        prices.delete(b"old").unwrap();
    } else {
        prices.put(b"new", b"4", None).unwrap();
    }
    std::process::exit(0)
}

fn start(name: &str, seed: &str, data_dir: &Path) -> Node {
    let mut config = config(name, Some(seed).filter(|seed| !seed.is_empty()).as_slice());
    calm(&mut config);
    set(&mut config, "data_dir", data_dir.to_str().unwrap());
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node.settled(LONG).unwrap();
    node
}
