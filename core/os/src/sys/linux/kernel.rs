//! What `unix` needs to know about Linux.

use std::ffi::CStr;
use std::fs::File;
#[cfg(target_os = "android")]
use std::os::android::net::SocketAddrExt;
use std::os::fd::{AsRawFd, RawFd};
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::sync::atomic::AtomicU32;
use std::{io, ptr};

use libc::{c_int, clockid_t, pid_t};
#[cfg(not(target_env = "gnu"))]
pub use libc::{fstat, stat};
// With 32 bits, glibc's plain `fstat` fails for large inode numbers.
#[cfg(target_env = "gnu")]
pub use libc::{fstat64 as fstat, stat64 as stat};
use socket2::{Domain, Socket};

pub const LEASE_CLOCK: clockid_t = libc::CLOCK_BOOTTIME;
pub const COARSE_WALL_CLOCK: clockid_t = libc::CLOCK_REALTIME_COARSE;

/// The flag for sends on a stream.
pub const NO_SIGPIPE: c_int = libc::MSG_NOSIGNAL;
/// Linux reports twice the buffer size that was set.
pub const BUFFER_SCALE: usize = 2;
/// The level, name and value of the option against temporary IPv6 addresses.
pub const LASTING_SOURCE: Option<(c_int, c_int, c_int)> =
    Some((libc::SOL_IPV6, libc::IPV6_ADDR_PREFERENCES, libc::IPV6_PREFER_SRC_PUBLIC));
/// Errors of a single connection that only this kernel has.
pub const CONNECTION_ERRORS: &[i32] = &[libc::ENONET];

// SAFETY: it is thread-safe, and takes no pointer.
#[cfg(target_env = "gnu")]
pub const TRIM_HEAP: Option<fn()> = Some(|| _ = unsafe { libc::malloc_trim(0) });
#[cfg(not(target_env = "gnu"))]
pub const TRIM_HEAP: Option<fn()> = None;

/// From <asm-generic/fcntl.h>; the crate libc lacks it for glibc.
const F_SETSIG: c_int = 10;

/// [`NO_SIGPIPE`] suffices.
pub fn suppress_sigpipe(_socket: &Socket) -> io::Result<()> {
    Ok(())
}

/// Lets other programs use the same port, without receiving what only they have subscribed to.
pub fn share_multicast_port(socket: &Socket, domain: Domain) -> io::Result<()> {
    if domain == Domain::IPV4 {
        socket.set_multicast_all_v4(false)?;
    }
    socket.set_reuse_address(true)
}

/// `@` begins an abstract name.
pub fn unix_address(path: &str) -> io::Result<SocketAddr> {
    path.strip_prefix('@').map_or_else(|| SocketAddr::from_pathname(path), SocketAddr::from_abstract_name)
}

/// Grows the kernel's descriptor table to the usual limit of 1,024 now, if the process is single-threaded.
///
/// The table doubles whenever it is full, first at 64. In a multithreaded process, Linux then blocks the caller for 10
/// to 30 ms, until no other thread can be reading the old table. That caller would be the driver, opening a link.
pub fn reserve_descriptors() {
    let Ok(threads) = File::open("/proc/self/task") else { return };
    // A directory has two links, and one more for each directory in it.
    if threads.metadata().is_ok_and(|threads| threads.nlink() == 3) {
        // SAFETY: no pointers. The copy is a new descriptor with no other owner.
        unsafe {
            let copy = libc::fcntl(threads.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 1023);
            if copy >= 0 {
                libc::close(copy);
            }
        }
    }
}

pub fn is_main_thread() -> bool {
    // SAFETY: no arguments, and neither call can fail.
    unsafe { libc::syscall(libc::SYS_gettid) == libc::getpid() as libc::c_long }
}

/// The size of the program's thread-local storage, which glibc takes out of each thread's stack.
#[cfg(target_env = "gnu")]
pub fn stack_overhead() -> usize {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    unsafe extern "C" fn add(object: *mut libc::dl_phdr_info, _: usize, sum: *mut libc::c_void) -> c_int {
        // SAFETY: the loader passes a valid object with that many headers, and `sum` is the caller's number.
        unsafe {
            for header in (0..(*object).dlpi_phnum).map(|at| &*(*object).dlpi_phdr.add(at.into())) {
                if header.p_type == libc::PT_TLS {
                    *sum.cast::<usize>() += (header.p_memsz + header.p_align) as usize;
                }
            }
        }
        0
    }

    // It is fixed when the program starts. Measuring it takes the loader's lock, which a forked child may have
    // inherited locked.
    static SIZE: AtomicUsize = AtomicUsize::new(0);
    let mut size = SIZE.load(Relaxed);
    if size == 0 {
        // SAFETY: `add` expects this argument.
        unsafe { libc::dl_iterate_phdr(Some(add), (&raw mut size).cast()) };
        SIZE.store(size, Relaxed);
    }
    size
}

#[cfg(not(target_env = "gnu"))]
pub fn stack_overhead() -> usize {
    0
}

/// `None` if the descriptor is no eventfd, or if the kernel has no numbers for them. An error means that the number
/// cannot be read.
pub fn event_number(fd: RawFd) -> io::Result<Option<u64>> {
    let text = std::fs::read_to_string(format!("/proc/self/fdinfo/{fd}"))?;
    let number = text.lines().find_map(|line| line.strip_prefix("eventfd-id:"));
    Ok(number.and_then(|number| number.trim().parse().ok()))
}

/// A page that the kernel zeroes in every child. It is never unmapped.
pub fn wiped_page() -> Option<*mut AtomicU32> {
    let size = size_of::<AtomicU32>();
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping at an address that the kernel chooses.
    let page = unsafe { libc::mmap(ptr::null_mut(), size, access, kind, -1, 0) };
    if page == libc::MAP_FAILED {
        return None;
    }
    // SAFETY: exactly this mapping.
    let wiped = unsafe { libc::madvise(page, size, libc::MADV_WIPEONFORK) } == 0;
    wiped.then_some(page.cast())
}

pub fn name_process(name: &CStr) {
    // SAFETY: the call reads a C string.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
}

/// Makes this process the parent of its orphaned descendants.
pub fn become_reaper() {
    // SAFETY: the call takes numbers only.
    unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1 as libc::c_ulong) };
}

/// Sends SIGKILL to the group when the pipe's other end closes. It is async-signal-safe.
pub fn kill_on_hangup(end: RawFd, group: pid_t) {
    // SAFETY: the calls take numbers only.
    unsafe {
        libc::fcntl(end, libc::F_SETOWN, -group);
        libc::fcntl(end, F_SETSIG, libc::SIGKILL);
        libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC);
    }
}

/// Makes a socket recognizable where it has no inode of its own.
pub fn tag_socket(_fd: RawFd) {}

/// 0 if the descriptor has no tag. It is async-signal-safe.
pub fn socket_tag(_fd: RawFd) -> u64 {
    0
}
