//! Sending messages, broadcasts, requests and replies.

use std::sync::Arc;
use std::time::Instant as Clock;

use crossbeam_channel::{RecvTimeoutError, Sender, TryRecvError, bounded};

use super::turn::Who;
use super::{EVER, Live, MessageQueue, MixedQueue, Node, Shared, Wake, receive};
use crate::delivery::logging::level;
use crate::delivery::message::{AnswerFn, Message, MessageFn};
use crate::delivery::oneshot;
use crate::delivery::task::block_on;
use crate::net::handoff::Awaited;
use crate::types::{NodeState, Wait};
use bruit_os::spawn;
use bruit_proto::engine::{self, AnswerContent, Sending};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::message::{ALL_TOPICS, Body, Manner, ToAll};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Now};

/// Messages of this size or more have their size checked before they are copied.
const LARGE: usize = 64 << 10;

/// Passes a request and its timeout to the engine, and returns the request's ID.
type SendRequest<'a> = dyn Fn(&mut Live, Now, Option<Duration>, &mut Outbox) -> Result<u64> + Sync + 'a;

/// The recipient of a request's reply.
pub(super) enum Asker {
    Thread(spawn::Id, Sender<Result<Body>>),
    Task(oneshot::Sender<Result<Body>>),
    Handler(AnswerFn),
}

/// One message in a [`Node::submit`] batch.
#[derive(Clone, Debug)]
pub struct Parcel<'a> {
    pub to: To<'a>,
    pub body: Body,
    pub how: Sending,
}

/// The recipients of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To<'a> {
    Member(&'a str),
    /// Each of these members.
    Members(&'a [&'a str]),
    /// The other live members that have this tag, written as `key` or `key=value`.
    Holders(&'a str),
}

/// The result for one [`Parcel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The receipt ID, if a receipt was requested.
    ToMember(Option<u64>),
    /// One result per member, in the order of the given list, or else sorted by name.
    ToMany(Vec<Each>),
}

/// The result for one of several recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Each {
    pub member: String,
    /// The receipt ID, if a receipt was requested.
    pub result: Result<Option<u64>>,
}

fn submit(live: &mut Live, now: Now, parcel: &Parcel<'_>, out: &mut Outbox) -> Result<Sent> {
    let Parcel { to, body, how } = parcel;
    match to {
        To::Member(name) => live.engine.send(now, name, body.clone(), *how, out).map(Sent::ToMember),
        To::Members(names) => Ok(submit_each(live, now, names.iter().copied(), parcel, out)),
        To::Holders(tag) => {
            let view = live.engine.view(now);
            let holders = view.with(tag).filter(|member| !member.is_local);
            Ok(submit_each(live, now, holders.map(|member| &*member.name), parcel, out))
        }
    }
}

fn submit_each<'a>(
    live: &mut Live,
    now: Now,
    names: impl Iterator<Item = &'a str>,
    parcel: &Parcel<'_>,
    out: &mut Outbox,
) -> Sent {
    let mut each = |name: &str| {
        let result = live.engine.send(now, name, parcel.body.clone(), parcel.how, out);
        Each { member: name.into(), result }
    };
    Sent::ToMany(names.map(&mut each).collect())
}

impl Node {
    /// Sends a message to a member. Success means only that it is queued. With [`Sending::Receipt`], a RECEIPT event
    /// with the returned ID reports its arrival.
    ///
    /// # Errors
    ///
    /// A failed call sends nothing.
    ///
    /// - `E_NOT_FOUND`: there is no such member.
    /// - `E_UNREACHABLE`: the member is dead or has left.
    /// - `E_TOO_BIG`: the message exceeds `max_message`.
    /// - `E_BUSY`: `send_queue` was still full when `wait` expired (backpressure). A WRITABLE event follows.
    /// - `E_DEADLOCK`: a callback is sending to its own node, where only callbacks could free space.
    /// - `E_CANCELED`: the node was stopped during the call.
    pub fn send(&self, to: &str, topic: &str, data: &[u8], how: Sending, wait: Wait) -> Result<Option<u64>> {
        self.shared().send_to(to, self.copy(topic, data)?, how, wait)
    }

