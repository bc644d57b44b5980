//! Passes addresses to a function of the Python program that connects to members, and takes the connections.
//!
//! The library asks on a thread that it has for such a call, and waits there. Threads of Python take the questions from a
//! queue, and call the function.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use pyo3::prelude::*;

/// The questions of one node.
#[pyclass(frozen, module = "bruit._native")]
pub struct Dials(pub Arc<Desk>);

#[derive(Default)]
pub struct Desk {
    state: Mutex<State>,
    more: Condvar,
}

#[derive(Default)]
struct State {
    closed: bool,
    last: u64,
    /// The number of each question, and the address to connect to.
    waiting: VecDeque<(u64, String)>,
    askers: BTreeMap<u64, Sender<io::Result<OwnedFd>>>,
}

impl Desk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics under this lock")
    }

    /// Has the program connect, and waits for the connection.
    pub fn dial(&self, address: &str) -> io::Result<OwnedFd> {
        let over = || Err(io::Error::from(io::ErrorKind::TimedOut));
        let (answer, answered) = channel();
        {
            let mut state = self.state();
            if state.closed {
                return over();
            }
            state.last += 1;
            let number = state.last;
            state.waiting.push_back((number, address.to_owned()));
            state.askers.insert(number, answer);
        }
        self.more.notify_one();
        answered.recv().unwrap_or_else(|_| over())
    }

    fn answer(&self, number: u64, connection: io::Result<OwnedFd>) {
        let asker = self.state().askers.remove(&number);
        // Without an asker, or after an error, the node has ended.
        let _ = asker.map(|asker| asker.send(connection));
    }
}

#[pymethods]
impl Dials {
    #[new]
    fn new() -> Dials {
        Dials(Arc::default())
    }

    /// Waits for the next question, and returns its number and the address. None: there will be no more questions. It does
    /// not check for signals, so call it on a thread of its own.
    fn take(&self, py: Python<'_>) -> Option<(u64, String)> {
        let desk = &self.0;
        py.detach(|| {
            let is_idle = |state: &mut State| !state.closed && state.waiting.is_empty();
            let mut state = desk.more.wait_while(desk.state(), is_idle).expect("no thread panics under this lock");
            state.waiting.pop_front()
        })
    }

    /// Answers a question with a connection. The program keeps its descriptor.
    fn connected(&self, number: u64, descriptor: RawFd) {
        self.0.answer(number, duplicate(descriptor));
    }

    /// Answers a question with the reason why there is no connection: an error number of the system, or a text.
    fn failed(&self, number: u64, errno: i32, text: String) {
        let is_known = errno > 0;
        let why = if is_known { io::Error::from_raw_os_error(errno) } else { io::Error::other(text) };
        self.0.answer(number, Err(why));
    }

    /// Ends all questions.
    fn close(&self) {
        let mut state = self.0.state();
        state.closed = true;
        state.waiting.clear();
        let askers = std::mem::take(&mut state.askers);
        drop(state);
        drop(askers);
        self.0.more.notify_all();
    }
}

pub fn duplicate(descriptor: RawFd) -> io::Result<OwnedFd> {
    if descriptor < 0 {
        return Err(io::Error::other("the socket is closed"));
    }
    // SAFETY: borrowed for this call only, in which the program's socket object keeps it open.
    unsafe { BorrowedFd::borrow_raw(descriptor) }.try_clone_to_owned()
}
