//! A bounded, ordered queue of events and messages between the engine and one reader.
//!
//! Membership events describe the current state, so they are coalesced rather than dropped: if the reader falls behind,
//! a member's events merge into one, from the first `before` to the last state. Epoch changes always survive, because
//! the application must learn of a restart, and so do JOIN and FORGOTTEN. When other events exceed the capacity, the
//! oldest is dropped, and one OVERFLOW event reports how many were lost.
//!
//! Messages are limited in bytes. Flow-controlled messages are never dropped, because the sender gets backpressure.
//! Best-effort messages are dropped oldest first. The engine or [`slow_readers`](super::slow_readers) limits
//! broadcasts.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use super::answer::{Progress, QueryHandler};
use super::message::{AnswerFn, Message};
use super::stream::Stream;
use bruit_os::descriptors::{BorrowedDescriptor, RawDescriptor};
use bruit_os::recent_writes::Protected;
use bruit_os::signal::Level;
use bruit_os::tasks::Tasks;
use bruit_os::wakeup::{EventCount, Slept};
use bruit_proto::error::Result;
use bruit_proto::id::NodeName;
use bruit_proto::message::{Body, Manner, WEIGHT};
use bruit_proto::sorted::SortedMap;
use bruit_proto::view::{Event, EventKind, changed};

/// With fewer items than this the reader is not behind, and gets every event unmerged.
const BEHIND: usize = 64;

/// Capacity that an empty queue keeps. With hundreds of nodes in a process, more would be noticeable.
const KEPT: usize = 8;

/// The same for messages, which arrive in bursts.
const KEPT_MESSAGES: usize = 1024;

/// The limits of a queue. Membership events have a limit of their own, so that other events cannot displace them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The limit for all other events; if `members` is zero, for all events.
    pub capacity: usize,
    pub members: usize,
    /// Bytes of all best-effort messages together.
    pub bytes: usize,
}

/// An item that waits for the reader.
pub(crate) enum Item {
    Event(Event),
    Message(Message),
    /// A broadcast that waits for a verdict. It is never dropped: the engine limits how many wait.
    ToValidate(Message),
    /// The answer to a request, with the function that gets it.
    Answer(AnswerFn, Result<Body>),
    /// An answer to a query, or other news of it; for a handler, or for the queue's own reader.
    Progress(Option<Arc<QueryHandler>>, Progress),
    /// A stream that a member has opened.
    Stream(Stream),
    /// Changes of a collection, for the handler with that number.
    Watch(u64),
}

impl Item {
    fn broadcast_weight(&self) -> usize {
        if let Item::Message(message) = self { broadcast_weight(message) } else { 0 }
    }

    /// The bytes that count against the sender's flow control, if the item is a message to this node alone.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Item::Message(message) => message.weight().messages,
            Item::Event(_)
            | Item::ToValidate(_)
            | Item::Answer(..)
            | Item::Progress(..)
            | Item::Stream(_)
            | Item::Watch(_) => 0,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Inbox {
    state: Protected<State>,
    /// `wakeup` was called, and no reader has noticed it yet. Outside the lock, because a signal handler sets it.
    woken: AtomicBool,
    event_count: EventCount,
    level: Level,
    on_ready: OnceLock<ReadyFn>,
    tasks: Tasks,
}

/// For a reader of many queues that does not want a descriptor for each. It is called after something was queued,
/// without any lock of the queue, and must not wait.
pub(crate) struct ReadyFn(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for ReadyFn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReadyFn")
    }
}

#[derive(Debug)]
struct State {
    queue: Queue,
    messages: Messages,
    /// Something outside the queue needs the reader: log lines.
    poked: bool,
    closed: bool,
    /// True if the descriptor of a closed queue stays readable, so that its reader notices the end.
    ends_readable: bool,
}

/// Which broadcasts a slow reader loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shed {
    Oldest,
    /// For an inbox that also has events: the GAP is queued next, and must precede every broadcast that follows the
    /// loss.
    Newest,
}

/// Why `wait` returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Woke {
    Items,
    Wakeup,
    Closed,
    Timeout,
    /// Nothing happened, but a signal handler has run on this thread, which may be in a forked child now.
    Signal,
}

