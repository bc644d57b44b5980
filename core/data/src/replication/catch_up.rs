//! Prevents a replica whose first catch-up was interrupted from appearing complete.
//!
//! The first page of a fetch shows what its sender has. Until the replica has that too, it has a *backlog*, which it
//! stores with its data and passes on with its pages. Neither a restart nor another newcomer therefore mistakes a
//! partial copy for a complete one.
//!
//! | when nobody has more to offer, and | the replica |
//! |---|---|
//! | it has the whole backlog | is complete |
//! | a source is down but still in the replica set or a holder, and no complete replica has answered | waits |
//! | otherwise | reports a [`Shortfall`], and is complete afterwards |
//!
//! A log whose disk has lost its last events also has a backlog. It does not know who has them, so every replica is a
//! source.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ack_messages::{self, Frontier};
use super::enrollment::{Enrollment, Mutant};
use super::unheard_seed::UnheardSeed;
use super::unreached::Unreached;
use super::version_vector::{Dot, VersionVector};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::Instant;

/// The maximum number of sources to wait for. Not derived.
const SOURCES_MAX: usize = 16;

/// How many writers a page's backlog names. One missing write is enough to expose a partial copy.
const SENT_WRITERS_MAX: usize = 1024;

/// The corresponding limit for a request to park, which must stay small.
const ANNOUNCED_WRITERS_MAX: usize = 16;

/// How many writers a replica takes from the backlogs of others.
const WRITERS_MAX: usize = 64 << 10;

/// How many times a replica retries before it reports a shortfall, because the writes or the replica set may be in
/// flight. Not derived.
const RETRIES: u32 = 4;

/// The same while a live member has a seat, but is not listed as a replica. Not derived: several gossip rounds.
const METADATA_RETRIES: u32 = 25;

/// What a replica lacks, as it is sent and stored. An empty part follows if a disk has lost some of it. If it is
/// [empty](Backlog::is_empty), its sources are those of [`Unreached`]. In a page, one without sources marks an
/// [`UnheardSeed`].
#[derive(Debug, Serialize, Deserialize)]
struct Backlog {
    sources: Vec<String>,
    writes: Frontier,
    is_unmeasured: bool,
}

impl Backlog {
    fn is_empty(&self) -> bool {
        self.writes.is_empty() && !self.is_unmeasured
    }

    fn names(&self) -> impl Iterator<Item = NodeName> {
        self.sources.iter().filter_map(|name| NodeName::new(name).ok())
    }
}

fn unreached_in(backlog: &[u8]) -> Vec<NodeName> {
    let backlog = ack_messages::read(backlog).ok().flatten().filter(Backlog::is_empty);
    backlog.iter().flat_map(Backlog::names).collect()
}

fn is_only_doubt(backlog: &[u8]) -> bool {
    ack_messages::read::<Backlog>(backlog).ok().flatten().is_some_and(|it| it.is_empty() && it.sources.is_empty())
}

/// Whether a disk has lost some of this backlog.
pub fn shows_loss(backlog: &[u8]) -> bool {
    let rest = ack_messages::split::<Backlog>(backlog).ok().flatten().map(|(_, rest)| rest);
    matches!(rest.map(ack_messages::read), Some(Ok(Some(()))))
}

/// What a page of a collection or a log says about its sender.
pub struct Page<'a> {
    pub from: &'a NodeName,
    /// The sender's version vector, on the first page of a fetch.
    pub offered: Option<&'a VersionVector>,
    pub has_more: bool,
    pub backlog: &'a [u8],
}

/// Why a replica becomes complete although it may lack data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// It has only part of what these members had.
    Interrupted(Vec<NodeName>),
    /// Its disk, or that of its source, has lost writes that no replica has.
    Lost,
    /// It began empty, and neither it nor its sources have reached a complete replica, while these are down.
    Unreached(Vec<NodeName>),
    /// It began empty and has found no earlier data, while it has never reached one of its seeds.
    SilentSeed,
}

#[derive(Debug, Default)]
pub struct CatchUp {
    /// The source of the fetch in progress, and its version vector.
    fetch: Option<(NodeName, VersionVector)>,
    /// What the sources of earlier fetches had, and which of them were interrupted.
    expected: VersionVector,
    sources: SortedSet<NodeName>,
    /// A source did not say what it has: its first page never came, or is of a log from release 0.1.1.
    is_unmeasured: bool,
    /// A disk has lost some of `expected`. A complete replica may never have had those writes, so its answer does not
    /// end the wait.
    has_lost: bool,
    /// This opening or an earlier one has been complete. Such a copy is merely stale, so it does not wait for the
    /// sources of others.
    was_whole: bool,
    has_met_complete: bool,
    unreached: Unreached,
    retries: u32,
    metadata_retries: u32,
    shortfall: Option<Shortfall>,
    has_given_up: bool,
    has_reported: bool,
    unheard_seed: UnheardSeed,
    /// A program waits for this catch-up before it reads, so it is worth a few more round trips.
    pub is_awaited: bool,
    /// Whether the backlog must be stored, and whether the stored one is out of date.
    is_stored: bool,
    is_unsaved: bool,
}

