//! Collections on disk, for nodes with `data_dir`.
//!
//! Each collection has a file with a header and the records of its [`journal`](bruit_proto::crdt::journal). One thread appends and
//! syncs them, so no other thread waits for the disk. When the file has become much larger than its snapshot, that thread writes
//! a new file while the collection is in use, and renames it over the old one.
//!
//! If the disk fails, the collection continues in memory, and the application gets a WARNING. The thread retries with a new file,
//! and `close` and `stop` make a last attempt.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::*};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use super::Shared;
use super::data_dir::{Ownership, file_stem};
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::{clock, durable, spawn};
use bruit_proto::crdt::journal::{FORMAT, Journal, Loaded, Loader, Progress};
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::time::Duration;
use bruit_store::record_file::{self, Damage, RecordFile};

/// The first byte of the header. The format, the kind of the collection and its name follow.
const HEAD: u8 = 1;

/// How long a change waits for further changes, so that they are written together.
const TOGETHER: Duration = Duration::from_millis(200);

/// The pause after a disk error. It doubles with each further error, up to the maximum.
const RETRY: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A file is replaced by a new one if it has grown to this many times its first size, and by at least this many bytes.
const GROWN: u64 = 3;
const GROWN_LEAST: u64 = 4 << 20;

/// Calls its argument with the replica, under the collection's lock.
pub(super) type WithReplica<'a> = dyn Fn(&mut dyn FnMut(&mut Replica)) + 'a;

/// The directory of a node, and the thread that writes there.
pub(super) struct Disk {
    dir: PathBuf,
    /// Gone once the node has unlocked the directory.
    ownership: Weak<Ownership>,
    is_dirty: AtomicBool,
    /// Acknowledgements wait for the next flush, so it does not wait for further changes.
    is_urgent: AtomicBool,
    ending: Mutex<Ending>,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Ending {
    /// Set when the node ends, which keeps the node in memory until everything is written.
    last: Option<Arc<Shared>>,
    has_ended: bool,
}

/// The file of one collection.
pub(super) struct Saved {
    path: PathBuf,
    head: Vec<u8>,
    /// Locked before the collection's lock. `None` after the last flush.
    writing: Mutex<Option<Writing>>,
    is_failing: AtomicBool,
    disk: Arc<Disk>,
}

struct Writing {
    journal: Journal,
    /// `None` if nothing can be appended, so a new file has to replace it.
    file: Option<RecordFile>,
    /// The size of the file when it was created or opened.
    first_len: u64,
    /// The replica has given out changes that are not synced yet.
    has_unsynced: bool,
    /// Something was written since the collection was opened.
    has_written: bool,
    /// After an error: when to create a file again, and the length of that pause.
    retry: Option<(Clock, Duration)>,
}

/// A failed flush.
pub(super) struct Failure {
    pub error: Error,
    /// The previous attempt has failed too, and was reported.
    pub is_repeated: bool,
    /// It was the last attempt, and the file lacks changes of the replica.
    pub has_lost_changes: bool,
}

impl Disk {
    /// Starts the writing thread. `E_IO` if the directory cannot be created or written, `E_BUSY` if another node uses it.
    pub fn open(dir: &str, ownership: Arc<Ownership>, node: Weak<Shared>) -> Result<Arc<Disk>> {
        let disk = Arc::new(Disk {
            dir: ownership.directory(dir)?,
            ownership: Arc::downgrade(&ownership),
            is_dirty: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
            ending: Mutex::default(),
            changed: Condvar::new(),
            thread: Mutex::new(None),
        });
        let own = disk.clone();
        let thread = spawn::spawn("bruit-disk", move || own.run(&node, ownership));
        *disk.thread.lock() = Some(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(disk)
    }

    /// Tells the thread to write the rest and to end. Does not wait for it. It may be called again: then it must not
    /// keep the node, because nobody would take it out any more.
    pub fn close(&self, node: Arc<Shared>) {
        let mut ending = self.ending.lock();
        if !ending.has_ended && ending.last.is_none() {
            ending.last = Some(node);
            self.changed.notify_all();
        }
    }

    /// Waits for the thread. Returns whether it ended before the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut ending = self.ending.lock();
        while !ending.has_ended {
            match deadline {
                None => self.changed.wait(&mut ending),
                Some(at) if self.changed.wait_until(&mut ending, at).timed_out() => return ending.has_ended,
                Some(_) => {}
            }
        }
        drop(ending);
        let thread = self.thread.lock().take();
        thread.is_none_or(|thread| thread.join().is_ok())
    }

