//! The entries of a collection, in key order.
//!
//! An entry has one value, or several if members wrote it concurrently (siblings: Dynamo, DeCandia et al., SOSP 2007).
//! Each value carries the dot of its write. A dot always identifies the same value, so fingerprints only need to hash
//! dots.
//!
//! Entries live in a `store`, and the blocks of `block_index` list them in order, like the leaves of a B+ tree. Each
//! block caches the fingerprint of its entries, so two replicas can compare ranges of any size by reading blocks
//! instead of entries.

mod block;
mod block_index;
mod owner;
mod snapshots;
mod store;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::iter;

use block_index::Blocks;
pub use owner::{Owner, end_of, is_timed};
pub use snapshots::KeySnapshot;
use store::{Place, Store};

use super::clock::Stamp;
use super::proofs::Proofs;
use super::tenure::Tenure;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::time::{Duration, Instant};

/// The memory overhead of an entry, assuming that its key and value are both too long to be stored inline.
pub const ENTRY_WEIGHT: usize = 160;

/// How far the number of changed keys awaiting the journal may exceed the number of entries. Only deletions during a
/// disk stall can reach this. The list is then dropped, and the journal starts a new file.
const CHANGES_BEYOND_ENTRIES: usize = 1 << 20;

/// The `until` of a value whose expiry the replica has processed.
pub const EXPIRED: Instant = Instant::ZERO;

/// The `until` of a value that never expires.
pub const FOREVER: Instant = Instant::from_nanos(u64::MAX);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Bytes(Blob),
    /// One writer's part of a counter. Elements of a set have 0.
    Number(i64),
}

impl Value {
    /// The size in bytes. Numbers count as 0.
    pub fn size(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Number(_) => 0,
        }
    }

    pub(super) fn number(&self) -> i64 {
        match self {
            Value::Bytes(_) => 0,
            Value::Number(number) => *number,
        }
    }
}

/// The value that one write left at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    pub dot: Dot,
    pub stamp: Stamp,
    /// The expiry time, from which the value is hidden. For an ephemeral value, this encodes its [`Owner`].
    pub until: Instant,
    pub value: Value,
}

impl Sibling {
    #[inline]
    pub fn is_shown(&self, now: Instant) -> bool {
        self.until > now && !owner::is_hidden(self.until)
    }

    #[inline]
    pub fn owner(&self) -> Option<Owner> {
        Owner::of(self.until)
    }

    pub fn ttl(&self, now: Instant) -> Option<Duration> {
        is_timed(self.until).then(|| self.until.since(now))
    }
}

#[derive(Debug)]
pub struct Entry {
    pub key: Blob,
    first: Sibling,
    others: Option<Box<Others>>,
}

#[derive(Debug, Default)]
struct Others {
    siblings: Vec<Sibling>,
    /// The sum of their numbers.
    number: i64,
}

impl Entry {
    pub fn siblings(&self) -> impl Iterator<Item = &Sibling> {
        iter::once(&self.first).chain(self.others.iter().flat_map(|others| &others.siblings))
    }

    /// The winning value: the unexpired one with the highest stamp.
    pub fn newest(&self, now: Instant) -> Option<&Sibling> {
        if self.others.is_none() {
            return Some(&self.first).filter(|sibling| sibling.is_shown(now));
        }
        self.siblings().filter(|sibling| sibling.is_shown(now)).max_by_key(|sibling| (sibling.stamp, sibling.dot))
    }

    /// Whether any of its values has a lifetime. Without one, [`Entry::newest`] needs no clock.
    pub fn expires(&self) -> bool {
        self.first.until < FOREVER || self.others.is_some() && self.siblings().any(|sibling| sibling.until < FOREVER)
    }

    /// Whether all values are hidden: expired and awaiting deletion, or owned by a dead member.
    pub fn is_expired(&self) -> bool {
        !self.first.is_shown(EXPIRED) && self.siblings().all(|sibling| !sibling.is_shown(EXPIRED))
    }

