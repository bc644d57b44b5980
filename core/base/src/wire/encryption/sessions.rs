//! Per-sender sessions: each run's derived key and replay windows.
//!
//! A run's packets are accepted once it has answered a fresh challenge ([`Challenges`]). A member is exempt if none of
//! its sessions can have been evicted: none of its packets was ever accepted, so none can be a replay. See
//! [`Evictions`].

use alloc::vec::Vec;
use core::hash::Hasher;
use core::net::IpAddr;

use hashbrown::HashTable;
use siphasher::sip::{SipHasher13, SipHasher24};
use zeroize::Zeroize;

use super::Limits;
use super::evictions::{Dropped, Evictions};
use super::handshake::{HandshakeFields, YOUNG};
use super::header::{Header, Lane};
use super::keyring::is_of_pair;
use super::pairs::Met;
use super::replay_window::Window;
use super::waiting_packets::{WaitingPacket, WaitingPackets};
use crate::id::RunId;
use crate::key_memory::{KeyMemory, KeyVec};
use crate::time::{Duration, Instant, nanos};

/// The session table.
///
/// Members' sessions are pinned. The others are evicted in LRU order beyond `max_sessions`. A session takes about 120
/// bytes, and up to 256 more while its sender is active.
pub struct Sessions {
    slots: Vec<Session>,
    /// Indexed by slot. Stored separately because leak detectors do not scan key memory, and sessions contain pointers.
    keys: KeyVec<SessionKey>,
    /// Slot numbers by run id.
    index: HashTable<u32>,
    /// The sender and slot of the last fast-path packet. Packets arrive in bursts, so this avoids most hashing.
    latest: Option<(RunId, u32)>,
    members: HashTable<RunId>,
    challenges: Challenges,
    limits: Limits,
    /// The ends of the LRU list of non-members.
    newest: u32,
    oldest: u32,
    /// Length of that list.
    evictable: usize,
    /// The head of the free list, linked through `older`.
    vacant: u32,
    evictions: Evictions,
    /// Rate limits for key derivation, by a hash of the source network. Full buckets are omitted.
    derivations: Vec<(usize, Bucket)>,
    /// When [`Sessions::settle`] last ran.
    settled: Instant,
    /// The last keys that were derived for runs without a session.
    derived: KeyVec<(RunId, SessionKey)>,
    pub(super) held: WaitingPackets,
    /// Runs that have introduced themselves. The caller passes each to [`Envelope::meet`](super::Envelope::meet).
    pub met: KeyVec<Met>,
    /// The number of packets ignored because they did not prove their sender's identity.
    pub unproven: u64,
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.keys.iter_mut().for_each(|key| key.key.zeroize());
        self.derived.iter_mut().for_each(|(_, key)| key.key.zeroize());
    }
}

struct Session {
    run: RunId,
    datagrams: Window<12>,
    records: Window<4>,
    newer: u32,
    older: u32,
    member: bool,
    /// A packet has arrived since [`Sessions::settle`] last ran.
    is_active: bool,
}

/// A run's sealing key, derived from one key of the keyring.
#[derive(Clone, Copy)]
pub(super) struct SessionKey {
    /// The id of the ring's key, and the generation.
    pub of: u64,
    pub key: [u8; 32],
}

const _: () = assert!(
    size_of::<Session>() + size_of::<SessionKey>() <= 112,
    "the table's docs promise about 120 bytes with the index"
);

/// No slot.
const NONE: u32 = u32::MAX;

/// The number of buckets that networks are hashed into. Networks in the same bucket share its rate.
const SOURCES: usize = 256;

/// Generates and verifies stateless challenges.
#[derive(Clone, Copy)]
pub(super) struct Challenges {
    /// Also keys the session table's hash, so that an attacker cannot choose colliding run ids.
    pub key: [u64; 2],
}

/// The number of derived keys cached for runs without a session.
const DERIVED: usize = 32;

/// The party that must answer a challenge.
pub(super) enum Responder {
    /// Whichever node answers a HELLO.
    Anybody,
    /// A run and its eviction count, so that an answer that opened one session cannot open a later one.
    Run(RunId, u32),
    /// The other end of a link, by the link's number.
    Link(u64),
}

