//! Shared collections at their limits, between real nodes.

use crate::support::{LIMIT, Witness, calm, cluster, config, eventually, set};
use bruit_core::crdt::messages::{KEY_MAX, VALUE_MAX};
use bruit_core::error::Code;
use bruit_core::runtime::{Collection, CollectionKind, Copies, Operation, Wait, Write};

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

#[test]
fn values_do_not_grow_beyond_the_limit_of_their_collection() {
    let nodes = cluster(1, |config| set(config, "collection_bytes", "1MiB"));
    let map = &open(&nodes)[0];
    (0..100).for_each(|n| _ = map.put(&[n], b"small", None).unwrap());
    let grown = (0..100).take_while(|&n| map.put(&[n], &[7; 100_000], None).is_ok()).count();
    assert_eq!((grown, nodes[0].stat("collection_writes_refused")), (10, 1));
    assert_eq!(map.get(&[10]).unwrap().unwrap().value.as_deref(), Some(&b"small"[..]));
    map.put(&[0], &[8; 100_000], None).expect("it is as large as before");
}

#[test]
fn a_member_that_has_used_up_its_share_leaves_room_for_the_others() {
    let nodes = cluster(2, |config| {
        calm(config);
        set(config, "collection_own_bytes", "100KiB");
    });
    let maps = open(&nodes);
    let put = |by: usize, key: u8| maps[by].put(&[key], &[7; 10_000], None);
    (0..10).for_each(|key| _ = put(0, key).unwrap());
    let error = put(0, 10).unwrap_err();
    assert!(error.code == Code::Limit && error.text.contains("collection_own_bytes"), "{error}");
    assert_eq!((maps[0].len(), nodes[0].stat("collection_writes_refused")), (10, 1));
    maps[0].wait(0, Copies::Others(1), LONG).unwrap();

    // A value that the other member replaces counts there from then on.
    maps[1].wait(put(1, 0).unwrap(), Copies::Others(1), LONG).unwrap();
    put(0, 10).unwrap();
    assert_eq!(put(0, 0).unwrap_err().code, Code::Limit);
    put(0, 1).expect("it replaces a value of its own");
}

#[test]
fn a_batch_needs_room_only_for_what_it_adds() {
    for option in ["collection_bytes", "collection_own_bytes"] {
        let nodes = cluster(1, |config| set(config, option, "1MiB"));
        let (map, large) = (&open(&nodes)[0], vec![7; 100_000]);
        let keys: Vec<[u8; 1]> = (0..11).map(|n| [n]).collect();
        let puts: Vec<Write> = keys.iter().map(|key| Write::new(key, Operation::Put(&large))).collect();
        map.write_all(&[puts[0]; 20]).expect("one value stays");
        map.write_all(&puts[..9]).unwrap();
        map.write_all(&puts[..10]).expect("nine of them replace values of their size");
        map.delete(&keys[9]).unwrap();
        let error = map.write_all(&puts).unwrap_err();
        assert!(error.text.starts_with("writes[10]: ") && error.text.contains(option), "{error}");
        assert_eq!(map.len(), 9);
    }
}
