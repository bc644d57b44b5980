//! Opening and accepting byte streams.

use crate::delivery::host::downgrade;
use crate::delivery::stream::{Pipe, Stream, StreamFn};
use crate::node::Node;
use bruit_proto::engine::FIRST_ROOM;
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::message::Body;

impl Node {
    /// Opens a byte stream on a topic to a member, which may be this node, without blocking. If the member has no
    /// handler for it, the stream ends with `E_NO_HANDLER`. `compress` enables LZ4 in both directions, for blocks that
    /// it shrinks.
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: there is no such member.
    /// - `E_UNREACHABLE`: the member is dead or has left.
    /// - `E_LIMIT`: `max_streams` or `max_member_streams` is reached.
    pub fn open_stream(&self, to: &str, topic: &str, compress: bool) -> Result<Stream> {
        let (shared, body) = (self.shared(), Body::new(topic, &[])?);
        shared.check()?;
        shared.call(|live, out, now| {
            let id = live.engine.open_stream(now, to, body, compress, out)?;
            let credit = (FIRST_ROOM, live.engine.stream_window());
            let pipe = Pipe::new(downgrade(shared), id, NodeName::new(to)?, topic, compress, credit);
            live.pending.streams.add(id, pipe.clone());
            Ok(Stream::new(pipe))
        })?
    }

    /// Registers a handler for incoming streams on a topic (`"*"` for all). The first matching handler takes ownership
    /// of the stream. It can use it in place, or move it to another thread to avoid blocking other handlers. `f` is
    /// dropped as described for [`Node::on_message`].
    pub fn on_stream(&self, topic: &str, f: StreamFn) -> Result<u64> {
        self.add_handler(Some(topic), |callbacks, from| callbacks.take_streams(topic, from, f))
    }
}
