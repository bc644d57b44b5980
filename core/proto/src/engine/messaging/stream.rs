//! Byte streams to a member, or to this node itself.

use alloc::format;
use alloc::string::String;

use crate::engine::{Engine, cx};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::{Body, Chunk, StreamId, WEIGHT};
use bruit_base::outbox::{Outbox, Streamed};
use bruit_base::time::Now;
use bruit_base::wire::frame::ItemKind;
use bruit_gossip::messaging::lanes::{ArrivedMessage, LaneItem};
use bruit_gossip::messaging::stream::{FIRST, Full, ItemResult, Limits};

/// The compression flag. In STREAM_OPEN it means that chunks may be compressed, and in STREAM_DATA that this chunk is.
/// The value and its format never change: a length, followed by an lz4 block.
const PACKED: u32 = 1;

/// The initial window of an outgoing stream, until the peer grants credit.
pub const FIRST_ROOM: u64 = FIRST;

/// A stream item for the peer.
struct StreamItem {
    kind: ItemKind,
    status: u32,
    after: u64,
    body: Body,
}

impl StreamItem {
    fn bare(kind: ItemKind, after: u64) -> StreamItem {
        StreamItem { kind, status: 0, after, body: Body::read("", &[]) }
    }
}

impl Engine {
    /// Opens a byte stream to a member, or to this node itself, under the body's topic. The body's data is ignored.
    /// [`Outbox::streams`] reports the stream's events, including those that occur during this call.
    ///
    /// Returns `E_NOT_FOUND` for an unknown name, `E_UNREACHABLE` if the member is dead or has left, and `E_LIMIT` at
    /// `max_streams` or `max_member_streams`. On error, no stream is opened.
    pub fn open_stream(
        &mut self,
        now: Now,
        to: &str,
        body: Body,
        is_packed: bool,
        out: &mut Outbox,
    ) -> Result<StreamId> {
        self.must_stay()?;
        let to = self.receiver(to, &body)?;
        let Some(run) = to.run else {
            return Err(Error::new(Code::NotFound, "no such member; nothing was opened"));
        };
        let window = self.config.stream_window as u64;
        let opened = self.messaging.streams.open(run, window, self.stream_limits());
        let id = opened.map_err(|full| {
            self.counters.streams_refused += 1;
            Error::new(Code::Limit, format!("{}; nothing was opened", self.why_full(full)))
        })?;
        self.messaging.streams.watch(now.mono, self.config.sync_interval);
        self.counters.streams_opened += 1;
        let status = u32::from(is_packed) * PACKED;
        self.queue_item(now, id, StreamItem { kind: ItemKind::STREAM_OPEN, status, after: window, body }, out);
        self.flush_stream(now, id, out);
        self.finish(now, out);
        Ok(id)
    }

    /// Writes to a stream, up to the limit of the last [`Streamed::Credit`]. The initial limit is [`FIRST_ROOM`], or
    /// for an incoming stream the opener's `limit`. Returns `E_BUSY` at the first chunk beyond the limit, and `E_STATE`
    /// if the stream has ended; earlier chunks are still sent. If this node is leaving, the stream is reset, so that
    /// the receiver does not mistake truncated data for the whole.
    pub fn write_stream(&mut self, now: Now, id: StreamId, chunks: &[Chunk], out: &mut Outbox) -> Result<()> {
        if let Err(error) = self.must_stay() {
            if !self.messaging.streams.contains(id) {
                return Err(error);
            }
            self.reset_stream(now, id, Code::Unreachable, "the member left before it had written all", out);
            let error = Error::new(
                Code::State,
                "the node has left: the stream has ended, and the receiver knows that it is incomplete",
            );
            out.streams.push(Streamed::Ended { id, error: error.clone() });
            return Err(error);
        }
        let mut written = Ok(());
        for chunk in chunks {
            let Some(at) = self.messaging.streams.send(id, chunk.weight()) else {
                let code = if self.messaging.streams.contains(id) { Code::Busy } else { Code::State };
                written = Err(Error::new(code, "the stream has ended, or its window is full; nothing more was sent"));
                break;
            };
            self.counters.stream_bytes_sent += chunk.body.len() as u64;
            let (status, body) = (u32::from(chunk.is_packed) * PACKED, chunk.body.clone());
            self.queue_item(now, id, StreamItem { kind: ItemKind::STREAM_DATA, status, after: at, body }, out);
        }
        self.flush_stream(now, id, out);
        self.finish(now, out);
        written
    }

