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

/// STREAM_OPEN: parts may be compressed. STREAM_DATA: this part is. The number never changes: lz4 blocks after their
/// length.
const PACKED: u32 = 1;

/// How much may be written to a stream that this node has opened, before the other side answers.
pub const FIRST_ROOM: u64 = FIRST;

/// One item about a stream, for its other end.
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
    /// Opens a byte stream to a member, or to this node itself, under the body's topic. The body's data is not used.
    /// [`Outbox::streams`] reports what becomes of the stream, also if that happens at once.
    ///
    /// `E_NOT_FOUND` for an unknown name, `E_UNREACHABLE` if the member is dead or has left, `E_LIMIT` at `max_streams`
    /// or `max_member_streams`. After an error no stream is open.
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

    /// Sends more of a stream. The caller may write up to the last [`Streamed::Credit`]. Before that the limit is
    /// [`FIRST_ROOM`], or the `limit` of the member that opened the stream. `E_BUSY` for what exceeds it, and `E_STATE`
    /// if the stream has ended; the `chunks` before are sent. If this node leaves, the stream is reset, because the
    /// receiver must not take a part for the whole.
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

    /// This node has written everything.
    pub fn finish_stream(&mut self, now: Now, id: StreamId, out: &mut Outbox) {
        if let Some(at) = self.messaging.streams.finish(id) {
            self.counters.streams_done += u64::from(!self.messaging.streams.contains(id));
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_FIN, at), out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// The application has read this much of what arrived, by [`Chunk::weight`].
    pub fn consumed_of_stream(&mut self, now: Now, id: StreamId, weight: usize, out: &mut Outbox) {
        if let Some(limit) = self.messaging.streams.read(id, weight) {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_WINDOW, limit), out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// The application is done with the stream. The other side still reads what was written to the end. What it writes
    /// itself is dropped, and it is told so.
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

    /// Ends the stream for both sides. The other side gets this error instead of what it has not read.
    pub fn reset_stream(&mut self, now: Now, id: StreamId, code: Code, text: &str, out: &mut Outbox) {
        if self.messaging.streams.end(id) {
            self.queue_reset(now, id, code, text, out);
            self.flush_stream(now, id, out);
            self.finish(now, out);
        }
    }

    /// How much may arrive unread on a stream that is opened now.
    pub fn stream_window(&self) -> usize {
        self.config.stream_window
    }

    /// Whether either side may still send something about the stream.
    pub fn has_stream(&self, id: StreamId) -> bool {
        self.messaging.streams.contains(id)
    }

    // --- items from the other side ---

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
                    // Those two codes are about a call that may be repeated. A reader that gets one at the end of a
                    // stream would try for ever.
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

    // --- timers, and members that are gone ---

    /// If the other side has lost this node and the stream is silent, neither would notice. So a window is sent again.
    pub(in crate::engine) fn stream_tick(&mut self, now: Now, out: &mut Outbox) {
        for (id, limit) in self.messaging.streams.on_deadline(now.mono, self.config.sync_interval) {
            self.queue_item(now, id, StreamItem::bare(ItemKind::STREAM_WINDOW, limit), out);
            self.flush_stream(now, id, out);
        }
    }

    /// That run is over, or considered so.
    pub(in crate::engine) fn end_streams(&mut self, run: RunId, out: &mut Outbox) {
        for id in self.messaging.streams.fail(run) {
            self.counters.streams_unreachable += 1;
            let error = Error::new(Code::Unreachable, "the member is dead or has left");
            out.streams.push(Streamed::Ended { id, error });
        }
    }

    /// This node stops without a farewell. Its streams are reset, because the receivers must not take a part for the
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

    /// Queues an item for the other end of a stream, after the earlier ones. [`Engine::flush_stream`] has to follow.
    fn queue_item(&mut self, now: Now, id: StreamId, item: StreamItem, out: &mut Outbox) {
        let StreamItem { kind, status, after, body } = item;
        let number = id.number << 1 | u64::from(!id.ours);
        if id.run == self.members.local().run {
            // The other end is at this node as well.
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
