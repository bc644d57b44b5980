//! Paging for the [anti-entropy](crate::replication::anti_entropy) of collections.
//!
//! A replica that is behind requests entries in key order (PULL), with fingerprints of the ranges that it has, and
//! receives the ranges that differ (PAGE). Values that its version vector covers are listed by their dots alone. The
//! source sends as many pages as keep the link busy. The next request follows the last of them, so a slow replica sets
//! the pace.
//!
//! A page replaces the contents of its range: an entry that the sender's vector covers and the page omits was deleted.
//! The keys up to the end of the page then adopt the sender's vector (`knowledge`).

mod fragments;
mod serving;

use alloc::vec::Vec;

pub use self::fragments::Fragment;
use self::fragments::{Assembly, Inbound, Outbound};
use super::entries::{Range, Sibling};
use super::messages::{self, Compare, Message, Page, Pull, Stored};
use super::replica::{Kind, Outcome, Outgoing, Replica, Settings, sibling, stored};
use super::tenure::{self, Tenure};
use crate::replication::acks::Heard;
use crate::replication::anti_entropy::{Step, Transfer, cancel};
use crate::replication::catch_up;
use crate::replication::newcomers::Next;
use crate::replication::version_vector::{Dot, VersionVector};
use bruit_base::blob::Blob;
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::sort_by_key;
use bruit_base::time::{Instant, Now};

/// The maximum number of ranges in a PULL.
const RANGES_MAX: usize = 256;

/// The approximate limit on the ranges of a whole collection. Larger collections use larger ranges.
const RANGES_IN_ALL: usize = 4096;

/// A page is fragmented beyond this many times its usual size. By default that fits one value of the maximum size.
const PAGES_PER_FRAGMENT: usize = 8;

/// The maximum number of pages that answer one PULL.
const PAGES_MAX: u64 = 128;

/// An earlier release sends one page per request, which is asked to be larger by this many times the usual size.
const EXTRA_PAGES: u8 = 4;

/// A PULL carries a version vector of more than [`VECTOR_SMALL`] writers only if the replica has this many entries per
/// writer, and at most [`VECTOR_MAX`] writers. Otherwise the vector would cost more than it saves. Not derived.
const ENTRIES_PER_WRITER: usize = 4;
const VECTOR_SMALL: usize = 64;
const VECTOR_MAX: usize = 4096;

/// The maximum size of a reassembled page, unless `collection_bytes` is larger. Not derived.
const ASSEMBLED_MAX: usize = 1 << 30;

type Values<'a> = [(&'a [u8], Dot, Stored<'a>)];

/// The anti-entropy state that only collections have.
#[derive(Debug)]
pub struct Pulls {
    current: Pulling,
    /// The number of the awaited page. A new request skips [`PAGES_MAX`] numbers, which late pages may still have.
    number: u64,
    /// See [`Replica::set_room`].
    room: usize,
    /// See [`Replica::take_unserved`].
    unserved: Option<Vec<u8>>,
    has_synced: bool,
    /// A pull has run to completion, even if the replica was already complete.
    has_fetched: bool,
    /// The first pull waits for the claim of a writer id.
    follows_claim: bool,
    /// The replicas that timed out while deletions were waiting for the first sync.
    skipped: Vec<RunId>,
    /// Requests that wait until the local writes have been sent.
    deferred: Vec<(RunId, Vec<u8>)>,
    outbound: Outbound,
}

/// The paging state of the current [`Transfer`].
#[derive(Debug, Default)]
struct Pulling {
    /// The cursor: all keys up to this one are done.
    after: Option<Blob>,
    /// The ranges that the last PULL described.
    ranges: Vec<Range>,
    /// This replica's vector for those ranges, if it is ahead of the common one.
    lead: Option<VersionVector>,
    /// The source's vector as of its last page.
    theirs: Option<VersionVector>,
    wants_whole: bool,
    /// The source was incomplete when it sent one of the pages.
    is_from_newcomer: bool,
    inbound: Inbound,
}

impl Pulls {
    pub fn new(settings: &Settings) -> Pulls {
        Pulls {
            current: Pulling::default(),
            number: settings.writer.request_base(),
            room: 0,
            unserved: None,
            has_synced: false,
            has_fetched: false,
            follows_claim: false,
            skipped: Vec::new(),
            deferred: Vec::new(),
            outbound: Outbound::new(settings.id, settings.page * PAGES_PER_FRAGMENT),
        }
    }

    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.outbound.deadline()
    }
}

