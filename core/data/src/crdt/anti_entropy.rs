//! Anti-entropy for collections: replicas compare fingerprints, and one that lacks writes pulls the entries that differ.
//!
//! Broadcasts bring nearly everything. What they do not bring is found here: soon after a change, and every `compare_every`, a
//! replica sends fingerprints to another one (COMPARE). If they are equal, nothing follows. Otherwise both learn the other's
//! version vector, and whoever lacks writes waits a moment for broadcasts that are still on their way. Then it asks for the
//! entries in the order of their keys (PULL), with fingerprints of ranges that it has, and gets those that differ (PAGE).
//! It asks for the next page when it has applied one, so a slow replica sets the pace.
//!
//! ```text
//! idle ──lacks writes──▶ behind ──after `patience`──▶ pulling ──last page──▶ idle
//!                           └──broadcasts brought them──▶ idle
//! ```
//!
//! A page replaces what its range had: an entry that is missing there and that its sender knows was deleted. The keys up to
//! the end of the page then keep its sender's vector (`knowledge`).

mod fragments;
mod serving;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

pub use self::fragments::Fragment;
use self::fragments::{Assembly, Inbound, Outbound};
use super::entries::{Range, Sibling};
use super::messages::{self, Compare, Message, Outline, Page, Pull, RECENT_MAX, Stored, Wants};
use super::replica::{Kind, Outcome, Outgoing, Replica, Settings, sibling, stored};
use super::tenure::{self, Tenure};
use crate::replication::acks::Heard;
use crate::replication::catch_up;
use crate::replication::newcomers::{Newcomers, Next};
use crate::replication::partners::Choice;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::blob::Blob;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::sort_by_key;
use bruit_base::time::{Duration, Instant, Now};

/// How many ranges a PULL describes at most.
const RANGES_MAX: usize = 256;

/// A collection is described by at most about this many ranges in all: large ones have larger ranges.
const RANGES_IN_ALL: usize = 4096;

/// How often a page is asked for before another replica is.
const TRIES_MAX: u32 = 3;

/// A page is fragmented beyond this many times its usual size. By default that leaves room for one value of the largest size.
const PAGES_PER_FRAGMENT: usize = 8;

/// Pages grow to this many extra ones, which still fit the default `lane_window`, if they take between [`NEAR`] and half their timeout.
const EXTRA_PAGES_MAX: u8 = 4;

/// Below this round trip, larger pages would only hold up the network thread. Chosen.
const NEAR: Duration = Duration::from_millis(2);

/// The size of a fragmented page, unless `collection_bytes` is larger. Chosen.
const ASSEMBLED_MAX: usize = 1 << 30;

#[derive(Debug)]
pub struct Repair {
    compare_at: Option<Instant>,
    stage: Stage,
    /// What another member had when it last had more than this one.
    ahead: VersionVector,
    /// The entries of a complete replica or of all others have come once, or there was no other replica.
    is_complete: bool,
    has_synced: bool,
    /// A pull has made it complete, or would have.
    has_fetched: bool,
    /// The first pull follows the claim of a writer id.
    follows_claim: bool,
    newcomers: Newcomers,
    /// The replicas that did not answer while deletions were waiting for the first sync.
    skipped: Vec<RunId>,
    /// Requests that wait until the own writes have left.
    deferred: Vec<(RunId, Vec<u8>)>,
    outbound: Outbound,
    /// If no other replica is heard of until then, nobody has more than this one.
    alone_until: Option<Instant>,
    /// The writers that wrote last, the newest at the end.
    recent: VecDeque<Writer>,
    /// The number of the last PULL.
    pulls: u64,
}

#[derive(Debug)]
enum Stage {
    Idle,
    /// That replica knows writes which are missing here, or `is_equal`: it knows the same, and has other entries.
    Behind {
        from: RunId,
        theirs: VersionVector,
        is_equal: bool,
        until: Instant,
    },
    Pulling(Pulling),
}

#[derive(Debug)]
struct Pulling {
    from: RunId,
    number: u64,
    /// All up to this key is done.
    after: Option<Blob>,
    /// What the last PULL described.
    ranges: Vec<Range>,
    /// The other replica's vector with its last page.
    theirs: Option<VersionVector>,
    wants_whole: bool,
    /// The other replica was not complete when it sent one of the pages.
    is_from_newcomer: bool,
    until: Instant,
    tries: u32,
    /// When the current page was first requested.
    asked: Instant,
    extra_pages: u8,
    /// Since when, and how many new entries have come.
    began: Instant,
    received: u64,
    inbound: Inbound,
}

