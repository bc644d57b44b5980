//! One member's replica of a collection: local writes, remote deltas, and reads.
//!
//! Delta-state CRDTs (Almeida, Shoker and Baquero, Journal of Parallel and Distributed Computing 111, 2018), with the
//! observed-remove semantics of Shapiro et al. (2011). In every kind, a write gets a dot and lists the dots of the
//! values that it replaces. So the state depends only on the set of applied writes, not on their order.
//!
//! | kind | a write replaces | shown |
//! |---|---|---|
//! | map | all values of the key that its writer sees | the value with the highest stamp |
//! | set | the same; a removal replaces them by nothing | the element is in the set if any value is left |
//! | counter | its writer's own part | the sum of all parts (with a window: `window`) |
//! | text | all values of a few characters that its writer sees | what was typed and not deleted (`text`) |
//!
//! Each writer's writes travel as contiguous deltas. A delta waits for its causal dependencies, and `anti_entropy`
//! recovers lost ones.
//!
//! This module does no I/O, never blocks and reads no clock. [`Outcome`] carries the messages to send and the changed
//! keys.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::anti_entropy::Pulls;
use super::apply::Waiting;
use super::clock::{HybridClock, Stamp};
use super::early::Early;
use super::entries::{Entries, Entry, Owner, Sibling, Value, is_timed};
use super::ephemeral::Ephemerals;
use super::exchange::Ended;
use super::journal;
use super::knowledge::Knowledge;
use super::messages::{self, CollectionId, Message, Raw, Stored};
use super::mutants::Rules;
use super::orphans::Orphans;
use super::tenure::{Names, Tenure};
use super::text::order::{Edit, Text};
use super::ttl::Lifetimes;
use super::window::ends_at;
use super::write::{Superseded, Unsent};
use super::writer_ids::Succession;
use crate::replication::acks::Acks;
use crate::replication::anti_entropy::AntiEntropy;
use crate::replication::peers::{Copies, Peers};
pub use crate::replication::peers::{Outgoing, ReplicaPeer};
use crate::replication::survey;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::blob::Blob;
use bruit_base::id::{NodeName, RunId};
use bruit_base::rng::Rng;
use bruit_base::sorted::{SortedMap, sort_by_key};
use bruit_base::time::{Duration, Instant, Now, earliest};

/// The memory overhead of an additional sibling, and of a past writer's version vector entry and name.
const SIBLING_WEIGHT: usize = 64;
const WRITER_WEIGHT: usize = 96;

/// The CRDT type of a collection. The C API uses the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u32)]
#[non_exhaustive]
pub enum Kind {
    Map = 1,
    Set = 2,
    Counter = 3,
    Text = 6,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub id: CollectionId,
    pub kind: Kind,
    /// Identifies this opening. It is also its writer id, unless it inherits another.
    pub writer: Writer,
    pub name: NodeName,
    /// For counters, the sliding window, or zero for none. See `window`.
    pub window: Duration,
    /// The memory limit for the entries, beyond which writes are refused.
    pub bytes_max: usize,
    /// The memory limit for this opening's values, or 0 if only `bytes_max` applies.
    pub own_bytes_max: usize,
    /// How long to wait for broadcasts in flight before fetching missing writes.
    pub patience: Duration,
    /// The delay of the anti-entropy round after a change, and the interval between rounds otherwise.
    pub compare_soon: Duration,
    pub compare_every: Duration,
    /// Target page size in bytes.
    pub page: usize,
    /// The minimum number of entries per fingerprinted range.
    pub range: usize,
}

/// The output of one call.
#[derive(Debug, Default)]
pub struct Outcome {
    pub outgoing: Vec<Outgoing>,
    /// Keys whose value may have changed, possibly with duplicates. Excludes local writes.
    pub changed: Vec<Blob>,
    /// The remote edits to a text, in order.
    pub edits: Vec<Edit>,
    /// Waits that have ended: enough replicas have the write.
    pub confirmed: Vec<u64>,
    /// Completed anti-entropy exchanges.
    pub exchanged: Vec<Ended>,
}

