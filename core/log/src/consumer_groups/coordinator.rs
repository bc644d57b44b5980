//! Leases a group's events to the members that have consumers. A successor can rebuild all of the coordinator's state
//! from those members.

use alloc::format;
use alloc::vec::Vec;

use super::Cx;
use super::backlog::Backlog;
use super::consumers::Consumers;
use super::link::Links;
use super::messages::Term;
use super::progress::Ledger;
use super::reorder::Reorder;
use super::window::{WAITING_MAX, Window};
use crate::dot_set::DotSet;
use crate::mutants::Mutant;
use crate::record::Record;
use bruit_base::blob::Blob;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::version_vector::Writer;

/// Target size of the grants in one status message, in bytes.
const GRANT_BYTES: usize = 128 << 10;

/// Full status messages are sent back to back until this many are unacknowledged. They fit in the default `send_queue`.
const GRANTS_IN_FLIGHT: usize = 8;

/// The shortest pause between two scans for parked events. Not derived.
const RESCAN_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Coordinator {
    pub backlog: Backlog,
    /// Present only in an ordered group.
    pub reorder: Option<Reorder>,
    pub window: Window,
    rescan: Rescan,
    /// The fingerprint of the purged events when the coordinator started.
    purged: u64,
    /// The member that got the last grant, or `None` for the local member.
    last: Option<Writer>,
    /// A member has credit left over from a full status, so the next step is due now.
    pub has_more: bool,
}

/// Parked events are read again by starting over. At least half of the time is left for later events.
#[derive(Clone, Copy, Debug)]
enum Rescan {
    Running { since: Instant, until: u64 },
    AllowedAt(Instant),
}

impl Coordinator {
    pub fn new(cx: &Cx<'_>, is_ordered: bool, ledger: &mut Ledger) -> Coordinator {
        let (backlog, window) = (Backlog::new(cx.log, cx.purged, is_ordered, ledger), Window::new(is_ordered));
        let (reorder, rescan) = (is_ordered.then(Reorder::default), Rescan::AllowedAt(cx.now.mono));
        Coordinator { backlog, reorder, window, rescan, purged: cx.purged.fingerprint(), last: None, has_more: false }
    }

    pub fn step(&mut self, cx: &mut Cx<'_>, term: Term, links: &mut Links, own: &mut Consumers, ledger: &mut Ledger) {
        self.has_more = false;
        let (mut held, mut credits) = (own.held.clone(), Vec::from([(None, own.credit())]));
        let (mut limit, mut is_ordered) = match own.is_any() {
            true => (own.options.max_unacked, own.options.ordered),
            false => {
                (u32::MAX, self.window.is_ordered && links.values().all(|link| link.demand(cx.now.mono).is_none()))
            }
        };
        for (&opening, link) in &*links {
            if link.is_live() && link.theirs.demand.is_none() {
                // The member may have a new consumer by the time these grants arrive.
                link.in_transit().for_each(|dots| held.join(dots));
            }
            let kept = link.theirs.demand.as_ref().filter(|_| cx.log.rules.lack(Mutant::KeepsLeasesOfDead));
            let Some(demand) = link.demand(cx.now.mono).or(kept) else { continue };
            (limit, is_ordered) = (limit.min(demand.max_unacked), is_ordered | demand.ordered);
            link.in_transit().chain([&demand.held]).for_each(|dots| held.join(dots));
            if link.theirs.term == term && link.is_synced {
                let credit = link.in_transit().map(DotSet::count).fold(demand.credit.into(), u64::saturating_sub);
                credits.push((Some(opening), credit as usize));
            }
        }
        is_ordered &= !cx.log.rules.lack(Mutant::IgnoresTopicOrder);
        if self.is_rescan_due(cx) || (is_ordered, cx.purged.fingerprint()) != (self.window.is_ordered, self.purged) {
            own.missing += self.backlog.missing;
            let rescan = Rescan::Running { since: cx.now.mono, until: self.backlog.position };
            *self = Coordinator { rescan, ..Coordinator::new(cx, is_ordered, ledger) };
        }
        self.reorder.iter_mut().for_each(|reorder| reorder.step(cx, links));
        self.window.reclaim(cx.now.wall, &held, &ledger.all);
        // Jobs of an earlier term, whose topics are unknown until they are read.
        let unread = |window: &Window, ledger: &Ledger| held.without(window.leased()).without(&ledger.all.done).count();
        let is_eager = is_ordered && unread(&self.window, ledger) > 0;
        self.read(cx, links, &held, is_eager, ledger);
        let unread = unread(&self.window, ledger);
        if !is_ordered || unread == 0 {
            let delayed = if cx.log.rules.lack(Mutant::HaltsForRetries) { self.window.waiting() } else { 0 };
            let limit = u64::from(limit).saturating_sub(unread + delayed as u64) as usize;
            credits.retain(|&(_, credit)| credit > 0);
            let next = credits.partition_point(|&(member, _)| member <= self.last);
            credits.rotate_left(next);
            self.grant(cx, &credits, (limit, &held), (links, own), ledger);
            self.read(cx, links, &held, false, ledger);
        }
        if let missing @ 1.. = core::mem::take(&mut self.backlog.missing) {
            own.missing = own.missing.saturating_add(missing);
            cx.missed = missing;
        }
        if self.window.is_clogged() {
            let remedy = "fix what makes them fail, or set max_attempts";
            cx.warning = Some(format!("it pauses while {WAITING_MAX} jobs run or wait for a retry; {remedy}"));
        }
        cx.skipped = core::mem::take(&mut self.backlog.skipped);
    }

