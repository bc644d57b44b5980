//! Inspecting a world: node state, recorded events and counters.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::machine::Machine;
use super::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::engine::Engine;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::Delivery;
use bruit_proto::outbox::{Completion, Streamed};
use bruit_proto::rng::mix;
use bruit_proto::time::{Instant, Now};
use bruit_proto::view::{Event, EventKind, MemberState, View};
use bruit_proto::wire::encryption::Reject;

/// Packets and bytes sent, by the kind of each packet's first frame. Includes headers and envelopes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traffic {
    pub packets: [u64; KINDS],
    pub bytes: [u64; KINDS],
}

/// An exclusive upper bound on frame kinds.
pub const KINDS: usize = 64;

impl Default for Traffic {
    fn default() -> Traffic {
        Traffic { packets: [0; KINDS], bytes: [0; KINDS] }
    }
}

impl Traffic {
    pub fn all_packets(&self) -> u64 {
        self.packets.iter().sum()
    }

    pub fn all_bytes(&self) -> u64 {
        self.bytes.iter().sum()
    }

    pub fn add(&mut self, more: &Traffic) {
        for kind in 0..KINDS {
            self.packets[kind] += more.packets[kind];
            self.bytes[kind] += more.bytes[kind];
        }
    }

    /// The increase since `before`.
    pub fn since(&self, before: &Traffic) -> Traffic {
        let less = |now: &[u64; KINDS], then: &[u64; KINDS]| core::array::from_fn(|kind| now[kind] - then[kind]);
        Traffic { packets: less(&self.packets, &before.packets), bytes: less(&self.bytes, &before.bytes) }
    }
}

/// Counts of packets sent and of what the network did to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fates {
    pub sent: u64,
    /// Dropped at random, by a cut or a blocked protocol, or for exceeding a size or queue limit.
    pub lost: u64,
    pub duplicated: u64,
    pub damaged: u64,
    /// Delivered to a running node.
    pub received: u64,
    /// Delayed by `late` or `reorder`.
    pub delayed: u64,
    /// Broadcasts from other nodes delivered to applications, counted once per application.
    pub new_messages: u64,
}

impl Fates {
    /// The increase since `before`.
    pub fn since(&self, before: &Fates) -> Fates {
        Fates {
            sent: self.sent - before.sent,
            lost: self.lost - before.lost,
            duplicated: self.duplicated - before.duplicated,
            damaged: self.damaged - before.damaged,
            received: self.received - before.received,
            delayed: self.delayed - before.delayed,
            new_messages: self.new_messages - before.new_messages,
        }
    }

    /// How many packets were not lost.
    pub fn accepted(&self) -> u64 {
        self.sent - self.lost
    }

    /// The number of packets that entered the network, including duplicates.
    pub fn copies(&self) -> u64 {
        self.accepted() + self.duplicated
    }

    /// The fraction of sent packets that were lost. Like the other rates, it is 0 if there is nothing to count.
    pub fn loss_rate(&self) -> f64 {
        share(self.lost, self.sent)
    }

    /// The fraction of accepted packets that were duplicated.
    pub fn duplicate_rate(&self) -> f64 {
        share(self.duplicated, self.accepted())
    }

    /// The fraction of accepted packets that were delayed.
    pub fn delay_rate(&self) -> f64 {
        share(self.delayed, self.accepted())
    }

    /// The fraction of all copies that were delivered. Packets in flight count as undelivered.
    pub fn delivery_rate(&self) -> f64 {
        share(self.received, self.copies())
    }

    /// New messages per delivered packet.
    pub fn new_message_rate(&self) -> f64 {
        share(self.new_messages, self.received)
    }
}

fn share(part: u64, all: u64) -> f64 {
    if all == 0 { 0.0 } else { part as f64 / all as f64 }
}

impl World {
    pub fn view(&mut self, i: NodeIndex) -> Arc<View> {
        let now = self.nodes[i].clock.now(self.now);
        let of_guest = self.nodes[i].hosted.as_ref().and_then(|hosted| hosted.call(|guest| guest.view()));
        of_guest.unwrap_or_else(|| self.nodes[i].engine.view(now))
    }

    /// The fencing token of a claim that node `i` believes it still holds.
    pub fn fence(&self, i: NodeIndex, claim: u64) -> Option<u64> {
        self.nodes[i].engine.fence(self.nodes[i].clock.now(self.now), claim)
    }

    pub fn engine(&self, i: NodeIndex) -> &Engine {
        &self.nodes[i].engine
    }

