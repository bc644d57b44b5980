//! Model-based tests against the standard library's collections.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::{Bound, RangeBounds};

use super::{SortedMap, sort_by_key};
use crate::rng::Rng;

#[test]
fn a_map_behaves_like_a_b_tree_while_it_grows_and_shrinks() {
    for seed in 0..24 {
        let (mut rng, mut map, mut model) = (Rng::new(seed), SortedMap::new(), BTreeMap::new());
        let keys = [3, 70, 400, 3_000][seed as usize % 4];
        for step in 0..12_000 {
            let key = if seed % 3 == 0 && rng.chance(3, 4) { step % keys } else { rng.below(keys) };
            let is_growing = step / 2_000 % 2 == 0;
            match (rng.chance(if is_growing { 9 } else { 1 }, 10), rng.below(4)) {
                (true, 0) => assert_eq!(map.entry(key).or_insert(step), model.entry(key).or_insert(step)),
                (true, _) => assert_eq!(map.insert(key, step), model.insert(key, step)),
                (false, 0) => assert_eq!(map.pop_first(), model.pop_first()),
                (false, 1) => assert_eq!(map.pop_last(), model.pop_last()),
                (false, _) => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            if rng.chance(1, 700) {
                let (span, every) = (rng.below(keys) / 2..rng.below(2 * keys), 1 + rng.below(200));
                map.retain(|key, _| !span.contains(key) || key % every == 0);
                model.retain(|key, _| !span.contains(key) || key % every == 0);
            }
            assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
            assert_eq!(map.first_key_value(), model.first_key_value());
            assert_eq!(map.last_key_value(), model.last_key_value());
            if rng.chance(1, 40) {
                assert!(map.iter_mut().eq(model.iter_mut()) && map.clone().into_iter().eq(model.clone()));
                compare_a_range(&map, &model, &mut rng, keys);
            }
        }
    }
}

/// Reads a random range from both ends at once.
fn compare_a_range(map: &SortedMap<u64, u64>, model: &BTreeMap<u64, u64>, rng: &mut Rng, keys: u64) {
    let mut bound = || {
        let key = rng.below(keys);
        [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][rng.index(3)]
    };
    let range = (bound(), bound());
    let (mut found, mut expected) = (map.range(range), model.iter().filter(|(key, _)| range.contains(*key)));
    for _ in 0..=model.len() {
        if rng.chance(1, 2) {
            assert_eq!(found.next(), expected.next());
        } else {
            assert_eq!(found.next_back(), expected.next_back());
        }
    }
}

#[test]
fn equality_ignores_the_order_of_insertion() {
    let ascending: SortedMap<_, _> = (0..500).map(|key| (key, 0)).collect();
    let mut descending: SortedMap<_, _> = (0..500).rev().map(|key| (key, 0)).collect();
    assert_eq!(ascending, descending);
    descending.insert(250, 1);
    assert_ne!(ascending, descending);
}

#[test]
fn the_sort_is_stable() {
    let mut rng = Rng::new(1);
    for len in 0..200 {
        let mut items: Vec<_> = (0..len).map(|at| (rng.below(20), at)).collect();
        let mut expected = items.clone();
        expected.sort();
        sort_by_key(&mut items, |&(key, _)| key);
        assert_eq!(items, expected);
    }
}
