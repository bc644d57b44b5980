//! Which events are kept.
//!
//! Old ones are cut off in whole spans, from the beginning of the log. The events of each topic, and of each member, may also be limited
//! to the last ones, wherever they lie. With one event for each topic, a log is a table of the newest states. With a limit for each
//! member, one that writes much does not push out what the others wrote.
//!
//! An event that says everything its writer had stays as long as a later event builds on it ([`Event::back`]), because events could not
//! be compared without it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::index::Index;
use super::record::{Event, Record};
use super::store::{Found, Store, Stored};
use super::total_order::CUT_TOPIC;
use crate::replication::version_vector::Dot;
use crate::sorted::sort;
use crate::time::Duration;

/// The limits. The tightest one counts. A log may keep somewhat more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    pub events: u64,
    pub bytes: u64,
    pub time: Duration,
    /// How many events of each topic.
    pub of_topic: u64,
    /// How many events of each member, by its name.
    pub of_member: u64,
}

impl Keep {
    pub const ALL: Keep =
        Keep { events: u64::MAX, bytes: u64::MAX, time: Duration::MAX, of_topic: u64::MAX, of_member: u64::MAX };

    /// `age`: of the newest event in question, in milliseconds.
    pub fn allows(&self, events: u64, bytes: u64, age: u64) -> bool {
        events <= self.events && bytes <= self.bytes && u128::from(age) <= self.time.as_millis()
    }

    /// Whether single events go, and not only the oldest of the log.
    pub fn removes_single(&self) -> bool {
        self.of_topic < u64::MAX || self.of_member < u64::MAX
    }
}

/// Where the events of each topic and of each member are. Empty if neither is limited.
#[derive(Debug, Default)]
pub struct LastOnes {
    is_used: bool,
    topics: Group,
    members: Group,
    events: BTreeMap<u64, Noted>,
    /// The events that say everything their writers had.
    whole: BTreeMap<Dot, Whole>,
    /// The last of them of each member. The next event may build on it.
    latest: BTreeMap<String, Dot>,
    surplus: Vec<Surplus>,
}

/// A record that may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Surplus {
    pub position: u64,
    pub bytes: u64,
}

/// The positions of events by what they have in common, if their number is limited.
#[derive(Debug)]
struct Group {
    max: u64,
    positions: BTreeMap<Arc<str>, BTreeSet<u64>>,
}

#[derive(Debug)]
struct Noted {
    topic: Option<Arc<str>>,
    member: Option<Arc<str>>,
    dot: Dot,
    /// The event that says everything: this one, or an earlier one.
    whole: Dot,
    bytes: u64,
}

#[derive(Debug)]
struct Whole {
    at: Surplus,
    /// How many events need it, itself included.
    needed: u64,
}

impl Default for Group {
    fn default() -> Group {
        Group { max: u64::MAX, positions: BTreeMap::new() }
    }
}

impl Group {
    fn new(max: u64) -> Group {
        Group { max, ..Group::default() }
    }

    /// Returns the key under which the event is noted now, and the position that is one too many.
    fn add(&mut self, key: &str, position: u64) -> (Option<Arc<str>>, Option<u64>) {
        if self.max == u64::MAX {
            return (None, None);
        }
        let key = self.positions.get_key_value(key).map_or_else(|| key.into(), |(key, _)| key.clone());
        let positions = self.positions.entry(key.clone()).or_default();
        positions.insert(position);
        (Some(key), if positions.len() as u64 > self.max { positions.first().copied() } else { None })
    }

    fn remove(&mut self, key: Option<Arc<str>>, position: u64) {
        if let Some(key) = key
            && let Some(positions) = self.positions.get_mut(&key)
        {
            positions.remove(&position);
            if positions.is_empty() {
                self.positions.remove(&key);
            }
        }
    }
}

impl LastOnes {
    /// Reads the whole log before `until`, if it is compacted. The index then counts only the records that are there.
    pub fn load(store: &dyn Store, keep: &Keep, is_compacted: bool, index: &mut Index, until: u64) -> Stored<LastOnes> {
        let (topics, members) = (Group::new(keep.of_topic), Group::new(keep.of_member));
        let mut last = LastOnes { is_used: keep.removes_single(), topics, members, ..LastOnes::default() };
        if is_compacted {
            index.count_anew();
            store.read(0, &mut |position, found| {
                if position >= until {
                    return false;
                }
                let record = if let Found::Record(record) = found { record } else { &[] };
                index.count(position, record.len() as u64);
                last.note(position, record);
                true
            })?;
        }
        Ok(last)
    }

    pub fn note(&mut self, position: u64, record: &[u8]) {
        if !self.is_used {
            return;
        }
        let Ok(Record::Event(event) | Record::Withheld(event)) = Record::read(record) else { return };
        let Event { dot, author, topic, back, .. } = event;
        if topic == CUT_TOPIC {
            return;
        }
        let bytes = record.len() as u64;
        let whole = Dot { seq: dot.seq - back, ..dot };
        if back == 0 {
            // It is needed by itself, and by the events that may follow.
            self.whole.insert(dot, Whole { at: Surplus { position, bytes }, needed: 2 });
            let before = self.latest.insert(author.into(), dot);
            before.into_iter().for_each(|dot| self.release(dot));
        } else if let Some(whole) = self.whole.get_mut(&whole) {
            whole.needed += 1;
        }
        let (topic, surplus) = self.topics.add(topic, position);
        let (member, another) = self.members.add(author, position);
        self.events.insert(position, Noted { topic, member, dot, whole, bytes });
        [surplus, another].into_iter().flatten().for_each(|position| self.give_up(position));
    }

    fn give_up(&mut self, position: u64) {
        let Some(Noted { topic, member, dot, whole, bytes }) = self.events.remove(&position) else { return };
        self.topics.remove(topic, position);
        self.members.remove(member, position);
        if dot != whole {
            self.surplus.push(Surplus { position, bytes });
        }
        self.release(whole);
    }

    /// One event less needs what this one says.
    fn release(&mut self, dot: Dot) {
        let Some(whole) = self.whole.get_mut(&dot) else { return };
        whole.needed -= 1;
        if whole.needed == 0 {
            self.surplus.push(whole.at);
            self.whole.remove(&dot);
        }
    }

    /// The positions of the events that have not been removed, in order.
    pub fn kept(&self) -> Vec<u64> {
        let others = self.whole.values().map(|whole| &whole.at).chain(&self.surplus).map(|at| at.position);
        let mut kept: Vec<u64> = self.events.keys().copied().chain(others).collect();
        sort(&mut kept);
        kept.dedup();
        kept
    }

    /// The positions of the events that are within the limits, from a position on.
    pub fn current(&self, from: u64) -> impl Iterator<Item = u64> {
        self.events.range(from..).map(|(&position, _)| position)
    }

    /// The records that may go.
    pub fn surplus(&mut self) -> Vec<Surplus> {
        core::mem::take(&mut self.surplus)
    }

    /// All records before a position are gone.
    pub fn cut(&mut self, before: u64) {
        while let Some((&position, _)) = self.events.first_key_value().filter(|(position, _)| **position < before) {
            self.give_up(position);
        }
        self.whole.retain(|_, whole| whole.at.position >= before);
        self.surplus.retain(|surplus| surplus.position >= before);
        let whole = &self.whole;
        self.latest.retain(|_, dot| whole.contains_key(dot));
    }
}
