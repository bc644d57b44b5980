//! bruit: a program calls a few functions, and is a member of a cluster.
//!
//! **Programs use the crate `bruit`**, which has the node, its configuration and all that goes with them. The modules here are what it is
//! made of. They are unstable: they are for reading, and any of them may change with the next version, except for what `bruit` exports.
//!
//! This page is the architecture: what each module does, which modules may use which, and what does *not* exist.
//!
//! # The way of a packet
//!
//! ```text
//! runtime/io            reads a batch of datagrams, or a record of a link
//! wire/envelope         opens the packet: is it of this cluster, for this run, and new?     outside the lock
//! engine                handle(now, Packet, &mut outbox)                                    ── lock ──
//!   wire/frame            Frames::parse checks the whole packet before any frame is acted on
//!   engine/frames         match frame { Ping → …, Record → …, Digest → … }
//!   protocol/…            changes its own state, writes to cx.out what to send, returns what it has concluded
//!   engine/credibility    decides which news about members is believed
//!   engine/news           applies it to the member table, starts rumors, reports events
//!   engine/membership     decides which members the table lists: all, or neighbours only
//!   engine/broadcast      connects overlay and tree; a new broadcast goes to the application and to neighbours
//!   engine/gossip         sends news that is due, and fills other packets with news
//!                                                                                           ── unlock ──
//! wire/envelope         seals each packet in place
//! runtime/io            sends the batch
//! runtime/app           inbox and callbacks: events and messages reach the application
//! ```
//!
//! There is no queue between the socket and the engine, and none between protocols.
//!
//! # Floors
//!
//! A module uses only floors below its own. `core/tests/engine/floors.rs` fails on an import that goes up.
//!
//! | floor | modules | |
//! |---|---|---|
//! | 0 words | [`time`] [`rng`] [`id`] [`error`] [`config`] [`message`] [`mutation`] | numbers, names, all options in one table, the messages of applications, and mutants for tests |
//! | 1 bytes | [`wire`]: [`frame`](wire::frame) [`cursor`](wire::cursor) [`envelope`](wire::envelope) [`stream`](wire::stream) | all frames; sealed packets; records on a stream |
//! | 2 contact | [`view`] [`outbox`] [`link`] [`collection::metadata`] [`event_log`] [`members`] [`entry_frames`] [`gossip_schedule`] [`vector_clock`] [`application`] | what applications see, with groups of members and who owns a key; the results of one call; one end of a link, without its socket; the member table; how its entries are put into frames; when gossip leaves; vector clocks for applications; applications that run on real and on simulated nodes |
//! | 3 protocols | [`protocol`]: [`probe`](protocol::probe) [`reprobe`](protocol::reprobe) [`suspicion`](protocol::suspicion) [`stall`](protocol::stall) [`rumor`](protocol::rumor) [`antientropy`](protocol::antientropy) [`join_and_heal`](protocol::join_and_heal) [`admission`](protocol::admission) [`crowd`](protocol::crowd) [`forgotten`](protocol::forgotten) [`name_conflict`](protocol::name_conflict) [`flap_damping`](protocol::flap_damping) [`suspicion_clock`](protocol::suspicion_clock) [`phi`](protocol::phi) [`hyparview`](protocol::hyparview) [`keepalive`](protocol::keepalive) [`component_root`](protocol::component_root) [`plumtree`](protocol::plumtree) [`ordered_lanes`](protocol::ordered_lanes) [`inbox_room`](protocol::inbox_room) [`request`](protocol::request) [`query`](protocol::query) [`stream`](protocol::stream) [`quorum`](protocol::quorum) | one idea per file; no protocol uses another |
//! | 4 engine | [`engine`] | the only place where protocols meet |
//! | 5 drivers | `runtime` (feature `std`), `sim` (feature `sim`), [`endpoint`] | sockets, threads, and the node handle of an application (its parts have floors of their own: `runtime/mod.rs`) · many engines under one virtual clock · a member that a program drives with its own sockets and clock |
//! | 6 skins | the C library, the Python package | check, convert, call, report |
//!
//! # What does not exist
//!
//! - No module below floor 5 reads a clock, opens a socket, starts a thread or draws from the system's randomness. The
//!   engine builds with `no_std`, where these do not exist. Time and randomness are arguments, so the same seed gives
//!   the same run.
//! - Nothing iterates over a hash map. Order never depends on hashing.
//! - No protocol calls another, and no queue connects the output of one to the input of another.
//! - The engine does no I/O, so an I/O error cannot interrupt it half-way. It writes into an outbox, and the driver sends
//!   after it has released the lock.
//! - The engine does not log. It counts ([`engine::Counters`]) and reports events ([`view::Event`]).
//! - No packet from a peer can cause a panic. All memory that peers can fill has a bound (docs/reference/limits.md).
//!
//! # Shared collections
//!
//! Maps, sets, counters and texts that all members share ([`collection`]) are not part of the engine. Each replica has a lock of
//! its own, so a read never waits for the engine, and a large merge never delays a ping. The engine gives replicas three
//! things ([`engine::Engine::open_collections`]): it says which members have a collection open, it carries their messages,
//! and it wakes the node for their timers. `runtime/node/collections.rs` connects the two.
//!
//! # Identity
//!
//! A member is a *name*. Each start of it is a run, with an *epoch* and a *run id*. The epoch orders the runs: a higher
//! one always wins. The run id is random. News about a member names its run by the run id, and the header of each packet
//! has the sender's run id. Within a run SWIM's *incarnation* orders the news about it. An address is an attribute.
//!
//! # Where the tests are
//!
//! | what a test shows | where |
//! |---|---|
//! | what one file promises | in that file, or beside it |
//! | whole clusters in the simulated world | `core/tests/engine/membership.rs`, and a file for each feature |
//! | a member that its program drives | `core/tests/sockets/endpoint.rs` |
//! | random clusters with random faults, and rules that always hold | `core/tests/engine/swarm.rs` (docs/design/testing.md, `make swarm`); `core/tests/engine/regressions.rs` has what it found |
//! | locks and quorum groups under random faults | `core/tests/quorum/` |
//! | real processes under crashes and partitions | `tests/faults/` (`make faults`); docs/design/guarantees.md maps guarantees to tests |
//! | runs as text, packet by packet | `tests/transcripts/`, checked by `core/tests/engine/transcripts.rs` |
//! | real sockets | `core/tests/sockets/scenarios.rs`, `core/tests/sockets/node.rs`, `core/tests/sockets/seeds.rs` |
//! | the C library, and the Python package | `tests/`, `python/tests/` |

#![cfg_attr(not(feature = "std"), no_std)]
#![deny(unsafe_code)]

#[cfg(feature = "std")]
mod admin;
#[cfg(feature = "std")]
pub mod applications;
#[cfg(feature = "std")]
mod delivery;
#[cfg(feature = "std")]
mod discovery;
#[cfg(all(feature = "std", feature = "testing"))]
pub mod fuzzing;
#[cfg(feature = "std")]
mod net;
#[cfg(feature = "std")]
mod node;
#[cfg(feature = "json")]
pub mod objects;
#[cfg(feature = "std")]
pub mod runtime;
#[cfg(feature = "std")]
mod stats;
#[cfg(feature = "std")]
mod types;

pub use bruit_proto::*;
#[cfg(feature = "sim")]
pub use bruit_sim as sim;
#[cfg(feature = "std")]
pub use runtime::{Node, Runtime};
