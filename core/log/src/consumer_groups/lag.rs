//! How far each group is behind, from its progress and the log's index: for metrics, and for `keep_unacked`.
//!
//! An event counts as unfinished until a coordinator has passed it, even if the group does not select it.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::options::GroupKey;
use super::scan::{Purpose, Scan, Scanned, Use};
use crate::dot_set::{DotSet, Run};
use crate::index::Suffix;
use crate::mutants::Mutant;
use crate::pages::Job;
use crate::record::Record;
use crate::replica::{Log, Outcome};
use crate::retention::{Keep, weight};
use bruit_base::error::{Code, Error, Result};
use bruit_base::time::{Duration, Instant, Wall};
use bruit_data::replication::version_vector::Dot;

/// A replica that knows no group expects to hear of one for this long after its peers have changed. Not derived.
const INTRODUCTION: Duration = Duration::from_secs(1);

/// A store lends a client this fraction of the log's room, so that few appends have to ask. Not derived.
const SHARES: u64 = 16;

/// The maximum number of runs of internal events that are remembered. The others count as jobs. Not derived.
const NOTES_MAX: usize = 512;

/// The typical size of a record without its author, topic and payload.
const HEADER: usize = 24;

/// A group's state at one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMetrics {
    pub key: GroupKey,
    /// The number of unfinished events.
    pub lag: u64,
    /// The age of the first of them, as of the last checkpoint.
    pub oldest_age: Duration,
    /// The retained dead letters that are not redriven.
    pub dead_letters: u64,
}

/// A group's first unfinished event. Finding it reads at most one span, and only after the previous one is finished.
#[derive(Clone, Copy, Debug, Default)]
pub enum Oldest {
    #[default]
    Unknown,
    /// There was none when the log's version vector had this fingerprint.
    None(u64),
    Event {
        dot: Dot,
        created: u64,
    },
}

/// How many more events and bytes the log accepts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Room {
    events: u64,
    bytes: u64,
}

struct Lag {
    suffix: Suffix,
    events: u64,
}

impl Oldest {
    pub fn found(scanned: &Scanned) -> Oldest {
        match scanned.records.first().map(|record| Record::read(record)) {
            Some(Ok(Record::Event(event) | Record::Withheld(event))) => {
                Oldest::Event { dot: event.dot, created: event.created }
            }
            _ => Oldest::Unknown,
        }
    }
}

impl Room {
    pub fn minus(self, need: Room) -> Option<Room> {
        Some(Room { events: self.events.checked_sub(need.events)?, bytes: self.bytes.checked_sub(need.bytes)? })
    }
}

impl Lag {
    /// What the unfinished events keep from expiring. Only whole spans expire, so that includes later finished events.
    fn held(&self) -> Room {
        let Suffix { first: (_, events, bytes), .. } = self.suffix;
        let in_first = events.min(self.events);
        let bytes = self.suffix.bytes - bytes + bytes.saturating_mul(in_first) / events.max(1);
        Room { events: self.events.max(self.suffix.events - events), bytes }
    }
}

impl Log {
    /// Reads nothing from the store.
    pub fn group_metrics(&self, now: Wall) -> Vec<GroupMetrics> {
        let mut all = Vec::new();
        for (key, group) in self.groups.existing().filter(|_| !self.is_client()) {
            let progress = &group.ledger.all;
            let lag = self.lag(&progress.done).map_or(0, |lag| lag.events);
            let oldest_age = match group.oldest {
                Oldest::Event { created, .. } if lag > 0 => Duration::from_millis(now.0.saturating_sub(created)),
                _ => Duration::ZERO,
            };
            let dead_letters = self.retained(&progress.letters.waiting).count();
            all.push(GroupMetrics { key: key.clone(), lag, oldest_age, dead_letters });
        }
        all
    }

