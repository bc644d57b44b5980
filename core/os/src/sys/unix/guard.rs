//! Guards against descriptors that the application has closed.
//!
//! Daemons close every descriptor above 2, including their libraries', and later files reuse the numbers. bruit
//! therefore records which open file each of its descriptors refers to, and checks that before it closes or writes to
//! one.
//!
//! On Linux each socket has its own inode; elsewhere it gets a tag. All eventfds share one, and differ by their
//! `eventfd-id` in /proc (Linux 5.2). An epoll descriptor has no such ID; see [`Poller`](crate::poll::Poller).
//!
//! The ID is unreadable if the process is out of descriptors or has called chroot. Then only the inode is compared: a
//! process that is out of descriptors has not closed ours.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::mem::{ManuallyDrop, MaybeUninit};
use std::ops::Deref;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::sys::kernel::{self, event_number};

/// Fills closed standard descriptors with read-only placeholders, as SQLite does. Call it before each descriptor is
/// created, or a stray print could write to that. Moving the descriptor afterwards would be too late for another
/// thread's print.
pub fn fill_standard() {
    // SAFETY: the call takes numbers only.
    while (0..3).any(|fd| unsafe { libc::fcntl(fd, libc::F_GETFD) } < 0) {
        // A chroot may have no /dev.
        match File::open("/dev/null").or_else(|_| File::open("/")) {
            Ok(file) if file.as_raw_fd() < 3 => std::mem::forget(file),
            _ => return,
        }
    }
}

/// A file that stays open, and is read and written only at explicit offsets. Its unused file position identifies it: a
/// `stat` before each write would make Linux renew the timestamp, and the fsync would cost another block.
#[derive(Debug)]
pub struct StoredFile {
    file: ManuallyDrop<Owned<File>>,
    /// `None` if the file cannot seek that far.
    position: Option<u64>,
}

impl StoredFile {
    pub fn new(mut file: File) -> StoredFile {
        static OPENED: AtomicU32 = AtomicU32::new(0);
        // Odd, and below the 2 GiB that every file system allows.
        let tag = 0x7000_0001 | OPENED.fetch_add(2, Relaxed) & 0x07ff_ffff;
        let position = file.seek(SeekFrom::Start(tag.into())).ok().filter(|&at| at == u64::from(tag));
        StoredFile { file: ManuallyDrop::new(Owned::new(file)), position }
    }

    /// Fails if the program has closed the descriptor.
    pub fn get(&self) -> io::Result<&File> {
        let mut file: &File = &self.file;
        let is_ours =
            if self.position.is_some() { file.stream_position().ok() == self.position } else { self.file.seems_ours() };
        is_ours.then_some(file).ok_or_else(|| {
            io::Error::other("the program has closed its descriptor; close descriptors before the node starts")
        })
    }
}

impl Drop for StoredFile {
    fn drop(&mut self) {
        if self.get().is_ok() {
            // SAFETY: it is dropped only here, and not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.file) };
        }
    }
}

/// An open file's identity, according to `fstat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inode {
    device: u64,
    number: u64,
    /// Files without a type share their inode with others.
    has_type: bool,
}

impl Inode {
    /// `None` if the descriptor is closed. It may be called in a signal handler and after a fork.
    #[allow(clippy::unnecessary_cast)] // The fields' types differ between systems.
    pub fn of(fd: RawFd) -> Option<Inode> {
        let mut stat = MaybeUninit::<kernel::stat>::uninit();
        // SAFETY: fstat fills the struct if it succeeds, and fails for an invalid descriptor.
        let stat = unsafe { (kernel::fstat(fd, stat.as_mut_ptr()) == 0).then(|| stat.assume_init()) }?;
        let has_type = stat.st_mode & libc::S_IFMT != 0;
        let number = if stat.st_ino == 0 { kernel::socket_tag(fd) } else { stat.st_ino as u64 };
        Some(Inode { device: stat.st_dev as u64, number, has_type })
    }

    pub fn number(self) -> u64 {
        self.number
    }
}

