//! Collections and logs without sockets. Tests of clusters run the shipping executor in the simulator. Tests that need an exact
//! order of messages pass them [by hand](by_hand) between two replicas.

mod by_hand;
mod cache;
mod cache_packets;
mod collections;
mod distant;
mod files;
mod journals;
mod large_keys;
mod logs;
mod many_replicas;
mod replica_sets;
mod scaling;
mod shared_collections;
mod shared_texts;
mod store_faults;
mod store_patches;
mod swarm;
mod texts;

/// The seeds of a randomized test: `count` of them, unless `BRUIT_SEEDS` and `BRUIT_FIRST_SEED` choose others.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first = number("BRUIT_FIRST_SEED", 0);
    first..first + number("BRUIT_SEEDS", count)
}
