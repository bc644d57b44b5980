//! All frames that nodes send to each other. This file is the wire specification.
//!
//! A frame is `kind (u8) · length (varint) · body`. A packet holds one or more frames. A reader skips frames of unknown
//! kinds and unknown trailing fields, and counts both. A missing field reads as zero. docs/reference/protocol.md,
//! "Versions", says how later versions may extend the format.
//!
//! Numbers are varints unless a size is given. Strings, data and lists are prefixed with their length in bytes.
//!
//! | kind | frame | sent | body |
//! |---:|---|---|---|
//! | 1 | HELLO | to an address whose run is unknown; the same in all versions | lowest and highest protocol · application version, and the lowest one accepted · name · epoch · zeros up to `HELLO_LEN` |
//! | 2 | COOKIE | answers HELLO; never larger than it | cookie (16 B) · the address from which HELLO came |
//! | 3 | REFUSED | answers HELLO or JOIN; the same in all versions | reason · text |
//! | 4 | JOIN | with the cookie: asks to become a member | cookie (16 B) · record · 0, or with `membership = partial` 1 + how many neighbours the joiner looks for |
//! | 5 | WELCOME | answers JOIN | highest known epoch of an earlier run with the joiner's name · how many members are live · fingerprint (8 B), or with `membership = partial` the island's root |
//! | 8 | PING | SWIM §3.1: once a period, to the probed member | seq · beat · fingerprint (8 B, optional). A short ping (`probe::short_ping`): seq · a hash of both, 1 to 127 |
//! | 9 | ACK | answers PING; also relayed | seq · beat · fingerprint (8 B, or missing). If the hash of a short PING agrees: seq alone |
//! | 10 | PING_REQ | SWIM §3.1: asks k members to ping a target that sent no ACK | seq · target (8 B) · its address |
//! | 11 | NACK | Lifeguard §IV-A: the target did not answer the relay either | seq |
//! | 12 | HEARTBEATS | van Renesse et al. 1998, with `detector = phi`: once a period, to random members | idle (ms since the sender received news of a member with this detector) · fingerprint (8 B) · heartbeat counts, newest first |
//! | 16 | RECORD | a member, with all that is known of it | record |
//! | 17 | ALIVE | the member refuted a suspicion | run (8 B) · incarnation |
//! | 18 | SUSPECT | the member did not answer a probe | run (8 B) · incarnation · accusers (8 B each) |
//! | 19 | DEAD | the suspicion was not refuted in time | run (8 B) · incarnation · age |
//! | 20 | LEFT | the member left | run (8 B) · incarnation · age · optional [identity](super::identity) signature |
//! | 21 | STALLED | the member was starved of CPU: extend its timeouts | run (8 B) · for how many seconds |
//! | 22 | FORGET | an application removes a dead member from the list | run (8 B) · incarnation in which it died · for how many seconds no member may list it again |
//! | 23 | REVOKED | between members under an authority: compares and spreads revocations | a message of `engine/membership/revocation.rs` |
//! | 24 | STATE | changes of a member's metadata | run (8 B) · version before · version after · 1 if the entries replace all earlier ones · state entries |
//! | 25 | STATE_NEWS | a member's metadata changed, by too much for a rumor | run (8 B) · version |
//! | 26 | STATE_PULL | asks for the changes of a member's metadata | run (8 B) · version that the sender has |
//! | 32 | DIGEST | anti-entropy: sums over the live members, by bucket | sums (4 B each; how many is a power of two) |
//! | 33 | SUMMARY | anti-entropy: the sender's entries of a bucket whose sums differ | log2 of the number of buckets · bucket · summary entries |
//! | 34 | WANT | asks for the records of some members | runs (8 B each) |
//! | 35 | TABLE_PULL | a new member asks for the next part of the member table | cursor |
//! | 36 | TABLE_NEXT | ends that part | next cursor, 0 at the end of the table |
//! | 40 | MESSAGE | a best-effort message to one member | topic · data |
//! | 41 | ITEM | in a lane, in order, again until it is acknowledged: a message, a part of one, or a frame of a byte stream | lane · series · seq · behind · kind · id · status · rest · after · topic · data. See [`Item`] |
//! | 42 | ITEM_ACK | acknowledges a lane's items before seq, and grants credit | lane · series · seq · room (bytes) |
//! | 43 | TOPIC | flow control of one topic | 0 continue, 1 pause, 2 "is it still paused?", 3 and 4 a callback waits. See [`Hold`] · topic |
//! | 48 | OVERLAY_JOIN | HyParView §4.3: from a node without neighbours, to a contact | – |
//! | 49 | FORWARD_JOIN | HyParView §4.3: forwards the joiner on a random walk | steps left · the joiner, a contact |
//! | 50 | NEIGHBOR | HyParView §4.4: asks the receiver to become a neighbour | flags · record of the sender |
//! | 51 | NEIGHBOR_REPLY | answers NEIGHBOR | flags · record of the sender |
//! | 52 | DISCONNECT | the two are no longer neighbours | 0; or 1 · the member that took the receiver's place and may have room, a contact |
//! | 53 | SHUFFLE | HyParView §4.4: goes on a random walk; the member at its end answers | steps left · the member that began it, a contact · contacts |
//! | 54 | SHUFFLE_REPLY | answers SHUFFLE | contacts |
//! | 56 | GOSSIP | a broadcast | length · (flags · hops · age in ms) of the member that passes it on · origin (8 B) · sequence · topic · data · how far back in the sequence the broadcast is that it must follow, or 0 · extensions of the origin · name of the origin, or an empty one · epoch, if there is a name |
//! | 57 | IHAVE | Plumtree §3.7: announces broadcasts on a lazy link; also confirms pushed ones | origin (8 B) · first · last · hops of the last · 1 if the origin has a tree of its own |
//! | 58 | GRAFT | asks for missing broadcasts; can make the link eager | origin (8 B) · flags · for how many ms the sender has been running · spans |
//! | 59 | PRUNE | a duplicate arrived: makes the link lazy | origin (8 B) · 1 if the origin has its own tree |
//! | 60 | IDONTWANT | the sender has received a large broadcast: do not send it | origin (8 B) · sequence |
//! | 61 | VECTOR | the highest sequence that the sender has of each origin | flags · marks |
//! | 62 | GONE | answers GRAFT: the sender will send no more of the requested broadcasts up to this one | origin (8 B) · sequence · 0 if it no longer keeps them, 1 if they are older than the receiver's run · with 1, age of the last one in ms |
//! | 63 | KEPT | requests or returns a member's retained broadcasts | a [`Kept`](super::history::Kept) |
//! | 64 | RAFT | between voters: a Raft RPC or its response | a [`Message`](super::quorum::Message) |
//! | 65 | AGREE | a request to the Raft leader, through any voter | a [`Request`](super::agreement::Request) |
//! | 66 | AGREED | committed results: answers AGREE, or is pushed | a [`Reply`](super::agreement::Reply) |
//! | 67 | PACKED | the whole content of a packet, for a member with the same [`COMPRESSOR`] | how many bytes the frames have · the frames as a compressed block |
//! | 68 | RELAY | asks a member to forward a packet over its link | run of the receiver (8 B) · sealed packet |
//! | 69 | RELAYED | a forwarded packet | sealed packet |
//! | 70 | PART | a piece of one of the frames 64 to 66, where streams do not work; or its acknowledgement | a [`Part`](super::part::Part) |
//! | 72 | TOOL | between a command-line tool and a running program, by stream | a [`Tool`](super::tools::Tool) |
//!
//! The parts of these bodies:
//!
//! | part | content |
//! |---|---|
//! | address | 4 or 6 · IP address (4 or 16 B) · port (2 B, little-endian) |
//! | contact | length · (run (8 B) · address) |
//! | record | length · (owner's part · age · state entries · optional [identity](super::identity) proof of the owner) |
//! | owner's part | length · (name · run (8 B) · epoch · incarnation · address · protocol · application version · state version · traits) |
//! | traits | oldest protocol understood · flags · largest message accepted · extensions. Nothing if all of it is zero. See [`Traits`] |
//! | extension | kind · length · bytes. Unknown kinds are stored and forwarded. See [`extensions`](super::extensions) |
//! | state entry | length · (key · version · 0, or 1 and the value) |
//! | summary entry | length · (run (8 B) · epoch · incarnation · state version) |
//! | heartbeat count | run (8 B) · how many heartbeats that run has sent |
//! | span | first · how many follow it |
//! | mark | run (8 B) · highest sequence |
//!
//! | flags of | |
//! |---|---|
//! | NEIGHBOR | 1 the sender has no other neighbour; without it the receiver agrees only if it has room · 2 a record follows (with `membership = partial`) |
//! | NEIGHBOR_REPLY | 1 yes · 2 a record follows |
//! | GOSSIP | 1 the receiver asked for it, or the sender itself received it late · 2 sent along the origin's own tree · 4 sent along no link of a tree · 8 (with 4) sent by the ring of all members: pass it on in the same way |
//! | GRAFT | 1 make the link eager · 2 in the origin's own tree |
//! | VECTOR | 1 answer with your own · 2 the receiver is a neighbour |
//! | ITEM, ITEM_ACK (lane) | 1 in parts · 4 byte streams · 8 answers |
//!
//! | extension of GOSSIP | content |
//! |---|---|
//! | 1 the broadcast is a query | the sender's number · for how many ms answers are gathered · 1 if each member acknowledges it · how many relayed copies of each answer · names · tags |
//! | 2 the sender wants receipts | the sender's number · for how many ms it waits. Each member answers with an item of kind 4, whose status says why its application will not get the broadcast |
//!
//! | kind of ITEM | |
//! |---|---|
//! | 0, 1, 2 | message, request, reply |
//! | 3, 4 | answer to a query; receipt of a query, a broadcast or a message |
//! | 5 | one of these two, relayed: run that it is for (8 B) · run that sent it (8 B) · kind · data |
//! | 8 to 12 | byte streams. See [`ItemKind`] |
//!
//! Ages are whole seconds, unless the table says ms. The age in a record is the time since the member was last known to
//! be alive. The age in DEAD and LEFT is the time since the member died or left. A beat is the cluster's clock, in
//! milliseconds.
//!
//! This file lists the frames. In `frame/`, `codec` encodes and decodes the fields of each kind, `list` handles the
//! lists in a frame, `kind` defines the kind numbers, `display` renders frames for transcripts, and `next_version`
//! emulates a later version for the simulator.