impl Inbox {
    pub(crate) fn new(bounds: Bounds, ends_readable: bool) -> Inbox {
        let state = State {
            queue: Queue::new(bounds),
            messages: Messages { items: VecDeque::new(), loose: 0, broadcasts: 0, shed: 0, max: bounds.bytes },
            poked: false,
            closed: false,
            ends_readable,
        };
        Inbox {
            state: Protected::new(state),
            woken: AtomicBool::new(false),
            event_count: EventCount::default(),
            level: Level::default(),
            on_ready: OnceLock::new(),
            tasks: Tasks::default(),
        }
    }

    /// Queues an event without waking the reader, so it can be called under the engine's lock. [`Inbox::announce`] has
    /// to follow.
    pub(crate) fn push(&self, event: &Event) {
        let mut state = self.state.lock();
        if !state.closed {
            state.queue.push(event.clone());
        }
    }

    /// The same for messages.
    pub(crate) fn push_messages(&self, new: impl IntoIterator<Item = Message>) {
        let mut state = self.state.lock();
        let State { queue, messages, closed, .. } = &mut *state;
        for message in new {
            if *closed {
                message.silence();
                continue;
            }
            let dropped = messages.push(queue.take_number(), message);
            queue.dropped += dropped;
            queue.dropped_total += dropped;
        }
    }

    pub(crate) fn push_to_validate(&self, message: Message) {
        let mut state = self.state.lock();
        if !state.closed {
            let number = state.queue.take_number();
            state.messages.items.push_back((number, Item::ToValidate(message)));
        } else {
            message.silence();
        }
    }

    pub(crate) fn push_answer(&self, f: AnswerFn, answer: Result<Body>) {
        let mut state = self.state.lock();
        if !state.closed {
            let number = state.queue.take_number();
            state.messages.items.push_back((number, Item::Answer(f, answer)));
        }
    }

    /// No callback runs after a stop. Dropping those of queued answers wakes the callers that wait for them.
    pub(crate) fn drop_answers(&self) {
        drop(self.take_unheard(|_, item| !matches!(item, Item::Answer(..) | Item::Progress(Some(_), _))));
    }

    pub(crate) fn push_progress(&self, f: Option<Arc<QueryHandler>>, progress: Progress) {
        let mut state = self.state.lock();
        if !state.closed {
            let number = state.queue.take_number();
            state.messages.items.push_back((number, Item::Progress(f, progress)));
        }
    }

    /// Takes the next news out of a query's own queue.
    pub(crate) fn pop_progress(&self) -> Option<Progress> {
        let mut state = self.state.lock();
        let (_, item) = state.messages.pop()?;
        let is_empty = state.is_empty();
        drop(state);
        if is_empty {
            self.level();
        }
        match item {
            Item::Progress(_, progress) => Some(progress),
            Item::Event(_)
            | Item::Message(_)
            | Item::ToValidate(_)
            | Item::Answer(..)
            | Item::Stream(_)
            | Item::Watch(_) => None,
        }
    }

    /// Returns the stream if the inbox is closed.
    pub(crate) fn push_stream(&self, stream: Stream) -> Option<Stream> {
        let mut state = self.state.lock();
        if state.closed {
            return Some(stream);
        }
        let number = state.queue.take_number();
        state.messages.items.push_back((number, Item::Stream(stream)));
        None
    }

    pub(crate) fn push_watch(&self, handler: u64) {
        let mut state = self.state.lock();
        if !state.closed {
            let number = state.queue.take_number();
            state.messages.items.push_back((number, Item::Watch(handler)));
        }
    }

    /// Wakes the reader if something is waiting for it.
    pub(crate) fn announce(&self) {
        self.level();
        if self.wants_reader() {
            self.event_count.notify();
            self.call_ready();
        }
    }

    /// Takes the next event; messages stay.
    pub(crate) fn pop(&self) -> Option<Event> {
        let mut state = self.state.lock();
        let (_, event) = state.queue.pop()?;
        let is_empty = state.is_empty();
        drop(state);
        if is_empty {
            self.level();
        }
        Some(event)
    }

    /// Takes the next message; events and answers stay.
    pub(crate) fn pop_message(&self) -> Option<Message> {
        let mut state = self.state.lock();
        let message = state.messages.pop_message()?;
        let is_empty = state.is_empty();
        drop(state);
        if is_empty {
            self.level();
        }
        Some(message)
    }

