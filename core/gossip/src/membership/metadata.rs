//! A member's metadata: a key-value map with a single writer, the member itself.
//!
//! Every change takes the next version, so one number describes a replica's state, and the entries with higher versions
//! are its delta. (Scuttlebutt §3: only a key's newest value is kept, so a delta has no gaps.) Deleting a key leaves a
//! tombstone. When there are too many, the oldest are dropped and `floor` records the highest dropped version. A
//! replica below the floor receives the full map and replaces its own, so a deleted key cannot be resurrected (see
//! chitchat's issues 110 and 161).
//!
//! Metadata belongs to one run. Of two runs with the same name, the engine keeps the one with the higher epoch.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};

use bruit_base::config::check_meta_key;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::Version;
use bruit_base::id::{CollectionId, Writer};
use bruit_base::sorted::{SortedMap, sort};
use bruit_base::time::Instant;
use bruit_base::view::Meta;
use bruit_base::view::member_stats::BothWays;
use bruit_base::wire::announcement::Process;
use bruit_base::wire::cursor::with_value;
use bruit_base::wire::frame::{Entries, META_KEYS_MAX, StateEntry, Traits};
use bruit_base::wire::identity::Signature;

/// The maximum total size of one member's keys and values. It applies to all peers regardless of the local `meta_max`,
/// because tables would never converge if members had different limits.
pub const METADATA_MAX: usize = 64 << 10;

/// The key that lists a member's open collections, each with its id and the member's writer id. It is hidden from
/// applications and does not count towards their limits.
pub const COLLECTIONS_KEY: &str = "bruit/collections";

/// The hidden key that holds a member's consensus [`Announcement`](bruit_base::wire::announcement::Announcement).
pub const VOTERS_KEY: &str = "bruit/voters";

/// The hidden key under which a member with an [identity](bruit_base::wire::identity) signs all other keys. It counts
/// towards no limit.
const SIGNATURE_KEY: &str = "bruit/signature";

/// The hidden key under which a member says what it knows of the declared stores.
const STORES_KEY: &str = "bruit/stores";

const HIDDEN: [&str; 4] = [COLLECTIONS_KEY, VOTERS_KEY, STORES_KEY, SIGNATURE_KEY];

/// The maximum number of collections that a member can have open.
pub const COLLECTIONS_MAX: usize = 1024;

/// The per-key memory overhead, in bytes.
const KEY_WEIGHT: usize = 64;

/// The maximum number of tombstones. The oldest are dropped, and replicas that missed them receive the full map.
const TOMBSTONES_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub struct Metadata {
    slots: SortedMap<Arc<str>, Slot>,
    version: Version,
    floor: Version,
    /// The version before the last change. A rumor carries the delta since this version.
    base: Version,
    /// The memory used by all slots.
    weight: usize,
    /// The metadata exceeded the table's quota, so only its version is known.
    is_declined: bool,
}

#[derive(Clone, Debug)]
struct Slot {
    version: Version,
    value: Option<Arc<[u8]>>,
    /// When this node learned of the value.
    since: Instant,
}

/// A member's metadata, uncommon [`Traits`] and datagram message counters. Most members have none of these, and then
/// nothing is allocated.
#[derive(Debug, Default)]
pub struct SparseMetadata(Option<Box<Content>>);

#[derive(Debug, Default)]
struct Content {
    metadata: Metadata,
    protocol_min: u32,
    flags: u64,
    max_message: u64,
    extension: Vec<u8>,
    proof: Vec<u8>,
    farewell: Option<Box<Signature>>,
    by_datagram: BothWays,
}

impl SparseMetadata {
    pub fn by_datagram(&self) -> BothWays {
        self.0.as_deref().map_or(BothWays::default(), |content| content.by_datagram)
    }

    #[inline]
    pub fn count_by_datagram(&mut self) -> &mut BothWays {
        &mut self.0.get_or_insert_default().by_datagram
    }

