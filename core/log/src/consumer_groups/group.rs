//! One group at one replica: connects its progress, its links, its consumers and its coordinator.

use alloc::vec::Vec;

use super::Cx;
use super::confirmation::{self, Confirmation};
use super::consumers::Consumers;
use super::coordinator::Coordinator;
use super::dead_letters::DeadLetters;
use super::election::{Election, REPEAT, Role, SILENCE};
use super::lag::Oldest;
use super::link::{Contributed, HEARTBEAT, Link, Links, Standing};
use super::messages::{Sequence, Stance, Subject, Supplement};
use super::progress::{Ledger, Life, Progress};
use super::redrive::Redrive;
use super::scan::{Scanned, Use};
use crate::dot_set::DotSet;
use crate::messages::records;
use crate::mutants::{Mutant, Rules};
use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant, Now, Wall, earliest};
use bruit_data::replication::version_vector::{Dot, Writer};

/// Progress goes to one other replica immediately, and to the rest after this delay, or sooner if there are few. Not
/// derived.
const SPREAD: Duration = Duration::from_millis(100);

/// Limit on links to openings that the member table does not list. Messages from further ones are ignored.
const UNLISTED_MAX: usize = 256;

/// A client begins to forget its progress at this many entries. Not derived.
const REMEMBERED_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Group {
    pub ledger: Ledger,
    pub consumers: Consumers,
    pub election: Election,
    pub coordinator: Option<Coordinator>,
    pub redrive: Option<Redrive>,
    pub oldest: Oldest,
    links: Links,
    dead_letters: DeadLetters,
    /// A client forgets this progress once the stores have a status after that serial.
    aging: Option<(u64, Progress)>,
    /// As of the last step.
    stance: Stance,
    life: Life,
    seal: u64,
    /// In a joint epoch: the round in which the other stores must save this one's progress.
    transfer: Option<u64>,
    /// The group has seen a non-empty log.
    has_begun: bool,
    pub due: Option<Instant>,
    pub warn_at: Instant,
    /// The number of skipped events not yet reported, and the earliest time of the next warning.
    pub unreported: (u64, Instant),
}

impl Group {
    pub fn is_active(&self) -> bool {
        self.consumers.is_any()
            || self.election.is_called
            || self.election.has_claim()
            || self.dead_letters.is_pending()
    }

    pub fn has_dead_letters(&self) -> bool {
        self.dead_letters.is_pending() || !self.consumers.dead.is_empty()
    }

    /// How many members have consumers.
    pub fn members(&self) -> usize {
        self.stance.consumers.len() + usize::from(self.consumers.is_any())
    }

    /// Whether the group may have jobs that it cannot hand out at present.
    pub fn is_stalled(&self) -> bool {
        let reorder = self.coordinator.as_ref().and_then(|coordinator| coordinator.reorder.as_ref());
        self.election.vacant_since.is_some()
            || self.consumers.awaited_round().is_some()
            || reorder.is_some_and(|reorder| reorder.barrier.is_pending())
    }

    /// Whether a live member has consumers or holds jobs.
    pub fn is_in_use(&self) -> bool {
        self.consumers.demand().is_some() || self.links.values().any(Link::has_demand)
    }

    pub fn has_heard(&self, opening: Writer) -> bool {
        self.links.get(&opening).is_some_and(|link| link.is_synced)
    }

    pub fn has_legacy_peer(&self) -> bool {
        self.links.values().any(|link| link.is_live() && link.is_legacy)
    }

    pub fn merge_life(&mut self, now: Instant, life: Life) {
        if life.generation > self.ledger.life.generation {
            (self.coordinator, self.redrive, self.oldest, self.has_begun, self.aging) = Default::default();
            for link in self.links.values_mut() {
                link.contributed = Contributed::Nothing;
                link.push_all(now);
            }
        }
        self.ledger.merge_life(life);
    }

    /// Returns whether the group needs a step.
    pub fn on_scanned(&mut self, scanned: Scanned) -> bool {
        match (&scanned.purpose, &mut self.coordinator, &mut self.redrive) {
            (Use::Backlog, Some(coordinator), _) => coordinator.backlog.on_scanned(scanned),
            (Use::Redrive, _, Some(redrive)) => redrive.on_scanned(scanned),
            (Use::Oldest(_), ..) => {
                self.oldest = Oldest::found(&scanned);
                return false;
            }
            _ => {}
        }
        true
    }

    /// Whether all live replicas have acknowledged this replica's progress.
    pub fn is_flushed(&self) -> bool {
        !self.dead_letters.is_pending()
            && self.links.values().all(|link| !link.is_live_replica() || link.is_confirmed())
    }

