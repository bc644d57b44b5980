//! The overlay: each member has a few neighbours, and the links between neighbours connect all members.
//!
//! HyParView (Leitão, Pereira, Rodrigues, DSN 2007). The *active view* has the neighbours. Links are symmetric. So all
//! members have equally many, and every member has neighbours that send to it. The *passive view* is a random sample of
//! the other members. Shuffles keep it fresh, and a lost neighbour is replaced from it at once.
//!
//! ```text
//!   A ── OVERLAY_JOIN ──► B           A has no neighbour: B accepts it, and drops another one if it must
//!        B ── FORWARD_JOIN ──► …      to all of B's neighbours, and then on a random walk; the member at its end accepts A, too
//!   A ── NEIGHBOR ──► C               A lacks a neighbour: C accepts if it has room, or if A has no other neighbour
//!   A ◄─ NEIGHBOR_REPLY ── C          no: A asks another member
//!   A ── DISCONNECT ──► D             D had to make room for another member, which the frame names
//!   A ── SHUFFLE ──► … ── SHUFFLE_REPLY ──► A
//! ```
//!
//! With `membership = full` the overlay sleeps until it is needed. The first broadcast wakes it, and each of these
//! frames wakes its receiver. Small broadcasts travel without links meanwhile (`plumtree/ring.rs`), and then members wake one
//! after another. A cluster without broadcasts has no overlay, and no cost for one.
//!
//! Departures. A neighbour that is dropped for a newcomer is told which one that is, because the newcomer has room. So
//! one link becomes two, and nobody has fewer neighbours than before. The others are possible because there is a member
//! table behind the views:
//!
//! - A neighbour that the table loses is dropped at once.
//! - A new neighbour is drawn from the table and not from the passive view. So any loss is survived, and links do not
//!   stay nearby.
//! - The member that accepted a newcomer into the cluster also becomes its neighbour, without a further frame.
//! - Every other member asks the newcomer with a chance of 1 in n. That also links the two sides of a healed partition,
//!   which would never try if the views of both are full.
//!
//! With `membership = partial` there is nothing but the views ([`reach`] and [`Hyparview::others`] make the
//! difference), and NEIGHBOR and its reply carry the record of their sender. A contact with a full view drops nobody
//! for a newcomer. It sends the newcomer's request on as many walks as fill half of its view, because each brings two
//! links. It also tells the newcomer about other members ([`Hyparview::admit`]).

use alloc::vec::Vec;

use crate::config::{Config, Membership};
use crate::cx::Cx;
use crate::id::RunId;
use crate::membership::entry_frames;
use crate::membership::table::{Entry, Members};
use crate::outbox::{Destination, Via};
use crate::time::{Duration, Instant, nanos};
use crate::wire::frame::{Contact, Contacts, Frame, Record};

/// ARWL and PRWL of §5.1: how many steps a FORWARD_JOIN makes, and how many are left when it enters a passive view.
const ACTIVE_WALK: u32 = 6;
const PASSIVE_WALK: u32 = 3;

/// k_a and k_p of §5.1: how many nodes a SHUFFLE takes from either view, besides its sender.
const SHUFFLED_ACTIVE: usize = 3;
const SHUFFLED_PASSIVE: usize = 4;

/// The highest number of neighbours that a configuration may ask for.
pub const NEIGHBOURS_MAX: usize = 16;

/// How many NEIGHBORs wait for a reply at once.
pub const ASKED_MAX: usize = 64;

/// How many refusals in a row lead to a pause. After long pauses fewer do. That is enough if one member in ten has
/// room.
const REFUSALS: u32 = 30;

/// How many members are remembered that could not be reached or had no room, so that they are not asked again at once.
/// The number is not derived.
const FAILED_MAX: usize = 64;

/// The longest pause between two walks of a member that lacks a single neighbour, in shuffles. The number is not
/// derived.
const WALK_PAUSE_MAX: u32 = 64;

/// How an input has changed the active view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub up: Option<RunId>,
    pub down: Option<RunId>,
}

#[derive(Clone, Copy, Debug)]
struct PendingNeighbor {
    node: Contact,
    until: Instant,
    /// If the member accepts, another neighbour is dropped for it.
    insists: bool,
}

