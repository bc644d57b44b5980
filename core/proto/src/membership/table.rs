//! The member table, and SWIM's rule for which news overrides which.
//!
//! There is one entry per name. Its run says which start of that name is meant: a run with a higher epoch replaces the
//! entry, whatever its state (a restart), and news of a lower one is outdated. Within one run SWIM §4.2 decides by
//! incarnation:
//!
//! | known ↓, news → | Alive i' | Suspect i' | Dead i' | Left i' |
//! |---|---|---|---|---|
//! | Alive i | i' > i | i' ≥ i | i' ≥ i | i' ≥ i |
//! | Suspect i | i' > i | i' > i (equal: one more accuser) | i' ≥ i | i' ≥ i |
//! | Dead i | i' > i | never | i' > i | i' ≥ i |
//! | Left i | i' > i | never | i' > i | i' > i |
//!
//! Departure from SWIM §4.2, where Confirm is final: a member that was declared dead by mistake comes back by raising
//! its incarnation, because a false claim must not require a restart. The same holds for a member that is said to have
//! left and has not. A member that has really left does not raise its incarnation any more.
//!
//! This file has the rule and the table. `entry` has what the table keeps of each member, and `index` finds entries.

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
use crate::id::{Incarnation, Peer, RunId};
use crate::rng::{Rng, mix};
use crate::view::MemberState;
use crate::wire::frame::BUCKET_BITS_MAX;

/// What a piece of news about a run means, compared with what is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// It overrides what was known.
    News,
    /// It says what is known already. At most it has a further accuser.
    Known,
    /// It is outdated: what is known overrides it.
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

/// A place on the ring. Live members stand there in the order of a hash of their runs. A place is a slot with the
/// highest bits of that hash. Most look-ups need no more than that, so they need not read the entry, which is never in
/// the cache if the table is large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place(u32);

/// The highest number of members that a configuration may ask for.
pub const MEMBERS_MAX: usize = 1 << SLOT_BITS;

/// A place tells in which of 2^12 parts of the ring it is.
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

/// The part of the ring in which a run stands. It is the same on every node.
pub fn part(run: RunId) -> u32 {
    (mix(run.get()) >> (64 - PART_BITS)) as u32
}

/// For how many bytes of each member's metadata there is always room. Most members have no more.
const META_FREE: usize = 1 << 10;

