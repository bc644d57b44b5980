//! TTLs for keys of this node's metadata: a key expires unless the application renews it.
//!
//! Only the owner writes its metadata, so it also deletes expired keys, and the deletion spreads like any other change.
//! Other members need no clock for it. If the owner dies first, its metadata goes with it.

use alloc::string::String;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::error::Result;
use bruit_base::outbox::Outbox;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now};
use bruit_gossip::membership::metadata::METADATA_MAX;
use bruit_gossip::membership::rumor::Aspect;

/// The expiry time of each key with a TTL. The map is small: metadata has at most 1,024 keys.
#[derive(Debug, Default)]
pub(in crate::engine) struct Lifetimes {
    ends: SortedMap<String, Instant>,
    /// The earliest expiry, cached because drivers ask for it after each call.
    next: Option<Instant>,
}

impl Lifetimes {
    pub fn deadline(&self) -> Option<Instant> {
        self.next
    }

    fn change(&mut self, change: impl FnOnce(&mut SortedMap<String, Instant>)) {
        change(&mut self.ends);
        self.next = self.ends.values().copied().min();
    }

    /// Clears the TTLs of keys that were overwritten or deleted.
    pub fn forget<'a>(&mut self, keys: impl Iterator<Item = &'a str>) {
        if !self.ends.is_empty() {
            self.change(|ends| keys.for_each(|key| _ = ends.remove(key)));
        }
    }
}

impl Engine {
    /// Like [`Engine::set_meta`], with a TTL: the keys that are set expire after `life`, unless they are written again.
    pub fn set_meta_for(
        &mut self,
        now: Now,
        changes: &[(&str, Option<&[u8]>)],
        life: Duration,
        out: &mut Outbox,
    ) -> Result<()> {
        self.set_meta(now, changes, out)?;
        let values = changes.iter().filter(|(_, value)| value.is_some());
        self.lifetimes.change(|ends| ends.extend(values.map(|(key, _)| ((*key).into(), now.mono + life))));
        Ok(())
    }

    /// How long ago this node learned the current value of a member's metadata key. Returns `None` if the member is not
    /// listed, or lacks the key.
    pub fn meta_age(&self, now: Instant, member: &str, key: &str) -> Option<Duration> {
        let entry = self.members.get(self.members.find_name(member)?)?;
        Some(now.since(entry.metadata.changed(key)?))
    }

    pub(in crate::engine) fn expire_metadata(&mut self, now: Now) {
        if self.lifetimes.deadline().is_none_or(|at| at > now.mono) {
            return;
        }
        let mut gone: Vec<String> = Vec::new();
        self.lifetimes.change(|ends| {
            ends.retain(|key, at| {
                let is_over = *at <= now.mono;
                if is_over {
                    gone.push(key.clone());
                }
                !is_over
            });
        });
        let changes: Vec<(&str, Option<&[u8]>)> = gone.iter().map(|key| (key.as_str(), None)).collect();
        let me = self.members.me();
        // Deletion must succeed even if `meta_max` has been lowered.
        let changed = self.change(me, |entry| entry.metadata.set(now.mono, &changes, METADATA_MAX));
        if changed.expect("a node is always in its own table") == Ok(true) {
            self.views.invalidate();
            self.spread(now, me, Aspect::Metadata);
        }
    }
}
