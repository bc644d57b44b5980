//! The files that a node owns. `bruit-store` has the files of collections and logs.
//!
//! | file | |
//! |---|---|
//! | `data_dir` | exclusive ownership of the data directory |
//! | `identity` | the identity file and its certificate |
//! | `set_aside` | the keys of a Raft group that lost a merge |
//! | `snapshot` | snapshot files, which the CLI saves and restores |
//! | `voter_store` | the thread that writes a durable voter's Raft state |

pub(crate) mod data_dir;
pub(crate) mod identity;
pub(crate) mod set_aside;
pub(crate) mod snapshot;
pub(crate) mod voter_store;
