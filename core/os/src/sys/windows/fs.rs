//! Files under Windows' rules.
//!
//! - An open file can be renamed or removed only if every handle shares delete access. All of bruit's do.
//! - Replacing an open file takes POSIX semantics, which std requests and NTFS has. Stores close a file before they
//!   replace it, so only a concurrent backup depends on that.
//! - `FlushFileBuffers` needs write access, also for a directory.
//! - Locks are mandatory, so the locked byte is one that nobody reads.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt as _, FileTypeExt, MetadataExt, OpenOptionsExt, symlink_dir, symlink_file};
use std::os::windows::io::AsRawHandle;
use std::path::{Component, Path, Prefix};
use std::time::Duration;
use std::{ptr, thread};

use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_LOCK_VIOLATION, ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION,
    GENERIC_READ, GENERIC_WRITE,
};
use windows_sys::Win32::Storage::FileSystem as win;

use super::security::privately;
use super::win32::{check, owned, wide};
use crate::lock::Mutex;
use crate::sys::trust::Trust;

pub const HAS_CHROOT: bool = false;

/// The offset of the locked byte, far beyond the end of the empty file.
const LOCKED_BYTE: u32 = 1 << 30;

/// The pauses between attempts double from 1 ms, and add up to two seconds. Not derived.
const RETRIES: u32 = 11;

/// The ids of this process's [`LockFile`]s.
static LOCK_FILES: Mutex<Vec<(u32, FileId)>> = Mutex::new(Vec::new());

/// As on Unix, except that these calls move the file's cursor.
pub trait FileExt {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    fn read_exact_at(&self, buf: &mut [u8], at: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.seek_read(buf, at)
    }

    fn read_exact_at(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        transfer(buf.len(), ErrorKind::UnexpectedEof, |done| self.seek_read(&mut buf[done..], at + done as u64))
    }

    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        transfer(bytes.len(), ErrorKind::WriteZero, |done| self.seek_write(&bytes[done..], at + done as u64))
    }
}

fn transfer(len: usize, short: ErrorKind, mut step: impl FnMut(usize) -> io::Result<usize>) -> io::Result<()> {
    let mut done = 0;
    while done < len {
        match step(done)? {
            0 => return Err(short.into()),
            more => done += more,
        }
    }
    Ok(())
}

pub fn open_private(path: &Path, must_be_new: bool, truncate: bool) -> io::Result<File> {
    let (path, access) = (verbatim(path)?, GENERIC_READ | GENERIC_WRITE);
    let sharing = win::FILE_SHARE_READ | win::FILE_SHARE_WRITE | win::FILE_SHARE_DELETE;
    let (how, flags) = match must_be_new {
        true => (win::CREATE_NEW, win::FILE_FLAG_OPEN_REPARSE_POINT),
        false => (win::OPEN_ALWAYS, win::FILE_ATTRIBUTE_NORMAL),
    };
    // SAFETY: the path and the attributes outlive the call.
    let file = File::from(privately(|acl| unsafe {
        owned(win::CreateFileW(path.as_ptr(), access, sharing, acl, how, flags, ptr::null_mut()))
    })?);
    if truncate {
        file.set_len(0)?;
    }
    Ok(file)
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    let path = verbatim(path)?;
    // SAFETY: the path and the attributes outlive the call.
    privately(|acl| check(unsafe { win::CreateDirectoryW(path.as_ptr(), acl) }))
}

/// The form of a path that may exceed 260 characters.
fn verbatim(path: &Path) -> io::Result<Vec<u16>> {
    let path = std::path::absolute(path)?;
    let (prefix, skipped) = match path.components().next() {
        Some(Component::Prefix(prefix)) if matches!(prefix.kind(), Prefix::Disk(_)) => (r"\\?\", 0),
        Some(Component::Prefix(prefix)) if matches!(prefix.kind(), Prefix::UNC(..)) => (r"\\?\UNC", 1),
        _ => ("", 0),
    };
    Ok(prefix.encode_utf16().chain(wide(path).into_iter().skip(skipped)).collect())
}

/// A copy keeps the ACL that it has inherited from its private directory.
pub fn copy_access(_path: &Path, _original: &Metadata) -> io::Result<()> {
    Ok(())
}

pub fn create_dir(path: &Path) -> io::Result<()> {
    std::fs::create_dir(path)
}

/// The new file inherits its directory's ACL.
pub fn keep_owner(_new: &File, _original: &Metadata) -> io::Result<()> {
    Ok(())
}

/// Refuses a file that other users can open. A directory cannot harm files that have their own ACLs.
pub fn vet(path: &Path) -> io::Result<Trust> {
    let finding = if path.is_dir() { None } else { bruit_secrets::open_to_others(&File::open(path)?)? };
    Ok(finding.map_or(Trust::Private, |finding| Trust::Refused(format!("is open to other users {finding}"))))
}

/// Whether a secret was provisioned as read-only.
pub fn is_provisioned(file: &Metadata) -> bool {
    file.permissions().readonly()
}

/// Kubernetes' `fsGroup` does not exist on Windows.
pub fn is_in_group_volume(_: &Path, _: &Metadata) -> bool {
    false
}

pub fn copy_symlink(from: &Path, to: &Path) -> io::Result<()> {
    let target = fs::read_link(from)?;
    if from.symlink_metadata()?.file_type().is_symlink_dir() {
        symlink_dir(target, to)
    } else {
        symlink_file(target, to)
    }
}

pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    retry_while_shared(|| fs::rename(from, to))
}

