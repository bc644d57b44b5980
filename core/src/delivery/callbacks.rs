//! Runs the application's handlers: one call at a time per node, never on a protocol thread, and never after the gate
//! has closed. Each handler is dropped once, after its last call returns.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::*};
use std::time::Instant;

use super::answer::{Progress, QueryHandler};
use super::finders::Finders;
use super::inbox::Item;
use super::message::{AnswerFn, Message, MessageFn, VerdictFn};
use super::stream::{Stream, StreamFn};
use super::topics::{self, Topics};
use super::watch::WatchQueue;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::recent_writes::{Guard, Protected};
use bruit_proto::error;
use bruit_proto::message::{Body, Verdict};
use bruit_proto::sorted::SortedMap;
use bruit_proto::view::{Event, Member};

thread_local! {
    /// The callbacks that this thread is running, each as (node, handler): the outermost one, and those within it. They
    /// have no destructors, because `exit` in a callback runs those before the exit handlers that stop the node.
    static OUTERMOST: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
    static NESTED: ManuallyDrop<RefCell<Vec<(u64, u64)>>> = const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

/// Subscriptions are numbered from here on and requests from 1, so no number belongs to both kinds: an application that
/// confuses them gets `E_NOT_FOUND`. No node sends 2^40 requests, and a double can hold the number.
const FIRST_SUBSCRIPTION: u64 = 1 << 40;

pub(crate) type EventFn = Box<dyn FnMut(&Event) + Send>;
pub(crate) type JoinFn = Box<dyn FnMut(&Member) -> Result<(), String> + Send>;
/// Takes the next change of a collection out of its queue, and passes it to the application.
pub(crate) type WatchFn = Box<dyn FnMut() + Send>;
type LogFn = dyn Fn(i32, &str, &str) + Send + Sync;

/// A receiver of log lines. It runs on the dispatcher thread or in `Node::dispatch`, never on a protocol thread.
pub struct LogSink {
    pub(crate) max_level: i32,
    pub(crate) call: Box<LogFn>,
}

impl LogSink {
    /// Creates a sink that calls `f(level, target, text)` for each line up to `max_level`. The levels are syslog's (3
    /// error, 4 warning, 6 info, 7 debug), plus 8 for trace.
    pub fn new(max_level: i32, f: impl Fn(i32, &str, &str) + Send + Sync + 'static) -> LogSink {
        LogSink { max_level, call: Box::new(f) }
    }
}

impl std::fmt::Debug for LogSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogSink").field("max_level", &self.max_level).finish_non_exhaustive()
    }
}

pub(crate) struct Callbacks {
    node: u64,
    handlers: Protected<Handlers>,
    sink: Mutex<Option<Arc<LogSink>>>,
    /// The event masks of all handlers together.
    mask: AtomicU32,
    next: AtomicU64,
    gate: Mutex<Gate>,
    left: Condvar,
    /// Functions that find addresses. They run beside the handlers.
    pub(crate) finders: Finders,
    /// Bytes of the messages that were taken out of the inbox and whose handlers have not returned yet.
    pub(crate) in_hand: AtomicUsize,
}

pub(crate) struct Handler {
    id: u64,
    wants: Wants,
    /// The number of the first item that this handler gets.
    from: u64,
    /// The number of the first broadcast for all listeners that it gets. `u64::MAX`: it waits for its history.
    broadcasts_from: AtomicU64,
    call: Mutex<Option<Call>>,
    gone: AtomicBool,
    /// Another thread is removing it, and drops it before its own call returns.
    is_awaited: AtomicBool,
}

/// All handlers of a node in the order of registration, with an index by topic.
#[derive(Default)]
struct Handlers {
    by_id: SortedMap<u64, Arc<Handler>>,
    messages: Topics<u64>,
    streams: Topics<u64>,
    verdicts: Topics<u64>,
}

impl Handlers {
    /// The index that contains a handler's topic.
    fn list_of(&mut self, wants: &Wants) -> Option<(&mut Topics<u64>, String)> {
        match wants {
            Wants::Topic(topic) => Some((&mut self.messages, topic.clone())),
            Wants::Streams(topic) => Some((&mut self.streams, topic.clone())),
            Wants::Verdicts(topic) => Some((&mut self.verdicts, topic.clone())),
            Wants::Events(_) | Wants::Joiners | Wants::Changes { .. } => None,
        }
    }

