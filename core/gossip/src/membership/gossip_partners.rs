//! Peer selection for gossip and anti-entropy: the option `gossip_order`.
//!
//! Random selection suits nearly all clusters: it spreads updates fastest and is stateless. The other policies keep
//! per-member state, but only while they are selected.
//!
//! `oldest` picks the least recently chosen member. With `reliable`, a member that misses pings waits more rounds than
//! the others, up to eleven times as many if it never answers. No member starves.

use alloc::vec::Vec;

use crate::membership::table::{Entry, Members};
use bruit_base::config::GossipOrder;
use bruit_base::id::{Peer, RunId};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;

/// Larger clusters are sampled, which bounds the cost of a selection.
const CANDIDATES_MAX: usize = 256;

/// A member waits two extra rounds for each full step by which its score has dropped. Smaller drops are ignored,
/// because a single lost packet means little.
const SCORE_STEP: u32 = 20;
const SCORE_MAX: u32 = 100;

#[derive(Debug, Default)]
pub struct GossipPartners {
    /// The ring distance from this node to the last member chosen.
    steps: usize,
    /// The turn in which each member was last chosen.
    turns: SortedMap<RunId, u64>,
    turn: u64,
    /// A reusable buffer.
    candidates: Vec<Candidate>,
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    peer: Peer,
    run: RunId,
    /// The turn in which the member is next due.
    due: u64,
    tiebreak: u64,
}

impl GossipPartners {
    /// Chooses up to `k` distinct live members other than this node. `score` gives a member's reliability, from 0 to
    /// 100.
    pub fn choose(
        &mut self,
        rng: &mut Rng,
        how: GossipOrder,
        members: &Members,
        k: usize,
        score: impl Fn(RunId) -> u32,
        mut each: impl FnMut(&Entry),
    ) {
        // A leaving node is not itself live.
        let others = members.live_len().saturating_sub(1);
        match how {
            GossipOrder::Any => {
                *self = GossipPartners::default();
                members.draw(rng, k, |_| false, |_, entry| each(entry));
            }
            GossipOrder::Robin => {
                for _ in 0..k.min(others) {
                    self.steps = self.steps % others + 1;
                    let next = members.ahead(self.steps).and_then(|place| members.standing_at(place));
                    next.into_iter().for_each(|(_, entry)| each(entry));
                }
            }
            GossipOrder::Oldest | GossipOrder::Reliable => {
                let score = |run| if how == GossipOrder::Reliable { score(run) } else { SCORE_MAX };
                self.gather(rng, members, score);
                self.candidates.sort_unstable_by_key(|candidate| (candidate.due, candidate.tiebreak));
                for &Candidate { peer, run, .. } in self.candidates.iter().take(k) {
                    self.turn += 1;
                    self.turns.insert(run, self.turn);
                    members.get(peer).into_iter().for_each(&mut each);
                }
            }
        }
    }

    fn gather(&mut self, rng: &mut Rng, members: &Members, score: impl Fn(RunId) -> u32) {
        let others = members.live_len().saturating_sub(1);
        if self.turns.len() > 2 * others + 8 {
            self.turns.retain(|&run, _| members.find(run).is_some());
        }
        self.candidates.clear();
        // The ring is in hash order, so any segment of it is a random sample.
        let first = if others > CANDIDATES_MAX { rng.index(others) } else { 0 };
        for at in 0..others.min(CANDIDATES_MAX) {
            let place = members.ahead((first + at) % others + 1);
            let Some((peer, entry)) = place.and_then(|place| members.standing_at(place)) else { continue };
            let rounds = 1 + 2 * (SCORE_MAX.saturating_sub(score(entry.run)) / SCORE_STEP) as u64;
            let due = self.turns.get(&entry.run).copied().unwrap_or(0) + rounds * others as u64;
            self.candidates.push(Candidate { peer, run: entry.run, due, tiebreak: rng.next_u64() });
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::membership::table::{self, Members};
    use bruit_base::id::{Epoch, Incarnation, NodeName, Version};
    use bruit_base::time::Instant;
    use bruit_base::view::MemberState;
    use bruit_base::wire::frame::{Entries, Record, Traits};

    fn cluster(size: u64) -> Members {
        let entry = |id: u64| {
            let name = format!("n{id}");
            let record = Record {
                name: &name,
                run: RunId::new(id).unwrap(),
                epoch: Epoch(1),
                incarnation: Incarnation(0),
                addr: "10.0.0.1:1".parse().unwrap(),
                protocol: 2,
                traits: Traits::default(),
                app_version: 0,
                version: Version(0),
                age: 0,
                state: Entries(&[]),
            };
            table::entry(&record, NodeName::new(&name).unwrap(), MemberState::Alive, Instant::ZERO)
        };
        let mut members = Members::new(entry(1), (1, 2), 10_000);
        (2..=size).for_each(|id| _ = members.insert(entry(id)).unwrap());
        members
    }

    /// How often each member is chosen in `rounds` rounds with a fanout of 3. Member 7 never answers.
    fn counts(how: GossipOrder, size: u64, rounds: usize) -> SortedMap<u64, usize> {
        let (members, mut rng, mut partners) = (cluster(size), Rng::new(1), GossipPartners::default());
        let mut counts = SortedMap::new();
        for _ in 0..rounds {
            let mut round = Vec::new();
            let score = |run: RunId| if run.get() == 7 { 0 } else { 95 + run.get() as u32 % 6 };
            partners.choose(&mut rng, how, &members, 3, score, |entry| round.push(entry.run.get()));
            round.sort_unstable();
            round.dedup();
            assert_eq!(round.len(), 3, "they are different");
            round.into_iter().for_each(|run| *counts.entry(run).or_default() += 1);
        }
        assert!(!counts.contains_key(&1), "never this node");
        counts
    }

    #[test]
    fn everybody_gets_its_turn_one_after_the_other() {
        for how in [GossipOrder::Robin, GossipOrder::Oldest] {
            let counts = counts(how, 31, 100);
            assert!(counts.len() == 30 && counts.values().all(|&count| count == 10), "{how:?} {counts:?}");
        }
    }

    #[test]
    fn an_unreliable_member_gets_less_and_is_not_left_out() {
        let counts = counts(GossipOrder::Reliable, 31, 1_000);
        let (unreliable, least) = (counts[&7], counts.iter().filter(|(run, _)| **run != 7).map(|(_, c)| *c).min());
        assert!((5..20).contains(&unreliable) && least.unwrap() > 95, "{counts:?}");
    }

    #[test]
    fn a_part_of_a_large_cluster_is_looked_at_each_time() {
        let counts = counts(GossipOrder::Oldest, 2_000, 2_000);
        assert!(
            counts.len() > 1_900 && *counts.values().max().unwrap() < 12,
            "{} {:?}",
            counts.len(),
            counts.values().max()
        );
    }

    #[test]
    fn a_node_that_is_alone_chooses_nobody_also_while_it_leaves() {
        let (mut members, mut rng, mut partners) = (cluster(1), Rng::new(1), GossipPartners::default());
        for status in [MemberState::Alive, MemberState::Left] {
            members.update(members.me(), |me| me.status = status);
            for how in [GossipOrder::Any, GossipOrder::Robin, GossipOrder::Oldest, GossipOrder::Reliable] {
                partners.choose(&mut rng, how, &members, 3, |_| 100, |_| panic!("there is nobody"));
            }
        }
    }
}
