//! Every value that was written to the map, the set and the counter. What a replica holds follows from the writes that it knows.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::Checked;
use crate::world::Inheritance;
use bruit_proto::blob::Blob;
use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::entries::{Entry, FOREVER, Value};
use bruit_proto::crdt::replica::Replica;
use bruit_proto::crdt::tenure::Tenure;
use bruit_proto::replication::version_vector::{Dot, Writer};
use bruit_proto::sorted::SortedSet;

/// Of one collection.
#[derive(Default)]
pub(super) struct Ledger {
    values: BTreeMap<Dot, Written>,
    early: Vec<EarlyWrite>,
    tenures: SortedSet<Tenure>,
    /// The openings that have written before their first sync, until that has been checked.
    unsynced: SortedSet<Writer>,
}

struct Written {
    key: Blob,
    value: Value,
    stamp: Stamp,
    /// Any replica may delete it, without a trace in this ledger.
    has_ttl: bool,
    /// The first and the last write of each call that has replaced or deleted it.
    replaced_by: Vec<(Dot, Dot)>,
}

/// A put or a deletion of a replica that had not synced.
pub(super) struct EarlyWrite {
    pub opening: Writer,
    /// No key is a prefix of another.
    pub prefix: Blob,
    /// It must replace the values before the first stamp, and must not replace those from the second on.
    pub replaces: (Stamp, Stamp),
    /// The number of a put. The check applies only until its value is overwritten.
    pub number: Option<u64>,
}

impl Ledger {
    /// Records what `write` does below a prefix. Returns the number of its last write, if it has made one.
    pub fn record(&mut self, replica: &mut Replica, prefix: &[u8], write: impl FnOnce(&mut Replica)) -> Option<u64> {
        let (tenure, last, had_unsent) = (replica.tenure(), replica.last_write(), replica.has_unsent());
        let dots = |replica: &Replica| -> Vec<Dot> {
            replica.entries().with_prefix(prefix).flat_map(Entry::siblings).map(|value| value.dot).collect()
        };
        let before = dots(replica);
        write(replica);
        let (after, end) = (dots(replica), tenure.dot(replica.last_write()));
        for gone in before.into_iter().filter(|dot| !after.contains(dot)) {
            // An own value that was not sent yet reaches nobody.
            let first = if tenure.has(gone) && had_unsent { gone } else { tenure.dot(last + 1) };
            self.values.get_mut(&gone).expect("all values are in the ledger").replaced_by.push((first, end));
        }
        for entry in replica.entries().with_prefix(prefix) {
            // Until it is sent, an own value changes under the same dot.
            for own in entry.siblings().filter(|value| tenure.has(value.dot)) {
                let replaced_by = self.values.remove(&own.dot).map(|old| old.replaced_by).unwrap_or_default();
                let (key, value, has_ttl) = (entry.key.clone(), own.value.clone(), own.until < FOREVER);
                self.values.insert(own.dot, Written { key, value, stamp: own.stamp, has_ttl, replaced_by });
            }
        }
        Some(replica.last_write()).filter(|&number| number > last)
    }

    pub fn record_early(&mut self, write: EarlyWrite) {
        self.unsynced.insert(write.opening);
        self.early.push(write);
    }

    /// An id has one heir at a time. Its held writes keep their values.
    pub fn inherit(&mut self, heir: &Inheritance) -> Checked {
        let &Inheritance { provisional, tenure, .. } = heir;
        if !self.tenures.insert(tenure) {
            return Err(format!("is the second opening to write as {tenure:?}"));
        }
        // The predecessor's last writes may never have left its process. The heir's dots skip them.
        let is_void = |dot: Dot| heir.last < dot && dot < tenure.dot(1);
        self.values.retain(|&dot, _| !is_void(dot));
        self.values.values_mut().for_each(|written| written.replaced_by.retain(|&(_, last)| !is_void(last)));
        let moved = |dot| provisional.number(dot).map_or(dot, |number| tenure.dot(number));
        for (dot, mut written) in core::mem::take(&mut self.values) {
            written.replaced_by.iter_mut().for_each(|(first, last)| (*first, *last) = (moved(*first), moved(*last)));
            self.values.insert(moved(dot), written);
        }
        Ok(())
    }