    pub fn is_passed_on(&self, seal: u64) -> bool {
        self.seal == seal && self.transfer.is_none()
    }

    /// Whether another member waits for this replica to store its progress.
    pub fn owes_save(&self) -> bool {
        self.links.values().any(Link::owes_save)
    }

    pub fn begin_save(&mut self) {
        self.links.values_mut().for_each(Link::begin_save);
    }

    /// Returns whether the group needs a step.
    pub fn end_save(&mut self, is_stored: bool) -> bool {
        self.links.values_mut().fold(false, |is_due, link| is_due | link.end_save(is_stored))
    }

    /// Returns false if the status is rejected because of a limit.
    pub fn on_status(
        &mut self,
        now: Now,
        (run, from, origin): (RunId, Writer, Dot),
        (sequence, stance, mut progress): (Sequence, Stance, Progress),
        attached: &[u8],
        rules: Rules,
    ) -> bool {
        let unlisted = || self.links.values().filter(|link| link.standing != Standing::Live).count();
        if !self.links.contains_key(&from) && unlisted() >= UNLISTED_MAX {
            return false;
        }
        let (term, (mut more, grants)) = (stance.term, Supplement::split(attached));
        let life = match &mut more {
            Some(more) => {
                progress.letters = core::mem::take(&mut more.letters);
                more.life
            }
            // Release 0.1.2 knows no deletion. Its deltas are current, but its full progress may predate one.
            None => Life {
                generation: if sequence.previous > 0 { self.ledger.life.generation } else { 0 },
                exists: stance.demand.is_some() || sequence.previous == 0 && !progress.is_empty(),
                since: 0,
            },
        };
        if life.generation <= self.ledger.life.generation || !rules.lack(Mutant::RevivesDeletedGroup) {
            self.merge_life(now.mono, life);
        }
        if life.generation < self.ledger.life.generation {
            progress = Progress::default();
        } else if sequence.previous == 0 {
            progress = progress.without(&self.ledger.all);
        }
        if !self.ledger.merge(&mut progress, Wall(sequence.wall), now.wall) {
            return false;
        }
        let link = self.links.entry(from).or_insert_with(|| Link::new(now.mono, run, Standing::Unlisted));
        if !progress.is_empty() && (sequence.previous > 0 || stance.demand.is_some()) {
            link.note_contribution(&progress);
        }
        if link.receive(now.mono, sequence, stance, more.as_ref()) {
            if !grants.is_empty() || term < self.election.term {
                link.tell_by(now.mono);
            }
            let is_valid = link.is_synced && term >= self.election.term && term.is_some_and(|(_, of)| of == from);
            self.consumers.missing = self.consumers.missing.saturating_add(more.as_ref().map_or(0, |it| it.missing));
            if link.seal != 0 && !rules.lack(Mutant::DeliversRevokedJobs) {
                if term > self.election.term || is_valid && sequence.previous == 0 {
                    self.consumers.drop_unconfirmed(now.mono, Duration::ZERO);
                } else if sequence.previous == 0 {
                    // This store has lost touch. The coordinator may have too, after it confirmed the attempts.
                    self.consumers.drop_unconfirmed(now.mono, HEARTBEAT * 4);
                }
            }
            let digest = more.and_then(|more| more.digest).filter(|_| term > self.election.term);
            let is_informed = digest.is_some_and(|digest| digest == self.ledger.all.digest());
            self.election.on_term(now.mono, term, is_informed, &mut self.links);
            let events =
                records(grants).flatten().filter(|_| is_valid).filter_map(|record| super::event_of(record, origin));
            events.for_each(|event| self.consumers.accept(now.mono, event));
        }
        true
    }

