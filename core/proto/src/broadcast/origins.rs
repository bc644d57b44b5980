//! The origins of broadcasts: what this node knows of each, and the broadcasts that wait until their origin is listed.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::flow::PushedNeighbours;
use super::repair::Repair;
use super::seen::SeenSequences;
use super::window::KeptBroadcast;
use super::{Cx, Plumtree};
use crate::config::{Config, Membership};
use crate::id::{Epoch, NodeName, RunId};
use crate::membership::table::Members;
use crate::message::{Body, Delivery, Manner};
use crate::outbox::Destination;
use crate::time::{Duration, Instant};
use crate::wire::frame::{Gossip, Way};

/// How many broadcasts wait for the record of their origin at most, how many bytes they have, and how long they wait.
pub const WAITING_MAX: usize = 256;
const WAITING_BYTES: usize = 1 << 20;
const WAITING_TIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Origin {
    /// `None`: with `membership = partial` the origin may be unknown until its next GOSSIP names it.
    pub who: Option<(NodeName, Epoch)>,
    pub seen: SeenSequences,
    /// Up to which sequence its broadcasts were skipped, because they are from before this node's start.
    pub before: u64,
    /// A late listener got the broadcasts from before this node's start. Later ones are known by their sequence.
    pub is_taken_over: bool,
    /// The highest sequence that is known to exist.
    pub top: u64,
    /// The highest sequence that arrived along a tree, when it did, and from which neighbour.
    pub pushed: u64,
    pub pushed_at: Instant,
    pub via: Option<u8>,
    /// The origin's own tree: the neighbours that are lazy in it.
    pub lazy: Option<u16>,
    /// Broadcasts up to this one make no shortcut any more.
    pub settled: u64,
    pub pruned: Instant,
    /// The range to announce.
    pub news: Option<(u64, u64)>,
    /// The latest broadcast travelled by the ring. So all links announce it, the eager ones too.
    pub by_ring: bool,
    /// How many bytes this node has yet to confirm to the neighbour that pushes them.
    pub unconfirmed: usize,
    /// How many bytes of its broadcasts this node has passed on.
    pub passed: u64,
    pub pushed_to: PushedNeighbours,
    pub heard: Instant,
    pub repair: Option<Box<Repair>>,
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
    /// Finds an origin, or adds it.
    pub(super) fn know(&mut self, cx: &Cx<'_>, members: &Members, run: RunId) -> OriginLookup {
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
        if let Some(seen) = self.past.take(run) {
            (origin.top, origin.seen) = (seen.top(), seen);
        }
        self.origins.insert(run, origin);
        self.trim_past(cx);
        OriginLookup::Found
    }

    /// Keeps a broadcast until the record of its origin arrives. `false`: it is the first one that waits for that
    /// record.
    pub(super) fn wait(&mut self, now: Instant, from: Destination, gossip: &Gossip<'_>, sent: Instant) -> bool {
        let &Gossip { origin, seq, hops, way, topic, data, after, terms, .. } = gossip;
        let is_first = self.waiting.iter().all(|w| w.origin != origin);
        let waits = self.waiting.iter().any(|w| (w.origin, w.seq) == (origin, seq));
        if waits || self.past.contains(origin, seq) {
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

    /// A run is listed, so the broadcasts that waited for it are accepted now.
    pub fn on_record(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId) {
        while let Some(at) = self.waiting.iter().position(|w| w.origin == run) {
            let Some(w) = self.waiting.remove(at) else { return };
            self.waiting_bytes -= w.body.len();
            if !matches!(self.know(cx, members, run), OriginLookup::Found) {
                self.counts.refused += 1;
                continue;
            }
            let Waiting { seq, hops, sent, way, after, .. } = w;
            let (topic, terms, data) = (w.body.topic(), w.body.terms(), w.body.data());
            let gossip = Gossip { origin: run, seq, hops, age: 0, way, topic, data, after, terms, by: None };
            self.hear(cx, members, w.from, &gossip, sent);
        }
    }

    /// Removes origins that are no longer listed, have sent nothing for long, and miss nothing. Only which broadcasts
    /// arrived is kept of them.
    pub(super) fn sweep(&mut self, cx: &Cx<'_>, members: &Members) {
        // With `membership = partial` most origins are not listed. Then none is removed until there is no room.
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
            self.past.put(run, origin.seen);
        }
        self.trim_past(cx);
    }

    /// Present origins have the better right to a place.
    pub(super) fn trim_past(&mut self, cx: &Cx<'_>) {
        let room = cx.config.max_origins.saturating_sub(self.origins.len());
        self.counts.forgotten += self.past.trim(room) as u64;
    }
}

impl Origin {
    pub(super) fn new(who: Option<(NodeName, Epoch)>, now: Instant) -> Origin {
        Origin {
            who,
            seen: SeenSequences::default(),
            before: 0,
            is_taken_over: false,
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

    /// One of its broadcasts, for another member.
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