    /// A folded part is the sum of the parts under its id that were still valid.
    pub fn fold(&mut self, heir: &Inheritance, has_damage: bool) -> Checked {
        let knows = |dot| heir.tenure.has(dot) || heir.known.covers(dot);
        for (key, folded) in &heir.values {
            if self.values.contains_key(&folded.dot) {
                continue;
            }
            // A rate folds only the parts of one slice.
            let has_ttl = folded.until < FOREVER;
            let (mut sum, mut is_exact) = (0, !has_damage && !has_ttl);
            let parts = self
                .values
                .range_mut(Dot { seq: 0, ..folded.dot }..folded.dot)
                .filter(|(_, part)| part.key == *key && !has_ttl);
            for (&dot, part) in parts.filter(|(_, part)| !part.replaced_by.iter().any(|&(_, last)| knows(last))) {
                let Value::Number(number) = part.value else { continue };
                sum += number;
                // The heir may have seen a deletion in a page, or as the consequence of an early write.
                is_exact &=
                    part.replaced_by.is_empty() && !self.early.iter().any(|write| key.starts_with(&write.prefix));
                part.replaced_by.push((if heir.tenure.has(dot) { dot } else { folded.dot }, folded.dot));
            }
            if is_exact && folded.value != Value::Number(sum) {
                return Err(format!("has folded parts of {sum} into {folded:?}"));
            }
            let (key, value) = (key.clone(), folded.value.clone());
            self.values
                .insert(folded.dot, Written { key, value, stamp: folded.stamp, has_ttl, replaced_by: Vec::new() });
        }
        Ok(())
    }

    /// Up to the end of its first sync, a replica has nothing that its early writes must replace.
    pub fn check_early(&mut self, replica: &Replica) -> Checked {
        if !self.unsynced.contains(&replica.writer()) || replica.is_retired() {
            return Ok(());
        }
        if replica.is_complete() {
            self.unsynced.remove(&replica.writer());
        }
        for write in self.early.iter().filter(|write| write.opening == replica.writer()) {
            let values = || replica.entries().with_prefix(&write.prefix).flat_map(Entry::siblings);
            let stands =
                write.number.is_none_or(|number| values().any(|value| value.dot == replica.tenure().dot(number)));
            if let Some(old) = values().find(|value| stands && value.stamp < write.replaces.0) {
                return Err(format!("shows {:?}, which a write before its first sync has replaced", old.dot));
            }
        }
        Ok(())
    }

    /// A replica has exactly the values whose writes it knows, unless it knows what has replaced them. `has_damage`: a journal may
    /// have lost records, so that replicas have applied writes that their version vectors do not cover.
    pub fn check(&self, replica: &Replica, has_damage: bool) -> Checked {
        for (&dot, Written { key, value, stamp, has_ttl, replaced_by }) in &self.values {
            let known = replica.known().of(key);
            let knows = |dot: Dot| Tenure::of(dot) == replica.tenure() || known.covers(dot);
            let found = replica.entries().get(key).and_then(|entry| entry.siblings().find(|found| found.dot == dot));
            let may_be_gone = || {
                *has_ttl
                    || replaced_by.iter().any(|&(first, _)| has_damage || knows(first))
                    || self.early.iter().any(|write| key.starts_with(&write.prefix) && *stamp < write.replaces.1)
            };
            let fault = match found {
                None if knows(dot) && !may_be_gone() => "has lost",
                Some(found) if found.value != *value || (found.until < FOREVER) != *has_ttl => "has altered",
                Some(_) if !knows(dot) && !has_damage => "shows the unknown write",
                Some(_) if replaced_by.iter().any(|&(_, last)| knows(last)) => "shows the deleted value",
                _ => continue,
            };
            return Err(format!("{fault} {dot:?}"));
        }
        Ok(())
    }
}
