//! Checks that readers get every event or a gap, and that all see one total order.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::events::Event;
use super::{Checked, LOG, Retention, Trial};
use crate::NodeIndex;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::sorted::{SortedMap, SortedSet};

const READER: &str = "application";

/// The two readers of one member.
#[derive(Default)]
pub(super) struct Readers {
    /// It commits its position, and resumes there after a restart.
    named: Option<Reader>,
    /// What it has got in all runs since it last began without a position.
    history: Got,
    /// It must get the events from this index of the ledger on. `None` until it has caught up.
    owed_from: Option<usize>,
    /// It reads only after the round, so that retention overtakes it.
    pub is_paused: bool,
    /// It begins without a position at each opening, and ends when it has caught up. With what the log had at that opening.
    audit: Option<(Reader, Got, VersionVector)>,
}

#[derive(Default)]
struct Got {
    events: SortedSet<Dot>,
    gaps: u64,
}

/// The number of each event in the total order, both ways.
#[derive(Default)]
pub(super) struct Order {
    events: SortedMap<u64, Dot>,
    numbers: SortedMap<Dot, u64>,
}

impl Readers {
    pub fn close(&mut self) {
        (self.named, self.audit) = (None, None);
    }
}

impl Got {
    fn take(&mut self, news: &LogNews) {
        match news {
            LogNews::Event(event) => _ = self.events.insert(event.dot),
            LogNews::Gap(count) => self.gaps = self.gaps.saturating_add(count.unwrap_or(u64::MAX)),
            _ => {}
        }
    }

    fn silent_gap<'a>(&self, owed: impl Iterator<Item = &'a Event>) -> Option<String> {
        let missed: Vec<_> = owed.filter(|event| !self.events.contains(&event.dot)).collect();
        (missed.len() as u64 > self.gaps).then(|| {
            format!("has missed {} events, among them {:?}, and was told of {}", missed.len(), missed[0].dot, self.gaps)
        })
    }
}

impl Trial<'_> {
    pub(super) fn open_readers(&mut self, i: NodeIndex, known: VersionVector) -> Checked {
        let id = self.ids[LOG];
        let place = self.world.place(i, id, READER).unwrap_or_default();
        let (Some(log), readers) = (self.world.event_log(i, id), &mut self.machines[i].readers) else { return Ok(()) };
        if place.is_none() {
            (readers.history, readers.owed_from) =
                (Got::default(), (self.plan.retention == Retention::All).then_some(0));
        }
        readers.named = Some(Reader::new(log, "", place, self.plan.is_ordered));
        readers.audit = Some((Reader::new(log, "", None, false), Got::default(), known));
        if place.is_some() {
            self.count("reader resumed");
        }
        self.audit(i)
    }

    pub(super) fn read(&mut self, i: NodeIndex) -> Checked {
        if self.machines[i].readers.is_paused { self.audit(i) } else { self.read_all(i) }
    }

    pub(super) fn read_all(&mut self, i: NodeIndex) -> Checked {
        self.audit(i)?;
        let Some(mut reader) = self.machines[i].readers.named.take() else { return Ok(()) };
        while let Some((news, place)) = self.next(i, &mut reader) {
            let readers = &mut self.machines[i].readers;
            readers.history.take(&news);
            match news {
                LogNews::Ready => _ = readers.owed_from.get_or_insert(self.events.all.len()),
                LogNews::Event(event) if self.plan.is_ordered => self.check_order(i, event.dot, place)?,
                LogNews::Gap(_) => self.count("gap"),
                _ => {}
            }
        }
        self.world.commit_place(i, self.ids[LOG], READER, reader.place()).map_err(|error| error.text)?;
        self.machines[i].readers.named = Some(reader);
        Ok(())
    }

    /// A reader fails when its store does, until the log is opened again.
    fn next(&mut self, i: NodeIndex, reader: &mut Reader) -> Option<(LogNews, u64)> {
        if reader.is_empty() && self.world.is_up(i) {
            self.world.fill(i, self.ids[LOG], reader).ok()?;
        }
        reader.pop()
    }

    /// A new reader that says it has caught up has got all that retention keeps, or a gap.
    fn audit(&mut self, i: NodeIndex) -> Checked {
        let Some((mut reader, mut got, known)) = self.machines[i].readers.audit.take() else { return Ok(()) };
        while let Some((news, _)) = self.next(i, &mut reader) {
            got.take(&news);
            if news != LogNews::Ready {
                continue;
            }
            let mut topics = SortedSet::new();
            let kept = self.events.all.iter().rev().filter(|event| match self.plan.retention {
                Retention::All => true,
                Retention::ByTopic => topics.insert(&event.topic) && event.topic.contains('/'),
                _ => false,
            });
            if let Some(text) = got.silent_gap(kept.filter(|event| event.is_for(i) && known.covers(event.dot))) {
                return Err(format!("a new reader at n{i} {text}"));
            }
            self.count("log audited");
            return Ok(());
        }
        self.machines[i].readers.audit = Some((reader, got, known));
        Ok(())
    }

    /// Why the readers of a member that has converged have not caught up.
    pub(super) fn unread(&self, i: NodeIndex) -> Option<String> {
        let (machine, readers) = (&self.machines[i], &self.machines[i].readers);
        let Some(first) = readers.owed_from.filter(|_| readers.audit.is_none()) else {
            return Some(format!("a reader at n{i} is not ready"));
        };
        // A known failure: the count of a gap can be too low after damage, and with total order behind retention.
        let is_inexact = machine.is_damaged || self.plan.is_ordered && self.plan.retention.truncates();
        if is_inexact && readers.history.gaps > 0 {
            return None;
        }
        let owed =
            self.events.all[first..].iter().filter(|event| event.is_for(i) && machine.knows[LOG].covers(event.dot));
        readers.history.silent_gap(owed).map(|text| format!("the named reader at n{i} {text}"))
    }

    fn check_order(&mut self, i: NodeIndex, dot: Dot, number: u64) -> Checked {
        // Around a missing event, a reader cannot tell the order within a cut.
        if self.plan.retention != Retention::All || self.has_damage() {
            return Ok(());
        }
        let (other, earlier) =
            (*self.order.events.entry(number).or_insert(dot), *self.order.numbers.entry(dot).or_insert(number));
        if (other, earlier) != (dot, number) {
            return Err(format!(
                "n{i} reads {dot:?} as number {number}; others read it as {earlier}, and {other:?} there"
            ));
        }
        self.count("event in total order");
        Ok(())
    }
}