    /// Takes one event, or at most `max` messages and answers with the event after them, among the items that were
    /// queued before `mark` was taken. Each comes with its number; an OVERFLOW event has the highest possible number.
    pub(crate) fn pop_before(&self, mark: u64, max: usize, into: &mut Vec<(u64, Item)>) {
        let mut state = self.state.lock();
        let before = into.len();
        while into.len() - before < max
            && let Some(item) = state.pop_before(mark)
        {
            let is_event = matches!(item.1, Item::Event(_));
            into.push(item);
            if is_event {
                break;
            }
        }
        let is_empty = state.is_empty();
        drop(state);
        if is_empty {
            self.level();
        }
    }

    /// Removes the messages and streams that have no handler: those for which `is_heard(number, item)` is false.
    pub(crate) fn take_unheard(&self, is_heard: impl Fn(u64, &Item) -> bool) -> Vec<Item> {
        let mut state = self.state.lock();
        let (kept, unheard): (VecDeque<_>, VecDeque<_>) =
            state.messages.items.drain(..).partition(|(number, item)| is_heard(*number, item));
        state.messages.loose = kept.iter().map(|(_, item)| loose_of(item)).sum();
        state.messages.broadcasts = kept.iter().map(|(_, item)| item.broadcast_weight()).sum();
        state.messages.items = kept;
        drop(state);
        self.level();
        unheard.into_iter().map(|(_, item)| item).collect()
    }

    pub(crate) fn broadcast_bytes(&self) -> usize {
        self.state.lock().messages.broadcasts
    }

    /// Removes and returns broadcasts until at most `keep` bytes are left. The last one stays, because a reader that
    /// keeps up can have one of any size.
    pub(crate) fn shed_broadcasts(&self, keep: usize, end: Shed) -> Vec<Message> {
        let Messages { items, broadcasts, shed, .. } = &mut self.state.lock().messages;
        let (mut removed, mut spared) = (Vec::new(), Vec::new());
        while *broadcasts > keep
            && let Some((number, item)) = if end == Shed::Oldest { items.pop_front() } else { items.pop_back() }
        {
            match (item.broadcast_weight(), item) {
                (weight, Item::Message(message)) if weight > 0 && weight < *broadcasts => {
                    *broadcasts -= weight;
                    removed.push(message);
                }
                (_, item) => spared.push((number, item)),
            }
        }
        for item in spared.into_iter().rev() {
            if end == Shed::Oldest { items.push_front(item) } else { items.push_back(item) }
        }
        *shed += removed.len() as u64;
        removed
    }

    /// How many broadcasts were shed so far.
    pub(crate) fn shed(&self) -> u64 {
        self.state.lock().messages.shed
    }

    /// The number that the next item will have.
    pub(crate) fn mark(&self) -> u64 {
        self.state.lock().queue.next
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        let state = self.state.lock();
        state.queue.live + state.messages.items.len()
    }

    /// The weight of the messages to this node alone: of those under that topic, and of all.
    pub(crate) fn weights(&self, topic: &str) -> (usize, usize) {
        let (mut of_topic, mut all) = (0, 0);
        for (_, item) in &self.state.lock().messages.items {
            all += item.weight();
            if matches!(item, Item::Message(message) if message.topic() == topic) {
                of_topic += item.weight();
            }
        }
        (of_topic, all)
    }

    /// How many items were dropped so far, and how many were merged into later ones.
    pub(crate) fn losses(&self) -> (u64, u64) {
        let queue = &self.state.lock().queue;
        (queue.dropped_total, queue.coalesced)
    }

    pub(crate) fn poke(&self) {
        {
            let mut state = self.state.lock();
            if state.poked || state.closed {
                return;
            }
            state.poked = true;
        }
        self.announce();
    }

    /// Called when the reader reads: clears pokes and wakeups.
    pub(crate) fn noticed(&self) {
        self.state.lock().poked = false;
        self.woken.store(false, SeqCst);
        self.level();
    }

    /// Ends a wait on another thread, or the next one. A signal handler may call it: it takes no lock.
    pub(crate) fn wakeup(&self) {
        self.woken.store(true, SeqCst);
        self.level.raise();
        self.event_count.notify();
    }

    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.level();
        self.event_count.notify();
        self.call_ready();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Waits until `deadline` (`None`: without a limit), or until a signal handler has run on this thread.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> Woke {
        loop {
            let count = self.event_count.count();
            if let Some(woke) = self.look() {
                return woke;
            }
            match self.event_count.sleep(count, deadline) {
                Slept::Notified => {}
                Slept::TimedOut => return self.look().unwrap_or(Woke::Timeout),
                // In a forked child the lock may be held by a thread that does not exist there.
                Slept::Signal => return Woke::Signal,
            }
        }
    }

