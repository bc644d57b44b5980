//! The member table, and SWIM's precedence rules for updates.
//!
//! The table has one entry per name, which refers to one run of that name. A run with a higher epoch is a restart, and
//! replaces the entry whatever its state. Updates about a lower epoch are stale. Within a run, SWIM §4.2 orders updates
//! by incarnation:
//!
//! | known ↓, news → | Alive i' | Suspect i' | Dead i' | Left i' |
//! |---|---|---|---|---|
//! | Alive i | i' > i | i' ≥ i | i' ≥ i | i' ≥ i |
//! | Suspect i | i' > i | i' > i (equal: one more accuser) | i' ≥ i | i' ≥ i |
//! | Dead i | i' > i | never | i' > i | i' ≥ i |
//! | Left i | i' > i | never | i' > i | i' > i |
//!
//! Departure from SWIM §4.2, where Confirm is final: a member that was wrongly declared dead recovers by raising its
//! incarnation, because a false positive must not force a restart. The same applies to a member that is wrongly
//! reported to have left. A member that has really left never raises its incarnation again.
//!
//! `entry` defines the per-member state, and `index` the hash index.

mod entry;
mod index;

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::hash::Hasher;
use core::net::SocketAddr;

use siphasher::sip::SipHasher13;

use self::entry::Packed;
pub use self::entry::{Arrival, Entry, Rtt, entry};
use self::index::{Index, SLOT_BITS};
use bruit_base::id::{Incarnation, Peer, RunId};
use bruit_base::rng::{Rng, mix};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::BUCKET_BITS_MAX;

/// How an update about a run compares with the known state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The update overrides the known state.
    News,
    /// The update repeats the known state, at most with an additional accuser.
    Known,
    /// The known state overrides the update.
    Stale,
}

/// SWIM §4.2's order, as in the table above.
pub fn ruling(known: (MemberState, Incarnation), told: (MemberState, Incarnation)) -> Ruling {
    use MemberState::{Alive, Dead, Left, Suspect};
    let ((status, i), (told, j)) = (known, told);
    match (status, told) {
        (Alive, Suspect) | (Alive | Suspect, Dead) | (Alive | Suspect | Dead, Left) if j == i => Ruling::News,
        (Dead | Left, Suspect) => Ruling::Stale,
        _ if j > i => Ruling::News,
        _ if j == i && status == told => Ruling::Known,
        _ => Ruling::Stale,
    }
}

/// A position on the ring, which orders the live members by a hash of their run ids. It packs a slot with the top bits
/// of that hash, so most lookups avoid reading the entry, which in a large table is always a cache miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place(u32);

/// The largest configurable table size.
pub const MEMBERS_MAX: usize = 1 << SLOT_BITS;

/// A place records which of the ring's 2^12 segments it is in.
pub const PART_BITS: u32 = 32 - SLOT_BITS;

impl Place {
    fn new(run: RunId, slot: u32) -> Place {
        Place(part(run) << SLOT_BITS | slot)
    }

    pub fn slot(self) -> u32 {
        self.0 & ((1 << SLOT_BITS) - 1)
    }

    pub fn part(self) -> u32 {
        self.0 >> SLOT_BITS
    }
}

/// The ring segment of a run. It is the same on every node.
pub fn part(run: RunId) -> u32 {
    (mix(run.get()) >> (64 - PART_BITS)) as u32
}

/// The metadata size, in bytes, that each member may always use. Most members use less.
const META_FREE: usize = 1 << 10;

/// The shared quota for metadata beyond that: this much per member of the table's capacity, and at least `META_LEAST`.
const META_EACH: usize = 4 << 10;
const META_LEAST: usize = 64 << 20;

