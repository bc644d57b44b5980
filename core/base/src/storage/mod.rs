//! What collections and logs need from a disk: the [`files`] interface, and a [`record_file`] of checksummed records on top of it.

pub mod files;
pub mod record_file;

use alloc::string::String;
use core::fmt;

/// Why a store has failed, for the user: the operation, and the system's error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError(pub String);

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a store's operation.
pub type Stored<T> = Result<T, StoreError>;
