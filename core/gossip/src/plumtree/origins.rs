//! Per-origin state, and the broadcasts that are held until their origin is listed.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::seen::SeenSequences;
use super::window::KeptBroadcast;
use super::{Cx, LINKS_MAX, Plumtree};
use crate::membership::table::Members;
use bruit_base::config::{Config, Membership};
use bruit_base::id::{Epoch, NodeName, RunId};
use bruit_base::message::{Body, Delivery, Manner};
use bruit_base::outbox::Destination;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::frame::{Gossip, Way};

/// Limits on the broadcasts that wait for their origin's record: their number, their total size, and how long they
/// wait.
pub const WAITING_MAX: usize = 256;
const WAITING_BYTES: usize = 1 << 20;
const WAITING_TIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Origin {
    /// With `membership = partial`, `None` until a GOSSIP names the origin.
    pub who: Option<(NodeName, Epoch)>,
    pub seen: SeenSequences,
    /// Broadcasts up to this sequence number were skipped, because they predate this node.
    pub before: u64,
    /// A late listener fetched the broadcasts that predate this node, so sequence numbers now identify the later ones.
    pub has_history: bool,
    /// The highest sequence number known to exist.
    pub top: u64,
    /// The highest sequence number that arrived along a tree, with its arrival time and neighbour.
    pub pushed: u64,
    pub pushed_at: Instant,
    pub via: Option<u8>,
    /// The lazy neighbours in the origin's own tree, if it has one.
    pub lazy: Option<u16>,
    /// Broadcasts up to this one no longer trigger shortcuts.
    pub settled: u64,
    pub pruned: Instant,
    /// The range to announce.
    pub news: Option<(u64, u64)>,
    /// The latest broadcast travelled by the ring, so even eager links announce it.
    pub by_ring: bool,
    /// The bytes not yet acknowledged to the upstream neighbour.
    pub unconfirmed: usize,
    /// The total bytes forwarded for this origin.
    pub passed: u64,
    pub pushed_to: PushedNeighbours,
    pub heard: Instant,
    pub repair: Option<Box<Repair>>,
}

/// A neighbour to which an origin's broadcasts are pushed. Positions count the bytes that this node has forwarded for
/// that origin.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PushedNeighbour {
    /// The last position that the neighbour acknowledged, if any.
    pub at: Option<u64>,
    /// When the neighbour fell behind, and the position that it must reach.
    pub behind: Option<(Instant, u64)>,
    pub slow: bool,
}

pub(super) type PushedNeighbours = Option<Box<[PushedNeighbour; LINKS_MAX]>>;

/// The repair state of one origin.
#[derive(Debug)]
pub(super) struct Repair {
    pub at: Instant,
    /// The first missing sequence number, since when it has been the first, and the highest one known at that time.
    pub first: u64,
    pub since: Instant,
    pub last: u64,
    pub tries: u32,
    pub asked: Option<RunId>,
    /// The member that was asked has sent something new since, so request the rest immediately.
    pub has_progress: bool,
    /// The highest sequence number that each member has announced.
    pub claims: Vec<(RunId, u64)>,
    /// The sequence number up to which each member retains nothing.
    pub gone: Vec<(RunId, u64)>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub from: Destination,
    pub origin: RunId,
    pub seq: u64,
    pub hops: u32,
    pub sent: Instant,
    pub way: Way,
    pub body: Body,
    pub after: u64,
    pub until: Instant,
}

pub(super) enum OriginLookup {
    Found,
    /// No member with that run is listed.
    Unlisted,
    Full,
}

impl Plumtree {
    /// Finds or adds an origin.
    pub(super) fn find_or_add_origin(&mut self, cx: &Cx<'_>, members: &Members, run: RunId) -> OriginLookup {
        if self.origins.contains_key(&run) {
            return OriginLookup::Found;
        }
        let who = match members.find(run).and_then(|peer| members.get(peer)) {
            Some(entry) => Some((entry.name.clone(), entry.epoch)),
            // With `membership = partial` broadcasts carry the name of their origin.
            None if cx.config.membership == Membership::Partial => None,
            None => return OriginLookup::Unlisted,
        };
        if self.origins.len() >= cx.config.max_origins {
            self.sweep(cx, members);
            if self.origins.len() >= cx.config.max_origins {
                return OriginLookup::Full;
            }
        }
        let mut origin = Origin::new(who, cx.now.mono);
        if let Some(seen) = self.departed.take(run) {
            (origin.top, origin.seen) = (seen.top(), seen);
        }
        self.origins.insert(run, origin);
        self.trim_departed(cx);
        OriginLookup::Found
    }

