//! The application's end of a byte stream: unread data, the send window, and the threads and tasks that wait on either.
//!
//! ```text
//! engine ──Come──▶ chunks ──unpacked, without any lock──▶ reader       acknowledged in quarters of a window
//! writer ──packed into chunks, without any lock──▶ engine              as far as `limit`
//! ```

#[cfg(feature = "futures-io")]
mod futures;

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Instant;

use super::host::{Host, StreamCall};
use super::stream_compression::{pack, unpack};
use super::stream_messages::Framing;
use crate::stats::Tally;
use crate::types::Wait;
use bruit_os::descriptors::{BorrowedDescriptor, RawDescriptor};
use bruit_os::fork::{Born, forked};
use bruit_os::lock::Mutex;
use bruit_os::signal::Level;
use bruit_os::tasks::Tasks;
use bruit_os::wakeup::{EventCount, Slept};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::message::{Body, CHUNK_MAX, Chunk, StreamId, WEIGHT};
use bruit_proto::outbox::Streamed;
use bruit_proto::wire::cursor::cut;

pub(crate) type StreamFn = Box<dyn FnMut(Stream) + Send>;

/// The smallest part that is written while more data waits. Otherwise a window that opens slowly would be filled with
/// tiny parts. It is below a quarter of the smallest window, which is the least that the other side acknowledges at
/// once.
const WORTH: usize = CHUNK_MAX / 4;

/// The maximum length of a [`Stream::fail`] message, in bytes.
pub const FAIL_TEXT_MAX: usize = 1024;

/// A bidirectional, flow-controlled byte stream to a member. One thread can read while another writes.
///
/// Dropping it acts like [`Stream::close`] if [`Stream::write`] accepted all data. During a panic, or if the last
/// `write` accepted only part of its data or none, it acts like [`Stream::fail`], so that the peer learns of the
/// truncation.
pub struct Stream {
    pipe: Arc<Pipe>,
    framing: Framing,
}

/// The state of a stream, which the application's end shares with the node.
pub(crate) struct Pipe {
    id: StreamId,
    peer: NodeName,
    topic: String,
    is_packed: bool,
    node: Weak<dyn Host>,
    born: Born,
    state: Mutex<State>,
    /// The part that is being read. It is locked before the state.
    open: Mutex<Open>,
    readable: EventCount,
    writable: EventCount,
    readers: Tasks,
    writers: Tasks,
    may_read: Level,
    may_write: Level,
}

struct State {
    chunks: VecDeque<Chunk>,
    /// The open part has unread data.
    rest: bool,
    /// The weight of the data that was read and that the engine does not know of yet.
    consumed: usize,
    /// The engine is informed when this much was read.
    worth: usize,
    /// How much was written, and how much may be written, by weight.
    sent: u64,
    limit: u64,
    /// The last write accepted only a part of its data, or nothing.
    short: bool,
    /// This side writes no more.
    finished: bool,
    /// The other side writes no more.
    ended: bool,
    closed: bool,
    /// The error that ended the stream.
    error: Option<Error>,
}

#[derive(Default)]
struct Open {
    part: Part,
    at: usize,
}

enum Part {
    Plain(Body),
    Inflated(Vec<u8>),
}

impl Stream {
    pub(crate) fn new(pipe: Arc<Pipe>) -> Stream {
        Stream { pipe, framing: Framing::default() }
    }

    /// Returns the member at the other end.
    pub fn peer(&self) -> &NodeName {
        &self.pipe.peer
    }

    pub fn topic(&self) -> &str {
        &self.pipe.topic
    }

    /// Returns whether the stream is compressed, which applies to both directions.
    pub fn is_compressed(&self) -> bool {
        self.pipe.is_packed
    }

    /// Reads at least one byte, or returns 0 at the end of the stream. Data received before an error is returned first.
    ///
    /// # Errors
    ///
    /// - `E_UNREACHABLE`: the member is dead or has left.
    /// - `E_NO_HANDLER`: the member has no handler for the topic.
    /// - `E_LIMIT`: the member has too many streams.
    /// - `E_CANCELED`: the peer closed the stream, or this node was stopped.
    /// - `E_REMOTE`: the peer called [`Stream::fail`].
    /// - `E_CORRUPT`: a compressed block is damaged.
    /// - `E_BUSY`: with [`Wait::Now`], no data is available.
    /// - `E_TIMEOUT`: no data arrived in time.
    pub fn read(&self, into: &mut [u8], wait: Wait) -> Result<usize> {
        self.check()?;
        if into.is_empty() { Ok(0) } else { self.pipe.read(into, wait) }
    }

