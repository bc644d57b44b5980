//! Runs a [`HandOver`]: chooses the replicas to ask, and evaluates their answers.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::super::ack_messages::Question;
use super::super::audience::Audience;
use super::super::census::{Census, Listed, Standing, Witness};
use super::super::enrollment::{Errand, Mutant};
use super::super::hand_over::{HandOver, Verdict};
use super::super::version_vector::VersionVector;
use super::Acks;
use crate::replication::peers::{Outgoing, ReplicaPeer};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::sort_by_key;
use bruit_base::time::{Duration, Instant, Now};

/// The number of replicas asked in one round of a hand-over. Not derived.
const HEIRS: usize = 3;

/// From this round of a hand-over on, a COMPARE goes with the question: only that makes an earlier release fetch what
/// it lacks.
const COMPARE_FROM_ROUND: u32 = 3;

/// How many members without the collection a last replica asks whether they have just opened it. Not derived.
const CANVASSED_MAX: usize = 32;

/// How long they may take to answer, in units of `patience`: normally, and while no member offers to park the data. Not
/// derived.
const CANVASS_TIME: u32 = 2;
const CANVASS_TIME_MAX: u32 = 10;

/// Replicas that answer nothing for this long are reported as down, whatever the failure detector says. Not derived.
const SILENCE_MIN: Duration = Duration::from_millis(800);

impl Acks {
    /// Starts a hand-over: this replica no longer counts as a copy, and looks for one that has `known` and the local
    /// writes up to `own`. [`Acks::verdict`] has the result by `until`. A second call only replaces `until`.
    pub fn hand_over(&mut self, now: Now, until: Instant, own: u64, known: &VersionVector) {
        self.replicas.stop_saving();
        self.parking.take_if(|_| self.replicas.rules.lack(Mutant::NeverParks));
        let is_needed = !self.is_read_only && self.replicas.keeps_others_writes();
        let mut known = if is_needed { known.clone() } else { VersionVector::default() };
        self.parking.iter().for_each(|parking| known.join(&parking.lacking));
        let hand_over = self.hand_over.get_or_insert_with(|| HandOver::new(now.mono, until, own, &known));
        hand_over.until = until;
        self.judge(now.mono);
    }

    /// `None` before and during a hand-over.
    pub fn verdict(&self) -> Option<Verdict> {
        self.hand_over.as_ref()?.verdict
    }

