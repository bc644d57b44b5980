//! Looks for a smaller plan that still fails.
//!
//! Delta debugging (Zeller and Hildebrandt, 2002) removes parts of the schedule, and then of everything else that was
//! drawn. The runs are deterministic, and a plan without some of its actions is still valid. The smaller plan may fail
//! for another reason than the first one.

use alloc::vec::Vec;

use super::plan::{Clocks, Heal, Plan, Sealing};

/// Returns the smallest plan that still fails, of those that `effort` runs can find.
pub fn shrink(plan: &Plan, effort: usize, fails: &mut dyn FnMut(&Plan) -> bool) -> Plan {
    let mut search = Search { best: plan.clone(), left: effort, fails };
    loop {
        let before = search.best.clone();
        search.fewer_actions();
        search.fewer_members();
        search.simpler_settings();
        if search.best == before || search.left == 0 {
            return search.best;
        }
    }
}

struct Search<'a> {
    best: Plan,
    left: usize,
    fails: &'a mut dyn FnMut(&Plan) -> bool,
}

impl Search<'_> {
    /// Tries the best plan with a change. If it still fails, it is the best from now on.
    fn attempt(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.best.clone();
        change(&mut plan);
        if self.left == 0 || plan == self.best {
            return false;
        }
        self.left -= 1;
        let fails = (self.fails)(&plan);
        if fails {
            self.best = plan;
        }
        fails
    }

    /// Removes halves of the schedule, then quarters, and so on down to single actions.
    fn fewer_actions(&mut self) {
        let mut size = self.best.actions.len().next_power_of_two();
        while size > 0 {
            let mut from = 0;
            while from < self.best.actions.len() {
                let to = (from + size).min(self.best.actions.len());
                if !self.attempt(|plan| drop(plan.actions.drain(from..to))) {
                    from = to;
                }
            }
            size /= 2;
        }
    }

    fn fewer_members(&mut self) {
        for n in [2, self.best.n / 2, self.best.n - 1] {
            while n >= 2 && n < self.best.n && self.attempt(|plan| plan.n = n) {}
        }
    }

    fn simpler_settings(&mut self) {
        self.attempt(|plan| plan.exceptions = Vec::new());
        self.attempt(|plan| plan.clocks = Clocks::Right);
        self.attempt(|plan| plan.sealing = Sealing::None);
        self.attempt(|plan| (plan.more_seeds, plan.has_host_name) = (0, false));
        self.attempt(|plan| plan.heal = Heal::All { restart: true });
        let mut i = 0;
        while i < self.best.options.len() {
            if !self.attempt(|plan| drop(plan.options.remove(i))) {
                i += 1;
            }
        }
    }
}
