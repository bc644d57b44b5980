//! The Raft configuration: the members that the option `quorum` names, until the application changes them.
//!
//! The voters commit each change through their log. All other members need it too, to address their requests and to
//! override an outdated option after a restart. So each present or past voter publishes the seats in its metadata
//! (`groups.rs`).

use alloc::format;
use alloc::vec::Vec;

use super::{Agreement, timing};
use crate::engine::Engine;
use crate::engine::services::{CONSENSUS, is_minimal};
use bruit_base::config::SEATS_MAX;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::outbox::{Agreed, Outbox};
use bruit_base::time::{Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::announcement;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::quorum::{Generation, Roster, Voter};
use bruit_consensus::group::Cx;
use bruit_consensus::machine::write_voters;
use bruit_consensus::mutants::Mutant;

/// How long a reset probes the old voters, in election timeouts: 2 s by default. Not derived: enough to try five
/// voters, or for two elections.
const ASKING: u32 = 4;

/// How long a reset waits while gossip reports a working group that this node cannot reach, in election timeouts: 15 s.
/// Not derived: dead voters are suspected by then.
const ASKING_MAX: u32 = 30;

const MAJORITY_LIVES: &str = "the voters still have a quorum; use set_voters instead; nothing changed";
const OMITS_SURVIVOR: &str =
    "none of the new voters has the agreed keys, but a running voter does; include it; nothing changed";
const UNUSABLE_STORE: &str = "a running voter cannot use its data_dir, which may hold the agreed keys (`bruit doctor` names it); \
    repair and restart it, or stop it if its store is lost for good; nothing changed";

/// The application's last call of [`Engine::reset_voters`].
#[derive(Debug, Default)]
pub(super) enum Reset {
    /// No reset was requested, or it is complete.
    #[default]
    Idle,
    /// Probing the old voters, starting at `since`. `next` is when to check whether they have stayed silent.
    Asking {
        seats: Vec<NodeName>,
        since: Instant,
        next: Instant,
    },
    /// The new voters are bootstrapping a generation that supersedes `replaced`.
    Founding {
        seats: Vec<NodeName>,
        replaced: Generation,
    },
    Refused(&'static str),
}

impl Reset {
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Reset::Asking { next, .. } => Some(*next),
            Reset::Idle | Reset::Founding { .. } | Reset::Refused(_) => None,
        }
    }
}

impl Engine {
    /// Replaces the voters with these members. Returns the ID of the [`Agreed::Done`] that follows once the request is
    /// committed. The change is complete when all new voters have caught up, and [`Engine::roster`] has reached its
    /// change number.
    ///
    /// Returns `E_INVALID` unless there are 1 to 9 distinct names, `E_NOT_FOUND` if a new voter or at least half of the
    /// names are not live members, and the errors of [`Engine::claim`]. On error, nothing changes.
    pub fn set_voters(&mut self, now: Now, names: &[&str], out: &mut Outbox) -> Result<u64> {
        let seats = self.seats(names)?;
        let down = Vec::from_iter(
            seats.iter().filter(|seat| self.state(seat).is_none_or(|state| state > MemberState::Suspect)).cloned(),
        );
        if 2 * down.len() >= seats.len() && !self.roster().has_seats(&seats) {
            let (down, all) = (super::option::names(&down), names.join(","));
            let text = format!(
                "the voters {all} would have no majority (down: {down}); start those, or name live members; nothing changed"
            );
            return Err(Error::new(Code::NotFound, text));
        }
        let write = write_voters(&seats);
        self.write_agreed(now, [write].into(), out)
    }

