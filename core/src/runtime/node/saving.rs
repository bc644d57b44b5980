//! Collections on disk, for nodes with `data_dir`.
//!
//! Each collection has a file of its own: the content of the replica when the file was created, then every delta since.
//! One thread writes and syncs the deltas, so no other thread waits for the disk. When the deltas have become much
//! larger than the rest, that thread writes a new file, page by page while the collection is in use, and then replaces
//! the old file with it.
//!
//! After a crash of the process the file has everything that was written to it; after a power failure, everything that
//! was synced. Missing data comes from the other members. If the disk fails, the collection continues in memory, and
//! the application gets a WARNING event. As soon as the disk works again, the whole collection is written.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant as Clock;

use super::Shared;
use super::data_dir::{Ownership, file_stem};
use crate::collection::replica::{Kind, Replica};
use crate::collection::saved::Place;
use crate::error::{Code, Error, Result};
use crate::id::NodeName;
use crate::runtime::os::lock::{Condvar, Mutex};
use crate::runtime::os::record_file::{self, Damage, RECORD_MAX, RecordFile};
use crate::runtime::os::{clock, durable, spawn};
use crate::time::{Duration, Now};

/// The version of the format. docs/ABI.md names the commit that introduced each one.
const FORMAT: u8 = 1;

/// What a record begins with. The rest of HEAD: format, kind of the collection, name. Of PAGE and DELTA: when it was saved, in
/// milliseconds since 1970 (8 bytes), a length (2 bytes) and that many bytes, then the message as replicas send it. With a DELTA
/// these bytes are its writer's name, with a PAGE the last key of the page before it.
const HEAD: u8 = 1;
const PAGE: u8 = 2;
const DELTA: u8 = 3;

/// How long a change waits for further changes, so that they are written together.
const TOGETHER: Duration = Duration::from_millis(200);

/// The time between attempts to write after a failure of the disk.
const RETRY: Duration = Duration::from_secs(10);

/// A file is replaced by a new one if it has grown to this many times its first size, and by at least this many bytes.
const GROWN: u64 = 3;
const GROWN_LEAST: u64 = 4 << 20;

/// How many bytes may wait for the disk. If there are more, they are dropped, and the whole collection is written
/// later.
const WAITING_MAX: usize = 64 << 20;

/// Returns the next page of a replica, and whether it is the last one.
pub(super) type NextPage<'a> = dyn FnMut(Now, &mut Place) -> Option<(Vec<u8>, bool)> + 'a;

/// The file of one collection.
pub(super) struct Saved {
    path: PathBuf,
    head: Vec<u8>,
    waiting: Mutex<Waiting>,
    /// Only the writing thread locks it.
    file: Mutex<Written>,
    disk: Arc<Disk>,
}

/// Records that are not written yet.
#[derive(Default)]
struct Waiting {
    records: Vec<u8>,
    /// Records for the new file that is being written.
    for_new: Option<Vec<u8>>,
    /// Records were dropped, so the file would have a gap.
    has_hole: bool,
}

struct Written {
    file: Option<RecordFile>,
    /// The size of the file when it was created.
    whole: u64,
    retry_at: Option<Clock>,
}

/// The directory of a node, and the thread that writes there.
pub(super) struct Disk {
    dir: PathBuf,
    wanted: Mutex<Wanted>,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Wanted {
    is_dirty: bool,
    /// Set when the node ends, which keeps the node in memory until everything is written.
    last: Option<Arc<Shared>>,
    has_ended: bool,
}

impl Disk {
    /// Opens the directory, and starts the writing thread. `E_IO` if the directory cannot be created or written,
    /// `E_BUSY` if another node uses it.
    pub fn open(dir: &str, ownership: Arc<Ownership>, node: Weak<Shared>) -> Result<Arc<Disk>> {
        let dir = ownership.directory(dir)?;
        let disk = Arc::new(Disk { dir, wanted: Mutex::default(), changed: Condvar::new(), thread: Mutex::new(None) });
        let own = disk.clone();
        let thread = spawn::spawn("bruit-disk", move || own.run(&node, ownership));
        *disk.thread.lock() = Some(thread.map_err(|e| Error::io("cannot start a thread", &e))?);
        Ok(disk)
    }

    fn call(&self) {
        let mut wanted = self.wanted.lock();
        if !wanted.is_dirty {
            wanted.is_dirty = true;
            self.changed.notify_all();
        }
    }

