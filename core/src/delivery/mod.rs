//! The application-facing side of a node: messages, streams, callbacks, and the queues that feed them.
//!
//! | file | |
//! |---|---|
//! | `message` | messages, with their replies and verdicts |
//! | `answer` | the results of a query |
//! | `stream_compression` | the lz4 blocks of byte streams |
//! | `stream` | byte streams |
//! | `stream_messages` | whole messages on a byte stream |
//! | `watch` | changes of a collection that wait for a reader |
//! | `inbox` | the bounded queue of events and messages for one reader |
//! | `callbacks` | the application's callbacks, and the rules under which they run |
//! | `finders` | the application's functions that find addresses and connect to them |
//! | `calls` | threads for these functions |
//! | `topics` | the callbacks and queues of each topic |
//! | `freed` | bytes that the application has dropped, until the engine is informed |
//! | `logging` | log lines on their way to the application |
//! | `log_activity` | what observers of an event log learn |
//! | `hybrid_clock` | stamps for an application's own data |
//! | `host` | what messages and streams need of their node |

pub(crate) mod answer;
pub(crate) mod callbacks;
pub(crate) mod calls;
pub(crate) mod finders;
pub(crate) mod freed;
pub(crate) mod host;
pub(crate) mod hybrid_clock;
pub(crate) mod inbox;
pub(crate) mod log_activity;
pub(crate) mod logging;
pub(crate) mod message;
pub(crate) mod stream;
pub(super) mod stream_compression;
pub(super) mod stream_messages;
pub(crate) mod topics;
pub(crate) mod watch;
