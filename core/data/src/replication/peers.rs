//! The other members that have a collection or a log open, and the state that a replica keeps about them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::acks::{Acks, Heard};
use super::anti_entropy::Transfer;
use super::catch_up::CatchUp;
use super::enrollment::Mutant;
use super::follow_ups::FollowUps;
use super::messages::CollectionId;
use super::notary::Notary;
use super::partners::{Choice, Partners};
use super::survey::Survey;
use super::version_vector::{VersionVector, Writer};
use crate::replication::exchange::{Ended, Exchanges};
use bruit_base::config::Behaviour;
use bruit_base::id::{NodeName, RunId};
pub use bruit_base::outbox::Outgoing;
use bruit_base::rng::Rng;
use bruit_base::time::{Duration, Instant, Now};

/// With more peers, a broadcast tree relieves the writer's link. Not derived.
const DIRECT_MAX: usize = 8;

/// The same with declared stores, where most members have not opened a given collection. Not derived.
const MIRRORS_MAX: usize = 32;

/// Messages of this size go directly even while the peers change. Not derived.
const BULK_MIN: usize = 2 << 10;

/// How long the peers must be unchanged before writes go only to them, in units of `patience`.
const STEADY: u32 = 5;

/// Another member that has the collection or the log open, or had it open when it was declared dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaPeer {
    pub name: NodeName,
    pub run: RunId,
    pub writer: Writer,
    pub is_live: bool,
}

/// How many other members must acknowledge a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    Others(usize),
    /// Enough to form a majority of the replica set together with this member. A member that is down stays in the set
    /// until it leaves or is forgotten. A node that has not learned the set confirms nothing.
    Majority,
    All,
}

/// What a wait asks of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    pub copies: Copies,
    /// Only fsynced copies count, and this member's own must be one if it has a journal.
    pub is_durable: bool,
    /// With `is_durable`, the copy of a member without a disk counts too.
    pub counts_diskless: bool,
}

impl Demand {
    /// What an application's wait for a collection means. `is_durable`: it has asked for fsynced copies.
    pub fn new(copies: Copies, is_durable: bool, behaviour: Behaviour) -> Demand {
        let counts_diskless = behaviour.waits_for_disks && !is_durable;
        Demand { copies, is_durable: is_durable || counts_diskless, counts_diskless }
    }
}

impl From<Copies> for Demand {
    fn from(copies: Copies) -> Demand {
        Demand { copies, is_durable: false, counts_diskless: false }
    }
}

#[derive(Debug)]
pub struct Peers {
    pub acks: Acks,
    pub notary: Option<Box<Notary>>,
    /// The base unit of timeouts.
    patience: Duration,
    pub(super) partners: Partners,
    pub(crate) exchanges: Exchanges,
    /// The first source to fetch from. A parked copy starts with its requester, because the others may have crashed.
    pub first_source: Option<RunId>,
    /// When writes last went to the known peers only.
    wrote_directly: Option<Instant>,
    pub catch_up: CatchUp,
    pub follow_ups: FollowUps,
    pub survey: Survey,
}

impl Peers {
    pub fn new(id: CollectionId, writer: Writer, patience: Duration) -> Peers {
        let acks = Acks::new(id, writer, patience);
        Peers {
            acks,
            notary: None,
            patience,
            partners: Partners::default(),
            exchanges: Exchanges::default(),
            first_source: None,
            wrote_directly: None,
            catch_up: CatchUp::default(),
            follow_ups: FollowUps::default(),
            survey: Survey::new(id, writer, patience),
        }
    }

    /// Sets the strategy for choosing anti-entropy partners. `me`: this member's name.
    pub fn choose_by(&mut self, choice: Choice, me: NodeName) {
        self.partners = Partners::new(choice, me);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let (catch_up, survey) = (self.catch_up.deadline(), self.survey.deadline());
        bruit_base::time::earliest([self.acks.deadline(), self.exchanges.deadline(), catch_up, survey])
    }

    pub fn live(&self) -> impl Iterator<Item = &ReplicaPeer> {
        self.acks.replicas.live()
    }

    pub fn is_live(&self, run: RunId) -> bool {
        self.live().any(|peer| peer.run == run)
    }

    pub fn is_listed(&self, run: RunId) -> bool {
        self.acks.replicas.peers().iter().any(|peer| peer.run == run)
    }

    /// The members that get this replica's writes directly, or `None` if they must be broadcast. Members tend to open
    /// data together, so shortly after a change of the peers others may be missing from the member table. Those
    /// are left to anti-entropy only if the message is large, because a new tree carries every broadcast several times.
    pub fn recipients(&mut self, now: Instant, size: usize) -> Option<Vec<RunId>> {
        let has_stores = self.acks.replicas.stores().is_some();
        let wait = if size < BULK_MIN && !has_stores { self.patience * STEADY } else { Duration::ZERO };
        let most = if has_stores { MIRRORS_MAX } else { DIRECT_MAX };
        if !self.acks.replicas.has_steady_peers(now, wait) || self.live().nth(most).is_some() {
            return None;
        }
        self.wrote_directly = Some(now);
        Some(self.live().map(|peer| peer.run).collect())
    }