    /// Starts a new generation with these voters, which must include this node. Use it after a majority of the voters
    /// is permanently lost. The old voters are probed first: if a majority answers, an [`Agreed::Voters`] follows and
    /// [`Engine::reset_refusal`] returns the error. Otherwise all new voters must agree within a minute.
    ///
    /// Returns `E_STATE` if the voters are known to have a quorum, `E_INVALID` and `E_NOT_FOUND` like
    /// [`Engine::set_voters`], and `E_INVALID` if this node is not named. On error, nothing changes.
    pub fn reset_voters(&mut self, now: Now, names: &[&str], out: &mut Outbox) -> Result<()> {
        self.must_be_able_to_agree()?;
        let seats = self.seats(names)?;
        if !seats.contains(&self.members.local().name) {
            let text = "the new voters must include this node, which contacts the others; nothing changed";
            return Err(Error::new(Code::Invalid, text));
        }
        if let Some((cause, remedy)) = self.withheld_vote() {
            return Err(Error::new(Code::State, format!("{cause}; {remedy}; nothing changed")));
        }
        let hears = self.agreement.group.as_ref().is_some_and(|group| group.raft().leader().is_some());
        if hears || self.reaches_quorum(now.mono) {
            return Err(Error::new(Code::State, MAJORITY_LIVES));
        }
        // A node that has just started may not have heard of the voters yet.
        let is_alone = self.members.live_len() == 1 && self.joining.contacts.is_first_round_over();
        let is_first = self.roster().seats.is_empty() && (self.joining.settled || is_alone);
        let asks = !is_first && !self.agreement.rules.lack(Mutant::ResetsUnasked);
        let next = now.mono + timing(&self.config).election * if asks { ASKING } else { 0 };
        self.agreement.reset = Reset::Asking { seats, since: now.mono, next };
        self.agree(now, out, |agreement, cx, _| asks.then(|| agreement.client.probe(cx.now)));
        Ok(())
    }

    /// Call it when the caller of [`Engine::reset_voters`] stops waiting. Refuses the reset if gossip reports an
    /// obstacle, such as a working majority.
    pub fn end_reset_wait(&mut self) {
        if let Some(cause) = self.reset_obstacle() {
            self.agreement.reset = Reset::Refused(cause);
        }
    }

    /// Returns `E_STATE` if the last [`Engine::reset_voters`] was refused, for example because a majority answered. It
    /// then changed nothing.
    pub fn reset_refusal(&self) -> Option<Error> {
        let Reset::Refused(cause) = self.agreement.reset else { return None };
        Some(Error::new(Code::State, cause))
    }

