//! Writes a voter's file. The driver calls it outside the engine's lock, with one [`Flush`] at a time.
//!
//! A flush is one append and one fsync. When most of the file is obsolete, a successor is written from a snapshot, in
//! steps between the flushes. Meanwhile batches go to both files. A rename then replaces the file, so it is complete at
//! every moment.

use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::super::machine::Machine;
use super::super::machine::snapshot::Encoder;
use super::record::{Batch, FILE, FORMAT, Header, NEW_FILE, NEXT_FILE, OLD_FILE, Record};
use super::recovery::{Fault, Recovery, Replay};
use bruit_base::id::NodeName;
use bruit_base::storage::files::{File, Files, unused_name};
use bruit_base::storage::record_file::{self, RecordFile, Salvage};
use bruit_base::storage::{StoreError, Stored};
use bruit_base::wire::quorum::{Configuration, Generation, Position};

/// The bytes by which a file may exceed 1.5 times the size of its state before compaction. Not derived.
pub const SLACK: u64 = 4 << 20;

/// A busy store updates its header only once per this many records, because that syncs a second block.
const SEAL_EVERY: u64 = 16;

/// A transient read error must not count as a bad sector. Not derived.
const READ_RETRIES: usize = 3;

/// One write to the store.
#[derive(Debug)]
pub struct Flush {
    pub(super) batch: Batch,
    pub(super) image: Option<Image>,
    /// The batch follows on from the image only, so the file must be rewritten.
    pub(super) starts_over: bool,
    /// The previous flush failed. The batch follows on from both the image and the file.
    pub(super) is_retry: bool,
    /// The file of this generation must be kept.
    pub(super) replaced: Option<Generation>,
    /// No message waits for this flush.
    pub(super) is_idle: bool,
    pub(super) state_size: u64,
}

#[derive(Debug)]
pub struct Image {
    pub base: (Position, Configuration),
    pub machine: Machine,
}

/// The result of a successful flush.
#[derive(Clone, Copy, Debug)]
pub struct Flushed {
    /// The file is due for compaction.
    pub(super) wants_image: bool,
}

pub struct VoterStore {
    files: Arc<dyn Files>,
    seat: NodeName,
    slack: u64,
    /// `None` if the next flush must rewrite the file.
    current: Option<Appender>,
    successor: Option<Successor>,
    /// The generation in the file, or `None` if there is no file or a restored one. `Generation::default()` marks a
    /// file that must be kept.
    on_disk: Option<Generation>,
    /// No compaction begins below this file size.
    compact_from: u64,
}

struct Successor {
    appender: Appender,
    parts: Encoder,
    group: Generation,
    /// The file's size after the last step, and at the last fsync.
    stepped: u64,
    synced: u64,
    /// An error from copying a batch into this file.
    error: Option<StoreError>,
}

struct Appender {
    file: RecordFile,
    salt: u32,
    records: u64,
    /// The end of the zeros after the last record. 0 until the file's torn tail has been cut off.
    allocated: u64,
}

