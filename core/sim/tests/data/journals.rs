//! The records of journals: reloading, damage, and files of format 1. The data swarm covers the files themselves.

mod full_disk;
mod records;

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use bruit_proto::crdt::entries::Entry;
use bruit_proto::crdt::journal::{FORMAT, Journal, Mutant, Progress};
use bruit_proto::crdt::messages::{Message, Outline, PageWriter, Raw, Stored};
use bruit_proto::crdt::replica::{Kind, Replica, Settings};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Now};

use self::records::{Records, load, successor};
use crate::data::by_hand::*;

/// Two empty replicas, of each kind in turn.
fn pair(seed: u64) -> [Replica; 2] {
    let kind = [Kind::Map, Kind::Set, Kind::Counter, Kind::Counter, Kind::Text][seed as usize % 5];
    let window = if seed % 5 == 3 { 3_600_000 * MS } else { Duration::ZERO };
    [11, 12].map(|id| Replica::new(Settings { window, ..settings(kind, id, SMALL_PAGE) }, id))
}

fn write(replica: &mut Replica, now: Now, rng: &mut Rng) {
    let (key, drawn) = (format!("k{}", rng.below(12)), rng.below(10));
    let ttl = (drawn == 3).then_some(3_600_000 * MS);
    let len = replica.text().map_or(0, |text| text.len());
    let at = rng.index(len + 1);
    let written = match (replica.settings().kind, drawn) {
        (Kind::Text, 0..3) => replica.delete_text(now, at..len.min(at + 3)),
        (Kind::Text, _) => replica.insert_text(now, at, &key),
        (Kind::Counter, _) => replica.add(now, key.as_bytes(), drawn as i64 - 3),
        (_, 0..3) => replica.delete(now, key.as_bytes()).map(Option::unwrap_or_default),
        (Kind::Map, _) => replica.put(now, key.as_bytes(), &rng.next_u64().to_le_bytes(), ttl),
        _ => replica.insert(now, key.as_bytes(), ttl),
    };
    written.unwrap();
}

/// Restarts a replica from records, as the writer `id`.
fn restart(replica: &mut Replica, id: u64, format: u8, records: Vec<Vec<u8>>, mutant: Option<Mutant>) -> Records {
    *replica = successor(replica.settings(), id);
    Records::open(replica, START, format, records, mutant)
}

/// One replica has a journal. It writes, gets some deltas of the other, catches up in part, and crashes. [`Records::step`] checks
/// the invariant.
fn history(seed: u64, mutant: Option<Mutant>) {
    let (mut rng, [mut a, mut b]) = (Rng::new(seed), pair(seed));
    let mut file = Records::open(&mut a, START, FORMAT, Vec::new(), mutant);
    for step in 0..120 {
        match rng.below(20) {
            0 => file = restart(&mut a, 100 + step, FORMAT, file.records.clone(), mutant),
            1..4 => {
                hand(START, a.id(), &mut b, &deltas(START, &mut a));
                a.on_peer(START, b.id());
                let mut pull =
                    call(&mut a, |a, out| a.exchange(START, None, out).into_iter().for_each(|id| a.stop_exchange(id)));
                for _ in 0..rng.below(6) {
                    let page = hand(START, a.id(), &mut b, &pull.messages);
                    pull = hand(START, b.id(), &mut a, &page.messages);
                }
            }
            4..12 => {
                (0..1 + rng.below(4)).for_each(|_| write(&mut b, START, &mut rng));
                let deltas = deltas(START, &mut b);
                if rng.chance(2, 3) {
                    hand(START, b.id(), &mut a, &deltas);
                }
            }
            _ => (0..1 + rng.below(4)).for_each(|_| write(&mut a, START, &mut rng)),
        }
        file.step(&mut a, START, &mut rng);
    }
}

#[test]
#[ignore = "slow"]
fn reloading_the_journal_gives_the_state_of_the_replica() {
    for seed in crate::seeds(25) {
        assert!(catch_unwind(|| history(seed, None)).is_ok(), "seed {seed}");
    }
    for mutant in [Mutant::SkipsDeletions, Mutant::TrustsSnapshot, Mutant::LoadsUncommitted] {
        crate::mutants::assert_caught("journal", mutant, |seed| catch_unwind(|| history(seed, Some(mutant))).is_err());
    }
}

