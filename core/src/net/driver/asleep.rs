//! Lets other threads write directly to links while "bruit-io" is blocked in its poll.
//!
//! Waking a thread often takes longer than delivering the packet, so "bruit-io" parks the driver in [`Asleep`] while it
//! waits. Another thread may use it there only to write to open links: anything else needs node locks that the thread
//! may already hold.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::{Driven, Driver};
use bruit_os::lock::Mutex;

pub(crate) struct Asleep<N>(Mutex<Option<Box<Driver<N>>>>);

impl<N: Driven> Asleep<N> {
    pub(crate) fn new() -> Asleep<N> {
        Asleep(Mutex::new(None))
    }

    /// [`Driver::round`] for the thread "bruit-io". No signal handler runs on it, so its wait never ends in a forked child.
    pub(crate) fn round(&self, mut driver: Box<Driver<N>>, on_wake: impl FnOnce()) -> Option<Box<Driver<N>>> {
        let (channel, timeout, mut events) = (driver.channel.clone(), driver.patience(None), driver.take_events());
        *self.0.lock() = Some(driver);
        let waited = channel.poller.wait(&mut events, timeout);
        on_wake();
        let driver = self.0.lock().take().expect("other threads leave it there");
        driver.finish_round(events, waited)
    }

    /// [`Driver::write_for`], if "bruit-io" waits for events.
    pub(crate) fn write(&self, slot: usize, node: &Arc<N>) -> bool {
        self.0.try_lock().is_some_and(|mut asleep| asleep.as_mut().is_some_and(|driver| driver.write_for(slot, node)))
    }
}

impl<N: Driven> Driver<N> {
    /// Writes the packets that a node has for links, between two rounds. False: a round has to do that.
    pub(crate) fn write_for(&mut self, slot: usize, node: &Arc<N>) -> bool {
        if !self.holds(slot, node) || self.panic.is_some() {
            return false;
        }
        catch_unwind(AssertUnwindSafe(|| self.write_to_open_links(slot))).unwrap_or_else(|panic| {
            self.panic = Some(panic);
            false
        })
    }

    fn write_to_open_links(&mut self, slot: usize) -> bool {
        let Some(io) = &self.nodes[slot] else { return false };
        let has_link = |run| io.peers.by_run.contains_key(&run);
        if !io.node.io().take_outgoing_if(&mut self.outgoing, |outgoing| outgoing.is_little_for(has_link)) {
            return false;
        }
        self.enqueue_outgoing(slot);
        self.write_touched();
        self.severed.is_empty()
    }
}
