//! Anti-entropy for logs: members compare version vectors, and one that lacks events fetches them.
//!
//! Broadcasts bring nearly everything. What they do not bring is found here: soon after an event, and every `compare_every`, a
//! member sends the fingerprint of its version vector to another one (COMPARE). If the vectors differ, both learn the other's.
//! Whoever lacks events waits a moment for broadcasts that are still on their way, and then asks for the rest (FETCH), page by
//! page. It requests the next page only while its write queue is short, so a slow disk exerts backpressure.
//!
//! Members may keep events for different times. One that no longer has what is asked for says so, and the next one is asked. If
//! nobody has it, the member that keeps most sends the rest, and readers are told of the gap.

mod history;
mod sources;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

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
use bruit_data::crdt::messages::{self as common, Compare, Outline, RECENT_MAX, Wants};
use bruit_data::crdt::replica::Outgoing;
use bruit_data::replication::acks::Heard;
use bruit_data::replication::catch_up;
use bruit_data::replication::newcomers::{Newcomers, Next};
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

/// How often a page is asked for before another member is.
const TRIES_MAX: u32 = 3;

/// Stands for a member that does not even know of an event which is sought. It is the last one to decide that there is a gap.
const UNKNOWN: u64 = u64::MAX;

/// How often all members are asked for an event that some of them may not read.
const ROUNDS: u32 = 3;

/// Further pages are asked for as long as no more than this waits for the disk.
const AHEAD_MAX: usize = 2 << 20;

/// A member asks for at least this many pages at once. While it takes them in, the others are on their way.
const PAGES_MIN: u64 = 4;

#[derive(Debug, Default)]
pub struct Repair {
    compare_at: Option<Instant>,
    stage: Stage,
    /// What another member had when it last had more than this one.
    ahead: VersionVector,
    /// The events of a complete member or of all others have come once, or there was no other member.
    is_complete: bool,
    newcomers: Newcomers,
    /// What this member had when it became so. Some of it may still wait for the store.
    fetched: VersionVector,
    /// If no other member is heard of until then, nobody has more than this one.
    alone_until: Option<Instant>,
    /// The writers that wrote last, the newest at the end.
    recent: VecDeque<Writer>,
    /// The number of the last page that was requested.
    fetches: u64,
    pace: Pace,
    /// A member that has left repeated requests unanswered, if neither it nor a complete replica has sent an event since.
    silent: Option<NodeName>,
    /// The members that have handed their whole copy over before this replica had the history.
    copied: Vec<NodeName>,
    /// An event that this member may read, and that others do not have because they may not.
    sought: Option<Dot>,
    /// How often all members were asked for such events, since this one last had everything.
    rounds: u32,
    /// Missing events that the members asked so far have cut off.
    cut_off: VersionVector,
    gaps: sources::Gaps,
    history: history::History,
    /// Events up to these that the current fetch leaves out may be lost rather than compacted.
    doubted: VersionVector,
    /// A page has come that may have left out compacted events.
    pub(super) is_sparse: bool,
    /// For an ordered log: when the last complete fetch from each live replica began, and what it has brought.
    synced: SortedMap<RunId, (Instant, Vec<Dot>)>,
}

/// How much of a page was taken in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    All,
    /// The write queue is full, or a record is malformed.
    Some,
    /// All before this event, which the sender does not have, and another member may have.
    Upto(Dot),
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// That member has events which are missing here.
    Behind {
        from: RunId,
        theirs: VersionVector,
        until: Instant,
    },
    Fetching(Fetching),
}

#[derive(Debug)]
struct Fetching {
    from: RunId,
    /// The page that comes next, and the last one that may come.
    number: u64,
    last: u64,
    /// The last page that came because of a request, if what follows it was asked for.
    end: u64,
    place: u64,
    takes_gap: bool,
    /// Members that do not keep all that is missing, each with how many events it lacks.
    short: Vec<(RunId, u64)>,
    /// The disk has to catch up first.
    is_paused: bool,
    until: Instant,
    tries: u32,
    /// The next page was asked for before the last one was taken in.
    was_ahead: bool,
    /// Since when, and how many new events have come.
    began: Instant,
    received: u64,
}