    #[inline]
    pub(super) fn traits(&self) -> Traits<'_> {
        self.0.as_deref().map_or(Traits::default(), |f| Traits {
            protocol_min: f.protocol_min,
            flags: f.flags,
            max_message: f.max_message,
            extension: &f.extension,
            proof: &f.proof,
        })
    }

    pub(super) fn set_traits(&mut self, traits: Traits<'_>) {
        if traits != self.traits() {
            let content = self.0.get_or_insert_default();
            (content.protocol_min, content.flags) = (traits.protocol_min, traits.flags);
            // Older versions omit the proof, or its end.
            if !content.proof.starts_with(traits.proof) {
                content.proof = traits.proof.into();
            }
            (content.max_message, content.extension) = (traits.max_message, traits.extension.into());
        }
    }

    /// The signature on the member's LEFT, or empty.
    pub fn farewell(&self) -> &[u8] {
        self.0.as_deref().and_then(|content| content.farewell.as_deref()).map_or(&[], |signature| signature)
    }

    pub fn set_farewell(&mut self, signature: Signature) {
        self.0.get_or_insert_default().farewell = Some(Box::new(signature));
    }
}

impl Deref for SparseMetadata {
    type Target = Metadata;

    fn deref(&self) -> &Metadata {
        static EMPTY: Metadata = Metadata {
            slots: SortedMap::new(),
            version: Version(0),
            floor: Version(0),
            base: Version(0),
            weight: 0,
            is_declined: false,
        };
        self.0.as_deref().map_or(&EMPTY, |content| &content.metadata)
    }
}

impl DerefMut for SparseMetadata {
    fn deref_mut(&mut self) -> &mut Metadata {
        &mut self.0.get_or_insert_default().metadata
    }
}

/// The result of applying a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyResult {
    /// The replica advanced to the new version.
    Changed,
    /// The replica was already up to date.
    Known,
    /// The delta starts above the replica's version, so the missing changes must be pulled.
    Gap,
    /// The metadata would exceed `METADATA_MAX` or `META_KEYS_MAX`.
    TooBig,
    /// The owner has an identity, but its signature does not cover the result.
    Forged,
}

impl Metadata {
    pub fn version(&self) -> Version {
        self.version
    }

    pub fn base(&self) -> Version {
        self.base
    }

    /// The approximate memory use, in bytes.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Whether only the version is known, in which case there is nothing to send.
    pub fn is_declined(&self) -> bool {
        self.is_declined
    }

    /// The version up to which the content is known. A pull requests everything after it.
    pub fn have(&self) -> Version {
        if self.is_declined { Version(0) } else { self.version }
    }

    /// Drops the content but keeps the version, so that tables still converge. The next change fetches the full map.
    pub fn decline(&mut self) {
        *self = Metadata { version: self.version, is_declined: true, ..Metadata::default() };
    }

    /// Applies the owner's changes atomically, each with a new version. `None` deletes a key. Fails without changing
    /// anything with `E_TOO_BIG` if the keys and values would exceed `max` bytes, or with `E_INVALID` for an invalid
    /// key.
    pub fn set(&mut self, now: Instant, changes: &[(&str, Option<&[u8]>)], max: usize) -> Result<bool> {
        // If a key appears several times, the last change wins.
        let changes: SortedMap<&str, Option<&[u8]>> = changes.iter().copied().collect();
        for key in changes.keys() {
            check_meta_key(key)?;
        }
        let (size, keys) = self.size_with(changes.iter().map(|(&k, &v)| (k, v)));
        let after =
            |key: &'static str| changes.get(key).copied().unwrap_or_else(|| self.get(key).map(|value| &**value));
        let hidden = |key: &'static str| after(key).map_or(0, |value| key.len() + value.len());
        let size = size - hidden(COLLECTIONS_KEY) - hidden(VOTERS_KEY) - hidden(STORES_KEY);
        if size > max || keys > META_KEYS_MAX {
            let text = alloc::format!(
                "metadata would take {size} bytes in {keys} keys, but the limits are {max} and {META_KEYS_MAX}; nothing changed"
            );
            return Err(Error::new(Code::TooBig, text));
        }
        let before = self.version;
        for (key, value) in changes {
            if self.get(key).map(|v| &**v) == value {
                continue;
            }
            self.version.0 += 1;
            let slot = Slot { version: self.version, value: value.map(Into::into), since: now };
            self.slots.insert(key.into(), slot);
        }
        if self.version == before {
            return Ok(false);
        }
        self.base = before;
        self.compact();
        Ok(true)
    }