mod codec;
mod display;
mod kind;
mod list;
#[doc(hidden)]
pub mod next_version;

use core::net::SocketAddr;

pub use self::codec::{Frames, Parser, Unknown};
pub use self::kind::kind_name;
pub use self::list::{Beats, Contacts, Entries, Entry, Marks, Runs, Spans, StateEntry, SummaryEntry};
use crate::id::{Epoch, Incarnation, RunId, Version};

/// HELLO is padded to this length, so that neither COOKIE nor REFUSED amplifies it.
pub const HELLO_LEN: usize = 96;

/// Longest text in a REFUSED, so that it is not larger than the HELLO that it answers.
pub const REFUSED_TEXT_MAX: usize = HELLO_LEN - 8;

pub const COOKIE_LEN: usize = 16;

/// The maximum number of accusers in SUSPECT. More confirmations would not shorten a suspicion.
pub const ACCUSERS_MAX: usize = 8;

/// The maximum number of counters in HEARTBEATS, which is more than fit in the largest datagram.
pub const BEATS_MAX: usize = 1024;

/// The maximum number of entries in a SUMMARY: one of 128 buckets, in a cluster larger than the default `max_members`.
pub const SUMMARY_MAX: usize = 2048;

/// The maximum number of entries in a member's metadata: its keys, its tombstones and its signature.
pub const STATE_ENTRIES_MAX: usize = META_KEYS_MAX + 64 + 1;

