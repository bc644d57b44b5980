//! The bell of a reader. It rings when there is something to read: then the thread that waits for it goes on, and a function of the
//! application is called.

use std::sync::Arc;

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};

use super::{Shared, receive};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::types::Wait;
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;

pub(super) struct Bell {
    rung: Receiver<()>,
    on_ring: Arc<Mutex<Option<ReadyFn>>>,
}

impl Bell {
    /// The bell, and what rings it.
    pub fn new() -> (Bell, ReadyFn) {
        let (tell, rung) = bounded(1);
        let on_ring: Arc<Mutex<Option<ReadyFn>>> = Arc::default();
        let own = on_ring.clone();
        let ring = move || {
            let _ = tell.try_send(());
            own.lock().iter().for_each(|f| f());
        };
        (Bell { rung, on_ring }, Box::new(ring))
    }

    /// What `read` finds next; `None` at the end of `wait`. `E_CANCELED`: the queue was closed, or the node has stopped.
    pub fn wait<T>(
        &self,
        node: &Shared,
        queue: &WatchQueue,
        wait: Wait,
        mut read: impl FnMut() -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        // Most readers find something at once, and need no clock.
        if let Some(next) = read()? {
            return Ok(Some(next));
        }
        let deadline = wait.deadline();
        loop {
            node.check()?;
            if queue.is_closed() {
                return Err(node.interrupted());
            }
            match receive(&self.rung, deadline) {
                Ok(()) => {}
                Err(RecvTimeoutError::Timeout) => return Ok(None),
                Err(RecvTimeoutError::Disconnected) => return Err(node.interrupted()),
            }
            if let Some(next) = read()? {
                return Ok(Some(next));
            }
        }
    }

    /// From now on `f` is called as well, and once at once, for what came before. It must not wait.
    pub fn on_ring(&self, queue: &WatchQueue, f: impl Fn() + Send + Sync + 'static) {
        *self.on_ring.lock() = Some(Box::new(f));
        queue.announce();
    }
}
