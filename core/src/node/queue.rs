//! Queues of events or messages that an application reads at its own pace, in addition to the handlers.

use std::future::poll_fn;
use std::ops::Deref;
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use super::Shared;
use crate::delivery::inbox::{Bounds, Inbox, Item, Woke};
use crate::delivery::message::Message;
use crate::delivery::stream::Stream;
use crate::delivery::topics::Topics;
use crate::types::{NodeState, Wait};
use bruit_os::fork::{Born, forked};
use bruit_os::lock::{Mutex, MutexGuard};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::Body;
use bruit_proto::view::Event;

/// A bounded queue of events for one reader. If it is full, the oldest event is dropped, and one OVERFLOW event reports
/// how many were lost. Membership events are merged if the reader is behind. Dropping the queue unregisters it.
#[derive(Debug)]
pub struct EventQueue(Reader);

/// A queue of the messages under one topic, for one reader. A request in it counts as received by a handler; dropping
/// it without an answer answers it with E_NO_REPLY. If there is no space for a best-effort message, the oldest one is
/// dropped. Dropping the queue unregisters it.
#[derive(Debug)]
pub struct MessageQueue(Reader);

/// A queue of events and messages in the order of arrival, for one reader that calls the handlers itself, on a thread
/// outside this library, such as an interpreter's thread. Its topics may change. Its limits are those of [`EventQueue`]
/// and [`MessageQueue`].
#[derive(Debug)]
pub struct MixedQueue(Reader);

/// An item of a [`MixedQueue`].
#[derive(Debug)]
pub enum Heard {
    Event(Event),
    Message(Message),
    Stream(Stream),
    /// A broadcast to validate: [`Message::judge`] gives the verdict.
    Question(Message),
}

/// One reader's end of a queue.
pub struct Reader {
    queue: Option<Arc<Queue>>,
    node: Weak<Shared>,
    born: Born,
}

/// The kinds of input that a queue can take under a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Messages,
    Streams,
    /// Broadcasts that wait for a verdict of a validator.
    Verdicts,
}

pub(crate) struct Queue {
    /// Queues are numbered in the order of their creation, from 1.
    pub id: u64,
    /// The queue waits for its history, and gets no other broadcasts until then.
    pub is_late: AtomicBool,
    /// The kinds of events that the queue takes; 0 for a queue of messages.
    pub mask: u32,
    /// The topics of messages, of streams that members open, and of broadcasts to validate. A topic that was added
    /// twice is listed twice.
    topics: [Mutex<Topics<()>>; 3],
    pub inbox: Inbox,
}

impl Queue {
    pub fn next_id() -> u64 {
        static LAST: AtomicU64 = AtomicU64::new(1);
        LAST.fetch_add(1, Relaxed)
    }

    fn new(mask: u32, topic: Option<&str>, capacity: usize, bytes: usize) -> Queue {
        let queue = Queue {
            id: Queue::next_id(),
            is_late: AtomicBool::new(false),
            mask,
            topics: Default::default(),
            inbox: Inbox::new(Bounds { capacity, members: 0, bytes }, true),
        };
        topic.into_iter().for_each(|topic| queue.topics_of(Subject::Messages).add(topic, ()));
        queue
    }

    pub fn topics_of(&self, subject: Subject) -> MutexGuard<'_, Topics<()>> {
        self.topics[subject as usize].lock()
    }
}

impl EventQueue {
    pub fn try_next(&self) -> Option<Event> {
        if self.0.born.elsewhere() {
            return None;
        }
        self.inbox().noticed();
        self.inbox().pop()
    }

    /// The next event, for a task of any executor; `None` when the queue has ended.
    #[expect(clippy::should_implement_trait, reason = "an iterator would block the task")]
    pub fn next(&mut self) -> impl Future<Output = Option<Event>> + Send {
        poll_fn(|cx| self.0.poll(cx, || self.try_next()))
    }
}

impl MessageQueue {
    pub fn try_next(&self) -> Option<Message> {
        if self.0.born.elsewhere() {
            return None;
        }
        self.inbox().noticed();
        let message = self.inbox().pop_message();
        if let Some(node) = self.0.node.upgrade() {
            node.report_consumed();
        }
        message
    }

    /// The next message, for a task of any executor; `None` when the queue has ended.
    ///
    /// ```no_run
    /// # async fn f(node: bruit_core::Node) -> bruit_proto::Result<()> {
    /// let mut orders = node.message_queue("orders")?;
    /// while let Some(message) = orders.next().await {
    ///     println!("{} orders {:?}", message.sender(), message.data());
    /// }
    /// # Ok(()) }
    /// ```
    #[expect(clippy::should_implement_trait, reason = "an iterator would block the task")]
    pub fn next(&mut self) -> impl Future<Output = Option<Message>> + Send {
        poll_fn(|cx| self.0.poll(cx, || self.try_next()))
    }
}

