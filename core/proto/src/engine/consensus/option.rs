//! Reconciles the option `quorum` with the actual voters.
//!
//! Volatile voters adopt an edited option when all restart. Durable voters would ignore it forever, so each stores the
//! option that it had when the seats last changed. Once a majority publishes the same edit, the leader proposes it as a
//! reconfiguration. One misconfigured member, or an option that `set_voters` has superseded, changes nothing.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::engine::Engine;
use crate::engine::application::view::Warning;
use bruit_base::config::Config;
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::Outbox;
use bruit_base::rng::mix;
use bruit_base::time::Now;
use bruit_base::wire::quorum::Roster;
use bruit_consensus::machine::write_voters;

/// Stored in place of the option's digest by a voter whose group has lost to another.
pub(super) const DEFEATED: u64 = u64::MAX;

pub(super) struct QuorumOption {
    /// The digests of this run's option, and of the one at the last change of the seats.
    digest: u64,
    pub baseline: u64,
    /// The roster comes from the store, and has not been compared with the option yet.
    pub is_unchecked: bool,
    is_requested: bool,
}

impl QuorumOption {
    pub fn new(config: &Config) -> QuorumOption {
        let digest = config.seats().fold(0, |digest, seat| digest ^ mix(crc32fast::hash(seat.as_bytes()).into()));
        QuorumOption { digest, baseline: digest, is_unchecked: false, is_requested: false }
    }

    /// The option's digest, if it was edited and is not empty.
    pub fn edit(&self) -> Option<u64> {
        Some(self.digest).filter(|&digest| digest != self.baseline && digest != 0)
    }
}

pub(super) fn names(seats: &[NodeName]) -> String {
    seats.iter().map(|seat| &**seat).collect::<Vec<_>>().join(",")
}

impl Engine {
    /// Compares the option with the voters, after a review that began with the roster `before`.
    pub(super) fn review_option(&mut self, now: Now, before: &Roster, out: &mut Outbox) {
        let (roster, configured) = (self.roster().clone(), self.config.seats().collect::<Vec<_>>());
        let (option, conflicts) =
            (&mut self.agreement.option, !configured.is_empty() && !roster.has_seats(&configured));
        if !conflicts || !roster.has_seats(&before.seats) {
            option.baseline = option.digest;
        }
        let is_new_group = roster != *before && !roster.group.is_related(before.group);
        if (core::mem::take(&mut option.is_unchecked) || is_new_group) && conflicts {
            self.counters.quorum_mismatches += 1;
            let (option, voters) = (names(&configured), names(&roster.seats));
            let own = &self.agreement.option;
            let is_pending =
                own.edit().is_some() || roster.seats.iter().any(|seat| self.edit_of(seat) == Some(own.digest));
            let remedy = match is_pending {
                true => "The edit takes effect once most of them run with it and all new voters are up".into(),
                false => format!("Set quorum = {voters}, or change the voters with set_voters"),
            };
            let text = || {
                format!(
                    "the option quorum = {option} conflicts with the cluster, whose voters are {voters}: this member uses those \
                     voters. {remedy}"
                )
            };
            self.views.warn(now, Warning::Quorum, text, out);
        }
        if self.is_edit_due(&configured) {
            self.agreement.option.is_requested = true;
            self.agreement.client.write(now.mono, [write_voters(&configured)].into());
        }
    }

    fn is_edit_due(&self, configured: &[NodeName]) -> bool {
        let Some(edit) = self.agreement.option.edit().filter(|_| !self.agreement.option.is_requested) else {
            return false;
        };
        let agrees = |seat: &&NodeName| self.edit_of(seat) == Some(edit);
        let seats = &self.roster().seats;
        self.agreement.group.as_ref().is_some_and(|group| group.raft().leads())
            && seats.iter().filter(agrees).count() > seats.len() / 2
            && configured.iter().all(|seat| self.live_run(seat).is_some())
    }

    fn edit_of(&self, seat: &NodeName) -> Option<u64> {
        self.published_status(self.live_run(seat)?)?.edited_option
    }

    pub(in crate::engine) fn live_run(&self, seat: &NodeName) -> Option<RunId> {
        self.members.get(self.members.find_name(seat)?).filter(|entry| entry.is_live()).map(|entry| entry.run)
    }
}
