//! A disk that fails in all the ways that disks fail.
//!
//! ```
//! use bruit_proto::storage::files::Files;
//! use bruit_sim::disk::Disk;
//!
//! let disk = Disk::new(7);
//! let file = disk.directory().create("a", 4096)?;
//! file.write_at(0, b"written, and not synced")?;
//! disk.lose_power();
//! assert!(file.sync().is_err());
//! // Each sector has the old bytes or the new ones.
//! let again = disk.directory().open("a")?.expect("it was created");
//! # assert_eq!(again.size()?, 4096);
//! # Ok::<(), bruit_proto::log::store::StoreError>(())
//! ```

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bruit_proto::log::store::{StoreError, Stored};
use bruit_proto::rng::Rng;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::storage::files::{File, Files};

const CRASHED: &str = "the simulated node has crashed since it opened this file; restart it, and open it again";

/// What a disk writes as a whole, or not at all.
const SECTOR: usize = 512;

/// What a system reads and writes at once.
const BLOCK: usize = 4096;

/// Clones are the same disk.
#[derive(Clone)]
pub struct Disk(Arc<(Mutex<Content>, Condvar)>);

struct Content {
    rng: Rng,
    /// A stream of its own, so that salts do not shift the faults of a seed.
    salts: Rng,
    names: SortedMap<String, usize>,
    files: Vec<Bytes>,
    /// Rises when the power fails. What was opened before is useless then.
    life: u64,
    /// After this many further writes, syncs and changes of names the power fails.
    power: Option<u64>,
    /// The same, for a single error of a write or a sync.
    error: Option<u64>,
    /// One in this many syncs is not done, and reported as done.
    lies: Option<u64>,
    room: u64,
    is_stalled: bool,
    /// How many syncs wait because of that.
    waiting: usize,
    syncs: u64,
}

#[derive(Clone, Default)]
struct Bytes {
    /// What a reader sees, and what survives.
    seen: Vec<u8>,
    safe: Vec<u8>,
    /// Sectors in which the two may differ.
    unsynced: SortedSet<usize>,
    /// Blocks that cannot be read.
    bad: SortedSet<usize>,
    /// Writes may extend it. Other files are preallocated.
    grows: bool,
}

impl Disk {
    pub fn new(seed: u64) -> Disk {
        let content = Content {
            rng: Rng::new(seed),
            salts: Rng::new(!seed),
            names: SortedMap::new(),
            files: Vec::new(),
            life: 0,
            power: None,
            error: None,
            lies: None,
            room: u64::MAX,
            is_stalled: false,
            waiting: 0,
            syncs: 0,
        };
        Disk(Arc::new((Mutex::new(content), Condvar::new())))
    }

    /// The files on the disk, for a program that starts now. After a loss of power it needs a new one.
    pub fn directory(&self) -> Arc<dyn Files> {
        self.subdirectory("")
    }

    /// The same for the files whose names begin with `prefix`, which ends in a slash.
    pub fn subdirectory(&self, prefix: &str) -> Arc<dyn Files> {
        self.files_of(self.life(), prefix)
    }

    /// The same for the program of that [life](Disk::life), which may have died.
    pub(crate) fn files_of(&self, life: u64, prefix: &str) -> Arc<dyn Files> {
        Arc::new(Directory { disk: self.clone(), life, prefix: prefix.into() })
    }

    /// Rises whenever the program that uses the disk dies.
    pub fn life(&self) -> u64 {
        self.content().life
    }

    /// The program dies, but the machine keeps what it has written. Faults that were scheduled for it are cancelled.
    pub fn kill_program(&self) {
        self.content().life += 1;
        self.cancel_faults();
    }

    /// Cancels [`Disk::lose_power_after`] and [`Disk::fail_after`].
    pub fn cancel_faults(&self) {
        let mut content = self.content();
        (content.power, content.error) = (None, None);
    }

    /// A new disk with a snapshot of all files.
    pub fn back_up(&self, seed: u64) -> Disk {
        self.copy(seed, |file| &file.seen)
    }

