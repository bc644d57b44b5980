//! Creates and renames directory entries so that they survive a power failure.
//!
//! fsync(2) on a file does not persist its name. That takes an fsync of the directory that holds the name, and the same
//! holds for the name of that directory.
//!
//! Every sync goes through std, which also empties the drive's cache: with `F_FULLFSYNC` on macOS, whose fsync(2) does
//! not, and with `FlushFileBuffers` on Windows.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::{private, sys};

/// Creates a private directory and its missing ancestors, and syncs the parent of each. The ancestors follow the umask,
/// because other users may keep their own directories there.
///
/// The parent of the deepest existing level is synced too: a process that created that level may have crashed before
/// its sync.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    create_with(path, private::create_dir)
}

fn create_with(path: &Path, create: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if path.is_dir() {
        // The directory may belong to a file system that is mounted on a read-only one.
        let _ = sync_parent(path);
        return Ok(());
    }
    if parent(path) != path {
        create_with(parent(path), sys::fs::create_dir)?;
    }
    match create(path) {
        Err(e) if !path.is_dir() => Err(e),
        _ => sync_parent(path),
    }
}

/// Renames a file within its directory, replacing any file of the new name. The caller has synced the file's content.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    sys::fs::rename(from, to)?;
    sync_parent(to)
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match sys::fs::remove(path) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => sync_parent(path),
    }
}

/// Persists the content of a file, or the entries of a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    let file = sys::fs::open_to_sync(path)?;
    if path.is_dir() { sys::fs::sync_directory(&file) } else { file.sync_all() }
}

/// Persists the creation or removal of `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match sys::fs::open_to_sync(parent(path)) {
        Ok(directory) => sys::fs::sync_directory(&directory),
        // A directory that is writable but not readable cannot be opened, so there is no way to sync it.
        Err(e) if e.kind() == ErrorKind::PermissionDenied => Ok(()),
        Err(e) => Err(e),
    }
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        parent => parent.unwrap_or(path),
    }
}
