//! Application messages: unicast, multicast and broadcast.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::{NonZeroU32, NonZeroU64};
use core::ops::{AddAssign, Deref, SubAssign};
use core::{fmt, iter};

use crate::error::{Code, Error};
use crate::id::{Epoch, NodeName, RunId};
use crate::time::{Instant, Wall};

/// Longest topic, in bytes.
pub const TOPIC_MAX: usize = 64;

/// The topic of replication traffic between replicas. Applications never see it. All topics that start with `bruit/`
/// are reserved.
pub const DATA_TOPIC: &str = "bruit/data";

/// The overhead charged per message against byte limits, which bounds the number of empty messages.
pub const WEIGHT: usize = 64;

/// The maximum size of a stream chunk. With its headers, a chunk fits in one record of a link.
pub const CHUNK_MAX: usize = 60 << 10;

/// From this size up, messages use fallible allocation. Any other allocation failure aborts the process, and a program
/// may have limited its address space.
const LARGE: usize = 64 << 10;

/// A message's topic and data, in one reference-counted buffer that is cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Body {
    bytes: Bytes,
    topic: u8,
    terms: u16,
}

#[derive(Clone)]
enum Bytes {
    Small(Arc<[u8]>),
    /// Two allocations, so that the large one can be fallible.
    Large(Arc<Vec<u8>>),
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Bytes::Small(bytes) => bytes,
            Bytes::Large(bytes) => bytes,
        }
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Bytes) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl Body {
    /// Copies a topic and data. The empty topic is the default topic.
    ///
    /// Returns `E_INVALID` if the topic exceeds [`TOPIC_MAX`] bytes or contains control characters, and `E_LIMIT` if a
    /// large allocation fails.
    pub fn new(topic: &str, data: &[u8]) -> Result<Body, Error> {
        if !is_topic(topic) {
            let text = format!("topic {topic:?}: expected at most {TOPIC_MAX} bytes without control characters");
            return Err(Error::new(Code::Invalid, text));
        }
        let len = topic.len() + data.len();
        if len < LARGE {
            return Ok(Body::read(topic, data));
        }
        let mut bytes = Vec::new();
        if bytes.try_reserve_exact(len).is_err() {
            let text = format!("there is no memory for a copy of {} bytes; nothing was sent", data.len());
            return Err(Error::new(Code::Limit, text));
        }
        bytes.extend_from_slice(topic.as_bytes());
        bytes.extend_from_slice(data);
        Ok(Body::joined(topic.len(), bytes))
    }

    /// Takes a buffer that begins with a valid topic of this length, followed by the data.
    pub fn joined(topic: usize, bytes: Vec<u8>) -> Body {
        let bytes = if bytes.len() < LARGE { Bytes::Small(bytes.into()) } else { Bytes::Large(Arc::new(bytes)) };
        Body { bytes, topic: topic as u8, terms: 0 }
    }

    /// Concatenates the data from its parts. Returns `None` if allocation fails.
    pub fn joining(topic: &str, terms: &[u8], data: &[&[u8]]) -> Option<Body> {
        let mut bytes = Vec::new();
        let len = data.iter().map(|part| part.len()).sum::<usize>() + topic.len() + terms.len();
        bytes.try_reserve_exact(len).ok()?;
        bytes.extend_from_slice(topic.as_bytes());
        bytes.extend_from_slice(terms);
        data.iter().for_each(|part| bytes.extend_from_slice(part));
        let terms = u16::try_from(terms.len()).expect("terms are bounded");
        Some(Body { terms, ..Body::joined(topic.len(), bytes) })
    }

    /// The body of a query. Its terms are shorter than 64 KiB.
    pub fn asking(topic: &str, terms: &[u8], data: &[u8]) -> Body {
        let terms_len = u16::try_from(terms.len()).expect("terms are bounded");
        if topic.is_empty() && terms.is_empty() {
            // Copy directly: the general path below would first zero-fill up to 60 KiB of a stream chunk.
            return Body { bytes: Bytes::Small(data.into()), topic: 0, terms: 0 };
        }
        // A single allocation; going through a vector would add a copy.
        let mut bytes: Arc<[u8]> = iter::repeat_n(0, topic.len() + terms.len() + data.len()).collect();
        let (head, tail) = Arc::get_mut(&mut bytes).expect("nobody else has it yet").split_at_mut(topic.len());
        head.copy_from_slice(topic.as_bytes());
        tail[..terms.len()].copy_from_slice(terms);
        tail[terms.len()..].copy_from_slice(data);
        Body { bytes: Bytes::Small(bytes), topic: topic.len() as u8, terms: terms_len }
    }

    /// Builds a body from a parsed frame, whose topic is already validated.
    #[doc(hidden)]
    #[inline]
    pub fn read(topic: &str, data: &[u8]) -> Body {
        Body::asking(topic, &[], data)
    }

    #[inline]
    pub fn topic(&self) -> &str {
        core::str::from_utf8(&self.bytes[..self.topic.into()]).expect("a topic is text")
    }

    #[inline]
    pub fn data(&self) -> &[u8] {
        &self.bytes[usize::from(self.topic) + usize::from(self.terms)..]
    }

    /// A query's encoded terms, which select its target members. Empty for other messages.
    #[inline]
    pub fn terms(&self) -> &[u8] {
        &self.bytes[self.topic.into()..][..self.terms.into()]
    }

    /// Returns whether the body has this topic. Faster than comparing [`Body::topic`], which validates UTF-8.
    #[inline]
    pub fn is_under(&self, topic: &str) -> bool {
        self.bytes[..self.topic.into()] == *topic.as_bytes()
    }

    pub fn is_under_topic_of(&self, other: &Body) -> bool {
        self.bytes[..self.topic.into()] == other.bytes[..other.topic.into()]
    }

    /// Returns the total size of the topic, the data and any query terms.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {} B", self.topic(), self.data().len())
    }
}