/// A descriptor that is closed only if it still refers to its original file.
#[derive(Debug)]
pub struct Owned<T: AsRawFd> {
    it: ManuallyDrop<T>,
    inode: Option<Inode>,
    /// The number of an eventfd.
    event: Option<u64>,
}

impl<T: AsRawFd> Owned<T> {
    pub fn new(it: T) -> Owned<T> {
        kernel::tag_socket(it.as_raw_fd());
        let inode = Inode::of(it.as_raw_fd());
        let event = inode.filter(|inode| !inode.has_type).and_then(|_| event_number(it.as_raw_fd()).ok()?);
        Owned { it: ManuallyDrop::new(it), inode, event }
    }

    /// Compares only the inode, which takes one system call. It cannot distinguish eventfds.
    pub fn seems_ours(&self) -> bool {
        self.inode.is_some() && Inode::of(self.it.as_raw_fd()) == self.inode
    }

    pub fn is_ours(&self) -> bool {
        self.seems_ours()
            && (self.event.is_none() || event_number(self.it.as_raw_fd()).map_or(true, |event| event == self.event))
    }
}

impl<T: AsRawFd> Deref for Owned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.it
    }
}

impl<T: AsRawFd> Drop for Owned<T> {
    fn drop(&mut self) {
        if self.is_ours() {
            // SAFETY: it is dropped only here, and not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.it) };
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::fd::{FromRawFd, OwnedFd};

    use super::*;

    fn eventfd() -> OwnedFd {
        // SAFETY: no pointers, and a new descriptor with no other owner.
        unsafe { OwnedFd::from_raw_fd(libc::eventfd(0, libc::EFD_CLOEXEC)) }
    }

    fn socket() -> OwnedFd {
        std::net::UdpSocket::bind("127.0.0.1:0").unwrap().into()
    }

    /// Gives the descriptor's number to `other`, like a program that has closed it and opens another file.
    fn replace(ours: &Owned<OwnedFd>, other: &OwnedFd) -> OwnedFd {
        // SAFETY: `ours` is open, and after this call its number belongs to the test.
        unsafe {
            assert_eq!(libc::dup2(other.as_raw_fd(), ours.as_raw_fd()), ours.as_raw_fd());
            OwnedFd::from_raw_fd(ours.as_raw_fd())
        }
    }

    #[test]
    fn a_number_that_stands_for_another_file_by_now_is_not_closed() {
        for (make, other) in [(socket as fn() -> OwnedFd, socket()), (eventfd, eventfd()), (eventfd, socket())] {
            let ours = Owned::new(make());
            assert!(ours.is_ours());
            let theirs = replace(&ours, &other);
            assert!(!ours.is_ours());
            drop(ours);
            assert!(Inode::of(theirs.as_raw_fd()).is_some(), "it is open");
        }
    }

    #[test]
    fn a_program_without_descriptors_has_not_closed_ours() {
        let run = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["sys::unix::guard::tests::no_descriptors", "--exact", "--ignored", "--test-threads=1"])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&run.stdout);
        assert!(run.status.success() && text.contains("1 passed"), "{text}");
    }

    #[test]
    #[ignore = "run by a_program_without_descriptors_has_not_closed_ours, in a process of its own"]
    fn no_descriptors() {
        let ours = Owned::new(eventfd());
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: `limit` is valid for reading and writing.
        unsafe {
            assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit), 0);
            limit.rlim_cur = 0;
            assert_eq!(libc::setrlimit(libc::RLIMIT_NOFILE, &limit), 0);
        }
        assert!(event_number(ours.as_raw_fd()).is_err(), "nothing can be opened");
        assert!(ours.is_ours());
        let fd = ours.as_raw_fd();
        drop(ours);
        assert_eq!(Inode::of(fd), None, "it is closed");
    }

    #[test]
    fn our_own_descriptors_are_closed() {
        let ours = Owned::new(socket());
        let (fd, inode) = (ours.as_raw_fd(), Inode::of(ours.as_raw_fd()));
        drop(ours);
        assert_ne!(Inode::of(fd), inode, "another test may have got the number");
    }
}
