//! Paging for the [anti-entropy](bruit_data::replication::anti_entropy) of logs.
//!
//! A member that is behind sends its version vector (FETCH), and receives the missing events page by page. It requests
//! further pages only while its write queue is short, so a slow disk exerts backpressure.
//!
//! Retention may differ between members. If a source no longer has the requested events, the next member is asked. If
//! none has them, the member that retains the most sends the rest, and readers see a gap.

mod history;
mod sources;

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::access::Recipient;
use super::messages::{self, Fetch, Message, Page};
use super::mutants::Mutant;
use super::pages::{EXPECTED_MAX, Job, Sought, Wanted};
use super::record::Record;
use super::replica::{Log, Outcome};
use super::retention::Keep;
use bruit_base::id::{NodeName, RunId};
use bruit_base::pace::Pace;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Now};
use bruit_data::crdt::messages::Compare;
use bruit_data::crdt::replica::Outgoing;
use bruit_data::replication::acks::Heard;
use bruit_data::replication::anti_entropy::{Step, cancel};
use bruit_data::replication::catch_up;
use bruit_data::replication::census::Listed;
use bruit_data::replication::newcomers::Next;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// The fingerprint of the entries in a log's COMPARE. Logs compare only their vectors.
const NO_ENTRIES: u64 = 0;

/// The cost of a source that does not even know of the sought event. It is the last choice for declaring a gap.
const UNKNOWN: u64 = u64::MAX;

/// How many times all members are asked for an event that some of them may not read.
const ROUNDS: u32 = 3;

/// How long a store seeks at least, in units of `patience`. During an adoption the only copy of an event may be at a
/// writer that has just become a client, and is about to resend it. Not derived: many times its resend interval.
const FOR_CLIENTS: u32 = 50;

/// A transfer pauses while the write queue holds more than this many bytes.
const AHEAD_MAX: usize = 2 << 20;

/// The minimum number of pages per request, so that the next ones are in flight while one is applied.
const PAGES_MIN: u64 = 4;

/// The anti-entropy state that only logs have.
#[derive(Debug, Default)]
pub struct Fetches {
    current: Fetching,
    /// The number of the last page requested.
    number: u64,
    /// What this member had when its first catch-up ended. Some of it may still be in the write queue.
    fetched: VersionVector,
    pace: Pace,
    /// A source that has timed out repeatedly. A new event from it, or from a complete replica, clears this.
    silent: Option<NodeName>,
    /// The members that have handed their whole copy over before this replica had the history.
    copied: Vec<NodeName>,
    /// An event that this member may read, and that the sources so far lack because they may not.
    sought: Option<Dot>,
    /// The number of rounds spent on such events since the last complete fetch.
    rounds: u32,
    /// When this opening first sought such an event.
    first_sought: Option<Instant>,
    /// Missing events that the sources so far have removed.
    cut_off: VersionVector,
    gaps: sources::Gaps,
    history: history::History,
    /// If the current fetch omits events up to these, they may be lost rather than compacted.
    doubted: VersionVector,
    /// A page may have omitted compacted events.
    pub(super) is_sparse: bool,
    /// For an ordered log: when the last complete fetch from each live replica began, and what it queued.
    synced: SortedMap<RunId, (Instant, Vec<Dot>)>,
}

/// How much of a page was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    All,
    /// The write queue is full, or a record is malformed.
    Some,
    /// Everything before this event, which the sender lacks and another member may have.
    Upto(Dot),
}

/// The paging state of the current transfer.
#[derive(Debug, Default)]
struct Fetching {
    /// The next expected page, and the last one requested.
    number: u64,
    last: u64,
    /// The last page of a request, once [`Log::ask_ahead`] has requested its successors.
    end: u64,
    /// The cursor in the source's store.
    place: u64,
    takes_gap: bool,
    /// The sources that no longer retain all missing events, each with the number that it lacks.
    short: Vec<(RunId, u64)>,
    /// The next page was requested before the previous one was applied.
    was_ahead: bool,
}

impl Fetches {
    pub fn new(writer: Writer) -> Fetches {
        Fetches { number: writer.request_base(), ..Fetches::default() }
    }
}

