//! The lease of a lock, as far as the CLI can be sure of it.
//!
//! The node reports how much of the lease is left. A report may have waited in a network, a proxy or a socket buffer, so
//! counting from its arrival would overestimate the lease. Instead the CLI keeps sending cheap probes on the same
//! connection. Answers arrive in the order in which the node sent them, so a report that follows the answer to a probe
//! was sent after that probe. The lease is counted from there, and no two clocks are ever compared.
//!
//! All points in time are values of [`uptime`].

use std::time::Duration;

use bruit_core::consensus::calls::errors::describe_rest;
use bruit_core::runtime::tools::Request;
use bruit_os::clock::uptime;
use bruit_os::job::{Deadlines, TICK};

use crate::connection::{Next, Program};
use crate::{Failure, Result, UNREACHABLE, output};

/// The lease that is assumed until the node reports one: the default of `quorum_lease`.
const USUAL_LENGTH: Duration = Duration::from_secs(10);

/// Each lease is underestimated by up to the interval between two probes.
const PROBES_PER_LEASE: u32 = 20;

/// How long a wait for the lock lasts before the CLI looks for its cause, and the time between two such checks.
const PATIENCE: Duration = Duration::from_secs(1);

pub struct Lease {
    program: Program,
    request: u64,
    grant: Option<Grant>,
    /// The node sent all unread reports after this time.
    reports_since: Duration,
    /// When the last probe was sent, and its number while it is unanswered.
    probed: Duration,
    probe: Option<u64>,
}

#[derive(Clone, Copy, Default)]
struct Grant {
    fence: u64,
    /// The lease lasts at least until then.
    end: Duration,
    /// The longest lease reported, which is close to `quorum_lease`.
    length: Duration,
}

impl Lease {
    /// Waits until the lock is granted, with enough of its lease left to start a command.
    pub fn acquire(mut program: Program, name: &str, timeout: Option<Duration>) -> Result<Lease> {
        let now = uptime();
        let wait_ms = timeout.map(|timeout| timeout.as_millis() as u64);
        let request = program.begin(&Request::Lock { name: name.into(), wait_ms }, &[])?;
        let mut lease = Lease { program, request, grant: None, reports_since: now, probed: now, probe: None };
        let mut ask_at = Some(now + PATIENCE);
        while lease.grant.is_none() {
            if ask_at.is_some_and(|at| at <= uptime()) {
                ask_at = (!lease.reports_first_lease(name)).then(|| uptime() + PATIENCE);
            }
            lease.follow(5 * TICK)?;
        }
        let give_up = uptime() + lease.length() + USUAL_LENGTH;
        while !lease.is_fresh() {
            if uptime() >= give_up {
                lease.abandon();
                let text = format!(
                    "lock {name:?} was granted, but its renewals arrive too late to run a command safely; \
                     connect to a closer node or raise quorum_lease"
                );
                return Err(Failure::new(UNREACHABLE, text));
            }
            lease.follow(TICK)?;
        }
        Ok(lease)
    }

    /// Tells the user if a new group grants nothing yet. Returns false if the node should be asked again.
    fn reports_first_lease(&mut self, name: &str) -> bool {
        let Ok(info) = self.program.ask_one(&Request::Info {}) else { return true };
        let left = info["first_lease"].as_f64().and_then(|left| Duration::try_from_secs_f64(left).ok());
        left.inspect(|&left| output::diagnostic(&format!("bruit: lock {name:?} waits: {}", describe_rest(left))))
            .is_some()
    }

    pub fn fence(&self) -> u64 {
        self.grant.unwrap_or_default().fence
    }

    pub fn length(&self) -> Duration {
        self.grant.map_or(USUAL_LENGTH, |grant| grant.length)
    }

    /// Whether the next renewal is due well before the first deadline. The node renews after a quarter of the lease.
    pub fn is_fresh(&self) -> bool {
        self.grant.is_some_and(|grant| uptime() + grant.length * 3 / 5 < grant.end)
    }

    pub fn deadlines(&self, grace: Duration) -> Deadlines {
        self.grant.unwrap_or_default().deadlines(grace)
    }

    /// Reads all reports that have arrived, or waits that long for one. An error means that no more will come.
    pub fn follow(&mut self, mut wait: Duration) -> Result<()> {
        loop {
            let report = match self.program.next(self.request, Some(wait))? {
                Next::Piece(piece) => piece.value,
                Next::End => return Err(Failure::new(UNREACHABLE, "the node has stopped")),
                Next::Nothing => return self.probe(),
            };
            let left = Duration::from_millis(report["lease_ms"].as_u64().unwrap_or(0).min(u32::MAX.into()));
            let grant = self.grant.get_or_insert_default();
            grant.fence = report["fence"].as_u64().unwrap_or(grant.fence);
            grant.end = grant.end.max(self.reports_since + left);
            grant.length = grant.length.max(left);
            wait = Duration::ZERO;
        }
    }

    /// Must be called only when no report is queued, because a queued one may precede the probe's answer.
    fn probe(&mut self) -> Result<()> {
        let (now, length) = (uptime(), self.length());
        if let Some(probe) = self.probe {
            // A refusal is an answer too. An overloaded node may drop it, so the wait is bounded.
            if self.program.has_answered(probe) {
                self.reports_since = self.probed;
            } else if now < self.probed + length / 2 {
                return Ok(());
            }
            self.probe = None;
            self.program.abandon(probe)?;
        }
        if now >= self.probed + length / PROBES_PER_LEASE {
            self.probed = now;
            self.probe = Some(self.program.begin(&Request::Info {}, &[])?);
        }
        Ok(())
    }

    /// Releases the lock, and waits until others can take it. If the node does not answer, the lease runs out.
    pub fn release(mut self) {
        // After the end of its answer the node holds nothing that a request could release.
        if self.program.is_open(self.request) {
            let _ = self.program.end(self.request);
        }
    }

    /// The same without waiting, for a node that may be stalled.
    pub fn abandon(mut self) {
        let _ = self.program.abandon(self.request);
    }
}

impl Grant {
    /// The fractions are chosen, not derived. A healthy lease never falls below about two thirds of its length, so
    /// renewals may be almost half a lease late before the command is disturbed.
    fn deadlines(self, grace: Duration) -> Deadlines {
        // For a late tick, and for the kernel to end the processes.
        let margin = (self.length / 20).clamp(2 * TICK, Duration::from_millis(500));
        let warning = (self.length / 5).saturating_sub(margin).min(grace);
        let kill = self.end.saturating_sub(margin);
        Deadlines { terminate: kill.saturating_sub(warning), kill }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_deadlines_fall_into_the_last_fifth_of_the_lease() {
        let end = Duration::from_secs(1000);
        for length in [100, 2_000, 10_000, 600_000].map(Duration::from_millis) {
            for grace in [0, 5, 3600].map(Duration::from_secs) {
                let Deadlines { terminate, kill } = Grant { fence: 1, end, length }.deadlines(grace);
                assert!(end - length / 5 <= terminate && terminate <= kill && kill + TICK < end, "{length:?}");
                assert!(kill - terminate <= grace);
            }
        }
    }
}