    /// Holds a broadcast until its origin's record arrives. Returns `false` if it is the first to wait for that record.
    pub(super) fn wait(&mut self, now: Instant, from: Destination, gossip: &Gossip<'_>, sent: Instant) -> bool {
        let &Gossip { origin, seq, hops, way, topic, data, after, terms, .. } = gossip;
        let is_first = self.waiting.iter().all(|w| w.origin != origin);
        let waits = self.waiting.iter().any(|w| (w.origin, w.seq) == (origin, seq));
        if waits || self.departed.contains(origin, seq) {
            self.counts.copies += 1;
        } else if self.waiting.len() == WAITING_MAX || self.waiting_bytes + terms.len() + data.len() > WAITING_BYTES {
            self.counts.unlisted += 1;
        } else {
            let body = Body::asking(topic, terms, data);
            self.waiting_bytes += body.len();
            let until = now + WAITING_TIME;
            self.waiting.push_back(Waiting { from, origin, seq, hops, sent, way, body, after, until });
        }
        !is_first
    }

    /// Processes the broadcasts that were waiting for a newly listed run.
    pub fn on_record(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId) {
        while let Some(at) = self.waiting.iter().position(|w| w.origin == run) {
            let Some(w) = self.waiting.remove(at) else { return };
            self.waiting_bytes -= w.body.len();
            if !matches!(self.find_or_add_origin(cx, members, run), OriginLookup::Found) {
                self.counts.refused += 1;
                continue;
            }
            let Waiting { seq, hops, sent, way, after, .. } = w;
            let (topic, terms, data) = (w.body.topic(), w.body.terms(), w.body.data());
            let gossip = Gossip { origin: run, seq, hops, age: 0, way, topic, data, after, terms, by: None };
            self.receive(cx, members, w.from, &gossip, sent);
        }
    }

    /// Removes origins that are unlisted, long idle and without gaps. Only their deduplication state is kept.
    pub(super) fn sweep(&mut self, cx: &Cx<'_>, members: &Members) {
        // With `membership = partial` most origins are unlisted, so remove none until the table is full.
        if cx.config.membership == Membership::Partial && self.origins.len() < cx.config.max_origins {
            return;
        }
        let term = cx.config.broadcast_keep * 2;
        let is_over = |run: &RunId, origin: &Origin| {
            members.find(*run).is_none()
                && cx.now.mono.since(origin.heard) > term
                && origin.repair.is_none()
                && !self.validations.concerns_any_of(*run)
        };
        let over: Vec<RunId> = self.origins.iter().filter(|(run, o)| is_over(run, o)).map(|(&run, _)| run).collect();
        for run in over {
            let Some(origin) = self.origins.remove(&run) else { continue };
            self.window.forget(run);
            self.departed.put(run, origin.seen);
        }
        self.trim_departed(cx);
    }

    /// Current origins take priority over departed ones for the `max_origins` slots.
    pub(super) fn trim_departed(&mut self, cx: &Cx<'_>) {
        let room = cx.config.max_origins.saturating_sub(self.origins.len());
        self.counts.forgotten += self.departed.trim(room) as u64;
    }
}

impl Origin {
    pub(super) fn new(who: Option<(NodeName, Epoch)>, now: Instant) -> Origin {
        Origin {
            who,
            seen: SeenSequences::default(),
            before: 0,
            has_history: false,
            top: 0,
            pushed: 0,
            pushed_at: now,
            via: None,
            lazy: None,
            settled: 0,
            pruned: now,
            news: None,
            by_ring: false,
            unconfirmed: 0,
            passed: 0,
            pushed_to: None,
            heard: now,
            repair: None,
        }
    }

    /// `None` if the name of the origin is unknown.
    pub(super) fn delivery(&self, run: RunId, manner: Manner, body: &Body) -> Option<Delivery> {
        let (from, epoch) = self.who.clone()?;
        Some(Delivery::new(from, epoch, run, manner, body.clone()))
    }

    /// The name and epoch that broadcasts carry with `membership = partial`.
    pub(super) fn signature(&self, config: &Config) -> Option<(&str, Epoch)> {
        let (name, epoch) = self.who.as_ref().filter(|_| config.membership == Membership::Partial)?;
        Some((name, *epoch))
    }

    /// Builds the GOSSIP for one of this origin's broadcasts.
    pub(super) fn gossip<'a>(
        &'a self,
        config: &Config,
        now: Instant,
        (origin, seq): (RunId, u64),
        kept: &'a KeptBroadcast,
        way: Way,
    ) -> Gossip<'a> {
        let KeptBroadcast { body, after, sent, hops, .. } = kept;
        Gossip {
            origin,
            seq,
            hops: hops + 1,
            age: now.since(*sent).as_millis() as u64,
            way,
            topic: body.topic(),
            data: body.data(),
            after: *after,
            terms: body.terms(),
            by: self.signature(config),
        }
    }
}