    /// The same with only what is synced.
    pub fn synced(&self) -> Disk {
        self.copy(0, |file| &file.safe)
    }

    fn copy(&self, seed: u64, bytes: fn(&Bytes) -> &Vec<u8>) -> Disk {
        let (backup, content) = (Disk::new(seed), self.content());
        for (name, &id) in &content.names {
            let (seen, grows) = (bytes(&content.files[id]), content.files[id].grows);
            let mut copy = backup.content();
            let id = copy.files.len();
            copy.files.push(Bytes { seen: seen.clone(), safe: seen.clone(), grows, ..Bytes::default() });
            copy.names.insert(name.clone(), id);
        }
        backup
    }

    /// Each sector that was not synced keeps its old bytes or has the new ones, by chance.
    pub fn lose_power(&self) {
        self.content().lose_power();
        self.0.1.notify_all();
    }

    /// The power fails in the middle of a later write, sync or change of names: after this many others.
    pub fn lose_power_after(&self, changes: u64) {
        self.content().power = Some(changes);
    }

    /// Whether it has failed since [`Disk::lose_power_after`].
    pub fn has_lost_power(&self) -> bool {
        self.content().power.is_none()
    }

    /// One write or sync fails: after this many others. What it should have written is there in part.
    pub fn fail_after(&self, changes: u64) {
        self.content().error = Some(changes);
    }

    /// Whether that error has occurred.
    pub fn has_failed(&self) -> bool {
        self.content().error.is_none()
    }

    /// One in `of` syncs does nothing, and says that all went well.
    pub fn lie(&self, of: u64) {
        self.content().lies = Some(of);
    }

    /// How many bytes all files may have together. More cannot be created.
    pub fn set_room(&self, bytes: u64) {
        self.content().room = bytes;
    }

    /// Syncs begin to wait, until this is called with `false`.
    pub fn stall(&self, is_stalled: bool) {
        self.content().is_stalled = is_stalled;
        self.0.1.notify_all();
    }

    /// How many syncs have succeeded.
    pub(crate) fn syncs(&self) -> u64 {
        self.content().syncs
    }

    /// How many syncs wait.
    pub fn waiting(&self) -> usize {
        self.content().waiting
    }

    /// The names and the lengths of all files.
    pub fn list(&self) -> Vec<(String, u64)> {
        let content = self.content();
        content.names.iter().map(|(name, &id)| (name.clone(), content.files[id].seen.len() as u64)).collect()
    }

    /// Changes a file behind the back of the program that uses it.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut [u8])) {
        let mut content = self.content();
        let id = content.names[name];
        let bytes = &mut content.files[id];
        change(&mut bytes.seen);
        bytes.safe.clone_from(&bytes.seen);
        bytes.unsynced.clear();
    }

    /// From now on a block of 4096 bytes cannot be read, until it is written as a whole.
    pub fn spoil(&self, name: &str, block: usize) {
        let mut content = self.content();
        let id = content.names[name];
        content.files[id].bad.insert(block);
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The content, for a program of this life.
    fn enter(&self, life: u64) -> Stored<MutexGuard<'_, Content>> {
        let content = self.content();
        if content.life == life { Ok(content) } else { Err(StoreError(CRASHED.into())) }
    }
}

impl Content {
    fn lose_power(&mut self) {
        self.life += 1;
        (self.power, self.error, self.is_stalled) = (None, None, false);
        for id in 0..self.files.len() {
            let unsynced = std::mem::take(&mut self.files[id].unsynced);
            if !self.names.values().any(|&named| named == id) {
                // Nobody can open it any more.
                self.files[id] = Bytes::default();
                continue;
            }
            // Often all of them are written, or none.
            let (written, of) = [(0, 1), (1, 1), (1, 2), (7, 8)][self.rng.index(4)];
            for sector in unsynced {
                if self.rng.chance(written, of) {
                    self.files[id].write_out(sector);
                }
            }
            let Bytes { seen, safe, .. } = &mut self.files[id];
            seen.clone_from(safe);
        }
    }

