//! When a newcomer may conclude that there is no replica set to learn, and found one.
//!
//! A newcomer normally learns the set from the first settled replica that answers. If it sees none, replicas may still
//! exist: it may have reached no seed, or only members without the collection, and a joiner does not get the dead
//! entries of a member table. So it asks a few *witnesses* which replicas they list (LIST, LISTED), and adds those to
//! its set. It relies on the answers only if they do not come from an island of other newcomers; see [`Standing`]. If a
//! seed has been live since the opening, one must answer.
//!
//! Three things show that a set exists although nobody lists it: a witness with a stored copy that it has not opened, a
//! holder, and writes of other members in this replica's own store. Each rules out founding, until a replica answers or
//! an operator forgets them.

use alloc::string::String;
use alloc::vec::Vec;

use super::ack_messages::StoreKey;
use super::awaited::Awaited;
use super::census::{Census, Listed, Standing, Witness};
use super::peers::ReplicaPeer;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::Instant;
use bruit_base::view::MemberState;

/// After this many rounds of questions, the witnesses that have answered suffice. Not derived.
const ROUNDS_FOR_ALL: u32 = 3;

/// The number of rounds if no witness is [`Standing::Rooted`]: about 12 s, by when a silent witness has usually been
/// declared dead. Not derived.
const ROUNDS_FOR_CHAIN: u32 = 20;

/// How many holders a witness names. Not derived.
pub const HOLDERS_NAMED: usize = 16;

/// How many weak witnesses are remembered. One is enough to prevent founding. Not derived.
const WEAK_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Founding {
    answers: SortedMap<RunId, Standing>,
    rounds: u32,
    /// Of the seeds that have been live since the opening, the one whose answer has the most weight.
    seed: Option<Seed>,
    /// A witness has had a seed's address. Until then any may be a seed, which need not advertise the address that was
    /// called.
    knows_seed: bool,
    /// The witnesses that had reached too few of their seeds when they last answered. A crash does not withdraw that
    /// answer.
    weak: SortedMap<NodeName, RunId>,
    /// The live peers that were [unanchored](Founding::is_unanchored) when they last answered.
    pub unanchored: SortedSet<RunId>,
    /// The witnesses that have a stored copy and have not opened it.
    pub keepers: SortedSet<NodeName>,
    /// The other members whose writes this replica has loaded without a replica set.
    pub co_writers: SortedSet<NodeName>,
    /// The holders that each witness has named last.
    named: SortedMap<RunId, Vec<NodeName>>,
    pub awaited: Awaited,
    /// The time of the first census.
    pub since: Option<Instant>,
}

#[derive(Debug)]
struct Seed {
    name: NodeName,
    run: RunId,
    answer: Option<Standing>,
    is_older: bool,
    /// It has the data open.
    is_peer: bool,
}

impl Founding {
    /// Call it after each census and each answer.
    pub fn observe(&mut self, census: &Census, key: StoreKey, peers: &[ReplicaPeer]) {
        self.since.get_or_insert(census.taken_at);
        self.unanchored.retain(|run| peers.iter().any(|peer| peer.is_live && peer.run == *run));
        let has_left = |name: &NodeName| census.get(name).is_some_and(|listed| listed.state == MemberState::Left);
        // An operator may have forgotten it at another member.
        let is_dismissed = |name: &NodeName| {
            self.awaited.is_exempt(name) && *name != census.me.name && !census.get(name).is_some_and(Listed::is_live)
        };
        // Only witnesses are asked again.
        let is_unasked = |one: &Listed| one.is_live() && census.witnesses.iter().all(|it| it.run != one.run);
        let has_changed = |one: &Listed| (one.lacks_stored(key) || one.has_closed(key, peers)) && is_unasked(one);
        self.keepers.retain(|name| !is_dismissed(name) && !census.get(name).is_some_and(has_changed));
        for (_, named) in self.named.iter_mut().filter(|(run, _)| census.witnesses.iter().all(|it| it.run != **run)) {
            named.retain(|name| !census.get(name).is_some_and(|holder| holder.lacks_stored(key)));
        }
        let is_gone = |name: &NodeName, run| has_left(name) || is_dismissed(name) || census.forgotten.contains(&run);
        self.weak.retain(|name, run| !is_gone(name, *run) && !census.get(name).is_some_and(is_unasked));
        let is_seed_gone = self.seed.as_ref().is_some_and(|seed| is_gone(&seed.name, seed.run));
        let knows_seed = self.knows_seed || census.witnesses.iter().any(|witness| witness.is_seed);
        if is_seed_gone || !census.seeds.has_any || knows_seed != self.knows_seed {
            (self.seed, self.knows_seed) = (None, knows_seed);
        }
        for witness in census.witnesses.iter().filter(|witness| census.seeds.has_any && witness.is_seed == knows_seed) {
            let Some(listed) = census.members.iter().find(|listed| listed.run == witness.run) else { continue };
            let answer = self.standing_of(witness);
            if self.seed.as_ref().is_none_or(|best| best.answer <= answer) {
                let is_older = (listed.epoch, listed.run) < (census.me.epoch, census.me.run);
                let is_peer = peers.iter().any(|peer| peer.run == listed.run);
                self.seed = Some(Seed { name: listed.name.clone(), run: listed.run, answer, is_older, is_peer });
            }
        }
    }

