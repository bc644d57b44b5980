//! Discovery among the processes that share a directory, without fixed ports.
//!
//! Each node writes its address to a file, and holds a lock on it. An unlocked file is stale, and the next reader
//! deletes it. The file's name has the node's network namespace, because each container has its own loopback interface.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::directory::{self, failed};
use bruit_os::file::{FileExt, id_at, id_of};
use bruit_os::file_lock::FileLock;
use bruit_os::interfaces::network_namespace;
use bruit_os::random::random;
use bruit_proto::error::Result;
use bruit_proto::hex::hex;

/// Only files with this suffix are read or deleted.
const SUFFIX: &str = ".bruit-node";

const ADDRESS_MAX: u64 = 300;

#[doc(hidden)]
#[derive(Clone)]
pub struct AddressBook(PathBuf);

/// A node's file. Dropping it removes the file.
#[doc(hidden)]
pub struct AddressEntry {
    path: PathBuf,
    born: bruit_os::fork::Born,
    _lock: FileLock,
}

pub(super) struct Listed {
    pub address: String,
    /// It is known to be in another network namespace.
    pub is_remote: bool,
}

impl AddressBook {
    /// The directory must exist.
    pub fn new(directory: &Path) -> AddressBook {
        AddressBook(directory.into())
    }

    /// The addresses of the running nodes.
    pub fn addresses(&self) -> Result<Vec<String>> {
        Ok(self.list()?.into_iter().map(|listed| listed.address).collect())
    }

    pub(super) fn list(&self) -> Result<Vec<Listed>> {
        let own = network_namespace();
        let read = |name: &String| {
            let namespace = name.strip_suffix(SUFFIX)?.split_once('-').and_then(|(_, number)| number.parse().ok());
            // Another process may delete it first, or it may belong to another user.
            let address = read_if_locked(&self.0.join(name)).ok().filter(|address| !address.is_empty())?;
            Some(Listed { address, is_remote: own.zip(namespace).is_some_and(|(own, its): (u64, u64)| own != its) })
        };
        Ok(directory::list(&self.0)?.iter().filter_map(read).collect())
    }

    /// Publishes an address until the entry is dropped or the process exits.
    pub fn enter(&self, address: &str) -> Result<AddressEntry> {
        let namespace = network_namespace().map(|number| format!("-{number}")).unwrap_or_default();
        loop {
            let path = self.0.join(format!("{}{namespace}{SUFFIX}", hex(&random::<8>()?)));
            if let Some(lock) = publish(&path, address).map_err(failed("write", &path))? {
                let entry = AddressEntry { path, born: Default::default(), _lock: lock };
                entry.born.here();
                return Ok(entry);
            }
        }
    }
}

impl Listed {
    pub fn socket(&self) -> Option<SocketAddr> {
        self.address.parse().ok()
    }
}

impl AddressEntry {
    /// Whether its file has been deleted, which no node does while the entry lives.
    pub(super) fn is_gone(&self) -> bool {
        matches!(self.path.try_exists(), Ok(false))
    }
}

impl Drop for AddressEntry {
    fn drop(&mut self) {
        if !self.born.elsewhere() {
            // Otherwise the next reader removes it.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns `None` if a reader has taken the file for stale, between its creation and its locking. Nodes of other users
/// may share the directory, so the file follows the umask.
fn publish(path: &Path, address: &str) -> io::Result<Option<FileLock>> {
    let file = File::create_new(path)?;
    file.write_all_at(address.as_bytes(), 0)?;
    let id = id_of(&file)?;
    Ok(FileLock::try_file(file)?.filter(|_| id_at(path).is_ok_and(|found| found == id)))
}

fn read_if_locked(path: &Path) -> io::Result<String> {
    let file = File::open(path)?;
    let address = io::read_to_string((&file).take(ADDRESS_MAX))?;
    match FileLock::try_file(file)? {
        Some(_lock) => fs::remove_file(path).map(|()| String::new()),
        None => Ok(address),
    }
}