impl VoterStore {
    /// Reads the store of the member `seat`. Fails if the file cannot be opened, or has a later format.
    pub fn open(files: Arc<dyn Files>, seat: NodeName, slack: u64) -> Stored<(VoterStore, Recovery)> {
        let mut store =
            VoterStore { files, seat, slack, current: None, successor: None, on_disk: None, compact_from: 0 };
        if store.files.open(FILE)?.is_none() {
            if store.files.open(NEXT_FILE)?.is_none() {
                return Ok((store, Recovery::default()));
            }
            store.files.rename(NEXT_FILE, FILE)?;
        }
        let (mut replay, mut salvage, mut read_error) = (Replay::default(), Salvage::default(), None);
        let read = &mut |file: &dyn File, at, buf: &mut [u8]| {
            let read = (0..READ_RETRIES).fold(file.read_at(at, buf), |read, _| read.or_else(|_| file.read_at(at, buf)));
            read.map_err(|error| read_error = Some(error)).or_else(|()| salvage.read(file, at, buf))
        };
        let file = RecordFile::open_with(&*store.files, FILE, read, |record| replay.on_record(record));
        let (header, records) = (replay.header, replay.records);
        if let Some(Header { format, .. }) = header.filter(|header| header.format > FORMAT) {
            let directory = store.files.location();
            return Err(StoreError(format!(
                "{directory}/{FILE} has format {format}, but this release reads only {FORMAT}; upgrade bruit"
            )));
        }
        store.on_disk = Some(Generation::default());
        let file = match file {
            Ok(file) => file,
            Err(error) => return Ok((store, Recovery { state: None, fault: Some(Fault::Unreadable(error)) })),
        };
        replay.is_damaged |= salvage.bad_sectors > 0;
        let mut recovery = replay.finish(&store.seat);
        if recovery.state.is_none() && salvage.bad_sectors > 0 {
            recovery.fault = read_error.map(Fault::Unreadable);
        }
        if let (Some((file, _)), Some(header), Some(state), None) = (file, header, &recovery.state, &recovery.fault) {
            store.current = Some(Appender { file, salt: header.salt, records, allocated: 0 });
            store.on_disk = (!state.saved.is_restored()).then_some(state.saved.hard.group);
        }
        Ok((store, recovery))
    }

    /// Makes a flush durable. A retry appends if it can, because a full disk has no room for a second file.
    pub fn write(&mut self, mut flush: Flush) -> Stored<Flushed> {
        let limit = flush.state_size * 3 / 2 + self.slack;
        if self.on_disk.is_some_and(|old| flush.replaced == Some(old) && old != flush.batch.saved.hard.group) {
            self.on_disk = Some(Generation::default());
        }
        let written = match flush.image.take() {
            Some(image) if flush.starts_over => self.start_over(image, &flush.batch),
            Some(image) if flush.is_retry => {
                self.append(&flush, None).or_else(|_| self.start_over(image, &flush.batch))
            }
            image => self.append(&flush, image),
        };
        if written.is_err() {
            self.current.iter_mut().for_each(|current| current.allocated = 0);
            self.abandon_successor();
        }
        let wants_image = self.successor.is_none() && self.size() > limit.max(self.compact_from);
        written.map(|()| Flushed { wants_image })
    }

    /// Runs one compaction step, and returns whether more remain. Call it after each write, and repeatedly while idle.
    /// An error aborts only the compaction.
    pub fn compact(&mut self) -> Stored<bool> {
        self.step().inspect_err(|_| self.abandon_successor())
    }

    /// Marks the file as complete, so that any later loss of its tail counts as damage.
    pub fn close(mut self) -> Stored<()> {
        if self.successor.is_some() {
            self.abandon_successor();
        }
        let written = self.current.filter(|current| current.allocated > 0);
        written.map_or(Ok(()), |current| current.seal().and_then(|()| current.file.sync()))
    }

    fn start_over(&mut self, image: Image, batch: &Batch) -> Stored<()> {
        self.begin_successor(image, batch)?;
        while self.step()? {}
        Ok(())
    }

    fn append(&mut self, flush: &Flush, image: Option<Image>) -> Stored<()> {
        assert!(!flush.starts_over, "a flush that starts over has an image");
        let seals = |current: &Appender| flush.is_idle || current.records.is_multiple_of(SEAL_EVERY);
        // After a stat, Linux gives the next write a fresh timestamp, and the fsync can then cost another block.
        self.current.take_if(|current| seals(current) && !current.file.has_name(FILE));
        let current = self
            .current
            .as_mut()
            .ok_or_else(|| StoreError(format!("{}/{FILE} was removed or replaced", self.files.location())))?;
        if current.allocated == 0 {
            current.file.cut()?;
            // A crash may have interrupted a compaction.
            self.files.remove(NEW_FILE)?;
            self.files.remove(NEXT_FILE)?;
        } else if seals(current) {
            current.seal()?;
        }
        let record = Record::Batch(Cow::Borrowed(&flush.batch));
        current.push(&record)?;
        current.allocate(self.slack / 16);
        // A failed fsync leaves the file's state unknown.
        current.file.sync().inspect_err(|_| self.current = None)?;
        match (&mut self.successor, image) {
            (Some(successor), _) => {
                successor.error = successor.error.take().or_else(|| successor.appender.push(&record).err())
            }
            // If this keeps failing, the disk is full, and the next append reports that.
            (None, Some(image)) => {
                self.begin_successor(image, &flush.batch).unwrap_or_else(|_| self.abandon_successor())
            }
            (None, None) => {}
        }
        Ok(())
    }

