//! Rust programs written against release 0.1.1 still compile and run. See tests/compat/0d3d937/README.md.

#![allow(dead_code, unused_imports, deprecated, clippy::all, reason = "frozen programs cannot follow new lints")]

#[rustfmt::skip]
#[path = "../../tests/compat/0d3d937/rust.rs"]
mod program;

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
