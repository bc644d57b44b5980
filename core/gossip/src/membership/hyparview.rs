//! The HyParView overlay: each member links to a few neighbours, and those links connect the cluster.
//!
//! See Leitão, Pereira and Rodrigues, DSN 2007. The *active view* holds the neighbours. Links are symmetric, so all
//! members have the same degree, and every member has neighbours that send to it. The *passive view* is a random sample
//! of the other members. Shuffles keep it fresh, and it immediately supplies the replacement for a lost neighbour.
//!
//! ```text
//!   A ── OVERLAY_JOIN ──► B           A has no neighbour: B accepts it, evicting another if necessary
//!        B ── FORWARD_JOIN ──► …      to all of B's neighbours, then on a random walk whose last member also accepts A
//!   A ── NEIGHBOR ──► C               A lacks a neighbour: C accepts if it has a free slot, or if A has no neighbour
//!   A ◄─ NEIGHBOR_REPLY ── C          if refused, A asks another member
//!   A ── DISCONNECT ──► D             D was evicted for another member, which the frame names
//!   A ── SHUFFLE ──► … ── SHUFFLE_REPLY ──► A
//! ```
//!
//! With `membership = full` the overlay starts lazily. The first broadcast wakes it, and each of these frames wakes its
//! receiver. Meanwhile small broadcasts travel without links (`plumtree/ring.rs`), and members wake one after another.
//! A cluster that never broadcasts pays nothing for an overlay.
//!
//! Departures from the paper: an evicted neighbour is told which newcomer replaced it, because the newcomer has free
//! slots. One link thus becomes two, and no member's degree drops. The other departures rely on the member table behind
//! the views:
//!
//! - A neighbour that the table loses is dropped immediately.
//! - New neighbours are drawn from the table instead of the passive view, so the overlay survives any loss and links do
//!   not cluster.
//! - The member that admitted a joiner to the cluster becomes its neighbour without an extra frame.
//! - Every other member contacts the joiner with probability 1/n. This also reconnects the sides of a healed partition,
//!   which would never try if their views were full.
//!
//! With `membership = partial` there are only the views ([`reach`] and [`Hyparview::others`] hide the difference), and
//! NEIGHBOR and its reply carry the sender's record. A contact with a full view evicts no neighbour for a joiner. It
//! forwards the request on enough walks to fill half of the joiner's view, since each walk yields two links, and sends
//! the joiner a sample of other members ([`Hyparview::admit`]).

use alloc::vec::Vec;

use crate::membership::entry_frames;
use crate::membership::table::{Entry, Members};
use bruit_base::config::{Config, Membership};
use bruit_base::cx::Cx;
use bruit_base::id::RunId;
use bruit_base::outbox::{Destination, Via};
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::frame::{Contact, Contacts, Frame, Record};

/// ARWL and PRWL of §5.1: the length of a FORWARD_JOIN's walk, and the remaining TTL at which it enters a passive view.
const ACTIVE_WALK: u32 = 6;
const PASSIVE_WALK: u32 = 3;

/// k_a and k_p of §5.1: the number of nodes from each view in a SHUFFLE, not counting its sender.
const SHUFFLED_ACTIVE: usize = 3;
const SHUFFLED_PASSIVE: usize = 4;

/// The largest configurable active view.
pub const NEIGHBOURS_MAX: usize = 16;

/// The maximum number of outstanding NEIGHBOR requests.
pub const ASKED_MAX: usize = 64;

/// This many consecutive refusals trigger a backoff, or fewer once the backoff is long. Enough if one member in ten has
/// a free slot.
const REFUSALS: u32 = 30;

/// The number of unreachable or full members to remember, so that they are not retried immediately. Not derived.
const FAILED_MAX: usize = 64;

/// The longest backoff, in shuffle intervals, between the walks of a member that lacks one neighbour. Not derived.
const WALK_PAUSE_MAX: u32 = 64;

/// A change to the active view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub up: Option<RunId>,
    pub down: Option<RunId>,
}

#[derive(Clone, Copy, Debug)]
struct PendingNeighbor {
    node: Contact,
    until: Instant,
    /// If the member accepts, evict another neighbour for it.
    insists: bool,
}

