//! Statistics of a replica, and the lag of its readers and groups. An [`Outline`] is captured under the log's lock, and
//! completed from the store.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::consumer_groups::{DotSet, GroupKey};
use super::positions::Positions;
use super::reader::{LogEvent, NUMBER_MAX};
use super::record::{Event, Record};
use super::replica::Log;
use super::retention::Cutoff;
use super::store::{Found, Store, Stored};
use super::total_order::{CUT_TOPIC, Tail};
use bruit_base::id::NodeName;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// What this member's replica of a log retains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct LogStats {
    pub events: u64,
    /// The number of writer IDs with stored records. Each opening of the log that appends has its own.
    pub writers: u64,
    /// The size of the stored records, as it counts towards `keep_bytes`.
    pub bytes: u64,
    /// When the first and the last event were created, in Unix milliseconds.
    pub oldest: Option<u64>,
    pub newest: Option<u64>,
}

/// A named reader of this member, or a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct ReaderStats {
    pub name: String,
    /// A reader's committed position. `None` for a group.
    pub position: Option<u64>,
    /// A group's topic prefix.
    pub topic: String,
    /// For a reader, the events of all topics after its position. For a group, its unfinished events in this replica.
    pub lag: u64,
    /// How many of a group's events were delivered and are not finished.
    pub unacked: u64,
    /// How many members have consumers of a group.
    pub members: u64,
}

#[derive(Debug)]
pub struct Outline {
    stats: LogStats,
    cutoff: Cutoff,
    positions: Positions,
    /// The range that contains the last event.
    tail: Range<u64>,
    purged: Arc<VersionVector>,
}

/// A reader or a group whose lag has yet to be counted from a position on.
#[derive(Debug)]
pub struct LagOutline(ReaderStats, DotSet, u64);

impl Log {
    pub fn outline(&self) -> Outline {
        let (end, purged) = (self.range().end, self.groups.purged.clone());
        let writers = self.stored.iter().filter(|&dot| !self.floor().covers(dot) && !purged.covers(dot)).count() as u64;
        let stats = LogStats { events: self.current_events(), writers, bytes: self.size().1, ..LogStats::default() };
        Outline {
            stats,
            positions: self.positions.clone(),
            cutoff: self.cutoff(&self.limits(), end),
            tail: self.index.seek_last(1)..end,
            purged,
        }
    }

    pub fn group_outlines(&self) -> Vec<LagOutline> {
        let outline = |(key, done, unacked, members): (&GroupKey, &DotSet, u64, usize)| {
            let (name, topic, members) = (key.name.clone(), key.prefix.clone(), members as u64);
            let from = self.index.first_unknown(&done.prefixes(), 0).unwrap_or(u64::MAX);
            LagOutline(ReaderStats { name, topic, unacked, members, ..ReaderStats::default() }, done.clone(), from)
        };
        self.groups.list().map(outline).collect()
    }

    pub fn reader_outline(&self, name: String, place: u64) -> LagOutline {
        let (lag, from) = match self.scrub.shuffles.position(place) {
            number if self.settings.is_ordered && number < NUMBER_MAX => {
                (self.ordered_until().saturating_sub(number).min(self.events()), u64::MAX)
            }
            position => (0, if self.positions.contains(position) { position } else { 0 }),
        };
        LagOutline(ReaderStats { name, position: Some(place), lag, ..ReaderStats::default() }, DotSet::default(), from)
    }
}

impl Outline {
    /// `first` is the start of [`Log::range`].
    pub fn stats(&self, store: &dyn Store, first: u64) -> Stored<LogStats> {
        let (start, mut stats) = (self.cutoff.clone().find(store, &self.positions)?, self.stats);
        each_event(store, first..self.tail.end, |position, event, _| {
            if self.cutoff.superseded.contains(&position) {
                return true;
            }
            stats.oldest = (position >= start && !self.purged.covers(event.dot)).then_some(event.created);
            stats.events = stats.events.saturating_sub(stats.oldest.is_none().into());
            stats.oldest.is_none()
        })?;
        each_event(store, self.tail.clone(), |_, event, _| {
            stats.newest = stats.oldest.and(Some(event.created));
            true
        })?;
        Ok(stats)
    }

    /// Computes the lag of all readers in one pass.
    pub fn readers(&self, store: &dyn Store, mut readers: Vec<LagOutline>) -> Stored<Vec<ReaderStats>> {
        // In total order, a lag is a difference of positions, of which some may be vacant.
        if self.positions.is_compacted && readers.iter().any(|reader| reader.0.lag > 0) {
            let places = Tail { count: u64::MAX, end: self.tail.end }.places(
                store,
                self.positions.start(),
                &self.cutoff.superseded,
            )?;
            for LagOutline(ReaderStats { lag, position, .. }, ..) in &mut readers {
                *lag = ((places.len() - places.partition_point(|&place| Some(place) < *position)) as u64).min(*lag);
            }
        }
        let start = self.cutoff.clone().find(store, &self.positions)?;
        let (mut lags, mut lag, mut end) =
            (BTreeMap::from_iter(readers.iter().map(|reader| (reader.2, 0))), 0, self.tail.end);
        for (&from, counted) in lags.iter_mut().rev() {
            each_event(store, from.max(start)..end, |position, event, _| {
                lag += u64::from(!self.purged.covers(event.dot) && !self.cutoff.superseded.contains(&position));
                true
            })?;
            (*counted, end) = (lag.min(self.stats.events), from.min(end));
        }
        Ok(readers
            .into_iter()
            .map(|LagOutline(stats, _, from)| ReaderStats { lag: stats.lag + lags[&from], ..stats })
            .collect())
    }

    pub fn group(&self, store: &dyn Store, LagOutline(mut stats, done, from): LagOutline) -> Stored<ReaderStats> {
        let key = GroupKey { name: stats.name.clone(), prefix: stats.topic.clone() };
        each_event(store, from..self.tail.end, |_, event, _| {
            stats.lag += u64::from(key.wants(event) && !done.contains(event.dot) && !self.purged.covers(event.dot));
            true
        })?;
        Ok(stats)
    }

    /// Finds a retained event in the span from [`Log::place_of`].
    pub fn event(&self, store: &dyn Store, dot: Dot, span: Range<u64>, is_own: bool) -> Stored<Option<LogEvent>> {
        let mut found = None;
        each_event(
            store,
            span.start.max(self.cutoff.clone().find(store, &self.positions)?)..span.end,
            |position, event, has_data| {
                if event.dot == dot
                    && has_data
                    && !self.cutoff.superseded.contains(&position)
                    && !self.purged.covers(dot)
                {
                    found = NodeName::new(event.author).ok().map(|member| LogEvent::new(event, member, is_own));
                }
                event.dot != dot
            },
        )?;
        Ok(found)
    }
}

/// Calls `f` with each application event, and whether it has its payload, until `f` returns false.
fn each_event(store: &dyn Store, range: Range<u64>, mut f: impl FnMut(u64, &Event<'_>, bool) -> bool) -> Stored<()> {
    if range.is_empty() {
        return Ok(());
    }
    store.read(range.start, &mut |position, found| {
        if let (Found::Record(bytes), true) = (found, position < range.end)
            && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
            && event.topic != CUT_TOPIC
        {
            return f(position, &event, Record::has_data(bytes));
        }
        position < range.end
    })
}
