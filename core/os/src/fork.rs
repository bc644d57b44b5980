//! Fork safety: in a child, every call on an inherited node returns `E_FORKED`, and the parent's sockets are closed.

use std::iter::successors;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::*};

use crate::sys::fork::this_process;
pub use crate::sys::fork::{Listed, generation, install};
use bruit_base::error::{Code, Error};

/// Records a process, to detect later whether the current one is a forked child of it. A process id is not enough: a
/// container's first process and a child in its own PID namespace both have id 1.
#[derive(Debug, Default)]
pub struct Born(AtomicU64);

impl Born {
    /// Remembers the current process.
    pub fn here(&self) {
        self.0.store(this_process(), Release);
    }

    pub fn nowhere(&self) {
        self.0.store(0, Release);
    }

    /// Whether the current process is another one. False if no process was remembered.
    #[inline]
    pub fn elsewhere(&self) -> bool {
        let process = self.0.load(Acquire);
        process != 0 && process != this_process()
    }
}

/// A global value. A forked child gets its own, because it may have inherited its parent's locked.
pub struct PerProcess<T>(OnceLock<Box<Generation<T>>>);

struct Generation<T> {
    born: Born,
    value: T,
    of_child: PerProcess<T>,
}

impl<T: Default> PerProcess<T> {
    pub const fn new() -> PerProcess<T> {
        PerProcess(OnceLock::new())
    }

    /// It neither locks nor allocates.
    pub fn find(&self) -> Option<&T> {
        successors(self.0.get(), |it| it.of_child.0.get()).find(|it| !it.born.elsewhere()).map(|it| &it.value)
    }

    pub fn find_or_create(&self) -> &T {
        let generation = self.0.get_or_init(|| {
            let born = Born::default();
            born.here();
            Box::new(Generation { born, value: T::default(), of_child: PerProcess::new() })
        });
        if generation.born.elsewhere() { generation.of_child.find_or_create() } else { &generation.value }
    }
}

/// The error of a call on a handle that belongs to another process.
pub fn forked() -> Error {
    Error::new(Code::Forked, "the node was started by another process; make a new node in the child")
}