pub fn remove(path: &Path) -> io::Result<()> {
    retry_while_shared(|| fs::remove_file(path))
}

/// Virus scanners and indexers briefly open new files without sharing delete access. Nothing signals when they are
/// done.
fn retry_while_shared(change: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for attempt in 0..RETRIES {
        match change() {
            Err(e) if matches!(code(&e), ERROR_SHARING_VIOLATION | ERROR_ACCESS_DENIED) => {
                thread::sleep(Duration::from_millis(1 << attempt))
            }
            done => return done,
        }
    }
    change()
}

/// Distinguishes the files of one directory. It omits the volume's number, which Wine forgets when an open file is
/// renamed.
pub type FileId = u64;

/// `NotFound` if the file's deletion is pending. Without POSIX semantics it keeps its name until it is closed, and
/// opening that name fails with `ERROR_ACCESS_DENIED`.
pub fn id_of(file: &File) -> io::Result<FileId> {
    let mut about = win::FILE_STANDARD_INFO::default();
    let (buffer, size) = ((&raw mut about).cast(), size_of::<win::FILE_STANDARD_INFO>() as u32);
    // SAFETY: the handle is open, and the buffer has the type of that information class.
    check(unsafe { win::GetFileInformationByHandleEx(file.as_raw_handle(), win::FileStandardInfo, buffer, size) })?;
    if about.DeletePending != 0 {
        return Err(ErrorKind::NotFound.into());
    }
    volume_and_id(file).map(|(_, id)| id)
}

fn volume_and_id(file: &File) -> io::Result<(u32, FileId)> {
    let mut about = win::BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the handle is open, and the call fills the struct.
    check(unsafe { win::GetFileInformationByHandle(file.as_raw_handle(), &mut about) })?;
    Ok((about.dwVolumeSerialNumber, u64::from(about.nFileIndexHigh) << 32 | u64::from(about.nFileIndexLow)))
}

/// [`id_of`] the file that has this name.
pub fn id_at(path: &Path) -> io::Result<FileId> {
    id_of(
        &File::options()
            .access_mode(win::FILE_READ_ATTRIBUTES)
            .custom_flags(win::FILE_FLAG_BACKUP_SEMANTICS)
            .open(path)?,
    )
}

pub fn change_time(file: &Metadata) -> u64 {
    file.creation_time()
}

pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::options().write(true).custom_flags(win::FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

pub fn sync_directory(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        // Some network file systems have no way to flush a directory.
        Err(e) if matches!(code(&e), ERROR_INVALID_FUNCTION | ERROR_NOT_SUPPORTED) => Ok(()),
        synced => synced,
    }
}

fn code(e: &io::Error) -> u32 {
    e.raw_os_error().unwrap_or(0) as u32
}

#[derive(Debug)]
pub struct LockFile {
    file: File,
    id: (u32, FileId),
}

impl LockFile {
    pub fn new(file: File) -> io::Result<LockFile> {
        let id = volume_and_id(&file)?;
        LOCK_FILES.lock().push(id);
        Ok(LockFile { file, id })
    }

    pub fn try_lock(&self) -> io::Result<bool> {
        // SAFETY: the handle is open. This call locks exclusively, and never waits.
        match check(unsafe { win::LockFile(self.file.as_raw_handle(), LOCKED_BYTE, 0, 1, 0) }) {
            Err(e) if code(&e) == ERROR_LOCK_VIOLATION => Ok(false),
            locked => locked.map(|()| true),
        }
    }

    /// Whether this process has another `LockFile` for the same file.
    pub fn is_open_twice(&self) -> bool {
        LOCK_FILES.lock().iter().filter(|&&id| id == self.id).count() > 1
    }
}

impl Drop for LockFile {
    /// Closing the handle would release the lock only eventually.
    fn drop(&mut self) {
        // SAFETY: the handle is open. The call fails if it does not hold the lock.
        unsafe { win::UnlockFile(self.file.as_raw_handle(), LOCKED_BYTE, 0, 1, 0) };
        let mut open = LOCK_FILES.lock();
        let own = open.iter().position(|&id| id == self.id).expect("`new` has listed it");
        open.swap_remove(own);
    }
}
