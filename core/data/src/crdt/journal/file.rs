//! The file of a collection: a header, then the records of its [`Journal`].
//!
//! A flush appends one transaction and syncs it. When [compaction](super::compaction) is due, the flush writes a new
//! file while the collection stays in use, and renames it over the old one. After a disk error the collection continues
//! in memory. Later flushes retry a failed write, which needs little space on a full disk. If that fails again, or an
//! fsync has failed, they write a new file.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use super::compaction::{Compaction, live_size};
use super::{FORMAT, Journal, Loaded, Loader, Mutant, Progress, Rules};
use crate::crdt::replica::Replica;
use crate::replication::store_names::{JOURNAL_SUFFIX, journal_stem};
use crate::replication::version_vector::VersionVector;
use bruit_base::error::{Code, Error, Result};
use bruit_base::storage::files::{File, Files, unused_name};
use bruit_base::storage::record_file::{Damage, RecordFile, Salvage};
use bruit_base::storage::{StoreError, Stored};
use bruit_base::time::{Duration, Instant, Now};

/// The first byte of the header. The format, the kind of the collection and its name follow.
pub(super) const HEAD: u8 = 1;

/// The backoff after a disk error. It doubles with each further error, up to the maximum.
const RETRY: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How much of a damaged file is copied at once.
const COPY_CHUNK: usize = 64 << 10;

pub struct JournalFile {
    files: Arc<dyn Files>,
    stem: String,
    head: Vec<u8>,
    compaction: Compaction,
    journal: Journal,
    /// `None` if nothing can be appended, so a new file must replace it.
    file: Option<RecordFile>,
    /// The records that a failed write has yet to append.
    unwritten: Option<Unwritten>,
    /// The replica has handed out changes that are not synced yet.
    has_unsynced: bool,
    /// Whether anything was written since the collection was opened.
    has_written: bool,
    /// After an error: when to try again, and the length of that backoff.
    retry: Option<(Instant, Duration)>,
}

/// Records that the journal has produced, and cannot reproduce.
struct Unwritten {
    records: Vec<Vec<u8>>,
    /// `None` if the transaction has further records.
    commit: Option<Vec<u8>>,
}

/// A replica that others keep using during a flush.
pub struct Source<'a> {
    /// Runs its argument under the session's lock. No I/O happens there.
    pub lock: &'a Lock<'a>,
    pub clock: &'a dyn Fn() -> Now,
}

pub type Lock<'a> = dyn Fn(&mut dyn FnMut(&mut Replica)) + 'a;

/// A failed flush.
#[derive(Debug)]
pub struct Failure {
    pub error: Error,
    /// The previous attempt also failed, and was reported.
    pub is_repeated: bool,
    /// This was the final flush, and some of the replica's changes are not in the file.
    pub has_lost_changes: bool,
}

impl JournalFile {
    /// Loads the file of collection `name` into a new replica. The returned string describes any damage.
    ///
    /// Errors, which leave the file unchanged: `E_UNSUPPORTED` for a file of a later version of bruit, `E_CORRUPT` if
    /// the file does not belong to this collection, `E_IO`.
    pub fn open(
        files: Arc<dyn Files>,
        name: &str,
        replica: &mut Replica,
        now: Now,
        (slack, rules): (u64, Rules),
    ) -> Result<(JournalFile, Option<String>)> {
        let kind = replica.settings.kind;
        let mut opened = JournalFile {
            files,
            stem: journal_stem(kind.name(), name),
            head: [&[HEAD, FORMAT, kind as u8], name.as_bytes()].concat(),
            compaction: Compaction::new(slack),
            journal: Journal { rules, ..Journal::default() },
            file: None,
            unwritten: None,
            has_unsynced: false,
            has_written: false,
            retry: None,
        };
        let problem = opened.load(replica, now)?.map(|problem| format!("{}: {problem}", opened.path()));
        Ok((opened, problem))
    }

    /// Whether the replica's changes cannot be appended at present.
    pub fn is_failing(&self) -> bool {
        self.file.is_none() || self.unwritten.is_some()
    }

    /// The writes that survive a power cut. `None` unless the last flush has left the file synced.
    pub fn synced(&self) -> Option<&VersionVector> {
        (self.file.is_some() && self.has_written && !self.has_unsynced).then(|| self.journal.known.common())
    }

    /// When to flush even if nothing changes.
    pub fn deadline(&self) -> Option<Instant> {
        self.retry.map(|(at, _)| at).or(self.compaction.purge_at)
    }

