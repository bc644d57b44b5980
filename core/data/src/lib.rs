//! Replicated data, as state machines without I/O.
//!
//! | module | subject |
//! |---|---|
//! | [`replication`] | what collections and logs share: replica sets, acknowledgements, version vectors and catch-up |
//! | [`crdt`] | maps, sets, counters and texts, and their journal |
//! | [`rate_limit`] | admits requests against a sliding-window counter |

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod crdt;
pub mod rate_limit;
pub mod replication;