    /// Copies a topic and data into the body of a [`Parcel`]. Returns `E_TOO_BIG` above `max_message` (before copying),
    /// `E_INVALID` for an invalid topic, and `E_LIMIT` if allocation fails.
    pub fn body(&self, topic: &str, data: &[u8]) -> Result<Body> {
        let shared = self.shared();
        shared.check()?;
        shared.check_message(data)?;
        Body::new(topic, data)
    }

    /// [`Node::body`] for a call that sends the message at once. The engine checks the size as well, so only a large
    /// message is checked before the copy.
    fn copy(&self, topic: &str, data: &[u8]) -> Result<Body> {
        if data.len() < LARGE { Body::new(topic, data) } else { self.body(topic, data) }
    }

    /// Broadcasts a message to all members, each of which gets it once. Returns its sequence number within this run.
    ///
    /// # Errors
    ///
    /// A failed call sends nothing.
    ///
    /// - `E_TOO_BIG`: the message exceeds `max_broadcast`.
    /// - `E_BUSY`: the queues to the neighbours were still full when `wait` expired. A WRITABLE event for this node
    ///   follows.
    pub fn broadcast(&self, topic: &str, data: &[u8], how: ToAll, wait: Wait) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        shared.check_broadcast(topic.len() + data.len())?;
        let body = Body::new(topic, data)?;
        shared.send_patiently(Who::Application, &shared.name(), wait, |live, now, out| {
            live.engine.broadcast(now, body.clone(), how, out)
        })
    }

    /// Like [`Node::broadcast`], but the members in `except` do not deliver the message to their applications. They
    /// still forward it, so it is not confidential, and members whose version lacks exclusions deliver it.
    ///
    /// Also returns `E_INVALID` for an invalid name, and `E_TOO_BIG` for more than 16 KiB of names.
    pub fn broadcast_except(&self, topic: &str, data: &[u8], how: ToAll, except: &[&str], wait: Wait) -> Result<u64> {
        let shared = self.shared();
        shared.check()?;
        shared.check_broadcast(topic.len() + data.len())?;
        let body = engine::except(&Body::new(topic, data)?, except)?;
        shared.send_patiently(Who::Application, &shared.name(), wait, |live, now, out| {
            live.engine.broadcast(now, body.clone(), how, out)
        })
    }

    /// Sends a batch of messages, taking the node's lock once. Each gets its own result, as from a non-blocking
    /// [`Node::send`]. A message to several members or to a tag gets one result per member.
    pub fn submit(&self, parcels: &[Parcel<'_>]) -> Result<Vec<Result<Sent>>> {
        let shared = self.shared();
        shared.check()?;
        shared.call(|live, out, now| parcels.iter().map(|parcel| submit(live, now, parcel, out)).collect())
    }

    /// Sends a request to a member and waits for the reply.
    ///
    /// # Errors
    ///
    /// Besides those of [`Node::send`]:
    ///
    /// - `E_TIMEOUT`: no reply arrived in time. The member may still have processed the request.
    /// - `E_NO_HANDLER`, `E_NO_REPLY`, `E_REMOTE`, or the code that the remote handler returned.
    /// - `E_UNREACHABLE`: returned as soon as the member is dead or has left.
    /// - `E_LIMIT`: `max_requests` are already in flight.
    /// - `E_DEADLOCK`: a callback sent the request to its own node.
    /// - `E_CANCELED`: the node was stopped during the call.
    pub fn request(&self, to: &str, topic: &str, data: &[u8], wait: Wait) -> Result<Body> {
        self.shared().request(to, self.copy(topic, data)?, wait)
    }

    /// Non-blocking form of [`Node::request`]: `f` runs as a callback with the reply, or is dropped uncalled if the
    /// node stops first. Returns an ID for [`Node::cancel`].
    pub fn request_start(
        &self,
        to: &str,
        topic: &str,
        data: &[u8],
        timeout: Option<Duration>,
        f: Box<dyn FnOnce(Result<Body>) + Send>,
    ) -> Result<u64> {
        self.shared().request_start(to, self.copy(topic, data)?, timeout, f)
    }

    /// Cancels a request or query, whose caller or callback gets `E_CANCELED`. Returns `E_NOT_FOUND` if it has already
    /// ended.
    pub fn cancel(&self, request: u64) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        match shared.call(|live, out, _| live.engine.cancel(request, out))? {
            true => Ok(()),
            false => Err(Error::new(Code::NotFound, format!("request {request} has already ended"))),
        }
    }

    /// Registers a handler for the messages on a topic (`"*"` for all). Returns an ID for [`Node::unsubscribe`].
    ///
    /// All matching handlers run, in registration order, and the first reply answers a request. `f` is dropped exactly
    /// once: after its last call returns, or immediately if registration fails.
    pub fn on_message(&self, topic: &str, f: Box<dyn FnMut(&Message) + Send>) -> Result<u64> {
        self.shared().on_message(topic, f)
    }

    /// Creates a queue of the messages on a topic (`"*"` for all), for one reader.
    pub fn message_queue(&self, topic: &str) -> Result<MessageQueue> {
        self.shared().message_queue(topic)
    }

    /// Creates a queue for one reader that interleaves, in arrival order, the event kinds in `mask` and the messages on
    /// the topics that you add to it.
    pub fn mixed_queue(&self, mask: u32, capacity: usize) -> Result<MixedQueue> {
        self.shared().mixed_queue(mask, capacity)
    }
}