impl Replica {
    /// Whether the first catch-up has ended. Until then, this replica may lack keys that others have.
    pub fn is_complete(&self) -> bool {
        self.repair.is_complete()
    }

    /// Whether the application may consider it complete. An empty peer does not end the grace period of a replica that
    /// opened alone: that peer has just opened the collection too, and may be about to write.
    pub fn is_ready(&self) -> bool {
        self.repair.is_complete() && (!self.repair.is_in_grace_period() || !self.known.common().is_empty())
    }

    /// Whether it is complete, and not merely because the other replicas were out of reach.
    pub fn has_synced(&self) -> bool {
        self.pulls.has_synced
    }

    /// Whether the first pull is outstanding. A replica that became complete while alone still needs one for its early
    /// writes.
    pub(super) fn lacks_first_pull(&self) -> bool {
        !self.repair.is_complete() || self.early.is_active() && !self.pulls.has_fetched && !self.has_synced()
    }

    pub(super) fn pull_after_claim(&mut self, now: Now, out: &mut Outcome) {
        if self.pulls.follows_claim {
            self.meet_others(now, out);
        }
    }

    /// The first peer has appeared, or the last one has disappeared.
    pub(super) fn meet_others(&mut self, now: Now, out: &mut Outcome) {
        // A text that is complete must be ready for its first edit.
        self.pulls.follows_claim = self.settings.kind == Kind::Text && self.claim_id(now, out);
        if self.pulls.follows_claim {
            return;
        }
        let needs_fetch = self.lacks_first_pull();
        if let Some(from) = self.repair.meet_others(now, &mut self.peers, &mut self.rng, needs_fetch) {
            self.start_pull(now, from, None, out);
        }
    }