    /// Why a reset that is probing the voters should be refused, according to gossip. Gossip may be stale, so the reset
    /// waits before it gives up.
    pub(super) fn reset_obstacle(&self) -> Option<&'static str> {
        let Reset::Asking { seats, .. } = &self.agreement.reset else { return None };
        let published = |seat: &NodeName| {
            let entry = self.members.find_name(seat).and_then(|peer| self.members.get(peer));
            self.published_status(entry.filter(|entry| entry.status == MemberState::Alive)?.run)
        };
        let status = |seat: &NodeName| published(seat).filter(|status| status.grants.top > 0);
        let has_log = |seat: &NodeName| status(seat).is_some_and(|status| status.role >= announcement::Role::Voter);
        // A renamed voter has a store, but neither a seat nor a vote.
        let has_store = |name: &NodeName| status(name).is_some_and(|status| status.store.is_some());
        // A member whose option names it has a store too, even if that is empty. A renamed sole voter publishes no
        // grants.
        let is_renamed = |name: &NodeName| published(name).is_some_and(|status| status.is_renamed);
        let omits = |has_keys: &dyn Fn(&NodeName) -> bool| {
            let names = self.members.live().map(|(_, entry)| &entry.name);
            !seats.iter().any(has_keys) && names.filter(|name| !self.roster().seats.contains(name)).any(has_keys)
        };
        let omits_survivor = !seats.iter().any(has_log)
            && (self.roster().seats.iter().any(has_log) || omits(&has_store) || omits(&is_renamed));
        let lacks_store = |run| self.published_status(run).is_some_and(|status| status.lacks_store);
        let cause = if self.agreement.is_any_working() {
            Some(MAJORITY_LIVES)
        } else if self.members.live().any(|(_, entry)| entry.status == MemberState::Alive && lacks_store(entry.run)) {
            Some(UNUSABLE_STORE)
        } else {
            omits_survivor.then_some(OMITS_SURVIVOR)
        };
        cause.filter(|_| !self.agreement.rules.lack(Mutant::ResetsUnasked))
    }

    /// The voters, as far as this node knows.
    pub fn roster(&self) -> &Roster {
        self.agreement.arbiter.roster()
    }

    /// The voters of a change that is committed but not complete. Only a voter knows them.
    pub fn proposed_voters(&self) -> Option<Vec<NodeName>> {
        let group = self.agreement.group.as_ref().filter(|group| group.raft().group() == self.roster().group)?;
        let (change, seats) = group.machine().wanted_voters()?;
        (change > self.roster().change).then_some(seats)
    }

    fn seats(&self, names: &[&str]) -> Result<Vec<NodeName>> {
        self.must_be_full(CONSENSUS)?;
        self.require(Role::MANAGER, "change the voters")?;
        let mut seats: Vec<NodeName> = Vec::new();
        for name in names {
            let seat = NodeName::new(name)?;
            if seats.contains(&seat) {
                return Err(Error::new(Code::Invalid, format!("{name:?} is named twice as a voter; nothing changed")));
            }
            let entry = self.members.find_name(&seat).and_then(|peer| self.members.get(peer));
            if !self.roster().seats.contains(&seat) && !entry.is_some_and(|entry| entry.is_live()) {
                let text = format!("{name:?} cannot vote: no live member has that name; nothing changed");
                return Err(Error::new(Code::NotFound, text));
            }
            if entry.is_some_and(is_minimal) {
                let text =
                    format!("{name:?} cannot vote, because it is a minimal member: name a full one; nothing changed");
                return Err(Error::new(Code::Unsupported, text));
            }
            entry.map_or(Ok(()), |entry| self.role_in(entry).require(Role::Voter, name, "vote"))?;
            seats.push(seat);
        }
        if !(1..=SEATS_MAX).contains(&seats.len()) {
            let text = format!("{} voters: expected 1 to {SEATS_MAX}; nothing changed", seats.len());
            return Err(Error::new(Code::Invalid, text));
        }
        Ok(seats)
    }

    /// Called in each turn, because the seats or the runs that hold them may have changed.
    pub(super) fn look_for_voters(&mut self, now: Now, out: &mut Outbox) {
        if self.agreement.is_unused() && self.members.rosters_version() == 0 {
            return;
        }
        let versions = (self.views.version, self.members.rosters_version());
        if self.agreement.versions != versions || self.agreement.needs_review(now) {
            self.agree(now, out, |_, _, _| ());
            if self.agreement.rules.lack(Mutant::Gullible) {
                let dead: Vec<RunId> = self.members.gone().map(|(_, entry)| entry.run).collect();
                self.agree(now, out, |agreement, cx, _| {
                    agreement.group.iter_mut().for_each(|group| dead.iter().for_each(|&run| group.on_exit(cx, run)));
                });
            }
        }
        self.publish_announcement(now);
    }

    /// Looks up the seats and the runs that hold them, if they may have changed.
    pub(in crate::engine) fn find_voters(&mut self, now: Now, events: &mut Vec<Agreed>, out: &mut Outbox) {
        let versions = (self.views.version, self.members.rosters_version());
        if core::mem::replace(&mut self.agreement.versions, versions) != versions || self.agreement.needs_review(now) {
            self.review_groups(now, events, out);
        }
    }

    pub(in crate::engine) fn find_holders(&mut self, now: Instant) {
        let seats = self.agreement.seats();
        let named = seats.iter().filter_map(|seat| self.members.get(self.members.find_name(seat)?));
        let entitled = Vec::from_iter(named.filter(|entry| self.role_in(entry) >= Role::Voter));
        let agreement = &mut self.agreement;
        agreement.holders.retain(|(voter, _)| seats.contains(&voter.seat));
        for entry in entitled {
            let (seat, version) = (entry.name.clone(), entry.protocol.into());
            let voter = Voter { seat, run: entry.run, epoch: entry.epoch, version };
            match agreement.holders.iter_mut().find(|(holder, _)| holder.seat == voter.seat) {
                Some(known) if known.0.epoch <= voter.epoch => *known = (voter, entry.addr()),
                Some(_) => {}
                None => agreement.holders.push((voter, entry.addr())),
            }
        }
        agreement.sought = seats;
        let is_live = |run: &RunId| {
            self.members.find(*run).and_then(|peer| self.members.get(peer)).is_some_and(|entry| entry.is_live())
        };
        let runs = self.agreement.holders.iter().map(|(voter, _)| voter.run).filter(is_live);
        let stores: Vec<_> = runs.filter_map(|run| Some((run, self.published_status(run)?.store?))).collect();
        self.agreement.group.iter_mut().for_each(|group| group.on_stores(stores.iter().copied()));
        self.agreement.tell_holders(now);
    }
}

