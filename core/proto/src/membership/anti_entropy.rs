//! Anti-entropy over the live members: it finds and repairs what rumors have missed.
//!
//! PING and ACK carry the fingerprint of the sender's live table (8 bytes), or in a quiet cluster a short hash of it. If two
//! are equal, nothing else is sent. If they differ, and no news under way explains that:
//!
//! ```text
//!   A ── DIGEST: sums of 2^b buckets ──► B     B compares them with its own
//!   A ◄─ SUMMARY of each unequal bucket ─ B     (run, incarnation, metadata version) of B's members in it
//!   A ── WANT what B has newer ─────────► B     and at once: RECORD, DEAD, LEFT where A knows better
//!   A ◄─ RECORD … ─────────────────────── B
//! ```
//!
//! So the cost depends on how many members differ, and not on the size of the table. When a burst of news has died
//! down, each member also compares fingerprints with one other, without waiting for its next probe. A new member
//! differs in everything, so it pulls the table part by part (TABLE_PULL). The receiver sets the pace.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::config::Membership;
use crate::cx::Cx;
use crate::id::RunId;
use crate::membership::entry_frames::EntryFrames;
use crate::membership::table::{Entry, Members};
use crate::outbox::Destination;
use crate::time::{Duration, Instant};
use crate::view::MemberState;
use crate::wire::frame::{BUCKET_BITS_MAX, Entries, Frame, SUMMARY_MAX, SummaryEntry};

/// After how many gossip intervals of uninterrupted news fingerprints are compared all the same.
const RESTLESS: u32 = 10;

/// How many members a bucket should have.
const BUCKET_AIM: usize = 8;

/// How many members with other tables are remembered. Chosen: enough to tell a split from a straggler.
const DISSENTERS_MAX: usize = 256;

/// How long they are remembered. Chosen: with the usual options, some dozens of members report their fingerprints in this time.
const DISSENT: Duration = Duration::from_secs(30);

impl SummaryEntry {
    fn of(e: &Entry) -> SummaryEntry {
        SummaryEntry { run: e.run, epoch: e.epoch, incarnation: e.incarnation, version: e.metadata.version() }
    }

    /// Whether it is ahead of what another node knows of the same run, in any field.
    fn surpasses(&self, other: &SummaryEntry) -> bool {
        self.epoch > other.epoch || self.incarnation > other.incarnation || self.version > other.version
    }
}

#[derive(Debug)]
pub struct AntiEntropy {
    /// False with `membership = partial`: then there is nothing to compare.
    lists_all: bool,
    /// The last known fingerprint of this node's table, and since when it has it.
    seen: u64,
    changed: Instant,
    /// The first change since the last comparison. In a cluster that never rests, the comparison does not wait for a
    /// pause.
    restless: Option<Instant>,
    /// When to compare fingerprints after news.
    compare: Option<Instant>,
    compared: Option<Instant>,
    /// The next difference counts although there is news, because there always is.
    overdue: bool,
    /// When to exchange digests, whatever the fingerprints are.
    periodic: Instant,
    asked: Option<Instant>,
    /// The member with which this node began its last exchange.
    pub partner: Option<Destination>,
    /// How many members this node knew better than the one that it compared with.
    pub told: u64,
    /// Members whose tables differ from this node's, with their fingerprints and when these arrived. Emptied when this node's
    /// table changes, because then nothing is known of them.
    dissenters: BTreeMap<RunId, (u64, Instant)>,
}

