//! Lanes: ordered, exactly-once delivery to one member, however often links break.
//!
//! ```text
//! push ──▶ waiting ──▶ queue [base … sent … ) ──ITEM──▶ seq == next: delivered;  later: buffered;  earlier: a duplicate
//!                       ▲ removed up to upto ◀──ITEM_ACK(upto, credit)──┘
//! ```
//! Five independent lanes lead to each member:
//!
//! | lane | carries | limited at the receiver by |
//! |---|---|---|
//! | small | messages and requests of up to [`SMALL_MAX`] | its application's unread messages |
//! | bulk | larger ones, in parts | the same |
//! | answers, large answers | replies and receipts, by size | its application's unread answers to queries |
//! | streams | items of byte streams | `lane_window`; each stream also has its own window (`messaging::stream`) |
//!
//! An answer therefore never waits behind unread messages, nor a small message behind a large one. Messages on one
//! topic still stay in order: a topic with messages in the bulk lane stays there until they are acknowledged, and a
//! bulk message states how many small ones must precede it.
//!
//! Flow control is credit-based. A message enters its lane only when it could be sent immediately, and until then waits
//! in its topic's queue (`waiting`). If the receiving application lags on a topic, the member pauses that topic (TOPIC)
//! while the others continue.
//!
//! Items are retransmitted when their link closes. After a timeout the sender probes with a [`Barrier`], and
//! retransmits only what is still unacknowledged when that returns. A lone item with nothing in flight before it may go
//! by datagram. That is faster but unreliable, so it is repeated after the measured round trip, or with the next item.
//!
//! A forgotten member may only have been partitioned, and return in the same run. Its lanes' receive positions are
//! remembered, so that nothing is delivered twice. Each item also states how many predecessors are unacknowledged,
//! which tells a receiver without any state where to start. A multi-part message is kept until all of it is
//! acknowledged, and is resent from the start if the receiver lost its beginning.
//!
//! A node drops the messages queued for a member that it considers dead. Links may still deliver those items much
//! later, even after newer messages in another lane. All lanes to a member therefore start together, as one *series*,
//! and the first item of a series invalidates all earlier series.
//!
//! This file manages the lanes of all members. `pair` holds one member's lanes, and `outbound` and `inbound` implement
//! one lane in each direction.

pub mod barrier;
mod inbound;
mod outbound;
mod pair;
mod waiting;
mod window;

use alloc::collections::btree_map::{BTreeMap, Entry, VacantEntry};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use self::barrier::{Barrier, Barriers};
use self::pair::{BULK, LANES, Pair, SMALL, STREAM, credit_in};
use crate::membership::table::Members;
use bruit_base::config::Config;
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::message::{Body, DATA_TOPIC};
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant};
use bruit_base::view::member_stats::{BothWays, Traffic};
use bruit_base::wire::frame::{Item, ItemKind, Lane};

/// A larger message goes by the bulk lane, in parts of this size.
pub const SMALL_MAX: usize = 16 << 10;

/// The number of forgotten runs whose receive positions are remembered. The oldest is evicted; if that run returns,
/// items in flight may be delivered twice.
const FORGOTTEN_MAX: usize = 256;

/// The maximum number of times that the retransmission timeout doubles.
const DOUBLINGS: u32 = 3;

/// After this many timeouts in a row, the link may be dead.
const STUCK: u32 = 2;

/// Replication queues this many windows, so that the link stays busy while a request for more is in flight.
const BACKLOG_WINDOWS: usize = 4;

/// The replication traffic that is queued for one member.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub backlog: usize,
    /// The backlog that keeps the link busy. More would only add delay.
    pub limit: usize,
    pub round_trip: Option<Duration>,
}

/// A message to be sent.
#[derive(Clone, Debug)]
pub struct LaneItem {
    pub kind: ItemKind,
    pub id: u64,
    pub status: u32,
    pub body: Body,
}

