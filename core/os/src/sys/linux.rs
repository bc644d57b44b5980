//! Linux, with glibc or musl.

pub mod futex;
pub mod kernel;
// Its locks need 64-bit file offsets.
#[cfg(target_pointer_width = "64")]
pub mod locker;
#[cfg(not(feature = "portable"))]
pub mod poller;
pub mod process;
#[cfg(not(feature = "portable"))]
pub mod signal;
#[cfg(target_env = "gnu")]
pub mod thread_exit;
#[cfg(not(feature = "portable"))]
pub mod udp;
