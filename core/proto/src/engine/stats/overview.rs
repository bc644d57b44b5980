//! The cluster as a whole, as this node sees it.

use alloc::string::String;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::id::NodeName;
use bruit_base::time::{Now, Wall};
use bruit_base::view::MemberState;
use bruit_base::view::overview::{Overview, Voting};
use bruit_base::wire::agreement::Entry;
use bruit_base::wire::identity::certificate;

impl Engine {
    /// A summary for metrics and status pages. Takes time linear in the number of dead and departed members.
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

    /// The agreed keys that are currently held: locks, permits and elections. Empty if this node does not vote.
    pub fn held_keys(&self, most: usize) -> Vec<Entry> {
        self.agreement.group.iter().flat_map(|group| group.machine().held()).take(most).collect()
    }

    /// If this node should have joined a cluster but never has, returns the cause, and whether a seed has not answered.
    pub fn join_failure(&self) -> Option<(String, bool)> {
        let (contacts, seeds) = (&self.joining.contacts, &self.config.seeds);
        let has_joined = contacts.has_table() || self.members.listed() > 1 || self.counters.joins_accepted > 0;
        if has_joined || contacts.is_first(&self.members, seeds) {
            return None;
        }
        let cause = contacts.describe_seeds(&self.members, seeds).unwrap_or_else(|| "no seed has answered".into());
        Some((cause, contacts.has_mute_seed()))
    }

    /// If this node is alone, how many members it has lost that may still run.
    pub fn isolation(&self) -> Option<usize> {
        let contacts = (self.members.live_len() == 1).then_some(&self.joining.contacts)?;
        let dead = self.members.gone().filter(|(_, entry)| entry.status == MemberState::Dead).count();
        // Once the dead are forgotten, it is judged like a node that starts.
        let misses_seeds = contacts.has_mute_seed() || !contacts.is_first(&self.members, &self.config.seeds);
        Some(dead + if misses_seeds { contacts.load().1 } else { 0 }).filter(|&lost| lost > 0)
    }

    /// Whether no member has answered since this node's last probe failed.
    pub fn are_probes_unanswered(&self) -> bool {
        self.detection.probe.is_unanswered()
    }

    /// When the certificate of this run's identity expires.
    pub fn certificate_expiry(&self) -> Option<Wall> {
        certificate(&self.members.local().traits())?.expiry()
    }

    /// The voters, or the configured ones before their group exists, and whether each is a live member.
    pub fn voter_attendance(&self) -> Vec<(NodeName, bool)> {
        let seats = &self.roster().seats;
        let seats = if seats.is_empty() { self.config.seats().collect() } else { seats.clone() };
        let attendance = |name: NodeName| {
            let entry = self.members.find_name(&name).and_then(|peer| self.members.get(peer));
            (name, entry.is_some_and(|entry| entry.is_live()))
        };
        seats.into_iter().map(attendance).collect()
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