    fn begin_successor(&mut self, image: Image, batch: &Batch) -> Stored<()> {
        let (mut file, salt) = (RecordFile::create(&*self.files, NEW_FILE)?, self.files.salt()?);
        file.append(&[Header { format: FORMAT, salt, synced: 0 }.write()])?;
        let mut appender = Appender { allocated: file.size(), file, salt, records: 0 };
        let Image { base: (last, configuration), machine } = image;
        appender.push(&Record::Base { seat: self.seat.clone(), last, configuration })?;
        appender.push(&Record::Batch(Cow::Borrowed(batch)))?;
        let (parts, group) = (Encoder::new(machine), batch.saved.hard.group);
        self.successor =
            Some(Successor { stepped: appender.file.size(), appender, parts, group, synced: 0, error: None });
        Ok(())
    }

    fn step(&mut self) -> Stored<bool> {
        let Some(Successor { appender, parts, stepped, synced, error, .. }) = &mut self.successor else {
            return Ok(false);
        };
        error.take().map_or(Ok(()), Err)?;
        // The snapshot must outpace the batches.
        let goal = appender.file.size() + 4 * (appender.file.size() - *stepped);
        while appender.file.size() <= goal {
            let Some(part) = parts.next() else { return self.replace_file().map(|()| false) };
            appender.push(&Record::Part(&part))?;
        }
        *stepped = appender.file.size();
        // One large fsync at the end would delay the flushes.
        if *stepped - *synced > self.slack {
            *synced = *stepped;
            appender.file.sync()?;
        }
        Ok(true)
    }

    fn replace_file(&mut self) -> Stored<()> {
        let Successor { mut appender, group, .. } = self.successor.take().expect("a compaction is under way");
        appender.push(&Record::SnapshotEnd)?;
        appender.seal()?;
        appender.file.sync()?;
        self.current = None;
        let keeps_old = self.on_disk.is_some_and(|old| !old.is_related(group)) && self.files.open(FILE)?.is_some();
        if keeps_old {
            // After a crash between the renames, the voter must not seem to have no store.
            self.files.rename(NEW_FILE, NEXT_FILE)?;
            self.files.rename(FILE, &unused_name(&*self.files, OLD_FILE)?)?;
        }
        self.on_disk = Some(group);
        self.files.rename(if keeps_old { NEXT_FILE } else { NEW_FILE }, FILE)?;
        self.compact_from = appender.file.size() + self.slack / 4;
        self.current = Some(appender);
        Ok(())
    }

    fn abandon_successor(&mut self) {
        (self.successor, self.compact_from) = (None, self.size() + self.size() / 4);
        // This only frees space. The next attempt replaces the file anyway.
        let _ = self.files.remove(NEW_FILE);
    }

    fn size(&self) -> u64 {
        self.current.as_ref().map_or(0, |current| current.file.size())
    }
}

impl Appender {
    fn push(&mut self, record: &Record<'_>) -> Stored<()> {
        self.file.append(&[record.write(self.salt, self.records + 1)]).map(|()| self.records += 1)
    }

    /// Preallocates with zeros, because an fsync is much faster if the file has not grown. A full disk only loses the
    /// optimization.
    fn allocate(&mut self, ahead: u64) {
        if self.allocated <= self.file.size() {
            self.allocated = self.file.size() + ahead;
            let _ = self.file.file().write_at(self.file.size(), &vec![0; ahead as usize]);
        }
    }

    /// Records in the header that all records so far are synced.
    fn seal(&self) -> Stored<()> {
        let mut bytes = Vec::new();
        record_file::push(&mut bytes, &[&Header { format: FORMAT, salt: self.salt, synced: self.records }.write()]);
        self.file.file().write_at(0, &bytes)
    }
}
