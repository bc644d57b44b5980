//! A thread that flushes the journals of some collections, so that no other thread waits for the disk.

use std::sync::{Arc, Weak};

use super::Member;
use crate::files::data_dir::Ownership;
use crate::node::Shared;
use bruit_os::standby::Standby;
use bruit_os::worker::Worker;
use bruit_proto::error::{Error, Result};
use bruit_proto::executor::collections;
use bruit_proto::storage::files::Files;
use bruit_store::directory::Directory;

pub(super) struct Flusher {
    /// Each turn flushes all of its collections.
    pub thread: Arc<Worker>,
    files: Arc<dyn Files>,
    /// Gone once the node has unlocked the directory.
    ownership: Weak<Ownership>,
}

impl Flusher {
    /// `E_IO` if the directory cannot be created or written, `E_BUSY` if another node uses it.
    pub fn start(node: &Arc<Shared>, data_dir: &str, simulated: Option<Arc<dyn Files>>) -> Result<Arc<Flusher>> {
        let ownership = node.services.data_dir.share()?;
        let files = match simulated {
            Some(files) => files,
            None => Arc::new(Directory::of_owner(ownership.directory(data_dir)?)),
        };
        let flusher = Flusher { thread: Arc::default(), files, ownership: Arc::downgrade(&ownership) };
        // The node and its directory stay until everything is written.
        let (node, held) = (node.clone(), (ownership, Standby::hold()));
        let own = Arc::downgrade(&flusher.thread);
        let turn = move |is_last| {
            let _held = &held;
            let is_own = |flusher: &Flusher| Arc::as_ptr(&flusher.thread) == own.as_ptr();
            for collection in
                node.services.replicas.collections.all().iter().filter(|it| it.flusher().is_some_and(is_own))
            {
                collections::flush(&Member(&node), &**collection, is_last)
                    .unwrap_or_else(|error| node.services.data_dir.report_at_stop(error));
            }
            None
        };
        flusher.thread.start("bruit-disk", Box::new(turn)).map_err(|e| Error::io("cannot start a thread", &e))?;
        Ok(Arc::new(flusher))
    }

    pub fn files(&self) -> Arc<dyn Files> {
        self.files.clone()
    }

    /// Hold it while you change the directory.
    pub fn ownership(&self) -> Option<Arc<Ownership>> {
        self.ownership.upgrade()
    }
}
