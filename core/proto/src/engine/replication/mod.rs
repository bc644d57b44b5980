//! What collections and logs need from the engine: the list of their replicas, transport for their messages, and a
//! timer.
//!
//! The engine does not interpret their messages, which have a reserved topic, bypass the application's flow control,
//! and arrive in [`Outbox::data`]. Each member lists what it has open under a hidden metadata key. So the list reaches
//! all members, and disappears when the member is forgotten.

mod backlog;
mod census;
mod exits;
mod holders;
mod pages;
pub(super) mod read_only;
pub(super) mod stall;
mod writes;

use alloc::format;
use alloc::vec::Vec;

use self::read_only::as_read_only;
use super::{Engine, Life, cx};
use bruit_base::config::Membership;
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::message::{Body, DATA_TOPIC};
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::sorted::sort_by;
use bruit_base::time::{Duration, Instant, Now, Wall};
use bruit_base::wire::announcement::Process;
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::{Frame, ItemKind};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::crdt::replica::{Outgoing, ReplicaPeer};
use bruit_data::replication::holdings::{Holdings, Retention};
use bruit_data::replication::version_vector::Writer;
use bruit_gossip::membership::metadata::COLLECTIONS_MAX;
use bruit_gossip::membership::rumor::Aspect;
use bruit_gossip::messaging::lanes::LaneItem;

/// The minimum `max_message` for replication: a page may contain a value of the maximum size.
const MESSAGE_LEAST: usize = 1 << 20;

/// What this node has open.
#[derive(Debug, Default)]
pub(super) struct Open {
    collections: Vec<(CollectionId, Writer)>,
    logs: Vec<(CollectionId, Writer)>,
    /// The openings of logs that hold no events.
    clients: Vec<Writer>,
    pub(in crate::engine) backlog: backlog::Backlog,
    pub(in crate::engine) laggards: writes::Laggards,
    continuations: pages::Continuations,
    census: census::CensusState,
    exits: exits::Exits,
    pub(in crate::engine) process: Option<Process>,
    pub(in crate::engine) holders: holders::Holders,
    parked_bytes: usize,
}

impl Engine {
    /// Publishes this node's open collections, each with its writer ID.
    ///
    /// Returns `E_UNSUPPORTED` with `membership = partial`, because replicas must know each other, `E_LIMIT` for too
    /// many collections, `E_INVALID` if `max_message` is below 1 MiB, and `E_STATE` if the node has left. On error,
    /// nothing changes.
    pub fn open_collections(&mut self, now: Now, open: &[(CollectionId, Writer)], out: &mut Outbox) -> Result<()> {
        let all = [open, &self.open.logs].concat();
        self.say_open(now, &all, out)?;
        self.open.collections = open.into();
        self.create_items(now, out);
        Ok(())
    }

    /// Like [`Engine::open_collections`], for event logs.
    pub fn open_logs(&mut self, now: Now, open: &[(CollectionId, Writer)], out: &mut Outbox) -> Result<()> {
        let all = [&self.open.collections, open].concat();
        self.say_open(now, &all, out)?;
        self.open.logs = open.into();
        self.resign_closed_logs(now, out);
        self.create_items(now, out);
        Ok(())
    }

    /// When this node started, if it has neither seeds nor other members.
    pub fn alone_since(&self) -> Option<Wall> {
        let is_alone = self.members.iter().nth(1).is_none() && self.seeds().is_empty() && self.config.seeds.is_empty();
        is_alone.then(|| Wall(self.members.local().epoch.0))
    }

    /// The bytes available for parking another collection.
    pub fn parking_space(&self) -> usize {
        let can_open = !self.is_minimal()
            && self.config.membership == Membership::Full
            && self.config.max_message >= MESSAGE_LEAST
            && self.open.collections.len() + self.open.logs.len() < COLLECTIONS_MAX;
        if can_open && self.is_staying() && !self.is_read_only() {
            self.config.park_bytes.saturating_sub(self.open.parked_bytes)
        } else {
            0
        }
    }

    pub fn park_time(&self) -> Duration {
        self.config.park_time
    }

    pub fn is_staying(&self) -> bool {
        self.must_be_there().is_ok() && !self.is_closing()
    }

