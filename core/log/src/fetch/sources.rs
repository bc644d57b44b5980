//! Chooses a source among members with different retention. A replica accepts a gap only after it has asked every
//! member that may have the events, or if its own retention or a purge would have removed them too.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::lacking;
use crate::messages::{self, Page};
use crate::mutants::Mutant;
use crate::record::Record;
use crate::replica::{Log, Outcome};
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::{Duration, Instant, Now};
use bruit_data::replication::version_vector::{Dot, VersionVector};

const WARN_EVERY: Duration = Duration::from_secs(60);

/// Any gap is worse than compaction, which keeps the latest event of each topic.
pub(super) const GAP_WEIGHT: u64 = 1 << 24;

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The absent members that may have the next events.
    pub awaited: Vec<NodeName>,
    /// The events that this replica would have kept and never got, since the last warning.
    unreported: u64,
    warn_at: Instant,
}

impl Log {
    pub fn awaited_for_gap(&self) -> &[NodeName] {
        &self.fetches.gaps.awaited
    }

    pub fn take_gap_warning(&mut self, now: Instant) -> Option<String> {
        let gaps = Some(&mut self.fetches.gaps).filter(|gaps| gaps.unreported > 0 && gaps.warn_at <= now)?;
        gaps.warn_at = now + WARN_EVERY;
        let count = core::mem::take(&mut gaps.unreported);
        Some(format!(
            "{count} events are lost: the other members removed them before this one had stored them; keep events longer there"
        ))
    }

    /// This replica continues without events that `source` has removed.
    pub(super) fn count_lost(&mut self, source: &NodeName, missing: &[(Dot, u64)]) {
        if !self.settings.keep.is_tight() && self.peers.acks.replicas.outlasts(source) {
            let unpurged = |&(first, last): &(Dot, u64)| {
                last.saturating_sub(self.groups.purged.get(first.writer).max(first.seq - 1))
            };
            self.fetches.gaps.unreported =
                missing.iter().map(unpurged).fold(self.fetches.gaps.unreported, u64::saturating_add);
        }
    }

    /// How many events a page leaves out that another member may have, and the last of each writer.
    pub(super) fn omissions(&self, source: &NodeName, page: &Page<'_>) -> Option<(u64, VersionVector)> {
        let replicas = &self.peers.acks.replicas;
        // Damage and access rules have a search of their own.
        let is_plain = page.doubted.is_empty() && self.access.is_none() && !self.rules.lack(Mutant::CopiesCompacted);
        // A fetch can begin before the member table shows the source and its retention.
        let is_known = || self.peers.live().any(|peer| peer.name == *source);
        if page.is_dense || !is_plain || !replicas.compacts_less_than(source) && is_known() {
            return None;
        }
        let (mut passed, mut omitted, mut count) = (self.taken.clone(), VersionVector::default(), 0u64);
        let mut omit = |passed: &VersionVector, last: Dot| {
            if !passed.covers(last) {
                count = count.saturating_add(last.seq - passed.get(last.writer));
                omitted.raise(last);
            }
        };
        for record in messages::records(page.records).flatten().flat_map(Record::read) {
            match record {
                Record::Event(event) => {
                    event
                        .seen
                        .iter()
                        .chain([&Dot { seq: event.dot.seq - 1, ..event.dot }])
                        .for_each(|&dot| omit(&passed, dot));
                    passed.raise(event.dot);
                }
                Record::Removed(runs) => runs.iter().for_each(|&(first, seq)| omit(&passed, Dot { seq, ..first })),
                _ => {}
            }
        }
        page.known.iter().filter(|_| page.place == 0).for_each(|last| omit(&passed, last));
        (count > 0).then_some((count.min(GAP_WEIGHT - 1), omitted))
    }

    /// The current source lacks this many of the missing events. Asks the next member, and finally accepts a gap from
    /// the one that retains the most.
    pub(super) fn ask_next(&mut self, now: Now, current: (RunId, u64), out: &mut Outcome) {
        let mut short = core::mem::take(&mut self.fetches.current.short);
        short.push(current);
        let asked: Vec<RunId> = short.iter().map(|&(run, _)| run).collect();
        // Only a former replica may have the payloads that the rules withheld from the others.
        let former = self.peers.live().map(|peer| peer.run).find(|run| self.holds_all && !asked.contains(run));
        if let Some(next) = self.peers.draw(&mut self.rng, &asked).or(former) {
            return self.start_fetch(now, next, short, false, out);
        }
        self.repair.stop();
        let live =
            short.iter().filter_map(|&(run, lost)| Some((self.peers.live().find(|peer| peer.run == run)?, lost)));
        let Some((best, _)) = live.min_by_key(|&(_, lost)| lost) else { return };
        let (replicas, source) = (&self.peers.acks.replicas, best.run);
        let is_unpurged = |(first, seq)| !self.groups.purged.covers(Dot { seq, ..first });
        let is_wanted = replicas.outlasts(&best.name)
            && lacking(&self.taken, &self.fetches.cut_off).any(is_unpurged)
            && !self.rules.lack(Mutant::AwaitsNoStore);
        self.fetches.gaps.awaited = replicas.absent_beyond(&best.name).filter(|_| is_wanted).cloned().collect();
        if is_wanted && !replicas.knows_absent() {
            self.repair.compare_by(now.mono + self.settings.patience);
        } else if self.fetches.gaps.awaited.is_empty() {
            self.start_fetch(now, source, Vec::new(), true, out);
        } else {
            self.repair.compare_by(now.mono + self.settings.compare_soon);
        }
    }

    /// Before this replica takes the place of a holder, a fetch must show that it lacks nothing.
    pub(crate) fn review_holders(&mut self, now: Now, out: &mut Outcome) {
        self.review_history(now, out);
        if self.may_replace_holders() && self.repair.is_idle() {
            match self.peers.draw(&mut self.rng, &[]) {
                Some(from) => self.fetch_from(now, from, out),
                None => self.replace_holders(now),
            }
        }
    }

    pub(super) fn replace_holders(&mut self, now: Now) {
        if self.may_replace_holders() {
            self.peers.acks.replicas.release_replaceable(now.mono);
        }
    }

    fn may_replace_holders(&self) -> bool {
        let acks = &self.peers.acks;
        acks.replicas.replaceable().next().is_some()
            && self.is_complete()
            && !self.lacks_history()
            && acks.unmet.is_covered_by(&self.stored)
            && self.fetches.gaps.awaited.is_empty()
            && !(acks.is_leaving() || acks.is_read_only || self.is_repairing() || self.failure().is_some())
    }
}
