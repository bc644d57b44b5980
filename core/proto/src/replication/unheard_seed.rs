//! A new copy that has settled without earlier data, while one of its seeds had not answered.
//!
//! Newcomers do not wait for every seed, because one may be gone for good. But that seed may be paused, or lead to the only replicas.
//! So the copy warns once the seed counts as silent, and fetches from the next replicas that appear instead of waiting for anti-entropy.

use super::enrollment::{Enrollment, Mutant};
use crate::id::{NodeName, RunId};
use crate::sorted::SortedSet;

/// How many later replicas it fetches from. Others may be newcomers too. Chosen.
const SOURCES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct UnheardSeed {
    may_warn: bool,
    /// The replicas that were live when it settled, or that it has fetched from since.
    known: SortedSet<NodeName>,
    sources_left: usize,
}

impl UnheardSeed {
    pub fn begin(replicas: &Enrollment) -> UnheardSeed {
        if !replicas.census().is_some_and(|census| census.seeds.has_unheard)
            || replicas.rules.lack(Mutant::IgnoresSilentSeed)
        {
            return UnheardSeed::default();
        }
        let known = replicas.live().map(|peer| peer.name.clone()).collect();
        UnheardSeed { may_warn: true, known, sources_left: SOURCES }
    }

    pub fn take_warning(&mut self, replicas: &Enrollment) -> bool {
        let Some(seeds) = replicas.census().map(|census| census.seeds).filter(|_| self.may_warn) else { return false };
        self.may_warn = seeds.has_unheard && !seeds.has_silent;
        seeds.has_silent
    }

    pub fn next_source(&self, replicas: &Enrollment) -> Option<RunId> {
        let is_new = |name| !self.known.contains(name);
        replicas.live().take_while(|_| self.sources_left > 0).find(|peer| is_new(&peer.name)).map(|peer| peer.run)
    }

    pub fn on_fetched(&mut self, from: &NodeName) {
        if self.sources_left > 0 && self.known.insert(from.clone()) {
            self.sources_left -= 1;
        }
    }
}
