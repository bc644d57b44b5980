//! Flushes the nodes that are still running when the program calls exit() or returns from main().
//!
//! It runs after the program's own exit handlers and destructors, which may still use or free a node. Windows ends a process's threads
//! before it notifies a library, so there the program must stop its nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bruit_core::runtime::NodeState;
use bruit_os::event_count::EventCount;
use bruit_os::spawn;

use crate::node::NODES;

/// How long the flush waits for other members, and how long the exit waits for the flush. Both chosen.
const FOR_PEERS: Duration = Duration::from_secs(2);
const IN_ALL: Duration = Duration::from_secs(5);

static IS_ARMED: AtomicBool = AtomicBool::new(false);

/// Priorities up to 100 are reserved for libraries of the system, and run last.
#[cfg_attr(all(unix, not(target_vendor = "apple")), unsafe(link_section = ".fini_array.00100"))]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_term_func,mod_term_funcs"))]
#[used]
static HOOK: extern "C" fn() = flush_all;

/// Call it when a node starts.
pub(crate) fn arm() {
    // The reference makes the linker take the hook from a static library.
    std::hint::black_box(&HOOK);
    IS_ARMED.store(true, SeqCst);
}

/// The work runs on other threads, because exit() may have been called in a callback or with one of a node's locks held.
extern "C" fn flush_all() {
    if !IS_ARMED.load(SeqCst) {
        return;
    }
    let (progress, pending) = (Arc::new(EventCount::default()), Arc::new(()));
    for handle in NODES.all().filter(|it| !it.started_by.elsewhere() && it.node.state() == NodeState::Running) {
        let (progress, pending) = (progress.clone(), pending.clone());
        // Without a thread, the exit is like a crash.
        let _ = spawn::spawn("bruit-exit", move || {
            handle.node.flush_at_exit(FOR_PEERS);
            drop(pending);
            progress.advance();
        });
    }
    progress.wait(Some(IN_ALL), || Arc::strong_count(&pending) == 1);
}
