//! Split-brain resolution: decides which consensus group a member follows, so that a cluster converges on one.
//!
//! A voter with no log and no reachable peer can found a second group. Voters therefore publish their group in an
//! [`Announcement`](bruit_base::wire::announcement::Announcement), and every member applies the same rules to what it
//! sees:
//!
//! | the other group is | then |
//! |---|---|
//! | of the same [lineage](Generation::is_related) | the later roster counts: a group beats its ancestors |
//! | unrelated | one that has granted or stored something wins; then the one with a working majority; then the latest explicit reset; then the older, by monotonic clocks if they tell the two apart, or else by the founders' wall clocks; then the greater identity |
//! | unrelated, and a seat of either is held by release 0.1.1 | the later generation wins, because that voter will follow no other |
//!
//! A durable voter does not abandon a used group merely because it lacks a majority: the other voters may still be
//! booting. It serves nothing until they return or an operator acts.
//!
//! Gossip is stale, and an election looks like a lost quorum. A group that still has voters is therefore abandoned
//! immediately only for a working group that outranks it regardless. Otherwise the rival must stay ahead for the whole
//! `patience`. A wrong decision destroys nothing: the engine suspends the abandoned group's voter, and resumes it if
//! that group wins after all.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::mutants::{Mutant, Rules};
use bruit_base::id::NodeName;
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;
use bruit_base::wire::announcement::{Grants, Role, Status};
use bruit_base::wire::quorum::{Generation, Roster};

/// The number of defeated generations to remember, so that each is reported once. Not derived.
const DEFEATED_MAX: usize = 64;

/// Caps a peer's published seniority at about a century.
const SENIORITY_MAX: u8 = 32;

/// One member's announcement, and its state in the member table.
#[derive(Clone, Debug)]
pub struct Sighting {
    pub roster: Roster,
    pub status: Option<Status>,
    pub state: MemberState,
}

/// The holder of a seat, according to the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seat {
    Vacant,
    Held,
    /// Its member publishes no [`Status`].
    Legacy,
}

/// The input of one review.
pub struct Evidence<'a> {
    pub now: Instant,
    pub patience: Duration,
    /// This member's role in the group that it follows.
    pub role: Role,
    /// This member's voter has a store.
    pub is_durable: bool,
    pub others: &'a [Sighting],
    pub seat: &'a dyn Fn(&NodeName) -> Seat,
    pub rules: Rules,
}

#[derive(Debug, Default)]
pub struct Verdict {
    /// This member has abandoned that group, although it still had voters.
    pub abandoned: Option<Roster>,
    /// The grants of other groups whose leases may still be running.
    pub rivals: Option<Grants>,
    /// The number of these groups that this member sees for the first time.
    pub new_rivals: u64,
    /// Another member is a voter in a group with a working majority.
    pub is_any_working: bool,
    /// A generation that the followed one has replaced still has a working majority.
    pub is_ancestor_working: bool,
    /// This member stays with its stored group, although an unrelated one is working.
    pub is_holding_out: bool,
}

#[derive(Debug, Default)]
pub struct Arbiter {
    /// Until a group is known, it lists the seats from the option `quorum`.
    roster: Roster,
    reset: u32,
    /// A lower bound on the lineage's age, and when it was taken. `None` until the next review.
    age: Option<(Duration, Instant)>,
    grants: Grants,
    /// The abandoned group and its grants, published until the given time.
    abandoned: Option<(Generation, Grants, Instant)>,
    /// A group that is ahead of the followed one, and when this member will switch to it.
    challenger: Option<(Generation, Instant)>,
    defeated: Vec<Generation>,
    /// A rival that still works is reviewed again at this time.
    again: Option<Instant>,
}

/// Everything known about one lineage.
struct Standing<'a> {
    roster: &'a Roster,
    is_working: bool,
    /// A live member follows it.
    is_followed: bool,
    /// A live member is a voter and has its log.
    has_live_voter: bool,
    /// A member that has not left is a voter, even if it is unreachable.
    has_voter: bool,
    /// Such a voter has a store.
    has_durable_voter: bool,
    has_status: bool,
    reset: u32,
    is_used: bool,
    seniority: u8,
}

