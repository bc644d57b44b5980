//! Copies a store while its owner appends, compacts and applies retention.
//!
//! A log writes records before the checkpoint that covers them, and a checkpoint or index before it removes records. So
//! the copy of `values` must be older than the copy's last append, but newer than its last removal. Otherwise the log
//! reports lost events.
//!
//! No single order of files achieves both. Each round therefore copies `values`, and then the segments that are new or
//! were still growing. The copy is complete after a round that found nothing but appends. A sealed segment is copied
//! once, so it can keep records that were removed later, as after a crash during their removal.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::audit::{read_head, walk};
use super::format::{FILE_HEAD, Opened};
use super::frozen::Frozen;
use super::listing::{ATTEMPTS, Listing, too_busy};
use super::walk::Item;
use super::{backup, open, patches, segment, values};
use crate::directory::failed;
use bruit_log::store::Stored;

struct Copied {
    is_sealed: bool,
    removed_records: u64,
}

/// Copies the segments, patches and values into an existing directory, without an fsync.
pub fn copy(from: &Path, to: &Path) -> Stored<()> {
    let mut copied = BTreeMap::new();
    for _ in 0..ATTEMPTS {
        if round(from, to, &mut copied)? {
            return Ok(());
        }
    }
    Err(too_busy(from))
}

/// Whether [`copy`] handles the file with this name. It omits the backup of the values, which the next opening writes.
pub fn covers(name: &str) -> bool {
    [values::NAME, backup::NAME].contains(&name)
        || segment::parse_name(name).is_some()
        || patches::parse_name(name).is_some()
        || open::is_half_made(name)
}

/// Copies the original's mode to `path`, without access for other users, and its group and owner where permitted.
pub fn set_access(path: &Path, original: &fs::Metadata) -> Stored<()> {
    bruit_os::private::copy_access(path, original).map_err(|e| failed("set the permissions of", path, &e))
}

/// Returns whether the copy is complete.
fn round(from: &Path, to: &Path, copied: &mut BTreeMap<String, Copied>) -> Stored<bool> {
    if let Some(values) = Frozen::open(&from.join(values::NAME))? {
        values.copy_to(&to.join(values::NAME))?;
    }
    let listing = Listing::read(from)?;
    // Without an earlier segment, a removal from the front would go unnoticed.
    let mut is_complete = listing.segments.is_empty() || copied.keys().any(|name| segment::parse_name(name).is_some());
    let mut earlier = std::mem::take(copied);
    let patches = listing.names.iter().filter(|name| patches::parse_name(name).is_some());
    for name in listing.segments.values().chain(patches) {
        if earlier.get(name).is_some_and(|file| file.is_sealed) {
            copied.extend(earlier.remove_entry(name));
            continue;
        }
        let Some(file) = listing.open(from, name)? else {
            is_complete = false;
            continue;
        };
        file.copy_to(&to.join(name))?;
        let removed_records = count_removed(&to.join(name))?;
        is_complete &= match earlier.remove(name) {
            Some(before) => removed_records == before.removed_records,
            None => removed_records == 0 && matches!(segment::parse_name(name), Some((_, 0))),
        };
        let is_sealed = listing.segments.values().next_back() != Some(name);
        copied.insert(name.clone(), Copied { is_sealed, removed_records });
    }
    for path in earlier.keys().map(|name| to.join(name)) {
        fs::remove_file(&path).map_err(|e| failed("remove", &path, &e))?;
    }
    Ok(is_complete && earlier.is_empty())
}

fn count_removed(path: &Path) -> Stored<u64> {
    let Some(file) = Frozen::open(path)? else { return Ok(0) };
    let Opened::Head(head) = read_head(&file)? else { return Ok(0) };
    let mut count = 0;
    walk(&file, head.salt, FILE_HEAD, head.first).run(&mut |item| {
        count += u64::from(matches!(item, Item::Record { head, .. } if head.is_removed && !head.is_mark));
        true
    })?;
    Ok(count)
}
