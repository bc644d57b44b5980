//! Sends local writes to the other replicas: over their lanes if there are few, and otherwise as a broadcast.
//!
//! A full lane pushes back on the writer, but only for a bounded time. After that its replica is skipped until the lane
//! has drained, and anti-entropy brings it up to date. So one slow or paused member does not stall the others.

use crate::engine::{Engine, cx};
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC, ToAll};
use bruit_base::outbox::{Outbox, Via};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::ItemKind;
use bruit_gossip::messaging::lanes::{LaneItem, Load};

/// How long a full lane may hold up the writers: this many gossip intervals, as for broadcasts, plus the round trips of
/// TCP's slow start.
const PATIENCE: u32 = 5;
const ROUND_TRIPS: u32 = 8;

/// The members whose lanes are full.
#[derive(Debug, Default)]
pub(in crate::engine) struct Laggards(SortedMap<RunId, Lag>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lag {
    Awaited { since: Instant, until: Instant },
    Skipped,
}

impl Laggards {
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        if self.0.is_empty() {
            return None;
        }
        self.0.values().filter_map(|&lag| if let Lag::Awaited { until, .. } = lag { Some(until) } else { None }).min()
    }
}

fn patience(config: &Config, round_trip: Option<Duration>) -> Duration {
    config.gossip_interval * PATIENCE + round_trip.unwrap_or_default() * ROUND_TRIPS
}

impl Engine {
    /// Sends writes to the members `only`, or to all. Returns `E_BUSY` like `broadcast`, in which case nothing is sent.
    pub fn send_writes(&mut self, now: Now, writes: &[u8], only: Option<&[RunId]>, out: &mut Outbox) -> Result<()> {
        let body = Body::read(DATA_TOPIC, &self.stores.with_generation(writes));
        let Some(replicas) = only.filter(|_| !self.has_read_only_member()) else {
            return self.broadcast(now, body, ToAll::default(), out).map(drop);
        };
        self.must_be_there()?;
        self.require(Role::Member, "write")?;
        for &run in replicas {
            let Load { backlog, limit, round_trip } = self.messaging.lanes.replication_load(run, &self.config);
            if backlog >= limit {
                let until = now.mono + patience(&self.config, round_trip);
                self.open.laggards.0.entry(run).or_insert(Lag::Awaited { since: now.mono, until });
            }
        }
        if replicas.iter().any(|run| matches!(self.open.laggards.0.get(run), Some(Lag::Awaited { .. }))) {
            self.counters.broadcasts_busy += 1;
            return Err(Error::new(Code::Busy, "the queues to the replicas are full; nothing was sent"));
        }
        let credit = self.messaging.credit(&self.config);
        for &run in replicas {
            if let Some(to) = self.route_to(run, Via::Datagram).filter(|_| !self.open.laggards.0.contains_key(&run)) {
                let item = LaneItem { kind: ItemKind::MESSAGE, id: 0, status: 0, body: body.clone() };
                // The backlog is below `send_queue`.
                let _ = self.messaging.lanes.push(cx!(self, now, out), to, item, credit);
            }
        }
        Ok(())
    }

    /// Read-only members do not announce what they have open.
    fn has_read_only_member(&self) -> bool {
        !self.authorities().is_empty() && self.members.live().any(|(_, entry)| self.role_in(entry) == Role::ReadOnly)
    }

    /// Wakes the writers once they need no longer wait for a lane.
    #[inline]
    pub(in crate::engine) fn review_laggards(&mut self, now: Now, out: &mut Outbox) {
        if self.open.laggards.0.is_empty() {
            return;
        }
        self.open.laggards.0.retain(|&run, lag| {
            let Load { backlog, limit, round_trip } = self.messaging.lanes.replication_load(run, &self.config);
            let Lag::Awaited { since, .. } = *lag else { return backlog > limit / 8 };
            // A new lane measures its first round trip during the wait.
            let until = since + patience(&self.config, round_trip);
            *lag = Lag::Awaited { since, until };
            let is_full = backlog > limit / 2;
            if is_full && until <= now.mono {
                *lag = Lag::Skipped;
                self.broadcasts.tree.counts.slow += 1;
            }
            out.wake |= !is_full || until <= now.mono;
            is_full
        });
    }
}
