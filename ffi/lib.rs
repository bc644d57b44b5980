//! The C interface of bruit. `include/bruit.h` is generated from these files, so comments on exported items are written
//! for readers of C.
//!
//! Each function takes the same four steps: check the arguments (`convert`), look up handles (`handle`), call core,
//! report the result (`error`). No protocol and no policy lives here.

#![allow(non_camel_case_types, reason = "C names")]
#![allow(clippy::missing_safety_doc, reason = "the comment of each function says what its C callers must ensure")]

mod convert;
mod filled;
mod handle;

// The modules stand in the order of the header. The blank lines keep rustfmt from sorting them.
mod version;

mod error;

mod callback;

mod config;

mod runtime;

mod node;

mod event;

mod message;

mod query;

mod stream;

mod ping_and_sync;

mod insight;

mod members;

mod metadata;

mod membership;

mod finding;

mod transport;

mod group;

mod ring;

mod keys;

mod identity;

mod entry;

mod agreed;

mod events;

mod data;

mod event_log;

mod exchange;

mod vector_clock;

mod hybrid_clock;

mod store;

mod text;

mod claim;

mod stats;

mod testing;

pub use {
    callback::*, claim::*, config::*, data::*, entry::*, error::*, event::*, event_log::*, exchange::*, finding::*,
    group::*, insight::*, keys::*, members::*, membership::*, message::*, metadata::*, node::*, ping_and_sync::*,
    query::*, ring::*, runtime::*, stats::*, store::*, stream::*, testing::*, text::*, transport::*, vector_clock::*,
    version::*,
};