pub use crate::config::META_KEYS_MAX;

/// The number of bytes that later versions may add to a record. Even with the longest name, it still fits in the
/// smallest datagram.
pub const EXTENSION_MAX: usize = 128;

/// The largest message that a member accepts, in bytes, if its record does not say.
pub const MAX_MESSAGE_DEFAULT: u64 = 4 << 20;

/// The maximum number of contacts in a SHUFFLE, far above what the paper's parameters need.
pub const CONTACTS_MAX: usize = 64;

/// The maximum number of spans in a GRAFT. The next GRAFT requests the rest.
pub const SPANS_MAX: usize = 64;

/// The maximum number of marks in a VECTOR, which then spans several datagrams.
pub const MARKS_MAX: usize = 1024;

/// A flag in [`Traits`]: the member understands PACKED with LZ4.
pub const UNPACKS: u64 = 1;

/// The flags in [`Traits`] that identify a member's compressor.
pub const COMPRESSOR: u64 = UNPACKS | !0 << 32;

/// Any compressor but LZ4 is identified by the CRC-32 of its name, so earlier releases see a member that does not
/// compress.
pub fn compressor_flags(name: &str) -> u64 {
    match &*name.to_ascii_lowercase() {
        "lz4" => UNPACKS,
        name => u64::from(crc32fast::hash(name.as_bytes()).max(1)) << 32,
    }
}

