//! The store of event logs on disk, beside the disk itself. `TMPDIR` says on which disk.
//!
//!     cargo bench --package bruit-core --bench store

#[path = "report/mod.rs"]
mod report;

use std::fs::{self, OpenOptions};
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bruit_core::log::store::{Found, Store};
use bruit_core::runtime::store::segments::Segments;
use report::{Row, median, number, spread};

const RECORD: [u8; 100] = [b'r'; 100];

/// The bytes that a record of this size needs on disk.
const ROOM: usize = 128;

fn main() {
    let dir = std::env::temp_dir().join(format!("bruit-bench-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a directory for the files");
    println!("store of event logs, records of 100 bytes, in {}\n", dir.display());
    beside_the_disk(&dir, 1, "synced appends one by one, of what the disk does");
    beside_the_disk(&dir, 100, "synced groups of 100, of what the disk does");
    a_million(&dir);
    let _ = fs::remove_dir_all(&dir);
}

/// The disk and the store take turns, so that both get the same share of the machine. The disk writes as many bytes into a file that
/// was filled with zeros before, and syncs them.
fn beside_the_disk(dir: &Path, group: usize, what: &str) {
    const LEN: usize = 16 << 20;
    let path = dir.join("plain");
    fs::write(&path, vec![0; LEN]).unwrap();
    let plain = OpenOptions::new().write(true).open(&path).unwrap();
    plain.sync_all().unwrap();
    let store = Segments::open(dir.join(group.to_string())).unwrap();
    let bytes = vec![1; ROOM * group];
    let (mut at, mut ratios, mut disk, mut ours) = (0, Vec::new(), Vec::new(), Vec::new());
    for _ in 0..15 {
        let of_disk = rate(|| {
            plain.write_all_at(&bytes, at as u64).unwrap();
            plain.sync_data().unwrap();
            at = (at + bytes.len()) % (LEN - bytes.len());
        });
        let of_store = rate(|| store.append(store.range().end, &vec![&RECORD[..]; group]).unwrap());
        ratios.push(of_store / of_disk * 100.0);
        disk.push(of_disk);
        ours.push(of_store);
    }
    let detail = format!("store: {}; write + fdatasync: {}", spread(&mut ours, "/s"), spread(&mut disk, "/s"));
    Row { what, value: median(&mut ratios), unit: "%", reach: Some(90.0), detail, others: "" }.print_more();
}

/// How often it happens a second.
fn rate(mut work: impl FnMut()) -> f64 {
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < Duration::from_millis(200) {
        work();
        count += 1;
    }
    f64::from(count) / start.elapsed().as_secs_f64()
}

fn a_million(dir: &Path) {
    const COUNT: u64 = 1_000_000;
    let path: PathBuf = dir.join("groups");
    let store = Segments::open(&path).unwrap();
    let (start, mut longest) = (Instant::now(), Duration::ZERO);
    for at in (0..COUNT).step_by(100) {
        let before = Instant::now();
        store.append(at, &[&RECORD[..]; 100]).unwrap();
        longest = longest.max(before.elapsed());
    }
    let value = COUNT as f64 / start.elapsed().as_secs_f64();
    let detail = format!("a million; the longest append took {} ms", number(longest.as_secs_f64() * 1e3));
    let what = "records in synced groups of 100";
    Row { what, value, unit: "/s", reach: Some(250_000.0), detail, others: "fjall 261,000" }.print_more();

    let mut rates: Vec<f64> = (0..7)
        .map(|_| {
            let (start, mut bytes) = (Instant::now(), 0);
            let read = store.read(0, &mut |_, found| {
                if let Found::Record(record) = black_box(found) {
                    bytes += record.len();
                }
                true
            });
            read.unwrap();
            assert_eq!(bytes, COUNT as usize * RECORD.len());
            bytes as f64 / start.elapsed().as_secs_f64() / 1e9
        })
        .collect();
    let value = median(&mut rates);
    let detail = spread(&mut rates, "GB/s");
    Row { what: "sequential read from the page cache", value, unit: "GB/s", reach: Some(1.0), detail, others: "" }
        .print_more();

    let mut positions = (0..COUNT).step_by(9_973).cycle();
    let value = 1e6 / rate(|| store.read(positions.next().unwrap(), &mut |_, _| false).unwrap());
    Row { what: "a single record anywhere", value, unit: "us", reach: None, detail: String::new(), others: "" }.print();

    drop(store);
    let mut times: Vec<f64> = (0..9)
        .map(|_| {
            let start = Instant::now();
            let store = Segments::open(&path).unwrap();
            let time = start.elapsed().as_secs_f64() * 1e3;
            assert_eq!(store.range(), 0..COUNT);
            time
        })
        .collect();
    let value = median(&mut times);
    let detail = spread(&mut times, "ms");
    Row { what: "opening it again", value, unit: "ms", reach: Some(30.0), detail, others: "" }.print();
}
