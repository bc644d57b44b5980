//! Bounds on what one node sends, and on what all nodes send together.

use alloc::format;

use super::{Check, Rule};
use crate::{NodeIndex, World};
use bruit_proto::config::Config;
use bruit_proto::membership::hyparview::ASKED_MAX;
use bruit_proto::membership::metadata::METADATA_MAX;
use bruit_proto::membership::probe::FLIGHTS_MAX;
use bruit_proto::time::{Duration, Instant, nanos};

/// What one node has sent, counted when the present window began.
pub(super) struct NodeTraffic {
    since: Instant,
    /// Packets and bytes.
    sent: (u64, u64),
    /// Packets.
    received: u64,
    /// Calls to other nodes that were open.
    calls: usize,
    /// Broadcasts that were pushed to neighbours.
    pushed: u64,
}

/// The size of the largest broadcast in a swarm, in bytes.
const PUSH_MAX: u64 = 22_000;

/// How long traffic is counted before it is compared with its bound.
const WINDOW: Duration = Duration::from_secs(1);

impl NodeTraffic {
    pub fn new(world: &World, i: NodeIndex) -> NodeTraffic {
        let engine = world.engine(i);
        let calls = engine.loads().iter().find(|load| load.name == "calls").expect("the engine lists it").len;
        NodeTraffic {
            since: world.now().mono,
            sent: world.sent_by(i),
            received: engine.counters().packets_in,
            calls,
            pushed: engine.counters().broadcast_pushes,
        }
    }

    pub fn check(&mut self, world: &World, i: NodeIndex) -> Check {
        let window = world.now().mono.since(self.since);
        if window < WINDOW {
            return Ok(());
        }
        let next = NodeTraffic::new(world, i);
        let (packets, bytes) = (next.sent.0 - self.sent.0, next.sent.1 - self.sent.1);
        let (received, calls) = (next.received - self.received, self.calls + next.calls);
        let pushed = next.pushed - self.pushed;
        *self = next;
        let most = allowed(world.config(i), window, received, calls as u64);
        let most = (most.0 + pushed, most.1 + pushed * PUSH_MAX);
        if packets <= most.0 && bytes <= most.1 {
            return Ok(());
        }
        let text = format!(
            "sent {packets} packets and {bytes} bytes in {:.1} s, and received {received} packets: allowed are {} and {}",
            window.as_secs_f64(),
            most.0,
            most.1
        );
        Err((Rule::Traffic, text))
    }
}

/// What all nodes send together. The bound of a single node grows with what it receives, so it would not stop a storm
/// in which answers cause further answers.
#[derive(Default)]
pub(super) struct ClusterTraffic {
    since: Option<Instant>,
    sent: u64,
    /// How many nodes ran at the last check. Some of them may have been killed since, after they had sent much.
    ran: Option<usize>,
    /// The most packets in a second, per node.
    pub most: u64,
}

/// Packets a second, per node. Nobody derived it: 20,000 seeds need at most a third of it.
const CLUSTER_MAX: u64 = 2_000;

impl ClusterTraffic {
    pub fn check(&mut self, world: &World) -> Check {
        let now = world.now().mono;
        let window = now.since(self.since.unwrap_or_default());
        if window < WINDOW {
            return Ok(());
        }
        let sent = world.traffic().all_packets();
        let run = (0..world.len()).filter(|&i| world.is_up(i)).count();
        let nodes = self.ran.replace(run).unwrap_or(world.len()).max(run).max(1);
        // At the first check nothing was sent before.
        let rate = (sent - self.sent) * 1_000 / (window.as_millis() as u64).max(1) / nodes as u64;
        (self.since, self.sent, self.most) = (Some(now), sent, self.most.max(rate));
        if rate <= CLUSTER_MAX {
            return Ok(());
        }
        Err((Rule::Traffic, format!("{nodes} nodes send {rate} packets a second each")))
    }
}

/// How many packets and bytes a node may send in `window`. `received`: how many packets it received in that time.
/// `calls`: how many calls to other nodes it had open. The bound is the sum of these parts:
///
/// - News: `gossip_budget`, and what its bucket holds for one second more. Each packet counts as a whole datagram.
/// - Probes: one in each period, and those of suspicions, at most `FLIGHTS_MAX` at once. A probe ends with an answer,
///   which is a received packet, or after `probe_indirect_timeout`. It takes a ping, k requests and a ping by stream.
/// - Heartbeats, with `detector = phi`: `gossip_fanout` in a period.
/// - Anti-entropy: one comparison in every second gossip interval.
/// - Leaving: two packets to `leave_fanout` members in each `probe_timeout_min`.
/// - Broadcasts: each new one to each neighbour. Announcements at most twice in a `gossip_interval`, and as many
///   requests for missing ones.
/// - Calls: at most one packet in each `probe_timeout`.
/// - Answers: `sync_packets` and a few more for each packet received. One of them may be as large as metadata can be.
pub fn allowed(config: &Config, window: Duration, received: u64, calls: u64) -> (u64, u64) {
    const FEW: u64 = 4;
    let times = |interval: Duration| nanos(window) / nanos(interval).max(1) + 1;
    let datagram = config.max_datagram as u64 + 28;
    let news = config.gossip_budget as u64 * (window.as_secs() + 2);
    let flights = times(config.probe_interval) + FLIGHTS_MAX as u64 * times(config.probe_indirect_timeout) + received;
    let own = flights * (2 + config.indirect_checks as u64)
        + config.gossip_fanout as u64 * times(config.probe_interval)
        + times(config.gossip_interval * 2)
        + 4 * config.active_view as u64 * (times(config.gossip_interval) + ASKED_MAX as u64)
        + 2 * config.leave_fanout as u64 * times(config.probe_timeout_min)
        + (calls + config.seeds.len() as u64 + 1) * times(config.probe_timeout);
    let answers = received * (config.sync_packets as u64 + FEW);
    let packets = news / config.max_datagram as u64 + own + answers;
    let bytes = news + (own + answers) * datagram + received * 2 * METADATA_MAX as u64;
    (packets, bytes)
}