impl Repair {
    pub fn new(settings: &Settings) -> Repair {
        Repair {
            compare_at: None,
            stage: Stage::Idle,
            ahead: VersionVector::default(),
            is_complete: false,
            has_synced: false,
            has_fetched: false,
            follows_claim: false,
            newcomers: Newcomers::default(),
            skipped: Vec::new(),
            deferred: Vec::new(),
            outbound: Outbound::new(settings.id, settings.page * PAGES_PER_FRAGMENT),
            alone_until: None,
            recent: VecDeque::new(),
            pulls: settings.writer.request_base(),
        }
    }

    pub fn has_deferred_pulls(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub fn note_recent(&mut self, writer: Writer) {
        if self.recent.back() == Some(&writer) {
            return;
        }
        self.recent.retain(|&other| other != writer);
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(writer);
    }

    /// Something has changed, or is missing: replicas compare at that time, if not before.
    pub fn expect_news(&mut self, at: Instant) {
        self.compare_at = Some(self.compare_at.map_or(at, |planned| planned.min(at)));
    }

    pub fn deadline(&self) -> Option<Instant> {
        let stage = match &self.stage {
            Stage::Idle => None,
            Stage::Behind { until, .. } | Stage::Pulling(Pulling { until, .. }) => Some(*until),
        };
        stage.into_iter().chain(self.compare_at).chain(self.alone_until).chain(self.outbound.deadline()).min()
    }
}

impl Replica {
    /// Whether the collection had what other replicas have once. Before, a key may be missing here that others show.
    pub fn is_complete(&self) -> bool {
        self.repair.is_complete
    }

    /// Whether the application may consider it complete. If it has opened alone, an empty member does not end its wait for news:
    /// that one has just opened the collection too, and may be about to write.
    pub fn is_ready(&self) -> bool {
        self.repair.is_complete && (self.repair.alone_until.is_none() || !self.known.common().is_empty())
    }

    /// Whether it is complete, and not merely because the other replicas were out of reach.
    pub fn has_synced(&self) -> bool {
        self.repair.has_synced
    }

    /// A replica that became complete by being alone still owes its early writes a pull.
    pub(super) fn lacks_first_pull(&self) -> bool {
        !self.repair.is_complete || self.early.is_active() && !self.repair.has_fetched && !self.has_synced()
    }

    pub(super) fn pull_after_claim(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.follows_claim {
            self.meet_others(now, out);
        }
    }

    /// Nobody else was known to have the collection open until now, or nobody has it open any more.
    pub(super) fn meet_others(&mut self, now: Now, out: &mut Outcome) {
        // A text that is complete must be ready for its first edit.
        self.repair.follows_claim = self.settings.kind == Kind::Text && self.claim_id(now, out);
        if self.repair.follows_claim {
            return;
        }
        match self.draw() {
            None if self.repair.is_complete => {}
            // News of another one may be on its way.
            None => _ = self.repair.alone_until.get_or_insert(now.mono + self.settings.patience * 2),
            Some(from) if self.lacks_first_pull() && matches!(self.repair.stage, Stage::Idle) => {
                self.start_pull(now, from, None, out);
            }
            Some(_) => self.repair.expect_news(now.mono),
        }
    }

    /// A replica that can be asked.
    fn draw(&mut self) -> Option<RunId> {
        self.peers.draw(&mut self.rng, &[])
    }

