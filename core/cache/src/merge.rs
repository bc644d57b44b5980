//! Reconciles members that have served the cache without each other, as the sides of a network partition do.
//!
//! Each member tells every member of the other side which keys it has changed since they lost contact, and the receiver
//! drops its copies of those. What remains is current on both sides, so the owners collect all of it. Only a key that
//! both sides have changed is lost, and no side has to be chosen as the winner.
//!
//! ```text
//! Met ──the peer's first `Propose`──▶ Reporting ──its `Reported`──▶ Informed ──agreement──▶ merged
//! ```
//!
//! A member accepts no ring before it is informed, and it drops the copies before any transfer can read them. Where
//! the keys are not known, whole partitions stand for them:
//!
//! | cause | reported |
//! |---|---|
//! | the [journal](super::changes) has overflowed | the partitions of its oldest keys |
//! | a member has left this side, with its journal | the partitions that it owned |
//! | the two do not remember when they lost contact | every partition that has ever changed here |
//! | this side has cleared or founded the cache | all partitions |
//! | the peer runs release 0.1.2, or its link ends during the merge | nothing: a new era begins |

use alloc::collections::BTreeMap;

use super::changes::Changes;
use super::link::Link;
use super::members::LINKS_MAX;
use super::mutants::Mutant;
use super::owner::Owner;
use super::ring::{Partition, Partitions};
use super::{Cache, LEASE, Loss, Output};
use bruit_base::blob::Blob;
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::cache::{Details, Message};

/// How long changes are listed by key for a member that is absent. It has usually crashed. Not derived.
const ABSENCE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Merges {
    /// The members whose links have ended, each with a time before which it cannot have excluded this member. It stays
    /// until the two agree on a ring again.
    absent: BTreeMap<RunId, Instant>,
    /// The writes that a lost backup may lack. They count as new until the next agreement, which acknowledges them.
    unbacked: Changes,
    /// What other sides have changed, and this member may still hold.
    outdated: Changes,
    /// The number of links that have begun a merge.
    count: u64,
    /// Such a link has begun since the last agreement.
    is_open: bool,
    /// This member has completed an agreement since it last started over.
    has_agreed: bool,
    /// The losses that are yet to be reported.
    dropped: u64,
    has_cleared: bool,
}

/// What merges need to know about one link.
#[derive(Default)]
pub struct LinkHistory {
    stage: Option<Stage>,
    /// The peer's [`Details::merge`] that this member has acted on.
    their_merge: Option<u64>,
    /// The peer's last accepted round, and [`Merges::count`] at that time.
    accepted: Option<(u64, u64)>,
    /// This member has completed an agreement with the peer.
    has_agreed: bool,
    /// The peer may have served any partition until this time, and only those in `owned` afterwards.
    unknown_until: Option<Instant>,
    owned: Partitions,
}

#[derive(Clone, Copy)]
enum Stage {
    Met,
    /// This member reports the changes after `since`, or all.
    Reporting {
        since: Option<Instant>,
    },
    Informed {
        since: Option<Instant>,
    },
}

impl Cache {
    /// Handles a new link whose ends have both been serving.
    pub(super) fn begin_merge(&mut self, peer: RunId) {
        self.links.get_mut(&peer).expect("its header has just arrived").history.stage = Some(Stage::Met);
        (self.merges.count, self.merges.is_open) = (self.merges.count + 1, true);
        self.suspend_for_merge();
    }

    /// Reports to the peer if that is due, and returns the details for a proposal to it.
    pub(super) fn prepare_proposal(&mut self, peer: RunId) -> Option<Details> {
        let link = self.links.get_mut(&peer)?;
        // This is repeated, because members of this side may leave during the merge.
        if let Some(since) = link.history.reported_since() {
            let mut partitions = self.merges.unbacked.partitions;
            partitions.extend(self.owner.journal.partitions_after(since));
            if self.owner.rules.lack(Mutant::ReportsOnlyKeys) {
                partitions = Partitions::default();
            }
            link.sender.push(Message::Reported { partitions: partitions.0 });
        }
        let details = Details {
            location: self.location,
            merge: self.merges.is_open.then_some(self.merges.count),
            remembers: self.merges.absent.contains_key(&peer),
        };
        (!self.owner.rules.lack(Mutant::OmitsDetails)).then_some(details)
    }

