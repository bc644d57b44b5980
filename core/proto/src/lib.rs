//! bruit's protocol logic, as sans-io state machines: the engine, where the protocols meet, and the sessions of
//! collections and logs. The protocols are in one crate per subject, and are re-exported here.
//!
//! Time and randomness are arguments, so the same inputs give the same outputs. These crates are `no_std`, which keeps
//! clocks, sockets and threads out of them. The architecture is described in `bruit-core`. Programs use the crate
//! `bruit`; these modules are unstable.

#![cfg_attr(not(feature = "std"), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod application;
pub mod endpoint;
pub mod engine;
pub mod executor;
#[doc(hidden)]
pub mod guest;
pub mod session;

pub use bruit_base::{
    blob, config, cx, error, hex, id, key_memory, level, link, message, mutation, outbox, rng, sorted, storage, time,
    vector_clock, view, wire,
};
pub use bruit_cache as cache;
pub use bruit_consensus as consensus;
pub use bruit_data::{crdt, rate_limit, replication};
pub use bruit_gossip::{membership, messaging, plumtree as broadcast};
pub use bruit_log as log;

pub use config::Config;
pub use error::{Code, Error, Result};
pub use view::{Event, EventKind, Member, MemberState, View};
