//! Reports failed hand-overs and catch-ups to the application.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Home, Phase, Replicated, Session};
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedSet;
use bruit_base::view::MemberState;
use bruit_data::replication::catalog::Seat;
use bruit_data::replication::catch_up::Shortfall;
use bruit_data::replication::census::Listed;
use bruit_data::replication::hand_over::Verdict;
use bruit_data::replication::parking::Parking;
use bruit_data::replication::peers::Peers;

/// A hand-over that did not replicate this node's data, or a catch-up that did not fetch all data.
#[derive(Clone, Debug)]
pub struct Report {
    pub text: String,
    pub severity: Severity,
    /// Whether it makes `leave` fail.
    pub is_loss: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The data never had another replica, and no other member is live or dead. Every program with a single node ends
    /// this way.
    Alone,
    Warning,
    Error,
}

/// How far the first synchronization has come.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncState {
    /// With the likely cause and the remedy, should it take too long.
    Running(Option<(String, &'static str)>),
    /// With the cause and the remedy.
    Stalled(String, &'static str),
    Done,
}

impl<R: Replicated + ?Sized> Session<R> {
    pub fn describe(&self, shortfall: &Shortfall) -> Report {
        let label = &self.label;
        let (text, severity) = match shortfall {
            Shortfall::Interrupted(sources) => {
                let sources = list(sources.iter()).unwrap_or_else(|| "another replica".into());
                let text = format!(
                    "{label} has only part of its data: the catch-up from {sources} was interrupted, and no replica has sent the \
                     rest; start a member that has it in its data_dir, or write it again"
                );
                (text, Severity::Error)
            }
            Shortfall::Lost => {
                let text = format!(
                    "{label} has only part of its data: a disk has lost the last events, and no replica has sent them; start a \
                     member that has them in its data_dir, or write them again"
                );
                (text, Severity::Error)
            }
            Shortfall::SilentSeed => {
                let text = format!(
                    "{label} may lack data: it has settled without any earlier replica, and a seed does not answer; start that \
                     seed, or remove it from the seeds"
                );
                (text, Severity::Warning)
            }
            Shortfall::Unreached(down)
                if self.parked.is_none() && down.iter().all(|name| self.acks().replicas.is_own(name)) =>
            {
                let text = format!(
                    "{label} may lack data: this member had the last copy, and has restarted without it; check its data_dir"
                );
                (text, Severity::Warning)
            }
            Shortfall::Unreached(down) => {
                let down = list(down.iter()).unwrap_or_default();
                let text = format!(
                    "{label} may lack data: no complete replica is up; open it again on {down}, resume those that are paused, or \
                     forget those that are gone for good"
                );
                (text, Severity::Warning)
            }
        };
        Report { text, severity, is_loss: false }
    }

    /// The cause and the remedy, if the first catch-up or a repair waits for another member.
    pub fn catch_up_stall(&self) -> Option<(String, &'static str)> {
        let replicas = &self.acks().replicas;
        if !self.replica.is_complete() && replicas.stores().is_some() && replicas.blocking_absentees().is_some() {
            let (cause, remedy) = self.store_obstacle();
            return Some((format!("{} cannot synchronize: {cause}", self.label), remedy));
        }
        let for_repair = list(
            replicas
                .absent()
                .filter(|name| self.replica.is_repair_stalled() || self.replica.awaited_for_gap().contains(name)),
        );
        let Some(sources) = for_repair.or_else(|| list(self.replica.peers().catch_up.awaited(replicas))) else {
            let source = self.replica.silent_source()?.as_str();
            let cause = format!("{} has only part of its data, and waits for {source:?} to send the rest", self.label);
            return Some((cause, "check the health of that member, which may be waiting for a repair"));
        };
        let cause = format!("{} has only part of its data, and waits for {sources}", self.label);
        Some((
            cause,
            "open it on that member again, or, if the member is gone for good, forget it to go on without the rest",
        ))
    }

    /// Without stores, a new copy is not synchronized while an earlier one is out of reach.
    pub(crate) fn sync_state(&self, resync: u64) -> SyncState {
        let replicas = &self.acks().replicas;
        // A copy may have completed before its member heard of the stores.
        let needed = resync.max((replicas.stores().is_some() && !self.replica.is_client()).into());
        if !self.replica.is_complete() || self.replica.peers().survey.synced() < needed {
            return match self.catch_up_stall() {
                Some((cause, remedy)) => SyncState::Stalled(cause, remedy),
                None => SyncState::Running(replicas.stores().map(|_| self.store_obstacle())),
            };
        }
        if replicas.stores().is_some() {
            return SyncState::Done;
        }
        let is_empty = !self.replica.has_data();
        let holders = replicas.holders_down().chain(replicas.awaited_holders()).filter(|_| is_empty);
        let absent = SortedSet::from_iter(holders.chain(self.replica.peers().catch_up.unreached(replicas, is_empty)));
        let is_silent = |name: &&NodeName| match replicas.peer(name) {
            Some(peer) if peer.is_live => true,
            _ => !replicas.has_on_disk(name) && replicas.may_resume(name),
        };
        match (list(absent.iter().copied().filter(|name| !is_silent(name))), list(absent.iter().copied())) {
            (Some(stored), _) => SyncState::Stalled(
                format!("it is stored in the data_dir of {stored}"),
                "resume that member or open it there again, or `bruit forget` it if it is gone for good",
            ),
            (None, Some(silent)) => SyncState::Stalled(
                format!("it is open at {silent}, which does not answer"),
                "resume or reconnect that member, or `bruit forget` it if it is gone for good",
            ),
            (None, None) if is_empty && replicas.awaits_seed() => SyncState::Running(None),
            (None, None) => SyncState::Done,
        }
    }

    /// Why a call to the declared stores does not succeed, and the remedy.
    pub fn store_obstacle(&self) -> (String, &'static str) {
        let Peers { acks, survey, .. } = self.replica.peers();
        let Some(stores) = acks.replicas.stores() else {
            return ("this node has not heard from any store".into(), "check its seeds, and start all stores");
        };
        let census = acks.replicas.census();
        let is_live = |seat: &Seat| {
            let listed = census.and_then(|census| census.get(&seat.name));
            !acks.replicas.missing().contains(&seat.name) && listed.is_none_or(Listed::is_undoubted)
        };
        if stores.is_created && stores.catalog.has_majority(is_live) && !self.replica.is_complete() {
            let remedy = "run `bruit stores` and `bruit doctor`; after restoring most stores, run `bruit stores reset`";
            return ("the stores have not synchronized it".into(), remedy);
        }
        stores.obstacle(census, |seat| survey.has_answered(stores, seat).unwrap_or_else(|| is_live(seat)))
    }

    /// Takes the hand-over's verdict, and returns a report if the application must be told.
    pub fn take_report(&mut self) -> Option<Report> {
        let verdict = self.replica.peers_mut().acks.take_verdict()?;
        let (label, is_stored, is_closed) = (&self.label, self.home != Home::Memory, self.phase == Phase::Lingering);
        if self.parked.is_some() {
            let fate = if self.acks().parking.as_ref().is_some_and(|parking| !parking.lacking.is_empty()) {
                "which failed partway, so no member can confirm it; start that replica if it has a data_dir, or write the data again"
            } else {
                "and is now dropped; open it on a member that stays, set data_dir, or raise park_time and park_bytes"
            };
            let text = format!("{label} was parked here by its last replica, {fate}");
            let is_lost = !self.acks().has_had_heir() && self.replica.has_data();
            return is_lost.then_some(Report { text, severity: Severity::Warning, is_loss: false });
        }
        let (has_data, is_unconfirmed) = (self.replica.has_data(), self.acks().has_unconfirmed_writes());
        let (parking, replicas) = (self.acks().parking.as_ref(), &self.acks().replicas);
        let (cause, is_loss) = match verdict {
            Verdict::Done => return None,
            // The stores have all of it on their disks, even if they have stopped first.
            Verdict::LastReplica | Verdict::OthersDown if self.is_mirror && !is_unconfirmed => return None,
            Verdict::LastReplica if is_stored => return None,
            // An empty collection that was not worth parking.
            Verdict::LastReplica if self.descriptor.is_some() && parking.is_none() && !has_data => return None,
            Verdict::LastReplica if parking.is_some_and(Parking::was_declined) => (
                "no member that stays has it open or has parked it; allow a longer timeout, or raise park_bytes",
                false,
            ),
            Verdict::LastReplica if !has_data && !is_unconfirmed => return None,
            Verdict::LastReplica if replicas.has_seen_crash() => (
                "another replica has crashed, and no member that stays has it open; start one first, or set data_dir",
                false,
            ),
            Verdict::LastReplica => ("no member that stays has it open; keep it open on one, or set data_dir", false),
            Verdict::OthersDown => ("the other replicas or the seeds are down or unreachable; start one first", false),
            Verdict::SeedsSilent => ("no seed has answered; check the option seeds and the network", !is_stored),
            Verdict::TimedOut if is_closed && self.home == Home::Application => {
                ("no replica answered before it was closed; wait for the events first", false)
            }
            Verdict::TimedOut if is_closed => {
                ("no replica answered in time after it was closed; wait for the writes first", true)
            }
            Verdict::TimedOut => ("no replica answered in time; allow a longer timeout", true),
            Verdict::Truncated => {
                let text = format!(
                    "{label}: its older events may be lost, because the replicas that took over retain less than this node's \
                     copy has; first start a member that retains as much, or set data_dir"
                );
                return Some(Report { text, severity: Severity::Warning, is_loss: false });
            }
            Verdict::Partial => {
                let remedy = if is_stored {
                    "keep this node's data_dir until another replica has caught up"
                } else {
                    "allow a longer timeout"
                };
                let text =
                    format!("{label}: no replica has confirmed that it has everything in this node's copy; {remedy}");
                return Some(Report { text, severity: Severity::Warning, is_loss: false });
            }
        };
        let is_alone = replicas.census().is_some_and(|census| {
            census.witnesses.is_empty() && census.members.iter().all(|member| member.state != MemberState::Dead)
        });
        let severity = match verdict {
            _ if is_stored || !has_data && !is_unconfirmed => Severity::Warning,
            Verdict::LastReplica if has_data && replicas.has_seen_crash() => Severity::Error,
            Verdict::LastReplica if is_alone && is_unconfirmed && !replicas.has_met_others() => Severity::Alone,
            Verdict::LastReplica => Severity::Warning,
            _ => Severity::Error,
        };
        let stake = match is_unconfirmed {
            true => "no other member has confirmed this node's last writes, and they",
            false => "this node has the last reachable copy, and its contents",
        };
        let fate = if is_stored { "remain in this node's store" } else { "may be lost" };
        let text = format!("{label}: {stake} {fate}: {cause}");
        Some(Report { text, severity, is_loss })
    }
}

/// Quotes the first few names. `None` if there are none.
fn list<'a>(mut names: impl Iterator<Item = &'a NodeName>) -> Option<String> {
    let first: Vec<_> = names.by_ref().take(4).map(|name| format!("{:?}", name.as_str())).collect();
    (!first.is_empty()).then(|| first.join(", ") + if names.next().is_some() { " and others" } else { "" })
}
