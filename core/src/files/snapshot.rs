//! Snapshot files on disk: saves one atomically, verifies one, and restores one into a `data_dir`. No node is involved.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::data_dir::Ownership;
use bruit_os::file::FileExt;
use bruit_os::{clock, durable, private};
use bruit_proto::consensus::durability::backup::{self, Defect};
use bruit_proto::consensus::durability::record::FILE;
use bruit_proto::consensus::durability::store::{SLACK, VoterStore};
use bruit_proto::consensus::machine::Machine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_store::directory::Directory;

/// A snapshot file that is being written under a temporary name. Dropping it removes that file.
pub struct SnapshotWriter {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

/// The content of an intact snapshot file.
pub struct Snapshot(Machine);

impl SnapshotWriter {
    /// `E_INVALID` if `path` is something other than a regular file; `E_IO`.
    pub fn create(path: &Path) -> Result<SnapshotWriter> {
        // The rename would replace a device, or a link such as /dev/stdout.
        if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            return Err(not_a_file(path));
        }
        let path = std::path::absolute(path).map_err(|e| cannot_write(path, &e))?;
        let mut temporary = path.clone();
        temporary.as_mut_os_string().push(format!(".{}-{}.part", clock::wall().0, std::process::id()));
        let file = private::create_new(&temporary);
        Ok(SnapshotWriter { file: file.map_err(|e| cannot_write(&path, &e))?, temporary, path })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|e| cannot_write(&self.path, &e))
    }

    /// Checks the file's checksum, and only then gives it its name.
    pub fn commit(self) -> Result<()> {
        let failed = |e| cannot_write(&self.path, &e);
        self.file.sync_all().map_err(failed)?;
        let size = self.file.metadata().map_err(failed)?.len();
        backup::scan(size, |at, buf| self.file.read_exact_at(buf, at), |_| {})
            .map_err(|defect| rejected(&self.temporary, defect))?;
        durable::rename(&self.temporary, &self.path).map_err(failed)
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        // After a commit there is none.
        let _ = fs::remove_file(&self.temporary);
    }
}

impl Snapshot {
    /// `E_INVALID` for a truncated, damaged or foreign file; `E_UNSUPPORTED` for a later format; `E_IO`.
    pub fn read(path: &Path) -> Result<Snapshot> {
        let unreadable = |e| rejected(path, Defect::Unreadable(e));
        let file = File::open(path).map_err(unreadable)?;
        let about = file.metadata().map_err(unreadable)?;
        if !about.is_file() {
            return Err(not_a_file(path));
        }
        let machine = backup::read(about.len(), |at, buf| file.read_exact_at(buf, at));
        machine.map(Snapshot).map_err(|defect| rejected(path, defect))
    }

    pub fn revision(&self) -> u64 {
        self.0.last()
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> usize {
        self.0.lasting_keys()
    }

    /// Creates the store of that voter. `E_BUSY` if `data_dir` is in use; `E_STATE` if it has a store; `E_IO`. No store
    /// was created or changed then.
    pub fn restore(self, data_dir: &str, voter: NodeName) -> Result<()> {
        let owner = Ownership::default();
        let directory = owner.directory(data_dir)?;
        let path = directory.join(FILE);
        if path.try_exists().map_err(|e| Error::io(format!("cannot read data_dir {data_dir}"), &e))? {
            let text = format!(
                "data_dir {data_dir} already has a Raft store; move {} away, or restore into another directory",
                path.display()
            );
            return Err(Error::new(Code::State, text));
        }
        VoterStore::open(Arc::new(Directory::of_owner(directory)), voter, SLACK)
            .and_then(|(mut store, _)| store.write(backup::restore(self.0)))
            .map(drop)
            .map_err(|e| Error::new(Code::Io, e.0))
    }
}

fn not_a_file(path: &Path) -> Error {
    Error::new(Code::Invalid, format!("{} is not a regular file; give the snapshot's own file name", path.display()))
}

fn cannot_write(path: &Path, e: &io::Error) -> Error {
    Error::io(format!("cannot write the snapshot {}", path.display()), e)
}

fn rejected(path: &Path, defect: Defect<io::Error>) -> Error {
    let (code, cause) = match defect {
        Defect::Unreadable(e) => return Error::io(format!("cannot read the snapshot {}", path.display()), &e),
        Defect::Foreign => (Code::Invalid, "is not a snapshot; use a file from `bruit snapshot save`"),
        Defect::LaterFormat => (Code::Unsupported, "has the snapshot format of a later release; upgrade bruit"),
        Defect::Truncated => (Code::Invalid, "is truncated, or its end is damaged; use another copy or save it again"),
        Defect::Damaged => (Code::Invalid, "is damaged: its checksum is wrong; use another copy or save it again"),
    };
    Error::new(code, format!("{} {cause}", path.display()))
}
