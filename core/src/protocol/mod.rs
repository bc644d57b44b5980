//! The protocols. Each one gets everything from outside through a [`Cx`], keeps its own deadlines, and returns what it
//! has concluded as a small value. No protocol uses another: the `engine` connects them.

pub mod admission;
pub mod antientropy;
pub mod component_root;
pub mod crowd;
pub mod flap_damping;
pub mod forgotten;
pub mod gossip_partners;
pub mod hyparview;
pub mod inbox_room;
pub mod join_and_heal;
pub mod keepalive;
pub mod name_conflict;
pub mod ordered_lanes;
pub mod phi;
pub mod plumtree;
pub mod probe;
pub mod query;
pub mod quorum;
pub mod reprobe;
pub mod request;
pub mod rumor;
pub mod stall;
pub mod stream;
pub mod suspicion;
pub mod suspicion_clock;

use crate::config::Config;
use crate::outbox::Outbox;
use crate::rng::Rng;
use crate::time::Now;

/// Everything that a protocol gets from outside, and the outbox for what it sends.
pub struct Cx<'a> {
    pub now: Now,
    pub rng: &'a mut Rng,
    pub config: &'a Config,
    pub out: &'a mut Outbox,
}
