//! A last replica's search for a member that keeps its collection.
//!
//! The member opens the collection ([`executor::parking`](crate::executor::parking)), and the ordinary hand-over follows.

use alloc::vec::Vec;

use super::census::Census;
use super::peers::Outgoing;
use crate::id::RunId;
use crate::sorted::SortedSet;
use crate::time::Instant;

/// How many members are asked, one after another. Chosen.
const ASKED_MAX: usize = 3;

#[derive(Debug)]
pub struct Parking {
    /// The PARK message, and the memory that the collection takes.
    request: Vec<u8>,
    size: u64,
    willing: SortedSet<RunId>,
    asked: Vec<RunId>,
    has_met_member: bool,
    /// Until when the last one may take to open the collection.
    until: Instant,
}

impl Parking {
    pub fn new(request: Vec<u8>, size: u64) -> Parking {
        Parking {
            request,
            size,
            willing: SortedSet::new(),
            asked: Vec::new(),
            has_met_member: false,
            until: Instant::ZERO,
        }
    }

    /// A member has said how many bytes it would keep.
    pub fn on_offer(&mut self, from: RunId, space: u64) {
        self.has_met_member |= space > 0;
        if space >= self.size && !self.has_asked(from) {
            self.willing.insert(from);
        }
    }

    /// After a failure: whether the cluster goes on without the data.
    pub fn was_declined(&self) -> bool {
        self.has_met_member
    }

    pub fn has_asked(&self, run: RunId) -> bool {
        self.asked.contains(&run)
    }

    pub fn has_hope(&self, now: Instant, census: &Census) -> bool {
        self.is_waiting(now, census) || self.next(census).is_some()
    }

    /// Asks the next member, unless the last one may still answer.
    pub fn ask(&mut self, now: Instant, until: Instant, census: &Census) -> Option<Outgoing> {
        let to = self.next(census).filter(|_| !self.is_waiting(now, census))?;
        self.willing.remove(&to);
        self.asked.push(to);
        self.until = until;
        Some(Outgoing { to, bytes: self.request.clone(), may_be_lost: false })
    }

    fn is_waiting(&self, now: Instant, census: &Census) -> bool {
        now < self.until
            && census.members.iter().any(|listed| listed.is_live() && self.asked.last() == Some(&listed.run))
    }

    /// The youngest member, because a reload replaces the old ones.
    fn next(&self, census: &Census) -> Option<RunId> {
        let willing = census.members.iter().filter(|listed| listed.is_live() && self.willing.contains(&listed.run));
        willing
            .map(|listed| (listed.epoch, listed.run))
            .max()
            .map(|(_, run)| run)
            .filter(|_| self.asked.len() < ASKED_MAX)
    }
}
