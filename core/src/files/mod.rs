//! The files that a node owns. `bruit-store` has the files of collections and logs.
//!
//! | file | |
//! |---|---|
//! | `backup` | backs up and restores a data directory |
//! | `baseline` | the digests of unsigned data |
//! | `certificates` | issues certificates and revocations with an authority's file |
//! | `data_dir` | exclusive ownership of the data directory |
//! | `identity` | the identity file and its certificate |
//! | `inventory` | lists and verifies a data directory |
//! | `keyring` | the keys that were changed at run time |
//! | `name` | a generated name, which edition 2 keeps |
//! | `revocations` | the revocations that a node has learned |
//! | `set_aside` | the keys of a Raft group that lost a merge |
//! | `snapshot` | snapshot files, which the CLI saves and restores |
//! | `staging` | the temporary copy that a backup or restore makes |
//! | `voter_store` | the thread that writes a durable voter's Raft state |

pub mod backup;
pub(crate) mod baseline;
pub(crate) mod certificates;
pub(crate) mod data_dir;
pub(crate) mod identity;
pub mod inventory;
pub(crate) mod keyring;
pub(crate) mod name;
pub(crate) mod revocations;
pub(crate) mod set_aside;
pub(crate) mod snapshot;
mod staging;
pub(crate) mod voter_store;