    fn values(&self) -> usize {
        1 + self.others.as_ref().map_or(0, |others| others.siblings.len())
    }

    /// The sum of all parts of a counter.
    pub fn number(&self) -> i64 {
        self.first.value.number().wrapping_add(self.others.as_ref().map_or(0, |others| others.number))
    }

    /// The saturating sum of the unexpired parts, for a counter with a window.
    pub fn number_at(&self, now: Instant) -> i64 {
        let live = self.siblings().filter(|sibling| sibling.is_shown(now));
        let sum: i128 = live.map(|sibling| i128::from(sibling.value.number())).sum();
        sum.clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }

    /// The first sibling. A local write always takes this position.
    pub fn first(&self) -> &Sibling {
        &self.first
    }

    fn fingerprint(&self) -> u64 {
        self.siblings().fold(0, |sum, sibling| sum.wrapping_add(sibling.dot.mark()))
    }

    fn add(&mut self, sibling: Sibling, is_own: bool) {
        let other = if is_own { core::mem::replace(&mut self.first, sibling) } else { sibling };
        let others = self.others.get_or_insert_default();
        others.number = others.number.wrapping_add(other.value.number());
        others.siblings.push(other);
    }

    /// Removes one of the other siblings, to replace the first.
    fn pop(&mut self) -> Option<Sibling> {
        let others = self.others.as_mut()?;
        let sibling = others.siblings.pop()?;
        others.number = others.number.wrapping_sub(sibling.value.number());
        if others.siblings.is_empty() {
            self.others = None;
        }
        Some(sibling)
    }
}

/// A key range, from the end of the previous range (exclusive) to `upto` (inclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// `None` if the range is unbounded.
    pub upto: Option<Blob>,
    pub fingerprint: u64,
}

/// Which values of a key a write replaces.
#[derive(Clone, Copy, Debug)]
pub enum Replaced<'a> {
    All,
    /// All but the ephemeral values of other owners.
    AllFor(Owner),
    Of(Tenure),
    These(&'a [Dot]),
}

impl Replaced<'_> {
    pub(super) fn has(self, value: &Sibling) -> bool {
        match self {
            Replaced::All => true,
            Replaced::AllFor(own) => value.owner().is_none_or(|owner| owner == own),
            Replaced::Of(tenure) => tenure.has(value.dot),
            Replaced::These(dots) => dots.contains(&value.dot),
        }
    }

    /// Whether no further sibling can match, so that the others need not be scanned.
    fn is_done(self, first_is_gone: bool) -> bool {
        matches!(self, Replaced::These(dots) if dots.len() <= usize::from(first_is_gone))
    }
}

#[derive(Debug, Default)]
pub struct Entries {
    store: Store,
    blocks: Blocks,
    bytes: usize,
    values: usize,
    /// The number of entries that are [expired](Entry::is_expired).
    expired: usize,
    authors: Authors,
    pub(super) proofs: Proofs,
    snapshots: Vec<snapshots::Snapshot>,
    fingerprint: u64,
    /// The keys that have changed since the journal took them. `None`: changes are not tracked.
    changes: Option<BTreeSet<Blob>>,
}

/// Accounting of values by tenure.
#[derive(Debug, Default)]
struct Authors {
    /// The replica's own tenure, and the memory of its values.
    own: Option<Tenure>,
    own_bytes: usize,
    /// The number of values of each other inherited tenure.
    heirs: BTreeMap<Tenure, usize>,
}

impl Authors {
    /// `sign`: 1 for a value that is added, -1 for one that is removed.
    #[inline]
    fn count(&mut self, key: &[u8], value: &Sibling, sign: isize) {
        let tenure = Tenure::of(value.dot);
        if Some(tenure) == self.own {
            let weight = ENTRY_WEIGHT + key.len() + value.value.size();
            self.own_bytes = self.own_bytes.wrapping_add_signed(sign * weight as isize);
        } else if tenure.is_inherited() {
            let count = self.heirs.entry(tenure).or_default();
            *count = count.wrapping_add_signed(sign);
            if *count == 0 {
                self.heirs.remove(&tenure);
            }
        }
    }
}

