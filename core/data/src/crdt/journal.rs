//! The journal of a replica: a redo log whose records rebuild the replica's state.
//!
//! The journal records state, not messages. [`Entries`](super::entries::Entries) notes every key that changes, whether
//! by a local write, a delta or a catch-up. A *transaction* has the current entry of each such key, then the version
//! vectors and the attachment, and ends with a commit. Its last records are built in a single call that drains the
//! changed keys. Each commit therefore describes a consistent state of the replica, although writes may continue
//! between the earlier calls.
//!
//! The first transaction of a file begins with a snapshot of all entries. It is fuzzy (as in ARIES, Mohan et al. 1992):
//! keys that change during the scan follow it before the commit.
//!
//! ```text
//! snapshot ──all entries──▶ changes ──no changed key left──▶ committed
//!                              ▲──────────next call──────────────┘
//! ```
//!
//! | file | |
//! |---|---|
//! | `file` | flushes, rewrites and disk errors |
//! | `compaction` | when a file is rewritten |
//! | `record` | the bytes of a record |
//! | `load` | rebuilds a replica, also from a damaged journal |
//! | `audit` | checks a file without loading it |
//! | `format1` | reads the files of format 1 |
//! | `mutants` | mutants, which show that the tests notice a broken journal |

mod audit;
mod compaction;
mod file;
mod format1;
mod load;
mod mutants;
mod record;

use alloc::vec::Vec;

pub use audit::Audit;
pub use file::{Failure, JournalFile, Source};
pub use load::{Loaded, Loader};
pub use mutants::{Mutant, Rules};
pub use record::FORMAT;
use record::{Bytes, Item, RecordWriter};

use super::entries::Entry;
use super::knowledge::Knowledge;
use super::replica::{Replica, stored};
use super::tenure::Tenure;
use bruit_base::blob::Blob;
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Now};

/// Writes the records of one file.
#[derive(Debug, Default)]
pub struct Journal {
    stage: Stage,
    /// The number of the next record.
    next: u64,
    /// What the file already contains: the names of these writers, these version vectors and this attachment.
    named: SortedSet<Tenure>,
    known: Knowledge,
    attachment: Vec<u8>,
    /// The version of the intents in the file.
    intents: u64,
    /// Writers of journaled values whose names were unknown at the time.
    nameless: SortedSet<Tenure>,
    /// The age of the first deletion in the file, when that was loaded or written.
    deletion: Option<Duration>,
    rules: Rules,
}

#[derive(Debug, Default)]
enum Stage {
    Snapshot {
        after: Option<Blob>,
    },
    /// Each call writes `budget` bytes. If more than `goal` keys wait at the next call, writers are outrunning the
    /// journal, and the budget doubles.
    Changes {
        budget: usize,
        goal: usize,
    },
    #[default]
    Committed,
}

/// The result of [`Journal::write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The transaction needs further calls.
    Partial,
    Committed,
    /// The replica has dropped its list of changed keys, which had grown too long. Call [`Journal::start`] next.
    Overflow,
}

impl Journal {
    /// Begins a new file, and abandons all earlier journals of the replica.
    pub fn start(replica: &mut Replica) -> Journal {
        replica.entries.track_changes();
        Journal::rewrite(replica)
    }

    /// Begins a new file to replace the current one, which stays usable until [`Journal::takes_changes`] is true for
    /// the new one.
    pub fn rewrite(replica: &mut Replica) -> Journal {
        // The scan finds only keys that have an entry.
        replica.orphans.keys().for_each(|key| replica.entries.note_change(key));
        Journal { stage: Stage::Snapshot { after: None }, ..Journal::default() }
    }

    /// Whether the next call takes changed keys from the replica, so that no other journal learns of them.
    pub fn takes_changes(&self) -> bool {
        !matches!(self.stage, Stage::Snapshot { .. })
    }

    /// Whether the replica differs from the last commit.
    pub fn is_behind(&self, replica: &Replica) -> bool {
        !matches!(self.stage, Stage::Committed)
            || replica.entries.changes() != Some(0)
            || replica.sealed < replica.next
            || replica.known != self.known
            || replica.attachment != self.attachment
            || self.nameless.iter().any(|&tenure| replica.names.get(tenure).is_some())
            || replica.early.version() != self.intents
    }

    /// Adds the next records to `out`: about one page, or more for a commit. Append all of them to the file, in order.
    pub fn write(&mut self, replica: &mut Replica, now: Now, out: &mut Vec<Vec<u8>>) -> Progress {
        // A dot identifies one value, so a write must not change once it is on disk.
        replica.seal(Some(now.mono));
        replica.stored = replica.sealed;
        let Some(waiting) = replica.entries.changes() else { return Progress::Overflow };
        let page = replica.settings.page;
        let mut records = RecordWriter::new(self.next, now.wall, page, out);
        self.stage = match core::mem::take(&mut self.stage) {
            Stage::Snapshot { after } => self.write_snapshot(replica, now, after, &mut records),
            Stage::Changes { budget, goal } => {
                let budget = if waiting > goal { budget.saturating_mul(2) } else { budget };
                self.write_changes(replica, now, budget, &mut records)
            }
            Stage::Committed => self.write_changes(replica, now, page, &mut records),
        };
        let is_commit = matches!(self.stage, Stage::Committed);
        self.next = records.finish(is_commit);
        if is_commit { Progress::Committed } else { Progress::Partial }
    }

