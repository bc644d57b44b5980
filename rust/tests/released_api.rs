//! Rust programs written against releases 0.1.1 and 0.1.2 still compile and run. See tests/compat.

#![allow(dead_code, unused_imports, deprecated, clippy::all, reason = "frozen programs cannot follow new lints")]

#[rustfmt::skip]
#[path = "../../tests/compat/0d3d937/rust.rs"]
mod program;

#[rustfmt::skip]
#[path = "../../tests/compat/0.1.2/rust.rs"]
mod added;

/// These only have to compile.
#[rustfmt::skip]
#[path = "../../tests/compat/0d3d937/examples/rust"]
mod examples {
    mod hello;
    mod leader;
    mod own_sockets;
    mod request_reply;
    mod shared_map;
}

#[test]
fn a_program_that_names_the_whole_api_compiles_and_runs() {
    program::main().unwrap();
}

#[test]
fn the_calls_that_release_0_1_2_added_work() {
    added::main().unwrap();
}
