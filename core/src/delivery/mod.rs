//! The application-facing side of a node: messages, streams, callbacks, and the queues that feed them.
//!
//! | file | |
//! |---|---|
//! | `router` | routes the engine's output to the inbox and the queues |
//! | `queue`, `registry` | a queue that the application reads itself; all of them, indexed by topic |
//! | `slow_readers` | drops broadcasts for the readers that are furthest behind |
//! | `history`, `admission` | listeners that await a replay; joiners that await a verdict |
//! | `view_watches`, `gossip_watches` | the watches of the member table and of gossip |
//! | `recent` | the latest events, for the status page |
//! | `taps` | copies of events and messages for tools, which are not subscribers |
//! | `message` | messages, with their replies and verdicts |
//! | `answer` | the results of a query |
//! | `stream_compression` | the lz4 blocks of byte streams |
//! | `stream` | byte streams |
//! | `stream_messages` | whole messages on a byte stream |
//! | `subscription` | the reader behind every watch and log reader |
//! | `notifier` | wakes the threads, tasks and callback that wait for a subscription or a claim |
//! | `task` | calls that wait for the cluster, for threads and event loops alike |
//! | `task_runner` | the thread that runs such calls in the background |
//! | `cancel` | ends such a call from outside |
//! | `cancel_check` | lets a host end the calls that block one of its threads |
//! | `oneshot` | the channel that carries a result to such a call |
//! | `watch` | the coalescing queue behind a subscription |
//! | `backlog` | the bounded queue of an observer |
//! | `inbox` | the bounded queue of events and messages for one reader |
//! | `callbacks` | the application's callbacks, and the rules under which they run |
//! | `finders` | the application's functions that find addresses and connect to them |
//! | `carrier` | packets that the application carries |
//! | `calls` | threads for these functions, and for calls that wait for the disk |
//! | `jobs` | the periodic jobs that a leave or a stop waits for |
//! | `topics` | the callbacks and queues of each topic |
//! | `freed` | bytes that the application has dropped, until the engine is informed |
//! | `logging` | log lines on their way to the application |
//! | `log_activity` | notifications for the observers of an event log |
//! | `hybrid_clock` | stamps for an application's own data |
//! | `host` | how messages, streams and subscriptions reach their node |

pub(crate) mod admission;
pub(crate) mod answer;
pub(crate) mod backlog;
pub(crate) mod callbacks;
pub(crate) mod calls;
pub(crate) mod cancel;
pub(crate) mod cancel_check;
pub(crate) mod carrier;
pub(crate) mod finders;
pub(crate) mod freed;
pub(crate) mod gossip_watches;
pub(crate) mod history;
pub(crate) mod host;
pub(crate) mod hybrid_clock;
pub(crate) mod inbox;
pub(crate) mod jobs;
pub(crate) mod log_activity;
pub(crate) mod logging;
pub(crate) mod message;
pub(crate) mod notifier;
pub(crate) mod oneshot;
pub(crate) mod queue;
pub(crate) mod recent;
pub(crate) mod registry;
pub(crate) mod router;
pub(crate) mod slow_readers;
pub(crate) mod stream;
pub(super) mod stream_compression;
pub(super) mod stream_messages;
pub(crate) mod subscription;
pub(crate) mod taps;
pub mod task;
pub(crate) mod task_runner;
pub(crate) mod topics;
pub(crate) mod view_watches;
pub(crate) mod watch;
