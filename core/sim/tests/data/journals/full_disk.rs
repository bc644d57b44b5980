//! A journal on a disk that fills up, and then gets less room than a second copy would need.

use std::cell::RefCell;

use bruit_proto::crdt::journal::{JournalFile, Source};
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;

use super::records::State;
use crate::data::by_hand::{SMALL_PAGE, after, replica};

/// Longer than any backoff, in milliseconds.
const PAUSE: u64 = 20_000;

struct Member {
    map: RefCell<Replica>,
    file: JournalFile,
    millis: u64,
}

impl Member {
    /// Also returns the loader's report of damage.
    fn open(disk: &Disk, writer: u64) -> (Member, Option<String>) {
        let mut map = replica(Kind::Map, writer, SMALL_PAGE);
        let opened = JournalFile::open(disk.directory(), "map", &mut map, after(0), (1 << 20, Default::default()));
        let (file, problem) = opened.unwrap();
        (Member { map: RefCell::new(map), file, millis: 0 }, problem)
    }

    fn put(&mut self, key: u64, len: usize) {
        self.map.get_mut().put(after(self.millis), &key.to_be_bytes(), &vec![7; len], None).unwrap();
    }

    /// Returns whether everything is on disk afterwards.
    fn flush(&mut self, is_last: bool) -> bool {
        self.millis += PAUSE;
        let now = after(self.millis);
        let source = Source { lock: &|step| step(&mut self.map.borrow_mut()), clock: &|| now };
        let has_succeeded = self.file.flush(&source, is_last).is_none();
        assert_eq!((self.file.is_failing(), self.file.synced().is_some()), (!has_succeeded, has_succeeded));
        has_succeeded
    }

    fn state(&self) -> State {
        State::of(&self.map.borrow())
    }
}

fn leave_room(disk: &Disk, room: u64) {
    disk.set_room(disk.list().iter().map(|(_, len)| len).sum::<u64>() + room);
}

#[test]
fn a_full_disk_needs_room_only_for_the_unsaved_changes() {
    for seed in crate::seeds(10) {
        let (disk, mut rng) = (Disk::new(seed), Rng::new(seed));
        let (mut member, _) = Member::open(&disk, 1);
        (0..100).for_each(|key| member.put(key, 1000));
        assert!(member.flush(false));
        let mut states = vec![member.state()];
        // The room ends anywhere in a transaction, its commit included.
        for _ in 0..10 {
            leave_room(&disk, rng.below(400));
            (0..=rng.below(3)).for_each(|_| member.put(rng.below(120), rng.index(200)));
            let is_saved = member.flush(false);
            states.push(member.state());
            let (crashed, problem) = Member::open(&disk.back_up(seed), 2);
            assert!(problem.is_none_or(|text| text.contains("torn")), "seed {seed}");
            let allowed = if is_saved { &states[states.len() - 1..] } else { &states[..] };
            assert!(allowed.contains(&crashed.state()), "seed {seed}");
        }
        leave_room(&disk, 20_000);
        assert!(member.flush(rng.chance(1, 2)), "seed {seed}");
        let (reloaded, problem) = Member::open(&disk.synced(), 2);
        assert_eq!((reloaded.state(), problem), (member.state(), None), "seed {seed}");
    }
}
