//! Broadcasts: the HyParView overlay, and the Plumtree broadcast tree over its links.

mod repairs;

use self::repairs::Repairs;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::application::view::Warning;
use super::faults::mutants::Mutant;
use super::frames::Sender;
use super::membership::partial_view::Neighbourhood;
use super::{Counters, Engine, Life, cx};
use bruit_base::config::{Broadcast, Config, Membership};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, Peer, RunId};
use bruit_base::message::{Body, DATA_TOPIC, Delivery, Listener, Manner, ToAll, ValidationResult, Verdict};
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::time::{Earliest, Instant, Now};
use bruit_base::view::{Event, EventKind};
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{Frame, Record};
use bruit_base::wire::query_terms::{Except, TERMS_MAX, Terms, Texts};
use bruit_gossip::membership::hyparview::{Change, Hyparview, NEIGHBOURS_MAX};
use bruit_gossip::plumtree::flow::limit;
use bruit_gossip::plumtree::large;
use bruit_gossip::plumtree::{Counts, LINKS_MAX, Lost, Plumtree};

/// Returns a broadcast body that is not delivered to the named members' applications. Returns `E_INVALID` for an
/// invalid name, and `E_TOO_BIG` if the names exceed 16 KiB.
pub fn except(body: &Body, names: &[&str]) -> Result<Body> {
    let (mut texts, mut terms) = (Vec::new(), body.terms().to_vec());
    for name in names {
        Texts::push(&mut texts, &NodeName::new(name)?);
    }
    if !names.is_empty() {
        Except(Texts(&texts)).write(&mut terms);
    }
    // This leaves space for a receipt request.
    if terms.len() > TERMS_MAX - 64 {
        let text = alloc::format!("{} excluded members: expected at most 16 KiB of names in total", names.len());
        return Err(Error::new(Code::TooBig, text));
    }
    Ok(Body::asking(body.topic(), &terms, body.data()))
}

const _: () = assert!(NEIGHBOURS_MAX == LINKS_MAX, "every neighbour has a place in the tree");

/// How many ring successors a member wakes when its overlay starts.
const WOKEN: usize = 2;

/// The state of broadcasting: the HyParView overlay, and Plumtree on top of it.
pub(super) struct Broadcasts {
    pub overlay: Hyparview,
    pub neighbourhood: Neighbourhood,
    pub tree: Plumtree,
    pub repairs: Repairs,
    /// Backpressure rejected one of the application's broadcasts.
    broadcaster_waits: bool,
    /// A large broadcast was rejected because an earlier one was still being sent.
    large_waits: bool,
    /// Backpressure rejected a collection's writes.
    collections_wait: bool,
}

impl Engine {
    /// Sends a broadcast to all members. Returns its sequence number.
    ///
    /// Returns `E_STATE` unless the node is a member, `E_TOO_BIG` beyond `max_broadcast`, and `E_BUSY` under
    /// backpressure. Backpressure applies when more than a quarter of `link_queue`, or half of `broadcast_window`, is
    /// unacknowledged by a neighbour or, with `broadcast = rumor`, not yet sent to any member. A multipart broadcast
    /// also gets `E_BUSY` while an earlier one has unsent parts. A
    /// [`Completion::Writable`](bruit_base::outbox::Completion) for this node signals when to retry. On error, nothing
    /// is sent.
    pub fn broadcast(&mut self, now: Now, body: Body, how: ToAll, out: &mut Outbox) -> Result<u64> {
        // Writes that were accepted before a leave began are still sent.
        self.must_be_member().or_else(|e| if body.is_under(DATA_TOPIC) { self.must_be_there() } else { Err(e) })?;
        self.require(Role::Member, "broadcast")?;
        self.check_broadcast_size(&body)?;
        self.must_have_sent_parts(large::is_large(&body))?;
        self.must_not_be_busy(now, limit(&self.config), body.topic())?;
        let seq = self.send_to_all(now, body, how, out);
        self.finish(now, out);
        Ok(seq)
    }