/// A challenge is valid in its period and the next one.
const PERIOD: Duration = Duration::from_secs(10);

/// Never 0.
pub(super) fn period(now: Instant) -> u32 {
    (now.as_nanos() / nanos(PERIOD)) as u32 + 1
}

impl Challenges {
    /// SipHash-2-4 under a secret of this run. Never 0.
    pub(super) fn number(&self, responder: &Responder, period: u32) -> u64 {
        let mut hasher = SipHasher24::new_with_keys(self.key[0], self.key[1]);
        let (kind, what, dropped) = match *responder {
            Responder::Anybody => (1, 0, 0),
            Responder::Run(run, dropped) => (2, run.get(), dropped),
            Responder::Link(number) => (3, number, 0),
        };
        hasher.write_u64(u64::to_le(kind));
        hasher.write_u64(what.to_le());
        hasher.write_u64((u64::from(dropped) << 32 | u64::from(period)).to_le());
        hasher.finish().max(1)
    }

    fn accepts(&self, responder: &Responder, now: Instant, answer: u64) -> bool {
        let now = period(now);
        answer != 0 && [now, now - 1].iter().any(|&period| self.number(responder, period) == answer)
    }
}

impl Sessions {
    pub(super) fn new(limits: Limits, challenges: Challenges) -> Sessions {
        Sessions {
            slots: Vec::new(),
            keys: KeyVec::new_in(KeyMemory),
            index: HashTable::new(),
            latest: None,
            members: HashTable::new(),
            challenges,
            limits: Limits { max_sessions: limits.max_sessions.max(1), ..limits },
            newest: NONE,
            oldest: NONE,
            evictable: 0,
            vacant: NONE,
            evictions: Evictions::default(),
            derivations: Vec::new(),
            settled: Instant::ZERO,
            derived: KeyVec::new_in(KeyMemory),
            held: WaitingPackets::default(),
            met: KeyVec::new_in(KeyMemory),
            unproven: 0,
        }
    }

    /// Whether the session's packets are sealed for the pair.
    pub(super) fn is_of_pair(&self, slot: u32) -> bool {
        is_of_pair(&self.keys[slot as usize])
    }

    /// Pins or unpins a run's session, which need not exist yet.
    pub fn set_member(&mut self, now: Instant, run: RunId, member: bool) {
        self.mark(run, member);
        self.shrink_to(now, self.limits.max_sessions);
    }

    /// Unpins the session of a run that has ended, and makes it the next to be evicted.
    pub fn forget(&mut self, now: Instant, run: RunId) {
        self.mark(run, false);
        if let Some(slot) = self.find(run) {
            self.unlink(slot);
            self.link_oldest(slot);
        }
        self.shrink_to(now, self.limits.max_sessions);
    }

    /// Frees the replay windows of runs that have been silent for a whole period. A reordered packet that is delayed
    /// longer than that then counts as a replay. Call it regularly; it does its work once per period.
    pub fn settle(&mut self, now: Instant) {
        if now.since(self.settled) < PERIOD {
            return;
        }
        self.settled = now;
        for session in &mut self.slots {
            if !core::mem::take(&mut session.is_active) {
                session.datagrams.settle();
                session.records.settle();
            }
        }
    }

    /// The next packet that had to wait until its sender answered a challenge.
    #[inline]
    pub fn next_held(&mut self) -> Option<WaitingPacket> {
        self.held.ready.pop_front()
    }

    /// Whether a member's held records were just dropped, because they could be replays. Close the link then,
    /// so that the member retransmits without waiting for a timeout.
    #[inline]
    pub fn take_record_loss(&mut self) -> bool {
        self.held.refused.take().is_some_and(|run| self.is_member(run))
    }

