//! Full and partial membership. This file holds the differences between the two values of the option `membership`; the
//! rest of the engine is shared.
//!
//! | | `full` | `partial` |
//! |---|---|---|
//! | the table lists | all members | this node, its neighbours, recent neighbours, and members that died recently |
//! | its bound | `max_members` | [`KNOWN_MAX`] |
//! | a member is listed because of | a RECORD from any member | being a neighbour: NEIGHBOR and its reply carry the sender's record |
//! | a joiner | is listed, and rumors announce it | becomes a neighbour, or is sent on to other members. No other member learns of it |
//! | news | rumors, about all members | about this node only, to its neighbours, by stream |
//! | missed news is found by | comparing fingerprints of the tables | the record that NEIGHBOR carries again with each shuffle |
//! | dead members are found by | one probe per period, and a suspicion that spreads to all | pings to the neighbours ([`Keepalive`]), each a whole probe with relays and stream |
//! | then | all members agree that it is dead | this node considers it dead, and looks for another neighbour |
//! | a member comes back by | refuting, in a higher incarnation | sending a packet to this node |
//! | PING and ACK carry | the cluster's beat, and the fingerprint of the table | root and beat of the island ([`ComponentRoot`]) |
//! | partitions heal by | calls to dead members and seeds, after which the tables are merged | the same calls. If the roots differ, each side frees a slot for a link |
//! | the overlay | sleeps until something is broadcast | is always awake, and is the whole membership |
//!
//! Both modes share the join handshake, encryption, lanes, requests, shuffles, trees and repair. With `partial` a
//! broadcast carries its origin's name, because its receivers may not list the origin.
//!
//! The modes cannot be mixed: one needs updates about all members, and the other knows only a few. So JOIN states the
//! joiner's mode, and a mismatch is refused with that reason.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use core::iter;

use super::updates::StatusNews;
use crate::engine::broadcast::Broadcasts;
use crate::engine::frames::Sender;
use crate::engine::{Engine, Life, cx};
use bruit_base::config::{Config, Membership};
use bruit_base::cx::Cx;
use bruit_base::id::{Epoch, Peer, RunId};
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::time::{Earliest, Instant, Now};
use bruit_base::view::{EventKind, MemberState};
use bruit_base::wire::frame::{Contact, Frame, Record};
use bruit_gossip::membership::component_root::ComponentRoot;
use bruit_gossip::membership::hyparview::{Change, NEIGHBOURS_MAX};
use bruit_gossip::membership::keepalive::Keepalive;
use bruit_gossip::membership::probe::short_ping;
use bruit_gossip::membership::rumor::{Aspect, Rumor};

/// The maximum size of the member table with `membership = partial`.
pub const KNOWN_MAX: usize = 128;

/// The maximum number of listed live members that are not neighbours.
pub const ACQUAINTANCES_MAX: usize = 32;

const _: () = assert!(2 * (1 + NEIGHBOURS_MAX + ACQUAINTANCES_MAX) < KNOWN_MAX, "the living always have a place");

/// The state of `membership = partial`, besides the active and passive views.
#[derive(Debug)]
pub(in crate::engine) struct Neighbourhood {
    keepalive: Keepalive,
    component_root: ComponentRoot,
    /// Listed live members that are not neighbours, with their expiry times, oldest first.
    acquaintances: VecDeque<(Instant, RunId)>,
    /// This node's entry has changes that its neighbours have not been sent.
    changed: bool,
}

impl Neighbourhood {
    pub fn new(now: Instant, me: RunId) -> Neighbourhood {
        let (keepalive, component_root) = (Keepalive::default(), ComponentRoot::new(now, me));
        Neighbourhood { keepalive, component_root, acquaintances: VecDeque::new(), changed: false }
    }

    pub fn acquaintances(&self) -> usize {
        self.acquaintances.len()
    }
}

/// The sender of a NEIGHBOR or NEIGHBOR_REPLY.
struct Candidate<'a> {
    node: Contact,
    /// The reply path.
    back: Destination,
    /// Its record, which is required with `membership = partial`.
    record: Option<Record<'a>>,
}

/// The maximum size of the member table.
pub(in crate::engine) fn table_max(config: &Config) -> usize {
    match config.membership {
        Membership::Full => config.max_members.max(1),
        Membership::Partial => KNOWN_MAX,
    }
}

