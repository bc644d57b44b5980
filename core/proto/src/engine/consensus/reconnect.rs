//! Finds the voters again after they have restarted.
//!
//! A restarted voter knows only its seeds, and ignores requests from other members. Partition healing would take longer
//! than a lease, so a member that needs a Raft leader and has none contacts the voters' last addresses itself.

use super::{Agreement, timing};
use crate::engine::{Engine, Life, cx};
use bruit_base::cx::Cx;
use bruit_base::outbox::Outbox;
use bruit_base::time::{Instant, Now};
use bruit_consensus::mutants::Mutant;

/// The pause between attempts is this fraction of the outage so far, up to `PAUSE_MAX` election timeouts. Not derived.
const BACKOFF: u32 = 8;
const PAUSE_MAX: u32 = 10;

/// A period without a Raft leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    since: Instant,
    pub next_attempt: Instant,
}

impl Engine {
    /// Call it at the end of each turn of the group.
    pub(super) fn reconnect_voters(&mut self, now: Now, out: &mut Outbox) {
        if !self.agreement.misses_leader() || matches!(self.life, Life::Leaving { .. } | Life::Silent) {
            self.agreement.outage = None;
            return;
        }
        let election = timing(&self.config).election;
        let outage =
            self.agreement.outage.get_or_insert(Outage { since: now.mono, next_attempt: now.mono + election / 2 });
        if now.mono < outage.next_attempt {
            return;
        }
        let elapsed = now.mono.since(outage.since);
        outage.next_attempt = now.mono + (elapsed / BACKOFF).clamp(election / 2, election * PAUSE_MAX);
        // More attempts would prolong the first round of joining.
        if !self.joining.settled {
            return;
        }
        for (voter, addr) in &self.agreement.holders {
            self.joining.contacts.reconnect(cx!(self, now, out), &self.members, *addr, voter.run);
        }
        // The outage has outlasted an election, so the voters may have new addresses.
        if elapsed >= election * 2 {
            self.joining.contacts.call_any_seed(cx!(self, now, out));
        }
    }
}

impl Agreement {
    fn misses_leader(&self) -> bool {
        let is_leaderless =
            self.group.as_ref().is_some_and(|group| group.raft().leader().is_none() && group.raft().is_voter());
        (is_leaderless || self.client.is_unanswered()) && !self.rules.lack(Mutant::NeverReconnects)
    }
}