/// Counters for metrics and tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub deltas_in: u64,
    pub deltas_known: u64,
    pub deltas_waited: u64,
    pub deltas_dropped: u64,
    pub malformed: u64,
    pub unknown: u64,
    pub compared: u64,
    pub pages: u64,
    pub pages_late: u64,
    pub diverged: u64,
    /// The number of values that anti-entropy has added or removed.
    pub taken_over: u64,
}

/// The result of a read: one value, or a counter's sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub key: Blob,
    pub value: Value,
    /// The value's stamp. A later write has a higher one.
    pub stamp: Stamp,
    pub dot: Dot,
}

#[derive(Debug)]
pub struct Replica {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub(super) entries: Entries,
    /// Empty for other kinds.
    pub(super) text: Text,
    pub(super) known: Knowledge,
    pub(super) orphans: Orphans,
    pub clock: HybridClock,
    pub(super) tenure: Tenure,
    pub(super) succession: Succession,
    /// The keys at which a counter has both own and inherited parts.
    pub(super) unfolded: BTreeSet<Blob>,
    pub(super) early: Early,
    pub(super) ephemerals: Ephemerals,
    /// The replica itself has made or released writes, which no caller will send.
    pub(super) is_send_due: bool,
    /// The number of the next local write.
    pub(super) next: u64,
    /// Local writes before this number are final, and may have been sent. Later ones may still change in place.
    pub(super) sealed: u64,
    /// Local writes before this number may survive a crash without having been sent.
    pub(super) stored: u64,
    pub(super) superseded: BTreeMap<u64, Superseded>,
    /// The number of the first unsent local write.
    pub(super) first_unsent: u64,
    pub(super) unsent: VecDeque<Unsent>,
    /// The length of `unsent` at which overwritten writes are pruned from it.
    pub(super) tidy_at: usize,
    /// Deltas that await a causal dependency, keyed by its dot.
    pub(super) waiting: SortedMap<(Dot, u64), Waiting>,
    pub(super) waiting_bytes: usize,
    /// When values expire, or are rechecked because their writer should have deleted them.
    pub(super) lifetimes: Lifetimes,
    pub(super) stall: Duration,
    pub(super) names: Names,
    pub peers: Peers,
    pub(super) repair: AntiEntropy,
    pub(super) pulls: Pulls,
    pub(super) counts: Counts,
    pub(super) attachment: Vec<u8>,
    pub journal_rules: journal::Rules,
    pub rules: Rules,
}

impl Replica {
    pub fn new(settings: Settings, seed: u64) -> Replica {
        let (tenure, mut names) = (Tenure::first(settings.writer), Names::default());
        names.learn(tenure, &settings.name);
        let mut peers = Peers::new(settings.id, settings.writer, settings.patience);
        peers.acks.await_origin();
        Replica {
            rng: Rng::new(seed),
            entries: Entries::of(tenure),
            text: Text::default(),
            known: Knowledge::default(),
            orphans: Orphans::default(),
            clock: HybridClock::default(),
            tenure,
            succession: Succession::new(&settings),
            unfolded: BTreeSet::new(),
            early: Early::default(),
            ephemerals: Ephemerals::default(),
            is_send_due: false,
            next: 1,
            sealed: 1,
            stored: 1,
            superseded: BTreeMap::new(),
            first_unsent: 1,
            unsent: VecDeque::new(),
            tidy_at: 1024,
            waiting: SortedMap::new(),
            waiting_bytes: 0,
            lifetimes: Lifetimes::new(),
            stall: Duration::ZERO,
            names,
            peers,
            repair: AntiEntropy::new(settings.id, settings.patience, settings.compare_every),
            pulls: Pulls::new(&settings),
            counts: Counts::default(),
            attachment: Vec::new(),
            journal_rules: Default::default(),
            rules: Rules::default(),
            settings,
        }
    }

    // --- reading ---

    pub fn get(&self, now: Instant, key: &[u8]) -> Option<Item> {
        self.item(now, self.entries.get(key)?)
    }

