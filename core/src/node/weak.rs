//! A handle for handlers: they use the node, but do not keep it running.

use std::sync::{Arc, Weak};

use super::{Handle, Node};

/// Refers to a node without keeping it running. A handler of the node that has a [`Node`] would keep it running for ever, because the
/// node has the handler.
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
    /// A handle that does not keep the node running.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.0))
    }
}

impl WeakNode {
    /// The node, as long as there is a [`Node`] for it somewhere.
    pub fn upgrade(&self) -> Option<Node> {
        self.0.upgrade().map(Node)
    }
}

impl std::fmt::Debug for WeakNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WeakNode").field(&self.upgrade()).finish()
    }
}