#[derive(Debug)]
pub struct Members {
    slots: Vec<Option<Entry>>,
    /// Empty slots, with the generation that their next entry will have.
    free: Vec<Peer>,
    by_run: Index,
    by_name: Index,
    /// The live members. Nodes with the same members have the same ring.
    ring: Vec<Place>,
    /// This node's index in `ring`.
    rank: usize,
    /// The slots of members that are dead or have left, in order.
    gone: Vec<u32>,
    key: (u64, u64),
    max: usize,
    me: Peer,
    /// The used part of the shared metadata quota, in bytes.
    meta: usize,
    declined: u64,
    replicas_version: u64,
    rosters_version: u64,
    stores_version: u64,
    /// Some listed member, now or earlier, does not accept datagrams.
    has_stream_only: bool,
    fingerprint: u64,
    /// The fingerprint's partial sums, by bucket.
    sums: [u32; 1 << BUCKET_BITS_MAX],
}

impl Members {
    /// A table that lists only this node.
    pub fn new(me: Entry, key: (u64, u64), max: usize) -> Members {
        let mut members = Members {
            slots: Vec::new(),
            free: Vec::new(),
            by_run: Index::default(),
            by_name: Index::default(),
            ring: Vec::new(),
            rank: 0,
            gone: Vec::new(),
            key,
            max: max.min(MEMBERS_MAX),
            me: Peer { slot: 0, generation: 0 },
            meta: 0,
            declined: 0,
            replicas_version: 0,
            rosters_version: 0,
            stores_version: 0,
            has_stream_only: false,
            fingerprint: 0,
            sums: [0; 1 << BUCKET_BITS_MAX],
        };
        members.insert(me);
        members
    }

    pub fn me(&self) -> Peer {
        self.me
    }

    #[inline]
    pub fn local(&self) -> &Entry {
        self.get(self.me).expect("we are always in our own table")
    }

    #[inline]
    pub fn get(&self, peer: Peer) -> Option<&Entry> {
        self.slots.get(peer.slot as usize)?.as_ref().filter(|e| e.generation == peer.generation)
    }

    /// Applies `change` to an entry, and updates the fingerprint, the sums and the ring.
    pub fn update<T>(&mut self, peer: Peer, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let entry = self.slots.get_mut(peer.slot as usize)?.as_mut().filter(|e| e.generation == peer.generation)?;
        let (was, was_live, before) = (entry.run, entry.is_live(), summand(entry));
        let (weight, was_replica) = (quota_use(entry), entry.metadata.is_replica());
        let result = change(entry);
        if peer != self.me {
            self.meta -= weight;
            (self.meta, self.declined) = charge_metadata(entry, self.max, self.meta, self.declined);
        }
        self.has_stream_only |= !entry.takes_datagrams();
        let (is, is_live, after) = (entry.run, entry.is_live(), summand(entry));
        if (was, was_live, before) != (is, is_live, after) || entry.has_left() {
            let is_news = (was, was_live) != (is, is_live) || entry.has_left();
            self.replicas_version += u64::from(is_news || was_replica || entry.metadata.is_replica());
            self.rosters_version += u64::from(entry.metadata.voters().is_some());
            self.stores_version += u64::from(self.stores_version > 0 && is_news || entry.metadata.stores().is_some());
        }
        if (was, before) != (is, after) {
            self.count(was, before.wrapping_neg());
            self.count(is, after);
        }
        if was != is {
            self.unindex_run(was, peer.slot);
            self.index_run(is, peer.slot);
        }
        if (was, was_live) != (is, is_live) {
            self.unlist(peer.slot, was, was_live);
            self.list(peer.slot, is, is_live);
        }
        Some(result)
    }

    /// Returns an entry for changing fields that neither the fingerprint nor an index covers: the round-trip time, and
    /// when the member was last seen alive.
    pub fn note(&mut self, peer: Peer) -> Option<&mut Entry> {
        self.slots.get_mut(peer.slot as usize)?.as_mut().filter(|e| e.generation == peer.generation)
    }

    #[inline]
    pub fn find(&self, run: RunId) -> Option<Peer> {
        let slot = self.by_run.find(hash_run(self.key, run), |s| entry_in(&self.slots, s).run == run)?;
        Some(self.at(slot).0)
    }