impl CatchUp {
    /// Starts from the bytes of [`CatchUp::store`].
    pub(super) fn resume(&mut self, stored: &[u8], is_resumed: bool) {
        self.inherit(stored);
        (self.was_whole, self.is_unsaved) = (is_resumed && !self.is_stored, self.has_lost);
        if self.was_whole {
            self.unheard_seed.on_origin();
        }
    }

    /// Records that the store once had these writes, and has lost some. Call it before the replica set is resumed.
    pub fn expect_lost(&mut self, writes: impl Iterator<Item = Dot>) {
        writes.for_each(|dot| self.expected.raise(dot));
        (self.has_lost, self.is_stored) = (true, true);
    }

    /// Whether it must ask every live replica, instead of one that is complete.
    pub fn seeks_lost(&self, known: &VersionVector) -> bool {
        self.has_lost && !known.covers_all(&self.expected)
    }

    /// Call it before a page is applied. `known`: what this replica has.
    pub fn on_page(&mut self, Page { from, offered, has_more, backlog }: Page<'_>, known: &VersionVector) {
        let backlog = if is_only_doubt(backlog) { &[] } else { backlog };
        self.inherit(backlog);
        let Some(offered) = offered else { return };
        // A retry replaces its first attempt.
        self.fetch.take_if(|(source, before)| source == from && offered.covers_all(before));
        self.abandon_fetch();
        // Another partial copy is not a source of the writes that both are waiting for.
        let is_news = |dot| !known.covers(dot) && (backlog.is_empty() || !self.expected.covers(dot));
        if offered.iter().any(is_news) || has_more && offered.is_empty() {
            self.fetch = Some((from.clone(), offered.clone()));
            (self.is_stored, self.is_unsaved) = (self.is_stored || has_more, self.is_unsaved || has_more);
        }
    }

    /// The first page may be queued behind those of other collections. If it never comes, the fetch was interrupted too.
    pub(super) fn on_busy(&mut self, from: &NodeName) {
        if self.fetch.is_none() && !self.was_whole {
            self.fetch = Some((from.clone(), VersionVector::default()));
        }
    }

    /// Call it once the last page is applied.
    pub fn on_last_page(&mut self, from: &NodeName, is_complete: bool, backlog: &[u8], known: &VersionVector) {
        let unreached = unreached_in(backlog);
        let is_complete = is_complete && unreached.is_empty();
        self.unreached.on_fetched(from, is_complete, unreached);
        if let Some((_, mut offered)) = self.fetch.take_if(|(source, _)| source == from) {
            // A collection's first page can be ahead of its last one. A log's events may still be on their way to the
            // store.
            offered.meet(known);
            self.expected.join(&offered);
        }
        self.has_met_complete |= is_complete;
        if self.is_awaited && is_only_doubt(backlog) {
            self.unheard_seed.inherit();
        }
        self.unheard_seed.on_fetched(from);
        if is_complete && backlog.is_empty() {
            self.unheard_seed.on_origin();
        }
        self.is_unmeasured &= !is_complete && !self.sources.contains(from);
    }

    /// Like `on_last_page`, for a fetch from a complete replica after the first catch-up.
    pub fn on_later_fetch(&mut self, from: &NodeName, backlog: &[u8]) {
        self.unheard_seed.on_fetched(from);
        if backlog.is_empty() {
            self.unheard_seed.on_origin();
        }
        if !self.unreached.is_empty() {
            self.unreached.on_fetched(from, true, unreached_in(backlog));
            self.is_unsaved |= self.unreached.is_empty();
        }
    }

    /// A silent replica must not hold up the first catch-up.
    pub(super) fn on_silence(&mut self, name: &NodeName) {
        if !self.was_whole && !self.unreached.is_empty() {
            self.unreached.skip(name);
        }
    }

    pub(super) fn review_unreached(&mut self, replicas: &Enrollment) {
        if !self.unreached.is_empty() {
            self.unreached.review(replicas, self.was_whole);
            self.is_unsaved |= self.unreached.is_empty();
        }
    }

    pub(super) fn unasked_source(&self, replicas: &Enrollment) -> Option<RunId> {
        self.unreached.next_source(replicas).or_else(|| self.unheard_seed.next_source(replicas))
    }

