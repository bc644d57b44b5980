//! Records that replace lost ones. They are kept in separate files, because their offset in the segment is unknown, or
//! the segment is gone.
//!
//! A patch uses the record format of a segment, and its name holds its range of positions. It overrides the segments,
//! and every change replaces the whole file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::format::{self, Link, Sums};
use super::walk::{Item, Walk};
use bruit_base::storage::files::Files;
use bruit_log::store::Stored;
use bruit_os::lock::Mutex;

pub(super) const HALF_MADE: &str = "patch.new";

/// A patch ends with the record that reaches this size, because it is read whole.
const BYTES: usize = 1 << 20;

type Records = BTreeMap<u64, Vec<u8>>;

pub(super) struct Patches {
    files: Arc<dyn Files>,
    salt: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The start and end of each patch. They overlap only after a crash.
    ranges: BTreeSet<(u64, u64)>,
    cached: Option<((u64, u64), Arc<Records>)>,
}

impl State {
    fn next(&self, from: u64) -> Option<(u64, u64)> {
        self.ranges.iter().copied().find(|&(_, end)| end > from)
    }
}

impl Patches {
    pub fn open(files: Arc<dyn Files>, salt: u32, names: &[String]) -> Patches {
        let ranges = names.iter().filter_map(|text| parse_name(text));
        Patches { files, salt, state: Mutex::new(State { ranges: ranges.collect(), cached: None }) }
    }

    /// The range of the next patch that ends after `from`.
    pub fn next(&self, from: u64) -> Option<Range<u64>> {
        self.state.lock().next(from).map(|(start, end)| start..end)
    }

    /// The end and the intact records of the patch that covers a position. The lookup and the read share one critical
    /// section, because a rewrite can rename the file.
    pub fn load(&self, position: u64) -> Stored<Option<(u64, Arc<Records>)>> {
        let mut state = self.state.lock();
        let Some(key) = state.next(position).filter(|&(start, _)| start <= position) else { return Ok(None) };
        let records = match state.cached.as_ref().filter(|(cached, _)| *cached == key) {
            Some((_, records)) => records.clone(),
            None => state.cached.insert((key, Arc::new(self.read(key)?))).1.clone(),
        };
        Ok(Some((key.1, records)))
    }

    /// Changes the records of the patches that overlap `range`, which must cover all that `change` adds.
    pub fn rewrite(&self, range: Range<u64>, change: impl FnOnce(&mut Records)) -> Stored<()> {
        let (mut state, mut records, mut buf, mut first) = (self.state.lock(), Records::new(), Vec::new(), None);
        let mut old: Vec<_> =
            state.ranges.iter().copied().filter(|&(start, end)| start < range.end && range.start < end).collect();
        for &key in &old {
            // Prefer the cache: readers have not noticed any damage to the file of a cached patch.
            match state.cached.take_if(|(cached, _)| *cached == key) {
                Some((_, cached)) => records.extend(Arc::unwrap_or_clone(cached)),
                None => records.extend(self.read(key)?),
            }
        }
        change(&mut records);
        state.cached = None;
        while let Some((position, record)) = records.pop_first() {
            let key = (*first.get_or_insert(position), position + 1);
            format::push(&mut buf, self.salt, Link { position, ..Link::START }, 0, &mut Sums::default(), &record);
            if buf.len() >= BYTES || records.is_empty() {
                let file = self.files.create_empty(HALF_MADE)?;
                file.write_at(0, &buf).and_then(|()| file.sync())?;
                self.files.rename(HALF_MADE, &name(key))?;
                state.ranges.insert(key);
                old.retain(|&other| other != key);
                (buf, first) = (Vec::new(), None);
            }
        }
        self.remove(&mut state, old)
    }

    /// Removes the patches that end before a position.
    pub fn cut(&self, before: u64) -> Stored<()> {
        let mut state = self.state.lock();
        let old = state.ranges.iter().copied().filter(|&(_, end)| end <= before).collect();
        self.remove(&mut state, old)
    }

    fn remove(&self, state: &mut State, keys: Vec<(u64, u64)>) -> Stored<()> {
        keys.into_iter().try_for_each(|key| self.files.remove(&name(key)).map(|()| _ = state.ranges.remove(&key)))
    }

    fn read(&self, key: (u64, u64)) -> Stored<Records> {
        let (mut records, Some(file)) = (Records::new(), self.files.open(&name(key))?) else {
            return Ok(Records::new());
        };
        let limit = file.size()?;
        Walk { file: &*file, salt: self.salt, at: 0, next: key.0, limit, end: None, zeros: limit }.run(
            &mut |item| {
                if let Item::Record { head, data: Some(data), .. } = item {
                    records.insert(head.link.position, data.to_vec());
                }
                true
            },
        )?;
        Ok(records)
    }
}

pub(super) fn parse_name(text: &str) -> Option<(u64, u64)> {
    let (start, end) = text.strip_prefix("patch-")?.split_once('-')?;
    Some((start.parse().ok()?, end.parse().ok()?)).filter(|&range| name(range) == text)
}

fn name((start, end): (u64, u64)) -> String {
    format!("patch-{start}-{end}")
}
