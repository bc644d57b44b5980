//! Kernel-level proof that a run's process has exited.
//!
//! A process id means nothing outside its machine. Each run therefore keeps a [`Marker`] open: an event named after its
//! random run id. A witness opens the published process, and keeps that handle only if the process has the event under
//! the published number. The handle is signalled when all threads of exactly that process have exited.
//!
//! This requires permission to duplicate the other process's handles (the same user). Otherwise the lease simply
//! expires.

use std::os::windows::io::{AsRawHandle, OwnedHandle};
use std::{io, ptr};

use polling::os::iocp::PollerIocpExt;
use polling::{Event, PollMode};
use windows_sys::Win32::Foundation::{CompareObjectHandles, DUPLICATE_SAME_ACCESS, DuplicateHandle, WAIT_OBJECT_0};
use windows_sys::Win32::System::Threading::{
    CreateEventW, GetCurrentProcess, OpenEventW, OpenProcess, PROCESS_DUP_HANDLE, PROCESS_SYNCHRONIZE,
    SYNCHRONIZATION_SYNCHRONIZE, WaitForSingleObject,
};

use super::win32::{check, owned, wide};
use crate::sys::poller::Poller;
use crate::sys::readiness::Interest;
use bruit_base::id::RunId;
use bruit_base::wire::announcement::Process;

/// Shows that a run lives in this process.
pub struct Marker(OwnedHandle);

/// A handle on the process of another run.
pub struct ExitHandle(OwnedHandle);

/// It includes the process id, because witnesses briefly hold the event too.
fn marker_name(run: RunId, process: u32) -> Vec<u16> {
    wide(format!(r"Global\bruit-run-{:016x}-{process}", run.get()))
}

impl Marker {
    pub fn new(run: RunId) -> Option<Marker> {
        let name = marker_name(run, std::process::id());
        // SAFETY: the name outlives the call.
        unsafe { owned(CreateEventW(ptr::null(), 0, 0, name.as_ptr())) }.ok().map(Marker)
    }

    pub fn process(&self) -> Process {
        Process { id: std::process::id(), marker: self.0.as_raw_handle().addr() as u32 }
    }
}

impl ExitHandle {
    /// `None` unless that run is alive in another process on this machine.
    pub fn open(run: RunId, Process { id, marker }: Process) -> Option<ExitHandle> {
        if id == std::process::id() {
            return None;
        }
        let (name, marker, mut copy) =
            (marker_name(run, id), ptr::without_provenance_mut(marker as usize), ptr::null_mut());
        // SAFETY: the kernel validates the numbers, and each new handle gets one owner.
        unsafe {
            // This comes first, so that no unrelated process is opened.
            let event = owned(OpenEventW(SYNCHRONIZATION_SYNCHRONIZE, 0, name.as_ptr())).ok()?;
            let process = owned(OpenProcess(PROCESS_SYNCHRONIZE | PROCESS_DUP_HANDLE, 0, id)).ok()?;
            let (from, to) = (process.as_raw_handle(), GetCurrentProcess());
            check(DuplicateHandle(from, marker, to, &mut copy, 0, 0, DUPLICATE_SAME_ACCESS)).ok()?;
            let copy = owned(copy).ok()?;
            (CompareObjectHandles(event.as_raw_handle(), copy.as_raw_handle()) != 0).then_some(ExitHandle(process))
        }
    }

    /// Makes the poller report the exit.
    pub fn watch(&self, poller: &Poller, interest: Interest) -> io::Result<()> {
        // SAFETY: the driver calls `unwatch` before it drops the handle.
        unsafe { poller.queue.add_waitable(&self.0, Event::readable(interest.key), PollMode::Oneshot) }
    }

    pub fn unwatch(&self, poller: &Poller) -> io::Result<()> {
        poller.queue.remove_waitable(&self.0)
    }

    /// Whether to stop waiting for it.
    pub fn is_ready(&self) -> bool {
        self.has_exited()
    }

    pub fn has_exited(&self) -> bool {
        // SAFETY: the handle is open.
        unsafe { WaitForSingleObject(self.0.as_raw_handle(), 0) == WAIT_OBJECT_0 }
    }
}