    /// Half-closes the stream: this node writes nothing more.
    pub fn finish_stream(&mut self, now: Now, id: StreamId, out: &mut Outbox) {
        if let Some(at) = self.messaging.streams.finish(id) {
            self.counters.streams_done += u64::from(!self.messaging.streams.contains(id));
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_FIN, at), out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// Returns credit for chunks that the application has read, measured by [`Chunk::weight`].
    pub fn consumed_of_stream(&mut self, now: Now, id: StreamId, weight: usize, out: &mut Outbox) {
        if let Some(limit) = self.messaging.streams.read(id, weight) {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_WINDOW, limit), out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// Closes the stream. The peer can still read everything that was written. Its own writes are discarded, and it
    /// gets a reset.
    pub fn close_stream(&mut self, now: Now, id: StreamId, out: &mut Outbox) {
        let Some((fin, reset)) = self.messaging.streams.close(id) else { return };
        if let Some(at) = fin {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_FIN, at), out);
        }
        if reset {
            self.queue_reset(now, id, Code::Canceled, "the other side has closed the stream", out);
        }
        self.counters.streams_done += u64::from(!reset);
        self.flush_stream(now, id, out);
        self.finish(now, out);
    }

    /// Aborts the stream in both directions. The peer gets this error instead of its unread data.
    pub fn reset_stream(&mut self, now: Now, id: StreamId, code: Code, text: &str, out: &mut Outbox) {
        if self.messaging.streams.end(id) {
            self.queue_reset(now, id, code, text, out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// The receive window of new streams, in bytes.
    pub fn stream_window(&self) -> usize {
        self.config.stream_window
    }

    /// Whether the stream is still open in either direction.
    pub fn has_stream(&self, id: StreamId) -> bool {
        self.messaging.streams.contains(id)
    }

    // --- input ---

    pub(in crate::engine) fn on_stream_item(&mut self, now: Now, run: RunId, item: ArrivedMessage, out: &mut Outbox) {
        let ArrivedMessage { kind, id, status, after, body, .. } = item;
        let id = StreamId { run, ours: id & 1 == 1, number: id >> 1 };
        if kind == ItemKind::STREAM_OPEN && !id.ours {
            return self.on_stream_open(now, id, status, after, body, out);
        }
        let result = match kind {
            ItemKind::STREAM_DATA => self.messaging.streams.on_data(id, after, body.len() + WEIGHT),
            ItemKind::STREAM_WINDOW => self.messaging.streams.on_window(id, after),
            ItemKind::STREAM_FIN => self.messaging.streams.on_fin(id, after),
            ItemKind::STREAM_RESET => {
                if self.messaging.streams.on_reset(id) {
                    self.counters.streams_reset += 1;
                    // These two codes mean "retry". A reader that got one at the end of a stream would retry forever.
                    let code = match Code::of_answer(-i64::from(status)) {
                        Code::Busy | Code::Timeout => Code::Remote,
                        code => code,
                    };
                    let error = Error::new(code, String::from_utf8_lossy(body.data()));
                    out.streams.push(Streamed::Ended { id, error });
                }
                return;
            }
            _ => {
                self.counters.unexpected += 1;
                return;
            }
        };
        match result {
            ItemResult::Nothing => {}
            ItemResult::Data => {
                self.counters.stream_bytes_received += body.len() as u64;
                let chunk = Chunk { body, is_packed: status & PACKED != 0 };
                out.streams.push(Streamed::Come { id, chunk });
            }
            ItemResult::Credit(limit) => out.streams.push(Streamed::Credit { id, limit }),
            ItemResult::Ended { over } => {
                self.counters.streams_done += u64::from(over);
                out.streams.push(Streamed::Finished { id });
            }
            ItemResult::Unknown => {
                self.counters.streams_unknown += 1;
                self.queue_reset(now, id, Code::Unreachable, "the stream has ended there: it had lost this node", out);
                self.flush_stream(now, id, out);
            }
            ItemResult::Broken => {
                self.counters.streams_broken += 1;
                let text = "a part of the stream is missing, or was sent beyond its window";
                self.queue_reset(now, id, Code::Corrupt, text, out);
                self.flush_stream(now, id, out);
                out.streams.push(Streamed::Ended { id, error: Error::new(Code::Corrupt, text) });
            }
        }
    }

    fn on_stream_open(&mut self, now: Now, id: StreamId, flags: u32, limit: u64, body: Body, out: &mut Outbox) {
        let window = self.config.stream_window as u64;
        let refused = if flags & !PACKED != 0 {
            Some((Code::Invalid, String::from("the stream was opened with flags that are not known there")))
        } else if self.must_stay().is_err() {
            Some((Code::Unreachable, String::from("the member is leaving")))
        } else {
            let full = self.messaging.streams.on_open(id, limit, window, self.stream_limits()).err();
            full.map(|full| (Code::Limit, self.why_full(full)))
        };
        if let Some((code, text)) = refused {
            self.counters.streams_refused += 1;
            self.queue_reset(now, id, code, &text, out);
            return self.flush_stream(now, id, out);
        }
        self.messaging.streams.watch(now.mono, self.config.sync_interval);
        self.counters.streams_accepted += 1;
        let Some(from) = self.members.find(id.run).and_then(|peer| self.members.get(peer)) else { return };
        let from = from.name.clone();
        out.streams.push(Streamed::Opened { id, from, body, is_packed: flags & PACKED != 0, limit });
        if window > FIRST {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_WINDOW, window), out);
            self.flush_stream(now, id, out);
        }
    }

    // --- timers and departed members ---

    /// Resends window updates periodically. Otherwise neither side would notice that an idle stream is half-open, after
    /// the peer has dropped this node.
    pub(in crate::engine) fn stream_tick(&mut self, now: Now, out: &mut Outbox) {
        for (id, limit) in self.messaging.streams.on_deadline(now.mono, self.config.sync_interval) {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_WINDOW, limit), out);
            self.flush_stream(now, id, out);
        }
    }

    /// Fails the streams of a run that has ended or was declared dead.
    pub(in crate::engine) fn end_streams(&mut self, run: RunId, out: &mut Outbox) {
        for id in self.messaging.streams.fail(run) {
            self.counters.streams_unreachable += 1;
            let error = Error::new(Code::Unreachable, "the member is dead or has left");
            out.streams.push(Streamed::Ended { id, error });
        }
    }

    /// Resets all streams when this node stops without leaving, so that receivers do not mistake truncated data for the
    /// whole.
    pub(in crate::engine) fn abort_streams(&mut self, now: Now, out: &mut Outbox) {
        for id in self.messaging.streams.end_all() {
            self.queue_reset(now, id, Code::Unreachable, "the member was stopped before the stream had ended", out);
            self.flush_stream(now, id, out);
            let error = Error::new(Code::Canceled, "the node was stopped");
            out.streams.push(Streamed::Ended { id, error });
        }
    }

    // --- helpers ---

    fn stream_limits(&self) -> Limits {
        Limits { streams: self.config.max_streams, of_one: self.config.max_member_streams }
    }

    fn why_full(&self, full: Full) -> String {
        let name = &self.members.local().name;
        match full {
            Full::Node => {
                format!("{name} takes {} byte streams, open or not read yet (max_streams)", self.config.max_streams)
            }
            Full::Member => {
                let most = self.config.max_member_streams;
                format!("{name} takes {most} byte streams of one member, open or not read yet (max_member_streams)")
            }
            Full::Taken => String::from("that byte stream is open already"),
        }
    }

    fn queue_reset(&mut self, now: Now, id: StreamId, code: Code, text: &str, out: &mut Outbox) {
        let status = (code as i32).unsigned_abs();
        let body = Body::read("", text.as_bytes());
        self.queue_item(now, id, StreamItem { kind: ItemKind::STREAM_RESET, status, after: 0, body }, out);
    }

    /// Queues an item for the stream's peer, in order. The caller must then call [`Engine::flush_stream`].
    fn queue_item(&mut self, now: Now, id: StreamId, item: StreamItem, out: &mut Outbox) {
        let StreamItem { kind, status, after, body } = item;
        let number = id.number << 1 | u64::from(!id.ours);
        if id.run == self.members.local().run {
            // A loopback stream.
            return self.on_stream_item(
                now,
                id.run,
                ArrivedMessage { kind, id: number, status, after, body, is_dropped: false },
                out,
            );
        }
        if self.members.find(id.run).is_some() {
            self.messaging.lanes.push_of_stream(id.run, LaneItem { kind, id: number, status, body }, after);
        }
    }

    fn flush_stream(&mut self, now: Now, id: StreamId, out: &mut Outbox) {
        let to = self.members.find(id.run).and_then(|peer| self.members.get(peer)).filter(|e| e.is_live());
        if let Some(to) = to.map(|e| e.to()) {
            let credit = self.messaging.credit(&self.config);
            self.messaging.lanes.flush(cx!(self, now, out), to, credit);
        }
    }
}
