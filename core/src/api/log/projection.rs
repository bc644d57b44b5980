//! Event sourcing: folds a log into state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{EventLog, LogEvent, LogNews, Place};
use crate::types::Wait;
use bruit_proto::error::{Code, Error, Result};

/// State computed from the events of a log, with each event applied exactly once.
///
/// To take a snapshot, serialize the projection with serde. It holds the state together with the events that it covers,
/// so a restored one neither repeats nor skips an event, also on another member's replica. To rebuild the state, start
/// with a new one.
///
/// ```no_run
/// # fn f(orders: bruit_core::runtime::EventLog) -> bruit_proto::Result<()> {
/// # use bruit_core::runtime::{Projection, Wait};
/// let mut bytes = Projection::new(0);
/// bytes.catch_up(&orders, Wait::Forever, |sum, event| *sum += event.data.len())?;
/// println!("{}", bytes.state);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Projection<S> {
    pub state: S,
    position: Option<u64>,
    /// The last applied event of each writer.
    applied: BTreeMap<u64, u64>,
    missing: u64,
    /// Events that gaps have reported, and that no later event of their writer has identified yet.
    unidentified: u64,
}

impl<S> Projection<S> {
    pub fn new(state: S) -> Projection<S> {
        Projection { state, position: None, applied: BTreeMap::new(), missing: 0, unidentified: 0 }
    }

    /// Where a reader resumes.
    pub fn place(&self) -> Option<Place> {
        self.position.map(Place::from)
    }

    /// The number of events that were never applied because no member retained them.
    pub fn missing(&self) -> u64 {
        self.missing
    }

    /// Applies the events that the log has now. Returns `E_TIMEOUT` if none arrives within `wait` before the end; those
    /// read so far stay applied.
    pub fn catch_up(&mut self, log: &EventLog, wait: Wait, mut apply: impl FnMut(&mut S, &LogEvent)) -> Result<()> {
        let reader = log.read("", self.place())?;
        while let Some(news) = reader.next(wait)? {
            if news == LogNews::Ready {
                return Ok(());
            }
            self.take(log, &news, reader.place(), &mut apply);
        }
        Err(Error::new(
            Code::Timeout,
            format!("log {:?}: its end was not reached in time; call again to continue", log.name()),
        ))
    }

    /// Applies the next item from a reader of all topics, unless it was already applied. `place` is the reader's place
    /// after it.
    pub fn take(&mut self, log: &EventLog, news: &LogNews, place: Place, apply: impl FnOnce(&mut S, &LogEvent)) {
        match news {
            LogNews::Event(event) => {
                let applied = self.applied.entry(event.dot.writer.get()).or_default();
                if event.dot.seq > *applied {
                    apply(&mut self.state, event);
                    let before = std::mem::replace(applied, event.dot.seq);
                    // The sequencer's records take numbers too.
                    let skipped = if log.is_ordered() { 0 } else { event.dot.seq - before - 1 };
                    self.missing += skipped.saturating_sub(self.unidentified);
                    self.unidentified = self.unidentified.saturating_sub(skipped);
                }
            }
            &LogNews::Gap(Some(count)) => {
                (self.missing, self.unidentified) = (self.missing + count, self.unidentified + count)
            }
            _ => {}
        }
        self.position = Some(place.into());
    }
}
