//! Queues of events and messages that the application reads at its own pace, as an alternative to handlers.

use std::future::poll_fn;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use crate::delivery::inbox::{Inbox, Item, Woke};
use crate::delivery::message::Message;
use crate::delivery::queue::{Queue, Subject};
use crate::delivery::stream::Stream;
use crate::node::{Node, Shared};
use crate::types::{NodeState, Wait};
use bruit_os::descriptors::{BorrowedDescriptor, RawDescriptor};
use bruit_os::fork::{Born, forked};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::Body;
use bruit_proto::view::Event;

/// A bounded event queue for one reader. Dropping it unsubscribes.
///
/// When it is full, the oldest event is dropped, and one OVERFLOW event reports how many were lost. Membership events
/// are coalesced if the reader falls behind.
#[derive(Debug)]
pub struct EventQueue(Reader);

/// A queue of one topic's messages, for one reader. Dropping it unsubscribes.
///
/// A queued request counts as handled; dropping it unanswered replies with `E_NO_REPLY`. When there is no space for a
/// best-effort message, the oldest one is dropped.
#[derive(Debug)]
pub struct MessageQueue(Reader);

/// A queue of events and messages in arrival order, for a reader that dispatches them itself, such as a language
/// binding. You can add and remove topics. The limits of [`EventQueue`] and [`MessageQueue`] apply.
#[derive(Debug)]
pub struct MixedQueue(Reader);

/// An item of a [`MixedQueue`].
#[derive(Debug)]
pub enum Heard {
    Event(Event),
    Message(Message),
    Stream(Stream),
    /// A broadcast to validate. Give the verdict with [`Message::judge`].
    Question(Message),
}

/// The reading end of a queue, with the operations that all queue types share.
pub struct Reader {
    queue: Option<Arc<Queue>>,
    node: Weak<Shared>,
    born: Born,
}

impl Node {
    /// Creates a separate event queue for one reader, in either dispatch mode.
    pub fn queue(&self, mask: u32, capacity: usize) -> Result<EventQueue> {
        check_capacity(capacity)?;
        self.add_queue(Queue::new(mask, None, capacity, 0)).map(EventQueue)
    }

    /// Creates a queue of the messages on a topic (`"*"` for all), for one reader.
    pub fn message_queue(&self, topic: &str) -> Result<MessageQueue> {
        self.add_message_queue(topic, false)
    }

    /// Like [`Node::message_queue`], with the replay of [`Node::on_message_with_history`].
    pub fn message_queue_with_history(&self, topic: &str) -> Result<MessageQueue> {
        let (shared, queue) = (self.shared(), self.add_message_queue(topic, true)?);
        shared.delivery.late_listeners.add(queue.id(), topic, None);
        shared.begin_replays();
        Ok(queue)
    }

    /// Creates a queue for one reader that interleaves, in arrival order, the event kinds in `mask` and the messages on
    /// the topics that you add to it.
    pub fn mixed_queue(&self, mask: u32, capacity: usize) -> Result<MixedQueue> {
        check_capacity(capacity)?;
        let bytes = self.shared().config.lock().inbox_bytes;
        self.add_queue(Queue::new(mask, None, capacity, bytes)).map(MixedQueue)
    }

    fn add_message_queue(&self, topic: &str, is_late: bool) -> Result<MessageQueue> {
        // Validates the topic.
        Body::new(topic, &[])?;
        let bytes = self.shared().config.lock().inbox_bytes;
        let mut queue = Queue::new(0, Some(topic), 1, bytes);
        queue.is_late = AtomicBool::new(is_late);
        self.add_queue(queue).map(MessageQueue)
    }

    fn add_queue(&self, queue: Queue) -> Result<Reader> {
        let shared = self.shared();
        shared.check()?;
        let (queue, born) = (Arc::new(queue), Born::default());
        born.here();
        if !shared.delivery.queues.add(queue.clone(), || shared.state() >= NodeState::Stopped) {
            return Err(shared.state_error());
        }
        shared.on_subscribed();
        Ok(Reader { queue: Some(queue), node: Arc::downgrade(shared), born })
    }
}

impl EventQueue {
    /// Returns the next event without blocking, or `None` if the queue is empty.
    pub fn try_next(&self) -> Option<Event> {
        if self.0.born.elsewhere() {
            return None;
        }
        self.inbox().noticed();
        self.inbox().pop()
    }

    /// Resolves to the next event, or `None` once the queue has ended. Works with any executor.
    #[expect(clippy::should_implement_trait, reason = "an iterator would block the task")]
    pub fn next(&mut self) -> impl Future<Output = Option<Event>> + Send {
        poll_fn(|cx| self.0.poll(cx, || self.try_next()))
    }
}

impl MessageQueue {
    /// Returns the next message without blocking, or `None` if the queue is empty.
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

    /// Resolves to the next message, or `None` once the queue has ended. Works with any executor.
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
    /// Returns the next item without blocking, or `None` if the queue is empty.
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

    /// Resolves to the next item, or `None` once the queue has ended. Works with any executor.
    #[expect(clippy::should_implement_trait, reason = "an iterator would block the task")]
    pub fn next(&mut self) -> impl Future<Output = Option<Heard>> + Send {
        poll_fn(|cx| self.0.poll(cx, || self.try_next()))
    }

