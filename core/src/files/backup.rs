//! Backs up a `data_dir` while its node runs, and restores a backup into an empty one.

use std::fs;
use std::io::Write;
use std::path::Path;

use super::data_dir::Ownership;
use super::inventory::{self, Entry, LOCK, io_error};
use super::revocations::FILE as REVOCATIONS;
use super::staging::{LOST_AND_FOUND, Staging, cannot, copy_access, sync};
use bruit_os::{clock, durable};
use bruit_proto::consensus::durability::record::FILE as RAFT;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::stores;
use bruit_store::directory::Directory;
use bruit_store::segments::listing::names;

/// The rotated keys.
const KEYRING: &str = "keyring";

/// Whether to restore a voter's Raft store. An old one has forgotten votes and acknowledged writes, which is unsafe in
/// a living group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftStore {
    Omit,
    Restore,
}

/// Returns the inventory of the copy. Damage is copied too, because the rest may be all that is left.
///
/// `E_INVALID` if `data_dir` is none or contains `to`; `E_STATE` if `to` exists; `E_IO`. No partial copy remains.
pub fn save(data_dir: &Path, to: &Path) -> Result<Vec<Entry>> {
    require_absent(to)?;
    require_outside(data_dir, to)?;
    let mut name = to.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}-{}.part", clock::wall().0, std::process::id()));
    let copy = || -> Result<_> {
        let staging = Staging::copy(data_dir, to.with_file_name(&name), &[])?;
        Ok((inventory::read(&staging.0)?, staging))
    };
    let (mut entries, mut staging) = copy()?;
    if entries.iter().flat_map(Entry::problems).next().is_some() {
        // The copy may have overlapped a write in place.
        drop(staging);
        (entries, staging) = copy()?;
    }
    copy_access(data_dir, &staging.0)?;
    sync(&staging.0)?;
    // If something appears after this check, rename(2) replaces at most an empty directory.
    require_absent(to)?;
    durable::rename(&staging.0, to).map_err(cannot("create", to))?;
    Ok(entries)
}

/// Returns the inventory of what it has restored. A keyring and revocations in `data_dir` stay, because older ones
/// would readmit retired keys and revoked identities.
///
/// `E_CORRUPT` if the backup is damaged; `E_BUSY` if `data_dir` is in use; `E_STATE` if it is not empty; `E_INVALID`.
/// Nothing has changed then. After `E_IO`, `data_dir` may have some of the stores, each of them complete.
pub fn restore(backup: &Path, data_dir: &str, raft: RaftStore) -> Result<Vec<Entry>> {
    let skipped: &[&str] = if raft == RaftStore::Omit { &[RAFT] } else { &[] };
    let mut entries = inventory::read(backup)?;
    entries.retain(|entry| !skipped.contains(&entry.file.as_str()));
    if let Some(problem) = entries.iter().flat_map(Entry::problems).next() {
        let (file, cause) = (backup.join(problem.file), problem.cause);
        let remedy = if file.ends_with(REVOCATIONS) {
            &problem.remedy
        } else {
            "salvage this one: copy it with `cp -an`, and delete raft from the copy. Its stores open without the damaged records"
        };
        let text = format!("{}: {cause}; nothing was restored. Use another backup, or {remedy}", file.display());
        return Err(Error::new(Code::Corrupt, text));
    }
    let to = Path::new(data_dir);
    require_outside(backup, to)?;
    let is_new = !to.exists();
    if !is_new && !to.join(LOCK).exists() {
        // Locking would leave a file in an unrelated directory.
        require_empty(to)?;
    }
    let owner = Ownership::default();
    owner.directory(data_dir)?;
    require_empty(to)?;
    if is_new {
        copy_access(backup, to)?;
    }
    // Inside, because a mount point cannot be replaced by a rename.
    let staging = Staging::copy(backup, to.join("restore.part"), skipped)?;
    // This also renews the lock's change time, so the node inherits no writer ID from the directory's earlier contents.
    let lock = if backup.join(LOCK).exists() { backup } else { to }.join(LOCK);
    copy_access(&lock, &to.join(LOCK))?;
    merge_revocations(&to.join(REVOCATIONS), &staging.0.join(REVOCATIONS))?;
    stores::renounce(&Directory::of_owner(staging.0.clone())).map_err(io_error)?;
    let stays = |name: &str| name == LOCK || name == KEYRING && to.join(name).exists();
    for name in names(&staging.0).map_err(io_error)?.iter().filter(|name| !stays(name)) {
        fs::rename(staging.0.join(name), to.join(name)).map_err(cannot("write", to))?;
    }
    drop(staging);
    sync(to).map(|()| entries)
}

fn merge_revocations(current: &Path, restored: &Path) -> Result<()> {
    if !current.exists() || !restored.exists() {
        return Ok(());
    }
    let lines = fs::read(current).map_err(cannot("read", current))?;
    let mut file = fs::OpenOptions::new().append(true).open(restored).map_err(cannot("write", restored))?;
    file.write_all(&[b"\n", &lines[..]].concat()).and_then(|()| file.sync_all()).map_err(cannot("write", restored))
}

fn require_absent(path: &Path) -> Result<()> {
    if path.symlink_metadata().is_ok() {
        return Err(Error::new(Code::State, format!("{} already exists; name a new directory", path.display())));
    }
    Ok(())
}

fn require_empty(path: &Path) -> Result<()> {
    let may_stay = [LOCK, LOST_AND_FOUND, KEYRING, REVOCATIONS];
    match names(path).map_err(io_error)?.iter().find(|name| !may_stay.contains(&name.as_str())) {
        Some(name) => {
            let text = format!(
                "{} is not empty: it has {name}; move its contents away first, except for {KEYRING} and {REVOCATIONS}",
                path.display()
            );
            Err(Error::new(Code::State, text))
        }
        None => Ok(()),
    }
}

fn require_outside(from: &Path, to: &Path) -> Result<()> {
    let source = from.canonicalize().map_err(cannot("read", from))?;
    let target = std::path::absolute(to).map_err(cannot("create", to))?;
    if target.ancestors().find_map(|path| path.canonicalize().ok()).is_some_and(|path| path.starts_with(source)) {
        let text = format!("{} is inside {}; name a directory outside it", to.display(), from.display());
        return Err(Error::new(Code::Invalid, text));
    }
    Ok(())
}
