//! An exclusive lock on a directory, held with flock(2) on its file `lock`.
//!
//! A flock belongs to the open file, which fork(2) shares with the child. So the fork handler closes the child's descriptor, and
//! the owner unlocks explicitly instead of relying on the last close.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::Path;

use crate::fork::{Born, Listed};
use crate::{durable, private};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct FileLock {
    /// `None` only while it is dropped.
    file: Option<Listed<File>>,
    born: Born,
}

/// Why a directory could not be locked.
#[derive(Debug)]
pub enum LockError {
    HeldByOtherProcess,
    HeldByThisProcess,
    Io(io::Error),
}

impl FileLock {
    /// The change time of a directory's lock file, which nothing but a copy or a restore rewrites. 0 if it has none.
    pub fn created(directory: &Path) -> u64 {
        use std::os::unix::fs::MetadataExt;
        std::fs::metadata(directory.join("lock")).map_or(0, |file| (file.ctime() << 30 | file.ctime_nsec()) as u64)
    }

    /// Locks an existing directory. Never waits.
    pub fn acquire(directory: &Path) -> Result<FileLock, LockError> {
        let born = Born::default();
        // This also installs the fork handler.
        born.here();
        let path = directory.join("lock");
        let is_new = !path.exists();
        let file = private::file().create(true).truncate(false).open(&path);
        let file = Listed::new(file.map_err(LockError::Io)?);
        if is_new {
            durable::sync_parent(&path).map_err(LockError::Io)?;
        }
        if !try_lock(&file)? {
            if file.is_listed_twice() {
                return Err(LockError::HeldByThisProcess);
            }
            // A holder in this process may have unlocked between the two checks.
            if !try_lock(&file)? {
                return Err(LockError::HeldByOtherProcess);
            }
        }
        Ok(FileLock { file: Some(file), born })
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        if self.born.elsewhere() {
            // The lock is the parent's, and the descriptor's number may belong to another file by now.
            std::mem::forget(file);
        } else if file.is_ours() {
            let _ = flock(&file, libc::LOCK_UN);
        }
    }
}

fn try_lock(file: &File) -> Result<bool, LockError> {
    match flock(file, libc::LOCK_EX | libc::LOCK_NB) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(false),
        Err(e) => Err(LockError::Io(e)),
    }
}

fn flock(file: &File, operation: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open as long as `file` is borrowed.
    if unsafe { libc::flock(file.as_raw_fd(), operation) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