    /// Sends several broadcasts, all or none. Returns their sequence numbers.
    ///
    /// Fails like [`Engine::broadcast`], and with `E_TOO_BIG` if the batch could never be in flight at once.
    pub fn broadcast_many(&mut self, now: Now, bodies: Vec<Body>, how: ToAll, out: &mut Outbox) -> Result<Vec<u64>> {
        self.must_be_member()?;
        self.require(Role::Member, "broadcast")?;
        bodies.iter().try_for_each(|body| self.check_broadcast_size(body))?;
        let Some((last, others)) = bodies.split_last() else { return Ok(Vec::new()) };
        // The last one must still fit while the others are in flight.
        let at_once = others.iter().filter(|body| !large::is_large(body));
        let (before, most) =
            (at_once.map(|body| body.len() + self.broadcasts.tree.proof_max()).sum::<usize>(), limit(&self.config));
        if before >= most {
            let text = alloc::format!(
                "a batch of {} broadcasts has {before} bytes before its last: expected less than {most} (a quarter of link_queue or half of broadcast_window); nothing was sent",
                bodies.len()
            );
            return Err(Error::new(Code::TooBig, text));
        }
        self.must_have_sent_parts(bodies.iter().any(large::is_large))?;
        // Neighbours acknowledge the last few KiB only on a timer, so a large batch must not wait for those.
        self.must_not_be_busy(now, (most - before).max(most / 2), last.topic())?;
        let bodies = self.broadcasts.tree.sign_batch(self.members.local().run, bodies, how.ordered);
        let numbers = bodies.into_iter().map(|body| self.send_to_all(now, body, how, out)).collect();
        self.finish(now, out);
        Ok(numbers)
    }

    fn check_broadcast_size(&self, body: &Body) -> Result<()> {
        // Terms count toward the size limit only for a query.
        let is_plain = !body.terms().is_empty() && Terms::read(body.terms()).is_err();
        let len = body.len() - if is_plain { body.terms().len() } else { 0 };
        // Replication traffic has its own limit, which is the same on every member.
        if len > self.config.max_broadcast && !body.is_under(DATA_TOPIC) {
            let text = alloc::format!(
                "topic and data of {len} bytes: expected at most max_broadcast = {}; nothing was sent",
                self.config.max_broadcast
            );
            return Err(Error::new(Code::TooBig, text));
        }
        if body.terms().len() + self.broadcasts.tree.proof_max() > TERMS_MAX {
            let text = "the names and tags of a signed broadcast: expected at most 15 KiB; nothing was sent";
            return Err(Error::new(Code::TooBig, text));
        }
        let most = large::most(&self.config);
        if len > most && large::is_large(body) {
            let text = alloc::format!(
                "topic and data of {len} bytes: expected at most {most}, half of broadcast_window; nothing was sent"
            );
            return Err(Error::new(Code::TooBig, text));
        }
        Ok(())
    }

    /// Large broadcasts are sent one at a time: returns `E_BUSY` while an earlier one has unsent parts.
    fn must_have_sent_parts(&mut self, is_large: bool) -> Result<()> {
        if !is_large || !self.broadcasts.tree.has_parts_to_send() {
            return Ok(());
        }
        self.counters.broadcasts_busy += 1;
        self.broadcasts.large_waits = true;
        Err(Error::new(Code::Busy, "an earlier large broadcast is still being sent; nothing was sent"))
    }

    /// Sends the next parts of large broadcasts.
    pub(super) fn send_parts(&mut self, now: Now, out: &mut Outbox) {
        if self.broadcasts.tree.has_parts_to_send() && matches!(self.life, Life::Member) {
            self.broadcasts.tree.send_parts(cx!(self, now, out), &self.members);
        }
    }

    /// `most` is the limit on bytes in flight.
    fn must_not_be_busy(&mut self, now: Now, most: usize, topic: &str) -> Result<()> {
        if !self.is_busy(now, most) {
            return Ok(());
        }
        self.counters.broadcasts_busy += 1;
        match topic {
            DATA_TOPIC => self.broadcasts.collections_wait = true,
            _ => self.broadcasts.broadcaster_waits = true,
        }
        Err(Error::new(Code::Busy, "the broadcast queues to the neighbours are full; nothing was sent"))
    }

    fn send_to_all(&mut self, now: Now, body: Body, how: ToAll, out: &mut Outbox) -> u64 {
        if self.config.broadcast == Broadcast::Tree && !self.takes_ring(now, &body, out) {
            self.broadcasts.tree.ring.end();
            self.wake_overlay(now, false, out);
        }
        self.counters.broadcasts += 1;
        let delivery = self.broadcasts.tree.broadcast(cx!(self, now, out), &self.members, body, how.ordered);
        let Manner::Broadcast { seq } = delivery.manner else { unreachable!("a broadcast is one") };
        if how.loopback && !Except::has(delivery.body.terms(), &self.members.local().name) {
            self.broadcasts.tree.hear_ourselves(delivery);
        }
        seq
    }