#[test]
fn a_key_survives_a_crash_between_the_deltas_of_a_backlog() {
    let [mut a, mut b] = pair(0);
    let mut file = Records::open(&mut a, START, FORMAT, Vec::new(), None);
    a.put(START, b"k", b"confirmed", None).unwrap();
    hand(START, a.id(), &mut b, &deltas(START, &mut a));
    a.put(START, b"k", b"journaled", None).unwrap();
    file.flush(&mut a, START);
    for key in [b"x", b"y", b"k"] {
        a.put(START, key, &[0; 20_000], None).unwrap();
    }
    hand(START, a.id(), &mut b, &deltas(START, &mut a)[..1]);
    restart(&mut a, 13, FORMAT, file.records, None);
    settle(0, &mut a, &mut b);
    assert_eq!([a, b].map(|replica| replica.get(START.mono, b"k").map(|item| item.dot.seq)), [Some(2); 2]);
}

fn format1_record(kind: u8, about: &[u8], message: &[u8]) -> Vec<u8> {
    [&[kind][..], &u64::MAX.to_le_bytes(), &(about.len() as u16).to_le_bytes(), about, message].concat()
}

fn delta_record(delta: &[u8]) -> Vec<u8> {
    format1_record(3, b"n1", delta)
}

fn dots(replica: &Replica) -> BTreeSet<Dot> {
    replica.entries().after(None).flat_map(Entry::siblings).map(|value| value.dot).collect()
}

#[test]
fn a_file_with_holes_loads_all_that_it_has_and_deletes_nothing_elsewhere() {
    for seed in crate::seeds(60).filter(|seed| seed % 5 != 4) {
        let (mut rng, [mut a, mut b]) = (Rng::new(seed), pair(seed));
        let (mut kept, mut in_file) = (Vec::new(), BTreeSet::new());
        for _ in 0..60 {
            let (writer, other) = if rng.chance(1, 2) { (&mut a, &mut b) } else { (&mut b, &mut a) };
            (0..1 + rng.below(4)).for_each(|_| write(writer, START, &mut rng));
            let deltas = deltas(START, writer);
            hand(START, writer.id(), other, &deltas);
            for bytes in deltas.iter().filter(|_| rng.chance(3, 4)) {
                let Ok(Some(Message::Delta(delta))) = Message::read(bytes) else { panic!("a delta") };
                in_file.extend(delta.writes.iter().map(|write| Dot { writer: delta.writer, seq: write.seq }));
                kept.push(delta_record(bytes));
            }
        }
        let live = dots(&a);
        let file = restart(&mut b, 13, 1, kept, None);
        // The holes survive the migration to the current format.
        restart(&mut b, 14, FORMAT, file.records, None);
        assert!(dots(&b).is_superset(&(&live & &in_file)), "seed {seed}");
        for entry in b.entries().after(None).filter(|_| a.settings().window.is_zero()) {
            let writers: BTreeSet<_> = entry.siblings().map(|value| value.dot.writer).collect();
            assert_eq!(writers.len(), entry.siblings().count(), "seed {seed}: a writer counts twice in {entry:?}");
        }
        settle(0, &mut a, &mut b);
        assert_eq!((dots(&a), dots(&b)), (live.clone(), live), "seed {seed}");
        assert_eq!(a.known().common(), b.known().common(), "seed {seed}");
    }
}

#[test]
fn a_deleted_orphan_stays_deleted_even_if_the_deletion_is_lost_and_all_restart() {
    let [mut a, mut b] = [11, 12].map(|id| replica(Kind::Map, id, PAGE));
    let records = [b"lost", b"kept", b"gone"].map(|key| {
        a.put(START, key, b"value", None).unwrap();
        delta_record(&deltas(START, &mut a)[0])
    });
    let mut of_a = restart(&mut a, 13, 1, records[1..].to_vec(), None);
    let mut of_b = Records::open(&mut b, START, FORMAT, Vec::new(), None);
    settle(0, &mut a, &mut b);
    assert_eq!([a.len(), b.len()], [2, 2]);

    b.delete(START, b"gone").unwrap();
    let _lost = deltas(START, &mut b);
    for (replica, file, id) in [(&mut a, &mut of_a, 14), (&mut b, &mut of_b, 15)] {
        file.flush(replica, START);
        restart(replica, id, FORMAT, file.records.clone(), None);
    }
    settle(0, &mut a, &mut b);
    assert!([a, b].iter().all(|replica| replica.list(START.mono, b"").map(|item| item.key.to_vec()).eq([b"kept"])));
}

