//! Custom dialers and packet transports, supplied by the application.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::delivery::finders::{Compressor, DialFn, Finders, PeerStore, SendFn};
use crate::net::dialer::check_connection;
use crate::net::threads::Command;
use crate::node::Node;
use crate::types::NodeState;
use bruit_os::descriptors::{self, OwnedDescriptor};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::wire::encryption::ENVELOPE_MAX;

impl Node {
    /// Sets a custom dialer for connections to other members. `None` restores TCP.
    ///
    /// `f` receives an address, such as `10.0.0.7:7000`, and returns a connected stream socket, which the node takes
    /// over: a Unix socket, vsock, a tunnel, or one end of a socket pair. Traffic on it is sealed as usual. Datagrams
    /// still use UDP, unless `transport = tcp`.
    ///
    /// - `f` runs on dedicated threads, at most 16 at a time, and may block. The node closes a connection that arrives
    ///   after `link_timeout`. [`Node::stop`] waits for calls in progress.
    /// - Return `ConnectionRefused` if no member is listening there. Errors that a dead member would not cause are
    ///   reported as warnings.
    ///
    /// Returns `E_STATE` if the node has stopped.
    pub fn on_dial(&self, f: Option<DialFn>) -> Result<()> {
        let shared = self.check_not_ended()?;
        let old = shared.delivery.callbacks.finders.set_dialer(f.map(Arc::new));
        // Dropping it runs application code.
        let _ = shared.delivery.callbacks.beside(|| drop(old));
        Ok(())
    }

    /// Hands the node a connection that you accepted from a member or a joining node, such as one made by
    /// [`Node::on_dial`]. Do not read from it first.
    ///
    /// Returns `E_INVALID` if it is not a connected stream socket, and `E_STATE` if the node is not running. Either
    /// error closes the connection.
    pub fn accept(&self, connection: impl Into<OwnedDescriptor>) -> Result<()> {
        let (shared, connection) = (self.shared(), connection.into());
        shared.check()?;
        check_connection(descriptors::borrow(&connection)).map_err(|e| Error::new(Code::Invalid, e.to_string()))?;
        if shared.peek(|_| ()).is_none() {
            return Err(shared.state_error());
        }
        shared.services.dialer.accepted(shared, connection.into());
        Ok(())
    }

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
        self.replace_before_start(("transport", "on_send"), |parts| {
            parts.set_sender(f.map(|f| (Arc::new(f), Arc::default())))
        })
    }

    /// Sets your own packet compressor. Name it in the option `compressor`, and set `compress_min`. Members compress
    /// only between equal names, so change the name whenever the format changes.
    ///
    /// Call this before [`Node::start`]; afterwards it returns `E_STATE`.
    pub fn set_compressor(&self, compressor: Arc<dyn Compressor>) -> Result<()> {
        self.replace_before_start(("compressor", "set_compressor"), |parts| parts.set_compressor(Some(compressor)))
    }

    /// Keeps the addresses of known members in your own storage, so that a restarted node rejoins without seeds. It
    /// takes the place of the option `remember`.
    ///
    /// Call this before [`Node::start`]; afterwards it returns `E_STATE`.
    pub fn set_peer_store(&self, store: Arc<dyn PeerStore>) -> Result<()> {
        self.replace_before_start(("peer store", "set_peer_store"), |parts| parts.set_peer_store(Some(store)))
    }

    fn replace_before_start<T>(&self, (part, call): (&str, &str), replace: impl FnOnce(&Finders) -> T) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if shared.state() != NodeState::New {
            let text = format!("the {part} cannot change after the start: call {call} before you start the node");
            return Err(Error::new(Code::State, text));
        }
        let old = replace(&shared.delivery.callbacks.finders);
        // Dropping it runs application code.
        let _ = shared.delivery.callbacks.beside(|| drop(old));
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
        // Checked first, because a stopped node has dropped its transport.
        if shared.peek(|_| ()).is_none() {
            return Err(shared.state_error());
        }
        let Some((_, carrier)) = shared.delivery.callbacks.finders.sender() else {
            return Err(Error::new(Code::State, "this node has no custom transport: call on_send before you start it"));
        };
        if !carrier.arrives(packet.len()) {
            return Err(Error::new(Code::Busy, "the node's receive queue is full; the packet was dropped"));
        }
        shared.command(Command::Delivered { node: shared.clone(), from, packet: packet.to_vec() });
        Ok(())
    }
}
