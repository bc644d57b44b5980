//! An exclusive lock on a file, or on a directory through its file `lock`. The system releases it when the process ends.

use std::io;
use std::path::Path;

use crate::sys::fs::{LockFile, change_time};
use crate::{durable, private};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct FileLock {
    _file: LockFile,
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
        std::fs::metadata(directory.join("lock")).map_or(0, |file| change_time(&file))
    }

    /// Locks any open file, unless another holder has. Never waits.
    pub fn try_file(file: std::fs::File) -> io::Result<Option<FileLock>> {
        let file = LockFile::new(file)?;
        Ok(file.try_lock()?.then_some(FileLock { _file: file }))
    }

    /// Locks an existing directory. Never waits.
    pub fn acquire(directory: &Path) -> Result<FileLock, LockError> {
        let path = directory.join("lock");
        let is_new = !path.exists();
        let file = private::open_or_create(&path).and_then(LockFile::new).map_err(LockError::Io)?;
        if is_new {
            durable::sync_parent(&path).map_err(LockError::Io)?;
        }
        if !file.try_lock().map_err(LockError::Io)? {
            if file.is_open_twice() {
                return Err(LockError::HeldByThisProcess);
            }
            // A holder in this process may have unlocked between the two checks.
            if !file.try_lock().map_err(LockError::Io)? {
                return Err(LockError::HeldByOtherProcess);
            }
        }
        Ok(FileLock { _file: file })
    }
}
