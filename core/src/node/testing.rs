//! A broken network between nodes of this process, for tests of applications.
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

use super::Node;
use crate::net::cuts::{Cuts, Dropped};
use crate::net::sockets::Sockets;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;

/// From now on nothing passes between the two nodes, until [`heal`]: datagrams are lost, connections carry nothing, and
/// nobody is told. Both must run, in this process. A node that is made later under the same name is not cut off.
///
/// `E_STATE`: one of them does not run. `E_INVALID`: they are the same node. Nothing has changed then.
pub fn cut(a: &Node, b: &Node) -> Result<()> {
    separate(a, b, Dropped::Everything)
}

/// From now on nothing that `from` sends arrives at `to`. Datagrams of `to` still arrive at `from`. Connections between
/// the two carry nothing, because TCP needs both ways. The errors are those of [`cut`].
pub fn cut_one_way(from: &Node, to: &Node) -> Result<()> {
    separate(from, to, Dropped::Records)
}

/// Ends the cuts between the two nodes, in both directions. It does no harm if there are none, or if a node is stopped.
pub fn heal(a: &Node, b: &Node) -> Result<()> {
    let (a, b) = (end(a)?, end(b)?);
    if let (Some((run_a, sockets_a)), Some((run_b, sockets_b))) = (a, b) {
        sockets_a.cuts.heal(run_b);
        sockets_b.cuts.heal(run_a);
    }
    Ok(())
}

/// Ends all cuts between nodes of this process, also those of tests that run at the same time.
pub fn heal_all() {
    Cuts::heal_all();
}

/// `back`: what `from` does not receive any more.
fn separate(from: &Node, to: &Node, back: Dropped) -> Result<()> {
    let running = |node: &Node| end(node)?.ok_or_else(|| node.shared().why_not());
    let ((run_from, sockets_from), (run_to, sockets_to)) = (running(from)?, running(to)?);
    if run_from == run_to {
        return Err(Error::new(Code::Invalid, format!("{} cannot be cut off from itself", from.name())));
    }
    sockets_to.cuts.add(run_from, Dropped::Everything);
    sockets_from.cuts.add(run_to, back);
    Ok(())
}

/// `None`: the node does not run.
fn end(node: &Node) -> Result<Option<(RunId, Arc<Sockets>)>> {
    let shared = node.shared();
    shared.check()?;
    Ok(shared.peek(|live| (live.engine.local().run, live.sockets.clone())))
}