impl Agreement {
    /// Begins the new generation once the old voters have been silent for long enough. Returns the cause of a new
    /// refusal.
    pub fn continue_reset(
        &mut self,
        cx: &mut Cx<'_>,
        obstacle: Option<&'static str>,
        events: &mut Vec<Agreed>,
    ) -> Option<&'static str> {
        let is_any_working = self.is_any_working() && !self.rules.lack(Mutant::ResetsUnasked);
        if is_any_working {
            // Cancel a pending reset order, or it would take effect at the working group's next failure.
            self.group.iter_mut().for_each(|group| group.cancel_order());
        }
        let roster = self.arbiter.roster();
        let is_refused = match &mut self.reset {
            Reset::Idle | Reset::Refused(_) => false,
            _ if self.abstention.is_some() => true,
            Reset::Asking { since, .. } if self.client.heard() >= Some(*since) => true,
            Reset::Asking { next, .. } if cx.now < *next => false,
            Reset::Asking { since, next, .. } if obstacle.is_some() => {
                *next = cx.now + cx.timing.election;
                *since + cx.timing.election * ASKING_MAX <= cx.now
            }
            Reset::Asking { seats, .. } => {
                let seats = core::mem::take(seats);
                self.reset = Reset::Founding { seats: seats.clone(), replaced: roster.group };
                self.join(cx).begin_anew(cx, seats);
                false
            }
            Reset::Founding { seats, replaced } if roster.group != *replaced && roster.has_seats(seats) => {
                self.reset = Reset::Idle;
                false
            }
            Reset::Founding { .. } => is_any_working,
        };
        let cause = is_refused.then(|| obstacle.unwrap_or(MAJORITY_LIVES))?;
        self.reset = Reset::Refused(cause);
        events.push(Agreed::Voters);
        Some(cause)
    }

    /// All seats whose holders matter to this node.
    fn seats(&self) -> Vec<NodeName> {
        let mut seats = self.arbiter.roster().seats.clone();
        for seat in self.group.iter().flat_map(|group| group.raft().seats()) {
            if !seats.contains(seat) {
                seats.push(seat.clone());
            }
        }
        seats
    }

    /// The voters have changed the seats, or are about to.
    pub fn has_changed_seats(&self) -> bool {
        let Some(group) = &self.group else { return false };
        let known = self.arbiter.roster();
        let is_news =
            |(of, change): (Generation, u64)| (of, change) > (known.group, known.change) || !of.is_related(known.group);
        group.raft().roster_number().is_some_and(is_news)
            || group.raft().seats().any(|seat| !self.sought.contains(seat))
    }

    fn tell_holders(&mut self, now: Instant) {
        let Self { arbiter, group, client, holders, .. } = self;
        let votes = |voter: &&Voter| arbiter.roster().seats.contains(&voter.seat);
        client.on_voters(now, holders.iter().map(|(voter, _)| voter).filter(votes).map(|voter| voter.run));
        group.iter_mut().for_each(|group| group.on_holders(now, holders.iter().map(|(voter, _)| voter.clone())));
    }
}
