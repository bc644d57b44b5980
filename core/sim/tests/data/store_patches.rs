//! Reads of a repaired store while compaction removes some of its records.

use std::collections::BTreeMap;
use std::ops::Range;

use bruit_proto::log::store::{Found, Store};
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;

use crate::data::store_faults::{each_history, open, read_all};

const RECORDS: u64 = 200;

/// The damage always includes these positions.
const DAMAGED: Range<u64> = 40..55;

fn record(position: u64) -> Vec<u8> {
    vec![position as u8 + 1; 100]
}

/// A store in which patches replace a damaged range and two removed ones.
fn repaired(disk: &Disk, rng: &mut Rng) -> Segments {
    let store = open(disk).unwrap();
    (0..RECORDS).for_each(|at| store.append(at, &[&record(at)]).unwrap());
    drop(store);
    disk.damage("segment-00000002", |bytes| bytes[500 + rng.index(500)..][..3_000].fill(0));
    let store = open(disk).unwrap();
    let all = read_all(&store);
    assert!(all.range(DAMAGED).all(|(_, found)| found.is_none()));
    let damaged = all.into_iter().filter(|(_, found)| found.is_none());
    store.refill(damaged.map(|(at, _)| (at, record(at))).collect()).unwrap();
    for range in [100..110, 150..180] {
        store.remove(&Vec::from_iter(range.clone())).unwrap();
        store.refill(range.map(|at| (at, record(at))).collect()).unwrap();
    }
    assert_eq!(disk.list().iter().filter(|(name, _)| name.starts_with("patch")).count(), 3);
    store
}

fn assert_keeps_the_rest(found: &BTreeMap<u64, Option<Vec<u8>>>, removed: &[u64]) {
    for at in (0..RECORDS).filter(|at| !removed.contains(at)) {
        assert!(found.get(&at) == Some(&Some(record(at))), "record {at} reads as {:?}", found.get(&at));
    }
}

#[test]
#[ignore = "slow"]
fn a_removal_during_a_read_hides_no_other_record() {
    each_history(300, |seed| {
        let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
        let store = repaired(&disk, &mut rng);
        let (trigger, share) = (rng.below(RECORDS), 1 + rng.below(9));
        let removed = Vec::from_iter((0..RECORDS).filter(|_| rng.below(10) < share));
        let mut all = BTreeMap::new();
        let read = store.read(0, &mut |at, found| {
            assert!(all.keys().next_back() < Some(&at), "record {at} is out of order");
            all.insert(at, if let Found::Record(record) = found { Some(record.to_vec()) } else { None });
            if at == trigger {
                store.remove(&removed).unwrap();
            }
            true
        });
        read.unwrap();
        assert_keeps_the_rest(&all, &removed);
        assert_eq!(all.iter().find(|(_, found)| found.is_none()), None, "repaired damage has reappeared");
    });
}

/// The failure freezes each state that a concurrent reader could see.
#[test]
#[ignore = "slow"]
fn an_unfinished_removal_uncovers_no_damage() {
    each_history(300, |seed| {
        let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
        let store = repaired(&disk, &mut rng);
        // A failed write can tear the header of an intact record, which would be new damage.
        let removed = Vec::from_iter(DAMAGED.filter(|_| rng.chance(1, 4)));
        disk.fail_after(rng.below(8));
        let _ = store.remove(&removed);
        disk.cancel_faults();
        let all = read_all(&store);
        assert_keeps_the_rest(&all, &removed);
        assert_eq!(all.iter().find(|(_, found)| found.is_none()), None, "repaired damage has reappeared");
    });
}

#[test]
#[ignore = "slow"]
fn removed_records_of_a_patch_stay_removed_after_a_restart() {
    each_history(100, |seed| {
        let (mut rng, disk) = (Rng::new(seed), Disk::new(seed));
        let store = repaired(&disk, &mut rng);
        let removed = Vec::from_iter((0..RECORDS).filter(|_| rng.chance(1, 4)));
        store.remove(&removed).unwrap();
        disk.lose_power();
        let all = read_all(&open(&disk).unwrap());
        assert_keeps_the_rest(&all, &removed);
        assert_eq!(removed.iter().find(|at| all.contains_key(at)), None);
    });
}

#[test]
fn a_read_sees_a_patch_that_was_written_after_it_began() {
    let disk = Disk::new(1);
    let store = open(&disk).unwrap();
    (0..RECORDS).for_each(|at| store.append(at, &[&record(at)]).unwrap());
    for (trigger, range) in [(0, 40..50), (60, RECORDS - 10..RECORDS)] {
        let mut positions = Vec::new();
        let read = store.read(0, &mut |at, _| {
            positions.push(at);
            if at == trigger {
                store.refill(range.clone().map(|at| (at, record(at))).collect()).unwrap();
                store.remove(&[range.start]).unwrap();
            }
            true
        });
        read.unwrap();
        assert!(range.skip(1).all(|at| positions.contains(&at)) && positions.is_sorted_by(|a, b| a < b));
    }
}
