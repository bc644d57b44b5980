//! A second copy of the values, in a file that is replaced atomically.
//!
//! A truncated `values` file looks like an older one. A log would then forget the events that it has deleted since, and
//! refetch them after their successors. So the backup is written before records are deleted. It is also written when
//! `values` gains a name, is rewritten or is closed, which limits how far readers' offsets can regress.

use super::appender::Tail;
use super::blocks;
use super::format::{FILE_HEAD, FileHead, Link, Opened};
use super::values::HALF_MADE;
use super::walk::{Item, Walk};
use bruit_base::storage::files::Files;
use bruit_log::store::Stored;

pub(super) const NAME: &str = "values.backup";

pub(super) struct Backup {
    /// The end of the file `values` at the time of the backup.
    pub end: Link,
    pub records: Vec<Vec<u8>>,
}

impl Backup {
    /// An empty record marks the end.
    pub fn write(&self, files: &dyn Files, salt: u32) -> Stored<()> {
        let head = FileHead { salt, first: self.end.position, before: self.end };
        let records = Vec::from_iter(self.records.iter().map(Vec::as_slice).chain([&[][..]]));
        let written = Tail::new(files.create_empty(HALF_MADE)?, 0, head).append(head.first, &records);
        // A partial file would occupy space on a disk that is probably full.
        written.inspect_err(|_| _ = files.remove(HALF_MADE))?;
        files.rename(HALF_MADE, NAME)
    }

    /// `None` if the backup is absent or damaged, or belongs to another store.
    pub fn read(files: &dyn Files, salt: u32) -> Stored<Option<Backup>> {
        let Some(file) = files.open(NAME)? else { return Ok(None) };
        let mut bytes = [0; FILE_HEAD as usize];
        let read = blocks::read(&*file, 0, &mut bytes)?;
        let head = match FileHead::read(&bytes[..read]) {
            Opened::Head(head) if head.salt == salt => head,
            _ => return Ok(None),
        };
        let (limit, mut records) = (file.size()?, Vec::new());
        let walk = Walk { file: &*file, salt, at: FILE_HEAD, next: head.first, limit, end: None, zeros: limit };
        let is_intact = walk.run(&mut |item| {
            let Item::Record { data: Some(data), .. } = item else { return false };
            records.push(data.to_vec());
            true
        })?;
        let is_complete = is_intact && records.pop().is_some_and(|last| last.is_empty());
        Ok(is_complete.then_some(Backup { end: head.before, records }))
    }
}
