//! The holders and the wait queue of each key.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::keyspace::{Claim, Item};
use super::lifetimes::{End, Subject};
use super::{Effects, Machine};
use bruit_base::id::{NodeName, RunId};
use bruit_base::wire::agreement::{Answer, Bytes, Refusal};

impl Machine {
    pub(super) fn claim(
        &mut self,
        claim: Claim,
        key: &Bytes,
        (permits, priority, waits): (u32, u32, bool),
        effects: &mut Effects,
    ) -> Answer {
        let blocked = self.lifetimes.blocked(key);
        let (held, is_free) = match self.keys.get(key) {
            Some(Item { claims: Some(claims), permits, .. }) => {
                (*permits, claims.queue.is_empty() && claims.holders.len() + blocked < *permits as usize)
            }
            _ => (permits, blocked < permits as usize),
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
        if !self.has_room_for_claim(&self.clients[&claim.0], key) {
            return Answer::Refused(Refusal::Full);
        }
        self.clients.get_mut(&claim.0).expect("its session was looked up").claims.insert(claim.1, key.clone());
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
        if self.keys.get(key).is_none() {
            self.change(key, |_, _| ());
        }
        self.last += 1;
        self.keys.update(key, |item| {
            item.permits = permits;
            item.claims_mut().queue.insert((Reverse(priority), self.last), claim);
        });
    }

    /// Grants the key to the next waiters while permits remain.
    pub(super) fn grant(&mut self, key: &Bytes, effects: &mut Effects) {
        let blocked = self.lifetimes.blocked(key);
        let may = |item: &Item| {
            item.claims.as_ref().is_some_and(|claims| {
                claims.holders.len() + blocked < item.permits as usize && !claims.queue.is_empty()
            })
        };
        while !self.is_resting && self.keys.get(key).is_some_and(may) {
            let claim = self.change(key, |item, fence| {
                let (_, claim) = item.claims_mut().queue.pop_first().expect("somebody waits");
                item.claims_mut().holders.insert(claim, fence);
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
        self.lifetimes.delays.remove(&(run, number));
        self.change(&key, |item, _| {
            if item.claims_mut().holders.remove(&(run, number)).is_none() {
                item.claims_mut().queue.retain(|_, claim| *claim != (run, number));
            }
        });
        self.grant(&key, effects);
        Answer::Ended
    }

    /// Blocks the permits that an ending session holds with a lock delay (Burrows 2006, §2.4).
    pub(super) fn start_lock_delays(&mut self, run: RunId) {
        let delays = self.lifetimes.delays.iter_from(&(run, 0)).take_while(|(claim, _)| claim.0 == run);
        for (claim, delay_ms) in delays.copied().collect::<Vec<_>>() {
            if let (Some(key), Some(fence @ 1..)) = (self.key_of(claim), self.fence(claim)) {
                self.lifetimes.set(Subject::Permit(key.clone(), fence), Some(End::After(delay_ms)));
            }
        }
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
        let key = self.clients[&claim.0].claims.get(&claim.1).expect("it holds a key").clone();
        let successor =
            self.keys.get(&key).into_iter().flat_map(Item::queue).find(|(_, (run, _))| *self.clients[run].name == *to);
        let Some((place, successor)) = successor else {
            return Answer::Refused(Refusal::NoCandidate);
        };
        self.clients.get_mut(&claim.0).expect("it holds the key").claims.remove(&claim.1);
        self.lifetimes.delays.remove(&claim);
        self.change(&key, |item, fence| {
            item.claims_mut().holders.remove(&claim);
            item.claims_mut().queue.remove(&place);
            item.claims_mut().holders.insert(successor, fence);
        });
        effects.granted.push(successor);
        Answer::Ended
    }

    /// The key that a claim holds or waits for.
    pub fn key_of(&self, claim: Claim) -> Option<&Bytes> {
        self.clients.get(&claim.0)?.claims.get(&claim.1)
    }

    /// A member that holds the key, unless this claim does.
    pub fn blocker(&self, claim: Claim, key: &[u8]) -> Option<&NodeName> {
        let holders = &self.keys.get(key)?.claims.as_ref()?.holders;
        let ((run, _), _) = holders.first_key_value().filter(|_| !holders.contains_key(&claim))?;
        Some(&self.clients[run].name)
    }

    /// A claim's fencing token, 0 while it waits, or `None` if it does not exist.
    pub(super) fn fence(&self, claim: Claim) -> Option<u64> {
        let key = self.key_of(claim)?;
        Some(self.keys.get(key)?.claims.as_ref()?.holders.get(&claim).copied().unwrap_or(0))
    }
}
