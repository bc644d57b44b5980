//! A level-triggered readiness descriptor, for the application's own poll loop.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use crate::descriptors::{BorrowedDescriptor, RawDescriptor, raw};
use crate::recent_writes::Protected;
use crate::sys::signal::Signal;

/// A signal that mirrors a condition. Its descriptor is created on first use.
#[derive(Debug, Default)]
pub struct Level {
    signal: OnceLock<Signal>,
    /// The state of the signal. This lock is taken before the condition is read, and held while the signal changes. So
    /// a thread that changes the condition under the engine's lock never waits for a system call.
    raised: Protected<bool>,
    /// It was raised without the lock, so `raised` may be wrong.
    forced: AtomicBool,
}

impl Level {
    pub fn fd(&self, is_so: impl Fn() -> bool) -> io::Result<RawDescriptor> {
        self.as_fd(is_so).map(|fd| raw(&fd))
    }

    /// The same descriptor, which cannot be used after the signal is gone.
    pub fn as_fd(&self, is_so: impl Fn() -> bool) -> io::Result<BorrowedDescriptor<'_>> {
        if self.signal.get().is_none() {
            let _ = self.signal.set(Signal::new()?);
        }
        self.set(is_so);
        Ok(self.signal.get().expect("it was set above").descriptor())
    }

    #[inline]
    pub fn set(&self, is_so: impl Fn() -> bool) {
        let Some(signal) = self.signal.get() else { return };
        let mut raised = self.raised.lock();
        loop {
            let was_forced = self.forced.swap(false, SeqCst);
            let wanted = is_so();
            if wanted != *raised || was_forced {
                *raised = wanted;
                if wanted { signal.raise() } else { signal.lower() }
            }
            // It was raised while it was being lowered. It may be low now, and must be raised again.
            if !self.forced.load(SeqCst) {
                return;
            }
        }
    }

    /// For signal handlers, which may have interrupted the thread that holds the lock. The next [`Level::set`] corrects
    /// the state.
    pub fn raise(&self) {
        if let Some(signal) = self.signal.get() {
            self.forced.store(true, SeqCst);
            signal.raise();
        }
    }
}
