//! One group per cluster: feeds the [arbiter](bruit_consensus::split_brain) from the member table, acts on its verdict,
//! and publishes this member's own [`Announcement`].
//!
//! A voter whose group loses is *suspended*, like a stopped process: it keeps its log and its vote, and handles no
//! message. The member takes part in the winning group with a fresh voter. Raft stays safe if the abandoned group turns
//! out to win after all, because the suspended voter then resumes with everything that it has promised.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::option::{DEFEATED, names};
use super::store::Abstention;
use super::{Agreement, timing};
use crate::engine::application::view::Warning;
use crate::engine::services::is_minimal;
use crate::engine::{Engine, Life};
use bruit_base::config::Recovery;
use bruit_base::id::{NodeName, Peer, RunId};
use bruit_base::outbox::{Agreed, Outbox};
use bruit_base::time::Now;
use bruit_base::wire::announcement::{Announcement, Role, Status};
use bruit_base::wire::certificate;
use bruit_base::wire::quorum::{Generation, Message, Roster};
use bruit_base::wire::voter_trailer::StoreMark;
use bruit_consensus::durability::store::Flush;
use bruit_consensus::group::Group;
use bruit_consensus::mutants::Mutant;
use bruit_consensus::raft::bootstrap::MayFound;
use bruit_consensus::split_brain::{Evidence, Seat, Sighting};
use bruit_gossip::membership::rumor::Aspect;
use bruit_gossip::membership::table::Entry;

/// How long a leaderless group keeps its voters while another group is working, in election timeouts: 10 s by default.
/// Not derived: allows for several failed elections, and for gossip to find the other voters after a partition.
const PATIENCE: u32 = 20;

/// The maximum number of suspended voters that keep their logs. Not derived.
const SUSPENDED_MAX: usize = 2;

/// The maximum length of [`Groups::forsaken`]. Not derived.
const FORSAKEN_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Groups {
    /// The other members that publish a roster, and the `rosters_version` at which they were collected.
    announcers: (Vec<Peer>, u64),
    pub suspended: Vec<Group>,
    /// This run has voted in these lineages and no longer has the log, so it must count as crashed there.
    forsaken: Vec<Generation>,
    /// The generation of the active voter's log at the last review.
    voted_in: Generation,
    /// At the last review: this member's role, and whether another member belonged to a working group.
    role: Role,
    pub is_any_working: bool,
    pub is_holding_out: bool,
    /// The stores are not founded yet, and no member knows of a write or a grant. So starting over loses nothing.
    is_pristine: bool,
    /// A superseded generation is still serving. Its voters may learn of the successor only from a client.
    is_ancestor_working: bool,
    /// Marks the store of a suspended voter, so that a restart does not revive its group.
    pub defeat: Option<Box<Flush>>,
    has_warned_of_no_store: bool,
    /// What this member has published.
    published: Option<(Option<(Generation, u64)>, Status)>,
}

fn announcement(entry: &Entry) -> Option<Announcement> {
    Announcement::read(entry.metadata.voters()?).ok()
}

impl Engine {
    /// Returns `None` if the run is not a member, or its release publishes no status.
    pub(super) fn published_status(&self, run: RunId) -> Option<Status> {
        announcement(self.members.get(self.members.find(run)?)?)?.status
    }

