//! Finds the addresses of other members.
//!
//! | file | |
//! |---|---|
//! | `seeds` | the service: dispatches each seed to its source, and caches the last good result |
//! | `seeds/search` | one search, for a seed or for a contact of a join |
//! | `seeds/lists`, `seeds/srv`, `seeds/local_link` | the sources: files, commands and callbacks; SRV records; mDNS |
//! | `remembered` | member addresses that persist across restarts |
//! | `names`, `resolver` | host names, through the application's resolver or the system's |

pub(crate) mod names;
pub(crate) mod remembered;
#[allow(unsafe_code)]
pub(crate) mod resolver;
pub(crate) mod seeds;
