//! What all objects of a node share: the process that they belong to, and how they convert payloads.
//!
//! In a forked child, the objects of the parent's node raise and are never dropped. The objects of a simulated node act for its
//! simulated process, which supplies their time and their threads.

use std::ops::Deref;
use std::sync::Arc;

use bruit_core::error::Code;
use bruit_core::runtime::Born;
use bruit_os::simulated::{self, Entered, Process};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::bytes::{payload, text_payload};
use crate::errors::error;
use crate::finalization::protect_thread;
use crate::loop_waker::LoopWaker;

/// The process that started a node. Before the start there is none.
pub struct Owner {
    born: Born,
    pub simulated: Option<Arc<dyn Process>>,
    str_payloads: bool,
}

/// An object of a node.
pub struct Owned<T> {
    /// None only while it is being dropped.
    value: Option<T>,
    pub owner: Arc<Owner>,
}

/// Access to an [`Owned`] object. While it exists, the thread acts for the object's process.
pub struct Access<'a, T>(&'a T, #[expect(dead_code, reason = "a guard")] Entered);

impl Owner {
    pub fn new(str_payloads: bool, simulated: Option<Arc<dyn Process>>) -> Arc<Owner> {
        Arc::new(Owner { born: Born::default(), simulated, str_payloads })
    }

    /// Converts the data of a message.
    pub fn payload<'py>(&self, data: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
        if self.str_payloads { text_payload(data) } else { payload(data) }
    }

    /// Records the current process as the owner.
    pub fn started_here(&self) {
        self.born.here();
    }

    /// True in a forked child of the owner, where even dropping an object would touch the parent's resources.
    pub fn is_forked(&self) -> bool {
        self.born.elsewhere()
    }

    pub fn check(&self) -> PyResult<()> {
        protect_thread();
        if self.is_forked() { Err(error(Code::Forked, Code::Forked.describe())) } else { Ok(()) }
    }

    /// Refuses a call that would send or store something while its simulated process is paused.
    pub fn check_awake(&self) -> PyResult<()> {
        match &self.simulated {
            Some(process) if process.is_paused() => Err(error(
                Code::State,
                "the simulated node is paused: resume it, or make this call in a task from spawn()",
            )),
            _ => Ok(()),
        }
    }

    /// Like `check`, for a wait in the event loop of `waker`.
    pub fn check_loop(&self, waker: &LoopWaker) -> PyResult<()> {
        self.check().and_then(|()| waker.check(self.simulated.is_some()))
    }

    pub fn enter(&self) -> Entered {
        simulated::enter(self.simulated.as_ref())
    }
}

impl<T> Owned<T> {
    pub fn new(value: T, owner: &Arc<Owner>) -> Owned<T> {
        Owned { value: Some(value), owner: owner.clone() }
    }

    /// Raises in a forked child.
    pub fn get(&self) -> PyResult<Access<'_, T>> {
        self.owner.check().map(|()| self.unchecked())
    }

    /// Like `get`, for a call that sends or stores something.
    pub fn act(&self) -> PyResult<Access<'_, T>> {
        self.owner.check_awake().and_then(|()| self.get())
    }

    /// Like `get`, for a cleanup, which does nothing in a forked child.
    pub fn here(&self) -> Option<Access<'_, T>> {
        (!self.owner.is_forked()).then(|| self.unchecked())
    }

    /// For a call that is safe in a forked child.
    pub fn unchecked(&self) -> Access<'_, T> {
        Access(self.constant(), self.owner.enter())
    }

    /// For reading what never changes.
    pub fn constant(&self) -> &T {
        self.value.as_ref().expect("there until dropped")
    }

    /// Drops the object without the GIL, for one whose cleanup can wait for a thread that needs it.
    pub fn drop_detached(&mut self)
    where
        T: Send,
    {
        if !self.owner.is_forked() {
            let (_entered, value) = (self.owner.enter(), self.value.take());
            let _ = Python::try_attach(|py| py.detach(|| drop(value)));
        }
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        let (_entered, value) = (self.owner.enter(), self.value.take());
        if self.owner.is_forked() { std::mem::forget(value) } else { drop(value) }
    }
}

impl<T> Deref for Access<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0
    }
}
