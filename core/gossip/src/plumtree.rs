//! Plumtree: broadcast along spanning trees that the messages themselves build.
//!
//! See Leitão, Pereira and Rodrigues, SRDS 2007. Over the links of an overlay, a broadcast is pushed (GOSSIP) to
//! *eager* neighbours and announced (IHAVE) to *lazy* ones. All links start eager. A member that receives a duplicate
//! sends PRUNE, which makes that link lazy at both ends, and the remaining eager links form a tree. If an announced
//! broadcast does not arrive, the member requests it (GRAFT), which makes that link eager and repairs the tree. If an
//! announcement reveals a shorter path, that path replaces the longer one.
//!
//! | a broadcast at one member | then |
//! |---|---|
//! | is missing: a later one arrived, or a peer has it | after `gossip_flush`, its holders are asked in turn |
//! | has arrived | it is delivered once, pushed, announced, and retained in the [`window`] for repairs |
//! | is no longer retained by any member | it is reported as [`Lost`] |
//!
//! Departures from the paper:
//!
//! - A broadcast's id is (origin, sequence number), so a gap is visible without an announcement.
//! - Announcements are ranges, batched for up to a `gossip_interval`. A broadcast is not announced back to a member
//!   that announced it.
//! - An origin that broadcasts repeatedly gets its own tree, which starts as a copy of the shared one. A single tree
//!   would be twice as deep for most origins.
//! - New neighbours, and occasionally random pairs of members, exchange their highest sequence number for each origin
//!   (VECTOR). This recovers the tail of a burst, and everything sent across a partition.
//!
//! This file follows a broadcast through one member. The submodules are:
//!
//! | module | subject |
//! |---|---|
//! | `links` | the neighbours, and which are lazy |
//! | `forwarding` | pushing along a tree, or rumor mongering |
//! | `ring` | datagram delivery of a cluster's first broadcasts, until there are links |
//! | `announcements`, `anti_entropy` | IHAVE, and the exchange of vectors |
//! | `repair` | requesting missing broadcasts |
//! | `flow` | flow control: backpressure from the neighbours |
//! | `window` | retention for repairs |
//! | `order`, `validation` | holding broadcasts for their predecessors, or for a verdict |
//! | `delivery_queue` | broadcasts that wait for the application |
//! | `origins`, `departed`, `seen` | per-origin state, and deduplication |
//! | `history` | replay for late listeners |
//! | `large` | fragmentation and reassembly |
//! | `signing` | proofs of authorship for local broadcasts |
//! | `handover` | the last broadcasts of a leaving node |

mod announcements;
mod anti_entropy;
mod delivery_queue;
mod departed;
pub mod flow;
mod forwarding;
mod handover;
mod history;
pub mod large;
pub mod links;
mod order;
mod origins;
mod repair;
mod ring;
pub mod seen;
mod signing;
mod validation;
pub mod window;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::delivery_queue::DeliveryQueue;
use self::departed::DepartedOrigins;
pub use self::forwarding::HOT_MAX;
use self::forwarding::{Rumors, patience};
use self::handover::Ticks;
use self::history::History;
use self::large::LargeBroadcasts;
use self::links::{Links, Newest, Source};
use self::order::{Order, Topics};
pub use self::origins::WAITING_MAX;
use self::origins::{Origin, OriginLookup, Waiting};
use self::ring::Ring;
use self::seen::InsertResult;
use self::validation::Validations;
use self::window::{KeptBroadcast, Window};
use crate::membership::table::Members;
use bruit_base::config::Authorship;
use bruit_base::cx::Cx;
use bruit_base::id::{NodeName, RunId};
use bruit_base::message::{Body, DATA_TOPIC, Delivery, Manner, Passage};
use bruit_base::outbox::Destination;
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Earliest, Instant};
use bruit_base::wire::authorship::{Signer, broadcast_author};
use bruit_base::wire::frame::{Gossip, Way};
use bruit_base::wire::query_terms::{Except, Terms};

/// The maximum number of neighbours. Sets of them are 16-bit masks.
pub const LINKS_MAX: usize = 16;

/// Payloads above this size are worth an IDONTWANT.
const LARGE: usize = 1 << 10;

/// An origin with more than this many broadcasts in the window gets its own tree. Not derived.
const OWN_AFTER: u64 = 2;

/// Broadcasts of one origin that no member retains any more, or that this node could not deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    pub origin: RunId,
    pub first: u64,
    pub last: u64,
    /// The number of lost broadcasts. The others between `first` and `last` arrived.
    pub count: u64,
}

