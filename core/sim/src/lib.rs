//! Whole clusters in one thread: many engines, one virtual clock, and equal runs for equal seeds.
//!
//! The engines are those that run on sockets, and they exchange the same bytes. The rest is simulated: the network
//! ([`faulty_network`]), the machines and their clocks ([`world`]), and time, which jumps to the next event.
//!
//! With a [`World`] a program can act between two steps. A [`Scenario`] describes a run beforehand, and its [`Report`]
//! covers many seeds. The [`swarm`] runs random clusters with random faults.
//!
//! ```
//! use bruit_core::{Config, MemberState};
//! use bruit_sim::{Duration, Network, World};
//!
//! let mut world = World::new(7);
//! world.set_network(Network::lossy(0.1))?;
//! let nodes = world.cluster(20, &Config::new());
//! world.run_until(Duration::from_secs(30), |w| w.all_list(&nodes, 20)).expect("they find each other");
//! world.kill(nodes[3]);
//! let detected = world.run_until(Duration::from_secs(30), |w| w.state(nodes[0], nodes[3]) == Some(MemberState::Dead));
//! assert!(detected.is_some());
//! # Ok::<(), bruit_proto::Error>(())
//! ```

#![deny(unsafe_code)]

extern crate alloc;

pub mod applications;
pub mod check;
pub mod command;
pub mod disk;
pub mod faulty_network;
mod json;
mod queue;
pub mod report;
pub mod run;
pub mod scenario;
pub mod script;
#[cfg(feature = "swarm")]
pub mod swarm;
pub mod transcript;
pub mod trial;
pub mod world;

pub use applications::Apps;

pub use bruit_proto::time::Duration;
/// The name that programs for 0.1 use.
#[doc(hidden)]
pub use faulty_network as net;
pub use faulty_network::{Delay, Late, Loss, Network};
pub use report::{Report, compare};
pub use run::Run;
pub use scenario::{Fault, Phase, Scenario, Topology, Until, Who};
pub use trial::Trial;
pub use world::{Clock, Fates, Judges, MessageIndex, NodeIndex, PendingPacket, Traffic, World};
