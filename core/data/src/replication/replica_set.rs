//! The replica set: the members over which `wait` counts a majority.
//!
//! The member table cannot serve as the set. It is empty after a restart, a joiner does not get its dead entries, and a
//! timer empties it on both sides of a partition. So each replica keeps one *seat* per member name, stores the seats
//! with its data, and merges them with those of its peers. A seat is a register that holds the member's latest opening
//! of the collection and a causal length (Yu and Rostad 2020): even means taken, odd means vacated.
//!
//! | a seat is vacated when | and not when |
//! |---|---|
//! | its member leaves, or closes the collection | its member dies, or restarts without opening the collection |
//! | an operator forgets its member | the member table drops its entry |
//! | its process has provably exited, and had no store | its address refuses connections |
//! | it has been absent for `forget_dead`, and a majority of the set answers | |
//!
//! The vacated seat of a durable log remains as a *holder*: it counts towards no majority, but its member may have
//! events that the others lack. Only an operator, or a durable replica that retains as much, releases it.
//!
//! A live member that has the collection open always takes its seat again. Any other doubt leaves a seat taken, which
//! can delay an acknowledgement but cannot make it false.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::census::{Census, Listed};
use super::holdings::Retention;
use super::version_vector::Writer;
use crate::replication::peers::ReplicaPeer;
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::mix;
use bruit_base::sorted::{SortedMap, sort_by_key};
use bruit_base::time::Instant;
use bruit_base::view::MemberState;

/// The maximum number of taken seats, so that a set fits in one message. Further replicas count while the member table
/// lists them.
pub const SEATS_MAX: usize = 2048;

/// How many vacated seats are kept for replicas that return with an old set. Not derived. A seat that was dropped too
/// early can be taken again by such a replica, and then expires like any absent one.
pub const VACATED_MAX: usize = 256;

/// A bit beside a holder's retention, which keeps [`Seat::is_missed`] across restarts.
const MISSED: u64 = 1 << 61;

/// A seat as it is sent and stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    name: String,
    run: u64,
    writer: u64,
    /// These two order the openings under one name.
    epoch: u64,
    version: u64,
    /// The causal length.
    turn: u32,
    /// The [`Retention`] of a log's replica or holder. For any other vacated seat, how many seconds it had been taken.
    tenure: u64,
}

#[derive(Debug, Default)]
pub struct ReplicaSet {
    /// All seats but this member's own.
    seats: SortedMap<NodeName, Seat>,
    taken: usize,
    digest: u64,
    /// Incremented on each change to the records.
    version: u64,
    /// The version at which a free seat was last taken.
    growth: u64,
}

#[derive(Debug)]
struct Seat {
    record: Record,
    since: Instant,
    /// The set's version when the record last changed.
    changed: u64,
    /// Since when no live run has had the collection open under this name.
    absent_since: Option<Instant>,
    /// A later run under this name that has not opened the collection.
    successor: Option<RunId>,
    /// It comes from the store, and its member has not been a live peer since.
    is_missed: bool,
}

impl Record {
    /// A listed member that has the collection open as `writer`.
    pub fn new(listed: &Listed, writer: Writer) -> Record {
        let tenure = listed.holdings.retention(writer).map_or(0, Retention::bits);
        let (name, run, writer) = (listed.name.as_str().into(), listed.run.get(), writer.get());
        Record { name, run, writer, epoch: listed.epoch.0, version: listed.version.0, turn: 0, tenure }
    }

    /// A record without an opening: not a seat, but a newcomer's note on a [holder](super::awaited). An earlier release
    /// treats it as a vacated seat that every other record supersedes.
    pub fn note(name: &NodeName, run: Option<RunId>) -> Record {
        let (name, run) = (name.as_str().into(), run.map_or(0, RunId::get));
        Record { name, run, writer: 0, epoch: 0, version: 0, turn: 1, tenure: 0 }
    }

    /// The holder's seat of a member that has closed a stored log, whose opening and retention are unknown.
    pub fn of_closer(listed: &Listed) -> Record {
        let (name, run, tenure) =
            (listed.name.as_str().into(), listed.run.get(), Retention::new(true, [u64::MAX; 5]).bits());
        Record { name, run, writer: run, epoch: listed.epoch.0, version: listed.version.0, turn: 1, tenure }
    }

