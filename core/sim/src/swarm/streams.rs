//! Checks byte streams between the applications of the swarm.
//!
//! Each byte follows from its position and its stream, so every read is checked at once: all bytes arrive, in order and
//! once. A stream ends after the last byte that was written, or with an error. If all members are well in the end, no
//! stream is still open.
//!
//! The number of a stream decides what its applications do: whether the data is compressed, whether the receiver
//! refuses the stream, closes it before its end, or reads slowly.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::{NodeIndex, World};
use bruit_proto::engine::FIRST_ROOM;
use bruit_proto::error::Code;
use bruit_proto::id::RunId;
use bruit_proto::message::{Body, Chunk, StreamId, WEIGHT};
use bruit_proto::outbox::Streamed;
use bruit_proto::sorted::{SortedMap, SortedSet};

/// The most bytes that are written at once. The number is small, so that there are many parts.
const PART: usize = 3_000;

#[derive(Default)]
pub(super) struct Streams {
    /// How many bytes each side writes, by the run that opened the stream and the stream's number.
    lengths: SortedMap<(RunId, u64), [usize; 2]>,
    ends: SortedMap<(RunId, StreamId), End>,
    /// Ends that have read everything.
    complete: SortedSet<(RunId, StreamId)>,
    read: Vec<Read>,
}

/// How much of what a node reported was read.
#[derive(Clone, Copy, Default)]
struct Read {
    run: Option<RunId>,
    reports: usize,
    calls: u64,
}

/// One end of an open stream.
struct End {
    /// How much the other side has room for, by weight.
    limit: u64,
    /// By weight.
    sent: u64,
    written: usize,
    length: usize,
    finished: bool,
    received: usize,
    /// The weight of what the application has not read yet.
    unread: usize,
    ended: bool,
}

impl Streams {
    /// Opens a stream. `lengths`: how many bytes `from` writes, and how many `to` writes back.
    pub fn open(&mut self, world: &mut World, from: NodeIndex, to: NodeIndex, lengths: [usize; 2]) {
        let (run, name) = (world.run_id(from), world.name(to).clone());
        let body = Body::new("flow", &[]).expect("a valid topic");
        let packed = lengths[0].is_multiple_of(2);
        if let Ok(id) = world.call(from, |e, now, out| e.open_stream(now, &name, body, packed, out)) {
            self.lengths.insert((run, id.number), lengths);
            self.ends.insert((run, id), End::new(FIRST_ROOM, lengths[0]));
        }
    }

    /// Reads what the streams of `i` reported since the last call. Then its application reads and writes.
    pub fn check(&mut self, world: &mut World, i: NodeIndex) -> Result<(), String> {
        let me = world.run_id(i);
        if self.read.len() <= i {
            self.read.resize(i + 1, Read::default());
        }
        if self.read[i].run != Some(me) {
            self.read[i] = Read { run: Some(me), ..Read::default() };
        }
        self.read[i].calls += 1;
        loop {
            let Some(report) = world.streams(i).get(self.read[i].reports).cloned() else { break };
            self.read[i].reports += 1;
            self.check_report(world, i, me, report)?;
        }
        if world.is_up(i) && world.is_running(i) {
            let ids: Vec<StreamId> = self.of(me).map(|((_, id), _)| *id).collect();
            ids.into_iter().for_each(|id| self.read_and_write(world, i, me, id));
        }
        Ok(())
    }