    /// Whether the run accepts datagrams, according to its record.
    #[inline]
    pub fn takes_datagrams(&self, run: RunId) -> bool {
        // In most clusters this avoids the lookup.
        !self.has_stream_only || self.find(run).and_then(|peer| self.get(peer)).is_none_or(Entry::takes_datagrams)
    }

    pub fn find_name(&self, name: &str) -> Option<Peer> {
        let slot = self.by_name.find(hash_name(self.key, name), |s| *entry_in(&self.slots, s).name == *name)?;
        Some(self.at(slot).0)
    }

    /// Adds an entry. Returns `None` if the name or the run is already listed, or if the table is full: exceeding
    /// `max_members` is a configuration error, and a peer that invents members must not exhaust this node's memory.
    pub fn insert(&mut self, entry: Entry) -> Option<Peer> {
        let (run, is_live) = (entry.run, entry.is_live());
        let peer = self.store(entry)?;
        self.list(peer.slot, run, is_live);
        Some(peer)
    }

    /// Bulk-inserts at least `least` entries, with one sort and one allocation. Returns the number inserted.
    pub fn insert_all(&mut self, least: usize, entries: impl Iterator<Item = Entry>) -> usize {
        let before = self.listed();
        let more = least.min(self.max.saturating_sub(before));
        self.slots.reserve_exact(more.saturating_sub(self.free.len()));
        self.ring.reserve_exact(more);
        let (slots, key) = (&self.slots, self.key);
        self.by_run.reserve(more, |s| hash_run(key, entry_in(slots, s).run));
        self.by_name.reserve(more, |s| hash_name(key, &entry_in(slots, s).name));
        for entry in entries {
            let (run, is_live) = (entry.run, entry.is_live());
            match self.store(entry) {
                Some(peer) if is_live => self.ring.push(Place::new(run, peer.slot)),
                Some(peer) => self.gone.push(peer.slot),
                None => {}
            }
        }
        let slots = &self.slots;
        let key = |p: &Place| mix(entry_in(slots, p.slot()).run.get());
        self.ring.sort_unstable_by(|a, b| a.part().cmp(&b.part()).then_with(|| key(a).cmp(&key(b))));
        self.gone.sort_unstable();
        self.rank = self.place(self.me.slot, self.local().run);
        self.listed() - before
    }

    pub fn remove(&mut self, peer: Peer) -> Option<Entry> {
        self.get(peer)?;
        let entry = self.slots[peer.slot as usize].take()?;
        self.replicas_version += 1;
        self.count(entry.run, summand(&entry).wrapping_neg());
        self.meta -= quota_use(&entry);
        self.unlist(peer.slot, entry.run, entry.is_live());
        let (slots, key) = (&self.slots, self.key);
        self.by_name.remove(hash_name(key, &entry.name), peer.slot, |s| hash_name(key, &entry_in(slots, s).name));
        self.unindex_run(entry.run, peer.slot);
        self.free.push(Peer { generation: peer.generation.wrapping_add(1), ..peer });
        Some(entry)
    }

    /// All entries, in slot order.
    pub fn iter(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.from_slot(0)
    }

    /// The entries starting at slot `first`, which serves as the cursor of a table pull.
    pub fn from_slot(&self, first: u32) -> impl Iterator<Item = (Peer, &Entry)> {
        self.slots.iter().enumerate().skip(first as usize).filter_map(|(slot, e)| {
            let e = e.as_ref()?;
            Some((Peer { slot: slot as u32, generation: e.generation }, e))
        })
    }

    /// The live members, in ring order.
    pub fn live(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.ring.iter().map(|p| self.at(p.slot()))
    }

    /// The members that are dead or have left, in slot order.
    pub fn gone(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.gone.iter().map(|&s| self.at(s))
    }

