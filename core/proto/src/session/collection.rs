//! Connects a collection's [`Replica`] to its [`Session`].

use alloc::vec::Vec;

use crate::session::{Actions, Broadcast, Output, Replicated, Session, append};
use bruit_base::id::NodeName;
use bruit_base::message::Delivery;
use bruit_base::time::{Instant, Now};
use bruit_data::crdt::replica::{Outcome, Replica, ReplicaPeer};
use bruit_data::replication::peers::Peers;
use bruit_data::replication::version_vector::VersionVector;

impl Session<Replica> {
    /// A flush has stored the replica set as of [`Session::begin_flush`], or has reported that it cannot.
    pub fn on_set_stored(&mut self, now: Now, growth: u64, actions: &mut Actions) {
        self.apply(now, actions, |replica, out| collect(out, |out| replica.on_set_stored(growth, out)));
    }

    /// A flush has made these writes durable.
    pub fn on_synced(&mut self, now: Now, synced: VersionVector, actions: &mut Actions) {
        collect(Output { actions, news: &mut self.news }, |out| self.replica.on_synced(synced, out));
        if self.replica.acks_mut().take_sync_request() {
            self.news.flush_at = self.flush_by(now.mono);
        }
    }
}

fn collect<T>(Output { actions, news }: Output<'_>, step: impl FnOnce(&mut Outcome) -> T) -> T {
    let mut outcome = Outcome::default();
    let value = step(&mut outcome);
    append(&mut actions.outgoing, outcome.outgoing);
    append(&mut actions.confirmed, outcome.confirmed);
    append(&mut news.changed, outcome.changed);
    append(&mut news.edits, outcome.edits);
    append(&mut news.exchanged, outcome.exchanged);
    value
}

impl Replicated for Replica {
    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn peers_mut(&mut self) -> &mut Peers {
        &mut self.peers
    }

    fn last_write(&self) -> u64 {
        Replica::last_write(self)
    }

    fn is_complete(&self) -> bool {
        Replica::is_complete(self)
    }

    fn is_ready(&self) -> bool {
        Replica::is_ready(self)
    }

    fn on_complete(&mut self) {
        self.peers.end_catch_up();
        self.save_replica_set();
    }

    fn deadline(&self) -> Option<Instant> {
        if self.is_due() { Some(Instant::ZERO) } else { Replica::deadline(self) }
    }

    fn receive(&mut self, now: Now, delivery: &Delivery, out: Output<'_>) {
        collect(out, |out| Replica::receive(self, now, (delivery.run, &delivery.from), delivery.body.data(), out));
    }

    fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>, out: Output<'_>) {
        collect(out, |out| Replica::set_peers(self, now, peers, out));
    }

    fn tick(&mut self, now: Now, out: Output<'_>) {
        collect(out, |out| Replica::tick(self, now, out));
    }

    fn forget(&mut self, now: Now, name: &NodeName, out: Output<'_>) -> bool {
        collect(out, |out| Replica::forget(self, now, name, out))
    }

    fn exchange(&mut self, now: Now, with: Option<NodeName>, out: Output<'_>) -> Option<u64> {
        collect(out, |out| Replica::exchange(self, now, with, out))
    }

    fn hand_over(&mut self, now: Now, until: Instant, out: Output<'_>) {
        collect(out, |out| Replica::hand_over(self, now, until, out));
    }

    fn is_holding(&self) -> bool {
        Replica::is_holding(self)
    }

    #[inline]
    fn is_retired(&self) -> bool {
        Replica::is_retired(self)
    }

    fn retire(&mut self) {
        Replica::retire(self);
    }

    fn has_data(&self) -> bool {
        self.has_lasting_values()
    }

    fn next_broadcast(&mut self, now: Now) -> Option<Broadcast> {
        let (bytes, last) = self.next_delta(now.mono)?;
        let has_all = last == Replica::last_write(self);
        Some(Broadcast {
            replicas: self.peers.recipients(now.mono, bytes.len()),
            bytes,
            is_for_all: true,
            outgoing: self.with_delta(now, last),
            last,
            has_all,
        })
    }

    fn end_broadcast(&mut self, broadcast: Broadcast, is_sent: bool) -> u64 {
        if is_sent { self.sent(broadcast.last) } else { 0 }
    }
}
