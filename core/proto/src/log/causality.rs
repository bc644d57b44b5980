//! Which of two events came first.
//!
//! An event says what its writer had when it wrote, together with an earlier event of the same writer that says everything
//! ([`Event::back`](super::record::Event)). That one may be cut off already. But whatever only it says was in the log before it,
//! and is cut off as well.

use core::cmp::Ordering;
use core::ops::Range;

use super::pages::find;
use super::record::Record;
use super::store::{Store, Stored};
use crate::replication::version_vector::Dot;

/// `Less`: the first event came before the second, whose writer had it. `None`: neither writer had the other's event. The error is an
/// event that is not kept. `place`: between which positions an event is.
pub fn compare(
    store: &dyn Store,
    place: &dyn Fn(Dot) -> Option<Range<u64>>,
    (a, b): (Dot, Dot),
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
    } else {
        None
    }))
}

/// Whether the writer of one event had the other when it wrote.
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
