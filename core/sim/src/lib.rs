//! A deterministic simulator: a whole cluster in one thread, on a virtual clock. Equal seeds give equal runs.
//!
//! It runs the production engine, which exchanges the same bytes as over sockets. It simulates the network
//! ([`faulty_network`]), the machines and their clocks ([`world`]), and time, which jumps to the next event.
//!
//! Use a [`World`] to drive a cluster step by step. Use a [`Scenario`] to describe a run in advance and get a
//! [`Report`] over many seeds. The [`swarm`] runs random clusters with random faults.
//!
//! ```
//! use bruit_proto::{Config, MemberState};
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
/// The module's name in 0.1.
#[doc(hidden)]
pub use faulty_network as net;
pub use faulty_network::{Delay, Late, Loss, Network};
pub use report::{Report, compare};
pub use run::Run;
pub use scenario::{Fault, Phase, Scenario, Topology, Until, Who};
pub use trial::Trial;
pub use world::{Clock, Fates, Judges, MessageIndex, NodeIndex, PendingPacket, Traffic, World};
