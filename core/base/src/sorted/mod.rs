//! An ordered map, an ordered set and a sort that compile to little code.
//!
//! The protocols have well over a hundred ordered tables, nearly all of different types. The compiler instantiates the
//! standard B-tree for each, which would be half of this crate's LLVM IR, and the standard sort for each closure.
//!
//! Use these types for tables of members, timers and operations in flight. Use `BTreeMap` in public signatures; for the
//! few tables that every message consults, where its inlined search is faster; and for those that can reach millions of
//! entries, because a [`SortedMap`] has only two levels. A [`CowMap`] is for large tables that need snapshots.

mod chunks;
mod cow_map;
pub mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use cow_map::CowMap;
pub use map::SortedMap;
pub use set::SortedSet;
pub use sort::{sort, sort_by, sort_by_key};
