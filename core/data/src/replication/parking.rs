//! A last replica's search for a member that keeps its collection.
//!
//! The member opens the collection (`executor::parking`), and the ordinary hand-over follows.

use alloc::vec::Vec;

use super::census::{Census, Listed};
use super::peers::Outgoing;
use super::version_vector::VersionVector;
use bruit_base::id::RunId;
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant};

/// How long a member may take before the next one is also asked, and before it is abandoned, in units of `patience`.
/// Not derived.
const OPENING_TIME: u32 = 4;
const OPENING_TIME_MAX: u32 = 50;

#[derive(Debug)]
pub struct Parking {
    /// The PARK message, and the collection's memory usage.
    request: Vec<u8>,
    size: u64,
    /// What a partial parked copy lacks. No version vector describes its pages, so it asks for these writes too, and
    /// thus keeps serving the next keeper until it times out.
    pub lacking: VersionVector,
    /// The members whose latest answer has offered enough space.
    willing: SortedSet<RunId>,
    asked: SortedMap<RunId, Instant>,
    /// When the last request was sent.
    sent_at: Instant,
    has_met_member: bool,
    /// The collection was closed, and this member stays. So a replica that leaves at the same time may park it here.
    pub is_member_staying: bool,
}

impl Parking {
    pub fn new(request: Vec<u8>, size: u64, lacking: VersionVector, is_member_staying: bool) -> Parking {
        Parking {
            request,
            size,
            lacking,
            willing: SortedSet::new(),
            asked: SortedMap::new(),
            sent_at: Instant::ZERO,
            has_met_member: false,
            is_member_staying,
        }
    }

    /// Records how many bytes a member offers to keep. A leaving member offers 0.
    pub fn on_offer(&mut self, from: RunId, space: u64) {
        self.has_met_member |= space > 0;
        _ = if space >= self.size { self.willing.insert(from) } else { self.willing.remove(&from) };
    }

    /// After a failure: whether the cluster may go on without the data.
    pub fn was_declined(&self) -> bool {
        self.has_met_member
    }

    pub fn has_asked(&self, run: RunId) -> bool {
        self.asked.contains_key(&run)
    }

    pub fn has_hope(&self, now: Instant, patience: Duration, census: &Census) -> bool {
        self.willing(census)
            .any(|listed| self.asked.get(&listed.run).is_none_or(|&at| now < at + patience * OPENING_TIME_MAX))
    }

    /// The members that were asked, and have not withdrawn their offer.
    pub fn awaited<'a>(&'a self, census: &'a Census) -> impl Iterator<Item = RunId> + 'a {
        self.willing(census).map(|listed| listed.run).filter(|&run| self.has_asked(run))
    }

    /// Asks the next member, unless one was asked just now. The youngest comes first, because a reload replaces the old
    /// ones. Once all have been asked, the request is repeated: a member ignores it while its own copy is still being
    /// closed.
    pub fn ask(&mut self, now: Instant, patience: Duration, census: &Census) -> Option<Outgoing> {
        if self.awaited(census).next().is_some() && now < self.sent_at + patience * OPENING_TIME {
            return None;
        }
        let (.., to) =
            self.willing(census).map(|listed| (!self.has_asked(listed.run), listed.epoch, listed.run)).max()?;
        self.asked.entry(to).or_insert(now);
        self.sent_at = now;
        Some(Outgoing { to, bytes: self.request.clone(), may_be_lost: false })
    }

    fn willing<'a>(&'a self, census: &'a Census) -> impl Iterator<Item = &'a Listed> {
        census.members.iter().filter(|listed| listed.is_live() && self.willing.contains(&listed.run))
    }
}