#[derive(Clone, Copy, Debug)]
struct Doubt {
    run: RunId,
    /// The deadline for the neighbour to respond.
    until: Instant,
    /// When the neighbour may next be checked, and whether its link has closed again since the last check.
    next: Instant,
    again: bool,
}

#[derive(Debug, Default)]
pub struct Hyparview {
    awake: bool,
    active: Vec<RunId>,
    passive: Vec<Contact>,
    /// Outstanding NEIGHBOR requests.
    asked: Vec<PendingNeighbor>,
    /// Neighbours with a closed link or a pending liveness check.
    doubted: Vec<Doubt>,
    failed: Vec<RunId>,
    /// The contacts sent in the last SHUFFLE, which are evicted first for those in the reply.
    shuffled: Vec<Contact>,
    /// Until this time, accept one more neighbour even with a full view, because this node needs a link to another part
    /// of the cluster.
    open: Option<Instant>,
    /// When to look for neighbours again. Refusals increase the backoff.
    fill: Option<Instant>,
    pause: Duration,
    refusals: u32,
    shuffle: Option<Instant>,
    /// When the next walk may start if only one neighbour is missing, and the current backoff.
    walk: (Instant, Duration),
    /// The last search ran out of candidates.
    is_stuck: bool,
    scratch: Vec<u8>,
}

impl Hyparview {
    pub fn is_awake(&self) -> bool {
        self.awake
    }

    pub fn neighbours(&self) -> &[RunId] {
        &self.active
    }

    pub fn is_neighbour(&self, run: RunId) -> bool {
        self.active.contains(&run)
    }

