//! Anti-entropy for the live members: finds and repairs updates that rumors missed.
//!
//! PING and ACK carry the 8-byte fingerprint of the sender's live table or, in a quiet cluster, a short hash of it. If
//! the fingerprints match, nothing else is sent. If they differ and no update in flight explains the difference:
//!
//! ```text
//!   A ── DIGEST: sums of 2^b buckets ──► B     B compares them with its own
//!   A ◄─ SUMMARY of each unequal bucket ─ B     (run, incarnation, metadata version) of B's members in it
//!   A ── WANT what B has newer ─────────► B     along with RECORD, DEAD, LEFT where A is newer
//!   A ◄─ RECORD … ─────────────────────── B
//! ```
//!
//! The cost therefore scales with the number of differing members, not with the size of the table. After a burst of
//! updates, each member also compares fingerprints with one peer instead of waiting for its next probe. A new member
//! differs in everything, so it pulls the table page by page (TABLE_PULL), at its own pace.

use alloc::vec::Vec;

use crate::membership::entry_frames::EntryFrames;
use crate::membership::table::{Entry, Members};
use bruit_base::config::Membership;
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::outbox::Destination;
use bruit_base::sorted::{SortedMap, SortedSet, sort_by_key};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::{BUCKET_BITS_MAX, Entries, Frame, SUMMARY_MAX, SummaryEntry};

/// Fingerprints are compared after this many gossip intervals of continuous updates, even without a lull.
const CHURN_INTERVALS: u32 = 10;

/// The target number of members per bucket.
const BUCKET_SIZE: usize = 8;

/// The maximum number of tracked members whose tables differ. Not derived: enough to tell a split from a straggler.
const DIVERGENT_MAX: usize = 256;

/// How long they are tracked. Not derived: with default options, a few dozen members report a fingerprint in this time.
const DIVERGENT_TTL: Duration = Duration::from_secs(30);

fn summarize(e: &Entry) -> SummaryEntry {
    SummaryEntry { run: e.run, epoch: e.epoch, incarnation: e.incarnation, version: e.metadata.version() }
}

#[derive(Debug)]
pub struct AntiEntropy {
    /// False with `membership = partial`, where tables are not comparable.
    lists_all: bool,
    /// The last observed fingerprint of the local table, and when it changed.
    seen: u64,
    changed: Instant,
    /// The first change since the last comparison. Bounds the wait for a lull under constant churn.
    churn_since: Option<Instant>,
    /// When to compare fingerprints after an update.
    compare: Option<Instant>,
    compared: Option<Instant>,
    /// Act on the next mismatch even though updates are in flight, because they never stop.
    overdue: bool,
    /// When to exchange digests regardless of fingerprints.
    periodic: Instant,
    asked: Option<Instant>,
    /// The peer of the last exchange that this node initiated.
    pub partner: Option<Destination>,
    /// The number of records sent because the peer's were missing or stale.
    pub told: u64,
    /// Members whose tables differ from ours, with each fingerprint and its arrival time. Cleared when the local table
    /// changes, which invalidates the comparisons.
    divergent: SortedMap<RunId, (u64, Instant)>,
}

/// The action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Ping a member to compare fingerprints.
    Compare,
    /// Exchange digests with a member.
    Exchange,
}

impl AntiEntropy {
    pub fn new(now: Instant, periodic: Duration, membership: Membership) -> AntiEntropy {
        AntiEntropy {
            lists_all: membership == Membership::Full,
            seen: 0,
            changed: now,
            churn_since: None,
            compare: None,
            compared: None,
            overdue: false,
            periodic: now + periodic,
            asked: None,
            partner: None,
            told: 0,
            divergent: SortedMap::new(),
        }
    }

    /// When the live table last changed.
    pub fn changed(&self) -> Instant {
        self.changed
    }

    /// Whether the table has changed since the last [`Self::on_change`]. Polled at the end of every turn.
    #[inline]
    pub fn has_changed(&self, members: &Members) -> bool {
        self.seen != members.fingerprint() && self.lists_all
    }