    pub fn len(&self) -> usize {
        self.index.len()
    }

    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    fn mark(&mut self, run: RunId, member: bool) {
        let hash = self.hash(run);
        match self.members.find_entry(hash, |&r| r == run) {
            Err(_) if member => {
                let key = self.challenges.key;
                self.members.insert_unique(hash, run, |&r| hash_run(key, r));
            }
            Ok(entry) if !member => {
                entry.remove();
            }
            _ => {}
        }
        if let Some(slot) = self.find(run).filter(|&slot| self.at(slot).member != member) {
            self.at_mut(slot).member = member;
            if member { self.unlink(slot) } else { self.link_newest(slot) }
        }
    }

    #[inline]
    pub(super) fn find(&self, run: RunId) -> Option<u32> {
        match self.latest {
            Some((latest, slot)) if latest == run => Some(slot),
            _ => self.index.find(self.hash(run), |&slot| self.at(slot).run == run).copied(),
        }
    }

    /// The session's derived key, if it was derived from the keyring's key `of`.
    #[inline]
    pub(super) fn usual_key(&self, slot: u32, of: u64) -> Option<&[u8; 32]> {
        let key = &self.keys[slot as usize];
        if key.of == of { Some(&key.key) } else { None }
    }

    /// The session's derived key, if it was derived from this key of the keyring.
    #[inline]
    pub(super) fn key(&self, slot: u32, of: u64) -> Option<[u8; 32]> {
        Some(self.keys[slot as usize]).filter(|key| key.of == of).map(|key| key.key)
    }

    /// The cached derived key of a run without a session. Members keep sending to the run that previously had this
    /// node's port. Those packets fail authentication and open no session, so without this cache they would exhaust the
    /// derivations that joiners need.
    pub(super) fn derived(&self, run: RunId, of: u64) -> Option<[u8; 32]> {
        self.derived.iter().find(|(known, key)| *known == run && key.of == of).map(|(_, key)| key.key)
    }

    pub(super) fn note_derived(&mut self, run: RunId, key: SessionKey) {
        if self.derived.len() == DERIVED {
            self.derived.remove(0);
        }
        self.derived.push((run, key));
    }

    /// Packets to strangers have no replay window, because they are valid at any node and can be replayed freely.
    #[inline(always)]
    pub(super) fn has_seen(&self, slot: u32, head: &Header) -> bool {
        let session = self.at(slot);
        !head.stranger
            && match head.lane {
                Lane::Datagram => session.datagrams.is_open() && session.datagrams.has_seen(head.counter),
                Lane::Record => session.records.is_open() && session.records.has_seen(head.counter),
            }
    }

    /// Takes a token for one key derivation. A flood from one network delays only that network's new senders. Members
    /// and strangers use separate buckets, so forged run ids at a member's address cannot lock it out of a new node.
    /// There is no global limit, because a derivation costs about as much as receiving a packet.
    ///
    /// Not inlined, because the hash would then be prepared for every packet.
    #[inline(never)]
    pub(super) fn may_derive(&mut self, now: Instant, run: RunId, from: IpAddr) -> bool {
        let mut hasher = SipHasher13::new_with_keys(self.challenges.key[0], self.challenges.key[1]);
        hasher.write_u64(network(from).to_le());
        hasher.write_u8(self.is_member(run).into());
        let source = hasher.finish() as usize % SOURCES;
        self.derivations.retain(|(_, bucket)| bucket.full > now);
        let at = self.derivations.iter().position(|&(other, _)| other == source).unwrap_or_else(|| {
            self.derivations.push((source, Bucket::default()));
            self.derivations.len() - 1
        });
        self.derivations[at].1.take(now, self.limits.derive_rate)
    }

    /// The challenge that the run must answer before its packets are accepted.
    pub(super) fn challenge(&self, now: Instant, run: RunId) -> u64 {
        self.challenges.number(&Responder::Run(run, self.dropped_of(run).count), period(now))
    }

    /// The fast path for most packets: the run is known in this lane, and uses the same key (`of`) as before. If it
    /// returns false, [`accept`](Sessions::accept) must decide.
    #[inline(always)]
    pub(super) fn accept_usual(&mut self, slot: u32, head: &Header, of: u64) -> bool {
        let session = &mut self.slots[slot as usize];
        let is_usual = session.is_open(head.lane) && self.keys[slot as usize].of == of && self.held.is_empty();
        if is_usual {
            session.mark(head);
            self.touch(slot);
            self.latest = Some((head.run, slot));
        }
        is_usual
    }