    /// Whether a hand-over has begun and has no verdict yet.
    pub fn is_handing_over(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.verdict.is_none())
    }

    /// Whether a hand-over has no live replica to offer its data to.
    pub fn is_stranded(&self) -> bool {
        self.is_handing_over() && self.replicas.sources().next().is_none()
    }

    /// The midpoint of a running hand-over. Anything that delays local writes must end by then.
    pub fn half_time(&self) -> Option<Instant> {
        let hand_over = self.hand_over.as_ref().filter(|hand_over| hand_over.verdict.is_none())?;
        Some(hand_over.began + hand_over.until.since(hand_over.began) / 2)
    }

    /// A replica that has confirmed the hand-over.
    pub fn heir(&self) -> Option<&ReplicaPeer> {
        self.verdict()?;
        self.replicas.peers().iter().find(|peer| self.holder(peer).is_some_and(|holder| holder.has_all))
    }

    /// Whether any replica has confirmed the hand-over, even if it has since gone.
    pub fn has_had_heir(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.is_confirmed)
    }

    /// Whether the hand-over includes local writes that no other replica has ever confirmed.
    pub fn has_unconfirmed_writes(&self) -> bool {
        let own = self.hand_over.as_ref().map_or(0, |hand_over| hand_over.own);
        self.extended(own).is_none_or(|own| own > self.confirmed_upto)
    }

    /// Returns the verdict on the first call after it is reached.
    pub fn take_verdict(&mut self) -> Option<Verdict> {
        let hand_over = self.hand_over.as_mut()?;
        hand_over.verdict.filter(|_| !core::mem::replace(&mut hand_over.is_reported, true))
    }

    pub fn is_leaving(&self) -> bool {
        self.hand_over.is_some() && !self.replicas.rules.lack(Mutant::CountsWhileLeaving)
    }

    fn is_peer_leaving(&self, peer: &ReplicaPeer) -> bool {
        self.holder(peer).is_some_and(|holder| holder.is_leaving)
    }

    /// Whether the other replicas have gone for good, or are closing too, so that only parking can save the data.
    pub fn is_deserted(&self) -> bool {
        let is_heirless = self.hand_over.as_ref().is_some_and(|hand_over| hand_over.heirless_since.is_some());
        let is_last = self.replicas.has_met_others() && self.replicas.names().next().is_none();
        is_heirless && (is_last || self.replicas.live().any(|peer| self.is_peer_leaving(peer)))
    }

    /// Cancels the hand-over, because this replica stays as a parked copy.
    pub fn cancel_hand_over(&mut self) {
        (self.hand_over, self.parking) = (None, None);
        self.replicas.resume_saving();
    }

    /// `Some` while a hand-over waits for a redial (`Engine::seek_replicas`) that began at that time or later.
    pub fn wanted_redial(&self) -> Option<Instant> {
        let hand_over = self.hand_over.as_ref().filter(|hand_over| hand_over.verdict.is_none())?;
        let since = hand_over.heirless_since?;
        let census = self.replicas.census().filter(|census| census.seeds.standing != Standing::Unjoined)?;
        // A seed that was replaced just now is still listed as alive.
        let is_there = |witness: &Witness| {
            witness.is_seed
                && census.exits.iter().all(|exit| exit.run != witness.run)
                && !hand_over.has_ignored_canvass(witness.run)
        };
        let has_lost_peer =
            self.replicas.has_seen_crash() || census.seeds.has_any && !census.witnesses.iter().any(is_there);
        (has_lost_peer && census.redialed_at < Some(since) && !self.replicas.rules.lack(Mutant::NeverRedials))
            .then_some(since)
    }

    /// Whether a restarted member may answer within moments, or a leaving one may park the collection here.
    fn expects_keeper(&self, now: Instant) -> bool {
        let since = self.hand_over.as_ref().and_then(|hand_over| hand_over.heirless_since);
        let may_keep = self.parking.as_ref().is_some_and(|parking| parking.is_member_staying)
            && self.replicas.live().any(|peer| self.is_peer_leaving(peer));
        since.is_some_and(|since| now < since + self.patience * CANVASS_TIME)
            && (may_keep || self.wanted_redial().is_some())
    }

    /// Whether a remaining replica has confirmed the hand-over, counting only the audience if one is given.
    pub(super) fn is_handed_over(&self, audience: Option<&Audience>) -> bool {
        let has_all = |peer: &&ReplicaPeer| self.holder(peer).is_some_and(|holder| holder.has_all);
        self.replicas.peers().iter().filter(has_all).any(|peer| audience.is_none_or(|one| one.has(&peer.name)))
    }

    /// Whether the hand-over is confirmed overall and for every audience.
    pub(super) fn is_placed(&self) -> bool {
        self.is_handed_over(None) && self.audiences.keys().all(|audience| self.is_handed_over(Some(audience)))
    }

    /// Whether one of the replicas that have confirmed retains the whole copy.
    pub(super) fn is_retained(&self) -> bool {
        let has_all = |peer: &&ReplicaPeer| self.holder(peer).is_some_and(|holder| holder.has_all);
        self.replicas.peers().iter().filter(has_all).any(|peer| !self.replicas.would_truncate(&peer.name))
    }

    /// Whether that member could take something that the hand-over has not placed yet.
    fn is_needed(&self, name: &NodeName) -> bool {
        !self.is_handed_over(None)
            || !self.is_retained() && !self.replicas.would_truncate(name)
            || self.audiences.keys().any(|one| one.has(name) && !self.is_handed_over(Some(one)))
    }

    /// A hand-over does not wait for a member that has refused a connection since it began, although that member is not
    /// dead yet.
    fn may_answer(&self, listed: &Listed) -> bool {
        self.hand_over.as_ref().is_none_or(|hand_over| !listed.has_refused_since(hand_over.began))
            || self.replicas.rules.lack(Mutant::IgnoresRefusals)
    }

    fn awaits_metadata(&self) -> bool {
        self.replicas.awaits_metadata(&|listed| self.may_answer(listed))
    }

    /// The live members that are not listed as replicas, and have not yet told this hand-over whether they are one. An
    /// opening takes a moment to reach the member table, and a replacement often opens just before its predecessor
    /// leaves. A member whose replica is closing counts too, because it can park the collection.
    fn bystanders(&self, now: Instant) -> Vec<RunId> {
        let (Some(hand_over), Some(census)) = (&self.hand_over, self.replicas.census()) else { return Vec::new() };
        if self.replicas.stores().is_some() {
            return Vec::new();
        }
        let (peers, asks_closing) =
            (self.replicas.peers(), self.parking.is_some() && !self.replicas.rules.lack(Mutant::SkipsClosingPeers));
        let is_peer = |listed: &Listed| {
            let found = peers.binary_search_by(|peer| peer.name.cmp(&listed.name));
            found.is_ok_and(|at| !(asks_closing && self.is_peer_leaving(&peers[at])))
        };
        let is_stuck = self.parking.is_some() && !self.may_park(now);
        let time = if is_stuck { CANVASS_TIME_MAX } else { CANVASS_TIME };
        let is_early = hand_over.canvassed_at.is_none_or(|at| now < at + self.patience * time);
        let may_answer = |listed: &&Listed| is_early && listed.is_live() && listed.lists_replicas && !is_peer(listed);
        let mut youngest: Vec<&Listed> = census.members.iter().filter(may_answer).collect();
        sort_by_key(&mut youngest, |listed| Reverse((listed.epoch, listed.run)));
        let runs = youngest.iter().take(if is_stuck { usize::MAX } else { CANVASSED_MAX }).map(|listed| listed.run);
        runs.filter(|run| !hand_over.canvassed.contains(run)).take(CANVASSED_MAX).collect()
    }

    /// The live replicas that are still needed and not known to be leaving, oldest first.
    fn heirs(&self, since: Instant) -> impl Iterator<Item = &ReplicaPeer> + Clone {
        let refuses = move |peer: &ReplicaPeer| {
            let listed = self.replicas.census().and_then(|census| census.get(&peer.name));
            listed.is_some_and(|listed| listed.has_refused_since(since))
        };
        self.replicas
            .by_seniority()
            .into_iter()
            .filter(move |peer| !self.is_peer_leaving(peer) && !refuses(peer) && self.is_needed(&peer.name))
    }

    /// Returns the replicas that should get a COMPARE too.
    pub(super) fn ask_heirs(&mut self, now: Instant, outgoing: &mut Vec<Outgoing>) -> Vec<RunId> {
        let round = self.hand_over.as_mut().and_then(|hand_over| hand_over.next_round(now, self.patience));
        let (Some(round), Some(hand_over)) = (round, &self.hand_over) else { return Vec::new() };
        let heirs = self.heirs(hand_over.began);
        let count = heirs.clone().count();
        let Some(first) = (round as usize * HEIRS).checked_rem(count) else {
            drop(heirs);
            self.canvass(now, outgoing);
            return Vec::new();
        };
        if hand_over.own > 0 && self.origin.is_none() {
            return Vec::new();
        }
        let asked: Vec<RunId> = heirs.cycle().skip(first).take(count.min(HEIRS)).map(|peer| peer.run).collect();
        let question = Question { vector: Some(hand_over.vector.clone()), is_urgent: round > 0, ..Question::default() };
        let bytes = self.question(self.extended(hand_over.own).unwrap_or(hand_over.own), question);
        outgoing.extend(asked.iter().map(|&to| Outgoing { to, bytes: bytes.clone(), may_be_lost: false }));
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.asked.clone_from(&asked));
        if round >= COMPARE_FROM_ROUND { asked } else { Vec::new() }
    }

    /// Looks for a member that has just opened the collection, and then for one that parks it.
    fn canvass(&mut self, now: Instant, outgoing: &mut Vec<Outgoing>) {
        let bystanders = self.bystanders(now);
        if !bystanders.is_empty() {
            self.hand_over.iter_mut().for_each(|hand_over| _ = hand_over.canvassed_at.get_or_insert(now));
            self.run(bystanders.into_iter().map(Errand::AskWitness).collect(), outgoing);
        } else if let (false, Some(parking), Some(census)) =
            (self.awaits_metadata(), &mut self.parking, self.replicas.census())
        {
            let awaited = parking.awaited(census).map(Errand::AskWitness).collect();
            outgoing.extend(parking.ask(now, self.patience, census));
            self.run(awaited, outgoing);
        }
    }

    fn may_park(&self, now: Instant) -> bool {
        self.parking
            .as_ref()
            .zip(self.replicas.census())
            .is_some_and(|(parking, census)| parking.has_hope(now, self.patience, census))
    }

    /// Ends the hand-over if no replica is left to wait for, or if it has timed out.
    pub(super) fn judge(&mut self, now: Instant) {
        let Some(&HandOver { own, began, until, heirless_since, is_answered, verdict: None, .. }) =
            self.hand_over.as_ref()
        else {
            return;
        };
        let (has_heirs, is_over) = (self.heirs(began).next().is_some(), until <= now);
        let heirless_since = (!has_heirs).then(|| heirless_since.unwrap_or(now));
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.heirless_since = heirless_since);
        let asked = self.hand_over.as_ref().map_or(&[][..], |hand_over| &hand_over.asked);
        let is_searching = self.replicas.is_searching(&|listed| self.may_answer(listed));
        let is_unjoined = self.replicas.census().is_none_or(|census| census.seeds.standing == Standing::Unjoined);
        // A failure to park is no worse than not having tried.
        let is_parking = |peer: &ReplicaPeer| self.parking.as_ref().is_some_and(|parking| parking.has_asked(peer.run));
        let stays = |peer: &ReplicaPeer| !self.is_peer_leaving(peer) && !is_parking(peer);
        // It was asked, and was declared dead without an answer or a refusal.
        let fell_silent = |peer: &ReplicaPeer| {
            let may_be_running = |census: &Census| census.get(&peer.name).is_some_and(|one| census.may_be_running(one));
            let is_silent = !peer.is_live && self.replicas.census().is_some_and(may_be_running);
            is_silent && asked.contains(&peer.run) && stays(peer) && (own == 0 || !self.has(peer, own))
        };
        let is_leaving = |name: &NodeName| self.replicas.peers().iter().any(|peer| peer.name == *name && !stays(peer));
        let is_unconfirmed = || !self.replicas.peers().iter().any(|peer| self.has(peer, own));
        let is_truncated = || self.is_placed() && !self.is_retained();
        let verdict = match (has_heirs, is_over) {
            (true, false) => return,
            (true, true) if is_truncated() => Verdict::Truncated,
            (true, true) if self.heirs(began).all(is_parking) => Verdict::LastReplica,
            (true, true) if own == 0 || self.heirs(began).any(|peer| self.has(peer, own)) => {
                if is_answered || now < began + SILENCE_MIN { Verdict::Partial } else { Verdict::OthersDown }
            }
            (true, true) => Verdict::TimedOut,
            (false, _) if self.replicas.rules.lack(Mutant::LeavesUnheard) => Verdict::Done,
            // It was opened a moment ago, and its driver has not listed the other replicas yet.
            (false, false) if !self.replicas.has_peers() => return,
            (false, false) if !self.bystanders(now).is_empty() || self.awaits_metadata() || self.may_park(now) => {
                return;
            }
            (false, false) if self.expects_keeper(now) => return,
            (false, _) if is_truncated() => Verdict::Truncated,
            // This replica's data came from other members or from its store. Their writers may have relied on this
            // copy.
            (false, false) if own == 0 && self.replicas.peers().iter().any(fell_silent) => return,
            (false, _) if own == 0 && self.replicas.rules.lack(Mutant::ReaderLeavesSilently) => Verdict::Done,
            (false, _) if own == 0 && self.replicas.names().any(|name| !is_leaving(name) && self.is_needed(name)) => {
                Verdict::OthersDown
            }
            (false, _) if own == 0 => Verdict::LastReplica,
            (false, false) if is_searching => return,
            (false, false) if is_unconfirmed() && self.replicas.may_find_replica(is_leaving) => return,
            (false, true) if is_searching && !is_unjoined => Verdict::TimedOut,
            (false, _) if self.replicas.peers().iter().any(fell_silent) => Verdict::TimedOut,
            (false, _) if is_searching || self.replicas.is_cut_off() => Verdict::SeedsSilent,
            (false, _) if self.is_handed_over(None) && !self.replicas.names().any(|name| self.is_needed(name)) => {
                Verdict::LastReplica
            }
            (false, _) if self.replicas.live().any(stays) || !self.replicas.missing().is_empty() => Verdict::OthersDown,
            (false, _) if is_unjoined && self.replicas.census().is_some() => Verdict::OthersDown,
            (false, _) => Verdict::LastReplica,
        };
        self.hand_over.iter_mut().for_each(|hand_over| hand_over.verdict = Some(verdict));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::version_vector::{Dot, Writer};
    use bruit_base::time::Wall;

    #[test]
    fn a_replica_that_leaves_right_after_opening_waits_to_learn_its_peers() {
        let [earlier, own] = [1, 2].map(|number| Writer::new(number).unwrap());
        let mut acks = Acks::new(super::super::CollectionId(1), own, Duration::from_millis(100));
        let (now, mut known) = (Now { mono: Instant::ZERO, wall: Wall(0) }, VersionVector::default());
        known.raise(Dot { writer: earlier, seq: 1 });
        acks.hand_over(now, now.mono + Duration::from_secs(1), 0, &known);
        assert_eq!(acks.verdict(), None);
        acks.set_peers(now, Vec::new());
        assert_eq!(acks.verdict(), Some(Verdict::LastReplica));
    }
}