    /// Whether to send this node's broadcast over the ring. That requires a stable member table, on which all members
    /// probably agree.
    fn takes_ring(&mut self, now: Now, body: &Body, out: &mut Outbox) -> bool {
        if self.broadcasts.overlay.is_awake() && !self.broadcasts.tree.ring.is_used(now.mono)
            || self.config.lazy_push.0 > 0
        {
            return false;
        }
        let is_calm = now.mono.since(self.joining.newcomer) >= self.config.gossip_interval
            && self.detection.suspicions.is_empty();
        let takes =
            is_calm && self.members.live_len() > 1 && self.broadcasts.tree.take_ring(now.mono, &self.config, body);
        if takes && !self.broadcasts.overlay.is_awake() {
            self.broadcasts.tree.ring.begin(cx!(self, now, out));
        }
        takes
    }

    /// Returns the retained broadcasts under a topic, including this node's own; `"*"` matches all topics. They count
    /// as delivered, so the application must read them.
    pub fn kept(&mut self, now: Now, topic: &str) -> Vec<Delivery> {
        self.broadcasts.tree.kept(now, &self.members, topic)
    }

    /// Replays to a new listener the broadcasts under a topic that the cluster still retains. They arrive as messages
    /// for this listener only, followed by an [end marker](Delivery::is_end_of_history). The listener gets only the
    /// live broadcasts that follow the marker.
    pub fn add_late_listener(&mut self, now: Now, listener: Listener, topic: &str, out: &mut Outbox) {
        self.broadcasts.tree.add_late_listener(now, listener, topic);
        self.history_tick(now, out);
        self.finish(now, out);
    }

    /// The name of a listed member.
    pub fn name_of(&self, run: RunId) -> Option<NodeName> {
        Some(self.members.get(self.members.find(run)?)?.name.clone())
    }

    pub(super) fn on_kept(&mut self, now: Now, from: Destination, body: &[u8], out: &mut Outbox) {
        if !matches!(self.life, Life::Member) || !self.broadcasts.tree.on_kept(cx!(self, now, out), from, body) {
            self.counters.unexpected += 1;
        }
        self.history_tick(now, out);
    }

    /// Delivers the history to late listeners once it is complete.
    fn history_tick(&mut self, now: Now, out: &mut Outbox) {
        if !matches!(self.life, Life::Member) || self.broadcasts.tree.history_deadline().is_none_or(|at| at > now.mono)
        {
            return;
        }
        while self.broadcasts.tree.on_history_deadline(cx!(self, now, out), &self.members, self.joining.settled) {
            self.deliver_broadcasts(now, out);
            let Some(mut history) = self.broadcasts.tree.history(now, &self.members) else { return };
            out.messages.append(&mut history);
        }
    }

    /// Sets the topics whose incoming broadcasts the application validates. Such a broadcast appears in
    /// [`Outbox::questions`], and is neither delivered nor forwarded before [`Engine::validated`]. Broadcasts that are
    /// pending under a topic no longer in the set are accepted.
    pub fn validate(&mut self, now: Now, topics: BTreeSet<String>, out: &mut Outbox) {
        self.broadcasts.tree.validate_topics(cx!(self, now, out), topics.into_iter().collect());
        self.finish(now, out);
    }

    /// The application's verdict on a broadcast. A second or unexpected verdict is ignored.
    pub fn validated(&mut self, now: Now, origin: RunId, seq: u64, verdict: Verdict, out: &mut Outbox) {
        let result = if verdict == Verdict::Accept { ValidationResult::PassOn } else { ValidationResult::Reject };
        self.end_validation(now, origin, seq, result, out);
    }

    /// Like [`Engine::validated`], with a third result: deliver locally without forwarding.
    pub fn end_validation(&mut self, now: Now, origin: RunId, seq: u64, result: ValidationResult, out: &mut Outbox) {
        if let Some(rejected) = self.broadcasts.tree.on_verdict(cx!(self, now, out), origin, seq, result) {
            self.confirm(now, &rejected, Some(Code::Refused), out);
        }
        self.finish(now, out);
    }

