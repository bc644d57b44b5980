//! Seed discovery through DNS: SRV records, and multicast DNS on the local link.

#![deny(unsafe_code)]

pub mod mdns;
pub mod srv;
