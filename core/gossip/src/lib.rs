//! The gossip protocols, as state machines without I/O.
//!
//! | module | protocols |
//! |---|---|
//! | [`membership`] | SWIM with Lifeguard, phi accrual failure detection, HyParView, and member metadata |
//! | [`messaging`] | ordered lanes between two members; requests, queries and byte streams |
//! | [`plumtree`] | Plumtree, and rumor mongering |
//!
//! None of them calls another. They meet in the engine of `bruit-proto`.

#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod membership;
pub mod messaging;
pub mod plumtree;