    /// Merges the backlog of a replica whose data this one copies.
    pub fn inherit(&mut self, bytes: &[u8]) {
        let (Ok(Some(backlog)), false) = (ack_messages::read::<Backlog>(bytes), self.has_met_complete) else {
            return;
        };
        let before = (self.expected.fingerprint(), self.sources.len(), self.is_stored);
        let room = WRITERS_MAX.saturating_sub(self.expected.len());
        backlog.writes.dots().take(room).for_each(|dot| self.expected.raise(dot));
        self.is_unmeasured |= backlog.is_unmeasured;
        self.has_lost |= shows_loss(bytes);
        self.was_whole &= !self.has_lost;
        if !self.was_whole {
            if backlog.is_empty() {
                self.unreached.inherit(backlog.names());
            } else {
                backlog.names().for_each(|name| self.add_source(name));
            }
            self.is_stored = true;
            self.is_unsaved |= before != (self.expected.fingerprint(), self.sources.len(), true);
        }
    }

    /// The sources that may return with the rest.
    pub fn awaited<'a>(&'a self, replicas: &'a Enrollment) -> impl Iterator<Item = &'a NodeName> {
        let is_open = (self.has_lost || !self.has_met_complete)
            && !self.has_given_up
            && replicas.stores().is_none()
            && !replicas.rules.lack(Mutant::AwaitsNoSource);
        replicas.absent().filter(move |&name| is_open && self.sources().any(|source| source == name))
    }

    pub fn has_unreached(&self) -> bool {
        !self.unreached.is_empty()
    }

    /// The earlier replicas that this copy has never reached, and that may return with their data.
    pub fn unreached<'a>(&'a self, replicas: &'a Enrollment, is_empty: bool) -> impl Iterator<Item = &'a NodeName> {
        let later = self.unheard_seed.awaited(replicas).filter(move |_| is_empty);
        self.unreached.awaited(replicas).chain(later).filter(|_| !replicas.rules.lack(Mutant::OpensWithoutUnreached))
    }

    /// Returns whether the catch-up may end. Call it when no replica has more to offer, and again after a pause if it
    /// returns `false`. A shortfall adds such a pause, so that the application learns of it before it reads.
    pub fn may_complete(&mut self, replicas: &Enrollment, known: &VersionVector) -> bool {
        self.abandon_fetch();
        if self.has_given_up {
            return true;
        }
        // Pages can arrive before the member table, which may list other replicas or declared stores.
        if !replicas.has_peers() {
            return false;
        }
        if self.seeks_lost(known) {
            self.sources = replicas.absent().take(SOURCES_MAX).cloned().collect();
        }
        if self.is_unmeasured || !known.covers_all(&self.expected) {
            if self.awaited(replicas).next().is_some() {
                return false;
            }
            self.retries += 1;
            if self.retries <= RETRIES {
                return false;
            }
            self.has_given_up = true;
            let interrupted = Shortfall::Interrupted(self.sources.iter().cloned().collect());
            self.shortfall = Some(if self.has_lost { Shortfall::Lost } else { interrupted });
        } else if !(self.has_reported || self.has_met_complete || self.was_whole || self.has_lost) {
            // A seat can overtake the metadata that shows its opening, and its member is then not down.
            // Other newcomers can also answer before the witnesses, who alone know the dead replicas.
            let is_early = replicas.awaits_metadata(&|_| true)
                || self.is_awaited
                    && !replicas.rules.lack(Mutant::OutrunsWitnesses)
                    && (replicas.is_searching(&|_| true) || replicas.awaits_seed());
            if is_early && self.metadata_retries < METADATA_RETRIES {
                self.metadata_retries += 1;
                return false;
            }
            self.review_unreached(replicas);
            if self.unreached.is_empty() {
                self.unreached.begin(replicas);
            }
            let down = Vec::from_iter(self.unreached.names().cloned());
            self.shortfall = (!down.is_empty()).then_some(Shortfall::Unreached(down));
        }
        if replicas.rules.lack(Mutant::ForgetsUnreached) {
            self.unreached = Unreached::default();
        }
        self.shortfall.take_if(|_| replicas.rules.lack(Mutant::HidesShortfall));
        self.has_reported |= self.shortfall.is_some();
        self.shortfall.is_none()
    }

    /// A majority of the declared stores has nothing more, which settles every doubt but a loss.
    pub(super) fn on_synced(&mut self, known: &VersionVector) {
        self.shortfall = self.seeks_lost(known).then_some(Shortfall::Lost);
        (self.has_met_complete, self.unreached) = (true, Unreached::default());
        self.unheard_seed.on_origin();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.unheard_seed.deadline()
    }

    /// A seed has `join_timeout` to answer, so that shortfall can follow the end of the catch-up.
    pub fn take_shortfall(&mut self, now: Instant, replicas: &Enrollment) -> Option<Shortfall> {
        self.shortfall.take().or_else(|| self.unheard_seed.take_warning(now, replicas).then_some(Shortfall::SilentSeed))
    }

