//! The happened-before relation between two events.
//!
//! An event's causal history is its own list of predecessors plus the full version vector of its *base*, an earlier
//! event of the same writer ([`Event::back`](super::record::Event)). Retention may have removed the base, but the
//! events that only the base names precede it in the log, so they are gone too. With many writers an event may name its
//! predecessors only transitively, so the log between the two events is scanned.

use alloc::collections::BTreeMap;
use core::cmp::Ordering;
use core::ops::Range;

use super::pages::find;
use super::record::Record;
use super::store::{Found, Store, Stored};
use bruit_data::replication::version_vector::Dot;

/// Compares two events causally: `Less` if `a` happened before `b`, and `None` if they are concurrent. The inner error
/// names an event that is no longer retained. `place` returns the range of positions that contains an event.
pub fn compare(
    store: &dyn Store,
    place: &dyn Fn(Dot) -> Option<Range<u64>>,
    (a, b): (Dot, Dot),
    has_many_writers: bool,
) -> Stored<Result<Option<Ordering>, Dot>> {
    let is_kept = |dot| Ok(place(dot).map(|place| find(store, dot, place)).transpose()?.flatten().is_some());
    if let Some(missing) =
        [a, b].into_iter().map(|dot| Ok((dot, is_kept(dot)?))).find(|kept| !matches!(kept, Ok((_, true))))
    {
        return missing.map(|(dot, _)| Err(dot));
    }
    if a.writer == b.writer {
        return Ok(Ok(Some(a.seq.cmp(&b.seq))));
    }
    Ok(Ok(if has_seen(store, place, b, a)? {
        Some(Ordering::Less)
    } else if has_seen(store, place, a, b)? {
        Some(Ordering::Greater)
    } else if has_many_writers && leads_to(store, place, a, b)? {
        Some(Ordering::Less)
    } else if has_many_writers && leads_to(store, place, b, a)? {
        Some(Ordering::Greater)
    } else {
        None
    }))
}

/// Whether a chain of direct predecessors leads from `first` to `last`.
fn leads_to(store: &dyn Store, place: &dyn Fn(Dot) -> Option<Range<u64>>, first: Dot, last: Dot) -> Stored<bool> {
    let (Some(from), Some(to)) = (place(first), place(last)) else { return Ok(false) };
    // Each writer's first event on such a chain.
    let mut reached = BTreeMap::from([(first.writer, first.seq)]);
    store.read(from.start, &mut |position, found| {
        if let Found::Record(bytes) = found
            && let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(bytes)
            && event.seen.iter().any(|seen| reached.get(&seen.writer).is_some_and(|&seq| seq <= seen.seq))
        {
            reached.entry(event.dot.writer).or_insert(event.dot.seq);
        }
        position < to.end && !reached.contains_key(&last.writer)
    })?;
    Ok(reached.get(&last.writer).is_some_and(|&seq| seq <= last.seq))
}

/// Whether `event` or its base names `other` as a predecessor.
fn has_seen(store: &dyn Store, place: &dyn Fn(Dot) -> Option<Range<u64>>, event: Dot, other: Dot) -> Stored<bool> {
    let mut look_at = Some(event);
    while let Some(dot) = look_at.take() {
        let record = place(dot).map(|place| find(store, dot, place)).transpose()?.flatten();
        let Some(record) = record else { break };
        let Ok(Record::Event(found) | Record::Withheld(found)) = Record::read(&record) else { break };
        if found.seen.iter().any(|seen| seen.writer == other.writer && seen.seq >= other.seq) {
            return Ok(true);
        }
        look_at = (found.back > 0).then(|| Dot { seq: dot.seq - found.back, ..dot });
    }
    Ok(false)
}