    fn add(&mut self, handler: Handler) {
        if let Some((topics, topic)) = self.list_of(&handler.wants) {
            topics.add(&topic, handler.id);
        }
        self.by_id.insert(handler.id, Arc::new(handler));
    }

    fn remove(&mut self, id: u64) -> Option<Arc<Handler>> {
        let handler = self.by_id.remove(&id)?;
        if let Some((topics, topic)) = self.list_of(&handler.wants) {
            topics.remove(&topic, &id);
        }
        Some(handler)
    }

    /// The handlers for the item with that number, in the order of registration.
    fn of(&self, topics: &Topics<u64>, topic: &str, number: u64) -> Vec<Arc<Handler>> {
        let handlers = topics.get(topic).filter_map(|id| self.by_id.get(id));
        let mut found: Vec<Arc<Handler>> = handlers.filter(|h| h.from <= number).cloned().collect();
        found.sort_unstable_by_key(|h| h.id);
        found
    }

    fn any(&self, topics: &Topics<u64>, topic: &str, number: u64) -> bool {
        topics.get(topic).any(|id| self.by_id.get(id).is_some_and(|h| h.from <= number))
    }
}

/// The handlers for the messages of one topic. Messages of a batch often have the same topic, so the handlers are
/// looked up once.
///
/// It must not outlive its batch. Until then it stays correct: a handler that is registered in the meantime gets only
/// later messages, and one that is removed is marked as gone.
#[derive(Default)]
pub(crate) struct Audience {
    topic: Option<String>,
    handlers: Vec<Arc<Handler>>,
}

enum Wants {
    Events(u32),
    Topic(String),
    Streams(String),
    Verdicts(String),
    Joiners,
    /// Changes of a collection, which wait in `queue`. `through` is the handle by which the watch began.
    Changes {
        through: usize,
        queue: Arc<WatchQueue>,
    },
}

enum Call {
    Event(EventFn),
    Message(MessageFn),
    Stream(StreamFn),
    Verdict(VerdictFn),
    Join(JoinFn),
    Watch(WatchFn),
}

impl Handler {
    /// False for a broadcast that is part of this handler's history, or of the history of another one.
    fn gets(&self, number: u64, message: &Message) -> bool {
        match message.listener() {
            Some(listener) => listener.0.get() == self.id,
            None => self.broadcasts_from.load(Acquire) <= number || !message.is_broadcast(),
        }
    }

    fn mask(&self) -> u32 {
        match self.wants {
            Wants::Events(mask) => mask,
            Wants::Topic(_) | Wants::Streams(_) | Wants::Verdicts(_) | Wants::Joiners | Wants::Changes { .. } => 0,
        }
    }
}

/// The registered handlers, locked.
pub(crate) struct Listeners<'a>(Guard<'a, Handlers>);

impl Listeners<'_> {
    pub(crate) fn any_for(&self, topic: &str) -> bool {
        self.0.messages.has(topic)
    }

    /// True if a handler will get this item of the inbox. Only messages and streams need a handler.
    pub(crate) fn will_hear(&self, number: u64, item: &Item) -> bool {
        match item {
            Item::Message(message) => self.0.any(&self.0.messages, message.topic(), number),
            Item::Stream(stream) => self.0.any(&self.0.streams, stream.topic(), number),
            Item::Event(_) | Item::ToValidate(_) | Item::Answer(..) | Item::Progress(..) | Item::Watch(_) => true,
        }
    }
}

struct Gate {
    open: bool,
    /// A thread is running calls or dropping boxes.
    busy: bool,
    /// Dropped when that thread is done.
    kept: Vec<Box<dyn Send>>,
}

/// Why a thread could not enter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shut {
    Busy,
    Closed,
}

/// The right to run this node's callbacks, until it is dropped.
pub(crate) struct Pass<'a>(&'a Callbacks);

impl Callbacks {
    pub(crate) fn new(node: u64, sink: Option<LogSink>) -> Callbacks {
        Callbacks {
            node,
            handlers: Protected::new(Handlers::default()),
            sink: Mutex::new(sink.map(Arc::new)),
            mask: AtomicU32::new(0),
            next: AtomicU64::new(FIRST_SUBSCRIPTION),
            gate: Mutex::new(Gate { open: true, busy: false, kept: Vec::new() }),
            left: Condvar::new(),
            finders: Finders::default(),
            in_hand: AtomicUsize::new(0),
        }
    }

