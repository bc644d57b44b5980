//! Lists and verifies the contents of a `data_dir`, without locking or changing it. Its node may be running.
//!
//! | file | |
//! |---|---|
//! | `log` | the directory of an event log |
//! | `record_files` | collection journals and the Raft store |

mod log;
mod record_files;

use std::fs;
use std::path::Path;

use super::revocations;
use bruit_proto::consensus::durability::record::FILE as RAFT;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::replication::store_names::{JOURNAL_SUFFIX, LOG_PREFIX};
use bruit_proto::storage::{StoreError, Stored};
use bruit_store::segments::audit::Defect;
use bruit_store::segments::listing::names;

pub use log::Events;
pub(super) use record_files::RAFT_HEADER;

pub(super) const LOCK: &str = "lock";

/// A file or directory in a `data_dir`.
#[derive(Debug, Default)]
pub struct Entry {
    pub file: String,
    /// `log`, `map`, `set`, `counter`, `text`, `raft` or `other`; `collection` if a journal's header is damaged.
    pub kind: &'static str,
    /// The name of the log, collection or voter.
    pub name: Option<String>,
    pub format: Option<u32>,
    pub bytes: u64,
    pub events: Option<Events>,
    defects: Vec<(String, Defect)>,
}

#[derive(Debug)]
pub struct Problem {
    /// Relative to the `data_dir`.
    pub file: String,
    pub cause: String,
    pub remedy: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Log,
    Journal,
    Raft,
    Other,
}

/// Reads every store. `E_INVALID` if `directory` is no `data_dir`; `E_IO`.
pub fn read(directory: &Path) -> Result<Vec<Entry>> {
    let confirmed = |file: &String| {
        // A read can overlap a write in place, so only a second pass proves damage.
        let entry = Entry::read(directory, file);
        if entry.defects.is_empty() { entry } else { Entry::read(directory, file) }
    };
    Ok(list(directory)?.iter().filter(|file| *file != LOCK).map(confirmed).collect())
}

/// The names in a `data_dir`. Errors as for [`read`].
pub fn list(directory: &Path) -> Result<Vec<String>> {
    let names = names(directory).map_err(io_error)?;
    let has_store = names.iter().any(|name| Role::of(directory, name) != Role::Other);
    // A log's own directory has a lock file too.
    if has_store || directory.join(LOCK).is_file() && !directory.join("values").exists() {
        return Ok(names);
    }
    let text = "is not a data_dir: it has no log, collection or Raft store; pass a node's data_dir or a backup";
    Err(Error::new(Code::Invalid, format!("{} {text}", directory.display())))
}

impl Entry {
    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        self.defects.iter().map(|(file, defect)| {
            let cause = match defect {
                Defect::Header => "the header is damaged, or belongs to another store".into(),
                Defect::Records => "records are damaged or missing".into(),
                Defect::Truncated => "the last committed records are damaged or missing".into(),
                Defect::Line(number) => format!("line {number} is damaged"),
                Defect::Missing => "missing".into(),
                Defect::LaterFormat(format) => format!("written by a later release, in format {format}"),
                Defect::Unreadable(error) => error.clone(),
            };
            let remedy = match (defect, self.kind) {
                (Defect::LaterFormat(_), _) => "upgrade bruit".into(),
                (Defect::Unreadable(_), _) => "check the permissions and the disk".into(),
                (Defect::Line(_), _) => revocations::REMEDY.into(),
                (_, "raft") => {
                    "if the voter is running, first run `bruit snapshot save`, because it still has the keys in memory. \
                     Then restart it; it rejoins as a learner. If no other voter has the keys, restore the snapshot"
                        .into()
                }
                _ => format!(
                    "if the only replica is running, first open the data on a second member, which copies what is left. \
                     Then restart the node, which fetches lost data from other replicas; if the damage remains \
                     and another replica has the data, stop the node and move {} away. Otherwise keep it: it opens \
                     without the damaged records",
                    self.file
                ),
            };
            Problem { file: file.clone(), cause, remedy }
        })
    }

    fn read(directory: &Path, file: &str) -> Entry {
        let path = directory.join(file);
        let mut entry = Entry { file: file.into(), kind: "other", bytes: size(&path), ..Entry::default() };
        let read = match Role::of(directory, file) {
            Role::Log => log::read(&path, &mut entry),
            Role::Journal => record_files::read_journal(&path, &mut entry),
            Role::Raft => record_files::read_raft(&path, &mut entry),
            Role::Other if file == revocations::FILE => entry.read_revocations(&path),
            Role::Other => Ok(()),
        };
        read.unwrap_or_else(|e| entry.report(Defect::Unreadable(e.0)));
        entry
    }

    fn read_revocations(&mut self, path: &Path) -> Stored<()> {
        let line = revocations::find_damage(path).map_err(|e| StoreError(e.to_string()))?;
        line.into_iter().for_each(|number| self.report(Defect::Line(number)));
        Ok(())
    }

    fn report(&mut self, defect: Defect) {
        self.defects.push((self.file.clone(), defect));
    }
}

impl Role {
    pub fn of(directory: &Path, name: &str) -> Role {
        // A store that cannot be examined keeps its role, so that reading it reports the error.
        let is =
            |test: fn(&fs::Metadata) -> bool| directory.join(name).metadata().ok().is_none_or(|found| test(&found));
        match name {
            RAFT if is(fs::Metadata::is_file) => Role::Raft,
            _ if name.ends_with(JOURNAL_SUFFIX) && is(fs::Metadata::is_file) => Role::Journal,
            _ if name.starts_with(LOG_PREFIX) && is(fs::Metadata::is_dir) => Role::Log,
            _ => Role::Other,
        }
    }
}

fn size(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return path.metadata().map_or(0, |file| file.len()) };
    entries.flatten().map(|entry| entry.path()).filter(|path| !path.is_symlink()).map(|path| size(&path)).sum()
}

pub(super) fn io_error(StoreError(text): StoreError) -> Error {
    Error::new(Code::Io, text)
}
