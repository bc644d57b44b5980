//! Lanes: messages to one member arrive in order, and once, however often links break.
//!
//! ```text
//! push ──▶ waiting ──▶ queue [base … sent … ) ──ITEM──▶ seq == next: delivered;  later: kept;  earlier: dropped as a copy
//!                       ▲ removed up to upto ◀──ITEM_ACK(upto, room)──┘
//! ```
//! Five lanes lead to a member, and none waits for another:
//!
//! | lane | what it carries | what limits it at the receiver |
//! |---|---|---|
//! | small | messages and requests of up to [`SMALL_MAX`] | messages that its application has not read |
//! | bulk | larger ones, in parts | the same |
//! | answers, large answers | replies and receipts, by size | answers to queries that its application has not read |
//! | streams | items of byte streams | `lane_window`: each stream has a window of its own (`messaging::stream`) |
//!
//! So an answer never waits for messages that the application has not read, and a small message never waits for a large
//! one. The messages of one topic stay in order all the same. A topic with messages in the bulk lane goes on there
//! until they are acknowledged, and a bulk message says how many small ones must come before it.
//!
//! A sender never exceeds the room that the receiver has granted. A message enters its lane only when it could be sent
//! at once. Until then it waits with others of its topic (`waiting`). If a member's application is behind with a topic,
//! the member says so (TOPIC): that topic waits, and the others go on.
//!
//! Items are sent again when their link has ended, or when nothing was acknowledged for a while. A single item with
//! nothing before it may go by datagram. That is faster, and the datagram may be lost, so the next item carries it
//! along.
//!
//! A member that was forgotten may only have been cut off, and come back in the same run. How far its lanes had come is
//! remembered, so that nothing arrives twice. Each item says how many before it are not acknowledged, so a receiver
//! that remembers nothing begins there. A message in parts is kept until all of it is acknowledged. If the other side
//! has lost its beginning, it is sent again from the start.
//!
//! A node that considers a member dead drops the messages that are queued for it. But links may still deliver earlier
//! items much later, even after the next messages, which go by another lane. So all lanes to a member begin together,
//! in one *series*. The first item of a series ends all earlier series.
//!
//! This file has all lanes of all members. `pair` has the lanes of one member, and `out` and `inbound` one lane in each
//! direction.

mod inbound;
mod out;
mod pair;
mod waiting;

use alloc::collections::btree_map::{BTreeMap, Entry, VacantEntry};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use self::pair::{BULK, LANES, Pair, SMALL, STREAM, room_in};
use crate::cx::Cx;
use crate::id::RunId;
use crate::membership::table::Members;
use crate::message::Body;
use crate::outbox::{Destination, Via};
use crate::time::Instant;
use crate::view::about::{BothWays, Traffic};
use crate::wire::frame::{Item, ItemKind, Lane};

/// A larger message goes by the bulk lane, in parts of this size.
pub const SMALL_MAX: usize = 16 << 10;

/// For how many forgotten runs it is remembered how far their lanes had come. Beyond that the oldest is dropped. If
/// such a run comes back, items that are under way may arrive twice.
const PAST_MAX: usize = 256;

/// How many times the pause between unanswered retransmissions doubles.
const DOUBLINGS: u32 = 3;

/// After this many retransmissions by stream without any acknowledgement, the link may no longer reach the member.
const STUCK: u32 = 2;

/// A message to be sent.
#[derive(Clone, Debug)]
pub struct LaneItem {
    pub kind: ItemKind,
    pub id: u64,
    pub status: u32,
    pub body: Body,
}

/// How many bytes may arrive in one lane of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    pub messages: u64,
    pub answers: u64,
}

/// Why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// `send_queue` bytes wait for that member already.
    Queue,
    /// The topic is paused, and `send_queue` bytes of messages under paused topics wait already.
    Held,
}

/// A whole message that has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrivedMessage {
    pub kind: ItemKind,
    pub id: u64,
    pub status: u32,
    /// Of an item of a byte stream: its position.
    pub after: u64,
    pub body: Body,
    /// The message was larger than allowed, or than memory permits. Its content was dropped.
    pub is_dropped: bool,
}

/// What happened to an item that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Taken,
    /// It had arrived before.
    Copy,
    /// It is early and exceeds the granted room, or its message is larger than allowed.
    Refused,
}

#[derive(Debug, Default)]
pub struct Lanes {
    of: BTreeMap<RunId, Pair>,
    due: BTreeSet<(Instant, RunId)>,
    past: VecDeque<ForgottenLanes>,
    /// The number of the latest series.
    series: u64,
    /// How many bytes the lanes of byte streams have.
    streaming: usize,
    /// Members that were granted little room.
    starved: BTreeSet<RunId>,
}