    /// True if this thread is running a callback of this node.
    pub(crate) fn inside(&self) -> bool {
        is_inside(|&(node, _)| node == self.node)
    }

    pub(crate) fn any(&self) -> bool {
        !self.handlers.lock().by_id.is_empty()
    }

    /// Locks the handlers, so that none is added or removed during several checks.
    pub(crate) fn listeners(&self) -> Listeners<'_> {
        Listeners(self.handlers.lock())
    }

    /// True if there is a handler for streams of this topic.
    pub(crate) fn takes_streams_of(&self, topic: &str) -> bool {
        self.handlers.lock().streams.has(topic)
    }

    /// True if there is a validator for broadcasts under this topic.
    pub(crate) fn validates(&self, topic: &str) -> bool {
        self.handlers.lock().verdicts.has(topic)
    }

    pub(crate) fn validated_topics(&self) -> Vec<String> {
        self.handlers.lock().verdicts.names().map(String::from).collect()
    }

    /// True if there is a handler for events of this kind.
    pub(crate) fn wants(&self, kind: u32) -> bool {
        self.mask.load(Acquire) & kind != 0
    }

    pub(crate) fn wants_nothing(&self) -> bool {
        self.mask.load(Acquire) == 0
    }

    /// Adds a handler for events from the number `from` on. `None` if the gate is closed; then the box is dropped.
    pub(crate) fn add(&self, mask: u32, from: u64, f: EventFn) -> Option<u64> {
        self.add_one(Wants::Events(mask), from, Call::Event(f))
    }

    /// The same for messages.
    pub(crate) fn listen(&self, topic: &str, from: u64, f: MessageFn) -> Option<u64> {
        self.add_one(Wants::Topic(topic.into()), from, Call::Message(f))
    }

    /// The same, for a handler that first gets its history. [`Callbacks::end_history`] follows.
    pub(crate) fn listen_late(&self, topic: &str, from: u64, f: MessageFn) -> Option<u64> {
        self.add_new(Wants::Topic(topic.into()), from, Call::Message(f), true)
    }

    /// The handler gets all broadcasts from the number `from` on.
    pub(crate) fn end_history(&self, id: u64, from: u64) {
        self.handlers.lock().by_id.get(&id).into_iter().for_each(|h| h.broadcasts_from.store(from, Release));
    }

    pub(crate) fn has(&self, id: u64) -> bool {
        self.handlers.lock().by_id.contains_key(&id)
    }

    /// The same for streams that members open.
    pub(crate) fn take_streams(&self, topic: &str, from: u64, f: StreamFn) -> Option<u64> {
        self.add_one(Wants::Streams(topic.into()), from, Call::Stream(f))
    }

    /// The same for broadcasts that are to be validated.
    pub(crate) fn validate(&self, topic: &str, f: VerdictFn) -> Option<u64> {
        self.add_one(Wants::Verdicts(topic.into()), 0, Call::Verdict(f))
    }

    /// The same for joiners.
    pub(crate) fn judge_joiners(&self, f: JoinFn) -> Option<u64> {
        self.add_one(Wants::Joiners, 0, Call::Join(f))
    }

    /// The same for changes of a collection.
    pub(crate) fn watch(&self, through: usize, queue: Arc<WatchQueue>, f: WatchFn) -> Option<u64> {
        self.add_one(Wants::Changes { through, queue }, 0, Call::Watch(f))
    }

    /// Removes the watches of a collection's handle that was closed.
    pub(crate) fn remove_watches(&self, of: usize) {
        let is_of = |h: &&Arc<Handler>| matches!(h.wants, Wants::Changes { through, .. } if through == of);
        let ids: Vec<u64> = self.handlers.lock().by_id.values().filter(is_of).map(|h| h.id).collect();
        ids.into_iter().for_each(|id| _ = self.remove(id));
    }

    /// True if there is a handler for joiners.
    pub(crate) fn judge_any_joiner(&self) -> bool {
        self.handlers.lock().by_id.values().any(|h| matches!(h.wants, Wants::Joiners))
    }

    fn add_one(&self, wants: Wants, from: u64, call: Call) -> Option<u64> {
        self.add_new(wants, from, call, false)
    }

    fn add_new(&self, wants: Wants, from: u64, call: Call, is_late: bool) -> Option<u64> {
        let gate = self.gate.lock();
        if !gate.open {
            return None;
        }
        let id = self.next.fetch_add(1, Relaxed);
        let broadcasts_from = AtomicU64::new(if is_late { u64::MAX } else { 0 });
        let handler = Handler {
            id,
            wants,
            from,
            broadcasts_from,
            call: Mutex::new(Some(call)),
            gone: AtomicBool::new(false),
            is_awaited: AtomicBool::new(false),
        };
        self.mask.fetch_or(handler.mask(), AcqRel);
        self.handlers.lock().add(handler);
        Some(id)
    }

    /// Removes a handler. False if there is no such handler. Waits for a call that runs on another thread.
    pub(crate) fn remove(&self, id: u64) -> bool {
        let handler = {
            let mut handlers = self.handlers.lock();
            let Some(handler) = handlers.remove(id) else { return false };
            if handler.mask() > 0 {
                self.mask.store(handlers.by_id.values().fold(0, |all, h| all | h.mask()), Release);
            }
            handler
        };
        // If the handler removes itself, its box is still in use: the thread that runs it drops it on return.
        let is_awaited = !is_inside(|&at| at == (self.node, id));
        handler.is_awaited.store(is_awaited, Release);
        handler.gone.store(true, Release);
        if is_awaited {
            let f = handler.call.lock().take();
            self.drop_box(id, f);
        }
        true
    }

    pub(crate) fn enter(&self) -> Result<Pass<'_>, Shut> {
        let mut gate = self.gate.lock();
        match *gate {
            Gate { open: false, .. } => Err(Shut::Closed),
            Gate { busy: true, .. } => Err(Shut::Busy),
            _ => {
                gate.busy = true;
                Ok(Pass(self))
            }
        }
    }

    /// Drops the value when the callbacks that are running now have returned, or at once if there are none.
    pub(crate) fn keep_while_busy(&self, value: Box<dyn Send>) {
        let mut gate = self.gate.lock();
        if gate.busy {
            gate.kept.push(value);
        }
    }

    /// From here on no call starts. A running call continues.
    pub(crate) fn close(&self) {
        self.gate.lock().open = false;
        self.finders.close();
    }

    /// Drops all boxes, unless a thread is running a callback: then that thread drops them when it leaves. For callers
    /// that must not wait.
    pub(crate) fn clear_if_idle(&self) -> bool {
        let mut gate = self.gate.lock();
        if gate.busy {
            return false;
        }
        gate.busy = true;
        drop(gate);
        drop(Pass(self));
        true
    }

    /// Waits until no thread is running a callback and all boxes are dropped. The gate must be closed.
    pub(crate) fn clear(&self, deadline: Option<Instant>) -> bool {
        if !self.finders.wait(deadline) {
            return false;
        }
        let mut gate = self.gate.lock();
        if !self.left.wait_for(&mut gate, deadline, |gate| !gate.busy) {
            return false;
        }
        gate.busy = true;
        drop(gate);
        drop(Pass(self));
        true
    }

    pub(crate) fn is_open(&self) -> bool {
        self.gate.lock().open
    }

    fn drop_all(&self) {
        let handlers = std::mem::take(&mut *self.handlers.lock());
        self.mask.store(0, Release);
        for handler in handlers.by_id.into_values() {
            let f = handler.call.lock().take();
            self.drop_box(handler.id, f);
        }
        let sink = self.sink.lock().take();
        self.drop_box(0, sink);
        self.drop_box(0, self.finders.take());
    }

    /// Runs a function of the application that is not a handler, on the caller's thread. `Err`: the text of its panic.
    pub(crate) fn beside<T>(&self, f: impl FnOnce() -> T) -> Result<T, String> {
        let _inside = Inside::enter(self.node, 0);
        catch_unwind(AssertUnwindSafe(f)).map_err(|panic| panic_text(&*panic))
    }

    /// Dropping a box runs code of the application, too.
    fn drop_box<T>(&self, handler: u64, f: T) {
        let _inside = Inside::enter(self.node, handler);
        let _ = catch_unwind(AssertUnwindSafe(|| drop(f)));
    }
}