    fn run(&self, node: &Weak<Shared>, ownership: Arc<Ownership>) {
        loop {
            let last = {
                let mut wanted = self.wanted.lock();
                while !wanted.is_dirty && wanted.last.is_none() {
                    self.changed.wait(&mut wanted);
                }
                let until = Clock::now() + TOGETHER;
                while wanted.last.is_none() && !self.changed.wait_until(&mut wanted, until).timed_out() {}
                wanted.is_dirty = false;
                wanted.last.take()
            };
            let is_over = last.is_some();
            if let Some(node) = last.or_else(|| node.upgrade()) {
                node.save_collections();
            }
            if is_over {
                drop(ownership);
                let mut wanted = self.wanted.lock();
                wanted.has_ended = true;
                let closed_again = wanted.last.take();
                drop(wanted);
                self.changed.notify_all();
                drop(closed_again);
                return;
            }
        }
    }

    /// Tells the thread to write the rest and to end. Does not wait for it. It may be called again: then it must not
    /// keep the node, because nobody would take it out any more.
    pub fn close(&self, node: Arc<Shared>) {
        let mut wanted = self.wanted.lock();
        if !wanted.has_ended && wanted.last.is_none() {
            wanted.last = Some(node);
            self.changed.notify_all();
        }
    }

    /// Waits for the thread. Returns whether it ended before the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        let mut wanted = self.wanted.lock();
        while !wanted.has_ended {
            match deadline {
                None => self.changed.wait(&mut wanted),
                Some(at) if self.changed.wait_until(&mut wanted, at).timed_out() => return wanted.has_ended,
                Some(_) => {}
            }
        }
        drop(wanted);
        let thread = self.thread.lock().take();
        thread.is_none_or(|thread| thread.join().is_ok())
    }
}

impl Saved {
    /// Loads the content of the file into a new replica. The text says what could not be read.
    ///
    /// Errors, after which the file is unchanged: `E_UNSUPPORTED` for a file of a later version of bruit, `E_CORRUPT`
    /// if the file is not that of a collection, `E_IO`.
    pub fn open(disk: &Arc<Disk>, kind: Kind, name: &str, replica: &mut Replica) -> Result<(Saved, Option<String>)> {
        let path = disk.dir.join(format!("{}-{}.bruit", kind.name(), file_stem(name)));
        let mut head = vec![HEAD, FORMAT, kind as u8];
        head.extend_from_slice(name.as_bytes());
        let (file, problem) = match path.exists() {
            true => load(&path, &head, replica)?,
            false => (None, None),
        };
        let whole = file.as_ref().map_or(0, RecordFile::len);
        let file = Mutex::new(Written { file, whole, retry_at: None });
        let saved = Saved { path, head, waiting: Mutex::default(), file, disk: disk.clone() };
        disk.call();
        Ok((saved, problem))
    }

    /// Queues a delta that was sent or received, to be written.
    pub fn note(&self, from: &NodeName, delta: &[u8]) {
        let wall = clock::now().wall.0.to_le_bytes();
        let parts: [&[u8]; 5] = [&[DELTA], &wall, &(from.len() as u16).to_le_bytes(), from.as_bytes(), delta];
        let mut waiting = self.waiting.lock();
        let Waiting { records, for_new, has_hole } = &mut *waiting;
        if let Some(for_new) = for_new {
            record_file::push(for_new, &parts);
        }
        if records.len() + delta.len() > WAITING_MAX {
            (*records, *has_hole) = (Vec::new(), true);
        } else if !*has_hole {
            record_file::push(records, &parts);
        }
        drop(waiting);
        self.disk.call();
    }

    /// Writes the queued records. Called on the writing thread, and when a collection is closed. `page` returns the next page of
    /// the replica, as [`Replica::save`] does. Returns what the application has to know.
    pub fn write(&self, page: &mut NextPage<'_>) -> Option<String> {
        let mut written = self.file.lock();
        if written.retry_at.is_some_and(|at| Clock::now() < at) {
            return None;
        }
        let error = self.try_write(page, &mut written).err()?;
        // The state of the file is unknown. So the next attempt writes a complete new file.
        let is_first = written.retry_at.is_none();
        *written = Written { file: None, whole: 0, retry_at: Some(Clock::now() + RETRY) };
        self.disk.call();
        let path = self.path.display();
        is_first.then(|| {
            format!("{path}: {error}; the collection goes on in memory, and is written when the disk works again")
        })
    }

    fn try_write(&self, page: &mut NextPage<'_>, written: &mut Written) -> io::Result<()> {
        let (records, has_hole) = {
            let mut waiting = self.waiting.lock();
            (std::mem::take(&mut waiting.records), std::mem::take(&mut waiting.has_hole))
        };
        if let Some(file) = written.file.as_mut().filter(|_| !has_hole) {
            if !records.is_empty() {
                file.append(&records)?;
                file.sync()?;
            }
            if file.len() < (written.whole * GROWN).max(written.whole + GROWN_LEAST) {
                return Ok(());
            }
        }
        if !self.write_whole(page, written)? {
            // The old file stays, with the hole that it has.
            self.waiting.lock().has_hole |= has_hole;
            self.disk.call();
        }
        Ok(())
    }