    /// Whether these are all other members of the replica set, including those that are down.
    pub fn are_all(&self, runs: &[RunId]) -> bool {
        let replicas = &self.acks.replicas;
        replicas.has_peers() && replicas.missing().is_empty() && replicas.live().all(|peer| runs.contains(&peer.run))
    }

    /// Whether no other replica is live, and none may be hiding behind a seed that does not answer.
    pub fn is_surely_alone(&self) -> bool {
        let replicas = &self.acks.replicas;
        if replicas.stores().is_some() {
            return false;
        }
        // A node that leaves passes on its member table before its seeds have had time to answer.
        let is_early = self.acks.is_leaving() && replicas.census().is_some_and(|census| census.seeds.is_calling);
        self.live().next().is_none() && (replicas.is_resumed() || !replicas.is_cut_off() && !is_early)
    }

    pub fn end_catch_up(&mut self) {
        self.catch_up.end(&mut self.acks.replicas);
    }

    /// A live replica to fetch from, because this copy has not reached the earlier replicas.
    pub fn unasked_source(&self) -> Option<RunId> {
        self.catch_up.unasked_source(&self.acks.replicas).filter(|_| self.acks.replicas.stores().is_none())
    }

    /// See [`CatchUp::to_send`].
    pub fn backlog(&self, known: &VersionVector) -> Vec<u8> {
        if self.acks.replicas.rules.lack(Mutant::SendsNoBacklog) { Vec::new() } else { self.catch_up.to_send(known) }
    }

    /// Starts from what [`Peers::take_unsaved`] returned in an earlier opening. Returns `false` if the record is
    /// unreadable.
    pub fn resume(&mut self, stored: &[u8], has_data: bool, me: &NodeName) -> bool {
        let rest = self.acks.replicas.resume(stored, has_data, me).ok();
        let backlog = rest.filter(|_| !self.acks.replicas.rules.lack(Mutant::ForgetsBacklog));
        self.catch_up.resume(backlog.unwrap_or_default(), self.acks.replicas.is_resumed());
        rest.is_some()
    }

    /// The record of the replica set and the backlog, if either has changed since the last call.
    pub fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let replicas = &mut self.acks.replicas;
        let record = replicas.take_unsaved().or_else(|| self.catch_up.is_unsaved().then(|| replicas.record()))?;
        Some(self.catch_up.store(record))
    }

    /// Chooses a live replica that is not among `others`.
    pub fn draw(&mut self, rng: &mut Rng, others: &[RunId]) -> Option<RunId> {
        let free = self.acks.replicas.sources().filter(|peer| !others.contains(&peer.run));
        let first = self.first_source.take_if(|run| free.clone().any(|peer| peer.run == *run));
        first.or_else(|| self.partners.choose(rng, free))
    }

    /// Sets the peers, sorted by name. They are unknown until the first call.
    pub fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>) -> Heard {
        // A new peer may have caught up before this replica knew of it, and missed the latest writes.
        let is_recent = self.wrote_directly.is_some_and(|at| now.mono < at + self.patience * STEADY);
        let new = peers.iter().filter(|peer| is_recent && peer.is_live && !self.live().any(|known| known == *peer));
        let to_compare = new.map(|peer| peer.run).collect();
        self.partners.retain(&peers);
        let confirmed = self.acks.set_peers(now, peers);
        self.catch_up.review_unreached(&self.acks.replicas);
        if let Some(census) = self.acks.replicas.census().filter(|_| self.acks.replicas.stores().is_some()) {
            self.survey.retain_askers(|run| census.members.iter().any(|listed| listed.run == run && listed.is_live()));
        }
        Heard { confirmed, to_compare, should_fetch: false }
    }

    // --- exchanges ---

    /// Starts an exchange with the named member, or with the next partner. `known`: this replica's vector. Returns the
    /// id that its [`Ended`] will carry, or `None` if too many exchanges are running.
    pub fn begin_exchange(&mut self, now: Now, with: Option<NodeName>, known: &VersionVector) -> Option<u64> {
        self.exchanges.begin(now.mono, with, known.clone(), self.patience)
    }

    pub fn stop_exchange(&mut self, id: u64) {
        self.exchanges.stop(id);
    }

    /// Reports a page of `count` events or entries that was sent to a member.
    pub fn has_served(&mut self, now: Now, to: RunId, count: u64, is_last: bool, ended: &mut Vec<Ended>) {
        if let Some(peer) = self.acks.replicas.peers().iter().find(|peer| peer.run == to) {
            self.exchanges.served(now.mono, peer, (count, is_last), self.patience, ended);
        }
    }

    /// Reports a finished transfer. `theirs`: its source's vector. Returns whether the source lacks writes that an
    /// exchange must deliver.
    pub fn has_fetched(
        &mut self,
        now: Now,
        transfer: Transfer,
        theirs: &VersionVector,
        ended: &mut Vec<Ended>,
    ) -> bool {
        let Transfer { from, began, received, .. } = transfer;
        let peer = self.acks.replicas.peers().iter().find(|peer| peer.run == from);
        ended.extend(peer.and_then(|peer| self.exchanges.fetched(now.mono, peer, (began, received), None)));
        self.exchanges.compared(now.mono, (from, began), theirs, ended)
    }
}