impl Entries {
    /// Creates empty entries for a replica with that tenure.
    pub fn of(own: Tenure) -> Entries {
        Entries { authors: Authors { own: Some(own), ..Authors::default() }, ..Entries::default() }
    }

    /// Switches to a tenure that has no values yet.
    pub(super) fn set_own(&mut self, own: Tenure) {
        (self.authors.own, self.authors.own_bytes) = (Some(own), 0);
    }

    /// Whether any value belongs to this inherited tenure of another opening.
    pub(super) fn has_values_of(&self, tenure: Tenure) -> bool {
        self.authors.heirs.contains_key(&tenure)
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.store.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The approximate memory usage of all entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory usage of this replica's own values, each with its key.
    pub fn own_bytes(&self) -> usize {
        self.authors.own_bytes
    }

    /// The size of all keys and values.
    pub fn payload(&self) -> usize {
        self.bytes - ENTRY_WEIGHT * self.len()
    }

    /// The number of values, siblings included.
    pub fn values(&self) -> usize {
        self.values
    }

    pub fn expired(&self) -> usize {
        self.expired
    }

    /// Sets a value's `until` in this replica only, to hide or show it.
    pub(super) fn set_lifetime(&mut self, key: &[u8], dot: Dot, until: Instant) {
        let Some((number, at)) = self.find(key) else { return };
        self.preserve(key);
        let entry = &mut self.store[self.blocks[number].places()[at]];
        self.expired -= usize::from(entry.is_expired());
        let siblings =
            iter::once(&mut entry.first).chain(entry.others.iter_mut().flat_map(|others| &mut others.siblings));
        siblings.filter(|sibling| sibling.dot == dot).for_each(|sibling| sibling.until = until);
        self.expired += usize::from(entry.is_expired());
    }

    /// The fingerprint of all dots.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let (number, at) = self.find(key)?;
        Some(&self.store[self.blocks[number].places()[at]])
    }

    pub(super) fn value(&self, key: &[u8], dot: Dot) -> Option<&Sibling> {
        self.get(key)?.siblings().find(|sibling| sibling.dot == dot)
    }

    /// Stores a proof if its value is present and has none.
    pub(super) fn add_proof(&mut self, key: &[u8], dot: Dot, proof: &[u8]) {
        if self.proofs.get(dot).is_none() && self.value(key, dot).is_some() {
            self.proofs.insert(dot, proof);
        }
    }

    /// An entry's block, and its index in that block.
    #[inline]
    fn find(&self, key: &[u8]) -> Option<(usize, usize)> {
        let number = self.blocks.of(key)?;
        Some((number, self.blocks[number].find(key, &self.store).ok()?))
    }