    /// Ends the catch-up. The store must hold the data no later than it drops the backlog.
    pub(super) fn end(&mut self, replicas: &mut Enrollment) {
        if !self.has_met_complete {
            replicas.note_unheard();
        }
        let mut unreached = core::mem::take(&mut self.unreached);
        unreached.ask_again();
        let is_unsaved = self.is_stored || self.is_unsaved || !unreached.is_empty();
        let mut unheard_seed = core::mem::take(&mut self.unheard_seed);
        unheard_seed.on_settled(replicas, self.has_reported);
        let is_awaited = self.is_awaited;
        *self = CatchUp { is_unsaved, is_awaited, unheard_seed, was_whole: true, unreached, ..CatchUp::default() };
        self.review_unreached(replicas);
    }

    /// The backlog for a page. Empty if `known` covers it, and no replica or seed is unreached.
    pub fn to_send(&self, known: &VersionVector) -> Vec<u8> {
        let backlog = self.backlog(known, SENT_WRITERS_MAX);
        let is_done = backlog.is_empty() && backlog.sources.is_empty() && !self.unheard_seed.is_in_doubt();
        if is_done { Vec::new() } else { self.append(Vec::new(), &backlog) }
    }

    /// The last expected write of each writer for which this replica lacks writes.
    pub fn lacking(&self, known: &VersionVector) -> VersionVector {
        let mut lacking = VersionVector::default();
        self.backlog(known, SENT_WRITERS_MAX).writes.dots().for_each(|dot| lacking.raise(dot));
        lacking
    }

    /// Appends the backlog of an empty replica that is asked to copy this one, which may fail before its first page.
    pub fn announce(&self, bytes: Vec<u8>, me: &NodeName, known: &VersionVector) -> Vec<u8> {
        let lacking = self.lacking(known);
        let source = self.sources().next().filter(|_| !lacking.is_empty()).unwrap_or(me);
        let writes = lacking.iter().chain(known.iter()).take(ANNOUNCED_WRITERS_MAX).collect();
        ack_messages::append(bytes, &Backlog { sources: [source.as_str().into()].into(), writes, is_unmeasured: false })
    }

    pub fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// Appends the backlog to a record for the store. Even an empty one shows that the catch-up has not ended.
    pub(super) fn store(&mut self, record: Vec<u8>) -> Vec<u8> {
        (self.is_stored, self.is_unsaved) = (self.is_stored || !self.was_whole, false);
        match self.is_stored || !self.unreached.is_empty() {
            true => self.append(record, &self.backlog(&VersionVector::default(), WRITERS_MAX)),
            false => record,
        }
    }

    fn append(&self, bytes: Vec<u8>, backlog: &Backlog) -> Vec<u8> {
        let bytes = ack_messages::append(bytes, backlog);
        if self.has_lost && !backlog.is_empty() { ack_messages::append(bytes, &()) } else { bytes }
    }

    fn backlog(&self, known: &VersionVector, writers_max: usize) -> Backlog {
        let offered = self.fetch.iter().flat_map(|(_, offered)| offered.iter());
        let backlog = Backlog {
            sources: Vec::new(),
            writes: self.expected.iter().chain(offered).filter(|&dot| !known.covers(dot)).take(writers_max).collect(),
            is_unmeasured: self.is_unmeasured || self.fetch.as_ref().is_some_and(|(_, offered)| offered.is_empty()),
        };
        let text = |name: &NodeName| name.as_str().into();
        let sources = match backlog.is_empty() {
            true => self.unreached.names().map(text).collect(),
            false => self.sources().map(text).collect(),
        };
        Backlog { sources, ..backlog }
    }

    fn sources(&self) -> impl Iterator<Item = &NodeName> {
        self.sources.iter().chain(self.fetch.iter().map(|(source, _)| source))
    }

    fn abandon_fetch(&mut self) {
        if let Some((source, offered)) = self.fetch.take() {
            self.expected.join(&offered);
            self.is_unmeasured |= offered.is_empty();
            self.add_source(source);
        }
    }

    fn add_source(&mut self, name: NodeName) {
        if self.sources.len() < SOURCES_MAX {
            self.sources.insert(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::version_vector::Writer;
    use bruit_base::time::Duration;

    #[test]
    fn a_fetch_completes_no_replica_that_has_not_seen_the_member_table() {
        let mut replicas = Enrollment::new(Writer::new(1).unwrap(), Duration::from_millis(200));
        let (mut catch_up, known) = (CatchUp::default(), VersionVector::default());
        catch_up.on_last_page(&NodeName::new("store").unwrap(), true, &[], &known);
        assert!(!catch_up.may_complete(&replicas, &known));
        replicas.set_peers(Instant::ZERO, Vec::new());
        assert!(catch_up.may_complete(&replicas, &known));
    }
}