    fn wake(&self) {
        if !self.is_dirty.load(SeqCst) && !self.is_dirty.swap(true, SeqCst) {
            let _ending = self.ending.lock();
            self.changed.notify_all();
        }
    }

    fn run(&self, node: &Weak<Shared>, ownership: Arc<Ownership>) {
        let last = loop {
            let mut ending = self.ending.lock();
            while !self.is_dirty.load(SeqCst) && ending.last.is_none() {
                self.changed.wait(&mut ending);
            }
            let until = Clock::now() + TOGETHER;
            let may_wait = |ending: &Ending| ending.last.is_none() && !self.is_urgent.swap(false, SeqCst);
            while may_wait(&ending) && !self.changed.wait_until(&mut ending, until).timed_out() {}
            if let Some(last) = ending.last.take() {
                break last;
            }
            drop(ending);
            self.is_dirty.store(false, SeqCst);
            node.upgrade().inspect(|node| node.save_collections(false));
        };
        last.save_collections(true);
        drop((last, ownership));
        let mut ending = self.ending.lock();
        ending.has_ended = true;
        let closed_again = ending.last.take();
        drop(ending);
        self.changed.notify_all();
        drop(closed_again);
    }
}

impl Saved {
    /// Loads the content of the file into a new replica. The text says what could not be read.
    ///
    /// Errors, after which the file is unchanged: `E_UNSUPPORTED` for a file of a later version of bruit, `E_CORRUPT`
    /// if the file is not that of a collection, `E_IO`.
    pub fn open(disk: &Arc<Disk>, kind: Kind, name: &str, replica: &mut Replica) -> Result<(Saved, Option<String>)> {
        let Some(_ownership) = disk.ownership.upgrade() else {
            return Err(Error::new(Code::State, "the node is stopped"));
        };
        let path = disk.dir.join(format!("{}-{}.bruit", kind.name(), file_stem(name)));
        let head = [&[HEAD, FORMAT, kind as u8], name.as_bytes()].concat();
        let (journal, file, problem) = load(&path, &head, replica)?;
        let first_len = file.as_ref().map_or(0, RecordFile::len);
        let writing = Writing { journal, file, first_len, has_unsynced: false, has_written: false, retry: None };
        let writing = Mutex::new(Some(writing));
        Ok((Saved { path, head, writing, is_failing: AtomicBool::new(false), disk: disk.clone() }, problem))
    }

    /// Called when the replica may have changed.
    pub fn flush_soon(&self) {
        self.disk.wake();
    }

    /// The same without the usual delay.
    pub fn flush_now(&self) {
        let _ending = self.disk.ending.lock();
        self.disk.is_urgent.store(true, SeqCst);
        self.disk.is_dirty.store(true, SeqCst);
        self.disk.changed.notify_all();
    }

