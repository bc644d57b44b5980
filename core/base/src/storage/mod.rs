//! Storage primitives for collections and logs: the [`files`] interface, and a checksummed [`record_file`] on top of
//! it.

pub mod files;
pub mod record_file;

use alloc::string::String;
use core::fmt;

/// A store's error message: the operation that failed, and the system's error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreError(pub String);

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a store's operation.
pub type Stored<T> = Result<T, StoreError>;