    fn check_report(&mut self, world: &mut World, i: NodeIndex, me: RunId, report: Streamed) -> Result<(), String> {
        match report {
            Streamed::Opened { id, limit, .. } => {
                let Some(&[_, back]) = self.lengths.get(&(id.run, id.number)) else {
                    return Err(format!("{id:?} is open, and nobody opened it"));
                };
                if id.number % 7 == 3 {
                    world.call(i, |e, now, out| e.reset_stream(now, id, Code::NoHandler, "nobody listens", out));
                } else if self.ends.insert((me, id), End::new(limit, back)).is_some() {
                    return Err(format!("{id:?} is opened twice"));
                }
            }
            Streamed::Come { id, chunk } => {
                let Some(end) = self.ends.get_mut(&(me, id)) else { return Ok(()) };
                let salt = salt(id, !id.ours);
                for &byte in chunk.body.data() {
                    if byte != byte_at(salt, end.received) {
                        return Err(format!("byte {} of {id:?} is not the one that was written", end.received));
                    }
                    end.received += 1;
                }
                end.unread += chunk.weight();
                if end.ended {
                    return Err(format!("{id:?} has data after its end"));
                }
                if !id.ours && id.number % 7 == 5 {
                    self.ends.remove(&(me, id));
                    world.call(i, |e, now, out| e.close_stream(now, id, out));
                }
            }
            Streamed::Finished { id } => {
                let Some(end) = self.ends.get_mut(&(me, id)) else { return Ok(()) };
                let opener = if id.ours { me } else { id.run };
                let expected = self.lengths[&(opener, id.number)][usize::from(id.ours)];
                let closed = id.ours && id.number % 7 == 5;
                if end.received != expected && !closed {
                    return Err(format!("{id:?} ends after {} of {expected} bytes", end.received));
                }
                end.ended = true;
            }
            Streamed::Credit { id, limit } => {
                if let Some(end) = self.ends.get_mut(&(me, id)) {
                    end.limit = limit;
                }
            }
            Streamed::Ended { id, .. } => {
                self.ends.remove(&(me, id));
            }
        }
        Ok(())
    }

    /// The application reads what has arrived, and writes as much as the other side has room for.
    fn read_and_write(&mut self, world: &mut World, i: NodeIndex, me: RunId, id: StreamId) {
        let is_slow = id.number.is_multiple_of(3) && !self.read[i].calls.is_multiple_of(16);
        let Some(end) = self.ends.get_mut(&(me, id)) else { return };
        if end.unread > 0 && !is_slow {
            let weight = core::mem::take(&mut end.unread);
            world.call(i, |e, now, out| e.consumed_of_stream(now, id, weight, out));
        }
        let (salt, mut chunks) = (salt(id, id.ours), Vec::new());
        while end.written < end.length {
            let len = PART.min(end.length - end.written);
            if end.sent + (len + WEIGHT) as u64 > end.limit {
                break;
            }
            let data: Vec<u8> = (end.written..end.written + len).map(|at| byte_at(salt, at)).collect();
            chunks.push(Chunk { body: Body::new("", &data).expect("no topic"), is_packed: false });
            end.sent += (len + WEIGHT) as u64;
            end.written += len;
        }
        let is_last = end.written == end.length && !end.finished;
        if !chunks.is_empty() {
            // A node that leaves refuses the call, and its streams end.
            let _ = world.call(i, |e, now, out| e.write_stream(now, id, &chunks, out));
        }
        if is_last {
            end.finished = true;
            world.call(i, |e, now, out| e.finish_stream(now, id, out));
        }
        if end.finished && end.ended && end.unread == 0 {
            self.ends.remove(&(me, id));
            self.complete.insert((me, id));
        }
    }

    /// A stream of `i` that is still open.
    pub fn pending(&self, world: &World, i: NodeIndex) -> Option<String> {
        let me = world.run_id(i);
        self.of(me).next().map(|((_, id), end)| {
            format!("still has {id:?}: wrote {} of {} bytes, received {}", end.written, end.length, end.received)
        })
    }

    fn of(&self, me: RunId) -> impl Iterator<Item = (&(RunId, StreamId), &End)> {
        let least = StreamId::first(RunId::new(1).expect("not zero"));
        self.ends.range((me, least)..).take_while(move |((run, _), _)| *run == me)
    }

    pub fn is_used(&self) -> bool {
        !self.lengths.is_empty()
    }

    /// At least one stream was read to its end.
    pub fn is_any_complete(&self) -> bool {
        !self.complete.is_empty()
    }
}

impl End {
    fn new(limit: u64, length: usize) -> End {
        End { limit, sent: 0, written: 0, length, finished: false, received: 0, unread: 0, ended: false }
    }
}

/// Each direction of each stream has its own bytes.
fn salt(id: StreamId, of_opener: bool) -> u64 {
    id.number * 2 + u64::from(of_opener)
}

fn byte_at(salt: u64, at: usize) -> u8 {
    (salt.wrapping_mul(0x9e37_79b9) ^ (at as u64).wrapping_mul(0x2545_f491_4f6c_dd1d) >> 23) as u8
}