    /// Decides which group this member follows.
    pub(in crate::engine) fn review_groups(&mut self, now: Now, events: &mut Vec<Agreed>, out: &mut Outbox) {
        let before = self.roster().clone();
        self.agreement.note_own_voter();
        let (others, members) = (self.sightings(), &self.members);
        let seat = |name: &NodeName| match members.find_name(name).and_then(|peer| members.get(peer)) {
            Some(entry) if entry.run == members.local().run => Seat::Held,
            Some(entry) if entry.is_live() && !is_minimal(entry) => {
                announcement(entry).and_then(|a| a.status).map_or(Seat::Legacy, |_| Seat::Held)
            }
            _ => Seat::Vacant,
        };
        let (patience, rules) = (timing(&self.config).election * PATIENCE, self.agreement.rules);
        let evidence = Evidence {
            now: now.mono,
            patience,
            role: self.agreement.role(),
            is_durable: self.agreement.is_durable,
            others: &others,
            seat: &seat,
            rules,
        };
        let verdict = self.agreement.arbiter.review(&evidence);
        let roster = self.roster().clone();
        let is_unrelated = !roster.group.is_related(before.group);
        self.agreement.follow(&roster, events);
        if roster != before {
            events.push(Agreed::Voters);
        }
        self.find_holders(now.mono);
        if roster != before && is_unrelated && before.group.exists() {
            self.agreement.client.on_other_group(now.mono, roster.group.number, events);
            if verdict.new_rivals == 0 {
                self.counters.quorum_recoveries += 1;
                let text = "the voters have started a new group without the previous one's log, so its locks and agreed keys are lost. \
                            Unless they were restored from a snapshot, check that each has a persistent data_dir";
                self.views.warn(now, Warning::Recovered, || text.into(), out);
            }
        }
        verdict.rivals.into_iter().for_each(|rivals| self.agreement.client.on_rivals(now.mono, rivals, events));
        (self.agreement.groups.role, self.agreement.groups.is_any_working) =
            (self.agreement.role(), verdict.is_any_working);
        self.counters.quorum_conflicts += verdict.new_rivals;
        if verdict.new_rivals > 0 {
            self.views.warn(now, Warning::Rival, || rival_warning(verdict.abandoned.as_ref(), &roster), out);
        }
        self.agreement.groups.is_pristine = self.config.behaviour().repeats_founding && self.is_pristine(now, &others);
        self.agreement.groups.is_holding_out = verdict.is_holding_out;
        self.agreement.groups.is_ancestor_working = verdict.is_ancestor_working;
        if let Some((cause, remedy)) = self.voter_obstacle().filter(|_| self.agreement.has_seat()) {
            self.views.warn(now, Warning::Abstention, || format!("{cause}; {remedy}"), out);
        }
        if let Some(seat) = roster.seats.iter().find(|seat| self.is_minimal_member(seat)) {
            let text = || {
                format!(
                    "the voter {seat} is a minimal member and cannot vote, but the first start needs every voter: restart it as \
                     a full member, or replace it in the option quorum or with set_voters"
                )
            };
            self.views.warn(now, Warning::Quorum, text, out);
        }
        self.warn_of_no_store(now, &others, out);
        self.review_option(now, &before, out);
    }

    /// After `set_voters`, this volatile voter can be the only survivor of a durable group.
    fn warn_of_no_store(&mut self, now: Now, others: &[Sighting], out: &mut Outbox) {
        let Agreement { group, groups, is_durable, .. } = &mut self.agreement;
        let has_store = |other: &Sighting| other.status.is_some_and(|status| status.store.is_some());
        if group.is_some() && !*is_durable && !groups.has_warned_of_no_store && others.iter().any(has_store) {
            groups.has_warned_of_no_store = true;
            let text =
                "this voter has no data_dir, unlike other voters, so restarts can lose agreed keys; set data_dir";
            self.views.warn(now, Warning::NoStore, || text.into(), out);
        }
    }

    fn is_pristine(&self, now: Now, others: &[Sighting]) -> bool {
        let own = self.agreement.arbiter.status(now.mono, self.agreement.role());
        let mut statuses = others.iter().map(|other| other.status).chain([Some(own)]);
        self.awaits_catalog().1
            && self.agreement.group.as_ref().is_some_and(|it| it.grants().top == 0 && !it.raft().has_lost_log())
            && statuses.all(|status| status.is_some_and(|status| status.grants.top == 0))
    }