    /// All items whose keys start with a prefix, in key order.
    pub fn list<'a>(&'a self, now: Instant, prefix: &'a [u8]) -> impl Iterator<Item = Item> + 'a {
        self.entries.with_prefix(prefix).filter_map(move |entry| self.item(now, entry))
    }

    /// A key's concurrent values (siblings), newest first.
    pub fn siblings(&self, now: Instant, key: &[u8]) -> Vec<Item> {
        let Some(entry) = self.entries.get(key) else { return Vec::new() };
        let live = entry.siblings().filter(|sibling| sibling.is_shown(now));
        let mut items: Vec<Item> = live.map(|sibling| item(entry, sibling, sibling.value.clone())).collect();
        sort_by_key(&mut items, |item| core::cmp::Reverse((item.stamp, item.dot)));
        items
    }

    fn item(&self, now: Instant, entry: &Entry) -> Option<Item> {
        let newest = entry.newest(now)?;
        let value = match self.settings.kind {
            Kind::Counter if self.settings.window.is_zero() => Value::Number(entry.number()),
            Kind::Counter => Value::Number(entry.number_at(now)),
            Kind::Map | Kind::Set | Kind::Text => newest.value.clone(),
        };
        Some(item(entry, newest, value))
    }

    /// The number of keys, including expired ones that are not deleted yet.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The approximate memory usage of the entries and past writers, in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        let past_writers = self.known.common().len().saturating_sub(self.peers.acks.replicas.peers().len() + 1);
        self.entries.bytes()
            + self.entries.proofs.bytes()
            + (self.entries.values() - self.len()) * SIBLING_WEIGHT
            + past_writers * WRITER_WEIGHT
    }

    /// All entries, including siblings.
    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    /// The version vectors of the applied writes.
    pub fn known(&self) -> &Knowledge {
        &self.known
    }

    /// The name of the member that made a write.
    #[inline]
    pub fn name(&self, dot: Dot) -> Option<&NodeName> {
        self.names.get(Tenure::of(dot))
    }

    /// Provisional until the first write is sent.
    pub fn tenure(&self) -> Tenure {
        self.tenure
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn writer(&self) -> Writer {
        self.settings.writer
    }

    pub fn counts(&self) -> Counts {
        Counts { compared: self.repair.compared, ..self.counts }
    }

    /// An opaque record that is saved and loaded with the entries, and never replicated. Empty if there is none.
    pub fn attachment(&self) -> &[u8] {
        &self.attachment
    }

    /// Replaces the attachment, which may be up to 4 MiB.
    pub fn set_attachment(&mut self, attachment: Vec<u8>) {
        self.attachment = attachment;
    }

    // --- incoming messages ---

    /// Handles a broadcast or a direct message from another replica. Send the unsent writes first: others must learn of
    /// a write from its delta, so a replica with unsent writes answers no comparison.
    pub fn receive(&mut self, now: Now, from: (RunId, &NodeName), bytes: &[u8], out: &mut Outcome) {
        let (run, name) = from;
        self.write_text();
        self.peers.acks.replicas.on_message();
        match Message::read(bytes) {
            _ if survey::is_message(bytes) => {
                self.counts.malformed +=
                    u64::from(self.peers.survey.receive(from, bytes, self.known.common()).is_err());
            }
            Err(_) => self.counts.malformed += 1,
            Ok(None) => self.counts.unknown += 1,
            Ok(Some(Message::Delta(delta))) if !self.accepts_delta(from, &delta) => {}
            Ok(Some(Message::Delta(delta))) => self.on_delta(now, name, bytes, &delta, out),
            Ok(Some(Message::Compare(compare))) => self.on_compare(now, run, &compare, out),
            Ok(Some(Message::Pull(pull))) => self.on_pull(now, run, bytes, &pull, out),
            Ok(Some(Message::Fragment(fragment))) => self.on_fragment(now, (run, name), fragment, out),
            Ok(Some(Message::Tombstones(keys))) => {
                keys.iter().for_each(|(key, dots)| self.on_tombstones(now, key, dots, out))
            }
            Ok(Some(Message::Busy)) => self.repair.on_busy(now, (run, name), &mut self.peers),
            Ok(Some(Message::Succession(notice))) => self.on_notice(run, notice, out),
            Ok(Some(Message::Page(page))) => self.on_page(now, (run, name), &page, out),
            Ok(Some(message @ (Message::Ask(..) | Message::Have(..) | Message::Listed(_)))) => {
                match self.peers.acks.receive(now, run, message.for_acks(), self.known.common(), &mut out.outgoing) {
                    Ok(heard) => self.follow_acks(now, Some(run), heard, out),
                    Err(_) => self.counts.malformed += 1,
                }
            }
        }
        self.end_step(now, messages::is_delta(bytes).then_some(name), out);
    }

    /// Runs the follow-up work after any input. `author` is the sender, if the input was a delta.
    pub(super) fn end_step(&mut self, now: Now, author: Option<&NodeName>, out: &mut Outcome) {
        if self.acks().replicas.stores().is_some() {
            self.follow_survey(now, out);
        }
        self.admit_ephemerals(now.mono, author);
        self.replay_tail(now, out);
        self.restore_ephemerals(now, out);
        self.apply_intents(now, out);
        if self.settings.kind == Kind::Text {
            self.edit_text(out);
        }
        self.advance_succession(now, out);
        self.begin_folding_if_synced(now);
        self.pull_after_claim(now, out);
        self.names.prune(&self.entries, self.tenure);
        self.save_replica_set();
    }

    // --- time and members ---

    /// Sets the other members that have the collection open, sorted by name. Until the first call, this replica cannot
    /// tell whether it is alone.
    pub fn set_peers(&mut self, now: Now, peers: Vec<ReplicaPeer>, out: &mut Outcome) {
        let had_live = self.peers.live().next().is_some();
        let heard = self.peers.set_peers(now, peers);
        self.follow_acks(now, None, heard, out);
        self.review_owners(now, out);
        if !had_live || self.peers.live().next().is_none() {
            self.meet_others(now, out);
        } else if self.peers.unasked_source().is_some() {
            self.repair.compare_by(now.mono);
        }
        out.outgoing.extend(self.repair.take_cancel(&self.peers));
        self.end_step(now, None, out);
    }

    /// Waits until `copies` others have the local writes up to `seq`. Returns the id that [`Outcome::confirmed`] will
    /// report, or `None` if they already have them.
    pub fn wait(&mut self, now: Now, seq: u64, copies: Copies, out: &mut Outcome) -> Option<u64> {
        self.peers.acks.wait(now, seq, copies, &mut out.outgoing)
    }

    pub fn stop_waiting(&mut self, id: u64) {
        self.peers.acks.stop_waiting(id);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let expires = self.lifetimes.first_key_value().map(|(&(at, _), _)| at).filter(|&at| is_timed(at));
        let own = earliest([self.succession.deadline(), self.ephemerals.deadline(), self.intents_deadline()]);
        earliest([expires, own, self.repair.deadline(), self.pulls.deadline(), self.peers.deadline()])
    }

    /// Whether the driver must send the unsent writes and call [`Replica::tick`] now.
    pub fn is_due(&self) -> bool {
        self.is_send_due || self.must_begin_hold() || self.pulls.has_deferred() && !self.has_unsent()
    }

    pub fn tick(&mut self, now: Now, out: &mut Outcome) {
        self.is_send_due = false;
        self.expire(now, out);
        if self.ephemerals.deadline().is_some_and(|at| at <= now.mono) {
            self.review_owners(now, out);
        }
        self.repair_tick(now, out);
        self.exchange_tick(now, out);
        let heard = self.peers.acks.tick(now, &mut out.outgoing);
        self.follow_acks(now, None, heard, out);
        self.end_step(now, None, out);
    }

    // --- the replica set ---

    pub fn acks(&self) -> &Acks {
        &self.peers.acks
    }

    pub fn acks_mut(&mut self) -> &mut Acks {
        &mut self.peers.acks
    }

    /// Restores the stored replica set. Call it after loading. Returns `false` if the record is unreadable.
    pub fn resume_replica_set(&mut self) -> bool {
        let (stored, has_data) = (self.attachment().to_vec(), !self.known.common().is_empty());
        self.peers.acks.inherit(self.known.common());
        self.peers.resume(&stored, has_data, &self.settings.name)
    }

    /// See [`Acks::on_set_stored`].
    pub fn on_set_stored(&mut self, growth: u64, out: &mut Outcome) {
        out.confirmed.extend(self.peers.acks.on_set_stored(growth, self.known.common(), &mut out.outgoing));
    }

    /// See [`Acks::on_synced`].
    pub fn on_synced(&mut self, synced: VersionVector, out: &mut Outcome) {
        out.confirmed.extend(self.peers.acks.on_synced(synced, self.known.common(), &mut out.outgoing));
    }

    /// The names under which earlier openings and other members have written, as far as they are known.
    pub fn writer_names(&self) -> impl Iterator<Item = &NodeName> {
        self.names.iter().filter(|(tenure, _)| *tenure != self.tenure).map(|(_, name)| name)
    }

    /// See [`Acks::forget`]. Returns whether the member was in the replica set.
    pub fn forget(&mut self, now: Now, name: &NodeName, out: &mut Outcome) -> bool {
        let confirmed = self.peers.acks.forget(now, name, &mut out.outgoing);
        self.save_replica_set();
        confirmed.map(|confirmed| out.confirmed.extend(confirmed)).is_some()
    }

    /// See [`Acks::hand_over`].
    pub fn hand_over(&mut self, now: Now, until: Instant, out: &mut Outcome) {
        self.withdraw_ephemerals(now);
        let own = self.last_write();
        self.peers.acks.hand_over(now, until, own, self.known.common());
        self.end_step(now, None, out);
    }

    pub fn save_replica_set(&mut self) {
        if let Some(record) = self.peers.take_unsaved() {
            self.set_attachment(record);
        }
    }
}

