//! Consumer groups: each event goes to one consumer of a group, at least once.
//!
//! Every replica of the log stores each group's progress. One of the members with consumers is the coordinator: it
//! reads unfinished events and leases them out with their payloads. Each member enforces the timeouts of its own jobs,
//! and reports which ones it holds.
//!
//! With declared stores, only a store coordinates, and its clients have links to the stores alone. A client keeps no
//! progress but its own recent changes.
//!
//! | module | |
//! |---|---|
//! | `options` | the types that applications see |
//! | `progress` | the replicated state |
//! | `storage` | how it is stored |
//! | `group` | one group at one replica |
//! | `link`, `messages` | the protocol between replicas |
//! | `consumers`, `dead_letters` | a member's jobs |
//! | `confirmation` | stores an attempt on other replicas before its job is delivered |
//! | `election` | coordinator election |
//! | `coordinator`, `window` | which member gets which event |
//! | `backlog`, `scan`, `search` | finds the unfinished events |
//! | `reorder`, `barrier` | the order of an ordered group |
//! | `lag` | metrics, and the retention of unfinished jobs |
//! | `administration`, `redrive` | deletes a group, and repeats its dead letters |
//!
//! Purged events are recorded as the progress of an unnamed group, so they are replicated and stored in the same way.

mod administration;
mod backlog;
mod barrier;
mod confirmation;
mod consumers;
mod coordinator;
mod dead_letters;
mod election;
mod group;
mod lag;
mod link;
mod messages;
mod options;
mod progress;
mod redrive;
mod reorder;
mod scan;
mod search;
mod storage;
mod window;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use self::administration::GroupCall;
use self::group::Group;
pub use self::lag::GroupMetrics;
pub use self::lag::Room;
use self::messages::{Notice, Subject};
pub use self::options::{ConsumerOptions, GroupKey, Job, JobId, JobVerdict};
use self::progress::Life;
use self::reorder::Arrivals;
use self::scan::Purpose;
pub use self::scan::{Scan, Scanned};
use self::storage::Storage;
pub use super::dot_set::DotSet;
use super::pages;
use super::reader::LogEvent;
use super::record::Record;
use super::replica::{Log, Outcome};
use super::sequencer::{Lock, Request};
use super::store::{Store, Stored};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::time::{Duration, Instant, Now};
use bruit_data::replication::peers::Outgoing;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

const GROUPS_MAX: usize = 1024;

/// A deleted group leaves a tombstone, so that a replica that was down cannot revive it. This limit includes those.
const NAMES_MAX: usize = 4 * GROUPS_MAX;

/// How long a leaving member waits for the others to acknowledge its progress. Not derived.
const FLUSH: Duration = Duration::from_secs(1);

const WARN_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Groups {
    all: BTreeMap<GroupKey, Group>,
    storage: Storage,
    pub(super) arrivals: Arrivals,
    /// What [`Log::reserve`] may hand out without measuring again.
    pub(super) room: Option<Room>,
    pub purged: Arc<VersionVector>,
    /// The internal events that have arrived in this opening. They are no jobs, but only a coordinator finishes them.
    notes: DotSet,
    /// The groups that have had a consumer, keyed by the high half of its ID. That half is random, so IDs from other
    /// openings of the log do not match.
    joined: BTreeMap<u64, GroupKey>,
    consumers: u32,
    refused: BTreeMap<u64, Error>,
    /// The last message serial number.
    serial: u64,
    /// This opening has had a consumer, or has purged.
    pub has_contributed: bool,
    is_leaving: bool,
    flush_until: Option<Instant>,
}

/// Identifies a consumer within one opening of its log. The high half identifies its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerId(#[doc(hidden)] pub u64);

/// Work that a step hands to the executor.
#[derive(Debug, Default)]
pub struct Errands {
    /// Requests for the groups' locks.
    pub requests: Vec<(GroupKey, Request)>,
    pub warnings: Vec<String>,
    pub missed: u64,
    /// Store the progress before [`Groups::publish`].
    pub must_store: bool,
}

/// The input and output of one group's step.
struct Cx<'a> {
    now: Now,
    key: &'a GroupKey,
    log: &'a mut Log,
    purged: &'a VersionVector,
    arrivals: Arrivals,
    /// `None` without voters.
    lock: Option<Lock>,
    is_leaving: bool,
    serial: &'a mut u64,
    out: &'a mut Outcome,
    request: Option<Request>,
    warning: Option<String>,
    skipped: u64,
    missed: u64,
}