impl Shared {
    /// Checks the size before the copy. The engine checks again, with the options that it uses.
    fn check_message(&self, data: &[u8]) -> Result<()> {
        let (len, max) = (data.len(), self.config.lock().max_message);
        self.check_size(len, max, || {
            format!("a message of {len} bytes: expected at most max_message = {max}; nothing was sent")
        })
    }

    /// The same for broadcasts and queries.
    pub(super) fn check_broadcast(&self, len: usize) -> Result<()> {
        let max = self.config.lock().max_broadcast;
        self.check_size(len, max, || {
            format!("topic and data of {len} bytes: expected at most max_broadcast = {max}; nothing was sent")
        })
    }

    fn check_size(&self, len: usize, max: usize, text: impl FnOnce() -> String) -> Result<()> {
        match self.state() {
            _ if len <= max => Ok(()),
            NodeState::Running => Err(Error::new(Code::TooBig, text())),
            _ => Err(self.why_not()),
        }
    }

    fn send_to(self: &Arc<Self>, to: &str, body: Body, how: Sending, wait: Wait) -> Result<Option<u64>> {
        let send = |wait| {
            let send = |live: &mut Live, now, out: &mut Outbox| live.engine.send(now, to, body.clone(), how, out);
            self.send_patiently(Who::Sender, to, wait, send)
        };
        match wait != Wait::Now && self.callbacks.inside() {
            true => self.send_in_callback(to, body.topic(), wait, send),
            false => send(wait),
        }
    }

    /// Retries whenever the queue to `to` has space. For broadcasts, `to` is this node.
    pub(super) fn send_patiently<T>(
        self: &Arc<Self>,
        who: Who,
        to: &str,
        wait: Wait,
        mut send: impl FnMut(&mut Live, Now, &mut Outbox) -> Result<T>,
    ) -> Result<T> {
        self.check()?;
        // Most calls need not wait, and so need not read the clock.
        let mut deadline = None;
        loop {
            let mut line = None;
            let called = self.call_as(who, |live, out, now| {
                let sent = send(live, now, out);
                if wait != Wait::Now && is_busy(&sent) {
                    line = Some(add_writer(live, to));
                }
                sent
            });
            // After a wait, report that the node was stopped during the call, not that it is unusable.
            let sent = called.map_err(|error| if deadline.is_some() { self.interrupted() } else { error })?;
            let Some(told) = line else { return sent };
            if !block_on(self.await_writable(told, *deadline.get_or_insert_with(|| wait.deadline())))? {
                return sent;
            }
        }
    }

