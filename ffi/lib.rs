//! bruit's C API. `build.rs` generates `include/bruit.h` from these files, so comments on exported items address C
//! programmers.
//!
//! Every function takes the same four steps: validate the arguments (`convert`), look up handles (`handle`), call the
//! core, and report the result (`error`). This crate contains no protocol logic and no policy.

#![allow(non_camel_case_types, reason = "C names")]
#![allow(clippy::missing_safety_doc, reason = "each function's comment states its contract for C callers")]

mod convert;
mod handle;
mod own_threads;
mod sized_structs;
mod teardown;
mod thread_sanitizer;

// Each `# Title` comment below opens a section of the header, which holds the items of the modules that follow it.
// A section can use only its own C types and those of earlier sections. Blank lines stop rustfmt from sorting.

// # Version and errors
mod version;

mod error;

// # Configuration
//
// Set options by name on a bruit_config, then create nodes from it. docs/reference/configuration.md lists the options.
mod callback;

mod config;

mod runtime;

// # Node lifecycle
//
// Create, start, reconfigure and shut down a node. A graceful shutdown is bruit_node_leave(), then bruit_node_free().
mod node;

// # Membership
//
// Snapshots of the member list, and admission control. See docs/guides/membership.md.
mod members;

mod membership;

// # Events and dispatch
//
// Subscribe to membership events, and run callbacks from your own event loop. See docs/reference/threading.md.
mod event;

// # Member metadata
//
// Each member gossips a small map of its own. Set it with bruit_node_set_meta() and read it with bruit_member_meta();
// this section adds TTLs, watches and typed values.
mod metadata;

// # Groups and consistent hashing
//
// Track the members that match a tag, and assign keys to them. See docs/guides/groups.md.
mod group;

mod ring;

// # Messages, requests, broadcasts and queries
//
// Point-to-point messages, request/reply, publish/subscribe and scatter-gather. See docs/guides/messaging.md and
// docs/guides/broadcasts.md.
mod message;

mod query;

// # Byte streams
//
// Bidirectional, flow-controlled streams between two members. See docs/guides/streams.md.
mod stream;

// # Custom discovery and transports
//
// Supply seeds, name resolution, connections or packet delivery yourself. See docs/operations/transports.md.
mod discovery;

mod transport;

mod compressor;

// # Encryption keys and identities
//
// Rotate the cluster key without downtime, and certify member identities. See docs/operations/security.md.
mod keys;

mod identity;

// # Collections and CRDTs
//
// Replicated maps, sets and counters (CRDTs), event logs and linearizable keys all use one handle type, bruit_data. See
// docs/guides/crdts.md and docs/guides/consistency.md.
mod entry;

mod agreed;

mod events;

mod data;

mod keyspace;
mod rate;

mod scalars;

// # Collaborative text
//
// A sequence CRDT, opened as BRUIT_DATA_TEXT. Text is UTF-8. Offsets and counts are in Unicode code points
// ("characters"), not bytes.
mod text;

// # Event logs and custom stores
//
// Durable readers, causal comparison and pluggable storage for BRUIT_DATA_LOG. Append with bruit_data_put() or
// bruit_data_write(). See docs/guides/event-log.md.
mod event_log;

mod log_inspection;

mod store;

// # Work queues
//
// A consumer group shares the events of a BRUIT_DATA_LOG among its consumers. See docs/guides/work-queues.md.
mod work_queue;

// # Anti-entropy and log activity
//
// Trigger and observe the exchanges that bring replicas of a collection or log up to date.
mod exchange;

// # Locks and leader election
//
// Leases with fencing tokens on the keys of a BRUIT_DATA_AGREED collection. The voters, a Raft group that the option
// "quorum" names, grant them. See docs/guides/locks.md.
mod claim;

mod run_once;

// # Periodic jobs
//
// Every member registers a job, and one of them runs it each time that it is due. See docs/guides/periodic-jobs.md.
mod periodic;

// # Transactions and revisions
//
// Conditional writes, keys with a lifetime, linearizable reads and watches from a revision, on a BRUIT_DATA_AGREED
// collection. See docs/guides/agreed-keys.md.
mod transaction;

// # Completion callbacks and cancellation
//
// Non-blocking forms of the calls that wait for the disk or for other members. Use them in an event loop.
// bruit_done_fn states the rules that they share.
mod completion;

mod lifecycle_completion;

mod cancellation;

// # Partitioned cache
//
// A cache with TTLs, eviction and exact rate limits, opened as BRUIT_DATA_CACHE. Each key lives on one of the members
// that have it open. A read may miss, but returns no stale value unless the network is partitioned. See
// docs/guides/cache.md.
mod cache;

// # Logical clocks
//
// Vector clocks and hybrid logical clocks for your own data. These functions need no node.
//
// A vector clock counts the known events of each participant. It is a JSON string such as {"a":3,"b":1}, in the same
// format in every language; "" is an empty clock. A participant counts its own events with bruit_clock_increment(),
// attaches its clock to what it sends, and merges every clock that it receives into its own.
mod vector_clock;

mod hybrid_clock;

// # Metrics and diagnostics
//
// Counters, Prometheus metrics, per-member statistics and gossip tracing. See docs/operations/monitoring.md.
mod stats;

mod ping_and_sync;

mod insight;

// # Fault injection
//
// Simulate network partitions between the nodes of one process, to test your application.
mod testing;

pub use {
    cache::*, callback::*, cancellation::*, claim::*, completion::*, config::*, data::*, discovery::*, entry::*,
    error::*, event::*, event_log::*, exchange::*, group::*, insight::*, keys::*, lifecycle_completion::*,
    log_inspection::*, members::*, membership::*, message::*, metadata::*, node::*, ping_and_sync::*, query::*,
    ring::*, runtime::*, stats::*, store::*, stream::*, testing::*, text::*, transaction::*, transport::*,
    vector_clock::*, version::*, work_queue::*,
};

#[global_allocator]
static ALLOCATOR: bruit_os::allocator::Allocator = bruit_os::allocator::Allocator;
