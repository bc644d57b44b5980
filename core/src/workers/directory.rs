//! The workers' directory: its owner, its key, and its small files and locks.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::Latch;
use crate::files::identity::replace_private;
use crate::node::Shared;
use bruit_os::durable;
use bruit_os::file_lock::FileLock;
use bruit_os::lock::Mutex;
use bruit_os::private::{self, Trust};
use bruit_os::random::random;
use bruit_proto::config::{WipedConfig, decode};
use bruit_proto::error::{Code, Error, Result};

pub(super) type Key = Zeroizing<[u8; 32]>;

/// Creates the directory if necessary, and refuses one that another user controls.
pub(super) fn open(node: &Arc<Shared>, directory: &Path) -> Result<()> {
    let remedy = "pass a directory on a local disk that this user can write";
    create(directory).map_err(|error| Error { text: format!("{}; {remedy}", error.text), ..error })?;
    vet(node, directory)
}

/// Any user that can read or replace the key can make the Python backends unpickle any data.
pub(super) fn vet(node: &Arc<Shared>, path: &Path) -> Result<()> {
    match private::vet(path).map_err(failed("check the permissions of", path))? {
        Trust::Private => Ok(()),
        Trust::Repaired(finding) => {
            node.warn(format!("{} {finding}", path.display()));
            Ok(())
        }
        Trust::Refused(finding) => Err(Error::new(Code::Auth, format!("{} {finding}", path.display()))),
    }
}

/// Reads or creates the key. Call it inside the gate.
pub(super) fn shared_key(node: &Arc<Shared>, directory: &Path) -> Result<Key> {
    let path = directory.join("key");
    if !path.exists() {
        write(&path, &Zeroizing::new(STANDARD.encode(Zeroizing::new(random::<32>()?)) + "\n"))?;
    }
    vet(node, &path)?;
    let (bytes, mut config) = (Zeroizing::new(fs::read(&path).map_err(failed("read", &path))?), WipedConfig::default());
    match decode(&bytes).map(Zeroizing::new).and_then(|text| config.add_key_text(text.trim())) {
        Ok(()) => Ok(Zeroizing::new(config.keys[0])),
        Err(error) => {
            let remedy = "restore it, or stop all workers and delete it";
            Err(Error::new(Code::Invalid, format!("{} holds no key ({}); {remedy}", path.display(), error.text)))
        }
    }
}

pub(super) fn create(directory: &Path) -> Result<()> {
    if directory.is_dir() { Ok(()) } else { durable::create_dir_all(directory).map_err(failed("create", directory)) }
}

/// Returns `None` while another holder has it. The system releases the lock however the process exits.
pub(super) fn try_lock(path: &Path) -> Result<Option<FileLock>> {
    private::open_or_create(path).and_then(FileLock::try_file).map_err(failed("lock", path))
}

/// Locks a slot or the voter. Its former holder may still have the lock of its `data_dir`, because a process that ends
/// releases one after the other.
pub(super) fn try_take_over(directory: &Path) -> Result<Option<FileLock>> {
    /// After this time, the node's start reports the conflict. Not derived.
    const RELEASE: Duration = Duration::from_secs(3);
    let (lock, inner) = (try_lock(&directory.join("lock"))?, directory.join("data").join("lock"));
    if lock.is_some() && inner.exists() {
        Latch::default().poll(RELEASE, || Ok(!matches!(try_lock(&inner), Ok(None))))?;
    }
    Ok(lock)
}

/// Replaces a file atomically and durably.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    replace_private(path, text).map_err(failed("write", path))
}

pub(super) fn touch(path: &Path) -> Result<()> {
    private::open_or_create(path).map(drop).map_err(failed("create", path))
}

pub(super) fn remove(path: &Path) -> Result<()> {
    if path.exists() { durable::remove(path).map_err(failed("remove", path)) } else { Ok(()) }
}

/// The entries' names, in order. A missing directory has none.
pub(super) fn list(directory: &Path) -> Result<Vec<String>> {
    let names = match fs::read_dir(directory) {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect()),
    };
    let names: Vec<_> = names.map_err(failed("list", directory))?;
    let mut names = Vec::from_iter(names.into_iter().filter_map(|name| name.into_string().ok()));
    bruit_proto::sorted::sort(&mut names);
    Ok(names)
}

pub(super) fn text(path: &Path) -> Result<String> {
    let invalid = || Error::new(Code::Invalid, format!("{}: expected a path in UTF-8", path.display()));
    path.to_str().map(String::from).ok_or_else(invalid)
}

pub(super) fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |e| {
        let mut error = Error::io(format!("cannot {verb} {}", path.display()), &e);
        error.text += match e.kind() {
            ErrorKind::PermissionDenied => {
                "; run all workers and commands as one user, and `chown -R` the directory to that user"
            }
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "; free space on that disk",
            ErrorKind::ReadOnlyFilesystem => "; mount it writable, also for a process that only reads",
            _ => "",
        };
        error
    }
}

/// The lock under which a machine's workers start and leave, one at a time.
pub(super) struct Gate {
    pub path: PathBuf,
    pub lock: Mutex<Option<FileLock>>,
}

impl Gate {
    pub fn try_enter(&self) -> Result<bool> {
        let mut lock = self.lock.lock();
        if lock.is_none() {
            *lock = try_lock(&self.path)?;
        }
        Ok(lock.is_some())
    }

    pub fn exit(&self) {
        *self.lock.lock() = None;
    }
}
