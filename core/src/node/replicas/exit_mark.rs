//! Reports the writes that an `exit` in a signal handler could not flush.
//!
//! The interrupted call may hold a collection's lock for good, and by then the log sink may be gone. So an empty file
//! stands beside the journal during that flush. If the next opening finds it, the flush has not ended.

use std::sync::Arc;

use super::OpenCollection;
use crate::node::Shared;
use bruit_proto::executor::opening::full_name;
use bruit_proto::replication::store_names::journal_stem;
use bruit_proto::storage::files::Files;

/// Dropping it removes the file.
pub(crate) struct ExitMark {
    files: Arc<dyn Files>,
    name: String,
}

impl ExitMark {
    /// `None` without a journal, or if the disk fails. It does not lock the collection.
    pub fn set(collection: &OpenCollection) -> Option<ExitMark> {
        let flusher = collection.flusher()?;
        let (_ownership, files, name) = (flusher.ownership()?, flusher.files(), file_name(collection));
        files.create_empty(&name).ok().map(|_| ExitMark { files, name })
    }

    pub(super) fn report(node: &Arc<Shared>, collection: &OpenCollection) {
        let Some(files) = collection.flusher().map(|flusher| flusher.files()) else { return };
        let name = file_name(collection);
        if matches!(files.open(&name), Ok(Some(_))) {
            node.warn(format!(
                "{} {:?}: the previous run called exit in a signal handler and could not flush it, so its last unconfirmed \
                 writes may be lost; set a flag in the handler, and exit from the main loop",
                collection.kind.name(),
                collection.name
            ));
            drop(ExitMark { files, name });
        }
    }
}

impl Drop for ExitMark {
    fn drop(&mut self) {
        // A file that remains only repeats the warning.
        let _ = self.files.remove(&self.name);
    }
}

fn file_name(collection: &OpenCollection) -> String {
    format!("{}.unflushed", journal_stem(collection.kind.name(), &full_name(&collection.name, collection.window)))
}