/// A flag in [`Traits`]: the member neither sends nor accepts datagrams.
pub const STREAMS_ONLY: u64 = 2;

/// A flag in [`Traits`]: the member answers LIST (`replication::messages` in `bruit-data`).
pub const LISTS_REPLICAS: u64 = 4;

/// A flag in [`Traits`]: the member's identity signs its run's key and its changes of the cluster's keys. It
/// understands REVOKED.
pub const SIGNS_KEY: u64 = 8;

/// A flag in [`Traits`]: the member had stored collections or logs when it started, or could not tell.
pub const HAS_STORES: u64 = 16;

/// A flag in [`Traits`]: while it joins, the member answers STATE_PULL with a JOIN that has all its metadata.
pub const SHOWS_METADATA: u64 = 32;

/// A flag in [`Traits`]: the member has only membership and messaging. It neither votes nor parks data.
pub const MINIMAL: u64 = 64;

/// log2 of the maximum number of buckets in a DIGEST. That many 4-byte sums still fit in the smallest datagram.
pub const BUCKET_BITS_MAX: u32 = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    Hello {
        protocol: (u32, u32),
        app: (u32, u32),
        name: &'a str,
        epoch: Epoch,
    },
    Cookie {
        cookie: [u8; COOKIE_LEN],
        observed: SocketAddr,
    },
    Refused {
        reason: u32,
        text: &'a str,
    },
    /// With `membership = partial`, `seeks` is the number of neighbours that the joiner wants.
    Join {
        cookie: [u8; COOKIE_LEN],
        record: Record<'a>,
        seeks: Option<u32>,
    },
    Welcome {
        known_epoch: Epoch,
        live: u64,
        fingerprint: u64,
    },
    Ping {
        seq: u64,
        beat: u64,
        fingerprint: u64,
    },
    Ack {
        seq: u64,
        beat: u64,
        fingerprint: u64,
    },
    PingReq {
        seq: u64,
        target: RunId,
        addr: SocketAddr,
    },
    Nack {
        seq: u64,
    },
    Heartbeats {
        idle: u64,
        fingerprint: u64,
        beats: Beats<'a>,
    },
    Record(Record<'a>),
    Alive {
        run: RunId,
        incarnation: Incarnation,
    },
    Suspect {
        run: RunId,
        incarnation: Incarnation,
        accusers: Runs<'a>,
    },
    Dead {
        run: RunId,
        incarnation: Incarnation,
        age: u64,
    },
    /// `signature` is empty unless the member has an [identity](super::identity).
    Left {
        run: RunId,
        incarnation: Incarnation,
        age: u64,
        signature: &'a [u8],
    },
    Stalled {
        run: RunId,
        left: u64,
    },
    Forget {
        run: RunId,
        incarnation: Incarnation,
        left: u64,
    },
    State {
        run: RunId,
        base: Version,
        to: Version,
        reset: bool,
        entries: Entries<'a>,
    },
    StateNews {
        run: RunId,
        version: Version,
    },
    StatePull {
        run: RunId,
        have: Version,
    },
    Digest {
        sums: &'a [u8],
    },
    Summary {
        bits: u32,
        bucket: u32,
        entries: Entries<'a>,
    },
    Want {
        runs: Runs<'a>,
    },
    TablePull {
        cursor: u32,
    },
    TableNext {
        cursor: u32,
    },
    Message {
        topic: &'a str,
        data: &'a [u8],
    },
    Item(Item<'a>),
    ItemAck {
        lane: Lane,
        series: u64,
        upto: u64,
        room: u64,
    },
    Topic {
        hold: Hold,
        topic: &'a str,
    },
    OverlayJoin,
    ForwardJoin {
        ttl: u32,
        node: Contact,
    },
    Neighbor {
        urgent: bool,
        record: Option<Record<'a>>,
    },
    NeighborReply {
        accepted: bool,
        record: Option<Record<'a>>,
    },
    Disconnect {
        instead: Option<Contact>,
    },
    Shuffle {
        ttl: u32,
        node: Contact,
        contacts: Contacts<'a>,
    },
    ShuffleReply {
        contacts: Contacts<'a>,
    },
    Gossip(Gossip<'a>),
    Ihave(Ihave),
    Graft(Graft<'a>),
    Prune {
        origin: RunId,
        own: bool,
    },
    Idontwant {
        origin: RunId,
        seq: u64,
    },
    Vector {
        ask: bool,
        neighbour: bool,
        marks: Marks<'a>,
    },
    Gone {
        origin: RunId,
        upto: u64,
        before: bool,
        age: u64,
    },
    /// The bodies of this and the next four kinds are decoded lazily.
    Kept {
        body: &'a [u8],
    },
    Raft {
        body: &'a [u8],
    },
    Agree {
        body: &'a [u8],
    },
    Agreed {
        body: &'a [u8],
    },
    Part {
        body: &'a [u8],
    },
    /// The packet in it is sealed for `to`, and the driver of `to` opens it.
    Relay {
        to: RunId,
        packet: &'a [u8],
    },
    Relayed {
        packet: &'a [u8],
    },
    Revoked {
        body: &'a [u8],
    },
    Tool {
        body: &'a [u8],
    },
    /// The driver decompresses it, so the engine never sees this frame.
    Packed {
        len: u64,
        block: &'a [u8],
    },
}

/// A message in a lane, or a part of one. The parts of a message follow each other; the last one has `rest` 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    pub lane: Lane,
    /// All lanes to a member start together, in one series. The sender's run increments the number whenever it starts
    /// sending to any member. The first item of a later series ends all earlier ones, in every lane.
    pub series: u64,
    pub seq: u64,
    /// The number of immediately preceding items that the sender still holds, because their messages are not fully
    /// acknowledged. All items before those have arrived.
    pub behind: u64,
    pub kind: ItemKind,
    /// For a request, a query or their responses: the ID that the requester assigned. For a message: the ID of the
    /// requested receipt, or 0. For a byte stream: twice its opener's stream number, plus 1 in the direction towards
    /// the opener.
    pub id: u64,
    /// For a reply or STREAM_RESET: 0, or the absolute value of an error code. For STREAM_OPEN and STREAM_DATA: flags.
    pub status: u32,
    /// The number of the message's bytes that follow in later items.
    pub rest: u64,
    /// In the bulk lane: all items of the small lane with a lower `seq` must be delivered first. For a byte stream: the
    /// position of this part or, with STREAM_OPEN and STREAM_WINDOW, the position up to which the receiver may write.
    pub after: u64,
    pub topic: &'a str,
    pub data: &'a [u8],
}

/// A broadcast in transit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gossip<'a> {
    pub origin: RunId,
    /// The origin's sequence number.
    pub seq: u64,
    /// The hop count. The origin's neighbours see 1.
    pub hops: u32,
    /// Milliseconds since the origin sent it.
    pub age: u64,
    pub way: Way,
    pub topic: &'a str,
    pub data: &'a [u8],
    /// For an ordered broadcast, the sequence number of its predecessor with the same origin and topic. Otherwise 0.
    pub after: u64,
    /// [`extensions`](super::extensions) that the origin adds, such as the [`Terms`](super::query_terms::Terms) of a
    /// query. Other members forward all of them.
    pub terms: &'a [u8],
    /// Name and epoch of the origin, for members that do not list it.
    pub by: Option<(&'a str, Epoch)>,
}

/// How a broadcast arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Way {
    /// The receiver requested it, or the forwarder had missed it, so it says nothing about the tree.
    pub repair: bool,
    /// Along its origin's own tree.
    pub own: bool,
    /// Not along a tree link: the sender chose the receiver at random, or by the ring.
    pub lot: bool,
    /// By the ring of all members, because the overlay has no links yet.
    pub ring: bool,
}

/// Announces broadcasts of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ihave {
    pub origin: RunId,
    /// The first sequence number that is new at the sender, and that the receiver may lack.
    pub first: u64,
    pub last: u64,
    /// The hop count of the last one.
    pub hops: u32,
    /// The origin has a tree of its own.
    pub own: bool,
}

