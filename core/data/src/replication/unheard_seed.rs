//! A new copy that has found no earlier replica, while one of its seeds has not answered.
//!
//! Newcomers do not wait for every seed, because one may be gone for good. But that seed may be paused or restarting,
//! and have the only copy. So the copy warns after `join_timeout`, and fetches from the next replicas that appear
//! instead of waiting for anti-entropy. Its pages carry the doubt, so that other newcomers do not take it for an
//! earlier replica.

use super::census::Listed;
use super::enrollment::{Enrollment, Mutant};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::Instant;

/// How many later replicas it fetches from. Others may be newcomers too. Not derived.
const SOURCES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct UnheardSeed {
    is_unheard: bool,
    /// A replica or the seed has appeared, and this copy has not asked it yet.
    is_behind: bool,
    /// It has started with stored data, or has fetched from a complete replica without this doubt.
    has_origin: bool,
    may_warn: bool,
    /// When to warn of a seed that refuses connections. Members that boot together have answered by then.
    warn_at: Option<Instant>,
    /// The replicas that were live when it settled, or that it has fetched from since.
    known: SortedSet<NodeName>,
    sources_left: usize,
}

impl UnheardSeed {
    pub fn is_in_doubt(&self) -> bool {
        (self.is_unheard || self.is_behind) && !self.has_origin
    }

    pub fn on_origin(&mut self) {
        (self.has_origin, self.may_warn, self.sources_left) = (true, false, 0);
    }

    /// A source has this doubt, so the first catch-up asks the other replicas too.
    pub fn inherit(&mut self) {
        if !self.has_origin && self.known.is_empty() {
            self.sources_left = SOURCES;
        }
    }

    pub fn on_fetched(&mut self, from: &NodeName) {
        if self.sources_left > 0 && self.known.insert(from.clone()) {
            self.sources_left -= 1;
        }
    }

    /// `has_warned`: the application knows already that data may be missing.
    pub fn on_settled(&mut self, replicas: &Enrollment, has_warned: bool) {
        self.observe(replicas);
        if self.is_in_doubt() {
            self.known = replicas.live().map(|peer| peer.name.clone()).collect();
            (self.may_warn, self.sources_left) = (!has_warned, SOURCES);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.warn_at.filter(|_| self.may_warn)
    }

    /// Call it after each input.
    pub fn take_warning(&mut self, now: Instant, replicas: &Enrollment) -> bool {
        self.observe(replicas);
        self.may_warn &= self.is_unheard;
        let Some(census) = replicas.census().filter(|_| self.may_warn) else { return false };
        let is_overdue = *self.warn_at.get_or_insert(now + census.join_timeout) <= now;
        self.may_warn = !census.seeds.has_silent && !is_overdue;
        // A node that is alone has warned that it cannot join.
        census.seeds.has_silent || is_overdue && census.members.iter().any(Listed::is_live)
    }

    pub fn next_source(&self, replicas: &Enrollment) -> Option<RunId> {
        let is_new = |name| !self.known.contains(name);
        replicas.live().take_while(|_| self.sources_left > 0).find(|peer| is_new(&peer.name)).map(|peer| peer.run)
    }

    /// The replicas that have appeared since it settled, and that may have the earlier data.
    pub fn awaited<'a>(&'a self, replicas: &'a Enrollment) -> impl Iterator<Item = &'a NodeName> {
        let live = replicas.live().map(|peer| &peer.name);
        let absent = replicas.missing().iter().filter(|name| replicas.may_resume(name) || replicas.has_on_disk(name));
        (self.sources_left > 0)
            .then(|| live.chain(absent))
            .into_iter()
            .flatten()
            .filter(|name| !self.known.contains(name))
    }

    fn observe(&mut self, replicas: &Enrollment) {
        self.is_behind = self.sources_left > 0 && replicas.awaits_seed() || self.awaited(replicas).next().is_some();
        self.is_unheard = replicas.census().is_some_and(|census| census.seeds.has_unheard)
            && !replicas.rules.lack(Mutant::IgnoresSilentSeed);
    }
}
