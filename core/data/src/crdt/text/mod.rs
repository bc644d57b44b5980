//! Collaborative text.
//!
//! | file | |
//! |---|---|
//! | [`span`] | characters that were typed one after another: one entry of the collection |
//! | [`order`] | which span stands where, and what the text is |
//! | [`sequence`] | finds a character by its position, and the position of a character |
//! | [`edit`] | own edits, and those of others, in a replica |

pub mod edit;
pub mod order;
pub mod sequence;
pub mod span;
