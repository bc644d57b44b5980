//! The open byte streams, and the delivery of received data to their readers.

use std::sync::Arc;

use super::Wake;
use crate::delivery::host::{Host, StreamCall, downgrade};
use crate::delivery::router::Router;
use crate::delivery::stream::{Pipe, Stream};
use bruit_proto::engine::Engine;
use bruit_proto::error::{Error, Result};
use bruit_proto::message::StreamId;
use bruit_proto::outbox::{Outbox, Streamed};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Now;

/// The streams about which the engine may still report something.
#[derive(Default)]
pub(crate) struct Streams(SortedMap<StreamId, Arc<Pipe>>);

impl Streams {
    pub fn add(&mut self, id: StreamId, pipe: Arc<Pipe>) {
        self.0.insert(id, pipe);
    }

    /// Passes a call of the application to the engine.
    pub fn call(
        &mut self,
        engine: &mut Engine,
        now: Now,
        id: StreamId,
        call: StreamCall<'_>,
        out: &mut Outbox,
    ) -> Result<()> {
        match call {
            StreamCall::Write(chunks) => return engine.write_stream(now, id, chunks, out),
            StreamCall::Consumed(weight) => {
                engine.consumed_of_stream(now, id, weight, out);
                return Ok(());
            }
            StreamCall::Finish => engine.finish_stream(now, id, out),
            StreamCall::Close => engine.close_stream(now, id, out),
            StreamCall::Reset(code, text) => engine.reset_stream(now, id, code, text, out),
        }
        if !engine.has_stream(id) {
            self.0.remove(&id);
        }
        Ok(())
    }

    /// Passes received data to the streams' readers. Returns whether incoming streams were queued.
    #[inline]
    pub fn deliver(
        &mut self,
        node: &Arc<impl Host>,
        engine: &Engine,
        router: &Router,
        out: &mut Outbox,
        wakes: &mut Vec<Wake>,
    ) -> bool {
        let (mut opened, mut over) = (false, Vec::new());
        for news in out.streams.drain(..) {
            let id = match &news {
                Streamed::Opened { id, .. }
                | Streamed::Come { id, .. }
                | Streamed::Finished { id }
                | Streamed::Credit { id, .. }
                | Streamed::Ended { id, .. } => *id,
            };
            if let Streamed::Opened { from, body, is_packed, limit, .. } = &news {
                let window = engine.stream_window();
                let pipe = Pipe::new(downgrade(node), id, from.clone(), body.topic(), *is_packed, (*limit, window));
                self.0.insert(id, pipe.clone());
                router.queue_stream(Stream::new(pipe));
                opened = true;
            }
            let Some(pipe) = self.0.get(&id) else { continue };
            pipe.take(node.tally(), news);
            if !matches!(wakes.last(), Some(Wake::Stream(last)) if Arc::ptr_eq(last, pipe)) {
                wakes.push(Wake::Stream(pipe.clone()));
            }
            if !engine.has_stream(id) {
                over.push(id);
            }
        }
        // Only now: the engine may have ended a stream that still had output later in this batch.
        over.into_iter().for_each(|id| _ = self.0.remove(&id));
        opened
    }

    /// Fails all streams, because the node has ended.
    pub fn end(&mut self, error: impl Fn() -> Error) {
        for pipe in std::mem::take(&mut self.0).into_values() {
            pipe.end(error());
            pipe.announce();
        }
    }
}
