//! The storage thread of a simulated voter. A flush takes time, so a crash can come before, during or after it.

use bruit_proto::consensus::durability::store::VoterStore;
use bruit_proto::engine::Engine;
use bruit_proto::time::Duration;
use bruit_proto::view::{Event, EventKind};

use super::machine::Machine;
use super::{NodeIndex, World};
use crate::disk::Disk;

/// Small, so that a short run has many compactions.
const SLACK: u64 = 4096;

pub(super) struct VoterWriter {
    store: VoterStore,
    pub latency: Duration,
    is_due: bool,
    is_busy: bool,
}

impl World {
    pub(super) fn attach_voter_store(&mut self, i: NodeIndex, disk: &Disk) {
        let (store, recovery) =
            VoterStore::open(disk.directory(), self.nodes[i].name.clone(), SLACK).expect("the disk has power");
        let node = &mut self.nodes[i];
        node.voter =
            Some(VoterWriter { store, latency: Duration::from_millis(1), is_due: false, is_busy: false }.into());
        if let Some(text) = node.engine.attach_voter_store(node.clock.now(self.now), recovery) {
            node.events.push((self.now, Event::new(EventKind::Warning, 0).text(text)));
        }
        self.set_deadline(i);
    }

    pub(super) fn wake_voter_writer(&mut self, i: NodeIndex) {
        let voter = self.voter(i);
        voter.is_due = true;
        if !core::mem::replace(&mut voter.is_busy, true) {
            self.on_voter_thread(i, Duration::ZERO, move |world| world.flush_voter(i));
        }
    }

    fn flush_voter(&mut self, i: NodeIndex) {
        let (is_due, latency) = (core::mem::take(&mut self.voter(i).is_due), self.voter(i).latency);
        let flush = is_due.then(|| self.with_engine(i, Engine::take_voter_flush)).flatten();
        self.on_voter_thread(i, latency, move |world| {
            if let Some(result) = flush.map(|flush| world.voter(i).store.write(flush))
                && !world.nodes[i].replicas.observer.has_lost_power()
            {
                world.turn(i, |engine, now, out| engine.on_voter_flushed(now, result, out));
            }
            let voter = world.voter(i);
            voter.is_busy = voter.store.compact().unwrap_or(false) || voter.is_due;
            if world.nodes[i].replicas.observer.has_lost_power() {
                world.power_off(i);
            } else if world.voter(i).is_busy {
                world.flush_voter(i);
            }
        });
    }

    /// Runs `work` after a delay, once the process is not paused, and never if it has ended.
    fn on_voter_thread(&mut self, i: NodeIndex, delay: Duration, work: impl FnOnce(&mut World) + Send + 'static) {
        let run = self.nodes[i].run;
        self.after(delay, move |world| match world.nodes[i].state {
            _ if !world.nodes[i].up || world.nodes[i].run != run => {}
            Machine::Paused => world.on_voter_thread(i, Duration::from_millis(10), work),
            _ => work(world),
        });
    }

    fn voter(&mut self, i: NodeIndex) -> &mut VoterWriter {
        self.nodes[i].voter.as_mut().expect("only a durable voter flushes")
    }
}