impl Cx<'_> {
    fn next_serial(&mut self) -> u64 {
        *self.serial += 1;
        *self.serial
    }

    fn send(&mut self, (to, run): (Writer, RunId), subject: Subject, records: &[u8]) {
        let mut bytes = Notice { group: self.key.clone(), from: self.log.opening(), to, subject }.bytes(self.log.id());
        bytes.extend_from_slice(records);
        self.out.outgoing.push(Outgoing { to: run, bytes, may_be_lost: false });
    }
}

/// `origin`: see [`Log::origin`].
fn event_of(record: &[u8], origin: Dot) -> Option<LogEvent> {
    let Ok(Record::Event(event)) = Record::read(record) else { return None };
    let is_own = event.dot.writer == origin.writer && event.dot.seq > origin.seq;
    Some(LogEvent::new(&event, NodeName::new(event.author).ok()?, is_own))
}

impl Groups {
    pub(super) fn load(store: &dyn Store) -> Stored<Groups> {
        let (storage, ledgers) = Storage::load(|name| store.get(name))?;
        let mut groups = Groups { storage, arrivals: Arrivals::after(store.range().end), ..Groups::default() };
        ledgers.into_iter().for_each(|(key, ledger)| groups.all.entry(key).or_default().ledger = ledger);
        groups.follow_purges();
        Ok(groups)
    }

    /// The name and the value to store, if the progress has changed. [`Groups::end_save`] must follow in any case.
    pub fn begin_save(&mut self) -> Option<(&'static str, Vec<u8>)> {
        self.all.values_mut().for_each(Group::begin_save);
        self.storage.take_unsaved(&mut Vec::from_iter(self.all.iter_mut().map(|(key, group)| (key, &mut group.ledger))))
    }

    pub fn end_save(&mut self, is_stored: bool) {
        if !is_stored {
            self.storage.on_save_failed();
        }
        self.all.values_mut().for_each(|group| _ = group.end_save(is_stored) && wake(group));
    }

    /// Whether another member holds jobs back until this replica has saved its progress.
    pub fn owes_save(&self) -> bool {
        self.all.values().any(Group::owes_save)
    }

    /// Closes all consumers before the last save, which leaves the whole progress in one value.
    pub fn finalize(&mut self) {
        self.close_all();
        self.storage.compact();
    }

    /// Each group with its finished events, the number of unacknowledged ones, and the number of members with
    /// consumers.
    pub fn list(&self) -> impl Iterator<Item = (&GroupKey, &DotSet, u64, usize)> {
        self.existing().map(|(key, group)| (key, &group.ledger.all.done, group.ledger.all.unacked(), group.members()))
    }

    /// The groups whose step needs the state of their lock.
    pub fn active(&self) -> impl Iterator<Item = &GroupKey> {
        self.all.iter().filter(|(_, group)| group.is_active()).map(|(key, _)| key)
    }

    pub fn has_dead_letters(&self) -> bool {
        self.all.values().any(Group::has_dead_letters)
    }

    pub fn is_coordinating(&self) -> bool {
        self.all.values().any(|group| group.coordinator.is_some())
    }

    /// Whether a group waits for a majority of the stores to have the log's latest events.
    pub fn awaits_commit(&self) -> bool {
        self.is_coordinating() || self.has_dead_letters() || self.all.values().any(|group| group.redrive.is_some())
    }

    /// Whether a majority of the stores has saved the progress that this one had when the epoch with this seal began.
    pub fn are_passed_on(&self, seal: u64) -> bool {
        self.all.values().all(|group| group.is_passed_on(seal))
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.all.values().filter_map(|group| group.due).chain(self.flush_until).min()
    }

    /// Makes the jobs of the last step visible. Returns whether there were any.
    pub fn publish(&mut self) -> bool {
        self.all.values_mut().fold(false, |is_any, group| is_any | group.consumers.publish())
    }

    /// Takes the consumer's next job. Also returns whether to wake the worker.
    pub fn take(&mut self, now: Instant, id: ConsumerId) -> (Option<Job>, bool) {
        let Some(group) = self.group_of(id) else { return (None, false) };
        let (job, is_due) = group.consumers.take(now, id.0, &group.ledger);
        (job, is_due && wake(group))
    }

