//! Checks that readers get every event or a gap, and nothing that retention does not keep.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::events::{Event, KEEP_BYTES, KEEP_EVENTS, KEEP_TIME, SECRET};
use super::{Checked, LOG, Retention, Trial};
use crate::NodeIndex;
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::sorted::SortedSet;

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
    /// In total order, the position of its last event in this opening, unless a gap has followed.
    last_place: Option<u64>,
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
        readers.last_place = None;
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
        let is_compacted = matches!(self.plan.retention, Retention::ByTopic | Retention::ByMember);
        let is_dense = self.plan.is_ordered && !self.plan.has_secrets && !is_compacted;
        while let Some((news, place)) = self.next(i, &mut reader) {
            let readers = &mut self.machines[i].readers;
            readers.history.take(&news);
            match news {
                LogNews::Event(_) if is_dense => {
                    if let Some(last) = readers.last_place.replace(place).filter(|last| last + 1 != place) {
                        return Err(format!("the reader at n{i} went from position {last} to {place} without a gap"));
                    }
                }
                LogNews::Gap(_) => readers.last_place = None,
                _ => {}
            }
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
    pub(super) fn next(&mut self, i: NodeIndex, reader: &mut Reader) -> Option<(LogNews, u64)> {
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

    /// After convergence, new readers get no more than the limits allow, and compaction has kept the same events everywhere.
    pub(super) fn check_retention(&mut self) -> Checked {
        let mut common = None;
        for i in self.running() {
            let Some(log) = self.world.event_log(i, self.ids[LOG]) else { continue };
            let (mut reader, mut events, len) = (Reader::new(log, "", None, false), Vec::new(), log.events());
            while let Some((news, _)) = self.next(i, &mut reader) {
                events.extend(if let LogNews::Event(event) = news { Some(event) } else { None });
            }
            // Clocks differ, a broadcast can take as long as a partition, and an event's age counts from its arrival.
            let oldest = self.world.now().wall.0 - (KEEP_TIME + super::CONVERGENCE).as_millis() as u64;
            let dots: SortedSet<Dot> =
                events.iter().filter(|one| *one.topic != *SECRET.as_bytes()).map(|one| one.dot).collect();
            let is_exact = match self.plan.retention {
                Retention::ByCount => {
                    events.len() <= KEEP_EVENTS && (events.len() as u64 == len || self.plan.has_secrets)
                }
                Retention::BySize => events.iter().map(|event| event.data.len()).sum::<usize>() <= KEEP_BYTES,
                Retention::ByAge => events.iter().all(|event| event.created >= oldest),
                // The placeholder of a lost secret counts, and its gap does not.
                Retention::ByMember if self.plan.has_secrets => true,
                Retention::All | Retention::ByTopic | Retention::ByMember => {
                    *common.get_or_insert(dots.clone()) == dots
                }
            };
            if !is_exact && !self.has_damage() {
                let differs = |dot| common.as_ref().is_some_and(|common| common.contains(dot) != dots.contains(dot));
                let disputed = self.events.all.iter().filter(|event| differs(&event.dot));
                let disputed =
                    Vec::from_iter(disputed.map(|event| (&event.topic, event.dot, dots.contains(&event.dot))));
                return Err(format!(
                    "a new reader at n{i} gets {} of {len} events, which retention does not explain; \
                     unlike the first member (topic, event, is here): {disputed:?}",
                    events.len()
                ));
            }
        }
        Ok(())
    }

    /// Why the readers of a member that has converged have not caught up.
    pub(super) fn unread(&self, i: NodeIndex) -> Option<String> {
        let (machine, readers) = (&self.machines[i], &self.machines[i].readers);
        let Some(first) = readers.owed_from.filter(|_| readers.audit.is_none()) else {
            return Some(format!("a reader at n{i} is not ready"));
        };
        let owed =
            self.events.all[first..].iter().filter(|event| event.is_for(i) && machine.knows[LOG].covers(event.dot));
        readers.history.silent_gap(owed).map(|text| format!("the named reader at n{i} {text}"))
    }
}
