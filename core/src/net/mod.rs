//! The threads of a runtime: one runs the event loop for the sockets and timers of all nodes, and one runs callbacks.
//!
//! | file | |
//! |---|---|
//! | `threads` | both threads: how they start and end, and how other threads use them |
//! | `handoff` | which thread runs the event loop: the runtime's own, or one that waits |
//! | `driver` | the event loop: sockets and timers of all nodes |
//! | `driver/datagrams`, `driver/links` | input and output by UDP and by TCP |
//! | `driver/asleep` | other threads write to links while the event loop waits |
//! | `burst` | which packets they write themselves |
//! | `channel` | how other threads reach the driver |
//! | `dial`, `dialer` | connections that other threads make and accept; the choice among TCP, a proxy, a WebSocket and a custom dialer |
//! | `transport_thread` | the thread that calls a custom packet transport |
//! | `callback_thread` | the thread that runs callbacks |
//! | `bind` | binding a node's port, or adopting the application's sockets |
//! | `sockets` | the sockets of one node: sealing and sending |
//! | `tcp` | links that carry records: direct, or through a proxy. Those over HTTP are in `bruit-http` |
//! | `outgoing` | packets for links, which wait for the driver |
//! | `compression` | compression of packets |
//! | `key_rotation` | changes of the cluster's keys |
//! | `throughput`, `trace`, `foreign` | rates and their peaks; log lines for each frame; log lines for packets under an unknown key |
//! | `partitions` | tests of applications break the network between nodes |
//! | `driven` | what the threads need of a node |

pub(crate) mod bind;
pub(crate) mod burst;
pub(crate) mod callback_thread;
mod channel;
pub(crate) mod compression;
pub(crate) mod dial;
pub(crate) mod dialer;
pub(crate) mod driven;
pub(crate) mod driver;
pub(crate) mod foreign;
pub(crate) mod handoff;
pub(crate) mod key_rotation;
pub(crate) mod outgoing;
pub(crate) mod pairing;
pub(crate) mod partitions;
pub(crate) mod pins;
pub(crate) mod sockets;
pub(crate) mod tcp;
pub(crate) mod threads;
pub(crate) mod throughput;
pub(crate) mod trace;
mod transport_thread;
