//! Logs each frame that a node sends or receives, at level TRACE:
//!
//! ```text
//! to b at 127.0.0.1:18946 by UDP: PING 12
//! from b at 127.0.0.1:18946 by UDP: ACK 12
//! ```

use std::sync::Arc;

use super::sockets::Sockets;
use crate::context::Context;
use crate::delivery::logging::level;
use bruit_proto::engine::{Engine, Inbound};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::outbox::{Destination, Outbox, Via};
use bruit_proto::wire::frame::Frames;

const TARGET: &str = "bruit::frames";

/// Describes the frames that a turn sends. It runs under the engine's lock, so pass the lines to [`log_sent`]
/// afterwards. Without TRACE it allocates nothing.
pub(crate) fn describe_sent(node: &impl Context, engine: &Engine, sockets: &Sockets, out: &Outbox) -> Vec<String> {
    if !node.logs(level::TRACE) {
        return Vec::new();
    }
    let line = |(to, frame): (Destination, _)| {
        let via = if sockets.udp.is_some() { to.via } else { Via::Stream };
        let name = to.run.and_then(|run| engine.name_of(run));
        format!("to {} at {} by {}: {frame}", shown(to.run, name), to.addr, protocol(via))
    };
    out.frames().map(line).collect()
}

pub(crate) fn log_sent(node: &Arc<impl Context>, lines: Vec<String>) {
    lines.into_iter().for_each(|line| node.log(level::TRACE, TARGET, || line));
}

/// Called before the engine gets the packet.
#[inline]
pub(crate) fn log_received(node: &Arc<impl Context>, packet: &Inbound<'_>) {
    if !node.logs(level::TRACE) {
        return;
    }
    let name = node.with_engine(|engine| engine.name_of(packet.run)).flatten();
    let from = format!("from {} at {} by {}", shown(Some(packet.run), name), packet.from, protocol(packet.via));
    match Frames::parse(packet.frames) {
        Ok(frames) => frames.for_each(|frame| node.log(level::TRACE, TARGET, || format!("{from}: {frame}"))),
        Err(_) => {
            node.log(level::TRACE, TARGET, || format!("{from}: {} malformed bytes", packet.frames.len()));
        }
    }
}

/// Identifies a member by its name, and any other peer by its run.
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