    /// The passive view.
    pub fn passive_view(&self) -> impl Iterator<Item = Contact> + '_ {
        self.passive.iter().copied()
    }

    pub fn remembered(&self) -> impl Iterator<Item = RunId> + '_ {
        self.passive_view().map(|node| node.run)
    }

    /// The sizes of the active and passive views, and the number of outstanding requests.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.active.len(), self.passive.len(), self.asked.len() + self.doubted.len())
    }

    /// Starts the overlay, because this node needs neighbours or, if `called`, a peer asked it to be one. Returns
    /// whether the overlay was asleep. §4.3: the first member joins through a contact, here a random one. Members that
    /// were called look for more neighbours immediately.
    #[inline]
    pub fn wake(&mut self, cx: &mut Cx<'_>, members: &Members, called: bool) -> bool {
        if self.awake {
            return false;
        }
        self.awake = true;
        self.shuffle = Some(cx.now.mono + jittered(cx, cx.config.shuffle_interval));
        self.fill_soon(cx);
        if let Some(contact) = self.draw(cx, members).filter(|_| !called) {
            cx.out.send(contact, &Frame::OverlayJoin);
        }
        true
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        let due = |doubt: &Doubt| if doubt.again { doubt.next.min(doubt.until) } else { doubt.until };
        let (asked, doubted) = (self.asked.iter().map(|a| a.until), self.doubted.iter().map(due));
        asked.chain(doubted).chain(self.fill).chain(self.shuffle).min()
    }

    /// Runs expired timers, and returns a dropped neighbour. Call it until it returns `None`.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<RunId> {
        let now = cx.now.mono;
        while let Some(at) = self.asked.iter().position(|asked| asked.until <= now) {
            let PendingNeighbor { node, .. } = self.asked.swap_remove(at);
            self.fail(node.run);
            self.fill_soon(cx);
        }
        if let Some(&Doubt { run, .. }) = self.doubted.iter().find(|doubt| doubt.until <= now) {
            self.fail(run);
            return self.lose(cx, run).down;
        }
        if self.fill.is_some_and(|at| at <= now) {
            self.fill(cx, members);
        }
        if self.shuffle.is_some_and(|at| at <= now) {
            self.shuffle = Some(now + jittered(cx, cx.config.shuffle_interval));
            self.shuffle(cx, members);
            self.check_neighbours(cx, members);
        }
        None
    }

    // --- joining ---

    /// Handles OVERLAY_JOIN from a live member. §4.3: the joiner is always accepted, and a walk starts at every other
    /// neighbour.
    pub fn on_join(&mut self, cx: &mut Cx<'_>, members: &Members, joiner: RunId) -> Change {
        let Some(node) = listed(members, joiner) else { return Change::default() };
        for &run in self.active.iter().filter(|run| **run != joiner) {
            if let Some(to) = datagram(members, run) {
                cx.out.send(to, &Frame::ForwardJoin { ttl: ACTIVE_WALK, node });
            }
        }
        self.take_and_tell(cx, members, node)
    }

    /// Connects an admitted joiner that wants `seeks` neighbours. A node with a full view only forwards the request.
    /// Departure from §4.3, which always accepts the joiner: a thousand simultaneous joiners would evict each other.
    pub fn admit(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact, seeks: u32) -> Change {
        if node.run == members.local().run || self.is_neighbour(node.run) {
            return Change::default();
        }
        let (mut ours, mut known) = (self.active.clone(), self.passive.clone());
        cx.rng.shuffle(&mut ours);
        cx.rng.shuffle(&mut known);
        known.retain(|other| other.run != node.run);
        known.truncate(SHUFFLED_PASSIVE);
        known.extend(ours.iter().filter_map(|&run| listed(members, run)));
        let mut seeks = (seeks as usize).min(cx.config.active_view);
        let change = match seeks > 0 && self.has_room(cx) {
            true => self.take_and_tell(cx, members, node),
            false => Change::default(),
        };
        seeks = seeks.saturating_sub(usize::from(change.up.is_some()));
        // Each walk yields two links: to its last member, and to the neighbour that this member evicts.
        for to in ours.iter().filter_map(|&run| datagram(members, run)).take(seeks.div_ceil(2)) {
            cx.out.send(to, &Frame::ForwardJoin { ttl: ACTIVE_WALK, node });
        }
        let to = Destination { addr: node.addr, run: Some(node.run), via: Via::Datagram };
        cx.out.send(
            to,
            &Frame::ShuffleReply { contacts: pack(&mut self.scratch, members, &known, cx.config.membership) },
        );
        self.remember(cx, members, node);
        change
    }

    /// Accepts one more link until `until`, even if the view is full.
    pub fn open_up(&mut self, until: Instant) {
        self.open = Some(until);
    }

    /// Whether a search ran out of candidates since the last call, with the view less than half full.
    pub fn was_stuck(&mut self, config: &Config) -> bool {
        core::mem::take(&mut self.is_stuck) && self.active.len() < config.active_view.div_ceil(2)
    }

    /// The number of additional neighbours that this node would accept.
    pub fn seeks(&self, now: Instant, config: &Config) -> u32 {
        let open = self.open.is_some_and(|until| now < until);
        (config.active_view.saturating_sub(self.active.len()) as u32).max(open.into())
    }

    /// Adds a candidate neighbour that was discovered elsewhere.
    pub fn suggest(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) {
        self.remember(cx, members, node);
        self.fill_soon(cx);
    }

    /// Handles FORWARD_JOIN (§4.3, Algorithm 1).
    pub fn on_forward_join(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        from: RunId,
        ttl: u32,
        node: Contact,
    ) -> Change {
        let joiner = node.run;
        let is_known = reach(cx, members, node).is_some();
        if joiner == members.local().run || !is_known {
            return Change::default();
        }
        let is_ours = self.is_neighbour(joiner);
        let next = self.pick(cx, |run| run != from && run != joiner);
        let goes_on = ttl > 0 && (is_ours || !self.has_room(cx) || ttl > PASSIVE_WALK);
        match next.and_then(|next| datagram(members, next)) {
            // Departure: in its second half, the walk ends at any member with a free slot. In the first half it would
            // end at recent joiners, whose views are still empty, and links would cluster as the overlay grows.
            Some(next) if goes_on && self.active.len() > 1 => {
                if ttl == PASSIVE_WALK {
                    self.remember(cx, members, node);
                }
                cx.out.send(next, &Frame::ForwardJoin { ttl: ttl.min(ACTIVE_WALK) - 1, node });
                Change::default()
            }
            // Departure: ask the joiner first. In a burst of joins it may have found other neighbours by now, and then
            // none of ours should be evicted for it.
            _ if is_ours => Change::default(),
            _ => {
                self.ask(cx, members, node, false, true);
                Change::default()
            }
        }
    }

    /// Handles a new or recovered member. `by_us` means that this node admitted it.
    pub fn on_member(&mut self, cx: &mut Cx<'_>, members: &Members, run: RunId, by_us: bool) -> Change {
        if !self.awake || self.is_neighbour(run) {
            return Change::default();
        }
        self.failed.retain(|&failed| failed != run);
        if by_us {
            return self.on_join(cx, members, run);
        }
        if self.missing(cx, members) > 0 {
            self.fill_soon(cx);
        } else if cx.rng.below(members.live_len() as u64) == 0 {
            return listed(members, run).map_or(Change::default(), |node| self.take_and_tell(cx, members, node));
        }
        Change::default()
    }

    /// Makes the node a neighbour and notifies it. It cannot refuse.
    fn take_and_tell(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) -> Change {
        let change = self.take(cx, members, node);
        if let (Some(_), Some(to)) = (change.up, reach(cx, members, node)) {
            self.send_neighbor(cx, members, to, true);
        }
        change
    }

    // --- neighbours ---

    /// Handles NEIGHBOR. The reply goes to `back`.
    pub fn on_neighbor(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        node: Contact,
        back: Destination,
        urgent: bool,
    ) -> Change {
        self.trust(node.run);
        let open = self.open.is_some_and(|until| cx.now.mono < until);
        let has_place = self.is_neighbour(node.run) || self.has_room(cx);
        let accepted = has_place || urgent || open;
        let change = if accepted { self.take(cx, members, node) } else { Change::default() };
        if accepted && !has_place {
            self.open = None;
        }
        self.answer(cx, members, back, accepted);
        change
    }

    /// Replies to NEIGHBOR.
    pub fn answer(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination, accepted: bool) {
        let record = own_record(&mut self.scratch, cx, members);
        cx.out.send(to, &Frame::NeighborReply { accepted, record });
    }

    pub fn on_reply(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact, accepted: bool) -> Change {
        let from = node.run;
        self.trust(from);
        let asked = self.asked.iter().position(|asked| asked.node.run == from).map(|at| self.asked.swap_remove(at));
        if self.is_neighbour(from) {
            if accepted {
                return Change::default();
            }
            // Two handshakes crossed, so both sides drop the link.
            self.send_disconnect(cx, members, node, None);
            return self.lose(cx, from);
        }
        if !accepted {
            self.remember(cx, members, node);
            self.refusals += 1;
            self.avoid(from);
            self.fill_soon(cx);
            return Change::default();
        }
        if asked.is_some_and(|asked| asked.insists || self.has_room(cx)) {
            return self.take(cx, members, node);
        }
        // Other members replied first, the request timed out, or this node has dropped the member since.
        self.send_disconnect(cx, members, node, None);
        Change::default()
    }

    /// Handles DISCONNECT. `instead` is the member that replaced this node, which probably has a free slot.
    pub fn on_disconnect(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        from: RunId,
        instead: Option<Contact>,
    ) -> Change {
        let change = self.lose(cx, from);
        if change.down.is_some() {
            listed(members, from).into_iter().for_each(|node| self.remember(cx, members, node));
            let fits = |node: &Contact| node.run != members.local().run && !self.is_busy_with(node.run);
            if let Some(node) = instead.filter(fits) {
                self.ask(cx, members, node, self.active.is_empty(), false);
            }
        }
        change
    }

    /// Handles a frame that only neighbours send. Any other sender has missed our DISCONNECT, so it gets another.
    pub fn on_neighbour_frame(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId) {
        if self.is_neighbour(from) {
            self.trust(from);
        } else if let Some(node) = listed(members, from) {
            self.send_disconnect(cx, members, node, None);
        }
    }

    /// Records a sign of life from the member.
    pub fn on_sign(&mut self, from: RunId) {
        self.trust(from);
    }

    /// Removes a member that died, left, or was replaced by a new run.
    pub fn on_gone(&mut self, cx: &mut Cx<'_>, run: RunId) -> Change {
        self.passive.retain(|node| node.run != run);
        self.asked.retain(|asked| asked.node.run != run);
        self.lose(cx, run)
    }

    /// Handles a neighbour's link closing, whether idle or broken, and gives the neighbour a deadline to respond. The
    /// caller sends the request, because it has more to ask. Returns `false` if the member is not a neighbour or a
    /// check is already pending.
    pub fn on_severed(&mut self, cx: &mut Cx<'_>, run: RunId) -> bool {
        if !self.is_neighbour(run) {
            return false;
        }
        let now = cx.now.mono;
        if let Some(doubt) = self.doubted.iter_mut().find(|doubt| doubt.run == run) {
            // The link closes whenever it is used, so checking after every close would loop.
            doubt.again = true;
            return false;
        }
        self.doubted.push(Doubt {
            run,
            until: now + patience(cx),
            next: now + cx.config.gossip_interval,
            again: false,
        });
        true
    }

    /// Returns the next neighbour whose link closed again and that is due for another check.
    #[inline]
    pub fn asks_again(&mut self, cx: &mut Cx<'_>) -> Option<RunId> {
        let now = cx.now.mono;
        let doubt = self.doubted.iter_mut().find(|doubt| doubt.again && doubt.next <= now)?;
        (doubt.again, doubt.next) = (false, now + cx.config.gossip_interval);
        Some(doubt.run)
    }

    /// Handles a refused connection to `addr`, which may belong to a neighbour or a candidate.
    pub fn on_unreachable(&mut self, cx: &mut Cx<'_>, members: &Members, addr: core::net::SocketAddr) -> Change {
        let is_there = |run: RunId| members.find(run).and_then(|p| members.get(p)).is_some_and(|e| e.is_at(addr));
        if let Some(at) = self.asked.iter().position(|asked| asked.node.addr == addr || is_there(asked.node.run)) {
            let PendingNeighbor { node, .. } = self.asked.swap_remove(at);
            self.fail(node.run);
            self.fill_soon(cx);
        }
        match self.active.iter().copied().find(|&run| is_there(run)) {
            Some(run) => {
                self.fail(run);
                self.lose(cx, run)
            }
            None => Change::default(),
        }
    }

    /// Disconnects all neighbours, because this node is leaving.
    pub fn disband(&mut self, cx: &mut Cx<'_>, members: &Members) {
        for run in core::mem::take(&mut self.active) {
            listed(members, run).into_iter().for_each(|node| self.send_disconnect(cx, members, node, None));
        }
        *self = Hyparview::default();
    }

    fn take(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) -> Change {
        let run = node.run;
        self.asked.retain(|asked| asked.node.run != run);
        if self.is_neighbour(run) || run == members.local().run || reach(cx, members, node).is_none() {
            return Change::default();
        }
        let mut change = Change { up: Some(run), down: None };
        if !self.has_room(cx) {
            let dropped = self.active.swap_remove(cx.rng.index(self.active.len()));
            self.doubted.retain(|doubt| doubt.run != dropped);
            if let Some(dropped) = listed(members, dropped) {
                self.send_disconnect(cx, members, dropped, Some(node));
                self.remember(cx, members, dropped);
            }
            change.down = Some(dropped);
        }
        self.active.push(run);
        self.passive.retain(|other| other.run != run);
        self.pause = Duration::ZERO;
        change
    }

    fn lose(&mut self, cx: &mut Cx<'_>, run: RunId) -> Change {
        let Some(at) = self.active.iter().position(|&r| r == run) else { return Change::default() };
        self.active.swap_remove(at);
        self.doubted.retain(|doubt| doubt.run != run);
        // §4.4: replace a lost neighbour immediately.
        self.fill_soon(cx);
        self.fill = Some(cx.now.mono);
        Change { up: None, down: Some(run) }
    }

    fn send_disconnect(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact, instead: Option<Contact>) {
        if let Some(to) = reach(cx, members, node) {
            cx.out.send(to, &Frame::Disconnect { instead });
        }
    }

    /// Asks a node to become a neighbour, or to confirm that it still is one.
    fn send_neighbor(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination, urgent: bool) {
        let record = own_record(&mut self.scratch, cx, members);
        cx.out.send(to, &Frame::Neighbor { urgent, record });
    }

    #[inline]
    fn trust(&mut self, run: RunId) {
        self.doubted.retain(|doubt| doubt.run != run);
    }

    fn has_room(&self, cx: &Cx<'_>) -> bool {
        self.active.len() < cx.config.active_view
    }

    // --- looking for neighbours ---

    /// The number of missing neighbours.
    fn missing(&self, cx: &Cx<'_>, members: &Members) -> usize {
        let aim = cx.config.active_view.min(self.others(cx, members));
        aim.saturating_sub(self.active.len())
    }

    /// The number of potential neighbours.
    fn others(&self, cx: &Cx<'_>, members: &Members) -> usize {
        match cx.config.membership {
            Membership::Full => members.live_len() - 1,
            Membership::Partial => usize::MAX,
        }
    }

    /// Schedules a search for neighbours, because something changed.
    fn fill_soon(&mut self, cx: &Cx<'_>) {
        if self.awake {
            let soon = cx.now.mono + self.pause;
            self.fill = Some(self.fill.map_or(soon, |at| at.min(soon)));
        }
    }

    fn fill(&mut self, cx: &mut Cx<'_>, members: &Members) {
        self.fill = None;
        let missing = self.missing(cx, members);
        let wanted = missing.saturating_sub(self.asked.len());
        if wanted == 0 {
            return;
        }
        // §4.4: only a member without neighbours sends high-priority requests. Departure: so, occasionally, does a
        // member that lacks two and finds no free slot, because the last two members with free slots may already be
        // neighbours.
        let nobody = self.active.is_empty();
        let mut presses = nobody || missing > 1 && self.pause >= cx.config.gossip_interval;
        for _ in 0..wanted {
            let Some(node) = self.candidate(cx, members) else {
                self.is_stuck = true;
                break;
            };
            self.ask(cx, members, node, presses, false);
            presses = nobody;
        }
        let few = self.pause >= cx.config.gossip_interval * 10;
        if self.refusals >= if few { 2 } else { REFUSALS } || self.asked.is_empty() {
            // If all other views are full, the search cannot succeed, so back off.
            self.refusals = 0;
            let least = cx.config.gossip_flush.max(Duration::from_millis(1));
            self.pause = (self.pause * 2).clamp(least, cx.config.shuffle_interval.max(least));
            // After the backoff, retry the members that were silent or full.
            self.failed.clear();
            self.walk(cx, members);
        }
        self.fill = Some(cx.now.mono + self.pause.max(patience(cx)));
    }

    /// Called when no known member has a free slot. Departure: without a full member table, this node sends a
    /// FORWARD_JOIN for itself, like a joiner. The walk ends at a member with a free slot, or else evicts a member that
    /// then starts its own walk. Two members that each lack a neighbour soon meet. A single one never finds a match, so
    /// walks back off.
    fn walk(&mut self, cx: &mut Cx<'_>, members: &Members) {
        let is_free = self.missing(cx, members) > 1 || self.walk.0 <= cx.now.mono;
        if is_free && self.others(cx, members) == usize::MAX {
            let pause =
                (self.walk.1 * 4).clamp(cx.config.gossip_interval * 20, cx.config.shuffle_interval * WALK_PAUSE_MAX);
            self.walk = (cx.now.mono + pause, pause);
            let node = Contact { run: members.local().run, addr: members.local().addr() };
            let next = self.pick(cx, |_| true).and_then(|run| datagram(members, run));
            next.into_iter().for_each(|to| cx.out.send(to, &Frame::ForwardJoin { ttl: ACTIVE_WALK, node }));
        }
    }

    /// Asks each neighbour to confirm that it is alive and still a neighbour. This doubles as a keepalive for the
    /// links.
    fn check_neighbours(&mut self, cx: &mut Cx<'_>, members: &Members) {
        for at in 0..self.active.len() {
            let run = self.active[at];
            if let Some(to) = stream(members, run) {
                self.send_neighbor(cx, members, to, false);
                self.on_severed(cx, run);
            }
        }
    }

    fn ask(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact, urgent: bool, insists: bool) {
        // A flood of FORWARD_JOINs costs the joiners their links, but does not grow this node's memory.
        let is_asked = self.asked.iter().any(|asked| asked.node.run == node.run);
        if let Some(to) = reach(cx, members, node).filter(|_| !is_asked && self.asked.len() < ASKED_MAX) {
            self.asked.push(PendingNeighbor { node, until: cx.now.mono + patience(cx), insists });
            self.send_neighbor(cx, members, to, urgent);
        }
    }

    /// Draws a candidate from the member table. Departure: shuffled contacts are close by in the overlay, so links to
    /// them would form triangles. The passive view has priority only with `membership = partial`.
    fn candidate(&mut self, cx: &mut Cx<'_>, members: &Members) -> Option<Contact> {
        let this = &*self;
        let fits = |node: &Contact| !this.is_busy_with(node.run) && reach(cx, members, *node).is_some();
        if cx.config.membership == Membership::Partial {
            let fit: Vec<Contact> = this.passive.iter().copied().filter(fits).collect();
            if let Some(&node) = fit.get(cx.rng.index(fit.len())) {
                return Some(node);
            }
        }
        let mut found = None;
        let mut offer = |e: &Entry| found = Some(Contact { run: e.run, addr: e.addr() });
        members.draw(cx.rng, 1, |e| this.is_busy_with(e.run), |_, e| offer(e));
        found
    }

    fn is_busy_with(&self, run: RunId) -> bool {
        self.is_neighbour(run) || self.asked.iter().any(|asked| asked.node.run == run) || self.failed.contains(&run)
    }

    fn fail(&mut self, run: RunId) {
        self.passive.retain(|node| node.run != run);
        self.avoid(run);
    }

    fn avoid(&mut self, run: RunId) {
        if self.failed.len() == FAILED_MAX {
            self.failed.remove(0);
        }
        self.failed.push(run);
    }

    fn draw(&self, cx: &mut Cx<'_>, members: &Members) -> Option<Destination> {
        let mut drawn = None;
        members.draw(cx.rng, 1, |_| false, |_, e| drawn = Some(e.to()));
        drawn
    }

    fn pick(&self, cx: &mut Cx<'_>, suits: impl Fn(RunId) -> bool) -> Option<RunId> {
        let fit = || self.active.iter().copied().filter(|&run| suits(run));
        let n = fit().count();
        fit().nth(cx.rng.index(n))
    }

    // --- the passive view ---

    fn remember(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) {
        let (most, run) = (cx.config.passive_view, node.run);
        if run == members.local().run || self.is_neighbour(run) || self.remembered().any(|r| r == run) || most == 0 {
            return;
        }
        while self.passive.len() >= most {
            // §4.5: first evict the contacts that were sent to the peer.
            let given = self.passive.iter().position(|other| self.shuffled.iter().any(|given| given.run == other.run));
            let at = given.unwrap_or_else(|| cx.rng.index(self.passive.len()));
            self.passive.swap_remove(at);
        }
        self.passive.push(node);
    }

    /// §4.5: sends a sample of both views on a random walk. Departure: a second SHUFFLE goes directly to a random
    /// member, which keeps parts of the overlay from drifting apart and wakes members that are still asleep.
    pub fn shuffle(&mut self, cx: &mut Cx<'_>, members: &Members) {
        if self.others(cx, members) <= cx.config.active_view {
            return;
        }
        let node = Contact { run: members.local().run, addr: members.local().addr() };
        let mut active: Vec<Contact> = self.active.iter().filter_map(|&run| listed(members, run)).collect();
        let mut passive = self.passive.clone();
        for (list, n) in [(&mut active, SHUFFLED_ACTIVE), (&mut passive, SHUFFLED_PASSIVE)] {
            cx.rng.shuffle(list);
            list.truncate(n);
        }
        self.shuffled = active.into_iter().chain(passive).collect();
        let contacts = pack(&mut self.scratch, members, &self.shuffled, cx.config.membership);
        let walk = self.active.get(cx.rng.index(self.active.len())).and_then(|&run| datagram(members, run));
        walk.into_iter().for_each(|to| cx.out.send(to, &Frame::Shuffle { ttl: ACTIVE_WALK, node, contacts }));
        members.draw(
            cx.rng,
            1,
            |e| self.active.contains(&e.run),
            |_, e| {
                cx.out.send(e.to(), &Frame::Shuffle { ttl: 0, node, contacts });
            },
        );
    }

    pub fn on_shuffle(
        &mut self,
        cx: &mut Cx<'_>,
        members: &Members,
        from: RunId,
        ttl: u32,
        node: Contact,
        contacts: Contacts<'_>,
    ) {
        if node.run == members.local().run {
            return;
        }
        let next = self.pick(cx, |run| run != from && run != node.run).and_then(|run| datagram(members, run));
        if let Some(next) = next.filter(|_| ttl > 0 && self.active.len() > 1) {
            cx.out.send(next, &Frame::Shuffle { ttl: ttl.min(ACTIVE_WALK) - 1, node, contacts });
            return;
        }
        // Reply with as many contacts as arrived.
        let mut ours = self.passive.clone();
        cx.rng.shuffle(&mut ours);
        ours.truncate(contacts.iter().count());
        if let Some(to) = reach(cx, members, node).map(|to| Destination { via: Via::Datagram, ..to }) {
            let contacts = pack(&mut self.scratch, members, &ours, cx.config.membership);
            cx.out.send(to, &Frame::ShuffleReply { contacts });
        }
        self.shuffled = ours;
        self.learn(cx, members, core::iter::once(node).chain(contacts.iter()));
    }

    pub fn on_shuffle_reply(&mut self, cx: &mut Cx<'_>, members: &Members, contacts: Contacts<'_>) {
        self.learn(cx, members, contacts.iter());
    }

    fn learn(&mut self, cx: &mut Cx<'_>, members: &Members, contacts: impl Iterator<Item = Contact>) {
        for node in contacts {
            if reach(cx, members, node).is_some() {
                self.remember(cx, members, node);
            }
        }
        self.shuffled.clear();
        if self.others(cx, members) == usize::MAX && self.awake && self.missing(cx, members) > 0 {
            // Members with free slots will soon contact a joiner, so it need not ask.
            let wait = if self.active.is_empty() { patience(cx) } else { self.pause };
            let at = cx.now.mono + wait;
            self.fill = Some(self.fill.map_or(at, |fill| fill.min(at)));
        }
    }
}