    /// Handles the details of a proposal, which arrived in the peer's `era`.
    pub(super) fn on_details(&mut self, peer: RunId, era: u64, details: Option<Details>) {
        let link = self.links.get_mut(&peer).expect("its proposal has just arrived");
        let is_due = matches!(link.history.stage, Some(Stage::Met));
        let Some(Details { merge, remembers, .. }) = details else {
            if is_due {
                link.history.stage = None;
                self.abandon_merge(era);
            }
            return;
        };
        if is_due {
            // A peer that has started over may since have received entries that are older than its absence.
            let since = self.merges.absent.get(&peer).copied().filter(|_| remembers);
            for key in self.owner.journal.keys_after(since).chain(self.merges.unbacked.keys()) {
                link.sender.push(Message::Changed { key: key.clone() });
            }
            (link.history.stage, self.is_ring_outdated) = (Some(Stage::Reporting { since }), true);
        }
        // The members that have not met the other side yet stop too, so that no outdated entry is copied again.
        if merge.is_some() && core::mem::replace(&mut link.history.their_merge, merge) != merge {
            self.suspend_for_merge();
        }
    }

    pub(super) fn on_changed(&mut self, key: Blob) {
        if !self.owner.rules.lack(Mutant::IgnoresChangedKeys) {
            self.merges.outdated.insert(key, &self.owner.store);
        }
    }

    pub(super) fn on_reported(&mut self, peer: RunId, partitions: Partitions) {
        let history = &mut self.links.get_mut(&peer).expect("its report has just arrived").history;
        // After an agreement, every member of that side has reported for itself.
        if let Some(since) = history.reported_since() {
            history.stage = Some(Stage::Informed { since });
            self.merges.outdated.partitions.extend(partitions.iter());
        }
    }

    /// Whether every member of another side has reported its changes.
    pub(super) fn is_informed(&self) -> bool {
        self.links.values().all(|link| matches!(link.history.stage, None | Some(Stage::Informed { .. })))
    }

    /// Accepts the proposals of this member's ring.
    pub(super) fn accept_proposals(&mut self) {
        for (&peer, link) in &mut self.links {
            if let Some((round, _)) = link.proposal.take_if(|&mut (_, ring)| ring == self.ring.fingerprint) {
                link.sender.push(Message::Accept { round });
                link.history.accepted = Some((round, self.merges.count));
                link.history.owned.extend(self.ring.partitions_of(peer));
            }
        }
    }

    /// Drops a partition's outdated entries, before its owner counts or fetches them.
    pub(super) fn before_survey(&mut self, owner: RunId, round: u64, partition: Partition) {
        self.merges.dropped += self.merges.outdated.invalidate(partition, &mut self.owner.store);
        // All members have accepted that round, so no copy from before the merge is still on its way.
        if self.links[&owner].history.accepted == Some((round, self.merges.count)) {
            self.merges.outdated.forget(partition);
        }
    }

    /// Part of each agreement.
    pub(super) fn end_merge(&mut self, now: Instant) {
        let (merges, Owner { store, journal, .. }) = (&mut self.merges, &mut self.owner);
        if core::mem::take(&mut merges.is_open) {
            merges.dropped += Partition::all().map(|it| merges.outdated.invalidate(it, store)).sum::<u64>();
        }
        merges.outdated = Changes::default();
        let unbacked = core::mem::take(&mut merges.unbacked);
        unbacked.keys().for_each(|key| journal.record(now, Partition::of(key), key, store));
        journal.record_partitions(now, unbacked.partitions.iter());
        // A founder cannot know what earlier members have changed on this side of a network partition.
        let is_joiner = self.links.values().any(|link| link.was_established.1 == Some(true));
        if !core::mem::replace(&mut merges.has_agreed, true)
            && !is_joiner
            && !self.owner.rules.lack(Mutant::TrustsFounders)
        {
            self.owner.journal.record_partitions(now, Partition::all());
        }
        merges.absent.retain(|run, _| !self.links.contains_key(run));
        let is_whole = merges.absent.is_empty() && self.links.values().all(|link| now < link.in_contact_until());
        for (&peer, Link { history, was_established, .. }) in &mut self.links {
            if is_whole || !history.has_agreed && was_established.1 == Some(true) {
                (history.unknown_until, history.owned) = (Some(now), Partitions::default());
            }
            history.owned.extend(self.ring.partitions_of(peer));
            (history.stage, history.has_agreed) = (None, true);
        }
        self.review_absences(now);
    }

