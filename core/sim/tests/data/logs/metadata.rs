//! Opens a log whose file of values has lost its end, so that the index, the checkpoint or the positions are outdated.

use bruit_proto::log::replica::Settings;
use bruit_proto::log::store::Found;
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_store::segments::Segments;

use super::messages::{Replica, settings};
use super::*;
use crate::data::by_hand::{START, hand};

fn open(id: u64, events: u64, disk: &Disk) -> Replica<Segments> {
    let store = Segments::open_on(disk.directory(), 1024..=1024).unwrap();
    store.salvage_values("").unwrap();
    let keep = Keep { events, ..Keep::ALL };
    Replica::with(Settings { keep, ..settings(id) }, Rules::default(), Arc::new(store))
}

fn check_outdated(intact: &Replica<Segments>, damaged: &Replica<Segments>) -> Verdict {
    let (known, floor) = (damaged.log.known(), damaged.log.floor());
    if let Some(dot) = floor.iter().find(|&dot| !intact.log.floor().covers(dot)) {
        return Err(format!("{dot:?} has expired too early"));
    }
    let mut needed = Vec::new();
    let name_predecessors = &mut |_, found: Found<'_>| {
        if let Found::Record(bytes) = found
            && let Ok(Record::Event(event)) = Record::read(bytes)
        {
            needed.extend(event.seen);
        }
        true
    };
    damaged.store.read(0, name_predecessors).unwrap();
    if damaged.store.get("checkpoint") == intact.store.get("checkpoint") {
        needed.extend(intact.log.known().iter());
    }
    needed.iter().find(|&&dot| !known.covers(dot)).map_or(Ok(()), |dot| Err(format!("{dot:?} would be fetched again")))
}

/// An expired event that the log had forgotten would return after its successors, and readers would get it twice.
#[test]
fn expired_events_stay_expired_wherever_the_values_end() {
    for seed in seeds(4) {
        let (disk, mut rng, kept) = (Disk::new(seed), Rng::new(seed), [4, 25][seed as usize % 2]);
        let mut intact = open(1, kept, &disk);
        for round in 0..6 {
            for id in [2 + 2 * round, 3 + 2 * round] {
                hand(START, id, &mut intact, &Replica::new(id).append(&vec!["a"; 1 + rng.index(30)]));
                intact.append(&vec!["a"; rng.index(2) * rng.index(30)]);
            }
            intact.call(START, |log, out| log.tidy(START, out));
            let mut len = 0;
            disk.damage("values", |bytes| len = bytes.iter().rposition(|&byte| byte != 0).unwrap());
            for end in (0..len).step_by(64) {
                let copy = disk.back_up(seed);
                copy.damage("values", |bytes| bytes[end..].fill(0));
                let verdict = check_outdated(&intact, &open(99, kept, &copy));
                assert_eq!(verdict, Ok(()), "seed {seed}, round {round}, {end} of {len} bytes");
            }
        }
    }
}
