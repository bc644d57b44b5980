//! Tests of the public Rust API.

mod config_builder;
mod errors;
mod futures;
mod node;
mod released_api;
mod runtimes;
mod shared_data;
mod streams;
mod subscriptions;
mod support;
