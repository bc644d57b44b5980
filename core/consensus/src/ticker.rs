//! The leader's side of the replicated clock, on which TTLs and lock delays run.

use super::cx::Cx;
use super::leases::Leading;
use super::machine::Machine;
use super::mutants::Mutant;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::agreement::Command;
use bruit_base::wire::quorum::Index;

/// While a timer is running, the clock is committed at this interval. An election delays timers by at most this, plus
/// its own duration.
const CHECKPOINT_MS: u64 = 1000;

#[derive(Debug)]
pub struct Ticker {
    /// The replicated clock at this leader's election.
    base: (u64, Instant),
    /// The index of the last proposed tick, and the earliest time for the next.
    proposed: Index,
    not_before: Instant,
    due: Option<Instant>,
}

impl Ticker {
    pub fn new(now: Instant, machine: &Machine) -> Ticker {
        Ticker { base: (machine.clock(), now), proposed: Index(0), not_before: now, due: None }
    }

    /// Proposes a tick if one is due. Call it in every turn.
    pub fn tick(&mut self, cx: &Cx<'_>, leader: &mut Leading<'_>) {
        let (clock, elected) = self.base;
        let checkpoint = leader.machine.clock().saturating_add(CHECKPOINT_MS);
        let next = leader.machine.next_tick().filter(|_| self.proposed <= leader.raft.applied());
        let at = |next: u64| elected + Duration::from_millis(next.min(checkpoint).saturating_sub(clock));
        self.due = next.map(|next| at(next).max(self.not_before));
        if self.due.is_some_and(|due| due <= cx.now) {
            let origin = if leader.rules.lack(Mutant::TicksFromBoot) { Instant::ZERO } else { elected };
            if leader.propose(&Command::Tick { clock: clock.saturating_add(cx.now.since(origin).as_millis() as u64) }) {
                self.proposed = leader.raft.last().index;
            }
            self.not_before = cx.now + cx.timing.heartbeat / 4;
            self.due = Some(self.not_before);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }
}