impl Evidence<'_> {
    fn is_durable_voter(&self) -> bool {
        self.is_durable && self.role >= Role::Voter
    }
}

impl Sighting {
    fn role(&self) -> Role {
        self.status.map_or(Role::Observer, |status| status.role)
    }

    fn is_live(&self) -> bool {
        matches!(self.state, MemberState::Alive | MemberState::Suspect)
    }

    fn is_working(&self) -> bool {
        self.state == MemberState::Alive && self.role() == Role::Working
    }
}

impl<'a> Standing<'a> {
    fn of(mut roster: &'a Roster, all: &'a [Sighting]) -> Standing<'a> {
        let group = roster.group;
        let members = || all.iter().filter(move |s| s.roster.group.is_related(group) && s.state != MemberState::Left);
        roster = members().map(|sighting| &sighting.roster).fold(roster, Ord::max);
        let statuses = || members().filter_map(|sighting| sighting.status);
        Standing {
            roster,
            is_working: members().any(Sighting::is_working),
            is_followed: members().any(Sighting::is_live),
            has_live_voter: members().any(|sighting| sighting.is_live() && sighting.role() >= Role::Voter),
            has_voter: members().any(|sighting| sighting.role() >= Role::Voter),
            has_durable_voter: statuses().any(|status| status.role >= Role::Voter && status.store.is_some()),
            has_status: statuses().next().is_some(),
            reset: statuses().map(|status| status.reset).max().unwrap_or(0),
            is_used: statuses().any(|status| status.grants.top > 0),
            seniority: statuses().map(|status| status.seniority).max().unwrap_or(0),
        }
    }

    /// Orders two working groups.
    fn rank(&self) -> impl Ord + use<> {
        (self.is_used, self.reset, self.seniority, Reverse(self.roster.group.number), self.roster.group.founder)
    }

    fn score(&self, evidence: &Evidence<'_>) -> impl Ord + use<> {
        let can_recover = self.is_complete(evidence);
        (self.is_working, self.is_working || can_recover, self.has_live_voter, self.rank())
    }

    fn is_complete(&self, evidence: &Evidence<'_>) -> bool {
        self.roster.seats.iter().all(|seat| (evidence.seat)(seat) != Seat::Vacant)
    }

    fn is_legacy(&self, evidence: &Evidence<'_>) -> bool {
        self.roster.seats.iter().any(|seat| (evidence.seat)(seat) == Seat::Legacy)
    }

    /// How long this group must stay ahead to replace `own`, or `None` if it is not ahead.
    fn challenges(&self, own: &Standing<'_>, evidence: &Evidence<'_>) -> Option<Duration> {
        if evidence.rules.lack(Mutant::NewestWins) {
            return (self.roster > own.roster).then_some(Duration::ZERO);
        }
        let delay = if own.has_live_voter { evidence.patience } else { Duration::ZERO };
        if !self.is_followed {
            return None;
        }
        if own.is_followed && (own.is_legacy(evidence) || self.is_legacy(evidence)) {
            return (self.roster > own.roster).then_some(delay);
        }
        if !evidence.rules.lack(Mutant::YieldsStoredGroup) {
            if self.is_used && self.has_live_voter && !own.is_used {
                return Some(Duration::ZERO);
            }
            let is_outranked = self.is_working && self.rank() > own.rank();
            let would_lose_keys = !self.is_used && (own.has_live_voter || own.has_durable_voter);
            if own.is_used && (would_lose_keys || evidence.is_durable_voter() && !is_outranked) {
                return None;
            }
        }
        // The missing voters may be working on the other side of a partition.
        let is_stuck = !own.has_voter || own.is_complete(evidence);
        let is_ahead = (self.is_working || is_stuck) && self.score(evidence) > own.score(evidence)
            || !self.has_status && !own.has_voter && !own.is_followed;
        is_ahead.then_some(if self.is_working && self.rank() > own.rank() { Duration::ZERO } else { delay })
    }
}

