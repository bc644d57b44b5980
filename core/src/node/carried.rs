//! Packets that the application carries for the node.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{Node, Shared};
use crate::delivery::finders::SendFn;
use crate::delivery::logging::level;
use crate::net::carrier::Carrier;
use crate::net::threads::Command;
use crate::types::NodeState;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::wire::envelope::ENVELOPE_MAX;

impl Node {
    /// Registers a function that carries all packets of this node, instead of its sockets: over a serial line, a message
    /// bus, or to another node in the same process. `None` removes it. It has to be registered before the start.
    ///
    /// It gets the address of the receiver, such as `10.0.0.7:7000`, and the packet. Somebody passes the packet to
    /// [`Node::deliver`] of the node that advertises this address. Packets may be lost, repeated and reordered, but not
    /// divided. Most have at most `max_datagram` bytes and one more, and none has more than 1 MiB. They are sealed.
    ///
    /// The function runs on a thread of its own, for one packet after another. It may block, and packets are lost when
    /// more than 4 MiB wait for it. The node opens its port all the same.
    ///
    /// `E_STATE` if the node was started.
    pub fn on_send(&self, f: Option<SendFn>) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.state() != NodeState::New {
            return Err(Error::new(
                Code::State,
                "packets take one way from the start: register the function before it",
            ));
        }
        let old = shared.callbacks.finders.set_sender(f.map(|f| (Arc::new(f), Arc::default())));
        // Dropping it runs code of the application.
        let _ = shared.callbacks.beside(|| drop(old));
        Ok(())
    }

    /// Passes on a packet that the function of [`Node::on_send`] of another node was given. `from` is the address that the
    /// other node advertises. A damaged packet is counted, and changes nothing else.
    ///
    /// `E_ADDRESS`: `from` is no IP address with a port. `E_BUSY`: more than 4 MiB wait for this node, and the packet is
    /// lost. `E_STATE`: the node does not run, or has no function for packets.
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
            return Err(Error::new(Code::State, "this node sends its packets itself: see on_send"));
        };
        if !carrier.arrives(packet.len()) {
            return Err(Error::new(Code::Busy, "too many packets wait for this node; this one is lost"));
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
                    node.log(level::ERROR, "bruit::node", || format!("the function for packets panicked: {panic}"));
                }
            }
        })?;
        Ok(Some(carrier))
    }
}
