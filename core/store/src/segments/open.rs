//! Scans a store's directory. Nothing is modified until all files are known to have a readable format.

use std::sync::Arc;

use super::appender::Tail;
use super::blocks;
use super::format::{self, FILE_HEAD, FileHead, Link, Opened};
use super::patches::{self, Patches};
use super::segment::{self, Segment};
use super::values::{self, Values};
use super::walk;
use bruit_base::sorted::sort_by_key;
use bruit_base::storage::files::Files;
use bruit_log::store::{StoreError, Stored};

pub(super) struct Found {
    pub salt: u32,
    pub values: Values,
    pub patches: Patches,
    pub segments: Vec<Arc<Segment>>,
    /// The tail of the last segment, and that segment's length.
    pub tail: Option<(Tail, u64)>,
}

/// A segment, or the values file.
struct Listed {
    name: String,
    /// Number and generation of a segment.
    segment: Option<(u64, u32)>,
    /// `None` if the header is damaged or not written yet.
    head: Option<FileHead>,
}

pub(super) fn open(files: &Arc<dyn Files>) -> Stored<Found> {
    let names = files.names()?;
    let mut listed = Vec::new();
    for name in &names {
        let segment = segment::parse_name(name);
        if segment.is_some() || name == values::NAME {
            listed.push(Listed { name: name.clone(), segment, head: read_head(&**files, name)? });
        }
    }
    let salt = find_salt(&**files, &listed)?;
    for name in names.iter().filter(|name| is_half_made(name)) {
        files.remove(name)?;
    }
    let of_values = listed.iter().find(|file| file.segment.is_none()).and_then(|file| file.head);
    let values = Values::open(files.clone(), salt, of_values, &names)?;

    listed.retain(|file| file.segment.is_some());
    sort_by_key(&mut listed, |file| file.segment);
    let (mut segments, mut tail): (Vec<Arc<Segment>>, _) = (Vec::new(), None);
    // The last segment with records is the active one. Later ones were only preallocated.
    for Listed { name, segment, head } in listed.into_iter().rev() {
        let (number, generation) = segment.expect("only segments are left");
        let after = segments.last();
        if after.is_some_and(|after| after.number == number) {
            // A later generation has replaced this file.
            files.remove(&name)?;
        } else if let Some(after) = after {
            let known = FileHead { salt, first: 0, before: Link::START };
            let head = match head {
                None => segment::find_head(&**files, &Segment::new(number, generation, known))?,
                head => head,
            };
            // Without any record there is nothing to read.
            let Some(head) = head else { continue };
            let segment = Segment::new(number, generation, head);
            if after.number == number + 1 && after.head.before.is_known() {
                let _ = segment.end.set(after.head.before);
            }
            segments.push(Arc::new(segment));
        } else if let Some(file) = files.open(&name)? {
            let len = file.size()?;
            if let Some((found, head, index)) = Tail::recover(file.clone(), salt, head)? {
                let segment = Segment::new(number, generation, head);
                (*segment.file.lock(), *segment.index.lock()) = (Some(file), Some(index));
                segments.push(Arc::new(segment));
                tail = Some((found, len));
            }
        }
    }
    segments.reverse();
    Ok(Found { salt, values, patches: Patches::open(files.clone(), salt, &names), segments, tail })
}

/// Whether this is a temporary file that a crash left before its rename.
pub(super) fn is_half_made(name: &str) -> bool {
    let made = name.strip_suffix(".new");
    name == patches::HALF_MADE || made.is_some_and(|made| made == values::NAME || segment::parse_name(made).is_some())
}

/// All files have the same salt, so one intact header is enough.
fn find_salt(files: &dyn Files, listed: &[Listed]) -> Stored<u32> {
    if let Some(head) = listed.iter().find_map(|file| file.head) {
        return Ok(head.salt);
    }
    for Listed { name, .. } in listed {
        let Some(file) = files.open(name)? else { continue };
        if walk::find_zeros(&*file, file.size()?)? > 0 {
            return Err(StoreError("the heads of all files are damaged; nothing was changed".into()));
        }
    }
    files.salt()
}

fn read_head(files: &dyn Files, name: &str) -> Stored<Option<FileHead>> {
    let mut bytes = [0; FILE_HEAD as usize];
    let read = match files.open(name)? {
        Some(file) => blocks::read(&*file, 0, &mut bytes)?,
        None => 0,
    };
    match FileHead::read(&bytes[..read]) {
        Opened::Head(head) => Ok(Some(head)),
        Opened::Damaged => Ok(None),
        Opened::Later(version) => Err(StoreError(format!(
            "{name} was written by a later version of bruit, in format {version}; this one reads {}; nothing was changed",
            format::VERSION
        ))),
    }
}