#[derive(Clone, Copy, Debug)]
struct Doubt {
    run: RunId,
    /// Until when the neighbour can show that it is there.
    until: Instant,
    /// When the neighbour may be asked again, and whether its link has ended again since it was asked.
    next: Instant,
    again: bool,
}

#[derive(Debug, Default)]
pub struct Hyparview {
    awake: bool,
    active: Vec<RunId>,
    passive: Vec<Contact>,
    /// NEIGHBORs without a reply.
    asked: Vec<PendingNeighbor>,
    /// Neighbours whose link has ended, or that were asked whether they are there.
    doubted: Vec<Doubt>,
    failed: Vec<RunId>,
    /// The contacts of the last SHUFFLE. They make room for the ones that come back.
    shuffled: Vec<Contact>,
    /// Until when one further neighbour is accepted although the view is full: this node looks for a link to another
    /// part of the cluster.
    open: Option<Instant>,
    /// When to look for neighbours again. Refusals make the pauses longer.
    fill: Option<Instant>,
    pause: Duration,
    refusals: u32,
    shuffle: Option<Instant>,
    /// When the next walk may begin if only one neighbour is missing, and the pause before it.
    walk: (Instant, Duration),
    /// No member was left to ask.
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

    /// How many neighbours there are, how many nodes in the passive view, and how many open questions.
    pub fn load(&self) -> (usize, usize, usize) {
        (self.active.len(), self.passive.len(), self.asked.len() + self.doubted.len())
    }

    /// This node needs neighbours, or (`called`) another one has asked it to be one. Returns whether the overlay was
    /// asleep. §4.3: the first member joins by a contact, which is a random one here. The others were asked by a
    /// member, and look for more at once.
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

    pub fn deadline(&self) -> Option<Instant> {
        let due = |doubt: &Doubt| if doubt.again { doubt.next.min(doubt.until) } else { doubt.until };
        let (asked, doubted) = (self.asked.iter().map(|a| a.until), self.doubted.iter().map(due));
        asked.chain(doubted).chain(self.fill).chain(self.shuffle).min()
    }

    /// Does what is due. To be called until it returns `None`. Returns a neighbour that is dropped.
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

    /// OVERLAY_JOIN. §4.3: the joiner is accepted in any case, and its walks begin at all other neighbours. `joiner` is
    /// a live member.
    pub fn on_join(&mut self, cx: &mut Cx<'_>, members: &Members, joiner: RunId) -> Change {
        let Some(node) = listed(members, joiner) else { return Change::default() };
        for &run in self.active.iter().filter(|run| **run != joiner) {
            if let Some(to) = datagram(members, run) {
                cx.out.send(to, &Frame::ForwardJoin { ttl: ACTIVE_WALK, node });
            }
        }
        self.take_and_tell(cx, members, node)
    }

    /// A joiner was accepted that looks for `seeks` neighbours. Departure from §4.3, where it becomes a neighbour in
    /// any case: a thousand joiners at once would push each other out. A node with a full view sends it on.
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
        // Each walk brings two links: to the member at its end, and to the one that this member drops.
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

    /// One further link is wanted, although there may be enough.
    pub fn open_up(&mut self, until: Instant) {
        self.open = Some(until);
    }

    /// Whether there was no member left to ask since the last call, and fewer than half of the places are taken.
    pub fn was_stuck(&mut self, config: &Config) -> bool {
        core::mem::take(&mut self.is_stuck) && self.active.len() < config.active_view.div_ceil(2)
    }

    /// How many further neighbours this node would accept.
    pub fn seeks(&self, now: Instant, config: &Config) -> u32 {
        let open = self.open.is_some_and(|until| now < until);
        (config.active_view.saturating_sub(self.active.len()) as u32).max(open.into())
    }

    /// A node is known from elsewhere, and may become a neighbour.
    pub fn suggest(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) {
        self.remember(cx, members, node);
        self.fill_soon(cx);
    }