    fn sightings(&mut self) -> Vec<Sighting> {
        if self.agreement.rules.lack(Mutant::FoundsBlindly)
            && self.agreement.group.is_some()
            && !self.roster().group.exists()
        {
            return Vec::new();
        }
        let (members, (announcers, version)) = (&self.members, &mut self.agreement.groups.announcers);
        if core::mem::replace(version, members.rosters_version()) != members.rosters_version() {
            let has_roster = |entry: &Entry| entry.metadata.voters().is_some_and(Announcement::has_roster);
            let others = members.iter().filter(|&(peer, entry)| peer != members.me() && has_roster(entry));
            *announcers = others.map(|(peer, _)| peer).collect();
        }
        let sighting = |entry: &Entry| {
            let Announcement { roster, status } = announcement(entry)?;
            Some(Sighting { roster: roster?, status, state: entry.status })
        };
        let announcers = self.agreement.groups.announcers.0.iter().filter_map(|&peer| members.get(peer));
        announcers.filter(|entry| self.role_in(entry) >= certificate::Role::Voter).filter_map(sighting).collect()
    }

    /// A member bootstraps a group only after it has heard from its seeds, and only if it knows of no working group.
    pub(super) fn may_found(&self) -> MayFound {
        let has_joined = (self.joining.settled || self.joining.contacts.is_first_round_over())
            && !self.joining.contacts.is_entering();
        match self.config.quorum_recovery {
            _ if self.agreement.rules.lack(Mutant::FoundsBlindly) => MayFound::Always,
            _ if !has_joined => MayFound::NotYet,
            _ if self.agreement.groups.is_any_working => MayFound::Never,
            Recovery::Manual if !self.agreement.groups.is_pristine => MayFound::ByOrder,
            Recovery::Manual | Recovery::Auto => MayFound::Always,
        }
    }

    /// Puts this member's announcement into its metadata, if it has changed.
    pub(in crate::engine) fn publish_announcement(&mut self, now: Now) {
        let agreement = &mut self.agreement;
        if agreement.is_unused() || matches!(self.life, Life::Silent) {
            return;
        }
        if let Some(group) = &agreement.group {
            agreement.arbiter.on_own_history(group.raft().group(), group.raft().last_reset(), group.grants());
        }
        let status = agreement.arbiter.status(now.mono, agreement.role());
        let has_news = agreement.group.is_some() || status.abandoned.is_some() || agreement.groups.is_ancestor_working;
        let roster = Some(agreement.arbiter.roster()).filter(|roster| has_news && roster.group.exists());
        let store =
            agreement.group.as_ref().and_then(|group| group.store()).map(|mark| StoreMark { writes: 0, ..mark });
        let status = Status {
            process: agreement.process,
            store,
            edited_option: agreement.option.edit(),
            is_renamed: agreement.group.as_deref().is_some_and(Group::is_renamed),
            lacks_store: agreement.abstention == Some(Abstention::UnusableStore) && agreement.has_seat(),
            ..roster.map_or_else(Status::default, |_| status)
        };
        let published = Some((roster.map(|roster| (roster.group, roster.change)), status));
        if core::mem::replace(&mut agreement.groups.published, published) == published {
            return;
        }
        let (me, bytes) = (self.members.me(), Announcement { roster: roster.cloned(), status: Some(status) }.write());
        if self.change(me, |entry| entry.metadata.set_voters(now.mono, &bytes)) == Some(true) {
            self.spread(now, me, Aspect::Metadata);
        }
    }
}

fn rival_warning(abandoned: Option<&Roster>, followed: &Roster) -> String {
    let voters = names(&followed.seats);
    let what = match abandoned {
        Some(loser) => format!(
            "this member has left the group of the voters {} for that of {voters}. Its locks are lost, and the agreed keys are \
             now those of the second group",
            names(&loser.seats)
        ),
        None => format!("the group of the voters {voters} stays, and grants this member no lock for one lease"),
    };
    format!(
        "two quorum groups have met, so a lock may have had two holders: {what}. Give all members the same option quorum, and \
         seeds that reach the other voters"
    )
}

impl Agreement {
    /// This member's role in the group that it follows.
    fn role(&self) -> Role {
        let group = self.group.as_ref().filter(|group| group.raft().group() == self.arbiter.roster().group);
        group.map_or(Role::Observer, |group| group.role())
    }

