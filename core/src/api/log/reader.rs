//! Drives the reader of `log::reader`: takes the log's lock, reports damage, and wakes the application.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::{Handle, LogNews, Place, Selection, io};
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::node::Shared;
use crate::node::replicas::{Member, OpenLog};
use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::log::reader::Reader;
use bruit_proto::time::{Duration, Instant};

/// A reader that keeps falling behind causes at most one warning in this time.
const WARN_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Cursor {
    node: Weak<Shared>,
    pub log: Arc<OpenLog>,
    pub queue: Arc<WatchQueue>,
    reader: Reader,
    warned_at: Option<Instant>,
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.log.remove_reader(&self.queue);
    }
}

impl Cursor {
    /// `ready` is not called before [`OpenLog::add_reader`].
    pub fn new(handle: &Handle, selection: Selection, from: Option<Place>, ready: ReadyFn) -> Cursor {
        let (log, queue) = (handle.log.clone(), Arc::new(WatchQueue::new(b"", ready)));
        let reader = log.lock(|open| {
            open.session.replica.wall = clock::wall();
            Reader::select(open.log(), selection, from.map(u64::from), log.is_ordered)
        });
        Cursor { node: Arc::downgrade(&handle.node), log, queue, reader, warned_at: None }
    }

    pub fn next(&mut self) -> Result<Option<(LogNews, Place)>> {
        if self.reader.is_empty() {
            self.fill()?;
        }
        let next = self.reader.pop();
        if let Some((LogNews::Gap(count), _)) = next {
            self.report_gap(count.is_some());
        }
        Ok(next.map(|(news, place)| (news, Place::from(place))))
    }

    fn fill(&mut self) -> Result<()> {
        let Some(node) = self.node.upgrade() else { return Ok(()) };
        logs::fill(&Member(&node), &*self.log, &mut self.reader).map_err(|e| io(&e))
    }

    /// `E_TIMEOUT` if this is a client's reader that no store serves.
    fn check_stores(&self) -> Result<()> {
        self.log.lock(|log| match self.reader.is_unserved(clock::mono(), log.log()) {
            true => Err(log.lacks_stores("the reader continues once they answer")),
            false => Ok(()),
        })
    }

    fn report_gap(&mut self, is_counted: bool) {
        let (missed, now) = (self.reader.take_missed(), clock::mono());
        let Some(node) = self.node.upgrade().filter(|_| missed > 0) else { return };
        node.tally.event_log_missed.fetch_add(missed, Relaxed);
        if self.warned_at.is_none_or(|at| at + WARN_EVERY <= now) {
            self.warned_at = Some(now);
            let missed = if is_counted { missed.to_string() } else { "an unknown number of".into() };
            node.warn(format!(
                "log {:?}: a reader missed {missed} events, because retention removed them or no member has an intact copy; \
                 keep events longer, or read sooner",
                self.log.name()
            ));
        }
    }
}

/// The source of a [`LogReader`].
struct Events {
    handle: Arc<Handle>,
    queue: Arc<WatchQueue>,
    cursor: Mutex<Cursor>,
}

impl Source for Events {
    type Item = LogNews;

    fn queue(&self) -> &WatchQueue {
        &self.queue
    }

    fn try_next(&self) -> Result<Option<LogNews>> {
        let mut cursor = self.cursor.lock();
        loop {
            let looks_again = cursor.reader.is_empty();
            if looks_again {
                cursor.queue.pop();
            }
            if let Some((news, _)) = cursor.next()? {
                // The queue holds a note for as long as there may be more.
                if looks_again {
                    cursor.queue.note_news();
                }
                return Ok(Some(news));
            }
            // The queue announces again only after it was found empty.
            if cursor.queue.waiting() == 0 {
                return Ok(None);
            }
        }
    }
}

/// Reads a log's events on a thread or task of your choice. Created by [`EventLog::read`](super::EventLog::read).
pub struct LogReader(Subscription<Events>);

impl LogReader {
    pub(super) fn new(handle: &Arc<Handle>, selection: Selection, from: Option<Place>) -> LogReader {
        LogReader(Subscription::new(handle.node.clone(), |ready| {
            let cursor = Cursor::new(handle, selection, from, ready);
            cursor.log.add_reader(&cursor.queue);
            Events { handle: handle.clone(), queue: cursor.queue.clone(), cursor: Mutex::new(cursor) }
        }))
    }

    /// Returns the next item without blocking, or `None` if none is available. Only [`LogNews::Ready`] means that the
    /// reader has caught up.
    pub fn try_next(&self) -> Result<Option<LogNews>> {
        self.0.source.try_next()
    }

    /// Returns the next item, or `None` if `wait` expires.
    ///
    /// # Errors
    ///
    /// - `E_CANCELED`: the log was closed.
    /// - `E_TIMEOUT`: `wait` expired while the reader [is stalled](LogReader::is_stalled), or while no
    ///   store answers a client; you can retry. [`Wait::Now`]
    ///   returns `None` instead.
    pub fn next(&self, wait: Wait) -> Result<Option<LogNews>> {
        let next = self.0.next(wait)?;
        if next.is_none() && !matches!(wait, Wait::Now) && self.is_stalled() {
            let name = self.0.source.handle.log.name();
            let text =
                format!("log {name:?}: the next record is damaged, and its repair has not finished; wait longer");
            return Err(Error::new(Code::Timeout, text));
        }
        if next.is_none() && !matches!(wait, Wait::Now) {
            self.0.source.cursor.lock().check_stores()?;
        }
        Ok(next)
    }

    /// Async form of [`LogReader::next`], for any executor. It is cancel-safe: dropping the future loses no event.
    ///
    /// A poll reads stored events on the executor's thread, so it may wait for the disk.
    pub fn next_async(&self) -> impl Future<Output = Result<LogNews>> + Send {
        self.0.next_async()
    }

    /// Returns whether the reader is waiting for other members to repair a damaged record.
    pub fn is_stalled(&self) -> bool {
        self.0.source.cursor.lock().reader.is_stalled()
    }

    /// Returns whether the reader's gap of unknown size means records lost from the disk, rather than only an offset
    /// from another replica.
    pub fn has_lost(&self) -> bool {
        self.0.source.cursor.lock().reader.has_lost()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever an event arrives after
    /// [`LogReader::try_next`] found none, and when the log closes.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the reader and wakes the thread or task that waits on it.
    pub fn close(&self) {
        self.0.close();
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Returns the offset after everything read so far.
    pub fn place(&self) -> Place {
        Place::from(self.0.source.cursor.lock().reader.place())
    }
}