    pub(super) fn repair_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.alone_until.is_some_and(|at| at <= now.mono) {
            let is_due = !self.repair.is_complete && self.peers.is_surely_alone();
            self.repair.is_complete |= is_due && self.peers.may_complete(self.known.common());
            self.repair.alone_until = (is_due && !self.repair.is_complete).then_some(now.mono + self.settings.patience);
            self.repair.has_synced |=
                self.repair.is_complete && self.peers.is_surely_alone() && self.peers.acks.replicas.is_all_in_reach();
        }
        self.repair.outbound.tick(now.mono);
        if !self.has_unsent() {
            self.serve_deferred_pulls(now, out);
        }
        self.skip_silent_source(now, out);
        match &mut self.repair.stage {
            Stage::Behind { until, .. } if *until <= now.mono => {
                let stage = core::mem::replace(&mut self.repair.stage, Stage::Idle);
                if let Stage::Behind { from, theirs, is_equal, .. } = stage
                    && (is_equal || !self.known.common().covers_all(&theirs))
                {
                    self.start_pull(now, from, Some(theirs), out);
                }
            }
            Stage::Pulling(pulling) if pulling.until <= now.mono => {
                (pulling.tries, pulling.extra_pages) = (pulling.tries + 1, 0);
                if pulling.tries < TRIES_MAX && self.peers.is_live(pulling.from) {
                    self.pull(now, out);
                } else {
                    let &mut Pulling { from, began, received, .. } = pulling;
                    self.peers.is_silent(now, from, (began, received), &mut out.exchanged);
                    self.repair.stage = Stage::Idle;
                    self.repair.expect_news(now.mono);
                }
            }
            _ => {}
        }
        if self.repair.compare_at.is_none_or(|at| at > now.mono) {
            return;
        }
        self.known.settle();
        self.tidy_orphans();
        self.repair.compare_at = None;
        let (every, is_blocked) = (self.settings.compare_every, !self.waiting.is_empty());
        let Some((to, pause)) = self.peers.plan_comparison(&mut self.rng, every, is_blocked) else { return };
        self.repair.expect_news(now.mono + pause);
        if self.lacks_first_pull() && matches!(self.repair.stage, Stage::Idle) {
            let from = self.repair.newcomers.after_pause(&self.peers, &mut self.rng).unwrap_or(to);
            return self.start_pull(now, from, None, out);
        }
        if let (Stage::Idle, Some(from)) = (&self.repair.stage, self.peers.unasked_source()) {
            self.start_pull(now, from, None, out);
        }
        if self.has_unsent() {
            return;
        }
        let known = Outline::short(self.known.common());
        self.send_compare(to, known, Wants::Recent, out);
    }

    /// Acknowledgements wait for the first sync, so it tries each replica once before it insists on any.
    fn skip_silent_source(&mut self, now: Now, out: &mut Outcome) {
        if let Stage::Pulling(Pulling { from, after: None, until, .. }) = self.repair.stage
            && until <= now.mono
            && self.peers.acks.is_suspended()
            && !self.repair.skipped.contains(&from)
        {
            self.repair.skipped.push(from);
            if let Some(next) = self.peers.draw(&mut self.rng, &self.repair.skipped) {
                self.start_pull(now, next, None, out);
            }
        }
    }

    /// Acts on what the acknowledgements have concluded. `from`: the replica whose message they took, if any.
    pub(super) fn follow_acks(&mut self, now: Now, from: Option<RunId>, heard: Heard, out: &mut Outcome) {
        out.confirmed.extend(heard.confirmed);
        let current = match &self.repair.stage {
            Stage::Pulling(pulling) => Some((pulling.from, pulling.tries > 0)),
            _ => None,
        };
        if let Some(from) = from.filter(|&from| heard.should_fetch && self.peers.accept_urgent(from, current)) {
            self.start_pull(now, from, None, out);
        }
        if !self.has_unsent() {
            for to in heard.to_compare {
                self.send_compare(to, Outline::whole(self.known.common()), Wants::Nothing, out);
            }
        }
    }

    fn send_compare(&mut self, to: RunId, known: Outline, wants: Wants, out: &mut Outcome) {
        self.counts.compared += 1;
        let may_be_lost = known.dots.is_empty();
        let bytes = messages::compare(self.settings.id, &Compare { known, entries: self.entries.fingerprint(), wants });
        out.outgoing.push(Outgoing { to, bytes, may_be_lost });
    }

