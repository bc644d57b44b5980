//! Fault injection for your tests: network partitions between nodes in this process.
//!
//! ```
//! use bruit_core::runtime::{Node, Wait, testing};
//! use bruit_core::{Config, MemberState};
//! use std::time::Duration;
//!
//! let start = |name: &str, seed: Option<&Node>| {
//!     let mut config = Config::new();
//!     config.set("name", name)?;
//!     config.set("bind", "127.0.0.1:0")?;
//!     config.set("profile", "local")?;
//!     config.seeds.extend(seed.map(|seed| seed.address().expect("it runs").to_string()));
//!     let node = Node::new(&config, None)?;
//!     node.start()?;
//!     Ok::<Node, bruit_proto::Error>(node)
//! };
//! let a = start("a", None)?;
//! let b = start("b", Some(&a))?;
//! b.settled(Wait::For(Duration::from_secs(10)))?;
//!
//! testing::cut(&a, &b)?;
//! assert!(a.ping("b", Wait::For(Duration::from_millis(50))).is_err());
//! testing::heal(&a, &b)?;
//! # Ok::<(), bruit_proto::Error>(())
//! ```

use std::sync::Arc;

use crate::net::partitions::{Cuts, Dropped};
use crate::net::sockets::Sockets;
use crate::node::Node;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;

/// Partitions two running nodes of this process until [`heal`]: datagrams are silently dropped, and connections carry
/// nothing. A node created later under the same name is not affected.
///
/// Returns `E_STATE` if either is not running, and `E_INVALID` if they are the same node.
pub fn cut(a: &Node, b: &Node) -> Result<()> {
    separate(a, b, Dropped::Everything)
}

/// Creates an asymmetric partition: nothing from `from` reaches `to`, but datagrams still flow the other way.
/// Connections carry nothing, because TCP needs both directions. Fails like [`cut`].
pub fn cut_one_way(from: &Node, to: &Node) -> Result<()> {
    separate(from, to, Dropped::Records)
}

/// Heals the partition between two nodes, in both directions. It is safe to call if there is none, or if a node has
/// stopped.
pub fn heal(a: &Node, b: &Node) -> Result<()> {
    let (a, b) = (end(a)?, end(b)?);
    if let (Some((run_a, sockets_a)), Some((run_b, sockets_b))) = (a, b) {
        sockets_a.cuts.heal(run_b);
        sockets_b.cuts.heal(run_a);
    }
    Ok(())
}

/// Heals all partitions in this process, including those of concurrently running tests.
pub fn heal_all() {
    Cuts::heal_all();
}

/// `back` is what `from` no longer receives.
fn separate(from: &Node, to: &Node, back: Dropped) -> Result<()> {
    let running = |node: &Node| end(node)?.ok_or_else(|| node.shared().state_error());
    let ((run_from, sockets_from), (run_to, sockets_to)) = (running(from)?, running(to)?);
    if run_from == run_to {
        return Err(Error::new(Code::Invalid, format!("{} cannot be cut off from itself", from.name())));
    }
    sockets_to.cuts.add(run_from, Dropped::Everything);
    sockets_from.cuts.add(run_to, back);
    Ok(())
}

/// Returns `None` if the node is not running.
fn end(node: &Node) -> Result<Option<(RunId, Arc<Sockets>)>> {
    let shared = node.shared();
    shared.check()?;
    if shared.process().is_some() {
        return Err(Error::new(Code::Unsupported, "this node is simulated: partition its World instead"));
    }
    Ok(shared.peek(|live| (live.engine.local().run, live.sockets.clone())))
}
