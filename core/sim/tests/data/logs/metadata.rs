//! Opens a log whose file of values is damaged, so that the index, the checkpoint or the positions are outdated or absent.

use bruit_proto::log::replica::Settings;
use bruit_proto::log::store::Found;
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;

use super::messages::{Replica, settings};
use super::*;
use crate::data::by_hand::{START, hand, settle};

fn open(id: u64, keep: Keep, disk: &Disk) -> Replica<Segments> {
    let store = Segments::open_on(disk.directory(), 1024..=1024).unwrap();
    store.salvage_values("reader/").unwrap();
    Replica::with(Settings { keep, ..settings(id) }, Rules::default(), Arc::new(store))
}

fn last(events: u64) -> Keep {
    Keep { events, ..Keep::ALL }
}

fn tidy(replica: &mut Replica<Segments>) {
    replica.call(START, |log, out| log.tidy(START, out));
}

fn retained(replica: &Replica<Segments>) -> Vec<Dot> {
    let mut dots = Vec::new();
    let collect = &mut |_, found: Found<'_>| {
        if let Found::Record(bytes) = found {
            dots.extend(Record::dot(bytes).filter(|&dot| !replica.log.floor().covers(dot)));
        }
        true
    };
    replica.store.read(0, collect).unwrap();
    dots
}

/// Damages copies of the disk at every 64th byte of the values, and opens each copy twice.
fn check_all_damage(seed: u64, disk: &Disk, keep: Keep, intact: &Replica<Segments>) {
    let state = |replica: &Replica<Segments>| {
        let (log, events) = (&replica.log, retained(replica));
        (log.known().clone(), log.floor().clone(), events, log.size().0, log.counts().gaps)
    };
    let mut len = 0;
    disk.damage("values", |bytes| len = bytes.iter().rposition(|&byte| byte != 0).unwrap());
    for (at, width) in (0..len).step_by(64).flat_map(|at| [(at, usize::MAX), (at, 512)]) {
        let copy = disk.back_up(seed);
        copy.damage("values", |bytes| bytes.iter_mut().skip(at).take(width).for_each(|byte| *byte = 0));
        for id in [98, 99] {
            let mut damaged = open(id, keep, &copy);
            let place = format!("seed {seed}, opening {id}, {width} zeros at {at} of {len}");
            assert_eq!(state(&damaged), state(intact), "{place}");
            damaged.call(START, |log, out| log.checkpoint(out));
        }
    }
}

/// A deleted event that the log had forgotten would return after its successors, and readers would get it twice.
#[test]
fn deleted_events_stay_deleted_wherever_the_values_are_damaged() {
    let limits = [last(4), last(25), Keep { of_topic: 2, ..Keep::ALL }];
    for seed in seeds(3) {
        let (disk, mut rng, keep) = (Disk::new(seed), Rng::new(seed), limits[seed as usize % 3]);
        for opening in 0..3 {
            let mut intact = open(100 + opening, keep, &disk);
            // The backup now lacks the jump of this opening's positions.
            intact.append(&["a"]);
            intact.call(START, |log, out| log.checkpoint(out));
            intact.append(&["a"]);
            intact.call(START, |log, out| log.checkpoint(out));
            check_all_damage(seed, &disk, keep, &intact);
            // No retained event names these writers for long.
            for id in (2..5).map(|id| id + 3 * opening) {
                hand(START, id, &mut intact, &Replica::new(id).append(&vec!["a"; 1 + rng.index(30)]));
                intact.append(&vec!["a"; rng.index(2) * rng.index(30)]);
                tidy(&mut intact);
            }
            check_all_damage(seed, &disk, keep, &intact);
        }
    }
}

#[test]
fn a_new_replica_remembers_what_had_expired_before_it_joined() {
    let (disk, mut source) = (Disk::new(1), open(1, last(4), &Disk::new(2)));
    hand(START, 2, &mut source, &Replica::new(2).append(&["a"]));
    source.append(&["a"; 30]);
    tidy(&mut source);
    let mut joiner = open(3, Keep::ALL, &disk);
    settle(0, &mut joiner, &mut source);
    tidy(&mut joiner);
    assert_eq!((joiner.log.floor(), joiner.log.floor().len()), (source.log.floor(), 2));
    check_all_damage(1, &disk, Keep::ALL, &joiner);
}