    /// Returns whether the progress must be stored before the staged jobs become visible.
    pub fn step(&mut self, cx: &mut Cx<'_>) -> bool {
        let now = cx.now.mono;
        self.follow_peers(cx);
        self.ledger.merge_life(Life { exists: self.consumers.is_any(), ..self.ledger.life });
        if !cx.log.known().is_empty() && !core::mem::replace(&mut self.has_begun, true) && self.ledger.all.is_empty() {
            self.ledger.unowed = DotSet::up_to(cx.log.floor());
            self.ledger.unowed.join(&DotSet::up_to(cx.purged));
        }
        if cx.log.settings.keep.removes_single() && self.ledger.all.is_empty() && self.consumers.is_any() {
            self.ledger.unowed = DotSet::up_to(cx.log.known());
        }
        let Group { ledger, consumers, election, links, .. } = self;
        cx.out.has_news |= consumers.tick(now, ledger);
        self.dead_letters.step(cx, consumers, ledger);
        self.redrive.iter_mut().for_each(|redrive| redrive.step(cx, ledger));
        let was_called = election.is_called;
        election.step(cx, consumers.is_any(), links);
        if election.role == Role::Leading {
            let of_others = || links.values().filter(|link| link.has_demand());
            let (since, is_ordered) = match consumers.is_any() {
                true => (consumers.options.since, consumers.options.ordered),
                false => (
                    of_others().map(|link| link.since).min().unwrap_or(0),
                    of_others().flat_map(|link| &link.theirs.demand).any(|demand| demand.ordered),
                ),
            };
            // Only after its survey does a coordinator know that the group is new.
            if cx.log.rules.lack(Mutant::ForgetsStart) {
                ledger.life.since = since;
            } else if ledger.all.is_empty() && ledger.life.since == 0 {
                ledger.merge_life(Life { since, ..ledger.life });
            }
            let coordinator = self.coordinator.get_or_insert_with(|| Coordinator::new(cx, is_ordered, ledger));
            coordinator.step(cx, election.term, links, consumers, ledger);
        } else {
            self.coordinator = None;
        }
        let must_store = consumers.stage(ledger, || cx.next_serial()) && consumers.options.max_attempts > 0;
        consumers.confirmed = match consumers.awaited_round() {
            Some(last) if !cx.log.rules.lack(Mutant::DeliversUnstoredAttempts) => {
                confirmation::confirm(now, cx.log, last, election, links)
            }
            _ => u64::MAX,
        };
        self.follow_epoch(cx);
        self.report(cx);
        if cx.log.is_client() {
            self.step_client(cx);
        }

        let retry = self.coordinator.as_ref().and_then(|coordinator| coordinator.window.next_retry());
        let pause = if self.election.vacant_since.is_some() { REPEAT } else { HEARTBEAT };
        let pause = retry.map_or(pause, |due| Duration::from_millis(due.0.saturating_sub(cx.now.wall.0)).min(pause));
        self.due = earliest([
            self.links.values().filter_map(Link::deadline).min(),
            self.consumers.deadline(),
            self.redrive.as_ref().and_then(|redrive| redrive.deadline(now)),
            self.coordinator.as_ref().is_some_and(|coordinator| coordinator.has_more).then_some(now),
            self.is_active().then_some(now + pause),
            (self.election.is_called && !was_called).then_some(now),
            self.has_dead_letters().then_some(now + Duration::from_millis(1)),
        ]);
        must_store
    }

    /// A client has sent its progress only to the stores that it knew, so the stores exchange theirs in each epoch.
    fn follow_epoch(&mut self, cx: &mut Cx<'_>) {
        let (now, Some(stores)) = (cx.now.mono, cx.log.peers.acks.replicas.stores()) else { return };
        let is_changing = stores.is_seated() && stores.catalog.is_joint();
        if core::mem::replace(&mut self.seal, stores.seal()) != stores.seal() {
            let synced = self.links.values_mut().filter(|link| link.is_live_replica() && link.is_synced);
            synced.for_each(|link| link.push_all(now));
            self.transfer = (is_changing && !cx.log.rules.lack(Mutant::LeavesProgressBehind)).then(|| cx.next_serial());
        }
        self.transfer.take_if(|&mut round| confirmation::transfer(now, cx.log, round, &mut self.links));
    }

    fn step_client(&mut self, cx: &mut Cx<'_>) {
        self.consumers.held.runs().for_each(|(first, seq)| cx.log.follow(Dot { seq, ..first }));
        let is_passed_on = |(serial, _): &mut (u64, Progress)| {
            confirmation::has_store_majority(cx.log, &self.links, |_, link| link.echoed > *serial) == Some(true)
        };
        if let Some((_, aged)) = self.aging.take_if(is_passed_on) {
            self.ledger.all.forget(aged, &self.consumers.held);
        }
        if self.aging.is_none() && self.ledger.all.entries() > REMEMBERED_MAX {
            self.aging = Some((cx.next_serial(), self.ledger.all.clone()));
        }
    }

