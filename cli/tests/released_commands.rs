//! The CLI tests of release 0.1.1 pass with today's CLI. See tests/compat/0d3d937/README.md.

#![cfg(unix)] // That release had no other platform.
#![allow(unused_imports, deprecated, clippy::all, reason = "frozen programs cannot follow new lints")]

#[rustfmt::skip]
#[path = "../../tests/compat/0d3d937/cli/tests/commands.rs"]
mod commands;