    pub fn on_change(&mut self, cx: &mut Cx<'_>, members: &Members) {
        self.seen = members.fingerprint();
        self.changed = cx.now.mono;
        self.divergent.clear();
        if members.live_len() < 2 {
            // A lone node has nothing to compare. Reset, so that nothing is overdue when the first peer joins.
            (self.churn_since, self.compare) = (None, None);
            return;
        }
        self.periodic = self.periodic.max(cx.now.mono);
        let since = *self.churn_since.get_or_insert(cx.now.mono);
        let quiet = cx.now.mono + cx.config.gossip_interval;
        let spaced = self.compared.map_or(quiet, |at| at + cx.config.gossip_interval * 2);
        let compare = quiet.max(spaced).min(since + cx.config.gossip_interval * CHURN_INTERVALS);
        self.compare = (cx.config.sync_on_mismatch && cx.config.anti_entropy).then_some(compare);
    }

    /// Makes an exchange due now, however recent the last one was.
    pub fn hurry(&mut self, now: Instant) {
        self.periodic = self.periodic.min(now);
    }

    #[inline]
    pub fn deadline(&self, members: &Members) -> Option<Instant> {
        if members.live_len() < 2 || !self.lists_all {
            return None;
        }
        Some(self.compare.map_or(self.periodic, |at| at.min(self.periodic)))
    }

    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Due> {
        if members.live_len() < 2 || !self.lists_all {
            return None;
        }
        let now = cx.now.mono;
        if self.compare.is_some_and(|at| at <= now) {
            self.compare = None;
            self.compared = Some(now);
            self.overdue =
                self.churn_since.take().is_some_and(|at| now.since(at) >= cx.config.gossip_interval * CHURN_INTERVALS);
            return Some(Due::Compare);
        }
        if self.periodic <= now {
            let interval = cx.config.sync_interval;
            // Up to 25 % of jitter keeps nodes that started together from exchanging in lockstep.
            let jitter = cx.rng.below(bruit_base::time::nanos(interval) / 4 + 1);
            self.periodic = now + interval - Duration::from_nanos(jitter);
            return cx.config.anti_entropy.then_some(Due::Exchange);
        }
        None
    }

    /// The number of distinct tables known to this node: its own, plus those that members reported recently.
    pub fn views(&self) -> usize {
        1 + self.divergent.values().map(|&(fingerprint, _)| fingerprint).collect::<SortedSet<_>>().len()
    }

    /// Whether the member recently reported a different table.
    pub fn dissents(&self, run: RunId) -> bool {
        self.divergent.contains_key(&run)
    }

    /// The number of members that recently reported a different table, and the limit.
    pub fn load(&self) -> (usize, usize) {
        (self.divergent.len(), DIVERGENT_MAX)
    }

    /// Records a member's fingerprint. 0 means that it sent none.
    pub fn note(&mut self, now: Instant, members: &Members, run: RunId, theirs: u64) {
        if !self.divergent.is_empty() {
            self.divergent.retain(|&other, &mut (_, at)| other != run && now.since(at) < DIVERGENT_TTL);
        }
        let differs = theirs != members.fingerprint() && theirs != 0 && self.lists_all;
        if differs && self.divergent.len() < DIVERGENT_MAX {
            self.divergent.insert(run, (theirs, now));
        }
    }

    /// Handles the fingerprint in an ACK.
    pub fn on_fingerprint(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, theirs: u64) {
        let now = cx.now.mono;
        from.run.into_iter().for_each(|run| self.note(now, members, run, theirs));
        let rest = cx.config.gossip_interval;
        let fresh = now.since(self.changed) < rest && !core::mem::take(&mut self.overdue);
        let explained = fresh || self.asked.is_some_and(|at| now.since(at) < rest);
        let is_wanted = cx.config.sync_on_mismatch && cx.config.anti_entropy;
        if theirs != members.fingerprint() && theirs != 0 && is_wanted && !explained {
            self.exchange(cx, members, from);
        }
    }

    #[inline]
    pub fn exchange(&mut self, cx: &mut Cx<'_>, members: &Members, with: Destination) {
        self.asked = Some(cx.now.mono);
        self.partner = Some(with);
        let bits = (members.live_len() / BUCKET_SIZE).next_power_of_two().ilog2().min(BUCKET_BITS_MAX);
        let (mut sums, mut bytes) = ([0u32; 1 << BUCKET_BITS_MAX], [0u8; 4 << BUCKET_BITS_MAX]);
        let n = 1 << bits;
        members.sums(bits, &mut sums[..n]);
        for (sum, bytes) in sums[..n].iter().zip(bytes.as_chunks_mut().0) {
            *bytes = sum.to_le_bytes();
        }
        cx.out.send(with, &Frame::Digest { sums: &bytes[..4 * n] });
    }

