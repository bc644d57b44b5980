//! Confirms that an attempt is stored before its job is delivered, so that a job that kills its worker still runs out
//! of attempts.
//!
//! The jobs that one step stages form a *round*, which is named by a serial number. The member asks all live replicas
//! to store their progress, and delivers the round once a majority of the replica set has, including the coordinator.
//! If fewer are reachable, all of those must have; declared stores always need their majority. Rounds overlap, so a fast
//! consumer shares an fsync among many jobs.
//!
//! A coordinating store that may have revoked a member's jobs sends a full status before it confirms anything else. After
//! that, and in a new term, the member drops its unconfirmed jobs, because another member may have run them with the
//! same attempt.

use alloc::vec::Vec;

use super::election::{Election, Role, SILENCE};
use super::link::{HEARTBEAT, Link, Links};
use crate::mutants::Mutant;
use crate::replica::Log;
use bruit_base::sorted::sort;
use bruit_base::time::{Duration, Instant};
use bruit_data::replication::version_vector::Writer;

/// Both directions of the exchange with one replica. All numbers are serials of statuses.
#[derive(Debug, Default)]
pub struct Confirmation {
    /// The last round that the peer was asked to store, and how far it has confirmed.
    pub awaited: u64,
    confirmed: u64,
    /// When the peer was first asked, or last made progress.
    since: Instant,
    /// The last round that the peer has asked for, and how far its statuses are being stored, or are stored.
    owed: u64,
    storing: u64,
    pub stored: u64,
}

/// How many other replicas form a majority with this one.
pub fn majority(log: &Log) -> usize {
    log.peers.acks.replicas.names().count().div_ceil(2)
}

/// Whether the replicas that pass the test form a majority of the stores with this one. `None` without declared stores.
pub fn has_store_majority(log: &Log, links: &Links, counts: impl Fn(Writer, &Link) -> bool) -> Option<bool> {
    let (replicas, stores) = (&log.peers.acks.replicas, log.peers.acks.replicas.stores()?);
    Some(stores.catalog.has_majority(|seat| {
        let mut peers = replicas.live().filter_map(|peer| Some((peer, links.get(&peer.writer)?)));
        stores.is_own(seat)
            || peers.any(|(peer, link)| stores.is_from(seat, &peer.name, link.seal) && counts(peer.writer, link))
    }))
}

/// Asks the replicas to store the rounds up to `last`. Returns the serial before which all rounds are confirmed.
pub fn confirm(now: Instant, log: &Log, last: u64, election: &Election, links: &mut Links) -> u64 {
    let (mut serials, mut of_coordinator) = (Vec::new(), u64::MAX);
    for link in links.values_mut().filter(|link| link.is_live_replica()) {
        if link.confirmation.ask(now, last) {
            link.tell_by(now);
            if link.is_legacy {
                link.poll(Duration::ZERO);
            }
        }
        let Confirmation { confirmed, since, .. } = link.confirmation;
        // A store's seal changes with the epoch.
        if confirmed <= last || link.seal != 0 {
            link.poll(HEARTBEAT);
        }
        if confirmed > last || now.since(since) < SILENCE {
            serials.push(confirmed);
            of_coordinator = of_coordinator.min(if link.theirs.is_coordinator { confirmed } else { u64::MAX });
        }
    }
    sort(&mut serials);
    if log.peers.acks.replicas.stores().is_some() && !log.rules.lack(Mutant::ConfirmsAttemptsAlone) {
        let of_own = if election.role == Role::Leading { u64::MAX } else { 0 };
        // A coordinator that no longer hears this member may have revoked the jobs since it confirmed them.
        let is_in_touch = |link: &&mut Link| now.since(link.echoed_at) < HEARTBEAT * 4;
        let coordinator = election.coordinator(links).filter(is_in_touch);
        let of_coordinator = coordinator.map_or(of_own, |link| link.confirmation.confirmed);
        let is_stored = |&serial: &u64| {
            has_store_majority(log, links, |_, link| link.confirmation.confirmed >= serial) == Some(true)
        };
        return serials.into_iter().chain([u64::MAX]).rfind(is_stored).map_or(0, |serial| serial.min(of_coordinator));
    }
    serials.get(serials.len().saturating_sub(majority(log))).map_or(u64::MAX, |&serial| serial.min(of_coordinator))
}

/// Asks the other stores to save this one's progress. Returns whether a majority has.
pub fn transfer(now: Instant, log: &Log, round: u64, links: &mut Links) -> bool {
    for link in links.values_mut().filter(|link| link.is_live_replica()) {
        if link.confirmation.ask(now, round) {
            link.tell_by(now);
        }
        link.poll(HEARTBEAT);
    }
    has_store_majority(log, links, |_, link| link.confirmation.confirmed > round) != Some(false)
}

impl Confirmation {
    /// Returns whether the round is new.
    fn ask(&mut self, now: Instant, round: u64) -> bool {
        let is_new = round > self.awaited;
        if is_new && (self.confirmed > self.awaited || self.awaited == 0) {
            self.since = now;
        }
        self.awaited = self.awaited.max(round);
        is_new
    }

    pub fn on_status(&mut self, now: Instant, awaited: u64, stored: u64) {
        self.owed = awaited;
        if stored > self.confirmed {
            (self.confirmed, self.since) = (stored, now);
        }
    }

    /// Whether the peer waits for this replica's store.
    pub fn is_owed(&self) -> bool {
        self.owed > 0 && self.owed >= self.stored
    }

    pub fn begin_save(&mut self, received: u64) {
        self.storing = received;
    }

    /// Returns whether the peer must be told. After a failure, its next status asks again.
    pub fn end_save(&mut self, is_stored: bool) -> bool {
        let was_owed = self.is_owed();
        if is_stored {
            self.stored = self.storing;
        } else {
            self.owed = 0;
        }
        was_owed && is_stored
    }
}
