//! Maps keys to partitions, and partitions to members by rendezvous hashing (Thaler and Ravishankar 1998).
//!
//! All members must agree on the owners, which therefore depend only on the members and their ranks. A backup is its
//! owner's choice alone: a later owner finds the copies by asking every member.

use alloc::vec::Vec;

use siphasher::sip::SipHasher13;

use bruit_base::id::RunId;
use bruit_base::rng::mix;
use bruit_base::wire::cache::{Location, Rank};

/// Part of the protocol. Chosen: each of ten members owns its share within about 10 %.
pub const PARTITIONS: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition(u16);

/// A set of partitions, one bit each.
#[derive(Clone, Copy, Default)]
pub struct Partitions(pub [u64; PARTITIONS / 64]);

pub struct Ring {
    owners: Vec<Option<RunId>>,
    /// The members that are not leaving, each with whether its rank is [`Rank::Owner`].
    candidates: Vec<(bool, RunId)>,
    pub fingerprint: u64,
}

/// How far another member is from this one, and so how unlikely to fail with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    SameMachine,
    /// It runs release 0.1.2.
    Unknown,
    /// Another container, or a clone of a virtual machine.
    OtherAddress,
    OtherMachine,
    OtherMachineAndAddress,
}

impl Partition {
    pub fn of(key: &[u8]) -> Partition {
        Partition::new(SipHasher13::new().hash(key) as u16)
    }

    pub fn new(number: u16) -> Partition {
        Partition(number % PARTITIONS as u16)
    }

    pub fn all() -> impl Iterator<Item = Partition> {
        (0..PARTITIONS as u16).map(Partition)
    }

    pub fn number(self) -> u16 {
        self.0
    }

    pub fn index(self) -> usize {
        self.0.into()
    }
}

impl Partitions {
    pub fn contains(&self, partition: Partition) -> bool {
        self.0[partition.index() / 64] >> (partition.index() % 64) & 1 == 1
    }

    pub fn insert(&mut self, partition: Partition) {
        self.0[partition.index() / 64] |= 1 << (partition.index() % 64);
    }

    pub fn remove(&mut self, partition: Partition) {
        self.0[partition.index() / 64] &= !(1 << (partition.index() % 64));
    }

    pub fn extend(&mut self, partitions: impl Iterator<Item = Partition>) {
        partitions.for_each(|partition| self.insert(partition));
    }

    pub fn iter(&self) -> impl Iterator<Item = Partition> {
        Partition::all().filter(|&partition| self.contains(partition))
    }
}

impl Ring {
    /// Members of every rank take part in agreements.
    pub fn new(era: u64, members: impl Iterator<Item = (RunId, Rank)>) -> Ring {
        let (mut candidates, mut fingerprint) = (Vec::new(), mix(era));
        for (run, rank) in members {
            fingerprint = fingerprint.wrapping_add(mix(mix(run.get()) ^ rank as u64));
            candidates.extend((rank != Rank::Leaving).then_some((rank == Rank::Owner, run)));
        }
        let owner = |partition| {
            let best = candidates.iter().max_by_key(|&&(is_owner, run)| (is_owner, score(run, partition), run));
            best.map(|&(_, run)| run)
        };
        Ring { owners: Partition::all().map(owner).collect(), candidates, fingerprint }
    }

    pub fn owner(&self, partition: Partition) -> Option<RunId> {
        self.owners[partition.index()]
    }

    pub fn partitions_of(&self, member: RunId) -> impl Iterator<Item = Partition> {
        Partition::all().filter(move |&partition| self.owner(partition) == Some(member))
    }

    /// Chooses among the members of the highest rank that are farthest from the owner.
    pub fn backup(&self, partition: Partition, distance: impl Fn(RunId) -> Distance) -> Option<RunId> {
        let others = self.candidates.iter().filter(|&&(_, run)| Some(run) != self.owner(partition));
        others
            .max_by_key(|&&(is_owner, run)| (is_owner, distance(run), score(run, partition), run))
            .map(|&(_, run)| run)
    }

    pub fn has_owners(&self) -> bool {
        !self.candidates.is_empty()
    }
}

impl Distance {
    pub fn between(here: Location, there: Option<Location>) -> Distance {
        let Some(there) = there else { return Distance::Unknown };
        let is_other_address = here.address != there.address;
        match (here.machine.zip(there.machine).map_or(is_other_address, |(a, b)| a != b), is_other_address) {
            (false, false) => Distance::SameMachine,
            (false, true) => Distance::OtherAddress,
            (true, false) => Distance::OtherMachine,
            (true, true) => Distance::OtherMachineAndAddress,
        }
    }
}

fn score(run: RunId, partition: Partition) -> u64 {
    mix(mix(run.get()).wrapping_add(partition.0.into()))
}