impl Pass<'_> {
    /// Runs the handlers for this event. Returns the texts of panics.
    pub(crate) fn run(&self, number: u64, event: &Event) -> Vec<String> {
        let wants = |h: &Arc<Handler>| h.mask() & event.kind.bit() != 0 && h.from <= number;
        let handlers: Vec<Arc<Handler>> = self.0.handlers.lock().by_id.values().filter(|h| wants(h)).cloned().collect();
        let call = |call: &mut Call| {
            if let Call::Event(f) = call {
                f(event);
            }
        };
        handlers.iter().filter_map(|handler| self.run_one(handler, call)).collect()
    }

    /// Runs the handlers for this message. False if there are none.
    pub(crate) fn deliver(
        &self,
        number: u64,
        message: &Message,
        audience: &mut Audience,
        mut panicked: impl FnMut(String),
    ) -> bool {
        let topic = message.topic();
        if !audience.topic.as_ref().is_some_and(|last| topics::is_same(last, topic)) {
            let handlers = self.0.handlers.lock();
            *audience =
                Audience { topic: Some(topic.into()), handlers: handlers.of(&handlers.messages, topic, u64::MAX) };
        }
        let mut heard = false;
        for handler in audience.handlers.iter().filter(|h| h.from <= number && !h.gone.load(Acquire)) {
            heard = true;
            if !handler.gets(number, message) {
                continue;
            }
            let call = |call: &mut Call| {
                if let Call::Message(f) = call {
                    f(message);
                }
            };
            self.run_one(handler, call).into_iter().for_each(&mut panicked);
        }
        heard
    }

    /// Passes waiting changes to the handler of a watch, at most `max`. Returns how many, and whether more are waiting.
    pub(crate) fn tell_changes(&self, id: u64, max: usize, mut panicked: impl FnMut(String)) -> (usize, bool) {
        let handler = self.0.handlers.lock().by_id.get(&id).cloned();
        let Some((handler, queue)) = handler.as_ref().and_then(|handler| match &handler.wants {
            Wants::Changes { queue, .. } => Some((handler, queue)),
            _ => None,
        }) else {
            return (0, false);
        };
        let (max, mut told) = (queue.waiting().min(max), 0);
        while told < max && self.0.is_open() && !handler.gone.load(Acquire) {
            let call = |call: &mut Call| {
                if let Call::Watch(f) = call {
                    f();
                }
            };
            self.run_one(handler, call).into_iter().for_each(&mut panicked);
            told += 1;
        }
        (told, !handler.gone.load(Acquire) && queue.waiting() > 0)
    }

    /// Gives a stream to the first matching handler. Returns the stream if there is none, and the text of a panic.
    pub(crate) fn give(&self, number: u64, stream: Stream) -> (Option<Stream>, Option<String>) {
        let handlers = {
            let handlers = self.0.handlers.lock();
            handlers.of(&handlers.streams, stream.topic(), number)
        };
        let mut stream = Some(stream);
        for handler in handlers {
            let panicked = self.run_one(&handler, |call| {
                if let (Call::Stream(f), Some(stream)) = (call, stream.take()) {
                    f(stream);
                }
            });
            if stream.is_none() {
                return (None, panicked);
            }
        }
        (stream, None)
    }

    /// Calls the validators of this message until one rejects it. A validator that panics rejects.
    pub(crate) fn validate(&self, message: &Message, mut panicked: impl FnMut(String)) -> Verdict {
        let handlers = {
            let handlers = self.0.handlers.lock();
            handlers.of(&handlers.verdicts, message.topic(), u64::MAX)
        };
        for handler in &handlers {
            let mut verdict = Verdict::Accept;
            let call = |call: &mut Call| {
                if let Call::Verdict(f) = call {
                    verdict = Verdict::Reject;
                    verdict = f(message);
                }
            };
            self.run_one(handler, call).into_iter().for_each(&mut panicked);
            if verdict == Verdict::Reject {
                return verdict;
            }
        }
        Verdict::Accept
    }

    /// Calls the handlers for joiners until one refuses this joiner with a reason. A handler that panics refuses
    /// without one.
    pub(crate) fn judge_joiner(&self, joiner: &Member, mut panicked: impl FnMut(String)) -> Result<(), String> {
        let judges = |h: &&Arc<Handler>| matches!(h.wants, Wants::Joiners);
        let handlers: Vec<Arc<Handler>> = self.0.handlers.lock().by_id.values().filter(judges).cloned().collect();
        for handler in &handlers {
            let mut verdict = Ok(());
            let call = |call: &mut Call| {
                if let Call::Join(f) = call {
                    verdict = Err(String::new());
                    verdict = f(joiner);
                }
            };
            self.run_one(handler, call).into_iter().for_each(&mut panicked);
            verdict?;
        }
        Ok(())
    }

    /// Calls the handler of an answer. Returns the text of a panic.
    pub(crate) fn answer(&self, f: AnswerFn, answer: error::Result<Body>) -> Option<String> {
        if !self.0.is_open() {
            self.0.drop_box(0, f);
            return None;
        }
        let _inside = Inside::enter(self.0.node, 0);
        catch_unwind(AssertUnwindSafe(|| f(answer))).err().map(|panic| panic_text(&*panic))
    }

    /// Calls the handler of a query. `last`: the box is dropped afterwards. Returns the text of a panic.
    pub(crate) fn progress(&self, f: &QueryHandler, progress: Progress, last: bool) -> Option<String> {
        let mut place = f.lock();
        let mut panicked = None;
        if self.0.is_open()
            && let Some(call) = place.as_mut()
        {
            let _inside = Inside::enter(self.0.node, 0);
            panicked = catch_unwind(AssertUnwindSafe(|| call(progress))).err().map(|panic| panic_text(&*panic));
        }
        if last || !self.0.is_open() {
            let f = place.take();
            drop(place);
            self.0.drop_box(0, f);
        }
        panicked
    }

    fn run_one(&self, handler: &Arc<Handler>, run: impl FnOnce(&mut Call)) -> Option<String> {
        if !self.0.is_open() {
            return None;
        }
        let mut call = handler.call.lock();
        if handler.gone.load(Acquire) {
            return None;
        }
        let mut panicked = None;
        if let Some(call) = call.as_mut() {
            let _inside = Inside::enter(self.0.node, handler.id);
            panicked = catch_unwind(AssertUnwindSafe(|| run(call))).err().map(|panic| panic_text(&*panic));
        }
        // The handler has removed itself.
        if handler.gone.load(Acquire) && !handler.is_awaited.load(Acquire) {
            let f = call.take();
            drop(call);
            self.0.drop_box(handler.id, f);
        }
        panicked
    }

    pub(crate) fn log(&self, level: i32, target: &str, text: &str) {
        if !self.0.is_open() {
            return;
        }
        let sink = self.0.sink.lock().clone();
        if let Some(sink) = sink {
            let _inside = Inside::enter(self.0.node, 0);
            let _ = catch_unwind(AssertUnwindSafe(|| (sink.call)(level, target, text)));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.is_open()
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        loop {
            let mut gate = self.0.gate.lock();
            let is_empty = || self.0.handlers.lock().by_id.is_empty() && self.0.sink.lock().is_none();
            if gate.open || is_empty() && self.0.finders.is_empty() {
                gate.busy = false;
                self.0.left.notify_all();
                if !gate.kept.is_empty() {
                    let kept = std::mem::take(&mut gate.kept);
                    drop(gate);
                    drop(kept);
                }
                return;
            }
            drop(gate);
            self.0.drop_all();
        }
    }
}

fn is_inside(which: impl Fn(&(u64, u64)) -> bool) -> bool {
    OUTERMOST
        .get()
        .is_some_and(|outermost| which(&outermost) || NESTED.with(|nested| nested.borrow().iter().any(which)))
}

struct Inside {
    is_nested: bool,
}

impl Inside {
    fn enter(node: u64, handler: u64) -> Inside {
        let is_nested = OUTERMOST.get().is_some();
        if is_nested {
            NESTED.with(|nested| nested.borrow_mut().push((node, handler)));
        } else {
            OUTERMOST.set(Some((node, handler)));
        }
        Inside { is_nested }
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        if !self.is_nested {
            return OUTERMOST.set(None);
        }
        NESTED.with(|nested| {
            let mut nested = nested.borrow_mut();
            nested.pop();
            nested.shrink_to_fit();
        });
    }
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<&str>() {
        (*text).into()
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text.clone()
    } else {
        "a panic without a message".into()
    }
}
