//! Ephemeral values, which last as long as the opening that wrote them.
//!
//! | the member table lists the owner as | its values are |
//! |---|---|
//! | alive or suspect | shown |
//! | dead | hidden |
//! | exited, or not at all: it has left, closed, restarted or been forgotten | hidden, and deleted after a grace period |
//!
//! Only the owner's application replaces or deletes such a value. An owner that finds one missing therefore knows that
//! it was presumed gone, and writes the value again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::entries::{Entry, Owner, Replaced, Value};
use super::mutants::Mutant;
use super::replica::{Outcome, Replica};
use crate::replication::version_vector::{Dot, Writer};
use bruit_base::blob::Blob;
use bruit_base::id::NodeName;
use bruit_base::time::{Instant, Now};

/// How long a value may precede its owner's metadata, and the grace period, in units of `patience`. Not derived.
const METADATA_LAG: u32 = 10;
const GRACE: u32 = 15;

#[derive(Debug, Default)]
pub(super) struct Ephemerals {
    own: BTreeMap<Blob, Value>,
    owners: BTreeMap<Owner, Presence>,
    /// The values of other owners that this step has added, all of them shown.
    arrived: Vec<(Owner, Dot, Blob)>,
    deadline: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Live,
    /// It has just written, and the member table does not show its opening yet.
    Expected {
        until: Instant,
    },
    Dead,
    Gone {
        drop_at: Instant,
    },
}

impl Presence {
    fn is_shown(self) -> bool {
        matches!(self, Presence::Live | Presence::Expected { .. })
    }

    fn deadline(self) -> Option<Instant> {
        match self {
            Presence::Expected { until: at } | Presence::Gone { drop_at: at } => Some(at),
            Presence::Live | Presence::Dead => None,
        }
    }
}

impl Ephemerals {
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub fn on_arrival(&mut self, owner: Owner, dot: Dot, key: &[u8]) {
        self.arrived.push((owner, dot, Blob::new(key)));
    }

    /// Stops restoring a key that the application has overwritten or deleted.
    #[inline]
    pub fn release(&mut self, key: &[u8]) {
        if !self.own.is_empty() {
            self.own.remove(key);
        }
    }

    fn set(&mut self, owner: Owner, presence: Presence) {
        self.owners.insert(owner, presence);
        self.deadline = self.deadline.into_iter().chain(presence.deadline()).min();
    }
}

impl Replica {
    #[inline]
    pub fn owner(&self) -> Owner {
        Owner::new(self.settings.writer.get())
    }

    pub(super) fn put_ephemeral(&mut self, now: Now, key: &[u8], value: Value) -> u64 {
        let until = self.owner().lifetime();
        self.ephemerals.own.insert(Blob::new(key), value.clone());
        let number = self.write(now, key, Replaced::Of(self.tenure), Some((until, value)));
        self.expires(until, self.tenure.dot(number), key);
        number
    }

    /// Whether any value is not ephemeral.
    pub fn has_lasting_values(&self) -> bool {
        self.entries.after(None).flat_map(Entry::siblings).any(|value| value.owner().is_none())
    }

    /// Deletes this opening's ephemeral values, because it is about to end.
    pub(super) fn withdraw_ephemerals(&mut self, now: Now) {
        if self.is_retired() {
            return;
        }
        for key in core::mem::take(&mut self.ephemerals.own).into_keys() {
            self.write(now, &key, Replaced::Of(self.tenure), None);
            self.is_send_due = true;
        }
    }

    /// Rewrites this opening's ephemeral values that other replicas have deleted.
    pub(super) fn restore_ephemerals(&mut self, now: Now, out: &Outcome) {
        if self.ephemerals.own.is_empty() || self.is_retired() || self.rules.lack(Mutant::ForgetsEphemerals) {
            return;
        }
        for key in &out.changed {
            let is_there =
                self.entries.get(key).into_iter().flat_map(Entry::siblings).any(|one| self.tenure.has(one.dot));
            if let Some(value) = self.ephemerals.own.get(key).filter(|_| !is_there).cloned() {
                self.put_ephemeral(now, key, value);
                self.is_send_due = true;
            }
        }
    }

    /// Hides the new values of absent owners. `author`: the member whose delta has brought them.
    pub(super) fn admit_ephemerals(&mut self, now: Instant, author: Option<&NodeName>) {
        for (owner, dot, key) in core::mem::take(&mut self.ephemerals.arrived) {
            if !self.ephemerals.owners.contains_key(&owner) {
                let listed = author.and_then(|author| self.peers.acks.replicas.census()?.get(author));
                let is_expected = author.is_some() && listed.is_none_or(|listed| listed.is_live());
                let until = now + self.settings.patience * METADATA_LAG * u32::from(is_expected);
                self.ephemerals.set(owner, self.presence(now, owner, Presence::Expected { until }));
            }
            if !self.ephemerals.owners[&owner].is_shown() {
                self.entries.set_lifetime(&key, dot, owner.hidden_lifetime());
            }
        }
    }

    /// Call it when the members have changed, and at the deadline.
    pub(super) fn review_owners(&mut self, now: Now, out: &mut Outcome) {
        self.ephemerals.deadline = None;
        for (owner, before) in core::mem::take(&mut self.ephemerals.owners) {
            let presence = self.presence(now.mono, owner, before);
            let is_over = presence.deadline().is_some_and(|at| at <= now.mono);
            let has_changed = is_over || presence.is_shown() != before.is_shown();
            let values = self.values_of(owner).take_while(|_| has_changed);
            for (dot, key) in values.map(|(dot, key)| (dot, key.clone())).collect::<Vec<_>>() {
                if !is_over {
                    let until = if presence.is_shown() { owner.lifetime() } else { owner.hidden_lifetime() };
                    self.entries.set_lifetime(&key, dot, until);
                    out.changed.push(key);
                } else if !self.is_retired() {
                    self.write(now, &key, Replaced::These(&[dot]), None);
                    self.is_send_due = true;
                }
            }
            if !is_over && self.values_of(owner).next().is_some() {
                self.ephemerals.set(owner, presence);
            }
        }
    }

    fn values_of(&self, owner: Owner) -> impl Iterator<Item = (Dot, &Blob)> {
        let all = self.lifetimes.range((owner.lifetime(), Dot { writer: Writer::MIN, seq: 0 })..);
        all.take_while(move |((until, _), _)| *until == owner.lifetime()).map(|(&(_, dot), key)| (dot, key))
    }

    fn presence(&self, now: Instant, owner: Owner, before: Presence) -> Presence {
        let replicas = &self.peers.acks.replicas;
        let has_exited = |run| replicas.census().is_some_and(|census| census.exits.iter().any(|exit| exit.run == run));
        match (replicas.peers().iter().find(|peer| Owner::new(peer.writer.get()) == owner), before) {
            (Some(peer), _) if !has_exited(peer.run) => {
                if peer.is_live || self.rules.lack(Mutant::ShowsDeadOwners) {
                    Presence::Live
                } else {
                    Presence::Dead
                }
            }
            (None, Presence::Expected { until }) if now < until => before,
            (_, Presence::Gone { .. }) => before,
            // A replica that has not reached the others knows nothing about the owner.
            _ if !replicas.has_peers() || replicas.is_cut_off() => Presence::Dead,
            _ => {
                // Replicas take turns, so that usually only one deletes.
                let rank = replicas.live().take_while(|peer| peer.name < self.settings.name).count() as u32;
                Presence::Gone { drop_at: now + self.settings.patience * (GRACE + rank) }
            }
        }
    }
}
