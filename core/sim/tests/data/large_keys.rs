//! Keys with many values, and snapshots of many keys.

use std::collections::BTreeSet;

use bruit_proto::crdt::replica::Kind;
use bruit_proto::rng::Rng;

use crate::data::by_hand::*;

#[test]
#[ignore = "slow"]
fn a_key_with_many_values_reaches_a_newcomer_in_bounded_messages() {
    let [mut source, mut newcomer] = [1, 2].map(|id| replica(Kind::Map, id, PAGE));
    for id in 10..40 {
        let mut writer = replica(Kind::Map, id, PAGE);
        writer.put(START, b"report", &vec![id as u8; 200_000], None).unwrap();
        hand(START, id, &mut source, &deltas(START, &mut writer));
    }
    let mut requests = newcomer.on_peer(START, 1).messages;
    while !requests.is_empty() {
        let replies = hand(START, 2, &mut source, &requests).messages;
        assert!(replies.iter().all(|reply| reply.len() < 512 << 10));
        requests = hand(START, 1, &mut newcomer, &replies).messages;
    }
    assert!(newcomer.is_complete() && newcomer.entries().values() == 30);
    assert!(newcomer.siblings(START.mono, b"report") == source.siblings(START.mono, b"report"));
}

#[test]
fn a_snapshot_has_the_keys_of_its_first_moment_whatever_changes_between_its_pages() {
    let (mut rng, mut map, mut plain) = (Rng::new(1), replica(Kind::Map, 1, PAGE), BTreeSet::new());
    for _ in 0..200 {
        let (snapshot, mut read) = (map.snapshot(START.mono, &[1]), Vec::new());
        let expected: Vec<Vec<u8>> = plain.range(vec![1]..vec![2]).cloned().collect();
        while let Some(page) = map.next_keys(&snapshot, rng.index(8)) {
            read.extend(page.iter().map(|key| key.to_vec()));
            for _ in 0..rng.below(40) {
                let key = vec![rng.below(3) as u8, rng.below(100) as u8];
                if rng.chance(1, 2) {
                    map.put(START, &key, b"", None).unwrap();
                    plain.insert(key);
                } else {
                    map.delete(START, &key).unwrap();
                    plain.remove(&key);
                }
            }
        }
        assert_eq!(read, expected);
    }
}