impl MixedQueue {
    pub fn try_next(&self) -> Option<Heard> {
        if self.0.born.elsewhere() {
            return None;
        }
        self.inbox().noticed();
        let mut batch = Vec::with_capacity(1);
        self.inbox().pop_before(u64::MAX, 1, &mut batch);
        if let Some(node) = self.0.node.upgrade() {
            node.report_consumed();
        }
        batch.pop().and_then(|(_, item)| match item {
            Item::Event(event) => Some(Heard::Event(event)),
            Item::Message(message) => Some(Heard::Message(message)),
            Item::Stream(stream) => Some(Heard::Stream(stream)),
            Item::ToValidate(message) => Some(Heard::Question(message)),
            // These items go only to the inbox of the node itself.
            Item::Answer(..) | Item::Progress(..) | Item::Watch(_) => None,
        })
    }

    /// The next item, for a task of any executor; `None` when the queue has ended.
    #[expect(clippy::should_implement_trait, reason = "an iterator would block the task")]
    pub fn next(&mut self) -> impl Future<Output = Option<Heard>> + Send {
        poll_fn(|cx| self.0.poll(cx, || self.try_next()))
    }

    /// Adds a topic, or all topics (`"*"`): from now on the queue gets its messages. Each call needs a matching call of
    /// [`MixedQueue::ignore`].
    pub fn listen(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Messages)
    }

    /// The same for streams that members open.
    pub fn listen_to_streams(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Streams)
    }

    fn add(&self, topic: &str, subject: Subject) -> Result<()> {
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        if self.0.born.elsewhere() {
            return Err(forked());
        }
        self.0.change_topics(subject, topic, false);
        Ok(())
    }

    /// From now on the reader validates broadcasts of others under this topic, or under all (`"*"`). They arrive as
    /// [`Heard::Question`]; see [`Node::on_validate`](super::Node::on_validate). Each call needs one of
    /// [`MixedQueue::stop_validating`].
    pub fn validate(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Verdicts)?;
        self.0.node.upgrade().iter().for_each(Shared::update_validation);
        Ok(())
    }

    /// Ends [`MixedQueue::validate`]. Broadcasts that wait are accepted, unless others validate them as well.
    pub fn stop_validating(&self, topic: &str) {
        if !self.0.born.elsewhere() {
            self.0.change_topics(Subject::Verdicts, topic, true);
            self.0.node.upgrade().iter().for_each(Shared::update_validation);
        }
    }

    /// The name of [`MixedQueue::validate`] in 0.1.
    #[doc(hidden)]
    pub fn judge(&self, topic: &str) -> Result<()> {
        self.validate(topic)
    }

    /// The name of [`MixedQueue::stop_validating`] in 0.1.
    #[doc(hidden)]
    pub fn judge_no_more(&self, topic: &str) {
        self.stop_validating(topic);
    }

    /// Removes a topic. Messages that are in the queue already stay.
    pub fn ignore(&self, topic: &str) {
        self.remove(topic, Subject::Messages);
    }

    /// The same for streams.
    pub fn ignore_streams(&self, topic: &str) {
        self.remove(topic, Subject::Streams);
    }

    fn remove(&self, topic: &str, subject: Subject) {
        if !self.0.born.elsewhere() {
            self.0.change_topics(subject, topic, true);
        }
    }
}

impl Deref for EventQueue {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.0
    }
}

impl Deref for MessageQueue {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.0
    }
}

impl Deref for MixedQueue {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.0
    }
}

impl Reader {
    /// Waits for items. True if an item is waiting or the queue has ended; false at the end of `wait`, after a
    /// `wakeup`, and if a signal handler has run on this thread.
    pub fn wait(&self, wait: Wait) -> bool {
        self.born.elsewhere() || matches!(self.inbox().wait(wait.deadline()), Woke::Items | Woke::Closed)
    }

    fn poll<T>(&self, cx: &mut Context<'_>, try_next: impl Fn() -> Option<T>) -> Poll<Option<T>> {
        self.inbox().tasks().poll(cx, || {
            // In this order: after the end nothing is added.
            let is_over = self.is_closed();
            let next = try_next();
            if next.is_some() || is_over { Poll::Ready(next) } else { Poll::Pending }
        })
    }

    /// Ends a `wait` on another thread, or the next one. A signal handler may call it.
    pub fn wakeup(&self) {
        if !self.born.elsewhere() {
            self.inbox().wakeup();
        }
    }

    /// Closes the queue: nothing more is added, what is in it is dropped, and a waiting reader wakes up. Dropping the
    /// queue does the same.
    pub fn close(&self) {
        if !self.born.elsewhere() {
            self.end();
        }
    }

    /// Drops the remaining items here, outside of all locks, because that notifies the members that sent them and wait
    /// to send more.
    fn end(&self) {
        self.unregister();
        self.inbox().close();
        let mut left = Vec::new();
        loop {
            self.inbox().pop_before(u64::MAX, usize::MAX, &mut left);
            if left.is_empty() {
                break;
            }
            for (_, item) in left.drain(..) {
                match item {
                    Item::Stream(stream) => {
                        stream.refuse("the queue for this stream was closed before the application took the stream")
                    }
                    // Dropping a request answers it.
                    Item::Message(_)
                    | Item::ToValidate(_)
                    | Item::Event(_)
                    | Item::Answer(..)
                    | Item::Progress(..)
                    | Item::Watch(_) => {}
                }
            }
        }
        if let Some(node) = self.node.upgrade() {
            node.report_consumed();
        }
    }

