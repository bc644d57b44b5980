//! Adds ephemeral elements to the set, and checks that they come and go with their owners.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Checked, Object, Trial};
use crate::NodeIndex;
use bruit_proto::crdt::batch::{Operation, Write};
use bruit_proto::crdt::entries::{Entry, Owner};
use bruit_proto::sorted::SortedSet;

const SET: Object = 1;
const PREFIX: u8 = b'~';

/// The elements that each opening has added and not removed.
pub(super) type Present = SortedSet<(Owner, u8)>;

impl Trial<'_> {
    pub(super) fn change_presence(&mut self, i: NodeIndex) {
        let (key, is_added) = ([PREFIX, self.rng.below(3) as u8], self.rng.chance(2, 3));
        let mut write = Write::new(&key, if is_added { Operation::Insert } else { Operation::Delete });
        write.is_ephemeral = is_added;
        if self.is_open(i, SET) {
            let owner = self.world.use_replica(i, self.ids[SET], |set, now| {
                set.write_all(now, &[write], &mut Vec::new()).map(|_| set.owner())
            });
            let element = (owner.expect("it is open").expect("it fits"), key[1]);
            _ = if is_added { self.present.insert(element) } else { self.present.remove(&element) };
        }
    }

    pub(super) fn check_presence(&self, i: NodeIndex) -> Checked {
        let Some(set) = self.world.replica(i, self.ids[SET]) else { return Ok(()) };
        let shown = || {
            set.entries()
                .with_prefix(&[PREFIX])
                .flat_map(Entry::siblings)
                .filter(|one| one.is_shown(self.world.now().mono))
        };
        let mut dead = set.acks().replicas.peers().iter().filter(|peer| !peer.is_live);
        match dead.find(|peer| shown().any(|one| one.owner() == Some(Owner::new(peer.writer.get())))) {
            Some(peer) => Err(format!("n{i} shows an ephemeral element of {}, which it lists as dead", peer.name)),
            None => Ok(()),
        }
    }

    /// In the end a replica shows the elements of the running openings, and keeps no others.
    pub(super) fn wrong_presence(&self, i: NodeIndex) -> Option<String> {
        let owners: Vec<_> =
            self.running().into_iter().filter_map(|j| Some(self.world.replica(j, self.ids[SET])?.owner())).collect();
        let expected = self
            .present
            .iter()
            .filter(|(owner, _)| owners.contains(owner))
            .map(|&(owner, key)| (Some(owner), key, true));
        let (entries, now) =
            (self.world.replica(i, self.ids[SET])?.entries().with_prefix(&[PREFIX]), self.world.now().mono);
        let found: SortedSet<_> = entries
            .flat_map(|entry| entry.siblings().map(|one| (one.owner(), entry.key[1], one.is_shown(now))))
            .collect();
        (!expected.eq(found.iter().copied())).then(|| format!("n{i} has the wrong ephemeral elements: {found:?}"))
    }
}