/// How far the lanes from a forgotten run had come: everything before these items was delivered.
#[derive(Clone, Copy, Debug)]
struct ForgottenLanes {
    run: RunId,
    series: u64,
    next: [u64; LANES],
}

impl Lanes {
    /// How many members have lanes.
    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// How many bytes of messages wait for that member's acknowledgement.
    pub fn waiting(&self, run: RunId) -> usize {
        self.of.get(&run).map_or(0, Pair::waiting)
    }

    /// How many bytes of messages wait for an acknowledgement, of all members.
    pub fn all_waiting(&self) -> usize {
        self.of.values().map(Pair::waiting).sum()
    }

    /// How much was exchanged with that member.
    pub fn both_ways(&self, run: RunId) -> BothWays {
        self.of.get(&run).map_or(BothWays::default(), |pair| pair.both_ways)
    }

    /// How much waits for that member's acknowledgement.
    pub fn queued(&self, run: RunId) -> Traffic {
        let mut queued = Traffic::default();
        let letters = self.of.get(&run).into_iter().flat_map(Pair::letters);
        letters.for_each(|letter| queued += traffic(letter.kind, &letter.body));
        queued
    }

    /// How many messages of that kind wait for an acknowledgement, of all members.
    pub fn count(&self, is_meant: fn(&LaneItem) -> bool) -> usize {
        self.letters().filter(|letter| is_meant(letter)).count()
    }

    pub fn has(&self, is_meant: fn(&LaneItem) -> bool) -> bool {
        self.letters().any(is_meant)
    }

    fn letters(&self) -> impl Iterator<Item = &LaneItem> {
        self.of.values().flat_map(Pair::letters)
    }

    /// Whether the same items were sent to that member again and again without an acknowledgement.
    pub fn is_stuck(&self, run: RunId) -> bool {
        self.of.get(&run).is_some_and(|pair| pair.out.iter().flatten().any(|out| out.tries >= STUCK))
    }

    /// How many bytes of byte streams wait for an acknowledgement, of all members.
    pub fn streaming(&self) -> usize {
        self.streaming
    }

    /// Queues a message, and sends what there is room for.
    pub fn push(&mut self, cx: &mut Cx<'_>, to: Destination, letter: LaneItem, room: Room) -> Result<(), Full> {
        let Some(run) = to.run else { return Err(Full::Queue) };
        let pair = Lanes::pair(&mut self.of, &mut self.past, run);
        pair.begin(&mut self.series);
        let size = traffic(letter.kind, &letter.body);
        let has_room = pair.push(letter, cx.config.send_queue)?;
        pair.both_ways.sent += size;
        if !has_room {
            // It is sent when the member has acknowledged earlier ones, or frees the topic.
            return Ok(());
        }
        let via = pair.flush(cx, to);
        // Acknowledgements go along.
        pair.acknowledge(cx, to, room, Some(via));
        self.rearm(run);
        Ok(())
    }

    /// Queues an item of a byte stream, in one part. [`Lanes::flush`] has to follow. The window of the stream limits
    /// how much is queued.
    pub fn push_of_stream(&mut self, run: RunId, letter: LaneItem, after: u64) {
        let pair = Lanes::pair(&mut self.of, &mut self.past, run);
        pair.begin(&mut self.series);
        pair.both_ways.sent += traffic(letter.kind, &letter.body);
        pair.out(STREAM).push(letter, after, usize::MAX);
    }

    /// Sends what there is room for.
    pub fn flush(&mut self, cx: &mut Cx<'_>, to: Destination, room: Room) {
        let Some((run, pair)) = to.run.and_then(|run| Some((run, self.of.get_mut(&run)?))) else { return };
        let via = pair.flush(cx, to);
        pair.acknowledge(cx, to, room, Some(via));
        self.rearm(run);
    }