/// Requests missing broadcasts of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Graft<'a> {
    pub origin: RunId,
    /// The link becomes eager: the receiver pushes later broadcasts to the sender.
    pub grow: bool,
    /// In the origin's own tree.
    pub own: bool,
    /// The sender's uptime in milliseconds. Older broadcasts are not meant for it.
    pub here: u64,
    pub spans: Spans<'a>,
}

/// The type of an item in a lane. Lanes also deliver unknown kinds; the code that handles the item rejects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ItemKind(pub u32);

impl ItemKind {
    pub const MESSAGE: ItemKind = ItemKind(0);
    pub const REQUEST: ItemKind = ItemKind(1);
    pub const REPLY: ItemKind = ItemKind(2);
    /// An answer to a query.
    pub const ANSWER: ItemKind = ItemKind(3);
    /// A receipt: the member has the query, broadcast or message, or rejects it with `status`.
    pub const HEARD: ItemKind = ItemKind(4);
    /// An answer or a receipt that another member relays.
    pub const RELAY: ItemKind = ItemKind(5);
    /// Opens a byte stream, under this topic.
    pub const STREAM_OPEN: ItemKind = ItemKind(8);
    /// A part of a stream's bytes.
    pub const STREAM_DATA: ItemKind = ItemKind(9);
    /// The receiver may write up to this position. A repeat also probes whether the peer still knows the stream.
    pub const STREAM_WINDOW: ItemKind = ItemKind(10);
    /// The sender has written everything.
    pub const STREAM_FIN: ItemKind = ItemKind(11);
    /// The sender is done with the stream, for the reason in `status`.
    pub const STREAM_RESET: ItemKind = ItemKind(12);

