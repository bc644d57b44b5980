//! The identifiers of replicated data. They are here because member metadata lists them.

use core::fmt;
use core::num::NonZeroU64;

use serde::{Deserialize, Serialize};

/// Identifies a collection or log in messages: a hash of its kind and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectionId(pub u64);

/// The random ID of one opening of a collection by one member. A later opening reuses it only by inheriting it, so no
/// dot is ever used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Writer(NonZeroU64);

impl Writer {
    pub const MIN: Writer = Writer(NonZeroU64::MIN);

    pub fn new(id: u64) -> Option<Writer> {
        NonZeroU64::new(id).map(Writer)
    }

    pub fn get(self) -> u64 {
        self.0.get()
    }

    /// The first request number of this opening. Replies are addressed to a run, so a late reply to the previous
    /// opening must not match a request of this one. Below 2^20, to keep the varints short.
    pub fn request_base(self) -> u64 {
        self.get() % (1 << 20)
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{:04x}", self.0.get() >> 48)
    }
}