    /// The same without waiting.
    pub(crate) fn look(&self) -> Option<Woke> {
        let found = self.state.lock().look();
        if found != Some(Woke::Items) && self.woken.swap(false, SeqCst) {
            self.level();
            return Some(Woke::Wakeup);
        }
        found
    }

    /// Calls `f` whenever something has arrived, and at the end. The first `f` stays.
    pub(crate) fn on_ready(&self, f: Box<dyn Fn() + Send + Sync>) {
        let _ = self.on_ready.set(ReadyFn(f));
    }

    /// The tasks that wait for the next item, or for the end.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    fn call_ready(&self) {
        if let Some(ReadyFn(f)) = self.on_ready.get() {
            f();
        }
        self.tasks.wake();
    }

    /// A descriptor that is readable while there is something for the reader.
    pub(crate) fn fd(&self) -> io::Result<RawDescriptor> {
        self.level.fd(|| self.wants_reader())
    }

    pub(crate) fn as_fd(&self) -> io::Result<BorrowedDescriptor<'_>> {
        self.level.as_fd(|| self.wants_reader())
    }

    /// Updates the descriptor.
    fn level(&self) {
        self.level.set(|| self.wants_reader());
    }

    fn wants_reader(&self) -> bool {
        self.woken.load(SeqCst) || self.state.lock().wants_reader()
    }
}

impl State {
    fn look(&self) -> Option<Woke> {
        if !self.is_empty() || self.poked { Some(Woke::Items) } else { self.closed.then_some(Woke::Closed) }
    }

    fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.messages.items.is_empty()
    }

    fn pop_before(&mut self, mark: u64) -> Option<(u64, Item)> {
        let said = self.messages.items.front().map(|&(number, _)| number);
        let is_first = said.is_some_and(|number| self.queue.front().is_none_or(|event| number < event));
        if is_first && !self.queue.must_say() {
            return if said.is_some_and(|number| number < mark) { self.messages.pop() } else { None };
        }
        if !self.queue.has_before(mark) {
            return None;
        }
        self.queue.pop().map(|(number, event)| (number, Item::Event(event)))
    }

    fn wants_reader(&self) -> bool {
        !self.is_empty() || self.poked || (self.closed && self.ends_readable)
    }
}

/// Messages and answers, in order.
#[derive(Debug)]
struct Messages {
    items: VecDeque<(u64, Item)>,
    /// Bytes of the messages that may be dropped.
    loose: usize,
    /// Bytes of the broadcasts, and the number that were shed.
    broadcasts: usize,
    shed: u64,
    max: usize,
}

impl Messages {
    /// Returns how many messages were dropped to make space.
    fn push(&mut self, number: u64, message: Message) -> u64 {
        let mut dropped = 0;
        self.loose += loose(&message);
        self.broadcasts += broadcast_weight(&message);
        self.items.push_back((number, Item::Message(message)));
        while self.loose > self.max {
            let may_go = |(_, item): &(u64, Item)| matches!(item, Item::Message(m) if loose(m) > 0);
            let Some(oldest) = self.items.iter().position(may_go) else { break };
            if let Some((_, Item::Message(message))) = self.items.remove(oldest) {
                self.loose -= loose(&message);
                dropped += 1;
            }
        }
        dropped
    }

    fn pop(&mut self) -> Option<(u64, Item)> {
        let item = self.items.pop_front()?;
        if let Item::Message(message) = &item.1 {
            self.loose -= loose(message);
            self.broadcasts -= broadcast_weight(message);
        }
        if self.items.is_empty() && self.items.capacity() > KEPT_MESSAGES {
            self.items = VecDeque::new();
        }
        Some(item)
    }

    fn pop_message(&mut self) -> Option<Message> {
        let at = self.items.iter().position(|(_, item)| matches!(item, Item::Message(_)))?;
        match self.items.remove(at)? {
            (_, Item::Message(message)) => {
                self.loose -= loose(&message);
                self.broadcasts -= broadcast_weight(&message);
                Some(message)
            }
            _ => None,
        }
    }
}

/// 0 for other messages, and for the marker that ends a history, which must arrive.
fn broadcast_weight(message: &Message) -> usize {
    if message.is_broadcast() && !message.is_end_of_history() { message.body().len() + WEIGHT } else { 0 }
}

