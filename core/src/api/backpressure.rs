//! Sends that block while a queue is full.
//!
//! A node runs one callback at a time, so a blocking send in a callback can deadlock: locally, if the queue is full of
//! messages for callbacks, or with another member ([`senders`](crate::pending::senders)). Such a call fails with
//! `E_DEADLOCK`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

use crate::delivery::oneshot;
use crate::delivery::task::block_on;
use crate::node::turn::Origin;
use crate::node::{Live, Shared};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Now};

/// How often a blocked callback checks for a deadlock. The check is nearly free, and the delay is not noticeable.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Retries whenever the queue to `to` has space. For broadcasts, `to` is this node.
pub(super) fn send_blocking<T>(
    node: &Arc<Shared>,
    origin: Origin,
    to: &str,
    wait: Wait,
    mut send: impl FnMut(&mut Live, Now, &mut Outbox) -> Result<T>,
) -> Result<T> {
    node.check()?;
    // Most calls need not wait, and so need not read the clock.
    let mut deadline = None;
    loop {
        let mut blocked = None;
        let called = node.call_as(origin, |live, out, now| {
            let sent = send(live, now, out);
            if wait != Wait::Now && is_busy(&sent) {
                blocked = Some(live.pending.senders.block(to));
            }
            sent
        });
        // After a wait, report that the node was stopped during the call, not that it is unusable.
        let sent = called.map_err(|error| if deadline.is_some() { node.interrupted() } else { error })?;
        let Some(rx) = blocked else { return sent };
        if !block_on(await_writable(node, rx, *deadline.get_or_insert_with(|| wait.deadline())))? {
            return sent;
        }
    }
}

/// Awaits space in a queue. Returns false if the deadline passes first.
pub(super) async fn await_writable(
    node: &Arc<Shared>,
    rx: oneshot::Receiver<()>,
    deadline: Option<Clock>,
) -> Result<bool> {
    let received = rx.receive(deadline).await;
    drop(rx);
    match received {
        Ok(()) => Ok(true),
        Err(RecvTimeoutError::Timeout) => {
            node.peek(|live| live.pending.senders.prune());
            Ok(false)
        }
        Err(RecvTimeoutError::Disconnected) => Err(node.interrupted()),
    }
}

/// Calls `send` until there is space, and returns `E_DEADLOCK` as soon as it is clear that there never will be.
pub(super) fn send_in_callback<T>(
    node: &Arc<Shared>,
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
        if let Some(text) = describe_deadlock(node, to, topic) {
            // A reader may have emptied the queue before the check, which then saw only this callback's own message.
            let sent = send(Wait::Now);
            break if is_busy(&sent) { Err(Error::new(Code::Deadlock, text)) } else { sent };
        }
        let left = deadline.map_or(CHECK_INTERVAL, |at| clock::until(at).min(CHECK_INTERVAL));
        if left.is_zero() {
            break sent;
        }
        slice = Wait::For(left);
    };
    if slice != Wait::Now {
        node.peek(|live| live.pending.senders.unblock_callback());
    }
    sent
}

fn describe_deadlock(node: &Arc<Shared>, to: &str, topic: &str) -> Option<String> {
    if to == &*node.name() {
        let text = "this node's queue is full of messages for its callbacks, and waiting in a callback would deadlock: nothing was sent";
        return waits_for_callbacks(node, topic).then(|| text.into());
    }
    let is_deadlocked = node.call(|live, out, _| live.pending.senders.block_callback(&mut live.engine, to, topic, out));
    let text = || {
        format!(
            "this callback waits for space at {to}, where a callback waits for space at this node: nothing was sent. Send \
             without waiting, or from another thread"
        )
    };
    is_deadlocked.is_ok_and(|is_deadlocked| is_deadlocked).then(text)
}

/// Returns whether most unread bytes, of this topic or of all, are for this node's callbacks, in which case
/// only a callback can free space.
fn waits_for_callbacks(node: &Arc<Shared>, topic: &str) -> bool {
    let unread = node.peek(|live| (live.engine.backlog_of(topic), live.engine.backlog()));
    let (of_topic, all) = node.delivery.inbox.weights(topic);
    let in_hand = node.delivery.callbacks.in_hand.load(Relaxed);
    unread.is_some_and(|unread| 2 * (of_topic + in_hand) > unread.0 || 2 * (all + in_hand) > unread.1)
}

pub(super) fn is_busy<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error { code: Code::Busy, .. }))
}
