//! Small named values, in a file of their own.
//!
//! Each change is written as two identical records, the first at an even position, so one damaged record loses nothing.
//! All values are also held in memory. When the file is full or damaged, they are written to a new file, which replaces
//! it.

use std::sync::Arc;

use super::appender::Tail;
use super::backup::{self, Backup};
use super::format::{self, FILE_HEAD, FileHead, Link};
use super::segment;
use super::walk::{Item, Walk};
use bruit_base::sorted::{SortedMap, SortedSet, sort};
use bruit_base::storage::files::Files;
use bruit_log::store::{StoreError, Stored};
use bruit_os::lock::Mutex;

pub(super) const NAME: &str = "values";
pub(super) const HALF_MADE: &str = "values.new";

/// The minimum file size, and the ratio of the file size to its initial contents.
const LEAST: u64 = 16 << 10;
const SPARE: u64 = 4;

/// The maximum size of a value. All values are held in memory.
const VALUE_MAX: usize = 16 << 20;

/// Up to this many names, each new one is backed up at once. That takes quadratic time.
const EAGER_NAMES_MAX: usize = 1024;

/// A placeholder for unreadable records. It is not a valid record, because no name that long follows.
const LOST: [u8; 2] = [0xff; 2];

pub(super) struct Values {
    files: Arc<dyn Files>,
    salt: u32,
    /// `None` once the store is closed.
    writing: Mutex<Option<Writing>>,
    known: Mutex<Known>,
    /// The file was stale or absent when the store was opened.
    was_lost: bool,
}

struct Writing {
    tail: Tail,
    failure: Option<StoreError>,
    /// Where the file ended at the last backup.
    backed_up: Option<u64>,
    /// The next change writes a backup.
    is_backup_due: bool,
}

#[derive(Clone, Default)]
struct Known {
    /// Each value with the position of its record. An empty value is a tombstone.
    values: SortedMap<String, (u64, Vec<u8>)>,
    /// The position of the last unreadable record. It may have had any name, so older values may be stale.
    damage: Option<u64>,
}

impl Values {
    /// `head` is `None` if the header is damaged or there is no file yet. `names` lists the store's files.
    pub fn open(files: Arc<dyn Files>, salt: u32, head: Option<FileHead>, names: &[String]) -> Stored<Values> {
        let mut known = Known::default();
        let recovered = match files.open(NAME)? {
            Some(file) => Tail::recover(file, salt, head)?,
            None => None,
        };
        let mut was_lost = recovered.is_none() && names.iter().any(|name| segment::parse_name(name).is_some());
        let (mut end, mut intact) = match recovered {
            Some((tail, found, _)) => {
                let walk = Walk {
                    file: &*tail.file,
                    salt,
                    at: FILE_HEAD,
                    next: found.first,
                    limit: tail.at,
                    end: Some(tail.end),
                    zeros: tail.at,
                };
                let mut unreadable = SortedSet::new();
                walk.run(&mut |item| {
                    match item {
                        Item::Record { head, .. } if head.is_mark => {}
                        Item::Record { head, data, .. } => match data.and_then(decode) {
                            Some(record) => known.take(head.link.position, record),
                            None => _ = unreadable.insert(head.link.position),
                        },
                        Item::Hole { at: FILE_HEAD, after: Some(after), .. } if head.is_none() => {
                            // The file's first position is unknown. Any three consecutive positions include both
                            // records of a change.
                            unreadable.extend(after.position.saturating_sub(3)..after.position);
                        }
                        Item::Hole { lost, .. } => unreadable.extend(lost),
                    }
                    true
                })?;
                let both = unreadable.iter().rfind(|&position| unreadable.contains(&(position ^ 1)));
                known.damage = known.damage.max(both.copied());
                (tail.end, Some(tail).filter(|tail| unreadable.is_empty() && tail.end.position % 2 == 0))
            }
            None => (Link::START, None),
        };
        // An audit's view does not list the backup, which may be newer than the files that it has pinned.
        let is_listed = names.iter().any(|name| name == backup::NAME);
        let backup = is_listed.then(|| Backup::read(&*files, salt).ok()?).flatten();
        let backed_up = backup.as_ref().map(|backup| backup.end.position);
        let is_outdated = Some(end.position) < backed_up || Some(end.position) == backed_up && known.damage.is_some();
        if let Some(backup) = backup.filter(|_| is_outdated) {
            (known, end, intact, was_lost) = (Known::from(&backup), backup.end, None, true);
        }
        let is_backup_due = !known.values.is_empty() && (backed_up.is_none() || intact.is_none());
        let tail = match intact {
            Some(tail) => tail,
            None => {
                let tail = write_all(&*files, salt, end, &mut known)?;
                files.rename(HALF_MADE, NAME).map(|()| tail)?
            }
        };
        let writing = Mutex::new(Some(Writing { tail, failure: None, backed_up, is_backup_due }));
        Ok(Values { files, salt, writing, known: Mutex::new(known), was_lost })
    }

