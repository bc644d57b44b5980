//! Where logs and collections keep their data.
//!
//! | module | |
//! |---|---|
//! | [`memory`] | a log's records in memory |
//! | [`segments`] | a log's records on disk |
//! | [`record_file`] | an append-only file of checksummed records |
//! | `directory` | the files of a real disk |
//! | [`check()`] | checks a store against the `Store` contract |

#![forbid(unsafe_code)]

mod check;
mod directory;
pub mod memory;
#[doc(hidden)]
pub mod record_file;
pub mod segments;

pub use check::check;
