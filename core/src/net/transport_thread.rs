//! The thread that passes a node's packets to the application's custom transport.

use std::sync::Arc;

use crate::context::Context;
use crate::delivery::carrier::Carrier;
use crate::delivery::logging::level;

/// Starts the thread if the node has such a transport, and returns its send queue.
pub(super) fn start(node: &Arc<impl Context>) -> std::io::Result<Option<Arc<Carrier>>> {
    let Some((f, carrier)) = node.callbacks().finders.sender() else { return Ok(None) };
    if !carrier.begins() {
        // The thread survives from a start that failed.
        return Ok(Some(carrier));
    }
    let (own, queue) = (node.clone(), carrier.clone());
    node.callbacks().finders.sends.run(move || {
        while let Some((to, packet)) = queue.next() {
            let to = to.to_string();
            if let Err(panic) = own.callbacks().beside(|| f(&to, &packet)) {
                own.log(level::ERROR, "bruit::node", || format!("the on_send callback panicked: {panic}"));
            }
        }
    })?;
    Ok(Some(carrier))
}
