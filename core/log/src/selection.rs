//! Which events a reader wants, and where in the store it can start.

use alloc::string::String;

use super::record::Event;
use super::replica::Log;
use bruit_data::replication::version_vector::{Dot, Writer};

/// The index holds arrival times, so a search by time allows for a writer's clock to be this far ahead, in
/// milliseconds.
const SKEW_MAX: u64 = 60_000;

/// Selects events of a log. An event must meet all conditions, and the default selects all events.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Selection {
    /// The topic prefix.
    pub topic: String,
    /// Selects events created at or after this time, in Unix milliseconds by the writer's clock.
    pub since: u64,
    /// Selects events created before this time.
    pub until: Option<u64>,
    /// Selects events that this member wrote.
    pub member: Option<String>,
    pub writer: Option<Writer>,
    /// Selects events with a higher sequence number than this.
    pub after: u64,
    /// A reader without a position starts this many events before the end, counting all topics. With 0 it gets only new
    /// events.
    pub last: Option<u64>,
}

impl Selection {
    pub fn of_topic(prefix: &str) -> Selection {
        Selection { topic: prefix.into(), ..Selection::default() }
    }

    /// An empty prefix is not compared: `memcmp` would get a dangling pointer and issue a masked load from it. With
    /// AVX-512, that costs more than everything else that a reader does with an event.
    pub(super) fn matches(&self, event: &Event<'_>) -> bool {
        (self.topic.is_empty() || event.topic.starts_with(&self.topic))
            && event.created >= self.since
            && event.dot.seq > self.after
            && self.until.is_none_or(|until| event.created < until)
            && self.writer.is_none_or(|writer| writer == event.dot.writer)
            && self.member.as_ref().is_none_or(|member| member == event.author)
    }

    /// The number of stored events that a tail reader wants.
    pub(super) fn tail(&self) -> Option<u64> {
        self.last.filter(|&last| last > 0)
    }

    /// Whether the records that the disk has lost without a trace may have held selected events.
    pub(super) fn reaches_loss(&self, log: &Log) -> bool {
        log.loss.as_ref().is_some_and(|loss| match self.last {
            None => true,
            Some(0) => false,
            // Without compaction, only a loss before the first record leaves no hole.
            Some(last) if !log.positions.is_compacted => log.current_events() < last,
            Some(last) => (log.last_ones.current(loss.position).count() as u64) < last,
        })
    }

    /// No selected event lies before this position.
    pub(super) fn seek(&self, log: &Log) -> u64 {
        let first =
            self.writer.map(|writer| Dot { writer, seq: self.after.max(log.floor().get(writer)).saturating_add(1) });
        let by_writer = first.map_or(0, |first| log.index.find(first).map_or(log.range().end, |span| span.start));
        let by_count =
            self.last.map_or(0, |last| log.index.seek_last(last.saturating_add(log.superseded() + log.settings.span)));
        let found = by_writer.max(by_count).max(log.index.seek_time(self.since.saturating_sub(SKEW_MAX)));
        // A later cut may list any event that has no position yet.
        let unordered = (found > 0 && log.settings.is_ordered).then(|| log.index.first_unknown(log.order.ordered(), 0));
        found.min(unordered.flatten().unwrap_or(u64::MAX))
    }
}