    /// Whether the last attempt to write has failed.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    /// Writes and syncs the replica's changes. After the call with `is_last` the file is closed, and further calls do nothing.
    pub fn flush(&self, replica: &WithReplica<'_>, is_last: bool) -> Option<Failure> {
        let _ownership = self.disk.ownership.upgrade()?;
        let mut guard = self.writing.lock();
        let writing = guard.as_mut()?;
        let failure = self.try_flush(writing, replica, is_last).err().map(|cause| {
            let pause = writing.retry.map_or(RETRY, |(_, pause)| (pause * 2).min(RETRY_MAX));
            let is_retry = writing.retry.replace((Clock::now() + pause, pause)).is_some();
            // After failed compactions, a failed append is news.
            let is_repeated = is_retry && self.is_failing() == writing.file.is_none();
            let has_lost_changes = is_last && writing.has_unsynced;
            let consequence = match (has_lost_changes, writing.file.is_some() || is_last) {
                (true, _) => "the collection's latest changes are not on disk; other members may still have them",
                (false, true) => "the file keeps all changes, but cannot be compacted",
                (false, false) => "the collection goes on in memory, and is written when the disk works again",
            };
            let error = Error::io(format!("cannot write {}", self.path.display()), &cause);
            let text = format!("{}; {consequence}; free space or repair the disk", error.text);
            Failure { error: Error { text, ..error }, is_repeated, has_lost_changes }
        });
        self.is_failing.store(writing.retry.is_some() && writing.file.is_none(), Relaxed);
        if is_last {
            writing.end(replica);
            *guard = None;
        } else if writing.file.is_none() {
            self.flush_soon();
        }
        failure
    }

    fn try_flush(&self, writing: &mut Writing, replica: &WithReplica<'_>, is_last: bool) -> io::Result<()> {
        let before = writing.file.as_ref().map(RecordFile::len);
        if let Err(e) = writing.append(replica) {
            // Nothing is known about the end of the file now, so the next attempt writes a new one.
            writing.file = None;
            if !is_last {
                return Err(e);
            }
        }
        // A program may remove its whole directory before it stops. That loses nothing that it still wanted.
        let matters = |file: &RecordFile| Some(file.len()) != before || is_last && self.disk.dir.exists();
        if writing.file.as_ref().is_some_and(|file| matters(file) && !file.is_at(&self.path)) {
            (writing.file, writing.has_unsynced) = (None, true);
        }
        let limit = (writing.first_len * GROWN).max(writing.first_len + GROWN_LEAST);
        let is_pausing = !is_last && writing.retry.is_some_and(|(at, _)| Clock::now() < at);
        if is_pausing || writing.file.as_ref().is_some_and(|file| file.len() < limit) {
            return Ok(());
        }
        let new_path = self.path.with_extension("new");
        self.rewrite(writing, replica, &new_path).inspect_err(|_| _ = fs::remove_file(&new_path))
    }

    /// Replaces the file. After an error the old file stays in use, unless it has missed changes meanwhile.
    fn rewrite(&self, writing: &mut Writing, replica: &WithReplica<'_>, new_path: &Path) -> io::Result<()> {
        let mut journal = Journal::default();
        replica(&mut |replica| {
            journal = if writing.file.is_some() {
                Journal::rewrite(replica)
            } else {
                writing.has_unsynced |= writing.journal.is_behind(replica);
                Journal::start(replica)
            };
        });
        let mut file = RecordFile::create(new_path)?;
        append(&mut file, std::slice::from_ref(&self.head))?;
        let progress = write_transaction(&mut file, replica, &mut |replica, records| {
            if journal.takes_changes() && writing.journal.is_behind(replica) {
                (writing.has_unsynced, writing.file) = (true, None);
            }
            journal.write(replica, clock::now(), records)
        })?;
        if progress == Progress::Overflow {
            (writing.has_unsynced, writing.file) = (true, None);
            return Err(io::Error::other("the disk is too slow for the rate of changes"));
        }
        file.sync()?;
        writing.file = None;
        durable::rename(new_path, &self.path)?;
        let first_len = file.len();
        *writing =
            Writing { journal, file: Some(file), first_len, has_unsynced: false, has_written: true, retry: None };
        Ok(())
    }
}

impl Writing {
    /// Appends one transaction, if there is a file and the replica has changed.
    fn append(&mut self, replica: &WithReplica<'_>) -> io::Result<()> {
        let Writing { journal, file: Some(file), has_unsynced, .. } = self else { return Ok(()) };
        replica(&mut |replica| *has_unsynced = journal.is_behind(replica));
        if !*has_unsynced {
            return Ok(());
        }
        match write_transaction(file, replica, &mut |replica, records| journal.write(replica, clock::now(), records))? {
            Progress::Overflow => self.file = None,
            _ => {
                file.sync()?;
                (self.has_unsynced, self.has_written) = (false, true);
            }
        }
        Ok(())
    }

