//! The runtime's operating system layer: sockets, clocks, threads and locks. Nothing here depends on nodes.
//!
//! | module | subject |
//! |---|---|
//! | `clock` | the time; no other file reads a clock |
//! | `address` | parsing `host:port` |
//! | `advertise` | choosing the advertised address |
//! | `interfaces` | network interfaces and the host name |
//! | `command` | running a command and capturing its output |
//! | `udp` | batched datagram sockets |
//! | `poll` | readiness polling |
//! | `lock` | fork-safe mutexes and condition variables |
//! | `event_count` | waiting for a condition that no single mutex guards |
//! | `wakeup` | a sleep that another thread or a signal handler can interrupt |
//! | `tasks` | the wakers of async tasks |
//! | `signal` | a readiness descriptor for the application's own poll loop |
//! | `spawn` | starting and identifying threads |
//! | `fork` | fork detection, and cleanup in the child |
//! | `process` | proof that another process has exited |
//! | `locker` | shared memory that keeps a writer id across a crash |
//! | `heap` | returning free memory to the system |
//! | `random` | random bytes |
//! | `private` | files and directories that only their owner can access |
//! | `durable` | directories and renames that survive a power failure |
//! | `file_lock` | an exclusive lock on a directory |
//! | `descriptors` | guards against closed descriptors, and preallocation of the descriptor table |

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
pub mod heap;
#[allow(unsafe_code)]
pub mod interfaces;
pub mod lock;
#[allow(unsafe_code)]
pub mod locker;
#[allow(unsafe_code)]
pub mod poll;
pub mod private;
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
