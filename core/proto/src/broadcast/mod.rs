//! Broadcasts along a tree, which the messages themselves build.
//!
//! Plumtree (Leitão, Pereira, Rodrigues, SRDS 2007), over the links of an overlay. A broadcast is pushed (GOSSIP) to
//! *eager* neighbours, and announced (IHAVE) to *lazy* ones. At first all links are eager. A member that receives a
//! broadcast twice sends PRUNE, and that link becomes lazy on both sides. What is left is a tree. If an announced
//! broadcast does not arrive, the member asks for it (GRAFT), and that link becomes eager. So the tree repairs itself.
//! If an announcement shows a shorter path, that path replaces the longer one.
//!
//! | a broadcast at one member | then |
//! |---|---|
//! | is missing: a later one arrived, or another member has it | after `gossip_flush` a member that has it is asked, and then the next one |
//! | has arrived, and is delivered once | it is kept in the [`window`](broadcast_window) for members that missed it, and pushed and announced |
//! | is gone: no member keeps it any more | that is reported, as a [`Lost`] |
//!
//! Departures:
//!
//! - A broadcast is (origin, sequence), so a gap is visible without an announcement.
//! - Announcements are ranges, gathered for up to a `gossip_interval`. A member that has announced a broadcast to this
//!   one gets no announcement of it.
//! - An origin that broadcasts repeatedly gets a tree of its own, which begins as a copy of the shared one. A single
//!   tree for all origins would be twice as deep for most.
//! - Neighbours that have just met, and now and then two random members, compare up to which sequence they have
//!   received each origin (VECTOR). That finds the last broadcast of a burst, and everything that was sent beyond a
//!   partition.
//!
//! This file has the way of a broadcast through a member. The others are:
//!
//! | file | what it has |
//! |---|---|
//! | `links` | the neighbours, and which are lazy |
//! | `spread` | how a broadcast goes on: along a tree, or by rumors |
//! | `ring` | the first broadcasts of a cluster travel by datagram, until there are links |
//! | `announcements`, `vectors` | announcements of new broadcasts, and comparisons of what arrived |
//! | `repair` | asking for what is missing |
//! | `flow` | flow control: how much the neighbours have yet to receive |
//! | `window` | broadcasts that are kept for members that missed them |
//! | `order`, `validation` | broadcasts that wait for earlier ones, or for a verdict |
//! | `ready` | broadcasts that wait for the application |
//! | `origins`, `past`, `seen` | which members broadcast, or did, and what arrived from them |
//! | `history` | new listeners get what is still kept |
//! | `large` | large broadcasts travel in parts |
//! | `handover` | the last broadcasts of a node that leaves |

mod announcements;
pub mod flow;
mod handover;
mod history;
pub mod large;
pub mod links;
mod order;
mod origins;
mod past;
mod ready;
mod repair;
mod ring;
pub mod seen;
mod spread;
mod validation;
mod vectors;
pub mod window;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use self::handover::Ticks;
use self::history::History;
use self::large::LargeBroadcasts;
pub use self::links::LINKS_MAX;
use self::links::{Links, Newest, Source};
use self::order::{Order, Topics};
pub use self::origins::WAITING_MAX;
use self::origins::{Origin, OriginLookup, Waiting};
use self::past::GoneOrigins;
use self::ready::Ready;
use self::ring::Ring;
use self::seen::InsertResult;
pub use self::spread::HOT_MAX;
use self::spread::{Rumors, patience};
use self::validation::Validations;
use self::window::{KeptBroadcast, Window};
use crate::cx::Cx;
use crate::id::{NodeName, RunId};
use crate::membership::table::Members;
use crate::message::{Body, DATA_TOPIC, Delivery, Manner, Passage};
use crate::outbox::Destination;
use crate::time::{Duration, Instant, earliest};
use crate::wire::frame::{Gossip, Way};
use crate::wire::query_terms::{Except, Terms};

/// Payloads above this size are worth an IDONTWANT.
const LARGE: usize = 1 << 10;

/// An origin with more than this many broadcasts in the window has a tree of its own. The number is not derived.
const OWN_AFTER: u64 = 2;

/// Broadcasts of one origin that no member keeps any more, or that this node could not deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    pub origin: RunId,
    pub first: u64,
    pub last: u64,
    /// How many broadcasts are lost. Others between `first` and `last` have arrived.
    pub count: u64,
}