    /// Publishes the owner's open collections. Fails with `E_LIMIT`, changing nothing, if there are too many.
    pub fn set_collections(
        &mut self,
        now: Instant,
        open: &[(CollectionId, Writer)],
        holdings: &[u8],
        process: Option<(Process, bool)>,
    ) -> Result<bool> {
        let mut value: Vec<u8> =
            open.iter().flat_map(|(id, writer)| [id.0, writer.get()]).flat_map(u64::to_le_bytes).collect();
        let others = self.size() - self.get(COLLECTIONS_KEY).map_or(0, |old| old.len());
        // The application's metadata and its collections come first.
        if others + value.len() + holdings.len() + COLLECTIONS_KEY.len() + 16 <= METADATA_MAX {
            value.extend_from_slice(holdings);
        }
        let is_empty = value.is_empty();
        // Shorter than an entry of the list, so an earlier release ignores it.
        if let Some(process) = process {
            value = with_value(value, &process);
        }
        if open.len() > COLLECTIONS_MAX || !open.is_empty() && others + value.len() > METADATA_MAX {
            let text = alloc::format!("{} collections are open, which is the limit; nothing changed", open.len() - 1);
            return Err(Error::new(Code::Limit, text));
        }
        self.set(now, &[(COLLECTIONS_KEY, (!is_empty).then_some(&value[..]))], METADATA_MAX)
    }

