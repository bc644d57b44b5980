//! The event log: events that all members keep, in causal order.
//!
//! | file | |
//! |---|---|
//! | [`replica`] | one member's part: adding events, and taking in those of others |
//! | [`batch`] | records that are committed together |
//! | [`recovery`] | rolling back what a crash left uncommitted |
//! | [`reader`] | what an application gets next: an event or a gap |
//! | [`selection`] | which events a reader wants, and where it starts |
//! | [`groups`] | consumer groups, and purges |
//! | [`idempotency`] | recognizing an append that is repeated |
//! | [`stats`] | what a log holds, and how far its readers lag |
//! | [`positions`] | which positions a copy has used, to count what a reader missed |
//! | [`loss_detection`] | telling lost records from compacted ones |
//! | `removals` | which events were compacted most recently |
//! | [`fetch`] | finding out which events are missing, and fetching them |
//! | [`scrub`] | fetching damaged records again |
//! | [`causality`] | which of two events came first |
//! | [`total_order`] | one order of all events, the same at all members |
//! | [`sequencer`] | agreeing on that order |
//! | [`access`] | which members may read and write which topics |
//! | `signing` | proofs of authorship |
//! | [`retention`] | removing the oldest events |
//! | [`compaction`] | keeping the newest events of each topic or member |
//! | `pins` | the events that compaction spares for their causal metadata |
//! | [`pages`] | work that reads the store, which is done without the log's lock |
//! | [`messages`] | what members send each other |
//! | [`record`] | what stands at each position of a log |
//! | [`index`] | where which events are |
//! | `dot_set` | sets of events |
//! | [`store`] | what a store of records promises |
//! | [`memory`] | the records of a store in memory |
//! | [`mutants`] | faults that tests plant, to show that they notice them |

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod access;
pub mod batch;
pub mod causality;
pub mod compaction;
mod dot_set;
pub mod fetch;
pub mod groups;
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

/// The path that programs for 0.1 use.
#[doc(hidden)]
pub use bruit_base::storage::files;

/// The name under which a store keeps the replica set. A file of the same name in the log's directory has a second copy, because
/// this is the only value that cannot be rebuilt.
pub const REPLICA_SET: &str = "replicas";