    pub const OF_STREAMS: [(ItemKind, &'static str); 5] = [
        (ItemKind::STREAM_OPEN, "STREAM_OPEN"),
        (ItemKind::STREAM_DATA, "STREAM_DATA"),
        (ItemKind::STREAM_WINDOW, "STREAM_WINDOW"),
        (ItemKind::STREAM_FIN, "STREAM_FIN"),
        (ItemKind::STREAM_RESET, "STREAM_RESET"),
    ];
}

/// The lanes between two members. None blocks another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Small messages and requests.
    Small,
    /// Large messages and requests, in parts.
    Bulk,
    /// Small replies and answers, and receipts.
    Answer,
    /// Large replies and answers, in parts.
    LargeAnswer,
    /// Byte streams.
    Stream,
}

impl Lane {
    pub const ALL: [Lane; 5] = [Lane::Small, Lane::Bulk, Lane::Answer, Lane::LargeAnswer, Lane::Stream];
}

/// Flow control of a topic between two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Resume sending on this topic.
    Free,
    /// The sender's application lags on this topic. Pause it until the sender sends `Free`.
    Held,
    /// The sender has paused this topic for the receiver, and asks whether it must stay paused.
    Ask,
    /// A callback on the sender is blocked until the receiver accepts more on this topic.
    Stuck,
    /// Like `Stuck`, in reply to such a report: the messages that block the receiver's callback are also destined for
    /// callbacks.
    StuckToo,
}

/// A run and the address at which others reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    pub run: RunId,
    pub addr: SocketAddr,
}

/// Everything that a node needs to list a member. Small metadata is included in `state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub name: &'a str,
    pub run: RunId,
    pub epoch: Epoch,
    pub incarnation: Incarnation,
    pub addr: SocketAddr,
    pub protocol: u32,
    pub traits: Traits<'a>,
    pub app_version: u32,
    pub version: Version,
    pub age: u64,
    /// The full metadata at `version`, or empty if it is too large and must be pulled.
    pub state: Entries<'a>,
}

/// A member's self-description beyond its name, address and versions. Only the member changes it, with a higher
/// incarnation. Others store and forward it unchanged, including unknown extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Traits<'a> {
    /// The oldest protocol that the member understands. 0: only the one that its record names.
    pub protocol_min: u32,
    /// Capabilities beyond those of its protocol version, one bit each.
    pub flags: u64,
    /// The largest message that the member accepts, in bytes. 0: [`MAX_MESSAGE_DEFAULT`].
    pub max_message: u64,
    /// [`extensions`](super::extensions) that later versions add.
    pub extension: &'a [u8],
    /// The proof of the member's [identity](super::identity), or nothing. It is at the end of the record.
    pub proof: &'a [u8],
}

impl Traits<'_> {
    /// Whether another record has the same traits, ignoring the proof, which some members omit.
    #[inline]
    pub fn says(&self, other: &Traits<'_>) -> bool {
        let numbers = |traits: &Traits<'_>| (traits.protocol_min, traits.flags, traits.max_message);
        let has_none = self.extension.is_empty() && other.extension.is_empty();
        numbers(self) == numbers(other) && (has_none || self.extension == other.extension)
    }
}

#[cfg(test)]
mod tests;
