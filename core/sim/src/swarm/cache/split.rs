//! Network partitions in the cache swarm.
//!
//! A *clean* one has no other fault, and may lose only the keys that both sides have written. In the others, members also join and fail, and
//! the merge is disturbed. One member of each side is spared, because nothing can tell of the writes of a side that has vanished.

use alloc::format;
use alloc::vec::Vec;

use super::{Checked, Fault, SEED, Trial, written_keys};
use crate::NodeIndex;
use bruit_proto::time::Duration;
use bruit_proto::wire::cache::Action;

pub struct Split {
    left: Vec<NodeIndex>,
    pub spared: [NodeIndex; 2],
    is_clean: bool,
    is_healed: bool,
}

impl Trial {
    pub(super) fn split(&mut self) -> Checked {
        let (left, right) = self.users.split_at(1 + self.rng.index(self.users.len() - 1));
        let (left, spared, is_settled) = (left.to_vec(), [left[0], right[0]], self.is_settled());
        let is_clean = is_settled && !self.has_old_members && !self.is_cramped && self.rng.chance(1, 2);
        self.story.push(format!("{:?} Split {left:?}, clean: {is_clean}", self.world.now().mono));
        self.world.part(&left, &Vec::from_iter((0..self.world.len()).filter(|i| !left.contains(i))));
        self.split = Some(Split { left, spared, is_clean, is_healed: false });
        (self.history.split_until, self.failures) = (u64::MAX, 2);
        match is_clean {
            true => self.history.allow_losses_of((0..=super::COUNTER).step_by(4)),
            false => self.history.allow_losses(),
        }
        self.allow_losses_of_unfinished_writes();
        let time = self.rng.below(20_000);
        self.work(time)?;
        if !is_clean && is_settled {
            use Fault::*;
            match self.rng.index(5) {
                0 => self.replace_left_side()?,
                count => {
                    (1..count).try_for_each(|_| self.inject(&[Join, Leave, Reopen, Crash, Crash, Pause, Clear]))?
                }
            }
        }
        let time = self.rng.below(20_000) >> self.rng.below(4);
        self.work(time)?;
        self.allow_losses_of_unfinished_writes();
        self.split.iter_mut().for_each(|split| split.is_healed = true);
        if !is_clean && is_settled && self.rng.chance(1, 2) {
            self.disturb_merge()?;
        }
        Ok(())
    }

    /// Heals the network, except between a few pairs. While the sides meet, a member fails or the network splits again.
    fn disturb_merge(&mut self) -> Checked {
        self.story.push(format!("{:?} Heal", self.world.now().mono));
        self.world.heal();
        for _ in 0..self.rng.index(3) {
            if let (Some(a), Some(b)) = (self.pick(), self.pick())
                && a != b
            {
                self.world.part(&[a], &[b]);
            }
        }
        let time = self.rng.below(4000);
        self.work(time)?;
        if self.rng.chance(1, 2) {
            use Fault::*;
            return self.inject(&[Join, Leave, Reopen, Crash, Pause, Clear]);
        }
        let mut sides = [const { Vec::new() }; 3];
        (0..self.world.len()).for_each(|i| sides[self.rng.index(3)].push(i));
        self.story.push(format!("{:?} Split {sides:?}", self.world.now().mono));
        (0..3).for_each(|side| self.world.part(&sides[side], &sides[(side + 1) % 3]));
        let time = self.rng.below(20_000);
        self.work(time)
    }

    /// Puts the next node on one side. Returns its seed.
    pub(super) fn choose_side(&mut self) -> NodeIndex {
        let Some(split) = self.split.as_mut().filter(|split| !split.is_healed) else { return SEED };
        let (next, is_left) = (self.world.len(), split.left.is_empty() || self.rng.chance(1, 2));
        self.world.part(&[next], &Vec::from_iter((0..next).filter(|i| split.left.contains(i) != is_left)));
        let seed = if is_left && !split.left.is_empty() { split.spared[0] } else { SEED };
        split.left.extend(is_left.then_some(next));
        seed
    }

    /// Kills all members on the left, where a new one then founds the cache again.
    fn replace_left_side(&mut self) -> Checked {
        self.story.push(format!("{:?} Replace", self.world.now().mono));
        core::mem::take(&mut self.split.as_mut().expect("it has begun").left).into_iter().for_each(|i| self.kill(i));
        let founder = self.add_node();
        self.split.iter_mut().for_each(|split| split.spared[0] = founder);
        self.open(founder)?;
        self.call(founder, Some((0, Action::Get)))?;
        for _ in 0..120 {
            if self.calls.keys().all(|&(i, _)| i != founder) {
                return Ok(());
            }
            self.pass(Duration::from_secs(1))?;
        }
        Err(format!("n{founder} does not found the cache"))
    }

    /// Either side may execute them, or both.
    fn allow_losses_of_unfinished_writes(&mut self) {
        self.history.allow_losses_of(self.calls.values().flat_map(|&(_, call)| written_keys(call)));
    }
}

impl Split {
    /// In a clean split, a quarter of the keys each is written by both sides, the left, the right, and neither.
    pub fn may_write(&self, member: NodeIndex, key: u8) -> bool {
        let own = if self.left.contains(&member) { 1 } else { 2 };
        !self.is_clean || key.is_multiple_of(4) || key % 4 == own && !self.is_healed
    }
}
