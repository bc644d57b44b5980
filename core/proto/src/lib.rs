//! Everything in bruit that decides: membership, messaging, consensus, CRDTs and the log, as state machines without I/O.
//!
//! Time and randomness are arguments, so the same inputs give the same outputs. The crate is `no_std`, which keeps clocks, sockets
//! and threads out of it. The architecture is described in `bruit-core`. Programs use the crate `bruit`; these modules are unstable.

#![cfg_attr(not(feature = "std"), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod application;
pub mod blob;
pub mod broadcast;
pub mod cache;
pub mod config;
pub mod consensus;
pub mod crdt;
pub mod cx;
pub mod endpoint;
pub mod engine;
pub mod error;
pub mod executor;
mod footprint;
pub mod hex;
pub mod id;
#[allow(unsafe_code)]
pub mod key_memory;
pub mod link;
pub mod log;
pub mod membership;
pub mod message;
pub mod messaging;
pub mod mutation;
pub mod outbox;
mod pace;
pub mod rate_limit;
pub mod replication;
pub mod rng;
pub mod session;
pub mod sorted;
pub mod storage;
pub mod time;
pub mod vector_clock;
pub mod view;
pub mod wire;

pub use config::Config;
pub use error::{Code, Error, Result};
pub use view::{Event, EventKind, Member, MemberState, View};
