//! The owner of an [ephemeral](crate::crdt::ephemeral) value.
//!
//! Such a value has no TTL, so its owner takes the place of [`Sibling::until`](super::Sibling::until), as a time more
//! than 400 years ahead. Other values therefore need no memory for an owner, and the index of lifetimes finds an
//! owner's values.

use serde::{Deserialize, Serialize};

use super::FOREVER;
use bruit_base::time::{Duration, Instant};

/// The top four bits of a lifetime that holds an owner.
const SHOWN: u64 = 0b1100;
const HIDDEN: u64 = 0b1101;
const BITS: u32 = 60;

/// The low bits of an opening's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(u64);

impl Owner {
    #[inline]
    pub fn new(opening: u64) -> Owner {
        Owner(opening % (1 << BITS))
    }

    #[inline]
    pub fn of(until: Instant) -> Option<Owner> {
        matches!(until.as_nanos() >> BITS, SHOWN | HIDDEN).then(|| Owner::new(until.as_nanos()))
    }

    pub fn get(self) -> u64 {
        self.0 % (1 << BITS)
    }

    pub fn lifetime(self) -> Instant {
        Instant::from_nanos(SHOWN << BITS | self.get())
    }

    pub fn hidden_lifetime(self) -> Instant {
        Instant::from_nanos(HIDDEN << BITS | self.get())
    }
}

#[inline]
pub(super) fn is_hidden(until: Instant) -> bool {
    until.as_nanos() >> BITS == HIDDEN
}

/// Whether `until` is an actual expiry time.
#[inline]
pub fn is_timed(until: Instant) -> bool {
    until.as_nanos() >> BITS < SHOWN
}

/// The expiry time for a TTL that starts now.
#[inline]
pub fn end_of(now: Instant, ttl: Option<Duration>) -> Instant {
    ttl.map(|ttl| now + ttl).filter(|&until| is_timed(until)).unwrap_or(FOREVER)
}
