//! Collections and logs without sockets. Tests of clusters run the shipping executor in the simulator. Tests that need an exact
//! order of messages pass them [by hand](by_hand) between two replicas.

mod by_hand;
mod cache;
mod cache_packets;
mod collections;
mod costs;
mod distant;
mod files;
mod first_start;
mod journals;
mod large_keys;
mod logs;
mod many_replicas;
mod replica_sets;
mod scaling;
mod shared_collections;
mod shared_texts;
mod store_faults;
mod store_patches;
mod swarm;
mod texts;
