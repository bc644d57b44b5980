//! The limits of the state machine.
//!
//! All voters must refuse the same commands, so the limits are replicated [`Settings`]. A group has none while one of
//! its voters speaks protocol 2, and then applies that protocol's single budget.

use super::history::History;
use super::keyspace::{Usage, WEIGHT};
use super::{Client, Machine};
use bruit_base::sorted::SortedMap;
use bruit_base::time::Duration;
use bruit_base::wire::agreement::{CLAIMS_MAX, Expiry, LIST_MAX, Settings, WRITE_MAX_V2, Write};

/// Protocol 2: the maximum [`Usage::weight`].
const WEIGHT_MAX_V2: usize = 1 << 20;

/// The number of tombstones kept, so that a client that was briefly offline receives only the changes. Not derived.
const TOMBSTONES_MAX: usize = 64 << 10;
const TOMBSTONES_MAX_V2: usize = 1024;

/// The maximum number of claims in all sessions. One member cannot use them all.
const ALL_CLAIMS_MAX: usize = 2 * CLAIMS_MAX;

/// The maximum number of ephemeral values. One command may have to delete them all.
const EPHEMERALS_MAX: usize = CLAIMS_MAX;

/// bruit's own keys: the voters, and the cuts of logs in total order.
const SYSTEM_PREFIXES: [&[u8]; 2] = [b"\0", b"\x09bruit/log"];

/// The number of keys and bytes by which system keys may exceed the limits. Not derived.
const RESERVE: (u64, u64) = (4096, 16 << 20);

pub(super) fn is_system(key: &[u8]) -> bool {
    SYSTEM_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

impl Machine {
    pub(super) fn configure(&mut self, settings: Option<Settings>) {
        if settings.is_some() || self.fits_protocol_2() {
            match (self.settings, settings) {
                (_, None) => (self.lifetimes, self.history) = Default::default(),
                (None, Some(_)) => self.history = History::new(self.last, self.keys.iter_from(&[]).next().is_none()),
                (Some(_), Some(settings)) => self.history.compact(settings.max_history),
            }
            self.settings = settings;
            self.lease = settings.map_or(self.lease, |settings| Duration::from_millis(settings.lease_ms.into()));
            self.trim_tombstones();
        }
    }

    /// Whether a voter of protocol 2 could hold this state.
    pub fn fits_protocol_2(&self) -> bool {
        let Usage { keys, claims, .. } = self.usage();
        let live = || self.keys.iter_from(&[]).filter(|(_, item)| !item.is_gone()).map(|(key, item)| item.usage(key));
        (keys + claims) * WEIGHT <= WEIGHT_MAX_V2
            && self.lifetimes.is_empty()
            && self.clients.values().all(|client| client.lease == self.lease && client.claims.len() <= LIST_MAX)
            && live().all(|usage| usage.bytes <= WRITE_MAX_V2)
            && live().map(|usage| usage.weight).sum::<usize>() <= WEIGHT_MAX_V2
    }

    pub(super) fn trim_tombstones(&mut self) {
        self.keys.trim_tombstones(if self.settings.is_some() { TOMBSTONES_MAX } else { TOMBSTONES_MAX_V2 });
    }

    /// Writes that do not grow the state always fit, even after the limits were lowered.
    pub(super) fn has_room_for_writes(&self, writes: &[Write]) -> bool {
        let before = self.usage();
        let Some(settings) = self.settings else {
            let more: usize =
                writes.iter().filter(|write| write.value.is_some()).map(|write| WEIGHT + write.size()).sum();
            return more == 0 || before.weight + more <= WEIGHT_MAX_V2;
        };
        let is_new_ephemeral =
            |write: &&Write| write.expiry == Some(Expiry::Session) && !self.lifetimes.is_ephemeral(&write.key);
        if self.lifetimes.ephemerals() + writes.iter().filter(is_new_ephemeral).count() > EPHEMERALS_MAX {
            return false;
        }
        let reserve = if writes.iter().all(|write| is_system(&write.key)) { RESERVE } else { (0, 0) };
        let fits = |keys: usize, bytes: usize| {
            (keys <= before.keys || keys as u64 <= settings.max_keys.saturating_add(reserve.0))
                && (bytes <= before.bytes || bytes as u64 <= settings.max_bytes.saturating_add(reserve.1))
        };
        if fits(before.keys + writes.len(), before.bytes + writes.iter().map(Write::size).sum::<usize>()) {
            return true;
        }
        let (mut keys, mut bytes) = (before.keys, before.bytes);
        // The last write of a key wins.
        for (key, write) in writes.iter().map(|write| (&write.key, write)).collect::<SortedMap<_, _>>() {
            let old = self.keys.get(key).map(|item| item.usage(key)).unwrap_or_default();
            let new = usize::from(write.value.is_some());
            (keys, bytes) = (keys + new - old.keys, bytes + new * write.size() - old.bytes);
        }
        fits(keys, bytes)
    }

    pub(super) fn has_room_for_claim(&self, client: &Client, key: &[u8]) -> bool {
        match self.settings {
            Some(_) => {
                client.claims.len() < CLAIMS_MAX && self.usage().claims + self.lifetimes.permits() < ALL_CLAIMS_MAX
            }
            None => client.claims.len() < LIST_MAX && self.usage().weight + key.len() + 2 * WEIGHT <= WEIGHT_MAX_V2,
        }
    }
}