impl LaneItem {
    fn account(&self) -> Account {
        if self.body.is_under(DATA_TOPIC) { Account::Replicas } else { Account::Application }
    }
}

/// Each account has its own `send_queue`, so that a catch-up cannot block application messages, and a flood of those
/// cannot drop a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Account {
    Application,
    Replicas,
}

/// Queued bytes, by [`Account`].
type Queued = [usize; 2];

/// The receive credit for one lane of each kind, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    pub messages: u64,
    pub answers: u64,
}

/// Why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// `send_queue` bytes are already queued for that member.
    Queue,
    /// The topic is paused, and `send_queue` bytes are already queued on paused topics.
    Held,
}

/// A complete received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrivedMessage {
    pub kind: ItemKind,
    pub id: u64,
    pub status: u32,
    /// For an item of a byte stream, its position.
    pub after: u64,
    pub body: Body,
    /// The message exceeded the size limit or the available memory, so its content was dropped.
    pub is_dropped: bool,
}

/// The outcome of receiving an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Taken,
    /// The item is a duplicate.
    Copy,
    /// The item is out of order and exceeds the credit, or its message is too large.
    Refused,
}

#[derive(Debug, Default)]
pub struct Lanes {
    of: BTreeMap<RunId, Pair>,
    due: BTreeSet<(Instant, RunId)>,
    forgotten: VecDeque<ForgottenLanes>,
    /// The number of the latest series.
    series: u64,
    /// The bytes queued in all stream lanes.
    streaming: usize,
    /// Members that were granted little credit.
    starved: BTreeSet<RunId>,
    pub barriers: Barriers,
}

/// A forgotten run's receive positions. Everything before them was delivered.
#[derive(Clone, Copy, Debug)]
struct ForgottenLanes {
    run: RunId,
    series: u64,
    next: [u64; LANES],
}

