//! Bidirectional, ordered byte streams between two members, with flow control in each direction.
//!
//! ```text
//! opener                                 peer
//!   OPEN(topic, write limit) ───────────▶
//!   DATA(bytes) ────────────────────────▶   up to FIRST, then up to the latest WINDOW
//!   ◀──────────────── WINDOW(write limit)   as its application reads
//!   FIN ────────────────────────────────▶   half-closed; the other direction continues
//!   ◀─────────────────────────────── FIN    closed
//!   ◀── RESET(reason) ──▶                   from either side, at any time: closed
//! ```
//! Windows work as in HTTP/2 (RFC 9113 §5.2) and QUIC (RFC 9000 §4.1): the limit is an absolute position, so nothing is
//! counted twice. Each DATA counts its bytes plus [`WEIGHT`]; otherwise a window full of single bytes would take far
//! more memory.
//!
//! Items arrive in order and exactly once (`messaging::lanes`), unless one side declared the other dead and ended its
//! streams. The other side finds out with its next item, because an item for an unknown stream is answered with RESET.
//! With nothing to send it would never find out, so an idle side periodically repeats WINDOW. Every DATA carries its
//! position, which exposes any gap.
//!
//! A stream can be closed on both sides while the application still has data to read. That data still counts: a member
//! may have [`Limits::of_one`] windows of unread bytes here. An open stream counts as a whole window, and a closed one
//! as its unread bytes.

use alloc::vec::Vec;

use bruit_base::id::RunId;
use bruit_base::message::{CHUNK_MAX, StreamId, WEIGHT};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant};

/// The opener's initial window.
pub const FIRST: u64 = 64 << 10;

/// The memory overhead of a stream's reading end. Not derived: slightly more than the real size.
const PIPE: usize = 1 << 10;

const _: () = assert!((CHUNK_MAX + WEIGHT) as u64 <= FIRST);

#[derive(Debug, Default)]
pub struct Streams {
    last: u64,
    of: SortedMap<StreamId, Stream>,
    /// The total load, and the load per member.
    load: Load,
    loads: SortedMap<RunId, Load>,
    /// When to probe idle streams.
    due: Option<Instant>,
}

/// What counts towards [`Limits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Load {
    open: usize,
    /// The unread bytes in closed streams.
    unread: usize,
}

impl Load {
    /// Whether one more stream stays within `streams` windows.
    fn takes(self, streams: usize, window: u64) -> bool {
        let taken = (self.open as u64 + 1).saturating_mul(window).saturating_add(self.unread as u64);
        self.open < streams && taken <= (streams as u64).saturating_mul(window)
    }
}

#[derive(Debug)]
struct Stream {
    /// This node's send position and send limit.
    sent: u64,
    limit: u64,
    /// This node has sent FIN.
    finished: bool,
    /// The receive position, the read position, and the limit advertised to the peer.
    received: u64,
    read: u64,
    advertised: u64,
    /// The peer has sent FIN.
    ended: bool,
    window: u64,
    /// Whether anything has arrived since the last probe of idle streams.
    is_active: bool,
    /// The stream is closed in both directions, and is kept until its data is read.
    over: bool,
}

impl Stream {
    /// The bytes that the stream counts once it is closed, including its reader's buffer.
    fn unread(&self) -> usize {
        (self.received - self.read) as usize + PIPE
    }
}

/// The result of an item about a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemResult {
    Nothing,
    /// The next part of the stream.
    Data,
    /// This node may write up to this position.
    Credit(u64),
    /// The peer has sent FIN. `over` means that this node has too, so the stream is closed.
    Ended {
        over: bool,
    },
    /// There is no such stream here.
    Unknown,
    /// A part is missing, or exceeds the window. The stream is forgotten.
    Broken,
}

/// Why no further stream can be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    Node,
    Member,
    /// The stream's id is in use.
    Taken,
}

/// Limits on the number of streams.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub streams: usize,
    pub of_one: usize,
}

impl Streams {
    /// The number of open streams.
    pub fn len(&self) -> usize {
        self.load.open
    }

    pub fn is_empty(&self) -> bool {
        self.load.open == 0
    }

    pub fn contains(&self, id: StreamId) -> bool {
        self.of.get(&id).is_some_and(|stream| !stream.over)
    }

    /// The unread bytes in closed streams.
    pub fn unread(&self) -> usize {
        self.load.unread
    }

    // --- local operations ---

    /// Opens a stream to that member, which may send `window` bytes before this node has read anything.
    pub fn open(&mut self, run: RunId, window: u64, limits: Limits) -> Result<StreamId, Full> {
        self.last += 1;
        self.add(StreamId { run, ours: true, number: self.last }, FIRST, window, window, limits)
    }