    /// Accounts for a parked collection's new size. Returns whether all of them still fit in `park_bytes`.
    pub fn resize_parked(&mut self, before: usize, after: usize) -> bool {
        // The arithmetic wraps, because two threads can report out of order.
        self.open.parked_bytes = self.open.parked_bytes.wrapping_add(after).wrapping_sub(before);
        self.open.parked_bytes <= self.config.park_bytes
    }

    pub(super) fn has_open(&self, id: CollectionId) -> bool {
        self.open.collections.iter().chain(&self.open.logs).any(|&(open, _)| open == id)
    }

    /// Keeps a client's log out of the metadata. Call it before the announcement.
    pub fn hide_log(&mut self, opening: Writer) {
        self.open.clients.retain(|writer| self.open.logs.iter().any(|(_, open)| open == writer));
        self.open.clients.push(opening);
    }

    pub(super) fn own_retention(&self, id: CollectionId) -> Option<Retention> {
        let &(_, opening) = self.open.logs.iter().find(|&&(open, _)| open == id)?;
        self.open.holders.own_logs.get(&opening).copied()
    }

    pub(super) fn publish_stores(&mut self, now: Now, marker: &[u8]) {
        let me = self.members.me();
        if self.members.local().metadata.stores() != Some(marker)
            && !matches!(self.life, Life::Leaving { .. } | Life::Silent)
            && self.change(me, |entry| entry.metadata.set_stores(now.mono, marker)) == Some(true)
        {
            self.spread(now, me, Aspect::Metadata);
        }
    }

    pub(super) fn is_log_open(&self, opening: Writer) -> bool {
        self.open.logs.iter().any(|&(_, writer)| writer == opening)
    }

    /// Republishes what is open, after a cache has opened or closed. Call it within a turn.
    pub(super) fn announce_caches(&mut self, now: Now) -> Result<bool> {
        self.publish_open(now, &[&self.open.collections[..], &self.open.logs].concat())
    }

    fn say_open(&mut self, now: Now, open: &[(CollectionId, Writer)], out: &mut Outbox) -> Result<()> {
        if self.publish_open(now, open)? && !matches!(self.life, Life::New) {
            self.finish(now, out);
        }
        Ok(())
    }

    /// Lists these collections and logs, and all caches, in this node's metadata. Returns whether that is a change.
    fn publish_open(&mut self, now: Now, open: &[(CollectionId, Writer)]) -> Result<bool> {
        self.must_be_full("collections or logs")?;
        if self.config.membership == Membership::Partial {
            let text = "collections need a list of all members: set membership = full; nothing changed";
            return Err(Error::new(Code::Unsupported, text));
        }
        if self.config.max_message < MESSAGE_LEAST {
            let text = format!("collections need max_message = 1MiB or more, and it is {}", self.config.max_message);
            return Err(Error::new(Code::Invalid, text));
        }
        if matches!(self.life, Life::Leaving { .. } | Life::Silent) {
            return Err(Error::new(Code::State, "the node has left; nothing changed"));
        }
        // A read-only member publishes nothing, because no replica may rely on its copies.
        let open = open.iter().copied().filter(|(_, writer)| !self.open.clients.contains(writer));
        let open = &Vec::from_iter(open.chain(self.caches.openings()).filter(|_| !self.is_read_only()));
        let me = self.members.me();
        let holders::Holders { own_stores: stores, own_logs: logs, .. } = &self.open.holders;
        let logs = open.iter().filter_map(|&(_, writer)| Some((writer, *logs.get(&writer)?)));
        let holdings =
            Holdings::encode(logs, stores.iter().map(|(&key, &state)| (key, state)).filter(|_| !self.is_read_only()));
        let process =
            self.open.process.map(|process| (process, !stores.is_empty() || !self.config.data_dir.is_empty()));
        let changed = self.change(me, |entry| entry.metadata.set_collections(now.mono, open, &holdings, process));
        let has_changed = changed.expect("a node is always in its own table")?;
        if has_changed {
            self.spread(now, me, Aspect::Metadata);
        }
        Ok(has_changed)
    }

    /// The other members that have a collection open, dead ones included, in the order of their names.
    pub fn replicas(&self, id: CollectionId) -> Vec<ReplicaPeer> {
        self.replicas_of_each(&[id]).swap_remove(0)
    }

