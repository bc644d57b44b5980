//! The wire format: frames, packed into sealed packets, sent as datagrams or as records of a stream.
//!
//! ```text
//! datagram = envelope( frame frame frame … )            ≤ max_datagram
//! stream   = ( length u32 · envelope( frame … ) ) …     ≤ ENVELOPE_MAX each
//! ```

pub mod agreement;
pub mod announcement;
pub mod authorship;
pub mod cache;
pub mod certificate;
pub mod cursor;
pub mod encryption;
pub mod extensions;
pub mod fragments;
pub mod frame;
pub mod history;
pub mod identity;
pub mod part;
pub mod query_terms;
pub mod quorum;
pub mod stream;
pub mod tools;
pub mod voter_trailer;
pub mod whole;

/// The former path of this module.
#[doc(hidden)]
pub use self::encryption as envelope;

/// Versions of the protocol that this build speaks. HELLO offers the range, and two members use the highest version
/// that both speak.
pub const PROTOCOL_MIN: u32 = 2;
pub const PROTOCOL_MAX: u32 = 4;

/// The protocol version that introduced BUSY, PART, wide acts and partial lists of watches.
pub const SLOW_LINKS: u32 = 4;