/// The counters of broadcasts.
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
}

#[derive(Debug)]
pub struct Plumtree {
    born: Instant,
    links: Links,
    /// The neighbours that are lazy in the shared tree, one bit each.
    shared: u16,
    newest: Newest,
    origins: BTreeMap<RunId, Origin>,
    past: GoneOrigins,
    topics: Topics,
    order: Order,
    validations: Validations,
    ready: Ready,
    window: Window,
    rumors: Rumors,
    pub ring: Ring,
    /// Exists while a late listener waits, or something is left of what it got.
    history: Option<Box<History>>,
    large: LargeBroadcasts,
    /// When to ask for missing broadcasts, by origin.
    repairs: BTreeSet<(Instant, RunId)>,
    /// Origins with broadcasts to announce, and when to do that.
    fresh: Vec<RunId>,
    announce: Option<Instant>,
    /// When to compare vectors next, the pause after that, and where the next vector begins.
    compare: Option<Instant>,
    pause: Duration,
    comparisons: u32,
    cursor: Option<RunId>,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// How many bytes of this node's own broadcasts were sent to at least one member (rumors), and how many were sent
    /// while no other member was there.
    told: u64,
    alone: u64,
    /// The first and last of the latest own broadcasts that a neighbour has confirmed.
    confirmed: (u64, u64),
    ticks: Ticks,
    /// Origins whose broadcasts are confirmed once the neighbours have caught up, and at the latest at `relief`.
    withheld: BTreeSet<RunId>,
    relief: Option<Instant>,
    scratch: Vec<u8>,
    pub counts: Counts,
}

impl Plumtree {
    /// Broadcasts from before `born` are not for this node.
    pub fn new(born: Instant) -> Plumtree {
        Plumtree {
            born,
            links: Links::new(),
            shared: 0,
            newest: Newest::none(born),
            origins: BTreeMap::new(),
            past: GoneOrigins::default(),
            topics: Topics::default(),
            order: Order::default(),
            validations: Validations::default(),
            ready: Ready::default(),
            window: Window::default(),
            rumors: Rumors::default(),
            ring: Ring::default(),
            history: None,
            large: LargeBroadcasts::default(),
            repairs: BTreeSet::new(),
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
            withheld: BTreeSet::new(),
            relief: None,
            scratch: Vec::new(),
            counts: Counts::default(),
        }
    }

    pub fn window_bytes(&self) -> usize {
        self.window.bytes()
    }

    /// How many hops a kept broadcast has come.
    pub fn hops(&self, origin: RunId, seq: u64) -> Option<u32> {
        self.window.get(origin, seq).map(|kept| kept.hops)
    }

    /// The name of an origin, if it is known.
    pub fn name(&self, origin: RunId) -> Option<&NodeName> {
        self.origins.get(&origin)?.who.as_ref().map(|(name, _)| name)
    }

