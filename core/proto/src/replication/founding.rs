//! When a newcomer may conclude that there is no replica set to learn, and found one.
//!
//! A newcomer normally learns the set from the first settled replica that answers. If it sees none, replicas may still exist: it
//! may have reached no seed, or only members without the collection, and a joiner does not get the dead entries of a member table.
//! So it asks a few *witnesses* which replicas they list (LIST, LISTED), and adds those to its set. It relies on the answers only
//! if they do not come from an island of other newcomers; see [`Standing`].
//!
//! Two things show that a set exists although nobody lists it: a witness with a stored copy that it has not opened, and writes of
//! other members in this replica's own store. Either rules out founding, until a replica answers or an operator forgets them.

use super::census::{Census, Listed, Standing, Witness};
use crate::id::{NodeName, RunId};
use crate::sorted::{SortedMap, SortedSet};
use crate::view::MemberState;

/// After this many rounds of questions the witnesses that have answered are enough. Chosen.
const ROUNDS_FOR_ALL: u32 = 3;

#[derive(Debug, Default)]
pub struct Founding {
    answers: SortedMap<RunId, Standing>,
    rounds: u32,
    /// The witnesses that were asked and have never answered.
    silent: SortedSet<RunId>,
    /// The witnesses that have a stored copy and have not opened it.
    pub keepers: SortedSet<NodeName>,
    /// The other members whose writes this replica has loaded without a replica set.
    pub co_writers: SortedSet<NodeName>,
}

impl Founding {
    /// Starts a round of questions. Returns the witnesses to ask.
    pub fn next_round<'a>(&'a mut self, census: &'a Census) -> impl Iterator<Item = RunId> + 'a {
        self.rounds = self.rounds.saturating_add(1);
        self.answers.retain(|run, _| census.witnesses.iter().any(|witness| witness.run == *run));
        self.silent.retain(|&run| census.members.iter().any(|listed| listed.run == run));
        let unanswered = census.witnesses.iter().filter(|witness| witness.can_answer).map(|witness| witness.run);
        self.silent.extend(unanswered.filter(|run| !self.answers.contains_key(run)));
        let unasked = census.witnesses.iter().filter(|witness| self.standing_of(witness) != Some(Standing::Rooted));
        unasked.map(|witness| witness.run)
    }

    pub fn on_answer(&mut self, census: &Census, from: RunId, standing: Standing, is_keeper: bool) {
        let is_witness = census.witnesses.iter().any(|witness| witness.run == from);
        let Some(listed) = census.members.iter().find(|listed| is_witness && listed.run == from) else { return };
        self.silent.remove(&from);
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
        self.keepers.remove(name) | self.co_writers.remove(name)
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
        let died_silent = |listed: &Listed| listed.state == MemberState::Dead && self.silent.contains(&listed.run);
        if best.is_none() && seeds.standing == Standing::Anchored && census.members.iter().any(died_silent) {
            // Its only seed may have a stored copy, and has died before it could say so.
            return false;
        }
        // A node that is alone now has only its own experience.
        let best = best.unwrap_or(seeds.standing);
        let is_rooted = seeds.standing.max(best) == Standing::Rooted || seeds.standing.min(best) == Standing::Anchored;
        let is_refuted = !self.keepers.is_empty() || !self.co_writers.is_empty();
        is_rooted && !is_refuted && !seeds.is_calling && self.has_heard_enough(census)
    }

    /// A member of an earlier release cannot be asked. Its member table has arrived with the join, and has to do.
    fn standing_of(&self, witness: &Witness) -> Option<Standing> {
        if witness.can_answer { self.answers.get(&witness.run).copied() } else { Some(Standing::Rooted) }
    }
}