    /// Accepts an item. Messages that it completes are appended to `arrived`, in order. `room`: how much may follow.
    pub fn on_item(
        &mut self,
        cx: &mut Cx<'_>,
        by: RunId,
        via: Via,
        item: Item<'_>,
        room: Room,
        arrived: &mut Vec<ArrivedMessage>,
    ) -> Fate {
        let pair = Lanes::pair(&mut self.of, &mut self.past, by);
        let (which, earlier) = (item.lane as usize, arrived.len());
        let limits = (cx.config.lane_window, cx.config.max_message);
        if item.series < pair.their_series {
            return Fate::Copy;
        }
        if item.series > pair.their_series {
            (pair.their_series, pair.inbound) = (item.series, Default::default());
        }
        let inbound = &mut pair.inbound[which];
        inbound.begun = true;
        inbound.begin_at(item.seq - item.behind);
        let waits = which == BULK && item.after > 0;
        let fate = match item.seq == inbound.next && inbound.held.is_empty() && !waits {
            true => inbound.take(&item, limits.1, arrived),
            false => inbound.hold(&item, limits.0),
        };
        pair.take_held(which, limits.1, arrived);
        if which == SMALL {
            pair.take_held(BULK, limits.1, arrived);
        }
        for message in &arrived[earlier..] {
            pair.both_ways.received += traffic(message.kind, &message.body);
        }
        let inbound = &mut pair.inbound[which];
        let soon = match fate == Fate::Copy || inbound.owed >= cx.config.lane_window / 4 {
            true => cx.now.mono,
            false => cx.now.mono + cx.config.gossip_flush,
        };
        inbound.ack = Some(inbound.ack.map_or(soon, |at| at.min(soon)));
        inbound.granted = inbound.granted.min(room_in(which, room, cx.config));
        inbound.by_stream = via == Via::Stream;
        inbound.streamed = inbound.by_stream.then_some(cx.now.mono);
        self.rearm(by);
        fate
    }

    /// All items before `upto` have arrived. True: after a refusal there is room again.
    pub fn on_ack(
        &mut self,
        cx: &mut Cx<'_>,
        from: Destination,
        lane: Lane,
        series: u64,
        upto: u64,
        room: u64,
    ) -> bool {
        let Some(run) = from.run else { return false };
        let Some(pair) = self.of.get_mut(&run).filter(|pair| pair.series == series) else { return false };
        let Some(out) = pair.out[lane as usize].as_mut().filter(|out| out.base <= upto) else { return false };
        // Whatever the member grants, our own option limits what is on its way.
        out.room = room.min(cx.config.lane_window as u64);
        if out.forget(upto) {
            (out.tries, out.severed) = (0, 0);
            out.arm(cx.now.mono, cx.config.probe_interval);
        }
        pair.flush(cx, from);
        let has_room = pair.has_room_again(cx.config.send_queue);
        self.rearm(run);
        has_room
    }

    /// That member's application is behind with a topic. Its messages wait here.
    pub fn hold(&mut self, cx: &mut Cx<'_>, by: RunId, topic: &str) {
        let Some(pair) = self.of.get_mut(&by) else { return };
        pair.hold(cx, topic);
        self.rearm(by);
    }

    /// The topic may go on. True: after a refusal there is room again.
    pub fn free(&mut self, cx: &mut Cx<'_>, from: Destination, topic: &str) -> bool {
        let Some((run, pair)) = from.run.and_then(|run| Some((run, self.of.get_mut(&run)?))) else { return false };
        pair.waiting.free(topic);
        pair.flush(cx, from);
        let has_room = pair.has_room_again(cx.config.send_queue);
        self.rearm(run);
        has_room
    }

    /// The application has made room. Members that had been granted little are told.
    pub fn on_room(&mut self, cx: &mut Cx<'_>, room: Room) {
        let half = cx.config.lane_window as u64 / 2;
        let is_roomy: [bool; STREAM] = core::array::from_fn(|which| room_in(which, room, cx.config) >= half);
        if self.starved.is_empty() || is_roomy == [false; STREAM] {
            return;
        }
        for run in core::mem::take(&mut self.starved) {
            let Some(pair) = self.of.get_mut(&run) else { continue };
            pair.is_starved = false;
            for (inbound, is_roomy) in pair.inbound.iter_mut().zip(is_roomy) {
                match inbound.begun && inbound.granted < half {
                    true if is_roomy => inbound.ack = Some(cx.now.mono),
                    is_starved => pair.is_starved |= is_starved,
                }
            }
            self.rearm(run);
        }
    }

    /// A link has ended. The items on it are sent again after a pause.
    ///
    /// An acknowledgement may have been lost on it as well. The member does not notice that if its items came by another link, and
    /// would wait for seconds. After a longer time it has sent them again by itself.
    pub fn on_severed(&mut self, cx: &mut Cx<'_>, run: RunId) {
        let Some(pair) = self.of.get_mut(&run) else { return };
        for out in pair.out.iter_mut().flatten().filter(|out| out.under_way > 0) {
            out.rewind();
            out.again = Some(cx.now.mono + cx.config.gossip_interval * (1 << out.severed.min(DOUBLINGS)));
            out.severed += 1;
        }
        for inbound in &mut pair.inbound {
            if inbound.streamed.take().is_some_and(|at| cx.now.mono.since(at) < cx.config.link_timeout) {
                let soon = cx.now.mono + cx.config.gossip_flush;
                inbound.ack = Some(inbound.ack.map_or(soon, |at| at.min(soon)));
            }
        }
        pair.ask_soon(cx.now.mono + cx.config.gossip_interval);
        self.rearm(run);
    }