impl Arbiter {
    pub fn new(seats: Vec<NodeName>) -> Arbiter {
        Arbiter { roster: Roster { seats, ..Roster::default() }, ..Arbiter::default() }
    }

    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// What this member publishes about the followed group.
    pub fn status(&self, now: Instant, role: Role) -> Status {
        let abandoned = self.abandoned.map(|(group, grants, _)| (group, grants));
        let seniority = self.seniority(now);
        Status { role, reset: self.reset, seniority, grants: self.grants, abandoned, ..Status::default() }
    }

    fn age(&self, now: Instant) -> Duration {
        self.age.map_or(Duration::ZERO, |(age, at)| age + now.since(at))
    }

    fn seniority(&self, now: Instant) -> u8 {
        self.age(now).as_secs().checked_ilog2().map_or(0, |log| log as u8)
    }

    /// When to call [`Arbiter::review`] even if nothing changes.
    pub fn deadline(&self) -> Option<Instant> {
        let (challenge, expiry) = (self.challenger.map(|(_, at)| at), self.abandoned.map(|(_, _, until)| until));
        bruit_base::time::earliest([challenge, expiry, self.again])
    }

    /// Adopts the roster in the local voter's log. If its lineage differs, the voter founded that lineage or agreed to
    /// its founding.
    pub fn on_own_roster(&mut self, roster: Roster) {
        if roster > self.roster || !roster.group.is_related(self.roster.group) {
            self.follow(roster);
        }
    }

    /// Resumes a stored group. Only the wall clock can tell its age; `clock` has the same scale as generation numbers.
    pub fn resume(&mut self, now: Instant, clock: u32, roster: Roster) {
        let age = Duration::from_secs(clock.saturating_sub(roster.group.number).into());
        self.on_own_roster(roster);
        self.age = Some((age, now));
    }

    /// Merges the local voter's knowledge of a generation.
    pub fn on_own_history(&mut self, group: Generation, reset: u32, grants: Grants) {
        if group == self.roster.group {
            (self.reset, self.grants) = (self.reset.max(reset), self.grants.merge(grants));
        }
    }

    pub fn review(&mut self, evidence: &Evidence<'_>) -> Verdict {
        let Evidence { now, others, .. } = *evidence;
        self.abandoned = self.abandoned.filter(|&(_, _, until)| now < until);
        self.catch_up(now, others);
        let mut verdict = Verdict { is_any_working: others.iter().any(Sighting::is_working), ..Verdict::default() };
        if let Some((winner, had_voters)) = self.winner(evidence) {
            let (loser, grants) = (self.roster.clone(), self.grants);
            self.follow(winner);
            self.catch_up(now, others);
            if had_voters {
                // Long enough for gossip to reach all members of the winner, and those that join while its leases run.
                self.abandoned = Some((loser.group, grants, now + evidence.patience.max(grants.lease())));
                self.note_rival(loser.group, grants, &mut verdict);
                verdict.abandoned = Some(loser);
            }
        }
        self.find_rivals(evidence, &mut verdict);
        let is_working_rival =
            |other: &Sighting| other.is_working() && !other.roster.group.is_related(self.roster.group);
        verdict.is_holding_out = evidence.is_durable
            && evidence.role == Role::Voter
            && verdict.abandoned.is_none()
            && others.iter().any(is_working_rival);
        verdict
    }

    /// Merges what other members know about the followed lineage.
    fn catch_up(&mut self, now: Instant, others: &[Sighting]) {
        let group = self.roster.group;
        let related = || others.iter().filter(|sighting| sighting.roster.group.is_related(group));
        if let Some(latest) = related().map(|sighting| &sighting.roster).max().filter(|&roster| *roster > self.roster) {
            self.follow(latest.clone());
        }
        for (group, status) in related().filter_map(|sighting| Some((sighting.roster.group, sighting.status?))) {
            self.reset = self.reset.max(status.reset);
            self.on_own_history(group, 0, status.grants);
        }
        let seniority = related().filter_map(|sighting| Some(sighting.status?.seniority)).max().filter(|&log| log > 0);
        let published = seniority.map_or(Duration::ZERO, |log| Duration::from_secs(1 << log.min(SENIORITY_MAX)));
        self.age = Some((self.age(now).max(published), now));
    }