    /// Sets the mutant for this journal.
    #[cfg(feature = "testing")]
    pub fn mutate(&mut self, mutant: Option<Mutant>) {
        self.rules = Rules::without(mutant);
    }

    fn write_snapshot(
        &mut self,
        replica: &mut Replica,
        now: Now,
        after: Option<Blob>,
        records: &mut RecordWriter<'_>,
    ) -> Stage {
        // Changed keys follow later. Skipping them also keeps the scan from chasing a writer that appends keys.
        for entry in replica.entries.after(after.as_deref()).filter(|entry| !replica.entries.has_changed(&entry.key)) {
            self.write_entry(replica, now, &entry.key, Some(entry), records);
            if records.bytes() >= replica.settings.page {
                return Stage::Snapshot { after: Some(entry.key.clone()) };
            }
        }
        if self.rules.lack(Mutant::TrustsSnapshot) {
            replica.entries.track_changes();
        }
        Stage::Changes { budget: replica.settings.page, goal: usize::MAX }
    }

    fn write_changes(
        &mut self,
        replica: &mut Replica,
        now: Now,
        budget: usize,
        records: &mut RecordWriter<'_>,
    ) -> Stage {
        let mut count = 0;
        while let Some(key) = replica.entries.pop_change() {
            let entry = replica.entries.get(&key);
            if entry.is_some() || !self.rules.lack(Mutant::SkipsDeletions) {
                self.write_entry(replica, now, &key, entry, records);
            }
            if entry.is_none() {
                self.deletion.get_or_insert_default();
            }
            count += 1;
            let left = replica.entries.changes().unwrap_or(0);
            if records.bytes() >= budget && left > 0 {
                return Stage::Changes { budget, goal: left + count / 2 };
            }
        }
        core::mem::take(&mut self.nameless).into_iter().for_each(|tenure| self.write_name(replica, tenure, records));
        self.write_intents(replica, records);
        self.write_knowledge(&replica.known, records);
        if replica.attachment != self.attachment {
            self.attachment.clone_from(&replica.attachment);
            records.push(&Item::Attachment(Bytes(&self.attachment)));
        }
        Stage::Committed
    }

    fn write_entry(
        &mut self,
        replica: &Replica,
        now: Now,
        key: &[u8],
        entry: Option<&Entry>,
        records: &mut RecordWriter<'_>,
    ) {
        let siblings = || entry.into_iter().flat_map(Entry::siblings);
        siblings().for_each(|sibling| self.write_name(replica, Tenure::of(sibling.dot), records));
        replica.orphans.tombstones(key).iter().for_each(|&dot| records.push(&Item::Tombstone(Bytes(key), dot)));
        records.push(&Item::Entry { key: Bytes(key), values: siblings().count() as u64 });
        for sibling in siblings() {
            if let Some(proof) = replica.entries.proofs.get(sibling.dot) {
                records.push(&Item::Proof(sibling.dot, Bytes(proof)));
            }
            records.push(&Item::value(sibling.dot, &stored(sibling, now.mono)));
        }
    }

    fn write_name(&mut self, replica: &Replica, tenure: Tenure, records: &mut RecordWriter<'_>) {
        match replica.names.get(tenure) {
            Some(_) if !self.named.insert(tenure) => {}
            Some(name) if tenure.is_inherited() => records.push(&Item::HeirName(tenure, name)),
            Some(name) => records.push(&Item::Name(tenure.writer(), name)),
            None => _ = self.nameless.insert(tenure),
        }
    }

    fn write_intents(&mut self, replica: &Replica, records: &mut RecordWriter<'_>) {
        let saved = core::mem::replace(&mut self.intents, replica.early.version());
        if self.intents < saved {
            records.push(&Item::IntentsEnd);
        } else if self.intents > saved {
            for (scope, key, intent) in replica.early.iter().filter(|(.., intent)| intent.version > saved) {
                records.push(&Item::Intent(scope, Bytes(key), intent.stamp.0));
            }
        }
    }

    fn write_knowledge(&mut self, known: &Knowledge, records: &mut RecordWriter<'_>) {
        let raised = known.common().iter().filter(|&dot| !self.known.common().covers(dot));
        raised.for_each(|dot| records.push(&Item::Known(dot)));
        for (upto, vector) in known.ranges() {
            records.push(&Item::Range(upto.map(Bytes)));
            let ahead = vector.iter().filter(|&dot| !known.common().covers(dot));
            ahead.for_each(|dot| records.push(&Item::KnownInRange(dot)));
        }
        self.known.clone_from(known);
    }
}