    /// Writes and syncs the replica's changes. Drop the file after the call with `is_last`.
    pub fn flush(&mut self, source: &Source<'_>, is_last: bool) -> Option<Failure> {
        let was_failing = self.retry.is_some() && self.is_failing();
        let failure = self.try_flush(source, is_last).err().map(|cause| {
            let pause = self.retry.map_or(RETRY, |(_, pause)| (pause * 2).min(RETRY_MAX));
            let is_retry = self.retry.replace(((source.clock)().mono + pause, pause)).is_some();
            // A failed append is a new failure, even after failed compactions.
            let is_repeated = is_retry && was_failing == self.is_failing();
            let has_lost_changes = is_last && self.has_unsynced;
            let consequence = match (has_lost_changes, !self.is_failing() || is_last) {
                (true, _) => "the collection's latest changes are not on disk; other members may still have them",
                (false, true) => "the file keeps all changes, but cannot be compacted",
                (false, false) => "the collection continues in memory, and is saved when the disk works again",
            };
            let error = io_error(&format!("cannot write {}", self.path()), &cause);
            let text = format!("{}; {consequence}; free space or repair the disk", error.text);
            Failure { error: Error { text, ..error }, is_repeated, has_lost_changes }
        });
        // Without a final empty transaction, damage to the last real one would look like a crash, and the loader would
        // drop all of it.
        if let JournalFile { journal, file: Some(file), unwritten: None, has_written: true, .. } = self
            && is_last
        {
            let _ = write_transaction(file, source, &mut |replica, now, records| journal.write(replica, now, records));
        }
        failure
    }

    fn try_flush(&mut self, source: &Source<'_>, is_last: bool) -> Stored<()> {
        let may_back_off = !is_last || self.journal.rules.lack(Mutant::BacksOffAtStop);
        let is_backing_off = may_back_off && self.retry.is_some_and(|(at, _)| (source.clock)().mono < at);
        let (before, is_repeated) = (self.file.as_ref().map(RecordFile::size), self.unwritten.is_some());
        if !(is_repeated && is_backing_off)
            && let Err(error) = self.append(source)
        {
            // After a failed fsync the contents of the file are unknown.
            self.file.take_if(|_| self.unwritten.is_none());
            if !is_last && !is_repeated {
                return Err(error);
            }
        }
        // A program may remove its whole directory before it stops. That does not count as data loss.
        let matters = |file: &RecordFile| Some(file.size()) != before || is_last && self.files.exists();
        if self.file.as_ref().is_some_and(|file| matters(file) && !file.has_name(&self.name())) {
            (self.file, self.has_unsynced) = (None, true);
        }
        let (now, live) = ((source.clock)().mono, self.measure(source));
        let is_large = |file: &RecordFile| self.compaction.is_due(now, file.size(), live, is_last);
        let is_due = self.is_failing() || self.file.as_ref().is_some_and(is_large) && self.files.exists();
        self.retry.take_if(|_| !is_due);
        if !is_due || is_backing_off {
            return Ok(());
        }
        let new_name = format!("{}.new", self.stem);
        self.rewrite(source, &new_name).inspect_err(|_| _ = self.files.remove(&new_name))?;
        self.compaction.on_rewritten(self.file.as_ref().map_or(0, RecordFile::size), live);
        Ok(())
    }

    /// Updates the inputs of compaction, and returns the estimated size of a snapshot.
    fn measure(&mut self, source: &Source<'_>) -> u64 {
        self.journal
            .deletion
            .take()
            .into_iter()
            .for_each(|age| self.compaction.on_deletion((source.clock)().mono, age));
        let mut live = 0;
        (source.lock)(&mut |replica| {
            live = live_size(replica);
            self.compaction.on_live_size(live, replica.orphans.are_expected());
        });
        live
    }

    /// Completes an interrupted transaction. Then appends another, if there is a file and the replica has changed.
    fn append(&mut self, source: &Source<'_>) -> Stored<()> {
        if self.unwritten.is_some() {
            self.commit(source)?;
        }
        let JournalFile { journal, file: Some(_), has_unsynced, has_written, .. } = self else { return Ok(()) };
        let mut is_awaited = false;
        (source.lock)(&mut |replica| {
            (*has_unsynced, is_awaited) = (journal.is_behind(replica), replica.acks().awaits_sync())
        });
        // What an earlier process wrote may be only in the page cache.
        if !*has_unsynced && (*has_written || !is_awaited) {
            return Ok(());
        }
        self.commit(source)
    }