impl Kind {
    pub fn of_number(number: u32) -> Option<Kind> {
        [Kind::Map, Kind::Set, Kind::Counter, Kind::Text].into_iter().find(|&kind| kind as u32 == number)
    }

    pub fn name(self) -> &'static str {
        match self {
            Kind::Map => "map",
            Kind::Set => "set",
            Kind::Counter => "counter",
            Kind::Text => "text",
        }
    }

    /// Whether the value is valid for this kind of collection.
    pub(super) fn takes(self, stored: &Stored<'_>) -> bool {
        match self {
            Kind::Map => matches!(stored.value, Raw::Bytes(_)),
            Kind::Set => matches!(stored.value, Raw::Number(_)),
            Kind::Counter => matches!(stored.value, Raw::Number(_)) && stored.owner.is_none(),
            Kind::Text => matches!(stored.value, Raw::Bytes(_)) && stored.left.is_none() && stored.owner.is_none(),
        }
    }
}

fn item(entry: &Entry, sibling: &Sibling, value: Value) -> Item {
    Item { key: entry.key.clone(), value, stamp: sibling.stamp, dot: sibling.dot }
}

/// Converts a value to its wire form.
pub(super) fn stored(sibling: &Sibling, now: Instant) -> Stored<'_> {
    let value = match &sibling.value {
        Value::Bytes(bytes) => Raw::Bytes(bytes),
        Value::Number(number) => Raw::Number(*number),
    };
    Stored { stamp: sibling.stamp, left: sibling.ttl(now), value, owner: sibling.owner() }
}

/// Converts a value from its wire form. `window` is the collection's.
pub(super) fn sibling(dot: Dot, stored: &Stored<'_>, window: Duration, now: Instant) -> Sibling {
    let value = match stored.value {
        Raw::Bytes(bytes) => Value::Bytes(Blob::new(bytes)),
        Raw::Number(number) => Value::Number(number),
    };
    Sibling {
        dot,
        stamp: stored.stamp,
        until: stored.owner.map_or_else(|| ends_at(stored.left, window, now), Owner::lifetime),
        value,
    }
}