/// Broadcast counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub delivered: u64,
    pub copies: u64,
    pub pushed: u64,
    pub rounds: u64,
    pub slow: u64,
    pub repaired: u64,
    pub answered: u64,
    pub grafts: u64,
    pub prunes: u64,
    pub shortcuts: u64,
    pub gone: u64,
    pub lost: u64,
    pub before: u64,
    pub stale: u64,
    pub unlisted: u64,
    pub refused: u64,
    pub vectors: u64,
    pub forgotten: u64,
    pub held: u64,
    pub overrun: u64,
    pub validated: u64,
    pub late: u64,
    pub rejected: u64,
    pub forged: u64,
}

#[derive(Debug)]
pub struct Plumtree {
    born: Instant,
    links: Links,
    /// The neighbours that are lazy in the shared tree, one bit each.
    shared: u16,
    newest: Newest,
    origins: BTreeMap<RunId, Origin>,
    departed: DepartedOrigins,
    topics: Topics,
    order: Order,
    validations: Validations,
    ready: DeliveryQueue,
    window: Window,
    rumors: Rumors,
    pub ring: Ring,
    /// Allocated only while a late listener is waiting or fetched history is cached.
    history: Option<Box<History>>,
    large: LargeBroadcasts,
    /// When to request missing broadcasts, by origin.
    repairs: SortedSet<(Instant, RunId)>,
    /// Origins with broadcasts to announce, and when to announce them.
    fresh: Vec<RunId>,
    announce: Option<Instant>,
    /// When to exchange vectors next, the backoff after that, and where the next vector starts.
    compare: Option<Instant>,
    pause: Duration,
    comparisons: u32,
    cursor: Option<RunId>,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// The bytes of local broadcasts that were sent to at least one member as rumors, and those sent while this node
    /// was alone.
    told: u64,
    alone: u64,
    /// The latest range of local broadcasts that a neighbour has acknowledged.
    confirmed: (u64, u64),
    ticks: Ticks,
    /// Origins whose acknowledgements are withheld until the neighbours catch up, or until `backpressure_until`.
    withheld: SortedSet<RunId>,
    backpressure_until: Option<Instant>,
    scratch: Vec<u8>,
    pub signer: Option<Arc<Signer>>,
    pub counts: Counts,
}

impl Plumtree {
    /// Broadcasts sent before `born` are not delivered to this node.
    pub fn new(born: Instant) -> Plumtree {
        Plumtree {
            born,
            links: Links::new(),
            shared: 0,
            newest: Newest::none(born),
            origins: BTreeMap::new(),
            departed: DepartedOrigins::default(),
            topics: Topics::default(),
            order: Order::default(),
            validations: Validations::default(),
            ready: DeliveryQueue::default(),
            window: Window::default(),
            rumors: Rumors::default(),
            ring: Ring::default(),
            history: None,
            large: LargeBroadcasts::default(),
            repairs: SortedSet::new(),
            fresh: Vec::new(),
            announce: None,
            compare: None,
            pause: Duration::ZERO,
            comparisons: 0,
            cursor: None,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            told: 0,
            alone: 0,
            confirmed: (1, 0),
            ticks: Ticks::default(),
            withheld: SortedSet::new(),
            backpressure_until: None,
            scratch: Vec::new(),
            signer: None,
            counts: Counts::default(),
        }
    }

    pub fn window_bytes(&self) -> usize {
        self.window.bytes()
    }

    /// The number of hops that a retained broadcast travelled.
    pub fn hops(&self, origin: RunId, seq: u64) -> Option<u32> {
        self.window.get(origin, seq).map(|kept| kept.hops)
    }

    /// The name of an origin, if it is known.
    pub fn name(&self, origin: RunId) -> Option<&NodeName> {
        self.origins.get(&origin)?.who.as_ref().map(|(name, _)| name)
    }

