//! Read-only access to files that another process appends to.
//!
//! A sequential reader of a preallocated file can see zeros, and then records that were written later: a hole that
//! never existed. So a [`Frozen`] file first finds its last written byte, and reads as zeros from there on. Only its
//! last append can be torn, as after a crash. Writes are discarded, so crash recovery can run on it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::walk::find_zeros;
use crate::directory::{failed, read_fully};
use bruit_base::storage::files::{File, Files};
use bruit_log::store::Stored;
use bruit_os::file::FileExt;

/// The copy buffer size.
const CHUNK: usize = 256 << 10;

pub struct Frozen {
    file: fs::File,
    path: PathBuf,
    header: Vec<u8>,
    pub metadata: fs::Metadata,
    /// Only zeros follow this offset.
    pub written: u64,
}

/// A directory that lists only some of its files, and discards all changes.
pub(super) struct View {
    pub path: PathBuf,
    pub pinned: BTreeMap<String, Arc<Frozen>>,
    /// Also listed, but opened on demand.
    pub others: Vec<String>,
}

struct Discarded;

impl Frozen {
    /// `None` if the file does not exist.
    pub fn open(path: &Path) -> Stored<Option<Frozen>> {
        Frozen::with_header(path, 0)
    }

    /// For a file whose first `len` bytes are rewritten in place. They are read first, so they are never ahead of the
    /// rest.
    pub fn with_header(path: &Path, len: usize) -> Stored<Option<Frozen>> {
        let open = || -> io::Result<Frozen> {
            let (file, mut header) = (fs::File::open(path)?, vec![0; len]);
            let read = read_fully(&file, 0, &mut header)?;
            header.truncate(read);
            let metadata = file.metadata()?;
            Ok(Frozen { file, path: path.into(), header, written: metadata.len(), metadata })
        };
        match open() {
            Ok(file) => Ok(Some(Frozen { written: find_zeros(&file, file.written)?.min(file.written), ..file })),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(failed("read", path, &e)),
        }
    }

    /// Replaces `path` with a copy, without an fsync. The zeros are written too, because appends rely on that space.
    pub fn copy_to(&self, path: &Path) -> Stored<()> {
        let unwritable = |e| failed("write", path, &e);
        // An earlier copy may be read-only.
        let _ = fs::remove_file(path);
        let (copy, mut buf, mut at) = (fs::File::create_new(path).map_err(unwritable)?, vec![0; CHUNK], 0);
        while let read @ 1.. = self.read_at(at, &mut buf)? {
            copy.write_all_at(&buf[..read], at).map_err(unwritable)?;
            at += read as u64;
        }
        super::copy::set_access(path, &self.metadata)
    }
}

impl File for Frozen {
    fn size(&self) -> Stored<u64> {
        Ok(self.metadata.len())
    }

    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize> {
        let [data, len] =
            [self.written, self.metadata.len()].map(|end| end.saturating_sub(at).min(buf.len() as u64) as usize);
        let read = read_fully(&self.file, at, &mut buf[..data]).map_err(|e| failed("read", &self.path, &e))?;
        buf[read..len].fill(0);
        let header = &self.header[at.min(self.header.len() as u64) as usize..];
        buf.iter_mut().zip(header).for_each(|(byte, first)| *byte = *first);
        Ok(len)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> Stored<()> {
        Ok(())
    }

    fn truncate(&self, _: u64) -> Stored<()> {
        Ok(())
    }

    fn sync(&self) -> Stored<()> {
        Ok(())
    }

    fn has_name(&self, _: &str) -> bool {
        true
    }
}

impl Files for View {
    fn location(&self) -> String {
        self.path.display().to_string()
    }

    fn exists(&self) -> bool {
        true
    }

    fn names(&self) -> Stored<Vec<String>> {
        Ok(self.pinned.keys().chain(&self.others).cloned().collect())
    }

    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>> {
        match self.pinned.get(name) {
            Some(file) => Ok(Some(file.clone())),
            None => Ok(Frozen::open(&self.path.join(name))?.map(|file| Arc::new(file) as _)),
        }
    }

    fn create(&self, name: &str, _: u64) -> Stored<Arc<dyn File>> {
        self.create_empty(name)
    }

    fn create_empty(&self, _: &str) -> Stored<Arc<dyn File>> {
        Ok(Arc::new(Discarded))
    }

    fn rename(&self, _: &str, _: &str) -> Stored<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> Stored<()> {
        Ok(())
    }

    fn aside(&self, _: Box<dyn FnOnce() + Send>) {}

    fn salt(&self) -> Stored<u32> {
        Ok(0)
    }
}

impl File for Discarded {
    fn size(&self) -> Stored<u64> {
        Ok(0)
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> Stored<usize> {
        Ok(0)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> Stored<()> {
        Ok(())
    }

    fn truncate(&self, _: u64) -> Stored<()> {
        Ok(())
    }

    fn sync(&self) -> Stored<()> {
        Ok(())
    }

    fn has_name(&self, _: &str) -> bool {
        true
    }
}