    /// Reserves `weight` bytes of the window, and returns their position. Returns `None` if the window is full or the
    /// stream has ended.
    #[inline]
    pub fn send(&mut self, id: StreamId, weight: usize) -> Option<u64> {
        let stream = self.live(id).filter(|s| !s.finished && s.sent + weight as u64 <= s.limit)?;
        let at = stream.sent;
        stream.sent += weight as u64;
        Some(at)
    }

    /// Half-closes the stream, and returns the final position. Returns `None` if it was already half-closed.
    pub fn finish(&mut self, id: StreamId) -> Option<u64> {
        let stream = self.live(id).filter(|s| !s.finished)?;
        stream.finished = true;
        let (at, ended) = (stream.sent, stream.ended);
        if ended {
            self.conclude(id);
        }
        Some(at)
    }

    /// Records that the application has read this much. Returns the peer's new limit, if it is worth sending.
    pub fn read(&mut self, id: StreamId, weight: usize) -> Option<u64> {
        let stream = self.of.get_mut(&id)?;
        let before = stream.read;
        stream.read = (stream.read + weight as u64).min(stream.received);
        if stream.over {
            let (count, is_read) = ((stream.read - before) as usize, stream.read == stream.received);
            self.each_load(id.run, |load| load.unread -= count);
            if is_read {
                self.remove(id);
            }
            return None;
        }
        let limit = stream.read + stream.window;
        if stream.ended || limit - stream.advertised < stream.window / 4 {
            return None;
        }
        stream.advertised = limit;
        Some(limit)
    }

    /// The application is done with the stream. Returns what to send to the other side: FIN with its position, and
    /// whether to send RESET.
    pub fn close(&mut self, id: StreamId) -> Option<(Option<u64>, bool)> {
        let stream = self.remove(id).filter(|stream| !stream.over)?;
        Some(((!stream.finished).then_some(stream.sent), !stream.ended))
    }

    /// Forgets a stream and its unread data. Returns `false` if it was already closed.
    pub fn end(&mut self, id: StreamId) -> bool {
        self.remove(id).is_some_and(|stream| !stream.over)
    }

    /// Ends all streams with a member.
    pub fn fail(&mut self, run: RunId) -> Vec<StreamId> {
        let all = self.of.range(StreamId::first(run)..=StreamId::last(run));
        let ids: Vec<StreamId> = all.filter(|(_, stream)| !stream.over).map(|(&id, _)| id).collect();
        ids.iter().for_each(|&id| self.conclude(id));
        ids
    }

    /// Forgets all streams.
    pub fn end_all(&mut self) -> Vec<StreamId> {
        (self.load, self.loads) = Default::default();
        core::mem::take(&mut self.of).into_iter().filter(|(_, stream)| !stream.over).map(|(id, _)| id).collect()
    }

    // --- items from the peer ---

    /// The other side opens a stream, and accepts data up to `limit`. After `Ok` it may write up to `window`.
    pub fn on_open(&mut self, id: StreamId, limit: u64, window: u64, limits: Limits) -> Result<StreamId, Full> {
        if self.of.contains_key(&id) {
            return Err(Full::Taken);
        }
        self.add(id, limit, FIRST.max(window), window, limits)
    }

    pub fn on_data(&mut self, id: StreamId, at: u64, weight: usize) -> ItemResult {
        let Some(stream) = self.on_item(id) else { return ItemResult::Unknown };
        let upto = at.saturating_add(weight as u64);
        if stream.ended || at != stream.received || upto > stream.advertised {
            self.conclude(id);
            return ItemResult::Broken;
        }
        stream.received = upto;
        ItemResult::Data
    }

    #[inline]
    pub fn on_window(&mut self, id: StreamId, limit: u64) -> ItemResult {
        match self.on_item(id) {
            None => ItemResult::Unknown,
            Some(stream) if limit <= stream.limit => ItemResult::Nothing,
            Some(stream) => {
                stream.limit = limit;
                ItemResult::Credit(limit)
            }
        }
    }

    pub fn on_fin(&mut self, id: StreamId, at: u64) -> ItemResult {
        let Some(stream) = self.on_item(id) else { return ItemResult::Unknown };
        if stream.ended || at != stream.received {
            self.conclude(id);
            return ItemResult::Broken;
        }
        stream.ended = true;
        let over = stream.finished;
        if over {
            self.conclude(id);
        }
        ItemResult::Ended { over }
    }

    /// Handles RESET. Returns `false` if the stream was already closed.
    pub fn on_reset(&mut self, id: StreamId) -> bool {
        let was_open = self.contains(id);
        if was_open {
            self.conclude(id);
        }
        was_open
    }

