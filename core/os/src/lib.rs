//! The operating system, as the rest of the runtime uses it: sockets, clocks, threads and locks. Nothing here depends
//! on nodes.
//!
//! | file | |
//! |---|---|
//! | `clock` | the time; no other file reads a clock |
//! | `address` | `host:port` as text |
//! | `advertise` | the address that a node advertises |
//! | `interfaces` | this machine's network interfaces and its name |
//! | `command` | commands whose output a node reads |
//! | `udp` | datagram sockets, with batches |
//! | `poll` | waiting until sockets are ready |
//! | `lock` | mutexes and condition variables that work after a fork |
//! | `event_count` | waiting for a condition that no single mutex guards |
//! | `wakeup` | a sleep that another thread or a signal handler can end |
//! | `tasks` | tasks of any executor that wait for a change |
//! | `signal` | a descriptor that an application puts into its own poll loop |
//! | `spawn` | starting threads, and the identity of the current one |
//! | `fork` | what happens in a forked child |
//! | `process` | proof that another process has exited |
//! | `random` | random bytes |
//! | `durable` | directories and renames that survive a power failure |
//! | `file_lock` | an exclusive lock on a directory |
//! | `descriptors` | descriptors that the program may have closed, and room for new ones |

#![deny(unsafe_code)]
// These lints are for public APIs. Only the runtime uses this crate.
#![allow(clippy::len_without_is_empty, clippy::new_without_default)]

pub mod address;
pub mod advertise;
#[allow(unsafe_code)]
pub mod clock;
#[allow(unsafe_code)]
pub mod command;
#[allow(unsafe_code)]
pub mod descriptors;
pub mod durable;
pub mod event_count;
#[allow(unsafe_code)]
pub mod file_lock;
#[allow(unsafe_code)]
pub mod fork;
#[allow(unsafe_code)]
pub mod interfaces;
pub mod lock;
#[allow(unsafe_code)]
pub mod poll;
#[allow(unsafe_code)]
pub mod process;
pub mod random;
#[allow(unsafe_code)]
pub mod signal;
#[allow(unsafe_code)]
pub mod spawn;
pub mod tasks;
#[allow(unsafe_code)]
pub mod udp;
#[allow(unsafe_code)]
pub mod wakeup;