    pub fn as_note(&self) -> Option<(NodeName, Option<RunId>)> {
        (self.writer == 0).then(|| NodeName::new(&self.name).ok())?.map(|name| (name, RunId::new(self.run)))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    fn is_taken(&self) -> bool {
        self.turn.is_multiple_of(2)
    }

    fn retention(&self) -> Option<Retention> {
        Retention::from_bits(self.tenure)
    }

    fn is_holder(&self) -> bool {
        !self.is_taken() && self.retention().is_some()
    }

    /// The record's contribution to the set's digest.
    fn digest(&self) -> u64 {
        if self.is_taken() { mix(self.writer) } else { u64::from(self.is_holder()) * mix(!self.writer) }
    }

    fn supersedes(&self, other: &Record) -> bool {
        if self.writer == other.writer {
            // An earlier release records no retention.
            (self.turn, self.retention().is_some()) > (other.turn, other.retention().is_some())
        } else if self.run == other.run {
            self.version > other.version
        } else {
            (self.epoch, self.run) > (other.epoch, other.run)
        }
    }
}

impl Seat {
    /// Whether the census shows that the seat's member has given it up. `is_open`: it is listed with the collection
    /// open.
    fn is_given_up(&self, listed: Option<&Listed>, is_open: bool, census: &Census) -> bool {
        let record = &self.record;
        if census.exits.iter().any(|exit| exit.run.get() == record.run && !exit.has_store) {
            return true;
        }
        let Some(listed) = listed else {
            return census.forgotten.iter().any(|&run| run.get() == record.run || Some(run) == self.successor);
        };
        let is_same_run = listed.run.get() == record.run;
        match listed.state {
            MemberState::Left => is_same_run || listed.epoch.0 > record.epoch,
            _ => is_same_run && !is_open && listed.version.0 > record.version,
        }
    }
}

impl ReplicaSet {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn growth(&self) -> u64 {
        self.growth
    }

    /// A digest that is equal on replicas whose sets have the same openings. `own` is this replica's opening.
    pub fn digest(&self, own: Writer) -> u64 {
        // Full sets may differ permanently, and must not be sent with every acknowledgement.
        if self.taken == SEATS_MAX { 0 } else { self.digest.wrapping_add(mix(own.get())) }
    }

    pub fn records(&self) -> Vec<Record> {
        self.seats.values().map(|seat| seat.record.clone()).collect()
    }

    pub fn has_others(&self) -> bool {
        self.taken > 0
    }

    /// The members of the set that are not among the live `peers`.
    pub fn missing(&self, peers: &[ReplicaPeer]) -> Vec<NodeName> {
        let is_live = |name: &NodeName| find(peers, name).is_some_and(|peer| peer.is_live);
        let seated = self.seats.iter().filter(|(name, seat)| seat.record.is_taken() && !is_live(name));
        let unseated = peers.iter().filter(|peer| !peer.is_live && !self.seats.contains_key(&peer.name));
        seated.map(|(name, _)| name).chain(unseated.map(|peer| &peer.name)).cloned().collect()
    }

    pub fn holders(&self) -> impl Iterator<Item = &NodeName> {
        self.seats.iter().filter(|(_, seat)| seat.record.is_holder()).map(|(name, _)| name)
    }

    /// Whether that member may have had the data open while this one had not.
    pub fn has_missed(&self, name: &NodeName) -> bool {
        self.seats.get(name).is_some_and(|seat| seat.is_missed)
    }

    /// Starts from the stored records.
    pub fn load(&mut self, records: Vec<Record>, me: &NodeName) {
        self.merge(Instant::ZERO, records, me);
        self.seats
            .values_mut()
            .for_each(|seat| seat.is_missed = seat.record.is_taken() || seat.record.tenure & MISSED != 0);
    }

    /// `None` for a collection, and for a member of an earlier release.
    pub fn retention(&self, name: &NodeName) -> Option<Retention> {
        self.seats.get(name)?.record.retention()
    }

    /// Whether a live run holds a seat although the member table does not show its opening yet.
    pub fn awaits_metadata(&self, census: &Census, may_answer: &dyn Fn(&Listed) -> bool) -> bool {
        let is_running = |name, seat: &Seat| {
            census
                .get(name)
                .is_some_and(|listed| listed.is_live() && listed.run.get() == seat.record.run && may_answer(listed))
        };
        self.seats.iter().any(|(name, seat)| seat.absent_since.is_some() && is_running(name, seat))
    }