/// What is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Ping a member, to see whether the fingerprints agree.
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
            restless: None,
            compare: None,
            compared: None,
            overdue: false,
            periodic: now + periodic,
            asked: None,
            partner: None,
            told: 0,
            dissenters: BTreeMap::new(),
        }
    }

    /// When the live table last changed.
    pub fn changed(&self) -> Instant {
        self.changed
    }

    /// Whether the table differs from that of the last [`Self::on_change`]. Asked at the end of every turn.
    #[inline]
    pub fn has_changed(&self, members: &Members) -> bool {
        self.seen != members.fingerprint() && self.lists_all
    }

    pub fn on_change(&mut self, cx: &mut Cx<'_>, members: &Members) {
        self.seen = members.fingerprint();
        self.changed = cx.now.mono;
        self.dissenters.clear();
        if members.live_len() < 2 {
            // Without other members there is nothing to compare. Nothing counts as overdue when the first one joins.
            (self.restless, self.compare) = (None, None);
            return;
        }
        self.periodic = self.periodic.max(cx.now.mono);
        let since = *self.restless.get_or_insert(cx.now.mono);
        let quiet = cx.now.mono + cx.config.gossip_interval;
        let spaced = self.compared.map_or(quiet, |at| at + cx.config.gossip_interval * 2);
        let compare = quiet.max(spaced).min(since + cx.config.gossip_interval * RESTLESS);
        self.compare = (cx.config.sync_on_mismatch && cx.config.anti_entropy).then_some(compare);
    }

    /// An exchange is due now, however long ago the last one was.
    pub fn hurry(&mut self, now: Instant) {
        self.periodic = self.periodic.min(now);
    }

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
            self.overdue = self.restless.take().is_some_and(|at| now.since(at) >= cx.config.gossip_interval * RESTLESS);
            return Some(Due::Compare);
        }
        if self.periodic <= now {
            let interval = cx.config.sync_interval;
            // A quarter of jitter. Otherwise nodes that started together would always exchange at the same time.
            let jitter = cx.rng.below(crate::time::nanos(interval) / 4 + 1);
            self.periodic = now + interval - Duration::from_nanos(jitter);
            return cx.config.anti_entropy.then_some(Due::Exchange);
        }
        None
    }

    /// How many different tables there are, as far as this node knows: its own, and those of members that have reported another
    /// one lately.
    pub fn views(&self) -> usize {
        1 + self.dissenters.values().map(|&(fingerprint, _)| fingerprint).collect::<BTreeSet<_>>().len()
    }

    /// Whether that member has reported another table lately.
    pub fn dissents(&self, run: RunId) -> bool {
        self.dissenters.contains_key(&run)
    }

    /// How many members have reported another table lately, and how many are remembered at most.
    pub fn load(&self) -> (usize, usize) {
        (self.dissenters.len(), DISSENTERS_MAX)
    }

    /// Notes the fingerprint of a member's table. 0: it has sent none.
    pub fn note(&mut self, now: Instant, members: &Members, run: RunId, theirs: u64) {
        if !self.dissenters.is_empty() {
            self.dissenters.retain(|&other, &mut (_, at)| other != run && now.since(at) < DISSENT);
        }
        let differs = theirs != members.fingerprint() && theirs != 0 && self.lists_all;
        if differs && self.dissenters.len() < DISSENTERS_MAX {
            self.dissenters.insert(run, (theirs, now));
        }
    }

    /// A member's fingerprint arrived with its ACK.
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

    pub fn exchange(&mut self, cx: &mut Cx<'_>, members: &Members, with: Destination) {
        self.asked = Some(cx.now.mono);
        self.partner = Some(with);
        let bits = (members.live_len() / BUCKET_AIM).next_power_of_two().ilog2().min(BUCKET_BITS_MAX);
        let (mut sums, mut bytes) = ([0u32; 1 << BUCKET_BITS_MAX], [0u8; 4 << BUCKET_BITS_MAX]);
        let n = 1 << bits;
        members.sums(bits, &mut sums[..n]);
        for (sum, bytes) in sums[..n].iter().zip(bytes.chunks_exact_mut(4)) {
            bytes.copy_from_slice(&sum.to_le_bytes());
        }
        cx.out.send(with, &Frame::Digest { sums: &bytes[..4 * n] });
    }

    /// Answers with this node's members of each unequal bucket, beginning with a random one, within the byte budget.
    /// The next exchange finds the rest.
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
                Entries::push(buf, &SummaryEntry::of(e));
            }
            if budget == 0 {
                return;
            }
            budget = budget.saturating_sub(buf.len());
            cx.out.send(from, &Frame::Summary { bits, bucket: i as u32, entries: Entries(buf) });
        }
    }

    /// The other node's members of one bucket. This node asks for what the other knows better, and sends what it knows
    /// better itself.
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
        theirs.sort_unstable_by_key(|t| t.run);
        let newer = |t: &&SummaryEntry| match members.find(t.run).and_then(|p| members.get(p)) {
            None => true,
            Some(e) => t.incarnation > e.incarnation || e.is_live() && t.surpasses(&SummaryEntry::of(e)),
        };
        let runs = entry_frames.runs(theirs.iter().filter(newer).map(|t| t.run));
        if !runs.0.is_empty() {
            cx.out.send(from, &Frame::Want { runs });
        }
        let now = cx.now.mono;
        for (_, e) in members.in_bucket(bits, which) {
            let known = theirs.binary_search_by_key(&e.run, |t| t.run).map(|i| &theirs[i]);
            let better = known.map_or(true, |t| SummaryEntry::of(e).surpasses(t));
            if better && budget > 0 {
                let record = entry_frames.record(now, cx.config, e);
                budget -= 64 + record.state.0.len() as isize;
                cx.out.send(from, &Frame::Record(record));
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

    /// A new member pulls the table: sends records from its cursor on, and then the next cursor.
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
