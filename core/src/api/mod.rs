//! The public methods of [`Node`](crate::Node), and the handles that they return, by subject.
//!
//! A call checks its arguments, passes them to the engine or to a service, and waits for the result if necessary.
//!
//! | file | |
//! |---|---|
//! | `lifecycle`, `configure` | start, stop and pause; options at runtime |
//! | `join` | joining and leaving, admission, and custom discovery |
//! | `members`, `metadata`, `gossip` | the member table; metadata and its watches; observing gossip |
//! | `handlers`, `queues` | event handlers and manual dispatch; queues that the application reads itself |
//! | `completion` | callbacks for calls that wait |
//! | `messages`, `backpressure` | messages, broadcasts, their validation and replay; blocking on a full send queue |
//! | `requests`, `queries`, `streams` | request and reply; scatter-gather and acknowledged broadcasts; byte streams |
//! | `collection`, `log` | CRDT maps, sets, counters and texts; the event log |
//! | `first_sync` | how edition 2 waits for their data when it opens them |
//! | `cache` | the partitioned cache, and exact rate limits |
//! | `agreed` | Raft-backed keys, locks, elections and voters |
//! | `periodic` | jobs that one member runs on a schedule |
//! | `keys`, `revocation` | encryption keys and their rotation; revoking identities |
//! | `transport` | custom dialers, packet transports, compressors and peer stores |
//! | `stats` | counters |
//! | `testing` | network partitions, for an application's tests |

pub(crate) mod agreed;
mod backpressure;
pub(crate) mod cache;
pub(crate) mod collection;
pub(crate) mod completion;
mod configure;
mod first_sync;
pub(crate) mod gossip;
mod handlers;
mod join;
pub(crate) mod keys;
pub(crate) mod lifecycle;
pub(crate) mod log;
mod members;
pub(crate) mod messages;
pub(crate) mod metadata;
pub(crate) mod periodic;
pub(crate) mod queries;
pub(crate) mod queues;
pub(crate) mod requests;
mod revocation;
mod stats;
mod streams;
pub mod testing;
mod transport;

#[cfg(test)]
mod tests;
