//! Event logs of nodes of one process over loopback, sealed.
//!
//!     cargo bench --package bruit-core --bench log                 all rows
//!     cargo bench --package bruit-core --bench log -- disk         those with that in their names
//!
//! The directory for data is in `BRUIT_BENCH_DIR`, or the one for temporary files. It has to be on the disk in question.
//!
//! Appending one by one and in groups of 100 is in bench/servers, beside servers: `make bench-queues ARGS='--only bruit'`.

#[path = "nodes/mod.rs"]
mod nodes;
#[path = "report/mod.rs"]
mod report;

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use bruit_core::runtime::{Copies, EventLog, LogNews, Node, Wait};
use bruit_core::{Code, Config};
use nodes::{LONG, node};
use report::Row;

const EVENT: [u8; 100] = [b'x'; 100];

/// A row of the report: its name, and the function that measures and prints it.
type Measurement = (&'static str, fn(&'static str));

fn main() {
    let only = std::env::args().skip(1).find(|arg| !arg.starts_with("--")).unwrap_or_default();
    println!("event logs: nodes of one process, loopback, sealed, events of 100 B\n");
    let rows: [Measurement; 6] = [
        ("on disk, 64 threads, a second", in_groups),
        ("in memory, delivered to all of ten, a second", to_ten),
        ("a million events on disk: reopened", reopen),
        ("an empty member catches up, 100 B", catch_up),
        ("an empty member catches up, 1 KB", catch_up_large),
        ("ten million events to all of three: memory", flat),
    ];
    for (what, measure) in rows.into_iter().filter(|(what, _)| what.contains(&only)) {
        measure(what);
    }
}

