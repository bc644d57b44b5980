//! Storage for logs and collections.
//!
//! | module | |
//! |---|---|
//! | [`memory`] | a log's records in memory |
//! | [`segments`] | a log's records on disk |
//! | `directory` | the files of a real disk |
//! | [`check()`] | checks a store against the `Store` contract |

#![forbid(unsafe_code)]

mod check;
#[doc(hidden)]
pub mod directory;
pub mod memory;
pub mod segments;

pub use check::check;