impl Log {
    /// Whether the first catch-up has ended, and its events are stored.
    pub fn is_complete(&self) -> bool {
        self.has_opened().unwrap_or_else(|| self.repair.is_complete() && self.stored.covers_all(&self.fetches.fetched))
    }

    /// The same, without the grace period of a node that is alone by intent.
    pub fn is_current(&self) -> bool {
        let census = self.peers.acks.replicas.census();
        let is_alone = census.is_some_and(|it| it.members.is_empty() && !it.seeds.has_any && it.stores.is_none());
        // Without the member table, a coordinator's survey would ask nobody.
        let knows_peers = self.peers.acks.replicas.has_peers();
        self.is_complete() && knows_peers || is_alone && self.peers.are_all(&[])
    }

    /// The first peer has appeared, or the last one has disappeared.
    pub(super) fn meet_others(&mut self, now: Now, out: &mut Outcome) {
        if let Some(from) = self.repair.meet_others(now, &mut self.peers, &mut self.rng, !self.repair.is_complete()) {
            self.fetch_from(now, from, out);
        }
    }

    pub(super) fn repair_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.tick_grace_period(now, &mut self.peers, &self.taken) {
            self.review_holders(now, out);
        }
        self.review_timeout(now);
        match self.repair.tick(now, &mut self.peers, &self.taken, &mut out.exchanged) {
            Some(Step::Start(from, _)) => self.fetch_from(now, from, out),
            Some(Step::Retry) => self.repeat_fetch(now, out),
            Some(Step::Discard) | None => {}
        }
        out.outgoing.extend(self.repair.take_cancel(&self.peers));
        if !self.repair.begin_round(now) {
            return;
        }
        self.review_holders(now, out);
        let (needs_fetch, is_blocked) = (!self.repair.is_complete(), self.is_blocked());
        let round = self.repair.plan_round(now, &mut self.peers, &mut self.rng, needs_fetch, is_blocked);
        if let Some(from) = round.source {
            self.fetch_from(now, from, out);
        }
        // Clients write only to the stores, so those tell the other full copies.
        let stores = self.peers.acks.replicas.stores().filter(|stores| stores.is_store());
        let copies = self.peers.live().filter(|peer| stores.is_some_and(|it| !it.catalog.has_name(&peer.name)));
        let partners = round.partner.into_iter().chain(copies.map(|peer| peer.run));
        out.outgoing.extend(partners.map(|to| self.repair.probe(to, (&self.stored, NO_ENTRIES))));
    }

    pub(super) fn follow_survey(&mut self, now: Now, out: &mut Outcome) {
        let source = self.repair.follow_survey(now, &mut self.peers, &self.stored, &mut out.outgoing);
        // What it has fetched may still be on the way to the disk.
        if let Some(from) = source.filter(|_| self.queued_bytes == 0 || self.peers.survey.is_stuck(now.mono)) {
            self.fetch_from(now, from, out);
        }
    }

    /// Extends an expired timeout while the source keeps its usual pace, and notes a source that times out repeatedly.
    fn review_timeout(&mut self, now: Now) {
        let expired = self.repair.transfer_mut().filter(|transfer| transfer.until <= now.mono && !transfer.is_paused);
        let Some(transfer) = expired else { return };
        let Some(source) = self.peers.live().find(|peer| peer.run == transfer.from) else { return };
        if !self.fetches.pace.is_overdue(now.mono, self.settings.patience * 4) {
            transfer.until = now.mono + self.settings.patience;
        } else if transfer.tries > 0 {
            self.fetches.silent = Some(source.name.clone());
        }
    }

    /// Acts on the result of the acknowledgement protocol. `from`: the sender of the message that it handled, if any.
    pub(super) fn follow_acks(&mut self, now: Now, from: Option<RunId>, heard: Heard, out: &mut Outcome) {
        out.confirmed.extend(heard.confirmed);
        if self.is_client() {
            return;
        }
        let is_client = |from| self.peers.acks.replicas.stores().is_some() && !self.peers.is_listed(from);
        let source = match from.filter(|_| heard.should_fetch) {
            // A client holds no events to fetch, but another store may have them.
            Some(from) if is_client(from) && !self.rules.lack(Mutant::FetchesFromClients) => {
                self.repair.is_idle().then(|| self.peers.draw(&mut self.rng, &[])).flatten()
            }
            asker => asker.filter(|&from| self.repair.accept_urgent(from, &self.peers)),
        };
        if let Some(from) = source {
            self.fetch_from(now, from, out);
        }
        let ours = (&self.stored, NO_ENTRIES);
        out.outgoing.extend(heard.to_compare.into_iter().map(|to| self.repair.announce(to, ours)));
    }

    pub(super) fn on_compare(&mut self, now: Now, from: RunId, compare: &Compare, out: &mut Outcome) {
        let theirs = compare.known.restore(&self.stored);
        if let Some(theirs) = &theirs {
            self.commit_parts_within(theirs);
            if *theirs == self.stored {
                return self.repair.on_equal();
            }
            if !self.taken.covers_all(theirs) {
                self.repair.on_behind(now, from, (&self.taken, theirs), false);
            }
        }
        out.outgoing.extend(self.repair.answer(from, compare, theirs.is_some(), (&self.stored, NO_ENTRIES)));
    }

    /// Replication lag: the number of events that other members are known to have and this one lacks.
    pub fn behind(&self) -> u64 {
        self.repair.ahead(&self.peers).map_or(0, |ahead| self.taken.lacks(ahead))
    }

    // --- fetching ---

    /// Whether the first catch-up is fetching or storing events.
    pub(super) fn is_catching_up(&self) -> bool {
        !self.is_complete() && (self.repair.is_fetching() || self.repair.is_complete() && self.queued_bytes > 0)
    }

    /// The live source that stalls the first catch-up. A damaged replica serves nothing past an unrepaired hole.
    pub fn silent_source(&self) -> Option<&NodeName> {
        let silent = self.fetches.silent.as_ref().filter(|_| !self.repair.is_complete())?;
        self.peers.live().map(|peer| &peer.name).find(|&name| name == silent)
    }

    pub(super) fn fetch_from(&mut self, now: Now, from: RunId, out: &mut Outcome) {
        self.start_fetch(now, from, Vec::new(), false, out);
    }

    /// Whether the store has everything that a replica had at `since`.
    pub(super) fn has_fetched_since(&self, from: RunId, since: Instant) -> bool {
        let synced = self.fetches.synced.get(&from).filter(|(began, _)| since <= *began);
        synced.is_some_and(|(_, queued)| queued.iter().all(|&dot| self.stored.covers(dot)))
    }

    /// Records a gap for those of `events` that are missing, because no replica has them.
    pub(super) fn give_up_on(&mut self, events: &VersionVector) {
        let lost: Vec<_> = lacking(&self.taken, events).filter(|(first, _)| first.writer != self.writer()).collect();
        if !lost.is_empty() {
            self.take_gap(lost);
        }
    }

    fn start_fetch(&mut self, now: Now, from: RunId, short: Vec<(RunId, u64)>, takes_gap: bool, out: &mut Outcome) {
        self.fetches.doubted = VersionVector::default();
        if short.is_empty() {
            self.fetches.cut_off = VersionVector::default();
        }
        self.repair.start(now, from);
        self.fetches.current = Fetching { takes_gap, short, ..Fetching::default() };
        self.fetch(now, out);
    }

    /// Requests the pages after the cursor, or pauses the transfer if the write queue is long.
    fn fetch(&mut self, now: Now, out: &mut Outcome) {
        let Some(transfer) = self.repair.restart_timeout(now) else { return };
        if transfer.tries == 0 || transfer.is_paused {
            self.fetches.pace.start(now.mono);
        }
        transfer.is_paused = self.queued_bytes > AHEAD_MAX;
        if transfer.is_paused {
            return;
        }
        let (from, fetching) = (transfer.from, &mut self.fetches.current);
        (fetching.number, fetching.was_ahead) = (self.fetches.number + 1, false);
        self.send_fetch(from, self.fetches.current.place, out);
    }

    /// Repeats the request under the awaited page's number, so that a late page still counts, and the source can tell
    /// whether it is on its way.
    fn repeat_fetch(&mut self, now: Now, out: &mut Outcome) {
        let Some(transfer) = self.repair.transfer().filter(|transfer| !transfer.is_paused) else {
            return self.fetch(now, out);
        };
        self.repair.restart_timeout(now);
        let (issued, fetching) = (self.fetches.number, &mut self.fetches.current);
        (self.fetches.number, fetching.end) = (fetching.number - 1, 0);
        self.send_fetch(transfer.from, self.fetches.current.place, out);
        self.fetches.number = self.fetches.number.max(issued);
    }

    fn send_fetch(&mut self, to: RunId, place: u64, out: &mut Outcome) {
        let fetching = &mut self.fetches.current;
        // With access rules, the next request depends on each page.
        let pages = if self.access.is_none() { self.settings.pages.max(PAGES_MIN) } else { 1 };
        let (number, takes_gap) = (self.fetches.number + 1, fetching.takes_gap);
        self.fetches.number += pages;
        fetching.last = self.fetches.number;
        let fetch = Fetch { number, known: self.taken.clone(), place, takes_gap, holds_all: self.holds_all, pages };
        let bytes = messages::fetch(self.settings.id, &fetch);
        out.outgoing.push(Outgoing { to, bytes, may_be_lost: false });
    }

    /// Call it for every queued message before [`Log::receive`]. The last page of a request triggers the next request
    /// at once. This pipelining doubles the speed of a catch-up.
    pub fn ask_ahead(&mut self, from: RunId, message: &[u8], out: &mut Outcome) {
        if !self.repair.is_fetching_from(from) {
            return;
        }
        let Ok(Some(Message::Page(page))) = Message::read(message) else { return };
        let fetching = &mut self.fetches.current;
        let is_awaited = (fetching.number..=fetching.last).contains(&page.number);
        let is_end = is_awaited && page.number > fetching.end && !page.goes_on;
        // With access rules, or if the source has removed events, the next request depends on this page.
        let is_plain = self.access.is_none() && lacking(&self.taken, &page.floor).next().is_none();
        if is_end && is_plain && page.place != 0 && self.queued_bytes <= AHEAD_MAX {
            // The next request continues the page numbers.
            (fetching.end, self.fetches.number) = (page.number, page.number);
            self.send_fetch(from, page.place, out);
        }
    }

    /// A member has sent events without a valid signature. The retry picks a replica again.
    pub(super) fn abandon_fetch(&mut self, now: Now, forger: RunId, out: &mut Outcome) {
        if self.repair.is_fetching_from(forger) {
            self.repair.abandon(now, now.mono + self.settings.patience, &mut self.peers, &mut out.exchanged);
        }
    }

    /// A batch is on disk, so a paused fetch may resume.
    pub(super) fn after_batch(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.transfer().is_some_and(|transfer| transfer.is_paused) {
            self.fetch(now, out);
        }
    }

    pub(super) fn on_page(&mut self, now: Now, (from, name): (RunId, &NodeName), page: &Page<'_>, out: &mut Outcome) {
        if !self.repair.resume(now, from, &self.peers) {
            return out.outgoing.push(cancel(self.settings.id, from));
        }
        // Even a stale page is progress: it precedes the awaited one on the link.
        self.fetches.pace.advance(now.mono);
        let fetching = &self.fetches.current;
        // A retried request is answered twice, and the page boundaries may differ.
        if (fetching.number, fetching.place) != (page.number, page.start) {
            return;
        }
        self.counts.pages += 1;
        if !self.repair.is_complete() {
            let offered = (page.start == 0).then_some(&page.known);
            let page = catch_up::Page { from: name, offered, has_more: page.place != 0, backlog: page.backlog };
            self.peers.catch_up.on_page(page, &self.taken);
        }
        if fetching.was_ahead && page.place == 0 && page.known.is_empty() {
            // The source has since removed events, unaware that the previous page had delivered them.
            return self.fetch(now, out);
        }
        let missing: Vec<(Dot, u64)> = lacking(&self.taken, &page.floor).collect();
        let takes_gap = fetching.takes_gap;
        let is_strange = page.is_dense || self.access.as_ref().is_some_and(|access| access.fingerprint() != page.rules);
        let lost = missing.iter().fold(0u64, |sum, (first, last)| sum.saturating_add(last - first.seq + 1));
        let cost = lost.saturating_add(sources::GAP_WEIGHT);
        let omissions = || (lost > 0).then(|| (cost, page.floor.clone())).or_else(|| self.omissions(name, page));
        if !takes_gap && let Some((count, omitted)) = omissions() {
            self.fetches.cut_off.join(&omitted);
            return self.ask_next(now, (from, count), out);
        }
        if !missing.is_empty() {
            let is_empty = self.taken.iter().all(|dot| dot.writer == self.writer());
            // A copy that has lost all its records still has readers with positions.
            let is_new = !self.repair.is_complete() && is_empty && !self.positions.has_lost_tail();
            // This member would have kept the events, and so may one that is down.
            let may_exist = self.settings.keep == Keep::ALL
                && self.peers.acks.replicas.stores().is_none()
                && !self.peers.acks.replicas.missing().is_empty();
            if !is_new || self.peers.acks.replicas.is_resumed() {
                self.count_lost(name, &missing);
            }
            if is_new && !may_exist {
                // Nothing was missed: the log begins with the first event that is still kept.
                self.start_after(&missing, out);
            } else {
                self.take_gap(missing);
            }
        }
        self.fetches.is_sparse |= !page.is_dense;
        self.order.on_page(page.order, Some(&page.known).filter(|known| page.place == 0 && !known.is_empty()));
        out.has_news |= self.order.on_stored(&self.stored);
        if !self.rules.lack(Mutant::IgnoresDoubt) {
            self.fetches.doubted.join(&page.doubted);
        }
        let before = self.counts.events_in;
        let taken = self.take_records(page, name, takes_gap, is_strange);
        let count = self.counts.events_in - before;
        self.repair.on_page(now, count, &mut self.peers);
        // Another partial copy may have a few more events, but cannot end the wait.
        self.fetches.silent.take_if(|silent| count > 0 && (silent == name || !page.is_of_newcomer));
        if let Taken::Upto(dot) = taken {
            return self.seek_event(now, (from, 1), dot, out);
        }
        if taken == Taken::Some {
            // Later records may depend on the dropped one.
            return self.repair.start_over(now.mono + self.settings.patience);
        }
        if page.place != 0 {
            let fetching = &mut self.fetches.current;
            fetching.place = page.place;
            if !page.goes_on && fetching.end != page.number {
                return self.fetch(now, out);
            }
            (fetching.number, fetching.was_ahead) = (fetching.number + 1, true);
            self.repair.restart_timeout(now);
            return;
        }
        let Some(transfer) = self.repair.transfer() else { return };
        let doubted: Vec<_> = page.known.iter().filter_map(|last| self.doubted_upto(last)).collect();
        match doubted.first() {
            Some(&(first, _)) if !takes_gap => return self.seek_event(now, (from, 1), first, out),
            Some(_) => self.take_gap(doubted),
            None => {}
        }
        let removed: Vec<_> = lacking(&self.taken, &page.known).collect();
        if let Some(&(first, _)) = removed.first() {
            match is_strange {
                false => self.take_removed(removed),
                true if takes_gap => self.take_gap(removed),
                true => return self.seek_event(now, (from, 1), first, out),
            }
        }
        self.commit_parts_within(&page.known);
        // A sequencer must not give up on events that the sender is still waiting for.
        if self.settings.is_ordered
            && (!catch_up::shows_loss(page.backlog) || self.rules.lack(Mutant::ResumesWithoutTail))
        {
            self.fetches.synced.retain(|&run, _| self.peers.is_live(run));
            let queued = page.known.iter().filter(|&dot| !self.stored.covers(dot)).collect();
            self.fetches.synced.insert(from, (transfer.began, queued));
        }
        if let Some(dot) = self.fetches.sought.filter(|&dot| !self.taken.covers(dot)) {
            // This source does not know of the event, so ask the others.
            return self.seek_event(now, (from, UNKNOWN), dot, out);
        }
        if !self.taken.covers_all(&self.fetches.cut_off) {
            // This source never had what an earlier one has removed. No later event of that writer fits without a gap.
            return self.ask_next(now, (from, UNKNOWN), out);
        }
        (self.fetches.sought, self.fetches.rounds) = (None, 0);
        self.fetches.gaps.awaited.clear();
        let (was_complete, known) = (self.repair.is_complete(), &self.taken);
        let asks_all = !was_complete && (page.is_of_newcomer || self.peers.catch_up.seeks_lost(known));
        self.repair.finish(name, page.is_of_newcomer, page.backlog, &mut self.peers, known);
        let partial = asks_all.then_some(from);
        let next = self.repair.next_source(now, partial, &self.settings.name, &mut self.peers, &mut self.rng, known);
        if next == Next::Complete && !was_complete {
            self.fetches.fetched = self.taken_whole();
        }
        self.take_all_waiting(now);
        self.note_history(from, page);
        // Pages are served from the store, so the earlier events count only once they are there.
        if self.repair.is_complete() && !page.is_of_newcomer && (page.lacks_history || !self.lacks_history()) {
            self.peers.catch_up.on_later_fetch(name, page.backlog);
        }
        if !page.is_of_newcomer || self.peers.live().count() == 1 {
            self.replace_holders(now);
        }
        self.repair.compare_by(now.mono + self.settings.compare_soon);
        if self.peers.has_fetched(now, transfer, &page.known, &mut out.exchanged) {
            out.outgoing.push(self.repair.announce(from, (&self.stored, NO_ENTRIES)));
        }
        if let Next::Ask(next) = next {
            self.fetch_from(now, next, out);
        }
    }

    /// Applies the records of a page. `is_strange`: the sender has different access rules or does not compact, so
    /// events that it omits may exist elsewhere.
    fn take_records(&mut self, page: &Page<'_>, from: &NodeName, mut takes_gap: bool, is_strange: bool) -> Taken {
        // A compacted log has too many holes to ask all members about each.
        let takes_doubted = takes_gap;
        for record in messages::records(page.records) {
            let read = record.and_then(|record| Ok((record, Record::read(record)?)));
            let before = |dot: Dot| Dot { seq: dot.seq - 1, ..dot };
            if let Ok((_, Record::Withheld(event))) = &read
                && page.is_dense
            {
                self.fetches.doubted.raise(before(event.dot));
            }
            let doubted: Vec<_> = match &read {
                _ if self.fetches.doubted.is_empty() => Vec::new(),
                Ok((_, Record::Event(event) | Record::Withheld(event))) => {
                    // An opening without a checkpoint takes all that a stored event has seen for compacted.
                    let seen =
                        event.seen.iter().copied().filter(|dot| dot.writer != event.dot.writer && !page.is_dense);
                    [before(event.dot)].into_iter().chain(seen).filter_map(|dot| self.doubted_upto(dot)).collect()
                }
                Ok((_, Record::Removed(ranges))) => {
                    ranges.iter().filter_map(|&(first, _)| self.doubted_upto(before(first))).collect()
                }
                _ => Vec::new(),
            };
            match doubted.first() {
                Some(&(first, _)) if !takes_doubted => return Taken::Upto(first),
                Some(_) => self.take_gap(doubted),
                None => {}
            }
            let fits = match read {
                Ok((record, Record::Event(event))) => {
                    while is_strange && let Some(needed) = self.needed(&event) {
                        if !core::mem::take(&mut takes_gap) {
                            return Taken::Upto(needed);
                        }
                        let first = Dot { seq: self.taken.get(needed.writer) + 1, ..needed };
                        self.take_gap(Vec::from([(first, needed.seq)]));
                    }
                    self.take(&event, record, from, true)
                }
                Ok((_, Record::Withheld(event))) if self.taken.covers(event.dot) => true,
                Ok((record, Record::Withheld(event))) if !self.is_for_me(&event) => {
                    self.take(&event, record, from, true)
                }
                Ok((_, Record::Withheld(event))) => {
                    // Accept only one gap, because another member may have the next event.
                    if !core::mem::take(&mut takes_gap) {
                        return Taken::Upto(event.dot);
                    }
                    self.take_gap(Vec::from([(event.dot, event.dot.seq)]));
                    true
                }
                Ok((_, Record::Gap(gap))) => {
                    let mut gap = self.unknown_part(gap);
                    // One note may cover several damaged records. The intact ones between them follow later.
                    if !is_strange {
                        gap.iter().for_each(|&(first, last)| self.fetches.doubted.raise(Dot { seq: last, ..first }));
                    }
                    gap.retain(|(first, _)| first.seq == self.taken.get(first.writer) + 1);
                    if let Some(&(first, last)) = gap.first() {
                        // With access rules, the sender may have asked only members that may not read the events.
                        if self.access.is_some() && !core::mem::take(&mut takes_gap) {
                            return Taken::Upto(Dot { seq: last, ..first });
                        }
                        self.take_gap(gap);
                    }
                    true
                }
                Ok((_, Record::Removed(removed))) => {
                    let removed = self.unknown_part(removed);
                    if let Some(&(first, last)) = removed.first() {
                        if is_strange && !core::mem::take(&mut takes_gap) {
                            return Taken::Upto(Dot { seq: last, ..first });
                        }
                        if is_strange { self.take_gap(removed) } else { self.take_removed(removed) }
                    }
                    true
                }
                Ok(_) => true,
                Err(_) => {
                    self.counts.malformed += 1;
                    false
                }
            };
            if !fits {
                return Taken::Some;
            }
        }
        Taken::All
    }

    /// The source lacks an event that it may not read, so ask the next member. If no reachable member has it, readers
    /// see a gap, but only after [`ROUNDS`] rounds, and not while a replica that may have it is down.
    fn seek_event(&mut self, now: Now, from: (RunId, u64), dot: Dot, out: &mut Outcome) {
        let has_progressed = self.repair.transfer().is_some_and(|transfer| transfer.received > 0);
        let (last, short) = (self.fetches.sought.replace(dot), &mut self.fetches.current.short);
        if last != Some(dot) && (has_progressed || last.is_none_or(|last| self.taken.covers(last))) {
            // Sources that lacked the previous event may have this one. Without progress they would stop there again.
            short.clear();
        }
        let mut asked = short.iter().chain(core::iter::once(&from));
        let is_last = self.peers.live().all(|peer| asked.clone().any(|(run, _)| *run == peer.run));
        // With access rules, the writer may hold the only copy of the data, and would count this replica as another.
        let replicas = &self.peers.acks.replicas;
        let is_away = |member: &Listed| member.may_have_stored(replicas.store_key) && !self.peers.is_live(member.run);
        let sought_for = now.mono.since(*self.fetches.first_sought.get_or_insert(now.mono));
        let awaits_former = self.holds_all
            && (sought_for < self.settings.patience * FOR_CLIENTS
                || replicas.census().is_some_and(|all| all.members.iter().any(is_away)));
        let awaits_replica = self.access.is_some() && !replicas.missing().is_empty() || awaits_former;
        if is_last && (self.fetches.rounds < ROUNDS || awaits_replica) {
            self.fetches.rounds += u32::from(!awaits_replica);
            return self.repair.start_over(now.mono + self.settings.compare_soon);
        }
        if is_last && asked.all(|&(_, lost)| lost == UNKNOWN) {
            // The members that knew of the event are gone.
            self.fetches.sought = None;
            return self.repair.start_over(now.mono + self.settings.compare_soon);
        }
        self.ask_next(now, from, out);
    }

    // --- exchanges ---

    /// Syncs with the named member, or with the next partner. Returns the id under which [`Outcome::exchanged`] reports
    /// the result, or `None` if too many exchanges are running.
    pub fn exchange(&mut self, now: Now, with: Option<NodeName>, out: &mut Outcome) -> Option<u64> {
        let id = self.peers.begin_exchange(now, with, &self.stored)?;
        self.exchange_tick(now, out);
        Some(id)
    }

    pub(super) fn exchange_tick(&mut self, now: Now, out: &mut Outcome) {
        while let Some(from) = self.repair.next_exchange(now, &mut self.peers, &mut self.rng, &mut out.exchanged) {
            self.fetch_from(now, from, out);
        }
    }

    fn unknown_part(&self, events: Vec<(Dot, u64)>) -> Vec<(Dot, u64)> {
        let unknown = |(first, last): (Dot, u64)| {
            let seq = first.seq.max(self.taken.get(first.writer).saturating_add(1));
            (seq <= last).then_some((Dot { seq, ..first }, last))
        };
        events.into_iter().filter_map(unknown).collect()
    }

    /// The missing events of a writer, up to `last`, that the source may have lost.
    fn doubted_upto(&self, last: Dot) -> Option<(Dot, u64)> {
        let (known, seq) = (self.taken.get(last.writer), last.seq.min(self.fetches.doubted.get(last.writer)));
        (known < seq).then(|| (Dot { seq: known + 1, ..last }, seq))
    }

    /// Starts the log after these events. This member's own events stay, even if the sender's floor covers them.
    fn start_after(&mut self, missing: &[(Dot, u64)], out: &mut Outcome) {
        let floor = &mut VersionVector::default();
        missing.iter().for_each(|&(first, seq)| floor.raise(Dot { seq, ..first }));
        // This cut deletes nothing, but it lets the store protect the floor from damage.
        out.jobs.push(Job::Cut { before: 0, index: self.index.start_at(floor) });
        missing.iter().for_each(|&(first, last)| self.peers.acks.holes.add_gap(first, last));
        self.taken.join(floor);
        self.stored.join(floor);
    }

    // --- serving ---

    pub(super) fn on_fetch(&mut self, (from, name): (RunId, &NodeName), fetch: Fetch, out: &mut Outcome) {
        if fetch.place == 0 {
            out.outgoing.extend(self.purge_notice(from));
        }
        let place = self.index.first_unknown(&fetch.known, self.scrub.shuffles.position(fetch.place));
        let (floor, known) = (self.index.floor().clone(), self.stored.clone());
        let is_short = !fetch.takes_gap && lacking(&fetch.known, &floor).next().is_some();
        let (place, known) = if is_short { (None, VersionVector::default()) } else { (place, known) };
        let recipient = self.rights(name).map(|rights| Recipient { is_store: fetch.holds_all, ..rights });
        let lost = self.scrub.lost.clone();
        let (to, fetch) = ((from, name.clone()), Fetch { pages: fetch.pages.min(self.settings.pages), ..fetch });
        let mut doubted = VersionVector::default();
        // A restoration may find losses that the census has missed.
        let unverified = self.stored.iter().take_while(|_| self.loss.is_none() && self.is_restoring());
        let unknown =
            self.loss.iter().flat_map(|loss| loss.dots()).chain(unverified).filter(|&dot| !fetch.known.covers(dot));
        unknown.for_each(|dot| doubted.raise(dot));
        if fetch.takes_gap && !doubted.is_empty() && self.is_restoring() && !self.rules.lack(Mutant::ServesUnrestored) {
            // A gap is final, and the restoration may still find those events. The member asks again.
            return;
        }
        let trusted = self.loss.as_ref().map_or(0, |loss| loss.position);
        let expected = place.iter().flat_map(|&place| self.last_ones.current(place.max(trusted)));
        out.jobs.push(Job::Page(Box::new(Wanted {
            to,
            may_be_empty: fetch.place == 0 && !self.rules.lack(Mutant::WithholdsFirstPage),
            fetch,
            place,
            end: if self.rules.lack(Mutant::ServesUncommitted) { u64::MAX } else { self.range().end },
            passed: place.map_or(0, |place| self.index.end_before(place).max(self.positions.start())),
            positions: self.positions.clone(),
            shuffles: self.scrub.shuffles.clone(),
            expected: expected.take(EXPECTED_MAX).collect(),
            doubted,
            order: self.order.summary(),
            floor,
            known,
            is_newcomer: !self.is_complete(),
            lacks_history: self.lacks_history(),
            backlog: self.peers.backlog(&self.stored),
            lost,
            refills: self.refills(),
            recipient,
        })));
    }

    pub(super) fn on_seek(&mut self, (from, name): (RunId, &NodeName), number: u64, dots: &[Dot], out: &mut Outcome) {
        let places = dots.iter().take(messages::SOUGHT_MAX);
        let places = places.filter_map(|&dot| Some((dot, self.index.find(dot)?))).collect();
        out.jobs.push(Job::Find(Sought {
            to: from,
            number,
            places,
            vouches: self.may_vouch_for(dots),
            recipient: self.recipient(name),
        }));
    }
}

/// The first and last event of each writer that `floor` covers and `known` does not.
fn lacking(known: &VersionVector, floor: &VersionVector) -> impl Iterator<Item = (Dot, u64)> {
    let lacking = floor.iter().filter(|&dot| !known.covers(dot));
    lacking.map(|dot| (Dot { seq: known.get(dot.writer) + 1, ..dot }, dot.seq))
}
