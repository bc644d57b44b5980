//! Extra rounds of anti-entropy for writes that no broadcast will bring, such as those stored just before a crash.
//!
//! Few replicas have such writes, so one comparison with a random partner often misses them, and the next is a
//! `sync_interval` away.

use alloc::vec::Vec;

use super::peers::ReplicaPeer;
use bruit_base::id::{NodeName, RunId};

/// A replica that had to fetch writes compares with this many others. That reaches all of five replicas, and most of a
/// larger set.
const FANOUT: usize = 3;

/// How many times the sender of a blocked write is asked. Not derived.
const RETRIES: u32 = 4;

#[derive(Debug, Default)]
pub struct FollowUps {
    /// The source of the last repair, and the partners since. Empty once there have been enough.
    informed: Vec<RunId>,
    /// The sender of the last write that had to wait for its dependencies, and the number of comparisons since.
    sender: Option<(NodeName, u32)>,
}

impl FollowUps {
    pub fn on_blocked(&mut self, sender: &NodeName) {
        self.sender = Some((sender.clone(), 0));
    }

    /// Records that this complete replica has fetched writes, which others may lack too.
    pub fn on_repaired(&mut self, source: RunId) {
        self.informed = Vec::from([source]);
    }

    pub(super) fn are_due(&self) -> bool {
        self.sender.is_some() || !self.informed.is_empty()
    }

    /// The partner of the next comparison. `draw` chooses a live replica outside the list that it is given.
    pub(super) fn next<'a>(
        &mut self,
        is_blocked: bool,
        mut live: impl Iterator<Item = &'a ReplicaPeer>,
        mut draw: impl FnMut(&[RunId]) -> Option<RunId>,
    ) -> Option<RunId> {
        if let Some((name, tries)) = self.sender.take().filter(|_| is_blocked) {
            // The first partner is any replica, so that a lost broadcast does not send all of them to its writer.
            let sender = live.find(|peer| tries > 0 && peer.name == name);
            self.sender = (tries < RETRIES).then_some((name, tries + 1));
            if let Some(sender) = sender {
                return Some(sender.run);
            }
        }
        let partner = draw(&self.informed);
        match partner {
            _ if self.informed.is_empty() => return partner,
            Some(partner) if self.informed.len() < FANOUT => self.informed.push(partner),
            _ => self.informed.clear(),
        }
        partner.or_else(|| draw(&[]))
    }
}
