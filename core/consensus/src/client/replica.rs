//! A client's replica of the keys under one prefix.
//!
//! The leader sends changes in pages, and only the latest version of each key. A page boundary therefore does not
//! correspond to a consistent state. Pages are staged, and become visible together when one reaches the leader's
//! current version.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use super::super::mutants::{Mutant, Rules};
use bruit_base::outbox::Agreed;
use bruit_base::time::Instant;
use bruit_base::wire::agreement::{Bytes, Entry, News, Watch};

#[derive(Debug, Default)]
pub struct Replica {
    /// The fields of the next [`Watch`].
    version: u64,
    gone: u64,
    /// The leader's version at the latest page. An earlier page cannot complete it.
    last: u64,
    visible: BTreeMap<Bytes, Entry>,
    staged: BTreeMap<Bytes, Entry>,
    /// The staged pages replace the whole replica.
    is_resync: bool,
    /// The replica includes everything committed before this time.
    current: Option<Instant>,
    /// It has received changes since the last request that listed it.
    pub has_advanced: bool,
    /// It reports no changes.
    pub is_muted: bool,
}

/// The result of a page.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    Unchanged,
    /// More pages follow.
    Partial,
    Complete,
}

impl Replica {
    pub fn watch(&self, prefix: &Bytes) -> Watch {
        Watch { prefix: prefix.clone(), version: self.version, gone: self.gone }
    }

    /// Requests all keys again. The replica stays readable meanwhile.
    pub fn restart(&mut self) {
        (self.version, self.gone, self.last) = (0, 0, 0);
    }

    /// The entries from `first` on, in key order.
    pub fn entries_from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.visible.range::<[u8], _>((Bound::Included(first), Bound::Unbounded)).map(|(_, entry)| entry)
    }

    pub fn current(&self) -> Option<Instant> {
        self.current
    }

    /// Handles a page from the reply with that `stamp`. `last` is the leader's current version.
    pub fn on_page(
        &mut self,
        stamp: Instant,
        last: u64,
        page: News,
        rules: Rules,
        events: &mut Vec<Agreed>,
    ) -> Progress {
        let is_complete = page.upto >= last;
        let is_known = page.upto <= self.version;
        // A leader that has discarded the tombstones since this version starts a resync, whose first page ends far
        // below it.
        let starts_over = page.from == 0 && page.gone > self.version.max(self.gone);
        // A page may be empty for lack of room.
        if stamp > Instant::ZERO && !is_complete && (page.from, page.upto) == (self.version, self.version) {
            return Progress::Partial;
        }
        if last < self.last || page.from > self.version || is_known && !is_complete && !starts_over {
            return Progress::Unchanged;
        }
        if page.from == 0 {
            (self.staged, self.is_resync) = (BTreeMap::new(), true);
        }
        (self.version, self.gone, self.last) = (page.upto, page.gone, last);
        self.has_advanced |= !page.entries.is_empty() || page.from == 0;
        self.staged.extend(page.entries.into_iter().map(|entry| (entry.key.clone(), entry)));
        let progress = match (is_complete, self.staged.is_empty()) {
            (false, _) => Progress::Partial,
            (true, true) => Progress::Unchanged,
            (true, false) => Progress::Complete,
        };
        if is_complete || rules.lack(Mutant::ShowsPages) {
            self.publish(last, events);
        }
        if is_complete && stamp > Instant::ZERO && self.current < Some(stamp) {
            self.current = Some(stamp);
            events.push(Agreed::Current { prefix: page.prefix, since: stamp });
        }
        progress
    }

    fn publish(&mut self, last: u64, events: &mut Vec<Agreed>) {
        if core::mem::take(&mut self.is_resync) {
            for key in self.visible.keys() {
                let deleted =
                    || Entry { key: key.clone(), version: last, value: None, is_old: false, holders: Vec::new() };
                self.staged.entry(key.clone()).or_insert_with(deleted);
            }
        }
        let mut changed = Vec::new();
        for (key, entry) in core::mem::take(&mut self.staged) {
            let old = if entry.is_gone() { self.visible.remove(&key) } else { self.visible.insert(key, entry.clone()) };
            if !self.is_muted && old.map_or(!entry.is_gone(), |old| old != entry) {
                changed.push(entry);
            }
        }
        bruit_base::sorted::sort_by_key(&mut changed, |entry| entry.version);
        events.extend(changed.into_iter().map(Agreed::Changed));
    }
}