    /// Awaits the result of [`add_writer`]. Returns false if the deadline passes first.
    pub(super) async fn await_writable(
        self: &Arc<Self>,
        told: oneshot::Receiver<()>,
        deadline: Option<Clock>,
    ) -> Result<bool> {
        let received = told.receive(deadline).await;
        drop(told);
        match received {
            Ok(()) => Ok(true),
            Err(RecvTimeoutError::Timeout) => {
                // Otherwise entries would accumulate while nothing becomes writable.
                self.peek(|live| {
                    live.writers.values_mut().for_each(|all| all.retain(oneshot::Sender::is_awaited));
                    live.writers.retain(|_, all| !all.is_empty());
                });
                Ok(false)
            }
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
        }
    }

    fn request(self: &Arc<Self>, to: &str, body: Body, wait: Wait) -> Result<Body> {
        self.check()?;
        if to == &*self.name() {
            self.check_outside()?;
        }
        let (deadline, timeout) = (wait.deadline(), request_timeout(wait)?);
        let (tell, told) = bounded(1);
        let own = spawn::current();
        let id = self.ask(to, body, timeout, Asker::Thread(own, tell))?;
        let look = |_| match told.try_recv() {
            Err(TryRecvError::Empty) => None,
            found => Some(found.map_err(|_| RecvTimeoutError::Disconnected)),
        };
        match self.attend(Awaited::Answer(own), deadline, look, || receive(&told, deadline))? {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Timeout) => self.time_out_request(to, id, &|| told.try_recv().ok()),
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
        }
    }

    /// Awaits the answer to a ping or a sync.
    pub(super) async fn await_answer(self: &Arc<Self>, to: &str, wait: Wait, send: &SendRequest<'_>) -> Result<Body> {
        self.check()?;
        let (deadline, timeout) = (wait.deadline(), request_timeout(wait)?);
        let (tell, told) = oneshot::channel();
        let id =
            self.ask_engine(Who::Application, Asker::Task(tell), |live, out, now| send(live, now, timeout, out))?;
        match told.receive(deadline).await {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Timeout) => self.time_out_request(to, id, &|| told.try_receive()),
            Err(RecvTimeoutError::Disconnected) => Err(self.interrupted()),
        }
    }

    /// Cancels a request that has timed out. `arrived` returns its answer, which may have arrived just now.
    fn time_out_request(
        self: &Arc<Self>,
        to: &str,
        id: u64,
        arrived: &dyn Fn() -> Option<Result<Body>>,
    ) -> Result<Body> {
        let _ = self.call(|live, out, _| live.engine.cancel(id, out));
        arrived().filter(|answer| !is_canceled(answer)).unwrap_or_else(|| {
            Err(Error::new(Code::Timeout, format!("{to} did not answer in time; it may have acted on the request")))
        })
    }

    fn request_start(self: &Arc<Self>, to: &str, body: Body, timeout: Option<Duration>, f: AnswerFn) -> Result<u64> {
        self.check()?;
        self.ready_to_call()?;
        self.ask(to, body, timeout.map(|time| time.min(EVER)), Asker::Handler(f))
    }

    fn ask(self: &Arc<Self>, to: &str, body: Body, timeout: Option<Duration>, asker: Asker) -> Result<u64> {
        self.ask_engine(Who::Sender, asker, |live, out, now| live.engine.request(now, to, body, timeout, out))
    }

    /// Runs `send`, which returns a request ID, and routes the reply to `asker`.
    fn ask_engine(
        self: &Arc<Self>,
        who: Who,
        asker: Asker,
        send: impl FnOnce(&mut Live, &mut Outbox, Now) -> Result<u64>,
    ) -> Result<u64> {
        self.call_as(who, |live, out, now| {
            let id = send(live, out, now)?;
            live.askers.insert(id, asker);
            Ok(id)
        })?
    }

    fn on_message(self: &Arc<Self>, topic: &str, f: MessageFn) -> Result<u64> {
        self.listen(topic, |from| self.callbacks.listen(topic, from, f))
    }

    /// `add` registers a handler for items from that number on.
    pub(super) fn listen(self: &Arc<Self>, topic: &str, add: impl FnOnce(u64) -> Option<u64>) -> Result<u64> {
        self.check()?;
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        if self.state() == NodeState::Failed {
            return Err(self.why_not());
        }
        self.warn_of_reserved(topic);
        let id = add(self.inbox.mark()).ok_or_else(|| self.why_not())?;
        self.ready_to_call().map(|()| id).inspect_err(|_| _ = self.callbacks.remove(id))
    }

    /// Warns of topics that will have another meaning in a later version: patterns, and bruit's own topics.
    pub(super) fn warn_of_reserved(self: &Arc<Self>, topic: &str) {
        if topic.starts_with("bruit/") || topic != ALL_TOPICS && topic.contains('*') {
            self.log(level::WARNING, "bruit::node", || {
                format!("the topic {topic:?} is reserved: later versions refuse '*' inside a topic, and names that begin with \"bruit/\"")
            });
        }
    }

    /// Sends the answer of a message's handler, or its refusal to answer.
    pub(super) fn answer(self: &Arc<Self>, run: RunId, manner: Manner, said: AnswerContent<'_>) -> Result<()> {
        self.check()?;
        if let (Ok(data), Manner::Request { .. }) = (said, manner) {
            self.check_message(data)?;
        }
        let who = if matches!(manner, Manner::Request { .. }) { Who::Sender } else { Who::Application };
        self.call_as(who, |live, out, now| match manner {
            Manner::Request { id } => live.engine.reply(now, run, id, said, out),
            Manner::Query(query) => live.engine.answer_query(now, run, query, said, out),
            _ => Err(Error::new(Code::State, "this message expects no answer: only requests and queries do")),
        })?
    }

    /// Passes the answer to the waiting thread, which is woken after the lock, or queues it for its handler. True: it
    /// was queued for a handler.
    pub(super) fn wake_asker(&self, live: &mut Live, id: u64, answer: Result<Body>, wakes: &mut Vec<Wake>) -> bool {
        match live.askers.remove(&id) {
            Some(Asker::Thread(thread, waiter)) => wakes.push(Wake::Replied(thread, waiter, answer)),
            Some(Asker::Task(waiter)) => wakes.push(Wake::Answered(waiter, answer)),
            Some(Asker::Handler(f)) => {
                self.inbox.push_answer(f, answer);
                return true;
            }
            None => {}
        }
        false
    }

    pub(super) fn wake_writers(&self, live: &mut Live, to: &str, wakes: &mut Vec<Wake>) {
        let waiters = live.writers.remove(to).unwrap_or_default();
        wakes.extend(waiters.into_iter().map(Wake::Writable));
    }
}

/// Registers a wait for space in the queue to `to`.
pub(super) fn add_writer(live: &mut Live, to: &str) -> oneshot::Receiver<()> {
    let (tell, told) = oneshot::channel();
    live.writers.entry(to.into()).or_default().push(tell);
    told
}

/// The engine's timeout for a request.
fn request_timeout(wait: Wait) -> Result<Option<Duration>> {
    match wait {
        Wait::Now => Err(Error::new(Code::Invalid, "a request needs a timeout above 0; nothing was sent")),
        Wait::For(time) => Ok(Some(time.min(EVER))),
        Wait::Forever => Ok(None),
    }
}

pub(super) fn is_busy<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error { code: Code::Busy, .. }))
}

fn is_canceled<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error { code: Code::Canceled, .. }))
}
