//! Senders that are blocked by backpressure, and the detection of deadlocks between two members' callbacks.
//!
//! While a callback is blocked, its node tells the destination so in a TOPIC frame. If a callback there is blocked on
//! this node, and only callbacks consume the two topics, neither wait can end. Cycles of three or more members are not
//! detected, and time out.

use super::Wake;
use crate::delivery::oneshot;
use crate::delivery::router::Router;
use bruit_proto::engine::Engine;
use bruit_proto::outbox::Outbox;
use bruit_proto::sorted::SortedMap;

#[derive(Default)]
pub(crate) struct Senders {
    /// By destination.
    waiting: SortedMap<String, Vec<oneshot::Sender<()>>>,
    callback: Option<BlockedCallback>,
}

/// A callback of this node that waits for space at another member.
struct BlockedCallback {
    to: Box<str>,
    topic: Box<str>,
    is_deadlocked: bool,
}

impl Senders {
    /// Returns a channel that completes when the queue to `to` has space.
    pub fn block(&mut self, to: &str) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        self.waiting.entry(to.into()).or_default().push(tx);
        rx
    }

    /// Removes the senders that have timed out. They would otherwise accumulate while a queue stays full.
    pub fn prune(&mut self) {
        self.waiting.values_mut().for_each(|all| all.retain(oneshot::Sender::is_awaited));
        self.waiting.retain(|_, all| !all.is_empty());
    }

    pub fn on_writable(&mut self, to: &str, wakes: &mut Vec<Wake>) {
        wakes.extend(self.waiting.remove(to).unwrap_or_default().into_iter().map(Wake::Writable));
    }

    /// Tells `to` that a callback is blocked on it. Returns true instead if that is known to be a deadlock.
    pub fn block_callback(&mut self, engine: &mut Engine, to: &str, topic: &str, out: &mut Outbox) -> bool {
        if self.callback.as_ref().is_some_and(|blocked| blocked.is_deadlocked) {
            return true;
        }
        self.callback = Some(BlockedCallback { to: to.into(), topic: topic.into(), is_deadlocked: false });
        engine.say_stuck(to, topic, false, out);
        false
    }

    pub fn unblock_callback(&mut self) {
        self.callback = None;
    }

    /// A callback of `by` is blocked until this node consumes more of `topic`. `is_answer` means that the member is
    /// answering our own notice, so the topic that our callback is blocked on goes only to callbacks there.
    pub fn on_stuck(
        &mut self,
        engine: &mut Engine,
        router: &Router,
        (by, topic): (&str, &str),
        is_answer: bool,
        out: &mut Outbox,
    ) {
        let Some(blocked) = self.callback.as_mut().filter(|blocked| *blocked.to == *by) else { return };
        if !router.is_only_for_callbacks(topic) {
            return;
        }
        if is_answer {
            blocked.is_deadlocked = true;
        } else {
            engine.say_stuck(by, &blocked.topic, true, out);
        }
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.waiting.values().map(Vec::len).sum()
    }
}
