//! Who holds a key, and who is next.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Effects, Item, Machine, STATE_MAX, WEIGHT};
use crate::id::{NodeName, RunId};
use crate::wire::agreement::{Answer, Bytes, LIST_MAX, Refusal};

/// A session's run, and the number of its act.
pub type Claim = (RunId, u64);

/// Where a claim stands in a queue, and the lowest is next: its priority, and the number at which it came.
pub type Place = (Reverse<u32>, u64);

impl Machine {
    pub(super) fn claim(
        &mut self,
        claim: Claim,
        key: &Bytes,
        (permits, priority, waits): (u32, u32, bool),
        effects: &mut Effects,
    ) -> Answer {
        let (held, is_free) = match self.keys.get(key) {
            Some(item) if !item.holders.is_empty() || !item.queue.is_empty() => {
                (item.permits, item.queue.is_empty() && item.holders.len() < item.permits as usize)
            }
            _ => (permits, true),
        };
        if held != permits {
            return Answer::Refused(Refusal::Permits);
        }
        if !waits && self.is_resting {
            return Answer::Refused(Refusal::Resting);
        }
        if !waits && !is_free {
            return Answer::Taken;
        }
        let client = self.clients.get_mut(&claim.0).expect("its session was looked up");
        if client.claims.len() >= LIST_MAX || self.weight + key.len() + 2 * WEIGHT > STATE_MAX {
            return Answer::Refused(Refusal::Full);
        }
        client.claims.insert(claim.1, key.clone());
        self.line_up(claim, key, permits, priority);
        self.grant(key, effects);
        // Its client learns it from the answer.
        effects.granted.retain(|&granted| granted != claim);
        match self.fence(claim) {
            Some(fence) if fence > 0 => Answer::Granted(fence),
            _ => Answer::Waits,
        }
    }

    /// Nobody else sees who waits, so the key has no new version.
    fn line_up(&mut self, claim: Claim, key: &Bytes, permits: u32, priority: u32) {
        if !self.keys.contains_key(key) {
            self.change(key, |_, _| ());
        }
        let item = self.keys.get_mut(key).expect("it was just made");
        self.gone.remove(&item.version);
        self.last += 1;
        item.permits = permits;
        item.queue.insert((Reverse(priority), self.last), claim);
        self.weight += WEIGHT;
    }

    /// Gives the key to those that are next, as far as there are permits.
    pub(super) fn grant(&mut self, key: &Bytes, effects: &mut Effects) {
        let may = |item: &Item| item.holders.len() < item.permits as usize && !item.queue.is_empty();
        while !self.is_resting && self.keys.get(key).is_some_and(may) {
            let claim = self.change(key, |item, fence| {
                let (_, claim) = item.queue.pop_first().expect("somebody waits");
                item.holders.insert(claim, fence);
                claim
            });
            effects.granted.push(claim);
        }
    }

    /// Ends a claim, whether it holds its key or waits for it.
    pub(super) fn release(&mut self, run: RunId, number: u64, effects: &mut Effects) -> Answer {
        let Some(key) = self.clients.get_mut(&run).and_then(|client| client.claims.remove(&number)) else {
            return Answer::Lost;
        };
        self.change(&key, |item, _| {
            if item.holders.remove(&(run, number)).is_none() {
                item.queue.retain(|_, claim| *claim != (run, number));
            }
        });
        self.grant(&key, effects);
        Answer::Ended
    }

    /// Those that wait go first, so that none of them is granted for a moment.
    pub(super) fn release_all(&mut self, run: RunId, numbers: Vec<u64>, effects: &mut Effects) {
        let (waiting, holding): (Vec<u64>, Vec<u64>) = numbers.iter().partition(|&&n| self.fence((run, n)) == Some(0));
        waiting.into_iter().chain(holding).for_each(|number| _ = self.release(run, number, effects));
    }

    /// The next holder is one of that member's claims, whoever else waits.
    pub(super) fn hand_over(&mut self, claim: Claim, fence: u64, to: &NodeName, effects: &mut Effects) -> Answer {
        if fence == 0 || self.fence(claim) != Some(fence) {
            return Answer::Lost;
        }
        let key = self.clients[&claim.0].claims[&claim.1].clone();
        let item = &self.keys[&key];
        let heir = item.queue.iter().find(|(_, (run, _))| self.clients[run].name == *to);
        let Some((&place, &heir)) = heir else {
            return Answer::Refused(Refusal::NoCandidate);
        };
        self.clients.get_mut(&claim.0).expect("it holds the key").claims.remove(&claim.1);
        self.change(&key, |item, fence| {
            item.holders.remove(&claim);
            item.queue.remove(&place);
            item.holders.insert(heir, fence);
        });
        effects.granted.push(heir);
        Answer::Ended
    }

    /// The fence of a claim, or 0 while it waits. `None`: there is no such claim.
    pub(super) fn fence(&self, claim: Claim) -> Option<u64> {
        let key = self.clients.get(&claim.0)?.claims.get(&claim.1)?;
        Some(self.keys[key].holders.get(&claim).copied().unwrap_or(0))
    }
}