    /// Replies with a summary of each differing bucket, starting at a random one, until the byte budget is spent. The
    /// next exchange finds the rest.
    pub fn on_digest(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        entry_frames: &mut EntryFrames,
        from: Destination,
        sums: &[u8],
    ) {
        let n = sums.len() / 4;
        let bits = n.ilog2();
        let mut ours = [0u32; 1 << BUCKET_BITS_MAX];
        members.sums(bits, &mut ours[..n]);
        let first = cx.rng.index(n);
        let mut budget = cx.config.sync_packets * cx.config.max_datagram;
        for i in (0..n).map(|i| (first + i) % n) {
            if sums[4 * i..4 * i + 4] == ours[i].to_le_bytes() {
                continue;
            }
            let buf = entry_frames.scratch();
            for (_, e) in members.in_bucket(bits, i as u32).take(SUMMARY_MAX) {
                Entries::push(buf, &summarize(e));
            }
            if budget == 0 {
                return;
            }
            budget = budget.saturating_sub(buf.len());
            cx.out.send_repair(from, &Frame::Summary { bits, bucket: i as u32, entries: Entries(buf) });
        }
    }

    /// Handles the peer's summary of one bucket: requests the entries that are newer there, and sends those that are
    /// newer here.
    #[allow(clippy::too_many_arguments)] // A frame's fields, not a design.
    pub fn on_summary(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        entry_frames: &mut EntryFrames,
        from: Destination,
        bits: u32,
        which: u32,
        entries: Entries<'_>,
    ) {
        let mut budget = (cx.config.sync_packets * cx.config.max_datagram) as isize;
        let mut theirs: Vec<SummaryEntry> = entries.iter().collect();
        sort_by_key(&mut theirs, |t| t.run);
        let newer = |t: &&SummaryEntry| match members.find(t.run).and_then(|p| members.get(p)) {
            None => true,
            Some(e) => t.incarnation > e.incarnation || e.is_live() && t.surpasses(&summarize(e)),
        };
        let runs = entry_frames.runs(theirs.iter().filter(newer).map(|t| t.run));
        if !runs.0.is_empty() {
            cx.out.send(from, &Frame::Want { runs });
        }
        let now = cx.now.mono;
        for (_, e) in members.in_bucket(bits, which) {
            let known = theirs.binary_search_by_key(&e.run, |t| t.run).map(|i| &theirs[i]);
            let better = known.map_or(true, |t| summarize(e).surpasses(t));
            if better && budget > 0 {
                let record = entry_frames.record(now, cx.config, e);
                budget -= 64 + record.state.0.len() as isize;
                cx.out.send_repair(from, &Frame::Record(record));
                self.told += 1;
            }
        }
        for t in &theirs {
            let gone = members.find(t.run).and_then(|p| members.get(p));
            if let Some(e) = gone.filter(|e| e.status >= MemberState::Dead && t.incarnation <= e.incarnation) {
                cx.out.send(from, &entry_frames.status(now, e, core::iter::empty()));
            }
        }
    }

    /// Serves a new member's table pull: sends records starting at `cursor`, followed by the next cursor.
    pub fn on_table_pull(
        &self,
        cx: &mut Cx<'_>,
        members: &Members,
        entry_frames: &mut EntryFrames,
        from: Destination,
        cursor: u32,
    ) {
        let mut budget = (cx.config.sync_packets * cx.config.max_datagram) as isize;
        for (peer, e) in members.from_slot(cursor) {
            if budget <= 0 {
                cx.out.send(from, &Frame::TableNext { cursor: peer.slot });
                return;
            }
            if !e.is_live() || Some(e.run) == from.run {
                continue;
            }
            let record = entry_frames.record(cx.now.mono, cx.config, e);
            budget -= 64 + record.state.0.len() as isize;
            cx.out.send(from, &Frame::Record(record));
        }
        cx.out.send(from, &Frame::TableNext { cursor: 0 });
    }
}