    pub(super) fn on_compare(&mut self, now: Now, from: RunId, compare: &Compare, out: &mut Outcome) {
        if self.has_unsent() {
            return;
        }
        let theirs = compare.known.restore(self.known.common());
        let is_same = compare.entries == self.entries.fingerprint();
        if let Some(theirs) = &theirs {
            let is_behind = !self.known.common().covers_all(theirs);
            if !is_behind && is_same && theirs == self.known.common() {
                self.repair.ahead = VersionVector::default();
                self.repair.has_synced |= self.repair.is_complete && self.peers.acks.replicas.is_all_in_reach();
                return;
            }
            if is_behind && is_same {
                // The writes that are missing left nothing, or their entries have come already.
                self.know_as_much(now, theirs, out);
            } else if (is_behind || theirs == self.known.common()) && matches!(self.repair.stage, Stage::Idle) {
                // The same writes leave the same entries. But one of the two may know more about some of the keys, because a
                // replica has ended in the middle of its pages, and with it the only other copy of its last writes.
                let (theirs, until) = (theirs.clone(), now.mono + self.settings.patience);
                self.repair.ahead = theirs.clone();
                self.repair.stage = Stage::Behind { from, theirs, is_equal: !is_behind, until };
                self.counts.diverged += u64::from(!is_behind);
            }
        }
        let known = match compare.wants {
            Wants::Nothing => return,
            Wants::Recent => Outline::recent(self.known.common(), self.repair.recent.iter().rev().copied()),
            Wants::Whole => Outline::whole(self.known.common()),
        };
        let wants = match theirs {
            Some(_) => Wants::Nothing,
            None if compare.known.dots.is_empty() => Wants::Recent,
            None => Wants::Whole,
        };
        self.send_compare(from, known, wants, out);
    }

    /// All entries are as at a replica that knows this.
    fn know_as_much(&mut self, now: Now, theirs: &VersionVector, out: &mut Outcome) {
        self.learn_range(None, None, theirs);
        self.known.settle();
        self.after_repair(now, out);
    }

    fn learn_range(&mut self, after: Option<&[u8]>, upto: Option<&[u8]>, theirs: &VersionVector) {
        if self.known.limit_parts() {
            self.orphans.expect();
        }
        self.known.learn(after, upto, theirs);
    }

    fn after_repair(&mut self, now: Now, out: &mut Outcome) {
        self.tidy_orphans();
        self.apply_all_waiting(now, out);
        let known = &self.known;
        self.peers.acks.answer_all(|writer| known.get(writer), &mut out.outgoing);
    }

    /// How many writes other replicas are known to have, and this one does not have yet.
    pub fn behind(&self) -> u64 {
        if self.peers.are_all(&[]) { 0 } else { tenure::lag(self.known.common(), &self.repair.ahead) }
    }

    // --- pulling ---

    fn start_pull(&mut self, now: Now, from: RunId, theirs: Option<VersionVector>, out: &mut Outcome) {
        self.repair.pulls += 1;
        let (number, wants_whole) = (self.repair.pulls, theirs.is_none());
        let (after, ranges, until) = (None, Vec::new(), now.mono);
        let (began, received) = (now.mono, 0);
        let pulling = Pulling {
            from,
            number,
            after,
            ranges,
            theirs,
            wants_whole,
            is_from_newcomer: false,
            until,
            tries: 0,
            asked: now.mono,
            extra_pages: 0,
            began,
            received,
            inbound: Inbound::default(),
        };
        self.repair.stage = Stage::Pulling(pulling);
        self.describe(true);
        self.pull(now, out);
    }

    /// Prepares the next PULL: what is here after the last key that is done.
    fn describe(&mut self, with_ranges: bool) {
        let Stage::Pulling(pulling) = &mut self.repair.stage else { return };
        let least = self.settings.range.max(self.entries.len() / RANGES_IN_ALL);
        pulling.ranges = match with_ranges && !self.entries.is_empty() {
            true => self.entries.ranges(pulling.after.as_deref(), least, RANGES_MAX),
            false => Vec::new(),
        };
        pulling.tries = 0;
    }

    fn pull(&mut self, now: Now, out: &mut Outcome) {
        let Stage::Pulling(pulling) = &mut self.repair.stage else { return };
        pulling.until = now.mono + self.settings.patience * 4 * (1 << pulling.tries);
        let ranges = pulling.ranges.iter().map(|range| (range.upto.as_deref(), range.fingerprint)).collect();
        let Pulling { number, wants_whole, extra_pages, .. } = *pulling;
        let is_awaited = self.peers.is_exchanging_with(pulling.from, now.mono);
        let pull = Pull {
            number,
            after: pulling.after.as_deref(),
            wants_whole,
            takes_fragments: true,
            is_awaited,
            extra_pages,
            ranges,
        };
        let bytes = messages::pull(self.settings.id, &pull);
        out.outgoing.push(Outgoing { to: pulling.from, bytes, may_be_lost: false });
    }

