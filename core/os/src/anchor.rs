//! Paths that keep their meaning when the program calls `chdir` or `chroot`.
//!
//! An open directory would do that too, but it would also let an intruder out of the program's jail. So an anchor only
//! remembers the identities of its ancestors, and recognizes the one that has become the root.

use std::io;
use std::path::{Path, PathBuf};

use crate::file::{FileId, id_at};
use crate::sys::fs::HAS_CHROOT;

#[derive(Clone, Debug, Default)]
pub struct Anchor {
    path: PathBuf,
    /// The existing levels from the deepest to the root, each with the rest of the path. Empty on systems without
    /// `chroot`.
    levels: Vec<(FileId, PathBuf)>,
}

impl Anchor {
    /// The file need not exist.
    pub fn new(path: impl AsRef<Path>) -> Anchor {
        let path = std::path::absolute(&path).unwrap_or_else(|_| path.as_ref().into());
        let real = path.ancestors().filter(|_| HAS_CHROOT).find_map(|level| {
            let rest = path.strip_prefix(level).ok()?;
            Some(PathBuf::from_iter(level.canonicalize().ok()?.iter().chain(rest)))
        });
        let level = |level: &Path| Some((id_at(level).ok()?, real.as_ref()?.strip_prefix(level).ok()?.into()));
        let levels = real.iter().flat_map(|real| real.ancestors()).filter(|it| it.is_dir()).filter_map(level).collect();
        Anchor { path, levels }
    }

    /// The absolute path at the time of its creation, for messages.
    pub fn name(&self) -> &Path {
        &self.path
    }

    /// The path that reaches the file now. Fails if it lies outside the process's new root.
    pub fn resolve(&self) -> io::Result<PathBuf> {
        let (Some((nearest, below)), Some((old_root, _))) = (self.levels.first(), self.levels.last()) else {
            return Ok(self.path.clone());
        };
        let Some(root) = id_at("/".as_ref()).ok().filter(|root| root != old_root) else { return Ok(self.path.clone()) };
        if let Some((_, rest)) = self.levels.iter().find(|(level, _)| *level == root) {
            return Ok(PathBuf::from_iter(Path::new("/").iter().chain(rest)));
        }
        // A sandbox may have mounted the directory at its old path.
        let directory = self.path.ancestors().nth(below.iter().count());
        if directory.is_some_and(|directory| id_at(directory).is_ok_and(|id| id == *nearest)) {
            return Ok(self.path.clone());
        }
        Err(io::Error::other("it lies outside the new root since the program called chroot; move it inside"))
    }

    /// [`Anchor::resolve`] for a file that is only read, so that a copy inside the jail serves as well.
    pub fn resolve_or_name(&self) -> PathBuf {
        self.resolve().unwrap_or_else(|_| self.path.clone())
    }
}