    pub(super) fn repair_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.tick_grace_period(now, &mut self.peers, self.known.common()) && self.peers.is_surely_alone() {
            self.note_synced();
        }
        self.pulls.outbound.tick(now.mono);
        if !self.has_unsent() {
            self.serve_deferred_pulls(now, out);
        }
        self.skip_silent_source(now, out);
        match self.repair.tick(now, &mut self.peers, self.known.common(), &mut out.exchanged) {
            Some(Step::Start(from, theirs)) => self.start_pull(now, from, Some(theirs), out),
            Some(Step::Retry) => self.pull(now, out),
            Some(Step::Discard) => self.pulls.current = Pulling::default(),
            None => {}
        }
        out.outgoing.extend(self.repair.take_cancel(&self.peers));
        if !self.repair.begin_round(now) {
            return;
        }
        self.known.settle();
        self.tidy_orphans();
        let (needs_fetch, is_blocked) = (self.lacks_first_pull(), !self.waiting.is_empty());
        let round = self.repair.plan_round(now, &mut self.peers, &mut self.rng, needs_fetch, is_blocked);
        if let Some(from) = round.source {
            self.start_pull(now, from, None, out);
        }
        if let Some(to) = round.partner.filter(|_| !self.has_unsent()) {
            out.outgoing.push(self.repair.probe(to, (self.known.common(), self.entries.fingerprint())));
        }
    }

    pub(super) fn follow_survey(&mut self, now: Now, out: &mut Outcome) {
        if let Some(from) = self.repair.follow_survey(now, &mut self.peers, self.known.common(), &mut out.outgoing) {
            self.start_pull(now, from, None, out);
        }
        if self.peers.survey.synced() > 0 {
            (self.pulls.has_fetched, self.pulls.has_synced) = (true, true);
        }
    }

    /// Records that no reachable replica is ahead of this one.
    fn note_synced(&mut self) {
        self.pulls.has_synced |= self.is_complete() && self.peers.acks.replicas.is_all_in_reach();
    }

    /// Fails over from a silent source. Acknowledgements wait for the first sync, so every replica is tried once before
    /// any is retried.
    fn skip_silent_source(&mut self, now: Now, out: &mut Outcome) {
        if let Some(Transfer { from, until, .. }) = self.repair.transfer()
            && until <= now.mono
            && self.pulls.current.after.is_none()
            && self.peers.acks.is_suspended()
            && !self.pulls.skipped.contains(&from)
        {
            self.pulls.skipped.push(from);
            if let Some(next) = self.peers.draw(&mut self.rng, &self.pulls.skipped) {
                self.start_pull(now, next, None, out);
            }
        }
    }

    /// Acts on the result of the acknowledgement protocol. `from`: the sender of the message that it handled, if any.
    pub(super) fn follow_acks(&mut self, now: Now, from: Option<RunId>, heard: Heard, out: &mut Outcome) {
        out.confirmed.extend(heard.confirmed);
        if let Some(from) = from.filter(|&from| heard.should_fetch && self.repair.accept_urgent(from, &self.peers)) {
            self.start_pull(now, from, None, out);
        }
        if !self.has_unsent() {
            let ours = (self.known.common(), self.entries.fingerprint());
            out.outgoing.extend(heard.to_compare.into_iter().map(|to| self.repair.announce(to, ours)));
        }
    }

    pub(super) fn on_compare(&mut self, now: Now, from: RunId, compare: &Compare, out: &mut Outcome) {
        if self.has_unsent() {
            return;
        }
        let theirs = compare.known.restore(self.known.common());
        let has_same_entries = compare.entries == self.entries.fingerprint();
        if let Some(theirs) = &theirs {
            let (is_equal, is_behind) = (theirs == self.known.common(), !self.known.common().covers_all(theirs));
            if is_equal && has_same_entries {
                self.repair.on_equal();
                return self.note_synced();
            }
            if is_behind && has_same_entries {
                // The missing writes left no entries, or their entries have already arrived.
                self.know_as_much(now, theirs, out);
            } else if (is_behind || is_equal)
                && self.repair.on_behind(now, from, (self.known.common(), theirs), is_equal)
            {
                // Equal vectors normally imply equal entries. The exception is a source that failed in the middle of a
                // transfer: only the keys that it had sent reflect its last writes.
                self.counts.diverged += u64::from(is_equal);
            }
        }
        let ours = (self.known.common(), self.entries.fingerprint());
        out.outgoing.extend(self.repair.answer(from, compare, theirs.is_some(), ours));
    }

    /// Adopts the vector of a replica that has the same entries.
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

    /// Replication lag: the number of writes that other replicas are known to have and this one lacks.
    pub fn behind(&self) -> u64 {
        self.repair.ahead(&self.peers).map_or(0, |ahead| tenure::lag(self.known.common(), ahead))
    }

    // --- pulling ---

    fn start_pull(&mut self, now: Now, from: RunId, theirs: Option<VersionVector>, out: &mut Outcome) {
        self.repair.start(now, from);
        self.pulls.number += PAGES_MAX;
        self.pulls.current = Pulling { wants_whole: theirs.is_none(), theirs, ..Pulling::default() };
        self.describe(true);
        self.pull(now, out);
    }

    /// Computes the ranges after the cursor for the next PULL.
    fn describe(&mut self, with_ranges: bool) {
        let pulling = &mut self.pulls.current;
        let least = self.settings.range.max(self.entries.len() / RANGES_IN_ALL);
        (pulling.ranges, pulling.lead) = (Vec::new(), None);
        if !with_ranges || self.entries.is_empty() {
            return;
        }
        let (after, ranges) = (pulling.after.as_deref(), &mut pulling.ranges);
        *ranges = self.entries.ranges(after, least, RANGES_MAX);
        // The keys that an interrupted transfer has brought get a request of their own, so that none is sent again.
        let Some((lead, end)) = self.known.lead_after(after) else { return };
        ranges.retain(|range| range.upto.as_ref().is_some_and(|upto| upto < end));
        if ranges.len() < RANGES_MAX {
            let start = ranges.last().map_or(after, |range| range.upto.as_deref());
            let fingerprint = self.entries.fingerprint_of(start, Some(end));
            ranges.push(Range { upto: Some(end.clone()), fingerprint });
        }
        pulling.lead = Some(lead).filter(|lead| lead.len() <= VECTOR_MAX);
    }

    fn pull(&mut self, now: Now, out: &mut Outcome) {
        let Some(&mut Transfer { from, tries, .. }) = self.repair.restart_timeout(now) else { return };
        let (pulling, known) = (&self.pulls.current, self.known.common());
        let sends_vector = known.len() <= (self.entries.len() / ENTRIES_PER_WRITER).clamp(VECTOR_SMALL, VECTOR_MAX);
        let pull = Pull {
            number: self.pulls.number,
            after: pulling.after.as_deref(),
            wants_whole: pulling.wants_whole,
            takes_fragments: true,
            is_awaited: self.peers.exchanges.is_with(from, now.mono),
            extra_pages: if tries == 0 && pulling.after.is_some() { EXTRA_PAGES } else { 0 },
            pages: PAGES_MAX,
            known: pulling.lead.as_ref().or(sends_vector.then_some(known)).cloned().unwrap_or_default(),
            ranges: pulling.ranges.iter().map(|range| (range.upto.as_deref(), range.fingerprint)).collect(),
        };
        out.outgoing.push(Outgoing { to: from, bytes: messages::pull(self.settings.id, &pull), may_be_lost: false });
    }

    pub(super) fn on_fragment(
        &mut self,
        now: Now,
        (from, name): (RunId, &NodeName),
        fragment: Fragment,
        out: &mut Outcome,
    ) {
        if fragment.is_request() {
            return self.serve_fragment(now, from, fragment, out);
        }
        if !self.repair.is_fetching_from(from) || fragment.number != self.pulls.number {
            return self.counts.pages_late += 1;
        }
        let pulling = &mut self.pulls.current;
        match pulling.inbound.add(fragment) {
            Assembly::Ignored => self.counts.pages_late += 1,
            Assembly::Next(_) if pulling.inbound.len() > self.settings.bytes_max.max(ASSEMBLED_MAX) => {
                pulling.inbound = Inbound::default();
                self.counts.malformed += 1;
            }
            Assembly::Next(request) => {
                self.repair.restart_timeout(now);
                let bytes = messages::fragment(self.settings.id, &request);
                out.outgoing.push(Outgoing { to: from, bytes, may_be_lost: false });
            }
            Assembly::Whole(bytes) => match Message::read(&bytes) {
                Ok(Some(Message::Page(mut page))) => {
                    page.sequel.iter_mut().for_each(|sequel| sequel.goes_on = false);
                    self.on_page(now, (from, name), &page, out);
                }
                _ => self.counts.malformed += 1,
            },
        }
    }

    pub(super) fn on_page(&mut self, now: Now, (from, name): (RunId, &NodeName), page: &Page<'_>, out: &mut Outcome) {
        if !self.repair.resume(now, from, &self.peers) {
            out.outgoing.push(cancel(self.settings.id, from));
        }
        let after = self.pulls.current.after.as_deref();
        let is_next = page.upto.is_none_or(|upto| after.is_none_or(|after| upto > after))
            // A retried request is answered twice, and the page boundaries may differ.
            && page.sequel.as_ref().is_none_or(|sequel| sequel.after == after);
        if !self.repair.is_fetching_from(from) || page.number != self.pulls.number || !is_next {
            return self.counts.pages_late += 1;
        }
        let pulling = &mut self.pulls.current;
        let near = pulling.theirs.as_ref().unwrap_or(self.known.common());
        let theirs = page.known.restore(near);
        let is_fit = page.values.iter().all(|(.., stored)| self.settings.kind.takes(stored));
        let (Some(theirs), true) = (theirs, is_fit) else {
            if pulling.wants_whole || !is_fit {
                self.counts.malformed += 1;
                return;
            }
            // There are too many concurrent writers for an abbreviated vector.
            pulling.wants_whole = true;
            return self.pull(now, out);
        };
        let (after, mut ranges) = (pulling.after.take(), core::mem::take(&mut pulling.ranges));
        if !self.accepts_page(from, page) {
            self.pulls.current = Pulling::default();
            return self.repair.abandon(now, now.mono + self.settings.patience, &mut self.peers, &mut out.exchanged);
        }
        self.counts.pages += 1;
        if !self.repair.is_complete() {
            // A collection's pages always carry the sender's vector, so an empty vector offers nothing.
            let offered = Some(&theirs).filter(|theirs| after.is_none() && !theirs.is_empty());
            let page = catch_up::Page { from: name, offered, has_more: page.upto.is_some(), backlog: page.backlog };
            self.peers.catch_up.on_page(page, self.known.common());
        }
        let before = self.counts.taken_over;
        let (after, end) = self.take_page(now, after, &ranges, page, &theirs, out);
        self.keep_proofs(page);
        self.repair.on_page(now, self.counts.taken_over - before, &mut self.peers);
        let pulling = &mut self.pulls.current;
        pulling.is_from_newcomer |= page.is_of_newcomer;
        if end == End::Reached {
            return self.end_pull(now, name, page.backlog, &theirs, out);
        }
        (pulling.after, pulling.theirs) = (after, Some(theirs));
        if end == End::OfPage && page.sequel.as_ref().is_some_and(|sequel| sequel.goes_on) {
            ranges.retain(|range| range.upto.is_none() || range.upto.as_deref() > pulling.after.as_deref());
            (pulling.ranges, self.pulls.number) = (ranges, self.pulls.number + 1);
            self.repair.restart_timeout(now);
            return;
        }
        self.pulls.number += PAGES_MAX;
        // A range that has changed locally is requested in full, or it might change on every attempt.
        self.describe(end != End::Changed);
        self.pull(now, out);
    }

    /// Finishes a pull after its last page. `name`, `backlog` and `theirs` describe the sender.
    fn end_pull(&mut self, now: Now, name: &NodeName, backlog: &[u8], theirs: &VersionVector, out: &mut Outcome) {
        let is_newcomer = core::mem::take(&mut self.pulls.current).is_from_newcomer;
        self.known.settle();
        let transfer = self.repair.finish(name, is_newcomer, backlog, &mut self.peers, self.known.common());
        let Some(transfer) = transfer else { return };
        if self.is_complete() && !is_newcomer {
            self.peers.catch_up.on_later_fetch(name, backlog);
        }
        self.after_repair(now, out);
        self.repair.compare_by(now.mono + self.settings.compare_soon);
        let known = self.known.common();
        if self.peers.has_fetched(now, transfer, theirs, &mut out.exchanged) {
            out.outgoing.push(self.repair.announce(transfer.from, (known, self.entries.fingerprint())));
        }
        let partial = (is_newcomer && self.lacks_first_pull()).then_some(transfer.from);
        match self.repair.next_source(now, partial, &self.settings.name, &mut self.peers, &mut self.rng, known) {
            Next::Complete => {
                self.pulls.has_fetched = true;
                self.pulls.has_synced |= !is_newcomer || self.peers.acks.replicas.is_all_in_reach();
            }
            Next::Ask(next) => self.start_pull(now, next, None, out),
            Next::Pause => {}
        }
    }

    pub(super) fn learn_names(&mut self, names: &[(Tenure, &str)]) {
        names.iter().for_each(|&(tenure, name)| self.names.learn(tenure, name));
    }

    /// Applies a page. Returns the new cursor, and why it stopped there.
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
        let kept = page.sequel.as_ref().map_or(&[][..], |sequel| &sequel.kept);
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
                self.take_range(now, (after.as_deref(), upto), (of_range, kept), theirs, out);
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

    /// Merges another replica's entries between two keys into this one's. It also has the values with the sorted dots
    /// `kept`, which this replica knows.
    pub(super) fn take_range(
        &mut self,
        now: Now,
        (after, upto): (Option<&[u8]>, Option<&[u8]>),
        (theirs, kept): (&Values<'_>, &[Dot]),
        they_know: &VersionVector,
        out: &mut Outcome,
    ) {
        let mut groups = theirs.chunk_by(|(key, ..), (next, ..)| key == next).peekable();
        let mut changes: Vec<(Blob, Vec<Dot>, Vec<Sibling>)> = Vec::new();
        let (known, window) = (&self.known, self.settings.window);
        // A write that this replica knows and no longer has was deleted.
        let news = |key: &[u8], group: &Values<'_>, is_here: &dyn Fn(Dot) -> bool| {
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
            let is_there = |dot: Dot| {
                group.binary_search_by_key(&dot, |(_, dot, _)| *dot).is_ok() || kept.binary_search(&dot).is_ok()
            };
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

    /// Merges the whole state of another opening on this node, which is closing.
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
            self.take_range(now, (after, upto), (&values, &[]), known, &mut out);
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

    // --- exchanges ---

    /// Syncs with the named replica, or with the next partner. Returns the id under which [`Outcome::exchanged`]
    /// reports the result, or `None` if too many exchanges are running. Send the unsent writes first.
    pub fn exchange(&mut self, now: Now, with: Option<NodeName>, out: &mut Outcome) -> Option<u64> {
        // The exchange covers writes that are held back, or that another thread is sending.
        self.seal(Some(now.mono));
        let id = self.peers.begin_exchange(now, with, self.known.common())?;
        self.exchange_tick(now, out);
        Some(id)
    }

    pub fn stop_exchange(&mut self, id: u64) {
        self.peers.stop_exchange(id);
    }

    pub(super) fn exchange_tick(&mut self, now: Now, out: &mut Outcome) {
        while let Some(from) = self.repair.next_exchange(now, &mut self.peers, &mut self.rng, &mut out.exchanged) {
            self.start_pull(now, from, None, out);
        }
    }
}

/// Why applying a page has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    OfPage,
    /// All keys are done.
    Reached,
    /// A range that matched has since changed locally.
    Changed,
}
