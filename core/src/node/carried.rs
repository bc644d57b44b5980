//! Custom packet transports, supplied by the application.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{Node, Shared};
use crate::delivery::carrier::Carrier;
use crate::delivery::finders::SendFn;
use crate::delivery::logging::level;
use crate::net::threads::Command;
use crate::types::NodeState;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::wire::envelope::ENVELOPE_MAX;

impl Node {
    /// Sets a custom transport that sends all of this node's packets in place of its sockets, for example over a serial
    /// line, a message bus or an in-process channel. `None` removes it.
    ///
    /// `f` receives the destination address, such as `10.0.0.7:7000`, and a sealed packet. Pass the packet to
    /// [`Node::deliver`] on the node that advertises that address. You may drop, duplicate or reorder packets, but not
    /// split them. Most are at most `max_datagram` + 1 bytes, and none exceeds 1 MiB.
    ///
    /// `f` runs on a dedicated thread, one packet at a time, and may block. Packets are dropped once more than 4 MiB
    /// are queued for it. The node still opens its port.
    ///
    /// Call this before [`Node::start`]; afterwards it returns `E_STATE`.
    pub fn on_send(&self, f: Option<SendFn>) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.state() != NodeState::New {
            return Err(Error::new(
                Code::State,
                "the transport cannot change after the start: call on_send before you start the node",
            ));
        }
        let old = shared.callbacks.finders.set_sender(f.map(|f| (Arc::new(f), Arc::default())));
        // Dropping it runs code of the application.
        let _ = shared.callbacks.beside(|| drop(old));
        Ok(())
    }

    /// Delivers a packet from another node's [`Node::on_send`] transport. `from` is the sender's advertised address. A
    /// corrupt packet is counted and dropped.
    ///
    /// # Errors
    ///
    /// - `E_ADDRESS`: `from` is not an IP address with a port.
    /// - `E_BUSY`: more than 4 MiB are queued for this node, and the packet was dropped.
    /// - `E_STATE`: the node is not running, or has no custom transport.
    pub fn deliver(&self, from: &str, packet: &[u8]) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let Ok(from) = from.parse::<SocketAddr>() else {
            let text = format!("from {from:?}: expected the address of the sender, such as 10.0.0.7:7000");
            return Err(Error::new(Code::Address, text));
        };
        if packet.len() > ENVELOPE_MAX + 1 {
            let text = format!("a packet of {} bytes: expected at most {}", packet.len(), ENVELOPE_MAX + 1);
            return Err(Error::new(Code::TooBig, text));
        }
        // First this, because a node that has stopped has no function any more.
        if shared.peek(|_| ()).is_none() {
            return Err(shared.why_not());
        }
        let Some((_, carrier)) = shared.callbacks.finders.sender() else {
            return Err(Error::new(Code::State, "this node has no custom transport: call on_send before you start it"));
        };
        if !carrier.arrives(packet.len()) {
            return Err(Error::new(Code::Busy, "the node's receive queue is full; the packet was dropped"));
        }
        let command = Command::Delivered { node: shared.clone(), from, packet: packet.to_vec() };
        shared.with_threads(|threads| _ = threads.command(command));
        Ok(())
    }
}

impl Shared {
    /// The start of a node whose packets the application carries: starts the thread that calls its function.
    pub(super) fn begin_carrying(self: &Arc<Self>) -> std::io::Result<Option<Arc<Carrier>>> {
        let Some((f, carrier)) = self.callbacks.finders.sender() else { return Ok(None) };
        if !carrier.begins() {
            // An earlier start has failed.
            return Ok(Some(carrier));
        }
        let (node, queue) = (self.clone(), carrier.clone());
        self.callbacks.finders.sends.run(move || {
            while let Some((to, packet)) = queue.next() {
                let to = to.to_string();
                if let Err(panic) = node.callbacks.beside(|| f(&to, &packet)) {
                    node.log(level::ERROR, "bruit::node", || format!("the on_send callback panicked: {panic}"));
                }
            }
        })?;
        Ok(Some(carrier))
    }
}