pub fn is_topic(topic: &str) -> bool {
    topic.len() <= TOPIC_MAX && !topic.bytes().any(|b| b < 0x20 || b == 0x7f)
}

/// Delivery options for a broadcast.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToAll {
    /// Also deliver it to this node's own handlers.
    pub loopback: bool,
    /// Deliver it in FIFO order with this node's other ordered broadcasts on the topic. A GAP event reports losses.
    pub ordered: bool,
}

/// Identifies a byte stream for the lifetime of both runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The member at the other end.
    pub run: RunId,
    /// This node opened the stream.
    pub ours: bool,
    /// A sequence number among the streams that the same side opened.
    pub number: u64,
}

impl StreamId {
    /// All streams with this member lie between `first` and `last`.
    #[doc(hidden)]
    pub fn first(run: RunId) -> StreamId {
        StreamId { run, ours: false, number: 0 }
    }

    pub fn last(run: RunId) -> StreamId {
        StreamId { run, ours: true, number: u64::MAX }
    }
}

/// A chunk of a byte stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The bytes, without a topic.
    pub body: Body,
    /// The bytes are a compressed block.
    pub is_packed: bool,
}

impl Chunk {
    /// The chunk's size for its stream's flow control window.
    pub fn weight(&self) -> usize {
        self.body.len() + WEIGHT
    }
}

/// The wildcard that subscribes to all topics.
pub const ALL_TOPICS: &str = "*";

/// Whether a subscription covers a topic. A trailing `*` matches any suffix.
pub fn topic_matches(subscription: &str, topic: &str) -> bool {
    subscription.strip_suffix('*').map_or(subscription == topic, |prefix| topic.starts_with(prefix))
}

/// A validator's decision on a broadcast, made before it is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// Mark the broadcast as seen, but do not deliver, forward or announce it.
    Reject,
}

/// The combined verdict of all validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValidationResult {
    /// Deliver and forward it.
    PassOn,
    /// Deliver it, but do not forward it.
    KeepHere,
    /// As [`Verdict::Reject`].
    Reject,
}

/// Replaces control characters except line ends and tabs, so that text from other members cannot inject terminal
/// escapes.
#[doc(hidden)]
pub fn printable(text: &str) -> String {
    text.replace("\r\n", "\n").replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), "\u{fffd}")
}

/// A message that a member sent to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The sender. For a broadcast this is its origin, not the member that forwarded it.
    pub from: NodeName,
    pub epoch: Epoch,
    pub run: RunId,
    pub manner: Manner,
    pub body: Body,
    /// The ID of the receipt to send once the application has the message, or 0 if none was requested.
    pub receipt: u64,
    /// The topic account that the message is charged to until it is read.
    pub account: Account,
    pub passage: Passage,
}

/// How a message reached this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Passage {
    /// When it arrived.
    pub received: Wall,
    /// For a broadcast or a query, its age on arrival in milliseconds, accumulated by the members along its path.
    pub age: u32,
    /// The member that forwarded it to this node, or `None` for a local message.
    pub through: Option<RunId>,
    /// The only listener that receives it, or `None` for all listeners of its topic.
    pub listener: Option<Listener>,
}

impl Passage {
    #[doc(hidden)]
    #[inline]
    pub fn new(received: Wall, age: u32, through: Option<RunId>) -> Passage {
        Passage { received, age, through, listener: None }
    }
}

/// A listener's ID, assigned by the application side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Listener(pub NonZeroU64);

impl Listener {
    pub const fn new(number: NonZeroU64) -> Listener {
        Listener(number)
    }
}

impl Delivery {
    pub fn new(from: NodeName, epoch: Epoch, run: RunId, manner: Manner, body: Body) -> Delivery {
        Delivery { from, epoch, run, manner, body, receipt: 0, account: Account::NONE, passage: Passage::default() }
    }