    /// Ends the file with an empty transaction. Without it, damage to the last real one would look like a crash, and the loader
    /// would drop all of that transaction.
    fn end(&mut self, replica: &WithReplica<'_>) {
        if let Writing { journal, file: Some(file), has_written: true, .. } = self {
            let _ =
                write_transaction(file, replica, &mut |replica, records| journal.write(replica, clock::now(), records));
        }
    }
}

/// Makes records under the collection's lock and writes them outside of it, until the transaction has ended.
fn write_transaction(
    file: &mut RecordFile,
    replica: &WithReplica<'_>,
    next: &mut dyn FnMut(&mut Replica, &mut Vec<Vec<u8>>) -> Progress,
) -> io::Result<Progress> {
    let mut progress = Progress::Partial;
    while progress == Progress::Partial {
        let mut records = Vec::new();
        replica(&mut |replica| progress = next(replica, &mut records));
        append(file, &records)?;
    }
    Ok(progress)
}

fn append(file: &mut RecordFile, records: &[Vec<u8>]) -> io::Result<()> {
    let mut buf = Vec::new();
    records.iter().for_each(|record| record_file::push(&mut buf, &[record]));
    file.append(&buf)
}

/// Returns the journal, the file if records can be appended to it, and what could not be read.
fn load(path: &Path, head: &[u8], replica: &mut Replica) -> Result<(Journal, Option<RecordFile>, Option<String>)> {
    let (now, mut loader) = (clock::now(), None);
    let opened = RecordFile::open(path, |record| match &mut loader {
        None => loader = Some(format_of(record, head).map(Loader::new)),
        Some(Ok(loader)) => loader.read(replica, now, record),
        Some(Err(_)) => {}
    });
    let failed = |e: &io::Error| Error::io(path.display(), e);
    let (mut file, Damage { cut, skipped }) = match opened {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Ok((Loader::new(FORMAT).finish(replica).journal, None, None));
        }
        opened => opened.map_err(|e| failed(&e))?,
    };
    // A file gets its name only after its first commit.
    let is_empty = loader.is_none();
    let loader = loader.unwrap_or_else(|| if cut == 0 { Ok(Loader::new(FORMAT)) } else { Err(not_ours()) });
    let loader = loader.map_err(|e| Error::new(e.code, format!("{}: {}", path.display(), e.text)))?;
    let Loaded { journal, can_append, is_damaged } = loader.finish(replica);
    if is_damaged || skipped > 0 {
        let copy = keep_copy(path)
            .map_or_else(|e| format!("No copy could be kept: {e}"), |copy| format!("A copy is in {}", copy.display()));
        let text = format!(
            "{}: records are damaged ({} bytes); what they said comes from other members, if they have it. {copy}",
            path.display(),
            skipped + cut
        );
        return Ok((journal, None, Some(text)));
    }
    let problem = match cut {
        0 if is_empty => Some("the file is empty; its data comes from other members, if they have it".into()),
        0 => None,
        _ => Some(format!(
            "the last {cut} bytes are torn or damaged; their changes come from other members, if they have them"
        )),
    };
    let problem = problem.map(|text: String| format!("{}: {text}", path.display()));
    if can_append {
        file.cut().map_err(|e| failed(&e))?;
    }
    Ok((journal, can_append.then_some(file), problem))
}

/// A new file will replace a damaged one. The copy is for examination.
fn keep_copy(path: &Path) -> io::Result<PathBuf> {
    let copy = path.with_extension("damaged");
    fs::copy(path, &copy)?;
    File::open(&copy)?.sync_all()?;
    durable::sync_parent(&copy).map(|()| copy)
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
