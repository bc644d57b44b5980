//! System calls that std does not wrap.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// The signals that ask a process to end.
const END_SIGNALS: Signals = Signals(&[libc::SIGINT, libc::SIGTERM, libc::SIGHUP]);

/// Restores the default action of SIGPIPE, which Rust's runtime ignores, so that a closed pipe ends the process.
pub fn die_of_closed_pipes() {
    // SAFETY: no handler is installed; the default action runs no code of this process.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}

/// Ignores SIGPIPE, for commands that handle write errors on their own sockets and pipes.
pub fn survive_closed_pipes() {
    // SAFETY: as above.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}

/// The terminal's rows and columns, or `None` if standard output is not a terminal.
pub fn size() -> Option<(usize, usize)> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the call writes a `winsize`.
    let rc = unsafe { libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &mut size) };
    (rc == 0 && size.ws_row > 0).then(|| (size.ws_row.into(), size.ws_col.into()))
}

/// Disables line buffering and echo until this is dropped or a signal ends the process.
pub struct Keys(libc::termios);

/// The original terminal settings, for the signal handler.
static SETTINGS: OnceLock<libc::termios> = OnceLock::new();

extern "C" fn restore_and_end(signal: libc::c_int) {
    // SAFETY: a handler may make these calls, and reading the cell takes no lock.
    unsafe {
        if let Some(settings) = SETTINGS.get() {
            libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

impl Keys {
    pub fn new() -> Option<Keys> {
        // SAFETY: `termios` is plain numbers, and the calls read and write it.
        unsafe {
            let mut old: libc::termios = std::mem::zeroed();
            if libc::tcgetattr(libc::STDIN_FILENO, &mut old) != 0 {
                return None;
            }
            SETTINGS.get_or_init(|| old);
            for &signal in END_SIGNALS.0 {
                libc::signal(signal, restore_and_end as extern "C" fn(libc::c_int) as libc::sighandler_t);
            }
            let mut raw = old;
            raw.c_lflag &= !(libc::ICANON | libc::ECHO);
            raw.c_cc[libc::VMIN] = 0;
            raw.c_cc[libc::VTIME] = 0;
            (libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, &raw) == 0).then_some(Keys(old))
        }
    }

    /// The next key, if one is pressed within that time.
    pub fn next(&self, wait: Duration) -> Option<u8> {
        let mut poll = libc::pollfd { fd: libc::STDIN_FILENO, events: libc::POLLIN, revents: 0 };
        let wait = wait.as_millis().min(60_000) as libc::c_int;
        let mut key = 0u8;
        // SAFETY: one descriptor is polled, and one byte is read into `key`.
        unsafe {
            let is_ready = libc::poll(&mut poll, 1, wait) == 1;
            (is_ready && libc::read(libc::STDIN_FILENO, (&raw mut key).cast(), 1) == 1).then_some(key)
        }
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        // SAFETY: the settings are those that were read.
        unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, &self.0) };
    }
}

/// Unblocks the signals that a child would inherit from [`take_end_signals`]. Otherwise it would not see them.
pub fn unblock_signals(command: &mut Command) {
    // SAFETY: changing the signal mask is allowed between fork and exec.
    unsafe {
        command.pre_exec(|| {
            END_SIGNALS.unblock();
            Ok(())
        })
    };
}

/// Blocks the termination signals in this thread and all later ones. [`wait_for_end`] receives them.
pub fn take_end_signals() {
    END_SIGNALS.block();
}

/// What a signal asks for.
pub enum EndSignal {
    /// SIGHUP.
    Reload,
    End,
}

pub fn wait_for_end() -> EndSignal {
    if END_SIGNALS.wait() == libc::SIGHUP { EndSignal::Reload } else { EndSignal::End }
}

/// Signals that are blocked and then taken synchronously, instead of by a handler.
#[derive(Clone, Copy)]
pub struct Signals<'a>(pub &'a [libc::c_int]);

impl Signals<'_> {
    pub fn block(self) {
        // SAFETY: the call reads the set.
        unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &self.set(), std::ptr::null_mut()) };
    }

    pub fn unblock(self) {
        // SAFETY: the call reads the set.
        unsafe { libc::pthread_sigmask(libc::SIG_UNBLOCK, &self.set(), std::ptr::null_mut()) };
    }

    /// Takes one of the signals, if one is pending. SIGCONT and the stop signals discard each other, so a set with one of
    /// them must have all of them, or this may block.
    pub fn take_pending(self) -> Option<libc::c_int> {
        self.is_pending().then(|| self.wait())
    }

    pub fn is_pending(self) -> bool {
        let mut pending = self.set();
        // SAFETY: the first call writes a set, and the others read it.
        unsafe {
            libc::sigpending(&mut pending);
            self.0.iter().any(|&signal| libc::sigismember(&pending, signal) == 1)
        }
    }

    fn wait(self) -> libc::c_int {
        let mut signal = 0;
        // SAFETY: the call reads the set, and writes the number of the signal.
        unsafe { libc::sigwait(&self.set(), &mut signal) };
        signal
    }

    fn set(self) -> libc::sigset_t {
        // SAFETY: a set is plain numbers, and sigemptyset makes it valid.
        unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&mut set);
            self.0.iter().for_each(|&signal| _ = libc::sigaddset(&mut set, signal));
            set
        }
    }
}

/// A monotonic clock that all processes share. Unlike `Instant`, it keeps running while the machine is suspended.
pub fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = libc::CLOCK_BOOTTIME;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = libc::CLOCK_MONOTONIC;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the calls write a `timespec`.
    unsafe {
        if libc::clock_gettime(clock, &mut time) != 0 {
            libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut time);
        }
    }
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
