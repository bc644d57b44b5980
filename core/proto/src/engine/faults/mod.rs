//! Deliberate misbehaviour for the simulator: `mutants` that its invariants must catch, and the `memberlist_mode`.
//!
//! Without the feature `testing` neither can be switched on, and their branches compile to nothing.

mod memberlist_mode;
pub(super) mod mutants;
