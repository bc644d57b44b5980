//! Lists the files of a store that may be in use.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::frozen::Frozen;
use super::segment;
use crate::directory::Directory;
use bruit_base::storage::files::Files;
use bruit_log::store::{StoreError, Stored};

/// The maximum number of attempts at a step that the store's owner can invalidate. Not derived.
pub(super) const ATTEMPTS: usize = 200;

pub(super) struct Listing {
    pub names: Vec<String>,
    /// The latest generation of each segment by number, without preallocated ones. All but the last are sealed.
    pub segments: BTreeMap<u64, String>,
    /// The last two segments. The log ends in the earlier one if the first append to the later one is torn.
    pub tail: BTreeMap<String, Arc<Frozen>>,
}

impl Listing {
    pub fn read(path: &Path) -> Stored<Listing> {
        (0..ATTEMPTS).find_map(|_| Listing::try_read(path).transpose()).unwrap_or_else(|| Err(too_busy(path)))
    }

    fn try_read(path: &Path) -> Stored<Option<Listing>> {
        let names = names(path)?;
        let by_generation: BTreeMap<_, _> =
            names.iter().filter_map(|name| Some((segment::parse_name(name)?, name))).collect();
        let (mut segments, mut tail) = (BTreeMap::new(), BTreeMap::new());
        // Backwards: once a segment has data, the one before it is complete.
        for ((number, _), name) in by_generation.into_iter().rev() {
            if segments.contains_key(&number) {
                continue;
            }
            if tail.len() < 2 {
                let Some(file) = Frozen::open(&path.join(name))? else { return Ok(None) };
                if tail.is_empty() && file.written == 0 {
                    continue;
                }
                tail.insert(name.clone(), Arc::new(file));
            }
            segments.insert(number, name.clone());
        }
        Ok(Some(Listing { names, segments, tail }))
    }

    /// `None` if the file has been removed since.
    pub fn open(&self, path: &Path, name: &str) -> Stored<Option<Arc<Frozen>>> {
        match self.tail.get(name) {
            Some(file) => Ok(Some(file.clone())),
            None => Ok(Frozen::open(&path.join(name))?.map(Arc::new)),
        }
    }
}

/// The sorted names in a directory. readdir(3) can miss a file that is being renamed, so two passes must agree.
pub fn names(path: &Path) -> Stored<Vec<String>> {
    let (directory, mut last) = (Directory::of_owner(path.into()), None);
    for _ in 0..ATTEMPTS {
        let mut names = directory.names()?;
        bruit_base::sorted::sort(&mut names);
        if last.as_ref() == Some(&names) {
            return Ok(names);
        }
        last = Some(names);
    }
    Err(too_busy(path))
}

pub(super) fn too_busy(path: &Path) -> StoreError {
    StoreError(format!("{} changes faster than it can be read; retry, or stop the node", path.display()))
}