    fn follow_peers(&mut self, cx: &Cx<'_>) {
        let (now, replicas) = (cx.now.mono, &cx.log.peers.acks.replicas);
        let mut live: Vec<Writer> = Vec::new();
        for peer in replicas.live().filter(|peer| replicas.is_upgraded(peer)) {
            self.links.entry(peer.writer).or_insert_with(|| Link::new(now, peer.run, Standing::Live)).standing =
                Standing::Live;
            live.push(peer.writer);
        }
        if live.len() == self.links.len() {
            return;
        }
        let mut orphans = Vec::new();
        self.links.retain(|opening, link| {
            let is_recent = now.since(link.heard_at) < SILENCE;
            // A client's metadata does not list its logs.
            if link.is_client && cx.log.serving.live.contains(&link.run) {
                let is_held = link.theirs.demand.as_ref().is_some_and(|it| !it.held.is_empty());
                if is_recent || is_held && link.demand(now).is_some() {
                    link.standing = Standing::Live;
                    return true;
                }
            }
            let is_early = link.standing == Standing::Unlisted && now.since(link.heard_at) < HEARTBEAT * 4;
            if !live.contains(opening) && !is_early {
                link.standing = Standing::Gone;
                link.push_all(now);
                orphans.push(core::mem::take(&mut link.contributed));
            }
            link.is_live() || is_recent && !link.is_client || cx.log.rules.lack(Mutant::KeepsLeasesOfDead)
        });
        for orphan in orphans {
            let replicas = self.links.values_mut().filter(|link| !link.is_client);
            match orphan {
                Contributed::Nothing => {}
                Contributed::Delta(mut delta) => {
                    delta.join_attempts(&self.ledger.all);
                    replicas.for_each(|link| link.push(&delta, now + SPREAD));
                }
                Contributed::Much => replicas.for_each(|link| link.push_all(now + SPREAD)),
            }
        }
    }

    fn report(&mut self, cx: &mut Cx<'_>) {
        let (now, delta) = (cx.now.mono, core::mem::take(&mut self.ledger.unsent));
        let is_following =
            self.election.coordinator(&mut self.links).is_some_and(|link| now.since(link.heard_at) < SILENCE);
        let others = self.links.iter().filter(|(_, link)| link.has_demand());
        let stance = Stance {
            term: self.election.term,
            is_coordinator: self.election.role != Role::Following,
            is_following,
            // A client learns the access rules from the catalog.
            demand: self.consumers.demand().filter(|_| !cx.log.is_client() || cx.log.is_created()),
            consumers: others.map(|(&opening, _)| opening).collect(),
        };
        let role = |stance: &Stance| (stance.term.filter(|_| stance.is_coordinator), stance.demand.is_some());
        let spread = SPREAD.min(Duration::from_millis(2 * self.links.len() as u64));
        let life = self.ledger.life;
        let has_new_role = (role(&stance), life) != (role(&self.stance), core::mem::replace(&mut self.life, life));
        if let Some(link) = self.election.coordinator(&mut self.links) {
            if stance != self.stance || !delta.is_empty() {
                link.tell_by(now);
            }
            stance.demand.iter().for_each(|_| link.poll(HEARTBEAT));
        } else if !delta.is_empty() {
            let count = if stance.is_coordinator { 1 } else { usize::MAX };
            let replicas = self.links.values_mut().filter(|link| link.is_live_replica());
            replicas.take(count).for_each(|link| link.tell_by(now));
        }
        let digest = (self.election.role == Role::Surveying).then(|| self.ledger.all.digest());
        let (seal, is_client, since) = (self.seal, cx.log.is_client(), self.consumers.options.since);
        for (&opening, link) in self.links.iter_mut().filter(|(_, link)| link.is_live()) {
            if !delta.is_empty() && !link.is_client {
                link.push(&delta, now + spread);
            }
            if is_client && stance.demand.is_some() {
                link.poll(SILENCE / 3);
            }
            if has_new_role {
                link.tell_by(now);
            }
            if cx.is_leaving && !link.is_confirmed() {
                link.poll(if has_new_role { Duration::ZERO } else { REPEAT / 5 });
            }
            if link.deadline().is_some_and(|at| at <= now) {
                let (sequence, mut progress, grants) = link.send(cx.now, cx.next_serial(), &self.ledger.all);
                let Confirmation { awaited, stored, .. } = link.confirmation;
                let (letters, missing) = (core::mem::take(&mut progress.letters), core::mem::take(&mut link.missing));
                let more = Supplement { awaited, stored, digest, life, letters, seal, is_client, since, missing };
                let consumers = if link.is_client { Vec::new() } else { stance.consumers.clone() };
                let stance = Stance { consumers, demand: stance.demand.clone(), ..stance };
                let records = if link.is_legacy { grants } else { more.before(&grants) };
                cx.send((opening, link.run), Subject::Status(sequence, stance, progress), &records);
            }
        }
        self.stance = stance;
    }
}
