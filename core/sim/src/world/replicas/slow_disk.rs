//! The latency of a simulated `data_dir`. After a turn with fsyncs, which overlap, the workers of all collections and
//! logs are blocked for that long. The engine keeps running, and their messages queue.

use alloc::vec::Vec;

use super::super::machine::Node;
use super::super::{NodeIndex, World};
use crate::disk::Disk;
use bruit_proto::message::Delivery;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Instant, Now};

pub(super) struct SlowDisk {
    disk: Disk,
    latency: Duration,
    /// The disk's fsyncs as of the last turn.
    syncs: u64,
    busy_until: Instant,
    queued: Vec<Delivery>,
}

impl World {
    /// Sets how long an fsync of node `i` takes in this run. It needs a disk.
    pub fn set_disk_latency(&mut self, i: NodeIndex, latency: Duration) {
        let Node { voter, replicas, .. } = &mut self.nodes[i];
        voter.iter_mut().for_each(|voter| voter.latency = latency);
        if let Some((disk, _)) = replicas.observer.disk.clone() {
            let slow = SlowDisk { syncs: disk.syncs(), disk, latency, busy_until: Instant::ZERO, queued: Vec::new() };
            replicas.observer.slow_disk.get_or_insert(slow.into()).latency = latency;
        }
    }
}

impl Node {
    /// Runs the workers, unless they wait for the disk.
    pub(in crate::world) fn serve_replicas(&mut self, now: Now, out: &mut Outbox) {
        let Node { engine, replicas, .. } = self;
        if let Some(slow) = &mut replicas.observer.slow_disk {
            if core::mem::replace(&mut slow.syncs, slow.disk.syncs()) < slow.syncs && slow.busy_until <= now.mono {
                slow.busy_until = now.mono + slow.latency;
            }
            slow.queued.append(&mut out.data);
            if now.mono < slow.busy_until {
                return engine.wake_at(Some(slow.busy_until));
            }
            out.data.append(&mut slow.queued);
        }
        replicas.serve(engine, now, out);
        engine.wake_at(replicas.deadline().filter(|_| replicas.is_any_open()));
    }
}
