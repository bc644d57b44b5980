//! Shared collections between nodes of one process over loopback, sealed.
//!
//!     cargo bench --package bruit-core --bench state                 all rows
//!     cargo bench --package bruit-core --bench state -- rate         those with that in their names
//!
//! The works that servers can do as well are in bench/servers: `make bench-memory ARGS='--only bruit'`.

#[path = "nodes/mod.rs"]
mod nodes;
#[path = "report/mod.rs"]
mod report;

use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use bruit_core::Config;
use bruit_core::runtime::{Collection, CollectionKind, Copies, Node, Wait};
use nodes::LONG;
use report::Row;

/// A row of the report: its name, and the function that measures and prints it.
type Measurement = (&'static str, fn(&'static str));

fn main() {
    let only = std::env::args().skip(1).find(|arg| !arg.starts_with("--")).unwrap_or_default();
    println!("shared collections: nodes of one process, loopback, sealed\n");
    let rows: [Measurement; 6] = [
        ("map, local read: ns", read),
        ("rate, local addition: ns", add_to_rate),
        ("rate, local read: ns", read_rate),
        ("map, 10,000 keys of 100 B to all of ten", spread),
        ("map, a million keys put and removed: memory left", churn),
        ("map, scaling from 100,000 to a million keys", scale),
    ];
    for (what, measure) in rows.into_iter().filter(|(what, _)| what.contains(&only)) {
        measure(what);
    }
}

struct Cluster {
    nodes: Vec<Node>,
    open: Vec<Collection>,
}

impl Cluster {
    fn new(count: usize, kind: CollectionKind) -> Cluster {
        let nodes = nodes::nodes(count, None, &[]);
        let open: Vec<Collection> = nodes.iter().map(|node| node.collection(kind, "bench").unwrap()).collect();
        while !open.iter().all(Collection::is_complete) {
            thread::sleep(Duration::from_millis(5));
        }
        let cluster = Cluster { nodes, open };
        // All know each other as replicas.
        if kind == CollectionKind::Map {
            for map in &cluster.open {
                let write = map.put(b"ready", b"", None).unwrap();
                map.wait(write, Copies::Others(count - 1), LONG).unwrap();
            }
        }
        cluster
    }

    /// All that the members have sent.
    fn bytes(&self) -> u64 {
        let sent = |node: &Node| {
            let stats = node.stats().unwrap();
            stats.runtime.datagram_bytes_out + stats.runtime.record_bytes_out
        };
        self.nodes.iter().map(sent).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.open.clear();
        self.nodes.iter().for_each(|node| node.stop(Wait::Forever).unwrap());
    }
}

/// A time, a share of memory: less is better. Units that end with "/s" are rates: more is better.
fn print(what: &'static str, value: f64, unit: &'static str, reach: f64, detail: String, others: &'static str) {
    let row = Row { what, value, unit, reach: Some(reach), detail, others };
    if unit == "/s" { row.print_more() } else { row.print() }
}

fn read(what: &'static str) {
    let cluster = Cluster::new(1, CollectionKind::Map);
    let map = &cluster.open[0];
    (0..1_000).for_each(|n| _ = map.put(format!("key {n}").as_bytes(), b"value", None).unwrap());
    const COUNT: u32 = 2_000_000;
    let start = Instant::now();
    (0..COUNT).for_each(|_| _ = black_box(map.get(black_box(b"key 500")).unwrap()));
    let each = start.elapsed().as_nanos() as f64 / f64::from(COUNT);
    print(what, each, "ns", 100.0, "of 1,000 keys".into(), "");
}

/// Calls `f` with a counter that has a window of a second, and to which two other members add as well.
fn at_rate(what: &'static str, f: impl Fn(&Collection)) {
    let cluster = Cluster::new(3, CollectionKind::Counter);
    let mut options = Config::new();
    options.set("window", "1s").unwrap();
    let open = |node: &Node| node.collection_with(CollectionKind::Counter, "rate", Some(&options)).unwrap();
    let rates: Vec<Collection> = cluster.nodes.iter().map(open).collect();
    let is_over = AtomicBool::new(false);
    let each = thread::scope(|scope| {
        for other in &rates[1..] {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    other.add(b"api", 1).unwrap();
                    thread::sleep(Duration::from_millis(5));
                }
            });
        }
        // So that there is something in every part of the window.
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(1_200) {
            rates[0].add(b"api", 1).unwrap();
            thread::sleep(Duration::from_millis(5));
        }
        const COUNT: u32 = 2_000_000;
        let start = Instant::now();
        (0..COUNT).for_each(|_| f(&rates[0]));
        let each = start.elapsed().as_nanos() as f64 / f64::from(COUNT);
        is_over.store(true, Relaxed);
        each
    });
    print(what, each, "ns", 500.0, "three members add".into(), "");
}

fn add_to_rate(what: &'static str) {
    at_rate(what, |rate| _ = black_box(rate.add(b"api", 1).unwrap()));
}

fn read_rate(what: &'static str) {
    at_rate(what, |rate| _ = black_box(rate.read(b"api", |entry| entry.number).unwrap()));
}