    /// Like [`Engine::replicas`] for several collections, in one pass over the members. `ids` must be sorted.
    pub fn replicas_of_each(&self, ids: &[CollectionId]) -> Vec<Vec<ReplicaPeer>> {
        debug_assert!(ids.is_sorted());
        let me = self.members.local().run;
        let others = self.members.iter().map(|(_, entry)| entry).filter(|entry| entry.run != me && !entry.has_left());
        let mut all: Vec<Vec<ReplicaPeer>> = alloc::vec![Vec::new(); ids.len()];
        for entry in others.filter(|entry| entry.metadata.is_replica() && self.role_in(entry) > Role::ReadOnly) {
            let is_live = entry.is_live() && !self.open.exits.has(entry.run);
            for (id, writer) in entry.metadata.collections() {
                if let Ok(at) = ids.binary_search(&id)
                    && all[at].last().is_none_or(|last| last.run != entry.run)
                    && !self.stores.is_stale(entry.run, id)
                {
                    all[at].push(ReplicaPeer { name: entry.name.clone(), run: entry.run, writer, is_live });
                }
            }
        }
        all.iter_mut().for_each(|peers| sort_by(peers, |a, b| a.name.cmp(&b.name)));
        all
    }

    /// Sends a replica's messages, and ends the turn. Those that can be neither sent nor queued are dropped, and the replica retransmits
    /// them.
    pub fn send_data(&mut self, now: Now, outgoing: &[Outgoing], out: &mut Outbox) {
        if self.must_be_there().is_ok() {
            // Piggyback a request about a delta on the delta's packet, so that the peer wakes only once.
            let deltas = 0..out.len();
            for message in outgoing {
                let is_link = |to: Destination| (to.run, to.via) == (Some(message.to), Via::Stream);
                let shared = deltas.clone().rfind(|&i| message.may_be_lost && is_link(out.destination(i)));
                let frame = Frame::Message { topic: DATA_TOPIC, data: &message.bytes };
                if !self.is_read_only() && shared.is_some_and(|i| out.try_append(i, &frame)) {
                    continue;
                }
                let is_deferred =
                    message.may_be_lost && out.is_half_full() && self.open.backlog.push(now.mono, message);
                if !is_deferred {
                    self.queue_data(now, core::slice::from_ref(message), out);
                }
            }
            self.finish(now, out);
        }
    }

    /// Sends a replica's messages within a turn, bypassing the backlog.
    pub(super) fn queue_data(&mut self, now: Now, outgoing: &[Outgoing], out: &mut Outbox) {
        for Outgoing { to, bytes, may_be_lost } in outgoing {
            let Some(route) = self.route_to(*to, Via::Datagram) else { continue };
            if self.is_read_only() && as_read_only(bytes).is_none() {
                continue;
            }
            if *may_be_lost {
                let frame = Frame::Message { topic: DATA_TOPIC, data: bytes };
                out.send_repair(route, &frame);
                if self.detection.lose_datagrams.contains(to) && !self.is_by_stream_only(*to) {
                    out.send(Destination { via: Via::Stream, ..route }, &frame);
                }
                continue;
            }
            if self.absorb_repetition(*to, bytes, out) {
                continue;
            }
            let body = Body::read(DATA_TOPIC, &self.stores.with_generation(bytes));
            let lane_item = LaneItem { kind: ItemKind::MESSAGE, id: 0, status: 0, body };
            let credit = self.messaging.credit(&self.config);
            let _ = self.messaging.lanes.push(cx!(self, now, out), route, lane_item, credit);
        }
    }

    pub(super) fn send_data_backlog(&mut self, now: Now, out: &mut Outbox) {
        if self.open.backlog.deadline().is_some_and(|at| at <= now.mono) {
            while !out.is_half_full()
                && let Some(message) = self.open.backlog.pop(now.mono)
            {
                self.queue_data(now, &[message], out);
            }
        }
    }

    /// Schedules [`Outbox::wake`], replacing any earlier schedule.
    pub fn wake_at(&mut self, at: Option<Instant>) {
        self.wake_at = at;
    }

    pub(super) fn wake_if_due(&mut self, now: Now, out: &mut Outbox) {
        if self.wake_at.is_some_and(|at| at <= now.mono) {
            self.wake_at = None;
            out.wake = true;
        }
    }
}