impl Repair {
    pub fn new(writer: Writer) -> Repair {
        Repair { fetches: writer.request_base(), ..Repair::default() }
    }

    pub fn is_fetching(&self) -> bool {
        matches!(self.stage, Stage::Fetching(_))
    }

    /// The events that a fetch has brought are dropped.
    pub fn start_over(&mut self, at: Instant) {
        self.stage = Stage::Idle;
        self.expect_news(at);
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

    /// Something has changed, or is missing: members compare at that time, if not before.
    pub fn expect_news(&mut self, at: Instant) {
        self.compare_at = Some(self.compare_at.map_or(at, |planned| planned.min(at)));
    }

    pub fn deadline(&self) -> Option<Instant> {
        let stage = match &self.stage {
            Stage::Idle => None,
            Stage::Behind { until, .. } | Stage::Fetching(Fetching { until, .. }) => Some(*until),
        };
        stage.into_iter().chain(self.compare_at).chain(self.alone_until).min()
    }
}

impl Log {
    /// Whether this member has had all events that others keep, once.
    pub fn is_complete(&self) -> bool {
        self.repair.is_complete && self.stored.covers_all(&self.repair.fetched)
    }

    /// The same, without the grace period of a node that is alone by intent.
    pub fn is_current(&self) -> bool {
        let census = self.peers.acks.replicas.census();
        let is_alone = census.is_some_and(|census| census.members.is_empty() && !census.seeds.has_any);
        // A catch-up can end before the member table arrives. A coordinator's survey would then ask nobody.
        let knows_peers = self.peers.acks.replicas.has_peers() || self.rules.lack(Mutant::SurveysNobody);
        self.is_complete() && knows_peers || is_alone && self.peers.are_all(&[])
    }

    /// Nobody else was known to have the log open until now, or nobody has it open any more.
    pub(super) fn meet_others(&mut self, now: Now, out: &mut Outcome) {
        match self.peers.draw(&mut self.rng, &[]) {
            None if self.repair.is_complete => {}
            // News of another one may be on its way.
            None => _ = self.repair.alone_until.get_or_insert(now.mono + self.settings.patience * 2),
            Some(from) if !self.repair.is_complete && matches!(self.repair.stage, Stage::Idle) => {
                self.start_fetch(now, from, Vec::new(), false, out);
            }
            Some(_) => self.repair.expect_news(now.mono),
        }
    }