    fn is_busy(&mut self, now: Now, most: usize) -> bool {
        self.members.live_len() > 1 && self.broadcasts.tree.is_busy(now.mono, &self.config, &self.members, most)
    }

    /// HyParView §4.4: shuffles now, and starts the overlay if it is dormant. Returns `E_STATE` if the configuration
    /// has no overlay.
    pub fn shuffle(&mut self, now: Now, out: &mut Outbox) -> Result<()> {
        self.must_be_member()?;
        if self.config.broadcast == Broadcast::Rumor && self.config.membership == Membership::Full {
            return Err(Error::new(
                Code::State,
                "with broadcast = rumor there is no overlay to shuffle; call sync instead",
            ));
        }
        self.broadcasts.tree.ring.end();
        self.wake_overlay(now, false, out);
        self.broadcasts.overlay.shuffle(cx!(self, now, out), &self.members);
        self.finish(now, out);
        Ok(())
    }

    /// The active view: this node's neighbours in the overlay.
    pub fn neighbours(&self) -> &[RunId] {
        self.broadcasts.overlay.neighbours()
    }

    /// The passive view: this node's neighbour candidates.
    pub fn remembered(&self) -> impl Iterator<Item = RunId> + '_ {
        self.broadcasts.overlay.remembered()
    }

    /// Whether [`Input::Severed`](super::Input) for this run would have any effect.
    pub fn minds_link(&self, run: RunId) -> bool {
        self.broadcasts.overlay.is_neighbour(run)
            || self.messaging.lanes.waiting(run) > 0
            || self.agreement.transport.minds_link(run)
    }

    /// The addresses of the passive view.
    pub fn passive_view(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.broadcasts.overlay.passive_view().map(|node| node.addr)
    }

    /// The hop count of a retained broadcast.
    pub fn hops(&self, origin: RunId, seq: u64) -> Option<u32> {
        self.broadcasts.tree.hops(origin, seq)
    }

    /// Handles an overlay or tree frame from a live member at its listed address.
    pub(super) fn on_broadcast_frame(
        &mut self,
        now: Now,
        by: &Sender,
        route: Destination,
        frame: Frame<'_>,
        out: &mut Outbox,
    ) {
        self.detection.on_sign_of_link(by);
        if !matches!(self.life, Life::Member) {
            return;
        }
        if self.config.broadcast == Broadcast::Tree || frame.is_of_overlay() {
            self.wake_overlay_for(now, &frame, out);
        }
        let (from, stream) = (by.run, Destination { via: Via::Stream, ..route });
        let (cx, members) = (cx!(self, now, out), &self.members);
        let change = match frame {
            Frame::OverlayJoin => self.broadcasts.overlay.on_join(cx, members, from),
            Frame::ForwardJoin { ttl, node } => self.broadcasts.overlay.on_forward_join(cx, members, from, ttl, node),
            Frame::Neighbor { urgent, record } => return self.on_neighbor(now, by, urgent, record, out),
            Frame::NeighborReply { accepted, record } => {
                return self.on_neighbor_reply(now, by, accepted, record, out);
            }
            Frame::Disconnect { instead } => self.broadcasts.overlay.on_disconnect(cx, members, from, instead),
            Frame::Shuffle { ttl, node, contacts } => {
                self.broadcasts.overlay.on_shuffle(cx, members, from, ttl, node, contacts);
                return;
            }
            Frame::ShuffleReply { contacts } => {
                self.broadcasts.overlay.on_shuffle_reply(cx, members, contacts);
                return;
            }
            frame => return self.on_tree_frame(now, from, stream, frame, out),
        };
        self.relink(now, change, None, out);
    }

    /// Any overlay or tree frame wakes the overlay, unless broadcasts are using the ring.
    fn wake_overlay_for(&mut self, now: Now, frame: &Frame<'_>, out: &mut Outbox) {
        match frame {
            Frame::Gossip(gossip) if self.broadcasts.tree.stays_on_ring(&self.config, gossip) => {
                if !self.broadcasts.overlay.is_awake() {
                    self.broadcasts.tree.ring.begin(cx!(self, now, out));
                }
                return;
            }
            Frame::Gossip(_) | Frame::OverlayJoin => self.broadcasts.tree.ring.end(),
            _ if self.broadcasts.tree.ring.is_used(now.mono) => return,
            _ => {}
        }
        self.wake_overlay(now, true, out);
    }

    /// Wakes the overlay. Random links soon wake nearly all members. To reach the rest, each member also wakes its
    /// successors on the ring.
    #[inline]
    fn wake_overlay(&mut self, now: Now, called: bool, out: &mut Outbox) {
        if !self.broadcasts.overlay.wake(cx!(self, now, out), &self.members, called) {
            return;
        }
        self.broadcasts.tree.stir(cx!(self, now, out));
        for steps in 1..=WOKEN.min(self.members.live_len() - 1) {
            let next = self.members.ahead(steps).and_then(|place| self.members.standing_at(place));
            if let Some(to) = next.map(|(_, e)| e.to()) {
                self.broadcasts.tree.tell(cx!(self, now, out), to, true, false);
            }
        }
    }

    fn on_tree_frame(&mut self, now: Now, from: RunId, to: Destination, frame: Frame<'_>, out: &mut Outbox) {
        let careless = self.is(Mutant::Careless);
        let (cx, members) = (cx!(self, now, out), &self.members);
        match frame {
            Frame::Gossip(gossip) => {
                if !gossip.way.repair && !gossip.way.lot {
                    self.broadcasts.overlay.on_neighbour_frame(cx, members, from);
                }
                if gossip.way.repair && careless {
                    return;
                }
                // The origin is usually listed before its first broadcast arrives. If not, its record is requested.
                if !self.broadcasts.tree.on_gossip(cx, members, to, &gossip) {
                    let runs = self.entry_frames.runs(core::iter::once(gossip.origin));
                    cx.out.send(to, &Frame::Want { runs });
                }
            }
            Frame::Ihave(ihave) => self.broadcasts.tree.on_ihave(cx, members, from, ihave),
            Frame::Graft(graft) => self.on_graft(now, from, to, graft, out),
            Frame::Prune { origin, own } => self.broadcasts.tree.on_prune(cx, from, origin, own),
            Frame::Idontwant { origin, seq } => self.broadcasts.tree.on_idontwant(cx, members, from, origin, seq),
            Frame::Vector { ask, neighbour, marks } => {
                if neighbour {
                    self.broadcasts.overlay.on_neighbour_frame(cx, members, from);
                } else {
                    self.broadcasts.overlay.on_sign(from);
                }
                self.broadcasts.tree.on_vector(cx, members, to, ask, marks);
            }
            Frame::Gone { origin, upto, before, age } => {
                self.broadcasts.tree.on_gone(cx, from, origin, upto, before.then_some(age))
            }
            _ => self.counters.unexpected += 1,
        }
    }

    /// Applies a change of neighbours to the tree, which uses every overlay link. `met` is the new neighbour's record,
    /// if it sent one.
    pub(super) fn relink(&mut self, now: Now, change: Change, met: Option<(&Sender, Record<'_>)>, out: &mut Outbox) {
        if let Some(run) = change.down {
            self.counters.neighbours_lost += 1;
            self.broadcasts.tree.on_down(cx!(self, now, out), run);
            self.on_neighbour_change(run);
            self.on_neighbour_lost(now, run, out);
        }
        if let Some(run) = change.up {
            if let Some((by, record)) = met {
                self.list_neighbour(now, by, record, out);
            }
            self.on_neighbour_change(run);
            self.broadcasts.tree.on_up(cx!(self, now, out), &self.members, run);
        }
    }

    /// A member is newly listed, or alive again.
    pub(super) fn on_member_up(&mut self, now: Now, peer: Peer, by_us: bool, out: &mut Outbox) {
        let Some(run) = self.members.get(peer).map(|e| e.run) else { return };
        self.messaging.queries.receipts.resume(now.mono, run);
        self.messaging.lanes.on_return(now.mono, run);
        self.offer_as_neighbour(now, run, by_us, out);
        if !by_us {
            self.pass_on_holders(now, run, out);
        }
        self.broadcasts.tree.on_record(cx!(self, now, out), &self.members, run);
        self.broadcasts.tree.on_newcomer(cx!(self, now, out));
    }

    /// A run is dead, has left, or was replaced.
    pub(super) fn on_member_down(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        let change = self.broadcasts.overlay.on_gone(cx!(self, now, out), run);
        self.relink(now, change, None, out);
    }

    pub(super) fn on_link_severed(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        if self.broadcasts.overlay.on_severed(cx!(self, now, out), run) {
            self.broadcasts.tree.on_severed(cx!(self, now, out), run);
        }
    }

    pub(super) fn on_stream_unreachable(&mut self, now: Now, addr: core::net::SocketAddr, out: &mut Outbox) {
        self.note_refusing_replica(now, addr);
        self.on_connection_refused(now, addr, out);
        let change = self.broadcasts.overlay.on_unreachable(cx!(self, now, out), &self.members, addr);
        self.relink(now, change, None, out);
    }

    pub(super) fn broadcast_tick(&mut self, now: Now, out: &mut Outbox) {
        self.history_tick(now, out);
        if self.broadcasts.tree.ring.wakes(now.mono) {
            self.wake_overlay(now, true, out);
        }
        while let Some(run) = self.broadcasts.overlay.on_deadline(cx!(self, now, out), &self.members) {
            self.relink(now, Change { up: None, down: Some(run) }, None, out);
        }
        while let Some(run) = self.broadcasts.overlay.asks_again(cx!(self, now, out)) {
            self.broadcasts.tree.on_severed(cx!(self, now, out), run);
        }
        while let Some(lost) = self.broadcasts.tree.on_deadline(cx!(self, now, out), &self.members) {
            self.report_gap(lost, out);
        }
        if self.broadcasts.tree.compares(cx!(self, now, out), &self.members) {
            // Pick a neighbour or a random member, so that anti-entropy also spans disconnected components of the
            // overlay.
            let one = self.rng.index(2 * self.broadcasts.overlay.neighbours().len());
            let neighbour =
                self.broadcasts.overlay.neighbours().get(one).and_then(|&run| self.route_to(run, Via::Stream));
            let by_lot = neighbour.is_none();
            let to = neighbour.or_else(|| self.draw_one());
            to.into_iter().for_each(|to| self.broadcasts.tree.tell(cx!(self, now, out), to, true, !by_lot));
        }
    }

    pub(super) fn report_gap(&mut self, lost: Lost, out: &mut Outbox) {
        let mut event = Event::new(EventKind::Gap, self.views.version);
        event.member = self.members.find(lost.origin).and_then(|peer| self.snapshot(peer));
        (event.id, event.count) = (lost.first, lost.count);
        // An unlisted origin is known only by the name in its broadcasts, and perhaps none has arrived.
        let of = self
            .broadcasts
            .tree
            .name(lost.origin)
            .map_or_else(|| alloc::format!("{:?}", lost.origin), |name| name.to_string());
        out.events.push(event.text(alloc::format!("{of} {} to {}", lost.first, lost.last)));
    }

    /// Delivers broadcasts while the application's inbox has capacity, and notifies blocked broadcasters once there is
    /// credit.
    #[inline]
    pub(super) fn deliver_broadcasts(&mut self, now: Now, out: &mut Outbox) {
        if self.broadcasts.tree.has_deliveries() {
            self.deliver_waiting(now, self.config.inbox_bytes, out);
        }
        if self.broadcasts.broadcaster_waits || self.broadcasts.collections_wait || self.broadcasts.large_waits {
            self.report_credit(now, out);
        }
    }

    /// Notifies callers whose broadcast was refused, once there is credit.
    fn report_credit(&mut self, now: Now, out: &mut Outbox) {
        if (self.broadcasts.broadcaster_waits || self.broadcasts.collections_wait)
            && !self.is_busy(now, limit(&self.config) / 2)
        {
            out.wake |= core::mem::take(&mut self.broadcasts.collections_wait);
            if core::mem::take(&mut self.broadcasts.broadcaster_waits) {
                self.report_writable(self.members.local().run, out);
            }
        }
        if self.broadcasts.large_waits && !self.broadcasts.tree.has_parts_to_send() {
            self.broadcasts.large_waits = false;
            self.report_writable(self.members.local().run, out);
        }
    }

    /// Whether broadcasts are waiting for the application.
    #[inline]
    pub fn holds_back_broadcasts(&self) -> bool {
        self.broadcasts.tree.waiting_bytes() > 0
    }

    /// The memory limit for unread broadcasts, in bytes.
    pub fn broadcast_budget(&self) -> usize {
        self.config.inbox_bytes.saturating_add(self.config.broadcast_window)
    }

    /// Delivers the broadcasts that `inbox_bytes` holds back, to a driver that bounds them itself. Returns their bytes.
    pub fn deliver_beyond_quota(&mut self, now: Now, out: &mut Outbox) -> usize {
        let before = self.broadcasts.tree.waiting_bytes();
        self.deliver_waiting(now, usize::MAX, out);
        self.finish(now, out);
        before.saturating_sub(self.broadcasts.tree.waiting_bytes())
    }

    /// Reports the broadcasts, by origin and sequence number, that the driver dropped after
    /// [`Engine::deliver_beyond_quota`]. `topic` is the topic of any one of them.
    pub fn report_shed(&mut self, now: Now, topic: &str, broadcasts: &[(RunId, u64)], out: &mut Outbox) {
        for lost in self.broadcasts.tree.on_shed(broadcasts) {
            self.report_gap(lost, out);
        }
        let text = || {
            alloc::format!(
                "a slow reader of topic {topic:?} has lost broadcasts; close unused readers, or raise inbox_bytes"
            )
        };
        self.views.warn(now, Warning::SlowReader, text, out);
    }

    fn deliver_waiting(&mut self, now: Now, quota: usize, out: &mut Outbox) {
        while let Some(lost) = self.broadcasts.tree.given_up() {
            self.report_gap(lost, out);
        }
        if self.broadcasts.tree.waiting_bytes() > self.config.broadcast_window {
            for lost in self.broadcasts.tree.overrun(self.config.broadcast_window) {
                self.report_gap(lost, out);
            }
        }
        let (parrot, first) = (self.is(Mutant::Parrot), out.messages.len());
        while let Some(delivery) = self.broadcasts.tree.next_delivery(quota) {
            let again = parrot && matches!(delivery.manner, Manner::Broadcast { seq } if seq % 4 == 1);
            out.messages.extend(again.then(|| delivery.clone()));
            self.confirm(now, &delivery, None, out);
            out.messages.push(delivery);
        }
        if out.messages[first..].iter().any(|delivery| matches!(delivery.manner, Manner::Query(_))) {
            let heard = out.messages.split_off(first);
            heard.into_iter().for_each(|delivery| self.on_query(now, delivery, out));
        }
        out.data.append(self.broadcasts.tree.data());
        out.questions.append(self.broadcasts.tree.questions());
    }
}

