//! An fsynced copy of a `data_dir` under a temporary name. Each store is copied by itself, as a crash could have left
//! it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::inventory::{self, RAFT_HEADER, Role, io_error};
use bruit_os::{durable, file, private};
use bruit_proto::consensus::durability::record::NEW_FILE;
use bruit_proto::error::{Error, Result};
use bruit_proto::replication::store_names::JOURNAL_SUFFIX;
use bruit_store::segments::copy;
use bruit_store::segments::frozen::Frozen;
use bruit_store::segments::listing::names;

/// A `data_dir` that is a mount point may have it, and only root can read it.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// Dropping it removes whatever still has the temporary name.
pub(super) struct Staging(pub PathBuf);

impl Staging {
    /// Copies the `data_dir` `from`, except for the names in `skipped`, to a new directory that only this user can
    /// enter.
    pub fn copy(from: &Path, to: PathBuf, skipped: &[&str]) -> Result<Staging> {
        let names = inventory::list(from)?;
        private::create_dir(&to).map_err(cannot("create", &to))?;
        let staging = Staging(to);
        for name in &names {
            let is_rewrite =
                name.strip_suffix(".new").is_some_and(|stem| names.contains(&format!("{stem}{JOURNAL_SUFFIX}")));
            if !is_rewrite && name != NEW_FILE && name != LOST_AND_FOUND && !skipped.contains(&name.as_str()) {
                copy_entry(&from.join(name), &staging.0.join(name), Role::of(from, name))?;
            }
        }
        sync_entries(&staging.0)?;
        Ok(staging)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Follows a symbolic link only to a store. Skips sockets, devices, and other files that vanish.
fn copy_entry(from: &Path, to: &Path, role: Role) -> Result<()> {
    let found = match if role == Role::Other { from.symlink_metadata() } else { from.metadata() } {
        Err(e) if e.kind() == ErrorKind::NotFound && role == Role::Other => return Ok(()),
        found => found.map_err(cannot("read", from))?,
    };
    if found.is_symlink() {
        file::copy_symlink(from, to).map_err(cannot("copy", from))?;
    } else if found.is_file() {
        let file = Frozen::with_header(from, if role == Role::Raft { RAFT_HEADER } else { 0 });
        file.and_then(|file| file.map_or(Ok(()), |file| file.copy_to(to))).map_err(io_error)?;
    } else if found.is_dir() {
        fs::create_dir(to).map_err(cannot("create", to))?;
        if role == Role::Log {
            copy::copy(from, to).map_err(io_error)?;
        }
        for name in names(from).map_err(io_error)?.iter().filter(|name| role != Role::Log || !copy::covers(name)) {
            copy_entry(&from.join(name), &to.join(name), Role::Other)?;
        }
        copy_access(from, to)?;
        sync_entries(to)?;
    }
    Ok(())
}

fn sync_entries(directory: &Path) -> Result<()> {
    let paths = names(directory).map_err(io_error)?.into_iter().map(|name| directory.join(name));
    paths.filter(|path| !path.is_symlink()).try_for_each(|path| sync(&path))
}

pub(super) fn sync(path: &Path) -> Result<()> {
    durable::sync(path).map_err(cannot("sync", path))
}

pub(super) fn copy_access(from: &Path, to: &Path) -> Result<()> {
    copy::set_access(to, &from.metadata().map_err(cannot("read", from))?).map_err(io_error)
}

pub(super) fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |e| Error::io(format!("cannot {verb} {}", path.display()), &e)
}
