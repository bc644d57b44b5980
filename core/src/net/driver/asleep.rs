//! Holds the driver while the thread that runs the event loop is blocked in its poll.
//!
//! Waking a thread often takes longer than delivering the packet, so other threads may use the driver there. They only
//! write to open links: anything else needs node locks that they may already hold. And if a signal handler ends the
//! poll and calls `exit`, the loop can move to another thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Driven, Driver};
use bruit_os::lock::Mutex;
use bruit_os::spawn;

/// The driver, and the thread that polls for it.
pub(crate) struct Asleep<N>(Mutex<Option<(spawn::Id, Box<Driver<N>>)>>);

/// How a round has ended.
pub(crate) enum Round<N> {
    Done(Box<Driver<N>>),
    /// It has panicked, and the driver has ended.
    Failed,
    /// A signal handler has forked, and this is the child.
    Forked,
    /// A signal handler has [given the driver away](Asleep::take_own).
    Evicted,
}

impl<N: Driven> Asleep<N> {
    pub(crate) fn new() -> Asleep<N> {
        Asleep(Mutex::new(None))
    }

    /// Waits for at most `limit`, and then does what is due.
    pub(crate) fn round(
        &self,
        mut driver: Box<Driver<N>>,
        limit: Option<Duration>,
        on_wake: impl FnOnce(),
    ) -> Round<N> {
        let (channel, timeout, mut events) = (driver.channel.clone(), driver.patience(limit), driver.take_events());
        *self.0.lock() = Some((spawn::current(), driver));
        let waited = channel.poller.wait(&mut events, timeout);
        // In the child, locked locks stay locked.
        if channel.born.elsewhere() {
            return Round::Forked;
        }
        on_wake();
        let Some((_, driver)) = self.0.lock().take_if(|(thread, _)| *thread == spawn::current()) else {
            return Round::Evicted;
        };
        match driver.finish_round(events, waited) {
            Some(driver) if driver.elsewhere => {
                std::mem::forget(driver);
                Round::Forked
            }
            driver => driver.map_or(Round::Failed, Round::Done),
        }
    }

    /// For a signal handler: takes the driver if this thread was polling for it.
    pub(crate) fn take_own(&self, deadline: Instant) -> Option<Box<Driver<N>>> {
        Some(self.0.lock_until(deadline)?.take_if(|(thread, _)| *thread == spawn::current())?.1)
    }

    /// [`Driver::write_for`], if the event loop waits for events.
    pub(crate) fn write(&self, slot: usize, node: &Arc<N>) -> bool {
        self.0
            .try_lock()
            .is_some_and(|mut asleep| asleep.as_mut().is_some_and(|(_, driver)| driver.write_for(slot, node)))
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
