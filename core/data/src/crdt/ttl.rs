//! Values with a TTL.
//!
//! Each replica hides an expired value immediately, by its own clock, because TTLs are sent as remaining time. An
//! ordinary deletion follows, from the value's writer, or from the first replica if the writer is gone.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::entries::{EXPIRED, FOREVER, Owner, Replaced, Sibling};
use super::messages::Stored;
use super::quota::Growth;
use super::replica::{Kind, Outcome, Replica};
use super::tenure::Tenure;
use crate::replication::version_vector::Dot;
use bruit_base::blob::Blob;
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Now};

pub(super) type Lifetimes = BTreeMap<(Instant, Dot), Blob>;

/// The number of expiries in one tick, so that many at once do not stall the worker. Not derived.
const EXPIRIES_PER_TICK: usize = 1024;

impl Replica {
    /// The time until a value expires, or `None` if it never does. `E_NOT_FOUND`; `E_UNSUPPORTED` unless this is a map
    /// or a set.
    pub fn ttl(&self, now: Instant, key: &[u8]) -> Result<Option<Duration>> {
        self.shown_value(now, key).map(|shown| shown.ttl(now))
    }

    /// Rewrites a key's value with a new TTL. The errors are those of [`Replica::ttl`] and [`Replica::put`].
    pub fn touch(&mut self, now: Now, key: &[u8], life: Option<Duration>) -> Result<u64> {
        let shown = self.shown_value(now.mono, key)?;
        if shown.owner().is_some() {
            return Err(Error::new(
                Code::Unsupported,
                "the value is ephemeral, so it cannot have a TTL; nothing changed",
            ));
        }
        let value = shown.value.clone();
        self.must_fit(key, value.size(), Growth::default())?;
        Ok(self.put_value(now, key, life, || value))
    }

    fn shown_value(&self, now: Instant, key: &[u8]) -> Result<&Sibling> {
        if !matches!(self.settings.kind, Kind::Map | Kind::Set) {
            return Err(Error::new(Code::Unsupported, "only a map value or a set element has a TTL; nothing changed"));
        }
        let shown = self.entries.get(key).and_then(|entry| entry.newest(now));
        shown.ok_or_else(|| Error::new(Code::NotFound, "the key does not exist here, or has expired; nothing changed"))
    }

    /// The number of keys that readers see. The clock is read only if a value has a lifetime.
    pub fn visible_len(&self, now: impl FnOnce() -> Instant) -> usize {
        let now = if self.lifetimes.is_empty() { Instant::ZERO } else { now() };
        let due = self.lifetimes.iter().take_while(|((at, _), _)| *at <= now);
        // A key vanishes with the last of its values.
        let has_vanished = |&(&end, key): &(&(Instant, Dot), &Blob)| {
            let entry = self.entries.get(key).filter(|entry| !entry.is_expired());
            let shown =
                entry.into_iter().flat_map(|entry| entry.siblings()).filter(|sibling| sibling.is_shown(EXPIRED));
            shown.map(|sibling| (sibling.until, sibling.dot)).max() == Some(end)
        };
        self.entries.len() - self.entries.expired() - due.filter(has_vanished).count()
    }

    /// Records that this process was just paused for up to `time`, so the next messages may be that old. Zero clears
    /// it.
    pub fn set_stall(&mut self, time: Duration) {
        self.stall = time;
    }

    /// Shortens the TTL in a delta that has waited in the socket. The stamp gives the delay; one longer than the stall
    /// is clock skew, and is ignored.
    pub(super) fn aged<'a>(&self, now: Now, stored: Stored<'a>) -> Stored<'a> {
        let age = || Some(stored.stamp.age(now.wall)).filter(|&age| age <= self.stall).unwrap_or_default();
        Stored { left: stored.left.map(|left| left.saturating_sub(age())), ..stored }
    }

    pub(super) fn expires(&mut self, until: Instant, dot: Dot, key: &[u8]) {
        if until < FOREVER {
            self.lifetimes.insert((until, dot), Blob::new(key));
            if let Some(owner) = Owner::of(until).filter(|&owner| owner != self.owner()) {
                self.ephemerals.on_arrival(owner, dot, key);
            }
        }
    }

    /// Expired values are hidden at once. Their writer deletes them, or the first replica if the writer is gone.
    pub(super) fn expire(&mut self, now: Now, out: &mut Outcome) {
        for _ in 0..EXPIRIES_PER_TICK {
            let Some(due) = self.lifetimes.first_entry().filter(|first| first.key().0 <= now.mono) else { return };
            let ((_, dot), key) = due.remove_entry();
            let sibling = self.entries.value(&key, dot);
            // Skip a value that was replaced, or whose TTL was extended.
            let Some(until) = sibling.map(|sibling| sibling.until).filter(|&until| until <= now.mono) else { continue };
            if until != EXPIRED {
                self.entries.set_lifetime(&key, dot, EXPIRED);
                out.changed.push(key.clone());
            }
            if !self.tenure.has(dot) && !self.peers.acks.replicas.has_peers() {
                // A loaded value was aged by the wall clock, which may be wrong. Its writer may be alive and have the
                // correct TTL.
                self.lifetimes.insert((now.mono + self.settings.patience, dot), key);
            } else if self.deletes_for(dot) && !self.is_retired() {
                self.delete_expired(now, &key, Tenure::of(dot));
            } else {
                self.lifetimes.insert((now.mono + self.settings.compare_every, dot), key);
            }
        }
    }

    /// Deletes a tenure's values at a key once all have expired. Only a counter with a window has several. Its expired
    /// parts stay until the writer's next addition or the expiry of the last part, which keeps deletions few.
    fn delete_expired(&mut self, now: Now, key: &[u8], tenure: Tenure) {
        let Some(entry) = self.entries.get(key) else { return };
        let own = || entry.siblings().filter(|sibling| Tenure::of(sibling.dot) == tenure);
        if own().all(|sibling| sibling.until <= now.mono) {
            let dots: Vec<Dot> = own().map(|sibling| sibling.dot).collect();
            self.on_expiry(key);
            self.write(now, key, Replaced::These(&dots), None);
        }
    }

    fn deletes_for(&self, dot: Dot) -> bool {
        // The member table lists openings, so an heir can be found only by name.
        let heir = self.name(dot).filter(|_| Tenure::of(dot).is_inherited());
        let is_first = || {
            let mut live = self.peers.live();
            live.all(|peer| peer.writer != dot.writer && Some(&peer.name) != heir && peer.writer > self.settings.writer)
        };
        self.tenure.has(dot) || heir == Some(&self.settings.name) || is_first()
    }
}

/// Drops the expiry timer of a replaced value. Otherwise repeated writes to a key would accumulate timers until the
/// first one fired.
pub(super) fn forget_lifetime(lifetimes: &mut Lifetimes, gone: &Sibling) {
    if gone.until < FOREVER {
        lifetimes.remove(&(gone.owner().map_or(gone.until, Owner::lifetime), gone.dot));
    }
}
