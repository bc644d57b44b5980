//! A blocking receive that survives a fork.

use std::time::Instant as Clock;

use crossbeam_channel::{Receiver, RecvTimeoutError};

use super::notifier::FORK_CHECK_INTERVAL;
use bruit_os::fork;

/// Waits for a message. `Disconnected` means that the node has ended, or that a signal handler has forked and this is
/// the child, where no thread will send.
pub(crate) fn receive<T>(from: &Receiver<T>, deadline: Option<Clock>) -> std::result::Result<T, RecvTimeoutError> {
    // A thread that has run the event loop while it waited has its message already.
    if let Ok(received) = from.try_recv() {
        return Ok(received);
    }
    let process = fork::generation();
    loop {
        let next_check = Clock::now() + FORK_CHECK_INTERVAL;
        match from.recv_deadline(deadline.map_or(next_check, |at| at.min(next_check))) {
            Err(RecvTimeoutError::Timeout) if fork::generation() != process => {
                return Err(RecvTimeoutError::Disconnected);
            }
            Err(RecvTimeoutError::Timeout) if deadline.is_none_or(|at| at > next_check) => {}
            received => return received,
        }
    }
}
