//! Sending and receiving messages and broadcasts, and validating and replaying broadcasts.

use super::backpressure::{send_blocking, send_in_callback};
use crate::delivery::host::downgrade;
use crate::delivery::message::Message;
use crate::node::turn::Origin;
use crate::node::{Live, Node};
use crate::types::Wait;
use bruit_proto::engine::{self, Sending};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::{Body, ToAll, Verdict};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;
use bruit_proto::view::Filter;

/// Messages of this size or more have their size checked before they are copied.
const LARGE: usize = 64 << 10;

/// The most broadcasts in one call. Chosen to hold the engine's lock for about ten milliseconds.
const BATCH_MAX: usize = 16_384;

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
    /// The other live members that have this tag, written as in a [`Filter`].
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
        let (shared, body) = (self.shared(), self.copy(topic, data)?);
        let send = |wait| {
            send_blocking(shared, Origin::Sender, to, wait, |live, now, out| {
                live.engine.send(now, to, body.clone(), how, out)
            })
        };
        match wait != Wait::Now && shared.delivery.callbacks.inside() {
            true => send_in_callback(shared, to, body.topic(), wait, send),
            false => send(wait),
        }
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
    pub(super) fn copy(&self, topic: &str, data: &[u8]) -> Result<Body> {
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
        send_blocking(shared, Origin::Application, &shared.name(), wait, |live, now, out| {
            live.engine.broadcast(now, body.clone(), how, out)
        })
    }

    /// Broadcasts several messages, each a topic and its data, in shared packets. Returns their sequence numbers.
    ///
    /// It sends all or none, and fails like [`Node::broadcast`]. `E_TOO_BIG` also means more than 16,384 messages, or
    /// more bytes than a quarter of `link_queue` or half of `broadcast_window`. Receivers get the messages one by one.
    pub fn broadcast_many(&self, messages: &[(&str, &[u8])], how: ToAll, wait: Wait) -> Result<Vec<u64>> {
        let shared = self.shared();
        shared.check()?;
        if messages.len() > BATCH_MAX {
            let text =
                format!("a batch of {} broadcasts: expected at most {BATCH_MAX}; nothing was sent", messages.len());
            return Err(Error::new(Code::TooBig, text));
        }
        messages.iter().try_for_each(|(topic, data)| shared.check_broadcast(topic.len() + data.len()))?;
        let bodies = messages.iter().map(|(topic, data)| Body::new(topic, data)).collect::<Result<Vec<_>>>()?;
        send_blocking(shared, Origin::Application, &shared.name(), wait, |live, now, out| {
            live.engine.broadcast_many(now, bodies.clone(), how, out)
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
        send_blocking(shared, Origin::Application, &shared.name(), wait, |live, now, out| {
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

    /// Registers a handler for the messages on a topic (`"*"` for all). Returns an ID for [`Node::unsubscribe`].
    ///
    /// All matching handlers run, in registration order, and the first reply answers a request. `f` is dropped exactly
    /// once: after its last call returns, or immediately if registration fails.
    pub fn on_message(&self, topic: &str, f: Box<dyn FnMut(&Message) + Send>) -> Result<u64> {
        self.add_handler(Some(topic), |callbacks, from| callbacks.listen(topic, from, f))
    }

    /// Like [`Node::on_message`], but first replays the topic's broadcasts that the cluster still retains, including
    /// those sent before this node started. Each arrives once, with its usual ordering guarantee. New broadcasts are
    /// held back until the replay ends, which takes a moment on a node that has just joined.
    pub fn on_message_with_history(&self, topic: &str, f: Box<dyn FnMut(&Message) + Send>) -> Result<u64> {
        let id = self.add_handler(Some(topic), |callbacks, from| callbacks.listen_late(topic, from, f))?;
        self.shared().delivery.late_listeners.add(id, topic, None);
        self.shared().begin_replays();
        Ok(id)
    }

    /// Returns the broadcasts on a topic (`"*"` for all) that this node retains for members that missed them, including
    /// its own, oldest first.
    ///
    /// A node that has just joined has only what it has received or replayed. The messages count towards `inbox_bytes`.
    pub fn kept(&self, topic: &str) -> Result<Vec<Message>> {
        let shared = self.shared();
        shared.check()?;
        // Validates the topic.
        Body::new(topic, &[])?;
        let kept = shared.call(|live, _, now| live.engine.kept(now, topic))?;
        Ok(kept.into_iter().map(|delivery| Message::new(delivery, downgrade(shared))).collect())
    }

    /// Registers a validator for other members' broadcasts on a topic (`"*"` for all). A rejected broadcast is neither
    /// delivered nor forwarded. All matching validators must accept, and a panic counts as a rejection.
    ///
    /// The validator runs with the other handlers. Without a verdict within `validation_timeout`, the node announces
    /// the broadcast to its peers, but sends the content only on request. [`Node::unsubscribe`] removes the validator
    /// and accepts pending broadcasts.
    pub fn on_validate(&self, topic: &str, f: Box<dyn FnMut(&Message) -> Verdict + Send>) -> Result<u64> {
        let id = self.add_handler(Some(topic), |callbacks, _| callbacks.validate(topic, f))?;
        self.shared().update_validation();
        Ok(id)
    }
}

fn submit(live: &mut Live, now: Now, parcel: &Parcel<'_>, out: &mut Outbox) -> Result<Sent> {
    let Parcel { to, body, how } = parcel;
    match to {
        To::Member(name) => live.engine.send(now, name, body.clone(), *how, out).map(Sent::ToMember),
        To::Members(names) => Ok(submit_each(live, now, names.iter().copied(), parcel, out)),
        To::Holders(tag) => {
            let (view, filter) = (live.engine.view(now), Filter::new(&[tag])?);
            let holders = view.members.iter().filter(|member| !member.is_local && filter.matches(member));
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
