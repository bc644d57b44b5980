//! Stores the groups' progress at a cost that follows what has changed.
//!
//! The progress names every past writer, so a large one is stored as a snapshot and three levels of deltas, as in an
//! LSM tree. A save rewrites the first level, which is merged into the next when it is full. Loading joins all four
//! values. Joining is idempotent, so a level that was merged need not be erased.
//!
//! The snapshot is also rewritten when a group is created or deleted. Release 0.1.2 reads only its first part, so it is
//! rewritten for a purge and when the log closes, too.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::options::GroupKey;
use super::progress::{Ledger, Letters, Life, Progress, Unsaved};
use crate::recovery::{decode, encode};
use crate::store::Stored;

/// A stale value is harmless, so the names have the prefix of the values that survive a salvage.
const SNAPSHOT: &str = "reader/\u{1}groups";

/// The name of each level, and its capacity in bytes. Not derived.
const LEVELS: [(&str, usize); 3] =
    [("reader/\u{1}groups+0", 512), ("reader/\u{1}groups+1", 8 << 10), ("reader/\u{1}groups+2", 128 << 10)];

/// A value has these two parts. Only the second lists deleted groups.
type Entries = Vec<(GroupKey, Progress)>;
type Additions = Vec<(GroupKey, Life, Letters)>;

#[derive(Debug, Default)]
pub struct Storage {
    levels: [BTreeMap<GroupKey, Progress>; LEVELS.len()],
    /// The size of the stored snapshot, or 0 if the next save must write one.
    snapshot_bytes: usize,
    /// The stored snapshot lacks changes.
    is_stale: bool,
    /// A save is due even without further changes.
    is_due: bool,
}

impl Storage {
    /// `get` reads a stored value.
    pub fn load(get: impl Fn(&str) -> Stored<Option<Vec<u8>>>) -> Stored<(Storage, BTreeMap<GroupKey, Ledger>)> {
        let groups = |name| Ok(get(name)?.map(|value| read(&value)).unwrap_or_default());
        let ledger = |(key, (life, all))| (key, Ledger { life, all, ..Ledger::default() });
        let mut ledgers = BTreeMap::from_iter(groups(SNAPSHOT)?.into_iter().map(ledger));
        let mut storage = Storage::default();
        for (name, _) in LEVELS {
            for (key, (life, delta)) in groups(name)? {
                if let Some(ledger) = ledgers.get_mut(&key).filter(|ledger| ledger.life.generation == life.generation) {
                    storage.is_stale |= !delta.without(&ledger.all).is_empty();
                    ledger.all.join(&delta);
                }
            }
        }
        Ok((storage, ledgers))
    }

    /// Takes the unsaved changes, and returns the name and the value to store for them.
    pub fn take_unsaved(&mut self, ledgers: &mut [(&GroupKey, &mut Ledger)]) -> Option<(&'static str, Vec<u8>)> {
        for (key, ledger) in ledgers.iter_mut() {
            match core::mem::take(&mut ledger.unsaved) {
                Unsaved::Nothing => continue,
                Unsaved::Delta(delta, _) if !key.name.is_empty() => {
                    self.levels[0].entry((*key).clone()).or_default().join(&delta)
                }
                Unsaved::All if !key.name.is_empty() => _ = self.levels[0].insert((*key).clone(), ledger.all.clone()),
                _ => self.snapshot_bytes = 0,
            }
            self.is_due = true;
        }
        if !core::mem::take(&mut self.is_due) {
            return None;
        }
        let level = self.level(ledgers);
        self.is_stale = level.is_some();
        level.or_else(|| {
            let snapshot = write(ledgers.iter().map(|(key, ledger)| (*key, ledger.life, &ledger.all)));
            (self.levels, self.snapshot_bytes) = (Default::default(), snapshot.len());
            Some((SNAPSHOT, snapshot))
        })
    }

    pub fn on_save_failed(&mut self) {
        (self.snapshot_bytes, self.is_due) = (0, true);
    }

    /// Makes the next save write everything to the snapshot.
    pub fn compact(&mut self) {
        (self.snapshot_bytes, self.is_due) = (0, self.is_due || self.is_stale);
    }

    /// The first level with room for the changes, unless a snapshot costs about as much.
    fn level(&mut self, ledgers: &[(&GroupKey, &mut Ledger)]) -> Option<(&'static str, Vec<u8>)> {
        if self.snapshot_bytes <= LEVELS[0].1 {
            return None;
        }
        let mut lower = BTreeMap::<GroupKey, Progress>::new();
        for (level, (name, capacity)) in self.levels.iter_mut().zip(LEVELS) {
            lower.into_iter().for_each(|(key, delta)| level.entry(key).or_default().join(&delta));
            let value = write(ledgers.iter().filter_map(|(key, ledger)| Some((*key, ledger.life, level.get(*key)?))));
            if value.len() <= capacity.min(self.snapshot_bytes / 2) {
                return Some((name, value));
            }
            lower = core::mem::take(level);
        }
        None
    }
}