    /// Appends one transaction, or the remainder of one. A failed write leaves its records in `unwritten`.
    fn commit(&mut self, source: &Source<'_>) -> Stored<()> {
        let mut resumed = self.unwritten.take();
        let JournalFile { journal, file: Some(file), unwritten, .. } = self else { return Ok(()) };
        let (start, is_resumed) = (file.size(), resumed.is_some());
        let commit = loop {
            let Some(next) = resumed.take().or_else(|| Unwritten::next(journal, source)) else {
                self.file = None;
                return Ok(());
            };
            if let Err(error) = file.append(&next.records) {
                *unwritten = Some(next);
                return Err(error);
            }
            if let Some(commit) = next.commit {
                break commit;
            }
        };
        // A disk reorders unsynced writes, and the loader treats a hole before a commit as corruption.
        if (is_resumed || file.size() > start) && !journal.rules.lack(Mutant::CommitsUnsynced) {
            file.sync()?;
        }
        if let Err(error) = file.append(core::slice::from_ref(&commit)) {
            *unwritten = Some(Unwritten { records: Vec::new(), commit: Some(commit) });
            return Err(error);
        }
        file.sync()?;
        (self.has_unsynced, self.has_written) = (false, true);
        Ok(())
    }

    /// Replaces the file. After an error the old file stays in use, unless it has missed changes meanwhile.
    fn rewrite(&mut self, source: &Source<'_>, new_name: &str) -> Stored<()> {
        let mut journal = Journal::default();
        (source.lock)(&mut |replica| {
            self.file.take_if(|_| replica.entries.changes().is_none());
            journal = if self.file.is_some() {
                Journal::rewrite(replica)
            } else {
                self.has_unsynced |= self.journal.is_behind(replica);
                Journal::start(replica)
            };
        });
        journal.rules = self.journal.rules;
        let mut file = RecordFile::create(&*self.files, new_name)?;
        file.append(core::slice::from_ref(&self.head))?;
        let progress = write_transaction(&mut file, source, &mut |replica, now, records| {
            if journal.takes_changes() && self.journal.is_behind(replica) {
                (self.has_unsynced, self.file) = (true, None);
            }
            journal.write(replica, now, records)
        })?;
        if progress == Progress::Overflow {
            (self.has_unsynced, self.file) = (true, None);
            return Err(StoreError("the disk is too slow for the rate of changes".into()));
        }
        file.sync()?;
        self.file = None;
        self.files.rename(new_name, &self.name())?;
        (self.journal, self.file, self.unwritten) = (journal, Some(file), None);
        (self.has_unsynced, self.has_written, self.retry) = (false, true, None);
        Ok(())
    }

    /// Loads the file, and returns a description of any damage.
    fn load(&mut self, replica: &mut Replica, now: Now) -> Result<Option<String>> {
        let (path, rules) = (self.path(), self.journal.rules);
        let new_loader = |format| Loader::under(format, rules);
        let (mut loader, mut lacks_header) = (None, false);
        let mut salvage = Salvage::default();
        let read = &mut |file: &dyn File, at, buf: &mut [u8]| salvage.read(file, at, buf);
        let opened = RecordFile::open_with(&*self.files, &self.name(), read, |record| match &mut loader {
            None => {
                let inferred = Loader::format_of(record);
                let first = loader.insert(inferred.map_or_else(|| format_of(record, &self.head), Ok).map(new_loader));
                lacks_header = inferred.is_some();
                first.iter_mut().filter(|_| lacks_header).for_each(|loader| loader.read(replica, now, record));
            }
            Some(Ok(loader)) => loader.read(replica, now, record),
            Some(Err(_)) => {}
        });
        let Some((mut file, Damage { cut, skipped })) = opened.map_err(|error| io_error(&path, &error))? else {
            self.journal = new_loader(FORMAT).finish(replica).journal;
            return Ok(None);
        };
        // A file gets its name only after its first commit.
        let is_empty = loader.is_none();
        lacks_header |= is_empty && (salvage.bad_sectors > 0 || file.has_remains());
        let loader =
            loader.unwrap_or_else(|| if cut == 0 || lacks_header { Ok(new_loader(FORMAT)) } else { Err(not_ours()) });
        let loader = loader.map_err(|error| Error::new(error.code, format!("{path}: {}", error.text)))?;
        let Loaded { journal, can_append, is_damaged } = loader.finish(replica);
        self.journal = journal;
        if is_damaged || lacks_header || skipped > 0 || salvage.bad_sectors > 0 {
            let refusal =
                |error| io_error(&format!("{path} is damaged, and is replaced only once a copy can be kept"), &error);
            let copy = format!("A copy is in {}/{}", self.files.location(), self.keep_copy(&file).map_err(refusal)?);
            let bytes = skipped + cut;
            return Ok(Some(format!(
                "records are damaged ({bytes} bytes); their changes are fetched from other members, if they have them. {copy}"
            )));
        }
        if can_append {
            file.cut().map_err(|error| io_error(&path, &error))?;
            self.compaction.on_loaded(file.size(), live_size(replica));
            self.file = Some(file);
        }
        Ok(match cut {
            0 if is_empty => Some("the file is empty; its data is fetched from other members, if they have it".into()),
            0 => None,
            _ => Some(format!(
                "the last {cut} bytes are torn or damaged; their changes are fetched from other members, if they have them"
            )),
        })
    }

