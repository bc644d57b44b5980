//! Cluster membership: the member table, failure detection, and the gossip that makes tables converge.
//!
//! | | modules |
//! |---|---|
//! | state | [`table`], [`metadata`], [`entry_frames`], [`forgotten`] |
//! | detection | [`probe`], [`reprobe`], [`suspicion`], [`suspicion_clock`], [`stall`], [`phi`], [`flap_damping`] |
//! | dissemination | [`rumor`], [`gossip_schedule`], [`gossip_partners`], [`anti_entropy`] |
//! | joining | [`join`], [`join_burst`], [`admission`], [`name_conflict`] |
//! | partial views | [`hyparview`], [`keepalive`], [`component_root`] |

pub mod admission;
pub mod anti_entropy;
pub mod component_root;
pub mod entry_frames;
pub mod flap_damping;
pub mod forgotten;
pub mod gossip_partners;
pub mod gossip_schedule;
pub mod hyparview;
pub mod join;
pub mod join_burst;
pub mod keepalive;
pub mod metadata;
pub mod name_conflict;
pub mod phi;
pub mod probe;
pub mod reprobe;
pub mod rumor;
pub mod stall;
pub mod suspicion;
pub mod suspicion_clock;
pub mod table;