    /// Writes as much as the window allows, at least one byte, and returns the number of bytes written.
    ///
    /// Fails like [`Stream::read`], and with `E_STATE` after [`Stream::shutdown`]. `E_BUSY` and `E_TIMEOUT` mean that
    /// the peer has not read earlier data, and nothing was written.
    pub fn write(&self, data: &[u8], wait: Wait) -> Result<usize> {
        self.check()?;
        if data.is_empty() { Ok(0) } else { self.pipe.write(data, wait) }
    }

    /// Writes a length-prefixed message, which [`Stream::read_message`] returns whole or not at all. Waits until all of
    /// it is written.
    ///
    /// After `E_BUSY` or `E_TIMEOUT`, the message may be partly written: call again with the same message to resume. A
    /// message of a different length then returns `E_STATE`. Returns `E_TOO_BIG` for 4 GiB or more, and otherwise fails
    /// like [`Stream::write`].
    pub fn write_message(&self, data: &[u8], wait: Wait) -> Result<()> {
        self.check()?;
        self.framing.write(data, wait, |part, wait| self.write(part, wait))
    }

    /// Reads the next message, or returns `None` at the end of the stream. You can use [`Stream::read`] between
    /// messages.
    ///
    /// # Errors
    ///
    /// Besides those of [`Stream::read`]:
    ///
    /// - `E_TOO_BIG`: the message exceeds `max`. You can retry with a larger `max`.
    /// - `E_BUSY`, `E_TIMEOUT`: the next call resumes the same message.
    /// - `E_CORRUPT`: the stream ended in the middle of a message.
    pub fn read_message(&self, max: usize, wait: Wait) -> Result<Option<Vec<u8>>> {
        self.check()?;
        self.framing.read(max, wait, |into, wait| self.read(into, wait))
    }

    /// Returns the length of the next message, or `None` at the end of the stream. Fails like [`Stream::read_message`].
    pub fn next_message_len(&self, wait: Wait) -> Result<Option<usize>> {
        self.check()?;
        self.framing.next_len(wait, |into, wait| self.read(into, wait))
    }

    /// Half-closes the stream: the peer reads to the end of the data, and you can still read.
    pub fn shutdown(&self) -> Result<()> {
        self.check()?;
        self.pipe.shutdown();
        Ok(())
    }

    /// Closes both directions. The peer can still read what you wrote, but can no longer write. Unread data is
    /// discarded, and blocked `read` and `write` calls return `E_STATE`.
    pub fn close(&self) {
        if !self.pipe.born.elsewhere() {
            self.pipe.close();
        }
    }

    /// Aborts the stream and closes this end. The peer's reader gets this error after the data that has arrived, and
    /// its writer gets it too. Has no effect if the stream has already ended.
    ///
    /// `code` is usually [`Code::Remote`], which `E_BUSY` and `E_TIMEOUT` also become. `text` is truncated to
    /// [`FAIL_TEXT_MAX`].
    pub fn fail(&self, code: Code, text: &str) {
        if !self.pipe.born.elsewhere() {
            self.pipe.fail(code, cut(text, FAIL_TEXT_MAX));
        }
    }

    /// Returns a file descriptor that is readable while `read` would not block. Never read or close it; it closes with
    /// the stream.
    pub fn read_fd(&self) -> Result<RawDescriptor> {
        self.check()?;
        self.pipe.may_read.fd(|| self.pipe.state.lock().would_read()).map_err(no_descriptor)
    }

    /// Returns a file descriptor that is readable while `write` would not block.
    pub fn write_fd(&self) -> Result<RawDescriptor> {
        self.check()?;
        self.pipe.may_write.fd(|| self.pipe.state.lock().would_write()).map_err(no_descriptor)
    }

