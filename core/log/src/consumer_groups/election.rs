//! Chooses a group's coordinator among the members that have consumers.
//!
//! A candidate starts a higher term and *surveys* all live replicas. Each replies with its progress and the jobs that
//! it holds, and rejects grants from earlier terms afterwards. A failover therefore causes no duplicates while members
//! can reach each other. With voters, only the holder of the group's lock may be a candidate, which prevents a minority
//! from coordinating.
//!
//! With declared stores, the candidates are the stores, for as long as any member has consumers. A survey then needs a
//! majority of them, so it finds every attempt that was [confirmed](super::confirmation).
//!
//! ```text
//! Following ──no coordinator, or the lock is granted──▶ Surveying ──all have answered──▶ Leading
//!     ▲────────────────── a higher term, the lock is lost, or the last consumer closes ──────┘
//! ```

use alloc::format;

use super::Cx;
use super::confirmation::has_store_majority;
use super::link::{HEARTBEAT, Link, Links};
use super::messages::Term;
use crate::mutants::Mutant;
use crate::sequencer::{Lock, Request};
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::catalog::Seat;
use bruit_data::replication::version_vector::Writer;

/// The timeout for a live member that is silent in a survey or as the coordinator. Not derived.
pub const SILENCE: Duration = Duration::from_secs(5);

/// The retry interval of a survey, and the minimum time between two candidacies. Not derived.
pub const REPEAT: Duration = Duration::from_millis(100);

const WARN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Election {
    pub term: Term,
    pub role: Role,
    /// When the term last changed, or this member last was inactive.
    since: Instant,
    stand_at: Instant,
    /// Set while this member has a claim on the lock: the earliest time to claim it again.
    claim: Option<Instant>,
    stepped_at: Instant,
    /// Since when its consumers have had no coordinator.
    pub vacant_since: Option<Instant>,
    /// This is a store, and another member has consumers.
    pub is_called: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Following,
    Surveying,
    Leading,
}