    /// FORWARD_JOIN. §4.3, Algorithm 1.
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
            // Departure: in the second half of its way the walk ends at a member with room. In the first half it would
            // end at members that joined just before, and have room because they are new. Then links would stay local
            // while the cluster grows.
            Some(next) if goes_on && self.active.len() > 1 => {
                if ttl == PASSIVE_WALK {
                    self.remember(cx, members, node);
                }
                cx.out.send(next, &Frame::ForwardJoin { ttl: ttl.min(ACTIVE_WALK) - 1, node });
                Change::default()
            }
            // Departure: the joiner is asked first. When many join at once, it may have found other neighbours
            // meanwhile, and then none of ours should be dropped for it.
            _ if is_ours => Change::default(),
            _ => {
                self.ask(cx, members, node, false, true);
                Change::default()
            }
        }
    }

    /// A member is newly listed, or alive again. `by_us`: this node has accepted it.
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

    /// Makes the node a neighbour at once, and tells it so. It cannot refuse.
    fn take_and_tell(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact) -> Change {
        let change = self.take(cx, members, node);
        if let (Some(_), Some(to)) = (change.up, reach(cx, members, node)) {
            self.send_neighbor(cx, members, to, true);
        }
        change
    }

    // --- neighbours ---

    /// NEIGHBOR. `back`: where the answer goes.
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

    /// Answers NEIGHBOR.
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
            // Two conversations have crossed: neither side has the other as a neighbour.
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
        // Other members answered first, or this node asked too long ago, or has dropped the member since.
        self.send_disconnect(cx, members, node, None);
        Change::default()
    }

    /// DISCONNECT. `instead`: the member that has this node's place now, and most likely has room.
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

    /// A member sends to this node as to a neighbour. If it is none it is told so, because it has missed our
    /// DISCONNECT.
    pub fn on_neighbour_frame(&mut self, cx: &mut Cx<'_>, members: &Members, from: RunId) {
        if self.is_neighbour(from) {
            self.trust(from);
        } else if let Some(node) = listed(members, from) {
            self.send_disconnect(cx, members, node, None);
        }
    }

    /// The member is there.
    pub fn on_sign(&mut self, from: RunId) {
        self.trust(from);
    }

    /// A member is gone: it is dead, has left, or was replaced by its next run.
    pub fn on_gone(&mut self, cx: &mut Cx<'_>, run: RunId) -> Change {
        self.passive.retain(|node| node.run != run);
        self.asked.retain(|asked| asked.node.run != run);
        self.lose(cx, run)
    }

    /// The link to a neighbour has ended: it was idle, or is broken. The neighbour has some time to show that it is
    /// there. The caller sends the question, because it has more to ask. `false`: the member is no neighbour, or was
    /// asked just before.
    pub fn on_severed(&mut self, cx: &mut Cx<'_>, run: RunId) -> bool {
        if !self.is_neighbour(run) {
            return false;
        }
        let now = cx.now.mono;
        if let Some(doubt) = self.doubted.iter_mut().find(|doubt| doubt.run == run) {
            // The link ends whenever something is sent on it. So the questions must not follow each end at once.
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

    /// The next neighbour whose link has ended again, and that may be asked again.
    pub fn asks_again(&mut self, cx: &mut Cx<'_>) -> Option<RunId> {
        let now = cx.now.mono;
        let doubt = self.doubted.iter_mut().find(|doubt| doubt.again && doubt.next <= now)?;
        (doubt.again, doubt.next) = (false, now + cx.config.gossip_interval);
        Some(doubt.run)
    }

    /// Nobody accepts connections at that address, which some of these members may have.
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

    /// This node leaves.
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
        // §4.4: a lost neighbour is replaced at once.
        self.fill_soon(cx);
        self.fill = Some(cx.now.mono);
        Change { up: None, down: Some(run) }
    }

    fn send_disconnect(&mut self, cx: &mut Cx<'_>, members: &Members, node: Contact, instead: Option<Contact>) {
        if let Some(to) = reach(cx, members, node) {
            cx.out.send(to, &Frame::Disconnect { instead });
        }
    }

    /// Asks a node to be a neighbour, or whether it still considers itself one.
    fn send_neighbor(&mut self, cx: &mut Cx<'_>, members: &Members, to: Destination, urgent: bool) {
        let record = own_record(&mut self.scratch, cx, members);
        cx.out.send(to, &Frame::Neighbor { urgent, record });
    }

    fn trust(&mut self, run: RunId) {
        self.doubted.retain(|doubt| doubt.run != run);
    }

    fn has_room(&self, cx: &Cx<'_>) -> bool {
        self.active.len() < cx.config.active_view
    }

    // --- looking for neighbours ---

    /// How many neighbours are missing.
    fn missing(&self, cx: &Cx<'_>, members: &Members) -> usize {
        let aim = cx.config.active_view.min(self.others(cx, members));
        aim.saturating_sub(self.active.len())
    }

    /// How many neighbours are possible.
    fn others(&self, cx: &Cx<'_>, members: &Members) -> usize {
        match cx.config.membership {
            Membership::Full => members.live_len() - 1,
            Membership::Partial => usize::MAX,
        }
    }

    /// Something has changed, so it may soon be worth looking for neighbours again.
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
        // §4.4: only a member without any neighbour may press. Departure: so may, now and then, a member that lacks two
        // and finds none with room. The last two members that lack some may be neighbours already.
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
            // If the views of all others are full, no neighbour can be found, and this node must not ask for ever.
            self.refusals = 0;
            let least = cx.config.gossip_flush.max(Duration::from_millis(1));
            self.pause = (self.pause * 2).clamp(least, cx.config.shuffle_interval.max(least));
            // Members that did not answer, or had no room, are tried again then.
            self.failed.clear();
            self.walk(cx, members);
        }
        self.fill = Some(cx.now.mono + self.pause.max(patience(cx)));
    }

    /// No known member has room. Departure: if there is no table with further members, this node sends a FORWARD_JOIN
    /// about itself, like a new one. The walk ends at a member with room. Otherwise another member lacks a neighbour
    /// afterwards, and starts a walk in turn. Two members that lack one meet soon. A single one never does, so each
    /// member starts walks less and less often.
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

    /// Asks the neighbours whether they are there, and still consider themselves neighbours. That also keeps the links
    /// open.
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
        // A flood of FORWARD_JOINs costs the joiners their links, and this node no memory.
        let is_asked = self.asked.iter().any(|asked| asked.node.run == node.run);
        if let Some(to) = reach(cx, members, node).filter(|_| !is_asked && self.asked.len() < ASKED_MAX) {
            self.asked.push(PendingNeighbor { node, until: cx.now.mono + patience(cx), insists });
            self.send_neighbor(cx, members, to, urgent);
        }
    }

    /// A member from the table. Departure: contacts from shuffles are nearby, and links to them would close triangles.
    /// Only if the table does not list all members the passive view comes first.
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
            // §4.5: contacts that were sent to the other side are dropped first.
            let given = self.passive.iter().position(|other| self.shuffled.iter().any(|given| given.run == other.run));
            let at = given.unwrap_or_else(|| cx.rng.index(self.passive.len()));
            self.passive.swap_remove(at);
        }
        self.passive.push(node);
    }

    /// §4.5: a part of both views goes on a random walk. Departure: another SHUFFLE goes directly to a random member.
    /// That keeps parts of an overlay from drifting apart, and wakes members that have slept through everything.
    fn shuffle(&mut self, cx: &mut Cx<'_>, members: &Members) {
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
        // As many contacts as arrived.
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
            // Members with room soon contact a new one, so it need not ask.
            let wait = if self.active.is_empty() { patience(cx) } else { self.pause };
            let at = cx.now.mono + wait;
            self.fill = Some(self.fill.map_or(at, |fill| fill.min(at)));
        }
    }
}

/// For how long a neighbour, or a possible one, may be silent before it counts as gone.
fn patience(cx: &Cx<'_>) -> Duration {
    cx.config.probe_timeout + cx.config.probe_indirect_timeout
}

/// A quarter more or less, so that nodes that woke together do not always shuffle together.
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

/// By the link that broadcasts use, so that no frame overtakes one.
fn stream(members: &Members, run: RunId) -> Option<Destination> {
    datagram(members, run).map(|to| Destination { via: Via::Stream, ..to })
}

/// The same for a node that may be no neighbour yet. With a table of all members, the node must be listed, and is
/// reached at its listed address.
fn reach(cx: &Cx<'_>, members: &Members, node: Contact) -> Option<Destination> {
    match cx.config.membership {
        Membership::Full => stream(members, node.run),
        Membership::Partial => Some(Destination { addr: node.addr, run: Some(node.run), via: Via::Stream }),
    }
}

/// This node's own record, for nodes that do not list it yet.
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