/// The timeout after which a silent neighbour or candidate is dropped.
fn patience(cx: &Cx<'_>) -> Duration {
    cx.config.probe_timeout + cx.config.probe_indirect_timeout
}

/// Adds ±25 % of jitter, so that nodes that woke together do not shuffle in lockstep.
fn jittered(cx: &mut Cx<'_>, time: Duration) -> Duration {
    let quarter = nanos(time) / 4;
    Duration::from_nanos(nanos(time) - quarter + cx.rng.below(2 * quarter + 1))
}

fn entry(members: &Members, run: RunId) -> Option<&Entry> {
    members.get(members.find(run)?).filter(|e| e.is_live())
}

fn listed(members: &Members, run: RunId) -> Option<Contact> {
    entry(members, run).map(|e| Contact { run, addr: e.addr() })
}

fn datagram(members: &Members, run: RunId) -> Option<Destination> {
    entry(members, run).map(Entry::to)
}

/// Addresses the link that carries broadcasts, so that no frame overtakes a broadcast.
fn stream(members: &Members, run: RunId) -> Option<Destination> {
    datagram(members, run).map(|to| Destination { via: Via::Stream, ..to })
}

/// Like [`stream`], for a node that may not be a neighbour yet. With a full member table the node must be listed, and
/// its listed address is used.
fn reach(cx: &Cx<'_>, members: &Members, node: Contact) -> Option<Destination> {
    match cx.config.membership {
        Membership::Full => stream(members, node.run),
        Membership::Partial => Some(Destination { addr: node.addr, run: Some(node.run), via: Via::Stream }),
    }
}

/// The local record, for peers that do not list this node yet.
fn own_record<'a>(scratch: &'a mut Vec<u8>, cx: &Cx<'_>, members: &'a Members) -> Option<Record<'a>> {
    match cx.config.membership {
        Membership::Full => None,
        Membership::Partial => Some(entry_frames::record(scratch, cx.config, members.local(), 0)),
    }
}

fn pack<'a>(scratch: &'a mut Vec<u8>, members: &Members, nodes: &[Contact], membership: Membership) -> Contacts<'a> {
    scratch.clear();
    for &node in nodes {
        let node = match membership {
            Membership::Full => listed(members, node.run),
            Membership::Partial => Some(node),
        };
        node.into_iter().for_each(|node| Contacts::push(scratch, node));
    }
    Contacts(scratch)
}
