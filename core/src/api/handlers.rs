//! Registering and removing handlers, and manual dispatch.

use std::sync::{Arc, OnceLock};

use crate::delivery::callbacks::{Callbacks, WatchFn};
use crate::delivery::inbox::Woke;
use crate::delivery::logging::level;
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::node::{Node, Shared};
use crate::types::{NodeState, Wait};
use bruit_os::descriptors::{BorrowedDescriptor, RawDescriptor};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::Body;
use bruit_proto::view::{Event, EventKind};

impl Node {
    /// Registers a handler for the event kinds in `mask`, such as `EventKind::Join | EventKind::Dead` or
    /// `EventKind::Join.bit()`. Returns an ID for [`Node::unsubscribe`].
    ///
    /// The handler gets future events, not those already queued. Every handler gets OVERFLOW events, whatever was
    /// dropped. `f` is dropped exactly once: after its last call returns, or immediately if registration fails.
    pub fn on_event(&self, mask: u32, f: Box<dyn FnMut(&Event) + Send>) -> Result<u64> {
        self.shared().check()?;
        let known = EventKind::ALL.iter().fold(0, |all, kind| all | kind.bit());
        if mask & !known != 0 && mask != u32::MAX {
            return Err(Error::new(Code::Invalid, format!("unknown event bits {:#x}", mask & !known)));
        }
        self.add_handler(None, |callbacks, from| callbacks.add(mask, from, f))
    }

    /// Removes a handler, which may be the calling one. It waits for a call in progress on another thread, so the
    /// handler never runs afterwards. Requests that only this handler could answer fail with `E_NO_HANDLER`.
    pub fn unsubscribe(&self, subscription: u64) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.delivery.callbacks.remove(subscription) {
            shared.update_validation();
            shared.give_back_unheard();
            Ok(())
        } else {
            Err(Error::new(Code::NotFound, format!("no subscription {subscription}")))
        }
    }

    /// Returns a file descriptor that is readable while items are queued (manual dispatch only). Never read or close
    /// it.
    pub fn event_fd(&self) -> Result<RawDescriptor> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.delivery.inbox.fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Like [`Node::event_fd`], but borrows the descriptor from the node, for APIs that take an `AsFd`.
    pub fn as_event_fd(&self) -> Result<BorrowedDescriptor<'_>> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.delivery.inbox.as_fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Runs callbacks on this thread (manual dispatch only), and returns the number of items handled: at most `max`, or
    /// with `max <= 0` all that were queued at the start. Returns `E_BUSY` while another thread is dispatching.
    pub fn dispatch(&self, max: i32) -> Result<usize> {
        self.shared().dispatch(max)
    }

    /// Waits for an item to be queued (manual dispatch only). Returns false if `wait` expires, [`Node::wakeup`] is
    /// called, or a signal handler runs on this thread.
    pub fn wait(&self, wait: Wait) -> Result<bool> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.check_not_in_callback()?;
        let deadline = wait.deadline();
        match shared.wait(deadline)? {
            Woke::Items => Ok(true),
            Woke::Wakeup | Woke::Timeout => Ok(false),
            // The signal handler may have forked.
            Woke::Signal => shared.check().map(|()| false),
            Woke::Closed => Err(shared.state_error()),
        }
    }

    /// Interrupts the current or next [`Node::wait`], and makes the descriptor readable until the next
    /// [`Node::dispatch`], which consumes a pending wakeup. Async-signal-safe.
    pub fn wakeup(&self) -> Result<()> {
        let shared = self.shared();
        shared.check_manual()?;
        shared.wake_reader();
        Ok(())
    }

    /// Takes the next event from the inbox instead of running handlers (manual dispatch only).
    pub fn next_event(&self) -> Result<Option<Event>> {
        self.shared().check_manual()?;
        Ok(self.shared().next_event())
    }

    /// Registers a handler, and starts the dispatcher. `add` gets the number of the first inbox item that the handler
    /// may see.
    pub(super) fn add_handler(
        &self,
        topic: Option<&str>,
        add: impl FnOnce(&Callbacks, u64) -> Option<u64>,
    ) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        if let Some(topic) = topic {
            // Validates the topic.
            Body::new(topic, &[])?;
        }
        if shared.state() == NodeState::Failed {
            return Err(shared.state_error());
        }
        topic.into_iter().for_each(|topic| warn_of_reserved(shared, topic));
        let id = add(&shared.delivery.callbacks, shared.delivery.inbox.mark()).ok_or_else(|| shared.state_error())?;
        // In this order, so that a concurrent start either finds the handler or has its threads by now.
        shared.start_dispatcher().inspect_err(|_| _ = shared.delivery.callbacks.remove(id))?;
        shared.on_subscribed();
        Ok(id)
    }

    /// Fails if the node has stopped or failed.
    pub(super) fn check_not_ended(&self) -> Result<&Arc<Shared>> {
        let shared = self.shared();
        shared.check()?;
        if matches!(shared.state(), NodeState::Stopped | NodeState::Failed) {
            Err(shared.state_error())
        } else {
            Ok(shared)
        }
    }
}

/// Warns of topics that will have another meaning in a later version: patterns, and bruit's own topics.
fn warn_of_reserved(node: &Arc<Shared>, topic: &str) {
    if topic.starts_with("bruit/") || topic.strip_suffix('*').unwrap_or(topic).contains('*') {
        node.log(level::WARNING, "bruit::node", || {
            format!("the topic {topic:?} is reserved: later versions refuse '*' inside a topic, and names that begin with \"bruit/\"")
        });
    }
}

/// A handler that is not registered yet. It needs the queue, and the queue needs its ID, so the ID is filled in
/// afterwards.
pub(super) struct WatchHandler<'a> {
    node: &'a Arc<Shared>,
    id: Arc<OnceLock<u64>>,
}

impl WatchHandler<'_> {
    /// Also returns the function for the queue to call.
    pub fn new(node: &Arc<Shared>) -> (WatchHandler<'_>, ReadyFn) {
        let handler = WatchHandler { node, id: Arc::default() };
        let (node, id) = (Arc::downgrade(node), handler.id.clone());
        let ready = move || {
            if let (Some(node), Some(&id)) = (node.upgrade(), id.get()) {
                node.queue_watch(id);
            }
        };
        (handler, Box::new(ready))
    }

    /// Registers `f` and returns its ID. `handle` is the collection or log handle whose close removes it, or 0.
    ///
    /// Earlier announcements were lost, so announce the queue again if it may already hold notes.
    pub fn register(self, handle: usize, queue: &Arc<WatchQueue>, f: WatchFn) -> Result<u64> {
        let id = self.node.delivery.callbacks.watch(handle, queue.clone(), f).ok_or_else(|| self.node.state_error())?;
        self.id.set(id).expect("only this call sets the ID");
        Ok(id)
    }
}
