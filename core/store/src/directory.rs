//! The [`Files`] of a real directory.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use bruit_base::storage::files::{File, Files};
use bruit_log::store::{StoreError, Stored};
use bruit_os::anchor::Anchor;
use bruit_os::file::{FileExt, StoredFile, id_at, id_of};
use bruit_os::file_lock::{FileLock, LockError};
use bruit_os::{durable, private, progress, spawn};

/// The chunk size for zero-filling.
const ZEROS: usize = 1 << 20;

/// An fsync of another file can wait for all zeros that are being flushed, so they are flushed in chunks. Smaller
/// chunks gain nothing.
const ZEROS_PER_SYNC: u64 = 2 * ZEROS as u64;

pub struct Directory {
    /// For error messages.
    name: PathBuf,
    anchor: Arc<Anchor>,
    lock: Lock,
}

struct OpenFile {
    file: StoredFile,
    /// For error messages.
    path: PathBuf,
    directory: Arc<Anchor>,
    lock: Lock,
}

/// Excludes other stores. Every change to the directory or its files holds it, so none happens after its release.
#[derive(Clone)]
struct Lock(Arc<RwLock<Option<Holder>>>);

/// `None` if the directory's owner holds the file lock.
type Holder = Option<FileLock>;

impl Lock {
    fn release(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn change<T>(&self, what: &str, path: &Path, change: impl FnOnce() -> io::Result<T>) -> Stored<T> {
        match &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            Some(_) => progress::during(change).map_err(|e| failed(what, path, &e)),
            None => Err(StoreError(format!("cannot {what} {}: the store is closed", path.display()))),
        }
    }
}

impl Directory {
    /// Creates the directory if necessary, and locks it.
    pub fn open(path: &Path) -> Stored<Directory> {
        let path = std::path::absolute(path).map_err(|e| failed("find", path, &e))?;
        durable::create_dir_all(&path).map_err(|e| failed("create the directory", &path, &e))?;
        let lock = FileLock::acquire(&path).map_err(|cause| match cause {
            LockError::Io(e) => failed("lock", &path, &e),
            LockError::HeldByOtherProcess | LockError::HeldByThisProcess => StoreError(format!(
                "{} is in use by another store or process; give each log its own directory",
                path.display()
            )),
        })?;
        // A killed process may have left directory entries that are not durable yet.
        durable::sync_parent(&path.join("lock")).map_err(|e| failed("sync", &path, &e))?;
        Ok(Directory {
            anchor: Arc::new(Anchor::new(&path)),
            name: path,
            lock: Lock(Arc::new(RwLock::new(Some(Some(lock))))),
        })
    }

    /// An existing directory that the caller has locked, and keeps locked while it changes files.
    #[doc(hidden)]
    pub fn of_owner(path: PathBuf) -> Directory {
        Directory { anchor: Arc::new(Anchor::new(&path)), name: path, lock: Lock(Arc::new(RwLock::new(Some(None)))) }
    }

    fn path(&self, what: &str, name: &str) -> Stored<PathBuf> {
        Ok(self.anchor.resolve().map_err(|e| failed(what, &self.name.join(name), &e))?.join(name))
    }

    fn file(&self, file: fs::File, path: PathBuf) -> Arc<dyn File> {
        Arc::new(OpenFile {
            file: StoredFile::new(file),
            path,
            directory: self.anchor.clone(),
            lock: self.lock.clone(),
        })
    }
}

impl Files for Directory {
    fn location(&self) -> String {
        self.name.display().to_string()
    }

    fn exists(&self) -> bool {
        let is_missing = |path: &Path| matches!(path.try_exists(), Ok(false));
        !(is_missing(self.anchor.name()) && self.anchor.resolve().is_ok_and(|path| is_missing(&path)))
    }