    /// The marker that ends a late listener's history; live messages follow it. It has sequence number 0, which no
    /// broadcast uses.
    pub fn end_of_history(me: NodeName, epoch: Epoch, run: RunId, topic: &str) -> Delivery {
        Delivery::new(me, epoch, run, Manner::Broadcast { seq: 0 }, Body::read(topic, &[]))
    }

    #[inline]
    pub fn is_end_of_history(&self) -> bool {
        self.manner == Manner::Broadcast { seq: 0 }
    }

    /// The bytes that the message is charged until the application has handled it.
    pub fn weight(&self) -> Weight {
        let bytes = self.body.len() + WEIGHT;
        match self.manner {
            Manner::Broadcast { .. } => Weight { broadcasts: bytes, ..Weight::default() },
            // The application's queue drops the oldest of these messages, so no sender has to wait for them.
            Manner::BestEffort => Weight::default(),
            Manner::Query(_) => Weight { queries: bytes, ..Weight::default() },
            Manner::Reliable | Manner::Request { .. } => Weight { messages: bytes, ..Weight::default() },
        }
    }
}

/// Identifies a topic on which the application lags. The engine tracks the unread bytes of each such topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account(Option<NonZeroU32>);

impl Account {
    pub const NONE: Account = Account(None);

    pub fn of(index: usize) -> Account {
        Account(u32::try_from(index + 1).ok().and_then(NonZeroU32::new))
    }

    pub fn index(self) -> Option<usize> {
        self.0.map(|number| number.get() as usize - 1)
    }
}

/// Bytes that are queued for the application. `inbox_bytes` limits each kind separately, so that none starves another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weight {
    /// Messages and requests. Their senders are limited by flow control.
    pub messages: usize,
    /// Queries. Further ones are refused.
    pub queries: usize,
    /// Answers to queries. Their senders are limited by flow control.
    pub answers: usize,
    /// Broadcasts. Further ones wait in the engine.
    pub broadcasts: usize,
}

impl AddAssign for Weight {
    fn add_assign(&mut self, other: Weight) {
        self.messages += other.messages;
        self.queries += other.queries;
        self.answers += other.answers;
        self.broadcasts += other.broadcasts;
    }
}

impl SubAssign for Weight {
    /// Saturates at zero.
    fn sub_assign(&mut self, other: Weight) {
        self.messages = self.messages.saturating_sub(other.messages);
        self.queries = self.queries.saturating_sub(other.queries);
        self.answers = self.answers.saturating_sub(other.answers);
        self.broadcasts = self.broadcasts.saturating_sub(other.broadcasts);
    }
}

/// How much the application has read since the last report to the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Read {
    pub weight: Weight,
    /// The bytes read from each topic on which the application lagged.
    pub topics: Vec<(Account, usize)>,
}

impl Read {
    pub fn new(weight: Weight, topics: Vec<(Account, usize)>) -> Read {
        Read { weight, topics }
    }

    pub fn add(&mut self, message: &Delivery) {
        let weight = message.weight();
        self.weight += weight;
        if message.account != Account::NONE {
            self.topics.push((message.account, weight.messages));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.weight == Weight::default()
    }
}

impl From<Weight> for Read {
    fn from(weight: Weight) -> Read {
        Read { weight, topics: Vec::new() }
    }
}

impl From<&Delivery> for Read {
    fn from(message: &Delivery) -> Read {
        let mut read = Read::default();
        read.add(message);
        read
    }
}

/// How a message was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// A direct message in a datagram, which may be lost, duplicated or reordered.
    BestEffort,
    /// A direct message, delivered at most once and in order per sender and topic.
    Reliable,
    /// A request that expects a reply. `id` is the sender's request ID.
    Request { id: u64 },
    /// A broadcast. `seq` is its sequence number within the sender's run.
    Broadcast { seq: u64 },
    /// A scatter-gather query to all matching members.
    Query(Query),
}

/// What a member needs to answer a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    /// The sender's query ID.
    pub id: u64,
    /// The query's deadline. Later answers are dropped.
    pub until: Instant,
    /// How many other members relay a copy of the answer.
    pub relay: u32,
}

/// The answer of one member to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub from: NodeName,
    pub epoch: Epoch,
    pub run: RunId,
    pub said: Result<Body, Error>,
}

impl Answer {
    /// The bytes that the answer counts towards `inbox_bytes` until the application has handled it.
    pub fn weight(&self) -> Weight {
        let bytes = WEIGHT + self.said.as_ref().map_or_else(|e| e.text.len(), Body::len);
        Weight { answers: bytes, ..Weight::default() }
    }
}

/// The summary of a finished query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gathered {
    /// The members that the query addressed, according to this node's view when it was sent.
    pub asked: usize,
    /// The members that answered, including with an error.
    pub answered: usize,
    /// The members that acknowledged the query, if acknowledgements were requested.
    pub heard: usize,
    /// The members that died or left before answering.
    pub gone: usize,
    /// Why the query ended: `E_TIMEOUT`, `E_CANCELED`, or `None` if every queried member answered or is gone.
    pub why: Option<Code>,
}
