//! One run of a simulated node, as its handles refer to it.
//!
//! Calls keep the GIL. That cannot deadlock, because nothing calls Python under the world's lock.

use std::sync::{Arc, Mutex, PoisonError};

use bruit_core::engine::Engine;
use bruit_core::error::{Code, Error, Result};
use bruit_core::id::RunId;
use bruit_core::outbox::Outbox;
use bruit_core::time::Now;
use bruit_sim::{NodeIndex, World};
use pyo3::prelude::*;

use crate::errors::OrRaise;

#[derive(Clone)]
pub struct Process {
    pub world: Arc<Mutex<World>>,
    pub i: NodeIndex,
    pub run: RunId,
}

impl Process {
    /// Inspects the node, which may be paused.
    pub fn read<T>(&self, read: impl FnOnce(&mut World, NodeIndex) -> Result<T>) -> PyResult<T> {
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        let result = if world.is_up(self.i) && world.run_id(self.i) == self.run {
            read(&mut world, self.i)
        } else {
            Err(Error::new(
                Code::State,
                format!("node {} has stopped; a restart creates a new node object", world.name(self.i)),
            ))
        };
        drop(world);
        result.or_raise()
    }

    /// Makes a call that can send or store something.
    pub fn act<T>(&self, act: impl FnOnce(&mut World, NodeIndex) -> Result<T>) -> PyResult<T> {
        self.read(|world, i| {
            if world.is_paused(i) {
                let text =
                    format!("node {} is paused: resume it, or make this call in a task from spawn()", world.name(i));
                return Err(Error::new(Code::State, text));
            }
            act(world, i)
        })
    }

    pub fn call<T>(&self, call: impl FnOnce(&mut Engine, Now, &mut Outbox) -> Result<T>) -> PyResult<T> {
        self.act(|world, i| world.call(i, call))
    }
}