/// How much the metadata of all other members may take together beyond that: this much for each member that the table
/// may have, and at least `META_LEAST`.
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
    /// This node's own place on it.
    rank: usize,
    /// The slots of members that are dead or have left, in order.
    gone: Vec<u32>,
    key: (u64, u64),
    max: usize,
    me: Peer,
    /// How many bytes the metadata of other members takes beyond `META_FREE` of each.
    meta: usize,
    declined: u64,
    replicas_version: u64,
    rosters_version: u64,
    /// A member was listed that takes no datagrams.
    has_streamers: bool,
    fingerprint: u64,
    /// The sums of the fingerprint, by bucket.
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
            has_streamers: false,
            fingerprint: 0,
            sums: [0; 1 << BUCKET_BITS_MAX],
        };
        members.insert(me);
        members
    }

    pub fn me(&self) -> Peer {
        self.me
    }

    pub fn local(&self) -> &Entry {
        self.get(self.me).expect("we are always in our own table")
    }

    pub fn get(&self, peer: Peer) -> Option<&Entry> {
        self.slots.get(peer.slot as usize)?.as_ref().filter(|e| e.generation == peer.generation)
    }

    /// Changes an entry through `change`, and keeps fingerprint, sums and ring correct.
    pub fn update<T>(&mut self, peer: Peer, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let entry = self.slots.get_mut(peer.slot as usize)?.as_mut().filter(|e| e.generation == peer.generation)?;
        let (was, was_live, before) = (entry.run, entry.is_live(), summand(entry));
        let (weight, was_replica) = (heavy(entry), entry.metadata.is_replica());
        let result = change(entry);
        if peer != self.me {
            self.meta -= weight;
            (self.meta, self.declined) = shelve(entry, self.max, self.meta, self.declined);
        }
        self.has_streamers |= !entry.takes_datagrams();
        let (is, is_live, after) = (entry.run, entry.is_live(), summand(entry));
        if (was, was_live, before) != (is, is_live, after) || entry.has_left() {
            let is_news = (was, was_live) != (is, is_live) || entry.has_left();
            self.replicas_version += u64::from(is_news || was_replica || entry.metadata.is_replica());
            self.rosters_version += u64::from(entry.metadata.voters().is_some());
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

    /// Changes fields that neither the fingerprint nor an index depends on: the round-trip time, and when the member
    /// was last known to be alive.
    pub fn note(&mut self, peer: Peer) -> Option<&mut Entry> {
        self.slots.get_mut(peer.slot as usize)?.as_mut().filter(|e| e.generation == peer.generation)
    }

    #[inline]
    pub fn find(&self, run: RunId) -> Option<Peer> {
        let slot = self.by_run.find(hash_run(self.key, run), |s| seated(&self.slots, s).run == run)?;
        Some(self.at(slot).0)
    }

    /// Whether datagrams reach that run, as far as its record says.
    pub fn takes_datagrams(&self, run: RunId) -> bool {
        // In most clusters this saves looking the member up.
        !self.has_streamers || self.find(run).and_then(|peer| self.get(peer)).is_none_or(Entry::takes_datagrams)
    }

    pub fn find_name(&self, name: &str) -> Option<Peer> {
        let slot = self.by_name.find(hash_name(self.key, name), |s| *seated(&self.slots, s).name == *name)?;
        Some(self.at(slot).0)
    }

    /// `None` if the table is full. A cluster larger than `max_members` is a configuration error, and a peer that
    /// invents members must not take this node's memory. Also `None` if the name or the run is listed already.
    pub fn insert(&mut self, entry: Entry) -> Option<Peer> {
        let (run, is_live) = (entry.run, entry.is_live());
        let peer = self.seat(entry)?;
        self.list(peer.slot, run, is_live);
        Some(peer)
    }

    /// Inserts many entries, of which there are at least `least`: sorts once, and allocates once. Returns how many were
    /// inserted.
    pub fn insert_all(&mut self, least: usize, entries: impl Iterator<Item = Entry>) -> usize {
        let before = self.listed();
        let more = least.min(self.max.saturating_sub(before));
        self.slots.reserve_exact(more.saturating_sub(self.free.len()));
        self.ring.reserve_exact(more);
        let (slots, key) = (&self.slots, self.key);
        self.by_run.reserve(more, |s| hash_run(key, seated(slots, s).run));
        self.by_name.reserve(more, |s| hash_name(key, &seated(slots, s).name));
        for entry in entries {
            let (run, is_live) = (entry.run, entry.is_live());
            match self.seat(entry) {
                Some(peer) if is_live => self.ring.push(Place::new(run, peer.slot)),
                Some(peer) => self.gone.push(peer.slot),
                None => {}
            }
        }
        let slots = &self.slots;
        let key = |p: &Place| mix(seated(slots, p.slot()).run.get());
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
        self.meta -= heavy(&entry);
        self.unlist(peer.slot, entry.run, entry.is_live());
        let (slots, key) = (&self.slots, self.key);
        self.by_name.remove(hash_name(key, &entry.name), peer.slot, |s| hash_name(key, &seated(slots, s).name));
        self.unindex_run(entry.run, peer.slot);
        self.free.push(Peer { generation: peer.generation.wrapping_add(1), ..peer });
        Some(entry)
    }

    /// All entries, in slot order.
    pub fn iter(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.from_slot(0)
    }

    /// Entries from a slot on. The slot is the cursor of a table transfer.
    pub fn from_slot(&self, first: u32) -> impl Iterator<Item = (Peer, &Entry)> {
        self.slots.iter().enumerate().skip(first as usize).filter_map(|(slot, e)| {
            let e = e.as_ref()?;
            Some((Peer { slot: slot as u32, generation: e.generation }, e))
        })
    }

    /// The live members, in the order of the ring.
    pub fn live(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.ring.iter().map(|p| self.at(p.slot()))
    }

    /// The members that are dead or have left, in slot order.
    pub fn gone(&self) -> impl Iterator<Item = (Peer, &Entry)> {
        self.gone.iter().map(|&s| self.at(s))
    }

    /// How many slots there are, used or empty. Every peer's slot is below that.
    pub fn slots(&self) -> usize {
        self.slots.len()
    }

    /// How many entries there are, in any state.
    pub fn listed(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether a live member, or this node, has that address. Looks at every slot.
    pub fn is_at(&self, addr: SocketAddr) -> bool {
        let addr = Packed::from(addr);
        self.slots.iter().flatten().any(|e| e.addr == addr && e.is_live())
    }

    /// How many members are live, this node included.
    pub fn live_len(&self) -> usize {
        self.ring.len()
    }

    /// The place that is `steps` after this node's own on the ring.
    pub fn ahead(&self, steps: usize) -> Option<Place> {
        Some(self.ring[(self.rank + steps).checked_rem(self.ring.len())?])
    }

    /// How many steps this node's place on the ring is after that of a live member.
    pub fn steps_from(&self, run: RunId) -> Option<usize> {
        let peer = self.find(run).filter(|peer| self.at(peer.slot).1.is_live())?;
        Some((self.rank + self.ring.len() - self.place(peer.slot, run)) % self.ring.len())
    }

    /// The member at a place. The place must be of the ring as it is now; the fingerprint tells.
    pub fn standing_at(&self, place: Place) -> Option<(Peer, &Entry)> {
        let entry = self.slots.get(place.slot() as usize)?.as_ref()?;
        Some((Peer { slot: place.slot(), generation: entry.generation }, entry))
    }

    /// Equal tables of live members have equal fingerprints. It sums hashes of (run, epoch, incarnation, metadata
    /// version). Suspicions do not count, because they pass. Dead members do not count, because each node forgets them
    /// in its own time.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Up to `k` different random live members, except this node and those for which `skip` is true.
    pub fn draw(&self, rng: &mut Rng, k: usize, skip: impl Fn(&Entry) -> bool, each: impl FnMut(Peer, &Entry)) {
        // Nearly all callers want few, and should not pay for memory for many.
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
        // In a small table all members are shuffled. In a large one members are drawn at random, and drawn again if
        // they come twice.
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

    /// The member that has been dead or gone for the longest. It makes room in a full table.
    pub fn oldest_gone(&self) -> Option<Peer> {
        self.gone().filter(|&(peer, _)| peer != self.me).min_by_key(|(_, e)| e.since).map(|(p, _)| p)
    }

    /// How often there was no room for a member's metadata.
    pub fn declined(&self) -> u64 {
        self.declined
    }

    /// Changes when a member comes or goes, and with any change of one that has collections open.
    pub fn replicas_version(&self) -> u64 {
        self.replicas_version
    }

    /// Changes when a member may say something new about who votes. 0: none has said anything.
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

    /// The live members in one of `2^bits` buckets: a part of the ring.
    pub fn in_bucket(&self, bits: u32, which: u32) -> impl Iterator<Item = (Peer, &Entry)> {
        let bucket = move |place: &Place| place.part() >> (PART_BITS - bits);
        let first = self.ring.partition_point(|place| bucket(place) < which);
        self.ring[first..].iter().take_while(move |&place| bucket(place) == which).map(|place| self.at(place.slot()))
    }

    fn at(&self, slot: u32) -> (Peer, &Entry) {
        let entry = seated(&self.slots, slot);
        (Peer { slot, generation: entry.generation }, entry)
    }

    /// Puts an entry into a slot, and into the indexes by name and run. The caller has to add it to `ring` or `gone`.
    fn seat(&mut self, mut entry: Entry) -> Option<Peer> {
        let (slots, key) = (&self.slots, self.key);
        let (by_name, by_run) = (hash_name(key, &entry.name), hash_run(key, entry.run));
        let is_known = self.by_run.find(by_run, |s| seated(slots, s).run == entry.run).is_some()
            || self.by_name.find(by_name, |s| seated(slots, s).name == entry.name).is_some();
        if is_known || self.is_full() {
            return None;
        }
        let peer = self.free.pop().unwrap_or_else(|| {
            make_room(&mut self.slots);
            self.slots.push(None);
            Peer { slot: (self.slots.len() - 1) as u32, generation: 0 }
        });
        let slots = &self.slots;
        self.by_name.insert(by_name, peer.slot, |s| hash_name(key, &seated(slots, s).name));
        self.by_run.insert(by_run, peer.slot, |s| hash_run(key, seated(slots, s).run));
        entry.generation = peer.generation;
        self.has_streamers |= !entry.takes_datagrams();
        self.replicas_version += 1;
        self.rosters_version += u64::from(entry.metadata.voters().is_some());
        (self.meta, self.declined) = shelve(&mut entry, self.max, self.meta, self.declined);
        self.count(entry.run, summand(&entry));
        self.slots[peer.slot as usize] = Some(entry);
        Some(peer)
    }

    /// Adds to the sums of the live members.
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
        make_room(&mut self.ring);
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

    /// The position on the ring of that run, or where it would be. The entry in `slot` is not read, because it may have
    /// another run by now.
    fn place(&self, slot: u32, run: RunId) -> usize {
        let key = |run: RunId| mix(run.get());
        self.ring.partition_point(|p| match p.part().cmp(&part(run)) {
            Ordering::Equal => p.slot() != slot && key(seated(&self.slots, p.slot()).run) < key(run),
            order => order.is_lt(),
        })
    }

    fn index_run(&mut self, run: RunId, slot: u32) {
        let (slots, key) = (&self.slots, self.key);
        self.by_run.insert(hash_run(key, run), slot, |s| hash_run(key, seated(slots, s).run));
    }

    fn unindex_run(&mut self, run: RunId, slot: u32) {
        let (slots, key) = (&self.slots, self.key);
        self.by_run.remove(hash_run(key, run), slot, |s| hash_run(key, seated(slots, s).run));
    }
}

/// Where look-ups will read, found without reading there. The simulator loads these places in advance.
impl Members {
    pub fn slot(&self, slot: u32) -> Option<&Option<Entry>> {
        self.slots.get(slot as usize)
    }

    pub fn cell_of(&self, run: RunId) -> *const u8 {
        self.by_run.home(hash_run(self.key, run))
    }

    pub fn likely_slot(&self, run: RunId) -> Option<u32> {
        self.by_run.find(hash_run(self.key, run), |_| true)
    }

    pub fn address_of_place(&self, steps: usize) -> *const u8 {
        self.ring.as_ptr().wrapping_add((self.rank + steps) % self.ring.len().max(1)).cast()
    }
}

/// The entry in a slot that an index names.
fn seated(slots: &[Option<Entry>], slot: u32) -> &Entry {
    slots[slot as usize].as_ref().expect("indexed slots are taken")
}

/// Makes room for one more element. The table grows by an eighth instead of doubling, because it is most of a node's
/// memory.
fn make_room<T>(table: &mut Vec<T>) {
    if table.len() == table.capacity() {
        table.reserve_exact((table.len() / 8).max(8));
    }
}

/// How many members `draw` gives at most: as many as a round of gossip can have.
pub const DRAW_MAX: usize = 50;

/// Up to this many it uses less memory.
pub const DRAW_FEW: usize = 16;

/// The bucket of a digest that a run belongs to, out of `2^bits`. Each bucket is a part of the ring.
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

/// How much of the shared room for metadata a member takes.
fn heavy(entry: &Entry) -> usize {
    entry.metadata.weight().saturating_sub(META_FREE)
}

/// Keeps the metadata of an entry if there is room for it besides that of others. Returns how much all take then, and
/// how often there was no room.
fn shelve(entry: &mut Entry, members: usize, others: usize, declined: u64) -> (usize, u64) {
    let (weight, most) = (heavy(entry), (members * META_EACH).max(META_LEAST));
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
