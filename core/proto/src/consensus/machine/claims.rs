//! The holders and the wait queue of each key.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Effects, Item, Machine, STATE_MAX, WEIGHT};
use crate::id::{NodeName, RunId};
use crate::wire::agreement::{Answer, Bytes, LIST_MAX, Refusal};

/// A session's run, and the number of its act.
pub type Claim = (RunId, u64);

/// A claim's position in a wait queue, lowest first: its priority, then its arrival number.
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
        self.enqueue(claim, key, permits, priority);
        self.grant(key, effects);
        // The answer already reports the grant.
        effects.granted.retain(|&granted| granted != claim);
        match self.fence(claim) {
            Some(fence) if fence > 0 => Answer::Granted(fence),
            _ => Answer::Waits,
        }
    }

    /// Enqueues a claim. Waiters are invisible to other clients, so the key's version does not change.
    fn enqueue(&mut self, claim: Claim, key: &Bytes, permits: u32, priority: u32) {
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

    /// Grants the key to the next waiters while permits remain.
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

    /// Releases waiting claims first, so that none of them is granted momentarily.
    pub(super) fn release_all(&mut self, run: RunId, numbers: Vec<u64>, effects: &mut Effects) {
        let (waiting, holding): (Vec<u64>, Vec<u64>) = numbers.iter().partition(|&&n| self.fence((run, n)) == Some(0));
        waiting.into_iter().chain(holding).for_each(|number| _ = self.release(run, number, effects));
    }

    /// Transfers the key to one of the named member's claims, bypassing the queue.
    pub(super) fn hand_over(&mut self, claim: Claim, fence: u64, to: &NodeName, effects: &mut Effects) -> Answer {
        if fence == 0 || self.fence(claim) != Some(fence) {
            return Answer::Lost;
        }
        let key = self.clients[&claim.0].claims[&claim.1].clone();
        let item = &self.keys[&key];
        let successor = item.queue.iter().find(|(_, (run, _))| self.clients[run].name == *to);
        let Some((&place, &successor)) = successor else {
            return Answer::Refused(Refusal::NoCandidate);
        };
        self.clients.get_mut(&claim.0).expect("it holds the key").claims.remove(&claim.1);
        self.change(&key, |item, fence| {
            item.holders.remove(&claim);
            item.queue.remove(&place);
            item.holders.insert(successor, fence);
        });
        effects.granted.push(successor);
        Answer::Ended
    }

    /// A claim's fencing token, 0 while it waits, or `None` if it does not exist.
    pub(super) fn fence(&self, claim: Claim) -> Option<u64> {
        let key = self.clients.get(&claim.0)?.claims.get(&claim.1)?;
        Some(self.keys[key].holders.get(&claim).copied().unwrap_or(0))
    }
}