impl Lanes {
    /// The number of members with lanes.
    pub fn len(&self) -> usize {
        self.of.len()
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// The unacknowledged bytes of messages to that member.
    pub fn waiting(&self, run: RunId) -> usize {
        self.of.get(&run).map_or(0, Pair::waiting)
    }

    /// The unacknowledged bytes of messages to all members.
    pub fn all_waiting(&self) -> usize {
        self.of.values().map(Pair::waiting).sum()
    }

    /// The traffic exchanged with that member.
    pub fn both_ways(&self, run: RunId) -> BothWays {
        self.of.get(&run).map_or(BothWays::default(), |pair| pair.both_ways)
    }

    /// The unacknowledged traffic to that member.
    pub fn queued(&self, run: RunId) -> Traffic {
        let mut queued = Traffic::default();
        let messages = self.of.get(&run).into_iter().flat_map(Pair::messages);
        messages.for_each(|message| queued += traffic(message.kind, &message.body));
        queued
    }

    /// The number of matching unacknowledged messages to all members.
    pub fn count(&self, is_meant: fn(&LaneItem) -> bool) -> usize {
        self.messages().filter(|message| is_meant(message)).count()
    }

    pub fn has(&self, is_meant: impl Fn(&LaneItem) -> bool) -> bool {
        self.messages().any(is_meant)
    }

    fn messages(&self) -> impl Iterator<Item = &LaneItem> {
        self.of.values().flat_map(Pair::messages)
    }

    /// Whether a matching message to that member is unacknowledged.
    pub fn carries(&self, run: RunId, is_meant: impl Fn(&LaneItem) -> bool) -> bool {
        self.of.get(&run).is_some_and(|pair| pair.messages().any(is_meant))
    }

    /// Whether a matching replication message to that member is waiting to enter a lane.
    pub fn is_waiting(&self, run: RunId, is_meant: impl Fn(&[u8]) -> bool) -> bool {
        let is_meant = |message: &LaneItem| message.account() == Account::Replicas && is_meant(message.body.data());
        self.of.get(&run).is_some_and(|pair| pair.waiting.messages().any(is_meant))
    }

    /// Drops the matching replication messages to that member, unless they have entered a lane.
    pub fn withdraw(&mut self, run: RunId, is_meant: impl Fn(&[u8]) -> bool) {
        if let Some(pair) = self.of.get_mut(&run) {
            pair.waiting.withdraw(DATA_TOPIC, |message| is_meant(message.body.data()));
        }
    }

    /// The state of replication traffic to that member.
    pub fn replication_load(&self, run: RunId, config: &Config) -> Load {
        let pair = self.of.get(&run);
        let windows = || pair.into_iter().flat_map(|pair| &pair.out[..=BULK]).flatten().map(|out| &out.window);
        let window = windows().map(|window| window.size(config)).max().unwrap_or(config.lane_window);
        Load {
            backlog: pair.map_or(0, Pair::replication_backlog),
            limit: (window * BACKLOG_WINDOWS).min(config.send_queue / 4 * 3),
            round_trip: windows().filter_map(|window| window.shortest_round_trip).min(),
        }
    }

    /// Whether items to that member have timed out repeatedly.
    pub fn is_stuck(&self, run: RunId) -> bool {
        self.of.get(&run).is_some_and(|pair| pair.out.iter().flatten().any(|out| out.tries >= STUCK))
    }

    /// The member sends large messages outside the lanes, behind which its acknowledgements queue.
    pub fn on_other_bulk(&mut self, run: RunId) {
        self.of.get_mut(&run).into_iter().for_each(|pair| pair.on_sign_of_link());
    }

    /// The unacknowledged bytes of byte streams to all members.
    pub fn streaming(&self) -> usize {
        self.streaming
    }

    /// Queues a message, and sends what the credit allows.
    pub fn push(&mut self, cx: &mut Cx<'_>, to: Destination, message: LaneItem, room: Credit) -> Result<(), Full> {
        let Some(run) = to.run else { return Err(Full::Queue) };
        let pair = Lanes::pair(&mut self.of, &mut self.forgotten, run);
        pair.begin(&mut self.series);
        let size = traffic(message.kind, &message.body);
        let has_room = pair.push(message, cx.config.send_queue)?;
        pair.both_ways.sent += size;
        if !has_room {
            // It is sent once the member acknowledges earlier messages or resumes the topic.
            return Ok(());
        }
        let via = pair.flush(cx, to);
        // Piggyback the pending acknowledgements.
        pair.acknowledge(cx, to, room, Some(via));
        self.rearm(run);
        Ok(())
    }

    /// Queues an item of a byte stream without splitting it. Call [`Lanes::flush`] afterwards. The stream's window
    /// bounds the queue.
    pub fn push_of_stream(&mut self, run: RunId, message: LaneItem, after: u64) {
        let pair = Lanes::pair(&mut self.of, &mut self.forgotten, run);
        pair.begin(&mut self.series);
        pair.both_ways.sent += traffic(message.kind, &message.body);
        pair.out(STREAM).push(message, after, usize::MAX);
    }

    /// Sends what the credit allows.
    #[inline]
    pub fn flush(&mut self, cx: &mut Cx<'_>, to: Destination, room: Credit) {
        let Some((run, pair)) = to.run.and_then(|run| Some((run, self.of.get_mut(&run)?))) else { return };
        let via = pair.flush(cx, to);
        pair.acknowledge(cx, to, room, Some(via));
        self.rearm(run);
    }

    /// Handles an item, and appends the messages that it completes to `arrived`, in order. `room` is the current
    /// receive credit.
    pub fn on_item(
        &mut self,
        cx: &mut Cx<'_>,
        by: RunId,
        via: Via,
        item: Item<'_>,
        room: Credit,
        arrived: &mut Vec<ArrivedMessage>,
    ) -> Fate {
        let pair = Lanes::pair(&mut self.of, &mut self.forgotten, by);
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
        if which == BULK && fate == Fate::Taken {
            // The member's acknowledgements queue behind its data. If this node's own link were dead, the data would
            // soon stop for lack of credit.
            pair.on_sign_of_link();
        }
        pair.take_held(which, limits.1, arrived);
        if which == SMALL {
            let next = pair.inbound[BULK].next;
            pair.take_held(BULK, limits.1, arrived);
            if pair.inbound[BULK].next > next {
                // Their last acknowledgement could not cover them.
                pair.inbound[BULK].ack.get_or_insert(cx.now.mono + cx.config.gossip_flush);
            }
        }
        for message in &arrived[earlier..] {
            pair.both_ways.received += traffic(message.kind, &message.body);
        }
        let inbound = &mut pair.inbound[which];
        let soon = match fate == Fate::Copy || inbound.unacknowledged >= cx.config.lane_window / 4 {
            true => cx.now.mono,
            false => cx.now.mono + cx.config.gossip_flush,
        };
        inbound.ack = Some(inbound.ack.map_or(soon, |at| at.min(soon)));
        inbound.granted = inbound.granted.min(credit_in(which, room, cx.config));
        inbound.by_stream = via == Via::Stream;
        inbound.streamed = inbound.by_stream.then_some(cx.now.mono);
        self.rearm(by);
        fate
    }

    /// Handles an acknowledgement of all items before `upto`. Returns `true` if a queue that refused a message has
    /// space again.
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
        if out.on_ack(cx.now.mono, cx.config, upto, room) {
            pair.on_sign_of_link();
        }
        pair.flush(cx, from);
        let has_room = pair.has_room_again(cx.config.send_queue);
        self.rearm(run);
        has_room
    }

