//! Detects callbacks that block on queue space that only callbacks can free.
//!
//! A node runs one callback at a time, so a blocking send in a callback can deadlock:
//!
//! - locally, if the queue is full of messages for callbacks;
//! - with another member, whose callback is blocked on this node. Each node tells the other, in a TOPIC frame, that its
//!   callback is blocked and whether callbacks consume the topic that the other is blocked on.
//!
//! Such a call fails. Cycles of three or more members are not detected, and end in a timeout.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant as Clock;

use super::messages::is_busy;
use super::queue::Subject;
use super::{Live, Shared};
use crate::types::Wait;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Duration;

/// How often a waiting callback checks whether space can still become free. Chosen: the check costs next to nothing,
/// and a person does not notice the delay.
const LOOK: Duration = Duration::from_millis(100);

/// A callback of this node that waits for space at another member.
pub(super) struct Blocked {
    to: Box<str>,
    topic: Box<str>,
    /// The other member waits for this very callback, so the wait cannot end.
    is_in_vain: bool,
}

impl Shared {
    /// Calls `send` until there is space, and returns `E_DEADLOCK` as soon as it is clear that there never will be.
    pub(super) fn send_in_callback<T>(
        self: &Arc<Self>,
        to: &str,
        topic: &str,
        wait: Wait,
        send: impl Fn(Wait) -> Result<T>,
    ) -> Result<T> {
        let (deadline, mut slice) = (wait.deadline(), Wait::Now);
        let sent = loop {
            let sent = send(slice);
            if !is_busy(&sent) {
                break sent;
            }
            if let Some(text) = self.why_in_vain(to, topic) {
                break Err(Error::new(Code::Deadlock, text));
            }
            let left = deadline.map_or(LOOK, |at| at.saturating_duration_since(Clock::now()).min(LOOK));
            if left.is_zero() {
                break sent;
            }
            slice = Wait::For(left);
        };
        if slice != Wait::Now {
            self.peek(|live| live.blocked = None);
        }
        sent
    }

    fn why_in_vain(self: &Arc<Self>, to: &str, topic: &str) -> Option<String> {
        if to == &*self.name() {
            let text = "this node's queue is full of messages for its callbacks, and waiting in a callback would deadlock: nothing was sent";
            return self.waits_for_callbacks(topic).then(|| text.into());
        }
        let is_in_vain = self.call(|live, out, _| {
            if live.blocked.as_ref().is_some_and(|blocked| blocked.is_in_vain) {
                return true;
            }
            live.blocked = Some(Blocked { to: to.into(), topic: topic.into(), is_in_vain: false });
            live.engine.say_stuck(to, topic, false, out);
            false
        });
        let text = || {
            format!(
                "this callback waits for space at {to}, where a callback waits for space at this node: nothing was sent. Send \
                 without waiting, or from another thread"
            )
        };
        is_in_vain.is_ok_and(|is_in_vain| is_in_vain).then(text)
    }

    /// True if most of what the application has not read, of this topic or of all topics, is for callbacks of this
    /// node. Then only a callback can free space.
    fn waits_for_callbacks(self: &Arc<Self>, topic: &str) -> bool {
        let unread = self.peek(|live| (live.engine.backlog_of(topic), live.engine.backlog()));
        let (of_topic, all) = self.inbox.weights(topic);
        let in_hand = self.callbacks.in_hand.load(Relaxed);
        unread.is_some_and(|unread| 2 * (of_topic + in_hand) > unread.0 || 2 * (all + in_hand) > unread.1)
    }

    /// Called under the lock: a callback of member `by` waits until this node consumes more of `topic`. `is_answer`
    /// means that the member answers our own notice: the messages that our callback waits for go to callbacks there,
    /// too.
    pub(super) fn on_stuck(&self, live: &mut Live, by: &str, topic: &str, is_answer: bool, out: &mut Outbox) {
        let Some(blocked) = live.blocked.as_mut().filter(|blocked| *blocked.to == *by) else { return };
        let is_for_callbacks =
            self.callbacks.listeners().any_for(topic) && !self.queues.lock().any_for(Subject::Messages, topic);
        if !is_for_callbacks {
            return;
        }
        if is_answer {
            blocked.is_in_vain = true;
        } else {
            live.engine.say_stuck(by, &blocked.topic, true, out);
        }
    }
}