    /// Returns whether the new file is complete. Otherwise some own writes could not be sent yet.
    fn write_whole(&self, next_page: &mut NextPage<'_>, written: &mut Written) -> io::Result<bool> {
        let new_path = self.path.with_extension("new");
        let mut file = RecordFile::create(&new_path)?;
        let mut buf = Vec::new();
        record_file::push(&mut buf, &[&self.head]);
        // From now on deltas also go into the new file.
        self.waiting.lock().for_new = Some(Vec::new());
        let mut place = Place::default();
        loop {
            let (now, after) = (clock::now(), place.after().map(<[u8]>::to_vec).unwrap_or_default());
            let Some((page, is_last)) = next_page(now, &mut place) else {
                self.waiting.lock().for_new = None;
                return Ok(false);
            };
            debug_assert!(page.len() < RECORD_MAX, "pages are bounded");
            let parts: [&[u8]; 5] =
                [&[PAGE], &now.wall.0.to_le_bytes(), &(after.len() as u16).to_le_bytes(), &after, &page];
            record_file::push(&mut buf, &parts);
            file.append(&buf)?;
            buf.clear();
            if is_last {
                break;
            }
        }
        let mut waiting = self.waiting.lock();
        file.append(&waiting.for_new.take().unwrap_or_default())?;
        waiting.records.clear();
        drop(waiting);
        file.sync()?;
        durable::rename(&new_path, &self.path)?;
        *written = Written { whole: file.len(), file: Some(file), retry_at: None };
        Ok(true)
    }
}

fn load(path: &Path, head: &[u8], replica: &mut Replica) -> Result<(Option<RecordFile>, Option<String>)> {
    let (now, mut place, mut is_first, mut wrong) = (clock::now(), Place::default(), true, None);
    let opened = RecordFile::open(path, |record| {
        if std::mem::take(&mut is_first) {
            wrong = check_head(record, head).err();
        } else if wrong.is_none() {
            take(record, now, replica, &mut place);
        }
    });
    let failed = |e: &io::Error| Error::io(format!("{}", path.display()), e);
    let (mut file, damage) = opened.map_err(|e| failed(&e))?;
    let len = fs::metadata(path).map_err(|e| failed(&e))?.len();
    if is_first && len > 0 {
        wrong = check_head(&[], head).err();
    }
    if let Some(e) = wrong {
        return Err(Error::new(e.code, format!("{}: {}", path.display(), e.text)));
    }
    replica.end_load(now);
    let Damage { skipped, .. } = damage;
    let problem = (skipped > 0).then(|| {
        // A new file will be written. The damaged one is kept, so that it can be examined.
        let kept = path.with_extension("damaged");
        let _ = fs::copy(path, &kept);
        format!("{}: {skipped} bytes are damaged; what they said comes from other members, if they have it. A copy is in {}", path.display(), kept.display())
    });
    if problem.is_some() || is_first {
        // A new file will replace it.
        return Ok((None, problem));
    }
    file.cut().map_err(|e| failed(&e))?;
    Ok((Some(file), None))
}

fn check_head(record: &[u8], expected: &[u8]) -> Result<()> {
    match record {
        _ if record == expected => Ok(()),
        [HEAD, format, ..] if *format > FORMAT => {
            let text = format!("written by a later version of bruit, in format {format}; this one reads {FORMAT}");
            Err(Error::new(Code::Unsupported, text))
        }
        _ => Err(Error::new(Code::Corrupt, "not the file of this collection; nothing was read or changed")),
    }
}

fn take(record: &[u8], now: Now, replica: &mut Replica, place: &mut Place) {
    let Some((kind, rest)) = record.split_first() else { return };
    if !matches!(*kind, PAGE | DELTA) {
        return;
    }
    let Some((wall, rest)) = rest.split_first_chunk::<8>() else { return };
    let Some((len, rest)) = rest.split_first_chunk::<2>() else { return };
    let Some((about, bytes)) = rest.split_at_checked(u16::from_le_bytes(*len).into()) else { return };
    let age = Duration::from_millis(now.wall.0.saturating_sub(u64::from_le_bytes(*wall)));
    if *kind == PAGE {
        replica.load_page(now, age, (!about.is_empty()).then_some(about), bytes, place);
    } else if let Some(from) = std::str::from_utf8(about).ok().and_then(|name| NodeName::new(name).ok()) {
        replica.load_delta(now, age, &from, bytes);
    }
}