    /// Looks up each group's oldest job if that has changed, and forgets the dead letters that have expired.
    pub(crate) fn measure_groups(&mut self, out: &mut Outcome) {
        let fingerprint = self.known().fingerprint();
        for key in Vec::from_iter(self.groups.existing().map(|(key, _)| key.clone())) {
            let group = &self.groups.all[&key];
            let (done, mut oldest) = (&group.ledger.all.done, group.oldest);
            match oldest {
                Oldest::None(at) if at == fingerprint => continue,
                Oldest::Event { dot, .. } if !done.contains(dot) && self.retained_up_to(dot).0 <= dot => continue,
                _ => {}
            }
            if let Some(Lag { suffix, .. }) = self.lag(done) {
                let wanted = DotSet::from_iter(suffix.last.iter().map(|dot| self.retained_up_to(dot))).without(done);
                let purpose = Purpose::Local(key.clone(), Use::Oldest(wanted));
                out.jobs.push(Job::Scan(Box::new(Scan { range: suffix.first.0, purpose })));
            } else {
                oldest = Oldest::None(fingerprint);
            }
            let waiting = self.retained(&group.ledger.all.letters.waiting);
            let group = self.groups.all.get_mut(&key).expect("it was listed");
            (group.oldest, group.ledger.all.letters.waiting) = (oldest, waiting);
        }
    }

    /// The retention limits, widened to include what `keep_unacked` holds.
    pub(crate) fn limits(&self) -> Keep {
        let keep = self.settings.keep;
        let Some(Suffix { events, bytes, oldest, .. }) = self.unacked_suffix() else { return keep };
        let time = keep.time.max(Duration::from_millis(self.wall.0.saturating_sub(oldest)));
        Keep { events: keep.events.max(events), bytes: keep.bytes.max(bytes), time, ..keep }
    }

    /// The position from which `keep_unacked` retains all records.
    pub(crate) fn first_unacked(&self) -> Option<u64> {
        self.unacked_suffix().map(|suffix| suffix.first.0.start)
    }

    /// Reserves room for an append. With `keep_unacked`, it returns `E_LIMIT` if retention could not make that room.
    pub fn reserve(&mut self, now: Instant, events: &[(&str, &[u8])]) -> Result<()> {
        if self.is_client() {
            self.use_room(events);
        } else if self.settings.keep.unacked && !events.is_empty() {
            self.take_room(now, self.room_for(events))?;
        }
        Ok(())
    }

    pub fn room_for(&self, events: &[(&str, &[u8])]) -> Room {
        let size = |(topic, data): &(&str, &[u8])| {
            weight((HEADER + self.settings.name.len() + topic.len() + data.len()) as u64)
        };
        Room { events: events.len() as u64, bytes: events.iter().map(size).sum() }
    }

    /// The room that a client may use for a while. It is at least `need`.
    pub fn lend_room(&mut self, now: Instant, need: Room) -> Result<Room> {
        self.groups.room = None;
        self.take_room(now, need)?;
        let Room { events, bytes } = self.groups.room.unwrap_or(Room { events: 0, bytes: 0 });
        Ok(Room {
            events: need.events.saturating_add(events / SHARES),
            bytes: need.bytes.saturating_add(bytes / SHARES),
        })
    }

    fn take_room(&mut self, now: Instant, need: Room) -> Result<()> {
        let keep = self.settings.keep;
        if !keep.unacked || self.rules.lack(Mutant::OverfillsQueue) {
            return Ok(());
        }
        // The group that has finished the retained events may not have reported yet.
        let replicas = &self.peers.acks.replicas;
        let is_new = replicas.live().next().is_some() && !replicas.has_steady_peers(now, INTRODUCTION);
        if is_new
            && replicas.stores().is_none()
            && self.groups.existing().next().is_none()
            && self.known().iter().any(|dot| dot.writer != self.writer())
        {
            return Ok(());
        }
        let (count, take) = (need.events, |room: Room| room.minus(need));
        self.groups.room = self.groups.room.and_then(take);
        if self.groups.room.is_some() {
            return Ok(());
        }
        let queued = self.taken.get(self.writer()) - self.known().get(self.writer());
        let room = Room {
            events: keep.events.saturating_sub(queued),
            bytes: keep.bytes.saturating_sub(self.queued_bytes as u64),
        };
        let mut least = take(room).ok_or_else(|| full(None, count > room.events, keep))?;
        for (key, held) in self.lags().map(|(key, lag)| (key, lag.held())) {
            let left =
                Room { events: room.events.saturating_sub(held.events), bytes: room.bytes.saturating_sub(held.bytes) };
            let left = take(left).ok_or_else(|| full(Some(key), count > left.events, keep))?;
            least = Room { events: least.events.min(left.events), bytes: least.bytes.min(left.bytes) };
        }
        self.groups.room = Some(least);
        Ok(())
    }

