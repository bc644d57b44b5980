//! Tests without sockets: decoders and engines by themselves, and whole clusters in the simulator. They run with a clock of their
//! own, so a busy machine changes nothing.

#[path = "../../../tests/samples/mod.rs"]
mod samples;
#[path = "../../../tests/stage/mod.rs"]
mod stage;

mod about;
mod admission;
mod advertised_address;
mod agreement;
mod authorship;
mod broadcast;
mod broadcast_receipts;
mod codec;
mod dead_links;
mod determinism;
mod dissemination;
mod failure_detection;
mod faulty;
mod first_broadcasts;
mod flapping;
mod forget;
mod gossip_choices;
mod gossiper;
mod hostile;
mod identities;
mod joining;
mod large_broadcasts;
mod late_listeners;
mod leaving;
mod limits;
mod membership;
mod neighbourhood;
mod news_order;
mod pair;
mod phi;
mod ping_and_sync;
mod preloaded_tables;
mod pressure;
mod queries;
mod quiet_clusters;
mod regressions;
mod resources;
mod rings;
mod rumors;
mod simulator;
mod stalled_members;
mod stranger_limits;
mod streams_only;
mod swarm;
mod transcripts;
mod vectors;
mod versions;
mod world;
