//! Simulated partitions between nodes of this process, for [`testing`](crate::runtime::testing).
//!
//! The receiver drops packets unread. A link that has dropped a record must close, or its later records would arrive
//! with a gap.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};

use bruit_os::lock::Mutex;
use bruit_proto::id::RunId;
use bruit_proto::sorted::SortedMap;
use bruit_proto::wire::encryption::sender_of;

/// How often all cuts of the process were healed. It needs no lock, which a forked child could inherit locked.
static HEALED: AtomicU64 = AtomicU64::new(0);

/// The cuts of one node.
#[derive(Debug, Default)]
pub(crate) struct Cuts {
    /// Nodes that never use this read only this flag.
    any: AtomicBool,
    from: Mutex<SortedMap<RunId, Cut>>,
}

#[derive(Clone, Copy, Debug)]
struct Cut {
    what: Dropped,
    /// The value of [`HEALED`] when the cut was made.
    made: u64,
}

/// What does not arrive any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    /// The way back is broken, and TCP needs both ways.
    Records,
    Everything,
}

impl Cuts {
    pub(crate) fn add(&self, from: RunId, what: Dropped) {
        let mut cuts = self.from.lock();
        let made = HEALED.load(Acquire);
        cuts.retain(|_, cut| cut.made == made);
        let cut = cuts.entry(from).or_insert(Cut { what, made });
        if what == Dropped::Everything {
            cut.what = what;
        }
        self.any.store(true, Release);
    }

    pub(crate) fn heal(&self, from: RunId) {
        let mut cuts = self.from.lock();
        cuts.remove(&from);
        self.any.store(!cuts.is_empty(), Release);
    }

    /// Heals the cuts of all nodes of this process.
    pub(crate) fn heal_all() {
        HEALED.fetch_add(1, AcqRel);
    }

    pub(crate) fn drop_datagram(&self, bytes: &[u8]) -> bool {
        self.any.load(Acquire) && self.find(bytes) == Some(Dropped::Everything)
    }

    pub(crate) fn drop_record(&self, bytes: &[u8]) -> bool {
        self.any.load(Acquire) && self.find(bytes).is_some()
    }

    fn find(&self, packet: &[u8]) -> Option<Dropped> {
        let cuts = self.from.lock();
        let cut = cuts.get(&sender_of(packet)?)?;
        (cut.made == HEALED.load(Acquire)).then_some(cut.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_dropped_by_their_sender_until_all_is_healed() {
        let [one, two] = [1, 2].map(|run| RunId::new(run).unwrap());
        let packet = |run: RunId| [&[0; 4][..], &run.get().to_le_bytes(), &[0; 40]].concat();
        let (near, far) = (Cuts::default(), Cuts::default());
        near.add(one, Dropped::Records);
        far.add(two, Dropped::Everything);
        assert!(near.drop_record(&packet(one)) && !near.drop_datagram(&packet(one)));
        assert!(!near.drop_record(&packet(two)) && !near.drop_record(&[0; 5]));
        assert!(far.drop_record(&packet(two)) && far.drop_datagram(&packet(two)));
        near.add(one, Dropped::Everything);
        near.add(one, Dropped::Records);
        assert!(near.drop_datagram(&packet(one)), "two cuts end together");
        Cuts::heal_all();
        assert!(!near.drop_record(&packet(one)) && !far.drop_datagram(&packet(two)));
        near.add(two, Dropped::Records);
        assert!(near.drop_record(&packet(two)) && !near.drop_record(&packet(one)));
        near.heal(two);
        assert!(!near.drop_record(&packet(two)));
    }
}