    /// The number of slots, used or free. Every peer's slot is below it.
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    /// The number of entries, in any state.
    pub fn listed(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether a live member or this node has the address. Scans the whole table.
    pub fn is_at(&self, addr: SocketAddr) -> bool {
        let addr = Packed::from(addr);
        self.slots.iter().flatten().any(|e| e.addr == addr && e.is_live())
    }

    /// The number of live members, including this node.
    pub fn live_len(&self) -> usize {
        self.ring.len()
    }

    /// The place `steps` ahead of this node on the ring.
    pub fn ahead(&self, steps: usize) -> Option<Place> {
        Some(self.ring[(self.rank + steps).checked_rem(self.ring.len())?])
    }

    /// The ring distance from a live member to this node.
    pub fn steps_from(&self, run: RunId) -> Option<usize> {
        let peer = self.find(run).filter(|peer| self.at(peer.slot).1.is_live())?;
        Some((self.rank + self.ring.len() - self.place(peer.slot, run)) % self.ring.len())
    }

    /// The member at a place. The place must come from the current ring; compare fingerprints to check that.
    pub fn standing_at(&self, place: Place) -> Option<(Peer, &Entry)> {
        let entry = self.slots.get(place.slot() as usize)?.as_ref()?;
        Some((Peer { slot: place.slot(), generation: entry.generation }, entry))
    }

    /// A sum of the hashes of each live member's run, epoch, incarnation and metadata version, so equal tables have
    /// equal fingerprints. Suspicions are excluded because they are transient, and dead members because each node
    /// forgets them on its own schedule.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Samples up to `k` distinct live members, excluding this node and those for which `skip` is true.
    pub fn draw(&self, rng: &mut Rng, k: usize, skip: impl Fn(&Entry) -> bool, each: impl FnMut(Peer, &Entry)) {
        // Nearly all callers want only a few, and should not pay for a large buffer.
        match k {
            ..=DRAW_FEW => self.draw_among::<{ 4 * DRAW_FEW }>(rng, k, skip, each),
            _ => self.draw_among::<{ 4 * DRAW_MAX }>(rng, k.min(DRAW_MAX), skip, each),
        }
    }

    fn draw_among<const ROOM: usize>(
        &self,
        rng: &mut Rng,
        k: usize,
        skip: impl Fn(&Entry) -> bool,
        mut each: impl FnMut(Peer, &Entry),
    ) {
        let n = self.ring.len();
        let mut taken = 0;
        let mut offer = |place: Place| {
            let (peer, entry) = self.at(place.slot());
            if taken < k && peer != self.me && !skip(entry) {
                taken += 1;
                each(peer, entry);
            }
            taken < k
        };
        // Shuffle a small table. In a large one, draw at random and reject duplicates.
        let mut drawn = [Place(u32::MAX); ROOM];
        if n <= drawn.len() {
            drawn[..n].copy_from_slice(&self.ring);
            for i in 0..n {
                drawn.swap(i, i + rng.index(n - i));
                if !offer(drawn[i]) {
                    return;
                }
            }
            return;
        }
        for i in 0..drawn.len() {
            let place = self.ring[rng.index(n)];
            if drawn[..i].contains(&place) {
                continue;
            }
            drawn[i] = place;
            if !offer(place) {
                return;
            }
        }
    }

    /// The member that died or left the longest ago, which a full table evicts.
    pub fn oldest_gone(&self) -> Option<Peer> {
        self.gone().filter(|&(peer, _)| peer != self.me).min_by_key(|(_, e)| e.since).map(|(p, _)| p)
    }

    /// The number of times that a member's metadata exceeded the quota.
    pub fn declined(&self) -> u64 {
        self.declined
    }

    /// Changes when a member joins or leaves, and on any change to a member that has collections open.
    pub fn replicas_version(&self) -> u64 {
        self.replicas_version
    }

    /// Changes when the markers of the declared stores may have changed. 0 if no member has published one.
    pub fn stores_version(&self) -> u64 {
        self.stores_version
    }

    /// Changes when a member's published roster of voters may have changed. 0 if no member has published one.
    pub fn rosters_version(&self) -> u64 {
        self.rosters_version
    }

    pub fn is_full(&self) -> bool {
        self.listed() >= self.max
    }

    /// The sums of the live members, for each of `2^bits` buckets of runs.
    pub fn sums(&self, bits: u32, sums: &mut [u32]) {
        for (sum, parts) in sums.iter_mut().zip(self.sums.chunks_exact(1 << (BUCKET_BITS_MAX - bits))) {
            *sum = parts.iter().fold(0, |sum, part| sum.wrapping_add(*part));
        }
    }

    /// The live members in one of `2^bits` buckets, each of which is a segment of the ring.
    pub fn in_bucket(&self, bits: u32, which: u32) -> impl Iterator<Item = (Peer, &Entry)> {
        let bucket = move |place: &Place| place.part() >> (PART_BITS - bits);
        let first = self.ring.partition_point(|place| bucket(place) < which);
        self.ring[first..].iter().take_while(move |&place| bucket(place) == which).map(|place| self.at(place.slot()))
    }

    #[inline]
    fn at(&self, slot: u32) -> (Peer, &Entry) {
        let entry = entry_in(&self.slots, slot);
        (Peer { slot, generation: entry.generation }, entry)
    }

    /// Stores an entry in a slot and indexes it by name and run. The caller must add it to `ring` or `gone`.
    fn store(&mut self, mut entry: Entry) -> Option<Peer> {
        let (slots, key) = (&self.slots, self.key);
        let (by_name, by_run) = (hash_name(key, &entry.name), hash_run(key, entry.run));
        let is_known = self.by_run.find(by_run, |s| entry_in(slots, s).run == entry.run).is_some()
            || self.by_name.find(by_name, |s| entry_in(slots, s).name == entry.name).is_some();
        if is_known || self.is_full() {
            return None;
        }
        let peer = self.free.pop().unwrap_or_else(|| {
            reserve_one(&mut self.slots);
            self.slots.push(None);
            Peer { slot: (self.slots.len() - 1) as u32, generation: 0 }
        });
        let slots = &self.slots;
        self.by_name.insert(by_name, peer.slot, |s| hash_name(key, &entry_in(slots, s).name));
        self.by_run.insert(by_run, peer.slot, |s| hash_run(key, entry_in(slots, s).run));
        entry.generation = peer.generation;
        self.has_stream_only |= !entry.takes_datagrams();
        self.replicas_version += 1;
        self.rosters_version += u64::from(entry.metadata.voters().is_some());
        self.stores_version += u64::from(self.stores_version > 0 || entry.metadata.stores().is_some());
        (self.meta, self.declined) = charge_metadata(&mut entry, self.max, self.meta, self.declined);
        self.count(entry.run, summand(&entry));
        self.slots[peer.slot as usize] = Some(entry);
        Some(peer)
    }

    /// Adds to the fingerprint and to the sum of the run's bucket.
    fn count(&mut self, run: RunId, summand: u64) {
        self.fingerprint = self.fingerprint.wrapping_add(summand);
        let sum = &mut self.sums[bucket(run, BUCKET_BITS_MAX) as usize];
        *sum = sum.wrapping_add(summand as u32);
    }

    fn list(&mut self, slot: u32, run: RunId, is_live: bool) {
        if !is_live {
            let at = self.gone.partition_point(|&s| s < slot);
            self.gone.insert(at, slot);
            return;
        }
        let at = self.place(slot, run);
        reserve_one(&mut self.ring);
        self.ring.insert(at, Place::new(run, slot));
        if slot == self.me.slot {
            self.rank = at;
        } else if at <= self.rank {
            self.rank += 1;
        }
    }

    fn unlist(&mut self, slot: u32, run: RunId, was_live: bool) {
        if !was_live {
            self.gone.retain(|&s| s != slot);
            return;
        }
        let at = self.place(slot, run);
        debug_assert_eq!(self.ring[at], Place::new(run, slot));
        self.ring.remove(at);
        if at < self.rank {
            self.rank -= 1;
        }
    }

    /// The run's index in the ring, or its insertion point. Does not read the entry in `slot`, which may hold another
    /// run by now.
    fn place(&self, slot: u32, run: RunId) -> usize {
        let key = |run: RunId| mix(run.get());
        self.ring.partition_point(|p| match p.part().cmp(&part(run)) {
            Ordering::Equal => p.slot() != slot && key(entry_in(&self.slots, p.slot()).run) < key(run),
            order => order.is_lt(),
        })
    }

    fn index_run(&mut self, run: RunId, slot: u32) {
        let (slots, key) = (&self.slots, self.key);
        self.by_run.insert(hash_run(key, run), slot, |s| hash_run(key, entry_in(slots, s).run));
    }

    fn unindex_run(&mut self, run: RunId, slot: u32) {
        let (slots, key) = (&self.slots, self.key);
        self.by_run.remove(hash_run(key, run), slot, |s| hash_run(key, entry_in(slots, s).run));
    }
}

/// The addresses that lookups will read, computed without reading them. The simulator prefetches these.
impl Members {
    pub fn slot(&self, slot: u32) -> Option<&Option<Entry>> {
        self.slots.get(slot as usize)
    }

