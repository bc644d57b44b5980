//! An exact rate limiter: a sliding log of the admitted requests, stored as a cache entry.
//!
//! Requests that are close in time share a bucket, which expires with the last of them. An entry therefore stays small
//! whatever the limit, and no window ever exceeds the limit. Times are relative to the entry's expiry, so they stay
//! valid when it moves to a member with another clock.

use alloc::vec::Vec;

use super::operations::Effect;
use super::store::Entry;
use bruit_base::time::{Duration, Instant, nanos};
use bruit_base::wire::cache::{Outcome, Refusal};
use bruit_base::wire::cursor::Writer;

/// A request counts for at most 1/`BUCKETS` longer than the window. Not derived.
const BUCKETS: u32 = 100;

const MAGIC: &[u8] = b"\xfflimit1";

/// Only calls with ever shorter windows can reach this limit. The last bucket then takes all further requests.
const BUCKETS_MAX: usize = 4 * BUCKETS as usize;

/// The expiry times of a bucket's first and last request, and its total cost.
type Bucket<T> = (T, T, u32);

pub fn acquire(
    now: Instant,
    old: Option<&Entry>,
    version: u64,
    (cost, limit, window): (u32, u32, Duration),
) -> Result<(Outcome, Effect), Refusal> {
    let mut buckets = old.map_or(Some(Vec::new()), read).ok_or(Refusal::NotALimit)?;
    buckets.retain(|&(_, last, _)| now < last);
    let free = i64::from(limit) - buckets.iter().map(|&(.., cost)| i64::from(cost)).sum::<i64>();
    if cost == 0 || free < cost.into() {
        let mut lacking = i64::from(cost.max(1)) - free;
        let ok = lacking <= 0;
        let enough = buckets.iter().find(|&&(.., cost)| {
            lacking -= i64::from(cost);
            lacking <= 0
        });
        let ttl = enough.map(|&(_, last, _)| last.since(now));
        return Ok((Outcome::new(ok, 0, free.max(0), ttl), Effect::Nothing));
    }
    let (end, is_full) =
        (buckets.last().map_or(now, |&(_, last, _)| last).max(now + window), buckets.len() >= BUCKETS_MAX);
    match buckets.last_mut() {
        Some((first, last, total)) if is_full || end.since(*first) <= window / BUCKETS => {
            (*last, *total) = (end, *total + cost)
        }
        _ => buckets.push((end, end, cost)),
    }
    let (mut value, before_end) = (MAGIC.to_vec(), |at| nanos(end.since(at)));
    Writer(&mut value)
        .value(&Vec::from_iter(buckets.iter().map(|&(first, last, cost)| (before_end(first), before_end(last), cost))));
    value.shrink_to_fit();
    let outcome = Outcome::new(true, 0, free - i64::from(cost), Some(buckets[0].1.since(now)));
    Ok((outcome, Effect::Store(Entry { value: value.into(), version, expires: Some(end) })))
}

fn read(entry: &Entry) -> Option<Vec<Bucket<Instant>>> {
    let bytes = entry.value.strip_prefix(MAGIC).filter(|bytes| bytes.len() <= 32 * BUCKETS_MAX)?;
    let (stored, end): (Vec<Bucket<u64>>, _) = (postcard::from_bytes(bytes).ok()?, entry.expires?);
    let time = |before| end - Duration::from_nanos(before);
    Some(stored.into_iter().map(|(first, last, cost)| (time(first), time(last), cost)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_window_exceeds_the_limit_and_a_refusal_says_when_to_retry() {
        let (limit, window) = (500, Duration::from_secs(1));
        let (mut entry, mut admitted) = (None, Vec::new());
        for now in (0..10_000).map(|i| Instant::from_nanos(i * 1_000_000)) {
            let ask = |at| acquire(at, entry.as_ref(), 1, (1, limit, window)).unwrap();
            match ask(now) {
                (_, Effect::Store(new)) => {
                    entry = Some(new);
                    admitted.push(now);
                }
                (refused, _) => {
                    let retry = now + refused.ttl.unwrap();
                    assert!(ask(retry).0.ok && !ask(retry - Duration::from_nanos(1)).0.ok);
                }
            }
        }
        assert!(admitted.windows(501).all(|run| run[500].since(run[0]) >= window));
        assert_eq!(admitted.len(), 5000);
    }
}