impl Engine {
    /// The smallest known run ID in this node's connected component. Only meaningful with `membership = partial`.
    pub fn component_root(&self) -> RunId {
        self.broadcasts.neighbourhood.component_root.root()
    }

    // --- joining ---

    pub(in crate::engine) fn start_membership(&mut self, now: Now, out: &mut Outbox) {
        if self.config.membership == Membership::Partial {
            self.broadcasts.overlay.wake(cx!(self, now, out), &self.members, true);
        }
    }

    /// Returns the refusal text if the joiner's `membership` differs from ours.
    pub(in crate::engine) fn other_membership(&self, seeks: Option<u32>) -> Option<String> {
        let theirs = if seeks.is_some() { Membership::Partial } else { Membership::Full };
        let name = |m: Membership| if m == Membership::Full { "full" } else { "partial" };
        let ours = self.config.membership;
        (theirs != ours).then(|| format!("membership = {}, here {}", name(theirs), name(ours)))
    }

    /// Whether the table can take a member with a new name.
    pub(in crate::engine) fn has_place(&mut self, out: &mut Outbox) -> bool {
        match self.config.membership {
            Membership::Full => !self.members.is_full() || self.evict_departed(out),
            Membership::Partial => true,
        }
    }

    /// Admits a joiner. `known` is the epoch of an earlier run with its name.
    pub(in crate::engine) fn let_in(
        &mut self,
        now: Now,
        by: &Sender,
        record: Record<'_>,
        known: Epoch,
        seeks: Option<u32>,
        out: &mut Outbox,
    ) {
        match self.config.membership {
            Membership::Full => {
                let joiner = Sender { route: Some(by.back), ..*by };
                self.apply_record(now, &joiner, record, out);
                if let Some(peer) = self.members.find(record.run) {
                    self.on_member_up(now, peer, true, out);
                    self.dissemination.join_burst.on_join(now.mono, &self.config, record.run);
                }
                let (live, fingerprint) = (self.members.live_len() as u64, self.members.fingerprint());
                out.send(by.back, &Frame::Welcome { known_epoch: known, live, fingerprint });
                self.send_member(now, by.back, self.members.local().run, out);
                self.offer_revocations(by.run, by.back, out);
            }
            Membership::Partial => {
                let (live, fingerprint) = (self.members.live_len() as u64, self.component_root().get());
                out.send(by.back, &Frame::Welcome { known_epoch: known, live, fingerprint });
                if let Some(n) = seeks.filter(|&n| n > 0 && self.may_be_listed(&record)) {
                    let node = Contact { run: record.run, addr: record.addr };
                    let change = self.broadcasts.overlay.admit(cx!(self, now, out), &self.members, node, n);
                    self.relink(now, change, Some((by, record)), out);
                }
            }
        }
    }

    /// WELCOME: a member has accepted this node.
    pub(in crate::engine) fn on_welcome(
        &mut self,
        now: Now,
        by: &Sender,
        known: Epoch,
        live: u64,
        fingerprint: u64,
        out: &mut Outbox,
    ) {
        // If this is the first table, or nearly everything differs, the whole table is pulled. Otherwise anti-entropy
        // finds the differences.
        let mine = self.members.live_len() as u64;
        let most = !self.joining.contacts.has_table() || mine * 4 <= live;
        let lists_all = self.config.membership == Membership::Full;
        let differs = lists_all && fingerprint != self.members.fingerprint();
        // A caller that waits for a join needs to know when the remote members are listed. Unlike anti-entropy, a pull
        // has a definite end.
        let pull = differs && (most || self.joining.contacts.is_awaited(by.run));
        if !self.joining.contacts.on_welcome(cx!(self, now, out), by.run, pull.then_some(live as usize)) {
            return;
        }
        self.joining.refusal = None;
        self.raise_epoch_above(now, known);
        self.on_contact(now, out);
        if !lists_all {
            self.compare_islands(now, by, fingerprint, out);
        } else if !(differs && most) && live > 1 {
            self.exchange(now, by.back, out);
        }
        self.contact_tick(now, out);
    }

