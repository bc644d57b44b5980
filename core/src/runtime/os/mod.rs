//! The operating system, as the rest of the runtime uses it: sockets, clocks, threads and locks. Nothing here depends
//! on nodes.
//!
//! | file | |
//! |---|---|
//! | `clock` | the time; no other file reads a clock |
//! | `address` | `host:port` as text |
//! | `advertise` | the address that a node advertises |
//! | `interfaces` | this machine's network interfaces and its name |
//! | `resolver` | look-ups of host names, on threads of their own |
//! | `dns` | service records, with the feature `discovery` |
//! | `mdns` | members on this link, with the feature `discovery` |
//! | `command` | commands whose output a node reads |
//! | `proxy` | what a node says to a proxy |
//! | `carrier` | packets that the application carries |
//! | `udp`, `tcp` | sockets: datagrams in batches, and links that carry records |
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
//! | `record_file` | a file of records with checksums |
//! | `durable` | directories and renames that survive a power failure |
//! | `file_lock` | an exclusive lock on a directory |
//! | `descriptors` | descriptors that the program may have closed, and room for new ones |

pub(crate) mod address;
pub(crate) mod advertise;
pub(crate) mod carrier;
#[allow(unsafe_code)]
pub(crate) mod clock;
#[allow(unsafe_code)]
pub(crate) mod command;
#[allow(unsafe_code)]
pub(crate) mod descriptors;
#[cfg(feature = "discovery")]
pub(crate) mod dns;
pub(crate) mod durable;
pub(crate) mod event_count;
#[allow(unsafe_code)]
pub(crate) mod file_lock;
#[allow(unsafe_code)]
pub(crate) mod fork;
#[allow(unsafe_code)]
pub(crate) mod interfaces;
pub(crate) mod lock;
#[cfg(feature = "discovery")]
pub(crate) mod mdns;
#[allow(unsafe_code)]
pub(crate) mod poll;
#[allow(unsafe_code)]
pub(crate) mod process;
pub(crate) mod proxy;
pub(crate) mod random;
pub(crate) mod record_file;
#[allow(unsafe_code)]
pub(crate) mod resolver;
#[allow(unsafe_code)]
pub(crate) mod signal;
#[allow(unsafe_code)]
pub(crate) mod spawn;
pub(crate) mod tasks;
pub(crate) mod tcp;
#[allow(unsafe_code)]
pub(crate) mod udp;
#[allow(unsafe_code)]
pub(crate) mod wakeup;
