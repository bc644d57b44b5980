//! Jobs that read or write the store, and therefore run without the log's lock.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::access::Recipient;
use super::consumer_groups::{GroupKey, Scan, Scanned};
use super::index::keep;
use super::messages::{self, Fetch, Page};
use super::positions::Positions;
use super::record::{Record, write_gap};
use super::recovery::CHECKPOINT;
use super::scrub::{Damage, Examination, Lost, Placed, Placement, Refill, Shuffles};
use super::store::{Found as Place, Store, Stored};
use super::total_order::{Draft, Drafted};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::sort;
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::Outgoing;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// A page of a compacted log scans at most this many current events, because each is checked against the store.
pub(super) const EXPECTED_MAX: usize = 4096;

#[derive(Debug)]
pub enum Job {
    Page(Box<Wanted>),
    Find(Sought),
    Scan(Box<Scan>),
    Draft(Box<Draft>),
    Examine(Box<Examination>),
    Place(Box<Placement>),
    /// A refill, keyed by the end of its span.
    Refill(u64, Refill),
    /// The positions whose events were restored or compacted. This is the last step of a restoration.
    Clear(Vec<u64>),
    /// Saves the encoded index for the next opening.
    KeepIndex(Vec<u8>),
    /// Saves the changed values, and then the checkpoint, which records how far the log is committed.
    Checkpoint {
        values: Vec<(&'static str, Vec<u8>)>,
        checkpoint: Vec<u8>,
        /// Compacted records. They are removed only after the checkpoint; otherwise an opening would consider them
        /// lost.
        surplus: Vec<u64>,
    },
    Cut {
        before: u64,
        index: Vec<u8>,
    },
}

/// A member's FETCH, with the state needed to serve it.
#[derive(Debug)]
pub struct Wanted {
    pub to: (RunId, NodeName),
    pub fetch: Fetch,
    /// The position at which to start reading, or `None` if the member lacks nothing.
    pub place: Option<u64>,
    /// There is no record from here to `place`.
    pub passed: u64,
    /// Records from here on are not committed.
    pub end: u64,
    pub positions: Positions,
    /// A repair may move events between two pages, so a page's cursor is aliased like a reader's offset.
    pub shuffles: Shuffles,
    /// In a compacted log, the next positions that must have a record.
    pub expected: Vec<u64>,
    /// See [`Page::doubted`].
    pub doubted: VersionVector,
    pub order: Vec<u8>,
    pub floor: VersionVector,
    pub known: VersionVector,
    /// This member has not caught up yet.
    pub is_newcomer: bool,
    pub lacks_history: bool,
    pub backlog: Vec<u8>,
    /// Damaged records that no member can supply.
    pub lost: Lost,
    /// Whether a position without a record gets repaired.
    pub refills: bool,
    /// A first page is sent even if it begins with a damaged record, because it tells the member what to wait for.
    pub may_be_empty: bool,
    /// Set if the log has access rules.
    pub recipient: Option<Recipient>,
}

/// A member's SEEK: single events, each with the range of positions that contains it.
#[derive(Debug)]
pub struct Sought {
    pub to: RunId,
    pub number: u64,
    pub places: Vec<(Dot, Range<u64>)>,
    /// This member knows of no loss among them.
    pub vouches: bool,
    pub recipient: Option<Recipient>,
}

/// Describes a page that was sent.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    pub to: RunId,
    /// The number of events in the page.
    pub count: u64,
    pub is_last: bool,
}

/// The result of a job.
#[derive(Debug, Default)]
pub struct Done {
    pub reply: Option<Outgoing>,
    pub served: Option<Served>,
    /// The follow-up request for the same member's next page.
    pub next: Option<((RunId, NodeName), Fetch)>,
    /// The position of a record that cannot be read.
    pub damaged: Option<u64>,
    /// Those of [`Wanted::expected`] that had no record.
    pub absent: Vec<u64>,
    pub scanned: Option<(GroupKey, Scanned)>,
    pub drafted: Option<Drafted>,
    pub examined: Option<Damage>,
    pub placed: Option<(u64, Placed)>,
    pub is_restored: bool,
    pub is_checkpointed: bool,
    /// The stored index now reaches this position.
    pub indexed_until: Option<u64>,
}

