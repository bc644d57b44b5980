//! Checks mutual exclusion: an application's `check` succeeds on at most one running member per lock, and fencing
//! tokens grow unless clocks are set back.
//!
//! Three of the members vote. Faults stop, restart and partition them like any other member.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{NodeIndex, World};
use bruit_proto::consensus::calls::claims::{ClaimState, OnExpiry};
use bruit_proto::engine::Claim;
use bruit_proto::id::RunId;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};

const LOCKS: [&str; 2] = ["a", "b"];

struct Made {
    lock: usize,
    claim: Arc<ClaimState>,
    /// When it is released.
    until: Instant,
}

#[derive(Default)]
pub(super) struct Claims {
    /// Each node's claims, and the run that made them.
    made: SortedMap<NodeIndex, (RunId, Vec<Made>)>,
    /// The highest fencing token that a check has returned, by lock.
    highest: [u64; LOCKS.len()],
    claims: usize,
    has_clocks_set_back: bool,
}

impl Claims {
    pub fn new(has_clocks_set_back: bool) -> Claims {
        Claims { has_clocks_set_back, ..Claims::default() }
    }

    pub fn is_any_granted(&self) -> bool {
        self.highest.iter().any(|&fence| fence > 0)
    }

    /// The number of members whose current run has made a claim and not released it.
    pub fn claimants(&self, world: &World) -> usize {
        self.made
            .iter()
            .filter(|&(&i, (run, made))| world.is_up(i) && world.run_id(i) == *run && !made.is_empty())
            .count()
    }

    /// Claims a lock, and releases the member's claims that are due.
    pub fn claim(&mut self, world: &mut World, i: NodeIndex, hold: Duration) {
        let (now, run) = (world.now().mono, world.run_id(i));
        let made = self.made.entry(i).or_insert_with(|| (run, Vec::new()));
        if made.0 != run {
            *made = (run, Vec::new());
        }
        for over in made.1.extract_if(.., |made| made.until <= now) {
            world.release(i, over.claim.id).expect("this run made the claim");
        }
        self.claims += 1;
        let lock = self.claims % LOCKS.len();
        let key = LOCKS[lock].as_bytes().into();
        // Refused with partial membership, and to members that have left.
        if let Ok(claim) = world.claim(i, key, Claim::default(), 0) {
            made.1.push(Made { lock, claim, until: now + hold });
        }
    }

    /// The claims that a member can act on, with their fencing tokens. A stopped or paused member has none.
    fn checked(&self, world: &World, i: NodeIndex) -> impl Iterator<Item = (&Made, Option<u64>)> {
        let made = self.made.get(&i).filter(|(run, _)| world.is_running(i) && world.run_id(i) == *run);
        let check = move |made: &Made| made.claim.check(world.now_at(i).mono, OnExpiry::Recover).ok();
        made.into_iter().flat_map(|(_, made)| made).map(move |made| (made, check(made)))
    }

    fn valid(&self, world: &World, i: NodeIndex, lock: usize) -> Option<u64> {
        self.checked(world, i).find_map(|(made, fence)| fence.filter(|_| made.lock == lock))
    }

    pub fn check(&mut self, world: &World, i: NodeIndex) -> Result<(), String> {
        if let Some((_, fence)) = self.checked(world, i).find(|(made, fence)| *fence != world.fence(i, made.claim.id)) {
            return Err(format!("checks a lock and gets {fence:?}, but its engine disagrees"));
        }
        for lock in 0..LOCKS.len() {
            let Some(fence) = self.valid(world, i, lock) else { continue };
            let others = self.made.keys().filter(|&&other| other != i);
            if let Some((other, theirs)) = others.filter_map(|&j| Some((j, self.valid(world, j, lock)?))).next() {
                return Err(format!("holds a lock with {fence}, and {} holds it with {theirs}", world.name(other)));
            }
            if fence < self.highest[lock] && !self.has_clocks_set_back {
                return Err(format!("holds a lock with {fence}, after somebody had {}", self.highest[lock]));
            }
            self.highest[lock] = fence;
        }
        Ok(())
    }
}
