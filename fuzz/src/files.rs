//! Damage in the files of an event log. A store that opens them finds records, damage or an error, and goes on from there.

use bruit_core::log::store::{Found, Store, Stored};
use bruit_core::runtime::store::segments::Segments;
use bruit_core::sim::disk::Disk;

use crate::script::Script;

fn open(disk: &Disk) -> Stored<Segments> {
    Segments::open_on(disk.directory(), 4 << 10..=16 << 10)
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    let disk = Disk::new(1);
    let mut store = Some(open(&disk).expect("the disk is empty"));
    for _ in 0..100 {
        if script.is_over() {
            break;
        }
        if let Some(store) = &store {
            (0..3).for_each(|_| write(store, &mut script));
        }
        if script.below(3) == 0 {
            drop(store.take());
            damage(&disk, &mut script);
            store = open(&disk).ok();
            store.iter().for_each(read);
        }
    }
}

/// Each of these may fail, because the disk may have anything.
fn write(store: &Segments, script: &mut Script<'_>) {
    let end = store.range().end;
    match script.below(8) {
        0..4 => {
            let (record, count) = (script.part(), 1 + script.below(32));
            let _ = store.append(end.saturating_add(script.number().min(1 << 40)), &vec![record; count]);
        }
        4 => _ = store.cut(end.saturating_sub(script.number())),
        5 => _ = store.remove(&[end.saturating_sub(script.number().saturating_add(1)), end.saturating_sub(1)]),
        6 => _ = store.mend(end.saturating_sub(script.number().saturating_add(1)), script.part()),
        _ => _ = store.set(["", "a", "index"][script.below(3)], script.part()),
    }
}

fn read(store: &Segments) {
    let (mut last, range) = (None, store.range());
    let each = &mut |position, _: Found<'_>| {
        assert!(last < Some(position) && position < range.end, "{position} follows {last:?} in {range:?}");
        last = Some(position);
        true
    };
    let _ = (store.read(0, each), store.get("index"));
}

pub(crate) fn damage(disk: &Disk, script: &mut Script<'_>) {
    let files: Vec<(String, u64)> = disk.list().into_iter().filter(|(_, len)| *len > 0).collect();
    for _ in 0..=script.below(3) {
        let Some((name, len)) = files.get(script.below(256) % files.len().max(1)) else { return };
        let (at, part) = (script.short() % *len as usize, script.part());
        disk.damage(name, |bytes| {
            let end = bytes.len().min(at + part.len());
            bytes[at..end].copy_from_slice(&part[..end - at]);
        });
    }
    if script.below(4) == 0 {
        disk.lose_power();
    }
}
