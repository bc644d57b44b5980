//! Statistics of a log, and the lookup of single events. A replica reads its own store, and a client asks a store.

use super::{EventLog, LogEvent};
use crate::node::replicas::{Member, OpenHandle};
use bruit_proto::error::Result;
use bruit_proto::executor::serving;
use bruit_proto::log::client::messages::{Reply, Request};
use bruit_proto::log::stats::{LogStats, ReaderStats};
use bruit_proto::replication::version_vector::Dot;

impl EventLog {
    /// Returns the event with this ID, or `None` if this replica does not have it.
    pub fn get(&self, id: Dot) -> Result<Option<LogEvent>> {
        self.0.check()?;
        match self.0.call_store(Request::Get(id))? {
            None => serving::event(&Member(&self.0.node), &*self.0.log, id),
            Some((Reply::Event(event), data)) => Ok(event.and_then(|it| self.0.log.read(|log| it.with(&data, log)))),
            Some((reply, _)) => Err(reply.into_error()),
        }
    }

    pub fn stats(&self) -> Result<LogStats> {
        self.0.check()?;
        match self.0.call_store(Request::Stats)? {
            None => serving::stats(&Member(&self.0.node), &*self.0.log),
            Some((Reply::Stats(stats), _)) => Ok(stats),
            Some((reply, _)) => Err(reply.into_error()),
        }
    }

    /// Lists this member's named readers, and then all consumer groups. It reads their backlogs to count them.
    pub fn readers(&self) -> Result<Vec<ReaderStats>> {
        self.0.check()?;
        match self.0.call_store(Request::Readers)? {
            None => serving::readers(&Member(&self.0.node), &*self.0.log),
            Some((Reply::Readers(readers), _)) => Ok(readers),
            Some((reply, _)) => Err(reply.into_error()),
        }
    }
}