    pub(super) fn on_fragment(
        &mut self,
        now: Now,
        (from, name): (RunId, &NodeName),
        fragment: Fragment,
        out: &mut Outcome,
    ) {
        let pulling = match &mut self.repair.stage {
            _ if fragment.is_request() => return self.serve_fragment(now, from, fragment, out),
            Stage::Pulling(pulling) if (pulling.from, pulling.number) == (from, fragment.number) => pulling,
            _ => return self.counts.pages_late += 1,
        };
        match pulling.inbound.add(fragment) {
            Assembly::Ignored => self.counts.pages_late += 1,
            Assembly::Next(_) if pulling.inbound.len() > self.settings.bytes_max.max(ASSEMBLED_MAX) => {
                pulling.inbound = Inbound::default();
                self.counts.malformed += 1;
            }
            Assembly::Next(request) => {
                pulling.until = now.mono + self.settings.patience * 4 * (1 << pulling.tries);
                let bytes = messages::fragment(self.settings.id, &request);
                out.outgoing.push(Outgoing { to: from, bytes, may_be_lost: false });
            }
            Assembly::Whole(bytes) => match Message::read(&bytes) {
                Ok(Some(Message::Page(page))) => self.on_page(now, (from, name), &page, out),
                _ => self.counts.malformed += 1,
            },
        }
    }

    pub(super) fn on_page(&mut self, now: Now, (from, name): (RunId, &NodeName), page: &Page<'_>, out: &mut Outcome) {
        let Stage::Pulling(pulling) = &mut self.repair.stage else {
            self.counts.pages_late += 1;
            return;
        };
        let after = pulling.after.take();
        let is_next = page.upto.is_none_or(|upto| after.as_deref().is_none_or(|after| upto > after));
        if pulling.from != from || pulling.number != page.number || !is_next {
            pulling.after = after;
            self.counts.pages_late += 1;
            return;
        }
        let near = pulling.theirs.as_ref().unwrap_or(self.known.common());
        let theirs = page.known.restore(near);
        let is_fit = page.values.iter().all(|(.., stored)| self.settings.kind.takes(stored));
        let (Some(theirs), true) = (theirs, is_fit) else {
            pulling.after = after;
            if pulling.wants_whole || !is_fit {
                self.counts.malformed += 1;
                return;
            }
            // Too many members write at the same time to name only those that wrote last.
            pulling.wants_whole = true;
            return self.pull(now, out);
        };
        let (ranges, pulled) = (core::mem::take(&mut pulling.ranges), (pulling.began, pulling.received));
        if !self.accepts_page(from, page) {
            self.peers.is_silent(now, from, pulled, &mut out.exchanged);
            self.repair.stage = Stage::Idle;
            return self.repair.expect_news(now.mono + self.settings.patience);
        }
        self.counts.pages += 1;
        if !self.repair.is_complete {
            // A collection's pages always have its vector, so an empty one offers nothing.
            let offered = Some(&theirs).filter(|theirs| after.is_none() && !theirs.is_empty());
            let page = catch_up::Page { from: name, offered, has_more: page.upto.is_some(), backlog: page.backlog };
            self.peers.catch_up.on_page(page, self.known.common());
        }
        let before = self.counts.taken_over;
        let (after, end) = self.take_page(now, after, &ranges, page, &theirs, out);
        self.keep_proofs(page);
        let count = self.counts.taken_over - before;
        self.peers.has_received(now, from, count);
        let Stage::Pulling(pulling) = &mut self.repair.stage else { return };
        pulling.received += count;
        pulling.is_from_newcomer |= page.is_of_newcomer;
        let (pulled, is_from_newcomer) = ((pulling.began, pulling.received), pulling.is_from_newcomer);
        if end == End::Reached {
            self.repair.stage = Stage::Idle;
            self.known.settle();
            if !self.repair.is_complete {
                self.peers.catch_up.on_last_page(name, !is_from_newcomer, page.backlog, self.known.common());
            } else {
                if !is_from_newcomer {
                    self.peers.catch_up.on_later_fetch(name, page.backlog);
                }
                if pulled.1 > 0 {
                    self.peers.follow_ups.on_repaired(from);
                }
            }
            self.after_repair(now, out);
            self.repair.expect_news(now.mono + self.settings.compare_soon);
            if self.peers.has_fetched(now, from, pulled, &theirs, &mut out.exchanged) {
                self.send_compare(from, Outline::whole(self.known.common()), Wants::Nothing, out);
            }
            return self.end_pull(now, from, is_from_newcomer, out);
        }
        self.repair.pulls += 1;
        let Stage::Pulling(pulling) = &mut self.repair.stage else { return };
        (pulling.number, pulling.after, pulling.theirs) = (self.repair.pulls, after, Some(theirs));
        let round_trip = now.mono.since(core::mem::replace(&mut pulling.asked, now.mono));
        pulling.extra_pages = match (NEAR..self.settings.patience * 2).contains(&round_trip) {
            true => EXTRA_PAGES_MAX.min(pulling.extra_pages + 1),
            false => pulling.extra_pages / 2,
        };
        // A range that has changed here is asked for whole, or it might change each time.
        self.describe(end != End::Changed);
        self.pull(now, out);
    }

