//! The approximate rate limiter: a sliding-window counter that counts a request only if it fits under the limit.
//!
//! It decides on the local replica, so members can together exceed the limit by the increments in flight.

use alloc::format;
use alloc::vec::Vec;

use crate::crdt::entries::Value;
use crate::crdt::replica::{Kind, Replica};
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now};

/// A rate limiter's answer to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateVerdict {
    /// The request was admitted and counted.
    pub allowed: bool,
    /// The count in the window, including this request if it was admitted.
    pub used: u64,
    /// How much more the limit admits now.
    pub remaining: u64,
    /// The time until the request fits, unless others come first: zero if it was admitted, and [`Duration::MAX`] if its
    /// cost exceeds the limit.
    pub retry_after: Duration,
}

/// Adds `cost` to a key unless its count would exceed `limit`. Returns `E_UNSUPPORTED` unless the replica is a counter
/// with a window.
pub fn acquire(replica: &mut Replica, now: Now, key: &[u8], cost: u32, limit: u64) -> Result<RateVerdict> {
    let settings = replica.settings();
    if settings.kind != Kind::Counter || settings.window.is_zero() {
        let text = format!("this {} is no rate; open a counter with the option window", settings.kind.name());
        return Err(Error::new(Code::Unsupported, text));
    }
    // A plain `add` can make the sum negative.
    let count = replica.entries().get(key).map_or(0, |entry| entry.number_at(now.mono)).max(0).unsigned_abs();
    let used = count + u64::from(cost);
    if used > limit {
        let retry_after = time_to_expire(replica, now.mono, key, used - limit);
        return Ok(RateVerdict { allowed: false, used: count, remaining: limit.saturating_sub(count), retry_after });
    }
    if cost > 0 {
        replica.add(now, key, cost.into())?;
    }
    Ok(RateVerdict { allowed: true, used, remaining: limit - used, retry_after: Duration::ZERO })
}

/// The time until a key's count has fallen by `excess`.
fn time_to_expire(replica: &Replica, now: Instant, key: &[u8], excess: u64) -> Duration {
    let parts =
        replica.entries().get(key).into_iter().flat_map(|entry| entry.siblings()).filter(|part| part.is_shown(now));
    let mut parts: Vec<(Duration, i64)> = parts
        .filter_map(|part| {
            let Value::Number(number) = part.value else { return None };
            Some((part.ttl(now)?, number))
        })
        .collect();
    bruit_base::sorted::sort_by_key(&mut parts, |&(ttl, _)| ttl);
    let mut excess = i128::from(excess);
    for (ttl, number) in parts {
        excess -= i128::from(number);
        if excess <= 0 {
            return ttl;
        }
    }
    Duration::MAX
}
