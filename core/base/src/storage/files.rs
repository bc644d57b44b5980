//! The file system as collections and logs use it. All of their storage goes through these two traits.
//!
//! `bruit-store` implements them for a real directory. The simulator's disk injects power failures, a full disk and bit
//! flips.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Stored;

/// One directory. Changes to its entries are durable when the call returns, except for [`Files::create_empty`].
pub trait Files: Send + Sync {
    /// The directory's path, for error messages.
    fn location(&self) -> String;

    /// False once the directory has been removed.
    fn exists(&self) -> bool;

    /// The names of all entries, in any order.
    fn names(&self) -> Stored<Vec<String>>;

    /// Opens a file for reading and writing. Returns `None` if it does not exist.
    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>>;

    /// Creates or replaces a file with `len` preallocated zeros. After an error there is no file of this name.
    fn create(&self, name: &str, len: u64) -> Stored<Arc<dyn File>>;

    /// Creates or replaces an empty file that grows as you write. Its name is durable only after a [`Files::rename`].
    fn create_empty(&self, name: &str) -> Stored<Arc<dyn File>>;

    /// Renames a file, atomically replacing any file of the new name.
    fn rename(&self, from: &str, to: &str) -> Stored<()>;

    /// Removes a file. Open handles can still read it.
    fn remove(&self, name: &str) -> Stored<()>;

    /// Lets another store open the directory. Afterwards files can be read, but not changed.
    fn close(&self) {}

    /// Runs `work` in the background, where there are threads.
    fn aside(&self, work: Box<dyn FnOnce() + Send>);

    /// A random salt for the checksums of a new store, which tells its records from stale data.
    fn salt(&self) -> Stored<u32>;
}

/// An open file, which several threads may use at once. Writes are durable after [`File::sync`].
pub trait File: Send + Sync {
    /// The length in bytes.
    fn size(&self) -> Stored<u64>;

    /// Fills `buf` from an offset, and returns the number of bytes read. It is short only at the end of the file.
    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize>;

    fn write_at(&self, at: u64, bytes: &[u8]) -> Stored<()>;

    /// Shortens the file to `len` bytes.
    fn truncate(&self, len: u64) -> Stored<()>;

    /// Returns when all earlier writes are durable.
    fn sync(&self) -> Stored<()>;

    /// False if this name in the file's directory is gone, or refers to another file.
    fn has_name(&self, name: &str) -> bool;
}

/// `name`, or the first of `name.2`, `name.3` and so on that does not exist.
pub fn unused_name(files: &dyn Files, name: &str) -> Stored<String> {
    let taken = files.names()?;
    let mut names =
        core::iter::once(name.into()).chain((2..=usize::MAX).map(|number| alloc::format!("{name}.{number}")));
    Ok(names.find(|name| !taken.contains(name)).expect("there are more numbers than files"))
}