    fn unacked_suffix(&self) -> Option<Suffix> {
        let is_held = self.settings.keep.unacked && !self.rules.lack(Mutant::ExpiresUnacked);
        is_held.then(|| self.lags().map(|(_, lag)| lag.suffix).min_by_key(|suffix| suffix.first.0.start))?
    }

    /// Without a group, nothing is finished.
    fn lags(&self) -> impl Iterator<Item = (Option<&GroupKey>, Lag)> {
        let of_groups = self.groups.existing().map(|(key, group)| (Some(key), self.lag(&group.ledger.all.done)));
        let of_none = self.groups.existing().next().is_none().then(|| (None, self.lag(&DotSet::default())));
        of_groups.chain(of_none).filter_map(|(key, lag)| Some((key, lag?)))
    }

    fn lag(&self, done: &DotSet) -> Option<Lag> {
        let unfinished = |dot| done.lacks(self.retained_up_to(dot));
        let suffix = self.index.unfinished_suffix(|dot| unfinished(dot) == 0)?;
        let notes = self.retained_runs(&self.groups.notes).map(|run| done.lacks(run)).sum();
        let events = suffix.last.iter().map(unfinished).fold(0, u64::saturating_add);
        Some(Lag { events: events.saturating_sub(notes).min(suffix.events), suffix })
    }

    pub(crate) fn exclude_from_lag(&mut self, note: Dot) {
        if self.groups.notes.runs().len() >= NOTES_MAX {
            let later = self.groups.notes.runs().skip(NOTES_MAX / 2).collect();
            self.groups.notes = later;
        }
        self.groups.notes.insert(note);
    }

    /// The writer's events up to this one that neither retention nor a purge has removed.
    fn retained_up_to(&self, dot: Dot) -> Run {
        let removed = self.floor().get(dot.writer).max(self.groups.purged.get(dot.writer));
        (Dot { seq: removed.saturating_add(1), ..dot }, dot.seq)
    }

    fn retained(&self, events: &DotSet) -> DotSet {
        self.retained_runs(events).collect()
    }

    fn retained_runs(&self, events: &DotSet) -> impl Iterator<Item = Run> {
        events.runs().map(|(first, last)| (first.max(self.retained_up_to(first).0), last))
    }
}

/// `holder` is `None` if the append alone is too large, and `Some(None)` if the log has no group.
fn full(holder: Option<Option<&GroupKey>>, is_by_count: bool, keep: Keep) -> Error {
    let limit =
        if is_by_count { format!("keep_events = {}", keep.events) } else { format!("keep_bytes = {}", keep.bytes) };
    let (cause, remedy): (String, _) = match holder {
        Some(Some(GroupKey { name, .. })) => {
            (format!("the events from the oldest unfinished job of group {name:?} on"), "Finish its jobs, delete it,")
        }
        Some(None) => ("the events that wait for a first group".into(), "Start a consumer,"),
        None => ("the events being appended".into(), "Append fewer at once,"),
    };
    let text =
        format!("the queue is full: {cause} would exceed {limit}; nothing was added. {remedy} or raise the limit");
    Error::new(Code::Limit, text)
}
