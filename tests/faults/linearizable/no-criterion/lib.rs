//! An empty crate in place of criterion: see `../Cargo.toml`.