fn write<'a>(groups: impl Iterator<Item = (&'a GroupKey, Life, &'a Progress)>) -> Vec<u8> {
    let (mut entries, mut additions) = (Vec::new(), Vec::new());
    for (key, life, progress) in groups.filter(|(_, life, progress)| *life != Life::default() || !progress.is_empty()) {
        entries.extend((life.exists || !progress.is_empty()).then_some((key, progress)));
        additions.push((key, life, &progress.letters));
    }
    encode(&(entries, additions))
}

fn read(value: &[u8]) -> BTreeMap<GroupKey, (Life, Progress)> {
    let (entries, additions): (Entries, Additions) =
        decode(value).unwrap_or_else(|| (decode(value).unwrap_or_default(), Vec::new()));
    let released = Life { exists: true, ..Life::default() };
    let mut groups = BTreeMap::from_iter(entries.into_iter().map(|(key, progress)| (key, (released, progress))));
    for (key, life, letters) in additions {
        let group = groups.entry(key).or_default();
        (group.0, group.1.letters) = (life, letters);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dot_set::DotSet;
    use bruit_base::rng::{Rng, mix};
    use bruit_data::replication::version_vector::{Dot, Writer};

    #[derive(Default)]
    struct Replica {
        storage: Storage,
        ledger: Ledger,
        values: BTreeMap<&'static str, Vec<u8>>,
    }

    fn key() -> GroupKey {
        GroupKey { name: "group".into(), ..GroupKey::default() }
    }

    fn first_of(writer: u64) -> Dot {
        Dot { writer: Writer::new(mix(writer) | 1).unwrap(), seq: 1 }
    }

    impl Replica {
        /// Returns the number of bytes written.
        fn save(&mut self) -> usize {
            let Some((name, value)) = self.storage.take_unsaved(&mut [(&key(), &mut self.ledger)]) else { return 0 };
            self.values.entry(name).insert_entry(value).get().len()
        }

        fn restart(&mut self) {
            let (storage, mut ledgers) = Storage::load(|name| Ok(self.values.get(name).cloned())).unwrap();
            (self.storage, self.ledger) = (storage, ledgers.remove(&key()).unwrap());
        }
    }

    #[test]
    fn a_restart_finds_all_saved_progress() {
        let (mut replica, mut rng) = (Replica::default(), Rng::new(1));
        for _ in 0..600 {
            for _ in 0..=rng.below(4).pow(3) {
                let dot = Dot { seq: 1 + rng.below(4), ..first_of(rng.below(2000)) };
                match rng.index(4) {
                    1 => replica.ledger.add_dead_letter(dot),
                    0 => replica.ledger.set_attempts(dot, rng.below(3) as u32, 0),
                    _ => replica.ledger.finish((dot, dot.seq)),
                }
            }
            if rng.chance(1, 200) {
                replica.ledger.merge_life(Life { generation: replica.ledger.life.generation + 1, ..Life::default() });
            }
            if rng.chance(1, 100) {
                replica.storage.take_unsaved(&mut [(&key(), &mut replica.ledger)]);
                replica.storage.on_save_failed();
            }
            replica.save();
            if rng.chance(1, 60) {
                let before = replica.ledger.all.digest();
                replica.restart();
                assert_eq!(replica.ledger.all.digest(), before);
            }
        }
        assert!(replica.values.contains_key(LEVELS[1].0));
    }

    #[test]
    fn a_job_costs_little_however_many_writers_have_come_and_gone() {
        let mut replica = Replica::default();
        (0..10_000).for_each(|writer| replica.ledger.finish((first_of(writer), 1)));
        assert!(replica.save() > 100_000);
        let job = |writer| {
            replica.ledger.finish((first_of(writer), 1));
            replica.save()
        };
        assert!((10_000..11_000).map(job).sum::<usize>() < 1000 * 500);

        replica.restart();
        replica.storage.compact();
        replica.save();
        let released: Entries = decode(&replica.values[SNAPSHOT]).unwrap();
        assert_eq!(released[0].1.done.count(), 11_000);
    }

    #[test]
    fn the_value_of_release_0_1_2_opens() {
        let mut replica = Replica::default();
        replica.values.insert(SNAPSHOT, [&[1, 1, 5][..], b"group", &[0, 1, 7, 1, 3, 1, 7, 4, 1, 2, 0]].concat());
        replica.restart();
        let first = Dot { writer: Writer::new(7).unwrap(), seq: 1 };
        assert!(replica.ledger.life.exists);
        assert_eq!(replica.ledger.all.done, DotSet::from_iter([(first, 3)]));
        assert_eq!(replica.ledger.all.attempts(Dot { seq: 4, ..first }).count, 2);
    }
}