    /// Removes the siblings that match `replaced`, and calls `on_gone` with each. Then calls `new` with the highest
    /// removed stamp, and adds its result. `is_own` marks a local write. Returns the key if it existed before or exists
    /// now.
    pub fn replace(
        &mut self,
        key: &[u8],
        is_own: bool,
        replaced: Replaced<'_>,
        mut on_gone: impl FnMut(&Sibling),
        new: impl FnOnce(Stamp) -> Option<Sibling>,
    ) -> Option<Blob> {
        self.preserve(key);
        let number = self.blocks.of_or_first(key);
        let block = &mut self.blocks[number];
        let (mut fingerprint, mut removed, mut highest) = (0u64, 0, Stamp::default());
        let (mut added, mut emptied) = (0, None);
        let shared = match block.find(key, &self.store) {
            Ok(at) => {
                let entry = &mut self.store[block.places()[at]];
                let shared = entry.key.clone();
                self.values -= entry.values();
                self.expired -= usize::from(entry.is_expired());
                let mut is_gone = |sibling: &Sibling| {
                    let is_gone = replaced.has(sibling);
                    if is_gone {
                        on_gone(sibling);
                        fingerprint = fingerprint.wrapping_sub(sibling.dot.mark());
                        removed += sibling.value.size();
                        self.authors.count(key, sibling, -1);
                        self.proofs.remove(sibling.dot);
                        highest = highest.max(sibling.stamp);
                    }
                    is_gone
                };
                let first_is_gone = is_gone(&entry.first);
                if let Some(others) = entry.others.as_mut().filter(|_| !replaced.is_done(first_is_gone)) {
                    others.siblings.retain(|sibling| !is_gone(sibling));
                    others.number = others.siblings.iter().fold(0, |sum, s| sum.wrapping_add(s.value.number()));
                    if others.siblings.is_empty() {
                        entry.others = None;
                    }
                }
                let new = new(highest);
                if let Some(new) = &new {
                    fingerprint = fingerprint.wrapping_add(new.dot.mark());
                    added = new.value.size();
                    self.authors.count(key, new, 1);
                }
                match (first_is_gone, new) {
                    (false, None) => {}
                    (false, Some(new)) => entry.add(new, is_own),
                    (true, Some(new)) => entry.first = new,
                    (true, None) => match entry.pop() {
                        Some(other) => entry.first = other,
                        None => {
                            removed += key.len() + ENTRY_WEIGHT;
                            emptied = Some(at);
                        }
                    },
                }
                if emptied.is_none() {
                    self.values += entry.values();
                    self.expired += usize::from(entry.is_expired());
                }
                shared
            }
            Err(at) => {
                let Some(first) = new(highest) else {
                    self.on_absent(key);
                    return None;
                };
                fingerprint = first.dot.mark();
                added = key.len() + first.value.size() + ENTRY_WEIGHT;
                self.authors.count(key, &first, 1);
                self.values += 1;
                self.expired += usize::from(first.until == EXPIRED);
                let shared = Blob::new(key);
                let place = self.store.push(Entry { key: shared.clone(), first, others: None });
                block.insert(at, place, &self.store);
                shared
            }
        };
        block.fingerprint = block.fingerprint.wrapping_add(fingerprint);
        self.fingerprint = self.fingerprint.wrapping_add(fingerprint);
        self.bytes = self.bytes + added - removed;
        self.store.reserve_heap(self.bytes);
        match emptied {
            Some(at) => {
                self.remove(number, at);
                self.on_absent(key);
            }
            None => self.blocks.grew(number, &self.store),
        }
        self.note_change(&shared);
        Some(shared)
    }

    /// Starts to track changed keys for the journal, and forgets those tracked so far.
    pub(super) fn track_changes(&mut self) {
        self.changes = Some(BTreeSet::new());
    }

