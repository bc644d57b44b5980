//! Runs the open [caches](bruit_cache): gives them the member table, carries their packets, and ends them after their
//! hand-over.
//!
//! A cache is announced like a collection, so only members that know caches are ever sent its packets. When its last
//! member leaves, a few others *park* it: they open it without an application, for `park_time`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;

use super::application::view::Warning;
use super::services::{Incoming, Service, is_minimal};
use super::{Counters, Engine};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::RunId;
use bruit_base::message::DATA_TOPIC;
use bruit_base::outbox::{Completion, Outbox};
use bruit_base::rng::mix;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::wire::cache::{Action, KEY_MAX, Location, Operation, Packet, Rank, VALUE_MAX};
use bruit_base::wire::certificate::Role;
use bruit_base::wire::frame::LISTS_REPLICAS;
use bruit_cache::mutants::Rules;
use bruit_cache::{Cache, Listing, Loss, Output, PAUSE_MAX, Settings, Stats, Store};
use bruit_data::crdt::messages::CollectionId;
use bruit_data::replication::version_vector::Writer;
use bruit_gossip::membership::table::Entry;
use bruit_gossip::messaging::lanes::LaneItem;

/// The maximum number of pending operations per cache. Further calls fail with `E_LIMIT`. Not derived.
const IN_FLIGHT_MAX: usize = 1 << 20;

/// How many members are asked to park a cache, how long they have to respond, and how many caches a member parks. Not
/// derived.
const PARKERS: usize = 3;
const PARKING_WAIT: Duration = Duration::from_secs(1);
const PARKED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Caches {
    open: BTreeMap<CollectionId, OpenCache>,
    out: Output,
    /// The last ID given to an opening or an operation.
    last_id: u64,
    /// The [`Engine::replicas_version`] that the caches have seen.
    version: Option<u64>,
    pub deadline: Option<Instant>,
    /// A hash of what [`Engine::set_machine`] was given.
    machine: Option<u64>,
    /// What the caches held when they ended, if the driver has asked for that.
    ended: Option<Vec<(CollectionId, Store)>>,
    rules: Rules,
}

struct OpenCache {
    cache: Cache,
    /// Empty while it is parked.
    name: String,
    handles: usize,
    parked_until: Option<Instant>,
    /// The deadline for another member to park it.
    offered_until: Option<Instant>,
}

pub(super) struct CacheService;

impl Service for CacheService {
    fn on_message(&self, engine: &mut Engine, now: Now, message: &mut Option<Incoming<'_>>, out: &mut Outbox) {
        let is_own = |message: &mut Incoming<'_>| matches!(message, Incoming::Cache { .. });
        let Some(Incoming::Cache { from, id, packet, rest }) = message.take_if(is_own) else { return };
        match (packet, engine.caches.open.get_mut(&id)) {
            (Packet::Park { max_bytes }, None) => engine.park_cache(now, id, max_bytes),
            (packet, Some(open)) => open.cache.on_packet(now.mono, from, packet, rest, &mut engine.caches.out),
            (_, None) => {}
        }
        engine.deliver_cache_output(now, id, out);
    }

    fn on_turn(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        if engine.caches.deadline.is_some() {
            engine.run_caches(now, out);
        }
    }

    fn on_end(&self, engine: &mut Engine, now: Now, out: &mut Outbox) {
        engine.end_caches(now, out);
    }
}

impl Engine {
    /// Opens a cache, or adds a handle to it. Fails like opening a collection, and with `E_STATE` if it is open with
    /// other settings.
    pub fn open_cache(
        &mut self,
        now: Now,
        id: CollectionId,
        name: &str,
        settings: Settings,
        out: &mut Outbox,
    ) -> Result<()> {
        self.must_be_full("caches")?;
        self.must_stay()?;
        self.require(Role::Member, "use a cache")?;
        let open = self.find_or_create_cache(now, id, settings)?;
        if open.handles == 0 {
            open.cache.configure(settings);
        } else if open.cache.settings() != settings {
            let Settings { max_bytes, copies } = open.cache.settings();
            let text = format!(
                "it is already open with {max_bytes} bytes and {copies} copies; pass the same options, or none"
            );
            return Err(Error::new(Code::State, text));
        }
        (open.name, open.handles, open.parked_until, open.offered_until) = (name.into(), open.handles + 1, None, None);
        self.finish(now, out);
        Ok(())
    }