    /// When the longest-absent seat became absent.
    pub fn absent_since(&self) -> Option<Instant> {
        self.seats.values().filter_map(|seat| seat.absent_since).min()
    }

    /// Applies what the member table shows. `peers`: the members that it lists with the collection open, sorted by
    /// name.
    pub fn observe(&mut self, now: Instant, peers: &[ReplicaPeer], census: &Census, is_log: bool) {
        for peer in peers {
            let Some(listed) = census.get(&peer.name) else { continue };
            let old = self.seats.get(&peer.name).map(|seat| &seat.record);
            if old.is_some_and(|old| old.is_taken() && old.writer == peer.writer.get()) {
                if let Some(seat) =
                    self.seats.get_mut(&peer.name).filter(|seat| is_log && seat.record.retention().is_none())
                {
                    seat.record.tenure = Record::new(listed, peer.writer).tenure;
                }
                continue;
            }
            let seen = Record::new(listed, peer.writer);
            let record = match old {
                None => seen,
                Some(old) if seen.supersedes(old) => seen,
                Some(old) if old.is_taken() || !peer.is_live => continue,
                Some(old) if old.writer == seen.writer => {
                    Record { turn: old.turn.wrapping_add(1), tenure: seen.tenure, ..old.clone() }
                }
                // The member table lags behind, and the next census shows the later opening.
                Some(old) if old.run == seen.run => continue,
                // This run's clock is behind its predecessor's.
                Some(old) => Record { epoch: old.epoch.saturating_add(1), ..seen },
            };
            self.put(now, peer.name.clone(), record);
        }
        let mut given_up = Vec::new();
        for (name, seat) in self.seats.iter_mut().filter(|(_, seat)| seat.record.is_taken()) {
            let (listed, peer) = (census.get(name), find(peers, name));
            if peer.is_some_and(|peer| peer.is_live) {
                (seat.absent_since, seat.is_missed) = (None, false);
            } else if seat.is_given_up(listed, peer.is_some(), census) {
                given_up.push((name.clone(), listed.is_none()));
            } else {
                seat.absent_since.get_or_insert(now);
                let successor = listed.filter(|listed| listed.epoch.0 > seat.record.epoch);
                seat.successor = successor.map(|listed| listed.run).or(seat.successor);
            }
        }
        for (name, is_forgotten) in given_up {
            self.vacate(now, &name);
            if is_forgotten {
                self.release(now, &name);
            }
        }
        let is_forgotten =
            |name: &&NodeName| census.forgotten.iter().any(|run| run.get() == self.seats[*name].record.run);
        Vec::from_iter(self.holders().filter(is_forgotten).cloned())
            .iter()
            .for_each(|name| _ = self.release(now, name));
    }

    /// Merges the records of a peer, a witness or the disk. Records with an invalid name, or with this member's, are
    /// skipped.
    pub fn merge(&mut self, now: Instant, records: Vec<Record>, me: &NodeName) {
        for record in records.into_iter().filter(|record| record.writer != 0) {
            let Some(name) = NodeName::new(&record.name).ok().filter(|name| name != me) else { continue };
            let is_news = match self.seats.get(&name) {
                Some(seat) => record.supersedes(&seat.record),
                // Otherwise two replicas would keep evicting each other's vacated seats.
                None => record.is_taken() || record.is_holder() || self.seats.len() - self.taken < VACATED_MAX,
            };
            if is_news {
                self.put(now, name, record);
            }
        }
    }

    /// Returns whether the seat was taken.
    pub fn vacate(&mut self, now: Instant, name: &NodeName) -> bool {
        let Some(seat) = self.seats.get(name).filter(|seat| seat.record.is_taken()) else { return false };
        let stored = seat.record.retention().filter(|retention| retention.is_durable());
        let stored = stored.map(|retention| retention.bits() | if seat.is_missed { MISSED } else { 0 });
        let (turn, tenure) = (seat.record.turn + 1, stored.unwrap_or(now.since(seat.since).as_secs()));
        self.put(now, name.clone(), Record { turn, tenure, ..seat.record.clone() });
        true
    }

