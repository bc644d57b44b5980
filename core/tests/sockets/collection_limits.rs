//! Shared collections at their limits, between real nodes.

use crate::support::{LIMIT, Witness, calm, cluster, config, eventually, set};
use bruit_core::collection::messages::{KEY_MAX, VALUE_MAX};
use bruit_core::error::Code;
use bruit_core::runtime::{Collection, CollectionKind, Copies, Wait};

const LONG: Wait = Wait::For(LIMIT);

fn open(nodes: &[Witness]) -> Vec<Collection> {
    nodes.iter().map(|node| node.node.collection(CollectionKind::Map, "map").unwrap()).collect()
}

#[test]
fn the_largest_key_and_value_reach_the_others_and_a_newcomer() {
    for mode in ["tree", "rumor"] {
        let nodes = cluster(2, |config| {
            calm(config);
            set(config, "broadcast", mode);
        });
        let maps = open(&nodes);
        let (key, value) = (vec![b'k'; KEY_MAX], vec![b'v'; VALUE_MAX]);
        for _ in 0..5 {
            maps[0].put(&key, &value, None).unwrap();
            let write = maps[0].put(b"small", b"behind it", None).unwrap();
            maps[0].wait(write, Copies::All, LONG).unwrap();
        }
        let has_it =
            |map: &Collection| map.get(&key).unwrap().is_some_and(|entry| entry.value.as_deref() == Some(&value[..]));
        eventually("the other has it", || has_it(&maps[1]), || format!("{mode}: {}", maps[1].len()));
        let mut late = config("late", &[&nodes[0].address()]);
        calm(&mut late);
        set(&mut late, "broadcast", mode);
        let late = Witness::start(&late);
        let map = late.node.collection(CollectionKind::Map, "map").unwrap();
        eventually("a newcomer has it", || has_it(&map), || format!("{mode}: {}", map.len()));
        assert!(late.stat("collection_pages") > 0);
        // Writes that find no room wait for packets. A node that tried all the time would not read them.
        let busy = nodes[0].stat("broadcasts_busy");
        assert!(busy < 10_000, "{busy} broadcasts were refused for ten writes");
    }
}

#[test]
fn a_full_collection_refuses_new_keys_and_still_takes_what_others_write() {
    let nodes = cluster(2, |config| {
        calm(config);
        set(config, "collection_bytes", "1MiB");
    });
    let maps = open(&nodes);
    let refused =
        (0..10_000).find_map(|n| maps[0].put(format!("{n}").as_bytes(), &[7; 1_000], None).err().map(|e| (n, e)));
    let (count, error) = refused.expect("there is a limit");
    assert_eq!(error.code, Code::Limit, "{error}");
    assert!((700..1_000).contains(&count), "{count} entries of 1,000 bytes in 1 MiB");
    assert!(maps[0].get(format!("{count}").as_bytes()).unwrap().is_none());
    maps[0].put(b"0", b"a value that was there can change", None).unwrap();
    eventually("all is there", || maps[1].len() == count, || format!("{} of {count}", maps[1].len()));
    maps[0].delete(b"1").unwrap();
    maps[0].put(b"new", &[7; 100], None).unwrap();
    assert!(nodes[0].stat("collection_bytes") <= 1 << 20);
    assert_eq!((nodes[0].stat("collections"), nodes[0].stat("collection_keys")), (1, count as u64));
}
