//! Functions that give arbitrary bytes to bruit, as strangers, members, files and careless programs do.
//!
//! Each of them panics where bruit breaks a promise, and otherwise returns. `tests/corpus.rs` gives them kept inputs, and changed
//! copies of these. `make fuzz` lets libFuzzer search for inputs that reach new code (`guided.py`).
//!
//! | target | the bytes are |
//! |---|---|
//! | [`decoders`] | one message, for one of the functions that read messages and records |
//! | [`packets`] | packets on their way between members and strangers: altered, repeated, late |
//! | [`member`] | what members that lie and strangers send to a whole member, and what its application does meanwhile |
//! | [`voters`] | what voters and their clients send each other about locks and agreed keys |
//! | [`collections`] | what replicas of shared collections and texts send each other, and what they have saved |
//! | [`logs`] | what members that keep an event log send each other |
//! | [`files`] | damage in the files of an event log |
//! | [`signatures`] | changes to signed records, broadcasts and values |
//! | [`tools`](decoders::tool_protocol) | a frame or a request of the CLI |
//! | [`config`] | configuration files, values of options, addresses, and objects in JSON |
//!
//! No target opens a socket, resolves a name or starts a program. `tests/c/any_calls.c` does the same for calls of the C library.

pub mod collections;
pub mod config;
pub mod corpus;
pub mod decoders;
pub mod files;
pub mod logs;
pub mod member;
pub mod packets;
mod script;
pub mod signatures;
pub mod voters;

pub type Target = fn(&[u8]);

/// All targets, by the names of their inputs in `fuzz/corpus`.
pub const TARGETS: [(&str, Target); 10] = [
    ("collections", collections::run),
    ("config", config::run),
    ("decoders", decoders::run),
    ("files", files::run),
    ("logs", logs::run),
    ("member", member::run),
    ("packets", packets::run),
    ("signatures", signatures::run),
    ("tools", decoders::tool_protocol),
    ("voters", voters::run),
];
