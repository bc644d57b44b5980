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
//! | `worker` | a thread that takes turns when it is woken |
//! | `simulated` | clocks, threads and waits inside a simulation |
//! | `standby` | starting a thread from a signal handler |
//! | `interruptible` | locks that an `exit` in a signal handler may leave held |
//! | `recent_writes` | when such an `exit` would cost unsent writes |
//! | `progress` | telling a slow disk from a stuck flush |
//! | `thread_buffer` | the memory of a thread's last error |
//! | `thread_exit` | surviving a `pthread_exit` in code that bruit calls |
//! | `fork` | fork detection, and cleanup in the child |
//! | `process` | proof that another process has exited |
//! | `locker` | shared memory that keeps a writer id across a crash |
//! | `heap` | returning free memory to the system |
//! | `allocator` | libbruit's allocator, which survives an `exit` inside `malloc` |
//! | `reclaimer` | the thread that frees for that allocator |
//! | `symbols` | functions that the host program may have |
//! | `random` | random bytes |
//! | `private` | files and directories that only their owner can access |
//! | `durable` | directories and renames that survive a power failure |
//! | `anchor` | paths that survive `chdir` and `chroot` |
//! | `file_lock` | an exclusive lock on a directory |
//! | `file` | I/O at an offset, and a file's identity |
//! | `descriptors` | the sockets that applications pass in and out |
//! | `socket` | stream and multicast sockets |
//! | `terminal`, `job` | for the CLI: the terminal and signals; a command that must end with its lease |
//! | `sys` | one module per platform, behind all of the above |

#![deny(unsafe_code)]
// These lints are for public APIs. Only the runtime uses this crate.
#![allow(clippy::len_without_is_empty, clippy::new_without_default)]

pub mod address;
pub mod advertise;
pub mod anchor;
pub mod clock;
pub mod command;
pub mod descriptors;
pub mod durable;
pub mod event_count;
pub mod file;
pub mod file_lock;
pub mod fork;
pub mod heap;
pub mod interfaces;
pub mod interruptible;
pub mod job;
pub mod lock;
pub mod poll;
pub mod private;
pub mod progress;
pub mod random;
pub mod recent_writes;
mod reclaimer;
pub mod signal;
pub mod simulated;
pub mod socket;
pub mod spawn;
pub mod standby;
pub mod symbols;
#[allow(unsafe_code)]
mod sys;
pub mod tasks;
pub mod tcp;
pub mod udp;
pub mod wakeup;
pub mod worker;

pub use sys::{allocator, locker, process, process_exit, terminal, thread_buffer, thread_exit};
