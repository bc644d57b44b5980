//! Maps keys to partitions, and partitions to members by rendezvous hashing (Thaler and Ravishankar 1998).

use alloc::vec::Vec;

use siphasher::sip::SipHasher13;

use bruit_base::id::RunId;
use bruit_base::rng::mix;
use bruit_base::wire::cache::Rank;

/// Part of the protocol. Chosen: each of ten members owns its share within about 10 %.
pub const PARTITIONS: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition(u16);

pub struct Ring {
    /// The owner and the backup of each partition.
    places: Vec<[Option<RunId>; 2]>,
    pub fingerprint: u64,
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

impl Ring {
    /// Members of every rank take part in agreements.
    pub fn new(era: u64, members: impl Iterator<Item = (RunId, Rank)>) -> Ring {
        let (mut best, mut fingerprint) = (alloc::vec![[None; 2]; PARTITIONS], mix(era));
        for (run, rank) in members {
            fingerprint = fingerprint.wrapping_add(mix(mix(run.get()) ^ rank as u64));
            for (partition, [first, second]) in (0..).zip(&mut best).filter(|_| rank != Rank::Leaving) {
                let score = Some((rank == Rank::Owner, mix(mix(run.get()).wrapping_add(partition)), run));
                (*first, *second) = (score.max(*first), score.min(*first).max(*second));
            }
        }
        Ring { places: best.into_iter().map(|two| two.map(|one| one.map(|(.., run)| run))).collect(), fingerprint }
    }

    pub fn owner(&self, partition: Partition) -> Option<RunId> {
        self.places[partition.index()][0]
    }

    pub fn backup(&self, partition: Partition) -> Option<RunId> {
        self.places[partition.index()][1]
    }

    pub fn has_owners(&self) -> bool {
        self.places[0][0].is_some()
    }
}