    pub fn set(&self, values: &[(&str, &[u8])]) -> Stored<()> {
        let Some((name, _)) = values.first() else { return Ok(()) };
        let mut writing = self.writing.lock();
        let writing = writing.as_mut().ok_or_else(|| self.closed())?;
        writing.is_backup_due |= self.known.lock().gains_name(values);
        let Writing { tail, failure, .. } = writing;
        if let Some(StoreError(failure)) = failure {
            return Err(StoreError(format!("an earlier write has failed ({failure}); {name:?} is unchanged")));
        }
        let records = values.iter().map(|(name, value)| encode(name, value)).collect::<Stored<Vec<_>>>()?;
        let (records, position) =
            (Vec::from_iter(records.iter().flat_map(|record| [&record[..]; 2])), tail.end.position);
        let apply = |known: &mut Known| {
            (position..)
                .step_by(2)
                .zip(values)
                .for_each(|(at, (name, value))| known.take(at, Record::Value(name, value)));
        };
        if tail.fits(records.iter().map(|record| format::footprint(record.len())).sum()) {
            if let Err(e) = tail.append(position, &records) {
                *failure = Some(e.clone());
                return Err(e);
            }
            apply(&mut self.known.lock());
        } else {
            let mut known = self.known.lock().clone();
            apply(&mut known);
            self.replace(writing, &mut known)?;
            *self.known.lock() = known;
        }
        if writing.is_backup_due {
            self.write_backup(writing);
        }
        Ok(())
    }

    /// Never fails, because the deletion that follows may be what makes room on a full disk. The next change retries.
    pub fn back_up(&self) {
        self.writing.lock().iter_mut().for_each(|writing| self.write_backup(writing));
    }

    fn write_backup(&self, writing: &mut Writing) {
        let (end, known) = (writing.tail.end, self.known.lock().clone());
        if writing.failure.is_some() || known.damage.is_some() || writing.backed_up.unwrap_or(0) == end.position {
            return;
        }
        let values = known.values.iter().filter(|(_, (_, value))| !value.is_empty());
        let records = values.map(|(name, (_, value))| encode(name, value)).collect::<Stored<_>>();
        let written = records.and_then(|records| Backup { end, records }.write(&*self.files, self.salt));
        writing.is_backup_due = written.is_err();
        writing.backed_up = written.map_or(writing.backed_up, |()| Some(end.position));
    }

    pub fn is_intact(&self) -> bool {
        self.writing.lock().as_ref().is_none_or(|writing| writing.failure.is_none())
    }

    /// Closes the file. The values can still be read.
    pub fn close(&self) {
        self.writing.lock().take().iter_mut().for_each(|writing| self.write_backup(writing));
    }

    fn closed(&self) -> StoreError {
        StoreError(format!("cannot write {NAME:?} in {}: the store is closed", self.files.location()))
    }

    /// See `Store::salvage_values`.
    pub fn salvage(&self, prefix: &str) -> Stored<bool> {
        let mut writing = self.writing.lock();
        let Known { values, damage } = self.known.lock().clone();
        let Some(damage) = damage else { return Ok(self.was_lost) };
        let writing = writing.as_mut().ok_or_else(|| self.closed())?;
        // The other values depend on each other, so those of the backup must not be mixed with newer ones.
        let backup = Backup::read(&*self.files, self.salt).ok().flatten();
        let mut kept = backup.as_ref().map(Known::from).unwrap_or_default();
        for (name, (position, value)) in values {
            if backup.is_none() && position > damage || name.starts_with(prefix) {
                kept.values.insert(name, (position, value));
            }
        }
        self.replace(writing, &mut kept)?;
        *self.known.lock() = kept;
        self.write_backup(writing);
        Ok(true)
    }

