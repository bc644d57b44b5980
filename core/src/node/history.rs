//! Broadcast replay: handlers and queues that first receive the broadcasts that the cluster still retains.
//!
//! The engine queues the history among the other messages, followed by an end marker, for that listener alone. The
//! listener gets live broadcasts only after the marker. Direct messages reach it immediately.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::*};

use super::deliver::give;
use super::queue::Subject;
use super::{MessageQueue, MixedQueue, Node, Queue, Shared};
use crate::delivery::inbox::Inbox;
use crate::delivery::message::{Message, MessageFn};
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;
use bruit_proto::message::{Body, Delivery, Listener, Manner};
use bruit_proto::outbox::Outbox;

/// The listeners that wait for their history.
#[derive(Default)]
pub(super) struct LateListeners {
    /// How many there are. Without any, messages take the short way.
    count: AtomicUsize,
    /// Those that the engine does not know yet, because the node has not started.
    new: Mutex<Vec<(Listener, String)>>,
    /// Listeners that read a queue together with others, and the number of that queue.
    of_queues: Mutex<BTreeMap<u64, u64>>,
}

impl LateListeners {
    pub fn any(&self) -> bool {
        self.count.load(Acquire) > 0
    }
}

impl Node {
    /// Like [`Node::on_message`], but first replays the topic's broadcasts that the cluster still retains, including
    /// those sent before this node started. Each arrives once, with its usual ordering guarantee. New broadcasts are
    /// held back until the replay ends, which takes a moment on a node that has just joined.
    pub fn on_message_with_history(&self, topic: &str, f: Box<dyn FnMut(&Message) + Send>) -> Result<u64> {
        self.shared().on_message_with_history(topic, f)
    }

    /// Like [`Node::message_queue`], with the replay of [`Node::on_message_with_history`].
    pub fn message_queue_with_history(&self, topic: &str) -> Result<MessageQueue> {
        self.shared().message_queue_with_history(topic)
    }

    /// Returns the broadcasts on a topic (`"*"` for all) that this node retains for members that missed them, including
    /// its own, oldest first.
    ///
    /// A node that has just joined has only what it has received or replayed. The messages count towards `inbox_bytes`.
    pub fn kept(&self, topic: &str) -> Result<Vec<Message>> {
        let shared = self.shared();
        shared.check()?;
        // Refuses an invalid topic.
        Body::new(topic, &[])?;
        let kept = shared.call(|live, _, now| live.engine.kept(now, topic))?;
        Ok(kept.into_iter().map(|delivery| Message::new(delivery, shared.host())).collect())
    }
}

impl MixedQueue {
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
        if let Some(node) = self.node() {
            node.late_listeners.of_queues.lock().insert(listener, self.id());
            node.expect_history(listener, topic);
        }
        Ok(())
    }
}

impl Shared {
    fn on_message_with_history(self: &Arc<Self>, topic: &str, f: MessageFn) -> Result<u64> {
        let id = self.listen(topic, |from| self.callbacks.listen_late(topic, from, f))?;
        self.expect_history(id, topic);
        Ok(id)
    }

    fn message_queue_with_history(self: &Arc<Self>, topic: &str) -> Result<MessageQueue> {
        let queue = self.new_message_queue(topic, true)?;
        self.expect_history(queue.id(), topic);
        Ok(queue)
    }

    /// Asks the engine for the history of a listener that has just been registered.
    fn expect_history(self: &Arc<Self>, id: u64, topic: &str) {
        let listener = Listener::new(NonZeroU64::new(id).expect("listeners are numbered from 1"));
        self.late_listeners.count.fetch_add(1, AcqRel);
        self.late_listeners.new.lock().push((listener, topic.into()));
        self.begin_histories();
    }

    /// If the node has not started, this happens at its start.
    pub(super) fn begin_histories(self: &Arc<Self>) {
        let _ = self.call(|live, out, now| {
            for (listener, topic) in std::mem::take(&mut *self.late_listeners.new.lock()) {
                live.engine.add_late_listener(now, listener, &topic, out);
            }
        });
    }

    /// Called under the lock, in place of the short way: queues messages while there are late listeners.
    pub(super) fn queue_with_histories(self: &Arc<Self>, out: &mut Outbox) {
        for delivery in out.messages.drain(..) {
            match delivery.passage.listener {
                Some(listener) => self.queue_history(listener, delivery),
                None => self.queue_for_all(delivery),
            }
        }
    }

    /// A message of a history, or its end, for one listener. If the listener is gone, the message is dropped. Dropping a
    /// broadcast does not call the engine.
    fn queue_history(self: &Arc<Self>, listener: Listener, delivery: Delivery) {
        let (id, is_end) = (listener.0.get(), delivery.is_end_of_history());
        let message = Message::new(delivery, self.host());
        let mut queues = self.queues.lock();
        let shared_queue = match is_end {
            true => self.late_listeners.of_queues.lock().remove(&id),
            false => self.late_listeners.of_queues.lock().get(&id).copied(),
        };
        if is_end {
            self.late_listeners.count.fetch_sub(1, AcqRel);
            queues.get(id).into_iter().for_each(|queue| queue.is_late.store(false, Release));
            self.callbacks.end_history(id, self.inbox.mark());
        }
        if let Some(queue) = queues.ring(shared_queue.unwrap_or(id)).filter(|_| !is_end || shared_queue.is_some()) {
            queue.inbox.push_messages([message]);
        } else if !is_end && self.callbacks.has(id) {
            self.inbox.push_messages([message]);
        }
    }

    fn queue_for_all(self: &Arc<Self>, delivery: Delivery) {
        let is_broadcast = matches!(delivery.manner, Manner::Broadcast { .. });
        let message = Message::new(delivery, self.host());
        let (mut queues, mut takers) = (self.queues.lock(), Vec::new());
        queues.give_to(Subject::Messages, message.topic(), &mut takers);
        takers.retain(|queue| !is_broadcast || !queue.is_late.load(Acquire));
        let own = self.callbacks.listeners().any_for(message.topic()).then_some(&self.inbox);
        let push = |inbox: &Inbox, message| inbox.push_messages([message]);
        match takers.is_empty() && own.is_none() {
            // It is in the history that the only listener will get.
            true if is_broadcast => {}
            true => push(&self.inbox, message),
            false => give(takers.iter().map(|queue| &queue.inbox).chain(own), message, push),
        }
    }
}