    /// Handles the return of a barrier.
    pub fn on_barrier(&mut self, cx: &mut Cx<'_>, run: RunId, barrier: Barrier) {
        let Some(pair) = self.of.get_mut(&run) else { return };
        let until = cx.now.mono + cx.config.gossip_interval;
        pair.out.iter_mut().flatten().for_each(|out| out.on_barrier(barrier, until));
        self.rearm(run);
    }

    /// Pauses a topic on which the member's application lags.
    pub fn hold(&mut self, cx: &mut Cx<'_>, by: RunId, topic: &str) {
        let Some(pair) = self.of.get_mut(&by) else { return };
        pair.hold(cx, topic);
        self.rearm(by);
    }

    /// Resumes a topic. Returns `true` if a queue that refused a message has space again.
    pub fn free(&mut self, cx: &mut Cx<'_>, from: Destination, topic: &str) -> bool {
        let Some((run, pair)) = from.run.and_then(|run| Some((run, self.of.get_mut(&run)?))) else { return false };
        pair.waiting.free(topic);
        pair.flush(cx, from);
        let has_room = pair.has_room_again(cx.config.send_queue);
        self.rearm(run);
        has_room
    }

    /// Sends new credit to starved members, after the application has read messages.
    pub fn on_room(&mut self, cx: &mut Cx<'_>, room: Credit) {
        let half = cx.config.lane_window as u64 / 2;
        let has_credit: [bool; STREAM] = core::array::from_fn(|which| credit_in(which, room, cx.config) >= half);
        if self.starved.is_empty() || has_credit == [false; STREAM] {
            return;
        }
        for run in core::mem::take(&mut self.starved) {
            let Some(pair) = self.of.get_mut(&run) else { continue };
            pair.is_starved = false;
            for (inbound, has_credit) in pair.inbound.iter_mut().zip(has_credit) {
                match inbound.begun && inbound.granted < half {
                    true if has_credit => inbound.ack = Some(cx.now.mono),
                    is_starved => pair.is_starved |= is_starved,
                }
            }
            self.rearm(run);
        }
    }