    /// How many origins there are, with those that are gone; how many broadcasts wait for their origin's record; and
    /// how many rumors still spread.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.origins.len() + self.past.len(), self.waiting.len(), self.rumors.len())
    }

    /// How many bytes of broadcasts wait for earlier ones.
    pub fn held_bytes(&self) -> usize {
        self.order.bytes()
    }

    /// How many bytes of broadcasts wait for a verdict.
    pub fn validating_bytes(&self) -> usize {
        self.validations.bytes()
    }

    /// The next broadcast to deliver, if the application has less than `room` bytes.
    pub fn next_delivery(&mut self, room: usize) -> Option<Delivery> {
        self.ready.next(room)
    }

    /// Whether anything is there to be given to the application, or to be reported as lost.
    pub fn has_deliveries(&self) -> bool {
        !self.ready.is_empty() || self.validations.has_questions() || self.large.has_given_up()
    }

    /// The application has finished with this many bytes of broadcasts.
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

    /// How many bytes of broadcasts wait for the application.
    pub fn waiting_bytes(&self) -> usize {
        self.ready.bytes()
    }

    /// Gives up broadcasts for which the application was too slow.
    pub fn overrun(&mut self, max: usize) -> Vec<Lost> {
        let lost = self.ready.trim(max);
        self.counts.overrun += lost.iter().map(|lost| lost.count).sum::<u64>();
        lost
    }

    /// Sends a broadcast of this node.
    pub fn broadcast(&mut self, cx: &mut Cx<'_>, members: &Members, body: Body, ordered: bool) -> Delivery {
        if large::is_large(&body) {
            return self.announce_large(cx, members, body, ordered);
        }
        let named = ordered.then(|| body.clone());
        self.send_own(cx, members, body, named.as_ref().map(Body::topic))
    }

    /// `order`: it must follow the last ordered broadcast under that topic.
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
        let kept = KeptBroadcast { body, after, sent: now, at: 0, hops: 0, by: None, had: 0 };
        let ring = self.ring.is_used(now);
        if !own && !ring {
            self.newest.note(cx, (run, seq), Source::Ourselves);
        }
        if ring {
            self.pass_by_ring(cx, members, (run, seq), &kept);
        }
        self.pass_on(cx, run, seq, Way { own, ring, ..Way::default() }, kept);
        if members.live_len() == 1 {
            self.is_alone(run);
        }
        delivery
    }

    // --- broadcasts of others ---

    /// GOSSIP, from a live member. `false`: the origin is not listed, and the broadcast is kept until its record
    /// arrives. The caller has to ask for that.
    pub fn on_gossip(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, gossip: &Gossip<'_>) -> bool {
        let now = cx.now.mono;
        let sent = now - Duration::from_millis(gossip.age);
        if gossip.age > 2 * cx.config.broadcast_keep.as_millis() as u64 {
            // No member keeps it any more, and this node may have forgotten whether it has received it.
            self.counts.stale += 1;
            return true;
        }
        match self.know(cx, members, gossip.origin) {
            OriginLookup::Found => {}
            OriginLookup::Unlisted => return self.wait(now, from, gossip, sent),
            OriginLookup::Full => {
                self.counts.refused += 1;
                return true;
            }
        }
        self.hear(cx, members, from, gossip, sent);
        true
    }

    fn hear(&mut self, cx: &mut Cx<'_>, members: &Members, from: Destination, gossip: &Gossip<'_>, sent: Instant) {
        let now = cx.now.mono;
        let &Gossip { origin: run, seq, hops, way, after, .. } = gossip;
        let slot = from.run.and_then(|run| self.slot(run));
        let bit = slot.map_or(0, |slot| 1 << slot);
        // Only these copies say something about the tree.
        let along = slot.filter(|_| !way.repair && !way.lot);
        let origin = self.origins.get_mut(&run).expect("it was looked up, or made, just before");
        let said = gossip.by.and_then(|(name, epoch)| Some((NodeName::new(name).ok()?, epoch)));
        if origin.who.is_none() {
            origin.who = said;
        }
        if origin.who.is_none() {
            self.counts.unlisted += 1;
            return;
        }
        let born = if origin.is_taken_over { self.born - history::MARGIN } else { self.born };
        if sent < born && seq >= origin.seen.next() {
            // It is from before this node started, and so is everything before it.
            self.counts.before += 1;
            (origin.top, origin.before) = (origin.top.max(seq), seq);
            self.skip(cx, run, seq);
            return;
        }
        let waits = after > 0 && !self.order.is_open(run, &origin.seen, after);
        // A query is passed on without a verdict, because its sender waits for answers.
        let is_internal = gossip.topic == DATA_TOPIC || gossip.topic == large::TOPIC;
        let needs_verdict =
            !is_internal && self.validations.concerns(gossip.topic) && Terms::read(gossip.terms).is_err();
        let len = gossip.topic.len() + gossip.data.len();
        let is_full = waits && self.order.bytes() + len > cx.config.broadcast_window
            || needs_verdict && self.validations.bytes() + len > cx.config.validation_bytes;
        match if is_full && !origin.seen.contains(seq) { InsertResult::Full } else { origin.seen.insert(seq) } {
            InsertResult::New => {}
            InsertResult::Full => {
                self.counts.refused += 1;
                origin.top = origin.top.max(seq);
                // There is room again after a verdict, or when earlier broadcasts have arrived, and not at once.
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
                // A member that has missed a part gets it on request, before it arrives along the tree. That is no
                // reason to cut the tree.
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
            origin.repair.iter_mut().for_each(|repair| repair.is_fruitful = true);
        } else if let Some(slot) = along {
            if seq > origin.pushed {
                (origin.pushed, origin.pushed_at, origin.via) = (seq, now, Some(slot));
            }
            self.brought(cx, (run, seq), slot, way.own);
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
        delivery.passage = Passage { received: cx.now.wall, age, through: from.run, listener: None };
        let kept = KeptBroadcast { body, after, sent, at: 0, hops, by: along, had };
        let way = Way { ring: self.stays_on_ring(cx.config, gossip), ..way };
        if way.ring {
            self.pass_by_ring(cx, members, (run, seq), &kept);
        }
        if delivery.body.is_under(large::TOPIC) {
            self.on_piece(cx, members, (run, seq), delivery, (kept, way));
        } else if Except::has(delivery.body.terms(), &members.local().name) {
            self.hold_back(run, seq, after);
            self.pass_on(cx, run, seq, way, kept);
        } else if needs_verdict {
            self.counts.validated += 1;
            self.order.block(run, seq);
            let until = now + cx.config.validation_timeout;
            self.validations.ask((run, seq), delivery, kept, way, until);
        } else {
            self.hand_out(run, seq, after, delivery);
            self.pass_on(cx, run, seq, way, kept);
        }
        if let Some(by) = from.run.filter(|_| way.lot && !way.repair && self.misses_any_of(run)) {
            // A member that sends rumors most likely has the earlier ones, too.
            self.miss(cx, run, Some((by, seq)), patience(cx.config));
        }
        self.acknowledge(cx, run, false);
        self.settle(cx, run);
    }

    /// Delivers a broadcast to the application, unless it has to wait for an earlier one.
    fn hand_out(&mut self, run: RunId, seq: u64, after: u64, delivery: Delivery) {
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

    /// Does not deliver a broadcast. Later ones may be delivered when its turn would have come.
    fn hold_back(&mut self, run: RunId, seq: u64, after: u64) {
        self.order.unblock(run, seq);
        let Some(origin) = self.origins.get(&run) else { return };
        if after > 0 && !self.order.is_open(run, &origin.seen, after) {
            self.order.hold(run, seq, after, None);
        } else {
            self.order.release(run, &origin.seen, seq..=seq, &mut self.ready);
        }
    }

    /// Broadcasts up to `seq` are lost, or not for this node. Returns how many of the missing ones were parts of large ones.
    fn skip(&mut self, cx: &mut Cx<'_>, run: RunId, seq: u64) -> u64 {
        let parts = self.forgo_cut(run, seq);
        let Some(origin) = self.origins.get_mut(&run) else { return parts };
        origin.seen.skip(seq);
        self.order.release(run, &origin.seen, 0..=seq, &mut self.ready);
        self.settle(cx, run);
        parts
    }

    // --- time ---

    pub fn deadline(&self, keep: Duration) -> Option<Instant> {
        let repair = self.repairs.first().map(|&(at, _)| at);
        let waiting = self.waiting.front().map(|w| w.until);
        let (window, late, rumors) = (self.window.deadline(keep), self.validations.deadline(), self.rumors.deadline());
        earliest([
            repair,
            self.announce,
            self.compare,
            waiting,
            window,
            late,
            rumors,
            self.ring.deadline(),
            self.relief,
            self.history_deadline(),
            self.large.deadline(),
        ])
    }

    /// Does what is due. To be called until it returns `None`. Returns each loss.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Lost> {
        let now = cx.now.mono;
        if self.announce.is_some_and(|at| at <= now) {
            self.announce(cx);
        }
        self.relieve_late(cx);
        self.tell_rumors(cx, members);
        self.offer_late(cx);
        while let Some(&(_, run)) = self.repairs.first().filter(|&&(at, _)| at <= now) {
            if let Some(lost) = self.ask(cx, members, run) {
                return Some(lost);
            }
        }
        self.tidy(cx);
        self.check_large(cx);
        None
    }

    fn tidy(&mut self, cx: &Cx<'_>) {
        self.window.trim(cx.now.mono, cx.config.broadcast_window, cx.config.broadcast_keep);
        while let Some(w) = self.waiting.front().filter(|w| w.until <= cx.now.mono) {
            self.waiting_bytes -= w.body.len();
            self.counts.unlisted += 1;
            self.waiting.pop_front();
        }
    }
}