    /// Subscribes to a topic (`"*"` for all). Subscriptions are counted: undo each with a call to
    /// [`MixedQueue::ignore`].
    pub fn listen(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Messages)
    }

    /// Allocates a listener ID for [`MixedQueue::listen_with_history`].
    pub fn late_listener(&self) -> u64 {
        Queue::next_id()
    }

    /// Like [`MixedQueue::listen`], but also replays the topic's history.
    ///
    /// [`Message::history_of`] identifies replayed broadcasts, and an empty message ([`Message::is_end_of_history`])
    /// ends the replay. The queue also receives all new broadcasts; those that arrive before the end marker are in the
    /// history too.
    pub fn listen_with_history(&self, topic: &str, listener: u64) -> Result<()> {
        self.listen(topic)?;
        if let Some(node) = self.0.node.upgrade() {
            node.delivery.late_listeners.add(listener, topic, Some(self.id()));
            node.begin_replays();
        }
        Ok(())
    }

    /// Like [`MixedQueue::listen`], for incoming streams.
    pub fn listen_to_streams(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Streams)
    }

    fn add(&self, topic: &str, subject: Subject) -> Result<()> {
        // Validates the topic.
        Body::new(topic, &[])?;
        if self.0.born.elsewhere() {
            return Err(forked());
        }
        self.0.change_topic(subject, topic, false);
        self.0.node.upgrade().iter().for_each(|node| node.on_subscribed());
        Ok(())
    }

    /// Makes the reader a validator of other members' broadcasts on a topic (`"*"` for all). They arrive as
    /// [`Heard::Question`]; see [`Node::on_validate`]. Undo each call with
    /// [`MixedQueue::stop_validating`].
    pub fn validate(&self, topic: &str) -> Result<()> {
        self.add(topic, Subject::Verdicts)?;
        self.0.node.upgrade().iter().for_each(|node| node.update_validation());
        Ok(())
    }

    /// Undoes [`MixedQueue::validate`]. Pending broadcasts are accepted, unless they have other validators.
    pub fn stop_validating(&self, topic: &str) {
        if !self.0.born.elsewhere() {
            self.0.change_topic(Subject::Verdicts, topic, true);
            self.0.node.upgrade().iter().for_each(|node| node.update_validation());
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

    /// Unsubscribes from a topic. Messages that are already queued remain.
    pub fn ignore(&self, topic: &str) {
        self.remove(topic, Subject::Messages);
    }

    /// Like [`MixedQueue::ignore`], for incoming streams.
    pub fn ignore_streams(&self, topic: &str) {
        self.remove(topic, Subject::Streams);
    }

    fn remove(&self, topic: &str, subject: Subject) {
        if !self.0.born.elsewhere() {
            self.0.change_topic(subject, topic, true);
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
    /// Waits until an item is queued or the queue has ended. Returns false if `wait` expires, [`Reader::wakeup`] is
    /// called, or a signal handler runs on this thread.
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

    /// Interrupts the current or next [`Reader::wait`]. Async-signal-safe.
    pub fn wakeup(&self) {
        if !self.born.elsewhere() {
            self.inbox().wakeup();
        }
    }

    /// Closes the queue, drops its contents and wakes its reader. Dropping the queue does the same.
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

    /// Returns whether the queue is closed or the node has stopped. You can still take queued items, but no more
    /// arrive.
    pub fn is_closed(&self) -> bool {
        self.born.elsewhere() || self.inbox().is_closed()
    }

    /// Returns the number of items dropped because the queue was full.
    pub fn lost(&self) -> u64 {
        if self.born.elsewhere() { 0 } else { self.inbox().losses().0 + self.inbox().shed() }
    }

    /// The number of items in the queue.
    pub fn len(&self) -> usize {
        if self.born.elsewhere() { 0 } else { self.inbox().len() }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a file descriptor that is readable while items are queued, and after the queue has ended. Never read or
    /// close it; it closes with the queue.
    pub fn fd(&self) -> Result<RawDescriptor> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Like [`Reader::fd`], but borrows the descriptor from the queue, for APIs that take an `AsFd`.
    pub fn as_fd(&self) -> Result<BorrowedDescriptor<'_>> {
        if self.born.elsewhere() {
            return Err(forked());
        }
        self.inbox().as_fd().map_err(|e| Error::io("cannot create an event descriptor", &e))
    }

    /// Sets a callback for each arrival and for the end of the queue, so that you can multiplex many queues without a
    /// descriptor each. Only the first callback is kept. It runs on bruit's threads, and must neither block nor read
    /// the queue.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        if !self.born.elsewhere() {
            self.inbox().on_ready(Box::new(f));
        }
    }

    /// Adds a topic, or removes it if `remove` is set.
    fn change_topic(&self, subject: Subject, topic: &str, remove: bool) {
        match self.node.upgrade() {
            Some(node) => node.delivery.queues.change_topic(self.queue(), subject, topic, remove),
            None => self.queue().change_topic(subject, topic, remove),
        }
    }

    fn unregister(&self) {
        let (Some(queue), Some(node)) = (&self.queue, self.node.upgrade()) else { return };
        if node.delivery.queues.remove(queue, &node.tally)
            && queue.topics_of(Subject::Verdicts).names().next().is_some()
        {
            node.update_validation();
        }
    }

    fn id(&self) -> u64 {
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

fn check_capacity(capacity: usize) -> Result<()> {
    match capacity {
        0 => Err(Error::new(Code::Invalid, "capacity 0: expected at least 1")),
        _ => Ok(()),
    }
}