impl Broadcasts {
    pub(super) fn new(now: Instant, me: RunId) -> Broadcasts {
        Broadcasts {
            overlay: Hyparview::default(),
            neighbourhood: Neighbourhood::new(now, me),
            tree: Plumtree::new(now),
            repairs: Repairs::default(),
            broadcaster_waits: false,
            large_waits: false,
            collections_wait: false,
        }
    }

    #[inline]
    pub(super) fn deadline(&self, config: &Config) -> Option<Instant> {
        Earliest::NONE.or(self.overlay.deadline()).or(self.tree.deadline(config.broadcast_keep)).get()
    }

    /// Adds the overlay's and the tree's counters.
    pub(super) fn add_counters(&self, config: &Config, counters: Counters) -> Counters {
        let Counts { delivered, copies, pushed, repaired, answered, .. } = self.tree.counts;
        let Counts { grafts, prunes, shortcuts, gone, lost, .. } = self.tree.counts;
        let Counts { before, stale, unlisted, refused, vectors, forgotten, held, overrun, .. } = self.tree.counts;
        let Counts { validated, late, rejected, rounds, slow, .. } = self.tree.counts;
        Counters {
            neighbours: self.overlay.neighbours().len() as u64,
            neighbours_slow: slow,
            forgeries_refused: counters.forgeries_refused + self.tree.counts.forged,
            broadcasts_in: delivered,
            broadcast_copies: copies,
            broadcast_pushes: pushed,
            broadcasts_repaired: repaired,
            broadcast_answers: answered,
            broadcasts_lost: lost,
            broadcasts_before: before,
            broadcasts_stale: stale,
            broadcasts_unlisted: unlisted,
            broadcasts_refused: refused,
            broadcast_window_bytes: self.tree.window_bytes() as u64,
            grafts,
            prunes,
            shortcuts,
            gone,
            vectors,
            broadcasts_held: held,
            validations: validated,
            validations_late: late,
            validations_rejected: rejected,
            broadcast_origins: self.tree.load().0 as u64,
            origins_forgotten: forgotten,
            broadcasts_waiting: self.tree.backlog(config.inbox_bytes) as u64,
            broadcasts_overrun: overrun,
            broadcasts_missing: self.tree.missing(),
            rumor_rounds: rounds,
            ..counters
        }
    }
}
