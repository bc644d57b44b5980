//! Keeps exit handlers and static destructors from hanging.
//!
//! `exit` runs them on its caller's thread. If that is a signal handler that has interrupted bruit, or a custom store or compressor,
//! the thread may hold locks that it never releases. Calls that tear something down then run on another thread, which is abandoned
//! if it does not finish.

use std::ffi::c_int;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bruit_core::error::{Code, Error, Result};
use bruit_os::event_count::EventCount;
use bruit_os::spawn;

use crate::error::{Place, Running, guard};

/// How long such a call may take beyond its own timeout. Chosen: `bruit_node_free` waits up to 4 s for peers and the log callback.
const PATIENCE: Duration = Duration::from_secs(5);

/// Like [`guard`], for a call that an exit handler is likely to make.
pub fn guard_teardown(timeout_ms: c_int, body: impl FnOnce() -> Result<c_int> + Send + 'static) -> c_int {
    let stuck = || {
        let text = "the call cannot finish, because this thread is in a signal handler that has interrupted bruit, or in a store or \
                    compressor; tear down from the main loop instead";
        Err(Error::new(Code::Deadlock, text))
    };
    match Running::place() {
        Place::Outside | Place::Callback => guard(body),
        Place::Stuck => guard(stuck),
        Place::Inside | Place::Plugin => {
            let result = on_other_thread(PATIENCE + Duration::from_millis(timeout_ms.try_into().unwrap_or(0)), body);
            if result.is_none() {
                Running::give_up();
            }
            guard(|| result.unwrap_or_else(stuck))
        }
    }
}

fn on_other_thread(timeout: Duration, body: impl FnOnce() -> Result<c_int> + Send + 'static) -> Option<Result<c_int>> {
    let shared = Arc::new((OnceLock::new(), EventCount::default()));
    let theirs = shared.clone();
    let run = move || {
        let _ = theirs.0.set(crate::error::caught(body));
        theirs.1.advance();
    };
    spawn::spawn("bruit-exit", run).ok()?;
    shared.1.wait(Some(timeout), || shared.0.get().is_some());
    shared.0.get().cloned()
}