    /// Returns whether to wake the worker.
    pub fn settle(&mut self, now: Now, consumer: ConsumerId, job: JobId, verdict: JobVerdict) -> Result<bool> {
        let group = if self.is_leaving { None } else { self.group_of(consumer) };
        let group = group.ok_or_else(|| {
            Error::new(Code::State, "the job is from a log that is closed, or from another log; nothing changed")
        })?;
        Ok(group.consumers.settle(now, job, verdict, &mut group.ledger)? && wake(group))
    }

    pub fn has_coordinator(&self, consumer: ConsumerId) -> bool {
        let group = self.joined.get(&(consumer.0 >> 32)).and_then(|key| self.all.get(key));
        group.is_some_and(|group| !group.is_stalled())
    }

    /// Releases the consumer's jobs.
    pub fn close(&mut self, id: ConsumerId) {
        if let Some(group) = self.group_of(id) {
            group.consumers.remove(|other| other == id.0, &mut group.ledger);
            wake(group);
        }
    }

    fn close_all(&mut self) {
        self.all.values_mut().for_each(|group| group.consumers.remove(|_| true, &mut group.ledger));
        self.wake_all();
    }

    /// Closes all consumers, and sends the remaining progress.
    pub fn leave(&mut self, now: Instant, until: Instant) {
        self.close_all();
        let is_first = !core::mem::replace(&mut self.is_leaving, true) && !self.all.is_empty();
        self.flush_until =
            self.flush_until.or(is_first.then_some(now + FLUSH)).map(|at| at.min(until)).filter(|&at| now < at);
    }

    pub fn is_flushing(&self) -> bool {
        self.flush_until.is_some()
    }

    pub(super) fn wake_all(&mut self) {
        self.all.values_mut().for_each(|group| _ = wake(group));
    }

    pub(super) fn wake_coordinators(&mut self) {
        self.all.values_mut().filter(|group| group.coordinator.is_some()).for_each(|group| _ = wake(group));
    }

    pub(super) fn on_scanned(&mut self, key: &GroupKey, scanned: Scanned) {
        if let Some(group) = self.all.get_mut(key)
            && group.on_scanned(scanned)
        {
            wake(group);
        }
    }

    fn existing(&self) -> impl Iterator<Item = (&GroupKey, &Group)> {
        self.all.iter().filter(|(key, group)| !key.name.is_empty() && group.ledger.life.exists)
    }

    fn group_of(&mut self, id: ConsumerId) -> Option<&mut Group> {
        self.all.get_mut(self.joined.get(&(id.0 >> 32))?)
    }

    /// Finds or creates a group, and schedules its step. `None` if the group limit is reached.
    fn touch(&mut self, key: &GroupKey) -> Option<&mut Group> {
        let has_room = || self.all.len() < NAMES_MAX && self.existing().count() < GROUPS_MAX;
        if !self.all.contains_key(key) && (key.name.is_empty() || has_room()) {
            self.all.insert(key.clone(), Group::default());
        }
        let group = self.all.get_mut(key)?;
        wake(group);
        Some(group)
    }

    /// Updates `purged`. Returns whether it has changed.
    fn follow_purges(&mut self) -> bool {
        let purged = self.all.get(&GroupKey::default()).map(|group| group.ledger.all.done.prefixes());
        purged.filter(|purged| *purged != *self.purged).map(|purged| self.purged = Arc::new(purged)).is_some()
    }
}

/// Schedules the group's step. Returns false if it was already due.
fn wake(group: &mut Group) -> bool {
    group.due.replace(Instant::ZERO) != Some(Instant::ZERO)
}

impl Log {
    /// `E_INVALID` for bad options, `E_REFUSED` unless this member may read all selected topics, `E_LIMIT` for too many
    /// groups.
    pub fn consume(&mut self, now: Instant, name: &str, options: ConsumerOptions) -> Result<ConsumerId> {
        options.check(name)?;
        let key = GroupKey { name: name.into(), prefix: options.topic.clone() };
        self.check_access(self.member(), &key, !options.dead_letter.is_empty())?;
        let Groups { joined, consumers, .. } = &self.groups;
        let known = joined.iter().find(|(_, other)| **other == key).map(|(&number, _)| number);
        let id = known.unwrap_or((self.opening().get() >> 33) + joined.len() as u64) << 32 | u64::from(*consumers);
        let text = || {
            format!(
                "group {name:?}: a log has at most {GROUPS_MAX} groups, or {NAMES_MAX} with deleted ones; reuse a name"
            )
        };
        let group = self.groups.touch(&key).ok_or_else(|| Error::new(Code::Limit, text()))?;
        group.consumers.add(id, options);
        group.merge_life(now, Life { exists: true, ..group.ledger.life });
        group.election.vacant_since.get_or_insert(now);
        self.groups.joined.insert(id >> 32, key);
        (self.groups.consumers, self.groups.has_contributed) = (self.groups.consumers.wrapping_add(1), true);
        Ok(ConsumerId(id))
    }

