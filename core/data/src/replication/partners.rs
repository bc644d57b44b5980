//! Selects the next anti-entropy partner.

use core::cmp::Reverse;

use crate::replication::peers::ReplicaPeer;
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;

/// With [`Choice::Reliable`], every eighth choice is the least recently contacted member, so that none starves.
const TURNS_OF_ALL: u64 = 8;

/// A member's initial and maximum score. An answer adds 1, and a timeout subtracts `SCORE_OF_SILENCE`.
const SCORE_MAX: u32 = 100;
const SCORE_OF_SILENCE: u32 = 5;

/// How a member chooses its anti-entropy partner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Choice {
    /// A random member. This spreads updates fastest and needs no state.
    #[default]
    Random,
    /// Round robin, in name order.
    Robin,
    /// The member whose last exchange is the oldest.
    Oldest,
    /// Usually the member that has answered most reliably. Every other member still gets a turn.
    Reliable,
}

#[derive(Debug, Default)]
pub struct Partners {
    choice: Choice,
    /// The last partner's name. It starts as this member's own name, so that members do not all begin with the same
    /// partner.
    last: Option<NodeName>,
    contacts: SortedMap<RunId, Contact>,
    /// The number of contacts so far, and the number of choices made.
    turn: u64,
    chosen: u64,
}

#[derive(Clone, Copy, Debug)]
struct Contact {
    turn: u64,
    score: u32,
}

impl Partners {
    pub fn new(choice: Choice, me: NodeName) -> Partners {
        Partners { choice, last: Some(me), ..Partners::default() }
    }

    /// Chooses among the candidates `free`, which are sorted by name.
    pub fn choose<'a>(&mut self, rng: &mut Rng, free: impl Iterator<Item = &'a ReplicaPeer> + Clone) -> Option<RunId> {
        self.chosen += 1;
        let contact = |peer: &ReplicaPeer| self.contacts.get(&peer.run).map_or((0, SCORE_MAX), |c| (c.turn, c.score));
        let oldest = |rng: &mut Rng| free.clone().min_by_key(|peer| (contact(peer).0, rng.next_u64()));
        let peer = match self.choice {
            Choice::Random => {
                let drawn = rng.index(free.clone().count());
                return free.clone().nth(drawn).map(|peer| peer.run);
            }
            Choice::Robin => {
                let next = free.clone().find(|peer| Some(&peer.name) > self.last.as_ref());
                next.or_else(|| free.clone().next())
            }
            Choice::Reliable if !self.chosen.is_multiple_of(TURNS_OF_ALL) => free.clone().min_by_key(|peer| {
                let (turn, score) = contact(peer);
                (Reverse(score), turn, rng.next_u64())
            }),
            Choice::Oldest | Choice::Reliable => oldest(rng),
        }?;
        self.last = Some(peer.name.clone());
        self.note(peer.run, |_| {});
        Some(peer.run)
    }

    fn note(&mut self, run: RunId, f: impl FnOnce(&mut u32)) {
        if self.choice == Choice::Random {
            return;
        }
        self.turn += 1;
        let contact = self.contacts.entry(run).or_insert(Contact { turn: 0, score: SCORE_MAX });
        contact.turn = self.turn;
        f(&mut contact.score);
    }

    pub fn has_answered(&mut self, run: RunId) {
        self.note(run, |score| *score = SCORE_MAX.min(*score + 1));
    }

    pub fn was_silent(&mut self, run: RunId) {
        self.note(run, |score| *score = score.saturating_sub(SCORE_OF_SILENCE));
    }

    pub fn retain(&mut self, peers: &[ReplicaPeer]) {
        self.contacts.retain(|run, _| peers.iter().any(|peer| peer.run == *run));
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::vec::Vec;

    use super::*;
    use crate::replication::version_vector::Writer;

    fn peers() -> Vec<ReplicaPeer> {
        let peer = |n: u64| ReplicaPeer {
            name: NodeName::new(&format!("n{n}")).unwrap(),
            run: RunId::new(n).unwrap(),
            writer: Writer::new(n).unwrap(),
            is_live: true,
        };
        (1..=4).map(peer).collect()
    }

    /// Returns the numbers of the chosen members. Member 3 never answers.
    fn chosen(choice: Choice, turns: usize) -> Vec<u64> {
        let (peers, mut rng) = (peers(), Rng::new(1));
        let mut partners = Partners::new(choice, NodeName::new("n2").unwrap());
        let mut next = || {
            let run = partners.choose(&mut rng, peers.iter()).unwrap();
            let at = peers.iter().position(|peer| peer.run == run).unwrap() as u64 + 1;
            if at == 3 {
                partners.was_silent(run)
            } else {
                partners.has_answered(run)
            }
            at
        };
        (0..turns).map(|_| next()).collect()
    }

    #[test]
    fn each_way_to_choose_keeps_its_promise() {
        assert_eq!(chosen(Choice::Robin, 6), [3, 4, 1, 2, 3, 4]);
        let oldest = chosen(Choice::Oldest, 400);
        assert!(oldest.chunks(4).all(|four| (1..=4).all(|n| four.contains(&n))));
        let count = |choice, of| chosen(choice, 400).into_iter().filter(|&n| n == of).count();
        let (silent, other) = (count(Choice::Reliable, 3), count(Choice::Reliable, 1));
        assert!((10..60).contains(&silent) && other > 100, "the silent one {silent}, another {other} times of 400");
        assert!((1..=4).all(|n| count(Choice::Random, n) > 60));
    }
}
