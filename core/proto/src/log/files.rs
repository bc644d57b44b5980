//! The few things that a store on disk needs from a disk.
//!
//! The real directory is in `runtime/store`. `sim::disk` has one that loses power, runs full and flips bits.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::store::Stored;

/// A directory of its own for each store.
pub trait Files: Send + Sync {
    /// The names of all files, in any order.
    fn names(&self) -> Stored<Vec<String>>;

    /// Opens a file to read and write. `None` if there is no such file.
    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>>;

    /// Makes a file of `len` zeros. Room for all of them is taken on the disk. An existing file is replaced. After an error
    /// there is no file of this name.
    fn create(&self, name: &str, len: u64) -> Stored<Arc<dyn File>>;

    /// Gives a file another name. A file that had this name is replaced, in one step.
    fn rename(&self, from: &str, to: &str) -> Stored<()>;

    /// Removes a file. Whoever has opened it can still read it.
    fn remove(&self, name: &str) -> Stored<()>;

    /// Lets another store open the directory. Afterwards files can still be read, but not changed.
    fn close(&self) {}

    /// Does some work while the caller continues: on a thread, where there are threads.
    fn aside(&self, work: Box<dyn FnOnce() + Send>);
}

/// An open file. Several threads may use it at once.
///
/// What [`Files`] does is on disk when it returns. What is written to a file is on disk after [`File::sync`].
pub trait File: Send + Sync {
    /// Its length in bytes.
    fn size(&self) -> Stored<u64>;

    /// Fills `buf` from a place on. Returns how many bytes there were: fewer than asked for only at the end of the file.
    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize>;

    fn write_at(&self, at: u64, bytes: &[u8]) -> Stored<()>;

    /// Returns when everything that was written is on disk.
    fn sync(&self) -> Stored<()>;
}
