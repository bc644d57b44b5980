//! Rebuilds a replica from the records of its journal.
//!
//! A transaction takes effect with its commit, so after a crash the replica has a state that it had before. A power cut
//! can leave holes in the last transaction, but not before a commit, which is written after a sync.
//!
//! If a record before a commit is lost, the entries of all other records are still loaded. But the version vectors stay
//! as they were at the last commit before the loss: a vector that covered a lost write would make other replicas delete
//! it. Entries beyond those vectors are [`orphans`](crate::crdt::orphans).

use alloc::vec::Vec;
use core::mem::take;

use super::format1::Format1;
use super::mutants::{Mutant, Rules};
use super::record::{FORMAT, Item, Record};
use super::{Journal, Stage};
use crate::crdt::clock::Stamp;
use crate::crdt::entries::{Entry, Sibling};
use crate::crdt::replica::{Kind, Replica, sibling};
use crate::crdt::tenure::Tenure;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::time::{Duration, Instant, Now};

/// Loads the records of one file, in order, into a new replica.
#[derive(Debug, Default)]
pub struct Loader {
    format1: Option<Format1>,
    /// The expected number of the next record.
    next: u64,
    has_commit: bool,
    is_damaged: bool,
    /// The records of a transaction whose commit has not been read yet.
    uncommitted: Vec<Vec<u8>>,
    /// A partially read entry: its key, its number of values, and the values so far.
    entry: Option<(Blob, u64, Vec<Sibling>)>,
    proofs: Vec<(Dot, Vec<u8>)>,
    /// The version vectors of the current transaction.
    known: Vec<Dot>,
    ranges: Vec<(Option<Blob>, Vec<Dot>)>,
    deletion: Option<Duration>,
    rules: Rules,
}

#[derive(Debug)]
pub struct Loaded {
    /// Tracks later changes of the replica, and appends to the file if `can_append`.
    pub journal: Journal,
    /// The file has the current format and ends with a commit. Otherwise it must be rewritten.
    pub can_append: bool,
    /// Records are missing or malformed.
    pub is_damaged: bool,
}

impl Loader {
    /// Creates a loader for a file format from 1 to [`FORMAT`].
    pub fn new(format: u8) -> Loader {
        Loader::under(format, Rules::default())
    }

    pub(super) fn under(format: u8, rules: Rules) -> Loader {
        Loader { format1: (format == 1).then(Format1::default), rules, ..Loader::default() }
    }

    /// Infers the format from a record, for a file whose header is damaged.
    pub(super) fn format_of(record: &[u8]) -> Option<u8> {
        Format1::recognizes(record).then_some(1).or_else(|| Record::read(record).map(|_| FORMAT))
    }

    pub fn read(&mut self, replica: &mut Replica, now: Now, bytes: &[u8]) {
        if let Some(format1) = &mut self.format1 {
            return format1.read(replica, now, bytes);
        }
        // A file gets its name only after its first commit, so the first transaction need not be held back.
        let is_held_back = self.has_commit && !self.is_damaged && !self.rules.lack(Mutant::LoadsUncommitted);
        let record = Record::read(bytes);
        if is_held_back && record.as_ref().is_some_and(|(record, _)| !record.is_commit) {
            return self.uncommitted.push(bytes.to_vec());
        }
        take(&mut self.uncommitted).iter().for_each(|earlier| self.apply_in_order(replica, now, Record::read(earlier)));
        self.apply_in_order(replica, now, record);
    }

    /// Call it after the last record. The replica tracks its changes from then on.
    pub fn finish(mut self, replica: &mut Replica) -> Loaded {
        if let Some(format1) = self.format1.take() {
            format1.finish(replica);
        }
        replica.find_orphans();
        if replica.settings.kind == Kind::Text {
            replica.load_text();
        }
        replica.entries.track_changes();
        let is_damaged = self.is_damaged || self.next > 0 && !self.has_commit;
        replica.admit_ephemerals(Instant::ZERO, None);
        let writers = replica.entries.after(None).flat_map(Entry::siblings).map(|sibling| Tenure::of(sibling.dot));
        let journal = Journal {
            nameless: writers.filter(|&tenure| replica.names.get(tenure).is_none()).collect(),
            stage: Stage::Committed,
            next: self.next,
            named: replica.names.iter().map(|(tenure, _)| tenure).filter(|&tenure| tenure != replica.tenure).collect(),
            intents: replica.early.version(),
            known: replica.known.clone(),
            attachment: replica.attachment.clone(),
            deletion: self.deletion,
            rules: self.rules,
        };
        Loaded { journal, can_append: self.has_commit && !is_damaged && self.uncommitted.is_empty(), is_damaged }
    }

