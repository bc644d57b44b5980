//! The runtime of bruit, and its architecture.
//!
//! **Programs use the crate `bruit`.** The crates described here are unstable, except for what `bruit` re-exports.
//!
//! # Crates
//!
//! Code that decides does no I/O. The runtime only waits, locks and performs I/O, and the simulator runs the same decisions under a
//! virtual clock.
//!
//! | crate | directory | contents |
//! |---|---|---|
//! | `bruit-base` | `core/base` | basic types, the table of options, the wire format with its encryption, and the outbox |
//! | `bruit-gossip` | `core/gossip` | SWIM and HyParView; ordered lanes, requests and streams; Plumtree |
//! | `bruit-consensus` | `core/consensus` | Raft, leases, locks and agreed keys |
//! | `bruit-data` | `core/data` | replica sets and acknowledgements; maps, sets, counters and texts |
//! | `bruit-log` | `core/log` | the event log, its total order and its consumer groups. It uses `bruit-data` |
//! | `bruit-cache` | `core/cache` | the partitioned cache |
//! | `bruit-proto` | `core/proto` | the engine, where these protocols meet. It and the crates above are `no_std`; this crate re-exports their modules |
//! | `bruit-os` | `core/os` | the platform layer: clocks, sockets, polling, files, processes. `sys.rs` lists the platforms |
//! | `bruit-secrets` | `core/os/secrets` | its part below `bruit-base`: key memory, and the permissions of key files |
//! | `bruit-store` | `core/store` | a log's segments, and the real disk |
//! | `bruit-http` | `core/http` | the HTTP server, WebSockets, TLS and proxies |
//! | `bruit-dns` | `core/dns` | SRV records and mDNS |
//! | `bruit-core` | `core/src` | the runtime: threads, sockets, and the [`Node`] handle |
//! | `bruit-sim` | `core/sim` | the simulator and the swarm. It does not depend on the runtime, but can drive one: see `guest` |
//! | bindings | `rust`, `ffi`, `python`, `cli` | check, convert, call, report |
//!
//! # Layers
//!
//! Within a crate, a module uses only those listed before it. `core/tests/source/layers.rs` enforces that.
//!
//! | `bruit-base` | |
//! |---|---|
//! | [`time`] [`rng`] [`sorted`] [`error`] [`id`] [`config`] [`message`] | basic types, and the table of options |
//! | [`wire`] | frames, sealed packets, records on a stream |
//! | [`view`] [`outbox`] [`link`] [`cx`] | what applications see; the output of one call; one end of a connection; a protocol's context |
//! | [`storage`] | the file interface that the real and the simulated disk implement |
//!
//! | `bruit-proto` | |
//! |---|---|
//! | [`session`] | one open collection or log: batching, waits, flushes and the hand-over |
//! | [`engine`] | the only place where protocols meet |
//! | [`executor`] | carries out the sessions' actions. It has two drivers: the runtime's threads, and `stepped` for the endpoint and the simulator |
//! | [`application`] | the `App` traits, which run on a real node and in the simulator |
//! | `guest` | how the simulator drives a real [`Node`], whose clock and threads `bruit_os::simulated` then supplies. Python's simulated nodes use it |
//! | [`endpoint`] | the public sans-I/O member |
//!
//! | `bruit-core` | |
//! |---|---|
//! | `delivery` | routes the engine's output to inboxes, queues and callbacks; the messages and streams that applications hold |
//! | `pending` | operations in flight, and the callers that wait for them; under the engine's lock |
//! | `context` | what a service may ask of its node |
//! | `net` | the event loop, links, the dialer |
//! | `discovery` | seeds, remembered members, host names |
//! | `files` | the data directory and the identity file |
//! | `node` | the handle, its lifecycle, the engine's lock, and the turn, which dispatches to the services |
//! | `api` | the public methods and handles, by subject |
//! | `admin` | metrics, the HTTP server, and the command server for the CLI |
//! | `assembly` | creates a full or a minimal node from these layers |
//! | `workers` | the nodes of processes that share a directory, with their machine's voter |
//! | [`runtime`] | the public surface |
//!
//! A service, such as the dialer or the seed search, owns its state and its locks, and sees the node only through a narrow trait.
//! Only `node` has methods on the state that a node's threads share.
//!
//! Consensus, caches, collections, logs, the admin servers, WebSockets and DNS discovery are *optional*. The engine and the node call
//! them only through the traits in `engine/services.rs` and `node/services.rs`, and only `assembly` attaches them. A direct call from
//! the membership code would link them into every minimal member; `make test-size` notices that.
//!
//! # The path of a packet
//!
//! ```text
//! net/driver                   reads a batch of datagrams, or a record from a link
//! wire/encryption              authenticates and decrypts it, and rejects replays                  outside the lock
//! engine                       handle(now, Packet, &mut outbox)                                    ── lock ──
//!   wire/frame                 validates the whole packet before any frame takes effect
//!   engine/frames              dispatches each frame to its protocol
//!   membership/…               updates its state, queues frames, and returns its conclusion
//!   engine/membership/updates  updates the member table, starts rumors, reports events
//!   engine/membership/gossip   sends due rumors, and piggybacks them on other packets
//!   node/output                queues events and messages, and completes pending operations
//!                                                                                                  ── unlock ──
//! wire/encryption              seals each packet in place
//! net/sockets                  sends the batch
//! node/deliver                 wakes the readers and the dispatcher
//! ```
//!
//! There is no queue between the socket and the engine, and none between protocols.
//!
//! # Rules
//!
//! - Time and randomness are arguments, so the same seed gives the same run. No order depends on hashing.
//! - The engine writes to an outbox, and the driver sends after it has released the lock. An I/O error cannot interrupt the engine.
//! - The engine does not log. It counts ([`engine::Counters`]) and reports events ([`view::Event`]).
//! - No packet can cause a panic, and all memory that peers can fill is bounded (docs/reference/limits.md).
//!
//! # Collections and logs
//!
//! Sessions are not part of the engine. Each has its own lock, so a read never waits for the engine, and a large merge never delays
//! a ping. The engine tells sessions which members have their data open, carries their messages, and wakes them for their timers.
//!
//! Declared stores use the same sessions, with a given replica set in place of a discovered one. `engine/stores` keeps their catalog,
//! `executor/stores` opens what it lists, and `bruit_log::client` is a log that holds no events.
//!
//! # Identity
//!
//! A member is a *name*. Each start of it is a *run*, with a random run id and an *epoch*; a higher epoch always wins. Packets and
//! rumors identify a run by its id. Within a run, SWIM's *incarnation* orders the rumors. An address is only an attribute.
//!
//! # Tests
//!
//! | subject | location |
//! |---|---|
//! | one module | that module's file, or one beside it |
//! | simulated clusters, the swarm, and its regressions | `core/sim/tests/engine/` |
//! | collections and logs, their stores, and the data swarm | `core/sim/tests/data/` |
//! | consensus under random faults | `core/sim/tests/quorum/` |
//! | runs as text, packet by packet | `tests/transcripts/` |
//! | real sockets | `core/tests/sockets/` |
//! | real processes under faults | `tests/faults/`; docs/design/guarantees.md maps guarantees to tests |
//! | the C library and the Python package | `tests/`, `python/tests/` |

#![cfg_attr(not(feature = "std"), no_std)]
#![deny(unsafe_code)]

#[cfg(feature = "std")]
mod admin;
#[cfg(feature = "std")]
mod api;
#[cfg(feature = "std")]
pub mod applications;
#[cfg(feature = "std")]
mod assembly;
#[cfg(feature = "std")]
mod context;
#[cfg(feature = "std")]
mod delivery;
#[cfg(feature = "std")]
mod discovery;
#[cfg(feature = "std")]
mod files;
#[cfg(all(feature = "std", feature = "testing"))]
pub mod fuzzing;
#[cfg(feature = "std")]
mod net;
#[cfg(feature = "std")]
mod node;
#[cfg(feature = "json")]
pub mod objects;
#[cfg(feature = "std")]
mod pending;
#[cfg(feature = "std")]
pub mod runtime;
#[cfg(feature = "std")]
mod stats;
#[cfg(feature = "std")]
mod types;
#[cfg(all(test, feature = "std"))]
mod until;
#[cfg(feature = "std")]
mod workers;

pub use bruit_proto::*;
#[cfg(feature = "sim")]
pub use bruit_sim as sim;
#[cfg(feature = "std")]
pub use runtime::{Node, Runtime};
