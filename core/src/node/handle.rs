//! The handles of a node. Only a [`Node`] keeps it running.

use std::sync::{Arc, Weak};

use super::Shared;
use super::services::{Flush, Opening};
use bruit_proto::config::Config;
use bruit_proto::error::Result;

/// A member of a cluster, and the entry point of the API.
///
/// Handles are cheap to clone. Dropping the last one waits up to 2 s until another replica has the node's writes, and
/// then calls [`Node::release`]. In handlers, capture a [`WeakNode`]: a `Node` there forms a reference cycle that keeps
/// the node running.
#[derive(Clone)]
pub struct Node(Arc<Handle>);

/// Shared by all handles of a node. The threads hold only the [`Shared`], so a node ends when its last handle is
/// dropped.
struct Handle(Option<Arc<Shared>>, Holder);

#[derive(PartialEq, Eq)]
enum Holder {
    Application,
    Library,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let shared = self.0.take();
        if shared.as_ref().is_some_and(|shared| shared.is_forked()) {
            // A forked child leaks the node, because it must not touch anything that other threads may have locked.
            std::mem::forget(shared);
        } else if let Some(shared) = shared {
            shared.flush(Flush::Free);
            shared.release();
        }
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Node").field(&self.shared().name()).field(&self.shared().state()).finish()
    }
}

impl Node {
    /// Creates a handle that does not keep the node running.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.0))
    }

    pub(crate) fn from_shared(shared: Arc<Shared>) -> Node {
        Node(Arc::new(Handle(Some(shared), Holder::Application)))
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        self.0.0.as_ref().expect("taken in drop only")
    }

    /// Runs `open` with the options to use. A worker records what its application opens, but not what tools do.
    pub(crate) fn open<T>(&self, opening: Opening<'_>, open: impl FnOnce(Option<&Config>) -> Result<T>) -> Result<T> {
        self.shared().check()?;
        let worker = self.shared().companion.get().filter(|_| self.0.1 == Holder::Application);
        let options = worker.and_then(|worker| worker.before_opening(&opening));
        let opened = open(options.as_ref().or(opening.options));
        worker.inspect(|worker| worker.after_opening(&opening, opened.is_ok()));
        opened
    }

    #[cfg(test)]
    pub(crate) fn threads(&self) -> Option<Arc<super::runtime::Threads>> {
        self.shared().control.lock().threads.clone()
    }
}

/// A handle that does not keep the node running. Capture it in handlers: the node owns them, so a [`Node`] there would
/// form a reference cycle.
///
/// ```
/// use bruit_core::{Config, Node};
///
/// let mut config = Config::new();
/// config.set("bind", "127.0.0.1:0")?;
/// let node = Node::new(&config, None)?;
/// let weak = node.downgrade();
/// node.on_message("stop", Box::new(move |_| weak.upgrade().iter().for_each(Node::release)))?;
/// # Ok::<(), bruit_proto::Error>(())
/// ```
#[derive(Clone)]
pub struct WeakNode(Weak<Handle>);

impl WeakNode {
    /// Returns the node, or `None` if every [`Node`] handle has been dropped.
    pub fn upgrade(&self) -> Option<Node> {
        self.0.upgrade().map(Node)
    }
}

impl std::fmt::Debug for WeakNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WeakNode").field(&self.upgrade()).finish()
    }
}

/// Gives one of the node's own threads the public API. Dropping it does not stop the node.
pub(crate) struct InternalHandle(Option<Node>);

impl InternalHandle {
    pub fn new(node: &Arc<Shared>) -> InternalHandle {
        InternalHandle(Some(Node(Arc::new(Handle(Some(node.clone()), Holder::Library)))))
    }
}

impl std::ops::Deref for InternalHandle {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.0.as_ref().expect("taken in drop only")
    }
}

impl Drop for InternalHandle {
    fn drop(&mut self) {
        // Only the application's own handles stop the node when they are dropped.
        if let Some(mut handle) = self.0.take().and_then(|Node(handle)| Arc::into_inner(handle)) {
            handle.0 = None;
        }
    }
}
