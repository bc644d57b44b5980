//! Statistics of a log, and the lookup of single events. They read this member's store, and never wait for other
//! members.

use super::{EventLog, LogEvent, io};
use crate::node::replicas::OpenHandle;
use bruit_os::clock;
use bruit_proto::error::Result;
use bruit_proto::executor::logs::{self, LogLock};
use bruit_proto::log::replica::Log;
use bruit_proto::log::stats::{LogStats, Outline, ReaderStats};
use bruit_proto::replication::version_vector::Dot;

impl EventLog {
    /// Returns the event with this ID, or `None` if this replica does not have it.
    pub fn get(&self, id: Dot) -> Result<Option<LogEvent>> {
        let (outline, (span, me)) = self.outline(|log| (log.place_of(id), log.writer()))?;
        outline.event(&*self.0.log.storage.store, id, span.unwrap_or_default(), id.writer == me).map_err(|e| io(&e))
    }

    pub fn stats(&self) -> Result<LogStats> {
        let (outline, range) = self.outline(Log::range)?;
        outline.stats(&*self.0.log.storage.store, range.start).map_err(|e| io(&e))
    }

    /// Lists this member's named readers, and then all consumer groups. It reads their backlogs to count them.
    pub fn readers(&self) -> Result<Vec<ReaderStats>> {
        let ((outline, groups), log, mut all) = (self.outline(Log::group_outlines)?, &*self.0.log, Vec::new());
        for name in logs::readers(log).map_err(|e| io(&e))? {
            let place = logs::place(log, &name).map_err(|e| io(&e))?.unwrap_or(0);
            all.push(log.read(|log| log.reader_outline(name, place)));
        }
        let mut all = outline.readers(&*log.storage.store, all).map_err(|e| io(&e))?;
        for group in groups {
            all.push(outline.group(&*log.storage.store, group).map_err(|e| io(&e))?);
        }
        Ok(all)
    }

    fn outline<T>(&self, also: impl FnOnce(&Log) -> T) -> Result<(Outline, T)> {
        self.0.check()?;
        Ok(self.0.log.lock(|open| {
            open.session.replica.wall = clock::wall();
            (open.log().outline(), also(open.log()))
        }))
    }
}