    /// Closes a handle. After the last one, other members take the entries in the background.
    pub fn close_cache(&mut self, now: Now, id: CollectionId, out: &mut Outbox) {
        if let Some(open) = self.caches.open.get_mut(&id) {
            open.handles = open.handles.saturating_sub(1);
            self.finish(now, out);
        }
    }

    /// The settings of a cache that the application has open.
    pub fn cache_settings(&self, id: CollectionId) -> Option<Settings> {
        self.caches.open.get(&id).filter(|open| open.handles > 0).map(|open| open.cache.settings())
    }

    pub fn cache_stats(&self, id: CollectionId) -> Option<Stats> {
        self.caches.open.get(&id).map(|open| open.cache.stats())
    }

    /// The caches that the application has open.
    pub fn open_caches(&self) -> impl Iterator<Item = (&str, Stats)> {
        self.caches.open.values().filter(|open| open.handles > 0).map(|open| (&*open.name, open.cache.stats()))
    }

    pub fn has_cached_entries(&self) -> bool {
        self.caches.open.values().any(|open| open.cache.stats().entries > 0)
    }

    /// From now on, a cache that ends without another owner keeps its entries for [`Engine::take_ended_caches`], instead
    /// of parking them.
    pub fn keep_ended_caches(&mut self) {
        self.caches.ended.get_or_insert_default();
    }

    pub fn take_ended_caches(&mut self) -> Vec<(CollectionId, Store)> {
        self.caches.ended.take().unwrap_or_default()
    }

    /// Identifies this node's machine, unless `cache_machine` does. Without either, only its address does.
    pub fn set_machine(&mut self, id: &str) {
        let machine = Some(digest(id.as_bytes()));
        if core::mem::replace(&mut self.caches.machine, machine) != machine {
            self.caches.version = None;
        }
    }

    /// Sets the rules of the caches that are opened from now on.
    pub fn set_cache_rules(&mut self, rules: Rules) {
        self.caches.rules = rules;
    }

    /// Starts operations, or clears the cache for `None`. Returns the ID of the [`Completion::Cached`] that follows.
    pub fn call_cache(
        &mut self,
        now: Now,
        id: CollectionId,
        operations: Option<Vec<Operation>>,
        out: &mut Outbox,
    ) -> Result<u64> {
        self.must_be_there()?;
        operations.iter().flatten().try_for_each(check)?;
        let open = self
            .caches
            .open
            .get_mut(&id)
            .ok_or_else(|| Error::new(Code::State, "the node is leaving; nothing changed"))?;
        let (call, count) = (self.caches.last_id + 1, operations.as_ref().map_or(1, Vec::len));
        if open.cache.in_flight() + count > IN_FLIGHT_MAX {
            return Err(Error::new(
                Code::Limit,
                format!("at most {IN_FLIGHT_MAX} operations can be in flight; nothing changed"),
            ));
        }
        self.caches.last_id += count.max(1) as u64;
        open.cache.call(call, operations);
        self.finish(now, out);
        Ok(call)
    }

    /// Ends a call without a completion. Returns the error for a caller that has timed out.
    pub fn cancel_cache_call(&mut self, now: Now, id: CollectionId, call: u64) -> Error {
        let awaited = self.caches.open.get_mut(&id).and_then(|open| open.cache.cancel(now.mono, call));
        self.counters.cache_calls_canceled += 1;
        let cause = match awaited.and_then(|run| self.name_of(run)) {
            Some(name) => format!("{name} did not answer in time"),
            None if !self.has_first_view() => "the node is still joining".into(),
            None => "the members have not agreed on the owners yet".into(),
        };
        Error::new(Code::Timeout, format!("{cause}; the operation may still be applied"))
    }