    fn used(&self) -> u64 {
        self.names.values().map(|&id| self.files[id].seen.len() as u64).sum()
    }

    /// One more change. Returns whether it happens at all: it may, in the moment when the power fails.
    fn change(&mut self) -> Stored<()> {
        if let Some(left) = &mut self.power {
            if *left == 0 {
                return Err(StoreError("the power fails".into()));
            }
            *left -= 1;
        }
        Ok(())
    }

    fn fails(&mut self) -> bool {
        let fails = self.error == Some(0);
        self.error = if fails { None } else { self.error.map(|left| left - 1) };
        fails
    }

    /// Changes names in one step. When the power fails meanwhile, it was done or not.
    fn change_names(&mut self, change: impl FnOnce(&mut Content)) -> Stored<()> {
        let result = self.change();
        if result.is_ok() || self.rng.chance(1, 2) {
            change(self);
        }
        if result.is_err() {
            self.lose_power();
        }
        result
    }
}

impl Bytes {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        self.seen.resize(self.seen.len().max(at + bytes.len()), 0);
        self.seen[at..at + bytes.len()].copy_from_slice(bytes);
        self.unsynced.extend(at / SECTOR..(at + bytes.len()).div_ceil(SECTOR));
    }

    fn write_out(&mut self, sector: usize) {
        let part = sector * SECTOR..((sector + 1) * SECTOR).min(self.seen.len());
        self.safe.resize(self.safe.len().max(part.end), 0);
        self.safe[part.clone()].copy_from_slice(&self.seen[part]);
    }

    fn sync(&mut self) {
        for sector in std::mem::take(&mut self.unsynced) {
            self.write_out(sector);
        }
        self.safe.resize(self.seen.len(), 0);
    }
}

struct Directory {
    disk: Disk,
    life: u64,
    prefix: String,
}

