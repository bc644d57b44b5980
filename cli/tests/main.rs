//! Runs the `bruit` command against real nodes.

mod agent;
mod commands;
mod consensus;
mod documentation;
mod lock;
mod released_commands;
mod store;
mod support;
mod windows;