    pub(super) fn on_cache_packet(&mut self, now: Now, from: RunId, bytes: &[u8], out: &mut Outbox) {
        let Some((id, packet, rest)) = Packet::read(bytes) else { return self.counters.malformed += 1 };
        let id = CollectionId(id);
        // Every member answers a roll call, even a minimal one.
        if let Packet::RollCall { nonce } = packet {
            let listed = self.members.iter().map(|(_, entry)| (entry.run, self.cache_listing(id, entry)));
            let openings =
                listed.filter(|(_, it)| !it.has_ended).filter_map(|(run, it)| Some((run, it.opening?))).collect();
            self.caches.out.send(from, Packet::Roster { nonce, openings }.bytes(id.0), false);
            return self.deliver_cache_output(now, id, out);
        }
        let mut message = Some(Incoming::Cache { from, id, packet, rest });
        self.each_service(|service, engine| service.on_message(engine, now, &mut message, out));
    }

    /// Part of every turn while [`Caches::deadline`] is set.
    fn run_caches(&mut self, now: Now, out: &mut Outbox) {
        if self.must_be_there().is_err() {
            self.end_caches(now, out);
        }
        let version = self.replicas_version();
        let has_new_members = core::mem::replace(&mut self.caches.version, version) != version;
        let is_node_leaving = self.is_closing() && !self.is_awaiting_application();
        // The caches share half of `send_queue`, and each has a minimum so that none starves. Two always fit.
        // A leave has a deadline, so a sole cache then gets as much as a catch-up would.
        let (half, count) = (self.config.send_queue as u64 / 2, self.caches.open.len() as u64);
        let load = |cache: &Cache| if count > 2 { cache.bytes_in_lanes() } else { 0 };
        let mut used: u64 = self.caches.open.values().map(|open| load(&open.cache)).sum();
        let mut next = self.caches.open.keys().next().copied();
        while let Some(id) = next {
            let table = has_new_members.then(|| (self.cache_table(id), self.has_first_view(), self.location()));
            let mut rest = self.caches.open.range_mut(id..);
            let (_, open) = rest.next().expect("it was found just now");
            next = rest.next().map(|(&id, _)| id);
            table.into_iter().for_each(|(table, is_complete, location)| {
                open.cache.set_location(location);
                open.cache.on_members(now.mono, table, is_complete, &mut self.caches.out)
            });
            let is_leaving = is_node_leaving || open.handles == 0 && open.parked_until.is_none_or(|at| at <= now.mono);
            let rank = if self.config.cache_standby { Rank::Standby } else { Rank::Owner };
            open.cache.set_rank(if is_leaving { Rank::Leaving } else { rank });
            used = used.saturating_sub(load(&open.cache));
            open.cache.window = match count == 1 && is_node_leaving {
                true => half * 3 / 2,
                false => half.saturating_sub(used).clamp(half / 2 / count, half / 2),
            };
            let is_segment = |item: &LaneItem| {
                let packet =
                    Some(item.body.data()).filter(|bytes| item.body.is_under(DATA_TOPIC) && Packet::is_one(bytes));
                packet.and_then(Packet::read).is_some_and(|(cache, _, segment)| cache == id.0 && !segment.is_empty())
            };
            open.cache.step(now.mono, &|run| self.messaging.lanes.carries(run, is_segment), &mut self.caches.out);
            used += load(&open.cache);
            if is_leaving && (open.cache.has_handed_over() || !open.cache.has_owners() && !self.offer_cache(now, id)) {
                self.end_cache(now, id, out);
            }
            self.deliver_cache_output(now, id, out);
        }
        let is_freeing = self.caches.out.garbage.pop().is_some();
        self.caches.deadline =
            self.caches.open.values().map(|open| open.cache.deadline()).chain(is_freeing.then_some(now.mono)).min();
    }

    /// Closes all caches, whether or not their entries have been handed over.
    fn end_caches(&mut self, now: Now, out: &mut Outbox) {
        while let Some(&id) = self.caches.open.keys().next() {
            self.end_cache(now, id, out);
        }
    }