    /// The seed whose answer is outstanding, if no other has answered.
    pub fn silent_seed(&self) -> Option<&NodeName> {
        self.seed.as_ref().filter(|seed| seed.answer.is_none()).map(|seed| &seed.name)
    }

    /// The only seed, if this replica leaves the founding to it, as the one nearer to the start of the chain of seeds.
    ///
    /// In a ring one member must go first, so a younger seed does not lead, unless a peer reports that the chain may be
    /// broken.
    pub fn leading_seed(&self) -> Option<&NodeName> {
        let seed = self.seed.as_ref().filter(|seed| seed.is_peer && seed.answer == Some(Standing::Anchored))?;
        (seed.is_older || self.knows_seed && !self.unanchored.is_empty()).then_some(&seed.name)
    }

    /// Whether this node or its seed may be cut off. What peers report does not count, or a ring would wait for itself.
    pub fn is_unanchored(&self, census: &Census) -> bool {
        census.seeds.standing < Standing::Anchored
            || self.seed.as_ref().is_some_and(|seed| seed.answer < Some(Standing::Anchored))
    }

    /// The seed or another witness, if it has reached too few of its own seeds.
    pub fn weak_witness(&self) -> Option<&NodeName> {
        let seed = self.seed.as_ref().filter(|seed| seed.answer.is_some_and(|standing| standing < Standing::Anchored));
        seed.map(|seed| &seed.name).or_else(|| self.weak.keys().next())
    }

    /// Starts a round of questions. Returns the witnesses to ask.
    pub fn next_round<'a>(&'a mut self, census: &'a Census) -> impl Iterator<Item = RunId> + 'a {
        self.rounds = self.rounds.saturating_add(1);
        self.answers.retain(|run, _| census.witnesses.iter().any(|witness| witness.run == *run));
        let unasked = census.witnesses.iter().filter(|witness| {
            self.standing_of(witness) != Some(Standing::Rooted) || self.named.contains_key(&witness.run)
        });
        unasked.map(|witness| witness.run)
    }

    pub fn on_answer(&mut self, census: &Census, from: RunId, standing: Standing, is_keeper: bool, holders: &[String]) {
        let is_witness = census.witnesses.iter().any(|witness| witness.run == from);
        let Some(listed) = census.members.iter().find(|listed| is_witness && listed.run == from) else { return };
        let named = Vec::from_iter(holders.iter().take(HOLDERS_NAMED).filter_map(|name| NodeName::new(name).ok()));
        self.named.retain(|&run, earlier| run != from && *earlier != named);
        self.named.extend((!named.is_empty()).then_some((from, named)));
        if is_keeper {
            self.keepers.insert(listed.name.clone());
            self.awaited.add(&listed.name, from);
        } else {
            self.keepers.remove(&listed.name);
        }
        self.weak.remove(&listed.name);
        if standing < Standing::Anchored && self.weak.len() < WEAK_MAX {
            self.weak.insert(listed.name.clone(), from);
        }
        // A keeper's answer carries no weight, so it is asked again in each round.
        self.answers.insert(from, if is_keeper { Standing::Unjoined } else { standing });
    }

