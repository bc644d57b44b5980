//! What all of bruit's protocols share: time, randomness, identifiers, errors, the configuration, the wire format and
//! the outbox.
//!
//! The architecture is described in `bruit-core`. Programs use the crate `bruit`; these modules are unstable.

#![cfg_attr(not(feature = "std"), no_std)]
#![deny(unsafe_code)]

extern crate alloc;

pub mod blob;
pub mod config;
pub mod cx;
pub mod error;
pub mod footprint;
pub mod hex;
pub mod id;
#[allow(unsafe_code)]
pub mod key_memory;
pub mod level;
pub mod link;
pub mod message;
pub mod mutation;
pub mod outbox;
pub mod pace;
pub mod rng;
pub mod sorted;
pub mod storage;
pub mod time;
pub mod vector_clock;
pub mod view;
pub mod wire;