impl Election {
    pub fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    pub fn coordinator<'a>(&self, links: &'a mut Links) -> Option<&'a mut Link> {
        let link = links.get_mut(&self.term?.1)?;
        (link.is_live() && (link.theirs.is_coordinator || link.theirs.term != self.term)).then_some(link)
    }

    /// `is_informed`: the term's coordinator is known to have this replica's progress.
    pub fn on_term(&mut self, now: Instant, term: Term, is_informed: bool, links: &mut Links) {
        if term > self.term {
            (self.term, self.role, self.since) = (term, Role::Following, now);
            self.coordinator(links)
                .into_iter()
                .for_each(|link| if is_informed { link.tell_by(now) } else { link.push_all(now) });
        }
    }

    pub fn step(&mut self, cx: &mut Cx<'_>, has_consumers: bool, links: &mut Links) {
        let now = cx.now.mono;
        let stores = cx.log.peers.acks.replicas.stores();
        let is_seated = stores.map(|stores| stores.is_seated());
        // The step that finds the first consumer lacks the state of the lock.
        let was_called = self.is_called;
        self.is_called = is_seated == Some(true) && !cx.is_leaving && links.values().any(Link::has_demand);
        let is_needed = has_consumers || self.is_called && was_called;
        // If this process was paused, the silence of other members is no evidence of failure.
        if now.since(core::mem::replace(&mut self.stepped_at, now)) > HEARTBEAT * 3 || !is_needed {
            (self.role, self.since) = (Role::Following, now);
        }
        let is_fit = is_needed && is_seated != Some(false) && cx.log.is_current() && cx.log.obstacle().is_none();
        self.follow_lock(cx, is_fit);
        let has_other = self.coordinator(links).is_some_and(|link| now.since(link.heard_at.max(self.since)) < SILENCE);
        // Two members that cannot reach each other must not keep deposing each other.
        let is_witness = |link: &Link| {
            link.is_live()
                && link.theirs.term == self.term
                && link.theirs.is_following
                && now.since(link.heard_at) < HEARTBEAT * 3
        };
        let is_others = self.term.is_some_and(|(_, of)| of != cx.log.opening());
        let has_resigned = self
            .term
            .and_then(|(_, of)| links.get(&of))
            .is_some_and(|link| link.theirs.term == self.term && !link.theirs.is_coordinator);
        let has_other = has_other || is_others && !has_resigned && links.values().any(is_witness);
        let lock = cx.lock.filter(|_| !cx.log.rules.lack(Mutant::CoordinatesWithoutLock));
        if !is_fit || lock.is_some_and(|lock| lock != Lock::Held) {
            self.role = Role::Following;
        } else if self.role == Role::Following && (lock.is_some() || !has_other) && self.stand_at <= now {
            self.term = Some((self.term.map_or(1, |(number, _)| number.saturating_add(1)), cx.log.opening()));
            (self.role, self.since, self.stand_at) = (Role::Surveying, now, now + REPEAT);
        }
        if self.role == Role::Surveying {
            links.values_mut().for_each(|link| link.poll(REPEAT));
            let has_answered = |_, link: &Link| link.theirs.term == self.term;
            let has_majority = has_store_majority(cx.log, links, has_answered) != Some(false);
            let is_over = self.is_surveyed(links) || now.since(self.since) > SILENCE;
            if is_over && has_majority || cx.log.rules.lack(Mutant::SkipsSurvey) {
                self.role = Role::Leading;
                let skipped = links.values_mut().filter(|link| link.seal != 0 && link.theirs.term != self.term);
                skipped.for_each(|link| link.push_all(now));
            }
        }
        let is_served = self.coordinator(links).is_some_and(|link| now.since(link.heard_at) < HEARTBEAT * 3);
        if self.role == Role::Leading {
            links.values_mut().filter(|link| !link.is_client).for_each(|link| link.poll(SILENCE / 2));
        } else if has_consumers && !is_served && lock.is_none() {
            links.values_mut().for_each(|link| link.poll(REPEAT));
        }
        if !has_consumers || is_served || self.role == Role::Leading {
            self.vacant_since = None;
        } else if now.since(*self.vacant_since.get_or_insert(now)) > WARN_AFTER {
            let cause = match cx.log.obstacle() {
                Some(obstacle) => obstacle,
                None if let Some(stores) = cx.log.peers.acks.replicas.stores() => {
                    let is_live = |seat: &Seat| cx.log.peers.live().any(|peer| peer.name == seat.name);
                    let is_up = |seat: &Seat| stores.is_own(seat) || is_live(seat);
                    let (cause, remedy) = match stores.is_created && stores.catalog.has_majority(is_up) {
                        true => ("no store has its lock".into(), "check that a majority of the voters answers"),
                        false => stores.obstacle(cx.log.peers.acks.replicas.census(), is_up),
                    };
                    format!("{cause}; {remedy}")
                }
                None if has_other => "other members reach one, but this one does not; check the network".into(),
                None if is_fit => "its lock is not granted; check that a majority of the voters answers".into(),
                None if cx.log.peers.catch_up.awaited(&cx.log.peers.acks.replicas).next().is_some() => {
                    "this member waits for events of a replica that is down; start or forget that member".into()
                }
                None => match cx.log.peers.acks.replicas.holders().first() {
                    Some(name) => format!("the log is stored in the data_dir of {name}; start or forget that member"),
                    None => "this member has not caught up; check that it reaches its seeds".into(),
                },
            };
            cx.warning = Some(format!("it has no coordinator, so consumers get no jobs: {cause}"));
        }
    }

    fn follow_lock(&mut self, cx: &mut Cx<'_>, is_fit: bool) {
        if !is_fit || cx.lock.is_none() {
            cx.request = self.claim.take().map(|_| Request::Resign);
        } else if cx.lock == Some(Lock::None) && self.claim.is_none_or(|at| at <= cx.now.mono) {
            (self.claim, cx.request) = (Some(cx.now.mono + HEARTBEAT), Some(Request::Claim));
        }
    }

    /// Whether the survey is complete. The replies reveal consumers that the local member table does not list yet.
    fn is_surveyed(&self, links: &Links) -> bool {
        let is_known =
            |opening: &Writer| links.contains_key(opening) || self.term.is_some_and(|(_, me)| me == *opening);
        let has_answered = |link: &Link| link.theirs.term == self.term && link.theirs.consumers.iter().all(is_known);
        links.values().filter(|link| link.is_live()).all(has_answered)
    }
}