    /// Keeps what a later merge needs from a link that has ended.
    pub(super) fn remember(&mut self, peer: RunId, link: &Link) {
        let (history, rules) = (&link.history, self.owner.rules);
        if history.has_agreed && self.merges.absent.len() < LINKS_MAX {
            self.merges.absent.insert(peer, link.in_contact_until());
        }
        for key in link.sender.unacked_writes().filter(|_| !rules.lack(Mutant::ForgetsUnbackedWrites)) {
            // The peer may have passed its older value on to members that already have this one's report.
            let informed = self.links.values_mut().filter(|link| link.history.reported_since().is_some());
            informed.for_each(|link| _ = link.sender.push(Message::Changed { key: key.clone() }));
            self.merges.unbacked.insert(key, &self.owner.store);
        }
        // The peer takes its journal along.
        if !rules.lack(Mutant::ForgetsDepartures) {
            let is_stranger = !history.has_agreed && link.was_established.1 == Some(true);
            if let Some(until) = if is_stranger { Some(link.echoed) } else { history.unknown_until } {
                self.owner.journal.record_partitions(until, Partition::all());
            }
            self.owner.journal.record_partitions(link.echoed, history.owned.iter());
        }
        // Some members may lack its report.
        if history.stage.is_some() {
            self.abandon_merge(self.era);
        }
    }

    /// Forgets a member that has stopped serving for good.
    pub(super) fn forget_absence(&mut self, peer: RunId) {
        self.merges.absent.remove(&peer);
    }

    /// Has the journal list keys from the earliest time that a member may ask for.
    pub(super) fn review_absences(&mut self, now: Instant) {
        self.merges.absent.retain(|_, since| now.since(*since) < ABSENCE_MAX);
        let present = self.links.values().filter(|link| link.history.has_agreed).map(Link::in_contact_until);
        self.owner.journal.list_after(present.chain(self.merges.absent.values().copied()).min());
    }

    fn suspend_for_merge(&mut self) {
        self.owner.suspend(|_| true);
        if !self.owner.rules.lack(Mutant::KeepsOneSide) {
            self.owner.divided.extend(Partition::all());
        }
        self.is_ring_outdated = true;
    }

    /// Has all members drop their entries. `era` is the other side's.
    fn abandon_merge(&mut self, era: u64) {
        self.merges.has_cleared = true;
        self.begin_era(self.era.max(era).saturating_add(1));
    }
}

impl Merges {
    /// Forgets the other members, because this one rejoins as a new member.
    pub fn start_over(&mut self) {
        (self.absent, self.has_agreed, self.has_cleared) = (BTreeMap::new(), false, false);
    }

    pub fn on_clear(&mut self) {
        self.outdated = Changes::default();
    }

    pub fn report_losses(&mut self, out: &mut Output) {
        out.losses.extend(core::mem::take(&mut self.has_cleared).then_some(Loss::Merge));
        if !self.is_open && self.dropped > 0 {
            out.losses.push(Loss::Outdated(core::mem::take(&mut self.dropped)));
        }
    }
}

impl LinkHistory {
    /// Where this member's report to the peer begins, once it has been sent.
    fn reported_since(&self) -> Option<Option<Instant>> {
        match self.stage? {
            Stage::Met => None,
            Stage::Reporting { since } | Stage::Informed { since } => Some(since),
        }
    }
}

impl Link {
    /// The peer excludes this member no earlier than two leases after it last heard from it. The second lease is the
    /// margin for what other members have seen a heartbeat earlier or later.
    fn in_contact_until(&self) -> Instant {
        self.echoed + LEASE
    }
}