    /// Handles a closed link by scheduling its items for retransmission.
    ///
    /// The link may also have lost an acknowledgement. The member cannot notice that if its items came over another
    /// link, and would wait for seconds, so recent acknowledgements are repeated. For older ones it has already
    /// retransmitted.
    pub fn on_severed(&mut self, cx: &mut Cx<'_>, run: RunId) {
        let Some(pair) = self.of.get_mut(&run) else { return };
        for out in pair.out.iter_mut().flatten().filter(|out| out.in_flight > 0) {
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

    /// Schedules the acknowledgements that were omitted while the member seemed dead. Without them it would retransmit.
    pub fn on_return(&mut self, now: Instant, run: RunId) {
        let Some(pair) = self.of.get_mut(&run) else { return };
        pair.inbound
            .iter_mut()
            .filter(|inbound| inbound.unacknowledged > 0)
            .for_each(|inbound| inbound.ack = Some(now));
        self.rearm(run);
    }

    /// Stops sending to a member that is gone. Returns the id and status of each receipt that it may have missed.
    pub fn fail(&mut self, run: RunId) -> Vec<(u64, u32)> {
        let Some(pair) = self.of.get_mut(&run) else { return Vec::new() };
        let receipts = pair.messages().filter(|message| message.kind == ItemKind::HEARD);
        let receipts = receipts.map(|message| (message.id, message.status)).collect();
        pair.stop();
        self.rearm(run);
        receipts
    }

    /// Drops the lanes of a member that is no longer listed.
    pub fn forget(&mut self, run: RunId) {
        let Some(pair) = self.of.remove(&run) else { return };
        self.starved.remove(&run);
        self.streaming -= pair.streaming;
        if let Some(due) = pair.due {
            self.due.remove(&(due, run));
        }
        if pair.their_series > 0 {
            if self.forgotten.len() == FORGOTTEN_MAX {
                self.forgotten.pop_front();
            }
            self.forgotten.push_back(ForgottenLanes {
                run,
                series: pair.their_series,
                next: pair.inbound.map(|inbound| inbound.mark()),
            });
        }
    }

    #[inline]
    fn pair<'a>(
        of: &'a mut BTreeMap<RunId, Pair>,
        forgotten: &mut VecDeque<ForgottenLanes>,
        run: RunId,
    ) -> &'a mut Pair {
        match of.entry(run) {
            Entry::Occupied(pair) => pair.into_mut(),
            Entry::Vacant(place) => Lanes::begin(place, forgotten),
        }
    }

    /// A separate function, because a new pair is large and is first built on the stack.
    #[inline(never)]
    fn begin<'a>(place: VacantEntry<'a, RunId, Pair>, forgotten: &mut VecDeque<ForgottenLanes>) -> &'a mut Pair {
        let run = *place.key();
        let known = forgotten.iter().position(|known| known.run == run).and_then(|i| forgotten.remove(i));
        let pair = known.map_or_else(Pair::default, |known| Pair::known(known.series, known.next));
        place.insert(pair)
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|&(at, _)| at)
    }

    /// Sends the acknowledgements and retransmissions that are due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members, room: Credit) {
        while let Some(&(at, run)) = self.due.first() {
            if at > cx.now.mono {
                return;
            }
            let member = members.find(run).and_then(|peer| members.get(peer)).filter(|e| e.is_live());
            if let (Some(member), Some(pair)) = (member, self.of.get_mut(&run)) {
                let to = member.to();
                pair.acknowledge(cx, to, room, None);
                pair.resend(cx, to, member.rtt.timeout(), self.barriers.next(cx.now.mono));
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
        let streaming = pair.out[STREAM].as_ref().map_or(0, |out| out.bytes.iter().sum());
        self.streaming = self.streaming + streaming - pair.streaming;
        pair.streaming = streaming;
    }
}

/// What a message adds to its member's traffic counters. Receipts and relayed answers do not count.
fn traffic(kind: ItemKind, body: &Body) -> Traffic {
    match kind {
        ItemKind::MESSAGE | ItemKind::REQUEST | ItemKind::REPLY | ItemKind::ANSWER => Traffic::of(1, body.len()),
        ItemKind::HEARD | ItemKind::RELAY => Traffic::default(),
        _ => Traffic::of(0, body.len()),
    }
}

#[cfg(test)]
mod tests;