    // --- timers ---

    /// Starts probing idle streams once per `every`.
    pub fn watch(&mut self, now: Instant, every: Duration) {
        if self.due.is_none() {
            self.due = Some(now + every);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the idle streams, each with the limit to advertise again.
    pub fn on_deadline(&mut self, now: Instant, every: Duration) -> Vec<(StreamId, u64)> {
        if self.due.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.due = (!self.is_empty()).then(|| now + every);
        let silent = self.of.iter_mut().filter(|(_, stream)| !stream.over).filter_map(|(&id, stream)| {
            let is_active = core::mem::take(&mut stream.is_active);
            (!is_active).then_some((id, stream.advertised))
        });
        silent.collect()
    }

    // --- helpers ---

    fn add(
        &mut self,
        id: StreamId,
        limit: u64,
        advertised: u64,
        window: u64,
        limits: Limits,
    ) -> Result<StreamId, Full> {
        if !self.load.takes(limits.streams, window) {
            return Err(Full::Node);
        }
        if !self.loads.get(&id.run).copied().unwrap_or_default().takes(limits.of_one, window) {
            return Err(Full::Member);
        }
        let stream = Stream {
            sent: 0,
            limit,
            finished: false,
            received: 0,
            read: 0,
            advertised,
            ended: false,
            window,
            is_active: true,
            over: false,
        };
        self.of.insert(id, stream);
        self.each_load(id.run, |load| load.open += 1);
        Ok(id)
    }

    fn live(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.of.get_mut(&id).filter(|stream| !stream.over)
    }

    fn on_item(&mut self, id: StreamId) -> Option<&mut Stream> {
        let stream = self.live(id)?;
        stream.is_active = true;
        Some(stream)
    }

    /// Closes the stream in both directions.
    fn conclude(&mut self, id: StreamId) {
        let Some(stream) = self.live(id) else { return };
        if stream.received == stream.read {
            self.remove(id);
            return;
        }
        stream.over = true;
        let unread = stream.unread();
        self.each_load(id.run, |load| {
            load.open -= 1;
            load.unread += unread;
        });
    }

    fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let stream = self.of.remove(&id)?;
        self.each_load(id.run, |load| match stream.over {
            true => load.unread -= stream.unread(),
            false => load.open -= 1,
        });
        Some(stream)
    }

    /// Applies `change` to a member's load and to the total.
    fn each_load(&mut self, run: RunId, change: impl Fn(&mut Load)) {
        change(&mut self.load);
        let load = self.loads.entry(run).or_default();
        change(load);
        if *load == Load::default() {
            self.loads.remove(&run);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: u64 = 100_000;
    const LIMITS: Limits = Limits { streams: 3, of_one: 2 };

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    /// Both ends of one stream.
    fn open() -> (Streams, StreamId, Streams, StreamId) {
        let (mut near, mut far) = (Streams::default(), Streams::default());
        let id = near.open(run(2), WINDOW, LIMITS).unwrap();
        let there = StreamId { run: run(1), ours: false, number: id.number };
        assert_eq!(far.on_open(there, WINDOW, WINDOW, LIMITS), Ok(there));
        (near, id, far, there)
    }

    #[test]
    fn nothing_is_sent_beyond_the_window() {
        let (mut near, id, mut far, there) = open();
        assert_eq!(near.send(id, FIRST as usize), Some(0));
        assert_eq!(near.send(id, 1), None);
        assert_eq!(far.on_data(there, 0, FIRST as usize), ItemResult::Data);
        assert_eq!(near.on_window(id, WINDOW), ItemResult::Credit(WINDOW));
        assert_eq!(near.on_window(id, WINDOW), ItemResult::Nothing, "said again");
        assert_eq!(near.send(id, (WINDOW - FIRST) as usize), Some(FIRST));
        assert_eq!(far.on_data(there, FIRST, (WINDOW - FIRST) as usize), ItemResult::Data);
        // Reading a few bytes triggers no window update, and neither does data that was never sent.
        assert_eq!(far.read(there, 20_000), None);
        assert_eq!(far.read(there, 5_000), Some(WINDOW + 25_000));
        assert_eq!(far.read(there, usize::MAX >> 1), Some(2 * WINDOW));
        assert_eq!(near.send(id, 1), None);
        // The other direction has a window of its own.
        assert_eq!(far.send(there, WINDOW as usize), Some(0));
        assert_eq!(far.send(there, 1), None);
    }

    #[test]
    fn data_beyond_the_window_or_after_a_gap_breaks_the_stream() {
        for (at, weight) in [(0, WINDOW as usize + 1), (1, 5), (u64::MAX, 5)] {
            let (_, _, mut far, there) = open();
            assert_eq!(far.on_data(there, at, weight), ItemResult::Broken);
            assert_eq!(far.on_data(there, 0, 5), ItemResult::Unknown, "it is forgotten");
        }
        let (_, _, mut far, there) = open();
        assert_eq!(far.on_fin(there, 1), ItemResult::Broken);
        let (_, _, mut far, there) = open();
        assert_eq!(far.on_fin(there, 0), ItemResult::Ended { over: false });
        assert_eq!(far.on_data(there, 0, 5), ItemResult::Broken, "after its end");
    }

    #[test]
    fn each_direction_ends_by_itself_and_with_the_second_the_stream() {
        let (mut near, id, mut far, there) = open();
        assert_eq!(near.send(id, 100), Some(0));
        assert_eq!(near.finish(id), Some(100));
        assert_eq!((near.finish(id), near.send(id, 1)), (None, None));
        assert_eq!(far.on_data(there, 0, 100), ItemResult::Data);
        assert_eq!(far.on_fin(there, 100), ItemResult::Ended { over: false });
        assert_eq!(far.send(there, 7), Some(0), "the other way goes on");
        assert_eq!(far.finish(there), Some(7));
        assert!(far.is_empty());
        assert_eq!(near.on_data(id, 0, 7), ItemResult::Data);
        assert_eq!(near.on_fin(id, 7), ItemResult::Ended { over: true });
        assert!(near.is_empty());
    }

    #[test]
    fn a_close_tells_the_other_side_what_it_does_not_know() {
        let (mut near, id, mut far, there) = open();
        assert_eq!(near.close(id), Some((Some(0), true)), "its end, and that it does not read any more");
        assert_eq!(near.close(id), None);
        assert_eq!(far.on_fin(there, 0), ItemResult::Ended { over: false });
        assert_eq!(far.close(there), Some((Some(0), false)));
    }

    #[test]
    fn the_number_of_streams_is_bounded() {
        let (mut near, id, ..) = open();
        near.open(run(2), WINDOW, LIMITS).unwrap();
        assert_eq!(near.open(run(2), WINDOW, LIMITS), Err(Full::Member));
        let third = near.open(run(3), WINDOW, LIMITS).unwrap();
        assert_eq!(near.open(run(4), WINDOW, LIMITS), Err(Full::Node));
        assert_eq!(near.on_open(third, 0, WINDOW, LIMITS), Err(Full::Taken));
        assert_eq!(near.fail(run(2)).len(), 2);
        assert!(!near.contains(id) && near.contains(third));
    }

    #[test]
    fn unread_data_of_ended_streams_counts_until_it_is_read() {
        let (mut near, id, mut far, there) = open();
        let size = FIRST as usize;
        for end in 0..3 {
            let next = StreamId { number: there.number + 1 + end, ..there };
            assert_eq!(far.on_open(next, WINDOW, WINDOW, LIMITS).is_ok(), end < 1, "{end}");
            if end < 1 {
                assert_eq!(far.on_data(next, 0, size), ItemResult::Data);
                assert_eq!(far.on_fin(next, FIRST), ItemResult::Ended { over: false });
                assert!(far.finish(next).is_some() && !far.contains(next) && far.unread() > size);
                assert_eq!(far.on_window(next, 1 << 30), ItemResult::Unknown);
            }
        }
        let over = StreamId { number: there.number + 1, ..there };
        assert_eq!(far.read(over, size), None, "there is nobody to tell");
        assert_eq!((far.unread(), far.len()), (0, 1));
        assert!(far.on_open(StreamId { number: 99, ..there }, WINDOW, WINDOW, LIMITS).is_ok());
        // No state is left behind, whether or not the data was read.
        assert_eq!((near.close(id).is_some(), near.close(id)), (true, None));
        assert!(near.of.is_empty() && near.loads.is_empty());
        far.end_all();
        assert!(far.of.is_empty() && far.loads.is_empty() && far.load == Load::default());
    }

    #[test]
    fn a_silent_stream_is_asked_about() {
        let (mut near, id, ..) = open();
        let (start, every) = (Instant::from_nanos(0), Duration::from_secs(30));
        near.watch(start, every);
        assert_eq!(near.on_deadline(start + every, every), [], "it is new");
        assert_eq!(near.on_deadline(start + every, every), [], "not yet");
        assert_eq!(near.on_deadline(start + every * 2, every), [(id, WINDOW)]);
        near.on_window(id, WINDOW);
        assert_eq!(near.on_deadline(start + every * 3, every), []);
        near.end(id);
        assert_eq!(near.on_deadline(start + every * 4, every), []);
        assert_eq!(near.deadline(), None, "nobody is left to ask");
    }
}