    fn find_or_create_cache(&mut self, now: Now, id: CollectionId, settings: Settings) -> Result<&mut OpenCache> {
        if !self.caches.open.contains_key(&id) {
            self.caches.last_id += 1;
            let mut cache = Cache::new(now.mono, (id.0, self.run(), self.caches.last_id), settings, &mut self.rng);
            cache.set_rules(self.caches.rules);
            self.caches.open.insert(
                id,
                OpenCache { cache, name: String::new(), handles: 0, parked_until: None, offered_until: None },
            );
            self.announce_caches(now).inspect_err(|_| _ = self.caches.open.remove(&id))?;
            (self.caches.version, self.caches.deadline) = (None, Some(now.mono));
        }
        Ok(self.caches.open.get_mut(&id).expect("it exists now"))
    }

    fn end_cache(&mut self, now: Now, id: CollectionId, out: &mut Outbox) {
        let Some(OpenCache { mut cache, name, .. }) = self.caches.open.remove(&id) else { return };
        add_totals(&mut self.counters, &cache.stats());
        if let Some(ended) = &mut self.caches.ended {
            ended.extend(cache.take_last_copy().map(|store| (id, store)));
        }
        cache.end(&mut self.caches.out);
        self.report_cache_losses(now, &name, out);
        self.deliver_cache_output(now, id, out);
        // This fails only after the node has left, when no announcement is needed.
        let _ = self.announce_caches(now);
    }

    /// Asks other members to park a cache that has no owners left. Returns whether to keep waiting for one.
    fn offer_cache(&mut self, now: Now, id: CollectionId) -> bool {
        let OpenCache { cache, parked_until, offered_until, .. } = &self.caches.open[&id];
        let is_kept = self.caches.ended.is_some();
        if is_kept
            || cache.stats().entries == 0
            || self.config.park_bytes == 0
            || parked_until.is_some_and(|at| at <= now.mono)
        {
            return false;
        }
        if let Some(until) = *offered_until {
            return now.mono < until;
        }
        let request = Packet::Park { max_bytes: cache.settings().max_bytes as u64 }.bytes(id.0);
        let is_free = |it: Listing| it.is_live && it.can_answer && it.opening.is_none();
        let free =
            self.members.live().filter(|(_, entry)| is_free(self.cache_listing(id, entry)) && !is_minimal(entry));
        // Prefer the youngest members, which outlast a rolling restart.
        let by_age = SortedMap::from_iter(free.map(|(_, entry)| ((entry.epoch, entry.run), entry.run)));
        by_age.values().rev().take(PARKERS).for_each(|&run| self.caches.out.send(run, request.clone(), false));
        self.caches.open.entry(id).and_modify(|open| open.offered_until = Some(now.mono + PARKING_WAIT));
        // The application may be about to open it again, with other settings.
        !by_age.is_empty() || !self.is_closing()
    }

    fn park_cache(&mut self, now: Now, id: CollectionId, max_bytes: u64) {
        let (max_bytes, until) =
            (max_bytes.min(self.parking_space() as u64) as usize, now.mono + self.config.park_time);
        if max_bytes > 0
            && self.caches.open.values().filter(|open| open.parked_until.is_some()).count() < PARKED_MAX
            && let Ok(open) = self.find_or_create_cache(now, id, Settings { max_bytes, copies: 2 })
        {
            open.parked_until = Some(until);
        }
    }

    fn location(&self) -> Location {
        let named = Some(&self.config.cache_machine).filter(|name| !name.is_empty());
        let address = match self.members.local().addr().ip().to_canonical() {
            IpAddr::V4(ip) => digest(&ip.octets()),
            IpAddr::V6(ip) => digest(&ip.octets()),
        };
        Location { machine: named.map(|name| digest(name.as_bytes())).or(self.caches.machine), address }
    }

    fn cache_table(&self, id: CollectionId) -> BTreeMap<RunId, Listing> {
        let exited = self.proven_exits().map(|run| (run, Listing { has_ended: true, ..Listing::default() }));
        let others = self.members.iter().filter(|(_, entry)| entry.run != self.run());
        exited.chain(others.map(|(_, entry)| (entry.run, self.cache_listing(id, entry)))).collect()
    }

