//! Checks messages and requests between the applications of the swarm.
//!
//! Every message carries its number, and numbers only grow. A reliable message arrives once. Under each topic they
//! arrive in the order of their numbers; some may be missing if one of the two members considered the other dead. A
//! best-effort message may be lost or arrive twice. A receipt says that a message has arrived, or that it will not. A
//! request ends with the reply that was given, or with an error. If all members are well in the end, nobody still waits
//! for a receipt or a reply.
//!
//! Some applications stop reading the topic [`UNREAD_TOPIC`]. Messages to them under that topic may wait for ever.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::{NodeIndex, World};
use bruit_proto::engine::Sending;
use bruit_proto::id::RunId;
use bruit_proto::message::{Body, Delivery, Manner};
use bruit_proto::outbox::Completion;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    Send(Sending),
    /// With its timeout in milliseconds.
    Request(u64),
}

const TOPICS: [&str; 3] = ["", "a", UNREAD_TOPIC];
pub(super) const UNREAD_TOPIC: &str = "b";

#[derive(Default)]
pub(super) struct Messages {
    numbers: u64,
    sent: SortedMap<u64, Sent>,
    /// The last reliable message that was delivered, by sender, receiver and topic.
    latest: SortedMap<(RunId, RunId, usize), u64>,
    /// Messages whose sender waits for a receipt, by sender and receipt.
    receipts: SortedMap<(RunId, u64), u64>,
    /// Requests whose sender waits for a reply, by sender and request.
    requests: SortedMap<(RunId, u64), u64>,
    /// By node.
    read: Vec<Read>,
}

/// How many messages of a node were read, and how many completions of its present run.
#[derive(Clone, Copy, Default)]
struct Read {
    run: Option<RunId>,
    messages: usize,
    completions: usize,
}

struct Sent {
    by: RunId,
    to: NodeIndex,
    body: Body,
    /// The runs to which it was delivered reliably.
    delivered: SortedSet<RunId>,
}

impl Messages {
    pub fn send(&mut self, world: &mut World, from: NodeIndex, to: NodeIndex, kind: MessageKind, len: usize) {
        self.numbers += 1;
        let (number, by, name) = (self.numbers, world.run_id(from), world.name(to).clone());
        let mut data = number.to_le_bytes().to_vec();
        data.resize(8 + len, number as u8);
        let body = Body::new(topic(number), &data).expect("a valid topic");
        self.sent.insert(number, Sent { by, to, body: body.clone(), delivered: SortedSet::new() });
        match kind {
            MessageKind::Send(how) => {
                let sent = world.call(from, |e, now, out| e.send(now, &name, body, how, out));
                if let Ok(Some(receipt)) = sent {
                    self.receipts.insert((by, receipt), number);
                }
            }
            MessageKind::Request(ms) => {
                let timeout = Some(Duration::from_millis(ms));
                if let Ok(id) = world.call(from, |e, now, out| e.request(now, &name, body, timeout, out)) {
                    self.requests.insert((by, id), number);
                }
            }
        }
    }

    /// Reads what was delivered to `i` since the last call, and which of its receipts and requests have ended.
    pub fn check(&mut self, world: &World, i: NodeIndex) -> Result<(), String> {
        let me = world.run_id(i);
        if self.read.len() <= i {
            self.read.resize(i + 1, Read::default());
        }
        if self.read[i].run != Some(me) {
            (self.read[i].run, self.read[i].completions) = (Some(me), 0);
        }
        let Read { messages, completions, .. } = self.read[i];
        (self.read[i].messages, self.read[i].completions) = (world.messages(i).len(), world.completions(i).len());
        for (_, message) in &world.messages(i)[messages..] {
            if !matches!(message.manner, Manner::Broadcast { .. } | Manner::Query(_)) {
                self.check_delivery(me, message)?;
            }
        }
        for completion in &world.completions(i)[completions..] {
            match completion {
                Completion::Received { id, status } => {
                    let number = self.receipts.remove(&(me, *id)).ok_or(format!("receipt {id} came twice"))?;
                    if *status == 0 && self.sent[&number].delivered.is_empty() {
                        return Err(format!("a receipt says that message {number} has arrived, and it has not"));
                    }
                }
                Completion::Replied { id, answer } => {
                    let number = self.requests.remove(&(me, *id)).ok_or(format!("request {id} ended twice"))?;
                    if answer.as_ref().is_ok_and(|answer| answer.data() != self.sent[&number].body.data()) {
                        return Err(format!("the reply to request {number} is not the one that was given"));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_delivery(&mut self, me: RunId, message: &Delivery) -> Result<(), String> {
        let data = message.body.data();
        let number = data.first_chunk().map_or(0, |number| u64::from_le_bytes(*number));
        let sent = self.sent.get_mut(&number).filter(|sent| sent.by == message.run && sent.body == message.body);
        let sent = sent.ok_or(format!("a message that nobody sent: {:?} by {:?}", message.body, message.run))?;
        if message.manner == Manner::BestEffort {
            return Ok(());
        }
        if !sent.delivered.insert(me) {
            return Err(format!("message {number} arrived twice"));
        }
        let latest = self.latest.entry((message.run, me, number as usize % TOPICS.len())).or_default();
        if number < *latest {
            return Err(format!("message {number} came after message {latest}, under the topic {:?}", topic(number)));
        }
        *latest = number;
        Ok(())
    }

    /// A receipt or a reply for which `i` still waits.
    pub fn pending(&self, world: &World, i: NodeIndex) -> Option<String> {
        let first = |pending: &SortedMap<(RunId, u64), u64>| {
            let me = world.run_id(i);
            let mut numbers = pending.range((me, 0)..=(me, u64::MAX)).map(|(_, number)| *number);
            let is_read = |n| topic(n) != UNREAD_TOPIC || !world.has_stopped_reading(self.sent[&n].to, UNREAD_TOPIC);
            numbers.find(|&n| is_read(n))
        };
        let receipt = first(&self.receipts).map(|number| format!("waits for the receipt of message {number}"));
        receipt.or_else(|| first(&self.requests).map(|number| format!("waits for the reply to request {number}")))
    }
}

fn topic(number: u64) -> &'static str {
    TOPICS[number as usize % TOPICS.len()]
}
