//! When a newcomer may conclude that there is no replica set to learn, and found one.
//!
//! A newcomer normally learns the set from the first settled replica that answers. If it sees none, replicas may still exist: it
//! may have reached no seed, or only members without the collection, and a joiner does not get the dead entries of a member table.
//! So it asks a few *witnesses* which replicas they list (LIST, LISTED), and adds those to its set. It relies on the answers only
//! if they do not come from an island of other newcomers; see [`Standing`]. If a seed has been live since the opening, one must answer.
//!
//! Two things show that a set exists although nobody lists it: a witness with a stored copy that it has not opened, and writes of
//! other members in this replica's own store. Either rules out founding, until a replica answers or an operator forgets them.

use super::census::{Census, Standing, Witness};
use crate::id::{NodeName, RunId};
use crate::sorted::{SortedMap, SortedSet};
use crate::view::MemberState;

/// After this many rounds of questions the witnesses that have answered are enough. Chosen.
const ROUNDS_FOR_ALL: u32 = 3;

#[derive(Debug, Default)]
pub struct Founding {
    answers: SortedMap<RunId, Standing>,
    rounds: u32,
    seed: Seed,
    /// A witness has had a seed's address. Until then any may be a seed, which need not advertise the address that was called.
    knows_seed: bool,
    /// The witnesses that have a stored copy and have not opened it.
    pub keepers: SortedSet<NodeName>,
    /// The other members whose writes this replica has loaded without a replica set.
    pub co_writers: SortedSet<NodeName>,
}

/// What this node's seeds have said since the replica was opened.
#[derive(Debug, Default)]
enum Seed {
    /// None has been a live member.
    #[default]
    Unseen,
    /// None has answered, and this one was the last to be live.
    Silent(NodeName, RunId),
    /// The answer with the most weight.
    Answered(Standing),
}

impl Founding {
    /// Call it after each census and each answer.
    pub fn observe(&mut self, census: &Census) {
        if let Seed::Silent(name, run) = &self.seed {
            let has_left = census.get(name).is_some_and(|listed| listed.state == MemberState::Left);
            if has_left || census.forgotten.contains(run) || !census.seeds.has_any {
                self.seed = Seed::Unseen;
            }
        }
        if !self.knows_seed && census.witnesses.iter().any(|witness| witness.is_seed) {
            (self.knows_seed, self.seed) = (true, Seed::Unseen);
        }
        let knows_seed = self.knows_seed;
        for witness in census.witnesses.iter().filter(|witness| census.seeds.has_any && witness.is_seed == knows_seed) {
            let Some(listed) = census.members.iter().find(|listed| listed.run == witness.run) else { continue };
            self.seed = match (&self.seed, self.standing_of(witness)) {
                (&Seed::Answered(best), standing) => Seed::Answered(best.max(standing.unwrap_or(best))),
                (_, Some(standing)) => Seed::Answered(standing),
                (_, None) => Seed::Silent(listed.name.clone(), listed.run),
            };
        }
    }

    /// The seed whose answer is outstanding, if no other has answered.
    pub fn silent_seed(&self) -> Option<&NodeName> {
        if let Seed::Silent(name, _) = &self.seed { Some(name) } else { None }
    }

    /// Starts a round of questions. Returns the witnesses to ask.
    pub fn next_round<'a>(&'a mut self, census: &'a Census) -> impl Iterator<Item = RunId> + 'a {
        self.rounds = self.rounds.saturating_add(1);
        self.answers.retain(|run, _| census.witnesses.iter().any(|witness| witness.run == *run));
        let unasked = census.witnesses.iter().filter(|witness| self.standing_of(witness) != Some(Standing::Rooted));
        unasked.map(|witness| witness.run)
    }

    pub fn on_answer(&mut self, census: &Census, from: RunId, standing: Standing, is_keeper: bool) {
        let is_witness = census.witnesses.iter().any(|witness| witness.run == from);
        let Some(listed) = census.members.iter().find(|listed| is_witness && listed.run == from) else { return };
        if is_keeper {
            self.keepers.insert(listed.name.clone());
        } else {
            self.keepers.remove(&listed.name);
        }
        // A keeper's answer carries no weight, so it is asked again in each round.
        self.answers.insert(from, if is_keeper { Standing::Unjoined } else { standing });
    }

    /// Returns whether the member had stood in the way of founding.
    pub fn forget(&mut self, name: &NodeName) -> bool {
        let is_seed = self.silent_seed() == Some(name);
        if is_seed {
            self.seed = Seed::Unseen;
        }
        is_seed | self.keepers.remove(name) | self.co_writers.remove(name)
    }

    /// Whether enough witnesses have answered, whatever their answers are worth.
    pub fn has_heard_enough(&self, census: &Census) -> bool {
        let answered = census.witnesses.iter().filter_map(|witness| self.standing_of(witness)).count();
        answered == census.witnesses.len() || answered > 0 && self.rounds >= ROUNDS_FOR_ALL
    }

    /// Whether the replicas that this node has heard of are all there are.
    pub fn may_found(&self, census: &Census) -> bool {
        let seeds = census.seeds;
        let best = census.witnesses.iter().filter_map(|witness| self.standing_of(witness)).max();
        let anchor = match self.seed {
            // It may have a stored copy. Other newcomers cannot speak for it.
            Seed::Silent(..) => return false,
            Seed::Answered(standing) => standing,
            // A node that is alone now has only its own experience.
            Seed::Unseen => best.unwrap_or(seeds.standing),
        };
        let is_rooted = [Some(seeds.standing), Some(anchor), best].contains(&Some(Standing::Rooted))
            || seeds.standing.min(anchor) == Standing::Anchored;
        let is_refuted = !self.keepers.is_empty() || !self.co_writers.is_empty();
        is_rooted && !is_refuted && !seeds.is_calling && self.has_heard_enough(census)
    }

    /// A member of an earlier release cannot be asked. Its member table has arrived with the join, and has to do.
    fn standing_of(&self, witness: &Witness) -> Option<Standing> {
        if witness.can_answer { self.answers.get(&witness.run).copied() } else { Some(Standing::Rooted) }
    }
}