    /// A consumer without a dead-letter topic would copy restricted events to a public one.
    fn check_access(&self, member: &str, key: &GroupKey, has_dead_letter_topic: bool) -> Result<()> {
        let Some(access) = self.access() else { return Ok(()) };
        for topic in access.samples(&key.prefix) {
            let text = if !access.may_read(member, topic) {
                format!("this member may not read {topic:?}; select other topics with a prefix")
            } else if access.is_limited(topic) && !has_dead_letter_topic {
                format!("{topic:?} is restricted; set dead_letter to a topic that has the same readers")
            } else {
                continue;
            };
            return Err(Error::new(Code::Refused, format!("group {:?}: {text}", key.name)));
        }
        Ok(())
    }

    /// Fails after [`Log::close_refused_consumers`] has closed it.
    pub fn check_consumer(&self, consumer: ConsumerId) -> Result<()> {
        self.groups.refused.get(&consumer.0).cloned().map_or(Ok(()), Err)
    }

    /// Closes the consumers that were created before the access rules were known, and break them. Returns why.
    pub fn close_refused_consumers(&mut self) -> Vec<Error> {
        let mut refused = BTreeMap::new();
        for (key, Group { consumers, .. }) in &self.groups.all {
            let error = self.check_access(self.member(), key, !consumers.options.dead_letter.is_empty()).err();
            refused.extend(consumers.ids().filter_map(|id| Some((id, error.clone()?))));
        }
        refused.keys().for_each(|&id| self.groups.close(ConsumerId(id)));
        self.groups.refused.extend(refused.clone());
        refused.into_values().collect()
    }

    /// Purges, on all replicas, every event that this replica has stored.
    pub fn purge(&mut self) -> Result<()> {
        self.purge_for(&self.member().clone())
    }

    /// Like [`Log::purge`], with the rights of that member.
    pub fn purge_for(&mut self, member: &str) -> Result<()> {
        if let Some(topic) =
            self.access().and_then(|access| access.samples("").find(|topic| !access.may_write(member, topic)))
        {
            return Err(Error::new(
                Code::Refused,
                format!("this member may not write {topic:?}, so it may not purge the log; nothing changed"),
            ));
        }
        let group = self.groups.touch(&GroupKey::default()).expect("it is exempt from the limit");
        DotSet::up_to(&self.stored).runs().for_each(|run| group.ledger.finish(run));
        self.groups.has_contributed = true;
        self.follow_purges();
        Ok(())
    }

    pub(super) fn purge_notice(&self, to: RunId) -> Option<Outgoing> {
        let subject = Subject::Purged(Some(DotSet::up_to(&self.groups.purged)).filter(|events| !events.is_empty())?);
        let bytes =
            Notice { group: GroupKey::default(), from: self.opening(), to: self.opening(), subject }.bytes(self.id());
        Some(Outgoing { to, bytes, may_be_lost: false })
    }

    fn follow_purges(&mut self) {
        if self.groups.follow_purges() {
            self.peers.acks.settle_purged(&self.groups.purged);
            self.index.close();
        }
    }