impl Directory {
    fn file(&self, id: usize) -> Arc<dyn File> {
        Arc::new(OpenFile { disk: self.disk.clone(), life: self.life, id, prefix: self.prefix.clone() })
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl Files for Directory {
    fn location(&self) -> String {
        format!("/disk/{}", self.prefix)
    }

    fn exists(&self) -> bool {
        true
    }

    fn names(&self) -> Stored<Vec<String>> {
        let content = self.disk.enter(self.life)?;
        let entries = content.names.keys().filter_map(|name| name.strip_prefix(&self.prefix)?.split('/').next());
        Ok(entries.collect::<SortedSet<_>>().into_iter().map(String::from).collect())
    }

    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>> {
        Ok(self.disk.enter(self.life)?.names.get(&self.path(name)).map(|&id| self.file(id)))
    }

    fn create_empty(&self, name: &str) -> Stored<Arc<dyn File>> {
        let mut content = self.disk.enter(self.life)?;
        let id = content.files.len();
        content.change_names(|content| {
            content.files.push(Bytes { grows: true, ..Bytes::default() });
            content.names.insert(self.path(name), id);
        })?;
        Ok(self.file(id))
    }

    fn salt(&self) -> Stored<u32> {
        Ok(self.disk.enter(self.life)?.salts.next_u64() as u32)
    }

    fn create(&self, name: &str, len: u64) -> Stored<Arc<dyn File>> {
        let name = &self.path(name);
        let mut content = self.disk.enter(self.life)?;
        let replaced = content.names.get(name).copied();
        let others = content.names.values().filter(|&&id| Some(id) != replaced);
        let used: u64 = others.map(|&id| content.files[id].seen.len() as u64).sum();
        if used + len > content.room {
            content.change_names(|content| _ = content.names.remove(name))?;
            return Err(StoreError(format!("cannot make {name}: no space left on device")));
        }
        let id = content.files.len();
        content.change_names(|content| {
            let zeros = vec![0; len as usize];
            content.files.push(Bytes { seen: zeros.clone(), safe: zeros, ..Bytes::default() });
            content.names.insert(name.into(), id);
        })?;
        Ok(self.file(id))
    }

    fn rename(&self, from: &str, to: &str) -> Stored<()> {
        let (from, to) = (&self.path(from), &self.path(to));
        let mut content = self.disk.enter(self.life)?;
        if !content.names.contains_key(from) {
            return Err(StoreError(format!("cannot rename {from}: no such file")));
        }
        content.change_names(|content| {
            let id = content.names.remove(from).expect("it was there");
            content.names.insert(to.into(), id);
        })
    }

    fn remove(&self, name: &str) -> Stored<()> {
        self.disk.enter(self.life)?.change_names(|content| _ = content.names.remove(&self.path(name)))
    }

    /// At once, so that equal seeds give equal runs.
    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

struct OpenFile {
    disk: Disk,
    life: u64,
    id: usize,
    /// Of its directory.
    prefix: String,
}

impl File for OpenFile {
    fn size(&self) -> Stored<u64> {
        Ok(self.disk.enter(self.life)?.files[self.id].seen.len() as u64)
    }

    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize> {
        let content = self.disk.enter(self.life)?;
        let file = &content.files[self.id];
        let bytes = file.seen.get(at as usize..).unwrap_or_default();
        let len = buf.len().min(bytes.len());
        if len > 0 && file.bad.range(at as usize / BLOCK..=(at as usize + len - 1) / BLOCK).next().is_some() {
            return Err(StoreError("cannot read: input/output error".into()));
        }
        buf[..len].copy_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> Stored<()> {
        let mut content = self.disk.enter(self.life)?;
        let end = at as usize + bytes.len();
        let growth = end.saturating_sub(content.files[self.id].seen.len()) as u64;
        if growth > 0 && (!content.files[self.id].grows || content.used() + growth > content.room) {
            return Err(StoreError("cannot write: no space left on device".into()));
        }
        let file = &mut content.files[self.id];
        // The rest of a block has to be read before a part of it is written.
        let is_whole =
            |block: &usize| block * BLOCK >= at as usize && ((block + 1) * BLOCK).min(file.seen.len()) <= end;
        let touched = at as usize / BLOCK..end.div_ceil(BLOCK);
        if !file.bad.range(touched.clone()).all(is_whole) {
            return Err(StoreError("cannot write: input/output error".into()));
        }
        file.bad.retain(|block| !touched.contains(block));
        let fails = content.fails();
        let part = if fails { content.rng.index(bytes.len() + 1) } else { bytes.len() };
        content.files[self.id].write(at as usize, &bytes[..part]);
        if let Err(e) = content.change() {
            content.lose_power();
            return Err(e);
        }
        if fails { Err(StoreError("cannot write: input/output error".into())) } else { Ok(()) }
    }

    fn truncate(&self, len: u64) -> Stored<()> {
        let (file, len) = (&mut self.disk.enter(self.life)?.files[self.id], len as usize);
        // The old end comes back if the power fails before the next sync.
        file.seen.truncate(len);
        file.unsynced.retain(|sector| sector * SECTOR < len);
        file.bad.retain(|block| block * BLOCK < len);
        Ok(())
    }

    fn has_name(&self, name: &str) -> bool {
        self.disk.content().names.get(&format!("{}{name}", self.prefix)) == Some(&self.id)
    }

    fn sync(&self) -> Stored<()> {
        crate::world::process::await_sync();
        let mut content = self.disk.enter(self.life)?;
        while content.is_stalled {
            content.waiting += 1;
            content = self.disk.0.1.wait(content).unwrap_or_else(PoisonError::into_inner);
            content.waiting -= 1;
        }
        if content.life != self.life {
            return Err(StoreError("the power has failed".into()));
        }
        if let Err(e) = content.change() {
            content.lose_power();
            return Err(e);
        }
        if content.fails() {
            // As Linux does: the bytes stay in memory, and are taken for written.
            content.files[self.id].unsynced.clear();
            return Err(StoreError("cannot sync: input/output error".into()));
        }
        content.syncs += 1;
        let lies = content.lies;
        if lies.is_none_or(|of| !content.rng.chance(1, of)) {
            content.files[self.id].sync();
        }
        Ok(())
    }
}