    fn cache_listing(&self, id: CollectionId, entry: &Entry) -> Listing {
        let has_exited = self.proven_exits().any(|run| run == entry.run);
        let has_ended = entry.has_left() || has_exited || self.role_in(entry) == Role::ReadOnly;
        Listing {
            is_live: entry.is_live() && !has_ended,
            has_ended,
            has_exited,
            can_answer: entry.traits().flags & LISTS_REPLICAS != 0,
            opening: entry.metadata.collections().find(|&(open, _)| open == id).map(|(_, opening)| opening.get()),
        }
    }

    fn deliver_cache_output(&mut self, now: Now, id: CollectionId, out: &mut Outbox) {
        let mut packets = core::mem::take(&mut self.caches.out.packets);
        if self.must_be_there().is_ok() {
            self.queue_data(now, &packets, out);
        }
        packets.clear();
        self.caches.out.packets = packets;
        out.completions
            .extend(self.caches.out.finished.drain(..).map(|(id, outcomes)| Completion::Cached { id, outcomes }));
        self.counters.malformed += core::mem::take(&mut self.caches.out.malformed);
        if !self.caches.out.losses.is_empty() {
            self.report_cache_losses(
                now,
                &self.caches.open.get(&id).map(|open| open.name.clone()).unwrap_or_default(),
                out,
            );
        }
    }

    fn report_cache_losses(&mut self, now: Now, name: &str, out: &mut Outbox) {
        for loss in self.caches.out.losses.drain(..) {
            let cause = match loss {
                Loss::Pause => {
                    format!("this node did not run for {PAUSE_MAX:?} or longer; check its CPU load, or keep 2 copies")
                }
                Loss::Merge => {
                    "its members have been serving it without each other; check the network for partitions".into()
                }
                Loss::Outdated(count) => {
                    format!("the other side of a network partition may have changed those {count}; check the network")
                }
                Loss::HandOver(count) => format!(
                    "the leave timed out; no other member has confirmed {count} of them, so allow a longer timeout"
                ),
            };
            self.counters.cache_resets += 1;
            let which = if matches!(loss, Loss::Outdated(_)) { "some" } else { "its" };
            let text = format!("cache {name:?} has dropped {which} entries here, because {cause}");
            match loss {
                // It happens once per cache, and all caches end together.
                Loss::HandOver(_) => self.views.report_warning(now, Warning::Cache, text, out),
                _ => self.views.warn(now, Warning::Cache, || text, out),
            }
        }
    }
}

impl Caches {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub fn openings(&self) -> impl Iterator<Item = (CollectionId, Writer)> {
        self.open.iter().filter_map(|(&id, open)| Some((id, Writer::new(open.cache.opening())?)))
    }

    pub fn add_counters(&self, mut counters: Counters) -> Counters {
        for stats in self.open.values().map(|open| open.cache.stats()) {
            add_totals(&mut counters, &stats);
            counters.cache_entries += stats.entries;
            counters.cache_bytes += stats.bytes;
        }
        counters
    }
}

/// Part of the protocol.
fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |hash, &byte| mix(hash ^ u64::from(byte) ^ 0x100))
}

fn add_totals(counters: &mut Counters, stats: &Stats) {
    counters.cache_hits += stats.hits;
    counters.cache_misses += stats.misses;
    counters.cache_evictions += stats.evictions;
}

fn check(Operation { key, action, value }: &Operation) -> Result<()> {
    let (code, text) = match action {
        _ if key.len() > KEY_MAX => (Code::TooBig, format!("a key of {} bytes: expected at most {KEY_MAX}", key.len())),
        _ if value.len() > VALUE_MAX => {
            (Code::TooBig, format!("key {key:?}: a value of {} bytes: expected at most 16 MiB", value.len()))
        }
        Action::Acquire { window: Duration::ZERO, .. } => {
            (Code::Invalid, format!("key {key:?}: expected a window above 0"))
        }
        _ => return Ok(()),
    };
    Err(Error::new(code, text + "; nothing changed"))
}
