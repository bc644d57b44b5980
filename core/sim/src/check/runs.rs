//! The truth about all runs: each node's name, address and cluster, and the highest epoch and incarnation that it has
//! had.

use alloc::format;
use alloc::sync::Arc;
use core::net::SocketAddr;

use super::{Check, Rule};
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_proto::sorted::SortedMap;
use bruit_proto::view::Member;

/// The truth about every run that has existed.
#[derive(Default)]
pub(super) struct Runs(pub SortedMap<RunId, Run>);

pub(super) struct Run {
    pub name: NodeName,
    pub address: SocketAddr,
    pub cluster: Arc<Config>,
    /// The highest incarnation that the run gave itself.
    pub incarnation: Incarnation,
    /// The highest epoch of the run. It may not know it yet: another member gives the epoch to a joiner.
    pub epoch: Epoch,
}

impl Runs {
    pub fn add(&mut self, world: &World, i: NodeIndex) {
        let run = Run {
            name: world.name(i).clone(),
            address: world.address(i),
            cluster: world.config(i).clone(),
            incarnation: Incarnation(0),
            epoch: Epoch(0),
        };
        self.0.insert(world.run_id(i), run);
    }

    /// Takes what a node says of itself for the truth.
    pub fn update(&mut self, me: &Member) -> Check {
        if let Some(run) = self.0.get_mut(&me.run) {
            if me.incarnation < run.incarnation {
                return Err((Rule::Monotone, format!("its own incarnation fell to {}", me.incarnation.0)));
            }
            run.incarnation = me.incarnation;
            run.epoch = run.epoch.max(me.epoch);
        }
        Ok(())
    }

    /// Checks whether another node can know `member` like that.
    pub fn check(&mut self, cluster: &Config, member: &Member) -> Check {
        let name = &member.name;
        let Some(run) = self.0.get(&member.run) else {
            return Err((Rule::Foreign, format!("lists {name} {:?}, which never existed", member.run)));
        };
        if run.name != *name || run.address != member.address {
            let text = format!(
                "lists {:?} as {name} at {}, and it is {} at {}",
                member.run, member.address, run.name, run.address
            );
            return Err((Rule::Foreign, text));
        }
        if (&run.cluster.cluster, run.cluster.keys.first()) != (&cluster.cluster, cluster.keys.first()) {
            return Err((Rule::Foreign, format!("lists {name}, which belongs to another cluster")));
        }
        if member.incarnation > run.incarnation {
            let text =
                format!("knows {name} in incarnation {}, and it is in {}", member.incarnation.0, run.incarnation.0);
            return Err((Rule::Owner, text));
        }
        if member.epoch > run.epoch {
            // If an earlier run of the name had a higher epoch, the member that lets the new run in gives it the next
            // one.
            let mut others = self.0.iter().filter(|(id, other)| **id != member.run && other.name == *name);
            if !others.any(|(_, other)| other.epoch.next() >= member.epoch) {
                let text = format!("knows {name} in epoch {}, and it is in {}", member.epoch.0, run.epoch.0);
                return Err((Rule::Owner, text));
            }
            self.0.get_mut(&member.run).into_iter().for_each(|run| run.epoch = member.epoch);
        }
        Ok(())
    }
}