    pub(super) fn repair_tick(&mut self, now: Now, out: &mut Outcome) {
        if self.repair.alone_until.is_some_and(|at| at <= now.mono) {
            let is_due = !self.repair.is_complete && self.peers.is_surely_alone();
            self.repair.is_complete |= is_due && self.peers.may_complete(&self.taken);
            self.repair.alone_until = (is_due && !self.repair.is_complete).then_some(now.mono + self.settings.patience);
            self.review_holders(now, out);
        }
        match &mut self.repair.stage {
            Stage::Behind { until, .. } if *until <= now.mono => {
                let stage = core::mem::replace(&mut self.repair.stage, Stage::Idle);
                if let Stage::Behind { from, theirs, .. } = stage
                    && !self.taken.covers_all(&theirs)
                {
                    self.start_fetch(now, from, Vec::new(), false, out);
                }
            }
            Stage::Fetching(Fetching { from, until, is_paused: false, .. })
                if *until <= now.mono
                    && self.peers.is_live(*from)
                    && !self.repair.pace.is_overdue(now.mono, self.settings.patience * 4) =>
            {
                *until = now.mono + self.settings.patience;
            }
            Stage::Fetching(fetching) if fetching.until <= now.mono => {
                fetching.tries += 1;
                if fetching.tries > 1 && !fetching.is_paused {
                    let source = self.peers.live().find(|peer| peer.run == fetching.from);
                    self.repair.silent = source.map(|peer| peer.name.clone()).or(self.repair.silent.take());
                }
                if fetching.is_paused || fetching.tries < TRIES_MAX && self.peers.is_live(fetching.from) {
                    self.fetch(now, out);
                } else {
                    let &mut Fetching { from, began, received, .. } = fetching;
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
        self.repair.compare_at = None;
        self.review_holders(now, out);
        let (every, is_blocked) = (self.settings.compare_every, self.is_blocked());
        let Some((to, pause)) = self.peers.plan_comparison(&mut self.rng, every, is_blocked) else { return };
        self.repair.expect_news(now.mono + pause);
        if !self.repair.is_complete && matches!(self.repair.stage, Stage::Idle) {
            let from = self.repair.newcomers.after_pause(&self.peers, &mut self.rng).unwrap_or(to);
            return self.start_fetch(now, from, Vec::new(), false, out);
        }
        if let (Stage::Idle, Some(from)) = (&self.repair.stage, self.peers.unasked_source()) {
            self.fetch_from(now, from, out);
        }
        let known = Outline::short(&self.stored);
        self.send_compare(to, known, Wants::Recent, out);
    }

    /// Acts on what the acknowledgements have concluded. `from`: the member whose message they took, if any.
    pub(super) fn follow_acks(&mut self, now: Now, from: Option<RunId>, heard: Heard, out: &mut Outcome) {
        out.confirmed.extend(heard.confirmed);
        let current = match &self.repair.stage {
            Stage::Fetching(fetching) => Some((fetching.from, fetching.tries > 0 && !fetching.is_paused)),
            _ => None,
        };
        if let Some(from) = from.filter(|&from| heard.should_fetch && self.peers.accept_urgent(from, current)) {
            self.start_fetch(now, from, Vec::new(), false, out);
        }
        for to in heard.to_compare {
            self.send_compare(to, Outline::whole(&self.stored), Wants::Nothing, out);
        }
    }

    fn send_compare(&mut self, to: RunId, known: Outline, wants: Wants, out: &mut Outcome) {
        self.counts.compared += 1;
        let may_be_lost = known.dots.is_empty();
        let bytes = common::compare(self.settings.id, &Compare { known, entries: 0, wants });
        out.outgoing.push(Outgoing { to, bytes, may_be_lost });
    }

    pub(super) fn on_compare(&mut self, now: Now, from: RunId, compare: &Compare, out: &mut Outcome) {
        let theirs = compare.known.restore(&self.stored);
        if let Some(theirs) = &theirs {
            self.commit_parts_within(theirs);
            if *theirs == self.stored {
                self.repair.ahead = VersionVector::default();
                return;
            }
            if !self.taken.covers_all(theirs) && matches!(self.repair.stage, Stage::Idle) {
                let (theirs, until) = (theirs.clone(), now.mono + self.settings.patience);
                self.repair.ahead = theirs.clone();
                self.repair.stage = Stage::Behind { from, theirs, until };
            }
        }
        let known = match compare.wants {
            Wants::Nothing => return,
            Wants::Recent => Outline::recent(&self.stored, self.repair.recent.iter().rev().copied()),
            Wants::Whole => Outline::whole(&self.stored),
        };
        let wants = match theirs {
            Some(_) => Wants::Nothing,
            None if compare.known.dots.is_empty() => Wants::Recent,
            None => Wants::Whole,
        };
        self.send_compare(from, known, wants, out);
    }

    /// How many events other members are known to have, and this one does not have yet.
    pub fn behind(&self) -> u64 {
        if self.peers.are_all(&[]) { 0 } else { self.taken.lacks(&self.repair.ahead) }
    }

    // --- fetching ---

    /// Whether the first catch-up is bringing or storing events.
    pub(super) fn is_catching_up(&self) -> bool {
        !self.is_complete() && (self.repair.is_fetching() || self.repair.is_complete && self.queued_bytes > 0)
    }

    /// The live member at which the first catch-up is stuck. A damaged replica sends nothing past a hole until it is repaired.
    pub fn silent_source(&self) -> Option<&NodeName> {
        let silent = self.repair.silent.as_ref().filter(|_| !self.repair.is_complete)?;
        self.peers.live().map(|peer| &peer.name).find(|&name| name == silent)
    }

    pub(super) fn fetch_from(&mut self, now: Now, from: RunId, out: &mut Outcome) {
        self.start_fetch(now, from, Vec::new(), false, out);
    }

    /// Whether the store has all that a replica had at that time.
    pub(super) fn has_fetched_since(&self, from: RunId, since: Instant) -> bool {
        let synced = self.repair.synced.get(&from).filter(|(began, _)| since <= *began);
        synced.is_some_and(|(_, queued)| queued.iter().all(|&dot| self.stored.covers(dot)))
    }

    /// No replica has the missing ones of these events.
    pub(super) fn give_up_on(&mut self, events: &VersionVector) {
        let lost: Vec<_> = lacking(&self.taken, events).filter(|(first, _)| first.writer != self.writer()).collect();
        if !lost.is_empty() {
            self.take_gap(lost);
        }
    }

    fn start_fetch(&mut self, now: Now, from: RunId, short: Vec<(RunId, u64)>, takes_gap: bool, out: &mut Outcome) {
        let (place, until, began) = (0, now.mono, now.mono);
        self.repair.doubted = VersionVector::default();
        if short.is_empty() {
            self.repair.cut_off = VersionVector::default();
        }
        self.repair.stage = Stage::Fetching(Fetching {
            from,
            number: 0,
            last: 0,
            end: 0,
            place,
            takes_gap,
            short,
            is_paused: false,
            until,
            tries: 0,
            was_ahead: false,
            began,
            received: 0,
        });
        self.fetch(now, out);
    }

    fn fetch(&mut self, now: Now, out: &mut Outcome) {
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        fetching.until = now.mono + self.settings.patience * 4 * (1 << fetching.tries.min(4));
        if fetching.tries == 0 || fetching.is_paused {
            self.repair.pace.start(now.mono);
        }
        fetching.is_paused = self.queued_bytes > AHEAD_MAX;
        if fetching.is_paused {
            return;
        }
        (fetching.number, fetching.was_ahead) = (self.repair.fetches + 1, false);
        let place = fetching.place;
        self.send_fetch(place, out);
    }

    /// Asks for the pages from there on.
    fn send_fetch(&mut self, place: u64, out: &mut Outcome) {
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        // With rules, what follows depends on each page.
        let pages = if self.access.is_none() { self.settings.pages.max(PAGES_MIN) } else { 1 };
        let (number, takes_gap) = (self.repair.fetches + 1, fetching.takes_gap);
        self.repair.fetches += pages;
        fetching.last = self.repair.fetches;
        let fetch = Fetch { number, known: self.taken.clone(), place, takes_gap, pages };
        let bytes = messages::fetch(self.settings.id, &fetch);
        out.outgoing.push(Outgoing { to: fetching.from, bytes, may_be_lost: false });
    }

    /// To be called with all messages that have arrived, before [`Log::receive`] takes them in. If one of them is the last page of a
    /// request, this asks for further ones, which are then on their way meanwhile. Without this a member catches up half as fast.
    pub fn ask_ahead(&mut self, from: RunId, message: &[u8], out: &mut Outcome) {
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        let Ok(Some(Message::Page(page))) = Message::read(message) else { return };
        let is_awaited = fetching.from == from && (fetching.number..=fetching.last).contains(&page.number);
        let is_end = is_awaited && page.number > fetching.end && !page.goes_on;
        // With rules, and if the other member has cut off events, what follows depends on this page.
        let is_plain = self.access.is_none() && lacking(&self.taken, &page.floor).next().is_none();
        if is_end && is_plain && page.place != 0 && self.queued_bytes <= AHEAD_MAX {
            // The next request goes on with the numbers.
            (fetching.end, self.repair.fetches) = (page.number, page.number);
            self.send_fetch(page.place, out);
        }
    }

    /// A member has sent events without a valid signature. The retry picks a replica again.
    pub(super) fn abandon_fetch(&mut self, now: Now, forger: RunId, out: &mut Outcome) {
        if let Stage::Fetching(Fetching { from, began, received, .. }) = self.repair.stage
            && from == forger
        {
            self.peers.is_silent(now, from, (began, received), &mut out.exchanged);
            self.repair.start_over(now.mono + self.settings.patience);
        }
    }

    /// A batch is on disk, so a paused fetch may resume.
    pub(super) fn after_batch(&mut self, now: Now, out: &mut Outcome) {
        if matches!(&self.repair.stage, Stage::Fetching(fetching) if fetching.is_paused) {
            self.fetch(now, out);
        }
    }

    pub(super) fn on_page(&mut self, now: Now, (from, name): (RunId, &NodeName), page: &Page<'_>, out: &mut Outcome) {
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        // The pages of an earlier request are ahead of the awaited one on the link.
        if fetching.from == from {
            self.repair.pace.advance(now.mono);
        }
        // A request that came twice is answered twice, and a page may end elsewhere the second time.
        if fetching.from != from || (fetching.number, fetching.place) != (page.number, page.start) {
            return;
        }
        self.counts.pages += 1;
        if !self.repair.is_complete {
            let offered = (page.start == 0).then_some(&page.known);
            let page = catch_up::Page { from: name, offered, has_more: page.place != 0, backlog: page.backlog };
            self.peers.catch_up.on_page(page, &self.taken);
        }
        if fetching.was_ahead && page.place == 0 && page.known.is_empty() {
            // The other member has cut off events since, and could not know that the last page had brought them.
            return self.fetch(now, out);
        }
        let missing: Vec<(Dot, u64)> = lacking(&self.taken, &page.floor).collect();
        let takes_gap = fetching.takes_gap;
        let is_strange = page.is_dense || self.access.as_ref().is_some_and(|access| access.fingerprint() != page.rules);
        let lost = missing.iter().fold(0u64, |sum, (first, last)| sum.saturating_add(last - first.seq + 1));
        let cost = lost.saturating_add(sources::GAP_WEIGHT);
        let omissions = || (lost > 0).then(|| (cost, page.floor.clone())).or_else(|| self.omissions(name, page));
        if !takes_gap
            && let Some((count, omitted)) = omissions()
            && let Stage::Fetching(fetching) = &mut self.repair.stage
        {
            let mut short = core::mem::take(&mut fetching.short);
            short.push((from, count));
            self.repair.cut_off.join(&omitted);
            return self.ask_next(now, short, out);
        }
        if !missing.is_empty() {
            let is_empty = self.taken.iter().all(|dot| dot.writer == self.settings.writer);
            // A copy that has lost all its records still has readers with positions.
            let is_new = !self.repair.is_complete && is_empty && !self.positions.has_lost_tail();
            // This member would have kept the events, and so may one that is down.
            let may_exist = self.settings.keep == Keep::ALL && !self.peers.acks.replicas.missing().is_empty();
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
        self.repair.is_sparse |= !page.is_dense;
        self.order.on_page(page.order, Some(&page.known).filter(|known| page.place == 0 && !known.is_empty()));
        out.has_news |= self.order.on_stored(&self.stored);
        if !self.rules.lack(Mutant::IgnoresDoubt) {
            self.repair.doubted.join(&page.doubted);
        }
        let before = self.counts.events_in;
        let taken = self.take_records(page, name, takes_gap, is_strange);
        let count = self.counts.events_in - before;
        self.peers.has_received(now, from, count);
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        fetching.received += count;
        // Another partial copy may have a few more events, but cannot end the wait.
        self.repair.silent.take_if(|silent| count > 0 && (silent == name || !page.is_of_newcomer));
        if let Taken::Upto(dot) = taken {
            return self.seek_event(now, (from, 1), dot, out);
        }
        if taken == Taken::Some {
            // What follows might depend on it.
            self.repair.stage = Stage::Idle;
            return self.repair.expect_news(now.mono + self.settings.patience);
        }
        if page.place != 0 {
            (fetching.place, fetching.tries) = (page.place, 0);
            if !page.goes_on && fetching.end != page.number {
                return self.fetch(now, out);
            }
            (fetching.number, fetching.was_ahead) = (fetching.number + 1, true);
            fetching.until = now.mono + self.settings.patience * 4;
            return;
        }
        let fetched = (fetching.began, fetching.received);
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
            self.repair.synced.retain(|&run, _| self.peers.is_live(run));
            self.repair
                .synced
                .insert(from, (fetched.0, page.known.iter().filter(|&dot| !self.stored.covers(dot)).collect()));
        }
        if let Some(dot) = self.repair.sought.filter(|&dot| !self.taken.covers(dot)) {
            // This member does not know of the event, so there are others to ask.
            return self.seek_event(now, (from, UNKNOWN), dot, out);
        }
        if !self.taken.covers_all(&self.repair.cut_off)
            && let Stage::Fetching(fetching) = &mut self.repair.stage
        {
            // This member has never had what another one has cut off. Unless that becomes a gap, no later event of its writer fits.
            let mut short = core::mem::take(&mut fetching.short);
            short.push((from, UNKNOWN));
            return self.ask_next(now, short, out);
        }
        (self.repair.stage, self.repair.sought, self.repair.rounds) = (Stage::Idle, None, 0);
        self.repair.gaps.awaited.clear();
        let asks_all = page.is_of_newcomer || self.peers.catch_up.seeks_lost(&self.taken);
        let mut next = match asks_all && !self.repair.is_complete {
            true => self.repair.newcomers.after(from, &self.peers, &self.settings.name, &mut self.rng),
            false => Next::Complete,
        };
        if !self.repair.is_complete {
            self.peers.catch_up.on_last_page(name, !page.is_of_newcomer, page.backlog, &self.taken);
            next = next.or_ask(self.peers.unasked_source());
            if next == Next::Complete && !self.peers.may_complete(&self.taken) {
                next = Next::Pause;
            }
        } else if fetched.1 > 0 {
            self.peers.follow_ups.on_repaired(from);
        }
        if next == Next::Complete && !core::mem::replace(&mut self.repair.is_complete, true) {
            (self.repair.fetched, self.repair.newcomers) = (self.taken_whole(), Newcomers::default());
        }
        self.take_all_waiting(now);
        self.note_history(from, page);
        // Pages are served from the store, so the earlier events count only once they are there.
        if self.repair.is_complete && !page.is_of_newcomer && (page.lacks_history || !self.lacks_history()) {
            self.peers.catch_up.on_later_fetch(name, page.backlog);
        }
        if !page.is_of_newcomer || self.peers.live().count() == 1 {
            self.replace_holders(now);
        }
        self.repair.expect_news(now.mono + self.settings.compare_soon);
        if self.peers.has_fetched(now, from, fetched, &page.known, &mut out.exchanged) {
            self.send_compare(from, Outline::whole(&self.stored), Wants::Nothing, out);
        }
        match next {
            Next::Complete => {}
            Next::Ask(next) => self.start_fetch(now, next, Vec::new(), false, out),
            Next::Pause => self.repair.expect_news(now.mono + self.settings.patience),
        }
    }

    /// Takes in the records of a page. `is_strange`: its sender has other rules than this member or does not compact, so what it left
    /// out may exist elsewhere.
    fn take_records(&mut self, page: &Page<'_>, from: &NodeName, mut takes_gap: bool, is_strange: bool) -> Taken {
        // A compacted log has too many holes to ask all members about each.
        let takes_doubted = takes_gap;
        for record in messages::records(page.records) {
            let read = record.and_then(|record| Ok((record, Record::read(record)?)));
            let before = |dot: Dot| Dot { seq: dot.seq - 1, ..dot };
            if let Ok((_, Record::Withheld(event))) = &read
                && page.is_dense
            {
                self.repair.doubted.raise(before(event.dot));
            }
            let doubted: Vec<_> = match &read {
                _ if self.repair.doubted.is_empty() => Vec::new(),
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
                    // After one gap, because another member may have the next event.
                    if !core::mem::take(&mut takes_gap) {
                        return Taken::Upto(event.dot);
                    }
                    self.take_gap(Vec::from([(event.dot, event.dot.seq)]));
                    true
                }
                Ok((_, Record::Gap(gap))) => {
                    let mut gap = self.unknown_part(gap);
                    // One note may name the events of several damaged records. The intact ones between them are still to come.
                    if !is_strange {
                        gap.iter().for_each(|&(first, last)| self.repair.doubted.raise(Dot { seq: last, ..first }));
                    }
                    gap.retain(|(first, _)| first.seq == self.taken.get(first.writer) + 1);
                    if let Some(&(first, last)) = gap.first() {
                        // Where not all may read everything, the sender may have asked only members without the right.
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

    /// A member does not have an event, because it may not read it: asks the next one. If none has it that can be reached, readers are told
    /// of a gap, but only after a while, and not while a replica that may have it is down.
    fn seek_event(&mut self, now: Now, from: (RunId, u64), dot: Dot, out: &mut Outcome) {
        let Stage::Fetching(fetching) = &mut self.repair.stage else { return };
        let mut short = core::mem::take(&mut fetching.short);
        let last = self.repair.sought.replace(dot);
        if last != Some(dot) && (fetching.received > 0 || last.is_none_or(|last| self.taken.covers(last))) {
            // Those that did not have the last one may have this one. Without progress, they would stop where they did before.
            short.clear();
        }
        short.push(from);
        let is_last = self.peers.live().all(|peer| short.iter().any(|(run, _)| *run == peer.run));
        // Under access rules the writer itself may be the only replica with the data, and it would count this one as a copy.
        let awaits_replica = self.access.is_some() && !self.peers.acks.replicas.missing().is_empty();
        if is_last && (self.repair.rounds < ROUNDS || awaits_replica) {
            self.repair.rounds += u32::from(!awaits_replica);
            self.repair.stage = Stage::Idle;
            return self.repair.expect_news(now.mono + self.settings.compare_soon);
        }
        if is_last && short.iter().all(|&(_, lost)| lost == UNKNOWN) {
            // Those that knew of it are gone.
            (self.repair.stage, self.repair.sought) = (Stage::Idle, None);
            return self.repair.expect_news(now.mono + self.settings.compare_soon);
        }
        self.ask_next(now, short, out);
    }

    // --- exchanges with a result ---

    /// Compares with one member now; `None`: with one that is chosen. Returns the number of the exchange, which is in
    /// [`Outcome::exchanged`] when it is over; `None`: there are too many already.
    pub fn exchange(&mut self, now: Now, with: Option<NodeName>, out: &mut Outcome) -> Option<u64> {
        let id = self.peers.begin_exchange(now, with, &self.stored)?;
        self.exchange_tick(now, out);
        Some(id)
    }

    pub(super) fn exchange_tick(&mut self, now: Now, out: &mut Outcome) {
        while let Some(with) = self.peers.next_exchange(now, &mut self.rng, &mut out.exchanged) {
            // One fetch at a time. Repair that nobody waits for begins anew afterwards. So does a fetch that is older than its exchange.
            let peers = &self.peers;
            let is_busy = matches!(&self.repair.stage, Stage::Fetching(f) if peers.is_exchanging_with(f.from, f.began));
            if !is_busy {
                self.start_fetch(now, with, Vec::new(), false, out);
            }
        }
    }

    fn unknown_part(&self, events: Vec<(Dot, u64)>) -> Vec<(Dot, u64)> {
        let unknown = |(first, last): (Dot, u64)| {
            let seq = first.seq.max(self.taken.get(first.writer).saturating_add(1));
            (seq <= last).then_some((Dot { seq, ..first }, last))
        };
        events.into_iter().filter_map(unknown).collect()
    }

    /// The missing events of a writer up to `last` that the member being asked may have lost.
    fn doubted_upto(&self, last: Dot) -> Option<(Dot, u64)> {
        let (known, seq) = (self.taken.get(last.writer), last.seq.min(self.repair.doubted.get(last.writer)));
        (known < seq).then(|| (Dot { seq: known + 1, ..last }, seq))
    }

    /// The sender's floor may also cover this member's own events. They are still stored here, so they stay above this floor.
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
        let (lost, recipient) = (self.scrub.lost.clone(), self.recipient(name));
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

/// What `floor` covers and `known` does not: of each writer, the first and the last.
fn lacking(known: &VersionVector, floor: &VersionVector) -> impl Iterator<Item = (Dot, u64)> {
    let lacking = floor.iter().filter(|&dot| !known.covers(dot));
    lacking.map(|dot| (Dot { seq: known.get(dot.writer) + 1, ..dot }, dot.seq))
}
