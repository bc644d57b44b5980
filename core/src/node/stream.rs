//! Byte streams: opening them, dispatching incoming ones, and passing received data to their readers.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::queue::Subject;
use super::{Live, Node, Shared, Wake};
use crate::delivery::host::StreamCall;
use crate::delivery::stream::{Pipe, Stream, StreamFn};
use bruit_proto::engine::FIRST_ROOM;
use bruit_proto::error::{Code, Result};
use bruit_proto::message::{Body, StreamId};
use bruit_proto::outbox::{Outbox, Streamed};
use bruit_proto::time::Now;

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
        self.shared().open_stream(to, Body::new(topic, &[])?, compress)
    }

    /// Registers a handler for incoming streams on a topic (`"*"` for all). The first matching handler takes ownership
    /// of the stream. It can use it in place, or move it to another thread to avoid blocking other handlers. `f` is
    /// dropped as described for [`Node::on_message`].
    pub fn on_stream(&self, topic: &str, f: StreamFn) -> Result<u64> {
        self.shared().on_stream(topic, f)
    }
}

impl Shared {
    fn open_stream(self: &Arc<Self>, to: &str, body: Body, is_packed: bool) -> Result<Stream> {
        self.check()?;
        let topic = body.topic().to_owned();
        self.call(|live, out, now| {
            let id = live.engine.open_stream(now, to, body, is_packed, out)?;
            let peer = bruit_proto::id::NodeName::new(to)?;
            let pipe = Pipe::new(self.host(), id, peer, &topic, is_packed, (FIRST_ROOM, live.engine.stream_window()));
            live.streams.insert(id, pipe.clone());
            Ok(Stream::new(pipe))
        })?
    }

    fn on_stream(self: &Arc<Self>, topic: &str, f: StreamFn) -> Result<u64> {
        self.check()?;
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        if self.state() == super::NodeState::Failed {
            return Err(self.why_not());
        }
        self.warn_of_reserved(topic);
        let id = self.callbacks.take_streams(topic, self.inbox.mark(), f).ok_or_else(|| self.why_not())?;
        self.ready_to_call().map(|()| id).inspect_err(|_| _ = self.callbacks.remove(id))
    }

    // --- calls of the application ---

    pub(super) fn use_stream(self: &Arc<Self>, id: StreamId, call: StreamCall<'_>) -> Result<()> {
        self.check()?;
        self.call(|live, out, now| {
            match call {
                StreamCall::Write(chunks) => return live.engine.write_stream(now, id, chunks, out),
                StreamCall::Consumed(weight) => {
                    live.engine.consumed_of_stream(now, id, weight, out);
                    return Ok(());
                }
                StreamCall::Finish => live.engine.finish_stream(now, id, out),
                StreamCall::Close => live.engine.close_stream(now, id, out),
                StreamCall::Reset(code, text) => live.engine.reset_stream(now, id, code, text, out),
            }
            forget_if_over(live, id);
            Ok(())
        })
        // The node was running when the stream was opened, so it has ended since.
        .map_err(|_| self.interrupted())?
    }

    // --- news from the engine ---

    /// Called under the lock: resets new streams for which there is neither a handler nor a queue, with `E_NO_HANDLER`.
    pub(super) fn refuse_unheard_streams(&self, live: &mut Live, now: Now, out: &mut Outbox) {
        if out.streams.is_empty() {
            return;
        }
        let (mut news, mut unheard) = (std::mem::take(&mut out.streams), Vec::new());
        news.retain(|news| match news {
            Streamed::Opened { id, body, .. } => {
                let topic = body.topic();
                let heard =
                    self.callbacks.takes_streams_of(topic) || self.queues.lock().any_for(Subject::Streams, topic);
                if !heard {
                    unheard.push(*id);
                    self.tally.streams_unheard.fetch_add(1, Relaxed);
                    let text = format!("the member has no handler for streams of topic {topic:?}");
                    live.engine.reset_stream(now, *id, Code::NoHandler, &text, out);
                }
                heard
            }
            Streamed::Come { id, .. }
            | Streamed::Finished { id }
            | Streamed::Room { id, .. }
            | Streamed::Ended { id, .. } => !unheard.contains(id),
        });
        news.append(&mut out.streams);
        out.streams = news;
    }

    /// Called under the lock: passes received data to the streams' readers, who are woken after it. True: new streams
    /// were queued for handlers.
    pub(super) fn hand_out_streams(self: &Arc<Self>, live: &mut Live, out: &mut Outbox, wakes: &mut Vec<Wake>) -> bool {
        let (mut opened, mut over) = (false, Vec::new());
        for news in out.streams.drain(..) {
            let id = match &news {
                Streamed::Opened { id, .. }
                | Streamed::Come { id, .. }
                | Streamed::Finished { id }
                | Streamed::Room { id, .. }
                | Streamed::Ended { id, .. } => *id,
            };
            if let Streamed::Opened { from, body, is_packed, limit, .. } = &news {
                let window = live.engine.stream_window();
                let pipe = Pipe::new(self.host(), id, from.clone(), body.topic(), *is_packed, (*limit, window));
                live.streams.insert(id, pipe.clone());
                self.queue_stream(Stream::new(pipe));
                opened = true;
            }
            let Some(pipe) = live.streams.get(&id) else { continue };
            pipe.take(&self.tally, news);
            if !matches!(wakes.last(), Some(Wake::Stream(last)) if Arc::ptr_eq(last, pipe)) {
                wakes.push(Wake::Stream(pipe.clone()));
            }
            if !live.engine.has_stream(id) {
                over.push(id);
            }
        }
        // Only after all news is passed on: the engine may have ended a stream before its last news was processed here.
        over.into_iter().for_each(|id| _ = live.streams.remove(&id));
        opened
    }

    fn queue_stream(&self, stream: Stream) {
        let unqueued = if self.callbacks.takes_streams_of(stream.topic()) {
            self.inbox.push_stream(stream)
        } else {
            let mut takers = Vec::new();
            // The lock is held until the queue has the stream, so that the queue cannot close in between.
            let mut queues = self.queues.lock();
            queues.give_to(Subject::Streams, stream.topic(), &mut takers);
            match takers.first() {
                Some(queue) => queue.inbox.push_stream(stream),
                None => Some(stream),
            }
        };
        if let Some(stream) = unqueued {
            // Its queue has closed just now. Under this lock the peer cannot be told.
            stream.silence();
        }
    }
}

/// Drops a stream's entry if the engine has no further news about it.
fn forget_if_over(live: &mut Live, id: StreamId) {
    if !live.engine.has_stream(id) {
        live.streams.remove(&id);
    }
}