    /// True if the queue is closed or the node has stopped. What is queued can still be taken, but nothing is added.
    pub fn is_closed(&self) -> bool {
        self.born.elsewhere() || self.inbox().is_closed()
    }

    /// How many items were dropped so far because the queue was full.
    pub fn lost(&self) -> u64 {
        if self.born.elsewhere() { 0 } else { self.inbox().losses().0 }
    }

    /// The number of items in the queue.
    pub fn len(&self) -> usize {
        if self.born.elsewhere() { 0 } else { self.inbox().len() }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A descriptor that is readable while items are waiting, and after the queue has ended. Never read or close it; it
    /// closes with the queue.
    pub fn fd(&self) -> Result<RawFd> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().fd().map_err(|e| Error::io("cannot make an event descriptor", &e))
    }

    /// [`Reader::fd`] as a descriptor that cannot outlive the queue, for everything that takes an `AsFd`.
    pub fn as_fd(&self) -> Result<BorrowedFd<'_>> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().as_fd().map_err(|e| Error::io("cannot make an event descriptor", &e))
    }

    /// For a reader of many queues, instead of a descriptor for each: calls `f` whenever an item has arrived, and when
    /// the queue has ended. The first `f` stays as long as the queue; later ones are ignored. It runs on threads of the
    /// library, so it may neither wait nor read the queue.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        if !self.born.elsewhere() {
            self.inbox().on_ready(Box::new(f));
        }
    }

    /// Adds a topic, or removes one (`gone`).
    fn change_topics(&self, subject: Subject, topic: &str, gone: bool) {
        let (queue, node) = (self.queue(), self.node.upgrade());
        // The lock of the node's queues comes first, because it is held while a queue is added or removed.
        let mut queues = node.as_ref().map(|node| node.queues.lock());
        let mut own = queue.topics_of(subject);
        if gone {
            own.remove(topic, &())
        } else {
            own.add(topic, ())
        }
        drop(own);
        queues.iter_mut().for_each(|queues| queues.change(queue, subject, topic, gone));
    }

    fn unregister(&self) {
        let (Some(queue), Some(node)) = (&self.queue, self.node.upgrade()) else { return };
        {
            let mut queues = node.queues.lock();
            if !queues.remove(queue) {
                return;
            }
            node.keep_losses(queue);
        }
        if queue.topics_of(Subject::Verdicts).names().next().is_some() {
            node.update_validation();
        }
    }

    pub(super) fn node(&self) -> Option<Arc<Shared>> {
        self.node.upgrade()
    }

    pub(super) fn id(&self) -> u64 {
        self.queue().id
    }

    fn queue(&self) -> &Queue {
        self.queue.as_ref().expect("taken in drop only")
    }

    fn inbox(&self) -> &Inbox {
        &self.queue().inbox
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reader")
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if self.born.elsewhere() {
            std::mem::forget((self.queue.take(), std::mem::take(&mut self.node)));
        } else {
            self.end();
        }
    }
}

impl Shared {
    pub(super) fn queue(self: &Arc<Self>, mask: u32, capacity: usize) -> Result<EventQueue> {
        has_room(capacity)?;
        self.add_queue(Queue::new(mask, None, capacity, 0)).map(EventQueue)
    }

    pub(super) fn message_queue(self: &Arc<Self>, topic: &str) -> Result<MessageQueue> {
        self.new_message_queue(topic, false)
    }

    pub(super) fn new_message_queue(self: &Arc<Self>, topic: &str, is_late: bool) -> Result<MessageQueue> {
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        let bytes = self.config.lock().inbox_bytes;
        let queue = Queue { is_late: AtomicBool::new(is_late), ..Queue::new(0, Some(topic), 1, bytes) };
        self.add_queue(queue).map(MessageQueue)
    }

    pub(super) fn mixed_queue(self: &Arc<Self>, mask: u32, capacity: usize) -> Result<MixedQueue> {
        has_room(capacity)?;
        let bytes = self.config.lock().inbox_bytes;
        self.add_queue(Queue::new(mask, None, capacity, bytes)).map(MixedQueue)
    }

    fn add_queue(self: &Arc<Self>, queue: Queue) -> Result<Reader> {
        self.check()?;
        let (queue, born) = (Arc::new(queue), Born::default());
        born.here();
        {
            let mut queues = self.queues.lock();
            // `stop` sets the state first, and then closes the queues that it finds.
            if self.state() >= NodeState::Stopped {
                return Err(self.why_not());
            }
            queues.add(queue.clone());
        }
        Ok(Reader { queue: Some(queue), node: Arc::downgrade(self), born })
    }
}

fn has_room(capacity: usize) -> Result<()> {
    match capacity {
        0 => Err(Error::new(Code::Invalid, "capacity 0: expected at least 1")),
        _ => Ok(()),
    }
}
