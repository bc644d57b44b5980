//! Optimisations that some platforms lack. Linux can refuse them too, so their callers work without them.

/// Without shared memory for writer ids, a collection that was not handed over reopens with a new id.
pub mod locker {
    use bruit_data::crdt::writer_ids::Locker;

    pub fn claim(_key: u64, _copy: u64) -> Option<Box<dyn Locker>> {
        None
    }
}

/// Without proof of exit, the claims of a dead process end with their leases.
#[cfg(not(any(target_os = "linux", target_os = "android", windows)))]
pub mod process {
    use std::io;

    use crate::sys::poller::Poller;
    use crate::sys::readiness::Interest;
    use bruit_base::id::RunId;
    use bruit_base::wire::announcement::Process;

    pub struct Marker(Never);
    pub struct ExitHandle(Never);
    enum Never {}

    impl Marker {
        pub fn new(_run: RunId) -> Option<Marker> {
            None
        }

        pub fn process(&self) -> Process {
            match self.0 {}
        }
    }

    impl ExitHandle {
        pub fn open(_run: RunId, _process: Process) -> Option<ExitHandle> {
            None
        }

        pub fn watch(&self, _poller: &Poller, _interest: Interest) -> io::Result<()> {
            match self.0 {}
        }

        pub fn unwatch(&self, _poller: &Poller) -> io::Result<()> {
            match self.0 {}
        }

        pub fn is_ready(&self) -> bool {
            match self.0 {}
        }

        pub fn has_exited(&self) -> bool {
            match self.0 {}
        }
    }
}