impl Job {
    /// `page` is the target message size in bytes. Pass the result to [`Log::done`](super::replica::Log::done).
    pub fn run(self, id: CollectionId, page: usize, store: &dyn Store) -> Stored<Done> {
        let mut done = Done::default();
        match self {
            Job::Page(wanted) => wanted.page(id, page, store, &mut done)?,
            Job::Scan(scan) => scan.run(page, store, &mut done)?,
            Job::Find(sought) => done.reply = Some(sought.find(id, page, store)?),
            Job::Draft(draft) => done.damaged = done.drafted.insert(draft.run(store)?).damaged,
            Job::Examine(examined) => done.examined = Some(examined.run(store)?),
            Job::Place(placement) => done.placed = Some((placement.damage.span.end, placement.run(store)?)),
            Job::Refill(span, refill) => done.placed = Some((span, refill.run(store)?)),
            Job::Clear(positions) => {
                store.clear_damage(&positions)?;
                done.is_restored = true;
            }
            Job::KeepIndex(index) => done.indexed_until = keep(store, &index)?,
            Job::Checkpoint { values, checkpoint, surplus } => {
                values.iter().try_for_each(|(name, value)| store.set(name, value))?;
                store.set(CHECKPOINT, &checkpoint)?;
                done.is_checkpointed = true;
                if !surplus.is_empty() {
                    store.remove(&surplus)?;
                }
            }
            Job::Cut { before, index } => {
                // Save the index first: a crash in between only leaves records that are cut again.
                done.indexed_until = keep(store, &index)?;
                store.cut(before)?;
            }
        }
        Ok(done)
    }
}

impl Wanted {
    /// A damaged record ends the page. If the page would begin with it, nothing is sent unless `may_be_empty` is set:
    /// the member retries, and the record may be repaired by then. Nor is a page sent if an expected record is absent,
    /// because the log must first decide whether that is a loss.
    fn page(self, id: CollectionId, bytes_max: usize, store: &dyn Store, done: &mut Done) -> Stored<()> {
        let (mut records, mut count, mut next, mut damaged) = (Vec::new(), 0, 0, None);
        let (mut has_lost, mut is_oversized) = (false, false);
        if let Some(place) = self.place {
            let (mut passed, mut expected) = (self.passed, self.expected.iter().copied().peekable());
            let limit = self.expected.get(EXPECTED_MAX - 1).copied().unwrap_or(u64::MAX);
            let mut is_lost_before = |position: u64| {
                done.absent.extend(core::iter::from_fn(|| expected.next_if(|&at| at < position)));
                expected.next_if_eq(&position);
                let hole = core::mem::replace(&mut passed, position.saturating_add(1))..position;
                !hole.is_empty() && !self.positions.is_compacted && self.positions.missed(hole) > 0
            };
            let mut after = place;
            let mut awaited_before = |position: u64| {
                let hole = core::mem::replace(&mut after, position.saturating_add(1))..position;
                (self.refills && !hole.is_empty()).then(|| self.lost.first_other(self.positions.slots(hole))).flatten()
            };
            store.read(place, &mut |position, found| {
                if position >= self.end {
                    return false;
                }
                if let Some(vacant) = awaited_before(position) {
                    (next, damaged, has_lost) = (vacant, Some(vacant), has_lost | is_lost_before(vacant));
                    return false;
                }
                has_lost |= is_lost_before(position);
                if position > limit {
                    next = limit + 1;
                    return false;
                }
                let record = match (found, self.lost.end(position).map(|_| self.lost.events(position))) {
                    (Place::Record(record), _) => record,
                    (Place::Damaged, Some(gap)) => {
                        has_lost = true;
                        if !gap.is_empty() {
                            let mut record = Vec::new();
                            write_gap(&mut Bytes(&mut record), gap);
                            messages::add(&mut records, &record);
                        }
                        return true;
                    }
                    (Place::Damaged, None) => {
                        (next, damaged) = (position, Some(position));
                        return false;
                    }
                };
                is_oversized |= record.len() > bytes_max;
                if records.len() + record.len() > bytes_max && !records.is_empty() {
                    next = position;
                    return false;
                }
                let seen = self.recipient.as_ref().map(|recipient| recipient.see(record));
                let record = seen.as_deref().unwrap_or(record);
                let dot = Record::dot(record);
                let is_wanted = match dot {
                    Some(dot) => !self.fetch.known.covers(dot),
                    None => matches!(Record::read(record), Ok(Record::Gap(_) | Record::Removed(_))),
                };
                if is_wanted {
                    count += u64::from(Record::has_data(record));
                    messages::add(&mut records, record);
                }
                true
            })?;
            if next == 0 {
                damaged = awaited_before(self.end);
                next = damaged.unwrap_or(0);
            }
            has_lost |= next == 0 && is_lost_before(self.end);
        }
        done.damaged = damaged;
        if damaged.is_some() && records.is_empty() && !self.may_be_empty || !done.absent.is_empty() {
            return Ok(());
        }
        let is_dense = self.positions.is_dense;
        let doubted = if has_lost && !is_dense { self.known.clone() } else { self.doubted };
        let is_edge = self.fetch.place == 0 || next == 0;
        let known = if is_edge { self.known } else { VersionVector::default() };
        let rules = self.recipient.as_ref().map_or(0, |recipient| recipient.access.fingerprint());
        let (to, number, start) = (self.to.0, self.fetch.number, self.fetch.place);
        let next = self.shuffles.place(next);
        // A record above the page size may fit only into an empty send queue, so it gets a request of its own.
        let goes_on = next != 0 && self.fetch.pages > 1 && !is_oversized;
        let page = Page {
            number,
            start,
            place: next,
            goes_on,
            floor: self.floor,
            known,
            records: &records,
            rules,
            is_of_newcomer: self.is_newcomer,
            lacks_history: self.lacks_history,
            is_dense,
            doubted,
            order: if is_edge { &self.order } else { &[] },
            backlog: if is_edge { &self.backlog } else { &[] },
        };
        let bytes = messages::page(id, &page);
        done.reply = Some(Outgoing { to, bytes, may_be_lost: false });
        done.served = Some(Served { to, count, is_last: next == 0 });
        if goes_on {
            let fetch =
                Fetch { number: number.wrapping_add(1), place: next, pages: self.fetch.pages - 1, ..self.fetch };
            done.next = Some((self.to, fetch));
        }
        Ok(())
    }
}

