//! A non-owning node handle, for use in handlers.

use std::sync::{Arc, Weak};

use super::{Handle, Node};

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

impl Node {
    /// Creates a handle that does not keep the node running.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.0))
    }
}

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
