//! Size limits for local writes: the key and value, the collection (`collection_bytes`), and this writer's share of it
//! (`collection_own_bytes`). The quotas never refuse a write that needs no more memory than the value that it replaces.

use alloc::format;

use super::entries::{ENTRY_WEIGHT, Entry};
use super::messages::{KEY_MAX, VALUE_MAX};
use super::replica::Replica;
use bruit_base::error::{Code, Error, Result};

/// An upper bound on the bytes that writes add to a collection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    pub all: usize,
    /// The growth of this writer's share.
    pub own: usize,
}

impl Replica {
    /// Checks a write against all limits. `before` is the growth from earlier writes in the batch.
    pub(super) fn must_fit(&self, key: &[u8], value: usize, before: Growth) -> Result<()> {
        if key.len() > KEY_MAX {
            let text = format!("the key has {} bytes: expected at most {KEY_MAX}; nothing changed", key.len());
            return Err(Error::new(Code::TooBig, text));
        }
        if value > VALUE_MAX {
            let text = format!("the value has {value} bytes: expected at most {VALUE_MAX}; nothing changed");
            return Err(Error::new(Code::TooBig, text));
        }
        let needed = key.len() + value;
        if !self.is_within_quota(before.all + needed) && self.growth(key, value).all > 0 {
            return Err(self.full());
        }
        if !self.is_within_own_quota(before.own + needed) && self.growth(key, value).own > 0 {
            return Err(self.own_share_full());
        }
        Ok(())
    }

    /// Checks the quotas for a write that replaces nothing.
    pub(super) fn check_quota(&self, needed: usize) -> Result<()> {
        match (self.is_within_quota(needed), self.is_within_own_quota(needed)) {
            (false, _) => Err(self.full()),
            (_, false) => Err(self.own_share_full()),
            _ => Ok(()),
        }
    }

    /// The growth from writing a value of `value` bytes.
    pub(super) fn growth(&self, key: &[u8], value: usize) -> Growth {
        let weight = ENTRY_WEIGHT + key.len() + value;
        let mut growth = Growth { all: weight, own: weight };
        for old in self.entries.get(key).into_iter().flat_map(Entry::siblings) {
            let more = value.saturating_sub(old.value.size());
            growth.all = growth.all.min(more);
            if self.tenure.has(old.dot) {
                growth.own = growth.own.min(more);
            }
        }
        growth
    }

    fn is_within_quota(&self, needed: usize) -> bool {
        self.bytes() + needed <= self.settings.bytes_max
    }

    fn is_within_own_quota(&self, needed: usize) -> bool {
        self.settings.own_bytes_max == 0 || self.entries.own_bytes() + needed <= self.settings.own_bytes_max
    }

    fn full(&self) -> Error {
        let (bytes, max) = (self.bytes(), self.settings.bytes_max);
        let text = format!("the collection takes {bytes} bytes of {max} (collection_bytes); nothing changed");
        Error::new(Code::Limit, text)
    }

    fn own_share_full(&self) -> Error {
        let (bytes, max) = (self.entries.own_bytes(), self.settings.own_bytes_max);
        let text = format!("this node's writes take {bytes} bytes of {max} (collection_own_bytes); nothing changed");
        Error::new(Code::Limit, text)
    }
}