impl Sought {
    fn find(mut self, id: CollectionId, bytes_max: usize, store: &dyn Store) -> Stored<Outgoing> {
        let (mut bytes, mut is_full) = (messages::found(id, self.number), false);
        let mut places: Vec<_> = self.places.iter().map(|(dot, span)| ((span.start, span.end), *dot)).collect();
        sort(&mut places);
        for wanted in places.chunk_by(|a, b| a.0 == b.0) {
            let span @ (start, end) = wanted[0].0;
            store.read(start, &mut |position, found| {
                let is_gap =
                    |record| Record::dot(record).is_none() && matches!(Record::read(record), Ok(Record::Gap(_)));
                self.vouches &= matches!(found, Place::Record(record) if !is_gap(record));
                if let Place::Record(record) = found
                    && Record::dot(record).is_some_and(|dot| wanted.binary_search(&(span, dot)).is_ok())
                {
                    let seen = self.recipient.as_ref().map(|recipient| recipient.see(record));
                    messages::add(&mut bytes, seen.as_deref().unwrap_or(record));
                    // A reply with only placeholders would be mistaken for a complete one.
                    is_full = bytes.len() >= bytes_max && Record::has_data(record);
                }
                position + 1 < end && !is_full
            })?;
            if is_full {
                break;
            }
        }
        if self.vouches {
            messages::add(&mut bytes, messages::VOUCHER);
        }
        Ok(Outgoing { to: self.to, bytes, may_be_lost: false })
    }
}

/// Finds an event's record in a range of positions.
pub fn find(store: &dyn Store, dot: Dot, place: Range<u64>) -> Stored<Option<Vec<u8>>> {
    let mut record = None;
    store.read(place.start, &mut |position, found| {
        if let Place::Record(bytes) = found
            && Record::dot(bytes) == Some(dot)
        {
            record = Some(bytes.to_vec());
        }
        record.is_none() && position + 1 < place.end
    })?;
    Ok(record)
}
