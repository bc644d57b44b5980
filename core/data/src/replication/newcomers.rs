//! Source selection for the first catch-up, when several members open a collection or a log at the same time.
//!
//! A *newcomer* is complete once it has fetched from a complete member. Another newcomer may still be empty and marks
//! its pages, so the next member is asked. If all are newcomers, one of them completes by asking all others.
//!
//! To avoid quadratic traffic, each newcomer asks only a few, and only the one with the lowest name continues without a
//! pause. After each pause, the others alternate between that one and a member that they have not asked yet.

use alloc::vec::Vec;

use super::peers::Peers;
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedSet;

/// How many newcomers each one asks without a pause. Chosen to cover the workers of a typical web server.
const AT_ONCE: usize = 16;

#[derive(Debug, Default)]
pub struct Newcomers {
    /// The members that were newcomers when this one fetched everything from them.
    asked: SortedSet<RunId>,
    pauses: u64,
}

/// What a newcomer does after it has fetched everything from another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Complete,
    Ask(RunId),
    Pause,
}

impl Newcomers {
    /// Call it after a complete fetch from the newcomer `from`. `me`: this member's name.
    pub fn after(&mut self, from: RunId, peers: &Peers, me: &NodeName, rng: &mut Rng) -> Next {
        self.asked.insert(from);
        let is_lowest = peers.live().next().is_none_or(|lowest| *me < lowest.name);
        match self.draw(peers, rng) {
            None => Next::Complete,
            Some(next) if is_lowest || self.asked.len() < AT_ONCE => Next::Ask(next),
            Some(_) => Next::Pause,
        }
    }

    /// The source to ask after a pause or a timeout. `None`: any member.
    pub fn after_pause(&mut self, peers: &Peers, rng: &mut Rng) -> Option<RunId> {
        if self.asked.is_empty() {
            return None;
        }
        self.pauses += 1;
        if self.pauses % 2 == 1 { peers.live().next().map(|lowest| lowest.run) } else { self.draw(peers, rng) }
    }

    fn draw(&self, peers: &Peers, rng: &mut Rng) -> Option<RunId> {
        let unasked: Vec<RunId> = peers.live().map(|peer| peer.run).filter(|run| !self.asked.contains(run)).collect();
        unasked.get(rng.index(unasked.len())).copied()
    }
}