    /// Decides whether to accept an authenticated packet. `on_link` means that it answers its link's challenge.
    pub(super) fn accept(
        &mut self,
        now: Instant,
        known: Option<u32>,
        head: &Header,
        key: SessionKey,
        fields: &HandshakeFields<'_>,
        on_link: bool,
    ) -> bool {
        if let Some(slot) = known.filter(|&slot| is_of_pair(&key) && !self.is_of_pair(slot)) {
            // Until now, any holder of the cluster key may have sealed this run's packets.
            let session = self.at_mut(slot);
            (session.datagrams, session.records) = (Window::closed(), Window::closed());
            self.keys[slot as usize] = key;
        }
        let (dropped, since) = (self.dropped_of(head.run), fields.since);
        let is_new = dropped.period == 0;
        let answers = on_link
            || self.challenges.accepts(&Responder::Run(head.run, dropped.count), now, fields.answer)
            || (is_new && self.challenges.accepts(&Responder::Anybody, now, fields.answer));
        if let Some(slot) = known.filter(|&slot| self.at(slot).is_open(head.lane)) {
            if self.held.has(head.run, head.lane) {
                // The run has since answered in the other lane. A record must not overtake earlier ones on its link, so
                // it is held until a record answers. A datagram may be lost.
                if head.lane == Lane::Record && !answers {
                    return false;
                }
                // A copy of this packet may be among the held ones. Accept it only once.
                self.at_mut(slot).mark(head);
                self.release(slot, head, if answers { since } else { u64::MAX });
            }
            self.touch(slot);
            if self.keys[slot as usize].of != key.of {
                self.keys[slot as usize] = key;
            }
            self.at_mut(slot).mark(head);
            return true;
        }
        if !(answers || is_new && self.is_member(head.run)) {
            return false;
        }
        let is_new =
            is_new || since == YOUNG && known.is_none() && !self.evictions.may_be_recent(period(now), head.run);
        let slot = known.unwrap_or_else(|| self.insert(now, head.run, key));
        let session = self.at_mut(slot);
        if is_new {
            // No packet of this run was ever accepted, in either lane.
            session.datagrams.open_after(0);
            session.records.open_after(0);
        }
        let floor = match is_new {
            true => since.saturating_sub(1).min(head.counter.saturating_sub(1)),
            false => head.counter.saturating_sub(1),
        };
        match head.lane {
            Lane::Datagram => session.datagrams.open_after(floor),
            Lane::Record => session.records.open_after(floor),
        }
        // `since` reaches into the past. If the session was evicted within that time, a held packet may be a replay.
        let since = if is_new || dropped.period + 3 < period(now) { since } else { u64::MAX };
        self.at_mut(slot).mark(head);
        self.release(slot, head, since);
        true
    }

    fn release(&mut self, slot: u32, head: &Header, since: u64) {
        let session = &mut self.slots[slot as usize];
        self.held.release(head.run, head.lane, since, |counter| {
            let head = Header { counter, ..*head };
            let has_seen = match head.lane {
                Lane::Datagram => session.datagrams.has_seen(counter),
                Lane::Record => session.records.has_seen(counter),
            };
            if !has_seen {
                session.mark(&head);
            }
            has_seen
        });
    }

    fn dropped_of(&self, run: RunId) -> Dropped {
        self.evictions.of(self.hash(run))
    }