    pub fn cell_of(&self, run: RunId) -> *const u8 {
        self.by_run.home(hash_run(self.key, run))
    }

    #[inline]
    pub fn likely_slot(&self, run: RunId) -> Option<u32> {
        self.by_run.find(hash_run(self.key, run), |_| true)
    }

    pub fn address_of_place(&self, steps: usize) -> *const u8 {
        self.ring.as_ptr().wrapping_add((self.rank + steps) % self.ring.len().max(1)).cast()
    }
}

/// The entry in a slot that an index refers to.
#[inline]
fn entry_in(slots: &[Option<Entry>], slot: u32) -> &Entry {
    slots[slot as usize].as_ref().expect("indexed slots are taken")
}

/// Reserves space for one more element. Grows by an eighth instead of doubling, because the table dominates a node's
/// memory.
fn reserve_one<T>(table: &mut Vec<T>) {
    if table.len() == table.capacity() {
        table.reserve_exact((table.len() / 8).max(8));
    }
}

/// The maximum size of a `draw`, which is the largest gossip fanout.
pub const DRAW_MAX: usize = 50;

/// Draws of up to this size use a smaller buffer.
pub const DRAW_FEW: usize = 16;

/// The run's digest bucket, out of `2^bits`. Each bucket is a segment of the ring.
fn bucket(run: RunId, bits: u32) -> u32 {
    part(run) >> (PART_BITS - bits)
}

const _: () = assert!(BUCKET_BITS_MAX <= PART_BITS);

fn summand(entry: &Entry) -> u64 {
    if !entry.is_live() {
        return 0;
    }
    let life = mix(entry.run.get() ^ entry.epoch.0);
    mix(mix(life ^ entry.incarnation.0) ^ entry.metadata.version().0)
}

/// The member's share of the metadata quota.
fn quota_use(entry: &Entry) -> usize {
    entry.metadata.weight().saturating_sub(META_FREE)
}

/// Charges an entry's metadata to the shared quota, or declines it if it does not fit. Returns the new usage and the
/// new count of declines.
fn charge_metadata(entry: &mut Entry, members: usize, others: usize, declined: u64) -> (usize, u64) {
    let (weight, most) = (quota_use(entry), (members * META_EACH).max(META_LEAST));
    if weight == 0 || others + weight <= most {
        return (others + weight, declined);
    }
    entry.metadata.decline();
    (others, declined + 1)
}

fn hash_run(key: (u64, u64), run: RunId) -> u64 {
    mix(run.get() ^ key.0)
}

fn hash_name(key: (u64, u64), name: &str) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(key.0, key.1);
    hasher.write(name.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests;