    /// The numbers of origins (including departed ones), of broadcasts waiting for their origin's record, and of active
    /// rumors.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.origins.len() + self.departed.len(), self.waiting.len(), self.rumors.len())
    }

    /// The size of the broadcasts that are waiting for predecessors.
    pub fn held_bytes(&self) -> usize {
        self.order.bytes()
    }

    /// The size of the broadcasts that are waiting for a verdict.
    pub fn validating_bytes(&self) -> usize {
        self.validations.bytes()
    }

    /// The next broadcast to deliver, if the application holds less than `quota` bytes.
    #[inline]
    pub fn next_delivery(&mut self, quota: usize) -> Option<Delivery> {
        self.ready.next(quota)
    }

    /// Whether there is anything to deliver, to validate or to report as lost.
    pub fn has_deliveries(&self) -> bool {
        !self.ready.is_empty() || self.validations.has_questions() || self.large.has_given_up()
    }

    /// Records that the application has finished with this many bytes of broadcasts.
    pub fn consumed(&mut self, bytes: usize) {
        self.ready.consumed(bytes);
    }

    /// Broadcasts for collections. They do not wait for the application.
    pub fn data(&mut self) -> &mut Vec<Delivery> {
        self.ready.data()
    }

    pub fn hear_ourselves(&mut self, said: Delivery) {
        self.ready.push(said);
    }

    /// The size of the broadcasts that are queued for the application.
    pub fn waiting_bytes(&self) -> usize {
        self.ready.bytes()
    }

    /// Drops broadcasts that the application was too slow to take.
    pub fn overrun(&mut self, max: usize) -> Vec<Lost> {
        let lost = self.ready.trim(max);
        self.counts.overrun += lost.iter().map(|lost| lost.count).sum::<u64>();
        lost
    }

    /// Counts and summarizes broadcasts that were delivered, but dropped unread.
    pub fn on_shed(&mut self, broadcasts: &[(RunId, u64)]) -> Vec<Lost> {
        self.counts.overrun += broadcasts.len() as u64;
        delivery_queue::by_origin(broadcasts)
    }

    /// The bytes of unread broadcasts beyond the application's `quota`.
    pub fn backlog(&self, quota: usize) -> usize {
        self.ready.backlog(quota)
    }

    /// Sends a local broadcast.
    pub fn broadcast(&mut self, cx: &mut Cx<'_>, members: &Members, body: Body, ordered: bool) -> Delivery {
        if large::is_large(&body) {
            return self.announce_large(cx, members, body, ordered);
        }
        let named = ordered.then(|| body.clone());
        self.send_own(cx, members, body, named.as_ref().map(Body::topic))
    }

    /// With `order`, the broadcast must follow the last ordered one on that topic.
    fn send_own(&mut self, cx: &mut Cx<'_>, members: &Members, body: Body, order: Option<&str>) -> Delivery {
        let now = cx.now.mono;
        let me = members.local();
        let (run, who) = (me.run, (me.name.clone(), me.epoch));
        let origin = self.origins.entry(run).or_insert_with(|| Origin::new(Some(who), now));
        let seq = origin.seen.top() + 1;
        origin.seen.insert(seq);
        (origin.top, origin.heard) = (seq, now);
        let mut delivery = origin.delivery(run, Manner::Broadcast { seq }, &body).expect("we know who we are");
        delivery.passage.received = cx.now.wall;
        let own = seq > OWN_AFTER && self.window.get(run, seq - OWN_AFTER).is_some();
        let after = order.map_or(0, |topic| self.topics.say(topic, seq));
        let body = self.signed(run, seq, after, body);
        let kept = KeptBroadcast { body, after, sent: now, at: 0, hops: 0, by: None, had: 0 };
        let ring = self.ring.is_used(now);
        if !own && !ring {
            self.newest.note(cx, (run, seq), Source::Ourselves);
        }
        if ring {
            self.forward_by_ring(cx, members, (run, seq), &kept);
        }
        self.forward(cx, run, seq, Way { own, ring, ..Way::default() }, kept);
        if members.live_len() == 1 {
            self.is_alone(run);
        }
        delivery
    }

    // --- receiving ---

    /// Handles GOSSIP from a live member. Returns `false` if the origin is not listed: the broadcast is then held, and
    /// the caller must request the origin's record.
    pub fn on_gossip(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, gossip: &Gossip<'_>) -> bool {
        let now = cx.now.mono;
        let sent = now - Duration::from_millis(gossip.age);
        if gossip.age > 2 * cx.config.broadcast_keep.as_millis() as u64 {
            // No member retains it any more, and this node may have forgotten whether it received it.
            self.counts.stale += 1;
            return true;
        }
        match self.find_or_add_origin(cx, members, gossip.origin) {
            OriginLookup::Found => {}
            OriginLookup::Unlisted => return self.wait(now, from, gossip, sent),
            OriginLookup::Full => {
                self.counts.refused += 1;
                return true;
            }
        }
        self.receive(cx, members, from, gossip, sent);
        true
    }

    fn receive(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, gossip: &Gossip<'_>, sent: Instant) {
        let now = cx.now.mono;
        let &Gossip { origin: run, seq, hops, way, after, .. } = gossip;
        let slot = from.run.and_then(|run| self.slot(run));
        let bit = slot.map_or(0, |slot| 1 << slot);
        // Only pushed copies carry information about the tree.
        let along = slot.filter(|_| !way.repair && !way.lot);
        let origin = self.origins.get_mut(&run).expect("it was looked up, or made, just before");
        let said = gossip.by.and_then(|(name, epoch)| Some((NodeName::new(name).ok()?, epoch)));
        if origin.who.is_none() {
            origin.who = said;
        }
        let Some((name, _)) = &origin.who else {
            self.counts.unlisted += 1;
            return;
        };
        // The driver has verified the proof, but cannot know whose run this is.
        if cx.config.authorship == Authorship::Require && broadcast_author(gossip.terms) != Some(name) {
            self.counts.forged += 1;
            return;
        }
        let born = if origin.has_history { self.born - history::MARGIN } else { self.born };
        if sent < born && seq >= origin.seen.next() {
            // This broadcast and all its predecessors predate this node.
            self.counts.before += 1;
            (origin.top, origin.before) = (origin.top.max(seq), seq);
            self.skip(cx, run, seq);
            return;
        }
        let waits = after > 0 && !self.order.is_open(run, &origin.seen, after);
        // Queries skip validation, because their sender is waiting for answers.
        let is_internal = gossip.topic == DATA_TOPIC || gossip.topic == large::TOPIC;
        let needs_verdict =
            !is_internal && self.validations.concerns(gossip.topic) && Terms::read(gossip.terms).is_err();
        let len = gossip.topic.len() + gossip.terms.len() + gossip.data.len();
        let is_full = waits && self.order.bytes() + len > cx.config.broadcast_window
            || needs_verdict && self.validations.bytes() + len > cx.config.validation_bytes;
        match if is_full && !origin.seen.contains(seq) { InsertResult::Full } else { origin.seen.insert(seq) } {
            InsertResult::New => {}
            InsertResult::Full => {
                self.counts.refused += 1;
                origin.top = origin.top.max(seq);
                // Space frees up only after a verdict or a predecessor arrives, so do not retry immediately.
                self.miss(cx, run, None, cx.config.gossip_interval.max(patience(cx.config)));
                return;
            }
            InsertResult::Known => {
                self.counts.copies += 1;
                let kept = self.window.get_mut(run, seq);
                let other =
                    kept.as_ref().is_some_and(|kept| kept.hops == 0 || kept.by.is_some_and(|by| along != Some(by)));
                kept.into_iter().for_each(|kept| kept.had |= bit);
                self.validations.note(run, seq, bit);
                // A repaired broadcast can overtake its copy on the tree. That duplicate is no reason to prune.
                let only = origin.via.is_none_or(|via| along == Some(via));
                if let Some(slot) = along.filter(|_| other || !only) {
                    self.prune(cx, (run, seq), slot, way.own);
                }
                return;
            }
        }
        (origin.top, origin.heard) = (origin.top.max(seq), now);
        let mut had = bit;
        for &(claimer, upto) in origin.repair.iter().flat_map(|repair| &repair.claims) {
            if upto >= seq {
                let slot = self.links.iter().position(|l| l.as_ref().is_some_and(|l| l.run == claimer));
                had |= slot.map_or(0, |slot| 1 << slot);
            }
        }
        origin.unconfirmed += len + 1;
        if way.repair {
            self.counts.repaired += 1;
            origin.repair.iter_mut().for_each(|repair| repair.has_progress = true);
        } else if let Some(slot) = along {
            if seq > origin.pushed {
                (origin.pushed, origin.pushed_at, origin.via) = (seq, now, Some(slot));
            }
            self.on_first_copy(cx, (run, seq), slot, way.own);
        } else if !way.lot && !way.own {
            self.newest.note(cx, (run, seq), Source::Gone);
            self.reattach(cx);
        }
        let body = Body::asking(gossip.topic, gossip.terms, gossip.data);
        let manner = match Terms::read(body.terms()) {
            Ok(question) => Manner::Query(question.query(sent)),
            Err(_) => Manner::Broadcast { seq },
        };
        let origin = self.origins.get(&run).expect("as above");
        let mut delivery = origin.delivery(run, manner, &body).expect("it was asked for above");
        let age = now.since(sent).as_millis() as u32;
        delivery.passage = Passage::new(cx.now.wall, age, from.run);
        let kept = KeptBroadcast { body, after, sent, at: 0, hops, by: along, had };
        let way = Way { ring: self.stays_on_ring(cx.config, gossip), ..way };
        if way.ring {
            self.forward_by_ring(cx, members, (run, seq), &kept);
        }
        if delivery.body.is_under(large::TOPIC) {
            self.on_piece(cx, members, (run, seq), delivery, (kept, way));
        } else if Except::has(delivery.body.terms(), &members.local().name) {
            self.discard(run, seq, after);
            self.forward(cx, run, seq, way, kept);
        } else if needs_verdict {
            self.counts.validated += 1;
            self.order.block(run, seq);
            let until = now + cx.config.validation_timeout;
            self.validations.ask((run, seq), delivery, kept, way, until);
        } else {
            self.deliver(run, seq, after, delivery);
            self.forward(cx, run, seq, way, kept);
        }
        if let Some(by) = from.run.filter(|_| way.lot && !way.repair && self.misses_any_of(run)) {
            // A member that sends a rumor probably has the earlier broadcasts too.
            self.miss(cx, run, Some((by, seq)), patience(cx.config));
        }
        self.acknowledge(cx, run, false);
        self.settle(cx, run);
    }

    /// Queues a broadcast for the application, or holds it until its predecessor is delivered.
    fn deliver(&mut self, run: RunId, seq: u64, after: u64, delivery: Delivery) {
        let Some(origin) = self.origins.get(&run) else { return };
        self.counts.delivered += 1;
        self.order.unblock(run, seq);
        if after > 0 && !self.order.is_open(run, &origin.seen, after) {
            self.counts.held += 1;
            self.order.hold(run, seq, after, Some(delivery));
        } else {
            self.ready.push(delivery);
            self.order.release(run, &origin.seen, seq..=seq, &mut self.ready);
        }
    }

    /// Discards a broadcast. Its successors are released when it would have been delivered.
    fn discard(&mut self, run: RunId, seq: u64, after: u64) {
        self.order.unblock(run, seq);
        let Some(origin) = self.origins.get(&run) else { return };
        if after > 0 && !self.order.is_open(run, &origin.seen, after) {
            self.order.hold(run, seq, after, None);
        } else {
            self.order.release(run, &origin.seen, seq..=seq, &mut self.ready);
        }
    }

    /// Skips the broadcasts up to `seq`, which are lost or predate this node. Returns how many of the missing ones were
    /// parts of large broadcasts.
    fn skip(&mut self, cx: &mut Cx<'_>, run: RunId, seq: u64) -> u64 {
        let parts = self.abandon_truncated(run, seq);
        let Some(origin) = self.origins.get_mut(&run) else { return parts };
        origin.seen.skip(seq);
        self.order.release(run, &origin.seen, 0..=seq, &mut self.ready);
        self.settle(cx, run);
        parts
    }

    // --- timers ---

    #[inline]
    pub fn deadline(&self, keep: Duration) -> Option<Instant> {
        let repair = self.repairs.first().map(|&(at, _)| at);
        let waiting = self.waiting.front().map(|w| w.until);
        let (window, late, rumors) = (self.window.deadline(keep), self.validations.deadline(), self.rumors.deadline());
        Earliest::NONE
            .or(repair)
            .or(self.announce)
            .or(self.compare)
            .or(waiting)
            .or(window)
            .or(late)
            .or(rumors)
            .or(self.ring.deadline())
            .or(self.backpressure_until)
            .or(self.history_deadline())
            .or(self.large.deadline())
            .get()
    }

    /// Runs expired timers, and returns a loss. Call it until it returns `None`.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Lost> {
        let now = cx.now.mono;
        if self.announce.is_some_and(|at| at <= now) {
            self.announce(cx);
        }
        self.expire_backpressure(cx);
        self.send_rumor_round(cx, members);
        self.offer_late(cx);
        while let Some(&(_, run)) = self.repairs.first().filter(|&&(at, _)| at <= now) {
            if let Some(lost) = self.ask(cx, members, run) {
                return Some(lost);
            }
        }
        self.expire(cx);
        self.check_large(cx);
        None
    }

    fn expire(&mut self, cx: &Cx<'_>) {
        self.window.trim(cx.now.mono, cx.config.broadcast_window, cx.config.broadcast_keep);
        while let Some(w) = self.waiting.front().filter(|w| w.until <= cx.now.mono) {
            self.waiting_bytes -= w.body.len();
            self.counts.unlisted += 1;
            self.waiting.pop_front();
        }
    }
}
