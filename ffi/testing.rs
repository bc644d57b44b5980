//! Network partitions between nodes of one process, for application tests.

use std::ffi::c_int;

use bruit_core::runtime::testing;

use crate::convert::check_flags;
use crate::error::guard;
use crate::node::{bruit_node, node_of};

/// bruit_node_cut(): drop only what the first node sends.
pub const BRUIT_CUT_ONE_WAY: u32 = 1;

/// Partitions two nodes of this process until bruit_node_heal(). Datagrams are silently dropped and connections
/// stall; neither node sees an error.
///
/// \param flags 0, or BRUIT_CUT_ONE_WAY to drop only what `a` sends. Connections between the two still stall,
///         because TCP needs both directions.
/// \return BRUIT_OK, or:
///         - BRUIT_E_STATE: one of the nodes is not running.
///         - BRUIT_E_INVALID: `a` and `b` are the same node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_cut(a: *mut bruit_node, b: *mut bruit_node, flags: u32) -> c_int {
    guard(|| {
        let (a, b) = (node_of(a)?, node_of(b)?);
        check_flags!(flags, BRUIT_CUT_ONE_WAY)?;
        if flags == 0 { testing::cut(&a, &b) } else { testing::cut_one_way(&a, &b) }.map(|()| 0)
    })
}

/// Heals a partition between two nodes, in both directions. It is harmless if there is none, or if a node is
/// stopped. Pass NULL for both to heal every partition in this process.
///
/// \return BRUIT_OK.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_heal(a: *mut bruit_node, b: *mut bruit_node) -> c_int {
    guard(|| {
        if a.is_null() && b.is_null() {
            testing::heal_all();
        } else {
            testing::heal(&node_of(a)?, &node_of(b)?)?;
        }
        Ok(0)
    })
}
