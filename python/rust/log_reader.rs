//! The sources behind a log's readers and consumers. A read may wait for the disk, so it releases the GIL once per batch.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Mutex, MutexGuard};

use bruit_core::error::Error;
use bruit_core::runtime::{self, Consumer, LogEvent, LogNews};
use pyo3::prelude::*;

use crate::errors::OrRaise;
use crate::log_event::raw_event;
use crate::subscription::{Next, ReadyFn, Source, converted};

/// The size of a reader's batch, in events and approximate bytes.
const AHEAD_EVENTS: usize = 256;
const AHEAD_BYTES: usize = 256 << 10;

/// Reads a log in batches, and attaches each gap to the next event.
pub struct LogReader {
    reader: runtime::LogReader,
    /// Selects only local or only remote events.
    is_own: Option<bool>,
    /// Stop after reading everything that the members retained when the reader was opened.
    to_end: bool,
    /// Held while fetching from the log, which may read the disk. Guards the gap before the next event.
    taking: Mutex<Gap>,
    ahead: Mutex<VecDeque<Ahead>>,
    /// The reader has reached its end or was closed.
    has_ended: AtomicBool,
    is_log_closed: Arc<AtomicBool>,
}

/// Missing events that no event has reported yet.
#[derive(Default)]
struct Gap {
    count: u64,
    /// The gap's size is unknown, because the position came from another replica or the disk has lost records.
    is_unknown: bool,
}

impl Gap {
    /// The value of `LogEvent.missing`.
    fn missing(self) -> i64 {
        if self.is_unknown { -1 } else { i64::try_from(self.count).unwrap_or(i64::MAX) }
    }
}

/// An event that was fetched from the log but not yet returned.
struct Ahead {
    event: LogEvent,
    /// The number of events missing before it, or -1 if unknown.
    missing: i64,
    /// The position after it.
    position: u64,
}

impl LogReader {
    pub fn new(
        is_log_closed: Arc<AtomicBool>,
        reader: runtime::LogReader,
        is_own: Option<bool>,
        to_end: bool,
    ) -> LogReader {
        let (taking, ahead, has_ended) = Default::default();
        LogReader { reader, is_own, to_end, taking, ahead, has_ended, is_log_closed }
    }

    fn ahead(&self) -> MutexGuard<'_, VecDeque<Ahead>> {
        self.ahead.lock().expect("no thread panics under this lock")
    }

    /// Fetches the next batch of available events.
    fn take(&self) -> Result<(), Error> {
        let mut gap = self.taking.lock().expect("no thread panics under this lock");
        let (mut taken, mut bytes) = (Vec::new(), 0);
        let mut failure = None;
        while !self.has_ended.load(Acquire) && taken.len() < AHEAD_EVENTS && bytes < AHEAD_BYTES {
            match self.reader.try_next() {
                Ok(Some(LogNews::Event(event))) => {
                    if self.is_own.is_none_or(|is_own| is_own == event.is_own) {
                        bytes += event.data.len();
                        // No other thread can advance the reader meanwhile.
                        let position = self.reader.place().into();
                        taken.push(Ahead { event, missing: std::mem::take(&mut *gap).missing(), position });
                    }
                }
                Ok(Some(LogNews::Gap(Some(count)))) => gap.count = gap.count.saturating_add(count),
                Ok(Some(LogNews::Gap(None))) => gap.is_unknown = true,
                Ok(Some(LogNews::Ready)) if self.to_end => self.has_ended.store(true, Release),
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        // Deliver the events fetched before a failure first. The next call reports the failure.
        let is_any = !taken.is_empty();
        self.ahead().extend(taken);
        failure.filter(|_| !is_any).map_or(Ok(()), Err)
    }
}

impl Source for LogReader {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        // A follower could no longer commit the events that it has fetched ahead.
        if !self.to_end && self.is_log_closed.load(Acquire) {
            return Ok(None);
        }
        let mut next = self.ahead().pop_front();
        if next.is_none() {
            py.detach(|| self.take()).or_raise()?;
            next = self.ahead().pop_front();
        }
        converted(py, next.map(|Ahead { event, missing, position }| raw_event(py, &event, missing, position)))
    }

    fn on_ready(&self, f: ReadyFn) {
        self.reader.on_ready(f);
    }

    fn close(&self) {
        self.has_ended.store(true, Release);
        self.ahead().clear();
        self.reader.close();
    }

    fn is_closed(&self) -> bool {
        self.is_finished() || self.reader.is_closed()
    }

    fn trailing_gap(&self, take: bool) -> (i64, u64) {
        let mut gap = self.taking.lock().expect("no thread panics under this lock");
        let is_unknown = gap.is_unknown && self.reader.has_lost();
        let count = if self.ahead().is_empty() { Gap { count: gap.count, is_unknown }.missing() } else { 0 };
        if take && count != 0 {
            (gap.count, gap.is_unknown) = (0, gap.is_unknown && !is_unknown);
        }
        (count, self.reader.place().into())
    }

    fn is_stalled(&self) -> bruit_core::error::Result<bool> {
        Ok(self.reader.is_stalled())
    }

    fn is_finished(&self) -> bool {
        self.has_ended.load(Acquire)
    }
}

impl Source for Consumer {
    /// The event, and the handle for `EventLog.settle`.
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        let Some(job) = self.try_next().or_raise()? else { return Ok(None) };
        let handle = (self.id().0, (job.event.dot.writer.get(), job.event.dot.seq), job.attempt);
        converted(py, Some((raw_event(py, &job.event, job.missing.try_into().unwrap_or(i64::MAX), 0), handle)))
    }

    fn on_ready(&self, f: ReadyFn) {
        Consumer::on_ready(self, f);
    }

    fn close(&self) {
        Consumer::close(self);
    }

    fn is_closed(&self) -> bool {
        Consumer::is_closed(self)
    }

    fn is_stalled(&self) -> bruit_core::error::Result<bool> {
        self.check_access().map(|()| !self.has_coordinator())
    }
}