    /// The collections that the member has open.
    pub fn collections(&self) -> impl Iterator<Item = (CollectionId, Writer)> + '_ {
        let open = self.get(COLLECTIONS_KEY).map_or(&[][..], |open| open);
        let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        open.as_chunks::<16>()
            .0
            .iter()
            .filter_map(move |one| Some((CollectionId(number(&one[..8])), Writer::new(number(&one[8..]))?)))
    }

    /// The encoded list of open collections, whose extra entries describe the member's stored copies.
    pub fn holdings(&self) -> Option<Arc<[u8]>> {
        self.get(COLLECTIONS_KEY).cloned()
    }

    /// Where the member's process is, and whether it stores its data. `None` unless it has something open.
    pub fn replica_process(&self) -> Option<(Process, bool)> {
        postcard::from_bytes(self.get(COLLECTIONS_KEY)?.as_chunks::<16>().1).ok()
    }

    pub fn is_replica(&self) -> bool {
        !self.slots.is_empty() && self.get(COLLECTIONS_KEY).is_some()
    }

    /// Publishes the owner's roster of voters. Returns `false` if it is unchanged or does not fit.
    pub fn set_voters(&mut self, now: Instant, roster: &[u8]) -> bool {
        self.set(now, &[(VOTERS_KEY, Some(roster))], METADATA_MAX).unwrap_or(false)
    }

    /// The roster of voters that this member publishes.
    pub fn voters(&self) -> Option<&[u8]> {
        if self.slots.is_empty() { None } else { self.get(VOTERS_KEY).map(|roster| &**roster) }
    }

    /// Like [`Metadata::set_voters`], for the owner's marker of the declared stores.
    pub fn set_stores(&mut self, now: Instant, marker: &[u8]) -> bool {
        self.set(now, &[(STORES_KEY, Some(marker))], METADATA_MAX).unwrap_or(false)
    }

    pub fn stores(&self) -> Option<&[u8]> {
        if self.slots.is_empty() { None } else { self.get(STORES_KEY).map(|marker| &**marker) }
    }

    /// Jumps past a version that a peer reported but the owner never had. Every replica then receives the full map.
    pub fn raise_version_above(&mut self, version: Version) {
        self.base = self.version;
        self.version = version.next();
        self.floor = self.version;
    }

    /// Signs the owner's metadata if it has changed. The signature becomes part of that change.
    pub fn sign(&mut self, sign: impl FnOnce(&[u8]) -> Signature) {
        let signed = self.slots.get(SIGNATURE_KEY).filter(|_| self.signature().len() == size_of::<Signature>());
        if self.version == signed.map_or(Version(0), |slot| slot.version) {
            return;
        }
        self.version.0 += 1;
        let value = Some(sign(&self.signed_content()).into());
        self.slots.insert(SIGNATURE_KEY.into(), Slot { version: self.version, value, since: Instant::ZERO });
        self.compact();
    }

    /// The signature, or empty.
    pub fn signature(&self) -> &[u8] {
        self.get(SIGNATURE_KEY).map_or(&[], |signature| signature)
    }

    /// The bytes that the signature covers. Tombstones are excluded, because replicas retain different ones.
    pub fn signed_content(&self) -> Vec<u8> {
        let mut content = self.version.0.to_le_bytes().to_vec();
        for (key, slot) in self.slots.iter().filter(|(key, slot)| slot.value.is_some() && ***key != *SIGNATURE_KEY) {
            Entries::push(&mut content, &StateEntry { key, version: slot.version, value: slot.value.as_deref() });
        }
        content
    }

    /// Applies a delta to a replica.
    pub fn apply(
        &mut self,
        now: Instant,
        base: Version,
        to: Version,
        reset: bool,
        entries: Entries<'_>,
    ) -> ApplyResult {
        if to <= self.version {
            return ApplyResult::Known;
        }
        if !reset && base > self.have() {
            return ApplyResult::Gap;
        }
        let had = self.version;
        let news = entries.iter::<StateEntry<'_>>().filter(|e| reset || e.version > had);
        let news: SortedMap<&str, StateEntry<'_>> = news.map(|e| (e.key, e)).collect();
        let nothing = Metadata::default();
        let start = if reset { &nothing } else { &*self };
        let (size, keys) = start.size_with(news.values().map(|e| (e.key, e.value)));
        if size > METADATA_MAX || keys > META_KEYS_MAX {
            return ApplyResult::TooBig;
        }
        let mut before = SortedMap::new();
        if reset {
            before = core::mem::take(&mut self.slots);
            self.floor = to;
        }
        for entry in news.values() {
            // A full map includes unchanged keys, which keep their timestamps.
            let same = before.get(entry.key).filter(|slot| slot.value.as_deref() == entry.value);
            let since = same.map_or(now, |slot| slot.since);
            let slot = Slot { version: entry.version, value: entry.value.map(Into::into), since };
            self.slots.insert(entry.key.into(), slot);
        }
        self.base = had;
        self.version = to;
        self.is_declined = false;
        self.compact();
        ApplyResult::Changed
    }

    /// Writes the delta for a replica at version `have` to `buf`. Returns `true` if it replaces the replica's whole
    /// map.
    pub fn delta(&self, have: Version, buf: &mut Vec<u8>) -> bool {
        buf.clear();
        let reset = have < self.floor || have == Version(0);
        for (key, slot) in &self.slots {
            if if reset { slot.value.is_some() } else { slot.version > have } {
                Entries::push(buf, &StateEntry { key, version: slot.version, value: slot.value.as_deref() });
            }
        }
        reset
    }

    pub fn has(&self, tag: &str) -> bool {
        let tag = bruit_base::view::filter::Tag::new(tag);
        self.get(tag.key).is_some_and(|value| tag.accepts(value))
    }

    pub fn meta(&self) -> Meta {
        let shown = self.slots.iter().filter(|(key, _)| !HIDDEN.contains(&&***key));
        shown.filter_map(|(k, s)| Some((k.clone(), s.value.clone()?))).collect()
    }

    /// When this node learned the key's current value.
    pub fn changed(&self, key: &str) -> Option<Instant> {
        self.slots.get(key).filter(|slot| slot.value.is_some() && !HIDDEN.contains(&key)).map(|slot| slot.since)
    }

    /// The total size of all keys and values, in bytes.
    pub fn size(&self) -> usize {
        self.sizes().sum()
    }

    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.slots.iter().filter_map(|(key, slot)| counted_size(key, slot.value.as_deref()))
    }

    /// The size in bytes and the number of keys after these changes.
    fn size_with<'a>(&self, changes: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>) -> (usize, usize) {
        let (mut size, mut keys) = (self.size(), self.sizes().count());
        for (key, value) in changes {
            if let Some(old) = counted_size(key, self.get(key).map(|old| &**old)) {
                size -= old;
                keys -= 1;
            }
            if let Some(new) = counted_size(key, value) {
                size += new;
                keys += 1;
            }
        }
        (size, keys)
    }

    fn get(&self, key: &str) -> Option<&Arc<[u8]>> {
        self.slots.get(key)?.value.as_ref()
    }

    /// Drops old tombstones and recomputes the weight. Runs after each change.
    fn compact(&mut self) {
        self.drop_old_tombstones();
        self.weight = self.size() + KEY_WEIGHT * self.slots.len();
    }

    fn drop_old_tombstones(&mut self) {
        let mut dead: Vec<Version> = self.slots.values().filter(|s| s.value.is_none()).map(|s| s.version).collect();
        if dead.len() <= TOMBSTONES_MAX {
            return;
        }
        sort(&mut dead);
        let last = dead[dead.len() - TOMBSTONES_MAX - 1];
        self.slots.retain(|_, s| s.value.is_some() || s.version > last);
        self.floor = self.floor.max(last);
    }
}