    /// Sets the mutant for this loader.
    #[cfg(feature = "testing")]
    pub fn mutate(&mut self, mutant: Option<Mutant>) {
        self.rules = Rules::without(mutant);
    }

    fn apply_in_order(&mut self, replica: &mut Replica, now: Now, record: Option<(Record<'_>, Vec<Item<'_>>)>) {
        let record = record.filter(|(record, _)| record.number >= self.next);
        if record.as_ref().is_none_or(|(record, _)| record.number > self.next) {
            (self.is_damaged, self.entry) = (true, None);
        }
        if let Some((record, items)) = record {
            self.next = record.number.saturating_add(1);
            self.apply(replica, now, &record, items);
        }
    }

    fn apply(&mut self, replica: &mut Replica, now: Now, record: &Record<'_>, items: Vec<Item<'_>>) {
        let age = Duration::from_millis(now.wall.0.saturating_sub(record.wall));
        for item in items {
            match item {
                Item::Entry { key, values } => self.entry = Some((Blob::new(key.0), values, Vec::new())),
                Item::Value { dot, stamp, ttl_ms, content } => {
                    let stored = content.stored(stamp, ttl_ms, age);
                    let is_fit = replica.settings.kind.takes(&stored) && dot.writer != replica.writer();
                    match &mut self.entry {
                        Some((.., values)) if is_fit => {
                            values.push(sibling(dot, &stored, replica.settings.window, now.mono));
                        }
                        _ => (self.is_damaged, self.entry) = (true, None),
                    }
                }
                Item::Name(writer, name) => replica.names.learn(Tenure::first(writer), name),
                Item::HeirName(tenure, name) => replica.names.learn(tenure, name),
                Item::Intent(scope, key, stamp) => replica.early.add(scope, key.0, Stamp(stamp)),
                Item::Proof(dot, proof) => self.proofs.push((dot, proof.0.to_vec())),
                Item::IntentsEnd => replica.early.clear(),
                Item::Tombstone(key, dot) => replica.bury(key.0, &[dot]),
                Item::Known(dot) => self.known.push(dot),
                Item::Range(upto) => self.ranges.push((upto.map(|key| Blob::new(key.0)), Vec::new())),
                Item::KnownInRange(dot) => self.ranges.last_mut().into_iter().for_each(|(_, dots)| dots.push(dot)),
                Item::Attachment(bytes) => replica.attachment = bytes.0.to_vec(),
            }
            if let Some((key, _, values)) = self.entry.take_if(|(_, count, values)| values.len() as u64 == *count) {
                self.deletion = self.deletion.or(values.is_empty().then_some(age));
                self.replace_entry(replica, now, &key, values);
                for (dot, proof) in self.proofs.drain(..) {
                    replica.entries.add_proof(&key, dot, &proof);
                }
            }
        }
        if record.is_commit {
            self.commit(replica);
        }
    }

    fn replace_entry(&self, replica: &mut Replica, now: Now, key: &[u8], values: Vec<Sibling>) {
        if self.is_damaged {
            // No version vector will record these deletions, so they need tombstones.
            let before = replica.entries.get(key).into_iter().flat_map(Entry::siblings).map(|sibling| sibling.dot);
            let gone: Vec<Dot> = before.filter(|&dot| values.iter().all(|value| value.dot != dot)).collect();
            replica.bury(key, &gone);
        }
        replica.restore_entry(now, key, values);
    }

    fn commit(&mut self, replica: &mut Replica) {
        let (known, ranges) = (take(&mut self.known), take(&mut self.ranges));
        self.has_commit = true;
        if !self.is_damaged || self.rules.lack(Mutant::CoversLostRecords) {
            self.is_damaged |= !replica.known.restore(&known, ranges);
        }
    }
}