fn loose_of(item: &Item) -> usize {
    if let Item::Message(message) = item { loose(message) } else { 0 }
}

/// The weight of a message that may be dropped, which is never 0; 0 for all others.
fn loose(message: &Message) -> usize {
    match message.manner() {
        Manner::BestEffort => message.body().len() + WEIGHT,
        Manner::Reliable | Manner::Request { .. } | Manner::Query(_) | Manner::Broadcast { .. } => 0,
    }
}

impl std::fmt::Debug for Item {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Item::Event(event) => event.fmt(f),
            Item::Message(message) | Item::ToValidate(message) => message.fmt(f),
            Item::Answer(_, answer) => answer.fmt(f),
            Item::Progress(_, progress) => progress.fmt(f),
            Item::Stream(stream) => stream.fmt(f),
            Item::Watch(handler) => write!(f, "changes for {handler}"),
        }
    }
}

/// Events in order, with gaps where an event was merged into a later one.
#[derive(Debug)]
struct Queue {
    items: VecDeque<Option<(u64, Event)>>,
    /// The sequence number of `items[0]`. It counts places, and changes when gaps are removed. The number beside an
    /// event never changes.
    head: u64,
    next: u64,
    live: usize,
    bounds: Bounds,
    members: usize,
    /// Dropped events that no OVERFLOW event has reported yet.
    dropped: u64,
    /// The last item read was an OVERFLOW event. An ordinary event has to follow it: during a flood the reader must not
    /// get only reports of losses.
    said: bool,
    dropped_total: u64,
    coalesced: u64,
    /// The places of each member's events that can be merged. Only kept while the reader is behind.
    pending: Option<SortedMap<NodeName, Pending>>,
}

/// The place of a member's last change of epoch, and of the last event after it.
#[derive(Clone, Copy, Debug, Default)]
struct Pending {
    epoch: Option<u64>,
    state: Option<u64>,
}

impl Queue {
    fn new(bounds: Bounds) -> Queue {
        Queue {
            items: VecDeque::new(),
            head: 0,
            next: 0,
            live: 0,
            bounds,
            members: 0,
            dropped: 0,
            said: false,
            dropped_total: 0,
            coalesced: 0,
            pending: None,
        }
    }

    fn is_empty(&self) -> bool {
        self.live == 0 && self.dropped == 0
    }

    fn tail(&self) -> u64 {
        self.head + self.items.len() as u64
    }

    fn has_before(&self, mark: u64) -> bool {
        self.must_say() || self.front().is_some_and(|number| number < mark)
    }

    /// The number of the first event in the queue.
    fn front(&self) -> Option<u64> {
        self.items.iter().flatten().next().map(|&(number, _)| number)
    }

    fn take_number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn must_say(&self) -> bool {
        self.dropped > 0 && (!self.said || self.live == 0)
    }

    fn push(&mut self, event: Event) {
        if is_about_member(event.kind) && self.live >= BEHIND.min(self.bounds.capacity) {
            self.push_folding(event);
        } else {
            self.append(event);
        }
        self.keep_bounds();
    }

    fn append(&mut self, event: Event) -> u64 {
        let seq = self.tail();
        self.members += usize::from(is_about_member(event.kind));
        self.live += 1;
        if let Some(pending) = &mut self.pending {
            note(pending, &event, seq);
        }
        self.items.push_back(Some((self.next, event)));
        self.next += 1;
        seq
    }

    fn push_folding(&mut self, mut event: Event) {
        if self.pending.is_none() {
            let mut pending = SortedMap::new();
            for (i, item) in self.items.iter().enumerate() {
                if let Some((_, item)) = item {
                    note(&mut pending, item, self.head + i as u64);
                }
            }
            self.pending = Some(pending);
        }
        let known = event
            .member
            .as_ref()
            .and_then(|m| self.pending.as_ref().and_then(|p| p.get(&m.name)))
            .copied()
            .unwrap_or_default();
        match event.kind {
            EventKind::Join | EventKind::Forgotten => {}
            _ if event.changed & changed::EPOCH != 0 => {
                // The new event spans two changes of epoch, and is still a change of epoch.
                if let Some(old) = known.epoch.and_then(|seq| self.take(seq)) {
                    if let Some(state) = known.state.and_then(|seq| self.take(seq)) {
                        event.changed |= state.changed;
                        self.coalesced += 1;
                    }
                    fold(&old, &mut event);
                    self.coalesced += 1;
                }
            }
            _ => {
                if let Some(old) = known.state.and_then(|seq| self.take_if(seq, |old| same_run(old, &event))) {
                    fold(&old, &mut event);
                    self.coalesced += 1;
                }
            }
        }
        // At the end and not in the old place, because the versions of the view must increase along the queue.
        self.append(event);
    }