    /// Like [`Stream::read_fd`], but borrows the descriptor from the stream.
    pub fn as_read_fd(&self) -> Result<BorrowedDescriptor<'_>> {
        self.check()?;
        self.pipe.may_read.as_fd(|| self.pipe.state.lock().would_read()).map_err(no_descriptor)
    }

    /// Like [`Stream::write_fd`], but borrows the descriptor from the stream.
    pub fn as_write_fd(&self) -> Result<BorrowedDescriptor<'_>> {
        self.check()?;
        self.pipe.may_write.as_fd(|| self.pipe.state.lock().would_write()).map_err(no_descriptor)
    }

    /// Ready if a write, or else a read, would not block.
    #[doc(hidden)]
    pub fn poll_ready(&self, cx: &mut Context<'_>, is_write: bool) -> Poll<()> {
        let (tasks, is_ready): (_, fn(&State) -> bool) =
            if is_write { (&self.pipe.writers, State::would_write) } else { (&self.pipe.readers, State::would_read) };
        let is_ready = || self.check().is_err() || is_ready(&self.pipe.state.lock());
        tasks.poll(cx, || if is_ready() { Poll::Ready(()) } else { Poll::Pending })
    }

    /// No handler takes the stream.
    pub(crate) fn refuse(self, text: &str) {
        self.pipe.refuse(text);
    }

    /// The node is stopping, so dropping the stream must not send anything.
    pub(crate) fn silence(&self) {
        self.pipe.state.lock().closed = true;
    }

    fn check(&self) -> Result<()> {
        if self.pipe.born.elsewhere() { Err(forked()) } else { Ok(()) }
    }
}

fn no_descriptor(cause: io::Error) -> Error {
    Error::io("cannot create a descriptor", &cause)
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.pipe.born.elsewhere() {
            // Locks that other threads held, and open descriptors, belong to the parent process.
            std::mem::forget(self.pipe.clone());
        } else if std::thread::panicking() {
            self.fail(Code::Remote, "the other application panicked before the stream was complete");
        } else if self.pipe.lacks_an_end() {
            self.fail(Code::Remote, "the other side dropped the stream before all data was written");
        } else {
            self.pipe.close();
        }
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").field("peer", self.peer()).field("topic", &self.topic()).finish_non_exhaustive()
    }
}

impl io::Read for &Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        Stream::read(self, into, Wait::Forever).map_err(io_error)
    }
}

impl io::Write for &Stream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        Stream::write(self, data, Wait::Forever).map_err(io_error)
    }

    /// There is no buffer to flush.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        io::Read::read(&mut &*self, into)
    }
}