    fn insert(&mut self, now: Instant, run: RunId, key: SessionKey) -> u32 {
        let member = self.is_member(run);
        if !member {
            self.shrink_to(now, self.limits.max_sessions - 1);
        }
        let (datagrams, records) = (Window::closed(), Window::closed());
        let session = Session { run, datagrams, records, newer: NONE, older: NONE, member, is_active: true };
        self.derived.retain(|(known, _)| *known != run);
        let slot = self.vacant;
        let slot = if slot == NONE {
            // The table grows by an eighth instead of doubling, because it is a large part of an idle node's memory.
            if self.slots.len() == self.slots.capacity() {
                let more = (self.slots.len() / 8).max(8);
                self.slots.reserve_exact(more);
                self.keys.reserve_exact(more);
            }
            self.slots.push(session);
            self.keys.push(key);
            (self.slots.len() - 1) as u32
        } else {
            self.vacant = self.at(slot).older;
            *self.at_mut(slot) = session;
            self.keys[slot as usize] = key;
            slot
        };
        let (hash, key, slots) = (self.hash(run), self.challenges.key, &self.slots);
        self.index.insert_unique(hash, slot, |&s| hash_run(key, slots[s as usize].run));
        if !member {
            self.link_newest(slot);
        }
        slot
    }

    /// Evicts the least recently used non-members. A flood of strangers with the key thus displaces older strangers,
    /// but does not grow memory.
    fn shrink_to(&mut self, now: Instant, evictable: usize) {
        while self.evictable > evictable {
            let slot = self.oldest;
            self.latest = None;
            self.unlink(slot);
            let hash = self.hash(self.at(slot).run);
            if let Ok(entry) = self.index.find_entry(hash, |&s| s == slot) {
                entry.remove();
            }
            self.evictions.add(period(now), self.at(slot).run, hash);
            self.at_mut(slot).older = self.vacant;
            self.vacant = slot;
        }
    }

    #[inline(always)]
    fn touch(&mut self, slot: u32) {
        if !self.at(slot).member && self.newest != slot {
            self.unlink(slot);
            self.link_newest(slot);
        }
    }

    fn link_newest(&mut self, slot: u32) {
        self.join(slot, self.newest);
        self.join(NONE, slot);
        self.evictable += 1;
    }

    fn link_oldest(&mut self, slot: u32) {
        self.join(self.oldest, slot);
        self.join(slot, NONE);
        self.evictable += 1;
    }

    fn unlink(&mut self, slot: u32) {
        self.join(self.at(slot).newer, self.at(slot).older);
        self.evictable -= 1;
    }

    /// Links two sessions in the LRU list. `NONE` stands for its end.
    fn join(&mut self, newer: u32, older: u32) {
        match newer {
            NONE => self.newest = older,
            _ => self.at_mut(newer).older = older,
        }
        match older {
            NONE => self.oldest = newer,
            _ => self.at_mut(older).newer = newer,
        }
    }

    fn is_member(&self, run: RunId) -> bool {
        self.members.find(self.hash(run), |&r| r == run).is_some()
    }

    fn hash(&self, run: RunId) -> u64 {
        hash_run(self.challenges.key, run)
    }

    fn at(&self, slot: u32) -> &Session {
        &self.slots[slot as usize]
    }

    fn at_mut(&mut self, slot: u32) -> &mut Session {
        &mut self.slots[slot as usize]
    }
}

impl Session {
    #[inline(always)]
    fn is_open(&self, lane: Lane) -> bool {
        match lane {
            Lane::Datagram => self.datagrams.is_open(),
            Lane::Record => self.records.is_open(),
        }
    }

    #[inline(always)]
    fn mark(&mut self, head: &Header) {
        self.is_active = true;
        match head.lane {
            Lane::Datagram => self.datagrams.mark(head.counter),
            Lane::Record => self.records.mark(head.counter),
        }
    }
}

/// Identifies the addresses that one machine can use: an IPv4 address, or an IPv6 /64.
pub fn network(ip: IpAddr) -> u64 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.to_ipv4_mapped().map_or((u128::from(ip) >> 64) as u64, |ip| u32::from(ip).into()),
    }
}

/// A token bucket with a burst size of one second, stored as the time at which it will be full again.
#[derive(Clone, Copy, Default)]
struct Bucket {
    full: Instant,
}

impl Bucket {
    fn take(&mut self, now: Instant, rate: usize) -> bool {
        const SECOND: Duration = Duration::from_secs(1);
        let Some(price) = nanos(SECOND).checked_div(rate as u64) else { return false };
        let full = self.full.max(now) + Duration::from_nanos(price);
        let taken = full.since(now) <= SECOND;
        if taken {
            self.full = full;
        }
        taken
    }
}

