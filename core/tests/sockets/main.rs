//! Tests with real nodes on real loopback sockets.

#[path = "../stage/mod.rs"]
mod stage;
#[path = "../support/mod.rs"]
mod support;

mod agreed;
mod agreement_of_processes;
mod applications;
mod backpressure;
mod bounds;
mod broadcast_receipts;
mod calls;
mod carried;
mod collection_limits;
mod configure;
mod cuts;
mod discovery;
mod endpoint;
mod entering;
mod event_log;
mod http;
mod identity;
mod insight;
mod keys;
mod large_broadcasts;
mod links;
mod listeners;
mod locks_on_a_busy_machine;
mod log_order;
mod messages;
mod metadata;
mod metrics;
mod network;
mod node;
mod objects;
mod packing;
mod partial;
mod parting;
mod pausing;
mod ping_and_sync;
mod proxies;
mod queries;
mod rates;
mod recorded_traffic;
mod saved_collections;
mod scenarios;
mod seeds;
mod shared_collections;
mod shared_texts;
mod store;
mod streams;
mod transports;
mod trust;
mod unreachable_members;
mod watched_collections;
mod websocket;