/// The size that a key counts towards the limits, or `None` for a tombstone or the signature.
fn counted_size(key: &str, value: Option<&[u8]>) -> Option<usize> {
    let value = value.filter(|value| value.len() != size_of::<Signature>() || key != SIGNATURE_KEY)?;
    Some(key.len() + value.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pull(owner: &Metadata, replica: &mut Metadata) -> ApplyResult {
        let mut buf = Vec::new();
        let reset = owner.delta(replica.version(), &mut buf);
        replica.apply(Instant::ZERO, replica.version(), owner.version(), reset, Entries(&buf))
    }

    #[test]
    fn a_delta_brings_a_replica_to_the_owners_version() {
        let (mut owner, mut replica) = (Metadata::default(), Metadata::default());
        owner.set(Instant::ZERO, &[("role", Some(b"db")), ("zone", Some(b"eu"))], 100).unwrap();
        assert_eq!(pull(&owner, &mut replica), ApplyResult::Changed);

        owner.set(Instant::ZERO, &[("role", Some(b"web")), ("zone", None)], 100).unwrap();
        assert_eq!(pull(&owner, &mut replica), ApplyResult::Changed);

        assert_eq!(replica.meta(), owner.meta());
        assert_eq!(replica.meta().len(), 1);
        assert_eq!(pull(&owner, &mut replica), ApplyResult::Known);
    }

    #[test]
    fn a_delta_from_above_what_we_have_is_a_gap() {
        let mut replica = Metadata::default();
        assert_eq!(replica.apply(Instant::ZERO, Version(3), Version(4), false, Entries(&[])), ApplyResult::Gap);
        assert_eq!(replica.version(), Version(0));
    }

    #[test]
    fn a_deleted_key_never_comes_back_even_when_its_tombstone_is_gone() {
        let (mut owner, mut replica) = (Metadata::default(), Metadata::default());
        owner.set(Instant::ZERO, &[("ghost", Some(b"boo")), ("keep", Some(b"1"))], 10_000).unwrap();
        pull(&owner, &mut replica);
        owner.set(Instant::ZERO, &[("ghost", None)], 10_000).unwrap();
        for i in 0..2 * TOMBSTONES_MAX {
            let key = alloc::format!("k{i}");
            owner.set(Instant::ZERO, &[(&key, Some(b"x"))], 10_000).unwrap();
            owner.set(Instant::ZERO, &[(&key, None)], 10_000).unwrap();
        }

        pull(&owner, &mut replica);

        assert!(owner.slots.len() <= TOMBSTONES_MAX + 1);
        assert_eq!(replica.meta(), owner.meta());
        assert!(!replica.meta().contains_key("ghost"));
    }

    #[test]
    fn a_declined_state_is_known_by_its_version_and_comes_whole_with_the_next_change() {
        let (mut owner, mut replica) = (Metadata::default(), Metadata::default());
        owner.set(Instant::ZERO, &[("role", Some(b"db")), ("zone", Some(b"eu"))], 100).unwrap();
        pull(&owner, &mut replica);
        assert_eq!(replica.weight(), 12 + 2 * KEY_WEIGHT);
        replica.decline();
        assert_eq!((replica.version(), replica.have(), replica.weight()), (Version(2), Version(0), 0));

        owner.set(Instant::ZERO, &[("role", Some(b"web"))], 100).unwrap();
        assert_eq!(replica.apply(Instant::ZERO, owner.base(), owner.version(), false, Entries(&[])), ApplyResult::Gap);
        let mut buf = Vec::new();
        let reset = owner.delta(replica.have(), &mut buf);
        assert_eq!(
            replica.apply(Instant::ZERO, replica.have(), owner.version(), reset, Entries(&buf)),
            ApplyResult::Changed
        );
        assert_eq!((replica.meta(), replica.is_declined()), (owner.meta(), false));
    }

    #[test]
    fn an_owner_takes_a_higher_version_than_an_invented_one() {
        let (mut owner, mut replica) = (Metadata::default(), Metadata::default());
        owner.set(Instant::ZERO, &[("role", Some(b"db"))], 100).unwrap();
        pull(&owner, &mut replica);
        let mut made_up = Vec::new();
        Entries::push(&mut made_up, &StateEntry { key: "role", version: Version(9), value: Some(b"none") });
        assert_eq!(
            replica.apply(Instant::ZERO, Version(1), Version(9), false, Entries(&made_up)),
            ApplyResult::Changed
        );

        owner.raise_version_above(replica.version());
        assert_eq!(pull(&owner, &mut replica), ApplyResult::Changed);
        assert_eq!((replica.meta(), replica.version()), (owner.meta(), Version(10)));
        owner.set(Instant::ZERO, &[("role", Some(b"web"))], 100).unwrap();
        assert_eq!(pull(&owner, &mut replica), ApplyResult::Changed);
        assert_eq!(replica.meta(), owner.meta());
    }

    #[test]
    fn a_signature_is_a_part_of_the_change_and_fits_beside_the_largest_metadata() {
        let (mut owner, mut replica) = (Metadata::default(), Metadata::default());
        owner.sign(|_| panic!("there is nothing to sign"));
        let keys: Vec<_> = (0..META_KEYS_MAX).map(|i| alloc::format!("{i:04}")).collect();
        let all: Vec<_> = keys.iter().map(|key| (key.as_str(), Some(&[7; 60][..]))).collect();
        owner.set(Instant::ZERO, &all, METADATA_MAX).unwrap();
        owner.sign(|_| [1; 64]);
        owner.sign(|_| panic!("nothing has changed"));
        assert_eq!((owner.size(), owner.base()), (METADATA_MAX, Version(0)));

        assert_eq!(pull(&owner, &mut replica), ApplyResult::Changed);
        assert_eq!((replica.signature(), replica.signed_content()), (&[1; 64][..], owner.signed_content()));
        assert_eq!(replica.meta().len(), META_KEYS_MAX);
    }

    #[test]
    fn a_refused_write_changes_nothing() {
        let mut owner = Metadata::default();
        owner.set(Instant::ZERO, &[("a", Some(b"1"))], 10).unwrap();
        assert_eq!(owner.set(Instant::ZERO, &[("a", None), ("b", Some(&[0; 20]))], 10).unwrap_err().code, Code::TooBig);
        assert_eq!(owner.set(Instant::ZERO, &[("", Some(b"1"))], 10).unwrap_err().code, Code::Invalid);
        assert_eq!((owner.version(), owner.size()), (Version(1), 2));
        assert!(!owner.set(Instant::ZERO, &[("a", Some(b"1"))], 10).unwrap(), "the same value again is no change");
    }
}