    /// Copies a damaged file for inspection, because a new file will replace it. Returns the name of the copy.
    fn keep_copy(&self, damaged: &RecordFile) -> Stored<String> {
        let (name, damaged) = (unused_name(&*self.files, &format!("{}.damaged", self.stem))?, damaged.file());
        let copy = self.files.create(&name, damaged.size()?)?;
        let (mut chunk, mut at, mut salvage) = (vec![0; COPY_CHUNK], 0, Salvage::default());
        while let read @ 1.. = salvage.read(damaged, at, &mut chunk)? {
            copy.write_at(at, &chunk[..read])?;
            at += read as u64;
        }
        copy.sync().map(|()| name)
    }

    fn name(&self) -> String {
        format!("{}{JOURNAL_SUFFIX}", self.stem)
    }

    fn path(&self) -> String {
        format!("{}/{}", self.files.location(), self.name())
    }
}

impl Unwritten {
    /// Builds the next records under the session's lock. `None` if the list of changed keys has overflowed.
    fn next(journal: &mut Journal, source: &Source<'_>) -> Option<Unwritten> {
        let (mut records, mut progress) = (Vec::new(), Progress::Partial);
        (source.lock)(&mut |replica| progress = journal.write(replica, (source.clock)(), &mut records));
        let commit = records.pop_if(|_| progress == Progress::Committed);
        (progress != Progress::Overflow).then_some(Unwritten { records, commit })
    }
}

type NextRecords<'a> = dyn FnMut(&mut Replica, Now, &mut Vec<Vec<u8>>) -> Progress + 'a;

/// Builds records under the session's lock and writes them outside it, until the transaction has ended.
fn write_transaction(file: &mut RecordFile, source: &Source<'_>, next: &mut NextRecords<'_>) -> Stored<Progress> {
    let mut progress = Progress::Partial;
    while progress == Progress::Partial {
        let mut records = Vec::new();
        (source.lock)(&mut |replica| progress = next(replica, (source.clock)(), &mut records));
        file.append(&records)?;
    }
    Ok(progress)
}

/// Checks the header of a file against that of a new one, and returns its format.
fn format_of(record: &[u8], expected: &[u8]) -> Result<u8> {
    match *record {
        [HEAD, format @ 1..=FORMAT, ref rest @ ..] if *rest == expected[2..] => Ok(format),
        [HEAD, format, ..] if format > FORMAT => {
            let text = format!("written by a later version of bruit, in format {format}; this one reads {FORMAT}");
            Err(Error::new(Code::Unsupported, text))
        }
        _ => Err(not_ours()),
    }
}

fn not_ours() -> Error {
    Error::new(Code::Corrupt, "not the file of this collection; nothing was read or changed")
}

/// `E_IO` with the system's cause. A [`StoreError`] is only text, which ends with that cause as `std::io::Error` prints
/// it.
fn io_error(what: &str, StoreError(text): &StoreError) -> Error {
    let cause = text.rsplit_once(": ").map_or(text.as_str(), |(_, cause)| cause);
    let errno = cause.strip_suffix(')').and_then(|cause| cause.rsplit_once("(os error ")?.1.parse().ok());
    Error { code: Code::Io, text: format!("{what}: {cause}"), errno: errno.unwrap_or(0) }
}
