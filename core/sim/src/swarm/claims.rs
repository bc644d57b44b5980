//! Checks the locks of the swarm: at most one member that runs holds a valid fence of a lock, by its own clock, and fences grow
//! unless clocks are set back.
//!
//! Three of the members vote. Faults stop, restart and part them like any other members.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::{NodeIndex, World};
use bruit_proto::engine::Claim;
use bruit_proto::id::RunId;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant};

const LOCKS: [&str; 2] = ["a", "b"];

struct Made {
    lock: usize,
    claim: u64,
    /// When it is given back.
    until: Instant,
}

#[derive(Default)]
pub(super) struct Claims {
    /// By node: the run that has made them.
    made: SortedMap<NodeIndex, (RunId, Vec<Made>)>,
    /// The highest fence of each lock that a valid holder had.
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

    /// Claims a lock, and gives back what the member has held for long enough.
    pub fn claim(&mut self, world: &mut World, i: NodeIndex, hold: Duration) {
        let (now, run) = (world.now().mono, world.run_id(i));
        let made = self.made.entry(i).or_insert_with(|| (run, Vec::new()));
        if made.0 != run {
            *made = (run, Vec::new());
        }
        for over in made.1.extract_if(.., |made| made.until <= now) {
            world.call(i, |engine, now, out| engine.release(now, over.claim, out));
        }
        self.claims += 1;
        let lock = self.claims % LOCKS.len();
        let key = LOCKS[lock].as_bytes().into();
        // Refused with partial membership, and to members that have left.
        if let Ok(claim) = world.call(i, |engine, now, out| engine.claim(now, &key, Claim::default(), out)) {
            made.1.push(Made { lock, claim, until: now + hold });
        }
    }

    /// The fences of a lock that the member holds. A member that is stopped does nothing with them.
    fn valid(&self, world: &World, i: NodeIndex, lock: usize) -> Option<u64> {
        let (run, made) = self.made.get(&i)?;
        if !world.is_running(i) || world.run_id(i) != *run {
            return None;
        }
        made.iter().filter(|made| made.lock == lock).find_map(|made| world.fence(i, made.claim))
    }

    pub fn check(&mut self, world: &World, i: NodeIndex) -> Result<(), String> {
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
