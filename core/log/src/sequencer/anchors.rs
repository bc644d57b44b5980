//! The anchors: the replicas whose stores make the total order durable.

use alloc::vec::Vec;

use crate::mutants::Mutant;
use crate::replica::Log;
use crate::total_order::Cut;
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::Instant;
use bruit_data::crdt::replica::ReplicaPeer;
use bruit_data::replication::acks::Goal;
use bruit_data::replication::peers::Copies;
use bruit_data::replication::stores::Stores;

pub struct Anchors<'a> {
    log: &'a Log,
    /// If there are declared stores, they are the anchors.
    stores: Option<&'a Stores>,
    /// `None`: all replicas.
    voters: Option<&'a [NodeName]>,
}

impl<'a> Anchors<'a> {
    pub fn new(log: &'a Log, voters: &'a [NodeName]) -> Anchors<'a> {
        let has_voter = log.peers.acks.replicas.names().chain([&log.settings.name]).any(|name| voters.contains(name));
        Anchors { log, stores: log.peers.acks.replicas.stores(), voters: has_voter.then_some(voters) }
    }

    pub fn missing(&self) -> impl Iterator<Item = &NodeName> {
        self.log.peers.acks.replicas.missing().iter().filter(|name| self.has(name))
    }

    /// A member that may have the order's beginning from before the stores were adopted, and does not have the log open.
    pub fn absent_founder(&self) -> Option<&NodeName> {
        let (replicas, stores) = (&self.log.peers.acks.replicas, self.stores?);
        let (census, key) = (replicas.census().filter(|_| self.log.order.last().number == 0)?, replicas.store_key);
        let listed = census.members.iter().filter(|member| member.holdings.state_of(key).is_some());
        let mut holders = listed.map(|member| &member.name).chain(census.holders_of(key).map(|(name, _)| name));
        holders.find(|&name| !stores.catalog.has_name(name) && replicas.live().all(|peer| peer.name != *name))
    }

    /// Whether the live peers that pass the test form a majority, together with this replica.
    fn is_majority(&self, test: impl Fn(&ReplicaPeer) -> bool) -> bool {
        let (replicas, own) = (&self.log.peers.acks.replicas, usize::from(self.has(&self.log.settings.name)));
        let count = own + replicas.live().filter(|peer| self.has(&peer.name) && test(peer)).count();
        replicas.others().is_some() && 2 * count > own + replicas.names().filter(|name| self.has(name)).count()
    }

    pub fn have_stored(&self, note: u64) -> bool {
        match self.stores {
            Some(_) => self.log.peers.acks.is_confirmed(Goal::of_write(note, Copies::Majority)),
            None => self.is_majority(|peer| self.log.peers.acks.has(peer, note)),
        }
    }

    /// Whether every anchor stores the log on disk.
    pub fn are_durable(&self) -> bool {
        let replicas = &self.log.peers.acks.replicas;
        self.stores.is_some()
            || (!self.has(&self.log.settings.name) || replicas.retention.is_some_and(|own| own.is_durable()))
                && replicas.names().filter(|name| self.has(name)).all(|name| replicas.is_store(name))
    }

    /// Whether the fetches since `since` have delivered every cut that a reader may have seen, or have shown that it is
    /// lost. `sync` is the number of the stores' first survey since then.
    pub fn may_resume(&self, agreed: &Cut, since: Instant, sync: u64) -> bool {
        let (log, order) = (self.log, &self.log.order);
        let has_fetched = |peer: &ReplicaPeer| log.has_fetched_since(peer.run, since);
        let is_short = order.last().number + 1 < agreed.number
            || [&agreed.covered, order.ordered(), &order.proposal().covered]
                .iter()
                .any(|all| !log.known().covers_all(all));
        // If the voters have lost their state, the anchors may have changed too.
        let needs_all = is_short || agreed.number < order.last().number.max(1);
        let has_majority = match self.stores {
            Some(_) => log.peers.survey.synced() >= sync,
            None => self.is_majority(has_fetched),
        };
        log.rules.lack(Mutant::ResumesAlone)
            || log.is_complete()
                && has_majority
                && (!needs_all || log.peers.live().all(has_fetched))
                && (!is_short || self.missing().next().is_none() && self.absent_founder().is_none())
    }

    /// The replica to fetch from now: each in turn, anchors first.
    pub fn next_source(&self, since: Instant, asked: &mut Vec<RunId>) -> Option<RunId> {
        let due = self
            .log
            .peers
            .live()
            .filter(|peer| !self.log.has_fetched_since(peer.run, since) && !asked.contains(&peer.run));
        let next = due.min_by_key(|peer| !self.has(&peer.name)).filter(|_| !self.log.repair.is_fetching())?.run;
        asked.push(next);
        Some(next)
    }

    fn has(&self, name: &NodeName) -> bool {
        match self.stores {
            Some(stores) => stores.catalog.has_name(name),
            None => self.voters.is_none_or(|voters| voters.contains(name)),
        }
    }
}