fn spread(what: &'static str) {
    let cluster = Cluster::new(10, CollectionKind::Map);
    // The first writes have travelled by datagram. This measures a cluster in use: its links are open, and a write has built the tree.
    while cluster.nodes.iter().any(|node| node.stats().unwrap().engine.neighbours < 4) {
        thread::sleep(Duration::from_millis(5));
    }
    for map in &cluster.open {
        map.wait(map.put(b"ready", b"", None).unwrap(), Copies::Others(9), LONG).unwrap();
    }
    let (start, before) = (Instant::now(), cluster.bytes());
    for n in 0..10_000 {
        cluster.open[n % 10].put(format!("key {n}").as_bytes(), &[7; 100], None).unwrap();
    }
    while cluster.open.iter().any(|map| map.len() < 10_001) {
        thread::sleep(Duration::from_micros(200));
    }
    let time = start.elapsed().as_secs_f64() * 1e3;
    let sent = (cluster.bytes() - before) as f64 / 1e6;
    print(
        what,
        time,
        "ms",
        60.0,
        format!("each writes a tenth; {sent:.1} MB sent, target 12"),
        "chitchat 300 ms, 65 MB",
    );
}

fn churn(what: &'static str) {
    let cluster = Cluster::new(1, CollectionKind::Map);
    let map = &cluster.open[0];
    let round = |base: usize| {
        (0..1_000_000).for_each(|n| _ = map.put(format!("{}", base + n).as_bytes(), &[7; 100], None).unwrap());
        let full = in_use();
        (0..1_000_000).for_each(|n| _ = map.delete(format!("{}", base + n).as_bytes()).unwrap());
        full
    };
    round(0);
    let before = in_use();
    let full = round(10_000_000);
    let after = in_use();
    let detail =
        format!("{before:.1} MB of the heap are in use before, {full:.0} MB with the keys, {after:.1} MB after");
    print(what, 100.0 * after / before - 100.0, "% more", 5.0, detail, "");
}

fn scale(_: &'static str) {
    let median = |keys| {
        let runs: Vec<_> = (0..5).map(|_| at_scale(keys)).collect();
        std::array::from_fn::<_, 6, _>(|row| {
            let mut values: Vec<f64> = runs.iter().map(|run| run[row]).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        })
    };
    let (small, large) = (median(100_000), median(1_000_000));
    let rows = [
        "map, growth of puts in order",
        "map, growth of random puts",
        "map, growth of a prefix scan",
        "map, growth of a catch-up",
        "map, growth of a restart",
    ];
    for (what, (small, large)) in rows.into_iter().zip(small.into_iter().zip(large)) {
        print(what, large / small, "times", 15.0, format!("{small:.1} ms, then {large:.1} ms"), "");
    }
    print("map, memory of a small entry", large[5], "bytes", 120.0, "of a million".into(), "");
}

/// The milliseconds for the rows of [`scale`], and the bytes per entry.
fn at_scale(keys: u64) -> [f64; 6] {
    let time = |work: &mut dyn FnMut()| {
        let start = Instant::now();
        work();
        start.elapsed().as_secs_f64() * 1e3
    };
    let open = |node: &Node| {
        let map = node.collection(CollectionKind::Map, "bench").unwrap();
        map.watch(b"none", None).unwrap().next(LONG).unwrap();
        map
    };
    let fill = |map: &Collection, order: &[u64]| {
        time(&mut || {
            order
                .iter()
                .for_each(|n| _ = map.put(format!("{}/{:07}", n * 10 / keys, n).as_bytes(), b"value", None).unwrap())
        })
    };
    let mut order: Vec<u64> = (0..keys).collect();
    let in_order = fill(&Cluster::new(1, CollectionKind::Map).open[0], &order);
    order.sort_by_cached_key(|n| RandomState::new().hash_one(n));
    let (source, before) =
        (nodes::node("source", None, None, &[("broadcast_window", "64KiB"), ("park_bytes", "0")]), in_use());
    let map = open(&source);
    let random = fill(&map, &order);
    let scan = time(&mut || assert_eq!(map.list(b"3/").unwrap().len() as u64, keys / 10));
    let directory = std::env::temp_dir().join(format!("bruit-bench-state-{}", std::process::id()));
    let newcomer = nodes::node("copy", Some(&source), Some(&directory), &[]);
    newcomer.settled(LONG).unwrap();
    let (bytes, mut copy) = ((in_use() - before) * 1e6 / keys as f64, Vec::new());
    let catch_up = time(&mut || copy.push(open(&newcomer)));
    [newcomer, source].iter().for_each(|node| node.stop(LONG).unwrap());
    let restarted = nodes::node("copy", None, Some(&directory), &[]);
    let restart = time(&mut || copy.push(restarted.collection(CollectionKind::Map, "bench").unwrap()));
    assert!(copy.iter().all(|copy| copy.len() as u64 == keys));
    restarted.stop(LONG).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
    [in_order, random, scan, catch_up, restart, bytes]
}

/// The memory that was allocated and not freed, in MB.
fn in_use() -> f64 {
    // SAFETY: it only reads the allocator's counts.
    let heap = unsafe { libc::mallinfo2() };
    (heap.uordblks + heap.hblkhd) as f64 / 1e6
}
