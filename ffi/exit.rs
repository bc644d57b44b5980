//! Flushes the nodes that are still running when the program calls exit() or returns from main().

use std::sync::Arc;
use std::time::Duration;

use bruit_core::runtime::{Node, NodeState};
use bruit_os::event_count::EventCount;
use bruit_os::spawn;

/// How long the flush waits for other members, and how long the exit waits for the flush. Both chosen.
const FOR_PEERS: Duration = Duration::from_secs(2);
const IN_ALL: Duration = Duration::from_secs(5);

/// The work runs on other threads, because exit() may have been called in a callback or with one of a node's locks held.
pub(crate) fn flush(nodes: impl Iterator<Item = Node>) {
    let (progress, pending) = (Arc::new(EventCount::default()), Arc::new(()));
    for node in nodes.filter(|node| node.state() == NodeState::Running) {
        let (progress, pending) = (progress.clone(), pending.clone());
        // Without a thread, the exit is like a crash.
        let _ = spawn::spawn("bruit-exit", move || {
            node.flush_at_exit(FOR_PEERS);
            drop(pending);
            progress.advance();
        });
    }
    progress.wait(Some(IN_ALL), || Arc::strong_count(&pending) == 1);
}