#[test]
fn format_1_loads_any_number_of_pages_with_different_vectors() {
    let mut saved = replica(Kind::Map, 1, PAGE);
    let keys: Vec<Vec<u8>> = (0..200u8).map(|n| vec![n; usize::from(n > 0)]).collect();
    keys.iter().for_each(|key| _ = saved.put(START, key, b"value", None).unwrap());
    deltas(START, &mut saved);
    // Each page has one key, and a write comes between any two pages.
    let (mut records, mut later, mut before) = (Vec::new(), Vec::new(), VersionVector::default());
    for (n, key) in keys.iter().enumerate() {
        let (mut page, known) = (PageWriter::default(), saved.known().common().clone());
        let first = saved.entries().get(key).unwrap().first();
        page.write(
            key,
            first.dot,
            &Stored { stamp: first.stamp, left: None, value: Raw::Bytes(b"value"), owner: None },
        );
        let upto = (n + 1 < keys.len()).then_some(&key[..]);
        let page = page.finish((ID, 0), upto, &Outline::between(&before, &known), |_| "n1");
        records.push(format1_record(2, &keys[n.saturating_sub(1)], &page));
        before = known;
        saved.put(START, &keys[n / 2 + 1], b"again", None).unwrap();
        later.push(delta_record(&deltas(START, &mut saved)[0]));
    }
    records.append(&mut later);
    let mut loaded = successor(saved.settings(), 2);
    load(&mut loaded, START, 1, &records, None);
    assert_eq!((loaded.len(), loaded.entries().fingerprint()), (200, saved.entries().fingerprint()));
    assert_eq!(loaded.known(), saved.known());
}

/// The records of a map after these writes.
fn records_of(write: impl FnOnce(&mut Replica)) -> Vec<Vec<u8>> {
    let mut map = replica(Kind::Map, 1, SMALL_PAGE);
    let mut file = Records::open(&mut map, START, FORMAT, Vec::new(), None);
    write(&mut map);
    file.flush(&mut map, START);
    file.records
}

#[test]
fn records_in_another_order_count_as_damage() {
    let mut records = records_of(|map| (0..30).for_each(|key| _ = map.put(START, &[key], b"value", None).unwrap()));
    records.swap(2, 3);
    let mut map = replica(Kind::Map, 2, SMALL_PAGE);
    let loaded = load(&mut map, START, FORMAT, &records, None);
    assert!(loaded.is_damaged && !loaded.can_append && map.known().common().is_empty());
    assert!((20..30).contains(&map.len()));
}

/// A power cut kept later sectors of an unsynced transaction and lost earlier ones. The loader took that for damage, and applied a
/// part of the transaction.
#[test]
fn a_hole_in_a_transaction_without_a_commit_is_a_torn_write() {
    let mut records = records_of(|map| (0..30).for_each(|key| _ = map.put(START, &[key], b"value", None).unwrap()));
    records.pop();
    records.remove(records.len() - 2);
    let mut map = replica(Kind::Map, 2, SMALL_PAGE);
    let loaded = load(&mut map, START, FORMAT, &records, None);
    assert!(!loaded.is_damaged && !loaded.can_append && map.is_empty());
}

#[test]
fn a_ttl_runs_on_while_the_node_is_down() {
    let records = records_of(|map| _ = map.put(START, b"session", b"value", Some(10_000 * MS)).unwrap());
    let mut map = replica(Kind::Map, 2, SMALL_PAGE);
    load(&mut map, after(4_000), FORMAT, &records, None);
    assert_eq!([9_999, 10_000].map(|millis| map.get(after(millis).mono, b"session").is_some()), [true, false]);
}

#[test]
fn a_transaction_commits_even_if_writers_are_faster_than_the_journal() {
    let set = &mut replica(Kind::Set, 1, SMALL_PAGE);
    let mut journal = Journal::start(set);
    assert_eq!(journal.write(set, START, &mut Vec::new()), Progress::Partial, "the empty snapshot");
    // At first a call writes about three keys.
    let commit = (0..40u32).position(|call| {
        (0..100).for_each(|n| _ = set.insert(START, &(call * 100 + n).to_be_bytes(), None).unwrap());
        journal.write(set, START, &mut Vec::new()) == Progress::Committed
    });
    assert!(commit.is_some_and(|call| call > 0), "{commit:?}");
}