    fn is_rescan_due(&mut self, cx: &Cx<'_>) -> bool {
        let now = cx.now.mono;
        if let Rescan::Running { since, until } = self.rescan
            && (self.backlog.position >= until || self.window.is_clogged())
        {
            self.rescan = Rescan::AllowedAt(now + now.since(since).max(RESCAN_PAUSE));
        }
        self.window.has_due_parked(cx.now.wall) && matches!(self.rescan, Rescan::AllowedAt(at) if at <= now)
    }

    fn read(&mut self, cx: &mut Cx<'_>, links: &Links, held: &DotSet, is_eager: bool, ledger: &mut Ledger) {
        self.window.make_room();
        while (self.window.wants_more() || is_eager && self.window.has_room())
            && let Some(record) = match &mut self.reorder {
                Some(reorder) => reorder.next(cx, links, &mut self.backlog, ledger),
                None => self.backlog.next(cx, links, ledger),
            }
        {
            match Record::read(&record) {
                Ok(Record::Event(event)) if cx.key.wants(&event) && event.created >= ledger.life.since => {
                    let (dot, topic) = (event.dot, self.window.is_ordered.then(|| Blob::new(event.topic.as_bytes())));
                    self.window.admit(dot, topic, record, held.contains(dot));
                }
                _ => Record::dot(&record).into_iter().for_each(|dot| ledger.finish((dot, dot.seq))),
            }
        }
    }

    /// Gives each member an equal share of the ready events, within its credit.
    fn grant(
        &mut self,
        cx: &Cx<'_>,
        credits: &[(Option<Writer>, usize)],
        (limit, held): (usize, &DotSet),
        (links, own): (&mut Links, &mut Consumers),
        ledger: &Ledger,
    ) {
        for (served, &(member, credit)) in credits.iter().enumerate() {
            let mut link = member.and_then(|opening| links.get_mut(&opening));
            for _ in 0..credit.min(self.window.ready().div_ceil(credits.len() - served)) {
                let Some((dot, record)) = self.window.next(cx.now.wall, limit, held, &ledger.all) else { return };
                self.last = member;
                match &mut link {
                    None => super::event_of(record, cx.log.origin())
                        .into_iter()
                        .for_each(|event| own.accept(cx.now.mono, event)),
                    Some(link) => {
                        if !own.is_any() {
                            link.missing = link.missing.saturating_add(core::mem::take(&mut own.missing));
                        }
                        if link.grant(cx.now.mono, dot, record, &ledger.all) >= GRANT_BYTES {
                            self.has_more |= link.in_transit().count() < GRANTS_IN_FLIGHT;
                            break;
                        }
                    }
                }
            }
        }
    }
}