    /// All entries of that replica have come.
    fn end_pull(&mut self, now: Now, from: RunId, is_newcomer: bool, out: &mut Outcome) {
        let next = match is_newcomer && self.lacks_first_pull() {
            true => self.repair.newcomers.after(from, &self.peers, &self.settings.name, &mut self.rng),
            false => Next::Complete,
        };
        let next = if self.repair.is_complete { next } else { next.or_ask(self.peers.unasked_source()) };
        match next {
            Next::Complete if self.repair.is_complete || self.peers.may_complete(self.known.common()) => {
                (self.repair.is_complete, self.repair.newcomers) = (true, Newcomers::default());
                self.repair.has_fetched = true;
                self.repair.has_synced |= !is_newcomer || self.peers.acks.replicas.is_all_in_reach();
            }
            Next::Ask(next) => self.start_pull(now, next, None, out),
            Next::Complete | Next::Pause => self.repair.expect_news(now.mono + self.settings.patience),
        }
    }

    pub(super) fn learn_names(&mut self, names: &[(Tenure, &str)]) {
        names.iter().for_each(|&(tenure, name)| self.names.learn(tenure, name));
    }

    /// Returns up to which key everything is done, and why the page ended there.
    fn take_page(
        &mut self,
        now: Now,
        after: Option<Blob>,
        ranges: &[Range],
        page: &Page<'_>,
        theirs: &VersionVector,
        out: &mut Outcome,
    ) -> (Option<Blob>, End) {
        let (mut after, mut values, mut same) = (after, &page.values[..], page.same.iter().peekable());
        let all = [Range { upto: None, fingerprint: 0 }];
        for (number, range) in (if ranges.is_empty() { &all } else { ranges }).iter().enumerate() {
            let upto = range.upto.as_deref();
            let is_whole = page.upto.is_none_or(|end| upto.is_some_and(|upto| upto <= end));
            let upto = if is_whole { upto } else { page.upto };
            if is_whole && same.next_if(|&&same| same == number as u64).is_some() {
                if self.entries.fingerprint_of(after.as_deref(), upto) != range.fingerprint {
                    return (after, End::Changed);
                }
            } else {
                let end = values.partition_point(|(key, ..)| upto.is_none_or(|upto| *key <= upto));
                let (of_range, rest) = values.split_at(end);
                values = rest;
                self.take_range(now, (after.as_deref(), upto), of_range, theirs, out);
            }
            self.learn_range(after.as_deref(), upto, theirs);
            after = upto.map(Blob::new);
            if after.is_none() {
                return (None, End::Reached);
            }
            if !is_whole {
                break;
            }
        }
        (after, End::OfPage)
    }

