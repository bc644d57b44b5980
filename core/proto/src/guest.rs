//! The simulator's view of a node that runs the real runtime.

use alloc::sync::Arc;

use crate::engine::Engine;
use bruit_base::outbox::Outbox;
use bruit_base::time::{Instant, Now};
use bruit_base::view::View;

/// A node that has taken over a simulated machine's engine. The simulator acts as its I/O driver.
pub trait Guest: Send + Sync {
    /// Runs one turn of the engine, unless the node has stopped.
    fn turn(&self, call: &mut dyn FnMut(&mut Engine, Now, &mut Outbox));

    /// Uses the engine without sending anything, unless the node has stopped.
    fn peek(&self, look: &mut dyn FnMut(&mut Engine));

    /// Does the work that was left to the driver, and returns the engine's deadline.
    fn deadline(&self) -> Option<Instant>;

    /// The current view, or the last one.
    fn view(&self) -> Option<Arc<View>>;

    fn has_ended(&self) -> bool;

    /// Ends the node's threads and waits, after its machine has cut it off from the network and the disk.
    fn kill(&self);
}
