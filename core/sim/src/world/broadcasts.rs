//! Tracks which nodes have received each simulated broadcast.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::{NodeIndex, World};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::message::{Body, ToAll};
use bruit_proto::rng::mix;
use bruit_proto::time::Instant;

/// The number of a message that [`World::publish`] has sent.
pub type MessageIndex = usize;

#[derive(Default)]
pub(super) struct Published {
    messages: Vec<BTreeMap<NodeIndex, Instant>>,
    places: BTreeMap<(RunId, u64), MessageIndex>,
}

impl World {
    /// Broadcasts from node `i` and tracks which nodes receive the message. Fails like
    /// `Engine::broadcast`.
    pub fn publish(&mut self, i: NodeIndex, topic: &str, data: &[u8]) -> Result<MessageIndex> {
        Ok(self.publish_many(i, &[(topic, data)])?[0])
    }

    /// Broadcasts several messages from node `i`, each with a topic and data. On error, none is sent. Returns `E_STATE`
    /// if the node is down.
    pub fn publish_many(&mut self, i: NodeIndex, messages: &[(&str, &[u8])]) -> Result<Vec<MessageIndex>> {
        if !self.is_up(i) {
            return Err(Error::new(Code::State, format!("{} is down; nothing was sent", self.name(i))));
        }
        let bodies = messages.iter().map(|(topic, data)| Body::new(topic, data)).collect::<Result<Vec<Body>>>()?;
        let numbers = self.call(i, |engine, now, out| engine.broadcast_many(now, bodies, ToAll::default(), out))?;
        let (run, now) = (self.run_id(i), self.now().mono);
        let publish = |number| {
            let Published { messages, places } = &mut self.published;
            messages.push(BTreeMap::from([(i, now)]));
            places.insert((run, number), messages.len() - 1);
            messages.len() - 1
        };
        Ok(numbers.into_iter().map(publish).collect())
    }

    /// When each node received the message. The sender has it from the start, and a restarted node loses it.
    pub fn received_at(&self, message: MessageIndex) -> &BTreeMap<NodeIndex, Instant> {
        &self.published.messages[message]
    }

    /// How many messages were published.
    pub fn messages_published(&self) -> usize {
        self.published.messages.len()
    }

    /// The nodes that are up and know the message.
    pub fn known_by(&self, message: MessageIndex) -> Vec<NodeIndex> {
        self.received_at(message).keys().copied().filter(|&i| self.is_up(i)).collect()
    }

    /// The nodes that are up and do not know the message.
    pub fn unknown_by(&self, message: MessageIndex) -> Vec<NodeIndex> {
        let known = self.received_at(message);
        (0..self.len()).filter(|i| self.is_up(*i) && !known.contains_key(i)).collect()
    }

    /// How many nodes are up and do not know the message.
    pub fn missing_count(&self, message: MessageIndex) -> usize {
        self.unknown_by(message).len()
    }

    /// Whether all nodes that are up know the message. False if no node is up.
    pub fn all_know(&self, message: MessageIndex) -> bool {
        !self.known_by(message).is_empty() && self.missing_count(message) == 0
    }

    /// Node `i` delivers a broadcast to its application.
    pub(super) fn on_broadcast(&mut self, i: NodeIndex, run: RunId, number: u64) {
        self.trace = mix(self.trace ^ run.get() ^ number.rotate_left(32) ^ self.now.as_nanos());
        self.fates.new_messages += u64::from(run != self.nodes[i].run);
        let Published { messages, places } = &mut self.published;
        if let Some(&message) = places.get(&(run, number)) {
            messages[message].entry(i).or_insert(self.now);
        }
    }

    /// Node `i` remembers nothing.
    pub(super) fn forget_broadcasts(&mut self, i: NodeIndex) {
        self.published.messages.iter_mut().for_each(|received| _ = received.remove(&i));
    }
}
