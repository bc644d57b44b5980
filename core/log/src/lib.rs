//! The replicated event log, in causal order.
//!
//! | file | |
//! |---|---|
//! | [`replica`] | one member's replica: local appends and incoming events |
//! | [`batch`] | atomic batches of records |
//! | [`recovery`] | rolling back what a crash left uncommitted |
//! | [`reader`] | delivers events and gaps to the application |
//! | [`selection`] | which events a reader wants, and where it starts |
//! | [`consumer_groups`] | consumer groups, and purges |
//! | [`client`] | the log at a client of declared stores, and how a store serves it |
//! | [`idempotency`] | deduplication of repeated appends |
//! | [`stats`] | what a log holds, and how far its readers lag |
//! | [`positions`] | which positions a copy has used, to count what a reader missed |
//! | [`loss_detection`] | telling lost records from compacted ones |
//! | `removals` | which events were compacted most recently |
//! | [`fetch`] | anti-entropy: detecting and fetching missing events |
//! | [`scrub`] | repairing damaged records |
//! | [`causality`] | the happened-before relation |
//! | [`total_order`] | the total order, identical on all members |
//! | [`sequencer`] | agreeing on that order |
//! | [`access`] | which members may read and write which topics |
//! | `signing` | proofs of authorship |
//! | [`retention`] | removing the oldest events |
//! | [`compaction`] | keeping the newest events of each topic or member |
//! | `pins` | the events that compaction spares for their causal metadata |
//! | [`pages`] | store I/O, which runs without the log's lock |
//! | [`messages`] | the wire format |
//! | [`record`] | the record format |
//! | [`index`] | a sparse index of the events |
//! | `dot_set` | sets of events |
//! | [`store`] | the storage contract |
//! | [`memory`] | the records of an in-memory store |
//! | [`mutants`] | injected bugs for mutation testing |

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod access;
pub mod batch;
pub mod causality;
pub mod client;
pub mod compaction;
pub mod consumer_groups;
mod dot_set;
pub mod fetch;
pub mod idempotency;
pub mod index;
pub mod loss_detection;
pub mod memory;
pub mod messages;
pub mod mutants;
pub mod pages;
mod pins;
pub mod positions;
pub mod reader;
pub mod record;
pub mod recovery;
mod removals;
pub mod replica;
pub mod retention;
pub mod scrub;
pub mod selection;
pub mod sequencer;
pub mod signing;
pub mod stats;
pub mod store;
pub mod total_order;

/// The former paths of renamed modules.
#[doc(hidden)]
pub use self::{consumer_groups as groups, loss_detection as census};

/// Re-exported at its 0.1 path for compatibility.
#[doc(hidden)]
pub use bruit_base::storage::files;

/// The name of the stored value with the replica set. A file of the same name in the log's directory holds a second
/// copy, because this is the only value that cannot be rebuilt.
pub const REPLICA_SET: &str = "replicas";
