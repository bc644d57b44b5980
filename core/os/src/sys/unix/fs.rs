//! Files: modes, identities, syncs and locks.

use std::fs::{self, DirBuilder, File, Metadata};
pub use std::fs::{remove_file as remove, rename};
use std::io::{self, ErrorKind};
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink};
use std::path::Path;

use super::fork::{Listed, this_process};
use crate::sys::trust::Trust;

pub const HAS_CHROOT: bool = true;

/// Opens a file for reading and writing, and creates it with mode 600 if there is none.
pub fn open_private(path: &Path, must_be_new: bool, truncate: bool) -> io::Result<File> {
    crate::sys::guard::fill_standard();
    let mut options = File::options();
    options.read(true).write(true).mode(0o600).create(true).truncate(truncate);
    let Some(owner) = foreign_directory(path) else { return options.create_new(must_be_new).open(path) };
    // Only a file that this call creates may change hands: an existing name could be a link to any file.
    match options.clone().create_new(true).open(path) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists && !must_be_new => options.open(path),
        file => file.inspect(|file| give(file, &owner)),
    }
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path).map(|()| inherit_owner(path))
}

/// Creates a directory that follows the umask.
pub fn create_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path).map(|()| inherit_owner(path))
}

fn inherit_owner(directory: &Path) {
    if let Some(owner) = foreign_directory(directory)
        && let Ok(opened) =
            File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(directory)
    {
        give(&opened, &owner);
    }
}

/// The directory that holds `path`, if root is about to write there and it belongs to one other user.
fn foreign_directory(path: &Path) -> Option<Metadata> {
    let parent = path.parent().filter(|_| user() == 0)?;
    let directory = if parent.as_os_str().is_empty() { Path::new(".") } else { parent }.metadata().ok()?;
    (directory.uid() != 0 && directory.mode() & 0o002 == 0).then_some(directory)
}

/// It fails only where root has no special rights, as on NFS, and then the file does not belong to root either.
fn give(file: &File, owner: &Metadata) {
    let _ = fchown(file, Some(owner.uid()), Some(owner.gid()));
}

/// Gives a file that is about to replace another one the same readers, if it would otherwise lock them out.
pub fn keep_owner(new: &File, original: &Metadata) -> io::Result<()> {
    if user() != 0 || original.uid() == 0 && !is_provisioned(original) && original.gid() == 0 {
        return Ok(());
    }
    give(new, original);
    new.set_permissions(fs::Permissions::from_mode(original.mode() & 0o640))
}

/// Refuses what another user owns or can write. A group's access is accepted in a setgid directory, as Kubernetes'
/// `fsGroup` sets it at each mount, and is otherwise removed where that is safe.
pub fn vet(path: &Path) -> io::Result<Trust> {
    let found = path.metadata()?;
    let (owner, mode, me) = (found.uid(), found.mode() & 0o7777, user());
    if owner != me && owner != 0 {
        let remedy = format!("run it as that user, for example with `sudo -u '#{owner}'`, or `chown -R` the directory");
        return Ok(Trust::Refused(format!("belongs to user {owner}, but this process runs as user {me}; {remedy}")));
    }
    let directory = if found.is_dir() { found.clone() } else { path.parent().unwrap_or(path).metadata()? };
    let is_volume = directory.mode() & 0o2020 == 0o2020 && directory.gid() == found.gid();
    let open = mode & if found.is_dir() { 0o022 } else { 0o066 } & if is_volume { 0o007 } else { 0o077 };
    // SAFETY: the call has no arguments, and cannot fail.
    let is_own_group = found.gid() == unsafe { libc::getegid() };
    if open == 0 {
        Ok(Trust::Private)
    } else if open & 0o002 != 0 || open & 0o020 != 0 && !(found.is_dir() && is_own_group) || owner != me {
        let remedy =
            "run `chmod -R go-rwx` on the directory, or use a new subdirectory; replace a key that others may have";
        Ok(Trust::Refused(format!(
            "is open to other users (mode {mode:o}), who could run code in the workers; {remedy}"
        )))
    } else {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & !open))?;
        let advice = if found.is_dir() { "" } else { "; replace it if one of them may have read it" };
        Ok(Trust::Repaired(format!("was open to other users (mode {mode:o}), and is now {:o}{advice}", mode & !open)))
    }
}

fn user() -> u32 {
    // SAFETY: the call has no arguments, and cannot fail.
    unsafe { libc::geteuid() }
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