/// Uses SipHash-1-3.
fn hash_run(key: [u64; 2], run: RunId) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(key[0], key[1]);
    hasher.write_u64(run.get().to_le());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    extern crate std;

    use proptest::prelude::*;

    use super::*;

    const LIMITS: Limits = Limits { max_sessions: 3, derive_rate: 1000 };

    const T0: Instant = Instant::ZERO;

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    fn key(id: u64) -> SessionKey {
        SessionKey { of: 0, key: [id as u8; 32] }
    }

    fn head(id: u64, counter: u64) -> Header {
        let (lane, run) = (Lane::Datagram, run(id));
        Header {
            lane,
            stranger: false,
            plain: false,
            handshake: false,
            generation: 0,
            more: 0,
            key_id: 0,
            run,
            counter,
        }
    }

    #[test]
    fn a_bucket_holds_a_second_and_fills_steadily() {
        let mut bucket = Bucket::default();
        let taken = |bucket: &mut Bucket, now| (0..100).filter(|_| bucket.take(now, 10)).count();
        assert_eq!(taken(&mut bucket, Instant::ZERO), 10);
        assert_eq!(taken(&mut bucket, Instant::ZERO + Duration::from_millis(250)), 2);
        assert_eq!(taken(&mut bucket, Instant::ZERO), 0, "a clock that went back gives nothing");
        assert_eq!(taken(&mut bucket, Instant::ZERO + Duration::from_secs(3600)), 10);
        assert!(!bucket.take(Instant::ZERO, 0));
    }

    /// A reference model of the table: sessions in LRU order, oldest first.
    #[derive(Default)]
    struct PlainTable {
        members: Vec<u64>,
        sessions: Vec<u64>,
    }

    impl PlainTable {
        fn shrink(&mut self, max: usize) {
            while self.sessions.iter().filter(|id| !self.members.contains(id)).count() > max {
                let oldest = self.sessions.iter().position(|id| !self.members.contains(id)).unwrap();
                self.sessions.remove(oldest);
            }
        }
    }

    proptest! {
        #[test]
        fn the_table_does_what_the_plain_one_does(ops in proptest::collection::vec((0u8..6, 1u64..12), 1..200)) {
            let mut table = Sessions::new(LIMITS, Challenges { key: [1, 2] });
            let (mut model, mut counter) = (PlainTable::default(), 0);
            for (op, id) in ops {
                let member = model.members.contains(&id);
                match op {
                    0..=2 => {
                        let known = table.find(run(id));
                        prop_assert_eq!(known.is_some(), model.sessions.contains(&id));
                        let answer = table.challenge(T0, run(id));
                        let fields = HandshakeFields { answer, ..HandshakeFields::default() };
                        counter += 1;
                        let head = head(id, counter);
                        prop_assert!(table.accept(T0, known, &head, key(id), &fields, false));
                        model.sessions.retain(|&other| other != id);
                        model.sessions.push(id);
                    }
                    3 => {
                        table.set_member(T0, run(id), true);
                        if !member {
                            model.members.push(id);
                        }
                    }
                    4 => {
                        table.set_member(T0, run(id), false);
                        model.members.retain(|&other| other != id);
                        if member && model.sessions.contains(&id) {
                            model.sessions.retain(|&other| other != id);
                            model.sessions.push(id);
                        }
                    }
                    _ => {
                        table.forget(T0, run(id));
                        model.members.retain(|&other| other != id);
                        if model.sessions.contains(&id) {
                            model.sessions.retain(|&other| other != id);
                            model.sessions.insert(0, id);
                        }
                    }
                }
                model.shrink(LIMITS.max_sessions);
                prop_assert_eq!(table.len(), model.sessions.len());
                for &id in &model.sessions {
                    let slot = table.find(run(id)).expect("it has a session");
                    prop_assert_eq!(table.key(slot, 0), Some([id as u8; 32]));
                }
                prop_assert!(table.slots.len() <= 11, "unused slots are used again");
            }
        }
    }
}