    /// Returns whether the member was a holder.
    pub fn release(&mut self, now: Instant, name: &NodeName) -> bool {
        let Some(seat) = self.seats.get(name).filter(|seat| seat.record.is_holder()) else { return false };
        let (turn, tenure) = (seat.record.turn.saturating_add(2), now.since(seat.since).as_secs());
        self.put(now, name.clone(), Record { turn, tenure, ..seat.record.clone() });
        true
    }

    /// Vacates the seats that have been absent since `before` or longer.
    pub fn expire(&mut self, now: Instant, before: Instant) {
        let expired = self.seats.iter().filter(|(_, seat)| seat.absent_since.is_some_and(|since| since <= before));
        let names: Vec<NodeName> = expired.map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| _ = self.vacate(now, name));
    }

    fn put(&mut self, now: Instant, name: NodeName, record: Record) {
        let old = self.seats.get(&name);
        let was_taken = old.is_some_and(|old| old.record.is_taken());
        let grows = record.is_taken() && !was_taken;
        if grows && self.taken == SEATS_MAX {
            return;
        }
        self.taken = self.taken + usize::from(record.is_taken()) - usize::from(was_taken);
        self.digest = self.digest.wrapping_add(record.digest()).wrapping_sub(old.map_or(0, |old| old.record.digest()));
        self.version += 1;
        if grows {
            self.growth = self.version;
        }
        let since = old.filter(|_| !grows).map_or(now, |old| old.since);
        let is_missed = old.is_some_and(|old| old.is_missed);
        self.seats.insert(
            name,
            Seat { record, since, changed: self.version, absent_since: None, successor: None, is_missed },
        );
        if self.seats.len() - self.taken > VACATED_MAX {
            self.evict();
        }
    }

    /// Of the older half of the vacated seats, drops the one with the shortest tenure. So a stream of short-lived
    /// members does not displace the long-lived ones, which old sets are the most likely to name.
    fn evict(&mut self) {
        let mut vacated: Vec<_> = self.seats.iter().filter(|(_, seat)| !seat.record.is_taken()).collect();
        sort_by_key(&mut vacated, |(_, seat)| seat.changed);
        let shortest = vacated.iter().take(VACATED_MAX / 2).min_by_key(|(_, seat)| seat.record.tenure);
        if let Some(name) = shortest.map(|(name, _)| (*name).clone()) {
            self.seats.remove(&name);
        }
    }
}

fn find<'a>(peers: &'a [ReplicaPeer], name: &NodeName) -> Option<&'a ReplicaPeer> {
    peers.binary_search_by(|peer| peer.name.cmp(name)).ok().map(|at| &peers[at])
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use bruit_base::time::Duration;

    fn name(text: &str) -> NodeName {
        NodeName::new(text).unwrap()
    }

    fn record(name: &str, number: u64) -> Record {
        Record { name: name.into(), run: number, writer: number, epoch: number, version: 1, turn: 0, tenure: 0 }
    }

    #[test]
    fn short_lived_members_neither_grow_the_set_nor_displace_a_long_lived_one() {
        let (me, mut set, mut now) = (name("me"), ReplicaSet::default(), Instant::ZERO);
        set.merge(now, [record("server", 1)].into(), &me);
        let old = set.records();
        now = now + Duration::from_secs(3_600);
        assert!(set.vacate(now, &name("server")));
        for number in 2..3_000 {
            let script = format!("script {number}");
            set.merge(now, [record(&script, number)].into(), &me);
            assert!(set.vacate(now, &name(&script)));
        }
        assert_eq!(set.records().len(), VACATED_MAX);
        set.merge(now, old, &me);
        assert_eq!(set.missing(&[]), []);
    }

    #[test]
    fn a_peer_cannot_grow_the_set_beyond_its_bound() {
        let mut set = ReplicaSet::default();
        let records = (1..3_000).map(|number| record(&format!("n{number}"), number));
        set.merge(Instant::ZERO, records.chain([record("bad\nname", 1)]).collect(), &name("me"));
        assert_eq!(set.missing(&[]).len(), SEATS_MAX);
    }

    #[test]
    fn a_later_opening_takes_a_vacated_seat_in_either_order_of_merging() {
        let records = [Record { turn: 1, ..record("a", 1) }, record("a", 2)];
        for order in [[0, 1], [1, 0]] {
            let mut set = ReplicaSet::default();
            set.merge(Instant::ZERO, order.map(|at| records[at].clone()).into(), &name("me"));
            assert_eq!(set.missing(&[]), [name("a")]);
        }
    }
}
