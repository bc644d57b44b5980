//! Decides which claims of members about each other to accept.
//!
//! Members trust each other, but one may be faulty. So a live member can refute every false claim about it, and learns
//! of the claim in time to do so:
//!
//! | false claim | how the member overrides it |
//! |---|---|
//! | it is suspect, dead, forgotten, or has left | It raises its incarnation. A member that believes the claim tells it so in its answer to the next ping |
//! | the same, in the highest possible incarnation | As above, because no single claim can move an incarnation by more than a little |
//! | it is at another address | It sends its record to members that ping the wrong address, and then to all, in a higher incarnation |
//! | its name belongs to another run | It waits whether that run answers, and takes a higher epoch |
//! | its metadata is different | It finds that by comparing tables, and takes a higher version |
//!
//! With `membership = partial` a member's neighbours accept news about it only from the member itself.

use super::updates::StatusNews;
use crate::engine::frames::Sender;
use crate::engine::{Engine, Life};
use bruit_base::config::Membership;
use bruit_base::id::{Epoch, Incarnation, RunId, Version};
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::view::MemberState;
use bruit_base::wire::frame::Record;
use bruit_gossip::membership::rumor::Aspect;

impl Engine {
    /// Checks ALIVE, SUSPECT, DEAD and LEFT before they are applied.
    #[inline]
    pub(in crate::engine) fn check_status(
        &mut self,
        now: Now,
        by: &Sender,
        (run, status, incarnation, age): (RunId, MemberState, Incarnation, u64),
        accusers: impl Iterator<Item = RunId>,
        out: &mut Outbox,
    ) {
        let is_about_us = run == self.members.local().run;
        if self.config.membership == Membership::Partial && by.run != run && !is_about_us {
            self.counters.unexpected += 1;
            return;
        }
        if is_about_us && incarnation > self.members.local().incarnation {
            // A sender that forged an incarnation may have forged an address too.
            self.joining.advertised_address.on_false_claim();
        }
        // This node knows that it has not left, so it refutes the claim like a death.
        let status = if is_about_us && status == MemberState::Left { MemberState::Dead } else { status };
        let known = || self.known_incarnation(run);
        let incarnation = match status {
            // A member is authoritative about its own leave.
            MemberState::Left if by.run == run => incarnation.credible(known()).max(known()),
            _ if incarnation.is_credible() => incarnation,
            MemberState::Alive => incarnation.credible_alive(known()),
            MemberState::Suspect | MemberState::Dead | MemberState::Left => incarnation.credible(known()),
        };
        self.apply_status(now, by, StatusNews { run, status, incarnation, age }, accusers, out);
    }

    /// Checks a RECORD before it is applied.
    pub(in crate::engine) fn check_record(&mut self, now: Now, by: &Sender, claimed: Record<'_>, out: &mut Outbox) {
        let peer = self.members.find(claimed.run);
        let listed = peer.and_then(|peer| self.members.get(peer));
        // A run never changes its name, so a record with another name is invalid.
        if !self.may_hear(by, &claimed) || listed.is_some_and(|e| *e.name != *claimed.name) {
            self.counters.unexpected += 1;
            return;
        }
        let record = self.credible(claimed);
        if record.run == self.members.local().run {
            self.override_false_claims(now, &record);
        }
        self.apply_found_record(now, by, peer, record, out);
        if record.run != by.run {
            return;
        }
        let Some(entry) = self.members.find(by.run).and_then(|peer| self.members.get(peer)) else { return };
        if record.incarnation < entry.incarnation {
            // The member has missed the updates about itself, perhaps because they go to a wrong address.
            out.send(by.back, &self.entry_frames.status(now.mono, entry, core::iter::empty()));
        }
    }

    /// Supersedes a record about this node with an incarnation or a metadata version that it never issued.
    fn override_false_claims(&mut self, now: Now, claimed: &Record<'_>) {
        let me = self.members.local();
        if claimed.incarnation > me.incarnation {
            self.joining.advertised_address.on_false_claim();
        }
        if claimed.version > me.metadata.version() && matches!(self.life, Life::Member) {
            let me = self.members.me();
            // Jump by a random amount: other members may hold false metadata under the next version, and would never
            // notice.
            let above = Version(claimed.version.0 + self.rng.below(1 << 16));
            self.change(me, |e| e.metadata.raise_version_above(above));
            self.views.invalidate();
            self.spread(now, me, Aspect::Metadata);
        }
    }

    /// Returns 0, the initial incarnation, for an unknown run.
    pub(in crate::engine) fn known_incarnation(&self, run: RunId) -> Incarnation {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        entry.map_or(Incarnation(0), |e| e.incarnation)
    }

    pub(in crate::engine) fn known_version(&self, run: RunId) -> Version {
        let entry = self.members.find(run).and_then(|peer| self.members.get(peer));
        entry.map_or(Version(0), |e| e.metadata.version())
    }

    /// Clamps the record's epoch, incarnation and version to plausible values.
    #[inline]
    pub(in crate::engine) fn credible<'a>(&self, record: Record<'a>) -> Record<'a> {
        if record.epoch.is_credible() && record.incarnation.is_credible() && record.version.is_credible() {
            return record;
        }
        let run = self.members.find(record.run).and_then(|peer| self.members.get(peer));
        let name = self.members.find_name(record.name).and_then(|peer| self.members.get(peer));
        Record {
            epoch: record.epoch.credible(run.or(name).map_or(Epoch(0), |e| e.epoch)),
            incarnation: record.incarnation.credible_alive(self.known_incarnation(record.run)),
            version: record.version.credible(self.known_version(record.run)),
            ..record
        }
    }
}
