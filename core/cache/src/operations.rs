//! What each operation does to an entry.

use alloc::string::ToString;

use super::limiter;
use super::store::Entry;
use bruit_base::time::Instant;
use bruit_base::wire::cache::{Action, Operation, Outcome, Refusal, Value};

pub enum Effect {
    Nothing,
    Store(Entry),
    Remove,
}

/// Applies an operation to an entry. `version` is the version for a new value.
pub fn apply(
    now: Instant,
    operation: &Operation,
    old: Option<&Entry>,
    version: u64,
) -> Result<(Outcome, Effect), Refusal> {
    let describe = |ok, entry: Option<&Entry>| {
        let ttl = entry.and_then(|entry| entry.expires).map(|at| at.since(now));
        Outcome::new(ok, entry.map_or(0, |entry| entry.version), 0, ttl)
    };
    let store = |entry: Entry, number| {
        let mut outcome = describe(true, Some(&entry));
        outcome.number = number;
        (outcome, Effect::Store(entry))
    };
    let read = || {
        let mut outcome = describe(old.is_some(), old);
        outcome.value = old.map_or_else(Value::default, |old| old.value.clone());
        outcome
    };
    let unchanged = (describe(false, old), Effect::Nothing);
    Ok(match operation.action {
        Action::Get => (read(), Effect::Nothing),
        Action::Set { if_version: Some(wanted), .. } | Action::Delete { if_version: Some(wanted) }
            if wanted != unchanged.0.version =>
        {
            unchanged
        }
        Action::Set { ttl, .. } => {
            store(Entry { value: operation.value.clone(), version, expires: ttl.map(|ttl| now + ttl) }, 0)
        }
        // Even after a miss, because the backup may have an entry that the owner has evicted.
        Action::Delete { .. } => (describe(old.is_some(), None), Effect::Remove),
        Action::Pop => (read(), Effect::Remove),
        Action::Touch { ttl } => {
            old.map_or(unchanged, |old| store(Entry { expires: ttl.map(|ttl| now + ttl), ..old.clone() }, 0))
        }
        Action::Incr { create: false, .. } if old.is_none() => unchanged,
        Action::Incr { by, ttl, .. } => {
            let before = old.map_or(Some(0), |old| number(&old.value)).ok_or(Refusal::NotANumber)?;
            let sum = before.checked_add(by).ok_or(Refusal::Overflow)?;
            let expires = old.map_or(ttl.map(|ttl| now + ttl), |old| old.expires);
            store(Entry { value: sum.to_string().into_bytes().into(), version, expires }, sum)
        }
        Action::Acquire { cost, limit, window } => limiter::acquire(now, old, version, (cost, limit, window))?,
        _ => unreachable!("every action of the wire format is listed above"),
    })
}

fn number(value: &[u8]) -> Option<i64> {
    core::str::from_utf8(Some(value).filter(|value| value.len() <= 20)?).ok()?.parse().ok()
}