    fn take(&mut self, seq: u64) -> Option<Event> {
        self.take_if(seq, |_| true)
    }

    fn take_if(&mut self, seq: u64, cond: impl Fn(&Event) -> bool) -> Option<Event> {
        let slot = self.items.get_mut(usize::try_from(seq.checked_sub(self.head)?).ok()?)?;
        if !slot.as_ref().is_some_and(|(_, event)| cond(event)) {
            return None;
        }
        let (_, event) = slot.take()?;
        self.live -= 1;
        self.members -= usize::from(is_about_member(event.kind));
        Some(event)
    }

    fn pop(&mut self) -> Option<(u64, Event)> {
        self.said = self.must_say();
        if self.said {
            let mut event = Event::new(EventKind::Overflow, 0);
            event.count = std::mem::take(&mut self.dropped);
            return Some((u64::MAX, event));
        }
        while let Some(item) = self.items.pop_front() {
            self.head += 1;
            if let Some((number, event)) = item {
                self.live -= 1;
                self.members -= usize::from(is_about_member(event.kind));
                if self.live == 0 {
                    self.relax();
                }
                return Some((number, event));
            }
        }
        None
    }

    /// The reader has caught up: frees what was needed only while it was behind.
    fn relax(&mut self) {
        self.pending = None;
        self.head = self.tail();
        self.items.clear();
        if self.items.capacity() > KEPT {
            self.items = VecDeque::new();
        }
    }

    fn keep_bounds(&mut self) {
        if self.bounds.members == 0 {
            if self.live > self.bounds.capacity {
                self.drop_oldest(|_| true);
            }
        } else if self.live - self.members > self.bounds.capacity {
            self.drop_oldest(|e| !is_about_member(e.kind));
        } else if self.members > self.bounds.members {
            self.drop_oldest(|e| is_about_member(e.kind));
        }
        // The number of gaps is limited, too.
        if self.items.len() > 2 * self.live + 4 * BEHIND {
            let tail = self.tail();
            self.items.retain(Option::is_some);
            self.head = tail - self.items.len() as u64;
            self.pending = None;
        }
    }

    fn drop_oldest(&mut self, class: impl Fn(&Event) -> bool) {
        // FATAL is the last event of a node, and there is only one.
        let may_go = |e: &Event| class(e) && e.kind != EventKind::Fatal;
        let oldest = self.items.iter().position(|item| item.as_ref().is_some_and(|(_, event)| may_go(event)));
        if let Some(i) = oldest {
            self.take(self.head + i as u64);
            self.dropped += 1;
            self.dropped_total += 1;
        }
        while matches!(self.items.front(), Some(None)) {
            self.items.pop_front();
            self.head += 1;
        }
    }
}

fn note(pending: &mut SortedMap<NodeName, Pending>, event: &Event, seq: u64) {
    let Some(member) = &event.member else { return };
    match event.kind {
        EventKind::Join | EventKind::Forgotten => {
            pending.remove(&member.name);
        }
        kind if !is_about_member(kind) => {}
        _ if event.changed & changed::EPOCH != 0 => {
            pending.insert(member.name.clone(), Pending { epoch: Some(seq), state: None });
        }
        _ => pending.entry(member.name.clone()).or_default().state = Some(seq),
    }
}

/// `new` replaces `old`, and takes over its beginning.
fn fold(old: &Event, new: &mut Event) {
    new.changed |= old.changed;
    new.before = old.before.clone();
    // An update merged with a change of state is reported as the change of state.
    if new.kind == EventKind::Update {
        new.kind = old.kind;
    }
}

fn same_run(old: &Event, new: &Event) -> bool {
    matches!((&old.member, &new.member), (Some(a), Some(b)) if a.epoch == b.epoch)
}

