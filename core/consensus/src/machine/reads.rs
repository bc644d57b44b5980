//! Client reads of the state machine: keys, claims, and changes.

use alloc::vec::Vec;

use super::keyspace::Item;
use super::{Machine, VOTERS_KEY};
use bruit_base::id::{NodeName, RunId};
use bruit_base::wire::agreement::{Bytes, Contention, DELEGATION_KEY, Entry, Found, LIST_MAX, Lookup, News, Watch};

/// The number of a key's waiters that are listed by name.
const WAITERS_MAX: usize = 256;

/// With more changes, seeking to each watched prefix is faster than comparing it with all of them.
const RECENT_MAX: u64 = 8;

impl Machine {
    /// Serves a read, and deducts the result's size from `budget`. Returns `None` if the budget is already exhausted.
    pub fn look_up(&self, lookup: &Lookup, budget: &mut usize) -> Option<Found> {
        (*budget > 0).then(|| match lookup {
            Lookup::Revision => Found::Revision(self.last),
            Lookup::Key(key) => {
                Found::Key(self.get(key).inspect(|entry| *budget = budget.saturating_sub(entry.weight())))
            }
            Lookup::Claims { after } => Found::Claims(self.claims_after(after, budget)),
            Lookup::Changes { prefix, after } => self.changes(prefix, *after, budget),
        })
    }

    fn changes(&self, prefix: &[u8], after: u64, budget: &mut usize) -> Found {
        let is_foreign = after > self.last || self.history.has_jumped_over(after);
        // Writes elsewhere cause no gap for a prefix that has not changed.
        let is_quiet = || after >= self.keys.horizon && self.keys.changed(prefix, after, self.last).next().is_none();
        if !is_foreign && (self.history.reaches(after) || is_quiet()) {
            self.history.page(prefix, after, self.last, budget)
        } else {
            Found::Gap(self.history.extent.horizon)
        }
    }

    fn claims_after(&self, after: &Bytes, budget: &mut usize) -> Vec<Contention> {
        let (mut page, none) = (Vec::<Contention>::new(), Item::default());
        while *budget > 0 {
            let after = page.last().map_or(after, |last| &last.key);
            let claimed = self.keys.claimed_from(after).find(|key| *key > after);
            let blocked = self.lifetimes.blocked_from(after).find(|key| *key > after);
            let Some(key) = claimed.into_iter().chain(blocked).min() else { break };
            let item = self.keys.get(key).unwrap_or(&none);
            let entry = Entry { value: None, ..self.entry(key, item) };
            let waiters: Vec<_> =
                item.queue().take(WAITERS_MAX).map(|(_, (run, _))| NodeName::clone(&self.clients[&run].name)).collect();
            *budget = budget.saturating_sub(entry.weight() + waiters.iter().map(|name| 2 + name.len()).sum::<usize>());
            let (waiting, delayed) = (item.queue().count() as u32, self.lifetimes.blocked(key) as u32);
            page.push(Contention {
                key: entry.key,
                permits: item.permits.max(delayed),
                holders: entry.holders,
                waiters,
                waiting,
                delayed,
            });
        }
        page
    }

    /// Whether the watch can be served incrementally. A client must start over if it was offline too long, or has seen
    /// state that was lost with a quorum.
    pub fn knows(&self, watch: &Watch) -> bool {
        let Watch { version, gone, .. } = watch;
        // A revision that the counter has jumped over comes from a state that a restore has replaced.
        let latest = *version.max(gone);
        (1..=self.last).contains(version) && latest >= self.keys.horizon && !self.history.has_jumped_over(latest)
    }

    /// The keys that have changed after a version, if there are few and all are known.
    pub fn recent_changes(&self, after: u64) -> Option<Vec<&[u8]>> {
        let is_known = after >= self.keys.horizon && self.last.checked_sub(after)? <= RECENT_MAX;
        is_known.then(|| self.keys.changed(&[], after, self.last).map(|key| &**key).collect())
    }

    /// The next page of changes under a prefix. It ends once `budget`, in bytes, is exhausted.
    pub fn news(&self, watch: &Watch, budget: &mut usize) -> News {
        let Watch { prefix, version, gone } = watch;
        let (from, gone) = if self.knows(watch) { (*version, *gone) } else { (0, self.last) };
        let (mut entries, mut upto) = (Vec::new(), self.last);
        for key in self.keys.changed(prefix, from, self.last) {
            let item = self.keys.get(key).expect("every indexed key has an item");
            // The client has never seen a key that was deleted before its resync.
            if item.is_gone() && item.version <= gone {
                continue;
            }
            if *budget == 0 || entries.len() == LIST_MAX {
                upto = item.version - 1;
                break;
            }
            let entry = self.entry(key, item);
            *budget = budget.saturating_sub(entry.weight());
            entries.push(entry);
        }
        News { prefix: prefix.clone(), from, upto, gone, entries }
    }

    /// The key as clients see it, or `None` if it has neither a value nor claims.
    pub fn get(&self, key: &[u8]) -> Option<Entry> {
        self.keys.get(key).filter(|item| !item.is_gone()).map(|item| self.entry(key, item))
    }

    /// The keys that members hold.
    pub fn held(&self) -> impl Iterator<Item = Entry> + '_ {
        let claimed = self.keys.claimed().filter(|key| ***key != *DELEGATION_KEY);
        claimed.filter_map(|key| self.get(key)).filter(|entry| !entry.holders.is_empty())
    }

    /// The keys that applications have written.
    pub fn written(&self) -> impl Iterator<Item = Entry> + '_ {
        self.written_from(&[])
    }

    /// The number of written keys that are not ephemeral.
    pub fn lasting_keys(&self) -> usize {
        self.written().count().saturating_sub(self.lifetimes.ephemerals())
    }

    pub fn written_from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = Entry> + use<'a> {
        let written = self.keys.iter_from(first).filter(|(key, item)| item.value.is_some() && **key != *VOTERS_KEY);
        written.map(|(key, item)| self.entry(key, item))
    }

    fn entry(&self, key: &[u8], item: &Item) -> Entry {
        let name = |run: &RunId| NodeName::clone(&self.clients[run].name);
        let holders = item.holders().take(LIST_MAX).map(|((run, _), fence)| (name(&run), fence)).collect();
        let value = item.value.as_ref().map(|(writer, value)| (NodeName::clone(writer), value.clone()));
        Entry { key: key.into(), version: item.version, value, is_old: item.is_old, holders }
    }
}
