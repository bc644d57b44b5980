//! Runs each mutant with the seed that is known to catch it, from `mutant_seeds.txt`.
//!
//! A change to a protocol can change what a seed does. `make mutants` then searches for new seeds, and records them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::{env, fs};

use parking_lot::Mutex;

/// Tests run on several threads, and any of them may rewrite the file.
static FILE: Mutex<&str> = Mutex::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mutant_seeds.txt"));

/// How many seeds a search tries. Chosen.
const SEARCHED: u64 = 3000;

#[track_caller]
pub fn assert_caught(subject: &str, mutant: impl Debug, is_caught: impl Fn(u64) -> bool) {
    let name = format!("{subject} {mutant:?}");
    let recorded = read(&FILE.lock()).remove(&name);
    if recorded.is_some_and(&is_caught) {
        return;
    }
    assert!(env::var_os("BRUIT_UPDATE").is_some(), "no recorded seed catches {name}: run `make mutants` to find one");
    let seed =
        (0..SEARCHED).find(|&seed| is_caught(seed)).unwrap_or_else(|| panic!("{name} survives {SEARCHED} seeds"));
    let file = FILE.lock();
    let mut seeds = read(&file);
    seeds.insert(name, seed);
    fs::write(*file, String::from_iter(seeds.iter().map(|(name, seed)| format!("{name} {seed}\n")))).unwrap();
}

fn read(file: &str) -> BTreeMap<String, u64> {
    let text = fs::read_to_string(file).unwrap();
    let rows = text.lines().map(|line| line.rsplit_once(' ').expect("a name and a seed"));
    rows.map(|(name, seed)| (name.to_owned(), seed.parse().unwrap())).collect()
}