    /// Whether a change in the local voter, or a deadline, may have changed the arbiter's verdict.
    pub(in crate::engine) fn needs_review(&self, now: Now) -> bool {
        self.has_changed_seats()
            || self.role() != self.groups.role
            || self.arbiter.deadline().is_some_and(|at| at <= now.mono)
    }

    fn note_own_voter(&mut self) {
        let Some(raft) = self.group.as_ref().map(|group| group.raft()) else { return };
        let (old, new) = (self.groups.voted_in, raft.group());
        raft.roster().into_iter().for_each(|roster| self.arbiter.on_own_roster(roster));
        if old.exists() && !old.is_related(new) {
            self.groups.forsake(old);
        }
        self.groups.voted_in = new;
    }

    /// Switches to the roster's lineage: suspends a voter of another lineage, and resumes a matching one.
    fn follow(&mut self, roster: &Roster, events: &mut Vec<Agreed>) {
        let lineage = |group: &Group| group.raft().group();
        let is_foreign = |group: &Group| {
            lineage(group).exists() && !lineage(group).is_related(roster.group)
                || group.has_adopted_keys() && roster.group.exists()
        };
        let resumed = self.groups.suspended.iter().position(|group| !is_foreign(group));
        let mut resumed = resumed.map(|at| Box::new(self.groups.suspended.remove(at)));
        resumed.iter_mut().for_each(|group| group.reclaim_store());
        // An operator has set the voters since, or the stored group has won after all.
        let defeated = Abstention::Defeated(roster.group, roster.change);
        self.abstention.take_if(|cause| matches!(cause, Abstention::Defeated(..)) && *cause != defeated);
        if let Some(mut loser) = self.group.take_if(|group| is_foreign(group)) {
            if self.is_durable
                && self.has_seat()
                && resumed.is_none()
                && (loser.raft().is_voter() || loser.has_adopted_keys())
                && loser.machine().is_used()
            {
                self.abstention = Some(defeated);
            }
            events.push(Agreed::SetAside { generation: loser.machine().generation(), entries: loser.all_keys() });
            if self.is_durable && resumed.is_none() && loser.raft().is_voter() {
                self.groups.defeat = loser.take_last_flush(DEFEATED).map(Box::new);
                events.push(Agreed::Flush);
            }
            if self.groups.suspended.len() == SUSPENDED_MAX {
                let oldest = self.groups.suspended.remove(0);
                self.groups.forsake(lineage(&oldest));
            }
            self.groups.suspended.push(*loser);
            self.witnessed_versions = (u64::MAX, 0);
        }
        self.group = resumed.or(self.group.take());
        self.groups.voted_in = self.group.as_deref().map(lineage).unwrap_or_default();
        self.group.iter_mut().for_each(|group| group.on_roster(roster));
    }

    /// Whether the active voter may see this message. Raft would take any later generation for a descendant of its own.
    pub(super) fn admits(&self, from: RunId, message: &Message) -> bool {
        let raft = self.group.as_ref().map(|group| group.raft());
        let (own, followed) = (raft.map(|raft| raft.group()).unwrap_or_default(), self.arbiter.roster().group);
        let is_known = message.group.is_related(own) || message.group.is_related(followed);
        let is_empty = !own.exists() && !self.group.as_deref().is_some_and(Group::has_adopted_keys);
        let is_first = !message.group.exists() || is_empty && !followed.exists();
        let from = message.trailer.store.map_or(from, |mark| mark.id);
        let is_forsaken = self.groups.forsaken.iter().any(|lineage| lineage.is_related(message.group));
        (is_known || is_first || raft.is_some_and(|raft| raft.has_promised(from, message.term)))
            && !is_forsaken
            && self.abstention.is_none()
    }
}

impl Groups {
    fn forsake(&mut self, lineage: Generation) {
        if self.forsaken.len() == FORSAKEN_MAX {
            self.forsaken.remove(0);
        }
        self.forsaken.push(lineage);
    }
}
