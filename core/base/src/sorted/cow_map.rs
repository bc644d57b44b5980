//! An ordered map whose clones share their pages until one of them writes (copy-on-write).
//!
//! A clone costs one pointer per page, so a snapshot of a million entries can be taken under a lock and read outside
//! it.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::borrow::Borrow;

/// The entries per page. A write moves or copies at most this many. Not derived.
const PAGE: usize = 128;

#[derive(Clone, Debug)]
pub struct CowMap<K, V> {
    /// No page is empty.
    pages: Vec<Arc<Vec<(K, V)>>>,
    /// `separators[i]` is above all keys of page `i`, and not above any of the next.
    separators: Arc<Vec<K>>,
    len: usize,
}

impl<K, V> CowMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.pages.iter().flat_map(|page| page.iter())
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The entries from `first` on.
    pub fn iter_from<'a, Q: Ord + ?Sized>(&'a self, first: &Q) -> impl Iterator<Item = &'a (K, V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (page, Ok(at) | Err(at)) = self.search(first);
        self.pages[page..].iter().flat_map(|page| page.iter()).skip(at)
    }

    /// The first entry at or above `key`.
    pub fn ceiling(&self, key: &K) -> Option<&(K, V)>
    where
        K: Ord,
    {
        let (page, Ok(at) | Err(at)) = self.search(key);
        self.pages.get(page)?.get(at).or_else(|| self.pages.get(page + 1)?.first())
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (page, at) = self.search(key);
        at.ok().map(|at| &self.pages[page][at].1)
    }

    /// The key's page, and its place there.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        // Versions, and the keys of a snapshot, arrive in ascending order.
        match self.pages.last() {
            None => return (0, Err(0)),
            Some(last) if last[last.len() - 1].0.borrow() < key => return (self.pages.len() - 1, Err(last.len())),
            Some(_) => {}
        }
        let page = self.separators.partition_point(|separator| separator.borrow() <= key);
        (page, self.pages[page].binary_search_by(|(other, _)| other.borrow().cmp(key)))
    }
}

impl<K: Ord + Clone, V: Clone> CowMap<K, V> {
    /// Returns the stored key and its value, which `value` creates if there is none.
    pub fn get_or_insert_with(&mut self, key: &K, value: impl FnOnce() -> V) -> (&K, &mut V) {
        let (page, at) = match self.search(key) {
            (page, Ok(at)) => (page, at),
            (page, Err(at)) => self.insert_at(page, at, (key.clone(), value())),
        };
        let (key, value) = &mut Arc::make_mut(&mut self.pages[page])[at];
        (key, value)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            (page, Ok(at)) => Some(core::mem::replace(&mut Arc::make_mut(&mut self.pages[page])[at].1, value)),
            (page, Err(at)) => {
                self.insert_at(page, at, (key, value));
                None
            }
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (page, at) = self.search(key);
        Some(self.remove_at(page, at.ok()?).1)
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (!self.is_empty()).then(|| self.remove_at(0, 0))
    }

    fn remove_at(&mut self, page: usize, at: usize) -> (K, V) {
        let entries = Arc::make_mut(&mut self.pages[page]);
        let entry = entries.remove(at);
        self.len -= 1;
        if entries.is_empty() {
            self.remove_page(page);
        } else if let Some(next) = [page, page + 1].into_iter().find(|&next| self.can_merge(next)) {
            let entries = Arc::unwrap_or_clone(self.remove_page(next));
            Arc::make_mut(&mut self.pages[next - 1]).extend(entries);
        }
        entry
    }

    /// Returns where the entry is after a split.
    fn insert_at(&mut self, page: usize, at: usize, entry: (K, V)) -> (usize, usize) {
        self.len += 1;
        let Some(entries) = self.pages.get_mut(page).map(Arc::make_mut) else {
            self.pages.push(Arc::new(vec![entry]));
            return (0, 0);
        };
        if entries.len() == entries.capacity() {
            // Doubling would waste a third of a large map.
            entries.reserve_exact(entries.len().min(PAGE / 8));
        }
        entries.insert(at, entry);
        if entries.len() < PAGE {
            return (page, at);
        }
        let upper = entries.split_off(PAGE / 2);
        entries.shrink_to_fit();
        Arc::make_mut(&mut self.separators).insert(page, upper[0].0.clone());
        self.pages.insert(page + 1, Arc::new(upper));
        if at < PAGE / 2 { (page, at) } else { (page + 1, at - PAGE / 2) }
    }

    /// Whether a page and its predecessor are sparse.
    fn can_merge(&self, page: usize) -> bool {
        (1..self.pages.len()).contains(&page) && self.pages[page - 1].len() + self.pages[page].len() <= PAGE / 2
    }

    fn remove_page(&mut self, page: usize) -> Arc<Vec<(K, V)>> {
        if !self.separators.is_empty() {
            Arc::make_mut(&mut self.separators).remove(page.saturating_sub(1));
        }
        self.pages.remove(page)
    }
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> CowMap<K, V> {
        CowMap { pages: Vec::new(), separators: Arc::default(), len: 0 }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for CowMap<K, V> {
    fn eq(&self, other: &CowMap<K, V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for CowMap<K, V> {}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;

    #[test]
    fn it_behaves_like_a_btree_map_and_its_clones_never_change() {
        let (mut rng, mut map, mut model, mut clones) = (Rng::new(1), CowMap::default(), BTreeMap::new(), Vec::new());
        for step in 0..60_000u64 {
            let (key, is_growing) = (rng.below(1_000), step / 10_000 % 2 == 0);
            match rng.below(3) {
                0 if is_growing => assert_eq!(map.insert(key, step), model.insert(key, step)),
                1 if is_growing => {
                    assert_eq!(map.get_or_insert_with(&key, || step).1, model.entry(key).or_insert(step))
                }
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            assert_eq!((map.len(), map.get(&(key / 2))), (model.len(), model.get(&(key / 2))));
            assert_eq!(map.ceiling(&key).map(|(key, value)| (key, value)), model.range(key..).next());
            if step % 500 == 0 {
                assert!(map.iter_from(&key).map(|(key, value)| (key, value)).eq(model.range(key..)));
                clones.push((map.clone(), model.clone()));
            }
        }
        assert!(clones.into_iter().all(|(map, model)| map.iter().copied().eq(model)));
    }
}
