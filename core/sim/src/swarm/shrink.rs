//! Looks for a smaller plan that still fails.
//!
//! Delta debugging (Zeller and Hildebrandt, 2002) removes parts of the schedule, and then of everything else that was
//! drawn. The runs are deterministic, and a plan without some of its actions is still valid. The smaller plan may fail
//! for another reason than the first one.

use alloc::vec::Vec;

use super::data;
use super::plan::{Clocks, Heal, Plan, Sealing};

/// Returns the smallest plan that still fails, of those that `effort` runs can find.
pub fn shrink(plan: &Plan, effort: usize, fails: &mut dyn FnMut(&Plan) -> bool) -> Plan {
    Search { best: plan.clone(), left: effort, fails }.run(|search| {
        search.fewer_actions();
        search.fewer_members();
        search.simpler_settings();
    })
}

/// Returns the smallest data plan that still fails, of those that `effort` runs can find.
pub fn shrink_data(plan: &data::Plan, effort: usize, fails: &mut dyn FnMut(&data::Plan) -> bool) -> data::Plan {
    Search { best: plan.clone(), left: effort, fails }.run(|search| {
        while search.attempt(|plan| plan.rounds = plan.rounds.saturating_sub(1)) {}
        for fault in data::Fault::ALL {
            search.attempt(|plan| plan.faults.retain(|&other| other != fault));
        }
        search.attempt(|plan| plan.members = 3);
        search.attempt(|plan| plan.retention = data::Retention::All);
        search.attempt(|plan| plan.is_ordered = false);
        search.attempt(|plan| plan.has_locks = false);
        search.attempt(|plan| plan.has_secrets = false);
        search.attempt(|plan| plan.is_signed = false);
        search.attempt(|plan| plan.has_large_writes = false);
        search.attempt(|plan| plan.has_ttls = false);
        search.attempt(|plan| plan.has_clock_skew = false);
    })
}

struct Search<'a, P> {
    best: P,
    left: usize,
    fails: &'a mut dyn FnMut(&P) -> bool,
}

impl<P: Clone + PartialEq> Search<'_, P> {
    /// Repeats a pass until it finds nothing smaller.
    fn run(mut self, pass: fn(&mut Self)) -> P {
        loop {
            let before = self.best.clone();
            pass(&mut self);
            if self.best == before || self.left == 0 {
                return self.best;
            }
        }
    }

    /// Tries the best plan with a change, and keeps the change if the plan still fails.
    fn attempt(&mut self, change: impl FnOnce(&mut P)) -> bool {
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
}

impl Search<'_, Plan> {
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
