//! The threads that run a node's non-blocking start and stop, and their callbacks.

use std::cell::Cell;
use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::DoneFn;
use bruit_os::event_count::EventCount;
use bruit_os::spawn;

use crate::error::{BRUIT_OK, caught};

thread_local!(static IS_ONE: Cell<bool> = const { Cell::new(false) });

#[derive(Default)]
pub struct OwnThreads {
    running: AtomicUsize,
    ended: EventCount,
}

impl OwnThreads {
    pub fn run(self: Arc<Self>, done: DoneFn, call: impl FnOnce() -> Result<()> + Send + 'static) -> Result<c_int> {
        self.running.fetch_add(1, SeqCst);
        let threads = self.clone();
        let thread = spawn::spawn("bruit-call", move || {
            IS_ONE.set(true);
            done(caught(call).map(|()| 0));
            threads.end_one();
        });
        thread.map(|_| BRUIT_OK).map_err(|e| Error::io("cannot start a thread", &e)).inspect_err(|_| self.end_one())
    }

    /// Waits until all callbacks have returned and their user data is freed. Their own threads do not wait.
    pub fn wait(&self, timeout: Option<Duration>) -> Result<()> {
        if IS_ONE.get() || self.ended.wait(timeout, || self.running.load(SeqCst) == 0) {
            return Ok(());
        }
        Err(Error::new(
            Code::Timeout,
            "the callback of a start or a stop is still running; stop the node again to wait for it",
        ))
    }

    fn end_one(&self) {
        self.running.fetch_sub(1, SeqCst);
        self.ended.advance();
    }
}
