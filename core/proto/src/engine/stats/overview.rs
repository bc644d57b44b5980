//! The cluster as a whole, as this node sees it.

use alloc::vec::Vec;

use crate::engine::Engine;
use crate::time::Now;
use crate::view::MemberState;
use crate::view::overview::{Overview, Voting};
use crate::wire::agreement::Entry;

impl Engine {
    /// For metrics and status pages. It takes time in proportion to the members that are dead or have left.
    pub fn overview(&self, now: Now) -> Overview {
        let (live, suspects) = (self.members.live_len(), self.detection.suspicions.len());
        let left = self.members.gone().filter(|(_, entry)| entry.status == MemberState::Left).count();
        let dead = self.members.listed().saturating_sub(live + left);
        Overview {
            members: [live.saturating_sub(suspects), suspects, dead, left],
            round_trips: self.detection.round_trips,
            voting: self.voting(now),
        }
    }

    /// The agreed keys that members hold now: locks, permits and elections. Empty if this node does not vote.
    pub fn held_keys(&self, most: usize) -> Vec<Entry> {
        self.agreement.group.iter().flat_map(|group| group.machine().held()).take(most).collect()
    }

    fn voting(&self, now: Now) -> Option<Voting> {
        let (group, (run, since)) = (self.agreement.group.as_ref()?, self.agreement.leader);
        let name = |run| self.members.find(run).and_then(|peer| self.members.get(peer)).map(|entry| entry.name.clone());
        Some(Voting {
            leader: run.and_then(name),
            age: now.mono.since(since),
            leads: group.raft().leads(),
            elections: group.raft().term().0,
        })
    }
}