    /// The number of changed keys, or `None` if changes are not tracked.
    pub(super) fn changes(&self) -> Option<usize> {
        self.changes.as_ref().map(BTreeSet::len)
    }

    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.changes.as_ref().is_some_and(|changes| changes.contains(key))
    }

    pub(super) fn forget_change(&mut self, key: &[u8]) {
        self.changes.iter_mut().for_each(|changes| _ = changes.remove(key));
    }

    pub(super) fn pop_change(&mut self) -> Option<Blob> {
        self.changes.as_mut()?.pop_first()
    }

    #[inline]
    pub(super) fn note_change(&mut self, key: &Blob) {
        if self.changes.is_some() {
            self.insert_change(key.clone());
        }
    }

    #[inline(never)]
    fn insert_change(&mut self, key: Blob) {
        let most = self.len() + CHANGES_BEYOND_ENTRIES;
        self.changes.take_if(|changes| changes.insert(key) && changes.len() > most);
    }

    /// Removes an entry that has no value left.
    fn remove(&mut self, number: usize, at: usize) {
        let place = self.blocks[number].places()[at];
        if let Some((of_last, last)) = self.store.last().and_then(|last| self.find(&last.key)) {
            self.blocks[of_last].moved(last, place);
        }
        self.blocks[number].remove(at);
        self.store.remove(place);
        self.blocks.shrank(number, &self.store);
    }

    /// Modifies this replica's latest value in place, keeping its dot. No other member may have seen it.
    pub fn change_first(&mut self, key: &[u8], change: impl FnOnce(&mut Sibling)) {
        let Some((number, at)) = self.find(key) else { return };
        self.preserve(key);
        let place = self.blocks[number].places()[at];
        if self.changes.is_some() {
            self.insert_change(self.store[place].key.clone());
        }
        self.expired -= usize::from(self.store[place].is_expired());
        let first = &mut self.store[place].first;
        let before = first.value.size();
        self.authors.count(key, first, -1);
        change(first);
        self.authors.count(key, first, 1);
        self.bytes = self.bytes + first.value.size() - before;
        self.expired += usize::from(self.store[place].is_expired());
    }

    /// The entries after a key, or all entries for `None`.
    pub fn after<'a>(&'a self, after: Option<&'a [u8]>) -> impl Iterator<Item = &'a Entry> {
        self.walk(after.unwrap_or_default(), move |key| Some(key) <= after)
    }

    pub fn starting_at<'a>(&'a self, first: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.walk(first, move |key| key < first)
    }

    /// The entries whose keys begin with a prefix.
    pub fn with_prefix<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.scan(prefix, None)
    }

    /// The entries with a prefix whose keys follow `after`.
    pub fn scan<'a>(&'a self, prefix: &'a [u8], after: Option<&'a [u8]>) -> impl Iterator<Item = &'a Entry> {
        self.walk(prefix.max(after.unwrap_or_default()), move |key| key < prefix || Some(key) <= after)
            .take_while(move |entry| entry.key.starts_with(prefix))
    }

    fn walk(&self, start: &[u8], is_before: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = &Entry> {
        let mut blocks = self.blocks.onward(start).map(|(_, block)| block.places());
        let first = blocks.next().map(|places| self.without(places, is_before));
        first.into_iter().chain(blocks).flatten().map(|&place| &self.store[place])
    }

    /// Skips the leading places whose keys satisfy `is_before`.
    fn without<'a>(&self, places: &'a [Place], is_before: impl Fn(&[u8]) -> bool) -> &'a [Place] {
        &places[places.partition_point(|&place| is_before(&self.store[place].key))..]
    }

    fn sum<'a>(&self, places: impl IntoIterator<Item = &'a Place>) -> u64 {
        places.into_iter().fold(0, |sum, &place| sum.wrapping_add(self.store[place].fingerprint()))
    }

    /// The fingerprint of the entries from `after` (exclusive) to `upto` (inclusive).
    pub fn fingerprint_of(&self, after: Option<&[u8]>, upto: Option<&[u8]>) -> u64 {
        let is_in = |&&place: &&Place| {
            let key = &*self.store[place].key;
            Some(key) > after && upto.is_none_or(|upto| key <= upto)
        };
        let blocks = self.blocks.onward(after.unwrap_or_default());
        let mut blocks = blocks.take_while(|(start, _)| upto.is_none_or(|upto| ***start <= *upto)).peekable();
        let (mut sum, mut is_first) = (0u64, true);
        while let Some((_, block)) = blocks.next() {
            // Only the first and last blocks may need a scan of their entries.
            let (places, is_inner) = (block.places(), !core::mem::take(&mut is_first) && blocks.peek().is_some());
            let is_whole = is_inner || places.first().iter().chain(&places.last()).all(is_in);
            sum = sum.wrapping_add(if is_whole { block.fingerprint } else { self.sum(places.iter().filter(is_in)) });
        }
        sum
    }

    /// At most `most` ranges after a key, each with at least `least` entries. The last one ends with `None` if it
    /// reaches the end.
    pub fn ranges(&self, after: Option<&[u8]>, least: usize, most: usize) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        let (mut len, mut fingerprint) = (0, 0u64);
        for (n, (_, block)) in self.blocks.onward(after.unwrap_or_default()).enumerate() {
            let mut rest = if n == 0 { self.without(block.places(), |key| Some(key) <= after) } else { block.places() };
            while !rest.is_empty() {
                if ranges.len() == most {
                    return ranges;
                }
                // Use whole blocks, unless the requested ranges are much smaller.
                let part;
                (part, rest) = rest.split_at(if rest.len() >= 2 * least { least } else { rest.len() });
                let of_part = if part.len() == block.len() { block.fingerprint } else { self.sum(part) };
                (len, fingerprint) = (len + part.len(), fingerprint.wrapping_add(of_part));
                if len >= least {
                    let upto = part.last().map(|&last| self.store[last].key.clone());
                    ranges.push(Range { upto, fingerprint });
                    (len, fingerprint) = (0, 0);
                }
            }
        }
        if ranges.len() < most {
            ranges.push(Range { upto: None, fingerprint });
        }
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::version_vector::Writer;
    use bruit_base::rng::Rng;

    fn sibling(writer: u64, seq: u64, number: i64) -> Sibling {
        let dot = Dot { writer: Writer::new(writer).unwrap(), seq };
        Sibling { dot, stamp: Stamp(seq), until: FOREVER, value: Value::Number(number) }
    }

    fn put(entries: &mut Entries, key: &str, sibling: Sibling) {
        entries.replace(key.as_bytes(), true, Replaced::All, |_| {}, |_| Some(sibling));
    }

    /// Checks that the sums which the blocks keep match their entries.
    fn check(entries: &Entries) {
        let all: Vec<&Entry> = entries.after(None).collect();
        assert!(all.is_sorted_by(|a, b| a.key < b.key));
        assert_eq!((all.len(), all.iter().flat_map(|e| e.siblings()).count()), (entries.len(), entries.values()));
        let fingerprint = all.iter().fold(0u64, |sum, e| sum.wrapping_add(e.fingerprint()));
        assert_eq!((entries.fingerprint(), entries.fingerprint_of(None, None)), (fingerprint, fingerprint));
        let bytes = |e: &&Entry| ENTRY_WEIGHT + e.key.len() + e.siblings().map(|s| s.value.size()).sum::<usize>();
        assert_eq!(entries.bytes(), all.iter().map(bytes).sum::<usize>());
        let own = all
            .iter()
            .flat_map(|e| e.siblings().filter(|s| Some(Tenure::of(s.dot)) == entries.authors.own).map(|s| (&e.key, s)));
        assert_eq!(entries.own_bytes(), own.map(|(key, s)| ENTRY_WEIGHT + key.len() + s.value.size()).sum::<usize>());
        for (start, block) in entries.blocks.onward(b"") {
            assert!(
                block.len() < block_index::BLOCK_MAX
                    && block.places().iter().all(|&at| entries.store[at].key >= *start)
            );
            assert_eq!(block.fingerprint, entries.sum(block.places()));
        }
        assert!(all.iter().all(|&entry| entries.get(&entry.key).is_some_and(|found| core::ptr::eq(found, entry))));
    }

    #[test]
    fn any_history_of_writes_and_removals_leaves_what_a_plain_map_would_have() {
        let (mut rng, mut entries, mut plain) =
            (Rng::new(3), Entries::of(Tenure::first(Writer::new(1).unwrap())), BTreeMap::new());
        for seq in 1..20_000 {
            let number = rng.below(3_000);
            // Short keys, and long ones with a common prefix.
            let key = alloc::format!("{}{number}", ["", "services/europe/instances/"][number as usize % 2]);
            // Grows at first, then shrinks.
            if rng.below(20_000) < seq {
                entries.replace(key.as_bytes(), true, Replaced::All, |_| {}, |_| None);
                plain.remove(&key);
            } else {
                put(&mut entries, &key, sibling(1 + seq % 2, seq, 0));
                plain.insert(key, seq);
            }
            if seq % 1_000 == 0 {
                check(&entries);
            }
        }
        let all: Vec<(&[u8], u64)> = entries.after(None).map(|e| (&*e.key, e.first().dot.seq)).collect();
        assert_eq!(all, plain.iter().map(|(key, &seq)| (key.as_bytes(), seq)).collect::<Vec<_>>());
        for (key, _) in plain {
            entries.replace(key.as_bytes(), true, Replaced::All, |_| {}, |_| None);
        }
        assert_eq!((entries.len(), entries.bytes(), entries.fingerprint(), entries.blocks.of(b"")), (0, 0, 0, None));
    }

    #[test]
    fn ranges_cover_all_keys_once_and_their_fingerprints_can_be_compared_one_by_one() {
        let (mut rng, mut entries) = (Rng::new(5), Entries::default());
        for seq in 1..=1_000 {
            put(&mut entries, &alloc::format!("{:05}", rng.below(100_000)), sibling(1, seq, 0));
        }
        let start = "3".as_bytes();
        for (after, least, most) in [(None, 1, 1_000), (None, 200, 1_000), (Some(start), 70, 1_000), (None, 64, 4)] {
            let ranges = entries.ranges(after, least, most);
            let mut at = after.map(Blob::new);
            for range in &ranges {
                let found = entries.fingerprint_of(at.as_deref(), range.upto.as_deref());
                assert_eq!(found, range.fingerprint, "{after:?} {least} {at:?} {range:?}");
                at = range.upto.clone();
            }
            assert_eq!(at.is_none(), most == 1_000, "the last one reaches the end unless there were too many");
            assert!(ranges.len() <= most);
        }
        assert_eq!(Entries::default().ranges(None, 10, 10), [Range { upto: None, fingerprint: 0 }]);
    }

    #[test]
    fn a_prefix_lists_its_keys_and_no_others() {
        let mut entries = Entries::default();
        for (seq, key) in ["a", "user/1", "user/2", "user0", "user", "z"].into_iter().enumerate() {
            put(&mut entries, key, sibling(1, seq as u64 + 1, 0));
        }
        let keys = |prefix: &str| entries.with_prefix(prefix.as_bytes()).map(|e| e.key.to_vec()).collect::<Vec<_>>();
        assert_eq!(keys("user/"), [b"user/1", b"user/2"]);
        assert_eq!((keys("").len(), keys("user").len(), keys("x").len()), (6, 4, 0));
    }

    #[test]
    fn writes_at_the_same_time_stay_side_by_side_and_the_highest_stamp_is_shown() {
        let mut entries = Entries::default();
        put(&mut entries, "k", sibling(1, 5, 10));
        for (writer, seq, number) in [(2, 9, 100), (3, 7, 1_000)] {
            entries.replace(b"k", false, Replaced::These(&[]), |_| {}, |_| Some(sibling(writer, seq, number)));
        }
        let entry = entries.get(b"k").unwrap();
        assert_eq!((entry.siblings().count(), entry.number()), (3, 1_110));
        assert_eq!(entry.newest(Instant::ZERO).unwrap().dot.seq, 9);
        assert_eq!(entry.first().dot.seq, 5, "the own value stands first");

        let first = [sibling(1, 5, 0).dot];
        let highest = |stamp| {
            assert_eq!(stamp, Stamp(5));
            None
        };
        entries.replace(b"k", false, Replaced::These(&first), |gone| assert_eq!(gone.dot, first[0]), highest);
        let entry = entries.get(b"k").unwrap();
        assert_eq!((entry.siblings().count(), entry.number()), (2, 1_100));
        check(&entries);
    }
}