    /// The holders that this member, a witness or another newcomer knows of.
    pub fn holders<'a>(&'a self, census: &'a Census, key: StoreKey) -> impl Iterator<Item = &'a NodeName> {
        let published = census.holders_of(key).map(|(name, _)| name);
        let all = published.chain(self.named.values().flatten()).chain(self.awaited.names());
        all.filter(|&name| *name != census.me.name && !self.awaited.is_exempt(name))
    }

    /// Returns whether the member was blocking founding.
    pub fn forget(&mut self, name: &NodeName, is_holder: bool) -> bool {
        let is_holder = is_holder || self.awaited.names().any(|awaited| awaited == name);
        if is_holder {
            self.awaited.exempt(name);
        }
        let is_seed = self.seed.take_if(|seed| seed.name == *name).is_some();
        is_holder
            | is_seed
            | self.weak.remove(name).is_some()
            | self.keepers.remove(name)
            | self.co_writers.remove(name)
    }

    /// Whether enough witnesses have answered, regardless of their standing.
    pub fn has_heard_enough(&self, census: &Census) -> bool {
        let answered = census.witnesses.iter().filter_map(|witness| self.standing_of(witness)).count();
        answered == census.witnesses.len() || answered > 0 && self.rounds >= ROUNDS_FOR_ALL
    }

    /// Whether a live seed has yet to answer.
    pub fn awaits_seed(&self, census: &Census) -> bool {
        let seed = self.seed.as_ref().filter(|seed| seed.answer.is_none());
        seed.and_then(|seed| census.get(&seed.name)).is_some_and(Listed::is_live)
    }

    /// Whether an answer is still needed, and can still come.
    pub fn awaits_answer(&self, census: &Census, may_answer: &dyn Fn(&Listed) -> bool) -> bool {
        let mut unheard = census.witnesses.iter().filter(|witness| self.standing_of(witness).is_none());
        let is_silent = |run| census.members.iter().any(|listed| listed.run == run && !may_answer(listed));
        !self.has_heard_enough(census) && unheard.any(|witness| !is_silent(witness.run))
    }

    /// Whether the replicas that this node has heard of are all there are.
    pub fn may_found(&self, census: &Census) -> bool {
        let seeds = census.seeds;
        let best = census.witnesses.iter().filter_map(|witness| self.standing_of(witness)).max();
        let anchor = match self.seed {
            // It may have a stored copy. Other newcomers cannot speak for it.
            Some(Seed { answer: None, .. }) => return false,
            Some(Seed { answer: Some(standing), .. }) => standing,
            // A node that is alone can rely only on its own standing.
            None => best.unwrap_or(seeds.standing),
        };
        // A chain of single seeds can end at a member that has not reached its own. That may be the witness that is
        // still silent.
        let weakest = census.witnesses.iter().filter_map(|witness| self.standing_of(witness)).fold(anchor, Ord::min);
        let has_heard_all = census.witnesses.iter().all(|witness| self.standing_of(witness).is_some());
        let is_chain_known = self.weak.is_empty() && (has_heard_all || self.rounds >= ROUNDS_FOR_CHAIN);
        let is_rooted = [Some(seeds.standing), Some(anchor), best].contains(&Some(Standing::Rooted))
            || seeds.standing.min(weakest) == Standing::Anchored && is_chain_known && self.leading_seed().is_none();
        let is_refuted = !self.keepers.is_empty() || !self.co_writers.is_empty();
        is_rooted && !is_refuted && !seeds.is_calling && self.has_heard_enough(census)
    }

    /// A member of an earlier release cannot be asked. Its member table has arrived with the join, and must suffice.
    fn standing_of(&self, witness: &Witness) -> Option<Standing> {
        if witness.can_answer { self.answers.get(&witness.run).copied() } else { Some(Standing::Rooted) }
    }
}