    /// The member is gone. Nothing more is sent to it. Returns the receipts that it may not have got: their numbers and statuses.
    pub fn fail(&mut self, run: RunId) -> Vec<(u64, u32)> {
        let Some(pair) = self.of.get_mut(&run) else { return Vec::new() };
        let receipts = pair.letters().filter(|letter| letter.kind == ItemKind::HEARD);
        let receipts = receipts.map(|letter| (letter.id, letter.status)).collect();
        pair.stop();
        self.rearm(run);
        receipts
    }

    /// The member is no longer listed.
    pub fn forget(&mut self, run: RunId) {
        let Some(pair) = self.of.remove(&run) else { return };
        self.starved.remove(&run);
        self.streaming -= pair.streaming;
        if let Some(due) = pair.due {
            self.due.remove(&(due, run));
        }
        if pair.their_series > 0 {
            if self.past.len() == PAST_MAX {
                self.past.pop_front();
            }
            self.past.push_back(ForgottenLanes {
                run,
                series: pair.their_series,
                next: pair.inbound.map(|inbound| inbound.mark()),
            });
        }
    }

    fn pair<'a>(of: &'a mut BTreeMap<RunId, Pair>, past: &mut VecDeque<ForgottenLanes>, run: RunId) -> &'a mut Pair {
        match of.entry(run) {
            Entry::Occupied(pair) => pair.into_mut(),
            Entry::Vacant(place) => Lanes::begin(place, past),
        }
    }

    /// Apart, because a new pair is large: it is first made on the stack.
    #[inline(never)]
    fn begin<'a>(place: VacantEntry<'a, RunId, Pair>, past: &mut VecDeque<ForgottenLanes>) -> &'a mut Pair {
        let run = *place.key();
        let known = past.iter().position(|known| known.run == run).and_then(|i| past.remove(i));
        let pair = known.map_or_else(Pair::default, |known| Pair::known(known.series, known.next));
        place.insert(pair)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at)
    }

    /// Sends the acknowledgements and retransmissions that are due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members, room: Room) {
        while let Some(&(at, run)) = self.due.first() {
            if at > cx.now.mono {
                return;
            }
            let to = members.find(run).and_then(|peer| members.get(peer)).filter(|e| e.is_live()).map(|e| e.to());
            if let (Some(to), Some(pair)) = (to, self.of.get_mut(&run)) {
                pair.acknowledge(cx, to, room, None);
                pair.resend(cx, to);
                pair.ask(cx, to);
            } else if let Some(pair) = self.of.get_mut(&run) {
                // Nothing is sent until the member is live again.
                pair.inbound.iter_mut().for_each(|inbound| inbound.ack = None);
                pair.out.iter_mut().flatten().for_each(|out| out.arm(cx.now.mono, cx.config.probe_interval));
                pair.ask_later(cx);
            }
            self.rearm(run);
        }
    }

    fn rearm(&mut self, run: RunId) {
        let Some(pair) = self.of.get_mut(&run) else { return };
        if pair.is_starved {
            self.starved.insert(run);
        }
        let next = pair.deadline();
        if next != pair.due {
            if let Some(at) = pair.due {
                self.due.remove(&(at, run));
            }
            if let Some(at) = next {
                self.due.insert((at, run));
            }
            pair.due = next;
        }
        let streaming = pair.out[STREAM].as_ref().map_or(0, |out| out.bytes);
        self.streaming = self.streaming + streaming - pair.streaming;
        pair.streaming = streaming;
    }
}

/// What a message adds to the counts of its member. Receipts and relayed answers are none of its messages.
fn traffic(kind: ItemKind, body: &Body) -> Traffic {
    match kind {
        ItemKind::MESSAGE | ItemKind::REQUEST | ItemKind::REPLY | ItemKind::ANSWER => Traffic::of(1, body.len()),
        ItemKind::HEARD | ItemKind::RELAY => Traffic::default(),
        _ => Traffic::of(0, body.len()),
    }
}

#[cfg(test)]
mod tests;
