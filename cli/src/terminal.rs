//! The few system calls that std does not have.

/// Writing to a closed pipe ends the process, as for other tools. Rust's runtime ignores that signal.
pub fn die_of_closed_pipes() {
    // SAFETY: no handler is installed; the default action runs no code of this process.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}

/// For commands that write to sockets and pipes of their own, where the error is handled.
pub fn survive_closed_pipes() {
    // SAFETY: as above.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}

/// Lines and columns of the terminal at standard output. `None`: it is no terminal.
pub fn size() -> Option<(usize, usize)> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the call writes a `winsize`.
    let rc = unsafe { libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &mut size) };
    (rc == 0 && size.ws_row > 0).then(|| (size.ws_row.into(), size.ws_col.into()))
}

/// Single keys are read without Enter and without echo, until this is dropped.
pub struct Keys(libc::termios);

impl Keys {
    pub fn new() -> Option<Keys> {
        // SAFETY: `termios` is plain numbers, and the calls read and write it.
        unsafe {
            let mut old: libc::termios = std::mem::zeroed();
            if libc::tcgetattr(libc::STDIN_FILENO, &mut old) != 0 {
                return None;
            }
            let mut raw = old;
            raw.c_lflag &= !(libc::ICANON | libc::ECHO);
            raw.c_cc[libc::VMIN] = 0;
            raw.c_cc[libc::VTIME] = 0;
            (libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, &raw) == 0).then_some(Keys(old))
        }
    }

    /// The next key, if one is pressed within that time.
    pub fn next(&self, wait: std::time::Duration) -> Option<u8> {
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

/// Asks a child process to end.
pub fn terminate(process: u32) {
    // SAFETY: the process is a child that was not waited for, so the number is still its own.
    unsafe { libc::kill(process as libc::pid_t, libc::SIGTERM) };
}

/// Blocks the signals that ask this process to end, for all threads that begin from now on. [`wait_for_end`] takes them.
pub fn take_end_signals() {
    // SAFETY: the set is made by the first call, and the others read it.
    unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &end_signals(), std::ptr::null_mut()) };
}

/// What a signal asks for.
pub enum EndSignal {
    /// SIGHUP.
    Reload,
    End,
}

pub fn wait_for_end() -> EndSignal {
    let mut signal = 0;
    // SAFETY: as above; the call writes the number of the signal.
    unsafe { libc::sigwait(&end_signals(), &mut signal) };
    if signal == libc::SIGHUP { EndSignal::Reload } else { EndSignal::End }
}

fn end_signals() -> libc::sigset_t {
    // SAFETY: a set is plain numbers, and sigemptyset makes it valid.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        [libc::SIGINT, libc::SIGTERM, libc::SIGHUP]
            .into_iter()
            .for_each(|signal| _ = libc::sigaddset(&mut set, signal));
        set
    }
}