/// A directory that is removed at the end.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Scratch {
        let parent = std::env::var_os("BRUIT_BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = parent.join(format!("bruit-bench-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        Scratch(dir)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Members that all have the log open.
fn cluster(count: usize) -> (Vec<Node>, Vec<EventLog>) {
    let nodes = nodes::nodes(count, None, &[]);
    let logs: Vec<EventLog> = nodes.iter().map(|node| node.log("bench").unwrap()).collect();
    for log in &logs {
        let event = log.append("", b"ready").unwrap();
        log.wait(event, Copies::Others(count - 1), LONG).unwrap();
    }
    (nodes, logs)
}

fn print(what: &'static str, value: f64, unit: &'static str, reach: f64, detail: String, others: &'static str) {
    let row = Row { what, value, unit, reach: Some(reach), detail, others };
    if unit.ends_with("/s") { row.print_more() } else { row.print() }
}

fn per_second(count: usize, since: Instant) -> f64 {
    count as f64 / since.elapsed().as_secs_f64()
}

fn in_groups(what: &'static str) {
    let dir = Scratch::new();
    let node = node("a", None, Some(&dir.0), &[]);
    let log = node.log("bench").unwrap();
    let begin = Instant::now();
    let counts: Vec<usize> = thread::scope(|scope| {
        let append = || {
            let mut count = 0;
            while begin.elapsed() < Duration::from_secs(3) {
                log.append_all(&[("", &EVENT[..]); 20]).unwrap();
                count += 20;
            }
            count
        };
        let threads: Vec<_> = (0..64).map(|_| scope.spawn(append)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let value = per_second(counts.iter().sum(), begin);
    print(what, value, "/s", 250_000.0, "20 events a call".into(), "Redis 110,000 in pipelines of 100");
}

fn to_ten(what: &'static str) {
    let (_nodes, logs) = cluster(10);
    let begin = Instant::now();
    let mut count = 0;
    while begin.elapsed() < Duration::from_secs(3) {
        logs[0].append_all(&[("", &EVENT[..]); 20]).unwrap();
        count += 20;
    }
    logs[0].wait(0, Copies::All, LONG).unwrap();
    print(what, per_second(count, begin), "/s", 150_000.0, "20 events a call".into(), "");
}

const MILLION: usize = 1_000_000;

fn fill(log: &EventLog) {
    fill_with(log, MILLION, &EVENT);
}

fn fill_with(log: &EventLog, count: usize, event: &[u8]) {
    (0..count / 1000).for_each(|_| assert!(log.append_all(&vec![("", event); 1000]).unwrap() > 0));
}

fn reopen(what: &'static str) {
    let dir = Scratch::new();
    {
        let node = node("a", None, Some(&dir.0), &[]);
        fill(&node.log("bench").unwrap());
        node.free().unwrap();
    }
    let node = node("a", None, Some(&dir.0), &[]);
    let begin = Instant::now();
    let log = node.log("bench").unwrap();
    let value = begin.elapsed().as_secs_f64() * 1000.0;
    assert!(log.len() >= MILLION as u64);
    print(what, value, "ms", 100.0, String::new(), "OrbitDB 7 min for 34,978");
}

fn catch_up(what: &'static str) {
    catch_up_with(what, MILLION, &EVENT);
}

fn catch_up_large(what: &'static str) {
    catch_up_with(what, MILLION / 4, &[b'x'; 1000]);
}

fn catch_up_with(what: &'static str, events: usize, event: &[u8]) {
    let first = node("a", None, None, &[]);
    let log = first.log("bench").unwrap();
    fill_with(&log, events, event);
    let second = node("b", Some(&first), None, &[]);
    second.settled(LONG).unwrap();
    let begin = Instant::now();
    let reader = second.log("bench").unwrap().read("", None).unwrap();
    let (mut count, mut bytes) = (0, 0);
    while count < events {
        if let Some(LogNews::Event(event)) = reader.next(LONG).unwrap() {
            (count, bytes) = (count + 1, bytes + event.data.len());
        }
    }
    let seconds = begin.elapsed().as_secs_f64();
    print(what, bytes as f64 / 1e6 / seconds, "MB/s", 300.0, format!("{events} events in {seconds:.2} s"), "");
}

/// Each member keeps the last 100,000 events, and reads them all.
fn flat(what: &'static str) {
    let nodes = nodes::nodes(3, None, &[]);
    let mut options = Config::new();
    options.set("keep_events", "100000").unwrap();
    let logs: Vec<EventLog> = nodes.iter().map(|node| node.log_with("bench", Some(&options), None).unwrap()).collect();
    let is_over = AtomicBool::new(false);
    let begin = Instant::now();
    let (first, last, read) = thread::scope(|scope| {
        let read = |log: &EventLog| {
            let (reader, mut count) = (log.read("", None).unwrap(), 0u64);
            while !is_over.load(Relaxed) {
                match reader.next(Wait::For(Duration::from_millis(100))) {
                    Ok(Some(LogNews::Event(_))) => count += 1,
                    Ok(_) => {}
                    Err(error) => assert_eq!(error.code, Code::Timeout),
                }
            }
            count
        };
        let readers: Vec<_> = logs.iter().map(|log| scope.spawn(move || read(log))).collect();
        let mut sizes = Vec::new();
        for part in 0..100 {
            let log = &logs[part % 3];
            fill_with(log, MILLION / 10, &EVENT);
            log.wait(0, Copies::All, LONG).unwrap();
            sizes.push(resident());
        }
        thread::sleep(Duration::from_secs(1));
        is_over.store(true, Relaxed);
        let read: Vec<u64> = readers.into_iter().map(|reader| reader.join().unwrap()).collect();
        (mean(&sizes[10..30]), mean(&sizes[80..]), read)
    });
    let detail = format!(
        "{first:.0} MB in the second and third million, {last:.0} MB in the last two; {:.0} s; read: {read:?}",
        begin.elapsed().as_secs_f64()
    );
    print(what, 100.0 * last / first - 100.0, "% more", 5.0, detail, "");
}

fn mean(of: &[f64]) -> f64 {
    of.iter().sum::<f64>() / of.len() as f64
}

/// The memory of this process, in MB.
fn resident() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or("0");
    line.trim().trim_end_matches(" kB").parse::<f64>().unwrap_or(0.0) / 1000.0
}