    fn names(&self) -> Stored<Vec<String>> {
        let all = self.anchor.resolve().and_then(fs::read_dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let all = all.map_err(|e| failed("list", &self.name, &e))?;
        Ok(all.into_iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>> {
        let path = self.path("open", name)?;
        bruit_os::descriptors::fill_standard();
        match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => Ok(Some(self.file(file, path))),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(failed("open", &path, &e)),
        }
    }

    fn create(&self, name: &str, len: u64) -> Stored<Arc<dyn File>> {
        let path = self.path("make", name)?;
        let make = || {
            let file = private::create(&path)?;
            let zeros = vec![0; len.min(ZEROS as u64) as usize];
            let mut at = 0;
            while at < len {
                let part = &zeros[..(len - at).min(zeros.len() as u64) as usize];
                file.write_all_at(part, at)?;
                at += part.len() as u64;
                if at < len && at.is_multiple_of(ZEROS_PER_SYNC) {
                    file.sync_data()?;
                }
            }
            file.sync_all()?;
            durable::sync_parent(&path)?;
            Ok(file)
        };
        // After an error the file is removed, to free its space.
        let file = self.lock.change("make", &path, || make().inspect_err(|_| _ = fs::remove_file(&path)))?;
        Ok(self.file(file, path))
    }

    fn create_empty(&self, name: &str) -> Stored<Arc<dyn File>> {
        let path = self.path("make", name)?;
        let make = || private::create(&path);
        Ok(self.file(self.lock.change("make", &path, make)?, path))
    }

    fn rename(&self, from: &str, to: &str) -> Stored<()> {
        let path = self.path("rename", from)?;
        self.lock.change("rename", &path, || durable::rename(&path, &path.with_file_name(to)))
    }

    fn remove(&self, name: &str) -> Stored<()> {
        let path = self.path("remove", name)?;
        self.lock.change("remove", &path, || durable::remove(&path))
    }

    fn close(&self) {
        self.lock.release();
    }

    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        // If no thread can be spawned, the work is dropped, and done synchronously when its result is needed.
        let _ = spawn::spawn("bruit-store", work);
    }

    fn salt(&self) -> Stored<u32> {
        getrandom::u32().map_err(|e| StoreError(format!("cannot get random bytes from the operating system: {e}")))
    }
}

impl OpenFile {
    /// A program that has closed this descriptor has released the directory's lock too, so no further change is safe.
    fn file(&self) -> Stored<&fs::File> {
        self.file.get().map_err(|e| failed("use", &self.path, &e)).inspect_err(|_| self.lock.release())
    }
}

impl File for OpenFile {
    fn size(&self) -> Stored<u64> {
        self.file()?.metadata().map(|about| about.len()).map_err(|e| failed("read", &self.path, &e))
    }

    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize> {
        read_fully(self.file()?, at, buf).map_err(|e| failed("read", &self.path, &e))
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> Stored<()> {
        let file = self.file()?;
        self.lock.change("write", &self.path, || file.write_all_at(bytes, at))
    }

    fn truncate(&self, len: u64) -> Stored<()> {
        let file = self.file()?;
        self.lock.change("truncate", &self.path, || file.set_len(len))
    }

    fn sync(&self) -> Stored<()> {
        let file = self.file()?;
        progress::during(|| file.sync_data()).map_err(|e| failed("sync", &self.path, &e))
    }

    fn has_name(&self, name: &str) -> bool {
        // The next write reports a closed descriptor.
        let Ok(file) = self.file() else { return true };
        match [id_of(file), self.directory.resolve().and_then(|path| id_at(&path.join(name)))]
            .map(|id| id.map_err(|e| e.kind()))
        {
            [Ok(own), Ok(there)] => own == there,
            ids => !ids.contains(&Err(ErrorKind::NotFound)),
        }
    }
}

/// Returns a short read only at the end of the file.
pub(crate) fn read_fully(file: &fs::File, at: u64, buf: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < buf.len() {
        match file.read_at(&mut buf[read..], at + read as u64) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(read)
}

pub(crate) fn failed(what: &str, path: &Path, e: &io::Error) -> StoreError {
    StoreError(format!("cannot {what} {}: {e}", path.display()))
}