impl io::Write for Stream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        io::Write::write(&mut &*self, data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn io_error(error: Error) -> io::Error {
    let kind = match error.code {
        Code::Unreachable | Code::Canceled | Code::Remote => io::ErrorKind::ConnectionReset,
        Code::NoHandler => io::ErrorKind::ConnectionRefused,
        Code::State => io::ErrorKind::BrokenPipe,
        Code::Corrupt => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

impl Pipe {
    /// `limit`: how much may be written. `window`: how much data may arrive and wait.
    pub(crate) fn new(
        node: Weak<dyn Host>,
        id: StreamId,
        peer: NodeName,
        topic: &str,
        is_packed: bool,
        (limit, window): (u64, usize),
    ) -> Arc<Pipe> {
        let state = State {
            chunks: VecDeque::new(),
            rest: false,
            consumed: 0,
            worth: window / 4,
            sent: 0,
            limit,
            short: false,
            finished: false,
            ended: false,
            closed: false,
            error: None,
        };
        let born = Born::default();
        born.here();
        Arc::new(Pipe {
            id,
            peer,
            topic: topic.into(),
            is_packed,
            node,
            born,
            state: Mutex::new(state),
            open: Mutex::new(Open::default()),
            readable: EventCount::default(),
            writable: EventCount::default(),
            readers: Tasks::default(),
            writers: Tasks::default(),
            may_read: Level::default(),
            may_write: Level::default(),
        })
    }

    // --- the node's side ---

    /// Called under the engine's lock. [`Pipe::announce`] must follow.
    pub(crate) fn take(&self, tally: &Tally, news: Streamed) {
        let mut state = self.state.lock();
        match news {
            Streamed::Opened { .. } => {}
            // Data that arrives after the stream was closed is dropped.
            Streamed::Come { .. } if state.closed => {}
            Streamed::Come { chunk, .. } => {
                tally.stream_bytes_unread.fetch_add(chunk.body.len() as u64, Relaxed);
                state.chunks.push_back(chunk);
            }
            Streamed::Finished { .. } => state.ended = true,
            Streamed::Credit { limit, .. } => state.limit = limit,
            Streamed::Ended { error, .. } => state.error = Some(error),
        }
    }

    pub(crate) fn end(&self, error: Error) {
        self.state.lock().error.get_or_insert(error);
    }

    /// Wakes waiting threads and tasks. Called after the engine's lock was released.
    pub(crate) fn announce(&self) {
        self.readable.notify();
        self.writable.notify();
        self.level();
        self.readers.wake();
        self.writers.wake();
    }

    fn level(&self) {
        self.may_read.set(|| self.state.lock().would_read());
        self.may_write.set(|| self.state.lock().would_write());
    }

    // --- the application's side ---

    fn read(&self, into: &mut [u8], wait: Wait) -> Result<usize> {
        let deadline = wait.deadline();
        loop {
            let count_of_rings = self.readable.count();
            if let Some(count) = self.try_read(into)? {
                return Ok(count);
            }
            self.wait((&self.readable, count_of_rings), wait, deadline, State::would_read, "nothing to read")?;
        }
    }

    /// `None`: there is no data yet.
    fn try_read(&self, into: &mut [u8]) -> Result<Option<usize>> {
        loop {
            let mut open = self.open.lock();
            let count = open.copy(into);
            if count > 0 {
                self.state.lock().rest = !open.is_empty();
                drop(open);
                self.announce_rest();
                return Ok(Some(count));
            }
            let mut state = self.state.lock();
            let Some(chunk) = state.next() else {
                return state.end_of_reading().map(|end| end.map(|()| 0)).transpose();
            };
            let told = state.take_consumed();
            drop(state);
            self.forget_bytes(chunk.body.len());
            match self.open_part(chunk) {
                Ok(part) => *open = Open { part, at: 0 },
                Err(error) => {
                    drop(open);
                    return Err(self.corrupt(error));
                }
            }
            drop(open);
            self.consumed(told);
        }
    }

    fn write(&self, data: &[u8], wait: Wait) -> Result<usize> {
        let deadline = wait.deadline();
        loop {
            let count_of_rings = self.writable.count();
            if let Some(count) = self.try_write(data)? {
                return Ok(count);
            }
            let text = "the other side has not read the earlier data (stream_window)";
            self.wait((&self.writable, count_of_rings), wait, deadline, State::would_write, text)?;
        }
    }

    /// `None`: there is no credit yet.
    fn try_write(&self, data: &[u8]) -> Result<Option<usize>> {
        let lens = {
            let mut state = self.state.lock();
            state.may_still_write()?;
            let lens = state.reserve(data.len());
            state.short = lens.iter().sum::<usize>() < data.len();
            lens
        };
        if lens.is_empty() {
            return Ok(None);
        }
        let (mut rest, mut chunks, mut saved) = (data, Vec::with_capacity(lens.len()), 0);
        for len in lens {
            let (now, later) = rest.split_at(len);
            let chunk = if self.is_packed { pack(now) } else { None };
            let chunk = chunk.unwrap_or_else(|| Chunk { body: Body::read("", now), is_packed: false });
            saved += len - chunk.body.len();
            chunks.push(chunk);
            rest = later;
        }
        let written = match self.node.upgrade() {
            Some(node) => node.use_stream(self.id, StreamCall::Write(&chunks)),
            None => Err(Error::new(Code::Canceled, "the node was stopped")),
        };
        let mut state = self.state.lock();
        state.sent -= saved as u64;
        if let Err(error) = written {
            // The stream has ended meanwhile, and its error says more.
            return Err(state.error.clone().unwrap_or(error));
        }
        drop(state);
        self.level();
        Ok(Some(data.len() - rest.len()))
    }

    fn shutdown(&self) {
        let before = std::mem::replace(&mut self.state.lock().finished, true);
        if !before {
            self.tell(StreamCall::Finish);
        }
        self.announce();
    }

    fn close(&self) {
        self.let_go(StreamCall::Close);
    }

    fn fail(&self, code: Code, text: &str) {
        self.let_go(StreamCall::Reset(code, text));
    }

    fn refuse(&self, text: &str) {
        self.fail(Code::NoHandler, text);
    }

    fn let_go(&self, call: StreamCall<'_>) {
        let left = {
            let mut state = self.state.lock();
            if std::mem::replace(&mut state.closed, true) {
                return;
            }
            std::mem::take(&mut state.chunks)
        };
        self.forget_bytes(left.iter().map(|chunk| chunk.body.len()).sum());
        self.tell(call);
        self.announce();
    }

    /// The other side has sent invalid data.
    fn corrupt(&self, error: Error) -> Error {
        self.end(error.clone());
        self.tell(StreamCall::Reset(error.code, &error.text));
        self.announce();
        error
    }

    // --- the parts ---

    /// Sleeps until there has been a wake-up since that count. Returns an error if the time is over and the condition
    /// is still false.
    fn wait(
        &self,
        (event_count, count): (&EventCount, u32),
        wait: Wait,
        deadline: Option<Instant>,
        is_so: fn(&State) -> bool,
        text: &str,
    ) -> Result<()> {
        if wait == Wait::Now {
            return Err(Error::new(Code::Busy, text));
        }
        let until = super::cancel_check::next_check(deadline)?;
        match event_count.sleep(count, until) {
            _ if self.born.elsewhere() => Err(forked()),
            Slept::TimedOut if until == deadline && !is_so(&self.state.lock()) => Err(Error::new(Code::Timeout, text)),
            Slept::Notified | Slept::TimedOut | Slept::Signal => Ok(()),
        }
    }

    /// Data should have been written, and was not.
    fn lacks_an_end(&self) -> bool {
        let state = self.state.lock();
        state.short && !state.finished
    }

    fn announce_rest(&self) {
        if self.state.lock().would_read() {
            // Another reader may be waiting.
            self.readable.notify();
            self.readers.wake();
        }
        self.may_read.set(|| self.state.lock().would_read());
    }

    fn open_part(&self, chunk: Chunk) -> Result<Part> {
        match chunk.is_packed {
            false => Ok(Part::Plain(chunk.body)),
            true if self.is_packed => unpack(chunk.body.data()).map(Part::Inflated).ok_or_else(not_packed),
            true => Err(not_packed()),
        }
    }

    fn consumed(&self, told: Option<usize>) {
        if let Some(weight) = told {
            self.tell(StreamCall::Consumed(weight));
        }
    }

    /// Informs the engine. A stopped node has none.
    fn tell(&self, call: StreamCall<'_>) {
        if let Some(node) = self.node.upgrade() {
            let _ = node.use_stream(self.id, call);
        }
    }

    fn forget_bytes(&self, bytes: usize) {
        if let Some(node) = self.node.upgrade() {
            node.tally().stream_bytes_unread.fetch_sub(bytes as u64, Relaxed);
        }
    }
}

impl State {
    fn next(&mut self) -> Option<Chunk> {
        let chunk = self.chunks.pop_front()?;
        self.consumed += chunk.weight();
        self.rest = true;
        Some(chunk)
    }

    /// At the end of the stream the rest is reported as well. Until then it counts as unread.
    fn take_consumed(&mut self) -> Option<usize> {
        let is_last = self.chunks.is_empty() && (self.ended || self.error.is_some());
        (self.consumed >= self.worth || (is_last && self.consumed > 0)).then(|| std::mem::take(&mut self.consumed))
    }

    fn would_read(&self) -> bool {
        self.rest || !self.chunks.is_empty() || self.end_of_reading().is_some()
    }

    /// The result of a read when no data is left.
    fn end_of_reading(&self) -> Option<Result<()>> {
        if self.closed {
            Some(Err(closed()))
        } else if self.ended {
            Some(Ok(()))
        } else {
            self.error.clone().map(Err)
        }
    }

    fn would_write(&self) -> bool {
        self.limit - self.sent >= (WORTH + WEIGHT) as u64 || self.may_still_write().is_err()
    }

    fn may_still_write(&self) -> Result<()> {
        if self.closed {
            return Err(closed());
        }
        if self.finished {
            return Err(Error::new(Code::State, "the stream is shut down for writing"));
        }
        self.error.clone().map_or(Ok(()), Err)
    }

    /// Reserves the available credit. Returns the lengths of the parts.
    fn reserve(&mut self, len: usize) -> Vec<usize> {
        let (mut lens, mut left) = (Vec::new(), len);
        while left > 0 {
            let credit = ((self.limit - self.sent) as usize).saturating_sub(WEIGHT);
            let part = left.min(CHUNK_MAX).min(credit);
            if part < left.min(WORTH) {
                break;
            }
            self.sent += (part + WEIGHT) as u64;
            lens.push(part);
            left -= part;
        }
        lens
    }
}

fn closed() -> Error {
    Error::new(Code::State, "the stream is closed")
}

fn not_packed() -> Error {
    Error::new(Code::Corrupt, "a compressed part of the stream is damaged; the stream has ended")
}

impl Default for Part {
    fn default() -> Part {
        Part::Inflated(Vec::new())
    }
}

impl Open {
    fn bytes(&self) -> &[u8] {
        match &self.part {
            Part::Plain(body) => &body.data()[self.at..],
            Part::Inflated(data) => &data[self.at..],
        }
    }

    fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    fn copy(&mut self, into: &mut [u8]) -> usize {
        let bytes = self.bytes();
        let count = bytes.len().min(into.len());
        into[..count].copy_from_slice(&bytes[..count]);
        self.at += count;
        if count > 0 && self.is_empty() {
            *self = Open::default();
        }
        count
    }
}