    pub fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        let known = self.known.lock();
        let found = known.values.get(name);
        let at = found.map_or(0, |(position, _)| position + 1);
        if known.damage.is_some_and(|damage| damage >= at) {
            return Err(StoreError(format!(
                "a damaged record in the file {NAME:?} may be the newest value of {name:?}"
            )));
        }
        Ok(found.map(|(_, value)| value.clone()).filter(|value| !value.is_empty()))
    }

    /// Replaces the file. After an error the old file stays in use, unless the rename took effect.
    fn replace(&self, writing: &mut Writing, known: &mut Known) -> Stored<()> {
        let new = write_all(&*self.files, self.salt, writing.tail.end, known)?;
        // This closes the old file. Some Windows file systems cannot replace an open file.
        writing.tail.file = new.file.clone();
        if let Err(e) = self.files.rename(HALF_MADE, NAME) {
            match self.files.open(NAME) {
                Ok(Some(old)) if !new.file.has_name(NAME) => writing.tail.file = old,
                _ => writing.failure = Some(e.clone()),
            }
            return Err(e);
        }
        (writing.tail, writing.is_backup_due) = (new, true);
        Ok(())
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        if self.failure.is_none() {
            let _ = self.tail.close();
        }
    }
}

enum Record<'a> {
    Value(&'a str, &'a [u8]),
    /// An unreadable record was here.
    Lost,
}

impl Known {
    /// Whether this change adds a name. A value that the backup lacks could vanish unnoticed, whereas a stale one only
    /// repeats work.
    fn gains_name(&self, values: &[(&str, &[u8])]) -> bool {
        let is_absent = |name: &str| self.values.get(name).is_none_or(|(_, value)| value.is_empty());
        self.values.len() < EAGER_NAMES_MAX && values.iter().any(|(name, value)| !value.is_empty() && is_absent(name))
    }

    fn take(&mut self, position: u64, record: Record<'_>) {
        match record {
            Record::Lost => self.damage = Some(position),
            Record::Value(name, value) => _ = self.values.insert(name.into(), (position, value.into())),
        }
    }
}

impl From<&Backup> for Known {
    fn from(backup: &Backup) -> Known {
        let mut known = Known::default();
        backup.records.iter().filter_map(|record| decode(record)).for_each(|record| known.take(0, record));
        known
    }
}

/// Writes a new file under the name [`HALF_MADE`].
fn write_all(files: &dyn Files, salt: u32, end: Link, known: &mut Known) -> Stored<Tail> {
    let Known { values, damage } = std::mem::take(known);
    // Preserve the order, to keep track of which values are newer than the damaged record.
    let mut records: Vec<(u64, Vec<u8>)> = Vec::new();
    for (name, (position, value)) in values {
        if !value.is_empty() || damage.is_some() {
            records.push((position, encode(&name, &value)?));
        }
    }
    if let Some(position) = damage {
        records.push((position, LOST.to_vec()));
    }
    sort(&mut records);
    let records: Vec<&[u8]> = records.iter().flat_map(|(_, record)| [&record[..]; 2]).collect();
    let footprint = records.iter().map(|record| format::footprint(record.len())).sum::<u64>();
    let len = (footprint * SPARE).next_multiple_of(4096).max(LEAST);
    let first = end.position.next_multiple_of(2);
    let head = FileHead { salt, first, before: end };
    let mut tail = Tail::new(files.create(HALF_MADE, len)?, len, head);
    tail.append(first, &records)?;
    if records.is_empty() {
        tail.close()?;
    }
    for (position, record) in (first..).zip(records) {
        known.take(position, decode(record).expect("it was encoded here"));
    }
    Ok(tail)
}

/// The length of the name (2 bytes), the name, the value.
fn encode(name: &str, value: &[u8]) -> Stored<Vec<u8>> {
    let len = u16::try_from(name.len()).ok().filter(|_| value.len() <= VALUE_MAX);
    let Some(len) = len else {
        let text = format!(
            "the value has {} bytes and its name {}: expected at most {VALUE_MAX} and 65535",
            value.len(),
            name.len()
        );
        return Err(StoreError(text));
    };
    Ok([&len.to_le_bytes(), name.as_bytes(), value].concat())
}

fn decode(record: &[u8]) -> Option<Record<'_>> {
    if record == LOST {
        return Some(Record::Lost);
    }
    let (len, rest) = record.split_first_chunk::<2>()?;
    let (name, value) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
    Some(Record::Value(std::str::from_utf8(name).ok()?, value))
}