    /// Makes the entries between two keys what they are when both replicas' writes are known.
    pub(super) fn take_range(
        &mut self,
        now: Now,
        (after, upto): (Option<&[u8]>, Option<&[u8]>),
        theirs: &[(&[u8], Dot, Stored<'_>)],
        they_know: &VersionVector,
        out: &mut Outcome,
    ) {
        let mut groups = theirs.chunk_by(|(key, ..), (next, ..)| key == next).peekable();
        let mut changes: Vec<(Blob, Vec<Dot>, Vec<Sibling>)> = Vec::new();
        let (known, window) = (&self.known, self.settings.window);
        // A write that this replica knows and no longer has was deleted.
        let news = |key: &[u8], group: &[(&[u8], Dot, Stored<'_>)], is_here: &dyn Fn(Dot) -> bool| {
            let known = known.of(key);
            let new = group.iter().filter(|(_, dot, _)| !known.covers(*dot) && !is_here(*dot));
            new.map(|(_, dot, stored)| sibling(*dot, stored, window, now.mono)).collect::<Vec<_>>()
        };
        for entry in self.entries.after(after).take_while(|entry| upto.is_none_or(|upto| *entry.key <= *upto)) {
            while let Some(group) = groups.next_if(|group| group[0].0 < &*entry.key) {
                let key = group[0].0;
                changes.push((Blob::new(key), Vec::new(), news(key, group, &|_| false)));
            }
            let group = groups.next_if(|group| group[0].0 == &*entry.key).unwrap_or_default();
            let is_there = |dot: Dot| group.binary_search_by_key(&dot, |(_, dot, _)| *dot).is_ok();
            // A write that the other replica knows and no longer has was deleted there.
            let gone = entry.siblings().map(|sibling| sibling.dot);
            let gone = gone.filter(|&dot| they_know.covers(dot) && !is_there(dot)).collect();
            let is_here = |dot: Dot| entry.siblings().any(|sibling| sibling.dot == dot);
            changes.push((entry.key.clone(), gone, news(&entry.key, group, &is_here)));
        }
        for group in groups {
            let key = group[0].0;
            changes.push((Blob::new(key), Vec::new(), news(key, group, &|_| false)));
        }
        for (key, gone, new) in changes.into_iter().filter(|(_, gone, new)| !gone.is_empty() || !new.is_empty()) {
            self.counts.taken_over += (gone.len() + new.len()) as u64;
            new.iter().filter(|new| !they_know.covers(new.dot)).for_each(|new| self.on_orphan(&key, new.dot));
            self.take_over(now, &key, &gone, new, out);
        }
    }

    /// Takes everything from another opening on this node, which ends.
    pub fn absorb(&mut self, now: Now, other: &mut Replica) {
        self.succeed(other);
        self.peers.catch_up.inherit(&other.peers.backlog(other.known.common()));
        other.names.iter().for_each(|(tenure, name)| self.names.learn(tenure, name));
        let (mut after, mut out) = (None, Outcome::default());
        loop {
            let (known, upto) = other.known.after(after);
            let entries = other.entries.after(after).take_while(|entry| upto.is_none_or(|upto| entry.key <= *upto));
            let mut values = Vec::new();
            for entry in entries {
                let first = values.len();
                values.extend(entry.siblings().map(|value| (&*entry.key, value.dot, stored(value, now.mono))));
                sort_by_key(&mut values[first..], |&(_, dot, _)| dot);
            }
            let upto = upto.map(|upto| &**upto);
            self.take_range(now, (after, upto), &values, known, &mut out);
            for &(key, dot, _) in &values {
                other.entries.proofs.get(dot).into_iter().for_each(|proof| self.entries.add_proof(key, dot, proof));
            }
            self.learn_range(after, upto, known);
            after = upto;
            if after.is_none() {
                break;
            }
        }
        self.known.settle();
        self.end_step(now, None, &mut out);
    }

    // --- exchanges with a result ---

    /// Compares with one replica now; `None`: with one that is chosen. Returns the number of the exchange, which is in
    /// [`Outcome::exchanged`] when it is over; `None`: there are too many already. Send what is unsent before.
    pub fn exchange(&mut self, now: Now, with: Option<NodeName>, out: &mut Outcome) -> Option<u64> {
        // The exchange covers writes that are held back, or that another thread is sending.
        self.seal(Some(now.mono));
        let id = self.peers.begin_exchange(now, with, self.known.common())?;
        self.exchange_tick(now, out);
        Some(id)
    }

    /// How this replica chooses the ones that it compares with. `me`: this member's name.
    pub fn choose_by(&mut self, choice: Choice, me: NodeName) {
        self.peers.choose_by(choice, me);
    }

    pub fn stop_exchange(&mut self, id: u64) {
        self.peers.stop_exchange(id);
    }

    pub(super) fn exchange_tick(&mut self, now: Now, out: &mut Outcome) {
        while let Some(with) = self.peers.next_exchange(now, &mut self.rng, &mut out.exchanged) {
            // One pull at a time. Repair that nobody waits for begins anew afterwards. So does a pull that is older than its exchange.
            let peers = &self.peers;
            let is_busy = matches!(&self.repair.stage, Stage::Pulling(p) if peers.is_exchanging_with(p.from, p.began));
            if !is_busy {
                self.start_pull(now, with, None, out);
            }
        }
    }
}

/// Why a page was not followed further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    OfPage,
    /// All keys are done.
    Reached,
    /// A range that was the same has changed here since.
    Changed,
}