fn is_about_member(kind: EventKind) -> bool {
    use EventKind::*;
    matches!(kind, Join | Update | Suspect | Alive | Dead | Left | Forgotten)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::id::{Epoch, Incarnation, RunId};
    use bruit_proto::view::{Member, MemberState};
    use std::sync::Arc;

    fn member(name: &str, epoch: u64, state: MemberState) -> Arc<Member> {
        Arc::new(Member {
            name: NodeName::new(name).unwrap(),
            state,
            address: "127.0.0.1:1".parse().unwrap(),
            epoch: Epoch(epoch),
            run: RunId::new(epoch + 1).unwrap(),
            incarnation: Incarnation(0),
            since: bruit_proto::time::Instant::ZERO,
            protocol: 1,
            app_version: 0,
            meta: Arc::default(),
            is_local: false,
            is_neighbour: false,
        })
    }

    fn event(kind: EventKind, name: &str, epoch: u64, view: u64) -> Event {
        let state = match kind {
            EventKind::Suspect => MemberState::Suspect,
            EventKind::Dead => MemberState::Dead,
            EventKind::Left => MemberState::Left,
            _ => MemberState::Alive,
        };
        let mut event = Event::new(kind, view);
        event.member = Some(member(name, epoch, state));
        event.changed = changed::STATE;
        event
    }

    /// `before` is the same member one epoch earlier.
    fn reborn(name: &str, epoch: u64, view: u64) -> Event {
        let mut event = event(EventKind::Alive, name, epoch, view);
        event.before = Some(member(name, epoch - 1, MemberState::Alive));
        event.changed |= changed::EPOCH;
        event
    }

    fn pop_before(inbox: &Inbox, mark: u64) -> Option<Event> {
        let mut items = Vec::new();
        inbox.pop_before(mark, 1, &mut items);
        items.pop().map(|(_, item)| match item {
            Item::Event(event) => event,
            other => panic!("{other:?}"),
        })
    }

    fn inbox(capacity: usize, members: usize) -> Inbox {
        Inbox::new(Bounds { capacity, members, bytes: 0 }, false)
    }

    /// The inbox of a reader that is behind.
    fn behind() -> Inbox {
        let inbox = inbox(1000, 1000);
        (0..BEHIND).for_each(|_| inbox.push(&Event::new(EventKind::Joined, 0)));
        inbox
    }

    fn told(inbox: &Inbox, name: &str) -> Vec<(EventKind, u64)> {
        let all: Vec<Event> = std::iter::from_fn(|| inbox.pop()).collect();
        let views: Vec<u64> = all.iter().filter(|e| e.view > 0).map(|e| e.view).collect();
        assert!(views.is_sorted(), "{views:?}");
        all.iter()
            .filter(|e| e.member.as_ref().is_some_and(|m| &*m.name == name))
            .map(|e| (e.kind, e.member.as_ref().unwrap().epoch.0))
            .collect()
    }

    #[test]
    fn a_reader_who_keeps_up_sees_every_step() {
        let inbox = inbox(100, 100);
        for (i, kind) in [EventKind::Join, EventKind::Suspect, EventKind::Alive].into_iter().enumerate() {
            inbox.push(&event(kind, "a", 1, i as u64 + 1));
        }
        assert_eq!(told(&inbox, "a"), [(EventKind::Join, 1), (EventKind::Suspect, 1), (EventKind::Alive, 1)]);
    }

    #[test]
    fn a_reader_who_is_behind_sees_where_it_led() {
        let inbox = behind();
        let mut first = event(EventKind::Suspect, "a", 1, 1);
        first.before = Some(member("a", 1, MemberState::Alive));
        inbox.push(&first);
        inbox.push(&event(EventKind::Suspect, "b", 1, 2));
        for view in 3..100 {
            inbox.push(&event(if view % 2 == 0 { EventKind::Suspect } else { EventKind::Alive }, "a", 1, view));
        }
        let mut update = event(EventKind::Update, "a", 1, 100);
        update.changed = changed::META;
        inbox.push(&update);
        let last = std::iter::from_fn(|| inbox.pop()).last().unwrap();
        assert_eq!((last.kind, last.view), (EventKind::Alive, 100), "an update does not hide a change of state");
        assert_eq!(last.changed, changed::STATE | changed::META);
        assert_eq!(last.before.unwrap().state, MemberState::Alive);
        assert_eq!(inbox.losses(), (0, 98));
    }

    #[test]
    fn joins_and_the_forgotten_and_epochs_are_never_folded_away() {
        let inbox = behind();
        inbox.push(&event(EventKind::Join, "a", 1, 1));
        inbox.push(&event(EventKind::Suspect, "a", 1, 2));
        inbox.push(&event(EventKind::Dead, "a", 1, 3));
        inbox.push(&reborn("a", 2, 4));
        inbox.push(&event(EventKind::Suspect, "a", 2, 5));
        inbox.push(&event(EventKind::Left, "a", 2, 6));
        inbox.push(&event(EventKind::Forgotten, "a", 2, 7));
        inbox.push(&event(EventKind::Join, "a", 3, 8));
        use EventKind::*;
        assert_eq!(told(&inbox, "a"), [(Join, 1), (Dead, 1), (Alive, 2), (Left, 2), (Forgotten, 2), (Join, 3)]);
    }

    #[test]
    fn a_member_that_restarts_for_ever_costs_two_places() {
        let inbox = behind();
        let len = inbox.len();
        for epoch in 2..500 {
            inbox.push(&reborn("a", epoch, 2 * epoch));
            inbox.push(&event(EventKind::Suspect, "a", epoch, 2 * epoch + 1));
        }
        assert_eq!(inbox.len(), len + 2);
        assert!(inbox.state.lock().queue.items.len() < 10 * BEHIND, "holes are filled");
        let all: Vec<Event> = std::iter::from_fn(|| inbox.pop()).collect();
        let reborn = &all[all.len() - 2];
        assert_eq!(reborn.before.as_ref().unwrap().epoch, Epoch(1), "from where the reader knows it");
        assert_eq!(reborn.member.as_ref().unwrap().epoch, Epoch(499));
    }

    #[test]
    fn other_events_drop_the_oldest_and_say_so_but_never_the_last_word() {
        let inbox = inbox(10, 100);
        inbox.push(&event(EventKind::Join, "a", 1, 1));
        inbox.push(&Event::new(EventKind::Fatal, 0));
        for id in 0..30 {
            let mut event = Event::new(EventKind::Joined, 0);
            event.id = id;
            inbox.push(&event);
        }
        let all: Vec<Event> = std::iter::from_fn(|| inbox.pop()).collect();
        assert_eq!((all[0].kind, all[0].count), (EventKind::Overflow, 21));
        assert_eq!((all[1].kind, all[2].kind), (EventKind::Join, EventKind::Fatal));
        assert_eq!(all[3..].iter().map(|e| e.id).collect::<Vec<_>>(), (21..30).collect::<Vec<_>>());
        assert!(inbox.is_empty());
    }

    #[test]
    fn a_flood_leaves_capacity_for_events_between_the_news_of_it() {
        let inbox = inbox(10, 100);
        let flood = || (0..30).for_each(|_| inbox.push(&Event::new(EventKind::Joined, 0)));
        let mut told = Vec::new();
        for _ in 0..4 {
            flood();
            told.push(inbox.pop().map(|e| e.kind));
        }
        let (overflow, joined) = (Some(EventKind::Overflow), Some(EventKind::Joined));
        assert_eq!(told, [overflow, joined, overflow, joined]);
        // A reader that wants only what was there at the beginning gets no more than that.
        flood();
        let mark = inbox.mark();
        assert_eq!(pop_before(&inbox, mark).map(|e| e.kind), overflow);
        flood();
        assert!(pop_before(&inbox, mark).is_none() && !inbox.is_empty());
    }

    #[test]
    fn a_mark_ends_where_the_queue_was() {
        let inbox = inbox(100, 100);
        inbox.push(&event(EventKind::Join, "a", 1, 1));
        let mark = inbox.mark();
        inbox.push(&event(EventKind::Join, "b", 1, 2));
        assert!(pop_before(&inbox, mark).is_some());
        assert!(pop_before(&inbox, mark).is_none());
        assert!(pop_before(&inbox, inbox.mark()).is_some());
        assert!(pop_before(&inbox, inbox.mark()).is_none());
    }

    #[test]
    fn a_reader_is_called_whenever_something_comes_and_at_the_end() {
        let (inbox, calls) = (inbox(10, 10), Arc::new(std::sync::atomic::AtomicUsize::new(0)));
        let counter = calls.clone();
        inbox.on_ready(Box::new(move || _ = counter.fetch_add(1, SeqCst)));
        inbox.announce();
        assert_eq!(calls.load(SeqCst), 0, "there is nothing to read");
        inbox.push(&Event::new(EventKind::Joined, 0));
        inbox.announce();
        inbox.close();
        assert_eq!(calls.load(SeqCst), 2);
    }
}