    /// `locks` holds the lock state of each [active](Groups::active) group, or `None` without voters.
    pub fn step_groups(&mut self, now: Now, locks: &BTreeMap<GroupKey, Option<Lock>>, out: &mut Outcome) -> Errands {
        let (mut groups, mut errands) = (core::mem::take(&mut self.groups), Errands::default());
        let Groups { all, purged, arrivals, serial, is_leaving, .. } = &mut groups;
        for (key, group) in all {
            let lock = match locks.get(key) {
                Some(&lock) => lock,
                None if !group.is_active() && group.due.is_some_and(|at| at <= now.mono) => None,
                None => continue,
            };
            let is_leaving = *is_leaving;
            let mut cx = Cx {
                now,
                key,
                log: self,
                purged,
                arrivals: *arrivals,
                lock,
                is_leaving,
                serial,
                out,
                request: None,
                warning: None,
                skipped: 0,
                missed: 0,
            };
            errands.must_store |= group.step(&mut cx);
            errands.missed = errands.missed.saturating_add(cx.missed);
            errands.requests.extend(cx.request.map(|request| (key.clone(), request)));
            let (skipped, report_at) = &mut group.unreported;
            *skipped = skipped.saturating_add(cx.skipped);
            if *skipped > 0 && (*report_at <= now.mono || is_leaving) {
                let advice = "keep events longer, or consume sooner";
                errands
                    .warnings
                    .push(format!("group {:?}: skipped {skipped} events that no member retains; {advice}", key.name));
                group.unreported = (0, now.mono + WARN_EVERY);
            }
            if let Some(text) = cx.warning.filter(|_| group.warn_at <= now.mono) {
                group.warn_at = now.mono + WARN_EVERY;
                errands.warnings.push(format!("group {:?}: {text}", key.name));
            }
        }
        groups.flush_until.take_if(|until| *until <= now.mono || groups.all.values().all(Group::is_flushed));
        self.groups = Groups { room: None, ..groups };
        if !self.is_client() && self.groups.awaits_commit() {
            self.follow_stores(now, out);
        }
        errands
    }

    pub(super) fn on_group_message(
        &mut self,
        now: Now,
        (run, name): (RunId, &NodeName),
        body: &[u8],
        out: &mut Outcome,
    ) {
        let (me, origin) = (self.opening(), self.origin());
        let Some((Notice { group: key, from, to, subject }, records)) = Notice::read(body) else {
            return self.counts.malformed += 1;
        };
        let may_consume = !self.holds_all || self.check_access(name, &key, true).is_ok();
        match (subject, self.groups.touch(&key)) {
            (Subject::Purged(events), Some(group)) if key.name.is_empty() => {
                let news = events.without(&group.ledger.all.done);
                self.counts.malformed += u64::from(!group.ledger.merge(&mut news.into(), now.wall, now.wall));
                self.follow_purges();
            }
            _ if to != me || from == me => {}
            (_, None) | (Subject::Purged(_), _) => self.counts.malformed += 1,
            (Subject::Status(sequence, mut stance, progress), Some(group)) => {
                stance.demand.take_if(|_| !may_consume);
                let is_taken =
                    group.on_status(now, (run, from, origin), (sequence, stance, progress), records, self.rules);
                self.counts.malformed += u64::from(!is_taken);
                if key.name.is_empty() {
                    self.follow_purges();
                }
            }
            (Subject::Found(number), Some(group)) => {
                if let Some(coordinator) = &mut group.coordinator {
                    coordinator.backlog.on_found(number, super::messages::records(records).flatten());
                }
            }
            (Subject::Compare { number, active, rest }, _) => {
                let subject = Subject::Holds(number, barrier::answer(self, &active, rest));
                let bytes = Notice { group: key, from: me, to: from, subject }.bytes(self.id());
                out.outgoing.push(Outgoing { to: run, bytes, may_be_lost: false });
            }
            (Subject::Holds(number, events), Some(group)) => {
                if let Some(reorder) = group.coordinator.as_mut().and_then(|coordinator| coordinator.reorder.as_mut()) {
                    reorder.barrier.on_answer(from, number, &events);
                }
            }
            (Subject::Seek(number, wanted), _) => {
                let wanted = wanted.without(&DotSet::up_to(self.floor()));
                let others = DotSet::up_to(&self.stored).without(&wanted).prefixes();
                let lasts =
                    wanted.runs().map(|(first, last)| Dot { seq: last.min(self.stored.get(first.writer)), ..first });
                let end = lasts.filter_map(|dot| self.index.find(dot)).map(|span| span.end).max().unwrap_or(0);
                let range = self.index.first_unknown(&others, 0).unwrap_or(end)..end;
                let bytes = Notice { group: key, from: me, to: from, subject: Subject::Found(number) }.bytes(self.id());
                let reply = Outgoing { to: run, bytes, may_be_lost: false };
                let purpose = Purpose::Answer { wanted, recipient: self.recipient(name), reply };
                out.jobs.push(pages::Job::Scan(Box::new(Scan { range, purpose })));
            }
        }
    }
}