    /// The unrelated group to follow from now on, and whether the followed one still has a live voter.
    fn winner(&mut self, evidence: &Evidence<'_>) -> Option<(Roster, bool)> {
        let Evidence { now, role, others, .. } = *evidence;
        let mut own = Standing::of(&self.roster, others);
        own.is_working |= role == Role::Working;
        (own.has_live_voter, own.has_voter) =
            (own.has_live_voter || role >= Role::Voter, own.has_voter || role >= Role::Voter);
        own.is_followed |= own.has_live_voter;
        (own.reset, own.is_used) = (self.reset, own.is_used || self.grants.top > 0);
        own.seniority = own.seniority.max(self.seniority(now));
        let is_unrelated =
            |s: &&Sighting| !s.roster.group.is_related(self.roster.group) && s.state != MemberState::Left;
        let candidates = others.iter().filter(is_unrelated).map(|sighting| Standing::of(&sighting.roster, others));
        // A member of release 0.1.1 keeps publishing the latest generation that it has heard of, even a defeated one.
        let candidates = candidates.filter(|other| other.has_status || !self.defeated.contains(&other.roster.group));
        let delay = |other: &Standing<'_>| match self.roster.group.exists() {
            true => other.challenges(&own, evidence),
            false => Some(Duration::ZERO),
        };
        let challengers = candidates.filter_map(|other| Some((delay(&other)?, other)));
        let best = challengers.max_by_key(|(_, other)| (other.is_followed, other.score(evidence)));
        let Some((delay, best)) = best else {
            self.challenger = None;
            return None;
        };
        let known = self.challenger.filter(|(group, _)| group.is_related(best.roster.group));
        let at = known.map_or(now + delay, |(_, at)| at.min(now + delay));
        self.challenger = (now < at).then_some((best.roster.group, at));
        (at <= now).then(|| (best.roster.clone(), own.has_live_voter))
    }

    fn find_rivals(&mut self, evidence: &Evidence<'_>, verdict: &mut Verdict) {
        self.again = None;
        for (sighting, status) in evidence.others.iter().filter_map(|s| Some((s, s.status?))) {
            if sighting.is_working() && sighting.roster.group != self.roster.group {
                self.note_rival(sighting.roster.group, status.grants, verdict);
                verdict.is_ancestor_working |= sighting.roster.group.is_related(self.roster.group);
                let pause = status.grants.lease().max(Duration::from_millis(100)) / 2;
                self.again = bruit_base::time::earliest([self.again, Some(evidence.now + pause)]);
            }
            if let Some((group, grants)) = status.abandoned.filter(|_| sighting.is_live())
                && group != self.roster.group
            {
                match self.defeated.contains(&group) {
                    false => self.note_rival(group, grants, verdict),
                    // Its leases have expired, but its last fencing tokens may be new to this member.
                    true => Self::add_rival(Grants { lease_ms: 0, ..grants }, verdict),
                }
            }
        }
    }

    fn note_rival(&mut self, group: Generation, grants: Grants, verdict: &mut Verdict) {
        Self::add_rival(grants, verdict);
        if !self.defeated.contains(&group) {
            if self.defeated.len() == DEFEATED_MAX {
                self.defeated.remove(0);
            }
            self.defeated.push(group);
            verdict.new_rivals += 1;
        }
    }

    fn add_rival(grants: Grants, verdict: &mut Verdict) {
        verdict.rivals = Some(verdict.rivals.unwrap_or_default().merge(grants));
    }

    fn follow(&mut self, roster: Roster) {
        if !roster.group.is_related(self.roster.group) {
            (self.reset, self.age) = (0, None);
        }
        if roster.group != self.roster.group {
            self.grants = Grants::default();
        }
        self.roster = roster;
    }
}
