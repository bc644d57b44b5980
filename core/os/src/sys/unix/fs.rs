//! Files: modes, identities, syncs and locks.

use std::fs::{self, DirBuilder, File, Metadata};
pub use std::fs::{remove_file as remove, rename};
use std::io::{self, ErrorKind};
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::Path;

use super::fork::{Listed, this_process};

pub const HAS_CHROOT: bool = true;

/// Opens a file for reading and writing, and creates it with mode 600 if there is none.
pub fn open_private(path: &Path, must_be_new: bool, truncate: bool) -> io::Result<File> {
    crate::sys::guard::fill_standard();
    File::options()
        .read(true)
        .write(true)
        .mode(0o600)
        .create(true)
        .create_new(must_be_new)
        .truncate(truncate)
        .open(path)
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Gives `path` the original's mode without any access for other users, and its group and owner as far as this user
/// may.
pub fn copy_access(path: &Path, original: &Metadata) -> io::Result<()> {
    let _ =
        chown(path, Some(original.uid()), Some(original.gid())).or_else(|_| chown(path, None, Some(original.gid())));
    fs::set_permissions(path, fs::Permissions::from_mode(original.mode() & !0o007))
}

/// Whether a secret was provisioned as read-only, as Kubernetes and systemd do for a group.
pub fn is_provisioned(file: &Metadata) -> bool {
    file.mode() & 0o240 == 0o040
}

/// Whether a secret is private apart from a group that may also write its directory, and so could replace it anyway.
/// Kubernetes' `fsGroup` makes every file of a volume so at each mount.
pub fn is_in_group_volume(path: &Path, file: &Metadata) -> bool {
    const STICKY_OR_GROUP_WRITE: u32 = 0o1020;
    let directory = path.canonicalize().ok().and_then(|path| path.parent()?.metadata().ok());
    file.mode() & 0o017 == 0
        && directory.is_some_and(|it| it.gid() == file.gid() && it.mode() & STICKY_OR_GROUP_WRITE == 0o020)
}

pub fn copy_symlink(from: &Path, to: &Path) -> io::Result<()> {
    symlink(fs::read_link(from)?, to)
}

/// Distinguishes the files of one directory.
pub type FileId = (u64, u64);

pub fn id_of(file: &File) -> io::Result<FileId> {
    file.metadata().map(|file| (file.dev(), file.ino()))
}

/// [`id_of`] the file that has this name.
pub fn id_at(path: &Path) -> io::Result<FileId> {
    path.metadata().map(|file| (file.dev(), file.ino()))
}

pub fn change_time(file: &Metadata) -> u64 {
    (file.ctime() << 30 | file.ctime_nsec()) as u64
}

pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub fn sync_directory(directory: &File) -> io::Result<()> {
    directory.sync_all()
}

/// A flock(2) belongs to the open file, which fork(2) shares with the child. So the fork handler closes the child's
/// descriptor, and the owner unlocks explicitly instead of relying on the last close.
#[derive(Debug)]
pub struct LockFile {
    process: u64,
    file: ManuallyDrop<Listed<File>>,
}

impl LockFile {
    pub fn new(file: File) -> io::Result<LockFile> {
        // The first call also installs the fork handler.
        Ok(LockFile { process: this_process(), file: ManuallyDrop::new(Listed::new(file)) })
    }

    pub fn try_lock(&self) -> io::Result<bool> {
        match self.flock(libc::LOCK_EX | libc::LOCK_NB) {
            Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(false),
            locked => locked.map(|()| true),
        }
    }

    /// Whether this process has another `LockFile` for the same file.
    pub fn is_open_twice(&self) -> bool {
        self.file.is_listed_twice()
    }

    fn flock(&self, operation: libc::c_int) -> io::Result<()> {
        // SAFETY: the call takes numbers only.
        if unsafe { libc::flock(self.file.as_raw_fd(), operation) } == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        if self.process != this_process() {
            // The lock is the parent's, and the descriptor's number may belong to another file by now.
            return;
        }
        if self.file.is_ours() {
            let _ = self.flock(libc::LOCK_UN);
        }
        // SAFETY: it is dropped only here, and not used afterwards.
        unsafe { ManuallyDrop::drop(&mut self.file) };
    }
}
