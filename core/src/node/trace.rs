//! With the log level TRACE, each frame that this node sends or receives is a line:
//!
//! ```text
//! to b at 127.0.0.1:18946 by UDP: PING 12
//! from b at 127.0.0.1:18946 by UDP: ACK 12
//! ```

use std::sync::Arc;

use super::{Live, Shared};
use crate::delivery::logging::level;
use bruit_proto::engine::Inbound;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::outbox::{Destination, Outbox, Via};
use bruit_proto::wire::frame::Frames;

const TARGET: &str = "bruit::frames";

impl Shared {
    /// The lines about what a turn sends. Called under the engine's lock, before the packets go to their queues; the
    /// lines are written after the lock. Without TRACE it returns an empty list, which takes no memory.
    pub(super) fn lines_of_sent(&self, live: &Live, out: &Outbox) -> Vec<String> {
        if !self.log.wants(level::TRACE) {
            return Vec::new();
        }
        let line = |(to, frame): (Destination, _)| {
            let via = if live.sockets.udp.is_some() { to.via } else { Via::Stream };
            let name = to.run.and_then(|run| live.engine.name_of(run));
            format!("to {} at {} by {}: {frame}", shown(to.run, name), to.addr, protocol(via))
        };
        out.frames().map(line).collect()
    }

    pub(super) fn log_sent(self: &Arc<Self>, lines: Vec<String>) {
        lines.into_iter().for_each(|line| self.log(level::TRACE, TARGET, || line));
    }

    /// Called before the engine gets the packet.
    pub(super) fn log_received(self: &Arc<Self>, packet: &Inbound<'_>) {
        if !self.log.wants(level::TRACE) {
            return;
        }
        let name = self.peek(|live| live.engine.name_of(packet.run)).flatten();
        let from = format!("from {} at {} by {}", shown(Some(packet.run), name), packet.from, protocol(packet.via));
        match Frames::parse(packet.frames) {
            Ok(frames) => frames.for_each(|frame| self.log(level::TRACE, TARGET, || format!("{from}: {frame}"))),
            Err(_) => {
                self.log(level::TRACE, TARGET, || format!("{from}: {} malformed bytes", packet.frames.len()));
            }
        }
    }
}

/// A member by its name, and others by their run.
fn shown(run: Option<RunId>, name: Option<NodeName>) -> String {
    match (name, run) {
        (Some(name), _) => name.to_string(),
        (None, Some(run)) => format!("{run:?}"),
        (None, None) => "whoever is there".to_owned(),
    }
}

fn protocol(via: Via) -> &'static str {
    match via {
        Via::Datagram => "UDP",
        Via::Stream => "TCP",
    }
}