    /// How many nodes were ever added.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn is_up(&self, i: NodeIndex) -> bool {
        self.nodes[i].up
    }

    pub fn is_running(&self, i: NodeIndex) -> bool {
        self.nodes[i].up && self.nodes[i].state == Machine::Running
    }

    pub fn is_paused(&self, i: NodeIndex) -> bool {
        self.nodes[i].up && self.nodes[i].state == Machine::Paused
    }

    pub fn name(&self, i: NodeIndex) -> &NodeName {
        &self.nodes[i].name
    }

    pub fn config(&self, i: NodeIndex) -> &Arc<Config> {
        &self.nodes[i].config
    }

    pub fn address(&self, i: NodeIndex) -> SocketAddr {
        self.nodes[i].addr
    }

    pub fn run_id(&self, i: NodeIndex) -> RunId {
        self.nodes[i].run
    }

    pub fn events(&self, i: NodeIndex) -> &[(Instant, Event)] {
        &self.nodes[i].events
    }

    /// Removes and returns the recorded events.
    pub fn take_events(&mut self, i: NodeIndex) -> Vec<(Instant, Event)> {
        core::mem::take(&mut self.nodes[i].events)
    }

    /// The messages that `i` received, in all its runs.
    pub fn messages(&self, i: NodeIndex) -> &[(Instant, Delivery)] {
        &self.nodes[i].messages
    }

    /// Removes and returns the recorded messages.
    pub fn take_messages(&mut self, i: NodeIndex) -> Vec<(Instant, Delivery)> {
        core::mem::take(&mut self.nodes[i].messages)
    }

    pub fn completions(&self, i: NodeIndex) -> &[Completion] {
        &self.nodes[i].completions
    }

    /// Removes and returns the recorded completions.
    pub fn take_completions(&mut self, i: NodeIndex) -> Vec<Completion> {
        core::mem::take(&mut self.nodes[i].completions)
    }

    /// The time on the clocks of a node's machine.
    pub fn now_at(&self, i: NodeIndex) -> Now {
        self.nodes[i].clock.now(self.now)
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The byte-stream events of the node's current run.
    pub fn streams(&self, i: NodeIndex) -> &[Streamed] {
        &self.nodes[i].streams
    }

    /// Packets and bytes that `i` sent, in all its runs.
    pub fn sent_by(&self, i: NodeIndex) -> (u64, u64) {
        self.nodes[i].sent
    }

    /// What all nodes sent since the world began.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// What happened to all packets since the world began.
    pub fn fates(&self) -> Fates {
        self.fates
    }

    /// The number of queue entries processed.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The number of pending queue entries: packets in flight, timers and scheduled actions.
    pub fn pending(&self) -> usize {
        self.queue.len()
    }

    /// The number of packets that the envelope rejected, or would have rejected.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// The packets that the real envelope rejected, by reason, in the order of `Reject::ALL`.
    pub fn rejects(&self) -> &[u64; Reject::ALL.len()] {
        &self.rejects
    }

    /// The arrival time of the last packet now in flight.
    pub fn last_arrival(&self) -> Instant {
        self.last_arrival
    }

    /// The number of packets in the receive queue of `i`.
    pub fn held(&self, i: NodeIndex) -> usize {
        self.nodes[i].held.len()
    }

    /// How many datagrams were lost because a receive queue was full.
    pub fn overflowed(&self) -> u64 {
        self.overflowed
    }

    /// A hash of everything that happened. Identical runs have the same trace.
    pub fn trace(&self) -> u64 {
        mix(self.trace ^ mix(self.traffic.all_packets() ^ self.traffic.all_bytes().rotate_left(32)))
    }

    /// How many members `i` lists as alive, itself included.
    pub fn live(&mut self, i: NodeIndex) -> usize {
        self.view(i).members.iter().filter(|m| m.state == MemberState::Alive).count()
    }

    /// The state in which `i` lists `of`.
    pub fn state(&mut self, i: NodeIndex, of: NodeIndex) -> Option<MemberState> {
        let name = self.nodes[of].name.clone();
        self.view(i).find(&name).map(|m| m.state)
    }

    /// Whether every node of `nodes` lists exactly `n` members as alive.
    pub fn all_list(&mut self, nodes: &[NodeIndex], n: usize) -> bool {
        nodes.iter().all(|&i| self.live(i) == n)
    }

    /// Whether all running nodes that have not left list exactly each other and suspect none.
    pub fn agree(&mut self) -> bool {
        let stays =
            |i: &NodeIndex| self.is_running(*i) && self.nodes[*i].inspect(Engine::local).state == MemberState::Alive;
        let nodes: Vec<NodeIndex> = (0..self.nodes.len()).filter(stays).collect();
        let mut right = None;
        nodes.iter().all(|&i| self.lists_exactly(i, &nodes, &mut right))
    }

    /// Whether `i` lists exactly `nodes` and suspects none of them. `right` caches the fingerprint of a table known to
    /// be correct, so tables that match it skip the check.
    pub fn lists_exactly(&self, i: NodeIndex, nodes: &[NodeIndex], right: &mut Option<u64>) -> bool {
        self.nodes[i].inspect(|engine| {
            if engine.live() != nodes.len() || engine.suspects() > 0 {
                return false;
            }
            let fingerprint = Some(engine.fingerprint());
            let alive = |&j: &NodeIndex| engine.state(&self.nodes[j].name) == Some(MemberState::Alive);
            if fingerprint != *right && !nodes.iter().all(alive) {
                return false;
            }
            *right = fingerprint;
            true
        })
    }

    /// How many events of one kind `i` reported about one member.
    pub fn count(&self, i: NodeIndex, kind: EventKind, about: NodeIndex) -> usize {
        let name = &self.nodes[about].name;
        let about = |e: &Event| e.kind == kind && e.member.as_ref().is_some_and(|m| m.name == *name);
        self.nodes[i].events.iter().filter(|(_, e)| about(e)).count()
    }
}