    /// Compares our component's root with the contact's. If they differ, the components are disconnected, and each side
    /// frees a slot for a link between them.
    fn compare_islands(&mut self, now: Now, by: &Sender, root: u64, out: &mut Outbox) {
        let same = self.component_root().get() == root || self.broadcasts.overlay.neighbours().is_empty();
        self.joining.contacts.on_roots_compared(same);
        if !same {
            self.counters.islands += 1;
            let was_asked = self.broadcasts.overlay.seeks(now.mono, &self.config) > 0;
            self.broadcasts.overlay.open_up(now.mono + self.config.join_timeout);
            if !was_asked {
                self.joining.contacts.call(cx!(self, now, out), by.from, None);
            }
        }
    }

    /// Adds nodes to the passive view. Returns how many are new.
    pub(in crate::engine) fn suggest_neighbours<'a>(
        &mut self,
        now: Now,
        records: impl Iterator<Item = Record<'a>>,
    ) -> usize {
        // This sends nothing.
        let mut out = Outbox::new(self.config.max_datagram);
        let before = self.broadcasts.overlay.load().1;
        for Record { run, addr, .. } in records {
            self.broadcasts.overlay.suggest(cx!(self, now, &mut out), &self.members, Contact { run, addr });
        }
        self.broadcasts.overlay.load().1 - before
    }

    // --- which members are listed ---

    /// Whether to use a record. With `membership = partial` it must come from its owner, and the owner must be listed.
    /// A record with this node's own name is always used.
    pub(in crate::engine) fn may_hear(&self, by: &Sender, record: &Record<'_>) -> bool {
        match self.config.membership {
            Membership::Full => true,
            Membership::Partial if *record.name == *self.members.local().name => true,
            Membership::Partial => by.run == record.run && by.route.is_some(),
        }
    }

    /// Whether the run may be listed: it has not left, and no other run takes precedence for its name.
    fn may_be_listed(&self, record: &Record<'_>) -> bool {
        let known = self.members.find(record.run).and_then(|peer| self.members.get(peer));
        known.is_none_or(|e| *e.name == *record.name && e.status != MemberState::Left) && self.holder(record).is_none()
    }

    /// The listed run that takes precedence for the record's name.
    fn holder(&self, record: &Record<'_>) -> Option<Peer> {
        let peer = self.members.find_name(record.name)?;
        let holder = self.members.get(peer).filter(|holder| holder.run != record.run)?;
        (peer == self.members.me() || (holder.epoch, holder.run) > (record.epoch, record.run)).then_some(peer)
    }

    /// Tells a run that cannot be listed which run holds its name. If the holder is gone, the receiver takes a higher
    /// epoch. Otherwise it has lost the name.
    fn send_name_holder(&mut self, now: Now, to: Destination, record: &Record<'_>, out: &mut Outbox) {
        if let Some(holder) = self.holder(record).and_then(|peer| self.members.get(peer)) {
            out.send(to, &Frame::Record(self.entry_frames.record(now.mono, &self.config, holder)));
        }
    }

    /// Handles NEIGHBOR, whose sender need not be listed.
    pub(in crate::engine) fn on_neighbor(
        &mut self,
        now: Now,
        by: &Sender,
        urgent: bool,
        record: Option<Record<'_>>,
        out: &mut Outbox,
    ) {
        let Some(Candidate { node, back, record }) = self.candidate(by, record) else {
            return self.counters.unexpected += 1;
        };
        if let Some(record) = record.as_ref().filter(|record| !self.may_be_listed(record)) {
            self.broadcasts.overlay.answer(cx!(self, now, out), &self.members, back, false);
            return self.send_name_holder(now, back, record, out);
        }
        let change = self.broadcasts.overlay.on_neighbor(cx!(self, now, out), &self.members, node, back, urgent);
        self.apply_neighbour_change(now, by, change, record, out);
    }

    /// Handles NEIGHBOR_REPLY, whose sender need not be listed.
    pub(in crate::engine) fn on_neighbor_reply(
        &mut self,
        now: Now,
        by: &Sender,
        accepted: bool,
        record: Option<Record<'_>>,
        out: &mut Outbox,
    ) {
        let Some(Candidate { node, back, record }) = self.candidate(by, record) else {
            return self.counters.unexpected += 1;
        };
        let unfit = record.as_ref().filter(|record| !self.may_be_listed(record));
        if let Some(record) = unfit.filter(|_| accepted) {
            out.send(back, &Frame::Disconnect { instead: None });
            self.send_name_holder(now, back, record, out);
        }
        let fits = unfit.is_none();
        let change = self.broadcasts.overlay.on_reply(cx!(self, now, out), &self.members, node, accepted && fits);
        self.apply_neighbour_change(now, by, change, record, out);
    }

    fn candidate<'a>(&self, by: &Sender, record: Option<Record<'a>>) -> Option<Candidate<'a>> {
        let back = Destination { via: Via::Stream, ..by.route.unwrap_or(by.back) };
        match self.config.membership {
            Membership::Full => {
                Some(Candidate { node: Contact { run: by.run, addr: by.route?.addr }, back, record: None })
            }
            Membership::Partial => {
                let record = record.filter(|record| record.run == by.run)?;
                let node = Contact { run: by.run, addr: record.addr };
                Some(Candidate { node, back, record: Some(Record { age: 0, ..record }) })
            }
        }
    }

    fn apply_neighbour_change(
        &mut self,
        now: Now,
        by: &Sender,
        change: Change,
        record: Option<Record<'_>>,
        out: &mut Outbox,
    ) {
        let Some(record) = record else { return self.relink(now, change, None, out) };
        self.relink(now, change, Some((by, record)), out);
        if change.up.is_none() && by.route.is_some() && self.may_be_listed(&record) {
            // Each shuffle resends the record, which repairs missed updates.
            self.apply_record(now, by, record, out);
        }
    }

    /// Lists a new neighbour, and starts its keepalive.
    pub(in crate::engine) fn list_neighbour(&mut self, now: Now, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        let route = Destination { addr: record.addr, run: Some(record.run), via: by.back.via };
        let peer = self.members.find(record.run);
        match peer.filter(|&peer| self.members.get(peer).is_some_and(|e| !e.is_live())) {
            Some(peer) => self.revive(now, peer, out),
            None => self.apply_record(now, &Sender { route: Some(route), ..*by }, record, out),
        }
        self.broadcasts.neighbourhood.acquaintances.retain(|&(_, run)| run != record.run);
        self.broadcasts.neighbourhood.keepalive.watch(now.mono, record.run, self.config.probe_interval);
    }

    /// A former neighbour stays listed for a while, so that packets in flight are accepted and requests are answered.
    pub(in crate::engine) fn on_neighbour_lost(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        if self.config.membership == Membership::Full {
            return;
        }
        self.broadcasts.neighbourhood.keepalive.forget(run);
        self.joining.contacts.on_neighbour_lost(now.mono, &self.config);
        let Some(peer) = self.members.find(run) else { return };
        let Some(entry) = self.members.get(peer).filter(|e| e.is_live()) else { return };
        // It may have dropped this node as a neighbour, or it may be dead.
        self.detection.probe.start_probe(cx!(self, now, out), &self.members, peer, entry);
        self.keep_acquaintance(now, run, out);
    }

    fn keep_acquaintance(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        let acquaintances = &mut self.broadcasts.neighbourhood.acquaintances;
        acquaintances.retain(|&(_, known)| known != run);
        acquaintances.push_back((now.mono + self.config.link_idle, run));
        while let Some(&(until, run)) = self.broadcasts.neighbourhood.acquaintances.front() {
            if until > now.mono && self.broadcasts.neighbourhood.acquaintances.len() <= ACQUAINTANCES_MAX {
                return;
            }
            self.broadcasts.neighbourhood.acquaintances.pop_front();
            self.drop_acquaintance(run, out);
        }
    }

    /// Unlists a live member that is no longer a neighbour.
    fn drop_acquaintance(&mut self, run: RunId, out: &mut Outbox) {
        let Some(peer) = self.members.find(run) else { return };
        if self.members.get(peer).is_some_and(|e| e.is_live()) && !self.broadcasts.overlay.is_neighbour(run) {
            self.on_run_gone(run, out);
            self.remove_member(peer, out);
        }
    }

    /// Marks a dead member alive, because it has sent a packet to this node.
    fn revive(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let before = self.snapshot(peer);
        if before.as_ref().is_some_and(|b| b.state == MemberState::Dead) {
            self.change(peer, |e| e.note_alive(now.mono));
            self.set_status(now, peer, MemberState::Alive, 0);
            self.report(EventKind::Alive, peer, before, out);
            self.on_member_up(now, peer, false, out);
        }
    }

    /// A member is newly listed, or alive again.
    pub(in crate::engine) fn offer_as_neighbour(&mut self, now: Now, run: RunId, by_us: bool, out: &mut Outbox) {
        match self.config.membership {
            Membership::Full => {
                let change = self.broadcasts.overlay.on_member(cx!(self, now, out), &self.members, run, by_us);
                self.relink(now, change, None, out);
            }
            Membership::Partial if !self.broadcasts.overlay.is_neighbour(run) => self.keep_acquaintance(now, run, out),
            Membership::Partial => {}
        }
    }

    // --- failures ---

    /// Handles a probe that got neither a direct nor an indirect ACK.
    pub(in crate::engine) fn on_silence(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        self.counters.silent += 1;
        if self.config.membership == Membership::Full {
            return self.reprobe(now, peer, out);
        }
        if let Some(entry) = self.members.get(peer).filter(|e| e.is_live()) {
            let news = StatusNews { run: entry.run, status: MemberState::Dead, incarnation: entry.incarnation, age: 0 };
            self.change_status(now, peer, news, iter::empty(), out);
        }
    }

    /// Handles the beat and fingerprint of a PING, and returns those for the ACK.
    pub(in crate::engine) fn on_ping_fields(&mut self, now: Now, by: &Sender, beat: u64, word: u64) -> (u64, u64) {
        if self.config.membership == Membership::Partial {
            self.on_root(now, by, beat, word);
            // Any node may send a ping, but only members can use these fields.
            return by.route.map_or((0, 0), |_| self.own_root(now));
        }
        if !short_ping::is_short(beat, word) {
            self.detection.probe.on_beat(now.mono, beat);
            if by.route.is_some() {
                self.dissemination.anti_entropy.note(now.mono, &self.members, by.run, word);
            }
        } else if self.detection.probe.agrees_with(now.mono, &self.config, &self.members, beat) {
            self.dissemination.anti_entropy.note(now.mono, &self.members, by.run, self.members.fingerprint());
            return (0, 0);
        }
        // A non-member gets the shortest ACK. To prevent amplification, the ACK and the WANT that follows must not be
        // larger than the ping.
        match by.route {
            Some(_) => (self.detection.probe.beat(now.mono), self.members.fingerprint()),
            None => (0, 0),
        }
    }

    /// Handles the beat and fingerprint of a direct ACK.
    pub(in crate::engine) fn on_ack_fields(&mut self, now: Now, by: &Sender, beat: u64, word: u64, out: &mut Outbox) {
        let Some(route) = by.route else { return };
        match self.config.membership {
            Membership::Full => {
                self.dissemination.anti_entropy.on_fingerprint(cx!(self, now, out), &self.members, route, word)
            }
            Membership::Partial => self.on_root(now, by, beat, word),
        }
    }

    fn on_root(&mut self, now: Now, by: &Sender, beat: u64, root: u64) {
        if self.broadcasts.overlay.is_neighbour(by.run) {
            self.broadcasts.neighbourhood.keepalive.on_sign(now.mono, by.run, self.config.probe_interval);
            if let Some(root) = RunId::new(root) {
                self.broadcasts.neighbourhood.component_root.on_root(now.mono, root, beat);
            }
        }
    }

    fn own_root(&mut self, now: Now) -> (u64, u64) {
        let (root, beat) =
            self.broadcasts.neighbourhood.component_root.root_and_beat(now.mono, self.config.probe_interval);
        self.detection.probe.set_ping_fields(beat, root.get());
        (beat, root.get())
    }

    /// Handles a ping from a node that is not listed as live. Returns whether it needs no further handling.
    pub(in crate::engine) fn answer_non_neighbour(&mut self, now: Now, by: &Sender, out: &mut Outbox) -> bool {
        if self.config.membership == Membership::Full {
            return false;
        }
        match self.members.find(by.run) {
            None => self.counters.unknown_sender += 1,
            Some(peer) => self.revive(now, peer, out),
        }
        if !self.broadcasts.overlay.is_neighbour(by.run) {
            // It may consider this node its neighbour, or it pings for a member that does.
            out.send(by.back, &Frame::Disconnect { instead: None });
        }
        true
    }

    /// Handles an overlay or tree frame from a node that is not listed as live.
    pub(in crate::engine) fn on_frame_of_unlisted(
        &mut self,
        now: Now,
        by: &Sender,
        frame: Frame<'_>,
        out: &mut Outbox,
    ) {
        if self.config.membership == Membership::Full || !matches!(self.life, Life::Member) {
            self.counters.unexpected += 1;
            return;
        }
        if let Some(route) = self.route_to(by.run, by.back.via) {
            // An earlier frame of this packet has made it a member.
            return self.on_broadcast_frame(now, &Sender { route: Some(route), ..*by }, route, frame, out);
        }
        match frame {
            Frame::Neighbor { urgent, record } => self.on_neighbor(now, by, urgent, record, out),
            Frame::NeighborReply { accepted, record } => self.on_neighbor_reply(now, by, accepted, record, out),
            Frame::ShuffleReply { contacts } => {
                self.broadcasts.overlay.on_shuffle_reply(cx!(self, now, out), &self.members, contacts);
            }
            Frame::Disconnect { .. } => {}
            _ => {
                self.counters.unexpected += 1;
                out.send(by.back, &Frame::Disconnect { instead: None });
            }
        }
    }

    // --- dissemination ---

    /// Schedules an update about a member for dissemination.
    pub(in crate::engine) fn spread(&mut self, now: Now, about: Peer, aspect: Aspect) {
        match self.config.membership {
            Membership::Full => self.dissemination.rumors.start(now.mono, &self.config, Rumor { about, aspect }),
            Membership::Partial => self.broadcasts.neighbourhood.changed |= about == self.members.me(),
        }
    }

    /// Sends this node's pending changes to all listed live members.
    pub(in crate::engine) fn send_own_changes(&mut self, now: Now, out: &mut Outbox) {
        self.watch_links(now, out);
        if !core::mem::take(&mut self.broadcasts.neighbourhood.changed) {
            return;
        }
        let Engine { members, entry_frames, config, .. } = self;
        let me = members.local();
        for (_, entry) in members.live().filter(|(_, e)| e.run != me.run) {
            let to = Destination { via: Via::Stream, ..entry.to() };
            match me.is_live() {
                true => out.send(to, &Frame::Record(entry_frames.record(now.mono, config, me))),
                false => out.send(to, &entry_frames.status(now.mono, me, iter::empty())),
            }
        }
    }

    // --- timers ---

    pub(in crate::engine) fn membership_deadline(&self) -> Option<Instant> {
        let acquaintance = self.broadcasts.neighbourhood.acquaintances.front().map(|&(until, _)| until);
        let keepalive = self.broadcasts.neighbourhood.keepalive.deadline().filter(|_| !self.is_paused());
        Earliest::NONE.or(keepalive).or(acquaintance).get()
    }

    /// Called after the overlay's own deadlines.
    pub(in crate::engine) fn membership_tick(&mut self, now: Now, out: &mut Outbox) {
        self.judge_links(now, out);
        if self.config.membership == Membership::Full {
            return;
        }
        if self.broadcasts.overlay.was_stuck(&self.config) {
            self.joining.contacts.hurry(now.mono, &self.config);
        }
        let interval = self.config.probe_interval;
        let due = |engine: &mut Engine| engine.broadcasts.neighbourhood.keepalive.on_deadline(now.mono, interval);
        // A paused node sends no keepalives. Its neighbours ping it instead.
        while let Some(run) = if self.is_paused() { None } else { due(self) } {
            self.own_root(now);
            let Some(peer) = self.members.find(run) else { continue };
            if let Some(entry) = self.members.get(peer).filter(|e| e.is_live()) {
                self.detection.probe.start_probe(cx!(self, now, out), &self.members, peer, entry);
            }
        }
        while let Some(&(_, run)) =
            self.broadcasts.neighbourhood.acquaintances.front().filter(|&&(until, _)| until <= now.mono)
        {
            self.broadcasts.neighbourhood.acquaintances.pop_front();
            self.drop_acquaintance(run, out);
        }
    }
}

impl Broadcasts {
    /// How many neighbours our JOIN asks for, or `None` with `membership = full`.
    pub(in crate::engine) fn seeks(&self, config: &Config, now: Now) -> Option<u32> {
        match config.membership {
            Membership::Full => None,
            Membership::Partial => Some(self.overlay.seeks(now.mono, config)),
        }
    }
}
